//! Path of a write: append to the log, wait until the entry is as durable as requested, apply it to the memtable.
//! Entries are applied in log order.

use std::collections::VecDeque;
use std::ops::RangeBounds;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use kv_vfs::{Clock, Latch, Step, Worker};
use kv_vlog::{Appended, Entry, LogTime, Op, Payload, Position};
use parking_lot::{Mutex, MutexGuard};

use super::batch::Durability;
use super::put_space::PutSpace;
use crate::error::StoreError;
use crate::key::Seq;
use crate::log_clock::LogClock;
use crate::range::ScanRange;
use crate::store::key_spaces::DroppedKeys;
use crate::store::{Store, WriteOutcome};

/// The term of all entries of an embedded database.
const TERM: u64 = 1;

/// Time between two checks for expired data that is not being read, and between two checks of the clock offsets.
const RECLAIM_INTERVAL: Duration = Duration::from_secs(10);

/// Time between two checks whether the flush has ended for which the removal of dropped keys waits.
const FLUSH_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Time after which a read that waits for a write checks again whether it must wait.
const APPLYING_WAIT: Duration = Duration::from_millis(1);

/// Place for the result of an entry. The thread that applies the entry fills it.
type SharedResult = Arc<Mutex<Option<Result<WriteOutcome, StoreError>>>>;

/// An entry of the log that is not applied yet, and the place for its result.
struct Waiting {
    entry: Appended,
    result: SharedResult,
}

/// The caller's part of a [`Waiting`] entry.
struct Queued {
    index: u64,
    durability: Durability,
    /// Opens when the entry is as durable as requested, or never will be.
    stored: Arc<Latch>,
    result: SharedResult,
}

/// Appends and applies the writes of a database.
pub(super) struct DbWriter {
    store: Arc<Store>,
    clock: Arc<dyn Clock>,
    log_clock: Mutex<LogClock>,
    put_space: PutSpace,
    /// Writes in log order, not yet applied.
    waiting: Mutex<VecDeque<Waiting>>,
    /// Held by the thread that applies entries. Lock order: `applying`, then `waiting`.
    applying: Mutex<()>,
    pub dropped_keys: Mutex<DroppedKeys>,
    /// True once the database is being closed. The [`Reclaimer`] then ends.
    pub stopping: AtomicBool,
    /// True if there is no log to write to. Then `stopping` is true from the beginning.
    pub is_read_only: bool,
    /// True once the log takes no more entries, and nothing is flushed. Log time then advances in memory.
    pub is_closed: AtomicBool,
}

impl DbWriter {
    pub(super) fn new(store: Arc<Store>, clock: Arc<dyn Clock>, is_read_only: bool) -> Self {
        Self {
            log_clock: Mutex::new(
                LogClock::new(store.log_time()).with_offsets(store.clock_offsets(), clock.boot_id()),
            ),
            store,
            clock,
            put_space: PutSpace::default(),
            waiting: Mutex::default(),
            applying: Mutex::new(()),
            dropped_keys: Mutex::default(),
            stopping: AtomicBool::new(is_read_only),
            is_read_only,
            is_closed: AtomicBool::new(is_read_only),
        }
    }

    /// Returns the log time for a new entry.
    pub(super) fn log_time_now(&self) -> LogTime {
        self.log_clock.lock().now(self.clock.unix_ms(), self.clock.since_boot())
    }

    /// Records the clock offsets if they have changed, so that log time continues after a restart.
    pub(super) fn record_clock_offsets(&self) -> Result<(), StoreError> {
        self.store.record_clock_offsets(|recorded| {
            let mut clock = self.log_clock.lock();
            clock.offsets_to_record(self.clock.unix_ms(), self.clock.since_boot(), recorded)
        })
    }

