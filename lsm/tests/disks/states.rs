//! The state that follows from the contents of a path.

use std::path::Path;
use std::sync::Arc;

use kv_lsm::cold::DiskState::{Absent, InUse};
use kv_lsm::cold::{DiskSet, DiskSetOptions, Presence, home_name, homes, open_disks};
use kv_tools::offline::StoppedDisks;
use kv_vfs::{MemVfs, ObjectErrorKind, Objects, Patience, Vfs};

use super::world::*;

/// Returns the stub of an empty file in this home.
fn stub_in(home: u64) -> Vec<u8> {
    let mut stub = vec![0; 8192];
    stub[..12].copy_from_slice(b"KVCOLDFL\x01\0\0\0");
    stub[64..72].copy_from_slice(&home.to_le_bytes());
    let crc = crc32fast::hash(&[&stub[..12], &stub[16..4096]].concat());
    stub[12..16].copy_from_slice(&crc.to_le_bytes());
    stub
}

fn stopped_disks(machine: &DiskMachine) -> Arc<StoppedDisks> {
    StoppedDisks::open(&machine.environment.vfs, Path::new("/data"), machine.recorded()).unwrap()
}

#[track_caller]
fn assert_stopped_read(reader: &StoppedDisks, object: u128) {
    assert!(reader.get(&name(object), 0..u64::MAX, Patience::Client).unwrap() == contents(object, BYTES));
}

/// Catches: a list whose format changes; padding that stays in an object; a read beyond the end.
#[test]
fn new_disks_are_recorded_and_keep_their_objects() {
    let machine = DiskMachine::new();
    drop(machine.filled(20));
    let lines: String = (0..DISKS).map(|disk| format!("used 00000000000000a1 2 /mnt/d{disk}\n")).collect();
    let list = format!("{lines}crc32 {:08x}\n", crc32fast::hash(lines.as_bytes()));
    assert_eq!(machine.root.read_file(Path::new("/data/DISKS")).unwrap(), list.as_bytes());
    let set = machine.open();
    assert!(set.disks().iter().all(|disk| disk.state == InUse && disk.note.is_none()));
    assert_readable(&set, 0..20);
    assert_eq!(set.disks().iter().map(|disk| disk.used_bytes).sum::<u64>(), 20 * BYTES as u64);
    assert_eq!(set.presence(&name(3)), Presence::Readable { bytes: BYTES as u64 });
    assert_eq!(set.get(&name(3), 9_990..20_000, Patience::Client).unwrap(), contents(3, BYTES)[9_990..]);
    assert!(set.get(&name(3), 20_000..20_001, Patience::Client).unwrap().is_empty());
    set.delete(&name(3)).unwrap();
    assert_eq!(set.presence(&name(3)), Presence::Missing);
    assert_eq!(set.size(&name(3)).unwrap_err().kind, ObjectErrorKind::NotFound);
    assert_eq!(homes(&*set).unwrap()[0].objects, 19);
    drop(set);
    machine.executor.run_until_idle();
    assert_eq!(machine.executor.workers(), [""; 0]);
}

/// Catches: objects that fill the system disk below a mount point, and vanish with the next mount.
#[test]
fn nothing_is_written_below_an_empty_mount_point() {
    let machine = DiskMachine::new();
    drop(machine.filled(20));
    machine.unmount(1);
    let operations = machine.root.operations();
    let set = machine.open();
    machine.probe();
    (20..40).for_each(|object| store(&set, object).unwrap());
    set.put(&hold("a"), b"hold").unwrap();
    assert_eq!(machine.root.operations(), operations);
    assert_note(&set, 1, Absent, "is its disk mounted?");
    assert!(set.is_any_absent());
    let error = read(&set, machine.objects_on(1)[0]).unwrap_err();
    assert_eq!(error.kind, ObjectErrorKind::NotFound);
    assert!(error.cause.contains("/mnt/d1") && error.cause.contains("kvadmin disk list"), "{error}");
}

