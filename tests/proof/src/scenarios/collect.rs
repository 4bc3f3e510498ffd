//! Scenarios of garbage collection.
//!
//! The name and the comment of each function describe a bug of other systems. The function panics if the
//! engine has this bug, too.

use std::collections::BTreeSet;

use bytes::Bytes;
use kv_lsm::gc::{Eligibility, FileDecision, Priority, file_usage};
use kv_lsm::{GcJob, IterOptions, ScanRange, StoreError};
use kv_manifest::names::{self, FileName};
use kv_vfs::Vfs;
use kv_vlog::{Op, OpValue, Payload};

use super::run::{MORE_THAN_A_SEGMENT, Run, Steps, at_every_crash, put};
use crate::node::{Contents, stored};
use crate::world::dir;

/// Returns a store with a segment that GC can collect. It has the live values of `a` and `b`, and an old
/// value of `c`. The value of `roll` is in the newest segment, which is still open.
fn with_garbage() -> Run {
    let run = Run::new();
    run.write([put("a", 9_000), put("b", 9_001), put("c", 9_002), put("d", MORE_THAN_A_SEGMENT)]);
    run.write([put("c", 300), put("d", 301), put("roll", MORE_THAN_A_SEGMENT)]);
    run.commit_all();
    make_eligible(&run);
    run
}

/// Makes segments eligible for GC: flushes, removes overwritten versions from the tables, and purges the log.
fn make_eligible(run: &Run) {
    run.store.compact_range(&ScanRange::default()).unwrap();
    run.store.purge(run.store.flushed().unwrap()).unwrap();
}

/// Returns the numbers of the files with live values that GC can collect.
fn eligible_files(run: &Run) -> Vec<u64> {
    let files = file_usage(&run.store.state()).into_iter();
    let eligible = files.filter(|file| file.standing == Eligibility::Complete && file.live_bytes > 0);
    eligible.map(|file| file.file).collect()
}

/// Starts a GC job for all [`eligible_files`].
fn begin_gc(run: &Run) -> GcJob {
    let files = eligible_files(run);
    assert!(!files.is_empty(), "nothing can be collected");
    run.store.begin_gc_job(&files).unwrap()
}

/// Copies the values that a GC job moves, in steps of 1 MiB.
fn copy_values(job: &mut GcJob) {
    while job.step(1 << 20).unwrap() {}
}

fn delete(key: &'static str) -> Payload {
    Payload::Ops(vec![Op::Delete { key: key.into() }])
}

/// Finishes a GC job, which may have been cancelled.
fn finish_if_not_cancelled(job: GcJob) {
    match job.finish() {
        Ok(_) | Err(StoreError::Cancelled(_)) => {}
        Err(error) => panic!("{error}"),
    }
}

/// Checks that the store has the expected contents.
fn assert_contents(run: &Run, expected: &Contents) {
    assert!(run.contents() == *expected, "{:?}", run.contents().keys());
}

/// Scenario 1: GC considers a value live. Then its key is deleted, and a compaction drops the tombstone and
/// the value. Finally, GC writes the value back (Badger #2286).
pub fn a_deleted_key_is_written_back_by_a_collection() {
    let run = with_garbage();
    let mut job = begin_gc(&run);
    copy_values(&mut job);
    run.write([delete("a")]);
    run.commit_all();
    run.store.compact_range(&ScanRange::default()).unwrap();
    let expected = run.contents();
    assert!(!expected.contains_key(&b"a"[..]) && expected.contains_key(&b"b"[..]));
    let act = |run: &Run, steps: &Steps| {
        finish_if_not_cancelled(job);
        assert_contents(run, &expected);
        run.store.flush().unwrap();
        steps.done();
    };
    at_every_crash(run, act, |crashed_disk, _| assert_contents(&Run::reopen(crashed_disk), &expected));
}

