//! A download returns the version with which it began, over HTTP and with the Rust client.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use futures::{TryStreamExt as _, stream};
use kv_client::{Bytes, Cause, Client, Error, PutOptions, Ttl, ValueStream};
use kv_tests::{Cluster, Disk, Launch, Node, Signal, programs, wait};

use crate::bit_rot::noise;

/// Longer than all that a reader requests ahead, and than the buffers of a socket.
const VALUE_BYTES: usize = 20 << 20;

fn launch(dir: &std::path::Path) -> Launch {
    let settings = [
        ("engine.segment_bytes_min", "8MiB"),
        ("engine.segment_bytes_max", "8MiB"),
        ("engine.gc_age_ms", "0"),
        ("raft.retained_log_bytes", "64KiB"),
    ];
    settings.into_iter().fold(Launch::new(dir), |launch, (key, value)| launch.setting(key, value))
}

async fn store(client: &Client, key: &str, value: &[u8]) {
    let content = stream::iter([Ok::<_, String>(Bytes::copy_from_slice(value))]);
    client.put_stream_with(key, content, PutOptions::new()).await.unwrap();
}

async fn all_of(value: ValueStream) -> Result<Vec<u8>, Error> {
    value.map_ok(Vec::from).try_concat().await
}

/// Begins a download over HTTP, and reads its head.
fn begin_http(node: &Node, key: &str) -> TcpStream {
    let (mut socket, mut head) = (TcpStream::connect(&node.listen).unwrap(), Vec::new());
    write!(socket, "GET /{key} HTTP/1.1\r\nhost: {}\r\nconnection: close\r\n\r\n", node.listen).unwrap();
    while !head.ends_with(b"\r\n\r\n") {
        (&socket).take(1).read_to_end(&mut head).map(|bytes| assert_eq!(bytes, 1)).unwrap();
    }
    assert!(head.starts_with(b"HTTP/1.1 200"), "{}", head.escape_ascii());
    socket
}

fn rest_of(mut socket: TcpStream) -> Vec<u8> {
    let mut body = Vec::new();
    socket.read_to_end(&mut body).unwrap();
    body
}

/// Deletes all files that nothing needs.
fn collect(node: &Node) {
    for command in [&["flush"][..], &["compact"], &["vlog", "gc", "run"]] {
        node.kvadmin(command).expect_code(0);
    }
}

/// Waits until the node keeps so many versions. `meanwhile` runs before each check.
fn wait_for_downloads(node: &Node, count: usize, meanwhile: impl Fn()) {
    let gauge = || {
        meanwhile();
        let metrics = node.http_get("/metrics").1;
        metrics.lines().find(|line| line.starts_with("kvnode_downloads_open")).unwrap().to_owned()
    };
    wait().within(Duration::from_secs(60)).block_until(gauge, |line| line.ends_with(&format!(" {count}")));
}

/// Catches: a download that reads the current version for each piece; a version that stays after its download.
#[tokio::test(flavor = "multi_thread")]
async fn download_outlasts_each_change_of_its_key() {
    let dir = tempfile::tempdir().unwrap();
    let node = launch(&dir.path().join("data")).start();
    let (client, value) = (node.client(), noise(1, VALUE_BYTES));
    let mut downloads = Vec::new();
    for key in ["overwritten", "deleted", "expired"] {
        store(&client, key, &value).await;
        downloads.push((key, begin_http(&node, key), client.get_stream(key).await.unwrap().unwrap()));
    }
    let abandoned = (begin_http(&node, "deleted"), client.get_stream("deleted").await.unwrap());
    wait_for_downloads(&node, 8, || {});
    assert!(node.kvadmin(["stats"]).expect_code(0).contains("downloads"));
    client.put("overwritten", "new").await.unwrap();
    client.delete("deleted").await.unwrap();
    client.touch("expired", Ttl::from(Duration::from_secs(1))).await.unwrap();
    wait().until(async || client.get_range("expired", 0, 0).await.unwrap(), Option::is_none).await;
    collect(&node);
    for (key, socket, native) in downloads {
        assert!(rest_of(socket) == value, "{key}");
        assert!(all_of(native).await.unwrap() == value, "{key}");
    }
    drop(abandoned);
    wait_for_downloads(&node, 0, || {});
}

/// Catches: a download that ends with its node although another one has the version; one that continues with another
/// version; one that leaves the node that keeps its version, because another node leads now.
#[tokio::test(flavor = "multi_thread")]
async fn download_continues_on_another_node_only_with_its_revision() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::new(dir.path(), &programs().kvnode).start();
    let (client, value) = (cluster.client().with_deadline(Duration::from_secs(60)), noise(2, VALUE_BYTES));
    for key in ["same", "changed"] {
        store(&client, key, &value).await;
    }
    let first = cluster.leader().await;
    let nearby = Client::connect(&cluster.addresses[&first]).await.unwrap().reading_nearby();
    let open =
        async |key| nearby.with_deadline(Duration::from_secs(60)).get_stream(key).await.unwrap().unwrap();
    let (same, changed, finished) = (open("same").await, open("changed").await, open("changed").await);
    wait_for_downloads(&cluster.nodes[&first], 3, || {});
    client.put("changed", "new").await.unwrap();
    client.admin().transfer_leader(kv_tests::next_node(first)).await.unwrap();
    assert!(all_of(finished).await.unwrap() == value);
    cluster.kill(first);
    assert!(all_of(same).await.unwrap() == value);
    assert_eq!(all_of(changed).await.map(drop).unwrap_err().cause(), Some(Cause::Replaced));
}

