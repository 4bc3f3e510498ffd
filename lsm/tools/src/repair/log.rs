//! Reads the log, even if parts of it are missing.

use std::collections::{BTreeSet, VecDeque};
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use kv_lsm::keeping::{KeepOrder, KeepRules};
use kv_lsm::key::{InternalValue, ValuePointer};
use kv_lsm::raw::{AdmittedEntry, EntryMetadata, Sessions, evaluate, joined_keys, plan, versions};
use kv_lsm::table::TableReader;
use kv_lsm::{EntryEffect, Evaluation, Ownership, StoreError, Sum, VersionMetadata, WriteOutcome};
use kv_vlog::{
    Entry, HardState, KEEP_RULES_KEY, LogTime, OWNERSHIP_KEY, Op, OpValue, PartSource, Payload, Pointer,
    Position, Salvaged, SalvagedValueInfo, index_of, with_seqs,
};

use super::base::{ReplayBase, flushed};
use super::doubts::{Certainty, Doubts, StateBefore};
use super::found::{FoundSegment, Inventory, RepairReport};
use super::hold::RIGHTS_PREFIXES;
use super::log_end;
use super::lost::{FoundKeys, Lost, Scratch, first_seq_of};
use super::stamps::LostStamps;
use crate::offline::{LogOwner, TORN_WRITE};

/// Highest possible index of an entry.
const INDEX_MAX: u64 = (1 << 48) - 1;

/// Settings for the reading of the log.
#[derive(Clone, Copy)]
pub(super) struct LogSettings {
    pub separate_bytes_min: u64,
    /// True to restore entries that are not known to be committed.
    pub with_uncommitted: bool,
    /// Node whose entries all count if it is the only voter.
    pub owner: Option<LogOwner>,
    /// Index of the last entry of a backup. All entries up to it are committed, and later ones do not matter.
    pub last_entry: Option<u64>,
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
    /// Keep rules after the restored entries.
    pub rules: KeepRules,
    /// Keys of the entries whose outcome is not certain.
    pub doubts: Doubts,
    pub stamps: LostStamps,
    /// Users and settings of buckets that an entry changes which is left out, although it may have been acknowledged.
    pub rights_left_out: BTreeSet<Bytes>,
}

/// Reads the log into the scratch tables.
///
/// Entries after the base are in none of its tables, and are restored. Earlier ones are restored only if tables are
/// lost. Uncommitted entries are left out unless the caller wants them, or no other node votes: the record that truncated
/// them may be lost.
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
    /// True from damage to the next known term. The damaged bytes may have replaced the pending entries.
    is_after_damage: bool,
    /// Damaged lists of parts in entries after the base.
    lost_lists: BTreeSet<Pointer>,
    sessions: Sessions,
    /// Membership after the restored entries, unless a hole has changed it.
    membership: Option<Bytes>,
    // The fields of `RestoredLog`.
    ownership: Option<Arc<Ownership>>,
    rules: KeepRules,
    last: Option<Position>,
    complete_from: u64,
    term: u64,
    time: LogTime,
    doubts: Doubts,
    stamps: LostStamps,
}

impl<'a> LogReading<'a> {
    pub(super) fn new(
        base: ReplayBase,
        lost: &'a Lost,
        scratch: &'a mut Scratch,
        report: &'a mut RepairReport,
        settings: LogSettings,
    ) -> Self {
        let ReplayBase { tables, flushed, replay_from, time, membership, sessions, ownership, rules, stamps } =
            base;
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
            is_after_damage: false,
            lost_lists: BTreeSet::new(),
            sessions,
            membership,
            ownership,
            rules,
            last: flushed,
            complete_from: INDEX_MAX,
            term: flushed.map_or(0, |at| at.term),
            time,
            doubts: Doubts::default(),
            stamps,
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
        Ok(self.into_result())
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
        Ok(Some(self.into_result()))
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

    fn into_result(self) -> RestoredLog {
        let left_out = self.pending.iter().filter(|_| self.report.uncommitted > 0);
        let changed = left_out.flat_map(|entry| entry.payload.ops()).filter(|op| op.is_change()).map(Op::key);
        let is_right = |key: &&Bytes| RIGHTS_PREFIXES.iter().any(|prefix| key.starts_with(prefix));
        let rights_left_out = changed.filter(is_right).cloned().collect();
        let Self { last, complete_from, term, time, sessions, ownership, rules, doubts, stamps, .. } = self;
        let had_sessions = !sessions.encode(time).is_empty();
        RestoredLog {
            last,
            complete_from,
            term,
            time,
            had_sessions,
            ownership,
            rules,
            doubts,
            stamps,
            rights_left_out,
        }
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
        // A sealed segment was durable up to its end, and a backup has only whole groups. So an invalid group in them is
        // damage, not a torn write.
        let durable = sealed.is_some() || self.settings.last_entry.is_some();
        found.file.salvage(end, durable, self.settings.separate_bytes_min, &mut |salvaged| match salvaged {
            Salvaged::Entry(entry) => {
                self.find_lost_lists(found, &entry);
                self.entry(entry)
            }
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
                self.is_after_damage = true;
                if found.file.contains(from..to, OWNERSHIP_KEY) {
                    self.doubts.add_damaged_ownership();
                }
                if found.file.contains(from..to, KEEP_RULES_KEY) {
                    self.doubts.add_damaged_rules();
                }
                self.is_cut_short |= is_newest && !durable && to == end;
                let why = format!("{why}; up to {to} nothing more can be read");
                self.report.add_problem(&name, Some(from), why);
                Ok(())
            }
            Salvaged::Torn { from, why } => {
                if is_newest {
                    self.report.notes.push(format!("{name}, offset {from}: {TORN_WRITE}: {why}"));
                }
                Ok(())
            }
        })
    }

