//! Key spaces, as their handles show them.

use std::time::Duration;

use kv_lsm::{Batch, Db, Expect, IterOptions, Options, ScanOrder, ScanRange, ScanStep, StoreError};
use kv_vlog::{Op, OpValue, StoredValue};

use super::world::{World, keys};

/// Stored form of the key `k` of the first key space.
const STORED: &[u8] = b"\0kv/space/\0\0\0\x01k";

fn open() -> Db {
    World::new().open(Options::default())
}

#[track_caller]
fn assert_invalid<T: std::fmt::Debug>(result: Result<T, StoreError>, text: &str) {
    assert!(matches!(&result, Err(StoreError::Invalid(why)) if why.contains(text)), "{result:?}");
}

/// Catches: a read that returns a key of another key space, or a key in its stored form.
#[test]
fn each_key_space_sees_only_its_own_keys() {
    let db = open();
    let [first, second] = ["first", "second"].map(|name| db.keyspace(name).unwrap());
    let handles: [&Db; 3] = [&db, &first, &second];
    // The stored keys of key spaces are between the first two.
    let all: [&[u8]; 3] = [b"\0", b"k", b"\xff"];
    for (number, handle) in (0..).zip(handles) {
        for key in all {
            handle.put(key, vec![number; 2000]).unwrap();
        }
    }
    for (number, handle) in (0..).zip(handles).chain((0..).zip(handles)) {
        let value = vec![number; 2000];
        assert_eq!(keys(handle.range(..)), all);
        assert!(handle.range(..).rev().map(|entry| entry.unwrap().0).eq(all.into_iter().rev()));
        assert_eq!(keys(handle.prefix(b"\0")), all[..1]);
        let read_ahead = handle.iter(IterOptions { read_ahead: 4, ..IterOptions::default() });
        assert!(read_ahead.entries().all(|entry| entry.unwrap().1.value == value));
        assert!(handle.multi_get(&all).unwrap().into_iter().all(|found| found.unwrap().value == value));
        let item = handle.scan(ScanRange::prefix("k")).unwrap().next().unwrap().unwrap();
        assert_eq!((&*item.key, &*handle.value(&item, None).unwrap().value), (all[1], &*value));
        let snapshot = db.snapshot().keyspace(handle).unwrap();
        assert_eq!(snapshot.get("k", None).unwrap().unwrap().value, value);
        for order in [ScanOrder::Ascending, ScanOrder::Descending] {
            let (mut scan, mut versions) = (snapshot.scan_in(ScanRange::default(), order).unwrap(), 1);
            scan.next_within(&mut versions).unwrap();
            let step = scan.next_within(&mut versions).unwrap();
            assert!(
                matches!(&step, ScanStep::Paused(key) | ScanStep::Item(kv_lsm::ScanItem { key, .. }) if key == "k")
            );
        }
        assert_eq!((handle.get(STORED).unwrap(), snapshot.get(STORED, None).unwrap()), (None, None));
        assert!(!handle.contains_key(STORED).unwrap() && handle.multi_get(&[STORED]).unwrap() == [None]);
        // The next handles read from a table.
        db.flush().unwrap();
    }
    assert_invalid(db.delete(STORED), "reserved");
    assert_eq!((db.clear().unwrap(), first.delete_range(ScanRange::prefix("k")).unwrap()), (3, 1));
    assert_eq!(handles.map(|handle| handle.range(..).count()), [0, 2, 3]);
    assert_eq!(db.keyspaces(), ["first", "second"]);
}

#[test]
fn batches_and_transactions_span_key_spaces() {
    let world = World::new();
    let db = world.open(Options::default());
    let [users, mails] = ["users", "mails"].map(|name| db.keyspace(name).unwrap());
    let batch =
        Batch::new().put("ann", "1").put_in(&db, "count", "1").check_in(&mails, "a@b", Expect::Absent);
    users.commit(batch.clone().put_with_ttl_in(&mails, "a@b", "ann", Duration::from_secs(5))).unwrap();
    let refused = users.commit(batch.delete_in(&users, "ann"));
    assert!(matches!(&refused, Err(StoreError::Refused { key, .. }) if key == "a@b"), "{refused:?}");

    let mut runs = 0;
    db.transaction(|t| {
        runs += 1;
        let count = t.keyspace(&users)?.scan(.., 10)?.len();
        t.scan(.., 10)?;
        t.put("count", count.to_string());
        assert_eq!(t.keyspace(&users)?.keyspace(&db)?.get("count")?.unwrap().value, count.to_string());
        match runs {
            1 => users.put("bob", "2").map(drop),
            2 => users.clear(),
            // No scan covers this key, although its stored form is in the range of one.
            3 => mails.put("c@d", "").map(drop),
            _ => Ok(()),
        }
    })
    .unwrap();
    assert_eq!((runs, db.get("count").unwrap().unwrap().value), (3, "0".into()));
    world.executor.advance(Duration::from_secs(7));
    assert_eq!(keys(mails.range(..)), ["c@d"]);
}

