//! A deposed leader, which does not know yet that another one was elected, must not answer reads from its old
//! state.

use std::time::Duration;

use kv_api::admin::NodeStatus;
use kv_client::Client;
use kv_tests::{Cluster, IDS, PassedBytes, wait};
use tokio::task::JoinSet;

/// Longer than any step takes on a busy machine.
const PATIENCE: Duration = Duration::from_secs(60);

fn client(cluster: &Cluster, id: u64) -> Client {
    Client::builder().endpoints([&cluster.addresses[&id]]).deadline(PATIENCE).build().unwrap()
}

/// Waits until the node's own status satisfies `holds`.
async fn wait_until(cluster: &Cluster, id: u64, holds: impl Fn(&NodeStatus) -> bool) {
    wait().within(PATIENCE).until(async || cluster.status_of(id).await, holds).await;
}

/// The old leader receives late acknowledgements: they are for entries that it sent before it was deposed.
///
/// The acknowledgement of the first follower commits the entries. So the old leader sends the new commit
/// index to the second follower. Only then does the second follower's acknowledgement of the entries arrive.
///
/// Catches: a leader that takes the late acknowledgement for the answer to its newer request. It would then
/// seem to be confirmed as leader after the read began.
#[tokio::test(flavor = "multi_thread")]
async fn late_acknowledgements_do_not_confirm_a_deposed_leader() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::linked(dir.path(), std::path::Path::new(env!("CARGO_BIN_EXE_faulty_node")));
    cluster = cluster.start();
    let old = cluster.leader().await;
    let others: Vec<u64> = IDS.filter(|id| *id != old).collect();
    let (first, second) = (others[0], others[1]);
    cluster.client().put("key", "old").await.unwrap();

    // Both followers store an entry, but their acknowledgements do not reach the leader.
    others.iter().for_each(|id| cluster.link(old, *id).set_passing(PassedBytes::Requests));
    let (deposed, before) = (client(&cluster, old), cluster.status_of(old).await);
    let writer = deposed.clone();
    let unanswered = tokio::spawn(async move { writer.put("other", "value").await });
    for id in &others {
        wait_until(&cluster, *id, |status| status.last_log > before.last_log).await;
    }
    cluster.limit(old, PassedBytes::Nothing, PassedBytes::Nothing);

    // The others elect a new leader and accept a write.
    wait_until(&cluster, first, |status| status.term > before.term).await;
    let new = cluster.leader_after(old).await;
    client(&cluster, new).put("key", "new").await.unwrap();

    // The old leader cannot confirm these reads yet. The stale read needs no confirmation: its answer shows
    // that the leader has received the other reads.
    let mut reads = JoinSet::new();
    for _ in 0..8 {
        let deposed = deposed.with_deadline(Duration::from_secs(5));
        reads.spawn(async move { deposed.get("key").await });
    }
    assert_eq!(deposed.stale().get("key").await.unwrap().unwrap().bytes, "old");
    cluster.link(old, first).set_passing(PassedBytes::Answers);
    unanswered.await.unwrap().unwrap();
    cluster.link(old, second).set_passing(PassedBytes::Answers);
    // A read may also fail, because the old leader cannot confirm it.
    for found in reads.join_all().await.into_iter().flatten() {
        assert_eq!(found.unwrap().bytes, "new");
    }

    cluster.heal();
    assert_eq!(deposed.get("key").await.unwrap().unwrap().bytes, "new");
    tokio::task::block_in_place(|| cluster.terminate());
}
