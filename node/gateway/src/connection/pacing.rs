//! Memory and time that replies may take. A slow client keeps its connection until others wait for its memory.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use kv_api::transport::budget::{Account, Pace};
use kv_api::transport::slots::Activity;
use kv_api::transport::{BoxIo, ConnectionSlot, Permit};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// Returns the same bytes, which keep the permit until they are dropped.
pub(super) fn holding(bytes: impl Into<Bytes>, mut permit: Permit) -> Bytes {
    struct Held {
        bytes: Bytes,
        _permit: Permit,
    }
    impl AsRef<[u8]> for Held {
        fn as_ref(&self) -> &[u8] {
            &self.bytes
        }
    }
    let bytes = bytes.into();
    permit.shrink(bytes.len() as u64);
    Bytes::from_owner(Held { bytes, _permit: permit })
}

/// Connection whose writes fail if the other side reads too slowly.
pub(super) struct PacedIo {
    io: BoxIo,
    pace: Pace,
    slot: Arc<ConnectionSlot>,
    /// Set while the other side has to read. So no new connection replaces this one during the last bytes of an answer.
    waiting: Option<Activity>,
}

impl PacedIo {
    pub(super) fn new(io: BoxIo, account: Account, slot: Arc<ConnectionSlot>) -> Self {
        Self { io, pace: Pace::patient(account).of_writes(), slot, waiting: None }
    }

    fn or_too_slow<T>(
        &mut self,
        context: &mut Context<'_>,
        poll: Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        if poll.is_ready() {
            return poll;
        }
        self.waiting.get_or_insert_with(|| self.slot.begin_activity());
        self.pace.poll_too_slow(context).map(Err)
    }
}

impl AsyncRead for PacedIo {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_read(context, buffer)
    }
}

impl AsyncWrite for PacedIo {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let poll = Pin::new(&mut self.io).poll_write_vectored(context, slices);
        let written = ready!(self.or_too_slow(context, poll))?;
        self.pace.note_bytes(written);
        Poll::Ready(Ok(written))
    }

    /// Otherwise hyper would copy each piece, which then has no permit.
    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let poll = Pin::new(&mut self.io).poll_flush(context);
        ready!(self.or_too_slow(context, poll))?;
        self.pace.pause();
        self.waiting = None;
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let poll = Pin::new(&mut self.io).poll_shutdown(context);
        self.or_too_slow(context, poll)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures::FutureExt as _;
    use kv_api::transport::{ByteBudget, ConnectionSlots};
    use tokio::io::AsyncWriteExt as _;
    use tokio_util::sync::CancellationToken;

    use super::*;

    /// Catches: a download that counts as idle during its last bytes, and is cut for a new connection.
    #[tokio::test]
    async fn connection_keeps_its_slot_while_a_write_waits() {
        let (slots, stop) = (ConnectionSlots::new(1, Duration::ZERO), CancellationToken::new());
        let (ours, _theirs) = tokio::io::duplex(1);
        let slot = Arc::new(slots.enter(&stop).unwrap());
        let mut io = PacedIo::new(Box::new(ours), ByteBudget::new(100).account(), slot);
        assert!(io.write_all(b"two").now_or_never().is_none());
        assert!(slots.enter(&stop).is_none());
        io.flush().await.unwrap();
        assert!(slots.enter(&stop).is_some());
    }
}
