//! Disk usage while all keys are overwritten, and the throttling of writes for value GC.

use std::sync::Arc;
use std::time::Duration;

use kv_lsm::gc::{FileDecision, GcOptions, IneligibleReason, Priority};
use kv_lsm::{Options, ScanRange};
use kv_vfs::{Executor as _, Latch, MemVfs, OpKind, Step, Vfs, Worker};
use parking_lot::Mutex;

use super::node::*;
use super::support::*;

const KEYS: u64 = 600;
/// Length of each value, in bytes.
const BYTES: usize = 8_000;

fn options_with(gc: GcOptions) -> Options {
    Options {
        log_kept_bytes: Some(0),
        segment_bytes: 256 << 10..=256 << 10,
        group_bytes_max: 64 << 10,
        base_bytes: 1 << 20,
        gc: GcOptions { space_floor_bytes: 1 << 20, ..gc },
        ..options()
    }
}

/// Returns options without automatic purges, compactions and collections.
fn without_automatic_work() -> Options {
    let gc = GcOptions { automatic: false, ..GcOptions::default() };
    let (l0_tables_max, l0_tables_slow, l0_tables_stop) = (1000, 2000, 3000);
    let base_bytes = 1 << 40;
    let automatic = options_with(gc);
    Options { log_kept_bytes: None, base_bytes, l0_tables_max, l0_tables_slow, l0_tables_stop, ..automatic }
}

/// Writes another value of the key in each round. It cannot be compressed, because its seed is even.
fn put(node: &Node, number: u64, round: u64) {
    node.write(&[(key(number), Some(value(2 * (round * KEYS + number), BYTES)))]).unwrap();
}

/// Background work runs, but no time passes, so no file reaches the minimum age for GC.
#[test]
fn disk_usage_is_at_most_twice_the_live_data() {
    let (disk, world) = memory();
    let node = world.open_with(options_with(GcOptions::default())).unwrap();
    (0..KEYS).for_each(|number| put(&node, number, 0));
    let live = KEYS * BYTES as u64;
    let mut peak = 0;
    for n in 0..5 * KEYS {
        let pseudo_random = n.wrapping_mul(2_654_435_761) % 7919 % KEYS;
        put(&node, pseudo_random, 1 + n);
        if n % 8 == 0 {
            world.executor.as_ref().unwrap().advance(Duration::ZERO);
        }
        peak = peak.max(disk_bytes(&disk));
    }
    let open_segments = 2 * (256 << 10);
    assert!(peak <= 2 * live + open_segments, "{peak} bytes for {live} live ones");
    assert!(node.store.gc_stats().freed_bytes > 2 * live);
    node.store.close().unwrap();
    assert_intact(&world.vfs);
}

/// Overwrites all keys twice, with GC for little garbage. Returns how often writes were throttled for GC. If `pauses`,
/// pauses GC after the first time.
fn throttled_writes(pauses: bool) -> u64 {
    let (_disk, world) = memory();
    let gc =
        GcOptions { space_amplification_goal: 1.01, space_amplification_max: 1.02, ..GcOptions::default() };
    let node = world.open_with(options_with(gc)).unwrap();
    let write = |number: u64, round: u64| {
        put(&node, number % KEYS, round);
        world.executor.as_ref().unwrap().advance(Duration::from_millis(1));
        node.store.stall_stats()
    };
    for number in 0..KEYS {
        assert_eq!(write(number, 0).slowed_for_space, 0, "nothing is garbage yet");
    }
    for n in 0..2 * KEYS {
        if write(n * 7, 1 + n).slowed_for_space > 0 && pauses {
            node.store.gc_pause();
        }
    }
    let stalls = node.store.stall_stats();
    // Each throttled write waits for at least 1 ms.
    assert!(stalls.space_micros_sum >= 1000 * stalls.slowed_for_space, "{stalls:?}");
    stalls.slowed_for_space
}

#[test]
fn writes_are_throttled_only_while_gc_can_free_space() {
    assert!(throttled_writes(false) > 1);
    assert_eq!(throttled_writes(true), 1, "throttled while GC is paused");
}

fn step_each_worker_once(world: &World) {
    struct LastWorker(Arc<Latch>);
    impl Worker for LastWorker {
        fn step(&mut self) -> Step {
            self.0.open();
            Step::Done
        }
    }
    let executor = world.executor.as_ref().unwrap();
    let stepped = Arc::new(Latch::default());
    executor.spawn("last", Box::new(LastWorker(stepped.clone())));
    executor.wait(&stepped);
}

