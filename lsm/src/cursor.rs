//! Traits of cursors, which return versions in order; gaps in damaged data; and cursors that merge others.

use std::cmp::Ordering;
use std::collections::BinaryHeap;
use std::collections::binary_heap::PeekMut;

use crate::error::TableError;
use crate::extras::{NO_EXTRAS, VersionExtras};
use crate::key::{InternalValue, Seq, compare};
use crate::parts::PartPointers;
use crate::table::Filter;

/// Cursor that moves forward over versions: by key bytewise, then newest first.
///
/// A new cursor has no position; call a `seek` method first. After an error the cursor has no position,
/// either. The versions that it returned before the error are right, but more versions may follow them.
///
/// Invariant: each step moves strictly forward in this order. A cursor over a file returns
/// [`TableError::Corruption`] if the versions in the file are out of order. The only exception is
/// [`MergeCursor`]: it returns a version twice if two of its sources have it.
pub trait Cursor {
    /// Moves to the first version.
    ///
    /// # Errors
    /// Damage or a failed read.
    fn seek_first(&mut self) -> Result<(), TableError>;

    /// Moves to the first version that is not before `(key, seq)`. This is the newest version of `key` that
    /// is not newer than `seq`; if there is none, the newest version of the next key.
    ///
    /// # Errors
    /// Damage or a failed read.
    fn seek(&mut self, key: &[u8], seq: Seq) -> Result<(), TableError>;

    /// Moves to the next version. Does nothing if the cursor has no position.
    ///
    /// # Errors
    /// Damage or a failed read.
    fn next(&mut self) -> Result<(), TableError>;

    /// Returns true if the cursor is at a version.
    fn valid(&self) -> bool;

    /// Returns the user key of the current version; an empty key if the cursor has no position.
    fn key(&self) -> &[u8];

    /// Returns the sequence number of the current version; 0 if the cursor has no position.
    fn seq(&self) -> Seq;

    /// Returns the value of the current version; a tombstone if the cursor has no position. An inline value is
    /// not copied, so it keeps its whole table block, or chunk of the memtable, in memory.
    fn slot(&self) -> InternalValue;

    /// Returns parts, write time and attributes of the current version. A cursor over other cursors must pass them on.
    fn extras(&self) -> &VersionExtras {
        &NO_EXTRAS
    }

    /// Returns the parts of the current version, if its value is joined. [`Cursor::slot`] then points to their list.
    fn parts(&self) -> Option<&PartPointers> {
        self.extras().parts.as_ref()
    }

    /// Returns the gap at which the cursor is, if it is not at a version. `key` and `seq` then return the
    /// start of the gap. Only a [`GapCursor`](crate::table::GapCursor) returns gaps; other cursors return an
    /// error at damage.
    fn gap(&self) -> Option<&Gap> {
        None
    }
}

/// Cursor that moves over versions in both directions.
///
/// Invariant: a step in either direction moves to the neighbouring version. The rules of [`Cursor`] apply,
/// too.
pub trait BidirectionalCursor: Cursor {
    /// Moves to the last version.
    ///
    /// # Errors
    /// Damage or a failed read.
    fn seek_last(&mut self) -> Result<(), TableError>;

    /// Moves to the last version before `(key, seq)`.
    ///
    /// # Errors
    /// Damage or a failed read.
    fn seek_before(&mut self, key: &[u8], seq: Seq) -> Result<(), TableError>;

    /// Moves to the previous version. If there is none, the cursor loses its position.
    ///
    /// # Errors
    /// Damage or a failed read.
    fn prev(&mut self) -> Result<(), TableError>;
}

/// Position in the order of versions: by key, then newest first.
pub(crate) type Position = (Vec<u8>, Seq);

/// Range of versions that were lost to damage. It begins at the position of the cursor that returns the gap.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Gap {
    /// End of the range, inclusive.
    pub until: Position,
    /// Lower bound for the sequence numbers of the lost versions.
    pub oldest: Seq,
    /// Upper bound for the sequence numbers of the lost versions.
    pub newest: Seq,
    /// Filter of the keys that may be missing; `None`: any key.
    pub keys: Option<Filter>,
}

