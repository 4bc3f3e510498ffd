//! Disks that return errors.

use std::path::Path;

use kv_lsm::cold::DiskState::{Absent, Failed, InUse};
use kv_lsm::cold::Presence;
use kv_vfs::fault::Times;
use kv_vfs::{BLOCK, ObjectErrorKind, Objects, OpKind, Patience};

use super::world::*;

/// Catches: a sync that is repeated, and then succeeds without the data; a process that ends; a disk that gets further objects.
#[test]
fn failed_write_or_sync_fails_only_its_disk() {
    for op in [OpKind::Write, OpKind::SetLen, OpKind::Sync, OpKind::Rename, OpKind::SyncDir] {
        let machine = DiskMachine::new();
        let set = machine.filled(20);
        let before = machine.objects_on(1);
        machine.fail(1, op, "", 1, Times::Once);
        let failed: Vec<u128> = (20..50).filter(|object| store(&set, *object).is_err()).collect();
        assert_eq!(failed.len(), 1, "{op:?}");
        assert_eq!(set.presence(&name(failed[0])), Presence::Missing);
        machine.probe();
        assert_note(&set, 1, Failed, "kvadmin disk add");
        assert_eq!((machine.objects_on(1), set.disks()[1].errors), (before, 1));
        store(&set, failed[0]).unwrap();
        assert_readable(&set, 0..50);
        set.add(&path(1)).unwrap();
        assert_eq!(states(&set), [InUse; 3]);
        assert!(machine.temporary_files().is_empty());
    }
}

/// Catches: a full disk that counts as failed, keeps the rest of an upload, or is not named.
#[test]
fn full_disk_only_fails_an_upload() {
    let machine = DiskMachine::new();
    let set = machine.open_with(only(0));
    machine.disks[0].set_space(2 * BLOCK as u64);
    let mut upload = set.upload(&name(1)).unwrap();
    assert_refused(upload.write_part(contents(1, BYTES)), "/mnt/d0");
    assert!(upload.finish().is_err());
    assert_refused(store(&set, 1), "/mnt/d0 is full (8192 bytes free)");
    store_bytes(&set, 2, &contents(2, 2 * BLOCK)).unwrap();
    assert_refused(store_bytes(&set, 3, b"x"), "/mnt/d0 is full (0 bytes free)");
    set.delete(&name(2)).unwrap();
    assert_eq!((states(&set), set.space().available), (vec![InUse], 2 * BLOCK as u64));
}

/// Catches: a directory of `cold.url` that cannot be freed, because its lock file finds no space.
#[test]
fn disk_that_is_full_at_its_first_start_deletes_objects() {
    let machine = DiskMachine::new();
    machine.disks[0].write_file(Path::new(&name(1)), &contents(1, BYTES)).unwrap();
    machine.disks[0].set_space(0);
    let set = machine.open_with(only(0));
    assert_eq!(states(&set), [InUse]);
    set.delete(&name(1)).unwrap();
    machine.probe();
    assert_note(&machine.open_with(only(0)), 0, Absent, "in use by");
}

/// Catches: a disk that is not read because it cannot be written; success for a deletion that it has refused.
#[test]
fn disk_that_cannot_be_written_is_still_read() {
    let machine = DiskMachine::new();
    drop(machine.filled(20));
    machine.refuse_writes(1);
    let set = machine.open();
    assert_eq!(states(&set), [InUse, Failed, InUse]);
    assert_refused(set.delete(&name(machine.objects_on(1)[0])), "/mnt/d1");
    set.put(&hold("a"), b"hold").unwrap();
    set.delete(&hold("a")).unwrap();
    assert_readable(&set, 0..20);
}

/// Catches: a bad sector that loses its object or its disk, or that looks like an outage, which no healing repairs.
#[test]
fn read_ends_before_a_bad_sector() {
    let machine = DiskMachine::new();
    let set = machine.filled(20);
    let object = machine.objects_on(1)[0];
    // The whole read, and then the second block.
    [1, 3].into_iter().for_each(|nth| machine.fail(1, OpKind::Read, &name(object), nth, Times::Once));
    let bytes = set.get(&name(object), 100..9_000, Patience::Client).unwrap();
    assert_eq!(bytes, contents(object, BYTES)[100..BLOCK]);
    machine.probe();
    assert_eq!((states(&set), set.disks()[1].errors), (vec![InUse; 3], 1));
    assert_readable(&set, 0..20);
}

/// Catches: a dead disk that stays in use, or comes and goes, so that its objects are never refilled.
#[test]
fn disk_that_cannot_be_read_or_listed_stays_absent() {
    for (op, text) in [(OpKind::Read, ""), (OpKind::List, "a1")] {
        let machine = DiskMachine::new();
        drop(machine.filled(20));
        let object = machine.objects_on(1)[0];
        if op == OpKind::List {
            machine.fail(1, op, text, 1, Times::Forever);
        }
        let set = machine.open();
        machine.fail(1, op, text, 1, Times::Forever);
        assert!(read(&set, object).unwrap_or_default().is_empty());
        (0..3).for_each(|_| machine.probe());
        assert_note(&set, 1, Absent, "Input/output error");
        assert_eq!(set.disks()[1].state_for, 3 * PROBE_INTERVAL, "{op:?}");
        assert_eq!(read(&set, object).unwrap_err().kind, ObjectErrorKind::NotFound);
        machine.faults[1].clear();
        machine.probe();
        assert_readable(&set, 0..20);
    }
}

/// Catches: an object on a disk that the list does not name, so that its empty mount point would later count as new.
#[test]
fn disk_takes_no_object_until_it_is_recorded() {
    let machine = DiskMachine::new();
    machine.root.set_space(0);
    let set = machine.open();
    assert_note(&set, 0, InUse, "once DISKS names it");
    assert_refused(store(&set, 1), "not recorded");
    machine.root.set_space(1 << 20);
    machine.probe();
    store(&set, 1).unwrap();
    assert_eq!(set.disks()[0].note, None);
}
