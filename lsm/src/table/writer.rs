//! Writes a table sequentially.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use kv_manifest::{SegmentRef, TableMeta, names};
use kv_vfs::{AlignedBuf, BLOCK, File, IoMode, Vfs, Yielder};

use super::block::BlockBuilder;
use super::damage::{encode_gap_filter, encode_gap_reference};
use super::filter::Filter;
use super::format::{BlockHandle, Footer, INLINE_BYTES_MAX, IndexLevels, PARTITION_BYTES, TableIdentity};
use super::index::{EncodedPartition, PartitionsBuilder, encode_top_level_index};
use super::properties::{PropertiesBuilder, encode_refs};
use super::stored_block::{BlockEncoder, put_gap};
use crate::cursor::Gap;
use crate::error::TableError;
use crate::extras::{NO_EXTRAS, VersionExtras};
use crate::key::{InternalValue, MAX_KEY, Seq, ValuePointer, compare};
use crate::parts::PartPointers;

/// Bytes that are collected for one write. The writes bypass the page cache. Otherwise flushes and
/// compactions would fill it with unwritten pages, and the next sync of the log would wait for them.
const WRITE_BYTES: usize = 512 << 10;
/// Work for a byte of a block, which is merged and compressed, as a multiple of the work for a byte that is only copied.
const COST_OF_A_BYTE: usize = 8;

/// Settings of a new table. Readers do not need them.
#[derive(Clone, Debug, PartialEq)]
pub struct TableOptions {
    /// Length at which a data block ends, in bytes before compression; between 64 B and 1 MiB. Default
    /// 4 KiB.
    pub block_bytes: usize,
    /// Compression level of zstd; `None`: no compression. A block is compressed only if that saves more than
    /// an eighth. Default -1.
    pub compression_level: Option<i32>,
    /// Rate of false positives of the filter, between 0.000001 and 0.5. Default 0.01.
    pub filter_false_positive: f64,
    /// Length in bytes at which an index partition ends. A table with a longer index has several partitions,
    /// each with its own filter. Readers load a partition only when they need it. Default 16 KiB.
    pub partition_bytes: usize,
}

impl Default for TableOptions {
    fn default() -> Self {
        Self {
            block_bytes: 4 << 10,
            compression_level: Some(-1),
            filter_false_positive: 0.01,
            partition_bytes: PARTITION_BYTES,
        }
    }
}

/// Result of writing a table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TableSummary {
    /// File number of the table.
    pub id: u64,
    /// Exact length of the file, in bytes.
    pub bytes: u64,
    /// Smallest user key.
    pub smallest: Vec<u8>,
    /// Largest user key (inclusive).
    pub largest: Vec<u8>,
    /// Lowest sequence number.
    pub seq_min: Seq,
    /// Highest sequence number.
    pub seq_max: Seq,
    /// Number of versions, including tombstones.
    pub entries: u64,
    /// Number of tombstones.
    pub tombstones: u64,
    /// Segments that the table points to, ascending.
    pub refs: Vec<SegmentRef>,
}

impl TableSummary {
    /// Returns the description of the table that the manifest records.
    #[must_use]
    pub fn to_meta(&self, level: u8) -> TableMeta {
        TableMeta {
            id: self.id,
            level,
            bytes: self.bytes,
            smallest: self.smallest.clone(),
            largest: self.largest.clone(),
            seq_min: self.seq_min,
            seq_max: self.seq_max,
            entries: self.entries,
            tombstones: self.tombstones,
            refs: self.refs.clone(),
        }
    }
}

/// Writes a table.
///
/// The file is a valid table only after [`TableWriter::finish`] has returned. To cancel the table, call
/// [`TableWriter::abandon`], which removes the file. If the writer is only dropped, the next open of the
/// directory removes the file.
pub struct TableWriter {
    vfs: Arc<dyn Vfs>,
    path: PathBuf,
    file: Arc<dyn File>,
    identity: TableIdentity,
    options: TableOptions,
    encoder: BlockEncoder,
    block: BlockBuilder,
    partitions: PartitionsBuilder,
    properties_builder: PropertiesBuilder,
    last_seq: Seq,
    /// See [`Footer::needs_format_4`].
    needs_format_4: bool,
    has_revisions: bool,
    has_stamps: bool,
    /// Last recorded filter of missing keys, and the location of the gap that contains it.
    gap_keys: Option<(Filter, BlockHandle)>,
    /// Encoded blocks that are not written to the file yet.
    buffer: AlignedBuf,
    /// Offset in the file at which `buffer` begins.
    offset: u64,
    yielder: Yielder,
}

