//! Parallel compactions, and a large one that is split into parallel parts.

use kv_fixture::rng::TestRng;
use kv_lsm::{CompactionStats, Options, ScanRange, WriteBatch};

use super::world::*;

/// Overwrites random keys, so that many compactions run. Returns their statistics.
fn churn(options: Options) -> CompactionStats {
    let (world, mut rng, mut model) = (World::stepped(), TestRng(3), Contents::new());
    let db = world.open(&options);
    for _ in 0..kv_testkit::quick_or_long(1500, 3000) {
        let (key, value) = (key(rng.below(2000)), rng.value_of(&[100, 300]));
        write(&db, &[(key.clone(), Some(value.clone()))]);
        model.insert(key, value);
        if rng.below(20) == 0 {
            check_shape(&db);
        }
    }
    let stats = db.store().compaction_stats();
    assert_eq!(contents(&db), model);
    db.close().unwrap();
    stats
}

#[test]
fn two_compactions_run_at_once() {
    let one = churn(Options { compactions_max: 1, ..small() });
    assert_eq!((one.running_max, one.parts_max), (1, 1));
    let two = churn(Options { compactions_max: 2, ..small() });
    assert_eq!(two.running_max, 2);
    let four = churn(Options { compactions_max: 4, ..small() });
    assert!(four.running_max >= 3 && four.parts_max >= 3, "{four:?}");
}

#[test]
fn a_large_compaction_is_split_into_parts_that_are_recorded_together() {
    let (world, mut rng) = (World::stepped(), TestRng(5));
    let options = Options { compactions_max: 4, l0_tables_max: 8, base_bytes: 1 << 30, ..small() };
    let db = world.open(&options);
    let mut model = Contents::new();
    for round in 0..2 {
        for number in 0..1000 {
            let value = rng.value_of(&[100]);
            write(&db, &[(key(number), Some(value.clone()))]);
            model.insert(key(number), value);
        }
        db.store().compact_range(&ScanRange::default()).unwrap();
        world.run_until_idle();
        // Level 6 is the deepest one.
        let levels: Vec<_> = db.store().tables().iter().map(|table| table.level).collect();
        assert!(levels.iter().all(|level| *level == 6) && levels.len() > 20, "round {round}: {levels:?}");
    }
    let stats = db.store().compaction_stats();
    assert!(stats.parts > stats.merges && stats.parts_max == 4, "{stats:?}");
    assert_eq!(contents(&db), model);
    check_shape(&db);
    db.close().unwrap();
}

#[test]
fn parallel_parts_keep_the_versions_that_snapshots_see() {
    let (world, mut rng) = (World::stepped(), TestRng(6));
    let db = world.open(&Options { compactions_max: 4, base_bytes: 1 << 30, ..small() });
    let (mut model, mut pinned) = (Contents::new(), Vec::new());
    for _ in 0..6 {
        for number in 0..400 {
            let value = (rng.below(5) > 0).then(|| rng.value_of(&[100]));
            write(&db, &[(key(number), value.clone())]);
            match value {
                Some(value) => drop(model.insert(key(number), value)),
                None => drop(model.remove(&key(number))),
            }
        }
        pinned.push((db.snapshot(), model.clone()));
        db.store().compact_range(&ScanRange::default()).unwrap();
        for (snapshot, model) in &pinned {
            assert_eq!(contents_of(&db, snapshot), *model);
        }
    }
    let stats = db.store().compaction_stats();
    assert!(stats.parts > stats.merges, "{stats:?}");
    let entries = |db: &kv_lsm::Db| db.store().tables().iter().map(|table| table.entries).sum::<u64>();
    // Without the snapshots, there would be at most one version of each of the 400 keys.
    assert!(entries(&db) > 1500, "versions that snapshots see were dropped: {}", entries(&db));
    pinned.clear();
    db.store().compact_range(&ScanRange::default()).unwrap();
    assert_eq!(entries(&db), model.len() as u64, "versions that no snapshot sees are dropped");
    db.close().unwrap();
}

#[test]
fn level_0_is_merged_within_itself_during_a_long_compaction() {
    const KEYS: u64 = 60_000;
    let (world, mut rng, mut model) = (World::stepped(), TestRng(8), Contents::new());
    let base = Options { base_bytes: 1 << 40, table_bytes: 1 << 20, compactions_max: 2, ..small() };
    let db = world.open(&Options { memtable_bytes_max: 16 << 20, ..base.clone() });
    for first in (0..KEYS).step_by(1000) {
        let changes: Vec<_> = (first..first + 1000).map(|n| (key(n), Some(rng.value_of(&[5])))).collect();
        write(&db, &changes);
        model.extend(changes.into_iter().filter_map(|(key, value)| Some((key, value?))));
    }
    db.store().compact_range(&ScanRange::default()).unwrap();
    db.close().unwrap();

    // Each write fills a memtable. Merging all keys takes as long as many of these writes.
    let options = Options { memtable_entries_max: 8, l0_tables_slow: 30, l0_tables_stop: 40, ..base };
    let db = world.open(&options);
    let mut most = 0;
    for _ in 0..80 {
        let mut batch = WriteBatch::default();
        for _ in 0..9 {
            let (key, value) = (key(rng.below(KEYS)), rng.value_of(&[7]));
            model.insert(key.clone(), value.clone());
            batch.put(&key, value);
        }
        db.write(batch).unwrap();
        check_shape(&db);
        most = most.max(db.store().tables().iter().filter(|table| table.level == 0).count());
    }
    let stats = db.store().compaction_stats();
    assert!(stats.within_level_0 > 0 && stats.running_max == 2, "{stats:?}");
    // Merges within level 0 keep this number well below `l0_tables_slow`.
    assert!(most < 20, "{most} tables of level 0");
    assert_eq!(contents(&db), model);
    world.run_until_idle();
    assert_eq!(contents(&db), model);
    db.close().unwrap();
}
