//! Starts the Raft member of a node.

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Weak};
use std::time::Duration;

use kv_api::combining::Combiner;
use kv_api::transport::Dialer;
use kv_lsm::{Fork, ForkReaders, Store};
use kv_vfs::Clock;
use kv_vlog::{Entry, OnFatal, Payload, Vote};
use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::errors::Fatal;
use openraft::{Config, Raft, SnapshotPolicy};
use tokio::sync::watch;
use tokio::time::Instant;

use super::admission::Admission;
use super::features::{Feature, Features};
use super::health::{Health, QuorumAge, heartbeat_timeout_ms, send_heartbeats};
use super::node::{RaftNode, RaftNodeInner, wait_for_recovery};
use super::node_clock::NodeClock;
use super::peer::{Contacts, Deferral, MemberAddresses, Peers, SnapshotReceiver, SnapshotTransfers};
use super::repairs::Healer;
use super::restored::Comparison;
use super::retention::{LeaderFirstEntry, PurgeFloor, Retention};
use super::storage::{LogStore, StateMachine};
use super::types::{TypeConfig, decode_membership, first_membership, sole_voter, to_vlog_vote};
use crate::disk::DiskGuard;
use crate::tasks;

/// Maximum drift of clocks during a lease.
const DRIFT: Duration = Duration::from_millis(100);

/// Parameters for joining a running cluster.
#[derive(Clone, Debug, Default)]
pub struct Join {
    /// Addresses of nodes of the cluster.
    pub addresses: Vec<String>,
    /// True if this node refuses clients without a token.
    pub requires_tokens: bool,
    /// True if this node joins without a vote.
    pub learner: bool,
}

/// Settings of a member.
#[derive(Clone)]
pub struct NodeConfig {
    /// Number of this node.
    pub node_id: u64,
    /// All members of a new cluster, this one included, with the `host:port` at which others reach them.
    pub members: BTreeMap<u64, String>,
    /// Number by which the cluster knows this data directory (file `PLACE`).
    pub directory_number: u64,
    /// True if the data directory was moved (`--moved`), and no node has led since.
    pub is_moved: bool,
    /// Makes connections to peers.
    pub dialer: Arc<dyn Dialer>,
    /// Clock for log time.
    pub clock: Arc<dyn Clock>,
    /// Time between heartbeats, in ms.
    pub heartbeat_ms: u64,
    /// Range of the random part of the election timeout, in ms.
    pub election_timeout_ms: std::ops::Range<u64>,
    /// True if the leader's lease replaces the round of messages of a linearizable read.
    pub lease_reads: bool,
    /// Maximum size of the log kept for followers, in bytes. A follower that needs older entries receives a
    /// snapshot.
    pub retained_log_bytes: u64,
    /// Maximum rate at which a leader sends snapshots, in bytes per second; 0: unlimited.
    pub snapshot_bytes_per_second_max: u64,
    /// Called when Raft has failed for good; the process must then end.
    pub on_fatal: OnFatal,
    /// True if a restarted leader resumes its term. Unsafe: only a simulation sets it. See the rules in
    /// `raft/mod.rs`.
    pub resume_term: bool,
    /// Admission of writes by free disk space.
    pub disk: DiskGuard,
    /// Features that this node supports: [`FEATURES`](super::features::FEATURES). A simulation gives fewer ones to
    /// some nodes, as if they ran an older version.
    pub features: &'static [Feature],
    /// Cluster that a node with a new directory joins. `None`: the node starts a new cluster with `members`.
    pub join: Option<Join>,
}

/// Prepares a data directory that was repaired or restored, or is a checkpoint, for its own history. A repaired or
/// restored one has data, but no members: this node becomes the only one.
fn adopt(config: &NodeConfig, store: &Store) -> anyhow::Result<()> {
    let lacks_members = || store.applied().is_some() && store.membership().is_none();
    let alone_at =
        config.members.get(&config.node_id).filter(|_| config.members.len() == 1 && config.join.is_none());
    anyhow::ensure!(
        alone_at.is_some() || !lacks_members(),
        "this repaired or restored data directory has no members: start it without --initial-cluster and \
         --join, and it forms a single-node cluster"
    );
    let fork = Fork::of(store);
    // Earlier versions mark no directory.
    if fork.is_marked()? || lacks_members() {
        let tail = store.take_uncommitted();
        if is_alone(config.node_id, store, &tail)?.unwrap_or(alone_at.is_some()) {
            // The number of the directory is random, and differs between copies.
            fork.skip_revisions(&tail, config.directory_number, ForkReaders::Clients)?;
        } else {
            fork.dismiss()?;
        }
    }
    if let Some(address) = alone_at.filter(|_| lacks_members()) {
        store.adopt_membership(sole_voter(config.node_id, address, config.directory_number)?)?;
    }
    Ok(())
}