impl TableWriter {
    /// Creates the file of the table, named after its id, in `dir`.
    ///
    /// # Errors
    /// [`TableError::Io`], also if the file exists already.
    pub fn create(
        vfs: &Arc<dyn Vfs>,
        dir: &Path,
        identity: &TableIdentity,
        options: &TableOptions,
    ) -> Result<Self, TableError> {
        let path = dir.join(names::table_name(identity.table_id));
        let encoder = BlockEncoder::new(identity.table_id, options.compression_level)?;
        let file = vfs.create(&path, IoMode::Direct)?;
        let mut properties_builder = PropertiesBuilder::default();
        properties_builder.properties.cause = "flush".into();
        Ok(Self {
            vfs: vfs.clone(),
            path,
            file,
            identity: *identity,
            encoder,
            options: TableOptions { block_bytes: options.block_bytes.clamp(64, 1 << 20), ..options.clone() },
            block: BlockBuilder::default(),
            partitions: PartitionsBuilder::new(options.partition_bytes, options.filter_false_positive),
            properties_builder,
            last_seq: 0,
            needs_format_4: false,
            has_revisions: false,
            has_stamps: false,
            gap_keys: None,
            // Starts empty: a buffer of `WRITE_BYTES` takes a huge page, and zeroing that slows down small tables.
            buffer: AlignedBuf::new(),
            offset: 0,
            yielder: Yielder::default(),
        })
    }

    /// Returns the path of the table's file.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Sets the cause that the properties of the table record. Default: `flush`.
    pub fn set_cause(&mut self, cause: &str) {
        self.properties_builder.properties.cause = cause.to_string();
    }

    /// Appends a version.
    ///
    /// # Errors
    /// [`TableError::Io`]. Afterwards, only [`TableWriter::abandon`] may be called.
    ///
    /// # Panics
    /// The version does not come after all previous ones, or key or value exceed their limits: a bug of the
    /// caller.
    pub fn add(&mut self, key: &[u8], seq: Seq, value: &InternalValue) -> Result<(), TableError> {
        self.add_with_extras(key, seq, value, &NO_EXTRAS)
    }

    /// [`TableWriter::add`] for a version with [extras](crate::cursor::Cursor::extras). A tombstone gets none of them, and
    /// only a pointer gets parts.
    ///
    /// # Errors
    /// See [`TableWriter::add`].
    pub fn add_with_extras(
        &mut self,
        key: &[u8],
        seq: Seq,
        value: &InternalValue,
        extras: &VersionExtras,
    ) -> Result<(), TableError> {
        let VersionExtras { parts, metadata } =
            if matches!(value, InternalValue::Tombstone) { &NO_EXTRAS } else { extras };
        let parts = parts.as_ref().filter(|_| matches!(value, InternalValue::Pointer(..)));
        self.has_revisions |= metadata.revision().is_some();
        self.has_stamps |= metadata.stamp().is_some();
        self.needs_format_4 |= !metadata.is_empty() || parts.is_some_and(|parts| parts.list().is_numbered());
        let encoded_parts = parts.map(PartPointers::encode);
        // A long entry gets a block of its own, so that its neighbours stay cheap to read.
        if encoded_parts.as_ref().is_some_and(|parts| parts.len() > self.options.block_bytes)
            && !self.block.is_empty()
        {
            self.end_block()?;
        }
        let last = &self.properties_builder.properties;
        let ordered = last.entries == 0 || compare((&last.largest, self.last_seq), (key, seq)).is_lt();
        assert!(ordered, "version {seq} of a key out of order after {}", self.last_seq);
        assert!(key.len() <= MAX_KEY, "a key of {} bytes", key.len());
        if let InternalValue::Inline(value, _) = value {
            assert!(value.len() <= INLINE_BYTES_MAX, "an inline value of {} bytes", value.len());
        }
        self.partitions.add(key, self.block.is_empty(), self.properties_builder.is_new_key(key));
        self.properties_builder.add(key, seq, value, parts);
        self.block.add(key, seq, value, metadata, encoded_parts.as_deref());
        self.last_seq = seq;
        if self.block.len() >= self.options.block_bytes { self.end_block() } else { Ok(()) }
    }

