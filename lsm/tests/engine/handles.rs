//! Handles and readers that outlive the call of `close`.

use std::any::Any;

use kv_lsm::{Batch, Db, IterOptions, Options, ScanRange, StoreError};
use kv_testkit::wait;

/// Catches: a second open that deletes the files of a reader, which then reports damage.
#[test]
fn each_reader_keeps_the_directory_locked() {
    type Reader = fn(&Db) -> Box<dyn Any>;
    let readers: [(&str, Reader); 7] = [
        ("snapshot", |db| Box::new(db.snapshot())),
        ("past snapshot", |db| Box::new(db.snapshot_at(db.snapshot().seq()).unwrap())),
        ("iter", |db| Box::new(db.iter(IterOptions::default()))),
        ("scan", |db| Box::new(db.scan(ScanRange::default()).unwrap())),
        ("range", |db| Box::new(db.range(..))),
        ("iter of a snapshot", |db| Box::new(db.snapshot().iter(IterOptions::default()))),
        ("scan of a snapshot", |db| Box::new(db.snapshot().scan(ScanRange::default()).unwrap())),
    ];
    let dir = tempfile::tempdir().unwrap();
    for (name, reader) in readers {
        let db =
            Db::open(dir.path(), Options::default()).unwrap_or_else(|error| panic!("before {name}: {error}"));
        db.put("key", vec![1; 5000]).unwrap();
        let _reader = reader(&db);
        db.close().unwrap();
        assert!(Db::open(dir.path(), Options::default()).is_err_and(|error| error.is_in_use()), "{name}");
    }
    Db::open(dir.path(), Options::default()).unwrap();
}

/// Catches: a closed database that reports a failed write.
#[test]
fn calls_after_close_say_that_the_database_is_closed() {
    let dir = tempfile::tempdir().unwrap();
    let db = Db::open(dir.path().join("data"), Options::default()).unwrap();
    db.put("key", "value").unwrap();
    db.clone().close().unwrap();
    let calls = [
        db.put("key", "other").map(drop),
        db.commit(Batch::new()).map(drop),
        db.clear().map(drop),
        db.sync(),
        db.flush(),
        db.compact_range(&ScanRange::default()),
        db.gc_run().map(drop),
        db.checkpoint(dir.path().join("copy")),
    ];
    for (number, result) in calls.into_iter().enumerate() {
        assert!(matches!(result, Err(StoreError::Closed)), "call {number}: {result:?}");
    }
    assert_eq!(db.get("key").unwrap().unwrap().value, "value");
}

/// Catches: another error for a write that has begun before the close.
#[test]
fn writers_that_meet_a_close_are_told_so() {
    let dir = tempfile::tempdir().unwrap();
    let db = Db::open(dir.path(), Options::default()).unwrap();
    std::thread::scope(|scope| {
        let write = || (0u64..).find_map(|number| db.put("key", number.to_be_bytes()).err());
        let writers = [(); 4].map(|()| scope.spawn(write));
        wait().block_until(|| db.contains_key("key").unwrap(), |exists| *exists);
        db.clone().close().unwrap();
        for writer in writers {
            let error = writer.join().unwrap();
            assert!(matches!(error, Some(StoreError::Closed)), "{error:?}");
        }
    });
}

/// Catches: an error that sends the user to look for another process.
#[test]
fn a_lock_of_the_own_process_is_explained() {
    let dir = tempfile::tempdir().unwrap();
    let _snapshot = Db::open(dir.path(), Options::default()).unwrap().snapshot();
    let error = Db::open(dir.path(), Options::default()).unwrap_err();
    assert!(error.is_in_use() && error.to_string().contains("snapshots and iterators"), "{error}");
}

/// Catches: a database that looks for its files in the new working directory, and stops.
#[test]
fn a_relative_path_survives_a_change_of_the_working_directory() {
    const CHILD: &str = "KV_TEST_CHANGES_DIRECTORY";
    if std::env::var_os(CHILD).is_some() {
        let db = Db::open("data", Options::default()).unwrap();
        db.put("key", vec![1; 5000]).unwrap();
        std::env::set_current_dir("data").unwrap();
        db.close().unwrap();
        let db = Db::open_read_only("../data", Options::default()).unwrap();
        std::env::set_current_dir("..").unwrap();
        db.verify().unwrap();
        return;
    }
    // The working directory belongs to the process, so a child changes it.
    let dir = tempfile::tempdir().unwrap();
    let output = std::process::Command::new(std::env::current_exe().unwrap())
        .args(["--exact", "engine::handles::a_relative_path_survives_a_change_of_the_working_directory"])
        .env(CHILD, "1")
        .current_dir(dir.path())
        .output()
        .unwrap();
    assert!(output.status.success() && dir.path().join("data").exists(), "{output:?}");
    assert!(Db::open("", Options::default()).unwrap_err().to_string().contains("is empty"));
}
