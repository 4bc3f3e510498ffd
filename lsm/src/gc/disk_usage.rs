//! Disk usage, and the resulting urgency of GC and pressure on writes.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use kv_vfs::{Space, WorkerHandle};
use parking_lot::Mutex;

use super::decide::{Candidate, GcOptions, SpaceLimits, collectable_bytes, scarce_bytes};
use super::usage::Eligibility;

/// Disk usage of a store, and the parts of it that GC can and cannot free. Cold files do not count.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct DiskUsage {
    /// Bytes of all value files, including obsolete files that are still read, and files that are being
    /// written.
    pub disk_bytes: u64,
    /// Bytes that GC could free, also in files that are still too young. Excludes what no file can give back
    /// now: the retained log, and values that a snapshot sees.
    pub collectable_bytes: u64,
    /// Bytes that newer versions in memtables and upper levels probably shadow: garbage after the next
    /// compaction.
    pub shadowed_bytes: u64,
    /// Free space on the file system.
    pub available_bytes: u64,
    /// Free space below which GC is in urgent mode.
    pub scarce_bytes: u64,
    /// Bytes of values that tables point to, keys and headers included.
    pub live_bytes: u64,
    /// Bytes of tables and preallocated space, besides `disk_bytes`. Recycled files do not count: an idle store
    /// deletes those for which there is no headroom ([`DiskUsage::idle_headroom_bytes`]).
    pub other_bytes: u64,
    /// Disk space that is not in `disk_bytes`, and that GC cannot free: recycled files, files that are being
    /// deleted, the unwritten rest of the open segment, and the new file of the next GC job.
    pub spare_bytes: u64,
}

/// Share of the extra space allowed by `space_amplification_goal` that an idle store may use. Not all of it:
/// the goal is relative to the length of user data, but `live_bytes` includes headers, which are 6 % more for
/// values of 1 KiB.
const IDLE_SHARE: f64 = 0.7;
/// Minimum share of garbage in a file, for a store that lacks headroom, or is idle and uses more space than it should.
const LOW_GARBAGE_RATIO: f64 = 0.1;

impl DiskUsage {
    /// Adds up the complete files among the candidates. The store then adds what the manifest does not show,
    /// such as open segments, obsolete files and shadowed data.
    #[must_use]
    pub(crate) fn of<'a>(
        candidates: impl IntoIterator<Item = &'a Candidate>,
        options: &GcOptions,
        limits: &SpaceLimits,
    ) -> Self {
        let (available_bytes, scarce_bytes) = (limits.available_bytes, scarce_bytes(options, limits));
        let mut usage = Self { available_bytes, scarce_bytes, ..Self::default() };
        for candidate in candidates {
            usage.disk_bytes += candidate.usage.file_bytes;
            usage.live_bytes += candidate.usage.live_bytes;
            usage.collectable_bytes += collectable_bytes(candidate, options, limits);
        }
        usage
    }

    /// Returns the size of the value files divided by the minimum that they need.
    #[must_use]
    pub fn amplification(&self) -> f64 {
        self.amplification_with(0)
    }

    /// [`Self::amplification`] with this many additional bytes that GC cannot free.
    fn amplification_with(&self, spare_bytes: u64) -> f64 {
        let garbage = self.collectable_bytes.saturating_add(self.shadowed_bytes);
        let all = self.disk_bytes.saturating_add(spare_bytes);
        all as f64 / self.disk_bytes.saturating_sub(garbage).max(1) as f64
    }

    /// Returns the bytes of recycled files that an idle store may keep without using more disk space than it
    /// should. 0 if it already uses that much.
    #[must_use]
    pub fn idle_headroom_bytes(&self, options: &GcOptions) -> u64 {
        let extra = self.live_bytes as f64 * (options.space_amplification_goal - 1.0) * IDLE_SHARE;
        let allowed = self.live_bytes.saturating_add(options.idle_bytes.max(extra as u64));
        allowed.saturating_sub(self.disk_bytes.saturating_add(self.other_bytes))
    }

    /// Returns the urgency of value GC, from 0 (idle) to 1 (as fast as possible).
    #[must_use]
    pub fn urgency(&self, options: &GcOptions) -> f64 {
        match self.scarcity(options) > 0.0 {
            true => 1.0,
            false => self.fraction_between(
                self.amplification(),
                options,
                options.space_amplification_goal,
                throttle_begin(options),
            ),
        }
    }

    /// Returns how much writes should be throttled, from 0 to 1. Throttling lets value GC keep up, so that
    /// the whole directory stays within `space_amplification_max`.
    #[must_use]
    pub fn pressure(&self, options: &GcOptions) -> f64 {
        let amplification = self.amplification_with(self.spare_bytes);
        let (begin, full) = (throttle_begin(options), throttle_full(options));
        self.fraction_between(amplification, options, begin, full).max(self.scarcity(options))
    }

    /// Returns the shortage of free space: 0 if there is enough, 1 if only the reserve is left.
    fn scarcity(&self, options: &GcOptions) -> f64 {
        let missing = self.scarce_bytes.saturating_sub(self.available_bytes);
        let all = self.scarce_bytes.saturating_sub(options.reserve_bytes).max(1);
        (missing as f64 / all as f64).min(1.0)
    }

    /// Returns where `amplification` lies between `from` (0) and `to` (1). Always 0 below
    /// `space_floor_bytes`.
    fn fraction_between(&self, amplification: f64, options: &GcOptions, from: f64, to: f64) -> f64 {
        if self.disk_bytes < options.space_floor_bytes || self.disk_bytes == 0 {
            return 0.0;
        }
        ((amplification - from) / (to - from)).clamp(0.0, 1.0)
    }
}

