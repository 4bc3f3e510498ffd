//! A node on a disk in memory, whose log has exactly the entries that a test writes.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use kv_lsm::{Expect, ScanRange, Store, WriteOutcome};
use kv_tools::repair::{RepairOptions, RepairReport, repair};
use kv_vfs::{MemVfs, SteppedExecutor, Vfs};
use kv_vlog::{
    Compression, Entry, Expiry, KEPT_PREFIX, LogTime, Op, OpValue, PartList, PartName, PartSource, Payload,
    Position, StoredValue, UploadId,
};

use super::histories::{DIR, environment, open_node, options};

/// Key of the entry that a test loses.
pub const HOLE: &str = "only in the hole";

/// Revision and value of each key, without the hidden keys of kept versions.
pub type Versions = BTreeMap<Bytes, (u64, Bytes)>;

pub struct Script {
    pub disk: MemVfs,
    pub store: Arc<Store>,
    _executor: SteppedExecutor,
    /// Log time of the next entries.
    pub time: LogTime,
    /// Contents after each entry.
    pub states: Vec<Versions>,
}

impl Script {
    pub fn new() -> Self {
        let disk = MemVfs::new();
        disk.create_dir_all(Path::new(DIR)).unwrap();
        Self::open(disk, vec![Versions::new()])
    }

    fn open(disk: MemVfs, states: Vec<Versions>) -> Self {
        let (environment, _executor) = environment(&disk);
        Self { store: open_node(&environment), disk, _executor, time: 1_000, states }
    }

    /// Flushes, and removes all entries from the log, so that only tables have their versions.
    pub fn flush_and_purge(self) -> Self {
        self.store.close().unwrap();
        let mut script = Self::open(self.disk, self.states);
        // The segment of the last flushed entry stays.
        script.write([]);
        script.store.flush().unwrap();
        script.store.purge(script.store.flushed().unwrap()).unwrap();
        script.store.gc_run().unwrap();
        script
    }

    /// Appends an entry in a group of its own, and applies it.
    pub fn write(&mut self, ops: impl IntoIterator<Item = Op>) -> WriteOutcome {
        let log = self.store.log();
        let index = self.states.len() as u64;
        let payload = Payload::Ops(ops.into_iter().collect());
        let entry = Entry { at: Position { term: 1, index }, time: self.time, payload };
        log.append(vec![entry], Box::new(|_| {})).unwrap();
        log.wait_durable().unwrap();
        log.set_committed(index + 1);
        let outcome = self.store.apply(&log.entries(index..index + 1, 0, false).unwrap()[0]).unwrap();
        self.states.push(versions(&self.store));
        outcome
    }

    /// Writes an entry that takes effect. Returns its revision.
    #[track_caller]
    pub fn done(&mut self, ops: impl IntoIterator<Item = Op>) -> u64 {
        let WriteOutcome::Done { revision } = self.write(ops) else { panic!("the entry has no effect") };
        revision
    }

    #[track_caller]
    pub fn refused(&mut self, ops: impl IntoIterator<Item = Op>) {
        assert!(matches!(self.write(ops), WriteOutcome::Refused { .. }));
    }

    /// Writes the only part of an upload. Returns its list.
    pub fn upload(&mut self, id: u8, value: &str) -> PartList {
        let upload = UploadId([id; _]);
        let seq = self.done([put(upload.part_key(0), value)]);
        let parts = vec![PartName { number: 0, seq, bytes: value.len() as u32 }];
        PartList { source: PartSource::Upload, upload, parts }
    }

    /// Ends the process without a flush. Its log records that all entries are committed.
    pub fn stop(&self) {
        self.store.log().make_durable().unwrap();
        self.store.stop();
    }

    /// Stops the node, flips a bit in `text` in its log, and repairs the directory. Checks that each key is right, or listed,
    /// or was last written by a lost entry.
    #[track_caller]
    pub fn repair_after_flip(&self, text: impl AsRef<[u8]>) -> (RepairReport, Versions) {
        self.stop();
        flip_in(&self.disk, DIR, ".seg", text.as_ref());
        self.repair()
    }

    #[track_caller]
    pub fn repair(&self) -> (RepairReport, Versions) {
        let (environment, _executor) = environment(&self.disk);
        let settings = RepairOptions {
            node_id: Some(1),
            whole_log: Some(true),
            store: options(),
            ..RepairOptions::default()
        };
        let report = repair(&environment, Path::new(DIR), Path::new("/new"), settings, &|_| {}).unwrap();
        let found = versions_in(&self.disk, "/new");
        self.assert_right_or_reported(&report, &found);
        (report, found)
    }

