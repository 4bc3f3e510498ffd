//! The task that moves queued files to the tier, one at a time.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use kv_vfs::{Patience, Step};

use super::data_space::DataSpace;
use super::queue::QueuedFile;
use super::state::Counted;
use super::task_worker::note_damage;
use crate::cold::backoff::{Backoff, RETRY_DELAY_MIN};
use crate::cold::decide::has_long_values;
use crate::cold::mover::{FileMover, ReservedFile};
use crate::cold::short_values::measure_file;
use crate::cold::tier::{Task, Tier};
use crate::cold::upload::FileUpload;
use crate::error::StoreError;
use crate::store::StoreInner;
use crate::store::progress::WorkProgress;

/// Rate at which one mover measures files that then stay, in bytes per millisecond, if moves have no rate limit.
const MEASURED_BYTES_PER_MS: u64 = 16 << 10;
/// Longest pause after a whole file was uploaded in vain.
const WASTED_DELAY_MAX: Duration = Duration::from_secs(256);

/// Moves one file at a time.
pub(super) struct Mover {
    tier: Arc<dyn Tier>,
    running: Option<RunningMove>,
    /// A move whose object could not be read back. It continues before any other one. Meanwhile, its file is not
    /// reserved, so that GC and healing do not wait for the tier.
    unverified: Option<FileUpload>,
    /// Monotonic time before which it measures no further file.
    measure_at: Duration,
    /// Length of the pause after the last wasted upload; zero after a success.
    wasted_delay: Duration,
}

struct RunningMove {
    file: QueuedFile,
    reserved: ReservedFile,
    upload: FileUpload,
    progress: Arc<WorkProgress>,
    /// Comes last, so that the file is no longer reserved when the move stops counting.
    _counted: Counted,
}

impl Task for Mover {
    fn step(
        &mut self,
        store: &Arc<StoreInner>,
        backoff: &mut Backoff,
        now: Duration,
    ) -> Result<Step, StoreError> {
        match self.running.take() {
            Some(running) => self.advance(store, running, backoff, now).map(|()| Step::More),
            None => self.begin(store, backoff, now),
        }
    }

    fn has_job(&self) -> bool {
        self.running.is_some() || self.unverified.is_some()
    }

    fn drop_job(&mut self) {
        self.running = None;
        self.unverified = None;
    }
}

impl Mover {
    pub(super) fn new(tier: Arc<dyn Tier>) -> Self {
        Self {
            tier,
            running: None,
            unverified: None,
            measure_at: Duration::ZERO,
            wasted_delay: Duration::ZERO,
        }
    }

    /// Takes the next file from the queue, if the data directory is still too full.
    fn begin(
        &mut self,
        store: &StoreInner,
        backoff: &mut Backoff,
        now: Duration,
    ) -> Result<Step, StoreError> {
        let space = DataSpace::of(store)?;
        if now < self.measure_at && !space.moves_short_values() {
            return Ok(Step::After(self.measure_at - now));
        }
        let counted = store.cold.workers.moves.enter();
        let Some(file) = self.next_file(store, &space) else {
            backoff.note_success(store);
            return Ok(Step::Idle);
        };
        match self.begin_move(store, &file, &space, now) {
            Ok(Some((reserved, upload))) => {
                let progress = store.begin_work(store.cold.profile.move_name, upload.bytes_left());
                self.running = Some(RunningMove { file, reserved, upload, progress, _counted: counted });
            }
            Ok(None) => drop(counted),
            Err(error) => return Err(note_failure(store, file, error)),
        }
        // The queue may be empty now, while other movers have nothing to do.
        store.cold.workers.wake_planner();
        Ok(Step::More)
    }

    /// Returns the file of the unverified move, or else the first one that may move.
    fn next_file(&mut self, store: &StoreInner, space: &DataSpace<'_>) -> Option<QueuedFile> {
        let queue = &store.cold.workers.queue;
        if let Some(upload) = self.unverified.take() {
            if let Some(file) = queue.take(&|file| file.usage.file == upload.file()) {
                self.unverified = Some(upload);
                return Some(file);
            }
            upload.cancel(&store.cold);
        }
        queue.take(&|file| space.lets_move(file, &*self.tier))
    }

