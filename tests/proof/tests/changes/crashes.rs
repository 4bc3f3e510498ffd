//! Crashes, failures and damage give the right changes, or a hole.

use std::sync::Arc;

use kv_lsm::{Batch, Db, Expect, Options, ScanRange};
use kv_proof::world::{TestProcess, dir, shared};
use kv_tools::offline;
use kv_vfs::fault::{Fault, Rule, Times};
use kv_vfs::{FaultVfs, MemVfs, OpKind, Survival, Vfs};
use parking_lot::Mutex;

use super::{ReadChanges, files, open, options, put, put_and_flush};

/// Checks that the changes are the keys of a database in which each write has a key of its own.
#[track_caller]
fn assert_has_all(db: &Db) {
    let items = db.store().scan(ScanRange::default()).unwrap().map(Result::unwrap);
    let mut written: Vec<_> =
        items.map(|item| (item.revision, String::from_utf8(item.key.to_vec()).unwrap())).collect();
    written.sort();
    assert_eq!(ReadChanges::of(db.store()).compare(&written), 0, "holes");
}

/// Catches: a flush ahead of its changes, also in recovery; a file or its name that is not synced.
#[test]
fn no_crash_loses_a_change() {
    // A file takes two blocks.
    let small =
        |memtable_entries_max| Options { memtable_entries_max, change_log_bytes: 128 << 10, ..options() };
    let disk = MemVfs::new();
    let crashed = Arc::new(Mutex::new(Vec::new()));
    let images = crashed.clone();
    disk.before_each(move |pending| {
        let torn = Survival::Torn { sector: 512, seed: pending.number() };
        if pending.op().kind.mutates() {
            images.lock().extend([
                pending.crash_clone(&Survival::Synced),
                pending.crash_clone(&torn),
                pending.kill_clone(),
            ]);
        }
    });
    for round in 0..2 {
        let (db, process) = open(&disk, small(4));
        for number in 0..10 {
            put(&db, &format!("{round}/{number}"));
            db.commit(Batch::new().check("0/0", Expect::Absent).put("refused", "")).unwrap_err();
            process.run_until_idle();
        }
    }
    disk.unwatch();
    for image in std::mem::take(&mut *crashed.lock()) {
        // With shorter memtables, recovery flushes.
        let (db, _) = open(&image, Options { memtables_waiting_max: 1, ..small(1) });
        assert_has_all(&db);
        put_and_flush(&db, "later");
        assert_has_all(&open(&image.crash_clone(&Survival::Synced), small(4)).0);
    }
    assert!(files(&disk).len() >= 2);
}

/// Catches: the changes of a later state, whose files have stayed when an older copy was put back.
#[test]
fn changes_of_another_history_are_not_served() {
    let disk = MemVfs::new();
    let (db, _) = open(&disk, options());
    put_and_flush(&db, "common");
    let older = disk.crash_clone(&Survival::Synced);
    put_and_flush(&db, "in the same file");
    db.close().unwrap();
    put_and_flush(&open(&disk, options()).0, "in the next file");
    let stranger = MemVfs::new();
    let (db, _) = open(&stranger, options());
    let written = [put_and_flush(&db, "stranger")];
    db.close().unwrap();
    for path in files(&disk) {
        for target in [&older, &stranger] {
            target.write_file(&path, &disk.read_file(&path).unwrap()).unwrap();
        }
    }
    assert_eq!(ReadChanges::of(open(&stranger, options()).0.store()).compare(&written), 1);
    for round in 0..3 {
        let (db, _) = open(&older, options());
        put_and_flush(&db, &format!("other {round}"));
        assert_has_all(&db);
    }
}

#[test]
fn flipped_byte_costs_only_its_block() {
    let disk = MemVfs::new();
    let (db, process) = open(&disk, options());
    let written = ["a", "b", "c"].map(|key| put_and_flush(&db, key));
    let path = &files(&disk)[0];
    let used_bytes = 52 + 28 + 1;
    for offset in (0..3).flat_map(|block| block * 4096..=block * 4096 + used_bytes) {
        disk.corrupt(path, offset, 1).unwrap();
        // Frees the cache.
        process.skip(options().idle_after);
        let read = ReadChanges::of(db.store());
        let lost = usize::from(offset % 4096 < used_bytes);
        assert_eq!((read.changes.len(), read.compare(&written)), (3 - lost, lost), "offset {offset}");
        disk.corrupt(path, offset, 1).unwrap();
    }
    db.close().unwrap();
    let notes = || {
        let report = offline::check(&shared(&disk), dir(), &|_| {}).unwrap();
        assert_eq!(report.problems, []);
        report.notes.iter().filter(|note| note.starts_with("CHANGES-")).count()
    };
    assert_eq!(notes(), 0);
    disk.corrupt(path, 4096, 1).unwrap();
    assert_eq!(notes(), 1);
    assert_eq!(ReadChanges::of(open(&disk, options()).0.store()).compare(&written), 1);
}

/// Catches: a read error that keeps a reader from the other blocks and nodes; a start that deletes the whole file for it.
#[test]
fn bad_sector_costs_only_its_block() {
    let disk = MemVfs::new();
    let faulty = FaultVfs::new(shared(&disk));
    let vfs: Arc<dyn Vfs> = Arc::new(faulty.clone());
    let start = || Db::open_in(&TestProcess::new(()).environment(&vfs), dir(), options()).unwrap();
    // The read of the whole file fails, and then that of its first block.
    let fail_first_sector = || {
        for nth in [1, 2] {
            let path_contains = "CHANGES-".into();
            faulty.fail(Rule { op: OpKind::Read, path_contains, nth, times: Times::Once, error: Fault::Eio });
        }
    };
    let db = start();
    let written = ["a", "b", "c"].map(|key| put_and_flush(&db, key));
    fail_first_sector();
    let read = ReadChanges::of(db.store());
    assert_eq!((read.changes.len(), read.compare(&written)), (2, 1));
    db.close().unwrap();
    fail_first_sector();
    assert_eq!(ReadChanges::of(start().store()).compare(&written), 0);
}

#[test]
fn failed_append_leaves_a_hole_and_a_failed_sync_stops_the_store() {
    let faults = [
        (OpKind::Create, Fault::Enospc),
        (OpKind::Write, Fault::Enospc),
        (OpKind::Write, Fault::Eio),
        (OpKind::Sync, Fault::Eio),
    ];
    for (op, error) in faults {
        let disk = MemVfs::new();
        let faulty = FaultVfs::new(shared(&disk));
        faulty.fail(Rule { op, path_contains: "CHANGES-".into(), nth: 0, times: Times::Once, error });
        let vfs: Arc<dyn Vfs> = Arc::new(faulty);
        let db = Db::open_in(&TestProcess::new(()).environment(&vfs), dir(), options()).unwrap();
        let first = put(&db, "a");
        if op == OpKind::Sync {
            db.store().flush().unwrap_err();
            assert_has_all(&open(&disk.kill_clone(), options()).0);
            continue;
        }
        db.store().flush().unwrap();
        let second = put_and_flush(&db, "b");
        let read = ReadChanges::of(db.store());
        assert_eq!((read.changes.len(), read.compare(&[first, second])), (1, 1), "{op:?}");
        assert_eq!(kv_lsm::changes::log_stats(db.store()).failed_appends, 1);
    }
}
