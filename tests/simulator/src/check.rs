//! Invariants that hold at all times, and checks after all faults have ended.
//!
//! A data directory is recorded if the last committed membership names its number. Its disk and its node are
//! then also called recorded.
//!
//! A *view* is the membership in force on a node, with the number of the node's own directory ([`Observed`]).
//! `view.at` is the term and index of the membership.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use kv_api::admin::Role;
use kv_lsm::cold::DiskSet;
use kv_replica::raft::Observed;
use kv_replica::service::Shared;
use kv_tools::offline::{self, StoppedDisks};
use kv_vfs::{Objects, Vfs};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use crate::checksums::Checksums;
use crate::net::Host;
use crate::settings::{DATA_DIR, objects};
use crate::trace::note;

/// Interval between two checks of the nodes, in ms.
pub const LOOK_MS: u64 = 10;
/// Maximum time until nodes have applied the same entries, after all faults were repaired.
const CONVERGENCE: Duration = Duration::from_secs(60);

/// Number of a data directory.
type Directory = u64;

/// Returns the directory that a membership records for a node, if any.
pub fn recorded_directory(view: &Observed, node: Host) -> Option<Directory> {
    view.directories.get(&node).copied().flatten()
}

/// Running nodes, shared with the cluster.
pub type Running = Arc<Mutex<BTreeMap<Host, Arc<Shared>>>>;

/// Observations of the nodes so far. Each new observation is checked against the earlier ones. Clones share
/// the observations.
#[derive(Clone, Default)]
pub struct Watch(Arc<Mutex<Seen>>);

impl Watch {
    /// Checks the running nodes at regular intervals until the future is dropped.
    pub async fn run(self, running: Running) {
        loop {
            self.look_at_all(&running);
            sleep(Duration::from_millis(LOOK_MS)).await;
        }
    }

    /// Checks every running node.
    pub fn look_at_all(&self, running: &Running) {
        for (id, node) in &*running.lock() {
            self.look(*id, node);
        }
        self.0.lock().check_votes();
    }

    /// Checks one node. Also called for a node that is about to end, so that its last state is not missed.
    pub fn look(&self, id: Host, node: &Shared) {
        self.0.lock().look(id, node);
    }

    /// Returns true if the cluster can continue without the disk of this node: the other recorded disks are a
    /// majority. Before the first write the cluster needs no disk.
    pub fn can_lose(&self, id: Host) -> bool {
        self.0.lock().can_lose(id)
    }

    /// Returns true if the last committed membership names a directory of this node.
    pub fn is_recorded(&self, id: Host) -> bool {
        let seen = self.0.lock();
        seen.agreed.as_ref().is_some_and(|view| recorded_directory(view, id).is_some())
    }

    /// Returns true if a node has stored the bootstrap of the cluster. Before the bootstrap, no write is
    /// acknowledged.
    pub fn is_bootstrapped(&self) -> bool {
        self.0.lock().is_bootstrapped()
    }

    /// Returns true if some nodes have stored the bootstrap of the cluster, and others have not.
    pub fn is_half_bootstrapped(&self) -> bool {
        let seen = self.0.lock();
        seen.is_bootstrapped() && seen.nodes.values().any(|view| view.bootstrap.is_none())
    }

    /// Forgets the cluster, because all of its disks were emptied.
    pub fn begin_again(&self) {
        let mut seen = self.0.lock();
        *seen = Seen { disks_replaced: seen.disks_replaced, ..Seen::default() };
    }

    /// Records that the disk of this node was emptied or replaced by an older copy.
    pub fn note_replaced_disk(&self, id: Host) {
        let mut seen = self.0.lock();
        seen.disks_replaced += 1;
        seen.lost_early |= !seen.is_bootstrapped() || !seen.can_lose(id);
        seen.nodes.remove(&id);
    }

    /// Number of disks that were emptied or replaced by an older copy.
    pub fn disks_replaced(&self) -> u64 {
        self.0.lock().disks_replaced
    }

    /// Number of comparisons of the checksums of two logs.
    pub fn checksums_compared(&self) -> u64 {
        self.0.lock().checksums.compared()
    }

    /// Returns the last durable membership of each node, for error messages.
    pub fn views(&self) -> BTreeMap<Host, Observed> {
        self.0.lock().nodes.clone()
    }

