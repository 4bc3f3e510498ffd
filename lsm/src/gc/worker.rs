//! The GC worker, manual runs, and reports.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use kv_manifest::SegmentMeta;
use kv_vfs::{Clock, Latch, Patience, Space, Step, Worker, WorkerHandle, is_bad_sector, planted_bug};

use super::backlog::GcBacklog;
use super::decide::{
    Candidate, Decision, FileDecision, GcOptions, IneligibleReason, Plan, Priority, SpaceLimits,
    collectable_bytes, decide, has_enough_garbage, priority,
};
use super::disk_usage::{
    DiskUsage, options_for_size, options_for_urgency, options_when_idle, unflushed_bytes,
};
use super::job::GcJob;
use super::parts::CountedParts;
use super::schedule::{PlanInputs, PlanSchedule};
use super::state::{GcState, GcStats, PointerRewriter};
use super::usage::{
    Eligibility, FileUsage, ScannedUsage, UsageMismatch, audit, eligibility, file_usage_with, usage_of,
};
use crate::cold::access::waiting;
use crate::cold::on_disks::SetSpace;
use crate::compaction::value_bytes;
use crate::error::StoreError;
use crate::options::Options;
use crate::store::pins::{PinOwner, PinnedFile};
use crate::store::{Store, StoreInner, purge};

/// Maximum bytes that one step copies. A shutdown or a pause waits for one step.
const STEP_BYTES: u64 = 1 << 20;
/// Steps per second if the copy rate is limited.
const STEPS_PER_SECOND: u64 = 8;
/// If disk space is scarce, the log is flushed each time that it has grown by `scarce_bytes` divided by this number.
const SCARCE_FLUSHES: u64 = 16;
/// Delay after an I/O error.
const RETRY_DELAY: Duration = Duration::from_secs(10);
/// Maximum number of GC jobs in a row that are cancelled because another job or a compaction changed the same
/// files.
pub(crate) const CANCELLED_MAX: u32 = 8;

/// Worker that runs value GC.
pub(crate) struct Collector {
    pub shared: Arc<StoreInner>,
    pub clock: Arc<dyn Clock>,
    flusher: Arc<dyn WorkerHandle>,
    running: Option<RunningJob>,
    /// Files of a job that has found damage. Each is then collected alone, to find the damaged one.
    suspects: BTreeSet<u64>,
    schedule: PlanSchedule,
    backlog: GcBacklog,
}

struct RunningJob {
    job: GcJob,
    files: Vec<u64>,
    is_urgent: bool,
}

impl RunningJob {
    /// Returns the length of the new file so far.
    fn written_bytes(&self) -> u64 {
        self.job.writer.as_ref().map_or(0, kv_vlog::ValueSegmentWriter::bytes)
    }
}

impl Worker for Collector {
    fn step(&mut self) -> Step {
        if self.shared.is_stopping() {
            self.running = None;
            return Step::Done;
        }
        if self.shared.check().is_err() {
            self.running = None;
            return Step::Idle;
        }
        if self.running.is_none() {
            // Statistics need this even if GC is off.
            self.shared.count_parts();
            self.shared.directory_size.renew_if_due(&self.shared);
        }
        if self.shared.gc_state.paused.load(Ordering::Acquire) {
            // Cancel the running job, so that it keeps no files during the pause. Only its copies are lost.
            self.running = None;
            self.shared.gc_state.usage_tracker.set_can_free_space(false);
            self.shared.gc_state.usage_tracker.set_starved(false);
            // Files also age during the pause, and reports show their ages.
            let (inputs, now) = (PlanInputs::of(&self.shared), self.clock.monotonic());
            if self.schedule.take_turn(inputs, now) {
                self.update_file_ages();
                // So that GC plans soon after the pause.
                let has_waiting_files = true;
                self.schedule.rest(inputs, now, has_waiting_files);
            }
            return Step::After(self.shared.tree.options.gc.interval);
        }
        let result = match self.running.take() {
            Some(running) => self.advance(running),
            None => self.begin(),
        };
        result.unwrap_or_else(|error| self.handle_failure(&error))
    }
}

