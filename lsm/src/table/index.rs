//! The index of the data blocks, and the partitions of large tables.
//!
//! An index has a *separator* for each block: a position (key, seq) at or after the block's last version, and
//! before the first version of the next block.
//!
//! A partition consists of the filter and the index of consecutive data blocks. Readers load a partition when
//! they need it, and the top-level index of the partitions stays in memory. A table with a short index has
//! only one partition, which is loaded when the table is opened.

use std::ops::Range;
use std::sync::Arc;

use kv_vfs::varint;

use super::block::shared_prefix;
use super::filter::{Filter, FilterBuilder, containing_every_key};
use super::format::{BlockHandle, Input};
use crate::key::{MAX_KEY, Seq, compare};

/// Builds the index while blocks are written.
#[derive(Default)]
pub(super) struct IndexBuilder {
    entries: Vec<u8>,
    count: u64,
    /// Last version and location of the latest block. Its separator is chosen when the first key of the next
    /// block is known.
    pending: Option<(Vec<u8>, Seq, BlockHandle)>,
    /// Key of the last separator.
    last_key: Vec<u8>,
    /// Seq of the last separator.
    last_seq: Seq,
}

impl IndexBuilder {
    /// Adds a block that ends with the given version.
    pub(super) fn add(&mut self, last_key: &[u8], last_seq: Seq, handle: BlockHandle) {
        assert!(self.pending.is_none(), "the previous block has no separator yet");
        self.pending = Some((last_key.to_vec(), last_seq, handle));
        self.count += 1;
    }

    /// Chooses the separator between the latest block and the next one, which begins with `key`. If both blocks
    /// have versions of this key, the separator is exactly the last version of the latest block. So a read of
    /// one version needs only one block.
    pub(super) fn separate_from(&mut self, key: &[u8]) {
        if let Some((last_key, last_seq, handle)) = self.pending.take() {
            if last_key == key {
                self.push(key, last_seq, handle);
            } else {
                // The position with the sequence number 0 comes after all versions of the separator's key.
                self.push(separator(&last_key, key), 0, handle);
            }
        }
    }

    /// Makes the last version of the latest block its separator. Needed for the last block, and next to gaps.
    pub(super) fn end(&mut self) {
        if let Some((last_key, last_seq, handle)) = self.pending.take() {
            self.push(&last_key, last_seq, handle);
        }
    }

    /// Returns the length of the encoded entries in bytes, without a block that has no separator yet.
    pub(super) fn bytes(&self) -> usize {
        self.entries.len()
    }

    /// Returns the number of blocks.
    pub(super) fn blocks(&self) -> u64 {
        self.count
    }

    /// Returns the last separator; an empty key if there is none yet.
    pub(super) fn last(&self) -> (&[u8], Seq) {
        (&self.last_key, self.last_seq)
    }

    /// Returns the encoded index. Call [`IndexBuilder::separate_from`] or [`IndexBuilder::end`] before.
    pub(super) fn finish(self) -> Vec<u8> {
        assert!(self.pending.is_none(), "the last block has no separator yet");
        let mut out = Vec::with_capacity(self.entries.len() + varint::MAX_BYTES);
        varint::put(&mut out, self.count);
        out.extend_from_slice(&self.entries);
        out
    }

    fn push(&mut self, key: &[u8], seq: Seq, handle: BlockHandle) {
        self.last_key.clear();
        self.last_key.extend_from_slice(key);
        self.last_seq = seq;
        varint::put_bytes(&mut self.entries, key);
        varint::put(&mut self.entries, seq);
        varint::put(&mut self.entries, handle.offset);
        varint::put(&mut self.entries, u64::from(handle.len));
    }
}

/// Returns a short key `k` with `a <= k < b`, given `a < b`.
fn separator<'a>(a: &'a [u8], b: &'a [u8]) -> &'a [u8] {
    let len = shared_prefix(a, b) + 1;
    match b.get(..len) {
        Some(short) if len < b.len() && len < a.len() => short,
        _ => a,
    }
}

/// A decoded index.
#[derive(Debug)]
pub(super) struct Index {
    /// Keys of all separators, concatenated.
    keys: Vec<u8>,
    blocks: Vec<IndexEntry>,
}

