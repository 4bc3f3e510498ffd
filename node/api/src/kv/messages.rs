//! Requests and replies of reads, writes and scans, and their limits.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{
    KvError, Limit, Limits,
    limits::{KEY_BYTES_MAX, check_max, check_ttl},
};

/// Version number of a key: the log index of the write * 65,536, plus the number of the operation in the
/// write. A newer version has a larger revision. Revisions are unique in a cluster, and the same on every
/// node.
pub type Revision = u64;

/// Consistency of a read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Consistency {
    /// Sees every write acknowledged before the read began, by any node.
    #[default]
    Linearizable,
    /// Sees what the answering node has applied. Newer writes may be missing.
    Stale,
}

/// Request for one value, or for a part of it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GetRequest {
    /// The key.
    pub key: Bytes,
    /// Consistency of the read.
    pub consistency: Consistency,
    /// Part of the value to return; `None`: the whole value.
    pub range: Option<ByteRange>,
    /// Past revision to read; `None`: the newest. If the node no longer keeps it, the request fails with
    /// [`KvError::Compacted`].
    pub at_revision: Option<Revision>,
}

/// Part of a value. It ends at the latest at the end of the value, and is empty if `offset` is beyond that.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ByteRange {
    /// First byte.
    pub offset: u64,
    /// Number of bytes.
    pub length: u64,
}

/// Reply to a [`GetRequest`] for an existing key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GetReply {
    /// The value, or the requested part.
    #[serde(with = "crate::encoding")]
    pub value: Bytes,
    /// Version of the key.
    pub revision: Revision,
    /// Length of the whole value, in bytes.
    pub value_bytes: u64,
    /// Time at which the key expires, by the clock of the node, in seconds since 1970; `None`: never.
    pub expires_at: Option<u64>,
}

/// Requests for several short values.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MultiGetRequest {
    /// One request for each value. The node answers the first
    /// [`MULTI_GET_MAX`](crate::limits::MULTI_GET_MAX).
    #[serde(deserialize_with = "crate::encoding::limited_list")]
    pub gets: Vec<GetRequest>,
}

/// Answer to one request of a [`MultiGetRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ShortRead {
    /// The key exists.
    Found(GetReply),
    /// The key does not exist.
    Missing,
    /// Not read, because the value is long or not in memory, or because the read failed. [`get`](super::Kv::get)
    /// returns it, or the error.
    NotRead,
}

/// Condition of a write: the version that a key must have just before the write.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Check {
    /// The key.
    pub key: Bytes,
    /// Condition.
    pub expect: Expect,
}

/// Condition of a [`Check`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Expect {
    /// The key does not exist.
    Absent,
    /// The key exists and has exactly this version.
    Revision(Revision),
}

/// One operation of a write.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum WriteOp {
    /// Sets a key.
    Put {
        /// The key. Keys that begin with `\x00kv/` are reserved for the system: a put of one is refused.
        key: Bytes,
        /// Its new value.
        #[serde(with = "crate::encoding")]
        value: Bytes,
        /// Time to live in milliseconds: [`TTL_MS_MIN`](crate::limits::TTL_MS_MIN) to
        /// [`TTL_MS_MAX`](crate::limits::TTL_MS_MAX); `None`: the key does not expire. A key never expires
        /// early. Linearizable reads can still return it for about two seconds after its expiry.
        ttl_ms: Option<u64>,
    },
    /// Deletes a key. A missing key is no error.
    Delete {
        /// The key.
        key: Bytes,
    },
}

/// An atomic write: if all checks hold, all operations happen, in order; else none.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WriteRequest {
    /// Conditions.
    #[serde(deserialize_with = "crate::encoding::limited_list")]
    pub checks: Vec<Check>,
    /// Operations; at least one.
    #[serde(deserialize_with = "crate::encoding::limited_list")]
    pub ops: Vec<WriteOp>,
}

impl WriteRequest {
    /// Returns true if the write has conditions. Repeating such a write can have another result.
    pub fn is_conditional(&self) -> bool {
        !self.checks.is_empty()
    }

    /// Number of operations and checks, which `batch_ops_max` limits.
    pub fn ops_count(&self) -> u64 {
        (self.checks.len() + self.ops.len()) as u64
    }

    /// Bytes of all keys and values, including the keys of checks. `batch_bytes_max` limits this sum.
    pub fn payload_bytes(&self) -> u64 {
        let checks = self.checks.iter().map(|check| check.key.len());
        let ops = self.ops.iter().map(|op| op.key().len() + op.value().map_or(0, Bytes::len));
        checks.chain(ops).map(|bytes| bytes as u64).sum()
    }
}

impl WriteOp {
    /// Returns the key that the operation changes.
    pub fn key(&self) -> &Bytes {
        match self {
            WriteOp::Put { key, .. } | WriteOp::Delete { key } => key,
        }
    }

    /// Returns the value that a put sets; `None` for a delete.
    pub fn value(&self) -> Option<&Bytes> {
        match self {
            WriteOp::Put { value, .. } => Some(value),
            WriteOp::Delete { .. } => None,
        }
    }

    /// Returns the time to live of a put, in milliseconds.
    pub fn ttl_ms(&self) -> Option<u64> {
        match self {
            WriteOp::Put { ttl_ms, .. } => *ttl_ms,
            WriteOp::Delete { .. } => None,
        }
    }
}

