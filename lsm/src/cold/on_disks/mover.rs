//! The workers that move queued files to value disks. The set chooses the disk of each file.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use kv_disks::DiskSet;
use kv_vfs::{Step, Worker};

use super::queue::QueuedFile;
use super::{SetSpace, WorkerPause, rest};
use crate::cold::decide::{has_long_values, upload_time};
use crate::cold::mover::{FileMover, ReservedFile};
use crate::cold::short_values::measure_file;
use crate::cold::transfer::Transfer;
use crate::cold::worker::note_damage;
use crate::error::StoreError;
use crate::store::StoreInner;
use crate::store::progress::WorkProgress;

/// Rate at which one mover measures files that then stay, in bytes per millisecond. No upload limits these reads.
const MEASURED_BYTES_PER_MS: u64 = 16 << 10;

/// Worker that moves one file at a time.
pub(super) struct DiskMover {
    store: Arc<StoreInner>,
    disks: Arc<DiskSet>,
    running: Option<RunningMove>,
    pause: WorkerPause,
    /// Monotonic time before which it takes no file while the data directory has space.
    measure_at: Duration,
}

struct RunningMove {
    reserved: ReservedFile,
    transfer: Transfer,
    progress: Arc<WorkProgress>,
    /// Comes last, so that the file is no longer reserved when the move stops counting.
    _counted: Arc<()>,
}

impl Worker for DiskMover {
    fn step(&mut self) -> Step {
        let store = self.store.clone();
        if let Some(step) = rest(&store) {
            self.running = None;
            return step;
        }
        let now = store.clock.monotonic();
        if let Some(step) = self.pause.wait(now) {
            return step;
        }
        let result = match self.running.take() {
            Some(running) => self.advance(running, now),
            None => self.begin(now),
        };
        match result {
            Ok(step) => return step,
            Err(StoreError::Cancelled(why)) => tracing::debug!(why, "a move was cancelled"),
            Err(error) => {
                store.cold.disk_work.has_move_failed.store(true, Ordering::Release);
                self.pause.note_failure(&store, &error);
            }
        }
        store.cold.wake_worker();
        Step::More
    }
}

impl DiskMover {
    pub(super) fn new(store: Arc<StoreInner>, disks: Arc<DiskSet>) -> Self {
        Self { store, disks, running: None, pause: WorkerPause::default(), measure_at: Duration::ZERO }
    }

    /// Takes the next file from the queue, if the data directory is still too full.
    fn begin(&mut self, now: Duration) -> Result<Step, StoreError> {
        let store = self.store.clone();
        let work = &store.cold.disk_work;
        let space = SetSpace::of(&store, &self.disks)?;
        if now < self.measure_at && !space.is_data_nearly_full() {
            return Ok(Step::After(self.measure_at - now));
        }
        let needs_moves = space.needs_moves(store.tree.options.cold.disk_percent);
        let Some(file) =
            needs_moves.then(|| work.queue.take(space.is_data_nearly_full(), &self.disks)).flatten()
        else {
            self.pause.note_success(&store);
            return Ok(Step::Idle);
        };
        self.running = self
            .begin_move(&file, &space, now)
            .inspect_err(|error| note_damage(&store, file.usage.file, error))?;
        // The queue may be empty now, while other movers have nothing to do.
        store.cold.wake_worker();
        Ok(Step::More)
    }

    /// Begins the move of a file; `None` if a measurement shows that it stays.
    fn begin_move(
        &mut self,
        file: &QueuedFile,
        space: &SetSpace,
        now: Duration,
    ) -> Result<Option<RunningMove>, StoreError> {
        let store = &*self.store;
        let _counted = store.cold.disk_work.moves.clone();
        let reserved = FileMover::of(store).reserve_file(file.usage.file)?;
        // A plan may have queued the file again just before another mover reserved it.
        if store.cold.files.is_cold(file.usage.file) {
            return Ok(None);
        }
        if file.is_long.is_none() && !space.is_data_nearly_full() {
            let short_bytes = measure_file(store, &reserved.segment)?;
            if has_long_values(&file.usage, Some(short_bytes), &store.tree.options.cold) != Some(true) {
                self.measure_at = now + Duration::from_millis(file.usage.file_bytes / MEASURED_BYTES_PER_MS);
                return Ok(None);
            }
        }
        let transfer = Transfer::begin(&store.cold, &store.manifest, &reserved.segment)?;
        let progress = store.begin_work("move to a value disk", transfer.bytes_left());
        Ok(Some(RunningMove { reserved, transfer, progress, _counted }))
    }

    /// Writes the next part, or ends the move. After an error, the deleter removes what the move has left.
    fn advance(&mut self, mut running: RunningMove, now: Duration) -> Result<Step, StoreError> {
        let store = &*self.store;
        let work = &store.cold.disk_work;
        if running.transfer.is_verified() {
            FileMover::of(store).make_cold(&running.reserved, &running.transfer.finish(&store.cold)?)?;
            work.has_move_failed.store(false, Ordering::Release);
            self.pause.note_success(store);
            store.cold.wake_worker();
            return Ok(Step::More);
        }
        let file = running.transfer.file();
        let bytes =
            running.transfer.step(&store.cold).inspect_err(|error| note_damage(store, file, error))?;
        running.progress.advance(bytes);
        let options = &store.tree.options.cold;
        if options.bytes_per_second_max > 0 {
            let space = SetSpace::of(store, &self.disks)?;
            let time = upload_time(bytes, options, space.data, space.nearly_full_bytes);
            self.pause.extend_to(work.queue.pace(now, time));
        }
        self.running = Some(running);
        Ok(Step::More)
    }
}
