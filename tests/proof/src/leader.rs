//! A store that decides its own entries, as the only voter does.

use std::path::Path;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use kv_lsm::{Options, ScanRange, Store, StoreError, StoreIdentity};
use kv_vfs::{Step, Vfs, Worker};
use kv_vlog::{Entry, Expiry, Op, OpValue, PartList, PartName, PartSource, Payload, Position, UploadId};

use crate::node::{entry, put};
use crate::world::TestProcess;

/// An open store, and its process. It is stopped without a close on drop.
#[derive(Debug)]
pub struct SoleVoter {
    /// The store.
    pub store: Arc<Store>,
    /// Its process.
    pub process: Arc<TestProcess<()>>,
}

impl SoleVoter {
    /// Opens or creates a store in this process. All such stores belong to one cluster.
    ///
    /// # Errors
    /// Those of the store, as in all other methods.
    pub fn open(
        process: Arc<TestProcess<()>>,
        vfs: &Arc<dyn Vfs>,
        dir: &Path,
        options: Options,
    ) -> Result<Self, StoreError> {
        kv_vfs::create_dir(&**vfs, dir)?;
        let identity = StoreIdentity { cluster_id: *b"has a sole voter", node_id: 1, incarnation: 7 };
        let store = Store::open(&process.environment(vfs), dir, options, Some(identity))?;
        for entry in store.take_uncommitted() {
            store.log().set_committed(entry.at.index + 1);
            store.apply(&entry)?;
        }
        Ok(Self { store, process })
    }

    /// Appends and applies an entry with these operations.
    pub fn write(&self, ops: Vec<Op>) -> Result<(), StoreError> {
        let (log, index) = (self.store.log(), self.store.applied().map_or(0, |at| at.index + 1));
        log.append(vec![entry(Position { term: 1, index }, Payload::Ops(ops))], Box::new(|_| {}))?;
        log.wait_durable()?;
        log.set_committed(index + 1);
        let (bytes_max, with_values) = (0, false);
        self.store.apply(&log.entries(index..index + 1, bytes_max, with_values)?[0]).map(drop)
    }

    /// Stores these parts with one entry. Returns the list with which [`join`] makes them a value.
    pub fn upload(&self, upload: UploadId, parts: &[Bytes]) -> Result<PartList, StoreError> {
        let key = |number| Bytes::copy_from_slice(&upload.part_key(number));
        self.write((0..).zip(parts).map(|(number, part)| put(key(number), part.clone())).collect())?;
        let name = |(number, part): (u32, &Bytes)| {
            let seq = self.store.find(&key(number))?.expect("written above").revision;
            Ok::<_, StoreError>(PartName { number, seq, bytes: part.len() as u32 })
        };
        let parts = (0..).zip(parts).map(name).collect::<Result<_, _>>()?;
        Ok(PartList { source: PartSource::Upload, upload, parts })
    }

    /// Drops old versions and the log, so that GC sees all garbage in complete files.
    pub fn settle(&self) -> Result<(), StoreError> {
        self.store.compact_range(&ScanRange::default())?;
        self.purge()
    }

    /// Flushes, and drops the log.
    pub fn purge(&self) -> Result<(), StoreError> {
        self.store.flush()?;
        self.store.flushed().map_or(Ok(()), |at| self.store.purge(at))
    }
}

impl Drop for SoleVoter {
    fn drop(&mut self) {
        self.store.stop();
    }
}

/// Worker that applies committed entries while the caller waits for the store.
#[derive(Debug)]
pub struct LateApplier {
    store: Weak<Store>,
    entries: Vec<Entry>,
    turns: u32,
}

impl LateApplier {
    /// Returns a worker that begins after the others have had so many turns.
    #[must_use]
    pub fn new(store: &Arc<Store>, entries: Vec<Entry>, turns: u32) -> Self {
        Self { store: Arc::downgrade(store), entries, turns }
    }
}

impl Worker for LateApplier {
    fn step(&mut self) -> Step {
        if self.turns > 0 {
            self.turns -= 1;
            return Step::More;
        }
        if let Some(store) = self.store.upgrade() {
            // A failure stops the store, so the caller sees it.
            _ = self.entries.iter().try_for_each(|entry| store.apply(entry).map(drop));
        }
        Step::Done
    }
}

/// Returns a put of the value that has these parts.
#[must_use]
pub fn join(key: Bytes, list: &PartList) -> Op {
    let value = OpValue::Full(list.to_stored(&key, Expiry::NEVER));
    Op::Put { key, value }
}
