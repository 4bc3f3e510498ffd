//! Repair: copies all intact data of a damaged directory to a new one. The damaged directory is only read.
//!
//! Repair verifies everything. A file is identified by its content, not by its name. A version counts if the
//! checksum of its block is valid. A value counts if its record names this version of the key. The versions
//! are merged, newest first, and imported into a new store like a Raft snapshot from another node: one
//! change-set makes them the state.
//!
//! - The new store has a new identity. It must not pass for the old node, because it may lack votes and
//!   acknowledged entries of that node. The revisions of the keys stay the same.
//! - Values in cold files are read from the object store, and copied like all others.
//! - If the newest known version of a key cannot be read, the key is lost. No older version takes its place.
//! - Log entries count if they are known to be committed, or if [`RepairOptions::whole_log`] is set.
//! - If a lost table may have overwritten or deleted a key, the key is copied, and reported as doubtful.
//! - A write whose outcome depends on lost data is left out, and its keys are reported as doubtful (`doubts.rs`).
//!
//! A report is complete only with a proof, which has two halves:
//! 1. A state of which nothing is lost, and all log entries after it (`sources.rs`). The state is one that the manifest
//!    records, or the empty one before the first entry. A table may be lost if the log has all of its versions.
//! 2. The log ends where the last readable segment ends (`log_end.rs`).
//!
//! `docs/runbook.md` describes the result for each kind of damage.

mod base;
mod doubts;
mod found;
mod key_spaces;
mod log;
mod log_end;
mod lost;
mod restore;
mod sources;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use kv_manifest::names::{self, FileName};
use kv_manifest::{Manifest, ManifestError};
use kv_vfs::Vfs;
use kv_vlog::{LogTime, PartList, Position, SalvageError, SalvageReader, UploadId, Vote};

use crate::cold::files::ColdFiles;
use crate::cursor::{Cursor, MergeCursor};
use crate::db::new_identity;
use crate::error::StoreError;
use crate::extras::VersionMetadata;
use crate::fork::Fork;
use crate::keeping::record_name;
use crate::key::{InternalValue, Seq, pointer};
use crate::key_space::is_of_user;
use crate::log_clock::ClockOffsets;
use crate::offline::{CheckProgress, ContentHash};
use crate::options::{Options, options_for_replacement};
use crate::store::clock::ClockRecord;
use crate::store::sessions::Sessions;
use crate::store::{
    Environment, ExportRecord, ExportValue, StateImport, Store, StoreIdentity, visible_after,
};
use doubts::DoubtfulChange;
use found::Inventory;
pub use found::{LostRange, RepairReport, RepairedKey, RepairedKeys};
use key_spaces::FoundKeySpaces;
use log::LogSettings;
pub use restore::{RestoreOptions, RestoreOutcome, Restored, make_independent, open_copy, restore_copy};
use sources::VersionSources;

/// Maximum lag of a modification time behind the write. The kernel takes it from a coarse clock, and some file systems
/// round it down to 2 seconds.
const FILE_TIME_LAG_MS: i64 = 2_000;

/// Settings of a repair.
#[derive(Clone, Debug, Default)]
pub struct RepairOptions {
    /// Number of the node for the new directory. `None`: the number in the old directory, or 0 if it is
    /// unknown.
    pub node_id: Option<u64>,
    /// True to apply entries at the end of the log that are not known to be committed. On a single node they
    /// were committed; in a cluster a new leader may have truncated them. `None`: true for an embedded store.
    pub whole_log: Option<bool>,
    /// Settings of the new store. The level settings are those of the old store, unless
    /// [`accept_level_options`](Options::accept_level_options) is set.
    pub store: Options,
}

/// Copies all intact data of `dir` to the new directory `into`, which appears when it is complete. A crash may
/// leave `<into>.tmp`, which the user must remove.
///
/// # Errors
/// [`StoreError::Invalid`] if `into` or `<into>.tmp` exists, or if `into` is inside `dir`.
/// [`ManifestError::Missing`] if `dir` has no data. Any error of reading and writing. Damage in `dir` is no
/// error: the report lists it. If `dir` has cold files, the options need their object store, and it must answer.
pub fn repair(
    environment: &Environment,
    dir: &Path,
    into: &Path,
    options: RepairOptions,
    progress: &dyn Fn(CheckProgress),
) -> Result<RepairReport, StoreError> {
    if kv_vfs::is_inside(&*environment.vfs, into, dir) {
        let why = format!("{} is in the damaged directory, in which nothing is written", into.display());
        return Err(StoreError::Invalid(why));
    }
    let last_entry = None;
    copy_intact(environment, dir, into, options, last_entry, progress)
}

