//! A cluster as a test sees it.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::sync::Arc;

use kv_api::transport::ClusterSecret;
use kv_client::{Bytes, Client, NodeStatus};
use kv_lsm::gc::{Eligibility, file_usage};
use kv_lsm::{ScanRange, Store};
use kv_proof::shelf::DiskShelf;
use kv_replica::FixedLimits;
use kv_replica::metrics::Metrics;
use kv_replica::service::{Shared, add_node_metrics};
use kv_tests::http::HttpClient;
use kv_tests::s3::S3Client;
use kv_tests::{metric, node_token, wait};
use kv_vfs::MemObjects;
use kvnode::config::Settings;
use tokio::task::JoinSet;

use super::World;
use crate::cluster::Cluster;
use crate::disk::{Backup, Disk};
use crate::faults::{self, Fault};
use crate::net::Host;
use crate::receiver::SimulatedReceiver;
use crate::rng::Rng;
use crate::settings::{NodeSettings, OBJECTS};
use crate::value_disks::{DiskOperator, objects_with};
use crate::{check, operator};

/// Nodes whose clocks are right. While they run, the invariants of Raft and of the data directories are checked.
pub struct SimulatedCluster {
    world: World,
    machines: Cluster,
    /// Chooses the details of faults.
    rng: Rng,
    checking: JoinSet<()>,
}

impl SimulatedCluster {
    pub(super) fn new(world: World, base: Host, count: usize) -> Self {
        let mut machines = Cluster::numbered_after(base, world.seed(), world.net().clone());
        if count == 1 {
            machines.begin_alone(machines.leader());
        }
        assert_eq!(machines.nodes().len(), count, "a new cluster has one or three nodes");
        machines.settings = NodeSettings::of_kvnode();
        machines.limits = FixedLimits::default();
        machines.lease_reads = Settings::default().raft.lease_reads;
        for id in machines.nodes() {
            machines.clock(id).set_right();
        }
        let rng = Rng::new(world.seed() ^ base, "faults");
        let mut checking = JoinSet::new();
        checking.spawn(machines.watch().clone().run(machines.running().clone()));
        Self { world, machines, rng, checking }
    }

    /// Sets a setting of all nodes, by its name in the configuration file.
    #[must_use]
    pub fn setting(mut self, key: &str, value: impl Display) -> Self {
        self.set(&self.ids(), key, value);
        self
    }

    /// Removes a setting from all nodes.
    #[must_use]
    pub fn without_setting(mut self, key: &str) -> Self {
        self.machines.settings.unset(key);
        self
    }

    /// Changes a setting of some nodes, from their next start on.
    pub fn set(&mut self, nodes: &[Host], key: &str, value: impl Display) {
        self.machines.settings.set(nodes, key, value);
    }

    /// Gives a node these cluster secrets, from its next start on.
    pub fn set_secrets(&mut self, id: Host, secrets: Vec<ClusterSecret>) {
        self.machines.secrets.insert(id, secrets);
    }

    /// Sets the limits that no setting changes, so that little data has the effects of much.
    #[must_use]
    pub fn limits(mut self, limits: FixedLimits) -> Self {
        self.machines.limits = limits;
        self
    }

    /// Gives all nodes of the scenario one object store, in place of `cold.url`.
    #[must_use]
    pub fn with_objects(self) -> Self {
        OBJECTS.get_or_init(MemObjects::new);
        self
    }

    /// Gives each node so many value disks.
    #[must_use]
    pub fn value_disks(mut self, count: usize) -> Self {
        self.machines.give_value_disks(count);
        self
    }

    /// Sets the size of each disk with a data directory.
    #[must_use]
    pub fn data_disk_bytes(mut self, bytes: u64) -> Self {
        self.machines.disk_bytes = Some(bytes);
        self
    }

    /// Gives all nodes a program of this cluster version.
    #[must_use]
    pub fn cluster_version(mut self, version: u32) -> Self {
        self.machines.versions = self.ids().into_iter().map(|id| (id, version)).collect();
        self
    }

