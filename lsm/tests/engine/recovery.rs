//! Starts that replay more of the log than one memtable takes.
#![expect(clippy::unwrap_used, reason = "test helpers may panic")]

use std::sync::Arc;

use kv_lsm::{Db, Options};
use kv_vfs::Survival;
use parking_lot::Mutex;

use super::world::World;

const MEMTABLE_ENTRIES: usize = 10;

fn small() -> Options {
    Options { memtable_entries_max: MEMTABLE_ENTRIES as u64, memtables_waiting_max: 2, ..Options::default() }
}

/// Returns keys that are not in order. Every seventh write is an addition, which must find the versions before it.
fn write(number: usize) -> (String, bool) {
    let is_addition = number % 7 == 6;
    (((number - usize::from(is_addition)) * 37 % 101).to_string(), is_addition)
}

/// Returns a disk on which all writes are only in the log.
fn crashed_after(writes: usize) -> World {
    let world = World::new();
    let db = world.open(Options::default());
    for (key, is_addition) in (0..writes).map(write) {
        if is_addition {
            assert_eq!(db.add(key, 2).unwrap(), 42);
        } else {
            db.put(key, "40").unwrap();
        }
    }
    world.crashed(&Survival::Synced)
}

fn assert_complete(db: &Db, writes: usize) {
    let mut expected = std::collections::BTreeMap::new();
    for (key, is_addition) in (0..writes).map(write) {
        expected.insert(key.into_bytes(), if is_addition { "42" } else { "40" });
    }
    let found: Vec<_> = db.range(..).map(Result::unwrap).map(|(key, found)| (key, found.value)).collect();
    assert_eq!(
        found,
        expected.into_iter().map(|(key, value)| (key.into(), value.into())).collect::<Vec<_>>()
    );
}

/// Catches: a start that waits for flushes without need; more memtables than a running store may have.
#[test]
fn start_flushes_only_the_memtables_beyond_those_that_may_wait() {
    for (writes, flushed) in [(3 * MEMTABLE_ENTRIES, 0), (3 * MEMTABLE_ENTRIES + 1, 1), (100, 7)] {
        let world = crashed_after(writes);
        let db = world.open(small());
        assert_eq!(
            (db.tables().len(), db.stats().unwrap().memtables_waiting),
            (flushed, 2),
            "{writes} writes"
        );
        assert_complete(&db, writes);
        world.executor.run_until_idle();
        assert_eq!(db.stats().unwrap().memtables_waiting, 0);
        assert_complete(&db, writes);
    }
}

/// Catches: a replay position that passes memtables which are not flushed yet.
#[test]
fn power_loss_during_such_a_start_and_its_flushes_loses_nothing() {
    const WRITES: usize = 55;
    let (world, disks) = (crashed_after(WRITES), Arc::new(Mutex::new(Vec::new())));
    let kept = disks.clone();
    world.disk.before_each(move |pending| {
        let seed = pending.number();
        let survivals = [Survival::Synced, Survival::Everything, Survival::Subset { seed }];
        kept.lock().extend(survivals.map(|survival| pending.crash_clone(&survival)));
    });
    let db = world.open(small());
    world.executor.run_until_idle();
    world.disk.unwatch();
    assert_eq!(db.stats().unwrap().memtables_waiting, 0);
    let disks = std::mem::take(&mut *disks.lock());
    assert!(disks.len() > 60, "{} crashes", disks.len());
    for disk in disks {
        assert_complete(&World::on(disk).open(small()), WRITES);
    }
}
