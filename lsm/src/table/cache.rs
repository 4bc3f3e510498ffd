//! Caches that all tables of a store share: cached blocks, and a limited number of open files.

use std::cell::Cell;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use kv_vfs::{File, Hashes, OpenFiles, SharedFile};
use quick_cache::sync::{Cache, DefaultLifecycle};
use quick_cache::{OptionsBuilder, Weighter};

use super::block::Block;
use super::index::Partition;
use crate::error::TableError;

/// Approximate memory of a cache entry in addition to its content, in bytes.
const ENTRY_OVERHEAD: u64 = 128;
/// Smallest capacity of a shard of the block cache, in bytes. A large block must fit in one shard.
const SHARD_BYTES_MIN: u64 = 1 << 20;
const SHARDS_MAX: u64 = 16;

/// Use of the cache by a read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum CacheUse {
    /// Uses cached blocks and adds others to the cache: for reads that users wait for.
    #[default]
    Fill,
    /// Uses cached blocks, but adds none: for bulk reads.
    Peek,
    /// Reads every block from the disk: to find damage.
    Bypass,
}

/// Statistics of the caches. Counters start at 0 when the caches are created.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CacheStats {
    /// Number of blocks and index partitions that were found in the cache, by reads that also fill it.
    pub hits: u64,
    /// Number of blocks and index partitions that these reads did not find in the cache.
    pub misses: u64,
    /// Number of data blocks read from the disk, including bulk reads.
    pub data_blocks_read: u64,
    /// Bytes read from the disk for blocks of all kinds.
    pub bytes_read: u64,
    /// Current size of the block cache, in bytes.
    pub bytes: u64,
    /// Capacity of the block cache, in bytes.
    pub bytes_max: u64,
    /// Number of table files that are open.
    pub open_files: u64,
    /// Number of times that a table file was opened.
    pub files_opened: u64,
}

thread_local! {
    /// Number of data blocks that this thread has read from the disk.
    static READ_BY_THREAD: Cell<u64> = const { Cell::new(0) };
}

/// Returns the number of data blocks that this thread has read from the disk. The difference between two
/// calls is the number of blocks read in between.
pub(crate) fn data_blocks_read_by_thread() -> u64 {
    READ_BY_THREAD.with(Cell::get)
}

/// File number of a table, and offset of the block in the file.
type Key = (u64, u64);

#[derive(Clone, Debug)]
pub(super) enum Cached {
    Block(Block),
    Partition(Arc<Partition>),
}

impl Cached {
    fn bytes(&self) -> usize {
        match self {
            Cached::Block(block) => block.bytes(),
            Cached::Partition(partition) => partition.bytes(),
        }
    }
}

#[derive(Clone, Debug)]
struct ByBytes;

impl Weighter<Key, Cached> for ByBytes {
    fn weight(&self, _: &Key, cached: &Cached) -> u64 {
        cached.bytes() as u64 + ENTRY_OVERHEAD
    }
}

/// Cache of blocks by file number and offset, and of open files by number. File numbers are never reused. So
/// no read finds cached blocks of a removed table.
#[derive(Debug)]
pub struct TableCaches {
    blocks: Cache<Key, Cached, ByBytes, Hashes>,
    pub(super) files: Arc<OpenFiles>,
    hits: AtomicU64,
    misses: AtomicU64,
    data_blocks_read: AtomicU64,
    bytes_read: AtomicU64,
}

impl TableCaches {
    /// Creates caches for about `block_bytes` bytes of blocks, and at most `files` open files.
    #[must_use]
    pub fn new(block_bytes: u64, files: usize) -> Arc<Self> {
        let blocks = cache_options(block_bytes, SHARD_BYTES_MIN);
        Arc::new(Self {
            blocks: Cache::with_options(blocks, ByBytes, Hashes::default(), DefaultLifecycle::default()),
            files: OpenFiles::new(files),
            hits: AtomicU64::new(0),
            misses: AtomicU64::new(0),
            data_blocks_read: AtomicU64::new(0),
            bytes_read: AtomicU64::new(0),
        })
    }

    /// Returns the current statistics.
    #[must_use]
    pub fn stats(&self) -> CacheStats {
        let load = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        CacheStats {
            hits: load(&self.hits),
            misses: load(&self.misses),
            data_blocks_read: load(&self.data_blocks_read),
            bytes_read: load(&self.bytes_read),
            bytes: self.blocks.weight(),
            bytes_max: self.blocks.capacity(),
            open_files: self.files.count(),
            files_opened: self.files.opened(),
        }
    }

    pub(super) fn get(&self, file: u64, offset: u64, cache: CacheUse) -> Option<Cached> {
        match cache {
            CacheUse::Fill => {
                let found = self.blocks.get(&(file, offset));
                self.hits.fetch_add(u64::from(found.is_some()), Ordering::Relaxed);
                found
            }
            CacheUse::Peek => self.blocks.peek(&(file, offset)),
            CacheUse::Bypass => None,
        }
    }

    pub(super) fn put(&self, file: u64, offset: u64, cache: CacheUse, cached: impl FnOnce() -> Cached) {
        if cache == CacheUse::Fill {
            // `get` counts no misses. Otherwise a read that must not wait for the disk would count twice,
            // because it fails after `get` and is repeated.
            self.misses.fetch_add(1, Ordering::Relaxed);
            self.blocks.insert((file, offset), cached());
        }
    }

    pub(super) fn remove(&self, file: u64, offset: u64) {
        self.blocks.remove(&(file, offset));
    }

    pub(super) fn count_data_block(&self) {
        READ_BY_THREAD.with(|count| count.set(count.get() + 1));
        self.data_blocks_read.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn count_read(&self, bytes: usize) {
        self.bytes_read.fetch_add(bytes as u64, Ordering::Relaxed);
    }
}

/// Returns the options of a cache with a capacity of `bytes`. Each shard has at least `shard_bytes_min`
/// bytes, or the cache has only one shard.
pub(crate) fn cache_options(bytes: u64, shard_bytes_min: u64) -> quick_cache::Options {
    let shards = (bytes / shard_bytes_min).clamp(1, SHARDS_MAX) as usize;
    // Estimate for items of 4 KiB, the default length of a data block.
    let items = (bytes / 4096) as usize;
    let mut options = OptionsBuilder::new();
    options.shards(shards).weight_capacity(bytes.max(1)).estimated_items_capacity(items.max(1));
    match options.build() {
        Ok(options) => options,
        Err(error) => unreachable!("both capacities are given: {error}"),
    }
}

/// The file of a table.
#[derive(Debug)]
pub(super) enum TableFile {
    /// File that stays open as long as the table.
    Alone(Arc<dyn File>),
    /// File that may be closed when too many files are open, and is reopened by the next read.
    Shared { file: SharedFile, caches: Arc<TableCaches> },
    /// File that is missing, or has no readable block, with the reason. Only tools open such tables.
    Lost(PathBuf, String),
}

impl TableFile {
    pub(super) fn caches(&self) -> Option<&TableCaches> {
        match self {
            TableFile::Alone(_) | TableFile::Lost(..) => None,
            TableFile::Shared { caches, .. } => Some(caches),
        }
    }

    /// Returns the open file. Reopens it if it was closed.
    pub(super) fn get(&self) -> Result<Arc<dyn File>, TableError> {
        match self {
            TableFile::Alone(file) => Ok(file.clone()),
            TableFile::Shared { file, .. } => Ok(file.get()?),
            TableFile::Lost(path, why) => Err(TableError::corruption(path, 0, why)),
        }
    }
}
