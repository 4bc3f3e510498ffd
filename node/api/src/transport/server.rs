//! Server side of a connection: decodes requests, runs their handlers and sends the replies.

use std::{
    future::{Future, poll_fn},
    io,
    panic::AssertUnwindSafe,
    pin::{Pin, pin},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    task::{Context, Poll, ready},
};

use futures::{FutureExt, Sink, Stream, StreamExt, future::BoxFuture, stream::BoxStream};
use parking_lot::Mutex;
use tarpc::{
    ClientMessage, Request, RequestName, Response, ServerError,
    server::{BaseChannel, Channel, Config},
};
use tokio::io::{BufReader, WriteHalf, split};
use tokio_util::sync::CancellationToken;

use super::{
    budget::{Account, ByteBudget, Permit},
    client::context,
    closing::{self, LastRequest},
    codec::{Decode, Encode},
    frame::{Frame, FrameSink, HalfReceived, READ_BYTES, Receiving, frames},
    io::BoxIo,
    message::{self, Body, EncodeError, Notice, Prepared, ToServer},
    preamble::Service,
    reply::ReplyMemory,
    slots::ConnectionSlot,
    tls::AllowedNodes,
};
use crate::{KvError, error::error_chain, users::Token};

tokio::task_local! {
    /// Memory reserved for the request that this task serves. [`run_to_end`] keeps it reserved.
    static HELD: Arc<Mutex<Permit>>;
}

/// A connection whose preamble is done.
pub struct Connection {
    /// Number of the service.
    pub service: Service,
    /// Token of the client's user, if it has sent one.
    pub token: Option<Token>,
    /// [Cluster version](super::CLUSTER_VERSION) of the program on the other side.
    pub cluster_version: u32,
    /// Address of the other side, for logs.
    pub peer: String,
    /// Nodes as which the other side may act.
    pub nodes: AllowedNodes,
    /// Byte stream of the connection.
    pub io: BoxIo,
    /// Ends the connection when cancelled. Requests in progress are answered; see also
    /// [`ServeOptions::announces_end`].
    pub stop: CancellationToken,
    /// Slot of the connection.
    pub slot: Arc<ConnectionSlot>,
}

/// Settings for serving a connection. Cheap to clone.
#[derive(Clone, Debug)]
pub struct ServeOptions {
    /// Maximum number of requests in progress per connection. Further ones are refused with status 1 of
    /// `docs/dev/format/wire.md`. Default 512.
    pub in_flight_max: usize,
    /// Maximum size of a request frame.
    pub frame_bytes_max: u32,
    /// Maximum size of a reply frame: `Limits::frame_bytes_max`. Default: that of a request frame.
    pub reply_bytes_max: u32,
    /// Memory for requests, reserved from before the body is read until the handler has ended. Shared by all
    /// connections.
    pub requests: ByteBudget,
    /// Memory for replies, reserved from before their data is read ([`ReplyMemory`]) until they are written.
    /// Shared by all connections. This budget is separate, because a request waits for it while it holds
    /// memory of `requests`: with a common budget, requests could deadlock.
    pub replies: ByteBudget,
    /// If true, each handler is polled once, in the order of arrival, before it runs in parallel with others.
    /// Needed for pipelined requests, because the first poll of a handler queues its request. Default false.
    pub in_order: bool,
    /// If true, a node that stops announces the end of the connection to the other side, and passes requests that
    /// still arrive to their handler, which should refuse them. So each call gets an answer. If false, the node
    /// reads no further request. Default true.
    pub announces_end: bool,
    /// Counters of refused requests. Shared by all connections.
    pub refused: Arc<RefusedRequests>,
}

/// Numbers of requests that were refused before a handler got them.
#[derive(Debug, Default)]
pub struct RefusedRequests {
    /// Requests beyond [`ServeOptions::in_flight_max`].
    pub throttled: AtomicU64,
    /// Requests that could not be decoded.
    pub malformed: AtomicU64,
}

impl ServeOptions {
    /// Returns the default settings, with two budgets of `budget_bytes` each (64 MiB is a good start).
    pub fn new(frame_bytes_max: u32, budget_bytes: u32) -> Self {
        Self {
            in_flight_max: 512,
            frame_bytes_max,
            reply_bytes_max: frame_bytes_max,
            requests: ByteBudget::new(budget_bytes),
            replies: ByteBudget::new(budget_bytes),
            in_order: false,
            announces_end: true,
            refused: Arc::default(),
        }
    }
}

