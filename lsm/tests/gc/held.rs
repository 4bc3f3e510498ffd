//! Held values stay readable, and keep only their own files.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use kv_fixture::heal::heal_alone;
use kv_fixture::rng::TestRng;
use kv_lsm::gc::{GcOptions, Priority};
use kv_lsm::key::InternalValue;
use kv_lsm::{Db, HeldValue, Options, ScanItem, ScanRange, Store};
use kv_manifest::names;

use super::node::*;
use super::support::*;

/// A held value, with the bytes that it must have, and the files in which they were.
struct Download {
    held: HeldValue,
    expected: Bytes,
    files: BTreeSet<u64>,
}

impl Download {
    fn of(store: &Store, key: &Bytes) -> Option<Self> {
        let item = store.find(key).unwrap()?;
        let (expected, files) = (store.read(&item, None).unwrap().value, files_of(store, &item));
        Some(Self { held: HeldValue::new(store, item), expected, files })
    }

    fn is_whole(&self) -> bool {
        self.held.read(0..u64::MAX).unwrap().value == self.expected
    }
}

/// Returns options with which each read needs its file.
fn uncached() -> Options {
    Options { value_cache_bytes: 0, ..options() }
}

/// Returns the files in which the manifest has the bytes of an item.
fn files_of(store: &Store, item: &ScanItem) -> BTreeSet<u64> {
    let segments: Vec<u64> = match (item.parts(), &item.slot) {
        (Some(parts), _) => parts.iter().map(|part| part.pointer.segment).collect(),
        (None, InternalValue::Pointer(at, _)) => vec![at.segment],
        (None, _) => Vec::new(),
    };
    let state = store.state();
    segments.iter().map(|segment| state.segments[segment].file).collect()
}

/// Checks that the directory has exactly those obsolete files that downloads need, and that the reports say so.
fn assert_kept(world: &World, store: &Store, downloads: &[Download], seed: u64) -> usize {
    let state = store.state();
    let mut needed: BTreeSet<u64> = downloads.iter().flat_map(|download| &download.files).copied().collect();
    needed.retain(|file| state.owner_of(*file).is_none());
    let mut orphans = orphans(&*world.vfs, store);
    orphans.sort();
    assert_eq!(orphans, Vec::from_iter(needed.iter().map(|file| names::segment_name(*file))), "seed {seed}");
    let (listed, census) = (store.gc_report(Priority::Normal).unwrap().held, HeldValue::census(store));
    assert_eq!(BTreeSet::from_iter(listed.iter().map(|file| file.file)), needed, "seed {seed}");
    assert_eq!(store.stats().unwrap().held_bytes, listed.iter().map(|file| file.bytes).sum::<u64>());
    assert_eq!((census.values, census.by_file.len()), (downloads.len(), needed.len()), "seed {seed}");
    for file in &listed {
        let holders = downloads.iter().filter(|download| download.files.contains(&file.file)).count();
        assert_eq!((census.by_file[&file.file], &file.by[..]), (holders, &[][..]), "seed {seed}");
    }
    for download in downloads {
        let own = listed.iter().filter(|file| download.files.contains(&file.file));
        assert_eq!(download.held.obsolete_bytes(), own.map(|file| file.bytes).sum::<u64>(), "seed {seed}");
    }
    needed.len()
}

/// Catches: a download that keeps every later obsolete file, as an item does; a held file that is deleted or recycled;
/// wrong bytes at the border of a chunk or a part; reports that miss a held file.
#[test]
fn a_held_value_keeps_its_bytes_and_only_its_files() {
    let (mut kept, mut generation) = (0, 0);
    for seed in 0..4 {
        let mut rng = TestRng::new(seed);
        let mut below = |bound| rng.below(bound);
        let (_disk, world) = memory();
        let gc = GcOptions { automatic: false, ..GcOptions::default() };
        let part_bytes = [10_000, 300_000][seed as usize % 2];
        let db = Db::open_in(&world.environment, dir(), Options { part_bytes, gc, ..uncached() }).unwrap();
        let (store, mut downloads) = (db.store(), Vec::new());
        for _ in 0..120 {
            let key = key(below(4));
            let content =
                value(below(1_000), [10, 5_000, 40_000, 5 * part_bytes / 2][below(4) as usize] as usize);
            match below(12) {
                0..3 => _ = db.put_from(&key, &content[..]).unwrap(),
                3 => _ = db.put_from_with_ttl(&key, &content[..], Duration::from_secs(1)).unwrap(),
                4 => _ = db.delete(&key).unwrap(),
                5..8 => downloads.extend(Download::of(store, &key)),
                8 if !downloads.is_empty() => {
                    _ = downloads.swap_remove(below(downloads.len() as u64) as usize)
                }
                _ => {
                    db.flush().unwrap();
                    if below(2) == 0 {
                        db.compact_range(&ScanRange::default()).unwrap();
                    }
                    store.flushed().into_iter().for_each(|at| store.purge(at).unwrap());
                    if !collectable_files(store).is_empty() {
                        collect_all(store).unwrap();
                    }
                }
            }
            advance_seconds(&world, 1);
            kept += assert_kept(&world, store, &downloads, seed);
            for Download { held, expected, .. } in &downloads {
                let start = below(expected.len() as u64);
                let end = start + below(60_000);
                let wanted = expected.slice(start as usize..expected.len().min(end as usize));
                assert!(held.read(start..end).unwrap().value == wanted, "seed {seed}: {start}..{end}");
            }
            generation =
                store.state().segments.values().map(|segment| segment.generation).fold(generation, u32::max);
        }
        assert!(downloads.iter().all(Download::is_whole), "seed {seed}");
    }
    assert!(kept > 100 && generation > 0, "{kept} obsolete files, generation {generation}");
}

