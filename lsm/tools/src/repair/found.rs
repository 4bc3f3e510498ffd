//! Lists manifest, tables and segments: each file is identified by its content, not by its name. Also defines
//! the report of a repair.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use kv_lsm::raw::{ColdFiles, RUN_CAUSE, stopped_at};
use kv_lsm::table::TableReader;
use kv_lsm::{Fork, Seq, StoreError, TableError};
use kv_manifest::names::{self, FileName};
use kv_manifest::{
    ColdCatalog, ManifestState, SalvagedManifest, SegmentKind, SegmentMeta, TableMeta, current_manifest,
    salvage_manifest,
};
use kv_vfs::{Vfs, planted_bug};
use kv_vlog::{Position, SalvageFile, Salvaged, index_of};

use super::HoldRule;
use crate::offline::files::{
    FOREIGN_MANIFEST, Origin, missing_change_sets, newest_change_set, origin, origin_in_manifest,
    origin_of_segment, origin_of_table,
};
use crate::offline::{Problem, problem_of};

/// A damaged table.
#[derive(Debug)]
pub(super) struct DamagedTable {
    pub path: PathBuf,
    /// Number of the table, from its content if that can be read, otherwise from its file name.
    pub id: u64,
    /// Record of the table in the manifest, if there is one.
    pub meta: Option<TableMeta>,
    /// The table, if it can be opened.
    pub reader: Option<Arc<TableReader>>,
}

/// A segment file that exists.
#[derive(Debug)]
pub(super) struct FoundSegment {
    /// The file. Its `stamp` identifies the segment that was written to it.
    pub file: SalvageFile,
    /// Record of the segment in the manifest.
    pub known: Option<SegmentMeta>,
    /// True if the repair reads log entries from this segment.
    pub is_log: bool,
    /// Offset of the remap, after the values, if there is one.
    pub remap_at: Option<u64>,
}

/// Files of the damaged directory whose data the repair uses.
#[derive(Debug, Default)]
pub(super) struct Inventory {
    /// State of the manifest, if the manifest is complete.
    pub state: Option<ManifestState>,
    /// State of the best manifest, up to its first damage.
    pub partial_state: ManifestState,
    /// Intact tables.
    pub tables: Vec<Arc<TableReader>>,
    /// Damaged tables.
    pub damaged: Vec<DamagedTable>,
    /// Tables in the manifest whose files are missing.
    pub missing: Vec<TableMeta>,
    /// Segments, in ascending order of their numbers, which is the order of the log.
    pub segments: Vec<FoundSegment>,
    /// File number of the newest manifest that is known to have existed.
    pub manifest_file: Option<u64>,
    /// Index of the last applied entry, if `CHANGES` shows a clean stop.
    pub stopped_at: Option<u64>,
    /// Index of the last entry that any file shows to have been applied, whether the manifest names the file or not.
    pub applied_at_least: Option<u64>,
    /// True if `segments` lacks cold files, because they are not read.
    pub skips_cold: bool,
    pub hold: HoldRule,
}

/// A file with the name of a table.
struct TableFile {
    name: String,
    id: u64,
    opened: Result<Arc<TableReader>, TableError>,
}

