//! Fixtures: a database in memory, with simulated background work or real threads.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kv_lsm::{Db, Durability, Environment, Options, ScanRange, Snapshot, WriteBatch};
use kv_vfs::{FaultVfs, ManualClock, MemVfs, SteppedExecutor, SystemClock, ThreadExecutor, Vfs};

pub type Contents = BTreeMap<Bytes, Bytes>;

/// A disk, and the environment of a process on it.
pub struct World {
    pub disk: MemVfs,
    environment: Environment,
    stepped: Option<SteppedExecutor>,
}

impl World {
    /// Returns a simulated environment: background work runs only when the test advances the time, or waits
    /// for a sync.
    pub fn stepped() -> Self {
        Self::on(MemVfs::new())
    }

    /// Returns a simulated environment on an existing disk.
    pub fn on(disk: MemVfs) -> Self {
        let vfs = Arc::new(disk.clone());
        Self::through(disk, vfs)
    }

    /// Returns a simulated environment on a disk whose operations can be made to fail.
    pub fn faulty() -> (Self, FaultVfs) {
        let disk = MemVfs::new();
        let vfs = FaultVfs::new(Arc::new(disk.clone()));
        (Self::through(disk, Arc::new(vfs.clone())), vfs)
    }

    /// Returns a simulated environment that accesses `disk` through `vfs`.
    fn through(disk: MemVfs, vfs: Arc<dyn Vfs>) -> Self {
        let clock = Arc::new(ManualClock::default());
        let executor = SteppedExecutor::new(clock.clone());
        let environment = Environment { vfs, clock, executor: Arc::new(executor.clone()) };
        Self { disk, environment, stepped: Some(executor) }
    }

    pub fn threaded() -> Self {
        let (disk, clock) = (MemVfs::new(), Arc::new(SystemClock::default()));
        let environment =
            Environment { vfs: Arc::new(disk.clone()), clock, executor: Arc::new(ThreadExecutor) };
        Self { disk, environment, stepped: None }
    }

    pub fn open(&self, options: &Options) -> Db {
        Db::open_in(&self.environment, Path::new("/data"), options.clone()).unwrap()
    }

    pub fn environment(&self) -> &Environment {
        &self.environment
    }

    /// Advances simulated time. Has no effect with real threads.
    pub fn advance(&self, time: Duration) {
        if let Some(executor) = &self.stepped {
            executor.advance(time);
        }
    }

    /// Runs the background work that is due now.
    pub fn run_until_idle(&self) {
        self.advance(Duration::ZERO);
    }
}

/// Returns options with limits so small that a few writes create many tables in many levels.
pub fn small() -> Options {
    Options {
        memtable_bytes_max: 4 << 10,
        log_flush_bytes_max: 256 << 10,
        segment_bytes: 64 << 10..=64 << 10,
        tail_cache_bytes: 16 << 10,
        l0_tables_max: 2,
        l0_tables_slow: 6,
        l0_tables_stop: 9,
        table_bytes: 1 << 10,
        base_bytes: 4 << 10,
        level_multiplier: 3,
        block_bytes: 256,
        ..Options::default()
    }
}

pub fn key(number: u64) -> Bytes {
    format!("key{number:05}").into()
}

/// Writes without waiting for a sync.
pub fn write(db: &Db, changes: &[(Bytes, Option<Bytes>)]) {
    let mut batch = WriteBatch::default();
    for (key, value) in changes {
        match value {
            Some(value) => batch.put(key, value.clone()),
            None => batch.delete(key),
        };
    }
    batch.durability(Durability::Batched);
    db.write(batch).unwrap();
}

pub fn contents(db: &Db) -> Contents {
    let item = |item: Result<kv_lsm::ScanItem, _>| {
        let item = item.unwrap();
        let found = db.store().value(&item.key, item.revision, &item.slot, None).unwrap();
        (item.key.clone(), found.value)
    };
    db.scan(ScanRange::default()).unwrap().map(item).collect()
}

/// Returns the contents that a snapshot sees. Checks that its scans and gets agree.
pub fn contents_of(db: &Db, snapshot: &Snapshot) -> Contents {
    let item = |item: Result<kv_lsm::ScanItem, _>| {
        let item = item.unwrap();
        let found = db.store().value(&item.key, item.revision, &item.slot, None).unwrap();
        assert_eq!(snapshot.get(&item.key, None).unwrap().as_ref(), Some(&found));
        (item.key.clone(), found.value)
    };
    snapshot.scan(ScanRange::default()).unwrap().map(item).collect()
}

/// Checks that the tables of level 0 do not overlap in sequence numbers, and that the tables of each deeper
/// level do not overlap in keys.
pub fn check_shape(db: &Db) {
    let mut tables = db.store().tables();
    tables.sort_by(|a, b| (a.level, &a.smallest).cmp(&(b.level, &b.smallest)));
    for pair in tables.windows(2).filter(|pair| pair[0].level == pair[1].level && pair[0].level > 0) {
        assert!(pair[0].largest < pair[1].smallest, "{} and {} overlap", pair[0].id, pair[1].id);
    }
    let mut level0: Vec<_> = tables.iter().filter(|table| table.level == 0).collect();
    level0.sort_by_key(|table| table.seq_min);
    for pair in level0.windows(2) {
        assert!(pair[0].seq_max < pair[1].seq_min, "{} and {} share seqs", pair[0].id, pair[1].id);
    }
}
