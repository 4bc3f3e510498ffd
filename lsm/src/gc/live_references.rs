//! Finds the live values of the files of a GC job, by the lists of references in tables, and by the taken pointers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kv_vfs::planted_bug;
use parking_lot::Mutex;

use super::references::{ReferenceCache, TableReferences};
use crate::error::StoreError;
use crate::store::StoreInner;
use crate::store::view::{Levels, Table};

/// References in tables and memtables that point to the segments of a GC job.
#[derive(Debug, Default)]
pub(super) struct LiveReferences {
    cache: Arc<Mutex<ReferenceCache>>,
    segments: BTreeSet<u64>,
    /// Offsets by segment, ascending and without duplicates.
    offsets: BTreeMap<u64, Vec<u32>>,
    /// Numbers of the searched tables. `offsets` has all their references to the segments of the job.
    tables: BTreeSet<u64>,
}

impl LiveReferences {
    /// Finds all references in these tables that point to these segments. Needs 4 bytes of memory for each.
    /// `taken`: the pointers that memtables had taken into these segments, as of these tables.
    pub(super) fn of(
        store: &StoreInner,
        cache: Arc<Mutex<ReferenceCache>>,
        tables: &Levels,
        segments: BTreeSet<u64>,
        taken: Vec<(u64, u32)>,
    ) -> Result<Self, StoreError> {
        let mut found = Self { cache, segments, ..Self::default() };
        for (segment, offset) in taken {
            found.offsets.entry(segment).or_default().push(offset);
        }
        found.cache.lock().forget_other_tables(tables);
        for table in searched_tables(tables) {
            found.tables.insert(table.meta.id);
            for (segment, offsets) in found.references(store, table)? {
                found.offsets.entry(segment).or_default().extend(offsets);
            }
        }
        for offsets in found.offsets.values_mut() {
            offsets.sort_unstable();
            offsets.dedup();
        }
        Ok(found)
    }

    fn references(&self, store: &StoreInner, table: &Table) -> Result<TableReferences, StoreError> {
        self.cache.lock().references(&store.manifest, table, &self.segments)
    }

    /// Returns all references as pairs of segment and offset.
    pub(super) fn iter(&self) -> impl Iterator<Item = (u64, u32)> + '_ {
        self.offsets.iter().flat_map(|(segment, offsets)| offsets.iter().map(|offset| (*segment, *offset)))
    }

    /// Returns a reference of these tables or of a memtable that was not found before; `None` if there is none. Skips
    /// tables that were searched before.
    pub(super) fn find_new(
        &mut self,
        store: &StoreInner,
        tables: &Levels,
    ) -> Result<Option<(u64, u32)>, StoreError> {
        let new: Vec<_> =
            searched_tables(tables).filter(|table| !self.tables.contains(&table.meta.id)).collect();
        for table in new {
            for (segment, offsets) in self.references(store, table)? {
                if let Some(offset) = offsets.iter().find(|offset| !self.has(segment, **offset)) {
                    return Ok(Some((segment, *offset)));
                }
            }
            self.tables.insert(table.meta.id);
        }
        let taken = store.tree.taken_pointers.in_segments(&self.segments);
        Ok(taken.into_iter().find(|(segment, offset)| !self.has(*segment, *offset)))
    }

    /// Forgets the references for which `keep` returns false. [`Self::find_new`] then finds those that still exist.
    pub(super) fn retain(&mut self, keep: impl Fn(u64, u32) -> bool) {
        for (segment, offsets) in &mut self.offsets {
            offsets.retain(|offset| keep(*segment, *offset));
        }
        self.tables.clear();
    }

    fn has(&self, segment: u64, offset: u32) -> bool {
        self.offsets.get(&segment).is_some_and(|known| known.binary_search(&offset).is_ok())
    }
}

fn searched_tables(tables: &Levels) -> impl Iterator<Item = &Arc<Table>> {
    tables
        .iter_with_staged()
        .filter(|table| !(table.meta.is_staged() && planted_bug::is("GC ignores staged runs")))
}
