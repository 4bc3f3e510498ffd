//! The worker for cold files: moves files, collects cold ones, and runs the daily round. It is the only worker that waits
//! for the object store. While it waits, it keeps no file but the one that it works on. Value disks have other workers: see
//! `on_disks/`.

use std::io::ErrorKind;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use kv_manifest::{SegmentMeta, names};
use kv_vfs::{Patience, Step, Worker};

use super::access::{FailureSlot, waiting};
use super::decide::{ColdDecision, has_long_values, upload_time};
use super::histories::FileHistories;
use super::mover::{FileMover, ReservedFile};
use super::report::live_verdicts;
use super::short_values::measure_file;
use super::tidy::DailyRound;
use super::transfer::Transfer;
use crate::error::StoreError;
use crate::gc::job::GcJob;
use crate::gc::{Eligibility, eligibility, file_usage};
use crate::store::StoreInner;
use crate::store::progress::WorkProgress;

/// Bytes that one step of a GC job copies.
const COLLECT_STEP_BYTES: u64 = 1 << 20;
/// Time between two searches for work, for each file. A change of tables or a purge ends it early.
const PAUSE_PER_FILE: Duration = Duration::from_millis(1);
/// Delay after the first failed job. It doubles with each further one.
pub(super) const RETRY_DELAY_MIN: Duration = Duration::from_millis(250);
/// Longest delay after a failed job, and the delay after a failed round or probe.
pub(super) const RETRY_DELAY_MAX: Duration = Duration::from_secs(16);
/// Longest delay of moves after a whole file was uploaded in vain.
const WASTED_DELAY_MAX: Duration = Duration::from_secs(256);

enum Job {
    Move(Box<(ReservedFile, Transfer)>, Arc<WorkProgress>),
    Collect(u64, Box<GcJob>),
}

/// Worker for cold files. All its times are monotonic ones.
pub(crate) struct ColdWorker {
    shared: Arc<StoreInner>,
    job: Option<Job>,
    /// A move whose object could not be read back. It continues before any other one. Meanwhile, its file is not
    /// reserved, so that GC and healing do not wait for the object store.
    unverified: Option<Transfer>,
    /// End of the pause that the rate limit or a failure demands. A wake does not shorten it.
    resume_at: Duration,
    retry_delay: Duration,
    /// End of a pause of moves alone: after a wasted upload, or after the measurement of a file that stays.
    move_at: Duration,
    /// Length of this pause after the next wasted upload.
    wasted_delay: Duration,
    /// True if the last measured file may move, despite its mean.
    was_last_measured_long: bool,
    tidy_at: Duration,
    probe_at: Duration,
    /// True once a listing has shown which objects are there.
    has_listed: bool,
    histories: FileHistories,
}

impl Worker for ColdWorker {
    fn step(&mut self) -> Step {
        let shared = self.shared.clone();
        // The pause is read last: a caller that sets it later sees that the store is stopping.
        let is_stopping = shared.is_stopping();
        let pause = shared.cold.pause.lock().clone();
        if is_stopping || pause.is_some() || !shared.cold.is_on() || shared.check().is_err() {
            (self.job, self.unverified) = (None, None);
            shared.cold.can_free_space.store(false, Ordering::Release);
            pause.inspect(|latch| latch.open());
            return if is_stopping { Step::Done } else { Step::Idle };
        }
        let now = shared.clock.monotonic();
        if now < self.resume_at {
            return Step::After(self.resume_at - now);
        }
        let result = match self.job.take() {
            Some(job) => self.advance(job, now),
            None if now >= self.tidy_at => Ok(self.tidy()),
            None => self.begin(now),
        };
        result.unwrap_or_else(|error| self.handle_failure(&error))
    }
}