    /// Starts all nodes, and waits until each has its vote and knows a leader.
    pub async fn start(mut self) -> Self {
        self.machines.start_all().await;
        for id in self.ids() {
            let signs_of_start = ["{kind=\"joining\"", "\nkvnode_raft_leader_id 0\n"];
            let has_started = |metrics: &String| !signs_of_start.iter().any(|sign| metrics.contains(sign));
            wait().until(async || self.metrics(id), has_started).await;
        }
        self
    }

    /// Returns the numbers of all nodes, running or not.
    #[must_use]
    pub fn ids(&self) -> Vec<Host> {
        self.machines.nodes()
    }

    /// Returns the address of a node.
    #[must_use]
    pub fn address(&self, id: Host) -> String {
        self.machines.address(id)
    }

    /// Returns the addresses of all nodes.
    #[must_use]
    pub fn addresses(&self) -> Vec<String> {
        self.ids().into_iter().map(|id| self.address(id)).collect()
    }

    /// Returns a new client that has the addresses of all nodes.
    #[must_use]
    pub fn client(&self) -> Client {
        self.world.client().token(node_token()).endpoints(self.addresses()).build().expect("a client")
    }

    /// Returns a new client that has only the address of one node, and its token.
    #[must_use]
    pub fn client_of(&self, id: Host) -> Client {
        self.world.client().token(node_token()).endpoints([self.address(id)]).build().expect("a client")
    }

    /// Returns a new client of all nodes that has no token.
    #[must_use]
    pub fn anonymous_client(&self) -> Client {
        self.world.client().endpoints(self.addresses()).build().expect("a client")
    }

    /// Returns a client of a node's HTTP API.
    #[must_use]
    pub fn http(&self, id: Host) -> HttpClient {
        HttpClient::new(&self.address(id)).through(self.world.dialer())
    }

    /// Returns an anonymous client of a node's S3 API.
    #[must_use]
    pub fn s3(&self, id: Host) -> S3Client {
        self.http(id).into()
    }

    /// Waits until a node leads, and returns its number. Of several such nodes, the one with the newest term counts.
    pub async fn leader(&self) -> Host {
        wait().until(async || self.machines.leading(), Option::is_some).await.expect("a leader")
    }

    /// Waits until another node than `old` leads, and returns its number.
    pub async fn leader_after(&self, old: Host) -> Host {
        let other = async || self.machines.leading().filter(|id| *id != old);
        wait().until(other, Option::is_some).await.expect("a leader")
    }

    /// Returns the status that a running node has of itself.
    #[must_use]
    pub fn status_of(&self, id: Host) -> NodeStatus {
        self.machines.running().lock().get(&id).expect("a running node").raft.own_status()
    }

    /// Returns the parts of a running node, for a request that no client can send.
    #[must_use]
    pub fn node(&self, id: Host) -> Arc<Shared> {
        self.machines.running().lock().get(&id).cloned().expect("a running node")
    }

    /// Waits until a node has ended because it does not suit its cluster, and returns its last message.
    pub async fn refusal_of(&self, id: Host) -> String {
        let message = async || self.machines.dismissed().remove(&id).filter(|_| !self.machines.runs(id));
        wait().until(message, Option::is_some).await.expect("a message")
    }

    /// Waits until a node has purged the entries before `index`.
    pub async fn wait_for_purge(&self, id: Host, index: u64) {
        wait().until(async || self.status_of(id), |status| status.first_log >= index).await;
    }

    /// Returns the value of a metric of a running node. `series` is its name, with all labels.
    #[must_use]
    #[track_caller]
    pub fn metric(&self, id: Host, series: &str) -> f64 {
        metric(&self.metrics(id), series)
    }

    /// Returns the sum of the series of a running node that `is_chosen` accepts.
    #[must_use]
    pub fn metric_sum(&self, id: Host, is_chosen: fn(&str) -> bool) -> f64 {
        let page = self.metrics(id);
        let samples =
            page.lines().filter(|line| !line.starts_with('#')).filter_map(|line| line.rsplit_once(' '));
        samples
            .filter(|(series, _)| is_chosen(series))
            .filter_map(|(_, value)| value.parse::<f64>().ok())
            .sum()
    }

    /// Returns the engine of a running node.
    #[must_use]
    pub fn store(&self, id: Host) -> Arc<Store> {
        self.machines.running().lock().get(&id).expect("a running node").store.clone()
    }

