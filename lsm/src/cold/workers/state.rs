//! State that the workers for cold files share with each other, and with the store.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use kv_vfs::WorkerHandle;

use super::queue::MoveQueue;

/// The workers for cold files. A store without a tier has none.
#[derive(Debug, Default)]
pub(crate) struct ColdWorkers {
    pub(super) queue: MoveQueue,
    /// Workers that are in a step, or have a job.
    pub(super) busy: ActiveCount,
    pub(super) moves: ActiveCount,
    pub(super) collections: ActiveCount,
    /// True from a failed move until one succeeds, or no file is left to move.
    pub(super) has_move_failed: AtomicBool,
    /// True if the last measured file may move, despite the mean length of its values.
    pub(super) was_last_measured_long: AtomicBool,
    planner: OnceLock<Arc<dyn WorkerHandle>>,
    tasks: OnceLock<Vec<Arc<dyn WorkerHandle>>>,
}

impl ColdWorkers {
    pub(super) fn attach_planner(&self, planner: Arc<dyn WorkerHandle>) {
        self.planner.get_or_init(|| planner);
    }

    pub(super) fn attach_tasks(&self, tasks: Vec<Arc<dyn WorkerHandle>>) {
        self.tasks.get_or_init(|| tasks);
    }

    /// Returns all workers, the planner first.
    pub(crate) fn handles(&self) -> impl Iterator<Item = &Arc<dyn WorkerHandle>> {
        self.planner.get().into_iter().chain(self.tasks.get().into_iter().flatten())
    }

    pub(crate) fn are_started(&self) -> bool {
        self.planner.get().is_some()
    }

    pub(crate) fn wake_planner(&self) {
        self.planner.get().inspect(|planner| planner.wake());
    }

    pub(crate) fn wake_all(&self) {
        self.handles().for_each(|worker| worker.wake());
    }

    pub(super) fn wake_tasks(&self) {
        self.tasks.get().into_iter().flatten().for_each(|worker| worker.wake());
    }

    pub(crate) fn has_move_failed(&self) -> bool {
        self.has_move_failed.load(Ordering::Acquire)
    }
}

/// Number of activities of one kind that are under way.
#[derive(Debug, Default)]
pub(super) struct ActiveCount(Arc<AtomicUsize>);

impl ActiveCount {
    /// Counts one more activity, until the result is dropped.
    pub(super) fn enter(&self) -> Counted {
        self.0.fetch_add(1, Ordering::SeqCst);
        Counted(self.0.clone())
    }

    pub(super) fn any(&self) -> bool {
        self.0.load(Ordering::SeqCst) > 0
    }
}

/// One activity of an [`ActiveCount`].
#[derive(Debug)]
pub(super) struct Counted(Arc<AtomicUsize>);

impl Drop for Counted {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::SeqCst);
    }
}
