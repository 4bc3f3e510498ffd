//! Reads of cold values: waiting, caches, outages, damage and healing.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kv_fixture::heal::heal_alone;
use kv_fixture::rng::TestRng;
use kv_lsm::cold::{ColdOptions, Stub, waiting};
use kv_lsm::{DiskPart, StoreError};
use kv_manifest::names;
use kv_proof::cold::ColdStep::{Put, Read, Restart, Settle, Thin, Wait};
use kv_proof::cold::{ColdNode, ColdStep};
use kv_proof::values::key;
use kv_proof::world::dir;
use kv_vfs::{
    File, IoMode, MemObjects, ObjectErrorKind, ObjectFaults, ObjectService, Patience, Vfs, is_bad_sector,
};

use super::{FILL, cold_node, empty_node};

fn get(node: &ColdNode, number: u64) -> Result<Bytes, StoreError> {
    waiting(Patience::Client, || Ok(node.store.get(&key(number), None)?.unwrap().value))
}

fn is_lost(error: &StoreError) -> bool {
    matches!(error, StoreError::Io(error) if is_bad_sector(error))
}

/// Catches: a thread for local reads that waits for the object store; a cache that needs the switch.
#[test]
fn a_read_waits_for_the_store_only_if_it_may() {
    let (_, node) = cold_node();
    let (objects, keys) = (node.process.objects(), (0..12).map(key).collect::<Vec<_>>());
    let requests = objects.requests();
    assert!(node.store.get(&key(0), None).unwrap_err().needs_object_store());
    assert!(node.store.multi_get(&keys).unwrap_err().needs_object_store());
    assert!(node.store.export().page(None, usize::MAX).unwrap_err().needs_object_store());
    assert!(
        waiting(Patience::Client, || node.store.try_in_memory(|| node.store.get(&key(0), None))).is_none()
    );
    node.store.verify().unwrap();
    node.store.files().into_iter().for_each(|file| _ = node.store.verify_file(file).unwrap());
    node.store.gc_run().unwrap();
    assert_eq!(objects.requests(), requests);
    let values = waiting(Patience::Client, || node.store.multi_get(&keys)).unwrap();
    objects.set_service(ObjectService::Down);
    assert_eq!(node.store.multi_get(&keys).unwrap(), values);
}

/// Catches: wrong credentials that show only days later, at the first move or read.
#[test]
fn a_start_is_followed_by_a_test_of_the_store() {
    let (_, mut node) = empty_node(|_| {});
    let objects = node.process.objects();
    objects.set_service(ObjectService::Denied);
    node.run(&[Restart]);
    node.process.skip(Duration::ZERO);
    assert_eq!(node.store.cold_status().failure.unwrap().error.kind, ObjectErrorKind::Denied);
    assert!(node.store.cold_status().last_error.is_some());
    objects.set_service(ObjectService::Up);
    node.run(&[Wait]);
    let status = node.store.cold_status();
    assert_eq!((status.failure, status.last_error), (None, None));
}

/// Catches: files that move to a mistyped URL, where they are missed once the URL is corrected.
#[test]
fn no_file_moves_to_a_store_that_has_none_of_the_objects() {
    let (_, mut node) = cold_node();
    let (objects, files) = (node.process.objects(), node.cold_files());
    objects.names().iter().for_each(|name| assert!(objects.lose(name)));
    node.run(&[Restart, Put { keys: 20..30, seed: 2 }, Settle]);
    assert_eq!(
        (node.cold_files(), node.store.cold_status().lost_objects.len()),
        (files.clone(), files.len())
    );
    assert!(node.store.checkpoint("/copy".as_ref()).unwrap_err().to_string().contains("check cold.url"));
}

