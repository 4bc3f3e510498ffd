//! Runs one sequence of operations on a database and on the model.

mod reads;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kv_fixture::rng::TestRng;
use kv_lsm::{
    Db, Durability, Environment, Expect, Expiry, LogTime, Options, ScanRange, Snapshot, StoreError,
    WriteBatch, WriteOutcome,
};
use kv_vfs::{
    Clock, ManualClock, MemVfs, Patience, SteppedExecutor, Survival, SystemClock, ThreadExecutor, Vfs,
};

use crate::model::iterators::{self, Walked};
use crate::model::map::{Contents, Model, State, in_range, is_equal};
use crate::model::options;
use crate::model::watch::Watch;

const STEPS: u64 = 250;
/// Directory of the database. The first open also creates its parent.
const DIR: &str = "/above/data";

/// Runs the sequence of a seed.
pub fn run(seed: u64) {
    kv_lsm::cold::waiting(Patience::Client, || {
        let mut run = Run::new(seed);
        for _ in 0..STEPS {
            run.step();
        }
        run.reopen(End::Close);
        run.check_all();
        run.db().verify().unwrap();
    });
}

/// End of a process, without a power loss.
enum End {
    Close,
    Kill,
}

struct Run {
    rng: TestRng,
    options: Options,
    disk: MemVfs,
    /// Simulated time. It continues through restarts.
    clock: Arc<ManualClock>,
    /// Executor that simulates background work; `None` with real threads.
    stepped: Option<SteppedExecutor>,
    /// Handle of the keys that the model has.
    db: Option<Db>,
    /// Key space of these keys; `None`: they are outside of key spaces.
    key_space: Option<&'static str>,
    model: Model,
    snapshots: Vec<(Snapshot, Contents)>,
    walks: Vec<Walked>,
    checkpoints: u64,
}

impl Run {
    fn new(seed: u64) -> Self {
        let mut run = Self {
            rng: TestRng::new(seed),
            options: options::of(seed).1,
            disk: MemVfs::new(),
            clock: Arc::default(),
            stepped: None,
            db: None,
            key_space: None,
            model: Model::new(State::default()),
            snapshots: Vec::new(),
            walks: Vec::new(),
            checkpoints: 0,
        };
        run.key_space = run.rng.once_in(2).then_some("model");
        run.open();
        run
    }

    fn db(&self) -> &Db {
        self.db.as_ref().unwrap()
    }

    /// Chooses at random whether background work runs on real threads or is simulated on this one.
    fn environment(&mut self) -> Environment {
        let vfs: Arc<dyn Vfs> = Arc::new(self.disk.clone());
        self.stepped = None;
        if self.rng.once_in(3) {
            let clock = Watch { manual: self.clock.clone(), system: SystemClock::default() };
            return Environment { vfs, clock: Arc::new(clock), executor: Arc::new(ThreadExecutor) };
        }
        let executor = SteppedExecutor::new(self.clock.clone());
        self.stepped = Some(executor.clone());
        Environment { vfs, clock: self.clock.clone(), executor: Arc::new(executor) }
    }

    fn open(&mut self) {
        let environment = self.environment();
        self.db = Some(self.open_in(&environment, DIR));
    }

    fn open_in(&self, environment: &Environment, dir: &str) -> Db {
        let mut options = self.options.clone();
        options.cold.home = if dir == DIR { 0 } else { self.checkpoints };
        let db = Db::open_in(environment, dir, options).unwrap();
        self.key_space.map_or_else(|| db.clone(), |name| Db::clone(&db.keyspace(name).unwrap()))
    }

    fn step(&mut self) {
        match self.rng.below(100) {
            0..12 => self.put(),
            12..16 => self.put_in_parts(),
            16..20 => self.change_other_key_space(),
            20..30 => self.delete(),
            30..40 => self.batch(),
            40..46 => self.conditional(),
            46..50 => self.transaction(),
            50..53 => self.get_and_delete(),
            53..56 => self.delete_range(),
            56..66 => self.get(),
            66..70 => self.multi_get(),
            70..74 => self.scan(),
            74..80 => self.walk(),
            80..83 => self.read_past_revision(),
            83..87 => self.snapshot(),
            87..90 => self.db().flush().unwrap(),
            90..94 => self.run_background_work(),
            94 => self.check_stats(),
            95 => self.checkpoint(),
            96 | 97 => self.reopen(End::Close),
            98 => self.reopen(End::Kill),
            _ => self.lose_power(),
        }
    }

