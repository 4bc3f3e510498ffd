//! Compares the results of reads before and after merges with a model. A merge must not change what any
//! reader sees.

mod pick;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use kv_vfs::OpKind;
use kv_vfs::fault::{Fault, Rule, Times};
use kv_vlog::{Expiry, LogTime};
use proptest::prelude::*;

use super::*;
use crate::cursor::Cursor;
use crate::cursor::MergeCursor;
use crate::key::{InternalValue, ReadPoint, Seq, ValuePointer};
use crate::memtable::Memtable;
use crate::table::testing::{
    TestDir, Versions, collect, example_versions, identity, inline, lookup, pointer, version,
};
use crate::table::{TableError, TableOptions, TableReader};

/// Returns the read point directly after version `seq`. In these tests, version `n` is written at log time
/// `n`.
fn read_point(seq: Seq) -> ReadPoint {
    ReadPoint { seq, time: seq as LogTime }
}

fn horizon(snapshots: &[Seq], now: LogTime) -> Horizon {
    Horizon::new(snapshots.iter().copied().map(read_point).collect(), now, None)
}

/// Values of `bottommost`: no older versions of the keys exist outside the merge, or they may exist.
const NOTHING_OLDER: bool = true;
const OLDER_BELOW: bool = false;

/// Returns the decision on each version.
fn judge(
    versions: &[(&str, Seq, InternalValue)],
    horizon: Horizon,
    bottommost: bool,
) -> Vec<VersionDecision> {
    let mut filter = VersionFilter::new(horizon, |_: &[u8]| bottommost);
    versions.iter().map(|(key, seq, slot)| filter.decide(key.as_bytes(), *seq, slot)).collect()
}

/// Returns the decision on each version at log time 10, while snapshots of these revisions are open.
fn judge_at_10(
    versions: &[(&str, Seq, InternalValue)],
    snapshots: &[Seq],
    bottommost: bool,
) -> Vec<VersionDecision> {
    judge(versions, horizon(snapshots, 10), bottommost)
}

fn expiring(time: LogTime) -> InternalValue {
    InternalValue::Inline(vec![7].into(), Expiry::at(time))
}

#[test]
fn each_snapshot_keeps_the_version_it_sees() {
    use InternalValue::Tombstone;
    use VersionDecision::{Duplicate, Keep, Shadowed, Spent};
    let present = || inline(b"x");
    let versions = [
        ("a", 9, present()),
        ("a", 7, pointer(1, 2, 3)),
        ("a", 5, present()),
        ("a", 3, present()),
        ("b", 3, present()),
    ];
    assert_eq!(judge_at_10(&versions, &[], NOTHING_OLDER), [Keep, Shadowed, Shadowed, Shadowed, Keep]);
    assert_eq!(judge_at_10(&versions, &[5], NOTHING_OLDER), [Keep, Shadowed, Keep, Shadowed, Keep]);
    assert_eq!(judge_at_10(&versions, &[6, 5], NOTHING_OLDER), [Keep, Shadowed, Keep, Shadowed, Keep]);
    assert_eq!(judge_at_10(&versions, &[8, 6, 4], NOTHING_OLDER), [Keep; 5]);
    assert_eq!(judge_at_10(&versions, &[9], NOTHING_OLDER), [Keep, Shadowed, Shadowed, Shadowed, Keep]);

    let deleted = [("", 9, Tombstone), ("a", 9, Tombstone), ("a", 9, Tombstone), ("a", 7, present())];
    assert_eq!(judge_at_10(&deleted, &[], NOTHING_OLDER), [Spent, Spent, Duplicate, Shadowed]);
    assert_eq!(judge_at_10(&deleted, &[], OLDER_BELOW), [Keep, Keep, Duplicate, Shadowed]);
    assert_eq!(judge_at_10(&deleted, &[8], NOTHING_OLDER), [Keep, Keep, Duplicate, Keep]);
    assert_eq!(judge_at_10(&deleted, &[9], NOTHING_OLDER), [Spent, Spent, Duplicate, Shadowed]);
    let twice = [("a", 9, Tombstone), ("a", 7, Tombstone), ("a", 5, present())];
    assert_eq!(judge_at_10(&twice, &[8], NOTHING_OLDER), [Keep, Spent, Shadowed]);
}

