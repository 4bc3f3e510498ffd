//! Decides which messages of other nodes count, by the rules of [`identity`](crate::identity), and remembers the
//! refusals. Not for the writes of clients: whether the disk has space for them is decided in `disk.rs`.
//!
//! The rules compare the credentials of a sender with the [`MembershipView`] of this node: its own credentials, and
//! the data directories that its membership records.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use kv_lsm::Store;
use kv_vfs::planted_bug;
use kv_vlog::Position;
use openraft::alias::WatchReceiverOf;
use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::{Instant as _, RaftMetrics};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::restored::contradicts;
use super::types::{RaftLogId, RaftVote, StoredRaftMembership, TypeConfig, position};
use crate::identity::{
    BootstrapPhase, ClusterState, Credentials, Directory, Envelope, MembershipView, MessageRefusal, Stage,
    WITH_WRITES, WITHOUT_WRITES,
};

/// Time for which this node must be refused before it stops. During this time, a member with newer data may
/// accept it.
const REFUSED_FOR: Duration = Duration::from_secs(2);
/// Age from which a message no longer counts for the decision to stop.
const MESSAGE_AGE_MAX: Duration = Duration::from_secs(10);
/// Time without a message after which a node that is not a member counts as stopped. While it runs, it sends
/// one each second.
const STRANGER_AGE_MAX: Duration = Duration::from_millis(2_500);
/// Maximum number of nodes whose last message is remembered. This is more than a cluster has. Further nodes
/// are refused, but not reported.
const PEERS_MAX: usize = 64;

type Metrics = WatchReceiverOf<TypeConfig, RaftMetrics<TypeConfig>>;

/// Decides which messages of other nodes count. Clones share the state.
#[derive(Clone)]
pub(crate) struct Admission(Arc<Inner>);

struct Inner {
    node: u64,
    directory: u64,
    cluster_id: [u8; 16],
    store: Arc<Store>,
    /// Set once Raft runs.
    metrics: OnceLock<Metrics>,
    /// True once this node has seen its bootstrap committed.
    is_committed: AtomicBool,
    /// True once the store has contained any version of a key.
    has_data: AtomicBool,
    /// True once the log of this node has contradicted the log of the cluster that sends it entries.
    contradicts: AtomicBool,
    /// Last computed view, with its inputs: it is computed again only when they change.
    view: Mutex<Option<(Basis, Arc<MembershipView>)>>,
    /// Last message of each other node.
    messages: Mutex<BTreeMap<u64, Message>>,
}

/// Inputs of a view.
#[derive(PartialEq)]
struct Basis {
    /// Position of the membership in the log.
    membership: Option<RaftLogId>,
    /// True if the directory has applied an entry after entry 0, the first list of members.
    holds_entries: bool,
    /// True if the store has contained any version of a key.
    has_data: bool,
    /// True if the bootstrap is known to be committed.
    is_committed: bool,
}

/// Last message of another node: a request or an answer.
#[derive(Clone)]
struct Message {
    received: Instant,
    from: Credentials,
    /// Reason why the other node refuses this one.
    their_refusal: Option<MessageRefusal>,
}

impl Admission {
    /// Returns the admission of a node. `directory` is the number of its data directory.
    pub(super) fn new(store: Arc<Store>, directory: u64) -> Self {
        let identity = &store.state().identity;
        let (node, cluster_id) = (identity.node_id, identity.cluster_id);
        Self(Arc::new(Inner {
            node,
            directory,
            cluster_id,
            store,
            metrics: OnceLock::new(),
            is_committed: AtomicBool::new(false),
            has_data: AtomicBool::new(false),
            contradicts: AtomicBool::new(false),
            view: Mutex::default(),
            messages: Mutex::default(),
        }))
    }

    /// Sets the metrics of Raft, which contain the membership in force. Called once Raft runs.
    pub(super) fn set_metrics(&self, metrics: Metrics) {
        // Only the start of the node calls this, so the cell is empty.
        let _ = self.0.metrics.set(metrics);
    }

