//! Tests each reason for which value GC collects a file or not.
//!
//! Two reasons are tested elsewhere: that a file awaits a compaction (`space.rs`), and that it is damaged
//! (`worker.rs`).

use std::sync::Arc;

use kv_lsm::gc::{Eligibility, FileDecision, GcOptions, IneligibleReason, Priority, file_usage};
use kv_lsm::{GcReport, Options, PinOwner, ScanRange, StoreError};
use kv_vfs::{FaultVfs, MemVfs, OpKind};
use parking_lot::Mutex;

use super::node::*;
use super::support::*;

const KEYS: u64 = 400;
/// Length of each value, in bytes.
const BYTES: usize = 2_000;

/// Returns options with many values in each group, so that headers and padding are a small part of a file.
fn large_groups() -> Options {
    Options { segment_bytes: 128 << 10..=128 << 10, group_bytes_max: 64 << 10, ..options() }
}

/// Writes these keys, with values of this round. The values cannot be compressed, because their seeds are even.
fn put(node: &Node, numbers: impl Iterator<Item = u64>, round: u64) {
    let change = |number| (key(number), Some(value(2 * (round * KEYS + number), BYTES)));
    let changes: Vec<Change> = numbers.map(change).collect();
    for batch in changes.chunks(25) {
        node.write(batch).unwrap();
    }
}

/// Flushes, compacts and purges, so that GC knows all garbage and may collect the files that have it.
fn expose_garbage(node: &Node) {
    flush_and_purge(node).unwrap();
    node.store.compact_range(&ScanRange::default()).unwrap();
    flush_and_purge(node).unwrap();
}

/// Creates a store with all keys, and overwrites those for which `is_overwritten` returns true.
fn overwritten(world: &World, is_overwritten: impl Fn(&u64) -> bool) -> Node {
    overwritten_with(world, large_groups(), is_overwritten)
}

fn overwritten_with(world: &World, options: Options, is_overwritten: impl Fn(&u64) -> bool) -> Node {
    let node = world.open_with(options).unwrap();
    put(&node, 0..KEYS, 0);
    put(&node, (0..KEYS).filter(is_overwritten), 1);
    expose_garbage(&node);
    node
}

fn is_even(number: &u64) -> bool {
    number.is_multiple_of(2)
}

fn report(node: &Node) -> GcReport {
    node.store.gc_report(Priority::Normal).unwrap()
}

fn decision_on(node: &Node, file: u64) -> FileDecision {
    let verdicts = report(node).decision.verdicts;
    verdicts.into_iter().find(|(number, _)| *number == file).unwrap().1
}

fn remains(node: &Node, file: u64) -> bool {
    file_usage(&node.store.state()).iter().any(|found| found.file == file)
}

/// Returns the first file. If every second key was overwritten, half of the file is garbage.
fn first_file(node: &Node) -> u64 {
    file_usage(&node.store.state())[0].file
}

/// Runs GC, and checks that it removes this file.
fn assert_collected(node: &Node, file: u64) {
    assert!(!run_gc(&node.store).unwrap().is_empty());
    assert!(!remains(node, file), "{:?}", decision_on(node, file));
}

/// Runs GC, and checks that it keeps this file.
fn assert_kept(node: &Node, file: u64) {
    run_gc(&node.store).unwrap();
    assert!(remains(node, file));
}

#[test]
fn the_active_file_is_kept() {
    let (_disk, world) = memory();
    let node = overwritten(&world, is_even);
    let file = file_usage(&node.store.state()).last().unwrap().file;
    assert_eq!(decision_on(&node, file), FileDecision::Needed(Eligibility::Active));
    assert!(decision_on(&node, file).to_string().contains("active"));
    assert_kept(&node, file);
    // Enough writes to fill the active file.
    (2..5).for_each(|round| put(&node, 0..KEYS, round));
    expose_garbage(&node);
    run_gc(&node.store).unwrap();
    assert!(!remains(&node, file), "the log now writes into another file");
}

