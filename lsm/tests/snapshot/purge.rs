//! Purges the first entries of the log.

use kv_lsm::StoreError;
use kv_vlog::VlogError;

use super::node::*;

#[test]
fn only_flushed_entries_can_be_purged() {
    let (_disk, world) = memory();
    let node = world.open().unwrap();
    assert_eq!(node.store.purge_candidate(KEEP_NOTHING), None);
    let refused = node.store.purge(term_index(1, 1)).unwrap_err();
    assert!(matches!(refused, StoreError::NotFlushed { index: 1, flushed: None }), "{refused}");
    node.write_entries_to(50);
    node.store.flush().unwrap();
    node.write(&[change(51)]).unwrap();
    let refused = node.store.purge(term_index(1, 51)).unwrap_err();
    assert!(matches!(refused, StoreError::NotFlushed { index: 51, flushed: Some(50) }), "{refused}");
    assert!(refused.to_string().contains("up to 50"), "{refused}");
    assert!(
        matches!(node.store.purge(term_index(2, 30)), Err(StoreError::Invalid(_))),
        "the entry has another term"
    );
    node.store.purge(term_index(1, 30)).unwrap();
    node.store.purge(term_index(1, 20)).unwrap();
    assert_eq!(node.store.log().state().purged, Some(term_index(1, 30)));
    assert_eq!(node.store.state().purge_floor.map(|at| at.index), Some(30));
    let read_entry = |index: u64| {
        let (bytes_max, with_values) = (0, true);
        node.store.log().entries(index..index + 1, bytes_max, with_values)
    };
    for index in [1, 30] {
        let read = read_entry(index);
        assert!(matches!(read, Err(VlogError::Purged { index: i }) if i == index), "{read:?}");
    }
    assert_eq!(read_entry(31).unwrap().len(), 1);
    assert_eq!(node.contents(), contents_after(51));
}

#[test]
fn a_purge_candidate_keeps_the_requested_bytes() {
    let (_disk, world) = memory();
    let node = world.open().unwrap();
    node.write_entries_to(200);
    node.store.flush().unwrap();
    let log_bytes_after = |index: u64| {
        let segments = node.store.segments().unwrap();
        // The open segment has no `indexes` yet.
        let later = segments.iter().filter(|s| s.indexes.is_none_or(|(first, _)| first > index));
        later.map(|s| s.bytes).sum::<u64>()
    };
    let mut previous = u64::MAX;
    for keep_bytes in [0, 1, 64 << 10, 200 << 10, 500 << 10] {
        let candidate = node.store.purge_candidate(keep_bytes).unwrap();
        let segments = node.store.segments().unwrap();
        let ends_a_segment =
            segments.iter().any(|s| s.indexes.is_some_and(|(_, last)| last == candidate.index));
        assert!(ends_a_segment && candidate.index <= previous, "{candidate:?}");
        assert!(log_bytes_after(candidate.index) >= keep_bytes, "{keep_bytes}");
        previous = candidate.index;
    }
    // The whole log is shorter than 1 GiB.
    assert_eq!(node.store.purge_candidate(1 << 30), None);
    let candidate = node.store.purge_candidate(KEEP_NOTHING).unwrap();
    node.store.purge(candidate).unwrap();
    assert_eq!(node.store.purge_candidate(KEEP_NOTHING), None);
    node.write_entries_to(240);
    assert!(node.store.purge_candidate(KEEP_NOTHING).is_none_or(|next| next.index > candidate.index));
}

#[test]
fn a_purged_store_restarts() {
    let (_disk, world) = memory();
    let mut node = world.open().unwrap();
    for round in 1..=5u64 {
        let term = round;
        node.write_entries_in_term(term, round * 60);
        node.store.flush().unwrap();
        // One round purges all entries, the others keep at least 64 KiB of the log.
        let at = if round == 3 { node.store.applied() } else { node.store.purge_candidate(64 << 10) };
        node.store.purge(at.unwrap()).unwrap();
        if round % 2 == 0 {
            node.store.close().unwrap();
            drop(node);
            assert_intact(&world.vfs);
        } else {
            node.store.stop();
            drop(node);
        }
        node = world.open().unwrap();
        assert_eq!(node.contents(), contents_after(round * 60), "round {round}");
        assert_eq!(node.store.log().state().purged, at);
        assert_no_orphans(&*world.vfs, &node.store);
    }
}

