//! The list of changes over a close and an open, with crashes and I/O errors.
#![expect(clippy::unwrap_used, reason = "test helpers may panic")]

use std::sync::Arc;

use kv_lsm::{Batch, Db, Environment, Expect, Options, StoreError};
use kv_vfs::fault::{Fault, Rule, Times};
use kv_vfs::{FaultVfs, OpKind, Survival};

use super::world::{DIR, World};

fn options() -> Options {
    Options { change_list_bytes: 1 << 20, ..Options::default() }
}

/// Returns the revisions of the changes that it has made.
fn write(db: &Db) -> Vec<u64> {
    let first = db.put("a", vec![7; 5_000]).unwrap();
    db.commit(Batch::new().check("a", Expect::Absent).put("refused", "")).unwrap_err();
    vec![first, db.delete("a").unwrap(), db.put("b", "").unwrap()]
}

/// Checks that the list has exactly the changes after its start. Returns true if these are all.
fn has_all(world: &World, written: &[u64]) -> bool {
    let (db, mut listed) = (world.open(options()), Vec::new());
    let start = match db.store().visit_changes(0, |_| false) {
        Err(StoreError::Compacted { oldest, .. }) => oldest,
        other => other.map(|()| 0).unwrap(),
    };
    let add = |change: &kv_lsm::StoredChange| {
        listed.push(change.revision);
        true
    };
    db.store().visit_changes(start, add).unwrap();
    assert_eq!(listed, written.iter().copied().filter(|revision| *revision > start).collect::<Vec<_>>());
    listed == written
}

/// Catches: a file of changes that is used although it is torn or outdated.
#[test]
fn crash_at_any_step_of_close_and_open_causes_at_worst_a_gap() {
    let mut gaps = 0;
    for steps in 1.. {
        let world = World::new();
        let db = world.open(options());
        let mut written = write(&db);
        world.disk.stop_after(steps);
        let reopened = db.close().and_then(|()| Db::open_in(&world.environment(), DIR, options()));
        for survival in [Survival::Synced, Survival::Everything, Survival::Torn { sector: 512, seed: steps }]
        {
            gaps += u32::from(!has_all(&world.crashed(&survival), &written));
        }
        if let Ok(db) =
            reopened.map_err(drop).and_then(|db| if world.disk.is_off() { Err(()) } else { Ok(db) })
        {
            world.disk.stop_after(u64::MAX);
            written.extend(write(&db));
            db.close().unwrap();
            return assert!(has_all(&world, &written) && gaps > 0);
        }
    }
}

#[test]
fn failure_of_the_file_causes_only_a_gap() {
    for op in [OpKind::Create, OpKind::Write, OpKind::Open, OpKind::Read] {
        let world = World::new();
        let vfs = FaultVfs::new(Arc::new(world.disk.clone()));
        vfs.fail(Rule { op, path_contains: "CHANGES".into(), nth: 0, times: Times::Once, error: Fault::Eio });
        let open = || {
            Db::open_in(&Environment { vfs: Arc::new(vfs.clone()), ..world.environment() }, DIR, options())
        };
        let db = open().unwrap();
        let written = write(&db);
        db.close().unwrap();
        open().unwrap().close().unwrap();
        assert!(vfs.failed() == 1 && !has_all(&world, &written), "{op:?}");
    }
}
