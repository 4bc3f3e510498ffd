//! Runs openraft's test suite for log storage and state machines on kv-vlog and kv-lsm.
//!
//! 26 of the 47 tests run on one store. The same 26 and 7 more run with a power loss, and a new open, after
//! each call that changes something ([`reopened`]). The other 14 need operations that the engine refuses,
//! because its log may hold the only copy of a value:
//!
//! - a log that does not begin with entry 0, although nothing was purged: `last_membership_in_log`,
//!   `last_membership_in_log_multi_step`, `get_membership_from_log_and_empty_sm`,
//!   `get_initial_state_re_apply_committed`;
//! - purging entries that were applied but never in the log. Only flushed entries can be purged, and a flush
//!   waits until the log has them: `get_initial_state_membership_from_empty_log_and_sm`,
//!   `get_initial_state_membership_from_sm_inlog_is_smaller`,
//!   `get_initial_state_membership_from_log_insm_is_smaller`, `get_initial_state_last_log_lt_sm`,
//!   `get_initial_state_last_log_lt_sm_past_snapshot`, `last_id_in_log`;
//! - purging entries that are not applied: `get_initial_state_sm_lt_purged`;
//! - purging beyond the last entry: `get_log_state`, `purge_logs_upto_20`;
//! - applying an entry that does not follow the last one: `last_applied_state`.

mod reopened;

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;

use kv_api::transport::TcpDialer;
use kv_lsm::{Environment, Options, Store, StoreIdentity};
use kv_vfs::{Clock, MemVfs, Reserve, SystemClock, ThreadExecutor};
use kv_vlog::{Entry, Payload, Position};
use openraft::storage::{RaftLogReader as _, RaftLogStorage as _};
use openraft::testing::log::{StoreBuilder, Suite};

use super::start::NodeConfig;
use super::storage::{LogStore, StateMachine};
use super::types::TypeConfig;
use crate::disk::DiskGuard;
use crate::healing::requests::Healer;
use reopened::ReopenedNode;

/// Store that is stopped when dropped, so that its threads end. It is not closed: `close` would wait for
/// entries that a test has applied but never appended.
struct StoppedOnDrop(Arc<Store>);

impl Drop for StoppedOnDrop {
    fn drop(&mut self) {
        self.0.stop();
    }
}

/// Identity of the store.
const IDENTITY: StoreIdentity = StoreIdentity { cluster_id: [7; 16], node_id: 1, incarnation: 1 };

fn dir() -> &'static Path {
    Path::new("/data")
}

/// Returns a disk with an empty data directory, which survives a power loss.
pub(crate) fn disk_with_directory() -> MemVfs {
    let disk = MemVfs::new();
    kv_vfs::create_dir(&disk, dir()).unwrap();
    disk
}

/// Returns the settings of a single node.
pub(crate) fn single_node(clock: Arc<dyn Clock>) -> NodeConfig {
    let empty_reserve = Reserve::open(Arc::new(MemVfs::new()), "/RESERVE".into(), 0);
    NodeConfig {
        join: None,
        first_ops: Vec::new(),
        snapshot_bytes_per_second_max: 0,
        limits: Default::default(),
        node_id: 1,
        members: BTreeMap::from([(1, "127.0.0.1:1".into())]),
        directory_number: 1,
        is_moved: false,
        dialer: Arc::new(TcpDialer),
        clock,
        heartbeat_ms: 100,
        election_timeout_ms: 500..1_000,
        lease_reads: false,
        retained_log_bytes: u64::MAX,
        on_fatal: Arc::new(|_| {}),
        disk: DiskGuard::new(empty_reserve, &Default::default()),
        cluster_version: kv_api::transport::CLUSTER_VERSION,
    }
}

/// Returns an empty store on its own disk.
pub(crate) fn new_store() -> Arc<Store> {
    store_on(&disk_with_directory())
}

/// Opens the store on a disk.
pub(crate) fn store_on(disk: &MemVfs) -> Arc<Store> {
    let environment = Environment {
        vfs: Arc::new(disk.clone()),
        clock: Arc::new(SystemClock::default()),
        executor: Arc::new(ThreadExecutor),
    };
    Store::open(&environment, dir(), Options::default(), Some(IDENTITY)).unwrap()
}

