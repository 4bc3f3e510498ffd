//! Says who may use a node that starts on a restored or repaired directory.

use std::collections::BTreeMap;
use std::path::Path;

use bytes::Bytes;
use kv_api::buckets::{BucketExtras, BucketSettings};
use kv_api::cause::texts::ON_HOLD;
use kv_api::system_keys::{ACCESS_KEY, BUCKET_PREFIX, HOLD_KEY, USER_PREFIX};
use kv_lsm::key::InternalValue;
use kv_lsm::{ScanRange, VersionUse};
use kv_vlog::OWNERSHIP_KEY;

use crate::keys;
use crate::offline::OfflineDirectory;

/// Maximum number of users, and of buckets, that a note names.
const NAMES_MAX: usize = 20;

/// The keys with users, settings of buckets, and ranges. `None`: the value is outside of the tables, and cannot be read.
struct Records(BTreeMap<Bytes, Option<Bytes>>);

/// Returns the note for the operator, unless the store is open and has no public bucket.
pub fn access_note(path: &Path) -> Option<String> {
    let Some(records) = Records::read(path) else {
        return Some(
            "the users cannot be read: check `kvadmin user list` and `kvadmin bucket list` after the start"
                .into(),
        );
    };
    if records.0.contains_key(HOLD_KEY) {
        let attach =
            "; run `kvadmin group attach` before that, which gives a later group the rights of the first";
        let attach = if records.0.contains_key(OWNERSHIP_KEY) { attach } else { "" };
        return Some(format!("{ON_HOLD}{attach}"));
    }
    let users = named(records.names(USER_PREFIX).filter(|name| !name.starts_with(' ')));
    let role = match records.value(ACCESS_KEY) {
        Some(b"read") => Some("callers without a token may read all keys".into()),
        Some(b"write") => Some("callers without a token may write all keys".into()),
        Some(b"admin") | None if users.is_none() => None,
        _ => {
            Some("this store is closed: its node writes an administrator's token to node-admin.token".into())
        }
    };
    let users = users.map(|names| {
        format!("it has these users with their tokens, also if they were removed since: {names}")
    });
    let public = named(records.names(BUCKET_PREFIX).filter(|name| records.may_be_public(name)));
    let public = public.map(|names| format!("these buckets are public: {names}"));
    [role, users, public].into_iter().flatten().reduce(|note, part| format!("{note}; {part}"))
}

fn named<'a>(mut names: impl Iterator<Item = &'a str>) -> Option<String> {
    let mut shown = Vec::from_iter(names.by_ref().take(NAMES_MAX).map(|name| keys::format(name.as_bytes())));
    shown.extend(Some(names.count()).filter(|more| *more > 0).map(|more| format!("and {more} more")));
    (!shown.is_empty()).then(|| shown.join(", "))
}

impl Records {
    fn read(path: &Path) -> Option<Self> {
        let directory = OfflineDirectory::open(path).ok()?;
        let replayed = directory.replay().ok()?;
        let mut records = BTreeMap::new();
        for prefix in [BUCKET_PREFIX, OWNERSHIP_KEY, USER_PREFIX] {
            let visited = replayed.visit(&ScanRange::prefix(prefix), |version| {
                if version.usage == VersionUse::Live {
                    let value = match &version.value {
                        InternalValue::Inline(value, _) => Some(value.clone()),
                        _ => replayed.pieces(version.key).ok().and_then(|mut pieces| pieces.next()?.ok()),
                    };
                    records.insert(Bytes::copy_from_slice(version.key), value);
                }
            });
            visited.ok()?;
        }
        Some(Self(records))
    }

    /// Returns the rest of each key with this prefix. Leaves out the heads, and the further records of buckets.
    fn names(&self, prefix: &'static [u8]) -> impl Iterator<Item = &str> {
        let names = self.0.keys().filter_map(move |key| str::from_utf8(key.strip_prefix(prefix)?).ok());
        names.filter(|name| !name.is_empty() && !name.contains('/'))
    }

    fn value(&self, key: &[u8]) -> Option<&[u8]> {
        self.0.get(key)?.as_deref()
    }

    fn may_be_public(&self, bucket: &str) -> bool {
        let record = |name: &str| self.value(&[BUCKET_PREFIX, name.as_bytes()].concat());
        let Some(Ok(mut settings)) = record(bucket).map(BucketSettings::decode) else { return true };
        settings.extras =
            record(&BucketExtras::record_name(bucket)).and_then(BucketExtras::decode).unwrap_or_default();
        settings.public_access().is_some()
    }
}
