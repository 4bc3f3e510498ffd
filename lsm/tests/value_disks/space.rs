//! Moves, GC, and the limit of puts.

use std::time::Duration;

use kv_lsm::cold::{DiskState, put_margin, why_moves_free_nothing};
use kv_vfs::{OpKind, Vfs};

use super::machine::*;
use crate::snapshot::node::{key, memory, value};

/// Puts keys from `first` on as a server would, until they are refused for a minute. Returns their number.
fn fill(process: &Process, first: u64, keeps_busy: bool) -> u64 {
    let store = &process.node.store;
    let has_space = || {
        let data = store.disk_space().unwrap();
        put_margin(store).unwrap().unwrap() >= VALUE_BYTES && data.available_bytes >= data.reserve_bytes
    };
    for number in first.. {
        for _ in (0..60).take_while(|_| !has_space()) {
            if keeps_busy {
                process.delete([u64::MAX].into_iter());
            }
            process.pass(1);
        }
        if !has_space() {
            return number - first;
        }
        process.put(number..number + 1);
        process.pass(u64::from(number % 4 == 0));
    }
    unreachable!()
}

/// Catches: a read-back; a claim or a cache as for object storage; all files on one disk.
#[test]
fn files_move_to_all_disks_without_being_read_there() {
    let machine = Machine::large(3);
    let process = machine.start();
    let reads = || machine.disks.iter().map(|(_, disk)| disk.count(OpKind::Read)).sum::<u64>();
    let reads_before = reads();
    process.put_cold(0..100);
    assert!(process.cold_files().len() >= 20);
    assert!((0..3).all(|disk| !machine.objects_on(disk).is_empty()));
    assert_eq!((machine.objects().len(), reads()), (process.cold_files().len(), reads_before));
    process.close();
    let process = machine.start();
    assert_eq!(process.unreadable(0..100), [0; 0]);
    assert_eq!(process.node.store.cold_status().cache_bytes_max, 0);
    assert_eq!(process.node.store.state().cold.claim().current, 0);
    assert_eq!(put_margin(&memory().1.open().unwrap().store).unwrap(), None);
}

/// Catches: free space that counts twice, so that puts take the space of GC.
#[test]
fn disk_on_the_file_system_of_the_data_directory_adds_no_space() {
    let machine = Machine::large(1);
    machine.unmount(0);
    machine.data.create_dir_all(&disk_path(0)).unwrap();
    let process = machine.start();
    assert_eq!(process.set.disks()[0].state, DiskState::InUse);
    let margin = put_margin(&process.node.store).unwrap().unwrap();
    assert!((1..256 * MIB).contains(&margin), "{margin}");
}

/// Catches: disks that stay full after deletes, also in a store that is never idle; small disks that are full first.
#[test]
fn full_disks_take_the_same_amount_again_after_all_keys_are_deleted() {
    let machine = Machine::new(6 * MIB, &[2 * MIB, 4 * MIB, 8 * MIB]);
    let process = machine.start_with(|options| {
        options.cold.disk_percent = 70;
        options.l0_tables_max = 8;
    });
    let first = fill(&process, 0, false);
    for disk in process.set.disks() {
        assert!(disk.space.unwrap().available < 2 * 128 * KIB, "{disk:?}");
    }
    let why = why_moves_free_nothing(&process.node.store).unwrap();
    assert!(why.contains("are full") && why.contains("kvadmin disk list"), "{why}");
    assert!(!process.node.store.cold_frees_disk_space(), "puts would wait in vain");
    process.delete(0..first);
    let second = fill(&process, first, true);
    assert!(second >= first * 95 / 100, "{second} of {first}");
    assert_eq!(process.unreadable(first..first + second), [0; 0]);
}

/// Catches: a full node that collects nothing; the threshold of object storage; files that only shrink.
#[test]
fn full_disks_free_scattered_garbage_and_merge_the_rest() {
    let machine = Machine::new(3 * MIB, &[4 * MIB, 4 * MIB]);
    let process = machine.start_with(|options| options.cold.disk_percent = 70);
    let count = fill(&process, 0, false);
    process.delete((0..count).filter(|number| number % 3 == 0));
    process.pass(120);
    let margin = put_margin(&process.node.store).unwrap().unwrap();
    assert!(margin >= count / 3 * VALUE_BYTES / 2, "{margin} bytes after {count} keys");
    process.delete((0..count).filter(|number| number % 3 == 1));
    let jobs_before = process.node.store.gc_stats();
    process.pass(120);
    let jobs = process.node.store.gc_stats();
    assert!(
        jobs.files - jobs_before.files > (jobs.runs - jobs_before.runs) * 3 / 2,
        "{jobs_before:?} {jobs:?}"
    );
    assert_eq!(process.unreadable((0..count).filter(|number| number % 3 == 2)), [0; 0]);
    process.pass(120);
    assert_eq!(process.node.store.gc_stats(), jobs, "files go back and forth");
    assert_eq!(machine.objects().len(), process.cold_files().len());
}

/// Catches: puts that are refused beside empty disks; short values that move while the data directory has space.
#[test]
fn short_values_move_only_from_a_nearly_full_data_directory() {
    let machine = Machine::new(4 * MIB, &[64 * MIB]);
    let process = machine.start();
    let put_mib = |mib: u64| {
        for entry in mib * 32..(mib + 1) * 32 {
            let changes =
                (entry * 8..(entry + 1) * 8).map(|number| (key(number), Some(value(2 * number, 4_000))));
            process.node.write(&changes.collect::<Vec<_>>()).unwrap();
            process.pass(1);
        }
    };
    (0..2).for_each(put_mib);
    assert_eq!(process.cold_files(), [0; 0]);
    (2..8).for_each(put_mib);
    assert!(process.cold_files().len() > 30);
    assert_eq!(process.get(0).unwrap(), Some(value(0, 4_000)));
}

/// Catches: a rate limit that each mover has for itself.
#[test]
fn all_movers_share_the_rate_limit() {
    let machine = Machine::large(4);
    let process = machine.start_with(|options| {
        // A quarter of it applies on an empty disk.
        options.cold.bytes_per_second_max = 4 * 64 * KIB;
        options.idle_after = Duration::from_secs(1);
    });
    process.put(0..200);
    process.pass(20);
    let moved = process.node.store.cold_status().counters.moved_bytes;
    assert!((512 * KIB..=22 * 64 * KIB).contains(&moved), "{moved}");
}
