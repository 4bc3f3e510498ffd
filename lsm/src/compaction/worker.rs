//! The compaction workers, and manual compactions.
//!
//! [`plan_compaction`] chooses a compaction, which may have several parts. Each worker takes a part, and merges it in small steps.
//! The worker that ends the last part records the whole compaction in one change-set: it syncs the outputs, commits,
//! shows the result to reads, and only then deletes the inputs.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use kv_manifest::history::JobRecord;
use kv_manifest::{Edit, TableMeta};
use kv_vfs::{Latch, Step, Worker, planted_bug};
use kv_vlog::{LogTime, Position};

use super::damage::RequestedRepair;
use super::hidden::MergeDeadline;
use super::horizon::Horizon;
use super::input::{
    KeyRange, ManualCompaction, PickOptions, PickerInput, RangeSet, Reservation, TableState, value_bytes,
};
use super::jobs::{CompactionJob, CompactionStats, JobTable, ManualCompactionWaiter};
use super::merge::{Subcompaction, SubcompactionSpec, split};
use super::outputs::{Grandparent, OutputTables};
use super::pick::{CompactionKind, CompactionPlan, CompactionReason, is_satisfied, plan_compaction};
use crate::error::StoreError;
use crate::range::ScanRange;
use crate::store::view::{Table, TreeView};
use crate::store::{Store, StoreInner};

/// Versions that one step merges. A step is short, so that a worker can stop soon.
const STEP_VERSIONS: u64 = 4096;

/// Delay after a cancelled compaction. If the disk is full, value GC needs the remaining space first.
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// Worker that runs compactions or parts of them.
pub(crate) struct Compactor {
    shared: Arc<StoreInner>,
    active: Option<ActiveWork>,
}

/// Work that a compaction worker has taken.
enum ActiveWork {
    /// Move the tables to another level as they are.
    Move(Arc<CompactionJob>),
    /// Merge one part.
    Merge { job: Arc<CompactionJob>, part: usize, merge: Box<Subcompaction> },
    /// All parts have ended: record their outputs.
    Record(Arc<CompactionJob>, Vec<OutputTables>),
}

impl Compactor {
    pub(crate) fn new(shared: Arc<StoreInner>) -> Self {
        Self { shared, active: None }
    }

    /// Does one step of work. Returns false if there is nothing to do.
    fn advance(&mut self) -> Result<bool, StoreError> {
        match self.active.take() {
            None => self.take_work(),
            Some(ActiveWork::Move(job)) => self.shared.move_tables(&job).map(|()| true),
            // A received state (Raft snapshot) was installed, or another part has failed. The outputs are
            // useless, and the reservation would block other compactions.
            Some(ActiveWork::Merge { job, .. })
                if job.is_cancelled() || !job.is_current(&self.shared.tree.view()) =>
            {
                self.shared.end(&job);
                Ok(true)
            }
            Some(ActiveWork::Merge { job, part, merge }) => {
                let merged = self.merge(&job, part, *merge);
                self.cancel_on_failure(&job, merged)
            }
            Some(ActiveWork::Record(job, outputs)) => self.shared.record(&job, outputs).map(|()| true),
        }
    }

    /// Merges one step of a part. After the last part, the next work is to record the outputs.
    fn merge(
        &mut self,
        job: &Arc<CompactionJob>,
        part: usize,
        mut merge: Subcompaction,
    ) -> Result<(), StoreError> {
        if merge.advance(STEP_VERSIONS)? {
            job.progress
                .advance_by_share(STEP_VERSIONS, job.inputs.iter().map(|table| table.meta.entries).sum());
            self.active = Some(ActiveWork::Merge { job: job.clone(), part, merge: Box::new(merge) });
            return Ok(());
        }
        let outputs = merge.finish()?;
        let ended = self.shared.compactions.lock().end_part(job, part, outputs);
        match ended {
            Ok(Some(outputs_of_all_parts)) => {
                self.active = Some(ActiveWork::Record(job.clone(), outputs_of_all_parts));
            }
            // Other parts have not ended yet.
            Ok(None) => {}
            // The compaction was cancelled. This deletes the outputs.
            Err(outputs) => drop(outputs),
        }
        Ok(())
    }

