//! Client side of a connection: a transport for tarpc clients.

use std::{
    io,
    marker::PhantomData,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll, ready},
    time::{Duration, Instant},
};

use futures::{Sink, Stream, StreamExt, stream::BoxStream};
use tarpc::{ClientMessage, Response, ServerError};
use tokio::io::{BufReader, WriteHalf};
use tokio_util::sync::CancellationToken;

use super::{
    closing::LastRequest,
    codec::{Decode, Encode},
    frame::{Frame, FrameSink, READ_BYTES, Receiving, frames},
    io::{BoxIo, Dialer},
    message::{self, Notice, ToClient},
    preamble::{Hello, PreambleError, Service, Welcome, greet_as, greet_with_proof},
    secret::Prover,
    tls::explained,
};

/// Returns a tarpc context whose calls end after `deadline`. The server drops the handler at the deadline.
/// tarpc's own default is 10 s.
pub fn context(deadline: Duration) -> tarpc::context::Context {
    let mut context = tarpc::context::current();
    let now = Instant::now();
    // At most one year: tarpc's timers do not support much later deadlines.
    context.deadline = now.checked_add(deadline.min(Duration::from_secs(86_400 * 365))).unwrap_or(now);
    context
}

/// Connects to a node and exchanges preambles. The caller sets the time limit.
///
/// # Errors
/// [`PreambleError::Io`] if the connection cannot be made; otherwise those of [`greet_as`].
pub async fn connect(
    dialer: &dyn Dialer,
    address: &str,
    service: Service,
) -> Result<(BoxIo, Welcome), PreambleError> {
    connect_as(dialer, address, &Hello::new(service, None)).await
}

/// Connects to a node and sends this preamble. The caller sets the time limit.
///
/// # Errors
/// See [`connect`].
pub async fn connect_as(
    dialer: &dyn Dialer,
    address: &str,
    hello: &Hello,
) -> Result<(BoxIo, Welcome), PreambleError> {
    exchange_preambles(dialer.dial(address).await?, hello, prover(dialer, address)).await
}

/// Connects like [`connect_as`], to a node whose number is known. See [`Dialer::dial_node`].
///
/// # Errors
/// As [`connect`].
pub async fn connect_to_node(
    dialer: &dyn Dialer,
    address: &str,
    node_id: u64,
    hello: &Hello,
) -> Result<(BoxIo, Welcome), PreambleError> {
    exchange_preambles(dialer.dial_node(address, node_id).await?, hello, prover(dialer, address)).await
}

fn prover<'a>(dialer: &'a dyn Dialer, peer: &'a str) -> Option<Prover<'a>> {
    dialer.secrets().map(|secrets| Prover { secrets, peer })
}

async fn exchange_preambles(
    mut io: BoxIo,
    hello: &Hello,
    prover: Option<Prover<'_>>,
) -> Result<(BoxIo, Welcome), PreambleError> {
    let greeted = match prover {
        Some(prover) => Box::pin(greet_with_proof(&mut io, hello, prover)).await,
        None => greet_as(&mut io, hello).await,
    };
    match greeted {
        Ok(welcome) => Ok((io, welcome)),
        // With TLS 1.3, a node can refuse the certificate of this side after the handshake. Then the first
        // read fails with the reason.
        Err(PreambleError::Io(error)) => Err(explained(error).into()),
        Err(error) => Err(error),
    }
}

/// Transport for `tarpc::client::new`, or for the `new` of a generated client. Create it after the preamble.
///
/// If the node reports that it has no reply to a call, or this side cannot decode the reply, the call fails
/// with `RpcError::Server`. The kind of this error gives the reason:
///
/// | kind | reason | can the request have had an effect? |
/// |---|---|---|
/// | `WouldBlock` | too many requests in flight | no |
/// | `InvalidData` | the node could not decode the request, or does not know its method or one of its fields | no |
/// | `FileTooLarge` | the reply did not fit into a frame | yes |
/// | `InvalidInput` | this side could not decode the reply | yes |
/// | `Other` | the handler panicked | yes |
///
/// A request that is longer than `frame_bytes_max` is not sent. Its call fails with `RpcError::Send`, which
/// contains a [`TooLong`]; see [`too_long`]. Other calls continue.
///
/// [`TooLong`]: super::frame::TooLong
pub struct ClientTransport<Req, Resp> {
    frames: BoxStream<'static, io::Result<Frame>>,
    sink: FrameSink<WriteHalf<BoxIo>>,
    frame_bytes_max: u32,
    end: ConnectionEnd,
    types: PhantomData<fn(Req) -> Resp>,
}

