//! Sums over all files of a store, for callers that ask every few seconds.

use std::time::Duration;

use kv_manifest::ManifestState;
use parking_lot::Mutex;

use super::StoreInner;
use crate::error::StoreError;
use crate::gc::parts::CountedParts;

/// A directory with at most so many segments is listed each time that its size is needed.
const LISTED_SEGMENTS_MAX: u64 = 1_000;
/// Time between two listings of a larger directory, for each segment: 10 minutes for 75,000.
const PAUSE_PER_SEGMENT: Duration = Duration::from_millis(8);
/// Time for which the sums of such a directory serve as estimates, for each segment.
const ESTIMATE_AGE_PER_SEGMENT: Duration = Duration::from_micros(100);

/// Sums over the segments of one state of the manifest. Sizes are in bytes.
#[derive(Clone, Debug, Default)]
pub(crate) struct SegmentTotals {
    /// Number of the change-set, and of the changes of the counted parts.
    as_of: (u64, u64),
    /// Monotonic time of the count.
    counted_at: Duration,
    pub segments: u64,
    /// Segments that are not sealed.
    pub open: Vec<u64>,
    /// Length of the sealed segments that have a file of their own.
    pub sealed_bytes: u64,
    /// Part of `sealed_bytes` in cold files.
    pub cold_bytes: u64,
    pub live_bytes: u64,
    pub cold_live_bytes: u64,
}

impl SegmentTotals {
    /// Returns true if the store is so large, and the count so recent, that an estimate should not count again.
    pub(super) fn serves_as_estimate(&self, now: Duration) -> bool {
        self.segments > LISTED_SEGMENTS_MAX
            && now < self.counted_at + ESTIMATE_AGE_PER_SEGMENT * self.segments as u32
    }

    /// Counts again if the state or the parts have changed.
    pub(super) fn update(&mut self, state: &ManifestState, parts: &CountedParts, now: Duration) {
        let as_of = (state.number, parts.changes());
        if self.as_of == as_of {
            return;
        }
        *self = Self { as_of, counted_at: now, segments: state.segments.len() as u64, ..Self::default() };
        for segment in state.segments.values() {
            let live_bytes = parts.live_in(state, segment.segment).bytes;
            let bytes = segment.sealed.as_ref().filter(|_| !segment.remapped).map_or(0, |sealed| sealed.end);
            self.open.extend(segment.sealed.is_none().then_some(segment.segment));
            self.sealed_bytes += bytes;
            self.live_bytes += live_bytes;
            if state.cold.object_of(segment.file).is_some() {
                self.cold_bytes += bytes;
                self.cold_live_bytes += live_bytes;
            }
        }
    }
}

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
