//! Applies committed entries to the memtable, and throttles writes, so that they need not be stopped.

pub(crate) mod entry;
pub(crate) mod join;
pub(crate) mod lost_parts;
pub(crate) mod metadata;
pub(crate) mod sessions;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use kv_vfs::{Latch, Step, Worker};
use kv_vlog::{Entry, LogTime, Op, PART_PREFIX, PartList};

use super::apply::entry::{
    Evaluation, KnownResult, ViewAt, WriteOutcome, evaluate, has_all_parts, log_bytes,
};
use super::apply::sessions::{EntryEffect, session_of};
use super::stalls::{
    CompactionBacklog, OutOfSpaceErrors, StallStats, in_micros, pressure, write_delay, write_delay_for_gc,
};
use super::tree::Applier;
use super::view::TreeView;
use super::{Ownership, Store, StoreInner};
use crate::error::StoreError;
use crate::keeping::EntryResult;
use crate::key::{InternalValue, Seq};

/// Length from which an entry leaves the memory when it is applied and sent to all followers, as one with a part of a long
/// value does. They would fill it for nothing.
const UNCACHED_BYTES_MIN: u64 = 4 << 20;

/// Treatment of an entry that needs a flush or a compaction for which the disk has no space.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum OnFullDisk {
    Wait,
    /// The entry exceeds the limit of the memtable, or of level 0. The space that the log has left bounds the excess.
    Overfill,
}

impl OnFullDisk {
    fn waits_despite(self, errors: &OutOfSpaceErrors) -> bool {
        self == Self::Wait || !errors.is_pending()
    }
}

impl Store {
    /// Applies the next committed entry, whose large values are pointers. May wait for a flush, and may read
    /// from the disk.
    pub fn apply(&self, entry: &Entry) -> Result<WriteOutcome, StoreError> {
        Ok(self.apply_as(entry, None)?.outcome())
    }

    /// [`Store::apply`] for an embedded database, which never waits for disk space. The entry is in the log already, so an
    /// error would not undo it: the next open would apply it.
    pub(crate) fn apply_embedded(&self, entry: &Entry) -> Result<WriteOutcome, StoreError> {
        Ok(self.apply_with_room(entry, None, OnFullDisk::Overfill)?.outcome())
    }

    /// Applies the next entry to a read-only store. Its memtable is never flushed, so this does not wait.
    pub(crate) fn apply_in_memory(&self, entry: &Entry) -> Result<(), StoreError> {
        self.apply_next(&mut self.shared.applier.lock(), entry, log_bytes(entry), None, None).map(drop)
    }

    /// [`Store::apply`] with the whole result, which entries with sessions or sums need. `known`: how another replica has
    /// evaluated the entry, if this store [cannot](Store::can_evaluate). A join then looks for its parts, and may wait for
    /// the object store. If that fails, the entry is not applied, and the store keeps running.
    pub fn apply_as(&self, entry: &Entry, known: Option<Evaluation>) -> Result<EntryEffect, StoreError> {
        match known {
            Some(evaluation) => EntryResult::from(evaluation).apply(self, entry),
            None => self.apply_known(entry, None),
        }
    }

    pub(crate) fn apply_known(
        &self,
        entry: &Entry,
        known: Option<KnownResult>,
    ) -> Result<EntryEffect, StoreError> {
        self.apply_with_room(entry, known, OnFullDisk::Wait)
    }

    fn apply_with_room(
        &self,
        entry: &Entry,
        known: Option<KnownResult>,
        on_full_disk: OnFullDisk,
    ) -> Result<EntryEffect, StoreError> {
        let mut applier = self.shared.applier.lock();
        self.shared.check()?;
        let bytes = log_bytes(entry);
        self.make_room_for_write(&mut applier, bytes, on_full_disk)?;
        let needs_checksum = self.shared.tree.needs_checksum(&applier, entry);
        let checksum = needs_checksum.then(|| self.shared.log.record_checksum(entry.at.index)).transpose();
        // Nothing has changed yet. So after damage, the caller may give the log a copy of the entry, and try again.
        let checksum = match checksum {
            Err(error) if error.is_lost() => return Err(error.into()),
            checksum => checksum.map_err(StoreError::from).inspect_err(|error| self.shared.poison(error))?,
        };
        self.apply_next(&mut applier, entry, bytes, checksum, known)
    }