    /// Returns the object store of [`with_objects`](Self::with_objects).
    #[must_use]
    pub fn objects(&self) -> &MemObjects {
        OBJECTS.get().expect("an object store")
    }

    /// Returns the receiver of all webhooks of `s3.webhooks`.
    #[must_use]
    pub fn receiver(&self) -> &SimulatedReceiver {
        &self.machines.receiver
    }

    /// Makes a node purge its log, and move all complete files. Returns the names of its objects, oldest first.
    pub async fn move_all_to_objects(&self, id: Host) -> Vec<String> {
        let store = self.store(id);
        let applied = self.status_of(self.leader().await).applied;
        wait().until(async || self.status_of(id).applied, |own| *own >= applied).await;
        // A follower keeps the entries that its leader keeps.
        for id in self.ids().into_iter().filter(|id| self.machines.runs(*id)) {
            self.store(id).flush().expect("a flush");
        }
        // More than the share that a node keeps for the others.
        let is_purged = async || store.purge_candidate(store.state().live_bytes() / 16);
        wait().until(is_purged, Option::is_none).await;
        for file in file_usage(&store.state()).iter().filter(|file| file.standing == Eligibility::Complete) {
            store.move_to_cold(file.file).expect("a move");
        }
        store.cold_report().expect("a report").into_iter().filter_map(|verdict| verdict.object).collect()
    }

    fn metrics(&self, id: Host) -> String {
        let node = self.machines.running().lock().get(&id).cloned().expect("a running node");
        let mut page = String::new();
        add_node_metrics(&node, &mut Metrics::new(&mut page));
        page
    }

    /// Returns the feeds whose events a running node must send.
    #[must_use]
    pub fn webhook_feeds(&self, id: Host) -> Vec<kv_api::feeds::WebhookFeed> {
        let node = self.machines.running().lock().get(&id).cloned().expect("a running node");
        kv_replica::service::gateway_host(node, Default::default()).webhook_feeds().borrow().clone()
    }

    /// Returns the disk of a node, to fill, copy or damage it.
    pub fn disk(&mut self, id: Host) -> &Disk {
        self.machines.disk(id)
    }

    /// Returns the value disks of a node, to unmount, fail or replace them.
    #[must_use]
    pub fn shelf(&self, id: Host) -> DiskShelf {
        self.machines.shelf(id)
    }

    /// Returns the commands for the value disks of a node.
    #[must_use]
    pub fn disks_of(&self, id: Host) -> DiskOperator {
        DiskOperator(self.client().admin().on(self.address(id)))
    }

    /// Returns the keys whose values a running node has on one value disk, at least in part.
    #[must_use]
    pub fn keys_on_disk(&self, id: Host, bay: usize) -> BTreeSet<Bytes> {
        let store = self.store(id);
        let state = store.state();
        let objects = self.shelf(id).objects(bay);
        let items =
            store.scan(ScanRange::default()).expect("a scan").map(|item| item.expect("intact tables"));
        let on_disk = items.filter(|item| objects_with(&state, item).iter().any(|it| objects.contains(it)));
        on_disk.map(|item| item.key).collect()
    }

    /// Checks the directory of a node that does not run, as `kvadmin check` does.
    pub fn assert_intact(&mut self, id: Host) {
        check::contents([(id, self.disk(id).snapshot().vfs())].into());
    }

    /// Makes the wall clock of a node wrong by so many seconds. With 0, it is right again.
    pub fn set_clock_ahead(&self, id: Host, seconds: i64) {
        self.machines.clock(id).set_error(1000 * seconds);
    }

    /// Kills the process of a node.
    pub fn kill(&mut self, id: Host) {
        assert!(self.ids().contains(&id), "the cluster has no node {id}");
        self.machines.kill(id);
    }

    /// Kills all nodes at once.
    pub fn kill_all(&mut self) {
        for id in self.ids() {
            self.kill(id);
        }
    }

    /// Stops a node cleanly.
    pub async fn terminate(&mut self, id: Host) {
        self.machines.stop_one(id).await;
    }

