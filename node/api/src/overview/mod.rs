//! What an operator looks at: the figures of the status page, of `kvadmin top`, `stats` and `report`, and the answers to
//! `kvadmin du` and `history`. `docs/json.md` describes the fields.
//!
//! An [`Overview`] has no keys and no values.

mod disk;
mod groups;
mod keys;
mod sums;

use serde::{Deserialize, Serialize};

pub use disk::{DiskOverview, PartBytes, SEGMENTS_MAX, SegmentOverview, part_title, short_size};
pub use groups::{GroupOverview, MoveOverview, problems_of_other_groups, running_moves};
pub use keys::{KeyGroup, KeyHistory, KeyRevision, PrefixUsage, ROWS_MAX};
#[doc(hidden)]
pub use sums::UsageSums;

use crate::admin::Problem;
use crate::stats::Level;

/// The status page. It asks for `status.json`, unless [`page_with`] has given it data.
pub const PAGE: &str = include_str!("page.html");

/// Returns the page with this JSON document in it.
#[must_use]
pub fn page_with(json: &str) -> String {
    // JSON has `<` only in strings. There, it could end the element.
    PAGE.replacen(r#"id="data">null<"#, &format!(r#"id="data">{}<"#, json.replace('<', "\\u003c")), 1)
}

/// State of a cluster and of one of its nodes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Overview {
    /// Time of the figures, in ms since 1970.
    pub at_ms: u64,
    /// Number of the node.
    pub node_id: u64,
    /// Cluster identity, hexadecimal.
    pub cluster_id: String,
    /// The leader, if a majority has acknowledged it lately.
    pub leader_id: Option<u64>,
    /// Problems of the cluster, and paused GC.
    pub problems: Vec<Problem>,
    /// All members.
    pub members: Vec<MemberOverview>,
    /// Load of all nodes together.
    pub load: LoadHistory,
    /// Disk of this node; `None` until it has answered.
    pub disk: Option<DiskOverview>,
    /// Number of keys on this node, as last counted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keys: Option<u64>,
    /// True if this node serves the data browser on its client port.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_browser: bool,
    /// Levels of tables of this node.
    pub levels: Vec<Level>,
    /// Segment files of this node, oldest first.
    pub segments: Vec<SegmentOverview>,
    /// Long work of this node.
    pub jobs: Vec<JobOverview>,
    /// Group of this node, if the store has ranges.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group: Option<u8>,
    /// All groups of such a store. Members and load are only those of this node's group.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub groups: Vec<GroupOverview>,
    /// Running moves between groups.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub moves: Vec<MoveOverview>,
    /// Length from which this node keeps a value in the value log; `None` for a stopped directory.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub separate_values_from_bytes: Option<u64>,
    /// Age of the last backup of this group to each target.
    pub backups: Vec<crate::backups::BackupAge>,
    /// Disks of this node, if it has value disks or a refill.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value_disks: Option<crate::disks::NodeDisks>,
}

impl Overview {
    /// Returns the document of the status page.
    #[must_use]
    pub fn to_json(&self) -> String {
        // Texts and numbers can always be encoded.
        serde_json::to_string(self).unwrap_or_default()
    }
}

/// A member. Figures are `None` if it does not answer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MemberOverview {
    /// Number of the node.
    pub id: u64,
    /// `host:port` for clients.
    pub addr: String,
    /// Name of its [`Role`](crate::admin::Role); `unknown` before it was asked.
    pub role: String,
    /// True for a voter, also if it is down.
    pub votes: bool,
    /// Number of committed entries that it has not applied.
    pub lag_entries: Option<u64>,
    /// Version of its program.
    pub version: Option<String>,
    /// Start of its process, in ms since 1970.
    pub started_ms: Option<u64>,
    /// Disk usage of its data directory and its value disks.
    pub disk_bytes: Option<u64>,
    /// Free space on its disk. With value disks: the bytes that puts may still use.
    pub free_bytes: Option<u64>,
    /// URL of its status page.
    pub page: Option<String>,
}

/// Samples of the load, oldest first. All lists of numbers have the same length.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct LoadHistory {
    /// Time between two samples.
    pub step_ms: u64,
    /// Keys read by gets, and pages of scans.
    pub reads_per_s: Vec<f64>,
    /// Puts, deletes and other changes; each part of a long value counts.
    pub writes_per_s: Vec<f64>,
    /// Median duration of requests that read, in microseconds; `None` without such a request.
    pub read_p50_us: Vec<Option<u64>>,
    /// Their 99th percentile.
    pub read_p99_us: Vec<Option<u64>>,
    /// Median duration of requests that write.
    pub write_p50_us: Vec<Option<u64>>,
    /// Their 99th percentile.
    pub write_p99_us: Vec<Option<u64>>,
    /// Bytes from clients.
    pub received_bytes_per_s: Vec<f64>,
    /// Bytes to clients.
    pub sent_bytes_per_s: Vec<f64>,
    /// Changes of the leader, and restarts.
    pub marks: Vec<LoadMark>,
}

/// An event that may explain a sample.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoadMark {
    /// Position of the sample, from 0 on.
    pub sample: usize,
    /// The event, such as `node 2 leads`.
    pub text: String,
}

/// Long work in progress.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobOverview {
    /// Kind, for people: `flush`, `compaction`, `garbage collection`, `backup`, `transfer to node 3`.
    pub kind: String,
    /// Its start, in ms since 1970.
    pub started_ms: u64,
    /// Bytes that are done.
    pub done_bytes: u64,
    /// Estimate of all bytes.
    pub total_bytes: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Catches: a file name or a message that ends the data of a report, and runs as a script.
    #[test]
    fn data_stays_inside_its_element() {
        let page = page_with(r#"{"message":"</script><!--"}"#);
        assert!(page.contains(r#"id="data">{"message":"\u003c/script>\u003c!--"}</script>"#));
    }
}
