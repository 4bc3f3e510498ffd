//! Reads and caches the lists of references that tables have.

use std::collections::{BTreeMap, BTreeSet};

use kv_vfs::planted_bug;

use super::decide::{Candidate, SpaceLimits, garbage_ratio};
use super::usage::{Eligibility, FileUsage};
use crate::error::StoreError;
use crate::store::manifest::SharedManifest;
use crate::store::view::{Levels, Table};

/// The cache covers the files with the most garbage: one of so many, but at least [`CACHED_FILES_MIN`].
const CACHED_SHARE: usize = 16;
const CACHED_FILES_MIN: usize = 64;
/// Maximum number of live values in the files of the cache. Each takes 4 bytes.
const CACHED_VALUES_MAX: u64 = 4 << 20;

/// Offsets to which one table points, by segment.
pub(super) type TableReferences = BTreeMap<u64, Vec<u32>>;

/// References to the files that GC will probably collect next.
///
/// With random keys, each table points to each file. Without the cache, each job would read the references of all keys.
#[derive(Debug, Default)]
pub(crate) struct ReferenceCache {
    segments: BTreeSet<u64>,
    /// All references of a table to `segments`, by its number. Tables do not change, so this is never outdated.
    tables: BTreeMap<u64, TableReferences>,
}

impl ReferenceCache {
    /// Returns a cache that covers these segments.
    pub(crate) fn of(segments: BTreeSet<u64>) -> Self {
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
    pub(super) fn references(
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

    pub(super) fn forget_other_tables(&mut self, tables: &Levels) {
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