/// Catches: a download that fails as replaced, because its node stalls, and the others no longer have the version.
#[tokio::test(flavor = "multi_thread")]
async fn download_waits_for_the_stalled_node_that_keeps_its_version() {
    const STALL: Duration = Duration::from_secs(5);
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::new(dir.path(), &programs().kvnode).start();
    let (client, value) = (cluster.client().with_deadline(Duration::from_secs(60)), noise(5, VALUE_BYTES));
    store(&client, "key", &value).await;
    let mut endpoints = Vec::from_iter(cluster.addresses.values());
    let keeper = &cluster.nodes[&kv_tests::next_node(cluster.leader().await)];
    endpoints.sort_by_key(|address| **address != keeper.listen);
    let reader = Client::builder().endpoints(endpoints).deadline(Duration::from_secs(60)).build().unwrap();
    let download = reader.reading_nearby().get_stream("key").await.unwrap().unwrap();
    client.put("key", "new").await.unwrap();
    keeper.process.signal(Signal::STOP);
    let stalling = async {
        tokio::time::sleep(STALL).await;
        keeper.process.signal(Signal::CONT);
    };
    assert!(tokio::join!(all_of(download), stalling).0.unwrap() == value);
}

/// Catches: a download that moves on during a stall, and ends with that node, although the first one still has its version.
#[tokio::test(flavor = "multi_thread")]
async fn download_returns_to_an_earlier_node_that_keeps_its_version() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::new(dir.path(), &programs().kvnode).start();
    let (client, value) = (cluster.client().with_deadline(Duration::from_secs(60)), noise(6, VALUE_BYTES));
    store(&client, "key", &value).await;
    let first = kv_tests::next_node(cluster.leader().await);
    let mut endpoints = Vec::from_iter(cluster.addresses.values());
    endpoints.sort_by_key(|address| **address != cluster.addresses[&first]);
    let reader = Client::builder().endpoints(endpoints).deadline(Duration::from_secs(60)).build().unwrap();
    let mut download = reader.reading_nearby().get_stream("key").await.unwrap().unwrap();
    cluster.nodes[&first].process.signal(Signal::STOP);
    let start = download.try_next().await.unwrap().unwrap();
    cluster.nodes[&first].process.signal(Signal::CONT);
    client.put("key", "new").await.unwrap();
    cluster.kill(cluster.leader().await);
    assert!([Vec::from(start), all_of(download).await.unwrap()].concat() == value);
}

/// Catches: a download that goes on without the right; a version that stays, because its client may not close it.
#[tokio::test(flavor = "multi_thread")]
async fn download_ends_with_its_user() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start(dir.path());
    store(&node.client(), "key", &noise(4, VALUE_BYTES)).await;
    let token = node.kvadmin(["user", "add", "reader", "--role", "read"]).expect_code(0);
    let reader = Client::builder().endpoints(&node.listen).token(token.trim()).build().unwrap();
    let value = reader.get_stream("key").await.unwrap().unwrap();
    node.kvadmin(["user", "remove", "reader"]).expect_code(0);
    assert_eq!(all_of(value).await.map(drop).unwrap_err().cause(), Some(Cause::UnknownToken));
    wait_for_downloads(&node, 0, || {});
}

/// Catches: a stalled download that keeps a disk full; the end of downloads that keep no disk space.
#[tokio::test(flavor = "multi_thread")]
async fn download_of_a_deleted_value_gives_way_on_a_full_disk() {
    let dir = tempfile::tempdir().unwrap();
    let Some(disk) = Disk::mount(&dir.path().join("disk")) else { return };
    let node = launch(&dir.path().join("disk/data")).start();
    let (client, value) = (node.client(), noise(3, VALUE_BYTES));
    // The second value stands between the others, so that these have no file in common.
    for key in ["deleted", "between", "live"] {
        store(&client, key, &value).await;
    }
    let deleted = client.get_stream("deleted").await.unwrap().unwrap();
    let live = client.get_stream("live").await.unwrap().unwrap();
    client.delete("deleted").await.unwrap();
    collect(&node);
    wait_for_downloads(&node, 2, || {});
    disk.fill_except(32 << 20);
    wait_for_downloads(&node, 1, || collect(&node));
    assert_eq!(all_of(deleted).await.map(drop).unwrap_err().cause(), Some(Cause::Replaced));
    assert!(all_of(live).await.unwrap() == value);
    node.kill();
}
