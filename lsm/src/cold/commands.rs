//! Commands on the cold files of a running store: moves, recalls, and the daily round on request. The workers rest during
//! the last two.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use kv_vfs::{Latch, Patience};

use super::access::waiting;
use super::files::ColdFile;
use super::mover::FileMover;
use super::object_storage::DailyRound;
use super::tiers::tier_of;
use super::upload::UploadedFile;
use crate::error::StoreError;
use crate::store::{Store, StoreInner};

/// Result of a recall.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ColdRecall {
    /// Number of files that are local again.
    pub files: u64,
    /// Length of these files in bytes.
    pub bytes: u64,
    /// Number of objects that [`Store::recall_all`] has left in the object store, because a hold names them, or a clone
    /// uses the home.
    pub kept_objects: u64,
}

impl Store {
    /// Moves a complete segment file to the object store now, whatever its age and contents are. Does nothing if it is
    /// cold.
    ///
    /// # Errors
    /// [`StoreError::Cancelled`] if the file is not complete, or another job has it. A failure of the object store or of
    /// the disk. The file is then still local.
    pub fn move_to_cold(&self, file: u64) -> Result<(), StoreError> {
        let (shared, mover) = (&self.shared, FileMover::of(&self.shared));
        let reserved = mover.reserve_file(file)?;
        if shared.cold.files.is_cold(file) {
            return Ok(());
        }
        UploadedFile::of(&shared.cold, &shared.manifest, &reserved.segment)
            .and_then(|uploaded| mover.make_cold(&reserved, &uploaded))
            .inspect_err(|error| shared.poison_if_not_durable(error))
    }

    /// Brings cold files back to the local disk, where they stay until the next start. Their objects are deleted after
    /// the deletion delay.
    ///
    /// # Errors
    /// [`StoreError::Invalid`] if a file is not cold. A full disk, a lost object, or a failure of the object store. The
    /// files before the failed one stay recalled.
    pub fn recall(&self, files: &[u64]) -> Result<ColdRecall, StoreError> {
        let is_local =
            |file: &&u64| self.shared.manifest.with_state(|state| state.cold.object_of(**file).is_none());
        match files.iter().find(is_local) {
            Some(file) => Err(StoreError::Invalid(format!("file {file} is not a cold file"))),
            None => self.without_workers(|| self.recall_files(files)),
        }
    }

    /// Brings all cold files back, and deletes their objects at once. Once all are back, no file moves until the next
    /// start. After a rewrite of the manifest, programs without cold files can open the directory.
    ///
    /// # Errors
    /// Those of [`Store::recall`]. [`StoreError::Invalid`] if an object is still in use. A repeated call continues.
    pub fn recall_all(&self) -> Result<ColdRecall, StoreError> {
        let StoreInner { cold, manifest, .. } = &*self.shared;
        self.without_workers(|| {
            if !cold.files.is_enabled() && manifest.with_state(|state| state.cold.is_empty()) {
                return Ok(ColdRecall::default());
            }
            let files: Vec<u64> =
                manifest.with_state(|state| state.cold.files().map(|(file, _)| file).collect());
            let recalled = self.recall_files(&files)?;
            cold.is_off.store(true, Ordering::Release);
            tier_of(&self.shared).delete_due_objects(&self.shared, Duration::ZERO)?;
            Ok(ColdRecall { kept_objects: DailyRound::of(&self.shared).leave_home()?, ..recalled })
        })
    }

    /// Runs the daily round now: looks for lost objects and for clones, and deletes the objects that are due.
    ///
    /// # Errors
    /// A failure of the object store, or of the disk.
    pub fn tidy_cold(&self) -> Result<(), StoreError> {
        self.without_workers(|| {
            tier_of(&self.shared).delete_due_objects(&self.shared, self.options().cold.deletion_delay)?;
            self.shared.cold.tidy_failure.set(None, self.shared.clock.unix_ms());
            Ok(())
        })
    }

    /// Runs `command` after the workers have dropped their jobs, and before they begin new ones.
    fn without_workers<T>(&self, command: impl FnOnce() -> Result<T, StoreError>) -> Result<T, StoreError> {
        let cold = &self.shared.cold;
        let _manual = cold.manual.lock();
        let latch = Arc::new(Latch::default());
        *cold.pause.lock() = Some(latch.clone());
        let result = self.shared.running.check().and_then(|()| {
            if cold.workers.are_started() {
                cold.workers.wake_planner();
                self.executor.wait(&latch);
            }
            command().inspect_err(|error| self.shared.poison_if_not_durable(error))
        });
        *cold.pause.lock() = None;
        cold.workers.wake_all();
        result
    }

    fn recall_files(&self, numbers: &[u64]) -> Result<ColdRecall, StoreError> {
        let shared = &self.shared;
        let numbers: BTreeSet<u64> = numbers.iter().copied().collect();
        let files: Vec<Arc<ColdFile>> =
            numbers.into_iter().filter_map(|file| shared.cold.files.get(file)).collect();
        let bytes = files.iter().map(|file| file.bytes).sum();
        let progress = self.begin_work("recall from the object store", bytes);
        let mut recalled = ColdRecall::default();
        for file in files {
            let is_cold = || shared.manifest.with_state(|state| state.cold.object_of(file.number).is_some());
            if !is_cold() {
                continue; // dropped meanwhile
            }
            self.check_space_for(bytes - recalled.bytes)?;
            match FileMover::of(shared).recall_file(&file, &progress) {
                // The damage may be in garbage only. GC needs only the live values.
                Err(error) if error.is_lost() => {
                    _ = waiting(Patience::Background, || self.collect(&[file.number]))?
                }
                Err(StoreError::Cancelled(_)) if !is_cold() => continue,
                result => result?,
            }
            shared.cold.files.counters.lock().recalled_files += 1;
            recalled.files += 1;
            recalled.bytes += file.bytes;
        }
        Ok(recalled)
    }

    /// Returns an error if a recall of so many bytes would use the disk space that writes need.
    fn check_space_for(&self, bytes: u64) -> Result<(), StoreError> {
        let missing = || {
            let space = self.disk_space()?;
            Ok::<_, StoreError>(
                space.reserve_bytes.saturating_add(bytes).saturating_sub(space.available_bytes),
            )
        };
        if missing()? > 0 {
            self.shared.cold.files.cache.clear();
        }
        match missing()? {
            0 => Ok(()),
            bytes => {
                let why = format!(
                    "cannot recall the files: the disk lacks {bytes} bytes; free disk space, and recall again"
                );
                Err(io::Error::new(io::ErrorKind::StorageFull, why).into())
            }
        }
    }
}
