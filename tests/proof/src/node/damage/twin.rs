//! Twin of the node: an intact replica with settings of its own. It applies each committed entry before the node does.

use std::sync::Arc;

use kv_fixture::rng::TestRng;
use kv_lsm::cold::waiting;
use kv_lsm::{EntryEffect, ExportRecord, ScanRange, Store, StoreError, StoreIdentity};
use kv_vfs::{MemVfs, Patience};
use kv_vlog::Entry;
use parking_lot::Mutex;

use super::settings::RandomSettings;
use crate::node::IDENTITY;
use crate::node::model::Log;
use crate::world::{TestProcess, dir, shared};

/// Intact replica.
pub struct Twin {
    store: Arc<Store>,
    process: Arc<TestProcess<()>>,
    /// All committed entries, each with its effect.
    applied: Mutex<Vec<(Arc<Entry>, EntryEffect)>>,
    rng: Mutex<TestRng>,
}

impl Twin {
    pub fn new(settings: &RandomSettings, rng: TestRng) -> Self {
        let vfs = shared(&MemVfs::new());
        let process = TestProcess::new(());
        kv_vfs::create_dir(&*vfs, dir()).unwrap();
        let identity = StoreIdentity { node_id: 2, incarnation: 8, ..IDENTITY };
        let store =
            Store::open(&process.environment(&vfs), dir(), settings.options(&process), Some(identity))
                .unwrap();
        Self { store, process, applied: Mutex::default(), rng: Mutex::new(rng) }
    }

    pub fn store(&self) -> &Arc<Store> {
        &self.store
    }

    /// Returns the committed entries.
    pub fn log(&self) -> Log {
        Log { entries: self.applied.lock().iter().map(|(entry, _)| entry.clone()).collect(), vote: None }
    }

    /// Returns the effect of a committed entry.
    pub fn effect(&self, index: u64) -> EntryEffect {
        self.applied.lock()[index as usize].1.clone()
    }

    /// Applies the entries of the log below the index `next`.
    pub fn follow(&self, log: &Log, next: u64) {
        let mut applied = self.applied.lock();
        for entry in log.entries.iter().take(next as usize).skip(applied.len()) {
            applied.push((entry.clone(), self.apply(entry).expect("the twin has no damage")));
        }
    }

    /// Applies an entry. Sometimes also drops old versions, and moves values.
    fn apply(&self, entry: &Entry) -> Result<EntryEffect, StoreError> {
        let log = self.store.log();
        let index = entry.at.index;
        log.append(vec![entry.clone()], Box::new(|_| {}))?;
        log.set_committed(index + 1);
        let (bytes_max, with_values) = (0, false);
        let effect = self.store.apply_as(&log.entries(index..index + 1, bytes_max, with_values)?[0], None)?;
        if self.rng.lock().once_in(16) {
            self.store.compact_range(&ScanRange::default())?;
            self.store.purge(entry.at)?;
            self.process.skip(2 * self.store.options().gc.interval);
        }
        Ok(effect)
    }

    /// Returns the records of a snapshot.
    pub fn records(&self) -> Vec<ExportRecord> {
        waiting(Patience::Background, || self.store.export().page(None, usize::MAX)).unwrap()
    }
}

impl Drop for Twin {
    fn drop(&mut self) {
        self.store.stop();
    }
}