    /// [`Store::apply`] without waiting. Returns `None`, and does nothing, if it would have to wait or read
    /// from the disk.
    pub fn try_apply(&self, entry: &Entry) -> Result<Option<EntryEffect>, StoreError> {
        let Some(mut applier) = self.shared.applier.try_lock() else { return Ok(None) };
        self.shared.check()?;
        if !self.has_room_for_write() {
            return Ok(None);
        }
        if !self.can_evaluate_in_memory(entry.payload.ops()) {
            return Ok(None);
        }
        let mut record_checksum = None;
        if self.shared.tree.needs_checksum(&applier, entry) {
            record_checksum = self.shared.log.cached_record_checksum(entry.at.index);
            if record_checksum.is_none() {
                return Ok(None);
            }
        }
        if self.shared.tree.is_memtable_full() {
            self.freeze(&mut applier);
        }
        self.apply_next(&mut applier, entry, log_bytes(entry), record_checksum, None).map(Some)
    }

    /// Applies an entry. A failure stops the store permanently, because checks in later entries must not be
    /// evaluated without this entry. The next open applies it from the log. `bytes`: see [`log_bytes`].
    #[inline(always)]
    fn apply_next(
        &self,
        applier: &mut Applier,
        entry: &Entry,
        bytes: u64,
        record_checksum: Option<u32>,
        known: Option<KnownResult>,
    ) -> Result<EntryEffect, StoreError> {
        let padding_bytes = applier.take_padding(&self.shared.log);
        self.shared.gc_state.usage_tracker.count_written(bytes + padding_bytes);
        self.shared.counters.count_applied(entry);
        if !entry.payload.is_timestamp_only() {
            self.shared.note_change();
        }
        let is_part = |op: &Op| op.key().starts_with(PART_PREFIX);
        if bytes >= UNCACHED_BYTES_MIN || entry.payload.ops().first().is_some_and(is_part) {
            self.shared.log.uncache(entry.at.index + 1);
        }
        let applied = self.shared.tree.apply(applier, entry, bytes, record_checksum, padding_bytes, known);
        if self.shared.tree.change_log.as_ref().is_some_and(|log| log.is_due()) {
            self.flusher.wake();
        }
        applied.inspect_err(|error| self.shared.poison(error))
    }

    /// Returns true if the checks and sums of these operations need only short values in memtables.
    #[must_use]
    pub fn can_evaluate_in_memory(&self, ops: &[Op]) -> bool {
        let is_in_memory = |op: &Op| {
            let view = self.shared.tree.view();
            match op {
                Op::Check { key, .. } => view.is_in_memtable(key, Seq::MAX),
                Op::Add { key, .. } => {
                    view.is_in_memtable(key, Seq::MAX)
                        && !matches!(view.get(key, Seq::MAX), Ok(Some((_, InternalValue::Pointer(..)))))
                }
                _ => false,
            }
        };
        let tree = &self.shared.tree;
        ops.iter().filter(|op| op.reads_keys()).all(is_in_memory)
            && (!tree.keeper.is_concerned(ops) || tree.keeper.can_plan_in_memory(&tree.view(), ops))
    }

    /// Returns an error if this store cannot evaluate the next entry. Applying it would then stop the store.
    ///
    /// # Errors
    /// Damage or a failed read.
    pub fn can_evaluate(&self, entry: &Entry) -> Result<(), StoreError> {
        let (ops, tree) = (entry.payload.ops(), &self.shared.tree);
        let time = tree.progress().time.max(entry.time);
        if session_of(ops).is_some_and(|(id, number)| self.find_write(id, number, time).is_some()) {
            return Ok(());
        }
        if tree.keeper.is_concerned(ops) {
            return tree
                .keeper
                .decide(tree, &tree.view(), Ownership::of(self).as_deref(), entry, time)
                .map(drop);
        }
        evaluate(&ViewAt(&tree.view(), Seq::MAX), Ownership::of(self).as_deref(), entry.at.index, ops, time)
            .map(drop)
    }