impl Gap {
    /// Returns true if a version of the key may be missing.
    pub(crate) fn may_hold(&self, key: &[u8]) -> bool {
        self.keys.as_ref().is_none_or(|keys| keys.may_contain(key))
    }
}

/// Cursor over the versions of several cursors, ordered by key, then newest first.
///
/// If several sources have the same version, the cursor returns it several times, in the order of the
/// sources.
pub struct MergeCursor {
    /// Sources that are at a version. The one with the next version is on top.
    heap: BinaryHeap<ForwardSource>,
    /// Sources without a position.
    idle: Vec<ForwardSource>,
}

struct ForwardSource {
    cursor: Box<dyn Cursor + Send>,
    /// Number of the source, in the order that the caller passed.
    rank: usize,
}

impl MergeCursor {
    /// Creates a cursor without a position. The positions of `cursors` do not matter.
    #[must_use]
    pub fn new(cursors: Vec<Box<dyn Cursor + Send>>) -> Self {
        let idle: Vec<_> =
            cursors.into_iter().enumerate().map(|(rank, cursor)| ForwardSource { cursor, rank }).collect();
        Self { heap: BinaryHeap::with_capacity(idle.len()), idle }
    }

    fn seek_each(
        &mut self,
        seek: impl Fn(&mut (dyn Cursor + Send)) -> Result<(), TableError>,
    ) -> Result<(), TableError> {
        self.idle.extend(self.heap.drain());
        for source in &mut self.idle {
            seek(&mut *source.cursor)?;
        }
        let (positioned, idle) = self.idle.drain(..).partition(|source| source.cursor.valid());
        self.idle = idle;
        self.heap = BinaryHeap::from(positioned);
        Ok(())
    }

    /// Returns the number of the source that has the current version.
    pub fn source_rank(&self) -> usize {
        self.heap.peek().map_or(0, |source| source.rank)
    }

    fn current(&self) -> Option<&dyn Cursor> {
        self.heap.peek().map(|source| &*source.cursor as &dyn Cursor)
    }
}

impl Cursor for MergeCursor {
    fn seek_first(&mut self) -> Result<(), TableError> {
        self.seek_each(|cursor| cursor.seek_first())
    }

    fn seek(&mut self, key: &[u8], seq: Seq) -> Result<(), TableError> {
        self.seek_each(|cursor| cursor.seek(key, seq))
    }

    fn next(&mut self) -> Result<(), TableError> {
        let Some(mut top) = self.heap.peek_mut() else { return Ok(()) };
        let stepped = top.cursor.next();
        if !top.cursor.valid() {
            self.idle.push(PeekMut::pop(top));
        } else {
            drop(top); // Moves the source to its new place in the heap.
        }
        if stepped.is_err() {
            // The source has lost its position. A merge without it would skip versions, so the merge cursor
            // loses its position, too.
            self.idle.extend(self.heap.drain());
        }
        stepped
    }

    fn valid(&self) -> bool {
        !self.heap.is_empty()
    }

    fn key(&self) -> &[u8] {
        self.current().map_or(&[], Cursor::key)
    }

    fn seq(&self) -> Seq {
        self.current().map_or(0, Cursor::seq)
    }

    fn slot(&self) -> InternalValue {
        self.current().map_or(InternalValue::Tombstone, Cursor::slot)
    }

    fn extras(&self) -> &VersionExtras {
        self.current().map_or(&NO_EXTRAS, Cursor::extras)
    }

    fn gap(&self) -> Option<&Gap> {
        self.current().and_then(Cursor::gap)
    }
}

impl ForwardSource {
    fn version(&self) -> (&[u8], Seq) {
        (self.cursor.key(), self.cursor.seq())
    }
}

