//! The store continues if background work has no disk space, or if a remap cannot be read.

use std::sync::Arc;
use std::time::Duration;

use kv_lsm::gc::GcOptions;
use kv_lsm::{Options, ScanRange, StoreError};
use kv_manifest::names;
use kv_vfs::fault::{Fault, Rule, Times};
use kv_vfs::{FaultVfs, MemVfs, OpKind, Vfs};

use super::node::*;
use super::support::*;

/// Returns a rule for a full disk: the `nth` operation of this kind on tables fails, and all later ones.
fn disk_full(op: OpKind, nth: u64) -> Rule {
    Rule { op, path_contains: ".sst".into(), nth, times: Times::Forever, error: Fault::Enospc }
}

/// Flushes and compactions without disk space are cancelled or wait. They are done when there is space again,
/// and lose nothing.
#[test]
fn tables_without_disk_space_are_written_later() {
    for (op, nth) in
        [(OpKind::Create, 1), (OpKind::Write, 1), (OpKind::Create, 2), (OpKind::Write, 2), (OpKind::Write, 3)]
    {
        let disk = MemVfs::new();
        let vfs = FaultVfs::new(Arc::new(disk.clone()));
        let world = World::stepped(Arc::new(vfs.clone()));
        let node = world.open().unwrap();
        node.write_entries_to(100);
        node.store.flush().unwrap();
        advance_seconds(&world, 1);
        let merges = node.store.compaction_stats().merges;
        vfs.clear();
        vfs.fail(disk_full(op, nth));
        // Few enough writes that none has to wait for a flush.
        node.write_entries_to(120);
        advance_seconds(&world, 20);
        assert!(vfs.failed() > 0, "{op:?} {nth}");
        assert!(orphans(&disk, &node.store).is_empty(), "{op:?} {nth}");
        node.write_entries_to(124);
        let no_table_can_be_created = op == OpKind::Create && nth == 1;
        if no_table_can_be_created {
            let refused = node.store.flush();
            assert!(matches!(refused, Err(StoreError::NoRoom { .. })), "{refused:?}");
        }
        vfs.clear();
        advance_seconds(&world, 20);
        node.store.flush().unwrap();
        node.store.compact_range(&ScanRange::default()).unwrap();
        assert!(node.store.compaction_stats().merges > merges);
        assert_eq!(node.contents(), contents_after(124));
        node.store.close().unwrap();
        drop(node);
        assert_intact(&world.vfs);
    }
}

/// Here only a compaction has no disk space, and is cancelled. Flushes succeed.
#[test]
fn a_compaction_without_disk_space_can_be_repeated() {
    let disk = MemVfs::new();
    let vfs = FaultVfs::new(Arc::new(disk.clone()));
    let world = World::stepped(Arc::new(vfs.clone()));
    // Only the test starts compactions.
    let options = Options { l0_tables_max: 100, l0_tables_slow: 200, l0_tables_stop: 300, ..options() };
    let node = world.open_with(options).unwrap();
    node.write_entries_to(100);
    node.store.flush().unwrap();
    vfs.clear();
    vfs.fail(Rule { times: Times::Once, ..disk_full(OpKind::Write, 2) });
    let refused = node.store.compact_range(&ScanRange::default());
    assert!(matches!(refused, Err(StoreError::NoRoom { .. })), "{refused:?}");
    assert_eq!((vfs.failed(), node.store.compaction_stats().merges), (1, 0));
    assert_no_orphans(&disk, &node.store);
    advance_seconds(&world, 10);
    node.store.compact_range(&ScanRange::default()).unwrap();
    assert!(node.store.compaction_stats().merges > 0);
    assert_no_orphans(&disk, &node.store);
    assert_eq!(node.contents(), contents_after(100));
    node.store.close().unwrap();
    drop(node);
    assert_intact(&world.vfs);
}