    fn find_lost_lists(&mut self, found: &FoundSegment, entry: &Entry) {
        for op in entry.payload.ops().iter().filter(|_| entry.at.index >= self.first_unflushed) {
            if let Op::Put { value: OpValue::At { pointer, .. }, .. } = op
                && found.file.is_join_without_list(op)
            {
                self.lost_lists.insert(*pointer);
            }
        }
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
            self.end_damage(self.term);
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
        self.end_damage(last.term);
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
        self.end_damage(entry.at.term);
        self.next = Some(index + 1);
        self.pending.push_back(entry);
        // If the entry is already known to be committed, this restores it at once.
        self.restore_committed(self.committed_next)
    }

    /// Makes the pending entries a hole if damaged bytes may have replaced them by as many entries, so that no index
    /// seems to be missing. `term` is the next known term.
    fn end_damage(&mut self, term: u64) {
        if std::mem::take(&mut self.is_after_damage)
            && may_be_truncated(&self.pending, term)
            && let Some(last) = self.pending.back().map(|last| last.at.index)
        {
            self.add_hole(last, last, term);
        }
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
            from = from.max(self.first_unflushed);
            self.report.lost_entries.push((from, to));
            self.doubts.add_hole(from..=to);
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
        if self.is_after_damage {
            return Ok(());
        }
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
        self.stamps.note_locks_of(entry);
        if !is_new {
            return self.restore_flushed(entry);
        }
        self.last = Some(entry.at);
        if let Payload::Membership(members) = &entry.payload {
            self.membership = Some(members.clone());
        }
        self.doubts.advance_to(entry.at.index);
        let Some(of_session) = self.enter_session(entry) else { return Ok(()) };
        let (certainty, evaluation) = self.decide(entry, of_session)?;
        let done = evaluation.filter(|evaluation| matches!(evaluation.outcome, WriteOutcome::Done { .. }));
        let is_done = match done {
            Some(Evaluation { sums, .. }) => self.insert_versions(entry, &sums)?,
            None => false,
        };
        self.doubts.record(entry, certainty, is_done);
        if !is_done {
            return Ok(());
        }
        self.ownership = Ownership::set_by(entry).or(self.ownership.take());
        self.scratch.note_joins(entry);
        for (key, seq) in joined_keys(entry) {
            self.scratch.insert(&key, seq, InternalValue::Tombstone, VersionMetadata::default())?;
        }
        Ok(())
    }

    /// Inserts the versions of an entry whose conditions hold. Returns false if a keep rule refuses it.
    fn insert_versions(&mut self, entry: &Entry, sums: &[Sum]) -> Result<bool, StoreError> {
        if !self.rules.concern(entry.payload.ops()) {
            let metadata = self.metadata_of(entry);
            for version in versions(entry, sums) {
                let (key, seq, value) = version?;
                self.scratch.insert(key, seq, value, metadata.of_version(seq))?;
            }
            return Ok(true);
        }
        let seq_max = first_seq_of(entry.at.index).saturating_sub(1);
        let keys = FoundKeys { scratch: self.scratch, tables: &self.tables, seq_max };
        let shift = Ownership::shift_of(self.ownership.as_deref(), entry.at.index);
        self.stamps.note_replaced(&keys, entry, &self.rules, self.lost)?;
        // A repair finds parts by their names.
        let admitted = AdmittedEntry { entry, sums, parts: &[], shift, time: self.time };
        let Ok(rows) = plan(&keys, &self.rules, admitted)? else { return Ok(false) };
        for (key, row) in rows {
            self.scratch.insert(&key, row.seq, row.value, row.extras.metadata)?;
        }
        if let Some(rules) = KeepRules::set_by(entry) {
            self.rules = rules;
        }
        Ok(true)
    }

