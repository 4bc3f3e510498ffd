//! Fixtures: stores on a disk in memory, driven as a consensus library drives them.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use kv_fixture::rng::TestRng;
use kv_lsm::{
    Environment, ExportRecord, Options, ScanRange, StateExport, StateImport, Store, StoreError, StoreIdentity,
};
use kv_manifest::cross_check;
use kv_tools::offline::{CheckReport, check};
use kv_vfs::{ManualClock, MemVfs, SteppedExecutor, Vfs};
use kv_vlog::{Compression, Entry, Op, OpValue, Payload, Position, StoredValue};

pub type Contents = BTreeMap<Bytes, Bytes>;
/// Change of a key: its new value, or `None` for a delete.
pub type Change = (Bytes, Option<Bytes>);

/// Argument of [`Store::purge_candidate`]: bytes of the log to keep for followers.
pub const KEEP_NOTHING: u64 = 0;

pub fn dir() -> &'static Path {
    Path::new("/data")
}

pub fn term_index(term: u64, index: u64) -> Position {
    Position { term, index }
}

/// Returns options with limits so small that a few writes cause a flush, a new segment and a compaction.
pub fn options() -> Options {
    Options {
        memtable_bytes_max: 8 << 10,
        memtable_entries_max: 12,
        log_flush_bytes_max: 256 << 10,
        segment_bytes: 64 << 10..=64 << 10,
        group_bytes_max: 8 << 10,
        tail_cache_bytes: 16 << 10,
        l0_tables_max: 2,
        table_bytes: 512,
        block_bytes: 256,
        ..Options::default()
    }
}

/// Returns a value that differs for each seed. Values of odd seeds can be compressed, others cannot.
pub fn value(seed: u64, length: usize) -> Bytes {
    let mut rng = TestRng(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1);
    let repeats = if seed.is_multiple_of(2) { 1 } else { 64 };
    let mut bytes = Vec::with_capacity(length + repeats);
    while bytes.len() < length {
        bytes.extend(std::iter::repeat_n(rng.byte(), repeats));
    }
    bytes.truncate(length);
    bytes.into()
}

pub fn key(number: u64) -> Bytes {
    format!("key{number}").into()
}

/// Returns the change that the tests write with the log entry at `index`. It is always the same, so
/// [`contents_after`] knows what a store must contain.
///
/// By their lengths, values are stored in tables, in the log, or in the log as several chunks. Some changes
/// are overwrites or deletes.
pub fn change(index: u64) -> Change {
    /// Values of the first entries. Most tests write them, and making them takes longer than storing them.
    static MADE: [OnceLock<Bytes>; 1024] = [const { OnceLock::new() }; 1024];
    const LENGTHS: [usize; 8] = [100, 1 << 10, 0, 3_000, 1_500, 300_000, 40, 9_000];
    let random = index.wrapping_mul(2_654_435_761) >> 7;
    let length = LENGTHS[(index % 8) as usize];
    let make = || value(index, length);
    let value = || MADE.get(index as usize).map_or_else(make, |made| made.get_or_init(make).clone());
    (key(random % 90), (!random.is_multiple_of(5)).then(value))
}

/// A disk and the environment of one process. The disk outlives the process.
pub struct World {
    pub vfs: Arc<dyn Vfs>,
    pub environment: Environment,
    /// Executor that simulates background work; `None` with real threads.
    pub executor: Option<SteppedExecutor>,
}

impl World {
    /// Returns a world with simulated time. Background work runs only when the test advances the time.
    pub fn stepped(vfs: Arc<dyn Vfs>) -> Self {
        let clock = Arc::new(ManualClock::default());
        let executor = SteppedExecutor::new(clock.clone());
        let environment = Environment { vfs: vfs.clone(), clock, executor: Arc::new(executor.clone()) };
        Self { vfs, environment, executor: Some(executor) }
    }

    pub fn open(&self) -> Result<Node, StoreError> {
        self.open_with(options())
    }

    pub fn open_with(&self, options: Options) -> Result<Node, StoreError> {
        self.vfs.create_dir_all(dir())?;
        self.vfs.sync_dir(Path::new("/"))?;
        let identity_if_new = StoreIdentity { cluster_id: [7; 16], node_id: 1, incarnation: 3 };
        let store = Store::open(&self.environment, dir(), options, Some(identity_if_new))?;
        // The log does not record every commit at once, so recovery may not know that the last entries are
        // committed. Here no other node can replace these entries, so all of them can be applied.
        for entry in store.take_uncommitted() {
            store.apply(&entry)?;
        }
        Ok(Node { store })
    }

    /// Runs background work. An idle log then records which entries are committed.
    pub fn run_background_work(&self) {
        self.executor.as_ref().unwrap().advance(Duration::from_millis(100));
    }
}

/// Returns an empty disk in memory, and a world with this disk.
pub fn memory() -> (MemVfs, World) {
    let disk = MemVfs::new();
    let world = World::stepped(Arc::new(disk.clone()));
    (disk, world)
}

/// A store, with methods that append and apply entries.
pub struct Node {
    pub store: Arc<Store>,
}

impl Node {
    /// Returns the index of the last log entry; 0 if the log is empty.
    pub fn last(&self) -> u64 {
        self.store.log().state().last.map_or(0, |last| last.index)
    }

    /// Appends an entry, and waits until it is durable.
    pub fn append(&self, term: u64, payload: Payload) -> Result<Position, StoreError> {
        let at = term_index(term, self.last() + 1);
        self.store.log().append(vec![Entry { at, time: 0, payload }], Box::new(|_| {}))?;
        self.store.log().wait_durable()?;
        Ok(at)
    }

