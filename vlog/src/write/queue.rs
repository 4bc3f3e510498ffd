//! Write queue and index of the log, shared by its callers and its writer. One lock protects both. No I/O is
//! done while it is held.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use kv_vfs::{Histogram, Latch};
use parking_lot::Mutex;

use crate::entry::{Entry, Position, Vote};
use crate::error::VlogError;
use crate::format::footer::SegmentSummary;
use crate::format::header::HardState;
use crate::format::{GROUP_HEADER_BYTES, SEGMENT_HEADER_BYTES, round_up};
use crate::index::{CachedEntry, EntryLocation, LogIndex, TailCache};
use crate::options::{Callback, SegmentKind, VlogOptions};
use crate::read::recycler::FileRecycler;
use crate::read::segment_file::SegmentFile;
use crate::read::segment_files::SegmentFiles;

/// Length in bytes from which a group is written even if no caller waits for it. A shorter group waits for
/// more records, because up to this length its sync takes little longer than that of the smallest group.
const LARGE_BYTES: u32 = 512 << 10;

/// Maximum number of groups that are written, but not durable: one is synced while the next one is written.
const GROUPS_IN_FLIGHT_MAX: usize = 2;

/// The same maximum for a group whose callers wait only for its write.
const WRITTEN_GROUPS_MAX: usize = 1024;

/// Records that the writer will write as one group.
pub(crate) struct PendingGroup {
    pub segment: u64,
    pub offset: u64,
    /// Length of the header and the records so far, in bytes.
    pub used: u32,
    pub records: Vec<PendingRecord>,
    /// Called when these and all earlier records are durable. A group without records has callbacks if a
    /// caller only waits for earlier groups ([`crate::Vlog::wait_durable`]).
    pub callbacks: Vec<Callback>,
    /// Called when the group is written, without a sync.
    pub write_callbacks: Vec<Callback>,
    /// True if a caller waits for the group.
    pub awaited: bool,
    /// Index after the last entry of this and all earlier groups. Later truncations lower it.
    pub end_next: u64,
    /// Commit index for the group's header. Set when the writer takes the group.
    pub committed: u64,
    /// True if this group is the first of a new segment.
    pub begins_segment: bool,
    /// Footer contents of the previous segment, if this group is the first of a new segment, and the footer
    /// is not written yet.
    pub previous_footer: Option<Box<SealInfo>>,
    /// Oldest segment with entries that a truncation in this group makes void.
    truncated_segment: Option<u64>,
}

/// Footer contents of a full segment, taken when its last record was appended. Later truncations are recorded
/// in later segments.
pub(crate) struct SealInfo {
    /// Its `end` is set when the footer is written.
    pub summary: SegmentSummary,
    /// Offset of each entry.
    pub offsets: Vec<u32>,
    /// Last entry and vote of the log at that time, for the header of the next segment.
    pub last: Option<Position>,
    pub vote: Option<Vote>,
}

/// Next action of the writer.
pub(crate) enum WriterAction {
    WriteGroup(PendingGroup),
    /// Written groups are being synced, and what is queued is not worth a write meanwhile.
    WaitForSync,
    /// Records are queued, but no caller waits for them to become durable.
    WaitForMore,
    /// The queue is empty. The callbacks have no records of their own, and can run now. If the log is
    /// closing, no more records will come.
    Idle(Vec<Callback>, Option<Closing>),
}

/// A group that the writer has taken from the queue. It stays in flight until its callbacks have run.
pub(crate) struct GroupInFlight {
    /// `end_next` and `truncated_segment` of the group.
    end_next: u64,
    truncated_segment: Option<u64>,
}

/// A queued record.
pub(crate) enum PendingRecord {
    Entry(Arc<CachedEntry>),
    Vote(Vote),
    /// Entries from this index on are void.
    Truncate(u64),
}

impl PendingGroup {
    pub(crate) fn new(segment: u64, offset: u64, end_next: u64) -> Self {
        Self {
            segment,
            offset,
            used: GROUP_HEADER_BYTES,
            records: Vec::new(),
            callbacks: Vec::new(),
            write_callbacks: Vec::new(),
            awaited: false,
            end_next,
            committed: 0,
            begins_segment: false,
            previous_footer: None,
            truncated_segment: None,
        }
    }

    pub(crate) fn end(&self) -> u64 {
        self.offset + round_up(u64::from(self.used))
    }

    /// Returns true if the group is so large that it need not wait for more records.
    pub(crate) fn is_large(&self) -> bool {
        self.used >= LARGE_BYTES
    }
}