impl Collector {
    pub(crate) fn new(
        shared: Arc<StoreInner>,
        clock: Arc<dyn Clock>,
        flusher: Arc<dyn WorkerHandle>,
    ) -> Self {
        Self {
            shared,
            clock,
            flusher,
            running: None,
            suspects: BTreeSet::new(),
            schedule: PlanSchedule::default(),
            backlog: GcBacklog::default(),
        }
    }

    /// Purges the log, drops unneeded segments, and begins the next GC job, if one is worthwhile.
    fn begin(&mut self) -> Result<Step, StoreError> {
        let shared = self.shared.clone();
        let gc = &shared.tree.options.gc;
        if let Some(keep_bytes) = shared.tree.options.log_kept_bytes {
            purge::purge_to_keep(&shared, keep_bytes)?;
        }
        if let Some(files) = self.next_of_backlog()? {
            return Ok(self.begin_job(files, Priority::Normal));
        }
        let (inputs, now) = (PlanInputs::of(&shared), self.clock.monotonic());
        if !self.schedule.take_turn(inputs, now) {
            return Ok(Step::After(gc.interval));
        }
        purge::drop_segments(&shared)?;
        if !gc.automatic {
            let has_waiting_files = false;
            self.schedule.rest(inputs, now, has_waiting_files);
            // The disk usage is measured only for automatic GC.
            let disk_usage = None;
            shared.limit_recycled_files(disk_usage)?;
            return Ok(Step::After(gc.interval));
        }
        self.update_file_ages();
        let usage_tracker = &shared.gc_state.usage_tracker;
        // Set this before the report. If GC is urgent, tables that change during the report then wake this
        // worker.
        usage_tracker.set_collector_idle(true);
        let disks = shared.cold.files.disks.as_deref();
        let report =
            if disks.is_some() { shared.local_gc_report()? } else { shared.gc_report(Priority::Normal)? };
        usage_tracker.set_measured(report.footprint);
        // Overwritten values become garbage only once the log is in tables.
        let is_scarce = report.footprint.available_bytes < report.footprint.scarce_bytes;
        let log_flush_bytes =
            if is_scarce { report.footprint.scarce_bytes / SCARCE_FLUSHES } else { u64::MAX };
        shared.tree.limit_log_flush_bytes(log_flush_bytes);
        shared.limit_recycled_files(Some(&report.footprint))?;
        // Some files wait for running compactions. Later compactions must not redirect pointers to these files.
        shared.gc_state.reservations.set_awaiting_compaction(report.awaiting_compaction());
        let has_waiting_files = report.has_waiting_files(&shared);
        // The reserve for writes does not depend on the size of the disk.
        let space = Space { available: report.footprint.available_bytes, total: u64::MAX };
        let limits = shared.tree.options.gc_limits(shared.manifest.live_bytes(), space);
        self.backlog = GcBacklog::of(&report, gc, &limits, now);
        let mut decision = report.decision;
        // Urgent GC copies a file to free a few percent of it. A move to the object store frees all of it.
        let gains_little = |plan: &mut Plan| {
            (plan.reclaimed_bytes() as f64) < gc.garbage_ratio_min * plan.freed_bytes as f64
        };
        if decision.priority == Priority::Emergency && shared.cold.can_free_space.load(Ordering::Acquire) {
            decision.plan.take_if(gains_little);
        }
        usage_tracker.set_can_free_space(decision.plan.is_some() || shared.compactions.lock().is_busy());
        let set = disks.map(|disks| SetSpace::of(&shared, disks)).transpose()?;
        let is_full =
            space.available < limits.write_reserve_bytes(gc) || set.is_some_and(|set| set.is_full());
        usage_tracker.set_starved(is_full && decision.plan.is_none());
        if usage_tracker.is_starved() {
            self.flusher.wake();
            shared.wake_compactors();
        }
        let Some(plan) = decision.plan else {
            if !is_full && shared.urgency() == 0.0 {
                self.schedule.rest(inputs, now, has_waiting_files);
            }
            return Ok(Step::After(gc.interval));
        };
        usage_tracker.set_collector_idle(false);
        shared.gc_state.references.lock().cover(&plan.files, &report.candidates, &limits);
        Ok(self.begin_job(plan.files, decision.priority))
    }

