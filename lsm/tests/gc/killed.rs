//! Stress test like that of `fire.rs`, but on a real disk, with checkpoints, and in a child process that is
//! killed repeatedly. The child prints each acknowledged write. The parent process remembers them, and tells
//! them to the next child, which checks that they are there.
//!
//! `KV_FIRE_SECONDS` is the duration of the test, and `KV_FIRE_KILL_SECONDS` the time between two kills. By
//! default the child is killed three times, each time after some writes, a collection and a checkpoint.

#![expect(clippy::disallowed_methods, reason = "a real disk, and what an operator does to it")]

use std::collections::VecDeque;
use std::io::{BufRead, BufReader, Write};
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use kv_lsm::gc::GcOptions;
use kv_lsm::{Db, IterOptions, Options, StoreError};
use kv_tools::offline::check;
use kv_vfs::{RealVfs, Vfs};

use super::fire::{self, KEYS, Turns, WRITERS, assert_one_of, key, position, turn_of};

const READERS: u64 = 4;
/// Number of kills if `KV_FIRE_SECONDS` is not set.
const ROUNDS: u64 = 3;
/// Number of checkpoints that are kept. The oldest one is checked again before it is deleted.
const KEPT: usize = 3;
/// Environment variable with the directory of the child process, which runs this same test.
const CHILD: &str = "KV_FIRE_DIR";

/// Returns writer and number of each key.
fn all_keys() -> impl Iterator<Item = (u64, u64)> {
    (0..WRITERS).flat_map(|writer| (0..KEYS).map(move |number| (writer, number)))
}

/// Prints a line for the parent process: `<position of a key> <turn>` for an acknowledged write, `collected`
/// for a collection, `copy` for a checkpoint.
fn say(what: std::fmt::Arguments<'_>) {
    // A single write, so that a kill leaves no partial line.
    std::io::stdout().lock().write_all(format!("{what}\n").as_bytes()).unwrap();
}

fn load_all(turns: &[AtomicU64]) -> Vec<u64> {
    turns.iter().map(|turn| turn.load(Ordering::SeqCst)).collect()
}

type Values = Vec<Option<bytes::Bytes>>;

/// Returns the value of each key.
fn values(db: &Db) -> Values {
    let value = |(writer, number)| db.get(&key(writer, number)).unwrap().map(|found| found.value);
    all_keys().map(value).collect()
}

/// Checks that each value is at least as new as the acknowledged write, and not newer than the last started
/// one.
fn assert_none_lost(values: &Values, acknowledged: &[u64], begun: &[u64]) {
    for (found, (writer, number)) in values.iter().zip(all_keys()) {
        let position = position(writer, number);
        assert_one_of(found.as_ref(), writer, number, acknowledged[position]..=begun[position]);
    }
}

fn assert_intact(dir: &Path) {
    let vfs: Arc<dyn Vfs> = Arc::new(RealVfs);
    let report = check(&vfs, dir, &|_| {}).unwrap();
    assert!(report.problems.is_empty(), "{}: {:?}", dir.display(), report.problems);
}

/// Opens a checkpoint without GC, so that its files stay as they are.
fn open_copy(dir: &Path) -> Db {
    let gc = GcOptions { automatic: false, ..GcOptions::default() };
    Db::open(dir, Options { gc, ..fire::options() }).unwrap()
}

/// Makes checkpoints without end. Checks each one at once, and again later, when GC of the store has replaced
/// files that both share.
fn make_checkpoints(db: &Db, turns: &Turns, dir: &Path) {
    let mut kept: VecDeque<(PathBuf, Values)> = VecDeque::new();
    for n in 0.. {
        let copy = dir.join(format!("copy-{n}"));
        let acknowledged = load_all(&turns.acknowledged);
        db.checkpoint(&copy).unwrap();
        let begun = load_all(&turns.begun);
        let copied = open_copy(&copy);
        let found = values(&copied);
        assert_none_lost(&found, &acknowledged, &begun);
        copied.close().unwrap();
        kept.push_back((copy, found));
        if kept.len() > KEPT {
            let (copy, found) = kept.pop_front().unwrap();
            assert_intact(&copy);
            let copied = open_copy(&copy);
            assert!(values(&copied) == found, "{} has changed", copy.display());
            copied.close().unwrap();
            // Removes `CURRENT` first. After a kill, a directory without it does not count as a checkpoint.
            std::fs::remove_file(copy.join(kv_manifest::names::CURRENT)).unwrap();
            std::fs::remove_dir_all(copy).unwrap();
            say(format_args!("copy"));
        }
    }
}

/// Iterates forwards and backwards over all keys, without end, while writers change them. Both directions
/// must return the same.
fn iterate(db: &Db) {
    loop {
        let mut iter = db.iter(IterOptions::default());
        let (mut forwards, mut backwards) = (Vec::new(), Vec::new());
        while iter.next().unwrap() {
            forwards.push((iter.key().unwrap().to_vec(), iter.value().unwrap()));
        }
        while iter.prev().unwrap() {
            backwards.push((iter.key().unwrap().to_vec(), iter.value().unwrap()));
        }
        backwards.reverse();
        assert!(forwards == backwards);
    }
}

fn collect(db: &Db) {
    loop {
        match db.store().gc_run() {
            Ok(runs) if runs.is_empty() => {}
            Ok(_) => say(format_args!("collected")),
            Err(StoreError::Cancelled(_)) => {}
            Err(error) => panic!("{error}"),
        }
        assert_eq!(db.store().gc_audit().unwrap(), []);
    }
}

