//! Crashes and failing file operations during the repair of damaged tables and segments.
//!
//! `KV_REPAIR_SEEDS=N` tests every operation of N workloads.

use kv_proof::healing::{crashes, failures};

/// Returns the seeds, and true if every operation is tested.
fn seeds() -> (std::ops::RangeInclusive<u64>, bool) {
    let count = std::env::var("KV_REPAIR_SEEDS").ok().and_then(|count| count.parse().ok());
    (1..=count.unwrap_or(1), count.is_some())
}

/// Catches: a damaged file that is deleted before its replacement is durable; a repair that brings deleted keys back.
#[test]
fn next_process_completes_a_repair_after_a_power_loss() {
    let (seeds, all) = seeds();
    let tested: usize = seeds.map(|seed| crashes(seed, if all { 1 } else { 3 })).sum();
    eprintln!("{tested} crashes");
    assert!(tested > 100, "{tested}");
}

/// Catches: a failed read that a repair takes for a lost version; a repair that goes on after a failed write.
#[test]
fn next_process_completes_a_repair_after_a_failed_file_operation() {
    let (seeds, all) = seeds();
    let tested: usize = seeds.map(|seed| failures(seed, if all { u64::MAX } else { 5 })).sum();
    eprintln!("{tested} failures");
    assert!(tested > 80, "{tested}");
}
