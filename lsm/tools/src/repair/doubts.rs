//! Decides whether a repair knows everything that a log entry has read.
//!
//! The log has the operations of an entry, but not its outcome. So a repair evaluates the entry again, and needs the
//! same inputs as the original:
//!
//! | input | unknown | assumed |
//! |---|---|---|
//! | a key | a hole in the log, or a lost part of a table, may have a newer version; an undecided entry changes it | the manifest is incomplete, so a table may be missing; its end comes from a flushed entry that may have been refused |
//! | a range | the same for any key in it | the same |
//! | the versions of an object | the same for its key, or for any of its hidden keys | the same |
//! | the lock of a null version | | the versions of its object are not certain |
//! | a session | a hole may have an earlier attempt of the write, or may have kept the session alive | the manifest is incomplete |
//! | the ownership | its record is damaged, or there is a trace of it in a hole | the store has one, and the log has a hole |
//! | the entry itself | | it is not known to be committed, and the end of the log is lost |
//!
//! An entry with an unknown input is undecided: it has no effect, because it may have been refused. An entry with an
//! assumed input is evaluated. The keys of both are doubtful until a certain entry writes them.
//!
//! Under an enabled keep rule, a put or a delete takes effect whatever it replaces. If that is not certain, only the older
//! versions of its object are doubtful. Under a suspended rule, the write reads the lock of the null version, which may refuse it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::{Bound, RangeInclusive};

use bytes::Bytes;
use kv_lsm::keeping::{KeepOrder, KeepRules, NULL_VERSION, VersionStamp, history_of, kept_key};
use kv_lsm::key::RESERVED_PREFIX;
use kv_lsm::raw::{KeysBefore as _, evaluate, joined_keys};
use kv_lsm::{Ownership, ScanRange, Seq, StoreError, WriteOutcome};
use kv_vfs::planted_bug;
use kv_vlog::{
    Entry, Expect, KEEP_RULES_KEY, KEPT_PREFIX, LogTime, OWNERSHIP_KEY, Op, OpValue, PartSource, UploadId,
    with_seqs,
};

use super::lost::{FoundKeys, Lost, first_seq_of};

/// Degree to which a repair knows an input of an entry. An entry has the lowest degree of its inputs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Certainty {
    /// Something is lost that may have changed the input.
    Unknown,
    /// Nothing shows that the input has changed, and nothing proves the opposite.
    Assumed,
    /// The input is the original one.
    Certain,
}

/// Last change of a key that is not certain.
#[derive(Clone, Copy, Debug)]
pub(super) struct DoubtfulChange {
    pub seq: Seq,
    certainty: Certainty,
}

impl DoubtfulChange {
    /// Returns the reason for the report.
    pub(super) fn why(self, key: &[u8]) -> &'static str {
        if key.starts_with(KEPT_PREFIX) {
            "a write has kept or removed versions that depend on lost data: some may be missing, or have an outdated id or lock"
        } else if self.certainty == Certainty::Unknown {
            "this write depends on lost data, and is left out: the key may be outdated, or missing"
        } else {
            "this write depends on data that may be lost: the key may be wrong, or missing"
        }
    }
}

/// State of the repair just before an entry.
pub(super) struct StateBefore<'a> {
    pub keys: FoundKeys<'a>,
    pub ownership: Option<&'a Ownership>,
    pub rules: &'a KeepRules,
    pub lost: &'a Lost,
    /// Index from which on the log has the versions of lost tables.
    pub complete_from: u64,
    /// Log time of the entry.
    pub time: LogTime,
}

/// Inputs that are not certain, as of the current entry. Memory grows with the keys and sessions of the replayed entries.
#[derive(Debug, Default)]
pub(super) struct Doubts {
    /// Missing entries that the replay has not passed yet.
    holes: VecDeque<RangeInclusive<u64>>,
    /// First sequence number after the last hole; 0 before the first hole.
    after_hole: Seq,
    /// Sequence number of the last join whose list is lost. It may have deleted any earlier part.
    lost_join: Seq,
    /// First entry that is not known to be committed, if the end of the log is lost.
    replaceable_from: Option<u64>,
    changes: BTreeMap<Bytes, DoubtfulChange>,
    /// Versions that are restored although their entries may have been refused.
    assumed_versions: BTreeSet<Seq>,
    /// Sessions with a new write since the last hole. So the hole has none of their later writes.
    current_sessions: BTreeSet<Bytes>,
    /// True if damaged bytes of the log contain the key of the ownership.
    is_ownership_in_damage: bool,
    /// The same for the keep rules.
    are_rules_in_damage: bool,
    /// True if the ownership may have been replaced by one that the repair does not have.
    is_ownership_lost: bool,
}

