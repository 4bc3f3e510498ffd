//! A store whose disk gets damaged, and an intact twin that applies the same entries.

use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use kv_fixture::heal::heal_from;
use kv_lsm::cold::waiting;
use kv_lsm::gc::{Eligibility, file_usage};
use kv_lsm::{
    EntryEffect, Options, ScanRange, Seq, Store, StoreError, TableDamage, TableRepair, WriteOutcome,
};
use kv_vfs::{MemVfs, Patience, Survival};
use kv_vlog::{
    Compression, Entry, Expiry, LogTime, Op, OpValue, PartList, PartName, PartSource, StoredValue, UploadId,
    Vote,
};

use crate::snapshot::node::{World, memory, value};

pub const UPLOAD: UploadId = UploadId([7; _]);

pub struct Pair {
    pub disk: MemVfs,
    pub store: Arc<Store>,
    pub twin: Arc<Store>,
    /// Log time of the next entries.
    pub time: LogTime,
}

/// Returns options with short, uncompressed blocks. A version of 64 bytes or more ends its block.
pub fn options() -> Options {
    let mut options = Options {
        block_bytes: 64,
        table_compression_level: None,
        block_cache_bytes: 0,
        value_cache_bytes: 0,
        segment_bytes: 64 << 10..=64 << 10,
        ..Options::default()
    };
    options.gc.automatic = false;
    options
}

/// Returns a value that does not compress.
pub fn noise(number: u64, bytes: usize) -> Bytes {
    value(2 * number + 2, bytes)
}

pub fn put(key: impl AsRef<[u8]>, value: impl Into<Bytes>) -> Op {
    put_until(key, value, Expiry::NEVER)
}

pub fn put_until(key: impl AsRef<[u8]>, value: impl Into<Bytes>, expires: Expiry) -> Op {
    let key = Bytes::copy_from_slice(key.as_ref());
    Op::Put {
        value: OpValue::Full(StoredValue::expiring(&key, value.into(), &Compression::default(), expires)),
        key,
    }
}

pub fn join(key: &'static str, list: &PartList) -> Op {
    Op::Put { key: key.into(), value: OpValue::Full(list.to_stored(key.as_bytes(), Expiry::NEVER)) }
}

/// Returns all keys with their revisions and values.
pub fn contents(store: &Store) -> Vec<(Bytes, Seq, Bytes)> {
    let read =
        |item: kv_lsm::ScanItem| (item.key.clone(), item.revision, store.read(&item, None).unwrap().value);
    waiting(Patience::Client, || {
        store.scan(ScanRange::default()).unwrap().map(Result::unwrap).map(read).collect()
    })
}

fn commit(store: &Store, time: LogTime, ops: Vec<Op>) -> Entry {
    let log = store.log();
    let entry = log.append_next(1, time, ops, None).unwrap();
    log.set_committed(entry.at.index + 1);
    log.make_durable().unwrap();
    Entry::clone(&entry)
}

impl Pair {
    pub fn new(options: Options) -> Self {
        Self::with_twin(options, self::options())
    }

    pub fn with_twin(options: Options, twin_options: Options) -> Self {
        let (disk, world) = memory();
        let store = world.open_with(options).unwrap().store;
        let twin = memory().1.open_with(twin_options).unwrap().store;
        for store in [&store, &twin] {
            store
                .log()
                .save_vote(Vote { term: 1, node: Some(1), committed: true }, Box::new(|_| {}))
                .unwrap();
        }
        Self { disk, store, twin, time: 100 }
    }

    /// Commits an entry in both stores, and applies it in the twin. Returns the entry of the store, and the twin's result.
    pub fn commit(&self, ops: Vec<Op>) -> (Entry, kv_lsm::Evaluation) {
        let of_twin = commit(&self.twin, self.time, ops.clone());
        let EntryEffect::New(known) = self.twin.apply_as(&of_twin, None).unwrap() else { unreachable!() };
        (commit(&self.store, self.time, ops), known)
    }

    /// Applies an entry in both stores as nodes do. Returns its revision; `None` if it is refused.
    pub fn try_write(&self, ops: Vec<Op>) -> Option<Seq> {
        let (entry, known) = self.commit(ops);
        let known = self.store.can_evaluate(&entry).is_err().then_some(known);
        match self.store.apply_as(&entry, known).unwrap().outcome() {
            WriteOutcome::Done { revision } => Some(revision),
            _ => None,
        }
    }

