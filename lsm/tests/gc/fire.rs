//! Stress test: threads write, read, use snapshots and collect garbage without pause. Each round ends with a
//! power loss and a restart. `KV_FIRE_ROUNDS` is the number of rounds; default 3.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;

use bytes::Bytes;
use kv_lsm::gc::GcOptions;
use kv_lsm::{Db, Environment, Options, ScanRange, StoreError};
use kv_vfs::{MemVfs, Survival, SystemClock, ThreadExecutor, Vfs};

use super::node::{self, assert_intact, dir, value};

pub const WRITERS: u64 = 4;
/// Keys of each writer.
pub const KEYS: u64 = 40;
/// Writes of each writer in a round.
const WRITES: u64 = 500;

pub fn options() -> Options {
    let gc = GcOptions { age_min: std::time::Duration::ZERO, ..GcOptions::default() };
    Options {
        gc,
        segment_bytes: 256 << 10..=256 << 10,
        log_flush_bytes_max: 512 << 10,
        l0_tables_max: 2,
        group_bytes_max: 64 << 10,
        ..node::options()
    }
}

pub fn key(writer: u64, number: u64) -> Bytes {
    format!("{number:03}/{writer}").into()
}

/// Returns the value of the `turn`-th write of a key; `None`: that write is a delete. The first 8 bytes are
/// the turn, so each value shows which write it comes from.
pub fn contents(writer: u64, number: u64, turn: u64) -> Option<Bytes> {
    if turn % 11 == 10 {
        return None;
    }
    let (seed, length) = (writer + WRITERS * (number + KEYS * turn), 700 + turn * 977 % 9_000);
    let rest = value(seed, length as usize);
    Some([&turn.to_le_bytes()[..], &rest].concat().into())
}

pub fn turn_of(found: &Bytes) -> u64 {
    u64::from_le_bytes(*found.first_chunk().unwrap())
}

/// Number of the newest started and of the newest acknowledged write, for each key.
#[derive(Default)]
pub struct Turns {
    pub begun: Vec<AtomicU64>,
    pub acknowledged: Vec<AtomicU64>,
}

impl Turns {
    pub fn new() -> Self {
        let zeros = || (0..WRITERS * KEYS).map(|_| AtomicU64::new(0)).collect();
        Self { begun: zeros(), acknowledged: zeros() }
    }
}

/// Returns the position of a key in the lists of [`Turns`].
pub fn position(writer: u64, number: u64) -> usize {
    (writer * KEYS + number) as usize
}

fn write(db: &Db, turns: &Turns, writer: u64, round: u64) {
    for n in 0..WRITES {
        // Each writer has its own order of keys, and another one in each round.
        write_one(db, turns, writer, (n * 7 + n / KEYS * writer + round) % KEYS);
    }
}

/// Does the next write of a key. Returns its turn.
pub fn write_one(db: &Db, turns: &Turns, writer: u64, number: u64) -> u64 {
    let position = position(writer, number);
    let turn = turns.begun[position].fetch_add(1, Ordering::SeqCst) + 1;
    match contents(writer, number, turn) {
        Some(value) => drop(db.put(&key(writer, number), value).unwrap()),
        None => drop(db.delete(&key(writer, number)).unwrap()),
    }
    turns.acknowledged[position].store(turn, Ordering::SeqCst);
    turn
}

/// Checks that a read has found what one of these writes of the key has left.
pub fn assert_one_of(found: Option<&Bytes>, writer: u64, number: u64, turns: RangeInclusive<u64>) {
    match found {
        Some(found) => {
            let turn = turn_of(found);
            assert!(turns.contains(&turn), "turn {turn} instead of {turns:?}");
            assert!(
                Some(found) == contents(writer, number, turn).as_ref(),
                "another value than that of turn {turn}"
            );
        }
        None => {
            let leaves_no_value = |turn: u64| turn == 0 || contents(writer, number, turn).is_none();
            assert!(turns.clone().any(leaves_no_value), "missing at {turns:?}");
        }
    }
}

