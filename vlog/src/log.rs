//! The log: appends entries, votes and truncations, and reads entries back.

use std::collections::{BTreeSet, VecDeque};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use kv_vfs::{Clock, Executor, Histogram, HistogramCounts, IoMode, Latch, Vfs, WorkerHandle, planted_bug};
use parking_lot::Mutex;

use crate::entry::{Entry, Op, Payload, Position, Vote};
use crate::error::VlogError;
use crate::format::record::entry_bytes;
use crate::format::{
    GROUP_BYTES_MAX, GROUP_HEADER_BYTES, NUMBER_MAX, RECORD_HEADER_BYTES, SEGMENT_HEADER_BYTES, round_up,
};
use crate::index::{Appended, EntryLocation, TailCache};
use crate::options::{Callback, SegmentCatalog, SegmentDescriptor, VlogOptions};
use crate::read::lost::LostEntries;
use crate::read::recycler::FileRecycler;
use crate::read::segment_files::SegmentFiles;
use crate::recover::Recovered;
use crate::value::LogTime;
use crate::write::queue::{Closing, LogQueue, LogShared, PendingGroup, PendingRecord};
use crate::write::sync::{SyncWorkers, Syncer, Syncs};
use crate::write::{LogWriter, WriterTurns};

/// Bounds of the log: the last purged entry, after which the log begins, and the last entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogState {
    /// The last purged entry.
    pub purged: Option<Position>,
    /// The last entry; the last purged one if no entry follows it.
    pub last: Option<Position>,
}

/// Statistics of the log since it was started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogStats {
    /// Durations of the writes of groups, each with its sync, in microseconds.
    pub sync_micros: HistogramCounts,
    /// Lengths of the groups, in bytes. Groups without records are not counted.
    pub group_bytes: HistogramCounts,
    /// Number of records that wait for the writer now, without those that it is writing.
    pub waiting_records: u64,
}

/// Event for which the caller of an append waits, and its callback.
enum Awaited {
    Sync(Callback),
    Write(Callback),
}

/// The log of one node. See the crate's documentation for its invariants.
pub struct Vlog {
    pub(crate) shared: Arc<LogShared>,
    pub(crate) vfs: Arc<dyn Vfs>,
    executor: Arc<dyn Executor>,
    writer: Arc<dyn WorkerHandle>,
    syncs: Arc<Syncs>,
    turns: Arc<WriterTurns>,
    /// Segments without a footer: recovery ended them after an unclean stop.
    pub(crate) cut: BTreeSet<u64>,
    /// Number and entry offsets of the segment that this start has cut. Its last entries may not be applied yet. A scan
    /// would end at damage, so that no copy could replace them.
    pub(crate) last_cut: Option<(u64, Arc<Vec<u32>>)>,
    /// Number and entry offsets of the cut segment that was scanned last.
    pub(crate) scanned: Mutex<Option<(u64, Arc<Vec<u32>>)>>,
    pub(crate) lost: Mutex<LostEntries>,
}

impl Vlog {
    /// Starts the log where recovery left it: in a new segment, which the manifest names when this returns.
    pub fn start(
        vfs: Arc<dyn Vfs>,
        clock: Arc<dyn Clock>,
        executor: Arc<dyn Executor>,
        catalog: Arc<dyn SegmentCatalog>,
        options: VlogOptions,
        recovered: Recovered,
    ) -> Result<Arc<Self>, VlogError> {
        let (segments, cut, cut_segment) =
            (recovered.segments.clone(), cut_segments(&recovered), recovered.sealed.clone());
        let offsets = |segment| (segment, Arc::new(recovered.index.offsets(segment).to_vec()));
        let last_cut = cut_segment.as_ref().map(|last| offsets(last.segment));
        let shared = shared_state(&vfs, options, recovered)?;
        let (file, new_segment) = (catalog.next_file(), shared.inner.lock().open.segment);
        shared.set_segment_bytes_max(file.segment_bytes_max());
        let cut_at = cut_segment.as_ref().map(|last| (last.segment, last.summary.end));
        let writer =
            LogWriter::start(shared.clone(), vfs.clone(), clock, catalog, new_segment, &file, cut_segment)?;
        if let Some((segment, end)) = cut_at {
            // Frees the disk space of the torn tail and of preallocated blocks, after the manifest has
            // recorded the cut. If this fails, the space is freed when the segment is deleted.
            let path = segments.iter().find(|s| s.identity.segment == segment).map(|s| &s.path);
            let trim = |path: &PathBuf| vfs.open(path, IoMode::Buffered)?.set_len(end);
            if let Some(Err(error)) = path.map(trim) {
                tracing::warn!(%error, "cannot truncate the unused end of a segment; its space is freed when the segment is deleted");
            }
        }
        let syncs = writer.syncs();
        let turns = WriterTurns::new(writer, shared.options.sync_marker_delay);
        let writer = executor.spawn("vlog-writer", turns.worker());
        let syncer = executor.spawn("vlog-syncer", Box::new(Syncer(syncs.clone())));
        syncs.attach(SyncWorkers { writer: writer.clone(), syncer });
        let (scanned, lost) = (Mutex::default(), Mutex::default());
        Ok(Arc::new(Self { shared, vfs, executor, writer, syncs, turns, cut, last_cut, scanned, lost }))
    }