    /// Returns the index of the last applied entry, and the log time.
    fn last_applied(&self) -> (u64, LogTime) {
        // A snapshot has both from the same read point. The lower 16 bits of a revision are the number of the
        // operation in its entry.
        let now = self.db().store().snapshot();
        (now.seq() >> 16, now.time())
    }

    fn seconds(&self) -> LogTime {
        (self.clock.unix_ms() / 1000) as LogTime
    }

    /// Advances the model to the last applied entry and the log time of the database.
    fn advance_model(&mut self) {
        let (index, time) = self.last_applied();
        self.model.advance(index, time);
    }

    /// Returns the expected contents. An earlier read can have advanced log time, so this first advances the
    /// model.
    fn now(&mut self) -> Contents {
        self.advance_model();
        self.model.now()
    }

    /// Marks all entries of the model as durable, after an operation that has made them durable.
    fn mark_applied_durable(&mut self) {
        if self.stepped.is_none() {
            // With real threads, an entry with the log time may have been applied since, which is not durable.
            self.model.mark_durable();
            return self.advance_model();
        }
        self.advance_model();
        self.model.mark_durable();
    }

    fn durability(&mut self) -> Durability {
        [Durability::Sync, Durability::Written, Durability::Batched, Durability::Batched]
            [self.rng.below(4) as usize]
    }

    /// Writes a batch, and makes the same change in the model. `change` gets the contents and the revision of
    /// the first operation.
    fn write(&mut self, mut batch: WriteBatch, change: impl FnOnce(&mut Contents, u64)) {
        let durability = self.durability();
        batch.durability(durability);
        let WriteOutcome::Done { revision } = self.db().write(batch).unwrap() else { panic!("refused") };
        self.change_model(revision, change);
        if durability == Durability::Sync {
            self.model.mark_durable();
        }
    }

    /// Applies a successful write to the model. `revision` is the first revision of the write.
    fn change_model(&mut self, revision: u64, change: impl FnOnce(&mut Contents, u64)) {
        let (_, time) = self.last_applied();
        self.model.change(revision >> 16, time, |now| change(now, revision));
    }

    /// Adds a put to a batch. Returns its expiry.
    fn add_put(&mut self, batch: &mut WriteBatch, key: &Bytes, value: &Bytes) -> Expiry {
        if !self.rng.once_in(3) {
            batch.put(key, value.clone());
            return Expiry::NEVER;
        }
        let time = Duration::from_millis(self.rng.below(6_000));
        batch.put_with_ttl(key, value.clone(), time);
        // Log time is never ahead of the clock here, so the time to live counts from the clock.
        Expiry::after(self.seconds(), time)
    }

    /// Writes, clears or drops a key space that the model does not have. No read may notice that.
    fn change_other_key_space(&mut self) {
        let name = format!("other {}", self.rng.below(2));
        let other = self.db().keyspace(&name).unwrap();
        match self.rng.below(6) {
            0 => other.clear().unwrap(),
            1 => assert!(self.db().drop_keyspace(name).unwrap()),
            _ => {
                let mut batch = WriteBatch::new();
                batch.put_in(&other, self.rng.key(), self.rng.value());
                self.write(batch, |_, _| {});
            }
        }
    }

    fn put(&mut self) {
        let (key, value) = (self.rng.key(), self.rng.value());
        let mut batch = WriteBatch::default();
        let expires = self.add_put(&mut batch, &key, &value);
        self.write(batch, |now, revision| drop(now.insert(key, (value, revision, expires))));
    }

    fn put_in_parts(&mut self) {
        let (key, value) = (self.rng.key(), self.rng.value());
        let value = value.slice(..value.len().min(30_000));
        let time = self.rng.once_in(3).then(|| Duration::from_millis(self.rng.below(6_000)));
        let revision = match time {
            None => self.db().put_from(&key, &value[..]).unwrap(),
            Some(time) => self.db().put_from_with_ttl(&key, &value[..], time).unwrap(),
        };
        let expires = time.map_or(Expiry::NEVER, |time| Expiry::after(self.seconds(), time));
        self.change_model(revision, |now, _| drop(now.insert(key, (value, revision, expires))));
        self.model.mark_durable();
    }

    fn delete(&mut self) {
        let key = self.rng.key();
        let mut batch = WriteBatch::default();
        batch.delete(&key);
        self.write(batch, |now, _| drop(now.remove(&key)));
    }