    /// Records a write in its session. Returns the certainty that the write is new; `None` if it is not.
    fn enter_session(&mut self, entry: &Entry) -> Option<Certainty> {
        let Some(Op::Session { id, number, is_repeated }) = entry.payload.ops().last() else {
            return Some(Certainty::Certain);
        };
        let is_dead = match self.sessions.find(id, *number, self.time) {
            Some(EntryEffect::Dead) => true,
            Some(_) => return None,
            None => false,
        };
        let certainty = self.doubts.of_session(id, is_dead || *is_repeated, self.lost);
        match certainty {
            Certainty::Certain if is_dead => return None,
            Certainty::Unknown if is_dead => {}
            // The new store keeps no answers.
            _ => self.sessions.record(id, *number, self.time, &WriteOutcome::Nothing.into()),
        }
        Some(certainty)
    }

    /// Evaluates an entry. Returns the certainty of the result, and no evaluation if the entry is left out.
    fn decide(
        &mut self,
        entry: &Entry,
        of_session: Certainty,
    ) -> Result<(Certainty, Option<Evaluation>), StoreError> {
        let ops = entry.payload.ops();
        let seq_max = first_seq_of(entry.at.index).saturating_sub(1);
        let before = StateBefore {
            keys: FoundKeys { scratch: self.scratch, tables: &self.tables, seq_max },
            ownership: self.ownership.as_deref(),
            rules: &self.rules,
            lost: self.lost,
            complete_from: self.complete_from,
            time: self.time,
        };
        let of_ownership = self.doubts.of_ownership(&before, ops);
        let of_position = self.doubts.of_position(entry.at.index);
        let mut certainty =
            self.doubts.of_reads(&before, ops)?.min(of_ownership).min(of_session).min(of_position);
        for (seq, op) in with_seqs(entry.at.index, ops) {
            let Op::Put { key, value: OpValue::At { pointer, .. } } = op else { continue };
            if self.lost_lists.remove(pointer) {
                self.doubts.add_lost_join(seq);
                certainty = Certainty::Unknown;
            } else if key == OWNERSHIP_KEY || key == KEEP_RULES_KEY {
                // Only damage puts a pointer in place of this record.
                certainty = Certainty::Unknown;
            }
        }
        if certainty != Certainty::Certain && self.doubts.is_refused(&before, ops)? {
            return Ok((Certainty::Certain, None));
        }
        certainty = certainty.min(self.doubts.of_rules(&before, ops)?);
        let mut evaluation = None;
        if certainty != Certainty::Unknown {
            match evaluate(&before.keys, before.ownership, entry.at.index, ops, before.time) {
                Ok(evaluated) => evaluation = Some(evaluated),
                // The value of a counter is lost.
                Err(error) if error.is_damage() => certainty = Certainty::Unknown,
                Err(error) => return Err(error),
            }
        }
        self.doubts.record_histories(&before, entry, certainty)?;
        Ok((certainty, evaluation))
    }

