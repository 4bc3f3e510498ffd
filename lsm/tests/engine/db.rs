//! The embedded database on the real disk.
#![expect(clippy::unwrap_used, reason = "test helpers may panic")]

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kv_fixture::rng::TestRng;
use kv_lsm::{
    Db, Durability, Environment, Found, IterOptions, Options, ScanOrder, ScanRange, ScanStep, Snapshot,
    Store, StoreError, StoreIdentity, WriteBatch, WriteOutcome,
};
use kv_tools::repair::{RepairOptions, repair};
use kv_vfs::{RealVfs, SystemClock, ThreadExecutor};
use kv_vlog::{Expect, Vote};

fn small() -> Options {
    Options {
        memtable_bytes_max: 32 << 10,
        log_flush_bytes_max: 512 << 10,
        segment_bytes: 64 << 10..=256 << 10,
        table_bytes: 16 << 10,
        ..Options::default()
    }
}

const LENGTHS: [usize; 5] = [0, 5, 900, 1500, 20_000];

fn contents(db: &Db) -> BTreeMap<Bytes, Bytes> {
    let items = db.scan(ScanRange::default()).unwrap().map(Result::unwrap);
    let read = |key: &Bytes| db.get(key).unwrap().unwrap().value;
    items.map(|item| (item.key.clone(), read(&item.key))).collect()
}

#[test]
fn answers_like_a_map_through_flushes_compactions_kills_and_restarts() {
    let dir = tempfile::tempdir().unwrap();
    let (mut model, mut rng) = (BTreeMap::new(), TestRng(1));
    for round in 0..6 {
        let db = Db::open(dir.path(), small()).unwrap();
        assert_eq!(contents(&db), model, "round {round}");
        for _ in 0..600 {
            let key = Bytes::from(format!("key{:03}", rng.below(150)));
            if rng.below(4) == 0 {
                db.delete(&key).unwrap();
                model.remove(&key);
            } else {
                let value = rng.value_of(&LENGTHS);
                db.put(&key, value.clone()).unwrap();
                model.insert(key, value);
            }
        }
        assert_eq!(contents(&db), model, "round {round}");
        if round % 2 == 0 {
            db.close().unwrap();
        } else {
            drop(db); // like a kill: nothing is flushed or sealed
        }
    }
    let db = Db::open(dir.path(), small()).unwrap();
    let deepest_used = db.store().tables().iter().map(|table| table.level).max();
    // Compactions move tables to level 6, the deepest one.
    assert_eq!(deepest_used, Some(6), "nothing was compacted");
    db.close().unwrap();
}

#[test]
fn a_snapshot_is_unchanged_by_writes_and_compactions() {
    let dir = tempfile::tempdir().unwrap();
    let db = Db::open(dir.path(), small()).unwrap();
    for n in 0..200 {
        db.put(format!("{n:03}").as_bytes(), vec![1; 2000]).unwrap();
    }
    let snapshot = db.snapshot();
    for round in 2..6 {
        for n in 0..200 {
            db.put(format!("{n:03}").as_bytes(), vec![round; 2000]).unwrap();
        }
        db.store().flush().unwrap();
    }
    db.delete(b"007").unwrap();
    assert_eq!(snapshot.get(b"007", None).unwrap().unwrap().value, vec![1; 2000]);
    assert_eq!(snapshot.scan(ScanRange::prefix(b"00")).unwrap().count(), 10);
    assert_eq!(db.scan(ScanRange::prefix(b"00")).unwrap().count(), 9);
    // The value has 2,000 bytes, so only 10 of the 100 requested ones exist.
    assert_eq!(db.get_range(b"008", 1990, 100).unwrap().unwrap().value, vec![5; 10]);
    drop(snapshot);
    db.close().unwrap();
}

#[test]
fn a_failed_check_refuses_the_whole_batch() {
    let dir = tempfile::tempdir().unwrap();
    let db = Db::open(dir.path(), Options::default()).unwrap();
    let create = || {
        let mut batch = WriteBatch::default();
        batch.check(b"a", Expect::Absent).put(b"a", "1").put(b"b", "1").durability(Durability::Batched);
        batch
    };
    let WriteOutcome::Done { revision } = db.write(create()).unwrap() else { panic!() };
    assert_eq!(db.get(b"a").unwrap().unwrap().revision, revision);
    assert_eq!(db.write(create()).unwrap(), WriteOutcome::Refused { check: 0, current: Some(revision) });
    let mut update = WriteBatch::default();
    update.check(b"a", Expect::Seq(revision)).delete(b"a").put(b"b", "2");
    assert!(matches!(db.write(update.clone()).unwrap(), WriteOutcome::Done { .. }));
    assert_eq!(db.write(update).unwrap(), WriteOutcome::Refused { check: 0, current: None });
    assert_eq!(db.get(b"b").unwrap().unwrap().value, "2");
    db.close().unwrap();
}

