//! Tests of the memtable.

use kv_vfs::{Executor, ManualClock, Step, SteppedExecutor, Worker};
use proptest::prelude::*;

use super::*;
use crate::cursor::{BidirectionalCursor, Cursor};
use crate::table::testing::{any_versions, collect, collect_back, example_versions, inline, lookup, version};

proptest! {
    #![proptest_config(ProptestConfig { cases: 40, ..Default::default() })]

    /// Catches: a list that takes longer with each overwrite; a skipped version that the scan must see.
    #[test]
    fn cursor_of_a_scan_leaves_out_exactly_the_overwritten_versions(versions in any_versions(1..100)) {
        let memtable = Arc::new(Memtable::default());
        for (at, value) in &versions {
            memtable.insert(&at.key, at.seq, value.clone());
        }
        for as_of in versions.keys().map(|at| at.seq) {
            let mut cursor = MemtableCursor::new(memtable.clone(), Some(as_of));
            cursor.seek_first().unwrap();
            let needed = versions.keys().filter(|at| lookup(&versions, &at.key, as_of).is_none_or(|(seq, _)| seq <= at.seq));
            prop_assert!(collect(&mut cursor).unwrap().iter().map(|(at, _)| at).eq(needed.clone()));
            cursor.seek_last().unwrap();
            prop_assert!(collect_back(&mut cursor).unwrap().iter().map(|(at, _)| at).eq(needed.rev()));
        }
    }

    #[test]
    fn finds_and_walks_as_a_sorted_map(versions in any_versions(0..300)) {
        let memtable = Arc::new(Memtable::default());
        for (at, value) in &versions {
            memtable.insert(&at.key, at.seq, value.clone());
        }
        let expected: Vec<_> = versions.iter().map(|(k, s)| (k.clone(), s.clone())).collect();
        let mut cursor = memtable.cursor();
        cursor.seek_first().unwrap();
        prop_assert_eq!(collect(&mut cursor).unwrap(), expected);
        for at in versions.keys() {
            for seq in [0, at.seq.saturating_sub(1), at.seq, u64::MAX] {
                prop_assert_eq!(memtable.get(&at.key, seq), lookup(&versions, &at.key, seq));
                cursor.seek(&at.key, seq).unwrap();
                let next = versions.range(version(&at.key, seq)..).next().map(|(k, _)| k.clone());
                prop_assert_eq!(cursor.valid().then(|| version(cursor.key(), cursor.seq())), next);
                cursor.seek_before(&at.key, seq).unwrap();
                let found = collect_back(&mut cursor).unwrap();
                let before = versions.range(..version(&at.key, seq)).rev().map(|(at, _)| at);
                prop_assert!(found.iter().map(|(at, _)| at).eq(before));
            }
        }
        prop_assert_eq!(memtable.entries(), versions.len());
        prop_assert_eq!(memtable.seq_min(), versions.keys().map(|at| at.seq).min());
        prop_assert_eq!(memtable.seq_max(), versions.keys().map(|at| at.seq).max());
    }
}

#[test]
fn a_version_inserted_again_counts_once() {
    let memtable = Memtable::default();
    example_versions().into_iter().for_each(|(at, value)| memtable.insert(&at.key, at.seq, value));
    let (bytes, entries) = (memtable.approximate_bytes(), memtable.entries());
    assert!(bytes > entries * size_of::<(Key, KeyWrites)>());
    example_versions().into_iter().for_each(|(at, value)| memtable.insert(&at.key, at.seq, value));
    assert_eq!((memtable.approximate_bytes(), memtable.entries()), (bytes, entries));
    memtable.insert(b"apple", 7, inline(b"redder"));
    assert_eq!(memtable.approximate_bytes(), bytes + 3, "the value was `red` before");
    assert_eq!(memtable.get(b"apple", 8), Some((7, inline(b"redder"))));
}

#[test]
fn a_memtable_does_not_keep_the_buffer_of_the_caller_in_memory() {
    let frame = Bytes::from(vec![1; 100]);
    let memtable = Memtable::default();
    memtable.insert(&frame[..4], 1, InternalValue::Inline(frame.slice(10..20), Expiry::NEVER));
    assert!(frame.is_unique());
}

#[test]
fn readers_see_a_growing_prefix_while_another_thread_writes() {
    let memtable = Arc::new(Memtable::default());
    let done = atomic::AtomicBool::new(false);
    // Keys in random order, so that the tree grows everywhere.
    let key = |n: u64| (n.wrapping_mul(0x9e37_79b9_7f4a_7c15)).to_be_bytes();
    std::thread::scope(|scope| {
        for _ in 0..2 {
            scope.spawn(|| {
                let mut cursor = memtable.cursor();
                while !done.load(atomic::Ordering::Acquire) {
                    let newest = memtable.seq_max().unwrap_or(0);
                    if newest > 0 {
                        assert!(memtable.get(&key(newest), newest).is_some());
                    }
                    cursor.seek_first().unwrap();
                    let walked = collect(&mut cursor).unwrap();
                    assert!(walked.is_sorted_by(|a, b| a.0 < b.0));
                    assert!(walked.iter().filter(|(at, _)| at.seq <= newest).count() as u64 == newest);
                }
            });
        }
        (1..3000).for_each(|n| memtable.insert(&key(n), n, InternalValue::Tombstone));
        done.store(true, atomic::Ordering::Release);
    });
}

