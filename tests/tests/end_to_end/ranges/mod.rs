//! Stores that consist of several groups of real nodes.

mod backup;
mod faults;
mod figures;
mod operator;
mod outages;
mod ways;

use std::collections::BTreeMap;
use std::net::TcpListener;
use std::path::Path;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use kv_api::ranges::{FIRST_GROUP, GroupId, KeySpan, RangeCommand, StoreStatus, UnitRule};
use kv_client::Client;
use kv_tests::{Cluster, Node, programs, wait};
use tempfile::TempDir;

/// Maximum time of a call, and of a wait for a state of the store.
const PATIENCE: Duration = Duration::from_secs(120);
/// Time between two requests for the state of the store.
const POLL: Duration = Duration::from_millis(50);

/// Running clusters, numbered from 1. So are the nodes of each. Dropping this kills them, and deletes their data.
struct Groups {
    clusters: BTreeMap<GroupId, Cluster>,
    /// Client of the fixture's own calls. A test of users sets one with a token.
    operator: Client,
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
        Self { operator: client_of(&clusters[&FIRST_GROUP]), clusters, dir }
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

    /// Runs a command that must succeed.
    async fn change(&self, command: RangeCommand) {
        assert_eq!(self.operator.admin().change_ranges(command.clone()).await, Ok(()), "{command:?}");
    }

    /// Adds an enforced rule. With depth 0, each key is a unit.
    async fn allow(&self, prefix: &str, depth: u8) {
        self.change(RangeCommand::Allow(UnitRule {
            prefix: prefix.to_owned().into(),
            depth,
            is_enforced: true,
        }))
        .await;
    }

    async fn status(&self) -> StoreStatus {
        self.operator.admin().store_status().await.unwrap().unwrap()
    }

    /// Waits until the state of the store fulfils a condition, and returns it.
    async fn wait_until(&self, holds: impl Fn(&StoreStatus) -> bool) -> StoreStatus {
        wait().within(PATIENCE).until(async || self.status().await, holds).await
    }

    /// Moves keys to a group, and waits until their earlier owners have deleted them. Repeats a move that was aborted.
    async fn move_to(&self, span: KeySpan, group: GroupId) {
        let deadline = Instant::now() + PATIENCE;
        loop {
            let status = self.wait_until(is_idle).await;
            if owns(&status, group, &span) {
                return;
            }
            let started = self.operator.admin().change_ranges(RangeCommand::Move(span.clone(), group)).await;
            assert!(
                Instant::now() < deadline,
                "{span} does not reach group {group}: {started:?}, {status:#?}"
            );
            if let Err(error) = started {
                eprintln!("the move of {span} to group {group} does not start: {error}");
                tokio::time::sleep(POLL * 10).await;
            }
        }
    }
}

/// Returns true if all groups answer, and none takes part in a move.
fn is_idle(status: &StoreStatus) -> bool {
    status.groups.values().all(|group| group.as_ref().is_ok_and(|group| group.moving.is_none()))
}

fn owns(status: &StoreStatus, group: GroupId, span: &KeySpan) -> bool {
    status.groups.get(&group).is_some_and(|group| group.as_ref().is_ok_and(|group| group.owned.covers(span)))
}

fn client_of(cluster: &Cluster) -> Client {
    Client::builder().endpoints(cluster.addresses.values()).deadline(PATIENCE).build().unwrap()
}

fn new_cluster(dir: &Path, program: &Path, group: GroupId, nodes: u64) -> Cluster {
    Cluster::at(
        &dir.join(format!("group{group}")),
        program,
        (1..=nodes).map(|id| (id, free_address())).collect(),
    )
}

/// Returns an address that is still free when its node restarts: the kernel assigns only higher ports.
fn free_address() -> String {
    static TAKEN: AtomicU32 = AtomicU32::new(0);
    let first = 10_000 + std::process::id() % 100 * 200;
    let next = || format!("127.0.0.1:{}", first + TAKEN.fetch_add(1, Ordering::Relaxed));
    std::iter::repeat_with(next).find(|address| TcpListener::bind(address).is_ok()).unwrap()
}
