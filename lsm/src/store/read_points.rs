//! Read points: the newest one, those of open snapshots, and past revisions.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use kv_manifest::{Edit, KeySpaces, ManifestState, TimeStep};
use kv_vlog::{LogTime, index_of};

use super::departed::DepartedKeys;
use super::view::TreeView;
use crate::compaction::Horizon;
use crate::error::StoreError;
use crate::key::{ReadPoint, Seq, visible_after};
use crate::options::Options;

/// Tracks the read points of a store.
#[derive(Debug, Default)]
pub(crate) struct SnapshotTracker {
    visible: ReadPoint,
    /// Set by the next install of a received state (Raft snapshot). Shared with all snapshots taken since the
    /// last install.
    replaced_state: Arc<ReplacedState>,
    /// Read points that open snapshots pin, with the number of snapshots.
    open: BTreeMap<ReadPoint, usize>,
    pub history: History,
    /// Flushes and compactions remove the keys of the key spaces that are dropped here.
    pub removable: Option<Arc<KeySpaces>>,
    pub departed: DepartedKeys,
}

impl SnapshotTracker {
    /// Makes a tracker for a store whose entries up to `applied` are in tables.
    pub(crate) fn new(applied: Option<u64>, history: History) -> Self {
        let seq = applied.map_or(0, visible_after);
        Self { visible: ReadPoint { seq, time: history.time() }, history, ..Self::default() }
    }

    /// Returns the newest read point.
    pub(crate) fn newest(&self) -> ReadPoint {
        self.visible
    }

    /// Makes an applied entry visible to reads.
    pub(crate) fn applied(&mut self, index: u64, time: LogTime) {
        self.history.applied(index, time);
        self.visible = ReadPoint { seq: visible_after(index), time: self.history.time() };
    }

    /// Notes that a received state as of `index` replaces `last`, the state that reads see.
    pub(crate) fn replaced(&mut self, last: Arc<TreeView>, index: u64, time: LogTime) {
        self.detach_snapshots(last);
        self.history.replaced(index, time);
        self.visible = ReadPoint { seq: visible_after(index), time: self.history.time() };
    }

    /// Makes the open snapshots read `last` from now on, because later states may lack versions that they see.
    pub(crate) fn detach_snapshots(&mut self, last: Arc<TreeView>) {
        self.replaced_state.set_last(last);
        self.replaced_state = Arc::default();
    }

    /// Pins the newest read point.
    pub(crate) fn pin(&mut self) -> (ReadPoint, Arc<ReplacedState>) {
        self.pin_read_point(self.visible)
    }

    /// Pins the state just after the entry that contains this revision.
    pub(crate) fn pin_at(&mut self, revision: Seq) -> Result<(ReadPoint, Arc<ReplacedState>), StoreError> {
        // The upper 48 bits of a revision are the index of the entry.
        let index = index_of(revision);
        let newest = index_of(self.visible.seq);
        let is_empty = self.visible.seq == 0;
        if is_empty || index > newest {
            let newest = self.visible.seq;
            return Err(StoreError::Invalid(format!(
                "there is no revision {revision} yet: the newest state has the revisions up to {newest}"
            )));
        }
        let oldest = self.history.floor().unwrap_or(newest);
        if index < oldest {
            return Err(StoreError::Compacted { asked: revision, oldest: visible_after(oldest) });
        }
        let seq = visible_after(index);
        Ok(self.pin_read_point(ReadPoint { seq, time: self.history.time_at(index) }))
    }

    pub(crate) fn pin_read_point(&mut self, read_point: ReadPoint) -> (ReadPoint, Arc<ReplacedState>) {
        *self.open.entry(read_point).or_default() += 1;
        (read_point, self.replaced_state.clone())
    }

    pub(crate) fn unpin(&mut self, read_point: ReadPoint) {
        if let Some(count) = self.open.get_mut(&read_point) {
            *count -= 1;
            if *count == 0 {
                self.open.remove(&read_point);
            }
        }
    }

