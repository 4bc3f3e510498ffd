//! The staged tables of a store: adds them to the manifest, and removes them when they are no longer needed.

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};

use kv_manifest::{Edit, TableMeta, TransferMark, names};
use kv_vfs::planted_bug;
use parking_lot::Mutex;

use crate::error::StoreError;
use crate::store::import::tables::ReceivedTables;
use crate::store::import::values::{ReceivedValues, remove_unrecorded};
use crate::store::manifest::SharedManifest;
use crate::store::view::{Levels, Table};
use crate::store::{LsmTree, Store, StoreInner, purge};

/// Cause in the properties of a staged run. By it, a repair recognises a run without the manifest.
pub const RUN_CAUSE: &str = "stage";

/// State of the staged tables besides the manifest. It changes only under `StoreInner::file_set_lock`.
#[derive(Debug, Default)]
pub(crate) struct Staging {
    /// Numbers of the tables of each [`TablesToInstall`] that exists.
    installing: Mutex<Vec<Weak<BTreeSet<u64>>>>,
}

/// Staged tables with a whole state. They are not removed while this exists: an install must not fail.
#[derive(Debug)]
pub(crate) struct TablesToInstall {
    tables: Vec<Arc<Table>>,
    _numbers: Arc<BTreeSet<u64>>,
}

impl TablesToInstall {
    pub(crate) fn tables(&self) -> &[Arc<Table>] {
        &self.tables
    }
}

/// New tables to stage with one change-set.
pub(super) struct StagedChange<'a> {
    /// Cause of the change-set.
    pub cause: &'static str,
    /// Transfer that the change belongs to.
    pub mark: TransferMark,
    pub tables: ReceivedTables,
    /// New segments to which the tables point.
    pub values: Option<ReceivedValues>,
    /// Tables whose pointers were copied. Without them, GC may have deleted the values.
    pub sources: &'a [Arc<Table>],
    /// True if the new tables replace all staged ones.
    pub replaces: bool,
}

impl StagedChange<'_> {
    /// Makes the files durable, and records them.
    ///
    /// # Errors
    /// [`StoreError::Cancelled`] if a source was removed meanwhile, or the store was told to distrust its values.
    pub(super) fn commit(mut self, store: &StoreInner) -> Result<TablesToInstall, StoreError> {
        let added = self.tables.finish(TableMeta::STAGED_LEVEL)?;
        self.values.iter().try_for_each(ReceivedValues::publish)?;
        let _file_set = store.file_set_lock.lock();
        store.running.check()?;
        let (tables, recorded) =
            (store.tree.view().tables.clone(), store.manifest.with_state(|state| state.transfer));
        let current: BTreeSet<u64> = tables.iter_with_staged().map(|table| table.meta.id).collect();
        if self.sources.iter().any(|table| !current.contains(&table.meta.id)) {
            return Err(StoreError::Cancelled("tables were replaced during the round".into()));
        }
        let distrusted = recorded.filter(|mark| mark.distrusts);
        if distrusted.is_some() && !self.mark.distrusts {
            return Err(StoreError::Cancelled("a rebuild has begun during the round".into()));
        }
        let index = self.mark.index.max(distrusted.map_or(0, |mark| mark.index));
        let mark = Some(TransferMark { index, distrusts: distrusted.is_some() });
        let mut edits = self.values.as_mut().map(ReceivedValues::keep).unwrap_or_default();
        if planted_bug::is("batch of a transfer in two change-sets") && !edits.is_empty() {
            store.manifest.commit(self.cause, std::mem::take(&mut edits))?;
        }
        edits.extend(self.tables.keep(TableMeta::STAGED_LEVEL));
        edits.extend((mark != recorded).then_some(Edit::Transfer(mark)));
        let removed = if self.replaces { store.staging.removable(&tables) } else { Vec::new() };
        replace(store, self.cause, edits, &removed, &added)?;
        let numbers = Arc::new(added.iter().map(|table| table.meta.id).collect());
        let mut installing = store.staging.installing.lock();
        installing.retain(|numbers| numbers.strong_count() > 0);
        installing.push(Arc::downgrade(&numbers));
        Ok(TablesToInstall { tables: added, _numbers: numbers })
    }
}

