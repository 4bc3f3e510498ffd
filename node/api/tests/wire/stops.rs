//! Stop of a node: each request of a client gets an answer, or the client learns that it had no effect.

use std::time::Duration;

use kv_api::{
    kv::KvRequest,
    transport::{
        ConnectionRefusal, ListenOptions, PreambleError, Service,
        frame::read_frame,
        message::{Notice, ToClient, decode_to_client},
        preamble::greet,
    },
};
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _, DuplexStream},
    time::{Instant, timeout},
};

use crate::support::*;

/// More than a stop can take without requests in progress.
const STOP_TIME_MAX: Duration = Duration::from_millis(1_600);

async fn connect(node: &Node, service: Service) -> DuplexStream {
    let mut io = node.pipe();
    greet(&mut io, service).await.unwrap();
    io
}

async fn receive(io: &mut (impl AsyncRead + Unpin)) -> ToClient {
    decode_to_client(read_frame(io, 10_000, None).await.unwrap().unwrap().body).unwrap()
}

fn get_frame(call: u64, key: &'static str) -> Vec<u8> {
    request_frame(call, &KvRequest::Get { request: get(key) }).head.into()
}

/// Catches: a stop that drops requests which arrive after it began.
#[tokio::test(start_paused = true)]
async fn requests_that_arrive_during_a_stop_are_answered() {
    let node = Node::plain(Echo::default());
    let mut io = connect(&node, Service::KV).await;
    node.stop.cancel();
    assert_eq!(receive(&mut io).await.notice(), Some(Notice::EndsSoon));
    for call in 0..3 {
        tokio::time::sleep(Duration::from_millis(90)).await;
        io.write_all(&get_frame(call, "k")).await.unwrap();
        let reply = receive(&mut io).await;
        assert!(reply.id == call && reply.outcome.is_ok(), "{reply:?}");
    }
    assert_eq!(receive(&mut io).await.notice(), Some(Notice::RestHadNoEffect));
    assert_eq!(io.read(&mut [0]).await.unwrap(), 0, "the node has closed the connection");
    drop(io);
    node.task.await.unwrap();
}

/// A client ignores the announcement, and sends requests all the time. One of them never
/// arrives completely.
///
/// Catches: a stop that waits for such a client, or leaves the unfinished request without an answer.
#[tokio::test(start_paused = true)]
async fn half_received_request_is_refused_after_a_second() {
    let node = Node::plain(Echo::default());
    let mut io = connect(&node, Service::KV).await;
    let frame = get_frame(7, "key");
    let (start, _rest) = frame.split_at(frame.len() - 2);
    io.write_all(start).await.unwrap();
    let began = Instant::now();
    node.stop.cancel();
    assert_eq!(receive(&mut io).await.notice(), Some(Notice::EndsSoon));
    let refusal = receive(&mut io).await;
    assert_eq!((refusal.id, refusal.outcome.unwrap_err().kind), (7, std::io::ErrorKind::WouldBlock));
    assert_eq!(receive(&mut io).await.notice(), Some(Notice::RestHadNoEffect));
    // This client does not close its side.
    node.task.await.unwrap();
    assert!(began.elapsed() < STOP_TIME_MAX, "{:?}", began.elapsed());
}

/// Catches: reads that wait for entries which never arrive, because the stop has ended the connections of the other
/// nodes first.
#[tokio::test(start_paused = true)]
async fn other_nodes_are_served_until_the_last_client_has_its_answer() {
    let echo = Echo::default();
    let services = [Service::KV, Service::PEER_FIRST];
    let node = Node::start(echo.clone(), ListenOptions::new(welcome(), services), serve_options());
    let (mut client, mut known_peer) = (connect(&node, Service::KV).await, node.peer().await);
    client.write_all(&get_frame(1, "wait")).await.unwrap();
    echo.arrived.notified().await;
    node.stop.cancel();
    assert_eq!(receive(&mut client).await.notice(), Some(Notice::EndsSoon));
    let refused = greet(&mut node.pipe(), Service::KV).await.unwrap_err();
    assert!(matches!(refused, PreambleError::Refused(ConnectionRefusal::Stopping)), "{refused:?}");
    let mut new_peer = node.peer().await;
    for peer in [&mut known_peer, &mut new_peer] {
        peer.write_all(&get_frame(2, "k")).await.unwrap();
        assert!(receive(peer).await.outcome.is_ok());
    }
    echo.release.notify_one();
    assert!(receive(&mut client).await.outcome.is_ok());
    assert_eq!(receive(&mut client).await.notice(), Some(Notice::RestHadNoEffect));
    drop((client, known_peer, new_peer));
    node.task.await.unwrap();
}

/// Catches: a stop that waits for the preamble of a port scanner or a health check.
#[tokio::test(start_paused = true)]
async fn connection_without_a_preamble_does_not_delay_a_stop() {
    let node = Node::plain(Echo::default());
    let _silent = node.pipe();
    let _client = connect(&node, Service::KV).await;
    node.stop.cancel();
    assert!(timeout(STOP_TIME_MAX, node.task).await.is_ok());
}
