//! Object storage as a storage tier. Requests are slow and cost money, and clones of the directory may share its objects.

mod daily_round;
mod deleter;
mod full_disk;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

pub(super) use self::daily_round::DailyRound;
use self::deleter::ObjectDeleter;
pub use self::full_disk::why_no_file_moves;
use super::backoff::pause_for;
use super::decide::ColdDecision;
use super::report::live_verdicts;
use super::tier::{Activity, Collection, CollectionPolicy, Task, Tier};
use crate::error::StoreError;
use crate::store::{Store, StoreInner};

/// Time from a search for garbage that has found none to the next one, for each file.
const PAUSE_PER_FILE: Duration = Duration::from_millis(1);

/// The object store of `cold.url`.
#[derive(Default)]
pub(super) struct ObjectStorage {
    /// True once a listing has shown which objects are there.
    has_listed: Arc<AtomicBool>,
}

impl ObjectStorage {
    /// With a wrong URL, the only copy of a value would be where no reader looks for it.
    fn is_right_place(&self, store: &StoreInner) -> bool {
        self.has_listed.load(Ordering::Acquire) && !store.cold.files.are_all_lost()
    }
}

impl Tier for ObjectStorage {
    fn movers(&self) -> usize {
        1
    }

    fn accepts(&self, store: &StoreInner, _file_bytes: u64) -> bool {
        self.is_right_place(store)
    }

    fn frees_space(&self, store: &StoreInner, activity: Activity) -> Result<bool, StoreError> {
        Ok(activity.is_moving && self.is_right_place(store))
    }

    fn why_moves_free_nothing(&self, store: &Store) -> Option<String> {
        full_disk::why_moves_free_nothing(store)
    }

    fn collection_policy(&self) -> Box<dyn CollectionPolicy> {
        Box::new(HalfGarbagePolicy::default())
    }

    fn deleter(&self) -> Box<dyn Task> {
        Box::new(ObjectDeleter::new(self.has_listed.clone()))
    }

    fn delete_due_objects(&self, store: &StoreInner, delay: Duration) -> Result<(), StoreError> {
        while DailyRound::of(store).run(delay)? {}
        Ok(())
    }
}

/// Collects the file for which the decision is [`ColdDecision::Collect`].
#[derive(Default)]
struct HalfGarbagePolicy {
    /// Monotonic time of the next search.
    search_at: Duration,
}

impl CollectionPolicy for HalfGarbagePolicy {
    fn next_job(&mut self, store: &StoreInner, now: Duration) -> Result<Option<Collection>, StoreError> {
        if now < self.search_at {
            return Ok(None);
        }
        let verdicts = live_verdicts(store)?;
        let chosen = verdicts.iter().find(|verdict| verdict.decision == ColdDecision::Collect);
        if chosen.is_none() {
            self.search_at = now + pause_for(verdicts.len(), PAUSE_PER_FILE);
        }
        Ok(chosen.map(|verdict| Collection { files: vec![verdict.file], is_urgent: false }))
    }
}