    /// Returns the recovered log for reads, as if it had been stopped. Writes nothing.
    pub fn read_only(
        vfs: Arc<dyn Vfs>,
        clock: Arc<dyn Clock>,
        executor: Arc<dyn Executor>,
        options: VlogOptions,
        recovered: Recovered,
    ) -> Result<Arc<Self>, VlogError> {
        let cut = cut_segments(&recovered);
        let shared = shared_state(&vfs, options, recovered)?;
        shared.inner.lock().closing = Some(Closing::Stop);
        let (syncs, turns) = (Syncs::new(shared.clone(), clock), WriterTurns::ended());
        let writer = executor.spawn("vlog-writer", turns.worker());
        let (scanned, lost) = (Mutex::default(), Mutex::default());
        Ok(Arc::new(Self { shared, vfs, executor, writer, syncs, turns, cut, last_cut: None, scanned, lost }))
    }

    /// Appends entries with their values. Their indexes must continue those of the log. The entries can be
    /// read when this returns. `callback` runs when all of them are durable. For callers that assign the
    /// indexes themselves, such as Raft; embedded stores use [`Vlog::append_next`] and [`Vlog::append_for`].
    ///
    /// The log does not limit how much is queued. Callers can limit it with [`Vlog::wait_below_unsynced`].
    pub fn append(&self, entries: Vec<Entry>, callback: Callback) -> Result<(), VlogError> {
        entries.iter().try_for_each(|entry| check_size(entry).map(drop))?;
        let mut inner = self.shared.inner.lock();
        inner.check()?;
        for entry in entries {
            let next = inner.index.next_index();
            // An empty log may begin at any index.
            assert!(
                inner.index.last().is_none() || entry.at.index == next,
                "entry {} appended, but the next index is {next}",
                entry.at.index
            );
            let bytes = entry_bytes(&entry);
            inner.append(entry, bytes, self.shared.options.group_bytes_max);
        }
        inner.open.callbacks.push(callback);
        inner.open.awaited = true;
        drop(inner);
        self.writer.wake();
        Ok(())
    }

    /// Appends operations as one entry, at the next index; the first entry has index 1. The entry can be read
    /// when this returns. Returns the entry with pointers instead of large values.
    ///
    /// With a callback, the entry is written immediately. Without one, it is written within
    /// [`VlogOptions::batch_delay`], or earlier together with entries that a caller waits for.
    pub fn append_next(
        &self,
        term: u64,
        time: LogTime,
        ops: Vec<Op>,
        callback: Option<Callback>,
    ) -> Result<Appended, VlogError> {
        let (appended, must_wake) = self.append_without_wake(term, time, ops, callback.map(Awaited::Sync))?;
        if must_wake {
            self.writer.wake();
        }
        Ok(appended)
    }

    /// Like [`Vlog::append_next`], with a callback that opens `latch`. The entry is written when the caller
    /// calls [`Vlog::wait`] with this latch, which it must do next.
    pub fn append_for(
        &self,
        term: u64,
        time: LogTime,
        ops: Vec<Op>,
        latch: Arc<Latch>,
    ) -> Result<Appended, VlogError> {
        Ok(self.append_without_wake(term, time, ops, Some(Awaited::Sync(opening(latch))))?.0)
    }

