//! A node whose objects are lost serves all reads with the values of the others, and writes its files anew.

use std::time::Duration;

use bytes::Bytes;
use futures::TryStreamExt as _;
use futures::future::join_all;
use kv_client::{Client, Error, Scan};
use kv_lsm::cold;
use kv_replica::FixedLimits;
use kv_simulator::{SimulatedCluster, World, simulate};
use kv_tests::{noise, wait};
use tokio::time::{Instant, sleep};

const KEYS: u64 = 200;
const VALUE_BYTES: usize = 20_000;
const FILE_BYTES: u64 = 256 << 10;
/// Bytes that a node receives besides values, in each second: heartbeats and polls.
const NOISE_PER_SECOND: u64 = 8_000;

fn key(number: u64) -> String {
    format!("key{number:03}")
}

fn value(number: u64) -> Bytes {
    noise(number, VALUE_BYTES).into()
}

/// Nodes with small files, which become cold only on request.
fn cold_nodes(world: &World) -> SimulatedCluster {
    let limits = FixedLimits { spare_log_bytes: 0, ..FixedLimits::default() };
    let nodes = world.nodes(3).with_objects().limits(limits).setting("cold.disk_percent", 100);
    let nodes =
        nodes.setting("engine.segment_bytes_min", FILE_BYTES).setting("engine.segment_bytes_max", FILE_BYTES);
    nodes.setting("engine.value_cache_bytes", 0).setting("engine.tail_cache_bytes", 0)
}

async fn filled(nodes: SimulatedCluster) -> SimulatedCluster {
    let cluster = nodes.start().await;
    let client = cluster.client();
    for number in 0..KEYS {
        client.put(key(number), value(number)).await.unwrap();
    }
    cluster
}

/// Moves the files of a node to the object store, which loses those for whose position `is_lost` returns true. Returns the
/// live bytes in them.
async fn lose(cluster: &SimulatedCluster, id: u64, is_lost: fn(usize) -> bool) -> u64 {
    let names = cluster.move_all_to_objects(id).await;
    for (_, name) in names.iter().enumerate().filter(|(position, _)| is_lost(*position)) {
        assert!(cluster.objects().lose(name));
    }
    let store = cluster.store(id);
    store.tidy_cold().unwrap();
    let missing = cold::missing(&store);
    assert!(missing.files > 0, "node {id} has the objects {names:?}");
    missing.live_bytes
}

fn missing_files(cluster: &SimulatedCluster, id: u64) -> u64 {
    cold::missing(&cluster.store(id)).files
}

async fn refilled(cluster: &SimulatedCluster, id: u64) {
    wait().until(async || missing_files(cluster, id), |files| *files == 0).await;
}

async fn scrub(cluster: &SimulatedCluster, id: u64) -> Vec<String> {
    let client = cluster.client().with_deadline(Duration::from_secs(300));
    client.admin().on(cluster.address(id)).scrub(true).await.unwrap().damages
}

async fn read_all(client: &Client) {
    let read = async |number| assert!(client.get(key(number)).await.unwrap().unwrap().bytes == value(number));
    join_all((0..KEYS).map(read)).await;
}

/// Returns the number of reads that a node has answered with an error.
fn failed_reads(cluster: &SimulatedCluster, id: u64) -> f64 {
    cluster.metric_sum(id, |series| series.contains("unavailable") || series.contains("corrupt"))
}

/// Catches: reads that fail, or go to another node, because the rounds were made for rare damage. Also a line in the log
/// for each value, and a refill from a wrong URL.
#[test]
fn node_without_its_objects_serves_all_reads_and_refills_only_on_request() {
    simulate(async |world| {
        let cluster = filled(cold_nodes(&world)).await;
        let id = cluster.leader().await;
        let client = cluster.client_of(id);
        let s3 = cluster.s3(id);
        s3.ask("PUT /shop").await.ok();
        let enabled = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
        s3.send("PUT /shop?versioning", &[], enabled).await.ok();
        let old = s3.send("PUT /shop/a", &[], noise(2_000, VALUE_BYTES)).await.ok();
        let old_version = format!("GET /shop/a?versionId={}", old.header("x-amz-version-id").unwrap());
        s3.send("PUT /shop/a", &[], "short").await.ok();
        let long = Bytes::from(noise(1_000, 9 << 20));
        let content = futures::stream::iter([Ok::<_, String>(long.clone())]);
        client.put_stream("long", content).await.unwrap();
        lose(&cluster, id, |_| true).await;
        let files = missing_files(&cluster, id);
        let failed = failed_reads(&cluster, id);

        let items: Vec<_> = client.scan(Scan::prefix("key0")).try_collect().await.unwrap();
        assert!(items.into_iter().map(|item| item.value.unwrap()).eq((0..100).map(value)));
        let range = async {
            let found = client.get_range("long", (4 << 20) - 5, 10).await.unwrap().unwrap();
            assert_eq!(found.bytes, long.slice((4 << 20) - 5..(4 << 20) + 5));
        };
        let whole = async { assert!(client.get("long").await.unwrap().unwrap().bytes == long) };
        tokio::join!(read_all(&client), read_all(&client), range, whole);
        assert!(s3.ask(&old_version).await.ok().body == noise(2_000, VALUE_BYTES));
        assert_eq!(failed_reads(&cluster, id) - failed, 0.0);
        assert!(cluster.metric(id, "kvnode_repairs_total{of=\"value\"}") >= (KEYS - 13) as f64);
        assert_eq!(world.log().matches("reads fetch their values from other nodes").count(), 1);

        sleep(Duration::from_secs(30)).await;
        assert_eq!(missing_files(&cluster, id), files);
        let received = world.net().bytes_to(id);
        assert_eq!(scrub(&cluster, id).await, [""; 0]);
        assert!(world.net().bytes_to(id) - received < 200_000, "the reads have fetched the values");
        assert_eq!(missing_files(&cluster, id), 0);
        cluster.stop().await;
    });
}

