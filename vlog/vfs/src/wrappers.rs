//! File systems that pass calls on to another one: one counts written bytes, and one lets its owner replace the deletion
//! of files.

use std::fmt::{self, Debug};
use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::file::{DirEntry, DirLock, File, FileIdentity, FileSystem, IoMode, LockError, Space, Vfs};

/// Defines methods of [`Vfs`] or [`File`] that only call the same method of `self.inner`. For the crates of the
/// engine only.
#[doc(hidden)]
#[macro_export]
macro_rules! forward {
    (fn $name:ident($($arg:ident: $type:ty),*) $(-> $result:ty)?) => {
        fn $name(&self, $($arg: $type),*) $(-> $result)? {
            self.inner.$name($($arg),*)
        }
    };
    (create) => { forward!(fn create(path: &Path, mode: IoMode) -> io::Result<Arc<dyn File>>); };
    (open) => { forward!(fn open(path: &Path, mode: IoMode) -> io::Result<Arc<dyn File>>); };
    (open_read) => { forward!(fn open_read(path: &Path, mode: IoMode) -> io::Result<Arc<dyn File>>); };
    (rename) => { forward!(fn rename(from: &Path, to: &Path) -> io::Result<()>); };
    (remove) => { forward!(fn remove(path: &Path) -> io::Result<()>); };
    (remove_dir) => { forward!(fn remove_dir(path: &Path) -> io::Result<()>); };
    (hard_link) => { forward!(fn hard_link(from: &Path, to: &Path) -> io::Result<()>); };
    (link_count) => { forward!(fn link_count(path: &Path) -> io::Result<u64>); };
    (create_dir_all) => { forward!(fn create_dir_all(path: &Path) -> io::Result<()>); };
    (list) => { forward!(fn list(dir: &Path) -> io::Result<Vec<DirEntry>>); };
    (exists) => { forward!(fn exists(path: &Path) -> io::Result<bool>); };
    (permissions) => { forward!(fn permissions(path: &Path) -> io::Result<u32>); };
    (identity) => { forward!(fn identity(path: &Path) -> io::Result<FileIdentity>); };
    (modified_ms) => { forward!(fn modified_ms(path: &Path) -> io::Result<Option<u64>>); };
    (sync_dir) => { forward!(fn sync_dir(dir: &Path) -> io::Result<()>); };
    (lock) => { forward!(fn lock(path: &Path, holder: &str) -> Result<Box<dyn DirLock>, LockError>); };
    (lock_to_read) => {
        forward!(fn lock_to_read(path: &Path, holder: &str) -> Result<Option<Box<dyn DirLock>>, LockError>);
    };
    (space) => { forward!(fn space(dir: &Path) -> io::Result<Space>); };
    (free_files) => { forward!(fn free_files(dir: &Path) -> io::Result<Option<u64>>); };
    (resolve) => { forward!(fn resolve(path: &Path) -> io::Result<PathBuf>); };
    (same_file_system) => { forward!(fn same_file_system(a: &Path, b: &Path) -> io::Result<bool>); };
    (device) => { forward!(fn device(path: &Path) -> io::Result<Option<u64>>); };
    (file_system) => { forward!(fn file_system(path: &Path) -> FileSystem); };
    (read_all) => { forward!(fn read_all(path: &Path, limit: u64) -> io::Result<Vec<u8>>); };
    (mark_deferrable) => { forward!(fn mark_deferrable()); };
    (read_at) => { forward!(fn read_at(buf: &mut [u8], offset: u64) -> io::Result<usize>); };
    (touch_page) => { forward!(fn touch_page(offset: u64) -> bool); };
    (prefetch) => { forward!(fn prefetch(range: std::ops::Range<u64>)); };
    (sync_data) => { forward!(fn sync_data() -> io::Result<()>); };
    (len) => { forward!(fn len() -> io::Result<u64>); };
    (is_empty) => { forward!(fn is_empty() -> io::Result<bool>); };
    (set_len) => { forward!(fn set_len(len: u64) -> io::Result<()>); };
    (preallocate) => { forward!(fn preallocate(len: u64) -> io::Result<()>); };
    (is_direct) => { forward!(fn is_direct() -> bool); };
    (path) => { forward!(fn path() -> &Path); };
    (read_exact_at) => { forward!(fn read_exact_at(buf: &mut [u8], offset: u64) -> io::Result<()>); };
    ($($name:ident)+) => { $(forward!($name);)+ };
}

/// Counter of written bytes. Failed writes count, too.
pub type Tally = Arc<AtomicU64>;

/// Maps the path of a file to the counter of its writes.
type Tallies = dyn Fn(&Path) -> Option<Tally> + Send + Sync;

/// File system that counts the bytes written to its files. Preallocated space does not count.
///
/// ```
/// # use std::{path::Path, sync::{Arc, atomic::Ordering}};
/// # use kv_vfs::{CountingVfs, IoMode, MemVfs, Tally, Vfs};
/// let written = Tally::default();
/// let tally = written.clone();
/// let vfs = CountingVfs::new(Arc::new(MemVfs::new()), move |_| Some(tally.clone()));
/// vfs.create_dir_all(Path::new("/data"))?;
/// vfs.create(Path::new("/data/file"), IoMode::Buffered)?.write_at(b"12345", 0)?;
/// assert_eq!(written.load(Ordering::Relaxed), 5);
/// # Ok::<(), std::io::Error>(())
/// ```
pub struct CountingVfs {
    inner: Arc<dyn Vfs>,
    tallies: Box<Tallies>,
}