/// Catches: a read of many values that waits for a timeout for each; an outage that counts as damage, or stays in the
/// status after its end.
#[test]
fn an_outage_costs_one_timeout_and_harms_only_cold_reads() {
    for (service, kind) in [
        (ObjectService::Down, ObjectErrorKind::Unreachable),
        (ObjectService::Slow, ObjectErrorKind::Unreachable),
        (ObjectService::Denied, ObjectErrorKind::Denied),
    ] {
        let (_, mut node) = cold_node();
        let objects = node.process.objects();
        objects.set_service(service);
        node.run(&[Restart]);
        let requests = objects.requests();
        waiting(Patience::Client, || {
            for number in 0..12 {
                assert_eq!(
                    node.store.get(&key(number), None).unwrap_err().object_error().unwrap().kind,
                    kind
                );
            }
        });
        assert_eq!(objects.requests(), requests + 1);
        node.run(&[Put { keys: 20..30, seed: 2 }, Thin(20..30), Settle, Wait]);
        assert_eq!(node.store.cold_status().failure.unwrap().error.kind, kind);
        assert!(node.store.damages().is_empty() && heal_alone(&node.store) == 0);
        objects.set_service(ObjectService::Up);
        node.process.advance(Duration::from_secs(40));
        assert_eq!(node.store.cold_status().failure, None);
        node.check_nothing_is_lost_or_left();
    }
}

#[test]
fn without_a_url_the_store_starts_and_cold_reads_are_denied() {
    let (_, mut node) = cold_node();
    node.restart(|options| options.cold = ColdOptions::default()).unwrap();
    assert!(node.store.get(&key(0), None).unwrap_err().to_string().contains("cold.url"));
    assert_eq!(node.store.cold_status().failure.unwrap().error.kind, ObjectErrorKind::Denied);
    assert!(node.store.checkpoint("/above/copy".as_ref()).unwrap_err().object_error().is_some());
    node.run(&[Put { keys: 0..6, seed: 2 }, Settle]);
    node.check_nothing_is_lost_or_left();
}

/// Catches: wrong bytes that get into the cache, or into a backup.
#[test]
fn wrong_bytes_get_one_more_request_and_are_never_returned() {
    let (_, node) = cold_node();
    let objects = node.process.objects();
    objects.set_faults(1, ObjectFaults { wrong_reads: 1000, ..ObjectFaults::default() });
    let requests = objects.requests();
    assert!(is_lost(&get(&node, 0).unwrap_err()));
    assert_eq!(objects.requests(), requests + 2);
    assert!(is_lost(&node.export().unwrap_err()));
    objects.set_faults(1, ObjectFaults::default());
    node.compare().unwrap();
}

#[test]
fn a_damaged_cache_is_not_believed() {
    let (disk, mut node) = cold_node();
    node.run(&[Read]);
    node.cold_files()
        .iter()
        .for_each(|file| disk.corrupt(&dir().join(names::warm_name(*file)), 6000, 1).unwrap());
    node.run(&[Read]);
    assert!(node.store.damages().is_empty());
}

/// Catches: a listing that overlooks a lost object; healing during an outage.
#[test]
fn a_lost_object_is_reported_and_healed_once_the_store_answers() {
    let (_, mut node) = cold_node();
    let (objects, name, file) = (node.process.objects(), node.used_objects().remove(0), node.cold_files()[0]);
    objects.lose(&name);
    node.run(&[Wait]);
    assert_eq!(node.store.cold_status().lost_objects, [name]);
    objects.set_service(ObjectService::Down);
    (0..3).for_each(|_| node.heal().unwrap());
    assert!(node.cold_files().contains(&file) && node.store.lost_values().is_empty());
    objects.set_service(ObjectService::Up);
    node.process.advance(Duration::from_secs(20));
    (0..3).for_each(|_| node.heal().unwrap());
    assert!(!node.cold_files().contains(&file) && node.store.damages().is_empty());
    node.check_nothing_is_lost_or_left();
}

