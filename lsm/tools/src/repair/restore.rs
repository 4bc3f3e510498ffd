//! Restore: makes the copied files of a backup the data directory of a new store.
//!
//! ```text
//! replay the copy in memory -> all entries up to its position are applied -> end the log there, and leave the cluster
//!                           -> damage stops the replay earlier            -> repair, and replace the files by the result
//! ```
//! The first step changes no file: an open would take a damaged last group for a torn write, and cut it off.

use std::path::Path;
use std::sync::Arc;

use kv_lsm::gc::GcOptions;
use kv_lsm::keeping::{KeepRules, kept_range};
use kv_lsm::raw::options_for_replacement;
use kv_lsm::{Environment, Fork, Options, ScanOrder, ScanRange, Store, StoreError};
use kv_manifest::{Manifest, names};
use kv_vfs::{Objects, Vfs, planted_bug};
use kv_vlog::{LogTime, Position, Vote};

use super::{CommitProof, HoldRule, RepairOptions, RepairReport, copy_intact};
use crate::offline::StoppedDisks;

/// Subdirectory for the result of a repair. It is inside the copy, so that both are on the same file system.
const REPAIRED: &str = "repaired";

/// Settings of a restore.
#[derive(Clone, Debug, Default)]
pub struct RestoreOptions {
    /// Number of the node that gets the directory; 0 for an embedded store.
    pub node_id: u64,
    /// Index of the last entry of the backup, from [`FilesExport::last`](kv_lsm::FilesExport::last). `None`: the last
    /// entry that the log calls committed.
    pub last_entry: Option<u64>,
    /// Keys that the caller is going to list, with their versions. Damage in their tables causes a repair, because it
    /// would end the list.
    pub listed_keys: Option<ScanRange>,
    /// Settings of the new store if the copy is repaired: see [`RepairOptions::store`].
    pub store: Options,
    /// See [`RepairOptions::hold`].
    pub hold: HoldRule,
}

/// Result of a restore.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RestoreOutcome {
    /// Position of the contents.
    pub restored: Restored,
    /// Report of the repair, if damage made one necessary. Without a repair, damaged tables and values remain, and
    /// their reads fail.
    pub repair: Option<RepairReport>,
}

/// Makes the copied directory `dir` independent, as [`make_independent`] does. If damage keeps committed entries from
/// being applied, repairs it, which needs disk space for a second copy of the live data. No other process may use the
/// directory. After an error or a crash, copy the directory again.
///
/// # Errors
/// The directory has no data, or cannot be read or written.
pub fn restore_copy(
    environment: &Environment,
    dir: &Path,
    options: RestoreOptions,
) -> Result<RestoreOutcome, StoreError> {
    match planted_bug::unless("restore drops entries that it cannot decide", || {
        replay_in_memory(environment, dir, &options)
    }) {
        Ok(()) => {
            let restored = make_independent(environment, dir, options.node_id)?;
            Ok(RestoreOutcome { restored, repair: None })
        }
        Err(damage) if damage.is_damage() => {
            tracing::warn!(%damage, "the copy is damaged, and is repaired");
            repair_in_place(environment, dir, options)
        }
        Err(error) => Err(error),
    }
}

/// Returns damage unless an open of the copy gives the whole contents. Changes no file.
fn replay_in_memory(
    environment: &Environment,
    dir: &Path,
    options: &RestoreOptions,
) -> Result<(), StoreError> {
    let store = open_read_only(environment, dir)?;
    let checked = require_applied(&store, options.last_entry).and_then(|()| {
        let Some(keys) = options.listed_keys.clone() else { return Ok(()) };
        // Even the scan of an empty range reads a block.
        let versions = (!KeepRules::of(&store).by_prefix().is_empty()).then(|| kept_range(&keys));
        versions.into_iter().chain([keys]).try_for_each(|keys| {
            store.snapshot().scan_in(keys, ScanOrder::Ascending)?.try_for_each(|item| item.map(drop))
        })
    });
    store.stop();
    checked
}

/// Returns damage unless the store has applied all committed entries, and the entry `last_entry`.
fn require_applied(store: &Store, last_entry: Option<u64>) -> Result<(), StoreError> {
    let last = store.log().committed_next().checked_sub(1).max(last_entry);
    let applied = store.applied().map(|at| at.index);
    match last {
        Some(last) if applied < Some(last) => Err(StoreError::Damaged(format!(
            "the entries {} to {last} are committed, but damage keeps them from being applied; `kvadmin repair` \
             restores all that is intact",
            applied.map_or(0, |applied| applied + 1)
        ))),
        _ => Ok(()),
    }
}