/// Reversed order, because a [`BinaryHeap`] has its greatest element on top.
impl Ord for ForwardSource {
    fn cmp(&self, other: &Self) -> Ordering {
        compare(other.version(), self.version()).then_with(|| other.rank.cmp(&self.rank))
    }
}

impl PartialOrd for ForwardSource {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for ForwardSource {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for ForwardSource {}

impl std::fmt::Debug for MergeCursor {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("MergeCursor").field("sources", &(self.heap.len() + self.idle.len())).finish()
    }
}

/// Cursor over the versions of several cursors. It moves in the direction of its last seek: forward (by key,
/// then newest first) or backward. It buffers no versions: the sources hold their current ones.
///
/// Invariant: each source is at its first version that this cursor has not returned yet, in the direction of
/// the cursor. So the next version to return is the first one among the current versions of the sources.
pub(crate) struct BidirectionalMergeCursor {
    /// Sources that are at a version. The one with the next version is on top.
    heap: BinaryHeap<BidirectionalSource>,
    /// Sources without a position.
    idle: Vec<BidirectionalSource>,
}

struct BidirectionalSource {
    cursor: Box<dyn BidirectionalCursor + Send>,
    backward: bool,
}

/// Values of [`BidirectionalSource::backward`].
const FORWARD: bool = false;
const BACKWARD: bool = true;

type Seek<'a> = dyn Fn(&mut (dyn BidirectionalCursor + Send)) -> Result<(), TableError> + 'a;

impl BidirectionalMergeCursor {
    /// Creates a cursor without a position. The positions of `cursors` do not matter.
    pub(crate) fn new(cursors: Vec<Box<dyn BidirectionalCursor + Send>>) -> Self {
        let idle: Vec<_> =
            cursors.into_iter().map(|cursor| BidirectionalSource { cursor, backward: FORWARD }).collect();
        Self { heap: BinaryHeap::with_capacity(idle.len()), idle }
    }

    /// Moves to the first version that is not before `(key, seq)`. Later steps go forward.
    pub(crate) fn seek(&mut self, key: &[u8], seq: Seq) -> Result<(), TableError> {
        self.seek_each(FORWARD, &|cursor| cursor.seek(key, seq))
    }

    /// Moves to the last version before `(key, seq)`. Later steps go backward.
    pub(crate) fn seek_before(&mut self, key: &[u8], seq: Seq) -> Result<(), TableError> {
        self.seek_each(BACKWARD, &|cursor| cursor.seek_before(key, seq))
    }

    /// Moves to the last version. Later steps go backward.
    pub(crate) fn seek_last(&mut self) -> Result<(), TableError> {
        self.seek_each(BACKWARD, &|cursor| cursor.seek_last())
    }

    fn seek_each(&mut self, backward: bool, seek: &Seek<'_>) -> Result<(), TableError> {
        self.idle.extend(self.heap.drain());
        for source in &mut self.idle {
            source.backward = backward;
            seek(&mut *source.cursor)?;
        }
        let (positioned, idle) = self.idle.drain(..).partition(|source| source.cursor.valid());
        self.idle = idle;
        self.heap = BinaryHeap::from(positioned);
        Ok(())
    }

    /// Moves to the next version in the direction of the last seek. Does nothing if the cursor has no
    /// position.
    pub(crate) fn step(&mut self) -> Result<(), TableError> {
        self.move_top(|top| if top.backward { top.cursor.prev() } else { top.cursor.next() })
    }

    /// Moves a forward cursor to the first version of the first key that is not before `key`, unless it is there or
    /// further already. Only the sources that are behind this key seek.
    pub(crate) fn skip_to(&mut self, key: &[u8]) -> Result<(), TableError> {
        while self.valid() && self.key() < key {
            self.move_top(|top| top.cursor.seek(key, Seq::MAX))?;
        }
        Ok(())
    }

