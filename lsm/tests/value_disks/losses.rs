//! Disks that are absent, hang, or have damage.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use kv_fixture::heal::heal_alone;
use kv_lsm::cold::{MissingFiles, holds, missing, waiting};
use kv_lsm::heal::{FetchOutcome, FileFault, FileHealer, HealStep};
use kv_lsm::transfer::{IncomingTransfer, OutgoingTransfer, RoundLimits, ValueChoice, ValueFill};
use kv_lsm::{Store, StoreError};
use kv_vfs::fault::{Fault, Rule, Times};
use kv_vfs::{OpKind, Patience, Vfs};

use super::bad_sector::BadSectorVfs;
use super::machine::*;
use crate::snapshot::node::{World, key, memory};

/// Returns a store that has the same keys, with the same revisions.
fn replica(keys: u64) -> Arc<Store> {
    let node = memory().1.open().unwrap();
    for number in 0..keys {
        node.write(&[(key(number), Some(value_of(number)))]).unwrap();
    }
    node.store
}

fn fetch_copies(store: &Store, replica: &Store) {
    for lost in store.lost_values() {
        let copy = replica.export().version(&lost.key, lost.revision).unwrap().unwrap();
        store.add_copy(&lost, copy).unwrap();
    }
}

/// Returns the number of files in which a scrub finds damage.
fn scrub(store: &Store) -> usize {
    store.files().into_iter().filter(|file| store.verify_file(*file).is_err()).count()
}

/// Catches: one disk that fails the whole store, or stops moves; missing files as damage; damage that outlasts the absence.
#[test]
fn absent_disk_concerns_only_its_own_values_until_it_returns() {
    let machine = Machine::large(3);
    let process = machine.start();
    let store = &process.node.store;
    process.put_cold(0..100);
    machine.unmount(0);
    process.pass(10);
    let files = missing(store);
    assert_eq!(files.files, machine.objects_on(0).len() as u64);
    assert_eq!((scrub(store), store.damages()), (0, vec![]));
    assert_eq!(store.lost_values(), []);
    let lost = process.unreadable(0..100);
    assert_eq!(lost.len() as u64, files.live_bytes / VALUE_BYTES);
    assert!(process.get(lost[0]).unwrap_err().is_missing_object());
    assert_eq!(store.lost_values().len(), lost.len());
    assert_eq!(store.cold_status().failure, None);

    let cold_before = process.cold_files().len();
    process.put_cold(100..140);
    assert!(process.cold_files().len() >= cold_before + 8 && store.cold_accepts_files());
    machine.mount(0);
    process.pass(10);
    assert_eq!(heal_alone(store), 0);
    assert_eq!((missing(store), store.damages()), (MissingFiles::default(), vec![]));
    assert_eq!(process.unreadable(0..140), [0; 0]);
}

/// Catches: moves that stop because all objects are missing; a scrub that names no key.
#[test]
fn only_disk_can_be_replaced_and_its_keys_are_named() {
    let mut machine = Machine::large(1);
    let process = machine.start();
    process.put_cold(0..40);
    process.close();
    machine.disks = Machine::large(1).disks;
    machine.mount(0);
    let process = machine.start();
    let store = &process.node.store;
    process.pass(2);
    assert!(!store.cold_accepts_files());
    process.set.add(&disk_path(0)).unwrap();
    process.put_cold(40..80);
    assert!(machine.objects().len() >= 8);
    // No other replica sends a value.
    let mut refiller = FileHealer::begin(store.clone(), FileFault::Missing);
    while matches!(
        refiller.step(FetchOutcome::Answered, u64::MAX),
        HealStep::Fetch(_) | HealStep::Postponed(_)
    ) {}
    let mut named: Vec<Bytes> = store.lost_values().into_iter().map(|lost| lost.key).collect();
    let mut lost: Vec<Bytes> = process.unreadable(0..80).into_iter().map(key).collect();
    named.sort();
    lost.sort();
    assert!(named == lost && lost.len() > 30, "{named:?} {lost:?}");
}

