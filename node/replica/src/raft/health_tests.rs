//! Tests of the quorum and of the watchdog.

use std::sync::mpsc;

use kv_vfs::SystemClock;

use super::*;
use crate::raft::storage_tests::{new_store, single_node};
use crate::raft::{NodeConfig, RaftNode};

const MAX: Duration = Duration::from_secs(2);

fn view(leader: Option<u64>, acked_ms: Option<u64>) -> View {
    View { leader, is_only_voter: false, acked: acked_ms.map(Duration::from_millis) }
}

/// Catches: a node that reports "ready" after the loss of the majority, because the last committed vote
/// still names a leader.
#[test]
fn leader_counts_only_while_a_majority_acknowledges_it() {
    assert_eq!(view(Some(2), Some(2_000)).leader(MAX), Ok(2));
    let lost = view(Some(2), Some(2_100)).leader(MAX).unwrap_err();
    assert!(lost.contains("no quorum") && lost.contains("for 2.1 s"), "{lost}");
    let restarted = view(Some(2), None).leader(MAX).unwrap_err();
    assert!(restarted.contains("since this node was started"), "{restarted}");
}

#[test]
fn an_election_is_distinguished_from_a_lost_quorum() {
    assert!(view(None, Some(700)).leader(MAX).unwrap_err().contains("in progress"));
    assert!(view(None, Some(7_000)).leader(MAX).unwrap_err().contains("no quorum"));
}

#[test]
fn sole_voter_is_its_own_quorum() {
    let alone = View { leader: Some(1), is_only_voter: true, acked: None };
    assert_eq!(alone.leader(MAX), Ok(1));
    assert!(View { leader: None, ..alone }.leader(MAX).is_err());
}

#[tokio::test(start_paused = true)]
async fn acknowledgement_that_is_reported_late_does_not_replace_a_newer_one() {
    let election_timeout_ms = 500..1000;
    let health = Health::new(&election_timeout_ms);
    tokio::time::advance(Duration::from_secs(10)).await;
    let acked = || health.acked.lock().map(|acked| acked.elapsed());
    health.record_quorum_age(Some(100));
    health.record_quorum_age(None);
    health.record_quorum_age(Some(5_000));
    assert_eq!(acked(), Some(Duration::from_millis(100)));
    health.record_quorum_age(Some(20));
    assert_eq!(acked(), Some(Duration::from_millis(20)));
}

/// Catches: a node that continues to run without Raft.
#[tokio::test(flavor = "multi_thread")]
async fn panic_in_the_core_ends_the_process() {
    let store = new_store();
    let (sender, reports) = mpsc::channel();
    let on_fatal: OnFatal = Arc::new(move |why: &str| drop(sender.send(why.to_owned())));
    let config = NodeConfig { on_fatal, ..single_node(Arc::new(SystemClock::default())) };
    let node = RaftNode::start(&config, store.clone()).await.unwrap();
    node.raft().external_request(|_| panic!("on purpose")).await.unwrap();
    assert!(reports.recv().unwrap().contains("panicked"));
    node.shutdown().await;
    store.close().unwrap();
}

/// Catches: calls that wait for a node whose core hangs.
#[tokio::test]
async fn calls_end_while_the_core_is_silent() {
    let watchdog = Watchdog::default();
    watchdog.check_answers().unwrap();
    let call = tokio::spawn({
        let watchdog = watchdog.clone();
        async move { watchdog.answer(std::future::pending::<()>()).await }
    });
    watchdog.is_silent.send_replace(true);
    assert!(call.await.unwrap().unwrap_err().contains("is its disk slow?"));
    assert!(watchdog.check_answers().is_err());
    assert_eq!(watchdog.answer(async { 7 }).await, Ok(7), "it has answered nevertheless");
}

/// Catches: a node that still reports "ready" while the core hangs.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn core_that_hangs_makes_the_node_unready_and_then_ends_it() {
    let store = new_store();
    let node = RaftNode::start(&single_node(Arc::new(SystemClock::default())), store.clone()).await.unwrap();
    node.raft().wait(None).current_leader(1, "it is alone").await.unwrap();
    let watchdog = Watchdog {
        interval: Duration::from_millis(1),
        refuses_after: Duration::from_millis(50),
        hangs_after: Duration::from_millis(100),
        ends_after: Duration::from_millis(200),
        ..Watchdog::default()
    };
    let (sender, reports) = mpsc::channel();
    let on_fatal: OnFatal = Arc::new(move |why: &str| sender.send(why.to_owned()).unwrap());
    // Make the core hang until `release` is dropped. It blocks one of the worker threads.
    let (release, released) = mpsc::channel::<()>();
    node.raft()
        .external_request(move |_| {
            let _ = released.recv();
        })
        .await
        .unwrap();
    watchdog.clone().watch(node.raft().clone(), on_fatal).await;
    watchdog.check_answers().expect("clients cannot use another node");
    let why = reports.recv().unwrap();
    assert!(why.contains("Raft has not answered"), "{why}");
    assert!(watchdog.check().unwrap_err().contains("the process ends after"));
    drop(release);
    node.shutdown().await;
    store.close().unwrap();
}
