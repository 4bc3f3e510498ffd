//! Makes a complete segment file cold, or local again.
//!
//! ```text
//! move:    upload (`upload.rs`) -> in use -> unlink the local file
//! recall:  download to a temporary file -> verify -> sync -> rename -> sync the directory -> released -> delete the stub
//! ```

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::atomic::Ordering;

use kv_manifest::names;
use kv_vfs::{IoMode, OBJECT_PART_BYTES, Objects, Patience, data_lost, object_missing};
use kv_vlog::{SegmentDescriptor, ValueReader, Vlog};
use parking_lot::Mutex;
use xxhash_rust::xxh3::Xxh3;

use super::access::if_found;
use super::files::ColdFile;
use super::state::ColdState;
use super::upload::{UploadedFile, sync_failed};
use crate::error::StoreError;
use crate::gc::state::{FileReservation, GcState};
use crate::gc::{Eligibility, eligibility};
use crate::store::manifest::{SharedManifest, segment_input};
use crate::store::progress::WorkProgress;
use crate::store::{RunState, StoreInner};

/// A complete segment file that no other job can take, and that is not deleted.
pub(super) struct ReservedFile {
    pub segment: SegmentDescriptor,
    pub reader: ValueReader,
    _reservation: FileReservation,
}

/// Parts of a store with which a file changes its location.
pub(super) struct FileMover<'a> {
    cold: &'a ColdState,
    manifest: &'a SharedManifest,
    log: &'a Vlog,
    dir: &'a Path,
    gc_state: &'a GcState,
    file_set_lock: &'a Mutex<()>,
    running: &'a RunState,
}

impl<'a> FileMover<'a> {
    pub(super) fn of(store: &'a StoreInner) -> Self {
        let StoreInner { cold, manifest, log, tree, gc_state, file_set_lock, running, .. } = store;
        Self { cold, manifest, log, dir: &tree.dir, gc_state, file_set_lock, running }
    }

    /// Reserves a complete segment file for a move or a recall.
    pub(super) fn reserve_file(&self, file: u64) -> Result<ReservedFile, StoreError> {
        // Compactions may redirect pointers to the file meanwhile: its number and its offsets do not change.
        let _reservation = self.gc_state.reservations.reserve([file].into(), &BTreeSet::new())?;
        let _file_set = self.file_set_lock.lock();
        self.running.check()?;
        let segment = self.manifest.with_state(|state| {
            let owner =
                state.owner_of(file).filter(|owner| eligibility(state, owner) == Eligibility::Complete);
            owner.map(|owner| segment_input(self.dir, state, owner))
        });
        let segment = segment
            .ok_or_else(|| StoreError::Cancelled(format!("file {file} is no complete segment file")))?;
        Ok(ReservedFile { reader: self.log.value_reader(segment.identity.segment)?, segment, _reservation })
    }

    /// Records that a file is cold, and deletes its local copy.
    pub(super) fn make_cold(
        &self,
        reserved: &ReservedFile,
        uploaded: &UploadedFile,
    ) -> Result<(), StoreError> {
        let Self { cold, manifest, .. } = *self;
        let file = reserved.segment.identity.file;
        let _switch = cold.switch.lock();
        {
            let _file_set = self.file_set_lock.lock();
            self.running.check()?;
            if manifest.with_state(|state| state.owner_of(file).is_none()) {
                cold.files.discard(&cold.files.stub_path(file));
                return Err(StoreError::Cancelled(format!("file {file} was dropped during its move")));
            }
            // A recall does not wait for a move whose value disk hangs.
            if cold.profile.fails_in_parts && (cold.pause.lock().is_some() || !cold.is_on()) {
                cold.files.discard(&cold.files.stub_path(file));
                return Err(StoreError::Cancelled(format!("a recall has ended the move of file {file}")));
            }
            // A crash before the change-set leaves the stub as an orphan, a crash after it the local file.
            manifest.commit("cold move", vec![uploaded.edit()])?;
            uploaded.publish(cold);
        }
        reserved.reader.reopen();
        uploaded.remove_local(cold);
        Ok(())
    }

    /// Downloads a cold file, and records that it is local.
    pub(super) fn recall_file(&self, file: &ColdFile, progress: &WorkProgress) -> Result<(), StoreError> {
        let Self { cold, manifest, .. } = *self;
        let (files, number) = (&cold.files, file.number);
        let reserved = self.reserve_file(number)?;
        let path = files.segment_path(number);
        let temporary = files.dir.join(names::temporary_name(&names::segment_name(number)));
        let download = || self.download(file, &reserved.segment, &temporary, progress);
        // Wrong bytes get one more attempt: they may have changed only on their way.
        let downloaded = download().or_else(|error| if error.is_lost() { download() } else { Err(error) });
        let _switch = cold.switch.lock();
        downloaded
            .and_then(|()| Ok(files.vfs.rename(&temporary, &path)?))
            .inspect_err(|_| files.discard(&temporary))?;
        files.vfs.sync_dir(&files.dir).map_err(sync_failed)?;
        let _file_set = self.file_set_lock.lock();
        self.running.check()?;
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
        self.gc_state.lost_values.forget(segments.into_iter());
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
        let missing = || object_missing(format!("the object {}/{name} is missing", files.access.url()));
        let bytes = if_found(files.access.size(&name))?.ok_or_else(missing)?;
        if file.stub.is_ok() && bytes != file.bytes {
            return Err(lost("has a wrong length").into());
        }
        files.discard(to);
        let local = files.vfs.create(to, IoMode::Buffered)?;
        local.mark_deferrable();
        let mut hash = Xxh3::new();
        for offset in (0..bytes).step_by(OBJECT_PART_BYTES) {
            self.running.check()?;
            let range = offset..bytes.min(offset + OBJECT_PART_BYTES as u64);
            let part = if_found(files.access.get(&name, range, Patience::Background))?;
            let part = part.ok_or_else(missing)?;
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
}
