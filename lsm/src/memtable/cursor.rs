//! Cursor over a memtable.

use std::sync::Arc;

use super::Memtable;
use super::history::{KeyWrites, Write};
use super::versions::{Key, Versions};
use crate::cursor::{BidirectionalCursor, Cursor};
use crate::error::TableError;
use crate::extras::{NO_EXTRAS, VersionExtras};
use crate::key::{InternalValue, Seq};

/// Maximum number of versions that a cursor copies at once.
const BATCH_MAX: usize = 64;

/// Directions of a [`MemtableCursor`]: values of its field `backward`.
const FORWARD: bool = false;
const BACKWARD: bool = true;

/// A version that a cursor has copied.
type Copied = (Key, Write, VersionExtras);

#[inline]
fn copied(map: &Versions, key: &Key, write: &Write) -> Copied {
    (key.clone(), write.clone(), map.extras.of(key, write))
}

/// Cursor over the versions of a [`Memtable`], which it keeps in memory.
///
/// The cursor copies a batch of entries at a time under the lock. While it moves in one direction, each batch
/// is twice as long as the previous one, up to `BATCH_MAX`.
#[derive(Debug)]
pub struct MemtableCursor {
    memtable: Arc<Memtable>,
    /// Copied versions, in the direction in which the cursor moves.
    batch: Vec<Copied>,
    /// Position of the cursor in the batch.
    at: usize,
    /// Length of the next batch.
    fetch: usize,
    /// True if the batch is in backward order.
    backward: bool,
    /// Read point of a scan. The cursor leaves out the versions that were overwritten by then: a key may have thousands.
    as_of: Option<Seq>,
}

impl MemtableCursor {
    /// Creates a cursor without a position. Without `as_of`, it returns all versions.
    pub(crate) fn new(memtable: Arc<Memtable>, as_of: Option<Seq>) -> Self {
        Self { memtable, batch: Vec::new(), at: 0, fetch: 1, backward: false, as_of }
    }

    /// Returns how many of the newest versions of a key this cursor shows.
    #[inline]
    fn count_shown(&self, history: &KeyWrites) -> usize {
        match self.as_of {
            Some(as_of) if history.len() > 1 => history.len().min(history.count_newer(as_of) + 1),
            _ => history.len(),
        }
    }

    /// Copies the first versions from `first_key` on. Of that key, it skips those that are newer than `seq`; `None`: all.
    fn fill(&mut self, first_key: &[u8], seq: Option<Seq>) {
        self.begin(FORWARD);
        let map = self.memtable.map.read();
        for (key, history) in map.keys_from(first_key) {
            let is_first_key = self.batch.is_empty() && **key == *first_key;
            let skipped =
                if is_first_key { seq.map_or(history.len(), |seq| history.count_newer(seq)) } else { 0 };
            for write in (skipped..self.count_shown(history)).filter_map(|at| history.get(at)) {
                self.batch.push(copied(&map, key, write));
                if self.batch.len() == self.fetch {
                    return;
                }
            }
        }
    }

    /// Copies the last versions before `end`, or the last of all, in backward order.
    fn fill_back(&mut self, end: Option<(&[u8], Seq)>) {
        self.begin(BACKWARD);
        let map = self.memtable.map.read();
        let keys = end.map_or_else(|| map.tree.range::<Key, _>(..), |(last_key, _)| map.keys_until(last_key));
        for (key, history) in keys.rev() {
            let before_end = match end {
                Some((last_key, seq)) if self.batch.is_empty() && **key == *last_key => {
                    history.count_newer(seq)
                }
                _ => history.len(),
            };
            for write in (0..before_end.min(self.count_shown(history))).rev().filter_map(|at| history.get(at))
            {
                self.batch.push(copied(&map, key, write));
                if self.batch.len() == self.fetch {
                    return;
                }
            }
        }
    }

    fn begin(&mut self, backward: bool) {
        self.batch.clear();
        self.at = 0;
        self.backward = backward;
    }

    fn current(&self) -> Option<&Copied> {
        self.batch.get(self.at)
    }

    fn step(&mut self, backward: bool) {
        if self.backward == backward && self.at + 1 < self.batch.len() {
            self.at += 1;
            return;
        }
        let Some((key, seq)) = self.current().map(|(key, (seq, _), _)| (key.clone(), *seq)) else { return };
        self.fetch = if self.backward == backward { (self.fetch * 2).min(BATCH_MAX) } else { 1 };
        if backward {
            self.fill_back(Some((&key, seq)));
        } else {
            self.fill(&key, seq.checked_sub(1));
        }
    }
}

impl Cursor for MemtableCursor {
    fn seek_first(&mut self) -> Result<(), TableError> {
        self.seek(&[], Seq::MAX)
    }

    fn seek(&mut self, key: &[u8], seq: Seq) -> Result<(), TableError> {
        self.fetch = 1;
        self.fill(key, Some(seq));
        Ok(())
    }

    fn next(&mut self) -> Result<(), TableError> {
        self.step(FORWARD);
        Ok(())
    }

    fn valid(&self) -> bool {
        self.current().is_some()
    }

    fn key(&self) -> &[u8] {
        self.current().map_or(&[], |(key, ..)| key)
    }

    fn seq(&self) -> Seq {
        self.current().map_or(0, |(_, (seq, _), _)| *seq)
    }

    fn slot(&self) -> InternalValue {
        self.current().map_or(InternalValue::Tombstone, |(_, (_, value), _)| value.clone())
    }

    fn extras(&self) -> &VersionExtras {
        self.current().map_or(&NO_EXTRAS, |(.., extras)| extras)
    }
}

impl BidirectionalCursor for MemtableCursor {
    fn seek_last(&mut self) -> Result<(), TableError> {
        self.fetch = 1;
        self.fill_back(None);
        Ok(())
    }

    fn seek_before(&mut self, key: &[u8], seq: Seq) -> Result<(), TableError> {
        self.fetch = 1;
        self.fill_back(Some((key, seq)));
        Ok(())
    }

    fn prev(&mut self) -> Result<(), TableError> {
        self.step(BACKWARD);
        Ok(())
    }
}
