//! Repair of an undamaged directory keeps everything.

use std::fs;
use std::time::Duration;

use kv_lsm::Db;
use kv_tools::repair::{RepairOptions, repair};

use super::fixture::*;

#[test]
fn an_undamaged_directory_is_repaired_without_changes() {
    for (collected, closed) in [(false, true), (true, true), (false, false), (true, false)] {
        let old = Fixture::make(collected, closed);
        let before = check_dir(old.path()).unwrap();
        assert!(before.problems.is_empty() && before.uncommitted == 0, "{before:?}");
        let state = old.manifest().state;
        assert_eq!(state.segments.values().any(|segment| segment.remapped), collected);
        let has_unflushed_entries = before.applied.map(|at| at.index) > state.flushed.map(|at| at.index);
        assert_eq!(has_unflushed_entries, !closed);

        let new = repaired(old.path(), RepairOptions::default());
        assert!(new.report.is_complete() && new.report.by_manifest, "{:?}", new.report);
        assert!(new.report.problems.is_empty(), "{:?}", new.report.problems);
        assert_eq!(Some(&new.report.content_hash), before.content_hash.as_ref());
        assert_eq!(new.report.applied, before.applied);
        assert_eq!(values(&new.contents), values(&old.contents));
        // The new directory has an identity of its own, so it cannot be mistaken for the old node.
        let identity = kv_manifest::dump_manifest(&kv_vfs::RealVfs, &new.path).unwrap().identity;
        assert_ne!(identity.cluster_id, state.identity.cluster_id);
        assert_ne!(identity.incarnation, state.identity.incarnation);
    }
}

#[test]
fn a_repaired_directory_can_be_repaired_again() {
    let old = Fixture::make(COLLECTED, CLOSED);
    let once = repaired(old.path(), RepairOptions::default());
    let twice = repaired(&once.path, RepairOptions::default());
    assert!(twice.report.is_complete());
    // `repaired` has written the key `after` into the first new directory.
    let mut expected = values(&once.contents);
    let after = twice.contents[&b"after"[..]].clone();
    expected.insert("after".into(), (after.revision, after.value));
    assert_eq!(values(&twice.contents), expected);
}

#[test]
fn an_existing_target_and_an_empty_source_are_refused() {
    let old = Fixture::make(!COLLECTED, CLOSED);
    let home = tempfile::tempdir().unwrap();
    let (environment, _executor) = stepped();
    // Repairs `dir` into the directory `name`.
    let error_of_repair = |dir: &std::path::Path, name: &str| {
        let into = home.path().join(name);
        repair(&environment, dir, &into, RepairOptions::default(), &|_| {}).unwrap_err().to_string()
    };
    fs::create_dir(home.path().join("there")).unwrap();
    assert!(error_of_repair(old.path(), "there").contains("there already"));
    fs::create_dir(home.path().join("half.tmp")).unwrap();
    assert!(error_of_repair(old.path(), "half").contains("half.tmp is there already"));
    fs::create_dir(home.path().join("empty")).unwrap();
    assert!(error_of_repair(&home.path().join("empty"), "new").contains("holds no data"));
    assert_eq!(fs::read_dir(home.path()).unwrap().count(), 3);
}

/// Repair does not restore expired keys, and keeps the expiry of all others.
#[test]
fn repair_keeps_the_expiry_of_keys() {
    for closed in [true, false] {
        let home = tempfile::tempdir().unwrap();
        let (environment, executor) = stepped();
        let dir = home.path().join("old");
        let db = Db::open_in(&environment, &dir, small()).unwrap();
        for (key, seconds) in [("soon", 10), ("later", 100)] {
            for length in [50, 5_000] {
                let key = format!("{key}{length}");
                db.put_with_ttl(key.as_bytes(), vec![7; length], Duration::from_secs(seconds)).unwrap();
            }
        }
        db.flush().unwrap();
        // Some keys are in tables, others only in the log. The newest log time is only in the log.
        db.put_with_ttl(b"soon", "x", Duration::from_secs(10)).unwrap();
        executor.advance(Duration::from_secs(50));
        db.put(b"stays", "x").unwrap();
        let time = db.store().log_time();
        if closed {
            db.close().unwrap();
        } else {
            executor.advance(Duration::from_secs(1)); // an idle log marks its last entries as committed
            drop(db);
        }
        let before = check_dir(&dir).unwrap();
        // The two keys `later..`, and `stays`. The others have expired.
        assert_eq!((before.keys, before.problems.len()), (3, 0));

        let new = repaired(&dir, RepairOptions::default());
        assert!(new.report.is_complete(), "{:?}", new.report);
        assert_eq!(Some(&new.report.content_hash), before.content_hash.as_ref());
        let (environment, executor) = stepped();
        // `repaired` has opened the directory at second 0 of such a clock. Log time has continued since.
        executor.advance(Duration::from_secs(40));
        let db = Db::open_in(&environment, &new.path, small()).unwrap();
        assert!(db.store().log_time() >= time);
        // Written in second 0 with 100 seconds to live. One second is added, so that no key expires early.
        assert_eq!(db.get(b"later5000").unwrap().unwrap().expires.time(), Some(101));
        executor.advance(Duration::from_secs(60));
        assert_eq!(db.multi_get(&["later50", "later5000"]).unwrap(), [None, None]);
        assert!(db.get(b"stays").unwrap().is_some());
        db.close().unwrap();
    }
}
