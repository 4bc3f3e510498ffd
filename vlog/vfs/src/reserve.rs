//! Reserve of disk space, and a file system that uses it when the disk is full.

use std::fmt::{self, Debug};
use std::io::{self, ErrorKind, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;

use crate::file::{DirEntry, DirLock, File, FileIdentity, FileSystem, IoMode, LockError, Space, Vfs};
use crate::forward;

/// Minimum number of bytes that are freed at a time. Few large steps are faster, because each truncation must
/// be durable before its space can be used.
const PIECE_BYTES: u64 = 128 << 10;

/// Size of the data of operations that only change names or lengths.
const NO_DATA: u64 = 0;

/// The reserve file and its current length, and empty files, which keep inodes for a file system that has no others.
#[derive(Debug)]
pub struct Reserve {
    vfs: Arc<dyn Vfs>,
    path: PathBuf,
    /// Configured size of the reserve in bytes.
    wanted: u64,
    /// Length of the full reserve. Set on first use, because the directory may not exist earlier.
    bytes_max: OnceLock<u64>,
    /// Current length of the file.
    held: Mutex<u64>,
    /// Paths of the empty files. True: the file exists.
    spare_files: Mutex<Vec<(PathBuf, bool)>>,
}

impl Reserve {
    /// Opens the reserve file. Its current length is what is left of the reserve. [`Reserve::refill`] brings
    /// it to `wanted` bytes, but at most to 1/32 of the disk. An unreadable file counts as empty.
    #[must_use]
    pub fn open(vfs: Arc<dyn Vfs>, path: PathBuf, wanted: u64) -> Arc<Self> {
        Self::open_with_files(vfs, path, wanted, Vec::new())
    }

    /// Opens the reserve file like [`Reserve::open`]. Also keeps these empty files, unless the file system can always
    /// create files. When it has no free inodes, a new file takes the place of an empty one.
    #[must_use]
    pub fn open_with_files(
        vfs: Arc<dyn Vfs>,
        path: PathBuf,
        wanted: u64,
        spare_files: Vec<PathBuf>,
    ) -> Arc<Self> {
        let held = vfs.open_read(&path, IoMode::Buffered).and_then(|file| file.len()).unwrap_or(0);
        let exists = |path: PathBuf| {
            let exists = vfs.exists(&path).unwrap_or(false);
            (path, exists)
        };
        let spare_files = Mutex::new(spare_files.into_iter().map(exists).collect());
        Arc::new(Self { vfs, path, wanted, bytes_max: OnceLock::new(), held: Mutex::new(held), spare_files })
    }

    /// Returns the remaining bytes.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        *self.held.lock()
    }

    /// Returns the size of the full reserve in bytes.
    #[must_use]
    pub fn bytes_max(&self) -> u64 {
        if let Some(bytes_max) = self.bytes_max.get() {
            return *bytes_max;
        }
        match self.path.parent().map(|dir| self.vfs.space(dir)) {
            Some(Ok(space)) => *self.bytes_max.get_or_init(|| self.wanted.min(space.total / 32)),
            _ => self.wanted,
        }
    }

    /// Fills the reserve again, as far as there is free disk space.
    ///
    /// # Errors
    /// Those of the file system.
    pub fn refill(&self) -> io::Result<()> {
        self.refill_files()?;
        let bytes_max = self.bytes_max();
        let mut held = self.held.lock();
        if *held == bytes_max {
            return Ok(());
        }
        let free =
            self.path.parent().map_or(Ok(0), |dir| self.vfs.space(dir).map(|space| space.available))?;
        let target = bytes_max.min(*held + free);
        // Less than a piece is added only if it completes the reserve.
        let adds_a_piece = target >= *held + PIECE_BYTES;
        if target != bytes_max && !adds_a_piece {
            return Ok(());
        }
        let file = match self.vfs.exists(&self.path)? {
            true => self.vfs.open(&self.path, IoMode::Buffered)?,
            false => self.vfs.create(&self.path, IoMode::Buffered)?,
        };
        // Allocated in pieces, because btrfs can free an allocation only as a whole.
        let pieces = (*held / PIECE_BYTES + 1..).map(|piece| piece * PIECE_BYTES);
        let mut ends = pieces.take_while(|end| *end < target).chain([target]);
        match ends.try_for_each(|end| file.preallocate(end)).and_then(|()| file.set_len(target)) {
            Err(error) if !is_full(&error) => Err(error),
            // The disk became full: release the blocks that were preallocated beyond the old length.
            Err(_) => file.set_len(*held),
            Ok(()) => {
                // Synced, because a restart on a full disk needs the reserve.
                file.sync_data()?;
                self.path.parent().map_or(Ok(()), |dir| self.vfs.sync_dir(dir))?;
                *held = target;
                Ok(())
            }
        }
    }

    /// Returns the number of empty files that keep an inode.
    fn spare_files(&self) -> u64 {
        self.spare_files.lock().iter().filter(|(_, exists)| *exists).count() as u64
    }

    /// Creates the missing empty files, as far as there are free inodes.
    fn refill_files(&self) -> io::Result<()> {
        let mut spare_files = self.spare_files.lock();
        let missing = spare_files.iter_mut().filter(|(_, exists)| !exists);
        for (path, exists) in missing {
            let free_files = path.parent().map_or(Ok(None), |dir| self.vfs.free_files(dir))?;
            if free_files.is_none_or(|free| free == 0) {
                break;
            }
            match self.vfs.create(path, IoMode::Buffered) {
                Err(error) if is_full(&error) => break,
                Err(error) if error.kind() != ErrorKind::AlreadyExists => return Err(error),
                _ => *exists = true,
            }
        }
        Ok(())
    }

    /// Deletes an empty file, if the file system of `path` has no free inodes. Returns false if nothing was deleted.
    fn release_file(&self, path: &Path) -> bool {
        let free_files = path.parent().map(|dir| self.vfs.free_files(dir));
        if !matches!(free_files, Some(Ok(Some(0)))) {
            return false;
        }
        let mut spare_files = self.spare_files.lock();
        let Some((spare, exists)) = spare_files.iter_mut().find(|(_, exists)| *exists) else { return false };
        *exists = false;
        self.vfs.remove(spare).is_ok()
    }

    /// Frees `bytes` bytes of the reserve for a write, or [`PIECE_BYTES`] if that is more, but keeps the last
    /// `kept_bytes` bytes. Returns false if nothing was freed.
    fn release(&self, bytes: u64, kept_bytes: u64) -> bool {
        let mut held = self.held.lock();
        let left = held.saturating_sub(bytes.max(PIECE_BYTES)).max(kept_bytes);
        if left >= *held {
            return false;
        }
        let cut = self.vfs.open(&self.path, IoMode::Buffered).and_then(|file| {
            file.set_len(left)?;
            file.sync_data() // some file systems free the space only then
        });
        // If the cut fails, the caller returns the error of its own write.
        if cut.is_ok() {
            *held = left;
        }
        cut.is_ok()
    }
}

