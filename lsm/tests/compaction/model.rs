//! Compares the database with a map: random operations with many option sets, with restarts, snapshots and
//! compactions.

use std::time::Duration;

use kv_fixture::rng::TestRng;
use kv_lsm::{Options, ScanRange, Snapshot};

use super::world::*;

const KEYS: u64 = 300;

/// Returns option sets that lead to different compactions.
fn option_sets() -> Vec<(&'static str, Options)> {
    let base = small();
    let hour = Duration::from_secs(3600);
    vec![
        ("one worker", Options { compactions_max: 1, ..base.clone() }),
        ("four workers", Options { compactions_max: 4, ..base.clone() }),
        ("deep", Options { level_multiplier: 2, base_bytes: 1, ..base.clone() }),
        ("flat", Options { base_bytes: 1 << 40, ..base.clone() }),
        ("one version a table", Options { table_bytes: 1, compactions_max: 4, ..base.clone() }),
        ("huge tables", Options { table_bytes: 1 << 30, ..base.clone() }),
        ("one entry a memtable", Options { memtable_entries_max: 1, ..base.clone() }),
        (
            "huge memtables",
            Options { memtable_bytes_max: 1 << 30, log_flush_bytes_max: 1 << 30, ..base.clone() },
        ),
        (
            "many tables of level 0",
            Options { l0_tables_max: 8, l0_tables_slow: 9, l0_tables_stop: 10, ..base.clone() },
        ),
        ("separated", Options { separate_bytes_min: 16, ..base.clone() }),
        ("inline", Options { separate_bytes_min: 32 << 10, ..base.clone() }),
        ("erased soon", Options { erase_within: Some(Duration::from_secs(2)), ..base.clone() }),
        ("never idle", Options { idle_after: 1000 * hour, ..base.clone() }),
        ("idle at once", Options { idle_after: Duration::from_millis(1), ..base.clone() }),
        ("no garbage", Options { garbage_percent: 0, idle_after: Duration::from_millis(10), ..base.clone() }),
        ("uncompressed", Options { table_compression_level: None, memtables_waiting_max: 1, ..base }),
    ]
}

struct Run {
    world: World,
    options: Options,
    rng: TestRng,
    model: Contents,
}

impl Run {
    fn new(world: World, options: Options, seed: u64) -> Self {
        Self { world, options, rng: TestRng(seed), model: Contents::new() }
    }

    /// Returns a random change, and applies it to the model.
    fn change(&mut self) -> (bytes::Bytes, Option<bytes::Bytes>) {
        let key = key(self.rng.below(KEYS));
        let value = (self.rng.below(4) > 0).then(|| self.rng.value_of(&[0, 7, 100, 900, 1100, 3000]));
        match &value {
            Some(value) => drop(self.model.insert(key.clone(), value.clone())),
            None => drop(self.model.remove(&key)),
        }
        (key, value)
    }

    /// Opens the database, does random operations, and ends with a clean close or a kill.
    fn run_process(&mut self, steps: u64) {
        let db = self.world.open(&self.options);
        assert_eq!(contents(&db), self.model);
        let mut pinned: Vec<(Snapshot, Contents)> = Vec::new();
        for _ in 0..steps {
            match self.rng.below(60) {
                0 => db.store().flush().unwrap(),
                1 => pinned.push((db.snapshot(), self.model.clone())),
                2 if !pinned.is_empty() => {
                    let index = self.rng.below(pinned.len() as u64) as usize;
                    let (snapshot, model) = pinned.swap_remove(index);
                    assert_eq!(contents_of(&db, &snapshot), model);
                }
                3 => self.world.advance(Duration::from_millis(self.rng.below(3000))),
                4 if self.rng.below(4) == 0 => {
                    let from = self.rng.below(KEYS);
                    let to = from + self.rng.below(KEYS);
                    db.store().compact_range(&ScanRange { from: key(from), to: Some(key(to)) }).unwrap();
                    self.check_compacted(&db, from, to, pinned.is_empty());
                }
                5 => check_shape(&db),
                _ => {
                    let count = 1 + self.rng.below(3);
                    let changes: Vec<_> = (0..count).map(|_| self.change()).collect();
                    write(&db, &changes);
                    let (key, _) = &changes[0];
                    let found = db.get(key).unwrap().map(|found| found.value);
                    assert_eq!(found.as_ref(), self.model.get(key));
                }
            }
        }
        assert_eq!(contents(&db), self.model);
        for (snapshot, model) in pinned {
            assert_eq!(contents_of(&db, &snapshot), model);
        }
        check_shape(&db);
        if self.rng.below(2) == 0 {
            db.close().unwrap();
        }
    }

    /// Checks the tables of a range that was just compacted. All are in the deepest level, and without open
    /// snapshots they have no tombstones.
    fn check_compacted(&self, db: &kv_lsm::Db, from: u64, to: u64, no_snapshots: bool) {
        let tables = db.store().tables();
        let deepest = tables.iter().map(|table| table.level).max();
        let (from, to) = (key(from), key(to));
        for table in tables.iter().filter(|table| *table.largest >= *from && *table.smallest < *to) {
            assert_eq!(Some(table.level), deepest, "{table:?}");
            assert!(!no_snapshots || table.tombstones == 0, "{table:?}");
        }
    }
}

/// Tests each option set with each seed. Four processes in turn use the same database.
fn run_all_sets(seeds: std::ops::Range<u64>, steps: u64) {
    for seed in seeds {
        for (name, options) in option_sets() {
            println!("{name}, seed {seed}");
            // Most option sets get a sequence of operations of their own.
            let seed_of_set = seed * 1000 + name.len() as u64;
            let mut run = Run::new(World::stepped(), options, seed_of_set);
            for _ in 0..4 {
                run.run_process(steps);
            }
        }
    }
}

#[test]
fn every_option_set_answers_like_a_map() {
    run_all_sets(0..1, kv_testkit::quick_or_long(150, 400));
}

/// Tests 314 seeds with each of the 16 option sets, before a release.
#[test]
#[ignore = "takes hours: `.ci/long engine` runs it"]
fn every_option_set_answers_like_a_map_many_times() {
    run_all_sets(1..315, 400);
}

#[test]
fn threads_answer_like_a_map() {
    for compactions_max in [1, 4] {
        let mut run = Run::new(World::threaded(), Options { compactions_max, ..small() }, 7);
        for _ in 0..4 {
            run.run_process(1000);
        }
    }
}
