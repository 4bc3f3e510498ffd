//! Receives the body of a request, within limits of memory and time.

use std::io;
use std::time::Duration;

use axum::body::{Body, BodyDataStream};
use axum::http::HeaderMap;
use axum::http::header::EXPECT;
use bytes::Bytes;
use futures::TryStreamExt as _;
use hyper::body::{Body as _, Incoming};
use kv_api::transport::budget::{Account, Pace};

use super::pacing::holding;

/// Maximum time for which the body of a refused request is read.
const SKIP_TIME_MAX: Duration = Duration::from_secs(5);

/// Body of a request.
pub(super) struct RequestBody {
    /// Length of the whole body, if the request tells it.
    pub length: Option<u64>,
    /// True while the client waits for permission to send. The first read gives it.
    pub is_held_back: bool,
    frames: BodyDataStream,
    /// Bytes that were received, and not returned yet.
    rest: Bytes,
    returned_bytes: u64,
    is_broken: bool,
    account: Account,
}

impl RequestBody {
    pub(super) fn new(headers: &HeaderMap, body: Incoming, account: Account) -> Self {
        let (length, is_held_back) = (body.size_hint().exact(), headers.contains_key(EXPECT));
        let frames = Body::new(body).into_data_stream();
        Self {
            length,
            is_held_back,
            frames,
            rest: Bytes::new(),
            returned_bytes: 0,
            is_broken: false,
            account,
        }
    }

    /// Returns the next `bytes`, or fewer at the end. Waits until there is memory for them.
    pub(super) async fn read(&mut self, bytes: u32) -> io::Result<Bytes> {
        let left = self.length.map_or(u64::MAX, |length| length - self.returned_bytes);
        let bytes = left.min(bytes.into()) as usize;
        let permit = self.account.take(bytes as u32).await;
        let (mut piece, mut pace) = (Vec::with_capacity(bytes), Pace::patient(self.account.clone()));
        (self.is_held_back, self.is_broken) = (false, true);
        while piece.len() < bytes {
            if self.rest.is_empty() {
                let next =
                    pace.fail_if_slow(async { self.frames.try_next().await.map_err(io::Error::other) });
                let Some(frame) = next.await? else { break };
                pace.note_bytes(frame.len());
                self.rest = frame;
            }
            piece.extend_from_slice(&self.rest.split_to(self.rest.len().min(bytes - piece.len())));
        }
        self.is_broken = false;
        self.returned_bytes += piece.len() as u64;
        Ok(holding(piece, permit))
    }

    /// Reads what the client still sends. Many clients read no answer before they have sent all, and would only see a
    /// closed connection.
    pub(super) async fn skip_rest(mut self) {
        if !self.is_held_back && !self.is_broken && self.length != Some(0) {
            let skipping = async { while let Ok(Some(_)) = self.frames.try_next().await {} };
            // After the time, the connection ends.
            let _ = tokio::time::timeout(SKIP_TIME_MAX, skipping).await;
        }
    }
}
