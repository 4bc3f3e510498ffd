//! The newest changes of keys, without values, for watchers. They are in memory, and in the file `CHANGES` while the store is
//! closed. The log cannot serve instead: it does not say which writes were refused.

use std::collections::VecDeque;
use std::io;

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use kv_manifest::names::CHANGES;
use kv_vfs::{IoMode, planted_bug};
use kv_vlog::{Entry, Expiry, LogTime, Op, OpValue, Position, with_seqs};

use super::entry::{Evaluation, WriteOutcome};
use super::read_points::visible_after;
use super::sessions::EntryEffect;
use super::{LsmTree, Store};
use crate::error::StoreError;
use crate::key::{RESERVED_PREFIX, Seq};

/// Memory of a change without its key.
const CHANGE_BYTES: u64 = size_of::<(StoredChange, LogTime)>() as u64;
/// Size of the blocks into which keys are copied. A key of an entry may be a slice of a long message.
const BLOCK_BYTES: usize = 16 << 10;
const MAGIC: &[u8; 8] = b"KVCHG001";
/// Length of the value of a delete, in the file.
const DELETED: u64 = u64::MAX;
/// Free disk space without which the file is not written.
const FREE_BYTES_MIN: u64 = 256 << 20;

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

/// State of the list of changes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ChangeListStats {
    /// Memory of the changes.
    pub bytes: u64,
    /// Log time of the oldest change; `None`: there is none.
    pub since: Option<LogTime>,
}

/// Invariant: has all changes after the revision `oldest`, in order.
#[derive(Debug, Default)]
pub(super) struct ChangeList {
    changes: VecDeque<(StoredChange, LogTime)>,
    oldest: Seq,
    bytes: u64,
    bytes_max: u64,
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

    /// Adds the changes of an entry, except those of reserved keys.
    pub(super) fn add(&mut self, entry: &Entry, effect: &EntryEffect, time: LogTime) {
        let mut sums = match effect {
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
            };
            if !op.key().starts_with(RESERVED_PREFIX) {
                self.push(op.key(), revision, put, time);
            }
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

    /// Returns the contents of the file, as `docs/format/manifest.md` describes them.
    fn encode(&self, head: &[u8]) -> Vec<u8> {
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
    fn decode(bytes: &[u8], head: &[u8], bytes_max: u64) -> Option<Self> {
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

impl LsmTree {
    /// Returns the start of the file, which says to which directory and entry the changes belong.
    fn changes_head(&self) -> Option<Vec<u8>> {
        let Position { term, index } = self.applied()?;
        let fields = [self.table_identity(0).incarnation, term, index].map(u64::to_le_bytes);
        Some([MAGIC, fields.as_flattened()].concat())
    }

    /// Reads the file. Call this before the first entry is applied. A failure only costs watchers a gap.
    pub(super) fn load_changes(&self) {
        let (path, bytes_max) = (self.dir.join(CHANGES), self.options.change_list_bytes);
        if bytes_max == 0 || !self.vfs.exists(&path).unwrap_or(false) {
            return;
        }
        // A change takes less space in the file than in memory.
        let bytes = self.vfs.read_all(&path, bytes_max.saturating_add(64)).unwrap_or_default();
        match self.changes_head().and_then(|head| ChangeList::decode(&bytes, &head, bytes_max)) {
            Some(list) => *self.changes.lock() = list,
            None => tracing::info!("{} cannot be used: watchers that are behind get a gap", path.display()),
        }
    }

    /// Writes the file, without a sync. Call this after the last entry was applied and flushed.
    pub(super) fn save_changes(&self) -> io::Result<()> {
        let Some(head) = self.changes_head().filter(|_| !self.changes.lock().changes.is_empty()) else {
            return Ok(());
        };
        let contents = self.changes.lock().encode(&head);
        if self.vfs.space(&self.dir)?.available < FREE_BYTES_MIN + contents.len() as u64 {
            return Ok(());
        }
        self.vfs.create(&self.dir.join(CHANGES), IoMode::Buffered)?.write_at(&contents, 0)
    }

    /// Deletes the file, if there is one.
    pub(super) fn delete_changes(&self) -> io::Result<()> {
        let path = self.dir.join(CHANGES);
        if self.vfs.exists(&path)? { self.vfs.remove(&path) } else { Ok(()) }
    }
}

impl Store {
    /// Calls `each` with the changes after the revision `after`, in order, until it returns false. Writes wait meanwhile.
    /// The list has each change that a [snapshot](Store::snapshot) sees, and perhaps those of the entry that is being applied.
    ///
    /// # Errors
    /// [`StoreError::Compacted`] if the list no longer reaches back so far: see
    /// [`Options::change_list_bytes`](crate::Options::change_list_bytes).
    pub fn visit_changes(
        &self,
        after: Seq,
        mut each: impl FnMut(&StoredChange) -> bool,
    ) -> Result<(), StoreError> {
        let list = self.shared.tree.changes.lock();
        let oldest = if list.bytes_max == 0 { Seq::MAX } else { list.oldest };
        if after < oldest {
            return Err(StoreError::Compacted { asked: after, oldest });
        }
        let first = list.changes.partition_point(|(change, _)| change.revision <= after);
        list.changes.range(first..).all(|(change, _)| each(change));
        Ok(())
    }

    /// Returns the highest revision that reads see. No write need have it.
    #[must_use]
    pub fn newest_revision(&self) -> Seq {
        self.shared.tree.newest_read_point().seq
    }

    /// Returns the state of the list of changes.
    #[must_use]
    pub fn change_list_stats(&self) -> ChangeListStats {
        let list = self.shared.tree.changes.lock();
        ChangeListStats { bytes: list.bytes, since: list.changes.front().map(|(_, time)| *time) }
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
