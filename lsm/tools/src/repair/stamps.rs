//! Gives a stamp to each value that has lost its own with a table. Segments have neither ids nor locks.
//!
//! Without a stamp, the value would be a null version, which a write under a suspended rule destroys, and it would have no
//! lock. So it gets the id of its put. In a bucket that uses locks, it also gets a legal hold. Unlike an estimated
//! retention, a hold cannot end too early, and the operator can lift it.

use std::collections::BTreeSet;

use bytes::Bytes;
use kv_lsm::keeping::{KEPT_KEY_BYTES_MAX, KeepOrder, KeepRules, VersionLock, VersionStamp};
use kv_lsm::raw::KeysBefore as _;
use kv_lsm::{Ownership, Seq, StoreError};
use kv_vlog::{Entry, Expiry, Op, index_of};

use super::buckets::bucket_prefix;
use super::log::RestoredLog;
use super::lost::{FoundKeys, Lost};
use super::newest::NewestVersion;

/// Evidence about lost stamps. Memory grows with the buckets, and with the keys of the replayed entries.
#[derive(Debug, Default)]
pub(super) struct LostStamps {
    /// Prefixes of the buckets in which a lock was seen.
    with_locks: BTreeSet<Bytes>,
    /// Records of values without their stamps that a replayed entry has made hidden versions.
    replaced: BTreeSet<Seq>,
}

/// Returns true for a value that only a segment has, because its row is lost.
pub(super) fn lacks_stamp(found: &NewestVersion, lost: &Lost) -> bool {
    found.metadata.stamp().is_none()
        && found.in_tables != Some(found.seq)
        && lost.may_have_held(&found.key, found.seq)
}

/// Returns the id that a put has given this value. A move or a restore may have given it a lower one.
pub(super) fn estimated_id(found: &NewestVersion, log: &RestoredLog) -> u64 {
    let shift = Ownership::shift_of(log.ownership.as_deref(), index_of(found.seq));
    found.metadata.revision().unwrap_or(found.seq + shift)
}

impl LostStamps {
    /// Notes that the bucket of this key uses locks.
    pub(super) fn note_lock(&mut self, key: &[u8]) {
        if let Some(prefix) = bucket_prefix(key).filter(|prefix| !self.with_locks.contains(*prefix)) {
            self.with_locks.insert(Bytes::copy_from_slice(prefix));
        }
    }

    /// Notes the locks of an entry. Its outcome does not matter: a node accepts them only for a bucket with object lock.
    pub(super) fn note_locks_of(&mut self, entry: &Entry) {
        let ops = entry.payload.ops();
        for op in ops {
            let Op::Keeping { op, order } = op else { continue };
            let is_lock = match KeepOrder::decode(order) {
                Some(
                    KeepOrder::Lock(lock)
                    | KeepOrder::Restore(VersionStamp { lock, .. })
                    | KeepOrder::Insert { stamp: VersionStamp { lock, .. }, .. },
                ) => lock != VersionLock::default(),
                Some(KeepOrder::SetRetention { .. } | KeepOrder::SetLegalHold(_)) => true,
                _ => false,
            };
            if let Some(change) = ops.get(usize::from(*op)).filter(|_| is_lock) {
                self.note_lock(change.key());
            }
        }
    }

    /// Notes the values without their stamps that an entry is about to replace.
    pub(super) fn note_replaced(
        &mut self,
        before: &FoundKeys<'_>,
        entry: &Entry,
        rules: &KeepRules,
        lost: &Lost,
    ) -> Result<(), StoreError> {
        if lost.is_empty() {
            return Ok(());
        }
        for op in entry.payload.ops().iter().filter(|op| op.is_change() && rules.rule_of(op.key()).is_some())
        {
            if let Some(row) = before.newest_row(op.key())?
                && row.extras.metadata.stamp().is_none()
                && lost.may_have_held(op.key(), row.seq)
                && !before.is_in_tables(op.key(), row.seq)?
            {
                self.replaced.insert(row.seq);
            }
        }
        Ok(())
    }

    /// Replaces a lost stamp. Returns what the report must say about the id and the lock of this version.
    pub(super) fn mend(
        &self,
        found: &mut NewestVersion,
        lost: &Lost,
        log: &RestoredLog,
        is_doubtful: bool,
    ) -> Option<String> {
        let object = found.object();
        let rule = log.rules.rule_of(&object)?;
        let uses_locks = !rule.is_suspended
            && (rule.default_retention.is_some()
                || bucket_prefix(&object).is_some_and(|prefix| self.with_locks.contains(prefix)));
        // Only a null version without a lock can expire, or have so long a key.
        if object.len() > KEPT_KEY_BYTES_MAX || found.copies.iter().any(|it| it.expires() != Expiry::NEVER) {
            return None;
        }
        let mut stamp = found.stamp();
        if lacks_stamp(found, lost) {
            stamp = VersionStamp { id: estimated_id(found, log), ..VersionStamp::default() };
            if stamp.id != found.seq {
                found.metadata = found.metadata.clone().with_revision(stamp.id);
            }
        } else if !stamp.origin.is_some_and(|origin| self.replaced.contains(&origin)) {
            return (is_doubtful && uses_locks && !stamp.is_marker)
                .then(|| "its lock may be outdated".into());
        }
        stamp.lock.has_legal_hold |= uses_locks;
        found.metadata = found.metadata.clone().with_stamp(stamp);
        let id = if stamp.is_null { "null".into() } else { format!("{:016x}", stamp.id) };
        let lock = if uses_locks { "a legal hold in place of its lock" } else { "no lock" };
        Some(format!("its id and any lock are lost: it now has the id {id}, and {lock}"))
    }
}
