//! The engine: one log, its memtables and tables, and the workers that flush, compact and collect garbage.
//!
//! ```text
//! log().append -> durable -> committed -> apply(entry) -> memtable -> flush (one change-set) -> table
//! ```
//! The caller decides which entries are committed, and applies them in order. The caller of an embedded store
//! is [`Db`](crate::Db), that of a replicated store is the consensus library.
//!
//! This file has the store, and the state that it shares with its workers. Its other methods are in the files of
//! their task.

pub(crate) mod apply;
mod bursts;
pub(crate) mod changes;
mod checkpoint;
pub(crate) mod clock;
mod deletion;
mod departed;
pub(crate) mod directory_size;
pub(crate) mod disk_map;
pub(crate) mod export;
mod flush;
mod history_inbox;
pub(crate) mod holds;
pub(crate) mod import;
mod key_rules;
pub(crate) mod key_spaces;
mod log_checksum;
mod log_garbage;
pub(crate) mod lost_records;
pub(crate) mod manifest;
mod manifest_history;
pub(crate) mod open;
pub(crate) mod ownership;
pub(crate) mod pins;
pub(crate) mod progress;
pub(crate) mod purge;
pub(crate) mod read_points;
pub(crate) mod stalls;
mod stats;
pub(crate) mod taken_pointers;
mod totals;
pub(crate) mod tree;
mod verify;
pub(crate) mod view;

use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use kv_vfs::{Clock, Executor, Latch, Vfs, WorkerHandle};
use kv_vlog::{Entry, LogTime, Position, Vlog};
use parking_lot::Mutex;

use crate::cold::state::ColdState;
use crate::compaction::jobs::JobTable;
use crate::error::StoreError;
use crate::gc::state::GcState;
use crate::key::Seq;
use crate::log_clock::ClockOffsets;
use crate::options::Options;
use crate::read::prefetch::ValuePrefetcher;
use crate::read::values::ValueLoader;
use crate::store::clock::ClockRecord;
use crate::store::deletion::DeletionPacer;
use crate::store::manifest::SharedManifest;
use crate::store::stalls::{Counters, FileWriteCounters, OutOfSpaceErrors, StallState};
use crate::store::tree::Applier;
use crate::transfer::staging::Staging;

pub use crate::changes::StoredChange;
pub(crate) use crate::key::visible_after;
pub use apply::entry::{COUNTER_BYTES_END, Evaluation, Sum, WriteOutcome, parse_counter};
pub use apply::sessions::{EntryEffect, SESSION_ID_BYTES};
pub use changes::{ChangeListStats, visit_changes_with_kept};
pub use disk_map::{Census, DiskMap, DiskPart, DiskParts, FileParts};
pub use export::StateExport;
pub use export::contents::RangeHash;
pub use export::files::{ExportedFile, FilesExport};
pub use export::record::ExportPosition;
pub use export::record::{ExportRecord, ExportValue};
pub(crate) use import::INSTALL_CAUSE;
pub use import::StateImport;
pub use log_garbage::LogGarbage;
pub use open::{Environment, StoreIdentity};
pub use ownership::Ownership;
pub use pins::{PinOwner, PinnedFile};
pub use progress::WorkProgress;
pub use stalls::StallStats;
pub use stats::{
    DiskSpace, LevelStats, ReadStats, SegmentInfo, Stats, Verification, WriteStats, list_segments,
};
pub(crate) use tree::LsmTree;
pub use verify::{VerifiableFile, verify_segment};

/// A store of keys and values. The caller decides which log entries are committed, and applies them in order.
pub struct Store {
    pub(crate) shared: Arc<StoreInner>,
    pub(crate) executor: Arc<dyn Executor>,
    pub(crate) flusher: Arc<dyn WorkerHandle>,
    /// Ends the delays of throttled writes.
    pub(crate) stall_timer: Arc<dyn WorkerHandle>,
    /// Runs value GC.
    pub(crate) collector: Arc<dyn WorkerHandle>,
    /// Reads values from their cache or from segments.
    pub(crate) values: Arc<ValueLoader>,
    /// Reads values ahead with several threads.
    pub(crate) prefetcher: Arc<ValuePrefetcher>,
    /// Description of the unacknowledged write that was cut from the end of the log at open.
    pub(crate) torn: Option<String>,
    /// Log entries that recovery does not know to be committed. Large values are pointers.
    pub(crate) uncommitted: Mutex<Vec<Entry>>,
}