    /// Returns true if this join would find its parts now. Call it before the join is in the log, as [`Store::can_read`] for a
    /// check.
    ///
    /// # Errors
    /// Damage or a failed read.
    pub(crate) fn has_parts(&self, key: &[u8], list: &PartList) -> Result<bool, StoreError> {
        let (view, read_point) = self.shared.tree.current_read();
        let id = None;
        has_all_parts(&ViewAt(&view, read_point.seq), key, list, id, read_point.time)
    }

    /// Evaluates checks on the newest state, without a log entry. Returns the highest sequence number of this state, and
    /// the result.
    ///
    /// # Errors
    /// Damage or a failed read.
    pub fn evaluate(&self, ops: &[Op]) -> Result<(Seq, WriteOutcome), StoreError> {
        let (view, read_point) = self.shared.tree.current_read();
        let evaluation = evaluate(
            &ViewAt(&view, read_point.seq),
            Ownership::of(self).as_deref(),
            0,
            ops,
            read_point.time,
        )?;
        Ok((read_point.seq, evaluation.outcome))
    }

    /// Returns the effect that a write of this session would have at the log time `time`; `None` if it would be new.
    #[must_use]
    pub fn find_write(&self, session: &[u8], number: u64, time: LogTime) -> Option<EntryEffect> {
        self.shared.tree.sessions.lock().find(session, number, time)
    }

    /// Returns the number of client sessions in memory.
    #[must_use]
    pub fn session_count(&self) -> usize {
        self.shared.tree.sessions.lock().count()
    }

    pub(crate) fn freeze(&self, applier: &mut Applier) {
        self.shared.tree.freeze(applier, Some(self.shared.clock.monotonic()));
        self.flusher.wake();
    }

    /// Blocks while `must_wait` returns true for the current state. Checks again after each flush and
    /// compaction.
    fn wait_while(&self, must_wait: impl Fn(&TreeView) -> bool) -> Result<(), StoreError> {
        loop {
            // Register the latch before the check, so that a change after the check opens it.
            let latch = Arc::new(Latch::default());
            self.shared.waiters.lock().push(latch.clone());
            self.shared.check()?;
            if !must_wait(&self.shared.tree.view()) {
                return Ok(());
            }
            if self.shared.is_stopping() {
                // The workers that could change the state are stopping.
                return Err(StoreError::Invalid("the store is being closed".into()));
            }
            self.flusher.wake();
            self.executor.wait(&latch);
        }
    }

    /// Flushes all applied entries into tables. Durable on return.
    ///
    /// # Errors
    /// [`StoreError::NoRoom`]: the disk is full. The entries stay in the log, and are flushed later.
    pub fn flush(&self) -> Result<(), StoreError> {
        let errors_before = self.shared.flushes_out_of_space.count();
        {
            let mut applier = self.shared.applier.lock();
            self.shared.tree.freeze(&mut applier, Some(self.shared.clock.monotonic()));
        }
        // Wait only for the memtables that are frozen now, not for later ones.
        let newest = self.shared.tree.view().frozen.last().map(|memtable| memtable.last_entry);
        let has_unflushed =
            |view: &TreeView| view.frozen.iter().any(|memtable| Some(memtable.last_entry) <= newest);
        self.wait_while(|view| {
            has_unflushed(view) && self.shared.flushes_out_of_space.count() == errors_before
        })?;
        if has_unflushed(&self.shared.tree.view()) {
            self.shared.flushes_out_of_space.check_since(errors_before)
        } else {
            Ok(())
        }
    }
}

/// Shorter delays are added up, because timers are not that precise.
const PAUSE_MIN: Duration = Duration::from_millis(1);

/// Longest delay of a throttled write.
const PAUSE_MAX: Duration = Duration::from_millis(100);

/// Cause of a write stall.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Cause {
    /// Flushes and compactions.
    Levels,
    /// Value GC.
    Space,
}

