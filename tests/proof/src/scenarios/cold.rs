//! Scenarios with cold files in an object store.

use std::sync::Arc;
use std::time::Duration;

use kv_lsm::cold::{ColdDecision, home_name};
use kv_vfs::{MemVfs, ObjectFaults, ObjectService, Survival};
use parking_lot::Mutex;

use crate::cold::ColdStep::{self, Checkpoint, Read, Restart, Settle, Thin, ToggleReader, Wait};
use crate::cold::{ColdModel, ColdNode};
use crate::world::{TestProcess, shared};

const FILL: ColdStep = ColdStep::Put { keys: 0..12, seed: 1 };
const OVERWRITE: ColdStep = ColdStep::Put { keys: 0..12, seed: 2 };

/// Opens a store without a cache, which could hide a missing object.
fn open(disk: &MemVfs, process: &Arc<TestProcess<ColdModel>>) -> ColdNode {
    ColdNode::open_with(&shared(disk), process, |options| options.cold.cache_bytes = 1).unwrap()
}

/// Returns a store whose values are in cold files.
fn cold_node() -> (MemVfs, ColdNode) {
    let disk = MemVfs::new();
    let mut node = open(&disk, &TestProcess::new(ColdModel::default()));
    node.run(&[FILL, Settle]);
    assert!(node.cold_files().len() >= 3);
    (disk, node)
}

/// The object store acknowledges uploads, but keeps other bytes, or none.
pub fn a_local_file_is_removed_before_its_object_is_verified() {
    let none = ObjectFaults::default();
    for faults in [ObjectFaults { wrong_uploads: 1000, ..none }, ObjectFaults { lost_uploads: 1000, ..none }]
    {
        let mut node = open(&MemVfs::new(), &TestProcess::new(ColdModel::default()));
        node.process.objects().set_faults(1, faults);
        node.run(&[FILL, Settle, Read]);
        assert!(node.cold_files().is_empty() && node.store.cold_status().failure.is_some());
        node.process.objects().set_faults(1, none);
        node.check_nothing_is_lost_or_left();
    }
}

/// The power fails after a move.
pub fn a_stub_is_not_durable_when_its_file_is_removed() {
    let (disk, node) = cold_node();
    let crashed = open(&disk.crash_clone(&Survival::Synced), &node.process.successor());
    assert_eq!(crashed.cold_files(), node.cold_files());
    crashed.check_nothing_is_lost_or_left();
    node.store.stop();
}

/// A scan lasts longer than the deletion delay, while all its values are overwritten.
pub fn an_object_is_deleted_under_a_reader() {
    let (_, mut node) = cold_node();
    node.run(&[ToggleReader, OVERWRITE, Settle, Wait, Wait]);
    assert!(node.store.cold_status().released_objects >= 3);
    node.run(&[ToggleReader]);
    node.check_nothing_is_lost_or_left();
}

/// A checkpoint is opened long after its store has released the objects.
pub fn a_hold_is_ignored() {
    let (_, mut node) = cold_node();
    node.run(&[Checkpoint, OVERWRITE, Settle, Wait, Wait]);
    node.check_nothing_is_lost_or_left();
}

/// A copy of a stopped directory runs, and releases all objects.
pub fn a_copy_deletes_the_objects_of_its_original() {
    let (disk, mut original) = cold_node();
    original.store.stop();
    let model = original.process.known().clone();
    original.process.known().home = 2;
    let mut copy = open(&disk.crash_clone(&Survival::Everything), &original.process);
    copy.run(&[Read, OVERWRITE, Settle, Wait, Wait, Read]);
    assert!(copy.store.cold_status().counters.deleted_objects >= 3);
    copy.store.stop();
    *original.process.known() = model;
    original.run(&[Restart, Read]);
    original.check_nothing_is_lost_or_left();
}

/// A file moves while the home is listed. Its object must not count as unknown.
pub fn the_manifest_is_read_before_the_listing() {
    let (_, mut node) = cold_node();
    node.restart(|options| options.cold.age_min = Duration::MAX).unwrap();
    node.run(&[ColdStep::Put { keys: 0..6, seed: 2 }, Settle]);
    let verdicts = node.store.cold_report().unwrap();
    let local = verdicts
        .iter()
        .find(|verdict| matches!(verdict.decision, ColdDecision::TooYoung { .. }))
        .unwrap()
        .file;
    let store = Mutex::new(Some(node.store.clone()));
    node.process.observe_objects(move |operation, name| {
        let store = store.lock().take_if(|_| operation == "list" && name == home_name(0));
        store.inspect(|store| store.move_to_cold(local).unwrap());
    });
    node.store.tidy_cold().unwrap();
    assert!(node.cold_files().contains(&local));
    node.check_nothing_is_lost_or_left();
}

/// Cold files get much garbage during an outage. Only the worker for cold files may ask for them.
pub fn the_gc_thread_waits_for_the_object_store() {
    let (_, mut node) = cold_node();
    node.process.observe_objects(|_, _| {});
    node.process.objects().set_service(ObjectService::Down);
    node.run(&[Thin(0..12), Settle, Settle]);
    assert!(
        node.store.cold_report().unwrap().iter().any(|verdict| verdict.decision == ColdDecision::Collect)
    );
    assert_eq!(node.store.gc_last_error(), None);
    node.process.objects().set_service(ObjectService::Up);
    node.check_nothing_is_lost_or_left();
}
