//! Endpoints that are not a kvnode, do not answer, or belong to another cluster.

use std::time::Duration;

use kv_api::{
    Limits,
    kv::KvRequest,
    transport::codec::{Encode, EncodeError},
    transport::{ListenOptions, ServeOptions, Service, Welcome, listen, preamble::greet, serve},
};
use kv_client::Error;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
};
use tokio_util::sync::CancellationToken;

use crate::fake::*;

/// Starts a server that answers each connection with these bytes, and closes it.
async fn stranger(words: &'static [u8]) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let _ = stream.read(&mut [0; 100]).await;
            let _ = stream.write_all(words).await;
        }
    });
    address
}

#[tokio::test]
async fn a_server_that_is_not_a_kvnode_is_reported_at_once() {
    // An HTTP server, a TLS alert, no answer, and an answer that only begins like that of a kvnode.
    for words in [&b"HTTP/1.1 400 Bad Request\r\n\r\n"[..], b"\x15\x03\x01\0\x02\x02\x46", b"", b"KVNOD?"] {
        let address = stranger(words).await;
        let error = builder([&address]).build().unwrap().put("k", "v").await.unwrap_err();
        assert!(matches!(&error, Error::NotKvnode { endpoint, .. } if *endpoint == address), "{error:?}");
        assert!(error.to_string().starts_with(&format!("{address} is not a kvnode server")));
        assert!(error.is_unreachable() && !error.may_have_happened());
        assert_eq!(error.to_string().contains("HTTP port of a node"), words.starts_with(b"HTTP"), "{error}");
        assert_eq!(error.cause(), words.starts_with(b"HTTP").then_some(kv_client::Cause::HttpServer));
    }
}

#[tokio::test]
async fn another_protocol_version_is_reported_at_once() {
    // A node with protocol version 9, which refuses the version of this client (status 1).
    let address = stranger(b"KVNODE\r\n\x09\0\x01\0\0\0\0").await;
    let error = builder([&address]).build().unwrap().get("k").await.unwrap_err();
    assert_eq!(error, Error::VersionMismatch { endpoint: address, ours: 3, theirs: 9 });
    assert!(error.to_string().contains("rebuild this program"), "{error}");
    let older = stranger(b"KVNODE\r\n\x02\0\x01\0\0\0\0").await;
    let refused = builder([&older]).build().unwrap().get("k").await.unwrap_err();
    assert!(refused.to_string().contains("stop all nodes, and upgrade them"), "{refused}");
}

#[tokio::test]
async fn one_reachable_node_is_enough() {
    let node = Node::start(Fake::default()).await;
    let (dead_address, _socket) = nowhere();
    let endpoints = [stranger(b"HTTP/1.1").await, dead_address, node.address.clone()];
    let client = builder(&endpoints).build().unwrap();
    client.put("k", "v").await.unwrap();
    assert!(client.stale().get("k").await.unwrap().is_some());
}

#[tokio::test]
async fn unreachable_endpoint_is_named_with_the_reason() {
    let (address, _socket) = nowhere();
    let client = builder([&address]).deadline(Duration::from_millis(200)).build().unwrap();
    let error = client.put("k", "v").await.unwrap_err();
    let Error::Unreachable { endpoints, last } = &error else { panic!("{error:?}") };
    assert_eq!(*endpoints, [address]);
    assert!(last.contains("refused"), "{last}");
    assert!(error.is_unreachable() && !error.may_have_happened());
}

#[tokio::test]
async fn a_call_waits_until_its_node_has_started() {
    let (address, socket) = nowhere();
    let client = builder([&address]).build().unwrap();
    let call = tokio::spawn(async move { client.put("k", "v").await });
    // Lets the call begin before the node listens.
    tokio::task::yield_now().await;
    let _node = Node::start_on(Fake::default(), socket.listen(100).unwrap());
    call.await.unwrap().unwrap();
}

#[tokio::test]
async fn a_silent_endpoint_delays_a_call_only_by_the_connect_timeout() {
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = silent.local_addr().unwrap().to_string();
    let alone = builder([&address])
        .connect_timeout(Duration::from_millis(50))
        .deadline(Duration::from_millis(200))
        .build()
        .unwrap();
    let error = alone.get("k").await.unwrap_err();
    assert!(matches!(error, Error::Unreachable { .. }), "{error:?}");

    let node = Node::start(Fake::default()).await;
    let both = builder([&address, &node.address]).connect_timeout(Duration::from_millis(50)).build().unwrap();
    both.put("k", "v").await.unwrap();
}

#[tokio::test]
async fn another_cluster_is_refused() {
    let ours = Node::start(Fake::default()).await;
    let other_cluster_id = [2; 16];
    let theirs = Node::start(Fake::with(Limits::default(), other_cluster_id)).await;
    let client = builder([&ours.address]).build().unwrap();
    client.put("k", "v").await.unwrap();
    drop(ours.kill().await);
    let error = client.admin().on(&theirs.address).flush().await.unwrap_err();
    assert_eq!(error, Error::ForeignCluster { endpoint: theirs.address.clone() });
    assert_eq!(theirs.fake.count("flush"), 0);
}

/// Starts a node of a cluster with the usual id, and this number of its bootstrap.
async fn bootstrapped(number: u64) -> Node {
    let fake = Fake::default();
    fake.0.cluster.lock().unwrap().number = number;
    Node::start(fake).await
}

