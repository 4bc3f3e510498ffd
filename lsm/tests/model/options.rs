//! Option sets with extreme values.

use std::sync::Arc;
use std::time::Duration;

use kv_lsm::Options;
use kv_lsm::cold::ColdOptions;
use kv_lsm::gc::GcOptions;
use kv_vfs::MemObjects;
use kv_vlog::Compression;

/// Number of option sets.
pub const SETS: usize = 26;

/// Returns limits so small that a sequence flushes, begins a segment or compacts every few steps.
fn small() -> Options {
    Options {
        part_bytes: 1_400,
        memtable_bytes_max: 8 << 10,
        memtable_entries_max: 20,
        log_flush_bytes_max: 128 << 10,
        segment_bytes: 64 << 10..=64 << 10,
        freed_bytes_max: 16 << 10,
        group_bytes_max: 8 << 10,
        manifest_rewrite_bytes_min: 8 << 10,
        tail_cache_bytes: 16 << 10,
        waiting_bytes_max: 64 << 10,
        l0_tables_max: 2,
        table_bytes: 1 << 10,
        block_bytes: 256,
        partition_bytes: 64,
        block_cache_bytes: 8 << 10,
        open_tables_max: 3,
        read_threads: 2,
        ..Options::default()
    }
}

/// Returns options with which each file moves to a new object store as soon as it is complete.
fn all_cold() -> Options {
    let cold = ColdOptions {
        objects: Some(Arc::new(MemObjects::new())),
        disk_percent: 0,
        age_min: Duration::ZERO,
        value_bytes_min: 0,
        cache_bytes: 200 << 10,
        ..ColdOptions::default()
    };
    let gc =
        GcOptions { garbage_ratio_min: 0.99, interval: Duration::from_millis(5), ..GcOptions::default() };
    Options { cold, gc, value_cache_bytes: 0, separate_bytes_min: 0, ..small() }
}

/// Returns the option set of a seed, with its name.
pub fn of(seed: u64) -> (&'static str, Options) {
    let no_compression = Compression { level: None, bytes_min: 0 };
    let all: [(&'static str, Options); SETS] = [
        ("defaults", Options::default()),
        ("small", small()),
        ("a flush after each entry", Options { memtable_entries_max: 1, ..small() }),
        ("a flush after one byte in the memtable", Options { memtable_bytes_max: 1, ..small() }),
        (
            "a flush after one byte in the log",
            Options { log_flush_bytes_max: 1, memtables_waiting_max: 1, ..small() },
        ),
        ("nothing inline", Options { separate_bytes_min: 0, ..small() }),
        ("everything inline", Options { separate_bytes_min: u64::MAX, ..small() }),
        ("no compression", Options { compression: no_compression, table_compression_level: None, ..small() }),
        (
            "strong compression",
            Options {
                compression: Compression { level: Some(9), bytes_min: 0 },
                table_compression_level: Some(9),
                ..small()
            },
        ),
        ("tiny blocks", Options { block_bytes: 1, partition_bytes: 1, ..small() }),
        ("huge blocks", Options { block_bytes: 1 << 20, table_bytes: 1 << 30, ..small() }),
        ("one table at a time", Options { l0_tables_max: 1, table_bytes: 1, ..small() }),
        (
            "no compaction",
            Options { l0_tables_max: 1_000, l0_tables_slow: 1_001, l0_tables_stop: 1_001, ..small() },
        ),
        ("no cache", Options { block_cache_bytes: 0, open_tables_max: 1, read_threads: 0, ..small() }),
        ("a large cache", Options { block_cache_bytes: 64 << 20, open_tables_max: 1_000, ..small() }),
        ("a small value cache", Options { value_cache_bytes: 64 << 10, separate_bytes_min: 0, ..small() }),
        ("a large value cache", Options { value_cache_bytes: 256 << 20, separate_bytes_min: 0, ..small() }),
        ("many readers", Options { read_threads: 8, tail_cache_bytes: 0, ..small() }),
        ("a filter with many false positives", Options { filter_false_positive: 0.5, ..small() }),
        ("a filter with hardly any false positives", Options { filter_false_positive: 0.000_001, ..small() }),
        ("tiny groups", Options { group_bytes_max: 1, waiting_bytes_max: 1, ..small() }),
        ("past revisions kept by number", Options { keep_versions: 30, ..small() }),
        ("past revisions kept by age", Options { keep_age: Some(Duration::from_secs(3)), ..small() }),
        (
            "past revisions kept by number or age",
            Options { keep_versions: 10, keep_age: Some(Duration::from_secs(1)), ..small() },
        ),
        (
            "large memtables, small tables",
            Options { block_bytes: 64, table_bytes: 1 << 10, ..Options::default() },
        ),
        ("all complete files cold", all_cold()),
    ];
    all[(seed % SETS as u64) as usize].clone()
}