/// Way in which the log is shut down.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Closing {
    /// Write all queued records and seal the last segment.
    Seal,
    /// Write all queued records.
    Stop,
}

/// State of the log under its lock: index, newest entries and write queue.
pub(crate) struct LogQueue {
    pub index: LogIndex,
    pub tail: TailCache,
    /// Groups that take no more records, oldest first.
    pub queue: VecDeque<PendingGroup>,
    /// Group to which records are appended.
    pub open: PendingGroup,
    pub vote: Option<Vote>,
    /// Entries below this index are committed.
    pub committed_next: u64,
    /// Entries below this index are durable. A truncation lowers `durable_next` and each `end_next` when it
    /// is queued, not when it is durable, because new entries may use the truncated indexes from then on.
    pub durable_next: u64,
    /// Segment and offset of the durable end of the log.
    pub durable_end: (u64, u64),
    /// Groups that are being written or synced, or whose callbacks are running. Oldest first.
    pub in_flight: VecDeque<GroupInFlight>,
    /// Length of the appended records that are not durable yet, in bytes.
    pub unsynced_bytes: u64,
    /// Size at which the segment of the open group is full.
    pub segment_bytes_max: u64,
    /// True if the next record begins a new segment.
    pub ends_segment: bool,
    /// Number of the next segment. Log segments and value segments share the numbers.
    pub next_segment: u64,
    /// Failure after which the log writes and acknowledges nothing more.
    pub poisoned: Option<String>,
    pub closing: Option<Closing>,
    /// Latches of callers that wait until fewer bytes are unsynced.
    pub throttled: Vec<Arc<Latch>>,
}

/// State that the log shares with its writer.
pub(crate) struct LogShared {
    pub options: VlogOptions,
    pub inner: Mutex<LogQueue>,
    pub files: SegmentFiles,
    pub recycler: Arc<FileRecycler>,
    /// Number of the newest durable change-set of the manifest. Each group stores it, so that recovery
    /// notices a lost end of the manifest.
    pub change_set: AtomicU64,
    /// Durations of the writes of groups, each with its sync, in microseconds.
    pub sync_micros: Histogram,
    /// Lengths of the groups, in bytes. Groups without records are not counted.
    pub group_bytes: Histogram,
    /// See [`Vlog::padding_bytes`](crate::Vlog::padding_bytes).
    pub padding_bytes: AtomicU64,
}

impl LogQueue {
    /// Sets the last vote, and returns its record.
    pub(crate) fn set_vote(&mut self, vote: Vote) -> PendingRecord {
        self.vote = Some(vote);
        PendingRecord::Vote(vote)
    }

    pub(crate) fn check(&self) -> Result<(), VlogError> {
        match &self.poisoned {
            Some(why) => Err(VlogError::Poisoned { why: why.clone() }),
            None if self.closing.is_some() => Err(VlogError::Poisoned { why: "the log is closed".into() }),
            None => Ok(()),
        }
    }

    /// Appends an entry with a record of this length to the open group. This determines its location.
    pub(crate) fn append(&mut self, entry: Entry, bytes: u64, group_bytes_max: u32) -> Arc<CachedEntry> {
        self.roll_if_full(bytes, group_bytes_max);
        let offset = self.open.offset as u32 + self.open.used;
        let segment = self.open.segment;
        self.index.push(segment, offset, &entry);
        let cached = Arc::new(CachedEntry { entry, segment, offset, bytes: bytes as u32 });
        self.tail.push(cached.clone());
        // The writer shrinks the cache, too. But here, each append frees about as much as it adds, so that
        // the lock is held for a short time only.
        self.tail.shrink(self.durable_next);
        self.open.used += bytes as u32;
        self.open.end_next = self.index.next_index();
        self.open.records.push(PendingRecord::Entry(cached.clone()));
        self.unsynced_bytes += bytes;
        cached
    }

    /// Closes the open group if a record of `bytes` bytes does not fit into it. If the record does not fit
    /// into the segment, the next segment begins.
    pub(crate) fn roll_if_full(&mut self, bytes: u64, group_bytes_max: u32) {
        let group_is_empty = self.open.records.is_empty();
        let segment_is_empty = group_is_empty && self.open.offset == u64::from(SEGMENT_HEADER_BYTES);
        let used = u64::from(self.open.used) + bytes;
        // An empty group or segment takes any record. So a record that is longer than the limits gets a group
        // or a segment of its own.
        let group_is_full = !group_is_empty && used > u64::from(group_bytes_max);
        let segment_is_full = self.open.offset + round_up(used) > self.segment_bytes_max;
        if !segment_is_empty && (segment_is_full || self.ends_segment) {
            self.ends_segment = false;
            let previous = self.seal_info(self.open.segment);
            let next = self.take_segment();
            self.index.open(next);
            self.replace_open(next, u64::from(SEGMENT_HEADER_BYTES));
            self.open.begins_segment = true;
            self.open.previous_footer = Some(Box::new(previous));
        } else if group_is_full {
            self.close_open();
        }
    }

