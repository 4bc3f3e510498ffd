//! Small data directory with every kind of file, closed cleanly.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use kv_fixture::rng::TestRng;
use kv_lsm::gc::{Eligibility, file_usage};
use kv_lsm::{Options, Store, StoreIdentity};
use kv_manifest::names::{self, FileName};
use kv_vfs::{MemVfs, Survival, Vfs};
use kv_vlog::{
    Compression, Entry, Expiry, LogState, LogTime, Op, OpValue, Payload, Position, StoredValue, Vote, seq_of,
};

use crate::node::{Contents, contents, records_of};
use crate::values::key;
use crate::world::{TestProcess, dir, options, shared};

/// Data directory, and its expected contents.
#[derive(Debug)]
pub struct Fixture {
    disk: MemVfs,
    ours: StoreIdentity,
    files: BTreeMap<PathBuf, Vec<u8>>,
    /// Expected keys and values.
    pub(super) contents: Contents,
    pub(super) entries: Vec<Entry>,
    pub(super) vote: Option<Vote>,
    pub(super) state: LogState,
}

/// Three processes write to the directory, one after the other. This is how many entries each of them writes:
/// only a few, so that each bit of the files can be tested.
const ENTRIES: [u64; 3] = [7, 9, 5];

impl Fixture {
    /// Creates a fixture. Each number gives a node of another cluster, but the same file names.
    #[must_use]
    pub fn new(number: u8) -> Self {
        let mut fixture = Self {
            disk: MemVfs::new(),
            ours: StoreIdentity { cluster_id: [number; 16], node_id: 1, incarnation: number.into() },
            files: BTreeMap::new(),
            contents: Contents::new(),
            entries: Vec::new(),
            vote: None,
            state: LogState::default(),
        };
        let mut rng = TestRng(number.into());
        for (process, count) in (0..).zip(ENTRIES) {
            let store = fixture.open(&fixture.disk).unwrap();
            if process == 1 {
                install(&store, &mut rng);
            }
            if process == 2 {
                collect(&store);
            }
            write(&store, &mut rng, count);
            store.close().unwrap();
        }
        let store = fixture.open(&fixture.disk).unwrap();
        let is_recycled = store.state().segments.values().any(|segment| segment.generation > 0);
        assert!(is_recycled, "no segment is in a recycled file");
        fixture.contents = contents(&store).unwrap();
        let first = store.log().state().purged.map_or(0, |at| at.index + 1);
        let (bytes_max, with_values) = (u64::MAX, true);
        fixture.entries = store.log().entries(first..u64::MAX, bytes_max, with_values).unwrap();
        (fixture.vote, fixture.state) = (store.log().vote(), store.log().state());
        store.close().unwrap();
        let read = |path: PathBuf| (path.clone(), fixture.disk.read_file(&path).unwrap());
        fixture.files = fixture.disk.files().into_iter().map(read).collect();
        fixture
    }

    /// Opens the directory on this disk with the identity of its node.
    pub(super) fn open(&self, disk: &MemVfs) -> Result<Arc<Store>, kv_lsm::StoreError> {
        let vfs: Arc<dyn Vfs> = shared(disk);
        kv_vfs::create_dir(&*vfs, dir())?;
        let process = TestProcess::new(());
        // The fixture never fills a memtable of this size.
        let options = Options { memtable_entries_max: 1_000, memtable_bytes_max: 1 << 20, ..options() };
        Store::open(&process.environment(&vfs), dir(), options, Some(self.ours))
    }

    /// Returns a disk with a copy of the directory.
    #[must_use]
    pub fn disk(&self) -> MemVfs {
        self.disk.crash_clone(&Survival::Everything)
    }

    /// All files.
    pub fn files(&self) -> impl Iterator<Item = (&PathBuf, &Vec<u8>)> {
        self.files.iter()
    }

    pub(super) fn bytes(&self, path: &Path) -> &[u8] {
        &self.files[path]
    }
}

