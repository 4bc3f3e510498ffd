//! Clients that stop reading or writing, idle connections, and log output that no process
//! reads. None of them may affect other clients.

use std::path::Path;
use std::time::{Duration, Instant};

use kv_api::kv::{Consistency, GetRequest, KvRequest, WriteOp, WriteRequest};
use kv_api::transport::client::connect;
use kv_api::transport::{BoxIo, Service, TcpDialer, message};
use kv_tests::{Cluster, Launch, Node, files, programs};
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;

const LONG_BYTES: usize = 64 << 20;
/// No limit for the length of a frame.
const FRAME_BYTES_MAX: u32 = u32::MAX;

/// Opens a connection that has named its service, but makes no request.
async fn idle(address: &str) -> Option<BoxIo> {
    connect(&TcpDialer, address, Service::KV).await.ok().map(|(io, _)| io)
}

/// Opens a connection and sends the first `bytes` bytes of a request. Does not read the answer.
async fn ask(address: &str, request: &KvRequest, bytes: usize) -> BoxIo {
    let mut io = idle(address).await.unwrap();
    let call_id = 1;
    let frame = message::request(call_id, Duration::from_secs(60), request, FRAME_BYTES_MAX).unwrap();
    let all = [&frame.head[..], &frame.attachments.concat()].concat();
    io.write_all(&all[..bytes.min(all.len())]).await.unwrap();
    io
}

/// Catches: a node that keeps a long value in memory for each client that reads it; a node that reserves
/// memory for minutes, for bytes that a client has announced but does not send.
#[tokio::test(flavor = "multi_thread")]
async fn stalled_clients_use_little_memory_and_delay_no_others() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start(&dir.path().join("data"));
    let client = node.client();
    // Not compressible.
    let long: Vec<u8> =
        (0..LONG_BYTES as u32 / 4).flat_map(|n| n.wrapping_mul(2_654_435_761).to_le_bytes()).collect();
    client.put("long", long.clone()).await.unwrap();
    let (key, consistency) = ("long".into(), Consistency::Linearizable);
    let get = KvRequest::Get { request: GetRequest { key, consistency, range: None, at_revision: None } };
    let op = WriteOp::Put { key: "never".into(), value: long.clone().into(), ttl_ms: None };
    let put = KvRequest::Write { request: WriteRequest { checks: vec![], ops: vec![op] } };
    let mut stopped = Vec::new();
    let whole_request = usize::MAX;
    for _ in 0..30 {
        stopped.push(ask(&node.listen, &get, whole_request).await);
    }
    // These clients announce the long value, but send only half of it.
    for _ in 0..4 {
        stopped.push(ask(&node.listen, &put, LONG_BYTES / 2).await);
    }
    for n in 0..10 {
        let value = long[..1 << 20].to_vec();
        client.put(format!("{n}"), value.clone()).await.unwrap();
        assert_eq!(client.get(format!("{n}")).await.unwrap().unwrap().bytes, value);
    }
    // A read of the long value waits for some seconds, until the node has closed the connections that stall.
    let patient = client.with_deadline(Duration::from_secs(60));
    assert!(patient.get("long").await.unwrap().unwrap().bytes == long);
    let part = patient.get_range("long", 5_000_001, 2_000_000).await.unwrap().unwrap();
    assert!(part.bytes == long[5_000_001..7_000_001]);
    let memory = files::peak_memory(node.process.id());
    // One copy of the value for each client that reads it would need 1.9 GiB.
    assert!(memory < 400 << 20, "{memory} bytes");
    assert!(client.get("never").await.unwrap().is_none());
    node.terminate().expect_code(0);
    drop(stopped);
}

/// Catches: idle connections that count towards the connection limit, so that operators, probes, other
/// nodes and active clients are refused.
#[tokio::test(flavor = "multi_thread")]
async fn idle_connections_do_not_block_others() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster =
        Cluster::new(dir.path(), &programs().kvnode).setting("limits.connections_max", 8).start();
    let client = cluster.client();
    client.put("before", "value").await.unwrap();
    // Many more connections than the limit: some have named their service, others have sent nothing.
    let mut silent = Vec::new();
    for node in cluster.nodes.values() {
        for _ in 0..40 {
            silent.extend(idle(&node.listen).await);
        }
        for address in [&node.listen, &node.http] {
            for _ in 0..100 {
                silent.push(Box::new(TcpStream::connect(address).await.unwrap()));
            }
        }
    }
    let leader = cluster.leader().await;
    cluster.kill(leader);
    client.with_deadline(Duration::from_secs(30)).put("after", "value").await.unwrap();
    for node in cluster.nodes.values() {
        assert_eq!(node.http_get("/livez").0, 200);
        node.kvadmin(["cluster", "status"]).expect_code(0);
    }
    drop(silent);
}

/// Catches: a thread that blocks or panics because no process reads its log output.
#[tokio::test(flavor = "multi_thread")]
async fn unread_log_does_not_block_the_node() {
    let dir = tempfile::tempdir().unwrap();
    let pipe = dir.path().join("log");
    files::make_pipe(&pipe);
    let unread = format!("2<>{}", pipe.display());
    // Standard error is closed, or a full disk, or a pipe without a reader.
    for (number, errors) in ["2>&-", "2>/dev/full", &unread].into_iter().enumerate() {
        let node = Launch::program(Path::new("sh"), &dir.path().join(number.to_string()))
            .arg("-c")
            .arg(format!("exec \"$0\" \"$@\" {errors}"))
            .arg(&programs().kvnode)
            .env("RUST_LOG", "trace")
            .start();
        let client = node.client();
        for n in 0..30 {
            client.put(format!("{n}"), "value").await.unwrap();
        }
        let asked = Instant::now();
        node.terminate().expect_code(0);
        assert!(asked.elapsed() < Duration::from_secs(10), "{errors}: {:?}", asked.elapsed());
    }
}
