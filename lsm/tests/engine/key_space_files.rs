//! Key spaces on disk: removal of dropped keys, recovery, and the tools for directories.
#![expect(clippy::unwrap_used, reason = "test helpers may panic")]

use std::path::Path;
use std::time::Duration;

use kv_lsm::{Batch, Compression, Db, Durability, Expect, Options, ScanRange};
use kv_tools::offline;
use kv_tools::repair::{RepairOptions, repair};
use kv_vfs::{Survival, Vfs};

use super::world::{DIR, World, keys};

const MINUTE: Duration = Duration::from_secs(60);

fn small() -> Options {
    Options {
        memtable_bytes_max: 32 << 10,
        segment_bytes: 64 << 10..=256 << 10,
        table_bytes: 8 << 10,
        recycled_bytes_max: 0,
        compression: Compression { level: None, ..Compression::default() },
        ..Options::default()
    }
}

fn fill(space: &Db, count: u32) {
    let space = space.with_durability(Durability::Batched);
    for number in 0..count {
        space.put(number.to_be_bytes(), vec![7; 2000]).unwrap();
    }
}

fn versions_in_tables(db: &Db) -> u64 {
    db.tables().iter().map(|table| table.entries).sum()
}

/// Catches: dropped keys that stay on disk, also after a restart; a clear that writes something for each key.
#[test]
fn disk_space_of_a_cleared_key_space_returns_without_further_calls() {
    for restarts in [false, true] {
        let world = World::new();
        let mut db = world.open(small());
        for (name, count) in [("before", 20), ("large", 3000), ("after", 20)] {
            fill(&db.keyspace(name).unwrap(), count);
        }
        db.sync().unwrap();
        let before = db.stats().unwrap();
        db.keyspace("large").unwrap().clear().unwrap();
        let written = db.stats().unwrap().written;
        assert_eq!(written.user_bytes, before.written.user_bytes);
        if restarts {
            drop(db);
            db = world.open(small());
        }
        world.executor.advance(5 * MINUTE);
        let after = db.stats().unwrap();
        assert_eq!(versions_in_tables(&db), 40, "restarts: {restarts}");
        assert!(before.disk_bytes > 6_000_000 && after.disk_bytes < 1_500_000, "{before:?}\n{after:?}");
        assert_eq!(
            ["before", "after"].map(|name| db.keyspace(name).unwrap().range(..).flatten().count()),
            [20, 20]
        );

        // Tables that only span the dropped keys are not merged again.
        let merges = after.compactions.merges;
        world.executor.advance(5 * MINUTE);
        assert_eq!(db.stats().unwrap().compactions.merges, merges);
    }
}

/// Catches: a compaction that removes keys which a snapshot or an iterator still sees.
#[test]
fn readers_keep_the_keys_of_a_dropped_key_space() {
    let world = World::new();
    let db = world.open(small());
    let space = db.keyspace("space").unwrap();
    fill(&space, 300);
    let (snapshot, whole, entries) = (space.snapshot(), db.snapshot(), space.range(..));
    db.drop_keyspace("space").unwrap();
    db.compact_range(&ScanRange::default()).unwrap();
    assert_eq!(versions_in_tables(&db), 0);
    world.executor.advance(MINUTE);
    db.gc_run().unwrap();
    for entries in [snapshot.range(..), whole.keyspace(&space).unwrap().range(..), entries] {
        assert_eq!(entries.filter(|entry| entry.as_ref().unwrap().1.value == vec![7; 2000]).count(), 300);
    }
}

/// Catches: dropped keys that are removed while the log has a check of one. Recovery then refuses the batch.
#[test]
fn a_batch_with_a_check_in_a_dropped_key_space_survives_a_crash() {
    let world = World::new();
    let db = world.open(small());
    let space = db.keyspace("space").unwrap();
    let revision = space.put("key", "1").unwrap();
    db.compact_range(&ScanRange::default()).unwrap();
    // The workers look for dropped keys each 10 s, and flush 10 s after the last write. So the first comes first.
    world.executor.advance(Duration::from_secs(5));
    db.commit(Batch::new().check_in(&space, "key", Expect::Revision(revision)).put("acknowledged", ""))
        .unwrap();
    db.drop_keyspace("space").unwrap();
    for second in 0..15 {
        world.executor.advance(Duration::from_secs(1));
        let recovered = world.crashed(&Survival::Synced).open(small());
        assert!(recovered.contains_key("acknowledged").unwrap(), "after {second} s");
    }
    assert_eq!(versions_in_tables(&db), 1, "the dropped key was not removed meanwhile");
}

