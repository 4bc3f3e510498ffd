//! Finds keep rules that are lost with the manifest, and reports the buckets that damage concerns.

use bytes::Bytes;
use kv_api::system_keys::BUCKET_PREFIX;
use kv_lsm::keeping::{KeepRules, VersionLock, kept_range};
use kv_lsm::key::RESERVED_PREFIX;
use kv_lsm::{ScanRange, StoreError};

use super::base::ReplayBase;
use super::doubts::Certainty;
use super::found::RepairReport;
use super::log::RestoredLog;
use super::newest::{ExistingKeys, FoundState};

pub(super) const SETTINGS_LOST: &str =
    "they were in a lost part of a table. The bucket still keeps its versions and their locks";
pub(super) const SETTINGS_MAY_BE_LOST: &str = "if the bucket had any, they were in a lost part of a table";

/// Returns the start that all keys in the bucket of this key have.
pub(super) fn bucket_prefix(key: &[u8]) -> Option<&[u8]> {
    key.get(..=key.iter().position(|byte| *byte == b'/')?).filter(|_| !key.starts_with(RESERVED_PREFIX))
}

fn name_in(prefix: &[u8]) -> &[u8] {
    prefix.strip_suffix(b"/").unwrap_or(prefix)
}

/// Reads the stamps in the tables, before the log is replayed. Notes the buckets that use locks. Without a manifest, the
/// rules may be lost with a table: a bucket with stamps then gets a rule, or later writes would destroy its versions.
pub(super) fn survey_stamps(
    state: FoundState<'_>,
    base: &mut ReplayBase,
    report: &mut RepairReport,
) -> Result<(), StoreError> {
    if state.lost.is_empty() || !state.lost.is_unbounded() && base.rules.by_prefix().is_empty() {
        return Ok(());
    }
    let mut keys = ExistingKeys::new(state);
    while let Some(found) = keys.next_before(None)? {
        let Some(stamp) = found.metadata.stamp() else { continue };
        let object = found.object();
        if stamp.lock != VersionLock::default() {
            base.stamps.note_lock(&object);
        }
        if state.lost.is_unbounded()
            && base.rules.rule_of(&object).is_none()
            && let Some(prefix) = bucket_prefix(&object)
            && base.rules.add_lost(prefix)
        {
            report.notes.push(format!(
                "the bucket {} has versions, but its keep rule is lost: it gets a new one, without a default retention",
                name_in(prefix).escape_ascii()
            ));
        }
    }
    Ok(())
}

/// Finds the buckets whose settings are lost. Only their keep rules and their keys `NAME/` still name them.
pub(super) struct LostSettings<'a> {
    state: FoundState<'a>,
    rules: &'a KeepRules,
    records: ExistingKeys<'a>,
}

impl<'a> LostSettings<'a> {
    /// Examines the buckets that keep versions. Also returns the keys of their lost settings.
    pub(super) fn begin(
        state: FoundState<'a>,
        log: &'a RestoredLog,
        report: &mut RepairReport,
    ) -> Result<(Self, Vec<Bytes>), StoreError> {
        let mut settings = Self { state, rules: &log.rules, records: ExistingKeys::new(state) };
        let lacks_entries = !report.lost_entries.is_empty() || report.uncommitted > 0;
        let has_lost_keys =
            |keys: &ScanRange| state.lost.certainty_of_range(keys, log.complete_from) != Certainty::Certain;
        let mut concerned = Vec::new();
        let mut lost = Vec::new();
        for prefix in log.rules.by_prefix().keys() {
            lost.extend(settings.lost_record(prefix)?);
            let objects = ScanRange::prefix(prefix);
            if lacks_entries || has_lost_keys(&objects) || has_lost_keys(&kept_range(&objects)) {
                concerned.push(name_in(prefix).escape_ascii().to_string());
            }
        }
        if !concerned.is_empty() {
            report.notes.push(format!(
                "these buckets may have lost versions and locks that this report cannot name: {}",
                concerned.join(", ")
            ));
        }
        Ok((settings, lost))
    }

    /// If this is the key of another bucket whose settings may be lost, returns the key of these.
    pub(super) fn check_bucket(&mut self, key: &Bytes) -> Result<Option<Bytes>, StoreError> {
        // Without a manifest, this would name each bucket that has the default settings.
        if self.state.lost.is_unbounded()
            || bucket_prefix(key) != Some(key)
            || self.rules.by_prefix().contains_key(key)
        {
            return Ok(None);
        }
        self.lost_record(key)
    }

    /// Returns the key of a bucket's settings if it is missing, and a lost part of a table may have had it.
    fn lost_record(&mut self, prefix: &[u8]) -> Result<Option<Bytes>, StoreError> {
        let key = Bytes::from([BUCKET_PREFIX, name_in(prefix)].concat());
        let is_lost =
            self.state.lost.may_have_overwritten(&key, 0).is_some() && self.records.find(&key)?.is_none();
        Ok(is_lost.then_some(key))
    }
}
