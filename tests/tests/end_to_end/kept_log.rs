//! All nodes keep the log for a node that is down, and purge it when no node needs it any more.

use kv_tests::{Cluster, next_node, programs};
use rand::rngs::StdRng;
use rand::{RngCore, SeedableRng};

/// Number of writes. Their entries take 117 MiB. When all nodes are up to date, they keep only 32 MiB of the
/// log.
const WRITES: u64 = 400;

fn value(number: u64) -> Vec<u8> {
    let mut bytes = vec![0; 300 << 10];
    StdRng::seed_from_u64(number).fill_bytes(&mut bytes);
    bytes
}

/// Catches: a leader that purges entries which a follower lacks; a follower that keeps fewer entries than
/// its leader; a log that is not purged when all nodes have caught up.
#[tokio::test(flavor = "multi_thread")]
async fn restarted_node_gets_entries_from_a_new_leader_before_they_are_purged() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::new(dir.path(), &programs().kvnode)
        .setting("engine.log_flush_bytes", "1MiB")
        .setting("engine.segment_bytes_min", "1MiB")
        .setting("engine.segment_bytes_max", "1MiB")
        .start();
    let client = cluster.client();
    for number in 0..10 {
        client.put(number.to_string(), value(number)).await.unwrap();
    }
    let leader = cluster.leader().await;
    let outdated = next_node(leader);
    cluster.kill(outdated);
    for number in 10..WRITES {
        client.put((number % 50).to_string(), value(number)).await.unwrap();
    }
    // Only the third node still has the entries that the restarted one lacks.
    cluster.kill(leader);
    cluster.launch(outdated);
    client.put("last", value(WRITES)).await.unwrap();
    // After a snapshot, the log would begin behind nearly all of the writes.
    assert!(
        cluster.status_of(outdated).await.first_log < WRITES / 2,
        "the node received a snapshot, not the log"
    );

    cluster.launch(leader);
    for id in 1..=3 {
        cluster.wait_for_purge(id, WRITES / 2).await;
    }
    cluster.terminate();
}