/// Reads keys until `stop` is set, and checks each result: it must not be older than the last acknowledged
/// write, or newer than the last started one. `seed` decides which key is first. Returns the number of reads.
pub fn read(db: &Db, turns: &Turns, seed: u64, stop: &AtomicBool) -> u64 {
    let mut reads = seed;
    while !stop.load(Ordering::SeqCst) {
        reads += 1;
        let (writer, number) = (reads % WRITERS, reads * 31 % KEYS);
        let position = position(writer, number);
        let from = turns.acknowledged[position].load(Ordering::SeqCst);
        let found = db.get(&key(writer, number)).unwrap().map(|found| found.value);
        let to = turns.begun[position].load(Ordering::SeqCst);
        assert_one_of(found.as_ref(), writer, number, from..=to);
    }
    reads - seed
}

/// Scans snapshots until `stop` is set: each one twice. Checks that both scans return the same.
pub fn scan_twice(db: &Db, stop: &AtomicBool) {
    while !stop.load(Ordering::SeqCst) {
        let snapshot = db.store().snapshot();
        let all = || -> BTreeMap<Bytes, (u64, Bytes)> {
            let read = |item: Result<kv_lsm::ScanItem, StoreError>| {
                let item = item.unwrap();
                let found = db.store().value(&item.key, item.revision, &item.slot, None).unwrap();
                (item.key, (found.revision, found.value))
            };
            snapshot.scan(ScanRange::default()).unwrap().map(read).collect()
        };
        let first = all();
        assert!(first == all());
    }
}

/// Collects garbage and purges the log until `stop` is set.
fn collect(db: &Db, stop: &AtomicBool) {
    while !stop.load(Ordering::SeqCst) {
        match db.store().gc_run() {
            // The errors mean that automatic GC or a compaction has changed the same files.
            Ok(_) | Err(StoreError::Cancelled(_) | StoreError::Invalid(_)) => {}
            Err(error) => panic!("{error}"),
        }
        assert_eq!(db.store().gc_audit().unwrap(), []);
        if let Some(at) = db.store().purge_candidate(node::KEEP_NOTHING) {
            db.store().purge(at).unwrap();
        }
    }
}

#[test]
fn no_write_is_lost_or_undone_under_load() {
    let rounds = std::env::var("KV_FIRE_ROUNDS").ok().and_then(|rounds| rounds.parse().ok()).unwrap_or(3);
    let mut disk = MemVfs::new();
    let turns = Turns::new();
    let mut collected = 0;
    for round in 0..rounds {
        let db = open(&disk);
        for (writer, number) in (0..WRITERS).flat_map(|writer| (0..KEYS).map(move |number| (writer, number)))
        {
            // All writes of the previous round were acknowledged before the power loss.
            let turn = turns.acknowledged[position(writer, number)].load(Ordering::SeqCst);
            let found = db.get(&key(writer, number)).unwrap().map(|found| found.value);
            assert_one_of(found.as_ref(), writer, number, turn..=turn);
        }
        let stop = AtomicBool::new(false);
        let disk_after_power_loss = thread::scope(|scope| {
            let (db, turns, stop) = (&db, &turns, &stop);
            let others = [
                scope.spawn(move || assert!(read(db, turns, 0, stop) > 0)),
                scope.spawn(move || assert!(read(db, turns, 1, stop) > 0)),
                scope.spawn(move || scan_twice(db, stop)),
                scope.spawn(move || collect(db, stop)),
            ];
            let writers: Vec<_> =
                (0..WRITERS).map(|writer| scope.spawn(move || write(db, turns, writer, round))).collect();
            let written: Vec<_> = writers.into_iter().map(thread::ScopedJoinHandle::join).collect();
            // The power loss comes while the other threads still work.
            let after_power_loss = disk.crash_clone(&Survival::Torn { sector: 512, seed: round });
            stop.store(true, Ordering::SeqCst);
            others.into_iter().for_each(|other| other.join().unwrap());
            written.into_iter().for_each(|writer| writer.unwrap());
            after_power_loss
        });
        collected += db.store().gc_stats().files;
        drop(db);
        disk = disk_after_power_loss;
        assert_intact(&(Arc::new(disk.clone()) as Arc<dyn Vfs>));
    }
    assert!(collected > 0);
}

fn open(disk: &MemVfs) -> Db {
    let environment = Environment {
        vfs: Arc::new(disk.clone()),
        clock: Arc::new(SystemClock::default()),
        executor: Arc::new(ThreadExecutor),
    };
    Db::open_in(&environment, dir(), options()).unwrap()
}
