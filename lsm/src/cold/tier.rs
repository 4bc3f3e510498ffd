//! The interface between the workers for cold files and the place to which these move.

use std::sync::Arc;
use std::time::Duration;

use kv_vfs::Step;

use super::backoff::Backoff;
use crate::error::StoreError;
use crate::store::{Store, StoreInner};

/// A storage tier: its capacity, and its rules for GC and deletion. Its constants are in
/// [`TierProfile`](super::options::TierProfile). Only [`Tier::delete_due_objects`] may wait for the tier.
pub(super) trait Tier: Send + Sync {
    /// Returns the number of files that may move at once.
    fn movers(&self) -> usize;

    /// Returns true if the tier takes a file of this length now.
    fn accepts(&self, store: &StoreInner, file_bytes: u64) -> bool;

    /// Returns true if this activity lets in puts that now lack space.
    fn frees_space(&self, store: &StoreInner, activity: Activity) -> Result<bool, StoreError>;

    /// Returns the reason why moves make no space for puts, with the next step. Clients see the text.
    fn why_moves_free_nothing(&self, store: &Store) -> Option<String>;

    /// Notes the changes of the tier that are known without a request. The planner calls it in each step.
    fn observe(&self, _store: &StoreInner, _now: Duration) {}

    /// Returns the policy of the collector.
    fn collection_policy(&self) -> Box<dyn CollectionPolicy>;

    /// Returns the task that lists the tier, and deletes the objects that nothing needs.
    fn deleter(&self) -> Box<dyn Task>;

    /// Deletes all objects that are due, on the caller's thread. `delay` replaces the deletion delay of released objects, if
    /// the tier has one.
    fn delete_due_objects(&self, store: &StoreInner, delay: Duration) -> Result<(), StoreError>;
}

/// Work that runs, or is about to.
#[derive(Clone, Copy, Debug)]
pub(super) struct Activity {
    pub is_moving: bool,
    pub is_collecting: bool,
}

/// Chooses the cold files that GC collects. Limits the rate of its own passes over all files.
pub(super) trait CollectionPolicy: Send {
    /// Returns the next job, if there is one. `now` is a monotonic time.
    fn next_job(&mut self, store: &StoreInner, now: Duration) -> Result<Option<Collection>, StoreError>;
}

/// The cold files of one GC job.
#[derive(Debug)]
pub(super) struct Collection {
    pub files: Vec<u64>,
    /// True if the rate limit of GC does not apply.
    pub is_urgent: bool,
}

/// The work of a mover, the collector or the deleter. Its worker pauses it after an error, during a command, and while cold
/// files are off.
pub(super) trait Task: Send {
    /// Does a bounded piece of work. `now` is a monotonic time.
    fn step(
        &mut self,
        store: &Arc<StoreInner>,
        backoff: &mut Backoff,
        now: Duration,
    ) -> Result<Step, StoreError>;

    /// Returns true while it keeps files between two steps.
    fn has_job(&self) -> bool {
        false
    }

    /// Releases these files.
    fn drop_job(&mut self) {}
}
