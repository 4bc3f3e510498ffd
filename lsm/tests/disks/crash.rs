//! A kill before each operation on any disk, with a power loss of each disk alone, and of all.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use kv_lsm::cold::DiskState::{InUse, Retired};
use kv_vfs::{MemVfs, Objects, Survival};
use parking_lot::Mutex;

use super::world::*;

const SURVIVALS: [Survival; 3] =
    [Survival::Synced, Survival::Torn { sector: 512, seed: 3 }, Survival::NamesSubset { seed: 4 }];

/// Results that the set has acknowledged.
#[derive(Clone, Default)]
struct Promises {
    objects: BTreeSet<u128>,
    has_hold: bool,
    is_retiring: bool,
}

/// The value disks and then the root, as a kill leaves them.
struct KilledMachine {
    disks: Vec<MemVfs>,
    promises: Promises,
    operation: String,
}

/// Runs the script, and returns the machine before each operation, and at the end.
fn kills() -> Vec<KilledMachine> {
    let machine = DiskMachine::new();
    let all = Vec::from_iter(machine.disks.iter().chain([&machine.root]).cloned());
    let promises = Arc::new(Mutex::new(Promises::default()));
    let kills = Arc::new(Mutex::new(Vec::new()));
    for (number, disk) in all.iter().enumerate() {
        let all = all.clone();
        let promises = promises.clone();
        let kills = kills.clone();
        disk.before_each(move |pending| {
            let killed =
                |other: usize| if other == number { pending.kill_clone() } else { all[other].kill_clone() };
            kills.lock().push(KilledMachine {
                disks: (0..=DISKS).map(killed).collect(),
                promises: promises.lock().clone(),
                operation: format!("{:?} on disk {number}", pending.op()),
            });
        });
    }
    let set = machine.open_with(only(0));
    for object in 0..3 {
        store(&set, object).unwrap();
        promises.lock().objects.insert(object);
    }
    set.put(&hold("a"), b"objects").unwrap();
    promises.lock().has_hold = true;
    drop(set);
    let set = machine.open();
    store(&set, 3).unwrap();
    promises.lock().objects.insert(3);
    promises.lock().objects.remove(&0);
    set.delete(&name(0)).unwrap();
    set.retire(&path(0)).unwrap();
    promises.lock().is_retiring = true;
    machine.probe();
    assert_eq!(states(&set), [Retired, InUse, InUse]);
    all.iter().for_each(MemVfs::unwatch);
    let mut kills = std::mem::take(&mut *kills.lock());
    let disks = all.iter().map(MemVfs::kill_clone).collect();
    kills.push(KilledMachine { disks, promises: promises.lock().clone(), operation: "the end".into() });
    kills
}

fn restarted(mut disks: Vec<MemVfs>) -> DiskMachine {
    let root = disks.pop().unwrap();
    DiskMachine::of(root, disks)
}

/// Checks the files, starts the set, and lets it finish its work.
fn check(machine: &DiskMachine, promises: &Promises, context: &str) {
    for disk in 0..DISKS {
        for object in machine.objects_on(disk) {
            let bytes = machine.disks[disk].read_file(Path::new(&name(object))).unwrap();
            assert!(bytes == contents(object, BYTES), "object {object} is incomplete {context}");
            assert!(machine.recorded().contains(&path(disk)), "disk {disk} is not recorded {context}");
        }
    }
    let set = machine.open();
    assert!(promises.objects.iter().all(|object| read(&set, *object).is_ok()), "an object is lost {context}");
    machine.probe();
    let states = states(&set);
    let is_settled = states == [Retired, InUse, InUse] || (!promises.is_retiring && states == [InUse; 3]);
    assert!(is_settled, "{:?} {context}", set.disks());
    assert!(promises.objects.iter().all(|object| read(&set, *object).is_ok()), "an object is lost {context}");
    assert!(machine.copies().is_sorted_by(|a, b| a < b), "an object has two copies {context}");
    assert!(!promises.has_hold || (1..DISKS).all(|disk| machine.has(disk, &hold("a"))), "no hold {context}");
    let is_left = |disk: &MemVfs| disk.files().iter().any(|file| file.extension().is_some());
    assert!(!machine.disks.iter().any(is_left), "a temporary file stays {context}");
}

/// Catches: a rename before its sync; a deletion before the copy is durable; a recorded disk without its home.
/// Also a retirement that is forgotten, or that trusts a copy which a kill has left unsynced.
#[test]
fn no_crash_loses_an_object_or_a_hold() {
    let kills = kills();
    assert!(kills.len() > 100, "{} operations", kills.len());
    for KilledMachine { disks, promises, operation } in &kills {
        // The last number stands for all disks.
        for (victim, survival) in
            (0..=DISKS + 1).flat_map(|victim| SURVIVALS.map(|survival| (victim, survival)))
        {
            let after_crash = |(number, disk): (usize, &MemVfs)| {
                if victim == number || victim > DISKS {
                    disk.crash_clone(&survival)
                } else {
                    disk.kill_clone()
                }
            };
            let context = format!("after a crash of {victim} with {survival:?} before {operation}");
            let machine = restarted(disks.iter().enumerate().map(after_crash).collect());
            check(&machine, promises, &context);
            if survival == Survival::Synced {
                let all = machine.disks.iter().chain([&machine.root]);
                let again = restarted(all.map(|disk| disk.crash_clone(&survival)).collect());
                check(&again, promises, &format!("{context}, and a second one"));
            }
        }
    }
}
