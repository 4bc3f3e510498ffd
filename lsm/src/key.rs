//! Keys, versions and their values.

use kv_vlog::{Expiry, LogTime, Op, OpValue, Pointer, seq_of};
use std::cmp::Ordering;

use bytes::Bytes;

use crate::error::StoreError;

/// Sequence number of a version. The upper 48 bits are the index of its log entry, the lower 16 bits the
/// number of the operation in that entry. So it is the same on all nodes.
pub type Seq = u64;

/// Longest key, in bytes.
pub const MAX_KEY: usize = 65_536;

/// Prefix of the keys that are reserved for the system. [`Db`](crate::Db) and nodes refuse a user's put of such a
/// key. Reads and deletes work, because directories of earlier releases may contain user keys with this prefix.
/// [`Store`](crate::Store) accepts these keys.
pub const RESERVED_PREFIX: &[u8] = b"\0kv/";

/// Key with which the running checksum of the log begins: each entry that puts this key begins a new one. Nodes write it
/// once all members of the cluster know it ([`Store::log_checksums`](crate::Store::log_checksums)).
pub const CHECKSUM_KEY: &[u8] = b"\0kv/feature/checksum";

/// Checks that the key does not begin with [`RESERVED_PREFIX`].
///
/// # Errors
/// [`ReservedKey`], whose message is for the user.
pub fn check_not_reserved(key: &[u8]) -> Result<(), ReservedKey> {
    if key.starts_with(RESERVED_PREFIX) { Err(ReservedKey) } else { Ok(()) }
}

/// Error of a user's put with a key that begins with [`RESERVED_PREFIX`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the prefix {} is reserved for the system; choose a key that does not begin with it", RESERVED_PREFIX.escape_ascii())]
pub struct ReservedKey;

/// Kind of a stored version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum ValueKind {
    /// The key was deleted.
    Tombstone = 0,
    /// The value is stored next to the key.
    Inline = 1,
    /// The value is stored in a segment.
    Pointer = 2,
}

/// Error for a byte that is not a [`ValueKind`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("kind {0} is unknown")]
pub struct UnknownValueKind(pub u8);

impl TryFrom<u8> for ValueKind {
    type Error = UnknownValueKind;

    fn try_from(byte: u8) -> Result<Self, UnknownValueKind> {
        match byte {
            0 => Ok(ValueKind::Tombstone),
            1 => Ok(ValueKind::Inline),
            2 => Ok(ValueKind::Pointer),
            other => Err(UnknownValueKind(other)),
        }
    }
}

/// Location of a value in a segment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct ValuePointer {
    /// Logical id of the segment.
    pub segment: u64,
    /// Offset at which the record was written in the segment. GC moves the record without a change of this pointer.
    pub offset: u32,
    /// Length of the record in the segment, in bytes.
    pub length: u32,
    /// Uncompressed length of the value, in bytes.
    pub value_bytes: u64,
}

/// Value of one version of a key, with its expiry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum InternalValue {
    /// The key was deleted.
    Tombstone,
    /// The value.
    Inline(Bytes, Expiry),
    /// Location of the value in a segment. For a joined value, that of the list of its
    /// [parts](crate::cursor::Cursor::parts).
    Pointer(ValuePointer, Expiry),
}

/// Read point: a read sees only versions up to a sequence number, and ignores those that have expired at a
/// log time.
///
/// Invariant: if a read point of a store has a higher sequence number than another one, its time is not
/// lower.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ReadPoint {
    /// Sequence number of the newest visible version.
    pub seq: Seq,
    /// Log time that decides which versions have expired.
    pub time: LogTime,
}

impl ReadPoint {
    /// Returns true if the value is neither deleted nor expired at this read point. The caller has already
    /// chosen the newest visible version.
    #[must_use]
    pub fn is_live(&self, value: &InternalValue) -> bool {
        !value.is_deleted_or_expired(self.time)
    }
}

