//! A damaged block affects only its own keys. The rest of its table can be read, compacted and overwritten.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use kv_fixture::rng::TestRng;
use kv_lsm::{Db, Expect, Options, ScanRange};
use kv_tools::repair::{RepairOptions, repair};
use kv_vfs::OpKind;
use kv_vfs::fault::{Fault, Rule, Times};

use super::world::{Contents, World, check_shape, contents, key, small, write};

const KEYS: u64 = 2_000;
/// Lengths of the values, in bytes. Only the longest ones are stored in segments.
const LENGTHS: [usize; 3] = [3, 40, 1_500];

/// Expected result of a read for each key.
struct Model {
    contents: Contents,
    /// Keys with a damaged version that have not been written since.
    lost: BTreeSet<Bytes>,
}

impl Model {
    /// Checks that each key has its expected value, or that its read reports damage if the key is in `lost`.
    /// A lost key must never appear as missing, or with an older value.
    fn check(&self, db: &Db, when: &str) {
        for number in 0..KEYS {
            let key = key(number);
            match db.get(&key) {
                Ok(found) => {
                    assert!(
                        !self.lost.contains(&key),
                        "{when}: {key:?} is back: {:?}, {:?}",
                        found.map(|f| f.value.len()),
                        self.contents.get(&key).map(Bytes::len)
                    );
                    assert_eq!(
                        found.map(|found| found.value).as_ref(),
                        self.contents.get(&key),
                        "{when}: {key:?}"
                    );
                }
                Err(error) => {
                    assert!(error.is_damage(), "{when}: {key:?}: {error}");
                    assert!(self.lost.contains(&key), "{when}: {key:?} is lost, too: {error}");
                }
            }
        }
    }

    fn write(&mut self, db: &Db, changes: Vec<(Bytes, Option<Bytes>)>) {
        write(db, &changes);
        for (key, value) in changes {
            self.lost.remove(&key);
            match value {
                Some(value) => drop(self.contents.insert(key, value)),
                None => drop(self.contents.remove(&key)),
            }
        }
    }
}

fn largest_table(disk: &kv_vfs::MemVfs) -> (PathBuf, u64) {
    let tables = disk.files().into_iter().filter(|path| path.extension().is_some_and(|end| end == "sst"));
    let sized = tables.map(|path| (disk.read_file(&path).unwrap().len() as u64, path));
    sized.max().map(|(bytes, path)| (path, bytes)).unwrap()
}

/// Damages a byte of the largest table, then continues to use the store. `position` is that of the byte, from
/// 0 (start of the file) to 1 (end). Returns the number of lost keys.
fn damage_and_continue(seed: u64, position: f64) -> usize {
    let (world, mut rng) = (World::stepped(), TestRng(seed));
    let options = small();
    let db = world.open(&options);
    let mut model = Model { contents: BTreeMap::new(), lost: BTreeSet::new() };
    for numbers in (0..KEYS).collect::<Vec<_>>().chunks(100) {
        let put = |number: &u64| (key(*number), Some(rng.value_of(&LENGTHS)));
        model.write(&db, numbers.iter().map(put).collect());
    }
    db.compact_range(&ScanRange::default()).unwrap();
    assert_eq!(contents(&db), model.contents);
    db.close().unwrap();

    let (path, bytes) = largest_table(&world.disk);
    world.disk.corrupt(&path, (bytes as f64 * position) as u64, 0x10).unwrap();
    let db = world.open(&options);
    let is_lost = |key: &Bytes| db.get(key).is_err();
    model.lost = (0..KEYS).map(key).filter(is_lost).collect();
    let lost = model.lost.len();
    model.check(&db, "damaged");
    let mut db = Some(db);
    for round in 0..8 {
        let open = db.get_or_insert_with(|| world.open(&options));
        for _ in 0..5 {
            // A quarter of the changes are deletes (`None`).
            let change = |_| (key(rng.below(KEYS)), (rng.below(4) > 0).then(|| rng.value_of(&LENGTHS)));
            let changes: BTreeMap<_, _> = (0..40).map(change).collect();
            model.write(open, changes.into_iter().collect());
        }
        model.check(open, "written");
        if round % 2 == 0 {
            open.compact_range(&ScanRange::default()).unwrap();
            model.check(open, "compacted");
            open.gc_run().unwrap();
            model.check(open, "collected");
        }
        check_shape(open);
        if round % 3 == 2 {
            db.take().unwrap().close().unwrap();
        }
    }
    lost
}