/// Returns true if the node is the only member, before and after the uncommitted entries `tail`. `None`: the store has
/// no members.
fn is_alone(node_id: u64, store: &Store, tail: &[Entry]) -> io::Result<Option<bool>> {
    let later = tail.iter().filter_map(|entry| match &entry.payload {
        Payload::Membership(members) => Some(members.clone()),
        _ => None,
    });
    let mut is_alone = None;
    for members in store.membership().map(|(_, members)| members).into_iter().chain(later) {
        let has_no_others = decode_membership(&members)?.nodes().all(|(id, _)| *id == node_id);
        is_alone = Some(has_no_others && is_alone.unwrap_or(true));
    }
    Ok(is_alone)
}

impl RaftNode {
    /// Starts the member on its store. A new store begins a cluster of the given members. A sole voter elects
    /// itself at once rather than after an election timeout.
    pub async fn start(config: &NodeConfig, store: Arc<Store>) -> anyhow::Result<Self> {
        let raft_config = Config {
            cluster_name: "kvnode".into(),
            // openraft also uses this option as the timeout of heartbeats: see `heartbeats`.
            heartbeat_interval: heartbeat_timeout_ms(config.heartbeat_ms, config.election_timeout_ms.start),
            election_timeout_min: config.election_timeout_ms.start,
            election_timeout_max: config.election_timeout_ms.end,
            snapshot_policy: SnapshotPolicy::Never,
            // openraft must not purge the log after a snapshot: some entries may be in no table yet.
            max_in_snapshot_log_to_keep: u64::MAX,
            enable_leader_restore: Some(config.resume_term),
            enable_pre_vote: Some(true),
            // Accepts a follower whose log became shorter: its directory was emptied before the first write,
            // or is an older copy. `admission` decides which directories may take part.
            allow_log_reversion: Some(true),
            ..Config::default()
        };
        adopt(config, &store)?;
        let features = Features::open(&store, config.features).await?;
        let admission = Admission::new(store.clone(), config.directory_number);
        // Free the memory of the uncommitted entries: openraft reads them from the log when they are
        // committed.
        drop(store.take_uncommitted());
        let floor = PurgeFloor::of(&store);
        let leader_first_entry = LeaderFirstEntry::default();
        let receiving = SnapshotReceiver::default();
        let (healer, round_requests) = Healer::new();
        let peers = Peers {
            healer: healer.clone(),
            admission: admission.clone(),
            addresses: MemberAddresses::new(config.members.clone(), admission.clone()),
            dialer: config.dialer.clone(),
            disk: config.disk.clone(),
            store: store.clone(),
            floor: floor.clone(),
            quorum_age: QuorumAge::default(),
            contacts: Contacts::default(),
            control: Arc::default(),
            deferral: Deferral::default(),
            transfers: SnapshotTransfers::default(),
            snapshot_bytes_per_second_max: config.snapshot_bytes_per_second_max,
        };
        let comparison = Comparison::new(&store);
        let log = LogStore::new(store.clone()).with_healer(healer.clone());
        let pending_purge = log.pending_purge().clone();
        let (state_machine, undecided) = StateMachine::new(store.clone());
        let outcomes = state_machine.outcomes().clone();
        let system_changes = state_machine.system_changes().clone();
        let applied = state_machine.applied.clone();
        let starting =
            Raft::new(config.node_id, Arc::new(raft_config.validate()?), peers.clone(), log, state_machine);
        // `tasks::vital_parent` calls `on_fatal` if a task of openraft panics.
        let raft = tasks::vital_parent(&config.on_fatal, starting).await?;
        peers.quorum_age.set_metrics(raft.metrics());
        admission.set_metrics(raft.metrics());
        let retention = Retention {
            raft: raft.clone(),
            store: store.clone(),
            floor: floor.clone(),
            leader_first_entry: leader_first_entry.clone(),
            receiving: receiving.clone(),
            transfers: peers.transfers.clone(),
            disk: config.disk.clone(),
            pending_purge,
            on_fatal: config.on_fatal.clone(),
            keep_bytes_max: config.retained_log_bytes,
        };
        let time = NodeClock::new(store.clone(), config.clock.clone());
        time.record_offsets().await.map_err(anyhow::Error::msg)?;
        let (recovery_done, recovered) = watch::channel(false);
        let (join_result, joined) = watch::channel(None);
        let node = Self(Arc::new(RaftNodeInner {
            node_id: config.node_id,
            raft,
            store,
            peers,
            receiving,
            leader_first_entry,
            health: Health::new(&config.election_timeout_ms),
            elections: Arc::default(),
            time,
            read_lease: read_lease(config),
            read_indexes: Combiner::one_at_a_time(),
            read_indexes_of_leader: Combiner::one_at_a_time(),
            workers: Default::default(),
            recovered,
            vote_blocked_until: Instant::now().into(),
            comparison,
            is_moved: AtomicBool::new(config.is_moved),
            bootstrap_lock: Default::default(),
            healer,
            contents: Arc::default(),
            purge_floor: floor.clone(),
            figures: None.into(),
            last_handover: Arc::default(),
            writing: Arc::default(),
            disk: config.disk.clone(),
            joins: config.join.is_some(),
            joined,
            system_changes,
            applied,
            outcomes,
            features,
        }));
        // `is_initialized` is true if the log has an entry or a vote, so this is a restart.
        if node.raft.is_initialized().await? {
            if let Err(why) = node.check_settings(&config.members, config.join.is_some()) {
                node.shutdown().await;
                anyhow::bail!(why);
            }
            if let Err(damage) = node.check_can_apply().await {
                node.shutdown().await;
                return Err(damage);
            }
            node.resume_after_restart(Duration::from_millis(config.election_timeout_ms.end) + DRIFT).await?;
            if let Some(cluster) = config.join.clone() {
                join_result.send_replace(Some(Ok(())));
                node.spawn_join(node.clone().join_again(cluster), join_result, &config.on_fatal);
            }
        } else if let Some(cluster) = config.join.clone() {
            node.spawn_join(node.clone().join(cluster), join_result, &config.on_fatal);
        } else {
            // All members start with the same first entry, so any of them can become the first leader.
            let members = first_membership(&config.members)?;
            let members = members.nodes().map(|(id, member)| (*id, member.clone()));
            node.raft.initialize(members.collect::<BTreeMap<_, _>>()).await?;
        }
        let search_addresses: Vec<String> = match &config.join {
            Some(join) => join.addresses.clone(),
            None => {
                let others = config.members.iter().filter(|(id, _)| **id != config.node_id);
                others.map(|(_, address)| address.clone()).collect()
            }
        };
        let on_fatal = &config.on_fatal;
        let watchdog = node.health.watchdog().clone().watch(node.raft.clone(), on_fatal.clone());
        let heartbeats = send_heartbeats(node.raft.clone(), Duration::from_millis(config.heartbeat_ms));
        let workers = [
            tasks::spawn_vital("the purge of the log", on_fatal, retention.run()),
            tasks::spawn_vital("heartbeats", on_fatal, heartbeats),
            tasks::spawn_vital("the clock of the log", on_fatal, node.clone().run_expiry_timer()),
            tasks::spawn_vital("the watch on the members", on_fatal, node.clone().watch_members()),
            tasks::spawn_vital("the watchdog", on_fatal, watchdog),
            tasks::spawn_vital("the watch on the disk", on_fatal, node.clone().watch_disk()),
            tasks::spawn_vital("the watch on data directories", on_fatal, node.clone().watch_directories()),
            tasks::spawn_vital("the record of the members", on_fatal, node.clone().record_members()),
            tasks::spawn_vital(
                "the search for the members",
                on_fatal,
                node.clone().find_members(search_addresses),
            ),
            tasks::spawn_vital("the watch on features", on_fatal, node.clone().watch_features()),
            tasks::spawn_vital("the decision on checks", on_fatal, node.clone().decide_checks(undecided)),
            tasks::spawn_vital("the fetch of copies", on_fatal, node.clone().run_rounds(round_requests)),
            tasks::spawn_vital("the repair of damage", on_fatal, node.clone().repair_in_background()),
        ];
        node.workers.lock().extend(workers.map(|worker| worker.abort_handle()));
        let store = Arc::downgrade(node.store());
        tokio::spawn(watch_raft(node.raft.clone(), store, node.elections.clone(), on_fatal.clone()));
        let recovering = node.raft.clone();
        tokio::spawn(async move {
            match wait_for_recovery(&recovering).await {
                Ok(()) => drop(recovery_done.send(true)),
                Err(error) => tracing::debug!(%error, "stopped before the state was recovered"),
            }
        });
        Ok(node)
    }

