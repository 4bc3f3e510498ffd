//! A Raft snapshot, exported by one store, arrives unchanged in another one.

use bytes::Bytes;
use kv_lsm::{ExportRecord, ExportValue, ScanRange, StoreError};
use kv_vlog::{Codec, Compression, StoredValue};

use super::node::*;

#[test]
fn a_state_can_be_copied_to_another_store() {
    let (_disk, world) = memory();
    let source = world.open().unwrap();
    source.write_entries_to(150);
    assert_eq!(source.contents(), contents_after(150));
    let export = source.store.export();
    assert_eq!((export.at(), export.membership()), (Some(term_index(1, 150)), None));
    for bytes_max in [1, 5_000, 64 << 10, usize::MAX] {
        let records = records_in_pages(&export, bytes_max);
        assert!(
            records.iter().map(|r| &r.key).eq(contents_after(150).keys()),
            "in order, without tombstones"
        );
    }
    let codec = |record: &ExportRecord| match &record.value {
        ExportValue::Stored(value) | ExportValue::Part(_, value) => Some(value.codec),
        _ => None,
    };
    let codecs: Vec<_> = records(&export).iter().map(codec).collect();
    for codec in [None, Some(Codec::Raw), Some(Codec::Zstd), Some(Codec::Chunked)] {
        assert!(codecs.contains(&codec), "no value has the codec {codec:?}");
    }

    let (_disk, other) = memory();
    let target = other.open().unwrap();
    assert!(install(&export, &target).unwrap());
    assert_eq!(target.contents(), contents_after(150));
    assert_eq!(
        (target.store.applied(), target.store.flushed()),
        (Some(term_index(1, 150)), Some(term_index(1, 150)))
    );
    let state = target.store.state();
    assert!(state.tables.len() > 1 && state.tables.values().all(|table| table.level > 0));
    let values = state.segments.values().filter(|s| s.kind == kv_manifest::SegmentKind::Values);
    assert!(values.count() > 1, "values roll over several segments");
    // A received state can be exported again.
    assert_eq!(records(&target.store.export()), records(&export));
    source.store.close().unwrap();
    target.store.close().unwrap();
    let (first, second) = (assert_intact(&world.vfs), assert_intact(&other.vfs));
    assert_eq!(first.content_hash, second.content_hash);
    assert_eq!((first.applied, first.keys), (second.applied, second.keys));
}

#[test]
fn later_writes_do_not_change_an_export() {
    let (_disk, world) = memory();
    let node = world.open().unwrap();
    node.write_entries_to(60);
    // The export covers tables of several levels, frozen memtables and the active one.
    let export = node.store.export();
    let before = records(&export);
    let first_half = export.page(None, 300 << 10).unwrap();
    for to in (80..=240).step_by(20) {
        node.write_entries_to(to);
        world.run_background_work();
        assert_eq!(export.at(), Some(term_index(1, 60)));
        assert!(records_in_pages(&export, 100 << 10) == before, "at {to}");
    }
    let rest = export.page(first_half.last().map(|last| &last.key), usize::MAX).unwrap();
    assert!([first_half, rest].concat() == before);
    assert!(node.store.tables().iter().any(|table| table.level > 0));
    let now = node.store.export();
    assert!(records(&now) != before);
    let (_disk, other) = memory();
    let target = other.open().unwrap();
    assert!(install(&export, &target).unwrap());
    assert_eq!(target.contents(), contents_after(60));
}

