//! Failing file operations, at every call site in the engine. No acknowledged write may be lost, and after a
//! failed write or sync no write may be acknowledged.

mod rare;
mod recovery;
mod sites;

use std::collections::BTreeMap;
use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use kv_lsm::StoreError;
use kv_vfs::fault::{Fault, Rule, Times};
use kv_vfs::{FaultVfs, MemVfs, OpKind, Survival, Vfs};
use parking_lot::Mutex;

use crate::cold::ColdWorkload;
use crate::coverage::Coverage;
use crate::crash::Subject;
use crate::embedded::Embedded;
use crate::node::Node;
use crate::share::for_each;
use crate::world::{TestProcess, shared};
pub use sites::Site;

/// Seed of the workloads.
const SEED: u64 = 1;

/// Results of the failures at one call site.
#[derive(Clone, Copy, Debug, Default)]
pub struct Outcome {
    /// Number of times that the workloads reach the call site.
    pub reached: u64,
    /// Number of failures that were tested.
    pub tried: u64,
    /// Number of failures after which the store accepted no more writes.
    pub stopped: u64,
    /// Number of failures that the caller got as an error, while the store continued.
    pub told: u64,
    /// Number of failures without an effect on the workload.
    pub passed: u64,
}

/// Results of a sweep.
#[derive(Debug, Default)]
pub struct Tally {
    /// Results by call site.
    pub outcomes: BTreeMap<Site, Outcome>,
    /// Failures after which the store behaved wrongly, and how.
    pub failures: Vec<String>,
}

/// Returns the faults that an operation of this kind can have.
pub(crate) fn faults(op: OpKind) -> Vec<(Fault, Times)> {
    let mut faults = vec![(Fault::Eio, Times::Once), (Fault::Eio, Times::Forever)];
    if op.mutates() {
        faults.extend([(Fault::Enospc, Times::Once), (Fault::Enospc, Times::Forever)]);
    }
    if op == OpKind::Write {
        let short = [1, 512, 4096, 1 << 20].map(|bytes| (Fault::ShortWrite { bytes }, Times::Once));
        faults.extend(short);
    }
    faults
}

/// Makes `per_site` operations fail at each call site in the engine, spread over the run.
#[must_use]
pub fn sweep(per_site: usize) -> Tally {
    let mut tally = Tally::default();
    sweep_workload(Node, per_site, |_| true, &mut tally);
    sweep_workload(Embedded, per_site, |_| true, &mut tally);
    recovery::sweep(per_site, &mut tally);
    rare::second_failures(&mut tally);
    rare::verification(&mut tally);
    // The quickest sweep leaves out the call sites that the other workloads have tried.
    let is_wanted = |site: &Site| per_site > 1 || site.file.contains("/cold/");
    sweep_workload(ColdWorkload::default(), per_site, is_wanted, &mut tally);
    tally
}

/// Call sites, and the numbers of their operations. Operations of each kind are numbered separately.
type Reached = BTreeMap<Site, Vec<u64>>;

/// Makes operations fail at each wanted call site that the workload of one program reaches.
fn sweep_workload<S: Subject>(
    subject: S,
    per_site: usize,
    is_wanted: impl Fn(&Site) -> bool,
    tally: &mut Tally,
) {
    let reached: Reached = sites::record(subject, SEED);
    let mut tries = Vec::new();
    for (site, numbers) in reached.iter().filter(|(site, _)| is_wanted(site)) {
        tally.outcomes.entry(site.clone()).or_default().reached += numbers.len() as u64;
        for nth in spread(numbers, per_site) {
            tries.extend(faults(site.op).into_iter().map(|(fault, times)| (site, nth, fault, times)));
        }
    }
    run_all(&tries, tally, |(site, nth, fault, times)| {
        let rule =
            Rule { op: site.op, path_contains: String::new(), nth: *nth, times: *times, error: *fault };
        let what =
            format!("{} workload, {site}, number {nth} of {:?}, {fault:?} {times:?}", S::NAME, site.op);
        (site, what, catch_unwind(AssertUnwindSafe(|| run_with_failures(subject, &[rule]))))
    });
}

/// Runs all tries, and adds their results to the tally.
fn run_all<'a, T: Sync>(
    tries: &[T],
    tally: &mut Tally,
    run: impl Fn(&T) -> (&'a Site, String, std::thread::Result<Result<End, String>>) + Sync,
) {
    let results = Mutex::new(Vec::new());
    for_each(tries, |one| {
        let result = run(one);
        results.lock().push(result);
    });
    for (site, what, result) in results.into_inner() {
        let outcome = tally.outcomes.entry(site.clone()).or_default();
        outcome.tried += 1;
        match result.unwrap_or_else(|_| Err("a panic".into())) {
            Ok(End::Stopped) => outcome.stopped += 1,
            Ok(End::Told) => outcome.told += 1,
            Ok(End::Passed) => outcome.passed += 1,
            Err(why) => tally.failures.push(format!("{what}: {why}")),
        }
    }
}