/// State that the store shares with its workers.
pub(crate) struct StoreInner {
    pub tree: LsmTree,
    pub manifest: Arc<SharedManifest>,
    pub log: Arc<Vlog>,
    pub clock: Arc<dyn Clock>,
    /// Right to apply entries. One thread has it at a time.
    pub applier: Mutex<Applier>,
    /// Serialises changes of the set of tables: a whole flush holds it, and a compaction while it records its
    /// outputs. Also held to install a state received from another node, and to drop or remap segments.
    ///
    /// Lock order: after `applier`, before the locks inside `tree` and `manifest`. A thread that holds it
    /// never waits for a worker.
    pub file_set_lock: Arc<Mutex<()>>,
    pub gc_state: Arc<GcState>,
    pub cold: ColdState,
    pub staging: Staging,
    /// Latches of callers that wait for a change of memtables or tables.
    pub waiters: Mutex<Vec<Arc<Latch>>>,
    /// Running compactions. A thread that holds this lock takes none of `applier`, `file_set_lock` and
    /// `waiters`.
    pub compactions: Mutex<JobTable>,
    /// The compaction workers. Set after this state exists, because they use it.
    pub compactors: OnceLock<Vec<Arc<dyn WorkerHandle>>>,
    pub stalls: StallState,
    pub counters: Counters,
    pub work: progress::WorkList,
    /// Bytes written to the data directory, by kind of file.
    pub written: Arc<FileWriteCounters>,
    pub directory_size: directory_size::DirectorySize,
    pub clock_record: ClockRecord,
    /// Deletes large files in steps.
    pub deletion_pacer: Arc<DeletionPacer>,
    pub flushes_out_of_space: OutOfSpaceErrors,
    pub compactions_out_of_space: OutOfSpaceErrors,
    /// Monotonic time at which the store was opened.
    pub opened_at: Duration,
    /// Monotonic time of the last entry that changed data, or of the start of the store, in ns.
    pub changed_at_ns: AtomicU64,
    /// Index + 1 of the last entry that changed data, stored after `Options::idle_after` without writes. The
    /// store is idle while this is still the last such entry.
    pub idle_at: AtomicU64,
    pub running: RunState,
}

/// Reasons for which a store no longer works.
pub(crate) struct RunState {
    stopping: AtomicBool,
    /// Error that has stopped the store permanently; `None`: it works.
    poisoned: Mutex<Option<String>>,
}

impl RunState {
    fn check_poisoned(&self) -> Result<(), StoreError> {
        match &*self.poisoned.lock() {
            Some(why) => Err(StoreError::Poisoned { why: why.clone() }),
            None => Ok(()),
        }
    }

    /// Returns an error if the store has failed, or is being closed.
    pub(crate) fn check(&self) -> Result<(), StoreError> {
        self.check_poisoned()?;
        if self.stopping.load(Ordering::Acquire) { Err(StoreError::Closed) } else { Ok(()) }
    }
}

impl StoreInner {
    pub(crate) fn is_stopping(&self) -> bool {
        self.running.stopping.load(Ordering::Acquire)
    }

    /// Stops the store permanently after a failed write of a table or of the manifest, or a failed apply.
    /// Also stops the log: it must not acknowledge writes that the store cannot apply.
    pub(crate) fn poison(&self, error: &StoreError) {
        let why = self.running.poisoned.lock().get_or_insert_with(|| error.to_string()).clone();
        // Report the failure before waiting callers see it.
        (self.tree.options.on_fatal)(&why);
        self.log.fail(&why);
        self.compactions.lock().cancel_manual();
        self.wake_waiters();
    }

    /// Stops the store if the error is a failed sync or change-set.
    pub(crate) fn poison_if_not_durable(&self, error: &StoreError) {
        if matches!(error, StoreError::Poisoned { .. } | StoreError::Manifest(_)) && self.check().is_ok() {
            self.poison(error);
        }
    }

    /// Stops the store permanently if the log has failed. The log has already called `on_fatal`.
    pub(crate) fn poison_if_log_failed(&self) {
        if let Err(error) = self.log.check() {
            self.running.poisoned.lock().get_or_insert_with(|| error.to_string());
            self.compactions.lock().cancel_manual();
            self.wake_waiters();
        }
    }

    pub(crate) fn check(&self) -> Result<(), StoreError> {
        self.running.check_poisoned()
    }

    pub(crate) fn begin_work(&self, kind: &str, total_bytes: u64) -> Arc<WorkProgress> {
        self.work.begin(kind, self.clock.unix_ms(), total_bytes)
    }

