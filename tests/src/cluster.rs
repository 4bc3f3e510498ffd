//! Cluster of three nodes, each in its own process, and optional proxies between them.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Duration;

use kv_client::{Client, NodeStatus};

use crate::{
    Detour, Distance, Launch, Link, NO_NODE, Node, PassedBytes, Process, Proxy, Signal, kvadmin, node_token,
    wait,
};

/// Numbers of the nodes.
pub const IDS: std::ops::RangeInclusive<u64> = 1..=3;

/// Returns the node that comes after this one in the circle 1, 2, 3, 1. Called with the leader, it returns a
/// follower.
#[must_use]
pub fn next_node(id: u64) -> u64 {
    id % *IDS.end() + 1
}

/// Deadline for a node's answer to a status request.
const STATUS_DEADLINE: Duration = Duration::from_secs(1);

/// Three nodes. Dropping the cluster kills them.
#[derive(Debug)]
pub struct Cluster {
    dir: PathBuf,
    /// Program that each node runs: kvnode or `faulty_node`.
    program: PathBuf,
    settings: Vec<(String, String)>,
    /// Environment variables of single nodes: number of the node, name, value.
    variables: Vec<(u64, String, String)>,
    flags: Vec<String>,
    /// Address of each node. No other process uses these addresses, so the port is still free when a node
    /// restarts.
    pub addresses: BTreeMap<u64, String>,
    /// Running nodes.
    pub nodes: BTreeMap<u64, Node>,
    /// Proxies between nodes, by (dialling node, dialled node). Empty if the nodes connect directly.
    links: BTreeMap<(u64, u64), Link>,
    /// Proxies to nodes of other clusters, by (dialling node, dialled address).
    outer_links: BTreeMap<(u64, String), Link>,
    /// Runs all links.
    _proxy: Option<Proxy>,
}

impl Cluster {
    /// Returns three nodes that run `program` and keep their data below `dir`. Does not start them.
    #[must_use]
    pub fn new(dir: &Path, program: &Path) -> Self {
        static CLUSTERS: AtomicU16 = AtomicU16::new(0);
        // Each cluster of this process has ten ports of its own.
        let base = 7400 + 10 * u64::from(CLUSTERS.fetch_add(1, Ordering::Relaxed));
        // The process id is a part of the address, so that no other process uses the same one.
        let [_, _, high, low] = std::process::id().to_be_bytes();
        let address = |id| (id, format!("127.74.{high}.{low}:{}", base + id));
        Self::at(dir, program, IDS.map(address).collect())
    }

    /// Like [`Cluster::new`], for any number of nodes with these addresses.
    #[must_use]
    pub fn at(dir: &Path, program: &Path, addresses: BTreeMap<u64, String>) -> Self {
        Self {
            dir: dir.to_owned(),
            program: program.to_owned(),
            settings: Vec::new(),
            variables: Vec::new(),
            flags: Vec::new(),
            addresses,
            nodes: BTreeMap::new(),
            links: BTreeMap::new(),
            outer_links: BTreeMap::new(),
            _proxy: None,
        }
    }

    /// Like [`Cluster::new`], but nodes connect to each other through proxies, which a test can cut and slow
    /// down ([`Link`]). `program` must be `faulty_node`, because kvnode ignores the environment variable that
    /// names the proxies ([`Detour::VARIABLE`]).
    #[must_use]
    pub fn linked(dir: &Path, program: &Path) -> Self {
        Self::new(dir, program).with_links(&[])
    }

    /// Adds the proxies of [`Cluster::linked`], and one from each node to each of these addresses of other clusters.
    #[must_use]
    pub fn with_links(mut self, outer: &[String]) -> Self {
        let proxy = Proxy::default();
        for from in self.ids() {
            let others = self.addresses.iter().filter(|(to, _)| **to != from);
            self.links.extend(others.map(|(to, address)| ((from, *to), proxy.link(address))));
            self.outer_links
                .extend(outer.iter().map(|address| ((from, address.clone()), proxy.link(address))));
        }
        Self { _proxy: Some(proxy), ..self }
    }

    /// Returns the numbers of all nodes, running or not.
    #[must_use]
    pub fn ids(&self) -> Vec<u64> {
        self.addresses.keys().copied().collect()
    }

    /// Sets a setting of all nodes, by its name in the configuration file.
    #[must_use]
    pub fn setting(mut self, key: &str, value: impl std::fmt::Display) -> Self {
        self.settings.push((key.to_owned(), value.to_string()));
        self
    }

    /// Sets an environment variable of one node, from its next start on.
    #[must_use]
    pub fn env(mut self, id: u64, name: &str, value: &str) -> Self {
        self.variables.push((id, name.to_owned(), value.to_owned()));
        self
    }

    /// Adds a flag to the command line of all nodes.
    #[must_use]
    pub fn flag(mut self, flag: &str) -> Self {
        self.flags.push(flag.to_owned());
        self
    }

