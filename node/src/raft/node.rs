//! Raft member of this node: writes, linearizable reads, status, leadership, shutdown.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use kv_api::KvError;
use kv_api::admin::{NodeStatus, Role};
use kv_api::combining::Combiner;
use kv_api::transport::Dialer;
use kv_lsm::{EntryEffect, Store};
use kv_vfs::planted_bug;
use kv_vlog::{Op, Position};
use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::errors::{ClientWriteError, LinearizableReadError, RaftError};
use openraft::metrics::WaitError;
use openraft::{LinearizerOption, Raft, RaftMetrics, ServerState};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::AbortHandle;
use tokio::time::Instant;

use super::admission::Admission;
use super::features::Features;
use super::health::Health;
use super::node_clock::NodeClock;
use super::peer::{Contacts, PeerConnection, Peers, ReportedBy, SnapshotReceiver};
use super::repairs::{ContentsState, Healer};
use super::restored::Comparison;
use super::retention::{LeaderFirstEntry, PurgeFloor};
use super::storage::{Outcomes, StateMachine};
use super::types::{Command, TypeConfig, position};
use crate::config::Address;
use crate::disk::DiskGuard;
use crate::identity::{BootstrapId, BootstrapPhase, ClusterState, Stage, unnumbered_bootstrap};

/// Timeout of each of the two steps of a linearizable read on a follower: get the read index from the leader,
/// and apply the entries up to it.
const READ_DEADLINE: Duration = Duration::from_secs(5);

/// Position that a node must have applied before it answers a linearizable read.
type ReadIndex = Result<Option<Position>, KvError>;

/// Rounds of messages that return a read index. Concurrent reads share a round.
type ReadIndexes = Combiner<(), ReadIndex>;

/// Raft member of this node. Clones share it.
#[derive(Clone)]
pub struct RaftNode(pub(super) Arc<RaftNodeInner>);

impl std::ops::Deref for RaftNode {
    type Target = RaftNodeInner;

    fn deref(&self) -> &RaftNodeInner {
        &self.0
    }
}

/// State of a [`RaftNode`]. Each request clones its node, so all fields are behind one pointer.
pub struct RaftNodeInner {
    pub(super) node_id: u64,
    pub(super) raft: Raft<TypeConfig, StateMachine>,
    pub(super) store: Arc<Store>,
    pub(super) peers: Peers,
    /// Snapshot that this node is receiving from a leader.
    pub(super) receiving: SnapshotReceiver,
    /// First log entry that the leader keeps. This node keeps the same entries.
    pub(super) leader_first_entry: LeaderFirstEntry,
    pub(super) health: Health,
    /// Number of leaders that this node has seen elected since its start.
    pub(super) elections: Arc<AtomicU64>,
    pub(super) time: NodeClock,
    /// Time for which this leader answers reads after a majority has confirmed it. 0: each read needs a new
    /// confirmation.
    pub(super) read_lease: Duration,
    /// Rounds that determine the read index on this node while it leads, for its own reads and those of
    /// followers.
    pub(super) read_indexes: ReadIndexes,
    /// Rounds that ask another node, which leads, for the read index.
    pub(super) read_indexes_of_leader: ReadIndexes,
    /// Background tasks, which the shutdown aborts.
    pub(super) workers: Mutex<Vec<AbortHandle>>,
    /// True once this node has again applied all entries that it may have applied before the restart.
    pub(super) recovered: watch::Receiver<bool>,
    /// Time until which this node must not vote after a restart. Only the start changes it.
    pub(super) vote_blocked_until: Mutex<Instant>,
    /// Comparison of the committed entries with those of leaders.
    pub(super) comparison: Comparison,
    /// True until this node has skipped the terms that a moved directory must not use again.
    pub(super) is_moved: AtomicBool,
    /// Held while the cluster is bootstrapped.
    pub(super) bootstrap_lock: tokio::sync::Mutex<()>,
    pub(super) healer: Healer,
    pub(super) contents: Arc<ContentsState>,
    /// Raised to purge damaged entries of the log.
    pub(super) purge_floor: PurgeFloor,
    /// Time of the last attempt to hand over because the disk was full. Locked during an attempt.
    pub(super) last_handover: Arc<tokio::sync::Mutex<Option<tokio::time::Instant>>>,
    /// Shared by the writes in progress; exclusive while this leader transfers its leadership.
    pub(super) writing: Arc<tokio::sync::RwLock<()>>,
    pub(super) disk: DiskGuard,
    /// True if the node was started with `--join`.
    pub(super) joins: bool,
    /// Result of joining a cluster; `None` until it is known.
    pub(super) joined: watch::Receiver<Option<Result<(), String>>>,
    /// See [`RaftNode::system_changes`].
    pub(super) system_changes: Arc<AtomicU64>,
    /// See [`RaftNode::applied_more`].
    pub(super) applied: Arc<tokio::sync::Notify>,
    pub(super) outcomes: Outcomes,
    pub(super) features: Features,
    /// Figures that this node tells the other members.
    pub(super) figures: Mutex<Option<super::features::Figures>>,
}

