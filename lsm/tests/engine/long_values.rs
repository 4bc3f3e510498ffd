//! Values that are joined from parts.
#![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "a test that cannot go on has failed")]

use std::io::{self, Read, Seek as _, SeekFrom};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use kv_fixture::heal::heal_alone;
use kv_fixture::rng::noise;
use kv_lsm::gc::{Eligibility, GcOptions, Priority, file_usage};
use kv_lsm::key::InternalValue;
use kv_lsm::{Batch, Db, Expect, ExportRecord, Options, ScanItem, ScanRange, Store, StoreError};
use kv_tools::offline;
use kv_tools::repair::{RepairOptions, repair};
use kv_vfs::{Survival, Vfs};
use kv_vlog::{PART_PREFIX, PARTS_MAX};

use super::world::{DIR, World, keys};

const PART_BYTES: usize = 10_000;

fn options() -> Options {
    let gc = GcOptions { automatic: false, ..GcOptions::default() };
    Options { part_bytes: PART_BYTES as u64, segment_bytes: 64 << 10..=64 << 10, gc, ..Options::default() }
}

/// Empty reader that calls a function.
struct OnRead<F>(F);

impl<F: FnMut() -> io::Result<()>> Read for OnRead<F> {
    fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
        self.0().map(|()| 0)
    }
}

fn part_keys(store: &Store) -> Vec<ScanItem> {
    store.scan(ScanRange::prefix(PART_PREFIX)).unwrap().map(Result::unwrap).collect()
}

/// Ends the open segment, drops old versions, and moves the live values of all complete files.
fn collect_all(db: &Db) {
    // Keys before and after all others, so that the compaction writes each table anew.
    for key in ["\0", "z"] {
        db.put(key, noise(99, 35_000)).unwrap();
        db.delete(key).unwrap();
    }
    db.compact_range(&ScanRange::default()).unwrap();
    let store = db.store();
    store.purge(store.flushed().unwrap()).unwrap();
    let complete =
        file_usage(&store.state()).into_iter().filter(|file| file.standing == Eligibility::Complete);
    let collected = store.collect(&complete.map(|file| file.file).collect::<Vec<_>>());
    // Files without live values are dropped without a collection.
    assert!(matches!(collected, Ok(_) | Err(StoreError::Cancelled(_))), "{collected:?}");
    assert_eq!(store.gc_audit().unwrap(), []);
}

fn live_bytes(db: &Db) -> u64 {
    file_usage(&db.store().state()).iter().map(|file| file.live_bytes).sum()
}

/// Checks the whole value, and ranges that begin and end around the bounds of its parts.
#[track_caller]
fn assert_has(db: &Db, key: &str, value: &[u8]) {
    assert!(db.get(key).unwrap().unwrap().value == value);
    let bounds =
        [0, 1, PART_BYTES - 1, PART_BYTES, PART_BYTES + 1, 3 * PART_BYTES, value.len(), value.len() + 1];
    for (from, to) in bounds.into_iter().flat_map(|from| bounds.map(|to| (from, to.max(from)))) {
        let found = db.get_range(key, from as u64, (to - from) as u64).unwrap().unwrap();
        assert!(found.value == value[from.min(value.len())..to.min(value.len())], "{from}..{to}");
        assert_eq!(found.value_bytes, value.len() as u64);
    }
}

/// Catches: a wrong byte at the bound of a part; a part that a flush, a compaction, GC or a replay loses.
#[test]
fn each_range_is_right_wherever_the_version_is() {
    for length in [0, PART_BYTES - 1, PART_BYTES, PART_BYTES + 1, 4 * PART_BYTES, 205_000] {
        let (world, value) = (World::new(), noise(1, length));
        let db = world.open(options());
        let revision = db.put_from("key", &value[..]).unwrap();
        assert_has(&db, "key", &value);
        assert_has(&world.crashed(&Survival::Synced).open(options()), "key", &value);
        db.flush().unwrap();
        assert_has(&db, "key", &value);
        for _ in 0..2 {
            collect_all(&db);
            assert_has(&db, "key", &value);
        }
        assert_eq!(keys(db.range(..)), ["key"]);
        assert_eq!((db.get("key").unwrap().unwrap().revision, part_keys(db.store()).len()), (revision, 0));
        db.verify().unwrap();
    }
}

