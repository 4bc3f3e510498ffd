//! The value disks of one machine, in memory. Each can lose power, vanish, fail and be replaced alone.
//!
//! A disk is in a *bay*, whose mount point is a path of `value_dirs`. So an unmounted disk leaves an empty directory.

mod gate;

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use kv_fixture::rng::TestRng;
use kv_lsm::cold::home_name;
use kv_manifest::names;
use kv_vfs::{MemVfs, MountVfs, OpKind, Survival, Vfs};
use parking_lot::Mutex;

pub use self::gate::DiskCondition;
use self::gate::{BehindGate, CallRecords, DiskGate};
use crate::crash::survivals;

/// Directory with the mount points.
const MOUNTS: &str = "/mnt";
/// Free bytes of a disk that is not full.
const PLENTY: u64 = 1 << 40;

/// Value disks that outlive the processes which use them. Clones share them.
#[derive(Clone)]
pub struct DiskShelf(Arc<Mutex<ShelfState>>);

struct ShelfState {
    bays: Vec<DiskBay>,
    /// File system with the mount points. No process may change it.
    below: MemVfs,
    /// Mounts of the running process.
    mounts: Option<MountVfs>,
    /// Gate of its data directory, if that ends with the process.
    data_gate: Option<Arc<DiskGate>>,
    records: Arc<CallRecords>,
    rng: TestRng,
}

struct DiskBay {
    disk: MemVfs,
    serial: u64,
    is_mounted: bool,
    condition: DiskCondition,
    /// Gate of the running process, while the disk is mounted.
    gate: Option<Arc<DiskGate>>,
}

impl DiskShelf {
    /// Returns so many empty disks, which are mounted. The seed decides what power losses leave.
    #[must_use]
    pub fn new(count: usize, seed: u64) -> Self {
        let mut rng = TestRng(seed);
        let bays = (0..count).map(|_| DiskBay::empty(&mut rng)).collect();
        Self::with(bays, rng)
    }

    fn with(bays: Vec<DiskBay>, rng: TestRng) -> Self {
        let below = MemVfs::new();
        for bay in 0..bays.len() {
            below.create_dir_all(Path::new(&format!("/d{bay}"))).unwrap();
        }
        let records = Arc::default();
        Self(Arc::new(Mutex::new(ShelfState { bays, below, mounts: None, data_gate: None, records, rng })))
    }

    /// Returns the mount point of a bay.
    #[must_use]
    pub fn path(bay: usize) -> PathBuf {
        format!("{MOUNTS}/d{bay}").into()
    }

    /// Returns the numbers of all bays.
    #[must_use]
    pub fn bays(&self) -> std::ops::Range<usize> {
        0..self.0.lock().bays.len()
    }

    /// Returns the mount points of all bays.
    #[must_use]
    pub fn paths(&self) -> Vec<PathBuf> {
        self.bays().map(Self::path).collect()
    }

    /// Returns another number for each call, also after a crash.
    #[must_use]
    pub fn next_seed(&self) -> u64 {
        self.0.lock().rng.below(1 << 31)
    }

    /// Ends the running process, and returns all files of the next one: those of `data`, and the mounted disks.
    #[must_use]
    pub fn start_process(&self, data: Arc<dyn Vfs>) -> Arc<dyn Vfs> {
        self.end_process();
        // With a root of its own, no mount creates a directory in `data`.
        let mounts = MountVfs::new(Arc::new(MemVfs::new()));
        let state = &mut *self.0.lock();
        mounts.mount("/", data);
        mounts.mount(MOUNTS, Arc::new(state.below.clone()));
        state.mounts = Some(mounts.clone());
        (0..state.bays.len()).for_each(|bay| state.connect(bay));
        Arc::new(mounts)
    }

    /// Like [`Self::start_process`], for a process whose workers may still run after its end. It then loses `data`, too.
    #[must_use]
    pub fn start_lasting_process(&self, data: Arc<dyn Vfs>) -> Arc<dyn Vfs> {
        let gate = Arc::new(DiskGate::default());
        let files = self.start_process(Arc::new(BehindGate { inner: data, gate: gate.clone() }));
        self.0.lock().data_gate = Some(gate);
        files
    }

