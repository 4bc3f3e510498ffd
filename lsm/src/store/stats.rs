//! Statistics of the store, its tables and its segments.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use kv_manifest::names::FileName;
use kv_manifest::{ManifestState, names};
use kv_vfs::{DirEntry, Vfs};

use super::manifest::segment_input;
use super::stalls::StallStats;
use super::view::Levels;
use super::{Store, StoreInner};
use crate::compaction::LEVELS;
use crate::compaction::jobs::CompactionStats;
use crate::compaction::value_bytes;
use crate::error::StoreError;
use crate::gc::parts::CountedParts;
use crate::gc::state::GcStats;
use crate::gc::urgent_bytes;
use crate::read::value_cache::ValueCacheStats;
use crate::table::CacheStats;

/// The tables of one level.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LevelStats {
    /// Number of tables.
    pub tables: u64,
    /// Length of the tables in bytes.
    pub bytes: u64,
    /// Versions in the tables, tombstones included.
    pub entries: u64,
    /// Tombstones in the tables.
    pub tombstones: u64,
    /// Number of values that the tables point to.
    pub values: u64,
    /// Bytes of these values, as stored.
    pub value_bytes: u64,
}

/// Bytes written into the data directory since the store was opened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WriteStats {
    /// Keys and values of applied operations, before compression. Excludes states that were received from
    /// another node.
    pub user_bytes: u64,
    /// Bytes written to segment files: by the log, by value GC, and for received states.
    pub segment_bytes: u64,
    /// Part of `segment_bytes` that value GC has written.
    pub gc_bytes: u64,
    /// Bytes written to tables: by flushes and compactions, and for received states.
    pub table_bytes: u64,
    /// Bytes written to all other files: the manifest, and temporary copies of segments during recovery.
    pub other_bytes: u64,
}

/// Cost of key reads since the store was opened, without iterators and scans.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReadStats {
    /// Keys that were read.
    pub gets: u64,
    /// Data blocks of tables read from the disk for them.
    pub blocks: u64,
    /// Values, or parts of values, read from segments for them.
    pub values: u64,
}

/// Sizes and counters of a store. Counters begin when it is opened.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Stats {
    /// The levels of tables, from level 0 on.
    pub levels: Vec<LevelStats>,
    /// Memory of all memtables, in bytes; estimated.
    pub memtable_bytes: u64,
    /// Memtables that wait for their flush.
    pub memtables_waiting: u64,
    /// Bytes of log that are in no table yet: a restart reads them again.
    pub unflushed_bytes: u64,
    /// Number of segments.
    pub segments: u64,
    /// Bytes in use in segment files.
    pub segment_bytes: u64,
    /// Bytes of values that tables point to.
    pub live_bytes: u64,
    /// Part of `live_bytes` that is in cold files, and so not on the disk.
    pub cold_live_bytes: u64,
    /// Number of recycled files.
    pub recycled_files: u64,
    /// Length of the recycled files in bytes.
    pub recycled_bytes: u64,
    /// Bytes of obsolete segment files that a reader may still use.
    pub held_bytes: u64,
    /// Disk usage of the data directory in bytes, preallocated space included. With more than 1,000 segments, files that the
    /// store does not know may be counted minutes late.
    pub disk_bytes: u64,
    /// Bytes appended to the log and not yet durable.
    pub waiting_bytes: u64,
    /// Number of different read points that open snapshots pin.
    pub snapshots: u64,
    /// Bytes written.
    pub written: WriteStats,
    /// Cost of reads.
    pub reads: ReadStats,
    /// Caches of tables.
    pub caches: CacheStats,
    /// The cache of values.
    pub value_cache: ValueCacheStats,
    /// Write stalls.
    pub stalls: StallStats,
    /// Memtables written out as tables.
    pub flushes: u64,
    /// True while a memtable is being flushed.
    pub is_flushing: bool,
    /// Compactions.
    pub compactions: CompactionStats,
    /// Number of running compactions.
    pub compactions_running: u64,
    /// GC jobs.
    pub collected: GcStats,
}

impl WriteStats {
    /// Returns the total of written bytes.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.segment_bytes + self.table_bytes + self.other_bytes
    }

    /// Returns the write amplification: bytes written per user byte. `None` if there are no user bytes.
    #[must_use]
    pub fn amplification(&self) -> Option<f64> {
        ratio(self.bytes(), self.user_bytes)
    }
}