    fn next_of_backlog(&mut self) -> Result<Option<Vec<u64>>, StoreError> {
        if self.backlog.is_empty() {
            return Ok(None);
        }
        let StoreInner { tree, manifest, .. } = &*self.shared;
        let limits = tree.options.gc_limits(manifest.live_bytes(), tree.vfs.space(&tree.dir)?);
        let pin = tree.view().pin.clone();
        let is_held = |file: &Candidate| !pin.holds().owners_of(&file.usage.segments).is_empty();
        Ok(self.backlog.next_job(&limits, &tree.options.gc, self.clock.monotonic(), is_held))
    }

    fn begin_job(&mut self, mut files: Vec<u64>, priority: Priority) -> Step {
        if let Some(suspect) = files.iter().copied().find(|file| self.suspects.contains(file)) {
            files = vec![suspect];
        }
        let is_urgent = priority == Priority::Emergency;
        let manifest = &self.shared.manifest;
        match GcJob::begin(&self.shared, &files) {
            Ok(job) => self.running = Some(RunningJob { job, files, is_urgent }),
            // Since the report, a compaction has dropped a file whose last value it has freed.
            Err(_)
                if manifest.with_state(|state| files.iter().any(|file| state.owner_of(*file).is_none())) => {}
            Err(error) => return self.handle_job_failure(&files, &error),
        }
        Step::More
    }

    /// Updates the ages of complete files.
    fn update_file_ages(&self) {
        let is_on_disks = self.shared.cold.files.disks.is_some();
        let complete: Vec<u64> = self.shared.manifest.with_state(|state| {
            let owners: &mut dyn Iterator<Item = &SegmentMeta> = if is_on_disks {
                &mut state.local_owners()
            } else {
                &mut state.segments.values().filter(|segment| !segment.remapped)
            };
            owners
                .filter(|owner| eligibility(state, owner) == Eligibility::Complete)
                .map(|owner| owner.file)
                .collect()
        });
        self.shared.gc_state.file_ages.lock().update(complete.into_iter(), self.clock.monotonic());
    }

    fn advance(&mut self, mut running: RunningJob) -> Result<Step, StoreError> {
        let before = running.job.read_bytes();
        let mut copy = || running.job.step(self.step_bytes(running.is_urgent));
        let has_more = if planted_bug::is("GC thread waits for the store") {
            waiting(Patience::Background, copy)
        } else {
            copy()
        };
        let step = self.pace(running.job.read_bytes() - before, running.is_urgent);
        match has_more {
            Ok(true) => {
                self.shared.gc_state.usage_tracker.set_writing(running.written_bytes());
                self.running = Some(running);
                Ok(step)
            }
            Ok(false) => {
                let RunningJob { job, files, .. } = running;
                match job.finish() {
                    Ok(done) => {
                        tracing::debug!(?done, ?files, "collected");
                        self.suspects.retain(|file| !files.contains(file));
                        Ok(step)
                    }
                    Err(error) => Ok(self.handle_job_failure(&files, &error)),
                }
            }
            Err(error) => Ok(self.handle_job_failure(&running.files, &error)),
        }
    }

    /// Returns the maximum number of bytes copied per second; `None`: no limit.
    fn rate(&self, is_urgent: bool) -> Option<u64> {
        let shared = &self.shared;
        let per_second = options_for_urgency(&shared.tree.options.gc, shared.urgency()).bytes_per_second_max;
        (!is_urgent && per_second > 0).then_some(per_second)
    }

    fn step_bytes(&self, is_urgent: bool) -> u64 {
        let bounded = self.rate(is_urgent).map(|rate| (rate / STEPS_PER_SECOND).clamp(1, STEP_BYTES));
        bounded.unwrap_or(STEP_BYTES)
    }

    /// Returns the delay that keeps the rate limit after `bytes` bytes were copied.
    fn pace(&self, bytes: u64, is_urgent: bool) -> Step {
        match self.rate(is_urgent) {
            Some(rate) if bytes > 0 => Step::After(Duration::from_secs_f64(bytes as f64 / rate as f64)),
            _ => Step::More,
        }
    }

