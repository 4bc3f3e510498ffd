//! Core of the Raft member: writes, confirms linearizable reads, and reports leader and members. It calls no other part
//! of the node.

use std::sync::Arc;
use std::time::Duration;

use kv_api::KvError;
use kv_api::admin::{NodeStatus, Role};
use kv_api::combining::Combiner;
use kv_api::erased::spawn;
use kv_api::members::Member;
use kv_lsm::{EntryEffect, Store};
use kv_vfs::planted_bug;
use kv_vlog::{Op, Position};
use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::errors::{ClientWriteError, LinearizableReadError, RaftError};
use openraft::metrics::WaitError;
use openraft::raft::Precondition;
use openraft::{LinearizerOption, Raft, RaftMetrics, ServerState};
use tokio::sync::{Mutex, RwLock, RwLockWriteGuard};
use tokio::time::{Instant, sleep, timeout};

use super::admission::Admission;
use super::catch_up::CatchUp;
use super::health::Health;
use super::joint::JointChange;
use super::paired_reads;
use super::peer::wire::WireVote;
use super::peer::{Peers, peer_call};
use super::restored::Comparison;
use super::start::NodeConfig;
use super::storage::StateMachine;
use super::types::{Command, Step, StoredRaftMembership, TypeConfig, committed_view, position};
use crate::address::Address;
use crate::log_time::clock::NodeClock;

/// Timeout of each of the two steps of a linearizable read on a follower: get the read index from the leader,
/// and apply the entries up to it.
const READ_DEADLINE: Duration = Duration::from_secs(5);
/// Maximum time that a read waits for a timestamp entry. A leader that is cut off from the others cannot
/// commit the entry.
const TIMESTAMP_DEADLINE: Duration = Duration::from_secs(1);
/// Lag of log time, in seconds, above which a read also waits for a timestamp entry that another read has
/// started. Log time can lag this far after a time without new entries, for example while all nodes were
/// down.
const BEHIND_MAX: u64 = 10;
/// Maximum time in which a new leader must apply the entries of its predecessors.
const READY_DEADLINE: Duration = Duration::from_secs(5);
/// Maximum time that a purge waits for followers that lack the entries, and for its own end.
const PURGE_WAIT_MAX: Duration = Duration::from_secs(3);
/// Time between two checks whether the purge has ended.
const PURGE_INTERVAL: Duration = Duration::from_millis(200);
/// Maximum duration of a membership change.
const CHANGE_DEADLINE: Duration = Duration::from_secs(8);

/// Rounds of messages that return a read index: the position that a node must have applied before it answers a
/// linearizable read. Concurrent reads share a round.
type ReadIndexes = Combiner<(), Result<Option<Position>, KvError>>;

/// Core of the Raft member. All other parts use it.
pub(crate) struct Core {
    node_id: u64,
    raft: Raft<TypeConfig, StateMachine>,
    peers: Peers,
    health: Health,
    time: NodeClock,
    /// Comparison of the committed entries with those of leaders.
    comparison: Comparison,
    /// Time for which this leader answers reads after a majority has confirmed it. 0: each read needs a new
    /// confirmation.
    read_lease: Duration,
    /// Rounds that determine the read index on this node while it leads, for its own reads and those of
    /// followers.
    read_indexes: ReadIndexes,
    /// Rounds that ask another node, which leads, for the read index.
    read_indexes_of_leader: ReadIndexes,
    /// Shared by the writes in progress; exclusive during [`Self::pause_writes`].
    writing: RwLock<()>,
    /// Held while a timestamp entry is in progress.
    timestamp_in_progress: Arc<Mutex<()>>,
}

impl Core {
    pub(super) fn new(
        config: &NodeConfig,
        raft: Raft<TypeConfig, StateMachine>,
        peers: Peers,
        time: NodeClock,
    ) -> Self {
        Self {
            node_id: config.node_id,
            raft,
            comparison: Comparison::new(&peers.store),
            peers,
            health: Health::new(&config.election_timeout_ms),
            time,
            read_lease: read_lease(config),
            read_indexes: Combiner::one_at_a_time(),
            read_indexes_of_leader: Combiner::one_at_a_time(),
            writing: RwLock::default(),
            timestamp_in_progress: Arc::default(),
        }
    }

