//! Values are read by several threads in parallel, within the limits for reading ahead.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use kv_lsm::{Db, Environment, IterOptions, Options};
use kv_vfs::{DirEntry, DirLock, File, IoMode, LockError, MemVfs, Space, SystemClock, ThreadExecutor, Vfs};
use parking_lot::{Condvar, Mutex};

use super::world::{fill, small};

/// Makes reads of segments wait until a required number of them run in parallel.
#[derive(Debug, Default)]
struct Barrier {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct State {
    /// Number of parallel reads for which each read waits; 0: reads do not wait.
    required: usize,
    /// Number of reads that run now.
    under_way: usize,
    /// Highest value of `under_way` so far.
    most: usize,
}

impl Barrier {
    /// Makes reads wait from now on until `count` of them have run in parallel.
    fn require(&self, count: usize) {
        *self.state.lock() = State { required: count, ..State::default() };
    }

    /// Waits before a read of this file.
    fn wait(&self, path: &Path) {
        let mut state = self.state.lock();
        if state.required == 0 || path.extension().is_none_or(|extension| extension != "seg") {
            return;
        }
        state.under_way += 1;
        state.most = state.most.max(state.under_way);
        self.changed.notify_all();
        // Ends after a time limit, so that the test fails instead of hanging if too few reads run.
        self.changed.wait_while_for(&mut state, |state| state.most < state.required, Duration::from_secs(20));
        state.under_way -= 1;
    }
}

#[derive(Debug)]
struct BarrierVfs {
    disk: MemVfs,
    barrier: Arc<Barrier>,
}

#[derive(Debug)]
struct BarrierFile {
    file: Arc<dyn File>,
    barrier: Arc<Barrier>,
}

impl BarrierVfs {
    fn wrap(&self, file: io::Result<Arc<dyn File>>) -> io::Result<Arc<dyn File>> {
        Ok(Arc::new(BarrierFile { file: file?, barrier: self.barrier.clone() }))
    }
}

impl Vfs for BarrierVfs {
    fn create(&self, path: &Path, mode: IoMode) -> io::Result<Arc<dyn File>> {
        self.wrap(self.disk.create(path, mode))
    }
    fn open(&self, path: &Path, mode: IoMode) -> io::Result<Arc<dyn File>> {
        self.wrap(self.disk.open(path, mode))
    }
    fn open_read(&self, path: &Path, mode: IoMode) -> io::Result<Arc<dyn File>> {
        self.wrap(self.disk.open_read(path, mode))
    }
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.disk.rename(from, to)
    }
    fn remove(&self, path: &Path) -> io::Result<()> {
        self.disk.remove(path)
    }
    fn hard_link(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.disk.hard_link(from, to)
    }
    fn link_count(&self, path: &Path) -> io::Result<u64> {
        self.disk.link_count(path)
    }
    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        self.disk.create_dir_all(path)
    }
    fn list(&self, dir: &Path) -> io::Result<Vec<DirEntry>> {
        self.disk.list(dir)
    }
    fn exists(&self, path: &Path) -> io::Result<bool> {
        self.disk.exists(path)
    }
    fn permissions(&self, path: &Path) -> io::Result<u32> {
        self.disk.permissions(path)
    }
    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        self.disk.sync_dir(dir)
    }
    fn lock(&self, path: &Path, holder: &str) -> Result<Box<dyn DirLock>, LockError> {
        self.disk.lock(path, holder)
    }
    fn space(&self, dir: &Path) -> io::Result<Space> {
        self.disk.space(dir)
    }
}

impl File for BarrierFile {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        // Reads that must not wait fail here, because a disk in memory has no page cache.
        if !kv_vfs::refuses_to_wait() {
            self.barrier.wait(self.file.path());
        }
        self.file.read_at(buf, offset)
    }
    fn write_at(&self, buf: &[u8], offset: u64) -> io::Result<()> {
        self.file.write_at(buf, offset)
    }
    fn write_vectored_at(&self, bufs: &[io::IoSlice<'_>], offset: u64) -> io::Result<()> {
        self.file.write_vectored_at(bufs, offset)
    }
    fn sync_data(&self) -> io::Result<()> {
        self.file.sync_data()
    }
    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }
    fn set_len(&self, len: u64) -> io::Result<()> {
        self.file.set_len(len)
    }
    fn preallocate(&self, len: u64) -> io::Result<()> {
        self.file.preallocate(len)
    }
    fn is_direct(&self) -> bool {
        self.file.is_direct()
    }
    fn path(&self) -> &Path {
        self.file.path()
    }
}

#[test]
fn values_are_read_by_several_threads_in_parallel() {
    let barrier = Arc::new(Barrier::default());
    let vfs = Arc::new(BarrierVfs { disk: MemVfs::new(), barrier: barrier.clone() });
    let environment =
        Environment { vfs, clock: Arc::new(SystemClock::default()), executor: Arc::new(ThreadExecutor) };
    let options = Options { read_threads: 3, ..small() };
    let db = Db::open_in(&environment, Path::new("/above/data"), options).unwrap();
    let expected = fill(&db, 60);
    db.flush().unwrap();

    // One read on each of the three threads. The caller may do another one, or wait.
    barrier.require(3);
    let keys: Vec<_> = expected.keys().collect();
    let found = db.multi_get(&keys).unwrap();
    assert!(found.into_iter().map(|found| found.unwrap().value).eq(expected.values().cloned()));
    assert!(barrier.state.lock().most >= 3);

    barrier.require(3);
    let iter = db.iter(IterOptions { read_ahead: 20, ..IterOptions::default() });
    assert!(
        iter.entries()
            .map(|entry| entry.unwrap())
            .map(|(key, found)| (key, found.value))
            .eq(expected.clone())
    );
    assert!(barrier.state.lock().most >= 3);

    // With a limit of one byte for reading ahead, only one value is read at a time.
    barrier.require(1);
    let iter = db.iter(IterOptions { read_ahead: 20, read_ahead_bytes: 1, ..IterOptions::default() });
    assert!(iter.entries().map(|entry| entry.unwrap()).map(|(key, found)| (key, found.value)).eq(expected));
    assert_eq!(barrier.state.lock().most, 1);
    db.close().unwrap();
}
