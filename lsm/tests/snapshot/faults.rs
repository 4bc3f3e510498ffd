//! I/O errors while a store receives and installs a Raft snapshot. The store keeps its old state, or has that
//! of the snapshot. After a failed sync or change-set, it refuses writes.

use std::sync::Arc;

use kv_lsm::{ExportRecord, StoreError};
use kv_vfs::fault::Rule;
use kv_vfs::{FaultVfs, MemVfs, OpKind, Vfs};

use super::crash_helpers::{for_each_io_error, killed_and_torn};
use super::node::*;

/// Index of the last entry before the install.
const OLD: u64 = 25;
/// Index of the last entry in the snapshot.
const NEW: u64 = 60;

/// Returns the records of the snapshot.
fn sent() -> Vec<ExportRecord> {
    let (_disk, world) = memory();
    let source = world.open().unwrap();
    source.write_entries_to(NEW);
    records(&source.store.export())
}

/// Installs the snapshot while `rule` makes an operation fail. Returns the disk and the result.
fn attempt(sent: &[ExportRecord], rule: Rule) -> (MemVfs, Result<bool, StoreError>) {
    let disk = MemVfs::new();
    let vfs = FaultVfs::new(Arc::new(disk.clone()));
    let world = World::stepped(Arc::new(vfs.clone()));
    let node = world.open().unwrap();
    node.write_entries_to(OLD);
    world.run_background_work();
    vfs.clear();
    let is_sync = matches!(rule.op, OpKind::Sync | OpKind::SyncDir);
    vfs.fail(rule);
    let received = receive(&node.store, sent);
    let (time, membership) = (0, None);
    let result =
        received.and_then(|received| node.store.install(received, term_index(1, NEW), time, membership));
    let an_operation_failed = vfs.failed() > 0;
    vfs.clear();
    let next_write = node.write(&[change(node.last() + 1)]);
    let is_refused = matches!(next_write, Err(StoreError::Poisoned { .. }));
    match &result {
        // An install can succeed although an operation failed. The store may then refuse the next write.
        Ok(installed) => assert!(*installed && (next_write.is_ok() || an_operation_failed)),
        Err(_) if is_sync => assert!(is_refused, "{next_write:?}"),
        Err(_) => assert!(is_refused || next_write.is_ok(), "{next_write:?}"),
    }
    (disk, result)
}

/// Checks that the store has its old state or the new one, with or without the entry that [`attempt`] wrote
/// last.
fn check(disk: &MemVfs, installed: &Result<bool, StoreError>) {
    let vfs: Arc<dyn Vfs> = Arc::new(disk.clone());
    let node = World::stepped(vfs.clone()).open().unwrap();
    let index = node.store.applied().unwrap().index;
    let is_new = index >= NEW;
    assert!(is_new || installed.is_err(), "an acknowledged install is lost");
    assert!((OLD..=OLD + 1).contains(&index) || (NEW..=NEW + 1).contains(&index), "{index}");
    assert!(node.contents() == contents_after(index), "at {index}");
    assert_no_orphans(&*vfs, &node.store);
    node.write_entries_to(index + 5);
    node.store.close().unwrap();
    assert_intact(&vfs);
}

#[test]
fn an_io_error_leaves_the_old_or_the_new_state() {
    let sent = sent();
    let failed_installs = for_each_io_error(|rule| {
        let (disk, result) = attempt(&sent, rule.clone());
        for left in killed_and_torn(&disk, rule.nth) {
            check(&left, &result);
        }
        // An install succeeds if it has no `nth` operation of this kind. A higher `nth` tests nothing new.
        result.is_err()
    });
    assert!(failed_installs > 30, "{failed_installs}");
}
