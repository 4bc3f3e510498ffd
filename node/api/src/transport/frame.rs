//! Frames: a length (u32, little endian) and that many bytes.
//!
//! The receiver checks the length before it allocates memory, and reserves memory in the budget before it
//! reads the body. If the frame is too long, the receiver closes the connection, because it cannot find the
//! next frame without reading this one. So each side checks the length before it sends. The caller then gets
//! the error [`TooLong`], which names the limit, and the connection remains usable.

use std::{
    collections::VecDeque,
    io::{self, IoSlice},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use bytes::{Buf, Bytes};
use futures::stream::{self, BoxStream, StreamExt};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite};

use super::{
    budget::{Account, ByteBudget, MIDDLE_BYTES, Pace, Permit},
    buffers::PooledBuffer,
    closing::LastRequest,
    reply::{Pieces, StreamedValue},
    slots::ConnectionSlot,
};

/// Bytes of the length before each frame.
pub const LENGTH_BYTES: usize = 4;
/// Size of the buffer from which [`frames`] should read. One system call then reads several small frames; a long
/// frame is read directly into its own memory.
pub(super) const READ_BYTES: usize = 16 << 10;
/// Maximum number of pieces in one vectored write.
const SLICES: usize = 32;
/// Bytes that one connection reads or writes before other tasks run. Copying them takes about fifty
/// microseconds. Each turn costs a system call, and a poll of all sockets.
const TURN_BYTES: usize = 512 << 10;
/// Bytes that a bulk frame (one of more than [`MIDDLE_BYTES`]) reserves at a time while it arrives.
const GROWTH_BYTES: usize = 1 << 20;
/// Maximum of queued bytes. When it is reached, the sink writes them before it accepts another frame.
const QUEUE_BYTES: usize = 256 << 10;

/// Error for a frame that is longer than the other side accepts. Nothing of it was sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a frame of {actual} bytes is over the limit of {max}")]
pub struct TooLong {
    /// Maximum length.
    pub max: u64,
    /// Length that the frame would have.
    pub actual: u64,
}

/// Checks the length of a body against the limit, before it is sent.
///
/// # Errors
/// [`TooLong`].
pub fn check_length(bytes: usize, max: u32) -> Result<u32, TooLong> {
    let too_long = TooLong { max: u64::from(max), actual: bytes as u64 };
    u32::try_from(bytes).ok().filter(|bytes| *bytes <= max).ok_or(too_long)
}

/// Received frame.
#[derive(Debug)]
pub struct Frame {
    /// Body of the frame.
    pub body: Bytes,
    /// Time at which the length was read. The deadline of a request counts from this time.
    pub began: std::time::Instant,
    /// Memory reserved for the frame.
    pub permit: Permit,
}

/// Reads one frame; `None`: the other side closed the connection between two frames.
///
/// # Errors
/// The frame is longer than `bytes_max`, arrives too slowly or ends early, or the connection fails.
pub async fn read_frame<R: AsyncRead + Unpin>(
    io: &mut R,
    bytes_max: u32,
    budget: Option<&ByteBudget>,
) -> io::Result<Option<Frame>> {
    let receiving = Receiving { account: budget.map(ByteBudget::account), slot: None };
    let Some(first) = first_byte(io).await? else { return Ok(None) };
    receive(io, first, bytes_max, &receiving, &mut PooledBuffer::default()).await.map(Some)
}

/// Accounting of received frames on a node. A client uses the default, which counts nothing.
#[derive(Clone, Default)]
pub(super) struct Receiving {
    /// Account of the connection in the memory budget for requests.
    pub account: Option<Account>,
    /// Slot of the connection. The connection counts as active while a frame is in progress.
    pub slot: Option<Arc<ConnectionSlot>>,
}

/// Waits for the first byte of a frame. The connection is idle until then, so there is no time limit. Returns `None`
/// if the other side has closed the connection.
async fn first_byte<R: AsyncRead + Unpin>(io: &mut R) -> io::Result<Option<u8>> {
    let mut first = [0];
    let read = match io.read(&mut first).await {
        // TLS reports the end of a connection in this way if the other side did not announce it.
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => 0,
        read => read?,
    };
    let [first] = first;
    Ok((read > 0).then_some(first))
}

