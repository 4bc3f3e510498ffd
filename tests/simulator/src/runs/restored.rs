//! Scenario: all disks are lost, and replaced by copies that were made at different times.
//!
//! The first two nodes that start elect a leader and accept writes. The third one may hold entries at the
//! same indexes that the others never had. The seed decides what happens between the copies, how they are
//! restored, and in which order the nodes start.
//!
//! Invariants
//! 1. Nodes that have applied the same entries hold the same contents. A node that cannot follow the others
//!    stops, and says what to do.
//! 2. Each write that was acknowledged after the restore can be read from then on.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kv_client::Client;
use kv_replica::service::Shared;
use tokio::time::{Instant, sleep};

use crate::check;
use crate::cluster::{Cluster, NODES};
use crate::disk::{Backup, Disk};
use crate::net::{Host, Net};
use crate::operator;
use crate::rng::Rng;
use crate::settings::addresses;
use crate::trace::note;
use crate::workload::CLIENT_HOSTS;

/// Maximum time until all nodes are members with equal contents again.
const RECOVERY: Duration = Duration::from_secs(120);
/// Time between two looks at the nodes.
const PAUSE: Duration = Duration::from_millis(100);
/// Length of a value that fills the log quickly, so that it is flushed and purged.
const LONG_BYTES: usize = 20_000;

/// Copy of a disk.
enum Copy {
    /// The files. A restored file is a new one, by which the node recognises the copy.
    Files(Backup),
    /// The whole volume, as a snapshot of a virtual machine. The node cannot recognise that it was reset.
    Volume(Disk),
}

/// Runs the scenario. Returns true if a node had to stop because it held other data than the cluster.
pub async fn restore_copies(seed: u64) -> bool {
    let net = Net::new(Rng::new(seed, "net"));
    let mut cluster = Cluster::new(seed, net.clone());
    let rng = Rng::new(seed, "restored");
    let client = client(&net, seed);
    cluster.start_all().await;
    put(&client, "first", 3, &rng).await;

    let mut copies = BTreeMap::new();
    let copied = shuffled(&rng);
    for id in copied.clone() {
        live(&mut cluster, &client, &rng, id).await;
        let disk = cluster.disk(id);
        let copy = if rng.one_in(3) { Copy::Volume(disk.snapshot()) } else { Copy::Files(disk.backup()) };
        note!("the disk of node {id} is copied");
        copies.insert(id, copy);
    }
    live(&mut cluster, &client, &rng, 0).await;

    for id in NODES {
        cluster.stop_one(id).await;
    }
    // A copy that no node recognises must be declared as moved. Of the others, one may start without that.
    let undeclared = rng.pick(&NODES).filter(|_| rng.one_in(3));
    for (id, copy) in copies {
        let is_volume = matches!(copy, Copy::Volume(_));
        match copy {
            Copy::Files(files) => cluster.restore(id, &files),
            Copy::Volume(disk) => cluster.reset_volume(id, disk),
        }
        if is_volume || undeclared != Some(id) {
            cluster.declare_moved(id);
        }
    }
    // What the nodes have applied before does not bind the restored cluster.
    cluster.watch().begin_again();

    let mut written = 0;
    // The worst order: the node with the newest copy starts last.
    let order = if rng.one_in(2) { copied } else { shuffled(&rng) };
    for (started, id) in (1..).zip(order) {
        cluster.start_again(id).await;
        // A majority of the nodes runs, but the undeclared copy has no vote yet.
        if started == NODES.len() || started == 2 && undeclared.is_none() {
            written += rng.range(1..20);
            put(&client, "new", written, &rng).await;
        }
        sleep(rng.millis(0..4_000)).await;
    }
    let has_diverged = wait_until_whole(&mut cluster, &client, &rng, written).await;
    check::converge(cluster.running()).await;
    cluster.watch().begin_again();
    check::assert_same_contents(cluster.stop().await);
    has_diverged
}

/// Writes, and changes the leader, before the next copy is made.
async fn live(cluster: &mut Cluster, client: &Client, rng: &Rng, next: Host) {
    for _ in 0..rng.range(1..4) {
        match rng.range(0..4) {
            0 => {
                let leader = cluster.leader();
                cluster.kill(leader);
                cluster.start_again(leader).await;
            }
            // The node misses some entries, and gets a snapshot later.
            1 if next != 0 => {
                cluster.kill(next);
                put(client, "missed", rng.range(1..20), rng).await;
                cluster.start_again(next).await;
            }
            _ => put(client, "old", rng.range(1..20), rng).await,
        }
    }
}

/// Does what the messages of stopped nodes say, until all nodes are recorded voters. Checks meanwhile that
/// the acknowledged writes can be read. Returns true if a node held other data than the cluster.
async fn wait_until_whole(cluster: &mut Cluster, client: &Client, rng: &Rng, written: u64) -> bool {
    let until = Instant::now() + RECOVERY;
    let mut has_diverged = false;
    while !is_whole(cluster) {
        assert!(
            Instant::now() < until,
            "not all nodes are members again; stopped: {:?}",
            cluster.dismissed()
        );
        for (id, why) in cluster.dismissed() {
            has_diverged |= why.contains("holds other data than the cluster");
            if operator::do_what_message_says(cluster, rng, id, &why).await {
                cluster.start_again(id).await;
            }
        }
        let key = format!("new{}", rng.range(0..written));
        let found = client.get(key.clone()).await.expect("a read");
        assert!(found.is_some(), "{key} was acknowledged after the restore, and is lost");
        sleep(PAUSE).await;
    }
    has_diverged
}

/// Returns true if all nodes run without a problem, have applied the same entries, and know the directories of
/// all as those of voters.
fn is_whole(cluster: &Cluster) -> bool {
    let running = cluster.running().lock();
    let own = |id: &Host| running.get(id).map(|node| node.raft.observed().own);
    let last_applied = running.values().map(|node| node.store.applied()).max();
    let is_well = |node: &Arc<Shared>| {
        let view = node.raft.observed();
        // The checksum begins with a write, which must not come while the nodes stop one by one.
        node.raft.problems().is_empty()
            && node.store.log_checksum().is_some()
            && Some(node.store.applied()) == last_applied
            && view.voters.iter().all(|voters| voters.iter().eq(NODES.iter()))
            && NODES.iter().all(|id| own(id).is_some() && check::recorded_directory(&view, *id) == own(id))
    };
    cluster.dismissed().is_empty() && running.len() == NODES.len() && running.values().all(is_well)
}

/// Returns the nodes in random order.
fn shuffled(rng: &Rng) -> Vec<Host> {
    let mut left = NODES.to_vec();
    std::iter::from_fn(|| {
        let next = rng.pick(&left)?;
        left.retain(|id| *id != next);
        Some(next)
    })
    .collect()
}

/// Writes the keys `NAME0` to `NAMEn`, with values of random length.
async fn put(client: &Client, name: &str, keys: u64, rng: &Rng) {
    for number in 0..keys {
        let length = if rng.one_in(2) { LONG_BYTES } else { 10 };
        client.put(format!("{name}{number}"), vec![rng.range(0..255) as u8; length]).await.expect("a write");
    }
}

fn client(net: &Net, seed: u64) -> Client {
    let builder = Client::builder().endpoints(NODES.into_iter().flat_map(addresses)).seed(seed);
    // Each value may be written twice.
    let builder = builder.retry_unknown_writes(true).deadline(Duration::from_secs(60));
    builder.dialer(net.start_machine(CLIENT_HOSTS.start)).build().expect("a client")
}
