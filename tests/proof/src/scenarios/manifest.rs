//! Scenarios of the manifest.
//!
//! The name and the comment of each function describe a bug of other systems. The function panics if the
//! engine has this bug, too.

use std::path::Path;
use std::sync::Arc;

use kv_manifest::{Edit, Identity, Manifest, ManifestError};
use kv_vfs::fault::{Fault, Rule, Times};
use kv_vfs::{FaultVfs, ManualClock, MemVfs, OpKind, Survival, Vfs};

use super::run::{Run, Steps, at_every_crash, put};
use crate::world::{dir, shared};

fn open_manifest(vfs: Arc<dyn Vfs>) -> Manifest {
    Manifest::open(vfs, Arc::new(ManualClock::default()), dir()).unwrap()
}

/// Scenario 7: `CURRENT` is renamed to switch to a new manifest, without a sync of the file or of the
/// directory.
pub fn current_names_a_manifest_that_is_not_durable() {
    let run = Run::new();
    run.write(["a", "b", "c"].map(|name| put(name, 2_000)));
    run.commit_all();
    let expected = run.contents();
    let disk = run.disk.clone();
    run.store.close().unwrap();
    let act = |_: &Run, steps: &Steps| {
        for round in 0..8 {
            let mut manifest = open_manifest(shared(&disk));
            // A rewrite that drops the history ends with another sync of the directory, which would hide a missing one.
            if round % 4 != 0 {
                manifest.keep_history();
            }
            manifest.rewrite().unwrap();
            let epoch = manifest.state().epoch;
            manifest.append("scenario", vec![Edit::Epoch(epoch + 1)]).unwrap();
            steps.done();
        }
    };
    at_every_crash(run, act, |crashed_disk, rewrites| {
        let epoch = kv_manifest::dump_manifest(crashed_disk, dir()).unwrap().state.epoch;
        // The epoch was at least 1 before the first rewrite, and each rewrite adds 1.
        assert!(epoch > rewrites, "{rewrites} acknowledged change-sets, the last one says {epoch}");
        assert!(Run::reopen(crashed_disk).contents() == expected, "keys are missing");
    });
}

/// Scenario 9: The disk becomes full in the middle of a change-set. When there is free space again, a retry
/// is appended behind the incomplete change-set.
pub fn no_room_in_the_middle_of_a_change_set_and_a_retry() {
    let disk = MemVfs::new();
    let vfs = FaultVfs::new(shared(&disk));
    kv_vfs::create_dir(&vfs, dir()).unwrap();
    let shared_vfs: Arc<dyn Vfs> = Arc::new(vfs.clone());
    let clock = Arc::new(ManualClock::default());
    let mut manifest = Manifest::create(shared_vfs, clock, dir(), Identity::default()).unwrap();
    manifest.append("first", vec![Edit::Epoch(1)]).unwrap();
    let error = Fault::ShortWrite { bytes: 20 };
    vfs.fail(Rule { op: OpKind::Write, path_contains: String::new(), nth: 1, times: Times::Once, error });
    manifest.append("second", vec![Edit::Epoch(2)]).unwrap_err();
    assert_eq!(vfs.failed(), 1);
    let retried = manifest.append("third", vec![Edit::Epoch(3)]);
    drop(manifest);
    for crashed_disk in [disk.kill_clone(), disk.crash_clone(&Survival::Synced)] {
        let epoch = open_manifest(shared(&crashed_disk)).state().epoch;
        // Only a manifest with the bug accepts the retry, and then loses it.
        assert!(retried.is_err() || epoch == 3, "the acknowledged change-set is lost: epoch {epoch}");
    }
    assert!(matches!(retried, Err(ManifestError::Poisoned { .. })), "{retried:?}");
}

/// Scenario 11: After a failed sync, the page cache has data that never reached the disk, and marks it as
/// clean. The next process reads this data, but no later sync writes it.
pub fn a_restart_after_a_failed_sync_reads_what_never_reached_the_disk() {
    let disk = MemVfs::new();
    let vfs = FaultVfs::new(shared(&disk));
    let first = Run::through(&disk, &(Arc::new(vfs.clone()) as _)).unwrap();
    first.write([put("a", 2_000)]);
    first.commit_all();
    let before = kv_manifest::dump_manifest(&disk, dir()).unwrap().change_sets.len();
    let (op, path_contains) = (OpKind::Sync, "MANIFEST".into());
    vfs.fail(Rule { op, path_contains, nth: 1, times: Times::Once, error: Fault::Eio });
    first.store.flush().unwrap_err();
    assert_eq!(vfs.failed(), 1);
    // The disk as the next process sees it, through the page cache.
    let cached = disk.kill_clone();
    let reading = kv_manifest::dump_manifest(&cached, dir()).unwrap();
    assert_eq!(reading.change_sets.len(), before + 1, "the page cache holds the change-set");
    let lost = reading.change_sets.last().unwrap();
    let second = Run::reopen(&cached);
    second.write_in_term(2, [put("b", 2_000)]);
    second.commit_all();
    let expected = second.contents();
    assert_eq!(expected.len(), 2);
    // The power loss also loses the pages that were marked as clean.
    let crashed_disk = cached.crash_clone(&Survival::Synced);
    overwrite_with_zeros(&crashed_disk, &dir().join(&reading.file), lost.offset, lost.length);
    let third = Run::open(&crashed_disk).unwrap_or_else(|error| panic!("does not open: {error}"));
    assert!(third.contents() == expected, "writes that the second process acknowledged are lost");
    log_after_a_failed_sync();
}

/// Tests the same fault in the log. Without direct I/O, recovery reads the log from the page cache, too.
fn log_after_a_failed_sync() {
    let disk = MemVfs::new();
    disk.refuse_direct();
    let vfs = FaultVfs::new(shared(&disk));
    let first = Run::through(&disk, &(Arc::new(vfs.clone()) as _)).unwrap();
    first.write([put("a", 2_000)]);
    let (op, path_contains) = (OpKind::Sync, ".seg".into());
    vfs.fail(Rule { op, path_contains, nth: 1, times: Times::Once, error: Fault::Eio });
    first.append(put("b", 2_000), Box::new(|result| drop(result.unwrap_err()))).unwrap();
    first.store.log().wait_durable().unwrap_err();
    let last_segment =
        disk.files().into_iter().rfind(|path| path.extension().is_some_and(|ext| ext == "seg"));
    // Marks the entry as clean: it can still be read, but no later sync writes it.
    disk.lose_unsynced(&last_segment.unwrap()).unwrap();
    let cached = disk.kill_clone();
    let second = Run::reopen(&cached);
    assert_eq!(second.terms(), [1, 1], "the page cache holds the entry");
    second.write_in_term(2, [put("c", 2_000)]);
    let third = Run::open(&cached.crash_clone(&Survival::Synced));
    let third = third.unwrap_or_else(|error| panic!("does not open: {error}"));
    assert_eq!(third.terms(), [1, 1, 2], "an entry that the second process has read is lost");
}

/// Overwrites a part of a file with zeros, if the file exists.
fn overwrite_with_zeros(disk: &MemVfs, path: &Path, offset: u64, length: u64) {
    let Ok(mut bytes) = disk.read_file(path) else { return };
    bytes.iter_mut().skip(offset as usize).take(length as usize).for_each(|byte| *byte = 0);
    disk.write_file(path, &bytes).unwrap();
}