/// Catches: a download that an installation cuts; a drop that deletes files on the caller's thread; an item whose pin
/// is dropped there.
#[test]
fn held_values_outlast_an_installation_and_a_worker_deletes_their_files() {
    let (_, other_world) = memory();
    let source = other_world.open().unwrap();
    source.write_entries_to(60);
    let (disk, world) = memory();
    let node = world.open_with(uncached()).unwrap();
    node.write_entries_to(40);
    let [long_key, short_key] = [key(100), key(101)];
    node.write(&[(long_key.clone(), Some(value(2, 600_000)))]).unwrap();
    node.write(&[(short_key.clone(), Some(value(4, 60_000)))]).unwrap();
    let long = Download::of(&node.store, &long_key).unwrap();
    let item = node.store.find(&short_key).unwrap().unwrap();
    let files = files_of(&node.store, &item);
    assert!(install(&source.store.export(), &node).unwrap());
    world.run_background_work();

    let before = disk.files();
    let short = Download { held: HeldValue::new(&node.store, item), expected: value(4, 60_000), files };
    assert_eq!(disk.files(), before);
    advance_seconds(&world, 1);
    let downloads = [long, short];
    assert!(assert_kept(&world, &node.store, &downloads, 0) > 0 && downloads.iter().all(Download::is_whole));

    let before = disk.files();
    drop(downloads);
    assert_eq!(disk.files(), before);
    advance_seconds(&world, 1);
    assert_kept(&world, &node.store, &[], 0);
}

/// Catches: damage that a download does not list, a copy that it does not use, and a download that stays with the
/// damaged file after the repair has ended.
#[test]
fn a_held_value_is_healed() {
    let ((disk, world), (_, other_world)) = (memory(), memory());
    let [node, replica] = [&world, &other_world].map(|world| {
        let node = world.open_with(uncached()).unwrap();
        node.write(&[(key(100), Some(value(2, 600_000)))]).unwrap();
        node.write_entries_to(30);
        flush_and_purge(&node).unwrap();
        world.run_background_work();
        node
    });
    let [early, late] = [(); 2].map(|()| Download::of(&node.store, &key(100)).unwrap());
    let damaged = *early.files.first().unwrap();
    disk.corrupt(&dir().join(names::segment_name(damaged)), 400_000, 1).unwrap();
    assert_eq!(early.held.read(0..1_000).unwrap().value, early.expected[..1_000]);
    assert!(early.held.read(0..600_000).is_err_and(|error| error.is_damage()));
    let [lost] = &node.store.lost_values()[..] else { panic!("{:?}", node.store.lost_values()) };
    let copy = replica.store.export().version(&lost.key, lost.revision).unwrap().unwrap();
    node.store.add_copy(lost, copy).unwrap();
    assert!(early.is_whole());
    assert_eq!(heal_alone(&node.store), 1);
    assert!(early.is_whole() && late.is_whole());
    world.run_background_work();
    assert!(!file_exists(&disk, damaged) && node.store.lost_values().is_empty());
}

/// Catches: damage that is reported, or a file that is not kept, because a follower has applied an entry before its log
/// has begun the segment of this entry.
#[test]
fn a_value_is_held_before_its_segment_has_a_file() {
    let (_disk, world) = memory();
    let node = world.open_with(uncached()).unwrap();
    node.write(&[(key(100), Some(value(2, 60_000)))]).unwrap();
    let (at, expected) = (term_index(1, node.last() + 1), value(4, 600_000));
    let payload = ops(&[(key(101), Some(expected.clone()))]);
    node.store.log().append(vec![kv_vlog::Entry { at, time: 0, payload }], Box::new(|_| {})).unwrap();
    node.apply(at.index).unwrap();
    let hold = || HeldValue::new(&node.store, node.store.find(&key(101)).unwrap().unwrap());
    let (early, late) = (hold(), hold());
    assert!(early.read(0..600_000).unwrap().value == expected);

    node.write(&[(key(101), None)]).unwrap();
    node.write_entries_to(30);
    node.store.flush().unwrap();
    node.store.compact_range(&ScanRange::default()).unwrap();
    flush_and_purge(&node).unwrap();
    collect_all(&node.store).unwrap();
    world.run_background_work();
    for held in [early, late] {
        assert!(held.read(0..600_000).unwrap().value == expected && held.obsolete_bytes() > 0);
    }
    assert!(node.store.lost_values().is_empty());
}
