//! Reads damaged tables. Versions that cannot be read appear as a gap, and a damaged index is computed again.
//!
//! A compaction that finds damage merges the rest of the table. Its output has a gap in place of the lost
//! versions:
//! - A read of a key that may be lost reaches the gap and fails, as it did in the damaged table. It never
//!   returns "no such key" or an older version.
//! - After a new write of such a key, reads work again, because they find the newer version before the gap.
//! - The gap contains the filter of the damaged table. Keys that this filter excludes were never lost, so
//!   reads of them do not fail.
//!
//! Damage outside the data blocks loses no key. The checksum of a data block also covers its offset in the
//! file, so intact blocks can be found without the index. A new index is then computed in memory, and used
//! until a compaction rewrites the table.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use kv_manifest::{TableMeta, names};
use kv_vfs::{SharedFile, Vfs, is_bad_sector};

use super::block::{BlockCursor, MalformedBlock};
use super::cache::{CacheUse, TableCaches, TableFile};
use super::filter::{Filter, containing_every_key};
use super::format::{BlockHandle, FOOTER_BYTES, Footer, IndexLevels, TableIdentity};
use super::index::{BlockLocation, Index, IndexBuilder, Partition, TopEntry};
use super::properties::{Properties, PropertiesBuilder, RefsBuilder, SegmentOffsets};
use super::reader::{BlockIndex, TableReader};
use super::salvage::{Piece, Pieces, read_despite_bad_sectors};
use super::search::NEWEST;
use crate::cursor::{Cursor, Gap, Position};
use crate::error::TableError;
use crate::extras::{NO_EXTRAS, VersionExtras};
use crate::key::{InternalValue, MAX_KEY, Seq, ValuePointer, compare};
use crate::parts::pointers_of;

/// Returns the position directly after `(key, seq)`, for keys of at most [`MAX_KEY`] bytes; `None` if there
/// is none.
pub(crate) fn next_position(key: &[u8], seq: Seq) -> Option<Position> {
    if let Some(older) = seq.checked_sub(1) {
        return Some((key.to_vec(), older));
    }
    let mut next = key.to_vec();
    if next.len() < MAX_KEY {
        next.push(0);
        return Some((next, NEWEST));
    }
    // The key already has the maximum length. So increment the last byte that is below 0xff, and drop the
    // bytes after it.
    while let Some(last) = next.pop() {
        if let Some(larger) = last.checked_add(1) {
            next.push(larger);
            return Some((next, NEWEST));
        }
    }
    None
}

/// Cursor over a table that may be damaged. At damage it returns a [gap](Cursor::gap), and continues after
/// it.
///
/// Invariant: the cursor returns each version of the table, or a gap that covers it.
#[derive(Debug)]
pub struct GapCursor {
    table: Arc<TableReader>,
    at: At,
}

/// Position of a [`GapCursor`].
#[derive(Debug)]
enum At {
    Nowhere,
    Version(BlockLocation, BlockCursor),
    /// Start of the gap, the gap, and the next block after the gap, as numbers of partition and block.
    Gap(Position, Gap, (usize, usize)),
}

impl GapCursor {
    /// Creates a cursor without a position.
    #[must_use]
    pub fn new(table: Arc<TableReader>) -> Self {
        Self { table, at: At::Nowhere }
    }

    /// Moves to the first version of a block, given by the numbers of partition and block. All its versions
    /// must be at or after `from`. If the block is damaged, moves to a gap that begins at `from`.
    fn enter(&mut self, (mut number, mut block): (usize, usize), from: Position) -> Result<(), TableError> {
        self.at = At::Nowhere;
        loop {
            let partition = match self.table.partition(number, CacheUse::Bypass) {
                Ok(Some(partition)) => partition,
                Ok(None) => return Ok(()),
                Err(error) => {
                    let end = self.table.partition_end(number);
                    // The filter of the partition could not be loaded, so any key may be missing.
                    let (next_block, any_key) = ((number + 1, 0), None);
                    return self.enter_gap(error, from, end, next_block, any_key);
                }
            };
            if block >= partition.index.len() {
                (number, block) = (number + 1, 0);
                continue;
            }
            let place = BlockLocation { partition, number, block };
            let entered = self.open(&place, &from);
            return match entered {
                Ok(cursor) => {
                    self.at = At::Version(place, cursor);
                    Ok(())
                }
                Err(error) => self.enter_gap_in_block(error, from, &place),
            };
        }
    }