/// Messages of a node about the end of a connection. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct ConnectionEnd(Arc<EndFlags>);

#[derive(Debug, Default)]
struct EndFlags {
    is_announced: AtomicBool,
    rest_had_no_effect: AtomicBool,
}

impl ConnectionEnd {
    /// Returns true if the node closes the connection soon. Further calls should use another connection.
    pub fn is_announced(&self) -> bool {
        self.0.is_announced.load(Ordering::Acquire)
    }

    /// Returns true if the connection has ended, and calls without a reply had no effect. This does not apply to
    /// calls whose deadline has passed.
    pub fn rest_had_no_effect(&self) -> bool {
        self.0.rest_had_no_effect.load(Ordering::Acquire)
    }

    fn record(&self, notice: Notice) {
        self.0.is_announced.store(true, Ordering::Release);
        self.0.rest_had_no_effect.fetch_or(notice == Notice::RestHadNoEffect, Ordering::Release);
    }
}

impl<Req, Resp> ClientTransport<Req, Resp> {
    /// Returns the transport for a connection after its preamble. `frame_bytes_max` is the limit in the
    /// node's [`Welcome`].
    pub fn new(io: BoxIo, frame_bytes_max: u32) -> Self {
        let (reader, writer) = tokio::io::split(io);
        let reader = BufReader::with_capacity(READ_BYTES, reader);
        let never = LastRequest::at_once(CancellationToken::new());
        let frames = frames(reader, frame_bytes_max, Receiving::default(), never);
        let end = ConnectionEnd::default();
        Self { frames, sink: FrameSink::new(writer), frame_bytes_max, end, types: PhantomData }
    }

    /// Returns what the node says about the end of this connection.
    pub fn end(&self) -> ConnectionEnd {
        self.end.clone()
    }
}

/// Returns the [`TooLong`](super::frame::TooLong) in the error of a call, if there is one. The request was
/// not sent, and the connection remains usable.
pub fn too_long(error: &tarpc::client::RpcError) -> Option<super::frame::TooLong> {
    let tarpc::client::RpcError::Send(error) = error else { return None };
    let error = error.downcast_ref::<io::Error>()?.get_ref()?;
    match error.downcast_ref::<message::EncodeError>()? {
        message::EncodeError::TooLong(too_long) => Some(*too_long),
        message::EncodeError::Serialize(_) => None,
    }
}

impl<Req, Resp: Decode> Stream for ClientTransport<Req, Resp> {
    type Item = io::Result<Response<Resp>>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        while let Some(frame) = ready!(self.frames.poll_next_unpin(cx)) {
            let reply = frame.and_then(|Frame { body, .. }| Ok(message::decode_to_client(body)?))?;
            match reply.notice() {
                Some(notice) => self.end.record(notice),
                None => return Poll::Ready(Some(Ok(receive(reply)))),
            }
        }
        Poll::Ready(None)
    }
}

fn receive<Resp: Decode>(reply: ToClient) -> Response<Resp> {
    let message = reply.outcome.and_then(|body| {
        // Only this call fails. The frame was read to its end, so the connection can continue.
        body.decode().map_err(|e| ServerError::new(io::ErrorKind::InvalidInput, format!("reply: {e}")))
    });
    Response { request_id: reply.id, message }
}

impl<Req: Encode, Resp> Sink<ClientMessage<Req>> for ClientTransport<Req, Resp> {
    type Error = io::Error;

    fn poll_ready(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.sink.poll_ready(cx)
    }

    fn start_send(mut self: Pin<&mut Self>, message: ClientMessage<Req>) -> io::Result<()> {
        let frame = match message {
            ClientMessage::Request(request) => {
                let deadline = request.context.deadline.saturating_duration_since(Instant::now());
                message::request(request.id, deadline, &request.message, self.frame_bytes_max)?
            }
            ClientMessage::Cancel { request_id, .. } => message::cancel(request_id),
            _ => return Err(io::ErrorKind::Unsupported.into()),
        };
        self.sink.push(frame);
        Ok(())
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.sink.poll_flush(cx)
    }

    fn poll_close(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.sink.poll_close(cx)
    }
}
