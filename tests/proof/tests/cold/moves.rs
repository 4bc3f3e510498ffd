//! Moves and checkpoints while the object store fails in part.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use kv_proof::cold::ColdNode;
use kv_proof::cold::ColdStep::{Put, Read, Settle};
use kv_vfs::{ObjectErrorKind, ObjectFaults, ObjectService, Vfs as _};

use super::{FILL, cold_node, empty_node};

const MINUTE: Duration = Duration::from_secs(60);

/// Returns a store whose daily rounds delete nothing during a test.
fn patient_node() -> ColdNode {
    empty_node(|options| options.cold.deletion_delay = 1000 * MINUTE).1
}

/// Returns the objects, without claims and holds.
fn objects_of(node: &ColdNode) -> Vec<String> {
    node.process.objects().names().into_iter().filter(|name| name.matches('/').count() == 1).collect()
}

/// Denies each request for which `refuses` is true, and answers all others. Returns the number of complete uploads.
fn refuse(node: &ColdNode, refuses: impl Fn(&str, &str) -> bool + Send + Sync + 'static) -> Arc<AtomicU64> {
    let (objects, uploads) = (node.process.objects(), Arc::new(AtomicU64::new(0)));
    let counted = uploads.clone();
    node.process.observe_objects(move |operation, name| {
        counted.fetch_add((operation == "finish").into(), Ordering::Relaxed);
        objects.set_service(if refuses(operation, name) { ObjectService::Denied } else { ObjectService::Up });
    });
    uploads
}

fn is_read_of_object(operation: &str, name: &str) -> bool {
    operation == "get" && !name.contains("claims")
}

/// Catches: a new upload for each failed read of the last one.
#[test]
fn a_refused_read_of_an_upload_is_repeated_without_another_upload() {
    let mut node = patient_node();
    let uploads = refuse(&node, is_read_of_object);
    node.run(&[FILL, Settle]);
    node.process.advance(2 * MINUTE);
    let uploaded = objects_of(&node);
    assert_eq!((uploads.load(Ordering::Relaxed), uploaded.len()), (1, 1));
    assert!(node.cold_files().is_empty() && node.store.cold_status().failure.is_some());
    refuse(&node, |_, _| false);
    node.process.advance(MINUTE);
    assert!(node.used_objects().contains(&uploaded[0]) && node.store.cold_status().failure.is_none());
    assert_eq!(objects_of(&node).len(), node.cold_files().len());
    node.run(&[Read]);
}

/// Catches: a move that keeps its file from GC while reads are refused, or that leaves the object of a dropped file.
#[test]
fn an_unverified_object_is_deleted_with_its_file() {
    let mut node = patient_node();
    refuse(&node, is_read_of_object);
    node.run(&[FILL, Settle]);
    let uploaded = objects_of(&node);
    node.run(&[Put { keys: 0..12, seed: 2 }, Settle]);
    node.process.advance(MINUTE);
    let later = objects_of(&node);
    assert!(uploaded.len() == 1 && later.len() == 1 && later != uploaded, "{uploaded:?}, {later:?}");
}

/// Catches: a snapshot or a restore that leaves an object for each attempt.
#[test]
fn a_move_on_request_uploads_once_and_leaves_no_object_if_reads_are_refused() {
    let (_, mut node) = empty_node(|options| options.cold.age_min = Duration::MAX);
    node.run(&[FILL, Settle]);
    let uploads = refuse(&node, is_read_of_object);
    let error = node.store.move_to_cold(node.store.cold_report().unwrap()[0].file).unwrap_err();
    assert_eq!(error.object_error().unwrap().kind, ObjectErrorKind::Denied);
    assert_eq!((uploads.load(Ordering::Relaxed), objects_of(&node)), (1, vec![]));
}

/// Catches: a store that collects an object every 16 s, because it archives each one at once, or its answer is lost.
#[test]
fn useless_uploads_are_deleted_and_become_rare() {
    for loses_answers in [false, true] {
        let mut node = patient_node();
        let (objects, uploads) = (node.process.objects(), Arc::new(AtomicU64::new(0)));
        let counted = uploads.clone();
        node.process.observe_objects(move |operation, name| {
            let is_end = operation == "finish";
            counted.fetch_add(is_end.into(), Ordering::Relaxed);
            let lost_answers = if is_end && loses_answers { 1000 } else { 0 };
            objects.set_faults(1, ObjectFaults { lost_answers, ..ObjectFaults::default() });
            if is_end && !loses_answers {
                objects.archive(name);
            }
        });
        node.run(&[FILL, Settle]);
        node.process.advance(5 * MINUTE);
        assert_eq!(objects_of(&node), [""; 0]);
        assert!((5..=12).contains(&uploads.load(Ordering::Relaxed)), "{uploads:?}");
        assert!(node.store.cold_status().failure.is_some());
    }
}

/// Catches: the rest of an upload that stays in a directory for ever, because an outage began in its middle. Only a
/// deletion of its object removes it.
#[test]
fn an_upload_that_an_outage_has_interrupted_is_deleted_later() {
    let (_, mut node) = empty_node(|options| options.cold.age_min = Duration::MAX);
    node.run(&[FILL, Settle]);
    refuse(&node, |operation, _| ["part", "delete"].contains(&operation));
    node.store.move_to_cold(node.store.cold_report().unwrap()[0].file).unwrap_err();
    refuse(&node, |_, _| false);
    node.process.advance(2 * MINUTE);
    assert!(node.store.cold_status().counters.deleted_objects > 0);
}

/// Catches: a store that counts as working, because it answers that some other object is missing.
#[test]
fn refused_reads_stay_in_the_status() {
    let (_, node) = cold_node();
    refuse(&node, is_read_of_object);
    node.compare().unwrap_err();
    node.process.advance(MINUTE);
    assert!(node.store.cold_status().failure.is_some());
    refuse(&node, |_, _| false);
    node.process.advance(MINUTE);
    assert_eq!(node.store.cold_status().failure, None);
}

/// Catches: a checkpoint that waits for a silent store with the patience of a worker, and blocks backups meanwhile; links
/// of a failed checkpoint, which keep disk space and prevent the next attempt.
#[test]
fn a_checkpoint_without_the_store_fails_soon_and_leaves_no_file() {
    let ((disk, node), dir) = (cold_node(), std::path::Path::new("/above/copy"));
    node.process.objects().set_service(ObjectService::Slow);
    assert!(node.store.checkpoint(dir).unwrap_err().object_error().is_some());
    assert!(!disk.exists(dir).unwrap());
    refuse(&node, |operation, _| operation == "put");
    assert!(node.store.checkpoint(dir).unwrap_err().object_error().is_some());
    assert!(disk.list(dir).unwrap().is_empty());
    refuse(&node, |_, _| false);
    node.store.checkpoint(dir).unwrap();
    node.compare().unwrap();
}
