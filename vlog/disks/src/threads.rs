//! The threads of one disk, and their queue. A caller waits for a latch, which the watchdog opens if the disk does not.
//!
//! Even closing a file may hang. So the work of a call is dropped on a thread of the disk, also if the call was cancelled.

use std::collections::{BTreeMap, VecDeque};
use std::io::{self, ErrorKind};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use kv_vfs::{Clock, Executor, Latch, Patience, Step, Worker, WorkerHandle};
use parking_lot::Mutex;

use super::environment::DiskEnvironment;
use super::options::DiskSetOptions;

/// Maximum number of calls that wait for a thread.
const QUEUE_CALLS_MAX: usize = 256;
/// Time for which a caller waits for the listing of another home.
const LISTING_TIME_MAX: Duration = Duration::from_secs(600);

/// Reason why calls fail on a stalled disk.
pub(super) const NO_ANSWER: &str = "the disk does not answer";
const CLOSED: &str = "the store is being closed";

/// Kind of a call. It decides how long the call may take.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DiskWork {
    /// Stalls the disk after `stalled_after`, unless other reads end meanwhile.
    Read(Patience),
    /// Like a read, but its end proves nothing: the kernel may answer from its caches.
    Probe,
    /// Write, sync, or long read. Stalls the disk after `absent_after`.
    Slow,
    /// Never stalls the disk.
    Listing,
    /// A probe that also runs after [`DiskThreads::close`].
    Release,
}

type DiskJob = Box<dyn FnOnce() + Send>;

#[derive(Debug)]
struct DiskCall {
    work: DiskWork,
    began: Duration,
    /// False if no caller waits, and the job must run in any case.
    has_caller: bool,
    ended: Latch,
    refusal: OnceLock<&'static str>,
}

impl DiskCall {
    fn cancel(&self, why: &'static str) {
        if self.has_caller && self.refusal.set(why).is_ok() {
            self.ended.open();
        }
    }
}

#[derive(Default)]
struct DiskQueue {
    waiting: VecDeque<(Arc<DiskCall>, DiskJob)>,
    /// Calls by the number of their thread.
    running: BTreeMap<u64, Arc<DiskCall>>,
    /// Threads by number. One that is not here ends.
    threads: BTreeMap<u64, Arc<dyn WorkerHandle>>,
    /// Threads that wait for a wake. The last one has the warmest caches.
    idle: Vec<u64>,
    started_threads: u64,
    last_read_end: Duration,
    is_stalled: bool,
    is_closed: bool,
}

impl DiskQueue {
    fn calls(&self) -> impl Iterator<Item = &Arc<DiskCall>> {
        self.running.values().chain(self.waiting.iter().map(|(call, _)| call))
    }

    fn wake_idle(&mut self) -> bool {
        let thread = self.idle.pop().and_then(|number| self.threads.get(&number));
        thread.inspect(|thread| thread.wake()).is_some()
    }
}

/// The threads of a disk. They start when they are first needed.
pub(super) struct DiskThreads {
    /// `None`: calls run on the caller's thread.
    executor: Option<Arc<dyn Executor>>,
    clock: Arc<dyn Clock>,
    threads_max: usize,
    stalled_after: Duration,
    absent_after: Duration,
    queue: Mutex<DiskQueue>,
}

impl DiskThreads {
    pub(super) fn new(environment: &DiskEnvironment, options: &DiskSetOptions) -> Arc<Self> {
        Arc::new(Self {
            executor: (options.threads > 0).then(|| environment.executor.clone()),
            clock: environment.clock.clone(),
            // A listing takes one thread for minutes.
            threads_max: options.threads.max(2),
            stalled_after: options.stalled_after,
            absent_after: options.absent_after,
            queue: Mutex::default(),
        })
    }

    /// Runs `job`, and waits for it. If the wait fails, the job may still run.
    pub(super) fn call(self: &Arc<Self>, work: DiskWork, job: DiskJob) -> io::Result<()> {
        let refused = |why: &str| Err(io::Error::new(ErrorKind::TimedOut, why));
        let mut queue = self.queue.lock();
        if queue.is_closed && work != DiskWork::Release {
            return refused(CLOSED);
        }
        let Some(executor) = &self.executor else {
            drop(queue);
            job();
            return Ok(());
        };
        if queue.is_stalled {
            return refused(NO_ANSWER);
        }
        if queue.waiting.len() >= QUEUE_CALLS_MAX {
            return refused("too many calls wait for the disk");
        }
        let call = self.new_call(work, true);
        self.enqueue(&**executor, &mut queue, call.clone(), job);
        drop(queue);
        executor.wait(&call.ended);
        call.refusal.get().map_or(Ok(()), |why| refused(why))
    }

    /// Runs `job` as soon as the disk allows it, and does not wait. The callers bound the number of such jobs.
    pub(super) fn post(self: &Arc<Self>, work: DiskWork, job: DiskJob) {
        match &self.executor {
            Some(executor) => {
                self.enqueue(&**executor, &mut self.queue.lock(), self.new_call(work, false), job)
            }
            None => job(),
        }
    }