    pub(crate) fn wake_waiters(&self) {
        self.waiters.lock().drain(..).for_each(|latch| latch.open());
    }

    /// Updates write pressure and wakes waiters and workers. Call it after the set of tables has changed.
    pub(crate) fn on_tables_changed(&self) {
        self.update_write_pressure();
        self.wake_waiters();
        self.wake_compactors();
        self.wake_collector_if_urgent();
        self.cold.workers.wake_planner();
    }

    pub(crate) fn wake_compactors(&self) {
        self.compactors.get().into_iter().flatten().for_each(|compactor| compactor.wake());
    }

    /// Records the time at which an entry changes data. Call it before the entry is applied.
    pub(crate) fn note_change(&self) {
        self.changed_at_ns.store(self.clock.monotonic().as_nanos() as u64, Ordering::Release);
    }

    /// Returns true if nothing has been written for `Options::idle_after`.
    pub(crate) fn is_idle(&self) -> bool {
        let next = self.tree.progress().changed.map_or(0, |index| index + 1);
        next > 0 && next == self.idle_at.load(Ordering::Acquire)
    }
}

impl std::fmt::Debug for Store {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Store").field("dir", &self.shared.tree.dir).finish_non_exhaustive()
    }
}

impl Store {
    /// The log.
    #[must_use]
    pub fn log(&self) -> &Arc<Vlog> {
        &self.shared.log
    }

    /// The options that the store was opened with.
    #[must_use]
    pub fn options(&self) -> &Options {
        &self.shared.tree.options
    }

    /// Adds work of the caller to [`Store::running_work`].
    #[must_use]
    pub fn begin_work(&self, kind: &str, total_bytes: u64) -> Arc<WorkProgress> {
        self.shared.begin_work(kind, total_bytes)
    }

    /// Returns the running flush, compactions, GC jobs and backups, oldest first. Does not wait for the disk.
    #[must_use]
    pub fn running_work(&self) -> Vec<Arc<WorkProgress>> {
        self.shared.work.running()
    }

    /// The last entry applied.
    #[must_use]
    pub fn applied(&self) -> Option<Position> {
        self.shared.tree.applied()
    }

    /// The last flushed entry: all entries up to it are in tables.
    #[must_use]
    pub fn flushed(&self) -> Option<Position> {
        *self.shared.tree.flushed.lock()
    }

    /// The file system, and the data directory on it.
    #[must_use]
    pub fn data_dir(&self) -> (&Arc<dyn Vfs>, &Path) {
        (&self.shared.tree.vfs, &self.shared.tree.dir)
    }

    /// Returns the last applied entry, and the running checksum of the log up to it. `None`: unknown. Replicas that have
    /// applied the same entries have the same checksum. It begins with the entry that puts
    /// [`CHECKSUM_KEY`](crate::key::CHECKSUM_KEY).
    #[must_use]
    pub fn log_checksum(&self) -> Option<(Position, u64)> {
        self.shared.tree.log_checksum()
    }

    /// Returns the running checksums of the log after up to 64 recent entries, each with the index of the entry. These
    /// indexes are multiples of 1,024, so that they are the same on all replicas.
    #[must_use]
    pub fn log_checksums(&self) -> Vec<(u64, u64)> {
        self.shared.tree.kept_checksums()
    }

    /// Returns the log time of the last applied entry.
    #[must_use]
    pub fn log_time(&self) -> LogTime {
        self.shared.tree.newest_read_point().time
    }

    /// Returns the log time as of an applied entry. Only the log times of recent entries are known. For an older
    /// entry, returns the newest log time.
    #[must_use]
    pub fn log_time_at(&self, index: u64) -> LogTime {
        match self.shared.tree.time_at(index) {
            0 => self.log_time(), // unknown
            time => time,
        }
    }

    /// Returns the clock offsets that were recorded last ([`crate::LogClock::with_offsets`]).
    #[must_use]
    pub fn clock_offsets(&self) -> Option<ClockOffsets> {
        self.shared.clock_record.offsets()
    }

    /// Calls `next` with the recorded clock offsets, and records the result, unless it is `None`. Durable on
    /// return. Does nothing if the store is stopping.
    ///
    /// # Errors
    /// A failed write or sync. The old offsets are then still recorded, and the call can be repeated.
    pub fn record_clock_offsets(
        &self,
        next: impl FnOnce(Option<ClockOffsets>) -> Option<ClockOffsets>,
    ) -> Result<(), StoreError> {
        let (vfs, dir) = self.data_dir();
        let unless_stopping = |recorded| next(recorded).filter(|_| !self.shared.is_stopping());
        self.shared.clock_record.record(&**vfs, dir, unless_stopping)
    }

