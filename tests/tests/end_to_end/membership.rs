//! Nodes join, leave and replace each other while clients continue.

use std::path::Path;
use std::time::Duration;

use kv_api::members::MemberRole;
use kv_client::{Client, Error};
use kv_tests::{
    Cluster, Launch, NO_NODE, Node, ProcessResult, Signal, files, kvadmin, next_node, programs, wait,
};

use crate::identity::{check, put};

/// Returns a client that has only the address of this node.
fn client(node: &Node) -> Client {
    let builder = Client::builder().endpoints([&node.listen]).deadline(Duration::from_secs(30));
    builder.retry_unknown_writes(true).build().unwrap()
}

/// Prepares a node that joins the cluster of the node `through`.
pub(crate) fn joining(dir: &Path, id: u64, through: &Node) -> Launch {
    Launch::new(&dir.join(id.to_string()))
        .arg(format!("--node-id={id}"))
        .arg(format!("--join={}", through.listen))
}

/// Waits until these nodes have a vote, and no others.
pub(crate) async fn wait_for_voters(client: &Client, ids: &[u64]) {
    let are_voters = |members: &Vec<kv_client::Member>| {
        members
            .iter()
            .map(|member| (member.id, member.role))
            .eq(ids.iter().map(|id| (*id, MemberRole::Voter)))
    };
    wait().until(async || client.admin().members().await.unwrap(), are_voters).await;
}

/// Catches: a client that does not learn the addresses of new nodes; a removed node that continues to run.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "a stress test: `.ci/long` runs it"]
async fn one_node_becomes_three_and_each_is_replaced_by_a_new_one() {
    let dir = tempfile::tempdir().unwrap();
    let first = Launch::new(&dir.path().join("1")).start();
    let all = client(&first);
    put(&all, "alone").await;
    let mut nodes = vec![(1, first)];
    for id in [2, 3] {
        let node = joining(dir.path(), id, &nodes[0].1).start();
        nodes.push((id, node));
    }
    wait_for_voters(&all, &[1, 2, 3]).await;
    // A client updates its list of nodes every few seconds, but only while it makes calls.
    let begun = std::time::Instant::now();
    while begun.elapsed() < Duration::from_secs(6) {
        put(&all, "three").await;
    }
    for id in [4, 5, 6] {
        let node = joining(dir.path(), id, &nodes[1].1).start();
        let through = node.listen.clone();
        nodes.push((id, node));
        wait_for_voters(&all, &nodes.iter().map(|(id, _)| *id).collect::<Vec<_>>()).await;
        let (old, old_node) = nodes.remove(0);
        kvadmin(&through, ["cluster", "remove-node", &old.to_string(), "--wait"]).expect_code(0);
        old_node.process.wait().fails_with_code(1, &["is not a member of the cluster", "--join"]);
        // The space separates the name from the number that `put` appends.
        put(&all, &format!("without {old} ")).await;
    }
    check(&all, &["alone", "three", "without 1 ", "without 2 ", "without 3 "]).await;
    // The three new nodes are a complete cluster, which survives the loss of one node.
    nodes.remove(0).1.kill();
    put(&all, "two").await;
    check(&client(&nodes[0].1), &["alone", "two"]).await;
}

/// Catches: a mistyped node id or list that creates a second, empty cluster, or removes a node that works.
#[tokio::test(flavor = "multi_thread")]
async fn node_that_cannot_join_exits_with_the_reason() {
    let dir = tempfile::tempdir().unwrap();
    let first = Launch::new(&dir.path().join("1")).start();
    put(&client(&first), "first").await;
    first.kvadmin(["cluster", "health"]).expect_code(0);
    let taken = joining(&dir.path().join("other"), 1, &first).run();
    taken.fails_with_code(1, &["refuses this node", "node 1 is a member already"]);
    let alone = Launch::new(&dir.path().join("2")).arg("--node-id=2").start();
    put(&client(&alone), "other").await;
    alone.terminate().expect_code(0);
    joining(dir.path(), 2, &first).run().fails_with_code(1, &["ran alone", "without --join"]);

    let learner = joining(dir.path(), 3, &first).arg("--learner").start();
    let removal = || first.kvadmin(["cluster", "remove-node", "1", "--dry-run", "-o", "json"]);
    removal().fails_with_code(1, &["the only one with a vote"]);
    first.kvadmin(["cluster", "transfer-leader", "3"]).fails_with_code(1, &["node 3 has no vote"]);
    first.kvadmin(["cluster", "promote", "3", "--wait"]).expect_code(0);
    first.kvadmin(["cluster", "transfer-leader", "3"]).expect_code(0);
    first.kvadmin(["cluster", "demote", "3", "--wait"]).expect_code(0);
    let planned = first.kvadmin(["cluster", "remove-node", "3", "--dry-run", "-o", "json"]).json_with_code(0);
    assert_eq!((&planned["changed"], planned["after"].as_array().unwrap().len()), (&false.into(), 1));
    learner.terminate().expect_code(0);
    first.kvadmin(["cluster", "transfer-leader", "9"]).fails_with_code(1, &["there is no node 9"]);
    first.kvadmin(["cluster", "remove-node", "3"]).expect_code(0);
    check(&client(&first), &["first"]).await;
    first.terminate().expect_code(0);
}

