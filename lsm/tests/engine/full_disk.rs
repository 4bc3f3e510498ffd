//! A store on a full disk. It has reserved some disk space before the disk was full.
#![expect(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use kv_fixture::dice::noise;
use kv_lsm::{Db, Durability, Environment, Options, ScanRange, StoreError};
use kv_vfs::{MemVfs, Reserve, ReserveVfs, Survival, SystemClock, ThreadExecutor, Vfs};

const DIR: &str = "/data";
const KEYS: u32 = 120;
const RESERVE_BYTES: u64 = 2 << 20;

fn key(number: u32) -> Vec<u8> {
    format!("key{number:04}").into_bytes()
}

/// Returns a value that cannot be compressed.
fn value(number: u32) -> Vec<u8> {
    noise(u64::from(number) + 1, 40_000)
}

fn open(disk: &MemVfs) -> (Db, Arc<Reserve>) {
    let reserve = Reserve::open(Arc::new(disk.clone()), PathBuf::from(DIR).join("RESERVE"), RESERVE_BYTES);
    // Tables can be written later, so they leave half of the reserve to other files.
    let is_deferrable = |path: &Path| path.extension().is_some_and(|name| name == "sst");
    let vfs = Arc::new(ReserveVfs::new(Arc::new(disk.clone()), reserve.clone(), is_deferrable));
    let (clock, executor) = (Arc::new(SystemClock::default()), Arc::new(ThreadExecutor));
    let options =
        Options { segment_bytes: 256 << 10..=256 << 10, table_bytes: 64 << 10, ..Options::default() };
    (Db::open_in(&Environment { vfs, clock, executor }, Path::new(DIR), options).unwrap(), reserve)
}

/// Catches: an open that needs disk space before it has freed any, a segment that is preallocated in full
/// or not at all, or a failed open that leaves its file.
#[test]
fn a_store_on_a_full_disk_can_be_read_emptied_and_written_again() {
    let mut disk = MemVfs::new();
    disk.set_space(1 << 30);
    kv_vfs::create_dir(&disk, Path::new(DIR)).unwrap();
    let (db, reserve) = open(&disk);
    reserve.refill().unwrap();
    assert_eq!(reserve.bytes(), RESERVE_BYTES);
    for number in 0..KEYS {
        db.put(&key(number), value(number)).unwrap();
    }
    db.store().flush().unwrap();
    disk.set_space(0);
    let mut keys_left = KEYS;
    for _ in 0..5 {
        disk = disk.crash_clone(&Survival::Synced);
        let (db, reserve) = open(&disk);
        for number in 0..keys_left {
            assert_eq!(db.get(&key(number)).unwrap().unwrap().value, value(number));
        }
        keys_left -= 4;
        for number in keys_left..keys_left + 4 {
            db.delete(&key(number)).unwrap();
        }
        assert!(reserve.bytes() >= RESERVE_BYTES / 2, "{} bytes are left", reserve.bytes());
    }
    let (db, _) = open(&disk);
    let free_bytes = || disk.space(Path::new(DIR)).unwrap().available;
    let before = free_bytes();
    let upper_half = ScanRange { from: key(keys_left / 2).into(), to: None };
    assert_eq!(db.delete_range(upper_half).unwrap(), u64::from(keys_left - keys_left / 2));
    db.store().flush().unwrap();
    db.store().compact_range(&ScanRange::default()).unwrap();
    let collect = || {
        db.gc_run().unwrap();
        // The simulated disk frees the space of removed files only when their directory is synced.
        disk.sync_dir(Path::new(DIR)).unwrap();
        free_bytes()
    };
    // Background threads may run the collection, and they delete the files.
    kv_testkit::wait()
        .within(Duration::from_secs(20))
        .block_until(collect, |free| *free > before + (512 << 10));
    db.put(b"new", value(1)).unwrap();
    assert_eq!(db.scan(ScanRange::default()).unwrap().count(), keys_left as usize / 2 + 1);
}

