//! Scenarios with faults during the bootstrap: the log entry that records the data directories of the first
//! members. It precedes the first write, and takes only a few milliseconds, so random faults hardly ever
//! hit it.
//!
//! A member that misses a part of the bootstrap must not make the cluster lose an acknowledged write.
//!
//! [`lose_the_entry_that_adds_a_node`] is about a node that joins later.

use std::sync::Arc;
use std::time::Duration;

use kv_client::Client;
use kv_replica::service::Shared;
use tokio::time::{sleep, timeout};

use crate::check::recorded_directory;
use crate::cluster::{Cluster, MACHINES, NODES};
use crate::net::{Host, Net};
use crate::operator;
use crate::rng::Rng;
use crate::settings::addresses;
use crate::trace::note;
use crate::workload::CLIENT_HOSTS;

/// Time that a step of the engine takes on a disk that is too slow to store the bootstrap, in ms.
const SLOW_MS: u64 = 2_000;
/// Time that the remaining members get to bootstrap another cluster.
const SECOND_BOOTSTRAP: Duration = Duration::from_secs(12);
/// Time in which a client asks a leader without a majority.
const EARLY_READ: Duration = Duration::from_secs(1);
/// Number of writes of `LONG_BYTES` after which the log no longer has its first entries.
const WRITES_UNTIL_PURGE: u64 = 100;
const LONG_BYTES: usize = 30_000;
/// Time in which a disk that is not slow stores the end of the log.
const STORED_AFTER: Duration = Duration::from_millis(100);
/// Number of elections before the bootstrap, each of which ends with a kill.
const TERMS: u64 = 4;

/// Cuts the power of one member, `behind`, after the others have recorded it, but before it has stored the
/// bootstrap. Then empties the leader's disk, if the other recorded members can continue without it.
pub async fn miss_the_bootstrap(seed: u64) {
    let mut scene = Scene::new(seed);
    scene.cluster.start_all().await;
    let leader = scene.leader().await;
    let behind = other_than(&[leader]);
    let down = other_than(&[leader, behind]);
    let client = scene.client.clone();
    let first_write = tokio::spawn(async move { client.put("first", "first").await });
    scene.cluster.set_step_time(behind, SLOW_MS..=SLOW_MS);
    while !scene.cluster.watch().is_recorded(behind) {
        sleep(Duration::from_millis(1)).await;
    }
    scene.lose_power(behind);
    // The member without power may have received this write, so that its outcome is unknown. Two of three nodes run, so
    // another write must succeed.
    if !matches!(first_write.await, Ok(Ok(_))) {
        scene.put("first").await;
    }

    scene.cluster.watch().look_at_all(scene.cluster.running());
    if scene.cluster.watch().can_lose(leader) {
        scene.lose_power(down);
        scene.lose_power(leader);
        scene.cluster.empty_disk(leader);
        scene.cluster.start_again(leader).await;
        scene.cluster.start_again(behind).await;
        let second = timeout(SECOND_BOOTSTRAP, scene.client.put("second", "second")).await;
        assert!(
            !matches!(second, Ok(Ok(_))),
            "two nodes without the first write have bootstrapped another cluster"
        );
    } else {
        note!("the disk of node {leader} is needed");
    }
    scene.end("first").await;
}

/// Bootstraps two clusters from the same member list.
///
/// The first leader bootstraps a cluster, but is cut off before it acknowledges a write. The operator then empties all
/// disks.
pub async fn bootstrap_twice(seed: u64) {
    let mut scene = Scene::new(seed);
    let late = 3;
    scene.cluster.absent = Some(late);
    scene.cluster.start_all().await;
    for _ in 0..TERMS {
        let leader = scene.leader().await;
        scene.cluster.kill(leader);
        scene.cluster.start_all().await;
    }
    let leader = scene.leader().await;
    scene.cluster.absent = None;
    scene.cluster.start_again(late).await;
    let is_committed = true;
    scene.wait_until_recorded(leader, late, is_committed).await;
    for node in NODES {
        scene.net.cut(leader, node);
        scene.net.cut(node, leader);
    }
    // This client meets the first leader only. It must not remember the bootstrap of this leader, because it reads
    // the acknowledged write at the end.
    let early = start_client(seed, &scene.net, CLIENT_HOSTS.start + 1);
    drop(timeout(EARLY_READ, early.get("first")).await);
    for node in NODES {
        scene.cluster.empty_disk(node);
    }
    scene.cluster.watch().begin_again();
    scene.net.heal();
    scene.cluster.start_all().await;
    scene.put("first").await;
    scene.client = early;
    scene.end("first").await;
}

