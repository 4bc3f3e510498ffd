//! Reads the log, even if parts of it are missing.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use kv_vlog::{
    Entry, HardState, LogTime, Op, OpValue, PartSource, Position, Salvaged, SalvagedValueInfo, with_seqs,
};

use super::base::{ReplayBase, flushed};
use super::found::{FoundSegment, Inventory, RepairReport};
use super::log_end;
use super::lost::{FoundKeys, Lost, Scratch, first_seq_of};
use crate::error::StoreError;
use crate::extras::VersionMetadata;
use crate::key::{InternalValue, Seq, ValuePointer};
use crate::read::values::ScanRange;
use crate::store::Ownership;
use crate::store::entry::{KeysBefore as _, WriteOutcome, evaluate, versions};
use crate::store::join::joined_keys;
use crate::store::metadata::EntryMetadata;
use crate::store::sessions::{Sessions, session_of};
use crate::table::TableReader;

/// Highest possible index of an entry.
const INDEX_MAX: u64 = (1 << 48) - 1;

/// Settings for the reading of the log.
#[derive(Clone, Copy)]
pub(super) struct LogSettings {
    pub separate_bytes_min: u64,
    /// True to restore entries that are not known to be committed.
    pub with_uncommitted: bool,
}

/// Result of reading the log.
pub(super) struct RestoredLog {
    /// Last entry that the new store includes.
    pub last: Option<Position>,
    /// Index from which on no entry is missing.
    pub complete_from: u64,
    /// The highest term found in entries and votes.
    pub term: u64,
    /// Log time after the restored entries.
    pub time: LogTime,
    /// True if clients had sessions after the restored entries.
    pub had_sessions: bool,
    /// Ownership after the restored entries.
    pub ownership: Option<Arc<Ownership>>,
    /// Keys of the entries whose conditions or sums depend on lost versions, with the revision of the change.
    pub undecided: BTreeMap<Bytes, Seq>,
}

/// Reads the log into the scratch tables.
///
/// Entries after the base are in none of its tables, and are restored. Earlier ones are restored only if tables are
/// lost. Uncommitted entries are left out unless the caller wants them: the record that truncated them may be lost.
pub(super) struct LogReading<'a> {
    tables: Vec<Arc<TableReader>>,
    replay_from: u64,
    lost: &'a Lost,
    scratch: &'a mut Scratch,
    report: &'a mut RepairReport,
    settings: LogSettings,
    /// Index of the first entry that is in no table.
    first_unflushed: u64,
    /// Index of the next expected entry; `None` if no entry was read yet.
    next: Option<u64>,
    /// Index of the first entry that the log has not called committed so far. A flushed index does not count before the
    /// end of the log: a later record may replace the entry that was read with this index.
    committed_next: u64,
    /// Entries that were read, but are not known to be committed.
    pending: VecDeque<Entry>,
    /// True if the end of the log cannot be read.
    is_cut_short: bool,
    /// True if a segment has damage, or if an entry after the base is missing before the end of the log.
    is_broken: bool,
    sessions: Sessions,
    // The fields of `RestoredLog`.
    ownership: Option<Arc<Ownership>>,
    last: Option<Position>,
    complete_from: u64,
    term: u64,
    time: LogTime,
    undecided: BTreeMap<Bytes, Seq>,
}

impl<'a> LogReading<'a> {
    pub(super) fn new(
        base: ReplayBase,
        lost: &'a Lost,
        scratch: &'a mut Scratch,
        report: &'a mut RepairReport,
        settings: LogSettings,
    ) -> Self {
        let ReplayBase { tables, flushed, replay_from, time, sessions, ownership } = base;
        Self {
            tables,
            replay_from,
            lost,
            scratch,
            report,
            settings,
            first_unflushed: flushed.map_or(0, |at| at.index + 1),
            next: None,
            committed_next: 0,
            pending: VecDeque::new(),
            is_cut_short: false,
            is_broken: false,
            sessions,
            ownership,
            last: flushed,
            complete_from: INDEX_MAX,
            term: flushed.map_or(0, |at| at.term),
            time,
            undecided: BTreeMap::new(),
        }
    }

