//! Automatic GC, also while it is paused, with a damaged file, and on a full disk.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kv_lsm::gc::{Eligibility, FileDecision, GcOptions, IneligibleReason, Priority, file_usage};
use kv_lsm::{Db, Environment, Options, ScanRange};
use kv_manifest::names;
use kv_vfs::{ManualClock, MemVfs, SteppedExecutor, Vfs};

use super::node::*;
use super::support::*;

const KEYS: u64 = 300;

fn automatic() -> Options {
    Options {
        log_kept_bytes: Some(0),
        segment_bytes: 128 << 10..=128 << 10,
        group_bytes_max: 64 << 10,
        ..options()
    }
}

/// Writes all keys in a mixed order, with values of this round.
fn overwrite(node: &Node, round: u64) {
    for number in 0..KEYS {
        let number = (number * 7 + round * 13) % KEYS;
        node.write(&[(key(number), Some(of_round(round, number)))]).unwrap();
    }
}

/// Returns the value of a key in a round. It cannot be compressed, because its seed is even.
fn of_round(round: u64, number: u64) -> Bytes {
    value(2 * (round * KEYS + number), 2_000)
}

/// Checks that each key has its value of this round.
fn assert_round(node: &Node, round: u64) {
    let expected: Contents = (0..KEYS).map(|number| (key(number), of_round(round, number))).collect();
    assert!(node.contents() == expected);
}

#[test]
fn garbage_is_collected_automatically() {
    let (disk, world) = memory();
    let node = world.open_with(automatic()).unwrap();
    for round in 0..3 {
        overwrite(&node, round);
        advance_seconds(&world, 2);
    }
    node.store.flush().unwrap();
    advance_seconds(&world, 60);
    let done = node.store.gc_stats();
    assert!(done.runs > 0 && done.freed_bytes > done.written_bytes, "{done:?}");
    assert_eq!(node.store.gc_audit().unwrap(), []);
    let (live, used) = (live_bytes(&node.store), disk_bytes(&disk));
    assert!(live >= KEYS * 2_000, "{live}");
    // GC leaves only files with little garbage: less than `garbage_ratio_min`, 25 %.
    let open_segment = 128 << 10;
    assert!(used <= live * 125 / 100 + open_segment, "{used} bytes for {live} live ones");
    assert_round(&node, 2);
    node.store.close().unwrap();
    drop(node);
    assert_intact(&world.vfs);
    assert_round(&world.open().unwrap(), 2);
}

#[test]
fn a_pause_cancels_the_running_collection_until_gc_resumes() {
    let (disk, world) = memory();
    let slow = GcOptions { bytes_per_second_max: 4 << 10, ..GcOptions::default() };
    let node = world.open_with(Options { gc: slow, ..automatic() }).unwrap();
    (0..2).for_each(|round| overwrite(&node, round));
    node.store.flush().unwrap();
    advance_seconds(&world, 15);
    let files_in_a_collection = |node: &Node| {
        let verdicts = node.store.gc_decision(Priority::Normal).unwrap().verdicts;
        verdicts
            .iter()
            .filter(|(_, verdict)| *verdict == FileDecision::Obstacle(IneligibleReason::Claimed))
            .count()
    };
    assert!(files_in_a_collection(&node) > 0, "no collection is in progress");
    node.store.gc_pause();
    advance_seconds(&world, 1);
    assert!(node.store.gc_is_paused());
    assert_eq!((files_in_a_collection(&node), node.store.gc_stats().runs), (0, 0));
    assert_no_orphans(&disk, &node.store);
    advance_seconds(&world, 100);
    assert_eq!(node.store.gc_stats().runs, 0);
    node.store.gc_resume();
    advance_seconds(&world, 1_000);
    assert!(node.store.gc_stats().runs > 0);
    assert_round(&node, 1);
}

