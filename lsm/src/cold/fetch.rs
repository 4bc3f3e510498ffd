//! Downloads of records in cold files, many at once, on threads of their own. [`ColdReadAhead`] chooses the records.
//!
//! Invariants
//! 1. A reader never waits for a thread to become free: it does a download that no thread has begun.
//! 2. The threads serve the readers in turn.
//! 3. After a failed request, the threads leave the downloads of this reader alone until one of its own succeeds.
//!
//! [`ColdReadAhead`]: crate::ColdReadAhead

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use kv_vfs::{Executor, Latch, ObjectError, Patience, Step, Worker, WorkerHandle};
use kv_vlog::{LocatedValue, StoredValue};
use parking_lot::Mutex;

use super::access::{self, waiting};
use super::files::{ColdFile, ColdFiles};
use crate::key::Seq;

/// Maximum number of threads of a store. With values of 64 KiB and 30 ms for a request, they get 133 MiB/s.
const THREADS_MAX: usize = 64;
/// Maximum length of a request for several records.
const REQUEST_BYTES_MAX: u64 = 4 << 20;

/// Returns the maximum number of unneeded bytes before a record of this length in a request. So at most a seventh of a
/// request is unneeded.
pub(crate) fn gap_bytes_max(record_bytes: u64) -> u64 {
    record_bytes / 6
}

/// Record of a value in a cold file.
#[derive(Debug)]
pub(crate) struct ColdRecord {
    pub file: Arc<ColdFile>,
    pub located: LocatedValue,
    pub key: Bytes,
    pub seq: Seq,
}

/// One request for records that lie side by side, and later its result.
#[derive(Debug)]
struct Download {
    /// In the order of their offsets.
    records: Vec<ColdRecord>,
    patience: Patience,
    fills_cache: bool,
    state: Mutex<DownloadState>,
}

#[derive(Debug)]
enum DownloadState {
    /// Not running. Has the error of the last attempt, if there was one.
    Due(Option<ObjectError>),
    Running(Arc<Latch>),
    /// The value of each record, until it is taken. Empty if the object is missing, or has wrong bytes.
    Done(Vec<Option<StoredValue>>),
}

impl Download {
    /// Sends the request if it is due. Returns its result, or `None` if it is not due.
    fn run(&self, files: &ColdFiles) -> Option<Result<(), ObjectError>> {
        let ended = Arc::new(Latch::default());
        match &mut *self.state.lock() {
            state @ DownloadState::Due(_) => *state = DownloadState::Running(ended.clone()),
            _ => return None,
        }
        let values = self.values(files);
        let result = values.as_ref().map(drop).map_err(Clone::clone);
        *self.state.lock() = values.map_or_else(|error| DownloadState::Due(Some(error)), DownloadState::Done);
        ended.open();
        Some(result)
    }

    fn values(&self, files: &ColdFiles) -> Result<Vec<Option<StoredValue>>, ObjectError> {
        let Some(first) = self.records.first() else { return Ok(Vec::new()) };
        let start = first.located.range().start;
        let end = self.records.iter().map(|record| record.located.range().end).max().unwrap_or(start);
        let parse = |bytes: &Bytes| {
            let value = |ColdRecord { located, key, seq, .. }: &ColdRecord| {
                let Range { start: from, end: to } = located.range();
                let record = bytes.get((from - start) as usize..(to - start) as usize)?;
                // A slice would keep the bytes of all records in memory.
                let record =
                    if record.len() == bytes.len() { bytes.clone() } else { Bytes::copy_from_slice(record) };
                located.parse(&record, key, *seq).ok().map(Some)
            };
            self.records.iter().map(value).collect()
        };
        files
            .read_records(&first.file, start..end, self.fills_cache, parse)
            .or_else(|error| ObjectError::behind(&error).cloned().map_or(Ok(Vec::new()), Err))
    }
}

