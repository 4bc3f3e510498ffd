//! Deletes long files in steps, in the background.
//!
//! With the mount option `discard`, the disk has work to do for each freed block. Freeing 256 MiB at once
//! delays all other writes and syncs by a quarter of a second. So a long file is deleted like this:
//!
//! ```text
//! 00000012.sst --(renamed, directory synced)--> 00000012.gone
//!              --(truncated in steps, unless it has a second hard link)--> deleted
//! ```

use std::collections::VecDeque;
use std::fmt::Debug;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use kv_manifest::names;
use kv_manifest::names::FileName;
use kv_vfs::{File, IoMode, RemovalVfs, Step, Vfs, Worker, WorkerHandle, planted_bug};
use parking_lot::Mutex;

use crate::error::StoreError;
use crate::table::TableError;

/// A step frees at least 1/64 of all queued bytes, so that the queue cannot grow for long.
const PARTS: u64 = 64;
/// With less free space than this, in bytes, each file is deleted in one call: space is then more urgent than
/// fast syncs.
const FREE_BYTES_MIN: u64 = 1 << 30;

/// Queue of tables and segments that are being deleted. A queued file no longer has its old name. Before
/// [`DeletionPacer::attach`], files only wait. After [`DeletionPacer::stop`], each file is deleted in one
/// call.
///
/// No reader may use a file after its removal, not even through an open handle, because the file is
/// truncated. A file with a second hard link is not truncated.
#[derive(Debug)]
pub(crate) struct DeletionPacer {
    vfs: Arc<dyn Vfs>,
    /// Minimum number of bytes that a step frees.
    piece_bytes: u64,
    pub(crate) state: Mutex<State>,
    worker: OnceLock<Arc<dyn WorkerHandle>>,
}

#[derive(Debug, Default)]
pub(crate) struct State {
    pub(crate) waiting: VecDeque<DeletingFile>,
    /// Length of all files that are being deleted.
    bytes: u64,
    /// Last owners of obsolete files, which the worker drops. At most one for each such file or pin.
    last_owners: Vec<Box<dyn Debug + Send>>,
    pub(crate) stopped: bool,
}

/// A file that is being deleted.
#[derive(Debug)]
pub(crate) struct DeletingFile {
    path: PathBuf,
    /// Current length in bytes.
    bytes: u64,
    /// The open file, once it may be truncated.
    file: Option<Arc<dyn File>>,
}

impl DeletionPacer {
    /// Files longer than `piece_bytes` are deleted in steps of this size. The steps are larger if very many
    /// bytes wait.
    pub(crate) fn new(vfs: Arc<dyn Vfs>, piece_bytes: u64) -> Arc<Self> {
        Arc::new(Self { vfs, piece_bytes, state: Mutex::default(), worker: OnceLock::new() })
    }

    /// Returns a file system that leaves the removal of long files to this queue.
    pub(crate) fn vfs(self: &Arc<Self>) -> Arc<dyn Vfs> {
        let pacer = self.clone();
        Arc::new(RemovalVfs::new(self.vfs.clone(), move |path| pacer.try_enqueue(path)))
    }

    /// Sets the worker (`DeletionWorker`) and wakes it.
    pub(crate) fn attach(&self, worker: Arc<dyn WorkerHandle>) {
        self.worker.get_or_init(|| worker).wake();
    }

    /// Waits until all remaining files are deleted, each in one call. Later files do not enter the queue.
    pub(crate) fn stop(&self) {
        self.state.lock().stopped = true;
        if let Some(worker) = self.worker.get() {
            worker.wake();
            worker.join();
        }
    }

    /// Makes the worker drop the last owner of obsolete files, so that the caller does not wait for their deletion.
    /// After [`DeletionPacer::stop`], drops it at once.
    pub(crate) fn drop_later(&self, last_owner: impl Debug + Send + 'static) {
        let mut state = self.state.lock();
        if state.stopped {
            // The deletion takes the lock.
            drop(state);
            return drop(last_owner);
        }
        state.last_owners.push(Box::new(last_owner));
        drop(state);
        if let Some(worker) = self.worker.get() {
            worker.wake();
        }
    }

    /// Bytes of queued files that are not freed yet.
    pub(crate) fn bytes(&self) -> u64 {
        self.state.lock().bytes
    }

    /// Renames a long file and queues it for deletion in steps. Returns false if the caller must delete the
    /// file in one call, for example because it is short.
    fn try_enqueue(&self, path: &Path) -> bool {
        let Some(gone) = gone_path(path) else { return false };
        // If the file cannot be read, the caller removes it, and reports the error.
        let Ok(bytes) = self.vfs.open_read(path, IoMode::Buffered).and_then(|file| file.len()) else {
            return false;
        };
        let in_one_call =
            bytes <= self.piece_bytes || self.is_low_on_space(path) || self.state.lock().stopped;
        // A file that a crash has left behind may have the new name already.
        if in_one_call || (path != gone && !self.rename_if_free(path, &gone)) {
            return false;
        }
        let mut deleting = DeletingFile { path: gone, bytes, file: None };
        let mut state = self.state.lock();
        state.bytes += bytes;
        if state.stopped {
            drop(state);
            self.remove(&mut deleting);
            return true;
        }
        state.waiting.push_back(deleting);
        // Wake the worker only for the first file. With more files, the worker is already busy, and a wake
        // would cut short its pause between two steps.
        let is_first = state.waiting.len() == 1;
        drop(state);
        if let Some(worker) = self.worker.get().filter(|_| is_first) {
            worker.wake();
        }
        true
    }

