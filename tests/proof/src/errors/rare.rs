//! Call sites that no normal workload reaches: cleanup after a failure, and commands of an operator.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use kv_lsm::{Store, StoreError};
use kv_vfs::fault::{Fault, Rule, Times};
use kv_vfs::{FaultVfs, MemVfs, OpKind, Survival, Vfs};
use parking_lot::Mutex;

use super::sites::{Site, record_run, record_run_on};
use super::{End, Reached, SEED, Tally, faults, run_all, run_with_failures, spread};
use crate::crash::Subject;
use crate::node::Node;
use crate::world::{TestProcess, shared};

fn rule(op: OpKind, nth: u64, times: Times, error: Fault) -> Rule {
    Rule { op, path_contains: String::new(), nth, times, error }
}

/// Returns the call sites that are not in the tally yet.
fn new_sites<'a>(sites: &'a Reached, tally: &Tally) -> Vec<(&'a Site, &'a Vec<u64>)> {
    sites.iter().filter(|(site, _)| !tally.outcomes.contains_key(site)).collect()
}

/// Makes a compaction fail, and then an operation of its cleanup, which deletes the files that the
/// compaction has written.
pub(super) fn second_failures(tally: &mut Tally) {
    // Call site in the cleanup, failure of the compaction, and failure at the call site.
    let mut failures: Vec<(Site, Rule, Rule)> = Vec::new();
    for first in compaction_failures() {
        let vfs = FaultVfs::new(shared(&MemVfs::new()));
        vfs.fail(first.clone());
        let sites_after_first = record_run_on(vfs, |vfs| {
            let ended = Node.run(SEED, vfs, &TestProcess::new(Default::default()));
            assert!(ended.is_err(), "goes on after {first:?}");
        });
        for (site, numbers) in new_sites(&sites_after_first, tally) {
            let faults = faults(site.op).into_iter();
            failures.extend(faults.map(|(fault, times)| {
                (site.clone(), first.clone(), rule(site.op, numbers[0], times, fault))
            }));
        }
    }
    for (site, ..) in &failures {
        tally.outcomes.entry(site.clone()).or_default().reached += 1;
    }
    let tries: Vec<_> = failures.iter().map(|(site, first, second)| (site, first, second)).collect();
    run_all(&tries, tally, |(site, first, second)| {
        let what = format!("node workload, {site} after {first:?}: {second:?}");
        let rules = [Rule::clone(first), Rule::clone(second)];
        (*site, what, catch_unwind(AssertUnwindSafe(|| run_with_failures(Node, &rules))))
    });
}

/// Returns rules that make the first write and the first sync of a compaction fail.
fn compaction_failures() -> Vec<Rule> {
    let process = TestProcess::new(Default::default());
    let vfs = FaultVfs::new(shared(&MemVfs::new()));
    let firsts: Arc<Mutex<BTreeMap<OpKind, u64>>> = Arc::default();
    let (watched, noted) = (process.clone(), firsts.clone());
    vfs.observe(move |op, number| {
        if matches!(op, OpKind::Write | OpKind::Sync) && watched.worker().as_deref() == Some("compactor") {
            noted.lock().entry(op).or_insert(number);
        }
    });
    Node.run(SEED, &(Arc::new(vfs) as Arc<dyn Vfs>), &process).unwrap();
    let firsts = std::mem::take(&mut *firsts.lock());
    assert_eq!(firsts.len(), 2, "no compaction");
    firsts.into_iter().map(|(op, nth)| rule(op, nth, Times::Once, Fault::Eio)).collect()
}

/// Verification and statistics of a running store use some operations that no workload uses. Makes these
/// operations fail: both must report the failure.
pub(super) fn verification(tally: &mut Tally) {
    let (disk, process) = (MemVfs::new(), TestProcess::new(Default::default()));
    Node.run(SEED, &shared(&disk), &process).unwrap();
    let known = process.known().clone();
    let copy = || disk.crash_clone(&Survival::Everything);
    let sites = record_run(&copy(), |vfs| {
        let opened = Node.open(vfs, &TestProcess::new(known.clone())).unwrap();
        assert!(verify(opened.store()).is_empty());
        Node.stop(opened);
    });
    let mut tries = Vec::new();
    for (site, numbers) in new_sites(&sites, tally) {
        for nth in spread(numbers, 2) {
            tries.extend(
                faults(site.op).into_iter().map(|(fault, times)| (site, rule(site.op, nth, times, fault))),
            );
        }
    }
    for (site, numbers) in new_sites(&sites, tally) {
        tally.outcomes.entry(site.clone()).or_default().reached += numbers.len() as u64;
    }
    run_all(&tries, tally, |(site, rule)| {
        let failed = || {
            let vfs = FaultVfs::new(shared(&copy()));
            vfs.fail(rule.clone());
            let opened = Node.open(&(Arc::new(vfs.clone()) as _), &TestProcess::new(known.clone()));
            let opened = opened.map_err(|error| format!("does not open: {error}"))?;
            let errors = verify(opened.store());
            Node.stop(opened);
            match (vfs.failed(), errors.is_empty()) {
                (0, _) => Err("the operation was not reached".into()),
                (_, true) => Err("an operation failed, but no error was reported".into()),
                (_, false) => Ok(End::Told),
            }
        };
        (*site, format!("verification, {site}: {rule:?}"), catch_unwind(AssertUnwindSafe(failed)))
    });
}

/// Verifies all segments and tables, and reads the statistics. Returns the errors.
fn verify(store: &Arc<Store>) -> Vec<StoreError> {
    let segments = store.state().segments;
    let damaged = segments.values().filter_map(|segment| store.verify_segment(segment).err());
    let tables = store.verify_tables().into_iter().filter_map(|(_, verified)| verified.err());
    damaged
        .chain(tables)
        .chain(store.stats().err())
        .chain(store.census().and_then(|census| store.disk_map(&census)).err())
        .collect()
}