impl RaftNode {
    pub(super) fn admission(&self) -> &Admission {
        &self.peers.admission
    }

    /// Returns the comparison of the committed entries with those of leaders.
    pub(super) fn comparison(&self) -> &Comparison {
        &self.comparison
    }

    /// Returns true until this node has skipped the terms that a moved directory must not use again.
    pub(super) fn is_moved(&self) -> &AtomicBool {
        &self.is_moved
    }

    /// Returns the lock that is held while the cluster is bootstrapped.
    pub(super) fn bootstrap_lock(&self) -> &tokio::sync::Mutex<()> {
        &self.bootstrap_lock
    }

    /// Returns the address of this node from its settings; empty if the settings only contain a wildcard
    /// address.
    pub(crate) fn address(&self) -> String {
        let configured = self
            .peers
            .addresses
            .configured(self.node_id)
            .filter(|address| !address.parse::<Address>().is_ok_and(|address| address.is_wildcard()));
        configured.cloned().unwrap_or_default()
    }

    /// Records a reported address of a member.
    pub(super) fn add_address(&self, member: u64, address: String, reported_by: ReportedBy) {
        self.peers.addresses.add(member, address, reported_by);
    }

    /// Returns the reported addresses of the members.
    pub(super) fn addresses_found(&self) -> BTreeMap<u64, String> {
        self.peers.addresses.reported()
    }

    pub(super) fn dialer(&self) -> &dyn Dialer {
        &*self.peers.dialer
    }

    /// Returns once this node belongs to a cluster: the one that it joins, or its own.
    ///
    /// # Errors
    /// The reason why the cluster refuses this node.
    pub async fn joined(&self) -> Result<(), String> {
        let mut joined = self.joined.clone();
        match joined.wait_for(Option::is_some).await {
            Ok(result) => result.clone().unwrap_or(Ok(())),
            // The sender was dropped: the node did not have to join a cluster.
            Err(_) => Ok(()),
        }
    }

    /// Waits until the cluster refuses to let this node join. Returns the reason.
    pub(super) async fn join_refused(&self) -> String {
        let mut joined = self.joined.clone();
        if let Ok(refused) = joined.wait_for(|result| matches!(result, Some(Err(_)))).await
            && let Some(Err(why)) = &*refused
        {
            return why.clone();
        }
        std::future::pending().await
    }

    pub(super) fn raft(&self) -> &Raft<TypeConfig, StateMachine> {
        &self.raft
    }

    pub(super) fn store(&self) -> &Arc<Store> {
        &self.store
    }

    pub(super) fn time(&self) -> &NodeClock {
        &self.time
    }

    pub(super) fn receiving(&self) -> &SnapshotReceiver {
        &self.receiving
    }

    pub(super) fn leader_first_entry(&self) -> &LeaderFirstEntry {
        &self.leader_first_entry
    }

    pub(super) fn health(&self) -> &Health {
        &self.health
    }

    pub(super) fn contacts(&self) -> &Contacts {
        &self.peers.contacts
    }

    /// Returns all members and their addresses.
    pub(super) fn addresses(&self) -> Vec<(u64, String)> {
        let metrics = self.raft.metrics();
        let now = metrics.borrow_watched();
        let nodes = now.membership_config.membership().nodes();
        nodes.map(|(id, node)| (*id, node.addr.clone())).collect()
    }

