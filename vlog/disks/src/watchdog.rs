//! The worker that notices stalled disks, and ends the waits for them. It does no I/O, so it cannot hang.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use kv_vfs::{Latch, Step, Worker, WorkerHandle};

use super::disk::ValueDisk;
use super::environment::DiskEnvironment;
use super::group::DiskGroup;
use super::status::DiskState;
use super::threads::NO_ANSWER;

/// Longest time between two checks.
const INTERVAL_MAX: Duration = Duration::from_millis(250);
/// Time between two checks while the set is being opened.
const OPENING_INTERVAL: Duration = Duration::from_millis(2);

/// Handle of the watchdog of a set.
#[derive(Default)]
pub(super) struct DiskWatchdog {
    is_stopped: AtomicBool,
    worker: OnceLock<Arc<dyn WorkerHandle>>,
}

impl DiskWatchdog {
    /// Starts the worker. It opens `ready` once all disks are probed and listed, but after `stalled_after` at the latest.
    pub(super) fn start(
        environment: &DiskEnvironment,
        group: &Arc<DiskGroup>,
        ready: &Arc<Latch>,
    ) -> Arc<Self> {
        let watchdog = Arc::new(Self::default());
        let worker = WatchdogWorker {
            watchdog: watchdog.clone(),
            group: group.clone(),
            ready: ready.clone(),
            ready_by: group.clock.monotonic() + group.options.stalled_after,
        };
        watchdog.worker.get_or_init(|| environment.executor.spawn("disk-watchdog", Box::new(worker)));
        watchdog
    }

    /// Ends the worker. No caller may wait for a disk any more.
    pub(super) fn stop(&self) {
        self.is_stopped.store(true, Ordering::SeqCst);
        if let Some(worker) = self.worker.get() {
            worker.wake();
        }
    }
}

struct WatchdogWorker {
    watchdog: Arc<DiskWatchdog>,
    group: Arc<DiskGroup>,
    ready: Arc<Latch>,
    ready_by: Duration,
}

impl WatchdogWorker {
    fn check(&self, disk: &ValueDisk) {
        let is_stalled = disk.threads.check();
        let was_stalled = disk.change(|facts| std::mem::replace(&mut facts.is_stalled, is_stalled));
        if was_stalled && !is_stalled {
            disk.request_probe();
        }
        let (state, state_for) = disk.state();
        if state == DiskState::Stalled && state_for >= self.group.options.absent_after {
            let note = format!(
                "{NO_ANSWER}; it is used again when it does. If you replace it, run `kvadmin disk add`"
            );
            disk.threads.discard(Box::new(disk.detach(note)));
        }
    }
}

impl Worker for WatchdogWorker {
    fn step(&mut self) -> Step {
        if self.watchdog.is_stopped.load(Ordering::SeqCst) {
            return Step::Done;
        }
        let group = &self.group;
        group.disks.iter().for_each(|disk| self.check(disk));
        if !self.ready.is_open() {
            if group.clock.monotonic() < self.ready_by
                && !group.disks.iter().all(|disk| disk.facts().is_settled())
            {
                return Step::After(OPENING_INTERVAL);
            }
            self.ready.open();
        }
        Step::After(INTERVAL_MAX.min(group.options.stalled_after / 8))
    }
}