    /// Cancels the compaction if `result` says that the disk is full or an input is damaged: the store is then
    /// as if the compaction had never begun. Returns other errors.
    ///
    /// The next compaction of these tables skips the damage. A bad sector counts as damage only after several
    /// compactions have failed to read it.
    fn cancel_on_failure(
        &self,
        job: &Arc<CompactionJob>,
        result: Result<(), StoreError>,
    ) -> Result<bool, StoreError> {
        let Err(error) = result else { return Ok(true) };
        let is_full = error.is_out_of_space();
        let unreadable = job.unreadable_inputs(&error);
        if !is_full && unreadable.is_empty() {
            return Err(error);
        }
        tracing::warn!(%error, "a compaction was cancelled, and is tried again later");
        job.cancel();
        if is_full {
            self.shared.compactions_out_of_space.add(&error);
        }
        {
            let mut compactions = self.shared.compactions.lock();
            compactions.delayed_until = self.shared.clock.monotonic() + RETRY_DELAY;
            compactions.damaged.extend(unreadable.into_iter().map(|id| (id, error.without_advice())));
            if is_full {
                compactions.cancel_manual();
            }
        }
        self.shared.end(job);
        Ok(true)
    }

    /// Takes the next part of a running compaction, or begins a new compaction.
    fn take_work(&mut self) -> Result<bool, StoreError> {
        let Some((job, part)) = self.shared.take_part() else { return Ok(false) };
        if job.plan.kind == CompactionKind::Move {
            self.active = Some(ActiveWork::Move(job));
            return Ok(true);
        }
        let started = self.start(&job, part);
        self.cancel_on_failure(&job, started)
    }

    fn start(&mut self, job: &Arc<CompactionJob>, part: usize) -> Result<(), StoreError> {
        let Some(spec) = job.parts.get(part).cloned() else { return Ok(()) };
        let (shared, tree) = (self.shared.clone(), &self.shared.tree);
        let next_identity =
            Box::new(move || shared.tree.table_identity(shared.manifest.allocate_file_number()));
        let pointer_rewriter = job.pointer_rewriter.clone();
        let rewrite_pointer = Box::new(move |pointer: &_| pointer_rewriter.rewrite(pointer));
        let (vfs, dir, options) = (&tree.vfs, &tree.dir, &tree.table_options());
        let merge = match job.repair.as_deref() {
            Some(RequestedRepair { repair, .. }) => {
                Subcompaction::start_repair(vfs, dir, spec, repair, options, next_identity, rewrite_pointer)?
            }
            None if job.skips_damage => {
                Subcompaction::start_past_damage(vfs, dir, spec, options, next_identity, rewrite_pointer)?
            }
            None => Subcompaction::start(vfs, dir, spec, options, next_identity, rewrite_pointer)?,
        };
        let merge = merge
            .with_sharing(tree.keeper.rules(), self.shared.manifest.parts.last())
            .with_relocated(job.relocated.clone());
        self.active = Some(ActiveWork::Merge { job: job.clone(), part, merge: Box::new(merge) });
        Ok(())
    }

    /// Returns the rest of the delay after a cancelled compaction. `None` if it is over, or if this worker
    /// has work in progress.
    fn remaining_delay(&self) -> Option<Duration> {
        let until = self.shared.compactions.lock().delayed_until;
        let left = until.saturating_sub(self.shared.clock.monotonic());
        (self.active.is_none() && !left.is_zero()).then_some(left)
    }
}

impl Worker for Compactor {
    fn step(&mut self) -> Step {
        if self.shared.is_stopping() {
            return Step::Done;
        }
        if self.shared.check().is_err() {
            return Step::Idle;
        }
        if let Some(delay) = self.remaining_delay() {
            return Step::After(delay);
        }
        match self.advance() {
            Ok(true) => Step::More,
            Ok(false) => Step::Idle,
            Err(error) => {
                self.shared.poison(&error);
                Step::Idle
            }
        }
    }
}

impl StoreInner {
    /// Takes the next part of a running compaction, or begins a new compaction.
    fn take_part(&self) -> Option<(Arc<CompactionJob>, usize)> {
        let mut compactions = self.compactions.lock();
        if let Some(part) = compactions.next_part() {
            return Some(part);
        }
        // Get the view while the job table is locked. Reads see the result of a compaction before its
        // reservation ends, so this view has the results of all ended compactions. Drop the view after the
        // lock is released, because that may delete files.
        let view = self.tree.view();
        let Some(job) = self.choose(&view, &mut compactions) else {
            drop(compactions);
            return None;
        };
        // `running` is the number of compactions that already run.
        tracing::debug!(
            running = compactions.reservations().len(),
            parts = job.work_items(),
            "{}",
            job.cause()
        );
        compactions.begin(job);
        let part = compactions.next_part();
        drop(compactions);
        // Other workers can take the remaining parts, or begin another compaction.
        self.wake_compactors();
        part
    }

