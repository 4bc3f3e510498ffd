//! Connections between clients and a node: limits, order of requests, and how a connection ends.

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use futures::future::join_all;
use kv_api::{
    KvError,
    kv::*,
    transport::{
        ClientTransport, ConnectionRefusal, ListenOptions, ListenerSlots, PreambleError, ServeOptions,
        Service, client::too_long, context, frame::read_frame, preamble::greet, run_to_end, serve,
    },
};
use kv_testkit::wait;
use tarpc::client::RpcError;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    sync::{Notify, mpsc},
    time::{sleep, timeout},
};

use crate::support::*;

/// Bytes that are not a valid [`KvRequest`].
const NOT_A_KV_REQUEST: &[u8] = b"\x7fwhat";

/// Returns the context of a call with a deadline of one minute.
fn minute() -> tarpc::context::Context {
    context(Duration::from_secs(60))
}

#[tokio::test]
async fn calls_run_in_parallel_and_get_their_own_answers() {
    let echo = Echo::default();
    let node = Node::plain(echo.clone());
    let client = node.client().await;
    let waiting = tokio::spawn({
        let client = client.clone();
        async move { client.get(minute(), get("wait")).await }
    });
    echo.arrived.notified().await;
    let replies = join_all((1..200).map(|i| client.write(minute(), put(i * 1000)))).await;
    for (i, reply) in (1..).zip(replies) {
        // `Echo` answers with the total size of the value and the key (one byte).
        assert_eq!(reply.unwrap(), Ok(WriteReply::Done { revision: i * 1000 + 1 }));
    }
    echo.release.notify_one();
    assert!(waiting.await.unwrap().unwrap().is_ok());
}

#[tokio::test]
async fn a_panic_or_a_huge_reply_fails_only_its_own_call() {
    let node = Node::plain(Echo::default());
    let client = node.client().await;
    let kind = |result| match result {
        Err(RpcError::Server(error)) => error.kind,
        other => panic!("{other:?}"),
    };
    assert_eq!(kind(client.get(minute(), get("panic")).await), io::ErrorKind::Other);
    assert_eq!(kind(client.get(minute(), get("huge")).await), io::ErrorKind::FileTooLarge);
    assert!(client.get(minute(), get("k")).await.unwrap().is_ok());
}

#[tokio::test]
async fn a_request_that_is_too_long_fails_before_it_is_sent() {
    let node = Node::plain(Echo::default());
    let mut io = node.pipe();
    greet(&mut io, Service::KV).await.unwrap();
    let client = client(Box::new(io), 10_000);
    let error = client.write(minute(), put(10_000)).await.unwrap_err();
    assert_eq!(too_long(&error).unwrap().max, 10_000);
    assert!(client.write(minute(), put(9000)).await.unwrap().is_ok());
}

#[tokio::test]
async fn a_request_that_cannot_be_decoded_fails_only_its_own_call() {
    let node = Node::plain(Echo::default());
    let mut io = node.pipe();
    greet(&mut io, Service::KV).await.unwrap();
    let transport = ClientTransport::<Raw, KvResponse>::new(Box::new(io), 10_000);
    let client = tarpc::client::new(tarpc::client::Config::default(), transport).spawn();
    // The second call shows that the connection is still open.
    for _ in 0..2 {
        let error = client.call(minute(), Raw(NOT_A_KV_REQUEST.into())).await.unwrap_err();
        let RpcError::Server(error) = error else { panic!("{error:?}") };
        assert_eq!(error.kind, io::ErrorKind::InvalidData);
    }
}

#[tokio::test]
async fn throttled_and_malformed_requests_are_counted() {
    let (echo, options) = (Echo::default(), ServeOptions { in_flight_max: 1, ..serve_options() });
    let refused = Arc::clone(&options.refused);
    let node = Node::start(echo.clone(), ListenOptions::new(welcome(), [Service::KV]), options);
    let client = node.client().await;
    let waiting = tokio::spawn({
        let client = client.clone();
        async move { client.get(minute(), get("wait")).await }
    });
    echo.arrived.notified().await;
    let Err(RpcError::Server(error)) = client.get(minute(), get("k")).await else { panic!() };
    assert_eq!(error.kind, io::ErrorKind::WouldBlock);
    echo.release.notify_one();
    waiting.await.unwrap().unwrap().unwrap();

    let mut io = node.pipe();
    greet(&mut io, Service::KV).await.unwrap();
    let transport = ClientTransport::<Raw, KvResponse>::new(Box::new(io), 10_000);
    let malformed_client = tarpc::client::new(tarpc::client::Config::default(), transport).spawn();
    malformed_client.call(minute(), Raw(NOT_A_KV_REQUEST.into())).await.unwrap_err();
    let count = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
    assert_eq!((count(&refused.throttled), count(&refused.malformed)), (1, 1));
}

