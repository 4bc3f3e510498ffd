//! Keeps obsolete segment files and reuses them for new segments.
//!
//! Overwritten blocks need no change of metadata, so their sync is faster than that of new blocks. The life of
//! a file:
//!
//! ```text
//! 00000012.seg --(dropped in the manifest, closed by all readers, no second hard link)--> 00000012.free
//!              --(renamed, header of the next generation synced, directory synced)--> 00000093.seg
//! ```
//!
//! After the end of the new groups, a recycled file still has old groups, which are valid and chained. So a
//! reader accepts a group only if it was written for the segment that the manifest names for this file
//! (`SegmentIdentity::matches`).

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use kv_vfs::{AlignedBuf, BLOCK, File, IoMode, Vfs};
use parking_lot::Mutex;

use crate::error::VlogError;
use crate::format::header::{SegmentHeader, SegmentIdentity};
use crate::format::round_up;

/// Extension of the name of a recycled file, instead of `seg`.
const FREE: &str = "free";
/// Maximum number of recycled files. More files fit into `bytes_max` only if they are small, and then they
/// are not worth keeping.
const FILES_MAX: usize = 64;

/// An obsolete file that can be reused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecyclableFile {
    /// Path of the file.
    pub path: PathBuf,
    /// Length of the file in bytes.
    pub bytes: u64,
}

/// Keeps obsolete segment files until they are reused. Safe to use from many threads. A call blocks for as
/// long as a few renames and deletions take.
#[derive(Debug)]
pub struct FileRecycler {
    vfs: Arc<dyn Vfs>,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    files: Vec<RecyclableFile>,
    /// Maximum total length of the files, in bytes.
    bytes_max: u64,
}

/// A recycled file that was renamed for a new segment.
#[derive(Debug)]
pub(crate) struct Recycled {
    pub file: Arc<dyn File>,
    /// Generation for the new header.
    pub generation: u32,
}

impl State {
    fn bytes(&self) -> u64 {
        self.files.iter().map(|file| file.bytes).sum()
    }

    /// Returns true if one more file of `bytes` bytes is within the limits.
    fn can_keep(&self, bytes: u64) -> bool {
        self.files.len() < FILES_MAX && self.bytes().saturating_add(bytes) <= self.bytes_max
    }
}

impl FileRecycler {
    /// Creates a recycler. It keeps no files until [`FileRecycler::set_bytes_max`] is called.
    #[must_use]
    pub fn new(vfs: Arc<dyn Vfs>) -> Arc<Self> {
        Arc::new(Self { vfs, state: Mutex::default() })
    }

    /// Sets the maximum total length of the kept files, in bytes. Deletes files until the others are within
    /// it; with 0, deletes all.
    pub fn set_bytes_max(&self, bytes: u64) {
        let mut state = self.state.lock();
        state.bytes_max = bytes;
        while state.bytes() > bytes {
            let Some(file) = state.files.pop() else { break };
            self.remove(&file.path);
        }
    }

    /// Adds recycled files that an earlier process has left. Deletes those that exceed the limits.
    pub fn adopt(&self, found: impl IntoIterator<Item = RecyclableFile>) {
        let mut state = self.state.lock();
        for file in found {
            if state.can_keep(file.bytes) {
                state.files.push(file);
            } else {
                self.remove(&file.path);
            }
        }
    }

    /// Returns the files that can be reused.
    #[must_use]
    pub fn files(&self) -> Vec<RecyclableFile> {
        self.state.lock().files.clone()
    }

    /// Recycles the file of an obsolete segment that no reader has open, or deletes it. After a failure the
    /// file is an orphan, which the next start deletes.
    pub fn recycle_or_delete(&self, path: &Path) {
        match self.try_recycle(path) {
            Ok(true) => {}
            Ok(false) => self.remove(path),
            Err(error) => {
                tracing::warn!(%error, "cannot recycle an obsolete segment file; deleting it");
                self.remove(path);
            }
        }
    }

