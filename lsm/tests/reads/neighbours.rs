//! Values that lie side by side in a file are read with one read.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use kv_lsm::gc::GcOptions;
use kv_lsm::{Db, IterOptions, Options, ScanRange, WriteBatch};
use kv_manifest::names;
use kv_vfs::fault::{Fault, Rule, Times};
use kv_vfs::{FaultVfs, MemVfs, OpKind, Vfs};
use kv_vlog::Compression;

use super::world::{open_with, small};

const COUNT: usize = 100;

fn key(n: usize) -> String {
    format!("key{n:04}")
}

fn value(n: usize) -> Bytes {
    vec![n as u8; 1500].into()
}

/// Creates a database with the keys in this order, all written with one batch.
fn filled(order: impl Iterator<Item = usize>) -> (MemVfs, FaultVfs, Db) {
    let disk = MemVfs::new();
    let faults = FaultVfs::new(Arc::new(disk.clone()));
    let vfs: Arc<dyn Vfs> = Arc::new(faults.clone());
    let gc = GcOptions { automatic: false, ..GcOptions::default() };
    let compression = Compression { level: None, bytes_min: 0 };
    let options = Options { gc, compression, ..small() };
    let db = open_with(&vfs, "/data", options).unwrap();
    let mut batch = WriteBatch::default();
    order.for_each(|n| _ = batch.put(key(n).as_bytes(), value(n)));
    db.write(batch).unwrap();
    db.compact_range(&ScanRange::default()).unwrap();
    (disk, faults, db)
}

/// Reads all values with an iterator. Returns the number of file reads for values.
fn reads(faults: &FaultVfs, db: &Db, read_ahead: usize) -> u64 {
    let before = faults.count(OpKind::Read);
    assert_eq!(db.scan(ScanRange::default()).unwrap().count(), COUNT);
    let reads_of_keys = faults.count(OpKind::Read) - before;
    let iter = db.iter(IterOptions { read_ahead, ..IterOptions::default() });
    let found = iter.entries().map(|entry| entry.unwrap().1.value);
    assert!(found.eq((0..COUNT).map(value)));
    faults.count(OpKind::Read) - before - 2 * reads_of_keys
}

#[test]
fn values_written_in_key_order_are_read_together() {
    let (_disk, faults, db) = filled(0..COUNT);
    assert!(reads(&faults, &db, 0) >= COUNT as u64);
    let few = reads(&faults, &db, COUNT);
    assert!(few < 10, "{few} reads");
    // `multi_get` also reads them together if it is given the keys in reverse order.
    let keys: Vec<_> = (0..COUNT).rev().map(key).collect();
    let before = faults.count(OpKind::Read);
    keys.iter().for_each(|key| assert!(db.get(key.as_bytes()).unwrap().is_some()));
    let one_by_one = faults.count(OpKind::Read) - before;
    let found = db.multi_get(&keys).unwrap();
    let together = faults.count(OpKind::Read) - before - one_by_one;
    assert!(found.into_iter().map(|found| found.unwrap().value).eq((0..COUNT).rev().map(value)));
    // Both look up each key in the table. Only the single gets also take a read for each value.
    assert!(together + (COUNT as u64) < one_by_one + 10, "{together} reads, {one_by_one} one by one");
    db.close().unwrap();
}

/// Catches: values that are grouped by their old locations, which GC has changed.
#[test]
fn values_that_gc_has_moved_are_read_together() {
    // 37 and 100 have no common divisor, so this is a permutation.
    let (_disk, faults, db) = filled((0..COUNT).map(|n| n * 37 % COUNT));
    for n in 0..COUNT / 2 {
        db.put(key(n).as_bytes(), value(n)).unwrap();
    }
    db.compact_range(&ScanRange::default()).unwrap();
    db.store().purge(db.store().flushed().unwrap()).unwrap();
    assert!(!db.gc_run().unwrap().is_empty());
    // The first scan also loads the new locations.
    reads(&faults, &db, 0);
    let few = reads(&faults, &db, COUNT);
    assert!(few < 15, "{few} reads");
    db.close().unwrap();
}

#[test]
fn damage_and_failed_reads_concern_only_single_values() {
    let (disk, faults, db) = filled(0..COUNT);
    reads(&faults, &db, COUNT);
    // The second read fails: the read of all values together (the first is an attempt to get them from
    // memory). Each value is then read alone.
    let single_reads = COUNT as u64;
    let path_contains = ".seg".to_string();
    faults.fail(Rule { op: OpKind::Read, path_contains, nth: 2, times: Times::Once, error: Fault::Eio });
    assert!(reads(&faults, &db, COUNT) >= single_reads);
    faults.clear();

    let segment = db.store().segments().unwrap().into_iter().max_by_key(|line| line.bytes).unwrap();
    // An offset in the middle of the values.
    disk.corrupt(&Path::new("/data").join(names::segment_name(segment.file)), 80_000, 1).unwrap();
    let mut iter = db.iter(IterOptions { read_ahead: COUNT, ..IterOptions::default() });
    let mut damaged = 0;
    for n in 0..COUNT {
        assert!(iter.next().unwrap());
        match iter.value() {
            Ok(found) => assert_eq!(found.unwrap().value, value(n)),
            Err(error) => damaged += u64::from(error.is_damage()),
        }
    }
    assert_eq!(damaged, 1);
}