impl Inventory {
    /// Opens all files of a directory, and adds their problems to the report. With `skipped`, leaves out these cold
    /// files, or all if there is no object store. Their values count as intact.
    pub(super) fn take(
        cold: &Arc<ColdFiles>,
        dir: &Path,
        skipped: Option<&BTreeSet<u64>>,
        report: &mut RepairReport,
    ) -> Result<Self, StoreError> {
        let vfs = &cold.as_vfs();
        let mut manifest = salvage_manifest(&**vfs, dir)?;
        for problem in &manifest.problems {
            report.add_problem(&problem.file, None, &problem.why);
        }
        let (mut tables, mut segments) = (Vec::new(), Vec::new());
        for entry in vfs.list(dir)?.into_iter().filter(|entry| !entry.is_dir) {
            match names::parse(&entry.name) {
                Some(FileName::Table(id)) => {
                    let opened = TableReader::open_without_manifest(vfs, &dir.join(&entry.name));
                    if let Err(error @ TableError::Newer { .. }) = opened {
                        return Err(error.into());
                    }
                    tables.push(TableFile { name: entry.name, id, opened });
                }
                Some(FileName::Segment(number)) => {
                    segments.extend(open_segment(&**vfs, dir, number, report)?)
                }
                _ => {}
            }
        }
        // The manifest of another directory names objects with the values of that directory.
        let (state, origin) = (&manifest.state, origin_of_files(&manifest.state, &tables, &segments));
        let catalog = if origin == origin_in_manifest(state) { &state.cold } else { &ColdCatalog::default() };
        let skips_cold = skipped.is_some() && (!cold.is_empty() || catalog.files().next().is_some());
        if !skips_cold {
            for (number, damage) in cold.salvage(catalog, is_current(&manifest, origin, &segments))? {
                let problem = problem_of(&names::stub_name(number), damage)?;
                report.add(problem);
            }
        }
        let is_read = |file: &u64| skipped.is_none_or(|skipped| cold.is_enabled() && !skipped.contains(file));
        for number in cold.all().iter().map(|file| file.number).filter(is_read) {
            segments.extend(open_segment(&**vfs, dir, number, report)?);
        }
        segments.sort_by_key(|(number, _)| *number);
        // The tables of an unfinished transfer are ahead of the log, and lack most keys. They are no source of versions.
        let is_staged = |file: &TableFile| match &file.opened {
            Ok(table) if table.properties().cause == RUN_CAUSE => true,
            _ => manifest.is_whole && manifest.state.tables.get(&file.id).is_some_and(TableMeta::is_staged),
        };
        if !planted_bug::is("repair uses a staged run") {
            tables.retain(|file| !is_staged(file));
            manifest.state.tables.retain(|_, table| !table.is_staged());
        }
        let origin = origin_of_files(&manifest.state, &tables, &segments);
        let named = current_manifest(&**vfs, dir).ok();
        let mut inventory = Self::with_manifest(manifest, named, origin, &segments, report);
        inventory.skips_cold = skips_cold;
        inventory.stopped_at = stopped_at(&**vfs, dir, origin.1);
        // The table of an unfinished snapshot or fork is ahead of the log.
        let of_own_log = |table: &&Arc<TableReader>| {
            origin_of_table(table) == origin && !["install", "fork"].contains(&&*table.properties().cause)
        };
        let opened = tables.iter().filter_map(|file| file.opened.as_ref().ok());
        let in_tables = opened.filter(of_own_log).map(|table| index_of(table.properties().seq_max)).max();
        inventory.applied_at_least = in_tables.max(inventory.stopped_at).max(Fork::marked_entry(&**vfs, dir));
        inventory.add_tables(dir, tables, origin, report)?;
        inventory.add_segments(segments, origin, report);
        Ok(inventory)
    }

    /// Returns the node of the last vote in the log; `None` for an embedded store.
    pub(super) fn last_voted_node(&self) -> Option<u64> {
        let in_segment = |FoundSegment { file, .. }: &FoundSegment| {
            let mut last = file.header().ok().and_then(|header| header.log_state.vote?.node);
            let (durable, separate_bytes_min) = (false, 0);
            let Ok(()) = file.salvage(file.bytes(), durable, separate_bytes_min, &mut |salvaged| {
                if let Salvaged::Vote(vote) = salvaged {
                    last = vote.node.or(last);
                }
                Ok::<(), std::convert::Infallible>(())
            });
            // A header repeats the last vote, so no older segment has one that this lacks.
            (last.is_some() || file.header().is_ok()).then_some(last)
        };
        self.segments.iter().rev().filter(|found| found.is_log).find_map(in_segment)?.filter(|node| *node > 0)
    }

