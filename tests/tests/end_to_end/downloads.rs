//! A download returns the version with which it began, over HTTP and with the Rust client.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use futures::{TryStreamExt as _, stream};
use kv_client::{Bytes, Client, Error, PutOptions, Ttl, ValueStream};
use kv_tests::{Launch, Node, wait};

use kv_tests::noise;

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
