//! A set on the real file system, with real threads.

use std::path::Path;
use std::sync::Arc;

use kv_lsm::Environment;
use kv_lsm::cold::{DiskSet, DiskSetOptions, DiskState, open_disks};
use kv_testkit::wait;
use kv_vfs::{
    FaultVfs, IoMode, ManualClock, Objects, OpKind, Patience, RealVfs, ThreadExecutor, Vfs, without_waiting,
};

use super::world::*;

/// Opens a set with two directories. Its clock stands still, so a busy machine stalls no disk.
fn open(vfs: Arc<dyn Vfs>, dir: &Path) -> Arc<DiskSet> {
    let paths = vec![dir.join("a"), dir.join("b")];
    paths.iter().for_each(|path| RealVfs.create_dir_all(path).unwrap());
    let environment =
        Environment { vfs, clock: Arc::new(ManualClock::default()), executor: Arc::new(ThreadExecutor) };
    open_disks(&environment, DiskSetOptions { data_dir: dir.into(), paths, threads: 4, ..options() }).unwrap()
}

/// Catches: unaligned direct I/O; a cached read that needs a thread; an uncached one that waits; a lock that stays.
#[test]
fn objects_move_by_direct_io_and_are_read_from_the_page_cache() {
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let set = open(Arc::new(RealVfs), dir.path());
    let long = contents(99, (9 << 20) + 5);
    store_bytes(&set, 99, &long).unwrap();
    (0..8).for_each(|object| store(&set, object).unwrap());
    let cached = || without_waiting(|| set.get(&name(99), 5..70_000, Patience::Client));
    assert!(cached().is_err());
    assert!(read(&set, 99).unwrap() == long);
    let list = RealVfs.open_read(&dir.path().join("DISKS"), IoMode::Buffered).unwrap();
    // Some file systems cannot tell whether a read would wait.
    if without_waiting(|| list.read_at(&mut [0], 0)).is_ok() {
        assert!(cached().unwrap() == long[5..70_000]);
    }
    let fuller = set.disks().into_iter().max_by_key(|disk| disk.used_bytes).unwrap();
    set.retire(&fuller.path).unwrap();
    let states_beside_reads = || {
        assert_readable(&set, 0..8);
        states(&set)
    };
    wait().block_until(states_beside_reads, |states| states.contains(&DiskState::Retired));
    drop(set);
    assert!(read(&open(Arc::new(RealVfs), dir.path()), 99).unwrap() == long);
}

/// Catches: open files without a limit; a file that is opened for each read.
#[test]
fn set_keeps_256_objects_open() {
    let machine = DiskMachine::new();
    let set = machine.open_with(only(0));
    (0..257).for_each(|object| store(&set, object).unwrap());
    let faults: &FaultVfs = &machine.faults[0];
    let opens_for = |objects: std::ops::Range<u128>| {
        let before = faults.count(OpKind::Open);
        assert_readable(&set, objects);
        faults.count(OpKind::Open) - before
    };
    assert_eq!([0..256, 0..256, 256..257, 1..257, 0..1].map(opens_for), [256, 0, 1, 0, 1]);
}
