//! Members that hang, are deposed, come late, or have new addresses.

use std::time::Duration;

use kv_client::{Client, NodeStatus};
use kv_simulator::{SimulatedCluster, simulate};
use kv_tests::{IDS, PassedBytes, next_node, wait};
use tokio::task::JoinSet;

const KEYS: usize = 20;

/// Writes the keys `NAME0`, `NAME1` and so on. Callers add a space to a name that ends with a digit, so that
/// its keys differ from those of other names.
async fn put(client: &Client, name: &str) {
    for number in 0..KEYS {
        client.put(format!("{name}{number}"), format!("{name} {number}")).await.unwrap();
    }
}

/// Checks that the keys which [`put`] has written for these names still have their values.
async fn check(client: &Client, names: &[&str]) {
    for (name, number) in names.iter().flat_map(|name| (0..KEYS).map(move |number| (name, number))) {
        let found = client.get(format!("{name}{number}")).await.unwrap();
        assert!(found.is_some_and(|found| found.bytes == format!("{name} {number}")), "{name}{number}");
    }
}

async fn wait_until_healthy(cluster: &SimulatedCluster) {
    let admin = cluster.client().admin();
    wait().until(async || admin.cluster_health().await.unwrap(), |health| health.problems.is_empty()).await;
}

/// Catches: a read that waits for a hanging leader until the deadline of the read.
#[test]
fn read_succeeds_while_the_leader_hangs() {
    simulate(async |world| {
        let cluster = world.nodes(3).start().await;
        // This client has the default deadline.
        let all = cluster.client();
        put(&all, "first").await;
        let leader = cluster.leader().await;
        cluster.isolate(leader);
        check(&all, &["first"]).await;
        put(&all, "second").await;
        world.net().heal();
        check(&all, &["first", "second"]).await;
        cluster.stop().await;
    });
}

/// Catches: a cluster that records its members only at the first write. A member that is paused then would
/// have no vote later.
#[test]
fn member_that_is_paused_at_the_first_write_has_a_vote() {
    simulate(async |world| {
        let mut cluster = world.nodes(3).start().await;
        let all = cluster.client().with_deadline(Duration::from_secs(60));
        wait_until_healthy(&cluster).await;
        let leader = cluster.leader().await;
        let [outdated, lost] = [next_node(leader), next_node(next_node(leader))];
        cluster.isolate(outdated);
        put(&all, "first").await;
        cluster.kill(lost);
        world.net().heal();
        put(&all, "second").await;
        check(&all, &["first", "second"]).await;
    });
}

/// Checks that the running nodes elect a leader, but serve nothing, and name the node that they wait for.
async fn assert_waits_for(cluster: &SimulatedCluster, missing: u64) {
    let leader = cluster.leader().await;
    let client = cluster.client_of(leader);
    let named = format!("waits for nodes [{missing}]");
    let health = async || format!("{:?}", client.admin().cluster_health().await);
    wait().until(health, |health| health.contains(&named)).await;
    let refusal = client.get("first0").await.unwrap_err().to_string();
    assert!(refusal.contains(&named), "{refusal}");
    client.put("first0", "other").await.unwrap_err();
    assert_eq!(cluster.metric(leader, "kvnode_ready"), 0.0);
}

/// Catches: an empty cluster of two emptied nodes, which denies the keys of the third, and accepts writes beside them.
#[test]
fn emptied_majority_waits_for_the_node_with_the_data() {
    simulate(async |world| {
        let mut cluster = world.nodes(3).start().await;
        put(&cluster.client(), "first").await;
        check(&cluster.client_of(3), &["first"]).await;
        cluster.kill_all();
        for id in [1, 2] {
            cluster.empty_disk(id);
            cluster.launch(id).await;
        }
        assert_waits_for(&cluster, 3).await;
    });
}