/// [`repair`], also into a subdirectory. `last_entry`: see [`LogSettings::last_entry`].
fn copy_intact(
    environment: &Environment,
    dir: &Path,
    into: &Path,
    options: RepairOptions,
    last_entry: Option<u64>,
    progress: &dyn Fn(CheckProgress),
) -> Result<RepairReport, StoreError> {
    let files = kv_vfs::ReopeningVfs::new(environment.vfs.clone());
    let vfs: &Arc<dyn Vfs> = &(files.clone() as _);
    let work = working_directory(vfs, into)?;
    let mut report = RepairReport::default();
    let cold = ColdFiles::offline(vfs, dir, options.store.cold.objects.clone())?;
    if !cold.all().is_empty() {
        cold.access.configured()?;
    }
    let inventory = Inventory::take(&cold, dir, &mut report)?;
    if inventory.is_empty() {
        return Err(ManifestError::Missing { dir: dir.into() }.into());
    }
    let store_options = options_for_replacement(&inventory.partial_state.identity.options, options.store)?;
    let old_node = (inventory.partial_state.number > 0).then_some(inventory.partial_state.identity.node_id);
    let node_id = options.node_id.or(old_node).unwrap_or_default();
    let was_embedded = old_node == Some(0);
    let settings = LogSettings {
        separate_bytes_min: store_options.separate_bytes_min,
        with_uncommitted: options.whole_log.unwrap_or(was_embedded),
        last_entry,
    };
    let new = StoreIdentity { node_id, ..new_identity(environment) };
    kv_vfs::create_dir(&**vfs, &work)?;
    let created = Store::open(environment, &work, store_options, Some(new)).and_then(|store| {
        let filled = fill(&store, vfs, &work, inventory, settings, &mut report, progress);
        // Reads that have failed count as damage. But the values are not lost if only the object store has failed.
        let filled = cold.read_failure.get().map_or(filled, |failure| Err(failure.error.into()));
        let filled = files.check().map_err(StoreError::from).and(filled);
        // Without these offsets, log time would not count the time since the last entry.
        let offsets = clock_offsets(environment, dir, store.log_time());
        let recorded = filled.and_then(|()| store.record_clock_offsets(|_| offsets));
        let closed = recorded.and_then(|()| store.close());
        store.stop();
        closed?;
        Ok(Fork::mark(&**vfs, &work, store.applied())?)
    });
    // All data is durable, so the directory gets its final name.
    created.and_then(|()| Ok(vfs.rename(&work, into)?)).inspect_err(|_| discard(&**vfs, &work))?;
    vfs.sync_dir(parent(into))?;
    report.problems.sort_unstable();
    report.problems.dedup();
    // Removes duplicates: the same note may have been added for several parts of a file.
    let mut seen = std::collections::BTreeSet::new();
    report.notes.retain(|note| seen.insert(note.clone()));
    Ok(report)
}

/// Returns the clock offsets with which a start on the damaged directory would continue log time; `None` if they are lost.
/// `time` is the log time of its last entry.
fn clock_offsets(
    Environment { vfs, clock, .. }: &Environment,
    dir: &Path,
    time: LogTime,
) -> Option<ClockOffsets> {
    if let Ok(manifest) = Manifest::open(vfs.clone(), clock.clone(), dir) {
        return Some(ClockRecord::open(&**vfs, dir, &manifest).ok()?.offsets().unwrap_or_default());
    }
    ClockOffsets::read(&**vfs, dir).ok().flatten().or_else(|| {
        // No entry is younger than the last write to a file, so no key expires early.
        let files = vfs.list(dir).ok().filter(|_| time > 0)?.into_iter();
        let segments = files.filter(|file| matches!(names::parse(&file.name), Some(FileName::Segment(_))));
        let written_ms = segments.filter_map(|file| vfs.modified_ms(&dir.join(file.name)).ok()?).max()?;
        let offset_ms = written_ms.checked_signed_diff(u64::from(time) * 1000)?;
        // A lower offset may come from a copy that has reset the times of the files.
        (offset_ms >= -FILE_TIME_LAG_MS)
            .then(|| ClockOffsets { wall_offset_ms: offset_ms.max(0), ..ClockOffsets::default() })
    })
}

