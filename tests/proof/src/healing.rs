//! Crashes and failing file operations while a node repairs damaged tables and segments with the help of a replica.
//! Afterwards, the next process must complete the repair, and have the contents of the replica.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use kv_fixture::rng::TestRng;
use kv_lsm::{ScanRange, Store, StoreError};
use kv_manifest::names;
use kv_tools::offline;
use kv_vfs::fault::Rule;
use kv_vfs::{FaultVfs, MemVfs, OpKind, Survival, Vfs};
use kv_vlog::{Expiry, Op, OpValue, Payload, Position, Vote};
use parking_lot::Mutex;

use crate::coverage::Coverage;
use crate::crash::{Subject, survivals};
use crate::errors::faults;
use crate::node::damage::StoreHealer;
use crate::node::{Contents, Node, contents, entry, explain, stored, with_metadata};
use crate::values::key;
use crate::world::{TestProcess, dir, shared};

const KEYS: u64 = 24;
/// Maximum number of rounds in which a process repairs all damage.
const ROUNDS: usize = 6;

/// A damaged disk, and a replica with the same entries.
struct Damaged {
    disk: MemVfs,
    replica: Arc<Store>,
    expected: Contents,
}

fn apply(store: &Store, op: Op) {
    let index = store.applied().map_or(0, |at| at.index + 1);
    let (log, ops) = (store.log(), with_metadata(vec![op], &TestRng(index)));
    log.append(vec![entry(Position { term: 1, index }, Payload::Ops(ops))], Box::new(|_| {})).unwrap();
    log.set_committed(index + 1);
    let (bytes_max, with_values) = (0, false);
    store.apply(&log.entries(index..index + 1, bytes_max, with_values).unwrap()[0]).unwrap();
}

/// Writes all keys into a deep level, and then a newer table that deletes or overwrites some of them.
fn fill(store: &Store, seed: u64) {
    let mut rng = TestRng(seed);
    let mut put = |number: u64| {
        let value = rng.bytes(if number.is_multiple_of(2) { 6_000 } else { 50 });
        Op::Put { key: key(number), value: OpValue::Full(stored(&key(number), value, Expiry::NEVER)) }
    };
    store.log().save_vote(Vote { term: 1, node: Some(1), committed: true }, Box::new(|_| {})).unwrap();
    (0..KEYS).for_each(|number| apply(store, put(number)));
    store.compact_range(&ScanRange::default()).unwrap();
    (0..8).for_each(|number| {
        apply(store, if number < 3 { Op::Delete { key: key(number) } } else { put(number) })
    });
    store.flush().unwrap();
}

impl Damaged {
    fn new(seed: u64) -> Self {
        let open = |disk: &MemVfs| Node.open(&shared(disk), &TestProcess::new(Default::default())).unwrap();
        let disk = MemVfs::new();
        let (node, replica) = (open(&disk), open(&MemVfs::new()).store().clone());
        fill(node.store(), seed);
        fill(&replica, seed);
        node.store().close().unwrap();
        let (state, mut rng) = (node.store().state(), TestRng(seed));
        drop(node);
        // The first block of each table, and a value of the first segment, which recovery does not read.
        for table in state.tables.keys() {
            disk.corrupt(&dir().join(names::table_name(*table)), rng.below(20), 1).unwrap();
        }
        let first = state.segments.values().next().unwrap();
        for offset in [9_000, 30_000, 50_000] {
            disk.corrupt(&dir().join(names::segment_name(first.file)), offset + rng.below(999), 1).unwrap();
        }
        Self { disk, expected: contents(&replica).unwrap(), replica }
    }

    fn copy(&self) -> MemVfs {
        self.disk.crash_clone(&Survival::Everything)
    }

    /// Opens the disk, repairs it, and closes it.
    fn heal(&self, vfs: &Arc<dyn Vfs>) -> Result<(), StoreError> {
        let opened = Node.open(vfs, &TestProcess::new(Default::default()))?;
        let store = opened.store();
        let healed = self.repair(store).and_then(|()| contents(store));
        let found = healed.inspect_err(|_| store.stop())?;
        assert!(found == self.expected, "{}", explain(&found, &self.expected));
        store.close()
    }

