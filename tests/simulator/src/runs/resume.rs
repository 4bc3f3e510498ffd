//! Scenario: a leader is killed before its own disk has an entry. It must not resume its term after the restart.
//!
//! A leader sends an entry to the followers before its own disk has it. Suppose that the leader is killed in
//! between, and then resumes its term. Then it gives the same term and index to another entry. A follower
//! that has the first entry takes the two for the same, and keeps the first.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kv_client::Client;
use kv_replica::service::Shared;
use kv_vfs::Vfs;
use tokio::time::{Instant, sleep};

use crate::check;
use crate::cluster::{Cluster, NODES};
use crate::net::{Host, Net};
use crate::rng::Rng;
use crate::settings::address;
use crate::workload::CLIENT_HOSTS;

/// Time that a step of the engine takes on the leader's slow disk, in ms. Meanwhile a follower gets and
/// stores an entry.
const SLOW_MS: u64 = 400;

/// Kills a leader after it has sent an entry and before it has written that entry. Then restarts it, waits
/// until all nodes have applied the same entries, and returns the disks.
pub async fn kill_a_leader_before_its_write(seed: u64) -> BTreeMap<Host, Arc<dyn Vfs>> {
    let net = Net::new(Rng::new(seed, "net"));
    let mut cluster = Cluster::new(seed, net.clone());
    cluster.start_all().await;
    let client = client(&net);
    put(&client, "before").await;

    let leader = cluster.leader();
    let [receiver, cut_off] = followers(leader);
    net.cut(leader, cut_off);
    cluster.set_step_time(leader, SLOW_MS..=SLOW_MS);
    // Steps that began before the disk became slow end in this time.
    sleep(Duration::from_millis(10)).await;
    let end_before = durable_next(&cluster, receiver);
    let writing = tokio::spawn({
        let client = client.clone();
        async move { client.put("key", "first").await }
    });
    let until = Instant::now() + Duration::from_millis(SLOW_MS);
    while durable_next(&cluster, receiver) == end_before {
        assert!(Instant::now() < until, "the entry has not reached node {receiver}");
        sleep(Duration::from_millis(1)).await;
    }
    assert_eq!(durable_next(&cluster, leader), end_before, "the leader's disk was not slow enough");
    assert_eq!(
        durable_next(&cluster, cut_off),
        end_before,
        "the entry reached the follower that was cut off"
    );
    cluster.kill(leader);
    writing.abort();

    net.heal();
    cluster.start_all().await;
    put(&client, "second").await;
    check::converge(cluster.running()).await;
    cluster.stop().await
}

fn followers(leader: Host) -> [Host; 2] {
    match leader {
        1 => [2, 3],
        2 => [1, 3],
        _ => [1, 2],
    }
}

/// Returns the index after the last durable entry in the log of a node.
fn durable_next(cluster: &Cluster, id: Host) -> u64 {
    let next = |node: &Arc<Shared>| node.store.log().durable_next();
    cluster.running().lock().get(&id).map_or(0, next)
}

fn client(net: &Net) -> Client {
    let builder = Client::builder().endpoints(NODES.map(address)).seed(0);
    builder
        .deadline(Duration::from_secs(30))
        .dialer(net.start_machine(CLIENT_HOSTS.start))
        .build()
        .expect("a client")
}

async fn put(client: &Client, value: &'static str) {
    client.put("key", value).await.expect("a write");
}