#[test]
fn versions_expired_for_all_readers_become_tombstones() {
    use VersionDecision::{Expired, Keep, Shadowed, Spent};
    let versions =
        [("a", 5, expiring(8)), ("a", 3, inline(b"x")), ("b", 4, expiring(11)), ("c", 2, expiring(5))];
    assert_eq!(judge_at_10(&versions, &[], NOTHING_OLDER), [Spent, Shadowed, Keep, Spent]);
    assert_eq!(judge_at_10(&versions, &[], OLDER_BELOW), [Expired, Shadowed, Keep, Expired]);
    // Version 5 of `a` expires at time 8. The snapshot at 6 sees it before that time. The snapshot at 4 is too
    // old to see it: only reads at time 10 do, and for them it has expired.
    assert_eq!(judge_at_10(&versions, &[6], NOTHING_OLDER), [Keep, Shadowed, Keep, Spent]);
    assert_eq!(judge_at_10(&versions, &[4], NOTHING_OLDER), [Expired, Keep, Keep, Keep]);
    // A recovery may go back to time 4, so nothing that expires later counts as expired.
    assert_eq!(judge(&versions, horizon(&[9], 4), NOTHING_OLDER), [Keep, Shadowed, Keep, Keep]);
}

#[test]
fn versions_of_readable_past_revisions_are_kept() {
    use VersionDecision::{Expired, Keep, Shadowed, Spent};
    let versions = [
        ("a", 9, InternalValue::Tombstone),
        ("a", 7, expiring(8)),
        ("a", 5, inline(b"x")),
        ("a", 3, inline(b"x")),
        ("b", 4, expiring(5)),
        ("c", 6, InternalValue::Tombstone),
    ];
    let since = |seq| Horizon::new(Vec::new(), 10, Some(read_point(seq)));
    assert_eq!(judge(&versions, since(6), NOTHING_OLDER), [Keep, Keep, Keep, Shadowed, Spent, Spent]);
    assert_eq!(judge(&versions, since(8), OLDER_BELOW), [Keep, Expired, Shadowed, Shadowed, Expired, Keep]);
    assert_eq!(judge(&versions, since(2), NOTHING_OLDER), [Keep; 6]);
}

#[test]
#[should_panic(expected = "out of order")]
fn versions_out_of_order_are_a_bug() {
    judge_at_10(&[("a", 1, inline(b"x")), ("a", 2, inline(b"x"))], &[], NOTHING_OLDER);
}

/// One write: number of the key, true for a deletion, and time to live (0: the value never expires).
type Write = (u8, bool, u8);

/// Returns the versions of a history, divided into parts from oldest to newest.
fn history(parts: &[Vec<Write>]) -> Vec<Versions> {
    let mut seq = 0u64;
    let mut part = |writes: &Vec<Write>| {
        let mut versions = Versions::new();
        for (key, deletes, ttl) in writes {
            seq += 1;
            let slot = match (deletes, seq % 2) {
                (true, _) => InternalValue::Tombstone,
                (false, 0) => inline(&seq.to_le_bytes()),
                (false, _) => pointer(seq / 10, seq as u32 * 64, 64),
            };
            let slot = match (slot, ttl) {
                (slot, 0) => slot,
                (InternalValue::Inline(value, _), ttl) => {
                    InternalValue::Inline(value, expiry_after(seq, *ttl))
                }
                (InternalValue::Pointer(at, _), ttl) => InternalValue::Pointer(at, expiry_after(seq, *ttl)),
                (InternalValue::Tombstone, _) => InternalValue::Tombstone,
            };
            versions.insert(version(&[b'a' + key % 8], seq), slot);
        }
        versions
    };
    parts.iter().map(&mut part).collect()
}

fn expiry_after(seq: Seq, ttl: u8) -> Expiry {
    Expiry::at(seq as LogTime + LogTime::from(ttl))
}

fn all_of(parts: &[Versions]) -> Versions {
    parts.iter().flatten().map(|(key, slot)| (key.clone(), slot.clone())).collect()
}

fn newest_seq(parts: &[Versions]) -> Seq {
    parts.iter().flatten().map(|(at, _)| at.seq).max().unwrap_or_default()
}

/// Returns what a reader finds, newest part first; deleted and expired values count as nothing.
fn read(parts: &[&Versions], key: &[u8], reader: ReadPoint) -> Option<(Seq, InternalValue)> {
    let found = parts.iter().find_map(|part| lookup(part, key, reader.seq));
    found.filter(|(_, slot)| reader.is_live(slot))
}

