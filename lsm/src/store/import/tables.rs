//! New tables for the versions that another node sends.

use std::path::PathBuf;
use std::sync::Arc;

use kv_manifest::{Edit, names};

use crate::error::StoreError;
use crate::extras::VersionExtras;
use crate::key::{InternalValue, Seq};
use crate::parts::pointers_of;
use crate::store::StoreInner;
use crate::store::import::values::remove_unrecorded;
use crate::store::view::Table;
use crate::table::{TableError, TableSummary, TableWriter};

/// Tables that the manifest does not name yet. Needs memory for the index, the filter and the references of one table.
///
/// If it is dropped before [`ReceivedTables::keep`], it deletes its files. After a crash, the next open deletes them.
pub(crate) struct ReceivedTables {
    shared: Arc<StoreInner>,
    /// Cause in the properties of the tables.
    cause: &'static str,
    /// The table that is being written, and the length at which it ends.
    open: Option<(TableWriter, u64)>,
    complete: Vec<TableSummary>,
    /// Length of the records to which the tables point.
    value_bytes: u64,
    /// Files that are deleted on drop.
    files: Vec<PathBuf>,
}

impl ReceivedTables {
    pub(crate) fn new(shared: &Arc<StoreInner>, cause: &'static str) -> Self {
        Self {
            shared: shared.clone(),
            cause,
            open: None,
            complete: Vec::new(),
            value_bytes: 0,
            files: Vec::new(),
        }
    }

    /// Adds a version, which must follow all earlier ones. After an error, the tables can only be dropped.
    pub(crate) fn add(
        &mut self,
        key: &[u8],
        seq: Seq,
        value: &InternalValue,
        extras: &VersionExtras,
    ) -> Result<(), StoreError> {
        if self.open.as_ref().is_some_and(|(table, bytes_max)| table.has_reached(*bytes_max)) {
            self.end_table()?;
        }
        let (writer, _) = match self.open.take() {
            Some(open) => self.open.insert(open),
            None => {
                let begun = self.begin_table()?;
                self.open.insert(begun)
            }
        };
        self.value_bytes +=
            pointers_of(value, extras.parts.as_ref()).map(|at| u64::from(at.length)).sum::<u64>();
        Ok(writer.add_with_extras(key, seq, value, extras)?)
    }

    fn begin_table(&mut self) -> Result<(TableWriter, u64), StoreError> {
        let StoreInner { tree, manifest, .. } = &*self.shared;
        let number = manifest.allocate_file_number();
        self.files.push(tree.dir.join(names::table_name(number)));
        let mut writer =
            TableWriter::create(&tree.vfs, &tree.dir, &tree.table_identity(number), &tree.table_options())?;
        writer.set_cause(self.cause);
        // The size of the level is unknown. Twice what has arrived gives about 55 tables at 10 TB.
        let level_bytes: u64 = self.complete.iter().map(|table| table.bytes).sum();
        Ok((writer, tree.options.pick_options().table_bytes_in(2 * level_bytes, 2 * self.value_bytes)))
    }

    /// Completes the open table. Staged tables may overlap, so the next version of a run may have any key.
    ///
    /// A failed sync stops the store, because it is then unknown what is on disk.
    pub(crate) fn end_table(&mut self) -> Result<(), StoreError> {
        let Some((writer, _)) = self.open.take() else { return Ok(()) };
        let summary = writer.finish().map_err(StoreError::from).inspect_err(|error| {
            if matches!(error, StoreError::Table(TableError::SyncFailed(_))) {
                self.shared.poison(error);
            }
        })?;
        self.complete.push(summary);
        Ok(())
    }

    /// Makes the tables durable, and opens them for this level. Also syncs the names of all other new files: a power loss
    /// could otherwise remove them after the manifest has named them.
    pub(crate) fn finish(&mut self, level: u8) -> Result<Vec<Arc<Table>>, StoreError> {
        self.end_table()?;
        let tree = &self.shared.tree;
        let synced = kv_vfs::planted_bug::unless("names of received files not synced", || {
            tree.vfs.sync_dir(&tree.dir)
        });
        synced.map_err(StoreError::from).inspect_err(|error| self.shared.poison(error))?;
        self.complete.iter().map(|table| tree.open_table(table.to_meta(level))).collect()
    }

    /// Returns the edits that add the tables to the manifest. From here on, the files are not deleted on drop: if the commit
    /// fails, it is unknown whether the manifest names them.
    pub(crate) fn keep(&mut self, level: u8) -> Vec<Edit> {
        self.files.clear();
        self.complete.drain(..).map(|table| Edit::AddTable(table.to_meta(level))).collect()
    }
}

impl Drop for ReceivedTables {
    fn drop(&mut self) {
        // Close the file before it is deleted.
        self.open = None;
        remove_unrecorded(&*self.shared.tree.vfs, &self.files);
    }
}

impl std::fmt::Debug for ReceivedTables {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ReceivedTables").field("files", &self.files).finish_non_exhaustive()
    }
}
