//! Keeps the newest entries in memory for a reader that has not got them yet.

use std::sync::Arc;

use crate::Vlog;
use crate::write::queue::LogShared;

/// Position of a reader that passes through the log, such as the stream to a follower. Until it is dropped,
/// [`Vlog::uncache`] spares the entries from there on. The limit of the cache still holds.
pub struct TailHold {
    shared: Arc<LogShared>,
    next: u64,
}

impl TailHold {
    /// Holds the entries from index `next` on.
    #[must_use]
    pub fn new(log: &Vlog, next: u64) -> Self {
        log.shared.inner.lock().tail.hold(next);
        Self { shared: log.shared.clone(), next }
    }
}

impl Drop for TailHold {
    fn drop(&mut self) {
        let mut inner = self.shared.inner.lock();
        let durable_next = inner.durable_next;
        inner.tail.release(self.next, durable_next);
    }
}

impl std::fmt::Debug for TailHold {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("TailHold").field("next", &self.next).finish_non_exhaustive()
    }
}
