//! Fixtures: directories to damage, with their expected contents.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kv_lsm::gc::GcOptions;
use kv_lsm::key::InternalValue;
use kv_lsm::offline::{CheckReport, check};
use kv_lsm::repair::{RepairOptions, RepairReport, repair};
use kv_lsm::{Db, Durability, Environment, Options, ScanRange, StoreError, WriteBatch};
use kv_manifest::{ManifestDump, SegmentKind, SegmentMeta};
use kv_testkit::damage::{linked_copy, listing};
use kv_vfs::{ManualClock, RealVfs, SteppedExecutor, Vfs};
use tempfile::TempDir;

use crate::dice::noise;

pub fn small() -> Options {
    Options {
        memtable_bytes_max: 32 << 10,
        log_flush_bytes_max: 512 << 10,
        segment_bytes: 64 << 10..=256 << 10,
        table_bytes: 4 << 10,
        gc: GcOptions { automatic: false, ..GcOptions::default() },
        ..Options::default()
    }
}

/// Returns an environment with the real disk and a manual clock.
pub fn stepped() -> (Environment, SteppedExecutor) {
    let clock = Arc::new(ManualClock::default());
    let executor = SteppedExecutor::new(clock.clone());
    (Environment { vfs: Arc::new(RealVfs), clock, executor: Arc::new(executor.clone()) }, executor)
}

/// Newest version of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Version {
    pub revision: u64,
    pub value: Bytes,
    /// Segment of the value; `None` if the value is stored with its key.
    pub segment: Option<u64>,
}

/// Arguments of [`Fixture::make`].
pub const COLLECTED: bool = true;
pub const CLOSED: bool = true;

/// A directory and its expected contents.
pub struct Fixture {
    pub dir: TempDir,
    /// Newest version of each key.
    pub contents: BTreeMap<Bytes, Version>,
    /// Value of each key at each revision, also of versions that were overwritten or deleted.
    pub versions: BTreeMap<(Bytes, u64), Bytes>,
}

impl Fixture {
    /// Creates a directory with puts, overwrites and deletes. `collected`: with a compaction and a garbage
    /// collection. `closed`: with a clean close; otherwise the process is killed, and the last writes are
    /// only in the log.
    pub fn make(collected: bool, closed: bool) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let (environment, executor) = stepped();
        let mut versions = BTreeMap::new();
        let db = Db::open_in(&environment, dir.path(), small()).unwrap();
        write_rounds(&db, 0..5, &mut versions);
        db.store().flush().unwrap();
        if collected {
            db.store().compact_range(&ScanRange::default()).unwrap();
            let keep_bytes = 0;
            db.store().purge(db.store().purge_candidate(keep_bytes).unwrap()).unwrap();
            assert!(!db.store().gc_run().unwrap().is_empty());
        }
        write_rounds(&db, 5..8, &mut versions);
        db.store().flush().unwrap();
        write_rounds(&db, 8..9, &mut versions);
        let contents = contents(&db);
        if closed {
            db.close().unwrap();
        } else {
            executor.advance(Duration::from_secs(1)); // an idle log marks its last entries as committed
            drop(db);
        }
        Self { dir, contents, versions }
    }

    pub fn path(&self) -> &Path {
        self.dir.path()
    }

    pub fn manifest(&self) -> ManifestDump {
        kv_manifest::dump_manifest(&RealVfs, self.path()).unwrap()
    }

    /// Returns a copy for [`kv_testkit::damage`].
    pub fn copy(&self) -> TempDir {
        linked_copy(self.path())
    }

    /// Returns the complete segment of this kind whose file has values of more keys than any other.
    pub fn segment(&self, kind: SegmentKind) -> SegmentMeta {
        let state = self.manifest().state;
        let key_count = |segment: &SegmentMeta| self.keys_in(&state, segment.file).len();
        let complete =
            state.segments.values().filter(|s| s.kind == kind && s.sealed.is_some() && !s.remapped);
        complete.max_by_key(|segment| key_count(segment)).unwrap().clone()
    }

    /// Returns the keys whose values are in this file.
    pub fn keys_in(&self, state: &kv_manifest::ManifestState, file: u64) -> Vec<Bytes> {
        let is_in =
            |version: &Version| version.segment.is_some_and(|segment| state.segments[&segment].file == file);
        self.contents.iter().filter(|(_, version)| is_in(version)).map(|(key, _)| key.clone()).collect()
    }
}

