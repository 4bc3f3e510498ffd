//! New segments reuse the files of deleted ones (recycling), except files to which a checkpoint has a hard
//! link.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use kv_lsm::{Environment, SegmentInfo, Store};
use kv_manifest::names;
use kv_vfs::{ManualClock, MemVfs, SteppedExecutor, Vfs};

use super::node::*;
use super::support::*;

const COPY: &str = "/copies/one";

/// Returns the numbers of the recycled files that no new segment has reused yet.
fn recycled_files(node: &Node) -> Vec<u64> {
    let infos = node.store.segments().unwrap();
    infos.iter().filter(|info| info.free).map(|info: &SegmentInfo| info.file).collect()
}

/// Returns the highest generation of all segment files. Each recycling of a file increases its generation.
fn generation(node: &Node) -> u32 {
    node.store.state().segments.values().map(|segment| segment.generation).max().unwrap()
}

/// Opens the store in `dir`, for example in a checkpoint.
pub fn open(disk: &MemVfs, dir: &Path) -> Node {
    let clock = Arc::new(ManualClock::default());
    let executor = Arc::new(SteppedExecutor::new(clock.clone()));
    let environment = Environment { vfs: Arc::new(disk.clone()), clock, executor };
    Node { store: Store::open(&environment, dir, options(), None).unwrap() }
}

/// Collects garbage, so that files become obsolete.
fn collect(node: &Node, world: &World) {
    flush_and_purge(node).unwrap();
    world.run_background_work();
    collect_all(&node.store).unwrap();
}

/// Writes until a segment reuses a recycled file. Returns the last index.
fn write_until_reuse(node: &Node, from: u64) -> u64 {
    let before = generation(node);
    let mut last = from;
    while generation(node) == before {
        last += 20;
        assert!(last < from + 2_000, "no file was reused");
        node.write_entries_to(last);
    }
    last
}

/// Catches: a file that is reused although a checkpoint has a hard link to it.
#[test]
fn recycling_does_not_change_a_checkpoint() {
    let (disk, world) = memory();
    let node = world.open().unwrap();
    node.write_entries_to(150);
    node.store.flush().unwrap();
    node.store.checkpoint(Path::new(COPY)).unwrap();
    collect(&node, &world);
    // Files created after the checkpoint can be recycled.
    node.write_entries_to(300);
    collect(&node, &world);
    let last = write_until_reuse(&node, 300);
    assert_eq!(node.contents(), contents_after(last));
    node.store.verify().unwrap();
    let copy = open(&disk, Path::new(COPY));
    assert_eq!(copy.contents(), contents_after(150));
    copy.store.verify().unwrap();
}

/// Recycled files are counted in the statistics, and the next process finds them.
#[test]
fn recycled_files_survive_a_restart() {
    let (disk, world) = memory();
    let node = world.open().unwrap();
    node.write_entries_to(150);
    collect(&node, &world);
    let waiting = recycled_files(&node);
    assert!(!waiting.is_empty());
    let paths: Vec<PathBuf> = waiting.iter().map(|file| dir().join(names::recycled_name(*file))).collect();
    assert!(paths.iter().all(|path| disk.exists(path).unwrap()));
    let bytes: u64 = paths.iter().map(|path| disk.read_file(path).unwrap().len() as u64).sum();
    assert_eq!(node.store.stats().unwrap().recycled_bytes, bytes);
    node.store.close().unwrap();
    drop(node);
    let node = world.open().unwrap();
    // The first segment of this process has reused one of them.
    let still_waiting = recycled_files(&node);
    assert_eq!(still_waiting.len(), waiting.len() - 1);
    assert!(still_waiting.iter().all(|file| waiting.contains(file)));
    assert_eq!(generation(&node), 1);
    assert_no_orphans(&disk, &node.store);
    assert_eq!(node.contents(), contents_after(150));
}

#[test]
fn recycled_files_are_deleted_if_disk_space_is_low() {
    let (disk, world) = memory();
    let node = world.open().unwrap();
    node.write_entries_to(150);
    collect(&node, &world);
    assert!(!recycled_files(&node).is_empty());
    disk.set_space(64 << 20);
    world.executor.as_ref().unwrap().advance(Duration::from_secs(2));
    assert!(recycled_files(&node).is_empty(), "{:?}", recycled_files(&node));
    node.write_entries_to(200);
    collect(&node, &world);
    assert!(recycled_files(&node).is_empty(), "kept although disk space is low");
    assert_eq!(node.contents(), contents_after(200));
}

/// A crash after the rename of a recycled file and before its first write. The old contents of the file must
/// not be taken for a sign that the end of the manifest is lost.
#[test]
fn a_recycled_file_without_a_new_segment_is_an_orphan() {
    let (disk, world) = memory();
    let node = world.open().unwrap();
    node.write_entries_to(150);
    collect(&node, &world);
    let waiting = recycled_files(&node)[0];
    node.store.stop();
    drop(node);
    let left: MemVfs = disk.kill_clone();
    // A new segment gives the recycled file a new number. This one is not in use yet.
    let new_segment = dir().join(names::segment_name(waiting + 1_000));
    left.rename(&dir().join(names::recycled_name(waiting)), &new_segment).unwrap();
    let node = World::stepped(Arc::new(left.clone())).open().unwrap();
    assert!(!left.exists(&new_segment).unwrap(), "the orphan is still there");
    assert_eq!(node.contents(), contents_after(150));
}
