//! Each path that copies a version keeps its write time, its attributes and the numbers of its parts.

#![expect(
    clippy::panic,
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "a test that cannot go on has failed"
)]

mod histories;
mod ownership;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use kv_lsm::table::TableReader;
use kv_manifest::names;
use kv_vfs::{ManualClock, MemVfs, SteppedExecutor, Vfs};
use kv_vlog::{
    ATTRIBUTES_BYTES_MAX, Compression, Expect, Expiry, Op, OpValue, PartList, PartName, PartSource,
    StoredValue, UploadId,
};

use bytes::Bytes;
use kv_lsm::{
    Db, Environment, ExportRecord, HeldValue, Options, ScanItem, ScanOrder, ScanRange, Store, StoreError,
    StoreIdentity, WriteOutcome,
};
use kv_lsm::{Seq, VersionMetadata};
use kv_tools::offline;
use kv_tools::repair::{RepairOptions, RepairReport, make_independent, repair};

const UPLOAD: UploadId = UploadId([7; _]);
/// Numbers and lengths of the parts that the key `joined` has.
const PARTS: [(u32, usize); 5] = [(3, 0), (4, 3_000), (1 << 18, 0), (5 << 18, 10), (u32::MAX - 1, 0)];
/// Parts of the same upload that the join does not name.
const OTHER_PARTS: [u32; 3] = [0, 9, u32::MAX];

/// Value, write time, attributes and numbers of the parts, by key.
type Described = BTreeMap<Bytes, (Bytes, Option<u32>, Bytes, Vec<u32>)>;

/// A store on a disk of its own.
struct Replica {
    disk: MemVfs,
    environment: Environment,
    store: Arc<Store>,
}

fn dir() -> &'static Path {
    Path::new("/data")
}

fn options() -> Options {
    Options { block_bytes: 64, segment_bytes: 64 << 10..=64 << 10, ..Options::default() }
}

fn open(environment: &Environment, dir: &Path, options: Options) -> Arc<Store> {
    let new = StoreIdentity { cluster_id: [7; 16], node_id: 0, incarnation: 3 };
    Store::open(environment, dir, options, Some(new)).unwrap()
}

fn noise(length: usize) -> Bytes {
    (0..length as u64).map(|n| xxhash_rust::xxh3::xxh3_64(&n.to_le_bytes()) as u8).collect()
}

fn put(key: impl AsRef<[u8]>, value: Bytes) -> Op {
    let key = Bytes::copy_from_slice(key.as_ref());
    Op::Put { value: OpValue::Full(StoredValue::new(&key, value, &Compression::default())), key }
}

fn join(key: &'static str, list: &PartList) -> Op {
    Op::Put { key: key.into(), value: OpValue::Full(list.to_stored(key.as_bytes(), Expiry::NEVER)) }
}

fn attributes(op: u16, attributes: impl Into<Bytes>) -> Op {
    Op::Attributes { op, attributes: attributes.into() }
}

fn time(seconds: u32) -> Op {
    Op::WriteTime { seconds }
}

/// Returns the contents that [`Replica::filled`] must have.
fn expected() -> Described {
    let version = |key: &[u8], value, written_at, attributes: &[u8]| {
        (Bytes::copy_from_slice(key), (value, written_at, Bytes::copy_from_slice(attributes), Vec::new()))
    };
    let joined = PARTS.iter().flat_map(|(_, length)| noise(*length)).collect();
    let numbers = PARTS.map(|(number, _)| number).into();
    let mut all = Described::from([
        version(b"before", noise(5), None, b""),
        version(b"short", noise(5), Some(10), b"of short"),
        version(b"long", noise(5_000), Some(10), &noise(ATTRIBUTES_BYTES_MAX)),
        version(b"counter", "4".into(), Some(10), b""),
        version(b"no time", noise(5), None, b"only these"),
        version(b"replaced", noise(6), Some(u32::MAX), b""),
        version(b"zero", noise(2_000), Some(0), b""),
        ("joined".into(), (joined, Some(30), "of joined".into(), numbers)),
    ]);
    all.extend(OTHER_PARTS.map(|number| version(&UPLOAD.part_key(number), noise(0), Some(20), b"of part")));
    all
}