/// Catches: a recovery plan that chooses the wrong directory; a recovered cluster that other nodes cannot
/// join.
#[tokio::test(flavor = "multi_thread")]
async fn last_directory_becomes_a_new_cluster() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::new(dir.path(), &programs().kvnode).start();
    let all = cluster.client();
    put(&all, "first").await;
    let behind = next_node(cluster.leader().await);
    cluster.kill(behind);
    put(&all, "second").await;
    let newest = next_node(behind);
    let lost = next_node(newest);
    cluster.kill(newest);
    cluster.kill(lost);
    files::remove_dir(&cluster.data_dir(lost));
    let data_dir = |id: u64| cluster.data_dir(id).to_str().unwrap().to_owned();
    let surveys = [behind, newest].map(|id| {
        let survey = kvadmin(NO_NODE, ["recover", "collect", "--data-dir", &data_dir(id)]).expect_code(0);
        let file = dir.path().join(format!("survey{id}"));
        files::write(&file, survey.as_bytes());
        file.to_str().unwrap().to_owned()
    });
    let plan =
        kvadmin(NO_NODE, ["-o", "json", "recover", "plan", &surveys[0], &surveys[1]]).json_with_code(0);
    assert_eq!(plan["chosen"]["node"], newest);
    let apply = plan["steps"][0].as_str().unwrap().strip_prefix("kvadmin ").unwrap();
    kvadmin(NO_NODE, apply.split(' ')).expect_code(0);
    // The command has written the recovered directory beside the old one.
    let recovered = Launch::new(Path::new(&format!("{}.recovered", data_dir(newest))));
    let first = recovered.arg(format!("--node-id={newest}")).start();
    let new = client(&first);
    check(&new, &["first", "second"]).await;
    let other = joining(dir.path(), 9, &first).start();
    wait_for_voters(&new, &[newest, 9]).await;
    check(&client(&other), &["first", "second"]).await;
    other.terminate().expect_code(0);
}

/// Nodes 2 and 3 seemed lost, but were only cut off. They come back after node 1 has begun a new cluster.
///
/// Catches: clients that use both clusters, because the new one has the identity of the old one.
#[tokio::test(flavor = "multi_thread")]
async fn clients_do_not_mix_a_recovered_cluster_with_the_old_majority() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::new(dir.path(), &programs().kvnode).start();
    let old = cluster.client();
    put(&old, "first").await;
    wait_for_voters(&old, &[1, 2, 3]).await;
    // The puts need only nodes 2 and 3. Node 1 answers these reads after it has applied them.
    check(&client(&cluster.nodes[&1]), &["first"]).await;
    cluster.kill(1);
    let [lost, recovered] = [cluster.data_dir(1), dir.path().join("recovered")];
    let [from, into] = [&lost, &recovered].map(|dir| dir.to_str().unwrap());
    kvadmin(NO_NODE, ["recover", "apply", "--data-dir", from, "--into", into]).expect_code(0);
    let first = Launch::new(&recovered).listen(&cluster.addresses[&1]).arg("--node-id=1").start();
    let new = client(&first);
    put(&new, "new").await;
    put(&old, "old").await;
    for (client, foreign) in [(&new, 2), (&new, 3), (&old, 1)] {
        let endpoint = cluster.addresses[&foreign].clone();
        let refused = client.admin().on(&endpoint).flush().await.unwrap_err();
        assert_eq!(refused, Error::ForeignCluster { endpoint });
    }
    check(&new, &["first", "new"]).await;
    check(&old, &["first", "old"]).await;
    first.terminate().expect_code(0);
    cluster.terminate();
}

/// Catches: a first endpoint that hangs and uses up a short deadline, so that no other node is asked.
#[tokio::test(flavor = "multi_thread")]
async fn endpoint_that_hangs_leaves_time_for_the_others() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::new(dir.path(), &programs().kvnode).start();
    put(&cluster.client(), "first").await;
    let hanging = next_node(cluster.leader().await);
    let others = cluster.addresses.iter().filter(|(id, _)| **id != hanging).map(|(_, address)| address);
    let endpoints: Vec<String> = [&cluster.addresses[&hanging]].into_iter().chain(others).cloned().collect();
    cluster.nodes[&hanging].process.signal(Signal::STOP);
    // Two seconds are also the time limit for one connection. On a busy machine, even a working node may need
    // longer, so the command is repeated.
    for line in ["--timeout 2 put second 2", "--timeout 2 get second", "--timeout 2 cluster status"] {
        wait().block_until(|| kvadmin(&endpoints.join(","), line.split(' ')), ProcessResult::is_success);
    }
    cluster.nodes[&hanging].process.signal(Signal::CONT);
    cluster.terminate();
}

