//! The operating system's file system.
#![expect(clippy::disallowed_methods, reason = "this is the one place that reaches data directories")]

use std::fs;
use std::io::{self, ErrorKind, IoSlice, IoSliceMut, Read as _, Seek as _, Write as _};
use std::num::NonZeroU64;
use std::ops::Range;
use std::os::fd::AsFd;
use std::os::unix::fs::{
    DirBuilderExt as _, FileExt as _, MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _,
};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Once};
use std::time::{Duration, UNIX_EPOCH};

use rustix::fs::{Advice, AtFlags, CWD, FallocateFlags, FlockOperation, OFlags, StatxFlags};
use rustix::io::{Errno, ReadWriteFlags};

use crate::BLOCK;
use crate::file::{
    DirEntry, DirLock, File, FileIdentity, FileSystem, IoMode, LockError, Space, Vfs, in_context,
    reads_ahead, refuses_to_wait,
};
use crate::owner;

/// Maximum number of slices in one vectored write.
const IOV_MAX: usize = 1024;

/// Minimum length of a long read. It is requested in pieces, instead of by the read-ahead of the kernel. On
/// some disks, the kernel reads ahead 8 MiB in requests of 4 MiB, and a log sync waits behind each of them.
/// Downloads accept that ([`crate::with_read_ahead`]).
const LONG_READ_BYTES: usize = 128 << 10;
/// Maximum length of the requests of a long read. The next piece is requested while one is read.
const PIECE_BYTES: usize = 1 << 20;

/// Attempts to open a file while too many are open, and the pause between them.
const OPEN_ATTEMPTS: u32 = 100;
const OPEN_PAUSE: Duration = Duration::from_millis(20);

/// The file system of the operating system.
#[derive(Clone, Copy, Debug, Default)]
pub struct RealVfs;

#[derive(Debug)]
struct RealFile {
    file: fs::File,
    path: PathBuf,
    direct: bool,
    /// End of the space that this handle has preallocated. A further call begins there, because tmpfs visits each page of
    /// the range: the time to fill a reserve in pieces would grow with the square of its size.
    preallocated_end: AtomicU64,
}

/// Runs `open`. If too many files are open, waits and tries again, because files that are open for a single
/// read are closed soon.
fn retry_if_too_many_open<T>(open: impl Fn() -> io::Result<T>) -> io::Result<T> {
    let too_many = [Errno::MFILE, Errno::NFILE].map(|errno| Some(errno.raw_os_error()));
    for _ in 0..OPEN_ATTEMPTS {
        match open() {
            Err(error) if too_many.contains(&error.raw_os_error()) => std::thread::sleep(OPEN_PAUSE),
            opened => return opened,
        }
    }
    open()
}

/// Logs that a file system lacks a feature. Logged once, because it is the same for each file.
fn warn_once(warned: &Once, path: &Path, what: &str) {
    warned.call_once(|| tracing::warn!(path = %path.display(), "{what}"));
}

fn warn_no_direct(path: &Path) {
    static WARNED: Once = Once::new();
    warn_once(&WARNED, path, "no direct I/O here: files go through the page cache, which is slower");
}

/// Returns true if direct I/O on the file works in units of [`BLOCK`].
fn takes_blocks(file: &fs::File) -> bool {
    match rustix::fs::statx(file, c"", AtFlags::EMPTY_PATH, StatxFlags::DIOALIGN) {
        Ok(stat) if stat.stx_mask & StatxFlags::DIOALIGN.bits() != 0 => {
            is_aligned_by_block(stat.stx_dio_mem_align, stat.stx_dio_offset_align)
        }
        // Older kernels do not report the alignment, but blocks are aligned for nearly all disks.
        _ => true,
    }
}

/// Returns true if data that is aligned to [`BLOCK`] is aligned enough for direct I/O. The disk requires the
/// alignment `memory` for buffers, and `offset` for offsets in a file. Both are 0 if it has no direct I/O.
fn is_aligned_by_block(memory: u32, offset: u32) -> bool {
    [memory, offset].into_iter().all(|align| align > 0 && BLOCK.is_multiple_of(align as usize))
}

