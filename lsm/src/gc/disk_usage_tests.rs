//! Tests of `disk_usage.rs`.

use super::*;

const MIB: u64 = 1 << 20;

fn usage(disk: u64, collectable: u64, shadowed: u64) -> DiskUsage {
    DiskUsage {
        disk_bytes: disk * MIB,
        collectable_bytes: collectable * MIB,
        shadowed_bytes: shadowed * MIB,
        ..DiskUsage::default()
    }
}

#[test]
fn garbage_of_both_kinds_amplifies() {
    assert_eq!(usage(1000, 0, 0).amplification(), 1.0);
    assert_eq!(usage(1000, 250, 250).amplification(), 2.0);
    assert_eq!(DiskUsage::default().amplification(), 0.0);
    assert!(usage(1000, 900, 900).amplification().is_finite());
}

#[test]
fn urgency_rises_before_pressure_and_both_only_above_the_floor() {
    // Urgency rises from the goal, 1.25, to 1.65. Pressure rises from 1.65 to 2.05.
    let options = GcOptions { space_amplification_max: 2.25, ..GcOptions::default() };
    // Urgency and pressure of a store with this space amplification and size in MiB.
    let at = |amplification: f64, disk: u64| {
        let needed = disk as f64 / amplification;
        let found = usage(disk, disk - needed as u64, 0);
        (found.urgency(&options), found.pressure(&options))
    };
    let near = |(a, b): (f64, f64), (c, d): (f64, f64)| (a - c).abs() < 0.01 && (b - d).abs() < 0.01;
    assert!(near(at(1.2, 10_000), (0.0, 0.0)));
    assert!(near(at(1.45, 10_000), (0.5, 0.0)));
    assert!(near(at(1.65, 10_000), (1.0, 0.0)));
    assert!(near(at(1.85, 10_000), (1.0, 0.5)));
    assert!(near(at(2.05, 10_000), (1.0, 1.0)));
    assert!(near(at(5.0, 10_000), (1.0, 1.0)));
    assert_eq!(at(5.0, 511), (0.0, 0.0), "smaller than `space_floor_bytes`, which is 512 MiB");
    // GC cannot free spare bytes, so only the pressure on writes counts them.
    let with_spare = DiskUsage { spare_bytes: 500 * MIB, ..usage(10_000, 4_000, 0) };
    let without_spare = DiskUsage { spare_bytes: 0, ..with_spare };
    assert_eq!(with_spare.urgency(&options), without_spare.urgency(&options));
    assert!(with_spare.pressure(&options) > without_spare.pressure(&options) + 0.1);
    let unbounded = GcOptions { space_amplification_max: f64::INFINITY, ..options };
    let much = usage(10_000, 9_000, 0);
    assert_eq!((much.urgency(&unbounded), much.pressure(&unbounded)), (1.0, 0.0));
}

/// Low disk space also counts if less than `space_floor_bytes` is stored, because a small disk is full
/// earlier.
#[test]
fn low_disk_space_throttles_writes_however_little_is_stored() {
    let options = GcOptions { reserve_bytes: 50, ..GcOptions::default() };
    let with = |available_bytes| DiskUsage { available_bytes, scarce_bytes: 150, ..usage(1, 0, 0) };
    assert_eq!((with(150).urgency(&options), with(150).pressure(&options)), (0.0, 0.0));
    assert_eq!((with(125).urgency(&options), with(125).pressure(&options)), (1.0, 0.25));
    assert_eq!((with(50).pressure(&options), with(0).pressure(&options)), (1.0, 1.0));
}

#[test]
fn an_idle_store_uses_little_more_than_it_needs() {
    let options = GcOptions::default();
    // Headroom for recycled files, and minimum share of garbage, of a store with these sizes in MiB.
    let with = |live: u64, disk: u64, other: u64| {
        let (live_bytes, other_bytes) = (live * MIB, other * MIB);
        let found = DiskUsage { live_bytes, other_bytes, ..usage(disk, 0, 0) };
        (found.idle_headroom_bytes(&options), options_when_idle(&options, &found).garbage_ratio_min)
    };
    // The goal allows 25 % more than the live bytes. An idle store may use 70 % of that, which is 17.5 %.
    assert_eq!(with(1000, 1100, 10), (65 * MIB, 0.25));
    assert_eq!(with(1000, 1100, 75), (0, 0.1));
    assert_eq!(with(1000, 1300, 0), (0, 0.1));
    // If 64 MiB is more, an idle store may use 64 MiB.
    assert_eq!(with(10, 70, 0), (4 * MIB, 0.25));
    assert_eq!(with(10, 70, 4), (0, 0.1));
    let eager = GcOptions { garbage_ratio_min: 0.05, ..options.clone() };
    let much = DiskUsage { live_bytes: MIB, ..usage(1000, 0, 0) };
    assert_eq!(options_when_idle(&eager, &much), eager);
}

#[test]
fn urgency_lowers_the_minimum_age_and_raises_the_rate() {
    let options = GcOptions::default();
    assert_eq!(options_for_urgency(&options, 0.0), options);
    let half = options_for_urgency(&options, 0.5);
    assert_eq!((half.age_min, half.bytes_per_second_max), (options.age_min / 2, 256 * MIB));
    let all = options_for_urgency(&options, 1.0);
    assert_eq!((all.age_min, all.bytes_per_second_max), (Duration::ZERO, 0));
    let unbounded = GcOptions { bytes_per_second_max: 0, ..options };
    assert_eq!(options_for_urgency(&unbounded, 0.5).bytes_per_second_max, 0);
    assert_eq!(options_for_urgency(&unbounded, 1.0).bytes_per_second_max, 0);
}

#[test]
fn new_data_counts_as_overwriting_in_the_share_that_compactions_found() {
    let tracker = DiskUsageTracker::default();
    let measured =
        DiskUsage { disk_bytes: 1000, collectable_bytes: 100, shadowed_bytes: 50, ..DiskUsage::default() };
    tracker.set_measured(measured);
    tracker.count_written(100);
    let with = |disk_bytes, shadowed_bytes| DiskUsage { disk_bytes, shadowed_bytes, ..measured };
    assert_eq!(
        tracker.current(),
        with(1100, 50),
        "before the first compaction, all written data counts as new"
    );
    // The share gets close to 90 %, so 89 of the 100 new bytes count.
    (0..40).for_each(|_| tracker.record_compaction(10, 9));
    assert_eq!(tracker.current(), with(1100, 139));
    tracker.record_compaction(0, 5);
    tracker.record_compaction(10, 1000);
    assert!(tracker.overwriting() <= 1.0);
    tracker.set_measured(with(7, 7));
    assert_eq!(tracker.current(), with(7, 7));
}

/// Catches: a disk of terabytes whose GC waits for the last GiB; urgent GC as soon as the headroom is used.
#[test]
fn a_large_store_collects_less_garbage_when_it_lacks_headroom() {
    const GIB: u64 = 1 << 30;
    let limits = |live: u64, available: u64, total: u64| {
        let space = Space { available: available * GIB, total: total * GIB };
        let options = options_for_size(&GcOptions::default(), live * GIB, space);
        (options.garbage_ratio_min, options.emergency_bytes / GIB)
    };
    assert_eq!(limits(10_000, 600, 12_000), (0.25, 60));
    assert_eq!(limits(10_000, 599, 12_000), (0.1, 60));
    assert_eq!(limits(8, 599, 12_000), (0.25, 1), "other programs have filled the disk");
}
