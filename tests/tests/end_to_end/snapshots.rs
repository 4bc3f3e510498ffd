//! A node that was down while the others purged their logs receives a transfer.

use std::path::Path;
use std::time::Duration;

use kv_api::members::MemberChange;
use kv_client::Client;
use kv_tests::{Cluster, Node, next_node, noise, programs, wait};

const KIB: usize = 1 << 10;
/// Long and short values, so that some stay in segments and some are in tables.
const SIZES: [usize; 4] = [100, 2 * KIB, 40 * KIB, 300 * KIB];

/// Returns one of 400 keys, so that later numbers overwrite the values of earlier ones.
fn key(number: usize) -> String {
    format!("key{:04}", number % 400)
}

/// Returns an incompressible value, so that the log grows.
fn value(number: usize) -> Vec<u8> {
    noise(number as u64, SIZES[number % SIZES.len()])
}

fn with_short_log(dir: &Path) -> Cluster {
    Cluster::new(dir, &programs().kvnode)
        .setting("raft.retained_log_bytes", "2MiB")
        .setting("engine.log_flush_bytes", "1MiB")
        .setting("engine.segment_bytes_min", "1MiB")
        .setting("engine.segment_bytes_max", "1MiB")
}

/// Catches: a transfer that sends values which the node has; one that begins again after a kill of either side; progress
/// that the operator cannot see; `healthy`, or the removal of another voter, while the node confirms no writes. Also a read
/// or a backup that waits for the end of the transfer.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "a stress test: `.ci/long` runs it"]
async fn transfer_sends_the_missed_values_once_although_both_sides_are_killed() {
    const MIB: u64 = 1 << 20;
    let dir = tempfile::tempdir().unwrap();
    let mut cluster =
        with_short_log(dir.path()).setting("raft.snapshot_bytes_per_second_max", "2MiB").start();
    let client = cluster.client();
    // 400 values take 33 MiB.
    for number in 0..400 {
        client.put(format!("old{number}"), value(number)).await.unwrap();
    }
    let away = next_node(cluster.leader().await);
    let away_client = Client::builder().endpoints([&cluster.addresses[&away]]).build().unwrap();
    away_client.get("old399").await.unwrap().unwrap();
    cluster.kill(away);
    for number in 0..400 {
        client.put(key(number), value(number)).await.unwrap();
    }
    for id in cluster.ids().into_iter().filter(|id| *id != away) {
        cluster.wait_for_purge(id, 700).await;
    }

    cluster.launch(away);
    let [reused, sent, left] = progress(&cluster, |[_, sent, _]| sent > 0).await;
    assert_eq!((reused / MIB, (sent + left) / MIB), (33, 33));
    let shows = |notice: &kv_api::admin::Problem| {
        notice.kind == "transfer" && notice.message.contains("reuses 33 MiB")
    };
    wait().until(async || client.admin().notices().await.unwrap(), |notices| notices.iter().any(shows)).await;
    assert_needed_voters_are_protected(&cluster, away).await;
    assert_receiver_answers(&cluster, away).await;
    let [.., left] = progress(&cluster, |[_, sent, _]| sent >= 12 * MIB).await;
    let leader = cluster.leader().await;
    for id in [away, leader] {
        cluster.kill(id);
    }
    cluster.launch_all([away, leader]);
    let [_, sent, left_after] = progress(&cluster, |[_, sent, _]| sent > 0).await;
    // The kill loses the open segment, and a page of 4 MiB that was answered but not written yet.
    assert!(sent + left_after <= left + 6 * MIB, "{sent} + {left_after} bytes were left of {left}");
    cluster.wait_for_purge(away, 700).await;
    cluster.terminate_as_equals().await;
}

/// Checks that each node reports the voter `behind`, and that the other follower cannot be removed meanwhile.
async fn assert_needed_voters_are_protected(cluster: &Cluster, behind: u64) {
    let admin = cluster.client().admin();
    for address in cluster.addresses.values() {
        let problems = admin.clone().on(address).cluster_health().await.unwrap().problems;
        assert!(problems.iter().any(|problem| problem.node == Some(behind)), "{address}: {problems:?}");
    }
    let leader = cluster.leader().await;
    let id = cluster.ids().into_iter().find(|id| ![leader, behind].contains(id)).unwrap();
    let dry_run = true;
    let refusal = admin.change_members(&MemberChange::Remove { id }, dry_run).await.unwrap_err().to_string();
    assert!(refusal.contains(&format!("[{behind}] confirm no writes")), "{refusal}");
}

/// Checks that a node which lacks data says so at once, and that its clients go to another node.
async fn assert_receiver_answers(cluster: &Cluster, id: u64) {
    let address = &cluster.addresses[&id];
    let (status, why) = cluster.nodes[&id].http_get("/readyz");
    assert!(status == 503 && why.contains("until its transfer has ended"), "{status} {why}");
    // A node that only lags lets a read wait for 5 s.
    let client =
        Client::builder().endpoints([address]).build().unwrap().with_deadline(Duration::from_millis(4_900));
    assert!(client.get(key(399)).await.unwrap().unwrap().bytes == value(399));
    let refusal = client.admin().on(address).begin_backup().await.unwrap_err().to_string();
    assert!(refusal.contains("back up another node"), "{refusal}");
}

/// Waits until a node reports reused, sent and left bytes of a transfer that meet the condition, and returns them.
async fn progress(cluster: &Cluster, is_reached: impl Fn([u64; 3]) -> bool) -> [u64; 3] {
    let figures_of = |node: &Node| {
        let (_, metrics) = node.http_get("/metrics");
        let figure = |name: &str| {
            let line =
                metrics.lines().find(|line| line.starts_with(&format!("kvnode_transfer_{name}_bytes{{")))?;
            line.rsplit(' ').next()?.parse().ok()
        };
        Some([figure("reused")?, figure("sent")?, figure("left")?])
    };
    let reached = async || cluster.nodes.values().filter_map(figures_of).find(|found| is_reached(*found));
    wait().until(reached, Option::is_some).await.unwrap()
}