impl Doubts {
    /// Notes that these entries are missing.
    pub(super) fn add_hole(&mut self, entries: RangeInclusive<u64>) {
        if !planted_bug::is("repair decides entries after a hole anew") {
            self.holes.push_back(entries);
        }
    }

    /// Notes that damaged bytes of the log contain the key of the ownership.
    pub(super) fn add_damaged_ownership(&mut self) {
        self.is_ownership_in_damage = true;
    }

    /// Notes that damaged bytes of the log contain the key of the keep rules.
    pub(super) fn add_damaged_rules(&mut self) {
        self.are_rules_in_damage = true;
    }

    /// Notes that the list of parts of this join is lost.
    pub(super) fn add_lost_join(&mut self, seq: Seq) {
        self.lost_join = seq;
    }

    /// Notes a delete or an expiring put that is restored from a flushed entry which may have been refused.
    pub(super) fn add_assumed_end(&mut self, seq: Seq) {
        self.assumed_versions.insert(seq);
    }

    /// Notes that a new leader may have replaced the entries from `index` on, in the lost end of the log.
    pub(super) fn add_replaceable_tail(&mut self, index: u64) {
        self.replaceable_from = Some(index);
    }

    /// Returns the certainty that the entry `index` was not replaced.
    pub(super) fn of_position(&self, index: u64) -> Certainty {
        if self.replaceable_from.is_some_and(|from| from <= index) {
            Certainty::Assumed
        } else {
            Certainty::Certain
        }
    }

    /// Makes `index` the current entry.
    pub(super) fn advance_to(&mut self, index: u64) {
        while let Some(hole) = self.holes.pop_front_if(|hole| *hole.start() < index) {
            // A later leader may have replaced the end of the hole.
            self.after_hole = first_seq_of(index.min(hole.end() + 1));
            self.current_sessions.clear();
        }
    }

    fn follows_hole(&self) -> bool {
        self.after_hole > 0
    }

    /// Returns the certainty that the known sessions tell whether a write is new.
    /// `is_suspect`: the client has sent the write before, or the session seems dead.
    pub(super) fn of_session(&mut self, id: &Bytes, is_suspect: bool, lost: &Lost) -> Certainty {
        if is_suspect && !self.current_sessions.contains(id) {
            if self.follows_hole() {
                return Certainty::Unknown;
            }
            // Only the manifest has the sessions of flushed entries.
            if lost.is_unbounded() {
                return Certainty::Assumed;
            }
        }
        if self.follows_hole() {
            self.current_sessions.insert(id.clone());
        }
        Certainty::Certain
    }

    /// Returns the certainty of the ownership, by which an entry with these operations was admitted or refused.
    pub(super) fn of_ownership(&mut self, before: &StateBefore<'_>, ops: &[Op]) -> Certainty {
        let known = before.ownership.map_or(0, Ownership::seq);
        let is_move = Ownership::is_move(ops);
        if self.follows_hole() {
            let expects_later =
                matches!(ops, [Op::Check { expect: Expect::Seq(seq), .. }, ..] if *seq > known);
            self.is_ownership_lost |= self.is_ownership_in_damage || is_move && expects_later;
        }
        if self.is_ownership_lost {
            return Certainty::Unknown;
        }
        // A complete manifest has the ownership, so lost tables do not matter.
        let may_be_in_lost_table = before.lost.is_unbounded() && known < first_seq_of(before.complete_from);
        if (is_move || before.ownership.is_some()) && (self.follows_hole() || may_be_in_lost_table) {
            return Certainty::Assumed;
        }
        Certainty::Certain
    }

    /// Returns the certainty of the keys that these operations read.
    pub(super) fn of_reads(&self, before: &StateBefore<'_>, ops: &[Op]) -> Result<Certainty, StoreError> {
        let mut certainty = Certainty::Certain;
        if !self.follows_hole() && self.changes.is_empty() && self.lost_join == 0 && before.lost.is_empty() {
            return Ok(certainty);
        }
        let mut written = BTreeSet::new();
        for op in without_ownership_check(ops) {
            // A sum sees the earlier changes of its entry.
            if !(matches!(op, Op::Add { .. }) && written.contains(op.key())) {
                certainty = certainty.min(self.of_read(before, op)?);
            }
            if let Op::PartsOf { op, .. } = op
                && let Some(join) = ops.get(usize::from(*op))
            {
                certainty = certainty.min(self.of_object(before, join.key())?);
            }
            if op.is_change() {
                written.insert(op.key());
            }
        }
        Ok(certainty)
    }