/// Catches: the repair of a local value that waits until other members have read their cold ones.
#[test]
fn lost_values_in_cold_files_are_listed_last() {
    let (disk, node) = cold_node();
    let files = node.cold_files();
    let (first, last) = (files[0], files[files.len() - 1]);
    node.store.recall(&[last]).unwrap();
    node.process.objects().lose(&Stub::read(&disk, dir(), first).unwrap().object_name());
    let lost_now = || {
        (0..12).for_each(|number| _ = get(&node, number));
        node.store.lost_values()
    };
    let cold = lost_now();
    let path = dir().join(names::segment_name(last));
    let length = disk.read_file(&path).unwrap().len() as u64;
    (4096..length).step_by(512).for_each(|offset| disk.corrupt(&path, offset, 1).unwrap());
    let all = lost_now();
    assert!(!cold.is_empty() && all.len() > cold.len() && all.ends_with(&cold), "{all:?}");
}

/// Catches: a listing that takes archived objects for readable; a checkpoint that can never start.
#[test]
fn archived_objects_are_reported_and_prevent_checkpoints() {
    let (_, mut node) = cold_node();
    let (objects, names) = (node.process.objects(), node.used_objects());
    let archived = [names[0].clone(), names[2].clone()];
    archived.iter().for_each(|name| objects.archive(name));
    for _ in 0..2 {
        node.store.tidy_cold().unwrap();
        assert_eq!(node.store.cold_status().lost_objects, archived);
    }
    let error = node.step(&ColdStep::Checkpoint).unwrap_err();
    assert!(error.to_string().contains(&names[0]), "{error}");
}

/// Catches: a wrong URL that makes the node fetch all values from other nodes.
#[test]
fn a_listing_without_most_objects_heals_nothing() {
    let (_, mut node) = cold_node();
    node.restart(|options| options.cold.objects = Some(Arc::new(MemObjects::new()))).unwrap();
    node.run(&[Wait]);
    assert_eq!(node.store.cold_status().lost_objects, node.used_objects());
    assert!(node.store.damages().is_empty());
}

/// Damages the header, the copy of the first block, and the last checksum. The next start may be that of a copy.
#[test]
fn a_damaged_stub_does_not_prevent_the_start_and_a_recall_repairs_it() {
    let offsets = [Some(20), Some(4096 + 20), None];
    for (offset, start) in
        offsets.into_iter().flat_map(|offset| [(offset, Restart), (offset, ColdStep::Copy)])
    {
        let (disk, mut node) = cold_node();
        let file = node.cold_files()[0];
        let path = dir().join(names::stub_name(file));
        disk.corrupt(&path, offset.unwrap_or(disk.read_file(&path).unwrap().len() as u64 - 1), 1).unwrap();
        node.run(&[start]);
        if offset == Some(20) {
            node.process.skip(Duration::ZERO);
            assert_eq!(node.store.damages().len(), 1, "before any read");
            assert!(is_lost(&node.compare().unwrap_err()));
        }
        assert_eq!(node.store.recall(&[file]).unwrap().files, 1);
        assert_eq!(node.store.damages().len(), 0);
        node.check_nothing_is_lost_or_left();
    }
}

/// Catches: a move that truncates the local file under a reader; a reader of a stub that needs the deleted object.
#[test]
fn an_open_file_stays_readable_through_a_move_and_a_recall() {
    let (_, mut node) =
        empty_node(|options| (options.gc.automatic, options.cold.age_min) = (false, Duration::MAX));
    node.run(&[FILL, Settle]);
    let file = node.store.cold_report().unwrap()[0].file;
    let (vfs, path) = (node.store.data_dir().0.clone(), dir().join(names::segment_name(file)));
    let open = || vfs.open_read(&path, IoMode::Buffered).unwrap();
    let contents = |file: &dyn File| {
        let mut bytes = vec![0; file.len().unwrap() as usize];
        file.read_exact_at(&mut bytes, 0).map(|()| bytes).unwrap()
    };
    let local = open();
    let expected = contents(&*local);
    assert!(expected.len() as u64 > node.store.options().freed_bytes_max);
    node.store.move_to_cold(file).unwrap();
    node.process.advance(Duration::from_secs(1));
    let cold = open();
    assert!(contents(&*local) == expected);
    node.store.recall_all().unwrap();
    assert!(contents(&*cold) == expected);
}