    /// Renames an obsolete file, so that it can be reused. Returns false if the file cannot be reused, and
    /// must be deleted. The rename is not synced: if a crash undoes it, the file is an orphan under its old
    /// name.
    fn try_recycle(&self, path: &Path) -> io::Result<bool> {
        let mut state = self.state.lock();
        if state.bytes_max == 0 {
            return Ok(false);
        }
        let bytes = self.vfs.open_read(path, IoMode::Buffered)?.len()?;
        if !state.can_keep(bytes) || !self.has_one_name(path)? {
            return Ok(false);
        }
        let free = path.with_extension(FREE);
        self.vfs.rename(path, &free)?;
        state.files.push(RecyclableFile { path: free, bytes });
        Ok(true)
    }

    /// Returns true if the file has one hard link. A file that a checkpoint has linked must not be reused, or
    /// the checkpoint would change. No checkpoint links an obsolete file, so the answer stays valid.
    fn has_one_name(&self, path: &Path) -> io::Result<bool> {
        Ok(self.vfs.link_count(path)? == 1)
    }

    /// Returns a recycled file of about `bytes` bytes, renamed to `to`; `None` if there is none. `ours` names
    /// this data directory: files of other directories are not reused.
    ///
    /// Nothing is synced: after a crash, the file may have its old name and its old content.
    pub(crate) fn reuse(
        &self,
        to: &Path,
        bytes: u64,
        ours: &SegmentIdentity,
    ) -> Result<Option<Recycled>, VlogError> {
        while let Some(free) = self.take_nearest(bytes) {
            match self.rename_for_reuse(&free.path, to, ours) {
                Ok(Some(generation)) => {
                    let file = self.vfs.open(to, IoMode::Direct)?;
                    let wanted = round_up(bytes);
                    if free.bytes > wanted {
                        file.set_len(wanted)?;
                    }
                    return Ok(Some(Recycled { file, generation }));
                }
                Ok(None) => {}
                Err(error) => tracing::warn!(%error, "cannot reuse a recycled file; creating a new one"),
            }
            // This file cannot be reused. The loop tries the next one; without any, the caller creates a new
            // file.
            self.remove(&free.path);
        }
        Ok(None)
    }

    /// Renames a recycled file, and returns its next generation. `None` if the file must not be reused.
    fn rename_for_reuse(
        &self,
        free: &Path,
        to: &Path,
        ours: &SegmentIdentity,
    ) -> Result<Option<u32>, VlogError> {
        let generation = self.next_generation(free, ours)?;
        if generation.is_some() {
            self.vfs.rename(free, to)?;
        }
        Ok(generation)
    }

    /// Removes the file whose length is nearest to `bytes` from the list, and returns it.
    fn take_nearest(&self, bytes: u64) -> Option<RecyclableFile> {
        let mut state = self.state.lock();
        let (at, _) = state.files.iter().enumerate().min_by_key(|(_, file)| file.bytes.abs_diff(bytes))?;
        Some(state.files.swap_remove(at))
    }

    /// Returns the next generation of a file. `None` if it must not be reused: it has a second hard link, or
    /// its header belongs to another directory.
    fn next_generation(&self, path: &Path, ours: &SegmentIdentity) -> Result<Option<u32>, VlogError> {
        if !self.has_one_name(path)? {
            return Ok(None);
        }
        let mut block = AlignedBuf::new();
        block.resize(BLOCK);
        self.vfs.open_read(path, IoMode::Direct)?.read_exact_at(block.as_mut_slice(), 0)?;
        let previous = SegmentHeader::decode(path, block.as_slice())?.identity;
        if (previous.cluster_id, previous.incarnation) != (ours.cluster_id, ours.incarnation) {
            return Ok(None);
        }
        Ok(previous.generation.checked_add(1))
    }

    fn remove(&self, path: &Path) {
        if let Err(error) = self.vfs.remove(path) {
            tracing::warn!(%error, "cannot delete an obsolete segment file; the next start deletes it");
        }
    }
}