fn described_in(store: &Store, items: impl Iterator<Item = Result<ScanItem, StoreError>>) -> Described {
    let describe = |item: ScanItem| {
        let parts = item.parts().into_iter().flat_map(|parts| &parts.list().parts);
        let (value, numbers) =
            (store.read(&item, None).unwrap().value, parts.map(|part| part.number).collect());
        (item.key.clone(), (value, item.written_at(), item.attributes(), numbers))
    };
    items.map(Result::unwrap).map(describe).collect()
}

/// Returns the contents of a store. Checks that scans in both orders and reads of single keys agree.
fn described(store: &Arc<Store>) -> Described {
    let scan = |order| store.snapshot().scan_in(ScanRange::default(), order).unwrap();
    let mut found = described_in(store, scan(ScanOrder::Ascending));
    assert!(described_in(store, scan(ScanOrder::Descending)) == found);
    assert!(described_in(store, found.keys().filter_map(|key| store.find(key).transpose())) == found);
    found.retain(|key, _| !key.starts_with(b"\0kv/skipped/"));
    found
}

#[track_caller]
fn assert_complete(store: &Arc<Store>) {
    let (found, expected) = (described(store), expected());
    assert_eq!(Vec::from_iter(found.keys()), Vec::from_iter(expected.keys()));
    for (key, version) in &found {
        assert!(
            *version == expected[key],
            "{key:?}: {:?}, {} bytes of attributes",
            version.1,
            version.2.len()
        );
    }
}

impl Replica {
    fn new(options: Options) -> Self {
        let (disk, clock) = (MemVfs::new(), Arc::new(ManualClock::default()));
        kv_vfs::create_dir(&disk, dir()).unwrap();
        let executor = Arc::new(SteppedExecutor::new(clock.clone()));
        let environment = Environment { vfs: Arc::new(disk.clone()), clock, executor };
        Self { store: open(&environment, dir(), options), disk, environment }
    }

    /// Returns a store with the [`expected`] contents in its memtable.
    fn filled() -> Self {
        let replica = Self::new(options());
        replica.write(vec![put("before", noise(5))]);
        let add = Op::Add { key: "counter".into(), summand: 4 };
        let puts = [put("short", noise(5)), put("long", noise(5_000)), add, put("replaced", noise(30_000))];
        let metadata =
            [attributes(1, noise(ATTRIBUTES_BYTES_MAX)), attributes(0, "of short"), attributes(3, "old")];
        replica.write([&puts[..], &metadata, &[time(10)]].concat());
        replica.write(vec![put("no time", noise(5)), attributes(0, "only these")]);
        replica.write(vec![put("zero", noise(2_000)), time(0)]);
        replica.write(vec![put("replaced", noise(6)), time(u32::MAX)]);
        OTHER_PARTS.into_iter().for_each(|number| _ = replica.put_part(number, 0));
        replica.write(vec![join("joined", &replica.upload(&PARTS)), attributes(0, "of joined"), time(30)]);
        replica
    }

    fn try_write(&self, ops: Vec<Op>) -> WriteOutcome {
        let log = self.store.log();
        let entry = log.append_next(1, 0, ops, None).unwrap();
        log.set_committed(entry.at.index + 1);
        log.wait_durable().unwrap();
        self.store.apply(&entry).unwrap()
    }

    #[track_caller]
    fn write(&self, ops: Vec<Op>) -> Seq {
        let WriteOutcome::Done { revision } = self.try_write(ops) else { panic!("the write has no effect") };
        revision
    }

    fn put_part(&self, number: u32, length: usize) -> PartName {
        let seq =
            self.write(vec![put(UPLOAD.part_key(number), noise(length)), attributes(0, "of part"), time(20)]);
        PartName { number, seq, bytes: length as u32 }
    }

    fn upload(&self, parts: &[(u32, usize)]) -> PartList {
        let parts = parts.iter().map(|(number, length)| self.put_part(*number, *length)).collect();
        PartList { source: PartSource::Upload, upload: UPLOAD, parts }
    }

    fn find(&self, key: &'static str) -> ScanItem {
        self.store.find(&key.into()).unwrap().unwrap()
    }

    /// Leaves the metadata only in tables.
    fn compact_and_purge(&self) {
        self.store.log().end_segment().unwrap();
        self.try_write(Vec::new());
        self.store.compact_range(&ScanRange::default()).unwrap();
        self.store.purge(self.store.flushed().unwrap()).unwrap();
    }

