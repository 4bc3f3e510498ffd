//! Long obsolete files are truncated in steps before they are deleted. Files that are still needed are not
//! touched.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use kv_lsm::{Options, StoreError};
use kv_manifest::names::{self, FileName};
use kv_vfs::fault::{Fault, Rule, Times};
use kv_vfs::{FaultVfs, MemVfs, OpKind, Survival, Vfs};
use parking_lot::Mutex;

use super::node::*;
use super::support::*;

/// Size of a step: 1/8 of a segment.
const PIECE_BYTES: u64 = 8 << 10;
/// Index of the last entry before the collection.
const LAST: u64 = 150;

/// Returns options with which obsolete files are deleted in steps of [`PIECE_BYTES`], and not recycled.
fn delete_in_steps() -> Options {
    Options { freed_bytes_max: PIECE_BYTES, recycled_bytes_max: 0, ..options() }
}

/// Returns the files of a kind, with their lengths.
fn lengths(disk: &MemVfs, kind: impl Fn(FileName) -> bool) -> BTreeMap<PathBuf, u64> {
    let is_wanted = |name: &str| names::parse(name).is_some_and(&kind);
    let entries = disk.list(dir()).unwrap().into_iter().filter(|entry| is_wanted(&entry.name));
    entries.map(|entry| (dir().join(entry.name), entry.len)).collect()
}

fn being_deleted(disk: &MemVfs) -> BTreeMap<PathBuf, u64> {
    lengths(disk, |name| matches!(name, FileName::Obsolete(_)))
}

fn segments(disk: &MemVfs) -> BTreeMap<PathBuf, u64> {
    lengths(disk, |name| matches!(name, FileName::Segment(_)))
}

fn sum(files: &BTreeMap<PathBuf, u64>) -> u64 {
    files.values().sum()
}

/// Creates a store with files that can be collected.
fn written() -> (MemVfs, World, Node) {
    let disk = MemVfs::new();
    let (world, node) = written_on(Arc::new(disk.clone()));
    (disk, world, node)
}

fn written_on(vfs: Arc<dyn Vfs>) -> (World, Node) {
    let world = World::stepped(vfs);
    let node = world.open_with(delete_in_steps()).unwrap();
    node.write_entries_to(LAST);
    flush_and_purge(&node).unwrap();
    world.run_background_work();
    (world, node)
}

/// Advances time by this many truncation steps, which are 5 ms apart.
fn advance_steps(world: &World, steps: u32) {
    world.executor.as_ref().unwrap().advance(Duration::from_millis(5) * steps);
}

/// Catches: a long file that is deleted in one step, or never.
#[test]
fn a_long_file_is_deleted_in_steps() {
    let (disk, world, node) = written();
    let before = segments(&disk);
    collect_all(&node.store).unwrap();
    world.executor.as_ref().unwrap().run_until_idle();
    let obsolete: u64 =
        before.iter().filter(|(path, _)| !disk.exists(path).unwrap()).map(|(_, bytes)| bytes).sum();
    let mut last = sum(&being_deleted(&disk));
    assert!(last > 4 * PIECE_BYTES && last <= obsolete, "{last} of {obsolete}");
    while last > 0 {
        advance_steps(&world, 1);
        let now = sum(&being_deleted(&disk));
        assert!(now < last, "{now} after {last}");
        // With many obsolete files, a step may be longer than `PIECE_BYTES`.
        assert!(last - now <= 2 * PIECE_BYTES, "{now} after {last}");
        last = now;
    }
    assert_no_orphans(&disk, &node.store);
    assert_eq!(node.contents(), contents_after(LAST));
}

/// Catches: a file that is truncated although a checkpoint has a hard link to it.
#[test]
fn a_file_with_another_hard_link_is_not_truncated() {
    let (disk, world, node) = written();
    let copy = Path::new("/copies/one");
    node.store.checkpoint(copy).unwrap();
    collect_all(&node.store).unwrap();
    advance_steps(&world, 1_000);
    assert_eq!(being_deleted(&disk), BTreeMap::new());
    let copy = super::recycle::open(&disk, copy);
    assert_eq!(copy.contents(), contents_after(LAST));
    copy.store.verify().unwrap();
}

