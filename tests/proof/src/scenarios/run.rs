//! Store on an in-memory disk, and crashes at each of its file operations.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use kv_fixture::rng::TestRng;
use kv_lsm::{Options, Store, StoreError, StoreIdentity};
use kv_vfs::{MemVfs, Survival, Vfs};
use kv_vlog::{Callback, Entry, Op, OpValue, Payload, Position, VlogError};
use parking_lot::Mutex;

use crate::crash::survivals;
use crate::node::{Contents, contents, records_of, stored};
use crate::share::PanicContext;
use crate::world::{TestProcess, dir, shared};

const IDENTITY: StoreIdentity =
    StoreIdentity { cluster_id: *b"a scenario's own", node_id: 1, incarnation: 7 };

/// Length of a value that is longer than a segment ([`crate::world::options`]). Each such value starts a new
/// segment.
pub(super) const MORE_THAN_A_SEGMENT: usize = 70_000;

/// Counter for the finished steps of a scenario. After a crash, it shows how far the scenario had come.
#[derive(Clone, Debug, Default)]
pub(super) struct Steps(Arc<AtomicU64>);

impl Steps {
    /// Counts one more step.
    pub fn done(&self) {
        self.0.fetch_add(1, Ordering::SeqCst);
    }

    pub fn count(&self) -> u64 {
        self.0.load(Ordering::SeqCst)
    }

    /// Returns a callback that counts one more step when a request is acknowledged.
    pub fn callback(&self) -> Callback {
        let steps = self.clone();
        Box::new(move |result| {
            if result.is_ok() {
                steps.done();
            }
        })
    }
}

/// Open store and its disk.
pub(super) struct Run {
    pub disk: MemVfs,
    pub process: Arc<TestProcess<()>>,
    pub store: Arc<Store>,
}

impl Drop for Run {
    fn drop(&mut self) {
        self.store.stop();
    }
}

impl Run {
    /// Opens a store on an empty disk.
    pub fn new() -> Self {
        Self::open(&MemVfs::new()).unwrap()
    }

    pub fn open(disk: &MemVfs) -> Result<Self, StoreError> {
        Self::through(disk, &shared(disk))
    }

    /// Opens the store on a disk after a crash or a kill. Panics if this fails.
    pub fn reopen(disk: &MemVfs) -> Self {
        Self::open(disk).unwrap_or_else(|error| panic!("does not open: {error}"))
    }

    /// Opens the store on a disk through another file system, such as one that injects faults.
    pub fn through(disk: &MemVfs, vfs: &Arc<dyn Vfs>) -> Result<Self, StoreError> {
        let process = TestProcess::new(());
        kv_vfs::create_dir(&**vfs, dir())?;
        // Only the scenario starts flushes: an idle store must not flush on its own.
        let options = Options { idle_after: Duration::from_secs(3600), ..process.options() };
        let store = Store::open(&process.environment(vfs), dir(), options, Some(IDENTITY))?;
        Ok(Self { disk: disk.clone(), process, store })
    }

    /// Returns the index of the next entry.
    pub fn next_index(&self) -> u64 {
        self.store.log().state().last.map_or(0, |at| at.index + 1)
    }

    /// Appends one entry of term 1 to the log.
    pub fn append(&self, payload: Payload, done: Callback) -> Result<(), VlogError> {
        self.append_in_term(1, payload, done)
    }

    pub fn append_in_term(&self, term: u64, payload: Payload, done: Callback) -> Result<(), VlogError> {
        let at = Position { term, index: self.next_index() };
        self.store.log().append(vec![Entry { at, time: 0, payload }], done)
    }

    /// Appends entries of term 1 to the log, and waits until they are durable. Does not commit them.
    pub fn write(&self, payloads: impl IntoIterator<Item = Payload>) {
        self.write_in_term(1, payloads);
    }

    pub fn write_in_term(&self, term: u64, payloads: impl IntoIterator<Item = Payload>) {
        for payload in payloads {
            self.append_in_term(term, payload, Box::new(|_| {})).unwrap();
        }
        self.store.log().wait_durable().unwrap();
    }