#[test]
fn invalid_records_are_refused_and_leave_no_files() {
    let (_disk, world) = memory();
    let node = world.open().unwrap();
    node.write_entries_to(5);
    let files_before = world.vfs.list(dir()).unwrap();
    let value = StoredValue::new(b"b", value(2, 5_000), &Compression::default());
    let revision_of_entry_9 = 9 << 16;
    let value_of_b = ExportValue::Stored(value.clone());
    let good = ExportRecord { key: "b".into(), seq: revision_of_entry_9, value: value_of_b };
    let chunks = StoredValue::new(b"b", vec![7; 600_000].into(), &Compression::default());
    let chunked = |head: Bytes, body: Bytes| {
        let value = ExportValue::Stored(StoredValue { head, body, ..chunks.clone() });
        ExportRecord { value, ..good.clone() }
    };
    // The boundary between head and body is wrong.
    let split = chunked(chunks.head.slice(..8), [&chunks.head[8..], &chunks.body[..]].concat().into());
    let stored = |value| ExportRecord { value: ExportValue::Stored(value), ..good.clone() };
    // The import below first gets a valid record with the key `aa`, and then one of these.
    let wrong = [
        // Keys must be in order.
        ExportRecord { key: "a".into(), ..good.clone() },
        // A key has 1 to 65,536 bytes.
        ExportRecord { key: "".into(), ..good.clone() },
        ExportRecord { key: vec![b'z'; 65_537].into(), ..good.clone() },
        // The checksum of the value covers the key, too.
        ExportRecord { key: "c".into(), ..good.clone() },
        stored(StoredValue { crc: value.crc ^ 1, ..value.clone() }),
        stored(StoredValue { codec: Codec::Zstd, ..value.clone() }),
        stored(StoredValue { value_bytes: 4_999, ..value.clone() }),
        stored(StoredValue { head: "x".into(), ..value.clone() }),
        chunked(chunks.head.clone(), vec![0; chunks.body.len()].into()),
        split,
        // The same key again.
        ExportRecord { key: "aa".into(), ..good.clone() },
    ];
    // Installs a snapshot whose last entry is at `index`, without log time and membership.
    let install_at = |received, index| node.store.install(received, term_index(1, index), 0, None);
    for record in wrong {
        let mut receiver = node.store.begin_import().unwrap();
        let first = ExportRecord {
            key: "aa".into(),
            seq: 1,
            value: ExportValue::Inline("x".into(), kv_lsm::Expiry::NEVER),
        };
        receiver.add(first).unwrap();
        let refused = receiver.add(record);
        assert!(matches!(refused, Err(StoreError::Received(_))), "{refused:?}");
        assert!(matches!(receiver.add(good.clone()), Err(StoreError::Received(_))), "after a refusal");
        let installed = install_at(receiver, 9);
        assert!(matches!(installed, Err(StoreError::Received(_))), "{installed:?}");
    }
    // The snapshot has a record of entry 9, but ends with entry 8.
    let receiver = receive(&node.store, std::slice::from_ref(&good)).unwrap();
    assert!(receiver.bytes() > 5_000);
    assert!(matches!(install_at(receiver, 8), Err(StoreError::Received(_))));
    // The import belongs to another store.
    let (_disk, other) = memory();
    let stranger = other.open().unwrap();
    let receiver = receive(&stranger.store, &[good]).unwrap();
    assert!(matches!(install_at(receiver, 9), Err(StoreError::Invalid(_))));
    let names = |list: Vec<kv_vfs::DirEntry>| list.into_iter().map(|e| e.name).collect::<Vec<_>>();
    assert_eq!(names(world.vfs.list(dir()).unwrap()), names(files_before));
    assert_eq!(node.contents(), contents_after(5));
    node.write(&[(key(1), Some("on".into()))]).unwrap();
}

#[test]
fn a_dropped_import_leaves_no_files() {
    let (_disk, world) = memory();
    let source = world.open().unwrap();
    source.write_entries_to(100);
    let records = records(&source.store.export());
    let (_disk, other) = memory();
    let target = other.open().unwrap();
    let before = other.vfs.list(dir()).unwrap().len();
    let receiver = receive(&target.store, &records).unwrap();
    assert!(other.vfs.list(dir()).unwrap().len() > before + 3);
    assert_eq!(target.store.scan(ScanRange::default()).unwrap().count(), 0);
    drop(receiver);
    assert_eq!(other.vfs.list(dir()).unwrap().len(), before);
    // After a crash, the import is not dropped. The next open removes its files.
    std::mem::forget(receive(&target.store, &records).unwrap());
    drop(target);
    let target = other.open().unwrap();
    assert_no_orphans(&*other.vfs, &target.store);
    assert!(install(&source.store.export(), &target).unwrap());
    assert_eq!(target.contents(), contents_after(100));
}

#[test]
fn an_empty_state_can_be_installed() {
    let (_disk, world) = memory();
    let source = world.open().unwrap();
    assert_eq!(source.store.export().at(), None);
    source.write_in_term(2, &[(key(1), Some("x".into()))]).unwrap();
    source.write_in_term(2, &[(key(1), None)]).unwrap();
    let export = source.store.export();
    assert_eq!(export.page(None, 1 << 20).unwrap(), []);
    let (_disk, other) = memory();
    let target = other.open().unwrap();
    target.write_entries_to(1);
    assert!(install(&export, &target).unwrap());
    assert_eq!((target.contents(), target.store.tables()), (Contents::new(), vec![]));
    target.store.close().unwrap();
    assert_eq!(assert_intact(&other.vfs).keys, 0);
}

#[test]
fn exports_and_imports_can_move_to_another_thread() {
    fn assert_send<T: Send>() {}
    assert_send::<kv_lsm::StateExport>();
    assert_send::<kv_lsm::StateImport>();
}
