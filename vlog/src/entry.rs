//! Log entries in memory, with their positions, operations and values.

use std::sync::Arc;

use bytes::Bytes;

use crate::format::KEY_BYTES_MAX;
use crate::parts::PartList;
use crate::value::{Codec, Expiry, LogTime, StoredValue};

/// Position of an entry in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position {
    /// Term of the leader that proposed the entry.
    pub term: u64,
    /// Index of the entry. Indexes are consecutive.
    pub index: u64,
}

/// Location of a value record. The segment is a *logical* one: if GC moves the value to another file, the
/// pointer stays valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Pointer {
    /// Logical segment.
    pub segment: u64,
    /// Offset of the record in the segment, in bytes.
    pub offset: u32,
    /// Length of the record: header, key and stored bytes.
    pub length: u32,
}

/// Vote of this node, as Raft must store it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Vote {
    /// Term voted in.
    pub term: u64,
    /// Node voted for, if any.
    pub node: Option<u64>,
    /// True if a quorum has granted the vote.
    pub committed: bool,
}

/// One log entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// Position of the entry in the log.
    pub at: Position,
    /// Timestamp: clock time of the proposer; 0: not known.
    pub time: LogTime,
    /// Contents.
    pub payload: Payload,
}

/// Contents of an entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Payload {
    /// No content. A new leader appends such an entry first.
    Blank,
    /// Operations, all or none of which take effect. At most 65,535.
    Ops(Vec<Op>),
    /// Membership of the Raft group, encoded by the caller.
    Membership(Bytes),
}

/// Beginnings of the keys whose values are in tables, however long they are. So they never move to object storage, and a
/// node can always read them. The list is a part of the format: recovery must separate the same values as the writer.
#[doc(hidden)]
pub const INLINE_PREFIXES: [&[u8]; 3] = [b"\0kv/user/", b"\0kv/bucket/", b"\0kv/feed/"];

/// Key that says which keys a group owns. Its value is in tables, because applying an entry reads no segment.
#[doc(hidden)]
pub const OWNERSHIP_KEY: &[u8] = b"\0kv/own";

/// Key that says which prefixes keep their versions. Its value is in tables, like the ownership.
#[doc(hidden)]
pub const KEEP_RULES_KEY: &[u8] = b"\0kv/keep";

/// Beginning of the hidden keys of kept versions.
#[doc(hidden)]
pub const KEPT_PREFIX: &[u8] = b"\0kv/kept/";

/// Maximum length of the attributes of a version, in bytes.
#[doc(hidden)]
pub const ATTRIBUTES_BYTES_MAX: usize = 8 << 10;