    fn open(&self, place: &BlockLocation, from: &Position) -> Result<BlockCursor, TableError> {
        let table = &self.table;
        let opened = table.block_cursor(place, CacheUse::Bypass, |at| table.read_data_block(at))?;
        let Some(mut cursor) = opened else { return Err(table.damaged(place, "there is no such block")) };
        cursor.seek_first().map_err(|error| table.malformed(place, error))?;
        if !cursor.valid() || compare((cursor.key(), cursor.seq()), (&from.0, from.1)).is_lt() {
            return Err(table.damaged(place, "block is out of order"));
        }
        Ok(cursor)
    }

    /// Moves to a gap that covers the block from position `from` to its end.
    fn enter_gap_in_block(
        &mut self,
        error: TableError,
        from: Position,
        place: &BlockLocation,
    ) -> Result<(), TableError> {
        let end = place.partition.index.separator(place.block).map(|(key, seq)| (key.to_vec(), seq));
        // If the block is a gap of an earlier compaction, that gap says which keys may be missing. Otherwise
        // the filter of the partition does.
        let keys = self.table.missing_keys(place).unwrap_or_else(|| Some(place.partition.filter.clone()));
        self.enter_gap(error, from, end, (place.number, place.block + 1), keys)
    }

    /// Moves to a gap from `from` to `until`. `next_block` has the numbers of partition and block after the
    /// gap. Returns `error` instead if it is not damage, because a failed read may succeed later, or if the
    /// table has no `until`.
    fn enter_gap(
        &mut self,
        error: TableError,
        from: Position,
        until: Option<Position>,
        next_block: (usize, usize),
        keys: Option<Filter>,
    ) -> Result<(), TableError> {
        let Some(until) = until.filter(|_| error.is_damage()) else { return Err(error) };
        tracing::debug!(%error, "versions are missing");
        let properties = self.table.properties();
        let gap = Gap { until, oldest: properties.seq_min, newest: properties.seq_max, keys };
        self.at = At::Gap(from, gap, next_block);
        Ok(())
    }

    fn step(&mut self, place: BlockLocation, mut cursor: BlockCursor) -> Result<(), TableError> {
        let Some(from) = next_position(cursor.key(), cursor.seq()) else { return Ok(()) };
        if cursor.is_last() {
            return self.enter((place.number, place.block + 1), from);
        }
        let stepped: Result<(), MalformedBlock> = cursor.next();
        match stepped {
            Ok(()) => {
                self.at = At::Version(place, cursor);
                Ok(())
            }
            Err(error) => self.enter_gap_in_block(self.table.malformed(&place, error), from, &place),
        }
    }
}

impl Cursor for GapCursor {
    fn seek_first(&mut self) -> Result<(), TableError> {
        let smallest = self.table.properties().smallest.clone();
        self.enter((0, 0), (smallest, NEWEST))
    }

    fn seek(&mut self, key: &[u8], seq: Seq) -> Result<(), TableError> {
        // Reads all earlier versions. Merges of damaged tables read whole tables, and need no faster seek.
        self.seek_first()?;
        let is_before = |cursor: &Self| match &cursor.at {
            At::Gap(_, gap, _) => compare((&gap.until.0, gap.until.1), (key, seq)).is_lt(),
            _ => compare((cursor.key(), cursor.seq()), (key, seq)).is_lt(),
        };
        while self.valid() && is_before(self) {
            self.next()?;
        }
        if let At::Gap(from, ..) = &mut self.at
            && compare((&from.0, from.1), (key, seq)).is_lt()
        {
            *from = (key.to_vec(), seq);
        }
        Ok(())
    }

    fn next(&mut self) -> Result<(), TableError> {
        match std::mem::replace(&mut self.at, At::Nowhere) {
            At::Nowhere => Ok(()),
            At::Version(place, cursor) => self.step(place, cursor),
            At::Gap(start, gap, next_block) => match next_position(&gap.until.0, gap.until.1) {
                // An earlier block had versions beyond its separator. The cursor must not go back behind them.
                Some(from) if compare((&from.0, from.1), (&start.0, start.1)).is_lt() => {
                    self.enter(next_block, start)
                }
                Some(from) => self.enter(next_block, from),
                None => Ok(()),
            },
        }
    }

    fn valid(&self) -> bool {
        !matches!(self.at, At::Nowhere)
    }

    fn key(&self) -> &[u8] {
        match &self.at {
            At::Nowhere => &[],
            At::Version(_, cursor) => cursor.key(),
            At::Gap((key, _), ..) => key,
        }
    }

