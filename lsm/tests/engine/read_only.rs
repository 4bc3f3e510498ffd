//! Databases that are opened only for reads.
#![expect(clippy::unwrap_used, reason = "test helpers may panic")]

use std::path::Path;
use std::time::Duration;

use kv_lsm::{Db, Options, ScanRange, StoreError};
use kv_vfs::{RealVfs, Survival, Vfs};

use super::world::{DIR, World, keys};

/// Returns name and contents of each file.
fn files(dir: &Path) -> Vec<(String, Vec<u8>)> {
    let read = |name: &str| RealVfs.read_all(&dir.join(name), u64::MAX).unwrap();
    RealVfs.list(dir).unwrap().into_iter().map(|entry| (entry.name.clone(), read(&entry.name))).collect()
}

/// Catches: a flush during recovery, the deletion of an orphan, or any other change; a lost end of the log.
#[test]
fn a_directory_that_was_not_closed_is_read_completely_and_stays_as_it_is() {
    let base = tempfile::tempdir().unwrap();
    let dir = base.path().join("data");
    let db = Db::open(&dir, Options::default()).unwrap();
    let space = db.keyspace("space").unwrap();
    for number in 0..100u8 {
        space.put([number], vec![number; 100 * usize::from(number)]).unwrap();
        if number == 20 {
            db.flush().unwrap();
        }
    }
    drop((db, space));
    RealVfs.create(&dir.join(kv_manifest::names::table_name(999)), kv_vfs::IoMode::Buffered).unwrap();
    let before = files(&dir);

    let db = Db::open_read_only(&dir, Options { memtable_bytes_max: 4 << 10, ..Options::default() }).unwrap();
    let space = db.keyspace("space").unwrap();
    let values = space.range(..).map(|entry| entry.unwrap().1.value);
    assert!(values.eq((0..100u8).map(|number| vec![number; 100 * usize::from(number)])));
    assert!(db.verify().unwrap().tables == 1 && db.stats().unwrap().written.bytes() == 0);
    let calls = [
        space.put("key", "value").map(drop),
        space.add("key", 1).map(drop),
        space.clear(),
        db.keyspace("other").map(drop),
        db.drop_keyspace("space").map(drop),
        db.flush(),
        db.compact_range(&ScanRange::default()),
        db.gc_run().map(drop),
        db.checkpoint(base.path().join("copy")),
    ];
    for (number, result) in calls.into_iter().enumerate() {
        assert!(matches!(result, Err(StoreError::ReadOnly)), "call {number}: {result:?}");
    }
    assert!(db.store().flush().is_err() && db.store().gc_run().is_err());
    drop(space);
    db.close().unwrap();
    assert!(files(&dir) == before);
}

#[test]
fn readers_share_a_directory_and_exclude_a_writer() {
    let base = tempfile::tempdir().unwrap();
    let dir = base.path().join("data");
    assert!(Db::open_read_only(&dir, Options::default()).is_err() && !dir.exists());
    let writer = Db::open(&dir, Options::default()).unwrap();
    assert!(Db::open_read_only(&dir, Options::default()).unwrap_err().to_string().contains("in use by pid"));
    drop(writer);
    let readers = [(); 2].map(|()| Db::open_read_only(&dir, Options::default()).unwrap());
    let error = Db::open(&dir, Options::default()).unwrap_err();
    assert!(error.is_in_use() && error.to_string().contains("read-only"), "{error}");
    drop(readers);
    Db::open(&dir, Options::default()).unwrap();
}

/// Catches: keys that never expire, because no entry advances log time.
#[test]
fn keys_expire_without_a_write() {
    let world = World::new();
    let db = world.open(Options::default());
    db.put_with_ttl("long", "", Duration::from_secs(100)).unwrap();
    db.put_with_ttl("short", "", Duration::from_secs(10)).unwrap();
    let world = world.crashed(&Survival::Synced);
    let db = Db::open_read_only_in(&world.environment(), DIR, Options::default()).unwrap();
    assert_eq!(keys(db.range(..)), ["long", "short"]);
    world.executor.advance(Duration::from_secs(20));
    assert_eq!(keys(db.range(..)), ["long"]);
    world.executor.advance(Duration::from_secs(100));
    assert_eq!(db.get("long").unwrap(), None);
}

#[test]
fn keys_expire_after_another_handle_has_closed_the_database() {
    let world = World::new();
    let db = world.open(Options::default());
    db.put_with_ttl("short", "", Duration::from_secs(10)).unwrap();
    db.clone().close().unwrap();
    assert_eq!(keys(db.range(..)), ["short"]);
    world.executor.advance(Duration::from_secs(20));
    assert_eq!(db.get("short").unwrap(), None);
    db.close().unwrap();
}
