//! Records changes of key spaces, and makes compaction remove the keys of dropped ones.
//!
//! ```text
//! drop (one change-set) -> flush -> keys are removable -> tables with such keys are marked -> compaction -> value GC
//! ```
//!
//! Invariant: keys are removable only when all log entries from before their drop are in tables. Recovery evaluates the
//! checks of later entries again. Without the keys, it would refuse a batch that was acknowledged, together with the
//! changes that the batch made in other key spaces.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use kv_manifest::{Edit, KeySpaces};

use super::Store;
use super::tree::LsmTree;
use super::view::Table;
use crate::cursor::Cursor;
use crate::error::StoreError;
use crate::key::{ReadPoint, Seq};
use crate::key_space::{PREFIX, PREFIX_END, number_in, stored_key};
use crate::table::{CacheUse, TableError};

impl Store {
    /// Records edits of key spaces in one change-set, and makes reads use them. Durable on return.
    ///
    /// The caller excludes other changes, and writes to the key spaces that it drops.
    pub fn change_key_spaces(&self, cause: &str, edits: Vec<Edit>) -> Result<(), StoreError> {
        let (shared, tree) = (&self.shared, &self.shared.tree);
        shared.check()?;
        let is_drop = edits.iter().any(|edit| matches!(edit, Edit::KeySpace { name: None, .. }));
        shared.manifest.commit(cause, edits).inspect_err(|error| shared.poison(error))?;
        let key_spaces = shared.manifest.with_state(|state| state.key_spaces.clone());
        // Under this lock, a snapshot begins either before both changes, or after both.
        let mut read_points = tree.read_points.lock();
        if is_drop {
            read_points.detach_snapshots(tree.view());
        }
        tree.update_view(|view| view.key_spaces = key_spaces);
        Ok(())
    }

    /// Returns the key spaces that reads use now.
    pub(crate) fn key_spaces(&self) -> Arc<KeySpaces> {
        self.shared.tree.view().key_spaces.clone()
    }
}

impl LsmTree {
    /// Pins a read point that is pinned already.
    pub(crate) fn pin_again(&self, read_point: ReadPoint) {
        self.read_points.lock().pin_read_point(read_point);
    }
}

/// Progress of the removal of dropped keys. After a restart, it begins anew.
#[derive(Debug, Default)]
pub(crate) struct DroppedKeys {
    /// The keys of the key spaces that are dropped here are removable.
    removable: Arc<KeySpaces>,
    /// The next value of `removable`, and the entry that must be flushed first.
    waiting: Option<(Arc<KeySpaces>, Option<u64>)>,
    /// Tables without removable keys.
    clean_tables: BTreeSet<u64>,
}

impl DroppedKeys {
    /// Returns true if dropped keys become removable with the next flush.
    pub(crate) fn waits_for_flush(&self) -> bool {
        self.waiting.is_some()
    }

    /// Makes dropped keys removable as far as possible, and marks the tables that have some. Waits for no worker.
    /// Returns true if it has marked a table.
    pub(crate) fn advance(&mut self, store: &Store) -> bool {
        self.extend_removable(store);
        if self.removable.dropped_count() == 0 {
            return false;
        }
        let (view, mut has_marked) = (store.shared.tree.view(), false);
        let was_clean = std::mem::take(&mut self.clean_tables);
        for table in view.tables.iter().filter(|table| !table.has_dropped_keys.load(Ordering::Acquire)) {
            let id = table.meta.id;
            match if was_clean.contains(&id) { Ok(false) } else { has_dropped_key(table, &self.removable) } {
                Ok(false) => drop(self.clean_tables.insert(id)),
                Ok(true) => {
                    table.has_dropped_keys.store(true, Ordering::Release);
                    has_marked = true;
                }
                Err(error) => {
                    tracing::debug!(%error, "cannot look for keys of dropped key spaces; trying again later")
                }
            }
        }
        if has_marked {
            store.shared.wake_compactors();
        }
        has_marked
    }

    fn extend_removable(&mut self, store: &Store) {
        let flushed = store.flushed().map(|at| at.index);
        loop {
            if let Some((removable, _)) = self.waiting.take_if(|(_, index)| *index <= flushed) {
                store.shared.tree.read_points.lock().removable = Some(removable.clone());
                self.removable = removable;
                self.clean_tables.clear();
            }
            let current = store.key_spaces();
            if self.waiting.is_some() || current.dropped_count() == self.removable.dropped_count() {
                break;
            }
            self.waiting = Some((current, store.applied().map(|at| at.index)));
        }
        // With few writes, the memtable would not be full for a long time.
        if self.waiting.is_some()
            && let Some(mut applier) = store.shared.applier.try_lock()
            && store.shared.tree.view().frozen.is_empty()
        {
            store.freeze(&mut applier);
        }
    }
}

/// Returns true if the table has a key of a dropped key space. Reads at most one block for each key space.
fn has_dropped_key(table: &Table, key_spaces: &KeySpaces) -> Result<bool, TableError> {
    if *table.meta.largest < *PREFIX || *table.meta.smallest >= *PREFIX_END {
        return Ok(false);
    }
    let mut cursor = table.reader.cursor_with(CacheUse::Peek);
    let mut next = Some(1);
    while let Some(from) = next {
        cursor.seek(&stored_key(from, b""), Seq::MAX)?;
        let Some(number) = cursor.valid().then(|| number_in(cursor.key())).flatten() else { break };
        if key_spaces.is_dropped(number) {
            return Ok(true);
        }
        next = number.max(from).checked_add(1);
    }
    Ok(false)
}
