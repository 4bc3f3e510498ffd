//! MinIO's `ListenBucketNotification`: a watch whose changes are sent as lines of JSON.
//!
//! The protocol has no position, and clients silently reconnect after a regular end. So a stream ends only by a broken
//! connection, which tells its client that events may be missing.

use std::future::ready;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::http::HeaderName;
use axum::http::header::CONTENT_TYPE;
use axum::response::Response;
use futures::future::try_join_all;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use kv_client::{ChangeKind, Client, DetailedWatch, Error, Scan};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout, timeout_at};
use tokio_util::sync::CancellationToken;

use super::event::{ObjectEvent, is_sent};
use super::rules::unsupported_event;
use crate::GatewayOptions;
use crate::reply::set;
use crate::s3::buckets::require_bucket;
use crate::s3::call::S3Call;
use crate::s3::error::{S3Code, S3Error};

/// The one parameter that a request may repeat.
pub(crate) const EVENTS: &str = "events";
/// Maximum time between two lines. Only a write shows that a client has left.
const PING_SECONDS_MAX: u64 = 10;
/// Maximum number of events whose objects a listener looks up at a time.
const EVENTS_AT_ONCE: usize = 16;

/// Limits the listeners of a node. No new connection replaces one of theirs, so they must not take all.
pub(crate) struct EventListeners(Arc<Semaphore>);

impl EventListeners {
    pub(crate) fn new(options: &GatewayOptions) -> Self {
        Self(Arc::new(Semaphore::new(options.connections_max.div_ceil(4) as usize)))
    }

    fn admit(&self) -> Result<OwnedSemaphorePermit, S3Error> {
        self.0.clone().try_acquire_owned().map_err(|_| {
            S3Code::SlowDown.because(
                "listeners have a quarter of this node's connections: use another node, or raise limits.connections_max",
            )
        })
    }
}

struct EventListener {
    client: Client,
    changes: DetailedWatch,
    patterns: Vec<String>,
    suffix: String,
    ping: Duration,
    _permit: OwnedSemaphorePermit,
}

/// Sends the event of each change after the head of the answer, until `stop` is cancelled, or until an error. A presigned URL
/// allows that only up to `url_end`, in seconds since 1970.
pub(in crate::s3) async fn listen(
    call: &S3Call,
    stop: CancellationToken,
    url_end: Option<u64>,
) -> Result<Response, S3Error> {
    let request = &call.request;
    let text = |name| request.parameter(name).unwrap_or_default();
    // `mc watch` always asks for reads, too.
    let patterns: Vec<_> = text(EVENTS).split(',').filter(|name| is_sent(name)).map(String::from).collect();
    if patterns.is_empty() {
        return Err(unsupported_event(text(EVENTS)));
    }
    // MinIO matches the pattern PREFIX*SUFFIX.
    let (prefix, suffix) = (text("prefix").trim_end_matches('*'), text("suffix").trim_start_matches('*'));
    if prefix.contains('*') || suffix.contains('*') {
        return Err(S3Error::unsupported(
            "a wildcard within a prefix or a suffix",
            "use a plain prefix and suffix",
        ));
    }
    let ping_seconds = request.number("ping")?.unwrap_or(PING_SECONDS_MAX).clamp(1, PING_SECONDS_MAX);
    require_bucket(call, &request.bucket).await?;
    let mut listener = EventListener {
        _permit: call.api.listeners.admit()?,
        client: call.client.clone(),
        changes: DetailedWatch::new(&call.client, Scan::prefix(request.key_of(prefix)), None),
        patterns,
        suffix: suffix.into(),
        ping: Duration::from_secs(ping_seconds),
    };
    listener.changes.store_position().await?;
    let lines = stream::unfold(listener, |mut listener| async move {
        Some((Ok(listener.next_lines().await.ok()?), listener))
    });
    let broken = stream::once(ready(Err(io::Error::other("the events of a listener have ended"))));
    let time_left =
        url_end.map_or(Duration::MAX, |end| Duration::from_secs(end.saturating_sub(call.api.now())));
    let lines = lines.take_until(timeout(time_left, stop.cancelled_owned()));
    let mut response = Response::new(Body::from_stream(lines.chain(broken)));
    set(&mut response, CONTENT_TYPE, "application/x-ndjson");
    // Otherwise nginx would collect the events.
    set(&mut response, HeaderName::from_static("x-accel-buffering"), "no");
    Ok(response)
}

impl EventListener {
    /// Returns the next events, or a ping. No lookup is open while the client takes its time to read them.
    async fn next_lines(&mut self) -> Result<String, Error> {
        let ping_at = Instant::now() + self.ping;
        let mut events = Vec::new();
        while events.is_empty() || self.changes.has_next() && events.len() < EVENTS_AT_ONCE {
            let Ok(next) = timeout_at(ping_at, self.changes.try_next()).await else { break };
            let mut change = next?.ok_or_else(|| Error::Failed("the watch has ended".into()))?;
            // `mc mirror --watch --remove` would take the removal of an old version for that of its object.
            // For the same reason, it must copy an older version that has become the current one.
            if change.kind == ChangeKind::VersionRemoved && change.change.put.is_some() {
                change.kind = ChangeKind::Put;
                change.version_id = None;
            }
            let event = ObjectEvent::of(&change).filter(|_| !change.is_old_version);
            events.extend(event.filter(|event| event.is_among(&self.patterns, &self.suffix)));
        }
        if events.is_empty() {
            return Ok("{\"Records\":null}\n".into());
        }
        Ok(try_join_all(events.iter().map(|event| event.line(&self.client))).await?.concat())
    }
}
