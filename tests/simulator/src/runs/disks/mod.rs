//! Scenario: all complete files move to value disks, which vanish, hang, fail, fill, retire and are lost, on several nodes
//! at once.
//!
//! ```text
//! round: faults of disks -> writes and reads -> a fault of machines, or a transfer -> reads -> repair of disks -> refill
//! ```
//!
//! Rules
//! 1. The answers to clients are linearizable.
//! 2. No write fails, and no read of a value that one node has.
//! 3. No fault of a value disk causes an election, or ends a node.
//! 4. Nothing is written below an empty mount point, or to an empty disk that the operator has not added.
//! 5. After each round, all is refilled. In the end, the nodes have the same contents, and no unused object.

mod archive;
mod faults;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use kv_client::Client;
use kv_lsm::Store;
use kv_tests::wait;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use self::archive::{DiskArchive, KEYS, PART_BYTES, StruckObjects};
use self::faults::{NodeBays, ValueDiskFault};
use crate::cluster::{Cluster, NODES};
use crate::faults::Fault;
use crate::net::{Host, Net};
use crate::rng::Rng;
use crate::settings::{OF_SCENARIO, address};
use crate::trace::note;
use crate::value_disks::DiskOperator;
use crate::workload::{CLIENT_HOSTS, SharedHistory, User};
use crate::{check, operator};

const SETTINGS: [(&str, &str); 10] = [
    ("KVNODE_COLD_DISK_PERCENT", "0"),
    ("KVNODE_COLD_VALUE_BYTES_MIN", "0"),
    ("KVNODE_COLD_DELETION_DELAY_MS", "2000"),
    ("KVNODE_ENGINE_SEGMENT_BYTES_MIN", "64KiB"),
    ("KVNODE_ENGINE_SEGMENT_BYTES_MAX", "128KiB"),
    ("KVNODE_ENGINE_LOG_FLUSH_BYTES", "128KiB"),
    ("KVNODE_ENGINE_GC_AGE_MS", "0"),
    // A cache would hide a lost value.
    ("KVNODE_ENGINE_VALUE_CACHE_BYTES", "0"),
    ("KVNODE_ENGINE_TAIL_CACHE_BYTES", "0"),
    // This is `PART_BYTES`.
    ("KVNODE_LIMITS_VALUE_BYTES_MAX", "40KiB"),
];
const ROUNDS: u64 = 3;
/// Number of the value disks of a node.
const DISKS: usize = 4;
const ARCHIVIST: Host = 20;
/// Maximum time in which a cluster accepts a write after a fault of its machines.
const RECOVERY: Duration = Duration::from_secs(120);

struct DiskRun {
    cluster: Cluster,
    rng: Rng,
    archive: DiskArchive,
    nodes: Vec<NodeBays>,
    struck: StruckObjects,
    /// Numbers of events, by their names.
    events: BTreeMap<String, u64>,
}

/// Runs the scenario, and prints the numbers of its events.
pub async fn strike_value_disks(seed: u64) {
    OF_SCENARIO.get_or_init(|| &SETTINGS);
    let net = Net::new(Rng::new(seed, "net"));
    let rng = Rng::new(seed, "disks");
    let mut cluster = Cluster::new(seed, net.clone());
    cluster.has_objects = false;
    cluster.give_value_disks(DISKS);
    for id in NODES {
        // Some nodes refill while their disk is still away.
        cluster.settings.set(&[id], "cold.refill_after_ms", rng.pick(&[500, 1_800_000]).unwrap_or_default());
        cluster.settings.set(
            &[id],
            "raft.snapshot_bytes_per_second_max",
            rng.pick(&[0, 400_000]).unwrap_or_default(),
        );
    }
    cluster.start_all().await;
    let watching = tokio::spawn(cluster.watch().clone().run(cluster.running().clone()));
    let client =
        Client::builder().seed(seed).endpoints(NODES.map(address)).dialer(net.start_machine(ARCHIVIST));
    let client = client.build().expect("a client");
    let history = SharedHistory::default();
    history.lock().value_bytes_max = Some(PART_BYTES);
    let user = |host| {
        let own =
            Client::builder().seed(seed ^ host).endpoints(NODES.map(address)).dialer(net.start_machine(host));
        let keys = (0..12).map(|number| format!("key{number:02}")).collect();
        Arc::new(User::with_keys(
            seed,
            &own.build().expect("a client"),
            host,
            history.clone(),
            keys,
            Vec::new(),
        ))
    };
    let users: Vec<_> = CLIENT_HOSTS.take(2).map(user).collect();
    let bays = |id| NodeBays {
        id,
        shelf: cluster.shelf(id),
        operator: DiskOperator(client.admin().on(address(id))),
        blank: Vec::new(),
    };
    let nodes = NODES.map(bays).into();
    let archive = DiskArchive::create(client, Rng::new(seed, "archive")).await;
    let mut run =
        DiskRun { cluster, rng, archive, nodes, struck: StruckObjects::default(), events: BTreeMap::new() };
    for _ in 0..ROUNDS {
        let stop = CancellationToken::new();
        let working: Vec<_> =
            users.iter().map(|user| tokio::spawn(user.clone().work(stop.clone()))).collect();
        run.disturb().await;
        stop.cancel();
        run.mend().await;
        join_all(working).await;
    }
    for user in &users {
        user.read_all().await;
    }
    run.check_end().await;
    watching.abort();
    let DiskRun { cluster, mut events, .. } = run;
    let disks = cluster.stop().await;
    events.insert("transfers".into(), disks.values().map(check::installs).sum::<usize>() as u64);
    check::assert_same_contents(disks);
    println!("{}", Vec::from_iter(events.iter().map(|(event, count)| format!("{event}={count}"))).join(" "));
}

