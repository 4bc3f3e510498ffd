//! Storage statistics of a node. Counters begin when the node starts; sizes are current.

use serde::{Deserialize, Serialize};

/// Storage statistics of one node.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Stats {
    /// Number of the node.
    pub node_id: u64,
    /// Levels of tables, from level 0 on.
    pub levels: Vec<Level>,
    /// Data that is only in memory and in the log.
    pub memory: Memory,
    /// Segments: files with the log and large values.
    pub segments: Segments,
    /// Disk usage.
    pub disk: Disk,
    /// Bytes written into the data directory.
    pub written: Written,
    /// Cost of key reads.
    pub reads: Reads,
    /// Cache of table blocks, and open table files.
    pub block_cache: BlockCache,
    /// Cache of values.
    pub value_cache: ValueCache,
    /// Write stalls.
    pub stalls: Stalls,
    /// Memtables written out as tables.
    pub flushes: Flushes,
    /// Compactions of tables.
    pub compactions: Compactions,
    /// Value GC.
    pub gc: GcTotals,
}

/// The tables of one level.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Level {
    /// Number of the level.
    pub level: u64,
    /// Number of tables.
    pub tables: u64,
    /// Bytes of these tables.
    pub bytes: u64,
    /// Versions in these tables.
    pub entries: u64,
    /// Tombstones among these versions.
    pub tombstones: u64,
    /// Number of values in segments that these tables point to.
    pub values: u64,
    /// Bytes of these values after compression.
    pub value_bytes: u64,
}

/// Memtables and open snapshots.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Memory {
    /// Estimated memory of all memtables, in bytes.
    pub memtable_bytes: u64,
    /// Memtables that wait for their flush.
    pub memtables_waiting: u64,
    /// Log bytes whose entries are not in tables yet. A restart reads them again.
    pub unflushed_bytes: u64,
    /// Bytes appended to the log and not yet durable.
    pub waiting_bytes: u64,
    /// Number of different read points of open snapshots.
    pub snapshots: u64,
}

/// Segments, recycled files and obsolete files.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Segments {
    /// Number of segments.
    pub count: u64,
    /// Bytes in use in the files of segments.
    pub bytes: u64,
    /// Bytes of values that tables point to.
    pub live_bytes: u64,
    /// All other bytes in use: garbage, headers, and entries that are not in tables yet.
    pub garbage_bytes: u64,
    /// Number of recycled files.
    pub recycled_files: u64,
    /// Bytes of recycled files.
    pub recycled_bytes: u64,
    /// Bytes of obsolete files that a reader still needs.
    pub held_bytes: u64,
}

/// Disk usage, and the minimum that is needed.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Disk {
    /// Disk usage of the data directory, with obsolete files and preallocated space.
    pub bytes: u64,
    /// Minimum that is needed: tables, the values that they point to, and entries that are only in the log.
    pub needed_bytes: u64,
    /// Disk usage divided by the minimum that is needed.
    pub amplification: Option<f64>,
}

/// Bytes written into the data directory.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Written {
    /// Keys and values that users wrote, before compression.
    pub user_bytes: u64,
    /// Bytes of segments.
    pub segment_bytes: u64,
    /// Part of `segment_bytes` that value GC wrote.
    pub gc_bytes: u64,
    /// Bytes of tables.
    pub table_bytes: u64,
    /// Bytes of the manifest and of copies that recovery makes.
    pub other_bytes: u64,
    /// Bytes written per byte that users wrote; `None` before the first write.
    pub amplification: Option<f64>,
}

/// Cost of key reads, without scans.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Reads {
    /// Number of requested keys.
    pub gets: u64,
    /// Data blocks of tables read from the disk for these keys.
    pub blocks: u64,
    /// Values, or parts of values, read from segments for these keys.
    pub values: u64,
    /// Blocks and values read per key; `None` before the first read.
    pub amplification: Option<f64>,
}

/// Cache of table blocks, and open table files.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct BlockCache {
    /// Blocks found in the cache.
    pub hits: u64,
    /// Blocks that were not in the cache.
    pub misses: u64,
    /// Bytes in the cache.
    pub bytes: u64,
    /// Maximum size of the cache in bytes.
    pub bytes_max: u64,
    /// Data blocks read from the disk for any purpose, including scans and compactions.
    pub blocks_read: u64,
    /// Bytes read from the disk for blocks of all kinds.
    pub bytes_read: u64,
    /// Tables whose file is open.
    pub open_files: u64,
    /// Number of times that a table file was opened.
    pub files_opened: u64,
}

/// Cache of values.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ValueCache {
    /// Values found in the cache.
    pub hits: u64,
    /// Values that were not in the cache.
    pub misses: u64,
    /// Number of values in the cache.
    pub values: u64,
    /// Bytes of these values.
    pub bytes: u64,
    /// Maximum size of the cache in bytes; 0: the cache is off.
    pub bytes_max: u64,
}

/// Write stalls.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Stalls {
    /// Number of throttled writes.
    pub slowed: u64,
    /// Part of `slowed`: writes throttled so that value GC keeps up, because space amplification is near its
    /// limit.
    pub slowed_for_space: u64,
    /// Number of writes stopped until a flush or a compaction ended.
    pub stopped: u64,
    /// Sum of all waits, in microseconds.
    pub micros_sum: u64,
    /// Part of `micros_sum`: waits of the writes in `slowed_for_space`.
    pub space_micros_sum: u64,
    /// Longest wait, in microseconds.
    pub micros_max: u64,
    /// Histogram of the waits, the shortest first. Ranges without a wait are left out.
    pub waits: Vec<Waits>,
}

/// Number of waits whose duration is in one range.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Waits {
    /// End of the range (exclusive), in microseconds. The range begins at half of it.
    pub below_micros: u64,
    /// Number of waits in the range.
    pub count: u64,
}

/// Memtables written out as tables.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Flushes {
    /// Number of flushes so far.
    pub done: u64,
    /// True while a flush runs.
    pub running: bool,
}

/// Compactions of tables.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Compactions {
    /// Number of running compactions.
    pub running: u64,
    /// Highest number that ran at the same time.
    pub running_max: u64,
    /// Number of finished merges.
    pub merges: u64,
    /// Number of compactions that only moved tables to another level.
    pub moves: u64,
    /// Bytes of tables that merges read.
    pub read_bytes: u64,
    /// Bytes of tables that merges wrote.
    pub written_bytes: u64,
}

/// Statistics of value GC since the node was started.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct GcTotals {
    /// Number of garbage collections.
    pub runs: u64,
    /// Files made obsolete.
    pub files: u64,
    /// Values copied.
    pub values: u64,
    /// Bytes read.
    pub read_bytes: u64,
    /// Bytes written.
    pub written_bytes: u64,
    /// Bytes of the obsolete files.
    pub freed_bytes: u64,
}
