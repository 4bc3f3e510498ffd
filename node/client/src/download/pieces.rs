//! Reads a range piece by piece, in order. All readers of long values use this loop.

use std::{collections::VecDeque, ops::Range, sync::Arc, task::Poll, time::Duration};

use bytes::Bytes;
use futures::{
    StreamExt as _,
    future::BoxFuture,
    stream::{self, BoxStream},
};
use kv_api::downloads::PIECE_BYTES_MAX;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    task::JoinHandle,
    time::Instant,
};

use crate::Error;

/// Maximum number of pieces that one reader has requested, and not returned yet.
const AHEAD_MAX: usize = 8;
/// Time within which a fast reader asks for the next piece.
const FAST_WITHIN: Duration = Duration::from_millis(20);
/// Maximum number of pieces that a fast reader gets with one call.
const PIECES_PER_CALL_MAX: u32 = 4;

/// Pieces in order. The stream ends after the first error.
pub(crate) type PieceStream = BoxStream<'static, Result<Bytes, Error>>;

/// Running read of one piece.
type PieceRead = BoxFuture<'static, Result<Bytes, Error>>;

/// Starts the read of the piece with these offsets.
type StartRead = Box<dyn Fn(Range<u64>) -> PieceRead + Send>;

/// Source of pieces.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PieceSource {
    /// Each request takes a round trip.
    Distant,
    /// The node in this process. It reads ahead on its own, so the pieces after one that had to wait are usually ready.
    OwnNode,
}

/// Length of pieces, and the memory for them.
#[doc(hidden)]
#[derive(Clone, Debug)]
pub struct PieceMemory {
    piece_bytes: u32,
    /// Permits for pieces, which several readers share.
    shared: Option<Arc<Semaphore>>,
}

impl Default for PieceMemory {
    fn default() -> Self {
        Self { piece_bytes: PIECE_BYTES_MAX, shared: None }
    }
}

impl PieceMemory {
    /// Returns memory for readers that drop each piece before they need the next one. Each reader may always hold one
    /// piece, so none waits for another. Further pieces of all readers together have at most `shared_bytes`.
    #[must_use]
    pub fn limited(piece_bytes: u32, shared_bytes: u32) -> Self {
        let piece_bytes = piece_bytes.clamp(1, PIECE_BYTES_MAX);
        Self { piece_bytes, shared: Some(Arc::new(Semaphore::new((shared_bytes / piece_bytes) as usize))) }
    }

    /// Returns the length of a piece.
    #[must_use]
    pub fn piece_bytes(&self) -> u32 {
        self.piece_bytes
    }

    /// Returns the pieces of a range. They end at multiples of their length, so that no chunk on disk is read twice.
    pub(crate) fn read(
        &self,
        range: Range<u64>,
        source: PieceSource,
        read: impl Fn(Range<u64>) -> PieceRead + Send + 'static,
    ) -> PieceStream {
        self.read_with(range, source, Box::new(read))
    }

    fn read_with(&self, range: Range<u64>, source: PieceSource, read: StartRead) -> PieceStream {
        let own = self.shared.as_ref().map(|_| Arc::new(Semaphore::new(1)));
        let reader = PieceReader {
            read,
            source,
            has_waited: false,
            ready_at: None,
            rest: range,
            memory: self.clone(),
            own,
            ahead: VecDeque::new(),
        };
        let next = async |mut reader: PieceReader| Ok(reader.next().await?.map(|piece| (piece, reader)));
        stream::try_unfold(reader, next).boxed()
    }
}

struct PieceReader {
    read: StartRead,
    source: PieceSource,
    /// True if the last piece was not ready at once.
    has_waited: bool,
    /// Time of the last piece, if that was ready at once.
    ready_at: Option<Instant>,
    /// Bytes that are not requested yet.
    rest: Range<u64>,
    memory: PieceMemory,
    /// Permit for the one piece that needs no shared memory.
    own: Option<Arc<Semaphore>>,
    /// Each has a task, so that its call is not late while the stream is not polled.
    ahead: VecDeque<JoinHandle<Result<Bytes, Error>>>,
}