/// Catches: parts that stay on the disk after their value; parts that `touch` writes again, or loses.
#[test]
fn parts_live_exactly_as_long_as_their_value() {
    let (world, value) = (World::new(), noise(1, 200_000));
    let db = world.open(options());
    for key in ["deleted", "replaced", "expired", "touched"] {
        db.put_from_with_ttl(key, &value[..], Duration::from_secs(60)).unwrap();
    }
    let old = db.snapshot();
    let before = db.store().applied().unwrap().index;
    db.touch("touched", Duration::from_secs(3_600)).unwrap().unwrap();
    assert_eq!(db.store().applied().unwrap().index, before + 1);
    db.delete("deleted").unwrap();
    db.put("replaced", "short").unwrap();
    world.executor.advance(Duration::from_secs(120));
    collect_all(&db);
    assert!(old.get("deleted", None).unwrap().unwrap().value == value);
    drop(old);
    collect_all(&db);
    assert!((200_000..205_000).contains(&live_bytes(&db)), "{}", live_bytes(&db));
    assert_has(&db, "touched", &value);
    assert_eq!(db.get("expired").unwrap(), None);
}

/// Catches: a value that changes, or parts that stay, after a failed read; parts that stay after a crash.
/// Catches: an upload that shows before its batch, or does not outlast a refusal or GC; parts that two versions own, or none.
#[test]
fn uploads_are_written_with_their_batch_and_only_once() {
    let world = World::new();
    let db = world.open(options());
    let space = db.keyspace("space").unwrap();
    let values = [0, 100, 5_000, 55_000].map(|bytes| noise(bytes as u64, bytes));
    let uploads = values.each_ref().map(|value| space.upload(value.len().to_string(), &value[..]).unwrap());
    let batch = uploads.iter().cloned().fold(Batch::new().put("index", "all"), Batch::put_upload);
    let is_refused = |batch: Batch| matches!(db.commit(batch), Err(StoreError::Refused { .. }));
    let is_invalid = |batch: Batch| matches!(db.commit(batch), Err(StoreError::Invalid(_)));
    assert!(is_refused(batch.clone().check("index", Expect::Seq(1))));
    assert!(is_invalid(batch.clone().put_upload(uploads[3].clone())));
    assert_eq!((db.range(..).count(), space.range(..).count()), (0, 0));
    collect_all(&db);

    db.commit(batch.clone()).unwrap();
    let logged = db.store().applied();
    assert!(is_invalid(batch.put("index", "again")));
    assert_eq!(db.store().applied(), logged);
    drop(uploads);
    drop(db.upload("dropped", &values[3][..]).unwrap());
    assert_eq!(part_keys(db.store()).len(), 0);
    collect_all(&db);
    assert_eq!(db.get("index").unwrap().unwrap().value, "all");
    for value in &values {
        assert_has(&space, &value.len().to_string(), value);
    }
}

/// Catches: a reader that follows its key to a new value, or that is at the wrong byte after a seek.
#[test]
fn reader_seeks_in_the_version_that_it_has_opened() {
    let world = World::new();
    let db = world.open(options());
    let value = noise(1, 700_000);
    let revision = db.put_from("key", &value[..]).unwrap();
    let mut reader = db.reader("key").unwrap().unwrap();
    db.delete("key").unwrap();
    collect_all(&db);
    assert!(db.reader("key").unwrap().is_none());
    assert_eq!((reader.revision(), reader.value_bytes()), (revision, 700_000));
    let mut file = io::Cursor::new(&value[..]);
    let seeks = [
        SeekFrom::Current(0),
        SeekFrom::Current(7),
        SeekFrom::End(-9),
        SeekFrom::Start(262_143),
        SeekFrom::End(5),
    ];
    for (to, length) in seeks.into_iter().flat_map(|to| [10, 300_000].map(|length| (to, length))) {
        assert_eq!(reader.seek(to).unwrap(), file.seek(to).unwrap());
        let next = |source: &mut dyn Read| {
            let mut bytes = Vec::new();
            source.take(length).read_to_end(&mut bytes).unwrap();
            bytes
        };
        assert!(next(&mut reader) == next(&mut file), "{to:?}, {length}");
    }
    assert_eq!(reader.seek(SeekFrom::End(-700_001)).unwrap_err().kind(), io::ErrorKind::InvalidInput);
}