    /// Drops open files on a thread of their own, because all threads of the disk may hang.
    pub(super) fn discard(&self, files: Box<dyn Send>) {
        if let Some(executor) = &self.executor {
            executor.spawn("disk-close", Box::new(FileCloser { _files: files }));
        }
    }

    /// Returns true if a further call would wait for a thread.
    pub(super) fn are_busy(&self) -> bool {
        let queue = self.queue.lock();
        queue.running.len() + queue.waiting.len() >= self.threads_max
    }

    fn new_call(&self, work: DiskWork, has_caller: bool) -> Arc<DiskCall> {
        let began = self.clock.monotonic();
        Arc::new(DiskCall { work, began, has_caller, ended: Latch::default(), refusal: OnceLock::new() })
    }

    fn enqueue(
        self: &Arc<Self>,
        executor: &dyn Executor,
        queue: &mut DiskQueue,
        call: Arc<DiskCall>,
        job: DiskJob,
    ) {
        queue.waiting.push_back((call, job));
        if !queue.wake_idle() && queue.threads.len() < self.threads_max {
            queue.started_threads += 1;
            let number = queue.started_threads;
            let worker = Box::new(DiskThread { number, threads: self.clone() });
            queue.threads.insert(number, executor.spawn("disk-io", worker));
        }
    }

    /// Cancels the calls that are overdue. Returns true if the disk is stalled.
    pub(super) fn check(&self) -> bool {
        let mut queue = self.queue.lock();
        let now = self.clock.monotonic();
        let is_overdue = |call: &Arc<DiskCall>| {
            let age = now.saturating_sub(call.began);
            match call.work {
                DiskWork::Read(_) | DiskWork::Probe | DiskWork::Release => age >= self.stalled_after,
                DiskWork::Slow => age >= self.absent_after,
                DiskWork::Listing => false,
            }
        };
        queue.is_stalled = if queue.is_stalled {
            queue.running.values().any(is_overdue)
        } else {
            let mut waiting = queue.waiting.iter().map(|(call, _)| call).filter(|call| !call.ended.is_open());
            now.saturating_sub(queue.last_read_end) >= self.stalled_after
                && (queue.running.values().any(is_overdue) || waiting.any(is_overdue))
        };
        for call in queue.calls() {
            if queue.is_stalled || now.saturating_sub(call.began) >= self.time_max(call.work) {
                call.cancel(NO_ANSWER);
            }
        }
        queue.is_stalled
    }

    /// Returns the time after which a call fails although other reads end.
    fn time_max(&self, work: DiskWork) -> Duration {
        match work {
            DiskWork::Read(patience) => patience.duration(),
            DiskWork::Probe | DiskWork::Release => Patience::Client.duration(),
            DiskWork::Slow => self.absent_after,
            DiskWork::Listing => LISTING_TIME_MAX,
        }
    }

    /// Makes the calls that wait now fail.
    pub(super) fn interrupt(&self) {
        self.queue.lock().calls().for_each(|call| call.cancel(CLOSED));
    }

    /// Forgets the threads if the disk is stalled, so that a new disk at its path gets new ones. Returns true if it was.
    pub(super) fn replace_if_stalled(&self) -> bool {
        let mut queue = self.queue.lock();
        if !std::mem::take(&mut queue.is_stalled) {
            return false;
        }
        while queue.wake_idle() {}
        queue.threads.clear();
        queue.running.clear();
        let jobs = std::mem::take(&mut queue.waiting);
        drop(queue);
        self.discard(Box::new(jobs));
        true
    }

    /// Fails all calls, now and later. Each thread ends once the queue is empty.
    pub(super) fn close(&self) {
        let mut queue = self.queue.lock();
        queue.is_closed = true;
        queue.calls().for_each(|call| call.cancel(CLOSED));
        while queue.wake_idle() {}
    }
}

/// Worker that runs the calls of one disk.
struct DiskThread {
    number: u64,
    threads: Arc<DiskThreads>,
}

impl Worker for DiskThread {
    fn step(&mut self) -> Step {
        let mut queue = self.threads.queue.lock();
        if !queue.threads.contains_key(&self.number) {
            return Step::Done;
        }
        // An executor may step a worker without a wake.
        queue.idle.retain(|number| *number != self.number);
        let Some((call, job)) = queue.waiting.pop_front() else {
            if queue.is_closed {
                queue.threads.remove(&self.number);
                return Step::Done;
            }
            queue.idle.push(self.number);
            return Step::Idle;
        };
        queue.running.insert(self.number, call.clone());
        drop(queue);
        let is_wanted = !call.ended.is_open();
        if is_wanted {
            job()
        } else {
            drop(job)
        }
        let mut queue = self.threads.queue.lock();
        queue.running.remove(&self.number);
        if is_wanted && matches!(call.work, DiskWork::Read(_)) {
            queue.last_read_end = self.threads.clock.monotonic();
        }
        drop(queue);
        call.ended.open();
        Step::More
    }
}

/// Worker that ends at once, and so drops its files.
struct FileCloser {
    _files: Box<dyn Send>,
}

impl Worker for FileCloser {
    fn step(&mut self) -> Step {
        Step::Done
    }
}
