//! Checks a data directory that is not open. Opens no file for writing, and changes nothing.
//!
//! [`check`] reads everything, and collects all problems instead of stopping at the first one. It checks the
//! manifest and the directory, then each table, then each segment with the pointers into it, and then the
//! combined contents of log and tables. Files that no usable manifest names are checked alone.
//!
//! Memory is limited to:
//!
//! - index and filter of every table, as in a running store
//! - the log that recovery would read into a memtable
//! - 4 million offsets of pointers (16 MiB), or more if one file has more, and the references of one table
//! - 16 bytes for each entry of one segment
//! - one value, one group of the log, and 10,000 problems

mod alone;
mod cold;
mod contents;
mod disks;
mod ends;
pub(crate) mod files;
mod replayed;
mod sole_voter;
mod stopped;
mod values;

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use kv_lsm::gc::{Candidate, FileUsage, IneligibleReason, Priority};
use kv_lsm::raw;
use kv_lsm::raw::{ChangeDirectory, CountedParts, file_usage_with};
use kv_lsm::{GcReport, Options, StoreError, TableError};
use kv_manifest::{Manifest, ManifestError, ManifestState, cross_check, names};
use kv_vfs::{ManualClock, Objects, Vfs};
use kv_vlog::{Position, SegmentDescriptor, VlogError};

pub use cold::cold_report;
pub(crate) use contents::ContentHash;
pub use contents::{UnflushedKey, disk_map, unflushed_key};
#[doc(hidden)]
pub use disks::{KnownDisks, StoppedDisks};
pub use ends::change_set_after;
pub use files::{missing_change_sets, table_identity};
pub use replayed::{OfflinePieces, ReplayedDirectory, SessionsSummary, ownership_detail};
pub(crate) use sole_voter::LogOwner;
#[doc(hidden)]
pub use sole_voter::SoleVoterOf;
pub use stopped::StoppedStore;
pub use values::DistinctValues;

pub use kv_lsm::table::KeyLoss;

/// Checks everything in a data directory. Takes no lock: if a node writes into the directory meanwhile, the
/// report may list problems that do not exist. Checks the stubs of cold files, and skips their values.
///
/// ```
/// # use std::sync::Arc;
/// # let dir = tempfile::tempdir()?;
/// # let dir = dir.path();
/// let db = kv_lsm::Db::open(dir, kv_lsm::Options::default())?;
/// db.put(b"key", "value")?;
/// db.close()?;
/// let vfs: Arc<dyn kv_vfs::Vfs> = Arc::new(kv_vfs::RealVfs);
/// let report = kv_tools::offline::check(&vfs, dir, &|_| {})?;
/// assert!(report.problems.is_empty());
/// assert_eq!((report.keys, report.value_bytes), (1, 5));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
///
/// # Errors
/// The directory holds no data, was written by a newer program, or must not be read by this user. Damage is
/// not an error here, but a [`Problem`] in the report.
pub fn check(
    vfs: &Arc<dyn Vfs>,
    dir: &Path,
    progress: &dyn Fn(CheckProgress),
) -> Result<CheckReport, StoreError> {
    check_with_objects(vfs, dir, None, progress)
}

/// Does the same as [`check`], and reads all cold files from `objects`, if that is given.
///
/// # Errors
/// Those of [`check`]. The object store fails; a missing object is damage.
pub fn check_with_objects(
    vfs: &Arc<dyn Vfs>,
    dir: &Path,
    objects: Option<Arc<dyn Objects>>,
    progress: &dyn Fn(CheckProgress),
) -> Result<CheckReport, StoreError> {
    check_except(vfs, dir, objects, &BTreeSet::new(), progress)
}

