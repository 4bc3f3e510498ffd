//! Delivery of bucket notifications to webhooks, by the leader of the first group.
//!
//! ```text
//! WebhookSender   keeps one task for each feed that its node must serve
//! delivery        that task: reads the feed, orders and repeats its events, and confirms them
//! outlet          limits and counts the requests to one webhook
//! window          decides how many of them run at a time
//! transport       makes a request
//! ```
//! The sender has no queue. An event that waits is a change after the position of its feed.

mod delivery;
mod outlet;
mod transport;
mod window;

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::BoxFuture;
use kv_api::feeds::WebhookFeed;
use tokio::task::JoinSet;

use self::delivery::FeedDelivery;
pub use self::outlet::WebhookCounts;
use self::outlet::WebhookOutlet;
pub use self::transport::{WEBHOOK_REQUESTS_MAX, Webhook, WebhookAnswer, WebhookTransport};
use crate::Gateway;
use crate::resources::GatewayResources;

/// Sends the events of all buckets to their webhooks.
pub struct WebhookSender {
    resources: Arc<GatewayResources>,
    outlets: BTreeMap<String, Arc<WebhookOutlet>>,
}

impl WebhookSender {
    /// Returns a sender that reads with the clients of `gateway`.
    #[must_use]
    pub fn new(gateway: &Gateway, webhooks: &[Webhook], transport: &Arc<dyn WebhookTransport>) -> Arc<Self> {
        let outlet = |webhook: &Webhook| Arc::new(WebhookOutlet::new(webhook.clone(), transport.clone()));
        let outlets = webhooks.iter().map(|webhook| (webhook.name.clone(), outlet(webhook))).collect();
        Arc::new(Self { resources: gateway.resources.clone(), outlets })
    }

    /// Sends events whenever its node leads. Dropping the future ends all requests.
    #[inline(never)]
    pub fn run(self: Arc<Self>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let mut served = self.resources.host.webhook_feeds();
            let mut running: BTreeMap<String, (WebhookFeed, JoinSet<()>)> = BTreeMap::new();
            loop {
                // The tasks that remain in `before` end with it.
                let mut before = std::mem::take(&mut running);
                for feed in served.borrow_and_update().iter() {
                    let kept = before.remove(&feed.name).filter(|(known, _)| known == feed);
                    running
                        .insert(feed.name.clone(), kept.unwrap_or_else(|| (feed.clone(), self.start(feed))));
                }
                drop(before);
                if served.changed().await.is_err() {
                    return;
                }
            }
        })
    }

    /// Returns the name of each webhook, with its requests since the start.
    #[must_use]
    pub fn counts(&self) -> Vec<(&str, WebhookCounts)> {
        self.outlets.iter().map(|(name, outlet)| (name.as_str(), outlet.counts())).collect()
    }

    fn start(&self, feed: &WebhookFeed) -> JoinSet<()> {
        let outlet = self.outlets.get(&feed.rules.webhook).cloned();
        let mut task = JoinSet::new();
        task.spawn(FeedDelivery::new(self.resources.clone(), feed.clone(), outlet).run());
        task
    }
}

impl std::fmt::Debug for WebhookSender {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("WebhookSender").field(&self.counts()).finish()
    }
}
