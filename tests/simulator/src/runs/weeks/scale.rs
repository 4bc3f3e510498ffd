//! Sizes and times of the scenario. A day has 600 s, and a segment 256 KiB instead of 128 MiB.
//!
//! The shares are those of 10 TB with 10 MB/s of overwrites, and the default rates of transfers and GC.

use std::time::Duration;

use kv_lsm::gc::GcOptions;
use kv_lsm::transfer::RoundLimits;
use kv_replica::FixedLimits;

pub const DAY: Duration = Duration::from_secs(600);
pub const HOUR: Duration = Duration::from_secs(DAY.as_secs() / 24);

/// With its key and headers, a value fills four blocks.
pub const VALUE_BYTES: u64 = 16_200;
/// Number of values that fill 1,000 segments.
pub const VALUES: u64 = 15_000;
const SEGMENT_BYTES: u64 = 256 << 10;
/// Size of each disk, of which the values take 85 %. In the short files of this scenario, headers and footers add a tenth to them.
pub const DISK_BYTES: u64 = VALUES * VALUE_BYTES * 110 / 85;
/// Number of values that are overwritten each day: 8.6 %.
pub const OVERWRITES_PER_DAY: u64 = 1_290;
/// Rate of transfers, GC and backups: 13 times that of the writes.
pub const COPY_BYTES_PER_SECOND: u64 = 13 * OVERWRITES_PER_DAY * VALUE_BYTES / DAY.as_secs();
/// Default of `raft.retained_log_bytes`.
pub const DEFAULT_LOG_BYTES: u64 = 1 << 30;
/// Value of that setting that stands for a chosen 1 GiB.
pub const SHORT_LOG_BYTES: u64 = DEFAULT_LOG_BYTES / BYTES_DIVISOR;

const BYTES_DIVISOR: u64 = (128 << 20) / SEGMENT_BYTES;

pub const SETTINGS: &[(&str, &str)] = &[
    ("KVNODE_ENGINE_SEGMENT_BYTES_MIN", "256KiB"),
    ("KVNODE_ENGINE_SEGMENT_BYTES_MAX", "256KiB"),
    ("KVNODE_ENGINE_GROUP_BYTES_MAX", "128KiB"),
    ("KVNODE_ENGINE_MEMTABLE_FLUSH_BYTES", "64KiB"),
    ("KVNODE_ENGINE_LOG_FLUSH_BYTES", "512KiB"),
    ("KVNODE_ENGINE_BASE_BYTES", "256KiB"),
    ("KVNODE_ENGINE_RECYCLED_BYTES_MAX", "0"),
    ("KVNODE_ENGINE_FULL_DISK_RESERVE_BYTES", "512KiB"),
    ("KVNODE_ENGINE_OPEN_TABLES_MAX", "512"),
    ("KVNODE_ENGINE_OPEN_SEGMENTS_MAX", "512"),
    ("KVNODE_ENGINE_GC_AGE_MS", "100"),
    // Both are `COPY_BYTES_PER_SECOND`.
    ("KVNODE_ENGINE_GC_BYTES_PER_SECOND_MAX", "452790"),
    ("KVNODE_RAFT_SNAPSHOT_BYTES_PER_SECOND_MAX", "452790"),
    // The default, with which only the garbage in the log has a limit.
    ("KVNODE_RAFT_RETAINED_LOG_BYTES", "1GiB"),
    // Parts are as long as a value may be.
    ("KVNODE_LIMITS_VALUE_BYTES_MAX", "16KiB"),
    // These save real time.
    ("KVNODE_ENGINE_COMPRESSION", "false"),
    ("KVNODE_RAFT_HEARTBEAT_MS", "1000"),
    ("KVNODE_RAFT_ELECTION_TIMEOUT_MS_MIN", "3000"),
    ("KVNODE_RAFT_ELECTION_TIMEOUT_MS_MAX", "6000"),
];

pub fn limits() -> FixedLimits {
    let real = FixedLimits::default();
    let gc = GcOptions {
        emergency_bytes: real.gc.emergency_bytes / BYTES_DIVISOR,
        reserve_bytes: real.gc.reserve_bytes / BYTES_DIVISOR,
        space_floor_bytes: real.gc.space_floor_bytes / BYTES_DIVISOR,
        idle_bytes: real.gc.idle_bytes / BYTES_DIVISOR,
        // Plans take most of the real time.
        interval: Duration::from_secs(10),
        ..real.gc
    };
    FixedLimits {
        // A round has a tenth of the data.
        round: RoundLimits { bytes_max: VALUES * VALUE_BYTES / 10, page_bytes: SEGMENT_BYTES, ..real.round },
        gc,
        spare_log_bytes: real.spare_log_bytes / BYTES_DIVISOR,
        log_garbage_bytes: real.log_garbage_bytes / BYTES_DIVISOR,
        written_bytes_min: real.written_bytes_min / BYTES_DIVISOR,
    }
}

pub fn in_days(time: Duration) -> f64 {
    time.div_duration_f64(DAY)
}
