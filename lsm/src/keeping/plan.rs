//! Decides which rows an entry inserts under keep rules. It only reads; the store and the repair insert the rows.
//!
//! | change | effect |
//! |---|---|
//! | put, join, addition | the current value moves to its hidden key; the new one gets an id and the default retention |
//! | delete | the same, with a tombstone for the key, and a delete marker |
//! | either, while suspended | the new version replaces the null version |
//! | removal | a tombstone; if the newest remaining version is a hidden value, it moves back |
//! | new lock or attributes | the version is inserted again, with the same pointer |
//! | insertion | the version takes its place by its id; a new delete marker hides an old one that would become current |
//! | mending | the version is inserted again, with the new value |
//!
//! Each change sees the earlier ones of its entry. All replicas must decide alike, so these rules are part of the format.

use std::collections::BTreeMap;

use bytes::Bytes;
use kv_vlog::{Entry, Expiry, KEPT_PREFIX, LogTime, Op, seq_of, with_seqs};

use super::history_heads::HistoryHeads;
use super::keys::{KEPT_KEY_BYTES_MAX, NULL_VERSION, kept_key};
use super::order::{KeepOrder, KeepRefusal};
use super::rules::{KeepRule, KeepRules};
use super::stamp::{RetainUntil, VersionLock, VersionStamp};
use crate::error::StoreError;
use crate::extras::{StoredVersion, VersionExtras, VersionMetadata};
use crate::key::{InternalValue, Seq, ValuePointer};
use crate::parts::{PartPointers, pointers_of};
use crate::store::apply::entry::{KeysBefore, Sum, WriteOutcome, versions};
use crate::store::apply::metadata::EntryMetadata;
use crate::store::ownership::Ownership;

/// Seconds by which the leader's clock may be ahead of log time when it ends a lock.
const CLOCK_LEAD_MAX: u64 = 3_600;

/// Versions that an entry inserts, at most one for each key. The tombstones of joined parts are not among them.
pub(crate) type PlannedRows = BTreeMap<Bytes, StoredVersion>;

/// Returns the pointers that planned rows may have copied from earlier versions.
pub(crate) fn pointers_taken_by(rows: &PlannedRows) -> Vec<ValuePointer> {
    let has_taken =
        |row: &&StoredVersion| row.extras.metadata.origin().is_some() || row.extras.parts.is_some();
    rows.values()
        .filter(has_taken)
        .flat_map(|row| pointers_of(&row.value, row.extras.parts.as_ref()))
        .collect()
}

/// An entry whose conditions hold.
#[derive(Clone, Copy)]
pub struct AdmittedEntry<'a> {
    pub entry: &'a Entry,
    pub sums: &'a [Sum],
    /// Parts of its joins, in their order.
    pub parts: &'a [(Seq, PartPointers)],
    /// Difference between the revisions for clients and the sequence numbers.
    pub shift: u64,
    pub time: LogTime,
}

impl AdmittedEntry<'_> {
    /// Returns the versions that the entry would write without rules.
    pub(super) fn plain_versions(&self) -> Result<BTreeMap<Seq, StoredVersion>, StoreError> {
        let metadata = EntryMetadata::of(self.entry, self.shift);
        let mut plain = BTreeMap::new();
        let mut joins = self.parts.iter().peekable();
        for version in versions(self.entry, self.sums) {
            let (_, seq, value) = version?;
            let parts = joins.next_if(|(join, _)| *join == seq).map(|(_, parts)| parts.clone());
            let extras = VersionExtras { parts, metadata: metadata.of_version(seq) };
            plain.insert(seq, StoredVersion { seq, value, extras });
        }
        Ok(plain)
    }
}

/// Returns the rows of an entry, or the outcome with which the rules refuse it.
pub fn plan(
    keys: &dyn KeysBefore,
    rules: &KeepRules,
    admitted: AdmittedEntry<'_>,
) -> Result<Result<PlannedRows, WriteOutcome>, StoreError> {
    let AdmittedEntry { entry, shift, time, .. } = admitted;
    let ops = entry.payload.ops();
    let mut plain = admitted.plain_versions()?;
    let mut orders = BTreeMap::new();
    let mut written_at = time;
    for op in ops {
        match op {
            Op::Keeping { op, order } => _ = orders.insert(seq_of(entry.at.index, *op), order),
            Op::WriteTime { seconds } => written_at = *seconds,
            _ => {}
        }
    }
    let mut rows = PlannedRows::new();
    let heads = &mut HistoryHeads::default();
    for (seq, op) in with_seqs(entry.at.index, ops).filter(|(_, op)| op.is_change()) {
        let mut change =
            ObjectChange { keys, rows: &mut rows, heads, object: op.key(), seq, shift, time, written_at };
        let order = orders.get(&seq).map(|order| KeepOrder::decode(order).ok_or(KeepRefusal::Malformed));
        let done = match order.transpose() {
            Ok(order) if Ownership::is_move(ops) => change.receive(plain.remove(&seq), order),
            Ok(order) => change.apply(rules, op, plain.remove(&seq), order),
            Err(reason) => Err(reason.into()),
        };
        match done {
            Ok(()) => {}
            Err(Unplanned::Refused(reason)) => return Ok(Err(reason.at((seq as u16).into()))),
            Err(Unplanned::Unreadable(error)) => return Err(error),
        }
    }
    Ok(Ok(rows))
}

