//! Many connections at once, on the client port and on the monitoring port.
//!
//! `KV_TLS_CONNECTIONS` sets the number of connections with TLS.

use std::time::Duration;

use futures::future::{join_all, try_join_all};
use kv_api::transport::preamble::greet;
use kv_api::transport::{BoxIo, Dialer, Service, TcpDialer};
use kv_tests::{Launch, Node, Signal, metric, number_from_env};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::timeout;

use crate::tls::{Certificates, HOST, start_tls_node};

const PATIENCE: Duration = Duration::from_secs(60);

async fn send(io: &mut BoxIo, request: &str) {
    io.write_all(request.as_bytes()).await.unwrap();
    io.flush().await.unwrap();
}

/// Returns the status of the next answer; 0 if the connection ends before it.
async fn status(io: &mut BoxIo) -> u16 {
    let mut start = [0; "HTTP/1.1 200".len()];
    let read = timeout(PATIENCE, io.read_exact(&mut start)).await.unwrap();
    read.map_or(0, |_| str::from_utf8(&start[9..]).unwrap().parse().unwrap())
}

/// Opens connections and sends this text on each while the node is frozen. So the node finds them all at once.
async fn burst(node: &Node, address: &str, count: usize, text: &str) -> Vec<BoxIo> {
    kvnode::process::raise_open_files();
    node.process.signal(Signal::STOP);
    let open = async |_| {
        let mut io = TcpDialer.dial(address).await.unwrap();
        send(&mut io, text).await;
        io
    };
    let opened = timeout(PATIENCE / 3, join_all((0..count).map(open))).await;
    node.process.signal(Signal::CONT);
    assert!(opened.is_ok(), "the backlog of the listener is too short");
    opened.unwrap()
}

/// Returns how many of these connections are served. Half of them speak HTTP.
async fn served(connections: &mut [BoxIo]) -> usize {
    let ask = async |(number, io): (usize, &mut BoxIo)| {
        if number % 2 == 0 {
            return greet(io, Service::KV).await.is_ok();
        }
        let sent = io.write_all(b"OPTIONS / HTTP/1.1\r\nhost: localhost\r\n\r\n").await;
        sent.is_ok() && io.flush().await.is_ok() && status(io).await == 204
    };
    join_all(connections.iter_mut().enumerate().map(ask))
        .await
        .into_iter()
        .filter(|is_served| *is_served)
        .count()
}

/// Catches: a short backlog; a limit for connections without a request that is lower than that for clients.
#[tokio::test]
async fn thousand_connections_that_open_together_are_served() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start(dir.path());
    let mut connections = burst(&node, &node.listen, 1000, "").await;
    // The node accepts this connection after all others.
    node.kvadmin(["cluster", "status"]).expect_code(0);
    assert_eq!(served(&mut connections).await, 1000);
    node.kvadmin(["cluster", "status"]).expect_code(0);
}

/// Catches: the same limit, for connections in their handshake; a time limit that many handshakes together exceed.
#[tokio::test]
async fn connections_with_tls_that_open_together_are_served() {
    kvnode::process::raise_open_files();
    let dir = tempfile::tempdir().unwrap();
    let certificates = Certificates::create(dir.path().join("certs"), &[format!("1={HOST}")]);
    let (node, dialer) = (start_tls_node(&certificates, &dir.path().join("data")), certificates.dialer());
    // More than the 128 slots that only pending connections use. In a debug build, each handshake takes 10 ms.
    let count = number_from_env("KV_TLS_CONNECTIONS", 200) as usize;
    let mut connections =
        try_join_all((0..count).map(|_| dialer.dial_anonymously(&node.listen))).await.unwrap();
    assert_eq!(served(&mut connections).await, count);
}

/// Catches: connections beyond the limit that are closed without a status, a count or a warning.
#[tokio::test]
async fn connections_beyond_the_limit_get_503_and_are_counted() {
    let dir = tempfile::tempdir().unwrap();
    let node = Launch::new(dir.path()).setting("limits.connections_max", 64).start();
    node.kvadmin(["cluster", "health"]).expect_code(0);
    let upload = "PUT /a HTTP/1.1\r\nhost: localhost\r\ncontent-length: 1\r\nexpect: 100-continue\r\n\r\n";
    let mut busy = burst(&node, &node.listen, 64, upload).await;
    assert_eq!(join_all(busy.iter_mut().map(status)).await, [100; 64]);
    let mut beyond = burst(&node, &node.listen, 50, "GET /a HTTP/1.1\r\nhost: localhost\r\n\r\n").await;
    assert_eq!(join_all(beyond.iter_mut().map(status)).await, [503; 50]);
    node.kvadmin(["cluster", "status"]).expect_code(0);
    let page = node.http_get("/metrics").1;
    let refused = |kind| metric(&page, &format!("kvnode_connections_refused_total{{kind=\"{kind}\"}}"));
    assert_eq!(["clients", "pending"].map(refused), [50.0, 0.0]);
    drop((busy, beyond));
    assert!(node.terminate().stderr.contains("limits.connections_max"));
}

/// Catches: a new connection to the monitoring port that replaces one whose request was not read yet.
#[tokio::test]
async fn monitoring_port_answers_more_connections_than_it_keeps() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start(dir.path());
    let mut probes = burst(&node, &node.http, 300, "GET /livez HTTP/1.1\r\nhost: h\r\n\r\n").await;
    assert_eq!(join_all(probes.iter_mut().map(status)).await, [200; 300]);
}