    /// Appends a gap: versions from key `from` up to `gap.until`, both inclusive, may be missing. The gap
    /// must come after all previous versions.
    ///
    /// # Errors
    /// Those of [`TableWriter::add`].
    pub(crate) fn add_gap(&mut self, from: &[u8], gap: &Gap) -> Result<(), TableError> {
        if !self.block.is_empty() {
            self.end_block()?;
        }
        let (key, seq) = &gap.until;
        let at = self.offset + self.buffer.len() as u64;
        let contents = match (&gap.keys, &self.gap_keys) {
            (None, _) => Vec::new(),
            // Neighbouring gaps often come from one damaged block and have the same filter, which is stored
            // only once.
            (Some(keys), Some((before, handle))) if keys == before => encode_gap_reference(*handle),
            (Some(keys), _) => encode_gap_filter(keys),
        };
        let handle = put_gap(self.identity.table_id, at, &contents, &mut self.buffer);
        if let Some(keys) = &gap.keys
            && self.gap_keys.as_ref().is_none_or(|(before, _)| before != keys)
        {
            self.gap_keys = Some((keys.clone(), handle));
        }
        self.properties_builder.add_gap(from, key, gap.oldest..=gap.newest);
        self.properties_builder.properties.blocks += 1;
        self.partitions.add_gap(key, *seq, handle);
        if self.buffer.len() >= WRITE_BYTES { self.write_blocks() } else { Ok(()) }
    }

    /// Adds the pointer of a missing version to the references, so that GC keeps the value.
    pub(crate) fn add_missing_ref(&mut self, pointer: &ValuePointer) {
        self.properties_builder.add_missing_ref(pointer);
    }

    /// Returns the length of the table so far, in bytes. It includes buffered blocks, and the current block
    /// with its uncompressed length.
    #[must_use]
    pub fn bytes_written(&self) -> u64 {
        let current = if self.block.is_empty() { 0 } else { self.block.len() };
        self.offset + (self.buffer.len() + current) as u64
    }

    /// Returns true if the table or its index has reached this length. The index stays in memory until the end. With
    /// long keys that compress well, it is a thousand times as long as the blocks.
    pub(crate) fn has_reached(&self, bytes: u64) -> bool {
        self.bytes_written().max(self.partitions.index_bytes() as u64) >= bytes
    }

    /// Completes the table and makes its contents durable, but not its name. The caller must sync the
    /// directory before it records the table in the manifest.
    ///
    /// # Errors
    /// After [`TableError::SyncFailed`] the process must end. After [`TableError::Io`] the file is not a
    /// valid table.
    ///
    /// # Panics
    /// No version was added: a bug of the caller.
    pub fn finish(mut self) -> Result<TableSummary, TableError> {
        assert!(self.properties_builder.properties.entries > 0, "a table without a version");
        self.write_sections()?;
        let bytes = self.write_rest()?;
        self.file.sync_data().map_err(TableError::SyncFailed)?;
        let refs = self.properties_builder.refs.totals();
        let properties = self.properties_builder.properties;
        Ok(TableSummary {
            id: self.identity.table_id,
            bytes,
            smallest: properties.smallest,
            largest: properties.largest,
            seq_min: properties.seq_min,
            seq_max: properties.seq_max,
            entries: properties.entries,
            tombstones: properties.tombstones,
            refs,
        })
    }

    /// Cancels the table and removes its file.
    ///
    /// # Errors
    /// [`TableError::Io`]. The next open of the directory then removes the file.
    pub fn abandon(self) -> Result<(), TableError> {
        drop(self.file);
        Ok(self.vfs.remove(&self.path)?)
    }

