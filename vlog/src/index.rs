//! Location of each entry of the log, and the newest entries in memory.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;
use std::sync::Arc;

use kv_vfs::planted_bug;

use crate::entry::{Entry, Op, Payload, Pointer, Position, with_seqs};
use crate::format::footer::SegmentSummary;
use crate::format::record::{is_large, op_bytes, separate_value};

/// Location of an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum EntryLocation {
    /// In this segment, at this offset.
    At(u64, u32),
    /// In this complete segment, as the entry with this number, counted from 0. Its offset is in the footer.
    /// If there is no footer, a scan finds the offset.
    InSealed(u64, u32),
}

impl EntryLocation {
    pub(crate) fn segment(self) -> u64 {
        match self {
            EntryLocation::At(segment, _) | EntryLocation::InSealed(segment, _) => segment,
        }
    }
}

/// Entries of one segment.
#[derive(Clone, Debug, Default)]
struct SegmentEntries {
    /// Index of the first entry.
    first: u64,
    count: u64,
    /// Offset of each entry; `None` once the segment is sealed.
    offsets: Option<Vec<u32>>,
    /// Number and total length of the value records, including those of truncated entries.
    values: u64,
    value_bytes: u64,
}

/// Segments and terms of the log's entries.
///
/// Invariants:
/// - Above the purge floor, entries are consecutive, and `last` is the last of them.
/// - At or below the floor, entries may be missing: a snapshot has replaced them.
/// - An entry is in the newest segment whose first index is not above the entry's index.
#[derive(Debug, Default)]
pub(crate) struct LogIndex {
    segments: BTreeMap<u64, SegmentEntries>,
    /// First index -> segment, for segments that have entries.
    by_first: BTreeMap<u64, u64>,
    /// First index -> term, for each run of entries with the same term. The last purged entry always has its
    /// term here.
    terms: BTreeMap<u64, u64>,
    last: Option<Position>,
    purged: Option<Position>,
}

impl LogIndex {
    /// Returns the last entry; the last purged one if no entry follows it.
    pub(crate) fn last(&self) -> Option<Position> {
        self.last.or(self.purged)
    }

    /// Returns the index of the next entry to be appended.
    pub(crate) fn next_index(&self) -> u64 {
        self.last().map_or(0, |at| at.index + 1)
    }

    pub(crate) fn purged(&self) -> Option<Position> {
        self.purged
    }

    /// Returns the first index that can be read.
    pub(crate) fn first_readable(&self) -> u64 {
        let first = self.by_first.keys().next().copied().unwrap_or_else(|| self.next_index());
        first.max(self.purged.map_or(0, |at| at.index + 1))
    }

    /// Adds a new segment, to which entries will be added.
    pub(crate) fn open(&mut self, segment: u64) {
        self.segments.insert(segment, SegmentEntries { offsets: Some(Vec::new()), ..Default::default() });
    }

    /// Adds a complete segment by its summary. Older segments must be added first.
    pub(crate) fn load(&mut self, segment: u64, summary: &SegmentSummary) {
        let mut entries =
            SegmentEntries { values: summary.values, value_bytes: summary.value_bytes, ..Default::default() };
        if let (Some(first), Some(last)) = (summary.first_index, summary.last_index) {
            (entries.first, entries.count) = (first, last + 1 - first);
            // This segment replaces the entries of older segments from `first` on.
            self.truncate(first);
            self.by_first.insert(first, segment);
            for Position { term, index } in &summary.terms {
                self.terms.insert(*index, *term);
            }
            self.last = self.term_of(last).map(|term| Position { term, index: last });
        }
        self.segments.insert(segment, entries);
    }

    /// Adds an entry. Older entries at its index and above become void.
    pub(crate) fn push(&mut self, segment: u64, offset: u32, entry: &Entry) {
        let Position { term, index } = entry.at;
        if self.last.is_some_and(|last| index <= last.index) {
            self.truncate(index);
        }
        // `is_empty` is only a precaution: if there is a last entry, `terms` has its term.
        if self.last().map(|last| last.term) != Some(term) || self.terms.is_empty() {
            self.terms.insert(index, term);
        }
        let entries = self.segments.entry(segment).or_default();
        if entries.count > 0 && index > entries.first + entries.count {
            // A snapshot that ends beyond the log was installed. It leaves a gap in this segment, and the
            // entries before the gap are never read. They are removed here, because the number of an entry in
            // its segment must be its distance from the first one.
            self.by_first.remove(&entries.first);
            entries.count = 0;
            entries.offsets = None;
        }
        if entries.count == 0 {
            entries.first = index;
            self.by_first.insert(index, segment);
        }
        entries.count += 1;
        entries.offsets.get_or_insert_default().push(offset);
        for op in entry.payload.ops() {
            if matches!(op, Op::Put { .. }) {
                entries.values += 1;
                entries.value_bytes += crate::format::record::op_bytes(op);
            }
        }
        self.last = Some(entry.at);
    }

