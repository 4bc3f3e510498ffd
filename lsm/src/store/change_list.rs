//! The newest changes of keys, without values. The log cannot serve instead: it does not say which writes were refused.

use std::collections::VecDeque;

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use kv_vfs::planted_bug;
use kv_vlog::{Entry, Expiry, KEPT_PREFIX, LogTime, Op, OpValue, Position, with_seqs};

use super::entry::{Evaluation, WriteOutcome};
use super::ownership::Ownership;
use super::read_points::visible_after;
use super::sessions::EntryEffect;
use crate::keeping::plan::PlannedRows;
use crate::key::{InternalValue, RESERVED_PREFIX, Seq};

/// Memory of a change without its key.
const CHANGE_BYTES: u64 = size_of::<(StoredChange, LogTime)>() as u64;
/// Size of the blocks into which keys are copied. A key of an entry may be a slice of a long message.
const BLOCK_BYTES: usize = 16 << 10;
/// Length of the value of a delete, in the file.
const DELETED: u64 = u64::MAX;

/// A put or a delete that has taken effect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredChange {
    /// The key.
    pub key: Bytes,
    /// Revision of the change.
    pub revision: Seq,
    /// Length and expiry of the new value; `None`: a delete.
    pub put: Option<(u64, Expiry)>,
}

/// Invariant: has all changes after the revision `oldest`, in order.
#[derive(Debug, Default)]
pub(super) struct ChangeList {
    pub(super) changes: VecDeque<(StoredChange, LogTime)>,
    pub(super) oldest: Seq,
    pub(super) bytes: u64,
    pub(super) bytes_max: u64,
    block: BytesMut,
}

impl ChangeList {
    /// Returns an empty list for the changes after the entry `applied`.
    pub(super) fn new(applied: Option<Position>, bytes_max: u64) -> Self {
        Self { oldest: applied.map_or(0, |at| visible_after(at.index)), bytes_max, ..Self::default() }
    }

    /// Forgets all changes, because a received state replaces the entries up to `at`.
    pub(super) fn clear(&mut self, at: Position) {
        if !planted_bug::is("changes kept over a snapshot") {
            *self = Self::new(Some(at), self.bytes_max);
        }
    }

    /// Adds the changes of an entry, except those of reserved keys and of moves.
    pub(super) fn add(&mut self, entry: &Entry, effect: &EntryEffect, time: LogTime) {
        let mut sums = match effect {
            _ if Ownership::is_move(entry.payload.ops()) => return,
            EntryEffect::New(Evaluation { outcome: WriteOutcome::Done { .. }, sums }) => sums.iter(),
            _ if planted_bug::is("refused write reported as a change") => [].iter(),
            _ => return,
        };
        for (revision, op) in with_seqs(entry.at.index, entry.payload.ops()) {
            let put = match op {
                Op::Put { value: OpValue::Full(value), .. } => Some((value.value_bytes, value.expires)),
                Op::Put { value: OpValue::At { value_bytes, expires, .. }, .. } => {
                    Some((*value_bytes, *expires))
                }
                Op::Put { value: OpValue::Parts { list, expires, .. }, .. } => {
                    Some((list.value_bytes(), *expires))
                }
                Op::Add { .. } => sums.next().map(|sum| (sum.value.to_string().len() as u64, sum.expires)),
                Op::Delete { .. } => None,
                Op::Check { .. } | Op::CheckRange(_) | Op::Session { .. } => continue,
                Op::Attributes { .. } | Op::WriteTime { .. } | Op::Owned { .. } | Op::Kept { .. } => continue,
                Op::EditVersion { .. } | Op::Keeping { .. } | Op::PartsOf { .. } => continue,
            };
            if !op.key().starts_with(RESERVED_PREFIX) {
                self.push(op.key(), revision, put, time);
            }
        }
    }