    fn batch(&mut self) {
        let mut batch = WriteBatch::default();
        let mut changes: Vec<(Bytes, Option<(Bytes, Expiry)>)> = Vec::new();
        for _ in 0..1 + self.rng.below(8) {
            let (key, value) = (self.rng.key(), self.rng.value());
            if self.rng.once_in(3) {
                batch.delete(&key);
                changes.push((key, None));
            } else {
                let expires = self.add_put(&mut batch, &key, &value);
                changes.push((key, Some((value, expires))));
            }
        }
        self.write(batch, |now, first| {
            for (revision, (key, value)) in (first..).zip(changes) {
                match value {
                    Some((value, expires)) => drop(now.insert(key, (value, revision, expires))),
                    None => drop(now.remove(&key)),
                }
            }
        });
    }

    /// Does a write with a condition, which may hold or not.
    fn conditional(&mut self) {
        let (key, value) = (self.rng.key(), self.rng.value());
        // The write sets log time to the clock before its condition is checked.
        let (_, log_time) = self.last_applied();
        let seen = self.model.at(log_time.max(self.seconds()));
        let current = seen.get(&key).map(|(_, revision, _)| *revision);
        let kept_expiry = seen.get(&key).map_or(Expiry::NEVER, |(.., expires)| *expires);
        let expect = match (self.rng.below(3), current) {
            (0, _) => Expect::Absent,
            (1, Some(revision)) => Expect::Seq(revision),
            // A revision that the key does not have.
            (_, revision) => Expect::Seq(revision.unwrap_or_default() + 1),
        };
        let holds = match expect {
            Expect::Absent => current.is_none(),
            Expect::Seq(revision) => current == Some(revision),
        };
        let is_delete = self.rng.once_in(3);
        let applied = match is_delete {
            true => self.db().compare_and_delete(&key, expect),
            false => self.db().compare_and_set(&key, expect, value.clone()),
        };
        match applied {
            Ok(revision) if holds => self.change_model(revision, |now, _| {
                now.remove(&key);
                if !is_delete {
                    now.insert(key, (value, revision, kept_expiry));
                }
            }),
            Err(StoreError::Refused { key: named, current: found }) if !holds => {
                assert_eq!((named, found), (key, current))
            }
            other => panic!("{expect:?} of {current:?}: {other:?}"),
        }
        // A refused write has a durable log entry, too. So all entries before it are durable.
        self.mark_applied_durable();
    }

    /// Moves the first value of a range to another key, which keeps its time to live.
    fn transaction(&mut self) {
        let (range, to) = (iterators::range(&mut self.rng), self.rng.key());
        let moved = self.db().transaction(|t| {
            let Some((from, found)) = t.scan(range.clone(), 1)?.pop() else { return Ok(None) };
            t.delete(&from);
            t.put_keep_ttl(&to, found.value)?;
            Ok(Some(from))
        });
        let (index, time) = self.last_applied();
        let seen = self.model.at(time);
        let from = in_range(&seen, &range).next().cloned();
        assert_eq!(moved.unwrap(), from);
        let Some(from) = from else { return };
        let expires = seen.get(&to).filter(|_| to != from).map_or(Expiry::NEVER, |(.., expires)| *expires);
        // The entry has a check for each key, then the changes in the order of their keys.
        let operation = if to == from { 1 } else { 2 + u64::from(from < to) };
        self.model.change(index, time, |now| {
            now.remove(&from);
            now.insert(to, (seen[&from].0.clone(), (index << 16) + operation, expires));
        });
        self.model.mark_durable();
    }

    fn get_and_delete(&mut self) {
        let key = self.rng.key();
        let found = self.db().get_and_delete(&key).unwrap();
        let (index, time) = self.last_applied();
        let expected = self.model.at(time);
        assert!(is_equal(expected.get(&key), found.as_ref()), "{key:?}: {found:?}");
        if found.is_some() {
            self.model.change(index, time, |now| drop(now.remove(&key)));
            self.model.mark_durable();
        }
    }

    fn delete_range(&mut self) {
        let range = iterators::range(&mut self.rng);
        let (_, before) = self.last_applied();
        let is_everything = range == ScanRange::default();
        let deleted = if is_everything { self.db().clear() } else { self.db().delete_range(range.clone()) };
        let (index, time) = self.last_applied();
        let keys_at = |time| in_range(&self.model.at(time), &range).cloned().collect::<Vec<Bytes>>();
        // Keys that expired during the deletion may be counted or not.
        let (keys_before, count_min) = (keys_at(before), keys_at(time).len() as u64);
        assert!((count_min..=keys_before.len() as u64).contains(&deleted.unwrap()));
        self.model.change(index, time, |now| now.retain(|key, _| !keys_before.contains(key)));
        self.model.mark_durable();
    }