fn repair_in_place(
    environment: &Environment,
    dir: &Path,
    options: RestoreOptions,
) -> Result<RestoreOutcome, StoreError> {
    let RestoreOptions { node_id, last_entry, store, hold, .. } = options;
    let repaired = dir.join(REPAIRED);
    let objects = match &store.cold.disks {
        // The objects of the copy are on the same disks, but in another home.
        Some(disks) => {
            let paths = disks.disks().into_iter().map(|disk| disk.path).collect();
            Some(StoppedDisks::open(&environment.vfs, dir, paths)? as Arc<dyn Objects>)
        }
        None => store.cold.objects.clone(),
    };
    let options = RepairOptions { node_id: Some(node_id), whole_log: Some(false), store, hold };
    let report =
        copy_intact(environment, dir, objects, &repaired, options, CommitProof::Backup(last_entry), &|_| {})?;
    replace_files(&*environment.vfs, dir, &repaired)?;
    let store = open_read_only(environment, dir)?;
    let restored = Restored { applied: store.applied(), time: store.log_time() };
    store.stop();
    Ok(RestoreOutcome { restored, repair: Some(report) })
}

/// Replaces the files of `dir` by those of its subdirectory `new`. Durable on return.
fn replace_files(vfs: &dyn Vfs, dir: &Path, new: &Path) -> Result<(), StoreError> {
    // The caller may hold the lock.
    for old in vfs.list(dir)?.into_iter().filter(|old| !old.is_dir && old.name != names::LOCK) {
        vfs.remove(&dir.join(old.name))?;
    }
    for file in vfs.list(new)? {
        vfs.rename(&new.join(&file.name), &dir.join(&file.name))?;
    }
    vfs.sync_dir(new)?;
    if let Err(error) = vfs.remove_dir(new) {
        tracing::warn!(%error, "could not remove an empty directory, which the store ignores");
    }
    Ok(vfs.sync_dir(dir)?)
}

/// Contents of a directory that was made independent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Restored {
    /// Last log entry that the contents include.
    pub applied: Option<Position>,
    /// Log time of the contents.
    pub time: LogTime,
}

/// Makes the copied directory `dir` independent, and assigns it to the node `node_id`. No other process may
/// use the directory. After an error or a crash, copy the directory again.
///
/// # Errors
/// The directory has no data, is damaged, or cannot be written.
pub fn make_independent(environment: &Environment, dir: &Path, node_id: u64) -> Result<Restored, StoreError> {
    let store = open_copy(environment, dir)?;
    planted_bug::unless("restore drops entries that it cannot decide", || require_applied(&store, None))
        .inspect_err(|_| store.stop())?;
    // Record the offsets before the manifest, from which they come, is written anew.
    // Without any, log time is the wall clock: the flush below would date the last entry to the time of the restore.
    store.record_clock_offsets(|offsets| Some(offsets.unwrap_or_default())).inspect_err(|_| store.stop())?;
    let closed = end_log(&store, node_id).and_then(|()| store.close());
    let restored = Restored { applied: store.applied(), time: store.log_time() };
    store.stop();
    closed?;
    Manifest::open(environment.vfs.clone(), environment.clock.clone(), dir)?.leave_cluster(node_id)?;
    Fork::mark(&*environment.vfs, dir, restored.applied)?;
    Ok(restored)
}

/// Opens a copied data directory with the settings that it records. [`make_independent`] makes the contents complete:
/// before it, the store does not have the last log entries. Call [`Store::stop`] at the end.
///
/// # Errors
/// The directory has no data, or is damaged.
pub fn open_copy(environment: &Environment, dir: &Path) -> Result<Arc<Store>, StoreError> {
    Store::open(environment, dir, recorded_options(environment, dir)?, None)
}

fn open_read_only(environment: &Environment, dir: &Path) -> Result<Arc<Store>, StoreError> {
    let is_read_only = true;
    Store::open_as(environment, dir, recorded_options(environment, dir)?, None, is_read_only)
}

fn recorded_options(environment: &Environment, dir: &Path) -> Result<Options, StoreError> {
    let manifest = Manifest::open(environment.vfs.clone(), environment.clock.clone(), dir)?;
    let recorded = manifest.state().identity.options.clone();
    drop(manifest);
    // GC must not replace copied files.
    let gc = GcOptions { automatic: false, ..GcOptions::default() };
    options_for_replacement(&recorded, Options { gc, ..Options::default() })
}

/// Cuts the log after the last applied entry. Then writes the remaining entries to tables, and purges them from
/// the log, because they may name members of the old cluster.
fn end_log(store: &Store, node_id: u64) -> Result<(), StoreError> {
    let Some(at) = store.applied() else { return Ok(()) };
    let log = store.log();
    if log.state().last.is_some_and(|last| last.index > at.index) {
        // These entries are not known to be committed, and are not part of the contents.
        drop(store.take_uncommitted());
        log.truncate(at.index + 1, Box::new(|_| {}))?;
    }
    // The vote keeps the new node from using a term that existed before.
    let term = log.vote().map_or(at.term, |vote| vote.term.max(at.term));
    log.save_vote(Vote { term, node: Some(node_id), committed: false }, Box::new(|_| {}))?;
    log.wait_durable()?;
    store.flush()?;
    store.purge(at)
}