#[test]
fn a_short_key_takes_no_more_room_than_a_long_one() {
    assert_eq!(size_of::<Key>(), size_of::<Bytes>());
}

#[test]
fn a_history_of_one_version_takes_no_more_memory_than_the_version() {
    assert_eq!(size_of::<KeyWrites>(), size_of::<(Seq, InternalValue)>());
}

#[test]
fn versions_of_a_key_may_arrive_in_any_order() {
    let memtable = Arc::new(Memtable::default());
    for seq in (0..200).map(|number| number * 37 % 100) {
        memtable.insert(b"key", seq, inline(&[seq as u8]));
    }
    let mut cursor = memtable.cursor();
    cursor.seek_first().unwrap();
    let expected: Vec<_> = (0..100).rev().map(|seq| (version(b"key", seq), inline(&[seq as u8]))).collect();
    assert_eq!(collect(&mut cursor).unwrap(), expected);
    assert_eq!(memtable.entries(), 100);
}

#[test]
fn keys_around_the_longest_short_one_are_in_order() {
    let mut keys: Vec<Vec<u8>> = Vec::new();
    for len in [0, 1, 2, 21, 22, 23, 24, 25, 40] {
        for (fill, last) in [(0, 0), (0, 1), (b'a', 0), (b'a', b'a'), (b'a', 255), (255, 23), (255, 255)] {
            let mut key = vec![fill; len];
            key.last_mut().into_iter().for_each(|byte| *byte = last);
            keys.push(key);
        }
    }
    let of = |key: &[u8]| Key::short(key).unwrap_or_else(|| Key::Long(Bytes::copy_from_slice(key)));
    for a in &keys {
        assert_eq!(*of(a), **a);
        assert_eq!(matches!(of(a), Key::Short(_)), a.len() <= 23);
        for b in &keys {
            assert_eq!(of(a).cmp(&of(b)), a.cmp(b), "{a:?}, {b:?}");
            assert_eq!(of(a) == of(b), a == b);
        }
    }
}

#[test]
fn between_excludes_its_start_and_includes_its_end() {
    let times = ExpiryTimes::default();
    assert!(!times.any() && !times.between(0, LogTime::MAX));
    [100, 200].into_iter().for_each(|time| times.add(time));
    assert!(times.any() && times.between(99, 100) && times.between(0, 500));
    assert!(!times.between(100, 199) && !times.between(0, 99) && !times.between(200, LogTime::MAX));
    assert!(!times.between(150, 150) && !times.between(200, 100));
}

#[test]
fn merged_times_miss_no_expiry() {
    let times = ExpiryTimes::default();
    (0..50_000).for_each(|n| times.add(1_000_000 + n * 10));
    assert!(times.times.lock().starts.len() <= TIMES_MAX);
    for n in (0..50_000).step_by(77) {
        assert!(times.between(1_000_000 + n * 10 - 1, 1_000_000 + n * 10));
    }
    // The set keeps at most 4,096 times, so it rounds these down to multiples of 128 s. For times that are
    // further from any expiry, the answers stay exact.
    assert!(!times.between(0, 999_000) && !times.between(2_000_000, LogTime::MAX));
}

struct FreeingWorker(Arc<Disposal>);

impl Worker for FreeingWorker {
    fn step(&mut self) -> Step {
        self.0.free();
        Step::Idle
    }
}

/// Guards against entries that the last reader frees, and against entries that are never freed.
#[test]
fn the_worker_frees_the_entries_after_the_last_reader() {
    let executor = SteppedExecutor::new(Arc::new(ManualClock::default()));
    let disposal = Arc::new(Disposal::default());
    disposal.attach(executor.spawn("frees", Box::new(FreeingWorker(disposal.clone()))));
    executor.run_until_idle();
    let waiting = || disposal.waiting();
    let memtable = Arc::new(Memtable::with(&disposal));
    memtable.insert(b"key", 1, InternalValue::Tombstone);
    let cursor = memtable.cursor();
    drop(memtable);
    assert_eq!(waiting(), 0, "the cursor still uses the memtable");
    drop(cursor);
    assert_eq!(waiting(), 1);
    executor.run_until_idle();
    assert_eq!(waiting(), 0);

    let late = Memtable::with(&disposal);
    late.insert(b"key", 1, InternalValue::Tombstone);
    disposal.detach();
    drop(late);
    assert_eq!(waiting(), 0, "no worker would free a queued tree");
}

#[test]
fn deferred_sorting_gives_the_same_versions() {
    let (sorted, deferred) = (Arc::new(Memtable::default()), Arc::new(Memtable::default()));
    deferred.defer_sorting();
    for seq in 1..2000_u64 {
        // Short and long keys, each with several versions.
        let key = (seq * 7919 % 500).to_string().repeat(1 + seq as usize % 2 * 20);
        for memtable in [&sorted, &deferred] {
            memtable.insert_inline(key.as_bytes(), seq, &seq.to_le_bytes(), Expiry::NEVER);
        }
        if seq == 1500 {
            deferred.sort();
            deferred.defer_sorting();
        }
    }
    let [sorted, deferred] = [sorted, deferred].map(|memtable| {
        let mut cursor = memtable.cursor();
        cursor.seek_first().unwrap();
        (collect(&mut cursor).unwrap(), memtable.entries(), memtable.approximate_bytes())
    });
    assert_eq!(sorted.0.len(), 1999);
    assert_eq!(sorted, deferred);
}
