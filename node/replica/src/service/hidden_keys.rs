//! Keys that belong to the cluster itself.

use bytes::Bytes;
use kv_api::KvError;
use kv_api::system_keys::RecordKind;

/// Returns what a key contains, if it belongs to the cluster itself. Clients cannot read or change such a key.
pub(super) fn hidden(key: &[u8]) -> Option<&'static str> {
    if let Some(kind) = RecordKind::of(key) {
        Some(kind.description())
    } else if key.starts_with(kv_vlog::PART_PREFIX) {
        Some("a part of an unfinished upload: see `kvadmin uploads`")
    } else if key.starts_with(kv_lsm::Fork::KEY_PREFIX) {
        Some("a record of the revisions that a restore has skipped, and cannot be read or changed")
    } else if key.starts_with(kv_vlog::KEPT_PREFIX) {
        Some("an old version of an object: see `kvadmin history`")
    } else if key == kv_vlog::KEEP_RULES_KEY {
        Some("the list of the buckets that keep versions: see `kvadmin bucket`")
    } else if key == kv_vlog::OWNERSHIP_KEY {
        Some("the record of the ranges of this group: see `kvadmin range`")
    } else if key == super::buckets::replacements::LEAP_KEY {
        Some("the time of the last `kvadmin cluster trust-clock`, and cannot be read or changed")
    } else {
        None
    }
}

/// Refuses empty and hidden keys.
pub(super) fn check_keys<'a>(keys: impl IntoIterator<Item = &'a Bytes>) -> Result<(), KvError> {
    for key in keys {
        if key.is_empty() {
            return Err(KvError::Invalid("a key must not be empty".into()));
        }
        if let Some(what) = hidden(key) {
            // The key may fill a whole frame.
            let (start, more) = key.get(..200).map_or((&key[..], ""), |start| (start, "..."));
            return Err(KvError::invalid(format!("{}{more} is {what}", start.escape_ascii())));
        }
    }
    Ok(())
}