/// Catches: an object that stays for ever, because it was deleted while its disk was absent.
#[test]
fn disk_that_vanishes_and_returns_shows_all_its_objects_again() {
    let machine = DiskMachine::new();
    let set = machine.filled(20);
    let operations = machine.root.operations();
    machine.unmount(1);
    // Before any probe.
    (20..40).for_each(|object| store(&set, object).unwrap());
    assert_eq!(states(&set), [InUse, Absent, InUse]);
    assert_eq!(machine.root.operations(), operations);
    assert!(machine.disks[1].lock(&home_dir().join("LOCK"), "test").is_ok(), "the lock is released");
    let object = machine.objects_on(1)[0];
    assert_eq!(set.presence(&name(object)), Presence::Missing);
    set.delete(&name(object)).unwrap();
    let changes = set.changes();
    machine.mount(1, 1);
    machine.probe();
    assert_eq!(states(&set), [InUse; 3]);
    assert!(set.changes() > changes && !set.is_any_absent());
    assert_eq!(set.list(&home_name(HOME)).unwrap().len(), 40);
    let changes = set.changes();
    machine.probe();
    assert_eq!(set.changes(), changes, "a probe alone is no change");
}

/// Catches: a write or a deletion in a directory of another node or program, also after `add`.
#[test]
fn foreign_directories_are_left_alone() {
    let machine = DiskMachine::new();
    machine.disks[0].write_file(Path::new("/00000000000000b2/1.tmp"), b"theirs").unwrap();
    machine.disks[1].write_file(Path::new("/photo.jpg"), b"theirs").unwrap();
    let operations = || [&machine.disks[0], &machine.disks[1]].map(MemVfs::operations);
    let before = operations();
    let paths = vec![path(0), path(1), path(2), "/mnt/typo".into()];
    let set = machine.open_with(DiskSetOptions { paths, ..options() });
    assert_note(&set, 0, Absent, "delete /mnt/d0/00000000000000b2");
    assert_note(&set, 1, Absent, "/mnt/d1/photo.jpg");
    assert_note(&set, 3, Absent, "no such directory");
    assert_refused(set.add(&path(0)), "another data directory");
    assert_refused(set.add(&path(1)), "other files");
    assert_refused(set.add(Path::new("/mnt/typo")), "no such directory");
    assert_refused(set.add(Path::new("/mnt/other")), "value_dirs does not name");
    store(&set, 1).unwrap();
    set.put(&hold("a"), b"hold").unwrap();
    machine.probe();
    assert_eq!(operations(), before);
    assert_eq!(machine.recorded(), [path(2)]);
    assert!(
        !set.is_any_absent() && set.commands() == 0 && !machine.root.exists(Path::new("/mnt/typo")).unwrap()
    );
}

/// Catches: a listing that stays with the path, although another disk is there.
#[test]
fn swapped_mount_points_work() {
    let machine = DiskMachine::new();
    let set = machine.filled(20);
    machine.mount(0, 1);
    machine.mount(1, 0);
    // The first path finds its new disk still locked for the second one.
    machine.probe();
    machine.probe();
    assert_eq!(states(&set), [InUse; 3]);
    assert_readable(&set, 0..20);
}

/// Catches: a replaced disk that is used before `add`, or not after it.
#[test]
fn replaced_disk_is_used_after_add() {
    let machine = DiskMachine::new();
    let set = machine.filled(20);
    let new = empty_disk();
    machine.mounts.mount(path(1), Arc::new(new.clone()));
    machine.probe();
    assert_note(&set, 1, Absent, "kvadmin disk add");
    assert!(new.files().is_empty());
    set.add(&path(1)).unwrap();
    assert_eq!((states(&set), set.commands()), (vec![InUse; 3], 1));
    (20..40).for_each(|object| store(&set, object).unwrap());
    assert!(set.disks()[1].objects > 0);
}