impl ReadStats {
    /// Returns the read amplification: blocks and values read per key. `None` if no key was read.
    #[must_use]
    pub fn amplification(&self) -> Option<f64> {
        ratio(self.blocks + self.values, self.gets)
    }
}

impl Stats {
    /// Returns the segment bytes that no table points to: garbage, framing, and data that is not flushed yet.
    #[must_use]
    pub fn garbage_bytes(&self) -> u64 {
        self.segment_bytes.saturating_sub(self.live_bytes)
    }

    /// Returns the estimated minimum disk usage: tables, the values that they point to, and the part of the
    /// log that is not flushed yet. Overwritten data counts until a compaction finds it.
    #[must_use]
    pub fn needed_bytes(&self) -> u64 {
        let tables: u64 = self.levels.iter().map(|level| level.bytes).sum();
        tables + self.live_bytes.saturating_sub(self.cold_live_bytes) + self.unflushed_bytes
    }

    /// Returns the disk usage divided by the minimum that is needed; `None` for an empty store.
    #[must_use]
    pub fn space_amplification(&self) -> Option<f64> {
        ratio(self.disk_bytes, self.needed_bytes())
    }
}

fn ratio(dividend: u64, divisor: u64) -> Option<f64> {
    (divisor > 0).then(|| dividend as f64 / divisor as f64)
}

/// Free disk space, for a server that must refuse writes before the disk is full.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskSpace {
    /// Free space on the file system, in bytes.
    pub available_bytes: u64,
    /// Free space below which a server should refuse writes, in bytes. Otherwise the log may run out of
    /// space, which ends the process. Depends on the length of segments, which depends on the stored data and
    /// the free space.
    pub reserve_bytes: u64,
}

/// Result of [`Db::verify`](crate::Db::verify).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Verification {
    /// Number of checked tables.
    pub tables: u64,
    /// Number of checked segments. The open segment is checked up to the end of what is written.
    pub segments: u64,
}

impl Store {
    /// Returns the bytes of values that tables point to. Excludes data that is not flushed yet. Includes
    /// overwritten values until a compaction finds them.
    #[must_use]
    pub fn live_bytes(&self) -> u64 {
        self.shared.manifest.live_bytes()
    }

    /// Returns the part of [`Store::live_bytes`] that is on the disk, and not in cold files.
    #[must_use]
    pub fn local_live_bytes(&self) -> u64 {
        self.shared.manifest.local_live_bytes()
    }

    /// Returns the free disk space.
    ///
    /// # Errors
    /// The free disk space cannot be read.
    pub fn disk_space(&self) -> Result<DiskSpace, StoreError> {
        let StoreInner { tree, manifest, .. } = &*self.shared;
        let space = tree.vfs.space(&tree.dir)?;
        let limits = tree.options.gc_limits(manifest.live_bytes(), space);
        let reserve_bytes = limits.write_reserve_bytes(&tree.options.gc);
        Ok(DiskSpace { available_bytes: space.available, reserve_bytes })
    }

    /// Returns the free space below which GC of a large store is urgent, in bytes.
    ///
    /// # Errors
    /// The size of the disk cannot be read.
    pub fn urgent_free_bytes(&self) -> Result<u64, StoreError> {
        let StoreInner { tree, manifest, .. } = &*self.shared;
        Ok(urgent_bytes(manifest.local_live_bytes(), tree.vfs.space(&tree.dir)?))
    }

    /// Returns the current statistics. Lists the data directory if it is small, but reads no file.
    ///
    /// # Errors
    /// The data directory cannot be listed.
    pub fn stats(&self) -> Result<Stats, StoreError> {
        let StoreInner { tree, log, counters, .. } = &*self.shared;
        let view = tree.view();
        let frozen: usize = view.frozen.iter().map(|frozen| frozen.memtable.approximate_bytes()).sum();
        let totals = self.shared.manifest.recent_totals();
        let free = log.recycler().files();
        let open_bytes: u64 = totals.open.iter().filter_map(|segment| log.written(*segment)).sum();
        let (compactions, compactions_running) = {
            let compactions = self.shared.compactions.lock();
            (compactions.stats, compactions.running())
        };
        let load = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        Ok(Stats {
            levels: levels(&view.tables, &self.shared.manifest.parts.last()),
            memtable_bytes: (view.active.approximate_bytes() + frozen) as u64,
            memtables_waiting: view.frozen.len() as u64,
            unflushed_bytes: tree.unflushed_bytes(),
            segments: totals.segments,
            segment_bytes: totals.sealed_bytes + open_bytes,
            live_bytes: totals.live_bytes,
            cold_live_bytes: totals.cold_live_bytes,
            recycled_files: free.len() as u64,
            recycled_bytes: free.iter().map(|file| file.bytes).sum(),
            held_bytes: self.shared.gc_state.obsolete_files.bytes(),
            disk_bytes: self.shared.directory_size.bytes(&self.shared)?,
            waiting_bytes: log.unsynced_bytes(),
            snapshots: tree.open_snapshots() as u64,
            written: self.write_stats(),
            reads: ReadStats {
                gets: load(&counters.gets),
                blocks: load(&counters.get_blocks),
                values: self.values.read_for_gets(),
            },
            caches: tree.caches.stats(),
            value_cache: self.values.cache_stats(),
            stalls: self.stall_stats(),
            flushes: load(&counters.flushes),
            is_flushing: counters.is_flushing.load(Ordering::Relaxed),
            compactions,
            compactions_running,
            collected: self.gc_stats(),
        })
    }