/// One operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Op {
    /// Sets a key.
    Put {
        /// The key.
        key: Bytes,
        /// The value, or its location.
        value: OpValue,
    },
    /// Deletes a key.
    Delete {
        /// The key.
        key: Bytes,
    },
    /// A condition on a key. If it is false, no operation of the entry takes effect.
    Check {
        /// The key.
        key: Bytes,
        /// Condition that must hold just before the entry is applied.
        expect: Expect,
    },
    /// A condition on a range of keys. If it is false, no operation of the entry takes effect.
    CheckRange(RangeCheck),
    /// Adds to the decimal number that is the value of a key. The sum is computed when the entry is applied.
    Add {
        /// The key.
        key: Bytes,
        /// Number to add.
        summand: i64,
    },
    /// Identifies the write, so that it takes effect only once. It is the last operation of its entry.
    Session {
        /// Id of the session.
        id: Bytes,
        /// Number of the write in its session.
        number: u64,
        /// True if the client has sent this write before.
        is_repeated: bool,
    },
    /// Gives attributes to the version that a put of the same entry writes. It follows the changes and checks.
    #[doc(hidden)]
    Attributes {
        /// Number of the put in the entry. If this operation is no put, the attributes are ignored.
        op: u16,
        /// 1 to [`ATTRIBUTES_BYTES_MAX`] bytes, which the engine does not interpret. It ignores other lengths.
        attributes: Bytes,
    },
    /// Gives a write time to all versions that the entry writes. It follows the changes and checks.
    #[doc(hidden)]
    WriteTime {
        /// Wall clock of the leader, in seconds since 1970.
        seconds: u32,
    },
    /// Condition that the group owns a key. For uploads, whose own keys are hashes.
    #[doc(hidden)]
    Owned {
        /// The key.
        key: Bytes,
    },
    /// Gives a version that has moved from another group its revision and write time. It follows the changes and checks.
    #[doc(hidden)]
    Kept {
        /// Number of the put in the entry. If this operation is no put, the rest is ignored.
        op: u16,
        /// Revision that clients see; 0: none.
        revision: u64,
        /// Write time, in seconds since 1970.
        written_at: Option<u32>,
    },
    /// Removes or amends one version of an object, as an [`Op::Keeping`] of the same entry orders.
    #[doc(hidden)]
    EditVersion {
        /// Key of the object.
        key: Bytes,
        /// Id of the version; 0: the null version.
        id: u64,
    },
    /// Says what a put or an edit does to the versions of its object. It follows the changes and checks.
    #[doc(hidden)]
    Keeping {
        /// Number of the change in the entry. If this operation is no change, the order is ignored.
        op: u16,
        /// The order, which the engine decodes when it applies the entry.
        order: Bytes,
    },
    /// Lets a join take its parts from any version of its object, also from a hidden one. It follows the changes and checks.
    #[doc(hidden)]
    PartsOf {
        /// Number of the join in the entry. Unless its source is a [version](crate::PartSource::Version), the id is ignored.
        op: u16,
        /// Id of the version; 0: the null version.
        id: u64,
    },
}

/// Condition that a range has exactly `keys` keys, none of them newer than `newest`. Each new or changed key is newer, so
/// the range is then unchanged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RangeCheck {
    /// Start of the range, then its end.
    pub(crate) bounds: Bytes,
    /// Invariant: at most the length of `bounds`.
    pub(crate) start_bytes: u32,
    pub(crate) has_end: bool,
    /// Highest sequence number of a key in the range; 0 if there is no key.
    pub newest: u64,
    /// Number of keys in the range.
    pub keys: u32,
}

impl RangeCheck {
    /// Creates the condition for the keys from `start` on, and before `end`. Returns `None` if both together are longer
    /// than the longest key.
    #[must_use]
    pub fn new(start: &[u8], end: Option<&[u8]>, newest: u64, keys: u32) -> Option<Self> {
        let bounds = [start, end.unwrap_or_default()].concat();
        let (start_bytes, has_end) = (start.len() as u32, end.is_some());
        (bounds.len() <= KEY_BYTES_MAX).then(|| Self {
            bounds: bounds.into(),
            start_bytes,
            has_end,
            newest,
            keys,
        })
    }

    /// Returns the first key of the range.
    #[must_use]
    pub fn start(&self) -> Bytes {
        self.bounds.slice(..self.start_bytes as usize)
    }

    /// Returns the end of the range, which is not part of it; `None`: there is no end.
    #[must_use]
    pub fn end(&self) -> Option<Bytes> {
        self.has_end.then(|| self.bounds.slice(self.start_bytes as usize..))
    }
}

/// Condition of an [`Op::Check`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Expect {
    /// The key does not exist.
    Absent,
    /// The key's newest version has exactly this sequence number.
    Seq(u64),
}

/// The value of an [`Op::Put`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OpValue {
    /// The value itself, in its stored form.
    Full(StoredValue),
    /// Location of a large value. Entries have pointers instead of large values when they are applied.
    At {
        /// Location of the value record.
        pointer: Pointer,
        /// Uncompressed length in bytes.
        value_bytes: u64,
        /// Expiry of the value.
        expires: Expiry,
    },
    /// A join as it is applied: the location of a list of parts, and the list.
    Parts {
        /// Location of the record with the list.
        pointer: Pointer,
        /// Expiry of the value.
        expires: Expiry,
        /// The list.
        list: Arc<PartList>,
    },
}

