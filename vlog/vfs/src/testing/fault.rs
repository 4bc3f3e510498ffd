//! File system that injects faults into the operations of another one.

use std::collections::BTreeMap;
use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use rustix::io::Errno;

use crate::BLOCK;
use crate::file::{
    DirEntry, DirLock, File, FileIdentity, FileSystem, IoMode, LockError, Space, Vfs, in_context,
};
use crate::forward;

/// The kinds of operation of [`Vfs`](crate::Vfs) and [`File`](crate::File).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum OpKind {
    /// `create`.
    Create,
    /// `open` and `open_read`.
    Open,
    /// `read_at`.
    Read,
    /// `write_at` and `write_vectored_at`.
    Write,
    /// `sync_data`.
    Sync,
    /// `set_len`.
    SetLen,
    /// `preallocate`.
    Preallocate,
    /// `len`.
    Len,
    /// `rename`.
    Rename,
    /// `remove`.
    Remove,
    /// `hard_link`.
    Link,
    /// `create_dir_all`; once for each directory that it creates.
    CreateDir,
    /// `list`.
    List,
    /// `exists`, `permissions`, `link_count`, `identity` and `same_file_system`.
    Stat,
    /// `sync_dir`.
    SyncDir,
    /// `lock` and `lock_to_read`.
    Lock,
    /// `space`.
    Space,
}

impl OpKind {
    /// Returns true if the operation changes the disk, or what survives a power loss. `Lock` returns false,
    /// because the writes that it causes are operations of their own.
    #[must_use]
    pub fn mutates(self) -> bool {
        match self {
            Self::Create
            | Self::Write
            | Self::Sync
            | Self::SetLen
            | Self::Preallocate
            | Self::Rename
            | Self::Remove
            | Self::Link
            | Self::CreateDir
            | Self::SyncDir => true,
            Self::Open | Self::Read | Self::Len | Self::List | Self::Stat | Self::Lock | Self::Space => false,
        }
    }
}

/// Rule that makes some operations fail.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rule {
    /// The kind of operation.
    pub op: OpKind,
    /// Text in the path: the rule applies to files and directories whose path contains it. An empty text
    /// selects every path. For a rename or link, either path counts. For an open file, the path by which it
    /// was opened counts, even if it was renamed.
    pub path_contains: String,
    /// The first such operation that fails, counted from 1 since the rule was set (0 is taken as 1).
    pub nth: u64,
    /// Once, or also for later operations.
    pub times: Times,
    /// Kind of failure.
    pub error: Fault,
}

/// Number of times that a rule applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Times {
    /// Only the `nth` operation.
    Once,
    /// The `nth` and all later operations.
    Forever,
}

/// Kind of failure. The operation has no effect, except for a short write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// `EIO`: the device failed.
    Eio,
    /// `ENOSPC` (`StorageFull`): the disk is full.
    Enospc,
    /// The first bytes are written (with direct I/O whole blocks of them), then the write fails with
    /// `WriteZero`. Operations other than writes fail with `EIO`.
    ShortWrite {
        /// Number of bytes that are written. A shorter write is done in full, and still fails.
        bytes: usize,
    },
}

impl Fault {
    fn error(self) -> io::Error {
        match self {
            Self::Eio => io::Error::from_raw_os_error(Errno::IO.raw_os_error()),
            Self::Enospc => io::Error::from_raw_os_error(Errno::NOSPC.raw_os_error()),
            Self::ShortWrite { .. } => io::Error::new(io::ErrorKind::WriteZero, "only a part was written"),
        }
    }
}