    /// Returns once reads of the local state see at least what they saw before the restart.
    pub async fn wait_recovered(&self) -> Result<(), KvError> {
        let mut recovered = self.recovered.clone();
        match recovered.wait_for(|recovered| *recovered).await {
            Ok(_) => Ok(()),
            Err(_) => {
                Err(KvError::Unavailable("this node is stopping: send the request to another one".into()))
            }
        }
    }

    /// Returns the number of changes of keys that are reserved for the system, since the start of the node.
    /// Once this number has increased, a cache of such keys is outdated.
    #[must_use]
    pub fn system_changes(&self) -> u64 {
        self.system_changes.load(Ordering::Acquire)
    }

    /// Waits until this node has applied anything since the last call. For one task only.
    pub(crate) async fn applied_more(&self) {
        self.applied.notified().await;
    }

    /// Returns true if this node leads, as far as it knows.
    #[must_use]
    pub fn is_leader(&self) -> bool {
        self.raft.metrics().borrow_watched().state == ServerState::Leader
    }

    /// Replicates and applies operations. They are durable on a quorum when this function returns.
    pub async fn write(&self, ops: Vec<Op>) -> Result<EntryEffect, KvError> {
        // The first client write bootstraps the cluster. A timestamp entry, which has no operations, does not need
        // a bootstrapped cluster.
        if !ops.is_empty() {
            if self.admission().is_claimed() {
                let why = "nodes of a cluster with data take this empty node for their member: see its log";
                return Err(KvError::Unavailable(why.into()));
            }
            self.open_for_writes().await?;
        }
        let _writing = self.writing.read().await;
        let time = self.time.stamp(self.leading_term());
        let watchdog = self.health.watchdog();
        watchdog.check_answers().map_err(KvError::Unavailable)?;
        let written = watchdog.answer(self.raft.client_write(Command { time, ops })).await;
        match written.map_err(KvError::Unknown)? {
            Ok(response) => Ok(response.data),
            Err(RaftError::APIError(error)) => Err(match error {
                ClientWriteError::ForwardToLeader(_) => self.not_leading(),
                // The entry was appended here, and then removed by the log or snapshot of a newer leader. It
                // may be committed nevertheless.
                ClientWriteError::LogEntryDiscarded(_) => {
                    KvError::Unknown("the leader changed while the write was under way".into())
                }
                other => KvError::Invalid(other.to_string()),
            }),
            Err(RaftError::Fatal(fatal)) => Err(KvError::Unknown(format!("the node stopped: {fatal}"))),
        }
    }

    pub(super) fn control_connection(&self, id: u64) -> PeerConnection {
        self.peers.control(id)
    }

    /// Returns a connection of its own to a node that need not be a member.
    pub(super) fn separate_connection(&self, id: u64) -> PeerConnection {
        self.peers.separate(id)
    }

    pub(super) fn outcomes(&self) -> &Outcomes {
        &self.outcomes
    }

    pub(super) fn features(&self) -> &Features {
        &self.features
    }

    pub(super) fn metrics(&self) -> RaftMetrics<TypeConfig> {
        self.raft.metrics().borrow_watched().clone()
    }

    /// Id of the cluster.
    #[must_use]
    pub fn cluster_id(&self) -> [u8; 16] {
        self.cluster().cluster_id
    }

    /// Identity of the cluster.
    #[must_use]
    pub fn cluster(&self) -> BootstrapId {
        self.admission().credentials().cluster.identity()
    }

    /// Returns the identity of the cluster for clients to remember; all zero while this node may still join a
    /// cluster with another id. The number is 0 until the cluster accepts writes, because until then, another
    /// bootstrap can replace this one.
    #[must_use]
    pub fn settled_cluster(&self) -> BootstrapId {
        let cluster = self.admission().credentials().cluster;
        let stage = self.stage(&self.admission().membership());
        match cluster {
            // `Listed`: the cluster is not bootstrapped yet.
            ClusterState::Listed(_) if self.addresses().len() > 1 || self.joins => BootstrapId::default(),
            _ if matches!(stage, Stage::Bootstrapped(BootstrapPhase::Begun | BootstrapPhase::Held))
                && !planted_bug::is("clients learn a bootstrap before the first write") =>
            {
                unnumbered_bootstrap(cluster.cluster_id())
            }
            _ => cluster.identity(),
        }
    }

    /// Number of this node.
    #[must_use]
    pub fn id(&self) -> u64 {
        self.node_id
    }