    /// Writes operations, and waits until they are as durable as requested.
    pub(super) fn write(&self, ops: Vec<Op>, durability: Durability) -> Result<WriteOutcome, StoreError> {
        let _put = self.put_space.admit(&self.store, &ops)?;
        let time = self.log_time_now();
        if durability == Durability::Batched {
            return self.write_next(ops, time, &self.applying.lock());
        }
        let queued = self.append(ops, time, durability, &mut self.waiting.lock())?;
        self.finish(queued)
    }

    /// Does the same as [`DbWriter::write`], unless a key in `ranges` was set after the revision `seen`. Then writes
    /// nothing, and returns `None`. The log has no condition for this, so no entry may be appended between the
    /// comparison and this one.
    pub(super) fn write_unless_set(
        &self,
        ops: Vec<Op>,
        durability: Durability,
        ranges: &[ScanRange],
        seen: Seq,
    ) -> Result<Option<WriteOutcome>, StoreError> {
        let _put = self.put_space.admit(&self.store, &ops)?;
        let time = self.log_time_now();
        // With both locks, each entry of the log is either applied or in the queue.
        let applying = self.applying.lock();
        for range in ranges {
            for item in self.store.scan(range.clone())? {
                if item?.revision > seen {
                    return Ok(None);
                }
            }
        }
        let mut waiting = self.waiting.lock();
        let sets_key =
            |op: &Op| matches!(op, Op::Put { key, .. } if ranges.iter().any(|range| range.contains(key)));
        let conflict = waiting.iter().rfind(|queued| queued.entry.payload.ops().iter().any(sets_key));
        if let Some(index) = conflict.map(|queued| queued.entry.at.index) {
            drop((waiting, applying));
            // Otherwise the next attempt would not see that entry either.
            self.store.log().wait_durable()?;
            let _applying = self.applying.lock();
            self.apply_waiting(index);
            return Ok(None);
        }
        let queued = self.append(ops, time, durability, &mut waiting)?;
        drop((waiting, applying));
        self.finish(queued).map(Some)
    }

    /// Appends an entry and queues it. One lock covers both, so that the queue is in log order. The caller must call
    /// [`DbWriter::finish`] next.
    fn append(
        &self,
        ops: Vec<Op>,
        time: LogTime,
        durability: Durability,
        waiting: &mut VecDeque<Waiting>,
    ) -> Result<Queued, StoreError> {
        let log = self.store.log();
        let (stored, result) = (Arc::new(Latch::default()), Arc::new(Mutex::new(None)));
        let entry = match durability {
            Durability::Sync => log.append_for(TERM, time, ops, stored.clone())?,
            Durability::Written => log.append_for_write(TERM, time, ops, stored.clone())?,
            Durability::Batched => log.append_next(TERM, time, ops, None)?,
        };
        let index = entry.at.index;
        waiting.push_back(Waiting { entry, result: result.clone() });
        Ok(Queued { index, durability, stored, result })
    }

    /// Waits until a queued entry is as durable as requested, and applies it.
    fn finish(
        &self,
        Queued { index, durability, stored, result }: Queued,
    ) -> Result<WriteOutcome, StoreError> {
        let log = self.store.log();
        match durability {
            Durability::Sync => {
                log.wait(&stored);
                // The latch also opens if the write has failed. Then `wait_durable` returns the error.
                if log.durable_next() <= index {
                    log.wait_durable()?;
                }
            }
            Durability::Written => log.wait_written(&stored)?,
            Durability::Batched => {}
        }
        {
            let _applying = self.applying.lock();
            // Does nothing if another thread has applied the entry together with its own.
            self.apply_waiting(index);
            log.set_committed(index + 1);
        }
        let result = result.lock().take();
        result.unwrap_or_else(|| Err(StoreError::Invalid("a write was not applied".into())))
    }