/// Passes every operation on to another file system, except for those that a [`Rule`] makes fail. Clones
/// share the rules. New rules also apply to files that are already open.
///
/// ```
/// use std::path::Path;
/// use std::sync::Arc;
/// use kv_vfs::fault::{Fault, FaultVfs, Rule, Times};
/// use kv_vfs::{IoMode, MemVfs, OpKind, Vfs};
///
/// let vfs = FaultVfs::new(Arc::new(MemVfs::new()));
/// let file = vfs.create(Path::new("/a.seg"), IoMode::Buffered)?;
/// vfs.fail(Rule {
///     op: OpKind::Sync,
///     path_contains: ".seg".into(),
///     nth: 2,
///     times: Times::Forever,
///     error: Fault::Eio,
/// });
/// file.sync_data()?;
/// assert!(file.sync_data().is_err());
/// # Ok::<(), std::io::Error>(())
/// ```
#[derive(Clone, Debug)]
pub struct FaultVfs {
    inner: Arc<dyn Vfs>,
    faults: Arc<Faults>,
}

#[derive(Default)]
struct Faults {
    state: Mutex<State>,
    observer: Mutex<Option<Observer>>,
}

/// Function that is called before each operation. Gets its kind, and its number among the operations of this
/// kind, from 1.
type Observer = Arc<dyn Fn(OpKind, u64) + Send + Sync>;

impl std::fmt::Debug for Faults {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Faults").field("state", &self.state).finish_non_exhaustive()
    }
}

#[derive(Debug, Default)]
struct State {
    /// Each rule, with the number of operations that it has matched.
    rules: Vec<(Rule, u64)>,
    counts: BTreeMap<OpKind, u64>,
    failed: u64,
    barriers: Vec<Arc<Barrier>>,
    /// Delays of syncs, each for paths that contain a text.
    delays: Vec<(String, Duration)>,
    /// Limit of the free space that is reported.
    available_max: Option<u64>,
    /// Error of each hard link.
    link_error: Option<io::ErrorKind>,
    /// See [`FaultVfs::renumber_files`].
    numbers: Option<Numbers>,
}

/// Inodes of a file system that numbers names instead of files.
#[derive(Debug, Default)]
struct Numbers {
    by_name: BTreeMap<PathBuf, u64>,
    last: u64,
}

impl Numbers {
    fn of(&mut self, path: &Path) -> u64 {
        *self.by_name.entry(path.into()).or_insert_with(|| {
            self.last += 1;
            self.last
        })
    }
}

impl FaultVfs {
    /// Wraps a file system; no operation fails yet.
    pub fn new(inner: Arc<dyn Vfs>) -> Self {
        Self { inner, faults: Arc::default() }
    }

    /// Adds a rule. If several rules apply to an operation, the one that was added first decides. But all of
    /// them count the operation.
    pub fn fail(&self, rule: Rule) {
        self.faults.state.lock().rules.push((rule, 0));
    }

    /// Sets a function that is called before each operation, on the thread of the operation, even if a rule
    /// then makes the operation fail. It gets the kind of the operation, and its number among all operations
    /// of this kind. A rule can use this number as its [`Rule::nth`] if it selects every path and is added
    /// before the first operation.
    pub fn observe(&self, observer: impl Fn(OpKind, u64) + Send + Sync + 'static) {
        *self.faults.observer.lock() = Some(Arc::new(observer));
    }

    /// Removes all rules. Keeps the counts, and does not release blocked syncs.
    pub fn clear(&self) {
        self.faults.state.lock().rules.clear();
    }

    /// Returns the number of operations of this kind so far, failed ones included.
    #[must_use]
    pub fn count(&self, op: OpKind) -> u64 {
        self.faults.state.lock().counts.get(&op).copied().unwrap_or(0)
    }

    /// Returns the number of operations that failed because of a rule.
    #[must_use]
    pub fn failed(&self) -> u64 {
        self.faults.state.lock().failed
    }

    /// Blocks each later `sync_data` of files whose path contains `path_contains`, until the returned handle
    /// is released or dropped.
    ///
    /// Do not use this with a `SteppedExecutor`: it runs all workers on one thread, which would block for
    /// ever.
    #[must_use = "dropping the handle lets the syncs go on"]
    pub fn block_sync(&self, path_contains: &str) -> BlockedSync {
        let barrier = Arc::new(Barrier { path_contains: path_contains.into(), ..Barrier::default() });
        self.faults.state.lock().barriers.push(barrier.clone());
        BlockedSync { barrier, faults: self.faults.clone() }
    }