    /// Chooses what to compact. Also wakes the callers whose manual compactions are complete.
    fn choose(&self, view: &TreeView, compactions: &mut JobTable) -> Option<CompactionJob> {
        compactions.advance_redirection(view, &self.manifest);
        let reservations = compactions.reservations();
        let horizon = self.tree.horizon();
        let wanted: Vec<ManualCompaction> =
            compactions.manual_waiters.iter().map(|waiter| waiter.wanted.clone()).collect();
        let is_starved = self.gc_state.usage_tracker.is_starved();
        let picker_input = PickerInput {
            running: &reservations,
            cursors: &compactions.cursors,
            oldest_snapshot: horizon.oldest(),
            idle: self.is_idle() || is_starved,
            wanted: &wanted,
            ..self.picker_input_at(view, horizon.time())
        };
        let mut options = self.tree.options.pick_options();
        if is_starved {
            // A single tombstone may hide enough for puts to resume.
            options.garbage_percent = 0;
        }
        let flushed = *self.tree.flushed.lock();
        let repair = next_repair(view, flushed, &mut compactions.repairs, &reservations);
        let plan = match &repair {
            Some(requested) => Some(plan_in_place(repair_reservation(requested), &compactions.cursors)),
            None if compactions.is_paused(self.tree.applied()) => None,
            None => {
                let usual = || plan_compaction(&picker_input, &options);
                let redirected = compactions.redirection.as_ref().and_then(|it| it.next(view, &reservations));
                match redirected.map(|reservation| plan_in_place(reservation, &compactions.cursors)) {
                    // They take turns, so that neither waits for the end of the other.
                    Some(plan) if compactions.begun().is_multiple_of(2) => Some(plan),
                    redirection => usual().or(redirection),
                }
            }
        };
        let job = plan.map(|plan| {
            let free_workers = self.tree.options.compactions_max.saturating_sub(reservations.len());
            let inputs = inputs(view, &plan.reservation);
            let is_damaged = |table: &Arc<Table>| {
                table.reader.properties().gaps > 0 || compactions.damaged.contains_key(&table.meta.id)
            };
            let skips_damage = repair.is_none() && inputs.iter().any(is_damaged);
            // A merge that skips damage cannot be split. A compaction by level size is not urgent: it has one
            // part, so that the other workers stay free for level 0.
            let parts_max = if skips_damage || repair.is_some() || plan.reason == CompactionReason::Size {
                1
            } else {
                free_workers
            };
            let specs = match plan.kind {
                CompactionKind::Move => Vec::new(),
                CompactionKind::Merge => {
                    specs(&picker_input, &options, &plan.reservation, &inputs, parts_max, &horizon)
                }
            };
            let (pointer_rewriter, cancelled) = (Arc::new(self.pointer_rewriter()), AtomicBool::new(false));
            let progress = self.begin_work("compaction", inputs.iter().map(|table| table.meta.bytes).sum());
            CompactionJob {
                plan,
                inputs,
                parts: specs,
                pointer_rewriter,
                relocated: compactions.redirection.as_ref().map(|redirection| redirection.values().clone()),
                skips_damage,
                repair,
                progress,
                began: self.clock.monotonic(),
                cancelled,
            }
        });
        compactions.manual_waiters.retain(|waiter| {
            let waits = !is_satisfied(&picker_input, &options, &waiter.wanted);
            if !waits {
                waiter.latch.open();
            }
            waits
        });
        job
    }

    /// Returns the tables of this view as input for [`plan_compaction`]. All other fields of the input are empty.
    pub(crate) fn picker_input<'a>(&self, view: &'a TreeView) -> PickerInput<'a> {
        self.picker_input_at(view, self.tree.horizon().time())
    }

    /// Does the same as [`Self::picker_input`], but `time` decides which versions count as expired.
    pub(super) fn picker_input_at<'a>(&self, view: &'a TreeView, time: LogTime) -> PickerInput<'a> {
        let (now, deadline) = (self.clock.monotonic(), MergeDeadline::of(self, view));
        let state = |table: &'a Arc<Table>| TableState {
            meta: &table.meta,
            // Gaps may hide versions, so the number of keys is unknown.
            keys: if table.reader.properties().gaps > 0 { u64::MAX } else { table.reader.properties().keys },
            // One key of a dropped key space may have most of the table's bytes in its value, so all versions count.
            expired: match table.has_dropped_keys.load(Ordering::Acquire) {
                true => table.meta.entries,
                false => table.reader.properties().expiries.expired_by(time),
            },
            due: self.must_erase(table, now) || deadline.has_passed_for(table.age.unmerged_since),
        };
        let levels = view.tables.levels.iter().map(|level| level.iter().map(state).collect()).collect();
        PickerInput { levels, running: &[], cursors: &[], oldest_snapshot: None, idle: false, wanted: &[] }
    }

    /// Returns true if a tombstone of the table has waited for half of `erase_within`. The other half is for
    /// the deeper levels that it must still pass.
    fn must_erase(&self, table: &Table, now: Duration) -> bool {
        let Some(within) = self.tree.options.erase_within else { return false };
        table.meta.tombstones > 0
            && table.age.tombstones_since.is_none_or(|since| now.saturating_sub(since) >= within / 2)
    }
}

