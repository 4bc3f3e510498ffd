//! Change-sets, their edits, and the values in the edits.
//!
//! The values describe tables and segments by ids, bounds and counts. This crate never opens those files.

use std::collections::BTreeMap;

/// Identity of a data directory; the first edit of every manifest. Only [`crate::Manifest::set_options`] and
/// [`crate::Manifest::leave_cluster`] change a part of it. They rewrite the manifest.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Identity {
    /// Id of the cluster. The header of every manifest repeats it, so that a manifest of another cluster is
    /// refused.
    pub cluster_id: [u8; 16],
    /// Id of the node within the cluster.
    pub node_id: u64,
    /// Incarnation: random number in all files of the data directory. A node whose directory was wiped gets a
    /// new one.
    pub incarnation: u64,
    /// Raft group that the data belongs to; 0 while each node has only one group.
    pub group_id: u64,
    /// Creation time of the directory, in milliseconds since 1970.
    pub created_unix_ms: u64,
    /// Options that the data depends on, such as `comparator` = `bytewise`. The manifest only stores them.
    /// The caller compares them on open, and refuses a directory that was created with other options.
    pub options: BTreeMap<String, String>,
}

/// Position of an entry in the Raft log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogPosition {
    /// Term of the entry.
    pub term: u64,
    /// Index of the entry.
    pub index: u64,
}

/// Step of the log time: `time` is the log time from entry `index` on, until the entry of the next step.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TimeStep {
    /// Index of the entry.
    pub index: u64,
    /// Log time in seconds since 1970.
    pub time: u32,
}

/// Running checksum of the log: it covers all entries from a common start up to `index`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogChecksum {
    /// Index of the last entry that the checksum covers.
    pub index: u64,
    /// The checksum.
    pub checksum: u64,
}

/// Summary of the pointers from one table to one segment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SegmentRef {
    /// The logical segment.
    pub segment: u64,
    /// Number of values in the segment that the table points to.
    pub count: u64,
    /// Stored bytes of these values.
    pub bytes: u64,
}

/// Description of a table.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TableMeta {
    /// The table's id, which is its file number.
    pub id: u64,
    /// Level of the table. At level 0, tables may overlap. At each deeper level, they do not. See also
    /// [`TableMeta::STAGED_LEVEL`].
    pub level: u8,
    /// Exact length of the file in bytes.
    pub bytes: u64,
    /// Smallest user key in the table. Invariant: `smallest <= largest`.
    pub smallest: Vec<u8>,
    /// Largest user key in the table (inclusive). Invariant: at level 1 and deeper, `largest` is below the
    /// `smallest` of the next table of the level. So all versions of one user key are in one table.
    pub largest: Vec<u8>,
    /// Lowest sequence number in the table. Invariant: `seq_min <= seq_max`.
    pub seq_min: u64,
    /// Highest sequence number in the table.
    pub seq_max: u64,
    /// Number of entries, including tombstones.
    pub entries: u64,
    /// Number of tombstones. Invariant: `tombstones <= entries`.
    pub tombstones: u64,
    /// Segments that the table points to. Invariant: strictly ascending by segment, and each segment exists.
    pub refs: Vec<SegmentRef>,
}

impl TableMeta {
    /// Level of the tables that an unfinished transfer from another node has written. They keep the values that they point
    /// to, but are no part of the store's contents. They may overlap.
    pub const STAGED_LEVEL: u8 = u8::MAX;

    /// Returns true if the table has the level [`TableMeta::STAGED_LEVEL`].
    #[must_use]
    pub fn is_staged(&self) -> bool {
        self.level == Self::STAGED_LEVEL
    }

    /// Returns true if the table must not overlap others of its level.
    pub(crate) fn is_in_sorted_level(&self) -> bool {
        self.level > 0 && !self.is_staged()
    }
}

/// Record of an unfinished transfer from another node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TransferMark {
    /// Index of the last entry that the transfer includes. Once this entry is applied, the transfer is not needed.
    pub index: u64,
    /// True if the values of the store may be wrong, so that the transfer must not reuse them.
    pub distrusts: bool,
}

/// Summary of a sealed segment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SealedInfo {
    /// Length of the segment in bytes. Later bytes of the file are not part of the segment.
    pub end: u64,
    /// Index of the first log entry in the segment. Invariant: `first_index <= last_index`, or both are
    /// `None`.
    pub first_index: Option<u64>,
    /// Index of the last log entry in the segment.
    pub last_index: Option<u64>,
    /// First entry of each term in the segment. Invariant: strictly ascending by term.
    pub terms: Vec<LogPosition>,
    /// Number of values stored in the segment.
    pub values: u64,
    /// Stored bytes of these values.
    pub value_bytes: u64,
    /// True if recovery ended the segment at a torn write: the file then has no footer.
    pub cut: bool,
}

/// State of an object in an object store: see [`crate::ColdCatalog`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ColdObjectState {
    /// An upload may create the object.
    Reserved,
    /// The object has the contents of a segment file, and the directory has only a stub.
    InUse {
        /// Number of the file.
        file: u64,
    },
    /// No file uses the object any more. It is deleted later.
    Released {
        /// Time of the release, in seconds since 1970.
        unix_s: u64,
    },
    /// The state no longer has the object.
    Gone,
}

/// Numbers of the claims by which a directory notices its clones in the object store; 0: none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ColdClaim {
    /// The claim that the directory writes.
    pub current: u64,
    /// The claim before it, until that one is deleted.
    pub previous: u64,
}