/// Catches: writes that reach another cluster with the same `--initial-cluster` list, at an address that a node has
/// named.
#[tokio::test]
async fn another_cluster_with_the_same_list_is_refused() {
    let ours = bootstrapped(5).await;
    let theirs = bootstrapped(6).await;
    let unnumbered = bootstrapped(0).await;
    let client = builder([&ours.address]).build().unwrap();
    client.put("k", "v").await.unwrap();
    let flush = async |node: &Node| client.admin().on(&node.address).flush().await;
    let foreign = Error::ForeignCluster { endpoint: theirs.address.clone() };
    assert_eq!(flush(&theirs).await, Err(foreign.clone()));
    flush(&unnumbered).await.unwrap();
    assert_eq!(flush(&theirs).await, Err(foreign), "a node without a number does not change the known one");
    assert_eq!(theirs.fake.count("flush"), 0);
}

/// Catches: a client that has connected to a node before its cluster was bootstrapped, and goes on to use it
/// although it belongs to another cluster than the other nodes.
#[tokio::test]
async fn nodes_are_checked_again_once_the_number_is_known() {
    let (early, ours) = (bootstrapped(0).await, bootstrapped(5).await);
    let client = builder([&early.address]).build().unwrap();
    let flush = async |node: &Node| client.admin().on(&node.address).flush().await;
    flush(&early).await.unwrap();
    flush(&early).await.unwrap();
    assert_eq!(early.server.connections(), 1);
    flush(&ours).await.unwrap();
    early.fake.0.cluster.lock().unwrap().number = 6;
    assert_eq!(flush(&early).await, Err(Error::ForeignCluster { endpoint: early.address.clone() }));
    early.fake.0.cluster.lock().unwrap().number = 5;
    flush(&early).await.unwrap();
    let opened = early.server.connections();
    flush(&early).await.unwrap();
    assert_eq!((early.fake.count("flush"), early.server.connections()), (4, opened));
}

/// Catches: writes that reach another cluster with the same list, because the client has connected to its own cluster
/// before the first write, when the cluster had no number yet, and has kept the connection.
#[tokio::test]
async fn client_learns_the_number_after_its_first_write() {
    let (ours, theirs) = (bootstrapped(0).await, bootstrapped(6).await);
    let client = builder([&ours.address]).build().unwrap();
    client.get("k").await.unwrap();
    // The first write bootstraps the cluster.
    ours.fake.0.cluster.lock().unwrap().number = 5;
    client.put("k", "v").await.unwrap();
    client.put("k", "v").await.unwrap();
    let foreign = Error::ForeignCluster { endpoint: theirs.address.clone() };
    assert_eq!(client.admin().on(&theirs.address).flush().await, Err(foreign));
    assert_eq!(ours.server.connections(), 2);

    let single = bootstrapped(0).await;
    let client = builder([&single.address]).build().unwrap();
    for _ in 0..5 {
        client.put("k", "v").await.unwrap();
    }
    assert_eq!(single.server.connections(), 2, "a single node has no number, and is asked only once more");
}

/// Reply that is only this text.
#[derive(Clone)]
struct Text(String);

impl Encode for Text {
    fn encode(&self, head: Vec<u8>) -> Result<Vec<u8>, EncodeError> {
        Ok([&head, self.0.as_bytes()].concat())
    }
}

/// Starts a node that executes requests, but answers with data that the client cannot decode.
async fn node_with_unreadable_replies(reply: String, frame_bytes_max: u32) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let budget_bytes = 1 << 20;
    let options = ServeOptions::new(frame_bytes_max, budget_bytes);
    let handler = move |connection| {
        let reply = Text(reply.clone());
        serve(connection, options.clone(), move |_, _: KvRequest| std::future::ready(Ok(reply.clone())))
    };
    let listen_options = ListenOptions::new(Welcome::default(), [Service::KV]);
    tokio::spawn(listen(listener, listen_options, CancellationToken::new(), handler));
    address
}

#[tokio::test]
async fn after_an_unreadable_reply_a_write_may_have_happened_and_a_read_fails() {
    // A reply of another type, and one that does not fit into a frame.
    for reply in ["\u{7f}".repeat(100), "x".repeat(2000)] {
        let frame_bytes_max = 1000;
        let address = node_with_unreadable_replies(reply, frame_bytes_max).await;
        let client = builder([&address]).build().unwrap();
        let error = client.put("k", "v").await.unwrap_err();
        assert!(error.may_have_happened(), "{error:?}");
        let error = client.get("k").await.unwrap_err();
        assert!(matches!(error, Error::Protocol { .. }), "{error:?}");
    }
}

#[tokio::test]
async fn a_frame_above_the_limit_ends_only_its_own_connection() {
    let node = Node::start(Fake::default()).await;
    let client = node.client();
    client.put("k", "v").await.unwrap();
    let mut raw = TcpStream::connect(&node.address).await.unwrap();
    greet(&mut raw, Service::KV).await.unwrap();
    raw.write_all(&u32::MAX.to_le_bytes()).await.unwrap();
    assert_eq!(raw.read(&mut [0; 10]).await.unwrap(), 0, "closed");
    client.put("k", "v").await.unwrap();
    assert_eq!(node.server.connections(), 2, "the client still uses its first connection");
}

#[test]
fn a_client_needs_an_endpoint() {
    assert!(matches!(builder(&[]).build(), Err(Error::Invalid(_))));
}