    /// Reads all segments.
    pub(super) fn run(mut self, inventory: &Inventory) -> Result<RestoredLog, StoreError> {
        for (found, is_newest) in self.log_segments(inventory) {
            self.segment(found, is_newest)?;
        }
        let mut newest_value = None;
        if !self.lost.is_empty() {
            for found in inventory.segments.iter().filter(|found| !found.is_log) {
                newest_value = newest_value.max(self.restore_pointers(found)?);
            }
        }
        self.finish(inventory)?;
        // Without a manifest, a value may be all that is left of the last entries.
        if let Some(index) = newest_value.filter(|index| self.last.is_none_or(|last| last.index < *index)) {
            self.last = Some(Position { term: 0, index });
            self.complete_from = INDEX_MAX;
        }
        self.into_result()
    }

    /// Reads the segments after the base. Returns `None` as soon as the log turns out to be broken.
    pub(super) fn run_if_unbroken(
        mut self,
        inventory: &Inventory,
    ) -> Result<Option<RestoredLog>, StoreError> {
        for (found, is_newest) in self.log_segments(inventory) {
            self.segment(found, is_newest)?;
            if self.is_broken {
                return Ok(None);
            }
        }
        self.finish(inventory)?;
        // A log that was not found at all is not unbroken.
        if self.is_broken || self.last.is_none() && self.pending.is_empty() {
            return Ok(None);
        }
        self.into_result().map(Some)
    }