    fn only_table(&self) -> PathBuf {
        let tables = Vec::from_iter(self.store.state().tables.keys().copied());
        assert_eq!(tables.len(), 1);
        dir().join(names::table_name(tables[0]))
    }

    /// Returns the length of the data blocks of a table.
    fn data_bytes(&self, table: &Path) -> u64 {
        TableReader::open_without_manifest(&self.environment.vfs, table).unwrap().data_bytes()
    }

    fn offline_hash(&self, dir: &Path) -> String {
        offline::check(&self.environment.vfs, dir, &|_| {}).unwrap().content_hash.unwrap()
    }

    /// Installs a snapshot of `source`.
    fn install(&self, source: &Arc<Store>, page_bytes: usize) {
        let (export, mut import, mut position) = (source.export(), self.store.begin_import().unwrap(), None);
        loop {
            let page = export.page_at(position.as_ref(), page_bytes).unwrap();
            let Some(end) = page.last().map(ExportRecord::position) else { break };
            page.into_iter().for_each(|record| import.add(record).unwrap());
            position = Some(end);
        }
        import.set_sessions(&export.sessions()).unwrap();
        assert!(self.store.install(import, export.at().unwrap(), export.time(), None).unwrap());
    }

    /// Makes a backup, and restores it in a new directory.
    fn restore_backup(&self, into: &Path) {
        let export = self.store.export_files().unwrap();
        self.disk.create_dir_all(into).unwrap();
        for file in export.files_after("", usize::MAX) {
            let bytes = export.read(&file.name, 0, file.bytes as u32).unwrap();
            self.disk.write_file(&into.join(file.name), &bytes).unwrap();
        }
        make_independent(&self.environment, into, 1).unwrap();
    }

    /// Repairs the directory of the closed store.
    fn repaired(&self) -> (Arc<Store>, RepairReport) {
        let into = Path::new("/repaired");
        let report = repair(&self.environment, dir(), into, RepairOptions::default(), &|_| {}).unwrap();
        assert_eq!(self.offline_hash(into), report.content_hash);
        (open(&self.environment, into, options()), report)
    }
}

#[test]
fn extras_survive_replay_flush_compaction_and_collection() {
    let replica = Replica::filled();
    assert_complete(&replica.store);
    replica.store.log().make_durable().unwrap();
    replica.store.stop();
    let replica = Replica { store: open(&replica.environment, dir(), options()), ..replica };
    assert_eq!(replica.store.flushed(), None);
    assert_complete(&replica.store);
    replica.store.flush().unwrap();
    assert_complete(&replica.store);
    // Overlaps the first table, so that the compaction cannot just move that one.
    replica.write(vec![put("before", noise(5))]);
    replica.compact_and_purge();
    assert!(replica.store.compaction_stats().merges > 0);
    assert_complete(&replica.store);
    let first = replica.store.state().segments.values().next().unwrap().file;
    assert!(replica.store.collect(&[first]).unwrap().values > 0);
    assert_complete(&replica.store);
    replica.store.verify().unwrap();
}

/// Catches: the metadata of the newest version, or of a neighbour in the log, on another version.
#[test]
fn each_past_revision_has_its_own_metadata() {
    let replica = Replica::new(Options { keep_versions: 100, ..options() });
    let written =
        [(Some(5), "a"), (Some(5), ""), (None, ""), (Some(5), ""), (Some(4), ""), (None, "b"), (None, "")];
    let revisions = written.map(|(seconds, text)| {
        let ops = [put("key", noise(5)), attributes(0, text)].into_iter().chain(seconds.map(time));
        replica.write(ops.collect())
    });
    replica.write(vec![Op::Delete { key: "key".into() }, attributes(0, "of no put"), time(9)]);
    let expected = written.map(|(seconds, text)| VersionMetadata::new(seconds, text.into()));
    for _ in ["memtable", "table"] {
        let at =
            |revision| replica.store.snapshot_at(revision).unwrap().find(&"key".into()).unwrap().unwrap();
        assert_eq!(revisions.map(|revision| at(revision).metadata().clone()), expected);
        let mut kept = Vec::new();
        let keep = |version: &kv_lsm::KeptVersion<'_>| {
            kept.insert(0, version.metadata.clone());
            true
        };
        replica.store.visit_versions(ScanRange::default(), keep).unwrap();
        assert_eq!(kept, [&expected[..], &[VersionMetadata::default()]].concat());
        replica.store.compact_range(&ScanRange::default()).unwrap();
    }
}