/// Creates the key spaces `kept` (number 1) and `cleared` (2, then 3), and closes the database. Each has one key, as
/// has the database itself. A table still has the cleared key.
fn closed_directory() -> World {
    let world = World::new();
    let db = world.open(small());
    let [kept, cleared] = ["kept", "cleared"].map(|name| db.keyspace(name).unwrap());
    db.commit(Batch::new().put("own", "").put_in(&kept, "k", vec![1; 2000]).put_in(&cleared, "old", ""))
        .unwrap();
    cleared.clear().unwrap();
    cleared.put("new", "").unwrap();
    db.checkpoint("/checkpoint").unwrap();
    db.clone().close().unwrap();
    assert_eq!(versions_in_tables(&db), 4);
    world
}

/// Returns each key as `key space/key`.
fn contents(world: &World, dir: &str) -> Vec<String> {
    let db = Db::open_in(&world.environment(), dir, small()).unwrap();
    let of_space = |name: String| {
        let space = db.keyspace(&name).unwrap();
        keys(space.range(..)).into_iter().map(move |key| format!("{name}/{}", key.escape_ascii()))
    };
    assert_eq!(keys(db.range(..)), ["own"]);
    db.keyspaces().into_iter().flat_map(of_space).collect()
}

#[test]
fn check_checkpoint_and_repair_know_key_spaces() {
    let world = closed_directory();
    let (environment, dir) = (world.environment(), Path::new(DIR));
    let checked = offline::check(&environment.vfs, dir, &|_| {}).unwrap();
    assert_eq!((checked.problems, checked.keys, checked.value_bytes), (vec![], 3, 2000));
    let repaired =
        repair(&environment, dir, Path::new("/repaired"), RepairOptions::default(), &|_| {}).unwrap();
    assert_eq!((repaired.keys, Some(repaired.content_hash)), (3, checked.content_hash));
    for dir in [DIR, "/checkpoint", "/repaired"] {
        assert_eq!(contents(&world, dir), ["cleared/new", "kept/k"], "{dir}");
    }
}

/// Catches: keys that a repair copies, but that no handle can read.
#[test]
fn repair_names_key_spaces_whose_manifest_is_lost() {
    let (world, dir) = (closed_directory(), Path::new(DIR));
    for entry in world.disk.list(dir).unwrap().iter().filter(|entry| entry.name.starts_with("MANIFEST")) {
        world.disk.remove(&dir.join(&entry.name)).unwrap();
    }
    let report =
        repair(&world.environment(), dir, Path::new("/repaired"), RepairOptions::default(), &|_| {}).unwrap();
    assert!(
        report.notes.iter().any(|note| note.contains("key space 1 is lost: it is now called recovered-1"))
    );
    assert_eq!(contents(&world, "/repaired"), ["recovered-1/k", "recovered-2/old", "recovered-3/new"]);
}

/// Catches: keys of a dropped key space that return without a word in the report.
#[test]
fn repair_warns_that_a_drop_may_be_lost_with_the_end_of_the_manifest() {
    let world = World::new();
    let db = world.open(small());
    db.keyspace("dropped").unwrap().put("old", "").unwrap();
    let manifest =
        world.disk.files().into_iter().find(|file| file.to_string_lossy().contains("MANIFEST")).unwrap();
    let before_drop = world.disk.read_file(&manifest).unwrap();
    db.drop_keyspace("dropped").unwrap();
    db.put("own", "").unwrap();
    drop(db);
    world.disk.write_file(&manifest, &before_drop).unwrap();
    let (dir, into) = (Path::new(DIR), Path::new("/repaired"));
    let report = repair(&world.environment(), dir, into, RepairOptions::default(), &|_| {}).unwrap();
    assert_eq!(contents(&world, "/repaired"), ["dropped/old"]);
    assert!(report.notes.iter().any(|note| note.contains("has its old keys again")), "{report:?}");
}

/// Catches: a lost key that the report shows only with the number of its key space.
#[test]
fn repair_names_the_key_space_of_a_lost_key() {
    let world = closed_directory();
    let is_segment =
        |file: &&std::path::PathBuf| file.starts_with(DIR) && file.extension() == Some("seg".as_ref());
    world.disk.files().iter().filter(is_segment).for_each(|file| world.disk.remove(file).unwrap());
    let (dir, into) = (Path::new(DIR), Path::new("/repaired"));
    let report = repair(&world.environment(), dir, into, RepairOptions::default(), &|_| {}).unwrap();
    assert!(report.lost_keys.listed[0].why.contains(r#"key "k" of the key space "kept""#), "{report:?}");
}