#[derive(Debug)]
struct IndexEntry {
    /// End of the separator's key in `keys`.
    key_end: usize,
    seq: Seq,
    handle: BlockHandle,
}

impl Index {
    /// Decodes an index. Checks that its blocks fill the range `data` of the file, in order and without
    /// unused bytes.
    pub(super) fn parse(content: &[u8], data: Range<u64>) -> Result<Self, &'static str> {
        let mut input = Input::new(content);
        // An entry has four varints, of at least one byte each.
        let count = input.count(4).ok_or("number of blocks cannot be right")?;
        let mut index = Self { keys: Vec::new(), blocks: Vec::with_capacity(count) };
        let mut offset = data.start;
        for _ in 0..count {
            let (key, entry) = index.read_entry(&mut input).ok_or("entry cannot be decoded")?;
            if entry.handle.offset != offset {
                return Err("blocks do not follow each other");
            }
            offset = entry.handle.end().ok_or("block is past the end")?;
            if index.last().is_some_and(|last| compare(last, (key, entry.seq)).is_ge()) {
                return Err("separators are out of order");
            }
            index.keys.extend_from_slice(key);
            index.blocks.push(entry);
        }
        input.end().ok_or("extra bytes after the last entry")?;
        if offset == data.end { Ok(index) } else { Err("blocks do not fill their part of the file") }
    }

    fn read_entry<'a>(&self, input: &mut Input<'a>) -> Option<(&'a [u8], IndexEntry)> {
        let key = input.bytes().filter(|key| key.len() <= MAX_KEY)?;
        let seq = input.number()?;
        let handle = BlockHandle { offset: input.number()?, len: input.u32()? };
        Some((key, IndexEntry { key_end: self.keys.len() + key.len(), seq, handle }))
    }

    /// Returns the memory that the index uses, in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.keys.len() + self.blocks.len() * size_of::<IndexEntry>()
    }

    /// Returns the number of blocks.
    pub(super) fn len(&self) -> usize {
        self.blocks.len()
    }

    /// Returns the location of a block.
    pub(super) fn handle(&self, block: usize) -> Option<BlockHandle> {
        self.blocks.get(block).map(|entry| entry.handle)
    }

    /// Returns the separator of a block, which is the position between this block and the next one.
    pub(super) fn separator(&self, block: usize) -> Option<(&[u8], Seq)> {
        let entry = self.blocks.get(block)?;
        let previous = block.checked_sub(1).and_then(|previous| self.blocks.get(previous));
        let key_start = previous.map_or(0, |previous| previous.key_end);
        let key = self.keys.get(key_start..entry.key_end)?;
        Some((key, entry.seq))
    }

    /// Returns the first block whose separator is not before `(key, seq)`; the number of blocks if there is
    /// none. A read of one key needs only this block. A cursor that finds no version at or after
    /// `(key, seq)` in it continues with the next block.
    pub(super) fn find(&self, key: &[u8], seq: Seq) -> usize {
        let (mut low, mut high) = (0, self.blocks.len());
        while low < high {
            let middle = low + (high - low) / 2;
            let is_before = self.separator(middle).is_some_and(|end| compare(end, (key, seq)).is_lt());
            if is_before { low = middle + 1 } else { high = middle }
        }
        low
    }

    /// Returns the separator of the last block.
    pub(super) fn last(&self) -> Option<(&[u8], Seq)> {
        self.separator(self.blocks.len().checked_sub(1)?)
    }
}

/// Length of usual separators, in bytes. A longer one makes its partition longer, so that fewer separators
/// stay in memory.
const KEY_BYTES_USUAL: usize = 256;
/// Approximate number of separators in a partition, if they are much longer than [`KEY_BYTES_USUAL`].
const LONG_KEYS_MIN: usize = 64;

/// Filter and index of consecutive data blocks.
#[derive(Debug)]
pub(super) struct Partition {
    pub index: Index,
    pub filter: Filter,
}

impl Partition {
    /// Returns the memory that the partition uses, in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.index.bytes() + self.filter.bytes()
    }
}

/// Location of one data block.
#[derive(Clone, Debug)]
pub(super) struct BlockLocation {
    pub partition: Arc<Partition>,
    /// Number of the partition in the table.
    pub number: usize,
    /// Number of the block in the partition.
    pub block: usize,
}

