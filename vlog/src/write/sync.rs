//! Syncs written groups, then runs their callbacks. Usually the writer does this itself. If it can write the
//! next group or create the next segment meanwhile, a second worker (`Syncer`) does it. So it does for groups whose
//! callers wait only for the write: these groups share a sync after the batch delay.

use std::collections::VecDeque;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use kv_vfs::{Clock, File, Step, Worker, WorkerHandle, planted_bug};
use parking_lot::Mutex;

use crate::error::VlogError;
use crate::format::GROUP_HEADER_BYTES;
use crate::options::Callback;
use crate::write::queue::LogShared;

/// A group that is written, but not synced.
pub(crate) struct WrittenGroup {
    pub file: Arc<dyn File>,
    /// Length without padding, in bytes.
    pub used: u32,
    /// Segment and offset of its end.
    pub end: (u64, u64),
    pub callbacks: Vec<Callback>,
    /// Time at which its write began.
    pub began: Duration,
    /// Time until which the sync may wait for further groups; `None`: it must begin now.
    pub sync_at: Option<Duration>,
}

/// Syncs groups for the writer and the `Syncer`. Keeps the written groups that the `Syncer` must sync.
pub(crate) struct Syncs {
    shared: Arc<LogShared>,
    clock: Arc<dyn Clock>,
    /// Time at which the last sync ended.
    pub last_sync: Mutex<Duration>,
    unsynced: Mutex<UnsyncedGroups>,
    workers: OnceLock<SyncWorkers>,
}

#[derive(Default)]
struct UnsyncedGroups {
    /// Groups of one segment, oldest first.
    groups: VecDeque<WrittenGroup>,
    writer_has_ended: bool,
}

/// The two workers, which wake each other.
pub(crate) struct SyncWorkers {
    pub writer: Arc<dyn WorkerHandle>,
    pub syncer: Arc<dyn WorkerHandle>,
}

/// Worker that syncs groups while the writer writes the next one, or creates the next segment.
pub(crate) struct Syncer(pub Arc<Syncs>);

impl Syncs {
    pub(crate) fn new(shared: Arc<LogShared>, clock: Arc<dyn Clock>) -> Arc<Self> {
        let (last_sync, unsynced) = (Mutex::default(), Mutex::default());
        Arc::new(Self { shared, clock, last_sync, unsynced, workers: OnceLock::new() })
    }

    /// Sets the workers. Called once, before the first group.
    pub(crate) fn attach(&self, workers: SyncWorkers) {
        let _ = self.workers.set(workers);
    }

    /// Leaves a group to the `Syncer`.
    pub(crate) fn hand_over(&self, mut group: WrittenGroup) {
        let mut unsynced = self.unsynced.lock();
        if planted_bug::is("acknowledgement out of order") && !unsynced.groups.is_empty() {
            group.callbacks.drain(..).for_each(|callback| callback(Ok(())));
        }
        // The timer of the oldest group also covers this one.
        let has_timer = group.sync_at.is_some() && !unsynced.groups.is_empty();
        unsynced.groups.push_back(group);
        drop(unsynced);
        if !has_timer {
            self.wake(|workers| &workers.syncer);
        }
    }

    /// Wakes the `Syncer` if it delays a sync that is now awaited.
    pub(crate) fn end_delay_if_awaited(&self) {
        let is_delayed = self.unsynced.lock().groups.front().is_some_and(|oldest| oldest.sync_at.is_some());
        if is_delayed && self.shared.is_sync_awaited() {
            self.wake(|workers| &workers.syncer);
        }
    }

    /// Returns the time for which the sync of these groups may still wait; `None` if it must begin now.
    fn remaining_delay(&self, groups: &VecDeque<WrittenGroup>) -> Option<Duration> {
        // `None` sorts first, so one group that must not wait decides.
        let sync_at = groups.iter().map(|group| group.sync_at).min()??;
        let delay = sync_at.saturating_sub(self.clock.monotonic());
        (!delay.is_zero() && !self.shared.is_sync_awaited()).then_some(delay)
    }

    /// Tells the `Syncer` that the writer has ended, so that no more groups come.
    pub(crate) fn note_writer_ended(&self) {
        self.unsynced.lock().writer_has_ended = true;
        self.wake(|workers| &workers.syncer);
    }

    /// Blocks until the `Syncer` has ended.
    pub(crate) fn join(&self) {
        if let Some(workers) = self.workers.get() {
            workers.syncer.join();
        }
    }

    fn wake(&self, which: impl Fn(&SyncWorkers) -> &Arc<dyn WorkerHandle>) {
        if let Some(workers) = self.workers.get() {
            which(workers).wake();
        }
    }

    /// Syncs groups of one file, oldest first, with one sync. Then runs their callbacks.
    pub(crate) fn sync(&self, groups: Vec<WrittenGroup>) -> Result<(), VlogError> {
        let Some(newest) = groups.last() else { return Ok(()) };
        let synced = match self.shared.outcome() {
            Ok(()) => sync_file(&*newest.file),
            failed => failed,
        };
        self.complete(groups, synced)
    }

    /// Runs the callbacks of groups after their sync. `synced` is its result, or the error of a failed write.
    pub(crate) fn complete(
        &self,
        groups: Vec<WrittenGroup>,
        synced: Result<(), VlogError>,
    ) -> Result<(), VlogError> {
        let (count, end) = (groups.len(), groups.last().map(|group| group.end).unwrap_or_default());
        let bytes = groups.iter().map(|group| u64::from(group.used - GROUP_HEADER_BYTES)).sum();
        let now = self.clock.monotonic();
        *self.last_sync.lock() = now;
        let mut callbacks = Vec::new();
        for group in groups {
            self.shared.sync_micros.add_micros(now.saturating_sub(group.began));
            callbacks.extend(group.callbacks);
        }
        match &synced {
            // Also run callbacks that have no records of their own, if everything before them is durable.
            Ok(()) => callbacks.append(&mut self.shared.complete_groups(count, bytes, end)),
            Err(_) if planted_bug::is("failed write acknowledged") => {
                callbacks.into_iter().for_each(|callback| callback(Ok(())));
                self.shared.forget_groups(count);
                return Ok(());
            }
            // After a failed sync it is unknown what is on disk. So the sync is never retried, and nothing
            // more is acknowledged.
            Err(error) => self.shared.poison(error),
        }
        // The callbacks run after `complete_groups` or `poison`: before that, `outcome` does not know the
        // result of the sync.
        callbacks.into_iter().for_each(|callback| callback(self.shared.outcome()));
        self.shared.forget_groups(count);
        synced
    }
}

impl Worker for Syncer {
    fn step(&mut self) -> Step {
        let Self(syncs) = self;
        let (groups, writer_has_ended) = {
            let mut unsynced = syncs.unsynced.lock();
            if let Some(delay) = syncs.remaining_delay(&unsynced.groups) {
                return Step::After(delay);
            }
            (Vec::from(std::mem::take(&mut unsynced.groups)), unsynced.writer_has_ended)
        };
        if groups.is_empty() {
            return if writer_has_ended { Step::Done } else { Step::Idle };
        }
        // The error needs no handling here: `sync` has stopped the log, and the writer notices that.
        let _ = syncs.sync(groups);
        syncs.wake(|workers| &workers.writer);
        Step::More
    }
}

/// Makes the written groups of a file durable.
pub(crate) fn sync_file(file: &dyn File) -> Result<(), VlogError> {
    let synced = planted_bug::unless("group not synced", || file.sync_data());
    if synced.is_err() && planted_bug::is("failed sync retried") {
        return Ok(file.sync_data()?);
    }
    Ok(synced?)
}
