//! Clients that read or write slowly, or stop within a message, do not slow down others.

use std::{io, time::Duration};

use bytes::Bytes;
use kv_api::{
    kv::*,
    transport::{
        Acceptor, Dialer as _, ListenOptions, ReplyMemory, ServeOptions, Service, StreamedValue, TcpDialer,
        context, message, preamble::greet, serve,
    },
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpSocket},
    time::{Instant, sleep, timeout},
};

use crate::support::*;

const MIB: usize = 1 << 20;

/// Returns the context of a call with a deadline of one minute.
fn minute() -> tarpc::context::Context {
    context(Duration::from_secs(60))
}

/// Returns a part of a test value. Each byte depends on its offset, so a misplaced piece is noticed.
fn pattern(range: std::ops::Range<u64>) -> Bytes {
    range.map(|n| (n ^ (n >> 8)) as u8).collect::<Vec<_>>().into()
}

/// Starts a node that sends each value in pieces, and reads a piece only when it is sent. The key is the length
/// of the value: key `4096` has a value of 4,096 bytes.
fn streaming_node(options: ServeOptions) -> Node {
    Node::start_with(ListenOptions::new(welcome(), [Service::KV]), move |connection| {
        serve(connection, options.clone(), |_, request: KvRequest| async move {
            let KvRequest::Get { request } = request else { panic!() };
            let value_bytes: u64 = std::str::from_utf8(&request.key).unwrap().parse().unwrap();
            let read = async |piece| Ok::<_, io::Error>(pattern(piece));
            ReplyMemory::current().send_streamed(StreamedValue::new(value_bytes, read));
            let reply = GetReply { value: Bytes::new(), revision: 7, value_bytes, expires_at: None };
            Ok(KvResponse::Get(Ok(Some(reply))))
        })
    })
}

#[tokio::test]
async fn a_value_that_is_read_while_it_is_sent_arrives_whole() {
    let client = streaming_node(serve_options()).client().await;
    // A value of 512 KiB is the longest that is sent in one piece.
    for (key, bytes) in [("1", 1), ("4096", 4096), ("524288", 512 << 10), ("3000001", 3_000_001)] {
        let (one, other) = tokio::join!(client.get(minute(), get(key)), client.get(minute(), get("600000")));
        assert_eq!(one.unwrap().unwrap().unwrap().value, pattern(0..bytes));
        assert_eq!(other.unwrap().unwrap().unwrap().value, pattern(0..600_000));
    }
}

/// Catches: a long value that stays in memory until a client has read it.
#[tokio::test(start_paused = true)]
async fn a_client_that_stops_reading_a_long_value_occupies_one_piece() {
    let options = serve_options();
    let replies = options.replies.clone();
    let node = streaming_node(options);
    let mut readers = Vec::new();
    for _ in 0..20 {
        let mut io = node.pipe();
        greet(&mut io, Service::KV).await.unwrap();
        let request = KvRequest::Get { request: get("60000000") };
        io.write_all(&request_frame(1, &request).head).await.unwrap();
        readers.push(io);
    }
    sleep(Duration::from_secs(1)).await;
    let piece_bytes: u64 = 512 << 10;
    // Each of the 20 replies holds memory for one piece, and a few bytes for its other fields.
    let held = u64::from(BUDGET_BYTES) - replies.free_bytes();
    assert!((20 * piece_bytes..21 * piece_bytes).contains(&held), "{held}");
    let client = node.client().await;
    let begun = Instant::now();
    assert_eq!(client.get(minute(), get("9000000")).await.unwrap().unwrap().unwrap().value.len(), 9_000_000);
    assert!(begun.elapsed() < Duration::from_secs(1), "another client must not wait for the stopped ones");
    // The node closes the connections that read nothing for 16 s.
    sleep(Duration::from_secs(17)).await;
    assert_eq!(replies.free_bytes(), u64::from(BUDGET_BYTES));
    drop(readers);
}

/// Catches: memory that stays reserved for minutes, because a client has announced a long frame.
#[tokio::test(start_paused = true)]
async fn a_client_that_stops_within_a_frame_does_not_block_others() {
    let node = Node::plain(Echo::default());
    let mut stopped = Vec::new();
    for _ in 0..4 {
        let mut io = node.pipe();
        greet(&mut io, Service::KV).await.unwrap();
        // Two such frames do not fit into the memory budget of 64 MiB at the same time.
        let frame = request_frame(1, &KvRequest::Write { request: put(60 * MIB) });
        io.write_all(&frame.head).await.unwrap();
        io.write_all(&frame.attachments[0][..1000]).await.unwrap();
        stopped.push(io);
    }
    sleep(Duration::from_millis(10)).await;
    let client = node.client().await;
    let begun = Instant::now();
    for _ in 0..5 {
        assert!(client.write(minute(), put(MIB)).await.unwrap().is_ok());
    }
    assert!(begun.elapsed() < Duration::from_secs(1), "{:?}", begun.elapsed());
    // This frame is as long as the stopped ones. It has to wait until the node has ended their connections,
    // which takes only seconds.
    assert!(client.write(minute(), put(60 * MIB)).await.unwrap().is_ok());
    assert!(begun.elapsed() < Duration::from_secs(10), "{:?}", begun.elapsed());
}

