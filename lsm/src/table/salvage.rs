//! Reads whole tables: verifies intact ones, and finds the intact data blocks of damaged ones.
//!
//! Data blocks follow each other from the start of the file. The checksum of each block proves that it
//! belongs to this table and this offset, so footer and index are not needed. After damage, each offset is
//! tried until an intact block begins there. The whole file is in memory.

use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use kv_manifest::SegmentRef;
use kv_vfs::{BLOCK, File, IoMode, Vfs, is_bad_sector};

use super::block::{Block, BlockCursor};
use super::cache::CacheUse;
use super::cursor::TableCursor;
use super::format::{BLOCK_HEADER_BYTES, BlockCodec, BlockHandle, FOOTER_BYTES, Footer};
use super::properties::{Properties, PropertiesBuilder, SegmentOffsets};
use super::reader::TableReader;
use super::stored_block::decode_block;
use crate::cursor::Cursor;
use crate::error::TableError;
use crate::extras::VersionExtras;
use crate::key::{InternalKey, InternalValue, Seq, compare};

/// Longest file that is accepted as a table, in bytes. Real tables are much shorter.
pub(super) const TABLE_BYTES_MAX: u64 = 4 << 30;
/// Longest block, uncompressed, that the search after damage accepts, in bytes. Without this limit, the
/// search would compute checksums of very long ranges wherever random bytes look like a header.
const BLOCK_BYTES_USUAL: usize = 2 << 20;
/// Length of each read, in bytes.
const CHUNK_BYTES: usize = 1 << 20;

/// Range of keys in which versions are missing. Both ends are inclusive: some versions of these two keys may
/// be missing, too.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LostKeys {
    /// First key; `None`: the smallest possible key.
    pub from: Option<Bytes>,
    /// Last key; `None`: the largest possible key.
    pub to: Option<Bytes>,
}

/// Callback for each version.
type EachVersion<'a> = dyn FnMut(&[u8], Seq, &InternalValue, &VersionExtras) -> Result<(), TableError> + 'a;

/// Calls `each` for every readable version of a table, in order. Returns the key ranges in which versions are
/// missing.
///
/// # Errors
/// Those of `each`; a failed read.
pub fn salvage(
    vfs: &Arc<dyn Vfs>,
    path: &Path,
    table_id: u64,
    each: &mut EachVersion<'_>,
) -> Result<Vec<LostKeys>, TableError> {
    let file = vfs.open_read(path, IoMode::Buffered)?;
    let bytes = file.len()?;
    if bytes > TABLE_BYTES_MAX {
        return Err(TableError::corruption(path, bytes, "the file is too long for a table"));
    }
    let file = read_despite_bad_sectors(&*file, 0..bytes)?;
    let footer = file.len().checked_sub(FOOTER_BYTES).and_then(|at| Footer::decode(file.get(at..)?).ok());
    // True if the footer shows that the file has all data blocks.
    let is_whole = footer.is_some_and(|footer| footer.filter.offset <= file.len() as u64);
    let data_end = footer.map_or(file.len(), |footer| file.len().min(footer.filter.offset as usize));
    let mut lost = Vec::new();
    // Last key of the previous intact block.
    let mut last = None::<Bytes>;
    // True if damage follows the previous intact block.
    let mut hole = false;
    let mut pieces = Pieces::new(file.slice(..data_end), 0, table_id);
    for piece in pieces.by_ref() {
        let Piece::Block(_, versions) = piece else {
            hole = true;
            continue;
        };
        if std::mem::take(&mut hole) {
            lost.push(LostKeys {
                from: last.clone(),
                to: versions.first().map(|(first, ..)| first.key.clone()),
            });
        }
        for (version, value, extras) in &versions {
            each(&version.key, version.seq, value, extras)?;
        }
        last = versions.into_iter().next_back().map(|(version, ..)| version.key);
    }
    let is_end_known = is_whole || pieces.met_section;
    let is_nothing_readable = last.is_none() && data_end > 0;
    if hole || !is_end_known || is_nothing_readable {
        lost.push(LostKeys { from: last, to: None });
    }
    Ok(lost)
}

