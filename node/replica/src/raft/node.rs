//! Raft member of this node: starts its parts, and passes each call to the part that answers it.
//!
//! A method that only passes a call on returns the future of the part. As an `async fn`, it would make the future of
//! each request larger, and nest it deeper.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::future::BoxFuture;
use kv_api::KvError;
use kv_api::admin::{ClusterHealth, ContentsReport, NodeStatus, Problem};
use kv_api::erased::spawn;
use kv_api::members::{Member, MemberChange, MembersChange};
use kv_api::once::{SessionGrant, WriteId};
use kv_api::overview::MemberOverview;
use kv_lsm::{EntryEffect, LogTime, Store, StoreError};
use kv_vfs::planted_bug;
use kv_vlog::{Expiry, Op};
use openraft::Raft;
use openraft::async_runtime::watch::WatchReceiver as _;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::task::AbortHandle;

use super::admission::Admission;
use super::bootstrap::{Bootstrap, DirectoryRecorder};
use super::cluster_version::{ClusterVersion, VersionKeys};
use super::core::{Core, stopping};
use super::directories::{Directories, Observed};
use super::handover::Handover;
use super::health::{round_trip_ms_max, send_heartbeats};
use super::log_holds::LogHolds;
use super::membership;
use super::peer::server::Responder;
use super::peer::{Contacts, Deferral, MemberAddresses, PausedMember, Peers, StatusReport};
use super::retention::{LeaderFirstEntry, LogLimit, PurgeFloor, Retention};
use super::start::{NodeConfig, adopt, check_can_apply, raft_config, wait_for_recovery, watch_raft};
use super::storage::{LogStore, StateMachine};
use super::transfer::receiver::TransferReceiver;
use super::types::first_membership;
use crate::healing::contents::Contents;
use crate::healing::requests::{Healer, Healing};
use crate::healing::{Repairer, decide_checks, repair_in_background};
use crate::identity::{BootstrapId, BootstrapPhase, ClusterState, Stage, unnumbered_bootstrap};
use crate::log_time::Timekeeper;
use crate::log_time::clock::NodeClock;
use crate::members::MemberPoll;
use crate::members::facts::MemberFacts;
use crate::members::join::Joining;
use crate::members::state::{MemberMetrics, Members};
use crate::tasks;

const LOG: &str = "kvnode::raft::node";

/// Maximum time, in seconds, by which [`RaftNode::offer_sessions`] may be ahead of the applied log: half of the time
/// by which a session may be ahead.
const AHEAD_MAX: LogTime = 1_800;

/// Raft member of this node. Clones share it.
#[derive(Clone)]
pub struct RaftNode(Arc<Parts>);

/// Parts of a [`RaftNode`]. Each request clones its node, so all of them are behind one pointer.
struct Parts {
    core: Arc<Core>,
    timekeeper: Timekeeper,
    bootstrap: Arc<Bootstrap>,
    facts: Arc<MemberFacts>,
    version: Arc<ClusterVersion>,
    joining: Arc<Joining>,
    directories: Arc<Directories>,
    poll: Arc<MemberPoll>,
    handover: Arc<Handover>,
    repairer: Arc<Repairer>,
    contents: Arc<Contents>,
    responder: Arc<Responder>,
    progress: Progress,
    /// Background tasks, which the shutdown aborts.
    workers: Mutex<Vec<AbortHandle>>,
}

/// Progress of the member since its start. Its tasks and its state machine record it.
struct Progress {
    /// True once this node has again applied all entries that it may have applied before the restart.
    recovered: watch::Receiver<bool>,
    elections: Arc<AtomicU64>,
    system_changes: Arc<AtomicU64>,
    applied: Arc<Notify>,
}

