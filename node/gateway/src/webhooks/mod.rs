//! Delivery of bucket notifications to webhooks.

mod transport;

pub use self::transport::{WEBHOOK_REQUESTS_MAX, Webhook, WebhookTransport};
