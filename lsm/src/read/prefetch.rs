//! Reads values ahead: short ones from the page cache immediately, the others with a few threads. The threads
//! start when they are first needed. If no thread has begun to read a value that a caller needs, the caller
//! reads it. So a caller never waits for a thread to become free.

use std::collections::VecDeque;
use std::io::ErrorKind;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use kv_vfs::{Executor, Latch, Step, Worker, WorkerHandle, without_waiting};
use kv_vlog::LocatedValue;
use parking_lot::Mutex;

use super::item::{Found, ScanItem};
use super::values::{ReadFor, ValueLoader};
use crate::cold::fetch::DownloadThreads;
use crate::cold::files::ColdFiles;
use crate::error::StoreError;
use crate::key::InternalValue;

/// Maximum length of a record that the caller reads if the page cache has it. To pass such a read to another
/// thread and back takes longer than the read.
const SHORT_BYTES_MAX: u32 = 16 << 10;
/// After this many reads of short values from the page cache, the next ones are not read ahead. Values that
/// share a read count once.
const IN_MEMORY_MIN: u32 = 16;

/// Threads that read values ahead, and their queue.
pub(crate) struct ValuePrefetcher {
    pub values: Arc<ValueLoader>,
    /// Threads for cold values, so that no local value waits behind them.
    pub downloads: Arc<DownloadThreads>,
    executor: Arc<dyn Executor>,
    threads: usize,
    queue: Arc<Queue>,
    workers: OnceLock<Vec<Arc<dyn WorkerHandle>>>,
    /// Number of queued reads so far. Each read wakes the next worker in turn.
    turn: AtomicUsize,
}

#[derive(Default)]
struct Queue {
    /// Queued reads. A read that its caller has dropped cannot be upgraded, and is skipped.
    waiting: Mutex<VecDeque<Weak<PrefetchedValue>>>,
    stopping: AtomicBool,
}

/// A read of a value, and later its result. Its `item` keeps the value from being deleted.
pub(crate) struct PrefetchedValue {
    item: ScanItem,
    read_for: ReadFor,
    /// File and offset of the value. `None` if they are found when the value is read.
    located: Option<LocatedValue>,
    state: Mutex<State>,
    done: Latch,
}

enum State {
    Waiting,
    Reading,
    Done(Result<Found, StoreError>),
    Taken,
}

impl ValuePrefetcher {
    pub(crate) fn new(
        values: Arc<ValueLoader>,
        cold: Arc<ColdFiles>,
        executor: Arc<dyn Executor>,
        threads: usize,
    ) -> Arc<Self> {
        let (queue, workers) = (Arc::default(), OnceLock::new());
        let downloads = DownloadThreads::new(cold, executor.clone(), threads > 0);
        Arc::new(Self { values, downloads, executor, threads, queue, workers, turn: AtomicUsize::new(0) })
    }

    /// Reads short values now if the page cache has them, and queues the reads of the others. Neighbouring
    /// values are read with one read. `None` for a value that is stored with its key, and for all if no threads
    /// run. The caller should need the values in the order of `items`.
    pub(crate) fn start(&self, items: &[&ScanItem], read_for: ReadFor) -> Vec<Option<Arc<PrefetchedValue>>> {
        if self.threads == 0 || self.queue.stopping.load(Ordering::Acquire) {
            return vec![None; items.len()];
        }
        // Number of reads of short values that the page cache has served. `None` after one that it has not.
        let mut in_memory = Some(0);
        let mut last: Option<LocatedValue> = None;
        let start = |(item, located): (&&ScanItem, Option<LocatedValue>)| {
            // A joined value may be too long for one read.
            let (InternalValue::Pointer(at, _), None) = (&item.slot, item.parts()) else { return None };
            let is_short = at.length <= SHORT_BYTES_MAX;
            let (item, state, done) = ((*item).clone(), Mutex::new(State::Waiting), Latch::default());
            let read = Arc::new(PrefetchedValue { item, read_for, located, state, done });
            let pair = read.located.as_ref().zip(last.as_ref());
            if pair.is_some_and(|(value, last)| value.shares_read_with(last)) {
                // The read of the last value also gets this one. The caller takes it from there.
                return Some(read);
            }
            last.clone_from(&read.located);
            match in_memory.filter(|_| is_short) {
                // The others are probably there, too: the caller reads them when it needs them.
                Some(IN_MEMORY_MIN) => {}
                Some(count) if read.run_in_memory(&self.values) => in_memory = Some(count + 1),
                Some(_) => {
                    in_memory = None;
                    self.queue(&read);
                }
                None => self.queue(&read),
            }
            Some(read)
        };
        items.iter().zip(self.values.locate(items)).map(start).collect()
    }

