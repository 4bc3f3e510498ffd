//! The writer of the log. Stores queued records as groups, each with one write.
//!
//! When no more records come, the writer adds a sync marker: an empty group, which proves to recovery that
//! the group before it was durable.
//!
//! One thread at a time steps the writer. Usually this is its worker. If the worker is idle, a caller that waits for
//! its own write steps the writer instead. This saves two switches between threads.

mod buffer_keeping;
pub(crate) mod queue;
pub(crate) mod segment;
pub(crate) mod sync;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use kv_vfs::{AlignedBuf, Clock, Step, Vfs, Worker, abort_on_panic, planted_bug};
use parking_lot::Mutex;

use crate::error::VlogError;
use crate::format::footer::{self, SegmentSummary};
use crate::format::header::{GroupHeader, HardState};
use crate::format::{GROUP_HEADER_BYTES, record};
use crate::options::{NextFile, OpenedSegment, SealedSegment, SegmentCatalog};
use crate::write::buffer_keeping::BufferKeeping;
use crate::write::queue::{Closing, LogShared, PendingGroup, PendingRecord, SealInfo, WriterAction};
use crate::write::segment::ActiveSegment;
use crate::write::sync::{Syncs, WrittenGroup, sync_file};

/// Worker that writes the log. There is one for each log.
pub(crate) struct LogWriter {
    shared: Arc<LogShared>,
    vfs: Arc<dyn Vfs>,
    clock: Arc<dyn Clock>,
    catalog: Arc<dyn SegmentCatalog>,
    active: ActiveSegment,
    /// `None` until the footer of the active segment is written.
    next: Option<NextSegment>,
    buffer: AlignedBuf,
    keeping: BufferKeeping,
    syncs: Arc<Syncs>,
    /// True if records were written after the last sync marker. The next marker proves that they were durable.
    needs_marker: bool,
    /// Number of the change-set that the last group names.
    marked_change_set: u64,
    /// Time at which the last write began.
    last_write: Duration,
    /// Time at which queued records are written even if no caller waits for them.
    batch_deadline: Option<Duration>,
}

/// Segment that follows the active one. The manifest does not name it yet.
struct NextSegment {
    segment: ActiveSegment,
    /// End of the active segment, which has its footer.
    previous: SealedSegment,
}

/// Worker that syncs a written group.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Syncing {
    ByAnyWorker,
    BySyncer,
}

impl Worker for LogWriter {
    fn step(&mut self) -> Step {
        if self.shared.is_poisoned() {
            self.shared.fail_waiting();
            return if self.shared.is_closing() { Step::Done } else { Step::Idle };
        }
        match self.advance() {
            Ok(step) => step,
            Err(error) => {
                self.shared.poison(&error);
                self.shared.fail_waiting();
                Step::More
            }
        }
    }
}

impl LogWriter {
    /// Creates the first segment of this open in `file`, and records it in the manifest before anything is
    /// acknowledged.
    ///
    /// `sealed`: last segment of the previous run, if recovery had to end it. One change-set records the end
    /// of that segment and the beginning of the new one.
    pub(crate) fn start(
        shared: Arc<LogShared>,
        vfs: Arc<dyn Vfs>,
        clock: Arc<dyn Clock>,
        catalog: Arc<dyn SegmentCatalog>,
        segment: u64,
        file: &NextFile,
        sealed: Option<SealedSegment>,
    ) -> Result<Self, VlogError> {
        let active = ActiveSegment::create(&shared, &*vfs, segment, &shared.hard_state(), file)?;
        let syncs = Syncs::new(shared.clone(), clock.clone());
        let writer = Self {
            shared,
            vfs,
            clock,
            catalog,
            active,
            next: None,
            buffer: AlignedBuf::new(),
            keeping: BufferKeeping::default(),
            syncs,
            needs_marker: false,
            marked_change_set: 0,
            last_write: Duration::ZERO,
            batch_deadline: None,
        };
        writer.record_and_publish_segment(sealed)?;
        Ok(writer)
    }

    /// Returns the syncs of the groups.
    pub(crate) fn syncs(&self) -> Arc<Syncs> {
        self.syncs.clone()
    }