/// A slow client stays connected: 20 KiB per second are enough while no other connection needs the memory.
#[tokio::test(start_paused = true)]
async fn a_slow_client_is_served_as_long_as_it_sends() {
    let node = Node::plain(Echo::default());
    let mut io = node.pipe();
    greet(&mut io, Service::KV).await.unwrap();
    let frame = request_frame(1, &KvRequest::Write { request: put(MIB) });
    io.write_all(&frame.head).await.unwrap();
    for part in frame.attachments[0].chunks(20 << 10) {
        sleep(Duration::from_secs(1)).await;
        io.write_all(part).await.unwrap();
    }
    let reply = kv_api::transport::frame::read_frame(&mut io, 10_000, None).await.unwrap().unwrap();
    let reply =
        message::decode_to_client(reply.body).unwrap().outcome.unwrap().decode::<KvResponse>().unwrap();
    let KvResponse::Write(Ok(written)) = reply else { panic!("{reply:?}") };
    // `Echo` answers with the size of the value and of the key, which has one byte.
    assert_eq!(written, WriteReply::Done { revision: MIB as u64 + 1 });
}

/// Catches: a reader at the minimum speed that is cut, because its system accepts bytes only in bursts.
#[tokio::test(start_paused = true)]
async fn a_reader_at_the_minimum_speed_is_served_although_it_reads_in_bursts() {
    const BURST_BYTES: usize = 112 << 10;
    // Alone, and while another reply waits for the memory of this one.
    for (bytes_per_second, budget_bytes, readers) in [(16 << 10, BUDGET_BYTES, 1), (128 << 10, 8, 3)] {
        let node = streaming_node(ServeOptions::new(1 << 30, budget_bytes));
        let read = async |_| {
            let mut io = node.pipe();
            greet(&mut io, Service::KV).await.unwrap();
            let request = KvRequest::Get { request: get("1200000") };
            io.write_all(&request_frame(1, &request).head).await.unwrap();
            for _ in 0..10 {
                io.read_exact(&mut vec![0; BURST_BYTES]).await.unwrap();
                sleep(Duration::from_secs(BURST_BYTES as u64) / bytes_per_second).await;
            }
        };
        futures::future::join_all((0..readers).map(read)).await;
    }
}

/// Catches: a write that continues only when a third of the send buffer is free, so that a slow reader looks dead.
#[tokio::test]
async fn a_write_over_tcp_continues_when_the_reader_has_read_a_little() {
    // A receive buffer that grows would empty the send buffer.
    let socket = || {
        let socket = TcpSocket::new_v4().unwrap();
        socket.set_recv_buffer_size(64 << 10).unwrap();
        socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        socket
    };
    let mut listener = socket().listen(1).unwrap();
    let address = listener.local_addr().unwrap();
    let dialled = (
        TcpDialer.dial(&address.to_string()).await.unwrap(),
        TcpListener::accept(&listener).await.unwrap().0,
    );
    let reader = socket().connect(address).await.unwrap();
    let accepted = (Acceptor::accept(&mut listener).await.unwrap().0, reader);
    let piece = vec![0; 64 << 10];
    for (mut writer, mut reader) in [dialled, accepted] {
        while let Ok(written) = timeout(Duration::from_millis(600), writer.write(&piece)).await {
            assert!(written.unwrap() > 0);
        }
        reader.read_exact(&mut vec![0; 256 << 10]).await.unwrap();
        assert!(timeout(Duration::from_secs(30), writer.write(&piece)).await.unwrap().unwrap() > 0);
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_client_replaces_the_one_that_was_idle_longest() {
    let options = ListenOptions { connections_max: 2, ..ListenOptions::new(welcome(), [Service::KV]) };
    let node = Node::start(Echo::default(), options, serve_options());
    let (idle, used) = (node.client().await, node.client().await);
    // A connection can be replaced after it was idle for a second.
    sleep(Duration::from_secs(3)).await;
    assert!(used.get(minute(), get("k")).await.unwrap().is_ok());
    let new = node.client().await;
    assert!(new.get(minute(), get("k")).await.unwrap().is_ok());
    assert!(used.get(minute(), get("k")).await.unwrap().is_ok());
    assert!(idle.get(minute(), get("k")).await.is_err(), "its connection is closed");
}

/// Catches: one limit for all connections, so that clients keep operators and other nodes out.
#[tokio::test]
async fn the_limit_for_clients_does_not_block_operators_and_nodes() {
    let services = [Service::KV, Service::ADMIN, Service::PEER_FIRST];
    let options = ListenOptions { connections_max: 1, ..ListenOptions::new(welcome(), services) };
    let node = Node::start(Echo::default(), options, serve_options());
    let _client = node.client().await;
    // These connections send nothing, so the node replaces them by later ones.
    let _silent: Vec<_> = (0..100).map(|_| node.pipe()).collect();
    greet(&mut node.pipe(), Service::ADMIN).await.unwrap();
    node.peer().await;
}
