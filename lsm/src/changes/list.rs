//! The newest changes of keys, without values. The log cannot serve instead: it does not say which writes were refused.

use std::borrow::Cow;
use std::collections::VecDeque;

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use kv_vfs::planted_bug;
use kv_vlog::{LogTime, Position};

use super::packed::{PackedChange, visit_packed};
use super::{ChangeFacts, StoredChange};
use crate::key::{Seq, visible_after};

/// Size of a block of changes, unless one change is longer. The list grows by blocks, so it has little unused memory.
const BLOCK_BYTES: usize = 16 << 10;
/// A block is compressed if it took so many seconds of log time to fill. So compression costs a busy store nothing.
const SLOW_BLOCK_SECONDS: LogTime = 2;

/// One or more whole [`PackedChange`]s. The list of a quiet store grows for hours, and is rarely read: it is compressed.
#[derive(Debug)]
enum ChangeBlock {
    Plain(BytesMut),
    Compressed { first_revision: Seq, first_time: LogTime, plain_bytes: usize, frame: Box<[u8]> },
}

impl ChangeBlock {
    /// Returns revision and time of the first change.
    fn first(&self) -> Option<(Seq, LogTime)> {
        match self {
            Self::Plain(changes) => {
                PackedChange::first_of(changes).map(|first| (first.revision, first.facts.time))
            }
            Self::Compressed { first_revision, first_time, .. } => Some((*first_revision, *first_time)),
        }
    }

    fn changes(&self) -> Cow<'_, [u8]> {
        match self {
            Self::Plain(changes) => Cow::Borrowed(changes),
            Self::Compressed { plain_bytes, frame, .. } => {
                let changes = zstd::bulk::decompress(frame, *plain_bytes);
                assert!(changes.is_ok(), "a block of changes has not left the memory, so it is intact");
                Cow::Owned(changes.unwrap_or_default())
            }
        }
    }

    /// Compresses a full block, if it has filled slowly until `now`.
    fn seal(&mut self, now: LogTime) {
        if let Self::Plain(changes) = &*self
            && let Some((first_revision, first_time)) = self.first()
            && now.saturating_sub(first_time) >= SLOW_BLOCK_SECONDS
            && let Ok(frame) = zstd::bulk::compress(changes, 1)
        {
            // A copy: shrinking the vector might keep its whole allocation.
            let frame = frame.as_slice().into();
            *self = Self::Compressed { first_revision, first_time, plain_bytes: changes.len(), frame };
        }
    }

    /// Removes the first change, and returns its revision and length.
    fn pop(&mut self) -> Option<(Seq, usize)> {
        let Self::Plain(changes) = self else {
            *self = Self::Plain(BytesMut::from(&*self.changes()));
            return self.pop();
        };
        let removed = PackedChange::first_of(changes).map(|first| (first.revision, first.bytes()))?;
        changes.advance(removed.1);
        Some(removed)
    }
}

/// Invariant: has all changes after the revision `oldest`, in order.
#[derive(Debug, Default)]
pub struct ChangeList {
    blocks: VecDeque<ChangeBlock>,
    pub(crate) oldest: Seq,
    /// Length of the changes without compression.
    pub(crate) bytes: u64,
    pub(crate) bytes_max: u64,
}

impl ChangeList {
    /// Returns an empty list for the changes after the entry `applied`.
    pub(crate) fn new(applied: Option<Position>, bytes_max: u64) -> Self {
        Self { oldest: applied.map_or(0, |at| visible_after(at.index)), bytes_max, ..Self::default() }
    }

    /// Forgets all changes, because a received state replaces the entries up to `at`.
    pub(crate) fn clear(&mut self, at: Position) {
        if !planted_bug::is("changes kept over a snapshot") {
            *self = Self::new(Some(at), self.bytes_max);
        }
    }

    /// Adds a change, and removes the oldest ones if the list is full.
    pub(super) fn push(&mut self, change: PackedChange<'_>) {
        match self.blocks.back_mut() {
            Some(ChangeBlock::Plain(block)) if block.capacity() - block.len() >= change.bytes() => {
                change.append_to(block);
            }
            last => {
                if let Some(full) = last {
                    full.seal(change.facts.time);
                }
                let mut block = BytesMut::with_capacity(BLOCK_BYTES.max(change.bytes()));
                change.append_to(&mut block);
                self.blocks.push_back(ChangeBlock::Plain(block));
            }
        }
        self.bytes += change.bytes() as u64;
        while self.bytes > self.bytes_max
            && let Some(block) = self.blocks.front_mut()
            && let Some((revision, bytes)) = block.pop()
        {
            self.oldest = revision;
            self.bytes -= bytes as u64;
            if block.first().is_none() {
                self.blocks.pop_front();
            }
        }
    }

    /// Calls `each` with the changes after the revision `after`, in order, until it returns false.
    pub(crate) fn visit(&self, after: Seq, each: &mut dyn FnMut(&StoredChange, ChangeFacts) -> bool) {
        let is_old =
            |bytes: &[u8]| PackedChange::first_of(bytes).is_some_and(|change| change.revision <= after);
        let begins_before =
            |block: &ChangeBlock| block.first().is_some_and(|(revision, _)| revision <= after);
        let first = self.blocks.partition_point(begins_before).saturating_sub(1);
        for block in self.blocks.range(first..).map(ChangeBlock::changes) {
            let mut rest = &block[..];
            while is_old(rest) {
                PackedChange::take(&mut rest);
            }
            // One copy for all keys: the block may still grow.
            if !visit_packed(&Bytes::copy_from_slice(rest), after, each) {
                return;
            }
        }
    }