    /// Cuts the running process off from the disks, and releases its locks. Unsynced changes stay.
    pub fn end_process(&self) {
        let state = &mut *self.0.lock();
        state.assert_mount_points_are_empty();
        if let Some(gate) = state.data_gate.take() {
            *gate.condition.lock() = DiskCondition::Dead;
        }
        // The process keeps its mounts, which are dead: it must not take them for empty directories.
        state.mounts = None;
        (0..state.bays.len()).for_each(|bay| state.disconnect(bay, None));
    }

    /// Ends the running process. Each disk loses power, or keeps it, on its own.
    pub fn lose_power(&self) {
        self.end_process();
        let state = &mut *self.0.lock();
        for bay in 0..state.bays.len() {
            let survival = state.survival();
            state.disconnect(bay, survival);
        }
    }

    /// Returns a copy of the disks, as [`Self::lose_power`] would leave them now.
    #[must_use]
    pub fn after_crash(&self) -> Self {
        let copy = {
            let state = &mut *self.0.lock();
            state.assert_mount_points_are_empty();
            let bays =
                state.bays.iter().map(|bay| DiskBay { disk: bay.disk.kill_clone(), gate: None, ..*bay });
            Self::with(bays.collect(), TestRng(state.rng.below(1 << 31)))
        };
        copy.lose_power();
        copy
    }

    /// Calls `observer` before each call of a disk, with true if that changes the disk.
    pub fn observe(&self, observer: impl Fn(bool) + Send + Sync + 'static) {
        *self.0.lock().records.observer.lock() = Some(Arc::new(observer));
    }

    /// Takes a disk away, which may lose its unsynced changes. Its open files fail.
    pub fn unmount(&self, bay: usize) {
        let state = &mut *self.0.lock();
        let survival = state.survival();
        state.disconnect(bay, survival);
        state.bays[bay].is_mounted = false;
    }

    /// Mounts the disk of a bay, unless it is mounted.
    pub fn mount(&self, bay: usize) {
        let state = &mut *self.0.lock();
        state.bays[bay].is_mounted = true;
        state.connect(bay);
    }

    /// Mounts a new, empty disk in place of that in a bay.
    pub fn replace(&self, bay: usize) {
        self.unmount(bay);
        let state = &mut *self.0.lock();
        state.bays[bay] = DiskBay::empty(&mut state.rng);
        state.connect(bay);
    }

    /// Mounts two disks, each at the path of the other.
    pub fn swap(&self, bays: [usize; 2]) {
        bays.into_iter().for_each(|bay| self.unmount(bay));
        self.0.lock().bays.swap(bays[0], bays[1]);
        bays.into_iter().for_each(|bay| self.mount(bay));
    }

    /// Sets the condition of a disk. It lasts over restarts.
    pub fn set_condition(&self, bay: usize, condition: DiskCondition) {
        let bay = &mut self.0.lock().bays[bay];
        bay.condition = condition;
        if let Some(gate) = &bay.gate {
            *gate.condition.lock() = condition;
        }
    }

    /// Leaves only so many bytes free on a disk.
    pub fn fill(&self, bay: usize, free_bytes: u64) {
        self.disk(bay).set_space(free_bytes);
    }

    /// Leaves only so many inodes free on a disk.
    pub fn set_free_files(&self, bay: usize, free_files: u64) {
        self.disk(bay).set_free_files(free_files);
    }

    /// Mounts and repairs all disks, and frees space on them.
    pub fn mend(&self) {
        for bay in self.bays() {
            self.set_condition(bay, DiskCondition::Working);
            self.fill(bay, PLENTY);
            self.mount(bay);
        }
    }

    fn disk(&self, bay: usize) -> MemVfs {
        self.0.lock().bays[bay].disk.clone()
    }

    /// Returns the number of files that processes have created on these disks.
    #[must_use]
    pub fn created_files(&self) -> usize {
        self.0.lock().records.created_files.load(Ordering::Relaxed)
    }

    /// Returns true if a disk has neither a file nor a directory.
    #[must_use]
    pub fn is_blank(&self, bay: usize) -> bool {
        self.disk(bay).list(Path::new("/")).unwrap().is_empty()
    }

    /// Returns the names of the files on a disk, such as `HOME/OBJECT`, without locks.
    #[must_use]
    pub fn names(&self, bay: usize) -> Vec<String> {
        let files = self.disk(bay).files().into_iter().filter(|path| !path.ends_with(names::LOCK));
        files.map(|path| path.to_string_lossy()[1..].to_owned()).collect()
    }

