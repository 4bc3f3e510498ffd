//! Lets time pass in the cluster, with the faults of each day, and watches its nodes.

use std::sync::Arc;
use std::time::Duration;

use kv_replica::service::Shared;
use tokio::time::{Instant, sleep};

use super::scale::{DAY, DISK_BYTES, HOUR};
use crate::cluster::{Cluster, NODES};
use crate::net::Host;
use crate::operator;
use crate::rng::Rng;
use crate::trace::note;

/// Time between two looks at the nodes.
const TICK: Duration = Duration::from_secs(1);
/// Number of entries that a node may lag behind, and still count as caught up.
const LAG_MAX: u64 = 2;

pub struct DailyOperation {
    pub cluster: Cluster,
    /// True if there is an election or a short power cut about once a day.
    pub has_faults: bool,
    rng: Rng,
    free_bytes_min: u64,
}

impl DailyOperation {
    pub fn new(cluster: Cluster, rng: Rng) -> Self {
        Self { cluster, has_faults: true, rng, free_bytes_min: DISK_BYTES }
    }

    /// Returns the least free space that a disk has had.
    pub fn free_bytes_min(&self) -> u64 {
        self.free_bytes_min
    }

    fn node(&self, id: Host) -> Option<Arc<Shared>> {
        self.cluster.running().lock().get(&id).cloned()
    }

    pub async fn pass(&mut self, time: Duration) {
        let until = Instant::now() + time;
        while Instant::now() < until {
            self.tick().await;
        }
    }

    /// Waits until a node is a recorded voter, and has the entries of the others. Returns the time that this took.
    pub async fn catch_up(&mut self, id: Host) -> Duration {
        let began = Instant::now();
        while !self.has_caught_up(id) {
            assert!(began.elapsed() < 3 * DAY, "node {id} does not catch up: {:?}", self.problems().await);
            self.tick().await;
        }
        note!("node {id} has caught up");
        began.elapsed()
    }

    /// Restarts one node after the other, with another setting `raft.retained_log_bytes`.
    pub async fn set_retained_log(&mut self, bytes: u64) {
        self.cluster.settings.set(&NODES, "raft.retained_log_bytes", bytes);
        for id in NODES {
            self.cluster.stop_one(id).await;
            self.cluster.start_again(id).await;
            self.catch_up(id).await;
            self.pass(HOUR).await;
        }
    }

    /// Returns the messages of `kvadmin cluster health` on the leader.
    pub async fn problems(&self) -> Vec<String> {
        let leader = self.cluster.leading().and_then(|id| self.node(id));
        let Some(leader) = leader else { return Vec::new() };
        leader.raft.cluster_health().await.problems.into_iter().map(|problem| problem.message).collect()
    }

    fn has_caught_up(&self, id: Host) -> bool {
        let applied = |id| self.node(id).and_then(|node| node.store.applied()).map(|at| at.index);
        let newest = NODES.into_iter().filter_map(applied).max();
        self.cluster.watch().is_whole(&NODES) && applied(id).map(|index| index + LAG_MAX) >= newest
    }

    pub async fn tick(&mut self) {
        sleep(TICK).await;
        self.cluster.watch().look_at_all(self.cluster.running());
        for id in NODES {
            let free_bytes = DISK_BYTES.saturating_sub(self.cluster.disk(id).used_bytes());
            self.free_bytes_min = self.free_bytes_min.min(free_bytes);
        }
        for (id, why) in self.cluster.dismissed() {
            if operator::do_what_message_says(&mut self.cluster, &self.rng, id, &why).await {
                self.cluster.start_again(id).await;
            }
        }
        if self.has_faults && self.rng.one_in(DAY.as_secs() / TICK.as_secs()) {
            self.cut_power().await;
        }
    }

    /// Every second cut hits the leader, and so causes an election.
    async fn cut_power(&mut self) {
        let victim = if self.rng.one_in(2) { self.cluster.leading() } else { self.rng.pick(&NODES) };
        let Some(id) = victim.filter(|id| self.cluster.runs(*id)) else { return };
        self.cluster.lose_power(id, self.rng.one_in(2));
        sleep(self.rng.millis(0..5_000)).await;
        self.cluster.start_again(id).await;
    }
}
