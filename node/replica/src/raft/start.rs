//! Settings of the Raft member of a node, and the steps of its start.

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};

use kv_api::blocking::run_blocking;
use kv_api::transport::Dialer;
use kv_lsm::{Fork, ForkReaders, Store};
use kv_vfs::Clock;
use kv_vlog::{Entry, OnFatal, Op, Payload, Vote};
use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::errors::Fatal;
use openraft::metrics::WaitError;
use openraft::{Config, Raft, RaftMetrics, SnapshotPolicy};

use super::core::Core;
use super::health::heartbeat_timeout_ms;
use super::storage::StateMachine;
use super::types::{TypeConfig, decode_membership, sole_voter, to_vlog_vote};
use crate::disk::DiskGuard;
use crate::healing::requests::Healer;

const LOG: &str = "kvnode::raft::start";

/// Parameters for joining a running cluster.
#[derive(Clone, Debug, Default)]
pub struct Join {
    /// Addresses of nodes of the cluster.
    pub addresses: Vec<String>,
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
    /// Limit of the log kept for followers, as the setting `raft.retained_log_bytes`. A follower that needs older entries
    /// receives a transfer.
    pub retained_log_bytes: u64,
    /// Maximum rate at which a leader sends transfers, in bytes per second; 0: unlimited.
    pub snapshot_bytes_per_second_max: u64,
    /// Limits that no setting changes.
    pub limits: crate::FixedLimits,
    /// Called when Raft has failed for good; the process must then end.
    pub on_fatal: OnFatal,
    /// Admission of writes by free disk space.
    pub disk: DiskGuard,
    /// [Cluster version](super::ClusterVersion) of this program. A test gives other ones to some nodes.
    pub cluster_version: u32,
    /// Cluster that a node with a new directory joins. `None`: the node starts a new cluster with `members`.
    pub join: Option<Join>,
    /// Operations that this node adds to the first entry of a new store.
    pub first_ops: Vec<Op>,
}

/// Prepares a data directory that was repaired or restored, or is a checkpoint, for its own history. A repaired or
/// restored one has data, but no members: this node becomes the only one.
pub(super) fn adopt(config: &NodeConfig, store: &Store) -> anyhow::Result<()> {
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

/// Returns the options of openraft.
pub(super) fn raft_config(config: &NodeConfig) -> Config {
    Config {
        cluster_name: "kvnode".into(),
        // openraft also uses this option as the timeout of heartbeats: see `heartbeats`.
        heartbeat_interval: heartbeat_timeout_ms(config.heartbeat_ms, config.election_timeout_ms.start),
        election_timeout_min: config.election_timeout_ms.start,
        election_timeout_max: config.election_timeout_ms.end,
        snapshot_policy: SnapshotPolicy::Never,
        // openraft must not purge the log after a snapshot: some entries may be in no table yet.
        max_in_snapshot_log_to_keep: u64::MAX,
        // `Directories::run` decides when this node may be a candidate. With either of these options, a restarted node
        // could start an election before that.
        enable_elect: false,
        enable_leader_restore: Some(false),
        enable_pre_vote: Some(true),
        // Accepts a follower whose log became shorter: its directory was emptied before the first write,
        // or is an older copy. `admission` decides which directories may take part.
        allow_log_reversion: Some(true),
        ..Config::default()
    }
}

/// Returns the damage if recovery has left a committed entry to other members, and there are none.
pub(super) async fn check_can_apply(core: &Core) -> anyhow::Result<()> {
    let next = core.store().applied().map_or(0, |at| at.index + 1);
    if core.addresses().len() > 1 || next >= core.store().log().committed_next() {
        return Ok(());
    }
    let store = core.store().clone();
    let checking = run_blocking(move || {
        let (bytes_max, with_values) = (0, false);
        let entries = store.log().entries(next..next + 1, bytes_max, with_values)?;
        entries.iter().try_for_each(|entry| store.can_evaluate(entry))
    });
    Ok(checking.await??)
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
        let end = self.0.fetch_min(last_log, Relaxed).min(last_log);
        committed.is_some_and(|committed| committed >= end)
    }
}

/// Counts elected leaders until Raft stops, and then calls `on_fatal` unless the reason is a shutdown.
pub(super) async fn watch_raft(
    raft: Raft<TypeConfig, StateMachine>,
    store: Weak<Store>,
    healer: Healer,
    elections: Arc<AtomicU64>,
    on_fatal: OnFatal,
) {
    // `metrics` change several times with each write, `server_metrics` at most once with each request of a leader.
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
                tracing::info!(target: LOG, "node {node} leads in term {term}");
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
        Err(_) if let Some(damage) = healer.fatal_damage() => crate::fatal::report_damage(&on_fatal, damage),
        // The store reports its own failure, too. Either thread may be the first, so both say the same.
        Err(failure) => match store.upgrade().and_then(|store| store.failure()) {
            Some(why) => on_fatal(&crate::fatal::cannot_write(&why)),
            None => on_fatal(&format!("Raft has failed: {failure}")),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Catches: reads that wait until clients pause, because newer entries arrive all the time. Also a wait for entries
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