impl RealVfs {
    /// Opens a file. Uses the page cache if the file system refuses direct I/O.
    fn open_with(
        op: &str,
        path: &Path,
        mode: IoMode,
        options: &mut fs::OpenOptions,
    ) -> io::Result<Arc<dyn File>> {
        options.mode(0o600);
        let is_new = op == "create";
        if mode == IoMode::Direct {
            match retry_if_too_many_open(|| {
                options.clone().custom_flags(OFlags::DIRECT.bits() as i32).open(path)
            }) {
                Ok(file) if takes_blocks(&file) => {
                    if is_new {
                        owner::inherit(&file, path);
                    }
                    return Ok(Arc::new(RealFile::new(file, path, IoMode::Direct)));
                }
                Err(e) if e.raw_os_error() != Some(Errno::INVAL.raw_os_error()) => {
                    return Err(in_context(op, path, e));
                }
                // Direct I/O is refused, or needs larger units than `BLOCK`.
                _ => {}
            }
            warn_no_direct(path);
            // The first attempt may have created the file, even if it failed.
            options.create_new(false);
            options.create(is_new);
            if is_new {
                options.custom_flags(OFlags::NOFOLLOW.bits() as i32);
            }
        }
        let file = retry_if_too_many_open(|| options.open(path)).map_err(|e| in_context(op, path, e))?;
        if is_new {
            owner::inherit(&file, path);
        }
        // To check the access time takes a twelfth of a short read. Only the owner of a file may turn that off.
        let _ = rustix::fs::fcntl_setfl(&file, OFlags::NOATIME);
        Ok(Arc::new(RealFile::new(file, path, IoMode::Buffered)))
    }

    /// Gives the directory `dir` to the owner of `model`. Does nothing if this process does not run as root.
    ///
    /// # Errors
    /// One of the directories cannot be opened.
    pub fn copy_owner(&self, model: &Path, dir: &Path) -> io::Result<()> {
        owner::copy(model, dir).map_err(|e| in_context("set the owner of", dir, e))
    }
}

impl Vfs for RealVfs {
    fn create(&self, path: &Path, mode: IoMode) -> io::Result<Arc<dyn File>> {
        Self::open_with("create", path, mode, fs::OpenOptions::new().read(true).write(true).create_new(true))
            .map_err(|error| name_missing_inodes(error, path))
    }

    fn open(&self, path: &Path, mode: IoMode) -> io::Result<Arc<dyn File>> {
        Self::open_with("open", path, mode, fs::OpenOptions::new().read(true).write(true))
    }