    /// Sets whether past revisions are kept. If not, only the newest state can be read from now on.
    pub(crate) fn keep_history(&mut self, is_kept: bool) {
        self.history.keep(is_kept, index_of(self.visible.seq));
    }

    /// Raises the history floor to the newest entry.
    pub(crate) fn give_up_history(&mut self) {
        let newest = index_of(self.visible.seq);
        self.history.floor = self.history.floor.map(|floor| floor.max(newest));
    }

    /// Returns the oldest read point that a snapshot pins.
    pub(crate) fn oldest_open(&self) -> Option<ReadPoint> {
        self.open.keys().next().copied()
    }

    /// Returns the number of different read points that are pinned.
    pub(crate) fn pinned_count(&self) -> usize {
        self.open.len()
    }

    /// Returns the read points whose results a flush or compaction must not change. `now` is the earliest log
    /// time that a later read of the newest state may have.
    pub(crate) fn horizon(&self, now: LogTime) -> Horizon {
        let with_floor = |floor: Option<u64>| {
            let oldest = floor.map(|at| ReadPoint { seq: visible_after(at), time: self.history.time_at(at) });
            Horizon::new(self.open.keys().copied().collect(), now, oldest)
        };
        let floor = self.history.floor();
        let horizon = with_floor(floor).without_dropped(self.removable.clone());
        match self.departed.ranges() {
            Some((ranges, index)) if floor.is_some_and(|floor| floor < index) => {
                horizon.except_in(ranges, with_floor(Some(index)))
            }
            _ => horizon,
        }
    }
}

/// Last state before an install. All snapshots taken since the previous install share it.
///
/// Flushes and compactions keep the versions that open snapshots see. An install drops them, so older
/// snapshots continue with the last state before the install. The drop of a key space counts as an install.
#[derive(Debug, Default)]
pub(crate) struct ReplacedState {
    last: OnceLock<Arc<TreeView>>,
}

impl ReplacedState {
    /// Sets the last state before an install. Call it before reads see the new state.
    fn set_last(&self, last: Arc<TreeView>) {
        self.last.get_or_init(|| last);
    }

    /// Returns the state that a snapshot reads: the last one before the install, or `current` if there was no
    /// install since the snapshot. The caller must get `current` before this call. Then an install during the
    /// call does no harm: `current` is the state before it.
    pub(crate) fn view(&self, current: Arc<TreeView>) -> Arc<TreeView> {
        self.last.get().cloned().unwrap_or(current)
    }
}

/// Retention of past revisions. If both fields are 0, only the newest state can be read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct HistoryRetention {
    /// Number of past entries whose states can be read, besides the newest entry.
    pub entries: u64,
    /// Each state that was the newest one at some time in the last `seconds` seconds can be read.
    pub seconds: LogTime,
}

impl HistoryRetention {
    pub(crate) fn of(options: &Options) -> Self {
        let seconds = options.keep_age.unwrap_or(Duration::ZERO).as_secs();
        Self { entries: options.keep_versions, seconds: LogTime::try_from(seconds).unwrap_or(LogTime::MAX) }
    }

    fn keeps_only_newest(&self) -> bool {
        *self == Self::default()
    }
}

/// Log time of each entry, and the history floor: the oldest entry whose state can be read.
///
/// Log time never decreases. `steps` holds only the entries at which it increases, from the history floor or
/// the last flushed entry on, whichever is older.
///
/// Flushes and compactions record log time and history floor in the manifest. If they drop versions that an
/// old state needs, the same change-set must raise the history floor above that state.
#[derive(Debug, Default)]
pub(crate) struct History {
    retention: HistoryRetention,
    /// Ascending by index and by time.
    steps: VecDeque<TimeStep>,
    /// History floor: the state as of this entry and later ones can be read. `None`: only the newest state.
    floor: Option<u64>,
    /// True while no past revisions are kept, because disk space is low.
    is_given_up: bool,
    /// Index of the last flushed entry.
    flushed: u64,
    recorded: Recorded,
}