    /// Commits and applies all entries up to `to`.
    pub fn apply(&self, to: u64) -> Result<(), StoreError> {
        self.store.log().set_committed(to + 1);
        let from = self.store.applied().map_or(1, |at| at.index + 1);
        // Each call returns one entry, however low `bytes_max` is.
        let (bytes_max, with_values) = (0, false);
        for index in from..=to {
            for entry in self.store.log().entries(index..index + 1, bytes_max, with_values)? {
                self.store.apply(&entry)?;
            }
        }
        Ok(())
    }

    /// Appends and applies one entry with these changes, in term 1.
    pub fn write(&self, changes: &[Change]) -> Result<Position, StoreError> {
        self.write_in_term(1, changes)
    }

    pub fn write_in_term(&self, term: u64, changes: &[Change]) -> Result<Position, StoreError> {
        let at = self.append(term, ops(changes))?;
        self.apply(at.index)?;
        Ok(at)
    }

    /// Continues the log up to the index `last`, in term 1. Each entry has its [`change`].
    pub fn write_entries_to(&self, last: u64) {
        self.write_entries_in_term(1, last);
    }

    /// Continues the log like [`Self::write_entries_to`], but in this term.
    pub fn write_entries_in_term(&self, term: u64, last: u64) {
        while self.last() < last {
            self.write_in_term(term, &[change(self.last() + 1)]).unwrap();
        }
    }

    pub fn contents(&self) -> Contents {
        contents(&self.store, self.store.scan(ScanRange::default()).unwrap())
    }
}

pub fn ops(changes: &[Change]) -> Payload {
    let op = |(key, value): &Change| match value {
        Some(value) => {
            let stored = StoredValue::new(key, value.clone(), &Compression::default());
            Op::Put { key: key.clone(), value: OpValue::Full(stored) }
        }
        None => Op::Delete { key: key.clone() },
    };
    Payload::Ops(changes.iter().map(op).collect())
}

/// Returns the contents that a store must have after the [`change`]s of all entries up to `last`.
pub fn contents_after(last: u64) -> Contents {
    apply_all((1..=last).map(change))
}

fn apply_all(changes: impl Iterator<Item = Change>) -> Contents {
    let mut contents = Contents::new();
    for (key, value) in changes {
        match value {
            Some(value) => drop(contents.insert(key, value)),
            None => drop(contents.remove(&key)),
        }
    }
    contents
}

pub fn contents(store: &Store, scan: kv_lsm::Scan) -> Contents {
    let read = |item: Result<kv_lsm::ScanItem, StoreError>| {
        let item = item.unwrap();
        let value = store.value(&item.key, item.revision, &item.slot, None).unwrap().value;
        (item.key, value)
    };
    scan.map(read).collect()
}

/// Reads all records of an export.
pub fn records(export: &StateExport) -> Vec<ExportRecord> {
    records_in_pages(export, 1 << 20)
}

/// Reads all records of an export, in pages of at most `bytes_max` bytes.
pub fn records_in_pages(export: &StateExport, bytes_max: usize) -> Vec<ExportRecord> {
    let mut records: Vec<ExportRecord> = Vec::new();
    loop {
        let page = export.page(records.last().map(|last| &last.key), bytes_max).unwrap();
        let bytes: usize = page.iter().map(ExportRecord::bytes).sum();
        assert!(bytes <= bytes_max || page.len() == 1, "{} records of {bytes} bytes", page.len());
        if page.is_empty() {
            return records;
        }
        records.extend(page);
    }
}

pub fn receive(store: &Store, records: &[ExportRecord]) -> Result<StateImport, StoreError> {
    let mut receiver = store.begin_import()?;
    records.iter().try_for_each(|record| receiver.add(record.clone()))?;
    Ok(receiver)
}

/// Installs the whole state of another node. Returns false if the store is already as new.
pub fn install(from: &StateExport, to: &Node) -> Result<bool, StoreError> {
    let receiver = receive(&to.store, &records_in_pages(from, 64 << 10))?;
    to.store.install(receiver, from.at().unwrap(), from.time(), from.membership())
}

/// Checks that a closed directory has no damage.
#[track_caller]
pub fn assert_intact(vfs: &Arc<dyn Vfs>) -> CheckReport {
    let report = check(vfs, dir(), &|_| {}).unwrap();
    assert!(report.problems.is_empty(), "{:?}", report.problems);
    report
}

/// Returns the files in the directory that the manifest of the running store does not name.
pub fn orphans(vfs: &dyn Vfs, store: &Store) -> Vec<String> {
    let check = cross_check(vfs, dir(), &store.state()).unwrap();
    assert!(check.problems.is_empty(), "{:?}", check.problems);
    check.orphans
}

#[track_caller]
pub fn assert_no_orphans(vfs: &dyn Vfs, store: &Store) {
    let orphans = orphans(vfs, store);
    assert!(orphans.is_empty(), "{orphans:?}");
}

/// Returns the [`change`] of an entry, with its value cut to at most 2,600 bytes.
pub fn small_change(index: u64) -> Change {
    let (key, value) = change(index);
    (key, value.map(|value| value.slice(..value.len().min(2_600))))
}

/// Returns the contents that a store must have after the [`small_change`]s of all entries up to `last`.
pub fn small_contents_after(last: u64) -> Contents {
    apply_all((1..=last).map(small_change))
}
