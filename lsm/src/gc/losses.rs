//! Finds out which keys the known damage of a running store concerns.
//!
//! A record with a damaged header does not tell its key. So the search for lost values reads all keys, and the values in the
//! damaged files. It runs in the background, once for each finding; reports only read its result.

use std::collections::BTreeSet;

use kv_vfs::Patience;

use super::refill::lost_files;
use super::repairs::{ValueName, is_lost};
use crate::cold::access::waiting;
use crate::compaction::damage::TableDamage;
use crate::error::StoreError;
use crate::keeping::record_name;
use crate::key::{InternalValue, ValuePointer};
use crate::parts::PartPointers;
use crate::range::ScanRange;
use crate::read::versions::{KeptVersion, VersionUse};
use crate::store::Store;

/// Lists the lost values of the damaged files that were not searched yet, in one pass. Cold files wait while the object store
/// fails.
///
/// # Errors
/// A damaged table; a failed read. The search is repeated only after the next verification of a file.
pub fn search_damaged_files(store: &Store) -> Result<(), StoreError> {
    let cold = &store.shared.cold.files;
    let mut files = store.files_to_repair();
    files.retain(|file| store.shared.gc_state.repairs.search_of(*file).is_none());
    files.retain(|file| !cold.is_cold(*file) || cold.read_failure.get().is_none());
    if files.is_empty() { Ok(()) } else { waiting(Patience::Client, || list_lost_values(store, &files)) }
}

/// Returns true if [`Store::lost_values`] has the lost values of all files with known damage.
#[must_use]
pub fn lists_all_lost_values(store: &Store) -> bool {
    let mut files = store.files_to_repair().into_iter().chain(lost_files(store));
    files.all(|file| store.shared.gc_state.repairs.search_of(file) == Some(true))
}

/// Finds the lost versions of one table, and reads all of it. `None` if the table is obsolete.
///
/// # Errors
/// A failed read.
pub fn damage_of_table(store: &Store, id: u64) -> Result<Option<TableDamage>, StoreError> {
    let tables = store.shared.tree.view().tables.clone();
    let table = tables.iter().find(|table| table.meta.id == id);
    Ok(table.map(TableDamage::of).transpose()?)
}

/// Reads the values in these files that a compaction would keep, so that [`Store::lost_values`] lists those that cannot be
/// read. Ends when that list is full.
pub(super) fn list_lost_values(store: &Store, files: &BTreeSet<u64>) -> Result<(), StoreError> {
    let repairs = &store.shared.gc_state.repairs;
    let segments: BTreeSet<u64> = store.shared.manifest.with_state(|state| {
        files.iter().flat_map(|file| state.segments_in(*file)).map(|segment| segment.segment).collect()
    });
    let keeps_past = store.oldest_revision().is_some();
    let mut is_complete = true;
    let mut verified = Ok(());
    let visited = store.visit_versions(ScanRange::default(), |version| {
        let is_needed = match version.usage {
            VersionUse::Live => true,
            // A compaction keeps each version that is newer than the oldest past revision, even if no read can see it.
            VersionUse::Past | VersionUse::Dead => keeps_past && repairs.has_space_for_past_revisions(),
        };
        if is_needed {
            match is_intact(store, &segments, version) {
                Ok(is_intact) => is_complete = is_intact || !repairs.is_full(),
                Err(error) => verified = Err(error),
            }
        }
        is_complete && verified.is_ok()
    });
    let searched = visited.and(verified);
    repairs.note_search(files, is_complete && searched.is_ok());
    searched
}

/// Returns true if all records of a version in these segments can be read. Lists the others.
fn is_intact(store: &Store, segments: &BTreeSet<u64>, version: &KeptVersion<'_>) -> Result<bool, StoreError> {
    let mut is_intact = true;
    let mut verify = |name: ValueName<'_>, at: &ValuePointer| {
        let is_wanted = segments.contains(&at.segment);
        match is_wanted.then(|| store.values.verify_record(name, at, &(0..at.value_bytes))) {
            Some(Err(error)) if !is_lost(&error) => return Err(error),
            Some(Err(_)) => is_intact = false,
            _ => {}
        }
        Ok(())
    };
    if let InternalValue::Pointer(at, _) = &version.value {
        let (key, seq) = record_name(version.key, version.revision, version.metadata);
        verify(ValueName::of(&key, seq), at)?;
    }
    for part in version.parts.into_iter().flat_map(PartPointers::iter) {
        verify(ValueName { key: &part.key, revision: part.seq, owner: version.key }, &part.pointer)?;
    }
    Ok(is_intact)
}
