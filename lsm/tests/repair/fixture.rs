//! Repairs a damaged directory, and checks what holds after each repair.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
pub use kv_fixture::{CLOSED, COLLECTED, Fixture, Version, contents, small, stepped};
use kv_lsm::{Db, StoreError};
use kv_testkit::damage::listing;
use kv_tools::offline::{CheckReport, check};
use kv_tools::repair::{RepairOptions, RepairReport, repair};
use kv_vfs::{RealVfs, Vfs};
use tempfile::TempDir;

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