    fn of_read(&self, before: &StateBefore<'_>, op: &Op) -> Result<Certainty, StoreError> {
        match op {
            Op::Put { value: OpValue::Parts { list, .. }, .. } if list.source == PartSource::Upload => list
                .keys()
                .try_fold(Certainty::Certain, |all, (key, _)| Ok(all.min(self.of_key(before, &key)?))),
            Op::Check { key, .. } | Op::Add { key, .. } | Op::Put { key, value: OpValue::Parts { .. } } => {
                self.of_key(before, key)
            }
            Op::CheckRange(range) => {
                Ok(self.of_range(before, &ScanRange { from: range.start(), to: range.end() }))
            }
            Op::EditVersion { key, .. } => self.of_object(before, key),
            Op::Put { .. }
            | Op::Keeping { .. }
            | Op::PartsOf { .. }
            | Op::Delete { .. }
            | Op::Session { .. }
            | Op::Attributes { .. }
            | Op::WriteTime { .. }
            | Op::Owned { .. }
            | Op::Kept { .. } => Ok(Certainty::Certain),
        }
    }

    fn of_key(&self, before: &StateBefore<'_>, key: &[u8]) -> Result<Certainty, StoreError> {
        let newest = before.keys.newest(key)?.map_or(0, |(seq, _)| seq);
        if newest < self.after_hole || self.may_be_joined(key, newest) {
            return Ok(Certainty::Unknown);
        }
        let of_version =
            if self.assumed_versions.contains(&newest) { Certainty::Assumed } else { Certainty::Certain };
        let of_change = self.changes.get(key).map_or(of_version, |change| change.certainty);
        Ok(of_change.min(before.lost.certainty_of_key(key, newest, before.complete_from)))
    }

    /// Returns the certainty of the current value of an object, with its id and lock. One from a segment has lost these.
    fn of_current(&self, before: &StateBefore<'_>, key: &[u8]) -> Result<Certainty, StoreError> {
        match before.keys.newest_row(key)? {
            Some(row) if row.extras.metadata.stamp().is_none() && before.lost.may_have_held(key, row.seq) => {
                Ok(Certainty::Unknown)
            }
            _ => self.of_key(before, key),
        }
    }

    fn of_object(&self, before: &StateBefore<'_>, key: &[u8]) -> Result<Certainty, StoreError> {
        Ok(self.of_current(before, key)?.min(self.of_range(before, &history_of(key))))
    }

    /// Returns the certainty of the version that a write of this object keeps, and of the hidden key that it gets.
    fn of_replaced(&self, before: &StateBefore<'_>, key: &[u8]) -> Result<Certainty, StoreError> {
        let of_current = self.of_current(before, key)?;
        let current =
            before.keys.newest_row(key)?.filter(|row| !row.value.is_deleted_or_expired(before.time));
        if current.is_some_and(|row| VersionStamp::of_row(row.seq, &row.extras.metadata).is_null) {
            // A null version stays one only if no other one is hidden.
            return Ok(of_current.min(self.of_key(before, &kept_key(key, NULL_VERSION))?));
        }
        Ok(of_current)
    }

    fn has_doubtful_rules(&self) -> bool {
        self.changes.contains_key(KEEP_RULES_KEY) || self.are_rules_in_damage && self.follows_hole()
    }

    /// Returns the certainty of the keep rules, and of the versions by which they accept or refuse these operations.
    pub(super) fn of_rules(&self, before: &StateBefore<'_>, ops: &[Op]) -> Result<Certainty, StoreError> {
        let mut certainty = if self.has_doubtful_rules() { Certainty::Assumed } else { Certainty::Certain };
        if Ownership::is_move(ops) {
            return Ok(certainty);
        }
        for op in ops {
            if let Op::Keeping { op, order } = op
                && KeepOrder::decode(order).is_some_and(|order| order.may_hide_put())
                && let Some(put) = ops.get(usize::from(*op))
            {
                certainty = certainty.min(self.of_object(before, put.key())?);
            }
            if op.is_change() && before.rules.rule_of(op.key()).is_some_and(|rule| rule.is_suspended) {
                // Never unknown: a node suspends no bucket that has locks, so a hole would cost valid writes.
                let of_null_lock = self.of_object(before, op.key())?.max(Certainty::Assumed);
                certainty = certainty.min(of_null_lock);
            }
        }
        Ok(certainty)
    }