/// Catches: values that fill the system disk, because `add` came before `mount`; no way to use that disk on purpose.
#[test]
fn add_refuses_a_mount_point_without_its_disk() {
    let machine = DiskMachine::new();
    drop(machine.filled(20));
    machine.unmount(1);
    let set = machine.open();
    assert_refused(set.add(&path(1)), "no disk is mounted at /mnt/d1, so the values would fill /:");
    set.retire(&path(1)).unwrap();
    assert_refused(set.add(&path(1)), "create the folder /mnt/d1/00000000000000a1");
    assert!(machine.root.list(&path(1)).unwrap().is_empty());
    let home = path(1).join(home_name(HOME));
    machine.root.create_dir_all(&home).unwrap();
    set.add(&path(1)).unwrap();
    drop(set);
    // From now on, it is a plain directory, which may be emptied and added again.
    machine.root.rename(&home, Path::new("/elsewhere")).unwrap();
    let set = machine.open();
    set.add(&path(1)).unwrap();
    assert_eq!(states(&set), [InUse; 3]);
}

/// Catches: a damaged list that makes an empty mount point a new disk; damage that goes unnoticed.
#[test]
fn damaged_list_counts_all_paths_as_used() {
    let list = Path::new("/data/DISKS");
    let machine = DiskMachine::new();
    drop(machine.filled(20));
    machine.unmount(1);
    for offset in 0..machine.root.read_file(list).unwrap().len() as u64 {
        machine.root.corrupt(list, offset, 1).unwrap();
        assert_refused(DiskSet::recorded_paths(&machine.root, Path::new("/data")), "damaged");
        assert_eq!(states(&machine.open()), [InUse, Absent, InUse]);
        assert_eq!(machine.recorded(), options().paths);
    }
}

/// Catches: a disk that is forgotten when its path leaves the setting; a path that is named twice.
#[test]
fn recorded_path_outside_the_setting_is_absent_until_it_is_retired() {
    let machine = DiskMachine::new();
    drop(machine.filled(20));
    let without_last = || DiskSetOptions { paths: vec![path(0), path(1)], ..options() };
    let set = machine.open_with(without_last());
    assert_note(&set, 2, Absent, "value_dirs does not name it");
    assert_refused(set.add(&path(2)), "value_dirs does not name it");
    set.retire(&path(2)).unwrap();
    drop(set);
    assert_eq!(states(&machine.open_with(without_last())), [InUse; 2]);
    let twice = DiskSetOptions { paths: vec![path(0), "/mnt/d0/".into()], ..options() };
    assert_refused(open_disks(&machine.environment, twice), "named twice");
}

/// Catches: two processes that delete in one home; a reader that takes a lock, or misses what the node writes or moves.
#[test]
fn only_readers_work_beside_a_running_set() {
    let machine = DiskMachine::new();
    let set = machine.filled(20);
    assert_note(&machine.open(), 0, Absent, "in use by the store in /data");
    let operations = || Vec::from_iter(machine.disks.iter().chain([&machine.root]).map(MemVfs::operations));
    let _running = set.upload_of(&name(99), 1).unwrap();
    let before = operations();
    let reader = stopped_disks(&machine);
    assert_eq!(reader.delete(&name(1)).unwrap_err().kind, ObjectErrorKind::Denied);
    assert_eq!(operations(), before);
    store(&set, 20).unwrap();
    set.retire(&path(0)).unwrap();
    machine.probe();
    (0..21).for_each(|object| assert_stopped_read(&reader, object));
}

/// Catches: a home below the mount point of `cold.url`; files that its killed uploads have left; encrypted objects in use.
#[test]
fn directory_of_cold_url_is_taken_over() {
    let machine = DiskMachine::new();
    machine.root.write_file(Path::new("/data/00000007.cold"), &stub_in(HOME)).unwrap();
    machine.disks[2].write_file(Path::new(&name(1)), &contents(1, BYTES)).unwrap();
    let unfinished = format!("{}#1", name(2));
    machine.disks[2].write_file(Path::new(&unfinished), b"part").unwrap();
    machine.unmount(2);
    let set = machine.open();
    assert!(states(&set) == [Absent; 3] && set.is_any_absent());
    drop(set);

    machine.mount(2, 2);
    let key = Path::new("/keys/0123456789abcdef");
    machine.disks[2].write_file(key, b"").unwrap();
    assert_refused(open_disks(&machine.environment, options()), "encrypted");
    assert!(machine.recorded().is_empty());

    machine.disks[2].remove(key).unwrap();
    let set = machine.open();
    assert_eq!(states(&set), [InUse; 3]);
    assert_readable(&set, [1]);
    assert!(!machine.has(2, &unfinished));
}

