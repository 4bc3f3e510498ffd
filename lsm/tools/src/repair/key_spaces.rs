//! Key spaces of a repaired directory. Only the manifest has their names.

use std::collections::BTreeSet;
use std::sync::Arc;

use kv_lsm::raw::{HEAD_BYTES, number_in, quoted};
use kv_lsm::{Store, StoreError};
use kv_manifest::{Edit, KeySpaces};

use super::found::{Inventory, RepairReport};

/// Key spaces that the manifest names, and those of which only keys were found.
pub(super) struct FoundKeySpaces {
    known: Arc<KeySpaces>,
    /// `None` if the manifest is complete.
    unknown: Option<BTreeSet<u32>>,
}

impl FoundKeySpaces {
    pub(super) fn of(inventory: &Inventory) -> Self {
        let known = inventory.partial_state.key_spaces.clone();
        Self { known, unknown: inventory.state.is_none().then(BTreeSet::new) }
    }

    /// Records the key spaces of the old manifest in the new store.
    pub(super) fn begin(&self, store: &Store) -> Result<(), StoreError> {
        if self.known.highest() > 0 {
            store.change_key_spaces("repair", self.known.edits())?;
        }
        Ok(())
    }

    /// Returns the words for a key of a key space. The stored key has only the number, which no handle shows.
    pub(super) fn describe(&self, key: &[u8]) -> Option<String> {
        let number = number_in(key)?;
        let name = if self.unknown.as_ref().is_some_and(|unknown| unknown.contains(&number)) {
            self.new_name(number)
        } else {
            self.known.iter().find(|(_, known)| *known == number)?.0.to_owned()
        };
        Some(format!("key {} of the key space {name:?}", quoted(key.get(HEAD_BYTES..).unwrap_or_default())))
    }

    fn new_name(&self, number: u32) -> String {
        let mut name = format!("recovered-{number}");
        while self.known.number_of(&name).is_some() {
            name.push('+');
        }
        name
    }

    /// Returns true if the new store gets this key, and notes its key space.
    pub(super) fn admit(&mut self, key: &[u8]) -> bool {
        let Some(number) = number_in(key) else { return true };
        if let Some(unknown) = self.unknown.as_mut().filter(|_| number > self.known.highest()) {
            unknown.insert(number);
        }
        !self.known.is_dropped(number)
    }

    /// Returns true if the lost part of the manifest may have dropped the key space of this key.
    pub(super) fn may_be_dropped(&self, key: &[u8]) -> bool {
        self.unknown.is_some() && number_in(key).is_some()
    }

    /// Gives a name to each key space that the old manifest lacks, so that its keys can be read.
    pub(super) fn finish(self, store: &Store, report: &mut RepairReport) -> Result<(), StoreError> {
        if self.unknown.is_some() && self.known.iter().len() > 0 {
            let note = "the manifest is incomplete: a key space that was cleared or dropped in the lost part has its \
                        old keys again, as far as their files still exist";
            report.notes.push(note.into());
        }
        let mut edits = Vec::new();
        for &number in self.unknown.iter().flatten() {
            let name = self.new_name(number);
            report.notes.push(format!(
                "the name of key space {number} is lost: it is now called {name}. It may have been dropped, or have \
                 replaced another key space that was cleared"
            ));
            edits.push(Edit::KeySpace { number, name: Some(name) });
        }
        if !edits.is_empty() {
            store.change_key_spaces("repair", edits)?;
        }
        Ok(())
    }
}