    /// Returns the number of leaders that this node has seen elected since its start. A leader that is
    /// elected again counts again.
    #[must_use]
    pub fn elections(&self) -> u64 {
        self.elections.load(Ordering::Relaxed)
    }

    /// Returns the status of this member.
    #[must_use]
    pub fn own_status(&self) -> NodeStatus {
        let metrics = self.metrics();
        let node = metrics.membership_config.membership().get_node(&self.node_id);
        NodeStatus {
            id: self.node_id,
            addr: node.map(|node| node.addr.clone()).unwrap_or_default(),
            role: match metrics.state {
                ServerState::Leader => Role::Leader,
                ServerState::Follower => Role::Follower,
                ServerState::Candidate => Role::Candidate,
                ServerState::Learner => Role::Learner,
                ServerState::Shutdown => Role::Down,
            },
            term: metrics.current_term,
            first_log: self.store.log().state().purged.map_or(0, |at| at.index + 1),
            last_log: metrics.last_log_index.unwrap_or_default(),
            committed: self.store.log().committed_next().saturating_sub(1),
            applied: self.store.applied().map_or(0, |at| at.index),
            flushed: self.store.flushed().map_or(0, |at| at.index),
            log_time: self.store.log_time().into(),
        }
    }

    /// Stops Raft and all background tasks of this member.
    pub async fn shutdown(&self) {
        self.workers.lock().drain(..).for_each(|worker| worker.abort());
        if let Err(error) = self.raft.shutdown().await {
            tracing::warn!(%error, "Raft did not stop cleanly");
        }
    }
}

impl std::fmt::Debug for RaftNode {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RaftNode").field("status", &self.own_status()).finish_non_exhaustive()
    }
}

impl RaftNode {
    /// Returns once this node has applied everything that was acknowledged before the call. A follower asks
    /// the leader for the position up to which it must apply the log.
    pub async fn read_barrier(&self) -> Result<(), KvError> {
        let index = match self.read_index().await {
            Err(KvError::NotLeader { leader: Some((id, _)) }) if id != self.node_id => {
                let ask = || {
                    let node = self.clone();
                    move |reads: Vec<()>| async move { for_all(&reads, node.ask_read_index_of_leader().await) }
                };
                self.read_indexes_of_leader.join((), |_, ()| true, ask).await.unwrap_or_else(aborted)?
            }
            other => other?,
        };
        let Some(index) = index.map(|at| at.index) else { return Ok(()) };
        self.wait_applied(index).await
    }

    /// Returns once this node has applied the entry `index`, which must be committed.
    pub(crate) async fn wait_applied(&self, index: u64) -> Result<(), KvError> {
        if self.store.applied().is_some_and(|applied| applied.index >= index) {
            return Ok(());
        }
        let wait = self.raft.wait(Some(READ_DEADLINE));
        let applied = self.health.watchdog().answer(wait.applied_index_at_least(Some(index), "a read")).await;
        applied
            .map_err(KvError::Unavailable)?
            .map(drop)
            .map_err(|error| KvError::Unavailable(error.to_string()))
    }

    /// Returns the position that must be applied before a linearizable read. Fails if this node does not
    /// lead. Also advances log time if a key has expired by the leader's clock.
    pub(super) async fn read_index(&self) -> Result<Option<Position>, KvError> {
        let confirm = || {
            let node = self.clone();
            move |reads: Vec<()>| async move { for_all(&reads, node.confirm_read_index().await) }
        };
        self.read_indexes.join((), |_, ()| true, confirm).await.unwrap_or_else(aborted)
    }

    /// Asks the leader that this node knows when the round begins: there may have been an election since the
    /// first read joined the round.
    async fn ask_read_index_of_leader(&self) -> Result<Option<Position>, KvError> {
        match self.not_leading() {
            KvError::NotLeader { leader: Some((id, _)) } if id != self.node_id => {
                let index = ask_leader(&self.control_connection(id)).await?;
                let checked = index.map_or(Ok(()), |at| self.comparison.check_read(at));
                checked.map(|()| index).map_err(KvError::Unavailable)
            }
            other => Err(other),
        }
    }

