//! Replaces damaged values by copies from other replicas: see `repairs.rs`.

use std::collections::BTreeSet;
use std::sync::Arc;

use kv_vfs::Patience;

use super::job::GcJob;
use super::losses::list_lost_values;
use super::refill::is_refilled;
use super::repairs::{DamagedValue, is_lost};
use super::usage::{Eligibility, eligibility};
use crate::cold::access::waiting;
use crate::cold::files::ColdFile;
use crate::compaction::KeyRange;
use crate::error::StoreError;
use crate::keeping::{history_of, object_of};
use crate::parts::PartPointers;
use crate::range::ScanRange;
use crate::read::item::ScanItem;
use crate::store::view::Table;
use crate::store::{ExportRecord, Store};

/// Maximum bytes of live values in a cold file that is written anew, although none can be read. Their copies are in memory meanwhile.
const COLD_COPIES_BYTES_MAX: u64 = 192 << 20;

/// Returns a number that rises with each value that a read lists: see [`DamagedValue::serial`].
#[must_use]
pub fn listed_values(store: &Store) -> u64 {
    store.shared.gc_state.repairs.listed()
}

/// Returns true if the newest version of a key, or a kept version, has this value.
pub(super) fn is_current(store: &Store, lost: &DamagedValue) -> Result<bool, StoreError> {
    let has_it = |newest: ScanItem| {
        let mut parts = newest.parts().into_iter().flat_map(PartPointers::iter);
        newest.record_name().1 == lost.revision || parts.any(|part| part.seq == lost.revision)
    };
    let object = object_of(&lost.owner).unwrap_or_else(|| lost.owner.clone());
    if store.find(&object)?.is_some_and(has_it) {
        return Ok(true);
    }
    for kept in store.scan(history_of(&object))? {
        if has_it(kept?) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Compacts the keys of all tables that point to these segments, which drops their overwritten values.
pub(super) fn compact_pointers_to(store: &Store, segments: &BTreeSet<u64>) -> Result<(), StoreError> {
    let tables = store.shared.tree.view().tables.clone();
    let points_to = |table: &&Arc<Table>| store.shared.manifest.may_point_to(table.meta.id, segments);
    let range = KeyRange::hull(tables.iter().filter(points_to).map(|table| &table.meta));
    drop(tables);
    range.map_or(Ok(()), |range| store.compact_range(&ScanRange::through(&range.smallest, &range.largest)))
}

/// Does [`Store::repair_files`], but leaves all files whose objects are missing to the refill.
///
/// # Errors
/// A failed write.
pub fn repair_all_but_missing(store: &Store) -> Result<usize, StoreError> {
    store.repair_these(store.files_to_repair())
}

impl Store {
    /// Returns the values that reads could not read, and of which there is no copy yet. Those in cold files come last:
    /// other replicas probably need the object store for them.
    #[must_use]
    pub fn lost_values(&self) -> Vec<DamagedValue> {
        let (shared, mut lost) = (&self.shared, self.shared.gc_state.repairs.without_copy());
        if lost.is_empty() {
            return lost; // without a wait for the manifest, which is locked during its syncs
        }
        shared.manifest.with_state(|state| {
            lost.sort_by_cached_key(|value| {
                state
                    .segments
                    .get(&value.segment())
                    .is_some_and(|segment| state.cold.object_of(segment.file).is_some())
            });
        });
        lost
    }

    /// Adds a copy of a damaged value. Reads return it from now on.
    ///
    /// # Errors
    /// [`StoreError::Received`] if it is another version, or damaged itself.
    pub fn add_copy(&self, damaged: &DamagedValue, copy: ExportRecord) -> Result<(), StoreError> {
        self.shared.gc_state.repairs.add(damaged, damaged.verified(copy, self.options().compression)?);
        Ok(())
    }

    /// Writes the damaged files of values anew, with the copies in place of damaged values. Returns the number of files.
    /// Files that value GC cannot take yet stay as they are, and so do files with lost values of which there is no copy:
    /// call this again later. The same holds for cold files while the object store fails: an outage heals nothing.
    ///
    /// # Errors
    /// A failed write.
    pub fn repair_files(&self) -> Result<usize, StoreError> {
        let cold = &self.shared.cold.files;
        let mut files = self.files_with_damage();
        // An absent value disk may return.
        files.retain(|file| cold.disks.is_none() || !cold.get(*file).is_some_and(|file| is_refilled(&file)));
        self.repair_these(files)
    }

    fn repair_these(&self, mut files: BTreeSet<u64>) -> Result<usize, StoreError> {
        let mut repaired = 0;
        let cold = &self.shared.cold.files;
        let is_unreadable = |cold: Arc<ColdFile>| !cold.is_readable();
        files.retain(|file| {
            !cold.get(*file).is_some_and(is_unreadable) || self.live_bytes_in(*file) <= COLD_COPIES_BYTES_MAX
        });
        // Any damage of an object may concern all its values.
        let longest =
            files.iter().filter(|file| cold.is_cold(**file)).map(|file| self.live_bytes_in(*file)).max();
        self.shared.gc_state.repairs.set_extra_bytes(longest.unwrap_or(0).min(COLD_COPIES_BYTES_MAX));
        for file in files {
            let result = match cold.is_cold(file) {
                true if cold.read_failure.get().is_some() => continue,
                true => waiting(Patience::Client, || self.repair_file(file)),
                false => self.repair_file(file),
            };
            match result {
                Ok(()) => {
                    tracing::info!(file, "a damaged file of values was written anew");
                    repaired += 1;
                }
                // Value GC cannot take the file yet, or other damage must be repaired first.
                Err(StoreError::Invalid(_) | StoreError::Cancelled(_)) => {}
                Err(error)
                    if is_lost(&error) || error.needs_object_store() || error.object_error().is_some() => {}
                Err(error) => return Err(error),
            }
        }
        Ok(repaired)
    }

    pub(super) fn live_bytes_in(&self, file: u64) -> u64 {
        let parts = self.shared.manifest.parts.last();
        self.shared.manifest.with_state(|state| parts.live_bytes_in(state, file))
    }

    /// Returns the files with known damage, without those of the refill.
    pub(super) fn files_to_repair(&self) -> BTreeSet<u64> {
        let mut files = self.files_with_damage();
        files.retain(|file| !self.shared.cold.files.get(*file).is_some_and(|file| is_refilled(&file)));
        files
    }

    /// Returns the files in which a read, a verification or value GC has found damage, or a missing object.
    /// Forgets the damage of files that were deleted meanwhile, and of objects that have returned.
    fn files_with_damage(&self) -> BTreeSet<u64> {
        let gc = &self.shared.gc_state;
        let cold = &self.shared.cold.files;
        let mut returned = gc.repairs.segments();
        let file_of =
            |segment: &u64| self.shared.manifest.with_state(|state| Some(state.segments.get(segment)?.file));
        let is_missing = |file| cold.get(file).is_some_and(|file| !file.is_readable());
        returned.retain(|segment| !file_of(segment).is_some_and(is_missing));
        gc.repairs.forget_missing(&returned);
        let (segments, mut files) = (gc.repairs.segments(), gc.damaged_files());
        let (dropped, deleted) = self.shared.manifest.with_state(|state| {
            let deleted: BTreeSet<u64> =
                files.extract_if(.., |file| state.owner_of(*file).is_none()).collect();
            files.extend(segments.iter().filter_map(|segment| Some(state.segments.get(segment)?.file)));
            let is_dropped = |segment: &u64| !state.segments.contains_key(segment);
            (segments.into_iter().filter(is_dropped).collect::<Vec<_>>(), deleted)
        });
        gc.repairs.forget(dropped.into_iter());
        gc.forget_damage(&deleted);
        gc.repairs.retain_searches(|file| files.contains(&file));
        files
    }

    /// Returns true if one of these segments has the newest value of a key or a kept version, which is listed as lost.
    fn awaits_copy(&self, segments: &BTreeSet<u64>) -> Result<bool, StoreError> {
        for lost in self.lost_values().iter().filter(|lost| segments.contains(&lost.segment())) {
            if is_current(self, lost)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn repair_file(&self, file: u64) -> Result<(), StoreError> {
        let segments = self.shared.manifest.with_state(|state| {
            state.segments_in(file).map(|segment| segment.segment).collect::<BTreeSet<u64>>()
        });
        // Otherwise a value that is lost for good would make each attempt copy the file, and read all tables.
        if self.awaits_copy(&segments)? {
            return Err(StoreError::Cancelled(format!("file {file} has a lost value without a copy")));
        }
        let collect = || GcJob::begin(&self.shared, &[file]).and_then(Self::run_to_end).map(drop);
        let error = match collect() {
            Err(error) if is_lost(&error) => error,
            done => return done,
        };
        self.shared.gc_state.repairs.make_space(&segments);
        list_lost_values(self, &[file].into())?;
        if self.awaits_copy(&segments)? {
            return Err(error);
        }
        // All newest versions can be read, or have copies. Overwritten ones are damaged. A compaction drops them,
        // unless they are past revisions: these need copies, too.
        let state = &self.shared.gc_state;
        if !state.repairs.may_compact_for(file, self.shared.clock.monotonic()) {
            return Err(error);
        }
        compact_pointers_to(self, &segments)?;
        collect()
    }

    /// Returns the last log entry in damaged files, as far as it is in tables. Once the log is purged up to this entry,
    /// [`Store::repair_files`] writes the files anew. `None` if no damaged file needs a purge.
    ///
    /// # Errors
    /// Those of [`Store::flush`]; a failed write of the log.
    pub fn damaged_log_end(&self) -> Result<Option<u64>, StoreError> {
        let damaged = self.files_to_repair();
        let standing = || -> Vec<Eligibility> {
            self.shared.manifest.with_state(|state| {
                damaged.iter().filter_map(|file| Some(eligibility(state, state.owner_of(*file)?))).collect()
            })
        };
        if standing().iter().all(|standing| *standing == Eligibility::Complete) {
            return Ok(None);
        }
        if standing().contains(&Eligibility::Active) {
            self.shared.log.end_segment()?;
            self.shared.log.wait_durable()?;
        }
        self.flush()?;
        self.advance_replay_position("repair")?;
        let last_index = |standing| match standing {
            Eligibility::AboveFloor { last_index } => Some(last_index),
            _ => None,
        };
        let last = standing().into_iter().filter_map(last_index).max();
        Ok(last.zip(self.flushed()).map(|(last, flushed)| last.min(flushed.index)))
    }
}
