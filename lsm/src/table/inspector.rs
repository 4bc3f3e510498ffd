//! Reads all that is left of one table, for the tools that show it. Needs no manifest. The whole file is in memory.
//!
//! An intact index says where the data blocks are. Without one, `Pieces` searches for them by their checksums.

use std::ops::Range;
use std::path::Path;

use bytes::Bytes;
use kv_manifest::SegmentRef;
use kv_vfs::{IoMode, Vfs};

use super::format::{
    BlockHandle, FOOTER_BYTES, FORMAT_VERSION, Footer, FooterError, IndexLevels, TableIdentity,
};
use super::index::{Index, TopLevelIndex};
use super::properties::{Properties, PropertiesBuilder, decode_refs};
use super::salvage::{
    BlockVersion, Piece, Pieces, TABLE_BYTES_MAX, block_end, read_despite_bad_sectors, versions,
};
use super::stored_block::{decode_block, implied_table_id};
use crate::error::TableError;

/// Distance of the table id in the footer from the end of the file.
const ID_BEFORE_END: usize = 28;

/// Damaged bytes of a table.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct DamagedTableBytes {
    /// Offset in the file.
    pub offset: u64,
    /// Length.
    pub bytes: u64,
    /// Reason.
    pub why: String,
    /// True if versions may be lost. Their keys are between `from` and `to`, both inclusive.
    pub loses_versions: bool,
    /// Last intact key before the lost ones.
    pub from: Option<Bytes>,
    /// First intact key after the lost ones.
    pub to: Option<Bytes>,
}

/// A table that may be damaged.
#[derive(Debug, Default)]
pub struct TableInspector {
    content: Bytes,
    table_id: Option<u64>,
    identity: Option<TableIdentity>,
    properties: Properties,
    refs: Vec<SegmentRef>,
    is_counted: bool,
    /// The intact data blocks, each with its last key.
    blocks: Vec<(BlockHandle, Bytes)>,
    damage: Vec<DamagedTableBytes>,
}

impl TableInspector {
    /// Reads a file, and verifies the checksums of all its blocks. `number` is the one in its name.
    ///
    /// # Errors
    /// A read has failed, but not because of a bad sector; a newer program wrote the file; it is longer than any table.
    pub fn open(vfs: &dyn Vfs, path: &Path, number: Option<u64>) -> Result<Self, TableError> {
        let file = vfs.open_read(path, IoMode::Buffered)?;
        let bytes = file.len()?;
        if bytes > TABLE_BYTES_MAX {
            return Err(TableError::corruption(path, bytes, "the file is too long for a table"));
        }
        let mut table = Self { content: read_despite_bad_sectors(&*file, 0..bytes)?, ..Self::default() };
        let footer_at = table.content.len().saturating_sub(FOOTER_BYTES);
        let mut counted = PropertiesBuilder::default();
        let mut properties = None;
        let mut refs = None;
        match Footer::decode(&table.content.slice(footer_at..)) {
            Ok(footer) => {
                table.identity = Some(footer.identity);
                table.table_id = Some(footer.identity.table_id);
                for (data, index) in table.partitions(&footer) {
                    match index {
                        Some(index) => table.read_listed(&index, &mut counted),
                        None => _ = table.search(data, &mut counted),
                    }
                }
                refs = table.section(footer.refs, "references", decode_refs);
                properties = table.section(footer.properties, "properties", Properties::decode);
            }
            Err(FooterError::Newer(version)) => {
                return Err(TableError::Newer { file: path.into(), version, known: FORMAT_VERSION });
            }
            Err(FooterError::Malformed(why)) => {
                table.table_id = table.find_table_id().or(number).or_else(|| table.unverified_table_id());
                let has_all_data = table.table_id.is_some() && table.search(0..bytes, &mut counted);
                let is_marked =
                    table.damage.last().is_some_and(|last| last.loses_versions && last.to.is_none());
                let loses_versions = !has_all_data && !is_marked;
                table.add_damage(footer_at as u64..bytes, format!("footer: {why}"), loses_versions);
            }
        }
        counted.end();
        table.is_counted = properties.is_none() || refs.is_none();
        table.refs = refs.map_or_else(
            || counted.refs.totals(),
            |refs| {
                refs.iter()
                    .map(|to| SegmentRef { segment: to.segment, count: to.count, bytes: to.bytes })
                    .collect()
            },
        );
        table.properties =
            properties.unwrap_or(Properties { blocks: table.blocks.len() as u64, ..counted.properties });
        table.damage.sort_by_key(|damage| damage.offset);
        Ok(table)
    }

    /// Returns the number of the table, if anything shows it.
    #[must_use]
    pub fn table_id(&self) -> Option<u64> {
        self.table_id
    }

    /// Returns the identity, unless the footer is damaged.
    #[must_use]
    pub fn identity(&self) -> Option<&TableIdentity> {
        self.identity.as_ref()
    }