/// Reads a part of a file. Unreadable disk blocks and bytes after the end of the file are returned as zeros, which are
/// never a valid block of a table.
pub(crate) fn read_despite_bad_sectors(file: &dyn File, part: Range<u64>) -> io::Result<Bytes> {
    let mut bytes = vec![0; part.end.saturating_sub(part.start) as usize];
    for (at, chunk) in (part.start..).step_by(CHUNK_BYTES).zip(bytes.chunks_mut(CHUNK_BYTES)) {
        match file.read_exact_at(chunk, at) {
            Err(error) if is_bad_sector(&error) => {}
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => break,
            read => {
                read?;
                continue;
            }
        }
        // Read each disk block of the chunk alone, so that only the unreadable ones are lost.
        for (at, page) in (at..).step_by(BLOCK).zip(chunk.chunks_mut(BLOCK)) {
            match file.read_exact_at(page, at) {
                Err(error) if is_bad_sector(&error) => page.fill(0),
                read => read?,
            }
        }
    }
    Ok(bytes.into())
}

/// A version in a block, with its extras.
pub type BlockVersion = (InternalKey, InternalValue, VersionExtras);

/// Part of the data blocks: an intact block, or damage.
pub(super) enum Piece {
    /// An intact block with its versions, at least one.
    Block(BlockHandle, Vec<BlockVersion>),
    /// Damaged bytes up to the next intact block, or to the end.
    Hole(BlockHandle),
}

/// Iterator over the data blocks in a part of a table. The part must begin with a data block.
pub(super) struct Pieces {
    bytes: Bytes,
    /// Offset of `bytes` in the file.
    start: u64,
    table_id: u64,
    /// Offset of the next piece in `bytes`.
    at: usize,
    /// Last version of the previous intact block.
    last: Option<InternalKey>,
    /// True if the first section after the data blocks was found. The iterator ends there.
    pub met_section: bool,
}

impl Pieces {
    pub(super) fn new(bytes: Bytes, start: u64, table_id: u64) -> Self {
        Self { bytes, start, table_id, at: 0, last: None, met_section: false }
    }

    /// Returns the file offset of the next piece; after the last piece, the end of the data.
    pub(super) fn end(&self) -> u64 {
        self.start + self.at as u64
    }

    /// Returns the location in the file of a piece that begins here and ends at offset `to` of `bytes`.
    fn handle(&self, to: usize) -> BlockHandle {
        BlockHandle { offset: self.end(), len: u32::try_from(to - self.at).unwrap_or(u32::MAX) }
    }
}

impl Iterator for Pieces {
    type Item = Piece;

    fn next(&mut self) -> Option<Piece> {
        let mut at = self.at;
        while at < self.bytes.len() && !self.met_section {
            let searching = at > self.at;
            let Some((content, length)) = block(&self.bytes, self.start, at, self.table_id, searching) else {
                at += 1;
                continue;
            };
            // An intact block without valid versions is no data block, but the first section after the data.
            let versions = versions(content).filter(|versions| follows(versions, self.last.as_ref()));
            self.met_section = versions.is_none();
            if searching {
                // The damage before this block comes first. The next call returns the block, or `None` if it
                // is a section.
                break;
            }
            // `None` ends the iteration at the first section.
            let versions = versions?;
            let handle = self.handle(at + length);
            self.at = at + length;
            self.last = versions.last().map(|(version, ..)| version.clone());
            return Some(Piece::Block(handle, versions));
        }
        if at == self.at {
            return None;
        }
        let hole = self.handle(at);
        self.at = at;
        Some(Piece::Hole(hole))
    }
}

/// Returns the uncompressed content of the block at offset `at` of `file`, and its stored length; `None` if
/// no intact block begins there. `file` contains the bytes of the table from offset `start` on. `searching`
/// is true if the previous bytes are damaged, so that a block may begin at any offset.
fn block(file: &Bytes, start: u64, at: usize, table_id: u64, searching: bool) -> Option<(Bytes, usize)> {
    let raw_len = u32::from_le_bytes(*file.get(at + 1..)?.first_chunk()?) as usize;
    if searching && raw_len > BLOCK_BYTES_USUAL {
        return None;
    }
    let end = block_end(file, at)?;
    let content = decode_block(file.slice(at..end), table_id, start + at as u64).ok()?;
    Some((content, end - at))
}

/// Returns the end of the block at offset `at`, according to its unverified header.
pub(super) fn block_end(file: &[u8], at: usize) -> Option<usize> {
    let (header, stored) = file.get(at..)?.split_first_chunk::<BLOCK_HEADER_BYTES>()?;
    let [codec, a, b, c, d, ..] = *header;
    let length = match BlockCodec::from_byte(codec)? {
        BlockCodec::Raw => u32::from_le_bytes([a, b, c, d]) as usize,
        BlockCodec::Zstd => zstd::zstd_safe::find_frame_compressed_size(stored).ok()?,
        // A gap: its versions are lost, so it counts as damage.
        BlockCodec::Missing => return None,
    };
    at.checked_add(BLOCK_HEADER_BYTES)?.checked_add(length).filter(|end| *end <= file.len())
}