    /// Returns the levels of tables, from level 0 on.
    #[must_use]
    pub fn levels(&self) -> Vec<LevelStats> {
        levels(&self.shared.tree.view().tables, &self.shared.manifest.parts.last())
    }

    /// Returns the time by the clock of the store, in ms since 1970.
    #[must_use]
    pub fn unix_ms(&self) -> u64 {
        self.shared.clock.unix_ms()
    }

    /// Returns the number of files that can still be created on the file system of the data directory. `None`: it has no
    /// fixed number.
    ///
    /// # Errors
    /// The number cannot be read.
    pub fn free_files(&self) -> Result<Option<u64>, StoreError> {
        let tree = &self.shared.tree;
        Ok(tree.vfs.free_files(&tree.dir)?)
    }

    /// Returns the written bytes since the store was opened. Does not block.
    #[must_use]
    pub fn write_stats(&self) -> WriteStats {
        let StoreInner { counters, written, .. } = &*self.shared;
        WriteStats {
            user_bytes: counters.user_bytes.load(Ordering::Relaxed),
            segment_bytes: written.segments.load(Ordering::Relaxed),
            gc_bytes: self.gc_stats().written_bytes,
            table_bytes: written.tables.load(Ordering::Relaxed),
            other_bytes: written.others.load(Ordering::Relaxed),
        }
    }
}

fn levels(tables: &Levels, parts: &CountedParts) -> Vec<LevelStats> {
    let mut repeated_in = parts.repeated_by_table();
    let mut levels = vec![LevelStats::default(); LEVELS];
    for table in tables.iter() {
        if let Some(level) = levels.get_mut(usize::from(table.meta.level)) {
            level.tables += 1;
            level.bytes += table.meta.bytes;
            level.entries += table.meta.entries;
            level.tombstones += table.meta.tombstones;
            let repeated = repeated_in(table.meta.id);
            level.values +=
                table.meta.refs.iter().map(|refs| refs.count).sum::<u64>().saturating_sub(repeated.values);
            level.value_bytes += value_bytes(&table.meta).saturating_sub(repeated.bytes);
        }
    }
    levels
}

/// A segment or a recycled file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SegmentInfo {
    /// Logical number of the segment; 0 for a recycled file.
    pub segment: u64,
    /// Number of its file.
    pub file: u64,
    /// Bytes in use; for the open segment, the bytes written so far.
    pub bytes: u64,
    /// Bytes of values that tables point to. Data that is not flushed yet does not count.
    pub live_bytes: u64,
    /// True for a recycled file.
    pub free: bool,
    /// True if the segment is complete.
    pub sealed: bool,
    /// True if GC has moved its values into the file of another segment. `bytes` is then 0.
    pub moved: bool,
    /// First and last log index in the segment.
    pub indexes: Option<(u64, u64)>,
}

impl StoreInner {
    fn segments(&self, parts: &CountedParts) -> Result<Vec<SegmentInfo>, StoreError> {
        let mut infos = segments_with(&self.tree.vfs, &self.tree.dir, &self.manifest.state(), parts)?;
        for open in infos.iter_mut().filter(|info| !info.free && !info.sealed) {
            // The file can be recycled, and then be longer than what the segment has written to it.
            open.bytes = self.log.written(open.segment).unwrap_or(open.bytes);
        }
        Ok(infos)
    }
}