impl Staging {
    /// Returns the staged tables that no install needs.
    pub(crate) fn removable(&self, tables: &Levels) -> Vec<Arc<Table>> {
        let installing: Vec<_> = self.installing.lock().iter().filter_map(Weak::upgrade).collect();
        let is_needed =
            |table: &Arc<Table>| installing.iter().any(|numbers| numbers.contains(&table.meta.id));
        tables.staged.iter().filter(|table| !is_needed(table)).cloned().collect()
    }

    /// Ends a transfer whose entries the store has applied from the log. Otherwise removes the staged tables with known
    /// damage: the next round sends their values again.
    pub(crate) fn remove_useless(store: &StoreInner) -> Result<(), StoreError> {
        let mark = || store.manifest.with_state(|state| state.transfer);
        if store.tree.view().tables.staged.is_empty() && mark().is_none() {
            return Ok(());
        }
        let _file_set = store.file_set_lock.lock();
        let (mark, applied) = (mark(), store.tree.applied());
        let has_ended = mark.is_none_or(|mark| applied.is_some_and(|applied| mark.index <= applied.index));
        let mut removed = store.staging.removable(&store.tree.view().tables);
        removed.retain(|table| has_ended || table.reader.damage().is_some());
        let edits = Vec::from_iter((has_ended && mark.is_some()).then_some(Edit::Transfer(None)));
        replace(store, "end of a transfer", edits, &removed, &[])
    }
}

/// Records durably that the values of this store may be wrong, and drops those that transfers have staged. Until the store
/// has the entry `index`, transfers reuse none of its old values, whichever node sends them.
///
/// # Errors
/// [`StoreError::Cancelled`] if the store has that entry already, or is about to install it. A failed write.
pub fn distrust(store: &Store, index: u64) -> Result<(), StoreError> {
    let shared = &*store.shared;
    let _file_set = shared.file_set_lock.lock();
    shared.running.check()?;
    let tables = shared.tree.view().tables.clone();
    let removed = shared.staging.removable(&tables);
    if removed.len() < tables.staged.len() || store.applied().is_some_and(|applied| index <= applied.index) {
        return Err(StoreError::Cancelled("the node has caught up meanwhile; run the command again".into()));
    }
    let mark = TransferMark { index, distrusts: !planted_bug::is("distrust not recorded") };
    replace(shared, "distrust", vec![Edit::Transfer(Some(mark))], &removed, &[])
}

/// Commits these edits and the removal of staged tables, unless there is nothing to do. The caller holds
/// `StoreInner::file_set_lock`.
fn replace(
    store: &StoreInner,
    cause: &str,
    mut edits: Vec<Edit>,
    removed: &[Arc<Table>],
    added: &[Arc<Table>],
) -> Result<(), StoreError> {
    assert!(store.file_set_lock.is_locked(), "GC must not drop files while the staged tables change");
    let ids: Vec<u64> = removed.iter().map(|table| table.meta.id).collect();
    edits.extend(ids.iter().map(|id| Edit::RemoveTable { id: *id }));
    if edits.is_empty() {
        return Ok(());
    }
    store.manifest.commit(cause, edits).inspect_err(|error| store.poison(error))?;
    store.tree.update_view(|view| {
        let mut tables = (*view.tables).clone();
        tables.remove(&ids);
        added.iter().for_each(|table| tables.add(table.clone()));
        view.tables = Arc::new(tables);
    });
    removed.iter().for_each(|table| table.mark_obsolete());
    store.cold.workers.wake_planner();
    if removed.is_empty() { Ok(()) } else { purge::drop_segments_locked(store) }
}

/// Removes the staged tables that could not be opened at the start. GC would not see their references.
pub(crate) fn remove_unreadable_runs(tree: &LsmTree, manifest: &SharedManifest) -> Result<(), StoreError> {
    let opened: BTreeSet<u64> = tree.view().tables.iter_with_staged().map(|table| table.meta.id).collect();
    let is_unreadable = |table: &&TableMeta| table.is_staged() && !opened.contains(&table.id);
    let ids: Vec<u64> = manifest
        .with_state(|state| state.tables.values().filter(is_unreadable).map(|table| table.id).collect());
    manifest.commit_with("damaged run", |_| ids.iter().map(|id| Edit::RemoveTable { id: *id }).collect())?;
    let paths: Vec<_> = ids.iter().map(|id| tree.dir.join(names::table_name(*id))).collect();
    remove_unrecorded(&*tree.vfs, &paths);
    Ok(())
}