/// Catches: a compaction that stops the store or forgets lost keys, a filter that does not contain them, or
/// an open that refuses a table with a damaged index or footer.
#[test]
fn one_damaged_block_loses_only_its_own_keys() {
    let mut lost = Vec::new();
    for (seed, position) in [0.0, 0.1, 0.3, 0.5, 0.7, 0.9, 0.95, 0.98, 0.9999].into_iter().enumerate() {
        lost.push(damage_and_continue(seed as u64, position));
    }
    // Damage after the data blocks, in the index or footer, loses no key.
    let runs_with_lost_keys = lost.iter().filter(|lost| **lost > 0).count();
    assert!(runs_with_lost_keys >= 4 && lost.iter().all(|lost| *lost < 200), "{lost:?}");
}

/// Catches: a compaction that marks keys of an older table as lost because they are between two lost keys.
#[test]
fn keys_of_older_tables_are_not_lost_with_a_newer_one() {
    let (world, options) = (World::stepped(), Options { table_bytes: 1 << 20, ..small() });
    let db = world.open(&options);
    let all = |value: &'static str| (0..KEYS).map(move |number| (key(number), Some(Bytes::from(value))));
    write(&db, &all("old").collect::<Vec<_>>());
    db.compact_range(&ScanRange::default()).unwrap();
    write(&db, &all("new").step_by(3).collect::<Vec<_>>());
    db.flush().unwrap();
    db.close().unwrap();
    let tables = kv_manifest::dump_manifest(&world.disk, Path::new("/data")).unwrap().state.tables;
    let newest = tables.values().max_by_key(|table| table.seq_max).unwrap();
    let path = Path::new("/data").join(kv_manifest::names::table_name(newest.id));
    world.disk.corrupt(&path, newest.bytes / 3, 0x10).unwrap();
    let mut db = world.open(&options);
    let lost = |db: &Db| (0..KEYS).filter(|number| db.get(&key(*number)).is_err()).collect::<Vec<_>>();
    let before = lost(&db);
    // The damaged table has only every third key.
    assert!(!before.is_empty() && before.iter().all(|number| number % 3 == 0), "{before:?}");
    for round in 0..3 {
        // Later compactions must not lose more keys, either.
        write(&db, &[(key(KEYS + round), Some("more".into()))]);
        db.compact_range(&ScanRange::default()).unwrap();
        db.close().unwrap();
        db = world.open(&options);
        let after = lost(&db);
        // The filter of lost keys has 1 % false positives: those keys count as lost, too.
        assert!(before.iter().all(|number| after.contains(number)), "{after:?}");
        assert!(after.len() <= before.len() + 3, "{} keys are lost, then {}", before.len(), after.len());
        for number in (0..KEYS).filter(|number| !after.contains(number)) {
            let expected = if number % 3 == 0 { "new" } else { "old" };
            assert_eq!(db.get(&key(number)).unwrap().unwrap().value, expected, "key {number}, round {round}");
        }
        // Keys that never existed are next to lost ones. Most reads of them must report no damage.
        let absent = before.iter().map(|number| db.get(&[&key(*number)[..], b"?"].concat()));
        assert!(absent.filter(|found| matches!(found, Ok(None))).count() > before.len() / 2);
    }
}

/// Creates a store with long values, and damages the start of its largest table. Returns a key that cannot be
/// read.
fn with_lost_key(world: &World, options: &Options) -> Bytes {
    let db = world.open(options);
    for number in 0..400 {
        write(&db, &[(key(number), Some(vec![number as u8; 1_500].into()))]);
    }
    db.compact_range(&ScanRange::default()).unwrap();
    db.close().unwrap();
    world.disk.corrupt(&largest_table(&world.disk).0, 100, 1).unwrap();
    let db = world.open(options);
    (0..400).map(key).find(|key| db.get(key).is_err()).unwrap()
}