    /// Returns the segments to read, each with true if it is the newest one.
    fn log_segments<'i>(&self, inventory: &'i Inventory) -> Vec<(&'i FoundSegment, bool)> {
        // If tables are lost, the whole log may hold their versions. Otherwise only unflushed entries count.
        let is_wanted = |found: &&FoundSegment| {
            let segment = found.file.stamp().map(|written| written.segment);
            found.is_log && (!self.lost.is_empty() || segment >= Some(self.replay_from))
        };
        let log = || inventory.segments.iter().filter(is_wanted);
        let newest = log().next_back().and_then(|found| found.file.stamp());
        log().map(|found| (found, found.file.stamp() == newest)).collect()
    }

    fn into_result(self) -> Result<RestoredLog, StoreError> {
        self.scratch.spill()?;
        let Self { last, complete_from, term, time, sessions, ownership, undecided, .. } = self;
        let had_sessions = !sessions.encode(time).is_empty();
        Ok(RestoredLog { last, complete_from, term, time, had_sessions, ownership, undecided })
    }

    fn segment(&mut self, found: &FoundSegment, is_newest: bool) -> Result<(), StoreError> {
        self.report.files += 1;
        if let Ok(header) = found.file.header() {
            self.start_segment(&header.log_state)?;
        }
        let sealed = found.known.as_ref().and_then(|known| known.sealed.as_ref());
        let end = sealed.map_or(found.file.bytes(), |sealed| sealed.end);
        let name = found.file.name();
        if sealed.is_some() && found.file.bytes() < end {
            let why = format!("the file ends at {} and was durable up to {end}", found.file.bytes());
            self.report.add_problem(&name, Some(found.file.bytes()), why);
        }
        // A sealed segment was durable up to its end. So an invalid group in it is damage, not a torn write.
        let (durable, separate_bytes_min) = (sealed.is_some(), self.settings.separate_bytes_min);
        found.file.salvage(end, durable, separate_bytes_min, &mut |salvaged| match salvaged {
            Salvaged::Entry(entry) => self.entry(entry),
            Salvaged::Vote(vote) => {
                self.term = self.term.max(vote.term);
                Ok(())
            }
            Salvaged::Truncate(next) => {
                self.truncate(next);
                Ok(())
            }
            Salvaged::Committed(next) => self.restore_committed(next),
            Salvaged::Values(_) => Ok(()),
            Salvaged::Damage { from, to, why } => {
                self.is_broken = true;
                self.is_cut_short |= is_newest && !durable && to == end;
                let why = format!("{why}; up to {to} nothing more can be read");
                self.report.add_problem(&name, Some(from), why);
                Ok(())
            }
            Salvaged::Torn { from, why } => {
                if is_newest {
                    let what = "what follows was never acknowledged and does not count";
                    self.report.notes.push(format!("{name}, offset {from}: {what}: {why}"));
                }
                Ok(())
            }
        })
    }

    /// Compares the entries that were read with the state of the log at the start of a segment.
    /// `log_state.last` is the last entry before the segment.
    fn start_segment(&mut self, log_state: &HardState) -> Result<(), StoreError> {
        let first_unpurged = log_state.purged.map_or(0, |at| at.index + 1);
        self.term = self.term.max(log_state.vote.map_or(0, |vote| vote.term));
        let Some(last) = log_state.last else {
            // There is no earlier entry, or all earlier ones were truncated.
            if self.next.is_some_and(|next| next > first_unpurged) {
                self.truncate(first_unpurged);
            }
            return self.restore_committed(log_state.committed_next);
        };
        self.term = self.term.max(last.term);
        match self.next {
            // If entries after `last` were read, they were truncated later.
            Some(next) if last.index < next => self.truncate(last.index + 1),
            // Entries between the previous segment and this one are missing. Purged ones count, too: a lost table may
            // have had their versions.
            Some(next) => self.add_hole(next, last.index, last.term),
            // This is the first readable segment, and it begins after entries that are in no table.
            None if last.index >= self.first_unflushed => {
                self.add_hole(self.first_unflushed, last.index, last.term)
            }
            None => {
                self.next = Some(last.index + 1);
                self.complete_from = last.index + 1;
            }
        }
        self.restore_committed(log_state.committed_next)
    }

    fn entry(&mut self, entry: Entry) -> Result<(), StoreError> {
        let index = entry.at.index;
        self.term = self.term.max(entry.at.term);
        match self.next {
            Some(next) if index < next => self.truncate(index),
            Some(next) if index > next => self.add_hole(next, index - 1, entry.at.term),
            Some(_) => {}
            // A log begins at 0 in a cluster, and at 1 in an embedded store.
            None if index > self.first_unflushed.max(1) => {
                self.add_hole(self.first_unflushed, index - 1, entry.at.term);
            }
            None => self.complete_from = index,
        }
        self.next = Some(index + 1);
        self.pending.push_back(entry);
        // If the entry is already known to be committed, this restores it at once.
        self.restore_committed(self.committed_next)
    }

    /// Notes that the entries `from` to `to` are missing. `term` is the term of entry `to` if it is known,
    /// otherwise that of the next entry.
    fn add_hole(&mut self, from: u64, to: u64, term: u64) {
        let mut from = from;
        // If the pending entries may have been truncated within the hole, they count as missing, too.
        if may_be_truncated(&self.pending, term) {
            from = self.pending.front().map_or(from, |first| first.at.index);
            self.pending.clear();
        }
        self.next = Some(to + 1);
        self.complete_from = to + 1;
        if to >= self.first_unflushed {
            self.is_broken = true;
            self.report.lost_entries.push((from.max(self.first_unflushed), to));
        }
    }

    /// Removes the pending entries from index `next` on, which a leader has truncated.
    fn truncate(&mut self, next: u64) {
        while self.pending.back().is_some_and(|entry| entry.at.index >= next) {
            self.pending.pop_back();
        }
        self.next = self.next.map(|known| known.min(next));
    }

    /// Records that all entries before `next` are committed, and restores them.
    fn restore_committed(&mut self, next: u64) -> Result<(), StoreError> {
        self.committed_next = self.committed_next.max(next);
        while self.pending.front().is_some_and(|entry| entry.at.index < self.committed_next) {
            if let Some(entry) = self.pending.pop_front() {
                self.restore(&entry)?;
            }
        }
        Ok(())
    }

    /// Restores the operations of a committed entry, if they are not in tables.
    fn restore(&mut self, entry: &Entry) -> Result<(), StoreError> {
        let is_new = entry.at.index >= self.first_unflushed;
        self.time = self.time.max(entry.time);
        if !is_new && self.lost.is_empty() {
            return Ok(());
        }
        if !is_new {
            return self.restore_flushed(entry);
        }
        self.last = Some(entry.at);
        let (ops, time) = (entry.payload.ops(), self.time);
        let session = session_of(ops);
        if session.is_some_and(|(id, number)| self.sessions.find(id, number, time).is_some()) {
            return Ok(());
        }
        let before = first_seq_of(entry.at.index).saturating_sub(1);
        let keys = FoundKeys { scratch: self.scratch, tables: &self.tables, seq_max: before };
        let evaluation = evaluate(&keys, self.ownership.as_deref(), entry.at.index, ops, time)?;
        let is_certain = self.lost.is_empty() || self.knows_what_is_read(&keys, ops)?;
        if let Some((id, number)) = session {
            self.sessions.record(id, number, time, &evaluation);
        }
        let is_done = matches!(evaluation.outcome, WriteOutcome::Done { .. });
        for (seq, op) in with_seqs(entry.at.index, ops).filter(|(_, op)| op.is_change()) {
            if !is_certain {
                self.undecided.insert(op.key().clone(), seq);
            } else if is_done {
                self.undecided.remove(op.key());
            }
        }
        if is_done {
            let metadata = self.metadata_of(entry);
            self.ownership = Ownership::set_by(entry).or(self.ownership.take());
            for version in versions(entry, &evaluation.sums) {
                let (key, seq, value) = version?;
                self.scratch.insert(key, seq, value, metadata.of_version(seq))?;
            }
            for (key, seq) in joined_keys(entry) {
                self.scratch.insert(&key, seq, InternalValue::Tombstone, VersionMetadata::default())?;
            }
        }
        Ok(())
    }

    fn metadata_of<'e>(&self, entry: &'e Entry) -> EntryMetadata<'e> {
        EntryMetadata::of(entry, Ownership::shift_of(self.ownership.as_deref(), entry.at.index))
    }

    /// Returns true if the keys that these operations read are as they were when the entry was applied.
    fn knows_what_is_read(&self, keys: &FoundKeys<'_>, ops: &[Op]) -> Result<bool, StoreError> {
        for op in ops {
            let (range, newest) = match op {
                Op::Put { value: OpValue::Parts { list, .. }, .. } if list.source == PartSource::Upload => {
                    (ScanRange::of_upload(list.upload), 0)
                }
                Op::Check { key, .. }
                | Op::Add { key, .. }
                | Op::Put { key, value: OpValue::Parts { .. } } => {
                    let range = ScanRange { from: key.clone(), to: Some([key, &b"\0"[..]].concat().into()) };
                    (range, keys.newest(key)?.map_or(0, |(seq, _)| seq))
                }
                Op::CheckRange(range) => (ScanRange { from: range.start(), to: range.end() }, 0),
                // Only the manifest knows whether an earlier attempt was flushed.
                Op::Session { is_repeated: true, .. } if self.lost.is_unbounded() => return Ok(false),
                Op::Put { .. } | Op::Delete { .. } | Op::Session { .. } => continue,
                Op::Attributes { .. } | Op::WriteTime { .. } | Op::Owned { .. } | Op::Kept { .. } => continue,
            };
            let next =
                self.undecided.range::<Bytes, _>((Bound::Included(&range.from), Bound::Unbounded)).next();
            if next.is_some_and(|(key, _)| range.to.as_ref().is_none_or(|end| key < end))
                || self.lost.may_lack(&range, newest, self.complete_from)
            {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Restores the versions of a flushed entry that lost tables may have held.
    fn restore_flushed(&mut self, entry: &Entry) -> Result<(), StoreError> {
        let (ops, lost) = (entry.payload.ops(), self.lost);
        // Earlier ownerships are not known. They refuse few entries, so these are restored, as doubtful.
        let is_of_earlier_owner = match &self.ownership {
            Some(ownership) if ownership.seq() >> 16 >= entry.at.index => true,
            Some(ownership) if !ownership.admits(ops) => return Ok(()),
            _ => false,
        };
        let may_be_refused =
            |op: &&Op| op.reads_keys() || matches!(op, Op::Session { is_repeated: true, .. });
        if is_of_earlier_owner || ops.iter().any(|op| may_be_refused(&op)) {
            // Compactions may have dropped the versions on which the checks of this entry depend. So it is
            // unknown whether the entry took effect, and it counts as missing.
            let mut changes = with_seqs(entry.at.index, ops).filter(|(_, op)| op.is_change());
            if changes.any(|(seq, op)| lost.may_be_hidden_by(op.key(), seq))
                || joined_keys(entry).any(|(key, seq)| lost.may_be_hidden_by(&key, seq))
            {
                self.complete_from = self.complete_from.max(entry.at.index + 1);
            }
            // The join of an upload is refused only if the upload has ended. Its value is restored, as doubtful.
            let joins_upload = |op: &Op| matches!(op, Op::Put { value: OpValue::Parts { list, .. }, .. } if list.source == PartSource::Upload);
            if !Ownership::is_move(ops) && !ops.iter().filter(may_be_refused).all(joins_upload) {
                return Ok(());
            }
        }
        let metadata = self.metadata_of(entry);
        for version in versions(entry, &[]) {
            let (key, seq, value) = version?;
            // A compaction may have dropped a later deletion together with a version that is restored here.
            let ends_key = value == InternalValue::Tombstone || value.expires().time().is_some();
            if lost.may_have_held(key, seq) || ends_key && lost.may_be_hidden_by(key, seq) {
                self.scratch.insert(key, seq, value, metadata.of_version(seq))?;
            }
        }
        Ok(())
    }

    /// Restores pointers of lost tables, from the value records of a segment. Returns the highest index among them.
    fn restore_pointers(&mut self, found: &FoundSegment) -> Result<Option<u64>, StoreError> {
        self.report.files += 1;
        let Some(written) = found.file.stamp() else { return Ok(None) };
        let (Self { lost, scratch, .. }, mut newest) = (self, None);
        // With `durable`, the search continues after an invalid group. The minimum length of separate values
        // concerns only log entries, which are ignored here.
        let (end, durable, separate_bytes_min) = (found.file.bytes(), true, 0);
        found.file.salvage(end, durable, separate_bytes_min, &mut |salvaged| {
            let Salvaged::Values(values) = salvaged else { return Ok(()) };
            for SalvagedValueInfo { offset, length, key, seq, value_bytes, expires } in values {
                if lost.may_have_held(&key, seq) {
                    let segment = written.segment;
                    let pointer = ValuePointer { segment, offset, length, value_bytes };
                    // Value records have no metadata.
                    scratch.insert(
                        &key,
                        seq,
                        InternalValue::Pointer(pointer, expires),
                        VersionMetadata::default(),
                    )?;
                    newest = newest.max(Some(seq >> 16));
                }
            }
            Ok::<(), StoreError>(())
        })?;
        Ok(newest)
    }

    /// Reports what is missing at the end of the log, and restores the last entries.
    fn finish(&mut self, inventory: &Inventory) -> Result<(), StoreError> {
        let flushed = flushed(inventory);
        let flushed_next = flushed.map_or(0, |at| at.index + 1);
        let next = self.next.unwrap_or(self.first_unflushed);
        let recorded_next = log_end::recorded_last_index(inventory).map_or(0, |last| last + 1);
        let recorded_next = recorded_next.max(inventory.applied_at_least.map_or(0, |last| last + 1));
        let known_next = recorded_next.max(flushed_next).max(self.committed_next);
        if known_next > next {
            self.complete_from = known_next;
        }
        if known_next > next.max(self.first_unflushed) {
            self.is_broken = true;
            self.report.lost_entries.push((next.max(self.first_unflushed), known_next - 1));
        }
        let unknown_end = (known_next.max(next), u64::MAX);
        if self.is_cut_short || log_end::is_open_segment_missing(inventory) {
            self.report.lost_entries.push(unknown_end);
        } else if let Some(why) = log_end::reason_for_doubt(inventory, next) {
            self.report.lost_entries.push(unknown_end);
            self.report.notes.push(format!("the log may have continued in segments that are lost: {why}"));
        }
        if flushed.is_some_and(|at| at.index >= next && may_be_truncated(&self.pending, at.term)) {
            self.pending.clear();
        }
        self.restore_committed(if self.settings.with_uncommitted { u64::MAX } else { flushed_next })?;
        // When a whole cluster stops, a log often ends with the blank entry of the leader's successor.
        if self.pending.iter().any(|entry| !entry.payload.ops().is_empty()) {
            self.report.uncommitted = self.pending.len() as u64;
        }
        Ok(())
    }
}

/// Returns true if entries that are not known to be committed may have been truncated where the log cannot be
/// read. `term` is the next known term. If the last pending entry has the same term, the same leader wrote
/// both entries, and its log contains all entries before them.
fn may_be_truncated(pending: &VecDeque<Entry>, term: u64) -> bool {
    pending.back().is_some_and(|last| last.at.term != term)
}

#[cfg(test)]
mod tests {
    use kv_vlog::Payload;

    use super::*;

    #[test]
    fn entries_before_a_hole_count_if_their_leader_wrote_the_next_one() {
        let pending = |terms: &[u64]| -> VecDeque<Entry> {
            let at = |(index, term): (usize, &u64)| Position { term: *term, index: index as u64 };
            let entry = |at| Entry { at, time: 0, payload: Payload::Blank };
            terms.iter().enumerate().map(at).map(entry).collect()
        };
        assert!(!may_be_truncated(&pending(&[]), 2));
        assert!(!may_be_truncated(&pending(&[1, 2]), 2), "the leader of term 2 has the entry of term 1, too");
        assert!(may_be_truncated(&pending(&[1, 2]), 3));
    }
}
