//! Takes the content of an upload from a program that writes it.
//!
//! A task runs the upload, and receives the content through a channel. If the channel closes without the mark of the end,
//! the upload fails like one whose content has an error, and deletes its parts.

use std::{
    fmt, io,
    pin::Pin,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use futures::{
    FutureExt as _, StreamExt as _,
    channel::mpsc,
    future::{BoxFuture, poll_fn},
    stream,
};
use kv_api::{attributes::Attributes, kv::Revision, transport::buffers::PooledBuffer};
use tokio::{io::AsyncWrite, runtime::Handle, task::JoinHandle};

use super::{
    PutOptions, Upload, ValueUpload,
    content::{BoxedPartReader, IN_FLIGHT_MAX, PART_BYTES},
    part_window::PartWindow,
};
use crate::{Client, Error};

/// Length of the pieces in the channel. The upload sends such a piece without a copy.
const PIECE_BYTES: usize = PART_BYTES as usize;

/// Writer of content that is staged: see [`Client::begin_upload`]. Its errors contain an [`Error`].
///
/// Only [`finish`](Self::finish) completes the upload; `flush` and `shutdown` do nothing. After an error, begin a new upload.
///
/// Dropping the writer, or the future of `finish`, deletes the parts in the background. They stay until they expire if the runtime
/// ends first, which [`abort`](Self::abort) avoids, or if no node answers.
#[must_use = "nothing is stored until `finish` has returned"]
pub struct UploadWriter<T = Upload> {
    /// `None` marks the end of the content.
    pieces: mpsc::Sender<Option<Bytes>>,
    /// Bytes that are not in the channel yet.
    buffer: PooledBuffer,
    task: UploadTask<T>,
}

enum UploadTask<T> {
    /// It starts at its first piece, because the writer may be made outside of a runtime.
    Unstarted(UploadRun<T>),
    Running(JoinHandle<Result<Unclaimed<T>, Error>>),
    Failed(Error),
}

type UploadRun<T> = BoxFuture<'static, Result<Unclaimed<T>, Error>>;

/// Result of an upload on its way to the caller of `finish`, who may have stopped waiting.
struct Unclaimed<T> {
    result: T,
    cleanup: Cleanup,
}

/// Task that starts when this is dropped, unless it was taken out.
struct Cleanup(Option<(Handle, BoxFuture<'static, ()>)>);

impl Drop for Cleanup {
    fn drop(&mut self) {
        if let Some((runtime, task)) = self.0.take() {
            runtime.spawn(task);
        }
    }
}

impl<T> Unclaimed<T> {
    fn claim(mut self) -> T {
        self.cleanup.0 = None;
        self.result
    }
}

impl UploadWriter {
    pub(super) fn staging(client: Client, key: Bytes, options: PutOptions) -> Self {
        Self::new(|content| {
            Box::pin(async move {
                let result =
                    ValueUpload::new(&client, key, options.discard_on_error()).stage(content).await?;
                let unwanted = result.clone();
                let discard = async move { _ = unwanted.discard(&client).await };
                Ok(Unclaimed { result, cleanup: Cleanup(Some((Handle::current(), Box::pin(discard)))) })
            })
        })
    }
}

impl UploadWriter<Revision> {
    /// Returns a writer whose `finish` sets the key. Its upload is [leased](kv_api::uploads), so the parts are deleted even if
    /// this process dies.
    #[doc(hidden)]
    pub fn putting(client: Client, key: Bytes, options: PutOptions, attributes: &Attributes) -> Self {
        let attributes = attributes.encode();
        Self::new(|content| {
            Box::pin(async move {
                // Wide enough never to delay a part, also while it is halved.
                let window = PartWindow::new((2 * IN_FLIGHT_MAX * PIECE_BYTES) as u32);
                let result =
                    ValueUpload::leased(&client, key, options, &window).put(content, attributes).await?;
                Ok(Unclaimed { result, cleanup: Cleanup(None) })
            })
        })
    }
}

impl<T: Send + 'static> UploadWriter<T> {
    fn new(upload: impl FnOnce(BoxedPartReader<'static>) -> UploadRun<T>) -> Self {
        let (pieces, received) = mpsc::channel(0);
        let content = stream::try_unfold(received, async |mut received: mpsc::Receiver<Option<Bytes>>| {
            let piece = received.next().await.ok_or("its writer was dropped")?;
            Ok::<_, &str>(piece.map(|piece| (piece, received)))
        });
        let task = UploadTask::Unstarted(upload(BoxedPartReader::of_stream(content)));
        Self { pieces, buffer: PooledBuffer::default(), task }
    }

    /// Ends the content, and waits until all of it is stored.
    ///
    /// # Errors
    /// [`Error::Content`] if the content does not have the declared length. Otherwise see [`Client::put_stream`].
    pub async fn finish(mut self) -> Result<T, Error> {
        poll_fn(|cx| self.poll_send_buffer(cx)).await?;
        poll_fn(|cx| self.poll_send(cx, |_| None)).await?;
        poll_fn(|cx| self.task.poll_result(cx)).await
    }

    /// Deletes the parts, and waits for that.
    pub async fn abort(self) {
        let Self { pieces, task, .. } = self;
        drop(pieces);
        if let UploadTask::Running(task) = task {
            // Its error says that the content is incomplete.
            _ = task.await;
        }
    }

    /// Writes all of these bytes. Unlike `write_all`, this does not copy whole parts.
    ///
    /// # Errors
    /// See [`finish`](Self::finish).
    #[doc(hidden)]
    pub async fn write_bytes(&mut self, mut bytes: Bytes) -> Result<(), Error> {
        while !bytes.is_empty() {
            if self.buffer.is_empty() && bytes.len() >= PIECE_BYTES {
                poll_fn(|cx| self.poll_send(cx, |_| Some(bytes.split_to(PIECE_BYTES)))).await?;
            } else {
                let copied = poll_fn(|cx| self.poll_copy(cx, &bytes)).await?;
                bytes = bytes.slice(copied..);
            }
        }
        Ok(())
    }

    /// Copies the start of the bytes into the buffer, and returns its length.
    fn poll_copy(&mut self, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<Result<usize, Error>> {
        if let UploadTask::Failed(error) = &self.task {
            return Poll::Ready(Err(error.clone()));
        }
        if self.buffer.len() == PIECE_BYTES {
            ready!(self.poll_send_buffer(cx))?;
        }
        let taken = bytes.get(..PIECE_BYTES - self.buffer.len()).unwrap_or(bytes);
        let needed = self.buffer.len() + taken.len();
        if needed > self.buffer.capacity() {
            // Until the first piece is full, the buffer grows with the content, which is often short.
            let is_long = matches!(self.task, UploadTask::Running(_));
            let grown = needed.max(4 * self.buffer.len()).min(PIECE_BYTES);
            self.buffer.grow(if is_long { PIECE_BYTES } else { grown });
        }
        self.buffer.extend_from_slice(taken);
        Poll::Ready(Ok(taken.len()))
    }

    fn poll_send_buffer(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Error>> {
        self.poll_send(cx, |buffer| Some(std::mem::take(buffer).freeze()))
    }

    /// Waits until the channel has space, and only then takes the piece.
    fn poll_send(
        &mut self,
        cx: &mut Context<'_>,
        take: impl FnOnce(&mut PooledBuffer) -> Option<Bytes>,
    ) -> Poll<Result<(), Error>> {
        self.task.start();
        if ready!(self.pieces.poll_ready(cx)).is_ok()
            && self.pieces.start_send(take(&mut self.buffer)).is_ok()
        {
            return Poll::Ready(Ok(()));
        }
        // The upload reads until the mark of the end, unless it fails.
        Poll::Ready(Err(ready!(self.task.poll_result(cx)).err().unwrap_or_else(task_is_gone)))
    }
}

impl<T: Send + 'static> UploadTask<T> {
    fn start(&mut self) {
        if let Self::Unstarted(upload) = self {
            let upload = std::mem::replace(upload, Box::pin(std::future::pending()));
            *self = Self::Running(tokio::spawn(upload));
        }
    }

    /// Returns the result of the upload. An error is returned again by each later call.
    fn poll_result(&mut self, cx: &mut Context<'_>) -> Poll<Result<T, Error>> {
        let result = match self {
            Self::Unstarted(upload) => ready!(upload.poll_unpin(cx)),
            Self::Running(task) => ready!(task.poll_unpin(cx)).unwrap_or_else(|_| Err(task_is_gone())),
            Self::Failed(error) => Err(error.clone()),
        };
        Poll::Ready(result.map(Unclaimed::claim).inspect_err(|error| *self = Self::Failed(error.clone())))
    }
}

fn task_is_gone() -> Error {
    Error::unknown("the task of the upload has ended without a result")
}

impl<T: Send + 'static> AsyncWrite for UploadWriter<T> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.get_mut().poll_copy(cx, bytes).map_err(io::Error::from)
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

impl<T> fmt::Debug for UploadWriter<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("UploadWriter").finish_non_exhaustive()
    }
}