    /// [`ChangeList::add`] for an entry under a keep rule. Includes the hidden keys, which moves need.
    pub(super) fn add_rows(&mut self, entry: &Entry, rows: &PlannedRows, time: LogTime) {
        if Ownership::is_move(entry.payload.ops()) {
            return;
        }
        let is_listed = |key: &[u8]| !key.starts_with(RESERVED_PREFIX) || key.starts_with(KEPT_PREFIX);
        let mut rows: Vec<_> = rows.iter().filter(|(key, _)| is_listed(key)).collect();
        rows.sort_by_key(|(_, row)| row.seq);
        for (key, row) in rows {
            let put = (row.value != InternalValue::Tombstone)
                .then(|| (row.value.value_bytes(), row.value.expires()));
            self.push(key, row.seq, put, time);
        }
    }

    /// Adds a change, and removes the oldest ones if the list is full.
    fn push(&mut self, key: &[u8], revision: Seq, put: Option<(u64, Expiry)>, time: LogTime) {
        if self.block.capacity() < key.len() {
            self.block = BytesMut::with_capacity(BLOCK_BYTES.max(key.len()));
        }
        self.block.put_slice(key);
        self.bytes += CHANGE_BYTES + key.len() as u64;
        self.changes.push_back((StoredChange { key: self.block.split().freeze(), revision, put }, time));
        while self.bytes > self.bytes_max
            && let Some((removed, _)) = self.changes.pop_front()
        {
            self.bytes -= CHANGE_BYTES + removed.key.len() as u64;
            self.oldest = removed.revision;
        }
    }

    /// Returns the contents of the file, as `docs/dev/format/manifest.md` describes them.
    pub(super) fn encode(&self, head: &[u8]) -> Vec<u8> {
        let mut out = head.to_vec();
        out.put_u64_le(self.oldest);
        for (StoredChange { key, revision, put }, time) in &self.changes {
            let (value_bytes, expires) = put.unwrap_or((DELETED, Expiry::NEVER));
            out.put_u64_le(*revision);
            out.put_u64_le(value_bytes);
            [expires.stored(), *time, key.len() as u32].into_iter().for_each(|field| out.put_u32_le(field));
            out.put_slice(key);
        }
        let crc = crc32fast::hash(&out);
        out.put_u32_le(crc);
        out
    }

    /// Returns `None` if the bytes are damaged, or have another head.
    pub(super) fn decode(bytes: &[u8], head: &[u8], bytes_max: u64) -> Option<Self> {
        let (covered, crc) = bytes.split_last_chunk()?;
        let mut rest =
            covered.strip_prefix(head).filter(|_| crc32fast::hash(covered).to_le_bytes() == *crc)?;
        let mut list = Self { oldest: rest.try_get_u64_le().ok()?, bytes_max, ..Self::default() };
        while !rest.is_empty() {
            let (revision, value_bytes) = (rest.try_get_u64_le().ok()?, rest.try_get_u64_le().ok()?);
            let [expires, time, key_bytes] = [(); 3].map(|()| rest.try_get_u32_le().ok());
            let put = Some((value_bytes, Expiry::from_stored(expires?))).filter(|_| value_bytes != DELETED);
            list.push(rest.split_off(..key_bytes? as usize)?, revision, put, time?);
        }
        Some(list)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list(bytes_max: u64) -> ChangeList {
        let mut list = ChangeList::new(None, bytes_max);
        list.push(b"a", 5, Some((3, Expiry::at(9))), 7);
        list.push(b"bb", 6, None, 8);
        list
    }

    #[test]
    fn full_list_loses_its_oldest_changes() {
        let kept = |bytes_max| (list(bytes_max).oldest, list(bytes_max).changes.len());
        assert_eq!([2 * CHANGE_BYTES + 3, 2 * CHANGE_BYTES + 2, 1].map(kept), [(0, 2), (5, 1), (6, 0)]);
    }

    #[test]
    fn file_is_used_only_if_it_is_whole_and_has_the_same_head() {
        let (list, head) = (list(1000), b"head");
        let decode =
            |bytes: &[u8], head: &[u8]| ChangeList::decode(bytes, head, 1000).map(|list| list.changes);
        let bytes = list.encode(head);
        assert_eq!((decode(&bytes, head), decode(&bytes, b"else")), (Some(list.changes), None));
        for at in 0..bytes.len() {
            let mut flipped = bytes.clone();
            flipped[at] ^= 1;
            assert_eq!((decode(&flipped, head), decode(&bytes[..at], head)), (None, None));
        }
    }
}
