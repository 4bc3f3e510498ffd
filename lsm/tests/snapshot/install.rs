//! Installs a Raft snapshot of one store in another one, which is empty or has some older state.

use kv_lsm::{ScanRange, StoreError};
use kv_vlog::{LogState, Payload};

use super::node::*;

/// Creates the store that sends the snapshot. It has 120 entries: 70 in term 1, then 50 in term 2, the first
/// of which is a membership.
fn source() -> (World, Node) {
    let (_disk, world) = memory();
    let node = world.open().unwrap();
    node.write_entries_to(70);
    let at = node.append(2, Payload::Membership("1,2,3".into())).unwrap();
    node.apply(at.index).unwrap();
    while node.last() < 120 {
        node.write_in_term(2, &[change(node.last() + 1)]).unwrap();
    }
    (world, node)
}

/// Checks that the store works after an install, also after a kill and after a clean close, and has no
/// damage.
fn assert_works(world: &World, node: Node, source: &Node) {
    assert_eq!(node.store.membership(), source.store.membership());
    assert_no_orphans(&*world.vfs, &node.store);
    for index in source.last() + 1..source.last() + 30 {
        let changes = [change(index)];
        assert_eq!(source.write_in_term(3, &changes).unwrap(), node.write_in_term(3, &changes).unwrap());
    }
    assert_eq!(node.contents(), source.contents());
    node.store.stop();
    drop(node);
    let node = world.open().unwrap();
    assert_eq!(node.contents(), source.contents(), "after a kill");
    assert_eq!(node.store.membership(), source.store.membership());
    source.write_in_term(3, &[change(500)]).unwrap();
    node.write_in_term(3, &[change(500)]).unwrap();
    node.store.close().unwrap();
    drop(node);
    let report = assert_intact(&world.vfs);
    let node = world.open().unwrap();
    assert_eq!(node.contents(), source.contents(), "after a close");
    assert_eq!(report.applied, source.store.applied());
    assert_no_orphans(&*world.vfs, &node.store);
}

#[test]
fn a_snapshot_is_installed_over_an_empty_store() {
    let (_world, source) = source();
    let (_disk, world) = memory();
    let node = world.open().unwrap();
    assert!(install(&source.store.export(), &node).unwrap());
    let floor = Some(term_index(2, 120));
    assert_eq!(node.store.log().state(), LogState { purged: floor, last: floor });
    assert!(!install(&source.store.export(), &node).unwrap(), "the same state is not installed twice");
    assert_works(&world, node, &source);
}

#[test]
fn an_installed_snapshot_survives_an_immediate_restart() {
    let (_world, source) = source();
    for close in [false, true] {
        let (_disk, world) = memory();
        let node = world.open().unwrap();
        assert!(install(&source.store.export(), &node).unwrap());
        if close {
            node.store.close().unwrap()
        } else {
            node.store.stop()
        }
        drop(node);
        let node = world.open().unwrap();
        let floor = Some(term_index(2, 120));
        assert_eq!((node.store.applied(), node.contents()), (floor, source.contents()));
        assert_eq!(node.store.log().state(), LogState { purged: floor, last: floor });
        assert_eq!(node.store.log().committed_next(), 121);
        // The log knows the term of the floor, although it has no entry there.
        assert_eq!(node.store.log().term_starts(120, 120), [term_index(2, 120)]);
    }
}

#[test]
fn a_snapshot_is_installed_over_an_older_state() {
    let (_world, source) = source();
    let (_disk, world) = memory();
    let node = world.open().unwrap();
    node.write_entries_to(60);
    node.store.flush().unwrap();
    world.run_background_work();
    assert!(!node.store.tables().is_empty());
    assert!(install(&source.store.export(), &node).unwrap());
    assert_eq!(node.contents(), source.contents());
    assert_works(&world, node, &source);
}