/// A record whose download is queued, running or done. The download is cancelled when its last record is dropped.
#[derive(Debug)]
pub(crate) struct QueuedRecord {
    download: Arc<Download>,
    /// Position in the records of the download.
    number: usize,
}

/// The threads of a store. They start when they are first needed.
#[derive(Debug)]
pub(crate) struct DownloadThreads {
    pub files: Arc<ColdFiles>,
    executor: Arc<dyn Executor>,
    threads_max: usize,
    /// Taken before `queues`.
    threads: Mutex<Vec<Arc<dyn WorkerHandle>>>,
    queues: Arc<Mutex<Queues>>,
}

#[derive(Debug, Default)]
struct Queues {
    by_reader: BTreeMap<u64, ReaderQueue>,
    /// Number of readers so far.
    readers: u64,
    /// Reader from which on the next thread looks for a download.
    turn: u64,
    /// Numbers of the threads that wait for a wake.
    idle: BTreeSet<usize>,
    is_stopped: bool,
}

#[derive(Debug, Default)]
struct ReaderQueue {
    due: VecDeque<Weak<Download>>,
    is_paused: bool,
}

impl Queues {
    /// Returns the next download, and its reader.
    fn next(&mut self) -> Option<(u64, Weak<Download>)> {
        let in_turn = self.by_reader.range(self.turn..).chain(self.by_reader.range(..self.turn));
        let reader = in_turn.filter(|(_, queue)| !queue.is_paused && !queue.due.is_empty());
        let reader = reader.map(|(reader, _)| *reader).next()?;
        self.turn = reader + 1;
        Some((reader, self.by_reader.get_mut(&reader)?.due.pop_front()?))
    }
}

impl DownloadThreads {
    /// Without `has_threads`, each reader does its own downloads.
    pub(crate) fn new(files: Arc<ColdFiles>, executor: Arc<dyn Executor>, has_threads: bool) -> Arc<Self> {
        let (threads, queues) = Default::default();
        let threads_max = if has_threads { THREADS_MAX } else { 0 };
        Arc::new(Self { files, executor, threads_max, threads, queues })
    }

    /// Changes the queue of a reader, and wakes or starts a thread for each download in it.
    fn change_queue(&self, reader: u64, change: impl FnOnce(&mut ReaderQueue)) {
        let (mut threads, mut queues) = (self.threads.lock(), self.queues.lock());
        let queue = queues.by_reader.entry(reader).or_default();
        queue.due.retain(|download| download.strong_count() > 0);
        change(queue);
        let needed = if queue.is_paused { 0 } else { queue.due.len() };
        for _ in 0..needed {
            match queues.idle.pop_first().and_then(|number| threads.get(number)) {
                Some(thread) => thread.wake(),
                None if threads.len() == self.threads_max || queues.is_stopped => break,
                None => {
                    let (number, files, queues) = (threads.len(), self.files.clone(), self.queues.clone());
                    let worker = Box::new(Downloader { number, files, queues });
                    threads.push(self.executor.spawn(&format!("reader-cold-{number}"), worker));
                }
            }
        }
    }

    /// Stops the threads. Waits for their requests, so interrupt these first.
    pub(crate) fn stop(&self) {
        self.queues.lock().is_stopped = true;
        let threads = std::mem::take(&mut *self.threads.lock());
        threads.iter().for_each(|thread| thread.wake());
        threads.iter().for_each(|thread| thread.join());
    }
}

/// The downloads of one reader.
#[derive(Debug)]
pub(crate) struct DownloadQueue {
    threads: Arc<DownloadThreads>,
    reader: u64,
    fills_cache: bool,
}

impl DownloadQueue {
    pub(crate) fn new(threads: Arc<DownloadThreads>, fills_cache: bool) -> Self {
        let mut queues = threads.queues.lock();
        queues.readers += 1;
        let reader = queues.readers;
        drop(queues);
        Self { threads, reader, fills_cache }
    }

    pub(crate) fn files(&self) -> &ColdFiles {
        &self.threads.files
    }

