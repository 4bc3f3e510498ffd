//! The files stay within their limits of bytes and age.

use std::time::Duration;

use kv_lsm::changes::log_stats;
use kv_lsm::{Batch, Options};
use kv_proof::world::dir;
use kv_vfs::{MemVfs, Vfs as _};

use super::{ReadChanges, files, open, options, put, put_and_flush};

const BLOCK_BYTES: u64 = 4096;

#[test]
fn oldest_file_is_deleted_just_above_the_limit() {
    let disk = MemVfs::new();
    let (db, process) = open(&disk, Options { change_log_bytes: 1 << 20, ..options() });
    let mut written: Vec<_> = (0..256).map(|_| put_and_flush(&db, "key")).collect();
    process.run_until_idle();
    assert_eq!((log_stats(db.store()).bytes, files(&disk).len()), (1 << 20, 16));
    assert_eq!(ReadChanges::of(db.store()).compare(&written), 0);
    written.push(put_and_flush(&db, "key"));
    process.run_until_idle();
    let read = ReadChanges::of(db.store());
    assert_eq!((read.changes.len(), read.compare(&written)), (257 - 16, 1));
    assert_eq!(log_stats(db.store()).bytes, (257 - 16) * BLOCK_BYTES);
    db.close().unwrap();
    open(&disk, Options { change_log_bytes: 0, ..options() });
    assert!(files(&disk).is_empty());
}

#[test]
fn files_take_a_fiftieth_of_the_disk() {
    let disk = MemVfs::new();
    disk.set_space(50 * 200 * BLOCK_BYTES);
    let (db, process) = open(&disk, options());
    let blocks = disk.space(dir()).unwrap().total / 50 / BLOCK_BYTES;
    for count in 1..=blocks + 1 {
        put_and_flush(&db, "key");
        process.run_until_idle();
        assert_eq!(log_stats(db.store()).bytes == count * BLOCK_BYTES, count <= blocks, "{count}");
    }
}

#[test]
fn idle_store_adds_no_block_and_deletes_old_changes() {
    let hour = Duration::from_secs(3600);
    let disk = MemVfs::new();
    let (db, process) = open(&disk, Options { change_log_age: 16 * hour, ..options() });
    let first = put_and_flush(&db, "first");
    process.skip(hour);
    let written = [first, put_and_flush(&db, "second")];
    process.skip(16 * hour - Duration::from_millis(1));
    assert_eq!((log_stats(db.store()).bytes, files(&disk).len()), (2 * BLOCK_BYTES, 2));
    process.skip(options().idle_after);
    assert_eq!(ReadChanges::of(db.store()).changes, written[1..]);
    process.skip(hour);
    assert!(files(&disk).is_empty());
    let later = put_and_flush(&db, "later");
    assert_eq!(ReadChanges::of(db.store()).changes, [later]);
}

/// Catches: memory that grows with the memtable; changes that are neither in a file nor in memory for a moment.
#[test]
fn many_changes_do_not_wait_for_a_flush() {
    let disk = MemVfs::new();
    let (db, process) = open(&disk, options());
    let key = "k".repeat(32 << 10);
    let mut written = Vec::new();
    for _ in 0..17 {
        let first = db.commit((0..8).fold(Batch::new(), |batch, _| batch.delete(&*key))).unwrap();
        written.extend((first..first + 8).map(|seq| (seq, key.clone())));
        process.run_until_idle();
    }
    written.push(put(&db, "last"));
    assert!(db.store().flushed().is_none() && log_stats(db.store()).bytes > 4 << 20);
    assert_eq!(ReadChanges::of(db.store()).compare(&written), 0);
    let (db, _) = open(&disk.kill_clone(), options());
    assert_eq!(ReadChanges::of(db.store()).compare(&written), 0);
}