    pub(super) fn raft(&self) -> &Raft<TypeConfig, StateMachine> {
        &self.raft
    }

    pub(crate) fn store(&self) -> &Arc<Store> {
        &self.peers.store
    }

    pub(crate) fn peers(&self) -> &Peers {
        &self.peers
    }

    pub(crate) fn admission(&self) -> &Admission {
        &self.peers.admission
    }

    pub(crate) fn health(&self) -> &Health {
        &self.health
    }

    pub(crate) fn time(&self) -> &NodeClock {
        &self.time
    }

    pub(super) fn comparison(&self) -> &Comparison {
        &self.comparison
    }

    /// Returns the address of this node from its settings; empty if the settings only contain a wildcard
    /// address.
    pub(crate) fn address(&self) -> String {
        let is_wildcard =
            |address: &str| address.parse::<Address>().is_ok_and(|address| address.is_wildcard());
        self.peers
            .addresses
            .configured(self.node_id)
            .filter(|own| !is_wildcard(own))
            .cloned()
            .unwrap_or_default()
    }

    /// Returns all members and their addresses.
    pub(crate) fn addresses(&self) -> Vec<(u64, String)> {
        let membership = self.admission().membership();
        membership.membership().nodes().map(|(id, node)| (*id, node.addr.clone())).collect()
    }

    /// Returns true if this node leads, as far as it knows.
    pub(crate) fn is_leader(&self) -> bool {
        self.raft.metrics().borrow_watched().state == ServerState::Leader
    }

    /// Returns the other members.
    pub(crate) fn others(&self) -> impl Iterator<Item = u64> + use<> {
        let own = self.id();
        self.addresses().into_iter().map(|(id, _)| id).filter(move |id| *id != own)
    }

    /// Returns the members that this node knows.
    pub(crate) fn members(&self) -> Vec<Member> {
        let (members, committed) = self.admission().memberships();
        committed_view(members.membership(), committed.membership())
    }

    /// Returns the term in which this node leads, as far as it knows.
    pub(crate) fn leading_term(&self) -> Option<u64> {
        let metrics = self.raft.metrics();
        let now = metrics.borrow_watched();
        (now.state == ServerState::Leader).then_some(now.current_term)
    }

    /// Returns the error that sends a client to the leader.
    pub(crate) fn not_leading(&self) -> KvError {
        let metrics = self.raft.metrics();
        let now = metrics.borrow_watched();
        let member = |id: u64| Some((id, now.membership_config.membership().get_node(&id)?.addr.clone()));
        let leader = now.current_leader.filter(|id| *id != now.id);
        KvError::NotLeader { leader: leader.and_then(member) }
    }

    /// Returns the leader if a majority of the voters has acknowledged it recently, if Raft works on this node, and if the
    /// cluster is bootstrapped.
    pub(crate) fn ready(&self) -> Result<u64, String> {
        self.health.watchdog().check()?;
        let leader = self.quorum()?;
        self.admission().check_founded().map(|()| leader)
    }

    /// Returns the leader if a majority of the voters has acknowledged it recently; else the reason.
    pub(crate) fn quorum(&self) -> Result<u64, String> {
        self.health.quorum(&self.raft.metrics().borrow_watched())
    }

    /// Returns the winner of the last election that this node knows, which may be down.
    pub(crate) fn elected(&self) -> Option<u64> {
        self.raft.metrics().borrow_watched().current_leader
    }

    pub(crate) fn voters(&self) -> Vec<u64> {
        self.raft.voter_ids().collect()
    }

