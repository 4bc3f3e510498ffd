//! Data directories that are emptied, restored or moved, and nodes that start late. No acknowledged write may
//! be lost. A node that needs an operator must say what to do.

use std::path::Path;
use std::time::Duration;

use kv_client::Client;
use kv_tests::{
    Cluster, Launch, NO_NODE, Node, Process, ProcessResult, Signal, files, kvadmin, next_node, programs, wait,
};

/// Number of keys that [`put`] writes for each name.
const KEYS: usize = 20;

pub(crate) fn client(cluster: &Cluster) -> Client {
    let builder = Client::builder().endpoints(cluster.addresses.values()).deadline(Duration::from_secs(60));
    // Each key is written with one value: writing it twice changes nothing.
    builder.retry_unknown_writes(true).build().unwrap()
}

/// Writes the keys `NAME0`, `NAME1` and so on. Callers add a space to a name that ends with a digit, so that
/// its keys differ from those of other names.
pub(crate) async fn put(client: &Client, name: &str) {
    for number in 0..KEYS {
        client.put(format!("{name}{number}"), format!("{name} {number}")).await.unwrap();
    }
}

/// Checks that the keys which [`put`] has written for these names still have their values.
pub(crate) async fn check(client: &Client, names: &[&str]) {
    for (name, number) in names.iter().flat_map(|name| (0..KEYS).map(move |number| (name, number))) {
        let found = client.get(format!("{name}{number}")).await.unwrap();
        assert!(found.is_some_and(|found| found.bytes == format!("{name} {number}")), "{name}{number}");
    }
}

/// Waits until `cluster health` reports no problem.
async fn wait_until_healthy(cluster: &Cluster) {
    let admin = client(cluster).admin();
    wait().until(async || admin.cluster_health().await.unwrap(), |health| health.problems.is_empty()).await;
}

/// Runs the kvadmin command that a message contains.
pub(crate) fn run_advised_command(text: &str) -> ProcessResult {
    let words = text.split("kvadmin ").nth(1).unwrap().lines().next().unwrap();
    // The command contains its own endpoints.
    kvadmin(NO_NODE, words.split_whitespace())
}

pub(crate) fn copy(from: &Path, to: &Path) {
    let copied = std::process::Command::new("cp").arg("-a").arg(from).arg(to).status().unwrap();
    assert!(copied.success());
}

/// Catches: a node that still votes after its directory was emptied. It would elect a leader together with
/// the paused node, and both lack the second writes.
#[tokio::test(flavor = "multi_thread")]
async fn emptied_node_is_refused_and_names_the_command_that_helps() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::new(dir.path(), &programs().kvnode).start();
    let all = client(&cluster);
    put(&all, "first").await;
    wait_until_healthy(&cluster).await;

    let leader = cluster.leader().await;
    let [outdated, emptied] = [next_node(leader), next_node(next_node(leader))];
    cluster.nodes[&outdated].process.signal(Signal::STOP);
    put(&all, "second").await;
    cluster.kill(emptied);
    files::remove_dir(&cluster.data_dir(emptied));
    let process: Process = cluster.spawn(emptied);
    cluster.kill(leader);
    cluster.nodes[&outdated].process.signal(Signal::CONT);
    let ended: ProcessResult = process.wait();
    assert_eq!(ended.code, Some(1), "{}", ended.stderr);
    assert!(ended.stderr.contains("has another data directory than the cluster knows"), "{}", ended.stderr);

    let status =
        kvadmin(&cluster.addresses[&outdated], ["cluster", "health", "-o", "json"]).json_with_code(3);
    let kinds: Vec<_> = status["problems"].as_array().unwrap().iter().map(|one| &one["kind"]).collect();
    assert!(
        kinds.iter().any(|kind| *kind == "replaced") && kinds.iter().any(|kind| *kind == "no-quorum"),
        "{status}"
    );

    cluster.launch(leader);
    check(&all, &["first", "second"]).await;
    run_advised_command(&ended.stderr).expect_code(0);
    cluster.launch(emptied);
    wait_until_healthy(&cluster).await;
    // The node has its vote again: together with the node that was paused, it is a majority.
    cluster.kill(leader);
    put(&all, "third").await;
    check(&all, &["first", "second", "third"]).await;
    cluster.launch(leader);
    cluster.terminate();
}