#[test]
fn the_result_matches_the_plan() {
    let (disk, world) = memory();
    let node = world.open_with(automatic()).unwrap();
    node.store.gc_pause();
    (0..3).for_each(|round| overwrite(&node, round));
    flush_and_purge(&node).unwrap();
    advance_seconds(&world, 1);
    flush_and_purge(&node).unwrap();
    let before = disk_bytes(&disk);
    let runs = run_gc(&node.store).unwrap();
    assert!(!runs.is_empty());
    let within_2_percent = |planned: u64, done: u64| planned.abs_diff(done) * 50 <= done;
    for run in &runs {
        let (plan, done) = (&run.plan, run.done);
        assert_eq!(
            (plan.files.len() as u64, plan.values, plan.read_bytes),
            (done.files, done.values, done.read_bytes)
        );
        assert!(within_2_percent(plan.written_bytes, done.written_bytes), "{run:?}");
    }
    let reclaimed: i64 = runs.iter().map(|run| run.plan.reclaimed_bytes()).sum();
    assert!(
        within_2_percent(reclaimed as u64, before - disk_bytes(&disk)),
        "{reclaimed} estimated, {before} before"
    );
    assert_eq!(run_gc(&node.store).unwrap(), [], "another run frees nothing");
    assert_round(&node, 2);
}

#[test]
fn a_damaged_file_is_reported_and_the_others_are_collected() {
    let (disk, world) = memory();
    let node = world.open_with(automatic()).unwrap();
    node.store.gc_pause();
    (0..2).for_each(|round| overwrite(&node, round));
    flush_and_purge(&node).unwrap();
    advance_seconds(&world, 1);
    flush_and_purge(&node).unwrap();
    let candidate = file_usage(&node.store.state()).into_iter().find(|found| {
        found.live_values > 0 && found.live_bytes * 2 < found.bytes && found.standing == Eligibility::Complete
    });
    let victim = candidate.unwrap();
    let path = dir().join(names::segment_name(victim.file));
    // Damages the file after its header, in so many places that a live value is affected.
    (4_300..victim.bytes).step_by(500).for_each(|at| disk.corrupt(&path, at, 4).unwrap());
    node.store.gc_resume();
    advance_seconds(&world, 30);
    assert!(node.store.gc_stats().files > 0);
    let verdicts = node.store.gc_decision(Priority::Normal).unwrap().verdicts;
    let verdict = &verdicts.iter().find(|(file, _)| *file == victim.file).unwrap().1;
    assert!(matches!(verdict, FileDecision::Obstacle(IneligibleReason::Damaged(_))), "{verdict}");
    assert!(verdict.to_string().contains("cannot be read"), "{verdict}");
}

/// With little disk space, GC also collects files that are too young or have little garbage. Each collection
/// takes only as many files as the free space allows.
#[test]
fn a_full_disk_is_freed_in_pieces() {
    let (disk, world) = memory();
    let emergency_bytes = 256 << 10;
    let gc = GcOptions {
        emergency_bytes,
        reserve_bytes: 4 << 10,
        age_min: Duration::from_secs(100_000),
        ..GcOptions::default()
    };
    let node = world.open_with(Options { gc, ..automatic() }).unwrap();
    (0..3).for_each(|round| overwrite(&node, round));
    node.store.flush().unwrap();
    advance_seconds(&world, 5);
    assert_eq!(node.store.gc_stats().values, 0, "too young");
    // Other data on the same disk.
    disk.write_file(Path::new("/other"), &vec![1; 8 << 20]).unwrap();
    let mut bytes_before = disk_bytes(&disk);
    let mut runs_before = node.store.gc_stats().runs;
    for _ in 0..3 {
        // Disk space for one or two files at a time.
        disk.set_space(150 << 10);
        advance_seconds(&world, 15);
        let (bytes, runs) = (disk_bytes(&disk), node.store.gc_stats().runs);
        assert!(bytes < bytes_before, "{bytes} bytes after {bytes_before}");
        assert!(runs > runs_before, "{runs} runs after {runs_before}");
        let space = disk.space(dir()).unwrap();
        assert!(space.available > emergency_bytes, "{space:?}");
        (bytes_before, runs_before) = (bytes, runs);
    }
    disk.set_space(100 << 20);
    overwrite(&node, 3);
    assert_round(&node, 3);
}