    /// Returns true if any value has an expiry, so that reads depend on the time.
    #[must_use]
    pub fn has_expiring_values(&self) -> bool {
        self.shared.tree.view().may_expire()
    }

    /// Returns true if a value may expire between the current log time and `now`.
    #[must_use]
    pub fn expires_until(&self, now: LogTime) -> bool {
        self.shared.tree.view().expires_between(self.log_time(), now)
    }

    /// Returns the approximate log time after which noticeably more versions of some table have expired.
    /// `None` if no table holds versions that expire later.
    #[must_use]
    pub fn next_expiry(&self) -> Option<LogTime> {
        let (view, time) = (self.shared.tree.view(), self.log_time());
        view.tables.iter().filter_map(|table| table.reader.properties().expiries.next_after(time)).min()
    }

    /// The oldest revision that [`Store::snapshot_at`] can read; `None`: only the newest state can be read.
    #[must_use]
    pub fn oldest_revision(&self) -> Option<Seq> {
        self.shared.tree.oldest_revision()
    }

    /// The newest membership applied, with its position in the log.
    #[must_use]
    pub fn membership(&self) -> Option<(Position, Bytes)> {
        self.shared.tree.progress().membership
    }

    /// Sets whether past revisions are kept, as far as the options say. A server whose disk runs low gives them up: only
    /// the newest state can then be read.
    pub fn keep_past_revisions(&self, are_kept: bool) {
        self.shared.tree.keep_history(are_kept);
    }

    /// Returns a description of the unacknowledged write that was cut from the end of the log at open.
    #[must_use]
    pub fn torn_tail(&self) -> Option<&str> {
        self.torn.as_deref()
    }

    /// Returns the failure after which the store takes no writes any more, as [`Options::on_fatal`] gets it.
    #[must_use]
    pub fn failure(&self) -> Option<String> {
        match self.check().and_then(|()| Ok(self.shared.log.check()?)) {
            Err(StoreError::Poisoned { why }) if !self.shared.is_stopping() => Some(why),
            _ => None,
        }
    }

    /// Returns an error if the store takes no writes any more.
    pub(crate) fn check(&self) -> Result<(), StoreError> {
        self.shared.check()
    }

    /// Returns the entries after the last one that recovery knows to be committed. The caller applies them
    /// when they are committed, or truncates them. Later calls return nothing.
    #[must_use]
    pub fn take_uncommitted(&self) -> Vec<Entry> {
        std::mem::take(&mut self.uncommitted.lock())
    }

    /// Flushes, seals the log and stops the workers. Later writes fail.
    pub fn close(&self) -> Result<(), StoreError> {
        let flushed = self.flush();
        self.stop_workers();
        // In a group of its own, the vote lets the next start pass damage in any other one. `close` reports a failure.
        _ = self.shared.log.wait_durable().and_then(|()| self.shared.log.repeat_vote());
        // Close the log after the workers have ended: sealing its last segment must be the last change-set.
        let closed = self.shared.log.close();
        flushed?;
        if let Err(error) = self.shared.tree.save_changes() {
            tracing::warn!(%error, "the newest changes were not saved: watchers that are behind get a gap");
        }
        Ok(closed?)
    }

    /// Stops the workers and the log without a flush: the next open replays the log. Appended entries are
    /// still written. Later writes fail. Does nothing after [`Store::close`].
    pub fn stop(&self) {
        self.stop_workers();
        if let Err(error) = self.shared.log.stop() {
            tracing::warn!(%error, "the log did not stop cleanly");
        }
    }

    fn stop_workers(&self) {
        self.shared.running.stopping.store(true, Ordering::Release);
        self.shared.cold.files.access.stop();
        let compactors = self.shared.compactors.get().into_iter().flatten();
        let others = compactors.chain(self.shared.cold.workers.handles());
        for worker in [&self.flusher, &self.stall_timer, &self.collector].into_iter().chain(others) {
            worker.wake();
            worker.join();
        }
        self.shared.manifest.history.stop();
        self.prefetcher.stop();
        self.shared.cold.files.access.resume_reads();
        self.shared.compactions.lock().clear();
        // Waiting callers would block for ever: the workers have ended.
        self.shared.wake_waiters();
        self.shared.tree.disposal.detach();
        self.shared.deletion_pacer.stop();
        self.shared.clock_record.stop();
    }
}