    /// Appends and applies an entry. The caller holds `applying` since before the append, so no other thread
    /// can apply this entry or a later one. Therefore the entry is not queued.
    fn write_next(
        &self,
        ops: Vec<Op>,
        time: LogTime,
        _applying: &MutexGuard<'_, ()>,
    ) -> Result<WriteOutcome, StoreError> {
        let log = self.store.log();
        let (entry, has_earlier) = {
            // With this lock, all earlier entries of `append` are in the queue when `apply_waiting` runs.
            let waiting = self.waiting.lock();
            let callback = None;
            (log.append_next(TERM, time, ops, callback)?, !waiting.is_empty())
        };
        if has_earlier {
            self.apply_waiting(entry.at.index);
        }
        let applied = self.store.apply_embedded(&entry);
        log.set_committed(entry.at.index + 1);
        applied
    }

    /// Applies the queued entries up to and including `index`, in order. The caller holds `applying`.
    fn apply_waiting(&self, index: u64) {
        loop {
            let next = {
                let mut waiting = self.waiting.lock();
                let due = waiting.front().is_some_and(|front| front.entry.at.index <= index);
                due.then(|| waiting.pop_front()).flatten()
            };
            let Some(next) = next else { break };
            *next.result.lock() = Some(self.store.apply_embedded(&next.entry));
        }
    }

    /// Appends a timestamp entry if a key has expired, at most once a second. This entry has no operations, and
    /// only advances log time.
    pub(super) fn expire_keys(&self) {
        // Wait for another thread that is applying a write. Its entry has a timestamp, too, but this read would
        // not see it yet, and return an expired value.
        while self.can_expire_keys() {
            if let Some(applying) = self.applying.try_lock_for(APPLYING_WAIT) {
                return self.write_log_time(&applying);
            }
        }
    }

    /// Returns true if a key has expired that reads still see, and an entry can be written without waiting for
    /// a flush or a compaction.
    fn can_expire_keys(&self) -> bool {
        self.store.has_expiring_values()
            && self.store.expires_until(self.log_time_now())
            && (self.is_closed.load(Ordering::Acquire) && self.waiting.lock().is_empty()
                || self.store.check().is_ok() && self.store.log().check().is_ok() && !self.store.is_stopped())
    }

    /// Appends a timestamp entry, unless another thread has advanced log time meanwhile.
    fn write_log_time(&self, applying: &MutexGuard<'_, ()>) {
        if !self.can_expire_keys() {
            return;
        }
        let time = self.log_time_now();
        let written = if self.is_closed.load(Ordering::Acquire) {
            let at = Position { term: TERM, index: self.store.applied().map_or(1, |at| at.index + 1) };
            self.store.apply_in_memory(&Entry { at, time, payload: Payload::Ops(Vec::new()) })
        } else {
            self.write_next(Vec::new(), time, applying).map(drop)
        };
        if let Err(error) = written {
            // Reads continue with the old log time. The next write returns the error.
            tracing::debug!(%error, "cannot append a timestamp entry; expired keys may stay visible longer");
        }
    }
}

/// Appends a timestamp entry when a part of a table has expired, so that compaction can remove the expired
/// versions. Also records the clock offsets, and makes compaction remove the keys of dropped key spaces.
pub(super) struct Reclaimer(pub Arc<DbWriter>);

impl Worker for Reclaimer {
    fn step(&mut self) -> Step {
        let Self(writer) = self;
        if writer.stopping.load(Ordering::Acquire) {
            return Step::Done;
        }
        writer.put_space.forget_measurement();
        // Does not wait for a write that is being applied: with a `SteppedExecutor`, this may be the thread that
        // applies it.
        if writer.store.next_expiry().is_some_and(|next| next <= writer.log_time_now())
            && let Some(applying) = writer.applying.try_lock()
        {
            writer.write_log_time(&applying);
        }
        if let Err(error) = writer.record_clock_offsets() {
            tracing::warn!(%error, "cannot record the clock offsets; after a restart, keys may expire early or late");
        }
        let mut dropped_keys = writer.dropped_keys.lock();
        dropped_keys.advance(&writer.store);
        Step::After(if dropped_keys.waits_for_flush() { FLUSH_CHECK_INTERVAL } else { RECLAIM_INTERVAL })
    }
}
