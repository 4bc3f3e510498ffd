//! Sends the events of one feed.
//!
//! Invariants
//! 1. An event is sent only after the receiver has accepted all earlier ones of its lane. A key has one lane.
//! 2. A change is confirmed only after all earlier ones, and after its event was accepted.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use crc_fast::{CrcAlgorithm, checksum};
use futures::StreamExt as _;
use futures::stream::FuturesOrdered;
use kv_api::feeds::{NotificationRule, WebhookFeed};
use kv_api::watch::FeedChange;
use kv_client::{Client, Error, Feed, FeedMark, FeedReporter};
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};

use super::outlet::WebhookOutlet;
use crate::resources::GatewayResources;
use crate::s3::notifications::ObjectEvent;

const LOG: &str = "kvnode::webhooks";

/// Maximum number of a feed's requests in progress.
const LANES: u64 = 8;
/// Maximum number of changes that were read, but not confirmed.
const OPEN_MAX: usize = 64;
/// Number of them for which a feed needs no place from the budget of its webhook.
const OPEN_OWN: usize = 4;
/// Maximum number of changes that were fetched, but not read. All feeds may have so many while their receivers are down.
const PAGE_CHANGES_MAX: u32 = 50;
/// Pause after the first failure. It doubles with each further one.
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(60);

pub(super) struct FeedDelivery {
    resources: Arc<GatewayResources>,
    feed: WebhookFeed,
    /// `None`: the settings of this node lack the webhook.
    outlet: Option<Arc<WebhookOutlet>>,
}

impl FeedDelivery {
    pub(super) fn new(
        resources: Arc<GatewayResources>,
        feed: WebhookFeed,
        outlet: Option<Arc<WebhookOutlet>>,
    ) -> Self {
        Self { resources, feed, outlet }
    }

    /// Never returns. After an error of the feed, it begins again at the stored position.
    pub(super) async fn run(self) {
        let mut pause = PAUSE_MIN;
        loop {
            let began = Instant::now();
            let Err(why) = self.follow().await;
            if began.elapsed() > PAUSE_MAX {
                pause = PAUSE_MIN;
            }
            // Each election ends a feed once.
            if pause > PAUSE_MIN {
                tracing::warn!(target: LOG, "cannot read the feed {}, and tries again: {why}", self.feed.name);
            }
            back_off(&mut pause).await;
        }
    }

    async fn follow(&self) -> Result<Infallible, String> {
        let client = self.resources.clients.with_token(self.feed.token.as_deref());
        let client = &client.map_err(|error| error.message().to_owned())?;
        let mut changes = Feed::of_webhook(client, &self.feed.name, PAGE_CHANGES_MAX);
        let progress = &DeliveryProgress::new(&self.feed.name, changes.progress());
        // For each lane, a channel that closes when its last event is accepted.
        let mut lanes = BTreeMap::new();
        let mut open = FuturesOrdered::new();
        let mut changes_read = 0;
        let mut places = Vec::new();
        loop {
            // The open changes and the next one need so many.
            let wanted = OPEN_MAX.min(open.len() + 1).saturating_sub(OPEN_OWN);
            places.truncate(wanted);
            places.extend(
                self.outlet.iter().filter(|_| places.len() < wanted).find_map(|outlet| outlet.try_place()),
            );
            let next = tokio::select! {
                biased;
                Some(mark) = open.next() => {
                    progress.confirm_first(mark);
                    continue;
                }
                next = changes.next(), if open.len() < OPEN_OWN + places.len() => next,
            };
            if matches!(next, Some(Err(Error::Compacted { .. }))) {
                // No later attempt could read the open changes again.
                while let Some(mark) = open.next().await {
                    progress.confirm_first(mark);
                }
                let _ = progress.reporter.store().await;
            }
            let change = next.ok_or("it has ended")?.map_err(|error| error.to_string())?;
            let mark = changes.mark();
            let number = changes_read;
            changes_read += 1;
            let (accepted, follower) = oneshot::channel::<()>();
            let event = self.event_of(&change);
            let earlier = event.as_ref().and_then(|_| lanes.insert(lane_of(&change), follower));
            open.push_back(async move {
                if let Some(earlier) = earlier {
                    let _ = earlier.await;
                }
                let mut pause = PAUSE_MIN;
                while let Some((event, rule)) = &event
                    && let Err(why) = Box::pin(self.send(client, event, rule)).await
                {
                    progress.note_failure(number, Some(why));
                    back_off(&mut pause).await;
                }
                progress.note_failure(number, None);
                drop(accepted);
                mark
            });
            // A backlog of changes without events would otherwise keep the thread.
            tokio::task::coop::consume_budget().await;
        }
    }

    /// Returns the event of a change, with the first rule that asks for it.
    fn event_of(&self, change: &FeedChange) -> Option<(ObjectEvent, &NotificationRule)> {
        let event = ObjectEvent::of(change)?;
        let rule = self.feed.rules.rules.iter().find(|rule| event.matches(rule))?;
        Some((event, rule))
    }

    async fn send(
        &self,
        client: &Client,
        event: &ObjectEvent,
        rule: &NotificationRule,
    ) -> Result<(), String> {
        let Some(outlet) = &self.outlet else {
            return Err(format!(
                "node {} has no webhook {}: add it to s3.webhooks, and restart the node",
                self.resources.host.node_id(),
                self.feed.rules.webhook
            ));
        };
        outlet.send(&|| Box::pin(event.webhook_body(client, rule))).await
    }
}

fn lane_of(change: &FeedChange) -> u64 {
    checksum(CrcAlgorithm::Crc32IsoHdlc, &change.change.key) % LANES
}

async fn back_off(pause: &mut Duration) {
    sleep(*pause).await;
    *pause = PAUSE_MAX.min(*pause * 2);
}

/// Reports only the failure of the first open change, because `kvadmin feed skip` passes over that one.
struct DeliveryProgress<'a> {
    name: &'a str,
    reporter: FeedReporter,
    /// The number of the first open change, and the failures of open changes by their numbers.
    open: Mutex<(u64, BTreeMap<u64, String>)>,
}

impl<'a> DeliveryProgress<'a> {
    fn new(name: &'a str, reporter: FeedReporter) -> Self {
        Self { name, reporter, open: Mutex::default() }
    }

    fn note_failure(&self, number: u64, why: Option<String>) {
        let (first, failures) = &mut *self.open.lock();
        if let Some(why) = &why {
            if failures.is_empty() {
                tracing::warn!(target: LOG, "events of the feed {} wait: {why}", self.name);
            }
            failures.insert(number, why.clone());
        } else {
            failures.remove(&number);
        }
        if number == *first {
            self.reporter.set_failure(why);
        }
    }

    fn confirm_first(&self, mark: FeedMark) {
        let (first, failures) = &mut *self.open.lock();
        *first += 1;
        self.reporter.done_through(mark);
        self.reporter.set_failure(failures.get(first).cloned());
    }
}
