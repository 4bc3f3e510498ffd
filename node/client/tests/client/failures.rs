//! Nodes that are busy, are followers, or die during a call. A fake node blocks calls on the key `wait` until its
//! `gate` has a permit.

use std::time::Duration;

use futures::TryStreamExt as _;
use kv_api::KvError;
use kv_api::members::MemberChange;
use kv_client::{Batch, Error, Expect, Limit, Scan};
use kv_testkit::wait;
use tokio::task::JoinHandle;

use crate::fake::*;

/// Starts a call on the key `wait`, and kills the node during the call.
async fn kill_during<T: Send + 'static>(
    node: Node,
    call: impl Future<Output = T> + Send + 'static,
) -> (JoinHandle<T>, Fake, String) {
    let call = tokio::spawn(call);
    node.fake.0.arrived.notified().await;
    let (fake, address) = node.kill().await;
    (call, fake, address)
}

/// Restarts the node at the same address. It no longer blocks calls on the key `wait`.
async fn restart(fake: Fake, address: &str) -> Node {
    fake.0.gate.add_permits(1000);
    Node::start_at(fake, address).await
}

#[tokio::test]
async fn a_read_survives_a_restart() {
    let node = Node::start(Fake::default()).await;
    let client = node.client();
    node.fake.keys().map.insert("wait".into(), ("value".into(), 1));
    let (call, fake, address) = kill_during(node, async move { client.get("wait").await }).await;
    let node = restart(fake, &address).await;
    assert_eq!(call.await.unwrap().unwrap().unwrap().bytes, "value");
    assert_eq!(node.fake.count("get"), 2, "one request before the restart, one after it");
}

/// Catches: a write that fails at a restart, although its session makes another attempt safe.
#[tokio::test]
async fn a_write_survives_a_restart() {
    let node = Node::start(Fake::default()).await;
    let client = node.client();
    let batch = Batch::new().check("wait", Expect::Absent).put("wait", "value");
    let (call, fake, address) = kill_during(node, async move { client.commit(batch).await }).await;
    let node = restart(fake, &address).await;
    assert_eq!((call.await.unwrap(), node.fake.count("write")), (Ok(1), 2));
}

/// Catches: a second attempt without a session that the caller has not allowed, or that has conditions.
#[tokio::test]
async fn the_longest_batch_is_repeated_only_without_conditions_and_if_the_caller_allows_it() {
    let put = Batch::new().put("wait", "value");
    for (is_allowed, first_two, attempts) in [
        (false, put.clone().delete("other"), 1),
        (true, put.clone().delete("other"), 2),
        (true, put.clone().check("other", Expect::Absent), 1),
    ] {
        let node = Node::start(Fake::default()).await;
        let client = builder([&node.address]).retry_unknown_writes(is_allowed).build().unwrap();
        let batch = (2..u16::MAX).fold(first_two, |batch, key| batch.delete(key.to_be_bytes()));
        let (call, fake, address) = kill_during(node, async move { client.commit(batch).await }).await;
        let node = restart(fake, &address).await;
        assert_eq!(matches!(call.await.unwrap(), Err(Error::Unknown(_))), attempts == 1);
        assert_eq!(node.fake.count("plain"), attempts);
    }
}

#[tokio::test]
async fn after_an_unknown_attempt_each_error_says_that_the_write_may_have_happened() {
    let node = Node::start(Fake::default()).await;
    let client = node.client();
    node.fake.fail_next([KvError::Unknown("lost leadership".into()), KvError::Invalid("what?".into())]);
    let error = client.put("k", "v").await.unwrap_err();
    assert!(error.may_have_happened(), "{error:?}");
}

#[tokio::test]
async fn a_compacted_revision_is_requested_once() {
    let node = Node::start(Fake::default()).await;
    let client = node.client();
    node.fake.fail_next([KvError::Compacted { oldest: 7 }, KvError::Compacted { oldest: 8 }]);
    assert_eq!(client.get_at("k", 5).await, Err(Error::Compacted { oldest: 7 }));
    let scanned: Result<Vec<_>, _> = client.scan(Scan::all().at_revision(5)).try_collect().await;
    assert_eq!(scanned, Err(Error::Compacted { oldest: 8 }));
    assert_eq!((node.fake.count("get"), node.fake.count("scan")), (1, 1));
}

#[tokio::test]
async fn a_missing_right_is_reported_at_once() {
    let node = Node::start(Fake::default()).await;
    let client = node.client();
    node.fake.fail_next([KvError::denied("no"), KvError::denied("no")]);
    let error = client.put("k", "v").await.unwrap_err();
    assert_eq!((&error, error.may_have_happened()), (&Error::Denied("no".into()), false));
    assert_eq!(client.admin().flush().await, Err(Error::Denied("no".into())));
    assert_eq!(client.admin().flush().await, Ok(()));
}

