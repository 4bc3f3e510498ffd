//! Stores that consist of several groups of real nodes.

mod backup;
mod faults;
mod figures;
mod operator;
mod stopped;
mod ways;

use std::collections::BTreeMap;
use std::net::TcpListener;
use std::ops::Deref;
use std::path::Path;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use kv_api::ranges::{FIRST_GROUP, GroupId, RangeCommand};
use kv_client::Client;
use kv_tests::ranges::{StoreOperator, is_idle, owns};
use kv_tests::{Cluster, Node, programs};
use tempfile::TempDir;

/// Maximum time of a call, and of a wait for a state of the store.
const PATIENCE: Duration = Duration::from_secs(120);

/// Running clusters, numbered from 1. So are the nodes of each. Dropping this kills them, and deletes their data.
struct Groups {
    clusters: BTreeMap<GroupId, Cluster>,
    operator: StoreOperator,
    /// Has the data directories, such as `group1/node1`.
    dir: TempDir,
}

impl Groups {
    /// Starts a store of so many groups with so many nodes each. It has no rule yet.
    async fn start(groups: GroupId, nodes: u64) -> Self {
        Self::start_with(groups, nodes, |_, cluster| cluster).await
    }

    /// Like [`Groups::start`]; `prepare` adds settings and flags.
    async fn start_with(
        groups: GroupId,
        nodes: u64,
        prepare: impl FnMut(GroupId, Cluster) -> Cluster,
    ) -> Self {
        let started = Self::apart(groups, nodes, prepare);
        started.add_all().await;
        started
    }

    /// Starts clusters that are not added to a store yet.
    fn apart(groups: GroupId, nodes: u64, mut prepare: impl FnMut(GroupId, Cluster) -> Cluster) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let cluster = |group| prepare(group, new_cluster(dir.path(), &programs().kvnode, group, nodes));
        Self::launch((FIRST_GROUP..=groups).map(cluster).collect(), dir)
    }

    /// Starts these clusters at the same time.
    fn launch(clusters: Vec<Cluster>, dir: TempDir) -> Self {
        let clusters: BTreeMap<_, _> = std::thread::scope(|scope| {
            let starting: Vec<_> =
                clusters.into_iter().map(|cluster| scope.spawn(|| cluster.start())).collect();
            (FIRST_GROUP..).zip(starting.into_iter().map(|cluster| cluster.join().unwrap())).collect()
        });
        Self { operator: client_of(&clusters[&FIRST_GROUP]).into(), clusters, dir }
    }

    /// Adds all other clusters to the store of the first one.
    async fn add_all(&self) {
        for group in self.clusters.keys().skip(1) {
            self.change(RangeCommand::AddGroup(*group, self.node(*group).listen.clone())).await;
        }
    }

    /// Returns a new client that knows only the addresses of the first group.
    fn client(&self) -> Client {
        client_of(&self.clusters[&FIRST_GROUP])
    }

    /// Returns the first running node of a group.
    fn node(&self, group: GroupId) -> &Node {
        self.clusters[&group].nodes.values().next().unwrap()
    }

    /// Returns the cluster of a group, to stop and start its nodes.
    fn cluster(&mut self, group: GroupId) -> &mut Cluster {
        self.clusters.get_mut(&group).unwrap()
    }
}

impl Deref for Groups {
    type Target = StoreOperator;

    fn deref(&self) -> &StoreOperator {
        &self.operator
    }
}

fn client_of(cluster: &Cluster) -> Client {
    Client::builder()
        .token(kv_tests::node_token())
        .endpoints(cluster.addresses.values())
        .deadline(PATIENCE)
        .build()
        .unwrap()
}

fn new_cluster(dir: &Path, program: &Path, group: GroupId, nodes: u64) -> Cluster {
    Cluster::at(
        &dir.join(format!("group{group}")),
        program,
        (1..=nodes).map(|id| (id, free_address())).collect(),
    )
}

/// Returns an address that is still free when its node restarts: the kernel assigns only higher ports.
pub(crate) fn free_address() -> String {
    static TAKEN: AtomicU32 = AtomicU32::new(0);
    let first = 10_000 + std::process::id() % 100 * 200;
    let next = || format!("127.0.0.1:{}", first + TAKEN.fetch_add(1, Ordering::Relaxed));
    std::iter::repeat_with(next).find(|address| TcpListener::bind(address).is_ok()).unwrap()
}