/// Newest step and history floor that the manifest records.
#[derive(Debug, Default)]
struct Recorded {
    step: Option<TimeStep>,
    floor: Option<u64>,
}

impl Recorded {
    /// Returns true if the manifest lacks this step.
    fn lacks(&self, step: &TimeStep) -> bool {
        match self.step {
            Some(last) => step.index > last.index && step.time > last.time,
            None => step.time > 0,
        }
    }
}

impl History {
    pub(crate) fn new(retention: HistoryRetention, state: &ManifestState) -> Self {
        let flushed = state.flushed.map_or(0, |at| at.index);
        Self {
            retention,
            steps: state.times.iter().copied().collect(),
            floor: (!retention.keeps_only_newest()).then(|| state.history_floor.unwrap_or(flushed)),
            is_given_up: false,
            flushed,
            recorded: Recorded { step: state.times.last().copied(), floor: state.history_floor },
        }
    }

    /// Returns the newest log time.
    pub(crate) fn time(&self) -> LogTime {
        self.steps.back().map_or(0, |step| step.time)
    }

    /// Returns the log time as of this entry; 0 if it is unknown.
    pub(crate) fn time_at(&self, index: u64) -> LogTime {
        let steps_until = self.steps.partition_point(|step| step.index <= index);
        steps_until.checked_sub(1).and_then(|last| self.steps.get(last)).map_or(0, |step| step.time)
    }

    /// Returns the log time of the last flushed entry. Recovery never restores an earlier time.
    pub(crate) fn durable_time(&self) -> LogTime {
        self.time_at(self.flushed)
    }

    /// Returns the history floor: the oldest entry whose state can be read. `None`: only the newest state can
    /// be read.
    pub(crate) fn floor(&self) -> Option<u64> {
        self.floor
    }

    /// Notes that an entry with this log time was applied. Raises the history floor as the retention allows.
    pub(crate) fn applied(&mut self, index: u64, time: LogTime) {
        if time > self.time() {
            self.steps.push_back(TimeStep { index, time });
        }
        if let Some(floor) = self.floor {
            self.floor = Some(floor.max(self.wanted_floor(index)));
        }
    }

    /// Keeps past revisions from now on, or none. `newest` is the last applied entry.
    fn keep(&mut self, is_kept: bool, newest: u64) {
        self.is_given_up = !is_kept;
        if let Some(floor) = self.floor {
            self.floor = Some(floor.max(self.wanted_floor(newest)));
        }
    }

    /// Notes that a received state (Raft snapshot) as of `index` has replaced all data. No earlier state can be
    /// read.
    pub(crate) fn replaced(&mut self, index: u64, time: LogTime) {
        self.steps = VecDeque::from([TimeStep { index, time: time.max(self.time()) }]);
        self.floor = self.floor.map(|_| index);
        self.flushed = index;
    }

    /// Returns the oldest entry whose state the retention keeps. `newest` is the last applied entry.
    fn wanted_floor(&self, newest: u64) -> u64 {
        if self.is_given_up {
            return newest;
        }
        let by_number = newest.saturating_sub(self.retention.entries);
        if self.retention.seconds == 0 {
            return by_number;
        }
        let oldest_time = self.time().saturating_sub(self.retention.seconds);
        let first_younger = self.steps.partition_point(|step| step.time <= oldest_time);
        if first_younger == 0 {
            // The age of states before the first step is unknown: keep them all.
            return 0;
        }
        // The entry before the first younger step was the newest one at `oldest_time`.
        let by_age = self.steps.get(first_younger).map_or(newest, |step| step.index.saturating_sub(1));
        if self.retention.entries == 0 { by_age } else { by_number.min(by_age) }
    }

