//! The disks of a node, and the commands for them. See `docs/disks.md`.

use std::time::{Duration, UNIX_EPOCH};

use serde::{Deserialize, Serialize};

use crate::overview::short_size;
use crate::refill::{RefillState, RefillStatus};

/// Last second of the year 9999. Later times have no text.
const UNIX_SECONDS_MAX: u64 = 253_402_300_799;

/// Disks of a node, and its refill.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeDisks {
    /// Number of the node.
    pub node_id: u64,
    /// The data directory, and then the value disks.
    pub disks: Vec<ListedDisk>,
    /// Progress of the refill.
    pub refill: RefillStatus,
    /// The same for people; `None` if nothing was missing since the start.
    pub refill_summary: Option<String>,
}

/// The data directory, or a value disk.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ListedDisk {
    /// Directory on the machine of the node.
    pub path: String,
    /// One of the words in [`states`].
    pub state: String,
    /// Time since the state has begun, at most since the start of the node. 0 for the data directory.
    pub state_seconds: u64,
    /// Bytes of the node's files.
    pub used_bytes: u64,
    /// Free space of the file system; `None` if it is not known.
    pub free_bytes: Option<u64>,
    /// Size of the file system; `None` if it is not known.
    pub total_bytes: Option<u64>,
    /// Number of cold files.
    pub objects: u64,
    /// Reason for the state, and what to do.
    pub note: Option<String>,
}

/// Values of [`ListedDisk::state`].
pub mod states {
    /// The data directory.
    pub const DATA: &str = "data";
    /// The disk is read and written.
    pub const IN_USE: &str = "in-use";
    /// The disk does not answer for the moment.
    pub const STALLED: &str = "stalled";
    /// The path does not lead to the disk, or the disk has long been stalled.
    pub const ABSENT: &str = "absent";
    /// A write has failed, so the disk is only read.
    pub const FAILED: &str = "failed";
    /// The files of the disk move to the other ones.
    pub const RETIRING: &str = "retiring";
    /// The node no longer uses the disk.
    pub const RETIRED: &str = "retired";
}

/// Command for the value disks of a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DiskChange {
    /// Uses a new disk, or uses an absent, failed or retired one again.
    Add {
        /// A path of the setting `value_dirs`.
        path: String,
    },
    /// Moves the files of a disk to the other ones. Gives up an absent disk.
    Retire {
        /// Path of the disk.
        path: String,
        /// True to give up an absent disk although no other member has its values.
        loses_data: bool,
    },
    /// Removes a hold from all disks.
    ReleaseHold {
        /// `HOME/holds/NAME`.
        hold: String,
    },
}

/// Hold, which keeps the objects of a checkpoint from being deleted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedHold {
    /// `HOME/holds/NAME`.
    pub hold: String,
    /// Number of its objects.
    pub objects: u64,
    /// Owner of the hold, for people.
    pub note: String,
}

/// Describes a refill in one line; `None` if nothing was missing since the start of the node.
#[must_use]
pub fn refill_summary(refill: &RefillStatus) -> Option<String> {
    let missing = format!("{} of values are missing", short_size(refill.missing_bytes));
    Some(match refill.state {
        RefillState::Idle => {
            let seconds = UNIX_SECONDS_MAX.min(refill.ended_unix_ms? / 1000);
            let ended = humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_secs(seconds));
            format!("nothing is missing; the refill of {} ended at {ended}", short_size(refill.done_bytes))
        }
        RefillState::Running => {
            let percent = u128::from(refill.done_bytes) * 100 / u128::from(refill.total_bytes.max(1));
            let left = refill.seconds_left.map(|seconds| format!(", {} left", short_time(seconds)));
            format!("{missing}; refill: {percent} %{}", left.unwrap_or_default())
        }
        RefillState::Waiting => {
            let reason = refill.reason.as_ref().map(|reason| format!(": {reason}"));
            format!("{missing}; the refill waits{}", reason.unwrap_or_default())
        }
    })
}

/// Formats seconds in the largest unit of which they have two, such as `41 min`.
#[must_use]
pub fn short_time(seconds: u64) -> String {
    let units = [(86_400, "d"), (3_600, "h"), (60, "min")];
    let (length, unit) = units.into_iter().find(|(length, _)| seconds >= 2 * length).unwrap_or((1, "s"));
    format!("{} {unit}", seconds / length)
}