    /// Makes each later `sync_data` of files whose path contains `path_contains` longer by `delay`, like a
    /// slow disk. Zero ends this.
    pub fn delay_sync(&self, path_contains: &str, delay: Duration) {
        let delays = &mut self.faults.state.lock().delays;
        delays.retain(|(part, _)| part != path_contains);
        if !delay.is_zero() {
            delays.push((path_contains.into(), delay));
        }
    }

    /// Makes [`Vfs::space`] report at most this number of free bytes. `None` ends this.
    pub fn limit_space(&self, available_max: Option<u64>) {
        self.faults.state.lock().available_max = available_max;
    }

    /// Makes each hard link fail with this kind of error, such as `CrossesDevices` between two mounts. `None` ends
    /// this.
    pub fn refuse_links(&self, error: Option<io::ErrorKind>) {
        self.faults.state.lock().link_error = error;
    }

    /// Makes this a file system without creation times that gives each name a number when it is first used, as
    /// many file systems with FUSE do. So the names of one file have different inodes. Each further call mounts the
    /// file system again, which changes all inodes.
    pub fn renumber_files(&self) {
        self.faults.state.lock().numbers.get_or_insert_default().by_name.clear();
    }

    fn wrap(&self, file: io::Result<Arc<dyn File>>) -> io::Result<Arc<dyn File>> {
        Ok(Arc::new(FaultFile { inner: file?, faults: self.faults.clone() }))
    }
}

impl Faults {
    /// Counts the operation, and calls the observer. Returns the fault if the operation must fail.
    fn fault_for(&self, op: OpKind, paths: &[&Path]) -> Option<Fault> {
        let (fault, number) = self.count_and_match(op, paths);
        let observer = self.observer.lock().clone();
        if let Some(observer) = observer {
            observer(op, number);
        }
        fault
    }

    /// Counts the operation. Returns its fault, if it must fail, and its number among the operations of its
    /// kind.
    fn count_and_match(&self, op: OpKind, paths: &[&Path]) -> (Option<Fault>, u64) {
        let state = &mut *self.state.lock();
        let count = state.counts.entry(op).or_insert(0);
        *count += 1;
        let (mut fault, number) = (None, *count);
        for (rule, matched) in &mut state.rules {
            let contains = |path: &&Path| path.to_string_lossy().contains(&rule.path_contains);
            if rule.op != op || !paths.iter().any(contains) {
                continue;
            }
            *matched += 1;
            let first = rule.nth.max(1);
            if *matched == first || (rule.times == Times::Forever && *matched > first) {
                fault = fault.or(Some(rule.error));
            }
        }
        state.failed += u64::from(fault.is_some());
        (fault, number)
    }

    /// Counts the operation, and fails if a rule makes it fail. The error calls the operation `name`.
    fn check(&self, op: OpKind, name: &str, path: &Path) -> io::Result<()> {
        self.check_all(op, name, &[path])
    }

    /// Like [`Faults::check`], for an operation with several paths. The error names the last one.
    fn check_all(&self, op: OpKind, name: &str, paths: &[&Path]) -> io::Result<()> {
        let fault = match self.fault_for(op, paths) {
            None => return Ok(()),
            Some(Fault::ShortWrite { .. }) => Fault::Eio,
            Some(fault) => fault,
        };
        Err(in_context(name, paths.last().copied().unwrap_or(Path::new("")), fault.error()))
    }

    /// Delays a sync of the file `path` if [`FaultVfs::delay_sync`] or [`FaultVfs::block_sync`] applies to
    /// it.
    fn delay_or_block_sync(&self, path: &Path) {
        let (barriers, delay) = {
            let state = self.state.lock();
            let delays = state.delays.iter().filter(|(part, _)| path.to_string_lossy().contains(part));
            (state.barriers.clone(), delays.map(|(_, delay)| *delay).sum::<Duration>())
        };
        if !delay.is_zero() {
            std::thread::sleep(delay);
        }
        for barrier in barriers {
            if path.to_string_lossy().contains(&barrier.path_contains) {
                barrier.wait();
            }
        }
    }
}

