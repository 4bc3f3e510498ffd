//! Values that a disk has damaged are replaced by copies from another replica.

use std::collections::{BTreeSet, VecDeque};

use kv_fixture::heal::{heal_alone, heal_from};
use kv_fixture::rng::TestRng;
use kv_lsm::{ScanRange, StoreError};
use kv_manifest::names;
use kv_vfs::Vfs as _;
use kv_vlog::Vote;

use super::node::*;
use super::support::*;

/// Catches: a damaged value that stays an error although another replica has it; a copy of another version, or a damaged
/// one, that is accepted; a file that stays damaged.
#[test]
fn copies_replace_damaged_values() {
    let (disk, world) = memory();
    let (_, other_world) = memory();
    let open = |world: &World| {
        let node = world.open().unwrap();
        node.write_entries_to(200);
        // Without overwritten versions, whose values no other replica may have.
        node.store.compact_range(&ScanRange::default()).unwrap();
        flush_and_purge(&node).unwrap();
        world.run_background_work();
        node
    };
    let (node, replica) = (open(&world), open(&other_world));
    let files = collectable_files(&node.store);
    for file in &files {
        let path = dir().join(names::segment_name(*file));
        let bytes = disk.read_file(&path).unwrap().len() as u64;
        (1..16).for_each(|part| disk.corrupt(&path, bytes * part / 16, 1).unwrap());
    }
    let contents = contents_after(200);
    let read = |key| node.store.get(key, None).map(|found| found.map(|found| found.value));
    let failed = contents.keys().filter(|key| read(key).is_err_and(|error| error.is_damage())).count();
    let lost = node.store.lost_values();
    assert!(failed > 5 && lost.len() == failed, "{failed} of {}, {lost:?}", contents.len());
    assert!(node.store.damaged_values().is_some());

    for value in &lost {
        assert_eq!(replica.store.export().version(&value.key, value.revision + 1).unwrap(), None);
        let copy = replica.store.export().version(&value.key, value.revision).unwrap().unwrap();
        let mut other = copy.clone();
        other.seq += 1;
        assert!(matches!(node.store.add_copy(value, other), Err(StoreError::Received(_))));
        node.store.add_copy(value, copy).unwrap();
    }
    assert_eq!((node.store.lost_values(), node.store.damaged_values()), (vec![], None));
    assert_eq!(node.contents(), contents);

    assert!(heal_alone(&node.store) > 0);
    assert_eq!(node.store.gc_audit().unwrap(), []);
    assert_eq!(heal_alone(&node.store), 0, "nothing is left");
    assert_eq!(node.contents(), contents);
    // The other files have damage only between live values.
    collect_all(&node.store).unwrap();
    node.store.close().unwrap();
    assert_intact(&world.vfs);
}

/// Writes all damaged tables anew, with the help of a replica. Returns the number of repairs.
fn repair_tables(node: &Node, replica: &Node) -> u64 {
    let mut repaired = 0;
    let mut damages = VecDeque::from(node.store.lost_versions().unwrap());
    while let Some(damage) = damages.pop_front() {
        let mut lists = Vec::new();
        for mut range in damage.key_ranges() {
            loop {
                let list = replica.store.list_versions(&range, 300).unwrap();
                let (is_complete, last) = (list.is_complete, list.versions.last().cloned());
                lists.push(list);
                if is_complete {
                    break;
                }
                range.smallest = [&last.unwrap().key[..], b"\0"].concat();
            }
        }
        let mut repair = match node.store.plan_repair(damage, &lists) {
            Err(StoreError::Cancelled(_)) => continue,
            planned => planned.unwrap(),
        };
        for (key, revision) in repair.without_value() {
            let sent = replica.store.export().version(&key, revision).unwrap().unwrap();
            repair.add_value(sent).unwrap();
        }
        node.store.repair_table(repair).unwrap();
        damages = node.store.lost_versions().unwrap().into();
        repaired += 1;
        assert!(repaired < 100, "the same damage is repaired again and again");
    }
    repaired
}