    /// Returns the edits that a flush of all entries up to `index` records.
    pub(crate) fn flush_edits(&mut self, index: u64) -> Vec<Edit> {
        let new = self.steps.iter().filter(|step| step.index <= index && self.recorded.lacks(step));
        let mut new: Vec<TimeStep> = new.copied().collect();
        if self.floor.is_none() {
            // Without past states, only the newest log time is needed.
            new.drain(..new.len().saturating_sub(1));
        }
        self.recorded.step = new.last().copied().or(self.recorded.step);
        new.into_iter().map(Edit::LogTime).chain(self.floor_edit(index)).collect()
    }

    /// Returns the edits that the install of a received state with this index and log time records.
    pub(crate) fn install_edits(&mut self, index: u64, time: LogTime) -> Vec<Edit> {
        let step = Some(TimeStep { index, time }).filter(|step| self.recorded.lacks(step));
        self.recorded.step = step.or(self.recorded.step);
        let floor = self.floor.map(|_| index);
        let is_new = floor != self.recorded.floor;
        self.recorded.floor = floor;
        step.map(Edit::LogTime).into_iter().chain(is_new.then_some(Edit::HistoryFloor(floor))).collect()
    }

    /// Returns the edit that a compaction records, if the history floor has changed.
    pub(crate) fn compaction_edit(&mut self) -> Option<Edit> {
        self.floor_edit(self.flushed)
    }

    /// Returns the edit that records the history floor, if it has changed. The recorded floor is at most
    /// `flushed`, the newest entry in the tables: compactions always keep the state as of this entry.
    fn floor_edit(&mut self, flushed: u64) -> Option<Edit> {
        let flushed_floor = self.floor.map(|floor| floor.min(flushed));
        // The recorded floor never decreases. It is removed if no history is kept.
        let recorded_floor = self.recorded.floor.filter(|_| self.floor.is_some());
        let floor = flushed_floor.max(recorded_floor);
        let is_new = floor != self.recorded.floor;
        self.recorded.floor = floor;
        is_new.then_some(Edit::HistoryFloor(floor))
    }

    /// Notes that all entries up to `index` are in tables. Drops steps that are not needed any more.
    pub(crate) fn flushed(&mut self, index: u64) {
        self.flushed = self.flushed.max(index);
        let oldest = self.floor.map_or(self.flushed, |floor| floor.min(self.flushed));
        // Keep the last step up to `oldest`: it has the log time as of `oldest`.
        let steps_until = self.steps.partition_point(|step| step.index <= oldest);
        self.steps.drain(..steps_until.saturating_sub(1));
    }
}

#[cfg(test)]
mod tests {
    use kv_manifest::LogPosition;

    use super::*;

    /// Returns the history of a store whose entries up to 10 are flushed. It retains this many past entries,
    /// and the states of this many seconds.
    fn history(entries: u64, seconds: LogTime) -> History {
        let mut state = ManifestState::default();
        state.flushed = Some(LogPosition { term: 1, index: 10 });
        History::new(HistoryRetention { entries, seconds }, &state)
    }

    /// Returns [`history`] after entries 11 to 30. Entries 11 to 13 have the log time 100, entries 14 to 16
    /// have 110, and so on.
    fn filled(entries: u64, seconds: LogTime) -> History {
        let mut history = history(entries, seconds);
        (11..=30).for_each(|index| history.applied(index, 100 + (index as LogTime - 11) / 3 * 10));
        history
    }

    fn step(index: u64, time: LogTime) -> Edit {
        Edit::LogTime(TimeStep { index, time })
    }

    #[test]
    fn log_time_is_stored_in_steps_and_never_decreases() {
        let mut history = filled(0, 0);
        assert_eq!([9, 11, 13, 14, 30].map(|index| history.time_at(index)), [0, 100, 100, 110, 160]);
        history.applied(31, 5);
        history.applied(32, 0);
        assert_eq!((history.time(), history.time_at(32), history.durable_time()), (160, 160, 0));
        assert_eq!(history.floor(), None);
        // No past state is kept, so a flush records only its newest log time.
        assert_eq!(history.flush_edits(16), [step(14, 110)]);
        history.flushed(16);
        assert_eq!((history.durable_time(), history.time_at(16), history.time_at(17)), (110, 110, 120));
        assert_eq!(history.flush_edits(16), []);
        assert_eq!(history.flush_edits(32), [step(29, 160)]);
        history.flushed(32);
        assert_eq!(history.steps.len(), 1);
    }

