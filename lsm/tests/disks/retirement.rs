//! Disks that leave the set.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use kv_lsm::cold::DiskState::{Failed, InUse, Retired, Retiring};
use kv_lsm::cold::{DiskSet, Presence};
use kv_vfs::fault::Times;
use kv_vfs::{BLOCK, Objects, OpKind};

use super::world::*;

/// Catches: an object or a hold that stays behind; a retired disk that is used again without `add`.
#[test]
fn all_objects_and_holds_move_to_the_last_disk() {
    let machine = DiskMachine::new();
    let set = machine.open_with(only(0));
    set.put(&hold("a"), b"objects").unwrap();
    let long = contents(99, (9 << 20) + 5);
    store_bytes(&set, 99, &long).unwrap();
    drop(set);
    let set = machine.filled(20);
    let mut running =
        Vec::from_iter((20..23).map(|object| set.upload_of(&name(object), BYTES as u64).unwrap()));
    set.retire(&path(0)).unwrap();
    set.retire(&path(1)).unwrap();
    assert_refused(set.retire(&path(2)), "lack space");
    machine.probe();
    assert_eq!(states(&set), [Retiring, Retiring, InUse], "they wait for their uploads");
    for (upload, object) in running.iter_mut().zip(20..) {
        upload.write_part(contents(object, BYTES)).unwrap();
    }
    running.into_iter().for_each(|upload| upload.finish().unwrap());
    machine.probe();
    assert_eq!(states(&set), [Retired, Retired, InUse]);
    drop(set);

    let set = machine.open();
    assert_eq!((states(&set), machine.recorded()), (vec![Retired, Retired, InUse], vec![path(2)]));
    assert_eq!(machine.copies(), machine.objects_on(2));
    assert_readable(&set, 0..23);
    assert!(read(&set, 99).unwrap() == long);
    // As `cold.url`, the disk has one name that is no object and no hold. All versions ignore it.
    assert_eq!(machine.disks[2].files().len(), 24 + 2);
    assert!(machine.has(2, &hold("a")));
    set.add(&path(0)).unwrap();
    drop(set);
    assert_eq!(states(&machine.open()), [InUse, Retired, InUse]);
}

/// Catches: a disk in use that is ignored, because it is mounted where the retired one was.
#[test]
fn retirement_stays_with_its_disk() {
    let machine = DiskMachine::new();
    let set = machine.filled(20);
    set.retire(&path(0)).unwrap();
    machine.probe();
    drop(set);
    machine.mount(0, 1);
    machine.mount(1, 0);
    let set = machine.open();
    machine.probe();
    assert_eq!(states(&set), [InUse, Retired, InUse]);
    assert_readable(&set, 0..20);
}

/// Catches: a retirement that begins without space, ends without it, or does not continue with it.
#[test]
fn retirement_needs_space() {
    let machine = DiskMachine::new();
    let set = machine.filled(20);
    let limit = |bytes: u64| {
        machine.disks[1].set_space(bytes);
        machine.disks[2].set_space(0);
        machine.probe();
    };
    let used_bytes = set.disks()[0].used_bytes;
    limit(used_bytes - 1);
    assert_refused(set.retire(&path(0)), "lack space");
    limit(used_bytes);
    set.retire(&path(0)).unwrap();
    limit(0);
    assert_note(&set, 0, Retiring, "/mnt/d1 is full");
    limit(1 << 20);
    machine.probe();
    assert_eq!(states(&set), [Retired, InUse, InUse]);
    assert_readable(&set, 0..20);
}

/// Catches: a disk that was given up and is used again on its own; one that is given up although it has returned.
#[test]
fn absent_disk_is_given_up() {
    let machine = DiskMachine::new();
    let set = machine.filled(20);
    machine.unmount(0);
    machine.unmount(1);
    machine.probe();
    set.retire(&path(0)).unwrap();
    machine.mount(0, 0);
    machine.mount(1, 1);
    set.retire(&path(1)).unwrap();
    assert_eq!((states(&set), set.commands()), (vec![Retired, Retiring, InUse], 2));
    assert!(!set.is_any_absent());
    drop(set);
    let set = machine.open();
    machine.probe();
    assert_eq!(states(&set), [Retired, Retired, InUse]);
    assert_eq!(set.presence(&name(machine.objects_on(0)[0])), Presence::Missing);
    set.add(&path(0)).unwrap();
    assert_readable(&set, 0..20);
}

