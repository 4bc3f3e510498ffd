//! The worker that collects cold files on value disks. `gc/cold_backlog.rs` chooses them.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use kv_disks::{DiskSet, Presence};
use kv_vfs::{Latch, Patience, Step, Worker};

use super::{SetSpace, WorkerPause, pause_for, rest};
use crate::cold::access::waiting;
use crate::cold::worker::note_damage;
use crate::error::StoreError;
use crate::gc::Priority;
use crate::gc::cold_backlog::{ColdBacklog, Shortage};
use crate::gc::job::GcJob;
use crate::gc::worker::CANCELLED_MAX;
use crate::store::{Store, StoreInner};

/// Bytes that one step copies.
const STEP_BYTES: u64 = 4 << 20;
/// Time between two plans after a change, for each cold file.
const PAUSE_AFTER_CHANGE: Duration = Duration::from_micros(200);
/// The same without a change.
const PAUSE_AT_REST: Duration = Duration::from_millis(4);

/// Worker that runs one GC job for cold files at a time. All its times are monotonic ones.
pub(super) struct DiskCollector {
    store: Arc<StoreInner>,
    disks: Arc<DiskSet>,
    running: Option<ColdCollection>,
    backlog: ColdBacklog,
    /// Inputs and time of the last plan.
    last_plan: Option<(CollectionInputs, Duration)>,
    /// Files of a job that has found damage. Each is then collected alone, to find the damaged one.
    suspects: BTreeSet<u64>,
    pause: WorkerPause,
}

struct ColdCollection {
    job: GcJob,
    files: Vec<u64>,
    is_urgent: bool,
}

/// Everything that may make a further file worth a job soon.
#[derive(Clone, Copy, PartialEq, Eq)]
struct CollectionInputs {
    live_bytes: u64,
    cold_files: usize,
    hold_changes: u64,
    disk_changes: u64,
    shortage: Shortage,
    is_idle: bool,
    are_deletions_suspended: bool,
}

impl Worker for DiskCollector {
    fn step(&mut self) -> Step {
        let store = self.store.clone();
        let interval = store.tree.options.gc.interval;
        let now = store.clock.monotonic();
        let is_collecting = &store.cold.disk_work.is_collecting;
        if let Some(step) = rest(&store).or((!store.collects()).then_some(Step::After(interval))) {
            self.running = None;
            is_collecting.store(false, Ordering::Release);
            return step;
        }
        if let Some(step) = self.pause.wait(now) {
            return step;
        }
        let result = match self.running.take() {
            Some(running) => self.advance(running, now),
            None => self.begin(now),
        };
        if !matches!(result, Ok(Step::More)) {
            is_collecting.store(false, Ordering::Release);
        }
        match result {
            Ok(step) => return step,
            // A compaction or another job uses one of the files, or has dropped it.
            Err(StoreError::Cancelled(_) | StoreError::Invalid(_)) => {
                self.pause.extend_to(now + interval / 8)
            }
            Err(error) => self.pause.note_failure(&store, &error),
        }
        Step::More
    }
}

impl DiskCollector {
    pub(super) fn new(store: Arc<StoreInner>, disks: Arc<DiskSet>) -> Self {
        Self {
            store,
            disks,
            running: None,
            backlog: ColdBacklog::default(),
            last_plan: None,
            suspects: BTreeSet::new(),
            pause: WorkerPause::default(),
        }
    }

    /// Begins the next job, if there is one.
    fn begin(&mut self, now: Duration) -> Result<Step, StoreError> {
        let store = self.store.clone();
        let space = SetSpace::of(&store, &self.disks)?;
        let Some(mut files) = self.next_files(&space, now) else {
            self.pause.note_success(&store);
            return Ok(Step::After(store.tree.options.gc.interval));
        };
        if let Some(suspect) = files.iter().copied().find(|file| self.suspects.contains(file)) {
            files = vec![suspect];
        }
        store.cold.disk_work.is_collecting.store(true, Ordering::Release);
        let job = waiting(Patience::Background, || GcJob::begin(&store, &files));
        let job = job.inspect_err(|error| self.find_damage(&files, error))?;
        self.running = Some(ColdCollection {
            job,
            files,
            is_urgent: Shortage::of(&store, space.whole) == Shortage::Urgent,
        });
        Ok(Step::More)
    }

