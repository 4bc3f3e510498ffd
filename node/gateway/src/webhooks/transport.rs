//! The receivers that the settings name, and the seam through which requests reach them.

use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;

/// Maximum number of requests in progress to one webhook, from all buckets.
pub const WEBHOOK_REQUESTS_MAX: usize = 16;

/// A receiver of events. `Debug` prints only its name: a URL may contain a secret, too.
#[derive(Clone)]
pub struct Webhook {
    /// Name by which the rules of a bucket choose it.
    pub name: String,
    /// Its entry in the setting `s3.webhooks`.
    pub url: String,
    /// Its entry in the setting `s3.webhook_tokens`.
    pub token: Option<String>,
    /// Maximum time of a request.
    pub time_limit: Duration,
}

impl fmt::Debug for Webhook {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.name.fmt(f)
    }
}

/// Head of a receiver's answer.
#[derive(Clone, Copy, Debug)]
pub struct WebhookAnswer {
    /// Status of HTTP.
    pub status: u16,
    /// Time that the header `Retry-After` asks for.
    pub retry_after: Option<Duration>,
}

impl WebhookAnswer {
    pub(super) fn is_accepted(self) -> bool {
        (200..300).contains(&self.status)
    }
}

/// Sends requests to webhooks. A simulation replaces it.
pub trait WebhookTransport: Send + Sync {
    /// Posts this JSON once. The caller sets the time limit.
    ///
    /// # Errors
    /// The reason why there is no answer. Users see it, so it has no part of the URL or the token.
    fn post<'a>(&'a self, webhook: &'a Webhook, json: Bytes) -> BoxFuture<'a, Result<WebhookAnswer, String>>;
}
