//! Limits of the operating system: number of open files, size of a file.

use std::net::TcpStream;
use std::path::Path;

use kv_tests::{Launch, Node, noise, programs};

const FILES_MAX: u32 = 256;
const VALUES: usize = 400;
/// Number of idle connections. They leave few file descriptors for the engine.
const IDLE: usize = 190;

/// Starts a node that may have at most 256 open files.
fn start(dir: &Path) -> Node {
    let limited = Launch::program(Path::new("prlimit"), dir)
        .arg(format!("--nofile={FILES_MAX}"))
        .arg(&programs().kvnode);
    limited.setting("engine.segment_bytes_min", "64KiB").setting("engine.segment_bytes_max", "64KiB").start()
}

/// Catches: a file that stays open for each segment; idle connections that use up the file descriptors of
/// the engine.
#[tokio::test(flavor = "multi_thread")]
async fn node_works_with_more_segments_than_file_descriptors() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("data");
    // Each value fills a segment.
    let value = |number: usize| noise(number as u64, 70_000);
    let node = start(&data);
    let client = node.client();
    for number in 0..VALUES {
        client.put(format!("{number:04}"), value(number)).await.unwrap();
    }
    let segments = kv_tests::files::segments(&data).len();
    assert!(segments > FILES_MAX as usize, "{segments} segments");
    node.kill();
    let node = start(&data);
    let idle: Vec<TcpStream> = (0..IDLE).map(|_| TcpStream::connect(&node.listen).unwrap()).collect();
    let client = node.client();
    for number in 0..VALUES {
        assert_eq!(client.get(format!("{number:04}")).await.unwrap().unwrap().bytes, value(number));
    }
    client.put("more", value(1)).await.unwrap();
    node.kvadmin(["flush"]).expect_code(0);
    node.kvadmin(["verify"]).expect_code(0);
    drop(idle);
    node.terminate().expect_code(0);
}

/// Catches: a limit that ends the process without a message.
#[test]
fn file_size_limit_is_an_error_with_a_message() {
    let dir = tempfile::tempdir().unwrap();
    let limited = Launch::program(Path::new("prlimit"), &dir.path().join("data"))
        .arg(format!("--fsize={}", 16 << 20))
        .arg(&programs().kvnode);
    let node = limited.start();
    node.kvadmin(["put", "short", "1"]).expect_code(0);
    // Longer than the maximum file size, and not compressible.
    let client =
        kv_client::Client::builder().endpoints([&node.listen]).deadline(std::time::Duration::from_secs(5));
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(async { client.build().unwrap().put("long", noise(1, 40 << 20)).await }).unwrap_err();
    node.process.wait().fails_with_code(1, &["cannot write", "File too large"]);
}
