//! The worker that fills the queue of moves, and notes missing objects. It never waits for a value disk.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use kv_disks::DiskSet;
use kv_manifest::{LogPosition, ManifestState};
use kv_vfs::{Latch, Step, Worker};

use super::missing::LossWatch;
use super::queue::{QUEUED_MAX, QueuedFile};
use super::{SetSpace, WorkerPause, pause_for, rest};
use crate::cold::decide::{ColdCandidate, ColdDecision, has_long_values, move_order};
use crate::cold::histories::FileHistories;
use crate::cold::report::live_decisions;
use crate::error::StoreError;
use crate::store::StoreInner;

/// Time between two plans after a change, for each local file. A plan takes no time for the cold ones.
const PAUSE_AFTER_CHANGE: Duration = Duration::from_micros(10);
/// Time between two plans without a change, for each segment.
const PAUSE_AT_REST: Duration = Duration::from_millis(1);
/// Maximum time for which a command waits for the running jobs. Their disk may hang.
const COMMAND_WAIT_MAX: Duration = Duration::from_secs(2);
/// Time between two looks at these jobs.
const COMMAND_WAIT_STEP: Duration = Duration::from_millis(10);

/// Worker that chooses the files that move. All its times are monotonic ones.
pub(super) struct MovePlanner {
    store: Arc<StoreInner>,
    disks: Arc<DiskSet>,
    losses: LossWatch,
    histories: FileHistories,
    last_plan: Option<QueuePlan>,
    /// Time since which a command waits for the running jobs.
    command_since: Option<Duration>,
    pause: WorkerPause,
}

struct QueuePlan {
    inputs: MoveInputs,
    at: Duration,
    /// True if more files may move than the queue holds.
    is_cut: bool,
    /// True if a file will probably move as soon as its entries are flushed and purged.
    awaits_purge: bool,
}

/// Everything that may let a further file move soon.
#[derive(Clone, Copy, PartialEq, Eq)]
struct MoveInputs {
    segments: usize,
    purge_floor: Option<LogPosition>,
    replay_from: Option<u64>,
    needs_moves: bool,
    is_nearly_full: bool,
}

impl Worker for MovePlanner {
    fn step(&mut self) -> Step {
        let store = self.store.clone();
        let now = store.clock.monotonic();
        let resting = rest(&store);
        if resting != Some(Step::Done) {
            self.losses.update(&store, &self.disks, now);
        }
        if let Some(step) = resting {
            self.last_plan = None;
            store.cold.disk_work.queue.replace(Default::default());
            store.cold.can_free_space.store(false, Ordering::Release);
            // The pause is read last: a caller that sets it later sees that the store is stopping.
            let command = store.cold.pause.lock().clone();
            return command.map_or(step, |latch| self.admit_command(&latch, step, now));
        }
        self.command_since = None;
        if self.pause.wait(now).is_none() {
            match self.plan_if_due(now) {
                Ok(()) => self.pause.note_success(&store),
                Err(error) => self.pause.note_failure(&store, &error),
            }
        }
        Step::After(store.tree.options.gc.interval)
    }
}

impl MovePlanner {
    pub(super) fn new(store: Arc<StoreInner>, disks: Arc<DiskSet>) -> Self {
        Self {
            losses: LossWatch::default(),
            histories: FileHistories::new(store.clock.monotonic()),
            last_plan: None,
            command_since: None,
            pause: WorkerPause::default(),
            store,
            disks,
        }
    }

    /// Opens the latch of a command once the other workers have dropped their jobs. `then`: the step after that.
    fn admit_command(&mut self, latch: &Latch, then: Step, now: Duration) -> Step {
        let work = &self.store.cold.disk_work;
        let since = *self.command_since.get_or_insert(now);
        let is_busy = work.is_moving() || work.is_collecting();
        if is_busy && then != Step::Done && now < since + COMMAND_WAIT_MAX && !latch.is_open() {
            work.wake_workers();
            return Step::After(COMMAND_WAIT_STEP);
        }
        self.command_since = None;
        latch.open();
        then
    }

    fn plan_if_due(&mut self, now: Duration) -> Result<(), StoreError> {
        let store = self.store.clone();
        let work = &store.cold.disk_work;
        let space = SetSpace::of(&store, &self.disks)?;
        let needs_moves = space.needs_moves(store.tree.options.cold.disk_percent);
        let inputs = store.manifest.with_state(|state| MoveInputs {
            segments: state.segments.len(),
            purge_floor: state.purge_floor,
            replay_from: state.replay_from,
            needs_moves,
            is_nearly_full: space.is_data_nearly_full(),
        });
        let local_files = store.manifest.with_state(ManifestState::local_file_count);
        let is_due = self.last_plan.as_ref().is_none_or(|last| {
            let waited = now.saturating_sub(last.at);
            let has_changed = last.inputs != inputs && waited >= pause_for(local_files, PAUSE_AFTER_CHANGE);
            let lacks_files = needs_moves && !work.queue.has_next(space.is_data_nearly_full(), &self.disks);
            lacks_files && (has_changed || last.is_cut && work.queue.is_empty())
                || waited >= store.tree.options.gc.interval.max(pause_for(inputs.segments, PAUSE_AT_REST))
        });
        if is_due {
            self.last_plan = Some(self.plan(inputs, now)?);
        }
        let has_next = needs_moves && work.queue.has_next(space.is_data_nearly_full(), &self.disks);
        if has_next {
            work.wake_workers();
        }
        let will_move =
            has_next || work.is_moving() || self.last_plan.as_ref().is_some_and(|plan| plan.awaits_purge);
        let moves_help =
            will_move && space.gains_by_moves(&self.disks) && !work.has_move_failed.load(Ordering::Acquire);
        store
            .cold
            .can_free_space
            .store(moves_help || space.is_full() && work.is_collecting(), Ordering::Release);
        Ok(())
    }

    /// Fills the queue with the files that move first.
    fn plan(&mut self, inputs: MoveInputs, now: Duration) -> Result<QueuePlan, StoreError> {
        let store = &*self.store;
        let options = &store.tree.options.cold;
        self.histories.update(store, now);
        let decided = live_decisions(store, store.local_gc_report()?, store.manifest.live_bytes())?;
        let awaits_purge = options.age_min.is_zero()
            && decided
                .iter()
                .any(|(file, decision)| matches!(decision, ColdDecision::Needed(_)) && file.usage.bytes > 0);
        let notes = store.cold.notes.lock();
        let with_length = |(file, _): (ColdCandidate, ColdDecision)| {
            let short_bytes = notes.local.get(&file.usage.file).and_then(|history| history.short_bytes);
            let is_long = has_long_values(&file.usage, short_bytes, options);
            (file, is_long)
        };
        let movable = decided
            .into_iter()
            .filter(|(_, decision)| matches!(decision, ColdDecision::Move | ColdDecision::Waiting));
        let mut files: Vec<_> = movable.map(with_length).collect();
        drop(notes);
        files.sort_by(|(a, is_a_long), (b, is_b_long)| move_order((a, *is_a_long), (b, *is_b_long)));
        let is_cut = files.len() > QUEUED_MAX;
        let queued = files
            .into_iter()
            .take(QUEUED_MAX)
            .map(|(file, is_long)| QueuedFile { usage: file.usage, is_long });
        store.cold.disk_work.queue.replace(queued.collect());
        Ok(QueuePlan { inputs, at: now, is_cut, awaits_purge })
    }
}
