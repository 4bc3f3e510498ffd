//! Ends a request whose client has left, so that it cannot take effect later.
//!
//! A client that has left looks like one that has closed only its sending side, as `nc` does. Only a write tells them
//! apart. So the node sends the first bytes of its answer early, one at a time: all answers begin alike. The system of a
//! client that has left resets the connection, and the next write fails.

use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::mem::MaybeUninit;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use hyper::body::{Body, Frame, Incoming, SizeHint};
use kv_api::transport::BoxIo;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::sleep;

/// Start of each answer. Each byte is one probe.
const ANSWER_START: &[u8] = b"HTTP/1.";
/// Pauses before the first probes, in milliseconds. The request stands still meanwhile.
const FIRST_PAUSES_MS: [u64; 3] = [1, 5, 20];
/// Pauses before the other probes, for distant clients. The request goes on meanwhile.
const LATER_PAUSES_MS: [u64; 4] = [100, 400, 1_500, 4_000];
/// Number of bytes from which on no further ones are read in search of the end of the connection.
const AHEAD_BYTES: usize = 16 << 10;

/// Connection that notices the departure of its client while a request waits. Clones share it, within one task.
#[derive(Clone)]
pub(super) struct AttendedIo(Arc<Mutex<IoState>>);

struct IoState {
    io: BoxIo,
    /// Bytes that were received, and that hyper has not read yet.
    ahead: BytesMut,
    /// Number of bytes of the next answer that were sent as probes.
    probes: usize,
    /// False while a part of an earlier answer may be unsent. A probe would land within it.
    is_flushed: bool,
}

impl AttendedIo {
    pub(super) fn new(io: BoxIo) -> Self {
        Self(Arc::new(Mutex::new(IoState { io, ahead: BytesMut::new(), probes: 0, is_flushed: true })))
    }

    /// Runs the handler of a request. Drops it, and fails, if the client has left.
    pub(super) async fn attend<T>(
        &self,
        arrival: BodyArrival,
        handler: impl Future<Output = T>,
    ) -> io::Result<T> {
        let mut handler = pin!(handler);
        tokio::select! {
            // In this order, so that the handler takes no step after the client has left.
            biased;
            closed = arrival.outside(poll_fn(|context| self.0.lock().poll_closed(context))) => closed?,
            Err(error) = self.probe_behind_pipeline(&arrival) => return Err(error),
            answer = &mut handler => return Ok(answer),
        }
        self.probe_after(&FIRST_PAUSES_MS).await?;
        tokio::select! {
            biased;
            Err(error) = arrival.outside(self.probe_after(&LATER_PAUSES_MS)) => Err(error),
            answer = handler => Ok(answer),
        }
    }

    /// Sends probes once further requests fill the buffer, because they hide the end of the connection.
    async fn probe_behind_pipeline(&self, arrival: &BodyArrival) -> io::Result<()> {
        // Needs no waker: both conditions change only within this task, which is then polled again.
        let is_hidden = || arrival.is_complete() && self.0.lock().ahead.len() >= AHEAD_BYTES;
        poll_fn(|_| if is_hidden() { Poll::Ready(()) } else { Poll::Pending }).await;
        self.probe_after(&LATER_PAUSES_MS).await
    }

    /// Sends a probe after each pause. The first pause lets hyper flush the end of an earlier answer.
    async fn probe_after(&self, pauses_ms: &[u64]) -> io::Result<()> {
        for pause_ms in pauses_ms {
            sleep(Duration::from_millis(*pause_ms)).await;
            self.0.lock().probe()?;
        }
        Ok(())
    }
}

impl IoState {
    /// Returns `Ready` when the client has closed its sending side.
    fn poll_closed(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while self.ahead.len() < AHEAD_BYTES {
            let mut bytes = [MaybeUninit::uninit(); AHEAD_BYTES];
            let mut buffer = ReadBuf::uninit(&mut bytes);
            match ready!(Pin::new(&mut self.io).poll_read(context, &mut buffer)) {
                Ok(()) if !buffer.filled().is_empty() => self.ahead.extend_from_slice(buffer.filled()),
                // TLS reports the end in this way if the client has not announced it.
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Poll::Ready(Ok(())),
                ended => return Poll::Ready(ended),
            }
            // hyper may be waiting for these bytes.
            context.waker().wake_by_ref();
        }
        Poll::Pending
    }

