//! A disk on which one block of a file cannot be read.

use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use kv_vfs::{BLOCK, DirEntry, DirLock, File, IoMode, LockError, MemVfs, Space, Vfs, forward};

const EIO: i32 = 5;

#[derive(Debug)]
pub struct BadSectorVfs {
    pub inner: MemVfs,
    pub file: PathBuf,
    /// Start of the block.
    pub offset: u64,
    /// True if the page cache still has the block, so that only direct reads fail.
    pub is_cached: bool,
}

impl Vfs for BadSectorVfs {
    fn open_read(&self, path: &Path, mode: IoMode) -> io::Result<Arc<dyn File>> {
        let inner = self.inner.open_read(path, mode)?;
        if path.file_name() != self.file.file_name() || self.is_cached && mode == IoMode::Buffered {
            return Ok(inner);
        }
        Ok(Arc::new(BadSectorFile { inner, offset: self.offset }))
    }

    forward!(create open rename remove hard_link link_count create_dir_all list exists permissions sync_dir lock space);
}

#[derive(Debug)]
struct BadSectorFile {
    inner: Arc<dyn File>,
    offset: u64,
}

impl File for BadSectorFile {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        if offset < self.offset + BLOCK as u64 && self.offset < offset + buf.len() as u64 {
            return Err(io::Error::from_raw_os_error(EIO));
        }
        self.inner.read_at(buf, offset)
    }

    forward!(fn write_at(buf: &[u8], offset: u64) -> io::Result<()>);
    forward!(fn write_vectored_at(bufs: &[IoSlice<'_>], offset: u64) -> io::Result<()>);
    forward!(sync_data len set_len preallocate is_direct path);
}