/// Catches: a mistyped address that makes a cluster take a single-node cluster for its member, overwrite
/// the data of that node, or send clients there.
#[tokio::test(flavor = "multi_thread")]
async fn node_that_runs_alone_is_not_taken_by_another_cluster() {
    let dir = tempfile::tempdir().unwrap();
    let first = Launch::new(&dir.path().join("1")).start();
    put(&client(&first), "first").await;
    let alone = Launch::new(&dir.path().join("3")).arg("--node-id=3").start();
    put(&client(&alone), "alone").await;
    first.kvadmin(["cluster", "add-node", "3", &alone.listen]).expect_code(0);
    // The cluster continues to work, and reports the problem.
    let health = wait()
        .until(async || first.kvadmin(["cluster", "health"]), |health| health.prints("another bootstrap"))
        .await;
    assert_eq!(health.code, Some(3));
    for round in 0..20 {
        put(&client(&first), &format!("{round} ")).await;
    }
    check(&client(&first), &["first", "0 "]).await;
    check(&client(&alone), &["alone"]).await;
    first.kvadmin(["cluster", "remove-node", "3"]).expect_code(0);
    check(&client(&alone), &["alone"]).await;
    alone.terminate().expect_code(0);
    first.terminate().expect_code(0);
}

/// Catches: a node that the others do not find on its new port.
#[tokio::test(flavor = "multi_thread")]
async fn joined_node_can_change_its_address() {
    let dir = tempfile::tempdir().unwrap();
    let first = Launch::new(&dir.path().join("1")).start();
    let second = joining(dir.path(), 2, &first).start();
    let third = joining(dir.path(), 3, &first).start();
    let all = client(&first);
    wait_for_voters(&all, &[1, 2, 3]).await;
    put(&all, "first").await;
    third.terminate().expect_code(0);
    let third = Launch::new(&dir.path().join("3")).arg("--node-id=3").start();
    wait()
        .until(
            async || all.admin().members().await.unwrap(),
            |members| members.iter().any(|member| member.addr == third.listen),
        )
        .await;
    second.kill();
    put(&all, "second").await;
    check(&client(&third), &["first", "second"]).await;
}

/// Catches: nodes that wait for each other at their old addresses, because the first node started alone and
/// has no `--initial-cluster` list.
#[tokio::test(flavor = "multi_thread")]
async fn all_joined_nodes_can_change_their_addresses_at_once() {
    let dir = tempfile::tempdir().unwrap();
    let first = Launch::new(&dir.path().join("1")).start();
    let others = [2, 3].map(|id| joining(dir.path(), id, &first).start());
    let all = client(&first);
    wait_for_voters(&all, &[1, 2, 3]).await;
    put(&all, "first").await;
    first.kill();
    others.into_iter().for_each(|node| drop(node.kill()));
    let first = Launch::new(&dir.path().join("1")).start();
    let others = [2, 3].map(|id| joining(dir.path(), id, &first).start());
    let all = client(&first);
    put(&all, "second").await;
    check(&all, &["first", "second"]).await;
    others.into_iter().for_each(|node| drop(node.kill()));
}

/// Catches: followers that do not search for the first node. The first node has a new address, which is
/// missing in the settings of the leader, and it knows only the old addresses of the others.
#[tokio::test(flavor = "multi_thread")]
async fn first_node_can_return_at_an_address_that_only_a_follower_knows() {
    let dir = tempfile::tempdir().unwrap();
    let first = Launch::new(&dir.path().join("1")).start();
    let others = [2, 3].map(|id| joining(dir.path(), id, &first).start());
    wait_for_voters(&client(&first), &[1, 2, 3]).await;
    // Once a write is acknowledged, a majority has stored the last change of the members. Until then, nodes 2
    // and 3 might not be able to elect a leader without node 1.
    put(&client(&first), "first").await;
    first.kill();
    others.into_iter().for_each(|node| drop(node.kill()));
    // Node 1 starts only to get a new address, which node 2 learns through `--join`.
    let first = Launch::new(&dir.path().join("1")).start();
    let (second, address) = (joining(dir.path(), 2, &first), first.listen.clone());
    first.kill();
    let second = second.start();
    let third = joining(dir.path(), 3, &second).start();
    put(&client(&second), "without 1 ").await;
    // The leader refuses a successor that does not answer within 500 ms.
    let admin = client(&second).admin();
    wait().until(async || admin.transfer_leader(3).await, Result::is_ok).await.unwrap();
    let first = Launch::new(&dir.path().join("1")).listen(&address).start();
    check(&client(&first), &["first", "without 1 "]).await;
    drop((second.kill(), third.kill()));
}
