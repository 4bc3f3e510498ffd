//! An open table: reads of single keys, of blocks, and of the sections after the data. Also decides when an
//! unreadable sector counts as damage.

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use kv_manifest::names;
use kv_vfs::{File, IoMode, SharedFile, Vfs, is_bad_sector};

use super::block::MalformedBlock;
use super::cache::{CacheUse, Cached, TableCaches, TableFile};
use super::filter::Filter;
use super::format::{
    BLOCK_HEADER_BYTES, BlockHandle, FOOTER_BYTES, FORMAT_VERSION, Footer, FooterError, IndexLevels,
    TableIdentity,
};
use super::index::{BlockLocation, Index, Partition, TopLevelIndex};
use super::properties::{Properties, SegmentOffsets, decode_refs};
use super::stored_block::{NO_MEMORY, decode_block, gap_contents};
use crate::error::TableError;
use crate::extras::StoredVersion;
use crate::key::{InternalValue, Seq};

/// A table has at most one reference for each of its bytes, and this many more: those of lost versions take no space.
/// A run of a few bytes can name 2^32 references, and GC and compactions need memory for each of them.
pub(super) const EXTRA_REFS_MAX: u64 = 1 << 24;

/// An open table. Its footer and properties stay in memory, and so does the index of a small table, or the
/// top-level index of a large one. Data blocks and partitions come from the caches or from the disk. Bytes
/// from the disk are checked each time.
#[derive(Debug)]
pub struct TableReader {
    pub(super) path: PathBuf,
    vfs: Arc<dyn Vfs>,
    pub(super) file: TableFile,
    bytes: u64,
    pub(super) footer: Footer,
    properties: Properties,
    pub(super) block_index: BlockIndex,
    /// References computed from the versions, if the table was opened by [`TableReader::open_by_data`].
    pub(super) refs_found: Option<Vec<SegmentOffsets>>,
    /// Offset and description of the first damage that a read has found.
    pub(super) damage: OnceLock<(u64, String)>,
    /// Receives the damaged blocks, if cursors pass over them.
    pub(super) skipped: OnceLock<Arc<super::skipping::KeyLosses>>,
    sectors: BadSectors,
    /// True if the file must be deleted when this reader is dropped.
    obsolete: AtomicBool,
}

/// Index of the data blocks.
#[derive(Debug)]
pub(super) enum BlockIndex {
    /// Filter and index of a table with only one partition.
    Whole(Arc<Partition>),
    /// Top-level index of a table with several partitions.
    Partitions(TopLevelIndex),
}

impl TableReader {
    /// Opens the table `identity.table_id` in `dir`. `expected_bytes` is the file's length according to the
    /// manifest. The file stays open, and no blocks are cached.
    ///
    /// # Errors
    /// [`TableError::Foreign`] if the table has another identity, [`TableError::Newer`],
    /// [`TableError::Corruption`], [`TableError::Io`] (also if the file is missing).
    pub fn open(
        vfs: &Arc<dyn Vfs>,
        dir: &Path,
        identity: &TableIdentity,
        expected_bytes: u64,
    ) -> Result<Arc<Self>, TableError> {
        let path = dir.join(names::table_name(identity.table_id));
        let file = TableFile::Alone(vfs.open_read(&path, IoMode::Buffered)?);
        Self::open_file(vfs, path, file, identity, expected_bytes)
    }

    /// Opens a table like [`TableReader::open`], but with caches for blocks and open files, which other
    /// tables share.
    ///
    /// # Errors
    /// Those of [`TableReader::open`].
    pub fn open_cached(
        caches: &Arc<TableCaches>,
        vfs: &Arc<dyn Vfs>,
        dir: &Path,
        identity: &TableIdentity,
        expected_bytes: u64,
    ) -> Result<Arc<Self>, TableError> {
        let path = dir.join(names::table_name(identity.table_id));
        let file = SharedFile::new(&caches.files, vfs, identity.table_id, &path);
        let file = TableFile::Shared { file, caches: caches.clone() };
        Self::open_file(vfs, path, file, identity, expected_bytes)
    }

    pub(super) fn open_file(
        vfs: &Arc<dyn Vfs>,
        path: PathBuf,
        file: TableFile,
        identity: &TableIdentity,
        expected_bytes: u64,
    ) -> Result<Arc<Self>, TableError> {
        let open = file.get()?;
        let bytes = open.len()?;
        if bytes != expected_bytes {
            let why = format!("the file is {bytes} bytes long, the manifest says {expected_bytes}");
            return Err(TableError::corruption(&path, bytes.min(expected_bytes), why));
        }
        let footer = read_footer(&*open, &path, bytes)?;
        if let Some((field, found, expected)) = footer.identity.difference(identity) {
            return Err(TableError::Foreign { file: path, field, found, expected });
        }
        Self::load(vfs, path, file, bytes, footer).map(Arc::new)
    }