    /// Returns the membership in force: the last one in the log, committed or not.
    pub(crate) fn membership(&self) -> Arc<StoredRaftMembership> {
        let metrics = self.0.metrics.get();
        metrics.map(|metrics| metrics.borrow_watched().membership_config.clone()).unwrap_or_default()
    }

    /// Returns the membership in force, and the last committed one.
    pub(super) fn memberships(&self) -> (Arc<StoredRaftMembership>, Arc<StoredRaftMembership>) {
        match self.0.metrics.get() {
            Some(metrics) => {
                let now = metrics.borrow_watched();
                (now.membership_config.clone(), now.committed_membership_config.clone())
            }
            None => Default::default(),
        }
    }

    /// Returns the stage of the cluster with this membership.
    pub(crate) fn stage(&self, membership: &StoredRaftMembership) -> Stage {
        let cluster = self.view().credentials.cluster;
        let members = || membership.membership().nodes();
        if members().count() <= 1 {
            // A single node needs no bootstrap: it has no other directory to distinguish from its own.
            return Stage::Bootstrapped(BootstrapPhase::Open);
        }
        match cluster {
            ClusterState::Bootstrapped(_) | ClusterState::BootstrapUncommitted(_) => {
                let phase = members().map(|(_, member)| member.phase).max();
                Stage::Bootstrapped(phase.unwrap_or_default())
            }
            ClusterState::Unrecorded(_, WITH_WRITES) => Stage::Unrecorded,
            ClusterState::Listed(_) | ClusterState::Unrecorded(_, WITHOUT_WRITES) => Stage::Listed,
        }
    }

    /// Returns the milliseconds since a majority last acknowledged this leader. `None`: not yet in this term.
    pub(super) fn quorum_age_ms(&self) -> Option<u64> {
        let acked = self.0.metrics.get()?.borrow_watched().last_quorum_acked?;
        u64::try_from(acked.elapsed().as_millis()).ok()
    }

    /// Returns the view of this node, computed again if its inputs have changed.
    pub(super) fn view(&self) -> Arc<MembershipView> {
        // The oldest supported version recorded no directories. In its clusters, an applied entry
        // distinguishes the directory of a member from a new one. Entry 0 does not count: it is the list of
        // members, which a new directory has, too.
        let holds_entries = self.0.store.applied().is_some_and(|at| at.index > 0);
        if !self.0.has_data.load(Ordering::Relaxed) && self.0.store.has_data() {
            self.0.has_data.store(true, Ordering::Relaxed);
        }
        let has_data = self.0.has_data.load(Ordering::Relaxed);
        let membership = self.membership();
        let is_committed = self.knows_bootstrap(&membership);
        let basis = Basis { membership: *membership.log_id(), holds_entries, has_data, is_committed };
        let mut last = self.0.view.lock();
        if let Some((last_basis, view)) = &*last
            && *last_basis == basis
        {
            return view.clone();
        }
        let at = membership.log_id().as_ref().map(position);
        let Inner { node, directory, cluster_id, .. } = *self.0;
        let members = membership.membership().nodes().map(|(id, member)| (*id, member.clone())).collect();
        let (own, holds) = ((node, directory), (holds_entries, has_data));
        let view = Arc::new(MembershipView::new(own, cluster_id, holds, is_committed, at, &members));
        *last = Some((basis, view.clone()));
        view
    }

    /// Returns true if the bootstrap is known to be committed. This stays true, whatever membership comes
    /// next.
    fn knows_bootstrap(&self, membership: &StoredRaftMembership) -> bool {
        let at = membership.log_id().as_ref().map_or(0, |at| at.index());
        let is_bootstrapped =
            || membership.membership().nodes().any(|(_, member)| member.bootstrap.is_some());
        if self.0.store.log().committed_next() > at && is_bootstrapped() {
            self.0.is_committed.store(true, Ordering::Relaxed);
        }
        self.0.is_committed.load(Ordering::Relaxed)
    }

    /// Returns the credentials that go with each message.
    pub(crate) fn credentials(&self) -> Credentials {
        self.view().credentials
    }