    /// Begins an inventory with the manifest, if that has the same origin as the files. `named` is the file number in
    /// `CURRENT`.
    fn with_manifest(
        manifest: SalvagedManifest,
        named: Option<u64>,
        origin: Origin,
        segments: &[(u64, SalvageFile)],
        report: &mut RepairReport,
    ) -> Self {
        let is_current = is_current(&manifest, origin, segments);
        let SalvagedManifest { file, state, is_whole, .. } = manifest;
        let file = file.unwrap_or_default();
        if state.number > 0 && origin != origin_in_manifest(&state) {
            report.add_problem(file, None, format!("{FOREIGN_MANIFEST}; left out"));
            return Self::default();
        }
        report.by_manifest = is_current;
        let manifest_file = named.max(names::parse(&file).and_then(FileName::number));
        if is_whole && !is_current {
            let newest = newest_change_set(segments.iter().map(|(_, file)| file), origin);
            report.add_problem(file, None, missing_change_sets(state.number, newest));
        }
        Self {
            state: report.by_manifest.then(|| state.clone()),
            partial_state: state,
            manifest_file,
            ..Self::default()
        }
    }

    /// Adds the tables of the directory: each is intact, damaged or missing. Leaves out foreign and obsolete ones.
    fn add_tables(
        &mut self,
        dir: &Path,
        files: Vec<TableFile>,
        origin: Origin,
        report: &mut RepairReport,
    ) -> Result<(), StoreError> {
        // Tables of the manifest whose files were not found yet. Without a complete manifest, this is `None`,
        // and every table counts.
        let mut expected = self.state.as_ref().map(|state| state.tables.clone());
        let mut broken = Vec::new();
        for TableFile { name, id, opened } in files {
            let reader = match opened {
                Ok(reader) => reader,
                Err(error) => {
                    broken.push((name, id, error));
                    continue;
                }
            };
            let identity = *reader.identity();
            if origin_of_table(&reader) != origin {
                report.add_problem(name, None, "belongs to another data directory; left out");
                continue;
            }
            let meta = expected.as_mut().map(|tables| tables.remove(&identity.table_id));
            if meta == Some(None) {
                continue; // obsolete: the manifest no longer names the table
            }
            if identity.table_id != id {
                let why = format!("is misnamed: it is table {}; taken as that", identity.table_id);
                report.add_problem(&name, None, why);
            }
            match reader.verify() {
                Ok(()) => self.tables.push(reader),
                Err(error) => {
                    let problem = problem_of(&name, error.into())?;
                    report.add(problem);
                    let (path, id) = (dir.join(&name), identity.table_id);
                    self.damaged.push(DamagedTable { path, id, meta: meta.flatten(), reader: Some(reader) });
                }
            }
        }
        // A table that cannot be opened is only known by its file name. It comes last, because the intact
        // table with this number may be in a misnamed file.
        for (name, id, error) in broken {
            let meta = expected.as_mut().map(|tables| tables.remove(&id));
            if meta == Some(None) {
                continue; // obsolete, as above
            }
            let problem = problem_of(&name, error.into())?;
            report.add(problem);
            self.damaged.push(DamagedTable { path: dir.join(&name), id, meta: meta.flatten(), reader: None });
        }
        for (id, meta) in expected.unwrap_or_default() {
            report.add_problem(names::table_name(id), None, "the table is missing");
            self.missing.push(meta);
        }
        Ok(())
    }