type Put<'a> = &'a dyn Fn(&[u8]) -> Result<(), StoreError>;

/// Catches: a write method that accepts keys that are reserved for the system.
#[test]
fn keys_with_the_reserved_prefix_are_refused_and_their_neighbours_are_not() {
    let dir = tempfile::tempdir().unwrap();
    let db = Db::open(dir.path(), Options::default()).unwrap();
    let second = Duration::from_secs(1);
    let in_batch = |key: &[u8], durability| {
        let mut batch = WriteBatch::default();
        batch.put(b"beside", "1").put(key, "2").durability(durability);
        db.write(batch).map(drop)
    };
    let puts: [(&str, Put<'_>); 6] = [
        ("put", &|key| db.put(key, "1").map(drop)),
        ("put_with_ttl", &|key| db.put_with_ttl(key, "1", second).map(drop)),
        ("compare_and_set", &|key| db.compare_and_set(key, Expect::Absent, "1").map(drop)),
        ("add", &|key| db.add(key, 1).map(drop)),
        ("batch", &|key| in_batch(key, Durability::Sync)),
        ("batched", &|key| in_batch(key, Durability::Batched)),
    ];
    for (name, put) in puts {
        for key in [&b"\0kv/"[..], b"\0kv/x"] {
            let error = put(key).unwrap_err();
            let is_refused =
                matches!(&error, StoreError::Invalid(why) if why.contains(r"prefix \x00kv/ is reserved"));
            assert!(is_refused, "{name} {key:?}: {error}");
        }
        assert_eq!(db.scan(ScanRange::default()).unwrap().count(), 0, "{name}");
        for key in [&b"\0kv"[..], b"\0kv0", b"kv/"] {
            put(key).unwrap_or_else(|error| panic!("{name} {key:?}: {error}"));
            db.delete(key).unwrap();
        }
        db.delete(b"beside").unwrap();
    }
    // Reads, conditions and deletes remain possible, because old versions accepted puts of such keys.
    assert_eq!(db.get(b"\0kv/x").unwrap(), None);
    db.delete(b"\0kv/x").unwrap();
    db.compare_and_delete(b"\0kv/x", Expect::Absent).unwrap();
    db.close().unwrap();
}

#[test]
fn writers_share_syncs_and_lose_nothing_in_a_kill() {
    let dir = tempfile::tempdir().unwrap();
    let db = Arc::new(Db::open(dir.path(), small()).unwrap());
    let writers: Vec<_> = (0..8)
        .map(|writer| {
            let db = db.clone();
            std::thread::spawn(move || {
                for n in 0..100 {
                    db.put(format!("{writer}-{n:03}").as_bytes(), vec![writer; 100 * n]).unwrap();
                }
            })
        })
        .collect();
    writers.into_iter().for_each(|writer| writer.join().unwrap());
    drop(db);
    let db = Db::open(dir.path(), small()).unwrap();
    for writer in 0..8u8 {
        for n in 0..100 {
            let found = db.get(format!("{writer}-{n:03}").as_bytes()).unwrap().unwrap();
            assert_eq!(found.value, vec![writer; 100 * n]);
        }
    }
    db.close().unwrap();
}

#[test]
fn a_second_open_names_the_process_that_uses_the_directory() {
    let dir = tempfile::tempdir().unwrap();
    let _db = Db::open(dir.path(), Options::default()).unwrap();
    let error = Db::open(dir.path(), Options::default()).unwrap_err();
    assert!(matches!(&error, StoreError::InUse { holder, .. } if holder.starts_with("pid")), "{error}");
}

/// Scans all keys of a snapshot, 100 versions at a time. Returns the keys and the number of pauses.
fn scan_with_pauses(snapshot: &Snapshot, order: ScanOrder) -> (Vec<Bytes>, usize) {
    let (mut range, mut found, mut pauses) = (ScanRange::default(), Vec::new(), 0);
    let mut scan = snapshot.scan_in(range.clone(), order).unwrap();
    // Number of versions that the scan may still read before it pauses.
    let mut versions = 100;
    loop {
        match scan.next_within(&mut versions).unwrap() {
            ScanStep::Item(item) => found.push(item.key),
            ScanStep::End => break,
            ScanStep::Paused(next) => {
                let rest = match order {
                    ScanOrder::Ascending => ScanRange { from: next, to: None },
                    // The end is exclusive. With a zero byte, it comes directly after the key `next`.
                    ScanOrder::Descending => {
                        ScanRange { from: Bytes::new(), to: Some([&next[..], b"\0"].concat().into()) }
                    }
                };
                assert_ne!(rest, range, "no progress");
                range = rest.clone();
                scan = snapshot.scan_in(rest, order).unwrap();
                versions = 100;
                pauses += 1;
            }
        }
    }
    found.sort();
    (found, pauses)
}

/// Catches: a scan that returns only after it has passed all deleted keys, or all keys that are newer than
/// its snapshot, however long that takes.
#[test]
fn a_scan_pauses_while_it_skips_keys() {
    let dir = tempfile::tempdir().unwrap();
    let db = Db::open(dir.path(), small()).unwrap();
    let key = |number: u32| Bytes::from(format!("key{number:04}"));
    db.put(&key(999), "value").unwrap();
    let old = db.snapshot();
    for number in 0..1000 {
        let mut batch = WriteBatch::default();
        batch.put(&key(number), "value").durability(Durability::Batched);
        db.write(batch).unwrap();
    }
    assert_eq!(db.delete_range(ScanRange { from: key(1), to: Some(key(999)) }).unwrap(), 998);
    for order in [ScanOrder::Ascending, ScanOrder::Descending] {
        for (snapshot, expected) in [(&db.snapshot(), vec![key(0), key(999)]), (&old, vec![key(999)])] {
            let (found, pauses) = scan_with_pauses(snapshot, order);
            assert_eq!(found, expected);
            // The scan passes at least 1,000 versions, and pauses after each 100.
            assert!(pauses >= 9, "{pauses} pauses in {order:?} order");
        }
    }
}

/// Catches: an iterator whose two ends pass each other, or do not see the same state.
#[test]
fn a_range_can_be_read_from_both_ends() {
    let dir = tempfile::tempdir().unwrap();
    let db = Db::open(dir.path(), small()).unwrap();
    let key = |number: u8| vec![b'k', number];
    for number in (0..100).step_by(2) {
        db.put(&key(number), vec![number]).unwrap();
    }
    let values = |entries: &mut dyn Iterator<Item = Result<(Bytes, Found), StoreError>>| -> Vec<u8> {
        let number = |entry: Result<(Bytes, Found), StoreError>| {
            let (key, found) = entry.unwrap();
            assert_eq!(found.value, key[1..], "the value of another key");
            key[1]
        };
        entries.map(number).collect()
    };
    for (range, first, last) in [
        (ScanRange::between(key(10)..key(20)), 10, 18),
        (ScanRange::between(key(9)..=key(20)), 10, 20),
        (ScanRange::between((Bound::Excluded(key(10)), Bound::Unbounded)), 12, 98),
    ] {
        let bounds =
            (Bound::Included(range.from.clone()), range.to.clone().map_or(Bound::Unbounded, Bound::Excluded));
        let expected: Vec<u8> = (first..=last).step_by(2).collect();
        assert_eq!(values(&mut db.range(bounds.clone())), expected);
        assert_eq!(values(&mut db.range(bounds).rev()), expected.iter().rev().copied().collect::<Vec<_>>());
    }
    // Each key comes once, whatever the order of `next` and `next_back`. Bit n of the pattern chooses the end
    // that call n reads. A key that is written after the start of the iteration does not appear.
    for pattern in 0..64_u32 {
        let mut entries = db.range(key(40)..key(52));
        db.put(&key(41 + 2 * (pattern % 5) as u8), "later").unwrap();
        let mut found: Vec<u8> = (0..6)
            .map(|step| if pattern >> step & 1 == 0 { entries.next() } else { entries.next_back() })
            .map(|entry| entry.unwrap().unwrap().0[1])
            .collect();
        found.sort_unstable();
        assert_eq!(found, [40, 42, 44, 46, 48, 50], "pattern {pattern:b}");
        assert!(entries.next().is_none() && entries.next_back().is_none() && entries.next().is_none());
        db.delete(&key(41 + 2 * (pattern % 5) as u8)).unwrap();
    }
}

/// Catches: a `Db` that writes its own entries into the log of a cluster member, which then never starts
/// again.
#[test]
fn the_directory_of_a_node_is_refused_and_left_usable() {
    let dir = tempfile::tempdir().unwrap();
    let (clock, executor) = (Arc::new(SystemClock::default()), Arc::new(ThreadExecutor));
    let environment = Environment { vfs: Arc::new(RealVfs), clock, executor };
    let new = StoreIdentity { cluster_id: [1; 16], node_id: 1, incarnation: 7 };
    let vote = Vote { term: 1, node: Some(1), committed: true };
    let open = || Store::open(&environment, dir.path(), small(), Some(new)).unwrap();
    let node = open();
    node.log().save_vote(vote, Box::new(|saved| saved.unwrap())).unwrap();
    node.close().unwrap();
    drop(node);
    let refused = Db::open(dir.path(), small()).unwrap_err().to_string();
    assert!(refused.contains("data directory of a node") && refused.contains("kvnode"), "{refused}");
    assert!(
        Db::open_read_only(dir.path(), small()).unwrap_err().to_string().contains("data directory of a node")
    );
    let node = open();
    assert_eq!(node.log().vote(), Some(vote));
    node.close().unwrap();
}

/// Catches: a `Db` that takes a repaired directory for that of a node, because it has a vote.
#[test]
fn a_repaired_directory_opens_although_it_has_a_vote() {
    let dir = tempfile::tempdir().unwrap();
    let (old, new) = (dir.path().join("old"), dir.path().join("new"));
    let (clock, executor) = (Arc::new(SystemClock::default()), Arc::new(ThreadExecutor));
    let environment = Environment { vfs: Arc::new(RealVfs), clock, executor };
    let db = Db::open(&old, small()).unwrap();
    db.put(b"key", "value").unwrap();
    db.close().unwrap();
    let options = RepairOptions { node_id: Some(1), ..RepairOptions::default() };
    repair(&environment, &old, &new, options, &|_| {}).unwrap();
    let db = Db::open(&new, small()).unwrap();
    assert!(db.store().log().vote().is_some());
    assert_eq!(db.clear().unwrap(), 1, "the repaired database has its key, and accepts writes");
}

#[test]
fn handles_share_one_database_until_the_last_is_dropped() {
    let dir = tempfile::tempdir().unwrap();
    let db = Options::default().open(dir.path()).unwrap();
    let other = db.clone();
    std::thread::spawn(move || other.put(b"a", "1").unwrap()).join().unwrap();
    let last_handle = db.clone();
    let error = Db::open(dir.path(), Options::default()).unwrap_err();
    assert!(error.is_in_use(), "{error}");
    db.close().unwrap();
    assert!(last_handle.put(b"b", "2").is_err(), "a close of one handle closes the database");
    assert!(Db::open(dir.path(), Options::default()).unwrap_err().is_in_use());
    drop(last_handle);
    let db = Options::default().open(dir.path()).unwrap();
    let entries: Vec<_> = db.iter(IterOptions::default()).into_iter().map(Result::unwrap).collect();
    assert_eq!(entries.len(), 1);
    assert_eq!((&entries[0].0[..], &entries[0].1.value[..]), (&b"a"[..], &b"1"[..]));
}

#[test]
fn empty_batch_changes_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let db = Db::open(dir.path(), Options::default()).unwrap();
    assert_eq!(db.write(WriteBatch::default()).unwrap(), WriteOutcome::Done { revision: 0 });
    let revision = db.put(b"a", "1").unwrap();
    let last = db.store().applied();
    let WriteOutcome::Done { revision: after } = db.write(WriteBatch::default()).unwrap() else { panic!() };
    assert!(after >= revision && db.store().applied() == last);
}

/// Catches: a database that is created among the files of a user.
#[test]
#[expect(clippy::disallowed_methods, reason = "the test is a user with files of their own")]
fn new_database_needs_a_directory_of_its_own() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("readme.txt"), "mine").unwrap();
    let error = Db::open(dir.path(), Options::default()).unwrap_err().to_string();
    assert!(error.contains("readme.txt") && error.contains("empty or a new directory"), "{error}");
    assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 1, "nothing was created");
    std::fs::remove_file(dir.path().join("readme.txt")).unwrap();
    Db::open(dir.path(), Options::default()).unwrap().close().unwrap();
    std::fs::write(dir.path().join("readme.txt"), "mine").unwrap();
    Db::open(dir.path(), Options::default()).expect("an existing database opens");
}
