//! Power loss while several compactions run. All acknowledged writes survive, and nothing else appears.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kv_fixture::rng::TestRng;
use kv_lsm::{Db, Options, ScanRange, WriteBatch};
use kv_manifest::cross_check;
use kv_tools::offline::check;
use kv_vfs::{MemVfs, OpKind, PendingOperation, Survival, Vfs};
use parking_lot::Mutex;

use super::world::*;

/// Contents that can exist after a crash: all acknowledged writes, with or without the write in progress
/// (`begun`).
#[derive(Clone, Default)]
struct Known {
    acknowledged: Contents,
    begun: Option<Contents>,
}

/// Results of the crashes that were tested.
#[derive(Default)]
struct Tested {
    /// Number of tested crashes.
    crashes: u64,
    /// Number of these that interrupted the writing or removal of a table.
    at_a_table: u64,
    /// Description of the first crash after which the contents were wrong.
    failed: Option<String>,
}

fn options(compactions_max: usize) -> Options {
    Options { compactions_max, memtable_entries_max: 10, separate_bytes_min: 200, ..small() }
}

fn survivals(seed: u64) -> [Survival; 6] {
    [
        Survival::Synced,
        Survival::Everything,
        Survival::Torn { sector: 512, seed },
        Survival::Subset { seed },
        Survival::NamesLost { seed },
        Survival::NamesSubset { seed },
    ]
}

fn write_durably(db: &Db, known: &Mutex<Known>, changes: &[(Bytes, Option<Bytes>)]) {
    let (mut batch, mut next) = (WriteBatch::default(), known.lock().acknowledged.clone());
    for (key, value) in changes {
        match value {
            Some(value) => {
                batch.put(key, value.clone());
                next.insert(key.clone(), value.clone());
            }
            None => {
                batch.delete(key);
                next.remove(key);
            }
        }
    }
    known.lock().begun = Some(next.clone());
    db.write(batch).unwrap();
    *known.lock() = Known { acknowledged: next, begun: None };
}

fn workload(world: &World, options: &Options, known: &Mutex<Known>, seed: u64) -> kv_lsm::CompactionStats {
    let (db, mut rng) = (world.open(options), TestRng(seed));
    let mut snapshot = None;
    for step in 0..260 {
        // One to four changes. A quarter of them are deletes (`None`). Only values of 250 bytes go to segments.
        let changes: Vec<_> = (0..1 + rng.below(4))
            .map(|_| (key(rng.below(120)), (rng.below(4) > 0).then(|| rng.value_of(&[3, 60, 250]))))
            .collect();
        write_durably(&db, known, &changes);
        match step % 70 {
            20 => snapshot = Some(db.snapshot()),
            50 => snapshot = None,
            60 => db.store().compact_range(&ScanRange { from: key(30), to: Some(key(90)) }).unwrap(),
            // Longer than `idle_after`, so the store is flushed and compacted.
            65 => world.advance(Duration::from_secs(70)),
            _ => {}
        }
    }
    drop(snapshot);
    let stats = db.store().compaction_stats();
    db.close().unwrap();
    stats
}

/// Opens the disk that a crash left, and checks its contents, now and after a compaction.
fn check_after_crash(disk: MemVfs, options: &Options, known: &Known) {
    let report = check(&(Arc::new(disk.clone()) as Arc<dyn Vfs>), Path::new("/data"), &|_| {}).unwrap();
    // The directory may still be incomplete if no write was ever applied.
    assert!(report.problems.is_empty() || report.applied.is_none(), "{:?}", report.problems);
    let world = World::on(disk.clone());
    let db = world.open(options);
    let found = contents(&db);
    assert!(
        found == known.acknowledged || Some(&found) == known.begun.as_ref(),
        "{} keys found, {} acknowledged",
        found.len(),
        known.acknowledged.len()
    );
    let crossed = cross_check(&disk, Path::new("/data"), &db.store().state()).unwrap();
    assert!(crossed.orphans.is_empty() && crossed.problems.is_empty(), "{crossed:?}");
    // Longer than `idle_after`, so the store is flushed and compacted.
    world.advance(Duration::from_secs(100));
    assert_eq!(contents(&db), found);
    check_shape(&db);
    db.close().unwrap();
}

/// Returns true if the operation creates, writes or removes a table.
fn is_of_a_table(pending: &PendingOperation<'_>) -> bool {
    matches!(pending.op().kind, OpKind::Create | OpKind::Write | OpKind::Sync | OpKind::Remove)
        && pending.op().path.to_string_lossy().ends_with(".sst")
}

/// Runs the workload, and tests a power loss before every `every`-th disk operation.
fn test_power_losses(compactions_max: usize, seed: u64, every: u64) {
    let (world, options, known) =
        (World::stepped(), options(compactions_max), Arc::<Mutex<Known>>::default());
    let tested = Arc::<Mutex<Tested>>::default();
    // The disk calls a hook before each operation. The hook needs references of its own.
    let (hook_tested, hook_known, hook_options) = (tested.clone(), known.clone(), options.clone());
    world.disk.before_each(move |pending| {
        let n = pending.number();
        let mut tested = hook_tested.lock();
        // The first operations create the directory. Each seed tests other operations.
        if n < 20 || n % every != seed % every || tested.failed.is_some() {
            return;
        }
        tested.crashes += 1;
        tested.at_a_table += u64::from(is_of_a_table(pending));
        // Each tested crash uses the next of the six survivals.
        let survival = &survivals(n)[(n / every % 6) as usize];
        let (left, known) = (pending.crash_clone(survival), hook_known.lock().clone());
        // A panic here would unwind through the engine.
        let result = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
            check_after_crash(left, &hook_options, &known)
        }));
        if result.is_err() {
            tested.failed =
                Some(format!("power lost before operation {n}, {:?}: {survival:?}", pending.op()));
        }
    });
    let stats = workload(&world, &options, &known, seed);
    world.disk.unwatch();
    let tested = tested.lock();
    assert_eq!(tested.failed, None, "{compactions_max} workers, seed {seed}");
    assert!(tested.crashes > 100 && tested.at_a_table > 50, "{} crashes were tested", tested.crashes);
    if compactions_max > 1 {
        assert!(stats.running_max > 1, "{stats:?}");
    }
    check_after_crash(world.disk.crash_clone(&Survival::Synced), &options, &known.lock());
}

#[test]
fn acknowledged_writes_survive_a_power_loss() {
    let every = 7;
    let runs: &[_] = kv_testkit::quick_or_long(&[(1, 1), (4, 4)], &[(1, 1), (2, 2), (3, 3), (4, 4)]);
    for &(compactions_max, seed) in runs {
        test_power_losses(compactions_max, seed, every);
    }
}

/// Tests every operation, before a release.
#[test]
#[ignore = "takes minutes: `.ci/long engine` runs it"]
fn acknowledged_writes_survive_a_power_loss_at_every_operation() {
    let every = 1;
    for (compactions_max, seed) in [(2, 12), (4, 14)] {
        test_power_losses(compactions_max, seed, every);
    }
}
