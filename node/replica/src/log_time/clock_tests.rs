//! Tests of log time on a single node.

use kv_vfs::{ManualClock, MemVfs, Survival, SystemClock};
use kv_vlog::{Compression, Expiry, Op, OpValue, StoredValue};

use super::*;
use crate::raft::RaftNode;
use crate::raft::storage_tests::{disk_with_directory, new_store, single_node, store_on};

const NOW: u64 = 1_700_000_000;

fn clock() -> Arc<ManualClock> {
    let clock = Arc::new(ManualClock::default());
    clock.advance(Duration::from_secs(NOW));
    clock
}

/// Clock whose wall time the test sets, while its other time stands still.
#[derive(Debug, Default)]
struct Wall(std::sync::atomic::AtomicU64);

impl Clock for Wall {
    fn unix_ms(&self) -> u64 {
        self.0.load(std::sync::atomic::Ordering::Relaxed)
    }

    fn monotonic(&self) -> Duration {
        Duration::ZERO
    }
}

/// Catches: a follower that stores entries of a new leader, forgets in a power loss that this leader is behind, and
/// lets values expire early when it leads.
#[tokio::test]
async fn lower_log_time_of_a_new_leader_is_durable_before_its_entries() {
    let (disk, clock) = (disk_with_directory(), clock());
    let store = store_on(&disk);
    let time = NodeClock::new(store.clone(), clock.clone());
    time.record_offsets().await.unwrap();
    let ahead = time.stamp(None);
    time.follow([(5, ahead - 100), (5, 0)]).await.unwrap();
    store.stop();

    let store = store_on(&disk.crash_clone(&Survival::Synced));
    clock.advance(Duration::from_secs(10));
    let restarted = NodeClock::new(store.clone(), clock);
    // A recorded offset may be one second lower.
    assert!((ahead - 91..=ahead - 90).contains(&restarted.stamp(None)));
    store.stop();
}

async fn start(clock: Arc<dyn Clock>) -> (RaftNode, Arc<Store>) {
    start_on(&disk_with_directory(), clock).await
}

async fn start_on(disk: &MemVfs, clock: Arc<dyn Clock>) -> (RaftNode, Arc<Store>) {
    let store = store_on(disk);
    let node = RaftNode::start(&single_node(clock), store.clone()).await.unwrap();
    node.raft().wait(None).current_leader(1, "it is alone").await.unwrap();
    (node, store)
}

fn put(expires: Expiry) -> Vec<Op> {
    let value = StoredValue::expiring(b"k", "v".into(), &Compression::default(), expires);
    vec![Op::Put { key: "k".into(), value: OpValue::Full(value) }]
}

/// Catches: reads that append timestamp entries although no key has expired, or one entry for each
/// read.
#[tokio::test(flavor = "multi_thread")]
async fn read_appends_a_timestamp_only_if_a_key_may_have_expired() {
    let clock = clock();
    let (node, store) = start(clock.clone()).await;
    node.write(put(Expiry::NEVER)).await.unwrap();
    let applied = store.applied().unwrap().index;
    clock.advance(Duration::from_secs(100));
    node.read_barrier().await.unwrap();
    assert_eq!((store.applied().unwrap().index, u64::from(store.log_time())), (applied, NOW));

    let now = node.log_time().await.unwrap();
    node.write(put(Expiry::after(now, Duration::from_secs(3)))).await.unwrap();
    assert_eq!(u64::from(store.log_time()), NOW + 100);
    clock.advance(Duration::from_secs(3));
    node.read_barrier().await.unwrap();
    assert!(store.get(b"k", None).unwrap().is_some(), "it expires after the last of its 3 s");
    clock.advance(Duration::from_secs(1));
    for _ in 0..5 {
        node.read_barrier().await.unwrap();
    }
    assert_eq!(store.get(b"k", None).unwrap(), None);
    // One entry for the put, and one timestamp entry for all reads.
    assert_eq!((store.applied().unwrap().index, u64::from(store.log_time())), (applied + 2, NOW + 104));
    node.shutdown().await;
    store.close().unwrap();
}

/// Catches: a machine that was off for months, and whose expired keys stay readable for months more.
#[tokio::test(flavor = "multi_thread")]
async fn clock_far_ahead_is_adopted_at_once_on_request() {
    let (disk, wall) = (disk_with_directory(), Arc::new(Wall::default()));
    let set = |seconds: u64| wall.0.store(seconds * 1000, std::sync::atomic::Ordering::Relaxed);
    set(NOW);
    let (node, store) = start_on(&disk, wall.clone()).await;
    let in_90_days = NOW + 90 * 86_400;
    let now = node.log_time().await.unwrap();
    node.write(put(Expiry::after(now, Duration::from_secs(3600)))).await.unwrap();
    set(in_90_days);
    assert_eq!(node.log_time().await.unwrap(), now, "the clock of a running node jumps");
    assert_eq!(node.core().time().problem(1), None);
    set(NOW);
    node.core().time().record_offsets().await.unwrap();
    node.shutdown().await;
    store.close().unwrap();

    set(in_90_days);
    let (node, store) = start_on(&disk, wall).await;
    assert_eq!(node.log_time().await.unwrap(), now);
    let problem = node.core().time().problem(1).unwrap();
    // 90 days, as `humantime` formats them.
    assert!(problem.message.contains("2months 29days"), "{}", problem.message);
    assert_eq!(problem.command.as_deref(), Some("kvadmin cluster trust-clock"));
    assert!(store.get(b"k", None).unwrap().is_some());
    node.trust_clock().await.unwrap();
    assert_eq!(u64::from(store.log_time()), in_90_days);
    assert_eq!(node.core().time().to_wall_clock(store.log_time()), in_90_days);
    assert_eq!(store.get(b"k", None).unwrap(), None);
    assert_eq!(node.core().time().problem(1), None);
    node.shutdown().await;
    store.close().unwrap();
}

#[tokio::test]
async fn follower_has_no_log_time_for_writes() {
    let (store, mut config) = (new_store(), single_node(Arc::new(SystemClock::default())));
    config.members.insert(2, "127.0.0.1:2".into());
    let node = RaftNode::start(&config, store.clone()).await.unwrap();
    assert_eq!(node.log_time().await, Err(kv_api::KvError::NotLeader { leader: None }));
    assert_eq!(node.offer_sessions().issued, 0, "its clock may be wrong");
    node.shutdown().await;
    store.stop();
}

/// Catches: sessions that a leader issues by its own clock, and that the next leader takes for dead.
#[tokio::test(flavor = "multi_thread")]
async fn leader_offers_sessions_only_while_its_clock_is_near_its_log() {
    let clock = clock();
    let (node, store) = start_on(&disk_with_directory(), clock.clone()).await;
    node.write(put(Expiry::NEVER)).await.unwrap();
    clock.advance(Duration::from_secs(1_800));
    assert_eq!(u64::from(node.offer_sessions().issued), NOW + 1_800);
    clock.advance(Duration::from_secs(1));
    assert_eq!(node.offer_sessions().issued, 0);
    node.shutdown().await;
    store.close().unwrap();
}