/// Reads the rest of a frame. If this future is dropped, `body` has the part of the body that has arrived.
async fn receive<R: AsyncRead + Unpin>(
    io: &mut R,
    first: u8,
    bytes_max: u32,
    receiving: &Receiving,
    body: &mut PooledBuffer,
) -> io::Result<Frame> {
    let activity = receiving.slot.as_ref().map(|slot| slot.begin_activity());
    let mut pace = Pace::new(receiving.account.clone());
    let mut head = [first; LENGTH_BYTES];
    let (_, rest) = head.split_at_mut(1);
    pace.fail_if_slow(io.read_exact(rest)).await?;
    let began = std::time::Instant::now();
    let length = u32::from_le_bytes(head);
    check_length(length as usize, bytes_max).map_err(|e| io::Error::new(io::ErrorKind::InvalidData, e))?;
    // While this side waits for memory, the other side does not count as slow.
    pace.pause();
    let is_bulk = length > MIDDLE_BYTES;
    let mut permit = match &receiving.account {
        Some(account) if is_bulk => account.begin_bulk_frame(),
        Some(account) => account.take(length).await,
        None => Permit::default(),
    };
    let bulk_account = receiving.account.as_ref().filter(|_| is_bulk);
    read_body(io, length as usize, &mut pace, bulk_account, &mut permit, body).await?;
    Ok(Frame { body: std::mem::take(body).freeze(), began, permit: permit.with_activity(activity) })
}

/// Reads the body of a frame. `bulk_account`: account of a bulk frame, whose permit grows as the frame
/// arrives.
async fn read_body<R: AsyncRead + Unpin>(
    io: &mut R,
    length: usize,
    pace: &mut Pace,
    bulk_account: Option<&Account>,
    permit: &mut Permit,
    body: &mut PooledBuffer,
) -> io::Result<()> {
    let _loan;
    (*body, _loan) = if bulk_account.is_some() {
        let (buffer, loan) = PooledBuffer::on_loan(length);
        (buffer, Some(loan))
    } else {
        (PooledBuffer::with_capacity(length), None)
    };
    while body.len() < length {
        // The permit must cover the next read.
        if let Some(account) = bulk_account
            && permit.bytes() < (body.len() + TURN_BYTES).min(length) as u64
        {
            let to = (body.len() + GROWTH_BYTES).min(length) as u64;
            // Pauses only if this side has to wait. With a pause at every step, a slow sender would never
            // count as slow.
            if !permit.grow_bulk(to) {
                pace.pause();
                account.take_more(permit, to).await;
            }
        }
        let left = (length - body.len()).min(TURN_BYTES) as u64;
        let read = pace.fail_if_slow((&mut *io).take(left).read_buf(&mut **body)).await?;
        if read == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        pace.note_bytes(read);
        if read == TURN_BYTES {
            tokio::task::yield_now().await;
        }
    }
    Ok(())
}

/// Frame to send. It consists of pieces, so that values are not copied.
#[derive(Debug, Default)]
pub struct OutFrame {
    /// Length and body of the frame, up to the end of the message.
    pub head: Bytes,
    /// Values that follow the message, in order.
    pub attachments: Vec<Bytes>,
    /// Value that follows the attachments, and is read while it is sent.
    pub later: Option<StreamedValue>,
    /// Memory reserved for the frame, released when the last byte is written.
    pub permit: Permit,
}

/// Sends frames without copying them together: pieces are queued and written by vectored writes.
pub struct FrameSink<W> {
    io: W,
    queue: VecDeque<Piece>,
    queued_bytes: usize,
    /// Number of streamed values in the queue.
    streamed_values: usize,
    pace: Pace,
}

enum Piece {
    Bytes {
        bytes: Bytes,
        /// Permit of the frame, if this is its last piece.
        held: Option<Permit>,
    },
    Later(Pieces),
}

impl<W: AsyncWrite + Unpin> FrameSink<W> {
    /// Returns the sink of a client.
    pub fn new(io: W) -> Self {
        Self::with_account(io, None)
    }

    /// Returns the sink of a node. `account` holds the memory of the replies: the connection ends if the
    /// other side is slow while others wait for this memory.
    pub(super) fn with_account(io: W, account: Option<Account>) -> Self {
        let pace = Pace::new(account).of_writes();
        Self { io, queue: VecDeque::new(), queued_bytes: 0, streamed_values: 0, pace }
    }

    /// Returns the byte stream. Frames that were not written yet are lost.
    pub(super) fn into_io(self) -> W {
        self.io
    }

    /// Queues a frame.
    pub fn push(&mut self, frame: OutFrame) {
        let OutFrame { head, attachments, later, permit } = frame;
        let pieces = std::iter::once(head).chain(attachments).filter(|bytes| !bytes.is_empty());
        for bytes in pieces {
            self.queued_bytes += bytes.len();
            self.queue.push_back(Piece::Bytes { bytes, held: None });
        }
        if let Some(later) = later {
            self.streamed_values += 1;
            self.queue.push_back(Piece::Later(later.pieces(permit)));
        } else if let Some(Piece::Bytes { held, .. }) = self.queue.back_mut() {
            *held = Some(permit);
        }
    }

