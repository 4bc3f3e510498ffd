//! The workers for cold files. Each has its own thread, so that a slow disk or request delays only its own job.
//!
//! ```text
//! planner     queues the next files that move; never waits for the tier
//! movers      each takes a file from the queue
//! collector   copies the live values of cold files to the data directory, from where they move again
//! deleter     lists the tier, and deletes the objects that nothing needs
//! ```
//!
//! Invariants
//! 1. A worker counts as busy before it looks for a command. So a command that finds none busy runs alone.
//! 2. An idle step takes constant time. A pass over all files is followed by a pause that grows with their number.

mod collector;
mod data_space;
mod mover;
mod planner;
mod queue;
pub(super) mod state;
mod task_worker;

use std::sync::Arc;

use kv_vfs::Executor;

use self::collector::ColdCollector;
use self::mover::Mover;
use self::planner::MovePlanner;
use self::task_worker::TaskWorker;
use super::tier::Task;
use super::tiers::tier_of;
use crate::store::StoreInner;

/// Starts the workers, if the store has a tier.
pub(crate) fn start(store: &Arc<StoreInner>, executor: &dyn Executor) {
    if !store.cold.is_on() {
        return;
    }
    let tier = tier_of(store);
    let spawn = |name: &str, task: Box<dyn Task>| {
        executor.spawn(name, Box::new(TaskWorker::new(store.clone(), task)))
    };
    let mut tasks =
        Vec::from_iter((0..tier.movers()).map(|_| spawn("cold-mover", Box::new(Mover::new(tier.clone())))));
    tasks.push(spawn("cold-deleter", tier.deleter()));
    tasks.push(spawn("cold-collector", Box::new(ColdCollector::new(tier.collection_policy()))));
    store.cold.workers.attach_tasks(tasks);
    let planner = executor.spawn("cold", Box::new(MovePlanner::new(store.clone(), tier)));
    store.cold.workers.attach_planner(planner.clone());
    if let Some(disks) = &store.cold.files.disks {
        disks.wake_on_change(planner);
    }
}