    /// Handles the failure of a GC job for these files. Returns the next step.
    fn handle_job_failure(&mut self, files: &[u64], error: &StoreError) -> Step {
        // A new plan takes the cause into account.
        self.backlog = GcBacklog::default();
        let has_bad_sector = matches!(error, StoreError::Io(error) if is_bad_sector(error));
        if error.is_damage() || has_bad_sector {
            match files {
                [file] => {
                    let damage = error.without_advice();
                    tracing::warn!(error = %damage, file, "a file of values cannot be collected: it is damaged");
                    self.suspects.remove(file);
                    self.shared.gc_state.damaged.lock().insert(*file, damage);
                }
                several => self.suspects.extend(several),
            }
            return Step::More;
        }
        self.handle_failure(error)
    }

    /// Handles an error for which no source file of a GC job is to blame. Returns the next step.
    fn handle_failure(&self, error: &StoreError) -> Step {
        match error {
            StoreError::Cancelled(why) => {
                tracing::debug!(why, "a GC job was cancelled");
                // Soon: the next report takes the reason into account, and may choose other files.
                Step::After(self.shared.tree.options.gc.interval / 8)
            }
            // A file has become cold since the report.
            _ if error.needs_object_store() => Step::More,
            StoreError::Poisoned { .. } => Step::Idle,
            other => {
                tracing::warn!(error = %other, "value GC has failed, and is tried again later");
                // The error does not name its table, so tell all tables: only those that have met a bad sector
                // count the attempt. After several attempts, the sector counts as damage, and a compaction
                // skips it.
                for table in self.shared.tree.view().tables.iter_with_staged() {
                    _ = table.reader.count_failed_attempt();
                }
                self.shared.gc_state.usage_tracker.set_can_free_space(false);
                *self.shared.gc_state.last_error.lock() = Some(other.to_string());
                Step::After(RETRY_DELAY)
            }
        }
    }
}

/// A GC job of a manual run, with its plan and its result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GcRun {
    /// Plan.
    pub plan: Plan,
    /// Result.
    pub done: GcStats,
}

/// Current decision of value GC: the files that it would collect next, and the reason for each file that stays.
/// [`GcStats`] has the results of jobs.
#[derive(Clone, Debug)]
pub struct GcReport {
    /// All segment files, of the log and of value segments, with their contents and eligibility.
    pub candidates: Vec<Candidate>,
    /// Decision on the files.
    pub decision: Decision,
    /// Obsolete files that an older reader still uses.
    pub held: Vec<PinnedFile>,
    /// Current readers, by kind, with their number: they would keep a file that became obsolete now. Empty if
    /// no store is open.
    pub pins: Vec<(PinOwner, usize)>,
    /// Number of different read points that open snapshots pin. Snapshots keep no files: the values that they
    /// see stay live.
    pub snapshots: u64,
    /// Disk usage; zeros if no store is open.
    pub footprint: DiskUsage,
}

impl GcReport {
    /// Makes a report for a store that is not open, from the manifest alone.
    #[doc(hidden)]
    pub fn of(candidates: Vec<Candidate>, options: &Options, space: Space, at_least: Priority) -> Self {
        let limits = limits(&candidates, options, space);
        let local = candidates.iter().filter(|file| file.obstacle != Some(IneligibleReason::Cold));
        let options = options_for_size(&options.gc, local.map(|file| file.usage.live_bytes).sum(), space);
        Self::within(candidates, &options, limits, at_least)
    }

    /// Makes a report for these limits. GC is urgent if disk space is low, or if `at_least` demands it.
    fn within(
        candidates: Vec<Candidate>,
        options: &GcOptions,
        limits: SpaceLimits,
        at_least: Priority,
    ) -> Self {
        let priority = match at_least {
            Priority::Normal => priority(options, &limits),
            Priority::Emergency => Priority::Emergency,
        };
        let decision = decide(&candidates, options, &limits, priority);
        let disk_usage = DiskUsage::default();
        Self { candidates, decision, held: Vec::new(), pins: Vec::new(), snapshots: 0, footprint: disk_usage }
    }

