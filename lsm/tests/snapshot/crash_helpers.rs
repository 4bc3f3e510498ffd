//! Runs a script with power losses, or a job with I/O errors, and checks what is left on the disk.

use std::env;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;

use kv_lsm::StoreError;
use kv_vfs::fault::{Fault, Rule, Times};
use kv_vfs::{MemVfs, OpKind, Survival, Vfs};

use super::node::*;

/// Writes entries of [`small_change`], and runs the jobs that a test is about.
pub trait CrashScript: Sync {
    /// Runs the script on an open, empty store.
    fn run(&self, world: &World, node: Node, run: &mut Run) -> Result<(), StoreError>;

    /// Writes the next entry, and returns its index.
    fn write(&self, node: &Node) -> Result<u64, StoreError> {
        Ok(node.write(&[small_change(node.last() + 1)])?.index)
    }

    /// Checks more than the contents of a store whose last entry has this index.
    fn check(&self, _node: &Node, _index: u64) {}

    /// Does more than a write with a store that has restarted after a power loss.
    fn continue_after_crash(&self, _world: &World, _node: &Node) {}
}

/// Progress of a run of a script.
#[derive(Clone, Default)]
pub struct Run {
    /// True if the store was ever opened. After a crash, it must then open again.
    opened: bool,
    /// Index of the last acknowledged entry.
    acknowledged: u64,
    /// Index of the last entry whose write or install has begun.
    begun: u64,
    disk: MemVfs,
    /// Numbers of the disk operations at each of which the power is lost.
    always_tested: Vec<u64>,
}

impl Run {
    /// Returns the progress of a store that was opened with this last index.
    fn at(index: u64) -> Self {
        Self { opened: true, acknowledged: index, begun: index, ..Self::default() }
    }

    pub fn write_entries_to(
        &mut self,
        script: &impl CrashScript,
        node: &Node,
        to: u64,
    ) -> Result<(), StoreError> {
        while node.last() < to {
            self.begin(node.last() + 1);
            self.acknowledge(script.write(node)?);
        }
        Ok(())
    }

    /// Notes that a crash may leave the entries up to this index.
    pub fn begin(&mut self, index: u64) {
        self.begun = self.begun.max(index);
    }

    /// Notes that a crash must leave the entries up to this index.
    pub fn acknowledge(&mut self, index: u64) {
        self.acknowledged = self.acknowledged.max(index);
    }

    /// Runs a job, and notes that the power must be lost at each of its disk operations.
    pub fn test_each_operation<T>(&mut self, job: impl FnOnce() -> T) -> T {
        let from = self.disk.operations();
        let result = job();
        self.always_tested.extend(from..=self.disk.operations() + 1);
        result
    }
}

/// Tests a power loss at every `stride`-th disk operation of a script, and at each one that the script asks for.
pub fn test_power_losses(script: &impl CrashScript, stride: u64) {
    let never = u64::MAX;
    let whole = run_until(script, never);
    let last = whole.disk.operations();
    for_each(&operations_to_test(last, stride, whole.always_tested), |n| {
        let _doing = PanicContext(format!("power lost at operation {n} of {last}"));
        check_after_power_loss(script, &run_until(script, n), n);
    });
}

/// Runs the script on an empty disk that loses power at the `n`-th disk operation.
fn run_until(script: &impl CrashScript, n: u64) -> Run {
    let mut run = Run::default();
    run.disk.stop_after(n);
    let world = World::stepped(Arc::new(run.disk.clone()));
    let ended = world.open().and_then(|node| {
        run.opened = true;
        script.run(&world, node, &mut run)
    });
    assert!(ended.is_ok() || run.disk.is_off(), "failed without a power loss: {:?}", ended.err());
    run
}

/// Checks that the opened store has all acknowledged entries, and at most those whose write has begun.
/// Returns its last index.
fn assert_allowed(script: &impl CrashScript, node: &Node, run: &Run, vfs: &dyn Vfs) -> u64 {
    let index = node.store.applied().map_or(0, |at| at.index);
    assert!((run.acknowledged..=run.begun).contains(&index), "the last entry is {index}");
    assert!(node.contents() == small_contents_after(index), "wrong contents for the last entry {index}");
    assert_eq!(node.last(), index);
    script.check(node, index);
    assert_no_orphans(vfs, &node.store);
    index
}

