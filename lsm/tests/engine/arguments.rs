//! Types that the calls of the embedded database accept, and results that they return.

use std::borrow::Cow;
use std::sync::Arc;

use kv_lsm::{Batch, Db, Expect, Options, ScanRange, StoreError, WriteBatch, WriteOutcome};

use super::world::keys;

/// Catches: a borrowed key or value that must be `'static`.
#[test]
fn text_and_bytes_are_keys_and_values() {
    let dir = tempfile::tempdir().unwrap();
    let db = Db::open(dir.path().to_str().unwrap(), Options::default()).unwrap();
    let (owned, number) = (String::from("text"), 7u32.to_be_bytes());
    let (text, slice, cow) = (owned.as_str(), &owned.as_bytes()[1..], Cow::from(&owned[2..]));
    db.put(text, text).unwrap();
    db.put(slice, slice).unwrap();
    db.put(&cow, &cow).unwrap();
    db.put(cow.clone(), cow.clone()).unwrap();
    db.put(number, number).unwrap();
    db.put(&owned, &owned).unwrap();
    assert_eq!(
        db.range(..).map(|entry| entry.unwrap()).filter(|(key, found)| *key == found.value).count(),
        4
    );
    assert!(db.contains_key(cow).unwrap() && db.contains_key([0, 0, 0, 7]).unwrap());
    assert!(db.contains_key(&Arc::new(slice.to_vec())).unwrap() && !db.contains_key("t").unwrap());
    assert_eq!(db.get(owned).unwrap().unwrap().value, "text");
}

#[test]
fn ranges_and_prefixes_of_a_database_and_of_its_snapshot() {
    let dir = tempfile::tempdir().unwrap();
    let db = Db::open(dir.path(), Options::default()).unwrap();
    assert_eq!((db.first().unwrap(), db.last().unwrap()), (None, None));
    db.commit(Batch::new().put("a", "1").put("b", "22").put("ba", "3").put("c", "4")).unwrap();
    let snapshot = db.snapshot();
    db.commit(Batch::new().delete("a").put("d", "5")).unwrap();

    assert_eq!(keys(db.range(..)), ["b", "ba", "c", "d"]);
    assert_eq!(keys(db.range(b"b"..=b"c")), ["b", "ba", "c"]);
    assert_eq!(keys(db.range(ScanRange::prefix("b"))), keys(db.prefix("b")));
    assert_eq!([db.first(), db.last()].map(|entry| entry.unwrap().unwrap().0), ["b", "d"]);

    assert_eq!(keys(snapshot.range(..)), ["a", "b", "ba", "c"]);
    assert_eq!(keys(snapshot.prefix("b")), ["b", "ba"]);
    assert_eq!([snapshot.first(), snapshot.last()].map(|entry| entry.unwrap().unwrap().0), ["a", "c"]);
    assert_eq!(["a", "d"].map(|key| snapshot.contains_key(key).unwrap()), [true, false]);
    assert_eq!(snapshot.get_range("b", 1, 5).unwrap().unwrap().value, "2");
}

/// Catches: a refusal that `?` takes for success, or that names another key.
#[test]
fn commit_returns_a_refusal_as_an_error() {
    let dir = tempfile::tempdir().unwrap();
    let db = Db::open(dir.path(), Options::default()).unwrap();
    assert_eq!(db.commit(Batch::new()).unwrap(), 0);
    let revision = db.commit(WriteBatch::new().put("a", "1")).unwrap();
    let holds = Batch::new().check("a", Expect::Revision(revision));

    let error = db.commit(holds.clone().put("c", "1").check("b", Expect::Revision(revision))).unwrap_err();
    assert!(matches!(&error, StoreError::Refused { key, current: None } if key == "b"), "{error}");
    assert!(
        error.to_string().contains(r#"key "b" does not hold, because the key does not exist"#),
        "{error}"
    );
    let error = db.commit(Batch::new().check("a", Expect::Absent)).unwrap_err();
    assert!(matches!(error, StoreError::Refused { current, .. } if current == Some(revision)));
    assert!(!db.contains_key("c").unwrap());

    assert_eq!(db.write(holds.clone().into()).unwrap(), WriteOutcome::Nothing);
    assert_eq!(db.commit(holds).unwrap(), db.snapshot().seq());
}
