//! Key spaces of a repaired directory. Only the manifest has their names.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kv_manifest::{Edit, KeySpaces};

use super::found::{Inventory, RepairReport};
use crate::error::{StoreError, quoted};
use crate::key_space::{HEAD_BYTES, number_in};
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
        if !edits.is_empty() {
            store.change_key_spaces("repair", edits)?;
        }
        name_key_spaces(&store.key_spaces(), report);
        Ok(())
    }
}

/// Adds the name of its key space to each reported key. The stored key has only the number, which no handle shows.
fn name_key_spaces(spaces: &KeySpaces, report: &mut RepairReport) {
    let names: BTreeMap<u32, &str> = spaces.iter().map(|(name, number)| (number, name)).collect();
    for listed in report.lost_keys.listed.iter_mut().chain(&mut report.doubtful_keys.listed) {
        if let Some(name) = number_in(&listed.key).and_then(|number| names.get(&number)) {
            let key = quoted(listed.key.get(HEAD_BYTES..).unwrap_or_default());
            listed.why = format!("{} (key {key} of the key space {name:?})", listed.why);
        }
    }
}