/// A value record that is read on its own, without a log entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ValueRecord {
    /// Offset of the record in the segment, in bytes.
    pub offset: u32,
    /// Length of the record in bytes: header, key and stored bytes.
    pub length: u32,
    /// Sequence number of the put.
    pub seq: u64,
    /// The key.
    pub key: Bytes,
    /// The value.
    pub value: StoredValue,
}

/// Returns the sequence number of operation `op` of the entry at `index`. It identifies the version of the
/// key that the operation writes.
///
/// The upper 48 bits are the index (2.8e14 entries), the lower 16 bits the operation. So later operations
/// have larger numbers.
#[must_use]
pub fn seq_of(index: u64, op: u16) -> u64 {
    (index << 16) | u64::from(op)
}

/// Returns the index of the entry that has the operation with this sequence number. A revision has the same layout.
#[must_use]
#[inline]
pub fn index_of(seq: u64) -> u64 {
    seq >> 16
}

/// Pairs `ops` with their sequence numbers. `ops` has the operations of the entry at `index`, or one item for
/// each of them.
pub fn with_seqs<T>(index: u64, ops: impl IntoIterator<Item = T>) -> impl Iterator<Item = (u64, T)> {
    // `0..` would overflow if there are 65,535 operations, the maximum: `zip` takes one number more than
    // there are operations.
    (0..=u16::MAX).map(move |op| seq_of(index, op)).zip(ops)
}

impl Op {
    /// Key of the operation. In place of a key, a session has its id, a range both its bounds, attributes and
    /// orders their bytes, and a write time nothing.
    #[must_use]
    pub fn key(&self) -> &Bytes {
        static NOTHING: Bytes = Bytes::new();
        match self {
            Op::Put { key, .. } | Op::Delete { key } | Op::Check { key, .. } | Op::Add { key, .. } => key,
            Op::CheckRange(range) => &range.bounds,
            Op::Session { id, .. } => id,
            Op::Attributes { attributes, .. } => attributes,
            Op::Owned { key } | Op::EditVersion { key, .. } => key,
            Op::Keeping { order, .. } => order,
            Op::WriteTime { .. } | Op::Kept { .. } | Op::PartsOf { .. } => &NOTHING,
        }
    }

    /// Returns true if the operation writes a version of its key.
    #[must_use]
    pub fn is_change(&self) -> bool {
        matches!(self, Op::Put { .. } | Op::Delete { .. } | Op::Add { .. } | Op::EditVersion { .. })
    }

    /// Returns true if the effect of the operation depends on stored keys. Under a keep rule, that of each change does.
    #[must_use]
    pub fn reads_keys(&self) -> bool {
        matches!(self, Op::Check { .. } | Op::CheckRange(_) | Op::Add { .. } | Op::EditVersion { .. })
            || self.is_join()
    }

    /// Returns true if the operation makes parts the value of its key.
    #[must_use]
    pub fn is_join(&self) -> bool {
        match self {
            Op::Put { value: OpValue::Full(value), .. } => value.codec == Codec::Parts,
            other => matches!(other, Op::Put { value: OpValue::Parts { .. }, .. }),
        }
    }
}

impl Expect {
    /// Returns [`Expect::Seq`], under the name that the client of a cluster has for it.
    #[expect(non_snake_case, reason = "stands for a variant")]
    #[must_use]
    pub const fn Revision(revision: u64) -> Self {
        Self::Seq(revision)
    }
}

impl Payload {
    /// Returns true for an entry without operations, which only advances the log time.
    #[must_use]
    pub fn is_timestamp_only(&self) -> bool {
        *self == Self::Ops(Vec::new())
    }

    /// Operations of the entry; empty for the other kinds of payload.
    #[must_use]
    pub fn ops(&self) -> &[Op] {
        match self {
            Payload::Ops(ops) => ops,
            Payload::Blank | Payload::Membership(_) => &[],
        }
    }
}
