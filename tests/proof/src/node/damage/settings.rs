//! Random settings of a store.

use std::time::Duration;

use kv_fixture::rng::TestRng;
use kv_lsm::{COUNTER_BYTES_END, Options};

use crate::world::TestProcess;

/// Settings in which the stores of a cluster may differ. For the meaning of a field, see [`Options`].
#[derive(Clone, Debug)]
pub struct RandomSettings {
    pub separate_bytes_min: u64,
    /// True if complete files move to an object store.
    is_cold: bool,
    keep_versions: u64,
    keep_age: Option<Duration>,
    compression_level: Option<i32>,
    block_bytes: usize,
    partition_bytes: usize,
    table_bytes: u64,
    l0_tables_max: usize,
    /// Factor for the limits of memtables.
    memtable_scale: u64,
    /// Size of each cache, in bytes. A cache can hide damage until the next start.
    cache_bytes: u64,
    garbage_ratio_min: f64,
    idle_after: Duration,
}

impl RandomSettings {
    pub fn new(rng: &mut TestRng) -> Self {
        Self {
            separate_bytes_min: rng.pick(&[COUNTER_BYTES_END, 200, 1 << 10, 1 << 10, 4_000, 1 << 20]),
            is_cold: rng.once_in(2),
            keep_versions: rng.pick(&[0, 0, 5, 40]),
            keep_age: rng.once_in(5).then_some(Duration::from_secs(20)),
            compression_level: rng.pick(&[None, Some(-1), Some(1)]),
            block_bytes: rng.pick(&[64, 256, 4 << 10]),
            partition_bytes: rng.pick(&[64, 16 << 10]),
            table_bytes: rng.pick(&[1 << 10, 8 << 10, 1 << 20]),
            memtable_scale: rng.pick(&[1, 4, 32]),
            cache_bytes: rng.pick(&[0, 0, 1 << 20]),
            garbage_ratio_min: rng.pick(&[0.1, 0.5, 0.99]),
            idle_after: Duration::from_millis(rng.pick(&[500, 10_000])),
            l0_tables_max: rng.pick(&[2, 6]),
        }
    }

    /// Returns the options of a store in this process.
    pub fn options<K>(&self, process: &TestProcess<K>) -> Options {
        if self.is_cold {
            process.objects();
        }
        let small = crate::world::options();
        let mut options = Options {
            separate_bytes_min: self.separate_bytes_min,
            keep_versions: self.keep_versions,
            keep_age: self.keep_age,
            table_compression_level: self.compression_level,
            block_bytes: self.block_bytes,
            partition_bytes: self.partition_bytes,
            table_bytes: self.table_bytes,
            l0_tables_max: self.l0_tables_max,
            l0_tables_slow: self.l0_tables_max + 1,
            l0_tables_stop: self.l0_tables_max + 3,
            memtable_bytes_max: small.memtable_bytes_max * self.memtable_scale,
            memtable_entries_max: small.memtable_entries_max * self.memtable_scale,
            log_flush_bytes_max: small.log_flush_bytes_max * self.memtable_scale,
            block_cache_bytes: self.cache_bytes,
            value_cache_bytes: self.cache_bytes,
            tail_cache_bytes: self.cache_bytes as usize,
            idle_after: self.idle_after,
            ..process.options()
        };
        options.compression.level = self.compression_level;
        options.gc.garbage_ratio_min = self.garbage_ratio_min;
        options.gc.age_min = Duration::ZERO;
        options
    }
}
