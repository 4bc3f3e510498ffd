//! A download returns the version with which it began.

use std::time::Duration;

use futures::{FutureExt as _, TryStreamExt as _, stream};
use kv_client::{Bytes, Cause, Client, Error, PutOptions, UserRole, ValueStream};
use kv_tests::{LongValue, next_node, noise, wait};
use tokio::time::sleep;

use crate::users::user;
use kv_simulator::{SimulatedCluster, World, simulate};

/// Longer than all that a reader requests ahead.
const VALUE_BYTES: usize = 20 << 20;
const PATIENCE: Duration = Duration::from_secs(60);

async fn store(client: &Client, key: &str, value: &[u8]) {
    let content = stream::iter([Ok::<_, String>(Bytes::copy_from_slice(value))]);
    client.put_stream_with(key, content, PutOptions::new()).await.unwrap();
}

async fn all_of(value: ValueStream) -> Result<Vec<u8>, Error> {
    value.map_ok(Vec::from).try_concat().await
}

/// Waits until a node keeps so many versions.
async fn wait_for_downloads(cluster: &SimulatedCluster, id: u64, count: u32) {
    wait()
        .until(async || cluster.metric(id, "kvnode_downloads_open"), |open| *open == f64::from(count))
        .await;
}

/// Returns a client that reads from this node while it answers.
fn reader_at(world: &World, cluster: &SimulatedCluster, id: u64) -> Client {
    let endpoints = [id, next_node(id), next_node(next_node(id))].map(|id| cluster.address(id));
    world.client().endpoints(endpoints).deadline(PATIENCE).build().unwrap().reading_nearby()
}

/// Catches: a download that ends with its node although another one has the version; one that continues with another
/// version; one that leaves the node that keeps its version, because another node leads now.
#[test]
fn download_continues_on_another_node_only_with_its_revision() {
    simulate(async |world| {
        let mut cluster = world.nodes(3).start().await;
        let client = cluster.client();
        let value = noise(2, VALUE_BYTES);
        for key in ["same", "changed"] {
            store(&client, key, &value).await;
        }
        let first = cluster.leader().await;
        let nearby = cluster.client_of(first).reading_nearby().with_deadline(PATIENCE);
        let open = async |key| nearby.get_stream(key).await.unwrap().unwrap();
        let [same, changed, finished] = [open("same").await, open("changed").await, open("changed").await];
        wait_for_downloads(&cluster, first, 3).await;
        client.put("changed", "new").await.unwrap();
        client.admin().transfer_leader(next_node(first)).await.unwrap();
        assert!(all_of(finished).await.unwrap() == value);
        cluster.kill(first);
        assert!(all_of(same).await.unwrap() == value);
        assert_eq!(all_of(changed).await.map(drop).unwrap_err().cause(), Some(Cause::Replaced));
    });
}

/// Catches: a `get_stream` that fails as replaced, although its caller has seen nothing of the lost version.
#[test]
fn download_that_loses_its_version_before_the_first_piece_begins_again() {
    simulate(async |world| {
        let mut cluster = world.nodes(3).start().await;
        let writer = cluster.client();
        store(&writer, "key", &noise(7, 2 << 20)).await;
        let keeper = next_node(cluster.leader().await);
        world.net().slow_down(keeper, World::CLIENTS, 10_000);
        let reader = reader_at(&world, &cluster, keeper);
        let losing = async {
            wait_for_downloads(&cluster, keeper, 1).await;
            // Enough for the answer that opens the version, and too short for a piece.
            sleep(Duration::from_millis(500)).await;
            writer.put("key", "new").await.unwrap();
            cluster.kill(keeper);
        };
        let (download, ()) = tokio::join!(reader.get_stream("key"), losing);
        assert!(all_of(download.unwrap().unwrap()).await.unwrap() == b"new");
    });
}

/// Catches: a download that fails as replaced, because its node stalls, and the others no longer have the version.
#[test]
fn download_waits_for_the_stalled_node_that_keeps_its_version() {
    simulate(async |world| {
        let cluster = world.nodes(3).start().await;
        let value = noise(5, VALUE_BYTES);
        store(&cluster.client(), "key", &value).await;
        let keeper = next_node(cluster.leader().await);
        let download = reader_at(&world, &cluster, keeper).get_stream("key").await.unwrap().unwrap();
        cluster.client().put("key", "new").await.unwrap();
        cluster.isolate(keeper);
        let stalling = async {
            sleep(Duration::from_secs(5)).await;
            world.net().heal();
        };
        assert!(tokio::join!(all_of(download), stalling).0.unwrap() == value);
    });
}