#[tokio::test]
async fn an_invalid_frame_ends_only_its_own_connection() {
    let node = Node::plain(Echo::default());
    let client = node.client().await;
    // A frame that is too long, one of an unknown kind, and one that is too short for a request.
    for bytes in [&u32::MAX.to_le_bytes()[..], &[2, 0, 0, 0, 9, 9], &[1, 0, 0, 0, 0]] {
        let mut io = node.pipe();
        greet(&mut io, Service::KV).await.unwrap();
        io.write_all(bytes).await.unwrap();
        assert_eq!(io.read(&mut [0]).await.unwrap(), 0, "the node closes the connection");
    }
    assert!(client.get(minute(), get("k")).await.unwrap().is_ok());
}

#[tokio::test]
async fn connections_beyond_the_limit_are_refused_until_one_ends() {
    let options = ListenOptions { connections_max: 1, ..ListenOptions::new(welcome(), [Service::KV]) };
    let node = Node::start(Echo::default(), options, serve_options());
    let client = node.client().await;
    let refused = greet(&mut node.pipe(), Service::KV).await.unwrap_err();
    assert!(matches!(refused, PreambleError::Refused(ConnectionRefusal::Busy)));
    drop(client);
    wait().until(async || greet(&mut node.pipe(), Service::KV).await, Result::is_ok).await.unwrap();
}

#[tokio::test]
async fn an_unknown_service_is_refused() {
    let node = Node::plain(Echo::default());
    let refused = greet(&mut node.pipe(), Service(9)).await.unwrap_err();
    assert!(matches!(refused, PreambleError::Refused(ConnectionRefusal::UnknownService)));
}

/// Lines of a log. Clones share them.
#[derive(Clone, Default)]
struct Log(Arc<parking_lot::Mutex<Vec<String>>>);