    /// Queues records in the order in which the reader needs them. Those that lie side by side share a request.
    pub(crate) fn add(&self, records: Vec<ColdRecord>, patience: Patience) -> Vec<QueuedRecord> {
        let mut queued = BTreeMap::new();
        let mut downloads = BTreeMap::new();
        for group in side_by_side(records) {
            let (positions, records): (Vec<_>, _) = group.into_iter().unzip();
            let state = Mutex::new(DownloadState::Due(None));
            let download = Arc::new(Download { records, patience, fills_cache: self.fills_cache, state });
            downloads.insert(positions.iter().min().copied(), Arc::downgrade(&download));
            for (number, position) in positions.into_iter().enumerate() {
                queued.insert(position, QueuedRecord { download: download.clone(), number });
            }
        }
        self.threads.change_queue(self.reader, |queue| queue.due.extend(downloads.into_values()));
        queued.into_values().collect()
    }

    /// Returns the value of a record, once; `None` if its object is missing, or has wrong bytes. Call it inside
    /// [`waiting`]. After an error, later requests there fail at once.
    pub(crate) fn take(&self, record: &QueuedRecord) -> Result<Option<StoredValue>, ObjectError> {
        let QueuedRecord { download, number } = record;
        // An attempt that has failed before this call is repeated: the outage may be over.
        if download.run(self.files()).transpose()?.is_some() {
            self.threads.change_queue(self.reader, |queue| queue.is_paused = false);
        }
        loop {
            let ended = match &mut *download.state.lock() {
                DownloadState::Running(ended) => ended.clone(),
                DownloadState::Done(values) => return Ok(values.get_mut(*number).and_then(Option::take)),
                DownloadState::Due(error) => {
                    return error.clone().inspect(access::end_waiting).map_or(Ok(None), Err);
                }
            };
            self.threads.executor.wait(&ended);
        }
    }
}

impl Drop for DownloadQueue {
    fn drop(&mut self) {
        self.threads.queues.lock().by_reader.remove(&self.reader);
    }
}

/// Divides records into groups for one request each. Returns each record with its position in `records`.
fn side_by_side(records: Vec<ColdRecord>) -> Vec<Vec<(usize, ColdRecord)>> {
    let mut records: Vec<_> = records.into_iter().enumerate().collect();
    records.sort_by_key(|(_, record)| (record.file.number, record.located.range().start));
    let mut groups: Vec<Vec<(usize, ColdRecord)>> = Vec::new();
    for (position, record) in records {
        let Range { start, end } = record.located.range();
        let has_room = |group: &&mut Vec<(usize, ColdRecord)>| {
            group.first().zip(group.last()).is_some_and(|((_, first), (_, last))| {
                first.file.number == record.file.number
                    && start <= last.located.range().end + gap_bytes_max(end - start)
                    && end <= first.located.range().start + REQUEST_BYTES_MAX
            })
        };
        match groups.last_mut().filter(has_room) {
            Some(group) => group.push((position, record)),
            None => groups.push(vec![(position, record)]),
        }
    }
    groups
}

/// Worker that does queued downloads.
struct Downloader {
    number: usize,
    files: Arc<ColdFiles>,
    queues: Arc<Mutex<Queues>>,
}

impl Worker for Downloader {
    fn step(&mut self) -> Step {
        let (reader, queued) = {
            let mut queues = self.queues.lock();
            if queues.is_stopped {
                return Step::Done;
            }
            let Some(next) = queues.next() else {
                queues.idle.insert(self.number);
                return Step::Idle;
            };
            queues.idle.remove(&self.number);
            next
        };
        if let Some(download) = queued.upgrade()
            && let Some(Err(_)) = waiting(download.patience, || download.run(&self.files))
            && let Some(queue) = self.queues.lock().by_reader.get_mut(&reader)
        {
            queue.is_paused = true;
            queue.due.push_front(queued);
        }
        Step::More
    }
}