enum Unplanned {
    Refused(KeepRefusal),
    Unreadable(StoreError),
}

impl From<KeepRefusal> for Unplanned {
    fn from(reason: KeepRefusal) -> Self {
        Self::Refused(reason)
    }
}

impl From<StoreError> for Unplanned {
    fn from(error: StoreError) -> Self {
        Self::Unreadable(error)
    }
}

fn refuse_if(is_refused: bool, reason: KeepRefusal) -> Result<(), KeepRefusal> {
    if is_refused { Err(reason) } else { Ok(()) }
}

/// A version of the object. Its stamp says under which key it is stored.
struct StampedRow {
    stamp: VersionStamp,
    row: StoredVersion,
}

impl StampedRow {
    fn is_current(&self) -> bool {
        self.stamp.replaced_at.is_none()
    }

    fn expires(&self) -> bool {
        self.row.value.expires() != Expiry::NEVER
    }
}

/// One change of one object.
struct ObjectChange<'a> {
    keys: &'a dyn KeysBefore,
    rows: &'a mut PlannedRows,
    heads: &'a mut HistoryHeads,
    object: &'a Bytes,
    seq: Seq,
    shift: u64,
    time: LogTime,
    written_at: u32,
}

impl ObjectChange<'_> {
    fn apply(
        &mut self,
        rules: &KeepRules,
        op: &Op,
        plain: Option<StoredVersion>,
        order: Option<KeepOrder>,
    ) -> Result<(), Unplanned> {
        refuse_if(rules.protects(self.object), KeepRefusal::Malformed)?;
        let is_too_long = self.object.len() > KEPT_KEY_BYTES_MAX;
        let is_delete = matches!(op, Op::Delete { .. });
        // A long key from before the rule must stay deletable.
        let Some(rule) = rules.rule_of(self.object).filter(|_| !(is_too_long && is_delete)) else {
            self.rows
                .insert(self.object.clone(), plain.filter(|_| order.is_none()).ok_or(KeepRefusal::NoRule)?);
            return Ok(());
        };
        let is_removal = order.as_ref().is_some_and(KeepOrder::is_removal);
        refuse_if(is_too_long && !is_removal, KeepRefusal::KeyTooLong)?;
        refuse_if(rule.is_closed && !is_removal, KeepRefusal::Closed)?;
        match (op, plain, order) {
            (_, Some(row), None) => self.write(rule, row, VersionLock::default()),
            (Op::Put { .. } | Op::Add { .. }, Some(row), Some(KeepOrder::Lock(lock))) => {
                self.write(rule, row, lock)
            }
            (Op::Put { .. }, Some(row), Some(KeepOrder::Restore(stamp))) => {
                self.place(StampedRow { stamp, row })?.map_or(Ok(()), |_| self.uncover_newest())
            }
            (Op::Put { .. }, Some(row), Some(KeepOrder::Insert { stamp, written_at })) => {
                self.insert(StampedRow { stamp, row }, written_at)
            }
            (Op::Put { .. }, Some(row), Some(KeepOrder::Mend(id))) => self.mend(id, row),
            (Op::EditVersion { id, .. }, _, Some(KeepOrder::Discard)) => self.discard(*id),
            (Op::EditVersion { id, .. }, _, Some(KeepOrder::Remove { bypasses_governance })) => {
                self.remove(*id, bypasses_governance)
            }
            (Op::EditVersion { id, .. }, _, Some(KeepOrder::Withdraw { bypasses_governance })) => {
                self.withdraw(*id, bypasses_governance)
            }
            (Op::EditVersion { id, .. }, _, Some(KeepOrder::Expire)) => self.expire(*id),
            (Op::EditVersion { id, .. }, _, Some(order)) => self.amend(*id, order),
            _ => Err(KeepRefusal::Malformed.into()),
        }
    }

    /// Stores a version as another group has it.
    fn receive(&mut self, plain: Option<StoredVersion>, order: Option<KeepOrder>) -> Result<(), Unplanned> {
        match (plain, order) {
            (Some(row), None) => _ = self.rows.insert(self.object.clone(), row),
            (Some(row), Some(KeepOrder::Restore(stamp))) if self.object.len() <= KEPT_KEY_BYTES_MAX => {
                self.store(StampedRow { stamp: VersionStamp { origin: None, ..stamp }, row });
            }
            _ => return Err(KeepRefusal::Malformed.into()),
        }
        Ok(())
    }

    fn write(
        &mut self,
        rule: &KeepRule,
        mut row: StoredVersion,
        mut lock: VersionLock,
    ) -> Result<(), Unplanned> {
        assert_eq!(row.seq, self.seq, "`store` tells a new version from a moved one by its sequence number");
        assert!(self.object.len() <= KEPT_KEY_BYTES_MAX, "a new version must fit under a hidden key");
        assert!(!rule.is_closed, "a closed rule admits only removals");
        refuse_if(row.value.expires() != Expiry::NEVER, KeepRefusal::Expires)?;
        if rule.is_suspended
            && let Some(null) = self.find(NULL_VERSION)?
        {
            refuse_if(null.stamp.lock.holds(self.now(), false), KeepRefusal::Locked)?;
            self.delete(&null);
        }
        if let Some(current) = self.read(self.object)? {
            self.delete(&current);
            self.hide(current)?;
        }
        let is_marker = row.value == InternalValue::Tombstone;
        if is_marker {
            // Also without a current value, as each delete does: watchers see it.
            self.rows.insert(self.object.clone(), self.tombstone());
        } else if let (None, Some((mode, seconds))) = (lock.retention, rule.default_retention) {
            // A clock that is behind must not shorten the retention.
            let until = self.now().max(self.time.into()).saturating_add(seconds);
            lock.retention = Some(RetainUntil { mode, until });
        }
        row.extras.metadata = row.extras.metadata.or_written_at(self.written_at);
        let stamp = VersionStamp {
            id: self.revision(),
            is_null: rule.is_suspended,
            is_marker,
            lock,
            replaced_at: is_marker.then_some(self.time),
            origin: None,
        };
        self.store(StampedRow { stamp, row });
        Ok(())
    }

    fn insert(&mut self, mut version: StampedRow, written_at: Option<u32>) -> Result<(), Unplanned> {
        let metadata = &mut version.row.extras.metadata;
        *metadata =
            VersionMetadata::new(written_at, metadata.attributes()).with_revision(self.stored_revision());
        let stamp = version.stamp;
        let was_absent = self.read(self.object)?.is_none();
        let Some(id) = self.place(version)? else { return Ok(()) };
        if stamp.is_marker || self.read(self.object)?.is_some() || self.newest_hidden_id()? != Some(id) {
            return Ok(());
        }
        match stamp.replaced_at {
            // The lifecycle may have removed the marker that was restored before this version. With the next id, the new one
            // stays behind all newer versions that are restored later.
            Some(replaced_at) if was_absent && id < self.revision() => {
                self.add_marker(id + 1, replaced_at.max(written_at.unwrap_or(0)));
                Ok(())
            }
            _ => self.uncover_newest(),
        }
    }

    /// Stores a restored version under its hidden key, and hides a current value that is older. Returns its id; `None` if
    /// it exists already.
    fn place(&mut self, mut version: StampedRow) -> Result<Option<u64>, Unplanned> {
        assert!(self.object.len() <= KEPT_KEY_BYTES_MAX, "a restored version must fit under a hidden key");
        let VersionStamp { id, is_null, is_marker, lock, .. } = version.stamp;
        let is_locked = lock != VersionLock::default();
        refuse_if(id == NULL_VERSION || is_marker && is_locked, KeepRefusal::Malformed)?;
        refuse_if(version.expires() && (is_locked || !is_null), KeepRefusal::Expires)?;
        if self.find(id)?.is_some() {
            return Ok(None);
        }
        // Later writes must get higher ids.
        let id = id.min(self.revision());
        version.stamp.id = id;
        version.stamp.origin = None;
        version.stamp.is_null = is_null && self.find(NULL_VERSION)?.is_none();
        if let Some(older) = self.read(self.object)?.filter(|current| current.stamp.id < id) {
            self.delete(&older);
            self.hide(older)?;
        }
        self.hide(version)?;
        Ok(Some(id))
    }

    fn mend(&mut self, id: u64, mut row: StoredVersion) -> Result<(), Unplanned> {
        let damaged = self.find(id)?.ok_or(KeepRefusal::NoVersion)?;
        refuse_if(damaged.stamp.is_marker, KeepRefusal::IsMarker)?;
        refuse_if(damaged.row.value.value_bytes() != row.value.value_bytes(), KeepRefusal::Malformed)?;
        refuse_if(damaged.expires() != (row.value.expires() != Expiry::NEVER), KeepRefusal::Expires)?;
        row.extras.metadata = damaged.row.extras.metadata.with_revision(self.stored_revision());
        self.store(StampedRow { stamp: VersionStamp { origin: None, ..damaged.stamp }, row });
        Ok(())
    }

    fn discard(&mut self, id: u64) -> Result<(), Unplanned> {
        let Some(version) = self.find(id)? else { return Ok(()) };
        refuse_if(version.stamp.is_marker, KeepRefusal::IsMarker)?;
        self.delete(&version);
        if version.is_current() && self.newest_hidden_id()?.is_some() {
            self.add_marker(self.revision(), self.written_at);
        }
        Ok(())
    }

    /// Adds a delete marker in front of all versions of an object that has no current value.
    fn add_marker(&mut self, id: u64, written_at: u32) {
        let mut row = self.tombstone();
        row.extras.metadata =
            VersionMetadata::of_time(Some(written_at)).with_revision(self.stored_revision());
        let stamp =
            VersionStamp { id, is_marker: true, replaced_at: Some(self.time), ..VersionStamp::default() };
        self.store(StampedRow { stamp, row });
    }

    fn remove(&mut self, id: u64, bypasses_governance: bool) -> Result<(), Unplanned> {
        let Some(version) = self.find(id)? else { return Ok(()) };
        refuse_if(version.stamp.lock.holds(self.now(), bypasses_governance), KeepRefusal::Locked)?;
        self.delete(&version);
        self.uncover_newest()
    }

    fn withdraw(&mut self, id: u64, bypasses_governance: bool) -> Result<(), Unplanned> {
        let newest = if self.read(self.object)?.is_none() { self.newest_hidden(1)?.pop() } else { None };
        let Some(hidden_value) = newest.filter(|newest| !newest.stamp.is_marker) else {
            return self.remove(id, bypasses_governance);
        };
        // Clients see a marker with this id in front: see `stand_in.rs`.
        if hidden_value.stamp.id.checked_add(1) == Some(id) {
            return self.uncover_newest();
        }
        let Some(version) = self.find(id)? else { return Ok(()) };
        refuse_if(version.stamp.lock.holds(self.now(), bypasses_governance), KeepRefusal::Locked)?;
        self.delete(&version);
        Ok(())
    }

    /// The decision for an expiry is older than its entry. Meanwhile, a removal may have made the version the newest one.
    fn expire(&mut self, id: u64) -> Result<(), Unplanned> {
        let Some(version) = self.find(id)? else { return Ok(()) };
        let hides_others = version.stamp.is_marker
            && self.read(self.object)?.is_none()
            && matches!(&self.newest_hidden(2)?[..], [newest, _, ..] if newest.stamp == version.stamp);
        if !(version.is_current() || hides_others || version.stamp.lock.holds(self.now(), false)) {
            self.delete(&version);
        }
        Ok(())
    }

    fn amend(&mut self, id: u64, order: KeepOrder) -> Result<(), Unplanned> {
        let mut version = self.find(id)?.ok_or(KeepRefusal::NoVersion)?;
        refuse_if(version.stamp.is_marker, KeepRefusal::IsMarker)?;
        let lock = &mut version.stamp.lock;
        match order {
            KeepOrder::SetRetention { retention, bypasses_governance } => {
                refuse_if(
                    !lock.allows_retention(retention, self.now(), bypasses_governance),
                    KeepRefusal::Locked,
                )?;
                lock.retention = retention;
            }
            KeepOrder::SetLegalHold(is_on) => lock.has_legal_hold = is_on,
            KeepOrder::SetAttributes(attributes) => {
                let metadata = &mut version.row.extras.metadata;
                *metadata = VersionMetadata::new(metadata.written_at(), attributes);
            }
            _ => return Err(KeepRefusal::Malformed.into()),
        }
        refuse_if(version.expires() && version.stamp.lock != VersionLock::default(), KeepRefusal::Expires)?;
        self.store(version);
        Ok(())
    }

    /// Returns the revision of this change for clients.
    fn revision(&self) -> u64 {
        self.seq + self.shift
    }

    /// Returns the revision as metadata has it: 0 stands for the sequence number.
    fn stored_revision(&self) -> u64 {
        if self.shift == 0 { 0 } else { self.revision() }
    }

    /// Returns the time by which locks end. A clock that jumps ahead ends none, because log time does not follow it.
    fn now(&self) -> u64 {
        u64::from(self.written_at).min(u64::from(self.time) + CLOCK_LEAD_MAX)
    }

    /// Stores a version under its hidden key.
    fn hide(&mut self, mut version: StampedRow) -> Result<(), StoreError> {
        // A repair can leave a value without its stamp. It must not replace the real null version.
        version.stamp.is_null =
            version.stamp.is_null && self.read(&kept_key(self.object, NULL_VERSION))?.is_none();
        version.stamp.replaced_at = Some(self.time);
        self.store(version);
        Ok(())
    }

    /// Makes the newest version the current value, unless it is a delete marker.
    fn uncover_newest(&mut self) -> Result<(), Unplanned> {
        if self.read(self.object)?.is_none()
            && let Some(mut newest) = self.newest_hidden(1)?.into_iter().next()
            && !newest.stamp.is_marker
        {
            self.delete(&newest);
            newest.stamp.replaced_at = None;
            self.store(newest);
        }
        Ok(())
    }

    /// Inserts a version under the key that its stamp names.
    fn store(&mut self, version: StampedRow) {
        let key = self.key_of(&version);
        let StampedRow { mut stamp, row: StoredVersion { seq, mut value, mut extras } } = version;
        if stamp.is_marker {
            value = InternalValue::Inline(Bytes::new(), Expiry::NEVER);
            extras.parts = None;
        } else if (&key, seq) != (self.object, self.seq) {
            stamp.origin.get_or_insert(seq);
        }
        if seq != self.seq {
            // With its old revision, a condition on a range would miss that the version has returned.
            extras.metadata = extras.metadata.with_revision(self.stored_revision());
        }
        extras.metadata = extras.metadata.with_stamp(stamp);
        self.add_row(key, StoredVersion { seq: self.seq, value, extras });
    }

    fn delete(&mut self, version: &StampedRow) {
        self.add_row(self.key_of(version), self.tombstone());
    }

    fn add_row(&mut self, key: Bytes, row: StoredVersion) {
        if key.starts_with(KEPT_PREFIX) {
            self.heads.note(&key, !row.value.is_deleted_or_expired(self.time));
        }
        self.rows.insert(key, row);
    }

    fn tombstone(&self) -> StoredVersion {
        StoredVersion { seq: self.seq, value: InternalValue::Tombstone, extras: VersionExtras::default() }
    }

    fn key_of(&self, version: &StampedRow) -> Bytes {
        if version.is_current() { self.object.clone() } else { version.stamp.hidden_key(self.object) }
    }

    fn read(&self, key: &[u8]) -> Result<Option<StampedRow>, StoreError> {
        let row = match self.rows.get(key) {
            Some(planned) => Some(planned.clone()),
            None => self.keys.newest_row(key)?,
        };
        let row = row.filter(|row| !row.value.is_deleted_or_expired(self.time));
        Ok(row.map(|row| StampedRow { stamp: VersionStamp::of_row(row.seq, &row.extras.metadata), row }))
    }

    fn find(&self, id: u64) -> Result<Option<StampedRow>, StoreError> {
        for key in possible_keys(self.object, id) {
            if let Some(version) = self.read(&key)?.filter(|version| version.stamp.is(id)) {
                return Ok(Some(version));
            }
        }
        Ok(None)
    }

    fn newest_hidden_id(&mut self) -> Result<Option<u64>, StoreError> {
        Ok(self.newest_hidden(1)?.first().map(|version| version.stamp.id))
    }

    /// Returns up to `count` hidden versions, newest first.
    fn newest_hidden(&mut self, count: usize) -> Result<Vec<StampedRow>, StoreError> {
        // The null version comes first, however old it is.
        let keys = self.heads.first(self.keys, self.rows, self.object, self.time, count + 1)?;
        let mut found: Vec<_> =
            keys.iter().filter_map(|key| self.read(key).transpose()).collect::<Result<_, _>>()?;
        found.sort_by_key(|version| std::cmp::Reverse(version.stamp.id));
        found.truncate(count);
        Ok(found)
    }
}

/// Returns the keys under which the version `id` of an object may be stored.
pub(crate) fn possible_keys(object: &Bytes, id: u64) -> impl Iterator<Item = Bytes> {
    let hidden = [id, NULL_VERSION].into_iter().skip(usize::from(id == NULL_VERSION));
    std::iter::once(object.clone()).chain(hidden.map(|id| kept_key(object, id)))
}