impl RaftNode {
    /// Starts the member on its store. A new store begins a cluster of the given members. A sole voter elects
    /// itself at once rather than after an election timeout.
    #[inline(never)]
    pub fn start(config: &NodeConfig, store: Arc<Store>) -> BoxFuture<'_, anyhow::Result<Self>> {
        Box::pin(Self::assemble(config, store))
    }

    async fn assemble(config: &NodeConfig, store: Arc<Store>) -> anyhow::Result<Self> {
        let stored_version = VersionKeys::at_start(&store, config.cluster_version).await?;
        adopt(config, &store)?;
        let admission = Admission::new(store.clone(), config.directory_number);
        // Free the memory of the uncommitted entries: openraft reads them from the log when they are
        // committed.
        drop(store.take_uncommitted());
        let floor = PurgeFloor::of(&store);
        let leader_first_entry = LeaderFirstEntry::default();
        let transfer = TransferReceiver::new(config.node_id, store.clone(), config.disk.clone());
        let (healer, mut round_requests) = Healer::new();
        let peers = Peers {
            healer: healer.clone(),
            admission: admission.clone(),
            addresses: MemberAddresses::new(config.members.clone(), admission.clone()),
            dialer: config.dialer.clone(),
            cluster_version: config.cluster_version,
            disk: config.disk.clone(),
            store: store.clone(),
            floor: floor.clone(),
            contacts: Contacts::default(),
            control: Arc::default(),
            deferral: Deferral::default(),
            log_holds: LogHolds::default(),
            withholding: PausedMember::default(),
            snapshot_bytes_per_second_max: config.snapshot_bytes_per_second_max,
            round_limits: config.limits.round,
        };
        let log = LogStore::new(store.clone(), healer.clone());
        let pending_purge = log.pending_purge.clone();
        let (state_machine, undecided) = StateMachine::new(store.clone(), healer.clone());
        let outcomes = state_machine.outcomes.clone();
        let (recovery_done, recovered) = watch::channel(false);
        let system_changes = state_machine.system_changes.clone();
        let applied = state_machine.applied.clone();
        let progress = Progress { recovered, elections: Arc::default(), system_changes, applied };
        let options = Arc::new(raft_config(config).validate()?);
        let starting = Raft::new(config.node_id, options, peers.clone(), log, state_machine);
        // `tasks::vital_parent` calls `on_fatal` if a task of openraft panics.
        let started = round_requests.declining_during(tasks::vital_parent(&config.on_fatal, starting)).await;
        let raft = started.map_err(|error| match healer.fatal_damage() {
            Some(damage) => anyhow::Error::from(StoreError::Damaged(damage.into())),
            None => error.into(),
        })?;
        admission.set_metrics(raft.metrics());
        let retention = Retention {
            raft: raft.clone(),
            store: store.clone(),
            floor,
            leader_first_entry: leader_first_entry.clone(),
            transfer: transfer.clone(),
            holds: peers.log_holds.clone(),
            disk: config.disk.clone(),
            pending_purge,
            on_fatal: config.on_fatal.clone(),
            limit: LogLimit::new(config.retained_log_bytes, &config.limits),
        };
        let time = NodeClock::new(store, config.clock.clone());
        time.record_offsets().await.map_err(anyhow::Error::msg)?;
        let (join_result, joined) = watch::channel(None);
        let core = Arc::new(Core::new(config, raft.clone(), peers, time));
        let timeout_max = Duration::from_millis(config.election_timeout_ms.end);
        let joins = config.join.is_some();
        let round_trip_max = Duration::from_millis(round_trip_ms_max(config.election_timeout_ms.start));
        let members = Arc::new(Members::new(timeout_max, round_trip_max));
        // Each part gets only parts that exist already. So no two of them call each other.
        let timekeeper = Timekeeper::new(core.clone());
        let bootstrap = Arc::new(Bootstrap::new(core.clone()));
        let facts = Arc::new(MemberFacts::new(core.clone()));
        let version = Arc::new(ClusterVersion::new(
            core.clone(),
            bootstrap.clone(),
            timekeeper.clone(),
            facts.clone(),
            progress.system_changes.clone(),
            stored_version,
            config.first_ops.clone(),
        ));
        let recorder = Arc::new(DirectoryRecorder::new(core.clone(), bootstrap.clone(), version.clone()));
        let joining = Arc::new(Joining::new(core.clone(), members.clone(), recorder.clone(), joins, joined));
        let directories =
            Arc::new(Directories::new(core.clone(), members.clone(), version.clone(), config.is_moved));
        let poll =
            Arc::new(MemberPoll::new(core.clone(), members.clone(), directories.clone(), facts.clone()));
        let handover = Arc::new(Handover::new(core.clone(), poll.clone()));
        let repairer = Arc::new(Repairer::new(core.clone(), members));
        let contents =
            Arc::new(Contents::new(core.clone(), poll.clone(), handover.clone(), repairer.clone()));
        let responder = Arc::new(Responder {
            core: core.clone(),
            contents: contents.clone(),
            facts: facts.clone(),
            poll: poll.clone(),
            recorder: recorder.clone(),
            transfer,
            leader_first_entry,
            outcomes,
        });
        let node = Self(Arc::new(Parts {
            core,
            timekeeper,
            bootstrap,
            facts,
            version,
            joining,
            directories,
            poll,
            handover,
            repairer,
            contents,
            responder,
            progress,
            workers: Mutex::default(),
        }));
        let Parts {
            core, timekeeper, facts, joining, directories, poll, handover, repairer, contents, ..
        } = &*node.0;
        // `is_initialized` is true if the log has an entry or a vote, so this is a restart.
        let is_restart = raft.is_initialized().await?;
        if is_restart {
            let checking = async {
                directories.check_settings(&config.members, joins).map_err(anyhow::Error::msg)?;
                check_can_apply(core).await
            };
            if let Err(error) = checking.await {
                node.shutdown().await;
                return Err(error);
            }
        } else if !joins {
            // All members start with the same first entry, so any of them can become the first leader.
            let members = first_membership(&config.members)?;
            let members = members.nodes().map(|(id, member)| (*id, member.clone()));
            raft.initialize(members.collect::<BTreeMap<_, _>>()).await?;
        }
        let on_fatal = &config.on_fatal;
        if let Some(cluster) = config.join.clone() {
            if is_restart {
                join_result.send_replace(Some(Ok(())));
            }
            let joining = joining.clone();
            let task = tasks::spawn_vital("the task that joins the cluster", on_fatal, async move {
                let result =
                    if is_restart { joining.join_again(cluster).await } else { joining.join(cluster).await };
                join_result.send_replace(Some(result));
            });
            node.0.workers.lock().push(task.abort_handle());
        }
        let search_addresses: Vec<String> = match &config.join {
            Some(join) => join.addresses.clone(),
            None => {
                let others = config.members.iter().filter(|(id, _)| **id != config.node_id);
                others.map(|(_, address)| address.clone()).collect()
            }
        };
        let watchdog = core.health().watchdog().clone().watch(raft.clone(), on_fatal.clone());
        let heartbeats = send_heartbeats(raft.clone(), Duration::from_millis(config.heartbeat_ms));
        let repairing = repair_in_background(repairer.clone(), contents.clone());
        let workers = [
            tasks::spawn_vital("the purge of the log", on_fatal, retention.run()),
            tasks::spawn_vital("heartbeats", on_fatal, heartbeats),
            tasks::spawn_vital("the clock of the log", on_fatal, timekeeper.clone().run()),
            tasks::spawn_vital("the watch on the members", on_fatal, poll.clone().run()),
            tasks::spawn_vital("the watchdog", on_fatal, watchdog),
            tasks::spawn_vital("the watch on the disk", on_fatal, handover.clone().run()),
            tasks::spawn_vital(
                "the watch on data directories",
                on_fatal,
                directories.clone().run(timeout_max),
            ),
            tasks::spawn_vital("the record of the members", on_fatal, recorder.run()),
            tasks::spawn_vital("the search for the members", on_fatal, joining.clone().run(search_addresses)),
            tasks::spawn_vital("the poll of facts", on_fatal, facts.clone().run()),
            tasks::spawn_vital("the watch on the cluster version", on_fatal, node.0.version.clone().run()),
            tasks::spawn_vital("the decision on checks", on_fatal, decide_checks(core.clone(), undecided)),
            tasks::spawn_vital("the fetch of copies", on_fatal, repairer.clone().run(round_requests)),
            tasks::spawn_vital("the repair of damage", on_fatal, repairing),
        ];
        node.0.workers.lock().extend(workers.map(|worker| worker.abort_handle()));
        let store = Arc::downgrade(core.store());
        spawn(watch_raft(raft.clone(), store, healer, node.0.progress.elections.clone(), on_fatal.clone()));
        spawn(async move {
            match wait_for_recovery(&raft).await {
                Ok(()) => drop(recovery_done.send(true)),
                Err(error) => {
                    tracing::debug!(target: "kvnode::raft::start", %error, "stopped before the state was recovered")
                }
            }
        });
        Ok(node)
    }

    /// Stops Raft and all background tasks of this member.
    #[inline(never)]
    pub fn shutdown(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.0.workers.lock().drain(..).for_each(|worker| worker.abort());
            if let Err(error) = self.0.core.raft().shutdown().await {
                tracing::warn!(target: LOG, %error, "Raft did not stop cleanly");
            }
        })
    }

    pub(crate) fn core(&self) -> &Core {
        &self.0.core
    }

    pub(crate) fn facts(&self) -> &MemberFacts {
        &self.0.facts
    }

    pub(crate) fn repairer(&self) -> &Repairer {
        &self.0.repairer
    }

    pub(super) fn responder(&self) -> Arc<Responder> {
        self.0.responder.clone()
    }

    /// Replicates and applies operations. They are durable on a quorum when this function returns.
    pub fn write(&self, ops: Vec<Op>) -> impl Future<Output = Result<EntryEffect, KvError>> {
        self.0.core.write(ops, self.0.version.gate())
    }

    /// Number of this node.
    #[must_use]
    pub fn id(&self) -> u64 {
        self.0.core.id()
    }

    /// Id of the cluster.
    #[must_use]
    pub fn cluster_id(&self) -> [u8; 16] {
        self.0.core.cluster_id()
    }

    /// Returns true if this node leads, as far as it knows.
    #[must_use]
    pub fn is_leader(&self) -> bool {
        self.0.core.is_leader()
    }

    /// Returns the status of this member.
    #[must_use]
    pub fn own_status(&self) -> NodeStatus {
        self.0.core.own_status()
    }

    /// Returns once this node has applied everything that was acknowledged before the call.
    pub fn read_barrier(&self) -> impl Future<Output = Result<(), KvError>> {
        self.0.core.read_barrier()
    }

    /// Returns the leader if a majority of the voters has acknowledged it recently, and if Raft works on this
    /// node. Does not block.
    ///
    /// # Errors
    /// The reason why this node cannot serve reads and writes.
    pub fn ready(&self) -> Result<u64, String> {
        self.0.core.ready()
    }

    /// Fails while this node is behind, or does not know yet whether it is.
    pub fn check_caught_up(&self) -> Result<(), String> {
        self.0.core.catch_up().check()
    }

    /// Returns the address at which the other members know this node.
    #[must_use]
    pub fn address(&self) -> String {
        self.0.core.address()
    }

    /// Returns the leader, if a majority has acknowledged it recently.
    #[must_use]
    pub fn leader(&self) -> Option<u64> {
        self.0.core.quorum().ok()
    }

    /// Returns the members that this node knows.
    #[must_use]
    pub fn members(&self) -> Vec<Member> {
        self.0.core.members()
    }

    /// Identity of the cluster.
    #[must_use]
    pub fn cluster(&self) -> BootstrapId {
        self.0.core.admission().credentials().cluster.identity()
    }

    /// Returns the identity of the cluster for clients to remember; all zero while this node may still join a
    /// cluster with another id. The number is 0 until the cluster accepts writes, because until then, another
    /// bootstrap can replace this one.
    #[must_use]
    pub fn settled_cluster(&self) -> BootstrapId {
        let cluster = self.0.core.admission().credentials().cluster;
        let stage = self.0.bootstrap.stage();
        match cluster {
            // `Listed`: the cluster is not bootstrapped yet.
            ClusterState::Listed(_) if self.0.core.addresses().len() > 1 || self.0.joining.is_requested() => {
                BootstrapId::default()
            }
            _ if matches!(stage, Stage::Bootstrapped(BootstrapPhase::Begun | BootstrapPhase::Held))
                && !planted_bug::is("clients learn a bootstrap before the first write") =>
            {
                unnumbered_bootstrap(cluster.cluster_id())
            }
            _ => cluster.identity(),
        }
    }

    /// Returns once reads of the local state see at least what they saw before the restart.
    pub async fn wait_recovered(&self) -> Result<(), KvError> {
        let mut recovered = self.0.progress.recovered.clone();
        recovered.wait_for(|recovered| *recovered).await.map(drop).map_err(|_| stopping())
    }

    /// Returns the number of changes of keys that are reserved for the system, since the start of the node.
    /// Once this number has increased, a cache of such keys is outdated. Each change counts twice: the number is odd while
    /// one is being applied.
    #[must_use]
    pub fn system_changes(&self) -> u64 {
        self.0.progress.system_changes.load(Ordering::Acquire)
    }

    /// Waits until this node has applied anything since the last call. For one task only.
    pub(crate) async fn applied_more(&self) {
        self.0.progress.applied.notified().await;
    }

    /// Returns the number of leaders that this node has seen elected since its start. A leader that is
    /// elected again counts again.
    #[must_use]
    pub fn elections(&self) -> u64 {
        self.0.progress.elections.load(Ordering::Relaxed)
    }

    /// Returns the log time for a new write; times to live count from it.
    ///
    /// # Errors
    /// This node does not lead, or could not apply the entries of earlier leaders in time. It needs them,
    /// because their timestamps may be ahead of its clock.
    pub fn log_time(&self) -> impl Future<Output = Result<LogTime, KvError>> {
        self.0.timekeeper.log_time()
    }

    /// Sets log time to the clock of this leader, however far the clock is ahead. This shortens the time to live
    /// of all keys by the difference.
    ///
    /// # Errors
    /// Another node leads, log time is ahead of the clock, or the timestamp entry cannot be written.
    #[inline(never)]
    pub fn trust_clock(&self) -> BoxFuture<'_, Result<(), KvError>> {
        Box::pin(self.0.timekeeper.trust_clock())
    }

    /// Returns the time at which a value expires, by the wall clock of this node, in seconds since 1970; `None`:
    /// never.
    #[must_use]
    pub fn expires_at(&self, expires: Expiry) -> Option<u64> {
        expires.time().map(|time| self.0.core.time().to_wall_clock(time))
    }

    /// Returns the log time by the clock of this node. The log may be behind it, because it only advances with entries.
    #[must_use]
    pub fn log_clock(&self) -> LogTime {
        self.0.core.time().stamp(None)
    }

    /// Returns the session ids for a new connection. They have no log time unless it is sure that each later leader
    /// accepts it. A node that has just started or joined has only its own clock, which may be wrong.
    #[must_use]
    pub fn offer_sessions(&self) -> SessionGrant {
        let grant = self.grant_sessions();
        let is_sure = self.0.core.is_leader()
            && grant.issued.saturating_sub(self.0.core.store().log_time()) <= AHEAD_MAX;
        if is_sure { grant } else { SessionGrant { issued: 0, ..grant } }
    }

    /// Returns new session ids.
    #[must_use]
    pub fn grant_sessions(&self) -> SessionGrant {
        SessionGrant { issued: self.0.core.time().stamp(self.0.core.leading_term()), random: rand::random() }
    }

    /// Returns the effect that an attempt of this write would have, as far as this node has applied the log; `None` if
    /// it would be new. An outdated result does no harm: "dead" and "overtaken" say nothing about other attempts, and
    /// `None` only causes a needless entry. The rules of sessions are in `lsm/src/store/apply/sessions.rs`.
    pub(crate) fn find_write(&self, id: &WriteId) -> Option<EntryEffect> {
        self.0.core.store().find_write(&id.session, id.number, self.0.core.time().stamp(None))
    }

    /// Waits until this leader has applied all entries that its log has now.
    pub(crate) async fn apply_log(&self) -> Result<(), KvError> {
        self.log_time().await?;
        self.0.core.wait_applied(self.0.core.store().log().state().last.map_or(0, |last| last.index)).await
    }

    /// Returns the problems that this node knows without asking others: its own, and those of nodes that it
    /// refuses. Other members include them in their `cluster health`.
    #[must_use]
    pub fn problems(&self) -> Vec<Problem> {
        self.0.core.health().problems(self.id())
    }

    /// Replaces the problems that one part of this node has found. Logs the new ones.
    pub fn set_problems(&self, part: &'static str, problems: Vec<Problem>) {
        self.0.core.health().set_problems(part, problems);
    }

    /// Returns the state of all members. A member that does not answer in time is `Down`.
    #[inline(never)]
    pub fn all_status(&self) -> BoxFuture<'_, Vec<NodeStatus>> {
        Box::pin(self.0.poll.all_status())
    }

    /// Asks all members, and returns the problems of the cluster.
    #[inline(never)]
    pub fn cluster_health(&self) -> BoxFuture<'_, ClusterHealth> {
        Box::pin(self.0.poll.cluster_health())
    }

    pub(crate) fn last_health(&self) -> (ClusterHealth, Vec<MemberOverview>) {
        self.0.poll.last_health()
    }

    /// Returns an error if no majority of the voters has disk space for puts.
    ///
    /// # Errors
    /// [`KvError::Failed`], which names the voters without space.
    pub fn check_space_of_voters(&self) -> Result<(), KvError> {
        let metrics = self.0.core.raft().metrics();
        let now = metrics.borrow_watched();
        self.0.poll.members().check_space(now.membership_config.membership().voter_ids())
    }

    /// Returns the last known state of the other members, for the metrics.
    #[must_use]
    pub fn peers(&self) -> Vec<MemberMetrics> {
        self.0.poll.members().others(self.id())
    }

    /// Changes the members, or only returns what would change.
    ///
    /// # Errors
    /// The change is a mistake, no majority answers, or this node does not lead.
    #[inline(never)]
    pub fn change_members(
        &self,
        change: MemberChange,
        dry_run: bool,
    ) -> BoxFuture<'_, Result<MembersChange, KvError>> {
        let Parts { core, bootstrap, version, poll, handover, .. } = &*self.0;
        Box::pin(membership::change(core, bootstrap, version, poll, handover, change, dry_run))
    }

    /// Returns once this node belongs to a cluster: the one that it joins, or its own.
    ///
    /// # Errors
    /// The reason why the cluster refuses this node.
    #[inline(never)]
    pub fn joined(&self) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(self.0.joining.joined())
    }

    /// Returns true if the cluster knows this data directory by its number, and the directory no longer
    /// counts as moved.
    #[must_use]
    pub fn is_settled(&self) -> bool {
        self.0.directories.is_settled()
    }

    /// Waits until this node must stop because the cluster refuses it or its data directory. Returns a
    /// message that says what to do.
    #[inline(never)]
    pub fn dismissed(&self) -> BoxFuture<'_, String> {
        Box::pin(async {
            tokio::select! {
                biased;
                why = self.0.directories.dismissed(self.0.joining.join_refused()) => why,
                why = self.0.version.outgrown() => why,
            }
        })
    }

    /// Returns the membership in force on this node, and its data directory.
    #[must_use]
    pub fn observed(&self) -> Observed {
        self.0.directories.observed()
    }

    /// Returns false if the membership records another data directory for this node.
    #[must_use]
    pub fn is_recorded(&self) -> bool {
        !self.0.core.admission().runs_with_copy()
    }

    /// Makes another member the leader; returns when it leads.
    ///
    /// # Errors
    /// The reason why the member does not lead.
    #[inline(never)]
    pub fn transfer_leader(&self, to: u64) -> BoxFuture<'_, Result<(), KvError>> {
        Box::pin(self.0.handover.transfer_leader(to))
    }

    /// If this node leads, hands leadership to one of the voters that answer. Prefers those with the longest
    /// log.
    #[inline(never)]
    pub fn resign_leadership(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.0.handover.resign_leadership())
    }

    /// Hands over to a member with free disk space, because the disk of this leader has none for a write. Returns the
    /// error for the client: the next leader, or `refused` if no member can take over.
    #[inline(never)]
    pub fn leave_to_another_leader(&self, refused: KvError) -> BoxFuture<'_, KvError> {
        Box::pin(self.0.handover.leave_to_another_leader(refused))
    }

    /// Returns the version of the group, which says which entries and messages all members can read.
    #[must_use]
    pub fn cluster_version(&self) -> &ClusterVersion {
        &self.0.version
    }

    /// Returns messages for operators that are no problems, such as the members that wait for their upgrade.
    #[must_use]
    pub fn notices(&self) -> Vec<Problem> {
        let notices = self.0.facts.notices().into_iter().chain(self.0.version.notices());
        notices.take(StatusReport::PROBLEMS_MAX).collect()
    }

    /// Fetches the values that reads could not read, and repairs damaged tables. Reads at the same time wait for one
    /// attempt.
    #[inline(never)]
    pub fn heal(&self) -> BoxFuture<'_, Healing> {
        Box::pin(self.0.repairer.heal())
    }

    /// Compares all keys, revisions, expiries and values of all members. Each member reads all of its data.
    ///
    /// # Errors
    /// This node does not lead; another comparison or a rebuild runs; a member does not answer, or cannot read its data.
    #[inline(never)]
    pub fn compare_contents(&self) -> BoxFuture<'_, Result<ContentsReport, KvError>> {
        Box::pin(self.0.contents.compare_contents())
    }

    /// Replaces the contents of a running member by those of this leader. Returns when the member has installed them.
    /// If this node is the member, it hands over its leadership, and names the new leader.
    ///
    /// # Errors
    /// This node does not lead, or differs itself; the member does not answer; the others are no majority.
    #[inline(never)]
    pub fn rebuild_member(&self, id: u64) -> BoxFuture<'_, Result<(), KvError>> {
        Box::pin(self.0.contents.rebuild_member(id))
    }
}

impl std::fmt::Debug for RaftNode {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RaftNode").field("status", &self.own_status()).finish_non_exhaustive()
    }
}

#[cfg(test)]
impl RaftNode {
    pub(crate) fn raft(&self) -> &Raft<super::types::TypeConfig, StateMachine> {
        self.0.core.raft()
    }
}