impl io::Write for Log {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.0.lock().push(String::from_utf8_lossy(line).into_owned());
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Catches: an old application that fails without a trace on the node, or whose attempts flood the log.
#[tokio::test(start_paused = true)]
async fn a_node_logs_what_to_do_about_an_old_program_once_a_minute() {
    let log = Log::default();
    let writer = log.clone();
    let subscriber = tracing_subscriber::fmt().with_writer(move || writer.clone()).finish();
    let _default = tracing::subscriber::set_default(subscriber);
    let node = Node::plain(Echo::default());
    for expected in [1, 1, 1, 2] {
        let mut old = node.pipe();
        old.write_all(b"KVNODE\r\n\x02\0\0\0\0\0\0\0").await.unwrap();
        old.read_to_end(&mut Vec::new()).await.unwrap();
        drop(old);
        sleep(Duration::from_secs(25)).await;
        let lines = log.0.lock();
        assert_eq!(lines.len(), expected, "{lines:?}");
        assert!(lines[0].contains("protocol version 2") && lines[0].contains("stop all nodes"), "{lines:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_silent_connection_is_closed_and_frees_its_slot() {
    let options = ListenOptions { connections_max: 1, ..ListenOptions::new(welcome(), [Service::KV]) };
    let node = Node::start(Echo::default(), options, serve_options());
    let mut silent = node.pipe();
    assert_eq!(silent.read(&mut [0]).await.unwrap(), 0, "closed after the time limit for the preamble");
    greet(&mut node.pipe(), Service::KV).await.unwrap();
}

/// Catches: a connection that a pool has opened in advance, and that is closed before its first use.
#[tokio::test(start_paused = true)]
async fn a_port_with_http_waits_long_for_the_first_request() {
    let options = ListenOptions::new(welcome(), [Service::KV, Service::HTTP]);
    let node = Node::start(Echo::default(), options, serve_options());
    let (mut late, mut silent) = (node.pipe(), node.pipe());
    sleep(Duration::from_secs(74)).await;
    greet(&mut late, Service::KV).await.unwrap();
    assert_eq!(timeout(Duration::from_secs(2), silent.read(&mut [0])).await.unwrap().unwrap(), 0);
}

/// Catches: new connections that replace each other although older ones are idle, or that are closed without an answer.
#[tokio::test(start_paused = true)]
async fn a_burst_replaces_idle_clients_and_the_rest_gets_a_refusal() {
    let options = ListenOptions { connections_max: 64, ..ListenOptions::new(welcome(), [Service::KV]) };
    let node = Node::start(Echo::default(), options, serve_options());
    let _idle = join_all((0..64).map(|_| node.client())).await;
    sleep(Duration::from_secs(2)).await;
    let mut burst: Vec<_> = (0..200).map(|_| node.pipe()).collect();
    sleep(Duration::from_millis(200)).await;
    let answers = join_all(burst.iter_mut().map(|io| greet(io, Service::KV))).await;
    let busy = answers
        .iter()
        .filter(|answer| matches!(answer, Err(PreambleError::Refused(ConnectionRefusal::Busy))));
    assert_eq!((answers.iter().flatten().count(), busy.count()), (64, 136));
}

/// Catches: a listener that waits for each silent connection, while other nodes and operators wait behind them;
/// connections that are closed without a count.
#[tokio::test(start_paused = true)]
async fn a_flood_of_silent_connections_is_counted_and_keeps_no_node_out() {
    let (slots, services) = (ListenerSlots::new(1024), [Service::KV, Service::ADMIN, Service::PEER_FIRST]);
    let options = ListenOptions { slots: Some(slots.clone()), ..ListenOptions::new(welcome(), services) };
    let node = Node::start(Echo::default(), options, serve_options());
    let _before: Vec<_> = (0..3000).map(|_| node.pipe()).collect();
    let mut wanted = [Service::KV, Service::ADMIN].map(|service| (node.pipe(), service));
    let mut peer = Box::pin(node.peer());
    assert!(futures::poll!(&mut peer).is_pending());
    let _after: Vec<_> = (0..2000).map(|_| node.pipe()).collect();
    let greetings = join_all(wanted.iter_mut().map(|(io, service)| greet(io, *service)));
    let (greeted, _peer) =
        timeout(Duration::from_millis(1500), futures::future::join(greetings, peer)).await.unwrap();
    assert!(greeted.iter().all(Result::is_ok));
    sleep(Duration::from_secs(1)).await;
    let pending = slots.strangers.stats();
    assert_eq!(
        (pending.open + slots.clients.stats().open, pending.open + pending.refused),
        (1024 + 128, 5000)
    );
}

#[tokio::test]
async fn a_stop_answers_requests_in_progress_and_returns() {
    let echo = Echo::default();
    let node = Node::plain(echo.clone());
    let client = node.client().await;
    let waiting = tokio::spawn(async move { client.get(minute(), get("wait")).await });
    echo.arrived.notified().await;
    node.stop.cancel();
    echo.release.notify_one();
    assert!(waiting.await.unwrap().unwrap().is_ok());
    node.task.await.unwrap();
}

/// Catches: a write that still waits when its client has ended, and takes effect later.
#[tokio::test(start_paused = true)]
async fn a_closed_connection_cancels_its_requests() {
    let echo = Echo::default();
    let node = Node::plain(echo.clone());
    let unused = Arc::strong_count(&echo.release);
    let mut io = node.pipe();
    greet(&mut io, Service::KV).await.unwrap();
    io.write_all(&request_frame(1, &KvRequest::Get { request: get("wait") }).head).await.unwrap();
    echo.arrived.notified().await;
    drop(io);
    // The paused clock advances only when all tasks are idle.
    sleep(Duration::from_millis(1)).await;
    assert_eq!(Arc::strong_count(&echo.release), unused, "the handler still has its service");
}

#[tokio::test(start_paused = true)]
async fn a_stop_cancels_a_request_that_never_ends() {
    let echo = Echo::default();
    let node = Node::plain(echo.clone());
    let client = node.client().await;
    let waiting =
        tokio::spawn(async move { client.get(context(Duration::from_secs(3600)), get("wait")).await });
    echo.arrived.notified().await;
    node.stop.cancel();
    node.task.await.unwrap();
    assert!(waiting.await.unwrap().is_err());
}

#[tokio::test(start_paused = true)]
async fn a_client_that_does_not_read_replies_is_disconnected() {
    let node = Node::plain(Echo::default());
    let mut io = node.pipe();
    greet(&mut io, Service::KV).await.unwrap();
    // Each reply contains the key. So the replies have 100 KB in total, but the pipe holds only 64 KiB.
    let key: &'static str = "k".repeat(1000).leak();
    for id in 0..100 {
        let request = KvRequest::Get { request: get(key) };
        io.write_all(&request_frame(id, &request).head).await.unwrap();
    }
    // This side reads nothing for a minute. By then the node must have closed the connection.
    tokio::time::sleep(Duration::from_secs(60)).await;
    let mut rest = Vec::new();
    io.read_to_end(&mut rest).await.unwrap();
    assert!(rest.len() <= 64 << 10);
}

/// With `in_order`, the node polls each new handler once, in the order of arrival, and this poll queues the
/// request. Pipelined Raft appends rely on it. Catches: a first poll that ends before it has queued the
/// request, because tokio limits how much a task does at a time. The next request then overtakes this one.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn in_order_makes_handlers_queue_their_requests_in_the_order_of_arrival() {
    const REQUESTS: usize = 400;
    let (queue, mut queued) = mpsc::channel(REQUESTS);
    let options = ServeOptions { in_order: true, ..serve_options() };
    let node = Node::start_with(ListenOptions::new(welcome(), [Service::KV]), move |connection| {
        let queue = queue.clone();
        serve(connection, options.clone(), move |_, request: KvRequest| {
            let queue = queue.clone();
            async move {
                let KvRequest::Write { request } = request else { panic!() };
                // The queue has free places, but tokio can still make `send` wait, so that other tasks run.
                queue.send(request.payload_bytes()).await.unwrap();
                tokio::task::yield_now().await;
                Ok(KvResponse::Write(Ok(WriteReply::Done { revision: 0 })))
            }
        })
    });
    // Writes the frames directly, because tarpc's client may reorder calls. Writes them all at once, so that
    // the node starts many requests without a pause.
    let mut io = node.pipe();
    greet(&mut io, Service::KV).await.unwrap();
    let mut frames = Vec::new();
    for id in 0..REQUESTS {
        // Successive requests differ in the length of the value, so that the test notices a wrong order.
        let request = KvRequest::Write { request: put(id % 50) };
        frames.extend(request_frame(id as u64, &request).head);
    }
    io.write_all(&frames).await.unwrap();
    for _ in 0..REQUESTS {
        assert!(read_frame(&mut io, 10_000, None).await.unwrap().is_some());
    }
    for id in 0..REQUESTS {
        // The key has one byte, and the value has `id % 50` bytes.
        assert_eq!(queued.recv().await, Some(id as u64 % 50 + 1), "request {id}");
    }
}

#[tokio::test]
async fn run_to_end_finishes_the_work_after_the_connection_has_ended() {
    let (begun, go_on, ended) = (Arc::new(Notify::new()), Arc::new(Notify::new()), Arc::new(Notify::new()));
    let options = serve_options();
    let budget = options.requests.clone();
    let signals = (Arc::clone(&begun), Arc::clone(&go_on), Arc::clone(&ended));
    let node = Node::start_with(ListenOptions::new(welcome(), [Service::KV]), move |connection| {
        let signals = signals.clone();
        serve(connection, options.clone(), move |_, _: KvRequest| {
            let (begun, go_on, ended) = signals.clone();
            async move {
                let work = async move {
                    begun.notify_one();
                    go_on.notified().await;
                    ended.notify_one();
                    Err::<WriteReply, _>(KvError::invalid(String::new()))
                };
                Ok(KvResponse::Write(run_to_end(work).await))
            }
        })
    });
    let client = node.client().await;
    let call = tokio::spawn(async move { client.write(minute(), put(100_000)).await });
    begun.notified().await;
    // Both sides end the connection. The work has begun, and waits for `go_on`.
    call.abort();
    node.task.abort();
    let _ = node.task.await;
    assert!(budget.free_bytes() < u64::from(BUDGET_BYTES), "the request still occupies memory");
    go_on.notify_one();
    ended.notified().await;
    wait().until(async || budget.free_bytes(), |free| *free == u64::from(BUDGET_BYTES)).await;
}
