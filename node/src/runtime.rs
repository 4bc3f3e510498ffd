//! The threads that run the tasks of the program, and its blocking work.

use std::io;
use std::thread::available_parallelism;
use std::time::Duration;

use tokio::runtime::{Builder, Runtime};

use crate::idle_threads;

/// Minimum number of runtime threads. With a single thread, a signal would wait while a request handler
/// computes.
const WORKER_THREADS_MIN: usize = 2;

/// Time after which an idle thread of the blocking pool ends.
///
/// The allocator keeps free memory for each thread, often several MiB. Idle threads get work in turn. So with tokio's
/// default of 10 s, a few requests per second would keep all threads of the largest burst, and their memory.
const IDLE_TIME_MAX: Duration = Duration::from_millis(100);

/// Starts the runtime.
///
/// # Errors
///
/// The system refuses a thread.
pub fn start() -> io::Result<Runtime> {
    let processors = available_parallelism().map_or(WORKER_THREADS_MIN, usize::from);
    Builder::new_multi_thread()
        .worker_threads(processors.max(WORKER_THREADS_MIN))
        .thread_keep_alive(IDLE_TIME_MAX)
        .on_thread_park(|| _ = idle_threads::return_memory_if_due())
        .enable_all()
        .build()
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;
    use std::sync::{Arc, Barrier};
    use std::thread::current;

    use tokio::task::{JoinSet, spawn_blocking};
    use tokio::time::sleep;

    use super::*;

    /// Catches: a light load that keeps the threads of a burst, so that memory rises with each larger burst.
    #[test]
    fn threads_of_a_burst_end_under_a_light_load() {
        const BURST: usize = 40;
        const PAUSE_BETWEEN_REQUESTS: Duration = Duration::from_millis(20);
        start().unwrap().block_on(async {
            let all_running = Arc::new(Barrier::new(BURST));
            let mut burst = JoinSet::new();
            for _ in 0..BURST {
                let all_running = all_running.clone();
                burst.spawn_blocking(move || {
                    all_running.wait();
                    current().id()
                });
            }
            let of_the_burst: HashSet<_> = burst.join_all().await.into_iter().collect();

            let mut used_later = HashSet::new();
            for _ in 0..BURST {
                sleep(PAUSE_BETWEEN_REQUESTS).await;
                used_later.insert(spawn_blocking(|| current().id()).await.unwrap());
            }
            let kept = used_later.intersection(&of_the_burst).count();
            assert!(kept < BURST / 2, "{kept} threads of the burst still get work");
        });
    }
}
