//! Sums over all segments of a store, for callers that ask every few seconds.

use std::time::Duration;

use kv_manifest::ManifestState;

use crate::gc::parts::CountedParts;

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

/// A directory with at most so many segments is listed each time that its size is needed.
pub(super) const LISTED_SEGMENTS_MAX: u64 = 1_000;

/// Time for which the sums of such a directory serve as estimates, for each segment.
const ESTIMATE_AGE_PER_SEGMENT: Duration = Duration::from_micros(100);