    /// Returns the envelope of a request to node `to`.
    pub(super) fn envelope(&self, to: u64) -> Envelope {
        let view = self.view();
        Envelope { from: view.credentials, recorded: view.directories.get(&to).copied() }
    }

    /// Checks whether a request counts.
    ///
    /// # Errors
    /// The reason why one of the two nodes refuses the other.
    pub(super) fn check_request(&self, envelope: &Envelope) -> Result<(), MessageRefusal> {
        self.check(envelope, MembershipView::admit)
    }

    /// Checks whether this node may follow the sender of a request.
    ///
    /// # Errors
    /// The reason why one of the two nodes refuses the other.
    pub(super) fn check_leader(&self, envelope: &Envelope) -> Result<(), MessageRefusal> {
        if planted_bug::is("snapshots count only from the own bootstrap") {
            return self.check_request(envelope);
        }
        self.check(envelope, MembershipView::follow)
    }

    fn check(
        &self,
        envelope: &Envelope,
        rule: fn(&MembershipView, &Credentials) -> Result<(), MessageRefusal>,
    ) -> Result<(), MessageRefusal> {
        let view = self.view();
        let accepted_by_sender = view.accepted_by(envelope);
        self.remember(&envelope.from, accepted_by_sender.err());
        rule(&view, &envelope.from)?;
        accepted_by_sender
    }

    /// Checks whether a request of a candidate or leader counts. `vote` is the vote of the sender, and
    /// `entries` are positions in its log.
    ///
    /// # Errors
    /// The reason why one of the two nodes refuses the other.
    pub(super) fn check_leader_request(
        &self,
        envelope: &Envelope,
        vote: &RaftVote,
        entries: impl Iterator<Item = Position>,
    ) -> Result<(), MessageRefusal> {
        self.check_leader(envelope)?;
        let view = self.view();
        // Before the first client write, the disks of the other members may have been emptied, and these
        // members may have begun a new log. A node with client writes recognises another cluster by its
        // bootstrap; `restored` compares its committed entries with those of the leader.
        if !view.credentials.cluster.holds_writes()
            && (contradicts(self.0.store.log(), vote, entries) == Some(true) || self.leads_alone())
        {
            self.0.contradicts.store(true, Ordering::Relaxed);
            return Err(MessageRefusal::Contradicts);
        }
        Ok(())
    }

    /// Returns true if this node leads a single-node cluster of its own. If its term is higher than that of
    /// the calling leader, an ordinary answer would make the caller step down.
    fn leads_alone(&self) -> bool {
        let Some(metrics) = self.0.metrics.get() else { return false };
        let now = metrics.borrow_watched();
        let mut voters = now.membership_config.membership().voter_ids();
        now.vote.committed
            && now.vote.leader_id.voted_for == self.0.node
            && voters.next() == Some(self.0.node)
            && voters.next().is_none()
    }

    /// Checks whether an answer with these credentials counts.
    ///
    /// # Errors
    /// The reason why not.
    pub(super) fn check_answer(&self, from: &Credentials) -> Result<(), MessageRefusal> {
        self.remember(from, None);
        self.view().admit(from)
    }

    /// Records the last message of another node, and the reason if that node refuses this one.
    pub(super) fn remember(&self, from: &Credentials, their_refusal: Option<MessageRefusal>) {
        let mut messages = self.0.messages.lock();
        if messages.len() < PEERS_MAX || messages.contains_key(&from.node) {
            messages.insert(from.node, Message { received: Instant::now(), from: *from, their_refusal });
        }
    }

    /// Returns the nodes whose last message this node refuses, with the reason.
    pub(super) fn refused(&self) -> Vec<(u64, MessageRefusal)> {
        let view = self.view();
        let messages = self.0.messages.lock();
        let refused = messages.iter().map(|(id, message)| {
            let why = view.admit(&message.from).err()?;
            // Report a refused member even after it has stopped, because the cluster lacks it. Report any
            // other node only while it runs.
            (why != MessageRefusal::NotAMember || message.received.elapsed() < STRANGER_AGE_MAX)
                .then_some((*id, why))
        });
        refused.flatten().collect()
    }

