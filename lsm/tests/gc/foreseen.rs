//! Compares the plan of a collection with its real cost and gain, as measured by the sizes of files.

use std::collections::BTreeMap;

use kv_lsm::Options;
use kv_lsm::ScanRange;
use kv_lsm::gc::GcOptions;
use kv_manifest::names::{self, FileName};
use kv_vfs::{MemVfs, Vfs};

use super::node::*;
use super::support::*;

/// Approximate size of the test data on the disk, in bytes, when half of it is garbage.
const BYTES: u64 = 48 << 20;

/// Returns options without automatic GC, and with the default sizes of segments and groups.
fn without_automatic_gc() -> Options {
    let gc = GcOptions { automatic: false, ..GcOptions::default() };
    let memtable_bytes_max = 4 << 20;
    Options { gc, memtable_bytes_max, ..Options::default() }
}

/// Returns the lengths of all segment files, by number.
fn lengths(disk: &MemVfs) -> BTreeMap<u64, u64> {
    let number = |name: &str| match names::parse(name) {
        Some(FileName::Segment(number)) => Some(number),
        _ => None,
    };
    let entries = disk.list(dir()).unwrap();
    entries.iter().filter_map(|entry| Some((number(&entry.name)?, entry.len))).collect()
}

/// Creates a store whose values have these lengths in turn. Their seeds are even, so they cannot be
/// compressed. Every third key is overwritten twice, and every ninth is deleted.
fn written(world: &World, lengths: &[usize]) -> Node {
    let node = world.open_with(without_automatic_gc()).unwrap();
    let bytes_of_all_lengths: usize = lengths.iter().sum();
    let keys = BYTES / 2 / bytes_of_all_lengths as u64 * lengths.len() as u64;
    let length = |number: u64| lengths[(number % lengths.len() as u64) as usize];
    let put =
        |number: u64, round: u64| (key(number), Some(value(2 * (round * keys + number), length(number))));
    let in_batches = |changes: Vec<Change>| {
        for batch in changes.chunks(64) {
            node.write(batch).unwrap();
        }
    };
    in_batches((0..keys).map(|number| put(number, 0)).collect());
    in_batches((0..keys).filter(|number| number % 3 == 0).map(|number| put(number, 1)).collect());
    in_batches((0..keys).filter(|number| number % 9 == 1).map(|number| (key(number), None)).collect());
    flush_and_purge(&node).unwrap();
    node.store.compact_range(&ScanRange::default()).unwrap();
    // These writes close the segments of the earlier ones, which can then be collected.
    in_batches((0..keys).filter(|number| number % 3 == 0).map(|number| put(number, 2)).collect());
    flush_and_purge(&node).unwrap();
    node.store.compact_range(&ScanRange::default()).unwrap();
    node
}

/// Checks that the estimate differs from the result by at most 2 %.
#[track_caller]
fn assert_within_2_percent(what: &str, planned: u64, done: u64) {
    assert!(planned.abs_diff(done) * 50 <= done, "{what}: {planned} estimated, {done} measured");
}

fn check_plan(sizes: &[usize]) {
    let (disk, world) = memory();
    let node = written(&world, sizes);
    let before = lengths(&disk);
    let runs = run_gc(&node.store).unwrap();
    let after = lengths(&disk);
    let mut estimated_reclaimed = 0;
    let (mut read, mut written, mut reclaimed) = (0, 0, 0);
    for run in &runs {
        let (plan, ran) = (&run.plan, &run.done);
        assert_eq!((plan.read_bytes, plan.values), (ran.read_bytes, ran.values));
        if ran.written_bytes > 0 {
            assert_within_2_percent("written", plan.written_bytes, ran.written_bytes);
        }
        assert_within_2_percent("reclaimed", plan.reclaimed_bytes() as u64, ran.reclaimed_bytes() as u64);
        estimated_reclaimed += plan.reclaimed_bytes();
        read += ran.read_bytes;
        written += ran.written_bytes;
        reclaimed += ran.reclaimed_bytes();
    }
    // Enough bytes for a comparison in percent.
    assert!(read > BYTES / 8 && reclaimed > BYTES as i64 / 8, "{read} bytes read, {reclaimed} reclaimed");
    // The same figures, from the sizes of the files.
    let new = after.iter().filter(|(file, _)| !before.contains_key(*file)).map(|(_, bytes)| bytes);
    let deleted = before.iter().filter(|(file, _)| !after.contains_key(*file)).map(|(_, bytes)| bytes);
    let (new, deleted) = (new.sum::<u64>(), deleted.sum::<u64>());
    assert_eq!(new, written, "nothing was copied twice");
    assert_eq!(deleted as i64 - new as i64, reclaimed);
    assert_within_2_percent("reclaimed on the disk", estimated_reclaimed as u64, deleted - new);
    assert_eq!(run_gc(&node.store).unwrap(), [], "another run frees nothing");
    node.store.close().unwrap();
    drop(node);
    assert_intact(&world.vfs);
}

#[test]
fn the_plan_is_right_for_values_of_1_kib() {
    check_plan(&[1024]);
}

#[test]
fn the_plan_is_right_for_values_of_4_kib() {
    check_plan(&[4096]);
}

#[test]
fn the_plan_is_right_for_values_of_100_kib() {
    check_plan(&[100 << 10]);
}

/// Each of these values has several chunks.
#[test]
fn the_plan_is_right_for_values_of_1_mib() {
    check_plan(&[1 << 20]);
}

#[test]
fn the_plan_is_right_for_values_of_many_lengths() {
    check_plan(&[1024, 40, 5_000, 1500, 70_000, 300, 260 << 10]);
}