    /// Returns the files of the next job. Plans again if the backlog has none, and a plan is due.
    fn next_files(&mut self, space: &SetSpace, now: Duration) -> Option<Vec<u64>> {
        let store = &*self.store;
        let cold = &store.cold;
        let is_available = |number: u64| is_available(store, &self.disks, number);
        if let Some(files) = self.backlog.next_job(store, space, &is_available) {
            return Some(files);
        }
        let cold_files = cold.files.index.lock().count();
        let inputs = CollectionInputs {
            live_bytes: store.manifest.live_bytes(),
            cold_files,
            hold_changes: store.tree.view().pin.holds().changes(),
            disk_changes: self.disks.changes(),
            shortage: Shortage::of(store, space.whole),
            is_idle: store.is_idle(),
            are_deletions_suspended: cold.disk_work.deletions.is_suspended(),
        };
        let is_due = self.last_plan.is_none_or(|(last, at)| {
            let for_each = if last == inputs { PAUSE_AT_REST } else { PAUSE_AFTER_CHANGE };
            now >= at + pause_for(cold_files, for_each)
        });
        if !is_due && !self.backlog.has_run_out() {
            return None;
        }
        self.backlog = ColdBacklog::plan(store, space, &is_available, Priority::Normal);
        self.last_plan = Some((inputs, now));
        self.suspects.retain(|file| cold.files.is_cold(*file));
        self.backlog.next_job(store, space, &is_available)
    }

    fn advance(&mut self, mut running: ColdCollection, now: Duration) -> Result<Step, StoreError> {
        let has_more = waiting(Patience::Background, || running.job.step(STEP_BYTES));
        if has_more.inspect_err(|error| self.find_damage(&running.files, error))? {
            let rate = self.store.tree.options.gc.bytes_per_second_max;
            if let Some(ms) = (1_000 * STEP_BYTES).checked_div(rate).filter(|_| !running.is_urgent) {
                self.pause.extend_to(now + Duration::from_millis(ms));
            }
            self.running = Some(running);
            return Ok(Step::More);
        }
        let done = running.job.finish()?;
        self.store.cold.files.counters.lock().collected_files += done.files;
        self.pause.note_success(&self.store);
        self.store.cold.wake_worker();
        // The deleter frees the old objects before the new file needs their space.
        self.store.cold.disk_work.wake_workers();
        Ok(Step::More)
    }

    /// Leaves a damaged file to healing.
    fn find_damage(&mut self, files: &[u64], error: &StoreError) {
        match files {
            [file] => note_damage(&self.store, *file, error),
            several if error.is_lost() => self.suspects.extend(several),
            _ => {}
        }
    }
}

/// Returns true if a job could read a cold file, and would free its object. While the object must stay, a copy would only take
/// more space.
fn is_available(store: &StoreInner, disks: &DiskSet, number: u64) -> bool {
    let cold = &store.cold;
    cold.files.get(number).is_some_and(|file| {
        file.is_readable()
            && cold.disk_work.deletions.would_delete(file.object)
            && matches!(disks.presence(&file.object_name(cold.home)), Presence::Readable { .. })
    })
}

/// Collects the files with at least 2 % garbage that are on value disks now, as far as the data directory has space for their
/// live values. Also works while automatic GC is paused.
pub(crate) fn collect_on_request(store: &Store) -> Result<(), StoreError> {
    let shared = &*store.shared;
    let Some(disks) = &shared.cold.files.disks else { return Ok(()) };
    let first_new = shared.manifest.with_state(|state| state.next_file);
    let is_available = |number: u64| number < first_new && is_available(shared, disks, number);
    let mut backlog = ColdBacklog::default();
    let mut cancelled = 0;
    while cancelled < CANCELLED_MAX {
        let space = SetSpace::of(shared, disks)?;
        let next = backlog.next_job(shared, &space, &is_available).or_else(|| {
            backlog = ColdBacklog::plan(shared, &space, &is_available, Priority::Emergency);
            backlog.next_job(shared, &space, &is_available)
        });
        let Some(files) = next else { break };
        // Before the job: a compaction that ends in between then opens the latch.
        let latch = Arc::new(Latch::default());
        shared.waiters.lock().push(latch.clone());
        match waiting(Patience::Background, || store.collect(&files)) {
            Ok(done) => {
                cancelled = 0;
                shared.cold.files.counters.lock().collected_files += done.files;
                shared.cold.wake_worker();
                shared.cold.disk_work.wake_workers();
            }
            // A compaction or another job uses one of the files, or has dropped it.
            Err(StoreError::Cancelled(_) | StoreError::Invalid(_)) => {
                cancelled += 1;
                if store.is_compacting() {
                    store.executor.wait(&latch);
                }
            }
            Err(error) => return Err(error),
        }
    }
    Ok(())
}
