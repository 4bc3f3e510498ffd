//! Finds the live values of the files of a GC job, by the lists of references in tables.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::error::StoreError;
use crate::store::view::{Levels, Table};

/// References in tables that point to the segments of a GC job.
#[derive(Debug, Default)]
pub(super) struct LiveReferences {
    /// Offsets by segment, ascending and without duplicates. Every segment of the job has an entry.
    segments: BTreeMap<u64, Vec<u32>>,
    /// Numbers of the searched tables. `segments` has all their references to the segments of the job.
    tables: BTreeSet<u64>,
}

impl LiveReferences {
    /// Finds all references in these tables that point to these segments. Needs 4 bytes of memory for each.
    pub(super) fn of(tables: &Levels, segments: &BTreeSet<u64>) -> Result<Self, StoreError> {
        let mut found = Self::default();
        found.segments.extend(segments.iter().map(|segment| (*segment, Vec::new())));
        for table in tables.iter() {
            found.tables.insert(table.meta.id);
            for (segment, offsets) in found.references(table)? {
                found.segments.entry(segment).or_default().extend(offsets);
            }
        }
        for offsets in found.segments.values_mut() {
            offsets.sort_unstable();
            offsets.dedup();
        }
        Ok(found)
    }

    /// Returns the references of a table that point to the segments of the job.
    fn references(&self, table: &Table) -> Result<Vec<(u64, Vec<u32>)>, StoreError> {
        // Most tables have no such references. The manifest shows that without a read.
        if !table.meta.refs.iter().any(|refs| self.segments.contains_key(&refs.segment)) {
            return Ok(Vec::new());
        }
        // If the stored list of references is damaged, this computes it from the versions.
        let refs = table
            .reader
            .refs_or_counted()?
            .into_iter()
            .filter(|refs| self.segments.contains_key(&refs.segment));
        Ok(refs.map(|refs| (refs.segment, refs.offsets().collect())).collect())
    }

    /// Returns all references as pairs of segment and offset.
    pub(super) fn iter(&self) -> impl Iterator<Item = (u64, u32)> + '_ {
        self.segments.iter().flat_map(|(segment, offsets)| offsets.iter().map(|offset| (*segment, *offset)))
    }

    /// Returns a reference of these tables that was not found before; `None` if there is none. Skips tables that
    /// were searched before.
    pub(super) fn find_new(&mut self, tables: &Levels) -> Result<Option<(u64, u32)>, StoreError> {
        let new: Vec<&Arc<Table>> =
            tables.iter().filter(|table| !self.tables.contains(&table.meta.id)).collect();
        for table in new {
            for (segment, offsets) in self.references(table)? {
                let known = self.segments.get(&segment).map(Vec::as_slice).unwrap_or_default();
                if let Some(offset) = offsets.iter().find(|offset| known.binary_search(offset).is_err()) {
                    return Ok(Some((segment, *offset)));
                }
            }
            self.tables.insert(table.meta.id);
        }
        Ok(None)
    }
}