    /// Advances time, and runs the background work that is due.
    fn run_background_work(&mut self) {
        let time = Duration::from_millis(if self.rng.once_in(3) { self.rng.below(4_000) } else { 100 });
        match &self.stepped {
            // After 100 ms, the log has written and synced all entries.
            Some(executor) => drop(executor.advance(time.max(Duration::from_millis(100)))),
            None => {
                self.clock.advance(time);
                self.db().store().log().wait_durable().unwrap();
            }
        }
        self.mark_applied_durable();
        if self.stepped.is_some() {
            // A read advances log time if a key has expired.
            let _ = self.db().get(b"key").unwrap();
            let store = self.db().store();
            assert!(!store.expires_until(self.seconds()), "log time has not reached an expiry that is due");
        }
    }

    fn check_stats(&mut self) {
        // After a flush, a part counts once for each pointer to it, until the thread of GC has read the new table.
        let stats = kv_testkit::wait()
            .block_until(|| self.db().stats().unwrap(), |stats| stats.live_bytes <= stats.segment_bytes);
        assert!(stats.caches.open_files <= self.options.open_tables_max as u64);
        assert_eq!(self.db().store().gc_audit().unwrap(), []);
        let verified = self.db().verify().unwrap();
        assert!(verified.segments >= 1);
    }

    fn checkpoint(&mut self) {
        self.checkpoints += 1;
        let dir = format!("/copies/{}", self.checkpoints);
        self.db().checkpoint(Path::new(&dir)).unwrap();
        // A checkpoint makes all earlier writes durable. Later writes must not appear in it.
        let expected = self.now();
        self.model.mark_durable();
        self.put();
        self.db().flush().unwrap();
        self.model.mark_durable();
        // The checkpoint also survives a power loss.
        let disk =
            if self.rng.once_in(2) { self.disk.crash_clone(&Survival::Synced) } else { self.disk.clone() };
        let executor = SteppedExecutor::new(Arc::new(ManualClock::default()));
        let environment = Environment {
            vfs: Arc::new(disk),
            clock: Arc::new(ManualClock::default()),
            executor: Arc::new(executor),
        };
        let copy = self.open_in(&environment, &dir);
        assert_eq!(contents(&copy), expected);
        copy.put(b"only in the copy", "x").unwrap();
        copy.close().unwrap();
        self.check_all();
    }

    fn reopen(&mut self, end: End) {
        self.snapshots.clear();
        let db = self.db.take().unwrap();
        match end {
            End::Close => db.close().unwrap(),
            End::Kill => drop(db),
        }
        // Iterators continue to work after the database is closed.
        if let Some(mut walk) = self.walks.pop() {
            (0..10).for_each(|_| walk.step(&mut self.rng));
        }
        self.walks.clear();
        self.model.mark_durable();
        self.check_read_only();
        self.open();
        self.check_all();
    }

    /// Compares the contents of the closed directory, opened only for reads.
    fn check_read_only(&mut self) {
        let db = Db::open_read_only_in(&self.environment(), DIR, self.options.clone()).unwrap();
        let db = self.key_space.map_or_else(|| db.clone(), |name| Db::clone(&db.keyspace(name).unwrap()));
        let found = contents(&db);
        assert!(found == self.model.at(db.store().log_time()), "{:?}", found.keys());
    }

    fn lose_power(&mut self) {
        let seed = self.rng.below(u64::from(u32::MAX));
        let survival = match self.rng.below(5) {
            0 => Survival::Synced,
            1 => Survival::Everything,
            2 => Survival::Torn { sector: 512, seed },
            3 => Survival::Subset { seed },
            _ => Survival::NamesLost { seed },
        };
        let surviving_disk = self.disk.crash_clone(&survival);
        self.snapshots.clear();
        self.walks.clear();
        self.db = None;
        self.disk = surviving_disk;
        self.open();
        // With real threads, the new process may already have written an entry with the log time. The last
        // surviving index is then unknown.
        let index = self.stepped.is_some().then(|| self.last_applied().0);
        let found = contents(self.db());
        let (last, time) = self.last_applied();
        let is_allowed = self.model.restore(index, (last, time), &found);
        assert!(is_allowed, "{survival:?}: {index:?}, {:?}", found.keys());
        self.model.advance(last, time);
    }

    fn check_all(&mut self) {
        let found = contents(self.db());
        let now = self.now();
        assert!(found == now, "{:?}, {:?}", found.keys(), now.keys());
    }
}

fn contents(db: &Db) -> Contents {
    let all = db.iter(kv_lsm::IterOptions { read_ahead: 4, ..Default::default() });
    let all = all.entries().map(Result::unwrap);
    all.map(|(key, found)| (key, (found.value, found.revision, found.expires))).collect()
}