    /// Opens any table, for tools. Neither its identity nor its length is compared with expected values.
    ///
    /// # Errors
    /// Those of [`TableReader::open`] except [`TableError::Foreign`].
    pub fn open_without_manifest(vfs: &Arc<dyn Vfs>, path: &Path) -> Result<Arc<Self>, TableError> {
        let file = vfs.open_read(path, IoMode::Buffered)?;
        let bytes = file.len()?;
        let footer = read_footer(&*file, path, bytes)?;
        Self::load(vfs, path.to_path_buf(), TableFile::Alone(file), bytes, footer).map(Arc::new)
    }

    fn load(
        vfs: &Arc<dyn Vfs>,
        path: PathBuf,
        file: TableFile,
        bytes: u64,
        footer: Footer,
    ) -> Result<Self, TableError> {
        let open = file.get()?;
        let section = |handle| read_stored(&*open, &path, footer.identity.table_id, handle);
        let damaged = |at: BlockHandle, why: &str| TableError::corruption(&path, at.offset, why);
        let properties = Properties::decode(&section(footer.properties)?)
            .ok_or_else(|| damaged(footer.properties, "properties cannot be decoded"))?;
        let index_error = |why| damaged(footer.index, &format!("index: {why}"));
        let content = section(footer.index)?;
        let (block_index, blocks) = match footer.levels {
            IndexLevels::One => {
                let index = Index::parse(&content, 0..footer.filter.offset).map_err(index_error)?;
                let filter = Filter::parse(section(footer.filter)?)
                    .ok_or_else(|| damaged(footer.filter, "filter cannot be decoded"))?;
                let blocks = index.len() as u64;
                (BlockIndex::Whole(Arc::new(Partition { index, filter })), blocks)
            }
            IndexLevels::Two => {
                let top = TopLevelIndex::parse(&content, footer.filter).map_err(index_error)?;
                let blocks = top.blocks();
                (BlockIndex::Partitions(top), blocks)
            }
        };
        if blocks != properties.blocks {
            return Err(damaged(footer.index, "number of blocks differs between index and properties"));
        }
        drop(open);
        Ok(Self::new(vfs, path, file, bytes, footer, properties, block_index))
    }

    pub(super) fn new(
        vfs: &Arc<dyn Vfs>,
        path: PathBuf,
        file: TableFile,
        bytes: u64,
        footer: Footer,
        properties: Properties,
        block_index: BlockIndex,
    ) -> Self {
        Self {
            path,
            vfs: vfs.clone(),
            file,
            bytes,
            footer,
            properties,
            block_index,
            refs_found: None,
            damage: OnceLock::new(),
            skipped: OnceLock::new(),
            sectors: BadSectors::default(),
            obsolete: AtomicBool::new(false),
        }
    }

    /// Returns the newest version of `key` that is not newer than `seq`.
    ///
    /// # Errors
    /// Damage or a failed read. In these cases the result is never `None`, which would mean that there is no
    /// such version.
    pub fn get(&self, key: &[u8], seq: Seq) -> Result<Option<(Seq, InternalValue)>, TableError> {
        Ok(self.find_version(key, seq)?.map(StoredVersion::without_extras))
    }

    /// [`TableReader::get`] with the extras of the version.
    pub fn find_version(&self, key: &[u8], seq: Seq) -> Result<Option<StoredVersion>, TableError> {
        // In a table with gaps (blocks for versions that a compaction could not read), a search for
        // `Seq::MAX` could find a gap that ends just before the key.
        let search_seq = self.search_seq(seq);
        let number = self.partition_of(key, search_seq);
        let Some(partition) = self.partition(number, CacheUse::Fill)? else { return Ok(None) };
        if !partition.filter.may_contain(key) {
            return Ok(None);
        }
        let block = partition.index.find(key, search_seq);
        let mut place = BlockLocation { partition, number, block };
        let mut cursor = loop {
            match self.block_cursor(&place, CacheUse::Fill, |at| self.read_data_block(at)) {
                // This block is a gap: it stands for versions that a compaction could not read. Its own
                // filter shows that this key is not among them. If the gap ends with this key, the key's
                // versions may be in the next block.
                Err(_) if self.footer.has_gaps && !self.may_have_lost(&place, key) => {
                    let gap_end = place.partition.index.separator(place.block);
                    let ends_with_key = gap_end.is_some_and(|(end_key, _)| end_key == key);
                    let next = self.after(&place, CacheUse::Fill)?;
                    let Some(next) = next.filter(|_| ends_with_key) else { return Ok(None) };
                    place = next;
                }
                cursor => match cursor? {
                    Some(cursor) => break cursor,
                    None => return Ok(None),
                },
            }
        };
        cursor.seek(key, search_seq).map_err(|error| self.malformed(&place, error))?;
        let found = cursor.valid() && cursor.key() == key;
        Ok(found.then(|| StoredVersion {
            seq: cursor.seq(),
            value: cursor.slot(),
            extras: cursor.extras().clone(),
        }))
    }