#[test]
fn a_file_above_the_purge_floor_is_kept() {
    let (_disk, world) = memory();
    let node = world.open_with(large_groups()).unwrap();
    (0..2).for_each(|round| put(&node, 0..KEYS, round));
    node.store.flush().unwrap();
    node.store.compact_range(&ScanRange::default()).unwrap();
    let file = first_file(&node);
    let FileDecision::Needed(Eligibility::AboveFloor { last_index }) = decision_on(&node, file) else {
        panic!("{}", decision_on(&node, file))
    };
    assert!(decision_on(&node, file).to_string().contains(&format!("entries up to {last_index} ")));
    assert_kept(&node, file);
    // First purges up to the entry before `last_index`, which is not enough.
    node.store.purge(term_index(1, last_index - 1)).unwrap();
    assert_eq!(decision_on(&node, file), FileDecision::Needed(Eligibility::AboveFloor { last_index }));
    assert_kept(&node, file);
    node.store.purge(term_index(1, last_index)).unwrap();
    run_gc(&node.store).unwrap();
    assert!(!remains(&node, file));
}

#[test]
fn a_file_that_recovery_needs_is_kept() {
    let (_disk, world) = memory();
    // Each open begins a new segment.
    for _ in 0..3 {
        world.open_with(large_groups()).unwrap().store.close().unwrap();
    }
    let node = world.open_with(large_groups()).unwrap();
    let file = first_file(&node);
    // Without a flush, recovery reads the whole log.
    assert_eq!(decision_on(&node, file), FileDecision::Needed(Eligibility::Replayed));
    assert!(decision_on(&node, file).to_string().contains("recovery"));
    assert_kept(&node, file);
    put(&node, 0..25, 0);
    node.store.flush().unwrap();
    run_gc(&node.store).unwrap();
    assert!(!remains(&node, file));
}

#[test]
fn a_young_file_is_kept() {
    let (_disk, world) = memory();
    let node = overwritten(&world, is_even);
    let file = first_file(&node);
    advance_seconds(&world, 1);
    let FileDecision::TooYoung { age, min } = decision_on(&node, file) else {
        panic!("{}", decision_on(&node, file))
    };
    assert_eq!(min, GcOptions::default().age_min);
    assert!(decision_on(&node, file).to_string().contains("too young"));
    advance_seconds(&world, (min - age).as_secs() - 1);
    assert!(remains(&node, file) && matches!(decision_on(&node, file), FileDecision::TooYoung { .. }));
    advance_seconds(&world, 3);
    assert!(!remains(&node, file));
}

#[test]
fn automatic_gc_keeps_a_file_with_little_garbage() {
    let (_disk, world) = memory();
    let node = overwritten(&world, |number| number.is_multiple_of(10));
    let file = first_file(&node);
    let FileDecision::BelowRatio { ratio, min } = decision_on(&node, file) else {
        panic!("{}", decision_on(&node, file))
    };
    // A tenth of the values was overwritten. Headers and footer of the file count as garbage, too.
    assert!((0.08..0.25).contains(&ratio) && min == GcOptions::default().garbage_ratio_min, "{ratio}");
    advance_seconds(&world, 60);
    assert!(remains(&node, file), "automatic GC does not collect the file");
    assert_collected(&node, file);
}

#[test]
fn a_file_without_garbage_is_kept() {
    let (_disk, world) = memory();
    let node = overwritten(&world, is_even);
    assert_collected(&node, first_file(&node));
    let without_garbage =
        file_usage(&node.store.state()).into_iter().find(|found| found.value_bytes == Some(found.live_bytes));
    let file = without_garbage.unwrap().file;
    // The header and footer of such a short file count as more than 2 % garbage. So with normal priority, the
    // reason is `BelowRatio`.
    let verdicts = node.store.gc_decision(Priority::Emergency).unwrap().verdicts;
    assert!(verdicts.contains(&(file, FileDecision::NothingGained)), "{verdicts:?}");
    advance_seconds(&world, 60);
    assert_kept(&node, file);
    put(&node, (0..KEYS).filter(|number| !is_even(number)), 2);
    expose_garbage(&node);
    run_gc(&node.store).unwrap();
    assert!(!remains(&node, file), "the file has garbage now");
}