fn memtable(versions: &Versions) -> Arc<Memtable> {
    let memtable = Arc::new(Memtable::default());
    for (at, slot) in versions {
        memtable.insert(&at.key, at.seq, slot.clone());
    }
    memtable
}

fn any_ttl() -> impl Strategy<Value = u8> {
    prop_oneof![Just(0), 1u8..60]
}

/// Generates the sequence numbers of open snapshots, that of the oldest readable past revision, and the time
/// since the newest version was written.
fn any_readers() -> impl Strategy<Value = (Vec<u64>, Option<u64>, u8)> {
    (prop::collection::vec(0u64..120, 0..4), prop::option::of(0u64..120), any::<u8>())
}

/// Returns the horizon for the output of [`any_readers`], and all read points that it protects. `last` is the
/// newest version.
fn readers(
    last: Seq,
    (snapshots, history, later): &(Vec<u64>, Option<u64>, u8),
) -> (Horizon, Vec<ReadPoint>) {
    let now = last as LogTime + LogTime::from(*later);
    let mut read_points: Vec<ReadPoint> = snapshots
        .iter()
        .chain(history)
        .map(|seq| read_point(*seq))
        .filter(|read_point| read_point.time <= now)
        .collect();
    let horizon =
        Horizon::new(read_points.clone(), now, history.map(read_point).filter(|oldest| oldest.time <= now));
    read_points.extend(history.iter().flat_map(|oldest| *oldest..=last).map(read_point));
    read_points.push(ReadPoint { seq: Seq::MAX, time: now });
    (horizon, read_points)
}

fn any_parts() -> impl Strategy<Value = Vec<Vec<Write>>> {
    prop::collection::vec(
        prop::collection::vec((any::<u8>(), prop::bool::weighted(0.3), any_ttl()), 1..25),
        1..6,
    )
}

/// Checks that every reader sees the same in `after`, with the older versions in `below`, as in the whole
/// history.
fn check(history: &Versions, after: &Versions, below: &Versions, readers: &[ReadPoint]) {
    for reader in readers {
        for key in b'a'..b'i' {
            let expected = lookup(history, &[key], reader.seq).filter(|(_, slot)| reader.is_live(slot));
            assert_eq!(read(&[after, below], &[key], *reader), expected, "key {key} at {reader:?}");
        }
    }
}