/// Takes the next repair whose table is free, and whose entries are flushed. Drops those whose tables were replaced meanwhile.
fn next_repair(
    view: &TreeView,
    flushed: Option<Position>,
    repairs: &mut Vec<Arc<RequestedRepair>>,
    running: &[Reservation],
) -> Option<Arc<RequestedRepair>> {
    let is_current = |repair: &Arc<RequestedRepair>| {
        view.tables.iter().any(|table| Arc::ptr_eq(table, repair.repair.table()))
    };
    repairs.retain(is_current);
    let is_free = |repair: &Arc<RequestedRepair>| {
        let reservation = repair_reservation(repair);
        !running.iter().any(|other| other.conflicts_with(&reservation))
    };
    let next =
        repairs.iter().position(|repair| repair.repair.after_flush_of <= flushed && is_free(repair))?;
    Some(repairs.remove(next))
}

fn repair_reservation(repair: &RequestedRepair) -> Reservation {
    Reservation::in_place(&repair.repair.table().meta)
}

fn plan_in_place(reservation: Reservation, cursors: &[Vec<u8>]) -> CompactionPlan {
    let cursor = cursors.get(reservation.from).cloned().unwrap_or_default();
    CompactionPlan { reservation, kind: CompactionKind::Merge, reason: CompactionReason::Wanted, cursor }
}

/// Returns the tables of a reservation, in its order.
fn inputs(view: &TreeView, reservation: &Reservation) -> Vec<Arc<Table>> {
    let find = |id: &u64| view.tables.iter().find(|table| table.meta.id == *id).cloned();
    reservation.tables.iter().filter_map(find).collect()
}

/// Splits a merge into up to `parts_max` key ranges, and returns what each of them needs.
fn specs(
    picker_input: &PickerInput<'_>,
    options: &PickOptions,
    reservation: &Reservation,
    inputs: &[Arc<Table>],
    parts_max: usize,
    horizon: &Horizon,
) -> Vec<SubcompactionSpec> {
    // The inputs in the output level decide where to split. A merge within one level is not split.
    let lower: Vec<&TableMeta> = match reservation.from == reservation.to {
        true => Vec::new(),
        false => inputs
            .iter()
            .map(|table| &table.meta)
            .filter(|meta| usize::from(meta.level) == reservation.to)
            .collect(),
    };
    let part_bytes_min = options.table_bytes.saturating_mul(2);
    let cuts = split(&lower, parts_max, part_bytes_min);
    let grandparents = picker_input
        .overlapping(reservation.to + 1, &reservation.range)
        .map(|table| Grandparent { largest: table.meta.largest.clone(), bytes: table.meta.bytes });
    let in_level = || picker_input.level(reservation.to).iter().map(|table| table.meta);
    let table_bytes =
        options.table_bytes_in(in_level().map(|table| table.bytes).sum(), in_level().map(value_bytes).sum());
    let whole = SubcompactionSpec {
        inputs: Vec::new(),
        from: None,
        to: None,
        horizon: horizon.clone(),
        older: older(picker_input, reservation),
        // A merge within level 0 writes one table: with several, the number of tables might not decrease.
        table_bytes: if reservation.to == 0 { u64::MAX } else { table_bytes },
        grandparents: if reservation.to == 0 { Vec::new() } else { grandparents.collect() },
        grandparent_bytes_max: options.grandparent_bytes_max(),
        cause: format!("compact L{}->L{}", reservation.from, reservation.to),
    };
    // Each part goes from one bound to the next. `None` is an open end.
    let bounds = std::iter::once(None).chain(cuts.into_iter().map(Some)).chain([None]).collect::<Vec<_>>();
    let part = |pair: &[Option<Vec<u8>>]| {
        let [from, to] = pair else { return None };
        let overlaps_part = |table: &&Arc<Table>| {
            to.as_ref().is_none_or(|to| table.meta.smallest < *to)
                && from.as_ref().is_none_or(|from| table.meta.largest >= *from)
        };
        let is_read = |table: &&Arc<Table>| overlaps_part(table) && !horizon.is_table_dropped(&table.meta);
        let inputs = inputs.iter().filter(is_read).map(|table| table.reader.clone()).collect();
        Some(SubcompactionSpec { inputs, from: from.clone(), to: to.clone(), ..whole.clone() })
    };
    bounds.windows(2).filter_map(part).collect()
}