/// Restores the data of the inventory into the new store. `work` is the directory of that store.
fn fill(
    store: &Arc<Store>,
    vfs: &Arc<dyn Vfs>,
    work: &Path,
    inventory: Inventory,
    settings: LogSettings,
    report: &mut RepairReport,
    progress: &dyn Fn(CheckProgress),
) -> Result<(), StoreError> {
    let mut sources = VersionSources::find(vfs, work, &inventory, settings, report)?;
    let (last, term, time) = (sources.log.last, sources.log.term, sources.log.time);
    let undecided = sources.log.doubts.take_changes();
    report.files += inventory.tables.len() as u64 + inventory.damaged.len() as u64;
    // If the last entry is only known from tables, its term is unknown. The highest term that was found takes
    // its place.
    let at = last.map(|at| if at.term == 0 { Position { term: term.max(1), ..at } } else { at });
    report.applied = at;
    let mut key_spaces = FoundKeySpaces::begin(&inventory, store)?;
    let Some(at) = at else { return Ok(()) };
    let total_bytes = inventory.tables.iter().map(|table| table.properties().value_bytes).sum();
    let values = open_values(inventory, report);
    let mut import = store.begin_import()?;
    import.ownership = sources.log.ownership.take();
    import.rules = std::mem::take(&mut sources.log.rules);
    if sources.log.had_sessions {
        // Writes may be lost, so no answer is valid any more.
        import.sessions = Sessions::forgotten_until(time);
    }
    let build =
        Build { values: &values, sources: &sources, undecided, report, at, time, progress, total_bytes };
    build.run(&mut key_spaces, &mut import)?;
    key_spaces.finish(store, report)?;
    // The new store begins without the membership of the old cluster.
    let membership = None;
    store.install(import, at, time, membership)?;
    save_vote(store, term.max(at.term))
}

/// Opens the segments of the inventory for reading values.
fn open_values(inventory: Inventory, report: &mut RepairReport) -> SalvageReader {
    let mut values = SalvageReader::default();
    for found in inventory.segments {
        let (name, at) = (found.file.name(), found.remap_at);
        if let Some(why) = values.add(found.file, at) {
            report.add_problem(name, at, format!("the remap cannot be read: {why}"));
        }
    }
    values
}

/// Records a vote, which keeps the new node from using a term that existed before.
fn save_vote(store: &Store, term: u64) -> Result<(), StoreError> {
    let node_id = store.state().identity.node_id;
    if node_id > 0 {
        store.log().save_vote(Vote { term, node: Some(node_id), committed: false }, Box::new(|_| {}))?;
    }
    Ok(store.log().wait_durable()?)
}

fn working_directory(vfs: &Arc<dyn Vfs>, into: &Path) -> Result<PathBuf, StoreError> {
    let mut work = into.as_os_str().to_owned();
    work.push(".tmp");
    let work = PathBuf::from(work);
    for path in [into, &work] {
        if vfs.exists(path)? {
            return Err(StoreError::Invalid(format!(
                "{} is there already: name a new directory, or remove it",
                path.display()
            )));
        }
    }
    Ok(work)
}

/// Removes the working directory of a failed repair. A store has no subdirectories.
fn discard(vfs: &dyn Vfs, work: &Path) {
    let emptied =
        vfs.list(work).and_then(|files| files.iter().try_for_each(|file| vfs.remove(&work.join(&file.name))));
    if let Err(error) = emptied.and_then(|()| vfs.remove_dir(work)) {
        tracing::warn!(%error, "could not remove the unfinished directory: remove it before the next repair");
    }
}