    /// Returns a new segment number, higher than those of all segments that exist.
    pub(crate) fn take_segment(&mut self) -> u64 {
        let segment = self.next_segment;
        self.next_segment += 1;
        segment
    }

    /// Purges the entries up to and including `at`, which may be beyond the last entry. Their effects are
    /// durable in tables, so the entries count as durable here.
    pub(crate) fn purge(&mut self, at: Position) {
        let next = at.index + 1;
        self.index.purge(at);
        self.queue.iter_mut().for_each(|group| group.end_next = group.end_next.max(next));
        self.open.end_next = self.open.end_next.max(next);
        self.in_flight.iter_mut().for_each(|group| group.end_next = group.end_next.max(next));
        self.durable_next = self.durable_next.max(next);
    }

    /// Returns the oldest segment with entries that are truncated, but not durably yet.
    pub(crate) fn oldest_truncated_segment(&self) -> Option<u64> {
        let waiting = self.queue.iter().chain([&self.open]).filter_map(|group| group.truncated_segment);
        waiting.chain(self.in_flight.iter().filter_map(|group| group.truncated_segment)).min()
    }

    /// Returns true if the next group is worth a write while earlier groups are synced. A small group waits,
    /// and grows meanwhile, unless a caller waits only for its write. The first group of a segment waits, because the footer of the previous segment
    /// must be durable first.
    pub(crate) fn can_overlap(&self) -> bool {
        let next = self.queue.front().or(Some(&self.open).filter(|open| open.is_large()));
        next.map_or_else(
            || self.is_write_awaited() && !self.open.begins_segment,
            |group| !group.begins_segment,
        )
    }

    /// Returns true if a caller waits for the write of a queued group, but not for its sync.
    fn is_write_awaited(&self) -> bool {
        self.queue.iter().chain([&self.open]).any(|group| !group.write_callbacks.is_empty())
    }

    /// Returns true if no further group may be written before a sync has ended.
    fn has_groups_in_flight_max(&self) -> bool {
        let in_flight = self.in_flight.len();
        in_flight >= GROUPS_IN_FLIGHT_MAX && (in_flight >= WRITTEN_GROUPS_MAX || !self.is_write_awaited())
    }

    /// Returns the number of records that wait for the writer, without those that it is writing.
    pub(crate) fn waiting_records(&self) -> u64 {
        self.queue.iter().chain([&self.open]).map(|group| group.records.len() as u64).sum()
    }

    pub(crate) fn seal_info(&self, segment: u64) -> SealInfo {
        SealInfo {
            summary: self.index.summary(segment),
            offsets: self.index.offsets(segment).to_vec(),
            last: self.index.last(),
            vote: self.vote,
        }
    }

    /// Makes the entries from `next` on void. The caller adds the record of the truncation to the open group.
    pub(crate) fn truncate(&mut self, next: u64) {
        let truncated_segment = self.index.locate(next).map(EntryLocation::segment);
        self.open.truncated_segment = self.open.truncated_segment.into_iter().chain(truncated_segment).min();
        // From now on, these indexes belong to new entries, which are in later groups. The caller also sets
        // `end_next` of the open group.
        self.queue.iter_mut().for_each(|group| group.end_next = group.end_next.min(next));
        self.in_flight.iter_mut().for_each(|group| group.end_next = group.end_next.min(next));
        self.durable_next = self.durable_next.min(next);
        self.index.truncate(next);
        self.tail.truncate(next);
    }

    /// Queues the open group. The next one follows it.
    fn close_open(&mut self) {
        self.replace_open(self.open.segment, self.open.end());
    }

    /// Takes the oldest group from the queue, to write it.
    fn take_group(&mut self) -> Option<PendingGroup> {
        let mut group = self.queue.pop_front()?;
        group.committed = self.committed_next.min(group.end_next);
        let PendingGroup { end_next, truncated_segment, .. } = group;
        self.in_flight.push_back(GroupInFlight { end_next, truncated_segment });
        Some(group)
    }

