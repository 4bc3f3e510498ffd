//! Nodes that are far apart: high latency, and links that one long value occupies for seconds.

use std::path::Path;
use std::time::{Duration, Instant};

use kv_client::Client;
use kv_tests::{Cluster, Distance, files, next_node};

fn cluster(dir: &Path, distance: Distance) -> Cluster {
    let cluster = Cluster::linked(dir, Path::new(env!("CARGO_BIN_EXE_faulty_node")));
    cluster.set_distance(distance);
    cluster.start()
}

fn client(cluster: &Cluster) -> Client {
    let patient = Client::builder().endpoints(cluster.addresses.values()).deadline(Duration::from_secs(60));
    patient.retry_unknown_writes(true).build().unwrap()
}

/// Catches: heartbeats that must be answered before the next one is due, or votes that need a new
/// connection each.
#[tokio::test(flavor = "multi_thread")]
async fn nodes_150_ms_apart_keep_their_leader_and_elect_another_one() {
    let dir = tempfile::tempdir().unwrap();
    // In each direction, so that a round trip takes 150 ms.
    let delay = Duration::from_millis(75);
    let mut cluster = cluster(dir.path(), Distance { delay, ..Distance::default() });
    let all = client(&cluster);
    all.put("first", "value").await.unwrap();
    let leader = cluster.leader().await;
    let term = async || all.admin().cluster_status().await.unwrap().nodes[0].term;
    let before = term().await;
    for id in 1..=3 {
        let near = Client::builder().endpoints([&cluster.addresses[&id]]).build().unwrap();
        for number in 0..10 {
            near.put(format!("{id} {number}"), "value").await.unwrap();
            assert!(near.get(format!("{id} {number}")).await.unwrap().is_some());
        }
    }
    assert_eq!(term().await, before, "an election without need");
    cluster.kill(leader);
    all.put("second", "value").await.unwrap();
    assert!(all.get("1 9").await.unwrap().is_some());
    cluster.launch(leader);
    cluster.terminate();
}

/// Catches: a deadline for sending entries that does not depend on their length. A long entry would be sent
/// again and again, and no other write would succeed.
#[tokio::test(flavor = "multi_thread")]
async fn long_value_passes_a_slow_link_while_reads_go_on() {
    let dir = tempfile::tempdir().unwrap();
    let distance = Distance { delay: Duration::from_millis(5), bytes_per_second: 2 << 20 };
    let mut cluster = cluster(dir.path(), distance);
    let all = client(&cluster);
    all.put("short", "value").await.unwrap();
    let term = async || all.admin().cluster_status().await.unwrap().nodes[0].term;
    let before = term().await;
    // 24 MiB that are not compressible. The link needs 12 seconds for them.
    let long: Vec<u8> =
        (0..6u32 << 20).flat_map(|n| n.wrapping_mul(2_654_435_761).rotate_left(9).to_le_bytes()).collect();
    let begun = Instant::now();
    let putting = tokio::spawn({
        let (all, long) = (all.clone(), long.clone());
        async move { all.put("long", long).await }
    });
    let mut reads = 0;
    while !putting.is_finished() {
        assert!(all.get("short").await.unwrap().is_some());
        reads += 1;
    }
    putting.await.unwrap().unwrap();
    assert!(begun.elapsed() > Duration::from_secs(10), "the link is not slow: {:?}", begun.elapsed());
    assert!(reads > 20, "{reads} reads in {:?}", begun.elapsed());
    assert_eq!(term().await, before, "an election without need");
    all.put("short", "again").await.unwrap();
    assert!(all.get("long").await.unwrap().is_some_and(|found| found.bytes == long));
    cluster.terminate();
}

/// Catches: a snapshot that is sent from the beginning after each lost connection; a log that is purged
/// while a snapshot is under way, so that the follower needs another snapshot each time.
#[tokio::test(flavor = "multi_thread")]
async fn interrupted_snapshot_continues_where_it_stopped() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::linked(dir.path(), Path::new(env!("CARGO_BIN_EXE_faulty_node")))
        .setting("raft.retained_log_bytes", "1MiB")
        .setting("engine.log_flush_bytes", "1MiB")
        .setting("engine.segment_bytes_min", "1MiB")
        .setting("engine.segment_bytes_max", "1MiB")
        .start();
    let all = client(&cluster);
    // 256 KiB that are not compressible.
    let value = |number: u32| -> Vec<u8> {
        (0..64u32 << 10)
            .flat_map(|n| (n + (number << 16)).wrapping_mul(2_654_435_761).rotate_left(9).to_le_bytes())
            .collect()
    };
    all.put("0", value(0)).await.unwrap();
    let leader = cluster.leader().await;
    let outdated = next_node(leader);
    cluster.kill(outdated);
    for number in 0..80 {
        all.put(format!("{number}"), value(number)).await.unwrap();
    }
    all.admin().on(&cluster.addresses[&leader]).flush().await.unwrap();
    // At this bandwidth, the snapshot of 20 MiB takes some seconds.
    let link = cluster.link(leader, outdated).clone();
    link.set_distance(Distance { delay: Duration::ZERO, bytes_per_second: 4 << 20 });
    cluster.launch(outdated);
    let stored = || files::disk_bytes(&cluster.data_dir(outdated));
    let (stored_before, passed_before) = (stored(), link.passed());
    // The connections are reset after each 3 MiB.
    for part in 1..=4 {
        while stored() < stored_before + ((part * 3) << 20) {
            all.put("during", "short").await.unwrap();
        }
        link.reset();
    }
    let only_outdated = Client::builder().endpoints([&cluster.addresses[&outdated]]);
    let only_outdated = only_outdated.deadline(Duration::from_secs(60)).build().unwrap();
    for number in 0..80 {
        let found = only_outdated.get(format!("{number}")).await.unwrap();
        assert!(found.is_some_and(|found| found.bytes == value(number)));
    }
    // If the snapshot started from the beginning after each reset, 50 MiB would pass
    // (3 + 6 + 9 + 12 + 20). Each reset may repeat a page of 4 MiB.
    let passed_mib = (link.passed() - passed_before) >> 20;
    assert!((20..38).contains(&passed_mib), "{passed_mib} MiB for a snapshot of 20 MiB");
    cluster.terminate();
}