    /// Returns the members that run with a copy of their recorded directory. This node refuses them, although
    /// they hold data of this cluster.
    pub(super) fn members_with_copies(&self) -> Vec<u64> {
        let (view, messages) = (self.view(), self.0.messages.lock());
        let is_copy = |message: &Message| {
            message.received.elapsed() < REFUSED_FOR
                && message.from.cluster == view.credentials.cluster
                && view.admit(&message.from) == Err(MessageRefusal::Replaced)
        };
        messages.iter().filter(|(_, message)| is_copy(message)).map(|(id, _)| *id).collect()
    }

    /// Returns true if the membership records another directory for this node. The node then runs with a
    /// copy, and must not become a candidate.
    pub(super) fn runs_with_copy(&self) -> bool {
        let view = self.view();
        let own = view.directories.get(&self.0.node);
        matches!(own, Some(Directory::Is(number)) if *number != self.0.directory)
    }

    /// Returns true if the cluster has yet to record the directory of this node. It is still a voter while the change
    /// that takes its vote is in progress, but must not become a candidate.
    pub(super) fn is_awaited(&self) -> bool {
        let view = self.view();
        matches!(view.credentials.cluster, ClusterState::Bootstrapped(_))
            && view.directories.len() > 1
            && view.directories.get(&self.0.node) == Some(&Directory::Awaited)
    }

    /// Returns true if the membership records the directory of this node.
    pub(crate) fn is_member(&self) -> bool {
        self.view().directories.get(&self.0.node) == Some(&Directory::Is(self.0.directory))
    }

    /// Returns true if this directory may lack entries from before it came: the cluster has not recorded it yet.
    pub(crate) fn is_newcomer(&self) -> bool {
        !self.is_member() && self.view().directories.get(&self.0.node) != Some(&Directory::Unrecorded)
    }

    /// Fails until the cluster is bootstrapped, and while this node is claimed. An empty directory says nothing about the
    /// keys then: another node may have them.
    pub(super) fn check_founded(&self) -> Result<(), String> {
        // Saves each read of a cluster the locks below.
        if self.0.is_committed.load(Ordering::Relaxed) {
            return Ok(());
        }
        let membership = self.membership();
        if self.stage(&membership) != Stage::Listed {
            return self.check_unclaimed();
        }
        let (view, messages) = (self.view(), self.0.messages.lock());
        let answers = |message: &Message| {
            message.received.elapsed() < STRANGER_AGE_MAX
                && message.their_refusal.is_none()
                && view.admit(&message.from).is_ok()
        };
        let others = membership.membership().nodes().map(|(id, _)| *id).filter(|id| *id != self.0.node);
        Err(waits_for(&Vec::from_iter(others.filter(|id| !messages.get(id).is_some_and(answers)))))
    }

    /// Fails if this node runs alone and has no data, but nodes of a cluster with data take it for their member. Its
    /// directory was probably emptied, or another disk is mounted. It stops soon, and must serve no client before.
    pub(super) fn check_unclaimed(&self) -> Result<(), String> {
        if self.is_claimed() {
            return Err(
                "nodes of a cluster with data take this empty node for their member: see its log".into()
            );
        }
        Ok(())
    }

    fn is_claimed(&self) -> bool {
        if self.0.has_data.load(Ordering::Relaxed) {
            return false;
        }
        let view = self.view();
        !view.credentials.cluster.holds_writes()
            && view.directories.len() == 1
            && self.0.messages.lock().values().any(|message| {
                message.from.cluster.holds_writes()
                    && message.received.elapsed() < MESSAGE_AGE_MAX
                    && message.their_refusal != Some(MessageRefusal::NotAMember)
            })
    }

    /// Returns true if the log entry that added this node to the cluster is not known to be committed.
    pub(crate) fn is_addition_uncommitted(&self) -> bool {
        let (members, committed) = self.memberships();
        let has = |members: &StoredRaftMembership| members.membership().get_node(&self.0.node).is_some();
        has(&members) && !has(&committed)
    }

