//! Write time, attributes and revisions that a log entry gives to its versions.
//!
//! All replicas must decide alike, so the rules in this file are part of the format. None of them fails.

use std::collections::BTreeMap;

use bytes::Bytes;
use kv_vlog::{Entry, Op, seq_of};

use crate::extras::VersionMetadata;
use crate::key::Seq;

/// Metadata in one log entry. If an operation is repeated, the last one counts.
pub struct EntryMetadata<'a> {
    /// Write time of all versions.
    pub written_at: Option<u32>,
    shift: u64,
    /// Metadata of single puts, by their sequence numbers.
    of_puts: BTreeMap<Seq, PutMetadata<'a>>,
}

#[derive(Clone, Copy, Default)]
struct PutMetadata<'a> {
    attributes: &'a [u8],
    /// Revision and write time of a moved version.
    kept: Option<(u64, Option<u32>)>,
}

impl<'a> EntryMetadata<'a> {
    /// `shift`: difference between the revisions for clients and the sequence numbers.
    #[inline]
    pub fn of(entry: &'a Entry, shift: u64) -> Self {
        let (ops, mut written_at) = (entry.payload.ops(), None);
        let mut of_puts = BTreeMap::<Seq, PutMetadata<'a>>::new();
        let is_put = |op: &u16| matches!(ops.get(usize::from(*op)), Some(Op::Put { .. }));
        for op in ops {
            match op {
                Op::WriteTime { seconds } => written_at = Some(*seconds),
                Op::Attributes { op, attributes } if is_put(op) => {
                    of_puts.entry(seq_of(entry.at.index, *op)).or_default().attributes = attributes;
                }
                Op::Kept { op, revision, written_at } if is_put(op) => {
                    of_puts.entry(seq_of(entry.at.index, *op)).or_default().kept =
                        Some((*revision, *written_at));
                }
                _ => {}
            }
        }
        Self { written_at, shift, of_puts }
    }

    /// Returns the sequence numbers of the puts with metadata of their own.
    pub(in crate::store) fn single_puts(&self) -> impl Iterator<Item = Seq> {
        self.of_puts.keys().copied()
    }

    /// Returns the metadata of a version that the entry writes.
    pub fn of_version(&self, seq: Seq) -> VersionMetadata {
        let PutMetadata { attributes, kept } = self.of_puts.get(&seq).copied().unwrap_or_default();
        let shifted = if self.shift == 0 { 0 } else { seq + self.shift };
        let (revision, written_at) = kept.unwrap_or((shifted, self.written_at));
        // A copy, because a slice would keep a whole network frame in memory.
        VersionMetadata::new(written_at, Bytes::copy_from_slice(attributes)).with_revision(revision)
    }
}
