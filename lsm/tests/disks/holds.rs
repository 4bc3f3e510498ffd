//! Holds, which all disks have.

use kv_vfs::fault::Times;
use kv_vfs::{Objects, OpKind, Patience};

use super::world::*;

fn listed(set: &dyn Objects) -> Vec<String> {
    set.list(hold("").trim_end_matches('/')).unwrap().into_iter().map(|entry| entry.name).collect()
}

/// Catches: a hold that is lost with one disk.
#[test]
fn hold_outlives_all_disks_but_one() {
    for survivor in 0..DISKS {
        let machine = DiskMachine::new();
        let set = machine.open();
        set.put(&hold("a"), b"objects").unwrap();
        (0..DISKS).filter(|disk| *disk != survivor).for_each(|disk| machine.unmount(disk));
        assert_eq!(listed(&*set), ["a"]);
        assert!(set.is_any_absent(), "the caller must learn that the listing may lack a hold");
        assert_eq!(set.get(&hold("a"), 0..100, Patience::Background).unwrap(), b"objects");
    }
}

/// Catches: a disk that never gets the holds that it has missed; a released hold that stays on one disk.
#[test]
fn disks_that_return_or_get_space_receive_the_holds() {
    let machine = DiskMachine::new();
    let set = machine.open();
    machine.unmount(0);
    machine.disks[1].set_space(0);
    set.put(&hold("a"), b"objects").unwrap();
    machine.probe();
    let holders = || Vec::from_iter((0..DISKS).filter(|disk| machine.has(*disk, &hold("a"))));
    assert_eq!(holders(), [2]);
    machine.mount(0, 0);
    machine.disks[1].set_space(1 << 20);
    machine.probe();
    assert_eq!(holders(), [0, 1, 2]);
    set.delete(&hold("a")).unwrap();
    machine.probe();
    assert!(holders().is_empty() && listed(&*set).is_empty());
}

/// Catches: success for a hold that no disk has; a listing that hides a disk which fails.
#[test]
fn hold_fails_without_any_disk_and_its_listing_without_all() {
    let machine = DiskMachine::new();
    let set = machine.open();
    (0..DISKS).for_each(|disk| machine.disks[disk].set_space(0));
    assert_refused(set.put(&hold("a"), b"objects"), "/mnt/d");
    machine.fail(1, OpKind::List, "holds", 1, Times::Forever);
    assert_refused(set.list(hold("").trim_end_matches('/')), "/mnt/d1");
}

/// Catches: a released hold that returns with an absent disk, or with a retired one.
#[test]
fn released_hold_stays_released() {
    let machine = DiskMachine::new();
    let set = machine.open();
    set.put(&hold("a"), b"objects").unwrap();
    set.retire(&path(0)).unwrap();
    machine.probe();
    machine.unmount(1);
    // Before the absence is noticed, and after it.
    (0..2).for_each(|_| assert_refused(set.delete(&hold("a")), "absent disk"));
    machine.mount(1, 1);
    machine.probe();
    set.delete(&hold("a")).unwrap();
    set.add(&path(0)).unwrap();
    machine.probe();
    assert_eq!(listed(&*set), [""; 0]);
}
