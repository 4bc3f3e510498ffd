//! A collection moves values to other files, and keeps the contents.

use kv_lsm::gc::{Eligibility, file_usage};
use kv_lsm::{ScanRange, StoreError};

use super::node::*;
use super::support::*;

#[test]
fn moved_values_are_read_from_their_new_location() {
    let (disk, world) = memory();
    let node = world.open().unwrap();
    node.write_entries_to(200);
    flush_and_purge(&node).unwrap();
    world.run_background_work();
    let (before, stored) = (tables(&disk), records(&node.store.export()));
    let victims = collectable_files(&node.store);
    assert!(victims.len() > 3, "{victims:?}");
    let done = collect(&node.store, &victims).unwrap();
    assert_eq!((done.runs, done.files), (1, victims.len() as u64));
    assert!(done.values > 10 && done.written_bytes < done.freed_bytes, "{done:?}");
    assert_eq!(node.store.gc_stats(), done);
    assert!(tables(&disk) == before, "GC writes no table");
    assert!(victims.iter().all(|file| !file_exists(&disk, *file)));
    assert_no_orphans(&disk, &node.store);
    // Codec, checksum and bytes of each value are unchanged.
    assert!(records(&node.store.export()) == stored);
    assert_eq!(node.contents(), contents_after(200));
    node.store.close().unwrap();
    assert_eq!(assert_intact(&world.vfs).keys, contents_after(200).len() as u64);
    drop(node);
    let node = world.open().unwrap();
    assert_eq!(node.contents(), contents_after(200));
    assert!(records(&node.store.export()) == stored);
}

/// The live bytes and values that GC uses equal those of a full scan. Here the tables contain only the newest
/// version of each key, so each value counts once.
#[test]
fn live_values_are_counted_exactly() {
    let (_disk, world) = memory();
    let node = world.open().unwrap();
    for round in 1..=4u64 {
        let term = round;
        node.write_entries_in_term(term, round * 70);
        flush_and_purge(&node).unwrap();
        world.run_background_work();
        collect_all(&node.store).unwrap();
        let (mut values, mut bytes) = (0, 0);
        for item in node.store.scan(ScanRange::default()).unwrap() {
            if let kv_lsm::key::InternalValue::Pointer(at, _) = item.unwrap().slot {
                values += 1;
                bytes += u64::from(at.length);
            }
        }
        let files = file_usage(&node.store.state());
        assert_eq!(files.iter().map(|found| found.live_values).sum::<u64>(), values);
        assert_eq!(files.iter().map(|found| found.live_bytes).sum::<u64>(), bytes);
    }
}

/// GC also collects files that it has written. The remap of a value that moves again leads directly to the
/// newest location.
#[test]
fn remaps_never_chain() {
    let (_disk, world) = memory();
    let mut node = world.open().unwrap();
    for round in 1..=6u64 {
        let term = round;
        node.write_entries_in_term(term, round * 60);
        flush_and_purge(&node).unwrap();
        world.run_background_work();
        collect_all(&node.store).unwrap();
        let state = node.store.state();
        // The collection has replaced all complete files with one new file.
        let [output] = collectable_files(&node.store)[..] else {
            panic!("{:?}", collectable_files(&node.store))
        };
        for segment in state.segments.values().filter(|segment| segment.remapped) {
            assert_eq!(segment.file, output, "{segment:?}");
        }
        assert_eq!(node.contents(), contents_after(round * 60));
        if round % 2 == 0 {
            node.store.close().unwrap();
            assert_intact(&world.vfs);
        } else {
            node.store.stop();
        }
        drop(node);
        node = world.open().unwrap();
        assert_eq!(node.contents(), contents_after(round * 60));
    }
    let remapped = node.store.state().segments.values().filter(|segment| segment.remapped).count();
    assert!(remapped > 1, "{remapped}");
}

/// The purge deletes most files without live values. GC deletes the others, and does not read them.
#[test]
fn a_file_without_live_values_is_dropped_unread() {
    let (disk, world) = memory();
    let node = world.open().unwrap();
    let keys: Vec<u64> = (0..40).collect();
    for _ in 0..3 {
        let put = |number: &u64| (key(*number), Some(value(*number, 9_000)));
        keys.iter().map(put).for_each(|change| assert!(node.write(&[change]).is_ok()));
        node.store.flush().unwrap();
        world.run_background_work();
    }
    keys.iter().for_each(|number| assert!(node.write(&[(key(*number), None)]).is_ok()));
    node.store.flush().unwrap();
    world.run_background_work();
    let before = file_usage(&node.store.state()).len();
    flush_and_purge(&node).unwrap();
    assert!(file_usage(&node.store.state()).len() < before);
    assert!(node.contents().is_empty());
    let done = collect_all(&node.store);
    // The files are deleted without a read. If the purge has left none to collect, the error is `Cancelled`.
    assert!(done.as_ref().is_ok_and(|done| done.read_bytes == 0) || done.is_err(), "{done:?}");
    assert_no_orphans(&disk, &node.store);
}