    /// Returns the damage if recovery has left a committed entry to other members, and there are none.
    async fn check_can_apply(&self) -> anyhow::Result<()> {
        let next = self.store.applied().map_or(0, |at| at.index + 1);
        if self.addresses().len() > 1 || next >= self.store.log().committed_next() {
            return Ok(());
        }
        let store = self.store.clone();
        let checking = tasks::run_blocking(move || {
            let (bytes_max, with_values) = (0, false);
            let entries = store.log().entries(next..next + 1, bytes_max, with_values)?;
            entries.iter().try_for_each(|entry| store.can_evaluate(entry))
        });
        Ok(checking.await??)
    }

    /// Runs a task that joins the cluster, and stores its result.
    fn spawn_join(
        &self,
        joining: impl Future<Output = Result<(), String>> + Send + 'static,
        join_result: watch::Sender<Option<Result<(), String>>>,
        on_fatal: &OnFatal,
    ) {
        let joining = tasks::spawn_vital("the task that joins the cluster", on_fatal, async move {
            join_result.send_replace(Some(joining.await));
        });
        self.workers.lock().push(joining.abort_handle());
    }

    /// Continues after a restart. A sole voter starts an election at once. Any other node neither votes nor
    /// stands for election until every leader lease that it may have confirmed has expired.
    async fn resume_after_restart(&self, lease: Duration) -> anyhow::Result<()> {
        let voters: Vec<u64> = self.raft.voter_ids().collect();
        if voters == [self.node_id] {
            self.skip_terms_if_moved().await;
            let pre_vote = true;
            self.raft.trigger().elect(pre_vote).await?;
            return Ok(());
        }
        *self.vote_blocked_until.lock() = Instant::now() + lease;
        // `watch_directories` allows elections again after this time.
        self.raft.runtime_config().elect(false);
        Ok(())
    }
}