#[test]
fn a_file_is_in_one_collection_at_a_time() {
    let (_disk, world) = memory();
    let node = overwritten(&world, is_even);
    let file = first_file(&node);
    let collection = node.store.begin_gc_job(&[file]).unwrap();
    assert_eq!(decision_on(&node, file), FileDecision::Obstacle(IneligibleReason::Claimed));
    assert_kept(&node, file);
    assert!(matches!(node.store.collect(&[file]), Err(StoreError::Cancelled(_))));
    drop(collection);
    let other = make_garbage(&node);
    assert_collected(&node, other);
    assert!(!remains(&node, file));
}

/// Overwrites a quarter of the keys. Returns a file of which more than a quarter is garbage.
fn make_garbage(node: &Node) -> u64 {
    put(node, (0..KEYS).filter(|number| number % 4 == 1), 7);
    expose_garbage(node);
    let some = file_usage(&node.store.state()).into_iter().find(|found| {
        found.standing == Eligibility::Complete
            && 4 * found.live_bytes < 3 * found.bytes
            && found.live_values > 0
    });
    some.unwrap().file
}

#[test]
fn a_file_is_kept_if_its_copy_has_no_disk_space() {
    let (disk, world) = memory();
    let node = overwritten(&world, is_even);
    let file = first_file(&node);
    let reserve = GcOptions::default().reserve_bytes;
    disk.set_space(reserve + (16 << 10));
    let FileDecision::NoRoom { needed, available } = decision_on(&node, file) else {
        panic!("{}", decision_on(&node, file))
    };
    assert!(needed > available && available == reserve + (16 << 10), "{needed} {available}");
    assert!(decision_on(&node, file).to_string().contains("no room"));
    assert_kept(&node, file);
    disk.set_space(needed - 1);
    assert_kept(&node, file);
    disk.set_space(needed);
    assert_collected(&node, file);
}

/// A collection writes at most one segment. So it does not include all files that have garbage.
#[test]
fn files_beyond_one_collection_wait_for_the_next() {
    let (_disk, world) = memory();
    // Without automatic GC, the age of files is unknown and does not matter.
    let gc = GcOptions { automatic: false, ..GcOptions::default() };
    let node = overwritten_with(&world, Options { gc, ..large_groups() }, is_even);
    let decision = report(&node).decision;
    let chosen = decision.plan.unwrap().files;
    let waiting: Vec<u64> = decision
        .verdicts
        .iter()
        .filter(|(_, verdict)| *verdict == FileDecision::Waiting)
        .map(|(file, _)| *file)
        .collect();
    assert!(
        !waiting.is_empty() && chosen.iter().all(|file| decision_on(&node, *file) == FileDecision::Chosen)
    );
    collect(&node.store, &chosen).unwrap();
    assert!(chosen.iter().all(|file| !remains(&node, *file)));
    assert!(waiting.iter().all(|file| remains(&node, *file)));
    run_gc(&node.store).unwrap();
    assert!(waiting.iter().all(|file| !remains(&node, *file)));
}

#[test]
fn paused_gc_keeps_files() {
    let (_disk, world) = memory();
    let node = overwritten(&world, is_even);
    let file = first_file(&node);
    node.store.gc_pause();
    advance_seconds(&world, 60);
    assert!(node.store.gc_is_paused());
    assert_eq!(decision_on(&node, file), FileDecision::Chosen);
    assert!(remains(&node, file));
    node.store.gc_resume();
    advance_seconds(&world, 15);
    assert!(!remains(&node, file));
}

#[test]
fn a_moved_segment_has_no_file_of_its_own() {
    let (_disk, world) = memory();
    let node = overwritten(&world, is_even);
    assert_collected(&node, first_file(&node));
    let state = node.store.state();
    let moved = state.segments.values().find(|segment| segment.remapped).unwrap();
    let candidates = report(&node).candidates;
    let found = candidates.iter().find(|found| found.usage.segments.contains(&moved.segment)).unwrap();
    assert_eq!(found.usage.file, moved.file);
    assert_ne!(found.usage.owner, moved.segment, "the file was created for another segment");
    assert!(
        candidates.iter().all(|found| found.usage.owner != moved.segment),
        "a moved segment has no file of its own"
    );
}