/// Space amplification from which on GC runs at full speed, and writes are throttled.
fn throttle_begin(options: &GcOptions) -> f64 {
    let goal = options.space_amplification_goal;
    ((goal + throttle_full(options)) / 2.0).min(goal * 1.5)
}

/// Space amplification at which writes are throttled most. Lower than `space_amplification_max`, because the
/// retained log counts as needed, and new writes are only seen at the next measurement.
fn throttle_full(options: &GcOptions) -> f64 {
    let GcOptions { space_amplification_goal: goal, space_amplification_max: max, .. } = options;
    goal + (max - goal) * 0.8
}

/// Returns the options for this urgency: files may be younger, and more is copied per second.
#[must_use]
pub fn options_for_urgency(options: &GcOptions, urgency: f64) -> GcOptions {
    let calm = 1.0 - urgency.clamp(0.0, 1.0);
    let rate = options.bytes_per_second_max as f64 / calm;
    GcOptions {
        age_min: Duration::from_secs_f64(options.age_min.as_secs_f64() * calm),
        // 0: no limit.
        bytes_per_second_max: if rate.is_finite() { rate as u64 } else { 0 },
        ..options.clone()
    }
}

/// Returns the free space below which GC is urgent because of the size of the store, in bytes: a tenth of the headroom.
/// Urgent GC copies up to 49 bytes for each freed one, so it must not begin earlier.
pub(crate) fn urgent_bytes(local_live_bytes: u64, space: Space) -> u64 {
    headroom_bytes(local_live_bytes, space) / 10
}

/// Returns the free space that GC tries to keep at its normal rate, in bytes.
pub(crate) fn headroom_bytes(local_live_bytes: u64, space: Space) -> u64 {
    (space.total / 20).min(local_live_bytes / 8)
}

/// Returns the options for a store with so many bytes of live values on this disk. With the default limits, garbage alone
/// would fill a disk whose live values take 80 % of it.
pub(super) fn options_for_size(options: &GcOptions, local_live_bytes: u64, space: Space) -> GcOptions {
    let lacks_headroom = space.available < headroom_bytes(local_live_bytes, space);
    GcOptions {
        garbage_ratio_min: options.garbage_ratio_min.min(if lacks_headroom {
            LOW_GARBAGE_RATIO
        } else {
            1.0
        }),
        emergency_bytes: options.emergency_bytes.max(urgent_bytes(local_live_bytes, space)),
        ..options.clone()
    }
}

/// Returns the options for an idle store. If it uses more space than it should, GC also collects files with
/// less garbage, because there is time for more copies.
#[must_use]
pub fn options_when_idle(options: &GcOptions, usage: &DiskUsage) -> GcOptions {
    if usage.idle_headroom_bytes(options) > 0 {
        return options.clone();
    }
    let garbage_ratio_min = options.garbage_ratio_min.min(LOW_GARBAGE_RATIO);
    GcOptions { garbage_ratio_min, ..options.clone() }
}