    /// Returns the log time of the oldest change.
    pub(crate) fn since(&self) -> Option<LogTime> {
        self.blocks.front()?.first().map(|(_, time)| time)
    }

    /// Returns the contents of the file, as `docs/dev/format/changes.md` describes them.
    pub(crate) fn encode(&self, head: &[u8]) -> Vec<u8> {
        let mut out = head.to_vec();
        out.put_u64_le(self.oldest);
        for block in &self.blocks {
            out.put_slice(&block.changes());
        }
        let crc = crc32fast::hash(&out);
        out.put_u32_le(crc);
        out
    }

    /// Returns `None` if the bytes are damaged, or have another head.
    pub(crate) fn decode(bytes: &[u8], head: &[u8], bytes_max: u64) -> Option<Self> {
        let (covered, crc) = bytes.split_last_chunk()?;
        let mut rest =
            covered.strip_prefix(head).filter(|_| crc32fast::hash(covered).to_le_bytes() == *crc)?;
        let mut list = Self { oldest: rest.try_get_u64_le().ok()?, bytes_max, ..Self::default() };
        while !rest.is_empty() {
            list.push(PackedChange::take(&mut rest)?);
        }
        Some(list)
    }
}

#[cfg(test)]
mod tests {
    use kv_vlog::Expiry;

    use super::*;
    use crate::changes::packed::CHANGE_BYTES;

    fn list(bytes_max: u64) -> ChangeList {
        let mut list = ChangeList::new(None, bytes_max);
        list.push(PackedChange::plain(b"a", 5, Some((3, Expiry::at(9))), 7));
        list.push(PackedChange::plain(b"bb", 6, None, 8));
        list
    }

    fn changes_after(list: &ChangeList, after: Seq) -> Vec<StoredChange> {
        let mut changes = Vec::new();
        list.visit(after, &mut |change, _| {
            changes.push(change.clone());
            true
        });
        changes
    }

    #[test]
    fn full_list_loses_its_oldest_changes() {
        let kept = |list: ChangeList| (list.oldest, changes_after(&list, 0).len(), list.since());
        let lists = [2 * CHANGE_BYTES as u64 + 3, 2 * CHANGE_BYTES as u64 + 2, 1].map(list);
        assert_eq!(lists.map(kept), [(0, 2, Some(7)), (5, 1, Some(8)), (6, 0, None)]);
    }

    #[test]
    fn visit_begins_after_any_revision_in_any_block() {
        let bytes_max = 5 * BLOCK_BYTES;
        let mut list = ChangeList::new(None, bytes_max as u64);
        let mut all = Vec::new();
        for number in 0..900 {
            // Three changes share a revision, and one key is longer than a block.
            let key = vec![number as u8; if number == 800 { BLOCK_BYTES } else { number % 400 }];
            let revision = 1 + number as u64 / 3;
            // The first half of the blocks is compressed.
            list.push(PackedChange::plain(&key, revision, None, number.min(700) as LogTime));
            all.push(StoredChange { key: key.into(), revision, put: None });
        }
        assert!(list.oldest > 0 && list.blocks.len() > 4);
        for after in list.oldest..=301 {
            let expected: Vec<_> = all.iter().filter(|change| change.revision > after).cloned().collect();
            assert_eq!(changes_after(&list, after), expected, "after {after}");
        }
    }

    #[test]
    fn memory_exceeds_the_limit_by_at_most_two_blocks() {
        let bytes_max = 20 * BLOCK_BYTES;
        let mut list = ChangeList::new(None, bytes_max as u64);
        for revision in 1..50_000 {
            list.push(PackedChange::plain(b"a/b/c/d", revision, None, 0));
            assert!(list.blocks.len() <= 22, "{} blocks", list.blocks.len());
        }
    }

    /// Catches: memory of a quiet store that rises for a day; a busy store that pays for compression.
    #[test]
    fn only_slowly_filled_blocks_are_compressed() {
        let memory = |changes_per_second: u32| {
            let mut list = ChangeList::new(None, 1 << 20);
            for number in 0..50_000 {
                let key = format!("shop/photos/{number}");
                let revision = u64::from(number + 1) << 16;
                let put = Some((u64::from(number), Expiry::NEVER));
                list.push(PackedChange::plain(key.as_bytes(), revision, put, number / changes_per_second));
            }
            let copy = ChangeList::decode(&list.encode(b""), b"", 1 << 20).unwrap();
            assert_eq!(changes_after(&copy, 0), changes_after(&list, 0));
            let bytes = |block: &ChangeBlock| match block {
                ChangeBlock::Plain(changes) => changes.len(),
                ChangeBlock::Compressed { frame, .. } => frame.len(),
            };
            (list.blocks.iter().map(bytes).sum::<usize>() as u64, list.bytes)
        };
        let (quiet, plain) = memory(10);
        assert!(quiet < plain / 3, "{quiet} of {plain} bytes");
        assert_eq!(memory(1_000), (plain, plain));
    }

    #[test]
    fn file_is_used_only_if_it_is_whole_and_has_the_same_head() {
        let (list, head) = (list(1000), b"head");
        let decode = |bytes: &[u8], head: &[u8]| {
            ChangeList::decode(bytes, head, 1000).map(|list| changes_after(&list, 0))
        };
        let bytes = list.encode(head);
        assert_eq!((decode(&bytes, head), decode(&bytes, b"else")), (Some(changes_after(&list, 0)), None));
        for at in 0..bytes.len() {
            let mut flipped = bytes.clone();
            flipped[at] ^= 1;
            assert_eq!((decode(&flipped, head), decode(&bytes[..at], head)), (None, None));
        }
    }
}
