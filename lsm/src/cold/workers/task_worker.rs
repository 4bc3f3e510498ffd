//! Runs a [`Task`], and pauses it.

use std::io::ErrorKind;
use std::sync::Arc;

use kv_manifest::names;
use kv_vfs::{Step, Worker};

use super::state::Counted;
use crate::cold::backoff::{Backoff, RETRY_DELAY_MAX};
use crate::cold::tier::Task;
use crate::error::StoreError;
use crate::store::StoreInner;

/// Worker of a mover, the collector or the deleter.
pub(super) struct TaskWorker {
    store: Arc<StoreInner>,
    task: Box<dyn Task>,
    backoff: Backoff,
    /// `Some` while the task has a job.
    busy: Option<Counted>,
}

impl TaskWorker {
    pub(super) fn new(store: Arc<StoreInner>, task: Box<dyn Task>) -> Self {
        Self { store, task, backoff: Backoff::default(), busy: None }
    }

    fn run_task(&mut self) -> Step {
        let Self { store, task, backoff, .. } = self;
        if let Some(step) = rest(store) {
            task.drop_job();
            if !store.cold.is_on() {
                backoff.note_success(store);
            }
            return step;
        }
        let now = store.clock.monotonic();
        if let Some(step) = backoff.wait(now) {
            return step;
        }
        match task.step(store, backoff, now) {
            Ok(step) => return step,
            Err(StoreError::Cancelled(why)) => {
                tracing::debug!(why, "a job on a cold file was cancelled");
                backoff.extend_to(now + store.tree.options.gc.interval.min(RETRY_DELAY_MAX) / 8);
            }
            Err(error) => backoff.note_failure(store, &error),
        }
        Step::More
    }
}

impl Worker for TaskWorker {
    fn step(&mut self) -> Step {
        let busy = self.busy.take().unwrap_or_else(|| self.store.cold.workers.busy.enter());
        let step = self.run_task();
        self.busy = self.task.has_job().then_some(busy);
        step
    }
}

/// Returns the step of a worker that must drop its job, and begin none; `None` if it may work.
pub(super) fn rest(store: &StoreInner) -> Option<Step> {
    if store.is_stopping() {
        return Some(Step::Done);
    }
    let must_rest = store.cold.pause.lock().is_some() || !store.cold.is_on() || store.check().is_err();
    must_rest.then_some(Step::After(store.tree.options.gc.interval))
}

/// Lists a file as damaged if the error says so. Jobs then leave it to healing.
pub(super) fn note_damage(store: &StoreInner, file: u64, error: &StoreError) {
    let is_damage =
        error.is_lost() || matches!(error, StoreError::Io(error) if error.kind() == ErrorKind::NotFound);
    if is_damage && !store.cold.files.is_missing_on_disks(file) {
        store.gc_state.note_damage(&names::segment_name(file), &error.without_advice());
    }
}
