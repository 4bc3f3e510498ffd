//! Commands on the cold files of a running store: recalls, and the daily round on request. The worker rests meanwhile.
//!
//! ```text
//! download to a temporary file -> verify -> sync -> rename -> sync the directory -> released -> delete the stub
//! ```

use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use kv_manifest::{ColdClaim, ColdObjectState, Edit, names};
use kv_vfs::{IoMode, Latch, OBJECT_PART_BYTES, Objects, Patience, data_lost};
use kv_vlog::SegmentDescriptor;
use xxhash_rust::xxh3::Xxh3;

use super::access::{if_found, waiting};
use super::files::ColdFile;
use super::homes::claim_name;
use super::transfer::sync_failed;
use crate::error::StoreError;
use crate::gc::repairs::is_lost;
use crate::store::progress::WorkProgress;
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
            None => self.without_worker(|| self.recall_files(files)),
        }
    }

    /// Brings all cold files back, and deletes their objects at once. Once all are back, no file moves until the next
    /// start. After a rewrite of the manifest, programs without cold files can open the directory.
    ///
    /// # Errors
    /// Those of [`Store::recall`]. [`StoreError::Invalid`] if an object is still in use. A repeated call continues.
    pub fn recall_all(&self) -> Result<ColdRecall, StoreError> {
        let StoreInner { cold, manifest, .. } = &*self.shared;
        self.without_worker(|| {
            if !cold.files.is_enabled() && manifest.with_state(|state| state.cold.is_empty()) {
                return Ok(ColdRecall::default());
            }
            let files: Vec<u64> =
                manifest.with_state(|state| state.cold.files().map(|(file, _)| file).collect());
            let recalled = self.recall_files(&files)?;
            cold.is_off.store(true, Ordering::Release);
            while self.shared.tidy(Duration::ZERO)? {}
            Ok(ColdRecall { kept_objects: self.shared.leave_home()?, ..recalled })
        })
    }

    /// Runs the daily round now: looks for lost objects and for clones, and deletes the objects that are due.
    ///
    /// # Errors
    /// A failure of the object store, or of the disk.
    pub fn tidy_cold(&self) -> Result<(), StoreError> {
        self.without_worker(|| {
            while self.shared.tidy(self.options().cold.deletion_delay)? {}
            self.shared.note_result(&self.shared.cold.tidy_failure, None);
            Ok(())
        })
    }

    /// Runs `command` after the worker has cancelled its job, and before it begins the next one.
    fn without_worker<T>(&self, command: impl FnOnce() -> Result<T, StoreError>) -> Result<T, StoreError> {
        let cold = &self.shared.cold;
        let _manual = cold.manual.lock();
        let latch = Arc::new(Latch::default());
        *cold.pause.lock() = Some(latch.clone());
        let result = self.shared.check_running().and_then(|()| {
            if let Some(worker) = cold.worker.get() {
                worker.wake();
                self.executor.wait(&latch);
            }
            command().inspect_err(|error| self.shared.poison_if_not_durable(error))
        });
        *cold.pause.lock() = None;
        cold.wake_worker();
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
            match shared.recall_file(&file, &progress) {
                // The damage may be in garbage only. GC needs only the live values.
                Err(error) if is_lost(&error) => {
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

impl StoreInner {
    fn recall_file(&self, file: &ColdFile, progress: &WorkProgress) -> Result<(), StoreError> {
        let Self { cold, manifest, .. } = self;
        let (files, number) = (&cold.files, file.number);
        let reserved = self.reserve_file(number)?;
        let path = files.segment_path(number);
        let temporary = files.dir.join(names::temporary_name(&names::segment_name(number)));
        let download = || self.download(file, &reserved.segment, &temporary, progress);
        // Wrong bytes get one more attempt: they may have changed only on their way.
        let downloaded = download().or_else(|error| if is_lost(&error) { download() } else { Err(error) });
        let _switch = cold.switch.lock();
        downloaded
            .and_then(|()| Ok(files.vfs.rename(&temporary, &path)?))
            .inspect_err(|_| files.discard(&temporary))?;
        files.vfs.sync_dir(&files.dir).map_err(sync_failed)?;
        let _file_set = self.file_set_lock.lock();
        self.check_running()?;
        if manifest.with_state(|state| state.cold.object_of(number).is_none()) {
            files.discard(&path);
            return Err(StoreError::Cancelled(format!("file {number} was dropped during its recall")));
        }
        // A crash before the change-set leaves the local file as an orphan, a crash after it the stub.
        manifest.commit("cold recall", vec![cold.release(file.object)])?;
        cold.notes.lock().recalled.insert(number);
        files.remove(number);
        file.is_recalled.store(true, Ordering::Release);
        reserved.reader.reopen();
        // The damage of the object or of the stub has ended.
        self.gc_state.forget_damage(&[number].into());
        let segments: Vec<u64> =
            manifest.with_state(|state| state.segments_in(number).map(|segment| segment.segment).collect());
        self.gc_state.repairs.forget(segments.into_iter());
        Ok(())
    }

    /// Writes the object to the file `to`, verifies it, and syncs it.
    fn download(
        &self,
        file: &ColdFile,
        segment: &SegmentDescriptor,
        to: &Path,
        progress: &WorkProgress,
    ) -> Result<(), StoreError> {
        let (files, name) = (&self.cold.files, file.object_name(self.cold.home));
        let lost = |why: &str| data_lost(format!("the object {}/{name} {why}", files.access.url()));
        let bytes = if_found(files.access.size(&name))?.ok_or_else(|| lost("is missing"))?;
        if file.stub.is_ok() && bytes != file.bytes {
            return Err(lost("has a wrong length").into());
        }
        files.discard(to);
        let local = files.vfs.create(to, IoMode::Buffered)?;
        local.mark_deferrable();
        let mut hash = Xxh3::new();
        for offset in (0..bytes).step_by(OBJECT_PART_BYTES) {
            self.check_running()?;
            let range = offset..bytes.min(offset + OBJECT_PART_BYTES as u64);
            let part = if_found(files.access.get(&name, range, Patience::Background))?;
            let part = part.ok_or_else(|| lost("is missing"))?;
            hash.update(&part);
            local.write_at(&part, offset)?;
            // Each part is synced alone: a sync of the whole file would delay those of the log for long.
            local.sync_data().map_err(sync_failed)?;
            progress.advance(part.len() as u64);
        }
        match &file.stub {
            Ok(stub) if stub.hash == hash.digest128() => Ok(()),
            Ok(_) => Err(lost("has wrong bytes: its checksum does not match").into()),
            // Without a stub, the checksums in the segment decide.
            Err(_) => {
                let downloaded = SegmentDescriptor { path: to.into(), ..segment.clone() };
                Ok(kv_vlog::walk_segment(&*files.vfs, &downloaded, &mut |_| {}).map(drop)?)
            }
        }
    }

    /// Deletes the claim, and removes all about cold files from the manifest. Returns the number of objects that stay in
    /// the object store.
    fn leave_home(&self) -> Result<u64, StoreError> {
        let Self { cold, manifest, .. } = self;
        let catalog = manifest.with_state(|state| state.cold.clone());
        let kept = self.unread_objects(&catalog, Duration::ZERO);
        let in_use = catalog.objects().count() - kept.len();
        if in_use > 0 {
            return Err(StoreError::Invalid(format!(
                "a download, a scan, a backup or a snapshot still uses {in_use} objects: recall all files again when it \
                 has ended"
            )));
        }
        if catalog.is_empty() {
            return Ok(0);
        }
        cold.files.access.delete(&claim_name(cold.home, catalog.claim().current))?;
        let gone =
            kept.iter().map(|object| Edit::ColdObject { object: *object, state: ColdObjectState::Gone });
        manifest.commit("cold recall", gone.chain([Edit::ColdClaim(ColdClaim::default())]).collect())?;
        for slot in [&cold.files.read_failure, &cold.move_failure, &cold.tidy_failure] {
            self.note_result(slot, None);
        }
        cold.notes.lock().foreign_claims.clear();
        Ok(kept.len() as u64)
    }
}