impl BlockLocation {
    pub(super) fn handle(&self) -> Option<BlockHandle> {
        self.partition.index.handle(self.block)
    }
}

/// Builds the partitions while the data blocks are written.
pub(super) struct PartitionsBuilder {
    /// Length in bytes at which the index of a partition ends.
    bytes_max: usize,
    filter_false_positive: f64,
    filter: FilterBuilder,
    index: IndexBuilder,
    /// True if the current partition has a key.
    has_key: bool,
    /// True if the current partition has a gap.
    has_gap: bool,
    /// Length of the data blocks of the current partition.
    data_bytes: u64,
    /// Complete partitions.
    done: Vec<EncodedPartition>,
    /// Length of their indexes.
    done_index_bytes: usize,
}

/// A complete, encoded partition that is not written to the file yet.
pub(super) struct EncodedPartition {
    /// Last separator of its index.
    last: (Vec<u8>, Seq),
    blocks: u64,
    data_bytes: u64,
    pub filter: Vec<u8>,
    pub index: Vec<u8>,
}

impl PartitionsBuilder {
    pub(super) fn new(bytes_max: usize, filter_false_positive: f64) -> Self {
        Self {
            bytes_max: bytes_max.max(1),
            filter_false_positive,
            filter: FilterBuilder::default(),
            index: IndexBuilder::default(),
            has_key: false,
            has_gap: false,
            data_bytes: 0,
            done: Vec::new(),
            done_index_bytes: 0,
        }
    }

    /// Adds a version, which comes after all previous ones. `begins_block` is true for the first version of a
    /// block, `is_new_key` if the previous version has another key.
    pub(super) fn add(&mut self, key: &[u8], begins_block: bool, is_new_key: bool) {
        if begins_block {
            self.index.separate_from(key);
            self.end_partition_if_full();
        }
        // If the versions of a key are in two partitions, both filters need the key: a read uses only one
        // filter.
        if is_new_key || !self.has_key {
            self.filter.add(key);
            self.has_key = true;
        }
    }

    /// Adds the block that ends with the given version.
    pub(super) fn end_block(&mut self, last_key: &[u8], last_seq: Seq, handle: BlockHandle) {
        self.index.add(last_key, last_seq, handle);
        self.data_bytes += u64::from(handle.len);
    }

    /// Adds a gap that ends at position `(key, seq)`, inclusive.
    pub(super) fn add_gap(&mut self, key: &[u8], seq: Seq, handle: BlockHandle) {
        // The separator of the previous block is exactly its last version, because any version after that may
        // be missing.
        self.index.end();
        self.end_partition_if_full();
        self.end_block(key, seq, handle);
        self.index.end();
        self.has_gap = true;
    }

    /// Returns the length of all indexes so far, before compression.
    pub(super) fn index_bytes(&self) -> usize {
        self.done_index_bytes + self.index.bytes()
    }

    /// Returns all partitions, at least one.
    pub(super) fn finish(mut self) -> Vec<EncodedPartition> {
        self.index.end();
        self.end_partition();
        self.done
    }

    /// Ends the partition if its index is long enough. The last separator of each partition stays in memory
    /// while the table is open. Therefore partitions with long separators may be longer, so that there are
    /// fewer of them.
    fn end_partition_if_full(&mut self) {
        let (last_key, _) = self.index.last();
        let excess_bytes = last_key.len().saturating_sub(KEY_BYTES_USUAL);
        if self.index.bytes() >= self.bytes_max.max(excess_bytes * LONG_KEYS_MIN) {
            self.end_partition();
        }
    }

    fn end_partition(&mut self) {
        let (index, filter) = (std::mem::take(&mut self.index), std::mem::take(&mut self.filter));
        self.done_index_bytes += index.bytes();
        let (key, seq) = index.last();
        self.done.push(EncodedPartition {
            last: (key.to_vec(), seq),
            blocks: index.blocks(),
            data_bytes: std::mem::take(&mut self.data_bytes),
            filter: match std::mem::take(&mut self.has_gap) {
                true => containing_every_key(),
                false => filter.build(self.filter_false_positive),
            },
            index: index.finish(),
        });
        self.has_key = false;
    }
}

