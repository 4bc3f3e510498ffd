//! Transactions, counters, and writes that keep a time to live.
#![expect(clippy::unwrap_used, reason = "test helpers may panic")]

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use kv_lsm::{Batch, Bytes, Db, Environment, Expect, Found, Options, ScanRange, StoreError};
use kv_testkit::wait;
use kv_vfs::{
    Executor, FaultVfs, Latch, MemVfs, OpKind, SteppedExecutor, SystemClock, ThreadExecutor, Worker,
    WorkerHandle,
};

use super::world::World;

const THREADS: i64 = 8;
const MINUTE: Duration = Duration::from_secs(60);

fn with_threads() -> Db {
    let (vfs, clock) = (Arc::new(MemVfs::new()), Arc::new(SystemClock::default()));
    Db::open_in(&Environment { vfs, clock, executor: Arc::new(ThreadExecutor) }, "/db", Options::default())
        .unwrap()
}

fn stepped() -> (Db, SteppedExecutor) {
    let world = World::new();
    (world.open(Options::default()), world.executor)
}

fn number(found: Option<&Found>) -> i64 {
    found.map_or(0, |found| str::from_utf8(&found.value).unwrap().parse().unwrap())
}

fn in_each_thread<T: Send>(work: impl Fn(i64) -> T + Sync) -> Vec<T> {
    let work = &work;
    thread::scope(|scope| {
        let threads: Vec<_> = (0..THREADS).map(|thread| scope.spawn(move || work(thread))).collect();
        threads.into_iter().map(|thread| thread.join().unwrap()).collect()
    })
}

/// Catches: a lost update; two callers of `add` that get the same sum.
#[test]
fn concurrent_increments_all_count() {
    let db = with_threads();
    let sums = in_each_thread(|_| {
        let increment = |_| {
            db.update("updated", |old| (number(old) + 1).to_string()).unwrap();
            db.add("added", 1).unwrap()
        };
        (0..200).map(increment).collect::<Vec<_>>()
    });
    let mut sums = sums.concat();
    sums.sort_unstable();
    assert!(sums.into_iter().eq(1..=THREADS * 200));
    assert_eq!(number(db.get("updated").unwrap().as_ref()), THREADS * 200);
}

/// Catches: reads of one transaction from different states; a transfer of which one half is written.
#[test]
fn transfers_keep_the_sum() {
    let db = with_threads();
    let accounts = ["a", "b", "c"];
    in_each_thread(|thread| {
        for round in thread..thread + 100 {
            let [from, to] = [round, round + 1].map(|number| accounts[number as usize % accounts.len()]);
            db.transaction(|t| {
                let balances = accounts.map(|account| number(t.get(account).unwrap().as_ref()));
                assert_eq!(balances.iter().sum::<i64>(), 0);
                t.add(from, -round)?;
                t.add(to, round)
            })
            .unwrap();
        }
    });
    assert_eq!(db.range(..).map(|entry| number(Some(&entry.unwrap().1))).sum::<i64>(), 0);
}

/// Runs workers on threads, and opens a gate when the thread of the test begins to wait for one.
#[derive(Debug)]
struct OpensGate {
    test: thread::ThreadId,
    is_gate_closed: Arc<AtomicBool>,
}

impl Executor for OpensGate {
    fn spawn(&self, name: &str, worker: Box<dyn Worker>) -> Arc<dyn WorkerHandle> {
        ThreadExecutor.spawn(name, worker)
    }

    fn wait(&self, latch: &Latch) {
        if thread::current().id() == self.test {
            self.is_gate_closed.store(false, Ordering::SeqCst);
        }
        ThreadExecutor.wait(latch);
    }
}

/// Catches: a scan that overlooks a new key which is in the log, but not applied yet.
#[test]
fn a_scan_notices_a_new_key_that_waits_for_its_sync() {
    let (vfs, is_gate_closed) = (FaultVfs::new(Arc::new(MemVfs::new())), Arc::new(AtomicBool::new(false)));
    let (gate, is_sync_held) = (is_gate_closed.clone(), Arc::new(AtomicBool::new(false)));
    let held = is_sync_held.clone();
    vfs.observe(move |op, _| {
        if op == OpKind::Sync && gate.load(Ordering::SeqCst) {
            held.store(true, Ordering::SeqCst);
            wait().block_until(|| gate.load(Ordering::SeqCst), |is_closed| !is_closed);
        }
    });
    let executor =
        Arc::new(OpensGate { test: thread::current().id(), is_gate_closed: is_gate_closed.clone() });
    let environment = Environment { vfs: Arc::new(vfs), clock: Arc::new(SystemClock::default()), executor };
    let db = Db::open_in(&environment, "/db", Options::default()).unwrap();
    is_gate_closed.store(true, Ordering::SeqCst);
    let found = thread::scope(|scope| {
        scope.spawn(|| db.put("queue/1", "").unwrap());
        wait().block_until(|| is_sync_held.load(Ordering::SeqCst), |is_held| *is_held);
        wait().block_until(|| db.store().log().state().last, Option::is_some);
        db.transaction(|t| {
            t.put("other", "");
            t.scan(ScanRange::prefix("queue/"), 10)
        })
    });
    assert_eq!(found.unwrap().len(), 1);
}