    /// Marks the table as obsolete: its file is deleted when the last reference to this reader is dropped.
    /// Call this only after the change-set that removes the table is durable.
    pub fn mark_obsolete(&self) {
        self.obsolete.store(true, Ordering::Release);
    }

    /// Returns the file range of the data blocks that may contain keys from `from` up to `to` (exclusive).
    /// Reads only the index.
    ///
    /// # Errors
    /// Damage or a failed read.
    pub fn data_offset_range(&self, from: &[u8], to: Option<&[u8]>) -> Result<Range<u64>, TableError> {
        let properties = &self.properties;
        let ends_before = to.is_some_and(|to| to <= &*properties.smallest);
        if ends_before || from > &*properties.largest {
            return Ok(0..0);
        }
        let begin = self.find(from, Seq::MAX, CacheUse::Fill)?.and_then(|place| place.handle());
        let end = match to {
            Some(to) => self.find(to, Seq::MAX, CacheUse::Fill)?.and_then(|place| place.handle()?.end()),
            None => None,
        };
        let all = self.data_bytes();
        Ok(begin.map_or(all, |block| block.offset)..end.unwrap_or(all))
    }

    /// Returns the length of all data blocks in the file, in bytes.
    #[must_use]
    pub fn data_bytes(&self) -> u64 {
        self.footer.filter.offset
    }

    /// Reads the list of all values that the table points to, ascending by segment.
    ///
    /// # Errors
    /// Damage or a failed read.
    pub fn refs(&self) -> Result<Vec<SegmentOffsets>, TableError> {
        if let Some(found) = &self.refs_found {
            return Ok(found.clone());
        }
        let content = self.read_block(self.footer.refs)?;
        let damaged = |why| TableError::corruption(&self.path, self.footer.refs.offset, why);
        let refs = decode_refs(&content).ok_or_else(|| damaged("references cannot be decoded"))?;
        let total = refs.iter().fold(0u64, |sum, segment| sum.saturating_add(segment.count));
        if total > self.bytes.saturating_add(EXTRA_REFS_MAX) {
            return Err(damaged("number of references is too high for the length of the table"));
        }
        // The properties do not count the pointers to parts.
        if total == self.properties.pointers || (self.footer.has_parts && total > self.properties.pointers) {
            Ok(refs)
        } else {
            Err(damaged("number of references differs from the properties"))
        }
    }

    /// Returns the identity of the table.
    #[must_use]
    pub fn identity(&self) -> &TableIdentity {
        &self.footer.identity
    }

    /// Returns the properties of the table.
    #[must_use]
    pub fn properties(&self) -> &Properties {
        &self.properties
    }

    /// Returns true if a version has parts.
    pub(crate) fn has_parts(&self) -> bool {
        self.footer.has_parts
    }

