//! A data directory to damage, with a record of everything that was written to it.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use kv_lsm::gc::GcOptions;
use kv_lsm::key::InternalValue;
use kv_lsm::{Db, Environment, Options, ScanRange};
use kv_manifest::{ManifestState, SegmentKind, SegmentMeta, names};
use kv_testkit::damage::linked_copy;
use kv_vfs::{ManualClock, RealVfs, SteppedExecutor};
use tempfile::TempDir;

const KEYS: u32 = 160;

/// Values by key and revision.
pub type Versions = BTreeMap<(Bytes, u64), Bytes>;

/// A closed data directory, and what was written to it.
pub struct Original {
    pub dir: TempDir,
    /// All versions that were ever written.
    pub versions: Versions,
    /// The newest revision of each key, and the segment of its value, if the value is in a segment.
    pub newest: BTreeMap<Bytes, (u64, Option<u64>)>,
}

/// Small limits, so that little data fills several segments and tables.
fn options() -> Options {
    Options {
        memtable_bytes_max: 32 << 10,
        log_flush_bytes_max: 512 << 10,
        segment_bytes: 64 << 10..=256 << 10,
        table_bytes: 4 << 10,
        gc: GcOptions { automatic: false, ..GcOptions::default() },
        ..Options::default()
    }
}

/// Opens a store on the real disk. Background work runs only while a call waits for it.
pub fn open(dir: &Path) -> Db {
    let clock = Arc::new(ManualClock::default());
    let executor = Arc::new(SteppedExecutor::new(clock.clone()));
    Db::open_in(&Environment { vfs: Arc::new(RealVfs), clock, executor }, dir, options()).unwrap()
}

/// Creates a closed directory. It has small and large values, overwrites and deletions, several tables, files
/// written by value GC, and log segments that are newer than these files.
pub fn make() -> Original {
    let dir = tempfile::tempdir().unwrap();
    let mut versions = Versions::new();
    let db = open(dir.path());
    write(&db, 0..5, &mut versions);
    let store = db.store();
    store.flush().unwrap();
    store.compact_range(&ScanRange::default()).unwrap();
    // GC collects only segments whose log entries are purged.
    let keep_bytes = 0;
    store.purge(store.purge_candidate(keep_bytes).unwrap()).unwrap();
    assert!(!store.gc_run().unwrap().is_empty());
    write(&db, 5..8, &mut versions);
    store.flush().unwrap();
    let newest = contents(&db).into_iter().map(|(key, (revision, _, segment))| (key, (revision, segment)));
    let newest = newest.collect();
    db.close().unwrap();
    Original { dir, versions, newest }
}

fn write(db: &Db, rounds: std::ops::Range<u32>, versions: &mut Versions) {
    for round in rounds {
        // Later rounds leave some keys as they are.
        for n in (0..KEYS).filter(|n| round < 5 || n % 4 < 2) {
            // Writes the keys out of order: `n * 7 % KEYS` is another number for each `n`.
            let key = Bytes::from(format!("key{:03}", n * 7 % KEYS));
            if (n + round) % 9 == 0 {
                db.delete(&key).unwrap();
                continue;
            }
            let length = [3, 6000, 400, 1500][(n % 4) as usize];
            db.put(&key, noise(round * 1000 + n, length)).unwrap();
            let found = db.get(&key).unwrap().unwrap();
            versions.insert((key, found.revision), found.value);
        }
    }
}

/// Bytes that cannot be compressed.
fn noise(seed: u32, length: usize) -> Vec<u8> {
    let mut x = u64::from(seed) | 1 << 40;
    let mut byte = || {
        x = x.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (x >> 56) as u8
    };
    (0..length).map(|_| byte()).collect()
}

/// Returns the revision, the value and, if the value is in a segment, that segment, for each key.
pub fn contents(db: &Db) -> BTreeMap<Bytes, (u64, Bytes, Option<u64>)> {
    let contents_of = |item: kv_lsm::ScanItem| {
        let segment = match &item.slot {
            InternalValue::Pointer(at, _) => Some(at.segment),
            _ => None,
        };
        let value = db.get(&item.key).unwrap().unwrap().value;
        (item.key, (item.revision, value, segment))
    };
    db.scan(ScanRange::default()).unwrap().map(Result::unwrap).map(contents_of).collect()
}

impl Original {
    pub fn state(&self) -> ManifestState {
        kv_manifest::dump_manifest(&RealVfs, self.dir.path()).unwrap().state
    }

    /// Returns the file name of the manifest.
    pub fn manifest(&self) -> String {
        kv_manifest::dump_manifest(&RealVfs, self.dir.path()).unwrap().file
    }

    /// Returns a copy for [`kv_testkit::damage`].
    pub fn copy(&self) -> TempDir {
        linked_copy(self.dir.path())
    }

    /// Returns the complete segments of this kind that own their files, those with the most keys first.
    pub fn segments(&self, kind: SegmentKind) -> Vec<SegmentMeta> {
        let state = self.state();
        let is_complete =
            |segment: &&SegmentMeta| segment.kind == kind && segment.sealed.is_some() && !segment.remapped;
        let mut found: Vec<_> = state.segments.values().filter(is_complete).cloned().collect();
        found.sort_by_key(|segment| std::cmp::Reverse(self.keys_in(segment.file).len()));
        found
    }

    /// Returns the segment of this kind with the most keys.
    pub fn segment(&self, kind: SegmentKind) -> SegmentMeta {
        self.segments(kind).remove(0)
    }

    /// Returns the keys whose values are in this file.
    pub fn keys_in(&self, file: u64) -> BTreeSet<Bytes> {
        let state = self.state();
        let is_in =
            |segment: &Option<u64>| segment.is_some_and(|segment| state.segments[&segment].file == file);
        let keys = self.newest.iter().filter(|(_, (_, segment))| is_in(segment));
        keys.map(|(key, _)| key.clone()).collect()
    }

    /// Returns a key whose value is in the file, and the offset of a part of the value in the file.
    pub fn value_in(&self, file: u64) -> (Bytes, u64) {
        let bytes = fs::read(self.dir.path().join(names::segment_name(file))).unwrap();
        let find_part = |key: Bytes| {
            let (revision, _) = self.newest[&key];
            let value = &self.versions[&(key.clone(), revision)];
            // Values in segments have at least 1,500 bytes; shorter ones are in tables.
            let part = &value[1000..1064];
            let offset = bytes.windows(part.len()).position(|window| window == part)?;
            Some((key, offset as u64))
        };
        self.keys_in(file).into_iter().find_map(find_part).unwrap()
    }
}
