//! Write stalls: write pressure, the resulting delays, and their statistics. Also counters of requests, written
//! bytes and full disks.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use kv_manifest::names;
use kv_manifest::names::FileName;
use kv_vfs::{CountingVfs, Latch, Tally, Vfs, refuses_to_wait};
use kv_vlog::{Entry, Op, OpValue};
use parking_lot::Mutex;

use crate::error::StoreError;
use crate::table::data_blocks_read_by_thread;

/// Write rate in bytes of log per second, at the lowest and at the highest pressure.
const RATE: (f64, f64) = (128.0 * 1048576.0, 1048576.0);

/// [`RATE`] for writes that wait for value GC, which is faster than compaction.
const GC_RATE: (f64, f64) = (1024.0 * 1048576.0, 8.0 * 1048576.0);

/// Backlog of background work.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct CompactionBacklog {
    /// Number of tables in level 0.
    pub l0_tables: usize,
    /// Bytes that compactions still have to rewrite.
    pub pending_bytes: u64,
    /// Used share of the active memtable, from 0 to 1, if writes must wait for a flush when it is full. 0 if a
    /// new memtable can then replace it at once.
    pub last_memtable: f64,
}

/// Limits for write stalls. In each pair, throttling begins above the first value, and the pressure is 1 at
/// the second.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StallLimits {
    /// Number of tables in level 0. At the second value, writes stop.
    pub l0_tables: (usize, usize),
    /// Bytes that compactions still have to rewrite. They only throttle writes, and never stop them.
    pub pending_bytes: (u64, u64),
}

/// Returns the write pressure, from 0 (no throttling) to 1 (the lowest write rate).
#[must_use]
pub fn pressure(load: &CompactionBacklog, limits: &StallLimits) -> f64 {
    let share = |value: f64, from: f64, to: f64| if to > from { (value - from) / (to - from) } else { 0.0 };
    let (tables_min, tables_max) = limits.l0_tables;
    let tables = share(load.l0_tables as f64, tables_min as f64, tables_max as f64);
    let (pending_min, pending_max) = limits.pending_bytes;
    let pending = share(load.pending_bytes as f64, pending_min as f64, pending_max as f64);
    tables.max(pending).max(load.last_memtable).clamp(0.0, 1.0)
}

/// Returns the delay of a write with this length, so that compaction keeps up.
#[must_use]
pub fn write_delay(pressure: f64, bytes: u64) -> Duration {
    delay_at(RATE, pressure, bytes)
}

/// Returns the delay of a write with this length, so that value GC keeps up.
#[must_use]
pub fn write_delay_for_gc(pressure: f64, bytes: u64) -> Duration {
    delay_at(GC_RATE, pressure, bytes)
}

fn delay_at((fast, slow): (f64, f64), pressure: f64, bytes: u64) -> Duration {
    if pressure <= 0.0 {
        return Duration::ZERO;
    }
    // The rate falls exponentially with the pressure. So it falls well below the speed of compaction, but
    // never to 0.
    let rate = fast * (slow / fast).powf(pressure.min(1.0));
    Duration::from_secs_f64(bytes as f64 / rate)
}

/// Number of buckets for the length of a wait.
const BUCKETS: usize = 32;

/// Statistics of write stalls.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StallStats {
    /// Throttled writes: each was delayed briefly, so that writes need not be stopped.
    pub slowed: u64,
    /// Writes that had to wait for a flush or a compaction.
    pub stopped: u64,
    /// Part of `slowed` that was throttled for value GC: disk usage came close to its limit
    /// ([`space_amplification_max`](crate::gc::GcOptions::space_amplification_max)), or free space was low.
    pub slowed_for_space: u64,
    /// Sum of all waits for value GC in microseconds.
    pub space_micros_sum: u64,
    /// The longest wait in microseconds.
    pub micros_max: u64,
    /// Sum of all waits in microseconds.
    pub micros_sum: u64,
    /// Number of waits by length. Bucket 0 counts waits below 1 µs. Bucket `n` counts those of at least
    /// 2^(n-1) and less than 2^n µs; the last one also counts all longer waits.
    pub micros: [u64; BUCKETS],
}

