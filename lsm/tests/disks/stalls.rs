//! Disks that hang, with real threads. The clock is manual, so a busy machine stalls no disk.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

use kv_lsm::Environment;
use kv_lsm::cold::DiskState::{Absent, InUse, Stalled};
use kv_lsm::cold::{DiskSet, DiskSetOptions, DiskState, Presence, open_disks};
use kv_testkit::wait;
use kv_vfs::{
    Executor, FaultVfs, Latch, ManualClock, ObjectErrorKind, Objects, OpKind, ThreadExecutor, refuses_to_wait,
};

use super::world::*;

const STALLED_AFTER: Duration = Duration::from_millis(40);
const ABSENT_AFTER: Duration = Duration::from_secs(60);
const THREADS: usize = 2;

/// Blocks operations of a disk until it is dropped.
struct HangingDisk {
    end: Arc<Latch>,
    blocked: Arc<AtomicUsize>,
}

impl HangingDisk {
    fn new(disk: &FaultVfs, hangs: impl Fn(OpKind) -> bool + Send + Sync + 'static) -> Self {
        let hang = Self { end: Arc::default(), blocked: Arc::default() };
        let end = hang.end.clone();
        let blocked = hang.blocked.clone();
        disk.observe(move |op, _| {
            if hangs(op) && !refuses_to_wait() {
                blocked.fetch_add(1, Ordering::SeqCst);
                ThreadExecutor.wait(&end);
            }
        });
        hang
    }

    fn wait_for(&self, operations: usize) {
        wait().block_until(|| self.blocked.load(Ordering::SeqCst), |blocked| *blocked >= operations);
    }
}

impl Drop for HangingDisk {
    fn drop(&mut self) {
        self.end.open();
    }
}

/// A machine with 20 objects, whose sets have threads.
struct ThreadedMachine {
    machine: DiskMachine,
    clock: Arc<ManualClock>,
}

impl ThreadedMachine {
    fn new() -> Self {
        let machine = DiskMachine::new();
        drop(machine.filled(20));
        Self { machine, clock: Arc::default() }
    }

    fn open(&self) -> Arc<DiskSet> {
        let vfs = self.machine.environment.vfs.clone();
        let environment = Environment { vfs, clock: self.clock.clone(), executor: Arc::new(ThreadExecutor) };
        let options = DiskSetOptions {
            threads: THREADS,
            stalled_after: STALLED_AFTER,
            absent_after: ABSENT_AFTER,
            // Only requested probes run.
            probe_interval: 1_000 * ABSENT_AFTER,
            ..options()
        };
        open_disks(&environment, options).unwrap()
    }

    fn hang(&self, disk: usize, kind: OpKind) -> HangingDisk {
        HangingDisk::new(&self.machine.faults[disk], move |op| op == kind)
    }
}

#[track_caller]
fn wait_for_states(set: &DiskSet, expected: [DiskState; DISKS]) {
    wait().within(Duration::from_secs(30)).block_until(|| states(set), |states| *states == expected);
}

/// Catches: a reader that waits for ever; threads that all disks share; a stalled disk whose objects count as lost too
/// early or never, or that does not return.
#[test]
fn hanging_disk_stalls_alone_and_returns() {
    let world = ThreadedMachine::new();
    let set = world.open();
    let object = world.machine.objects_on(1)[0];
    thread::scope(|scope| {
        let hang = world.hang(1, OpKind::Read);
        let readers = Vec::from_iter((0..THREADS).map(|_| scope.spawn(|| read(&set, object))));
        hang.wait_for(THREADS);
        let other = scope.spawn(|| assert_readable(&set, world.machine.objects_on(0)));
        wait().within(Duration::from_secs(30)).block_until(|| other.is_finished(), |is_done| *is_done);
        assert_eq!(states(&set), [InUse; 3]);

        world.clock.advance(STALLED_AFTER);
        for error in readers.into_iter().map(|reader| reader.join().unwrap().unwrap_err()) {
            assert_eq!(error.kind, ObjectErrorKind::Unreachable);
            assert!(error.cause.contains("/mnt/d1") && error.cause.contains("kvadmin disk list"), "{error}");
        }
        wait_for_states(&set, [InUse, Stalled, InUse]);
        assert_eq!(read(&set, object).unwrap_err().kind, ObjectErrorKind::Unreachable);
        assert_eq!(set.presence(&name(object)), Presence::Unknown);
        assert!(set.delete(&name(object)).is_err() && set.retire(&path(1)).is_err());
        (20..30).for_each(|object| store(&set, object).unwrap());

        world.clock.advance(ABSENT_AFTER);
        wait_for_states(&set, [InUse, Absent, InUse]);
        assert_eq!(read(&set, object).unwrap_err().kind, ObjectErrorKind::NotFound);
        let lock = || kv_vfs::Vfs::lock(&world.machine.disks[1], &home_dir().join("LOCK"), "test").is_ok();
        wait().block_until(lock, |is_free| *is_free);
    });
    wait_for_states(&set, [InUse; 3]);
    assert_readable(&set, 0..30);
}