/// Catches: a repaired table that lacks a version, or brings a deleted key or an older value back; a repair that loses
/// what was written meanwhile.
#[test]
fn tables_are_repaired_with_versions_of_a_replica() {
    let mut lost_keys = 0;
    for seed in 0..kv_testkit::quick_or_long(37, 120u64) {
        let (disk, world) = memory();
        let (_, other_world) = memory();
        let (node, replica) = (world.open().unwrap(), other_world.open().unwrap());
        let entries = 60 + seed % 37 * 17;
        for node in [&node, &replica] {
            node.write_entries_to(entries);
        }
        if seed % 3 == 0 {
            node.store.compact_range(&ScanRange::default()).unwrap();
        }
        if seed % 4 == 1 {
            flush_and_purge(&node).unwrap();
            collect_all(&node.store).unwrap();
        }
        node.store.flush().unwrap();
        world.run_background_work();
        let mut rng = TestRng(seed);
        for (path, bytes) in tables(&disk) {
            let random = rng.roll();
            if (random >> 33).is_multiple_of(3) {
                disk.corrupt(&path, (random >> 40) % bytes.len() as u64, 1).unwrap();
            }
        }
        // No cache hides the damage from a verification.
        node.store.verify_tables();
        let is_lost = |key: &&bytes::Bytes| node.store.get(key, None).is_err();
        lost_keys += contents_after(entries).keys().filter(is_lost).count();
        let snapshot = node.store.snapshot();
        let (before, after) = (contents_after(entries), contents_after(entries + 5));
        let changed: BTreeSet<_> = (entries + 1..=entries + 5).map(|index| change(index).0).collect();
        for node in [&replica, &node] {
            node.write_entries_to(entries + 5);
        }
        repair_tables(&node, &replica);
        for number in 0..90 {
            let found = node.store.get(&key(number), None).unwrap().map(|found| found.value);
            assert_eq!(found.as_ref(), after.get(&key(number)), "seed {seed}, key {number}");
        }
        // A snapshot from before the repair still sees its state, except for lost versions that were overwritten.
        for number in 0..90 {
            let key = key(number);
            match snapshot.get(&key, None) {
                Ok(found) => {
                    assert_eq!(found.map(|found| found.value).as_ref(), before.get(&key), "{seed}: {key:?}");
                }
                Err(error) => {
                    assert!(error.is_damage() && changed.contains(&key), "seed {seed}, {key:?}: {error}");
                }
            }
        }
        drop(snapshot);
        repair_tables(&node, &replica);
        assert!(node.store.damaged_tables().is_empty());
        assert_eq!(node.contents(), contents_after(entries + 5), "seed {seed}");
        assert_eq!(node.store.gc_audit().unwrap(), []);
        for node in [&replica, &node] {
            node.write_entries_to(entries + 100);
        }
        node.store.compact_range(&ScanRange::default()).unwrap();
        assert_eq!(node.contents(), contents_after(entries + 100), "seed {seed}");
        node.store.close().unwrap();
        assert_intact(&world.vfs);
        assert_eq!(world.open().unwrap().contents(), contents_after(entries + 100), "seed {seed}");
    }
    assert!(lost_keys > kv_testkit::quick_or_long(10, 30), "{lost_keys}");
}

/// Catches: a repair that forgets a lost tombstone, so that older versions in deeper levels are back.
#[test]
fn deleted_keys_stay_deleted_when_their_tombstones_are_lost() {
    let (disk, world) = memory();
    let (_, other_world) = memory();
    let (node, replica) = (world.open().unwrap(), other_world.open().unwrap());
    for node in [&node, &replica] {
        node.write(&(0..10).map(|n| (key(n), Some(value(n, 2_000)))).collect::<Vec<_>>()).unwrap();
        node.store.compact_range(&ScanRange::default()).unwrap();
    }
    let before = tables(&disk);
    let deletes = (0..10).step_by(2).map(|n| (key(n), None)).collect::<Vec<_>>();
    for node in [&node, &replica] {
        node.write(&deletes).unwrap();
        node.store.flush().unwrap();
    }
    let new: Vec<_> = tables(&disk).into_keys().filter(|path| !before.contains_key(path)).collect();
    new.iter().for_each(|path| disk.corrupt(path, 12, 1).unwrap());
    assert!(node.store.get(&key(0), None).is_err());
    assert_eq!(repair_tables(&node, &replica), 1);
    let expected: Contents = (1..10).step_by(2).map(|n| (key(n), value(n, 2_000))).collect();
    assert_eq!(node.contents(), expected);
    node.store.compact_range(&ScanRange::default()).unwrap();
    assert_eq!(node.contents(), expected);
}

/// Reads all segments, and returns the number of damaged ones.
fn damaged_segments(node: &Node) -> usize {
    let segments = node.store.state().segments;
    segments
        .values()
        .filter(|segment| node.store.verify_segment(segment).is_err_and(|error| error.is_damage()))
        .count()
}