/// Answers the requests of one connection until either side closes it. Each request runs in its own task.
///
/// `handler` receives the context, which has the deadline, and the request. For a tarpc service, pass a
/// closure like the one below, because a generic `Serve` does not guarantee that its future is `Send`:
///
/// ```ignore
/// serve(connection, options, move |context, request| {
///     tarpc::server::Serve::serve(service.clone().serve(), context, request)
/// })
/// ```
///
/// The handler is dropped when the deadline passes, the caller cancels, or the connection ends. Use
/// [`run_to_end`] for work that must finish.
///
/// Three errors fail only their own call: the request does not decode, the reply does not fit into a frame,
/// or the handler panics. A frame that is too long, or that is not a message, ends the connection.
pub async fn serve<Req, Resp, F, Fut>(connection: Connection, options: ServeOptions, handler: F)
where
    Req: Decode + Send + 'static,
    Resp: Encode + Send + 'static,
    F: Fn(tarpc::context::Context, Req) -> Fut + Clone + Send + 'static,
    Fut: Future<Output = Result<Resp, ServerError>> + Send + 'static,
{
    let reply_bytes_max = options.reply_bytes_max;
    let responders = move || -> RespondOnce {
        let handler = handler.clone();
        Box::new(move |context, incoming, memory| {
            Box::pin(respond(context, incoming, reply_bytes_max, memory, handler))
        })
    };
    serve_erased(connection, options, Box::new(responders)).await;
}

/// [`respond`] for one request, without the types of its service.
type RespondOnce = Box<
    dyn FnOnce(
            tarpc::context::Context,
            Incoming,
            &ReplyMemory,
        ) -> BoxFuture<'_, Result<Prepared, ServerError>>
        + Send,
>;
type Responders = Box<dyn Fn() -> RespondOnce + Send>;

#[inline(never)]
fn serve_erased(
    connection: Connection,
    options: ServeOptions,
    responders: Responders,
) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let Connection { peer, io, stop, slot, .. } = connection;
        let (reader, writer) = split(io);
        let mut reader = BufReader::with_capacity(READ_BYTES, reader);
        let last_request = if options.announces_end {
            LastRequest::after_quiet_time(stop.clone(), Arc::clone(&slot))
        } else {
            LastRequest::at_once(stop.clone())
        };
        // All handlers of this connection share its part of the budget.
        let replies = options.replies.account();
        let receiving =
            Receiving { account: Some(options.requests.account()), slot: Some(Arc::clone(&slot)) };
        let mut transport = ServerTransport {
            frames: frames(&mut reader, options.frame_bytes_max, receiving, last_request),
            sink: FrameSink::with_account(writer, Some(replies.clone())),
            refused: Arc::clone(&options.refused),
            unannounced_stop: options.announces_end.then(|| stop.clone()),
        };
        let all_answered =
            answer_requests(&mut transport, &peer, &slot, &options, &replies, responders).await;
        let writer = transport.into_io();
        if all_answered && options.announces_end && stop.is_cancelled() {
            let last = message::notice(Notice::RestHadNoEffect).head;
            closing::end(reader.into_inner().unsplit(writer), &last, &slot).await;
        }
    })
}

/// Answers the requests of a connection. Returns false if the connection has failed.
async fn answer_requests(
    transport: &mut ServerTransport<'_>,
    peer: &str,
    slot: &ConnectionSlot,
    options: &ServeOptions,
    replies: &Account,
    responders: Responders,
) -> bool {
    let channel = BaseChannel::new(Config::default(), transport);
    let mut requests = pin!(channel.max_concurrent_requests(options.in_flight_max).requests());
    while let Some(request) = requests.next().await {
        let request = match request {
            Ok(request) => request,
            Err(error) => {
                tracing::debug!(peer, error = error_chain(&error), "connection ended");
                return false;
            }
        };
        let respond = responders();
        let reply_memory = ReplyMemory::new(replies.clone());
        let activity = slot.begin_request();
        let work = request.execute(tarpc::server::serve(move |context, incoming: Incoming| async move {
            let mut reply = respond(context, incoming, &reply_memory).await?;
            let permit = reply_memory.finish(reply.held_bytes()).await;
            reply.hold(permit.with_activity(Some(activity)));
            Ok(reply)
        }));
        if options.in_order {
            let mut work = Box::pin(work);
            // tokio limits how much a task does between two yields. Without `unconstrained`, the first poll
            // could return before it has queued the request, and the next request would overtake it.
            let mut first = tokio::task::unconstrained(work.as_mut());
            let is_pending = poll_fn(|cx| Poll::Ready(Pin::new(&mut first).poll(cx).is_pending())).await;
            if is_pending {
                tokio::spawn(work);
            }
        } else {
            tokio::spawn(work);
        }
    }
    true
}

/// Decodes the request, runs the handler and serialises the reply.
async fn respond<Req, Resp, F, Fut>(
    context: tarpc::context::Context,
    incoming: Incoming,
    reply_bytes_max: u32,
    reply_memory: &ReplyMemory,
    handler: F,
) -> Result<Prepared, ServerError>
where
    Req: Decode,
    Resp: Encode,
    F: Fn(tarpc::context::Context, Req) -> Fut,
    Fut: Future<Output = Result<Resp, ServerError>>,
{
    let failed = |kind, why: String| ServerError::new(kind, why);
    let request =
        incoming.body.decode().map_err(|e| failed(io::ErrorKind::InvalidData, format!("request: {e}")))?;
    // Frees the frame, unless the request has values that are slices of it.
    drop(incoming.body);
    // In a box: the future has some KiB, which each function around it would copy.
    let work = Box::pin(async move { handler(context, request).await });
    let work = HELD.scope(Arc::new(Mutex::new(incoming.permit)), work);
    let reply = AssertUnwindSafe(reply_memory.scope(work))
        .catch_unwind()
        .await
        .unwrap_or_else(|_| Err(failed(io::ErrorKind::Other, "the handler panicked".into())))?;
    Prepared::reply_with(&reply, reply_memory.take_later(), reply_bytes_max).map_err(|error| match error {
        EncodeError::TooLong(error) => failed(io::ErrorKind::FileTooLarge, format!("reply: {error}")),
        EncodeError::Serialize(error) => failed(io::ErrorKind::Other, format!("reply: {error}")),
    })
}