    /// Returns the length of the file, in bytes.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(super) fn vfs(&self) -> &Arc<dyn Vfs> {
        &self.vfs
    }

    /// Returns the path of the file.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    pub(super) fn cached(&self, at: BlockHandle, cache: CacheUse) -> Option<Cached> {
        self.file.caches()?.get(self.footer.identity.table_id, at.offset, cache)
    }

    pub(super) fn put_in_cache(&self, at: BlockHandle, cache: CacheUse, cached: impl FnOnce() -> Cached) {
        if let Some(caches) = self.file.caches() {
            caches.put(self.footer.identity.table_id, at.offset, cache, cached);
        }
    }

    /// Removes the blocks of this table from the cache. Otherwise even a small store would slowly fill it with
    /// blocks that no read can find. Reads no file, so the blocks of an uncached partition stay until others displace them.
    fn uncache(&self) {
        let Some(caches) = self.file.caches() else { return };
        let remove = |at: BlockHandle| caches.remove(self.footer.identity.table_id, at.offset);
        let remove_blocks = |index: &Index| {
            for handle in (0..index.len()).filter_map(|block| index.handle(block)) {
                remove(handle);
            }
        };
        match &self.block_index {
            BlockIndex::Whole(partition) => remove_blocks(&partition.index),
            BlockIndex::Partitions(top) => {
                for entry in (0..top.len()).filter_map(|number| top.get(number)) {
                    if let Some(Cached::Partition(partition)) = self.cached(entry.filter, CacheUse::Peek) {
                        remove_blocks(&partition.index);
                        remove(entry.filter);
                    }
                }
            }
        }
    }

    /// Reads, checks and decompresses a data block.
    pub(super) fn read_data_block(&self, handle: BlockHandle) -> Result<Bytes, TableError> {
        if let Some(caches) = self.file.caches() {
            caches.count_data_block();
        }
        self.read_block(handle)
    }

    /// Reads, checks and decompresses a block. Counts the read, and records its error. Reads of an open table
    /// use this method or [`Self::read_ahead`], except [`Self::read_missing`] and the rescue of damaged
    /// tables.
    pub(super) fn read_block(&self, handle: BlockHandle) -> Result<Bytes, TableError> {
        if let Some(caches) = self.file.caches() {
            caches.count_read(handle.len as usize);
        }
        let file = self.file.get()?;
        read_stored(&*file, &self.path, self.footer.identity.table_id, handle).map_err(|error| {
            // A repair writes no tombstones for the keys of a lost block. So a cached copy would revive deleted keys.
            if let Some(caches) = self.file.caches() {
                caches.remove(self.footer.identity.table_id, handle.offset);
            }
            self.record_damage(self.sectors.to_reported_error(&self.path, handle.offset, error))
        })
    }

    /// Reads the contents of a gap; `None` if the block is damaged, or is not a gap.
    pub(super) fn read_missing(&self, handle: BlockHandle) -> Option<Bytes> {
        handle.end().filter(|end| *end <= self.bytes)?;
        let mut stored = vec![0; handle.len as usize];
        self.file.get().ok()?.read_exact_at(&mut stored, handle.offset).ok()?;
        gap_contents(&stored.into(), self.footer.identity.table_id, handle.offset)
    }

    /// Reads several stored data blocks at once. [`Self::decode_data_block`] decodes each of them.
    pub(super) fn read_ahead(&self, offset: u64, stored: &mut [u8]) -> Result<(), TableError> {
        if let Some(caches) = self.file.caches() {
            caches.count_read(stored.len());
        }
        read_exact(&*self.file.get()?, &self.path, stored, offset)
            .map_err(|error| self.record_damage(self.sectors.to_reported_error(&self.path, offset, error)))
    }

    /// Call this after a failed attempt (compaction or GC job). Returns true if a read of this table has met
    /// an unreadable sector since the last call. After some such attempts, unreadable sectors count as
    /// damage.
    pub(crate) fn count_failed_attempt(&self) -> bool {
        self.sectors.count_if_failed()
    }

    /// Checks and decompresses a data block that was read ahead.
    pub(super) fn decode_data_block(&self, stored: Bytes, handle: BlockHandle) -> Result<Bytes, TableError> {
        if let Some(caches) = self.file.caches() {
            caches.count_data_block();
        }
        decode(stored, &self.path, self.footer.identity.table_id, handle)
            .map_err(|error| self.record_damage(error))
    }

    /// Records the error if it is the first damage of this table, and returns it.
    pub(super) fn record_damage(&self, error: TableError) -> TableError {
        if let TableError::Corruption { offset, why, .. } = &error {
            self.damage.get_or_init(|| (*offset, why.clone()));
        }
        error
    }

    /// Returns the first damage that a read has found.
    pub(crate) fn damage(&self) -> Option<TableError> {
        self.damage.get().map(|(offset, why)| TableError::corruption(&self.path, *offset, why))
    }

    /// Returns the error for a data block with a valid checksum and invalid contents.
    pub(super) fn malformed(&self, place: &BlockLocation, error: MalformedBlock) -> TableError {
        self.damaged(place, &format!("{} (at offset {} of the uncompressed block)", error.why, error.at))
    }

    /// Returns the error for damage in a data block.
    pub(super) fn damaged(&self, place: &BlockLocation, why: &str) -> TableError {
        let offset = place.handle().map_or(self.footer.filter.offset, |handle| handle.offset);
        TableError::corruption(&self.path, offset, why)
    }
}