    /// Begins or continues the move of a file; `None` if it is cold, or if a measurement shows that it stays.
    fn begin_move(
        &mut self,
        store: &StoreInner,
        file: &QueuedFile,
        space: &DataSpace<'_>,
        now: Duration,
    ) -> Result<Option<(ReservedFile, FileUpload)>, StoreError> {
        let cold = &store.cold;
        if self.unverified.is_none() && cold.move_failure.get().is_some() {
            // During an outage, this saves the verification of the file, and a change-set.
            cold.probe(Patience::Background)?;
        }
        let reserved = FileMover::of(store).reserve_file(file.usage.file)?;
        // A plan may have queued the file again just before another mover reserved it.
        if cold.files.is_cold(file.usage.file) {
            return Ok(None);
        }
        if let Some(upload) = self.unverified.take() {
            return Ok(Some((reserved, upload)));
        }
        if file.is_long.is_none() && !space.moves_short_values() {
            let short_bytes = measure_file(store, &reserved.segment)?;
            let is_long =
                has_long_values(&file.usage, Some(short_bytes), &store.tree.options.cold) == Some(true);
            cold.workers.was_last_measured_long.store(is_long, Ordering::Release);
            if !is_long {
                let bytes = file.usage.file_bytes;
                let pause = match store.tree.options.cold.bytes_per_second_max {
                    0 => Duration::from_millis(bytes / MEASURED_BYTES_PER_MS),
                    _ => space.upload_time(bytes),
                };
                self.measure_at = now + pause;
                return Ok(None);
            }
        }
        let upload = FileUpload::begin(cold, &store.manifest, &reserved.segment)?;
        Ok(Some((reserved, upload)))
    }

    /// Writes the next part, reads one back, or ends the move.
    fn advance(
        &mut self,
        store: &StoreInner,
        mut running: RunningMove,
        backoff: &mut Backoff,
        now: Duration,
    ) -> Result<(), StoreError> {
        if running.upload.is_verified() {
            return self.finish(store, running, backoff);
        }
        let is_writing = running.upload.is_uploading();
        let bytes = match running.upload.step(&store.cold) {
            Ok(bytes) => bytes,
            Err(error) => {
                drop(running.reserved);
                self.interrupt(store, running.upload, backoff);
                return Err(note_failure(store, running.file, error));
            }
        };
        running.progress.advance(bytes);
        self.running = Some(running);
        if is_writing && store.tree.options.cold.bytes_per_second_max > 0 {
            let time = DataSpace::of(store)?.upload_time(bytes);
            backoff.extend_to(store.cold.workers.queue.pace(now, time));
        }
        Ok(())
    }

    fn finish(
        &mut self,
        store: &StoreInner,
        running: RunningMove,
        backoff: &mut Backoff,
    ) -> Result<(), StoreError> {
        let RunningMove { file, reserved, upload, .. } = running;
        let uploaded = upload.finish(&store.cold);
        uploaded
            .and_then(|uploaded| FileMover::of(store).make_cold(&reserved, &uploaded))
            .map_err(|error| note_failure(store, file, error))?;
        self.wasted_delay = Duration::ZERO;
        end_failure(store);
        backoff.note_success(store);
        store.cold.workers.wake_planner();
        Ok(())
    }

    /// Keeps an upload whose step has failed if it can continue, and cancels it otherwise.
    fn interrupt(&mut self, store: &StoreInner, upload: FileUpload, backoff: &mut Backoff) {
        if upload.is_uploaded() {
            self.unverified = Some(upload);
            return;
        }
        if upload.is_wasted() && !store.cold.profile.fails_in_parts {
            self.wasted_delay = (2 * self.wasted_delay).clamp(RETRY_DELAY_MIN, WASTED_DELAY_MAX);
            backoff.extend_to(store.clock.monotonic() + self.wasted_delay);
        }
        upload.cancel(&store.cold);
    }
}

/// Records that the move of a file has failed, and returns the error. After a failure of the tier, the file is next again.
fn note_failure(store: &StoreInner, file: QueuedFile, error: StoreError) -> StoreError {
    let cold = &store.cold;
    note_damage(store, file.usage.file, &error);
    if !matches!(error, StoreError::Cancelled(_)) {
        cold.workers.has_move_failed.store(true, Ordering::Release);
        if !cold.profile.fails_in_parts {
            cold.move_failure.set(error.object_error(), store.clock.unix_ms());
        }
    }
    if error.object_error().is_some() {
        cold.workers.queue.put_back(file);
    }
    cold.workers.wake_planner();
    error
}

/// Records that moves no longer fail.
pub(super) fn end_failure(store: &StoreInner) {
    store.cold.workers.has_move_failed.store(false, Ordering::Release);
    store.cold.move_failure.set(None, store.clock.unix_ms());
}
