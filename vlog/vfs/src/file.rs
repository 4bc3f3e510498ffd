//! File access behind two traits: [`Vfs`] for directories and names, [`File`] for contents.
//!
//! Errors are `std::io::Error`. The message names the operation and the path:
//! `open /data/00000007.seg: No such file or directory`.
//! The error keeps its [`io::ErrorKind`]. The error of the operating system, if there is one, is its source.

use std::cell::Cell;
use std::fmt::Debug;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::LocalKey;

use rustix::io::Errno;

/// Kinds of file systems that differ in what a sync writes besides the data of the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileSystem {
    /// ext4 with a journal. If the file has new blocks, a sync writes a transaction to the journal.
    Ext4WithJournal,
    /// ext4 without a journal. If the file has new blocks or a new modification time, a sync writes its inode.
    Ext4WithoutJournal,
    /// Another file system, or one that could not be determined.
    Other,
}

/// I/O path between memory and the device.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IoMode {
    /// Through the page cache. Any offsets, lengths and addresses are allowed.
    Buffered,
    /// Bypasses the page cache if the file system allows it, else like `Buffered` (see [`File::is_direct`]).
    /// Offsets, lengths and addresses must be multiples of [`BLOCK`](crate::BLOCK); use [`AlignedBuf`](crate::AlignedBuf).
    Direct,
}

/// One name in a directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DirEntry {
    /// The last component of the path. Bytes that are not UTF-8 are replaced; kvnode creates no such names.
    pub name: String,
    /// True if the name is a directory.
    pub is_dir: bool,
    /// Length in bytes; 0 for a directory.
    pub len: u64,
    /// Disk space that the file uses: more than its length if space was preallocated, less if it has holes; 0
    /// for a directory.
    pub disk_bytes: u64,
}

/// Free and total bytes of the file system that holds a directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Space {
    /// Bytes that an unprivileged process may still use.
    pub available: u64,
    /// Size of the file system.
    pub total: u64,
}

/// Lock of a directory: a lock on a file in it. The lock ends when this is dropped.
pub trait DirLock: Send + Sync + Debug {}

/// Reason why a directory cannot be locked.
#[derive(Debug, thiserror::Error)]
pub enum LockError {
    /// Another process has the lock. `holder` is the text with which that process has described itself, e.g.
    /// `pid 4711`.
    #[error("held by {holder}")]
    Held {
        /// Text from the lock file; `an unknown process` if it is empty or not readable.
        holder: String,
    },
    /// The lock file could not be opened or written.
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// Attributes that distinguish a file from its copies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FileIdentity {
    /// Inode number, if the file system has one.
    pub inode: Option<u64>,
    /// Creation time in nanoseconds since 1970, if the file system records it.
    pub born_ns: Option<u64>,
}