/// Returns true if a write failed because the disk, the quota or the inodes are used up.
#[must_use]
pub fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded)
}

/// File system whose writes use a [`Reserve`] when the disk is full.
///
/// ```
/// # use std::{path::{Path, PathBuf}, sync::Arc};
/// # use kv_vfs::{IoMode, MemVfs, Reserve, ReserveVfs, Vfs};
/// let disk = MemVfs::new();
/// disk.set_space(64 << 20); // the reserve is at most 1/32 of the disk
/// let reserve = Reserve::open(Arc::new(disk.clone()), PathBuf::from("/RESERVE"), 1 << 20);
/// reserve.refill()?;
/// let others = disk.create(Path::new("/other"), IoMode::Buffered)?;
/// others.preallocate(63 << 20)?;
/// let is_deferrable = |_: &Path| false;
/// let vfs = ReserveVfs::new(Arc::new(disk.clone()), reserve, is_deferrable);
/// vfs.create(Path::new("/ours"), IoMode::Buffered)?.write_at(b"there is room", 0)?;
/// assert!(others.write_at(&vec![0; 2 << 20], 63 << 20).is_err());
/// # Ok::<(), std::io::Error>(())
/// ```
pub struct ReserveVfs {
    inner: Arc<dyn Vfs>,
    access: ReserveAccess,
}

