//! Threads that pause return their unused memory.
//!
//! The allocator keeps empty pages for each thread. Without this, each thread would keep what its largest job needed, and the
//! memory of a node would rise for weeks.

use std::cell::Cell;
use std::sync::Arc;
use std::time::{Duration, Instant};

use kv_vfs::{Executor, Latch, Step, ThreadExecutor, Worker, WorkerHandle};

use crate::allocator;

/// Minimum time between two returns of one thread. A busy thread gets the pages again at once.
const RETURN_INTERVAL: Duration = Duration::from_secs(5);

thread_local! {
    static LAST_RETURN: Cell<Option<Instant>> = const { Cell::new(None) };
}

/// Returns the unused memory of the calling thread. If that is not due yet, returns the time until it is.
pub(crate) fn return_memory_if_due() -> Option<Duration> {
    let wait = LAST_RETURN.get().and_then(|last| RETURN_INTERVAL.checked_sub(last.elapsed()));
    if wait.is_none() {
        allocator::return_memory_of_thread();
        LAST_RETURN.set(Some(Instant::now()));
    }
    wait
}

/// A [`ThreadExecutor`] whose threads return their unused memory after their work.
#[derive(Debug)]
pub(crate) struct ThriftyExecutor;

impl Executor for ThriftyExecutor {
    fn spawn(&self, name: &str, worker: Box<dyn Worker>) -> Arc<dyn WorkerHandle> {
        ThreadExecutor.spawn(name, Box::new(ThriftyWorker(worker)))
    }

    fn wait(&self, gate: &Latch) {
        ThreadExecutor.wait(gate);
    }
}

struct ThriftyWorker(Box<dyn Worker>);

impl Worker for ThriftyWorker {
    fn step(&mut self) -> Step {
        let step = self.0.step();
        let is_long_pause = match step {
            Step::More | Step::Done => return step,
            Step::Idle => true,
            Step::After(pause) => pause > RETURN_INTERVAL,
        };
        // To the worker, the earlier step is like a wake.
        return_memory_if_due().filter(|_| is_long_pause).map_or(step, Step::After)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Always(Step);

    impl Worker for Always {
        fn step(&mut self) -> Step {
            self.0
        }
    }

    /// Catches: a worker that sleeps on the memory of its last job; one that never sleeps, or whose short pauses change.
    #[test]
    fn a_worker_sleeps_only_after_its_memory_is_returned() {
        let step = |of_worker| ThriftyWorker(Box::new(Always(of_worker))).step();
        let soon = Step::After(RETURN_INTERVAL);
        LAST_RETURN.set(None);
        assert_eq!(step(Step::Idle), Step::Idle);
        for long in [Step::Idle, Step::After(RETURN_INTERVAL * 2)] {
            assert!(matches!(step(long), Step::After(wait) if wait <= RETURN_INTERVAL));
        }
        assert_eq!([Step::More, soon, Step::Done].map(step), [Step::More, soon, Step::Done]);
        LAST_RETURN.set(Instant::now().checked_sub(RETURN_INTERVAL * 2));
        assert_eq!(step(Step::Idle), Step::Idle);
    }
}
