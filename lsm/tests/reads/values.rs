//! The value cache returns the right values, even if their segments are damaged, collected or deleted.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use kv_lsm::gc::GcOptions;
use kv_lsm::{Db, IterOptions, Options, ScanRange, ValueCacheStats};
use kv_manifest::names;
use kv_vfs::{MemVfs, Vfs};
use kv_vlog::Compression;

use super::world::{contents, fill, open_with, small};

/// Key whose value is in a segment: 3,000 bytes, each of them 3.
const KEY: &[u8] = b"key0003";

fn cached() -> Options {
    let gc = GcOptions { automatic: false, ..GcOptions::default() };
    let compression = Compression { level: None, bytes_min: 0 };
    Options { gc, compression, value_cache_bytes: 1 << 20, ..small() }
}

/// Creates a database with 90 keys, none of them in a memtable. 30 values are in segments, the others in
/// tables.
fn filled(options: Options) -> (MemVfs, Db) {
    let disk = MemVfs::new();
    let vfs: Arc<dyn Vfs> = Arc::new(disk.clone());
    let db = open_with(&vfs, "/data", options).unwrap();
    fill(&db, 90);
    db.compact_range(&ScanRange::default()).unwrap();
    (disk, db)
}

fn stats(db: &Db) -> ValueCacheStats {
    db.stats().unwrap().value_cache
}

/// Damages all values in segments: each of them is longer than the distance between two damaged bytes.
fn damage(disk: &MemVfs, db: &Db) {
    for segment in db.store().segments().unwrap() {
        let path = Path::new("/data").join(names::segment_name(segment.file));
        for at in (4096..segment.bytes).step_by(1000) {
            disk.corrupt(&path, at, 1).unwrap();
        }
    }
}

/// Argument of [`read_all`].
const FILL_CACHE: bool = true;

/// Reads all keys and values with an iterator. Returns the number of keys.
fn read_all(db: &Db, fill_cache: bool, read_ahead: usize) -> usize {
    let options = IterOptions { fill_cache, read_ahead, ..IterOptions::default() };
    db.iter(options).entries().map(Result::unwrap).count()
}

#[test]
fn a_cached_value_is_not_read_again() {
    let (_disk, db) = filled(cached());
    assert_eq!(stats(&db), ValueCacheStats { bytes_max: 1 << 20, ..ValueCacheStats::default() });
    let first = db.get(KEY).unwrap();
    let read = db.stats().unwrap().reads.values;
    assert_eq!(db.get(KEY).unwrap(), first);
    assert_eq!(db.snapshot().get(KEY, None).unwrap(), first);
    assert_eq!(db.multi_get(&[KEY]).unwrap(), std::slice::from_ref(&first));
    assert_eq!(db.get_range(KEY, 2990, 100).unwrap().unwrap().value, vec![3; 10]);
    assert_eq!(db.stats().unwrap().reads.values, read, "none of these reads used the segment");
    let found = stats(&db);
    assert_eq!((found.hits, found.misses, found.values), (4, 1, 1));
    assert!(found.bytes >= 3000 && found.bytes < 4000, "{found:?}");
    // Short values are stored with their keys, so this cache does not contain them.
    db.get(b"key0001").unwrap().unwrap();
    assert_eq!(stats(&db), found);
    db.close().unwrap();
}

#[test]
fn a_cache_of_size_0_keeps_nothing() {
    let (_disk, db) = filled(Options { value_cache_bytes: 0, ..cached() });
    for _ in 0..3 {
        db.get(KEY).unwrap().unwrap();
    }
    assert_eq!(stats(&db), ValueCacheStats::default());
    assert_eq!(db.stats().unwrap().reads.values, 3);
    db.close().unwrap();
}

/// Catches: a value of one chunk that is read again for each range; a part of a longer value that is cached as the value.
#[test]
fn reading_a_range_caches_only_a_value_that_was_read_whole() {
    let (_disk, db) = filled(cached());
    assert_eq!(db.get_range(KEY, 0, 10).unwrap().unwrap().value.len(), 10);
    assert_eq!(db.get_range(KEY, 0, u64::MAX).unwrap().unwrap().value.len(), 3000);
    assert_eq!((stats(&db).values, stats(&db).misses), (1, 1), "one checksum covers the whole value");
    db.put("chunks", vec![7; kv_vlog::VALUE_CHUNK_BYTES + 1]).unwrap();
    assert_eq!(db.get_range("chunks", 0, 10).unwrap().unwrap().value.len(), 10);
    assert_eq!(stats(&db).values, 1);
    assert_eq!(db.get("chunks").unwrap().unwrap().value.len(), kv_vlog::VALUE_CHUNK_BYTES + 1);
    db.close().unwrap();
}

