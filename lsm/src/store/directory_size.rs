//! The size of the data directory, at a cost that does not grow with its files.

use std::time::Duration;

use parking_lot::Mutex;

use super::totals::{LISTED_SEGMENTS_MAX, SegmentTotals};
use crate::error::StoreError;
use crate::store::StoreInner;

/// Time between two listings of a larger directory, for each segment: 10 minutes for 75,000.
const PAUSE_PER_SEGMENT: Duration = Duration::from_millis(8);

/// Disk usage of the data directory. A listing of a large one can take minutes on a hard disk, so a worker does that, and
/// callers add what the store knows to have changed since.
#[derive(Debug, Default)]
pub(crate) struct DirectorySize(Mutex<Option<LastListing>>);

#[derive(Clone, Copy, Debug)]
struct LastListing {
    /// Monotonic time.
    at: Duration,
    /// Listed bytes minus known bytes.
    other_bytes: i64,
}

impl DirectorySize {
    /// Returns the disk usage in bytes, preallocated space included.
    pub(super) fn bytes(&self, store: &StoreInner) -> Result<u64, StoreError> {
        let totals = store.manifest.recent_totals();
        if totals.segments <= LISTED_SEGMENTS_MAX {
            return listed_bytes(store);
        }
        let other_bytes = self.0.lock().map_or(0, |last| last.other_bytes);
        Ok(known_bytes(store, &totals).saturating_add_signed(other_bytes))
    }

    /// Lists a large directory if the last listing is old.
    pub(crate) fn renew_if_due(&self, store: &StoreInner) {
        let (segments, at) =
            (store.manifest.with_state(|state| state.segments.len()), store.clock.monotonic());
        let is_recent = |last: LastListing| at < last.at + PAUSE_PER_SEGMENT * segments as u32;
        if segments as u64 <= LISTED_SEGMENTS_MAX || self.0.lock().is_some_and(is_recent) {
            return;
        }
        let listed =
            listed_bytes(store).inspect_err(|error| tracing::warn!(%error, "cannot list the data directory"));
        let totals = store.manifest.totals();
        let other_bytes =
            listed.map_or(0, |listed| listed.wrapping_sub(known_bytes(store, &totals)).cast_signed());
        *self.0.lock() = Some(LastListing { at, other_bytes });
    }
}

fn listed_bytes(store: &StoreInner) -> Result<u64, StoreError> {
    Ok(store.tree.vfs.list(&store.tree.dir)?.iter().map(|file| file.disk_bytes).sum())
}

/// Returns the length of the files that the store knows without a listing.
fn known_bytes(store: &StoreInner, totals: &SegmentTotals) -> u64 {
    let tables: u64 = store.manifest.with_state(|state| state.tables.values().map(|table| table.bytes).sum());
    let recycled: u64 = store.log.recycler().files().iter().map(|file| file.bytes).sum();
    let obsolete = store.gc_state.obsolete_files.bytes() + store.deletion_pacer.bytes();
    totals.sealed_bytes - totals.cold_bytes + tables + recycled + obsolete + store.cold.files.cache_bytes()
}