/// Does the same as [`check_with_objects`], but checks only the stubs of the `absent` cold files.
///
/// # Errors
/// Those of [`check_with_objects`].
#[doc(hidden)]
pub fn check_except(
    vfs: &Arc<dyn Vfs>,
    dir: &Path,
    objects: Option<Arc<dyn Objects>>,
    absent: &BTreeSet<u64>,
    progress: &dyn Fn(CheckProgress),
) -> Result<CheckReport, StoreError> {
    let files = kv_vfs::ReopeningVfs::new(vfs.clone());
    let mut check = DirectoryCheck {
        vfs: files.clone(),
        dir: dir.into(),
        on_progress: progress,
        progress: CheckProgress::default(),
        suspect: BTreeSet::new(),
        skipped: absent.clone(),
        skip_reason: if objects.is_some() { "no present disk has them" } else { "--cold reads them" },
        report: CheckReport::default(),
    };
    // Reading the manifest needs no clock.
    match Manifest::open(vfs.clone(), Arc::new(ManualClock::default()), dir) {
        Ok(manifest) => check.run(&manifest, objects)?,
        Err(error) => {
            check.report_damage("CURRENT", error.into())?;
            check.check_alone(&|_| true)?;
        }
    }
    check.check_directory_identity()?;
    check.check_disk_list()?;
    files.check()?;
    check.report.finish();
    Ok(check.report)
}

/// Returns the plan of value GC for a directory that is not open, computed with these options. A running
/// store may collect more files while it is idle, or while GC is urgent. File ages are unknown, so every
/// sealed file counts as old enough. `at_least` is the minimum priority of the plan.
///
/// # Errors
/// The free disk space cannot be read.
pub fn gc_report(
    vfs: &Arc<dyn Vfs>,
    dir: &Path,
    state: &ManifestState,
    options: &Options,
    at_least: Priority,
) -> Result<GcReport, StoreError> {
    let candidate = |usage: FileUsage| {
        let obstacle = state.cold.object_of(usage.file).map(|_| IneligibleReason::Cold);
        Candidate { usage, age: None, obstacle }
    };
    let parts = CountedParts::of_directory(vfs, dir, state);
    let candidates = file_usage_with(state, &parts).into_iter().map(candidate).collect();
    Ok(GcReport::of(candidates, options, vfs.space(dir)?, at_least))
}

/// Returns path, identity and manifest record of a segment. Public for tools.
#[must_use]
pub fn segment_input(
    dir: &Path,
    state: &ManifestState,
    segment: &kv_manifest::SegmentMeta,
) -> SegmentDescriptor {
    raw::segment_input(dir, state, segment)
}

/// Returns the membership after the last flushed entry, and the entry that set this membership. Public for
/// tools.
///
/// # Errors
/// The stored membership is damaged.
pub fn membership(state: &ManifestState) -> Result<Option<(Position, Bytes)>, StoreError> {
    raw::decode_membership(&state.membership)
}

/// Progress of a check.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CheckProgress {
    /// Bytes read and checked so far.
    pub done_bytes: u64,
    /// Bytes to read in all; estimated.
    pub total_bytes: u64,
}

/// A running check. The other files of this module contain its steps, such as `check_tables`.
struct DirectoryCheck<'a> {
    vfs: Arc<dyn Vfs>,
    dir: PathBuf,
    /// Called with `progress` after each step.
    on_progress: &'a dyn Fn(CheckProgress),
    progress: CheckProgress,
    /// Files that are missing or have a wrong length. They are reported, but not opened.
    suspect: BTreeSet<String>,
    /// Cold files whose values are not read.
    skipped: BTreeSet<u64>,
    /// End of the note about these files.
    skip_reason: &'static str,
    report: CheckReport,
}

