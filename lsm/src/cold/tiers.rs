//! Chooses the storage tier of a store.

use std::sync::Arc;

use super::object_storage::ObjectStorage;
use super::on_disks::ValueDisks;
use super::tier::Tier;
use crate::store::{Store, StoreInner};

/// Returns the tier of a store. Without value disks, that is object storage, even if none is configured.
pub(super) fn tier_of(store: &StoreInner) -> Arc<dyn Tier> {
    match &store.cold.files.disks {
        Some(disks) => Arc::new(ValueDisks::new(disks.clone())),
        None => Arc::new(ObjectStorage::default()),
    }
}

/// Returns the reason why moves make no space for puts, with the next step; `None` if they do, or if the store has no cold
/// files. Clients see the text. With object storage, this takes time for each file.
#[doc(hidden)]
#[must_use]
pub fn why_moves_free_nothing(store: &Store) -> Option<String> {
    tier_of(&store.shared).why_moves_free_nothing(store)
}
