//! Entries of the log that cannot be read, and copies of them from other replicas.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::entry::Position;
use crate::error::VlogError;
use crate::index::CachedEntry;

/// Maximum number of listed entries, and of copies. Later reads find the others again.
const ENTRIES_MAX: usize = 1_000;
/// Maximum memory for copies in bytes. A longer copy is kept alone.
const COPIES_BYTES_MAX: u64 = 64 << 20;

/// Segment and offset of the record of an entry. Unlike an index, it is not used again after a truncation.
type Location = (u64, u32);

/// An entry that this log cannot read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DamagedEntry {
    /// Position of the entry.
    pub at: Position,
    pub(super) location: Location,
}

/// Damaged entries of a log.
#[derive(Debug, Default)]
pub(crate) struct LostEntries {
    /// Indexes of the entries without a copy.
    listed: BTreeMap<Location, u64>,
    copies: BTreeMap<Location, Arc<CachedEntry>>,
}

impl LostEntries {
    /// Returns the copy of an entry that cannot be read. Lists the entry if there is none.
    pub(super) fn copy_or_list(&mut self, index: u64, location: Location) -> Option<Arc<CachedEntry>> {
        let copy = self.copies.get(&location).cloned();
        if copy.is_none() && self.listed.len() < ENTRIES_MAX {
            self.listed.insert(location, index);
        }
        copy
    }

    /// Returns the locations and indexes of the listed entries, and empties the list. Frees the copies of the entries
    /// before the index `first`.
    pub(super) fn take_listed(&mut self, first: u64) -> BTreeMap<Location, u64> {
        self.copies.retain(|_, copy| copy.entry.at.index >= first);
        std::mem::take(&mut self.listed)
    }

    pub(super) fn add(&mut self, copy: CachedEntry) {
        let mut bytes: u64 = self.copies.values().map(|kept| u64::from(kept.bytes)).sum();
        while (self.copies.len() >= ENTRIES_MAX || bytes + u64::from(copy.bytes) > COPIES_BYTES_MAX)
            && let Some((_, removed)) = self.copies.pop_first()
        {
            bytes -= u64::from(removed.bytes);
        }
        self.copies.insert((copy.segment, copy.offset), Arc::new(copy));
    }
}

impl VlogError {
    /// Returns true if the stored bytes are damaged, or the disk cannot read them.
    #[must_use]
    pub fn is_lost(&self) -> bool {
        match self {
            Self::Corruption { .. } => true,
            Self::Io(error) => kv_vfs::is_bad_sector(error),
            _ => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::entry::{Entry, Payload};

    /// Catches: memory that grows with the damage.
    #[test]
    fn listed_entries_and_copies_are_limited() {
        let copy = |offset: u32, bytes| {
            let entry = Entry { at: Position { term: 1, index: 1 }, time: 0, payload: Payload::Blank };
            CachedEntry { entry, segment: 1, offset, bytes }
        };
        let mut lost = LostEntries::default();
        for offset in 0..=ENTRIES_MAX as u32 {
            assert!(lost.copy_or_list(1, (1, offset)).is_none());
            lost.add(copy(offset, 1));
        }
        assert_eq!((lost.listed.len(), lost.copies.len()), (ENTRIES_MAX, ENTRIES_MAX));
        lost.add(copy(5_000, COPIES_BYTES_MAX as u32 - 1));
        assert_eq!(lost.copies.len(), 2);
        lost.add(copy(6_000, COPIES_BYTES_MAX as u32 + 1));
        assert!(lost.copies.len() == 1 && lost.copy_or_list(1, (1, 6_000)).is_some());
    }
}
