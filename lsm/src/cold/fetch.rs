//! Downloads of records in cold files, many at once, on threads of their own. [`ColdReadAhead`] chooses the records.
//!
//! Invariants
//! 1. A reader never waits for a thread to become free: it does a download that no thread has begun.
//! 2. The threads serve the readers in turn.
//! 3. After a failed request, the threads leave the downloads of this reader alone until one of its own succeeds.
//! 4. A thread begins a download only if the link has room for it ([`LinkLoad`]).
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
use super::link::{LinkLoad, LinkShare, TARGET};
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
    /// Returns the bytes of the file that the request gets.
    fn range(&self) -> Range<u64> {
        let start = self.records.first().map_or(0, |first| first.located.range().start);
        start..self.records.iter().map(|record| record.located.range().end).max().unwrap_or(start)
    }

    fn bytes(&self) -> u64 {
        self.range().end - self.range().start
    }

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
        let Range { start, end } = self.range();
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
    queues: Mutex<Queues>,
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
    link: LinkLoad,
    is_stopped: bool,
}

#[derive(Debug, Default)]
struct ReaderQueue {
    due: VecDeque<Weak<Download>>,
    is_paused: bool,
}

impl Queues {
    /// Returns the next download that may begin, with its reader and its share of the link.
    fn next(&mut self) -> Option<(u64, Arc<Download>, LinkShare)> {
        while !self.link.is_full() {
            let in_turn = self.by_reader.range(self.turn..).chain(self.by_reader.range(..self.turn));
            let reader = in_turn.filter(|(_, queue)| !queue.is_paused && !queue.due.is_empty());
            let reader = reader.map(|(reader, _)| *reader).next()?;
            self.turn = reader + 1;
            if let Some(download) = self.by_reader.get_mut(&reader)?.due.pop_front()?.upgrade() {
                let share = self.link.begin(download.bytes());
                return Some((reader, download, share));
            }
        }
        None
    }
}

impl DownloadThreads {
    /// Without `has_threads`, each reader does its own downloads.
    pub(crate) fn new(files: Arc<ColdFiles>, executor: Arc<dyn Executor>, has_threads: bool) -> Arc<Self> {
        let (threads, queues) = Default::default();
        let threads_max = if has_threads { THREADS_MAX } else { 0 };
        Arc::new(Self { files, executor, threads_max, threads, queues })
    }

    /// Changes the queue of a reader.
    fn change_queue(self: &Arc<Self>, reader: u64, change: impl FnOnce(&mut ReaderQueue)) {
        let mut queues = self.queues.lock();
        let queue = queues.by_reader.entry(reader).or_default();
        queue.due.retain(|download| download.strong_count() > 0);
        change(queue);
        drop(queues);
        self.wake_one();
    }

    /// Wakes or starts a thread if a download may begin. That thread does the same for the next one.
    fn wake_one(self: &Arc<Self>) {
        let (mut threads, mut queues) = (self.threads.lock(), self.queues.lock());
        let has_work = |queue: &ReaderQueue| !queue.is_paused && !queue.due.is_empty();
        if queues.is_stopped || queues.link.is_full() || !queues.by_reader.values().any(has_work) {
            return;
        }
        match queues.idle.pop_first().and_then(|number| threads.get(number)) {
            Some(thread) => thread.wake(),
            None if threads.len() == self.threads_max => {}
            None => {
                let number = threads.len();
                let worker = Box::new(Downloader { number, threads: self.clone() });
                threads.push(self.executor.spawn(&format!("reader-cold-{number}"), worker));
            }
        }
    }

    /// Does [`Download::run`], and then returns its share of the link.
    fn run(&self, download: &Download, share: LinkShare) -> Option<Result<(), ObjectError>> {
        let began = self.files.clock.monotonic();
        let result = download.run(&self.files);
        let took = self.files.clock.monotonic().saturating_sub(began);
        // A quick refusal proves no speed, but a timeout may come from a crowded link.
        let counts = result.as_ref().is_some_and(|result| result.is_ok() || took > TARGET);
        self.queues.lock().link.end(share, counts.then_some(took));
        result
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
        let request_bytes_max = self.threads.queues.lock().link.bytes_max().min(REQUEST_BYTES_MAX);
        for group in side_by_side(records, request_bytes_max) {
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
        if matches!(*download.state.lock(), DownloadState::Due(_)) {
            let share = self.threads.queues.lock().link.begin(download.bytes());
            let result = self.threads.run(download, share);
            let has_failed = matches!(result, Some(Err(_)));
            // Also wakes the threads that this download has kept from the link.
            self.threads.change_queue(self.reader, |queue| queue.is_paused = has_failed);
            result.transpose()?;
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
fn side_by_side(records: Vec<ColdRecord>, request_bytes_max: u64) -> Vec<Vec<(usize, ColdRecord)>> {
    let mut records: Vec<_> = records.into_iter().enumerate().collect();
    records.sort_by_key(|(_, record)| (record.file.number, record.located.range().start));
    let mut groups: Vec<Vec<(usize, ColdRecord)>> = Vec::new();
    for (position, record) in records {
        let Range { start, end } = record.located.range();
        let has_room = |group: &&mut Vec<(usize, ColdRecord)>| {
            group.first().zip(group.last()).is_some_and(|((_, first), (_, last))| {
                first.file.number == record.file.number
                    && start <= last.located.range().end + gap_bytes_max(end - start)
                    && end <= first.located.range().start + request_bytes_max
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
    threads: Arc<DownloadThreads>,
}

impl Worker for Downloader {
    fn step(&mut self) -> Step {
        let threads = &self.threads;
        let (reader, download, share) = {
            let mut queues = threads.queues.lock();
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
        threads.wake_one();
        if let Some(Err(_)) = waiting(download.patience, || threads.run(&download, share))
            && let Some(queue) = threads.queues.lock().by_reader.get_mut(&reader)
        {
            queue.is_paused = true;
            queue.due.push_front(Arc::downgrade(&download));
        }
        Step::More
    }
}
