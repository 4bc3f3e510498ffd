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
//! - Log entries count if they are known to be committed, if no other node votes, or if [`RepairOptions::whole_log`] is set.
//! - If a lost table may have overwritten or deleted a key, the key is copied, and reported as doubtful.
//! - A write whose outcome depends on lost data is left out, and its keys are reported as doubtful (`doubts.rs`).
//! - A store that may have lost users or settings of buckets is put on hold (`hold.rs`).
//! - Under a keep rule, no old version becomes current (`histories.rs`), and no lock ends unreported (`stamps.rs`).
//!
//! A report is complete only with a proof, which has two halves:
//! 1. A state of which nothing is lost, and all log entries after it (`sources.rs`). The state is one that the manifest
//!    records, or the empty one before the first entry. A table may be lost if the log has all of its versions.
//! 2. The log ends where the last readable segment ends (`log_end.rs`).
//!
//! `kvadmin check` names the losses with the same steps (`preview.rs`). `docs/repair.md` describes the result for each kind of damage.

mod base;
mod buckets;
mod build;
mod doubts;
mod found;
mod histories;
mod hold;
mod key_spaces;
mod log;
mod log_end;
mod lost;
mod newest;
mod preview;
mod restore;
mod sources;
mod stamps;
mod values;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use kv_lsm::raw::{ClockRecord, ColdFiles, Sessions, new_identity, options_for_replacement};
use kv_lsm::{ClockOffsets, Environment, Fork, Options, Store, StoreError, StoreIdentity};
use kv_manifest::names::{self, FileName};
use kv_manifest::{Manifest, ManifestError};
use kv_vfs::{Objects, Vfs};
use kv_vlog::{LogTime, Vote};

use crate::offline::{CheckProgress, LogOwner, SoleVoterOf};
use build::Build;
use found::Inventory;
#[doc(hidden)]
pub use found::ReportedKey;
pub use found::{LostRange, RepairReport, RepairedKey, RepairedKeys};
#[doc(hidden)]
pub use hold::HoldRule;
use key_spaces::FoundKeySpaces;
use log::LogSettings;
#[doc(hidden)]
pub use preview::{PreviewInput, RepairPreview, preview};
pub use restore::{RestoreOptions, RestoreOutcome, Restored, make_independent, open_copy, restore_copy};
use sources::VersionSources;

/// Maximum lag of a modification time behind the write. The kernel takes it from a coarse clock, and some file systems
/// round it down to 2 seconds.
const FILE_TIME_LAG_MS: i64 = 2_000;

/// Settings of a repair.
#[derive(Clone, Debug, Default)]
pub struct RepairOptions {
    /// Number of the node for the new directory. `None`: the number in the old manifest. Without one, it is the
    /// node for which the log has last voted, or 0 if there is no vote, as in an embedded store.
    pub node_id: Option<u64>,
    /// True to apply entries at the end of the log that are not known to be committed. On a single node they
    /// were committed; in a cluster a new leader may have truncated them. `None`: true for an embedded store.
    pub whole_log: Option<bool>,
    /// Settings of the new store. The level settings are those of the old store, unless
    /// [`accept_level_options`](Options::accept_level_options) is set.
    pub store: Options,
    /// Losses after which the store of a node is put on hold.
    pub hold: HoldRule,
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
    repair_from(environment, dir, options.store.cold.objects.clone(), into, options, |_| None, progress)
}

/// Does the same as [`repair`], but reads the cold files of `dir` from `objects`. The new store may use another object store.
/// Without [`RepairOptions::whole_log`], the whole log also counts if `sole_voter_of` shows that no other node votes.
///
/// # Errors
/// Those of [`repair`].
#[doc(hidden)]
pub fn repair_from(
    environment: &Environment,
    dir: &Path,
    objects: Option<Arc<dyn Objects>>,
    into: &Path,
    options: RepairOptions,
    sole_voter_of: SoleVoterOf,
    progress: &dyn Fn(CheckProgress),
) -> Result<RepairReport, StoreError> {
    if kv_vfs::is_inside(&*environment.vfs, into, dir) {
        let why = format!("{} is in the damaged directory, in which nothing is written", into.display());
        return Err(StoreError::Invalid(why));
    }
    copy_intact(environment, dir, objects, into, options, CommitProof::Members(sole_voter_of), progress)
}

