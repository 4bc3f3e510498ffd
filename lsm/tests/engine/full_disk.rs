//! A store on a full disk.
#![expect(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use kv_fixture::rng::noise;
use kv_lsm::gc::GcOptions;
use kv_lsm::{Db, Durability, Environment, Options, ScanRange, StoreError};
use kv_vfs::fault::{Fault, Rule, Times};
use kv_vfs::{FaultVfs, MemVfs, OpKind, Reserve, ReserveVfs, Survival, SystemClock, ThreadExecutor, Vfs};

use super::world::World;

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

/// Opens a store that reserves some disk space in a file.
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

#[track_caller]
fn assert_disk_full<T: std::fmt::Debug>(result: Result<T, StoreError>) {
    assert!(matches!(result, Err(StoreError::DiskFull { .. })), "{result:?}");
}

/// Puts this value under new keys until the disk is full. Returns the number of stored keys.
fn fill(db: &Db, value: &[u8]) -> u32 {
    let refused = |number| db.put(key(number), value).err().map(|error| (number, error));
    let (stored, error) = (0..10_000).find_map(refused).unwrap();
    assert_disk_full::<()>(Err(error));
    stored
}

/// Catches: puts that take the space of the log, and so stop the database; a refused put that the next open applies;
/// deletes that free nothing; a reserve that leaves a small disk no space for puts.
#[test]
fn full_disk_refuses_puts_until_deletes_have_freed_it() {
    let gc = GcOptions { reserve_bytes: 256 << 10, ..GcOptions::default() };
    let small =
        Options { segment_bytes: 256 << 10..=256 << 10, part_bytes: 50_000, gc, ..Options::default() };
    for (options, disk_bytes, value_bytes) in
        [(small, 8 << 20, 40_000), (Options::default(), 64 << 20, 1 << 20)]
    {
        let (world, value) = (World::new(), noise(1, value_bytes));
        world.disk.set_space(disk_bytes);
        let db = world.open(options.clone());
        let space = db.keyspace("space").unwrap();
        let clears: [(&Db, &dyn Fn()); 2] =
            [(&db, &|| assert!(db.clear().unwrap() > 0)), (&space, &|| space.clear().unwrap())];
        for (keys, clear) in clears {
            let stored = fill(keys, &value);
            assert!(u64::from(stored) * value_bytes as u64 > disk_bytes / 2, "{stored} values");
            assert_disk_full(keys.put_from(key(0), &value.repeat(2)[..]));
            assert_disk_full(keys.transaction(|t| t.scan("a".."z", 1).map(|_| t.put(key(0), "new"))));
            let reopened = world.crashed(&Survival::Everything).open(options.clone());
            let count = reopened.range(..).count() + reopened.keyspace("space").unwrap().range(..).count();
            assert_eq!(count, stored as usize);
            assert!(keys.get(key(0)).unwrap().unwrap().value == value);
            clear();
            for _ in 0..30 {
                world.executor.advance(Duration::from_secs(1));
                // The simulated disk frees the space of removed files only when their directory is synced.
                world.disk.sync_dir(Path::new(super::world::DIR)).unwrap();
            }
        }
        db.put("again", value).unwrap();
        db.close().unwrap();
    }
}

/// Catches: a put that trusts an old measurement after another program has used the space, or the inodes.
#[test]
fn disk_that_another_program_fills_refuses_only_puts() {
    for fill_disk in [MemVfs::set_space, MemVfs::set_free_files] {
        let world = World::new();
        let db = world.open(Options::default());
        db.put("old", "value").unwrap();
        fill_disk(&world.disk, 0);
        world.executor.advance(Duration::from_secs(11));
        assert_disk_full(db.put("new", "value"));
        assert_eq!(db.clear().unwrap(), 1);
        fill_disk(&world.disk, 1 << 30);
        db.put("new", "value").unwrap();
    }
}

/// Catches: a put, a delete, a close or an open that waits for a flush without disk space, as under a quota; an expired key
/// that stays visible meanwhile.
#[test]
fn nothing_waits_for_a_table_without_disk_space() {
    let world = World::new();
    let vfs = FaultVfs::new(Arc::new(world.disk.clone()));
    let environment = Environment { vfs: Arc::new(vfs.clone()), ..world.environment() };
    let options = Options { memtable_bytes_max: 16 << 10, ..Options::default() };
    let open =
        || Db::open_in(&environment, DIR, options.clone()).unwrap().with_durability(Durability::Batched);
    let db = open();
    let space = db.keyspace("space").unwrap();
    space.put("key", "value").unwrap();
    db.put_with_ttl("brief", "value", Duration::from_secs(600)).unwrap();
    vfs.fail(Rule {
        op: OpKind::Create,
        path_contains: ".sst".into(),
        nth: 1,
        times: Times::Forever,
        error: Fault::Enospc,
    });
    let stored = fill(&db, &[1; 200]);
    world.clock.advance(Duration::from_secs(601));
    assert_eq!(db.get("brief").unwrap(), None);
    space.clear().unwrap();
    assert!(db.drop_keyspace("space").unwrap());
    // The memtable grows far beyond its limit, which the next open must accept, too.
    for number in std::iter::once(0).chain(stored..stored + 1_000) {
        db.delete(key(number)).unwrap();
    }
    assert!(matches!(db.close(), Err(StoreError::NoRoom { .. })));
    drop(space);

    let db = open();
    world.executor.run_until_idle();
    assert_disk_full(db.put("new", "value"));
    assert_eq!(db.clear().unwrap(), u64::from(stored) - 1);
    vfs.clear();
    db.put("new", "value").unwrap();
    db.close().unwrap();
}