    /// Returns true if a file waits for its age, or for another job. The manifest may not show the end of this wait.
    fn has_waiting_files(&self, store: &StoreInner) -> bool {
        self.decision.verdicts.iter().any(|(file, decision)| match decision {
            FileDecision::TooYoung { .. } | FileDecision::Obstacle(IneligibleReason::AwaitsCompaction) => {
                true
            }
            FileDecision::Obstacle(IneligibleReason::Claimed) => {
                store.gc_state.reservations.is_reserved(*file)
            }
            _ => false,
        })
    }

    /// Returns the files that would be collected next, but must wait for a running compaction.
    pub(super) fn awaiting_compaction(&self) -> BTreeSet<u64> {
        let awaits_compaction = FileDecision::Obstacle(IneligibleReason::AwaitsCompaction);
        let awaiting = self.decision.verdicts.iter().filter(|(_, decision)| *decision == awaits_compaction);
        awaiting.map(|(file, _)| *file).collect()
    }
}

fn limits(candidates: &[Candidate], options: &Options, space: Space) -> SpaceLimits {
    options.gc_limits(candidates.iter().map(|candidate| candidate.usage.live_bytes).sum(), space)
}

impl Store {
    /// Collects the files with these numbers. Copies their live values into one new file, short ones in key order, and
    /// deletes the old files after their last read.
    ///
    /// # Errors
    /// [`StoreError::Invalid`] if one of the files cannot be collected. [`StoreError::Cancelled`] if another
    /// job or a compaction has changed the same files. After these and most other errors, the store is
    /// unchanged.
    pub fn collect(&self, files: &[u64]) -> Result<GcStats, StoreError> {
        Self::run_to_end(self.begin_gc_job(files)?)
    }

    /// Begins a GC job, which the caller runs with [`GcJob::step`] and [`GcJob::finish`].
    pub fn begin_gc_job(&self, files: &[u64]) -> Result<GcJob, StoreError> {
        GcJob::begin(&self.shared, files)
    }

    /// Returns the sum of all GC jobs since the store was opened.
    #[must_use]
    pub fn gc_stats(&self) -> GcStats {
        *self.shared.gc_state.done.lock()
    }

    /// Returns a [`PointerRewriter`] for a compaction.
    #[must_use]
    pub fn pointer_rewriter(&self) -> PointerRewriter {
        self.shared.pointer_rewriter()
    }

    /// Collects files with at least 2 % garbage, regardless of their age, until no job would free space. Also
    /// works while automatic GC is paused. Waits for running compactions whose new tables may point to the
    /// files. While the store is written, only the files that exist at the start are collected, so that the run ends.
    ///
    /// # Errors
    /// Those of [`Store::collect`]. Files that were collected before the error stay collected.
    pub fn gc_run(&self) -> Result<Vec<GcRun>, StoreError> {
        self.shared.check()?;
        let (mut runs, mut cancelled) = (Vec::new(), 0);
        let StoreInner { tree, manifest, gc_state, .. } = &*self.shared;
        let changed = tree.progress().changed;
        let first_new = manifest.with_state(|state| state.next_file);
        loop {
            // Register the latch before the report: a compaction that ends in between then opens it.
            let latch = Arc::new(Latch::default());
            self.shared.waiters.lock().push(latch.clone());
            let mut report = self.gc_report(Priority::Emergency)?;
            let limits = tree.options.gc_limits(manifest.live_bytes(), tree.vfs.space(&tree.dir)?);
            if tree.progress().changed != changed {
                report.candidates.retain(|file| file.usage.file < first_new);
                report.decision = decide(&report.candidates, &tree.options.gc, &limits, Priority::Emergency);
            }
            let awaiting = report.awaiting_compaction();
            self.shared.gc_state.reservations.set_awaiting_compaction(awaiting.clone());
            let Some(plan) = report.decision.plan else {
                if awaiting.is_empty() || !self.is_compacting() {
                    // This comes last, so that GC jobs delete the files without live values, and `runs`
                    // counts their bytes. Now only segments without a file of their own are left to drop.
                    purge::drop_segments(&self.shared)?;
                    return Ok(runs);
                }
                self.executor.wait(&latch);
                self.shared.check()?;
                continue;
            };
            gc_state.references.lock().cover(&plan.files, &report.candidates, &limits);
            match self.collect(&plan.files) {
                Ok(done) => {
                    cancelled = 0;
                    runs.push(GcRun { plan, done });
                }
                // Another job has reserved or collected one of the files. The next report shows that.
                Err(StoreError::Cancelled(_) | StoreError::Invalid(_)) if cancelled < CANCELLED_MAX => {
                    cancelled += 1;
                }
                // A file has become cold since the report.
                Err(error) if error.needs_object_store() && cancelled < CANCELLED_MAX => cancelled += 1,
                // The remaining files are still in use after several attempts: return what was collected.
                Err(StoreError::Cancelled(_)) if !runs.is_empty() => return Ok(runs),
                Err(error) => return Err(error),
            }
        }
    }