/// Bootstraps a cluster, while the log of the first leader ends with another bootstrap, which only this leader has.
///
/// When the first leader returns, the log of the others no longer begins early enough, so it needs a snapshot.
pub async fn lose_the_first_bootstrap(seed: u64) {
    let mut scene = Scene::new(seed);
    scene.cluster.start_all().await;
    let leader = scene.leader().await;
    let others = NODES.into_iter().filter(|id| *id != leader);
    others.clone().for_each(|id| scene.cluster.set_step_time(id, SLOW_MS..=SLOW_MS));
    let client = scene.client.clone();
    let begun = tokio::spawn(async move { client.put("begun", "begun").await });
    let is_committed = false;
    scene.wait_until_recorded(leader, leader, is_committed).await;
    for node in others.clone() {
        scene.net.cut(leader, node);
    }
    // The leader stores its log before it ends.
    sleep(STORED_AFTER).await;
    begun.abort();
    scene.cluster.kill(leader);
    scene.net.heal();
    others.for_each(|id| scene.cluster.repair_disk(id));
    // The second bootstrap needs an answer of the first leader, whose disk is too slow to store it.
    let successor = scene.leader().await;
    scene.cluster.start_again(leader).await;
    scene.cluster.set_step_time(leader, SLOW_MS..=SLOW_MS);
    scene.wait_until_recorded(successor, leader, is_committed).await;
    scene.lose_power(leader);
    scene.put("first").await;
    for _ in 0..WRITES_UNTIL_PURGE {
        assert!(scene.client.put("second", vec![7; LONG_BYTES]).await.is_ok(), "two of three nodes run");
    }
    scene.cluster.start_again(leader).await;
    scene.end("first").await;
}

/// Adds a node, and loses the log entry of this change: only the leader and the new node have it when both end.
/// The other members elect a leader without it.
pub async fn lose_the_entry_that_adds_a_node(seed: u64) {
    let mut scene = Scene::new(seed);
    scene.cluster.start_all().await;
    scene.put("first").await;
    let leader = scene.leader().await;
    let new = MACHINES.into_iter().find(|id| !NODES.contains(id)).unwrap_or_default();
    for other in NODES.into_iter().filter(|id| *id != leader) {
        scene.net.cut(leader, other);
        scene.net.cut(other, leader);
    }
    scene.cluster.grow().await;
    let is_added = |node: &Arc<Shared>| node.raft.members().iter().any(|member| member.id == new);
    while !scene.cluster.running().lock().get(&new).is_some_and(is_added) {
        sleep(Duration::from_millis(1)).await;
    }
    // The new node stores its log before it ends.
    sleep(STORED_AFTER).await;
    scene.cluster.kill(new);
    scene.cluster.kill(leader);
    scene.net.heal();
    scene.put("second").await;
    scene.end("second").await;
}

struct Scene {
    net: Net,
    cluster: Cluster,
    client: Client,
    rng: Rng,
}

impl Scene {
    fn new(seed: u64) -> Self {
        let net = Net::new(Rng::new(seed, "net"));
        let client = start_client(seed, &net, CLIENT_HOSTS.start);
        let cluster = Cluster::new(seed, net.clone());
        tokio::spawn(cluster.watch().clone().run(cluster.running().clone()));
        Self { cluster, rng: Rng::new(seed, "scene"), net, client }
    }

    async fn leader(&self) -> Host {
        loop {
            if let Some(leader) = self.cluster.leading() {
                return leader;
            }
            sleep(Duration::from_millis(1)).await;
        }
    }

    fn lose_power(&mut self, id: Host) {
        let silent = false;
        self.cluster.lose_power(id, silent);
    }

    /// Waits until the leader's membership names the directory of this member. If `is_committed`, waits until the
    /// leader knows that this membership is committed, too.
    async fn wait_until_recorded(&self, leader: Host, member: Host, is_committed: bool) {
        let node = |id: Host| self.cluster.running().lock().get(&id).cloned();
        let is_recorded = |leader: Arc<Shared>| {
            let (view, committed) = (leader.raft.observed(), leader.raft.own_status().committed);
            recorded_directory(&view, member).is_some()
                && (!is_committed || view.at.is_some_and(|(_, index)| index <= committed))
        };
        while !node(leader).is_some_and(is_recorded) {
            sleep(Duration::from_millis(1)).await;
        }
    }

    async fn put(&self, key: &'static str) {
        self.client.put(key, key).await.expect("a write");
    }

    /// Starts all nodes, and checks that the acknowledged write of this key is there and that all nodes are
    /// equal.
    async fn end(mut self, key: &str) {
        self.cluster.start_all().await;
        operator::bring_back_nodes(&mut self.cluster, &self.rng).await;
        let found = self.client.get(key.to_owned()).await.expect("a read");
        assert!(found.is_some_and(|found| found.bytes == key.as_bytes()), "an acknowledged write is lost");
        crate::check::converge(self.cluster.running()).await;
        crate::check::assert_same_contents(self.cluster.stop().await);
    }
}

fn start_client(seed: u64, net: &Net, host: Host) -> Client {
    let builder = Client::builder().endpoints(NODES.into_iter().flat_map(addresses)).seed(seed ^ host);
    // A leader that was cut off does not answer. The client must then repeat the write through another node.
    let builder = builder.retry_unknown_writes(true);
    builder.deadline(Duration::from_secs(30)).dialer(net.start_machine(host)).build().expect("a client")
}

/// Returns the node with the smallest number that is not one of these.
fn other_than(nodes: &[Host]) -> Host {
    NODES.into_iter().find(|id| !nodes.contains(id)).unwrap_or_default()
}
