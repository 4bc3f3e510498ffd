//! One request gives the disk space of deleted values back.

use std::cell::Cell;

use kv_api::admin::ReclaimReport;
use kv_api::overview::{DiskOverview, Overview};
use kv_client::Client;
use kv_simulator::{SimulatedCluster, simulate};
use kv_tests::{next_node, noise, wait};

const KEYS: u64 = 60;
const VALUE_BYTES: usize = 100_000;
/// Bytes of the values that are not deleted.
const LIVE_BYTES: u64 = KEYS / 2 * VALUE_BYTES as u64;

/// Starts the nodes, and writes all keys. Automatic GC leaves their files alone.
async fn filled(nodes: SimulatedCluster) -> SimulatedCluster {
    let nodes = nodes.setting("engine.segment_bytes_min", "1MiB").setting("engine.segment_bytes_max", "1MiB");
    let cluster = nodes.start().await;
    let client = cluster.client();
    for number in 0..KEYS {
        client.put(number.to_string(), noise(number, VALUE_BYTES)).await.unwrap();
    }
    for id in cluster.ids() {
        cluster.store(id).gc_pause();
    }
    cluster
}

async fn delete_half(client: &Client) {
    for number in (0..KEYS).step_by(2) {
        client.delete(number.to_string()).await.unwrap();
    }
}

async fn reclaim(cluster: &SimulatedCluster, id: u64) -> ReclaimReport {
    let client = cluster.client().with_deadline(std::time::Duration::from_secs(600));
    client.admin().on(cluster.address(id)).reclaim().await.unwrap()
}

async fn disk_use(cluster: &SimulatedCluster, id: u64) -> DiskOverview {
    let json = cluster.client().admin().on(cluster.address(id)).overview(true).await.unwrap();
    serde_json::from_str::<Overview>(&json).unwrap().disk.unwrap()
}

/// Reclaims the space of a node. Checks that little more than the live values stays.
async fn reclaim_all(cluster: &SimulatedCluster, id: u64) -> ReclaimReport {
    let report = reclaim(cluster, id).await;
    let used = report.after_bytes - report.parts["reserved"];
    assert!(report.obstacles.is_empty() && (LIVE_BYTES..LIVE_BYTES * 13 / 10).contains(&used), "{report:?}");
    report
}

async fn check_values(client: &Client) {
    for number in (1..KEYS).step_by(2) {
        assert!(client.get(number.to_string()).await.unwrap().unwrap().bytes == noise(number, VALUE_BYTES));
    }
}

/// Catches: garbage that stays in the memtable, in the active segment, in the spare log or in recycled files; figures that
/// differ from the directory; a run that never ends under load; a purge that a restart or a follower cannot bear.
#[test]
fn each_node_frees_deleted_values_while_a_client_writes() {
    simulate(async |world| {
        let mut cluster = filled(world.nodes(3)).await;
        let (client, leader) = (cluster.client(), cluster.leader().await);
        client.admin().on(cluster.address(leader)).flush().await.unwrap();
        delete_half(&client).await;
        let before = disk_use(&cluster, leader).await;
        assert!(before.uncompacted_bytes.min(before.reclaimable_bytes) >= Some(LIVE_BYTES), "{before:?}");

        // A follower, although the leader keeps its log.
        let idle = next_node(leader);
        let report = reclaim_all(&cluster, idle).await;
        let store = cluster.store(idle);
        let (vfs, dir) = store.data_dir();
        let listed: u64 = vfs.list(dir).unwrap().iter().map(|file| file.disk_bytes).sum();
        // The node may write a block between its report and this listing.
        assert!(listed.abs_diff(report.after_bytes) <= 8 << 10, "{listed} bytes, but {report:?}");
        drop(store);
        assert!(disk_use(&cluster, idle).await.reclaimable_bytes < Some(100_000));

        let has_ended = Cell::new(false);
        let writing = async {
            while !has_ended.get() {
                client.put("busy", "value").await.unwrap();
                tokio::time::sleep(std::time::Duration::from_millis(20)).await;
            }
        };
        let reclaiming = async {
            for id in [leader, next_node(idle)] {
                reclaim_all(&cluster, id).await;
            }
            has_ended.set(true);
        };
        tokio::join!(writing, reclaiming);
        cluster.kill_all();
        cluster.launch_all().await;
        check_values(&cluster.client()).await;
        assert!(cluster.client().admin().compare_contents().await.unwrap().differing.is_empty());
    });
}

/// Catches: success while garbage stays; a purge of the log that an absent member needs; advice that does not help.
#[test]
fn obstacle_is_named_and_its_end_frees_the_space() {
    simulate(async |world| {
        let mut cluster = filled(world.nodes(3)).await;
        let (client, id) = (cluster.client(), cluster.leader().await);
        let obstacles = async |cluster: &SimulatedCluster| reclaim(cluster, id).await.obstacles.join("\n");
        let snapshot = cluster.store(id).snapshot();
        let absent = next_node(id);
        cluster.terminate(absent).await;
        delete_half(&client).await;
        let said = obstacles(&cluster).await;
        assert!(said.contains("open scans"), "{said}");
        drop(snapshot);
        let said = obstacles(&cluster).await;
        assert!(said.contains(&format!("the log is kept for node {absent}")), "{said}");
        assert!(cluster.store(id).log().state().purged.is_none());

        cluster.launch(absent).await;
        let admin = client.admin().on(cluster.address(id));
        let backup = admin.begin_backup().await.unwrap().backup;
        let said = obstacles(&cluster).await;
        assert!(said.contains("a backup or transfer holds"), "{said}");
        admin.end_backup(backup).await.unwrap();
        reclaim_all(&cluster, id).await;
    });
}

/// Catches: garbage that stays because its files have moved to value disks.
#[test]
fn value_disks_get_their_space_back() {
    simulate(async |world| {
        let cluster = filled(world.nodes(3).value_disks(2).setting("cold.disk_percent", 0)).await;
        let id = 1;
        // Only files whose entries are purged move.
        reclaim(&cluster, id).await;
        let moved = async || (0..2).map(|bay| cluster.keys_on_disk(id, bay).len() as u64).sum::<u64>();
        wait().until(moved, |moved| *moved >= KEYS).await;
        delete_half(&cluster.client()).await;
        assert!(disk_use(&cluster, id).await.reclaimable_bytes >= Some(LIVE_BYTES));
        let report = reclaim(&cluster, id).await;
        assert!(
            report.obstacles.is_empty() && report.parts["value disks"] < LIVE_BYTES * 13 / 10,
            "{report:?}"
        );
        check_values(&cluster.client_of(id)).await;
    });
}
