//! A store with a data directory and value disks, all in memory.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kv_lsm::cold::{ColdOptions, DiskSet, DiskSetOptions, open_disks, waiting};
use kv_lsm::gc::GcOptions;
use kv_lsm::{Environment, Options, StoreError};
use kv_vfs::{FaultVfs, MemVfs, MountVfs, Patience, SystemClock, ThreadExecutor, Vfs};

use crate::snapshot::node::{Node, World, dir, key, value};

pub const KIB: u64 = 1 << 10;
pub const MIB: u64 = 1 << 20;
pub const HOME: u64 = 0xa;
pub const VALUE_BYTES: u64 = 30 * KIB;
/// Deletion delay of all stores.
pub const DELAY_SECONDS: u64 = 600;

/// The file systems of a machine. They outlive its processes.
#[derive(Clone)]
pub struct Machine {
    pub data: MemVfs,
    pub disks: Vec<(MemVfs, FaultVfs)>,
    pub mounts: Arc<MountVfs>,
}

pub fn disk_path(disk: usize) -> PathBuf {
    format!("/disk{disk}").into()
}

/// Returns the value of a key. It cannot be compressed.
pub fn value_of(number: u64) -> Bytes {
    value(2 * number, VALUE_BYTES as usize)
}

fn sized(bytes: u64) -> MemVfs {
    let disk = MemVfs::new();
    disk.set_space(bytes);
    disk
}

impl Machine {
    pub fn new(data_bytes: u64, disk_bytes: &[u64]) -> Self {
        let with_faults = |disk: MemVfs| (disk.clone(), FaultVfs::new(Arc::new(disk)));
        Self::of(sized(data_bytes), disk_bytes.iter().copied().map(sized).map(with_faults).collect())
    }

    /// Returns a machine with so much space that nothing is ever short of it.
    pub fn large(disks: usize) -> Self {
        Self::new(256 * MIB, &vec![256 * MIB; disks])
    }

    pub fn of(data: MemVfs, disks: Vec<(MemVfs, FaultVfs)>) -> Self {
        data.create_dir_all(dir()).unwrap();
        let machine = Self { mounts: Arc::new(MountVfs::new(Arc::new(data.clone()))), data, disks };
        (0..machine.disks.len()).for_each(|disk| machine.mount(disk));
        machine
    }

    pub fn mount(&self, disk: usize) {
        self.mounts.mount(disk_path(disk), Arc::new(self.disks[disk].1.clone()));
    }

    pub fn unmount(&self, disk: usize) {
        self.mounts.unmount(disk_path(disk));
    }

    /// Returns the objects on a disk, by their paths on it.
    pub fn objects_on(&self, disk: usize) -> Vec<PathBuf> {
        let is_object = |path: &PathBuf| path.file_name().unwrap().len() == 32;
        self.disks[disk].0.files().into_iter().filter(is_object).collect()
    }

    pub fn objects(&self) -> Vec<PathBuf> {
        (0..self.disks.len()).flat_map(|disk| self.objects_on(disk)).collect()
    }

    /// Starts a store in simulated time, whose files move at once.
    pub fn start(&self) -> Process {
        self.start_with(|_| {})
    }

    pub fn start_with(&self, change: impl FnOnce(&mut Options)) -> Process {
        self.start_in(World::stepped(self.mounts.clone()), dir(), HOME, change)
    }

    pub fn start_with_threads(&self) -> Process {
        let vfs: Arc<dyn Vfs> = self.mounts.clone();
        let clock = Arc::new(SystemClock::default());
        let environment = Environment { vfs: vfs.clone(), clock, executor: Arc::new(ThreadExecutor) };
        self.start_in(World { vfs, environment, executor: None }, dir(), HOME, |_| {})
    }

    pub fn start_in(
        &self,
        world: World,
        dir: &Path,
        home: u64,
        change: impl FnOnce(&mut Options),
    ) -> Process {
        let defaults = DiskSetOptions::default();
        let set_options = DiskSetOptions {
            data_dir: dir.into(),
            paths: (0..self.disks.len()).map(disk_path).collect(),
            home,
            seed: self.data.operations(),
            threads: if world.executor.is_some() { 0 } else { 2 },
            // With threads, a hanging write must outlast the test.
            absent_after: Duration::from_secs(3_600),
            ..defaults
        };
        let set = open_disks(&world.environment, set_options).unwrap();
        let mut options = Options {
            segment_bytes: 128 * KIB..=128 * KIB,
            group_bytes_max: 64 << 10,
            log_flush_bytes_max: 256 * KIB,
            log_kept_bytes: Some(0),
            tail_cache_bytes: 16 << 10,
            value_cache_bytes: 0,
            recycled_bytes_max: 0,
            manifest_history_age: None,
            gc: GcOptions { reserve_bytes: 64 * KIB, emergency_bytes: 512 * KIB, ..GcOptions::default() },
            cold: ColdOptions {
                disk_percent: 0,
                deletion_delay: Duration::from_secs(DELAY_SECONDS),
                ..ColdOptions::on_disks(set.clone())
            },
            ..Options::default()
        };
        change(&mut options);
        let identity = kv_lsm::StoreIdentity { cluster_id: [7; 16], node_id: 1, incarnation: 3 };
        let store = kv_lsm::Store::open(&world.environment, dir, options, Some(identity)).unwrap();
        store.take_uncommitted().iter().for_each(|entry| _ = store.apply(entry).unwrap());
        Process { node: Node { store }, set, world }
    }
}

/// A running store.
pub struct Process {
    pub node: Node,
    pub set: Arc<DiskSet>,
    pub world: World,
}

impl Process {
    pub fn put(&self, keys: Range<u64>) {
        for number in keys {
            self.node.write(&[(key(number), Some(value_of(number)))]).unwrap();
        }
    }

    pub fn delete(&self, keys: impl Iterator<Item = u64>) {
        self.node.write(&keys.map(|number| (key(number), None)).collect::<Vec<_>>()).unwrap();
    }

    /// Lets simulated time pass.
    pub fn pass(&self, seconds: u64) {
        for _ in 0..seconds {
            self.world.executor.as_ref().unwrap().advance(Duration::from_secs(1));
        }
    }

    /// Writes keys, and waits until their complete files have moved.
    pub fn put_cold(&self, keys: Range<u64>) {
        self.put(keys);
        self.pass(30);
    }

    pub fn get(&self, number: u64) -> Result<Option<Bytes>, StoreError> {
        let found = waiting(Patience::Client, || self.node.store.get(&key(number), None))?;
        Ok(found.map(|found| found.value))
    }

    /// Returns the keys that cannot be read. Checks the values of the others.
    pub fn unreadable(&self, keys: impl Iterator<Item = u64>) -> Vec<u64> {
        let fails = |number: &u64| {
            self.get(*number).inspect(|found| assert!(*found == Some(value_of(*number)))).is_err()
        };
        keys.filter(fails).collect()
    }

    pub fn cold_files(&self) -> Vec<u64> {
        self.node.store.state().cold.files().map(|(file, _)| file).collect()
    }

    /// Closes the store, and releases the disks.
    pub fn close(self) {
        self.node.store.close().unwrap();
    }
}