#[tokio::test]
async fn a_time_to_live_outside_of_its_limits_is_not_sent() {
    let node = Node::start(Fake::default()).await;
    let client = node.client();
    let short = client.put_with_ttl("k", "v", Duration::from_millis(999)).await.unwrap_err();
    assert!(matches!(&short, Error::Invalid(why) if why.contains("999 ms")), "{short:?}");
    let long = client.put_with_ttl("k", "v", Duration::MAX).await.unwrap_err();
    assert!(matches!(long, Error::TooLarge { limit: Limit::Ttl, .. }), "{long:?}");
    assert_eq!(node.fake.count("write"), 0);
    client.put_with_ttl("k", "v", Duration::from_secs(1)).await.unwrap();
}

#[tokio::test]
async fn a_lost_connection_is_opened_again() {
    let node = Node::start(Fake::default()).await;
    let client = node.client();
    for round in 0..3 {
        client.put("k", round.to_string()).await.unwrap();
    }
    let (fake, address) = node.kill().await;
    let node = Node::start_at(fake, &address).await;
    // The client may notice the lost connection only while it writes. Then the outcome is unknown.
    let is_unknown = |put: &Result<_, Error>| put.as_ref().is_err_and(Error::may_have_happened);
    wait().until(async || client.put("k", "again").await, |put| !is_unknown(put)).await.unwrap();
    assert_eq!(client.get("k").await.unwrap().unwrap().bytes, "again");
    drop(node);
}

#[tokio::test]
async fn the_leader_is_followed_and_remembered() {
    let (leader, follower) = (Node::start(Fake::default()).await, Node::start(Fake::default()).await);
    let hint = KvError::NotLeader { leader: Some((1, leader.address.clone())) };
    follower.fake.fail_next([hint]);
    // The leader is not among the endpoints.
    let client = follower.client();
    for i in 0..5 {
        client.put(i.to_string(), "v").await.unwrap();
    }
    assert_eq!((follower.fake.count("write"), leader.fake.count("write")), (1, 5));
    // The old leader names the new one, which is then asked.
    leader.fake.fail_next([KvError::NotLeader { leader: Some((2, follower.address.clone())) }]);
    client.put("k", "v").await.unwrap();
    assert_eq!(follower.fake.count("write"), 2);
    // The named leader does not answer, so the client returns to its only endpoint.
    let (dead_address, _socket) = nowhere();
    follower.fake.fail_next([KvError::NotLeader { leader: Some((3, dead_address)) }]);
    client.put("k", "v").await.unwrap();
    assert_eq!(follower.fake.count("write"), 4, "asked before and after the dead leader");
}

/// Catches: `kvadmin … --wait` that ends too early, because it asks a removed node. The old list of that
/// node may already show the planned role.
#[tokio::test]
async fn the_leader_is_asked_for_the_members() {
    let (leader, removed) = (Node::start(Fake::default()).await, Node::start(Fake::default()).await);
    removed.fake.fail_next([KvError::NotLeader { leader: Some((1, leader.address.clone())) }]);
    let admin = removed.client().admin();
    let dry_run = false;
    admin.change_members(&MemberChange::Promote { id: 4 }, dry_run).await.unwrap();
    admin.members().await.unwrap();
    assert_eq!((leader.fake.count("members"), removed.fake.count("members")), (1, 0));
    admin.on(&removed.address).members().await.unwrap();
    assert_eq!(removed.fake.count("members"), 1);
}

#[tokio::test]
async fn a_write_waits_until_the_cluster_has_a_leader() {
    let node = Node::start(Fake::default()).await;
    let none = || KvError::NotLeader { leader: None };
    node.fake.fail_next([none(), none(), KvError::Unavailable("starting".into())]);
    node.client().put("k", "v").await.unwrap();
    assert_eq!(node.fake.count("write"), 4);
}

#[tokio::test]
async fn a_call_ends_at_its_deadline_if_two_nodes_name_each_other_as_leader() {
    let (one, other) = (Node::start(Fake::default()).await, Node::start(Fake::default()).await);
    let hint = |node: &Node| KvError::NotLeader { leader: Some((1, node.address.clone())) };
    one.fake.fail_next(std::iter::repeat_n(hint(&other), 10_000));
    other.fake.fail_next(std::iter::repeat_n(hint(&one), 10_000));
    let client = one.client().with_deadline(Duration::from_millis(300));
    let error = client.put("k", "v").await.unwrap_err();
    assert!(matches!(error, Error::Deadline { .. }), "{error:?}");
    assert!(one.fake.count("write") < 100, "the client pauses between attempts");
}