    /// Returns the length of the file.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.content.len() as u64
    }

    /// Returns the properties.
    #[must_use]
    pub fn properties(&self) -> &Properties {
        &self.properties
    }

    /// Returns the references, ascending by segment.
    #[must_use]
    pub fn refs(&self) -> &[SegmentRef] {
        &self.refs
    }

    /// Returns true if properties or references are lost, and were computed from the intact versions.
    #[must_use]
    pub fn is_counted(&self) -> bool {
        self.is_counted
    }

    /// Returns all damage, in the order of the file.
    #[must_use]
    pub fn damage(&self) -> &[DamagedTableBytes] {
        &self.damage
    }

    /// Returns the intact versions from a key on, each with the offset of its block.
    pub fn versions<'a>(&'a self, from: &'a [u8]) -> impl Iterator<Item = (u64, BlockVersion)> + 'a {
        let blocks = self.blocks.iter().skip_while(move |(_, last)| **last < *from);
        let all = blocks.flat_map(move |(handle, _)| {
            let found = self.block(*handle).ok().and_then(versions);
            found.into_iter().flatten().map(move |version| (handle.offset, version))
        });
        all.skip_while(move |(_, (version, ..))| *version.key < *from)
    }

    fn block(&self, at: BlockHandle) -> Result<Bytes, &'static str> {
        let end = at.end().filter(|end| *end <= self.bytes()).ok_or("the file is too short")?;
        decode_block(
            self.content.slice(at.offset as usize..end as usize),
            self.table_id.unwrap_or(0),
            at.offset,
        )
    }

    fn add_damage(&mut self, at: Range<u64>, why: String, loses_versions: bool) {
        let bytes = at.end.saturating_sub(at.start);
        match self.damage.last_mut() {
            Some(last) if loses_versions && last.why == why && last.offset + last.bytes == at.start => {
                last.bytes += bytes;
            }
            _ => {
                let from = self.blocks.last().filter(|_| loses_versions).map(|(_, last)| last.clone());
                self.damage.push(DamagedTableBytes {
                    offset: at.start,
                    bytes,
                    why,
                    loses_versions,
                    from,
                    to: None,
                });
            }
        }
    }

    /// Decodes a block after the data blocks, or records its damage.
    fn section<T>(
        &mut self,
        at: BlockHandle,
        name: &str,
        decode: impl FnOnce(&[u8]) -> Option<T>,
    ) -> Option<T> {
        match self.block(at).and_then(|content| decode(&content).ok_or("cannot be decoded")) {
            Ok(decoded) => Some(decoded),
            Err(why) => {
                let loses_versions = false;
                self.add_damage(range_of(at), format!("{name}: {why}"), loses_versions);
                None
            }
        }
    }

    /// Returns the ranges of the file that have data blocks, each with its index if that is intact.
    fn partitions(&mut self, footer: &Footer) -> Vec<(Range<u64>, Option<Index>)> {
        let all_data = 0..footer.filter.offset;
        let sections = match footer.levels {
            IndexLevels::One => vec![(all_data, footer.filter, footer.index)],
            IndexLevels::Two => {
                let parse = |content: &[u8]| TopLevelIndex::parse(content, footer.filter).ok();
                let Some(top) = self.section(footer.index, "index", parse) else {
                    return vec![(all_data, None)];
                };
                let entries = (0..top.len()).filter_map(|number| top.get(number));
                entries.map(|entry| (entry.data.clone(), entry.filter, entry.index)).collect()
            }
        };
        let read = |(data, filter, index): (Range<u64>, BlockHandle, BlockHandle)| {
            self.section(filter, "filter", |_| Some(()));
            let index = self.section(index, "index", |content| Index::parse(content, data.clone()).ok());
            (data, index)
        };
        sections.into_iter().map(read).collect()
    }

    fn read_listed(&mut self, index: &Index, counted: &mut PropertiesBuilder) {
        for at in (0..index.len()).filter_map(|block| index.handle(block)) {
            match self.block(at).and_then(|content| versions(content).ok_or("block cannot be decoded")) {
                Ok(found) => self.add_block(at, &found, counted),
                Err(why) => self.add_damage(range_of(at), why.into(), true),
            }
        }
    }

    /// Searches a range for data blocks. Returns true if it has found the first section after them.
    fn search(&mut self, data: Range<u64>, counted: &mut PropertiesBuilder) -> bool {
        let [start, end] = [data.start, data.end].map(|offset| offset.min(self.bytes()) as usize);
        let mut pieces = Pieces::new(self.content.slice(start..end), data.start, self.table_id.unwrap_or(0));
        for piece in pieces.by_ref() {
            match piece {
                Piece::Block(at, found) => self.add_block(at, &found, counted),
                Piece::Hole(at) => self.add_damage(range_of(at), "no intact block is here".into(), true),
            }
        }
        pieces.met_section
    }

    fn add_block(&mut self, at: BlockHandle, found: &[BlockVersion], counted: &mut PropertiesBuilder) {
        let (Some((first, ..)), Some((last, ..))) = (found.first(), found.last()) else { return };
        let is_open = |damage: &&mut DamagedTableBytes| damage.loses_versions && damage.to.is_none();
        for damage in self.damage.iter_mut().rev().take_while(is_open) {
            damage.to = Some(first.key.clone());
        }
        for (version, value, extras) in found {
            counted.add(&version.key, version.seq, value, extras.parts.as_ref());
        }
        self.blocks.push((at, last.key.clone()));
    }

    /// Returns the table id for which the checksums of the first two blocks match.
    fn find_table_id(&self) -> Option<u64> {
        let first_end = block_end(&self.content, 0)?;
        let table_id = implied_table_id(self.content.get(..first_end)?)?;
        let second = self.content.slice(first_end..block_end(&self.content, first_end)?);
        // Each first block implies some id, also a damaged one.
        decode_block(second, table_id, first_end as u64).is_ok().then_some(table_id)
    }

    /// Returns the table id in a damaged footer.
    fn unverified_table_id(&self) -> Option<u64> {
        let field = self.content.get(self.content.len().checked_sub(ID_BEFORE_END)?..)?;
        let table_id = u64::from_le_bytes(*field.first_chunk()?);
        (1..=u64::from(u32::MAX)).contains(&table_id).then_some(table_id)
    }
}

fn range_of(at: BlockHandle) -> Range<u64> {
    at.offset..at.end().unwrap_or(u64::MAX)
}