/// Encodes the top-level index. `stored` has the lengths of the partitions' filters and indexes in the file.
pub(super) fn encode_top_level_index(partitions: &[EncodedPartition], stored: &[(u32, u32)]) -> Vec<u8> {
    let mut out = Vec::new();
    varint::put(&mut out, partitions.len() as u64);
    for (partition, (filter_len, index_len)) in partitions.iter().zip(stored) {
        let (last_key, last_seq) = &partition.last;
        varint::put_bytes(&mut out, last_key);
        let (filter_len, index_len) = (u64::from(*filter_len), u64::from(*index_len));
        let numbers = [*last_seq, partition.blocks, partition.data_bytes, filter_len, index_len];
        numbers.into_iter().for_each(|number| varint::put(&mut out, number));
    }
    out
}

/// A decoded top-level index.
#[derive(Debug)]
pub(super) struct TopLevelIndex {
    entries: Vec<TopEntry>,
}

/// Top-level index entry of a partition.
#[derive(Debug)]
pub(super) struct TopEntry {
    /// Separator of the partition's last block.
    pub last: (Box<[u8]>, Seq),
    /// Number of data blocks in the partition.
    pub blocks: u64,
    /// Range of these data blocks in the file.
    pub data: Range<u64>,
    pub filter: BlockHandle,
    pub index: BlockHandle,
}

impl TopEntry {
    pub(super) fn separator(&self) -> (&[u8], Seq) {
        (&self.last.0, self.last.1)
    }

    /// Reads the entry of a partition whose data blocks begin at `data_start`, and its filter at
    /// `filter_start`.
    fn read(input: &mut Input<'_>, data_start: u64, filter_start: u64) -> Option<Self> {
        let key = input.bytes().filter(|key| key.len() <= MAX_KEY)?;
        let (seq, blocks) = (input.number()?, input.number()?);
        let data_end = data_start.checked_add(input.number()?)?;
        let filter = BlockHandle { offset: filter_start, len: input.u32()? };
        let index = BlockHandle { offset: filter.end()?, len: input.u32()? };
        Some(Self { last: (key.into(), seq), blocks, data: data_start..data_end, filter, index })
    }
}

impl TopLevelIndex {
    /// Decodes a top-level index. Checks that the data blocks fill the file up to the start of `stored`, and
    /// that the filters and indexes fill `stored`.
    pub(super) fn parse(content: &[u8], stored: BlockHandle) -> Result<Self, &'static str> {
        let mut input = Input::new(content);
        // An entry has six varints, of at least one byte each.
        let count = input.count(6).ok_or("number of partitions cannot be right")?;
        let mut entries: Vec<TopEntry> = Vec::with_capacity(count);
        // Ends of the previous partition's data blocks, and of its index.
        let (mut data_end, mut index_end) = (0, stored.offset);
        for _ in 0..count {
            let entry =
                TopEntry::read(&mut input, data_end, index_end).ok_or("partition cannot be decoded")?;
            let last = entries.last().map(TopEntry::separator);
            if last.is_some_and(|last| compare(last, entry.separator()).is_ge()) {
                return Err("partitions are out of order");
            }
            data_end = entry.data.end;
            index_end = entry.index.end().ok_or("partition is past the end")?;
            entries.push(entry);
        }
        input.end().ok_or("extra bytes after the last partition")?;
        let fills = data_end == stored.offset && Some(index_end) == stored.end();
        if fills { Ok(Self { entries }) } else { Err("partitions do not fill their section") }
    }

    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(super) fn get(&self, number: usize) -> Option<&TopEntry> {
        self.entries.get(number)
    }

    /// Returns the number of blocks in all partitions.
    pub(super) fn blocks(&self) -> u64 {
        self.entries.iter().fold(0, |sum, entry| sum.saturating_add(entry.blocks))
    }

    /// Returns the first partition whose last separator is not before `(key, seq)`; the number of partitions
    /// if there is none.
    pub(super) fn find(&self, key: &[u8], seq: Seq) -> usize {
        self.entries.partition_point(|entry| compare(entry.separator(), (key, seq)).is_lt())
    }
}

#[cfg(test)]
#[path = "index_tests.rs"]
mod tests;