    /// Like [`Vlog::append_for`], but `latch` opens when the entry is written, without a sync. The entry then
    /// survives the end of the process. Its sync begins within [`VlogOptions::batch_delay`]. The caller must call
    /// [`Vlog::wait_written`] next.
    pub fn append_for_write(
        &self,
        term: u64,
        time: LogTime,
        ops: Vec<Op>,
        latch: Arc<Latch>,
    ) -> Result<Appended, VlogError> {
        Ok(self.append_without_wake(term, time, ops, Some(Awaited::Write(opening(latch))))?.0)
    }

    /// [`Vlog::wait`] for the latch of [`Vlog::append_for_write`].
    ///
    /// # Errors
    /// The log has failed, so the entry may not be written.
    pub fn wait_written(&self, latch: &Latch) -> Result<(), VlogError> {
        self.wait(latch);
        self.shared.outcome()
    }

    /// Blocks until the latch of [`Vlog::append_for`] is open. If the writer is idle, the calling thread
    /// writes, which saves two switches between threads. `wait` may run callbacks of other callers. So hold
    /// no lock that a callback takes.
    pub fn wait(&self, latch: &Latch) {
        if latch.is_open() {
            return;
        }
        let is_worker_needed = self.turns.step_if_free(&self.shared);
        if is_worker_needed || !latch.is_open() {
            self.writer.wake();
        }
        self.executor.wait(latch);
    }

    /// Appends an entry, but does not wake the writer. Also returns true if the caller must wake the writer.
    fn append_without_wake(
        &self,
        term: u64,
        time: LogTime,
        ops: Vec<Op>,
        awaited: Option<Awaited>,
    ) -> Result<(Appended, bool), VlogError> {
        let mut entry = Entry { at: Position { term, index: 0 }, time, payload: Payload::Ops(ops) };
        let bytes = check_size(&entry)?;
        let mut inner = self.shared.inner.lock();
        inner.check()?;
        entry.at.index = inner.index.last().map_or(1, |last| last.index + 1);
        let begins_group = inner.open.records.is_empty();
        let cached = inner.append(entry, bytes, self.shared.options.group_bytes_max);
        // The first entry of a group starts the writer's batch delay. Later entries wake the writer only if a
        // group must be written without this delay: because a caller waits for it, because it is large, or
        // because it is queued, and so takes no more records.
        let must_write = awaited.is_some() || !inner.queue.is_empty() || inner.open.is_large();
        inner.open.awaited |= awaited.is_some();
        match awaited {
            Some(Awaited::Sync(callback)) => inner.open.callbacks.push(callback),
            Some(Awaited::Write(callback)) => inner.open.write_callbacks.push(callback),
            None => {}
        }
        drop(inner);
        Ok((Appended::new(cached, self.shared.options.separate_bytes_min), begins_group || must_write))
    }

    /// Records a vote. `callback` runs when it is durable.
    pub fn save_vote(&self, vote: Vote, callback: Callback) -> Result<(), VlogError> {
        if planted_bug::is("vote acknowledged before it is durable") {
            callback(Ok(()));
            return self.append_record(Box::new(|_| {}), |inner| inner.set_vote(vote));
        }
        self.append_record(callback, |inner| inner.set_vote(vote))
    }

    /// Ends the newest segment early. If the log has no vote, the segment ends with the next write.
    ///
    /// # Errors
    /// The log has failed, or is closed.
    pub fn end_segment(&self) -> Result<(), VlogError> {
        self.shared.inner.lock().ends_segment = true;
        // The record begins the new segment.
        self.repeat_vote()
    }

    /// Appends the last vote once more, if there is one. Recovery then knows that no damage before it hides a newer one.
    ///
    /// # Errors
    /// The log has failed, or is closed.
    #[doc(hidden)]
    pub fn repeat_vote(&self) -> Result<(), VlogError> {
        // The vote may change until the record is appended.
        let repeat = |inner: &mut LogQueue, first| PendingRecord::Vote(inner.vote.unwrap_or(first));
        self.vote().map_or(Ok(()), |first| self.append_record(Box::new(|_| {}), |inner| repeat(inner, first)))
    }

    /// Removes the entries from `next` on: reads do not return them any more. `callback` runs when the
    /// truncation is durable.
    ///
    /// # Panics
    /// If one of these entries is committed.
    pub fn truncate(&self, next: u64, callback: Callback) -> Result<(), VlogError> {
        self.append_record(callback, |inner| {
            assert!(next >= inner.committed_next, "truncation to {next} reaches into committed entries");
            inner.truncate(next);
            PendingRecord::Truncate(next)
        })
    }