/// Gives back the memory that is reserved for the request which this task serves. For a handler that waits long, and
/// limits its memory in another way.
pub fn release_request_memory() {
    // Fails outside of a request.
    drop(HELD.try_with(|held| std::mem::take(&mut *held.lock())));
}

/// Runs `work` to its end, even if the handler that waits for it is dropped (deadline, cancellation, lost
/// connection). The memory of the request stays reserved until then. Writes need this: a write must not be
/// abandoned halfway.
///
/// # Errors
/// Those of `work`; [`KvError::Unknown`] if it panicked.
pub async fn run_to_end<T: Send + 'static>(
    work: impl Future<Output = Result<T, KvError>> + Send + 'static,
) -> Result<T, KvError> {
    let held = HELD.try_with(Arc::clone).ok();
    let task = crate::erased::spawn(async move {
        let _held = held;
        work.await
    });
    task.await.unwrap_or_else(|error| {
        Err(KvError::unknown(format!(
            "internal task failed: {error}; a write may have taken effect, so read the keys before you \
             repeat it"
        )))
    })
}

/// Request that is not decoded yet. Its own task decodes it, so that an error fails only this request.
#[derive(Debug)]
struct Incoming {
    body: Body,
    permit: Permit,
}

impl RequestName for Incoming {
    fn name(&self) -> &str {
        "request"
    }
}

struct ServerTransport<'a> {
    frames: BoxStream<'a, io::Result<Frame>>,
    sink: FrameSink<WriteHalf<BoxIo>>,
    refused: Arc<RefusedRequests>,
    /// Cancelled when the connection must end. `None`: the other side knows it, or need not know it.
    unannounced_stop: Option<CancellationToken>,
}

impl ServerTransport<'_> {
    fn into_io(self) -> WriteHalf<BoxIo> {
        self.sink.into_io()
    }
}

fn receive(frame: Frame) -> io::Result<ClientMessage<Incoming>> {
    Ok(match message::decode_to_server(frame.body)? {
        ToServer::Request { id, deadline, body } => {
            let mut context = context(deadline);
            // The client counts the deadline from the start of the frame.
            context.deadline -= frame.began.elapsed().min(deadline);
            let message = Incoming { body, permit: frame.permit };
            ClientMessage::Request(Request { context, id, message })
        }
        ToServer::Cancel { id } => {
            ClientMessage::Cancel { trace_context: tarpc::trace::Context::default(), request_id: id }
        }
    })
}

impl Stream for ServerTransport<'_> {
    type Item = io::Result<ClientMessage<Incoming>>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        // Waits for the stop, too.
        let frame = self.frames.poll_next_unpin(cx);
        if self.unannounced_stop.take_if(|stop| stop.is_cancelled()).is_some() {
            self.sink.push(message::notice(Notice::EndsSoon));
        }
        let frame = ready!(frame);
        if frame.is_none() && self.unannounced_stop.is_some() {
            // After a mere end of the requests, tarpc would let their handlers wait on, and take effect later.
            let left =
                io::Error::new(io::ErrorKind::ConnectionAborted, "the client has closed the connection");
            return Poll::Ready(Some(Err(left)));
        }
        if let Some(Err(error)) = &frame
            && let Some(HalfReceived(part)) = HalfReceived::within(error)
        {
            // With this error, the client knows that nothing has happened, and repeats the call.
            if let Some(call) = message::call_of_part(part) {
                let stopping = ServerError::new(io::ErrorKind::WouldBlock, "the node is stopping".into());
                self.sink.push(message::reply(call, Err(stopping)));
            }
            return Poll::Ready(None);
        }
        Poll::Ready(frame.map(|frame| frame.and_then(receive)))
    }
}

impl Sink<Response<Prepared>> for ServerTransport<'_> {
    type Error = io::Error;

    fn poll_ready(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.sink.poll_ready(cx)
    }

    fn start_send(mut self: Pin<&mut Self>, response: Response<Prepared>) -> io::Result<()> {
        let refused = match response.message.as_ref().map_err(|error| error.kind) {
            // tarpc refuses requests beyond `in_flight_max` with this error.
            Err(io::ErrorKind::WouldBlock) => Some(&self.refused.throttled),
            Err(io::ErrorKind::InvalidData) => Some(&self.refused.malformed),
            _ => None,
        };
        if let Some(count) = refused {
            count.fetch_add(1, Ordering::Relaxed);
        }
        self.sink.push(message::reply(response.request_id, response.message));
        Ok(())
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.sink.poll_flush(cx)
    }

    fn poll_close(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.sink.poll_close(cx)
    }
}