/// Catches: thousands of requests per second to a follower that names a dead leader.
#[tokio::test]
async fn a_client_pauses_between_attempts_to_reach_a_dead_leader() {
    let node = Node::start(Fake::default()).await;
    let (dead_address, _socket) = nowhere();
    let gone = KvError::NotLeader { leader: Some((3, dead_address)) };
    node.fake.fail_next(std::iter::repeat_n(gone, 10_000));
    let client = node.client().with_deadline(Duration::from_millis(300));
    assert!(matches!(client.put("k", "v").await, Err(Error::Deadline { .. })));
    assert!(node.fake.count("write") < 100, "{} times", node.fake.count("write"));
}

#[tokio::test]
async fn a_write_is_repeated_if_the_node_is_busy() {
    let node = Node::start(Fake::default()).await;
    node.fake.fail_next([KvError::Busy { retry_after_ms: 1 }, KvError::Busy { retry_after_ms: 2 }]);
    node.client().put("k", "v").await.unwrap();
    assert_eq!(node.fake.count("write"), 3);
}

#[tokio::test]
async fn a_call_that_can_never_succeed_is_not_repeated() {
    let node = Node::start(Fake::default()).await;
    node.fake.fail_next([KvError::Invalid("no".into()), KvError::Corrupt("file 3".into())]);
    let client = node.client();
    assert_eq!(client.put("k", "v").await, Err(Error::Invalid("no".into())));
    assert_eq!(client.get("k").await, Err(Error::Corrupt("file 3".into())));
    assert_eq!(node.fake.0.log.lock().unwrap().len(), 2);
}

#[tokio::test]
async fn a_call_without_an_answer_ends_at_its_deadline() {
    let node = Node::start(Fake::default()).await;
    let client = node.client().with_deadline(Duration::from_millis(200));
    let error = client.get("wait").await.unwrap_err();
    assert!(matches!(error, Error::Deadline { may_have_happened: false, .. }), "{error:?}");
    let error = client.put("wait", "v").await.unwrap_err();
    assert!(matches!(error, Error::Deadline { may_have_happened: true, .. }), "{error:?}");
    // The connection is still open.
    client.put("k", "v").await.unwrap();
    assert_eq!(node.server.connections(), 1);
}

/// Catches: a client that keeps calling a leader that hangs, although the other nodes have elected another
/// one.
#[tokio::test]
async fn after_a_call_without_an_answer_another_node_is_asked() {
    let (one, other) = (Node::start(Fake::default()).await, Node::start(Fake::default()).await);
    let client = builder([&other.address]).build().unwrap().with_deadline(Duration::from_millis(200));
    // The other node gets the first write, and names `one` as the leader.
    other.fake.fail_next([KvError::NotLeader { leader: Some((1, one.address.clone())) }]);
    client.put("k", "v").await.unwrap();
    // `one` does not answer this write, so the next one goes to the other node.
    other.fake.0.gate.close();
    _ = client.put("wait", "v").await;
    client.put("k", "v").await.unwrap();
    assert_eq!((one.fake.count("write"), other.fake.count("write k")), (2, 2));
}

/// Catches: advice to check the address of a node that runs, but has no majority and so does not answer reads.
#[tokio::test]
async fn node_that_does_not_answer_is_not_called_unreachable() {
    let (node, (gone, _socket)) = (Node::start(Fake::default()).await, nowhere());
    let client = builder([&node.address, &gone]).deadline(Duration::from_millis(300)).build().unwrap();
    let error = client.get("wait").await.unwrap_err();
    assert!(matches!(error, Error::Deadline { may_have_happened: false, .. }), "{error:?}");
}

/// Catches: a client that follows the other nodes back to a leader that hangs, and waits there. They name this
/// leader until they elect another one.
#[tokio::test]
async fn leader_that_hangs_gets_one_try_of_a_call_although_others_name_it() {
    let nodes = [(); 3].map(|()| Node::start(Fake::default()));
    let [hung, other, third] = futures::future::join_all(nodes).await.try_into().ok().unwrap();
    let hint = KvError::NotLeader { leader: Some((1, hung.address.clone())) };
    // `hung` never answers a call on the key `wait`. The other two nodes answer at once. They name `hung` as the
    // leader five times, and then execute the call.
    for node in [&other, &third] {
        node.fake.0.gate.add_permits(1_000);
        node.fake.fail_next(std::iter::repeat_n(hint.clone(), 5));
    }
    let client = builder([&hung.address, &other.address, &third.address]);
    let client = client.deadline(Duration::from_secs(3)).build().unwrap();
    assert!(client.get("wait").await.unwrap().is_none());
    assert_eq!(hung.fake.count("get"), 1);
}

