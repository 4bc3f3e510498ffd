//! Limits the bytes that are downloaded ahead at one time to what the link to the object store carries in a second.
//!
//! Requests share the link. Without the limit, 64 of them on a slow link would all miss the deadline of a client, and so
//! would the gets beside them.

use std::time::Duration;

/// Time that a request should take at most.
pub(super) const TARGET: Duration = Duration::from_secs(1);
/// Limit before the first answer. A link of 100 KB/s carries this within the deadline of a client.
const FIRST_BYTES: u64 = 512 << 10;
/// Lowest limit.
const BYTES_MIN: u64 = 256 << 10;
/// Highest limit.
const BYTES_MAX: u64 = 32 << 20;

/// Bytes of the running downloads, and their limit.
#[derive(Debug)]
pub(super) struct LinkLoad {
    bytes: u64,
    bytes_max: u64,
}

/// A download that counts in a [`LinkLoad`].
#[derive(Debug)]
#[must_use]
pub(super) struct LinkShare {
    bytes: u64,
    /// Bytes of all downloads when this one began.
    all_bytes: u64,
}

impl Default for LinkLoad {
    fn default() -> Self {
        Self { bytes: 0, bytes_max: FIRST_BYTES }
    }
}

impl LinkLoad {
    /// Returns the limit. The last download that begins may exceed it.
    pub(super) fn bytes_max(&self) -> u64 {
        self.bytes_max
    }

    pub(super) fn is_full(&self) -> bool {
        self.bytes >= self.bytes_max
    }

    pub(super) fn begin(&mut self, bytes: u64) -> LinkShare {
        self.bytes += bytes;
        LinkShare { bytes, all_bytes: self.bytes }
    }

    /// Ends a download. `took`: duration of its request, if that says something about the link. The limit at most doubles
    /// in each round of requests.
    pub(super) fn end(&mut self, share: LinkShare, took: Option<Duration>) {
        let all_bytes = share.all_bytes.max(self.bytes);
        self.bytes -= share.bytes;
        let Some(took) = took else { return };
        let carried = (all_bytes as f64 / took.div_duration_f64(TARGET)) as u64;
        let bytes_max = match took <= TARGET {
            true => carried.clamp(self.bytes_max, self.bytes_max + share.bytes),
            false => carried.min(self.bytes_max),
        };
        self.bytes_max = bytes_max.clamp(BYTES_MIN, BYTES_MAX);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Downloads as many values of 64 KiB as the limit allows, at 30 ms for a request. Returns their number and the time.
    fn round(link: &mut LinkLoad, bytes_per_second: f64) -> (usize, Duration) {
        let shares: Vec<_> = (0..64).map_while(|_| (!link.is_full()).then(|| link.begin(64 << 10))).collect();
        let (count, took) =
            (shares.len(), Duration::from_secs_f64(0.03 + link.bytes as f64 / bytes_per_second));
        shares.into_iter().for_each(|share| link.end(share, Some(took)));
        (count, took)
    }

    /// Catches: requests that crowd a slow link; a fast link that stays idle, also after it was slow.
    #[test]
    fn limit_follows_the_link() {
        let mut link = LinkLoad::default();
        assert!((0..20).all(|_| round(&mut link, 400e3).1 < Duration::from_secs(2)));
        assert_eq!((0..5).map(|_| round(&mut link, 1e9).0).last(), Some(64));
        round(&mut link, 400e3);
        assert!(round(&mut link, 400e3).1 < Duration::from_secs(2));
    }

    /// Catches: single downloads that raise the limit far above what the link carries.
    #[test]
    fn idle_link_proves_no_speed() {
        let mut link = LinkLoad::default();
        for _ in 0..1_000 {
            let share = link.begin(64 << 10);
            link.end(share, Some(Duration::from_millis(200)));
        }
        assert_eq!(link.bytes_max(), FIRST_BYTES);
    }
}
