//! A machine with a data directory and three value disks, each of which can fail alone.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use kv_lsm::Environment;
use kv_lsm::cold::{DiskSet, DiskSetOptions, DiskState, home_name, open_disks};
use kv_vfs::fault::{Fault, Rule, Times};
use kv_vfs::{
    FaultVfs, ManualClock, MemVfs, MountVfs, OBJECT_PART_BYTES, ObjectError, Objects, OpKind, Patience,
    SteppedExecutor, Vfs, create_dir,
};

pub(super) const HOME: u64 = 0xa1;
pub(super) const DISKS: usize = 3;
pub(super) const PROBE_INTERVAL: Duration = Duration::from_secs(5);
/// Length of most objects. It ends within a block.
pub(super) const BYTES: usize = 10_000;

pub(super) struct DiskMachine {
    pub root: MemVfs,
    pub disks: Vec<MemVfs>,
    /// The same disks, as they are mounted.
    pub faults: Vec<FaultVfs>,
    pub mounts: MountVfs,
    pub executor: SteppedExecutor,
    pub environment: Environment,
}

impl DiskMachine {
    pub(super) fn new() -> Self {
        let root = MemVfs::new();
        create_dir(&root, Path::new("/data")).unwrap();
        Self::of(root, (0..DISKS).map(|_| empty_disk()).collect())
    }

    pub(super) fn of(root: MemVfs, disks: Vec<MemVfs>) -> Self {
        let clock = Arc::new(ManualClock::default());
        let executor = SteppedExecutor::new(clock.clone());
        let mounts = MountVfs::new(Arc::new(root.clone()));
        let environment =
            Environment { vfs: Arc::new(mounts.clone()), clock, executor: Arc::new(executor.clone()) };
        let faults = disks.iter().map(|disk| FaultVfs::new(Arc::new(disk.clone()))).collect();
        let machine = Self { root, disks, faults, mounts, executor, environment };
        (0..DISKS).for_each(|disk| machine.mount(disk, disk));
        machine
    }

    pub(super) fn mount(&self, disk: usize, at: usize) {
        self.mounts.mount(path(at), Arc::new(self.faults[disk].clone()));
    }

    pub(super) fn unmount(&self, at: usize) {
        self.mounts.unmount(path(at));
    }

    pub(super) fn open(&self) -> Arc<DiskSet> {
        self.open_with(options())
    }

    pub(super) fn open_with(&self, options: DiskSetOptions) -> Arc<DiskSet> {
        open_disks(&self.environment, options).unwrap()
    }

    /// Opens the set, and stores the objects `0..count`.
    pub(super) fn filled(&self, count: u128) -> Arc<DiskSet> {
        let set = self.open();
        (0..count).for_each(|object| store(&set, object).unwrap());
        assert!(
            (0..DISKS).all(|disk| self.objects_on(disk).len() >= 2),
            "the seed leaves a disk nearly empty"
        );
        set
    }

    /// Lets one probe of each disk pass.
    pub(super) fn probe(&self) {
        self.executor.advance(PROBE_INTERVAL);
    }

    pub(super) fn objects_on(&self, disk: usize) -> Vec<u128> {
        let files = self.disks[disk].files().into_iter().filter(|file| file.parent() == Some(&home_dir()));
        let names = files.map(|file| file.file_name().unwrap().to_str().unwrap().to_owned());
        names.filter_map(|name| u128::from_str_radix(&name, 16).ok()).collect()
    }

    /// Returns each copy of an object on any disk, ascending.
    pub(super) fn copies(&self) -> Vec<u128> {
        let mut copies: Vec<_> = (0..DISKS).flat_map(|disk| self.objects_on(disk)).collect();
        copies.sort_unstable();
        copies
    }

    pub(super) fn temporary_files(&self) -> Vec<PathBuf> {
        let files = self.disks.iter().flat_map(MemVfs::files);
        files.filter(|file| file.extension().is_some_and(|extension| extension == "tmp")).collect()
    }