/// Catches: a change of something that was read, which is overlooked; a repetition without need.
#[test]
fn a_transaction_runs_again_exactly_if_its_reads_have_changed() {
    for (other, runs_again) in [
        (Batch::new().put("read", "2"), true),
        (Batch::new().delete("read"), true),
        (Batch::new().put("absent", "2"), true),
        (Batch::new().put("queue/1", "before the scanned key"), true),
        (Batch::new().delete("queue/2"), true),
        (Batch::new().put("queue/3", "after the limit"), false),
        (Batch::new().put("written", "2"), false),
    ] {
        let (db, _) = stepped();
        db.commit(Batch::new().put("read", "1").put("queue/2", "1")).unwrap();
        let mut runs = 0;
        db.transaction(|t| {
            t.get("read")?;
            t.contains_key("absent")?;
            t.scan(ScanRange::prefix("queue/"), 1)?;
            t.put("written", runs.to_string());
            runs += 1;
            if runs == 1 { db.commit(other.clone()).map(drop) } else { Ok(()) }
        })
        .unwrap();
        let written = number(db.get("written").unwrap().as_ref());
        assert_eq!((runs, written), if runs_again { (2, 1) } else { (1, 0) }, "{other:?}");
    }
}

#[test]
fn reads_see_own_writes_and_an_error_writes_nothing() {
    let (db, _) = stepped();
    let revision = db.commit(Batch::new().put("a", "1").put("c", "3").put("e", "5")).unwrap();
    let failed = db.transaction(|t| {
        t.delete("a");
        t.put("b", "2");
        t.put("c", "new");
        t.put("z", "outside");
        assert_eq!((t.get("a")?, t.contains_key("b")?), (None, true));
        let values = |entries: Vec<(Bytes, Found)>| {
            entries.into_iter().map(|(_, found)| found.value).collect::<Vec<_>>()
        };
        assert_eq!(values(t.scan(.."f", 1000)?), ["2", "new", "5"]);
        assert_eq!(values(t.scan(.., 2)?), ["2", "new"]);
        assert_eq!((t.scan(.., 0)?, t.scan("z".."a", 5)?), (vec![], vec![]));
        t.scan(.., 1001)
    });
    assert!(matches!(failed, Err(StoreError::Invalid(why)) if why.contains("at most 1000 keys")));
    db.transaction(|t| {
        t.delete("a");
        t.discard();
        Ok(())
    })
    .unwrap();
    assert_eq!(db.snapshot().seq() >> 16, revision >> 16, "an entry was written");
}

#[test]
fn a_transaction_has_at_most_65535_reads_and_writes() {
    let (db, _) = stepped();
    let run = |reads: u32| {
        db.transaction(|t| {
            t.put("key", "value");
            (0..reads).try_for_each(|number| t.get(number.to_be_bytes()).map(drop))
        })
    };
    assert!(matches!(run(65_535), Err(StoreError::Invalid(_))) && !db.contains_key("key").unwrap());
    run(65_534).unwrap();
}

/// Catches: a transaction that others refuse for ever; a deadlock if it waits for another one during its turn.
#[test]
fn others_wait_for_a_transaction_that_was_refused_three_times() {
    let (db, mut runs) = (with_threads(), 0);
    let waited = db.transaction(|t| {
        runs += 1;
        t.add("counter", 1)?;
        let (key, began) = (if runs <= 3 { "counter" } else { "other" }, Instant::now());
        thread::scope(|scope| scope.spawn(|| db.add(key, 1)).join().unwrap())?;
        Ok(began.elapsed())
    });
    assert!(waited.unwrap() >= Duration::from_millis(100));
    assert_eq!((runs, db.add("counter", 0).unwrap()), (4, 4));
}

