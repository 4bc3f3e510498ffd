//! A node reports its problems, and exits if it cannot continue.

use std::path::Path;

use kv_tests::{Cluster, IDS, Launch, kvadmin, programs, wait};

/// Catches: a health check that relies on the last known leader; a log line for each failed attempt to
/// reach a dead member.
#[tokio::test(flavor = "multi_thread")]
async fn survivor_of_three_is_not_ready_and_says_why() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::new(dir.path(), &programs().kvnode).start();
    cluster.client().put("key", "value").await.unwrap();
    let survivor = cluster.leader().await;
    assert_eq!(cluster.nodes[&survivor].http_get("/readyz"), (200, "ready\n".into()));
    for dead in IDS.filter(|id| *id != survivor) {
        cluster.kill(dead);
    }

    let node = &cluster.nodes[&survivor];
    // If the survivor has just lost its leadership, it first reports an election.
    let (status, reason) = wait()
        .until(
            async || node.http_get("/readyz"),
            |(status, reason)| *status != 200 && !reason.contains("an election is in progress"),
        )
        .await;
    assert!(status == 503 && reason.contains("no quorum"), "{status}: {reason}");
    assert!(kvadmin(&node.listen, ["cluster", "status"]).expect_code(3).contains("no-quorum: "));
    let health = kvadmin(&node.listen, ["cluster", "health", "-o", "json"]).json_with_code(3);
    let kinds: Vec<_> = health["problems"].as_array().unwrap().iter().map(|one| &one["kind"]).collect();
    assert_eq!(kinds, ["no-quorum", "down", "down"]);
    assert!(node.http_get("/metrics").1.contains("kvnode_ready 0\n"));

    cluster.launch_all(IDS.filter(|id| *id != survivor));
    cluster.client().put("key", "value").await.unwrap();
    let node = &cluster.nodes[&survivor];
    wait().until(async || node.http_get("/readyz"), |(status, _)| *status == 200).await;
    let log = node.process.stderr();
    for id in IDS.filter(|id| *id != survivor) {
        let line = format!("node {id} at {} is unreachable", cluster.addresses[&id]);
        assert!(log.matches(&line).count() <= 1, "{log}");
    }
    // Libraries must not log the failed attempts, either.
    let lines_of_libraries = log.lines().filter(|line| !line.contains("kvnode::"));
    assert_eq!(lines_of_libraries.count(), 0, "{log}");
    cluster.terminate();
}

/// Catches: a node that stays ready although a panic has ended one of its tasks.
#[tokio::test(flavor = "multi_thread")]
async fn panic_in_a_task_ends_the_process() {
    let dir = tempfile::tempdir().unwrap();
    let mut node =
        Launch::program(Path::new(env!("CARGO_BIN_EXE_faulty_node")), &dir.path().join("data")).start();
    node.client().put("key", "value").await.unwrap();
    assert_eq!(node.process.ask("panic"), "panicking");
    let ended = node.process.wait();
    // A panic in an engine thread aborts the process. A panic in a task ends it with code 1.
    assert!(matches!(ended.code, None | Some(1)), "{ended:?}");
    assert!(ended.stderr.contains("ending"), "{}", ended.stderr);
}