/// Access of open files to the reserve.
#[derive(Clone)]
struct ReserveAccess {
    reserve: Arc<Reserve>,
    is_deferrable: Arc<dyn Fn(&Path) -> bool + Send + Sync>,
}

impl ReserveAccess {
    /// Runs `does`, which writes `bytes` bytes of data. If it fails because the disk is full, frees a part of
    /// the reserve and runs it again.
    fn with_reserve<T>(&self, path: &Path, bytes: u64, does: impl Fn() -> io::Result<T>) -> io::Result<T> {
        let kept_bytes = if (self.is_deferrable)(path) { self.reserve.bytes_max() / 2 } else { 0 };
        self.with_reserve_keeping(kept_bytes, bytes, does)
    }

    /// Does the same as [`ReserveAccess::with_reserve`], but never uses the last `kept_bytes` bytes of the
    /// reserve.
    fn with_reserve_keeping<T>(
        &self,
        kept_bytes: u64,
        bytes: u64,
        does: impl Fn() -> io::Result<T>,
    ) -> io::Result<T> {
        loop {
            match does() {
                Err(error) if is_full(&error) && self.reserve.release(bytes, kept_bytes) => {}
                done => return done,
            }
        }
    }
}

impl ReserveVfs {
    /// `is_deferrable` returns true for files that can be written later, such as tables. Their writes leave
    /// half of the reserve to other files.
    pub fn new(
        inner: Arc<dyn Vfs>,
        reserve: Arc<Reserve>,
        is_deferrable: impl Fn(&Path) -> bool + Send + Sync + 'static,
    ) -> Self {
        Self { inner, access: ReserveAccess { reserve, is_deferrable: Arc::new(is_deferrable) } }
    }

    fn wrap(&self, file: Arc<dyn File>) -> Arc<dyn File> {
        Arc::new(ReserveFile {
            inner: file,
            access: self.access.clone(),
            is_deferrable: AtomicBool::new(false),
        })
    }
}

impl fmt::Debug for ReserveVfs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ReserveVfs").field("reserve", &self.access.reserve).finish_non_exhaustive()
    }
}

impl Vfs for ReserveVfs {
    fn create(&self, path: &Path, mode: IoMode) -> io::Result<Arc<dyn File>> {
        let reserve = &self.access.reserve;
        let create = || loop {
            match self.inner.create(path, mode) {
                Err(error) if is_full(&error) && reserve.release_file(path) => {}
                created => return created,
            }
        };
        self.access.with_reserve(path, NO_DATA, create).map(|file| self.wrap(file))
    }

    fn open(&self, path: &Path, mode: IoMode) -> io::Result<Arc<dyn File>> {
        self.inner.open(path, mode).map(|file| self.wrap(file))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.access.with_reserve(to, NO_DATA, || self.inner.rename(from, to))
    }

    fn lock(&self, path: &Path, holder: &str) -> Result<Box<dyn DirLock>, LockError> {
        // The lock file is short, and may use the whole reserve.
        let (bytes, kept_bytes) = (0, 0);
        let reserve = &self.access.reserve;
        loop {
            match self.inner.lock(path, holder) {
                Err(LockError::Io(error)) if is_full(&error) && reserve.release(bytes, kept_bytes) => {}
                locked => return locked,
            }
        }
    }

    /// Returns the disk space. The reserve counts as available.
    fn space(&self, dir: &Path) -> io::Result<Space> {
        let space = self.inner.space(dir)?;
        Ok(Space { available: space.available.saturating_add(self.access.reserve.bytes()), ..space })
    }

    /// Returns the number of free inodes. Those of the reserve count as free.
    fn free_files(&self, dir: &Path) -> io::Result<Option<u64>> {
        let free_files = self.inner.free_files(dir)?;
        Ok(free_files.map(|free| free.saturating_add(self.access.reserve.spare_files())))
    }

    forward!(open_read remove hard_link link_count create_dir_all list exists permissions identity sync_dir
        remove_dir modified_ms lock_to_read resolve same_file_system file_system device read_all);
}

struct ReserveFile {
    inner: Arc<dyn File>,
    access: ReserveAccess,
    /// True after [`File::mark_deferrable`]: the file is deferrable, whatever its path is.
    is_deferrable: AtomicBool,
}

