//! Scenario: two sites, each with a cluster of the same `--initial-cluster` list. So the nodes of both sites have
//! the same addresses, and both clusters have the same id.
//!
//! Clients at the first site name a node of the second one, by the address of a tunnel. This node tells them the
//! addresses of its list, at which they find the nodes of their own site.
//!
//! Invariant: a write is applied only in the cluster that was named.

use std::collections::BTreeSet;
use std::io;
use std::time::Duration;

use futures::TryStreamExt as _;
use futures::future::{BoxFuture, join_all};
use kv_api::transport::{BoxIo, Dialer};
use kv_client::{Client, Scan};

use crate::cluster::{Cluster, NODES};
use crate::net::{Host, Net, NetDialer};
use crate::rng::Rng;
use crate::settings::address;
use crate::trace::note;
use crate::workload::CLIENT_HOSTS;

/// Number of times that a leader is killed while clients write.
const ROUNDS: u64 = 6;
/// Number of writes of each client in a round.
const WRITES: u64 = 10;
/// Host part of the addresses that lead through the tunnel. The port is that of the node at the other site.
const TUNNEL: &str = "127.0.0.3:";
/// Deadline of a write through the tunnel. A write to a follower always reaches it, because the client cannot follow
/// the follower to the leader.
const DEADLINE: Duration = Duration::from_millis(500);

/// Writes through the tunnel while leaders of both sites are killed. Then reads both clusters.
pub async fn write_through_a_tunnel(seed: u64) {
    let (mut near, mut far) = (Site::start(seed, "near").await, Site::start(seed, "far").await);
    let tunnel = Tunnel { near: near.dialer(CLIENT_HOSTS.start), far: far.dialer(CLIENT_HOSTS.start) };
    let clients = NODES.map(|id| {
        let builder = Client::builder().endpoints([format!("{TUNNEL}{id}")]).seed(seed ^ id);
        builder.deadline(DEADLINE).dialer(tunnel.clone()).build().expect("a client")
    });
    let rng = Rng::new(seed, "sites");
    let mut acknowledged = BTreeSet::new();
    for round in 0..ROUNDS {
        let site = if rng.one_in(2) { &mut near } else { &mut far };
        let leader = site.cluster.leader();
        site.cluster.kill(leader);
        let writes = (0..).zip(&clients).map(async |(user, client)| {
            let mut done = Vec::new();
            for number in 0..WRITES {
                let key = format!("far {round} {user} {number}");
                let put = client.put(key.clone(), "far").await;
                note!("user {user} puts {key} through the tunnel: {put:?}");
                done.extend(put.is_ok().then_some(key));
            }
            done
        });
        acknowledged.extend(join_all(writes).await.concat());
        site.cluster.start_all().await;
    }
    let (near, far) = (near.keys().await, far.keys().await);
    assert_eq!(near, ["near".to_owned()].into(), "writes were applied in another cluster than the named one");
    assert!(!acknowledged.is_empty(), "no write has passed the tunnel");
    assert!(acknowledged.is_subset(&far), "an acknowledged write is lost");
    println!("acknowledged={}", acknowledged.len());
}

/// A network of its own with a cluster.
struct Site {
    net: Net,
    cluster: Cluster,
    /// A client of this site, which uses no tunnel.
    client: Client,
}

impl Site {
    /// Starts the cluster, and writes one key, the name of the site. So the cluster is bootstrapped.
    async fn start(seed: u64, name: &'static str) -> Self {
        let net = Net::new(Rng::new(seed, name));
        let mut cluster = Cluster::new(seed, net.clone());
        cluster.start_all().await;
        let builder = Client::builder().endpoints(NODES.map(address)).seed(seed);
        let dialer = net.start_machine(CLIENT_HOSTS.start + 1);
        let client = builder.deadline(Duration::from_secs(30)).dialer(dialer).build().expect("a client");
        client.put(name, name).await.expect("a write");
        Self { net, cluster, client }
    }

    fn dialer(&self, host: Host) -> NetDialer {
        self.net.start_machine(host)
    }

    async fn keys(&self) -> BTreeSet<String> {
        let items: Vec<_> = self.client.scan(Scan::all()).try_collect().await.expect("a scan");
        items.iter().map(|item| String::from_utf8_lossy(&item.key).into_owned()).collect()
    }
}

/// Dials at the near site. Addresses of the tunnel lead to the far one.
#[derive(Clone)]
struct Tunnel {
    near: NetDialer,
    far: NetDialer,
}

impl Dialer for Tunnel {
    fn dial<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<BoxIo>> {
        Box::pin(async move {
            match address.strip_prefix(TUNNEL) {
                Some(port) => self.far.dial(&format!("127.0.0.1:{port}")).await,
                None => self.near.dial(address).await,
            }
        })
    }
}