    fn add_segments(&mut self, files: Vec<(u64, SalvageFile)>, origin: Origin, report: &mut RepairReport) {
        // GC has moved the values of remapped segments to other files.
        let with_own_file = |state: &ManifestState| {
            let segments = state.segments.values().filter(|segment| !segment.remapped);
            segments.map(|segment| (segment.segment, segment.clone())).collect::<BTreeMap<_, _>>()
        };
        // As in `add_tables`: segments of the manifest whose files were not found yet; `None` without a
        // complete manifest.
        let mut expected = self.state.as_ref().map(with_own_file);
        for (number, file) in files {
            let name = file.name();
            match file.header() {
                Ok(_) if !may_belong_to(&file, origin) => {
                    report.add_problem(name, None, "belongs to another data directory; left out");
                    continue;
                }
                Ok(header) if header.identity.file != number => {
                    let why = format!("is misnamed: it is file {}; taken as that", header.identity.file);
                    report.add_problem(&name, None, why);
                }
                Ok(_) => {}
                Err(why) => {
                    let is_missing_object = file.is_object_missing();
                    report.add(Problem { is_missing_object, ..Problem::new(&name, Some(0), why) });
                }
            }
            let known = expected.as_mut().map(|segments| {
                let written = file.stamp()?;
                let is_same_file = |known: &SegmentMeta| {
                    (known.generation, known.epoch) == (written.generation, written.epoch)
                };
                let found = segments.get(&written.segment).is_some_and(is_same_file);
                found.then(|| segments.remove(&written.segment)).flatten()
            });
            self.segments.push(self.segment(file, known));
        }
        let is_skipped = |file| self.skips_cold && self.partial_state.cold.object_of(file).is_some();
        for segment in expected.unwrap_or_default().into_values().filter(|it| !is_skipped(it.file)) {
            let why = format!("the file of segment {} is missing", segment.segment);
            report.add_problem(names::segment_name(segment.file), None, why);
        }
        self.segments.sort_by_key(|found| found.file.stamp().map(|written| written.segment));
    }

    /// Describes a segment. `known` is the record of the segment in the manifest; the outer `None` means that
    /// there is no complete manifest.
    fn segment(&self, file: SalvageFile, known: Option<Option<SegmentMeta>>) -> FoundSegment {
        match (known, &self.state) {
            (Some(known), Some(state)) => {
                let is_log = known.as_ref().is_some_and(|known| known.kind == SegmentKind::Log);
                let remap_at = known.as_ref().and_then(|known| {
                    let is_shared = state.segments_in(known.file).any(|other| other.remapped);
                    known.sealed.as_ref().filter(|_| is_shared).map(|sealed| sealed.end)
                });
                FoundSegment { file, known, is_log, remap_at }
            }
            _ => {
                let values_end = file.values_end();
                let is_log = values_end.is_none() && file.stamp().is_some();
                // Bytes after the values may be a damaged remap.
                let remap_at = values_end.filter(|(end, has_footer)| *has_footer || file.bytes() > *end);
                FoundSegment { remap_at: remap_at.map(|(end, _)| end), known: None, is_log, file }
            }
        }
    }
}

/// Returns true if the manifest is undamaged, and has each change-set that a segment names.
fn is_current(manifest: &SalvagedManifest, origin: Origin, segments: &[(u64, SalvageFile)]) -> bool {
    manifest.is_whole
        && manifest.state.number >= newest_change_set(segments.iter().map(|(_, file)| file), origin)
}

/// Opens a segment file. Returns it with its number; `None` if it is so damaged that it cannot be opened.
fn open_segment(
    vfs: &dyn Vfs,
    dir: &Path,
    number: u64,
    report: &mut RepairReport,
) -> Result<Option<(u64, SalvageFile)>, StoreError> {
    let name = names::segment_name(number);
    match SalvageFile::open(vfs, &dir.join(&name)) {
        Ok(file) => Ok(Some((number, file))),
        Err(error) => {
            let problem = problem_of(&name, error.into())?;
            report.add(problem);
            Ok(None)
        }
    }
}

fn may_belong_to(file: &SalvageFile, origin: Origin) -> bool {
    // A file without a readable header is accepted, because each of its values is verified on its own.
    origin_of_segment(file).is_none_or(|found| found == origin)
}

fn origin_of_files(state: &ManifestState, tables: &[TableFile], segments: &[(u64, SalvageFile)]) -> Origin {
    let tables = tables.iter().filter_map(|file| file.opened.as_ref().ok());
    let tables = tables.map(|table| origin_of_table(table));
    origin(state, tables.chain(segments.iter().filter_map(|(_, file)| origin_of_segment(file))))
}

/// Maximum length of each list in a report: lost keys, doubtful keys, problems. Further keys are
/// only counted, and further problems are left out.
const LIST_MAX: u64 = 10_000;

/// A lost or doubtful version of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RepairedKey {
    /// The key.
    pub key: Bytes,
    /// Revision of the version.
    pub revision: Seq,
    /// Reason why it is lost or doubtful.
    pub why: String,
}

