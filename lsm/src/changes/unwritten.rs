//! The changes that no file has yet. The list in memory cannot serve instead: it may be shorter than a memtable.

use std::collections::VecDeque;

use super::block::LoggedBlock;
use super::packed::PackedChange;
use crate::key::Seq;

/// Length of the changes from which on a block ends with the current entry.
const BLOCK_BYTES: usize = 256 << 10;
/// Length of complete blocks from which on they do not wait for the next flush.
const WAITING_BYTES_MAX: usize = 4 << 20;

/// Complete blocks, and the one that still grows.
#[derive(Debug, Default)]
pub(crate) struct UnwrittenChanges {
    blocks: VecDeque<LoggedBlock>,
    /// Sequence number after which the growing block begins.
    after: Seq,
    growing: Vec<u8>,
}

impl UnwrittenChanges {
    pub(super) fn push(&mut self, change: PackedChange<'_>) {
        change.append_to(&mut self.growing);
    }

    /// Notes the end of an entry. Returns true if the blocks should be written now.
    pub(super) fn end_entry(&mut self, through: Seq) -> bool {
        self.growing.len() >= BLOCK_BYTES && {
            self.end_block(through);
            self.blocks.iter().map(|block| block.changes.len()).sum::<usize>() >= WAITING_BYTES_MAX
        }
    }

    /// Ends the growing block. `through`: the end of the last applied entry.
    pub(super) fn end_block(&mut self, through: Seq) {
        if through > self.after {
            let changes = std::mem::take(&mut self.growing).into_boxed_slice().into();
            self.blocks.push_back(LoggedBlock { after: self.after, through, changes });
            self.after = through;
        }
    }

    /// Begins the next block after a hole.
    pub(super) fn skip_to(&mut self, after: Seq) {
        assert!(self.growing.is_empty(), "the block before the hole has ended");
        self.after = after;
    }

    pub(super) fn complete_blocks(&self) -> Vec<LoggedBlock> {
        self.blocks.iter().cloned().collect()
    }

    pub(super) fn remove_oldest(&mut self, count: usize) {
        self.blocks.drain(..count);
    }

    /// Returns the first block that ends after `after`. The growing one is complete up to `newest`.
    pub(super) fn block_after(&self, after: Seq, newest: Seq) -> LoggedBlock {
        self.blocks.iter().find(|block| block.through > after).cloned().unwrap_or_else(|| LoggedBlock {
            after: self.after,
            through: newest.max(after),
            changes: self.growing.clone().into(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::changes::packed::CHANGE_BYTES;

    #[test]
    fn blocks_end_and_are_due_exactly_at_their_limits() {
        let mut unwritten = UnwrittenChanges::default();
        let mut add = |revision, bytes| {
            unwritten.push(PackedChange::plain(&vec![0; bytes - CHANGE_BYTES], revision, None, 0));
            (unwritten.end_entry(revision), unwritten.blocks.len())
        };
        assert_eq!(add(1, BLOCK_BYTES), (false, 1));
        assert_eq!(add(2, BLOCK_BYTES - 1), (false, 1));
        assert_eq!(add(3, WAITING_BYTES_MAX - 3 * BLOCK_BYTES + 1), (false, 2));
        assert_eq!(add(4, BLOCK_BYTES), (true, 3));
    }
}