impl DirectoryCheck<'_> {
    fn run(&mut self, manifest: &Manifest, objects: Option<Arc<dyn Objects>>) -> Result<(), StoreError> {
        let state = manifest.state();
        if let Some(torn) = manifest.torn_tail() {
            let (file, offset, why) = (file_name(&torn.file), torn.offset, &torn.why);
            self.report.note(format!(
                "{file}: from offset {offset} on, the last change-set is unfinished or damaged, and is left out: {why}"
            ));
        }
        let orphans = self.check_directory(manifest)?;
        let incarnation = state.identity.incarnation;
        for file in
            (ChangeDirectory { vfs: self.vfs.clone(), dir: self.dir.clone(), incarnation }).damaged_files()?
        {
            self.report.note(format!(
                "{file}: some changes cannot be read, so watchers and feeds need another node for them; no data is lost"
            ));
        }
        self.check_stubs(state, objects)?;
        self.progress.total_bytes = total_bytes(state);
        let readers = self.check_tables(state)?;
        let all_tables_intact = readers.len() == state.tables.len();
        self.check_segments(state, readers)?;
        if all_tables_intact && self.suspect.is_empty() {
            self.check_contents(manifest)?;
        } else {
            self.report
                .note("keys and values were not read as a whole, because files are damaged or missing");
        }
        if !self.report.problems.is_empty() {
            // A wrong or incomplete manifest can be the cause of the other problems.
            self.compare_manifest_with_files(manifest)?;
        }
        if self.report.problems.iter().any(|problem| problem.file == manifest.file_name()) {
            return self.check_alone(&|name| orphans.contains(name));
        }
        for orphan in orphans {
            self.report.note(format!("{orphan}: not in the manifest; the next start removes it"));
        }
        Ok(())
    }

    /// Compares the manifest with the names and lengths of the files. Returns the files that it does not name.
    fn check_directory(&mut self, manifest: &Manifest) -> Result<BTreeSet<String>, StoreError> {
        let found = cross_check(&*self.vfs, &self.dir, manifest.state())?;
        for orphan in &found.orphans {
            // A segment that records a later change-set is no orphan: the manifest has lost its end.
            if let Some(number) = raw::later_change_set(&*self.vfs, &self.dir, manifest.state(), orphan)? {
                let last = manifest.state().number;
                let why = format!(
                    "change-sets are missing: {last} is the last one here, but {orphan} was written after \
                     {number} was durable"
                );
                self.report_manifest_problem(manifest, why);
            }
        }
        for foreign in found.unknown {
            self.report.note(format!("{foreign}: does not belong to this program"));
        }
        for problem in found.problems {
            self.suspect.insert(problem.file.clone());
            self.report.add_problem(Problem::new(problem.file, None, problem.why));
        }
        Ok(found.orphans.into_iter().collect())
    }

    /// Adds damage in `file` to the report. Returns any other error.
    fn report_damage(&mut self, file: &str, error: StoreError) -> Result<(), StoreError> {
        let problem = problem_of(file, error)?;
        self.report.add_problem(problem);
        Ok(())
    }

    fn advance(&mut self, bytes: u64) {
        self.progress.done_bytes += bytes;
        self.progress.total_bytes = self.progress.total_bytes.max(self.progress.done_bytes);
        (self.on_progress)(self.progress);
    }
}

/// Returns the approximate bytes to read: each table, each segment, and once more each value that a table
/// points to.
fn total_bytes(state: &ManifestState) -> u64 {
    let tables = state.tables.values().map(|table| table.bytes);
    let values = state.tables.values().flat_map(|table| &table.refs).map(|refs| refs.bytes);
    let segments = state.segments.values().filter_map(|segment| segment.sealed.as_ref()).map(|info| info.end);
    tables.chain(values).chain(segments).fold(0, u64::saturating_add)
}

/// Note on an invalid last write of the log. No later write shows whether it was complete.
pub(crate) const TORN_WRITE: &str =
    "the last write is left out: a crash has interrupted it, or it was acknowledged, and is damaged";

/// Maximum number of problems in a report. Further ones are only counted.
const PROBLEMS_MAX: usize = 10_000;

/// Damage in a file.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct Problem {
    /// Name of the file, without its directory.
    pub file: String,
    /// Offset in the file, if the problem has one.
    pub offset: Option<u64>,
    /// Description, without the key.
    pub why: String,
    /// Key whose value is damaged, as escaped text, if it is known. For a kept version, the text also names the version.
    pub key: Option<String>,
    /// True if the file is a cold one, and its whole object is missing.
    pub is_missing_object: bool,
}

impl Problem {
    /// Returns damage that concerns no known key.
    #[must_use]
    pub fn new(file: impl Into<String>, offset: Option<u64>, why: impl Into<String>) -> Self {
        Self { file: file.into(), offset, why: why.into(), key: None, is_missing_object: false }
    }

    /// Returns the same problem without the key whose value is damaged.
    #[doc(hidden)]
    #[must_use]
    pub fn without_key(&self) -> Self {
        Self { key: None, ..self.clone() }
    }

    /// Returns the description, with the key.
    #[must_use]
    pub fn description(&self) -> String {
        match &self.key {
            Some(key) => format!("{}; it is the value of the key {key}", self.why),
            None => self.why.clone(),
        }
    }
}