    /// Removes the entries from `next` on.
    pub(crate) fn truncate(&mut self, next: u64) {
        // Segments that begin at or above `next` lose all entries. The segment before them keeps its entries
        // below `next`.
        let void_firsts: Vec<u64> = self.by_first.range(next..).map(|(first, _)| *first).collect();
        for first in void_firsts {
            if let Some(segment) = self.by_first.remove(&first) {
                self.keep_first(segment, 0);
            }
        }
        if let Some((first, segment)) = self.by_first.range(..next).next_back().map(|(f, s)| (*f, *s)) {
            self.keep_first(segment, next - first);
        }
        self.terms.split_off(&next);
        if self.last.is_some_and(|last| last.index >= next) {
            // The entry before `next` is now the last one, unless no segment has it.
            let index = next.checked_sub(1).filter(|index| self.by_first.range(..=index).next().is_some());
            self.last = index.and_then(|index| Some(Position { term: self.term_of(index)?, index }));
        }
    }

    /// Removes all entries of a segment except for the first `count`.
    fn keep_first(&mut self, segment: u64, count: u64) {
        if let Some(entries) = self.segments.get_mut(&segment) {
            entries.count = entries.count.min(count);
            if let Some(offsets) = &mut entries.offsets {
                offsets.truncate(count as usize);
            }
        }
    }

    /// Purges the entries up to and including `at`.
    pub(crate) fn purge(&mut self, at: Position) {
        if self.purged.is_some_and(|purged| purged.index >= at.index) {
            return;
        }
        self.purged = Some(at);
        if self.last.is_some_and(|last| last.index <= at.index) {
            self.last = None;
        }
        let newest = self.segments.keys().next_back().copied();
        // The newest segment stays: entries are still added to it, and its footer must have all of them.
        self.segments.retain(|segment, entries| {
            Some(*segment) == newest || (entries.count > 0 && entries.first + entries.count > at.index + 1)
        });
        self.by_first.retain(|_, segment| self.segments.contains_key(segment));
        self.forget_terms(at);
    }

    /// Removes the terms of entries that are not in the log any more. The last purged entry keeps its term.
    fn forget_terms(&mut self, floor: Position) {
        let oldest = self.by_first.keys().next().copied().unwrap_or(floor.index).min(floor.index);
        if let Some(first) = self.terms.range(..=oldest).next_back().map(|(first, _)| *first) {
            self.terms = self.terms.split_off(&first);
        }
        if self.term_of(floor.index) != Some(floor.term) {
            self.terms.insert(floor.index, floor.term);
            // The term now begins at the floor. The entry after the floor may still be recorded as the
            // beginning of this term, because recovery adds entries before it sets the floor.
            if self.terms.get(&(floor.index + 1)) == Some(&floor.term) {
                self.terms.remove(&(floor.index + 1));
            }
        }
    }

    /// Returns the newest entry up to which the log can be purged. It is the last entry of the newest
    /// complete segment that ends at or below `index_max`, and that has at least `keep_bytes` bytes of
    /// segments after it. `None` if that entry is purged already.
    ///
    /// `open` is the segment that is being written. `bytes_of` returns the length of a segment.
    pub(crate) fn purge_boundary(
        &self,
        open: u64,
        index_max: u64,
        keep_bytes: u64,
        bytes_of: impl Fn(u64) -> u64,
    ) -> Option<Position> {
        let mut bytes_after = 0u64;
        let (newest_first, _) = self.by_first.iter().rev().find(|(_, segment)| {
            let is_enough_after = bytes_after >= keep_bytes;
            bytes_after += bytes_of(**segment);
            is_enough_after
        })?;
        // Seeks, because the log for a member that is away for days has thousands of segments after `index_max`.
        for (first, segment) in self.by_first.range(..=index_max.min(*newest_first)).rev() {
            let count = self.segments.get(segment).map_or(0, |entries| entries.count);
            let last = (first + count).saturating_sub(1);
            if self.purged.is_some_and(|purged| last <= purged.index) {
                return None;
            }
            if *segment != open && count > 0 && last <= index_max {
                return Some(Position { term: self.term_of(last)?, index: last });
            }
        }
        None
    }