/// Checks that `after` has no version that no reader needs.
fn check_all_needed(after: &Versions, below: &Versions, readers: &[ReadPoint]) {
    let seen: BTreeSet<_> = readers
        .iter()
        .flat_map(|reader| (b'a'..b'i').filter_map(|key| Some((key, lookup(after, &[key], reader.seq)?.0))))
        .collect();
    for (at, slot) in after {
        assert!(seen.contains(&(at.key[0], at.seq)), "{at:?} is visible to no reader");
        if *slot == InternalValue::Tombstone {
            let hides =
                |versions: &Versions| versions.keys().any(|other| other.key == at.key && other.seq < at.seq);
            // The filter looks for older versions only if all readers see the tombstone.
            let is_invisible_to_some = readers.iter().any(|reader| reader.seq < at.seq);
            assert!(hides(after) || hides(below) || is_invisible_to_some, "{at:?} hides nothing");
        } else {
            let is_seen =
                |reader: &ReadPoint| read(&[after], &at.key, *reader).is_some_and(|(seq, _)| seq == at.seq);
            assert!(readers.iter().any(is_seen), "{at:?} has expired for all");
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 300, ..Default::default() })]

    #[test]
    fn a_merge_of_memtables_and_tables_changes_no_read(
        parts in any_parts(),
        in_memory in prop::collection::vec(any::<bool>(), 6),
        replayed in prop::collection::vec(prop::bool::weighted(0.2), 6),
        parts_below in 0usize..3,
        generated_readers in any_readers(),
    ) {
        let dir = TestDir::new();
        let parts = history(&parts);
        let (below, merged) = parts.split_at(parts_below.min(parts.len() - 1));
        let mut cursors: Vec<Box<dyn Cursor + Send>> = Vec::new();
        for (n, part) in merged.iter().enumerate().rev() {
            // After a replay of the log, a part can be both in a memtable and in a table.
            if in_memory[n] || replayed[n] {
                cursors.push(Box::new(memtable(part).cursor()));
            }
            if !in_memory[n] || replayed[n] {
                let options = TableOptions { block_bytes: 64, ..Default::default() };
                cursors.push(Box::new(dir.table(n as u64, &options, part).cursor()));
            }
        }
        let mut cursor = MergeCursor::new(cursors);
        cursor.seek_first().unwrap();
        let below = all_of(below);
        let bottommost = |key: &[u8]| !below.keys().any(|at| at.key == key);
        let (horizon, readers) = readers(newest_seq(&parts), &generated_readers);
        let mut filter = VersionFilter::new(horizon, bottommost);
        let mut after = Versions::new();
        while cursor.valid() {
            if let Some(slot) = filter.keep(cursor.key(), cursor.seq(), &cursor.slot()) {
                let old = after.insert(version(cursor.key(), cursor.seq()), slot.clone());
                prop_assert!(old.is_none());
            }
            cursor.next().unwrap();
        }
        check(&all_of(&parts), &after, &below, &readers);
        check_all_needed(&after, &below, &readers);
    }

    #[test]
    fn a_merge_seeks_as_one_sorted_map(parts in any_parts(), key in b'`'..b'k', seq in 0u64..120) {
        let parts = history(&parts);
        let all = all_of(&parts);
        let cursors = parts.iter().map(|part| Box::new(memtable(part).cursor()) as Box<dyn Cursor + Send>);
        let mut cursor = MergeCursor::new(cursors.collect());
        prop_assert!(!cursor.valid());
        // The second seek begins at the end of the cursor.
        for _ in 0..2 {
            cursor.seek(&[key], seq).unwrap();
            let expected: Vec<_> =
                all.range(version(&[key], seq)..).map(|(k, s)| (k.clone(), s.clone())).collect();
            prop_assert_eq!(collect(&mut cursor).unwrap(), expected);
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 60, ..Default::default() })]

    #[test]
    fn a_compaction_in_parts_changes_no_read(
        parts in any_parts(),
        generated_readers in any_readers(),
        table_bytes in 1u64..2000,
        bottommost: bool,
        cuts in prop::collection::btree_set(b'a'..b'j', 0..4),
        grandparents in prop::collection::btree_map(b'a'..b'j', 1u64..200, 0..6),
    ) {
        let dir = TestDir::new();
        let options = TableOptions { block_bytes: 64, ..Default::default() };
        let grandparent = |(key, bytes)| Grandparent { largest: vec![key], bytes };
        let grandparents = grandparents.into_iter().map(grandparent).collect();
        let parts = history(&parts);
        let numbered = (1..).zip(&parts);
        let inputs = numbered.map(|(id, part)| dir.table(id, &options, part)).collect();
        let (horizon, readers) = readers(newest_seq(&parts), &generated_readers);
        let job = SubcompactionSpec { horizon, table_bytes, grandparents, ..job(inputs) };
        let older = if bottommost { RangeSet::default() } else { everything() };
        let job = SubcompactionSpec { older, ..job };
        let outputs = run_parts(&dir, &job, &cuts);
        let after = read_level(&outputs);
        check(&all_of(&parts), &after, &Versions::new(), &readers);
        if bottommost {
            check_all_needed(&after, &Versions::new(), &readers);
        }
    }
}

/// Returns a range with all keys of these tests.
fn everything() -> RangeSet {
    [KeyRange { smallest: Vec::new(), largest: vec![0xff; 9] }].into_iter().collect()
}

/// Runs a merge, and opens its outputs. They get the numbers from `first` on.
fn run_job(dir: &TestDir, job: &SubcompactionSpec, first: u64) -> Result<Vec<Arc<TableReader>>, TableError> {
    let made = merge_all(dir, job, first)?;
    Ok(made.keep().iter().map(|summary| dir.open(summary)).collect())
}

fn merge_all(dir: &TestDir, job: &SubcompactionSpec, first: u64) -> Result<OutputTables, TableError> {
    let mut merge = begin(dir, job, first)?;
    let versions_per_step = 7; // few, so that merges consist of many steps
    while merge.advance(versions_per_step)? {}
    merge.finish()
}

fn begin(dir: &TestDir, job: &SubcompactionSpec, first: u64) -> Result<Subcompaction, TableError> {
    let no_value_has_moved = Box::new(|pointer: &ValuePointer| *pointer);
    let numbers = numbers(first);
    Subcompaction::start(&dir.vfs, dir.path(), job.clone(), &small_blocks(), numbers, no_value_has_moved)
}