    pub(crate) fn is_compacting(&self) -> bool {
        !self.shared.is_stopping() && self.shared.compactions.lock().is_busy()
    }

    /// Pauses automatic garbage collection until [`Store::gc_resume`] or the end of the process. Cancels its
    /// running job. Manual GC still works.
    pub fn gc_pause(&self) {
        self.shared.gc_state.paused.store(true, Ordering::Release);
        self.collector.wake();
    }

    /// Resumes automatic garbage collection.
    pub fn gc_resume(&self) {
        self.shared.gc_state.paused.store(false, Ordering::Release);
        self.collector.wake();
    }

    /// Returns true if value GC or a compaction is about to free disk space.
    #[must_use]
    pub fn frees_disk_space(&self) -> bool {
        !self.gc_is_paused() && self.shared.gc_state.usage_tracker.can_free_space.load(Ordering::Acquire)
    }

    /// Returns true if value GC is paused.
    #[must_use]
    pub fn gc_is_paused(&self) -> bool {
        self.shared.gc_state.paused.load(Ordering::Acquire)
    }

    /// Returns the last error that delayed automatic value GC.
    #[must_use]
    pub fn gc_last_error(&self) -> Option<String> {
        self.shared.gc_state.last_error.lock().clone()
    }

    /// Runs a GC job to its end, on the caller's thread.
    pub(super) fn run_to_end(mut job: GcJob) -> Result<GcStats, StoreError> {
        const STEP_BYTES: u64 = 4 << 20;
        while job.step(STEP_BYTES)? {}
        job.finish()
    }

    /// Returns the next GC job, and the reason for each file that the job leaves alone. `at_least`:
    /// [`Priority::Emergency`] to see the plan for urgent GC.
    pub fn gc_report(&self, at_least: Priority) -> Result<GcReport, StoreError> {
        self.shared.gc_report(at_least)
    }

    /// Returns the decision of [`Store::gc_report`] alone.
    pub fn gc_decision(&self, at_least: Priority) -> Result<Decision, StoreError> {
        Ok(self.shared.gc_report(at_least)?.decision)
    }

    /// Counts the references of all versions in all tables, without caches. Returns the files for which the
    /// counts differ from those that value GC uses. A correct store has none.
    ///
    /// # Errors
    /// Damage in a table; a failed read.
    pub fn gc_audit(&self) -> Result<Vec<UsageMismatch>, StoreError> {
        // Get tables and manifest under one lock. The view keeps the tables.
        let (view, state) = {
            let _file_set = self.shared.file_set_lock.lock();
            (self.shared.tree.view(), self.shared.manifest.state())
        };
        let mut counted = ScannedUsage::default();
        for table in view.tables.iter_with_staged() {
            counted.add(table.reader.verify_counting()?);
        }
        Ok(audit(&state, &counted))
    }
}

impl StoreInner {
    /// See [`Store::pointer_rewriter`].
    pub(crate) fn pointer_rewriter(&self) -> PointerRewriter {
        self.gc_state.reservations.pointer_rewriter(&self.log)
    }