/// Returns the keys for which tables outside the merge may hold older versions: the tables of deeper levels and,
/// for a merge within level 0, the tables there that are older than the inputs.
fn older(picker_input: &PickerInput<'_>, reservation: &Reservation) -> RangeSet {
    // Level 0 is ordered from the newest table to the oldest one.
    let oldest_input =
        picker_input.level(0).iter().rposition(|table| reservation.tables.contains(&table.meta.id));
    let first_older = oldest_input.map_or(0, |position| position + 1);
    let older_in_level_0 = picker_input.level(0).iter().skip(first_older).filter(|_| reservation.to == 0);
    let deeper = (reservation.to + 1..picker_input.levels.len())
        .flat_map(|level| picker_input.overlapping(level, &reservation.range));
    older_in_level_0.chain(deeper).map(|table| KeyRange::of(table.meta)).collect()
}

impl StoreInner {
    /// Moves tables to another level. Does nothing if a received state (Raft snapshot) has replaced them
    /// meanwhile.
    fn move_tables(&self, job: &Arc<CompactionJob>) -> Result<(), StoreError> {
        let level = job.plan.reservation.to as u8;
        {
            let _file_set = self.file_set_lock.lock();
            if job.is_current(&self.tree.view()) {
                let to_move = |table: &Arc<Table>| Edit::MoveTable { id: table.meta.id, level };
                self.manifest.commit(&job.cause(), job.inputs.iter().map(to_move).collect())?;
                let moved = job.inputs.iter().map(|table| Arc::new(table.at_level(level))).collect();
                self.replace_inputs(job, moved);
                self.compactions.lock().stats.moves += 1;
            }
        }
        self.end(job);
        Ok(())
    }

    /// Replaces the inputs with the outputs of all parts.
    fn record(&self, job: &Arc<CompactionJob>, outputs: Vec<OutputTables>) -> Result<(), StoreError> {
        let (tree, level) = (&self.tree, job.plan.reservation.to as u8);
        let parts = outputs.len() as u64;
        // Sync order: outputs and the segments of a repair (synced already), their names, change-set. Only then are the inputs deleted.
        planted_bug::unless("name of a compacted table not synced", || tree.vfs.sync_dir(&tree.dir))?;
        let summaries = || outputs.iter().flat_map(OutputTables::tables);
        let metas: Vec<_> = summaries().map(|summary| summary.to_meta(level)).collect();
        let age = job.age_of_outputs(&tree.view(), self.clock.monotonic());
        let open = |meta: &kv_manifest::TableMeta| tree.open_table_of_age(meta.clone(), age);
        let tables: Vec<_> = metas.iter().map(open).collect::<Result<_, _>>()?;
        let written_bytes: u64 = metas.iter().map(|meta| meta.bytes).sum();
        // Joins and kept versions leave no garbage, and must not throttle later writes.
        let taken_over: u64 = outputs.iter().map(|outputs| outputs.taken_over_bytes).sum();
        let shadowed = job.shadowed_bytes(&metas).saturating_sub(taken_over);
        let recorded = {
            let _file_set = self.file_set_lock.lock();
            let is_current = job.is_current(&tree.view());
            // Otherwise a received state was installed meanwhile. The outputs are then deleted: the manifest does not
            // name them.
            if is_current {
                // Keep the outputs from here on: if the commit fails, it is unknown whether the manifest
                // names them.
                outputs.into_iter().for_each(|outputs| drop(outputs.keep()));
                if planted_bug::is("inputs of a compaction removed too early") {
                    job.inputs.iter().for_each(|table| drop(tree.vfs.remove(table.reader.path())));
                }
                let removals = job.inputs.iter().map(|table| Edit::RemoveTable { id: table.meta.id });
                let segments =
                    job.repair.iter().flat_map(|requested| requested.repair.restored.keep_segments());
                let edits = removals.chain(segments).chain(metas.into_iter().map(Edit::AddTable));
                let edits = edits.chain(tree.compaction_edit()).collect();
                self.manifest.commit_job(&job.cause(), edits, job.began, JobRecord::default())?;
                self.replace_inputs(job, tables);
                job.inputs.iter().for_each(|table| table.mark_obsolete());
            }
            is_current
        };
        if recorded {
            self.gc_state.usage_tracker.record_compaction(job.upper_bytes(), shadowed);
            let mut compactions = self.compactions.lock();
            job.inputs.iter().for_each(|table| drop(compactions.damaged.remove(&table.meta.id)));
            let stats = &mut compactions.stats;
            stats.merges += 1;
            stats.within_level_0 += u64::from(level == 0);
            stats.parts += parts;
            stats.read_bytes += job.inputs.iter().map(|table| table.meta.bytes).sum::<u64>();
            stats.written_bytes += written_bytes;
        }
        self.end(job);
        Ok(())
    }

