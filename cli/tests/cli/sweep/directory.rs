//! The data directory of a node with all kinds of files, and where each of its values is.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kv_api::system_keys::USER_PREFIX;
use kv_fixture::rng::TestRng;
use kv_fixture::stepped;
use kv_lsm::cold::ColdOptions;
use kv_lsm::gc::{Eligibility, GcOptions, file_usage};
use kv_lsm::keeping::{KeepRule, KeepRules};
use kv_lsm::key::InternalValue;
use kv_lsm::{ClockOffsets, Options, ScanItem, ScanRange, Store, StoreIdentity, WriteOutcome};
use kv_manifest::{DirectoryIdentity, ManifestState, names};
use kv_objects::BlockingObjects;
use kv_vfs::{FileIdentity, RealVfs};
use kv_vlog::{
    Compression, Entry, Expiry, Op, OpValue, PartList, PartName, PartSource, Payload, Position, StoredValue,
    UploadId, Vote,
};
use tempfile::TempDir;

/// Token of the S3 user, which no tool may show.
pub const SECRET: &[u8; 32] = b"Sq7Zk2Wm9Xv4Jr8Ty3Bn6Lp1Hd5Gc0Fe";
/// Name of this user.
pub const USER: &str = "alice";
/// Start of the keys whose values have three parts.
pub const LONG: &str = "long/";

/// The parts of a value fit into no single segment.
const PART_BYTES: usize = 22_000;

/// A stopped node.
pub struct SweptNode {
    home: TempDir,
    pub state: ManifestState,
    /// Current values, without reserved keys.
    pub values: BTreeMap<Bytes, Bytes>,
    /// Each stored key, with the names of the files that have its value and its parts.
    pub files_by_key: BTreeMap<Bytes, BTreeSet<String>>,
}

/// Writes entries as Raft would.
struct Writer {
    store: Arc<Store>,
    rng: TestRng,
    values: BTreeMap<Bytes, Bytes>,
}

impl SweptNode {
    /// `is_killed`: the last entries are in no table. Otherwise, the node has stopped cleanly.
    pub fn create(seed: u64, is_killed: bool) -> Self {
        let home = tempfile::tempdir().unwrap();
        let [data, cold] = ["data", "cold"].map(|name| home.path().join(name));
        std::fs::create_dir(&data).unwrap();
        std::fs::create_dir(&cold).unwrap();
        let (environment, executor) = stepped();
        let identity = StoreIdentity { cluster_id: [7; 16], node_id: 1, incarnation: seed + 1 };
        let open = || Store::open(&environment, &data, options(&cold), Some(identity)).unwrap();
        let mut writer = Writer { store: open(), rng: TestRng::new(seed), values: BTreeMap::new() };
        let vote = Vote { term: 1, node: Some(1), committed: true };
        writer.store.log().save_vote(vote, Box::new(|_| {})).unwrap();
        writer.write(vec![KeepRules::put(&[("versions/".into(), KeepRule::default())].into())]);
        writer.write_user();
        for round in 0..3 {
            writer.round(round);
            writer.store.flush().unwrap();
        }
        writer.store.compact_range(&ScanRange::default()).unwrap();
        // A start replaces the manifest, so the directory gets a history.
        writer.store.close().unwrap();
        writer.store = open();
        writer.round(3);
        writer.store.flush().unwrap();
        writer.write_user();
        writer.write_short_values(4);
        // Last, so that no new segment takes the recycled file.
        writer.collect_and_move();
        writer.store.record_clock_offsets(|_| Some(ClockOffsets::default())).unwrap();

        let Writer { store, values, .. } = writer;
        let items: Vec<ScanItem> = store.scan(ScanRange::default()).unwrap().map(Result::unwrap).collect();
        let segments_by_key: Vec<_> =
            items.into_iter().map(|item| (item.key.clone(), segments_of(&item))).collect();
        // An idle log records that its last entries are durable and committed.
        executor.advance(Duration::from_millis(100));
        if !is_killed {
            store.close().unwrap();
        }
        store.stop();
        let place = DirectoryIdentity { number: 0, copy_of: None, identity: FileIdentity::default() };
        std::fs::write(data.join(names::DIRECTORY_IDENTITY), place.to_string()).unwrap();
        std::fs::write(data.join(names::LOCK), "pid 1").unwrap();

        let state = kv_manifest::dump_manifest(&RealVfs, &data).unwrap().state;
        let file_of = |segment: &u64| names::segment_name(state.segments[segment].file);
        let files_by_key = segments_by_key
            .into_iter()
            .map(|(key, segments)| (key, segments.iter().map(file_of).collect()))
            .collect();
        Self { home, state, values, files_by_key }
    }

    /// Returns the data directory, which no test may change.
    pub fn data(&self) -> PathBuf {
        self.home.path().join("data")
    }

    /// Returns the argument of `--cold`.
    pub fn cold(&self) -> String {
        self.home.path().join("cold").display().to_string()
    }

    /// Returns the stored keys that need this file.
    pub fn keys_in(&self, file: &str) -> BTreeSet<Bytes> {
        self.files_by_key
            .iter()
            .filter(|(_, files)| files.contains(file))
            .map(|(key, _)| key.clone())
            .collect()
    }

