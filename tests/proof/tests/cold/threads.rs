//! Cold files with real threads.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use kv_fixture::rng::TestRng;
use kv_lsm::cold::{ColdOptions, waiting};
use kv_lsm::gc::{GcOptions, Priority};
use kv_lsm::{Db, Environment, Options, ScanRange, StoreError};
use kv_proof::values::key;
use kv_proof::world::{dir, options};
use kv_testkit::wait;
use kv_vfs::{MemObjects, MemVfs, ObjectService, Patience, SystemClock, ThreadExecutor};
use parking_lot::Mutex;

fn environment() -> Environment {
    Environment {
        vfs: Arc::new(MemVfs::new()),
        clock: Arc::new(SystemClock::default()),
        executor: Arc::new(ThreadExecutor),
    }
}

fn open(environment: &Environment, dir: &Path, objects: &MemObjects, home: u64, automatic: bool) -> Db {
    let cold = ColdOptions {
        objects: Some(Arc::new(objects.clone())),
        home,
        age_min: Duration::ZERO,
        disk_percent: 0,
        cache_bytes: 300 << 10,
        tidy_interval: Duration::from_millis(20),
        deletion_delay: Duration::from_millis(21),
        ..ColdOptions::default()
    };
    let gc = GcOptions { automatic, age_min: Duration::ZERO, garbage_ratio_min: 0.4, ..GcOptions::default() };
    Db::open_in(environment, dir, Options { cold, gc, value_cache_bytes: 0, ..options() }).unwrap()
}

/// Puts values that begin with their key, and makes their files complete.
fn fill(db: &Db, keys: impl Iterator<Item = u64>) {
    let noise = TestRng(1).bytes(20_000);
    keys.for_each(|number| _ = db.put(key(number), [key(number), noise.clone()].concat()).unwrap());
    db.compact_range(&ScanRange::default()).unwrap();
    db.store().purge(db.store().flushed().unwrap()).unwrap();
}

/// Catches: a lock that is held during a request; a shutdown that waits for a timeout.
#[test]
fn a_hanging_store_blocks_only_cold_reads_and_not_the_shutdown() {
    let (objects, automatic) = (MemObjects::new(), false);
    let db = open(&environment(), dir(), &objects, 0, automatic);
    let store = db.store();
    fill(&db, 0..8);
    let first = store.cold_report().unwrap()[0].file;
    // This fails while the worker has the file.
    wait().block_until(|| store.move_to_cold(first), Result::is_ok).unwrap();
    objects.set_service(ObjectService::Hanging);
    fill(&db, 8..16);
    objects.wait_until_hanging(1);
    thread::scope(|scope| {
        let reader = scope.spawn(|| waiting(Patience::Client, || store.get(&key(0), None)));
        objects.wait_until_hanging(2);
        fill(&db, 8..24);
        store.gc_run().unwrap();
        assert_eq!(store.gc_report(Priority::Normal).unwrap().pins, []);
        store.get(&key(23), None).unwrap().unwrap();
        store.close().unwrap();
        assert!(reader.join().unwrap().unwrap_err().object_error().is_some());
    });
}

