//! Seeded histories of writes and maintenance, on a disk in memory.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kv_fixture::rng::TestRng;
use kv_lsm::gc::{Eligibility, GcOptions, file_usage};
use kv_lsm::{Batch, Db, Environment, Expect, Fork, ForkReaders, Options, ScanRange, Store, StoreIdentity};
use kv_vfs::{ManualClock, MemVfs, SteppedExecutor, Vfs};
use kv_vlog::{Compression, Entry, Op, OpValue, Payload, Position, StoredValue, Vote};

pub const DIR: &str = "/old";
const KEYS: u64 = 24;

pub type Contents = BTreeMap<Bytes, Bytes>;
/// Index of the entry that has last changed each key.
pub type LastWrites = BTreeMap<Bytes, u64>;

/// Kind of a history.
#[derive(Clone, Copy, Debug)]
pub struct History {
    pub seed: u64,
    /// True for a member of a cluster, whose leaders replace entries. Otherwise an embedded store, with long values.
    pub is_node: bool,
    /// True if the log is purged, and GC runs.
    pub is_purged: bool,
    /// True for a clean stop at the end; otherwise the process is killed.
    pub is_closed: bool,
    /// True if the second process skips revisions, as after a restore.
    pub is_forked: bool,
}

pub fn environment(disk: &MemVfs) -> (Environment, SteppedExecutor) {
    let clock = Arc::new(ManualClock::default());
    let executor = SteppedExecutor::new(clock.clone());
    (Environment { vfs: Arc::new(disk.clone()), clock, executor: Arc::new(executor.clone()) }, executor)
}

pub fn options() -> Options {
    Options {
        segment_bytes: 64 << 10..=64 << 10,
        table_bytes: 512,
        block_bytes: 256,
        part_bytes: 4_096,
        log_kept_bytes: Some(1 << 30),
        gc: GcOptions { automatic: false, ..GcOptions::default() },
        ..Options::default()
    }
}

/// Lengths of a value for a table, and of one for a segment.
const LENGTHS: [usize; 2] = [40, 1_500];

fn any_key(rng: &mut TestRng) -> Bytes {
    format!("key{:02}", rng.below(KEYS)).into()
}

impl History {
    /// Runs the history in two processes. Returns the disk, and the acknowledged contents.
    pub fn run(self) -> (MemVfs, Contents) {
        let (disk, contents, _) = self.run_with_last_writes();
        (disk, contents)
    }

    pub fn run_with_last_writes(self) -> (MemVfs, Contents, LastWrites) {
        let mut last_writes = LastWrites::new();
        let (disk, mut rng, mut contents) = (MemVfs::new(), TestRng(self.seed), Contents::new());
        disk.create_dir_all(Path::new(DIR)).unwrap();
        for (rounds, is_closed) in [(0..3, self.seed.is_multiple_of(2)), (3..5, self.is_closed)] {
            let (environment, executor) = environment(&disk);
            let db = (!self.is_node).then(|| Db::open_in(&environment, DIR, options()).unwrap());
            let node = self.is_node.then(|| open_node(&environment));
            let store: &Store = db.as_ref().map_or_else(|| &**node.as_ref().unwrap(), |db| db.store());
            if self.is_forked && rounds.start > 0 {
                let readers = if self.is_node { ForkReaders::Clients } else { ForkReaders::Program };
                Fork::of(store).skip_revisions(&[], self.seed, readers).unwrap();
            }
            for round in rounds {
                for _ in 0..12 {
                    let before = contents.clone();
                    match &db {
                        Some(db) => write_embedded(db, &mut rng, &mut contents),
                        None => write_node(store, &mut rng, &mut contents),
                    }
                    let keys = before.keys().chain(contents.keys());
                    for key in keys.filter(|key| before.get(*key) != contents.get(*key)) {
                        last_writes.insert(key.clone(), store.applied().unwrap().index);
                    }
                }
                self.maintain(store, round);
            }
            // An idle log marks its last entries as committed.
            executor.advance(Duration::from_millis(200));
            if is_closed {
                store.close().unwrap();
            }
            store.stop();
        }
        (disk, contents, last_writes)
    }