/// Catches: a close that waits for a flush without disk space.
#[test]
fn closing_a_store_on_a_full_disk_returns_and_loses_nothing() {
    let disk = MemVfs::new();
    disk.set_space(1 << 30);
    kv_vfs::create_dir(&disk, Path::new(DIR)).unwrap();
    let (db, _) = open(&disk);
    for number in 0..KEYS {
        db.put(&key(number), "short").unwrap();
    }
    disk.set_space(0);
    let error = db.close().unwrap_err().to_string();
    assert!(error.contains("no room"), "{error}");
    disk.set_space(1 << 30);
    let (db, _) = open(&disk);
    assert_eq!(db.scan(ScanRange::default()).unwrap().count(), KEYS as usize);
    db.close().unwrap();
}

/// Catches: a log that creates its segment before the manifest has the disk space that it needs.
#[test]
fn starts_that_fail_leave_no_file() {
    let disk = MemVfs::new();
    kv_vfs::create_dir(&disk, Path::new(DIR)).unwrap();
    let environment = |disk: &MemVfs| {
        let (clock, executor) = (Arc::new(SystemClock::default()), Arc::new(ThreadExecutor));
        Environment { vfs: Arc::new(disk.clone()), clock, executor }
    };
    let options = || Options { segment_bytes: 256 << 10..=256 << 10, ..Options::default() };
    let db = Db::open_in(&environment(&disk), Path::new(DIR), options()).unwrap();
    for number in 0..KEYS {
        db.put(&key(number), value(number)).unwrap();
    }
    drop(db);
    let mut failed = 0;
    for blocks in 0..8 {
        let disk = disk.crash_clone(&Survival::Synced);
        let names =
            || disk.list(Path::new(DIR)).unwrap().into_iter().map(|file| file.name).collect::<Vec<_>>();
        let before = names();
        disk.set_space(blocks * 4096);
        for _ in 0..3 {
            if Db::open_in(&environment(&disk), Path::new(DIR), options()).is_ok() {
                break;
            }
            failed += 1;
            assert_eq!(names(), before, "with space for {blocks} blocks");
        }
    }
    assert!(failed >= 3, "only {failed} starts failed");
}

/// Catches: a close that waits for a stalled write, or for a drop behind it, until the disk has free space.
#[test]
fn close_ends_writes_that_wait_for_disk_space() {
    let disk = MemVfs::new();
    let (clock, executor) = (Arc::new(SystemClock::default()), Arc::new(ThreadExecutor));
    let environment = Environment { vfs: Arc::new(disk.clone()), clock, executor };
    let options = Options { memtable_bytes_max: 16 << 10, ..Options::default() };
    let db = Db::open_in(&environment, DIR, options).unwrap();
    let space = db.keyspace("space").unwrap().with_durability(Durability::Batched);
    db.put("preallocates the log", "").unwrap();
    disk.set_space(0);
    let written = AtomicU32::new(0);
    thread::scope(|scope| {
        let put =
            |number| space.put(key(number), vec![1; 200]).map(|_| written.fetch_add(1, Ordering::SeqCst));
        let writer = scope.spawn(move || (0..).find_map(|number| put(number).err()));
        kv_testkit::wait().block_until(|| written.load(Ordering::SeqCst), |written| *written > 0);
        let further_writes = || {
            let before = written.load(Ordering::SeqCst);
            thread::sleep(Duration::from_millis(500));
            written.load(Ordering::SeqCst) - before
        };
        kv_testkit::wait().block_until(further_writes, |writes| *writes == 0);
        let dropper = scope.spawn(|| db.drop_keyspace("other"));
        let (closer, began) = (scope.spawn(|| db.clone().close()), Instant::now());
        while !closer.is_finished() && began.elapsed() < Duration::from_secs(20) {
            thread::sleep(Duration::from_millis(10));
        }
        // Ends all threads, also if the test fails.
        let has_closed = closer.is_finished();
        disk.set_space(1 << 30);
        assert!(has_closed && matches!(closer.join().unwrap(), Err(StoreError::NoRoom { .. })));
        assert!(matches!(writer.join().unwrap(), Some(StoreError::Closed)));
        assert!(matches!(dropper.join().unwrap(), Ok(false) | Err(StoreError::Closed)));
    });
    drop((db, space));
    let db = Db::open_in(&environment, DIR, Options::default()).unwrap();
    assert!(db.keyspace("space").unwrap().range(..).count() >= written.into_inner() as usize);
}
