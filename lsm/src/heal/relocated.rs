//! Values of a damaged or missing file that other replicas have sent, while none has some other value of that file.
//!
//! A remap moves all values of a segment, or none. So these values get a segment of their own, and compactions redirect
//! their pointers. The file keeps its fault, and the lacking values. If its disk returns, they can be read again.

use std::collections::{BTreeMap, BTreeSet};

use super::lost_values::PointerLocation;
use crate::gc::state::FileReservation;
use crate::key::ValuePointer;

/// The new locations of such values. While this exists, their new files are not dropped, collected or moved.
#[derive(Default)]
pub(crate) struct RelocatedValues {
    locations: BTreeMap<PointerLocation, PointerLocation>,
    /// Length of their records.
    bytes: u64,
    files: Vec<FileReservation>,
}

impl RelocatedValues {
    /// Adds a new file that the manifest names. Each pair has the old and the new location of a value.
    pub(crate) fn add(
        &mut self,
        file: FileReservation,
        bytes: u64,
        locations: Vec<(PointerLocation, PointerLocation)>,
    ) {
        self.files.push(file);
        self.bytes += bytes;
        self.locations.extend(locations);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.files.is_empty()
    }

    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns the segments that the old pointers name.
    pub(crate) fn old_segments(&self) -> BTreeSet<u64> {
        self.locations.keys().map(|(segment, _)| *segment).collect()
    }

    /// Returns the new pointer; `None` if the value is not one of these.
    pub(crate) fn redirect(&self, from: &ValuePointer) -> Option<ValuePointer> {
        let (segment, offset) = *self.locations.get(&(from.segment, from.offset))?;
        Some(ValuePointer { segment, offset, ..*from })
    }
}

impl std::fmt::Debug for RelocatedValues {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RelocatedValues").field("bytes", &self.bytes).finish_non_exhaustive()
    }
}
