//! End of a connection, so that each call gets an answer.
//!
//! A node that stops ends its connections to clients in these steps:
//!
//! 1. It announces the end (`Notice::EndsSoon`). The client makes its next calls on another connection.
//! 2. It answers the requests that still arrive, until none has arrived for [`QUIET_TIME`]. A client may
//!    ignore the announcement, and continue to send requests: so this takes at most [`LAST_REQUESTS_MAX`].
//! 3. When all requests that it has read are answered, it sends the last message (`Notice::RestHadNoEffect`).
//!    The client can repeat the requests that are still on their way, or of which only a part has arrived.
//! 4. It waits until the client has closed the connection, for at most [`CLOSE_TIME_MAX`].

use std::{sync::Arc, time::Duration};

use tokio::{
    io::{AsyncRead, AsyncWrite},
    time::{Instant, sleep_until, timeout},
};
use tokio_util::sync::CancellationToken;

use super::{io::send_and_close, slots::ConnectionSlot};

/// Time without a request after which a stopping node closes a connection.
pub const QUIET_TIME: Duration = Duration::from_millis(100);
/// Maximum time for which a stopping node reads further requests.
pub const LAST_REQUESTS_MAX: Duration = Duration::from_secs(1);
/// Maximum time for which a node waits until the client has closed a connection.
pub const CLOSE_TIME_MAX: Duration = Duration::from_millis(500);

/// Decides when a node reads no further request from a connection.
pub(super) struct LastRequest {
    /// Cancelled when the connection must end.
    stop: CancellationToken,
    /// Slot of a connection whose other side learns that the connection ends. `None`: no request is read after
    /// `stop`.
    slot: Option<Arc<ConnectionSlot>>,
    /// Time after which no further request is read; `None`: the stop was not noticed yet.
    end: Option<Instant>,
}

impl LastRequest {
    /// Reads requests until `stop` is cancelled.
    pub(super) fn at_once(stop: CancellationToken) -> Self {
        Self { stop, slot: None, end: None }
    }

    /// Reads requests until none arrives any more after `stop`.
    pub(super) fn after_quiet_time(stop: CancellationToken, slot: Arc<ConnectionSlot>) -> Self {
        Self { stop, slot: Some(slot), end: None }
    }

    /// Returns when the node must stop waiting for the next request.
    pub(super) async fn quiet(&mut self) {
        let end = self.stopped().await;
        sleep_until(end.min(Instant::now() + QUIET_TIME)).await;
    }

    /// Returns when the node must stop reading a request that has begun to arrive.
    pub(super) async fn over(&mut self) {
        let end = self.stopped().await;
        sleep_until(end).await;
    }

    /// Returns true if the node must read no further request, although one may have arrived.
    pub(super) fn is_over(&mut self) -> bool {
        self.stop.is_cancelled() && self.end() <= Instant::now()
    }

    /// Waits for the stop. Returns the time after which no further request is read.
    async fn stopped(&mut self) -> Instant {
        self.stop.cancelled().await;
        self.end()
    }

    /// Returns the time after which no further request is read. Call this only after the stop.
    fn end(&mut self) -> Instant {
        *self.end.get_or_insert_with(|| {
            // A connection that was replaced was idle, and its slot is already in use.
            let waits = self.slot.as_ref().is_some_and(|slot| !slot.was_replaced());
            Instant::now() + if waits { LAST_REQUESTS_MAX } else { Duration::ZERO }
        })
    }
}

/// Ends a connection on which all requests that were read are answered. `last`: the last message of this side.
pub(super) async fn end<S>(mut io: S, last: &[u8], slot: &ConnectionSlot)
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    // A connection that was replaced must free its file descriptor at once.
    let close_time = if slot.was_replaced() { Duration::ZERO } else { CLOSE_TIME_MAX };
    let _ = timeout(close_time, send_and_close(&mut io, last)).await;
}
