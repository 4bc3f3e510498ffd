//! The history of the manifest: what it tells, its limits, and its independence of the store.

mod damage;
mod jobs;
mod limits;
mod past;

use std::sync::Arc;
use std::time::Duration;

use kv_fixture::rng::TestRng;
use kv_lsm::{Db, Environment, Options, StoreError};
use kv_manifest::history::{HistoryChangeSet, HistoryItem, HistoryReader, HistoryStart};
use kv_manifest::names;
use kv_proof::values::key;
use kv_proof::world::{dir, shared};
use kv_vfs::{DirEntry, ManualClock, MemVfs, SteppedExecutor, Vfs as _};

const HOUR: Duration = Duration::from_secs(3_600);

/// Returns options with which a rewrite comes after 16 change-sets.
fn options() -> Options {
    Options { segment_bytes: 64 << 10..=64 << 10, manifest_rewrite_bytes_min: 64 << 10, ..Options::default() }
}

/// A disk, and a clock that outlasts the processes on it.
struct Machine {
    disk: MemVfs,
    clock: Arc<ManualClock>,
    executor: SteppedExecutor,
    rng: TestRng,
}

impl Machine {
    fn new() -> Self {
        Self::with(MemVfs::new(), Arc::default())
    }

    fn with(disk: MemVfs, clock: Arc<ManualClock>) -> Self {
        let rng = TestRng(kv_vfs::Clock::unix_ms(&*clock));
        Self { disk, executor: SteppedExecutor::new(clock.clone()), clock, rng }
    }

    /// Returns this machine with another disk.
    fn on(&self, disk: MemVfs) -> Self {
        Self::with(disk, self.clock.clone())
    }

    fn environment(&self) -> Environment {
        Environment {
            vfs: shared(&self.disk),
            clock: self.clock.clone(),
            executor: Arc::new(self.executor.clone()),
        }
    }

    fn open(&self, options: Options) -> Db {
        Db::open_in(&self.environment(), dir(), options).unwrap()
    }

    /// Overwrites a key, flushes, and lets the workers finish.
    fn flush(&mut self, db: &Db) -> Result<(), StoreError> {
        db.put(key(self.rng.below(40)), self.rng.bytes(2_000))?;
        db.flush()?;
        self.executor.run_timers();
        Ok(())
    }

    /// Flushes so many times, with a pause before each.
    fn work(&mut self, db: &Db, flushes: u64, pause: Duration) {
        for _ in 0..flushes {
            self.clock.advance(pause);
            self.flush(db).unwrap();
        }
    }

    fn reader(&self, start: HistoryStart) -> HistoryReader {
        HistoryReader::of_directory(shared(&self.disk), dir(), start).unwrap()
    }

    /// Returns the change-sets without the snapshots.
    fn changes(&self) -> Vec<HistoryChangeSet> {
        changes(self.reader(HistoryStart::Oldest))
    }

    fn history_files(&self) -> Vec<DirEntry> {
        self.disk.list(dir()).unwrap().into_iter().filter(|file| names::is_history(&file.name)).collect()
    }

    fn history_bytes(&self) -> u64 {
        self.history_files().iter().map(|file| file.len).sum()
    }
}

fn changes(items: impl IntoIterator<Item = HistoryItem>) -> Vec<HistoryChangeSet> {
    let change = |item| match item {
        HistoryItem::ChangeSet(found) if !found.is_snapshot => Some(found),
        _ => None,
    };
    items.into_iter().filter_map(change).collect()
}

fn numbers(changes: &[HistoryChangeSet]) -> Vec<u64> {
    changes.iter().map(|found| found.change_set.number).collect()
}