/// Catches: a node that has a wrong address for a healthy member, takes the member for a replaced disk, and
/// suggests to replace it.
#[tokio::test(flavor = "multi_thread")]
async fn address_of_another_cluster_is_no_replaced_disk() {
    let dirs = [tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap()];
    let mut ours = Cluster::new(dirs[0].path(), &programs().kvnode).start();
    let mut theirs = Cluster::new(dirs[1].path(), &programs().kvnode).start();
    put(&client(&ours), "ours").await;
    put(&client(&theirs), "theirs").await;
    wait_until_healthy(&ours).await;
    // Node 1 restarts with a member list that has the wrong address of node 3.
    ours.terminate_one(1);
    let right_address = ours.addresses.insert(3, theirs.addresses[&3].clone()).unwrap();
    ours.launch(1);
    ours.addresses.insert(3, right_address);
    // Node 1 becomes the leader, so it must connect to node 3 itself.
    wait()
        .until(
            async || kvadmin(&ours.addresses[&1], ["cluster", "transfer-leader", "1"]),
            ProcessResult::is_success,
        )
        .await;
    // The node also tries the address that the cluster has recorded.
    let is_healthy = |health: &ProcessResult| {
        assert!(!health.prints("replace-node"), "{health:?}");
        health.is_success()
    };
    wait().until(async || kvadmin(&ours.addresses[&1], ["cluster", "health"]), is_healthy).await;
    put(&client(&ours), "more").await;
    check(&client(&ours), &["ours", "more"]).await;
    check(&client(&theirs), &["theirs"]).await;
    ours.terminate();
    theirs.terminate();
}

/// Catches: a node with a new directory that applies old records of the members from the log, and refuses a
/// leader whose directory was replaced later.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "a stress test: `.ci/long` runs it"]
async fn every_disk_is_replaced_one_after_the_other() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::new(dir.path(), &programs().kvnode).start();
    let all = client(&cluster);
    put(&all, "first").await;
    for id in [1, 2, 3, 1] {
        wait_until_healthy(&cluster).await;
        cluster.terminate_one(id);
        files::remove_dir(&cluster.data_dir(id));
        let ended = cluster.spawn(id).wait();
        run_advised_command(&ended.stderr).expect_code(0);
        cluster.launch(id);
        wait_until_healthy(&cluster).await;
        // The next node with a new directory gets the log from a leader whose directory was replaced, too.
        cluster.make_leader(id).await;
    }
    check(&all, &["first"]).await;
    cluster.terminate();
}

/// Catches: a node that continues to write to deleted files, and acknowledges writes that are lost when it
/// ends.
#[test]
fn node_ends_when_its_directory_is_removed() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start(&dir.path().join("data"));
    node.kvadmin(["put", "a", "1"]).expect_code(0);
    files::remove_dir(&node.dir);
    node.process.wait().fails_with_code(1, &["was removed or replaced"]);
}

/// Catches: an older copy of a directory that votes for a leader without the writes which the original has
/// acknowledged.
#[tokio::test(flavor = "multi_thread")]
async fn older_copy_votes_again_after_it_has_caught_up() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::new(dir.path(), &programs().kvnode).start();
    let all = client(&cluster);
    put(&all, "first").await;
    wait_until_healthy(&cluster).await;
    let leader = cluster.leader().await;
    let [outdated, restored] = [next_node(leader), next_node(next_node(leader))];
    let (data, backup) = (cluster.data_dir(restored), dir.path().join("backup"));
    cluster.terminate_one(restored);
    copy(&data, &backup);
    cluster.launch(restored);
    wait_until_healthy(&cluster).await;
    cluster.kill(outdated);
    put(&all, "second").await;

    cluster.kill(restored);
    files::remove_dir(&data);
    copy(&backup, &data);
    cluster.kill(leader);
    cluster.launch_all([outdated, restored]);
    let problems =
        || kvadmin(&cluster.addresses[&outdated], ["cluster", "health", "-o", "json"]).json_with_code(3);
    assert!(problems().to_string().contains("no-quorum"), "two nodes without the writes elected a leader");
    cluster.launch(leader);
    check(&all, &["first", "second"]).await;
    wait_until_healthy(&cluster).await;
    cluster.kill(leader);
    put(&all, "third").await;
    check(&all, &["first", "second", "third"]).await;
    cluster.launch(leader);
    cluster.terminate();
}

/// Catches: a node that silently ignores the member list, while the others bootstrap a second, empty cluster.
#[test]
fn node_that_ran_alone_does_not_become_one_of_three() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path().join("data");
    let node = Node::start(&dir);
    let address = node.listen.clone();
    node.kvadmin(["put", "key", "value"]).expect_code(0);
    node.terminate().expect_code(0);
    let list = format!("--initial-cluster=1={address},2=127.0.0.1:1,3=127.0.0.1:2");
    let ended = Launch::new(&dir).listen(&address).arg(list).run();
    assert_eq!(ended.code, Some(1), "{}", ended.stderr);
    assert!(
        ended.stderr.contains("ran alone") && ended.stderr.contains("without --initial-cluster"),
        "{}",
        ended.stderr
    );
    assert_eq!(Node::start(&dir).kvadmin(["get", "key"]).expect_code(0).trim(), "value");
}