#[test]
fn unfinished_value_leaves_nothing() {
    let (world, value) = (World::new(), noise(1, 55_000));
    let db = world.open(options());
    db.put("key", "old").unwrap();
    let mut crashed = None;
    let failing = OnRead(|| {
        db.flush().unwrap();
        assert_eq!(keys(db.range(..)), ["key"]);
        crashed = Some(world.crashed(&Survival::Synced));
        Err(io::Error::other("cable pulled"))
    });
    let error = db.put_from("key", value.chain(failing)).unwrap_err();
    assert!(error.to_string().contains("cable pulled"), "{error}");
    assert_eq!((db.get("key").unwrap().unwrap().value, part_keys(db.store()).len()), ("old".into(), 0));

    let world = crashed.unwrap();
    let reader = Db::open_read_only_in(&world.environment(), DIR, options()).unwrap();
    assert_eq!(part_keys(reader.store()).len(), 5);
    drop(reader);
    // The second crash comes before the deletes are durable.
    let db = world.open(options());
    let world = world.crashed(&Survival::Synced);
    assert_eq!(part_keys(db.store()).len(), 0);
    let db = world.open(options());
    collect_all(&db);
    assert_eq!((db.get("key").unwrap().unwrap().value, live_bytes(&db)), ("old".into(), 0));
}

/// Catches: an empty database that keeps the disk space of an interrupted value; an open that deletes only the first parts,
/// or those of a whole value.
#[test]
fn disk_space_of_a_crashed_upload_comes_back() {
    let gc = GcOptions { idle_bytes: 0, ..GcOptions::default() };
    let options = Options { part_bytes: 1_500, gc, ..options() };
    let (world, value, mut crashed) = (World::new(), noise(1, 5_000 * 1_500), None);
    let db = world.open(options.clone());
    db.put_from("whole", &value[..5_000]).unwrap();
    let crashing = OnRead(|| {
        db.sync().unwrap();
        crashed = Some(world.crashed(&Survival::Synced));
        Err(io::Error::other("cable pulled"))
    });
    db.put_from("key", value.chain(crashing)).unwrap_err();
    let world = crashed.unwrap();
    let db = world.open(options);
    assert_eq!(part_keys(db.store()).len(), 0);
    for _ in 0..30 {
        world.executor.advance(Duration::from_secs(10));
    }
    let disk_bytes = db.stats().unwrap().disk_bytes;
    assert!(disk_bytes < 1 << 20, "{disk_bytes}");
    assert!(db.get("whole").unwrap().unwrap().value == value[..5_000]);
}

/// Catches: parts that keep their first segments in the manifest; a join that loses parts whose pointers have changed.
#[test]
fn pointers_of_parts_follow_their_values() {
    let (world, value) = (World::new(), noise(1, 150_000));
    let db = world.open(options());
    let pointers = || part_keys(db.store()).into_iter().map(|item| item.slot).collect::<Vec<InternalValue>>();
    let moving = OnRead(|| {
        let before = pointers();
        db.flush().unwrap();
        // Counts the parts, as the collector does each second.
        db.store().gc_report(Priority::Normal).unwrap();
        (0..3).for_each(|_| collect_all(&db));
        assert_eq!(pointers().iter().filter(|now| !before.contains(now)).count(), 10);
        Ok(())
    });
    db.put_from("key", value[..100_000].chain(moving).chain(&value[100_000..])).unwrap();
    for _ in 0..3 {
        assert_has(&db, "key", &value);
        collect_all(&db);
    }
}

#[test]
fn value_has_at_most_the_maximum_of_parts() {
    let db = World::new().open(Options { part_bytes: 1, ..Options::default() });
    let value = noise(1, PARTS_MAX as usize + 1);
    let error = db.put_from("key", &value[..]).unwrap_err();
    assert!(matches!(&error, StoreError::Invalid(why) if why.contains("raise `part_bytes`")), "{error}");
    assert_eq!((db.get("key").unwrap(), part_keys(db.store()).len()), (None, 0));
    db.put_from("key", &value[1..]).unwrap();
    db.flush().unwrap();
    assert!(db.get("key").unwrap().unwrap().value == value[1..]);
}

fn content_hash(world: &World, dir: &str) -> String {
    let report =
        offline::check(&(Arc::new(world.disk.clone()) as Arc<dyn Vfs>), Path::new(dir), &|_| {}).unwrap();
    assert!(report.problems.is_empty(), "{report:?}");
    report.content_hash.unwrap()
}