impl ColdWorker {
    pub(crate) fn new(shared: Arc<StoreInner>) -> Self {
        let now = shared.clock.monotonic();
        // A claim that the previous process sent last has arrived by then. Later, it would look like that of a clone.
        let tidy_at = now + shared.tree.options.cold.tidy_interval / 24;
        Self {
            shared,
            job: None,
            unverified: None,
            resume_at: now,
            retry_delay: RETRY_DELAY_MIN,
            move_at: now,
            wasted_delay: RETRY_DELAY_MIN,
            was_last_measured_long: false,
            tidy_at,
            probe_at: now,
            has_listed: false,
            histories: FileHistories::new(now),
        }
    }

    fn tidy(&mut self) -> Step {
        let (shared, options) = (&self.shared, &self.shared.tree.options.cold);
        let result = DailyRound::of(shared).run(options.deletion_delay);
        self.note_result(&shared.cold.tidy_failure, result.as_ref().err());
        let delay = match result {
            Ok(false) => options.tidy_interval,
            Ok(true) | Err(_) => RETRY_DELAY_MAX.min(options.tidy_interval),
        };
        self.tidy_at = shared.clock.monotonic() + delay;
        Step::More
    }

    /// Begins the next job, if there is one.
    fn begin(&mut self, now: Duration) -> Result<Step, StoreError> {
        let shared = self.shared.clone();
        let (cold, options) = (&shared.cold, &shared.tree.options);
        self.probe_reads(now);
        self.histories.update(&shared, now);
        let verdicts = live_verdicts(&shared)?;
        let chosen =
            |wanted| verdicts.iter().find(|verdict| verdict.decision == wanted).map(|verdict| verdict.file);
        // With a wrong URL, the only copy of a value would be where nobody looks for it.
        let is_home = self.has_listed && !cold.files.are_all_lost();
        let may_move = |file| {
            let decision =
                verdicts.iter().find(|verdict| verdict.file == file).map(|verdict| &verdict.decision);
            matches!(decision, Some(ColdDecision::Move | ColdDecision::Waiting))
        };
        if let Some(obsolete) = self.unverified.take_if(|transfer| !may_move(transfer.file())) {
            obsolete.cancel(cold);
        }
        let to_move = self.unverified.as_ref().map(Transfer::file).or(chosen(ColdDecision::Move));
        let to_move = to_move.filter(|_| is_home);
        if to_move.is_none() {
            self.note_result(&cold.move_failure, None);
        }
        let has_failed = !is_home || cold.move_failure.get().is_some();
        cold.can_free_space
            .store(!has_failed && (to_move.is_some() || self.moves_after_purge()), Ordering::Release);
        self.limit_cache()?;
        if let Some(file) = to_move.filter(|_| now >= self.move_at) {
            self.begin_move(file, has_failed, now).inspect_err(|error| note_damage(&shared, file, error))?;
        } else if let Some(file) = chosen(ColdDecision::Collect).filter(|_| shared.collects()) {
            let job = match GcJob::begin(&shared, &[file]) {
                // The file was dropped since the report.
                Err(StoreError::Invalid(why)) => Err(StoreError::Cancelled(why)),
                begun => begun.inspect_err(|error| note_damage(&shared, file, error)),
            }?;
            self.job = Some(Job::Collect(file, Box::new(job)));
        } else {
            let until_tidy = self.tidy_at.saturating_sub(now);
            let until_probe = cold.files.read_failure.get().map_or(Duration::MAX, |_| RETRY_DELAY_MAX);
            let until_move = to_move.map_or(Duration::MAX, |_| self.move_at.saturating_sub(now));
            let interval = options.gc.interval.max(PAUSE_PER_FILE * verdicts.len() as u32);
            return Ok(Step::After(interval.min(until_tidy).min(until_probe).min(until_move)));
        }
        Ok(Step::More)
    }

