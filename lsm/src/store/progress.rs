//! Progress of long work, for operators.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

/// Long work that is in progress. [`Store::running_work`](crate::Store::running_work) lists it until it is dropped.
#[derive(Debug, Default)]
pub struct WorkProgress {
    /// Kind of the work, for people: `flush`, `compaction`, ...
    pub kind: String,
    /// Time of its start, in ms since 1970.
    pub started_ms: u64,
    /// Estimate of all its bytes.
    pub total_bytes: u64,
    done_bytes: AtomicU64,
}

impl WorkProgress {
    /// Counts bytes as done.
    pub fn advance(&self, bytes: u64) {
        self.done_bytes.fetch_add(bytes, Relaxed);
    }

    /// Counts `done` of `all` equal steps as done.
    pub(crate) fn advance_by_share(&self, done: u64, all: u64) {
        self.advance((self.total_bytes as f64 * done as f64 / all.max(1) as f64) as u64);
    }

    /// Returns the bytes that are done; at most `total_bytes`.
    #[must_use]
    pub fn done_bytes(&self) -> u64 {
        self.done_bytes.load(Relaxed).min(self.total_bytes)
    }
}

/// Work that has begun, oldest first.
#[derive(Default)]
pub(crate) struct WorkList(Mutex<Vec<Weak<WorkProgress>>>);

impl WorkList {
    pub(super) fn begin(&self, kind: &str, started_ms: u64, total_bytes: u64) -> Arc<WorkProgress> {
        let progress =
            Arc::new(WorkProgress { kind: kind.to_owned(), started_ms, total_bytes, done_bytes: 0.into() });
        let mut list = self.0.lock();
        list.retain(|work| work.strong_count() > 0);
        list.push(Arc::downgrade(&progress));
        progress
    }

    pub(super) fn running(&self) -> Vec<Arc<WorkProgress>> {
        self.0.lock().iter().filter_map(Weak::upgrade).collect()
    }
}