/// State of write throttling.
#[derive(Debug, Default)]
pub(crate) struct StallState {
    /// Write pressure by the compaction backlog: an `f64` from 0 to 1, stored as its bits.
    pub(crate) pressure: AtomicU64,
    /// Held from a measurement of the pressure until the result is stored.
    pub(crate) measuring: Mutex<()>,
    /// Sum of delays that were too short for a timer. Once the sum is long enough, one write waits for all of
    /// it.
    pub(crate) debt: Mutex<Duration>,
    pub(crate) stats: Mutex<StallStats>,
    /// Throttled writers, with the monotonic time at which each continues.
    pub(crate) paused: Mutex<Vec<(Duration, Arc<Latch>)>>,
}

impl StallStats {
    pub(crate) fn add(&mut self, waited: Duration) {
        let micros = in_micros(waited);
        self.micros_max = self.micros_max.max(micros);
        self.micros_sum = self.micros_sum.saturating_add(micros);
        let bucket = (u64::BITS - micros.leading_zeros()) as usize;
        if let Some(count) = self.micros.get_mut(bucket.min(BUCKETS - 1)) {
            *count += 1;
        }
    }
}

pub(crate) fn in_micros(waited: Duration) -> u64 {
    u64::try_from(waited.as_micros()).unwrap_or(u64::MAX)
}

/// Tables that could not be written for lack of disk space.
#[derive(Debug, Default)]
pub(crate) struct OutOfSpaceErrors {
    errors: Mutex<Errors>,
    /// True from an error until a change of the tables shows that no write waits for this kind of job.
    is_pending: AtomicBool,
}

#[derive(Debug, Default)]
struct Errors {
    count: u64,
    /// Text of the last error.
    last: String,
}

impl OutOfSpaceErrors {
    pub(crate) fn count(&self) -> u64 {
        self.errors.lock().count
    }

    pub(crate) fn add(&self, error: &StoreError) {
        let mut errors = self.errors.lock();
        errors.count += 1;
        errors.last = error.to_string();
        self.is_pending.store(true, Ordering::Release);
    }

    /// Returns true if a write that waits for this kind of job would wait for disk space.
    pub(crate) fn is_pending(&self) -> bool {
        self.is_pending.load(Ordering::Acquire)
    }

    pub(super) fn resolve(&self) {
        self.is_pending.store(false, Ordering::Release);
    }

    /// Returns an error if a table could not be written since [`OutOfSpaceErrors::count`] returned `count`.
    pub(crate) fn check_since(&self, count: u64) -> Result<(), StoreError> {
        let errors = self.errors.lock();
        if errors.count == count { Ok(()) } else { Err(StoreError::NoRoom { why: errors.last.clone() }) }
    }
}

/// Counters since the store was opened.
#[derive(Debug, Default)]
pub(crate) struct Counters {
    /// Bytes of the keys and values of applied operations, before compression.
    pub user_bytes: AtomicU64,
    pub gets: AtomicU64,
    /// Data blocks read for `gets`.
    pub get_blocks: AtomicU64,
    pub flushes: AtomicU64,
    pub is_flushing: AtomicBool,
}

/// Guard for key reads in progress on this thread. Counts them when it is dropped.
pub(crate) struct Gets<'a> {
    counters: &'a Counters,
    keys: u64,
    blocks_before: u64,
}

impl Counters {
    /// Counts the bytes of an entry that is applied.
    pub(crate) fn count_applied(&self, entry: &Entry) {
        let bytes = entry.payload.ops().iter().map(user_bytes).sum();
        self.user_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Counts a get that found all its data in memory.
    pub(crate) fn count_get_from_memory(&self) {
        self.gets.fetch_add(1, Ordering::Relaxed);
    }

    /// Counts reads of `keys` keys, and the blocks that this thread reads until the result is dropped.
    pub(crate) fn count_gets(&self, keys: u64) -> Gets<'_> {
        Gets { counters: self, keys, blocks_before: data_blocks_read_by_thread() }
    }
}