/// Catches: tombstones that stay in the memtable or in level 0, because puts are refused and the store is never idle.
#[test]
fn a_full_disk_is_freed_while_deletes_continue() {
    let (disk, world) = memory();
    let gc = GcOptions { reserve_bytes: 4 << 20, ..GcOptions::default() };
    let Options { log_kept_bytes, segment_bytes, group_bytes_max, .. } = automatic();
    let node = world
        .open_with(Options { gc, log_kept_bytes, segment_bytes, group_bytes_max, ..Options::default() })
        .unwrap();
    // Among these, the tombstones seem to hide less than `garbage_percent`.
    node.write(&Vec::from_iter((KEYS..30 * KEYS).map(|number| (key(number), Some("v".into()))))).unwrap();
    overwrite(&node, 0);
    node.store.compact_range(&ScanRange::default()).unwrap();
    // Enough for GC, but not for puts.
    disk.set_space(6 << 20);
    advance_seconds(&world, 30);
    let bytes_before = disk_bytes(&disk);
    node.write(&Vec::from_iter((10..KEYS).map(|number| (key(number), None)))).unwrap();
    for number in 0..3 {
        node.write(&[(key(number), None)]).unwrap();
        advance_seconds(&world, 1);
    }
    assert!(disk_bytes(&disk) < bytes_before * 2 / 3, "{} bytes after {bytes_before}", disk_bytes(&disk));
    let contents = node.contents();
    assert!((3..10).all(|number| contents[&key(number)] == of_round(0, number)));
}

/// Catches: all tables rewritten each second for a trickle of deletes that free next to nothing.
#[test]
fn deletes_on_a_full_disk_rewrite_large_tables_rarely() {
    let (disk, world) = memory();
    let gc = GcOptions { reserve_bytes: 64 << 20, ..GcOptions::default() };
    let node = world.open_with(Options { gc, ..Options::default() }).unwrap();
    // Short enough to stay in the tables: 5 MiB.
    node.write(&Vec::from_iter((0..6_000).map(|number| (key(number), Some(value(2 * number, 900))))))
        .unwrap();
    node.store.compact_range(&ScanRange::default()).unwrap();
    disk.set_space(32 << 20);
    advance_seconds(&world, 30);
    let written_mib = || node.store.stats().unwrap().compactions.written_bytes >> 20;
    let before = written_mib();
    for number in 0..20 {
        node.write(&[(key(number), None), (key(5_999 - number), None)]).unwrap();
        advance_seconds(&world, 1);
    }
    let mib = written_mib() - before;
    assert!((5..=25).contains(&mib), "{mib} MiB in 20 s");
}

/// An embedded database with automatic GC. All keys are written three times, in a mixed order.
#[test]
fn an_embedded_database_collects_garbage_automatically() {
    let disk = MemVfs::new();
    let clock = Arc::new(ManualClock::default());
    let executor = SteppedExecutor::new(clock.clone());
    let vfs: Arc<dyn Vfs> = Arc::new(disk.clone());
    let environment = Environment { vfs, clock, executor: Arc::new(executor.clone()) };
    let db = Db::open_in(&environment, dir(), Options { log_kept_bytes: None, ..automatic() }).unwrap();
    for round in 0..3 {
        for number in 0..KEYS {
            let number = (number * 11 + round * 29) % KEYS;
            db.put(&key(number), of_round(round, number)).unwrap();
        }
        executor.advance(Duration::from_secs(1));
    }
    db.store().flush().unwrap();
    for _ in 0..60 {
        executor.advance(Duration::from_secs(1));
    }
    // Each value has 2,000 bytes and a header. GC leaves only files with little garbage.
    let live = KEYS * 2_048;
    let open_segment = 128 << 10;
    assert!(disk_bytes(&disk) <= live * 125 / 100 + open_segment, "{} bytes", disk_bytes(&disk));
    for number in 0..KEYS {
        assert_eq!(db.get(&key(number)).unwrap().unwrap().value, of_round(2, number));
    }
    db.close().unwrap();
}

/// Catches: a job that takes its references from the cache alone, and so drops the values of a newer table.
#[test]
fn cached_references_include_those_of_new_tables() {
    let (_disk, world) = memory();
    let node = world.open_with(automatic()).unwrap();
    let mut expected: Contents = (0..240).map(|number| (key(number), value(2 * number, 8_000))).collect();
    expected.iter().for_each(|(key, value)| _ = node.write(&[(key.clone(), Some(value.clone()))]).unwrap());
    let keys: Vec<Bytes> = expected.keys().cloned().collect();
    for of_some_files in keys.chunks(32).take(5) {
        let deletes: Vec<Change> = of_some_files.iter().step_by(2).map(|key| (key.clone(), None)).collect();
        node.write(&deletes).unwrap();
        deletes.iter().for_each(|(key, _)| _ = expected.remove(key));
        node.store.compact_range(&kv_lsm::ScanRange::default()).unwrap();
        let files_before = node.store.gc_stats().files;
        advance_seconds(&world, 15);
        assert!(node.store.gc_stats().files > files_before && node.contents() == expected);
    }
}
