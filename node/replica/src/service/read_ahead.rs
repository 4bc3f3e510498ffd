//! Reads ahead of a download that needs the disk.
//!
//! A gateway asks for short pieces, so that slow clients hold little memory. A disk needs long reads, and the next one
//! while the last is sent. So after a piece that was not in memory, the download is read in *windows* of 1 MiB, and its
//! pieces are slices of these. No window reaches past the range that the download was opened for.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::{BoxFuture, Shared};
use kv_api::blocking::run_blocking;
use kv_api::limits::VALUE_CHUNK_BYTES;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

const WINDOW_BYTES: u64 = 1 << 20;
/// Maximum number of windows of one download with bytes that are not requested yet.
const WINDOWS_MAX: usize = 3;
/// Maximum number of windows of a node. Without a window, each piece has a read of its own.
const NODE_WINDOWS_MAX: usize = 64;

/// Reads a range of a value, and waits for the disk. `None` if that fails.
type ReadRange = Arc<dyn Fn(Range<u64>) -> Option<Bytes> + Send + Sync>;

/// Bytes that are being read. `None` if the read has failed: the caller then reads them in a way that handles damage and
/// cold files.
type PendingBytes = BoxFuture<'static, Option<Bytes>>;

/// Memory for the windows of all downloads of a node.
#[derive(Clone, Debug)]
pub(super) struct ReadAheadMemory(Arc<Semaphore>);

impl Default for ReadAheadMemory {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(NODE_WINDOWS_MAX)))
    }
}

impl ReadAheadMemory {
    pub(super) fn used_bytes(&self) -> u64 {
        (NODE_WINDOWS_MAX - self.0.available_permits()) as u64 * WINDOW_BYTES
    }

    /// Reserves a window. Those that no piece needs yet leave a quarter of the memory to the others.
    fn try_reserve(&self, is_needed_now: bool) -> Option<OwnedSemaphorePermit> {
        let may = is_needed_now || self.0.available_permits() > NODE_WINDOWS_MAX / 4;
        may.then(|| self.0.clone().try_acquire_owned().ok())?
    }
}

/// Windows of one download.
pub(super) struct ReadAhead {
    read: ReadRange,
    /// End of the range that the client has opened.
    end: u64,
    memory: ReadAheadMemory,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// In ascending order.
    windows: VecDeque<Window>,
    /// End of the bytes that a piece or a window has asked for.
    requested_end: u64,
    /// True if no further window is read.
    has_ended: bool,
}

impl State {
    fn end(&mut self) {
        self.windows.clear();
        self.has_ended = true;
    }
}

struct Window {
    range: Range<u64>,
    /// Number of bytes that no piece has asked for.
    unclaimed_bytes: u64,
    bytes: Shared<PendingBytes>,
}

/// Bytes of a window. Its memory counts until the last piece is sent.
struct WindowBytes {
    bytes: Bytes,
    _permit: OwnedSemaphorePermit,
}

impl AsRef<[u8]> for WindowBytes {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl ReadAhead {
    pub(super) fn new(read: ReadRange, end: u64, memory: &ReadAheadMemory) -> Self {
        Self { read, end, memory: memory.clone(), state: Mutex::default() }
    }

    /// Returns a piece that a window has, and starts the next window. Call this for each piece.
    pub(super) fn take(&self, piece: &Range<u64>) -> Option<BoxFuture<'_, Option<Bytes>>> {
        self.take_from(&mut self.state.lock(), piece)
    }

    /// Starts to read ahead at a piece that is not in memory, and returns the piece. `None` if that would not pay.
    pub(super) fn start_at(&self, piece: &Range<u64>) -> Option<BoxFuture<'_, Option<Bytes>>> {
        let state = &mut *self.state.lock();
        let chunk_bytes = VALUE_CHUNK_BYTES as u64;
        // A client with long pieces needs no help. A piece that ends within a chunk is the last one of its range.
        let is_short = piece.end - piece.start <= chunk_bytes;
        let has_next = piece.end.is_multiple_of(chunk_bytes) && piece.end < self.end;
        if !is_short || !has_next || state.requested_end != piece.end || state.has_ended {
            return None;
        }
        let permit = self.memory.try_reserve(true)?;
        state.requested_end = piece.start;
        self.start_window(state, permit);
        self.take_from(state, piece)
    }

    /// Frees the windows of a client that has stalled. It gets no others, because it might leave them unused, too.
    pub(super) fn give_back(&self) {
        let mut state = self.state.lock();
        if !state.windows.is_empty() {
            state.end();
        }
    }

    fn take_from(&self, state: &mut State, piece: &Range<u64>) -> Option<BoxFuture<'_, Option<Bytes>>> {
        state.requested_end = state.requested_end.max(piece.end);
        let has_piece =
            |window: &&mut Window| window.range.start <= piece.start && piece.end <= window.range.end;
        let Some(window) = state.windows.iter_mut().find(has_piece) else {
            // The client has left these windows behind.
            state.windows.retain(|window| window.range.start >= piece.end);
            return None;
        };
        window.unclaimed_bytes = window.unclaimed_bytes.saturating_sub(piece.end - piece.start);
        let part = (piece.start - window.range.start) as usize..(piece.end - window.range.start) as usize;
        let bytes = window.bytes.clone();
        state.windows.retain(|window| window.unclaimed_bytes > 0);
        while state.windows.len() < WINDOWS_MAX
            && state.requested_end < self.end
            && let Some(permit) = self.memory.try_reserve(false)
        {
            self.start_window(state, permit);
        }
        Some(Box::pin(async move {
            let piece = bytes.await.and_then(|bytes| Some(bytes.slice_ref(bytes.get(part)?)));
            if piece.is_none() {
                self.state.lock().end();
            }
            piece
        }))
    }

    fn start_window(&self, state: &mut State, _permit: OwnedSemaphorePermit) {
        let start = state.requested_end;
        let range = start..(start + 1).next_multiple_of(WINDOW_BYTES).min(self.end);
        state.requested_end = range.end;
        let (read, wanted) = (self.read.clone(), range.clone());
        let reading =
            run_blocking(move || Some(Bytes::from_owner(WindowBytes { bytes: read(wanted)?, _permit })));
        let bytes = async move { reading.await.ok()? }.boxed().shared();
        // The first poll passes the read to its thread.
        bytes.clone().now_or_never();
        state.windows.push_back(Window { unclaimed_bytes: range.end - range.start, range, bytes });
    }
}

impl std::fmt::Debug for ReadAhead {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ReadAhead").field("end", &self.end).finish_non_exhaustive()
    }
}

#[cfg(test)]
#[path = "read_ahead_tests.rs"]
mod tests;