/// An obsolete segment is renamed, and then truncated.
///
/// Catches: a truncation before the new name is durable. After a power loss the file has its old name
/// again, and looks like a complete segment.
#[test]
fn a_file_with_the_name_of_a_segment_is_complete_after_a_power_loss() {
    let (disk, world, node) = written();
    let before = segments(&disk);
    // Simulates a power loss before each disk operation.
    let disks_after_crashes = Arc::new(Mutex::new(Vec::new()));
    let crashed = disks_after_crashes.clone();
    disk.before_each(move |pending| {
        let mut crashed = crashed.lock();
        let seed = crashed.len() as u64;
        crashed.push(pending.crash_clone(&Survival::NamesLost { seed }));
    });
    collect_all(&node.store).unwrap();
    advance_steps(&world, 1_000);
    disk.unwatch();
    let mut seen_being_deleted = 0;
    for disk in disks_after_crashes.lock().iter() {
        for (path, bytes) in segments(disk) {
            assert!(before.get(&path).is_none_or(|before| *before <= bytes), "{path:?}: {bytes} bytes");
        }
        seen_being_deleted += being_deleted(disk).len();
        let node = World::stepped(Arc::new(disk.clone())).open_with(delete_in_steps()).unwrap();
        assert_eq!(node.contents(), contents_after(LAST));
    }
    assert!(seen_being_deleted > 0, "no crash left a file that is being deleted");
}

/// Catches: a partly deleted file that stays for ever.
#[test]
fn a_restart_continues_deletions_and_a_close_finishes_them() {
    let (disk, world, node) = written();
    collect_all(&node.store).unwrap();
    advance_steps(&world, 1);
    let left = disk.kill_clone();
    assert!(sum(&being_deleted(&left)) > 2 * PIECE_BYTES);
    let world = World::stepped(Arc::new(left.clone()));
    let next = world.open_with(delete_in_steps()).unwrap();
    assert!(sum(&being_deleted(&left)) > 0, "the open waited for the deletion");
    advance_steps(&world, 1_000);
    assert_eq!(being_deleted(&left), BTreeMap::new());
    assert_eq!(next.contents(), contents_after(LAST));

    node.store.close().unwrap();
    assert_eq!(being_deleted(&disk), BTreeMap::new());
}

/// Catches: gigabytes of obsolete files that are deleted slowly although disk space is low.
#[test]
fn files_are_deleted_at_once_if_disk_space_is_low() {
    let (disk, world, node) = written();
    collect_all(&node.store).unwrap();
    advance_steps(&world, 1);
    let files = being_deleted(&disk).len();
    // With less than 1 GiB of free space, each file is deleted in one call.
    disk.set_space(512 << 20);
    advance_steps(&world, 2);
    assert!(being_deleted(&disk).len() < files, "a file is still deleted in steps");
    node.write_entries_to(2 * LAST);
    flush_and_purge(&node).unwrap();
    advance_steps(&world, 1_000);
    collect_all(&node.store).unwrap();
    assert_eq!(being_deleted(&disk), BTreeMap::new());
    assert_eq!(node.contents(), contents_after(2 * LAST));
}

/// Catches: an I/O error after which an obsolete file stays for ever or a needed one is deleted, or a
/// failed sync that is not reported.
#[test]
fn an_io_error_does_not_prevent_deletions() {
    for op in [OpKind::Rename, OpKind::SyncDir, OpKind::Open, OpKind::SetLen, OpKind::Remove, OpKind::Stat] {
        let disk = MemVfs::new();
        let vfs = FaultVfs::new(Arc::new(disk.clone()));
        let (world, node) = written_on(Arc::new(vfs.clone()));
        collect_all(&node.store).unwrap();
        // A file is renamed, opened, truncated and removed. If a step before the removal fails, the file is
        // removed at once.
        let path_contains = String::new();
        vfs.fail(Rule { op, path_contains, nth: 1, times: Times::Once, error: Fault::Eio });
        advance_steps(&world, 1_000);
        let failed = vfs.failed() > 0;
        vfs.clear();
        // The collection may have renamed all of its files before the rule was set.
        assert!(failed || op == OpKind::Rename, "{op:?}: never reached");
        // A failed removal is repeated only by the next open.
        let files_left = if op == OpKind::Remove { 1 } else { 0 };
        assert_eq!(being_deleted(&disk).len(), files_left, "{op:?}");
        let wrote = node.write(&[change(LAST + 1)]);
        match op {
            OpKind::SyncDir => assert!(matches!(wrote, Err(StoreError::Poisoned { .. })), "{wrote:?}"),
            _ => assert!(wrote.is_ok(), "{op:?}: {wrote:?}"),
        }
        node.store.stop();
        drop(node);
        let node = World::stepped(Arc::new(disk.clone())).open_with(delete_in_steps()).unwrap();
        let last = if op == OpKind::SyncDir { LAST } else { LAST + 1 };
        assert_eq!(node.contents(), contents_after(last));
    }
}
