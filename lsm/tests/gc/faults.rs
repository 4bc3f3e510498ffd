//! I/O errors during a collection. The collection has no effect, or is complete. After a failed sync or
//! change-set, the store refuses writes.

use std::sync::Arc;

use kv_lsm::{GcStats, StoreError};
use kv_vfs::fault::Rule;
use kv_vfs::{FaultVfs, MemVfs, OpKind, Vfs};

use super::crash_helpers::{for_each_io_error, killed_and_torn};
use super::node::*;
use super::support::*;

/// Index of the last entry before the collection.
const LAST: u64 = 100;

/// Collects garbage while `rule` makes an operation fail. Returns the disk, whether the rule took effect, and
/// the result.
fn attempt(rule: Rule) -> (MemVfs, bool, Result<GcStats, StoreError>) {
    let disk = MemVfs::new();
    let vfs = FaultVfs::new(Arc::new(disk.clone()));
    let world = World::stepped(Arc::new(vfs.clone()));
    let node = world.open().unwrap();
    node.write_entries_to(LAST);
    flush_and_purge(&node).unwrap();
    world.run_background_work();
    let victims = collectable_files(&node.store);
    vfs.clear();
    let is_sync = matches!(rule.op, OpKind::Sync | OpKind::SyncDir);
    vfs.fail(rule);
    let result = node.store.collect(&victims);
    let took_effect = vfs.failed() > 0;
    vfs.clear();
    let next_write = node.write(&[change(LAST + 1)]);
    if matches!(next_write, Err(StoreError::Poisoned { .. })) {
        assert!(result.is_err(), "the collection did not report why the store refuses writes");
    } else {
        assert!(result.is_ok() || !is_sync, "the store accepts writes after a failed sync");
        assert_eq!(node.contents(), contents_after(LAST + 1));
        assert_no_orphans(&disk, &node.store);
        flush_and_purge(&node).unwrap();
        collect_all(&node.store).unwrap();
        assert_eq!(node.contents(), contents_after(LAST + 1));
    }
    (disk, took_effect, result)
}

#[test]
fn an_io_error_leaves_values_in_their_old_or_new_location() {
    let reached = for_each_io_error(|rule| {
        let (disk, took_effect, _) = attempt(rule.clone());
        for left in killed_and_torn(&disk, rule.nth) {
            let vfs: Arc<dyn Vfs> = Arc::new(left);
            assert_intact(&vfs);
            let node = World::stepped(vfs.clone()).open().unwrap();
            let index = node.store.applied().unwrap().index;
            assert!((LAST..=LAST + 1).contains(&index), "{index}");
            assert_eq!(node.contents(), contents_after(index));
            assert_no_orphans(&*vfs, &node.store);
        }
        // There are many reads, and they are similar.
        took_effect && (rule.op != OpKind::Read || rule.nth <= 40)
    });
    assert!(reached > 20, "only {reached} operations could be made to fail");
}