/// A file system: operations on names. Paths are used as given; implementations do not resolve `..`.
pub trait Vfs: Send + Sync + Debug + 'static {
    /// Creates a new, empty file for reading and writing. Fails with `AlreadyExists` if the name exists. The
    /// name is durable only after [`Vfs::sync_dir`] of the parent directory.
    fn create(&self, path: &Path, mode: IoMode) -> io::Result<Arc<dyn File>>;

    /// Opens an existing file for reading and writing.
    fn open(&self, path: &Path, mode: IoMode) -> io::Result<Arc<dyn File>>;

    /// Opens an existing file for reading only. Needs no write permission.
    fn open_read(&self, path: &Path, mode: IoMode) -> io::Result<Arc<dyn File>>;

    /// Renames `from` to `to`, and atomically replaces an existing file. Durable only after [`Vfs::sync_dir`]
    /// of both parent directories.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;

    /// Removes a file. Durable only after [`Vfs::sync_dir`] of the parent directory.
    fn remove(&self, path: &Path) -> io::Result<()>;

    /// Removes an empty directory. The default fails with `Unsupported`.
    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        Err(in_context("remove", path, io::ErrorKind::Unsupported.into()))
    }

    /// Creates `to` as a second name (hard link) of the file `from`.
    fn hard_link(&self, from: &Path, to: &Path) -> io::Result<()>;

    /// Returns the number of names (hard links) of the file.
    fn link_count(&self, path: &Path) -> io::Result<u64>;

    /// Creates the directory and its missing parents, with mode 0700.
    fn create_dir_all(&self, path: &Path) -> io::Result<()>;

    /// Returns the entries of a directory, sorted by name, without `.` and `..`.
    fn list(&self, dir: &Path) -> io::Result<Vec<DirEntry>>;

    /// Returns true if the file or directory exists.
    fn exists(&self, path: &Path) -> io::Result<bool>;

    /// Returns the permission bits of a file or directory, e.g. `0o700`, without its type.
    fn permissions(&self, path: &Path) -> io::Result<u32>;

    /// Returns the identity of a file.
    fn identity(&self, _path: &Path) -> io::Result<FileIdentity> {
        Ok(FileIdentity::default())
    }

    /// Returns the time of the last write to a file, in milliseconds since 1970; `None` if it is not known.
    fn modified_ms(&self, _path: &Path) -> io::Result<Option<u64>> {
        Ok(None)
    }

    /// Makes all earlier creations, renames and removals of names in `dir` durable.
    fn sync_dir(&self, dir: &Path) -> io::Result<()>;

    /// Locks the file `path` for this process, creating it if needed, and writes `holder` into it. The error
    /// names the current holder. The lock ends with the returned value, or with the process.
    fn lock(&self, path: &Path, holder: &str) -> Result<Box<dyn DirLock>, LockError>;

    /// [`Vfs::lock`] for read-only use. If the lock file is missing, it is not created, and the result is
    /// `None`. A lock file that cannot be written is locked without a change.
    fn lock_to_read(&self, path: &Path, holder: &str) -> Result<Option<Box<dyn DirLock>>, LockError> {
        if self.exists(path)? { self.lock(path, holder).map(Some) } else { Ok(None) }
    }

    /// [`Vfs::lock_to_read`] that other readers may hold at the same time, if the file system can do that.
    fn lock_shared(&self, path: &Path, holder: &str) -> Result<Option<Box<dyn DirLock>>, LockError> {
        self.lock_to_read(path, holder)
    }

    /// Returns the disk space of the file system that holds `dir`.
    fn space(&self, dir: &Path) -> io::Result<Space>;

    /// Returns the number of files that can still be created on the file system that holds `dir`: its free inodes.
    /// `None`: it has no fixed number of inodes, or the number is not known.
    fn free_files(&self, _dir: &Path) -> io::Result<Option<u64>> {
        Ok(None)
    }

    /// Returns the path without symbolic links. The file or directory must exist.
    fn resolve(&self, path: &Path) -> io::Result<PathBuf> {
        Ok(path.to_path_buf())
    }

    /// Returns true if both existing paths are on one file system, in the same mount, so that files can be linked and
    /// renamed between them.
    fn same_file_system(&self, _a: &Path, _b: &Path) -> io::Result<bool> {
        Ok(true)
    }

    /// Returns a number that all paths of one file system share; `None` if it is not known. Unlike
    /// [`Vfs::same_file_system`], it touches only one disk, so it does not hang with another one.
    #[doc(hidden)]
    fn device(&self, _path: &Path) -> io::Result<Option<u64>> {
        Ok(None)
    }

    /// Returns the kind of the file system that has the existing file or directory `path`.
    fn file_system(&self, _path: &Path) -> FileSystem {
        FileSystem::Other
    }

    /// Reads a whole file. Fails with `InvalidData` if it is longer than `limit` bytes.
    fn read_all(&self, path: &Path, limit: u64) -> io::Result<Vec<u8>> {
        let file = self.open_read(path, IoMode::Buffered)?;
        let len = file.len()?;
        if len > limit {
            let why = format!("read {}: {len} bytes, over the limit of {limit}", path.display());
            return Err(io::Error::new(io::ErrorKind::InvalidData, why));
        }
        let mut bytes = vec![0; len as usize];
        file.read_exact_at(&mut bytes, 0)?;
        Ok(bytes)
    }
}

/// Record that a read belongs to.
#[doc(hidden)]
pub struct RecordRead<'a> {
    /// Bytes of the record in the file.
    pub range: Range<u64>,
    /// Test of the record, if the read is for all of it.
    pub is_intact: Option<RecordTest<'a>>,
}

/// Function that returns true if these are the bytes of the record.
type RecordTest<'a> = &'a dyn Fn(&[u8]) -> bool;

/// An open file: operations on its contents. Safe to use from many threads at once.
pub trait File: Send + Sync + Debug {
    /// Reads at `offset` into `buf`. Returns the number of bytes that were read. This is less than the length
    /// of `buf` only at the end of the file.
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize>;

