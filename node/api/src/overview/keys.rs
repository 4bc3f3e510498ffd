//! Answers to `kvadmin du` and `history`.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// Maximum number of groups in a [`PrefixUsage`], and of revisions in a [`KeyHistory`].
pub const ROWS_MAX: u32 = 1_000;

/// Keys with a common prefix. Sizes are those of the values before compression.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct KeyGroup {
    /// The prefix, or a whole key.
    pub prefix: Bytes,
    /// Number of existing keys.
    pub keys: u64,
    /// Length of their values.
    pub live_bytes: u64,
    /// Length of the values that are kept for past revisions.
    pub past_bytes: u64,
}

impl KeyGroup {
    /// Adds the figures of another group.
    pub fn add(&mut self, other: &Self) {
        self.keys += other.keys;
        self.live_bytes += other.live_bytes;
        self.past_bytes += other.past_bytes;
    }
}

/// Sizes of the keys below a prefix.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct PrefixUsage {
    /// The largest groups, largest first. A group ends at the next `/` after the prefix.
    pub groups: Vec<KeyGroup>,
    /// Number of further groups.
    pub other_groups: u64,
    /// All keys.
    pub total: KeyGroup,
    /// The keys with the longest values, longest first, each with this length.
    pub largest: Vec<(Bytes, u64)>,
}

/// A revision of a key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct KeyRevision {
    /// Number of the write.
    pub revision: u64,
    /// Time of the write, in seconds since 1970; `None`: no longer known.
    pub written_at: Option<u64>,
    /// Length of the value; `None`: the key was deleted.
    pub value_bytes: Option<u64>,
    /// True for the value that a get returns now.
    pub current: bool,
}

/// Revisions of a key that a node can read.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct KeyHistory {
    /// The newest revisions, newest first.
    pub revisions: Vec<KeyRevision>,
    /// Number of all revisions.
    pub count: u64,
    /// Length of all their values.
    pub value_bytes: u64,
    /// Settings that keep past revisions; `None`: the node keeps none.
    pub keep: Option<String>,
}