fn parent(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

impl Inventory {
    fn is_empty(&self) -> bool {
        self.partial_state.number == 0
            && self.segments.is_empty()
            && self.tables.is_empty()
            && self.damaged.is_empty()
    }
}

/// Readable value of a version.
enum Content {
    Whole(Bytes),
    Parts(PartList),
}

/// Newest version of a key.
#[derive(Default)]
struct NewestVersion {
    seq: Seq,
    /// The version from each source that has it: a value, a pointer, or a tombstone.
    copies: Vec<InternalValue>,
    /// Metadata from any source that has it. A value record has none.
    metadata: VersionMetadata,
    /// Newest version of the key that a table of the old directory has.
    in_tables: Option<Seq>,
}

/// Merges all versions that were found, and imports the newest one of each key into the new store.
struct Build<'a> {
    values: &'a SalvageReader,
    sources: &'a VersionSources,
    /// Keys of writes whose outcome is not certain, as far as they are not reported yet.
    undecided: BTreeMap<Bytes, DoubtfulChange>,
    report: &'a mut RepairReport,
    /// Last entry that the new store includes.
    at: Position,
    /// Log time at that entry.
    time: LogTime,
    progress: &'a dyn Fn(CheckProgress),
    /// Approximate length of all values, for `progress`.
    total_bytes: u64,
}

