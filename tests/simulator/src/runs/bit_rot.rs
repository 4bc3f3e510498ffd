//! Scenario: the disk of one node after the other flips bits under load. No client may notice, a scrub must repair all
//! files, and a comparison must find equal contents. At the end, a node is rebuilt in place.

use std::sync::Arc;
use std::time::Duration;

use kv_client::{Admin, Client};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::check;
use crate::cluster::{Cluster, NODES};
use crate::net::{Host, Net};
use crate::rng::Rng;
use crate::settings::address;
use crate::trace::note;
use crate::workload::{ALL_EXPIRED_AFTER, CLIENT_HOSTS, SharedHistory, User};

const ROUNDS: u64 = 4;
const OPERATOR: Host = 20;
/// Number of attempts of a call of the operator: the open scan of a client can delay a repair.
const ATTEMPTS: u64 = 10;

/// Runs the scenario. Returns the number of files in which scrubs have found damage.
pub async fn flip_bits(seed: u64) -> u64 {
    let net = Net::new(Rng::new(seed, "net"));
    let mut cluster = Cluster::new(seed, net.clone());
    cluster.start_all().await;
    let watching = tokio::spawn(cluster.watch().clone().run(cluster.running().clone()));
    let (rng, history, stop) = (Rng::new(seed, "bits"), SharedHistory::default(), CancellationToken::new());
    let users: Vec<_> =
        CLIENT_HOSTS.map(|host| Arc::new(User::new(seed, &net, host, history.clone()))).collect();
    let working: Vec<_> = users.iter().map(|user| tokio::spawn(user.clone().work(stop.clone()))).collect();
    let operator =
        Client::builder().seed(seed).endpoints(NODES.map(address)).dialer(net.start_machine(OPERATOR));
    let admin = operator.deadline(Duration::from_secs(600)).build().expect("a client").admin();
    let mut damaged = 0;
    for round in 0..ROUNDS {
        sleep(rng.millis(1_000..4_000)).await;
        let id = rng.pick(&NODES).unwrap_or(1);
        // A node does not start with damage in its manifest, or in the end of its log.
        let restarts = round > 0 && rng.one_in(2);
        let kinds: &[&str] = if restarts { &[".sst"] } else { &[".sst", ".seg", "MANIFEST"] };
        let mut flipped = cluster.disk(id).flip_bits(&rng, kinds);
        while flipped == 0 && round == 0 {
            flipped = cluster.disk(id).flip_bits(&rng, kinds);
        }
        note!("bits are flipped in {flipped} files of node {id}");
        if restarts {
            cluster.kill(id);
            cluster.start_again(id).await;
        }
        // Reads and compactions soon repair or delete a damaged file. In the first round, the scrub comes before them.
        if round > 0 {
            sleep(rng.millis(0..3_000)).await;
        }
        damaged += scrub(&admin.clone().on(address(id))).await;
    }
    let id = rng.pick(&NODES).unwrap_or(1);
    // A repair may have purged entries that a follower needed. It cannot take over before it has its snapshot.
    sleep(Duration::from_secs(5)).await;
    let installs_before = check::installs(&cluster.disk(id).vfs());
    admin.rebuild_node(id).await.expect("a rebuild");
    assert!(check::installs(&cluster.disk(id).vfs()) > installs_before, "node {id} has received no snapshot");
    let compared = admin.compare_contents().await.expect("a comparison");
    assert!(compared.keys > 0 && compared.differing.is_empty(), "{compared:?}");
    stop.cancel();
    futures::future::join_all(working).await;
    sleep(ALL_EXPIRED_AFTER).await;
    users.first().expect("a client").read_all().await;
    check::converge(cluster.running()).await;
    watching.abort();
    check::assert_same_contents(cluster.stop().await);
    damaged
}

/// Scrubs a node until it has no damage. Returns the number of damaged files that the first scrub finds.
pub async fn scrub(node: &Admin) -> u64 {
    let first = node.scrub(true).await.expect("a scrub");
    let mut last = first.clone();
    for _ in 0..ATTEMPTS {
        note!("{last:?}");
        if last.damages.is_empty() {
            return first.damaged;
        }
        last = node.scrub(true).await.expect("a scrub");
    }
    panic!("damage remains: {last:?}");
}
