//! Collections while readers still use the old files, and while a Raft snapshot is installed, a value is
//! damaged, or a compaction runs.

use kv_lsm::gc::Priority;
use kv_lsm::key::InternalValue;
use kv_lsm::{PinOwner, ScanRange, StoreError};
use kv_manifest::names;

use super::node::*;
use super::support::*;

/// A reader has looked up pointers, but not yet read the values. Meanwhile all keys are deleted, compactions
/// drop their versions, and GC collects the files of their values.
#[test]
fn a_pointer_that_was_looked_up_can_be_read_after_collections() {
    let (disk, world) = memory();
    let node = world.open().unwrap();
    node.write_entries_to(150);
    flush_and_purge(&node).unwrap();
    world.run_background_work();
    let expected = contents_after(150);
    let mut scan = node.store.scan(ScanRange::default()).unwrap();
    let looked_up: Vec<_> = scan.by_ref().take(20).map(Result::unwrap).collect();
    let (snapshot, export) = (node.store.snapshot(), node.store.export());
    let collected_first = collectable_files(&node.store);
    collect_all(&node.store).unwrap();
    // Deletes all keys, so that the next two collections drop their values.
    for key in expected.keys() {
        node.write(&[(key.clone(), None)]).unwrap();
    }
    drop(snapshot);
    for _ in 0..2 {
        flush_and_purge(&node).unwrap();
        world.run_background_work();
        collect_all(&node.store).unwrap();
        node.write(&[(key(1), Some(value(1, 2_000)))]).unwrap();
    }
    assert!(collected_first.iter().all(|file| file_exists(&disk, *file)), "readers use the files");
    let held = node.store.gc_report(Priority::Normal).unwrap().held;
    for file in &collected_first {
        let held = held.iter().find(|held| held.file == *file).unwrap();
        assert_eq!(held.by, [(PinOwner::Iterator, 1), (PinOwner::Export, 1)], "{}", held.pinned_by());
    }
    for item in looked_up.into_iter().chain(scan.map(Result::unwrap)) {
        let found = node.store.value(&item.key, item.revision, &item.slot, None).unwrap();
        assert_eq!(found.value, expected[&item.key]);
        let part = node.store.value(&item.key, item.revision, &item.slot, Some(3..50)).unwrap();
        assert!(expected[&item.key].get(3..).is_none_or(|rest| rest.starts_with(&part.value)));
    }
    assert_eq!(records(&export).len(), expected.len());
    drop(export);
    assert!(collected_first.iter().all(|file| !file_exists(&disk, *file)), "no reader uses the files");
    assert_no_orphans(&disk, &node.store);
    assert_eq!(node.contents().len(), 1);
}

/// Tables keep the versions that an open snapshot sees, so their values are live.
#[test]
fn a_snapshot_reads_the_same_after_collections() {
    let (_disk, world) = memory();
    let node = world.open().unwrap();
    node.write_entries_to(150);
    let snapshot = node.store.snapshot();
    for round in 1..=3u64 {
        node.write_entries_to(150 + round * 80);
        flush_and_purge(&node).unwrap();
        world.run_background_work();
        collect_all(&node.store).unwrap();
        assert_eq!(contents(&node.store, snapshot.scan(ScanRange::default()).unwrap()), contents_after(150));
        assert_eq!(node.contents(), contents_after(150 + round * 80));
    }
}

/// While a collection runs, a Raft snapshot is installed, which replaces all files.
#[test]
fn an_install_cancels_a_running_collection() {
    let (_disk, world) = memory();
    let source = world.open().unwrap();
    source.write_entries_to(300);
    let (disk, world) = memory();
    let node = world.open().unwrap();
    node.write_entries_to(150);
    flush_and_purge(&node).unwrap();
    world.run_background_work();
    let mut collection = node.store.begin_gc_job(&collectable_files(&node.store)).unwrap();
    while collection.step(64 << 10).unwrap() {}
    assert!(install(&source.store.export(), &node).unwrap());
    let error = collection.finish().unwrap_err();
    assert!(matches!(error, StoreError::Cancelled(_)), "{error}");
    assert_eq!(node.contents(), contents_after(300));
    assert_no_orphans(&disk, &node.store);
    node.write(&[change(301)]).unwrap();
    flush_and_purge(&node).unwrap();
    collect_all(&node.store).unwrap();
    assert_eq!(node.contents(), contents_after(301));
}