/// Result of a write. In both cases the log entry of the write is replicated and durable.
#[must_use = "if a check did not hold, nothing was written; `Client::commit` returns that as an error"]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum WriteReply {
    /// All operations took effect.
    Done {
        /// Revision of the first operation. Operation `n`, counted from 0, has `revision + n`.
        revision: Revision,
    },
    /// A check did not hold. No operation took effect.
    Refused {
        /// Number of the first check that did not hold, counted from 0.
        check: u32,
        /// Current version of the key; `None`: the key does not exist.
        current: Option<Revision>,
    },
}

/// Request for one page of a range of keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScanRequest {
    /// First key of the range (inclusive); empty: from the first key.
    pub from: Bytes,
    /// End of the range (exclusive); `None`: to the last key.
    pub to: Option<Bytes>,
    /// Maximum number of items in this page; 0: only `page_bytes_max` limits the page.
    pub limit: u32,
    /// If true, the page has no values.
    pub keys_only: bool,
    /// Maximum number of bytes to return of each value; `None`: whole values.
    pub value_bytes_max: Option<u64>,
    /// If true, the keys come in descending order.
    pub is_reverse: bool,
    /// Consistency of the first page. Later pages read the same snapshot.
    pub consistency: Consistency,
    /// Cursor of the previous page ([`ScanPage::next`]): the scan continues there, at the same revision, and
    /// ignores `from`. `None` for the first page.
    pub cursor: Option<Cursor>,
    /// Past revision to read, including the write with this revision; `None`: the newest. Only the first page
    /// uses it. If the node no longer keeps the revision, the request fails with [`KvError::Compacted`].
    pub at_revision: Option<Revision>,
}

/// Position of a scan. Opaque to clients.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cursor {
    /// Number of the snapshot on the node. All pages of a scan read the same snapshot.
    pub snapshot: u64,
    /// First key of the next page. In a [reverse](ScanRequest::is_reverse) scan: end of the next page, exclusive.
    pub from: Bytes,
}

/// One key of a scan.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Item {
    /// The key.
    pub key: Bytes,
    /// Version of the key.
    pub revision: Revision,
    /// Length of the value in bytes.
    pub value_bytes: u64,
    /// The value; `None` with `keys_only`. A node also omits a joined value that is longer than `value_bytes_max`, which the
    /// client accepts only with `Scan::omit_long_values`.
    #[serde(with = "crate::encoding::option")]
    pub value: Option<Bytes>,
    /// Time at which the key expires, by the clock of the node, in seconds since 1970; `None`: never.
    pub expires_at: Option<u64>,
}

impl Item {
    /// Returns the size of the item in a page: key, value and [`ITEM_BYTES`](crate::limits::ITEM_BYTES). A
    /// page fits into a frame if the sum of these sizes is at most `page_bytes_max`, or if it has only one
    /// item.
    pub fn page_bytes(&self) -> u64 {
        let value = self.value.as_ref().map_or(0, Bytes::len);
        (self.key.len() + value) as u64 + crate::limits::ITEM_BYTES
    }
}

/// A page of a scan.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScanPage {
    /// Keys in order.
    pub items: Vec<Item>,
    /// Cursor of the next page; `None`: this is the last page.
    pub next: Option<Cursor>,
}

impl Limits {
    /// Checks a write.
    ///
    /// # Errors
    /// [`KvError::TooLarge`] for the first limit that it exceeds.
    pub fn check_write(&self, request: &WriteRequest) -> Result<(), KvError> {
        check_max(Limit::BatchOps, self.batch_ops_max, request.ops_count())?;
        for check in &request.checks {
            self.check_stored_key(&check.key)?;
        }
        for op in &request.ops {
            match op.value() {
                Some(value) => self.check_put(op.key(), value, op.ttl_ms())?,
                None => self.check_stored_key(op.key())?,
            }
        }
        self.check_batch_bytes(request.payload_bytes(), request.ops.iter().any(|op| op.value().is_some()))
    }

    pub(crate) fn check_put(&self, key: &[u8], value: &[u8], ttl_ms: Option<u64>) -> Result<(), KvError> {
        self.check_key(key)?;
        check_max(Limit::Value, self.value_bytes_max, value.len() as u64)?;
        check_ttl(ttl_ms)
    }

    pub(crate) fn check_batch_bytes(&self, bytes: u64, has_put: bool) -> Result<(), KvError> {
        // A delete with a check contains the key twice. Such a delete must be possible for every stored key,
        // even under a low limit.
        let limit_min = if has_put { 0 } else { 2 * KEY_BYTES_MAX };
        check_max(Limit::BatchBytes, self.batch_bytes_max.max(limit_min), bytes)
    }

    /// Checks the length of the bounds of a scan.
    ///
    /// # Errors
    /// [`KvError::TooLarge`] for [`Limit::Key`].
    pub fn check_scan(&self, request: &ScanRequest) -> Result<(), KvError> {
        let cursor = request.cursor.as_ref().map(|cursor| &cursor.from);
        // A bound can be one byte longer than a key: the position directly after a key is this key with a
        // zero byte appended.
        [Some(&request.from), request.to.as_ref(), cursor]
            .into_iter()
            .flatten()
            .try_for_each(|key| check_max(Limit::Key, KEY_BYTES_MAX + 1, key.len() as u64))
    }
}
