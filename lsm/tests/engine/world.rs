//! Simulated disk, clock and workers for a database.
#![expect(clippy::unwrap_used, reason = "test helpers may panic")]

use std::sync::Arc;

use kv_lsm::{Bytes, Db, Entries, Environment, Options};
use kv_vfs::{ManualClock, MemVfs, SteppedExecutor, Survival};

pub const DIR: &str = "/db";

#[derive(Clone)]
pub struct World {
    pub disk: MemVfs,
    pub clock: Arc<ManualClock>,
    pub executor: SteppedExecutor,
}

impl World {
    pub fn new() -> Self {
        Self::on(MemVfs::new())
    }

    pub fn on(disk: MemVfs) -> Self {
        let clock = Arc::new(ManualClock::default());
        Self { disk, executor: SteppedExecutor::new(clock.clone()), clock }
    }

    /// Returns a world whose disk has what a crash would leave now.
    pub fn crashed(&self, survival: &Survival) -> Self {
        Self::on(self.disk.crash_clone(survival))
    }

    pub fn environment(&self) -> Environment {
        let (vfs, executor) = (Arc::new(self.disk.clone()), Arc::new(self.executor.clone()));
        Environment { vfs, clock: self.clock.clone(), executor }
    }

    pub fn open(&self, options: Options) -> Db {
        Db::open_in(&self.environment(), DIR, options).unwrap()
    }
}

pub fn keys(entries: Entries) -> Vec<Bytes> {
    entries.map(|entry| entry.unwrap().0).collect()
}