    /// Moves the source that has the current version.
    #[inline(always)]
    fn move_top(
        &mut self,
        by: impl FnOnce(&mut BidirectionalSource) -> Result<(), TableError>,
    ) -> Result<(), TableError> {
        let Some(mut top) = self.heap.peek_mut() else { return Ok(()) };
        let stepped = by(&mut top);
        if top.cursor.valid() {
            drop(top); // Moves the source to its new place in the heap.
        } else {
            self.idle.push(PeekMut::pop(top));
        }
        if stepped.is_err() {
            // If the merge went on, it would silently skip the versions of the failed source.
            self.idle.extend(self.heap.drain());
        }
        stepped
    }

    pub(crate) fn valid(&self) -> bool {
        !self.heap.is_empty()
    }

    pub(crate) fn key(&self) -> &[u8] {
        self.heap.peek().map_or(&[], |source| source.cursor.key())
    }

    pub(crate) fn seq(&self) -> Seq {
        self.heap.peek().map_or(0, |source| source.cursor.seq())
    }

    pub(crate) fn slot(&self) -> InternalValue {
        self.heap.peek().map_or(InternalValue::Tombstone, |source| source.cursor.slot())
    }

    pub(crate) fn extras(&self) -> &VersionExtras {
        self.heap.peek().map_or(&NO_EXTRAS, |source| source.cursor.extras())
    }
}

impl BidirectionalSource {
    fn version(&self) -> (&[u8], Seq) {
        (self.cursor.key(), self.cursor.seq())
    }
}

/// A [`BinaryHeap`] has its greatest element on top: the next version when moving backward. Forward, the
/// order is reversed.
impl Ord for BidirectionalSource {
    fn cmp(&self, other: &Self) -> Ordering {
        let order = compare(self.version(), other.version());
        if self.backward { order } else { order.reverse() }
    }
}

impl PartialOrd for BidirectionalSource {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for BidirectionalSource {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for BidirectionalSource {}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use proptest::prelude::*;

    use super::*;
    use crate::key::InternalKey;
    use crate::memtable::Memtable;
    use crate::table::TableOptions;
    use crate::table::testing::{TestDir, Versions, any_versions, version};

    fn walk(merge: &mut BidirectionalMergeCursor) -> Vec<InternalKey> {
        let mut found = Vec::new();
        while merge.valid() {
            found.push(version(merge.key(), merge.seq()));
            merge.step().unwrap();
        }
        found
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 30, ..Default::default() })]

        #[test]
        fn merged_versions_are_in_order_in_both_directions(
            all in any_versions(1..100),
            shares in prop::collection::vec(0usize..3, 100),
        ) {
            // `shares` assigns each version to one of two tables (0, 1), or to a memtable (2).
            let mut parts = [Versions::new(), Versions::new(), Versions::new()];
            for ((key, value), share) in all.iter().zip(shares) {
                parts[share].insert(key.clone(), value.clone());
            }
            let dir = TestDir::new();
            let mut sources: Vec<Box<dyn BidirectionalCursor + Send>> = Vec::new();
            for (id, part) in (1..).zip(parts.iter().take(2).filter(|part| !part.is_empty())) {
                let options = TableOptions { block_bytes: 64, partition_bytes: 50, ..Default::default() };
                sources.push(Box::new(dir.table(id, &options, part).cursor()));
            }
            let memtable = Arc::new(Memtable::default());
            parts[2].iter().for_each(|(at, value)| memtable.insert(&at.key, at.seq, value.clone()));
            sources.push(Box::new(memtable.cursor()));
            let mut merge = BidirectionalMergeCursor::new(sources);
            merge.seek_last().unwrap();
            prop_assert!(walk(&mut merge).iter().eq(all.keys().rev()));
            for start in all.keys() {
                merge.seek(&start.key, start.seq).unwrap();
                let from_start = all.range::<InternalKey, _>(start..).map(|(key, _)| key);
                prop_assert!(walk(&mut merge).iter().eq(from_start));
                merge.seek_before(&start.key, start.seq).unwrap();
                let before = all.range::<InternalKey, _>(..start).rev().map(|(key, _)| key);
                prop_assert!(walk(&mut merge).iter().eq(before));
            }
        }
    }
}
