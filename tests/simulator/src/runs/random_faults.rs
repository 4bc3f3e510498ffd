//! Scenario: clients read and write under rounds of random faults. Their answers must be linearizable.

use std::sync::Arc;

use tokio_util::sync::CancellationToken;

use crate::cluster::{Cluster, NODES};
use crate::net::Net;
use crate::rng::Rng;
use crate::trace::note;
use crate::workload::{ALL_EXPIRED_AFTER, CLIENT_HOSTS, SharedHistory, User};
use crate::{check, clocks, faults, operator};

/// Number of rounds of faults in a run.
const ROUNDS: u64 = 6;

pub async fn run(seed: u64) {
    let net = Net::new(Rng::new(seed, "net"));
    let mut cluster = Cluster::new(seed, net.clone());
    let (rng, clock_rng) = (Rng::new(seed, "faults"), Rng::new(seed, "clocks"));
    let alone = rng.one_in(4);
    match rng.pick(&NODES) {
        Some(id) if alone => cluster.begin_alone(id),
        // This node starts only after the first faults. The others wait for it.
        Some(id) if rng.one_in(4) => cluster.absent = Some(id),
        _ => {}
    }
    let watching = tokio::spawn(cluster.watch().clone().run(cluster.running().clone()));
    let history = SharedHistory::default();
    let users = CLIENT_HOSTS.map(|host| Arc::new(User::new(seed, &net, host, history.clone())));
    let users: Vec<_> = users.collect();
    for (number, round) in (0..).zip(faults::plan(&rng, ROUNDS, alone)) {
        let stop = CancellationToken::new();
        let working: Vec<_> =
            users.iter().map(|user| tokio::spawn(user.clone().work(stop.clone()))).collect();
        if number == 0 {
            faults::start_one_by_one(&mut cluster, &rng).await;
        } else {
            clocks::disturb(&mut cluster, &clock_rng).await;
        }
        faults::strike(&mut cluster, &rng, &round).await;
        stop.cancel();
        futures::future::join_all(working).await;
        cluster.absent = None;
        cluster.start_all().await;
        if let Some(user) = users.first() {
            // Writes may stay impossible only if a disk was lost while the cluster was bootstrapped. At that time,
            // no write is acknowledged yet.
            while !user.write_until_acknowledged().await {
                assert_eq!(history.lock().acknowledged, 0, "all nodes run, but nothing can be written");
                operator::begin_again(&mut cluster, &rng).await;
            }
            operator::bring_back_nodes(&mut cluster, &rng).await;
            user.read_all().await;
            let mapped = users.last().unwrap_or(user);
            assert!(mapped.write_until_acknowledged().await, "a client behind port mappings finds no leader");
        }
    }
    // Wait until all values with a time to live have expired. Otherwise the nodes that stop last could reach
    // a later log time and hold fewer values than the others.
    tokio::time::sleep(ALL_EXPIRED_AFTER).await;
    if let Some(user) = users.first() {
        user.read_all().await;
    }
    check::converge(cluster.running()).await;
    watching.abort();
    note!("everything is read and the same everywhere");
    let (replaced, joined, left) = (cluster.watch().disks_replaced(), cluster.joined(), cluster.removed);
    let cluster_watch = cluster.watch().clone();
    let disks = cluster.stop().await;
    let snapshots: usize = disks.values().map(check::installs).sum();
    check::assert_same_contents(disks);
    let history = history.lock();
    let checksums = cluster_watch.checksums_compared();
    let (acknowledged, unknown, reads) = (history.acknowledged, history.unknown, history.reads);
    println!(
        "acknowledged={acknowledged} unknown={unknown} reads={reads} snapshots={snapshots} \
         disks_replaced={replaced} joined={joined} left={left} checksums={checksums}"
    );
}