    /// Returns true if exactly these nodes are voters, and the membership on each node names the current
    /// directories of a majority.
    pub fn is_whole(&self, nodes: &[Host]) -> bool {
        let seen = self.0.lock();
        let views = || seen.nodes.values();
        let without_node = None;
        // There are two sets of voters during a change of the membership. The membership of a node that has
        // not joined yet has none.
        let are_voters = |view: &Observed| {
            !view.voters.is_empty() && view.voters.iter().all(|set| set.iter().eq(sorted(nodes).iter()))
        };
        views().count() == nodes.len()
            && views().all(|view| are_voters(view) && seen.names_majority(view, without_node))
    }

    /// Records that the node of this machine was removed from the cluster.
    pub fn retire(&self, id: Host) {
        self.0.lock().nodes.remove(&id);
    }
}

fn sorted(nodes: &[Host]) -> Vec<Host> {
    let mut sorted = nodes.to_vec();
    sorted.sort_unstable();
    sorted
}

/// Leader of a term, as it was first seen.
struct Leader {
    id: Host,
    /// Its membership at that moment, which may be newer than the election.
    view: Observed,
}

/// See [`Watch`].
#[derive(Default)]
struct Seen {
    /// Leaders by (bootstrap, term).
    leaders: BTreeMap<(Option<u64>, u64), Leader>,
    /// Term of each directory's last vote. After a restart, this is the vote that the directory has stored.
    votes: BTreeMap<Directory, u64>,
    /// Terms of applied entries, by (bootstrap, index). Contains only entries that were the last applied entry
    /// of a node during a check.
    applied: BTreeMap<(u64, u64), u64>,
    /// Last durable membership of each node, from its current disk.
    nodes: BTreeMap<Host, Observed>,
    /// Last committed membership.
    agreed: Option<Observed>,
    /// True if a disk was emptied before the cluster was bootstrapped, or so early that the others may bootstrap it
    /// again.
    /// The vote on the disk was lost, too, so the node could vote twice in a term.
    lost_early: bool,
    disks_replaced: u64,
    checksums: Checksums,
}

impl Seen {
    fn look(&mut self, id: Host, node: &Shared) {
        let (status, view) = (node.raft.own_status(), node.raft.observed());
        let (applied, committed) = (status.applied, status.committed);
        assert!(applied <= committed, "node {id} has applied {applied}, but only {committed} is committed");
        if let (Some(bootstrap), Some(at)) = (view.bootstrap, node.store.applied()) {
            let term = *self.applied.entry((bootstrap, at.index)).or_insert(at.term);
            assert_eq!(
                term, at.term,
                "node {id} and an earlier node applied different entries at index {}",
                at.index
            );
            self.checksums.look(id, bootstrap, node);
        }
        self.votes.insert(view.own, node.store.log().vote().map_or(0, |vote| vote.term));
        if status.role == Role::Leader {
            self.look_at_leader(id, status.term, &view);
        }
        let is_newer = self.agreed.as_ref().is_none_or(|known| known.at < view.at);
        let is_committed = view.at.is_some_and(|(_, index)| index <= committed);
        if is_newer && is_committed && view.bootstrap.is_some() {
            self.agreed = Some(view.clone());
        }
        let is_durable = view.at.is_none_or(|(_, index)| index < node.store.log().durable_next());
        if is_durable {
            self.nodes.insert(id, view);
        }
    }

    /// Checks that the term has no other leader, and that the leader's membership names its directory.
    fn look_at_leader(&mut self, id: Host, term: u64, view: &Observed) {
        if view.bootstrap.is_some() {
            assert_eq!(
                recorded_directory(view, id),
                Some(view.own),
                "node {id} leads in term {term} with a directory that is not recorded: {view:?}"
            );
        }
        let first_seen =
            self.leaders.entry((view.bootstrap, term)).or_insert_with(|| Leader { id, view: view.clone() });
        assert!(
            first_seen.id == id || view.bootstrap.is_none() && self.lost_early,
            "two leaders in term {term}: nodes {} and {id}",
            first_seen.id
        );
    }