    /// Begins or continues the move of a file. Only measures the file if the lengths of its values are still unknown.
    fn begin_move(&mut self, file: u64, has_failed: bool, now: Duration) -> Result<(), StoreError> {
        let shared = self.shared.clone();
        let cold = &shared.cold;
        if self.unverified.is_none() {
            if self.has_long_values(file).is_none() {
                return self.measure(file, now);
            }
            if has_failed {
                // During an outage, this saves the verification of the file, and a change-set.
                cold.probe(Patience::Background)?;
            }
        }
        let reserved = FileMover::of(&shared).reserve_file(file)?;
        let transfer = match self.unverified.take() {
            Some(transfer) => transfer,
            None => Transfer::begin(cold, &shared.manifest, &reserved.segment)?,
        };
        let progress = shared.begin_work("move to the object store", transfer.bytes_left());
        self.job = Some(Job::Move(Box::new((reserved, transfer)), progress));
        Ok(())
    }

    /// Reads a file to count the bytes of its short values.
    fn measure(&mut self, file: u64, now: Duration) -> Result<(), StoreError> {
        let shared = &self.shared;
        let reserved = FileMover::of(shared).reserve_file(file)?;
        measure_file(shared, &reserved.segment)?;
        self.was_last_measured_long = self.has_long_values(file) == Some(true);
        if !self.was_last_measured_long {
            // No upload limits the rate of these reads.
            self.move_at = now + self.upload_time(reserved.reader.file_bytes()?)?;
        }
        Ok(())
    }

    /// Keeps a transfer whose step has failed if it can continue, and cancels it otherwise.
    fn interrupt_move(&mut self, transfer: Transfer) {
        if transfer.is_uploaded() {
            self.unverified = Some(transfer);
            return;
        }
        if transfer.is_wasted() {
            self.move_at = self.shared.clock.monotonic() + self.wasted_delay;
            self.wasted_delay = WASTED_DELAY_MAX.min(2 * self.wasted_delay);
        }
        transfer.cancel(&self.shared.cold);
    }

    fn advance(&mut self, job: Job, now: Duration) -> Result<Step, StoreError> {
        let shared = self.shared.clone();
        match job {
            Job::Move(mut running, progress) if !running.1.is_verified() => {
                let is_upload = running.1.is_uploading();
                let bytes = match running.1.step(&shared.cold) {
                    Ok(bytes) => bytes,
                    Err(error) => {
                        let (reserved, transfer) = *running;
                        drop(reserved);
                        self.interrupt_move(transfer);
                        return Err(error);
                    }
                };
                progress.advance(bytes);
                if is_upload {
                    self.resume_at = now + self.upload_time(bytes)?;
                }
                self.job = Some(Job::Move(running, progress));
            }
            Job::Move(running, _) => {
                let (reserved, transfer) = *running;
                FileMover::of(&shared).make_cold(&reserved, &transfer.finish(&shared.cold)?)?;
                self.note_result(&shared.cold.move_failure, None);
                (self.retry_delay, self.wasted_delay) = (RETRY_DELAY_MIN, RETRY_DELAY_MIN);
            }
            Job::Collect(file, mut job) => {
                let has_more = waiting(Patience::Background, || job.step(COLLECT_STEP_BYTES));
                if has_more.inspect_err(|error| note_damage(&shared, file, error))? {
                    self.job = Some(Job::Collect(file, job));
                } else {
                    job.finish()?;
                    shared.cold.files.counters.lock().collected_files += 1;
                    self.retry_delay = RETRY_DELAY_MIN;
                }
            }
        }
        Ok(Step::More)
    }

    fn handle_failure(&mut self, error: &StoreError) -> Step {
        let shared = &self.shared;
        if let StoreError::Cancelled(why) = error {
            tracing::debug!(why, "a job on a cold file was cancelled");
            return Step::After(shared.tree.options.gc.interval.min(RETRY_DELAY_MAX) / 8);
        }
        self.note_result(&shared.cold.move_failure, Some(error));
        shared.cold.can_free_space.store(false, Ordering::Release);
        self.resume_at = shared.clock.monotonic() + self.retry_delay;
        self.retry_delay = RETRY_DELAY_MAX.min(2 * self.retry_delay);
        Step::More
    }