    /// Returns the location of an entry; `None` if the log does not hold it, or has purged it.
    pub(crate) fn locate(&self, index: u64) -> Option<EntryLocation> {
        if index >= self.next_index() || self.purged.is_some_and(|purged| index <= purged.index) {
            return None;
        }
        let (first, segment) = self.by_first.range(..=index).next_back()?;
        let number = index - first;
        let entries = self.segments.get(segment).filter(|entries| number < entries.count)?;
        Some(match &entries.offsets {
            Some(offsets) => EntryLocation::At(*segment, *offsets.get(number as usize)?),
            None => EntryLocation::InSealed(*segment, number as u32),
        })
    }

    /// Returns the term of an entry, without reading the entry.
    pub(crate) fn term_of(&self, index: u64) -> Option<u64> {
        self.terms.range(..=index).next_back().map(|(_, term)| *term)
    }

    /// Returns the position of entry `first`, then that of the first entry of each later term up to entry
    /// `last`. Reads no file.
    pub(crate) fn term_starts(&self, first: u64, last: u64) -> Vec<Position> {
        let mut starts: Vec<Position> =
            self.term_of(first).map(|term| Position { term, index: first }).into_iter().collect();
        let within = self.terms.range((Bound::Excluded(first), Bound::Included(last.max(first))));
        starts.extend(within.map(|(index, term)| Position { term: *term, index: *index }));
        starts
    }

    /// Returns the summary of a segment, which the manifest stores when the segment is complete. The caller
    /// sets `end`, and `cut` (true if recovery ended the segment), because the index does not know them.
    pub(crate) fn summary(&self, segment: u64) -> SegmentSummary {
        let Some(entries) = self.segments.get(&segment) else { return SegmentSummary::default() };
        let range = (entries.count > 0).then(|| (entries.first, entries.first + entries.count - 1));
        SegmentSummary {
            first_index: range.map(|(first, _)| first),
            last_index: range.map(|(_, last)| last),
            terms: range.map(|(first, last)| self.term_starts(first, last)).unwrap_or_default(),
            values: entries.values,
            value_bytes: entries.value_bytes,
            ..Default::default()
        }
    }

    /// Returns the entry offsets of a segment; empty if they are not in memory.
    pub(crate) fn offsets(&self, segment: u64) -> &[u32] {
        self.segments.get(&segment).and_then(|entries| entries.offsets.as_deref()).unwrap_or_default()
    }

    /// Removes the entry offsets of a segment from memory. They are in its footer, or can be found by a scan.
    pub(crate) fn drop_offsets(&mut self, segment: u64) {
        if let Some(entries) = self.segments.get_mut(&segment)
            && !planted_bug::is("offsets of sealed segments kept")
        {
            entries.offsets = None;
        }
    }
}

/// An entry and its location.
#[derive(Debug)]
pub(crate) struct CachedEntry {
    pub entry: Entry,
    pub segment: u64,
    /// Offset of the entry's record in the segment.
    pub offset: u32,
    /// Length of the entry's record in bytes.
    pub bytes: u32,
}

impl CachedEntry {
    /// Returns each operation with its offset in the segment.
    fn op_offsets(&self) -> impl Iterator<Item = (u32, &Op)> {
        let mut at = self.offset + crate::format::RECORD_HEADER_BYTES;
        self.entry.payload.ops().iter().map(move |op| {
            let offset = at;
            at += op_bytes(op) as u32;
            (offset, op)
        })
    }

    /// Returns the entry in the form in which it is applied: with pointers instead of values of
    /// `separate_bytes_min` bytes and more.
    pub(crate) fn with_pointers(&self, separate_bytes_min: u64) -> Entry {
        let Payload::Ops(_) = self.entry.payload else { return self.entry.clone() };
        let ops = self
            .op_offsets()
            .map(|(offset, op)| separate_value(op, self.segment, offset, separate_bytes_min));
        Entry { at: self.entry.at, time: self.entry.time, payload: Payload::Ops(ops.collect()) }
    }

    /// Returns the operation that the pointer names, and its sequence number.
    fn op_at(&self, pointer: Pointer) -> Option<(u64, &Op)> {
        for (seq, (offset, op)) in with_seqs(self.entry.at.index, self.op_offsets()) {
            if offset == pointer.offset {
                return (op_bytes(op) == u64::from(pointer.length)).then_some((seq, op));
            }
        }
        None
    }
}

/// An appended entry in the form in which it is applied: with pointers instead of large values.
#[derive(Debug)]
pub struct Appended {
    cached: Arc<CachedEntry>,
    /// The entry with pointers; `None` if it has no large values.
    with_pointers: Option<Entry>,
}

impl Appended {
    pub(crate) fn new(cached: Arc<CachedEntry>, separate_bytes_min: u64) -> Self {
        let ops = cached.entry.payload.ops();
        let with_pointers = ops
            .iter()
            .any(|op| is_large(op, separate_bytes_min))
            .then(|| cached.with_pointers(separate_bytes_min));
        Self { cached, with_pointers }
    }
}

