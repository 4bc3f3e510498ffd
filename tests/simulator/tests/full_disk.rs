//! Long values are refused before short ones. Each refusal names its cause, and a nearly full disk is a problem.

use kv_client::{Cause, Error};
use kv_simulator::{SimulatedCluster, simulate};
use kv_tests::{IDS, LongValue, next_node, noise, wait};

use crate::s3::node_with_bucket;

const MIB: u64 = 1 << 20;

fn free_for_puts(node: &SimulatedCluster) -> f64 {
    node.metric(1, "kvnode_disk_available_bytes") - node.metric(1, "kvnode_disk_needed_bytes")
}

/// Makes the disk so small that it has about `bytes` free for puts. It then has about 160 MiB more in all.
async fn leave_for_puts(node: &mut SimulatedCluster, bytes: u64) {
    node.client().put("short", "1").await.unwrap();
    let spare = free_for_puts(node) as u64 - bytes;
    let disk = node.disk(1);
    disk.fill(disk.free_bytes() - spare);
    wait().until(async || free_for_puts(node), |free| *free <= (bytes + MIB) as f64).await;
}

async fn refusal(node: &SimulatedCluster, bytes: u64) -> Error {
    node.client().put_stream("film", LongValue { seed: 1, bytes }.stream()).await.unwrap_err()
}

async fn wait_for_problems(node: &SimulatedCluster, kinds: &[&str]) {
    let problems = async || node.client().admin().cluster_health().await.unwrap().problems;
    wait().until(problems, |problems| problems.iter().map(|problem| &problem.kind).eq(kinds)).await;
}

/// Catches: a refusal that blames uploads; a healthy node that stores no long value; a problem that stops short puts or
/// deletes, or that never ends.
#[test]
fn disk_that_refuses_long_values_is_a_problem_until_it_has_space() {
    simulate(async |world| {
        let (mut node, s3) = node_with_bucket(world.nodes(1)).await;
        leave_for_puts(&mut node, 30 * MIB).await;
        let refused = refusal(&node, 24 * MIB).await;
        assert_eq!(refused.cause(), Some(Cause::DiskFull), "{refused}");
        wait_for_problems(&node, &["disk-tight"]).await;
        assert_eq!(node.metric(1, "kvnode_problem{kind=\"disk-tight\",node=\"1\"}"), 1.0);
        node.client().put("short", "2").await.unwrap();
        node.client().delete("short").await.unwrap();

        let value = noise(2, 24 << 20);
        let by_s3 = s3.send("PUT /shop/film", &[], value.clone()).await;
        let by_http = node.http(1).send("PUT /film", &[], value).await;
        for answer in [by_s3, by_http] {
            let text = answer.text();
            assert!(answer.status == 507 && text.contains("the disk") && !text.contains("uploads"), "{text}");
        }
        node.disk(1).fill(1 << 30);
        wait_for_problems(&node, &[]).await;
    });
}

/// Catches: a disk that stays healthy, because the gateway refuses each value by its announced length.
#[test]
fn refusal_before_the_body_is_a_problem_too() {
    simulate(async |world| {
        let mut node = world.nodes(1).setting("engine.compression", false).start().await;
        leave_for_puts(&mut node, 20 * MIB).await;
        let mut caller = node.http(1).connect().await;
        caller.send_head("PUT /film", &[("content-length", "100000000"), ("expect", "100-continue")]).await;
        assert_eq!(caller.answer().await.status, 507);
        wait_for_problems(&node, &["disk-tight"]).await;
    });
}

/// Catches: one client whose value is too long, and who thereby stops a rolling restart; uploads that are not named.
#[test]
fn disk_with_space_stays_healthy_and_names_the_cause_of_a_refusal() {
    simulate(async |world| {
        let mut node = world.nodes(1).start().await;
        leave_for_puts(&mut node, 70 * MIB).await;
        let abandoned = LongValue { seed: 2, bytes: 28 * MIB };
        drop(node.client().upload("abandoned", abandoned.stream()).await.unwrap());
        let refused = refusal(&node, 24 * MIB).await;
        assert_eq!(refused.cause(), Some(Cause::TooManyUploadBytes), "{refused}");
        assert!(refused.to_string().contains("disk space"), "{refused}");
        // Time for some measurements of the disk.
        tokio::time::sleep(std::time::Duration::from_secs(2)).await;
        assert_eq!(node.client().admin().cluster_health().await.unwrap().problems, []);
    });
}

/// Catches: a spare log whose files can never move; puts that wait for such moves until their outcome is unknown.
#[test]
fn cluster_with_value_disks_refuses_puts_in_time() {
    simulate(async |world| {
        let sizes = ["engine.segment_bytes_min", "engine.segment_bytes_max", "engine.log_flush_bytes"];
        let nodes = sizes.into_iter().fold(world.nodes(3), |nodes, name| nodes.setting(name, "128KiB"));
        let mut cluster = nodes.value_disks(1).start().await;
        let client = cluster.client();
        let away = next_node(cluster.leader().await);
        for number in 0..60 {
            // The log that the others keep for this node cannot move.
            if number == 30 {
                cluster.kill(away);
            }
            client.put(format!("key{number}"), noise(number, 20_000)).await.unwrap();
        }
        for id in IDS.filter(|id| *id != away) {
            cluster.disk(id).fill(20 * MIB);
        }
        for id in IDS.filter(|id| *id != away) {
            wait().until(async || cluster.store(id).cold_status().files, |files| *files > 0).await;
        }
        let refused = client.put("short", "1").await.unwrap_err();
        assert_eq!(refused.cause(), Some(Cause::DiskFull), "{refused}");
    });
}

/// Catches: a value disk without inodes whose free bytes count as space for puts.
#[test]
fn value_disk_without_inodes_is_full() {
    simulate(async |world| {
        let node = world.nodes(1).value_disks(1).start().await;
        let listed = async || node.disks_of(1).list().await.disks.remove(0);
        wait().until(listed, |disk| disk.free_bytes > Some(0)).await;
        node.shelf(1).set_free_files(0, 0);
        let full = wait().until(listed, |disk| disk.free_bytes == Some(0)).await;
        assert!(full.note.unwrap().contains("inodes"));
        node.shelf(1).set_free_files(0, 100);
        wait().until(listed, |disk| disk.free_bytes > Some(0) && disk.note.is_none()).await;
    });
}
