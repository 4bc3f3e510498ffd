//! Helpers of the crash tests. They select the disk operations at which the power is lost, run the tests on
//! all processors, check what is left on the disk, and describe failures.

use std::env;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;

use kv_vfs::{MemVfs, Survival};

use super::node::World;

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

/// Calls `check` with disks that a power loss at operation `n` of `disk` can leave, and with `run`, the progress
/// of the script at that time. For every third `n`, the power is lost again while the store restarts. `run_at`
/// returns the progress of a store that was opened with this last index.
pub fn check_after_power_loss<R: Clone>(
    disk: &MemVfs,
    run: &R,
    n: u64,
    run_at: fn(u64) -> R,
    check: fn(&MemVfs, &R),
) {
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
        let left = disk.crash_clone(survival);
        if n.is_multiple_of(3) {
            let restarted = left.crash_clone(&Survival::Everything);
            // One of the first 23 operations of the restart, in turn.
            restarted.stop_after(1 + n % 23);
            // A state that the restarted store has shown to readers must survive.
            let run = match World::stepped(Arc::new(restarted.clone())).open() {
                Ok(node) => run_at(node.store.applied().map_or(0, |at| at.index)),
                Err(_) => run.clone(),
            };
            check(&restarted.crash_clone(&Survival::Torn { sector: 512, seed: n }), &run);
        }
        check(&left, run);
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