#[tokio::test]
async fn a_stopping_node_finishes_its_calls_and_another_node_gets_the_next_ones() {
    let (one, other) = (Node::start(Fake::default()).await, Node::start(Fake::default()).await);
    let client = builder([&one.address, &other.address]).build().unwrap();
    let call = tokio::spawn({
        let client = client.clone();
        async move { client.put("wait", "v").await }
    });
    one.fake.0.arrived.notified().await;
    one.server.stop();
    one.fake.0.gate.add_permits(1);
    call.await.unwrap().unwrap();
    // If the node closes the connection during a write, the outcome is unknown, and the write fails.
    if client.put("k", "v").await.is_err() {
        client.put("k", "v").await.unwrap();
    }
    assert!(other.fake.count("write") > 0);
}

/// A repeated checkpoint would fail, because its directory exists. So the client requests it once, and
/// reports an unknown outcome.
#[tokio::test]
async fn a_checkpoint_is_not_repeated_and_a_compaction_is() {
    let node = Node::start(Fake::default()).await;
    let admin = node.client().admin();
    let (call, fake, address) = kill_during(node, async move { admin.checkpoint("wait").await }).await;
    let node = restart(fake, &address).await;
    assert!(call.await.unwrap().unwrap_err().may_have_happened());
    assert_eq!(node.fake.count("checkpoint"), 1);

    let node = Node::start(Fake::default()).await;
    let admin = node.client().admin();
    let (call, fake, address) =
        kill_during(node, async move { admin.compact("wait".into(), None).await }).await;
    let node = restart(fake, &address).await;
    call.await.unwrap().unwrap();
    assert_eq!(node.fake.count("compact"), 2);
}

#[tokio::test]
async fn a_failed_compaction_is_not_repeated() {
    let node = Node::start(Fake::default()).await;
    node.fake.fail_next([KvError::Failed("no room".into())]);
    let refused = node.client().admin().compact("a".into(), None).await;
    assert_eq!(refused.unwrap_err(), Error::Failed("no room".into()));
    assert_eq!(node.fake.count("compact"), 1);
}

/// Catches: a deletion of many keys whose error says that nothing has happened, although its first batch has.
#[tokio::test]
async fn error_after_the_first_batch_says_that_keys_are_deleted() {
    let node =
        Node::start(Fake::with(kv_api::Limits { batch_ops_max: 2, ..Default::default() }, CLUSTER_ID)).await;
    let denied = Error::Denied("no".into());
    for (keys, has_happened) in [(2, false), (3, true)] {
        let keys = (0..keys).map(|key| Ok(key.to_string().into())).chain([Err(denied.clone())]);
        let error = node.client().delete_keys(futures::stream::iter(keys)).await.unwrap_err();
        assert_eq!(error.may_have_happened(), has_happened, "{error}");
    }
}

/// Catches: a change of an operator whose error says that nothing has happened, although a node has begun it.
#[tokio::test]
async fn change_that_a_node_has_begun_may_have_happened() {
    let node = Node::start(Fake::default()).await;
    let (admin, refused) = (node.client().admin(), || KvError::Invalid("no".into()));
    let change = MemberChange::Remove { id: 2 };
    for dry_run in [false, true] {
        node.fake.fail_next([KvError::Unavailable("no majority in time".into()), refused()]);
        assert_eq!(admin.change_members(&change, dry_run).await.unwrap_err().may_have_happened(), !dry_run);
    }
    node.fake.fail_next([KvError::Unknown("no answer".into()), refused()]);
    assert!(admin.gc_pause(true).await.unwrap_err().may_have_happened());
}

/// Catches: a consumer or a skip that gives up at the first report of another consumer, or never.
#[tokio::test]
async fn takeover_of_a_feed_has_10_attempts() {
    let node = Node::start(Fake::default()).await;
    let client = node.client();
    let opened = futures::TryStreamExt::try_next(&mut client.feed("a")).await;
    assert!(matches!(opened, Err(Error::Refused { .. })), "{opened:?}");
    assert_eq!(node.fake.count("advance"), 10);
    let skipped = kv_client::FeedBacklog::new(&client, listed_feed()).skip_all().await;
    assert!(matches!(skipped, Err(Error::Refused { .. })), "{skipped:?}");
    assert_eq!(node.fake.count("advance"), 20);
}
