//! The lifecycle of several buckets, and of several leaders. Pages are short, so that a pass has many.

use std::time::Duration;

use kv_api::blocking::WorkStage;
use kv_api::buckets::{BucketChange, Expiration, LifecycleRule};
use kv_client::{Batch, BucketCalls, Client, Scan};
use kv_simulator::{SimulatedCluster, SlowPool, World, simulate};
use kv_tests::wait;
use tokio::time::sleep;

const HOUR: Duration = Duration::from_secs(30);
const KEYS: u32 = 2_000;
const READ: &str = "kvnode_lifecycle_read_total";
const PASSES: &str = "kvnode_lifecycle_passes_total";

/// Returns nodes whose lifecycle has begun, with [`KEYS`] objects of one byte in the bucket `large`.
async fn with_large_bucket(world: &World, nodes: usize) -> SimulatedCluster {
    let nodes = world.nodes(nodes).setting("s3.lifecycle_day_ms", (24 * HOUR).as_millis());
    let cluster = nodes.setting("limits.page_bytes_max", 1_000).start().await;
    let keys = (0..KEYS).fold(Batch::new(), |batch, number| batch.put(format!("large/{number:04}"), "1"));
    cluster.client().commit(keys).await.unwrap();
    sleep(HOUR).await;
    cluster
}

/// Makes all objects of a bucket due that are longer than `bytes`.
async fn expire_above(client: &Client, bucket: &str, bytes: u64) {
    let mut rule = LifecycleRule { expiration: Some(Expiration::Date(0)), ..LifecycleRule::expiring("", 1) };
    rule.filter.bytes_above = Some(bytes);
    BucketCalls::new(client).change(bucket, &BucketChange::Lifecycle(vec![rule]).into()).await.unwrap();
}

async fn wait_for_passes(cluster: &SimulatedCluster, id: u64, passes: f64) {
    wait().until(async || cluster.metric(id, PASSES), |now| *now >= passes).await;
}

/// Catches: a bucket that waits for the whole pass of another one.
#[test]
fn small_bucket_is_done_while_a_large_one_is_under_way() {
    simulate(async |world| {
        let mut node = with_large_bucket(&world, 1).await;
        // Both passes then begin together, an hour after the start.
        node.terminate(1).await;
        node.launch(1).await;
        let client = node.client();
        client.put("small/a", "1").await.unwrap();
        expire_above(&client, "large", 0).await;
        expire_above(&client, "small", 0).await;
        sleep(HOUR).await;
        wait().until(async || client.count(Scan::all()).await.unwrap(), |left| *left == 0).await;
        let log = world.log();
        let before = log[..log.find("small/a").unwrap()].matches("lifecycle delete").count();
        assert!(before < 100, "{before} deletes came first");
    });
}

/// Catches: a rule of one bucket that makes the lifecycle read all others again; a pass over old versions that reads all objects.
#[test]
fn changed_rule_repeats_only_its_bucket() {
    simulate(async |world| {
        let node = with_large_bucket(&world, 1).await;
        let client = node.client();
        client.put("small/a", "1").await.unwrap();
        expire_above(&client, "large", 1).await;
        wait_for_passes(&node, 1, 1.0).await;
        expire_above(&client, "small", 1).await;
        wait_for_passes(&node, 1, 2.0).await;
        assert_eq!(node.metric(1, READ), f64::from(KEYS + 1));

        let keep = BucketChange::Lifecycle(vec![LifecycleRule::keeping_versions(1)]);
        let buckets = BucketCalls::new(&client);
        buckets.change("large", &BucketChange::Versioning(true).into()).await.unwrap();
        client.put("large/1000", "2").await.unwrap();
        buckets.change("large", &keep.into()).await.unwrap();
        wait_for_passes(&node, 1, 3.0).await;
        assert_eq!(node.metric(1, READ), f64::from(KEYS + 3));
    });
}

/// Catches: a new leader that begins at the first key, or skips what its predecessor has read but not deleted; a record that
/// clients see.
#[test]
fn pass_goes_on_after_an_election() {
    simulate(async |world| lose_leader_during_a_pass(world, 3).await);
}

#[test]
fn pass_goes_on_after_a_restart() {
    simulate(async |world| lose_leader_during_a_pass(world, 1).await);
}

/// Waits until a node has stored the progress of a pass.
async fn wait_for_progress(cluster: &SimulatedCluster, id: u64) {
    let record = async || cluster.store(id).find(&"\0kv/lifecycle/large".into()).unwrap().is_some();
    wait().until(record, |is_stored| *is_stored).await;
}

async fn lose_leader_during_a_pass(world: World, nodes: usize) {
    let mut cluster = with_large_bucket(&world, nodes).await;
    let client = cluster.client();
    client.put("large/1500", "12").await.unwrap();
    let held = SlowPool::hold("delete_due", WorkStage::Finished);
    expire_above(&client, "large", 1).await;
    held.reached().await;
    let first = cluster.leader().await;
    wait_for_progress(&cluster, first).await;
    cluster.kill(first);
    drop(held);
    let second = if nodes == 1 { first } else { cluster.leader_after(first).await };
    cluster.launch(first).await;
    wait().within(2 * HOUR).until(async || cluster.metric(second, PASSES), |now| *now == 1.0).await;
    let read = cluster.metric(second, READ);
    assert!((500.0..1_000.0).contains(&read), "{read}");
    assert_eq!(client.count(Scan::all()).await.unwrap(), u64::from(KEYS) - 1);
}

/// Catches: a new leader that repeats a finished pass at once, or never.
#[test]
fn new_leader_keeps_the_time_between_two_passes() {
    simulate(async |world| {
        let mut cluster = with_large_bucket(&world, 3).await;
        let first = cluster.leader().await;
        expire_above(&cluster.client(), "large", 1).await;
        wait_for_passes(&cluster, first, 1.0).await;
        sleep(HOUR / 10).await;
        cluster.kill(first);
        let second = cluster.leader_after(first).await;
        sleep(HOUR / 4).await;
        assert_eq!(cluster.metric(second, READ), 0.0);
        wait()
            .within(HOUR)
            .until(async || cluster.metric(second, READ), |read| *read == f64::from(KEYS))
            .await;
    });
}

/// Catches: progress that makes each node read all users and settings again.
#[test]
fn stored_progress_is_no_change_of_the_settings() {
    simulate(async |world| {
        let node = with_large_bucket(&world, 1).await;
        expire_above(&node.client(), "large", 1).await;
        wait_for_passes(&node, 1, 1.0).await;
        wait_for_progress(&node, 1).await;
        BucketCalls::new(&node.client()).list(None).await.unwrap();
        let reload = SlowPool::hold("Buckets::current", WorkStage::Finished);
        tokio::select! {
            () = reload.reached() => panic!("the settings were read again"),
            () = sleep(2 * HOUR) => assert!(node.metric(1, PASSES) >= 2.0),
        }
    });
}