/// Scenario 2: GC deletes a file that an iterator or a snapshot still reads.
pub fn a_collected_file_is_removed_under_its_readers() {
    let run = with_garbage();
    let expected = run.contents();
    let mut iter = run.store.iter(IterOptions::default());
    assert!(iter.seek_first().unwrap());
    // The scan has found the locations of the values, but the values are not read yet.
    let scanned: Vec<_> = run.store.scan(ScanRange::default()).unwrap().map(Result::unwrap).collect();
    let reader = run.store.export();
    let snapshot = run.store.snapshot();
    run.write([delete("a")]);
    run.commit_all();
    make_eligible(&run);
    let collected = eligible_files(&run);
    let mut job = begin_gc(&run);
    copy_values(&mut job);
    // The values of `a`, `b` and `roll`.
    assert_eq!(job.finish().unwrap().values, 3, "GC must also move the value that the snapshot sees");
    for (key, (revision, value, ..)) in &expected {
        let whole_value = None;
        let found = snapshot.get(key, whole_value).unwrap().unwrap();
        assert_eq!((found.revision, &found.value), (*revision, value), "{key:?} in the snapshot");
    }
    drop(snapshot);
    run.write([put("more", 10)]);
    run.commit_all();
    make_eligible(&run);
    let mut job = begin_gc(&run);
    copy_values(&mut job);
    assert_eq!(job.finish().unwrap().values, 2, "GC must not move the deleted value");
    let is_there = |file: &u64| run.disk.exists(&dir().join(names::segment_name(*file))).unwrap();
    assert!(collected.iter().all(is_there), "GC has deleted a file that is still read");
    for (key, (_, value, ..)) in &expected {
        assert_eq!(iter.key(), Some(&key[..]));
        assert_eq!(iter.value().unwrap().map(|found| found.value).as_ref(), Some(value));
        iter.next().unwrap();
    }
    for item in scanned {
        let whole_value = None;
        let value = run.store.value(&item.key, item.revision, &item.slot, whole_value).unwrap().value;
        assert_eq!(Some(&value), expected.get(&item.key).map(|(_, value, ..)| value));
    }
    drop((iter, reader));
    assert!(!collected.iter().any(is_there), "a file stays although it has no more readers");
}

/// Scenario 3: GC deletes a file before the reference to its replacement is durable.
pub fn a_collected_file_is_removed_before_its_replacement_is_durable() {
    let run = with_garbage();
    let expected = run.contents();
    let act = |run: &Run, steps: &Steps| {
        let mut job = begin_gc(run);
        copy_values(&mut job);
        job.finish().unwrap();
        steps.done();
    };
    at_every_crash(run, act, |crashed_disk, _| {
        let run = Run::reopen(crashed_disk);
        assert_contents(&run, &expected);
        run.store.verify().unwrap();
    });
}

/// Scenario 4: A table is durable, but points to values that are not durable.
pub fn a_table_points_to_values_that_are_not_durable() {
    let run = Run::new();
    run.write([put("a", 2_000)]);
    run.commit_all();
    let act = |run: &Run, steps: &Steps| {
        // Each entry is written in a group of its own, so the flusher can run between them.
        for number in 0..3 {
            run.append(put(&format!("key{number}"), 5_000), steps.callback()).unwrap();
        }
        // The other nodes have committed the entries, so they are applied here before they are on this disk.
        run.store.log().set_committed(4);
        // `entries` returns at least one entry, however small `bytes_max` is.
        let (bytes_max, with_values) = (0, false);
        for index in 1..4 {
            for entry in run.store.log().entries(index..index + 1, bytes_max, with_values).unwrap() {
                run.store.apply(&entry).unwrap();
            }
        }
        run.store.flush().unwrap();
    };
    at_every_crash(run, act, |crashed_disk, durable| {
        let run = Run::reopen(crashed_disk);
        let found = run.contents();
        assert!(
            found.contains_key(&b"a"[..]) && run.next_index() > durable,
            "entries are missing: {durable} were durable after the first one"
        );
    });
}

/// Scenario 5: A key is overwritten while GC copies its old value, and the old value wins.
pub fn a_collection_races_an_overwrite_and_wins() {
    for flushed in [false, true] {
        let run = with_garbage();
        let mut job = begin_gc(&run);
        copy_values(&mut job);
        run.write([put("a", 5_000), put("b", 20)]);
        run.commit_all();
        if flushed {
            run.store.flush().unwrap();
        }
        let expected = run.contents();
        assert_eq!(expected.get(&b"a"[..]).map(|(_, value, ..)| value.len()), Some(5_000));
        let act = |run: &Run, steps: &Steps| {
            finish_if_not_cancelled(job);
            assert_contents(run, &expected);
            run.store.compact_range(&ScanRange::default()).unwrap();
            assert_contents(run, &expected);
            steps.done();
        };
        at_every_crash(run, act, |crashed_disk, _| assert_contents(&Run::reopen(crashed_disk), &expected));
    }
}

