//! Disk that counts its traffic, and the seeks that a hard disk would make. It skips all syncs.

use std::io::{self, IoSlice};
use std::ops::Sub;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use kv_manifest::names::{self, FileName};
use kv_vfs::{DirEntry, DirLock, File, FileIdentity, FileSystem, IoMode, LockError, Space, Vfs, forward};
use parking_lot::Mutex;

const SEEK_SECONDS: f64 = 0.008;
const BYTES_PER_SECOND: f64 = 150e6;
/// Distance that the head passes in about the time of a seek, in bytes.
const SKIPPED_BYTES_MAX: u64 = 1 << 20;

/// Traffic of a disk.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct DiskTraffic {
    /// Accesses to a segment that do not continue the last one.
    pub seeks: u64,
    /// Bytes of segments that have passed under the head.
    pub passed_bytes: u64,
    pub table_read_bytes: u64,
    /// Bytes written to tables and segments.
    pub written_bytes: u64,
}

impl DiskTraffic {
    /// Returns the time that the accesses to segments take on a hard disk. Tables count as cached.
    pub fn seconds(&self) -> f64 {
        self.seeks as f64 * SEEK_SECONDS + self.passed_bytes as f64 / BYTES_PER_SECOND
    }
}

impl Sub for DiskTraffic {
    type Output = Self;

    fn sub(self, earlier: Self) -> Self {
        Self {
            seeks: self.seeks - earlier.seeks,
            passed_bytes: self.passed_bytes - earlier.passed_bytes,
            table_read_bytes: self.table_read_bytes - earlier.table_read_bytes,
            written_bytes: self.written_bytes - earlier.written_bytes,
        }
    }
}

#[derive(Debug, Default)]
struct DiskHead {
    traffic: DiskTraffic,
    /// File and end of the last access to a segment.
    at: (PathBuf, u64),
}

/// The disk. Clones share its head.
#[derive(Clone, Debug)]
pub(super) struct MeteredDisk {
    inner: Arc<dyn Vfs>,
    head: Arc<Mutex<DiskHead>>,
}

impl MeteredDisk {
    pub fn new(inner: Arc<dyn Vfs>) -> Self {
        Self { inner, head: Arc::default() }
    }

    pub fn vfs(&self) -> Arc<dyn Vfs> {
        Arc::new(self.clone())
    }

    /// Runs `work`. Returns its result, and its traffic.
    pub fn measure<T>(&self, work: impl FnOnce() -> T) -> (T, DiskTraffic) {
        let before = self.head.lock().traffic;
        let result = work();
        (result, self.head.lock().traffic - before)
    }

    fn metered(&self, inner: Arc<dyn File>, is_direct: bool) -> Arc<dyn File> {
        let name = inner.path().file_name().and_then(|name| name.to_str()).unwrap_or_default();
        let kind = names::parse(name);
        let is_table = matches!(kind, Some(FileName::Table(_)));
        let is_segment =
            !is_table && !names::is_history(name) && !matches!(kind, Some(FileName::Manifest(_)));
        Arc::new(MeteredFile { inner, head: self.head.clone(), is_table, is_segment, is_direct })
    }
}

// Without direct I/O, the model is loaded in a fraction of the time.
impl Vfs for MeteredDisk {
    fn create(&self, path: &Path, _: IoMode) -> io::Result<Arc<dyn File>> {
        Ok(self.metered(self.inner.create(path, IoMode::Buffered)?, false))
    }

    fn open(&self, path: &Path, _: IoMode) -> io::Result<Arc<dyn File>> {
        Ok(self.metered(self.inner.open(path, IoMode::Buffered)?, false))
    }

    fn open_read(&self, path: &Path, mode: IoMode) -> io::Result<Arc<dyn File>> {
        Ok(self.metered(self.inner.open_read(path, IoMode::Buffered)?, mode == IoMode::Direct))
    }

    fn sync_dir(&self, _: &Path) -> io::Result<()> {
        Ok(())
    }

    forward!(rename remove remove_dir hard_link link_count create_dir_all list exists permissions identity modified_ms
        lock lock_to_read space free_files resolve same_file_system file_system read_all);
}

#[derive(Debug)]
struct MeteredFile {
    inner: Arc<dyn File>,
    head: Arc<Mutex<DiskHead>>,
    is_table: bool,
    is_segment: bool,
    /// True if the reader believes that it uses direct I/O.
    is_direct: bool,
}

impl MeteredFile {
    fn access(&self, offset: u64, bytes: usize, is_write: bool) {
        let DiskHead { traffic, at: (file, end) } = &mut *self.head.lock();
        let bytes = bytes as u64;
        if is_write && (self.is_table || self.is_segment) {
            traffic.written_bytes += bytes;
        } else if self.is_table {
            traffic.table_read_bytes += bytes;
        }
        if !self.is_segment {
            return;
        }
        match offset.checked_sub(*end).filter(|gap| file == self.path() && *gap <= SKIPPED_BYTES_MAX) {
            Some(gap) => traffic.passed_bytes += gap,
            None => {
                traffic.seeks += 1;
                *file = self.path().into();
            }
        }
        traffic.passed_bytes += bytes;
        *end = offset + bytes;
    }
}

impl File for MeteredFile {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        self.inner.read_at(buf, offset).inspect(|read| self.access(offset, *read, false))
    }

    // The model has no page cache.
    fn touch_page(&self, _: u64) -> bool {
        false
    }

    fn write_at(&self, buf: &[u8], offset: u64) -> io::Result<()> {
        self.access(offset, buf.len(), true);
        self.inner.write_at(buf, offset)
    }

    fn write_vectored_at(&self, bufs: &[IoSlice<'_>], offset: u64) -> io::Result<()> {
        self.access(offset, bufs.iter().map(|buf| buf.len()).sum(), true);
        self.inner.write_vectored_at(bufs, offset)
    }

    fn sync_data(&self) -> io::Result<()> {
        Ok(())
    }

    fn is_direct(&self) -> bool {
        self.is_direct
    }

    forward!(mark_deferrable len is_empty set_len preallocate path);
}