impl ReserveFile {
    fn with_reserve<T>(&self, bytes: u64, does: impl Fn() -> io::Result<T>) -> io::Result<T> {
        if self.is_deferrable.load(Ordering::Relaxed) {
            return self.access.with_reserve_keeping(self.access.reserve.bytes_max() / 2, bytes, does);
        }
        self.access.with_reserve(self.inner.path(), bytes, does)
    }
}

impl fmt::Debug for ReserveFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.inner.fmt(f)
    }
}

impl File for ReserveFile {
    fn mark_deferrable(&self) {
        self.is_deferrable.store(true, Ordering::Relaxed);
    }

    /// Repeats the write if the disk was full. This is safe, because it writes the same bytes to the same
    /// place, and nothing was synced in between.
    fn write_at(&self, buf: &[u8], offset: u64) -> io::Result<()> {
        self.with_reserve(buf.len() as u64, || self.inner.write_at(buf, offset))
    }

    fn write_vectored_at(&self, bufs: &[IoSlice<'_>], offset: u64) -> io::Result<()> {
        let bytes = bufs.iter().map(|buf| buf.len() as u64).sum();
        self.with_reserve(bytes, || self.inner.write_vectored_at(bufs, offset))
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.with_reserve(NO_DATA, || self.inner.set_len(len))
    }

    // A failed sync is never repeated, not even if the disk was full. `preallocate` does not use the reserve. The later
    // writes do, for the bytes that they really write.
    forward!(read_at touch_page prefetch sync_data len preallocate is_direct path read_exact_at);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::MemVfs;

    /// Catches: a log that cannot begin its next file, because other programs have taken all inodes.
    #[test]
    fn new_files_take_the_inodes_of_spare_ones() {
        let disk = MemVfs::new();
        disk.set_free_files(3);
        let names = ["/1.spare", "/2.spare"].map(PathBuf::from).to_vec();
        let reserve =
            Reserve::open_with_files(Arc::new(disk.clone()), PathBuf::from("/RESERVE"), 0, names.clone());
        reserve.refill().unwrap();
        let vfs = ReserveVfs::new(Arc::new(disk.clone()), reserve.clone(), |_| false);
        let create = |name: &str| vfs.create(Path::new(name), IoMode::Buffered).map(drop);
        let exist = || names.iter().filter(|name| disk.exists(name).unwrap()).count();
        assert_eq!((exist(), vfs.free_files(Path::new("/")).unwrap()), (2, Some(3)));
        ["/a", "/b", "/c"].into_iter().for_each(|name| create(name).unwrap());
        assert_eq!(create("/d").unwrap_err().kind(), ErrorKind::StorageFull);
        assert_eq!(exist(), 0);
        vfs.remove(Path::new("/a")).unwrap();
        reserve.refill().unwrap();
        assert_eq!(exist(), 1);
    }

    /// Catches: value GC that uses the reserve on a full disk until the log finds no space.
    #[test]
    fn deferrable_writes_leave_half_of_the_reserve_to_the_log() {
        let disk = MemVfs::new();
        disk.set_space(64 << 20); // large enough for the reserve, which is at most 1/32 of the disk
        let reserve = Reserve::open(Arc::new(disk.clone()), PathBuf::from("/RESERVE"), 1 << 20);
        reserve.refill().unwrap();
        disk.set_space(0);
        let is_deferrable_by_path = |_: &Path| false;
        let vfs = ReserveVfs::new(Arc::new(disk), reserve, is_deferrable_by_path);
        let block = [7; 4096];
        let blocks_until_full =
            |file: &dyn File| (0..).take_while(|n| file.write_at(&block, n * 4096).is_ok()).count();
        let create = |name: &str| vfs.create(Path::new(name), IoMode::Buffered).unwrap();
        // 128 blocks are half of the reserve. Only the log can use the other half.
        let values = create("/00000002.seg");
        values.mark_deferrable();
        assert_eq!(blocks_until_full(&*values), 128);
        create("/00000001.seg");
        let reopened = vfs.open(Path::new("/00000001.seg"), IoMode::Buffered).unwrap();
        assert_eq!(blocks_until_full(&*reopened), 128, "a file that was opened again uses the reserve, too");
    }
}
