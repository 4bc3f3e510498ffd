//! Refuses an HTTP connection for the moment, without ending the watch of a browser for good.

use std::time::Duration;

use tokio::{io::AsyncReadExt as _, time::timeout};

use super::io::{BoxIo, send_and_close};

/// Maximum number of bytes of a request that are searched.
const HEAD_BYTES_MAX: usize = 16 << 10;
/// Maximum wait for these bytes.
const HEAD_TIME_MAX: Duration = Duration::from_millis(200);

/// Sends `answer`, and closes the connection. `EventSource` gives up after each status but 200, and comes back after a
/// closed connection. So a request for events gets no answer.
pub(super) async fn refuse(io: &mut BoxIo, answer: &[u8]) {
    let has = |head: &[u8], part: &[u8]| head.windows(part.len()).any(|at| at.eq_ignore_ascii_case(part));
    let mut head = Vec::new();
    let reading = async {
        let mut rest = (&mut *io).take(HEAD_BYTES_MAX as u64);
        while !has(&head, b"\r\n\r\n") && rest.read_buf(&mut head).await.is_ok_and(|read| read > 0) {}
    };
    // A slow client gets the answer.
    let _ = timeout(HEAD_TIME_MAX, reading).await;
    let is_event_source = has(&head, b"\naccept: text/event-stream");
    drop(head);
    send_and_close(io, if is_event_source { &[] } else { answer }).await;
}