/// Catches: a download that moves on during a stall, and ends with that node, although the first one still has its version.
#[test]
fn download_returns_to_an_earlier_node_that_keeps_its_version() {
    simulate(async |world| {
        let mut cluster = world.nodes(3).start().await;
        let value = noise(6, VALUE_BYTES);
        store(&cluster.client(), "key", &value).await;
        let first = next_node(cluster.leader().await);
        let mut download = reader_at(&world, &cluster, first).get_stream("key").await.unwrap().unwrap();
        cluster.isolate(first);
        let start = download.try_next().await.unwrap().unwrap();
        world.net().heal();
        cluster.client().put("key", "new").await.unwrap();
        cluster.kill(cluster.leader().await);
        assert!([Vec::from(start), all_of(download).await.unwrap()].concat() == value);
    });
}

/// Catches: a download that goes on without the right; a version that stays, because its client may not close it.
#[test]
fn download_ends_with_its_user() {
    simulate(async |world| {
        let node = world.nodes(1).start().await;
        let admin = node.client().admin();
        store(&node.client(), "key", &noise(4, VALUE_BYTES)).await;
        let token = admin.add_user(&user("reader", UserRole::Read, "key")).await.unwrap().reveal();
        let reader = world.client().endpoints(node.addresses()).token(token).build().unwrap();
        let value = reader.get_stream("key").await.unwrap().unwrap();
        assert!(admin.remove_user("reader").await.unwrap());
        assert_eq!(all_of(value).await.map(drop).unwrap_err().cause(), Some(Cause::UnknownToken));
        wait_for_downloads(&node, 1, 0).await;
    });
}

/// Catches: a stalled download that keeps a disk full; the end of downloads that keep no disk space.
#[test]
fn download_of_a_deleted_value_gives_way_on_a_full_disk() {
    simulate(async |world| {
        let node = world
            .nodes(1)
            .setting("engine.segment_bytes_min", "8MiB")
            .setting("engine.segment_bytes_max", "8MiB");
        let mut node = node.setting("engine.gc_age_ms", 0).start().await;
        let client = node.client();
        let value = noise(3, VALUE_BYTES);
        // The second value stands between the others, so that these have no file in common.
        for key in ["deleted", "between", "live"] {
            store(&client, key, &value).await;
        }
        let deleted = client.get_stream("deleted").await.unwrap().unwrap();
        let live = client.get_stream("live").await.unwrap().unwrap();
        client.delete("deleted").await.unwrap();
        client.admin().compact(Bytes::new(), None).await.unwrap();
        client.admin().gc_run().await.unwrap();
        wait_for_downloads(&node, 1, 2).await;
        node.disk(1).fill(0);
        wait_for_downloads(&node, 1, 1).await;
        assert_eq!(all_of(deleted).await.map(drop).unwrap_err().cause(), Some(Cause::Replaced));
        assert!(all_of(live).await.unwrap() == value);
    });
}

/// Catches: requests in advance that miss their deadline while the program does not read.
#[test]
fn stream_outlasts_a_pause_of_its_reader() {
    simulate(async |world| {
        let node = world.nodes(1).start().await;
        let content = LongValue { seed: 1, bytes: 30 << 20 };
        node.client().put_stream("key", content.stream()).await.unwrap();
        let deadline = Duration::from_secs(5);
        let client = world.client().endpoints([node.address(1)]).deadline(deadline).build().unwrap();
        let mut value = client.get_stream("key").await.unwrap().unwrap();
        let mut bytes = value.try_next().await.unwrap().unwrap().len();
        // Begins the requests for the next pieces.
        bytes += value.try_next().now_or_never().map_or(0, |piece| piece.unwrap().unwrap().len());
        sleep(deadline + Duration::from_secs(1)).await;
        assert_eq!(value.try_fold(bytes, async |bytes, piece| Ok(bytes + piece.len())).await, Ok(30 << 20));
        node.stop().await;
    });
}

/// Catches: a node that sends a reply before it has verified the whole value. If it finds the damage later,
/// it must close the connection, and other requests on the connection fail.
#[test]
fn damage_in_a_long_value_is_reported_before_any_of_it_is_sent() {
    simulate(async |world| {
        let mut node = world.nodes(1).start().await;
        let client = node.client();
        let long = noise(1, 8 << 20);
        client.put("long", long.clone()).await.unwrap();
        client.put("other", "value").await.unwrap();
        // Damages the last part of the value. The first part can still be read.
        node.disk(1).damage_value(&long[6 << 20..][..64]);
        let error = client.get("long").await.unwrap_err();
        assert!(matches!(&error, Error::Corrupt(why) if why.contains("checksum of the chunk")), "{error}");
        let part = client.get_range("long", 0, 3 << 20).await.unwrap().unwrap();
        assert!(part.bytes == long[..3 << 20]);
        assert_eq!(client.get("other").await.unwrap().unwrap().bytes, "value");
        node.terminate(1).await;
    });
}