    #[test]
    fn states_are_kept_by_number_and_by_age() {
        assert_eq!(filled(0, 0).floor(), None);
        // The newest entry is 30.
        assert_eq!(filled(7, 0).floor(), Some(23));
        // The log time is 160, so 20 s ago it was 140. Entry 25 is the last one of that time: its state was
        // still the newest then.
        assert_eq!(filled(0, 20).floor(), Some(25));
        assert_eq!(filled(0, 19).floor(), Some(25));
        assert_eq!(filled(0, 21).floor(), Some(22));
        assert_eq!(filled(0, 1).floor(), Some(28));
        // The age of entry 10 is unknown, so its state is kept. Older states were never kept.
        assert_eq!(filled(0, 1000).floor(), Some(10));
        // With both settings, the older floor counts.
        assert_eq!(filled(7, 20).floor(), Some(23));
        assert_eq!(filled(3, 20).floor(), Some(25));
    }

    /// Catches: past revisions that keep disk space until puts are refused.
    #[test]
    fn history_can_be_given_up() {
        let mut history = filled(7, 0);
        history.keep(false, 30);
        assert_eq!(history.floor(), Some(30));
        history.applied(31, 160);
        assert_eq!(history.floor(), Some(31));
        history.keep(true, 31);
        (32..=35).for_each(|index| history.applied(index, 160));
        assert_eq!(history.floor(), Some(31), "kept again from here on");
        (36..=40).for_each(|index| history.applied(index, 160));
        assert_eq!(history.floor(), Some(33));
    }

    #[test]
    fn flushes_compactions_and_installs_record_the_floor() {
        // The floor is 23, but only entries up to 10 are flushed.
        let mut history = filled(7, 0);
        assert_eq!(history.compaction_edit(), Some(Edit::HistoryFloor(Some(10))));
        assert_eq!(history.compaction_edit(), None);
        let edits = history.flush_edits(26);
        assert_eq!(edits.last(), Some(&Edit::HistoryFloor(Some(23))));
        // Six steps of log time, at the entries 11, 14, ..., 26, and the floor.
        assert_eq!(edits.len(), 7, "{edits:?}");
        history.flushed(26);
        // The step with the log time of the floor stays. Earlier steps are dropped.
        assert_eq!((history.time_at(22), history.time_at(23)), (0, 140));
        (31..=60).for_each(|index| history.applied(index, 161));
        // The floor is 53, but only entries up to 26 are flushed.
        assert_eq!(history.compaction_edit(), Some(Edit::HistoryFloor(Some(26))));
        assert_eq!(history.install_edits(80, 170), [step(80, 170), Edit::HistoryFloor(Some(80))]);
        history.replaced(80, 170);
        assert_eq!((history.floor(), history.time(), history.durable_time()), (Some(80), 170, 170));
        // A received state with the same log time adds no step.
        assert_eq!(history.install_edits(90, 170), [Edit::HistoryFloor(Some(90))]);
        history.replaced(90, 170);
        assert_eq!(history.flush_edits(95), []);
        history.applied(96, 171);
        assert_eq!(history.flush_edits(96), [step(96, 171)]);
    }

    #[test]
    fn without_retention_the_recorded_floor_is_removed() {
        let mut state = ManifestState::default();
        state.history_floor = Some(4);
        let mut history = History::new(HistoryRetention::default(), &state);
        assert_eq!(history.compaction_edit(), Some(Edit::HistoryFloor(None)));
        assert_eq!(history.flush_edits(9), []);
        let mut retaining = History::new(HistoryRetention { entries: 2, seconds: 0 }, &state);
        assert_eq!((retaining.floor(), retaining.compaction_edit()), (Some(4), None));
    }
}