/// Blocks syncs of files whose path contains a text, until it is released (see [`FaultVfs::block_sync`]).
#[derive(Debug, Default)]
struct Barrier {
    path_contains: String,
    state: Mutex<BarrierState>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct BarrierState {
    waiting: usize,
    released: bool,
}

impl Barrier {
    fn wait(&self) {
        let mut state = self.state.lock();
        state.waiting += 1;
        self.changed.notify_all();
        while !state.released {
            self.changed.wait(&mut state);
        }
        state.waiting -= 1;
    }
}

/// Syncs that [`FaultVfs::block_sync`] blocks; dropping it releases them.
#[derive(Debug)]
pub struct BlockedSync {
    barrier: Arc<Barrier>,
    faults: Arc<Faults>,
}

impl BlockedSync {
    /// Returns the number of syncs that are blocked now.
    #[must_use]
    pub fn waiting(&self) -> usize {
        self.barrier.state.lock().waiting
    }

    /// Blocks the thread until at least one sync is blocked here.
    ///
    /// # Panics
    /// If that takes minutes.
    pub fn wait_until_blocked(&self) {
        let mut state = self.barrier.state.lock();
        self.barrier.changed.wait_while_for(&mut state, |state| state.waiting == 0, super::WAIT_MAX);
        assert!(state.waiting > 0, "no sync has come");
    }

    /// Drops the handle, which unblocks the blocked syncs, and all later ones.
    pub fn release(self) {}
}

impl Drop for BlockedSync {
    fn drop(&mut self) {
        self.faults.state.lock().barriers.retain(|barrier| !Arc::ptr_eq(barrier, &self.barrier));
        self.barrier.state.lock().released = true;
        self.barrier.changed.notify_all();
    }
}

impl Vfs for FaultVfs {
    forward!(remove_dir resolve file_system device free_files modified_ms);

    fn create(&self, path: &Path, mode: IoMode) -> io::Result<Arc<dyn File>> {
        self.faults.check(OpKind::Create, "create", path)?;
        self.wrap(self.inner.create(path, mode))
    }

    fn open(&self, path: &Path, mode: IoMode) -> io::Result<Arc<dyn File>> {
        self.faults.check(OpKind::Open, "open", path)?;
        self.wrap(self.inner.open(path, mode))
    }

    fn open_read(&self, path: &Path, mode: IoMode) -> io::Result<Arc<dyn File>> {
        self.faults.check(OpKind::Open, "open", path)?;
        self.wrap(self.inner.open_read(path, mode))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let name = format!("rename {} to", from.display());
        self.faults.check_all(OpKind::Rename, &name, &[from, to])?;
        self.inner.rename(from, to)?;
        if let Some(numbers) = &mut self.faults.state.lock().numbers {
            let number = numbers.of(from);
            numbers.by_name.remove(from);
            numbers.by_name.insert(to.into(), number);
        }
        Ok(())
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.faults.check(OpKind::Remove, "remove", path)?;
        self.inner.remove(path)
    }

    fn hard_link(&self, from: &Path, to: &Path) -> io::Result<()> {
        let name = format!("link {} to", from.display());
        self.faults.check_all(OpKind::Link, &name, &[from, to])?;
        if let Some(error) = self.faults.state.lock().link_error {
            return Err(in_context(&name, to, error.into()));
        }
        self.inner.hard_link(from, to)
    }