    /// Checks that a majority of the recorded directories has stored its votes for the last leader. A
    /// directory must not forget a vote in a crash.
    fn check_votes(&self) {
        // A disk that was emptied before the bootstrap has forgotten its vote. Then only leaders after the
        // bootstrap can be checked.
        let leaders =
            self.leaders.iter().filter(|((bootstrap, _), _)| bootstrap.is_some() || !self.lost_early);
        let Some(((_, term), Leader { id, view })) =
            leaders.max_by_key(|((bootstrap, term), _)| (*term, *bootstrap))
        else {
            return;
        };
        // If the leader itself has changed the membership, other voters than these may have elected it.
        if view.at.is_some_and(|(changed, _)| changed >= *term) {
            return;
        }
        let voted = |voter: u64| {
            // Before the bootstrap, no directory is recorded. Then the node's current directory counts.
            let current = || self.nodes.get(&voter).map(|node| node.own);
            let directory = recorded_directory(view, voter).or_else(current);
            // Only the last vote of a directory is known. It may be for a later term.
            directory.and_then(|directory| self.votes.get(&directory)).is_some_and(|vote| vote >= term)
        };
        assert!(
            view.quorum(voted),
            "node {id} led in term {term}, but a majority has not voted for it or forgot its votes. \
             Terms of the votes: {:?}. Membership of the leader: {view:?}",
            self.votes
        );
    }

    fn is_bootstrapped(&self) -> bool {
        self.nodes.values().any(|view| view.bootstrap.is_some())
    }

    /// Returns true if the membership `view` names the current directories of a majority. The node
    /// `without_node` does not count for this majority.
    fn names_majority(&self, view: &Observed, without_node: Option<Host>) -> bool {
        view.quorum(|voter| {
            let current = self.nodes.get(&voter).map(|node| node.own);
            Some(voter) != without_node && current.is_some() && recorded_directory(view, voter) == current
        })
    }

    fn can_lose(&self, id: Host) -> bool {
        !self.is_bootstrapped()
            || self.agreed.as_ref().is_some_and(|view| self.names_majority(view, Some(id)))
    }
}

/// Waits until all nodes have applied the same entries. Panics if this takes too long.
pub async fn converge(running: &Running) {
    let until = Instant::now() + CONVERGENCE;
    loop {
        let applied: Vec<_> = running.lock().values().map(|shared| shared.store.applied()).collect();
        if applied.windows(2).all(|pair| pair.first() == pair.last()) {
            return;
        }
        assert!(Instant::now() < until, "the nodes have applied different entries: {applied:?}");
        sleep(Duration::from_millis(LOOK_MS)).await;
    }
}

/// Checks that all disks have the same contents.
pub fn assert_same_contents(disks: BTreeMap<Host, Arc<dyn Vfs>>) {
    let contents = contents(disks);
    assert!(!differ(&contents), "the nodes hold different contents: {contents:?}");
}

/// Returns true if these hashes are not all equal.
pub fn differ(contents: &BTreeMap<Host, Option<String>>) -> bool {
    let first = contents.values().next();
    contents.values().any(|hash| Some(hash) != first)
}

/// Returns a hash of the contents of each disk. Panics if a disk is damaged, so no hash is `None`.
pub fn contents(disks: BTreeMap<Host, Arc<dyn Vfs>>) -> BTreeMap<Host, Option<String>> {
    let hash = |(id, vfs)| {
        let report = offline::check_with_objects(&vfs, Path::new(DATA_DIR), cold_files_of(&vfs), &|_| {})
            .unwrap_or_else(|error| panic!("node {id} cannot be checked: {error}"));
        assert!(report.problems.is_empty(), "node {id} is damaged: {:?}", report.problems);
        note!("node {id} holds {report:?}");
        // The last applied entry is not compared: nodes that stopped later may have elected another leader
        // meanwhile.
        (id, report.content_hash.map(|contents| format!("{contents}, sessions {:?}", report.sessions_hash)))
    };
    disks.into_iter().map(hash).collect()
}

/// Returns the value disks of a stopped node, or else the object store of the scenario.
fn cold_files_of(vfs: &Arc<dyn Vfs>) -> Option<Arc<dyn Objects>> {
    let paths = DiskSet::recorded_paths(&**vfs, Path::new(DATA_DIR)).expect("an intact list of disks");
    if paths.is_empty() {
        return objects();
    }
    Some(StoppedDisks::open(vfs, Path::new(DATA_DIR), paths).expect("disks that can be read"))
}

/// Returns the number of Raft snapshots that were installed on a disk.
pub fn installs(disk: &Arc<dyn Vfs>) -> usize {
    let manifest =
        kv_manifest::dump_manifest(&**disk, Path::new(DATA_DIR)).expect("a manifest that can be read");
    manifest.change_sets.iter().filter(|recorded| recorded.change_set.cause == "install").count()
}
