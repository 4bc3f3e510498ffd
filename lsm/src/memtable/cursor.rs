//! Cursor over a memtable.

use std::collections::btree_map::Range;
use std::ops::Bound;
use std::sync::Arc;

use super::Memtable;
use super::versions::{Key, Tree, Version, Versions, versions_before, versions_from};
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
type Copied = (Version, InternalValue, VersionExtras);

fn copied(map: &Versions, (version, value): (&Version, &InternalValue)) -> Copied {
    (version.clone(), value.clone(), map.extras.of(version, value))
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
    /// Read point of a scan. Forward steps leave out the versions that were overwritten by then: a key may have thousands.
    as_of: Option<Seq>,
}

impl MemtableCursor {
    /// Creates a cursor without a position. Without `as_of`, it returns all versions.
    pub(crate) fn new(memtable: Arc<Memtable>, as_of: Option<Seq>) -> Self {
        Self { memtable, batch: Vec::new(), at: 0, fetch: 1, backward: false, as_of }
    }

    fn hides_older(&self, version: &Version) -> bool {
        self.as_of.is_some_and(|as_of| version.seq <= as_of)
    }

    /// Copies the first versions of the range that `range_in` returns.
    fn fill(&mut self, range_in: impl FnOnce(&Tree) -> Range<'_, Version, InternalValue>) {
        self.begin(FORWARD);
        let map = self.memtable.map.read();
        let mut range = range_in(&map.tree);
        while self.batch.len() < self.fetch
            && let Some((version, value)) = range.next()
        {
            if self.batch.last().is_some_and(|(last, ..)| self.hides_older(last) && last.key == version.key) {
                range = versions_after(&map.tree, &version.key, 0);
            } else {
                self.batch.push(copied(&map, (version, value)));
            }
        }
    }

    /// Copies the last versions of the range that `range_in` returns, in backward order.
    fn fill_back(&mut self, range_in: impl FnOnce(&Tree) -> Range<'_, Version, InternalValue>) {
        self.begin(BACKWARD);
        let map = self.memtable.map.read();
        self.batch.extend(range_in(&map.tree).rev().take(self.fetch).map(|entry| copied(&map, entry)));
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
        let Some((current, ..)) = self.current() else { return };
        let current = current.clone();
        self.fetch = if self.backward == backward { (self.fetch * 2).min(BATCH_MAX) } else { 1 };
        if backward {
            self.fill_back(|tree| tree.range(..current));
        } else {
            let seq = if self.hides_older(&current) { 0 } else { current.seq };
            self.fill(|tree| versions_after(tree, &current.key, seq));
        }
    }
}

impl Cursor for MemtableCursor {
    fn seek_first(&mut self) -> Result<(), TableError> {
        self.fetch = 1;
        self.fill(|tree| tree.range::<Version, _>(..));
        Ok(())
    }

    fn seek(&mut self, key: &[u8], seq: Seq) -> Result<(), TableError> {
        self.fetch = 1;
        self.fill(|tree| versions_from(tree, key, seq));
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
        self.current().map_or(&[], |(key, ..)| &key.key)
    }

    fn seq(&self) -> Seq {
        self.current().map_or(0, |(key, ..)| key.seq)
    }

    fn slot(&self) -> InternalValue {
        self.current().map_or(InternalValue::Tombstone, |(_, value, _)| value.clone())
    }

    fn extras(&self) -> &VersionExtras {
        self.current().map_or(&NO_EXTRAS, |(.., extras)| extras)
    }
}

impl BidirectionalCursor for MemtableCursor {
    fn seek_last(&mut self) -> Result<(), TableError> {
        self.fetch = 1;
        self.fill_back(|tree| tree.range::<Version, _>(..));
        Ok(())
    }

    fn seek_before(&mut self, key: &[u8], seq: Seq) -> Result<(), TableError> {
        self.fetch = 1;
        self.fill_back(|tree| versions_before(tree, key, seq));
        Ok(())
    }

    fn prev(&mut self) -> Result<(), TableError> {
        self.step(BACKWARD);
        Ok(())
    }
}

fn versions_after<'a>(tree: &'a Tree, key: &Key, seq: Seq) -> Range<'a, Version, InternalValue> {
    tree.range((Bound::Excluded(Version { key: key.clone(), seq }), Bound::Unbounded))
}