    fn seq(&self) -> Seq {
        match &self.at {
            At::Nowhere => 0,
            At::Version(_, cursor) => cursor.seq(),
            At::Gap((_, seq), ..) => *seq,
        }
    }

    fn slot(&self) -> InternalValue {
        match &self.at {
            At::Version(_, cursor) => cursor.slot(),
            At::Nowhere | At::Gap(..) => InternalValue::Tombstone,
        }
    }

    fn extras(&self) -> &VersionExtras {
        if let At::Version(_, cursor) = &self.at { cursor.extras() } else { &NO_EXTRAS }
    }

    fn gap(&self) -> Option<&Gap> {
        match &self.at {
            At::Gap(_, gap, _) => Some(gap),
            _ => None,
        }
    }
}

impl TableReader {
    /// Returns the pointers of the missing versions: those in the table's list of references that no readable
    /// version has. GC must keep their values, because a repair may need them. The result is empty if the
    /// list is damaged, too.
    ///
    /// # Errors
    /// A failed read.
    pub(crate) fn missing_refs(self: &Arc<Self>) -> Result<Vec<ValuePointer>, TableError> {
        let refs = match self.refs() {
            Err(error) if error.is_damage() => return Ok(Vec::new()),
            refs => refs?,
        };
        let mut readable = RefsBuilder::default();
        let mut cursor = GapCursor::new(self.clone());
        cursor.seek_first()?;
        while cursor.valid() {
            pointers_of(&cursor.slot(), cursor.parts()).for_each(|pointer| readable.add(&pointer));
            cursor.next()?;
        }
        let readable = readable.sorted();
        let mut missing = Vec::new();
        for listed in &refs {
            let found = readable.binary_search_by_key(&listed.segment, |found| found.segment).ok();
            let found = found.and_then(|at| readable.get(at));
            // Only the sum of the lengths is known, so the first pointer to each segment gets the whole sum.
            let mut bytes = listed.bytes.saturating_sub(found.map_or(0, |found| found.bytes));
            // Both lists ascend.
            let mut found = found.into_iter().flat_map(SegmentOffsets::offsets).peekable();
            for offset in listed.offsets() {
                while found.next_if(|found| *found < offset).is_some() {}
                if found.next_if_eq(&offset).is_none() {
                    let length = u32::try_from(std::mem::take(&mut bytes)).unwrap_or(u32::MAX);
                    missing.push(ValuePointer { segment: listed.segment, offset, length, value_bytes: 0 });
                }
            }
        }
        Ok(missing)
    }
}

/// First byte of the contents of a gap, if a filter of the missing keys follows. Without contents, any key may be
/// missing.
const FILTER: u8 = 1;
/// First byte of the contents, if the location of the gap with the filter follows: offset u64, length u32.
const SAME_AS: u8 = 2;

/// Returns the contents of a gap with this filter.
pub(super) fn encode_gap_filter(filter: &Filter) -> Vec<u8> {
    [vec![FILTER], filter.encode()].concat()
}

/// Returns the contents of a gap with the same filter as the gap at `block`.
pub(super) fn encode_gap_reference(block: BlockHandle) -> Vec<u8> {
    [&[SAME_AS][..], &block.offset.to_le_bytes(), &block.len.to_le_bytes()].concat()
}

impl TableReader {
    /// Returns the filter of the keys that may be missing in this gap, or `Some(None)` if any key may be
    /// missing. Returns `None` if the block is damaged, or is not a gap.
    pub(super) fn missing_keys(&self, place: &BlockLocation) -> Option<Option<Filter>> {
        let contents = self.read_missing(place.handle()?)?;
        let filter = match contents.split_first() {
            Some((&FILTER, _)) => Filter::parse(contents.slice(1..)),
            Some((&SAME_AS, rest)) => rest.split_first_chunk::<8>().and_then(|(offset, len)| {
                let len = u32::from_le_bytes(len.try_into().ok()?);
                let earlier_gap = BlockHandle { offset: u64::from_le_bytes(*offset), len };
                let contents = self.read_missing(earlier_gap)?;
                let has_filter = contents.first() == Some(&FILTER);
                has_filter.then(|| Filter::parse(contents.slice(1..))).flatten()
            }),
            _ => None,
        };
        Some(filter)
    }

