//! Value disks of simulated nodes: the commands of their operator, and the objects that a value needs.

use std::collections::BTreeSet;

use kv_api::disks::{DiskChange, NodeDisks};
use kv_client::{Admin, Error};
use kv_lsm::key::InternalValue;
use kv_lsm::{ScanItem, Store};
use kv_manifest::ManifestState;
use kv_proof::shelf::DiskShelf;

use crate::trace::note;

/// Runs the commands `kvadmin disk` on one node.
pub struct DiskOperator(pub(crate) Admin);

impl DiskOperator {
    /// Returns the value disks in the order of their bays, and the refill.
    pub async fn list(&self) -> NodeDisks {
        let mut listed = self.0.disks().await.expect("a list of disks");
        // The first one has the data directory.
        listed.disks.remove(0);
        listed
    }

    /// Returns the state of a disk.
    pub async fn state(&self, bay: usize) -> String {
        self.list().await.disks.swap_remove(bay).state
    }

    /// Runs `disk add`.
    ///
    /// # Errors
    /// The node refuses.
    pub async fn add(&self, bay: usize) -> Result<(), Error> {
        self.change(DiskChange::Add { path: DiskShelf::path(bay).display().to_string() }).await
    }

    /// Runs `disk retire`.
    ///
    /// # Errors
    /// The node refuses.
    pub async fn retire(&self, bay: usize) -> Result<(), Error> {
        self.change(DiskChange::Retire {
            path: DiskShelf::path(bay).display().to_string(),
            loses_data: false,
        })
        .await
    }

    async fn change(&self, change: DiskChange) -> Result<(), Error> {
        let changed = self.0.change_disks(&change).await;
        note!("the operator asks for {change:?}: {changed:?}");
        changed
    }
}

/// Returns the objects that have a value, or its parts.
pub fn objects_with(state: &ManifestState, item: &ScanItem) -> Vec<u128> {
    let parts = item.parts().into_iter().flat_map(|parts| parts.iter());
    let mut segments: Vec<u64> = parts.map(|part| part.pointer.segment).collect();
    if let InternalValue::Pointer(own, _) = item.slot {
        segments.push(own.segment);
    }
    segments.iter().filter_map(|segment| state.cold.object_of(state.segments.get(segment)?.file)).collect()
}

/// Returns the sorted names of the objects that a store uses.
pub fn used_objects(store: &Store) -> Vec<String> {
    let report = store.cold_report().expect("a report").into_iter();
    BTreeSet::from_iter(report.filter_map(|verdict| verdict.object)).into_iter().collect()
}
