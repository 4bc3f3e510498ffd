//! Plans the GC of cold files on value disks. `gc/cold_backlog.rs` has the thresholds.

use std::sync::Arc;
use std::time::Duration;

use kv_disks::{DiskSet, Presence};
use kv_vfs::{Latch, Patience};

use super::space::SetSpace;
use crate::cold::access::waiting;
use crate::cold::backoff::pause_for;
use crate::cold::tier::{Collection, CollectionPolicy};
use crate::error::StoreError;
use crate::gc::Priority;
use crate::gc::cold_backlog::{ColdBacklog, Shortage};
use crate::gc::worker::CANCELLED_MAX;
use crate::store::{Store, StoreInner};

/// Time between two plans after a change, for each cold file.
const PAUSE_AFTER_CHANGE: Duration = Duration::from_micros(200);
/// The same without a change.
const PAUSE_AT_REST: Duration = Duration::from_millis(4);

/// Takes jobs from a backlog, which it plans again after changes.
pub(super) struct BacklogPolicy {
    disks: Arc<DiskSet>,
    backlog: ColdBacklog,
    /// Inputs and monotonic time of the last plan.
    last_plan: Option<(CollectionInputs, Duration)>,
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

impl CollectionPolicy for BacklogPolicy {
    fn next_job(&mut self, store: &StoreInner, now: Duration) -> Result<Option<Collection>, StoreError> {
        let space = SetSpace::of(store, &self.disks)?;
        let is_urgent = Shortage::of(store, space.whole) == Shortage::Urgent;
        Ok(self.next_files(store, &space, now).map(|files| Collection { files, is_urgent }))
    }
}

impl BacklogPolicy {
    pub(super) fn new(disks: Arc<DiskSet>) -> Self {
        Self { disks, backlog: ColdBacklog::default(), last_plan: None }
    }

    /// Returns the files of the next job. Plans again if the backlog has none, and a plan is due.
    fn next_files(&mut self, store: &StoreInner, space: &SetSpace, now: Duration) -> Option<Vec<u64>> {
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
            are_deletions_suspended: cold.on_disks.deletions.is_suspended(),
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
        self.backlog.next_job(store, space, &is_available)
    }
}

/// Returns true if a job could read a cold file, and would free its object. While the object must stay, a copy would only take
/// more space.
fn is_available(store: &StoreInner, disks: &DiskSet, number: u64) -> bool {
    let cold = &store.cold;
    cold.files.get(number).is_some_and(|file| {
        file.is_readable()
            && cold.on_disks.deletions.would_delete(file.object)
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
                shared.cold.workers.wake_all();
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