impl CountingVfs {
    /// `tallies` returns the counter for the writes of a file, by the path with which the file is opened. If
    /// it returns `None`, the writes are not counted.
    pub fn new(
        inner: Arc<dyn Vfs>,
        tallies: impl Fn(&Path) -> Option<Tally> + Send + Sync + 'static,
    ) -> Self {
        Self { inner, tallies: Box::new(tallies) }
    }

    fn wrap(&self, path: &Path, inner: Arc<dyn File>) -> Arc<dyn File> {
        match (self.tallies)(path) {
            Some(tally) => Arc::new(CountingFile { inner, tally }),
            None => inner,
        }
    }
}

impl Debug for CountingVfs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CountingVfs").field("inner", &self.inner).finish_non_exhaustive()
    }
}

impl Vfs for CountingVfs {
    fn create(&self, path: &Path, mode: IoMode) -> io::Result<Arc<dyn File>> {
        Ok(self.wrap(path, self.inner.create(path, mode)?))
    }

    fn open(&self, path: &Path, mode: IoMode) -> io::Result<Arc<dyn File>> {
        Ok(self.wrap(path, self.inner.open(path, mode)?))
    }

    forward!(open_read rename remove remove_dir hard_link link_count create_dir_all list exists permissions
        identity modified_ms sync_dir lock lock_to_read space free_files resolve same_file_system file_system
        device read_all);
}

#[derive(Debug)]
struct CountingFile {
    inner: Arc<dyn File>,
    tally: Tally,
}

impl CountingFile {
    fn count(&self, bytes: usize) {
        self.tally.fetch_add(bytes as u64, Ordering::Relaxed);
    }
}

impl File for CountingFile {
    fn write_at(&self, buf: &[u8], offset: u64) -> io::Result<()> {
        self.count(buf.len());
        self.inner.write_at(buf, offset)
    }

    fn write_vectored_at(&self, bufs: &[IoSlice<'_>], offset: u64) -> io::Result<()> {
        self.count(bufs.iter().map(|buf| buf.len()).sum());
        self.inner.write_vectored_at(bufs, offset)
    }

    forward!(mark_deferrable read_at touch_page prefetch sync_data len is_empty set_len preallocate is_direct path
        read_exact_at);
}

/// Function that may take over the deletion of a file. Returns true if it has done so, and the name is free.
/// Returns false if the file must be deleted as usual.
type TakesOver = dyn Fn(&Path) -> bool + Send + Sync;

/// File system that calls a function before it deletes a file. If that returns true, the file counts as
/// deleted.
///
/// ```
/// # use std::{path::Path, sync::Arc};
/// # use kv_vfs::{IoMode, MemVfs, RemovalVfs, Vfs};
/// let disk = MemVfs::new();
/// let (old, new) = (Path::new("/file"), Path::new("/file.old"));
/// let renames = disk.clone();
/// let vfs = RemovalVfs::new(Arc::new(disk.clone()), move |path| renames.rename(path, new).is_ok());
/// vfs.create(old, IoMode::Buffered)?;
/// vfs.remove(old)?;
/// assert!(!disk.exists(old)? && disk.exists(new)?);
/// # Ok::<(), std::io::Error>(())
/// ```
pub struct RemovalVfs {
    inner: Arc<dyn Vfs>,
    takes_over: Box<TakesOver>,
}

impl RemovalVfs {
    /// `takes_over` is called before each deletion. If it returns true, the file counts as deleted.
    pub fn new(inner: Arc<dyn Vfs>, takes_over: impl Fn(&Path) -> bool + Send + Sync + 'static) -> Self {
        Self { inner, takes_over: Box::new(takes_over) }
    }
}

impl Debug for RemovalVfs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RemovalVfs").field("inner", &self.inner).finish_non_exhaustive()
    }
}

impl Vfs for RemovalVfs {
    fn remove(&self, path: &Path) -> io::Result<()> {
        if (self.takes_over)(path) { Ok(()) } else { self.inner.remove(path) }
    }

    forward!(create open open_read rename remove_dir hard_link link_count create_dir_all list exists permissions
        identity modified_ms sync_dir lock lock_to_read space free_files resolve same_file_system file_system
        device read_all);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::MemVfs;

    #[test]
    fn writes_are_counted_by_file_however_it_was_opened() {
        let tallies: [Tally; 2] = Default::default();
        let [a, b] = tallies.clone();
        let vfs =
            CountingVfs::new(Arc::new(MemVfs::new()), move |path| match path.extension()?.to_str()? {
                "a" => Some(a.clone()),
                "b" => Some(b.clone()),
                _ => None,
            });
        vfs.create_dir_all(Path::new("/d")).unwrap();
        let first = vfs.create(Path::new("/d/1.a"), IoMode::Buffered).unwrap();
        first.write_at(b"123", 0).unwrap();
        first.write_vectored_at(&[IoSlice::new(b"45"), IoSlice::new(b"678")], 3).unwrap();
        first.preallocate(1 << 20).unwrap();
        vfs.open(Path::new("/d/1.a"), IoMode::Buffered).unwrap().write_at(b"x", 1).unwrap();
        vfs.create(Path::new("/d/2.b"), IoMode::Buffered).unwrap().write_at(b"12", 0).unwrap();
        vfs.create(Path::new("/d/3.c"), IoMode::Buffered).unwrap().write_at(b"12", 0).unwrap();
        let bytes_in_a = 3 + 5 + 1;
        assert_eq!(tallies.map(|tally| tally.load(Ordering::Relaxed)), [bytes_in_a, 2]);
        assert_eq!(vfs.read_all(Path::new("/d/1.a"), 100).unwrap(), b"1x345678");
    }
}