    fn link_count(&self, path: &Path) -> io::Result<u64> {
        self.faults.check(OpKind::Stat, "stat", path)?;
        self.inner.link_count(path)
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        self.faults.check(OpKind::CreateDir, "create directory", path)?;
        self.inner.create_dir_all(path)
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<DirEntry>> {
        self.faults.check(OpKind::List, "list", dir)?;
        self.inner.list(dir)
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        self.faults.check(OpKind::Stat, "stat", path)?;
        self.inner.exists(path)
    }

    fn permissions(&self, path: &Path) -> io::Result<u32> {
        self.faults.check(OpKind::Stat, "stat", path)?;
        self.inner.permissions(path)
    }

    fn identity(&self, path: &Path) -> io::Result<FileIdentity> {
        self.faults.check(OpKind::Stat, "stat", path)?;
        let identity = self.inner.identity(path)?;
        Ok(match &mut self.faults.state.lock().numbers {
            Some(numbers) => FileIdentity { inode: Some(numbers.of(path)), born_ns: None },
            None => identity,
        })
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        self.faults.check(OpKind::SyncDir, "sync directory", dir)?;
        self.inner.sync_dir(dir)
    }

    fn lock(&self, path: &Path, holder: &str) -> Result<Box<dyn DirLock>, LockError> {
        self.faults.check(OpKind::Lock, "lock", path)?;
        self.inner.lock(path, holder)
    }

    fn lock_to_read(&self, path: &Path, holder: &str) -> Result<Option<Box<dyn DirLock>>, LockError> {
        self.faults.check(OpKind::Lock, "lock", path)?;
        self.inner.lock_to_read(path, holder)
    }

    fn space(&self, dir: &Path) -> io::Result<Space> {
        self.faults.check(OpKind::Space, "statvfs", dir)?;
        let Space { available, total } = self.inner.space(dir)?;
        let available_max = self.faults.state.lock().available_max;
        Ok(Space { available: available_max.map_or(available, |max| available.min(max)), total })
    }

    fn same_file_system(&self, a: &Path, b: &Path) -> io::Result<bool> {
        self.faults.check_all(OpKind::Stat, "stat", &[a, b])?;
        self.inner.same_file_system(a, b)
    }
}

#[derive(Debug)]
struct FaultFile {
    inner: Arc<dyn File>,
    faults: Arc<Faults>,
}

impl FaultFile {
    fn check(&self, op: OpKind, name: &str) -> io::Result<()> {
        self.faults.check(op, name, self.path())
    }

    /// Calls `write_all`, which writes `bufs`. But if a rule applies, writes only as many bytes as the rule
    /// allows, and fails.
    fn write(
        &self,
        bufs: &[IoSlice<'_>],
        offset: u64,
        write_all: impl FnOnce() -> io::Result<()>,
    ) -> io::Result<()> {
        let Some(fault) = self.faults.fault_for(OpKind::Write, &[self.path()]) else { return write_all() };
        if let Fault::ShortWrite { bytes } = fault {
            let bytes = if self.is_direct() { bytes / BLOCK * BLOCK } else { bytes };
            let (mut offset, mut left) = (offset, bytes);
            for buf in bufs {
                let part = buf.get(..left.min(buf.len())).unwrap_or_default();
                if !part.is_empty() {
                    self.inner.write_at(part, offset)?;
                }
                offset += part.len() as u64;
                left -= part.len();
            }
        }
        Err(in_context("write", self.path(), fault.error()))
    }
}

impl File for FaultFile {
    forward!(mark_deferrable touch_page prefetch is_direct path);

    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        self.check(OpKind::Read, "read")?;
        self.inner.read_at(buf, offset)
    }

    fn write_at(&self, buf: &[u8], offset: u64) -> io::Result<()> {
        self.write(&[IoSlice::new(buf)], offset, || self.inner.write_at(buf, offset))
    }

    fn write_vectored_at(&self, bufs: &[IoSlice<'_>], offset: u64) -> io::Result<()> {
        self.write(bufs, offset, || self.inner.write_vectored_at(bufs, offset))
    }

    fn sync_data(&self) -> io::Result<()> {
        self.faults.delay_or_block_sync(self.path());
        self.check(OpKind::Sync, "sync")?;
        self.inner.sync_data()
    }

    fn len(&self) -> io::Result<u64> {
        self.check(OpKind::Len, "stat")?;
        self.inner.len()
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.check(OpKind::SetLen, "set length of")?;
        self.inner.set_len(len)
    }

    fn preallocate(&self, len: u64) -> io::Result<()> {
        self.check(OpKind::Preallocate, "preallocate")?;
        self.inner.preallocate(len)
    }
}

#[cfg(test)]
#[path = "fault_tests.rs"]
mod tests;