    fn maintain(self, store: &Store, round: u32) {
        // The writes of the last round are only in the log.
        if round < 4 {
            store.flush().unwrap();
        }
        if round == 1 {
            store.compact_range(&ScanRange::default()).unwrap();
        }
        if self.is_purged && round == 2 {
            store.purge(store.flushed().unwrap()).unwrap();
            let complete =
                file_usage(&store.state()).into_iter().filter(|file| file.standing == Eligibility::Complete);
            let files: Vec<u64> = complete.map(|file| file.file).collect();
            // The oldest file stays, so the log has a hole.
            store.collect(&files[usize::from(files.len() > 1)..]).unwrap();
        }
    }
}

fn write_embedded(db: &Db, rng: &mut TestRng, contents: &mut Contents) {
    let key = any_key(rng);
    let value = match rng.below(10) {
        0..3 => {
            db.delete(&key).unwrap();
            contents.remove(&key);
            return;
        }
        3 => {
            let value = rng.bytes(9_000);
            db.put_from(&key, &value[..]).unwrap();
            value
        }
        4 => {
            let value = rng.value_of(&LENGTHS);
            if db.commit(Batch::new().check(&key, Expect::Absent).put(&key, value.clone())).is_err() {
                return assert!(contents.contains_key(&key));
            }
            value
        }
        5 => {
            db.add("sum", 3).unwrap();
            contents.insert("sum".into(), db.get("sum").unwrap().unwrap().value);
            return;
        }
        _ => {
            let value = rng.value_of(&LENGTHS);
            db.put(&key, value.clone()).unwrap();
            value
        }
    };
    contents.insert(key, value);
}

pub fn open_node(environment: &Environment) -> Arc<Store> {
    let identity = StoreIdentity { cluster_id: [7; 16], node_id: 1, incarnation: 3 };
    let options = Options { change_list_bytes: 1 << 20, ..options() };
    Store::open(environment, Path::new(DIR), options, Some(identity)).unwrap()
}

pub fn write_node(store: &Store, rng: &mut TestRng, contents: &mut Contents) {
    let log = store.log();
    let mut at = log
        .state()
        .last
        .map_or(Position { term: 1, index: 1 }, |last| Position { index: last.index + 1, ..last });
    let append = |at, key: &Bytes, value: Option<&Bytes>| {
        let op = value.map_or(Op::Delete { key: key.clone() }, |value| {
            let value = OpValue::Full(StoredValue::new(key, value.clone(), &Compression::default()));
            Op::Put { key: key.clone(), value }
        });
        log.append(vec![Entry { at, time: 0, payload: Payload::Ops(vec![op]) }], Box::new(|_| {})).unwrap();
        log.wait_durable().unwrap();
    };
    if rng.below(8) == 0 {
        // A new leader replaces this entry.
        append(at, &[&any_key(rng)[..], b" never committed"].concat().into(), Some(&rng.value_of(&LENGTHS)));
        at.term += 1;
        log.save_vote(Vote { term: at.term, node: Some(2), committed: true }, Box::new(|_| {})).unwrap();
        log.truncate(at.index, Box::new(|_| {})).unwrap();
    }
    let (key, value) = (any_key(rng), (rng.below(10) >= 3).then(|| rng.value_of(&LENGTHS)));
    append(at, &key, value.as_ref());
    log.set_committed(at.index + 1);
    let (bytes_max, with_values) = (0, false);
    for entry in log.entries(at.index..at.index + 1, bytes_max, with_values).unwrap() {
        store.apply(&entry).unwrap();
    }
    match value {
        Some(value) => contents.insert(key, value),
        None => contents.remove(&key),
    };
}
