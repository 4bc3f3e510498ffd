//! File system for tools that read all files of a directory at once, with few descriptors.

use std::io::{self, ErrorKind, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use crate::file::{DirEntry, DirLock, File, FileIdentity, FileSystem, IoMode, LockError, Space, Vfs};
use crate::forward;
use crate::open_files::{OpenFiles, SharedFile};

/// Maximum number of files that are open for reading.
const OPEN_MAX: usize = 32;

/// File system whose files for reading are closed when there are many, and opened again by their names. So a file must
/// keep its name while it is read.
#[derive(Debug)]
pub struct ReopeningVfs {
    inner: Arc<dyn Vfs>,
    open: Arc<OpenFiles>,
    next_number: AtomicU64,
    failure: FirstFailure,
}

/// Kind and text of the first error of a file that could not be opened again.
type FirstFailure = Arc<OnceLock<(ErrorKind, String)>>;

impl ReopeningVfs {
    /// Wraps a file system.
    #[must_use]
    pub fn new(inner: Arc<dyn Vfs>) -> Arc<Self> {
        let open = OpenFiles::new(OPEN_MAX);
        Arc::new(Self { inner, open, next_number: AtomicU64::new(0), failure: Arc::default() })
    }

    /// Checks that each file could be opened again. A caller that takes failed reads for damage must call this at its end.
    ///
    /// # Errors
    /// The first failure.
    pub fn check(&self) -> io::Result<()> {
        self.failure.get().map_or(Ok(()), |(kind, why)| Err(io::Error::new(*kind, why.clone())))
    }
}

impl Vfs for ReopeningVfs {
    fn open_read(&self, path: &Path, mode: IoMode) -> io::Result<Arc<dyn File>> {
        if mode == IoMode::Direct {
            return self.inner.open_read(path, mode);
        }
        let number = self.next_number.fetch_add(1, Ordering::Relaxed);
        let file = SharedFile::new(&self.open, &self.inner, number, path);
        file.get()?;
        Ok(Arc::new(ReopenedFile { file, path: path.into(), failure: self.failure.clone() }))
    }

    forward!(create open rename remove remove_dir hard_link link_count create_dir_all list exists permissions
        identity modified_ms sync_dir lock lock_to_read space free_files resolve same_file_system file_system);
}

#[derive(Debug)]
struct ReopenedFile {
    file: SharedFile,
    path: PathBuf,
    failure: FirstFailure,
}

impl ReopenedFile {
    fn get(&self) -> io::Result<Arc<dyn File>> {
        self.file.get().inspect_err(|error| _ = self.failure.set((error.kind(), error.to_string())))
    }
}

impl File for ReopenedFile {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        self.get()?.read_at(buf, offset)
    }

    fn write_at(&self, buf: &[u8], offset: u64) -> io::Result<()> {
        self.get()?.write_at(buf, offset)
    }

    fn write_vectored_at(&self, bufs: &[IoSlice<'_>], offset: u64) -> io::Result<()> {
        self.get()?.write_vectored_at(bufs, offset)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.get()?.sync_data()
    }

    fn len(&self) -> io::Result<u64> {
        self.get()?.len()
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.get()?.set_len(len)
    }

    fn preallocate(&self, len: u64) -> io::Result<()> {
        self.get()?.preallocate(len)
    }

    fn is_direct(&self) -> bool {
        false
    }

    fn path(&self) -> &Path {
        &self.path
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::MemVfs;

    /// Catches: a descriptor for each file; a file that cannot be opened again, and so looks like a damaged one.
    #[test]
    fn many_files_are_read_with_few_descriptors() {
        let disk = MemVfs::new();
        let vfs = ReopeningVfs::new(Arc::new(disk.clone()));
        let path = |number: u8| PathBuf::from(format!("/{number}"));
        (0..100).for_each(|number| disk.write_file(&path(number), &[number]).unwrap());
        let files: Vec<_> =
            (0..100).map(|number| vfs.open_read(&path(number), IoMode::Buffered).unwrap()).collect();
        let first_byte = |file: &Arc<dyn File>| {
            let mut byte = [0];
            file.read_exact_at(&mut byte, 0).map(|()| byte[0]).ok()
        };
        assert!(files.iter().map(first_byte).eq((0..100).map(Some)));
        assert!(vfs.open.count() <= OPEN_MAX as u64);
        vfs.check().unwrap();

        (0..100).for_each(|number| disk.remove(&path(number)).unwrap());
        assert!(files.iter().any(|file| first_byte(file).is_none()));
        assert_eq!(vfs.check().unwrap_err().kind(), ErrorKind::NotFound);
    }
}
