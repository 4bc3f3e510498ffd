//! Results of the last entries, for a replica that cannot compute them because its table is damaged.

use std::collections::VecDeque;

use bytes::Bytes;

/// Memory for all results, in bytes. A longer result is not remembered.
pub(super) const RESULTS_BYTES_MAX: usize = 16 << 20;
/// Memory of a result besides its bytes.
const RESULT_BYTES: usize = 64;

/// Encoded results, in the order of the log.
#[derive(Debug, Default)]
pub(super) struct RecentResults {
    by_index: VecDeque<RememberedResult>,
    bytes: usize,
}

#[derive(Debug)]
struct RememberedResult {
    index: u64,
    /// Log bytes of this entry and of the remembered ones before it, from an arbitrary start.
    log_bytes: u64,
    encoded: Bytes,
}

impl RecentResults {
    /// Adds the result of the next entry, which has at least `log_bytes` in the log.
    pub(super) fn add(&mut self, index: u64, log_bytes: u64, encoded: Bytes) {
        let log_bytes = log_bytes + self.by_index.back().map_or(0, |last| last.log_bytes);
        self.bytes += RESULT_BYTES + encoded.len();
        self.by_index.push_back(RememberedResult { index, log_bytes, encoded });
        while self.bytes > RESULTS_BYTES_MAX {
            self.forget_oldest();
        }
    }

    /// Forgets the results of the entries that more than `log_bytes` follow, up to the entry `index`.
    pub(super) fn forget_before(&mut self, index: u64, log_bytes: u64) {
        let after = self.by_index.partition_point(|result| result.index <= index);
        let Some(last) = after.checked_sub(1).and_then(|at| self.by_index.get(at)) else { return };
        let first_kept = last.log_bytes.saturating_sub(log_bytes);
        while self.by_index.front().is_some_and(|oldest| oldest.log_bytes < first_kept) {
            self.forget_oldest();
        }
    }

    pub(super) fn get(&self, index: u64) -> Option<Bytes> {
        let at = self.by_index.binary_search_by_key(&index, |result| result.index).ok()?;
        self.by_index.get(at).map(|result| result.encoded.clone())
    }

    fn forget_oldest(&mut self) {
        self.bytes -= self.by_index.pop_front().map_or(0, |oldest| RESULT_BYTES + oldest.encoded.len());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Catches: results that stay for days after each replica has flushed them; one that a replay may need, but is forgotten.
    #[test]
    fn results_stay_while_a_replica_may_replay_their_entries() {
        let mut results = RecentResults::default();
        (1..=10).for_each(|index| results.add(2 * index, 100, "result".into()));
        let first = |results: &RecentResults| (0..30).find(|index| results.get(*index).is_some());
        for (purged, first_kept) in [(1, 2), (8, 2), (10, 4), (15, 8), (29, 14)] {
            results.forget_before(purged, 300);
            assert_eq!(first(&results), Some(first_kept), "purged up to {purged}");
        }
        results.add(21, 0, vec![0; RESULTS_BYTES_MAX - RESULT_BYTES].into());
        assert_eq!((first(&results), results.bytes), (Some(21), RESULTS_BYTES_MAX));
    }
}
