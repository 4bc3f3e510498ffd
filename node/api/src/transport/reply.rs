//! Memory for replies. A handler reserves memory before it reads data for the reply. A long value is read
//! while it is sent, so that a slow client occupies memory for only one piece of it.

use std::{fmt, future::Future, io, ops::Range, sync::Arc};

use bytes::Bytes;
use futures::{
    FutureExt,
    future::BoxFuture,
    stream::{self, BoxStream, StreamExt},
};
use parking_lot::{Mutex, MutexGuard};

use super::budget::{Account, ConnectionWatch, Permit};

/// Size of a piece of a long value, in bytes.
const PIECE_BYTES: u64 = 512 << 10;

/// Long value that is read piece by piece while it is sent.
#[derive(Clone)]
pub struct StreamedValue {
    bytes: u64,
    read: Arc<dyn Fn(Range<u64>) -> BoxFuture<'static, io::Result<Bytes>> + Send + Sync>,
}

/// Pieces of a [`StreamedValue`], in order.
pub(super) type Pieces = BoxStream<'static, io::Result<Bytes>>;

impl StreamedValue {
    /// Returns a value of `bytes` bytes, of which `read` returns any part. If `read` fails, the connection
    /// ends, because the bytes already sent cannot be taken back.
    pub fn new<F, Fut>(bytes: u64, read: F) -> Self
    where
        F: Fn(Range<u64>) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = io::Result<Bytes>> + Send + 'static,
    {
        Self { bytes, read: Arc::new(move |part| read(part).boxed()) }
    }

    /// Returns the length of the value.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns the maximum number of bytes of the value that are in memory at once.
    pub(super) fn held_bytes(&self) -> u64 {
        self.bytes.min(PIECE_BYTES)
    }

    /// Returns the pieces of the value. The permit `held` covers one piece and the rest of the reply, and is
    /// kept until the last piece is read. A new permit for each piece could deadlock: a reply would wait for
    /// the memory of replies that are queued behind it.
    pub(super) fn pieces(self, held: Permit) -> Pieces {
        let Self { bytes, read } = self;
        stream::unfold(Some((0, held)), move |state| {
            let read = Arc::clone(&read);
            async move {
                let (from, held) = state.filter(|(from, _)| *from < bytes)?;
                let to = (from + PIECE_BYTES).min(bytes);
                let piece = match read(from..to).await {
                    Ok(piece) if piece.len() as u64 != to - from => {
                        let why = "a piece has another length than its value says";
                        Err(io::Error::new(io::ErrorKind::InvalidData, why))
                    }
                    piece => piece,
                };
                let next = piece.is_ok().then_some((to, held));
                Some((piece, next))
            }
        })
        .boxed()
    }
}

impl fmt::Debug for StreamedValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StreamedValue").field("bytes", &self.bytes).finish_non_exhaustive()
    }
}

tokio::task_local! {
    /// Memory for the reply of the handler that runs on this task.
    static REPLY: ReplyMemory;
}

/// Memory reserved for the reply to one request. It counts for the connection of the request. Clones share
/// it. The default is unlimited.
#[derive(Clone, Debug, Default)]
pub struct ReplyMemory(Option<Arc<Inner>>);

#[derive(Debug)]
struct Inner {
    /// Account of the connection in the memory budget for replies.
    account: Account,
    reserved: Mutex<Reserved>,
}

/// Reservation for one reply.
#[derive(Debug, Default)]
struct Reserved {
    permit: Option<Permit>,
    /// Requested bytes. The permit has fewer if a share of the budget is smaller.
    bytes: u64,
    /// Value that follows the message.
    later: Option<StreamedValue>,
}

impl ReplyMemory {
    pub(super) fn new(account: Account) -> Self {
        Self(Some(Arc::new(Inner { account, reserved: Mutex::default() })))
    }

    /// Returns the reply memory of the request that this task serves. It is unlimited outside of a request.
    #[must_use]
    pub fn current() -> Self {
        REPLY.try_with(Clone::clone).unwrap_or_default()
    }

    /// Returns a watch of the connection that gets the reply.
    #[must_use]
    pub fn connection(&self) -> ConnectionWatch {
        self.0.as_ref().map(|inner| inner.account.watch()).unwrap_or_default()
    }

    /// Runs `work`, in which [`ReplyMemory::current`] returns this memory.
    pub(super) async fn scope<F: Future>(&self, work: F) -> F::Output {
        REPLY.scope(self.clone(), work).await
    }

    /// Reserves `bytes` for the whole reply, without waiting. Call this before reading the data. Returns
    /// false if the memory is not free now.
    #[must_use]
    pub fn try_reserve(&self, bytes: u64) -> bool {
        let Some(inner) = &self.0 else { return true };
        let mut reserved = inner.reserved();
        if bytes <= reserved.bytes {
            return true;
        }
        let is_reserved = match &mut reserved.permit {
            Some(permit) => permit.grow(bytes),
            None => {
                reserved.permit = inner.account.try_take(to_u32(bytes));
                reserved.permit.is_some()
            }
        };
        if is_reserved {
            reserved.bytes = bytes;
        }
        is_reserved
    }

    /// Reserves `bytes` for the whole reply, and waits until they are free. First releases what was reserved
    /// before: requests that wait while they hold memory could deadlock.
    pub async fn reserve(&self, bytes: u64) {
        let Some(inner) = &self.0 else { return };
        self.release();
        let permit = inner.account.take(to_u32(bytes)).await;
        let mut reserved = inner.reserved();
        reserved.permit = Some(permit);
        reserved.bytes = bytes;
    }

    /// Releases what was reserved, so that other replies can use it while this handler waits. Returns its size.
    pub fn release(&self) -> u64 {
        let Some(inner) = &self.0 else { return 0 };
        let mut reserved = inner.reserved();
        reserved.permit = None;
        std::mem::take(&mut reserved.bytes)
    }

    /// Returns true if the reply is sent to a client, so that [`ReplyMemory::send_streamed`] works.
    #[must_use]
    pub fn sends(&self) -> bool {
        self.0.is_some()
    }

    /// Sends `value` after the rest of the reply, and reads it only then. The reply must contain exactly one
    /// value, an empty one, which stands for `value`.
    pub fn send_streamed(&self, value: StreamedValue) {
        if let Some(inner) = &self.0 {
            inner.reserved().later = Some(value);
        }
    }

    /// Withdraws the value of [`ReplyMemory::send_streamed`], because the request gets another reply.
    #[doc(hidden)]
    pub fn withdraw_streamed(&self) {
        drop(self.take_later());
    }

    pub(super) fn take_later(&self) -> Option<StreamedValue> {
        self.0.as_ref()?.reserved().later.take()
    }

    /// Returns the permit that a reply of this length holds until it is sent. Waits for memory if the handler
    /// reserved too little.
    pub(super) async fn finish(&self, bytes: u64) -> Permit {
        let Some(inner) = &self.0 else { return Permit::default() };
        let Reserved { permit, bytes: reserved_bytes, .. } = std::mem::take(&mut *inner.reserved());
        match permit.filter(|_| bytes <= reserved_bytes) {
            Some(mut permit) => {
                permit.shrink(bytes);
                permit
            }
            None => inner.account.take(to_u32(bytes)).await,
        }
    }
}

impl Inner {
    fn reserved(&self) -> MutexGuard<'_, Reserved> {
        self.reserved.lock()
    }
}

fn to_u32(bytes: u64) -> u32 {
    u32::try_from(bytes).unwrap_or(u32::MAX)
}