    /// Returns true if the file was renamed. The name is in use if a recalled file is deleted while its earlier copy still
    /// waits. The worker could then count the links of one copy, and truncate the other.
    fn rename_if_free(&self, path: &Path, gone: &Path) -> bool {
        matches!(self.vfs.exists(gone), Ok(false)) && self.vfs.rename(path, gone).is_ok()
    }

    fn is_low_on_space(&self, path: &Path) -> bool {
        let space = path.parent().map(|dir| self.vfs.space(dir));
        !matches!(space, Some(Ok(space)) if space.available >= FREE_BYTES_MIN)
    }

    /// Truncates the file by one step, or deletes it if one step is enough. Also deletes it if free space is
    /// low, or if it has a second hard link. Returns true if the file is deleted.
    fn truncate_or_remove(&self, deleting: &mut DeletingFile) -> Result<bool, StoreError> {
        let file = if self.is_low_on_space(&deleting.path) { None } else { self.file_to_truncate(deleting)? };
        let piece = self.piece_bytes.max(self.bytes() / PARTS);
        match file {
            Some(file) if piece < deleting.bytes => {
                file.set_len(deleting.bytes - piece)?;
                self.count_freed(deleting, piece);
                Ok(false)
            }
            _ => {
                self.remove(deleting);
                Ok(true)
            }
        }
    }

    /// Returns the open file if it may be truncated. `None` if it has a second hard link, which a checkpoint
    /// makes.
    fn file_to_truncate(&self, deleting: &mut DeletingFile) -> Result<Option<Arc<dyn File>>, StoreError> {
        if deleting.file.is_none() {
            // Sync the new name before the first truncation. Otherwise a power loss could bring back the old
            // name of a table or segment for a truncated file.
            if let Some(dir) = deleting.path.parent() {
                planted_bug::unless("file cut before its name is durable", || self.vfs.sync_dir(dir))
                    .map_err(TableError::SyncFailed)?;
            }
            if self.vfs.link_count(&deleting.path)? > 1 {
                return Ok(None);
            }
            deleting.file = Some(self.vfs.open(&deleting.path, IoMode::Buffered)?);
        }
        Ok(deleting.file.clone())
    }

    fn count_freed(&self, deleting: &mut DeletingFile, bytes: u64) {
        deleting.bytes -= bytes;
        self.state.lock().bytes -= bytes;
    }

    /// Deletes the file in one call.
    pub(crate) fn remove(&self, deleting: &mut DeletingFile) {
        deleting.file = None;
        if let Err(error) = self.vfs.remove(&deleting.path) {
            tracing::warn!(%error, "could not delete an obsolete file; the next open deletes it");
        }
        self.count_freed(deleting, deleting.bytes);
    }
}

/// Returns the path that a table or segment has while it is being deleted. `None` for other files.
fn gone_path(path: &Path) -> Option<PathBuf> {
    match names::parse(path.file_name()?.to_str()?)? {
        FileName::Table(number)
        | FileName::Segment(number)
        | FileName::Recycled(number)
        | FileName::Obsolete(number) => Some(path.with_file_name(names::obsolete_name(number))),
        FileName::Manifest(_)
        | FileName::Current
        | FileName::Lock
        | FileName::Place
        | FileName::Clock
        | FileName::Changes
        | FileName::Reserve
        | FileName::Stub(_)
        | FileName::Warm(_)
        | FileName::Temporary => None,
    }
}

/// Pause between two steps, so that other I/O can run.
const PAUSE: Duration = Duration::from_millis(5);

/// Worker that deletes the files of the [`DeletionPacer`].
pub(crate) struct DeletionWorker {
    pacer: Arc<DeletionPacer>,
    /// Stops the store permanently.
    stop_store: Box<dyn Fn(&StoreError) + Send>,
    current: Option<DeletingFile>,
}

impl DeletionWorker {
    pub(crate) fn new(pacer: Arc<DeletionPacer>, stop_store: Box<dyn Fn(&StoreError) + Send>) -> Self {
        Self { pacer, stop_store, current: None }
    }
}

impl Worker for DeletionWorker {
    fn step(&mut self) -> Step {
        let Self { pacer, stop_store, current } = self;
        let (next, stopped) = {
            let mut state = pacer.state.lock();
            let last_owners = std::mem::take(&mut state.last_owners);
            if !last_owners.is_empty() {
                // The deletion takes the lock.
                drop(state);
                drop(last_owners);
                return Step::More;
            }
            (current.take().or_else(|| state.waiting.pop_front()), state.stopped)
        };
        let Some(mut deleting) = next else { return if stopped { Step::Done } else { Step::Idle } };
        // The store is closing: delete the remaining files without pauses.
        if stopped {
            pacer.remove(&mut deleting);
            return Step::More;
        }
        match pacer.truncate_or_remove(&mut deleting) {
            Ok(is_deleted) => {
                if !is_deleted {
                    *current = Some(deleting);
                }
            }
            Err(error) => {
                tracing::warn!(%error, "could not delete a file in steps; deleting it in one call");
                if matches!(error, StoreError::Table(TableError::SyncFailed(_))) {
                    // After a failed sync of the directory, names of needed files may be lost, although the
                    // next sync succeeds.
                    stop_store(&error);
                }
                pacer.remove(&mut deleting);
            }
        }
        Step::After(PAUSE)
    }
}
