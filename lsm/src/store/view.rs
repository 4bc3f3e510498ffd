//! Immutable view of memtables and tables for reads. Each change replaces the whole view.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use kv_manifest::{KeySpaces, SegmentRef, TableMeta};
use kv_vfs::planted_bug;
use kv_vlog::{LogTime, Position};

use super::ownership::Ownership;
use super::pins::Pin;
use crate::compaction::LEVELS;
use crate::error::StoreError;
use crate::extras::StoredVersion;
use crate::key::{InternalValue, Seq};
use crate::memtable::Memtable;
use crate::table::TableReader;

/// Monotonic times since which the versions of a table wait for merges. `None`: since before this process.
#[derive(Clone, Copy, Debug, Default)]
pub struct TableAge {
    /// All tombstones of the table were written at this time or later.
    pub tombstones_since: Option<Duration>,
    /// Time of the oldest write that no merge has brought into the deepest level. In that level: time of the last merge.
    pub unmerged_since: Option<Duration>,
}

/// A table, with its level. An obsolete table's file is deleted when `reader` is dropped by its last owner.
#[doc(hidden)]
#[derive(Debug)]
pub struct Table {
    /// Record in the manifest, but `refs` has only their sum: a large store has millions of them.
    pub meta: TableMeta,
    pub reader: Arc<TableReader>,
    pub age: TableAge,
    /// True if keys of a dropped key space were found in the table, which a merge would remove.
    pub has_dropped_keys: AtomicBool,
}

impl Table {
    pub fn new(mut meta: TableMeta, reader: Arc<TableReader>, age: TableAge) -> Self {
        let sum = meta.refs.iter().copied().reduce(|sum, refs| SegmentRef {
            segment: 0,
            count: sum.count.saturating_add(refs.count),
            bytes: sum.bytes.saturating_add(refs.bytes),
        });
        meta.refs = sum.into_iter().collect();
        Self { meta, reader, age, has_dropped_keys: AtomicBool::new(false) }
    }

    /// Returns the same table in another level.
    pub(crate) fn at_level(&self, level: u8) -> Self {
        let meta = TableMeta { level, ..self.meta.clone() };
        let has_dropped_keys = self.has_dropped_keys.load(Ordering::Acquire).into();
        Self { meta, reader: self.reader.clone(), age: self.age, has_dropped_keys }
    }

    /// Deletes the file after its last reader has ended. Call it only after the change-set that removes the
    /// table from the manifest is durable.
    pub(crate) fn mark_obsolete(&self) {
        self.reader.mark_obsolete();
    }
}

/// All tables, by level.
#[derive(Clone, Debug, Default)]
pub struct Levels {
    /// Level 0: newest first. Deeper levels: by key, disjoint.
    pub levels: [Vec<Arc<Table>>; LEVELS],
    /// Tables of an unfinished transfer. Only their references count: reads and compactions ignore them.
    pub staged: Vec<Arc<Table>>,
}

impl Levels {
    /// Adds a table to its level, in the order of the level.
    pub(crate) fn add(&mut self, table: Arc<Table>) {
        let is_read = table.meta.is_staged() && planted_bug::is("read sees a staged run");
        let level = if is_read { 0 } else { usize::from(table.meta.level) };
        let Some(tables) = self.levels.get_mut(level) else { return self.staged.push(table) };
        tables.push(table);
        if level == 0 {
            tables.sort_by_key(|t| std::cmp::Reverse((t.meta.seq_max, t.meta.id)));
        } else {
            tables.sort_by(|a, b| a.meta.smallest.cmp(&b.meta.smallest));
        }
    }

    /// Removes tables, and returns them.
    pub(crate) fn remove(&mut self, ids: &[u64]) -> Vec<Arc<Table>> {
        let mut removed = Vec::new();
        for level in self.levels.iter_mut().chain([&mut self.staged]) {
            level.retain(|table| {
                let is_removed = ids.contains(&table.meta.id);
                if is_removed {
                    removed.push(table.clone());
                }
                !is_removed
            });
        }
        removed
    }