/// Catches: a retirement that needs to write to its disk, and so fails for the disks that need it most.
#[test]
fn disk_that_cannot_be_written_retires_across_a_restart() {
    let machine = DiskMachine::new();
    drop(machine.filled(20));
    machine.refuse_writes(0);
    machine.open().retire(&path(0)).unwrap();
    let set = machine.open();
    assert_eq!(states(&set), [Retiring, InUse, InUse]);
    machine.probe();
    drop(set);
    let set = machine.open();
    assert_eq!(states(&set), [Retired, InUse, InUse]);
    assert_readable(&set, 0..20);
}

/// Catches: a bad sector that blocks for ever, or spreads without a note; zeroes in place of bytes that a retry can read.
#[test]
fn bad_sector_delays_a_retirement_and_is_reported() {
    let machine = DiskMachine::new();
    let set = machine.filled(20);
    let objects = machine.objects_on(0);
    let bad = objects[0];
    let flaky = objects[1];
    // Three whole reads, and then the second block.
    [1, 2, 3, 5].into_iter().for_each(|nth| machine.fail(0, OpKind::Read, &name(bad), nth, Times::Once));
    machine.fail(0, OpKind::Read, &name(flaky), 1, Times::Once);
    set.retire(&path(0)).unwrap();
    (0..4).for_each(|_| machine.probe());
    assert_note(&set, 0, Retired, "1 objects had unreadable sectors");
    let mut expected = contents(bad, BYTES);
    expected[BLOCK..2 * BLOCK].fill(0);
    assert!(read(&set, bad).unwrap() == expected);
    assert!(machine.has(0, &format!("{}.damaged", name(bad))));
    assert_readable(&set, (0..20).filter(|object| *object != bad));
}

/// Catches: an original that is deleted although its copy has wrong bytes.
#[test]
fn wrong_copy_fails_its_disk() {
    let machine = DiskMachine::new();
    let set = machine.filled(20);
    let disk = machine.disks[1].clone();
    machine.faults[1].observe(move |op, _| {
        let temporary = disk.files().into_iter().find(|file| file.extension().is_some());
        if let Some(file) = temporary.filter(|_| op == OpKind::Sync) {
            disk.corrupt(&file, 5_000, 1).unwrap();
        }
    });
    set.retire(&path(0)).unwrap();
    (0..2).for_each(|_| machine.probe());
    assert_eq!(states(&set), [Retired, Failed, InUse]);
    assert_readable(&set, 0..20);
}

/// Runs `call` with an object of the first disk before the `nth` operation of its retirement on any disk. Returns false if
/// there are fewer operations.
fn during_retirement(nth: u64, call: fn(&DiskSet, u128), remaining: fn(u128, u128) -> bool) -> bool {
    let machine = DiskMachine::new();
    let set = machine.filled(20);
    let object = machine.objects_on(0)[0];
    set.retire(&path(0)).unwrap();
    let was_called = Arc::new(AtomicBool::new(false));
    let count = Arc::new(AtomicU64::new(0));
    for faults in &machine.faults {
        let set = Arc::downgrade(&set);
        let was_called = was_called.clone();
        let count = count.clone();
        faults.observe(move |_, _| {
            if count.fetch_add(1, Ordering::SeqCst) == nth {
                call(&set.upgrade().unwrap(), object);
                was_called.store(true, Ordering::SeqCst);
            }
        });
    }
    machine.executor.run_until_idle();
    if !was_called.load(Ordering::SeqCst) {
        return false;
    }
    machine.probe();
    assert_eq!(states(&set), [Retired, InUse, InUse], "at operation {nth}");
    let expected = Vec::from_iter((0..20).filter(|other| remaining(object, *other)));
    assert_eq!(machine.copies(), expected, "at operation {nth}");
    assert!(machine.temporary_files().is_empty());
    true
}

/// Catches: a moment at which no disk shows an object; a copy that outlives the deletion of its object.
#[test]
fn reads_and_deletions_work_at_each_step() {
    let read = |set: &DiskSet, object| {
        assert_readable(set, [object]);
        assert_eq!(set.presence(&name(object)), Presence::Readable { bytes: BYTES as u64 });
    };
    let delete = |set: &DiskSet, object| set.delete(&name(object)).unwrap();
    assert!((0..).take_while(|nth| during_retirement(*nth, read, |_, _| true)).count() > 30);
    assert!(
        (0..).take_while(|nth| during_retirement(*nth, delete, |deleted, other| other != deleted)).count()
            > 30
    );
}