fn small_blocks() -> TableOptions {
    TableOptions { block_bytes: 64, ..Default::default() }
}

fn numbers(first: u64) -> NextTableIdentity {
    let next = AtomicU64::new(first);
    Box::new(move || identity(next.fetch_add(1, Ordering::Relaxed)))
}

/// Runs a job in parts, the last one first. `cuts` has the first keys of all parts but the first. Returns all
/// outputs by key.
fn run_parts(dir: &TestDir, job: &SubcompactionSpec, cuts: &BTreeSet<u8>) -> Vec<Arc<TableReader>> {
    let bounds: Vec<_> =
        [None].into_iter().chain(cuts.iter().map(|cut| Some(vec![*cut]))).chain([None]).collect();
    let mut outputs = Vec::new();
    for (n, pair) in bounds.windows(2).enumerate().rev() {
        let part = SubcompactionSpec { from: pair[0].clone(), to: pair[1].clone(), ..job.clone() };
        let first_file_number = 100 + 1000 * n as u64;
        outputs.splice(0..0, run_job(dir, &part, first_file_number).unwrap());
    }
    outputs
}

/// Returns the versions of all tables. Panics if two of the tables overlap.
fn read_level(tables: &[Arc<TableReader>]) -> Versions {
    for pair in tables.windows(2) {
        assert!(pair[0].properties().largest < pair[1].properties().smallest);
    }
    let mut versions = Versions::new();
    for table in tables {
        table.verify().unwrap();
        let mut cursor = table.cursor();
        cursor.seek_first().unwrap();
        versions.extend(collect(&mut cursor).unwrap());
    }
    versions
}

/// Returns a merge that keeps all versions: each revision has a snapshot.
fn job(inputs: Vec<Arc<TableReader>>) -> SubcompactionSpec {
    SubcompactionSpec {
        inputs,
        from: None,
        to: None,
        horizon: horizon(&(0..1000).collect::<Vec<_>>(), 0),
        older: everything(),
        table_bytes: 150,
        grandparents: Vec::new(),
        grandparent_bytes_max: 100,
        cause: "compact".into(),
    }
}

#[test]
fn outputs_end_at_the_wanted_size_and_never_within_a_key() {
    let dir = TestDir::new();
    let mut versions = example_versions();
    versions.extend((200..260).map(|seq| (version(b"key010", seq), inline(b"many versions of one key"))));
    let input = dir.table(1, &TableOptions::default(), &versions);
    let outputs = run_job(&dir, &job(vec![input]), 10).unwrap();
    assert!(outputs.len() > 3);
    assert_eq!(outputs[0].properties().cause, "compact");
    assert_eq!(read_level(&outputs), versions);
}

#[test]
fn a_merge_without_surviving_versions_has_no_output() {
    let dir = TestDir::new();
    let versions =
        Versions::from([(version(b"a", 2), InternalValue::Tombstone), (version(b"a", 1), inline(b"x"))]);
    let inputs = vec![dir.table(1, &TableOptions::default(), &versions)];
    let job = SubcompactionSpec { horizon: Horizon::default(), older: RangeSet::default(), ..job(inputs) };
    assert!(run_job(&dir, &job, 10).unwrap().is_empty());
    assert_eq!(dir.names(), ["00000001.sst"]);
}

#[test]
fn a_cancelled_merge_leaves_no_files() {
    let dir = TestDir::new();
    let versions: Versions =
        (0..5000u64).map(|n| (version(&n.to_be_bytes(), 1), InternalValue::Tombstone)).collect();
    let job = job(vec![dir.table(2, &TableOptions::default(), &versions)]);
    let mut merge = begin(&dir, &job, 10).unwrap();
    assert!(merge.advance(1000).unwrap());
    assert!(dir.names().len() > 3, "{:?}", dir.names());
    drop(merge);
    assert_eq!(dir.names(), ["00000002.sst"]);
    let made = merge_all(&dir, &job, 10).unwrap();
    assert!(made.tables().len() > 3 && dir.names().len() == 1 + made.tables().len());
    drop(made);
    assert_eq!(dir.names(), ["00000002.sst"]);
}

