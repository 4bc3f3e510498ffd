//! Key spaces of a repaired directory. Only the manifest has their names.

use std::collections::BTreeSet;
use std::sync::Arc;

use kv_manifest::{Edit, KeySpaces};

use super::found::{Inventory, RepairReport};
use crate::error::StoreError;
use crate::key_space::number_in;
use crate::store::Store;

/// Key spaces that the manifest names, and those of which only keys were found.
pub(super) struct FoundKeySpaces {
    known: Arc<KeySpaces>,
    /// `None` if the manifest is complete.
    unknown: Option<BTreeSet<u32>>,
}

impl FoundKeySpaces {
    /// Records the key spaces of the old manifest in the new store.
    pub(super) fn begin(inventory: &Inventory, store: &Store) -> Result<Self, StoreError> {
        let known = inventory.partial_state.key_spaces.clone();
        if known.highest() > 0 {
            store.change_key_spaces("repair", known.edits())?;
        }
        Ok(Self { known, unknown: inventory.state.is_none().then(BTreeSet::new) })
    }

    /// Returns true if the new store gets this key, and notes its key space.
    pub(super) fn admit(&mut self, key: &[u8]) -> bool {
        let Some(number) = number_in(key) else { return true };
        if let Some(unknown) = self.unknown.as_mut().filter(|_| number > self.known.highest()) {
            unknown.insert(number);
        }
        !self.known.is_dropped(number)
    }

    /// Gives a name to each key space that the old manifest lacks, so that its keys can be read.
    pub(super) fn finish(self, store: &Store, report: &mut RepairReport) -> Result<(), StoreError> {
        let mut edits = Vec::new();
        for number in self.unknown.into_iter().flatten() {
            let mut name = format!("recovered-{number}");
            while self.known.number_of(&name).is_some() {
                name.push('+');
            }
            report.notes.push(format!(
                "the name of key space {number} is lost: it is now called {name}. It may have been dropped, or have \
                 replaced another key space that was cleared"
            ));
            edits.push(Edit::KeySpace { number, name: Some(name) });
        }
        if edits.is_empty() { Ok(()) } else { store.change_key_spaces("repair", edits) }
    }
}
