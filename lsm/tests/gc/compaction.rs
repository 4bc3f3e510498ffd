//! Compactions write pointers with the current locations of values, so that remaps become unnecessary.

use kv_lsm::ScanRange;
use kv_lsm::key::InternalValue;

use super::node::*;
use super::support::*;

#[test]
fn a_compaction_rewrites_pointers_to_moved_values() {
    let (disk, world) = memory();
    let node = world.open().unwrap();
    node.write_entries_to(200);
    flush_and_purge(&node).unwrap();
    node.store.compact_range(&ScanRange::default()).unwrap();
    collect_all(&node.store).unwrap();
    let moved_segments =
        |node: &Node| node.store.state().segments.values().filter(|segment| segment.remapped).count();
    assert!(moved_segments(&node) > 0, "the collection has moved no segment");
    // New writes in each range of keys, so that all tables are merged again.
    node.write_entries_to(400);
    flush_and_purge(&node).unwrap();
    node.store.compact_range(&ScanRange::default()).unwrap();
    flush_and_purge(&node).unwrap();
    assert_eq!(node.contents(), contents_after(400));
    let state = node.store.state();
    for item in node.store.scan(ScanRange::default()).unwrap() {
        if let InternalValue::Pointer(at, _) = item.unwrap().slot {
            assert!(!state.segments[&at.segment].remapped, "{at:?} is not where the value is");
        }
    }
    // No pointer names a moved segment any more, so the manifest has dropped all of these segments.
    assert_eq!(moved_segments(&node), 0);
    node.store.close().unwrap();
    drop(node);
    assert_intact(&world.vfs);
    let node = world.open().unwrap();
    assert_eq!(node.contents(), contents_after(400));
    assert_no_orphans(&disk, &node.store);
}