impl InternalValue {
    /// Returns the value that an operation of the log stores; `None` for a check.
    ///
    /// # Errors
    /// [`StoreError::Damaged`] if the value cannot be decompressed.
    pub(crate) fn of(op: &Op) -> Result<Option<Self>, StoreError> {
        Ok(match op {
            Op::Check { .. } | Op::CheckRange(_) | Op::Add { .. } | Op::Session { .. } => None,
            Op::Attributes { .. } | Op::WriteTime { .. } | Op::Owned { .. } | Op::Kept { .. } => None,
            Op::EditVersion { .. } | Op::Keeping { .. } | Op::PartsOf { .. } => None,
            Op::Delete { .. } => Some(Self::Tombstone),
            Op::Put { value: OpValue::At { pointer, value_bytes, expires }, .. } => {
                Some(Self::Pointer(value_pointer(*pointer, *value_bytes), *expires))
            }
            Op::Put { value: OpValue::Parts { pointer, expires, list }, .. } => {
                Some(Self::Pointer(value_pointer(*pointer, list.value_bytes()), *expires))
            }
            Op::Put { value: OpValue::Full(value), .. } => {
                Some(Self::Inline(value.decode().map_err(StoreError::Damaged)?, value.expires))
            }
        })
    }

    /// Returns the kind of the value.
    #[must_use]
    pub fn kind(&self) -> ValueKind {
        match self {
            InternalValue::Tombstone => ValueKind::Tombstone,
            InternalValue::Inline(..) => ValueKind::Inline,
            InternalValue::Pointer(..) => ValueKind::Pointer,
        }
    }

    /// Returns the uncompressed length of the value, in bytes; 0 for a tombstone.
    #[must_use]
    pub fn value_bytes(&self) -> u64 {
        match self {
            InternalValue::Tombstone => 0,
            InternalValue::Inline(value, _) => value.len() as u64,
            InternalValue::Pointer(pointer, _) => pointer.value_bytes,
        }
    }

    /// Returns the expiry; a tombstone has none.
    #[must_use]
    pub fn expires(&self) -> Expiry {
        match self {
            InternalValue::Tombstone => Expiry::NEVER,
            InternalValue::Inline(_, expires) | InternalValue::Pointer(_, expires) => *expires,
        }
    }

    /// Returns true for a tombstone, or a value that has expired at this time.
    #[must_use]
    pub fn is_deleted_or_expired(&self, time: LogTime) -> bool {
        matches!(self, InternalValue::Tombstone) || self.expires().is_past(time)
    }
}

/// Key and sequence number of a version. Ordered by key bytewise, then newest (highest sequence number)
/// first.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InternalKey {
    /// User key.
    pub key: Bytes,
    /// Sequence number of the version.
    pub seq: Seq,
}

/// Compares two versions: by key bytewise, then newest first.
#[must_use]
pub fn compare(a: (&[u8], Seq), b: (&[u8], Seq)) -> Ordering {
    a.0.cmp(b.0).then_with(|| b.1.cmp(&a.1))
}

impl Ord for InternalKey {
    fn cmp(&self, other: &Self) -> Ordering {
        compare((&self.key, self.seq), (&other.key, other.seq))
    }
}

impl PartialOrd for InternalKey {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// Converts a pointer of the log to a value of this uncompressed length.
pub(crate) fn value_pointer(Pointer { segment, offset, length }: Pointer, value_bytes: u64) -> ValuePointer {
    ValuePointer { segment, offset, length, value_bytes }
}

/// Converts a pointer to the type that the log uses.
pub fn pointer(p: &ValuePointer) -> Pointer {
    Pointer { segment: p.segment, offset: p.offset, length: p.length }
}

/// Returns the highest sequence number that reads see once the entry `index` is applied, and no later one.
pub fn visible_after(index: u64) -> Seq {
    seq_of(index, u16::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn known_kinds_are_decoded_and_other_bytes_are_refused() {
        for byte in 0..=u8::MAX {
            match ValueKind::try_from(byte) {
                Ok(kind) => assert_eq!(kind as u8, byte),
                Err(error) => assert!(byte > 2, "{error}"),
            }
        }
    }

    #[test]
    fn versions_are_ordered_by_key_then_newest_first() {
        let key = |key: &'static str, seq| InternalKey { key: Bytes::from_static(key.as_bytes()), seq };
        let sorted = [key("", 9), key("", 1), key("a", 3), key("a", 2), key("a\0", 7), key("b", 0)];
        assert!(sorted.windows(2).all(|pair| pair[0] < pair[1]));
    }
}
