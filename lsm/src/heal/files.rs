//! Finds the files that need healing, and prepares the damaged ones of the log for it.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::lost_values::{DamagedValue, Postponement};
use crate::cold;
use crate::error::StoreError;
use crate::gc::usage::{Eligibility, eligibility};
use crate::keeping::{history_of, object_of};
use crate::parts::PartPointers;
use crate::read::item::ScanItem;
use crate::store::{ExportRecord, Store};

/// Time between two attempts for a damaged file, if no event tells that its obstacle has ended.
const RETRY_INTERVAL: Duration = Duration::from_secs(600);

/// Reason why a file of values needs healing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileFault {
    /// Some of its bytes are wrong, or cannot be read.
    Damaged,
    /// Its object is missing, so none of its values can be read. The object may return.
    Missing,
}

impl FileFault {
    /// Returns the fault that a file with known damage has now; `None` if it was dropped.
    pub(super) fn of(store: &Store, file: u64) -> Option<Self> {
        let cold = store.shared.cold.files.get(file);
        let is_missing = cold.is_some_and(|it| it.is_lost.load(Ordering::Relaxed));
        let exists = store.shared.manifest.with_state(|state| state.owner_of(file).is_some());
        exists.then_some(if is_missing { Self::Missing } else { Self::Damaged })
    }

    /// Returns the files with this fault.
    pub(super) fn files(self, store: &Store) -> BTreeSet<u64> {
        let mut files = faulty_files(store);
        files.retain(|file| Self::of(store, *file) == Some(self));
        files
    }
}

/// Returns the files in which a read, a verification or GC has found damage, and those whose objects are missing.
/// Forgets the faults of files that were deleted meanwhile, and of objects that have returned.
fn faulty_files(store: &Store) -> BTreeSet<u64> {
    let gc = &store.shared.gc_state;
    let missing = BTreeSet::from_iter(store.shared.cold.files.lost().iter().map(|file| file.number));
    let mut files = &gc.damaged_files() | &missing;
    let mut returned = gc.lost_values.segments();
    let (dropped, deleted) = store.shared.manifest.with_state(|state| {
        let file_of = |segment: &u64| state.segments.get(segment).map(|it| it.file);
        let dropped = Vec::from_iter(returned.extract_if(.., |segment| file_of(segment).is_none()));
        returned.retain(|segment| !file_of(segment).is_some_and(|file| missing.contains(&file)));
        files.extend(gc.lost_values.damaged_segments().iter().filter_map(file_of));
        (dropped, files.extract_if(.., |file| state.owner_of(*file).is_none()).collect())
    });
    gc.lost_values.forget_missing(&returned);
    gc.lost_values.forget(dropped.into_iter());
    gc.forget_damage(&deleted);
    gc.lost_values.retain_postponements(|file| files.contains(&file));
    files
}

/// Returns true if an attempt for a damaged file may succeed now. One that fails has read the file and the tables in vain.
pub(super) fn is_due(store: &Store, file: u64) -> bool {
    let cold = &store.shared.cold.files;
    let is_outage = cold.is_cold(file) && cold.read_failure.get().is_some();
    let postponement = store.shared.gc_state.lost_values.postponement_of(file);
    eligibility_of(store, file) == Some(Eligibility::Complete)
        && !is_outage
        && postponement.is_none_or(|postponement| may_have_ended(store, &postponement))
}

fn may_have_ended(store: &Store, postponement: &Postponement) -> bool {
    match &postponement.lacking {
        Some(value) if is_current(store, value).is_ok_and(|is_current| !is_current) => true,
        // The caller keeps asking for listed values, and a copy ends the postponement.
        Some(value) if store.shared.gc_state.lost_values.error_at(value.location()).is_some() => false,
        _ => {
            store.shared.clock.monotonic() >= postponement.at + RETRY_INTERVAL
                || store.damaged_tables().len() < postponement.damaged_tables
        }
    }
}

fn eligibility_of(store: &Store, file: u64) -> Option<Eligibility> {
    store.shared.manifest.with_state(|state| Some(eligibility(state, state.owner_of(file)?)))
}

/// Returns the segments whose values are in these files.
pub(super) fn segments_of(store: &Store, files: impl IntoIterator<Item = u64>) -> BTreeSet<u64> {
    store.shared.manifest.with_state(|state| {
        files.into_iter().flat_map(|file| state.segments_in(file)).map(|segment| segment.segment).collect()
    })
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

/// Returns true if over half of the objects are missing. A wrong path or URL is then the likelier cause.
#[must_use]
pub fn are_most_missing(store: &Store) -> bool {
    cold::missing(store).files > store.shared.cold.files.count().div_ceil(2)
}

/// Returns a number that rises with each value that a read lists: see [`DamagedValue::serial`].
#[must_use]
pub fn listed_values(store: &Store) -> u64 {
    store.shared.gc_state.lost_values.listed()
}

/// Returns true if [`Store::lost_values`] has the lost values of all files with a known fault.
#[must_use]
pub fn lists_all_lost_values(store: &Store) -> bool {
    let lost_values = &store.shared.gc_state.lost_values;
    faulty_files(store)
        .into_iter()
        .all(|file| lost_values.postponement_of(file).is_some_and(|it| it.lists_all))
}

impl Store {
    /// Returns the values that cannot be read, and of which there is no copy yet. Those in cold files come last:
    /// other replicas probably need the object store for them.
    #[must_use]
    pub fn lost_values(&self) -> Vec<DamagedValue> {
        let mut lost = self.shared.gc_state.lost_values.without_copy();
        if lost.is_empty() {
            return lost; // without a wait for the manifest, which is locked during its syncs
        }
        self.shared.manifest.with_state(|state| {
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
        self.shared.gc_state.lost_values.add(damaged, damaged.verified(copy, self.options().compression)?);
        Ok(())
    }

    /// Returns the last log entry in damaged files, as far as it is in tables. Once the log is purged up to this entry, a
    /// [`FileHealer`](super::FileHealer) can write the files anew. `None` if no damaged file needs a purge.
    ///
    /// # Errors
    /// Those of [`Store::flush`]; a failed write of the log.
    pub fn damaged_log_end(&self) -> Result<Option<u64>, StoreError> {
        let damaged = FileFault::Damaged.files(self);
        let eligibilities = || damaged.iter().filter_map(|file| eligibility_of(self, *file));
        if eligibilities().all(|it| it == Eligibility::Complete) {
            return Ok(None);
        }
        if eligibilities().any(|it| it == Eligibility::Active) {
            self.shared.log.end_segment()?;
            self.shared.log.wait_durable()?;
        }
        self.flush()?;
        self.advance_replay_position("repair")?;
        let last_index = |eligibility| match eligibility {
            Eligibility::AboveFloor { last_index } => Some(last_index),
            _ => None,
        };
        let last = eligibilities().filter_map(last_index).max();
        Ok(last.zip(self.flushed()).map(|(last, flushed)| last.min(flushed.index)))
    }
}
