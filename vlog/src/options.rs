//! Settings and callbacks of the log, and its interface to the manifest, which allocates segment files and records
//! which segments exist.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use crate::error::VlogError;
use crate::format::footer::SegmentSummary;
use crate::format::header::SegmentIdentity;
use crate::format::{SEGMENT_HEADER_BYTES, round_up};
use crate::read::recycler::FileRecycler;

/// Called when a record is durable, or with an error if it never will be. Callbacks run in log order, on a
/// thread of the log or on one that is in [`crate::Vlog::wait`].
pub type Callback = Box<dyn FnOnce(Result<(), VlogError>) + Send>;

/// Called once when a failure has stopped the log permanently, before the callbacks get the error. A server
/// ends its process in this function.
pub type OnFatal = Arc<dyn Fn(&str) + Send + Sync>;

/// Settings of the log.
#[derive(Clone)]
pub struct VlogOptions {
    /// Cluster that the data belongs to.
    pub cluster_id: [u8; 16],
    /// Incarnation of the data directory: a random number that all of its files contain.
    pub incarnation: u64,
    /// Raft group.
    pub group_id: u64,
    /// Epoch: number of this open of the directory. Must be larger than all earlier ones.
    pub epoch: u64,
    /// Maximum length of a group in bytes; a larger entry gets a group of its own. This limits the duration
    /// of a sync, and so the delay of a Raft heartbeat that waits for the sync. Default 4 MiB.
    pub group_bytes_max: u32,
    /// Maximum size of the cache of the newest entries, in bytes. Entries that are not durable yet stay in
    /// the cache even above this limit, and so does one long entry until it is applied. Default 16 MiB.
    pub tail_cache_bytes: usize,
    /// Minimum length of a large value, in bytes. When an entry is applied, it has pointers instead of large
    /// values. Default 1 KiB.
    pub separate_bytes_min: u64,
    /// Time without writes after which the log writes an empty group. This group proves to recovery that the
    /// group before it was durable. Default 50 ms.
    pub sync_marker_delay: Duration,
    /// Maximum delay before entries without a callback are written. They are written earlier if the group
    /// becomes large, or if a caller waits for a later entry. Default 5 ms.
    pub batch_delay: Duration,
    /// Maximum number of segment files that are open for reading. Default 512.
    pub open_files_max: usize,
    /// Recycler of segment files. Default: none; each segment has a new file, and obsolete files are deleted.
    pub pool: Option<Arc<FileRecycler>>,
    /// See [`OnFatal`]. By default, nothing is called, and every later call of the log fails with
    /// [`VlogError::Poisoned`].
    pub on_fatal: OnFatal,
}

impl Default for VlogOptions {
    fn default() -> Self {
        Self {
            cluster_id: [0; 16],
            incarnation: 0,
            group_id: 0,
            epoch: 1,
            group_bytes_max: 4 << 20,
            tail_cache_bytes: 16 << 20,
            separate_bytes_min: 1 << 10,
            sync_marker_delay: Duration::from_millis(50),
            batch_delay: Duration::from_millis(5),
            open_files_max: 512,
            pool: None,
            on_fatal: Arc::new(|_| {}),
        }
    }
}

/// Kind of a segment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SegmentKind {
    /// A part of the log.
    #[default]
    Log,
    /// Value records without log entries, written by [`crate::ValueSegmentWriter`]. Such a segment is
    /// complete, and recovery does not read it.
    Values,
    /// A segment whose live values GC has moved to the file of a value segment. Its own file is obsolete. In
    /// its [`SegmentDescriptor`], `path` and all of `identity` except the segment number are unused.
    Remapped {
        /// Number of the value segment.
        into: u64,
    },
}

/// A segment that the manifest names.
#[derive(Clone, Debug)]
pub struct SegmentDescriptor {
    /// Kind of the segment.
    pub kind: SegmentKind,
    /// Identity that the header of the file must have.
    pub identity: SegmentIdentity,
    /// Path of the file.
    pub path: PathBuf,
    /// Summary of a complete segment; `None` for the newest segment if the log did not complete it.
    pub sealed: Option<SegmentSummary>,
}

/// A segment that is complete.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SealedSegment {
    /// Number of the segment.
    pub segment: u64,
    /// Summary of its contents.
    pub summary: SegmentSummary,
}

/// A new segment, to which the log appends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OpenedSegment {
    /// Number of the segment.
    pub segment: u64,
    /// Number of the file.
    pub file: u64,
    /// Number of times that the file was recycled.
    pub generation: u32,
    /// Epoch in which the segment began. Each open of the directory has an epoch of its own.
    pub epoch: u64,
}

/// A file for the next segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NextFile {
    /// Number of the file, never used before.
    pub file: u64,
    /// Path of the file. The log creates the file, and then syncs the directory.
    pub path: PathBuf,
    /// Size in bytes at which the segment is full.
    pub bytes: u64,
}

impl NextFile {
    /// Returns the size at which the segment is full. Each segment has space for its header and one block, at least.
    pub(crate) fn segment_bytes_max(&self) -> u64 {
        self.bytes.max(round_up(u64::from(SEGMENT_HEADER_BYTES) + 1))
    }
}

/// Allocates segment files, and records segments in the manifest.
///
/// The change-sets of the manifest are numbered. Each group contains the number of the newest change-set that
/// was durable when the group was written. If the manifest does not have this change-set at recovery, the
/// end of the manifest was lost.
pub trait SegmentCatalog: Send + Sync + 'static {
    /// Returns the file for the next segment.
    fn next_file(&self) -> NextFile;

    /// Records durably, in one change-set, that segment `sealed` is complete and that segment `opened`
    /// begins. Entries of the new segment are acknowledged only after this call.
    ///
    /// `opened` is `None` at a clean close. `sealed` is `None` at the first open, and at an open after a
    /// clean close. Returns the number of the change-set.
    fn record(&self, sealed: Option<SealedSegment>, opened: Option<OpenedSegment>) -> io::Result<u64>;
}