    fn advance(&mut self) -> Result<Step, VlogError> {
        let due = self.batch_deadline.is_some_and(|until| until <= self.clock.monotonic());
        match self.shared.take_next_action(due) {
            WriterAction::WriteGroup(group) => {
                self.batch_deadline = None;
                self.write(group, Syncing::ByAnyWorker)?;
                if let Some(next) = self.shared.take_overlapping() {
                    // A caller may run this step (see `WriterTurns`). It must not wait for the sync of a
                    // group that is not its own.
                    self.write(next, Syncing::BySyncer)?;
                }
                return Ok(Step::More);
            }
            // The worker that syncs wakes this one.
            WriterAction::WaitForSync => {
                self.syncs.end_delay_if_awaited();
                return Ok(Step::Idle);
            }
            WriterAction::WaitForMore => {
                let now = self.clock.monotonic();
                let until = *self.batch_deadline.get_or_insert(now + self.shared.options.batch_delay);
                return Ok(Step::After(until.saturating_sub(now)));
            }
            WriterAction::Idle(callbacks, closing) => {
                // These callbacks have no records of their own. Everything before them is durable.
                callbacks.into_iter().for_each(|callback| callback(self.shared.outcome()));
                match closing {
                    Some(Closing::Seal) => return self.close().map(|()| Step::Done),
                    Some(Closing::Stop) => return Ok(Step::Done),
                    None => {}
                }
            }
        }
        let names_newest_change_set = self.shared.change_set() <= self.marked_change_set;
        if !self.needs_marker && names_newest_change_set {
            return Ok(Step::Idle);
        }
        // The delay begins when the last sync ends, not when the write before it begins. Otherwise, on a slow
        // disk, a marker would immediately follow each write, and delay the next one.
        let marker_time = *self.syncs.last_sync.lock() + self.shared.options.sync_marker_delay;
        match marker_time.checked_sub(self.clock.monotonic()) {
            Some(wait) if !wait.is_zero() => Ok(Step::After(wait)),
            _ => {
                self.write_sync_marker()?;
                Ok(Step::More)
            }
        }
    }

    /// Writes one group and syncs it, which runs its callbacks. Leaves the sync to the `Syncer` if `syncing`
    /// requires that, or if the next group can be written or the next segment created meanwhile.
    fn write(&mut self, mut group: PendingGroup, syncing: Syncing) -> Result<(), VlogError> {
        let mut callbacks = std::mem::take(&mut group.callbacks);
        if planted_bug::is("callbacks before the sync") {
            callbacks.drain(..).for_each(|callback| callback(Ok(())));
        }
        let result = self.write_records(&mut group);
        let (file, end) = (self.active.file.clone(), (self.active.identity.segment, self.active.end));
        let mut written =
            WrittenGroup { file, used: group.used, end, callbacks, began: self.last_write, sync_at: None };
        if result.is_err() {
            written.callbacks.append(&mut group.write_callbacks);
            return self.syncs.complete(vec![written], result);
        }
        let is_write_awaited = !group.write_callbacks.is_empty();
        group.write_callbacks.into_iter().for_each(|callback| callback(self.shared.outcome()));
        if let Some((next, footer)) = self.shared.take_footer() {
            return self.end_segment(written, next, *footer);
        }
        if is_write_awaited && written.callbacks.is_empty() {
            // A sync after each of these groups would slow down the next writes.
            written.sync_at = Some(self.last_write + self.shared.options.batch_delay);
        }
        // The caller that runs this step may be one that must not wait for a sync.
        if syncing == Syncing::BySyncer || is_write_awaited || self.shared.syncer_must_sync() {
            self.syncs.hand_over(written);
            return Ok(());
        }
        self.syncs.sync(vec![written])
    }

    /// Writes one group. If the group is the first one of a segment, begins that segment first.
    fn write_records(&mut self, group: &mut PendingGroup) -> Result<(), VlogError> {
        if group.begins_segment {
            self.roll(group.segment, group.previous_footer.take())?;
        }
        debug_assert_eq!(
            group.segment, self.active.identity.segment,
            "the first group of a new segment must have `begins_segment`"
        );
        let mut digest = crc32fast::Hasher::new();
        self.begin_group();
        for pending in &group.records {
            let crc = match pending {
                PendingRecord::Entry(cached) => record::put_entry(&mut self.buffer, &cached.entry),
                PendingRecord::Vote(vote) => record::put_vote(&mut self.buffer, *vote),
                PendingRecord::Truncate(next) => record::put_truncate(&mut self.buffer, *next),
            };
            digest.update(&crc.to_le_bytes());
        }
        debug_assert_eq!(self.buffer.len(), group.used as usize, "length of the group was not as computed");
        self.write_group(group.records.len() as u32, digest.finalize(), group.committed)?;
        self.shared.group_bytes.add(u64::from(group.used));
        self.needs_marker = true;
        Ok(())
    }

    fn write_sync_marker(&mut self) -> Result<(), VlogError> {
        let Some((offset, committed)) = self.shared.reserve_block(self.active.identity.segment) else {
            return Ok(()); // records were appended meanwhile: their group is the proof instead
        };
        debug_assert_eq!(offset, self.active.end, "the open group begins where the last one ended");
        self.begin_group();
        let (records, records_crc) = (0, crc32fast::hash(&[]));
        self.write_group(records, records_crc, committed)?;
        self.needs_marker = false;
        self.sync_end()
    }

