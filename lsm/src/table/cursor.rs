//! Cursors over one table, and over all tables of a level.
//!
//! A cursor that moves forward needs consecutive blocks of the file. It reads them ahead, because one read of
//! many blocks takes little longer than a read of one block.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

use super::block::{BlockCursor, MalformedBlock};
use super::cache::CacheUse;
use super::format::BlockHandle;
use super::index::BlockLocation;
use super::reader::TableReader;
use crate::cursor::{BidirectionalCursor, Cursor};
use crate::error::TableError;
use crate::extras::{NO_EXTRAS, VersionExtras};
use crate::key::{InternalValue, Seq, compare};

/// Cursor over the versions of a table. Keeps the table open. Its memory is one block and the read-ahead
/// buffer.
#[derive(Debug)]
pub struct TableCursor {
    table: Arc<TableReader>,
    cache: CacheUse,
    /// Current block, and a cursor at the current version in it; `None` without a position.
    at: Option<(BlockLocation, BlockCursor)>,
    ahead: Ahead,
}

impl TableReader {
    /// Returns a cursor for bulk reads: it adds no blocks to the cache.
    #[must_use]
    pub fn cursor(self: &Arc<Self>) -> TableCursor {
        TableCursor::new(self.clone(), CacheUse::Peek)
    }

    /// Returns a cursor with this use of the cache.
    #[must_use]
    pub fn cursor_with(self: &Arc<Self>, cache: CacheUse) -> TableCursor {
        TableCursor::new(self.clone(), cache)
    }
}

impl TableCursor {
    pub(super) fn new(table: Arc<TableReader>, cache: CacheUse) -> Self {
        Self { table, cache, at: None, ahead: Ahead::default() }
    }

    /// Returns the location of the current block.
    pub(super) fn place(&self) -> Option<&BlockLocation> {
        self.at.as_ref().map(|(place, _)| place)
    }

    /// Returns the table of the cursor.
    pub(super) fn table(&self) -> &TableReader {
        &self.table
    }

    fn current(&self) -> Option<&BlockCursor> {
        self.at.as_ref().map(|(_, cursor)| cursor)
    }

    /// Moves within the current block. Most steps of a scan do only this.
    fn step(
        &mut self,
        by: impl FnOnce(&mut BlockCursor) -> Result<(), MalformedBlock>,
    ) -> Result<(), TableError> {
        let Some((place, cursor)) = &mut self.at else { return Ok(()) };
        let Err(error) = by(cursor) else { return Ok(()) };
        let error = self.table.malformed(place, error);
        self.at = None;
        Err(error)
    }

    /// Returns a cursor over a block; `None` if the block does not exist.
    fn load(&mut self, place: &BlockLocation) -> Result<Option<BlockCursor>, TableError> {
        let (table, ahead) = (&self.table, &mut self.ahead);
        table.block_cursor(place, self.cache, |at| ahead.read_block(table, at))
    }

    /// Moves to the first version of the block at `place`. `from` is the previous position, if there was one:
    /// the new version must come after it. `place` is `None` after the last block; then `from` must have the
    /// largest key of the table.
    fn enter(
        &mut self,
        place: Option<BlockLocation>,
        from: Option<(BlockLocation, BlockCursor)>,
    ) -> Result<(), TableError> {
        let loaded = self.load_if_any(place, TableReader::after)?;
        let table = &self.table;
        let Some((place, mut next)) = loaded else {
            let why = "the last key differs from the largest key in the properties";
            return match from {
                Some((at, last)) if *last.key() != *table.properties().largest && !table.skips_damage() => {
                    Err(table.damaged(&at, why))
                }
                _ => Ok(()),
            };
        };
        next.seek_first().map_err(|error| table.malformed(&place, error))?;
        if from.is_some_and(|(_, last)| compare(version(&last), version(&next)).is_ge()) {
            return Err(table.damaged(&place, "block is out of order"));
        }
        self.at = Some((place, next));
        Ok(())
    }

    /// Moves to the last version of the block at `place`. `from` is the previous position, if there was one:
    /// the new version must come before it. `place` is `None` before the first block; then `from` must have
    /// the smallest key of the table.
    fn enter_back(
        &mut self,
        place: Option<BlockLocation>,
        from: Option<(BlockLocation, BlockCursor)>,
    ) -> Result<(), TableError> {
        let loaded = self.load_if_any(place, TableReader::before)?;
        let table = &self.table;
        let Some((place, mut next)) = loaded else {
            let why = "the first key differs from the smallest key in the properties";
            return match from {
                Some((at, first))
                    if *first.key() != *table.properties().smallest && !table.skips_damage() =>
                {
                    Err(table.damaged(&at, why))
                }
                _ => Ok(()),
            };
        };
        next.seek_last().map_err(|error| table.malformed(&place, error))?;
        if from.is_some_and(|(_, first)| compare(version(&next), version(&first)).is_ge()) {
            return Err(table.damaged(&place, "block is out of order"));
        }
        self.at = Some((place, next));
        Ok(())
    }