/// Catches: an entry that stops all nodes when it is applied, or leaves a table that cannot be read.
#[test]
fn metadata_that_makes_no_sense_is_ignored() {
    let replica = Replica::new(options());
    assert_eq!(replica.try_write(vec![attributes(0, "of itself"), time(1)]), WriteOutcome::Nothing);
    let absent = Op::Check { key: "a".into(), expect: Expect::Absent };
    let add = Op::Add { key: "counter".into(), summand: 1 };
    let mut ops = vec![absent.clone(), add, put("a", noise(1)), put("b", noise(1)), put("c", noise(1))];
    ops.extend([0, 1, 5, 99, u16::MAX].map(|op| attributes(op, "of no put")));
    ops.extend([attributes(2, ""), attributes(3, noise(ATTRIBUTES_BYTES_MAX + 1))]);
    ops.extend([attributes(4, "first"), attributes(4, "last"), time(1), time(2)]);
    replica.write(ops);
    let refused = replica.try_write(vec![absent, put("c", noise(1)), attributes(1, "refused"), time(3)]);
    assert!(matches!(refused, WriteOutcome::Refused { check: 0, .. }));
    for _ in ["memtable", "table"] {
        let found = described(&replica.store).into_values().map(|(_, at, attributes, _)| (at, attributes));
        assert_eq!(Vec::from_iter(found), ["", "", "last", ""].map(|text| (Some(2), text.into())));
        replica.store.flush().unwrap();
    }
}

#[test]
fn a_numbered_join_needs_exactly_the_parts_that_it_names() {
    let replica = Replica::new(options());
    let (all, mut list) =
        (replica.upload(&[(2, 10), (5, 20), (7, 30), (9, 40)]), replica.upload(&[(11, 50)]));
    list.parts.splice(..0, [all.parts[0], all.parts[2]]);
    for position in 0..list.parts.len() {
        let name = list.parts[position];
        for wrong in [PartName { number: name.number + 1, ..name }, PartName { seq: name.seq + 1, ..name }] {
            let mut list = list.clone();
            list.parts[position] = wrong;
            assert!(matches!(replica.try_write(vec![join("key", &list)]), WriteOutcome::Refused { .. }));
        }
    }
    let revision = replica.write(vec![join("key", &list), attributes(0, "first"), time(1)]);
    replica.store.flush().unwrap();
    list.source = PartSource::Version(revision);
    replica.write(vec![join("key", &list), attributes(0, "second"), time(2)]);
    let found = described(&replica.store);
    let numbers = found.keys().filter_map(|key| Some(UploadId::of_key(key)?.1));
    assert_eq!(Vec::from_iter(numbers), [5, 9]);
    let value = [noise(10), noise(30), noise(50)].concat().into();
    assert_eq!(found[&b"key"[..]], (value, Some(2), "second".into(), vec![2, 7, 11]));
}

#[test]
fn each_range_of_a_value_with_empty_parts_can_be_read() {
    let replica = Replica::new(options());
    for lengths in [&[0, 0, 2, 0, 0, 3, 0][..], &[0], &[0, 0], &[0, 4, 0]] {
        let parts = Vec::from_iter((1..).step_by(2).zip(lengths.iter().copied()));
        replica.write(vec![join("key", &replica.upload(&parts))]);
        let value: Bytes = lengths.iter().flat_map(|length| noise(*length)).collect();
        let (item, held) = (replica.find("key"), HeldValue::new(&replica.store, replica.find("key")));
        for (start, end) in (0..=value.len()).flat_map(|end| (0..=end).map(move |start| (start, end))) {
            let range = start as u64..end as u64;
            replica.store.verify_value(&item, &range).unwrap();
            assert_eq!(replica.store.read(&item, Some(range.clone())).unwrap().value, value[start..end]);
            assert_eq!(held.read(range).unwrap().value, value[start..end]);
        }
    }
}

#[test]
fn a_snapshot_brings_the_extras_to_another_replica() {
    let source = Replica::filled();
    for page_bytes in [1, usize::MAX] {
        let replica = Replica::new(options());
        replica.install(&source.store, page_bytes);
        assert_complete(&replica.store);
        let all = || ScanRange::default();
        assert_eq!(
            replica.store.export().hash_range(all(), u64::MAX).unwrap(),
            source.store.export().hash_range(all(), u64::MAX).unwrap()
        );
    }
}

