//! Successful calls.

use bytes::Bytes;
use futures::future::join_all;
use kv_api::{KvError, Limit, Limits};
use kv_client::{Batch, CasOutcome, Client, Error, Expect, WriteOutcome};
use tokio::task::JoinSet;

use crate::fake::*;

#[tokio::test]
async fn a_value_can_be_put_read_and_deleted() {
    let node = Node::start(Fake::default()).await;
    let client = node.client();
    assert_eq!(client.get("k").await, Ok(None));
    let revision = client.put("k", "hello").await.unwrap();
    let value = client.get("k").await.unwrap().unwrap();
    assert_eq!((&value.bytes[..], value.revision, value.value_bytes), (&b"hello"[..], revision, 5));
    let part = client.get_range("k", 1, 3).await.unwrap().unwrap();
    assert_eq!((&part.bytes[..], part.value_bytes), (&b"ell"[..], 5));
    client.delete("k").await.unwrap();
    assert_eq!(client.stale().get("k").await, Ok(None));
}

#[tokio::test]
async fn a_refused_write_returns_the_current_revision() {
    let node = Node::start(Fake::default()).await;
    let client = node.client();
    let batch = Batch::new().put("a", "1").put("b", "2").delete("c");
    assert!(matches!(client.write(batch).await, Ok(WriteOutcome::Done { .. })));
    let refused = Batch::new().check("a", Expect::Absent).put("b", "3");
    assert!(matches!(client.write(refused).await, Ok(WriteOutcome::Refused { check: 0, current: Some(_) })));

    let CasOutcome::Done { revision } = client.compare_and_set("n", Expect::Absent, "1").await.unwrap()
    else {
        panic!()
    };
    let done = client.compare_and_set("n", Expect::Revision(revision), "2").await.unwrap();
    assert!(matches!(done, CasOutcome::Done { .. }));
    let late = client.compare_and_set("n", Expect::Revision(revision), "3").await.unwrap();
    assert!(matches!(late, CasOutcome::Conflict { current: Some(now) } if now != revision));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_values_are_read_with_one_request_after_the_first_reads() {
    let node = Node::start(Fake::default()).await;
    let client = node.client();
    // The pattern repeats after 251 bytes, so that misplaced blocks are noticed.
    let value: Bytes = (0..20 << 20).map(|i: u32| (i % 251) as u8).collect::<Vec<_>>().into();
    client.put("large", value.clone()).await.unwrap();
    // A get makes two requests until the client expects a large value, and then only one.
    for _ in 0..10 {
        assert_eq!(client.get("large").await.unwrap().unwrap().bytes, value);
    }
    assert!(node.fake.count("get") < 20, "fewer than two requests for each of the 10 reads");
    // Now the client expects a large value. It must also read small ones.
    client.put("small", "s").await.unwrap();
    for _ in 0..10 {
        assert_eq!(client.get("small").await.unwrap().unwrap().bytes, "s");
    }
    let part = client.get_range("large", 19 << 20, 5 << 20).await.unwrap().unwrap();
    assert_eq!(part.bytes, value.slice(19 << 20..));
}

/// Starts a call that lasts until the result is dropped. Calls are combined only while the connection is in use.
async fn start_waiting_call(node: &Node, client: &Client) -> JoinSet<()> {
    let (client, mut calls) = (client.clone(), JoinSet::new());
    calls.spawn(async move { drop(client.get("wait").await) });
    node.fake.0.arrived.notified().await;
    calls
}

/// Catches: a read that gets the value of another one, or the error of another one.
#[tokio::test]
async fn short_reads_at_the_same_time_share_a_request() {
    let node = Node::start(Fake::default()).await;
    let client = node.client();
    let _waiting = start_waiting_call(&node, &client).await;
    let value_of = |n: usize| "v".repeat(if n.is_multiple_of(20) { 1000 + n } else { n });
    for n in 0..100 {
        client.put(n.to_string(), value_of(n)).await.unwrap();
    }
    let read_all = || async {
        let found = join_all((0..101).map(|n| client.get(n.to_string()))).await;
        for (n, found) in found.into_iter().enumerate() {
            let expected = (n < 100).then(|| value_of(n));
            assert_eq!(found.unwrap().map(|value| value.bytes), expected.map(Bytes::from), "{n}");
        }
    };
    read_all().await;
    // The node reads the five long values only with requests of their own.
    assert_eq!((node.fake.count("multi_get"), node.fake.count("get ")), (1, 1 + 5));
    // If the node refuses the common request, each read gets a request of its own, and the next reads, too.
    node.fake.fail_next([KvError::denied("no right for one of the keys")]);
    read_all().await;
    assert_eq!((node.fake.count("multi_get"), node.fake.count("get ")), (2, 1 + 106));
    join_all((0..64).map(|_| client.get("1"))).await;
    assert_eq!((node.fake.count("multi_get"), node.fake.count("get ")), (2, 1 + 170));
    read_all().await;
    assert_eq!((node.fake.count("multi_get"), node.fake.count("get ")), (3, 1 + 175));
    // A request has at most 128 reads.
    join_all((0..129).map(|_| client.get("1"))).await;
    assert_eq!((node.fake.count("multi_get"), node.fake.count("get ")), (4, 1 + 176));
}

/// Catches: a write that returns the revision of another one, or fails because of another one.
#[tokio::test]
async fn short_writes_at_the_same_time_share_a_batch() {
    let node = Node::start(Fake::default()).await;
    let client = node.client();
    // From here on, the client expects writes at the same time.
    join_all(["x", "y"].map(|key| client.delete(key))).await;
    let put = async |key: usize, value: &'static str| {
        let revision = client.put(key.to_string(), value).await.unwrap();
        (key, revision)
    };
    for (value, errors, requests) in [
        ("a", vec![], 1),
        // If the node refuses the common batch, each write gets a request of its own.
        ("b", vec![KvError::denied("no right for one of the keys")], 51),
        ("c", vec![KvError::Busy { retry_after_ms: 1 }], 51),
    ] {
        let before = node.fake.count("write");
        node.fake.fail_next(errors);
        for (key, revision) in join_all((0..50).map(|key| put(key, value))).await {
            let found = client.get(key.to_string()).await.unwrap().unwrap();
            assert_eq!((&found.bytes[..], found.revision), (value.as_bytes(), revision));
        }
        assert!(node.fake.count("write") - before <= requests, "{value}");
    }
    // A batch has at most 128 writes.
    let before = node.fake.count("write");
    join_all((0..129).map(|key| put(key, "d"))).await;
    assert_eq!(node.fake.count("write") - before, 2);
    // Two writes of a key, and conditional writes, are never in a batch with each other.
    let before = node.fake.count("write");
    join_all([put(1, "d"), put(1, "e"), put(2, "f")]).await;
    let create = |key| client.compare_and_set(key, Expect::Absent, "new");
    let created = join_all([create("x"), create("1"), create("y")]).await;
    assert!(matches!(created[..], [Ok(CasOutcome::Done { .. }), Ok(CasOutcome::Conflict { .. }), Ok(_)]));
    assert_eq!(node.fake.count("write") - before, 5);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_calls_share_five_connections() {
    let node = Node::start(Fake::default()).await;
    let client = node.client();
    let work = (0..200).map(|i| {
        let client = client.clone();
        tokio::spawn(async move {
            let value = vec![i as u8; if i % 10 == 0 { 1 << 20 } else { i * 100 }];
            client.put(i.to_string(), value.clone()).await.unwrap();
            assert_eq!(client.get(i.to_string()).await.unwrap().unwrap().bytes, value);
        })
    });
    join_all(work).await.into_iter().for_each(|done| done.unwrap());
    assert!(node.server.connections() <= 5, "one small, four bulk");
}

#[tokio::test]
async fn a_slow_bulk_call_does_not_delay_other_calls() {
    let node = Node::start(Fake::default()).await;
    let client = node.client();
    let bulk = tokio::spawn({
        let client = client.clone();
        // The fake node blocks calls on the key `wait` until its `gate` has a permit.
        async move { client.put("wait", vec![0; 1 << 20]).await }
    });
    node.fake.0.arrived.notified().await;
    for i in 0..100 {
        client.put(i.to_string(), "small").await.unwrap();
        assert!(client.get(i.to_string()).await.unwrap().is_some());
    }
    // Another bulk call succeeds at the same time.
    client.put("bulk", vec![0; 1 << 20]).await.unwrap();
    assert!(!bulk.is_finished());
    assert_eq!(node.server.connections(), 3, "one small, two bulk");
    node.fake.0.gate.add_permits(1);
    bulk.await.unwrap().unwrap();
}

#[tokio::test]
async fn a_request_above_a_limit_is_not_sent() {
    let mut limits =
        Limits { value_bytes_max: 1000, batch_bytes_max: 70_000, batch_ops_max: 3, ..Limits::default() };
    limits.frame_bytes_max = u32::try_from(limits.frame_bytes_needed()).unwrap();
    let node = Node::start(Fake::with(limits.clone(), CLUSTER_ID)).await;
    let client = node.client();
    assert_eq!(client.limits().await, Ok(limits));
    let exceeded = |error: Error| match error {
        Error::TooLarge { limit, max, actual } => (limit, max, actual),
        other => panic!("{other:?}"),
    };
    let value = client.put("k", vec![0; 1001]).await.unwrap_err();
    assert_eq!(exceeded(value), (Limit::Value, 1000, 1001));
    let key = client.put(vec![0; 70_000], "v").await.unwrap_err();
    assert_eq!(exceeded(key).0, Limit::Key);
    let many = Batch::new().delete("a").delete("b").delete("c").delete("d");
    assert_eq!(exceeded(client.write(many).await.unwrap_err()), (Limit::BatchOps, 3, 4));
    assert!(node.fake.0.log.lock().unwrap().is_empty(), "nothing was sent");
    client.put("k", vec![0; 1000]).await.unwrap();
}

#[tokio::test]
async fn admin_calls_are_answered() {
    let node = Node::start(Fake::default()).await;
    let admin = node.client().admin();
    // The expected values are those that `Fake` returns.
    assert_eq!(admin.cluster_status().await.unwrap().leader_id, Some(1));
    assert_eq!(admin.segments().await.unwrap(), vec![]);
    assert_eq!(admin.clone().on(&node.address).verify().await.unwrap().records, 5);
    admin.flush().await.unwrap();
    let (any_garbage, paused) = (true, true);
    assert!(admin.gc_status(any_garbage).await.unwrap().emergency);
    assert_eq!(admin.gc_run().await.unwrap(), vec![]);
    admin.gc_pause(paused).await.unwrap();
    assert_eq!(admin.stats().await.unwrap().node_id, 3);
    assert_eq!(admin.compact("a".into(), None).await.unwrap().node_id, 3);
    assert_eq!(admin.checkpoint("/copy").await.unwrap().dir, "/copy");
    assert_eq!(admin.copy_checkpoint("/copy").await.unwrap().dir, "/copy by copy");
    assert_eq!(admin.verify_tables().await.unwrap().tables, 7);
    assert_eq!(node.server.connections(), 1, "all calls use the same connection");
}