    /// Appends a record that is not an entry: a vote or a truncation.
    fn append_record(
        &self,
        callback: Callback,
        change: impl FnOnce(&mut LogQueue) -> PendingRecord,
    ) -> Result<(), VlogError> {
        let mut inner = self.shared.inner.lock();
        inner.check()?;
        inner.roll_if_full(u64::from(RECORD_HEADER_BYTES), self.shared.options.group_bytes_max);
        let pending = change(&mut inner);
        inner.open.used += RECORD_HEADER_BYTES;
        inner.unsynced_bytes += u64::from(RECORD_HEADER_BYTES);
        inner.open.end_next = inner.index.next_index();
        inner.open.records.push(pending);
        inner.open.callbacks.push(callback);
        inner.open.awaited = true;
        drop(inner);
        self.writer.wake();
        Ok(())
    }

    /// Sets the commit index: entries below `next` are committed. The next group makes it durable.
    pub fn set_committed(&self, next: u64) {
        let mut inner = self.shared.inner.lock();
        inner.committed_next = inner.committed_next.max(next);
    }

    /// Frees the memory of the durable entries below `next`, as soon as no [`TailHold`](crate::TailHold) has them. They are
    /// then read from the disk.
    pub fn uncache(&self, next: u64) {
        let mut inner = self.shared.inner.lock();
        let durable_next = inner.durable_next;
        inner.tail.uncache(next, durable_next);
    }

    /// Purges the entries up to and including `at`. If `at` is beyond the last entry, the next entry follows
    /// `at`.
    ///
    /// The caller must record the new purge floor durably before this call. The next entry may come after a
    /// gap, and recovery accepts gaps only up to the recorded floor.
    pub fn purge(&self, at: Position) {
        self.shared.inner.lock().purge(at);
    }

    /// Returns the newest entry up to which the log can be purged so that at least `keep_bytes` bytes of the
    /// log remain. It is the last entry of a complete segment, and not above `index_max`. `None` if there is
    /// no such entry above the purge floor.
    #[must_use]
    pub fn purge_boundary(&self, index_max: u64, keep_bytes: u64) -> Option<Position> {
        let inner = self.shared.inner.lock();
        let bytes_of = |segment| self.written(segment).unwrap_or_default();
        inner.index.purge_boundary(inner.open.segment, index_max, keep_bytes, bytes_of)
    }

    /// Returns the commit index: entries below it are committed.
    #[must_use]
    pub fn committed_next(&self) -> u64 {
        self.shared.inner.lock().committed_next
    }

    /// Returns the index after the last durable entry.
    #[must_use]
    pub fn durable_next(&self) -> u64 {
        self.shared.inner.lock().durable_next
    }

    /// Returns the last vote.
    #[must_use]
    pub fn vote(&self) -> Option<Vote> {
        self.shared.inner.lock().vote
    }

    /// Returns the last purged entry and the last entry.
    #[must_use]
    pub fn state(&self) -> LogState {
        let inner = self.shared.inner.lock();
        LogState { purged: inner.index.purged(), last: inner.index.last() }
    }

    /// Returns the position of entry `first`, then that of the first entry of each later term up to entry
    /// `last`. Reads no file.
    #[must_use]
    pub fn term_starts(&self, first: u64, last: u64) -> Vec<Position> {
        self.shared.inner.lock().index.term_starts(first, last)
    }

    /// Returns the first segment that recovery must read if all entries below `next` are in tables. This is
    /// the segment with the entry `next`, but never one newer than the newest segment that the manifest
    /// names.
    #[must_use]
    pub fn replay_segment(&self, next: u64) -> u64 {
        let segment = {
            let inner = self.shared.inner.lock();
            // Purged entries are in tables, even if `next` is lower.
            let next = next.max(inner.index.purged().map_or(0, |purged| purged.index + 1));
            let segment = inner.index.locate(next).map_or(inner.open.segment, EntryLocation::segment);
            // A crash undoes a truncation that is not durable. Recovery then needs the truncated entries.
            inner.oldest_truncated_segment().map_or(segment, |truncated| segment.min(truncated))
        };
        segment.min(self.shared.files.newest())
    }