    fn metadata_of<'e>(&self, entry: &'e Entry) -> EntryMetadata<'e> {
        EntryMetadata::of(entry, Ownership::shift_of(self.ownership.as_deref(), entry.at.index))
    }

    /// Restores the versions of a flushed entry that lost tables may have held.
    fn restore_flushed(&mut self, entry: &Entry) -> Result<(), StoreError> {
        let (ops, lost) = (entry.payload.ops(), self.lost);
        // The rows that a keep rule has added depend on versions that compactions may have dropped. Earlier rules are not known.
        if self.rules.concern(ops) || self.rules.seq().is_some_and(|seq| index_of(seq) >= entry.at.index) {
            self.complete_from = self.complete_from.max(entry.at.index + 1);
            // Such a put may have gone straight to a hidden key, and must not become the current value.
            let is_restore = |op: &Op| matches!(op, Op::Keeping { order, .. } if KeepOrder::decode(order).is_some_and(|order| order.may_hide_put()));
            if ops.iter().any(is_restore) {
                return Ok(());
            }
        }
        // Earlier ownerships are not known. They refuse few entries, so these are restored, as doubtful.
        let is_of_earlier_owner = match &self.ownership {
            Some(ownership) if index_of(ownership.seq()) >= entry.at.index => true,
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
        let counts_as_missing = entry.at.index < self.complete_from;
        let metadata = self.metadata_of(entry);
        self.scratch.note_joins(entry);
        for version in versions(entry, &[]) {
            let (key, seq, value) = version?;
            // A compaction may have dropped a later deletion together with a version that is restored here.
            let ends_key = value == InternalValue::Tombstone || value.expires().time().is_some();
            if lost.may_have_held(key, seq) || ends_key && lost.may_be_hidden_by(key, seq) {
                self.scratch.insert(key, seq, value, metadata.of_version(seq))?;
                if ends_key && counts_as_missing {
                    self.doubts.add_assumed_end(seq);
                }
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
                    newest = newest.max(Some(index_of(seq)));
                }
            }
            Ok::<(), StoreError>(())
        })?;
        Ok(newest)
    }

    /// Reports what is missing at the end of the log, and restores the last entries.
    fn finish(&mut self, inventory: &Inventory) -> Result<(), StoreError> {
        let ends_after_damage = self.is_after_damage;
        self.end_damage(self.term);
        let flushed = flushed(inventory);
        let flushed_next = flushed.map_or(0, |at| at.index + 1);
        let next = self.next.unwrap_or(self.first_unflushed);
        let recorded_next = log_end::recorded_last_index(inventory).map_or(0, |last| last + 1);
        let recorded_next = recorded_next.max(inventory.applied_at_least.map_or(0, |last| last + 1));
        let backup_next = self.settings.last_entry.map_or(0, |last| last + 1);
        let known_next = recorded_next.max(flushed_next).max(self.committed_next).max(backup_next);
        if known_next > next {
            self.complete_from = known_next;
        }
        let holes = self.report.lost_entries.len();
        if known_next > next.max(self.first_unflushed) {
            self.is_broken = true;
            self.report.lost_entries.push((next.max(self.first_unflushed), known_next - 1));
        }
        let is_end_known = self.settings.last_entry.is_some();
        if !is_end_known {
            self.report_unknown_end(inventory, next, known_next.max(next));
        }
        if flushed.is_some_and(|at| at.index >= next && may_be_truncated(&self.pending, at.term)) {
            self.pending.clear();
        }
        // A hole may have added a voter.
        let is_sole_voter = holes == 0 && self.is_sole_voter();
        let is_alone = is_sole_voter || inventory.is_embedded();
        let with_uncommitted = is_sole_voter || self.settings.with_uncommitted;
        if ends_after_damage && !is_alone {
            self.doubt_replaced_entries(flushed_next..self.committed_next.max(backup_next), holes);
        }
        self.restore_committed(flushed_next)?;
        // A new leader may have replaced the pending entries in the lost end of the log. Its entries are then lost.
        if with_uncommitted
            && !is_alone
            && let Some(first) = self.pending.front()
            && let Some((from, _)) = self.report.lost_entries.get_mut(holes)
        {
            *from = first.at.index.min(*from);
            self.doubts.add_replaceable_tail(first.at.index);
        }
        self.restore_committed(if with_uncommitted { u64::MAX } else { backup_next })?;
        // When a whole cluster stops, a log often ends with the blank entry of the leader's successor.
        if !is_end_known && self.pending.iter().any(|entry| !entry.payload.ops().is_empty()) {
            self.report.uncommitted = self.pending.len() as u64;
        }
        Ok(())
    }

    /// Returns true if no other node can have replaced the pending entries.
    fn is_sole_voter(&self) -> bool {
        let (Some(owner), Some(committed)) = (self.settings.owner, &self.membership) else { return false };
        let later =
            Vec::from_iter(self.pending.iter().filter(|entry| entry.at.index >= self.first_unflushed));
        owner.votes_alone(Some(&committed[..]), &later)
    }

    /// Reports the pending entries with these indexes, which only evidence after damage calls committed. No term is known
    /// after the damage, so it may hide the vote of a new leader, and the entries by which that has replaced them. `holes`:
    /// number of the reported holes before the end of the log.
    fn doubt_replaced_entries(&mut self, committed: Range<u64>, holes: usize) {
        let mut indexes =
            self.pending.iter().map(|entry| entry.at.index).filter(|index| committed.contains(index));
        let Some(first) = indexes.next() else { return };
        match self.report.lost_entries.get_mut(holes) {
            Some((from, _)) => *from = first.min(*from),
            None => self.report.lost_entries.push((first, indexes.next_back().unwrap_or(first))),
        }
        self.doubts.add_replaceable_tail(first);
    }

    /// Reports the entries from `first_unknown` on if they may exist. `next` follows the last entry that was read.
    fn report_unknown_end(&mut self, inventory: &Inventory, next: u64, first_unknown: u64) {
        if self.is_cut_short || log_end::is_open_segment_missing(inventory) {
            self.report.lost_entries.push((first_unknown, u64::MAX));
        } else if let Some(why) = log_end::reason_for_doubt(inventory, next) {
            self.report.lost_entries.push((first_unknown, u64::MAX));
            self.report.notes.push(format!("the log may have continued in segments that are lost: {why}"));
        }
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
