//! A file system behind a gate, which can fail all its calls, also those of files that are already open.

use std::fmt;
use std::io::{self, ErrorKind, IoSlice};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use kv_vfs::{DirEntry, DirLock, File, FileIdentity, FileSystem, IoMode, LockError, Space, Vfs, forward};
use parking_lot::Mutex;
use rustix::io::Errno;

/// Condition of a disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DiskCondition {
    /// All calls work.
    #[default]
    Working,
    /// Syncs fail with `EIO`.
    FailsSyncs,
    /// All changes fail with `EIO`.
    FailsWrites,
    /// All calls time out. They do so at once, because a wait would stop the only thread.
    Hangs,
    /// All calls fail with `EIO`.
    Dead,
}

/// Kind of a call.
#[derive(Clone, Copy, PartialEq, Eq)]
enum GateCall {
    Read,
    Write,
    Sync,
}

/// Function that is called before each call that may succeed. Gets true if the call changes the disk.
type CallObserver = Arc<dyn Fn(bool) + Send + Sync>;

/// Receivers of the calls that pass the gates of one shelf.
#[derive(Default)]
pub(super) struct CallRecords {
    pub observer: Mutex<Option<CallObserver>>,
    pub created_files: AtomicUsize,
}

/// Decides which calls pass.
#[derive(Default)]
pub(super) struct DiskGate {
    pub condition: Mutex<DiskCondition>,
    pub records: Arc<CallRecords>,
    /// Creation time of all files, which tells disks apart.
    pub born_ns: Option<u64>,
}

impl DiskGate {
    fn pass(&self, kind: GateCall) -> io::Result<()> {
        let condition = *self.condition.lock();
        match (condition, kind) {
            (DiskCondition::Hangs, _) => return Err(ErrorKind::TimedOut.into()),
            (DiskCondition::Dead, _)
            | (DiskCondition::FailsWrites, GateCall::Write | GateCall::Sync)
            | (DiskCondition::FailsSyncs, GateCall::Sync) => return Err(Errno::IO.into()),
            _ => {}
        }
        let observer = self.records.observer.lock().clone();
        if let Some(observer) = observer {
            observer(kind != GateCall::Read);
        }
        Ok(())
    }
}

impl fmt::Debug for DiskGate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("DiskGate").field(&self.condition).finish()
    }
}

/// A file system or a file behind a gate.
#[derive(Debug)]
pub(super) struct BehindGate<T: ?Sized> {
    pub inner: Arc<T>,
    pub gate: Arc<DiskGate>,
}

/// Defines methods that pass the gate, and then call the same method of `self.inner`.
macro_rules! gated {
    ($($kind:ident $name:ident($($arg:ident: $type:ty),*) -> $result:ty;)+) => {$(
        fn $name(&self, $($arg: $type),*) -> $result {
            self.gate.pass(GateCall::$kind)?;
            self.inner.$name($($arg),*)
        }
    )+};
}

impl BehindGate<dyn Vfs> {
    fn wrap(&self, inner: Arc<dyn File>) -> Arc<dyn File> {
        Arc::new(BehindGate { inner, gate: self.gate.clone() })
    }
}

impl Vfs for BehindGate<dyn Vfs> {
    fn create(&self, path: &Path, mode: IoMode) -> io::Result<Arc<dyn File>> {
        self.gate.pass(GateCall::Write)?;
        self.gate.records.created_files.fetch_add(1, Ordering::Relaxed);
        Ok(self.wrap(self.inner.create(path, mode)?))
    }

    fn open(&self, path: &Path, mode: IoMode) -> io::Result<Arc<dyn File>> {
        self.gate.pass(GateCall::Read)?;
        Ok(self.wrap(self.inner.open(path, mode)?))
    }

    fn open_read(&self, path: &Path, mode: IoMode) -> io::Result<Arc<dyn File>> {
        self.gate.pass(GateCall::Read)?;
        Ok(self.wrap(self.inner.open_read(path, mode)?))
    }

    fn identity(&self, path: &Path) -> io::Result<FileIdentity> {
        self.gate.pass(GateCall::Read)?;
        let identity = self.inner.identity(path)?;
        Ok(FileIdentity { born_ns: self.gate.born_ns.or(identity.born_ns), ..identity })
    }

    gated! {
        Write rename(from: &Path, to: &Path) -> io::Result<()>;
        Write remove(path: &Path) -> io::Result<()>;
        Write remove_dir(path: &Path) -> io::Result<()>;
        Write hard_link(from: &Path, to: &Path) -> io::Result<()>;
        Write create_dir_all(path: &Path) -> io::Result<()>;
        Write lock(path: &Path, holder: &str) -> Result<Box<dyn DirLock>, LockError>;
        Sync sync_dir(dir: &Path) -> io::Result<()>;
        Read link_count(path: &Path) -> io::Result<u64>;
        Read list(dir: &Path) -> io::Result<Vec<DirEntry>>;
        Read exists(path: &Path) -> io::Result<bool>;
        Read permissions(path: &Path) -> io::Result<u32>;
        Read space(dir: &Path) -> io::Result<Space>;
    }

    forward!(modified_ms free_files device file_system);
}

impl File for BehindGate<dyn File> {
    gated! {
        Read read_at(buf: &mut [u8], offset: u64) -> io::Result<usize>;
        Read len() -> io::Result<u64>;
        Write write_at(buf: &[u8], offset: u64) -> io::Result<()>;
        Write write_vectored_at(bufs: &[IoSlice<'_>], offset: u64) -> io::Result<()>;
        Write set_len(len: u64) -> io::Result<()>;
        Write preallocate(len: u64) -> io::Result<()>;
        Sync sync_data() -> io::Result<()>;
    }

    forward!(mark_deferrable touch_page is_direct path);
}
