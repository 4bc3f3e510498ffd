//! Limits of an embedded database. The exact limit must work, also after restarts and GC; one more must be
//! refused.
#![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests may panic")]

use std::time::Duration;

use bytes::Bytes;
use kv_lsm::{Db, Durability, Options, StoreError, WriteBatch, WriteOutcome};
use kv_vlog::Expect;

/// Maximum number of operations in a batch. An entry stores their number in 16 bits.
const OPS_MAX: usize = 65_535;
const KEY_MAX: usize = 65_536;

fn options() -> Options {
    Options {
        separate_bytes_min: 64,
        segment_bytes: 256 << 10..=1 << 20,
        recycled_bytes_max: 0,
        ..Options::default()
    }
}

fn key(number: usize) -> Vec<u8> {
    format!("key{number:05}").into_bytes()
}

fn value(number: usize) -> Bytes {
    // Every second value is long enough for a segment, so that value GC has something to collect.
    vec![number as u8; if number.is_multiple_of(2) { 100 } else { 10 }].into()
}

/// Checks all keys after a kill and after a flush. Then deletes half of them, frees their disk space, and
/// checks that the other half stays.
fn check_through_gc(dir: &std::path::Path, keys: &[Vec<u8>], value: impl Fn(usize) -> Bytes) {
    let check = |db: &Db, from: usize, what: &str| {
        for (number, key) in keys.iter().enumerate().skip(from) {
            let found = db.get(key).unwrap().map(|found| found.value);
            assert_eq!(found, Some(value(number)), "{what}: key {number} of {} bytes", key.len());
        }
    };
    let db = Db::open(dir, options()).unwrap();
    check(&db, 0, "after a kill");
    db.flush().unwrap();
    check(&db, 0, "in tables");
    db.close().unwrap();
    let db = Db::open(dir, options()).unwrap();
    let half = keys.len() / 2;
    for deleted in keys[..half].chunks(10_000) {
        let mut batch = WriteBatch::default();
        for key in deleted {
            batch.delete(key);
        }
        batch.durability(Durability::Batched);
        db.write(batch).unwrap();
    }
    db.compact_range(&Default::default()).unwrap();
    let collected = db.gc_run().unwrap();
    assert!(!collected.is_empty(), "nothing was collected");
    check(&db, half, "after value GC");
    db.close().unwrap();
    check(&Db::open(dir, options()).unwrap(), half, "after a restart");
}

fn assert_refused(written: Result<WriteOutcome, StoreError>, limit: &str) {
    let why = written.unwrap_err().to_string();
    assert!(why.contains(limit), "{why}");
}

/// Catches: a batch with more operations than an entry can count.
#[test]
fn a_batch_has_at_most_65_535_operations() {
    for durability in [Durability::Batched, Durability::Sync] {
        let dir = tempfile::tempdir().unwrap();
        let db = Db::open(dir.path(), options()).unwrap();
        let keys: Vec<Vec<u8>> = (0..OPS_MAX).map(key).collect();
        let batch = |count: usize| {
            let mut batch = WriteBatch::default();
            for number in 0..count {
                batch.put(&key(number), value(number));
            }
            batch.durability(durability);
            batch
        };
        assert_refused(db.write(batch(OPS_MAX + 1)), "65,535");
        assert!(db.get(&keys[0]).unwrap().is_none(), "a part of the refused batch was written");
        assert!(matches!(db.write(batch(OPS_MAX)).unwrap(), WriteOutcome::Done { .. }));
        // The next write must not reuse the sequence numbers of the last operations.
        db.put(b"next", "value").unwrap();
        drop(db);
        check_through_gc(dir.path(), &keys, value);
    }
}