    /// All tables with contents of the store.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<Table>> {
        self.levels.iter().flatten()
    }

    /// All tables that keep values.
    pub(crate) fn iter_with_staged(&self) -> impl Iterator<Item = &Arc<Table>> {
        self.iter().chain(&self.staged)
    }

    fn find(&self, key: &[u8], seq: Seq) -> Result<Option<StoredVersion>, StoreError> {
        let [level0, deeper @ ..] = &self.levels;
        let covers = |table: &&Arc<Table>| *table.meta.smallest <= *key && key <= &*table.meta.largest;
        // Level 0 tables hold disjoint ranges of sequence numbers, newest first. So the first match is the
        // newest version.
        for table in level0.iter().filter(covers) {
            if let Some(found) = table.reader.find_version(key, seq)? {
                return Ok(Some(found));
            }
        }
        for level in deeper {
            let at = level.partition_point(|table| &*table.meta.largest < key);
            if let Some(table) = level.get(at).filter(covers)
                && let Some(found) = table.reader.find_version(key, seq)?
            {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }
}

/// A memtable that takes no more writes and waits for its flush.
#[derive(Debug)]
pub struct ImmutableMemtable {
    pub memtable: Arc<Memtable>,
    /// The last entry applied to the memtable.
    pub last_entry: Position,
    /// The membership as of that entry.
    pub membership: Option<(Position, Bytes)>,
    /// Running checksum of the log up to that entry; `None`: unknown.
    pub log_checksum: Option<u64>,
    /// Encoded client sessions as of that entry; `None`: those of the previous memtable.
    pub sessions: Option<Vec<u8>>,
    /// The ownership as of that entry.
    pub ownership: Option<Arc<Ownership>>,
    /// Monotonic time at which the memtable began; `None`: before this process.
    pub since: Option<Duration>,
    /// Bytes of log that were applied to the memtable.
    pub log_bytes: u64,
}

/// Memtables and tables as of one time, for reads, and a pin that keeps their files.
#[derive(Clone, Debug)]
pub struct TreeView {
    pub active: Arc<Memtable>,
    /// Oldest first.
    pub frozen: Vec<Arc<ImmutableMemtable>>,
    pub tables: Arc<Levels>,
    /// Keeps the segment files that memtables and tables point into.
    pub pin: Pin,
    /// True if any value in the tables or frozen memtables has an expiry.
    pub expires: bool,
    /// Invariant: no key of these key spaces was removed from `tables`.
    pub key_spaces: Arc<KeySpaces>,
}

impl TreeView {
    /// Updates `expires`. Call it after memtables or tables have changed.
    pub(crate) fn note_expiring(&mut self) {
        let in_table = |table: &Arc<Table>| table.reader.properties().expiries.count > 0;
        self.expires =
            self.frozen.iter().any(|frozen| frozen.memtable.expires()) || self.tables.iter().any(in_table);
    }

    /// Returns true if reads depend on the time.
    pub(crate) fn may_expire(&self) -> bool {
        self.expires || self.active.expires()
    }

    /// Returns true if a value may expire after `time` and not after `now`.
    pub(crate) fn expires_between(&self, time: LogTime, now: LogTime) -> bool {
        let in_table = |table: &Arc<Table>| table.reader.properties().expiries.between(time, now);
        self.active.expires_between(time, now)
            || self.expires
                && (self.frozen.iter().any(|frozen| frozen.memtable.expires_between(time, now))
                    || self.tables.iter().any(in_table))
    }

    /// The newest version of a key that is not newer than `seq`.
    pub(crate) fn get(&self, key: &[u8], seq: Seq) -> Result<Option<(Seq, InternalValue)>, StoreError> {
        Ok(self.find(key, seq)?.map(StoredVersion::without_extras))
    }

    /// [`TreeView::get`] with the extras of the version.
    pub fn find(&self, key: &[u8], seq: Seq) -> Result<Option<StoredVersion>, StoreError> {
        if let Some(found) = self.active.find(key, seq) {
            return Ok(Some(found));
        }
        for frozen in self.frozen.iter().rev() {
            if let Some(found) = frozen.memtable.find(key, seq) {
                return Ok(Some(found));
            }
        }
        self.tables.find(key, seq)
    }

    /// Returns true if a memtable holds a version of the key that is not newer than `seq`: finding it needs
    /// no disk.
    pub fn is_in_memtable(&self, key: &[u8], seq: Seq) -> bool {
        self.active.get(key, seq).is_some()
            || self.frozen.iter().any(|frozen| frozen.memtable.get(key, seq).is_some())
    }
}
