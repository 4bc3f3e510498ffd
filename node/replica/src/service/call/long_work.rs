//! Threads that read or compress long values.

use kv_api::KvError;
use kv_api::blocking::run_blocking;
use kv_lsm::StoreError;
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use crate::service::errors::read_result;
use crate::tasks::OwnThread;

/// Limit for parallel work of one kind on long values: half of the processors, so that short requests find a free one.
///
/// It has threads of its own. The allocator keeps about 10 MiB for each thread that has handled pieces of a value, and
/// the pool for blocking work would use all its threads in turn.
#[derive(Debug)]
pub(crate) struct LongWork {
    slots: Semaphore,
    /// The last used thread comes last.
    idle: Mutex<Vec<OwnThread>>,
}

impl Default for LongWork {
    fn default() -> Self {
        let processors = std::thread::available_parallelism().map_or(1, usize::from);
        Self { slots: Semaphore::new(processors.div_ceil(2)), idle: Mutex::default() }
    }
}

impl LongWork {
    /// Runs `work` on a separate thread when a slot is free.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, KvError> {
        // This never fails, because the semaphore is never closed.
        let _slot = self.slots.acquire().await.ok();
        let work = move || {
            yield_processor();
            work()
        };
        let idle = self.idle.lock().pop();
        let Ok(thread) = idle.map_or_else(|| OwnThread::start("long-values"), Ok) else {
            return read_result(run_blocking(work).await);
        };
        let ended = thread.run(work).await;
        self.idle.lock().push(thread);
        read_result(ended)
    }
}

/// Yields the processor to short requests that wait. Called before each part of long work, which could
/// otherwise keep the processor for some milliseconds.
pub(crate) fn yield_processor() {
    std::thread::yield_now();
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Catches: memory that grows with the length of a value, because its pieces visit more and more threads.
    #[tokio::test(flavor = "multi_thread")]
    async fn one_piece_after_the_other_uses_one_thread() {
        let (work, mut threads) = (LongWork::default(), Vec::new());
        for _ in 0..20 {
            threads.push(work.run(|| Ok(std::thread::current())).await.unwrap());
        }
        assert!(threads.iter().all(|thread| thread.id() == threads[0].id()));
        assert_eq!(threads[0].name(), Some("long-values"));
    }
}