    /// Returns true for the file of a segment that a start reads.
    pub fn is_replayed(&self, file: &str) -> bool {
        let replayed =
            self.state.segments.range(self.state.replay_from.unwrap()..).map(|(_, segment)| segment);
        let mut of_log = replayed.filter(|it| it.kind == kv_manifest::SegmentKind::Log);
        of_log.any(|segment| names::segment_name(segment.file) == file)
    }
}

fn options(cold: &Path) -> Options {
    let objects = BlockingObjects::open(&cold.to_str().unwrap().parse().unwrap()).unwrap();
    Options {
        segment_bytes: 64 << 10..=64 << 10,
        table_bytes: 400,
        block_bytes: 256,
        change_list_bytes: 1 << 20,
        change_log_bytes: 1 << 30,
        log_kept_bytes: Some(1 << 30),
        gc: GcOptions { automatic: false, ..GcOptions::default() },
        cold: ColdOptions { objects: Some(Arc::new(objects)), disk_percent: 100, ..ColdOptions::default() },
        ..Options::default()
    }
}

fn segments_of(item: &ScanItem) -> Vec<u64> {
    let InternalValue::Pointer(at, _) = &item.slot else { return Vec::new() };
    let parts = item.parts().into_iter().flat_map(|parts| parts.iter());
    parts.map(|part| part.pointer.segment).chain([at.segment]).collect()
}

/// Without compression, a search in a file finds the value.
fn put(key: impl AsRef<[u8]>, value: Bytes) -> Op {
    let key = Bytes::copy_from_slice(key.as_ref());
    let plain = Compression { level: None, ..Compression::default() };
    Op::Put { value: OpValue::Full(StoredValue::new(&key, value, &plain)), key }
}

impl Writer {
    /// Appends an entry in a group of its own, and applies it. Returns its revision.
    fn write(&mut self, ops: Vec<Op>) -> u64 {
        let log = self.store.log();
        let index = log.state().last.map_or(1, |last| last.index + 1);
        let entry = Entry { at: Position { term: 1, index }, time: 1_000, payload: Payload::Ops(ops) };
        log.append(vec![entry], Box::new(|_| {})).unwrap();
        log.wait_durable().unwrap();
        log.set_committed(index + 1);
        let outcome = self.store.apply(&log.entries(index..index + 1, 0, false).unwrap()[0]).unwrap();
        let WriteOutcome::Done { revision } = outcome else { unreachable!("no entry has a condition") };
        revision
    }

    fn put(&mut self, key: String, length: usize) -> Op {
        let value = self.rng.bytes(length);
        self.values.insert(key.clone().into(), value.clone());
        put(key, value)
    }

    /// Writes values of all kinds. Some stay, and later rounds replace or delete others.
    fn round(&mut self, round: u8) {
        self.write_short_values(round);
        let upload = UploadId([round + 1; _]);
        let value = self.rng.bytes(3 * PART_BYTES);
        let write_part = |(number, part): (u32, &[u8])| {
            let seq = self.write(vec![put(upload.part_key(number), value.slice_ref(part))]);
            PartName { number, seq, bytes: part.len() as u32 }
        };
        let parts = (0..).zip(value.chunks(PART_BYTES)).map(write_part).collect();
        let key = Bytes::from(format!("{LONG}{round}"));
        let list = PartList { source: PartSource::Upload, upload, parts }.to_stored(&key, Expiry::NEVER);
        self.write(vec![Op::Put { key: key.clone(), value: OpValue::Full(list) }]);
        self.values.insert(key, value);
    }

    fn write_short_values(&mut self, round: u8) {
        let mut ops = Vec::new();
        for number in 0..4 {
            ops.push(self.put(format!("stays/{round}-{number}"), [30, 1_500][number % 2]));
        }
        self.write(std::mem::take(&mut ops));
        for number in 0..6 {
            let key = format!("changes/{number}");
            if self.rng.once_in(5) {
                self.values.remove(key.as_bytes());
                ops.push(Op::Delete { key: key.into() });
            } else {
                ops.push(self.put(key, [30, 1_500][number % 2]));
            }
        }
        self.write(ops);
        let versions = vec![self.put("versions/a".into(), 1_500), self.put("versions/b".into(), 30)];
        self.write(versions);
    }

    /// Writes an S3 user with the role `write`.
    fn write_user(&mut self) {
        let record = [&[1][..], SECRET, &[1, 0]].concat();
        self.write(vec![put([USER_PREFIX, USER.as_bytes()].concat(), record.into())]);
    }

    /// Purges the log. Then moves its oldest file to object storage, and collects the next one. The others stay.
    fn collect_and_move(&mut self) {
        self.store.purge(self.store.purge_candidate(0).unwrap()).unwrap();
        let mut files = file_usage(&self.store.state());
        files.retain(|file| file.standing == Eligibility::Complete);
        assert!(files.len() >= 3, "{files:?}");
        self.store.move_to_cold(files[0].file).unwrap();
        self.store.collect(&[files[1].file]).unwrap();
    }
}