    /// Begins a new open group at this offset. The old one is queued, unless it is empty.
    pub(crate) fn replace_open(&mut self, segment: u64, offset: u64) {
        let next = self.index.next_index();
        let mut old = std::mem::replace(&mut self.open, PendingGroup::new(segment, offset, next));
        if old.records.is_empty() {
            self.open.callbacks.append(&mut old.callbacks);
            self.open.awaited = old.awaited;
        } else {
            self.queue.push_back(old);
        }
    }
}

impl LogShared {
    /// Returns the next action of the writer. If this is the write of a group, takes the group from the
    /// queue. `due` is true if the batch delay has passed: records are then written even if no caller waits
    /// for them.
    pub(crate) fn take_next_action(&self, due: bool) -> WriterAction {
        let mut inner = self.inner.lock();
        let in_flight = inner.in_flight.len();
        if inner.has_groups_in_flight_max() || in_flight > 0 && !inner.can_overlap() {
            return WriterAction::WaitForSync;
        }
        if inner.queue.is_empty() && !inner.open.records.is_empty() {
            let write_now = due || inner.open.awaited || inner.open.is_large() || inner.closing.is_some();
            if !write_now {
                return WriterAction::WaitForMore;
            }
            inner.close_open();
        }
        match inner.take_group() {
            Some(group) => WriterAction::WriteGroup(group),
            // The queue and `closing` are read under one lock. So an append is either in the queue or
            // refused.
            None => WriterAction::Idle(std::mem::take(&mut inner.open.callbacks), inner.closing),
        }
    }

    /// Takes the next group if it is worth a write while the last one is synced.
    pub(crate) fn take_overlapping(&self) -> Option<PendingGroup> {
        let mut inner = self.inner.lock();
        let overlaps_sync = (1..GROUPS_IN_FLIGHT_MAX).contains(&inner.in_flight.len());
        if !overlaps_sync || !inner.can_overlap() || inner.poisoned.is_some() {
            return None;
        }
        if inner.queue.is_empty() {
            inner.close_open();
        }
        inner.take_group()
    }

    /// If the next group begins a new segment, returns the number of this segment, and the footer contents of
    /// the active one. The caller writes the footer.
    pub(crate) fn take_footer(&self) -> Option<(u64, Box<SealInfo>)> {
        let mut inner = self.inner.lock();
        let LogQueue { queue, open, .. } = &mut *inner;
        let next = queue.front_mut().unwrap_or(open);
        next.previous_footer.take().map(|info| (next.segment, info))
    }

    /// Returns true if the `Syncer`, not the writer, must sync the newest written group. The reason is that
    /// an earlier group is still in flight, or that the next group can be written meanwhile.
    pub(crate) fn syncer_must_sync(&self) -> bool {
        let inner = self.inner.lock();
        inner.in_flight.len() > 1 || inner.can_overlap()
    }

    /// Returns true if a caller or the writer cannot continue before the written groups are synced.
    pub(crate) fn is_sync_awaited(&self) -> bool {
        let inner = self.inner.lock();
        let blocks_writer = !inner.queue.is_empty()
            || inner.open.begins_segment
            || inner.open.is_large()
            || inner.in_flight.len() >= WRITTEN_GROUPS_MAX;
        let has_ended = inner.closing.is_some() || inner.poisoned.is_some();
        blocks_writer || has_ended || !inner.open.callbacks.is_empty() || !inner.throttled.is_empty()
    }

    pub(crate) fn durable_end(&self) -> (u64, u64) {
        self.inner.lock().durable_end
    }

    pub(crate) fn set_durable_end(&self, end: (u64, u64)) {
        self.inner.lock().durable_end = end;
    }

    /// Reserves a block at the end of the active segment for an empty group, the sync marker. Returns the
    /// block's offset, and the commit index for the group. `None` if records are queued, or if the next
    /// segment has begun.
    pub(crate) fn reserve_block(&self, segment: u64) -> Option<(u64, u64)> {
        let mut inner = self.inner.lock();
        if !inner.queue.is_empty() || !inner.open.records.is_empty() || inner.open.segment != segment {
            return None;
        }
        let offset = inner.open.offset;
        inner.open.offset = inner.open.end();
        Some((offset, inner.committed_next.min(inner.open.end_next)))
    }

    /// Marks the `count` oldest groups in flight as durable. `bytes` is the length of their records, `end`
    /// the new durable end. If all appended records are durable, returns the callbacks that have no records
    /// of their own.
    pub(crate) fn complete_groups(&self, count: usize, bytes: u64, end: (u64, u64)) -> Vec<Callback> {
        let mut inner = self.inner.lock();
        if inner.poisoned.is_some() {
            return Vec::new();
        }
        if let Some(newest) = inner.in_flight.iter().take(count).next_back() {
            inner.durable_next = newest.end_next;
        }
        inner.durable_end = end;
        inner.unsynced_bytes -= bytes;
        let next = inner.durable_next;
        inner.tail.shrink(next);
        inner.throttled.drain(..).for_each(|latch| latch.open());
        if inner.unsynced_bytes == 0 { std::mem::take(&mut inner.open.callbacks) } else { Vec::new() }
    }