    /// Returns true if versions of the key may be missing in this gap or damaged block. Returns false only
    /// for a gap whose filter excludes the key.
    pub(super) fn may_have_lost(&self, place: &BlockLocation, key: &[u8]) -> bool {
        let keys = self.missing_keys(place).flatten();
        keys.is_none_or(|keys| keys.may_contain(key))
    }
}

/// Index and properties of a part of a table, computed from its data blocks.
struct Rescued {
    partition: Partition,
    builder: PropertiesBuilder,
    /// Number of damaged ranges before, between and after the intact blocks.
    holes: u64,
    /// End of the data blocks in the file.
    end: u64,
}

/// Computes the index of a part of a table from its data blocks. `bytes` begins at offset `start` of the
/// file. `last` is a position at or after the last version of the part. Returns `None` if no block is intact.
fn rescue(bytes: Bytes, start: u64, table_id: u64, last: (&[u8], Seq)) -> Option<Rescued> {
    let mut builder = PropertiesBuilder::default();
    let mut holes = 0;
    // Damaged range directly before the current piece.
    let mut hole = None;
    // Last position (key, seq) and location of each block. A damaged range counts as a block: reads of it
    // fail.
    let mut blocks: Vec<(Vec<u8>, Seq, BlockHandle)> = Vec::new();
    let mut pieces = Pieces::new(bytes, start, table_id);
    for piece in pieces.by_ref() {
        let (handle, versions) = match piece {
            Piece::Block(handle, versions) => (handle, versions),
            Piece::Hole(handle) => {
                hole = Some(handle);
                holes += 1;
                continue;
            }
        };
        let ((first, ..), (end, ..)) = (versions.first()?, versions.last()?);
        if let Some(hole) = hole.take() {
            // The damaged range ends directly before the first version of the intact block.
            blocks.push((first.key.to_vec(), first.seq.saturating_add(1), hole));
        }
        blocks.push((end.key.to_vec(), end.seq, handle));
        for (version, value, extras) in &versions {
            builder.add(&version.key, version.seq, value, extras.parts.as_ref());
        }
    }
    // The end of a last damaged range is set below.
    blocks.extend(hole.map(|hole| (Vec::new(), 0, hole)));
    // The last block ends at `last`, as the rest of the table expects.
    if let Some((key, seq, _)) = blocks.last_mut() {
        (*key, *seq) = (last.0.to_vec(), last.1);
    }
    let mut index = IndexBuilder::default();
    for (key, seq, handle) in &blocks {
        index.add(key, *seq, *handle);
        index.end();
    }
    let end = pieces.end();
    let index = Index::parse(&index.finish(), start..end).ok()?;
    let filter = Filter::parse(containing_every_key().into())?;
    builder.end();
    (builder.properties.entries > 0).then_some(Rescued {
        partition: Partition { index, filter },
        builder,
        holes,
        end,
    })
}

impl TableReader {
    /// Opens a damaged table by its data blocks. `error` is the error of [`TableReader::open_cached`], and
    /// `meta` the table's description in the manifest.
    ///
    /// # Errors
    /// `error` if no data block is intact; a failed read.
    pub(crate) fn open_by_data(
        caches: &Arc<TableCaches>,
        vfs: &Arc<dyn Vfs>,
        dir: &Path,
        identity: &TableIdentity,
        meta: &TableMeta,
        error: TableError,
    ) -> Result<Arc<Self>, TableError> {
        let path = dir.join(names::table_name(identity.table_id));
        let file = SharedFile::new(&caches.files, vfs, identity.table_id, &path);
        let content = read_despite_bad_sectors(&*file.get()?, 0..meta.bytes)?;
        let footer =
            content.len().checked_sub(FOOTER_BYTES).and_then(|at| Footer::decode(content.get(at..)?).ok());
        let data_end =
            footer.map_or(content.len(), |footer| content.len().min(footer.filter.offset as usize));
        let data = content.slice(..data_end);
        let (data_start, last) = (0, (&*meta.largest, 0));
        let Some(rescued) = rescue(data, data_start, identity.table_id, last) else { return Err(error) };
        let Rescued { partition, mut builder, holes, end } = rescued;
        let blocks = partition.index.len() as u64;
        let properties = properties_in(
            meta,
            Properties { blocks, gaps: holes, ..std::mem::take(&mut builder.properties) },
        );
        let footer =
            Footer { has_gaps: holes > 0, has_parts: builder.has_parts, ..computed_footer(identity, end) };
        let block_index = BlockIndex::Whole(Arc::new(partition));
        let file = TableFile::Shared { file, caches: caches.clone() };
        let mut table = Self::new(vfs, path, file, meta.bytes, footer, properties, block_index);
        table.refs_found = Some(builder.refs.sorted());
        table.record_rescue(error);
        Ok(Arc::new(table))
    }

