//! Keeps the tables as they are while a transfer copies their pointers.

use std::sync::{Arc, Weak};

use kv_vfs::{Latch, planted_bug};
use kv_vlog::Position;

use crate::error::StoreError;
use crate::store::{Store, StoreInner};

/// While this exists, no compaction begins but the repair of a table. A compaction would drop and rewrite pointers.
///
/// The pause also ends when an entry is applied: the store then follows the log again, and must not stall its writes.
#[derive(Debug)]
pub(crate) struct CompactionPause {
    store: Weak<StoreInner>,
    applied: Option<Arc<Option<Position>>>,
}

impl CompactionPause {
    /// Cancels the running compactions, and waits for their end.
    pub(crate) fn begin(store: &Store) -> Result<Self, StoreError> {
        let (shared, applied) = (&store.shared, Arc::new(store.applied()));
        if !planted_bug::is("compaction during the pass of a transfer") {
            shared.compactions.lock().pause(&applied);
        }
        let pause = Self { store: Arc::downgrade(shared), applied: Some(applied) };
        loop {
            // Register the latch before the check: a compaction that ends in between then opens it.
            let latch = Arc::new(Latch::default());
            shared.waiters.lock().push(latch.clone());
            shared.running.check()?;
            let compactions = shared.compactions.lock();
            if !compactions.is_busy() || !compactions.is_paused(store.applied()) {
                return Ok(pause);
            }
            drop(compactions);
            shared.wake_compactors();
            store.executor.wait(&latch);
        }
    }
}

impl Drop for CompactionPause {
    fn drop(&mut self) {
        self.applied = None;
        if let Some(store) = self.store.upgrade() {
            store.wake_compactors();
        }
    }
}