    /// Waits until this node must stop because the cluster refuses its directory. Returns the reason.
    pub(super) async fn dismissed(&self) -> MessageRefusal {
        // Current reason to stop, and the time since which it has been the same.
        let mut current: Option<(Instant, MessageRefusal)> = None;
        loop {
            if self.0.contradicts.load(Ordering::Relaxed) {
                return MessageRefusal::Contradicts;
            }
            current = self.reason_to_stop().map(|why| match current {
                Some((since, last_why)) if last_why == why => (since, why),
                _ => (Instant::now(), why),
            });
            match current {
                Some((since, why)) if since.elapsed() >= REFUSED_FOR => return why,
                _ => tokio::time::sleep(REFUSED_FOR / 10).await,
            }
        }
    }

    /// Returns a node that refuses this one and belongs to a cluster with another id. The settings may
    /// contain its address by mistake.
    pub(super) fn refused_by_stranger(&self) -> Option<u64> {
        // Do not use the cluster id in the manifest: in a restored directory, it is the id of the cluster
        // that wrote the backup.
        let (own, messages) = (self.credentials().cluster.cluster_id(), self.0.messages.lock());
        let is_stranger =
            |message: &Message| message.their_refusal.is_some() && message.from.cluster.cluster_id() != own;
        messages.iter().find(|(_, message)| is_stranger(message)).map(|(id, _)| *id)
    }

    /// Returns the reason why this node must stop, if the last messages of other nodes give one.
    pub(super) fn reason_to_stop(&self) -> Option<MessageRefusal> {
        let messages = self.0.messages.lock().clone();
        let recent = messages.values().filter(|message| message.received.elapsed() < MESSAGE_AGE_MAX);
        let view = self.view();
        reason_to_stop(&view, recent.map(|message| (&message.from, message.their_refusal)))
    }
}

/// Returns the reason why a cluster is not bootstrapped. `missing`: the members that do not answer.
pub(super) fn waits_for(missing: &[u64]) -> String {
    if missing.is_empty() {
        return "the new cluster records the data directories of its nodes".into();
    }
    format!(
        "a new cluster needs all nodes of --initial-cluster, and waits for nodes {missing:?}: start them, and check their \
         lists. If the cluster had data, mount the right disks, or see `kvadmin recover`"
    )
}

/// Returns the reason why this node must stop, if these messages give one. Each message has its sender, and
/// the reason why the sender refuses this node. Only messages of nodes that hold writes count.
fn reason_to_stop<'a>(
    view: &MembershipView,
    messages: impl Iterator<Item = (&'a Credentials, Option<MessageRefusal>)>,
) -> Option<MessageRefusal> {
    let own = &view.credentials;
    let messages: Vec<_> = messages.filter(|(from, _)| from.cluster.holds_writes()).collect();
    // This node and one of the senders accept each other.
    if messages.iter().any(|(from, their_refusal)| their_refusal.is_none() && view.admit(from).is_ok()) {
        return None;
    }
    let refusals = || messages.iter().filter_map(|(from, their_refusal)| Some((from, (*their_refusal)?)));
    // If this node holds writes, ignore a sender with an older membership: the sender may have been down for long.
    let is_up_to_date = |from: &Credentials| {
        !own.cluster.holds_writes() || from.cluster == own.cluster && from.membership >= own.membership
    };
    if refusals().any(|(from, why)| why == MessageRefusal::NotAMember && is_up_to_date(from)) {
        return Some(MessageRefusal::NotAMember);
    }
    // A node of the same bootstrap has sent a message, but it and this node do not accept each other: one of
    // them runs with a copy of its directory. This node need not stop, because the leader records the copy
    // automatically.
    if own.cluster.holds_writes() && messages.iter().any(|(from, _)| from.cluster == own.cluster) {
        return None;
    }
    if refusals().any(|(from, why)| why == MessageRefusal::Replaced && is_up_to_date(from)) {
        return Some(MessageRefusal::Replaced);
    }
    // Returns the bootstraps of this node and of the sender, if they differ.
    let different_bootstraps = |from: &Credentials| match (own.cluster, from.cluster) {
        (ClusterState::Bootstrapped(ours), ClusterState::Bootstrapped(theirs)) if ours != theirs => {
            Some((ours, theirs))
        }
        _ => None,
    };
    // Two bootstraps refuse each other, so the smaller side must stop. A message of another bootstrap counts
    // even without a refusal: while its sender awaits a new directory for this node, it accepts any.
    let has_other_bootstrap = |from: &Credentials, their_refusal: Option<MessageRefusal>| {
        their_refusal == Some(MessageRefusal::OtherBootstrap) || different_bootstraps(from).is_some()
    };
    let with_other_bootstrap =
        messages.iter().filter(|(from, their_refusal)| has_other_bootstrap(from, *their_refusal)).count();
    // A single node continues if another cluster has its address by mistake. But if both have the same
    // cluster id, this node has started that cluster, and runs with a copy of its directory from before the
    // others joined. Then it must stop. A message of its own proves nothing: after `add-node` with its own
    // address, it remembers itself from before its bootstrap.
    let has_started_theirs = |from: &Credentials| {
        (from.node, from.directory) != (own.node, own.directory)
            && different_bootstraps(from).is_some_and(|(ours, theirs)| ours.cluster_id == theirs.cluster_id)
    };
    let is_outdated = match view.directories.len() {
        1 => messages.iter().any(|(from, _)| has_started_theirs(from)),
        members => 2 * with_other_bootstrap > members,
    };
    is_outdated.then_some(MessageRefusal::OtherBootstrap)
}