impl Drop for Gets<'_> {
    fn drop(&mut self) {
        // A read that must not wait for the disk may have failed. If it succeeds, `Store::try_in_memory`
        // counts it.
        if refuses_to_wait() {
            return;
        }
        let blocks = data_blocks_read_by_thread() - self.blocks_before;
        self.counters.gets.fetch_add(self.keys, Ordering::Relaxed);
        self.counters.get_blocks.fetch_add(blocks, Ordering::Relaxed);
    }
}

fn user_bytes(op: &Op) -> u64 {
    let value = match op {
        Op::Put { value: OpValue::At { value_bytes, .. }, .. } => *value_bytes,
        Op::Put { value: OpValue::Full(value), .. } => value.value_bytes,
        // The bytes of a joined value were counted with its parts.
        Op::Put { value: OpValue::Parts { .. }, .. }
        | Op::Delete { .. }
        | Op::Add { .. }
        | Op::EditVersion { .. } => 0,
        Op::Check { .. }
        | Op::CheckRange(_)
        | Op::Session { .. }
        | Op::WriteTime { .. }
        | Op::Owned { .. }
        | Op::Kept { .. }
        | Op::Keeping { .. }
        | Op::PartsOf { .. } => return 0,
        Op::Attributes { attributes, .. } => return attributes.len() as u64,
    };
    op.key().len() as u64 + value
}

/// Counters of written bytes.
#[derive(Debug, Default)]
pub(crate) struct FileWriteCounters {
    pub segments: Tally,
    pub tables: Tally,
    pub others: Tally,
}

impl FileWriteCounters {
    /// Returns a file system that counts the bytes written to files directly in `dir`. Other writes, for
    /// example to a checkpoint, are not counted.
    pub(crate) fn counting_vfs(self: &Arc<Self>, vfs: &Arc<dyn Vfs>, dir: &Path) -> Arc<dyn Vfs> {
        let (written, dir) = (self.clone(), dir.to_path_buf());
        Arc::new(CountingVfs::new(vfs.clone(), move |path| {
            let name = path.file_name().filter(|_| path.parent() == Some(&*dir))?.to_str()?;
            Some(written.tally(name).clone())
        }))
    }

    fn tally(&self, name: &str) -> &Tally {
        match names::parse(name) {
            Some(FileName::Segment(_) | FileName::Recycled(_)) => &self.segments,
            Some(FileName::Table(_)) => &self.tables,
            _ => &self.others,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMITS: StallLimits = StallLimits { l0_tables: (12, 24), pending_bytes: (1000, 5000) };

    #[test]
    fn the_highest_of_all_pressures_decides() {
        let load = |l0_tables, pending_bytes, last_memtable| {
            pressure(&CompactionBacklog { l0_tables, pending_bytes, last_memtable }, &LIMITS)
        };
        assert_eq!(load(12, 1000, 0.0), 0.0);
        assert_eq!(load(18, 1000, 0.0), 0.5);
        assert_eq!(load(15, 4000, 0.0), 0.75);
        assert_eq!(load(15, 4000, 0.9), 0.9);
        assert_eq!(load(100, 0, 0.0), 1.0);
    }

    #[test]
    fn write_delays_grow_with_pressure_and_length() {
        assert_eq!(write_delay(0.0, 1 << 30), Duration::ZERO);
        assert_eq!(write_delay(1.0, 1 << 20), Duration::from_secs(1));
        let steps: Vec<_> = (1..=10).map(|n| write_delay(f64::from(n) / 10.0, 1 << 20)).collect();
        assert!(steps.is_sorted_by(|a, b| a < b), "{steps:?}");
        assert!(
            write_delay_for_gc(1.0, 8 << 20) == Duration::from_secs(1)
                && write_delay_for_gc(0.0, 1).is_zero()
        );
        assert!(steps[0] < Duration::from_millis(20) && write_delay(0.5, 200) < Duration::from_micros(20));
    }

    #[test]
    fn waits_are_counted_by_length() {
        let mut stats = StallStats::default();
        for micros in [0, 1, 2, 3, 4, 1 << 40] {
            stats.add(Duration::from_micros(micros));
        }
        assert_eq!(stats.micros[..4], [1, 1, 2, 1]);
        // The last bucket counts all longer waits.
        assert_eq!((stats.micros[31], stats.micros_max), (1, 1 << 40));
    }
}