    /// Does what a scrub of a node does.
    fn repair(&self, store: &Arc<Store>) -> Result<(), StoreError> {
        let healer = StoreHealer { store, replica: &self.replica };
        healer.scrub()?;
        for _ in 0..ROUNDS {
            healer.repair_tables(&|| Ok(()))?;
            healer.fetch_values()?;
            if let Some(index) = store.damaged_log_end()? {
                store.purge(Position { term: 1, index })?;
            }
            healer.heal_files()?;
        }
        store.damages().pop().map_or(Ok(()), |damage| Err(StoreError::Damaged(damage)))
    }

    /// Checks that the next process completes the repair, and leaves no damage.
    fn check(&self, disk: &MemVfs) {
        self.heal(&shared(disk)).unwrap();
        let report = offline::check(&shared(disk), dir(), &|_| {}).unwrap();
        assert!(report.problems.is_empty(), "{:?}", report.problems);
    }
}

/// Loses power before each `every`-th file operation of a repair, with each crash model. Returns the number of crashes.
///
/// # Panics
/// If the next process cannot complete the repair, or has wrong contents.
#[must_use]
pub fn crashes(seed: u64, every: u64) -> usize {
    let damaged = Damaged::new(seed);
    let (disk, crashed, coverage) =
        (damaged.copy(), Arc::new(Mutex::new(Vec::new())), Arc::new(Coverage::default()));
    let (noted, reached) = (crashed.clone(), coverage.clone());
    disk.before_each(move |pending| {
        let number = pending.number();
        reached.note_point("repair", None, pending.op());
        if number % every == seed % every {
            for survival in survivals(number) {
                let what =
                    format!("seed {seed}, power lost before {:?} ({number}), {survival:?}", pending.op());
                noted.lock().push((what, pending.crash_clone(&survival)));
            }
        }
    });
    damaged.heal(&shared(&disk)).unwrap();
    disk.unwatch();
    coverage.require(&[
        "Sync table by the caller",
        "Remove table by the caller",
        "Sync segment by the caller",
    ]);
    damaged.check(&disk);
    let crashed = std::mem::take(&mut *crashed.lock());
    for (what, disk) in &crashed {
        assert!(catch_unwind(AssertUnwindSafe(|| damaged.check(disk))).is_ok(), "{what}");
    }
    crashed.len()
}

/// Makes up to `per_kind` file operations of each kind fail during a repair, each in all ways. Returns the number of
/// failures.
///
/// # Panics
/// If the store returns wrong contents, or the next process cannot complete the repair.
#[must_use]
pub fn failures(seed: u64, per_kind: u64) -> usize {
    use OpKind::{Create, Read, Remove, Rename, Sync, SyncDir, Write};
    let damaged = Damaged::new(seed);
    let counted = FaultVfs::new(shared(&damaged.copy()));
    damaged.heal(&(Arc::new(counted.clone()) as _)).unwrap();
    let mut tried = 0;
    for op in [Create, Read, Write, Sync, SyncDir, Rename, Remove] {
        let step = counted.count(op).div_ceil(per_kind).max(1);
        for nth in (1 + seed % step..=counted.count(op)).step_by(step as usize) {
            for (error, times) in faults(op) {
                let rule = Rule { op, path_contains: String::new(), nth, times, error };
                let disk = damaged.copy();
                let vfs = FaultVfs::new(shared(&disk));
                vfs.fail(rule.clone());
                let survives = catch_unwind(AssertUnwindSafe(|| {
                    drop(damaged.heal(&(Arc::new(vfs.clone()) as _)));
                    damaged.check(&disk.crash_clone(&Survival::Synced));
                    damaged.check(&disk.kill_clone());
                }));
                assert!(survives.is_ok() && vfs.failed() > 0, "seed {seed}: {rule:?}");
                tried += 1;
            }
        }
    }
    tried
}
