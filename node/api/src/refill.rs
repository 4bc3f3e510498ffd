//! The refill: a node writes the files of a lost disk, or of lost objects, anew, with the values of other nodes.

use serde::{Deserialize, Serialize};

/// Progress of the refill of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RefillStatus {
    /// Current activity.
    pub state: RefillState,
    /// Reason of a wait, and what to do. Names no key and no path.
    pub reason: Option<String>,
    /// Number of files that are missing now.
    pub missing_files: u64,
    /// Bytes of the live values in these files.
    pub missing_bytes: u64,
    /// Bytes of the values that the current refill has written anew; after its end, those of the last one.
    pub done_bytes: u64,
    /// `done_bytes + missing_bytes`.
    pub total_bytes: u64,
    /// Bytes of values that refills have fetched since the start of the node.
    pub fetched_bytes: u64,
    /// Estimated time until a running refill ends.
    pub seconds_left: Option<u64>,
    /// Time at which the last refill since the start of the node has ended, in ms since 1970.
    pub ended_unix_ms: Option<u64>,
}

/// Activity of the refill.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum RefillState {
    /// No file is missing.
    #[default]
    Idle,
    /// Values are being fetched.
    Running,
    /// Files are missing, but nothing is fetched: see [`RefillStatus::reason`].
    #[serde(other)]
    Waiting,
}