    fn end_block(&mut self) -> Result<(), TableError> {
        let raw = self.block.finish();
        let at = self.offset + self.buffer.len() as u64;
        let properties = &mut self.properties_builder.properties;
        properties.blocks += 1;
        properties.block_bytes += raw.len() as u64;
        self.yielder.count(raw.len() * COST_OF_A_BYTE);
        let handle = self.encoder.encode(raw, at, &mut self.buffer)?;
        self.partitions.end_block(&properties.largest, self.last_seq, handle);
        self.block.reset();
        if self.buffer.len() >= WRITE_BYTES { self.write_blocks() } else { Ok(()) }
    }

    fn write_sections(&mut self) -> Result<(), TableError> {
        if !self.block.is_empty() {
            self.end_block()?;
        }
        let empty = PartitionsBuilder::new(self.options.partition_bytes, self.options.filter_false_positive);
        let partitions = std::mem::replace(&mut self.partitions, empty).finish();
        let (filter, index, levels) = self.write_partitions(partitions)?;
        let refs = encode_refs(&self.properties_builder.refs.sorted());
        let refs = self.put_section(&refs)?;
        self.properties_builder.end();
        let properties = self.properties_builder.properties.encode();
        let properties = self.put_section(&properties)?;
        let index = self.put_section(&index)?;
        let (has_gaps, has_parts) =
            (self.properties_builder.properties.gaps > 0, self.properties_builder.has_parts);
        let Self { identity, needs_format_4, has_revisions, has_stamps, .. } = *self;
        let footer = Footer {
            filter,
            refs,
            properties,
            index,
            levels,
            identity,
            has_gaps,
            has_parts,
            needs_format_4,
            has_revisions,
            has_stamps,
        };
        self.buffer.extend_from_slice(&footer.encode());
        Ok(())
    }

    /// Appends the filter of a single partition, or the filters and indexes of several ones. Returns the
    /// location of this section, the index section to write later, and the number of index levels.
    fn write_partitions(
        &mut self,
        mut partitions: Vec<EncodedPartition>,
    ) -> Result<(BlockHandle, Vec<u8>, IndexLevels), TableError> {
        if let [only] = &mut *partitions {
            let index = std::mem::take(&mut only.index);
            return Ok((self.put_section(&only.filter)?, index, IndexLevels::One));
        }
        let offset = self.offset + self.buffer.len() as u64;
        let mut stored = Vec::with_capacity(partitions.len());
        for partition in &partitions {
            stored.push((self.put_section(&partition.filter)?.len, self.put_section(&partition.index)?.len));
        }
        let len = stored.iter().map(|(filter, index)| filter + index).sum();
        Ok((BlockHandle { offset, len }, encode_top_level_index(&partitions, &stored), IndexLevels::Two))
    }

    fn put_section(&mut self, content: &[u8]) -> Result<BlockHandle, TableError> {
        let at = self.offset + self.buffer.len() as u64;
        Ok(self.encoder.encode(content, at, &mut self.buffer)?)
    }

    /// Writes the full disk blocks of the buffer, as direct I/O requires, and keeps the rest.
    fn write_blocks(&mut self) -> Result<(), TableError> {
        let full = self.buffer.len() / BLOCK * BLOCK;
        let (blocks, rest) = self.buffer.as_slice().split_at(full);
        self.file.write_at(blocks, self.offset)?;
        let rest = rest.to_vec();
        self.buffer.clear();
        self.buffer.extend_from_slice(&rest);
        self.offset += full as u64;
        Ok(())
    }

    /// Writes the rest of the buffer with padding, then truncates the file to the length of the table.
    /// Returns that length.
    fn write_rest(&mut self) -> Result<u64, TableError> {
        let end = self.offset + self.buffer.len() as u64;
        self.buffer.pad_to_block();
        self.write_blocks()?;
        self.file.set_len(end)?;
        Ok(end)
    }
}

impl std::fmt::Debug for TableWriter {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("TableWriter")
            .field("path", &self.path)
            .field("entries", &self.properties_builder.properties.entries)
            .finish_non_exhaustive()
    }
}