impl StoreInner {
    /// Measures the compaction backlog, and updates the write pressure.
    pub(crate) fn update_write_pressure(&self) {
        // Lock before the measurement: otherwise an older result could overwrite a newer one.
        let _measuring = self.stalls.measuring.lock();
        let (view, options) = (self.tree.view(), &self.tree.options);
        let backlog = CompactionBacklog {
            l0_tables: view.tables.levels.first().map_or(0, Vec::len),
            pending_bytes: self.picker_input(&view).pending_bytes(&options.pick_options()),
            // Changes with every write, so `StoreInner::pressure` adds it later.
            last_memtable: 0.0,
        };
        let pressure = pressure(&backlog, &options.stall_limits());
        self.stalls.pressure.store(pressure.to_bits(), Ordering::Release);
        if backlog.l0_tables < options.l0_tables_stop {
            self.compactions_out_of_space.resolve();
        }
        if view.frozen.len() < options.memtables_waiting_max {
            self.flushes_out_of_space.resolve();
        }
    }

    /// Returns the write pressure from 0 to 1; `fullness` is the used part of the active memtable.
    fn pressure(&self, view: &TreeView, fullness: f64) -> f64 {
        let backlog = f64::from_bits(self.stalls.pressure.load(Ordering::Acquire));
        // If no further memtable may wait for its flush, writes stop once the active one is full. So they are
        // throttled more and more while it fills up.
        let is_queue_full = view.frozen.len() >= self.tree.options.memtables_waiting_max;
        if is_queue_full { backlog.max(fullness.min(1.0)) } else { backlog }
    }
}

impl Store {
    /// Returns true if the next entry can be applied without waiting. Has no side effect: any thread may call
    /// it, also while an entry is being applied.
    fn has_room_for_write(&self) -> bool {
        let view = self.shared.tree.view();
        let fullness = self.shared.tree.memtable_fullness(&view);
        !self.must_wait(&view, fullness, OnFullDisk::Wait)
            && self.shared.pressure(&view, fullness) <= 0.0
            && self.shared.space_pressure() <= 0.0
    }

    /// Returns true if [`Store::apply_embedded`] waits for a flush or a compaction, and not only for a short delay.
    pub(crate) fn is_stopped(&self) -> bool {
        let view = self.shared.tree.view();
        self.must_wait(&view, self.shared.tree.memtable_fullness(&view), OnFullDisk::Overfill)
    }

    /// Returns true if the next write has to wait for a flush or a compaction. `fullness` is the used part of the active memtable.
    fn must_wait(&self, view: &TreeView, fullness: f64, on_full_disk: OnFullDisk) -> bool {
        self.waits_for_compaction(view, on_full_disk)
            || (fullness >= 1.0 && self.waits_for_flush(view, on_full_disk))
    }

    /// Waits until the active memtable has room and level 0 has fewer tables than `l0_tables_stop`. Throttles
    /// the write if one of these limits is near, or if value GC must catch up.
    fn make_room_for_write(
        &self,
        applier: &mut Applier,
        bytes: u64,
        on_full_disk: OnFullDisk,
    ) -> Result<(), StoreError> {
        let view = self.shared.tree.view();
        let fullness = self.shared.tree.memtable_fullness(&view);
        let pressure = self.shared.pressure(&view, fullness);
        let waits_for_compaction = self.waits_for_compaction(&view, on_full_disk);
        // The view would keep each file that GC and compactions free while this write waits for them.
        drop(view);
        if waits_for_compaction {
            self.count_stop(|store| store.wait_while(|view| store.waits_for_compaction(view, on_full_disk)))?;
        }
        if fullness >= 1.0 {
            // No other thread can freeze a memtable meanwhile, because that needs the applier.
            if self.waits_for_flush(&self.shared.tree.view(), on_full_disk) {
                self.count_stop(|store| store.wait_while(|view| store.waits_for_flush(view, on_full_disk)))?;
            }
            if !self.is_flush_queue_full(&self.shared.tree.view()) {
                self.freeze(applier);
            }
        } else {
            let for_compaction = write_delay(pressure, bytes);
            let for_gc = write_delay_for_gc(self.shared.space_pressure(), bytes);
            let cause = if for_gc > for_compaction { Cause::Space } else { Cause::Levels };
            let delay = for_gc.max(for_compaction);
            if !delay.is_zero() {
                self.slow_down(delay, cause);
            }
        }
        Ok(())
    }

    /// Returns true if a full memtable has to wait for earlier flushes.
    fn is_flush_queue_full(&self, view: &TreeView) -> bool {
        view.frozen.len() >= self.options().memtables_waiting_max
    }