    /// Starts all nodes, and waits until each has its vote and reaches the others. A node that is slow or killed during the
    /// bootstrap loses its vote until it has caught up, and the cluster would not survive the loss of another one.
    #[must_use]
    pub fn start(mut self) -> Self {
        self.launch_all(self.ids());
        let mut signs_of_start = vec!["{kind=\"joining\"".into(), "\nkvnode_raft_leader_id 0\n".into()];
        signs_of_start
            .extend(self.ids().iter().map(|id| format!("\nkvnode_peer_reachable{{node=\"{id}\"}} 0\n")));
        for node in self.nodes.values() {
            wait().block_until(
                || node.http_get("/metrics").1,
                |metrics| !signs_of_start.iter().any(|sign| metrics.contains(sign)),
            );
        }
        self
    }

    /// Starts these nodes at the same time and waits until they are ready.
    pub fn launch_all(&mut self, ids: impl IntoIterator<Item = u64>) {
        let launches: Vec<_> = ids.into_iter().map(|id| (id, self.prepare(id))).collect();
        let started = std::thread::scope(|scope| {
            let starting: Vec<_> =
                launches.into_iter().map(|(id, launch)| (id, scope.spawn(|| launch.start()))).collect();
            starting.into_iter().map(|(id, node)| (id, node.join().unwrap())).collect::<Vec<_>>()
        });
        self.nodes.extend(started);
    }

    /// Starts a node and waits until it is ready.
    pub fn launch(&mut self, id: u64) {
        self.launch_all([id]);
    }

    /// Starts a node and returns at once, so that a test can kill it during recovery.
    #[must_use]
    pub fn spawn(&self, id: u64) -> Process {
        self.prepare(id).spawn()
    }

    /// Returns the command line of a node, so that a test can add flags.
    #[must_use]
    pub fn prepare(&self, id: u64) -> Launch {
        let list: Vec<String> =
            self.addresses.iter().map(|(id, address)| format!("{id}={address}")).collect();
        let launch = Launch::program(&self.program, &self.data_dir(id))
            .listen(&self.addresses[&id])
            .env(Detour::VARIABLE, self.detour(id).to_string())
            .arg(format!("--node-id={id}"))
            .arg(format!("--initial-cluster={}", list.join(",")));
        let launch = self.flags.iter().fold(launch, Launch::arg);
        let launch = self.settings.iter().fold(launch, |launch, (key, value)| launch.setting(key, value));
        let variables = self.variables.iter().filter(|(of, ..)| *of == id);
        variables.fold(launch, |launch, (_, name, value)| launch.env(name, value))
    }

    fn detour(&self, id: u64) -> Detour {
        let outgoing = self.links.iter().filter(|((from, _), _)| *from == id);
        let inner = outgoing.map(|((_, to), link)| (&self.addresses[to], link));
        let outer =
            self.outer_links.iter().filter_map(|((from, to), link)| (*from == id).then_some((to, link)));
        Detour::new(inner.chain(outer).map(|(to, link)| (to.clone(), link.address.clone())))
    }

    /// Data directory of a node.
    #[must_use]
    pub fn data_dir(&self, id: u64) -> PathBuf {
        self.dir.join(format!("node{id}"))
    }

    /// Kills a node with SIGKILL. Panics if a thread of the node had panicked before.
    pub fn kill(&mut self, id: u64) {
        let node = self.nodes.remove(&id).unwrap();
        assert_no_panic(id, &node.kill().stderr);
    }

    /// Kills all nodes with SIGKILL. Panics if a thread of a node had panicked before.
    pub fn kill_all(&mut self) {
        for node in self.nodes.values() {
            node.process.signal(Signal::KILL);
        }
        self.ids().into_iter().for_each(|id| self.kill(id));
    }

    /// Stops a node with SIGTERM. Panics unless it exits with code 0.
    pub fn terminate_one(&mut self, id: u64) {
        terminate(id, self.nodes.remove(&id).unwrap());
    }

    /// Stops all nodes at the same time with SIGTERM. Panics unless each exits with code 0.
    pub fn terminate(&mut self) {
        let nodes = std::mem::take(&mut self.nodes);
        std::thread::scope(|scope| {
            for (id, node) in nodes {
                scope.spawn(move || terminate(id, node));
            }
        });
    }

    /// Stops all nodes. Panics unless they have the same contents. Returns the report of `kvadmin check` on one of them.
    pub async fn terminate_as_equals(&mut self) -> serde_json::Value {
        // A node answers a linearizable read only after it has applied all earlier entries.
        for address in self.nodes.keys().map(|id| &self.addresses[id]) {
            let client = Client::builder().token(node_token()).endpoints([address]).build().unwrap();
            client.get("any").await.unwrap();
        }
        let ids: Vec<u64> = self.nodes.keys().copied().collect();
        tokio::task::block_in_place(|| self.terminate());
        let report = |id: u64| {
            let dir = self.data_dir(id);
            kvadmin(NO_NODE, ["-o", "json", "check", "--data-dir", dir.to_str().unwrap()]).json_with_code(0)
        };
        let mut reports: Vec<_> = ids.into_iter().map(report).collect();
        let hashes: Vec<_> =
            reports.iter().map(|report| [&report["content_hash"], &report["sessions_hash"]]).collect();
        assert!(hashes.windows(2).all(|pair| pair[0] == pair[1]), "the nodes differ: {hashes:?}");
        reports.pop().unwrap()
    }

