//! Longer segments during a burst of writes. Each new segment stops the log for several syncs, and a small store has short ones.

use std::time::Duration;

/// Time that a segment should last.
const FILL_TIME: Duration = Duration::from_secs(1);
/// Size from which a segment grows in a burst. Shorter ones are due to a setting or to a full disk.
const BURST_BYTES_MIN: u64 = 8 << 20;
/// Maximum size that a burst gives a segment. A larger one would add much to the garbage of a small store.
const BURST_BYTES_MAX: u64 = 32 << 20;

/// Start time and size of the newest segment of the log.
#[derive(Debug, Default)]
pub(super) struct WriteBurst(Option<(Duration, u64)>);

impl WriteBurst {
    /// Returns the size of a segment that begins `now`. `choose` gets the size that suits the rate of writes, and decides.
    pub(super) fn next_bytes(&mut self, now: Duration, choose: impl FnOnce(u64) -> u64) -> u64 {
        let for_rate = self.0.filter(|(_, bytes)| *bytes >= BURST_BYTES_MIN).map_or(0, |(began, bytes)| {
            let factor = FILL_TIME.div_duration_f64(now.saturating_sub(began)).min(2.0);
            (bytes as f64 * factor) as u64
        });
        let bytes = choose(for_rate.min(BURST_BYTES_MAX));
        self.0 = Some((now, bytes));
        bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Catches: a long first segment; long segments that outlast their burst, or replace the short ones of a setting.
    #[test]
    fn segments_double_during_a_burst_and_shrink_after_it() {
        let mib_from = |bytes_min: u64| {
            let mut burst = WriteBurst::default();
            [0, 0, 100, 200, 2_200, 60_000]
                .map(|ms| burst.next_bytes(Duration::from_millis(ms), |bytes| bytes.max(bytes_min)) >> 20)
        };
        assert_eq!([mib_from(8 << 20), mib_from(1 << 20)], [[8, 16, 32, 32, 16, 8], [1; 6]]);
    }
}
