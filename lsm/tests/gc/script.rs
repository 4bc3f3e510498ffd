//! Runs the commands of `store.txt` on an embedded database, and compares its readable state with the recorded one.
//! `KV_RECORD=1 cargo test -p kv-lsm --test lsm gc::script` records it anew: read the difference before you commit it.
#![expect(clippy::disallowed_methods, reason = "the script is not in a data directory")]

use std::fmt::Write as _;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use kv_lsm::gc::{GcOptions, Priority};
use kv_lsm::{Db, Environment, Options, ScanRange, Snapshot};
use kv_vfs::{ManualClock, MemVfs, SteppedExecutor};
use kv_vlog::Compression;

const FILE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/gc/store.txt");
/// Output lines begin with these blanks, command lines do not.
const INDENT: &str = "    ";

/// An embedded database on a disk in memory. Background work runs only in the command `wait`.
struct Scene {
    environment: Environment,
    executor: Arc<SteppedExecutor>,
    db: Option<Db>,
    snapshot: Option<Snapshot>,
}

impl Scene {
    fn new() -> Self {
        let clock = Arc::new(ManualClock::default());
        let executor = Arc::new(SteppedExecutor::new(clock.clone()));
        let environment = Environment { vfs: Arc::new(MemVfs::new()), clock, executor: executor.clone() };
        let mut scene = Self { environment, executor, db: None, snapshot: None };
        scene.open();
        scene
    }

    fn open(&mut self) {
        let options = Options {
            segment_bytes: 64 << 10..=64 << 10,
            compression: Compression { level: None, bytes_min: 0 },
            gc: GcOptions { automatic: false, ..GcOptions::default() },
            ..Options::default()
        };
        self.db = Some(Db::open_in(&self.environment, Path::new("/data"), options).unwrap());
    }

    fn db(&self) -> &Db {
        self.db.as_ref().unwrap()
    }

    /// Runs a command, and returns what it prints. The head of `store.txt` describes the commands.
    fn run(&mut self, line: &str) -> String {
        let words: Vec<&str> = line.split_whitespace().collect();
        match words.as_slice() {
            ["put", keys, size] => keys_of(keys).for_each(|key| self.put(&key, size, None)),
            ["put", keys, size, "for", time] => {
                keys_of(keys).for_each(|key| self.put(&key, size, Some(seconds(time))));
            }
            ["delete", keys] => keys_of(keys).for_each(|key| {
                self.db().delete(key.as_bytes()).unwrap();
            }),
            ["get", key] => return self.get(key),
            ["flush"] => self.db().flush().unwrap(),
            ["compact"] => self.db().compact_range(&ScanRange::default()).unwrap(),
            ["purge"] => {
                let store = self.db().store();
                store.purge(store.flushed().unwrap()).unwrap();
            }
            ["gc"] => return self.gc(),
            ["snapshot"] => self.snapshot = Some(self.db().store().snapshot()),
            ["release"] => self.snapshot = None,
            ["wait", time] => drop(self.executor.advance(seconds(time))),
            ["reopen"] => {
                self.snapshot = None;
                self.db.take().unwrap().close().unwrap();
                self.open();
            }
            ["files"] => return self.files(),
            _ => panic!("unknown command: {line}"),
        }
        String::new()
    }

    fn put(&self, key: &str, size: &str, time_to_live: Option<Duration>) {
        let value = vec![b'x'; bytes(size)];
        let written = match time_to_live {
            None => self.db().put(key.as_bytes(), value),
            Some(time) => self.db().put_with_ttl(key.as_bytes(), value, time),
        };
        written.unwrap();
    }

    fn get(&self, key: &str) -> String {
        let now = self.db().get(key.as_bytes()).unwrap().map(|found| found.value.len());
        let mut text = size_text(now);
        if let Some(snapshot) = &self.snapshot {
            let then = snapshot.get(key.as_bytes(), None).unwrap().map(|found| found.value.len());
            write!(text, "; in the snapshot {}", size_text(then)).unwrap();
        }
        text
    }

    /// Collects garbage; returns the jobs.
    fn gc(&self) -> String {
        let runs = self.db().gc_run().unwrap();
        assert_eq!(self.db().store().gc_audit().unwrap(), []);
        let describe = |run: &kv_lsm::GcRun| {
            let files: Vec<_> = run.plan.files.iter().map(u64::to_string).collect();
            format!("collected {}, moved {} values\n", files.join(" "), run.plan.values)
        };
        match runs.as_slice() {
            [] => "nothing to collect".into(),
            runs => runs.iter().map(describe).collect(),
        }
    }

    /// Returns the tables of each level, and each segment file with the decision of GC.
    fn files(&self) -> String {
        let (mut text, mut tables) = (String::new(), self.db().tables());
        tables.sort_by_key(|table| (table.level, table.smallest.clone(), table.id));
        for table in tables {
            let [smallest, largest] =
                [&table.smallest, &table.largest].map(|key| String::from_utf8_lossy(key));
            let (level, entries, tombstones) = (table.level, table.entries, table.tombstones);
            writeln!(text, "L{level} table {smallest}-{largest}: entries {entries}, tombstones {tombstones}")
                .unwrap();
        }
        let report = self.db().gc_report(Priority::Emergency).unwrap();
        for (candidate, (file, decision)) in report.candidates.iter().zip(&report.decision.verdicts) {
            let live = candidate.usage.live_values;
            writeln!(text, "log {file}: live values {live}; {decision}").unwrap();
        }
        text
    }
}

/// Returns the keys of `a` or `a-f`.
fn keys_of(text: &str) -> impl Iterator<Item = String> {
    let bytes = text.as_bytes();
    let keys = bytes[0]..=bytes[bytes.len() - 1];
    keys.map(|key| char::from(key).to_string())
}

/// Returns the bytes of a size such as `20` or `3K`.
fn bytes(text: &str) -> usize {
    match text.strip_suffix('K') {
        Some(thousands) => thousands.parse::<usize>().unwrap() * 1000,
        None => text.parse().unwrap(),
    }
}

fn seconds(text: &str) -> Duration {
    Duration::from_secs(text.strip_suffix('s').unwrap().parse().unwrap())
}

fn size_text(bytes: Option<usize>) -> String {
    match bytes {
        None => "no value".into(),
        Some(bytes) if bytes % 1000 == 0 => format!("{}K", bytes / 1000),
        Some(bytes) => bytes.to_string(),
    }
}

/// Runs a script; returns it with the output of today.
fn replay(script: &str) -> String {
    let (mut scene, mut replayed) = (Scene::new(), String::new());
    for line in script.lines().filter(|line| !line.starts_with(INDENT)) {
        writeln!(replayed, "{line}").unwrap();
        if line.starts_with("## ") {
            scene = Scene::new();
        } else if !line.is_empty() && !line.starts_with('#') {
            for output in scene.run(line).lines() {
                writeln!(replayed, "{INDENT}{output}").unwrap();
            }
        }
    }
    replayed
}

/// Catches: any change of what flushes, compactions and garbage collections leave on disk.
#[test]
fn the_script_leaves_the_recorded_state() {
    let recorded = std::fs::read_to_string(FILE).unwrap();
    let replayed = replay(&recorded);
    if std::env::var_os("KV_RECORD").is_some() {
        std::fs::write(FILE, replayed).unwrap();
        return;
    }
    for (number, (found, expected)) in replayed.lines().zip(recorded.lines()).enumerate() {
        assert_eq!(found, expected, "line {} of store.txt", number + 1);
    }
    assert_eq!(replayed.lines().count(), recorded.lines().count());
}
