//! Reports of a set of value disks.

use std::path::PathBuf;
use std::time::Duration;

use kv_vfs::{HistogramCounts, Space};

/// State of a value disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskState {
    /// The disk is read, and takes objects.
    InUse,
    /// The disk does not answer. Its reads fail at once.
    Stalled,
    /// The path does not have the home, or was stalled for long. Its objects are missing.
    Absent,
    /// A write or a sync has failed. The disk is still read, but takes no objects.
    Failed,
    /// The objects are moving to the other disks.
    Retiring,
    /// The disk is no longer used.
    Retired,
}

/// Report of one value disk.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct DiskStatus {
    /// The directory.
    pub path: PathBuf,
    /// The state.
    pub state: DiskState,
    /// Time since the state began, or since the set was opened.
    pub state_for: Duration,
    /// Number of listed objects.
    pub objects: u64,
    /// Length of these objects in bytes.
    pub used_bytes: u64,
    /// Space of the file system; `None` if the disk is not there.
    pub space: Option<Space>,
    /// Reason of the state, or a warning, and what to do.
    pub note: Option<String>,
    /// Failed reads and writes since the set was opened.
    pub errors: u64,
    /// Times of the reads that the threads of the disk have done, in microseconds.
    pub read_times: HistogramCounts,
}

/// Location of an object, as far as the listings show it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Presence {
    /// A disk that answers has the object.
    Readable {
        /// Length of its longest copy.
        bytes: u64,
    },
    /// A disk that may have the object is not listed yet, or is stalled.
    Unknown,
    /// No disk that is there has the object.
    Missing,
}