/// Checks count as operations of a batch. In the largest possible batch, even the last check is evaluated.
#[test]
fn checks_count_as_operations() {
    let dir = tempfile::tempdir().unwrap();
    let db = Db::open(dir.path(), options()).unwrap();
    let batch = |checks: usize| {
        let mut batch = WriteBatch::default();
        for number in 0..checks {
            batch.check(&key(number), Expect::Absent);
        }
        batch.put(b"key", "value").durability(Durability::Sync);
        batch
    };
    assert_refused(db.write(batch(OPS_MAX)), "65,535");
    assert!(matches!(db.write(batch(OPS_MAX - 1)).unwrap(), WriteOutcome::Done { .. }));
    // Now the last check fails.
    let last_check = OPS_MAX - 2;
    let revision = db.put(&key(last_check), "there").unwrap();
    let check = u32::try_from(last_check).unwrap();
    let refused = db.write(batch(OPS_MAX - 1)).unwrap();
    assert_eq!(refused, WriteOutcome::Refused { check, current: Some(revision) });
    db.close().unwrap();
}

#[test]
fn a_key_has_at_most_64_kib() {
    let dir = tempfile::tempdir().unwrap();
    let db = Db::open(dir.path(), options()).unwrap();
    let long = |number: usize| {
        let end = key(number);
        [vec![b'k'; KEY_MAX - end.len()], end].concat()
    };
    let keys: Vec<Vec<u8>> = (0..40).map(long).collect();
    let value = |number: usize| Bytes::from(vec![number as u8; 30_000]);
    for (number, key) in keys.iter().enumerate() {
        db.put(key, value(number)).unwrap();
    }
    let beyond = [&keys[0][..], b"k"].concat();
    for written in [db.put(&beyond, "value"), db.put(b"", "value"), db.delete(&beyond), db.delete(b"")] {
        assert_refused(written.map(|revision| WriteOutcome::Done { revision }), "1 to 65536");
    }
    assert!(db.get(&beyond).unwrap().is_none());
    drop(db);
    check_through_gc(dir.path(), &keys, value);
}

#[test]
fn a_time_to_live_can_have_any_length() {
    let dir = tempfile::tempdir().unwrap();
    let db = Db::open(dir.path(), options()).unwrap();
    for (key, time) in [
        ("second", Duration::from_secs(1)),
        ("years", Duration::from_secs(50 * 365 * 86_400)),
        ("all", Duration::MAX),
    ] {
        db.put_with_ttl(key.as_bytes(), "value", time).unwrap();
        assert!(db.get(key.as_bytes()).unwrap().is_some(), "{key}");
    }
    db.flush().unwrap();
    db.close().unwrap();
    let db = Db::open(dir.path(), options()).unwrap();
    assert!(db.get(b"years").unwrap().is_some() && db.get(b"all").unwrap().is_some());
    db.close().unwrap();
}

/// Tests the longest value that fits into a group. Not run by default, because it needs 5 GiB of memory.
#[test]
#[ignore = "needs 5 GiB of memory: `.ci/long engine` runs it"]
fn a_value_of_almost_one_gibibyte_is_accepted() {
    let dir = tempfile::tempdir().unwrap();
    let compression = kv_vlog::Compression { level: None, ..Default::default() };
    let db = Db::open(dir.path(), Options { compression, ..Options::default() }).unwrap();
    assert_refused(
        db.put(b"long", vec![7; 1 << 30]).map(|revision| WriteOutcome::Done { revision }),
        "a group holds",
    );
    // The table of the 4,096 chunks needs 32 KiB, and the headers less than 8 KiB.
    let most = (1 << 30) - (40 << 10);
    db.put(b"long", vec![7; most]).unwrap();
    drop(db);
    let db = Db::open(dir.path(), options()).unwrap();
    let part = db.get_range(b"long", most as u64 - 5, 100).unwrap().unwrap();
    assert_eq!((part.value, part.value_bytes), (vec![7; 5].into(), most as u64));
    db.put(b"long", "short").unwrap();
    db.flush().unwrap();
    db.gc_run().unwrap();
    assert_eq!(db.get(b"long").unwrap().unwrap().value, "short");
    db.close().unwrap();
}