    /// Sets which bytes pass between a node and the others: `outgoing` on connections that the node dialled,
    /// `incoming` on connections that the others dialled.
    pub fn limit(&self, id: u64, outgoing: PassedBytes, incoming: PassedBytes) {
        for ((from, to), link) in &self.links {
            if *from == id {
                link.set_passing(outgoing);
            } else if *to == id {
                link.set_passing(incoming);
            }
        }
    }

    /// Sets which bytes pass on the connections that the nodes dial to other clusters.
    pub fn limit_outer(&self, passing: PassedBytes) {
        self.outer_links.values().for_each(|link| link.set_passing(passing));
    }

    /// Sets delay and bandwidth of all links between nodes.
    pub fn set_distance(&self, distance: Distance) {
        self.links.values().for_each(|link| link.set_distance(distance));
    }

    /// Returns the link for connections that `from` dials to `to`. Panics unless [`Cluster::linked`] made the
    /// cluster.
    #[must_use]
    pub fn link(&self, from: u64, to: u64) -> &Link {
        &self.links[&(from, to)]
    }

    /// Lets all bytes pass on all links between nodes.
    pub fn heal(&self) {
        self.links.values().for_each(|link| link.set_passing(PassedBytes::All));
        self.limit_outer(PassedBytes::All);
    }

    /// The links between nodes.
    pub fn links(&self) -> impl Iterator<Item = &Link> {
        self.links.values()
    }

    /// Returns a client that connects to all nodes without a proxy. It repeats a write whose outcome is
    /// unknown because the node died.
    #[must_use]
    pub fn client(&self) -> Client {
        Client::builder()
            .token(node_token())
            .endpoints(self.addresses.values())
            .retry_unknown_writes(true)
            .build()
            .unwrap()
    }

    /// Waits until a node answers that it leads, and returns its number. Of several such nodes, the one with
    /// the newest term counts.
    pub async fn leader(&self) -> u64 {
        self.wait_for_leader(|_| true).await
    }

    /// Waits until another node than `old` leads, and returns its number.
    pub async fn leader_after(&self, old: u64) -> u64 {
        self.wait_for_leader(|leader| leader != old).await
    }

    /// Makes a node the leader. Tries again while it lacks entries, or there is an election.
    pub async fn make_leader(&self, id: u64) {
        let admin = self.client().admin();
        wait().until(async || admin.transfer_leader(id).await, Result::is_ok).await.unwrap();
    }

    /// Returns the status that a node reports of itself.
    pub async fn status_of(&self, id: u64) -> NodeStatus {
        let status = self.client().admin().on(&self.addresses[&id]).cluster_status().await.unwrap();
        status.nodes.into_iter().find(|node| node.id == id).unwrap()
    }

    /// Waits until `/readyz` lets a load balancer use a node. Before that, the node may refuse S3 and HTTP requests.
    pub async fn wait_for_catch_up(&self, id: u64) {
        wait().until(async || self.nodes[&id].http_get("/readyz"), |(status, _)| *status == 200).await;
    }

    /// Waits until a node has purged the entries before `index`.
    pub async fn wait_for_purge(&self, id: u64, index: u64) {
        wait().until(async || self.status_of(id).await, |status| status.first_log >= index).await;
    }

    async fn wait_for_leader(&self, is_wanted: impl Fn(u64) -> bool) -> u64 {
        let client = self.client().with_deadline(STATUS_DEADLINE);
        wait()
            .until(async || self.leader_now(&client).await, |leader| leader.is_some_and(&is_wanted))
            .await
            .unwrap()
    }

    async fn leader_now(&self, client: &Client) -> Option<u64> {
        let asked = self.nodes.keys().map(|id| {
            let admin = client.admin().on(&self.addresses[id]);
            async move { (*id, admin.cluster_status().await) }
        });
        let answers = futures::future::join_all(asked).await;
        let leaders = answers.into_iter().filter_map(|(id, answer)| {
            let own = answer.ok()?.nodes.into_iter().find(|node| node.id == id)?;
            (own.role == kv_api::admin::Role::Leader).then_some((own.term, id))
        });
        leaders.max().map(|(_, id)| id)
    }

    /// Panics if a thread of a running node has panicked, for example that of a connection. Such a panic does
    /// not end the process, so only standard error shows it.
    pub fn assert_no_panic(&self) {
        for (id, node) in &self.nodes {
            assert_no_panic(*id, &node.process.stderr());
        }
    }
}

fn terminate(id: u64, node: Node) {
    let ended = node.terminate();
    assert_no_panic(id, &ended.stderr);
    ended.expect_code(0);
}

#[track_caller]
fn assert_no_panic(id: u64, stderr: &str) {
    assert!(!stderr.contains("panicked"), "node {id} panicked: {stderr}");
}