    fn waits_for_flush(&self, view: &TreeView, on_full_disk: OnFullDisk) -> bool {
        self.is_flush_queue_full(view) && on_full_disk.waits_despite(&self.shared.flushes_out_of_space)
    }

    fn waits_for_compaction(&self, view: &TreeView, on_full_disk: OnFullDisk) -> bool {
        view.tables.levels.first().map_or(0, Vec::len) >= self.options().l0_tables_stop
            && on_full_disk.waits_despite(&self.shared.compactions_out_of_space)
    }

    /// Waits while writes are stopped after a table has found no disk space, but only for one more attempt. So an embedded
    /// database can refuse a put before it is in the log.
    ///
    /// # Errors
    /// [`StoreError::DiskFull`] if that attempt fails, too.
    pub(crate) fn wait_for_table_space(&self) -> Result<(), StoreError> {
        let errors = [&self.shared.flushes_out_of_space, &self.shared.compactions_out_of_space];
        if !errors.iter().any(|errors| errors.is_pending()) {
            return Ok(());
        }
        let attempts = || errors.map(OutOfSpaceErrors::count);
        let is_stopped = |view: &TreeView| {
            self.must_wait(view, self.shared.tree.memtable_fullness(view), OnFullDisk::Wait)
        };
        let before = attempts();
        self.wait_while(|view| is_stopped(view) && attempts() == before)?;
        if attempts() != before && is_stopped(&self.shared.tree.view()) {
            return Err(StoreError::DiskFull { why: "it has no space for the next table".into() });
        }
        Ok(())
    }

    /// Delays a write while value GC frees space for it, by at most 100 ms.
    pub(crate) fn pause_for_space(&self) {
        self.slow_down(PAUSE_MAX, Cause::Space);
    }

    /// Runs `wait`, and counts it as the wait of a stopped write.
    fn count_stop(&self, wait: impl FnOnce(&Self) -> Result<(), StoreError>) -> Result<(), StoreError> {
        let began = self.shared.clock.monotonic();
        let waited = wait(self);
        let mut stats = self.shared.stalls.stats.lock();
        stats.stopped += 1;
        stats.add(self.shared.clock.monotonic().saturating_sub(began));
        waited
    }

    fn slow_down(&self, delay: Duration, cause: Cause) {
        let stalls = &self.shared.stalls;
        let pause = {
            let mut debt = stalls.debt.lock();
            *debt += delay;
            if *debt < PAUSE_MIN {
                return;
            }
            std::mem::take(&mut *debt).min(PAUSE_MAX)
        };
        let (latch, began) = (Arc::new(Latch::default()), self.shared.clock.monotonic());
        stalls.paused.lock().push((began + pause, latch.clone()));
        if self.shared.is_stopping() {
            return; // the timer worker may have ended
        }
        self.stall_timer.wake();
        self.executor.wait(&latch);
        let waited = self.shared.clock.monotonic().saturating_sub(began);
        let mut stats = stalls.stats.lock();
        stats.slowed += 1;
        stats.add(waited);
        if cause == Cause::Space {
            stats.slowed_for_space += 1;
            stats.space_micros_sum = stats.space_micros_sum.saturating_add(in_micros(waited));
        }
    }

    /// Returns the statistics of write stalls since the store was opened.
    #[must_use]
    pub fn stall_stats(&self) -> StallStats {
        *self.shared.stalls.stats.lock()
    }
}

/// Worker that ends the delays of throttled writes.
pub(crate) struct StallTimer {
    pub shared: Arc<StoreInner>,
}

impl Worker for StallTimer {
    fn step(&mut self) -> Step {
        let now = self.shared.clock.monotonic();
        let stopping = self.shared.is_stopping();
        let mut paused = self.shared.stalls.paused.lock();
        paused.retain(|(until, latch)| {
            let is_over = stopping || *until <= now;
            if is_over {
                latch.open();
            }
            !is_over
        });
        match paused.iter().map(|(until, _)| *until).min() {
            _ if stopping => Step::Done,
            Some(until) => Step::After(until - now),
            None => Step::Idle,
        }
    }
}
