//! Compactions of idle stores, for deadlines, and on request. Also tests write stalls, and directories of old
//! versions.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use kv_fixture::rng::TestRng;
use kv_lsm::{Db, Options, ScanRange};
use kv_manifest::{Edit, Manifest};
use kv_vfs::Vfs;

use super::world::*;

/// Value of `idle_after` with which a store never counts as idle.
const NEVER: Duration = Duration::from_secs(1 << 30);

/// Returns options for large values, to which the tables only have pointers.
fn large() -> Options {
    Options {
        memtable_bytes_max: 64 << 10,
        memtable_entries_max: 64,
        log_flush_bytes_max: 256 << 10,
        l0_tables_max: 4,
        base_bytes: 256 << 10,
        level_multiplier: 10,
        table_bytes: 64 << 10,
        ..small()
    }
}

/// Returns the bytes of all values that tables point to. Overwritten values count until a compaction drops
/// their versions.
fn referenced(db: &Db) -> u64 {
    db.store().tables().iter().flat_map(|table| &table.refs).map(|refs| refs.bytes).sum()
}

fn entries(db: &Db) -> u64 {
    db.store().tables().iter().map(|table| table.entries).sum()
}

#[test]
fn an_idle_store_is_flushed_and_compacted() {
    let (world, mut rng) = (World::stepped(), TestRng(1));
    // All pauses together are shorter than the time after which each version is merged.
    let idle_after = Duration::from_secs(8);
    // The base level is so large that overwritten values stay in the tables until the store is idle.
    let db = world.open(&Options { idle_after, base_bytes: 16 << 20, ..large() });
    const KEYS: u64 = 100;
    // Each write fits into one block of the log, so it has hardly any padding.
    const BYTES: usize = 3800;
    for n in 0..19 * KEYS {
        // First each key once, then random keys.
        let number = if n < KEYS { n } else { rng.below(KEYS) };
        write(&db, &[(key(number), Some(rng.value_of(&[BYTES])))]);
    }
    let live = KEYS * BYTES as u64;
    world.run_until_idle();
    assert!(referenced(&db) > live * 3 / 2, "{} of {live}: too little garbage to test", referenced(&db));
    let is_flushed = || db.store().flushed() == db.store().applied();
    assert!(!is_flushed());
    // The pause begins with the last write, whenever the flusher has last looked.
    for _ in 0..5 {
        world.advance(idle_after - Duration::from_secs(1));
        assert!(!is_flushed(), "not idle yet");
        write(&db, &[(key(0), Some(rng.value_of(&[BYTES])))]);
    }
    world.advance(idle_after - Duration::from_millis(1));
    assert!(!is_flushed(), "not idle yet");
    world.advance(Duration::from_millis(1));
    assert!(is_flushed());
    world.run_until_idle();
    // Allowed: 10 % garbage, and the headers of values.
    assert!(referenced(&db) <= live * 112 / 100, "{} bytes are referenced, {live} live", referenced(&db));
    let before = db.store().compaction_stats();
    world.advance(Duration::from_secs(3600));
    assert_eq!(db.store().compaction_stats(), before, "an idle store is compacted only once");
    db.close().unwrap();
}

#[test]
fn overwrites_are_compacted_while_writing_though_tables_are_small() {
    let (world, mut rng) = (World::stepped(), TestRng(1));
    let db = world.open(&Options { idle_after: NEVER, ..large() });
    const KEYS: u64 = 50;
    for _ in 0..60 * KEYS {
        write(&db, &[(key(rng.below(KEYS)), Some(rng.value_of(&[4000])))]);
    }
    world.run_until_idle();
    let (live, bytes) = (KEYS * 4000, db.store().tables().iter().map(|table| table.bytes).sum::<u64>());
    assert!(bytes < 64 << 10, "tables of {bytes} bytes");
    // Allowed garbage: 10 %, and four tables of level 0 with 64 values each.
    assert!(referenced(&db) < live * 11 / 10 + 4 * 64 * 4100, "{} bytes, {live} live", referenced(&db));
    db.close().unwrap();
}

