//! The limit of a bucket for the retentions that others than administrators set.
//!
//! It has a record of its own beside that of the other settings, whose stored form is fixed.

use std::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{BucketSettings, DAY_SECONDS};
use crate::versions::LockMode;

/// End of the name of the record. The name of a bucket has no slash.
const NAME_END: &str = "/retention-max";
/// First byte of the record. No record of other settings begins with it.
const FORMAT: u8 = 0x40;
/// Maximum time by which the clock of a client may be ahead, as for a signature of S3.
const CLOCK_LEAD_SECONDS_MAX: u64 = 900;

/// Limit for compliance in a bucket without a limit of its own. Not even an administrator can lift such a lock.
const COMPLIANCE_MAX: RetentionLimit = RetentionLimit { seconds: 366 * DAY_SECONDS };

/// Longest retention, counted from the request that sets it.
///
/// This is also a stored form: its fields and their order are fixed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetentionLimit {
    /// Its length.
    pub seconds: u64,
}

impl RetentionLimit {
    /// Returns true if a retention may end at `until`. Both times are in seconds since 1970.
    ///
    /// A client computes the date with its own clock, so the date may exceed the limit by 1 %, and by at most 15 minutes.
    #[must_use]
    pub fn allows(self, until: u64, now: u64) -> bool {
        let tolerance = (self.seconds / 100).min(CLOCK_LEAD_SECONDS_MAX);
        until.saturating_sub(now) <= self.seconds.saturating_add(tolerance)
    }

    /// Returns the name of the record with the limit of a bucket.
    #[must_use]
    pub fn record_name(bucket: &str) -> String {
        [bucket, NAME_END].concat()
    }

    /// Returns the bucket if this is a result of [`RetentionLimit::record_name`].
    #[must_use]
    pub fn bucket_of(record_name: &str) -> Option<&str> {
        record_name.strip_suffix(NAME_END)
    }

    /// Returns the bytes that nodes store.
    #[must_use]
    pub fn encode(self) -> Bytes {
        super::encode(&(FORMAT, self))
    }

    /// Decodes the result of [`RetentionLimit::encode`]; `None` for another format.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        super::decode(bytes.strip_prefix(&[FORMAT])?).ok()
    }
}

impl BucketSettings {
    /// Returns the longest retention of this mode that others than administrators may set.
    #[must_use]
    pub fn retention_limit(&self, mode: LockMode) -> Option<RetentionLimit> {
        self.retention_max.or((mode == LockMode::Compliance).then_some(COMPLIANCE_MAX))
    }
}

impl fmt::Display for RetentionLimit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (length, unit) = [(DAY_SECONDS, "day"), (3_600, "hour"), (60, "minute")]
            .into_iter()
            .find(|(length, _)| self.seconds.is_multiple_of(*length))
            .unwrap_or((1, "second"));
        let count = self.seconds / length;
        write!(f, "{count} {unit}{}", if count == 1 { "" } else { "s" })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn date_may_exceed_the_limit_only_by_the_lead_of_a_clock() {
        for (seconds, longest) in [(0, 0), (3_600, 3_636), (30 * DAY_SECONDS, 30 * DAY_SECONDS + 900)] {
            let limit = RetentionLimit { seconds };
            assert!(limit.allows(0, 50) && limit.allows(50 + longest, 50) && !limit.allows(51 + longest, 50));
        }
        assert!(RetentionLimit { seconds: u64::MAX }.allows(u64::MAX, 0));
    }

    /// Catches: a limit that is taken for the settings of a bucket.
    #[test]
    fn record_has_the_documented_bytes() {
        let limit = RetentionLimit { seconds: DAY_SECONDS };
        assert_eq!(*limit.encode(), [0x40, 0x80, 0xa3, 0x05]);
        assert_eq!(RetentionLimit::decode(&limit.encode()), Some(limit));
        assert!(BucketSettings::decode(&limit.encode()).is_err());
    }
}