    fn begin_group(&mut self) {
        self.buffer.clear();
        self.buffer.resize(GROUP_HEADER_BYTES as usize);
    }

    fn write_group(&mut self, records: u32, records_crc: u32, committed: u64) -> Result<(), VlogError> {
        let used = self.buffer.len() as u32;
        self.buffer.pad_to_block();
        let padding = self.buffer.len() as u64 - u64::from(used);
        self.shared.padding_bytes.fetch_add(padding, Ordering::Relaxed);
        let identity = &self.active.identity;
        let change_set = self.shared.change_set();
        let (durable_segment, durable_end) = self.shared.durable_end();
        let header = GroupHeader {
            segment: identity.segment,
            generation: identity.generation,
            number: self.active.number,
            epoch: identity.epoch,
            length: self.buffer.len() as u32,
            used,
            durable_segment,
            durable_end,
            committed_next: committed,
            change_set,
            previous_crc: self.active.previous_crc,
            records,
            records_crc,
            owner: identity.incarnation,
            has_unknown: false,
            crc: 0,
        };
        let (bytes, crc) = header.encode();
        if let Some(place) = self.buffer.as_mut_slice().get_mut(..bytes.len()) {
            place.copy_from_slice(&bytes);
        }
        let now = self.clock.monotonic();
        let delay = now.saturating_sub(std::mem::replace(&mut self.last_write, now));
        self.active.write_group(&mut self.buffer, delay)?;
        self.active.number += 1;
        self.active.previous_crc = crc;
        self.marked_change_set = change_set;
        if !self.keeping.keeps(self.buffer.capacity(), used as usize, records) {
            self.buffer = AlignedBuf::new();
        }
        Ok(())
    }

    /// Syncs a sync marker or a footer, which did not come from the queue. No other group is in flight.
    fn sync_end(&mut self) -> Result<(), VlogError> {
        sync_file(&*self.active.file)?;
        self.shared.set_durable_end((self.active.identity.segment, self.active.end));
        *self.syncs.last_sync.lock() = self.clock.monotonic();
        Ok(())
    }

    /// Writes the footer of the active segment after its last group. Creates segment `next` while the
    /// `Syncer` syncs the last group and the footer.
    fn end_segment(&mut self, last: WrittenGroup, next: u64, footer: SealInfo) -> Result<(), VlogError> {
        let previous = match self.write_footer(&footer) {
            Ok(previous) => previous,
            Err(error) => return self.syncs.complete(vec![last], Err(error)),
        };
        self.syncs.hand_over(WrittenGroup { end: (previous.segment, self.active.end), ..last });
        self.create_next(next, &footer, previous)
    }

    /// Begins the next segment. If the active one has no footer yet, writes it first.
    ///
    /// Order: footer durable, change-set, first acknowledgement. The new file and its name are durable before the
    /// change-set, too. A crash before the change-set leaves an orphan file and loses nothing. If the change-set
    /// came before the footer, a power loss could lose the end of a segment that the manifest calls complete. So
    /// the first group of a segment waits for the sync of the footer: see [`LogQueue::can_overlap`].
    ///
    /// [`LogQueue::can_overlap`]: crate::write::queue::LogQueue::can_overlap
    fn roll(&mut self, segment: u64, footer: Option<Box<SealInfo>>) -> Result<(), VlogError> {
        if let Some(footer) = footer {
            let previous = self.write_footer(&footer)?;
            self.sync_end()?;
            self.create_next(segment, &footer, previous)?;
        }
        if let Some(NextSegment { segment, previous }) = self.next.take() {
            self.active = segment;
            self.record_and_publish_segment(Some(previous))?;
        }
        Ok(())
    }

    /// Creates the file of the next segment. `footer` has the state of the log at the end of the active one.
    fn create_next(
        &mut self,
        segment: u64,
        footer: &SealInfo,
        previous: SealedSegment,
    ) -> Result<(), VlogError> {
        self.free_unused_space()?;
        // Vote and last entry as of the time when the active segment became full. `hard_state` may already
        // include later records.
        let vote = footer.vote.filter(|_| !planted_bug::is("vote not carried into the next segment"));
        let log_state = HardState { vote, last: footer.last, ..self.shared.hard_state() };
        let file = self.catalog.next_file();
        let segment = ActiveSegment::create(&self.shared, &*self.vfs, segment, &log_state, &file)?;
        self.shared.set_segment_bytes_max(file.segment_bytes_max());
        self.next = Some(NextSegment { segment, previous });
        Ok(())
    }