    /// Returns the sorted [`names`](Self::names) of all disks. A name that two disks have occurs twice.
    #[must_use]
    pub fn all_names(&self) -> Vec<String> {
        let mut names: Vec<String> = self.bays().flat_map(|bay| self.names(bay)).collect();
        names.sort();
        names
    }

    /// Returns the numbers of the objects on a disk, in all homes.
    #[must_use]
    pub fn objects(&self, bay: usize) -> Vec<u128> {
        self.names(bay).iter().filter_map(|name| object_number(name)).collect()
    }

    /// Returns the bays, beginning with the one that has the most objects.
    #[must_use]
    pub fn by_objects(&self) -> Vec<usize> {
        let mut bays = Vec::from_iter(self.bays());
        bays.sort_by_cached_key(|bay| std::cmp::Reverse(self.objects(*bay).len()));
        bays
    }

    /// Flips a bit in each copy of a file. Returns false if none has this offset.
    #[must_use]
    pub fn damage(&self, name: &str, offset: u64) -> bool {
        self.bays().filter(|bay| self.disk(*bay).corrupt(Path::new(name), offset, 1).is_ok()).count() > 0
    }

    /// Deletes each copy of a file, as another program would. Returns false if there is none.
    #[must_use]
    pub fn remove(&self, name: &str) -> bool {
        let path = Path::new("/").join(name);
        let remove = |disk: MemVfs| disk.remove(&path).and_then(|()| disk.sync_dir(path.parent().unwrap()));
        self.bays().filter(|bay| remove(self.disk(*bay)).is_ok()).count() > 0
    }

    /// Deletes the files of all homes but this one.
    pub fn keep_only_home(&self, home: u64) {
        for name in self.all_names().iter().filter(|name| !name.starts_with(&home_name(home))) {
            _ = self.remove(name);
        }
    }
}

/// Returns the number of the object with the name `HOME/OBJECT`.
#[must_use]
pub fn object_number(name: &str) -> Option<u128> {
    let (_, object) = name.split_once('/')?;
    u128::from_str_radix(object, 16).ok()
}

impl fmt::Debug for DiskShelf {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.bays().map(|bay| self.names(bay))).finish()
    }
}

impl ShelfState {
    /// Lets the running process use a disk, if that is mounted.
    fn connect(&mut self, number: usize) {
        let bay = &mut self.bays[number];
        let Some(mounts) = self.mounts.as_ref().filter(|_| bay.is_mounted && bay.gate.is_none()) else {
            return;
        };
        let condition = Mutex::new(bay.condition);
        let gate = Arc::new(DiskGate { condition, records: self.records.clone(), born_ns: Some(bay.serial) });
        let inner: Arc<dyn Vfs> = Arc::new(bay.disk.clone());
        mounts.mount(DiskShelf::path(number), Arc::new(BehindGate { inner, gate: gate.clone() }));
        bay.gate = Some(gate);
    }

    /// Takes a disk from the running process. `survival`: `None` if the disk keeps its power.
    fn disconnect(&mut self, number: usize, survival: Option<Survival>) {
        let bay = &mut self.bays[number];
        if let Some(gate) = bay.gate.take() {
            *gate.condition.lock() = DiskCondition::Dead;
            // The copy has no locks.
            bay.disk = bay.disk.kill_clone();
        }
        if let Some(survival) = survival {
            bay.disk = bay.disk.crash_clone(&survival);
        }
        if let Some(mounts) = &self.mounts {
            mounts.unmount(DiskShelf::path(number));
        }
    }

    /// Chooses the fate of one disk in a crash. A missing sync shows best if one disk loses all, and another one nothing.
    fn survival(&mut self) -> Option<Survival> {
        match self.rng.below(4) {
            0 => None,
            1 => Some(Survival::Synced),
            _ => {
                let models = survivals(self.rng.below(1 << 30));
                Some(self.rng.pick(&models))
            }
        }
    }

    fn assert_mount_points_are_empty(&self) {
        let mut changes = self.below.log().split_off(self.bays.len());
        // A new home syncs the name of its mount point, too. That changes nothing.
        changes.retain(|op| op.kind != OpKind::SyncDir);
        assert!(changes.is_empty(), "a process has written below an empty mount point: {changes:?}");
    }
}

impl DiskBay {
    fn empty(rng: &mut TestRng) -> Self {
        let serial = rng.below(1 << 31);
        Self { disk: MemVfs::new(), serial, is_mounted: true, condition: DiskCondition::Working, gate: None }
    }
}