#[test]
fn add_takes_all_numbers_of_64_bits_and_nothing_else() {
    let (db, _) = stepped();
    let refusal = |key, summand| db.add(key, summand).unwrap_err().to_string();
    assert_eq!((db.add("high", i64::MAX).unwrap(), db.add("low", i64::MIN).unwrap()), (i64::MAX, i64::MIN));
    assert!(refusal("high", 1).contains("does not fit") && refusal("low", -1).contains("does not fit"));
    assert_eq!(db.add("low", i64::MAX).unwrap(), -1);
    assert_eq!(db.get("low").unwrap().unwrap().value, "-1");
    for value in [&b""[..], b"1.5", b"1 2", b"9223372036854775808", b"\xff"] {
        db.put("text", value).unwrap();
        assert!(refusal("text", 1).contains(r#"key "text": its value is no decimal number"#));
        assert_eq!(db.get("text").unwrap().unwrap().value, value);
    }
}

/// Catches: a session that lives for ever once it is updated.
#[test]
fn updates_keep_the_time_to_live_unless_they_name_another() {
    let (db, executor) = stepped();
    let put = |key| Expect::Revision(db.put_with_ttl(key, "1", MINUTE).unwrap());
    let [set, longer, ..] = ["set", "longer", "update", "add", "touch", "longer update", "put"].map(put);
    executor.advance(MINUTE / 2);
    db.compare_and_set("set", set, "2").unwrap();
    db.update("update", |_| "2").unwrap();
    db.add("add", 1).unwrap();
    db.compare_and_set_with_ttl("longer", longer, "2", MINUTE).unwrap();
    db.update_with_ttl("longer update", MINUTE, |_| "2").unwrap();
    let touched = db.touch("touch", MINUTE).unwrap();
    assert_eq!(
        db.get("touch").unwrap().map(|found| (found.value, found.revision)),
        Some("1".into()).zip(touched)
    );
    db.put("put", "2").unwrap();
    let keys = || db.range(..).map(|entry| entry.unwrap().0).collect::<Vec<_>>();
    assert_eq!(keys().len(), 7);

    executor.advance(MINUTE * 3 / 4);
    assert_eq!(keys(), ["longer", "longer update", "put", "touch"]);
    executor.advance(MINUTE / 2);
    assert_eq!(db.touch("touch", MINUTE).unwrap(), None);
    assert_eq!(db.add("add", 1).unwrap(), 1, "an expired counter begins anew");
    assert_eq!(keys(), ["add", "put"]);
}

/// Catches: a transaction that runs for ever, and fills the disk with refused entries.
#[test]
fn a_body_that_changes_its_own_reads_through_the_database_fails() {
    type Write = fn(&Db) -> Result<(), StoreError>;
    let writes: [Write; 2] = [|db| db.put("key", "1").map(drop), |db| db.add("key", 1).map(drop)];
    for write in writes {
        let ((db, _), mut runs) = (stepped(), 0);
        let result = db.transaction(|t| {
            runs += 1;
            assert!(runs < 40, "the transaction does not end");
            t.get("key")?;
            t.put("other", "");
            write(&db)
        });
        assert!(matches!(&result, Err(StoreError::Invalid(why)) if why.contains("its body")), "{result:?}");
        assert!(!db.contains_key("other").unwrap());
    }
}

/// Catches: a limit of refusals that also ends a transaction which only meets other writers.
#[test]
fn a_transaction_outlasts_many_refusals_by_other_threads() {
    let (db, (other, _), mut runs) = (with_threads(), stepped(), 0);
    db.update("key", |_| {
        runs += 1;
        other.put("in another database", "").unwrap();
        if runs < 100 {
            thread::scope(|scope| scope.spawn(|| db.put("key", "other")).join().unwrap()).unwrap();
        }
        "updated"
    })
    .unwrap();
    assert_eq!((runs, db.get("key").unwrap().unwrap().value), (100, "updated".into()));
}

/// Catches: a read that finds nothing, and makes the commit fail.
#[test]
fn a_transaction_may_read_keys_that_cannot_be_written() {
    let (db, _) = stepped();
    let [space, dropped] = ["space", "dropped"].map(|name| db.keyspace(name).unwrap());
    dropped.put("key", "").unwrap();
    let mut was_found = Vec::new();
    db.transaction(|t| {
        for key in [&b""[..], &vec![1; 65_537], b"\0kv/space/\0\0\0\x02key"] {
            assert_eq!(t.get(key)?, None);
        }
        assert_eq!(t.keyspace(&space)?.get(vec![1; 65_523])?, None);
        was_found.push(t.keyspace(&dropped)?.contains_key("key")?);
        db.drop_keyspace("dropped")?;
        t.put("written", "");
        Ok(())
    })
    .unwrap();
    assert_eq!((was_found, db.contains_key("written").unwrap()), (vec![true, false], true));
    assert!(dropped.add("key", 1).unwrap_err().to_string().contains("was dropped"));
}