/// Catches: a reader that trusts a file of which only a checkpoint still has a link. A store on that checkpoint deletes
/// the file in steps.
#[test]
fn an_open_file_stays_readable_when_a_checkpoint_truncates_its_link() {
    let (disk, mut node) =
        empty_node(|options| (options.gc.automatic, options.cold.age_min) = (false, Duration::MAX));
    node.run(&[FILL, Settle]);
    let file = node.store.cold_report().unwrap()[0].file;
    let (copy, name) = (Path::new("/checkpoint"), names::segment_name(file));
    node.store.checkpoint(copy).unwrap();
    let expected = disk.read_all(&copy.join(&name), u64::MAX).unwrap();
    let reader = node.store.data_dir().0.open_read(&dir().join(&name), IoMode::Buffered).unwrap();

    node.store.move_to_cold(file).unwrap();
    disk.open(&copy.join(&name), IoMode::Buffered).unwrap().set_len(4096).unwrap();

    let mut bytes = vec![0; reader.len().unwrap() as usize];
    waiting(Patience::Client, || reader.read_exact_at(&mut bytes, 0)).unwrap();
    assert!(bytes == expected);
}

/// Returns a store with one cold file, which has this number of values of 64 KiB, in key order.
fn node_with_a_long_file(values: u64, cache_bytes: u64) -> ColdNode {
    let (_, mut node) = empty_node(move |options| {
        options.segment_bytes = 128 << 20..=128 << 20;
        options.log_flush_bytes_max = 128 << 20;
        options.cold.cache_bytes = cache_bytes;
    });
    let value = TestRng(1).bytes(64 << 10);
    (1000..1000 + values).for_each(|number| node.write(key(number), Some(value.clone())).unwrap());
    node.run(&[Settle]);
    assert_eq!(node.cold_files().len(), 1);
    node
}

/// Catches: copies that push each other out of memory, so that healing never ends; a request for each lost value.
#[test]
fn a_lost_object_is_healed_although_its_values_exceed_the_usual_memory_for_copies() {
    for is_truncated in [false, true] {
        let mut node = node_with_a_long_file(1100, 1);
        let (objects, name) = (node.process.objects(), node.used_objects().remove(0));
        objects.lose(&name);
        if is_truncated {
            kv_vfs::Objects::put(&objects, &name, b"short").unwrap();
        }
        node.run(&[Wait]);
        let requests = objects.requests();
        (0..3).for_each(|_| node.heal().unwrap());
        assert!(node.cold_files().is_empty() && (is_truncated || objects.requests() - requests < 10));
        node.run(&[Read]);
    }
}

#[test]
fn scans_read_ahead_and_single_reads_do_not() {
    for cache_bytes in [1, 64 << 20] {
        let node = node_with_a_long_file(320, cache_bytes);
        let counters = || node.store.cold_status().counters;
        [1300, 1100, 1200].into_iter().for_each(|number| _ = get(&node, number).unwrap());
        assert!(counters().reads == 3 && counters().read_bytes <= 9 << 16, "{:?}", counters());
        node.compare().unwrap();
        assert!(counters().reads <= 14 && counters().read_bytes < 24 << 20, "{:?}", counters());
    }
}

#[test]
fn the_cache_keeps_its_limit_and_the_files_that_were_read_last() {
    const LIMIT: u64 = 300 << 10;
    let (_, mut node) = empty_node(|options| options.cold.cache_bytes = LIMIT);
    node.run(&[Put { keys: 0..40, seed: 1 }, Settle]);
    for number in 1..40 {
        get(&node, number).unwrap();
        let map = node.store.disk_map(&Default::default()).unwrap();
        assert!(
            (1..=LIMIT).contains(&map.parts.get(DiskPart::ColdCache)) && map.parts.get(DiskPart::Cold) > 0
        );
        assert!(node.store.cold_status().cache_bytes <= LIMIT);
    }
    assert!(node.store.get(&key(1), None).unwrap_err().needs_object_store());
    node.store.get(&key(39), None).unwrap();
}