    fn open_read(&self, path: &Path, mode: IoMode) -> io::Result<Arc<dyn File>> {
        Self::open_with("open", path, mode, fs::OpenOptions::new().read(true))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to).map_err(|e| in_context(&format!("rename {} to", from.display()), to, e))
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(path).map_err(|e| in_context("remove", path, e))
    }

    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        fs::remove_dir(path).map_err(|e| in_context("remove", path, e))
    }

    fn hard_link(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::hard_link(from, to).map_err(|e| in_context(&format!("link {} to", from.display()), to, e))
    }

    fn link_count(&self, path: &Path) -> io::Result<u64> {
        fs::metadata(path).map(|m| m.nlink()).map_err(|e| in_context("stat", path, e))
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        let missing: Vec<&Path> =
            path.ancestors().take_while(|dir| matches!(dir.try_exists(), Ok(false))).collect();
        fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(path)
            .map_err(|e| in_context("create directory", path, e))?;
        // The upper ones first: each directory gets the owner of the one above.
        let mut with_parent = missing.into_iter().rev().filter_map(|dir| Some((dir.parent()?, dir)));
        with_parent.try_for_each(|(parent, dir)| self.copy_owner(parent, dir))
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<DirEntry>> {
        let entries = || -> io::Result<Vec<DirEntry>> {
            let describe = |found: io::Result<fs::DirEntry>| {
                let found = found?;
                let meta = match found.metadata() {
                    // The file was deleted after its name was read: a tool may list the directory of a
                    // running node.
                    Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(None),
                    meta => meta?,
                };
                let (is_dir, name) = (meta.is_dir(), found.file_name().to_string_lossy().into_owned());
                // `stat` counts blocks of 512 bytes, whatever the block size of the file system is.
                let (len, disk_bytes) = if is_dir { (0, 0) } else { (meta.len(), meta.blocks() * 512) };
                Ok(Some(DirEntry { name, is_dir, len, disk_bytes }))
            };
            retry_if_too_many_open(|| fs::read_dir(dir))?
                .filter_map(|found| describe(found).transpose())
                .collect()
        };
        let mut entries = entries().map_err(|e| in_context("list", dir, e))?;
        entries.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(entries)
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        path.try_exists().map_err(|e| in_context("stat", path, e))
    }

    fn permissions(&self, path: &Path) -> io::Result<u32> {
        let meta = fs::metadata(path).map_err(|e| in_context("stat", path, e))?;
        Ok(meta.permissions().mode() & 0o7777)
    }

    fn identity(&self, path: &Path) -> io::Result<FileIdentity> {
        let meta = fs::metadata(path).map_err(|e| in_context("stat", path, e))?;
        let born = meta.created().ok().and_then(|time| time.duration_since(UNIX_EPOCH).ok());
        let born_ns = born.and_then(|since| u64::try_from(since.as_nanos()).ok());
        Ok(FileIdentity { inode: Some(meta.ino()), born_ns })
    }

    fn modified_ms(&self, path: &Path) -> io::Result<Option<u64>> {
        let meta = fs::metadata(path).map_err(|e| in_context("stat", path, e))?;
        let since = meta.modified().ok().and_then(|time| time.duration_since(UNIX_EPOCH).ok());
        Ok(since.map(|since| since.as_millis() as u64))
    }

    fn resolve(&self, path: &Path) -> io::Result<PathBuf> {
        fs::canonicalize(path).map_err(|e| in_context("resolve", path, e))
    }

    fn same_file_system(&self, a: &Path, b: &Path) -> io::Result<bool> {
        let device =
            |path: &Path| fs::metadata(path).map(|m| m.dev()).map_err(|e| in_context("stat", path, e));
        Ok(device(a)? == device(b)? && mount(a) == mount(b))
    }

    fn device(&self, path: &Path) -> io::Result<Option<u64>> {
        fs::metadata(path).map(|meta| Some(meta.dev())).map_err(|e| in_context("stat", path, e))
    }

    fn file_system(&self, path: &Path) -> FileSystem {
        match journal_task(path) {
            Some(task) if task.trim() == "<none>" => FileSystem::Ext4WithoutJournal,
            Some(_) => FileSystem::Ext4WithJournal,
            None => FileSystem::Other,
        }
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        let synced = retry_if_too_many_open(|| fs::File::open(dir)).and_then(|dir| dir.sync_all());
        let cannot = [Errno::INVAL, Errno::NOTSUP].map(|errno| Some(errno.raw_os_error()));
        match synced {
            // Some network file systems cannot sync directories. On these, nothing more can be done to make
            // names durable.
            Err(error) if cannot.contains(&error.raw_os_error()) => {
                static WARNED: Once = Once::new();
                warn_once(
                    &WARNED,
                    dir,
                    "directories cannot be synced here: a power loss may remove new files",
                );
                Ok(())
            }
            synced => synced.map_err(|e| in_context("sync directory", dir, e)),
        }
    }

    fn lock(&self, path: &Path, holder: &str) -> Result<Box<dyn DirLock>, LockError> {
        let mut options = fs::OpenOptions::new();
        options.read(true).write(true).mode(0o600);
        let file = match retry_if_too_many_open(|| options.clone().create_new(true).open(path)) {
            Ok(file) => {
                owner::inherit(&file, path);
                Ok(file)
            }
            Err(e) if e.kind() == ErrorKind::AlreadyExists => {
                retry_if_too_many_open(|| options.clone().create(true).truncate(false).open(path))
            }
            Err(e) => Err(e),
        };
        lock_file(
            file.map_err(|e| in_context("open", path, e))?,
            path,
            FlockOperation::NonBlockingLockExclusive,
            Some(holder),
        )
    }

    fn lock_to_read(&self, path: &Path, holder: &str) -> Result<Option<Box<dyn DirLock>>, LockError> {
        let refused = [ErrorKind::PermissionDenied, ErrorKind::ReadOnlyFilesystem];
        let (file, holder) = match fs::OpenOptions::new().read(true).write(true).open(path) {
            Err(error) if refused.contains(&error.kind()) => (fs::File::open(path), None),
            opened => (opened, Some(holder)),
        };
        match file {
            Ok(file) => lock_file(file, path, FlockOperation::NonBlockingLockExclusive, holder).map(Some),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(in_context("open", path, error).into()),
        }
    }

    fn lock_shared(&self, path: &Path, _holder: &str) -> Result<Option<Box<dyn DirLock>>, LockError> {
        match fs::File::open(path) {
            Ok(file) => lock_file(file, path, FlockOperation::NonBlockingLockShared, None).map(Some),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(in_context("open", path, error).into()),
        }
    }

    fn space(&self, dir: &Path) -> io::Result<Space> {
        let stat = rustix::fs::statvfs(dir).map_err(|e| in_context("statvfs", dir, e.into()))?;
        let bytes = |blocks: u64| blocks.saturating_mul(stat.f_frsize);
        Ok(Space { available: bytes(stat.f_bavail), total: bytes(stat.f_blocks) })
    }

    fn free_files(&self, dir: &Path) -> io::Result<Option<u64>> {
        let stat = rustix::fs::statvfs(dir).map_err(|e| in_context("statvfs", dir, e.into()))?;
        // File systems that create inodes on demand, such as btrfs, report 0 for both.
        Ok((stat.f_files > 0).then_some(stat.f_favail))
    }
}