/// Objects are deleted without a delay here. Catches: a reader, a backup or a checkpoint that misses a file while it
/// becomes cold or local; a deadlock between them.
#[test]
fn reads_backups_and_checkpoints_work_while_files_move_both_ways() {
    const KEYS: u64 = 20;
    let (environment, objects, automatic) = (environment(), MemObjects::new(), true);
    let db = open(&environment, dir(), &objects, 0, automatic);
    let (store, is_done) = (db.store(), AtomicBool::new(false));
    let read_all = |db: &Db| {
        let values =
            waiting(Patience::Client, || db.multi_get(&(0..KEYS).map(key).collect::<Vec<_>>())).unwrap();
        assert!((0..).zip(values).all(|(number, found)| found.unwrap().value.starts_with(&key(number))));
    };
    let back_up = || {
        store.verify().unwrap();
        let export = store.export_files().unwrap();
        for file in export.files_after("", usize::MAX) {
            waiting(Patience::Background, || export.read(&file.name, 0, file.bytes as u32)).unwrap();
        }
    };
    fill(&db, 0..KEYS);
    thread::scope(|scope| {
        scope.spawn(|| {
            while !is_done.load(Ordering::Acquire) {
                read_all(&db)
            }
        });
        scope.spawn(|| {
            while !is_done.load(Ordering::Acquire) {
                back_up()
            }
        });
        let changes = scope.spawn(|| {
            let mut rng = TestRng(1);
            for round in 1..=super::number_from_env("KV_COLD_ROUNDS").unwrap_or(20) {
                fill(&db, (0..5).map(|_| rng.below(KEYS)));
                let (path, files) = (format!("/copies/{round}"), store.cold_report().unwrap());
                let file = files[rng.below(files.len() as u64) as usize].file;
                for result in [store.move_to_cold(file), store.recall(&[file]).map(drop)] {
                    assert!(
                        matches!(result, Ok(()) | Err(StoreError::Cancelled(_) | StoreError::Invalid(_))),
                        "{result:?}"
                    );
                }
                db.checkpoint(Path::new(&path)).unwrap();
                read_all(&open(&environment, Path::new(&path), &objects, round, automatic));
                let holds = kv_lsm::cold::holds(&objects, 0).unwrap();
                holds.iter().for_each(|hold| kv_lsm::cold::release_hold(&objects, 0, &hold.name).unwrap());
            }
        });
        let result = changes.join();
        is_done.store(true, Ordering::Release);
        result.unwrap();
    });
    let status = store.cold_status();
    assert!(
        status.counters.moved_files > 0 && status.last_error.is_none() && store.damages().is_empty(),
        "{status:?}"
    );
}

/// Catches: a snapshot that sends one request at a time, or crowds a link of unknown speed; a get that waits behind them; a
/// shutdown that waits for their timeouts.
#[test]
fn reads_ahead_run_at_once_and_block_neither_gets_nor_the_shutdown() {
    let (objects, automatic) = (MemObjects::new(), false);
    let db = open(&environment(), dir(), &objects, 0, automatic);
    let store = db.store();
    fill(&db, 0..270);
    let move_all = || {
        let files = store.cold_report().unwrap();
        let local = files.iter().filter(|file| file.object.is_none());
        local.map(|file| store.move_to_cold(file.file)).collect::<Vec<_>>()
    };
    // The active segment stays.
    kv_testkit::wait().block_until(move_all, |attempts| attempts.len() <= 1);
    db.put("local", vec![1; 1_500]).unwrap();
    let senders = Arc::new(Mutex::new(BTreeSet::new()));
    let names = senders.clone();
    objects.observe(move |_, _| _ = names.lock().insert(thread::current().name().map(str::to_owned)));
    objects.set_service(ObjectService::Hanging);
    let readers = || senders.lock().iter().flatten().filter(|name| name.starts_with("reader-cold")).count();
    thread::scope(|scope| {
        let snapshot =
            scope.spawn(|| waiting(Patience::Background, || store.export().page(None, usize::MAX)));
        let until = Instant::now() + Duration::from_secs(20);
        while readers() < 6 && Instant::now() < until {
            thread::sleep(Duration::from_millis(2));
        }
        let get = || waiting(Patience::Client, || store.get(&key(60), None));
        let get = thread::Builder::new().name("get".into()).spawn_scoped(scope, get).unwrap();
        while !senders.lock().contains(&Some("get".into())) && Instant::now() < until {
            thread::sleep(Duration::from_millis(2));
        }
        let in_time = Instant::now() < until;
        store.get(b"local", None).unwrap().unwrap();
        store.close().unwrap();
        objects.set_service(ObjectService::Down);
        // Before the first answer, the link gets 512 KiB.
        assert!(in_time && readers() <= 27, "{senders:?}");
        assert!(get.join().unwrap().is_err() && snapshot.join().unwrap().is_err());
    });
}