/// The remap with the new location of a value cannot be read. The compaction keeps the old pointer, which is
/// still valid, and a read of the value reports the damage.
#[test]
fn a_compaction_survives_a_remap_that_cannot_be_read() {
    let (disk, world) = memory();
    let node = world.open().unwrap();
    node.write_entries_to(200);
    flush_and_purge(&node).unwrap();
    node.store.compact_range(&ScanRange::default()).unwrap();
    collect_all(&node.store).unwrap();
    let target = written_by_gc(&node.store);
    node.store.close().unwrap();
    drop(node);
    let path = dir().join(names::segment_name(target.file));
    let length = disk.read_file(&path).unwrap().len() as u64;
    // Damages the remap, which follows the values.
    (target.bytes..length).step_by(64).for_each(|at| disk.corrupt(&path, at, 0x20).unwrap());
    let node = world.open().unwrap();
    node.write_entries_to(260);
    node.store.flush().unwrap();
    node.store.compact_range(&ScanRange::default()).unwrap();
    let (mut damaged, mut intact) = (0, 0);
    for (key, value) in contents_after(260) {
        match node.store.get(&key, None) {
            Ok(found) => {
                intact += 1;
                assert_eq!(found.unwrap().value, value);
            }
            Err(error) => {
                damaged += 1;
                assert!(
                    error.is_damage() && error.to_string().contains(&names::segment_name(target.file)),
                    "{error}"
                );
            }
        }
    }
    assert!(damaged > 0 && intact > 0, "{damaged} damaged, {intact} intact");
    node.write(&[change(261)]).unwrap();
}

/// The disk has three times the size of the live data. Overwriting all keys several times must never run out
/// of space.
#[test]
fn everything_is_overwritten_on_a_disk_that_is_nearly_full() {
    const KEYS: u64 = 500;
    const BYTES: usize = 8_000;
    let (disk, world) = memory();
    let gc = GcOptions { reserve_bytes: 256 << 10, ..GcOptions::default() };
    let options = Options {
        log_kept_bytes: Some(0),
        segment_bytes: 64 << 10..=2 << 20,
        group_bytes_max: 64 << 10,
        base_bytes: 1 << 20,
        gc,
        ..options()
    };
    let disk_size = 12 << 20;
    disk.set_space(disk_size);
    let node = world.open_with(options).unwrap();
    // Writes a value that cannot be compressed, because its seed is even.
    let put = |number: u64, nth_write: u64| {
        let space = node.store.disk_space().unwrap();
        assert!(
            space.available_bytes >= space.reserve_bytes,
            "a server would refuse write {nth_write}: {space:?}"
        );
        node.write(&[(key(number), Some(value(2 * (nth_write * KEYS + number), BYTES)))]).unwrap();
    };
    let mut least = u64::MAX;
    for n in 0..7 * KEYS {
        // First each key once, then pseudo-random keys.
        let number = if n < KEYS { n } else { n.wrapping_mul(2_654_435_761) % 7919 % KEYS };
        put(number, 1 + n);
        // So little time passes that no file reaches the minimum age for GC. Only low disk space starts GC.
        if n % 8 == 0 {
            world.executor.as_ref().unwrap().advance(Duration::from_millis(20));
        }
        least = least.min(disk.space(dir()).unwrap().available);
    }
    assert!(least < disk_size / 3, "it was never nearly full: {least}");
    // A new segment has at most 1/16 of the free disk space.
    let longest = node.store.segments().unwrap().iter().map(|segment| segment.bytes).max().unwrap();
    assert!(longest <= disk_size / 16, "segments are not shorter on a small disk: {longest}");
    assert_eq!(node.store.gc_audit().unwrap(), []);
    node.store.close().unwrap();
    drop(node);
    assert_eq!(assert_intact(&world.vfs).keys, KEYS);
}

/// Segments are longer with more stored data, and shorter with less free disk space. The test reads their
/// length from the reserve, which is the disk space that a store wants to keep free: two segments, and twice
/// `GcOptions::reserve_bytes`.
#[test]
fn segments_are_shorter_if_disk_space_is_low() {
    let (disk, world) = memory();
    let options = Options { segment_bytes: 64 << 10..=2 << 20, ..options() };
    let length_of_two_segments = |available: u64| {
        disk.set_space(available);
        let node = world.open_with(options.clone()).unwrap();
        let space = node.store.disk_space().unwrap();
        node.store.close().unwrap();
        space.reserve_bytes - 2 * options.gc.reserve_bytes
    };
    // The store is still empty.
    assert_eq!(length_of_two_segments(1 << 30), 2 * (64 << 10));
    let node = world.open_with(options.clone()).unwrap();
    (0..400).for_each(|number| drop(node.write(&[(key(number), Some(value(2 * number, 30_000)))])));
    node.store.close().unwrap();
    drop(node);
    // A segment has 1/32 of the 12 MB of values, but at most 1/16 of the free disk space.
    let long = length_of_two_segments(1 << 30);
    assert!(long > 2 * (300 << 10), "{long}");
    let short = length_of_two_segments(2 << 20);
    assert!((2 * (64 << 10)..=2 * (128 << 10)).contains(&short), "{short}");
}