/// An obsolete file stays while a reader uses it, and the report names the kind of reader.
#[test]
fn an_obsolete_file_stays_while_a_reader_uses_it() {
    let (disk, world) = memory();
    let node = overwritten(&world, is_even);
    assert_eq!(report(&node).pins, []);
    let scan = node.store.scan(ScanRange::default()).unwrap();
    assert_reader_keeps_files(&disk, &node, scan, PinOwner::Iterator);
    make_garbage(&node);
    assert_reader_keeps_files(&disk, &node, node.store.export(), PinOwner::Export);
    let other = make_garbage(&node);
    assert_reader_keeps_files(&disk, &node, node.store.begin_gc_job(&[other]).unwrap(), PinOwner::Collection);
    assert_eq!(report(&node).pins, []);
}

/// Checks that obsolete files stay as long as `reader` exists, and that the report names `holder`.
fn assert_reader_keeps_files<R>(disk: &MemVfs, node: &Node, reader: R, holder: PinOwner) {
    assert_eq!(report(node).pins, [(holder, 1)]);
    put(node, 0..KEYS, 3);
    expose_garbage(node);
    let before = file_usage(&node.store.state());
    run_gc(&node.store).unwrap();
    let obsolete: Vec<_> = before.iter().filter(|found| !remains(node, found.file)).collect();
    assert!(!obsolete.is_empty());
    let held = report(node).held;
    for file in obsolete {
        assert!(file_exists(disk, file.file));
        let held = held.iter().find(|held| held.file == file.file).unwrap();
        assert_eq!((&held.by, &held.segments), (&vec![(holder, 1)], &file.segments));
        assert!(held.bytes.abs_diff(file.file_bytes) <= file.file_bytes / 50, "{held:?} {file:?}");
    }
    drop(reader);
    assert_eq!(report(node).held, []);
    assert_no_orphans(disk, &node.store);
}

/// Gets the report in the middle of a checkpoint, whenever it makes a hard link.
#[test]
fn a_running_checkpoint_is_reported_as_a_pin() {
    let disk = MemVfs::new();
    let vfs = FaultVfs::new(Arc::new(disk.clone()));
    let world = World::stepped(Arc::new(vfs.clone()));
    let node = overwritten(&world, is_even);
    let seen = Arc::new(Mutex::new(Vec::new()));
    let (store, during) = (node.store.clone(), seen.clone());
    vfs.observe(move |op, _| {
        if op == OpKind::Link {
            during.lock().push(store.gc_report(Priority::Normal).unwrap().pins);
        }
    });
    node.store.checkpoint(std::path::Path::new("/copy")).unwrap();
    vfs.observe(|_, _| {});
    let seen = seen.lock();
    assert!(!seen.is_empty() && seen.iter().all(|pins| *pins == [(PinOwner::Checkpoint, 1)]), "{seen:?}");
    assert_eq!(report(&node).pins, []);
}

/// A snapshot keeps no file. The values that it sees count as live.
#[test]
fn values_that_a_snapshot_sees_are_live() {
    let (_disk, world) = memory();
    let node = world.open_with(large_groups()).unwrap();
    put(&node, 0..KEYS, 0);
    let snapshot = node.store.snapshot();
    put(&node, 0..KEYS, 1);
    expose_garbage(&node);
    let file = first_file(&node);
    let live = |node: &Node| {
        file_usage(&node.store.state())
            .iter()
            .filter(|found| found.file == file)
            .map(|found| found.live_values)
            .sum::<u64>()
    };
    assert!(report(&node).snapshots == 1 && live(&node) > 0);
    assert!(
        matches!(decision_on(&node, file), FileDecision::BelowRatio { .. } | FileDecision::NothingGained),
        "{}",
        decision_on(&node, file)
    );
    advance_seconds(&world, 60);
    assert!(remains(&node, file));
    drop(snapshot);
    assert_eq!(report(&node).snapshots, 0);
    put(&node, (0..KEYS).filter(is_even), 2);
    expose_garbage(&node);
    assert!(!remains(&node, file), "the file has only garbage, so the purge deletes it");
}
