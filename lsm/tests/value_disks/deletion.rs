//! Objects are deleted at once, unless something may need them.

use std::path::Path;

use kv_lsm::cold::{holds, release_hold};
use kv_vfs::Vfs;

use super::machine::*;

/// Catches: the delay of object storage; an object that is deleted under its reader.
#[test]
fn object_is_deleted_as_soon_as_its_last_reader_ends() {
    let machine = Machine::large(2);
    let process = machine.start();
    process.put_cold(0..40);
    let objects = machine.objects();
    let backup = process.node.store.export_files().unwrap();
    process.delete(0..40);
    process.pass(60);
    assert!(process.cold_files().is_empty() && machine.objects().len() >= objects.len());
    drop(backup);
    process.pass(3);
    assert!(machine.objects().is_empty() && process.node.store.state().cold.is_empty());
}

/// Catches: an absent disk that stops all deletions; its obsolete objects, which would count as unknown on its return.
#[test]
fn deletions_go_on_without_a_disk_and_reach_it_when_it_returns() {
    let machine = Machine::large(2);
    let process = machine.start();
    process.put_cold(0..60);
    process.close();
    machine.unmount(0);
    let process = machine.start();
    process.delete(0..60);
    process.pass(60);
    assert!(!machine.objects_on(0).is_empty() && machine.objects_on(1).is_empty());
    machine.mount(0);
    process.pass(10);
    assert!(machine.objects().is_empty());
}

/// Catches: obsolete objects of a disk that was given up, which stay as unknown ones.
#[test]
fn disk_that_was_given_up_loses_its_obsolete_objects_when_it_is_added() {
    let machine = Machine::large(2);
    let process = machine.start();
    process.put_cold(0..120);
    process.close();
    machine.unmount(0);
    let process = machine.start();
    process.set.retire(&disk_path(0)).unwrap();
    process.delete(0..60);
    process.pass(60);
    assert_eq!(process.node.store.cold_status().released_objects, 0);
    assert!(machine.objects().len() > process.cold_files().len());
    machine.mount(0);
    process.set.add(&disk_path(0)).unwrap();
    process.pass(30);
    assert_eq!(machine.objects().len(), process.cold_files().len());
    assert_eq!(process.unreadable(60..120), [0; 0]);
}

/// Catches: a backup or a recall that waits for the hold of a checkpoint; an object that is deleted before this hold exists.
#[test]
fn hanging_hold_delays_only_deletions() {
    let machine = Machine::large(2);
    let process = machine.start_with_threads();
    let store = &process.node.store;
    process.put(0..80);
    store.flush().unwrap();
    // Not of the disk that will hang: the hold and a late move may occupy all its threads.
    let of_other_disk = || {
        let objects = machine.objects_on(1);
        let is_there = |object: u128| objects.iter().any(|path| path.ends_with(format!("{object:032x}")));
        store.state().cold.files().find(|(_, object)| is_there(*object))
    };
    let (file, object) = kv_testkit::wait().block_until(of_other_disk, Option::is_some).unwrap();
    std::thread::scope(|scope| {
        let hanging = machine.disks[0].1.block_sync(".tmp");
        let checkpoint = scope.spawn(|| store.checkpoint(Path::new("/checkpoint")));
        // The last file before the hold.
        kv_testkit::wait().block_until(
            || machine.data.exists(Path::new("/checkpoint/DISKS")).unwrap(),
            |is_there| *is_there,
        );
        drop(store.export_files().unwrap());
        store.recall(&[file]).unwrap();
        store.tidy_cold().unwrap();
        hanging.release();
        checkpoint.join().unwrap().unwrap();
    });
    store.tidy_cold().unwrap();
    assert!(machine.objects().iter().any(|path| path.ends_with(format!("{object:032x}"))));
    process.close();
}

/// Catches: objects of a checkpoint that are deleted, because the only copy of its hold is on an absent disk.
#[test]
fn hold_on_an_absent_disk_keeps_its_objects_on_the_others() {
    let machine = Machine::large(2);
    let process = machine.start();
    process.put_cold(0..60);
    let held = machine.objects();
    process.node.store.checkpoint(Path::new("/checkpoint")).unwrap();
    let hold = holds(&*process.set, HOME).unwrap().remove(0).name;
    process.close();
    let (disk, _) = &machine.disks[1];
    disk.remove(&disk.files().into_iter().find(|path| path.ends_with(&hold)).unwrap()).unwrap();
    machine.unmount(0);
    let process = machine.start();
    process.delete(0..60);
    for _ in 0..2 {
        process.pass(60);
        assert!(
            process.cold_files().is_empty() && held.iter().all(|object| machine.objects().contains(object))
        );
        machine.mount(0);
    }
    release_hold(&*process.set, HOME, &hold).unwrap();
    process.pass(60);
    assert!(machine.objects().is_empty() && process.node.store.state().cold.is_empty());
}

/// Catches: an outdated data directory that destroys the values of the newer one; unknown objects that stay for ever.
#[test]
fn outdated_data_directory_deletes_nothing_before_the_delay() {
    let machine = Machine::large(2);
    let process = machine.start();
    process.put_cold(0..40);
    process.close();
    let outdated = Machine::of(machine.data.kill_clone(), machine.disks.clone());
    let process = machine.start();
    process.put_cold(40..80);
    process.close();

    let process = outdated.start();
    process.delete(0..40);
    // The disks come and go.
    (0..2).for_each(|disk| outdated.unmount(disk));
    process.pass(10);
    (0..2).for_each(|disk| outdated.mount(disk));
    process.pass(DELAY_SECONDS - 20);
    assert!(process.cold_files().is_empty());
    process.close();
    let process = machine.start();
    assert_eq!(process.unreadable(0..80), [0; 0]);
    process.close();

    let process = outdated.start();
    process.pass(DELAY_SECONDS + 10);
    assert!(machine.objects().is_empty());
}

/// Catches: objects or a claim that stay after a recall, so that the node still needs its disks.
#[test]
fn recall_of_all_files_leaves_the_disks_empty() {
    let machine = Machine::large(2);
    let process = machine.start();
    process.put_cold(0..40);
    assert_eq!(process.node.store.recall_all().unwrap().kept_objects, 0);
    process.put_cold(40..60);
    assert!(machine.objects().is_empty() && process.node.store.state().cold.is_empty());
    assert_eq!(process.unreadable(0..60), [0; 0]);
}