    /// Ready when the sink accepts another frame.
    ///
    /// # Errors
    /// Those of the connection; `TimedOut` if the other side reads too slowly.
    pub fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        // `queued_bytes` does not contain the streamed values that are not read yet.
        if self.queued_bytes >= QUEUE_BYTES || self.streamed_values > 0 {
            ready!(self.poll_write_queue(cx))?;
        }
        Poll::Ready(Ok(()))
    }

    /// Ready when everything is written.
    ///
    /// # Errors
    /// As [`poll_ready`](Self::poll_ready).
    pub fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_write_queue(cx))?;
        Pin::new(&mut self.io).poll_flush(cx)
    }

    /// Ready when everything is written and this direction closed.
    ///
    /// # Errors
    /// As [`poll_ready`](Self::poll_ready).
    pub fn poll_close(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_write_queue(cx))?;
        Pin::new(&mut self.io).poll_shutdown(cx)
    }

    fn poll_write_queue(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut written_so_far = 0;
        while let Some(first) = self.queue.front_mut() {
            if let Piece::Later(pieces) = first {
                // This side now waits for its own data, not for the other side.
                self.pace.pause();
                match ready!(pieces.poll_next_unpin(cx)).transpose()? {
                    Some(bytes) => {
                        self.queued_bytes += bytes.len();
                        self.queue.push_front(Piece::Bytes { bytes, held: None });
                    }
                    None => {
                        self.streamed_values -= 1;
                        self.queue.pop_front();
                    }
                }
                continue;
            }
            if written_so_far >= TURN_BYTES {
                cx.waker().wake_by_ref();
                return Poll::Pending;
            }
            match ready!(self.poll_write(cx))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => {
                    written_so_far += written;
                    self.advance(written);
                }
            }
        }
        self.pace.pause();
        Poll::Ready(Ok(()))
    }

    /// Writes as many pieces as fit into one vectored write, up to the next streamed value.
    fn poll_write(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        let ready_pieces = self.queue.iter().map_while(|piece| match piece {
            Piece::Bytes { bytes, .. } => Some(bytes),
            Piece::Later(_) => None,
        });
        let mut slices = [IoSlice::new(&[]); SLICES];
        let mut used = 0;
        let mut bytes_left = TURN_BYTES;
        for (slice, bytes) in slices.iter_mut().zip(ready_pieces) {
            let part = bytes.get(..bytes_left).unwrap_or(bytes);
            *slice = IoSlice::new(part);
            used += 1;
            bytes_left -= part.len();
            if bytes_left == 0 {
                break;
            }
        }
        let slices = slices.get(..used).unwrap_or(&slices);
        match Pin::new(&mut self.io).poll_write_vectored(cx, slices) {
            Poll::Ready(written) => Poll::Ready(written),
            Poll::Pending => self.pace.poll_too_slow(cx).map(Err),
        }
    }

    /// Removes written bytes from the queue.
    fn advance(&mut self, mut written: usize) {
        self.pace.note_bytes(written);
        self.queued_bytes = self.queued_bytes.saturating_sub(written);
        while let Some(Piece::Bytes { bytes, .. }) = self.queue.front_mut() {
            if bytes.len() > written {
                bytes.advance(written);
                return;
            }
            written -= bytes.len();
            self.queue.pop_front();
        }
    }
}

/// Error for a frame of which a stopping node has received only this part.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("only a part of a request has arrived")]
pub(super) struct HalfReceived(pub Bytes);

impl HalfReceived {
    /// Returns the error of this kind in an I/O error.
    pub(super) fn within(error: &io::Error) -> Option<&Self> {
        error.get_ref()?.downcast_ref()
    }
}

/// Returns the frames of a connection, until the other side closes it or `last_request` ends it. If a request has
/// arrived only in part by then, the last item is the error [`HalfReceived`].
pub(super) fn frames<'a, R: AsyncRead + Send + Unpin + 'a>(
    io: R,
    bytes_max: u32,
    receiving: Receiving,
    last_request: LastRequest,
) -> BoxStream<'a, io::Result<Frame>> {
    stream::unfold(Some((io, receiving, last_request)), move |state| async move {
        // `?` ends the stream.
        let (mut io, receiving, mut last_request) = state?;
        if last_request.is_over() {
            return None;
        }
        let first = tokio::select! {
            // In this order, because a frame has often arrived already.
            biased;
            first = first_byte(&mut io) => first.transpose()?,
            () = last_request.quiet() => return None,
        };
        let mut body = PooledBuffer::default();
        let frame = match first {
            Ok(first) => tokio::select! {
                biased;
                frame = receive(&mut io, first, bytes_max, &receiving, &mut body) => Some(frame),
                () = last_request.over() => None,
            },
            Err(error) => Some(Err(error)),
        };
        let frame = match frame {
            Some(frame) => frame,
            None => Err(io::Error::new(io::ErrorKind::Interrupted, HalfReceived(body.freeze()))),
        };
        // After an error it is unknown where the next frame begins.
        let next = frame.is_ok().then_some((io, receiving, last_request));
        Some((frame, next))
    })
    .boxed()
}