/// Catches: damage in overwritten values, between values, or in the newest part of the log, that stays for ever; a
/// repaired file that lacks a value.
#[test]
fn damage_anywhere_in_the_segments_is_repaired() {
    let mut damaged = 0;
    for seed in 0..24u64 {
        let (disk, world) = memory();
        let (_, other_world) = memory();
        let (node, replica) = (world.open().unwrap(), other_world.open().unwrap());
        for node in [&node, &replica] {
            node.write_entries_to(100 + seed % 20 * 5);
            if seed % 3 == 0 {
                flush_and_purge(node).unwrap();
                collect_all(&node.store).unwrap();
            }
            node.write_entries_to(200);
        }
        // A node of a cluster always has a vote.
        node.store
            .log()
            .save_vote(Vote { term: 1, node: Some(1), committed: true }, Box::new(|_| {}))
            .unwrap();
        node.store.log().wait_durable().unwrap();
        world.run_background_work();
        let mut rng = TestRng(seed);
        for file in disk.list(dir()).unwrap() {
            let random = rng.roll();
            let is_segment = matches!(names::parse(&file.name), Some(names::FileName::Segment(_)));
            // The header of a segment is only read when the store is opened.
            let at = 4096 + (random >> 40) % file.len.saturating_sub(4096).max(1);
            if is_segment && (random >> 33).is_multiple_of(2) && at < file.len {
                disk.corrupt(&dir().join(&file.name), at, 1).unwrap();
            }
        }
        damaged += damaged_segments(&node);
        for _ in 0..4 {
            if let Some(last) = node.store.damaged_log_end().unwrap() {
                let at = node.store.log().term_starts(last, last)[0];
                node.store.purge(at).unwrap();
            }
            heal_from(&node.store, &replica.store).unwrap();
            world.run_background_work();
        }
        assert_eq!((damaged_segments(&node), node.store.damaged_values()), (0, None), "seed {seed}");
        assert_eq!(node.contents(), contents_after(200), "seed {seed}");
        node.write_entries_to(220);
        node.store.close().unwrap();
        assert_intact(&world.vfs);
        assert_eq!(world.open().unwrap().contents(), contents_after(220), "seed {seed}");
    }
    assert!(damaged > 20, "{damaged}");
}

/// Catches: a file of moved values that stays damaged, because the repair looks its lost values up in the damaged remap.
#[test]
fn file_with_a_damaged_remap_is_repaired() {
    let (disk, world) = memory();
    let (_, other_world) = memory();
    let (node, replica) = (world.open().unwrap(), other_world.open().unwrap());
    for node in [&node, &replica] {
        node.write_entries_to(200);
        node.store.compact_range(&ScanRange::default()).unwrap();
    }
    flush_and_purge(&node).unwrap();
    collect_all(&node.store).unwrap();
    let state = node.store.state();
    let moved = state.owner_of(written_by_gc(&node.store).file).unwrap();
    node.store.close().unwrap();
    let footer = moved.sealed.as_ref().unwrap().end;
    disk.corrupt(&dir().join(names::segment_name(moved.file)), footer + 8, 1).unwrap();
    let node = world.open().unwrap();
    assert_eq!((damaged_segments(&node), heal_alone(&node.store)), (1, 0));
    for lost in node.store.lost_values() {
        let copy = replica.store.export().version(&lost.key, lost.revision).unwrap().unwrap();
        node.store.add_copy(&lost, copy).unwrap();
    }
    assert_eq!((heal_alone(&node.store), damaged_segments(&node)), (1, 0));
    assert_eq!(node.contents(), contents_after(200));
}

/// Catches: hashes that depend on how values are stored, or that miss a difference; a key that no range includes.
#[test]
fn hashes_of_ranges_depend_only_on_the_contents() {
    let (world, other_world) = (memory().1, memory().1);
    let (node, replica) = (world.open().unwrap(), other_world.open().unwrap());
    for node in [&node, &replica] {
        node.write_entries_to(200);
    }
    flush_and_purge(&node).unwrap();
    collect_all(&node.store).unwrap();
    let compare = || {
        let (mut next, mut keys, mut differing) = (Some(bytes::Bytes::new()), 0, 0);
        while let Some(from) = next {
            let own =
                node.store.export().hash_range(ScanRange { from: from.clone(), to: None }, 9_000).unwrap();
            let range = ScanRange { from, to: own.to.clone() };
            differing += u64::from(replica.store.export().hash_range(range, u64::MAX).unwrap() != own);
            (next, keys) = (own.to, keys + own.keys);
        }
        assert_eq!(keys, node.contents().len() as u64);
        differing
    };
    assert_eq!(compare(), 0);
    node.write(&[(key(40), Some(value(1, 2_000)))]).unwrap();
    replica.write(&[(key(40), Some(value(2, 2_000)))]).unwrap();
    assert_eq!(compare(), 1);
}