/// One change of the state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Edit {
    /// Sets the identity of the directory. It is the first edit of every manifest, and occurs nowhere else.
    Identity(Identity),
    /// Adds a table.
    AddTable(TableMeta),
    /// Removes a table. Its file is deleted when no reader uses it any more.
    RemoveTable {
        /// The table.
        id: u64,
    },
    /// Moves a table to another level. Its file does not change.
    MoveTable {
        /// The table.
        id: u64,
        /// The new level.
        level: u8,
    },
    /// Adds an empty segment to the log. It must be recorded before the first write to the segment is
    /// acknowledged.
    OpenSegment {
        /// Number of the logical segment, as in pointers.
        segment: u64,
        /// Number of the file that contains the segment.
        file: u64,
        /// Number of times that the file was recycled. Distinguishes the segment's groups from older ones in
        /// the same file.
        generation: u32,
        /// Epoch ([`Edit::Epoch`]) in which the segment was created.
        epoch: u64,
    },
    /// Seals a segment: nothing is appended to it from here on.
    SealSegment {
        /// The segment.
        segment: u64,
        /// Summary of its contents.
        info: SealedInfo,
    },
    /// Records that value GC moved the live values of a segment to another file. That file belongs to a value
    /// segment, which an earlier edit of the same change-set adds. Several segments may be remapped to one
    /// file, all in that change-set.
    RemapSegment {
        /// The segment. It must be sealed.
        segment: u64,
        /// Number of the file that contains the live values. Its footer maps their old offsets to the new
        /// ones.
        file: u64,
    },
    /// Adds a value segment. It is complete, contains no log entries, and is never appended to. The same
    /// change-set records the tables that point to it, or the segments that are remapped to it.
    AddValueSegment {
        /// Number of the logical segment, as in pointers.
        segment: u64,
        /// Number of the file that contains the segment.
        file: u64,
        /// Number of times that the file was recycled.
        generation: u32,
        /// Epoch ([`Edit::Epoch`]) in which the segment was written.
        epoch: u64,
        /// Length of the segment in bytes.
        end: u64,
        /// Number of values stored in the segment.
        values: u64,
        /// Stored bytes of these values.
        value_bytes: u64,
    },
    /// Removes a segment. Its file is deleted or recycled when no segment and no reader uses it any more.
    DropSegment {
        /// The segment. It must be sealed, and no table may point to it. If it owns its file, no remapped
        /// segment may still use that file.
        segment: u64,
    },
    /// Records that all log entries up to `position` are in tables.
    Flushed {
        /// Last log entry that is in tables.
        position: LogPosition,
        /// Cluster membership as of that entry. The manifest does not interpret it; it may be empty.
        membership: Vec<u8>,
    },
    /// Sets the segment from which recovery reads the log.
    ReplayFrom {
        /// The segment. It must be part of the log.
        segment: u64,
    },
    /// Sets the last purged entry of the Raft log. Later entries are kept.
    PurgeFloor(LogPosition),
    /// Raises the first unused file number. [`crate::Manifest::append`] adds this edit for numbers from
    /// [`crate::FileNumberAllocator`].
    NextFile(u64),
    /// Sets the epoch: the number of times that the directory was opened for writing.
    Epoch(u64),
    /// Records a step of the log time. The same change-set has an [`Edit::Flushed`] for the entry of the step
    /// or a later one.
    LogTime(TimeStep),
    /// Sets the oldest log entry whose state can still be read. The tables contain all versions that are
    /// needed to read the state as of this entry or a later one. `None`: only the newest state can be read.
    HistoryFloor(Option<u64>),
    /// Sets the running checksum of the log. It is dropped as soon as the last [`Edit::Flushed`] names another entry.
    /// The manifest does not interpret it.
    LogChecksum(LogChecksum),
    /// Replaces the client sessions. The same change-set has the [`Edit::Flushed`] of the entry to which they belong. The
    /// manifest does not interpret them.
    Sessions(Vec<u8>),
    /// Creates or drops a key space of an embedded database.
    KeySpace {
        /// Number in the keys of the key space. That of a new one is above all earlier ones.
        number: u32,
        /// Name of the new key space; `None` drops the key space, or marks a new number as used.
        name: Option<String>,
    },
    /// Sets the state of an object. [`crate::Manifest::append`] adds the release of objects whose files are removed.
    ColdObject {
        /// Random number that names the object.
        object: u128,
        /// The new state.
        state: ColdObjectState,
    },
    /// Sets the claim.
    ColdClaim(ColdClaim),
    /// Sets or removes the record of an unfinished transfer.
    Transfer(Option<TransferMark>),
}

impl Edit {
    /// Returns true for the edits of cold files.
    pub(crate) fn is_cold(&self) -> bool {
        matches!(self, Self::ColdObject { .. } | Self::ColdClaim(_))
    }
}

/// Edits that take effect together.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ChangeSet {
    /// Number of the change-set: 1 for the first one of a directory, then one higher each time.
    pub number: u64,
    /// Wall-clock time in milliseconds since 1970. Only tools show it.
    pub unix_ms: u64,
    /// Cause, such as `flush`, `compact L1->L2` or `gc`. Only tools show it.
    pub cause: String,
    /// Changes, applied in this order. Overlaps and references are checked only after the last edit, so a
    /// compaction may add its outputs before it removes its inputs.
    pub edits: Vec<Edit>,
}