    fn queue(&self, read: &Arc<PrefetchedValue>) {
        self.queue.waiting.lock().push_back(Arc::downgrade(read));
        let workers = self.workers.get_or_init(|| self.spawn());
        let turn = self.turn.fetch_add(1, Ordering::Relaxed);
        if let Some(worker) = workers.get(turn % workers.len().max(1)) {
            worker.wake();
        }
    }

    /// Returns the value of a read that [`ValuePrefetcher::start`] has returned. If no thread has begun to read
    /// the value, this thread reads it.
    pub(crate) fn take(&self, read: &PrefetchedValue) -> Result<Found, StoreError> {
        read.run(&self.values);
        self.executor.wait(&read.done);
        let state = std::mem::replace(&mut *read.state.lock(), State::Taken);
        match state {
            State::Done(found) if !found.as_ref().is_err_and(StoreError::needs_object_store) => found,
            // An earlier call has taken the value, or it is cold: only the caller may wait for the object store.
            _ => self.values.read_item(&read.item, None, read.read_for),
        }
    }

    /// Stops the threads. Callers read the remaining values themselves.
    pub(crate) fn stop(&self) {
        self.queue.stopping.store(true, Ordering::Release);
        self.downloads.stop();
        for worker in self.workers.get().into_iter().flatten() {
            worker.wake();
            worker.join();
        }
    }

    fn spawn(&self) -> Vec<Arc<dyn WorkerHandle>> {
        let worker = || Box::new(Reader { values: self.values.clone(), queue: self.queue.clone() });
        (0..self.threads).map(|n| self.executor.spawn(&format!("reader-{n}"), worker())).collect()
    }
}

impl PrefetchedValue {
    /// Reads the value, unless this would have to wait for the disk. Returns false if it would.
    fn run_in_memory(&self, values: &ValueLoader) -> bool {
        let found = without_waiting(|| self.read(values));
        let must_wait = matches!(&found, Err(StoreError::Io(error)) if error.kind() == ErrorKind::WouldBlock);
        if !must_wait {
            self.finish(found);
        }
        !must_wait
    }

    /// Reads the value, unless another thread has already begun to.
    fn run(&self, values: &ValueLoader) {
        {
            let mut state = self.state.lock();
            if !matches!(*state, State::Waiting) {
                return;
            }
            *state = State::Reading;
        }
        self.finish(self.read(values));
    }

    fn read(&self, values: &ValueLoader) -> Result<Found, StoreError> {
        let (key, ScanItem { revision, slot: value, .. }) = (&self.item.stored_key(), &self.item);
        values.read_with(
            key,
            (*revision, value, self.item.metadata()),
            None,
            self.read_for,
            self.located.as_ref(),
        )
    }

    fn finish(&self, found: Result<Found, StoreError>) {
        *self.state.lock() = State::Done(found);
        self.done.open();
    }
}

/// Worker that reads queued values.
struct Reader {
    values: Arc<ValueLoader>,
    queue: Arc<Queue>,
}

impl Worker for Reader {
    fn step(&mut self) -> Step {
        if self.queue.stopping.load(Ordering::Acquire) {
            return Step::Done;
        }
        let next = self.queue.waiting.lock().pop_front();
        match next {
            Some(read) => {
                if let Some(read) = read.upgrade() {
                    read.run(&self.values);
                }
                Step::More
            }
            None => Step::Idle,
        }
    }
}

impl std::fmt::Debug for ValuePrefetcher {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ValuePrefetcher").field("threads", &self.threads).finish_non_exhaustive()
    }
}