    /// Returns true if automatic GC runs.
    pub(crate) fn collects(&self) -> bool {
        self.tree.options.gc.automatic && !self.gc_state.paused.load(Ordering::Acquire)
    }

    /// Counts the references of the current tables to parts. Reads the tables that are new since the last call.
    pub(crate) fn count_parts(&self) -> Arc<CountedParts> {
        let tables = self.tree.view().tables.clone();
        // A stop does not wait until all tables are read. A store that is only read counts as stopping, but has no worker.
        let was_stopping = self.is_stopping();
        let tables = tables.iter().take_while(|_| was_stopping || !self.is_stopping());
        self.manifest.parts.update(tables.map(|table| &table.reader))
    }

    pub(crate) fn gc_report(&self, at_least: Priority) -> Result<GcReport, StoreError> {
        let parts = self.count_parts();
        let files = self.manifest.with_state(|state| file_usage_with(state, &parts));
        let live_bytes = files.iter().map(|usage| usage.live_bytes).sum();
        self.gc_report_on(files, live_bytes, at_least)
    }

    /// Returns the report without the cold files. With value disks, these are nearly all.
    pub(crate) fn local_gc_report(&self) -> Result<GcReport, StoreError> {
        let parts = self.count_parts();
        let files = self
            .manifest
            .with_state(|state| state.local_owners().map(|owner| usage_of(state, &parts, owner)).collect());
        self.gc_report_on(files, self.manifest.live_bytes(), Priority::Normal)
    }

    /// Returns the report on these files, which include all local ones. `live_bytes`: those of the whole store.
    fn gc_report_on(
        &self,
        files: Vec<FileUsage>,
        live_bytes: u64,
        at_least: Priority,
    ) -> Result<GcReport, StoreError> {
        let Self { tree, gc_state, .. } = self;
        let space = tree.vfs.space(&tree.dir)?;
        let file_ages = gc_state.file_ages.lock();
        let is_cold = |usage: &FileUsage| self.cold.files.is_cold(usage.file);
        let candidate = |usage: FileUsage| Candidate {
            age: file_ages.age(usage.file),
            obstacle: gc_state.ineligible_reason(
                &usage,
                is_cold(&usage) && !planted_bug::is("GC thread waits for the store"),
            ),
            usage,
        };
        let mut candidates: Vec<Candidate> = files.into_iter().map(candidate).collect();
        drop(file_ages);
        let limits = tree.options.gc_limits(live_bytes, space);
        let local: Vec<&Candidate> = candidates.iter().filter(|file| !is_cold(&file.usage)).collect();
        let options =
            options_for_size(&tree.options.gc, local.iter().map(|file| file.usage.live_bytes).sum(), space);
        let pin = tree.view().pin.clone();
        let is_held = |file: &Candidate| !pin.holds().owners_of(&file.usage.segments).is_empty();
        let held = local.iter().filter(|file| is_held(file));
        let held_garbage = held.map(|file| collectable_bytes(file, &options, &limits)).sum();
        gc_state.usage_tracker.set_held_garbage_bytes(held_garbage);
        let mut disk_usage = DiskUsage::of(local, &options, &limits);
        // Otherwise writes would be throttled for garbage that GC leaves alone.
        disk_usage.collectable_bytes -= held_garbage;
        let disk_usage = self.complete_disk_usage(disk_usage, &candidates, live_bytes);
        // The urgency, from 0 to 1, sets age and rate of normal GC. `within` decides on urgent mode.
        let mut options = options_for_urgency(&options, disk_usage.urgency(&options));
        if self.is_idle() {
            options = options_when_idle(&options, &disk_usage);
        }
        // Held files with little garbage get no obstacle, which would also keep them from moving to the object store.
        let priority = if at_least == Priority::Normal { priority(&options, &limits) } else { at_least };
        for file in &mut candidates {
            if file.obstacle.is_none()
                && has_enough_garbage(file, &options, priority, &limits)
                && is_held(file)
            {
                file.obstacle = Some(IneligibleReason::Claimed);
            }
        }
        let report = GcReport::within(candidates, &options, limits, priority);
        let held = match planted_bug::is("files that are still read are not reported") {
            true => Vec::new(),
            false => gc_state.obsolete_files.files(&pin),
        };
        let (pins, snapshots) = (pin.all_owners(), tree.open_snapshots() as u64);
        Ok(GcReport { held, pins, snapshots, footprint: disk_usage, ..report })
    }