    /// Makes a majority confirm that this node leads, and returns its read index.
    async fn confirm_read_index(&self) -> Result<Option<Position>, KvError> {
        if planted_bug::is("lease outlives its leader") && self.is_leader() {
            return Ok(self.store.applied());
        }
        let heartbeat_if_outdated = true;
        let confirmation = LinearizerOption::new(Some(self.read_lease), heartbeat_if_outdated);
        let confirmed = self.health.watchdog().answer(self.raft.get_read_log_id(confirmation)).await;
        match confirmed.map_err(KvError::Unavailable)? {
            Ok((id, _)) => {
                // Only after the call above: before it, the metrics may still show this node as a follower,
                // and then log time would not advance.
                self.advance_log_time().await;
                // `advance_log_time` may have applied a timestamp entry. A follower that reads must apply it,
                // too.
                Ok(self.store.applied().max(Some(position(id.log_id()))))
            }
            Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(_))) => Err(self.not_leading()),
            Err(RaftError::APIError(LinearizableReadError::QuorumNotEnough(_))) => {
                Err(KvError::Unavailable("no majority of the members answers".into()))
            }
            Err(RaftError::Fatal(fatal)) => Err(KvError::Unavailable(format!("the node stopped: {fatal}"))),
        }
    }
}

/// Returns once this node has applied everything that it may have applied before its restart.
///
/// [`openraft::Raft::wait_for_recovery`] also waits for the entries that arrive in the meantime. Under load, the
/// newest of them is never committed yet, and reads would wait until clients pause.
pub(super) async fn wait_for_recovery(raft: &Raft<TypeConfig, StateMachine>) -> Result<(), WaitError> {
    let tail = LogTail::default();
    let committed = |now: &RaftMetrics<TypeConfig>| now.cluster_committed.as_ref().map(|id| id.index());
    let wait = raft.wait(None);
    let is_committed = |now: &_| tail.is_committed(committed(now), now.last_log_index);
    let metrics = wait.metrics(is_committed, "the log from before the restart is committed").await?;
    wait.applied_index_at_least(committed(&metrics), "recovery").await.map(drop)
}

/// Index of the last entry that the log had before a restart, less what a later leader has removed from its end.
struct LogTail(AtomicU64);

impl Default for LogTail {
    fn default() -> Self {
        Self(AtomicU64::new(u64::MAX))
    }
}

impl LogTail {
    /// Returns true if the leader has committed the log up to here. `last_log` is the last entry now.
    fn is_committed(&self, committed: Option<u64>, last_log: Option<u64>) -> bool {
        let last_log = last_log.unwrap_or_default();
        let end = self.0.fetch_min(last_log, Ordering::Relaxed).min(last_log);
        committed.is_some_and(|committed| committed >= end)
    }
}

/// Returns the read index for each of the reads that share a round of messages.
fn for_all(reads: &[()], index: ReadIndex) -> Vec<ReadIndex> {
    vec![index; reads.len()]
}

/// Returns the result of a round whose task has ended early.
fn aborted() -> ReadIndex {
    Err(KvError::Unavailable("this node is stopping: send the request to another one".into()))
}

/// Asks the leader for its read index.
async fn ask_leader(leader: &PeerConnection) -> Result<Option<Position>, KvError> {
    let answer = leader
        .call(READ_DEADLINE, |peer, context, from| async move { peer.read_index(context, from).await })
        .await;
    let index = answer.map_err(|why| KvError::Unavailable(format!("the leader does not answer: {why}")))?;
    // An error here is the answer of the leader.
    Ok(index?.map(Position::from))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Catches: reads that wait until clients pause, because newer entries arrive all the time; a wait for entries
    /// that a new leader has removed.
    #[test]
    fn recovery_needs_only_the_log_from_before_the_restart() {
        let tail = LogTail::default();
        assert!(!tail.is_committed(None, Some(10)), "no leader yet");
        assert!(!tail.is_committed(Some(9), Some(10)));
        assert!(!tail.is_committed(Some(9), Some(20)));
        assert!(tail.is_committed(Some(10), Some(21)), "entries 11 to 21 came after the restart");

        let tail = LogTail::default();
        assert!(!tail.is_committed(Some(7), Some(10)));
        assert!(!tail.is_committed(Some(7), Some(8)), "the new leader has removed entries 9 and 10");
        assert!(tail.is_committed(Some(8), Some(9)));
    }
}
