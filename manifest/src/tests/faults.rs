//! Tests with file system calls that fail once or always, without a crash.

use std::sync::Arc;

use kv_vfs::fault::{Fault, Rule, Times};
use kv_vfs::{FaultVfs, MemVfs, OpKind, Survival, Vfs};

use super::make::*;
use super::script::run;
use crate::{Edit, Manifest, ManifestError};

const KINDS: [OpKind; 12] = [
    OpKind::Create,
    OpKind::Open,
    OpKind::Read,
    OpKind::Write,
    OpKind::Sync,
    OpKind::SetLen,
    OpKind::Len,
    OpKind::Rename,
    OpKind::Remove,
    OpKind::List,
    OpKind::Stat,
    OpKind::SyncDir,
];

fn faulty(disk: &MemVfs) -> FaultVfs {
    FaultVfs::new(Arc::new(disk.clone()))
}

fn rule(op: OpKind, nth: u64, times: Times, error: Fault) -> Rule {
    Rule { op, path_contains: String::new(), nth, times, error }
}

/// Any call may fail in any way. The caller gets the error, and nothing more is written. All acknowledged
/// change-sets exist when the manifest is opened again, with or without a power loss before.
#[test]
fn no_failed_call_loses_acknowledged_change_sets() {
    let mut failures = 0;
    for op in KINDS {
        for error in [Fault::Eio, Fault::Enospc, Fault::ShortWrite { bytes: 100 }] {
            for times in [Times::Once, Times::Forever] {
                for nth in 1.. {
                    let disk = empty();
                    let vfs = faulty(&disk);
                    vfs.fail(rule(op, nth, times, error));
                    let run = run(&(Arc::new(vfs.clone()) as Arc<dyn Vfs>));
                    if vfs.failed() == 0 {
                        break;
                    }
                    failures += 1;
                    let context = format!("{op:?} {nth} {times:?} {error:?}");
                    // A failed removal of the old manifest is not an error: a later open removes the file.
                    assert!(run.error.is_some() || op == OpKind::Remove, "{context}");
                    let survivors = [
                        disk.crash_clone(&Survival::Synced),
                        disk.crash_clone(&Survival::Subset { seed: nth }),
                        disk.crash_clone(&Survival::NamesLost { seed: nth }),
                        disk,
                    ];
                    for survivor in survivors {
                        match open(&survivor) {
                            Ok(manifest) => assert!(run.allows(manifest.state()), "{context}"),
                            Err(ManifestError::Missing { .. }) if run.acknowledged.is_none() => {}
                            Err(e) => panic!("{context}: {e}"),
                        }
                    }
                }
            }
        }
    }
    assert!(failures > 500, "{failures}");
}

/// Scenario 10 in `docs/dev/testing.md`: a failed sync is not repeated, and no later change-set is acknowledged.
#[test]
fn a_failed_sync_poisons_the_manifest() {
    let disk = empty();
    let vfs = faulty(&disk);
    let mut manifest = Manifest::create(Arc::new(vfs.clone()), clock(), dir(), identity()).unwrap();
    let before = manifest.state().clone();
    vfs.fail(rule(OpKind::Sync, 1, Times::Once, Fault::Eio));
    let failed = manifest.append("flush", vec![Edit::Epoch(1)]);
    assert!(matches!(failed, Err(ManifestError::Io(_))));
    let (syncs, operations) = (vfs.count(OpKind::Sync), disk.operations());
    for _ in 0..3 {
        let again = manifest.append("flush", vec![Edit::Epoch(1)]);
        assert!(matches!(again, Err(ManifestError::Poisoned { .. })));
    }
    assert_eq!((vfs.count(OpKind::Sync), disk.operations()), (syncs, operations));
    assert_eq!(manifest.state(), &before);
}

/// Scenario 9 in `docs/dev/testing.md`: the disk becomes full in the middle of a change-set, and later has free
/// space again.
#[test]
fn nothing_is_written_after_half_a_change_set() {
    let disk = empty();
    let vfs = faulty(&disk);
    let mut manifest = Manifest::create(Arc::new(vfs.clone()), clock(), dir(), identity()).unwrap();
    vfs.fail(rule(OpKind::Write, 1, Times::Once, Fault::ShortWrite { bytes: 20 }));
    manifest.append("flush", vec![Edit::Epoch(1)]).unwrap_err();
    assert!(matches!(manifest.append("flush", vec![]), Err(ManifestError::Poisoned { .. })));

    let mut manifest = open(&disk).unwrap();
    assert_eq!(manifest.torn_tail().map(|torn| torn.bytes), Some(20));
    let half = manifest.file_name();
    assert_eq!(manifest.append("flush", vec![Edit::Epoch(1)]).unwrap(), 2);
    assert_ne!(manifest.file_name(), half, "the append must go to a new file");
    assert_eq!(open(&disk.crash_clone(&Survival::Synced)).unwrap().state().epoch, 1);
}

/// Scenario 11 in `docs/dev/testing.md`: after a failed sync, a change-set exists in the page cache, but no later
/// sync writes it to the disk. The next process may use the change-set, but must write it to a new file.
#[test]
fn a_change_set_that_only_the_page_cache_holds_is_written_again() {
    let disk = empty();
    let vfs = faulty(&disk);
    let mut manifest = Manifest::create(Arc::new(vfs.clone()), clock(), dir(), identity()).unwrap();
    let lost_at = bytes_of(&disk, &manifest_path(&disk)).len();
    vfs.fail(rule(OpKind::Sync, 1, Times::Once, Fault::Eio));
    manifest.append("open", vec![Edit::Epoch(1)]).unwrap_err();
    let first = manifest_path(&disk);

    let mut manifest = open(&disk).unwrap();
    assert_eq!(manifest.state().epoch, 1, "the page cache has it");
    manifest.append("open", vec![Edit::Epoch(2)]).unwrap();
    // The disk never had this change-set, so damage at its offset in the first file must not matter.
    if disk.exists(&first).unwrap() {
        disk.corrupt(&first, lost_at as u64, 0xff).unwrap();
    }
    let found = disk.crash_clone(&Survival::Synced);
    assert_eq!(open(&found).unwrap().state().epoch, 2);
}

/// After a failed sync, the page may leave the cache between the replay and the copy to the new file.
#[test]
fn a_change_set_that_goes_missing_before_it_is_copied_is_noticed() {
    let disk = empty();
    let mut manifest = create(&disk);
    let frame_at = bytes_of(&disk, &manifest_path(&disk)).len() as u64;
    manifest.append("open", vec![Edit::Epoch(1)]).unwrap();
    let current = bytes_of(&disk, &dir().join("CURRENT"));

    let mut manifest = open(&disk).unwrap();
    disk.corrupt(&manifest_path(&disk), frame_at, 0xff).unwrap();
    let refused = manifest.append("open", vec![Edit::Epoch(2)]);
    assert!(matches!(refused, Err(ManifestError::Corruption { .. })), "{refused:?}");
    assert!(matches!(manifest.make_durable(), Err(ManifestError::Poisoned { .. })));
    assert_eq!(bytes_of(&disk, &dir().join("CURRENT")), current, "CURRENT must not name the copy");
}

/// Guards against starts on a full disk that each leave another manifest file.
#[test]
fn a_rewrite_without_disk_space_leaves_no_file() {
    let disk = empty();
    let mut manifest = Manifest::create(Arc::new(disk.clone()), clock(), dir(), identity()).unwrap();
    let files = disk.files();
    disk.set_space(0);
    manifest.rewrite().unwrap_err();
    assert_eq!(disk.files(), files);
}
