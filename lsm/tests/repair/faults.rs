//! Repair with I/O errors and with power loss.

use std::path::Path;
use std::sync::Arc;

use kv_lsm::{Db, Environment, StoreError};
use kv_testkit::damage::listing;
use kv_tools::offline::{CheckReport, check};
use kv_tools::repair::{RepairOptions, RepairReport, repair};
use kv_vfs::fault::{Fault, Rule, Times};
use kv_vfs::mem::Survival;
use kv_vfs::{FaultVfs, ManualClock, MemVfs, OpKind, RealVfs, SteppedExecutor, Vfs};
use parking_lot::Mutex;

use super::fixture::{CLOSED, COLLECTED, Fixture, small};

fn old_dir() -> &'static Path {
    Path::new("/above/old")
}

fn new_dir() -> &'static Path {
    Path::new("/above/new")
}

fn environment(vfs: &Arc<dyn Vfs>) -> Environment {
    let clock = Arc::new(ManualClock::default());
    Environment { vfs: vfs.clone(), clock: clock.clone(), executor: Arc::new(SteppedExecutor::new(clock)) }
}

fn shared(disk: &MemVfs) -> Arc<dyn Vfs> {
    Arc::new(disk.clone())
}

fn check_dir(disk: &MemVfs, dir: &Path) -> CheckReport {
    check(&shared(disk), dir, &|_| {}).unwrap()
}

/// Returns a disk with a data directory. Some values are in tables, others only in the log.
fn filled() -> MemVfs {
    let disk = MemVfs::new();
    let db = Db::open_in(&environment(&shared(&disk)), old_dir(), small()).unwrap();
    for n in 0..24u8 {
        if n == 16 {
            db.flush().unwrap();
        }
        let value: Vec<u8> = (0..2_000u32).map(|m| (m * m / 7) as u8 ^ n).collect();
        db.put(&[b'k', n % 20], value).unwrap();
    }
    db.close().unwrap();
    disk
}

fn repaired(vfs: &Arc<dyn Vfs>) -> Result<RepairReport, StoreError> {
    let options = RepairOptions { store: small(), ..RepairOptions::default() };
    repair(&environment(vfs), old_dir(), new_dir(), options, &|_| {})
}

/// Checks that the new directory is intact. It must contain everything, unless there is a report that names a
/// loss. After a power loss or an error, there is no report.
fn assert_repaired(disk: &MemVfs, report: Option<&RepairReport>, expected: &CheckReport) {
    let found = check_dir(disk, new_dir());
    assert!(found.problems.is_empty(), "{found:?}");
    let has_everything = found.content_hash == expected.content_hash;
    match report {
        Some(report) => {
            assert!(has_everything || !report.is_complete(), "a loss is not reported: {report:?}")
        }
        None => assert!(has_everything, "the contents differ"),
    }
}

#[test]
fn a_power_loss_leaves_no_directory_or_a_complete_one() {
    let disk = filled();
    let expected = check_dir(&disk, old_dir());
    // Simulates a power loss before each disk operation, in four ways.
    let crashed = Arc::new(Mutex::new(Vec::new()));
    let hook_crashed = crashed.clone();
    disk.before_each(move |pending| {
        let seed = pending.number();
        let survivals = [
            Survival::Synced,
            Survival::Torn { sector: 512, seed },
            Survival::Subset { seed },
            Survival::NamesLost { seed },
        ];
        hook_crashed.lock().extend(survivals.map(|survival| pending.crash_clone(&survival)));
    });
    assert!(repaired(&shared(&disk)).unwrap().is_complete());
    disk.unwatch();
    let mut crashed = std::mem::take(&mut *crashed.lock());
    assert!(crashed.len() > 40, "{}", crashed.len());
    let last = disk.crash_clone(&Survival::Synced);
    assert!(last.exists(new_dir()).unwrap(), "a successful repair is durable");
    crashed.push(last);
    for disk in crashed {
        if disk.exists(new_dir()).unwrap() {
            assert_repaired(&disk, None, &expected);
        }
        assert_eq!(check_dir(&disk, old_dir()), expected, "the old directory");
    }
}

/// Catches: a working directory that stays, so that the next repair is refused.
#[test]
fn a_failed_repair_leaves_nothing_behind() {
    let old = Fixture::make(!COLLECTED, CLOSED);
    for (op, name) in [(OpKind::Create, "MANIFEST"), (OpKind::Write, ".sst"), (OpKind::Rename, "new.tmp")] {
        let (home, vfs) = (tempfile::tempdir().unwrap(), FaultVfs::new(Arc::new(RealVfs)));
        vfs.fail(Rule { op, path_contains: name.into(), nth: 1, times: Times::Once, error: Fault::Eio });
        let (environment, into) = (environment(&(Arc::new(vfs) as _)), home.path().join("new"));
        repair(&environment, old.path(), &into, RepairOptions::default(), &|_| {}).unwrap_err();
        assert_eq!(listing(home.path()), [], "{op:?}");
    }
}

#[test]
fn an_io_error_fails_the_repair_or_is_reported_as_a_loss() {
    let expected = check_dir(&filled(), old_dir());
    let kinds = [
        OpKind::Create,
        OpKind::Open,
        OpKind::Read,
        OpKind::Write,
        OpKind::Sync,
        OpKind::Len,
        OpKind::Rename,
        OpKind::Remove,
        OpKind::CreateDir,
        OpKind::List,
        OpKind::Stat,
        OpKind::SyncDir,
    ];
    let counting = FaultVfs::new(shared(&filled()));
    repaired(&(Arc::new(counting.clone()) as _)).unwrap();
    let (mut failed, mut tried) = (0, 0);
    for op in kinds {
        let count = counting.count(op);
        for nth in (1..=count).step_by((count / 25).max(1) as usize) {
            for (error, times) in [(Fault::Eio, Times::Once), (Fault::Enospc, Times::Forever)] {
                let disk = filled();
                let vfs = FaultVfs::new(shared(&disk));
                vfs.fail(Rule { op, path_contains: String::new(), nth, times, error });
                let result = repaired(&(Arc::new(vfs.clone()) as _));
                tried += 1;
                failed += u64::from(result.is_err());
                // After an error, the new directory can exist, but its name may not be durable.
                if disk.exists(new_dir()).unwrap() {
                    assert_repaired(&disk, result.as_ref().ok(), &expected);
                } else {
                    assert!(result.is_err(), "{op:?} {nth}: the new directory is missing");
                }
                assert_eq!(check_dir(&disk, old_dir()), expected, "the old directory, {op:?} {nth}");
            }
        }
    }
    assert!(failed > 100 && failed < tried, "{failed} of {tried}");
}