/// Adds to the error of a new file that the file system has no free inodes, if that is so.
fn name_missing_inodes(error: io::Error, path: &Path) -> io::Error {
    let has_none =
        || path.parent().is_some_and(|dir| RealVfs.free_files(dir).is_ok_and(|free| free == Some(0)));
    if error.kind() != io::ErrorKind::StorageFull || !has_none() {
        return error;
    }
    io::Error::new(
        error.kind(),
        format!("{error}: the file system has no free inodes, so it cannot hold more files"),
    )
}

/// Returns the number of the mount that has `path`. A file system can be mounted several times, and files are not
/// linked or renamed between two mounts. `None` before Linux 5.8.
fn mount(path: &Path) -> Option<u64> {
    let stat = rustix::fs::statx(CWD, path, AtFlags::empty(), StatxFlags::MNT_ID).ok()?;
    (stat.stx_mask & StatxFlags::MNT_ID.bits() != 0).then_some(stat.stx_mnt_id)
}

/// Returns the process number of the journal, or `<none>`, if `path` is on ext4.
fn journal_task(path: &Path) -> Option<String> {
    let device = fs::metadata(path).ok()?.dev();
    let device = format!("{}:{}", rustix::fs::major(device), rustix::fs::minor(device));
    // Has an entry for each mounted ext4 file system, with the name of its device.
    let found = fs::read_dir("/sys/fs/ext4").ok()?.flatten().find(|mounted| {
        let number = Path::new("/sys/class/block").join(mounted.file_name()).join("dev");
        fs::read_to_string(number).is_ok_and(|number| number.trim() == device)
    })?;
    fs::read_to_string(found.path().join("journal_task")).ok()
}

/// Locks an open file, and writes the text `holder`, if given, into it.
fn lock_file(
    mut file: fs::File,
    path: &Path,
    how: FlockOperation,
    holder: Option<&str>,
) -> Result<Box<dyn DirLock>, LockError> {
    match rustix::fs::flock(file.as_fd(), how) {
        Ok(()) => {}
        // Readers do not write their names, so the file has that of an earlier holder.
        Err(Errno::WOULDBLOCK)
            if rustix::fs::flock(file.as_fd(), FlockOperation::NonBlockingLockShared).is_ok() =>
        {
            return Err(LockError::Held { holder: "a process that has opened it read-only".into() });
        }
        Err(Errno::WOULDBLOCK) => {
            let mut text = String::new();
            let read = std::io::Read::take(&mut file, 4096).read_to_string(&mut text);
            let unknown = read.is_err() || text.trim().is_empty();
            let holder = if unknown { "an unknown process".into() } else { text.trim().into() };
            return Err(LockError::Held { holder });
        }
        Err(e) => return Err(in_context("lock", path, e.into()).into()),
    }
    if let Some(holder) = holder {
        // Overwritten in place, because the disk may be full, and this needs no disk space.
        let mut write = || {
            file.rewind()?;
            file.write_all(holder.as_bytes())?;
            file.set_len(holder.len() as u64)
        };
        write().map_err(|e| in_context("write", path, e))?;
    }
    Ok(Box::new(RealLock { file }))
}