/// Catches: a copied directory that takes its own disks for foreign ones, or needs space for its objects.
#[test]
fn copy_of_a_directory_links_the_objects_of_its_original() {
    let machine = DiskMachine::new();
    drop(machine.filled(20));
    machine.faults[0].refuse_links(Some(std::io::ErrorKind::Unsupported));
    machine.unmount(1);
    let set = machine.open_with(DiskSetOptions { home: 0xb2, ..options() });
    assert_eq!(states(&set), [InUse, Absent, InUse]);
    drop(set);
    machine.mount(1, 1);
    let set = machine.open_with(DiskSetOptions { home: 0xb2, ..options() });
    set.put(&hold("copy"), b"hold").unwrap();
    let own = |object: u128| format!("{}/{object:032x}", home_name(0xb2));
    let all = Vec::from_iter(0..21);
    let operations = machine.disks[1].operations();
    let linked = set.link_from(HOME, &all);
    let links = machine.objects_on(1).len() as u64;
    assert!(machine.disks[1].operations() - operations < 2 * links, "the links share a sync");
    assert_eq!(set.link_from(HOME, &all), linked, "a second start finds them");
    for object in 0..20 {
        assert_eq!(linked.contains(&object), !machine.objects_on(0).contains(&object));
        if !linked.contains(&object) {
            set.copy(&name(object), &own(object)).unwrap();
        }
        assert_eq!(set.get(&own(object), 0..1 << 20, Patience::Client).unwrap(), contents(object, BYTES));
    }
    set.delete(&hold("copy")).unwrap();
    assert_eq!(set.copy(&name(20), &own(20)).unwrap_err().kind, ObjectErrorKind::NotFound);
    let linked = machine.objects_on(1)[0];
    assert_eq!(machine.disks[1].link_count(Path::new(&name(linked))).unwrap(), 2);
    set.delete(&own(linked)).unwrap();
    assert_eq!(machine.copies(), Vec::from_iter(0..20));
    assert!(machine.temporary_files().is_empty());
}

/// Catches: a running copy that knows the home of its original only at the path where it was recorded.
#[test]
fn copy_uses_a_disk_of_its_original_at_any_path() {
    let machine = DiskMachine::new();
    drop(machine.filled(20));
    machine.unmount(1);
    let set = machine.open_with(DiskSetOptions { home: 0xb2, ..options() });
    machine.mount(0, 1);
    machine.mount(1, 0);
    (0..3).for_each(|_| machine.probe());
    assert_eq!(states(&set), [InUse; 3]);
    assert_eq!(machine.copies(), Vec::from_iter(0..20));
}

/// Catches: a read of the short copy that an interrupted `mv` has left; a second copy that outlives its object.
#[test]
fn longest_copy_is_read_and_all_are_deleted() {
    for short_on in 0..2 {
        let machine = DiskMachine::new();
        drop(machine.open());
        machine.disks[short_on].write_file(Path::new(&name(1)), &contents(1, 100)).unwrap();
        machine.disks[1 - short_on].write_file(Path::new(&name(1)), &contents(1, BYTES)).unwrap();
        let set = machine.open();
        assert_readable(&set, [1]);
        assert_stopped_read(&stopped_disks(&machine), 1);
        assert_eq!(set.list(&home_name(HOME)).unwrap()[0].bytes, Some(BYTES as u64));
        set.delete(&name(1)).unwrap();
        assert!(machine.copies().is_empty());
    }
}

/// Catches: a listing that keeps objects which another program has deleted.
#[test]
fn one_missing_file_makes_its_disk_be_listed_again() {
    let machine = DiskMachine::new();
    let set = machine.filled(20);
    let objects = machine.objects_on(0);
    objects.iter().for_each(|object| machine.disks[0].remove(Path::new(&name(*object))).unwrap());
    assert_eq!(read(&set, objects[0]).unwrap_err().kind, ObjectErrorKind::NotFound);
    machine.probe();
    assert!(objects.iter().all(|object| set.presence(&name(*object)) == Presence::Missing));
    assert_eq!(states(&set), [InUse; 3]);
}