/// Returns the part of the leader's lease in which reads need no new confirmation. The rest allows for clocks
/// that run at different rates.
fn read_lease(config: &NodeConfig) -> Duration {
    // A follower waits for this time, and then for the random part of the timeout, before an election.
    let lease = Duration::from_millis(config.election_timeout_ms.end);
    if config.lease_reads { lease * 9 / 10 } else { Duration::ZERO }
}

/// Counts elected leaders until Raft stops, and then calls `on_fatal` unless the reason is a shutdown.
async fn watch_raft(
    raft: Raft<TypeConfig, StateMachine>,
    store: Weak<Store>,
    elections: Arc<AtomicU64>,
    on_fatal: OnFatal,
) {
    // `metrics` change several times with each write, `server_metrics` only with the leader or the members.
    let (metrics, mut server_metrics) = (raft.metrics(), raft.server_metrics());
    drop(raft); // The core runs as long as a `Raft` exists.
    let mut last_leader = None;
    loop {
        let leader = {
            let now = server_metrics.borrow_watched();
            // `vote` is durable, and may be older than `current_leader`. Its leader is then already counted.
            (now.current_leader.is_some() && now.vote.committed).then(|| to_vlog_vote(&now.vote))
        };
        if leader.is_some() && leader != last_leader {
            last_leader = leader;
            elections.fetch_add(1, Relaxed);
            if let Some(Vote { term, node: Some(node), .. }) = leader {
                tracing::info!("node {node} leads in term {term}");
            }
        }
        if server_metrics.changed().await.is_err() {
            break;
        }
    }
    // The core stores the reason for its end before it closes the channels. After a panic, there is none, and
    // `VitalRuntime` has called `on_fatal`.
    let state = metrics.borrow_watched().running_state.clone();
    match state {
        Ok(()) | Err(Fatal::Stopped) => {}
        // The store reports its own failure, too. Either thread may be the first, so both say the same.
        Err(failure) => match store.upgrade().and_then(|store| store.failure()) {
            Some(why) => on_fatal(&crate::process::cannot_write(&why)),
            None => on_fatal(&format!("Raft has failed: {failure}")),
        },
    }
}
