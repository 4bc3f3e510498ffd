//! Tests of the entries that stay in memory for readers.

use crate::tests::{Home, append, noise, put};
use crate::*;

/// Catches: entries that leave the memory before the slowest reader has them, or stay after it.
#[test]
fn uncached_entries_stay_until_no_reader_holds_them() {
    let mut home = Home::new(64 << 20);
    let (log, _) = home.open();
    append(&log, (1..=4).map(|index| put(1, index, "value".into())).collect());
    log.wait_durable().unwrap();
    let first_cached = || (1..=4).find(|index| log.cached_entries(*index..5, u64::MAX, true).is_some());
    let (slow, fast) = (TailHold::new(&log, 2), TailHold::new(&log, 3));
    log.uncache(4);
    assert_eq!(first_cached(), Some(2));
    drop(slow);
    assert_eq!(first_cached(), Some(3));
    drop(fast);
    assert_eq!(first_cached(), Some(4));
}

/// Catches: a dead follower that lets the cache grow without a limit.
#[test]
fn held_entries_stay_within_the_limit_of_the_cache() {
    let mut home = Home::new(64 << 20);
    let (log, _) = home.open();
    let (_stuck, value) = (TailHold::new(&log, 1), noise(1, 1 << 20));
    append(&log, (1..=20).map(|index| put(1, index, value.clone())).collect());
    log.wait_durable().unwrap();
    assert!(log.shared.inner.lock().tail.bytes() <= VlogOptions::default().tail_cache_bytes);
}

/// Catches: a value above the limit of the cache that is read from the disk to be applied; one that stays after that.
#[test]
fn long_entry_stays_until_it_is_applied() {
    let mut home = Home::new(64 << 20);
    let (log, _) = home.open();
    let _stuck = TailHold::new(&log, 1);
    append(&log, vec![put(1, 1, noise(1, 17 << 20)), put(1, 2, "value".into())]);
    log.wait_durable().unwrap();
    let is_cached = |index| log.cached_entries(index..index + 1, u64::MAX, true).is_some();
    assert_eq!([1, 2].map(is_cached), [true, true]);
    log.uncache(2);
    assert_eq!([1, 2].map(is_cached), [false, true]);
}

/// Catches: long entries that pile up in memory while nothing is applied.
#[test]
fn only_one_long_entry_exceeds_the_limit() {
    let mut home = Home::new(64 << 20);
    let (log, _) = home.open();
    let value = noise(1, 17 << 20);
    append(&log, (1..=3).map(|index| put(1, index, value.clone())).collect());
    log.wait_durable().unwrap();
    assert_eq!(log.shared.inner.lock().tail.bytes() >> 20, 17);
}