    /// Replicates and applies operations, once `gate` has opened. A timestamp entry, which has no operations, does not
    /// wait for it.
    pub(crate) async fn write(
        &self,
        ops: Vec<Op>,
        gate: impl Future<Output = Result<(), KvError>>,
    ) -> Result<EntryEffect, KvError> {
        if !ops.is_empty() {
            gate.await?;
        }
        let _writing = self.writing.read().await;
        let time = self.time.stamp(self.leading_term());
        let watchdog = self.health.watchdog();
        watchdog.check_answers().map_err(KvError::unavailable)?;
        let written = watchdog.answer(self.raft.client_write(Command { time, ops })).await;
        match written.map_err(KvError::unknown)? {
            Ok(response) => Ok(response.data),
            Err(RaftError::APIError(error)) => Err(match error {
                ClientWriteError::ForwardToLeader(_) => self.not_leading(),
                // The entry was appended here, and then removed by the log or snapshot of a newer leader. It
                // may be committed nevertheless.
                ClientWriteError::LogEntryDiscarded(_) => {
                    KvError::Unknown("the leader changed while the write was under way".into())
                }
                other => KvError::invalid(other.to_string()),
            }),
            Err(RaftError::Fatal(fatal)) => Err(KvError::unknown(format!("the node stopped: {fatal}"))),
        }
    }

    /// Replicates and applies a timestamp entry.
    pub(crate) fn write_timestamp(&self) -> impl Future<Output = Result<EntryEffect, KvError>> {
        self.write(Vec::new(), std::future::ready(Ok(())))
    }

    /// Appends an entry after a change of rights, if no other voter has a copy. A start takes a damaged last entry for a torn
    /// write, and drops it; before another entry, the same damage is reported. The change holds also if this fails.
    pub(crate) async fn seal_last_entry(&self) {
        if self.voters().len() == 1 {
            let _ = self.write_timestamp().await;
        }
    }