    /// Finds wrong settings after the start, and ends a failure of reads once the store answers again. Both happen even if
    /// no client reads a cold value.
    fn probe_reads(&mut self, now: Duration) {
        let shared = &self.shared;
        let slot = &shared.cold.files.read_failure;
        if now < self.probe_at || self.has_listed && slot.get().is_none() {
            return;
        }
        let listing = if self.has_listed { Ok(()) } else { DailyRound::of(shared).look_for_lost() };
        self.has_listed = listing.is_ok();
        self.note_result(slot, listing.and_then(|()| shared.cold.probe_reads()).as_ref().err());
        self.probe_at = shared.clock.monotonic() + RETRY_DELAY_MAX;
    }

    /// Returns true if a file will probably move as soon as its entries are flushed and purged.
    fn moves_after_purge(&self) -> bool {
        let options = &self.shared.tree.options.cold;
        let may_move = |owner: &SegmentMeta| {
            let mean = owner.sealed.as_ref().and_then(|info| info.value_bytes.checked_div(info.values));
            mean.is_some_and(|mean| mean >= options.value_bytes_min || self.was_last_measured_long)
        };
        options.age_min.is_zero()
            && self.shared.manifest.with_state(|state| {
                let mut needed =
                    state.segments.values().filter(|s| eligibility(state, s) != Eligibility::Complete);
                needed.any(may_move)
            })
    }

    /// Keeps the cache from using the disk space that writes need.
    fn limit_cache(&self) -> Result<(), StoreError> {
        let StoreInner { tree, manifest, cold, .. } = &*self.shared;
        let limits = tree.options.gc_limits(manifest.live_bytes(), tree.vfs.space(&tree.dir)?);
        let for_writes = limits.write_reserve_bytes(&tree.options.gc);
        cold.files.cache.free_bytes_min.store(for_writes.saturating_add(for_writes / 2), Ordering::Relaxed);
        if limits.available_bytes < for_writes {
            cold.files.cache.clear();
        }
        Ok(())
    }

    /// Records how some work has ended.
    fn note_result(&self, slot: &FailureSlot, error: Option<&StoreError>) {
        slot.set(error.and_then(StoreError::object_error), self.shared.clock.unix_ms());
        let Some(error) = error.filter(|_| !self.shared.is_stopping()) else { return };
        self.shared.poison_if_not_durable(error);
        tracing::warn!(%error, "work on cold files has failed");
        let mut notes = self.shared.cold.notes.lock();
        (notes.last_error, notes.is_error_of_store) =
            (Some(error.to_string()), error.object_error().is_some());
    }

    /// Returns the minimum duration of an upload of so many bytes.
    fn upload_time(&self, bytes: u64) -> Result<Duration, StoreError> {
        let (options, space) =
            (&self.shared.tree.options, self.shared.tree.vfs.space(&self.shared.tree.dir)?);
        Ok(upload_time(
            bytes,
            &options.cold,
            space,
            options.nearly_full_bytes(self.shared.manifest.live_bytes(), space),
        ))
    }

    /// Returns the result of [`has_long_values`] for a local file; `None` also if there is no such file.
    fn has_long_values(&self, file: u64) -> Option<bool> {
        let usage =
            self.shared.manifest.with_state(file_usage).into_iter().find(|usage| usage.file == file)?;
        let short_bytes =
            self.shared.cold.notes.lock().local.get(&file).and_then(|history| history.short_bytes);
        has_long_values(&usage, short_bytes, &self.shared.tree.options.cold)
    }
}

/// Lists a file as damaged if the error says so. Jobs then leave it to healing.
pub(super) fn note_damage(store: &StoreInner, file: u64, error: &StoreError) {
    let is_damage =
        error.is_lost() || matches!(error, StoreError::Io(error) if error.kind() == ErrorKind::NotFound);
    if is_damage && !store.cold.files.is_missing_on_disks(file) {
        store.gc_state.note_damage(&names::segment_name(file), &error.without_advice());
    }
}
