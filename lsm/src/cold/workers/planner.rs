//! The worker that fills the queue of moves, and admits commands. It never waits for the tier.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use kv_manifest::{LogPosition, ManifestState};
use kv_vfs::{Latch, Space, Step, Worker};

use super::data_space::DataSpace;
use super::mover::end_failure;
use super::queue::{QUEUED_MAX, QueuedFile};
use super::task_worker::rest;
use crate::cold::backoff::{Backoff, pause_for};
use crate::cold::decide::{ColdCandidate, ColdDecision, has_long_values, move_order};
use crate::cold::histories::FileHistories;
use crate::cold::report::live_decisions;
use crate::cold::tier::{Activity, Tier};
use crate::error::StoreError;
use crate::gc::FileUsage;
use crate::store::StoreInner;

/// Time between two plans after a change, for each local file. A plan takes no time for the cold ones.
const PAUSE_AFTER_CHANGE: Duration = Duration::from_micros(10);
/// Time between two plans without a change, for each segment.
const PAUSE_AT_REST: Duration = Duration::from_millis(1);
/// Maximum time for which a command waits for the running jobs, if a part of the tier may hang.
const COMMAND_WAIT_MAX: Duration = Duration::from_secs(2);
/// Time between two looks at these jobs.
const COMMAND_WAIT_STEP: Duration = Duration::from_millis(10);

/// Worker that chooses the files that move. All its times are monotonic ones.
pub(super) struct MovePlanner {
    store: Arc<StoreInner>,
    tier: Arc<dyn Tier>,
    histories: FileHistories,
    last_plan: Option<QueuePlan>,
    /// Time since which a command waits for the running jobs.
    command_since: Option<Duration>,
    backoff: Backoff,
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
            self.tier.observe(&store, now);
        }
        if let Some(step) = resting {
            self.last_plan = None;
            store.cold.workers.queue.replace(Default::default());
            store.cold.can_free_space.store(false, Ordering::Release);
            // The pause is read last: a caller that sets it later sees that the store is stopping.
            let command = store.cold.pause.lock().clone();
            return command.map_or(step, |latch| self.admit_command(&latch, step, now));
        }
        self.command_since = None;
        if self.backoff.wait(now).is_none() {
            match self.plan_if_due(now) {
                Ok(()) => self.backoff.note_success(&store),
                Err(error) => self.backoff.note_failure(&store, &error),
            }
        }
        Step::After(store.tree.options.gc.interval)
    }
}

impl MovePlanner {
    pub(super) fn new(store: Arc<StoreInner>, tier: Arc<dyn Tier>) -> Self {
        Self {
            histories: FileHistories::new(store.clock.monotonic()),
            last_plan: None,
            command_since: None,
            backoff: Backoff::default(),
            store,
            tier,
        }
    }

    /// Opens the latch of a command once the other workers have dropped their jobs. `then`: the step after that.
    fn admit_command(&mut self, latch: &Latch, then: Step, now: Duration) -> Step {
        let cold = &self.store.cold;
        let since = *self.command_since.get_or_insert(now);
        let has_timed_out = cold.profile.fails_in_parts && now >= since + COMMAND_WAIT_MAX;
        if cold.workers.busy.any() && then != Step::Done && !has_timed_out && !latch.is_open() {
            cold.workers.wake_tasks();
            return Step::After(COMMAND_WAIT_STEP);
        }
        self.command_since = None;
        latch.open();
        then
    }

    fn plan_if_due(&mut self, now: Duration) -> Result<(), StoreError> {
        let store = self.store.clone();
        let tier = self.tier.clone();
        let workers = &store.cold.workers;
        let space = DataSpace::of(&store)?;
        limit_cache(&store, space.space());
        let inputs = store.manifest.with_state(|state| MoveInputs {
            segments: state.segments.len(),
            purge_floor: state.purge_floor,
            replay_from: state.replay_from,
            needs_moves: space.needs_moves(),
            is_nearly_full: space.is_nearly_full(),
        });
        let has_next = || workers.queue.has(&|file| space.lets_move(file, &*tier));
        if self.is_plan_due(inputs, inputs.needs_moves && !has_next(), now) {
            self.last_plan = Some(self.plan(inputs, now)?);
            if !has_next() && !workers.moves.any() {
                end_failure(&store);
            }
        }
        let has_next = has_next();
        if has_next {
            workers.wake_tasks();
        }
        let will_move =
            has_next || workers.moves.any() || self.last_plan.as_ref().is_some_and(|plan| plan.awaits_purge);
        let activity = Activity {
            is_moving: will_move && !workers.has_move_failed(),
            is_collecting: workers.collections.any(),
        };
        store.cold.can_free_space.store(tier.frees_space(&store, activity)?, Ordering::Release);
        Ok(())
    }

    /// `lacks_files`: true if files should move, and the queue has none that can.
    fn is_plan_due(&self, inputs: MoveInputs, lacks_files: bool, now: Duration) -> bool {
        let store = &self.store;
        let Some(last) = &self.last_plan else { return true };
        let waited = now.saturating_sub(last.at);
        let local_files = store.manifest.with_state(ManifestState::local_file_count);
        let has_changed = last.inputs != inputs && waited >= pause_for(local_files, PAUSE_AFTER_CHANGE);
        lacks_files && (has_changed || last.is_cut && store.cold.workers.queue.is_empty())
            || waited >= store.tree.options.gc.interval.max(pause_for(inputs.segments, PAUSE_AT_REST))
    }

    /// Fills the queue with the files that move first.
    fn plan(&mut self, inputs: MoveInputs, now: Duration) -> Result<QueuePlan, StoreError> {
        let store = &*self.store;
        let options = &store.tree.options.cold;
        self.histories.update(store, now);
        let decided = live_decisions(store, store.local_gc_report()?, store.manifest.live_bytes())?;
        let awaits_purge = decided.iter().any(|(file, decision)| {
            matches!(decision, ColdDecision::Needed(_)) && moves_after_purge(store, &file.usage)
        });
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
        store.cold.workers.queue.replace(queued.collect());
        Ok(QueuePlan { inputs, at: now, is_cut, awaits_purge })
    }
}

/// Returns true if a file will probably move as soon as its entries are flushed and purged.
fn moves_after_purge(store: &StoreInner, usage: &FileUsage) -> bool {
    let options = &store.tree.options.cold;
    let mean = store.manifest.with_state(|state| {
        let sealed = state.owner_of(usage.file)?.sealed.as_ref()?;
        sealed.value_bytes.checked_div(sealed.values)
    });
    let was_last_long = store.cold.workers.was_last_measured_long.load(Ordering::Acquire);
    let is_long = mean.is_some_and(|mean| mean >= options.value_bytes_min || was_last_long);
    options.age_min.is_zero() && usage.bytes > 0 && (is_long || store.cold.profile.takes_short_values)
}

/// Keeps the cache from using the disk space that writes need.
fn limit_cache(store: &StoreInner, space: Space) {
    let options = &store.tree.options;
    let cache = &store.cold.files.cache;
    let limits = options.gc_limits(store.manifest.live_bytes(), space);
    let for_writes = limits.write_reserve_bytes(&options.gc);
    cache.free_bytes_min.store(for_writes.saturating_add(for_writes / 2), Ordering::Relaxed);
    if limits.available_bytes < for_writes {
        cache.clear();
    }
}