#[test]
fn files_that_the_log_needs_are_not_collected() {
    let (_disk, world) = memory();
    let node = world.open().unwrap();
    node.write_entries_to(120);
    node.store.flush().unwrap();
    let refused = |file: u64| {
        let error = collect(&node.store, &[file]).unwrap_err();
        assert!(matches!(error, StoreError::Invalid(_)), "{error}");
        error.to_string()
    };
    let found = file_usage(&node.store.state());
    assert!(refused(found[0].file).contains("AboveFloor"), "{found:?}");
    assert!(refused(found.last().unwrap().file).contains("Active"), "{found:?}");
    assert!(refused(7_000).contains("no such file"));
    node.store.purge(node.store.flushed().unwrap()).unwrap();
    let victims = collectable_files(&node.store);
    collect(&node.store, &victims).unwrap();
    assert!(refused(victims[0]).contains("no such file"), "the file was collected");
    let mut left = file_usage(&node.store.state()).into_iter();
    let needed_by_log = left.find(|found| found.standing != Eligibility::Complete);
    assert!(needed_by_log.is_some(), "the files that the log needs are left");
}

/// A collection must not bring back a deleted key. In Badger #2286, GC finds a value live. Then its key is
/// deleted, a compaction drops the tombstone and the value, and GC writes key and value back. The GC of this
/// store writes no keys: if a key is deleted during the collection, its value is garbage in the new file.
#[test]
fn keys_deleted_during_a_collection_stay_deleted() {
    let (disk, world) = memory();
    let node = world.open().unwrap();
    node.write_entries_to(160);
    flush_and_purge(&node).unwrap();
    world.run_background_work();
    let mut collection = node.store.begin_gc_job(&collectable_files(&node.store)).unwrap();
    let (mut steps, step_bytes) = (1, 1);
    while collection.step(step_bytes).unwrap() {
        steps += 1;
        assert!(steps < 1_000, "the collection does not end");
    }
    assert!(steps > 2, "{steps} steps");
    // Overwrites a third of the keys, deletes a third, and leaves the others.
    let mut expected = contents_after(160);
    let keys: Vec<_> = expected.keys().cloned().collect();
    for (number, key) in keys.into_iter().enumerate() {
        let new = match number % 3 {
            0 => Some(value(number as u64, 4_000)),
            1 => None,
            _ => continue,
        };
        match &new {
            Some(new) => drop(expected.insert(key.clone(), new.clone())),
            None => drop(expected.remove(&key)),
        }
        node.write(&[(key, new)]).unwrap();
    }
    node.store.flush().unwrap();
    world.run_background_work();
    collection.finish().unwrap();
    assert_eq!(node.contents(), expected);
    node.store.close().unwrap();
    drop(node);
    assert_intact(&world.vfs);
    let node = world.open().unwrap();
    assert_eq!(node.contents(), expected);
    flush_and_purge(&node).unwrap();
    collect_all(&node.store).unwrap();
    assert_eq!(node.contents(), expected);
    assert_no_orphans(&disk, &node.store);
}

#[test]
fn a_cancelled_collection_leaves_no_file() {
    let (disk, world) = memory();
    let node = world.open().unwrap();
    node.write_entries_to(160);
    flush_and_purge(&node).unwrap();
    world.run_background_work();
    let (before, victims) = (disk.files(), collectable_files(&node.store));
    let mut collection = node.store.begin_gc_job(&victims).unwrap();
    let other = collect(&node.store, &victims[..1]).unwrap_err();
    assert!(matches!(other, StoreError::Cancelled(_)), "a file is in one collection at a time: {other}");
    while collection.step(1 << 10).unwrap() {
        if disk.files().len() > before.len() {
            break;
        }
    }
    assert!(disk.files().len() > before.len(), "the collection has created no file");
    drop(collection);
    assert_eq!(disk.files(), before);
    collect(&node.store, &victims).unwrap();
    assert_eq!(node.contents(), contents_after(160));
}