    /// Returns a table that stands for a lost file: each read between its smallest and its largest key fails with `why`.
    pub fn lost(
        vfs: &Arc<dyn Vfs>,
        dir: &Path,
        identity: &TableIdentity,
        meta: &TableMeta,
        why: String,
    ) -> Result<Arc<Self>, TableError> {
        let path = dir.join(names::table_name(identity.table_id));
        let only_block = BlockHandle { offset: 0, len: 1 };
        let mut index = IndexBuilder::default();
        index.add(&meta.largest, 0, only_block);
        index.end();
        let partition =
            Index::parse(&index.finish(), 0..1).ok().zip(Filter::parse(containing_every_key().into()));
        let Some((index, filter)) = partition else { return Err(TableError::corruption(&path, 0, why)) };
        let block_index = BlockIndex::Whole(Arc::new(Partition { index, filter }));
        let properties = properties_in(meta, Properties { blocks: 1, gaps: 1, ..Properties::default() });
        let footer = Footer { has_gaps: true, ..computed_footer(identity, 1) };
        let file = TableFile::Lost(path.clone(), why);
        Ok(Arc::new(Self::new(vfs, path, file, meta.bytes, footer, properties, block_index)))
    }

    /// Computes a partition from its data blocks. `error` is the damage of its stored filter or index.
    pub(super) fn partition_by_data(
        &self,
        entry: &TopEntry,
        error: TableError,
    ) -> Result<Partition, TableError> {
        let content = read_despite_bad_sectors(&*self.file.get()?, entry.data.clone())?;
        let rescued = rescue(content, entry.data.start, self.identity().table_id, entry.separator());
        let Some(rescued) = rescued.filter(|rescued| rescued.end == entry.data.end) else {
            return Err(error);
        };
        self.record_rescue(error);
        Ok(rescued.partition)
    }

    /// Logs the damage, and records it for the list of damaged tables.
    fn record_rescue(&self, error: TableError) {
        let error = match error {
            // An unreadable sector: see `can_open_by_data`.
            TableError::Io(error) => {
                TableError::corruption(&self.path, self.footer.filter.offset, error.to_string())
            }
            other => other,
        };
        tracing::warn!(%error, "finding keys of the table by its data blocks until a compaction rewrites it");
        self.record_damage(error);
    }
}

/// Returns the properties that the manifest has, and those of `others` for the rest.
fn properties_in(meta: &TableMeta, others: Properties) -> Properties {
    Properties {
        entries: meta.entries,
        tombstones: meta.tombstones,
        smallest: meta.smallest.clone(),
        largest: meta.largest.clone(),
        seq_min: meta.seq_min,
        seq_max: meta.seq_max,
        ..others
    }
}

/// Returns the footer of a table whose filter, references, properties and index are in memory, and are not read from
/// the file.
fn computed_footer(identity: &TableIdentity, data_end: u64) -> Footer {
    let unused = BlockHandle { offset: data_end, len: 0 };
    Footer {
        filter: unused,
        refs: unused,
        properties: unused,
        index: unused,
        levels: IndexLevels::One,
        identity: *identity,
        has_gaps: false,
        has_parts: false,
        // Only a footer that is written needs these.
        needs_format_4: false,
        has_revisions: false,
        has_stamps: false,
    }
}

/// Returns true if [`TableReader::open_by_data`] may open the table after this error.
pub(crate) fn can_open_by_data(error: &TableError) -> bool {
    match error {
        TableError::Io(error) => is_bad_sector(error),
        error => error.is_damage(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_fits_between_a_position_and_the_next_one() {
        let longest = |last: u8| [vec![0xff; MAX_KEY - 1], vec![last]].concat();
        assert_eq!(next_position(b"a", 7), Some((b"a".to_vec(), 6)));
        assert_eq!(next_position(b"a", 0), Some((b"a\0".to_vec(), NEWEST)));
        assert_eq!(next_position(&longest(4), 0), Some((longest(5), NEWEST)));
        assert_eq!(
            next_position(&[vec![7; MAX_KEY - 1], vec![0xff]].concat(), 0),
            Some(([vec![7; MAX_KEY - 2], vec![8]].concat(), NEWEST))
        );
        assert_eq!(next_position(&longest(0xff), 0), None);
    }
}