/// Catches: a leader that reads parts from its disk for the slower follower, or keeps them after a stream has ended.
#[tokio::test(flavor = "multi_thread")]
async fn entries_stay_in_memory_until_each_stream_has_read_them() {
    let store = StoppedOnDrop(new_store());
    let log = store.0.log();
    let blank = |index| Entry { at: Position { term: 1, index }, time: 0, payload: Payload::Blank };
    log.append((0..4).map(blank).collect(), Box::new(drop)).unwrap();
    log.wait_durable().unwrap();
    let first_cached = || (0..4).find(|index| log.cached_entries(*index..4, u64::MAX, true).is_some());
    let mut storage = LogStore::new(store.0.clone(), Healer::new().0);
    let (mut slow, mut fast) = (storage.get_log_reader().await, storage.get_log_reader().await);
    slow.limited_get_log_entries(0, 1).await.unwrap();
    fast.limited_get_log_entries(0, 4).await.unwrap();
    log.uncache(4);
    assert_eq!(first_cached(), Some(1));
    slow.limited_get_log_entries(1, 3).await.unwrap();
    assert_eq!(first_cached(), Some(3));
    drop(slow);
    assert_eq!(first_cached(), None);
}

struct Builder;

impl StoreBuilder<TypeConfig, LogStore, StateMachine, StoppedOnDrop> for Builder {
    async fn build(
        &self,
    ) -> Result<(StoppedOnDrop, LogStore, StateMachine), openraft::StorageError<TypeConfig>> {
        let store = new_store();
        Ok((
            StoppedOnDrop(store.clone()),
            LogStore::new(store.clone(), Healer::new().0),
            StateMachine::new(store, Healer::new().0).0,
        ))
    }
}

type Tests = Suite<TypeConfig, LogStore, StateMachine, Builder, StoppedOnDrop>;

/// Builds nodes that lose power after each change: see [`ReopenedNode`].
struct ReopenedNodeBuilder;

impl StoreBuilder<TypeConfig, ReopenedNode, ReopenedNode> for ReopenedNodeBuilder {
    async fn build(&self) -> Result<((), ReopenedNode, ReopenedNode), openraft::StorageError<TypeConfig>> {
        let node = ReopenedNode::new();
        Ok(((), node.clone(), node))
    }
}

type ReopenedNodeTests = Suite<TypeConfig, ReopenedNode, ReopenedNode, ReopenedNodeBuilder, ()>;

/// Defines tests that run on one store, with threads.
macro_rules! suite {
    ($($name:ident),+ $(,)?) => { $(
        #[tokio::test(flavor = "multi_thread")]
        async fn $name() -> io::Result<()> {
            let (guard, log, machine) = Builder.build().await.unwrap();
            let tested = Tests::$name(log, machine).await;
            drop(guard);
            tested
        }
    )+ };
}

/// Defines tests with a power loss and a new open after each call that changes something.
macro_rules! suite_with_power_loss {
    ($($name:ident),+ $(,)?) => { mod with_loss_of_power { $(
        #[tokio::test]
        async fn $name() -> std::io::Result<()> {
            let node = super::ReopenedNode::new();
            super::ReopenedNodeTests::$name(node.clone(), node).await
        }
    )+ } };
}

/// Defines each test of the list twice: on one store, and with power losses.
macro_rules! both {
    ($($name:ident),+ $(,)?) => {
        suite!($($name),+);
        suite_with_power_loss!($($name),+,
            // These tests purge entries that are not flushed. `ReopenedNode` applies and flushes them first.
            get_initial_state_log_ids,
            try_get_log_entry,
            get_log_id,
            purge_logs_upto_0,
            purge_logs_upto_5,
            append_to_log,
        );
    };
}

both!(
    last_membership_in_log_initial,
    get_membership_initial,
    get_membership_from_empty_log_and_sm,
    get_membership_from_log_le_sm_last_applied,
    get_membership_from_log_gt_sm_last_applied_1,
    get_membership_from_log_gt_sm_last_applied_2,
    get_initial_state_without_init,
    get_initial_state_with_state,
    get_initial_state_last_log_gt_sm,
    get_initial_state_inverted_log_order,
    get_initial_state_conflict_at_same_index,
    save_vote,
    get_log_entries,
    limited_get_log_entries,
    leader_bounded_stream,
    entries_stream,
    log_reader_reads_new_entries,
    initial_logs,
    delete_logs_after_11,
    delete_logs_after_5,
    delete_logs_after_0,
    delete_logs_after_none,
    snapshot_meta,
    snapshot_meta_optional,
    apply_single,
    apply_multiple,
);

#[tokio::test]
async fn a_snapshot_is_transferred_with_loss_of_power() -> io::Result<()> {
    ReopenedNodeTests::transfer_snapshot(&ReopenedNodeBuilder).await
}
