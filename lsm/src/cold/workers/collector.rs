//! The task that collects cold files. The policy of the tier chooses them.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use kv_vfs::{Patience, Step};

use super::state::Counted;
use super::task_worker::note_damage;
use crate::cold::access::waiting;
use crate::cold::backoff::Backoff;
use crate::cold::tier::{Collection, CollectionPolicy, Task};
use crate::error::StoreError;
use crate::gc::job::GcJob;
use crate::store::StoreInner;

/// Bytes that one step copies.
const STEP_BYTES: u64 = 4 << 20;

/// Runs one GC job for cold files at a time.
pub(super) struct ColdCollector {
    policy: Box<dyn CollectionPolicy>,
    running: Option<(GcJob, Collection)>,
    /// `Some` from the first job of a series to the end of the last one.
    counted: Option<Counted>,
    /// Files of a job that has found damage. Each is then collected alone, to find the damaged one.
    suspects: BTreeSet<u64>,
}

impl Task for ColdCollector {
    fn step(
        &mut self,
        store: &Arc<StoreInner>,
        backoff: &mut Backoff,
        now: Duration,
    ) -> Result<Step, StoreError> {
        if !store.collects() {
            self.drop_job();
            return Ok(Step::After(store.tree.options.gc.interval));
        }
        let result = match self.running.take() {
            Some((job, collection)) => self.advance(store, job, collection, backoff, now),
            None => self.begin(store, backoff, now),
        };
        if !matches!(result, Ok(Step::More)) {
            self.counted = None;
        }
        match result {
            // A compaction has dropped one of the files since the plan.
            Err(StoreError::Invalid(why)) => Err(StoreError::Cancelled(why)),
            result => result,
        }
    }

    fn has_job(&self) -> bool {
        self.running.is_some()
    }

    fn drop_job(&mut self) {
        self.running = None;
        self.counted = None;
    }
}

impl ColdCollector {
    pub(super) fn new(policy: Box<dyn CollectionPolicy>) -> Self {
        Self { policy, running: None, counted: None, suspects: BTreeSet::new() }
    }

    /// Begins the next job, if there is one.
    fn begin(
        &mut self,
        store: &Arc<StoreInner>,
        backoff: &mut Backoff,
        now: Duration,
    ) -> Result<Step, StoreError> {
        let Some(mut collection) = self.policy.next_job(store, now)? else {
            backoff.note_success(store);
            return Ok(Step::After(store.tree.options.gc.interval));
        };
        self.suspects.retain(|file| store.cold.files.is_cold(*file));
        if let Some(suspect) = collection.files.iter().copied().find(|file| self.suspects.contains(file)) {
            collection.files = vec![suspect];
        }
        self.counted = Some(store.cold.workers.collections.enter());
        let job = waiting(Patience::Background, || GcJob::begin(store, &collection.files));
        let job = job.inspect_err(|error| self.find_damage(store, &collection.files, error))?;
        self.running = Some((job, collection));
        Ok(Step::More)
    }

    fn advance(
        &mut self,
        store: &StoreInner,
        mut job: GcJob,
        collection: Collection,
        backoff: &mut Backoff,
        now: Duration,
    ) -> Result<Step, StoreError> {
        let has_more = waiting(Patience::Background, || job.step(STEP_BYTES));
        if has_more.inspect_err(|error| self.find_damage(store, &collection.files, error))? {
            let rate = store.tree.options.gc.bytes_per_second_max;
            if let Some(ms) = (1_000 * STEP_BYTES).checked_div(rate).filter(|_| !collection.is_urgent) {
                backoff.extend_to(now + Duration::from_millis(ms));
            }
            self.running = Some((job, collection));
            return Ok(Step::More);
        }
        let done = job.finish()?;
        store.cold.files.counters.lock().collected_files += done.files;
        backoff.note_success(store);
        // The deleter frees the old objects before the new file needs their space.
        store.cold.workers.wake_all();
        Ok(Step::More)
    }

    /// Leaves a damaged file to healing.
    fn find_damage(&mut self, store: &StoreInner, files: &[u64], error: &StoreError) {
        match files {
            [file] => note_damage(store, *file, error),
            several if error.is_lost() => self.suspects.extend(several),
            _ => {}
        }
    }
}