/// Catches: a start or a stop that waits for a disk; a new disk that needs the threads which hang in the old one.
#[test]
fn start_replacement_and_stop_do_not_wait_for_a_hanging_disk() {
    let world = ThreadedMachine::new();
    let hangs = [1, 2].map(|disk| HangingDisk::new(&world.machine.faults[disk], |_| true));
    let set = thread::scope(|scope| {
        let opening = scope.spawn(|| world.open());
        hangs.iter().for_each(|hang| hang.wait_for(1));
        world.clock.advance(STALLED_AFTER);
        opening.join().unwrap()
    });
    // The jump of the clock may have stalled this disk, too, until its call has ended.
    let healthy = world.machine.objects_on(0)[0];
    wait().block_until(|| read(&set, healthy).err(), Option::is_none);
    let object = world.machine.objects_on(1)[0];
    assert_eq!(read(&set, object).unwrap_err().kind, ObjectErrorKind::Unreachable);
    assert_eq!(set.presence(&name(object)), Presence::Unknown);
    world.clock.advance(ABSENT_AFTER);
    wait_for_states(&set, [InUse, Absent, Absent]);
    world.machine.mounts.mount(path(1), Arc::new(empty_disk()));
    set.add(&path(1)).unwrap();
    wait_for_states(&set, [InUse, InUse, Absent]);
    drop(set);
    assert_eq!(states(&world.machine.open_with(only(0)))[0], InUse, "the lock is released");
}

/// Catches: a shutdown that waits for a sync; an interrupted upload that counts as done; later calls that fail, too.
#[test]
fn interruption_and_time_limit_end_the_wait_for_a_sync() {
    let world = ThreadedMachine::new();
    let set = world.open();
    thread::scope(|scope| {
        let hangs = [0, 1, 2].map(|disk| world.hang(disk, OpKind::Sync));
        let blocked = || hangs.iter().map(|hang| hang.blocked.load(Ordering::SeqCst)).sum::<usize>();
        let interrupted = scope.spawn(|| store(&set, 20));
        wait().block_until(blocked, |blocked| *blocked == 1);
        set.interrupt();
        assert_refused(interrupted.join().unwrap(), "being closed");
        let late = scope.spawn(|| store(&set, 21));
        wait().block_until(blocked, |blocked| *blocked == 2);
        world.clock.advance(ABSENT_AFTER);
        assert_refused(late.join().unwrap(), "does not answer");
        wait().block_until(
            || states(&set),
            |states| states.iter().filter(|state| **state == Stalled).count() == 2,
        );
    });
    wait_for_states(&set, [InUse; 3]);
    assert_readable(&set, 0..20);
}

/// Catches: a queue without a limit.
#[test]
fn queue_of_a_disk_takes_256_calls() {
    let world = ThreadedMachine::new();
    let set = world.open();
    let object = world.machine.objects_on(1)[0];
    thread::scope(|scope| {
        let hang = world.hang(1, OpKind::Read);
        let mut readers = Vec::from_iter((0..THREADS).map(|_| scope.spawn(|| read(&set, object))));
        hang.wait_for(THREADS);
        readers.extend((0..257).map(|_| scope.spawn(|| read(&set, object))));
        wait().block_until(|| readers.iter().any(|reader| reader.is_finished()), |is_refused| *is_refused);
        drop(hang);
        let errors = Vec::from_iter(readers.into_iter().filter_map(|reader| reader.join().unwrap().err()));
        assert!(errors.len() == 1 && errors[0].cause.contains("too many calls"), "{errors:?}");
    });
}

/// Catches: a start that waits for a listing; a listing that forgets an upload, or brings back a deleted object.
#[test]
fn disk_works_during_its_listing() {
    let world = ThreadedMachine::new();
    let objects = world.machine.objects_on(1);
    // After the listing of the home, it deletes this file.
    world.machine.disks[1].write_file(&home_dir().join("zz.tmp"), b"left").unwrap();
    let removals = AtomicUsize::new(0);
    let is_first_removal = move |op| op == OpKind::Remove && removals.fetch_add(1, Ordering::SeqCst) == 0;
    let hang = HangingDisk::new(&world.machine.faults[1], is_first_removal);
    let set = thread::scope(|scope| {
        let opening = scope.spawn(|| world.open());
        hang.wait_for(1);
        let is_open = || {
            world.clock.advance(Duration::from_millis(1));
            opening.is_finished()
        };
        wait().block_until(is_open, |is_open| *is_open);
        opening.join().unwrap()
    });
    wait_for_states(&set, [InUse; 3]);
    assert_eq!(set.presence(&name(objects[0])), Presence::Unknown);
    assert_readable(&set, 0..20);
    set.delete(&name(objects[0])).unwrap();
    (20..40).for_each(|object| store(&set, object).unwrap());
    assert!(world.machine.objects_on(1).iter().any(|object| *object >= 20));
    drop(hang);
    wait().block_until(|| set.presence(&name(objects[0])), |presence| *presence == Presence::Missing);
    assert_readable(&set, (0..40).filter(|object| *object != objects[0]));
}
