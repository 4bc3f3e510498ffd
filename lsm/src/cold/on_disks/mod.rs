//! Cold files on value disks. Four kinds of workers replace the one for object storage, so that a slow disk delays only
//! the job that uses it.
//!
//! ```text
//! planner     notes missing objects, and queues the next files that move; never waits for a value disk
//! movers      one for each disk; each takes a file from the queue
//! collector   copies the live values of cold files to the data directory, from where they move again
//! deleter     deletes the objects that nothing needs
//! ```
//!
//! Invariants
//! 1. No failure of a disk sets a failure of the whole store, or lists a file as damaged.
//! 2. Puts leave so much space in the data directory that the collector can work when all disks are full.
//! 3. An idle step takes constant time. A pass over all files is followed by a pause that grows with their number.

mod adoption;
mod collector;
mod deleter;
mod missing;
mod mover;
mod planner;
mod queue;
pub(super) mod read;
mod space;
pub(super) mod state;

use std::sync::Arc;
use std::time::Duration;

use kv_disks::DiskSet;
use kv_vfs::{Executor, Step};

pub(super) use adoption::copy_objects_on_disks;
pub(crate) use collector::collect_on_request;
pub(crate) use deleter::AnnouncedHold;
pub(super) use deleter::DeletionRound;
pub use missing::missing;
pub(crate) use space::SetSpace;
pub use space::put_margin;
pub(super) use space::{takes_objects, why_disks_take_no_file};
pub use state::MissingFiles;

use super::worker::{RETRY_DELAY_MAX, RETRY_DELAY_MIN};
use crate::error::StoreError;
use crate::store::StoreInner;

/// Starts the workers of a store with value disks.
pub(crate) fn start_workers(store: &Arc<StoreInner>, disks: &Arc<DiskSet>, executor: &dyn Executor) {
    let spawn_mover =
        |_| executor.spawn("cold-mover", Box::new(mover::DiskMover::new(store.clone(), disks.clone())));
    let mut workers: Vec<_> = (0..disks.disks().len().max(1)).map(spawn_mover).collect();
    workers.push(
        executor.spawn("cold-deleter", Box::new(deleter::DiskDeleter::new(store.clone(), disks.clone()))),
    );
    workers.push(
        executor
            .spawn("cold-collector", Box::new(collector::DiskCollector::new(store.clone(), disks.clone()))),
    );
    store.cold.disk_work.workers.get_or_init(|| workers);
    let planner = executor.spawn("cold", Box::new(planner::MovePlanner::new(store.clone(), disks.clone())));
    disks.wake_on_change(store.cold.worker.get_or_init(|| planner).clone());
}

/// Returns the step of a worker that must drop its job, and begin none; `None` if it may work.
fn rest(store: &StoreInner) -> Option<Step> {
    if store.is_stopping() {
        return Some(Step::Done);
    }
    let must_rest = store.cold.pause.lock().is_some() || !store.cold.is_on() || store.check().is_err();
    must_rest.then_some(Step::After(store.tree.options.gc.interval))
}

/// Returns the pause after a pass over so many files. It has whole milliseconds, like simulated time.
fn pause_for(files: usize, for_each: Duration) -> Duration {
    Duration::from_millis(for_each.saturating_mul(files as u32).as_millis() as u64)
}

/// Pause of a worker after a failure, or for its rate limit. A wake does not shorten it.
#[derive(Debug, Default)]
struct WorkerPause {
    /// Monotonic time.
    until: Duration,
    /// Length of the pause after the last failure; zero after a success.
    delay: Duration,
    /// Text of that failure.
    error: Option<String>,
}

impl WorkerPause {
    /// Returns the step that waits for the end of the pause; `None` after it.
    fn wait(&self, now: Duration) -> Option<Step> {
        (now < self.until).then(|| Step::After(self.until - now))
    }

    fn extend_to(&mut self, until: Duration) {
        self.until = self.until.max(until);
    }

    /// Reports a failure, and begins a pause that doubles with each further one.
    fn note_failure(&mut self, store: &StoreInner, error: &StoreError) {
        self.delay = (2 * self.delay).clamp(RETRY_DELAY_MIN, RETRY_DELAY_MAX);
        self.extend_to(store.clock.monotonic() + self.delay);
        if store.is_stopping() {
            return;
        }
        store.poison_if_not_durable(error);
        let error = error.to_string();
        if self.error.as_ref() != Some(&error) {
            tracing::warn!(%error, "work on value disks has failed, and is tried again");
        }
        store.cold.notes.lock().last_error = Some(error.clone());
        self.error = Some(error);
    }

    /// Ends the report of the last failure.
    fn note_success(&mut self, store: &StoreInner) {
        self.delay = Duration::ZERO;
        if let Some(ended) = self.error.take() {
            store.cold.notes.lock().last_error.take_if(|error| *error == ended);
        }
    }
}