/// Scenario 26: GC copies a compressed value, but not its codec (lsm-tree #300).
pub fn a_compressed_value_is_moved_without_its_codec() {
    let run = Run::new();
    let put_text = |key: &'static str, length: usize| {
        let value = stored(key.as_bytes(), Bytes::from(vec![b't'; length]), kv_vlog::Expiry::NEVER);
        assert!(value.stored_bytes() < length / 2, "the value is not compressed");
        Payload::Ops(vec![Op::Put { key: key.into(), value: OpValue::Full(value) }])
    };
    // `a` is stored in one piece, `b` in chunks.
    run.write([
        put_text("a", 50_000),
        put_text("b", 600_000),
        put("c", MORE_THAN_A_SEGMENT),
        put("c", 10),
        put("roll", MORE_THAN_A_SEGMENT),
    ]);
    run.commit_all();
    make_eligible(&run);
    let expected = run.contents();
    let mut job = begin_gc(&run);
    copy_values(&mut job);
    assert!(job.finish().unwrap().values >= 2, "GC must move both compressed values");
    assert_contents(&run, &expected);
    assert_eq!(run.store.get(b"b", Some(300_000..300_005)).unwrap().unwrap().value, "ttttt");
    let disk = run.disk.clone();
    run.store.stop();
    drop(run);
    assert_contents(&Run::reopen(&disk), &expected);
}

/// Scenario 28: GC fills the disk, although it should free disk space.
pub fn a_collection_fills_the_disk_that_it_is_to_free() {
    let run = with_garbage();
    let expected = run.contents();
    run.disk.set_space(1 << 20);
    // The new file would fit, but would leave too little free space for other writes.
    let runs = run.store.gc_run().unwrap();
    assert!(runs.iter().all(|run| run.done.written_bytes == 0), "{runs:?}");
    let report = run.store.gc_report(Priority::Emergency).unwrap();
    let refused = |verdict: &FileDecision| matches!(verdict, FileDecision::NoRoom { .. });
    assert!(report.decision.verdicts.iter().any(|(_, verdict)| refused(verdict)), "{report:?}");
    assert_contents(&run, &expected);
    // The store still accepts writes. GC runs as soon as there is enough free space.
    run.write([put("more", 100)]);
    run.commit_all();
    assert_eq!(run.process.fatal(), 0);
    run.disk.set_space(1 << 30);
    assert!(run.store.gc_run().unwrap().iter().any(|run| run.done.written_bytes > 0));
}

/// Scenario 29: The reported disk usage is too low (RocksDB #10296), because it lacks obsolete files that are
/// still read.
pub fn reported_disk_usage_lacks_obsolete_files() {
    let run = with_garbage();
    let reported_files = |run: &Run| {
        let segments = run.store.segments().unwrap().into_iter().map(|segment| segment.file);
        let held = run.store.gc_report(Priority::Normal).unwrap().held.into_iter().map(|held| held.file);
        let tables = run.store.tables().into_iter().map(|table| table.id);
        segments.chain(held).chain(tables).collect::<BTreeSet<u64>>()
    };
    let files_on_disk = |run: &Run| {
        let number = |name: &str| match names::parse(name) {
            Some(FileName::Segment(number) | FileName::Table(number) | FileName::Recycled(number)) => {
                Some(number)
            }
            _ => None,
        };
        run.disk.list(dir()).unwrap().iter().filter_map(|entry| number(&entry.name)).collect()
    };
    assert_eq!(reported_files(&run), files_on_disk(&run));
    let reader = run.store.export();
    let mut job = begin_gc(&run);
    copy_values(&mut job);
    job.finish().unwrap();
    assert!(!run.store.gc_report(Priority::Normal).unwrap().held.is_empty(), "no obsolete file is read");
    assert_eq!(reported_files(&run), files_on_disk(&run));
    // The reported bytes are those on the disk, except for the footer and the padding of the last block of
    // each file.
    let stats = run.store.stats().unwrap();
    let tables: u64 = stats.levels.iter().map(|level| level.bytes).sum();
    drop(reader);
    run.process.run_until_idle();
    let entries = run.disk.list(dir()).unwrap();
    let counts = |name: &str| matches!(names::parse(name), Some(FileName::Segment(_) | FileName::Table(_)));
    let disk: u64 = entries.iter().filter(|entry| counts(&entry.name)).map(|entry| entry.len).sum();
    let files = files_on_disk(&run).len() as u64;
    let reported = tables + stats.segment_bytes;
    assert!(disk <= reported + files * (16 << 10), "{disk} bytes on the disk, {reported} reported");
}
