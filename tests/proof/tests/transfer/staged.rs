//! Staged runs together with reads, GC, compactions, backups and repairs.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use kv_lsm::{ScanRange, StoreError};
use kv_manifest::names::{self, FileName};
use kv_proof::leader::SoleVoter;
use kv_proof::node::contents;
use kv_proof::world::{TestProcess, dir, options, shared};
use kv_tools::repair::{RepairOptions, repair};
use kv_tools::repair::{RestoreOptions, restore_copy};
use kv_vfs::{MemVfs, Survival, Vfs};
use parking_lot::Mutex;

use super::{Member, assert_intact, has_staged, values_in};

/// Returns a leader, and a member that has staged the 40 values that it has missed.
fn leader_and_receiver() -> (Member, Member) {
    let leader = Member::with_keys(20);
    let receiver = leader.copy();
    leader.put(10..50, 1);
    receiver.stage(&leader);
    (leader, receiver)
}

#[test]
fn reads_see_no_staged_value() {
    let (_, receiver) = leader_and_receiver();
    let expected = Member::with_keys(20).contents();
    assert!(receiver.contents() == expected && receiver.copy().contents() == expected);
    receiver.settle().unwrap();
    assert!(receiver.contents() == expected && has_staged(&receiver.store.state()));
    assert_intact(&receiver.disk.kill_clone());
}

/// Catches: GC that drops staged values; staged values that stay although the sender has deleted them.
#[test]
fn gc_moves_the_staged_values_that_the_sender_still_has() {
    let (leader, receiver) = leader_and_receiver();
    (10..50).step_by(2).for_each(|n| leader.delete(n..n + 1));
    drop(receiver.survey(&leader));
    let moved: u64 = receiver.store.gc_run().unwrap().iter().map(|run| run.done.values).sum();
    assert!(moved >= 20, "{moved} values were moved");
    assert_eq!(receiver.copy().catch_up(&leader), 0);
}

/// Catches: a batch whose files a crash loses, or whose values nothing points to.
#[test]
fn a_power_loss_during_the_fill_keeps_all_complete_batches() {
    let (leader, new) = (Member::with_keys(40), Member::empty());
    let images = Arc::new(Mutex::new(Vec::new()));
    let taken = images.clone();
    new.disk.before_each(move |next| {
        let survivals = [Survival::Synced, Survival::NamesLost { seed: next.number() }, Survival::Everything];
        taken.lock().extend(survivals.map(|survival| next.crash_clone(&survival)));
    });
    new.stage(&leader);
    new.disk.unwatch();
    let mut sent = Vec::new();
    for image in std::mem::take(&mut *images.lock()) {
        assert_intact(&image);
        let restarted = Member::on(image.kill_clone());
        let state = restarted.store.state();
        let staged: u64 = kv_lsm::gc::file_usage(&state).iter().map(|file| file.live_values).sum();
        let recorded = kv_manifest::dump_manifest(&image, dir()).unwrap().state;
        let value_segments =
            recorded.segments.values().filter(|found| found.kind == kv_manifest::SegmentKind::Values);
        assert_eq!(value_segments.count(), recorded.tables.len(), "each batch has a segment and a run");
        sent.push(restarted.catch_up(&leader));
        assert_eq!(sent.last(), Some(&(40 - staged)));
    }
    assert!(sent[0] == 40 && sent.iter().any(|values| (1..=8).contains(values)), "{sent:?}");
}

/// Catches: a compaction that replaces the tables whose pointers the pass has copied, so that no round ever ends.
#[test]
fn compactions_wait_for_the_last_pass() {
    let (leader, receiver) = leader_and_receiver();
    receiver.put(0..5, 2);
    let mut round = receiver.survey(&leader);
    round.send(u64::MAX).unwrap();
    let staged = round.adopt(|| receiver.process.advance(Duration::from_secs(2))).unwrap();
    receiver.store.gc_run().unwrap();
    staged.install(&receiver.store).unwrap();
    receiver.assert_equals(&leader);
}