/// Returns the segments that a manifest names, and the recycled files.
pub fn list_segments(
    vfs: &Arc<dyn Vfs>,
    dir: &Path,
    state: &ManifestState,
) -> Result<Vec<SegmentInfo>, StoreError> {
    segments_with(vfs, dir, state, &CountedParts::of_directory(vfs, dir, state))
}

fn segments_with(
    vfs: &Arc<dyn Vfs>,
    dir: &Path,
    state: &ManifestState,
    parts: &CountedParts,
) -> Result<Vec<SegmentInfo>, StoreError> {
    let describe = |segment: &kv_manifest::SegmentMeta| {
        let sealed = segment.sealed.as_ref();
        let bytes = match sealed {
            _ if segment.remapped => 0,
            Some(info) => info.end,
            None => {
                let path = segment_input(dir, state, segment).path;
                match vfs.open_read(&path, kv_vfs::IoMode::Buffered) {
                    Err(error) if error.kind() == std::io::ErrorKind::NotFound => 0,
                    opened => opened?.len()?,
                }
            }
        };
        Ok(SegmentInfo {
            segment: segment.segment,
            file: segment.file,
            bytes,
            live_bytes: parts.live_in(state, segment.segment).bytes,
            free: false,
            sealed: sealed.is_some(),
            moved: segment.remapped,
            indexes: sealed
                .filter(|_| !segment.remapped)
                .and_then(|info| info.first_index.zip(info.last_index)),
        })
    };
    let mut infos = state.segments.values().map(describe).collect::<Result<Vec<_>, StoreError>>()?;
    infos.extend(vfs.list(dir)?.iter().filter_map(recycled_file));
    Ok(infos)
}

fn recycled_file(entry: &DirEntry) -> Option<SegmentInfo> {
    let Some(FileName::Recycled(file)) = names::parse(&entry.name) else { return None };
    Some(SegmentInfo {
        segment: 0,
        file,
        bytes: entry.len,
        live_bytes: 0,
        free: true,
        sealed: false,
        moved: false,
        indexes: None,
    })
}

impl Store {
    /// Returns a copy of the manifest's state.
    #[must_use]
    pub fn state(&self) -> ManifestState {
        self.shared.manifest.state()
    }

    /// Returns the segments and the recycled files.
    pub fn segments(&self) -> Result<Vec<SegmentInfo>, StoreError> {
        self.shared.segments(&self.shared.count_parts())
    }

    /// Returns true if there is any version of any key, even a tombstone.
    #[must_use]
    pub fn has_data(&self) -> bool {
        let view = self.shared.tree.view();
        !view.active.is_empty() || !view.frozen.is_empty() || view.tables.iter().next().is_some()
    }

    /// Returns the manifest record of each table.
    #[must_use]
    pub fn tables(&self) -> Vec<kv_manifest::TableMeta> {
        let mut tables: Vec<_> = self
            .shared
            .manifest
            .with_state(|state| state.tables.values().filter(|table| !table.is_staged()).cloned().collect());
        // Level 0 from the newest table on, the others by key.
        tables.sort_by(|a, b| match (a.level, b.level) {
            (0, 0) => (b.seq_max, b.id).cmp(&(a.seq_max, a.id)),
            _ => (a.level, &a.smallest).cmp(&(b.level, &b.smallest)),
        });
        tables
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn amplification_divides_the_cost_by_the_useful_work() {
        let written = WriteStats {
            user_bytes: 100,
            segment_bytes: 120,
            table_bytes: 25,
            other_bytes: 5,
            ..WriteStats::default()
        };
        assert_eq!((written.bytes(), written.amplification()), (150, Some(1.5)));
        let reads = ReadStats { gets: 4, blocks: 3, values: 2 };
        assert_eq!(reads.amplification(), Some(1.25));
        let level = LevelStats { bytes: 30, ..LevelStats::default() };
        let stats = Stats {
            levels: vec![level; 2],
            live_bytes: 100,
            unflushed_bytes: 40,
            disk_bytes: 300,
            segment_bytes: 150,
            ..Stats::default()
        };
        assert_eq!((stats.garbage_bytes(), stats.needed_bytes()), (50, 200));
        assert_eq!(stats.space_amplification(), Some(1.5));
    }

    #[test]
    fn an_unused_store_has_no_amplification() {
        let stats = Stats { disk_bytes: 4096, ..Stats::default() };
        let all = [stats.written.amplification(), stats.reads.amplification(), stats.space_amplification()];
        assert_eq!(all, [None; 3]);
    }
}