#[test]
fn deleted_keys_are_erased_before_the_deadline() {
    let within = Duration::from_secs(100);
    for reopened in [false, true] {
        let (world, mut rng) = (World::stepped(), TestRng(2));
        let options = Options { erase_within: Some(within), idle_after: NEVER, ..large() };
        let mut db = world.open(&options);
        for number in 0..1000 {
            write(&db, &[(key(number), Some(rng.value_of(&[500])))]);
        }
        db.store().compact_range(&ScanRange::default()).unwrap();
        for number in 0..20 {
            write(&db, &[(key(number * 50), None)]);
        }
        if reopened {
            drop(db);
            db = world.open(&options);
        }
        world.run_until_idle();
        // After a restart, the age of tombstones is unknown. They are then compacted at once.
        let is_erased = entries(&db) < 1000;
        assert_eq!(is_erased, reopened);
        world.advance(within / 2);
        // Writes of other keys must not delay the deadline.
        for number in 2000..2003 {
            write(&db, &[(key(number), Some(rng.value_of(&[500])))]);
        }
        world.advance(within / 2);
        let tombstones: u64 = db.store().tables().iter().map(|table| table.tombstones).sum();
        assert_eq!(tombstones, 0);
        // 1000 keys, without the 20 deleted ones, and 3 new ones.
        assert!(entries(&db) <= 983, "{}", entries(&db));
        db.close().unwrap();
    }
}

#[test]
fn without_a_deadline_a_tombstone_stays_for_a_minute() {
    let (world, mut rng) = (World::stepped(), TestRng(2));
    let db = world.open(&Options { idle_after: NEVER, ..large() });
    for number in 0..1000 {
        write(&db, &[(key(number), Some(rng.value_of(&[500])))]);
    }
    db.store().compact_range(&ScanRange::default()).unwrap();
    write(&db, &[(key(7), None)]);
    db.store().flush().unwrap();
    world.advance(Duration::from_secs(59));
    assert_eq!(entries(&db), 1001);
    world.advance(Duration::from_secs(60));
    assert_eq!(entries(&db), 999);
    db.close().unwrap();
}

#[test]
fn versions_are_dropped_after_their_snapshot_is_closed() {
    let (world, mut rng) = (World::stepped(), TestRng(4));
    let db = world.open(&large());
    for number in 0..400 {
        write(&db, &[(key(number), Some(rng.value_of(&[2000])))]);
    }
    let snapshot = db.snapshot();
    for number in 0..400 {
        write(&db, &[(key(number), None)]);
    }
    db.store().compact_range(&ScanRange::default()).unwrap();
    assert_eq!(entries(&db), 800, "400 values that the snapshot sees, and 400 tombstones");
    drop(snapshot);
    world.advance(Duration::from_secs(100));
    assert_eq!(entries(&db), 0);
    db.close().unwrap();
}

/// Catches: a store that is idle when its last snapshot is closed, and keeps the garbage until its next check.
#[test]
fn an_idle_store_is_compacted_when_its_last_snapshot_is_closed() {
    let (world, mut rng) = (World::stepped(), TestRng(4));
    let idle_after = Duration::from_secs(30);
    let db = world.open(&Options { idle_after, ..large() });
    let mut write_all =
        || (0..400).for_each(|number| write(&db, &[(key(number), Some(rng.value_of(&[2000])))]));
    write_all();
    let snapshot = db.snapshot();
    write_all();
    world.advance(3 * idle_after);
    assert_eq!(entries(&db), 800, "the snapshot sees half of them");
    drop(snapshot);
    world.run_until_idle();
    // Allowed: 10 % garbage.
    assert!(entries(&db) <= 440, "{}", entries(&db));
    db.close().unwrap();
}

#[test]
fn the_tables_of_a_range_are_compacted_to_the_deepest_level() {
    let (world, mut rng) = (World::stepped(), TestRng(4));
    // No compaction starts automatically.
    let options = Options { l0_tables_max: 100, l0_tables_slow: 200, l0_tables_stop: 300, ..large() };
    let db = world.open(&options);
    for first in [0, 500] {
        for number in first..first + 200 {
            write(&db, &[(key(number), Some(rng.value_of(&[10])))]);
        }
        db.store().flush().unwrap();
    }
    db.store().compact_range(&ScanRange { from: key(600), to: None }).unwrap();
    let level = |number| {
        let key = key(number);
        let tables = db.store().tables();
        let mut levels = tables.iter().filter(|table| table.smallest <= key && key <= table.largest);
        levels.next().unwrap().level
    };
    // Level 6 is the deepest one.
    assert_eq!(level(650), 6);
    // There is no key in this range.
    db.store().compact_range(&ScanRange { from: key(800), to: None }).unwrap();
    db.store().compact_range(&ScanRange::default()).unwrap();
    assert_eq!((level(0), level(650)), (6, 6));
    db.close().unwrap();
}