#[test]
fn an_output_ends_before_it_overlaps_too_many_bytes_of_the_next_level() {
    let dir = TestDir::new();
    let versions: Versions = (b'a'..=b'z').map(|key| (version(&[key], 1), inline(b"x"))).collect();
    let below = |largest: &[u8]| Grandparent { largest: largest.to_vec(), bytes: 60 };
    let inputs = vec![dir.table(1, &TableOptions::default(), &versions)];
    // The first two tables end before all keys, so no output overlaps them.
    let grandparents = [&b"0"[..], b"1", b"d", b"f", b"h", b"k", b"zz"].map(below).to_vec();
    let job =
        SubcompactionSpec { table_bytes: u64::MAX, grandparents, grandparent_bytes_max: 100, ..job(inputs) };
    let outputs = run_job(&dir, &job, 10).unwrap();
    let bounds: Vec<_> = outputs.iter().map(|table| table.properties().smallest[0]).collect();
    assert_eq!(bounds, [b'a', b'g', b'l'], "after each second table below");
    assert_eq!(read_level(&outputs), versions);
}

#[test]
fn a_failed_run_leaves_nothing_and_touches_no_other_file() {
    let dir = TestDir::new();
    let inputs = vec![dir.table(1, &TableOptions::default(), &example_versions())];
    // The outputs get the numbers from 10 on, so the fourth one cannot be created.
    dir.put(13, b"taken");
    assert!(matches!(run_job(&dir, &job(inputs), 10), Err(TableError::Io(_))));
    assert_eq!(dir.names(), ["00000001.sst", "00000013.sst"]);
}

#[test]
fn whichever_operation_fails_nothing_is_left_and_a_second_run_succeeds() {
    let short = Fault::ShortWrite { bytes: 100 };
    for error in [Fault::Eio, Fault::Enospc, short] {
        for op in [OpKind::Create, OpKind::Write, OpKind::Sync, OpKind::Read] {
            for (nth, times) in (1..).flat_map(|nth| [(nth, Times::Once), (nth, Times::Forever)]) {
                let dir = TestDir::new();
                let job = job(vec![dir.table(1, &TableOptions::default(), &example_versions())]);
                let path_contains = if op == OpKind::Read { "00000001" } else { "" }.into();
                dir.faults.fail(Rule { op, path_contains, nth, times, error });
                let outcome = run_job(&dir, &job, 10);
                dir.faults.clear();
                let Err(failed) = outcome else {
                    // The run has fewer than `nth` operations of this kind.
                    assert!(nth > 1, "{op:?} never happens");
                    break;
                };
                assert_eq!(matches!(failed, TableError::SyncFailed(_)), op == OpKind::Sync, "{failed}");
                assert_eq!(dir.names(), ["00000001.sst"], "{op:?} {nth}");
                let outputs = run_job(&dir, &job, 10).unwrap();
                assert_eq!(read_level(&outputs), example_versions());
            }
        }
    }
}

#[test]
fn a_merge_cursor_has_no_position_after_damage() {
    let dir = TestDir::new();
    let options = TableOptions { block_bytes: 64, ..Default::default() };
    let table = dir.table(1, &options, &example_versions());
    let mut cursor =
        MergeCursor::new(vec![Box::new(table.cursor()), Box::new(memtable(&example_versions()).cursor())]);
    cursor.seek_first().unwrap();
    let mut bytes = dir.bytes(1);
    let within_data_blocks = bytes.len() / 3;
    bytes[within_data_blocks] ^= 1;
    dir.put(1, &bytes);
    assert!(matches!(collect(&mut cursor), Err(TableError::Corruption { .. })));
    assert!(!cursor.valid());
    // A seek fails too if it reads the damaged block again; otherwise it finds a version.
    assert!(cursor.seek(b"key020", u64::MAX).is_err() || cursor.valid());
}

#[test]
fn damage_in_an_input_stops_the_run() {
    let dir = TestDir::new();
    let options = TableOptions { block_bytes: 64, ..Default::default() };
    let table = dir.table(1, &options, &example_versions());
    let mut bytes = dir.bytes(1);
    let within_data_blocks = bytes.len() / 3;
    bytes[within_data_blocks] ^= 1;
    dir.put(1, &bytes);
    let outcome = run_job(&dir, &job(vec![table]), 10);
    assert!(matches!(outcome, Err(TableError::Corruption { .. })));
    assert_eq!(dir.names(), ["00000001.sst"]);
}
