//! Runs the engine's workers as tasks of the only thread. Before each step, a task waits for the time that a
//! disk would take.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use kv_vfs::{Executor, Latch, Step, Worker, WorkerHandle};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use crate::machine;
use crate::rng::Rng;

/// Maximum number of steps of each worker during a blocking wait. A longer wait counts as a deadlock.
const PASSES_MAX: usize = 10_000;

/// Range of the time that one step of a node's workers takes. Clones share it.
#[derive(Clone, Debug)]
pub struct StepTime {
    min_ms: Arc<AtomicU64>,
    max_ms: Arc<AtomicU64>,
}

impl StepTime {
    /// Returns the range for a healthy disk.
    pub fn quick() -> Self {
        let time = Self { min_ms: Arc::default(), max_ms: Arc::default() };
        time.set_quick();
        time
    }

    /// Sets the range for a healthy disk.
    pub fn set_quick(&self) {
        self.set(0, 3);
    }

    /// Sets the range for all later steps.
    pub fn set(&self, min_ms: u64, max_ms: u64) {
        self.min_ms.store(min_ms, Ordering::Relaxed);
        self.max_ms.store(max_ms, Ordering::Relaxed);
    }

    fn of_next_step(&self, rng: &Rng) -> Duration {
        let (min, max) = (self.min_ms.load(Ordering::Relaxed), self.max_ms.load(Ordering::Relaxed));
        rng.millis(min..max.max(min) + 1)
    }
}

/// Starts the workers of one node.
#[derive(Debug)]
pub struct TaskExecutor {
    workers: Arc<Workers>,
    rng: Rng,
    step_time: StepTime,
}

/// Workers of one node.
#[derive(Debug, Default)]
struct Workers {
    slots: Mutex<Vec<Arc<Slot>>>,
}

struct Slot {
    name: String,
    /// `None` during a step, and after the last one.
    worker: Mutex<Option<Box<dyn Worker>>>,
    woken: Notify,
    done: AtomicBool,
}

impl TaskExecutor {
    /// Returns an executor without workers.
    pub fn new(rng: Rng, step_time: StepTime) -> Self {
        Self { workers: Arc::default(), rng, step_time }
    }
}

impl Workers {
    /// Steps all workers in turn until `is_done` returns true. Advances the simulated time only when no worker
    /// can continue before its timer expires.
    fn drive(&self, what: &str, is_done: impl Fn() -> bool) {
        for _ in 0..PASSES_MAX {
            let (slots, mut steps) = (self.slots.lock().clone(), Vec::new());
            for slot in slots {
                if is_done() {
                    return;
                }
                steps.push(slot.step());
            }
            let timers =
                steps.iter().filter_map(|step| if let Step::After(time) = step { Some(*time) } else { None });
            let can_continue = steps.contains(&Step::More);
            if !can_continue && let Some(time) = timers.min() {
                machine::advance(time);
            }
        }
        panic!("waited for {what} in vain: {:?}", self.slots.lock());
    }
}

impl Executor for TaskExecutor {
    fn spawn(&self, name: &str, worker: Box<dyn Worker>) -> Arc<dyn WorkerHandle> {
        let slot = Arc::new(Slot {
            name: name.into(),
            worker: Mutex::new(Some(worker)),
            woken: Notify::new(),
            done: AtomicBool::new(false),
        });
        self.workers.slots.lock().push(slot.clone());
        tokio::spawn(run(slot.clone(), self.rng.clone(), self.step_time.clone()));
        Arc::new(TaskWake { slot, workers: Arc::downgrade(&self.workers) })
    }

    /// Steps the workers during the wait, because it blocks the only thread.
    fn wait(&self, gate: &Latch) {
        self.workers.drive("a gate", || gate.is_open());
    }
}

async fn run(slot: Arc<Slot>, rng: Rng, step_time: StepTime) {
    loop {
        sleep(step_time.of_next_step(&rng)).await;
        match slot.step() {
            Step::More => {}
            Step::Idle => slot.woken.notified().await,
            Step::After(time) => drop(timeout(time, slot.woken.notified()).await),
            Step::Done => return,
        }
    }
}

impl Slot {
    fn step(&self) -> Step {
        let Some(mut worker) = self.worker.lock().take() else {
            // The worker is done, or its current step has called `wait`, which steps all workers.
            return if self.done.load(Ordering::Relaxed) { Step::Done } else { Step::Idle };
        };
        let step = worker.step();
        if step == Step::Done {
            self.done.store(true, Ordering::Relaxed);
        } else {
            *self.worker.lock() = Some(worker);
        }
        step
    }
}

impl std::fmt::Debug for Slot {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Slot").field("name", &self.name).field("done", &self.done).finish_non_exhaustive()
    }
}

#[derive(Debug)]
struct TaskWake {
    slot: Arc<Slot>,
    workers: Weak<Workers>,
}

impl WorkerHandle for TaskWake {
    fn wake(&self) {
        self.slot.woken.notify_one();
    }

    /// Steps all workers, because this one may wait for others before it ends.
    fn join(&self) {
        if let Some(workers) = self.workers.upgrade() {
            workers.drive("the end of a worker", || self.slot.done.load(Ordering::Relaxed));
        }
    }
}