impl Drop for TableReader {
    fn drop(&mut self) {
        if !self.obsolete.load(Ordering::Acquire) {
            return;
        }
        self.uncache();
        if let Err(error) = self.vfs.remove(&self.path) {
            // Harmless: the next open of the directory removes the file as an orphan.
            tracing::warn!(%error, "could not remove a table that is no longer needed");
        }
    }
}

/// Reads the footer of a file with this length. Checks that the sections fill the file between data blocks
/// and footer.
fn read_footer(file: &dyn File, path: &Path, bytes: u64) -> Result<Footer, TableError> {
    let Some(footer_offset) = bytes.checked_sub(FOOTER_BYTES as u64) else {
        return Err(TableError::corruption(path, 0, format!("{bytes} bytes are too few for a table")));
    };
    let mut buffer = [0; FOOTER_BYTES];
    read_exact(file, path, &mut buffer, footer_offset)?;
    let footer = Footer::decode(&buffer).map_err(|error| match error {
        FooterError::Malformed(why) => TableError::corruption(path, footer_offset, why),
        FooterError::Newer(version) => {
            TableError::Newer { file: path.to_path_buf(), version, known: FORMAT_VERSION }
        }
    })?;
    let mut end = Some(footer.filter.offset);
    for section in [footer.filter, footer.refs, footer.properties, footer.index] {
        end = end.filter(|end| *end == section.offset).and(section.end());
    }
    if end == Some(footer_offset) {
        Ok(footer)
    } else {
        Err(TableError::corruption(path, footer_offset, "sections do not fill the file"))
    }
}

/// Reads a stored block. The caller has checked the handle against the file's length, so a damaged length
/// cannot allocate too much memory.
fn read_stored(
    file: &dyn File,
    path: &Path,
    table_id: u64,
    handle: BlockHandle,
) -> Result<Bytes, TableError> {
    if (handle.len as usize) < BLOCK_HEADER_BYTES {
        return Err(TableError::corruption(path, handle.offset, "block is shorter than its header"));
    }
    let mut buffer = vec![0; handle.len as usize];
    read_exact(file, path, &mut buffer, handle.offset)?;
    decode(buffer.into(), path, table_id, handle)
}

/// Checks and decompresses a stored block.
fn decode(stored: Bytes, path: &Path, table_id: u64, handle: BlockHandle) -> Result<Bytes, TableError> {
    decode_block(stored, table_id, handle.offset).map_err(|why| match why {
        NO_MEMORY => TableError::Io(std::io::Error::new(std::io::ErrorKind::OutOfMemory, why)),
        why => TableError::corruption(path, handle.offset, why),
    })
}

/// Reads bytes that must exist. If the file is too short, it is damaged.
fn read_exact(file: &dyn File, path: &Path, buffer: &mut [u8], offset: u64) -> Result<(), TableError> {
    file.read_exact_at(buffer, offset).map_err(|error| match error.kind() {
        std::io::ErrorKind::UnexpectedEof => TableError::corruption(path, offset, "the file is too short"),
        _ => TableError::Io(error),
    })
}

/// Number of failed compactions or GC jobs (attempts), some seconds apart, after which a sector counts as
/// damaged. A disk may also be unavailable for a short time, which is not damage.
const TRIES: u32 = 4;

/// Failed reads of one table.
#[derive(Debug, Default)]
pub(super) struct BadSectors {
    /// True if a read has failed since the last counted attempt.
    has_failed_read: AtomicBool,
    /// Number of failed attempts.
    tries: AtomicU32,
}

impl BadSectors {
    /// Returns the error that the caller of a failed read gets. After [`TRIES`] failed attempts, an
    /// unreadable sector is reported as damage.
    pub(super) fn to_reported_error(&self, path: &Path, offset: u64, error: TableError) -> TableError {
        match error {
            TableError::Io(error) if is_bad_sector(&error) => {
                self.has_failed_read.store(true, Ordering::Release);
                match self.tries.load(Ordering::Acquire) < TRIES {
                    true => TableError::Io(error),
                    false => {
                        TableError::corruption(path, offset, format!("it cannot be read: {}", source(&error)))
                    }
                }
            }
            other => other,
        }
    }

    /// Call this after a failed attempt. If a read of this table has failed since the last call, counts the
    /// attempt and returns true.
    pub(super) fn count_if_failed(&self) -> bool {
        let has_failed_read = self.has_failed_read.swap(false, Ordering::AcqRel);
        if has_failed_read {
            self.tries.fetch_add(1, Ordering::AcqRel);
        }
        has_failed_read
    }
}

/// Returns the error's text without the path, because the enclosing error names the path, too.
fn source(error: &io::Error) -> String {
    std::error::Error::source(error).unwrap_or(error).to_string()
}