    /// Returns the end of the written groups of a segment, in bytes. `None` if there is no such segment, or
    /// if GC has moved its values to another file.
    #[must_use]
    pub fn written(&self, segment: u64) -> Option<u64> {
        self.shared.files.get(segment).map(|file| file.written())
    }

    /// Returns the approximate disk space of the segment that is being written: its full size, which is
    /// preallocated.
    #[must_use]
    pub fn preallocated_bytes(&self) -> u64 {
        self.shared.inner.lock().segment_bytes_max
    }

    /// Returns the number of bytes that are appended, but not durable yet.
    #[must_use]
    pub fn unsynced_bytes(&self) -> u64 {
        self.shared.inner.lock().unsynced_bytes
    }

    /// Returns the bytes that fill groups up to whole blocks, in all groups written since the log was started.
    #[must_use]
    pub fn padding_bytes(&self) -> u64 {
        self.shared.padding_bytes.load(Ordering::Relaxed)
    }

    /// Returns the name and the bytes of each cache and pool. All logs of a process share the pools.
    #[doc(hidden)]
    #[must_use]
    pub fn memory(&self) -> [(&'static str, usize); 4] {
        let tail_bytes = self.shared.inner.lock().tail.bytes();
        [
            ("log_tail", tail_bytes),
            ("remaps", self.shared.files.remap_cache().bytes()),
            ("unused_reads", crate::read::buffer::unused_bytes()),
            ("huge_pages", crate::read::huge_page::pool_bytes()),
        ]
    }

    /// Returns the statistics of the log. Does not wait for the disk.
    #[must_use]
    pub fn stats(&self) -> LogStats {
        let LogShared { sync_micros, group_bytes, inner, .. } = &*self.shared;
        LogStats {
            sync_micros: sync_micros.counts(),
            group_bytes: group_bytes.counts(),
            waiting_records: inner.lock().waiting_records(),
        }
    }

    /// Blocks until [`Vlog::unsynced_bytes`] is below `bytes`.
    pub fn wait_below_unsynced(&self, bytes: u64) -> Result<(), VlogError> {
        loop {
            let latch = {
                let mut inner = self.shared.inner.lock();
                inner.check()?;
                if inner.unsynced_bytes < bytes {
                    return Ok(());
                }
                let latch = Arc::new(Latch::default());
                inner.throttled.push(latch.clone());
                inner.open.awaited = true;
                latch
            };
            self.writer.wake();
            self.executor.wait(&latch);
        }
    }

    /// Blocks until all records that were appended before this call are durable.
    pub fn wait_durable(&self) -> Result<(), VlogError> {
        let latch = Arc::new(Latch::default());
        {
            let mut inner = self.shared.inner.lock();
            inner.check()?;
            if inner.unsynced_bytes == 0 {
                return Ok(());
            }
            let callback_latch = latch.clone();
            // Groups are written in order. So when the open group is done, the group that is being written is
            // done, too.
            inner.open.callbacks.push(Box::new(move |_| callback_latch.open()));
            inner.open.awaited = true;
        }
        self.writer.wake();
        self.executor.wait(&latch);
        self.shared.inner.lock().check()
    }

    /// Makes all appended entries and the commit index durable. An idle log does this automatically.
    pub fn make_durable(&self) -> Result<(), VlogError> {
        let latch = Arc::new(Latch::default());
        let callback_latch = latch.clone();
        // This truncation removes no entry. It causes a new group, which has the current commit index.
        self.append_record(Box::new(move |_| callback_latch.open()), |inner| {
            PendingRecord::Truncate(inner.index.next_index())
        })?;
        self.executor.wait(&latch);
        self.shared.inner.lock().check()
    }

    /// Returns [`VlogError::Poisoned`] if the log has failed or was closed.
    pub fn check(&self) -> Result<(), VlogError> {
        self.shared.inner.lock().check()
    }

    /// Returns true if the log has stopped after a failure. A close does not count.
    #[must_use]
    pub fn has_failed(&self) -> bool {
        self.shared.is_poisoned()
    }

    /// Stops the log permanently, because its owner has failed. As after a failed write, nothing more is
    /// acknowledged. Does not call `on_fatal`.
    pub fn fail(&self, why: &str) {
        self.shared.inner.lock().poisoned.get_or_insert_with(|| why.to_string());
        self.writer.wake();
    }

    /// Tells the log the number of the newest durable change-set. The log writes it into its next group, at
    /// the latest after [`VlogOptions::sync_marker_delay`] without writes.
    pub fn note_change_set(&self, number: u64) {
        self.shared.note_change_set(number);
        self.writer.wake();
    }

    /// Writes all queued records, completes the last segment with a footer, and stops the log. Later calls
    /// fail.
    pub fn close(&self) -> Result<(), VlogError> {
        self.shut_down(Closing::Seal)
    }

    /// Writes all queued records and stops the log. The last segment gets no footer, so the next recovery
    /// scans it. Later calls fail.
    pub fn stop(&self) -> Result<(), VlogError> {
        self.shut_down(Closing::Stop)
    }

    fn shut_down(&self, how: Closing) -> Result<(), VlogError> {
        self.shared.inner.lock().closing.get_or_insert(how);
        self.writer.wake();
        self.writer.join();
        self.syncs.join();
        self.shared.outcome()
    }
}

impl Drop for Vlog {
    /// Stops the writer if the log is dropped without a close. Otherwise the writer would keep its files and
    /// memory.
    fn drop(&mut self) {
        self.shared.inner.lock().closing.get_or_insert(Closing::Stop);
        self.writer.wake();
    }
}

/// Returns the segments that recovery has ended, now or earlier.
fn cut_segments(recovered: &Recovered) -> BTreeSet<u64> {
    let is_cut = |segment: &&SegmentDescriptor| recovered.summary_of(segment).is_some_and(|s| s.cut);
    recovered.segments.iter().filter(is_cut).map(|s| s.identity.segment).collect()
}

/// Returns the state of a recovered log, whose next entry begins a new segment. That has no file and no size yet.
fn shared_state(
    vfs: &Arc<dyn Vfs>,
    mut options: VlogOptions,
    recovered: Recovered,
) -> Result<Arc<LogShared>, VlogError> {
    options.group_bytes_max = options.group_bytes_max.min(GROUP_BYTES_MAX);
    let files = SegmentFiles::open(vfs, &recovered, options.open_files_max)?;
    let Recovered { end, mut index, segments, durable_end, .. } = recovered;
    let new_segment = segments.iter().map(|segment| segment.identity.segment + 1).max().unwrap_or(1);
    index.open(new_segment);
    let next = index.next_index();
    Ok(Arc::new(LogShared {
        inner: Mutex::new(LogQueue {
            tail: TailCache::new(options.tail_cache_bytes),
            queue: VecDeque::new(),
            open: PendingGroup::new(new_segment, u64::from(SEGMENT_HEADER_BYTES), next),
            vote: end.vote,
            committed_next: end.committed_next,
            durable_next: next,
            durable_end,
            in_flight: VecDeque::new(),
            unsynced_bytes: 0,
            segment_bytes_max: 0,
            ends_segment: false,
            next_segment: new_segment + 1,
            poisoned: None,
            closing: None,
            throttled: Vec::new(),
            index,
        }),
        files,
        change_set: AtomicU64::new(end.change_set),
        sync_micros: Histogram::default(),
        group_bytes: Histogram::default(),
        padding_bytes: AtomicU64::new(0),
        recycler: options.pool.clone().unwrap_or_else(|| FileRecycler::new(vfs.clone())),
        options,
    }))
}

fn opening(latch: Arc<Latch>) -> Callback {
    Box::new(move |_| latch.open())
}

/// Refuses entries that are larger than the format allows. Returns the length of the others in bytes.
fn check_size(entry: &Entry) -> Result<u64, VlogError> {
    let (bytes, ops) = (entry_bytes(entry), entry.payload.ops().len());
    if round_up(u64::from(GROUP_HEADER_BYTES) + bytes) > u64::from(GROUP_BYTES_MAX) {
        let why = format!("an entry of {bytes} bytes; a group holds {GROUP_BYTES_MAX}");
        return Err(VlogError::Refused { why });
    }
    if ops > usize::from(u16::MAX) {
        let why = format!("an entry of {ops} operations; it holds {}", u16::MAX);
        return Err(VlogError::Refused { why });
    }
    if entry.at.index > NUMBER_MAX {
        return Err(VlogError::Refused {
            why: format!("entry {}; the last is {NUMBER_MAX}", entry.at.index),
        });
    }
    Ok(bytes)
}

impl std::fmt::Debug for Vlog {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Vlog").field("state", &self.state()).finish_non_exhaustive()
    }
}