    /// Makes reads use these tables instead of the inputs.
    fn replace_inputs(&self, job: &CompactionJob, new_tables: Vec<Arc<Table>>) {
        let ids: Vec<u64> = job.inputs.iter().map(|table| table.meta.id).collect();
        self.tree.update_view(|view| {
            let mut tables = (*view.tables).clone();
            tables.remove(&ids);
            new_tables.into_iter().for_each(|table| tables.add(table));
            view.tables = Arc::new(tables);
        });
    }

    /// Ends the reservation of a compaction. Call it after reads see the result.
    fn end(&self, job: &Arc<CompactionJob>) {
        let ended = self.compactions.lock().end(job);
        // Drop the job after the lock is released, because this may delete outputs of other parts.
        drop(ended);
        self.on_tables_changed();
    }
}

impl Store {
    /// Flushes all applied entries, then compacts the keys of the range into the deepest level in use. On
    /// return, the tables hold no versions that were overwritten or deleted before the call, except those
    /// that a snapshot or the retained history needs. Writes during the call are not covered.
    ///
    /// # Errors
    /// Those of [`Store::flush`]. [`StoreError::NoRoom`] also if the disk has no space for the compaction.
    /// [`StoreError::Invalid`] if the store is closed meanwhile.
    pub fn compact_range(&self, range: &ScanRange) -> Result<(), StoreError> {
        self.flush()?;
        let errors_before = self.shared.compactions_out_of_space.count();
        let latch = Arc::new(Latch::default());
        let wanted = ManualCompaction {
            from: range.from.to_vec(),
            to: range.to.as_ref().map(|to| to.to_vec()),
            seq: self.shared.tree.newest_read_point().seq,
        };
        let waiter = ManualCompactionWaiter { wanted, latch: latch.clone() };
        self.shared.compactions.lock().manual_waiters.push(waiter);
        // Check after the request is registered: workers that end wake only the callers that are registered by
        // then. Without the check, a later caller would wait for ever.
        self.check_running()?;
        self.shared.wake_compactors();
        self.executor.wait(&latch);
        self.check_running()?;
        self.shared.compactions_out_of_space.check_since(errors_before)
    }

    pub(super) fn check_running(&self) -> Result<(), StoreError> {
        self.shared.check()?;
        match self.shared.is_stopping() {
            true => Err(StoreError::Invalid("the store was closed before the range was compacted".into())),
            false => Ok(()),
        }
    }

    /// Returns the tables with unreadable or lost versions, each with its number and a description of the
    /// damage. Their other versions are still served.
    #[must_use]
    pub fn damaged_tables(&self) -> Vec<(u64, String)> {
        let view = self.shared.tree.view();
        let found_by_compactions = self.shared.compactions.lock().damaged.clone();
        let why = |table: &Arc<Table>| {
            let gaps = table.reader.properties().gaps;
            let missing =
                || format!("{}: versions are missing in {gaps} places", table.reader.path().display());
            let found_by_compaction = found_by_compactions.get(&table.meta.id).cloned();
            let found_by_read = table.reader.damage().map(|error| error.to_string());
            found_by_compaction.or(found_by_read).or_else(|| (gaps > 0).then(missing))
        };
        view.tables.iter().filter_map(|table| Some((table.meta.id, why(table)?))).collect()
    }

    /// Returns the compaction statistics since the store was opened.
    #[must_use]
    pub fn compaction_stats(&self) -> CompactionStats {
        self.shared.compactions.lock().stats
    }
}