/// A collection fails if a live value is damaged: in a new file, the value would look intact. The old files
/// stay, and the store continues to work.
#[test]
fn damage_fails_only_the_collection() {
    let (disk, world) = memory();
    let node = world.open().unwrap();
    node.write_entries_to(150);
    flush_and_purge(&node).unwrap();
    world.run_background_work();
    let before = disk.files();
    let victim = collectable_files(&node.store)[1];
    let path = dir().join(names::segment_name(victim));
    let length = disk.read_file(&path).unwrap().len() as u64;
    // Damages many places after the header of the file, so that a live value is affected.
    (5_000..length).step_by(1_000).for_each(|at| disk.corrupt(&path, at, 0x10).unwrap());
    let error = collect_all(&node.store).unwrap_err();
    assert!(error.is_damage() && error.to_string().contains(&names::segment_name(victim)), "{error}");
    assert_eq!(disk.files(), before);
    node.write(&[change(151)]).unwrap();
    let others: Vec<u64> =
        collectable_files(&node.store).into_iter().filter(|file| *file != victim).collect();
    collect(&node.store, &others).unwrap();
}

/// A compaction rewrites each pointer to the current location of its value. So the file at this location must
/// not be collected until the compaction has ended. Compactions use these objects to rewrite pointers. Here each
/// one stands for a running compaction.
#[test]
fn pointers_are_rewritten_to_where_values_are() {
    let (_disk, world) = memory();
    let node = world.open().unwrap();
    node.write_entries_to(150);
    flush_and_purge(&node).unwrap();
    world.run_background_work();
    let pointers = |node: &Node| -> Vec<_> {
        let items = node.store.scan(ScanRange::default()).unwrap().map(Result::unwrap);
        let pointer = |item: kv_lsm::ScanItem| match item.slot {
            InternalValue::Pointer(at, _) => Some((item.key, item.revision, at)),
            _ => None,
        };
        items.filter_map(pointer).collect()
    };
    let early = node.store.pointer_rewriter();
    assert!(pointers(&node).iter().all(|(_, _, at)| early.rewrite(at) == *at), "nothing has moved");
    collect(&node.store, &collectable_files(&node.store)).unwrap();
    let output = collectable_files(&node.store);
    let rewriter = node.store.pointer_rewriter();
    let mut moved = 0;
    for (key, seq, at) in pointers(&node) {
        let to = rewriter.rewrite(&at);
        moved += u64::from(to != at);
        assert_eq!(rewriter.rewrite(&to), to, "a rewritten pointer does not change again");
        let read = |at| {
            node.store.value(&key, seq, &InternalValue::Pointer(at, kv_lsm::Expiry::NEVER), None).unwrap()
        };
        assert_eq!(read(to), read(at));
    }
    // GC has also moved values of older versions, which a scan does not return.
    assert!(moved > 20 && moved <= node.store.gc_stats().values, "{moved}");
    // The new file cannot be collected while the two rewriters exist. The failed attempt marks the file as
    // waiting for GC. Compactions that start later write no pointers into it, so they do not prevent the
    // collection.
    let error = collect(&node.store, &output).unwrap_err();
    assert!(error.to_string().contains("rewrite pointers"), "{error}");
    drop((early, rewriter));
    let later = node.store.pointer_rewriter();
    assert!(pointers(&node).iter().all(|(_, _, at)| later.rewrite(at) == *at));
    collect(&node.store, &output).unwrap();
    assert_eq!(node.contents(), contents_after(150));
}