    /// [`File::read_at`] for bytes of one record. A file in object storage then downloads little else.
    #[doc(hidden)]
    fn read_record_at(&self, buf: &mut [u8], offset: u64, _record: &RecordRead<'_>) -> io::Result<usize> {
        self.read_at(buf, offset)
    }

    /// Returns false if the page cache lacks the byte at `offset`, and then starts to load its page. Never waits for the
    /// disk. True if the file cannot tell.
    #[doc(hidden)]
    fn touch_page(&self, _offset: u64) -> bool {
        true
    }

    /// Starts to load exactly these bytes into the page cache, if the file has one. Does not wait for them.
    #[doc(hidden)]
    fn prefetch(&self, _range: Range<u64>) {}

    /// Makes reads through this handle load no more than their own bytes into the page cache. Wrappers need not pass it on.
    #[doc(hidden)]
    fn stop_reading_ahead(&self) {}

    /// Writes all of `buf` at `offset`, and extends the file if necessary. After an error, any part of `buf`
    /// may have been written.
    fn write_at(&self, buf: &[u8], offset: u64) -> io::Result<()>;

    /// Writes all of `bufs`, one after the other, from `offset` on. Otherwise like [`File::write_at`].
    fn write_vectored_at(&self, bufs: &[io::IoSlice<'_>], offset: u64) -> io::Result<()>;

    /// Makes the contents and the length of the file durable (`fdatasync`). After an error it is unknown
    /// which writes since the last success are on disk, so never retry.
    fn sync_data(&self) -> io::Result<()>;

    /// Marks writes to this file as deferrable: on a full disk, they leave half of the reserve to other files
    /// (see [`crate::ReserveVfs`]).
    fn mark_deferrable(&self) {}

    /// Returns the length in bytes.
    fn len(&self) -> io::Result<u64>;

    /// Returns true if the file is empty.
    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }

    /// Cuts the file, or extends it with zeroes, to `len` bytes.
    fn set_len(&self, len: u64) -> io::Result<()>;

    /// Preallocates disk space for `[0, len)` without changing the length. Does nothing if the file system
    /// does not support this. Fails with `StorageFull` if the disk is full.
    fn preallocate(&self, len: u64) -> io::Result<()>;

    /// Returns true if I/O bypasses the page cache.
    fn is_direct(&self) -> bool;

    /// Returns the path by which the file was opened.
    fn path(&self) -> &Path;

    /// Fills `buf` from `offset`, or fails with `UnexpectedEof`.
    fn read_exact_at(&self, buf: &mut [u8], offset: u64) -> io::Result<()> {
        let got = self.read_at(buf, offset)?;
        if got == buf.len() {
            return Ok(());
        }
        let why = format!(
            "read {}: {} bytes wanted at offset {offset}, {got} there",
            self.path().display(),
            buf.len()
        );
        Err(io::Error::new(io::ErrorKind::UnexpectedEof, why))
    }
}

thread_local! {
    /// True while reads of this thread fail instead of waiting for a disk.
    static REFUSES: Cell<bool> = const { Cell::new(false) };
    /// True while long reads of this thread let the kernel read ahead.
    static READS_AHEAD: Cell<bool> = const { Cell::new(false) };
}

/// Runs `read` while a flag of this thread is set.
fn with_flag<T>(flag: &'static LocalKey<Cell<bool>>, read: impl FnOnce() -> T) -> T {
    /// Restores the previous state, even after a panic.
    struct Restore(&'static LocalKey<Cell<bool>>, bool);
    impl Drop for Restore {
        fn drop(&mut self) {
            self.0.set(self.1);
        }
    }
    let _restore = Restore(flag, flag.replace(true));
    read()
}

/// Runs `read`, which is likely to be followed by reads of the next bytes. The kernel then reads ahead of long reads,
/// too, and caches the bytes in large pages. These need a third of the processor time, also in later reads. The price: a
/// sync may wait behind the longer requests.
#[doc(hidden)]
pub fn with_read_ahead<T>(read: impl FnOnce() -> T) -> T {
    with_flag(&READS_AHEAD, read)
}

/// Returns true within [`with_read_ahead`].
#[doc(hidden)]
#[must_use]
pub fn reads_ahead() -> bool {
    READS_AHEAD.get()
}

/// Runs `read`. File reads in it fail with [`std::io::ErrorKind::WouldBlock`] if they would have to wait for
/// the disk.
pub fn without_waiting<T>(read: impl FnOnce() -> T) -> T {
    with_flag(&REFUSES, read)
}

/// Returns true within [`without_waiting`].
#[must_use]
pub fn refuses_to_wait() -> bool {
    REFUSES.get()
}

/// Returns true if [`Vfs::hard_link`] failed because no link is possible: between two file systems or mounts, in a
/// file system without links, or for a file that has too many.
#[must_use]
pub fn is_link_impossible(error: &io::Error) -> bool {
    use io::ErrorKind::{CrossesDevices, PermissionDenied, TooManyLinks, Unsupported};
    matches!(error.kind(), CrossesDevices | PermissionDenied | TooManyLinks | Unsupported)
}

/// Returns the error of a read whose data is lost somewhere else than on a disk. It counts as a
/// [bad sector](is_bad_sector).
#[must_use]
pub fn data_lost(why: String) -> io::Error {
    io::Error::other(DataLost { why, is_object_missing: false })
}

/// Returns the [`data_lost`] of a file whose whole object is missing. The object may return, for example with its disk.
#[must_use]
pub fn object_missing(why: String) -> io::Error {
    io::Error::other(DataLost { why, is_object_missing: true })
}

/// Returns true for an error of [`object_missing`].
#[must_use]
pub fn is_missing_object(error: &io::Error) -> bool {
    error
        .get_ref()
        .and_then(|inner| inner.downcast_ref::<DataLost>())
        .is_some_and(|lost| lost.is_object_missing)
}

#[derive(Debug, thiserror::Error)]
#[error("{why}")]
struct DataLost {
    why: String,
    is_object_missing: bool,
}

/// Returns true if a read failed because the disk has lost the data (a bad sector).
#[must_use]
pub fn is_bad_sector(error: &io::Error) -> bool {
    if error.get_ref().is_some_and(|inner| inner.is::<DataLost>()) {
        return true;
    }
    let context = error.get_ref().and_then(|inner| inner.downcast_ref::<PathError>());
    if context.is_some_and(|context| context.op != "read") {
        return false;
    }
    let code = context.map_or(error, |context| &context.source).raw_os_error();
    [Errno::IO, Errno::NODATA, Errno::ILSEQ, Errno::BADMSG]
        .map(|errno| Some(errno.raw_os_error()))
        .contains(&code)
}

/// Returns true if a call failed because the process or the system has no descriptors or memory left. That says nothing
/// about the file.
#[doc(hidden)]
#[must_use]
pub fn is_exhausted(error: &io::Error) -> bool {
    let context = error.get_ref().and_then(|inner| inner.downcast_ref::<PathError>());
    let code = context.map_or(error, |context| &context.source).raw_os_error();
    [Errno::MFILE, Errno::NFILE, Errno::NOMEM].map(|errno| Some(errno.raw_os_error())).contains(&code)
}

/// Adds the operation and the path to an error, and keeps its kind.
pub(crate) fn in_context(op: &str, path: &Path, e: io::Error) -> io::Error {
    let advice =
        if crate::denial::is_denial(&e) { crate::denial::advice_to_write(path) } else { String::new() };
    io::Error::new(e.kind(), PathError { op: op.to_string(), path: path.to_path_buf(), source: e, advice })
}

#[derive(Debug, thiserror::Error)]
#[error("{op} {}: {source}{advice}", path.display())]
struct PathError {
    op: String,
    path: PathBuf,
    source: io::Error,
    advice: String,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn context_keeps_the_kind_and_the_cause() {
        let not_found = Errno::NOENT.raw_os_error();
        let error = in_context("open", Path::new("/a"), io::Error::from_raw_os_error(not_found));
        assert_eq!(error.kind(), io::ErrorKind::NotFound);
        assert!(error.to_string().starts_with("open /a: "));
        let source = std::error::Error::source(&error).and_then(|e| e.downcast_ref::<io::Error>());
        assert_eq!(source.and_then(io::Error::raw_os_error), Some(not_found));
        assert!(!is_bad_sector(&error));
        let eio = || io::Error::from_raw_os_error(Errno::IO.raw_os_error());
        assert!(is_bad_sector(&eio()) && is_bad_sector(&in_context("read", Path::new("/a"), eio())));
    }
}
