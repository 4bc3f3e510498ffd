//! The requests to one webhook, from all buckets.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use kv_client::Error;
use tokio::sync::{Mutex, Semaphore, SemaphorePermit, watch};
use tokio::time::{Instant, sleep_until, timeout};

use super::transport::{Webhook, WebhookAnswer, WebhookTransport};
use super::window::RequestWindow;

/// Maximum time for which `Retry-After` stops the requests.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(10 * 60);

/// Number of unconfirmed changes that the feeds of a webhook share, beyond a few for each.
const PLACES: usize = 512;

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
    /// Only the request with this lock waits for its turn, so that requests begin in order.
    queue: Mutex<()>,
    state: watch::Sender<OutletState>,
    places: Semaphore,
}

struct OutletState {
    window: RequestWindow,
    running: usize,
    /// Time before which no request begins.
    paused_until: Instant,
    counts: WebhookCounts,
}

/// Counts a request as running.
struct RunningRequest<'a>(&'a watch::Sender<OutletState>);

impl Drop for RunningRequest<'_> {
    fn drop(&mut self) {
        self.0.send_modify(|state| state.running -= 1);
    }
}

impl WebhookOutlet {
    pub(super) fn new(webhook: Webhook, transport: Arc<dyn WebhookTransport>) -> Self {
        let window = RequestWindow::new(webhook.time_limit);
        let state = OutletState {
            window,
            running: 0,
            paused_until: Instant::now(),
            counts: WebhookCounts::default(),
        };
        Self {
            webhook,
            transport,
            queue: Mutex::default(),
            state: watch::Sender::new(state),
            places: Semaphore::new(PLACES),
        }
    }

    /// Returns the right to keep one more unconfirmed change in memory.
    pub(super) fn try_place(&self) -> Option<SemaphorePermit<'_>> {
        self.places.try_acquire().ok()
    }

    /// Makes one request, and returns the reason if it fails. `body` runs only in the turn of the request, so the turns also
    /// limit reads and their memory.
    pub(super) async fn send<'a>(
        &self,
        body: &(dyn Fn() -> BoxFuture<'a, Result<Bytes, Error>> + Sync),
    ) -> Result<(), String> {
        let _running = self.wait_for_turn().await;
        let body = body().await.map_err(|error| format!("cannot read the object: {error}"))?;
        let began = Instant::now();
        let answer = timeout(self.webhook.time_limit, self.transport.post(&self.webhook, body)).await.ok();
        self.state.send_modify(|state| state.note(answer.as_ref(), began.elapsed()));
        match answer {
            Some(Ok(answer)) if answer.is_accepted() => Ok(()),
            Some(Ok(WebhookAnswer { status, retry_after })) => {
                let pause = retry_after
                    .map(|pause| format!(", and gets a pause of {} s", RETRY_AFTER_MAX.min(pause).as_secs()));
                Err(format!("the receiver answers with status {status}{}", pause.unwrap_or_default()))
            }
            Some(Err(why)) => Err(format!("no answer: {why}")),
            None => Err(format!(
                "no answer within {} (s3.webhook_timeout_ms)",
                humantime::format_duration(self.webhook.time_limit)
            )),
        }
    }

    pub(super) fn counts(&self) -> WebhookCounts {
        self.state.borrow().counts
    }

    async fn wait_for_turn(&self) -> RunningRequest<'_> {
        let _first = self.queue.lock().await;
        let mut changes = self.state.subscribe();
        while let Ok(until) = changes
            .wait_for(|state| state.running < state.window.width())
            .await
            .map(|state| state.paused_until)
            && until > Instant::now()
        {
            sleep_until(until).await;
        }
        self.state.send_modify(|state| state.running += 1);
        RunningRequest(&self.state)
    }
}

impl OutletState {
    /// `answer` is `None` after a timeout.
    fn note(&mut self, answer: Option<&Result<WebhookAnswer, String>>, time: Duration) {
        match answer {
            Some(Ok(answer)) if answer.is_accepted() => {
                self.counts.accepted += 1;
                return self.window.note_accepted(time);
            }
            Some(Ok(WebhookAnswer { retry_after: Some(pause), .. })) => {
                self.paused_until = self.paused_until.max(Instant::now() + RETRY_AFTER_MAX.min(*pause));
            }
            Some(_) => {}
            None => self.window.note_timeout(),
        }
        self.counts.failed += 1;
    }
}