#[test]
fn a_compaction_that_fails_returns_an_error() {
    let (world, mut rng) = (World::threaded(), TestRng(4));
    let db = world.open(&large());
    for number in 0..100 {
        write(&db, &[(key(number % 10), Some(rng.value_of(&[10])))]);
    }
    db.store().flush().unwrap();
    let table = db.store().tables()[0].id;
    let path = Path::new("/data").join(kv_manifest::names::table_name(table));
    write(&db, &[(key(5), None)]);
    db.sync().unwrap();
    // The power fails at the next disk operation.
    world.disk.stop_after(1);
    let refused = db.store().compact_range(&ScanRange::default());
    assert!(refused.is_err(), "{refused:?}");
    assert!(world.disk.files().contains(&path), "the failed compaction keeps its input");
    drop(db);
}

/// Catches: a write that goes on although level 0 has `l0_tables_stop` tables.
#[test]
fn a_write_waits_while_level_0_is_full() {
    let world = World::stepped();
    let mut rng = TestRng(4);
    let level0 = |db: &kv_lsm::Db| db.store().tables().iter().filter(|table| table.level == 0).count();
    // Compactions keep up with a single writer, so level 0 is filled under higher limits.
    let db = world.open(&Options { l0_tables_max: 100, l0_tables_slow: 200, l0_tables_stop: 300, ..small() });
    for number in 0..5 {
        write(&db, &[(key(number), Some(rng.value_of(&[10])))]);
        db.store().flush().unwrap();
    }
    db.close().unwrap();

    let db = world.open(&Options { l0_tables_slow: 5, l0_tables_stop: 5, ..small() });
    assert_eq!(level0(&db), 5);
    write(&db, &[(key(5), Some(rng.value_of(&[10])))]);
    assert_eq!(db.store().stall_stats().stopped, 1);
    assert!(level0(&db) < 5);
    db.close().unwrap();
}

#[test]
fn writes_are_slowed_down_and_then_stopped() {
    let (world, mut rng) = (World::stepped(), TestRng(4));
    let options = Options { l0_tables_slow: 3, l0_tables_stop: 5, compactions_max: 1, ..small() };
    // When writes stop, the full memtables and the active one can still become tables.
    let level0_max = options.l0_tables_stop + options.memtables_waiting_max + 1;
    let db = world.open(&options);
    assert_eq!(db.store().stall_stats(), kv_lsm::StallStats::default());
    for number in 0..kv_testkit::quick_or_long(1500, 4000) {
        write(&db, &[(key(rng.below(number + 1)), Some(rng.value_of(&[1000])))]);
        let level0 = db.store().tables().iter().filter(|table| table.level == 0).count();
        assert!(level0 <= level0_max, "{level0} tables of level 0");
    }
    let stats = db.store().stall_stats();
    assert!(stats.slowed > 0 && stats.stopped > 0, "{stats:?}");
    let waits_of_all_lengths: u64 = stats.micros.iter().sum();
    assert_eq!(waits_of_all_lengths, stats.slowed + stats.stopped);
    // Each throttled write waits for 1 to 100 ms.
    assert!(stats.micros_max <= 100_000 && stats.micros_sum >= stats.slowed * 1000, "{stats:?}");
    db.close().unwrap();
}

/// Old versions of this program put all tables that are not in level 0 into level 1.
#[test]
fn a_directory_with_two_levels_can_still_be_used() {
    let (world, mut rng, mut model) = (World::stepped(), TestRng(9), Contents::new());
    let fill = |db: &Db, model: &mut Contents, rng: &mut TestRng| {
        for _ in 0..400 {
            let (key, value) = (key(rng.below(300)), rng.value_of(&[50, 1500]));
            write(db, &[(key.clone(), Some(value.clone()))]);
            model.insert(key, value);
        }
    };
    // With such a large base level, the store uses only level 0 and level 6, the deepest one.
    let flat = Options { base_bytes: 1 << 40, ..small() };
    let db = world.open(&flat);
    fill(&db, &mut model, &mut rng);
    db.store().compact_range(&ScanRange::default()).unwrap();
    db.close().unwrap();
    let vfs: Arc<dyn Vfs> = Arc::new(world.disk.clone());
    let clock = Arc::new(kv_vfs::ManualClock::default());
    let mut manifest = Manifest::open(vfs, clock, Path::new("/data")).unwrap();
    let ids: Vec<u64> = manifest.state().tables.keys().copied().collect();
    manifest.append("test", ids.iter().map(|id| Edit::MoveTable { id: *id, level: 1 }).collect()).unwrap();
    drop(manifest);

    let db = world.open(&flat);
    assert!(ids.len() > 5 && db.store().tables().iter().all(|table| table.level == 1));
    assert_eq!(contents(&db), model);
    fill(&db, &mut model, &mut rng);
    assert_eq!(contents(&db), model);
    world.run_until_idle();
    assert!(db.store().tables().iter().all(|table| table.level == 0 || table.level == 6));
    assert_eq!(contents(&db), model);
    check_shape(&db);
    db.close().unwrap();
}