/// Writes short, long and compressible values, and deletes some keys. Adds the written versions to
/// `versions`: the value of each key at each revision.
pub fn write_rounds(db: &Db, rounds: std::ops::Range<u32>, versions: &mut BTreeMap<(Bytes, u64), Bytes>) {
    for round in rounds {
        // Later rounds leave some keys as they are.
        for n in (0..120u32).filter(|n| round < 5 || n % 4 < 2) {
            let key = Bytes::from(format!("key{:03}", n * 7 % 120));
            let seed = u64::from(round * 1000 + n) | 1;
            let len = [3, 6000, 400, 1500][(n % 4) as usize];
            let mut batch = WriteBatch::default();
            let value: Vec<u8> = if (n + round) % 9 == 1 { vec![7; len] } else { noise(seed, len) };
            let is_delete = (n + round) % 9 == 0;
            if is_delete {
                batch.delete(&key)
            } else {
                batch.put(&key, value.clone())
            };
            batch.durability(if n % 20 == 19 { Durability::Sync } else { Durability::Batched });
            db.write(batch).unwrap();
            if let Some(found) = db.get(&key).unwrap() {
                assert!(!is_delete);
                versions.insert((key, found.revision), value.into());
            }
        }
    }
}

pub fn contents(db: &Db) -> BTreeMap<Bytes, Version> {
    let version = |item: kv_lsm::ScanItem| {
        let segment = match &item.slot {
            InternalValue::Pointer(at, _) => Some(at.segment),
            _ => None,
        };
        let value = db.get(&item.key).unwrap().unwrap().value;
        (item.key.clone(), Version { revision: item.revision, value, segment })
    };
    db.scan(ScanRange::default()).unwrap().map(Result::unwrap).map(version).collect()
}

pub fn check_dir(dir: &Path) -> Result<CheckReport, StoreError> {
    let vfs: Arc<dyn Vfs> = Arc::new(RealVfs);
    check(&vfs, dir, &|_| {})
}

/// A repaired directory.
pub struct Repaired {
    /// Contains `path`, and is deleted on drop.
    _home: TempDir,
    pub path: PathBuf,
    pub report: RepairReport,
    pub contents: BTreeMap<Bytes, Version>,
}

/// Repairs `dir` into a new directory. Checks that the old directory is unchanged, and that the new one is
/// intact and usable.
pub fn repaired(dir: &Path, options: RepairOptions) -> Repaired {
    let before = listing(dir);
    let home = tempfile::tempdir().unwrap();
    let path = home.path().join("new");
    let (environment, _executor) = stepped();
    let report =
        repair(&environment, dir, &path, RepairOptions { store: small(), ..options }, &|_| {}).unwrap();
    assert_eq!(listing(dir), before, "the damaged directory was touched");
    assert_eq!(fs::read_dir(home.path()).unwrap().count(), 1, "something was left beside the new directory");
    let checked = check_dir(&path).unwrap();
    assert!(checked.problems.is_empty() && checked.notes.is_empty(), "{checked:?}");
    assert_eq!((checked.keys, checked.value_bytes), (report.keys, report.value_bytes));
    // Without an applied entry, the new directory is empty, and the report has no hash.
    if report.applied.is_some() {
        assert_eq!(
            (checked.content_hash, checked.applied),
            (Some(report.content_hash.clone()), report.applied)
        );
    }
    let (environment, _executor) = stepped();
    let db = Db::open_in(&environment, &path, small()).unwrap();
    db.verify().unwrap();
    let found = contents(&db);
    assert_eq!(found.len() as u64, report.keys);
    // A later write must be newer than all repaired versions.
    let newest = found.values().map(|version| version.revision).max().unwrap_or_default();
    db.put(b"after", "repair").unwrap();
    assert!(db.get(b"after").unwrap().unwrap().revision > newest);
    db.close().unwrap();
    assert!(check_dir(&path).unwrap().problems.is_empty());
    Repaired { _home: home, path, report, contents: found }
}

/// Returns revision and value of each key, without the segment.
pub fn values(contents: &BTreeMap<Bytes, Version>) -> BTreeMap<Bytes, (u64, Bytes)> {
    contents.iter().map(|(key, version)| (key.clone(), (version.revision, version.value.clone()))).collect()
}