/// Returns the approximate length of the log that is not flushed yet, in bytes. Counts only complete files.
#[must_use]
pub(crate) fn unflushed_bytes(candidates: &[Candidate]) -> u64 {
    let usages = candidates.iter().map(|candidate| &candidate.usage);
    let replayed = usages.filter(|usage| usage.standing == Eligibility::Replayed);
    replayed.map(|usage| usage.file_bytes.saturating_sub(usage.live_bytes)).sum()
}

/// Weight of the newest compaction in the estimated share of overwrites.
const NEWEST_WEIGHT: f64 = 0.5;

/// Estimate of the current disk usage.
#[derive(Debug, Default)]
pub(crate) struct DiskUsageTracker {
    /// Result of the last measurement.
    measured: Mutex<DiskUsage>,
    /// Bytes of log written since the last measurement.
    written: AtomicU64,
    /// Estimated share of written data that overwrites older data: an `f64` from 0 to 1, stored as its bits.
    overwriting: AtomicU64,
    /// Current length of the new file of the running GC job.
    writing: AtomicU64,
    /// True if GC or compaction is about to free space.
    pub(super) can_free_space: AtomicBool,
    /// Wakes the collector when GC becomes urgent.
    pub(super) collector: OnceLock<Arc<dyn WorkerHandle>>,
    /// True if the collector has found nothing to do.
    pub(super) is_collector_idle: AtomicBool,
    is_starved: AtomicBool,
    /// Garbage that GC would collect without the holds of backups and transfers, in bytes.
    held_garbage: AtomicU64,
}

impl DiskUsageTracker {
    /// Returns the approximate disk usage now.
    pub(super) fn current(&self) -> DiskUsage {
        let written = self.written.load(Ordering::Acquire);
        let mut now = *self.measured.lock();
        let writing = self.writing.load(Ordering::Acquire);
        now.disk_bytes += written + writing;
        now.available_bytes = now.available_bytes.saturating_sub(written + writing);
        now.shadowed_bytes += (written as f64 * self.overwriting()) as u64;
        now
    }

    pub(super) fn set_measured(&self, usage: DiskUsage) {
        *self.measured.lock() = usage;
        self.written.store(0, Ordering::Release);
        self.set_writing(0);
    }

    pub(super) fn set_writing(&self, bytes: u64) {
        self.writing.store(bytes, Ordering::Release);
    }

    /// Counts bytes that are written to the log.
    pub(crate) fn count_written(&self, bytes: u64) {
        self.written.fetch_add(bytes, Ordering::AcqRel);
    }

    /// Updates the share of overwrites after a compaction. `down_bytes` of values came from the upper level,
    /// and `shadowed_bytes` of values turned out to be overwritten.
    pub(crate) fn record_compaction(&self, down_bytes: u64, shadowed_bytes: u64) {
        if down_bytes > 0 {
            let share = (shadowed_bytes as f64 / down_bytes as f64).min(1.0);
            let next = self.overwriting() * (1.0 - NEWEST_WEIGHT) + share * NEWEST_WEIGHT;
            self.overwriting.store(next.to_bits(), Ordering::Release);
        }
    }

    pub(super) fn overwriting(&self) -> f64 {
        f64::from_bits(self.overwriting.load(Ordering::Acquire))
    }

    pub(super) fn set_can_free_space(&self, can_free_space: bool) {
        self.can_free_space.store(can_free_space, Ordering::Release);
    }

    /// Returns true if the disk has no space for puts, and GC knows no garbage. Deletes alone would take too long to fill a
    /// memtable or level 0, yet they keep the store from being idle.
    pub(crate) fn is_starved(&self) -> bool {
        self.is_starved.load(Ordering::Acquire)
    }

    pub(crate) fn held_garbage_bytes(&self) -> u64 {
        self.held_garbage.load(Ordering::Acquire)
    }

    pub(super) fn set_held_garbage_bytes(&self, bytes: u64) {
        self.held_garbage.store(bytes, Ordering::Release);
    }

    pub(super) fn set_starved(&self, is_starved: bool) {
        self.is_starved.store(is_starved, Ordering::Release);
    }

    pub(crate) fn attach(&self, collector: Arc<dyn WorkerHandle>) {
        self.collector.get_or_init(|| collector);
    }

    pub(super) fn set_collector_idle(&self, is_idle: bool) {
        self.is_collector_idle.store(is_idle, Ordering::Release);
    }
}

#[cfg(test)]
#[path = "disk_usage_tests.rs"]
mod tests;