impl DiskRun {
    fn count(&mut self, event: &str, times: u64) {
        *self.events.entry(event.into()).or_default() += times;
    }

    fn store(&self, id: Host) -> Arc<Store> {
        self.cluster.running().lock().get(&id).expect("a running node").store.clone()
    }

    /// Returns the term of each running node.
    fn terms(&self) -> Vec<(Host, u64)> {
        self.cluster.running().lock().iter().map(|(id, node)| (*id, node.raft.own_status().term)).collect()
    }

    /// Waits until each node has applied all that one has applied now.
    async fn catch_up(&self) {
        let applied = || NODES.map(|id| self.store(id).applied());
        let newest = applied().into_iter().max().flatten();
        wait().until(async || applied(), |applied| applied.iter().all(|own| *own >= newest)).await;
    }

    async fn disturb(&mut self) {
        self.archive.overwrite(KEYS / 6).await;
        sleep(self.rng.millis(500..2_000)).await;
        self.catch_up().await;
        let terms = self.terms();
        self.strike_disks().await;
        if self.rng.one_in(2) {
            self.read().await;
        }
        self.archive.overwrite(KEYS / 4).await;
        self.read().await;
        assert_eq!(self.terms(), terms, "a fault of a value disk has caused an election, or ended a node");
        if self.strike_machines().await {
            // Only a write shows that a leader has a majority again.
            self.archive.client.with_deadline(RECOVERY).put("alive", "").await.expect("a write");
            self.read().await;
        }
    }

    async fn read(&mut self) {
        let reads = self.archive.read(self.cluster.running(), &self.struck).await;
        self.count("demanded_reads", reads.demanded);
        self.count("excused_reads", reads.excused);
    }

    /// Injects one or two faults into most nodes. One node loses no file for good.
    async fn strike_disks(&mut self) {
        let keeper = self.rng.pick(&NODES).unwrap_or_default();
        let mut injected = Vec::new();
        for node in &mut self.nodes {
            let mut faults = ValueDiskFault::ALL.to_vec();
            faults.retain(|fault| node.id != keeper || !fault.destroys_files());
            // Each fault has two bays of its own.
            let mut bays = node.shelf.by_objects();
            bays.rotate_left(self.rng.range(0..2) as usize);
            let (pairs, _) = bays.as_chunks();
            for pair in pairs.iter().take(self.rng.pick(&[0, 1, 1, 1, 2, 2]).unwrap_or_default()) {
                let fault = self.rng.pick(&faults).expect("a fault");
                node.strike(fault, *pair, &self.rng, &mut self.struck).await;
                injected.push(fault);
                sleep(self.rng.millis(0..100)).await;
            }
        }
        for fault in injected {
            self.count(&format!("{fault:?}"), 1);
        }
    }

    /// Injects and repairs a fault of the machines, while the disks keep theirs. Returns false if it has chosen none.
    async fn strike_machines(&mut self) -> bool {
        let leader = self.rng.one_in(2);
        let fault = match self.rng.range(0..10) {
            0 => Fault::Power { leader },
            1 => Fault::PowerAtWrite { leader },
            2 => Fault::Kill { leader },
            3 => Fault::Blackout,
            4 => Fault::Election,
            5 => Fault::Isolate { leader },
            6 | 7 => {
                self.miss_the_log().await;
                return true;
            }
            _ => return false,
        };
        crate::faults::strike(&mut self.cluster, &self.rng, &[fault]).await;
        self.count("machine_faults", 1);
        true
    }

    /// Keeps a follower down until it needs a transfer.
    async fn miss_the_log(&mut self) {
        let id = kv_tests::next_node(self.cluster.leader());
        let is_silent = false;
        self.cluster.lose_power(id, is_silent);
        self.archive.overwrite(KEYS / 2).await;
        sleep(self.rng.millis(500..1_500)).await;
        self.cluster.start_again(id).await;
    }

    /// Repairs all disks, and waits until nothing is missing.
    async fn mend(&mut self) {
        join_all(self.nodes.iter_mut().map(NodeBays::mend)).await;
        operator::bring_back_nodes(&mut self.cluster, &self.rng).await;
        let mut fetched_bytes = 0;
        for node in &self.nodes {
            fetched_bytes += node.wait_for_refill(&self.store(node.id)).await;
        }
        self.count("rounds_after_a_refill", (fetched_bytes > 0).into());
        note!("all is refilled");
        self.struck = StruckObjects::default();
    }

    async fn check_end(&mut self) {
        self.read().await;
        check::converge(self.cluster.running()).await;
        for node in &self.nodes {
            node.wait_for_deletions(&self.store(node.id)).await;
        }
        for id in NODES {
            let status = self.store(id).cold_status();
            self.count("cold_files", status.files);
            self.count("collected_files", status.counters.collected_files);
            self.count("deleted_objects", status.counters.deleted_objects);
        }
        check::converge(self.cluster.running()).await;
    }
}