/// Catches: a log entry whose check cannot be decided, because its key is lost. The store would fail at
/// each start.
#[test]
fn only_a_write_that_depends_on_a_lost_key_is_refused() {
    let (world, options) = (World::stepped(), small());
    let lost = with_lost_key(&world, &options);
    let db = world.open(&options);
    let error = db.compare_and_set(&lost, Expect::Absent, "value").unwrap_err();
    assert!(error.is_damage(), "{error}");
    db.put(b"other", "value").unwrap();
    db.close().unwrap();
    let db = world.open(&options);
    assert!(db.get(b"other").unwrap().is_some() && db.get(&lost).is_err());
    db.put(&lost, "written anew").unwrap();
    // The check can be decided again. It does not hold.
    let evaluated = db.compare_and_set(&lost, Expect::Absent, "value");
    assert!(matches!(evaluated, Err(kv_lsm::StoreError::Refused { .. })), "{evaluated:?}");
}

/// Catches: a bad sector that stops the store, or makes a compaction retry for ever. Also catches a compaction
/// that marks keys as lost after a single failed read.
#[test]
fn a_bad_sector_is_read_again_and_then_skipped() {
    for (times, is_lost) in [(Times::Once, false), (Times::Forever, true)] {
        let (world, faults) = World::faulty();
        let options = Options { block_cache_bytes: 0, ..small() };
        let db = world.open(&options);
        for number in 0..400 {
            write(&db, &[(key(number), Some(vec![number as u8; 1_500].into()))]);
        }
        db.compact_range(&ScanRange::default()).unwrap();
        let before = contents(&db);
        let path = largest_table(&world.disk).0.to_str().unwrap().to_string();
        faults.fail(Rule { op: OpKind::Read, path_contains: path, nth: 1, times, error: Fault::Eio });
        let changes: Vec<_> = (0..400).step_by(7).map(|number| (key(number), Some("new".into()))).collect();
        write(&db, &changes);
        db.compact_range(&ScanRange::default()).unwrap();
        let lost = before.keys().filter(|key| db.get(key).is_err()).count();
        assert_eq!(lost > 0, is_lost, "{lost} keys");
        assert!(
            lost < 100 && changes.iter().all(|(key, value)| db.get(key).unwrap().map(|f| f.value) == *value)
        );
        db.close().unwrap();
        assert_eq!(world.open(&options).store().damaged_tables().is_empty(), !is_lost);
    }
}

/// GC keeps the values of lost keys. `kvadmin repair` finds them in the segments, where the key is next to
/// its value.
#[test]
fn values_of_lost_keys_are_not_garbage() {
    let (world, options) = (World::stepped(), small());
    with_lost_key(&world, &options);
    let db = world.open(&options);
    let lost: Vec<u64> = (0..400).filter(|number| db.get(&key(*number)).is_err()).collect();
    assert!(!lost.is_empty());
    // Deletes all other keys, and frees their disk space.
    let others = (0..400).filter(|number| !lost.contains(number));
    write(&db, &others.map(|number| (key(number), None)).collect::<Vec<_>>());
    for _ in 0..3 {
        db.compact_range(&ScanRange::default()).unwrap();
        db.gc_run().unwrap();
    }
    db.close().unwrap();
    let files =
        world.disk.files().into_iter().filter(|path| path.extension().is_some_and(|end| end == "seg"));
    let held: Vec<u8> = files.flat_map(|path| world.disk.read_file(&path).unwrap()).collect();
    for number in &lost {
        let key = key(*number);
        assert!(held.windows(key.len()).any(|bytes| bytes == key), "{key:?} is gone from the segments");
    }
    let new = Path::new("/repaired");
    let report = repair(world.environment(), Path::new("/data"), new, RepairOptions::default(), &|_| {});
    let report = report.unwrap();
    assert!(report.keys >= lost.len() as u64, "{report:?}");
    let db = Db::open_in(world.environment(), new, options).unwrap();
    for number in lost {
        assert_eq!(db.get(&key(number)).unwrap().unwrap().value, vec![number as u8; 1_500]);
    }
}