#[test]
fn a_pass_fails_if_the_receiver_has_applied_entries_and_replaced_its_tables() {
    let (leader, receiver) = leader_and_receiver();
    let meanwhile = || {
        receiver.put(0..20, 2);
        receiver.store.compact_range(&ScanRange::default()).unwrap();
    };
    assert!(matches!(receiver.survey(&leader).adopt(meanwhile), Err(StoreError::Cancelled(_))));
    assert_eq!(receiver.catch_up(&leader), 10);
}

#[test]
fn runs_are_dropped_once_the_log_has_brought_the_same_entries() {
    let (leader, receiver) = leader_and_receiver();
    receiver.put(10..50, 1);
    receiver.settle().unwrap();
    receiver.process.advance(Duration::from_secs(2));
    receiver.assert_equals(&leader);
    leader.settle().unwrap();
    assert_eq!(receiver.store.live_bytes(), leader.store.live_bytes());
}

#[test]
fn the_values_of_a_damaged_run_are_sent_again() {
    for is_footer in [false, true] {
        let (leader, receiver) = leader_and_receiver();
        let run = receiver.store.state().tables.into_values().find(|table| table.is_staged()).unwrap();
        let disk = receiver.disk.kill_clone();
        disk.corrupt(&dir().join(names::table_name(run.id)), if is_footer { run.bytes - 1 } else { 70 }, 1)
            .unwrap();
        assert!((1..=8).contains(&Member::on(disk).catch_up(&leader)), "footer: {is_footer}");
    }
}

/// Catches: a repair that takes a staged run for a table, and so mixes two states.
#[test]
fn a_repair_ignores_the_runs() {
    let (_, receiver) = leader_and_receiver();
    receiver.settle().unwrap();
    let (expected, into) = (receiver.contents(), Path::new("/above/repaired"));
    for has_manifest in [true, false] {
        let disk = receiver.disk.kill_clone();
        let is_manifest = |name: &String| matches!(names::parse(name), Some(FileName::Manifest(_)));
        let files = disk.list(dir()).unwrap().into_iter().map(|file| file.name);
        files
            .filter(|name| !has_manifest && is_manifest(name))
            .for_each(|name| disk.remove(&dir().join(name)).unwrap());
        let (vfs, process) = (shared(&disk), TestProcess::new(()));
        let settings = RepairOptions { store: options(), ..RepairOptions::default() };
        repair(&process.environment(&vfs), dir(), into, settings, &|_| {}).unwrap();
        let repaired = SoleVoter::open(process, &vfs, into, options()).unwrap();
        assert!(contents(&repaired.store).unwrap() == expected, "with a manifest: {has_manifest}");
    }
}

/// Catches: a restored node that adopts staged values of the cluster that it has left.
#[test]
fn a_backup_is_intact_and_its_restore_has_no_runs() {
    let (leader, receiver) = leader_and_receiver();
    let (backup, disk) = (receiver.store.export_files().unwrap(), MemVfs::new());
    kv_vfs::create_dir(&disk, dir()).unwrap();
    for file in backup.files_after("", usize::MAX) {
        let bytes = backup.read(&file.name, 0, file.bytes as u32).unwrap();
        disk.write_file(&dir().join(&file.name), &bytes).unwrap();
    }
    assert_intact(&disk);
    let settings = RestoreOptions {
        node_id: 1,
        last_entry: backup.last(),
        store: options(),
        ..RestoreOptions::default()
    };
    restore_copy(&TestProcess::new(()).environment(&shared(&disk)), dir(), settings).unwrap();
    let restored = Member::on(disk);
    let mut found = restored.contents();
    found.retain(|key, _| !key.starts_with(kv_lsm::key::RESERVED_PREFIX));
    assert!(found.keys().eq(receiver.contents().keys()), "{:?}", found.keys());
    assert!(found == receiver.contents());
    assert!(!has_staged(&restored.store.state()));
    assert_eq!(values_in(restored.survey(&leader).totals().lacking_bytes), 40);
}