/// Checks the disk that a crash has left, opens the store, and checks that it works.
fn check(script: &impl CrashScript, disk: &MemVfs, run: &Run) {
    let vfs: Arc<dyn Vfs> = Arc::new(disk.clone());
    if run.opened {
        assert_intact(&vfs);
    }
    let world = World::stepped(vfs.clone());
    let node = match world.open() {
        Ok(node) => node,
        Err(_) if !run.opened => return,
        Err(error) => panic!("does not open: {error}"),
    };
    let index = assert_allowed(script, &node, run, &*vfs);
    script.write(&node).unwrap();
    script.continue_after_crash(&world, &node);
    node.store.close().unwrap();
    drop(node);
    assert_intact(&vfs);
    let node = World::stepped(vfs.clone()).open().unwrap();
    assert_allowed(script, &node, &Run::at(index + 1), &*vfs);
}

/// Lets the first, the second and each further operation of each kind fail once. `attempt` runs a job with such a rule, checks
/// the result, and returns true if a later operation of this kind must be tried. Returns the number of these answers.
pub fn for_each_io_error(mut attempt: impl FnMut(Rule) -> bool) -> u64 {
    let mut reached = 0;
    for op in [OpKind::Create, OpKind::Write, OpKind::Sync, OpKind::SyncDir, OpKind::Open, OpKind::Read] {
        for nth in 1.. {
            let error = if op == OpKind::Create { Fault::Enospc } else { Fault::Eio };
            let rule = Rule { op, path_contains: String::new(), nth, times: Times::Once, error };
            let _doing = PanicContext(format!("{rule:?}"));
            if !attempt(rule) {
                break;
            }
            reached += 1;
        }
    }
    reached
}

/// Returns the disk as a kill leaves it, and as a power loss can.
pub fn killed_and_torn(disk: &MemVfs, seed: u64) -> [MemVfs; 2] {
    [Survival::Everything, Survival::Torn { sector: 512, seed }].map(|survival| disk.crash_clone(&survival))
}

/// Returns the numbers of the disk operations to test: every `stride`-th one up to `last`, and all of
/// `always`. `KV_CRASH_ALL=1` selects all up to `last`, `KV_CRASH_AT=<number>` only this one.
pub fn operations_to_test(last: u64, stride: u64, always: Vec<u64>) -> Vec<u64> {
    if let Some(at) = env::var("KV_CRASH_AT").ok().and_then(|at| at.parse().ok()) {
        return vec![at];
    }
    let stride = if env::var("KV_CRASH_ALL").is_ok_and(|all| all == "1") { 1 } else { stride };
    let mut numbers: Vec<u64> = (1..=last).step_by(stride as usize).collect();
    numbers.extend(always);
    numbers.sort_unstable();
    numbers.dedup();
    numbers
}

/// Calls `f` with each number, on as many threads as there are processors.
pub fn for_each(numbers: &[u64], f: impl Fn(u64) + Sync) {
    let next = AtomicU64::new(0);
    let work = || {
        while let Some(number) = numbers.get(next.fetch_add(1, Ordering::Relaxed) as usize) {
            f(*number);
        }
    };
    thread::scope(|scope| {
        let threads = thread::available_parallelism().map_or(1, usize::from);
        (0..threads).for_each(|_| drop(scope.spawn(work)));
    });
}

/// Checks disks that a power loss at operation `n` can leave. For every third `n`, the power is lost again while the store
/// restarts.
fn check_after_power_loss(script: &impl CrashScript, run: &Run, n: u64) {
    let survivals = [
        Survival::Synced,
        Survival::Subset { seed: n },
        Survival::NamesLost { seed: n },
        Survival::Torn { sector: 4096, seed: n },
        Survival::Everything,
    ];
    // Tests `Synced`, which loses most, and one of the others in turn.
    for survival in [&survivals[0], &survivals[1 + n as usize % 4]] {
        let _doing = PanicContext(format!("{survival:?}"));
        let left = run.disk.crash_clone(survival);
        if n.is_multiple_of(3) {
            let restarted = left.crash_clone(&Survival::Everything);
            // One of the first 23 operations of the restart, in turn.
            restarted.stop_after(1 + n % 23);
            // A state that the restarted store has shown to readers must survive.
            let run = match World::stepped(Arc::new(restarted.clone())).open() {
                Ok(node) => Run::at(node.store.applied().map_or(0, |at| at.index)),
                Err(_) => run.clone(),
            };
            check(script, &restarted.crash_clone(&Survival::Torn { sector: 512, seed: n }), &run);
        }
        check(script, &left, run);
    }
}

/// Prints the current step if the test panics while this value exists. The panic can come from the database,
/// which does not know the step.
pub struct PanicContext(pub String);

impl Drop for PanicContext {
    fn drop(&mut self) {
        if thread::panicking() {
            eprintln!("while: {}", self.0);
        }
    }
}
