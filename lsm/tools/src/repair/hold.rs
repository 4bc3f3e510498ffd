//! Puts a repaired store on hold if it may have lost a user or a setting of a bucket. An older record may take the place of
//! the lost one, and give back a right that was revoked.
//!
//! The records are part of the import, so the directory never exists without them.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use kv_api::system_keys::{ACCESS_CLOSED, ACCESS_KEY, BUCKET_PREFIX, HOLD_KEY, USER_PREFIX};
use kv_lsm::key::InternalValue;
use kv_lsm::{ScanRange, StoreError};
use kv_vfs::planted_bug;
use kv_vlog::Expiry;

use super::doubts::{Certainty, DoubtfulChange};
use super::found::RepairReport;
use super::log::RestoredLog;
use super::newest::{ExistingKeys, FoundState, NewestVersion};
use super::values::ValueCopier;

/// Losses that put a store on hold, if they may concern its users or the settings of its buckets.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum HoldRule {
    /// None: the store has no such records.
    #[default]
    Never,
    /// Each one.
    AnyLoss,
    /// All but that of the log's end. A recovery returns to an earlier moment on purpose, like a restore.
    LossBeforeTheEnd,
}

/// Starts of the keys that decide who may do what.
pub(super) const RIGHTS_PREFIXES: [&[u8]; 2] = [BUCKET_PREFIX, USER_PREFIX];

/// All that a repair knows about its losses before it copies the first key.
pub(super) struct KnownLosses<'a> {
    pub rule: HoldRule,
    pub state: FoundState<'a>,
    pub log: &'a RestoredLog,
    pub undecided: &'a BTreeMap<Bytes, DoubtfulChange>,
    pub values: &'a ValueCopier,
    pub report: &'a RepairReport,
}

impl KnownLosses<'_> {
    /// Returns the records that the new store gets in place of those of the old one, in the order of their keys.
    pub(super) fn hold_records(&self) -> Result<VecDeque<NewestVersion>, StoreError> {
        let record = |key: &'static [u8], value: &'static [u8]| NewestVersion {
            key: key.into(),
            seq: self.state.seq_max,
            copies: vec![InternalValue::Inline(value.into(), Expiry::NEVER)],
            ..NewestVersion::default()
        };
        let mut records = VecDeque::new();
        if self.rule == HoldRule::Never {
            return Ok(records);
        }
        // The lost record may be the one that has closed the store.
        if self.concern(USER_PREFIX)? {
            records.push_back(record(ACCESS_KEY, ACCESS_CLOSED));
        }
        if !records.is_empty() || self.concern(BUCKET_PREFIX)? {
            records.extend((!planted_bug::is("a repair sets no hold")).then(|| record(HOLD_KEY, b"")));
        }
        Ok(records)
    }

    /// Returns true if a key with this prefix may be missing or outdated.
    fn concern(&self, prefix: &[u8]) -> Result<bool, StoreError> {
        let range = ScanRange::prefix(prefix);
        let counts = |last: u64| last < u64::MAX || self.rule == HoldRule::AnyLoss;
        if self.report.lost_entries.iter().any(|(_, last)| counts(*last))
            || self.state.lost.certainty_of_range(&range, self.log.complete_from) != Certainty::Certain
            || self.undecided.keys().chain(&self.log.rights_left_out).any(|key| key.starts_with(prefix))
        {
            return Ok(true);
        }
        let mut keys = ExistingKeys::new(self.state);
        keys.skip_to(&range.from)?;
        while let Some(found) = keys.next_before(range.to.as_ref())? {
            if self.values.read(&found).is_err() {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