    /// Notes the objects whose older versions are doubtful after an entry. `of_entry`: the certainty of its outcome.
    pub(super) fn record_histories(
        &mut self,
        before: &StateBefore<'_>,
        entry: &Entry,
        of_entry: Certainty,
    ) -> Result<(), StoreError> {
        let ops = entry.payload.ops();
        if !self.has_doubtful_rules() && !before.rules.concern(ops) {
            return Ok(());
        }
        let may_keep_all = self.has_doubtful_rules() || Ownership::is_move(ops);
        let may_keep = |key: &[u8]| {
            !key.starts_with(RESERVED_PREFIX) && (may_keep_all || before.rules.rule_of(key).is_some())
        };
        for (seq, op) in with_seqs(entry.at.index, ops).filter(|(_, op)| op.is_change() && may_keep(op.key()))
        {
            let history = history_of(op.key()).from;
            let certainty = of_entry.min(self.of_replaced(before, op.key())?);
            if certainty != Certainty::Certain {
                let earlier = self.changes.entry(history).or_insert(DoubtfulChange { seq, certainty });
                earlier.certainty = certainty.min(earlier.certainty);
            }
        }
        Ok(())
    }

    fn of_range(&self, before: &StateBefore<'_>, range: &ScanRange) -> Certainty {
        if self.follows_hole() {
            return Certainty::Unknown;
        }
        let later = self.changes.range::<Bytes, _>((Bound::Included(&range.from), Bound::Unbounded));
        let within = later.take_while(|(key, _)| range.to.as_ref().is_none_or(|end| *key < end));
        let of_tables = before.lost.certainty_of_range(range, before.complete_from);
        within.map(|(_, change)| change.certainty).fold(of_tables, Certainty::min)
    }

    /// Returns true if one condition fails for certain. The entry then had no effect, whatever its other inputs were.
    pub(super) fn is_refused(&self, before: &StateBefore<'_>, ops: &[Op]) -> Result<bool, StoreError> {
        // Only a move can give a key an earlier revision again.
        let revisions_ascend =
            before.ownership.is_none() && !self.is_ownership_lost && before.lost.is_empty();
        for op in without_ownership_check(ops) {
            if let Op::Check { key, expect: Expect::Seq(expected) } = op
                && revisions_ascend
                && let Some((seq, _)) = before.keys.newest(key)?
                && seq > *expected
                && !self.assumed_versions.contains(&seq)
            {
                return Ok(true);
            }
            let condition = std::slice::from_ref(op);
            if matches!(op, Op::Check { .. } | Op::CheckRange(_))
                && !Ownership::is_move(condition)
                && self.of_read(before, op)? == Certainty::Certain
            {
                let evaluation = evaluate(&before.keys, before.ownership, 0, condition, before.time)?;
                if matches!(evaluation.outcome, WriteOutcome::Refused { check: 0, .. }) {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    /// Notes the result of an entry. `is_done`: the repair has applied it.
    pub(super) fn record(&mut self, entry: &Entry, certainty: Certainty, is_done: bool) {
        if certainty == Certainty::Certain && (!is_done || self.changes.is_empty()) {
            return;
        }
        let changes = with_seqs(entry.at.index, entry.payload.ops()).filter(|(_, op)| op.is_change());
        // Copies, because a slice would keep a whole group of the log in memory.
        let changes = changes.map(|(seq, op)| (Bytes::copy_from_slice(op.key()), seq));
        for (key, seq) in changes.chain(joined_keys(entry).map(|(key, seq)| (key.to_vec().into(), seq))) {
            if certainty == Certainty::Certain {
                self.changes.remove(&key);
                continue;
            }
            if is_done {
                self.assumed_versions.insert(seq);
            }
            self.is_ownership_lost |= certainty == Certainty::Unknown && key == OWNERSHIP_KEY;
            let earlier = self.changes.get(&key).filter(|_| !is_done);
            let certainty = earlier.map_or(certainty, |earlier| earlier.certainty.min(certainty));
            self.changes.insert(key, DoubtfulChange { seq, certainty });
        }
    }

    /// Returns true if this is a part that a join with a lost list may have deleted.
    pub(super) fn may_be_joined(&self, key: &[u8], seq: Seq) -> bool {
        seq < self.lost_join && UploadId::of_key(key).is_some()
    }

    /// Returns the doubtful keys, and forgets them.
    pub(super) fn take_changes(&mut self) -> BTreeMap<Bytes, DoubtfulChange> {
        std::mem::take(&mut self.changes)
    }
}

/// Returns the operations without the first one of a move, which reads the ownership and no key.
fn without_ownership_check(ops: &[Op]) -> impl Iterator<Item = &Op> {
    ops.iter().skip(usize::from(Ownership::is_move(ops)))
}