/// Catches: scrubs that skip objects; damage that spreads to the neighbours of a value.
#[test]
fn flipped_bit_on_a_disk_is_found_and_healed_like_a_local_one() {
    let machine = Machine::large(2);
    let process = machine.start();
    let store = &process.node.store;
    process.put_cold(0..40);
    let object = machine.objects_on(1).remove(0);
    machine.disks[1].0.corrupt(&object, 20 * KIB, 1).unwrap();
    assert_eq!(scrub(store), 1);
    assert_eq!(process.unreadable(0..40).len(), 1);
    fetch_copies(store, &replica(40));
    assert_eq!(heal_alone(store), 1);
    process.pass(5);
    assert_eq!((scrub(store), store.damages(), process.unreadable(0..40)), (0, vec![], vec![]));
    assert!(!machine.objects().contains(&object));
}

/// Catches: zeroes of a retirement that are served, or that stay until a scrub finds them.
#[test]
fn bad_sector_of_a_retiring_disk_is_healed_without_a_scrub() {
    let machine = Machine::large(2);
    let process = machine.start();
    let store = &process.node.store;
    process.put_cold(0..40);
    let object = machine.objects_on(1).remove(0);
    // Three whole reads, and then the sixth block.
    for nth in [1, 2, 3, 9] {
        let path_contains = object.to_str().unwrap().into();
        let rule = Rule { op: OpKind::Read, path_contains, nth, times: Times::Once, error: Fault::Eio };
        machine.disks[1].1.fail(rule);
    }
    process.set.retire(&disk_path(1)).unwrap();
    process.pass(30);
    assert_eq!(store.damages().len(), 1);
    assert_eq!(process.unreadable(0..40).len(), 1);
    fetch_copies(store, &replica(40));
    assert_eq!(heal_alone(store), 1);
    process.pass(5);
    assert_eq!((scrub(store), store.damages(), process.unreadable(0..40)), (0, vec![], vec![]));
}

/// Catches: a bad sector that loses its whole object or disk; a scrub that checks the page cache.
#[test]
fn bad_sector_is_found_past_the_page_cache_and_costs_one_value() {
    for is_cached in [false, true] {
        let machine = Machine::large(2);
        let process = machine.start();
        process.put_cold(0..40);
        process.close();
        let object = machine.objects_on(1).remove(0);
        let disk = BadSectorVfs {
            inner: machine.disks[1].0.clone(),
            file: object.clone(),
            offset: 20 * KIB,
            is_cached,
        };
        machine.mounts.mount(disk_path(1), Arc::new(disk));
        let process = machine.start();
        let store = &process.node.store;
        assert_eq!(scrub(store), 1);
        process.pass(10);
        assert_eq!((missing(store).files, process.unreadable(0..40).len()), (0, usize::from(!is_cached)));
        fetch_copies(store, &replica(40));
        assert_eq!(heal_alone(store), 1);
        process.pass(5);
        assert_eq!((scrub(store), store.damages(), process.unreadable(0..40)), (0, vec![], vec![]));
        assert!(!machine.objects().contains(&object));
    }
}

/// Runs a transfer. The sender gets its missing values from `replica`.
fn transfer(from: &Store, to: &Process, replica: &Store) {
    let export = from.export();
    let at = export.at().unwrap();
    let time = export.time();
    let outgoing = Arc::new(OutgoingTransfer::new(export).unwrap());
    let mut incoming = IncomingTransfer::begin(&to.node.store, at).unwrap();
    let mut choice = ValueChoice::new(RoundLimits { page_bytes: 256 * KIB, ..RoundLimits::default() });
    let page = outgoing.survey_page(Bytes::new()).unwrap();
    choice.add(&outgoing, &page, &incoming.survey(&page.versions).unwrap()).unwrap();
    incoming.end_survey(choice.totals()).unwrap();
    let mut fill = ValueFill::new(outgoing.clone(), choice);
    let mut rounds = 0;
    loop {
        match waiting(Patience::Background, || fill.next_page()) {
            Ok(page) if page.is_empty() => break,
            Ok(page) => incoming.store_values(page).unwrap(),
            Err(error) => {
                assert!(!from.lost_values().is_empty(), "{error}");
                rounds += 1;
                assert_eq!(rounds, 1, "one round fetches all missing values");
                fetch_copies(from, replica);
            }
        }
        to.pass(1);
    }
    incoming.begin_adoption().unwrap();
    incoming.adopt(&outgoing.version_page(None).unwrap().versions).unwrap();
    assert!(to.node.store.install(incoming.finish().unwrap(), at, time, None).unwrap());
}