/// Catches: a replica that has lost metadata, and still counts as equal.
#[test]
fn hashes_of_contents_cover_the_metadata() {
    let variants = [vec![], vec![time(1)], vec![time(2)], vec![attributes(0, "a")], vec![attributes(0, "b")]];
    let hashes = variants.map(|metadata| {
        let replica = Replica::new(options());
        replica.write([vec![put("key", noise(5))], metadata].concat());
        let online = replica.store.export().hash_range(ScanRange::default(), u64::MAX).unwrap().hash;
        replica.store.close().unwrap();
        (online, replica.offline_hash(dir()))
    });
    for (number, (online, offline)) in hashes.iter().enumerate() {
        assert!(hashes[..number].iter().all(|other| other.0 != *online && other.1 != *offline), "{number}");
    }
}

/// Catches: a node that stops at a join, because a table with other keys is damaged.
#[test]
fn a_join_reads_only_the_keys_of_its_parts() {
    let replica = Replica::filled();
    replica.store.flush().unwrap();
    let list = replica.upload(&[(1, 10), (2, 10)]);
    let data_bytes = replica.data_bytes(&replica.only_table());
    (0..data_bytes)
        .step_by(20)
        .for_each(|offset| replica.disk.corrupt(&replica.only_table(), offset, 1).unwrap());
    let log = replica.store.log();
    let entry = log.append_next(1, 0, vec![join("new", &list)], None).unwrap();
    log.set_committed(entry.at.index + 1);
    log.wait_durable().unwrap();
    assert!(replica.store.can_evaluate(&entry).is_err_and(|error| error.is_damage()));
    let of_other_replica = WriteOutcome::Done { revision: entry.at.index << 16 };
    replica.store.apply_as(&entry, Some(of_other_replica.into())).unwrap();
    assert_eq!(replica.find("new").slot.value_bytes(), 20);
}

#[test]
fn a_healed_table_has_the_extras_of_its_lost_versions() {
    let (replica, other) = (Replica::filled(), Replica::filled());
    replica.store.flush().unwrap();
    replica.store.close().unwrap();
    let table = replica.only_table();
    let data_bytes = replica.data_bytes(&replica.only_table());
    (0..data_bytes).step_by(20).for_each(|offset| replica.disk.corrupt(&table, offset, 1).unwrap());
    let store = open(&replica.environment, dir(), options());
    store.verify().unwrap_err();
    let damage = store.lost_versions().unwrap().remove(0);
    let list = |range| other.store.list_versions(&range, usize::MAX).unwrap();
    let mut lists: Vec<_> = damage.key_ranges().into_iter().map(list).collect();
    assert_eq!(lists.iter().map(|list| list.versions.len()).sum::<usize>(), expected().len());
    // As from a replica that has this value in a segment.
    lists
        .iter_mut()
        .flat_map(|list| &mut list.versions)
        .find(|version| version.key == "short")
        .unwrap()
        .value = None;
    let mut repair = store.plan_repair(damage, &lists).unwrap();
    for (key, revision) in repair.without_value() {
        repair.add_value(other.store.export().version(&key, revision).unwrap().unwrap()).unwrap();
    }
    store.repair_table(repair).unwrap();
    assert_complete(&store);
}

#[test]
fn a_repair_keeps_the_extras_from_each_source() {
    for source in ["log", "table", "log of a lost table", "table without a footer"] {
        let replica = Replica::filled();
        match source {
            "log" => replica.store.log().make_durable().unwrap(),
            "log of a lost table" => replica.store.flush().unwrap(),
            _ => replica.compact_and_purge(),
        }
        if source == "table without a footer" {
            let first = replica.store.state().segments.values().next().unwrap().file;
            replica.store.collect(&[first]).unwrap();
        }
        replica.store.stop();
        let hash = replica.offline_hash(dir());
        if source == "log of a lost table" {
            replica.disk.remove(&replica.only_table()).unwrap();
        } else if source == "table without a footer" {
            let table = replica.only_table();
            replica
                .disk
                .corrupt(&table, replica.disk.read_file(&table).unwrap().len() as u64 - 20, 1)
                .unwrap();
        }
        let (store, report) = replica.repaired();
        assert_eq!(report.content_hash, hash, "{source}: {report:?}");
        assert_complete(&store);
    }
}