impl Build<'_> {
    fn run(mut self, key_spaces: &mut FoundKeySpaces, into: &mut StateImport) -> Result<(), StoreError> {
        let tables = self.sources.tables.iter().chain(&self.sources.scratch.tables);
        let mut merge = MergeCursor::new(tables.map(|table| Box::new(table.cursor()) as Box<_>).collect());
        merge.seek_first()?;
        let mut hash = ContentHash::default();
        while merge.valid() {
            let (key, found) = self.newest(&mut merge)?;
            let is_undecided = self.report_undecided(Some(&key));
            let Some(found) = found else { continue };
            let (seq, copies) = (found.seq, &found.copies);
            if copies.iter().any(|copy| copy.is_deleted_or_expired(self.time))
                || self.is_garbage(&key, &found)
                || !key_spaces.admit(&key)
            {
                continue;
            }
            let (record_key, record_seq) = record_name(&key, seq, &found.metadata);
            match self.read(&record_key, record_seq, copies) {
                Ok((value, stored)) => {
                    if let Some(why) = self.doubt(&key, &found, key_spaces).filter(|_| !is_undecided) {
                        self.report.doubtful_keys.add(&key, seq, why);
                    }
                    let value_bytes = copies.first().map_or(0, InternalValue::value_bytes);
                    hash.add_key(&key, seq, value_bytes, &found.metadata);
                    if is_of_user(&key) {
                        self.report.keys += 1;
                        self.report.value_bytes += value_bytes;
                    }
                    into.add(ExportRecord {
                        key: key.clone(),
                        seq,
                        value: stored.with_metadata(found.metadata),
                    })?;
                    match value {
                        Content::Whole(value) => hash.add_piece(&value),
                        Content::Parts(list) => self.copy_parts(&key, seq, &list, &mut hash, into)?,
                    }
                    let done_bytes = self.report.value_bytes;
                    let total_bytes = self.total_bytes.max(done_bytes);
                    (self.progress)(CheckProgress { done_bytes, total_bytes });
                }
                Err(error) => {
                    let why = match found
                        .metadata
                        .stamp()
                        .filter(|stamp| stamp.replaced_at.is_none() && !stamp.is_null)
                    {
                        Some(stamp) => {
                            format!("{error}; it is the current value, with the id {:016x}", stamp.id)
                        }
                        None => error.to_string(),
                    };
                    self.report.lost_keys.add(&key, seq, why);
                    if let Some((file, offset)) = error.place {
                        self.report.add_problem(file, Some(offset), error.why);
                    }
                }
            }
        }
        self.report_undecided(None);
        self.report.content_hash = hash.finish();
        Ok(())
    }

    /// Returns true for a version from a segment whose key was probably deleted. Segments keep values after compactions
    /// have dropped them and their tombstones.
    fn is_garbage(&self, key: &[u8], found: &NewestVersion) -> bool {
        let VersionSources { tables, lost, .. } = self.sources;
        if found.in_tables.is_some() || !lost.may_be_garbage(key, found.seq) {
            return false;
        }
        // If the key still existed, a table with these ranges would most likely have the version.
        let is_covered = tables.iter().map(|table| table.properties()).any(|table| {
            (table.seq_min..=table.seq_max).contains(&found.seq)
                && *table.smallest <= *key
                && *key <= *table.largest
        });
        // A joined value finds its parts without their keys.
        UploadId::of_key(key).is_some() || lost.is_unbounded() && is_covered
    }

    /// Returns the reason why a version may not be the newest one of its key.
    fn doubt(&self, key: &[u8], found: &NewestVersion, key_spaces: &FoundKeySpaces) -> Option<String> {
        if self.sources.log.doubts.may_be_joined(key, found.seq) {
            return Some("a write whose list of parts is lost may have used this part".into());
        }
        let lost = &self.sources.lost;
        if found.in_tables != Some(found.seq) && lost.may_be_garbage(key, found.seq) {
            return Some(
                "only a segment has this version: the key may have been overwritten or deleted".into(),
            );
        }
        match lost.may_have_overwritten(key, found.seq) {
            Some(table) => Some(format!("{table} may have held a newer version, or its deletion")),
            None => key_spaces
                .may_be_dropped(key)
                .then(|| "its key space may have been cleared or dropped".into()),
        }
    }

    /// Copies the parts of a value. They are found by their names, because their pointers may be lost with a table.
    fn copy_parts(
        &self,
        key: &Bytes,
        seq: Seq,
        list: &PartList,
        hash: &mut ContentHash,
        into: &mut StateImport,
    ) -> Result<(), StoreError> {
        for (number, (part_key, name)) in (0..).zip(list.keys()) {
            let part =
                self.values.part(&part_key, name).map_err(|error| StoreError::Damaged(error.to_string()))?;
            hash.add_piece(&part.decode().map_err(StoreError::Damaged)?);
            into.add(ExportRecord { key: key.clone(), seq, value: ExportValue::Part(number, part) })?;
        }
        Ok(())
    }

    /// Reports the undecided keys up to `last`, or all. Returns true if `last` is one of them.
    fn report_undecided(&mut self, last: Option<&Bytes>) -> bool {
        let mut has_last = false;
        while let Some(next) = self.undecided.first_entry()
            && last.is_none_or(|last| next.key() <= last)
        {
            let (key, change) = next.remove_entry();
            self.report.doubtful_keys.add(&key, change.seq, change.why(&key));
            has_last = last == Some(&key);
        }
        has_last
    }

    /// Returns the next key and its newest version up to entry `at`.
    fn newest(&self, merge: &mut MergeCursor) -> Result<(Bytes, Option<NewestVersion>), StoreError> {
        let key = Bytes::copy_from_slice(merge.key());
        let mut found: Option<NewestVersion> = None;
        // Highest sequence number that entry `at` can contain.
        let last_included = visible_after(self.at.index);
        let old_tables = self.sources.tables.len() + self.sources.salvaged;
        while merge.valid() && merge.key() == key {
            let seq = merge.seq();
            if seq <= last_included {
                let newest = found.get_or_insert(NewestVersion { seq, ..NewestVersion::default() });
                if newest.seq == seq {
                    newest.copies.push(merge.slot());
                    if newest.metadata.is_empty() {
                        newest.metadata = merge.extras().metadata.clone();
                    }
                }
                if merge.source_rank() < old_tables {
                    newest.in_tables.get_or_insert(seq);
                }
            }
            merge.next()?;
        }
        Ok((key, found))
    }

    /// Returns the value of a version, decoded and as stored, from the first copy that can be read.
    fn read(
        &self,
        key: &[u8],
        seq: Seq,
        copies: &[InternalValue],
    ) -> Result<(Content, ExportValue), SalvageError> {
        let mut error = SalvageError { place: None, why: String::new() };
        for copy in copies {
            match copy {
                InternalValue::Inline(value, expires) => {
                    return Ok((Content::Whole(value.clone()), ExportValue::Inline(value.clone(), *expires)));
                }
                InternalValue::Pointer(at, _) => match self.values.value(pointer(at), key, seq) {
                    Ok(stored) if let Some(list) = stored.part_list() => {
                        // If one part is lost, the key is lost. That must be known before the first part is copied.
                        list.keys().try_for_each(|(key, name)| self.values.part(&key, name).map(drop))?;
                        return Ok((Content::Parts(list), ExportValue::Stored(stored)));
                    }
                    Ok(stored) => match stored.decode() {
                        Ok(value) => return Ok((Content::Whole(value), ExportValue::Stored(stored))),
                        Err(why) => error.why = why,
                    },
                    Err(other) => error = other,
                },
                // Does not occur: `run` leaves out deleted keys.
                InternalValue::Tombstone => {}
            }
        }
        Err(error)
    }
}