/// Catches: a node with a small data directory that can never be replaced; a transfer that needs all disks.
#[test]
fn transfer_fills_a_small_data_directory_while_each_side_lacks_a_disk() {
    let sending = Machine::large(3);
    let receiving = Machine::new(4 * MIB, &[16 * MIB; 3]);
    let sender = sending.start();
    let receiver = receiving.start_with(|options| options.cold.disk_percent = 70);
    sender.put_cold(0..400);
    receiver.put_cold(0..100);
    for (machine, process) in [(&sending, &sender), (&receiving, &receiver)] {
        machine.unmount(1);
        process.pass(10);
        assert!(missing(&process.node.store).files > 0);
    }
    transfer(&sender.node.store, &receiver, &replica(400));
    receiver.pass(5);
    assert_eq!(receiver.unreadable(0..400), [0; 0]);
    assert_eq!(missing(&receiver.node.store), MissingFiles::default());
}

/// Catches: a copy that does not start; one that forgets the objects of a disk that was absent at its first start.
#[test]
fn copy_starts_without_a_disk_and_adopts_its_objects_later() {
    let machine = Machine::large(2);
    let process = machine.start();
    process.put_cold(0..60);
    let copy_dir = Path::new("/copy");
    process.node.store.checkpoint(copy_dir).unwrap();
    process.close();
    assert!(machine.data.exists(&copy_dir.join("DISKS")).unwrap());
    let start_copy = || machine.start_in(World::stepped(machine.mounts.clone()), copy_dir, HOME + 1, |_| {});
    let on_absent_disk = machine.objects_on(1).len() as u64;
    machine.unmount(1);
    let copy = start_copy();
    copy.pass(2);
    assert_eq!(missing(&copy.node.store).files, on_absent_disk);
    let held = holds(&*copy.set, HOME).unwrap().into_iter().find(|hold| hold.name.starts_with("copy-"));
    assert_eq!(held.unwrap().objects.len() as u64, on_absent_disk);
    let refused = copy.node.store.checkpoint(Path::new("/lacking")).unwrap_err();
    assert!(refused.to_string().contains("kvadmin disk list"), "{refused}");
    copy.close();
    machine.mount(1);
    let copy = start_copy();
    copy.pass(2);
    assert_eq!((missing(&copy.node.store).files, copy.unreadable(0..60)), (0, vec![]));
}

/// Catches: a copy that takes a disk of its original for a foreign one, once `DISKS` has only the own home.
#[test]
fn copy_adopts_a_disk_that_returns_at_another_path() {
    let machine = Machine::large(2);
    let process = machine.start();
    process.put_cold(0..60);
    let copy_dir = Path::new("/copy");
    process.node.store.checkpoint(copy_dir).unwrap();
    process.close();
    let start_copy = || machine.start_in(World::stepped(machine.mounts.clone()), copy_dir, HOME + 1, |_| {});
    let mount =
        |disk: usize, at: usize| machine.mounts.mount(disk_path(at), Arc::new(machine.disks[disk].1.clone()));
    for at in 0..2 {
        mount(0, at);
        machine.unmount(1 - at);
        let copy = start_copy();
        copy.pass(2);
        assert!(missing(&copy.node.store).files > 0);
        copy.close();
    }
    mount(1, 0);
    let copy = start_copy();
    copy.pass(2);
    assert_eq!((missing(&copy.node.store).files, copy.unreadable(0..60)), (0, vec![]));
}

/// Catches: one worker for all disks; a recall, a backup or a shutdown that waits for a move.
#[test]
fn hanging_disk_stops_only_its_own_move() -> Result<(), StoreError> {
    let machine = Machine::large(3);
    let process = machine.start_with_threads();
    let store = &process.node.store;
    let hanging = machine.disks[0].1.block_sync(".tmp");
    process.put(0..200);
    store.flush()?;
    hanging.wait_until_blocked();
    kv_testkit::wait().block_until(|| process.cold_files().len(), |files| *files >= 40);
    assert_eq!(process.unreadable(0..200), [0; 0]);
    assert!(store.export_files()?.files_after("", usize::MAX).iter().all(|file| file.name != "DISKS"));
    assert_eq!(store.recall(&process.cold_files()[..1])?.files, 1);
    store.close()?;
    assert!(hanging.waiting() > 0);
    Ok(())
}