/// Returns up to `count` numbers: the first, the last, and others evenly between them.
fn spread<T: Copy>(numbers: &[T], count: usize) -> Vec<T> {
    let last = numbers.len() - 1;
    let mut indexes: Vec<_> = (0..count).map(|n| n * last / count.saturating_sub(1).max(1)).collect();
    indexes.dedup();
    indexes.into_iter().map(|index| numbers[index]).collect()
}

/// End of a workload in which an operation failed. See the fields of [`Outcome`].
enum End {
    Stopped,
    Told,
    Passed,
}

/// Runs a workload in which these operations fail, one after the other. Then checks the data on the disk,
/// also after a power loss.
fn run_with_failures<S: Subject>(subject: S, rules: &[Rule]) -> Result<End, String> {
    let (disk, process) = (MemVfs::new(), TestProcess::new(S::Known::default()));
    let vfs = FaultVfs::new(shared(&disk));
    // The number of the first failing operation is also the seed for the checks.
    let (op, seed) = (rules[0].op, rules[0].nth);
    rules.iter().for_each(|rule| vfs.fail(rule.clone()));
    let ended = subject.run(SEED, &(Arc::new(vfs.clone()) as Arc<dyn Vfs>), &process);
    if vfs.failed() < rules.len() as u64 {
        return Err("the operation was not reached".into());
    }
    // `Some(false)` means that the store accepted another write after the error.
    let end = match (&ended, process.refused()) {
        (Ok(()), _) if is_sync(op) => return Err("goes on after a failed sync".into()),
        (Ok(()), _) => End::Passed,
        // The disk was full. No data depends on a new table before the manifest names it, so the table
        // can be written later.
        (Err(StoreError::NoRoom { .. }), Some(false)) if !is_sync(op) => End::Told,
        (Err(error), Some(false)) if op.mutates() && !fails_only_a_job(process.stage(), op) => {
            return Err(format!("takes writes after {error}"));
        }
        (Err(_), Some(false)) => End::Told,
        (Err(_), _) => End::Stopped,
    };
    // A failed write that stops the store must be reported as fatal, exactly once.
    if process.fatal() > 1 || (op.mutates() && process.refused() == Some(true) && process.fatal() != 1) {
        return Err(format!("`on_fatal` was called {} times, after {ended:?}", process.fatal()));
    }
    check_disk_after(subject, &disk, &process, seed)?;
    Ok(end)
}

/// Returns true for a sync. If a workload continues after a failed sync, the engine has retried the sync or
/// ignored its error.
fn is_sync(op: OpKind) -> bool {
    matches!(op, OpKind::Sync | OpKind::SyncDir)
}

/// Returns true if only a job fails, while the store continues.
///
/// This applies to writes of new files during an install, a transfer and GC: no data depends
/// on the files before they are synced. It applies to all operations of a checkpoint, and to all but the syncs of a
/// move or a recall.
fn fails_only_a_job(stage: &str, op: OpKind) -> bool {
    stage == "checkpoint"
        || stage == "cold" && !is_sync(op)
        || matches!(stage, "install" | "transfer" | "gc")
            && matches!(op, OpKind::Create | OpKind::Write | OpKind::SetLen)
}

/// Checks the disk after a failure: it must open with all acknowledged data, after a kill and after a power
/// loss.
fn check_disk_after<S: Subject>(
    subject: S,
    disk: &MemVfs,
    process: &TestProcess<S::Known>,
    seed: u64,
) -> Result<(), String> {
    let torn = Survival::Torn { sector: 512, seed };
    for surviving_disk in [disk.crash_clone(&torn), disk.crash_clone(&Survival::Synced), disk.kill_clone()] {
        let process = process.successor();
        let opened = subject
            .open(&shared(&surviving_disk), &process)
            .map_err(|e| format!("does not open then: {e}"))?;
        subject.compare(&opened, &process, &Coverage::default());
        subject.continue_after_crash(opened, &surviving_disk, &process, seed);
    }
    Ok(())
}

impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [reached, tried, stopped, told, passed] = ["reached", "tried", "stopped", "told", "passed"];
        writeln!(f, "{reached:>8} {tried:>6} {stopped:>8} {told:>6} {passed:>6}  call site")?;
        for (site, Outcome { reached, tried, stopped, told, passed }) in &self.outcomes {
            writeln!(f, "{reached:>8} {tried:>6} {stopped:>8} {told:>6} {passed:>6}  {site}")?;
        }
        let tried: u64 = self.outcomes.values().map(|outcome| outcome.tried).sum();
        let (sites, failures) = (self.outcomes.len(), self.failures.len());
        write!(f, "{sites} call sites, {tried} failures tried, {failures} of them with a wrong outcome")
    }
}