impl std::ops::Deref for Appended {
    type Target = Entry;

    fn deref(&self) -> &Entry {
        self.with_pointers.as_ref().unwrap_or(&self.cached.entry)
    }
}

/// Length from which one entry may exceed the limit of a [`TailCache`], in bytes. A part of a long value is shorter.
const LONG_ENTRY_BYTES: usize = 5 << 20;

/// Newest entries of the log. Invariant: they are consecutive. The last one is the last entry of the log,
/// unless it was purged.
#[derive(Debug)]
pub(crate) struct TailCache {
    entries: VecDeque<Arc<CachedEntry>>,
    bytes: usize,
    bytes_max: usize,
    /// Index below which the owner of the log needs no entry in memory.
    unneeded_next: u64,
    /// Position of each [`TailHold`](crate::TailHold).
    holds: Vec<u64>,
}

impl TailCache {
    pub(crate) fn new(bytes_max: usize) -> Self {
        Self { entries: VecDeque::new(), bytes: 0, bytes_max, unneeded_next: 0, holds: Vec::new() }
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn push(&mut self, cached: Arc<CachedEntry>) {
        if self.entries.back().is_some_and(|back| back.entry.at.index + 1 != cached.entry.at.index) {
            // A snapshot that ends beyond the log was installed: all entries in the cache are purged.
            self.entries.clear();
            self.bytes = 0;
        }
        self.bytes += cached.bytes as usize;
        self.entries.push_back(cached);
    }

    /// Removes the oldest entries below `durable_next` until the cache is within its limit.
    pub(crate) fn shrink(&mut self, durable_next: u64) {
        while self.bytes > self.bytes_max {
            match self.entries.front() {
                Some(front) if front.entry.at.index < durable_next && !self.spares(front, durable_next) => {
                    self.pop_front()
                }
                _ => return,
            }
        }
    }

    /// Returns true if the oldest entry is long and still needed, and the other durable ones are within the limit. Reading it
    /// again would take as much memory, and longer than its write.
    fn spares(&self, oldest: &CachedEntry, durable_next: u64) -> bool {
        let bytes = oldest.bytes as usize;
        if bytes < LONG_ENTRY_BYTES || oldest.entry.at.index < self.unneeded_next {
            return false;
        }
        let not_durable =
            self.entries.iter().rev().take_while(|cached| cached.entry.at.index >= durable_next);
        self.bytes - bytes - not_durable.map(|cached| cached.bytes as usize).sum::<usize>() <= self.bytes_max
    }

    /// Removes the entries below `next` once they are durable, and no reader holds them.
    pub(crate) fn uncache(&mut self, next: u64, durable_next: u64) {
        self.unneeded_next = self.unneeded_next.max(next);
        self.remove_unneeded(durable_next);
        self.shrink(durable_next);
    }

    pub(crate) fn hold(&mut self, next: u64) {
        self.holds.push(next);
    }

    pub(crate) fn release(&mut self, next: u64, durable_next: u64) {
        if let Some(at) = self.holds.iter().position(|held| *held == next) {
            self.holds.swap_remove(at);
        }
        self.remove_unneeded(durable_next);
    }

    fn remove_unneeded(&mut self, durable_next: u64) {
        let next = self.holds.iter().copied().fold(self.unneeded_next.min(durable_next), u64::min);
        while self.entries.front().is_some_and(|front| front.entry.at.index < next) {
            self.pop_front();
        }
    }

    fn pop_front(&mut self) {
        if let Some(removed) = self.entries.pop_front() {
            self.bytes -= removed.bytes as usize;
        }
    }

    /// Removes the entries from `next` on.
    pub(crate) fn truncate(&mut self, next: u64) {
        while self.entries.back().is_some_and(|back| back.entry.at.index >= next) {
            if let Some(removed) = self.entries.pop_back() {
                self.bytes -= removed.bytes as usize;
            }
        }
    }

    pub(crate) fn get(&self, index: u64) -> Option<&Arc<CachedEntry>> {
        let first = self.entries.front()?.entry.at.index;
        self.entries.get(usize::try_from(index.checked_sub(first)?).ok()?)
    }

    /// Returns the operation that the pointer names, and its sequence number. Binary search works, because
    /// later entries have higher locations.
    pub(crate) fn find(&self, pointer: Pointer) -> Option<(u64, Op)> {
        let target = (pointer.segment, pointer.offset);
        let after = self.entries.partition_point(|cached| (cached.segment, cached.offset) <= target);
        let (seq, op) = self.entries.get(after.checked_sub(1)?)?.op_at(pointer)?;
        Some((seq, op.clone()))
    }
}

#[cfg(test)]
mod tests;