#[test]
fn a_snapshot_is_installed_over_unflushed_and_unapplied_entries() {
    let (_world, source) = source();
    let (_disk, world) = memory();
    let options = kv_lsm::Options { memtable_bytes_max: 1 << 20, memtable_entries_max: 1000, ..options() };
    let node = world.open_with(options).unwrap();
    node.write_entries_to(40);
    for index in 41..=55 {
        node.append(1, ops(&[change(index)])).unwrap();
    }
    assert_eq!(node.store.flushed(), None);
    let (scan, snapshot) = (node.store.scan(ScanRange::default()).unwrap(), node.store.snapshot());
    assert!(install(&source.store.export(), &node).unwrap());
    assert_eq!(node.contents(), source.contents());
    assert!(contents(&node.store, scan) == contents_after(40), "a scan of the old state");
    // Reads the snapshot before and after background work.
    for _ in 0..2 {
        let scan = snapshot.scan(ScanRange::default()).unwrap();
        assert!(contents(&node.store, scan) == contents_after(40), "a snapshot of the old state");
        world.run_background_work();
    }
    let (existing, value) = contents_after(40).into_iter().next().unwrap();
    assert_eq!(snapshot.get(&existing, None).unwrap().unwrap().value, value);
    let newer = node.store.snapshot();
    assert!(contents(&node.store, newer.scan(ScanRange::default()).unwrap()) == source.contents());
    drop((snapshot, newer));
    assert_works(&world, node, &source);
}

/// The log already has entries after the last one of the snapshot. They stay, so the purge floor is within
/// the log.
#[test]
fn an_install_keeps_log_entries_after_the_snapshot() {
    let (_world, source) = source();
    let (_disk, world) = memory();
    let node = world.open().unwrap();
    let export = source.store.export();
    for index in 121..=125 {
        source.write_in_term(2, &[change(index)]).unwrap();
    }
    // Each call returns one entry, however low `bytes_max` is.
    let (bytes_max, with_values) = (0, true);
    for index in 1..=125 {
        let mut entries = source.store.log().entries(index..index + 1, bytes_max, with_values).unwrap();
        let entry = entries.remove(0);
        node.append(entry.at.term, entry.payload).unwrap();
    }
    node.apply(30).unwrap();
    assert!(install(&export, &node).unwrap());
    assert_eq!(node.store.log().state(), LogState { purged: export.at(), last: Some(term_index(2, 125)) });
    node.apply(125).unwrap();
    assert_eq!(node.contents(), source.contents());
    assert_works(&world, node, &source);
}

#[test]
fn a_log_of_another_history_is_refused() {
    let (_world, source) = source();
    let (_disk, world) = memory();
    let other = world.open().unwrap();
    // The source has written its entries from 71 on in term 2.
    while other.last() < 125 {
        other.append(1, ops(&[change(other.last() + 1)])).unwrap();
    }
    let refused = install(&source.store.export(), &other).unwrap_err();
    assert!(matches!(&refused, StoreError::Invalid(why) if why.contains("truncated")), "{refused}");
    // `install` compares only entry 120, the last one of the snapshot. So it is enough to remove this entry
    // and all later ones.
    other.store.log().truncate(120, Box::new(|_| {})).unwrap();
    assert!(install(&source.store.export(), &other).unwrap());
    assert_eq!(other.contents(), source.contents());
}

#[test]
fn a_second_snapshot_is_installed_only_if_it_is_newer() {
    let (_world, source) = source();
    let (_disk, world) = memory();
    let node = world.open().unwrap();
    let first = source.store.export();
    assert!(install(&first, &node).unwrap());
    for index in 121..=160 {
        source.write_in_term(3, &[change(index)]).unwrap();
    }
    node.write_in_term(2, &[change(121)]).unwrap();
    assert!(!install(&first, &node).unwrap(), "the store is newer than this snapshot");
    let files = world.vfs.list(dir()).unwrap().len();
    assert!(install(&source.store.export(), &node).unwrap());
    assert_eq!(node.contents(), source.contents());
    assert!(world.vfs.list(dir()).unwrap().len() < files * 2, "files of the old state are left");
    assert_works(&world, node, &source);
}