    /// Loads the block at `place`. If it is damaged, and the table skips damage, goes on with its `neighbour`.
    fn load_if_any(
        &mut self,
        mut place: Option<BlockLocation>,
        neighbour: Neighbour,
    ) -> Result<Option<(BlockLocation, BlockCursor)>, TableError> {
        while let Some(at) = place {
            match self.load(&at) {
                Ok(loaded) => return Ok(loaded.map(|cursor| (at, cursor))),
                Err(error) => self.table.skip_block(&at, error)?,
            }
            place = neighbour(&self.table, &at, self.cache)?;
        }
        Ok(None)
    }
}

/// Returns the next or the previous block.
type Neighbour = fn(&TableReader, &BlockLocation, CacheUse) -> Result<Option<BlockLocation>, TableError>;

fn version(cursor: &BlockCursor) -> (&[u8], Seq) {
    (cursor.key(), cursor.seq())
}

impl Cursor for TableCursor {
    fn seek_first(&mut self) -> Result<(), TableError> {
        self.at = None;
        self.enter(self.table.first(self.cache)?, None)
    }

    fn seek(&mut self, key: &[u8], seq: Seq) -> Result<(), TableError> {
        self.at = None;
        let place = self.table.find(key, seq, self.cache)?;
        let Some((place, mut cursor)) = self.load_if_any(place, TableReader::after)? else { return Ok(()) };
        cursor.seek(key, seq).map_err(|error| self.table.malformed(&place, error))?;
        if !cursor.valid() {
            // `(key, seq)` is between the last version of this block and the separator of the block. So the
            // next version is the first one of the next block.
            return self.enter(self.table.after(&place, self.cache)?, None);
        }
        self.at = Some((place, cursor));
        Ok(())
    }

    fn next(&mut self) -> Result<(), TableError> {
        if self.current().is_some_and(|cursor| !cursor.is_last()) {
            return self.step(BlockCursor::next);
        }
        let Some((place, cursor)) = self.at.take() else { return Ok(()) };
        self.enter(self.table.after(&place, self.cache)?, Some((place, cursor)))
    }

    fn valid(&self) -> bool {
        self.current().is_some()
    }

    fn key(&self) -> &[u8] {
        self.current().map_or(&[], BlockCursor::key)
    }

    fn seq(&self) -> Seq {
        self.current().map_or(0, BlockCursor::seq)
    }

    fn slot(&self) -> InternalValue {
        self.current().map_or(InternalValue::Tombstone, BlockCursor::slot)
    }

    fn extras(&self) -> &VersionExtras {
        self.current().map_or(&NO_EXTRAS, BlockCursor::extras)
    }
}

impl BidirectionalCursor for TableCursor {
    fn seek_last(&mut self) -> Result<(), TableError> {
        self.at = None;
        self.enter_back(self.table.last(self.cache)?, None)
    }

    fn seek_before(&mut self, key: &[u8], seq: Seq) -> Result<(), TableError> {
        self.at = None;
        let Some(place) = self.table.find(key, seq, self.cache)? else { return self.seek_last() };
        let Some((place, mut cursor)) = self.load_if_any(Some(place), TableReader::before)? else {
            return Ok(());
        };
        cursor.seek_before(key, seq).map_err(|error| self.table.malformed(&place, error))?;
        if !cursor.valid() {
            return self.enter_back(self.table.before(&place, self.cache)?, None);
        }
        self.at = Some((place, cursor));
        Ok(())
    }

    fn prev(&mut self) -> Result<(), TableError> {
        if self.current().is_some_and(|cursor| !cursor.is_first()) {
            return self.step(BlockCursor::prev);
        }
        let Some((place, cursor)) = self.at.take() else { return Ok(()) };
        self.enter_back(self.table.before(&place, self.cache)?, Some((place, cursor)))
    }
}

/// Cursor over the tables of a level, which do not overlap. Only the tables that it reaches are read.
#[derive(Debug)]
pub struct LevelCursor {
    tables: Vec<Arc<TableReader>>,
    cache: CacheUse,
    /// Index in `tables` of the table that `cursor` reads.
    at: usize,
    cursor: Option<TableCursor>,
}

impl LevelCursor {
    /// Creates a cursor for bulk reads: it adds no blocks to the cache. The tables must be ordered by key.
    #[must_use]
    pub fn new(tables: Vec<Arc<TableReader>>) -> Self {
        Self::with(tables, CacheUse::Peek)
    }