/// Catches: flushed entries that give only their values to a repair, if the log does not reach back to its first entry.
#[test]
fn a_repair_takes_the_metadata_of_a_lost_table_from_the_rest_of_the_log() {
    let replica = Replica::new(options());
    replica.write(vec![Op::Delete { key: "first".into() }]);
    replica.compact_and_purge();
    replica.write(vec![put("short", noise(5)), put("long", noise(5_000)), attributes(1, "a"), time(1)]);
    replica.store.flush().unwrap();
    let expected = described(&replica.store);
    replica.store.stop();
    replica.disk.remove(&replica.only_table()).unwrap();
    assert!(described(&replica.repaired().0) == expected);
}

#[test]
fn checkpoints_and_restored_backups_have_the_extras() {
    for is_flushed in [false, true] {
        let replica = Replica::filled();
        if is_flushed {
            replica.compact_and_purge();
        }
        let (checkpoint, backup) = (Path::new("/checkpoint"), Path::new("/backup"));
        replica.store.checkpoint(checkpoint).unwrap();
        replica.restore_backup(backup);
        for copy in [checkpoint, backup] {
            assert_complete(&open(&replica.environment, copy, options()));
        }
    }
}

#[test]
fn an_embedded_database_keeps_the_extras_that_it_finds() {
    let replica = Replica::filled();
    replica.store.stop();
    let db = Db::open_in(&replica.environment, dir(), options()).unwrap();
    db.flush().unwrap();
    db.put("before", noise(5)).unwrap();
    db.compact_range(&ScanRange::default()).unwrap();
    assert_complete(db.store());
}

/// Catches: a seek that returns a key twice, an older version, or a deleted key; one that reads all keys on its way.
#[test]
fn a_scan_seeks_only_forward_and_skips_the_blocks_between() {
    let replica = Replica::new(Options { keep_versions: 100, ..options() });
    let key = |number: usize| format!("{number:04}");
    for step in [1, 2, 3] {
        replica.write((0..3_000).step_by(step).map(|number| put(key(number), noise(step))).collect());
        if step < 3 {
            replica.store.flush().unwrap();
        }
    }
    replica.write(vec![Op::Delete { key: key(2_000).into() }]);
    let snapshot = replica.store.snapshot();
    let mut scan = snapshot.scan(ScanRange::between(key(6)..key(2_900))).unwrap();
    let blocks_read = || replica.store.stats().unwrap().caches.data_blocks_read;
    let blocks_before = blocks_read();
    for (target, next) in [
        ("", Some((6, 3))),
        ("0006", Some((7, 1))),
        ("0008", Some((8, 2))),
        ("1001x", Some((1_002, 3))),
        ("0500", Some((1_003, 1))),
        ("2000", Some((2_001, 3))),
        ("2900", None),
        ("2100", None),
    ] {
        scan.seek(target.as_bytes()).unwrap();
        let found = scan.next().map(Result::unwrap).map(|item| (item.key, item.slot.value_bytes()));
        assert_eq!(found, next.map(|(number, bytes)| (key(number).into(), bytes)), "{target}");
    }
    let blocks = blocks_read() - blocks_before;
    assert!((1..30).contains(&blocks), "{blocks} blocks");
    let mut descending = snapshot.scan_in(ScanRange::default(), ScanOrder::Descending).unwrap();
    assert!(matches!(descending.seek(b"1"), Err(StoreError::Invalid(_))));
}

/// The example of `docs/dev/format/sst.md`.
#[test]
fn the_encoding_of_metadata_is_fixed() {
    let decode = |bytes: &[u8]| VersionMetadata::decode(&Bytes::copy_from_slice(bytes));
    let metadata = VersionMetadata::new(Some(1_800_000_000), "ab".into());
    let encoded = [3, 0x00, 0xd2, 0x49, 0x6b, 2, b'a', b'b'];
    assert_eq!((metadata.encode(), decode(&encoded)), (encoded.into(), Ok(metadata)));
    let too_long = [&[2, 0x81, 0x40][..], &[0; ATTRIBUTES_BYTES_MAX + 1]].concat();
    for wrong in [&[][..], &encoded[..7], &[0, 0], &[2, 0], &[4], &too_long] {
        assert!(decode(wrong).is_err(), "{wrong:?}");
    }
}
