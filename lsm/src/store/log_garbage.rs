//! Disk space that a store pays for keeping its log.

use kv_manifest::SegmentKind;

use super::{Store, StoreInner};

/// Bytes in each flushed segment of the log that a purge would let the store free.
#[derive(Clone, Debug)]
pub struct LogGarbage {
    /// Index of the last entry and garbage in bytes, newest first.
    segments: Vec<(u64, u64)>,
}

impl LogGarbage {
    /// Counts the garbage. Takes time for each segment since the purge floor.
    #[must_use]
    pub fn of(store: &Store) -> Self {
        let StoreInner { manifest, cold, .. } = &*store.shared;
        // Files of the log cannot move to object storage, so their live values take extra space, too.
        let counts_live_values = cold.is_on();
        let parts = manifest.parts.last();
        let segments = manifest.with_state(|state| {
            let is_purged = |index| state.purge_floor.is_some_and(|floor| index <= floor.index);
            let is_flushed = |index| state.flushed.is_some_and(|flushed| index <= flushed.index);
            let logs = state.segments.values().rev().filter(|segment| segment.kind == SegmentKind::Log);
            let sealed = logs.filter_map(|segment| {
                let sealed = segment.sealed.as_ref()?;
                let live_bytes = parts.live_in(state, segment.segment).bytes;
                Some((sealed.last_index?, sealed.end - if counts_live_values { 0 } else { live_bytes }))
            });
            sealed.take_while(|(last, _)| !is_purged(*last)).filter(|(last, _)| is_flushed(*last)).collect()
        });
        Self { segments }
    }

    /// Returns the index of the first entry of the longest log that has at most this much garbage.
    #[must_use]
    pub fn first_within(&self, bytes_max: u64) -> u64 {
        let mut sum = 0;
        let too_old = self.segments.iter().find(|(_, bytes)| {
            sum += bytes;
            sum > bytes_max
        });
        too_old.map_or(0, |(last, _)| last + 1)
    }
}
