//! Scenario: the leader is cut off from the other nodes, but still gets reads. While its lease lasts, it
//! answers them without asking the others. As soon as another node could be elected, it must refuse reads,
//! because its answers could be outdated.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kv_client::Client;
use kv_replica::service::Shared;
use tokio::time::{Instant, sleep};

use crate::cluster::{Cluster, NODES};
use crate::net::Net;
use crate::rng::Rng;
use crate::settings::address;
use crate::workload::CLIENT_HOSTS;

const KEY: &str = "key";
/// Time during which the former leader is read after the new one has acknowledged a write.
const READS: Duration = Duration::from_secs(3);

/// Cuts the leader off, writes through the others, and reads from the former leader.
pub async fn cut_off_a_leader(seed: u64) {
    let net = Net::new(Rng::new(seed, "net"));
    let mut cluster = Cluster::new(seed, net.clone());
    cluster.lease_reads = true;
    cluster.start_all().await;
    let client = Client::builder().endpoints(NODES.map(address)).seed(seed).deadline(Duration::from_secs(30));
    // The client may send the second write to the former leader first, which does not answer. The client must
    // then repeat the write through another node.
    let client = client
        .retry_unknown_writes(true)
        .dialer(net.start_machine(CLIENT_HOSTS.start))
        .build()
        .expect("a client");
    client.put(KEY, "first").await.expect("a write");

    let leader = cluster.leader();
    let former = cluster.running().lock().get(&leader).cloned().expect("the leader runs");
    // The client is cut off from the leader, too, so that it writes through the other nodes. `read` calls the
    // former leader directly.
    for host in NODES.into_iter().chain([CLIENT_HOSTS.start]).filter(|host| *host != leader) {
        net.cut(leader, host);
        net.cut(host, leader);
    }
    assert_eq!(
        read(&former).await.as_deref(),
        Some(&b"first"[..]),
        "the leader did not answer although its lease lasted"
    );
    client.put(KEY, "second").await.expect("a write through the other nodes");
    let until = Instant::now() + READS;
    while Instant::now() < until {
        let found = read(&former).await;
        assert!(found.is_none_or(|value| value == "second"), "the former leader returned an outdated value");
        sleep(Duration::from_millis(10)).await;
    }

    net.heal();
    crate::check::converge(cluster.running()).await;
    crate::check::assert_same_contents(cluster.stop().await);
}

/// Reads the key at this node, as a linearizable read does. `None` if the node refuses.
async fn read(node: &Arc<Shared>) -> Option<Bytes> {
    node.raft.read_barrier().await.ok()?;
    let whole_value = None;
    node.store.get(KEY.as_bytes(), whole_value).expect("a value").map(|found| found.value)
}
