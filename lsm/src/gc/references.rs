//! Finds the live values of the files of a GC job, by the lists of references in tables, and by the taken pointers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kv_vfs::planted_bug;
use parking_lot::Mutex;

use super::decide::{Candidate, SpaceLimits, garbage_ratio};
use super::usage::{Eligibility, FileUsage};
use crate::error::StoreError;
use crate::store::StoreInner;
use crate::store::manifest::SharedManifest;
use crate::store::view::{Levels, Table};

/// The cache covers the files with the most garbage: one of so many, but at least [`CACHED_FILES_MIN`].
const CACHED_SHARE: usize = 16;
const CACHED_FILES_MIN: usize = 64;
/// Maximum number of live values in the files of the cache. Each takes 4 bytes.
const CACHED_VALUES_MAX: u64 = 4 << 20;

/// Offsets to which one table points, by segment.
type TableReferences = BTreeMap<u64, Vec<u32>>;

/// References to the files that GC will probably collect next.
///
/// With random keys, each table points to each file. Without the cache, each job would read the references of all keys.
#[derive(Debug, Default)]
pub(super) struct ReferenceCache {
    segments: BTreeSet<u64>,
    /// All references of a table to `segments`, by its number. Tables do not change, so this is never outdated.
    tables: BTreeMap<u64, TableReferences>,
}

impl ReferenceCache {
    /// Returns a cache that covers these segments.
    pub(super) fn of(segments: BTreeSet<u64>) -> Self {
        Self { segments, tables: BTreeMap::new() }
    }

    /// Makes the cache cover the files of the next job. If it does not yet, it begins anew with these and the next best files.
    pub(super) fn cover(&mut self, files: &[u64], candidates: &[Candidate], limits: &SpaceLimits) {
        let usages = candidates.iter().map(|candidate| &candidate.usage);
        let complete = usages.filter(|usage| usage.standing == Eligibility::Complete);
        let (next, mut others): (Vec<&FileUsage>, Vec<_>) =
            complete.partition(|usage| files.contains(&usage.file));
        if next.iter().flat_map(|usage| &usage.segments).all(|segment| self.segments.contains(segment)) {
            return;
        }
        // In the order in which jobs choose them. Each job with a file outside of the cache reads all references again.
        others.sort_by(|a, b| garbage_ratio(b, limits).total_cmp(&garbage_ratio(a, limits)));
        let mut values = 0;
        let best = others.into_iter().take(CACHED_FILES_MIN.max(candidates.len() / CACHED_SHARE)).take_while(
            |usage| {
                values += usage.live_values;
                values <= CACHED_VALUES_MAX
            },
        );
        let segments =
            next.into_iter().chain(best).flat_map(|usage| usage.segments.iter().copied()).collect();
        *self = Self::of(segments);
    }

    /// Returns the references of a table to these segments.
    fn references(
        &mut self,
        manifest: &SharedManifest,
        table: &Table,
        segments: &BTreeSet<u64>,
    ) -> Result<TableReferences, StoreError> {
        if !segments.is_subset(&self.segments) {
            return read_references(manifest, table, segments);
        }
        if !self.tables.contains_key(&table.meta.id) {
            let read = read_references(manifest, table, &self.segments)?;
            self.tables.insert(table.meta.id, read);
        }
        let cached = self.tables.get(&table.meta.id);
        Ok(segments.iter().filter_map(|segment| Some((*segment, cached?.get(segment)?.clone()))).collect())
    }

    fn forget_other_tables(&mut self, tables: &Levels) {
        let current: BTreeSet<u64> = tables.iter_with_staged().map(|table| table.meta.id).collect();
        if planted_bug::is("cache of references misses a new table") && !self.tables.is_empty() {
            current.iter().for_each(|id| _ = self.tables.entry(*id).or_default());
        }
        self.tables.retain(|id, _| current.contains(id));
    }
}

fn read_references(
    manifest: &SharedManifest,
    table: &Table,
    segments: &BTreeSet<u64>,
) -> Result<TableReferences, StoreError> {
    // Most tables of a store with ordered keys have no such references. The manifest shows that without a read.
    if !manifest.may_point_to(table.meta.id, segments) {
        return Ok(TableReferences::new());
    }
    // If the stored list of references is damaged, this computes it from the versions.
    let refs = table.reader.refs_or_counted()?.into_iter().filter(|refs| segments.contains(&refs.segment));
    Ok(refs.map(|refs| (refs.segment, refs.offsets().collect())).collect())
}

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