/// A lost or doubtful version, at the time when it is found.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct ReportedKey<'a> {
    /// The version.
    pub version: &'a RepairedKey,
    /// False if it is only doubtful.
    pub is_lost: bool,
    /// Name of the damaged or missing file that had a lost value, if that is known.
    pub file: Option<&'a str>,
}

/// Lost or doubtful keys: the first ones, and the number of all.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RepairedKeys {
    /// The first 10,000 keys, in ascending order.
    pub listed: Vec<RepairedKey>,
    /// Number of keys.
    pub count: u64,
}

/// A range of keys in which a table has lost versions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LostRange {
    /// File name of the table. Without a complete manifest, also `all tables` or `unknown tables`.
    pub file: String,
    /// First key, inclusive; `None`: unknown.
    pub from: Option<Bytes>,
    /// Last key, inclusive; `None`: unknown.
    pub to: Option<Bytes>,
    /// Number of versions in the range, and of tombstones among them, if the whole table is lost; `None`:
    /// unknown.
    pub versions: Option<(u64, u64)>,
}

/// Result of a repair.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RepairReport {
    /// True if a complete manifest determined which files count.
    pub by_manifest: bool,
    /// Last log entry that the new directory includes; `None`: the directory is empty.
    pub applied: Option<Position>,
    /// Number of later entries that were left out, because they are not known to be committed; 0 if none of them has
    /// operations.
    pub uncommitted: u64,
    /// Keys in the new directory, without the reserved keys of the system.
    pub keys: u64,
    /// Length of the values of these keys, in bytes.
    pub value_bytes: u64,
    /// Hash of the new contents, as a check computes it.
    pub content_hash: String,
    /// Tables and segments that were read.
    pub files: u64,
    /// Damage that the repair has found in the old directory, at most 10,000 problems. `kvadmin check` finds
    /// all damage.
    pub problems: Vec<Problem>,
    /// Keys whose newest version is known, but cannot be read. They are not in the new directory, because an
    /// older version would be a wrong value.
    pub lost_keys: RepairedKeys,
    /// Ranges of tables that cannot be read. The new directory has the other known versions of their keys.
    pub lost_ranges: Vec<LostRange>,
    /// First and last index of each range of missing log entries. Their keys are unknown. The last index is
    /// `u64::MAX` if the end of the log cannot be read, or if nothing shows that the log ends here.
    pub lost_entries: Vec<(u64, u64)>,
    /// Keys that a lost version may have overwritten or deleted, and keys of writes whose outcome depends on lost data.
    pub doubtful_keys: RepairedKeys,
    /// Notes about the old directory that do not describe damage.
    pub notes: Vec<String>,
}

impl RepairReport {
    /// Returns true if the files show that the new directory has all data of the old one. Returns false in case of doubt,
    /// and if entries were left out, because they may have been acknowledged.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.lost_keys.count == 0
            && self.doubtful_keys.count == 0
            && self.lost_ranges.is_empty()
            && self.lost_entries.is_empty()
            && self.uncommitted == 0
    }

    /// Sorts the problems, and removes repeated problems and notes: several parts of a file may add the same one.
    pub(super) fn remove_duplicates(&mut self) {
        self.problems.sort_unstable();
        self.problems.dedup();
        let mut seen = BTreeSet::new();
        self.notes.retain(|note| seen.insert(note.clone()));
    }

    /// Notes that the log makes up for a lost table.
    pub(super) fn note_restored(&mut self, table: &str) {
        self.notes.push(format!("{table}: all that was lost of it is in the log"));
    }

    pub(super) fn add_problem(
        &mut self,
        file: impl Into<String>,
        offset: Option<u64>,
        why: impl Into<String>,
    ) {
        self.add(Problem::new(file, offset, why));
    }

    pub(super) fn add(&mut self, problem: Problem) {
        if (self.problems.len() as u64) < LIST_MAX {
            self.problems.push(problem);
        }
    }
}

impl RepairedKeys {
    pub(super) fn add(&mut self, version: RepairedKey) {
        self.count += 1;
        if self.count <= LIST_MAX {
            self.listed.push(version);
        }
    }
}