    /// Removes the `count` oldest groups in flight, after their callbacks have run. Until then, the writer
    /// leaves later groups to the `Syncer`, so that callbacks run in log order.
    pub(crate) fn forget_groups(&self, count: usize) {
        let mut inner = self.inner.lock();
        if inner.poisoned.is_none() {
            inner.in_flight.drain(..count);
        }
    }

    /// Returns the footer contents of a segment. Call it only when the queue is empty.
    pub(crate) fn seal_info(&self, segment: u64) -> SealInfo {
        self.inner.lock().seal_info(segment)
    }

    /// Returns vote and positions for a segment header. The commit index counts durable entries only.
    pub(crate) fn hard_state(&self) -> HardState {
        let inner = self.inner.lock();
        HardState {
            vote: inner.vote,
            last: inner.index.last(),
            committed_next: inner.committed_next.min(inner.durable_next),
            purged: inner.index.purged(),
            change_set: self.change_set(),
        }
    }

    pub(crate) fn set_segment_bytes_max(&self, bytes: u64) {
        self.inner.lock().segment_bytes_max = bytes;
    }

    /// Makes a new segment readable. `old` is the previous segment and its end. Its entry offsets are dropped
    /// from memory: they are in its footer, or can be found by a scan.
    pub(crate) fn publish_segment(&self, segment: u64, reader: Arc<SegmentFile>, old: Option<(u64, u64)>) {
        self.files.insert(segment, reader, SegmentKind::Log);
        if let Some((old, end)) = old {
            if let Some(file) = self.files.get(old) {
                file.set_written(end);
            }
            self.inner.lock().index.drop_offsets(old);
        }
    }

    pub(crate) fn change_set(&self) -> u64 {
        self.change_set.load(Ordering::Acquire)
    }

    pub(crate) fn note_change_set(&self, number: u64) {
        self.change_set.fetch_max(number, Ordering::AcqRel);
    }

    /// Returns true if the writer's worker has something to do now, not only a sync marker to write later.
    pub(crate) fn has_work(&self) -> bool {
        let inner = self.inner.lock();
        !inner.queue.is_empty()
            || !inner.open.records.is_empty()
            || !inner.open.callbacks.is_empty()
            || inner.closing.is_some()
    }

    pub(crate) fn is_closing(&self) -> bool {
        self.inner.lock().closing.is_some()
    }

    pub(crate) fn is_poisoned(&self) -> bool {
        self.inner.lock().poisoned.is_some()
    }

    /// Returns the result that callbacks get: the error that has stopped the log, if there is one.
    pub(crate) fn outcome(&self) -> Result<(), VlogError> {
        match &self.inner.lock().poisoned {
            Some(why) => Err(VlogError::Poisoned { why: why.clone() }),
            None => Ok(()),
        }
    }

    pub(crate) fn poison(&self, error: &VlogError) {
        let why = error.to_string();
        {
            let mut inner = self.inner.lock();
            if inner.poisoned.is_some() {
                return;
            }
            inner.poisoned = Some(why.clone());
        }
        (self.options.on_fatal)(&why);
    }

    /// Fails all queued groups: their callbacks get the error. Throttled callers continue, and get it, too.
    pub(crate) fn fail_waiting(&self) {
        let (groups, throttled) = {
            let mut inner = self.inner.lock();
            // The queued truncations will never be durable, so recovery still needs the truncated entries.
            // One group stays in flight, so that `oldest_truncated_segment` still returns their segment.
            let (end_next, truncated_segment) = (inner.durable_next, inner.oldest_truncated_segment());
            inner.in_flight = [GroupInFlight { end_next, truncated_segment }].into();
            let (segment, offset) = (inner.open.segment, inner.open.offset);
            let next = inner.index.next_index();
            let open = std::mem::replace(&mut inner.open, PendingGroup::new(segment, offset, next));
            let mut groups: Vec<PendingGroup> = inner.queue.drain(..).collect();
            groups.push(open);
            (groups, std::mem::take(&mut inner.throttled))
        };
        for callback in
            groups.into_iter().flat_map(|group| group.write_callbacks.into_iter().chain(group.callbacks))
        {
            callback(self.outcome());
        }
        throttled.into_iter().for_each(|latch| latch.open());
    }
}