    /// Creates a cursor with this use of the cache. The tables must be ordered by key.
    #[must_use]
    pub fn with(tables: Vec<Arc<TableReader>>, cache: CacheUse) -> Self {
        Self { tables, cache, at: 0, cursor: None }
    }

    /// Moves within the current table. Returns true if the cursor has left the table.
    fn step(
        &mut self,
        by: impl FnOnce(&mut TableCursor) -> Result<(), TableError>,
    ) -> Result<bool, TableError> {
        let Some(cursor) = &mut self.cursor else { return Ok(false) };
        let stepped = by(cursor);
        let is_valid = cursor.valid();
        if stepped.is_err() {
            self.cursor = None;
        }
        stepped.map(|()| !is_valid)
    }

    /// Moves to the first version of a table. It must come after the last version of the previous table.
    fn enter(&mut self, at: usize) -> Result<(), TableError> {
        self.cursor = None;
        self.at = at;
        let Some(table) = self.tables.get(at) else { return Ok(()) };
        let mut cursor = table.cursor_with(self.cache);
        cursor.seek_first()?;
        if table.skips_damage() && !cursor.valid() {
            return self.enter(at + 1);
        }
        let before = at.checked_sub(1).and_then(|before| self.tables.get(before));
        if before.is_some_and(|before| *before.properties().largest >= *cursor.key()) {
            return Err(TableError::corruption(table.path(), 0, "keys overlap those of the previous table"));
        }
        self.cursor = Some(cursor);
        Ok(())
    }
}

impl Cursor for LevelCursor {
    fn seek_first(&mut self) -> Result<(), TableError> {
        self.enter(0)
    }

    fn seek(&mut self, key: &[u8], seq: Seq) -> Result<(), TableError> {
        self.cursor = None;
        let at = self.tables.partition_point(|table| *table.properties().largest < *key);
        let Some(table) = self.tables.get(at) else { return Ok(()) };
        let mut cursor = table.cursor_with(self.cache);
        cursor.seek(key, seq)?;
        if !cursor.valid() {
            return self.enter(at + 1);
        }
        self.at = at;
        self.cursor = Some(cursor);
        Ok(())
    }

    fn next(&mut self) -> Result<(), TableError> {
        if self.step(TableCursor::next)? { self.enter(self.at + 1) } else { Ok(()) }
    }

    fn valid(&self) -> bool {
        self.cursor.as_ref().is_some_and(TableCursor::valid)
    }

    fn key(&self) -> &[u8] {
        self.cursor.as_ref().map_or(&[], TableCursor::key)
    }

    fn seq(&self) -> Seq {
        self.cursor.as_ref().map_or(0, TableCursor::seq)
    }

    fn slot(&self) -> InternalValue {
        self.cursor.as_ref().map_or(InternalValue::Tombstone, TableCursor::slot)
    }

    fn extras(&self) -> &VersionExtras {
        self.cursor.as_ref().map_or(&NO_EXTRAS, TableCursor::extras)
    }
}

impl LevelCursor {
    /// Moves to the last version of a table. It must come before the first version of the next table.
    fn enter_back(&mut self, at: Option<usize>) -> Result<(), TableError> {
        self.cursor = None;
        let Some((at, table)) = at.and_then(|at| Some((at, self.tables.get(at)?))) else { return Ok(()) };
        self.at = at;
        let mut cursor = table.cursor_with(self.cache);
        cursor.seek_last()?;
        if table.skips_damage() && !cursor.valid() {
            return self.enter_back(at.checked_sub(1));
        }
        let next = self.tables.get(at + 1);
        if next.is_some_and(|next| *next.properties().smallest <= *cursor.key()) {
            return Err(TableError::corruption(table.path(), 0, "keys overlap those of the next table"));
        }
        self.cursor = Some(cursor);
        Ok(())
    }
}

impl BidirectionalCursor for LevelCursor {
    fn seek_last(&mut self) -> Result<(), TableError> {
        self.enter_back(self.tables.len().checked_sub(1))
    }

    fn seek_before(&mut self, key: &[u8], seq: Seq) -> Result<(), TableError> {
        self.cursor = None;
        let at = self.tables.partition_point(|table| *table.properties().largest < *key);
        let Some(table) = self.tables.get(at) else { return self.seek_last() };
        let mut cursor = table.cursor_with(self.cache);
        cursor.seek_before(key, seq)?;
        if !cursor.valid() {
            return self.enter_back(at.checked_sub(1));
        }
        self.at = at;
        self.cursor = Some(cursor);
        Ok(())
    }

    fn prev(&mut self) -> Result<(), TableError> {
        if self.step(TableCursor::prev)? { self.enter_back(self.at.checked_sub(1)) } else { Ok(()) }
    }
}