    /// Completes the last segment. So after a clean close, the manifest has the end of each segment.
    fn close(&mut self) -> Result<(), VlogError> {
        let sealed = self.write_footer(&self.shared.seal_info(self.active.identity.segment))?;
        self.sync_end()?;
        self.free_unused_space()?;
        let number = self.catalog.record(Some(sealed), None)?;
        self.shared.note_change_set(number);
        Ok(())
    }

    /// Writes the footer of the active segment. The caller syncs it.
    fn write_footer(&mut self, info: &SealInfo) -> Result<SealedSegment, VlogError> {
        let segment = self.active.identity.segment;
        let summary = SegmentSummary { end: self.active.end, ..info.summary.clone() };
        let body = footer::encode_footer(&summary, &info.offsets);
        self.begin_group();
        let crc = record::put_footer(&mut self.buffer, &body);
        let (records, records_crc) = (1, crc32fast::hash(&crc.to_le_bytes()));
        self.write_group(records, records_crc, self.shared.hard_state().committed_next)?;
        Ok(SealedSegment { segment, summary })
    }

    /// Frees the disk space after the end of the active segment: preallocated blocks, and old content of a
    /// recycled file.
    fn free_unused_space(&self) -> Result<(), VlogError> {
        Ok(self.active.file.set_len(self.active.end)?)
    }

    /// Records the active segment in the manifest, and makes it readable.
    fn record_and_publish_segment(&self, sealed: Option<SealedSegment>) -> Result<(), VlogError> {
        let identity = self.active.identity;
        let opened = OpenedSegment {
            segment: identity.segment,
            file: identity.file,
            generation: identity.generation,
            epoch: identity.epoch,
        };
        let old = sealed.as_ref().map(|sealed| (sealed.segment, sealed.summary.end));
        let number = self.catalog.record(sealed, Some(opened))?;
        self.shared.publish_segment(identity.segment, self.active.reader.clone(), old);
        self.shared.note_change_set(number);
        Ok(())
    }
}

impl Drop for LogWriter {
    fn drop(&mut self) {
        self.syncs.note_writer_ended();
    }
}

impl std::fmt::Debug for LogWriter {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("LogWriter").field("path", &self.active.path).field("end", &self.active.end).finish()
    }
}

/// The writer behind a lock. The thread that holds the lock has the turn.
pub(crate) struct WriterTurns {
    writer: Mutex<SharedWriter>,
    /// Time after which the worker tries again if a caller has the turn.
    retry_delay: Duration,
}

struct SharedWriter {
    /// `None` when the log has ended.
    writer: Option<LogWriter>,
    /// True if the worker sleeps until it is woken. A caller that steps the writer must then wake the worker:
    /// otherwise no thread writes the next sync marker.
    worker_sleeps: bool,
}

struct WriterWorker(Arc<WriterTurns>);

impl SharedWriter {
    fn step(&mut self) -> Step {
        let Some(writer) = &mut self.writer else { return Step::Done };
        let step = writer.step();
        if step == Step::Done {
            self.writer = None;
        }
        step
    }
}

impl WriterTurns {
    /// `retry_delay` must not be longer than [`crate::VlogOptions::sync_marker_delay`], or a marker would be
    /// late.
    pub(crate) fn new(writer: LogWriter, retry_delay: Duration) -> Arc<Self> {
        Arc::new(Self {
            writer: Mutex::new(SharedWriter { writer: Some(writer), worker_sleeps: false }),
            retry_delay,
        })
    }

    /// Returns the turns of a log without a writer.
    pub(crate) fn ended() -> Arc<Self> {
        let writer = Mutex::new(SharedWriter { writer: None, worker_sleeps: false });
        Arc::new(Self { writer, retry_delay: Duration::ZERO })
    }

    /// Returns the worker that steps the writer.
    pub(crate) fn worker(self: &Arc<Self>) -> Box<dyn Worker> {
        Box::new(WriterWorker(self.clone()))
    }

    /// Steps the writer once, unless another thread has the turn. Returns true if the caller must wake the
    /// worker.
    pub(crate) fn step_if_free(&self, shared: &LogShared) -> bool {
        let Some(mut writer) = self.writer.try_lock() else { return true };
        // After a panic, the log must not go on: the group that was being written may be lost.
        abort_on_panic("vlog-writer", || writer.step());
        let worker_sleeps = std::mem::take(&mut writer.worker_sleeps);
        drop(writer);
        // `has_work` is checked after the turn: a worker that was woken during the turn has found the writer
        // busy. If work is left, the worker must be woken again.
        worker_sleeps || shared.has_work()
    }
}

impl Worker for WriterWorker {
    fn step(&mut self) -> Step {
        // The caller that has the turn wakes this worker if it leaves work.
        let Some(mut writer) = self.0.writer.try_lock() else { return Step::After(self.0.retry_delay) };
        let step = writer.step();
        writer.worker_sleeps = step == Step::Idle;
        step
    }
}