/// Catches: keys that return when a name is used again, or after a restart.
#[test]
fn cleared_and_dropped_keys_stay_away() {
    let world = World::new();
    // The manifest is rewritten often.
    let options = || Options { manifest_rewrite_bytes_min: 1, ..Options::default() };
    let db = world.open(options());
    let [cleared, dropped] = ["cleared", "dropped"].map(|name| db.keyspace(name).unwrap());
    cleared.put("old", "1").unwrap();
    cleared.clone().clear().unwrap();
    cleared.put("new", "2").unwrap();
    dropped.clear().unwrap();
    dropped.put("old", "1").unwrap();
    assert_eq!([db.drop_keyspace("dropped").unwrap(), db.drop_keyspace("dropped").unwrap()], [true, false]);
    assert_eq!((dropped.get("old").unwrap(), dropped.first().unwrap()), (None, None));
    assert_invalid(dropped.put("new", "2"), r#"key space "dropped" was dropped"#);
    drop((db, cleared, dropped));

    let db = world.open(options());
    assert_eq!(db.keyspaces(), ["cleared"]);
    assert_eq!(keys(db.keyspace("cleared").unwrap().range(..)), ["new"]);
    assert_eq!(db.keyspace("dropped").unwrap().first().unwrap(), None);
}

#[test]
fn a_handle_of_another_database_is_refused() {
    let (db, other) = (open(), open());
    let (_ours, foreign) = (db.keyspace("name").unwrap(), other.keyspace("name").unwrap());
    assert_invalid(db.commit(Batch::new().put_in(&foreign, "k", "v")), "another database");
    assert_invalid(db.snapshot().keyspace(&foreign), "another database");
    assert_invalid(db.transaction(|t| t.keyspace(&other).map(drop)), "another database");
}

#[test]
fn keys_names_and_key_spaces_have_limits() {
    let db = open();
    let space = db.keyspace("n".repeat(255)).unwrap();
    assert_invalid(db.keyspace("n".repeat(256)), "256 bytes; 1 to 255");
    assert_invalid(db.keyspace(""), "0 bytes; 1 to 255");
    space.put(vec![0xff; 65_522], vec![1; 2000]).unwrap();
    assert_invalid(space.put(vec![0xff; 65_523], ""), "65523 bytes; 1 to 65522");
    assert_invalid(space.put("", ""), "0 bytes; 1 to 65522");
    db.flush().unwrap();
    assert_eq!(space.last().unwrap().unwrap().0.len(), 65_522);

    (1..4096).for_each(|number| drop(db.keyspace(number.to_string()).unwrap()));
    assert_invalid(db.keyspace("one more"), "at most 4096");
    space.clear().unwrap();
    db.drop_keyspace("1").unwrap();
    db.keyspace("one more").unwrap();
}

/// Catches: a key of a directory of the oldest version that vanishes, or appears in a key space.
#[test]
fn old_keys_with_the_prefix_of_key_spaces_stay_readable() {
    let db = open();
    let value =
        OpValue::Full(StoredValue::expiring(STORED, "old".into(), &Default::default(), Default::default()));
    let entry =
        db.store().log().append_next(1, 0, vec![Op::Put { key: STORED.into(), value }], None).unwrap();
    db.store().apply(&entry).unwrap();
    assert_invalid(db.keyspace("new"), "delete such keys first");
    assert!(db.contains_key(STORED).unwrap() && keys(db.range(..)) == [STORED]);
    db.delete(STORED).unwrap();
    assert_eq!(db.keyspace("new").unwrap().first().unwrap(), None);
}