/// Lock on a file. The kernel releases the lock when the file is closed, however the process ends.
#[derive(Debug)]
struct RealLock {
    file: fs::File,
}

impl DirLock for RealLock {}

impl Drop for RealLock {
    fn drop(&mut self) {
        // Closing is not enough: a child process that another thread is starting has the file open until its `exec`.
        let _ = rustix::fs::flock(&self.file, FlockOperation::Unlock);
    }
}

impl RealFile {
    fn new(file: fs::File, path: &Path, mode: IoMode) -> Self {
        Self { file, path: path.into(), direct: mode == IoMode::Direct, preallocated_end: AtomicU64::new(0) }
    }

    fn context(&self, op: &str) -> impl Fn(io::Error) -> io::Error + '_ {
        let op = op.to_string();
        move |e| in_context(&op, &self.path, e)
    }

    /// Returns an error for unaligned direct I/O. Checked here, because file systems differ: some refuse it,
    /// others silently use the page cache. That is slow, and need not be coherent with direct I/O.
    fn check_aligned(&self, offset: u64, buf: &[u8]) -> io::Result<()> {
        let aligned = |n: usize| n.is_multiple_of(BLOCK);
        if !self.direct || [offset as usize, buf.len(), buf.as_ptr().addr()].into_iter().all(aligned) {
            return Ok(());
        }
        let why = "direct I/O with offset, length or address not aligned";
        Err(io::Error::new(io::ErrorKind::InvalidInput, why))
    }

    /// Runs `io`. If the file system refuses direct I/O only now, and not when the file was opened, runs it again
    /// through the page cache. The file then stays there.
    fn retry_without_direct<T>(&self, io: impl Fn() -> io::Result<T>) -> io::Result<T> {
        match io() {
            Err(error) if self.direct && error.raw_os_error() == Some(Errno::INVAL.raw_os_error()) => {
                let flags = rustix::fs::fcntl_getfl(&self.file)?;
                if !flags.contains(OFlags::DIRECT) {
                    return Err(error);
                }
                rustix::fs::fcntl_setfl(&self.file, flags - OFlags::DIRECT)?;
                warn_no_direct(&self.path);
                io()
            }
            done => done,
        }
    }

    fn write_slices(&self, bufs: &[IoSlice<'_>], offset: u64) -> io::Result<()> {
        bufs.iter().try_for_each(|buf| self.check_aligned(offset, buf))?;
        let mut offset = offset;
        for slices in bufs.chunks(IOV_MAX) {
            let wanted: usize = slices.iter().map(|slice| slice.len()).sum();
            let written = loop {
                match rustix::io::pwritev(&self.file, slices, offset) {
                    Err(Errno::INTR) => {}
                    other => break other?,
                }
            };
            // The rest of a partial write is written slice by slice. `skip` counts the bytes that are written
            // already.
            let mut skip = written;
            let mut at = offset + written as u64;
            for slice in slices {
                let rest = slice.get(skip.min(slice.len())..).unwrap_or_default();
                skip = skip.saturating_sub(slice.len());
                self.file.write_all_at(rest, at)?;
                at += rest.len() as u64;
            }
            offset += wanted as u64;
        }
        Ok(())
    }
}

impl RealFile {
    /// Reads a part of `buf`, at least one byte; 0 bytes at the end of the file.
    fn read_some(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        if refuses_to_wait() {
            return self.read_cached(buf, offset);
        }
        if self.direct || buf.len() < LONG_READ_BYTES || reads_ahead() {
            return self.file.read_at(buf, offset);
        }
        let ahead = buf.len().min(2 * PIECE_BYTES);
        let (piece, _) = buf.split_at_mut(buf.len().min(PIECE_BYTES));
        // Requests these pages now, so that the kernel does not read ahead on its own, in longer requests.
        self.prefetch(offset..offset + ahead as u64);
        self.file.read_at(piece, offset)
    }