pub fn versions(content: Bytes) -> Option<Vec<BlockVersion>> {
    let mut cursor = BlockCursor::new(Block::parse(content).ok()?);
    cursor.seek_first().ok()?;
    let mut versions = Vec::new();
    while cursor.valid() {
        let key = Bytes::copy_from_slice(cursor.key());
        versions.push((InternalKey { key, seq: cursor.seq() }, cursor.slot(), cursor.extras().clone()));
        if cursor.is_last() {
            break;
        }
        cursor.next().ok()?;
    }
    Some(versions)
}

/// Returns true if the versions are in order, and come after `last`.
fn follows(versions: &[BlockVersion], last: Option<&InternalKey>) -> bool {
    let keys = last.into_iter().chain(versions.iter().map(|(version, ..)| version));
    keys.map(|version| (&*version.key, version.seq)).is_sorted_by(|a, b| compare(*a, *b).is_lt())
}

impl TableReader {
    /// Reads the whole table and checks it: checksums, order, index, filter, properties and references.
    ///
    /// # Errors
    /// [`TableError::Corruption`] for the first damage; a failed read.
    pub fn verify(self: &Arc<Self>) -> Result<(), TableError> {
        self.verify_counting().map(drop).map_err(|error| self.record_damage(error))
    }

    /// Verifies the table like [`Self::verify`], and returns the references computed from the versions.
    pub fn verify_counting(self: &Arc<Self>) -> Result<Vec<SegmentRef>, TableError> {
        let mut builder = self.count()?;
        builder.end();
        let counted = builder.refs.totals();
        let damaged = |at: BlockHandle, why| Err(TableError::corruption(self.path(), at.offset, why));
        // Reads work around a damaged index or filter, and only record the damage.
        if let Some(error) = self.damage() {
            return Err(error);
        }
        if builder.refs.sorted() != self.refs()? {
            return damaged(self.footer.refs, "references are not those of the data blocks");
        }
        let (stored, counted_expiries) = (self.properties(), builder.properties.expiries);
        // The blocks, and the reason why the table was written, cannot be computed from the versions. The
        // expiries are compared separately.
        let computed = Properties {
            blocks: stored.blocks,
            block_bytes: stored.block_bytes,
            cause: stored.cause.clone(),
            expiries: stored.expiries.clone(),
            ..builder.properties
        };
        if computed != *stored || !stored.expiries.agrees_with(&counted_expiries) {
            return damaged(self.footer.properties, "properties are not those of the data blocks");
        }
        Ok(counted)
    }

    /// Returns [`TableReader::refs`]. If the stored list is damaged, computes the references from the
    /// versions.
    pub(crate) fn refs_or_counted(self: &Arc<Self>) -> Result<Vec<SegmentOffsets>, TableError> {
        match self.refs() {
            Err(error) if error.is_damage() && self.properties().gaps == 0 => {
                self.count().map(|mut counted| counted.refs.sorted()).map_err(|_| error)
            }
            refs => refs,
        }
    }

    /// Reads and checks all versions, and computes properties and references from them.
    fn count(self: &Arc<Self>) -> Result<PropertiesBuilder, TableError> {
        let mut builder = PropertiesBuilder::default();
        let mut cursor = self.cursor_with(CacheUse::Bypass);
        cursor.seek_first()?;
        while cursor.valid() {
            check_version(&cursor)?;
            builder.add(cursor.key(), cursor.seq(), &cursor.slot(), cursor.parts());
            cursor.next()?;
        }
        Ok(builder)
    }
}

/// Checks that index and filter match the cursor's current version.
fn check_version(cursor: &TableCursor) -> Result<(), TableError> {
    let (table, Some(place)) = (cursor.table(), cursor.place()) else { return Ok(()) };
    let version = (cursor.key(), cursor.seq());
    let (begin, end) = (table.separator_before(place), place.partition.index.separator(place.block));
    let is_in_block = begin.is_none_or(|begin| compare(begin, version).is_lt())
        && end.is_some_and(|end| compare(version, end).is_le());
    if !is_in_block {
        return Err(table.damaged(place, "a version is not in the block that the index names"));
    }
    if !place.partition.filter.may_contain(cursor.key()) {
        return Err(table.damaged(place, "a key is missing in the filter"));
    }
    Ok(())
}