    /// Starts a node that does not run.
    pub async fn launch(&mut self, id: Host) {
        assert!(!self.machines.runs(id), "node {id} runs already");
        self.machines.start_again(id).await;
    }

    /// Starts all nodes that do not run.
    pub async fn launch_all(&mut self) {
        self.machines.start_all().await;
    }

    /// Gives a node a program of this cluster version, from its next start on.
    pub fn set_version(&mut self, id: Host, version: u32) {
        self.machines.versions.insert(id, version);
    }

    /// Returns true if a node runs.
    #[must_use]
    pub fn runs(&self, id: Host) -> bool {
        self.machines.runs(id)
    }

    /// Stops a node if it runs, and starts it with a program of this cluster version.
    pub async fn install(&mut self, id: Host, version: u32) {
        self.terminate(id).await;
        self.set_version(id, version);
        self.launch(id).await;
    }

    /// Gives a node another address, from its next start on.
    pub fn change_address(&mut self, id: Host) {
        self.machines.change_address(id);
    }

    /// Lets nothing pass between a node and the other nodes or the clients, until the network is healed.
    pub fn isolate(&self, id: Host) {
        for other in self.ids().into_iter().chain([World::CLIENTS]).filter(|other| *other != id) {
            self.world.net().cut(id, other);
            self.world.net().cut(other, id);
        }
    }

    /// Kills a node, and empties its disk.
    pub fn empty_disk(&mut self, id: Host) {
        self.machines.empty_disk(id);
    }

    /// Starts a node with `--join` instead of the first member list.
    pub async fn join(&mut self, id: Host) {
        self.machines.start_by_joining(id);
        self.launch(id).await;
    }

    /// Empties the disk of a node, and does what an operator does until the node is a voter again.
    pub async fn replace_disk(&mut self, id: Host) {
        self.empty_disk(id);
        self.launch(id).await;
        operator::bring_back_nodes(&mut self.machines, &self.rng).await;
    }

    /// Replaces the disks of all nodes by these copies, and starts the nodes with `--moved`.
    pub async fn restore(&mut self, copies: &[Backup]) {
        assert_eq!(copies.len(), self.ids().len(), "one copy for each node");
        for (id, copy) in self.ids().into_iter().zip(copies) {
            self.machines.restore(id, copy);
            self.machines.declare_moved(id);
        }
        // What the nodes have applied before does not bind the restored cluster.
        self.machines.watch().begin_again();
        self.launch_all().await;
    }

    /// Replaces a cluster of one node by a new one, which `kvadmin restore` has made of these files, or which has none.
    pub async fn restore_as_new(&mut self, copy: &Backup) {
        assert_eq!(self.ids().len(), 1, "a restore makes one node");
        for id in self.ids() {
            self.machines.restore_alone(id, copy);
            self.launch(id).await;
        }
    }

    /// Injects these faults, so that they overlap, and waits. Then repairs everything, until all nodes are voters again.
    pub async fn strike(&mut self, faults: &[Fault]) {
        let left_out = faults::strike(&mut self.machines, &self.rng, faults).await;
        assert!(
            left_out.is_empty(),
            "the cluster cannot have {left_out:?} now: choose other faults, or another order"
        );
        // A single node has no recorded directory, and never loses its disk.
        if self.ids().len() > 1 {
            operator::bring_back_nodes(&mut self.machines, &self.rng).await;
        }
    }

    /// Stops all nodes cleanly, which must all run. Checks that their directories are intact, and have the same contents.
    pub async fn stop(mut self) {
        for id in self.ids() {
            assert!(self.machines.runs(id), "node {id} does not run: launch it before the stop");
        }
        check::converge(self.machines.running()).await;
        let ends = async || {
            let nodes = self.ids().into_iter().map(|id| self.status_of(id));
            nodes.flat_map(|node| [node.applied, node.last_log]).collect::<BTreeSet<_>>()
        };
        wait().until(ends, |ends| ends.len() == 1).await;
        // Otherwise the last two nodes could commit an entry of their own, such as the cluster version, after the first has stopped.
        for id in self.ids() {
            self.isolate(id);
        }
        self.checking.abort_all();
        check::assert_same_contents(self.machines.stop().await);
    }
}
