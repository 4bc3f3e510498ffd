//! The ownership and the keep rules of a running store. Entries change both, like keys.

use std::sync::Arc;

use super::departed::FindDeparted;
use super::{Ownership, Store};
use crate::keeping::KeepRules;

impl Ownership {
    /// Returns the ownership as of the last applied entry, or the one being applied; `None`: the store has all keys.
    #[inline]
    #[must_use]
    pub fn of(store: &Store) -> Option<Arc<Self>> {
        store.shared.tree.ownership.read().clone()
    }

    /// Lets merges drop the past revisions of the keys that `find` names, in ascending order. The caller must never read
    /// these keys at a revision from before this ownership was replaced.
    #[doc(hidden)]
    pub fn drop_past_of(store: &Store, find: FindDeparted) {
        store.shared.tree.read_points.lock().departed.find_with(find);
    }
}

impl KeepRules {
    /// Returns the rules as of the last applied entry, or the one being applied.
    #[must_use]
    pub fn of(store: &Store) -> Arc<Self> {
        store.shared.tree.keeper.rules()
    }
}