impl std::fmt::Display for Problem {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.offset {
            Some(offset) => write!(f, "{}, offset {offset}: {}", self.file, self.description()),
            None => write!(f, "{}: {}", self.file, self.description()),
        }
    }
}

/// All that a check found.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CheckReport {
    /// The last log entry that `content_hash`, `keys` and `value_bytes` include. `None` if there is none, or if
    /// damage prevents the replay.
    pub applied: Option<Position>,
    /// Number of entries after `applied`. They are not known to be committed.
    pub uncommitted: u64,
    /// XXH3 (128 bits, hexadecimal) over all existing keys, in order. For each key: length of the key (u64),
    /// the key, its revision (u64), length of the value (u64), and the value. Numbers are little-endian.
    ///
    /// The hash is equal on replicas that have applied the same entries. `None` if damage prevents reading
    /// some of the contents, or if cold values were skipped.
    pub content_hash: Option<String>,
    /// XXH3 (128 bits, hexadecimal) over the encoded client sessions. It is equal on replicas that have applied the same
    /// entries. `None` if there never was a session, or if damage prevents the replay.
    pub sessions_hash: Option<String>,
    /// Existing keys whose values could be read, those of key spaces included, without the reserved keys of the system.
    pub keys: u64,
    /// Length of their values, in bytes.
    pub value_bytes: u64,
    /// Tables that were read and checked.
    pub tables: u64,
    /// Segments that were read and checked.
    pub segments: u64,
    /// Number of records in these segments, plus the number of operations in them.
    pub records: u64,
    /// Damage, by file.
    pub problems: Vec<Problem>,
    /// Remarks that are not about damage.
    pub notes: Vec<String>,
    /// Problems that are not listed: those after the first 10,000.
    pub unlisted: u64,
}

impl CheckReport {
    fn note(&mut self, note: impl Into<String>) {
        self.notes.push(note.into());
    }

    fn add_problem(&mut self, problem: Problem) {
        if self.problems.len() < PROBLEMS_MAX {
            self.problems.push(problem);
        } else {
            self.unlisted += 1;
        }
    }

    /// Sorts the problems, and removes duplicates: two steps of a check may find the same problem.
    fn finish(&mut self) {
        self.problems.sort_unstable();
        self.problems.dedup();
        if self.unlisted > 0 {
            self.notes.push(format!("{} more problems are not listed", self.unlisted));
        }
    }
}

/// Returns the damage that an error describes. `file` is the file that was being read, for errors that name
/// no file. Returns any other error unchanged.
pub(crate) fn problem_of(file: &str, error: StoreError) -> Result<Problem, StoreError> {
    let is_missing_object = error.is_missing_object();
    let problem = |file: &str, offset, why: String| {
        Ok(Problem { is_missing_object, ..Problem::new(file, offset, why) })
    };
    match error {
        StoreError::Vlog(VlogError::Corruption { file, offset, why }) => problem(&file, Some(offset), why),
        StoreError::Table(TableError::Corruption { file, offset, why })
        | StoreError::Manifest(ManifestError::Corruption { file, offset, why }) => {
            problem(&file_name(&file), Some(offset), why)
        }
        StoreError::Table(TableError::Foreign { file, field, found, expected }) => {
            let why = format!("foreign or misplaced: its {field} is {found}, expected {expected}");
            problem(&file_name(&file), None, why)
        }
        StoreError::Manifest(ManifestError::LostCurrent { found, .. }) => {
            problem(names::CURRENT, None, format!("missing, although there is {found}"))
        }
        StoreError::Damaged(why) | StoreError::MissingObject(why) => problem(file, None, why),
        _ if error.object_error().is_some() => Err(error),
        // An unreadable sector is damage. A missing permission is not, nor is a lack of descriptors.
        StoreError::Io(error) | StoreError::Table(TableError::Io(error))
            if error.kind() != ErrorKind::PermissionDenied && !kv_vfs::is_exhausted(&error) =>
        {
            problem(file, None, format!("cannot be read: {error}"))
        }
        other => Err(other),
    }
}

fn file_name(path: &Path) -> String {
    path.file_name().unwrap_or(path.as_os_str()).to_string_lossy().into_owned()
}