/// Catches: a node that keeps its committed entries of earlier elections, in place of the cluster's at the same indexes.
#[test]
fn log_from_before_the_first_write_replaces_no_later_entries() {
    simulate(async |world| {
        let mut cluster = world.nodes(3);
        for _ in 0..2 {
            cluster.launch(2).await;
            cluster.launch(3).await;
            assert_waits_for(&cluster, 1).await;
            cluster.kill_all();
        }
        cluster.empty_disk(2);
        cluster.launch(1).await;
        cluster.launch(2).await;
        assert_waits_for(&cluster, 3).await;
        // The operator starts node 3, and does what its message says.
        cluster.strike(&[]).await;
        put(&cluster.client(), "first").await;
        cluster.stop().await;
    });
}

#[test]
fn late_member_and_new_addresses_need_no_command() {
    simulate(async |world| {
        let mut cluster = world.nodes(3);
        cluster.launch(3).await;
        cluster.launch(1).await;
        assert_waits_for(&cluster, 2).await;
        cluster.launch(2).await;
        put(&cluster.client(), "first").await;
        wait_until_healthy(&cluster).await;
        cluster.kill(1);
        put(&cluster.client(), "second").await;
        cluster.launch(1).await;

        cluster.kill_all();
        for id in IDS {
            cluster.change_address(id);
        }
        cluster.launch_all().await;
        let all = cluster.client();
        check(&all, &["first", "second"]).await;
        put(&all, "third").await;
        wait_until_healthy(&cluster).await;
        // The leader records the new addresses one after the other.
        let has_all = |nodes: &Vec<NodeStatus>| {
            IDS.clone().all(|id| nodes.iter().any(|node| node.addr == cluster.address(id)))
        };
        wait().until(async || all.admin().cluster_status().await.unwrap().nodes, has_all).await;
        cluster.stop().await;
    });
}

/// The old leader receives late acknowledgements: they are for entries that it sent before it was deposed.
///
/// The acknowledgement of the first follower commits the entries. So the old leader sends the new commit
/// index to the second follower. Only then does the second follower's acknowledgement of the entries arrive.
///
/// Catches: a leader that takes the late acknowledgement for the answer to its newer request. It would then
/// seem to be confirmed as leader after the read began.
#[test]
fn late_acknowledgements_do_not_confirm_a_deposed_leader() {
    simulate(async |world| {
        let cluster = world.nodes(3).start().await;
        let net = world.net();
        let old = cluster.leader().await;
        let others @ [first, second] = [next_node(old), next_node(next_node(old))];
        cluster.client().put("key", "old").await.unwrap();

        // Both followers store an entry, but their acknowledgements do not reach the leader.
        for id in others {
            net.limit(old, id, PassedBytes::Requests);
        }
        let deposed = cluster.client_of(old).with_deadline(Duration::from_secs(60));
        let before = cluster.status_of(old);
        let writer = deposed.clone();
        let unanswered = tokio::spawn(async move { writer.put("other", "value").await });
        for id in others {
            wait().until(async || cluster.status_of(id), |status| status.last_log > before.last_log).await;
            net.limit(old, id, PassedBytes::Nothing);
            net.limit(id, old, PassedBytes::Nothing);
        }

        // The others elect a new leader and accept a write.
        let new = cluster.leader_after(old).await;
        cluster.client_of(new).put("key", "new").await.unwrap();

        // The old leader cannot confirm these reads yet. The stale read needs no confirmation: its answer shows
        // that the leader has received the other reads.
        let mut reads = JoinSet::new();
        for _ in 0..8 {
            let deposed = deposed.with_deadline(Duration::from_secs(5));
            reads.spawn(async move { deposed.get("key").await });
        }
        assert_eq!(deposed.stale().get("key").await.unwrap().unwrap().bytes, "old");
        net.limit(old, first, PassedBytes::Answers);
        unanswered.await.unwrap().unwrap();
        net.limit(old, second, PassedBytes::Answers);
        // A read may also fail, because the old leader cannot confirm it.
        for found in reads.join_all().await.into_iter().flatten() {
            assert_eq!(found.unwrap().bytes, "new");
        }

        net.heal();
        assert_eq!(deposed.get("key").await.unwrap().unwrap().bytes, "new");
        cluster.stop().await;
    });
}
