//! Helpers: run GC and check its accounting, advance time, and list the files of a store.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use kv_lsm::gc::{Eligibility, FileUsage, file_usage};
use kv_lsm::{GcRun, GcStats, Store, StoreError};
use kv_manifest::names::{self, FileName};
use kv_vfs::{MemVfs, Vfs};

use super::node::*;

/// Returns the numbers of all files that can be collected.
pub fn collectable_files(store: &Store) -> Vec<u64> {
    let files = file_usage(&store.state());
    files.iter().filter(|found| found.standing == Eligibility::Complete).map(|found| found.file).collect()
}

/// Advances time in steps of a second. Background work runs in each step.
pub fn advance_seconds(world: &World, seconds: u64) {
    for _ in 0..seconds {
        world.executor.as_ref().unwrap().advance(Duration::from_secs(1));
    }
}

/// Returns a file that GC has written: only such files have values of several segments.
pub fn written_by_gc(store: &Store) -> FileUsage {
    file_usage(&store.state()).into_iter().find(|found| found.segments.len() > 1).unwrap()
}

/// Flushes and purges, so that all files except the end of the log can be collected.
pub fn flush_and_purge(node: &Node) -> Result<(), StoreError> {
    node.store.flush()?;
    node.store.flushed().map_or(Ok(()), |at| node.store.purge(at))
}

/// Collects these files. Then checks the accounting of value GC against a scan of all tables.
pub fn collect(store: &Store, files: &[u64]) -> Result<GcStats, StoreError> {
    let done = store.collect(files)?;
    assert_eq!(store.gc_audit()?, []);
    Ok(done)
}

/// Collects all files that can be collected, and checks the accounting like [`collect`].
pub fn collect_all(store: &Store) -> Result<GcStats, StoreError> {
    collect(store, &collectable_files(store))
}

/// Lets GC choose the files: collects all that have at least 2 % garbage, regardless of their age. Checks the
/// accounting like [`collect`].
pub fn run_gc(store: &Store) -> Result<Vec<GcRun>, StoreError> {
    let runs = store.gc_run()?;
    assert_eq!(store.gc_audit()?, []);
    Ok(runs)
}

/// Returns the bytes of all table files.
pub fn tables(disk: &MemVfs) -> BTreeMap<PathBuf, Vec<u8>> {
    let is_table = |path: &PathBuf| {
        let name = path.file_name().unwrap().to_string_lossy();
        matches!(names::parse(&name), Some(FileName::Table(_)))
    };
    let read = |path: PathBuf| (path.clone(), disk.read_file(&path).unwrap());
    disk.files().into_iter().filter(is_table).map(read).collect()
}

/// Returns true if the segment file with this number exists.
pub fn file_exists(vfs: &dyn Vfs, file: u64) -> bool {
    vfs.exists(&dir().join(names::segment_name(file))).unwrap()
}

/// Returns the bytes of all segment files.
pub fn disk_bytes(disk: &MemVfs) -> u64 {
    let is_segment = |name: &str| matches!(names::parse(name), Some(FileName::Segment(_)));
    let entries = disk.list(dir()).unwrap();
    entries.iter().filter(|entry| is_segment(&entry.name)).map(|entry| entry.len).sum()
}

/// Returns the bytes of all live values.
pub fn live_bytes(store: &Store) -> u64 {
    file_usage(&store.state()).iter().map(|found| found.live_bytes).sum()
}
