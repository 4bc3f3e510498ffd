//! Tests of the shared caches: hits, the size limit, and the limit of open files.

use std::sync::Arc;

use crate::cursor::Cursor;
use crate::key::InternalValue;
use crate::table::testing::{
    TestDir, Versions, collect, example_versions, identity, inline, lookup, version,
};
use crate::table::{CacheUse, TableCaches, TableOptions, TableReader};

/// Returns options that give many blocks and many partitions.
fn small_blocks() -> TableOptions {
    TableOptions { block_bytes: 64, partition_bytes: 40, compression_level: None, ..Default::default() }
}

fn open(dir: &TestDir, caches: &Arc<TableCaches>, id: u64) -> Arc<TableReader> {
    let bytes = dir.bytes(id).len() as u64;
    TableReader::open_cached(caches, &dir.vfs, dir.path(), &identity(id), bytes).unwrap()
}

fn many_versions() -> Versions {
    (0..2000u32).map(|n| (version(format!("key{n:05}").as_bytes(), 1), inline(&[7; 30]))).collect()
}

#[test]
fn a_block_is_read_once() {
    let dir = TestDir::new();
    dir.write(1, &small_blocks(), &example_versions());
    let caches = TableCaches::new(1 << 20, 10);
    let table = open(&dir, &caches, 1);
    assert_eq!(caches.stats().data_blocks_read, 0);
    for round in 0..3 {
        for at in example_versions().keys() {
            assert_eq!(table.get(&at.key, at.seq).unwrap(), lookup(&example_versions(), &at.key, at.seq));
        }
        assert_eq!(caches.stats().data_blocks_read, table.properties().blocks, "round {round}");
    }
    let stats = caches.stats();
    assert!(stats.hits > 2 * stats.misses && stats.bytes > 0 && stats.bytes <= stats.bytes_max);
}

#[test]
fn the_cache_stays_within_its_bytes() {
    let dir = TestDir::new();
    dir.write(1, &small_blocks(), &many_versions());
    let caches = TableCaches::new(20 << 10, 10);
    let table = open(&dir, &caches, 1);
    for at in many_versions().keys() {
        assert!(table.get(&at.key, 1).unwrap().is_some());
        assert!(caches.stats().bytes <= 20 << 10);
    }
    assert!(caches.stats().bytes > 10 << 10, "at least half of the cache is used");
}

#[test]
fn bulk_reads_leave_the_cache_as_it_is() {
    let dir = TestDir::new();
    dir.write(1, &small_blocks(), &example_versions());
    let caches = TableCaches::new(1 << 20, 10);
    let table = open(&dir, &caches, 1);
    let walk = |cache| {
        let mut cursor = table.cursor_with(cache);
        cursor.seek_first().unwrap();
        collect(&mut cursor).unwrap().len()
    };
    assert_eq!(walk(CacheUse::Peek), example_versions().len());
    assert_eq!((caches.stats().bytes, caches.stats().misses), (0, 0));
    walk(CacheUse::Fill);
    let (read, filled) = (caches.stats().data_blocks_read, caches.stats().bytes);
    assert!(filled > 0);
    walk(CacheUse::Peek);
    assert_eq!(caches.stats().data_blocks_read, read, "cached blocks must be used");
    table.verify().unwrap();
    assert_eq!(caches.stats().data_blocks_read, read + table.properties().blocks, "verify reads the disk");
    assert_eq!(caches.stats().bytes, filled);
}

#[test]
fn no_more_files_are_open_than_allowed_and_all_can_be_read() {
    let dir = TestDir::new();
    let (block_bytes, files_max) = (0, 3);
    let caches = TableCaches::new(block_bytes, files_max);
    let tables: Vec<_> = (1..=8)
        .map(|id| {
            let versions = Versions::from([(version(b"key", id), InternalValue::Tombstone)]);
            dir.write(id, &small_blocks(), &versions);
            open(&dir, &caches, id)
        })
        .collect();
    for _ in 0..3 {
        for (id, table) in (1..).zip(&tables) {
            assert_eq!(table.get(b"key", u64::MAX).unwrap(), Some((id, InternalValue::Tombstone)));
            assert!(caches.stats().open_files <= files_max as u64);
        }
    }
    assert!(caches.stats().files_opened > 8);
    drop(tables);
    assert_eq!(caches.stats().open_files, 0, "an open handle would keep the disk space of a removed file");
}

#[test]
fn an_obsolete_table_is_removed_with_its_last_reader() {
    let dir = TestDir::new();
    let (block_bytes, files_max) = (0, 1);
    let caches = TableCaches::new(block_bytes, files_max);
    for id in [1, 2] {
        dir.write(id, &small_blocks(), &example_versions());
    }
    let (table, other) = (open(&dir, &caches, 1), open(&dir, &caches, 2));
    let mut cursor = table.cursor();
    table.mark_obsolete();
    drop(table);
    other.verify().unwrap(); // Closes the file of the first table, because only one may be open.
    cursor.seek_first().unwrap();
    assert_eq!(collect(&mut cursor).unwrap().len(), example_versions().len());
    assert_eq!(dir.names().len(), 2);
    drop(cursor);
    assert_eq!(dir.names(), ["00000002.sst"]);
}

/// Catches: a small store whose memory keeps growing, because its cache fills with blocks of replaced tables.
#[test]
fn an_obsolete_table_takes_its_blocks_out_of_the_cache() {
    for options in [small_blocks(), TableOptions { partition_bytes: 1 << 20, ..small_blocks() }] {
        let (dir, caches) = (TestDir::new(), TableCaches::new(16 << 20, 10));
        let [(_other, bytes_of_other), (table, bytes_of_both)] = [1, 2].map(|id| {
            dir.write(id, &options, &many_versions());
            let table = open(&dir, &caches, id);
            for at in many_versions().keys() {
                assert!(table.get(&at.key, 1).unwrap().is_some());
            }
            (table, caches.stats().bytes)
        });
        assert!(bytes_of_both > bytes_of_other);
        table.mark_obsolete();
        drop(table);
        assert_eq!(caches.stats().bytes, bytes_of_other);
    }
}

#[test]
fn a_large_table_is_opened_without_its_indexes() {
    let dir = TestDir::new();
    dir.write(1, &small_blocks(), &many_versions());
    dir.write(2, &TableOptions { partition_bytes: 1 << 20, ..small_blocks() }, &many_versions());
    let opened = |id| {
        let caches = TableCaches::new(1 << 20, 10);
        let table = open(&dir, &caches, id);
        assert_eq!(table.get(b"key00700", 1).unwrap(), Some((1, inline(&[7; 30]))));
        (caches.stats().bytes_read, table)
    };
    let (bytes_read, table) = opened(1);
    let (_, with_one_partition) = opened(2);
    // The filters and indexes of all partitions are much longer.
    assert!(bytes_read < 2000, "{bytes_read} bytes for one key");
    // Partitions divide only the index, not the data blocks.
    let blocks = table.properties().blocks;
    assert!(blocks == with_one_partition.properties().blocks && blocks > 400);
    table.verify().unwrap();
}
