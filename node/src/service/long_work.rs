//! Threads that read long values.

use std::sync::Arc;

use kv_api::KvError;
use kv_lsm::StoreError;
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use super::convert;
use crate::tasks::{self, OwnThread};

/// Limit for parallel reads of long values: half of the processors, so that short reads find a free one.
///
/// They have threads of their own. The allocator keeps about 10 MiB for each thread that has read pieces of a value, and
/// the pool for blocking work would use all its threads in turn.
#[derive(Clone, Debug)]
pub(super) struct LongReads {
    slots: Arc<Semaphore>,
    /// The last used thread comes last.
    idle: Arc<Mutex<Vec<OwnThread>>>,
}

impl Default for LongReads {
    fn default() -> Self {
        let processors = std::thread::available_parallelism().map_or(1, usize::from);
        Self { slots: Arc::new(Semaphore::new(processors.div_ceil(2))), idle: Arc::default() }
    }
}

impl LongReads {
    /// Runs `read` on a separate thread when a slot is free.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        read: impl FnOnce() -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, KvError> {
        // This never fails, because the semaphore is never closed.
        let _slot = self.slots.acquire().await.ok();
        let read = move || {
            yield_processor();
            read()
        };
        let idle = self.idle.lock().pop();
        let Ok(thread) = idle.map_or_else(|| OwnThread::start("long-reads"), Ok) else {
            return convert::read_result(tasks::run_blocking(read).await);
        };
        let ended = thread.run(read).await;
        self.idle.lock().push(thread);
        convert::read_result(ended)
    }
}

/// Yields the processor to short requests that wait. Called before each part of long work, which could
/// otherwise keep the processor for some milliseconds.
pub(super) fn yield_processor() {
    std::thread::yield_now();
}
