//! The figures of flushes, compactions and GC jobs.

use std::sync::Arc;
use std::time::Duration;

use kv_lsm::{Db, Environment, Options, ScanRange};
use kv_manifest::history::{JobFigures, JobVolume};
use kv_proof::manifest_history::check_history;
use kv_proof::values::key;
use kv_proof::world::{dir, shared};
use kv_vfs::{FaultVfs, MemVfs, OpKind, SystemClock, ThreadExecutor};

use super::{HOUR, Machine, options};

/// Returns the figures of the jobs with this cause.
fn jobs(machine: &Machine, cause: &str) -> Vec<JobFigures> {
    machine.executor.run_until_idle();
    let changes = machine.changes().into_iter().filter(|found| found.change_set.cause.starts_with(cause));
    changes.map(|found| found.job.unwrap()).collect()
}

/// Catches: figures that differ from the engine's own counts; records that a restart or the packing loses.
#[test]
fn each_job_tells_input_output_and_time() {
    let mut machine = Machine::new();
    // Each sync of a table or segment takes a second.
    let clock = machine.clock.clone();
    machine.disk.before_each(move |pending| {
        let is_data = pending.op().path.extension().is_some_and(|end| end == "sst" || end == "seg");
        clock.advance(Duration::from_secs(u64::from(is_data && pending.op().kind == OpKind::Sync)));
    });
    let mut slow = Options { idle_after: 100 * HOUR, ..options() };
    slow.gc.automatic = false;
    let db = machine.open(slow);
    let mut tables = Vec::new();
    for keys in [(0..60).chain(0..10).collect(), (0..60).step_by(2).collect::<Vec<_>>()] {
        keys.into_iter().for_each(|number| _ = db.put(key(number), machine.rng.bytes(2_000)).unwrap());
        db.flush().unwrap();
        tables.push(db.tables().into_iter().max_by_key(|table| table.id).unwrap().bytes);
    }
    let flushes = jobs(&machine, "flush");
    assert_eq!(flushes.iter().map(|job| job.input.unwrap().versions).collect::<Vec<_>>(), [70, 30]);
    assert_eq!(flushes[0].output, JobVolume { versions: 60, bytes: tables[0] });
    assert!(flushes[0].input.unwrap().bytes > 70 * 5 && flushes[0].freed_bytes == Some(0));

    let live_before = db.store().live_bytes();
    db.compact_range(&ScanRange::default()).unwrap();
    let merge = jobs(&machine, "compact")[0];
    let merged = db.tables()[0].bytes;
    assert_eq!(merge.input, Some(JobVolume { versions: 90, bytes: tables[0] + tables[1] }));
    assert_eq!(merge.output, JobVolume { versions: 60, bytes: merged });
    assert_eq!(merge.freed_bytes, Some(tables[0] + tables[1] - merged));
    assert_eq!(merge.released_value_bytes, Some(live_before - db.store().live_bytes()));

    db.gc_run().unwrap();
    let (collections, counted) = (jobs(&machine, "gc"), db.store().gc_stats());
    let sum = |of: fn(&JobFigures) -> u64| collections.iter().map(of).sum::<u64>();
    assert_eq!(sum(|job| job.input.unwrap().bytes), counted.freed_bytes);
    assert_eq!(sum(|job| job.output.bytes), counted.written_bytes);
    assert_eq!(sum(|job| job.freed_bytes.unwrap()), counted.freed_bytes - counted.written_bytes);
    assert_eq!(sum(|job| job.output.versions), counted.values);
    assert!(counted.values > 0 && sum(|job| job.input.unwrap().versions) > counted.values);
    for job in [flushes[0], merge, collections[0]] {
        assert!((1_000..10_000).contains(&job.duration_ms), "{job:?}");
    }

    drop(db);
    let figures = |machine: &Machine| machine.changes().iter().map(|found| found.job).collect::<Vec<_>>();
    let before = figures(&machine);
    let db = machine.open(options());
    machine.work(&db, 20, HOUR);
    assert!(machine.changes()[before.len()].file.starts_with("HISTORY"));
    assert_eq!(figures(&machine)[..before.len()], before);
}

/// Catches: a sync for the record of each job.
#[test]
fn records_of_jobs_cost_no_sync() {
    let syncs = |manifest_history_age| {
        let mut machine = Machine::new();
        let db =
            machine.open(Options { manifest_history_age, manifest_rewrite_bytes_min: 1 << 20, ..options() });
        machine.work(&db, 20, HOUR);
        assert_eq!(machine.history_files().is_empty(), manifest_history_age.is_none());
        machine.disk.log().iter().filter(|op| matches!(op.kind, OpKind::Sync | OpKind::SyncDir)).count()
    };
    assert_eq!(syncs(Some(100 * HOUR)), syncs(None));
}

/// Catches: packing under the lock of the manifest, or on the thread of a job.
#[test]
fn writes_and_rewrites_go_on_while_the_history_hangs() {
    let disk = MemVfs::new();
    let vfs = FaultVfs::new(shared(&disk));
    let clock = Arc::new(SystemClock::default());
    let environment = Environment { vfs: Arc::new(vfs.clone()), clock, executor: Arc::new(ThreadExecutor) };
    let db = Db::open_in(&environment, dir(), options()).unwrap();
    let blocked = vfs.block_sync("HISTORY");
    let work = || (0..30).for_each(|number| db.put(key(number), "value").and_then(|_| db.flush()).unwrap());
    work();
    blocked.wait_until_blocked();
    work();
    blocked.release();
    drop(db);
    assert!(check_history(&disk));
}
