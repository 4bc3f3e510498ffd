//! The round that measures the disk, ends what idle clients keep, and renews the statistics.

use std::sync::Arc;
use std::time::Duration;

use kv_api::admin::Problem;
use kv_api::stats::Stats;
use kv_lsm::Store;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::shared::Shared;
use super::{disks, reports};
use crate::disk::Keeps;
use crate::raft::{RaftNode, problem_of};
use crate::tasks::OwnThread;

const LOG: &str = "kvnode::service::housekeeping";

/// Time between two rounds.
const INTERVAL: Duration = Duration::from_millis(250);
/// Time between two attempts to start the thread.
const START_INTERVAL: Duration = Duration::from_secs(10);
/// Number of rounds between two updates of the statistics.
const STATS_ROUNDS: u64 = 20;
/// Number of rounds between two reports of the lines that the audit log has left out.
const AUDIT_ROUNDS: u64 = 40;

/// Results of the rounds.
#[derive(Debug)]
pub(super) struct Housekeeping {
    /// Cached statistics of the store.
    stats: Mutex<Option<Stats>>,
    /// End of the last round.
    last_round: Mutex<Instant>,
}

impl Housekeeping {
    pub(super) fn new() -> Self {
        Self { stats: Mutex::default(), last_round: Mutex::new(Instant::now()) }
    }

    pub(super) async fn run(&self, shared: &Arc<Shared>) {
        let mut interval = tokio::time::interval(INTERVAL);
        let thread = loop {
            match OwnThread::start("housekeeping") {
                Ok(thread) => break thread,
                Err(error) => {
                    tracing::warn!(target: LOG, %error, "housekeeping has not started; trying again")
                }
            }
            tokio::time::sleep(START_INTERVAL).await;
        };
        for round in 0..u64::MAX {
            interval.tick().await;
            if round.is_multiple_of(AUDIT_ROUNDS) {
                shared.access.audit_log().report();
            }
            // On its own thread, because a disk that hangs must not block the async runtime. Not in the pool
            // for blocking work: reads from a slow disk can fill the pool. The round would then be late, as
            // if the disk hung.
            let shared = shared.clone();
            let updated = thread.run(move || {
                shared.disk.measure(&shared.store);
                shared.raft.set_problems("disk", shared.disk.problems(shared.raft.id()));
                disks::report_problems(&shared);
                release_disk_space(&shared);
                if round.is_multiple_of(STATS_ROUNDS) {
                    shared.housekeeping.check_store(&shared);
                }
            });
            match updated.await {
                Ok(()) => *self.last_round.lock() = Instant::now(),
                Err(error) => tracing::warn!(target: LOG, %error, "housekeeping failed; trying again"),
            }
        }
    }

    pub(super) fn silence(&self) -> Duration {
        self.last_round.lock().elapsed()
    }

    pub(super) fn stats(&self) -> Option<Stats> {
        self.stats.lock().clone()
    }

    /// Reports damage that the store has found, and updates the cached statistics.
    fn check_store(&self, Shared { raft, store, cold, .. }: &Shared) {
        report_damage(raft, store);
        cold.update(raft, store);
        match store.stats() {
            Ok(stats) => *self.stats.lock() = Some(reports::stats(raft.id(), &stats)),
            Err(error) => {
                tracing::warn!(target: LOG, %error, "cannot collect storage statistics; /metrics keeps the \
                 previous values")
            }
        }
    }
}

/// Ends what the node keeps for clients that do not return. If the disk runs low, also gives up what it keeps for
/// others.
fn release_disk_space(Shared { store, disk, scans, downloads, backups, .. }: &Shared) {
    let (now, written) = (std::time::Instant::now(), store.write_stats().user_bytes);
    scans.expire(now);
    downloads.expire(now);
    backups.expire(now);
    if disk.gives_up(Keeps::Backups) {
        backups.give_way(store);
    }
    if disk.gives_up(Keeps::Scans) {
        scans.give_way(disk, written);
        downloads.give_way();
    }
    store.keep_past_revisions(!disk.gives_up(Keeps::PastRevisions));
}

/// Reports the damage that the store knows, and logs its end.
pub(super) fn report_damage(raft: &RaftNode, store: &Store) {
    const KIND: &str = "damaged";
    let id = raft.id();
    let tables = store.damaged_tables();
    let in_tables =
        tables.first().map(|(_, why)| (format!("in {} of its tables", tables.len()), why.to_string()));
    let in_values = store.damaged_values().map(|why| ("in its segments".to_owned(), why.to_string()));
    let message = |what: &str| {
        let what = raft.repairer().describe_damage(what);
        format!("node {id} serves all that it can read, but has damage {what}")
    };
    let problem = |(place, why): (String, String)| {
        problem_of(id, KIND, message(&format!("{place}: {why}"))).vouched_as(&message(&place))
    };
    let problems: Vec<Problem> = in_tables.into_iter().chain(in_values).map(problem).collect();
    if problems.is_empty() && raft.problems().iter().any(|known| known.kind == KIND) {
        tracing::info!(target: LOG, "node {id} has repaired all damage that it has found");
    }
    raft.set_problems("storage", problems);
}