    /// Returns the urgency of value GC, from 0 to 1.
    pub(super) fn urgency(&self) -> f64 {
        self.gc_state.usage_tracker.current().urgency(&self.tree.options.gc)
    }

    /// Returns how much writes should be throttled for disk space, from 0 to 1; 0 if GC could free nothing.
    pub(crate) fn space_pressure(&self) -> f64 {
        let GcState { usage_tracker, paused, .. } = &*self.gc_state;
        if paused.load(Ordering::Acquire) || !usage_tracker.can_free_space.load(Ordering::Acquire) {
            return 0.0;
        }
        let mut disk_usage = usage_tracker.current();
        // Add the current bytes of files that are being deleted. They change within seconds, but the rest of
        // the disk usage is measured less often.
        disk_usage.spare_bytes += self.deletion_pacer.bytes();
        disk_usage.pressure(&self.tree.options.gc)
    }

    /// Wakes an idle collector after tables have changed, if GC is urgent.
    pub(crate) fn wake_collector_if_urgent(&self) {
        let usage_tracker = &self.gc_state.usage_tracker;
        if self.urgency() > 0.0
            && usage_tracker.is_collector_idle.swap(false, Ordering::AcqRel)
            && let Some(collector) = usage_tracker.collector.get()
        {
            collector.wake();
        }
    }

    /// Completes the disk usage that the manifest shows: adds open segments, obsolete and recycled files,
    /// tables, and an estimate of shadowed data.
    fn complete_disk_usage(
        &self,
        mut disk_usage: DiskUsage,
        candidates: &[Candidate],
        live_bytes: u64,
    ) -> DiskUsage {
        let open = candidates.iter().filter(|candidate| candidate.usage.standing == Eligibility::Active);
        // Bytes that may have overwritten older values, which only a compaction will find.
        let mut uncompacted = unflushed_bytes(candidates);
        let mut unwritten = self.log.preallocated_bytes();
        for Candidate { usage, .. } in open {
            let written = self.log.written(usage.owner).unwrap_or(0);
            disk_usage.disk_bytes += written;
            unwritten = unwritten.saturating_sub(written);
            uncompacted += written.saturating_sub(usage.live_bytes);
        }
        disk_usage.disk_bytes += self.gc_state.obsolete_files.bytes();
        let view = self.tree.view();
        let recycled: u64 = self.log.recycler().files().iter().map(|file| file.bytes).sum();
        // Unwritten space counts in `spare_bytes`, which throttles writes, and in `other_bytes`, which limits
        // the recycled files of an idle store.
        disk_usage.spare_bytes = unwritten + recycled;
        if self.gc_state.usage_tracker.can_free_space.load(Ordering::Acquire) {
            // The next GC job may write a new file of this length.
            let DiskUsage { live_bytes, available_bytes, .. } = disk_usage;
            disk_usage.spare_bytes += self.tree.options.segment_bytes_for(live_bytes, available_bytes);
        }
        disk_usage.other_bytes =
            unwritten + view.tables.iter_with_staged().map(|table| table.meta.bytes).sum::<u64>();
        let deepest = view.tables.levels.iter().rposition(|tables| !tables.is_empty()).unwrap_or(0);
        let above = view.tables.levels.iter().take(deepest).flatten();
        uncompacted += above.map(|table| value_bytes(&table.meta)).sum::<u64>();
        // Overwritten values in cold files use no disk space.
        let local_share = if live_bytes > 0 { disk_usage.live_bytes as f64 / live_bytes as f64 } else { 1.0 };
        let overwriting = self.gc_state.usage_tracker.overwriting();
        disk_usage.shadowed_bytes = (uncompacted as f64 * overwriting * local_share) as u64;
        disk_usage
    }
}
