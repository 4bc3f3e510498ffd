//! The settings of a node that concern its gateway.

use crate::Webhook;

/// Options of a [`Gateway`](crate::Gateway). `docs/config.md` describes the settings.
#[derive(Clone, Debug)]
#[cfg_attr(test, derive(Default))]
pub struct GatewayOptions {
    /// True if the client port uses TLS.
    pub has_tls: bool,
    /// Names of this node: the setting `web.hosts`, and the host of `listen`.
    pub hosts: Vec<String>,
    /// The setting `web.origins`.
    pub origins: Vec<String>,
    /// The setting `web.browser`.
    pub has_data_browser: bool,
    /// The setting `s3.enabled`.
    pub has_s3: bool,
    /// The setting `s3.domains`.
    pub s3_domains: Vec<String>,
    /// The setting `s3.disks_are_encrypted`.
    pub disks_are_encrypted: bool,
    /// The setting `s3.public_buckets`.
    pub allows_public_buckets: bool,
    /// The settings `s3.webhooks` and `s3.webhook_tokens`.
    pub webhooks: Vec<Webhook>,
    /// Length of a day in lifecycle rules.
    pub lifecycle_day_seconds: u64,
    /// The setting `engine.compression`.
    pub compresses_values: bool,
    /// The setting `limits.value_bytes_max`.
    pub value_bytes_max: u32,
    /// The setting `limits.in_flight_bytes_max`.
    pub in_flight_bytes_max: u64,
    /// The setting `limits.connections_max`.
    pub connections_max: u32,
}