/// Catches: values that arrive twice; a pass for each file; a refill without the rate limit, or one that stops writes.
#[test]
fn lost_objects_are_refilled_at_the_rate_with_one_pass() {
    simulate(async |world| {
        const RATE: u64 = 400_000;
        let cluster = filled(cold_nodes(&world).setting("raft.snapshot_bytes_per_second_max", RATE)).await;
        let live_bytes = lose(&cluster, 2, |position| position % 3 == 0).await;
        let files = missing_files(&cluster, 2);
        let received = world.net().bytes_to(2);
        let began = Instant::now();
        cluster.client().put("meanwhile", "written").await.unwrap();
        refilled(&cluster, 2).await;
        let seconds = began.elapsed().as_secs();
        assert!(
            seconds >= live_bytes / RATE && seconds < live_bytes / RATE + 4,
            "{seconds} s for {live_bytes}"
        );
        let received = world.net().bytes_to(2) - received;
        assert!(
            received <= live_bytes * 105 / 100 + (seconds + 1) * NOISE_PER_SECOND,
            "{received} of {live_bytes}"
        );
        wait()
            .until(async || world.log(), |log| log.contains("the refill has ended: no file is missing"))
            .await;
        assert!(world.log().contains(&format!("bytes={live_bytes} passes=1\n")), "{}", world.log());
        assert_eq!(cluster.metric(2, "kvnode_repairs_total{of=\"segment\"}"), files as f64);
        cluster.stop().await;
    });
}

/// Catches: a refill that needs one certain member.
#[test]
fn one_member_sends_the_values_while_the_other_is_down() {
    simulate(async |world| {
        let mut cluster = filled(cold_nodes(&world)).await;
        cluster.move_all_to_objects(2).await;
        cluster.kill(3);
        cluster.client().put("after", "the election").await.unwrap();
        lose(&cluster, 2, |position| position % 3 == 0).await;
        read_all(&cluster.client_of(2).stale()).await;
        refilled(&cluster, 2).await;
        cluster.launch(3).await;
        cluster.stop().await;
    });
}

/// Catches: a refill that begins anew after a kill; one that never ends, because clients replace its values.
#[test]
fn refill_outlasts_kills_and_overwrites() {
    simulate(async |world| {
        let mut cluster =
            filled(cold_nodes(&world).setting("raft.snapshot_bytes_per_second_max", 100_000)).await;
        let leader = cluster.leader().await;
        let id = kv_tests::next_node(leader);
        lose(&cluster, id, |position| position % 2 == 1).await;
        let client = cluster.client_of(leader);
        let mut next = 0;
        for _ in 0..3 {
            let files = missing_files(&cluster, id);
            while missing_files(&cluster, id) == files {
                next += 7;
                client.put(key(next % KEYS), "short").await.unwrap();
                for other in cluster.ids().into_iter().filter(|other| *other != id) {
                    client.admin().on(cluster.address(other)).compact(Bytes::new(), None).await.unwrap();
                }
                sleep(Duration::from_millis(700)).await;
            }
            let left = missing_files(&cluster, id);
            cluster.kill(id);
            cluster.launch(id).await;
            wait().until(async || missing_files(&cluster, id), |files| *files == left).await;
        }
        refilled(&cluster, id).await;
        assert!(!world.log().contains("the refill leaves files missing"));
        cluster.stop().await;
    });
}

/// Catches: a value that only the first member is asked for; a file that is written without a value, or waits without a word.
/// A lost value that stays "unavailable", so that no restore replaces it; one that counts as lost while a member is down.
#[test]
fn each_node_loses_objects_and_only_values_that_all_have_lost_wait() {
    simulate(async |world| {
        let mut cluster = filled(cold_nodes(&world)).await;
        for id in cluster.ids() {
            cluster.move_all_to_objects(id).await;
        }
        // All nodes lose their first file, and each loses others.
        lose(&cluster, 1, |position| [0, 3, 4, 5].contains(&position)).await;
        lose(&cluster, 2, |position| [0, 4, 5, 9].contains(&position)).await;
        lose(&cluster, 3, |position| [0, 9, 11].contains(&position)).await;
        let client = cluster.client();
        let mut lost_keys = Vec::new();
        for id in cluster.ids() {
            let damages = scrub(&cluster, id).await;
            assert!(
                damages.iter().any(|why| why.contains("no other node has sent a value of")),
                "{damages:?}"
            );
            assert_eq!(missing_files(&cluster, id), 1);
            let named = client.admin().on(cluster.address(id)).damaged_keys().await.unwrap();
            assert!(named.is_complete && named.values[0].key == key(0), "{named:?}");
            lost_keys.extend(named.values.into_iter().map(|value| value.key));
        }
        let failure = async || client.with_deadline(Duration::from_secs(3)).get(key(0)).await.unwrap_err();
        let is_lost = |error: &Error| matches!(error, Error::Corrupt(_));
        wait().until(failure, is_lost).await;
        let follower = cluster.leader().await % 3 + 1;
        cluster.terminate(follower).await;
        wait().until(failure, |error| !is_lost(error) && error.to_string().contains("may have it")).await;
        cluster.launch(follower).await;
        wait().until(failure, is_lost).await;
        for number in (0..KEYS).filter(|number| lost_keys.iter().any(|lost| *lost == key(*number))) {
            client.put(key(number), value(number)).await.unwrap();
        }
        for id in cluster.ids() {
            refilled(&cluster, id).await;
            read_all(&cluster.client_of(id).stale()).await;
        }
        cluster.stop().await;
    });
}
