//! The requests to one webhook, from all buckets.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use kv_client::Error;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::transport::{WEBHOOK_REQUESTS_MAX, Webhook, WebhookTransport};

/// Maximum time of a request.
const ANSWER_MAX: Duration = Duration::from_secs(10);

/// Numbers of the requests to a webhook.
#[derive(Clone, Copy, Debug, Default)]
pub struct WebhookCounts {
    /// Requests with a status of 2xx.
    pub accepted: u64,
    /// Requests with another status, or without an answer.
    pub failed: u64,
}

pub(super) struct WebhookOutlet {
    webhook: Webhook,
    transport: Arc<dyn WebhookTransport>,
    turns: Semaphore,
    counts: Mutex<WebhookCounts>,
}

impl WebhookOutlet {
    pub(super) fn new(webhook: Webhook, transport: Arc<dyn WebhookTransport>) -> Self {
        Self { webhook, transport, turns: Semaphore::new(WEBHOOK_REQUESTS_MAX), counts: Mutex::default() }
    }

    /// Makes one request, and returns the reason if it fails. `body` runs only in the turn of the request, so the turns also
    /// limit reads and their memory.
    pub(super) async fn send(&self, body: BoxFuture<'_, Result<Bytes, Error>>) -> Result<(), String> {
        let _turn = self.turns.acquire().await;
        let body = body.await.map_err(|error| format!("cannot read the object: {error}"))?;
        let sent = match timeout(ANSWER_MAX, self.transport.post(&self.webhook, body)).await {
            Ok(Ok(200..300)) => Ok(()),
            Ok(Ok(status)) => Err(format!("the receiver answers with status {status}")),
            Ok(Err(why)) => Err(format!("no answer: {why}")),
            Err(_) => Err(format!("no answer within {} s", ANSWER_MAX.as_secs())),
        };
        let mut counts = self.counts.lock();
        counts.accepted += u64::from(sent.is_ok());
        counts.failed += u64::from(sent.is_err());
        sent
    }

    pub(super) fn counts(&self) -> WebhookCounts {
        *self.counts.lock()
    }
}
