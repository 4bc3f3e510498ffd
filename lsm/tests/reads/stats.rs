//! Compares the statistics of a store with independent counts.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use kv_lsm::gc::GcOptions;
use kv_lsm::{Db, IterOptions, Options, ScanRange, Stats};
use kv_vfs::{CountingVfs, MemVfs, RealVfs, Tally, Vfs};
use kv_vlog::Compression;

use super::world::{contents, fill, open_with, small};

fn options() -> Options {
    let gc = GcOptions { automatic: false, ..GcOptions::default() };
    Options { gc, compression: Compression { level: None, bytes_min: 0 }, ..small() }
}

fn stats(db: &Db) -> Stats {
    db.stats().unwrap()
}

/// Writes and deletes keys, with flushes, compactions and a garbage collection. Returns the bytes that the
/// user wrote.
fn write_and_collect(db: &Db) -> u64 {
    let filled = fill(db, 200);
    let mut user_bytes: usize = filled.iter().map(|(key, value)| key.len() + value.len()).sum();
    // Overwrites every second key, so that files have live values and garbage.
    for key in filled.keys().step_by(2) {
        db.put(key, vec![1; 2000]).unwrap();
        user_bytes += key.len() + 2000;
    }
    for key in filled.keys().take(50) {
        db.delete(key).unwrap();
        user_bytes += key.len();
    }
    db.compact_range(&ScanRange::default()).unwrap();
    db.store().purge(db.store().flushed().unwrap()).unwrap();
    assert!(!db.store().gc_run().unwrap().is_empty());
    user_bytes as u64
}

/// Catches: a writer that is missing in the statistics. The test counts the bytes independently, below the
/// store, for all files.
#[test]
fn all_written_bytes_are_counted() {
    let (tally, disk) = (Tally::default(), MemVfs::new());
    let counting = tally.clone();
    let count = move |path: &Path| path.starts_with("/data").then(|| counting.clone());
    let vfs: Arc<dyn Vfs> = Arc::new(CountingVfs::new(Arc::new(disk), count));
    let db = open_with(&vfs, "/data", options()).unwrap();
    let user_bytes = write_and_collect(&db);
    // The checkpoint is outside of the data directory, so its bytes do not count.
    db.checkpoint(Path::new("/copy")).unwrap();
    let found = stats(&db).written;
    assert_eq!((found.user_bytes, found.bytes()), (user_bytes, tally.load(Ordering::Relaxed)));
    assert!(found.gc_bytes > 0 && found.gc_bytes < found.segment_bytes, "{found:?}");
    assert!(found.table_bytes > 0 && found.other_bytes > 0, "{found:?}");
    assert!(found.amplification().unwrap() > 1.0);
    db.close().unwrap();
}

/// Catches: a store that reports a space amplification of 1.1 although it is really 2.2. Obsolete files
/// that a reader uses, and recycled files, count like all others.
#[test]
fn the_reported_disk_usage_is_that_of_the_files() {
    let dir = tempfile::tempdir().unwrap();
    let vfs: Arc<dyn Vfs> = Arc::new(RealVfs);
    let db = open_with(&vfs, dir.path().to_str().unwrap(), options()).unwrap();
    let on_disk = || vfs.list(dir.path()).unwrap().iter().map(|file| file.disk_bytes).sum::<u64>();
    fill(&db, 200);
    db.compact_range(&ScanRange::default()).unwrap();
    let reader = db.iter(IterOptions::default());
    write_and_collect(&db);
    let held = stats(&db);
    assert!(held.held_bytes > 0 && held.disk_bytes == on_disk(), "{held:?}");
    drop(reader);
    let after = stats(&db);
    assert_eq!((after.held_bytes, after.disk_bytes), (0, on_disk()));
    assert!(after.recycled_files > 0 && after.recycled_bytes > 0, "{after:?}");
    assert!(held.space_amplification() >= after.space_amplification(), "{held:?} {after:?}");
    // The needed bytes include all values. Tables and log entries need less than twice as much as the values.
    let values: usize = contents(&db).values().map(bytes::Bytes::len).sum();
    assert!((values as u64..3 * values as u64).contains(&after.needed_bytes()), "{values} of {after:?}");
    assert!(after.space_amplification().unwrap() > 1.0);
    db.close().unwrap();
}

#[test]
fn a_get_reads_one_block_and_at_most_one_value() {
    let vfs: Arc<dyn Vfs> = Arc::new(MemVfs::new());
    let db = open_with(&vfs, "/data", options()).unwrap();
    fill(&db, 90);
    db.compact_range(&ScanRange::default()).unwrap();
    let before = stats(&db).reads;
    for n in 0..30 {
        assert!(db.get(format!("key{n:04}").as_bytes()).unwrap().is_some());
    }
    let read = stats(&db).reads;
    assert_eq!(read.gets - before.gets, 30);
    assert_eq!(
        (read.blocks - before.blocks, read.values - before.values),
        (30, 10),
        "without a cache; every third value is in a segment"
    );
    // Reads of an iterator do not count as gets.
    assert_eq!(db.iter(IterOptions { read_ahead: 4, ..IterOptions::default() }).entries().count(), 90);
    assert_eq!(stats(&db).reads, read);
    let keys: Vec<String> = (0..30).map(|n| format!("key{n:04}")).collect();
    db.multi_get(&keys).unwrap();
    db.snapshot().get(b"key0000", Some(0..10)).unwrap();
    let last = stats(&db).reads;
    // `multi_get` reads 30 keys, 10 of them with a value in a segment. The value of `key0000` is in one, too.
    assert_eq!((last.gets - read.gets, last.values - read.values), (31, 11));
    db.close().unwrap();
}

#[test]
fn the_statistics_of_levels_match_their_contents() {
    let vfs: Arc<dyn Vfs> = Arc::new(MemVfs::new());
    let db = open_with(&vfs, "/data", options()).unwrap();
    // 13 of these 39 keys have values of 3,000 bytes, which are stored in segments.
    fill(&db, 39);
    let fresh = stats(&db);
    assert_eq!((fresh.levels.iter().map(|level| level.tables).sum::<u64>(), fresh.flushes), (0, 0));
    assert!(fresh.unflushed_bytes > 13 * 3000, "{fresh:?}");
    db.flush().unwrap();
    let flushed = stats(&db);
    assert_eq!((flushed.flushes, flushed.unflushed_bytes, flushed.is_flushing), (1, 0, false));
    let level = flushed.levels.first().unwrap();
    assert_eq!((level.tables, level.entries, level.values), (1, 39, 13));
    assert_eq!(level.value_bytes, flushed.live_bytes);
    assert!(flushed.garbage_bytes() < flushed.segment_bytes);
    db.compact_range(&ScanRange::default()).unwrap();
    let compacted = stats(&db);
    assert_eq!(compacted.levels.last().unwrap().entries, 39);
    assert_eq!(compacted.compactions.merges + compacted.compactions.moves, 1);
    assert_eq!(compacted.compactions_running, 0);
    db.close().unwrap();
}