    /// Makes an operation on a disk fail with `EIO`, for paths that have this text.
    pub(super) fn fail(&self, disk: usize, op: OpKind, text: &str, nth: u64, times: Times) {
        self.faults[disk].fail(Rule { op, path_contains: text.into(), nth, times, error: Fault::Eio });
    }

    /// Makes all changes of a disk fail, as after a remount for reading only.
    pub(super) fn refuse_writes(&self, disk: usize) {
        for op in [OpKind::Create, OpKind::Write, OpKind::Rename, OpKind::Remove, OpKind::Lock] {
            self.fail(disk, op, "", 1, Times::Forever);
        }
    }

    pub(super) fn recorded(&self) -> Vec<PathBuf> {
        DiskSet::recorded_paths(&self.root, Path::new("/data")).unwrap()
    }

    pub(super) fn has(&self, disk: usize, name: &str) -> bool {
        self.disks[disk].exists(&Path::new("/").join(name)).unwrap()
    }
}

pub(super) fn empty_disk() -> MemVfs {
    let disk = MemVfs::new();
    create_dir(&disk, Path::new("/lost+found")).unwrap();
    disk
}

/// Returns the mount point of a disk, which is also its directory.
pub(super) fn path(disk: usize) -> PathBuf {
    format!("/mnt/d{disk}").into()
}

/// Returns the home as a disk sees it.
pub(super) fn home_dir() -> PathBuf {
    Path::new("/").join(home_name(HOME))
}

pub(super) fn options() -> DiskSetOptions {
    DiskSetOptions {
        data_dir: "/data".into(),
        paths: (0..DISKS).map(path).collect(),
        home: HOME,
        seed: 1,
        threads: 0,
        ..DiskSetOptions::default()
    }
}

/// Returns the options of a set that has only one of the disks.
pub(super) fn only(disk: usize) -> DiskSetOptions {
    DiskSetOptions { paths: vec![path(disk)], ..options() }
}

pub(super) fn name(object: u128) -> String {
    format!("{}/{object:032x}", home_name(HOME))
}

pub(super) fn hold(name: &str) -> String {
    format!("{}/holds/{name}", home_name(HOME))
}

pub(super) fn contents(object: u128, bytes: usize) -> Vec<u8> {
    let pattern: Vec<u8> = (0..251).map(|at| ((at + object) % 251) as u8 + 1).collect();
    pattern.repeat(bytes / 251 + 1)[..bytes].into()
}

pub(super) fn store(set: &DiskSet, object: u128) -> Result<(), ObjectError> {
    store_bytes(set, object, &contents(object, BYTES))
}

pub(super) fn store_bytes(set: &DiskSet, object: u128, bytes: &[u8]) -> Result<(), ObjectError> {
    let mut upload = set.upload_of(&name(object), bytes.len() as u64)?;
    bytes.chunks(OBJECT_PART_BYTES).try_for_each(|part| upload.write_part(part.into()))?;
    upload.finish()
}

pub(super) fn read(set: &DiskSet, object: u128) -> Result<Vec<u8>, ObjectError> {
    set.get(&name(object), 0..u64::MAX, Patience::Client)
}

#[track_caller]
pub(super) fn assert_readable(set: &DiskSet, objects: impl IntoIterator<Item = u128>) {
    for object in objects {
        assert!(read(set, object).unwrap() == contents(object, BYTES), "object {object} has wrong bytes");
    }
}

pub(super) fn states(set: &DiskSet) -> Vec<DiskState> {
    set.disks().iter().map(|disk| disk.state).collect()
}

#[track_caller]
pub(super) fn assert_note(set: &DiskSet, disk: usize, state: DiskState, text: &str) {
    let status = &set.disks()[disk];
    assert!(
        status.state == state && status.note.as_ref().is_some_and(|note| note.contains(text)),
        "{status:?}"
    );
}

#[track_caller]
pub(super) fn assert_refused<T>(result: Result<T, impl ToString>, text: &str) {
    let error = result.err().unwrap().to_string();
    assert!(error.contains(text), "{error}");
}