fn write(store: &Store, rng: &mut TestRng, count: u64) {
    let first = store.log().state().last.map_or(0, |at| at.index + 1);
    // `entries` returns at least one entry, however small `bytes_max` is.
    let (bytes_max, with_values) = (0, false);
    for index in first..first + count {
        let entry = crate::node::entry(Position { term: 1 + first / 4, index }, payload(rng, index));
        store.log().append(vec![entry], Box::new(|_| {})).unwrap();
        store.log().wait_durable().unwrap();
        store.log().set_committed(index + 1);
        for entry in store.log().entries(index..index + 1, bytes_max, with_values).unwrap() {
            store.apply(&entry).unwrap();
        }
        if index % 5 == 4 {
            store.flush().unwrap();
        }
    }
    let vote = Vote { term: 1 + first, node: Some(2), committed: false };
    store.log().save_vote(vote, Box::new(|_| {})).unwrap();
}

/// Installs a snapshot with the current contents and three more keys, so that there are value segments,
/// too.
fn install(store: &Store, rng: &mut TestRng) {
    // The snapshot includes entries that this log does not have, as for a follower that lacks purged entries.
    let index = store.log().state().last.map_or(0, |at| at.index + 3);
    let mut all = contents(store).unwrap();
    for (number, length) in [(0, 3_000), (1, 50), (2, 1_200)] {
        // One value without expiry, and two that expire long after the test.
        let expires = if number == 0 { Expiry::NEVER } else { Expiry::at(LogTime::MAX) };
        let metadata = kv_lsm::VersionMetadata::new(Some(7), vec![b'a'; number.into()].into());
        all.insert(
            format!("sent{number}").into(),
            (seq_of(index, number), rng.bytes(length), expires, metadata),
        );
    }
    let mut receiver = store.begin_import().unwrap();
    records_of(&all).into_iter().for_each(|record| receiver.add(record).unwrap());
    let at = Position { term: 1 + index / 4, index };
    assert!(store.install(receiver, at, store.log_time(), store.membership()).unwrap());
}

/// Runs GC on the values of the snapshot, so that there is a file with a remap, too.
fn collect(store: &Store) {
    let complete =
        file_usage(&store.state()).into_iter().filter(|file| file.standing == Eligibility::Complete);
    let live: Vec<u64> = complete.filter(|file| file.live_values > 0).map(|file| file.file).collect();
    store.collect(&live).unwrap();
    assert!(store.state().segments.values().any(|segment| segment.remapped), "nothing was moved");
}

/// Returns payloads with each kind of value and operation in turn. Incompressible values are short, to keep
/// files small. The others repeat each random byte: the second argument of [`TestRng::bytes`] says how often.
fn payload(rng: &mut TestRng, index: u64) -> Payload {
    let put = |number, value| {
        let (key, compression) = (key(number), Compression::default());
        let value = OpValue::Full(StoredValue::new(&key, value, &compression));
        Op::Put { key, value }
    };
    match index % 7 {
        0 => Payload::Membership(rng.bytes(40)),
        1 => Payload::Ops(vec![put(index, rng.runs(280_000, 70_000))]),
        2 => Payload::Ops(vec![Op::Delete { key: key(index / 2) }, put(1, rng.bytes(30))]),
        3 => Payload::Ops(vec![put(index, rng.bytes(1_500))]),
        4 => Payload::Ops(vec![put(index, rng.runs(4_000, 100))]),
        5 => Payload::Blank,
        _ => Payload::Ops((0..4).map(|n| put(n + index, rng.bytes(100))).collect()),
    }
}

/// Returns the kind of a file.
pub(super) fn kind_of(path: &Path) -> &'static str {
    match path.file_name().and_then(|name| name.to_str()).and_then(names::parse) {
        Some(FileName::Manifest(_)) => "manifest",
        Some(FileName::Segment(_)) => "segment",
        Some(FileName::Recycled(_)) => "recycled file",
        Some(FileName::Obsolete(_)) => "obsolete file",
        Some(FileName::Table(_)) => "table",
        Some(FileName::Current) => "CURRENT",
        _ => "other",
    }
}
