//! Write time and attributes that a log entry gives to its versions.
//!
//! All replicas must decide alike, so the rules in this file are part of the format. None of them fails.

use std::collections::BTreeMap;

use bytes::Bytes;
use kv_vlog::{Entry, Op, seq_of};

use crate::extras::VersionMetadata;
use crate::key::Seq;

/// Metadata in one log entry. If an operation is repeated, the last one counts.
pub(crate) struct EntryMetadata<'a> {
    /// Write time of all versions.
    pub written_at: Option<u32>,
    /// Attributes by the sequence number of their put.
    attributes: BTreeMap<Seq, &'a [u8]>,
}

impl<'a> EntryMetadata<'a> {
    #[inline]
    pub(crate) fn of(entry: &'a Entry) -> Self {
        let (ops, mut written_at, mut of_puts) = (entry.payload.ops(), None, BTreeMap::new());
        for op in ops {
            match op {
                Op::WriteTime { seconds } => written_at = Some(*seconds),
                Op::Attributes { op, attributes }
                    if matches!(ops.get(usize::from(*op)), Some(Op::Put { .. })) =>
                {
                    of_puts.insert(seq_of(entry.at.index, *op), &**attributes);
                }
                _ => {}
            }
        }
        Self { written_at, attributes: of_puts }
    }

    /// Returns the sequence numbers of the puts with attributes.
    pub(super) fn with_attributes(&self) -> impl Iterator<Item = Seq> {
        self.attributes.keys().copied()
    }

    /// Returns the metadata of a version that the entry writes.
    pub(crate) fn of_version(&self, seq: Seq) -> VersionMetadata {
        // A copy, because a slice would keep a whole network frame in memory.
        let attributes = self.attributes.get(&seq).map(|attributes| Bytes::copy_from_slice(attributes));
        VersionMetadata::new(self.written_at, attributes.unwrap_or_default())
    }
}