    #[track_caller]
    pub fn assert_right_or_reported(&self, report: &RepairReport, found: &Versions) {
        for (key, version) in found {
            assert!(
                self.states.iter().any(|state| state.get(key) == Some(version)),
                "{key:?} never had {version:?}"
            );
        }
        let expected = self.states.last().unwrap();
        for key in found.keys().chain(expected.keys()).filter(|key| found.get(*key) != expected.get(*key)) {
            let last_write = self.states.windows(2).rposition(|pair| pair[0].get(key) != pair[1].get(key));
            let last_write = last_write.unwrap() as u64 + 1;
            let is_excused = report.lost_entries.iter().any(|(from, to)| (*from..=*to).contains(&last_write));
            let mut listed = report.doubtful_keys.listed.iter().chain(&report.lost_keys.listed);
            let is_in_lost_range = report.lost_ranges.iter().any(|range| {
                range.from.as_ref().is_none_or(|from| from <= key)
                    && range.to.as_ref().is_none_or(|to| key <= to)
            });
            assert!(
                is_excused
                    || listed.any(|listed| listed.key == key)
                    || is_in_lost_range && !found.contains_key(key),
                "{key:?} is {:?} instead of {:?}: {report:?}",
                found.get(key),
                expected.get(key)
            );
        }
    }
}

fn versions(store: &Arc<Store>) -> Versions {
    let snapshot = store.snapshot();
    let version = |item: kv_lsm::ScanItem| {
        let value = snapshot.get(&item.key, None).unwrap().unwrap().value;
        (item.key.clone(), (item.client_revision(), value))
    };
    let items = snapshot.scan(ScanRange::default()).unwrap().map(Result::unwrap);
    items.filter(|item| !item.key.starts_with(KEPT_PREFIX)).map(version).collect()
}

/// Returns the contents of a directory that is not open.
pub fn versions_in(disk: &MemVfs, dir: &str) -> Versions {
    let (environment, _executor) = environment(disk);
    let store = Store::open(&environment, Path::new(dir), options(), None).unwrap();
    let found = versions(&store);
    store.stop();
    found
}

/// Returns the doubtful keys, without the reserved ones.
pub fn doubtful(report: &RepairReport) -> Vec<&str> {
    let keys = report.doubtful_keys.listed.iter().filter(|listed| listed.key[0] != 0);
    keys.map(|listed| str::from_utf8(&listed.key).unwrap()).collect()
}

/// Returns the file with this ending and the offset at which `text` first occurs.
#[track_caller]
pub fn find_in(disk: &MemVfs, dir: &str, ending: &str, text: &[u8]) -> (PathBuf, usize) {
    let is_wanted = |path: &PathBuf| path.starts_with(dir) && path.to_string_lossy().ends_with(ending);
    let find = |path: PathBuf| {
        let at = disk.read_file(&path).unwrap().windows(text.len()).position(|window| window == text)?;
        Some((path, at))
    };
    disk.files().into_iter().filter(is_wanted).find_map(find).unwrap()
}

#[track_caller]
pub fn flip_in(disk: &MemVfs, dir: &str, ending: &str, text: &[u8]) {
    let (path, at) = find_in(disk, dir, ending, text);
    flip_at(disk, &path, at);
}

pub fn flip_at(disk: &MemVfs, path: &Path, at: usize) {
    let mut bytes = disk.read_file(path).unwrap();
    bytes[at] ^= 1;
    disk.write_file(path, &bytes).unwrap();
}

pub fn put(key: impl AsRef<[u8]>, value: &str) -> Op {
    let key = Bytes::copy_from_slice(key.as_ref());
    let plain = Compression { level: None, ..Compression::default() };
    Op::Put { value: OpValue::Full(StoredValue::new(&key, value.to_owned().into(), &plain)), key }
}

pub fn add(key: &'static str, summand: i64) -> Op {
    Op::Add { key: key.into(), summand }
}

pub fn check(key: &'static str, expect: Expect) -> Op {
    Op::Check { key: key.into(), expect }
}

pub fn join(key: &'static str, list: &PartList) -> Op {
    Op::Put { key: key.into(), value: OpValue::Full(list.to_stored(key.as_bytes(), Expiry::NEVER)) }
}
