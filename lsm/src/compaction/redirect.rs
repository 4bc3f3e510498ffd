//! Rewrites each table that may point to [`RelocatedValues`], in its own level.

use std::collections::BTreeSet;
use std::sync::Arc;

use kv_vfs::Latch;

use super::input::Reservation;
use crate::error::StoreError;
use crate::heal::relocated::RelocatedValues;
use crate::store::Store;
use crate::store::manifest::SharedManifest;
use crate::store::view::TreeView;

/// A redirection whose caller waits until this is dropped. Each compaction that begins meanwhile redirects the pointers.
#[derive(Debug)]
pub(crate) struct PointerRedirection {
    values: Arc<RelocatedValues>,
    /// Tables that may have old pointers; `None` while an earlier compaction may still write such tables.
    tables: Option<BTreeSet<u64>>,
    latch: Arc<Latch>,
}

impl PointerRedirection {
    /// Waits until the tables have the new pointers. An entry that copies a pointer meanwhile may keep the old one.
    pub(crate) fn run(store: &Store, values: RelocatedValues) -> Result<(), StoreError> {
        store.flush()?;
        let errors_before = store.shared.compactions_out_of_space.count();
        let latch = Arc::new(Latch::default());
        let redirection = Self { values: Arc::new(values), tables: None, latch: latch.clone() };
        store.shared.compactions.lock().redirection = Some(redirection);
        // Workers that end wake only the callers that are registered by then.
        store.check_running()?;
        store.shared.wake_compactors();
        store.executor.wait(&latch);
        store.check_running()?;
        store.shared.compactions_out_of_space.check_since(errors_before)
    }

    pub(super) fn values(&self) -> &Arc<RelocatedValues> {
        &self.values
    }

    /// Notes which tables are left, and returns true if there are none. No earlier compaction may be running.
    pub(super) fn is_complete(&mut self, view: &TreeView, manifest: &SharedManifest) -> bool {
        let current = || view.tables.iter().map(|table| table.meta.id);
        let tables = match self.tables.take() {
            Some(before) => BTreeSet::from_iter(current().filter(|table| before.contains(table))),
            None => {
                let segments = self.values.old_segments();
                current().filter(|table| manifest.may_point_to(*table, &segments)).collect()
            }
        };
        self.tables.insert(tables).is_empty()
    }

    /// Returns the next table to rewrite that none of the running compactions needs.
    pub(super) fn next(&self, view: &TreeView, running: &[Reservation]) -> Option<Reservation> {
        let left = self.tables.as_ref()?;
        let tables = view.tables.iter().filter(|table| left.contains(&table.meta.id));
        let mut reservations = tables.map(|table| Reservation::in_place(&table.meta));
        reservations.find(|reservation| !running.iter().any(|other| other.conflicts_with(reservation)))
    }
}

impl Drop for PointerRedirection {
    fn drop(&mut self) {
        self.latch.open();
    }
}