/// Length in bytes of the first read-ahead, which happens at the second block of a scan. Each further one is
/// twice as long. So a short scan reads little more than it needs.
const FIRST_BYTES: usize = 8 << 10;
/// Longest read-ahead in bytes, which limits the memory of a cursor. A longer block is read alone.
const BYTES_MAX: usize = 64 << 10;

/// Bytes that a cursor has read ahead from its table.
#[derive(Debug, Default)]
pub(super) struct Ahead {
    /// Offset of `bytes` in the file.
    at: u64,
    /// Stored blocks. The last one may be incomplete.
    bytes: Vec<u8>,
    /// Offset in the file at which the last requested block ends.
    end: Option<u64>,
    /// Length of the next read-ahead. It happens only if the next requested block begins at `end`.
    next_bytes: usize,
}

impl Ahead {
    /// Reads, checks and decompresses a data block. All calls must be for the same table.
    pub(super) fn read_block(&mut self, table: &TableReader, at: BlockHandle) -> Result<Bytes, TableError> {
        if self.range_of(at).is_none() {
            self.fetch(table, at);
        }
        self.end = at.end();
        match self.range_of(at).and_then(|range| self.bytes.get(range)) {
            Some(stored) => table.decode_data_block(Bytes::copy_from_slice(stored), at),
            None => table.read_data_block(at),
        }
    }

    /// Reads this block and the following ones, if the cursor is likely to need them. An error is ignored:
    /// the unreadable sector may belong to a block that is never needed. `read_block` then reads the
    /// requested block alone.
    fn fetch(&mut self, table: &TableReader, from: BlockHandle) {
        let ahead_bytes = self.plan(from, table.data_bytes());
        self.bytes.resize(ahead_bytes, 0);
        self.at = from.offset;
        if ahead_bytes > 0 && table.read_ahead(from.offset, &mut self.bytes).is_err() {
            self.bytes.clear();
        }
    }

    /// Returns the range of a block in `bytes`; `None` if it is not completely there.
    fn range_of(&self, block: BlockHandle) -> Option<Range<usize>> {
        let begin = usize::try_from(block.offset.checked_sub(self.at)?).ok()?;
        let end = begin.checked_add(block.len as usize)?;
        (end <= self.bytes.len()).then_some(begin..end)
    }

    /// Returns the number of bytes to read ahead from the start of this block; 0 if the block is to be read
    /// alone. `data_end` is the end of the data blocks in the file.
    fn plan(&mut self, block: BlockHandle, data_end: u64) -> usize {
        if self.end != Some(block.offset) {
            self.next_bytes = FIRST_BYTES;
            return 0;
        }
        let available = usize::try_from(data_end.saturating_sub(block.offset)).unwrap_or(usize::MAX);
        let bytes = self.next_bytes.min(available);
        self.next_bytes = (self.next_bytes * 2).min(BYTES_MAX);
        if bytes > block.len as usize { bytes } else { 0 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn block(offset: u64, len: u32) -> BlockHandle {
        BlockHandle { offset, len }
    }

    /// Guards against read-ahead for a scan of one block or after a jump, and beyond the data blocks.
    #[test]
    fn read_ahead_grows_and_runs_only_forward() {
        let mut ahead = Ahead::default();
        // Returns the length of the read-ahead in KiB.
        let mut plan = |at: BlockHandle, data_end| {
            let bytes = ahead.plan(at, data_end);
            ahead.end = at.end();
            bytes >> 10
        };
        let far_end = 1 << 40;
        let lengths: Vec<_> = (0..7).map(|n| plan(block(4096 * n, 4096), far_end)).collect();
        assert_eq!(lengths, [0, 8, 16, 32, 64, 64, 64]);
        assert_eq!(plan(block(0, 4096), far_end), 0, "no read-ahead after a jump");
        assert_eq!(plan(block(4096, 4096), far_end), 8);
        assert_eq!(plan(block(8192, 4096), 8192 + 5 * 1024), 5, "up to the end of the data blocks");
        assert_eq!(plan(block(12288, 100 << 10), far_end), 0, "a long block is read alone");
    }

    #[test]
    fn a_block_that_was_read_only_in_part_is_not_used() {
        let ahead = Ahead { at: 100, bytes: vec![0; 50], ..Ahead::default() };
        assert_eq!(ahead.range_of(block(100, 50)), Some(0..50));
        assert_eq!(ahead.range_of(block(140, 10)), Some(40..50));
        for at in [block(99, 10), block(140, 11), block(150, 1), block(u64::MAX, 1)] {
            assert_eq!(ahead.range_of(at), None);
        }
    }
}