impl Drop for PieceReader {
    fn drop(&mut self) {
        self.ahead.iter().for_each(JoinHandle::abort);
    }
}

impl PieceReader {
    async fn next(&mut self) -> Result<Option<Bytes>, Error> {
        if self.ahead.is_empty() && !self.rest.is_empty() {
            let permit = match self.own.clone() {
                Some(own) => own.acquire_owned().await.ok(),
                None => None,
            };
            // The own node may have the piece in memory. It is then sent while the processor still has it in its cache.
            let further = self.permits_for_further_pieces();
            let mut piece = self.request(permit, further);
            if let Poll::Ready(piece) = futures::poll!(&mut piece) {
                (self.has_waited, self.ready_at) = (false, Some(Instant::now()));
                return piece.map(Some);
            }
            self.ahead.push_back(tokio::spawn(piece));
        }
        let is_slow = std::mem::replace(&mut self.has_waited, true) || self.source == PieceSource::Distant;
        // If all pieces have arrived, the caller is the slower side, and more of them would only take memory.
        if is_slow && self.ahead.back().is_some_and(|last| !last.is_finished()) {
            self.request_ahead();
        }
        let Some(first) = self.ahead.front_mut() else { return Ok(None) };
        let piece = first.await;
        self.ahead.pop_front();
        let ended = |error| Error::failed(format!("the task of a read has ended without a result: {error}"));
        piece.map_err(ended)?.map(Some)
    }

    fn request_ahead(&mut self) {
        while self.ahead.len() < AHEAD_MAX && !self.rest.is_empty() {
            let Ok(permit) = self.memory.shared.clone().map(Semaphore::try_acquire_owned).transpose() else {
                return;
            };
            let task = tokio::spawn(self.request(permit, None));
            self.ahead.push_back(task);
        }
    }

    /// Returns shared memory for further pieces that come with the next one, if a fast reader gets its pieces from
    /// memory. That saves calls.
    fn permits_for_further_pieces(&mut self) -> Option<OwnedSemaphorePermit> {
        self.ready_at.take().filter(|at| at.elapsed() <= FAST_WITHIN)?;
        let fits = |count: &u32| {
            let length = count * self.memory.piece_bytes;
            length <= PIECE_BYTES_MAX && self.rest.start.is_multiple_of(length.into())
        };
        let shared = self.memory.shared.as_ref()?;
        let acquire = |count: u32| shared.clone().try_acquire_many_owned(count - 1).ok();
        [PIECES_PER_CALL_MAX, PIECES_PER_CALL_MAX / 2].into_iter().filter(fits).find_map(acquire)
    }

    /// Returns the read of the next piece. Its bytes keep the permits until they are dropped.
    fn request(
        &mut self,
        permit: Option<OwnedSemaphorePermit>,
        further: Option<OwnedSemaphorePermit>,
    ) -> PieceRead {
        let count = 1 + further.as_ref().map_or(0, OwnedSemaphorePermit::num_permits) as u64;
        let start = self.rest.start;
        let length = count * u64::from(self.memory.piece_bytes);
        self.rest.start = (start - start % length).saturating_add(length).min(self.rest.end);
        let reading = (self.read)(start..self.rest.start);
        match permit {
            Some(permit) => {
                let _permits = (permit, further);
                Box::pin(async { Ok(Bytes::from_owner(PermittedPiece { bytes: reading.await?, _permits })) })
            }
            None => reading,
        }
    }
}

struct PermittedPiece {
    bytes: Bytes,
    _permits: (OwnedSemaphorePermit, Option<OwnedSemaphorePermit>),
}

impl AsRef<[u8]> for PermittedPiece {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use futures::{FutureExt as _, TryStreamExt as _};
    use tokio::time::{sleep, timeout};

