//! Disk that reports some syncs as done without doing them. It stands in for an engine that forgets these syncs.

use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use kv_manifest::names::{self, FileName};
use kv_vfs::{
    DirEntry, DirLock, File, FileIdentity, FileSystem, IoMode, LockError, MemVfs, Space, Vfs, forward,
    planted_bug,
};

/// File system that skips the syncs which the planted bug of this process names.
#[derive(Debug)]
pub(crate) struct LyingDisk {
    inner: MemVfs,
    data_dir: &'static Path,
}

impl LyingDisk {
    pub(crate) fn new(inner: MemVfs, data_dir: &'static Path) -> Self {
        Self { inner, data_dir }
    }
}

impl Vfs for LyingDisk {
    fn create(&self, path: &Path, mode: IoMode) -> io::Result<Arc<dyn File>> {
        Ok(Arc::new(LyingFile { inner: self.inner.create(path, mode)?, is_new: AtomicBool::new(true) }))
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        if self.data_dir.parent() == Some(dir) && planted_bug::is("name of the data directory not synced") {
            return Ok(());
        }
        self.inner.sync_dir(dir)
    }

    forward!(open open_read rename remove remove_dir hard_link link_count create_dir_all list exists permissions
        identity modified_ms lock lock_to_read space free_files resolve same_file_system file_system read_all);
}

#[derive(Debug)]
struct LyingFile {
    inner: Arc<dyn File>,
    /// True until the first sync.
    is_new: AtomicBool,
}

impl File for LyingFile {
    fn sync_data(&self) -> io::Result<()> {
        let is_first = self.is_new.swap(false, Ordering::SeqCst);
        let name = self.path().file_name().and_then(|name| name.to_str());
        let is_skipped = match name.and_then(names::parse) {
            Some(FileName::Table(_)) => planted_bug::is("table not synced"),
            Some(FileName::Stub(_)) => planted_bug::is("stub not synced"),
            Some(FileName::Temporary) => planted_bug::is("file renamed before its content is synced"),
            Some(FileName::Manifest(_)) if is_first => {
                planted_bug::is("manifest not synced before CURRENT names it")
            }
            Some(FileName::Manifest(_)) => planted_bug::is("change-set not synced"),
            _ => false,
        };
        if is_skipped { Ok(()) } else { self.inner.sync_data() }
    }

    forward!(fn write_at(buf: &[u8], offset: u64) -> io::Result<()>);
    forward!(fn write_vectored_at(bufs: &[IoSlice<'_>], offset: u64) -> io::Result<()>);
    forward!(mark_deferrable read_at len is_empty set_len preallocate is_direct path read_exact_at);
}
