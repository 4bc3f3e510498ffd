//! Cold files: segment files whose bytes are in object storage. See `docs/cold.md`.

use serde::{Deserialize, Serialize};

use crate::admin::Problem;

/// Cold files of a node. Counters begin at the start of the node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ColdStatus {
    /// Number of the node.
    pub node_id: u64,
    /// The setting `cold.url`; `None`: no file moves.
    pub url: Option<String>,
    /// Folder of this node in the object storage.
    pub home: String,
    /// True after a recall of all files: none moves until the node restarts.
    pub paused: bool,
    /// Number of cold files.
    pub files: u64,
    /// Length of these files in bytes.
    pub bytes: u64,
    /// Number of objects that are no longer used, and wait for their deletion.
    pub released_objects: u64,
    /// Disk usage of the cold values that were read.
    pub cache_bytes: u64,
    /// Limit of `cache_bytes`.
    pub cache_bytes_max: u64,
    /// Bytes that have moved to the object storage.
    pub moved_bytes: u64,
    /// Number of requests that have read cold values.
    pub reads: u64,
    /// Bytes that they have read.
    pub read_bytes: u64,
    /// Number of these requests that have failed.
    pub failed_reads: u64,
    /// Names of objects that are needed, but missing.
    pub lost_objects: Vec<String>,
    /// Last error that has delayed the work on cold files. An ended error of the object store is left out.
    pub last_error: Option<String>,
    /// Problems with the object storage, as `cluster health` shows them.
    pub problems: Vec<Problem>,
    /// All segment files, if the caller has asked for them.
    pub segment_files: Vec<ColdFileStatus>,
    /// True if the cold files are on value disks. The status then has no URL.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_value_disks: bool,
}

impl ColdStatus {
    /// Returns the document of `kvadmin cold status`.
    #[must_use]
    pub fn to_json(&self) -> String {
        // Texts and numbers can always be encoded.
        serde_json::to_string(self).unwrap_or_default()
    }
}

/// A segment file, and the reason why it is cold or stays on the disk.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ColdFileStatus {
    /// Number of the file.
    pub file: u64,
    /// Name of its object, relative to the URL; `None`: the file is on the disk.
    pub object: Option<String>,
    /// The reason, for people.
    pub why: String,
}
