//! Readers of local segment files that may become cold while they are open.

use std::io::{self, IoSlice};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use kv_vfs::{File, IoMode, forward};

use super::files::ColdFiles;

/// An open segment file that was local when it was opened.
#[derive(Debug)]
pub(super) struct OpenLocalFile {
    inner: Arc<dyn File>,
    files: Arc<ColdFiles>,
    number: u64,
    is_disowned: AtomicBool,
}

impl OpenLocalFile {
    pub(super) fn new(inner: Arc<dyn File>, files: Arc<ColdFiles>, number: u64) -> Self {
        Self { inner, files, number, is_disowned: AtomicBool::new(false) }
    }

    pub(super) fn number(&self) -> u64 {
        self.number
    }

    /// Makes reads use the file by its name from now on. Call it before this directory deletes its link to a file that has
    /// another one: the store with the last link may truncate or recycle the file.
    pub(super) fn disown(&self) {
        self.is_disowned.store(true, Ordering::Release);
    }

    fn read<T>(&self, mut read: impl FnMut(&dyn File) -> io::Result<T>) -> io::Result<T> {
        let result = read(&*self.inner);
        // After the read, because the file may have changed during it.
        if self.is_disowned.load(Ordering::Acquire) {
            return read(&*self.files.open_segment(self.number, IoMode::Buffered)?);
        }
        result
    }
}

impl File for OpenLocalFile {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        self.read(|file| file.read_at(buf, offset))
    }

    fn len(&self) -> io::Result<u64> {
        self.read(|file| file.len())
    }

    fn write_at(&self, buf: &[u8], offset: u64) -> io::Result<()> {
        self.inner.write_at(buf, offset)
    }

    fn write_vectored_at(&self, bufs: &[IoSlice<'_>], offset: u64) -> io::Result<()> {
        self.inner.write_vectored_at(bufs, offset)
    }

    forward!(touch_page prefetch sync_data set_len preallocate is_direct path);
}