    use super::*;

    const ROUND_TRIP: Duration = Duration::from_millis(100);

    /// Returns pieces that name their range, and the number of requests so far.
    fn distant(memory: &PieceMemory, range: Range<u64>) -> (PieceStream, Arc<AtomicUsize>) {
        let requests = Arc::new(AtomicUsize::new(0));
        let count = Arc::clone(&requests);
        let read = move |piece: Range<u64>| {
            count.fetch_add(1, Ordering::Relaxed);
            sleep(ROUND_TRIP).map(move |()| Ok(format!("{piece:?}").into())).boxed()
        };
        (memory.read(range, PieceSource::Distant, read), requests)
    }

    /// Catches: pieces that cross the border of a chunk; one round trip for each piece.
    #[tokio::test(start_paused = true)]
    async fn pieces_end_at_borders_and_are_requested_together() {
        let (memory, began) = (PieceMemory { piece_bytes: 10, shared: None }, Instant::now());
        let pieces: Vec<_> = distant(&memory, 7..35).0.try_collect().await.unwrap();
        assert_eq!(pieces, ["7..10", "10..20", "20..30", "30..35"]);
        assert_eq!(began.elapsed(), ROUND_TRIP);
    }

    /// Catches: one wait after the other if the own node does not read ahead, as for a cold value.
    #[tokio::test(start_paused = true)]
    async fn own_node_gets_several_requests_after_the_second_wait() {
        let (memory, began) = (PieceMemory { piece_bytes: 10, shared: None }, Instant::now());
        let read = |_| sleep(ROUND_TRIP).map(|()| Ok(Bytes::new())).boxed();
        assert_eq!(memory.read(0..90, PieceSource::OwnNode, read).count().await, 9);
        assert_eq!(began.elapsed(), 2 * ROUND_TRIP);
    }

    /// Catches: short pieces for a fast reader; shared memory for a slow one; a long piece without a permit.
    #[tokio::test(start_paused = true)]
    async fn only_a_fast_reader_gets_several_pieces_per_call() {
        let single = ["0..10", "10..20", "20..30", "30..40", "40..50", "50..60", "60..70"].as_slice();
        for (pause, shared_bytes, expected) in [
            (Duration::ZERO, 30, ["0..10", "10..20", "20..40", "40..70"].as_slice()),
            (Duration::ZERO, 20, &["0..10", "10..20", "20..40", "40..60", "60..70"]),
            (ROUND_TRIP, 30, single),
            (Duration::ZERO, 0, single),
        ] {
            let read = |piece: Range<u64>| async move { Ok(format!("{piece:?}").into()) }.boxed();
            let mut pieces = PieceMemory::limited(10, shared_bytes).read(0..70, PieceSource::OwnNode, read);
            let mut found = Vec::new();
            while let Some(piece) = pieces.try_next().await.unwrap() {
                found.push(String::from_utf8(piece.to_vec()).unwrap());
                tokio::time::advance(pause).await;
            }
            assert_eq!(found, expected);
        }
    }

    /// Catches: a stalled reader that blocks the others, or that takes more than the shared memory.
    #[tokio::test(start_paused = true)]
    async fn reader_without_shared_memory_holds_one_piece() {
        let memory = PieceMemory::limited(10, 30);
        let (mut stalled, requests) = distant(&memory, 0..1_000);
        let _kept = stalled.next().await;
        assert_eq!(requests.load(Ordering::Relaxed), 4);
        let (mut other, requests) = distant(&memory, 0..1_000);
        let first = other.next().await;
        assert!(timeout(10 * ROUND_TRIP, other.next()).await.is_err());
        assert_eq!(requests.load(Ordering::Relaxed), 1);
        drop(first);
        assert_eq!(other.try_fold(1, async |count, _| Ok(count + 1)).await, Ok(100));
    }
}