/// Evidence that entries are committed, beside the records of the log.
enum CommitProof {
    /// The last entry of a backup: see [`LogSettings::last_entry`].
    Backup(Option<u64>),
    /// A membership with only this voter.
    Members(SoleVoterOf),
}

/// [`repair_from`], also into a subdirectory.
fn copy_intact(
    environment: &Environment,
    dir: &Path,
    objects: Option<Arc<dyn Objects>>,
    into: &Path,
    options: RepairOptions,
    proof: CommitProof,
    progress: &dyn Fn(CheckProgress),
) -> Result<RepairReport, StoreError> {
    let files = kv_vfs::ReopeningVfs::new(environment.vfs.clone());
    let vfs: &Arc<dyn Vfs> = &(files.clone() as _);
    let work = working_directory(vfs, into)?;
    let mut report = RepairReport::default();
    let cold = ColdFiles::offline(vfs, dir, objects)?;
    if !cold.all().is_empty() {
        cold.access.configured()?;
    }
    let skipped = None;
    let inventory = Inventory::take(&cold, dir, skipped, &mut report)?;
    if inventory.is_empty() {
        return Err(ManifestError::Missing { dir: dir.into() }.into());
    }
    let store_options = options_for_replacement(&inventory.partial_state.identity.options, options.store)?;
    let old_node = (inventory.partial_state.number > 0).then_some(inventory.partial_state.identity.node_id);
    let node_id = options.node_id.or(old_node).unwrap_or_else(|| {
        // With 0, no node would start on the result. A single node votes for itself, and a new cluster accepts any number.
        let Some(node) = inventory.last_voted_node() else { return 0 };
        report.notes.push(format!(
            "the number of the node is lost with the manifest: start the new directory with --node-id {node}"
        ));
        node
    });
    let (last_entry, owner) = match proof {
        CommitProof::Backup(last_entry) => (last_entry, None),
        CommitProof::Members(_) if options.whole_log == Some(false) => (None, None),
        CommitProof::Members(sole_voter_of) => (None, inventory.owner(sole_voter_of)),
    };
    let settings = LogSettings {
        separate_bytes_min: store_options.separate_bytes_min,
        with_uncommitted: options.whole_log.unwrap_or(inventory.is_embedded()),
        owner,
        last_entry,
    };
    let hold = if node_id > 0 && !inventory.is_embedded() { options.hold } else { HoldRule::Never };
    let inventory = Inventory { hold, ..inventory };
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
    report.remove_duplicates();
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
    let (term, time) = (sources.log.term, sources.log.time);
    report.files += inventory.tables.len() as u64 + inventory.damaged.len() as u64;
    let mut key_spaces = FoundKeySpaces::of(&inventory);
    key_spaces.begin(store)?;
    let Some(at) = sources.last_entry() else { return Ok(()) };
    let mut import = store.begin_import()?;
    import.ownership = sources.log.ownership.clone();
    import.rules = sources.log.rules.clone();
    if sources.log.had_sessions {
        // Writes may be lost, so no answer is valid any more.
        import.sessions = Sessions::forgotten_until(time);
    }
    Build::run(&mut sources, inventory, &mut key_spaces, Some(&mut import), report, progress, &mut |_| {})?;
    key_spaces.finish(store, report)?;
    // The new store begins without the membership of the old cluster.
    let membership = None;
    store.install(import, at, time, membership)?;
    save_vote(store, term.max(at.term))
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
    /// Returns the node of the directory. Without a manifest, the last vote names it: a single node votes for itself.
    fn owner(&self, sole_voter_of: SoleVoterOf) -> Option<LogOwner> {
        let recorded = (self.partial_state.number > 0).then_some(self.partial_state.identity.node_id);
        recorded.or_else(|| self.last_voted_node()).map(|node_id| LogOwner { node_id, sole_voter_of })
    }

    fn is_embedded(&self) -> bool {
        self.partial_state.number > 0 && self.partial_state.identity.node_id == 0
    }

    fn is_empty(&self) -> bool {
        self.partial_state.number == 0
            && self.segments.is_empty()
            && self.tables.is_empty()
            && self.damaged.is_empty()
    }
}
