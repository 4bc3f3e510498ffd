//! Journals of changed keys.
#![expect(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

use std::collections::BTreeMap;

use kv_lsm::journal::{ChangedKeys, KeyJournal, KeysState};
use kv_lsm::{Bytes, Db, Options, ScanRange};

use super::world::World;

fn length_in(state: &KeysState, key: &Bytes) -> Option<u64> {
    state.find(key).unwrap().map(|item| item.slot.value_bytes())
}

/// Returns each changed key with the lengths of its value before and after.
fn take(journal: &KeyJournal) -> Option<Vec<(Bytes, [Option<u64>; 2])>> {
    match journal.take() {
        (ChangedKeys::Listed(keys, before), after) => {
            let lengths = |key: Bytes| (key.clone(), [&before, &after].map(|state| length_in(state, &key)));
            Some(keys.into_iter().map(lengths).collect())
        }
        (ChangedKeys::None, _) => Some(Vec::new()),
        (ChangedKeys::Unknown, _) => None,
    }
}

/// Catches: an old length that is lost with the compaction of its table; keys of a neighbouring prefix.
#[test]
fn state_before_the_changes_outlasts_a_compaction() {
    let db = World::new().open(Options::default());
    db.put("a/old", "1").unwrap();
    db.flush().unwrap();
    let journal = KeyJournal::open(db.store(), "a/".into());
    assert_eq!(take(&journal), None);
    for (key, value) in [("a/old", "22"), ("a/new", "333"), ("a/new", "4444"), ("a0", ""), ("a", "")] {
        db.put(key, value).unwrap();
    }
    db.delete("a/old").unwrap();
    db.compact_range(&ScanRange::default()).unwrap();
    assert_eq!(
        take(&journal).unwrap(),
        [("a/new".into(), [None, Some(4)]), ("a/old".into(), [Some(1), None])]
    );
    assert!(!journal.has_changes());
}

/// Catches: journals without a bound; a busy prefix that makes the others lose their keys.
#[test]
fn only_the_longest_journal_loses_its_keys() {
    let db = World::new().open(Options::default());
    let [busy, calm] = ["busy/", "calm/"].map(|prefix| KeyJournal::open(db.store(), prefix.into()));
    assert_eq!([take(&busy), take(&calm)], [None, None]);
    db.put("calm/a", "1").unwrap();
    for _ in 0..600 {
        db.delete(format!("busy/{}", "x".repeat(60_000))).unwrap();
    }
    assert_eq!([take(&busy), take(&calm)], [None, Some(vec![("calm/a".into(), [None, Some(1)])])]);
}

/// Catches: an entry that is in neither of two journals' states, or in both, because it is applied during `open` or `take`.
#[test]
fn changes_fit_together_while_another_thread_writes() {
    let dir = tempfile::tempdir().unwrap();
    let db = Db::open(dir.path(), Options { memtable_entries_max: 500, ..Options::default() }).unwrap();
    let keys = Vec::from_iter((0..3).map(|number| Bytes::from(format!("a/{number}"))));
    std::thread::scope(|threads| {
        let writer = threads.spawn(|| {
            for (length, key) in (0..2_000).zip(keys.iter().cycle()) {
                db.put(key, "x".repeat(length % 900)).unwrap();
            }
        });
        while !writer.is_finished() {
            let journal = KeyJournal::open(db.store(), "a/".into());
            let (_, first) = journal.take();
            let mut known = BTreeMap::from_iter(keys.iter().map(|key| (key.clone(), length_in(&first, key))));
            for (key, [before, after]) in (0..20).flat_map(|_| take(&journal).unwrap()) {
                assert_eq!(known.insert(key, after), Some(before));
            }
        }
    });
}