/// Catches: a page that ends within a value and loses its other parts; a snapshot that is installed without all parts.
#[test]
fn snapshot_has_all_parts_whatever_the_length_of_its_pages() {
    let (world, value) = (World::new(), noise(1, 45_000));
    let db = world.open(options());
    for key in ["a", "b"] {
        db.put_from(key, &value[..]).unwrap();
        db.put(format!("{key}/short"), "1").unwrap();
    }
    db.flush().unwrap();
    let export = db.store().export();
    for page_bytes in [1, 25_000, 1 << 20] {
        let mut records: Vec<ExportRecord> = Vec::new();
        while let page =
            export.page_at(records.last().map(ExportRecord::position).as_ref(), page_bytes).unwrap()
            && !page.is_empty()
        {
            assert!(page.len() == 1 || page.iter().map(ExportRecord::bytes).sum::<usize>() <= page_bytes);
            records.extend(page);
        }
        let other = World::new();
        let replica = other.open(options());
        let install = |records: &[ExportRecord]| {
            let mut import = replica.store().begin_import()?;
            records.iter().try_for_each(|record| import.add(record.clone()))?;
            replica.store().install(import, export.at().unwrap(), export.time(), None)
        };
        assert_eq!(records.len(), 14);
        for wrong in [&records[..3], &[&records[..2], &records[3..]].concat(), &records[1..]] {
            assert!(matches!(install(wrong), Err(StoreError::Received(_))));
        }
        assert!(install(&records).unwrap());
        assert_has(&replica, "b", &value);
        assert_eq!(replica.store().gc_audit().unwrap(), []);
        assert_eq!(content_hash(&other, DIR), content_hash(&world, DIR));
    }
}

/// Flips a bit in each copy of these bytes.
fn damage(world: &World, bytes: &[u8]) {
    for path in world.disk.files() {
        let content = world.disk.read_file(&path).unwrap();
        for (at, _) in content.windows(bytes.len()).enumerate().filter(|(_, found)| *found == bytes) {
            world.disk.corrupt(&path, at as u64, 1).unwrap();
        }
    }
}

/// Catches: a damaged part that is returned; one that another replica cannot replace.
#[test]
fn damaged_part_is_replaced_by_that_of_a_replica() {
    let value = noise(1, 150_000);
    let world = World::new();
    let db = world.open(options());
    db.put_from("key", &value[..]).unwrap();
    collect_all(&db);
    db.close().unwrap();
    let other = world.crashed(&Survival::Everything);
    damage(&world, &value[25_000..25_032]);
    let (db, replica) = (world.open(options()), other.open(options()));
    assert!(db.get("key").unwrap_err().is_damage());
    assert!(db.get_range("key", 0, 20_000).unwrap().unwrap().value == value[..20_000]);
    let [lost] = &db.store().lost_values()[..] else { unreachable!("one part is damaged") };
    let copy = replica.store().export().version(&lost.owner, lost.revision).unwrap().unwrap();
    db.store().add_copy(lost, copy).unwrap();
    assert_has(&db, "key", &value);
    assert_eq!(heal_alone(db.store()), 1);
    db.close().unwrap();
    assert_eq!(content_hash(&world, DIR), content_hash(&other, DIR));
}

/// Catches: a repair that returns a value without one of its parts, or loses an intact one.
#[test]
fn repair_keeps_whole_values_and_reports_the_others() {
    let (intact, damaged) = (noise(1, 45_000), noise(2, 45_000));
    for (is_flushed, has_manifest) in [(false, true), (true, true), (true, false)] {
        let world = World::new();
        let db = world.open(options());
        db.put_from("intact", &intact[..]).unwrap();
        db.put_from("damaged", &damaged[..]).unwrap();
        db.touch("intact", Duration::from_secs(3_600)).unwrap();
        if is_flushed {
            collect_all(&db);
        }
        world.executor.advance(Duration::from_secs(1));
        drop(db);
        damage(&world, &damaged[25_000..25_032]);
        let is_manifest = |path: &&std::path::PathBuf| path.to_string_lossy().contains("MANIFEST");
        for path in world.disk.files().iter().filter(is_manifest).filter(|_| !has_manifest) {
            world.disk.remove(path).unwrap();
        }
        let (from, to) = (Path::new(DIR), Path::new("/repaired"));
        let report = repair(&world.environment(), from, to, RepairOptions::default(), &|_| {}).unwrap();
        assert_eq!((report.keys, report.lost_keys.count), (1, 1), "{is_flushed}, {has_manifest}: {report:?}");
        assert_eq!(content_hash(&world, "/repaired"), report.content_hash);
        let db = Db::open_in(&world.environment(), to, options()).unwrap();
        assert_has(&db, "intact", &intact);
        assert_eq!((db.get("damaged").unwrap(), part_keys(db.store()).len()), (None, 0));
    }
}

/// Catches: an addition that cannot read a short value in parts, and stops the store.
#[test]
fn short_joined_value_is_a_counter() {
    let world = World::new();
    let db = world.open(Options { part_bytes: 2, ..options() });
    db.put_from("count", &b"00007"[..]).unwrap();
    assert!(db.store().find(&"count".into()).unwrap().unwrap().parts().is_some());
    assert_eq!(db.add("count", 1).unwrap(), 8);
}