fn segment_files(world: &World) -> usize {
    let names = world.vfs.list(dir()).unwrap();
    names.iter().filter(|entry| entry.name.ends_with(".seg")).count()
}

/// Overwrites the same keys until most segments contain only garbage.
fn overwritten() -> (World, Node) {
    let (_disk, world) = memory();
    let node = world.open().unwrap();
    for round in 0..60u64 {
        let changes: Vec<_> = (0..4).map(|n| (key(n), Some(value(round * 4 + n, 9_000)))).collect();
        node.write(&changes).unwrap();
    }
    node.store.flush().unwrap();
    world.run_background_work();
    (world, node)
}

#[test]
fn a_purge_deletes_segments_without_live_values() {
    let (world, node) = overwritten();
    let (before, expected) = (segment_files(&world), node.contents());
    assert!(before > 10);
    node.store.purge(node.store.purge_candidate(KEEP_NOTHING).unwrap()).unwrap();
    let state = node.store.state();
    assert!(segment_files(&world) <= 4, "{} of {before} segments", segment_files(&world));
    assert_eq!(segment_files(&world), state.segments.len());
    assert_eq!(node.contents(), expected);
    node.store.flush().unwrap();
    node.store.stop();
    // A stopped store without unflushed entries can still be flushed and closed.
    node.store.flush().unwrap();
    node.store.close().unwrap();
    drop(node);
    let node = world.open().unwrap();
    assert_eq!(node.contents(), expected);
    node.write(&[(key(9), Some("more".into()))]).unwrap();
    node.store.close().unwrap();
    drop(node);
    assert_intact(&world.vfs);
}

#[test]
fn segments_stay_while_a_reader_needs_them() {
    let (world, node) = overwritten();
    let export = node.store.export();
    let exported = records(&export);
    let scan = node.store.scan(kv_lsm::ScanRange::default()).unwrap();
    let item = node.store.scan(kv_lsm::ScanRange::default()).unwrap().next().unwrap().unwrap();
    let expected = node.contents();
    let before = segment_files(&world);
    // Overwrites everything that the readers see.
    for round in 100..140u64 {
        let changes: Vec<_> = (0..4).map(|n| (key(n), Some(value(round * 4 + n, 9_000)))).collect();
        node.write(&changes).unwrap();
        if round % 10 == 9 {
            node.store.flush().unwrap();
            world.run_background_work();
            node.store.purge(node.store.purge_candidate(KEEP_NOTHING).unwrap()).unwrap();
        }
    }
    assert!(segment_files(&world) > before, "readers keep the old segments");
    assert!(node.store.state().segments.len() < 8);
    assert!(records(&export) == exported);
    assert!(contents(&node.store, scan) == expected);
    drop(export);
    let read = node.store.value(&item.key, item.revision, &item.slot, None).unwrap();
    assert_eq!(Some(&read.value), expected.get(&item.key));
    assert!(segment_files(&world) > before, "an item keeps the segment of its value");
    drop(item);
    assert_eq!(segment_files(&world), node.store.state().segments.len());
    assert_no_orphans(&*world.vfs, &node.store);
}

#[test]
fn an_install_leaves_nothing_of_the_old_state() {
    let (world, node) = overwritten();
    let scan = node.store.scan(kv_lsm::ScanRange::default()).unwrap();
    let expected = node.contents();
    let (_disk, other) = memory();
    let source = other.open().unwrap();
    source.write_entries_in_term(2, 100);
    assert!(install(&source.store.export(), &node).unwrap());
    assert_eq!(node.contents(), source.contents());
    assert!(segment_files(&world) > 10, "the scan keeps the old segments");
    assert!(contents(&node.store, scan) == expected);
    assert_eq!(segment_files(&world), node.store.state().segments.len());
    let logs = node.store.state();
    let logs = logs.segments.values().filter(|s| s.kind == kv_manifest::SegmentKind::Log);
    assert_eq!(logs.count(), 1, "only the open segment");
    assert_no_orphans(&*world.vfs, &node.store);
}