    /// Waits for the writes in progress. New writes wait until the guard is dropped.
    pub(crate) async fn pause_writes(&self) -> RwLockWriteGuard<'_, ()> {
        self.writing.write().await
    }

    pub(super) fn metrics(&self) -> RaftMetrics<TypeConfig> {
        self.raft.metrics().borrow_watched().clone()
    }

    pub(crate) fn cluster_id(&self) -> [u8; 16] {
        self.admission().credentials().cluster.cluster_id()
    }

    pub(crate) fn id(&self) -> u64 {
        self.node_id
    }

    /// Returns the status of this member.
    pub(crate) fn own_status(&self) -> NodeStatus {
        let metrics = self.metrics();
        let node = metrics.membership_config.membership().get_node(&self.node_id);
        kv_api::report!(NodeStatus {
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
            first_log: self.store().log().state().purged.map_or(0, |at| at.index + 1),
            last_log: metrics.last_log_index.unwrap_or_default(),
            committed: self.store().log().committed_next().saturating_sub(1),
            applied: self.store().applied().map_or(0, |at| at.index),
            flushed: self.store().flushed().map_or(0, |at| at.index),
            log_time: self.store().log_time().into(),
        })
    }

    /// Returns once this node has applied everything that was acknowledged before the call. A follower asks
    /// the leader for the position up to which it must apply the log.
    pub(crate) async fn read_barrier(self: &Arc<Self>) -> Result<(), KvError> {
        let own_index = match self.not_leading() {
            // Saves the way to openraft and back.
            following @ KvError::NotLeader { leader: Some(_) } => Err(following),
            _ => self.read_index().await,
        };
        let index = match own_index {
            Err(KvError::NotLeader { leader: Some((id, _)) }) if id != self.node_id => {
                let ask = || {
                    let core = self.clone();
                    move |reads: Vec<()>| async move { vec![core.ask_read_index_of_leader().await; reads.len()] }
                };
                self.read_indexes_of_leader.join((), |_, ()| true, ask).await.ok_or_else(stopping)??
            }
            other => other?,
        };
        let Some(index) = index.map(|at| at.index) else { return Ok(()) };
        if self.store().applied().is_some_and(|applied| applied.index >= index) {
            return Ok(());
        }
        Box::pin(self.catch_up().unless_behind(self.wait_applied(index))).await?
    }

    /// Returns the answers to the question whether this node is behind.
    pub(crate) fn catch_up(&self) -> CatchUp<'_> {
        CatchUp::of(self)
    }

    /// Returns once this node has applied the entry `index`, which must be committed.
    pub(crate) async fn wait_applied(&self, index: u64) -> Result<(), KvError> {
        if self.store().applied().is_some_and(|applied| applied.index >= index) {
            return Ok(());
        }
        self.wait_for_state_machine(index).await
    }

    /// Returns once the state machine has finished the entry `index`. The store shows its effect a little earlier.
    pub(super) async fn wait_for_state_machine(&self, index: u64) -> Result<(), KvError> {
        let wait = self.raft.wait(Some(READ_DEADLINE));
        let applied = self.health.watchdog().answer(wait.applied_index_at_least(Some(index), "a read")).await;
        applied.map_err(KvError::unavailable)?.map(drop).map_err(|error| match error {
            // Its text has all metrics of Raft.
            WaitError::Timeout(..) => KvError::unavailable(format!(
                "node {} lags behind: it has not applied entry {index} within {READ_DEADLINE:?}",
                self.node_id
            )),
            WaitError::ShuttingDown => KvError::unavailable(error.to_string()),
        })
    }

    /// Returns the position that must be applied before a linearizable read. Fails if this node does not
    /// lead. Also advances log time if a key has expired by the leader's clock.
    pub(crate) async fn read_index(self: &Arc<Self>) -> Result<Option<Position>, KvError> {
        let confirm = || {
            let core = self.clone();
            move |reads: Vec<()>| async move {
                vec![core.confirm_read_index(Some(core.read_lease)).await; reads.len()]
            }
        };
        self.read_indexes.join((), |_, ()| true, confirm).await.ok_or_else(stopping)?
    }

    /// [`Self::read_index`] for a follower that had this vote after its reads began.
    pub(crate) async fn paired_read_index(
        self: &Arc<Self>,
        follower: u64,
        vote: Option<WireVote>,
    ) -> Result<Option<Position>, KvError> {
        // In the common rounds, each read waits for the timestamp entry by which a key expires.
        if let Some(vote) = vote
            && !self.is_expiry_due()
            && paired_reads::is_confirmed_by(self, follower, vote).await
        {
            let index = self.confirm_read_index(None).await?;
            // The vote proves nothing for a later term of this node.
            if index.is_some_and(|at| at.term == vote.term) {
                return Ok(index);
            }
        }
        self.read_index().await
    }

    /// Asks the leader that this node knows when the round begins: there may have been an election since the
    /// first read joined the round.
    async fn ask_read_index_of_leader(&self) -> Result<Option<Position>, KvError> {
        match self.not_leading() {
            KvError::NotLeader { leader: Some((id, _)) } if id != self.node_id => {
                let leader = self.peers.control(id);
                let vote = paired_reads::own_vote(self);
                let answer = leader.call(READ_DEADLINE, peer_call!(read_index(vote))).await;
                let silent = |why| KvError::unavailable(format!("the leader does not answer: {why}"));
                // The inner error is the answer of the leader.
                let index = answer.map_err(silent)??.map(Position::from);
                let checked = index.map_or(Ok(()), |at| self.comparison.check_read(at));
                checked.map(|()| index).map_err(KvError::unavailable)
            }
            other => Err(other),
        }
    }

    /// Makes a majority confirm that this node leads, and returns its read index. An earlier confirmation counts for the
    /// time `lease`; `None`: for as long as followers refuse other candidates.
    async fn confirm_read_index(
        self: &Arc<Self>,
        lease: Option<Duration>,
    ) -> Result<Option<Position>, KvError> {
        if planted_bug::is("lease outlives its leader") && self.is_leader() {
            return Ok(self.store().applied());
        }
        let heartbeat_if_outdated = true;
        let confirmation = LinearizerOption::new(lease, heartbeat_if_outdated);
        let confirmed = self.health.watchdog().answer(self.raft.get_read_log_id(confirmation)).await;
        match confirmed.map_err(KvError::unavailable)? {
            Ok((id, _)) => {
                self.admission().check_founded().map_err(KvError::unavailable)?;
                // Only after the call above: before it, the metrics may still show this node as a follower,
                // and then log time would not advance.
                self.advance_log_time().await;
                // `advance_log_time` may have applied a timestamp entry. A follower that reads must apply it,
                // too.
                Ok(self.store().applied().max(Some(position(id.log_id()))))
            }
            Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(_))) => Err(self.not_leading()),
            Err(RaftError::APIError(LinearizableReadError::QuorumNotEnough(_))) => {
                Err(KvError::Unavailable("no majority of the members answers".into()))
            }
            Err(RaftError::Fatal(fatal)) => Err(KvError::unavailable(format!("the node stopped: {fatal}"))),
        }
    }

    /// Moves log time forward before a read, if a key has expired by the clock but not by log time. Does
    /// nothing on a follower. One caller appends a timestamp entry and waits for it. Concurrent callers use
    /// the current log time if it is recent enough; else they wait for the same entry.
    pub(crate) async fn advance_log_time(self: &Arc<Self>) {
        if !self.is_expiry_due() {
            return;
        }
        let Some(term) = self.leading_term() else { return };
        let now = self.time.stamp(Some(term));
        let (now, log_time) = (u64::from(now), u64::from(self.store().log_time()));
        // If the entry is not written by the deadline, it stays in progress, and later reads start no other
        // one.
        if let Some(writing) = self.propose_timestamp() {
            let _ = timeout(TIMESTAMP_DEADLINE, writing).await;
        } else if now > log_time + BEHIND_MAX {
            let _ = timeout(TIMESTAMP_DEADLINE, self.timestamp_in_progress.lock()).await;
        }
    }

    /// Returns true if this node leads, and a key has expired by its clock but not by log time.
    fn is_expiry_due(&self) -> bool {
        self.store().has_expiring_values()
            && self.leading_term().is_some_and(|term| self.store().expires_until(self.time.stamp(Some(term))))
    }

    /// Proposes a timestamp entry, unless one is in progress. Returns the task that waits until it is
    /// written.
    pub(crate) fn propose_timestamp(self: &Arc<Self>) -> Option<tokio::task::JoinHandle<()>> {
        let guard = self.timestamp_in_progress.clone().try_lock_owned().ok()?;
        let core = self.clone();
        Some(spawn(async move {
            let _guard = guard;
            let writing = async {
                core.peers.disk.admit_blank(core.store()).await?;
                core.write_timestamp().await
            };
            if let Err(error) = writing.await {
                tracing::debug!(target: "kvnode::raft::log_time", %error, "cannot append a timestamp entry; expired \
                     keys may stay visible longer");
            }
        }))
    }

    /// Waits until this node, which leads in `term`, has applied the entries of earlier leaders, or is replaced.
    pub(crate) async fn wait_term_applied(&self, term: u64) -> Result<(), KvError> {
        // A new leader begins with an entry of its own term. Once this entry is applied, all earlier ones are,
        // too.
        if self.store().applied().is_none_or(|at| at.term < term) {
            let wait = self.raft.wait(Some(READY_DEADLINE));
            let is_ready_or_replaced = |now: &RaftMetrics<TypeConfig>| {
                let applied = now.last_applied.as_ref();
                applied.is_some_and(|id| id.committed_leader_id().term >= term) || now.current_term > term
            };
            let waited = wait.metrics(is_ready_or_replaced, "a new leader is ready").await;
            waited.map_err(|error| KvError::unavailable(error.to_string()))?;
        }
        Ok(())
    }

    /// Waits until member `id` has the entry `last`. Returns false if this node no longer leads in `term`, or the
    /// member was removed.
    pub(crate) async fn wait_replicated(&self, id: u64, term: u64, last: u64) -> Result<bool, String> {
        let has_it = |now: &RaftMetrics<TypeConfig>| {
            let leads = now.state == ServerState::Leader && now.current_term == term;
            let has = now.replication.as_ref().filter(|_| leads)?.get(&id)?;
            Some(has.as_ref().is_some_and(|has| has.index() >= last))
        };
        let wait = self.raft.wait(None);
        let ended = wait.metrics(|now| has_it(now) != Some(false), "a member is rebuilt").await;
        ended.map(|now| has_it(&now).is_some()).map_err(|error| error.to_string())
    }

    /// Purges the log up to the entry `last`, which is in tables. A leader first waits briefly until all members
    /// except `without` have it, because the others need a snapshot afterwards.
    pub(crate) async fn purge_early(&self, last: u64, without: Option<u64>) {
        let wait = self.raft.wait(Some(PURGE_WAIT_MAX));
        let all_have_it = |now: &RaftMetrics<TypeConfig>| {
            let mut members = now.replication.iter().flatten().filter(|(id, _)| Some(**id) != without);
            members.all(|(_, has)| has.as_ref().is_some_and(|has| has.index() >= last))
        };
        _ = wait.metrics(all_have_it, "all members have the entries").await;
        self.peers.floor.raise(last + 1);
        let until = Instant::now() + PURGE_WAIT_MAX;
        let is_purged = || self.store().log().state().purged.is_some_and(|purged| purged.index >= last);
        while !is_purged() && Instant::now() < until {
            sleep(PURGE_INTERVAL).await;
        }
    }

    /// Changes the membership, unless it has changed since `based_on`. Members that lose their vote stay as learners
    /// if `retain` is true.
    pub(super) async fn change_membership(
        &self,
        based_on: &StoredRaftMembership,
        steps: Vec<Step>,
        retain: bool,
    ) -> Result<(), String> {
        let append = |steps, last_membership_log_id| {
            let unchanged = Precondition::<TypeConfig>::LastMembershipLogId { last_membership_log_id };
            self.raft.change_membership_if(JointChange::new(steps), retain, [unchanged])
        };
        let changing = async {
            let first = append(steps, *based_on.log_id()).await?;
            if first.membership().as_ref().is_some_and(|members| members.get_joint_config().len() > 1) {
                return append(vec![JointChange::completion()], Some(*first.log_id())).await;
            }
            Ok(first)
        };
        let new_log_id = match timeout(CHANGE_DEADLINE, changing).await {
            Ok(Ok(changed)) => Some(*changed.log_id()),
            Ok(Err(error)) if error.forward_to_leader().is_some() => {
                return Err("this node no longer leads; see `kvadmin cluster health`".into());
            }
            Ok(Err(error)) => return Err(error.to_string()),
            Err(_) => return Err("no majority has taken the new membership in time".into()),
        };
        // Wait until the new membership is in force, so that the next round does not see the old one.
        let wait = self.raft.wait(Some(CHANGE_DEADLINE));
        let in_force = |now: &RaftMetrics<TypeConfig>| *now.membership_config.log_id() >= new_log_id;
        let late = |_| "the new membership has not come into force in time".into();
        wait.metrics(in_force, "the new membership").await.map(drop).map_err(late)
    }
}

/// Returns the part of the leader's lease in which reads need no new confirmation. The rest allows for clocks
/// that run at different rates.
fn read_lease(config: &NodeConfig) -> Duration {
    // A follower waits for this time, and then for the random part of the timeout, before an election.
    let lease = Duration::from_millis(config.election_timeout_ms.end);
    if config.lease_reads { lease * 9 / 10 } else { Duration::ZERO }
}

/// Returns the error for a request that ends because the node stops.
pub(crate) fn stopping() -> KvError {
    KvError::Unavailable("this node is stopping: send the request to another one".into())
}