    pub fn write(&self, op: Op) -> Seq {
        self.try_write(vec![op]).unwrap()
    }

    /// Writes three parts.
    pub fn upload(&self) -> PartList {
        let part = |number| {
            let seq = self.write(put(UPLOAD.part_key(number), noise(number.into(), 30_000)));
            PartName { number, seq, bytes: 30_000 }
        };
        PartList { source: PartSource::Upload, upload: UPLOAD, parts: (0..3).map(part).collect() }
    }

    /// Compacts both stores and purges their logs. Returns the complete files of the store.
    pub fn complete_files(&self) -> Vec<u64> {
        self.store.log().end_segment().unwrap();
        self.try_write(Vec::new());
        for store in [&self.store, &self.twin] {
            store.compact_range(&ScanRange::default()).unwrap();
            store.purge(store.flushed().unwrap()).unwrap();
        }
        let files = file_usage(&self.store.state());
        files.iter().filter(|file| file.standing == Eligibility::Complete).map(|file| file.file).collect()
    }

    pub fn files(&self, extension: &str) -> Vec<PathBuf> {
        self.disk
            .files()
            .into_iter()
            .filter(|path| path.extension().is_some_and(|found| found == extension))
            .collect()
    }

    /// Flips a bit in the first occurrence of these bytes, in each file of this kind that has them.
    #[track_caller]
    pub fn flip(&self, extension: &str, bytes: impl AsRef<[u8]>) {
        let bytes = bytes.as_ref();
        let flip = |path: &PathBuf| {
            let at =
                self.disk.read_file(path).unwrap().windows(bytes.len()).position(|found| found == bytes)?;
            self.disk.corrupt(path, at as u64, 1).ok()
        };
        assert!(self.files(extension).iter().filter_map(flip).count() > 0, "no file has {bytes:?}");
        self.store.verify_tables();
    }

    /// Plans the repair of a table, and adds the values that the twin must send.
    pub fn plan(&self, damage: TableDamage) -> Result<TableRepair, StoreError> {
        let list = |range| self.twin.list_versions(&range, usize::MAX).unwrap();
        let lists: Vec<_> = damage.key_ranges().into_iter().map(list).collect();
        let mut repair = self.store.plan_repair(damage, &lists)?;
        for (key, revision) in repair.without_value() {
            repair.add_value(self.twin.export().version(&key, revision)?.unwrap())?;
        }
        Ok(repair)
    }

    /// Repairs the first damaged table.
    pub fn heal_table(&self) -> Result<(), StoreError> {
        self.store.repair_table(self.plan(self.store.lost_versions()?.remove(0))?)
    }

    /// Repairs the damaged segments in a few rounds.
    pub fn heal_values(&self) {
        for _ in 0..3 {
            for lost in self.store.lost_values() {
                if let Some(copy) = self.twin.export().version(&lost.owner, lost.revision).unwrap() {
                    self.store.add_copy(&lost, copy).unwrap();
                }
            }
            heal_from(&self.store, &self.twin).unwrap();
        }
    }

    pub fn table_bytes(&self) -> u64 {
        self.store.state().tables.values().map(|table| table.bytes).sum()
    }

    /// Returns a pair whose store has started on this copy of the disk.
    pub fn restarted_on(&self, disk: MemVfs) -> Self {
        let world = World::stepped(Arc::new(disk.clone()));
        let store = world.open_with(self.store.options().clone()).unwrap().store;
        Self { disk, store, twin: self.twin.clone(), time: self.time }
    }

    /// Checks that the store has no damage and the contents of the twin, now and after a power loss.
    #[track_caller]
    pub fn assert_healed(&self) {
        assert_eq!(self.store.damages(), [""; 0]);
        let expected = contents(&self.twin);
        assert!(contents(&self.store) == expected, "other contents");
        let restarted = self.restarted_on(self.disk.crash_clone(&Survival::Synced));
        assert!(contents(&restarted.store) == expected, "other contents after a power loss");
        restarted.store.flush().unwrap();
        restarted.store.verify().unwrap();
        assert_eq!(restarted.store.gc_audit().unwrap(), []);
    }
}
