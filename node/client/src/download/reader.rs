//! Reads one version of a key like a file.
//!
//! The bytes are requested in *windows*. A window has the bytes that the caller asks for, or as many as it has read since its last
//! seek. So a caller that jumps around downloads little more than it reads, and one that reads on gets the speed of a stream.

use std::{
    fmt,
    io::{self, SeekFrom},
    pin::Pin,
    task::{Context, Poll, ready},
};

use bytes::{Buf as _, Bytes};
use futures::{StreamExt as _, future::poll_fn, stream};
use tokio::io::{AsyncBufRead, AsyncRead, AsyncSeek, ReadBuf};

use super::{Download, ValueStream, pieces::PieceMemory};
use crate::{Error, KeyInfo, upload::content::CHUNK_BYTES};

/// Reader of one version of a key, which can seek: see [`Client::get_reader`](crate::Client::get_reader). Its errors contain an
/// [`Error`], and repeat until the next seek.
pub struct ValueReader {
    value: ValueStream,
    cursor: ReadCursor,
}

/// Position of a reader in a [`ValueStream`], whose pieces are the current window. All offsets count from the start of the value.
#[derive(Debug)]
pub(crate) struct ReadCursor {
    position: u64,
    /// Bytes from `position` on that have arrived.
    piece: Bytes,
    /// Position after the last seek that has ended a window.
    run_start: u64,
    /// Is returned again, because the end of the window after it is not the end of the value.
    error: Option<Error>,
}

impl ReadCursor {
    pub(crate) fn new(value: &ValueStream) -> Self {
        Self { position: value.position, piece: Bytes::new(), run_start: value.position, error: None }
    }

    /// Returns the next bytes; none at the end. `wanted`: the number of bytes that the caller is about to read.
    pub(crate) fn poll_fill(
        &mut self,
        value: &mut ValueStream,
        wanted: usize,
        cx: &mut Context<'_>,
    ) -> Poll<Result<&Bytes, Error>> {
        while self.piece.is_empty() && self.error.is_none() && wanted > 0 {
            let next = match ready!(value.pieces.poll_next_unpin(cx)) {
                Some(piece) => piece.map(|piece| self.piece = piece),
                None if self.position >= value.range.end => break,
                None => self.begin_window(value, wanted as u64),
            };
            self.error = next.err();
        }
        Poll::Ready(self.error.clone().map_or(Ok(&self.piece), Err))
    }

    fn begin_window(&self, value: &mut ValueStream, wanted: u64) -> Result<(), Error> {
        let length = wanted.max(self.position - self.run_start);
        // Nodes read whole chunks.
        let end = self.position.saturating_add(length).min(value.range.end).next_multiple_of(CHUNK_BYTES);
        let window = self.position..end.min(value.range.end);
        value.pieces = value.source.pieces(window, &PieceMemory::default())?.fuse().boxed();
        Ok(())
    }

    /// Takes at most so many of the bytes that [`poll_fill`](Self::poll_fill) has returned.
    pub(crate) fn take(&mut self, bytes_max: usize) -> Bytes {
        let taken = self.piece.split_to(bytes_max.min(self.piece.len()));
        self.position += taken.len() as u64;
        taken
    }

    /// Returns the new position, which counts from the start of the stream's range, as `to` does.
    pub(crate) fn seek(&mut self, value: &mut ValueStream, to: SeekFrom) -> io::Result<u64> {
        let target = match to {
            SeekFrom::Start(offset) => value.range.start.checked_add(offset),
            SeekFrom::End(offset) => value.range.end.checked_add_signed(offset),
            SeekFrom::Current(offset) => self.position.checked_add_signed(offset),
        };
        let Some(target) = target.filter(|target| *target >= value.range.start) else {
            return Err(Error::invalid("cannot seek to a negative or overflowing position").into());
        };
        match target.checked_sub(self.position) {
            Some(skipped) if skipped <= self.piece.len() as u64 && self.error.is_none() => {
                self.piece.advance(skipped as usize);
                self.position = target;
            }
            _ => {
                *self = Self { position: target, piece: Bytes::new(), run_start: target, error: None };
                value.pieces = stream::empty().boxed();
            }
        }
        Ok(target - value.range.start)
    }
}

impl ValueStream {
    /// Returns a reader that can seek within the range of this stream. Its positions count from the start of that range.
    /// It continues after the pieces that the stream has returned, and fails if the stream has already ended.
    #[must_use]
    pub fn into_reader(self) -> ValueReader {
        ValueReader { cursor: ReadCursor::new(&self), value: self }
    }
}

impl ValueReader {
    /// Returns a reader of a download that was opened for its whole value. Requests no bytes yet.
    pub(crate) fn of_whole(download: Download) -> Self {
        download.into_idle_stream(0..u64::MAX).into_reader()
    }

    /// Returns length, revision and attributes of this version.
    #[must_use]
    pub fn info(&self) -> KeyInfo {
        self.value.info()
    }

    /// Returns the next bytes without a copy, at most `wanted`; none at the end.
    ///
    /// # Errors
    /// See [`Client::get_stream`](crate::Client::get_stream).
    #[doc(hidden)]
    pub async fn read_bytes(&mut self, wanted: usize) -> Result<Bytes, Error> {
        poll_fn(|cx| self.cursor.poll_fill(&mut self.value, wanted, cx).map_ok(drop)).await?;
        Ok(self.cursor.take(wanted))
    }
}

impl AsyncRead for ValueReader {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Self { value, cursor } = self.get_mut();
        ready!(cursor.poll_fill(value, buffer.remaining(), cx))?;
        buffer.put_slice(&cursor.take(buffer.remaining()));
        Poll::Ready(Ok(()))
    }
}

impl AsyncBufRead for ValueReader {
    fn poll_fill_buf(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<&[u8]>> {
        let Self { value, cursor } = self.get_mut();
        Poll::Ready(Ok(ready!(cursor.poll_fill(value, 1, cx))?))
    }

    fn consume(self: Pin<&mut Self>, bytes: usize) {
        self.get_mut().cursor.take(bytes);
    }
}

/// A seek makes no request.
impl AsyncSeek for ValueReader {
    fn start_seek(self: Pin<&mut Self>, to: SeekFrom) -> io::Result<()> {
        let Self { value, cursor } = self.get_mut();
        cursor.seek(value, to).map(drop)
    }

    fn poll_complete(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<u64>> {
        Poll::Ready(Ok(self.cursor.position - self.value.range.start))
    }
}

impl fmt::Debug for ValueReader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ValueReader")
            .field("value", &self.value)
            .field("position", &self.cursor.position)
            .finish()
    }
}