/// Iterators without `fill_cache`, scans, verifications and compactions do not fill the cache. Other
/// iterators do.
#[test]
fn reads_of_the_whole_store_do_not_fill_the_cache() {
    let (_disk, db) = filled(cached());
    for read_ahead in [0, 4] {
        assert_eq!(read_all(&db, !FILL_CACHE, read_ahead), 90);
    }
    for item in db.scan(ScanRange::default()).unwrap().map(Result::unwrap) {
        db.store().value(&item.key, item.revision, &item.slot, None).unwrap();
    }
    db.verify().unwrap();
    db.compact_range(&ScanRange::default()).unwrap();
    assert_eq!(stats(&db).values, 0);
    assert_eq!(read_all(&db, FILL_CACHE, 4), 90);
    assert_eq!(stats(&db).values, 30);
    db.close().unwrap();
}

/// Catches: a verification that reads from the cache. Here the disk is damaged, and the cached value is
/// still right.
#[test]
fn a_verification_bypasses_the_cache_and_damage_is_not_cached() {
    let (disk, db) = filled(cached());
    let cached_value = db.get(KEY).unwrap();
    damage(&disk, &db);
    assert_eq!(db.get(KEY).unwrap(), cached_value);
    assert_eq!(db.get_range(KEY, 0, 3).unwrap().unwrap().value, vec![3; 3]);
    assert!(db.verify().unwrap_err().is_damage());
    assert!(db.get(b"key0006").unwrap_err().is_damage());
    assert!(db.get(b"key0006").unwrap_err().is_damage(), "the damaged value was not cached");
    assert_eq!(stats(&db).values, 1);
}

/// GC moves values and deletes segments, while keys are overwritten. The current contents and an older
/// snapshot stay right.
#[test]
fn cached_values_stay_right_through_collections_and_overwrites() {
    let (_disk, db) = filled(cached());
    assert_eq!(read_all(&db, FILL_CACHE, 0), 90);
    let (snapshot, before) = (db.snapshot(), contents(&db));
    for n in (0..90).step_by(2) {
        db.put(format!("key{n:04}").as_bytes(), vec![0xee; 2000]).unwrap();
    }
    db.delete(KEY).unwrap();
    db.compact_range(&ScanRange::default()).unwrap();
    assert!(!db.store().gc_run().unwrap().is_empty());
    let now = contents(&db);
    assert_eq!(now.values().filter(|value| **value == vec![0xee; 2000]).count(), 45);
    for (key, value) in &before {
        assert_eq!(snapshot.get(key, None).unwrap().unwrap().value, value);
        assert_eq!(db.get(key).unwrap().map(|found| found.value).as_ref(), now.get(key));
    }
    drop(snapshot);
    db.compact_range(&ScanRange::default()).unwrap();
    db.store().gc_run().unwrap();
    assert_eq!(contents(&db), now);
    db.close().unwrap();
}

/// Threads read and overwrite the same two keys. Each read returns the value of one write, and never an older
/// value than the read before it.
#[test]
fn readers_and_writers_share_the_cache() {
    let (_disk, db) = filled(Options { value_cache_bytes: 512 << 10, ..cached() });
    let value = |n: u8| Bytes::from(vec![n; 2000]);
    std::thread::scope(|scope| {
        for key in [b"a", b"b"] {
            let db = &db;
            let writer = scope.spawn(move || (0..100).for_each(|n| _ = db.put(key, value(n)).unwrap()));
            scope.spawn(move || {
                let mut last = 0;
                let mut has_writer_ended = false;
                while !has_writer_ended {
                    has_writer_ended = writer.is_finished();
                    if let Some(found) = db.get(key).unwrap() {
                        let first = *found.value.first().unwrap();
                        assert!(first >= last && found.value == value(first));
                        last = first;
                    }
                }
                assert_eq!(last, 99);
            });
        }
    });
    assert!(stats(&db).values > 0);
    db.close().unwrap();
}