#[cfg(test)]
mod tests {
    use crate::identity::{BootstrapId, RANGE_ID};

    use super::*;

    /// Catches: a leader that was cut off during the first write and never stops. The others have bootstrapped
    /// another cluster meanwhile. They await a new directory for this node, so they send it entries instead
    /// of a refusal.
    #[test]
    fn node_of_another_bootstrap_than_the_majority_stops_although_it_is_awaited() {
        let from = |node: u64, bootstrap: u64| {
            let cluster = ClusterState::Bootstrapped(BootstrapId { cluster_id: [7; 16], number: bootstrap });
            Credentials { range_id: RANGE_ID, node, directory: 10 * node, cluster, membership: Some((1, 2)) }
        };
        // Node 2 sends from directory 20. Node 1 knows only directory 21, an earlier one of node 2.
        let directories = [(1, Directory::Is(10)), (2, Directory::Is(21)), (3, Directory::Awaited)];
        let view = MembershipView { credentials: from(1, 5), directories: directories.into() };
        let others = [from(2, 6), from(3, 6)];
        let reason = |senders: &[Credentials]| reason_to_stop(&view, senders.iter().map(|from| (from, None)));
        assert_eq!(reason(&others), Some(MessageRefusal::OtherBootstrap));
        assert_eq!(reason(&others[..1]), None, "no majority");
    }

    /// Catches: a backup of the first node, from when it was a single node, that accepts writes beside its
    /// later cluster. Or a node that stops because another cluster has its address by mistake.
    #[test]
    fn single_node_stops_for_the_cluster_that_it_has_started() {
        let from = |node: u64, cluster_id: u8, bootstrap: u64| {
            let cluster =
                ClusterState::Bootstrapped(BootstrapId { cluster_id: [cluster_id; 16], number: bootstrap });
            Credentials { range_id: RANGE_ID, node, directory: 10 * node, cluster, membership: Some((1, 2)) }
        };
        // Number 0 is that of a node that had data before other nodes joined.
        let view =
            MembershipView { credentials: from(1, 7, 0), directories: [(1, Directory::Is(10))].into() };
        let reason = |other| reason_to_stop(&view, [(&other, None)].into_iter());
        assert_eq!(reason(from(2, 7, 5)), Some(MessageRefusal::OtherBootstrap));
        assert_eq!(reason(from(2, 8, 5)), None, "a cluster with another id");
        assert_eq!(reason(from(1, 7, 5)), None, "the node itself, with its other bootstrap");
    }
}
