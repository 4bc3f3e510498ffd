//! The receiver of webhooks. Requests reach it without a connection, after a random time.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, pending};
use kvnode::server::{Webhook, WebhookAnswer, WebhookTransport};
use parking_lot::Mutex;
use serde_json::Value;
use tokio::time::{Instant, sleep, sleep_until};

use crate::net::NetDialer;
use crate::rng::Rng;
use crate::trace::note;

/// Reaction of a receiver to each request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ReceiverMood {
    /// Accepts the event.
    #[default]
    Works,
    /// Accepts the event, and answers when its only worker has spent so many seconds on it. A lost request stays in its queue.
    Busy(u64),
    /// Answers with status 429, and asks for a pause of so many seconds.
    Throttles(u64),
    /// Answers with status 503.
    Fails,
    /// Accepts the event, but its answer is lost.
    Forgetful,
    /// Never answers.
    Silent,
    /// Refuses the connection.
    Away,
}

/// The program behind all webhooks of a cluster. Clones share it.
#[derive(Clone)]
pub struct SimulatedReceiver {
    rng: Rng,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    mood: ReceiverMood,
    accepted: Vec<Value>,
    failures: u64,
    /// End of the work that a busy receiver has got.
    busy_until: Option<Instant>,
}

impl SimulatedReceiver {
    /// Address for the setting `s3.webhooks`.
    pub const URL: &str = "http://127.0.0.1:80/events";

    pub(crate) fn new(seed: u64) -> Self {
        Self { rng: Rng::new(seed, "receiver"), state: Arc::default() }
    }

    /// Sets the reaction to later requests.
    pub fn set_mood(&self, mood: ReceiverMood) {
        note!("the receiver is {mood:?}");
        self.state.lock().mood = mood;
    }

    /// Returns the accepted events, in the order of their arrival.
    #[must_use]
    pub fn accepted(&self) -> Vec<Value> {
        self.state.lock().accepted.clone()
    }

    /// Returns the number of requests that got no status 200.
    #[must_use]
    pub fn failures(&self) -> u64 {
        self.state.lock().failures
    }

    /// Returns the transport for the process that has this dialler.
    pub(crate) fn transport(&self, dialer: NetDialer) -> Arc<dyn WebhookTransport> {
        Arc::new(Transport { receiver: self.clone(), dialer })
    }

    fn receive(&self, json: &[u8]) -> ReceiverMood {
        let event: Value = serde_json::from_slice(json).expect("JSON");
        let mut state = self.state.lock();
        note!("the receiver is {:?} and gets {:?}", state.mood, event.pointer("/Records/0/s3/object"));
        let works = matches!(state.mood, ReceiverMood::Works | ReceiverMood::Busy(_));
        if works || state.mood == ReceiverMood::Forgetful {
            state.accepted.push(event);
        }
        state.failures += u64::from(!works);
        state.mood
    }

    /// Returns the time at which the worker will have done this work, too.
    fn queue(&self, work: Duration) -> Instant {
        let busy_until = &mut self.state.lock().busy_until;
        *busy_until.insert(busy_until.unwrap_or_else(Instant::now).max(Instant::now()) + work)
    }
}

struct Transport {
    receiver: SimulatedReceiver,
    dialer: NetDialer,
}

impl WebhookTransport for Transport {
    fn post<'a>(&'a self, _: &'a Webhook, json: Bytes) -> BoxFuture<'a, Result<WebhookAnswer, String>> {
        Box::pin(async move {
            // Requests overtake each other, so only the sender can keep the order.
            sleep(self.receiver.rng.millis(0..20)).await;
            if !self.dialer.is_up() {
                return pending().await;
            }
            let mood = self.receiver.receive(&json);
            sleep(self.receiver.rng.millis(0..20)).await;
            let answer = |status| WebhookAnswer { status, retry_after: None };
            match mood {
                ReceiverMood::Works => Ok(answer(200)),
                ReceiverMood::Busy(seconds) => {
                    sleep_until(self.receiver.queue(Duration::from_secs(seconds))).await;
                    Ok(answer(200))
                }
                ReceiverMood::Throttles(seconds) => {
                    Ok(WebhookAnswer { status: 429, retry_after: Some(Duration::from_secs(seconds)) })
                }
                ReceiverMood::Fails => Ok(answer(503)),
                ReceiverMood::Forgetful => Err("connection reset".into()),
                ReceiverMood::Silent => pending().await,
                ReceiverMood::Away => Err("connection refused".into()),
            }
        })
    }
}