    /// Commits and applies all entries, and makes the commit index durable.
    pub fn commit_all(&self) {
        self.commit_below(self.next_index());
    }

    /// Like [`Self::commit_all`], but only for entries below the index `next`.
    pub fn commit_below(&self, next: u64) {
        self.store.log().set_committed(next);
        let applied = self.store.applied().map_or(0, |at| at.index + 1);
        // `entries` returns at least one entry, however small `bytes_max` is. `apply` needs no large values, only
        // the pointers to them.
        let (bytes_max, with_values) = (0, false);
        for index in applied..next {
            for entry in self.store.log().entries(index..index + 1, bytes_max, with_values).unwrap() {
                self.store.apply(&entry).unwrap();
            }
        }
        // The log writes the commit index when it has been idle for some time.
        self.process.advance(Duration::from_secs(1));
    }

    /// Reads all entries above the purge floor, and returns their terms.
    pub fn terms(&self) -> Vec<u64> {
        let log = self.store.log();
        let floor = log.state().purged.map_or(0, |at| at.index + 1);
        // `entries` returns at least one entry, as above.
        let (bytes_max, with_values) = (0, true);
        let term = |index: u64| match &log.entries(index..index + 1, bytes_max, with_values).unwrap()[..] {
            [entry] => entry.at.term,
            other => panic!("{} entries at {index}", other.len()),
        };
        (floor..self.next_index()).map(term).collect()
    }

    /// Returns all keys and values.
    pub fn contents(&self) -> Contents {
        contents(&self.store).unwrap()
    }

    /// Replaces the data by the snapshot of a peer. `last`: last entry that the snapshot includes.
    pub fn install(&self, contents: &Contents, last: Position, membership: Option<(Position, Bytes)>) {
        let mut received = self.store.begin_import().unwrap();
        records_of(contents).into_iter().try_for_each(|record| received.add(record)).unwrap();
        let log_time = 0;
        let is_installed = self.store.install(received, last, log_time, membership).unwrap();
        assert!(is_installed, "the store has already applied {last:?} or a later entry");
    }
}

/// Returns the payload of a put, with a value of this length.
pub(super) fn put(name: &str, length: usize) -> Payload {
    let seed = length as u64;
    let (key, value) = (Bytes::copy_from_slice(name.as_bytes()), TestRng(seed).bytes(length));
    let value = OpValue::Full(stored(&key, value, kv_vlog::Expiry::NEVER));
    Payload::Ops(vec![Op::Put { key, value }])
}

/// Runs `act`. Before each of its file operations, copies the disk as a crash would leave it: one copy for a
/// power loss in each crash model, and one for a kill. After the last operation, adds one copy for a power
/// loss. Then calls `check` with each copy, and the number of steps that were finished before the crash.
pub(super) fn at_every_crash(run: Run, act: impl FnOnce(&Run, &Steps), check: impl Fn(&MemVfs, u64)) {
    let (steps, crashes) = (Steps::default(), Arc::new(Mutex::new(Vec::new())));
    let (hook_crashes, hook_steps) = (crashes.clone(), steps.clone());
    run.disk.before_each(move |pending| {
        let mut crashes = hook_crashes.lock();
        let mut keep = |how: &str, disk| {
            crashes.push((format!("before {:?}, {how}", pending.op()), hook_steps.count(), disk));
        };
        let seed = pending.number();
        for survival in survivals(seed) {
            keep(&format!("power lost: {survival:?}"), pending.crash_clone(&survival));
        }
        keep("killed", pending.kill_clone());
    });
    act(&run, &steps);
    run.disk.unwatch();
    let mut crashes = std::mem::take(&mut *crashes.lock());
    // Each operation adds nine copies, so this requires more than one operation.
    assert!(crashes.len() > 9, "the scenario has hardly changed the disk");
    let last = run.disk.crash_clone(&Survival::Synced);
    crashes.push(("after the last operation".into(), steps.count(), last));
    drop(run);
    for (what, steps, disk) in crashes {
        let _doing = PanicContext(what);
        check(&disk, steps);
    }
}