/// Runs in the child process, until it is killed. Reads the acknowledged writes from standard input, and
/// checks that they are there. Then writes, reads, collects garbage and makes checkpoints.
fn child(dir: &Path) {
    let default = std::panic::take_hook();
    // A panic of one thread must end the whole process.
    std::panic::set_hook(Box::new(move |info| {
        default(info);
        std::process::abort();
    }));
    // One line for each key: the turn of its last acknowledged write.
    let lines = std::io::stdin().lines();
    let acknowledged: Vec<u64> = lines.map(|line| line.unwrap().parse().unwrap()).collect();
    let db = Db::open(dir.join("data"), fire::options()).unwrap();
    let turns = Turns::new();
    let found = values(&db);
    // At most one write of each key was in progress.
    let begun: Vec<u64> = acknowledged.iter().map(|turn| turn + 1).collect();
    assert_none_lost(&found, &acknowledged, &begun);
    for (found, (writer, number)) in found.iter().zip(all_keys()) {
        let position = position(writer, number);
        let turn = match found {
            Some(found) => turn_of(found),
            // The write in progress was a delete, and may have taken effect.
            None if fire::contents(writer, number, begun[position]).is_none() => begun[position],
            None => acknowledged[position],
        };
        turns.begun[position].store(turn, Ordering::SeqCst);
        turns.acknowledged[position].store(turn, Ordering::SeqCst);
        say(format_args!("{position} {turn}"));
    }
    let (db, turns, never_stop) = (&db, &turns, &AtomicBool::new(false));
    thread::scope(|scope| {
        for writer in 0..WRITERS {
            scope.spawn(move || {
                for n in 0..u64::MAX {
                    let number = (n * 7 + n / KEYS * writer) % KEYS;
                    let turn = fire::write_one(db, turns, writer, number);
                    say(format_args!("{} {turn}", position(writer, number)));
                }
            });
        }
        (0..READERS).for_each(|seed| drop(scope.spawn(move || fire::read(db, turns, seed, never_stop))));
        scope.spawn(move || fire::scan_twice(db, never_stop));
        scope.spawn(move || iterate(db));
        scope.spawn(move || collect(db));
        scope.spawn(move || make_checkpoints(db, turns, dir));
    });
}

/// Output of all child processes, summed up.
#[derive(Clone, Debug, Default)]
struct Heard {
    acknowledged: Vec<u64>,
    writes: u64,
    collected: u64,
    copies: u64,
}

impl Heard {
    fn add_line(&mut self, line: &str) {
        let turn = line.split_once(' ').map(|(position, turn)| (position.parse::<usize>(), turn.parse()));
        match (line, turn) {
            ("collected", _) => self.collected += 1,
            ("copy", _) => self.copies += 1,
            (_, Some((Ok(position), Ok(turn)))) => {
                self.acknowledged[position] = turn;
                self.writes += 1;
            }
            // Other lines come from the test harness.
            _ => {}
        }
    }

    /// Returns true if writes, collections and checkpoints have all made progress since `before`.
    fn is_beyond(&self, before: &Self) -> bool {
        // At its start, a child prints one line for each key. These lines are not new writes.
        let keys = self.acknowledged.len() as u64;
        self.writes > before.writes + 2 * keys
            && self.collected > before.collected
            && self.copies > before.copies
    }
}

/// Runs a child process, and kills it when `min_time` has passed and all of its tasks have made progress.
fn run_and_kill_child(dir: &Path, min_time: Duration, heard: &mut Heard) {
    let name = thread::current().name().unwrap().to_string();
    let mut child = Command::new(std::env::current_exe().unwrap())
        .args([&name, "--exact", "--nocapture"])
        .env(CHILD, dir)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let acknowledged: String = heard.acknowledged.iter().map(|turn| format!("{turn}\n")).collect();
    child.stdin.take().unwrap().write_all(acknowledged.as_bytes()).unwrap();
    let (before, began) = (heard.clone(), Instant::now());
    let mut killed = false;
    // Lines that were written before the kill can still be read after it.
    for line in BufReader::new(child.stdout.take().unwrap()).lines() {
        heard.add_line(&line.unwrap());
        if !killed && began.elapsed() >= min_time && heard.is_beyond(&before) {
            child.kill().unwrap();
            killed = true;
        }
    }
    let status = child.wait().unwrap();
    assert!(status.signal() == Some(9) && killed, "the child was not killed: {status}");
}

#[test]
fn nothing_acknowledged_is_lost_with_the_process() {
    if let Some(dir) = std::env::var_os(CHILD) {
        return child(Path::new(&dir));
    }
    let seconds = |name: &str| {
        let set = std::env::var(name).ok().and_then(|seconds| seconds.parse().ok());
        set.map(Duration::from_secs)
    };
    let time = seconds("KV_FIRE_SECONDS");
    let time_between_kills = seconds("KV_FIRE_KILL_SECONDS").unwrap_or_default();
    let dir = tempfile::tempdir().unwrap();
    let mut heard = Heard { acknowledged: vec![0; Turns::new().begun.len()], ..Heard::default() };
    let began = Instant::now();
    for round in 1.. {
        run_and_kill_child(dir.path(), time_between_kills, &mut heard);
        assert_intact(&dir.path().join("data"));
        for entry in std::fs::read_dir(dir.path()).unwrap() {
            let copy = entry.unwrap().path();
            if copy.ends_with("data") {
                continue;
            }
            // A checkpoint without `CURRENT` is incomplete.
            if copy.join(kv_manifest::names::CURRENT).exists() {
                assert_intact(&copy);
            }
            std::fs::remove_dir_all(copy).unwrap();
        }
        let Heard { writes, collected, copies, .. } = heard;
        println!(
            "{round}, {:.0?}: {writes} writes, {collected} collections, {copies} copies",
            began.elapsed()
        );
        if time.map_or(round == ROUNDS, |time| began.elapsed() >= time) {
            break;
        }
    }
}