/// Catches: a write that keeps the state of the store while it waits for GC. All files that GC collects meanwhile would stay,
/// and their copies would fill the disk.
#[test]
fn gc_frees_its_files_while_a_write_waits_for_it() {
    let (disk, world) = memory();
    let gc =
        GcOptions { space_amplification_goal: 1.01, space_amplification_max: 1.02, ..GcOptions::default() };
    let node = world.open_with(options_with(gc)).unwrap();
    node.store.gc_pause();
    (0..KEYS).for_each(|number| put(&node, number, 0));
    (0..KEYS).step_by(2).for_each(|number| put(&node, number, 1));
    node.store.compact_range(&ScanRange::default()).unwrap();
    node.store.gc_resume();
    // GC makes its first plan, which begins the throttling.
    step_each_worker_once(&world);
    let changes = Arc::new(Mutex::new(Vec::new()));
    let seen = changes.clone();
    disk.before_each(move |pending| {
        if pending.op().path.extension().is_some_and(|name| name == "seg") {
            seen.lock().push(pending.op().kind);
        }
    });
    node.write(&[(key(0), Some(value(0, 4 * BYTES)))]).unwrap();
    assert_eq!(node.store.stall_stats().slowed_for_space, 1);
    assert!(node.store.gc_stats().runs > 2, "the write has not waited for several jobs");
    let changes = changes.lock();
    let first_freed = changes.iter().position(|kind| matches!(kind, OpKind::Remove | OpKind::Rename));
    let last_written = changes.iter().rposition(|kind| *kind == OpKind::Write);
    assert!(first_freed.is_some() && first_freed < last_written, "{changes:?}");
}

/// Catches: a plan with a file that a running compaction keeps. GC would cancel the plan and make the same one
/// again, until the compaction ends.
#[test]
fn gc_skips_a_file_that_awaits_a_compaction() {
    let (_disk, world) = memory();
    let node = world.open_with(without_automatic_work()).unwrap();
    (0..KEYS).for_each(|number| put(&node, number, 0));
    flush_and_purge(&node).unwrap();
    node.store.compact_range(&ScanRange::default()).unwrap();
    collect_all(&node.store).unwrap();
    let target = written_by_gc(&node.store).file;
    // A running compaction has such an object, and may write pointers into the file.
    let compaction = node.store.pointer_rewriter();
    // The writes and compactions below leave out the keys before this one. So some live values stay in the
    // file, and the pointers to them still name the original segments.
    let from = key(3);
    for round in 1..3 {
        (0..KEYS).filter(|number| key(*number) >= from).for_each(|number| put(&node, number, round));
        flush_and_purge(&node).unwrap();
        node.store.compact_range(&ScanRange { from: from.clone(), to: None }).unwrap();
    }
    flush_and_purge(&node).unwrap();
    let verdict = || {
        let verdicts = node.store.gc_decision(Priority::Emergency).unwrap().verdicts;
        verdicts.into_iter().find(|(file, _)| *file == target).unwrap().1
    };
    assert_eq!(verdict(), FileDecision::Obstacle(IneligibleReason::AwaitsCompaction));
    assert!(verdict().to_string().contains("waits for a compaction"));
    let runs = run_gc(&node.store).unwrap();
    assert!(!runs.is_empty() && runs.iter().all(|run| !run.plan.files.contains(&target)), "{runs:?}");
    // GC now waits for this file, so compactions that start later write no pointers into it.
    let later = node.store.pointer_rewriter();
    drop(compaction);
    let runs = run_gc(&node.store).unwrap();
    assert!(runs.iter().any(|run| run.plan.files.contains(&target)), "{runs:?}");
    drop(later);
}

/// Returns the bytes of all files except the manifest, which is long compared with so few values.
fn directory_bytes(disk: &MemVfs) -> u64 {
    let entries = disk.list(dir()).unwrap();
    entries.iter().filter(|entry| !entry.name.starts_with("MANIFEST")).map(|entry| entry.len).sum()
}

/// A fifth of each file is garbage. GC copies files with so little garbage only when the store is idle.
#[test]
fn an_idle_store_needs_little_more_space_than_its_values() {
    let (disk, world) = memory();
    let idle_bytes = 256 << 10;
    let node = world.open_with(options_with(GcOptions { idle_bytes, ..GcOptions::default() })).unwrap();
    (0..KEYS).for_each(|number| put(&node, number, 0));
    (0..KEYS).filter(|number| number % 5 == 0).for_each(|number| put(&node, number, 1));
    node.store.flush().unwrap();
    node.store.compact_range(&ScanRange::default()).unwrap();
    advance_seconds(&world, 5);
    let live = live_bytes(&node.store);
    // `space_amplification_goal` allows 25 % of extra space, and an idle store uses at most 70 % of that.
    let limit = (live as f64 * 1.175).max((live + idle_bytes) as f64) as u64;
    let busy = directory_bytes(&disk);
    assert!(busy > limit, "{busy} bytes for {live} live ones");
    advance_seconds(&world, 60);
    assert_eq!(node.store.gc_audit().unwrap(), []);
    let at_rest = directory_bytes(&disk);
    assert!(at_rest <= limit, "{at_rest} bytes for {live} live ones");
    assert_eq!(live_bytes(&node.store), live);
    let copied = node.store.gc_stats().read_bytes;
    advance_seconds(&world, 600);
    assert_eq!(node.store.gc_stats().read_bytes, copied, "GC copies the values of an idle store only once");
    // After new writes the store is not idle, and keeps recycled files again.
    (0..2 * KEYS).for_each(|number| put(&node, number % KEYS, 2));
    node.store.flush().unwrap();
    node.store.compact_range(&ScanRange::default()).unwrap();
    advance_seconds(&world, 5);
    assert!(node.store.stats().unwrap().recycled_bytes > 0);
    node.store.close().unwrap();
    assert_intact(&world.vfs);
}
