//! Sizes of buckets, which nodes keep current.

use serde::{Deserialize, Serialize};

/// Maximum number of buckets in one question.
#[doc(hidden)]
pub const SIZES_MAX: usize = 1_000;

/// Contents of a bucket. Lengths are those before compression.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct BucketSize {
    /// Number of keys, the empty one that marks the bucket included.
    pub keys: u64,
    /// Length of their values.
    pub value_bytes: u64,
    /// Number of old versions, without delete markers.
    pub old_versions: u64,
    /// Length of their values.
    pub old_bytes: u64,
}

impl BucketSize {
    /// Adds the share of another group.
    #[doc(hidden)]
    #[must_use]
    pub fn plus(self, other: Self) -> Self {
        Self {
            keys: self.keys.saturating_add(other.keys),
            value_bytes: self.value_bytes.saturating_add(other.value_bytes),
            old_versions: self.old_versions.saturating_add(other.old_versions),
            old_bytes: self.old_bytes.saturating_add(other.old_bytes),
        }
    }
}