    /// Sends the next byte of the answer, if that needs no wait.
    fn probe(&mut self) -> io::Result<()> {
        let Some(byte) = ANSWER_START.get(self.probes).filter(|_| self.is_flushed) else { return Ok(()) };
        let mut context = Context::from_waker(Waker::noop());
        if let Poll::Ready(written) = Pin::new(&mut self.io).poll_write(&mut context, &[*byte])? {
            self.probes += written;
        }
        match Pin::new(&mut self.io).poll_flush(&mut context) {
            Poll::Ready(flushed) => flushed,
            Poll::Pending => Ok(()),
        }
    }
}

impl AsyncRead for AttendedIo {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let mut state = self.0.lock();
        if state.ahead.is_empty() {
            return Pin::new(&mut state.io).poll_read(context, buffer);
        }
        let bytes = state.ahead.len().min(buffer.remaining());
        buffer.put_slice(&state.ahead.split_to(bytes));
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for AttendedIo {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let mut state = self.0.lock();
        state.is_flushed = false;
        if state.probes == 0 {
            return Pin::new(&mut state.io).poll_write_vectored(context, slices);
        }
        let sent = state.probes.min(slices.iter().map(|slice| slice.len()).sum());
        state.probes -= sent;
        Poll::Ready(Ok(sent))
    }

    fn is_write_vectored(&self) -> bool {
        self.0.lock().io.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut state = self.0.lock();
        ready!(Pin::new(&mut state.io).poll_flush(context))?;
        state.is_flushed = true;
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0.lock().io).poll_shutdown(context)
    }
}

/// Shows whether a handler has a part of its body, but not all. Such a handler is not dropped: it cannot change a key yet,
/// and after a failed read it deletes the parts that it has stored.
#[derive(Clone, Default)]
pub(super) struct BodyArrival(Arc<ArrivalState>);

#[derive(Default)]
struct ArrivalState {
    is_arriving: AtomicBool,
    /// True if the connection has no further bytes of this request.
    is_complete: AtomicBool,
}

impl BodyArrival {
    /// Returns the same body, which reports its arrival here.
    pub(super) fn observe(&self, body: Incoming) -> ObservedBody {
        self.0.is_complete.store(body.is_end_stream(), Ordering::Relaxed);
        ObservedBody { body, arrival: self.clone(), last: None }
    }

    fn is_complete(&self) -> bool {
        self.0.is_complete.load(Ordering::Relaxed)
    }

    /// Runs `work`, except while the body arrives.
    async fn outside<T>(&self, work: impl Future<Output = T>) -> T {
        let mut work = pin!(work);
        poll_fn(|context| {
            if self.0.is_arriving.load(Ordering::Relaxed) {
                Poll::Pending
            } else {
                work.as_mut().poll(context)
            }
        })
        .await
    }
}

type NextFrame = Option<Result<Frame<Bytes>, hyper::Error>>;

/// See [`BodyArrival::observe`].
pub(super) struct ObservedBody {
    body: Incoming,
    arrival: BodyArrival,
    /// End of the body, which waits for one look at the connection.
    last: Option<NextFrame>,
}

impl Body for ObservedBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<NextFrame> {
        if let Some(last) = self.last.take() {
            return Poll::Ready(last);
        }
        let next = ready!(Pin::new(&mut self.body).poll_frame(context));
        let is_complete = next.as_ref().is_none_or(|frame| frame.is_ok() && self.body.is_end_stream());
        self.arrival.0.is_complete.store(is_complete, Ordering::Relaxed);
        let was_arriving = self.arrival.0.is_arriving.swap(!is_complete, Ordering::Relaxed);
        if was_arriving && is_complete {
            // The client may have left long ago, while the rest of its body lay in buffers.
            self.last = Some(next);
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        Poll::Ready(next)
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