    /// Reads from the page cache only. Fails with `WouldBlock` if the disk would be needed.
    fn read_cached(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        let mut into = [IoSliceMut::new(buf)];
        match rustix::io::preadv2(&self.file, &mut into, offset, ReadWriteFlags::NOWAIT) {
            // This may be the end of the file. But Linux 5.9 and 5.10 also return 0 before it, so only a read that
            // may wait can tell.
            Ok(0) => Err(ErrorKind::WouldBlock.into()),
            Ok(read) => Ok(read),
            Err(Errno::INTR) => Err(ErrorKind::Interrupted.into()),
            // The page cache does not have the first byte, or the file system cannot tell.
            Err(_) => Err(ErrorKind::WouldBlock.into()),
        }
    }
}

impl File for RealFile {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        self.check_aligned(offset, buf).map_err(self.context("read"))?;
        let mut done = 0;
        while let Some(rest) = buf.get_mut(done..).filter(|rest| !rest.is_empty()) {
            match self.read_some(rest, offset + done as u64) {
                Ok(0) => break,
                // A direct read that ends within a block has reached the end of the file.
                Ok(n) if self.direct && n % BLOCK != 0 => return Ok(done + n),
                Ok(n) => done += n,
                Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
                Err(e) => return Err(self.context("read")(e)),
            }
        }
        Ok(done)
    }

    fn touch_page(&self, offset: u64) -> bool {
        let mut byte = [0];
        let mut into = [IoSliceMut::new(&mut byte)];
        rustix::io::preadv2(&self.file, &mut into, offset, ReadWriteFlags::NOWAIT) != Err(Errno::AGAIN)
    }

    fn stop_reading_ahead(&self) {
        // If the advice fails, reads are only slower.
        let _ = rustix::fs::fadvise(&self.file, 0, None, Advice::Random);
    }

    fn prefetch(&self, range: Range<u64>) {
        // No length would mean the rest of the file. If the advice fails, the read is only slower.
        if let Some(bytes) = NonZeroU64::new(range.end.saturating_sub(range.start)) {
            let _ = rustix::fs::fadvise(&self.file, range.start, Some(bytes), Advice::WillNeed);
        }
    }

    fn write_at(&self, buf: &[u8], offset: u64) -> io::Result<()> {
        let checked = self.check_aligned(offset, buf);
        let write = || self.retry_without_direct(|| self.file.write_all_at(buf, offset));
        checked.and_then(|()| write()).map_err(self.context("write"))
    }

    fn write_vectored_at(&self, bufs: &[IoSlice<'_>], offset: u64) -> io::Result<()> {
        self.retry_without_direct(|| self.write_slices(bufs, offset)).map_err(self.context("write"))
    }

    fn sync_data(&self) -> io::Result<()> {
        self.file.sync_data().map_err(self.context("sync"))
    }

    fn len(&self) -> io::Result<u64> {
        self.file.metadata().map(|meta| meta.len()).map_err(self.context("stat"))
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.preallocated_end.store(0, Ordering::Relaxed);
        self.file.set_len(len).map_err(self.context("set length of"))
    }

    fn preallocate(&self, len: u64) -> io::Result<()> {
        let start = self.preallocated_end.load(Ordering::Relaxed);
        if len <= start {
            return Ok(()); // the kernel refuses a length of 0
        }
        loop {
            match rustix::fs::fallocate(&self.file, FallocateFlags::KEEP_SIZE, start, len - start) {
                Ok(()) => {
                    self.preallocated_end.store(len, Ordering::Relaxed);
                    return Ok(());
                }
                Err(Errno::OPNOTSUPP | Errno::NOSYS) => return Ok(()),
                Err(Errno::INTR) => {}
                Err(e) => {
                    // The failed call may have allocated the last free space of the disk. Setting the
                    // same length again frees it.
                    self.preallocated_end.store(0, Ordering::Relaxed);
                    let kept = self.file.metadata().and_then(|meta| self.file.set_len(meta.len()));
                    return Err(self.context("preallocate")(kept.err().unwrap_or(e.into())));
                }
            }
        }
    }

    fn is_direct(&self) -> bool {
        self.direct
    }

    fn path(&self) -> &Path {
        &self.path
    }
}

#[cfg(test)]
#[path = "real_tests.rs"]
mod tests;
