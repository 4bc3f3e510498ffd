//! HTTP on the client port of a node: the native API of `docs/http.md`, and the S3 API of `docs/s3.md`.
//!
//! The gateway is an ordinary client of the cluster, with the token of each request. So any node accepts writes, and nothing
//! here can bypass the check of rights. It depends on neither Raft nor the engine, and sees its node only as a [`GatewayHost`].
//!
//! ```text
//! connection   accepts a request, limits its time and memory, and chooses the API
//! native, s3   parse it, make the calls with a client from `clients`, and write the answer
//! probes       answers the health probes of MinIO
//! body, get    stream a value in and out, for both APIs
//! webhooks     sends the events of buckets to their receivers
//! ```

mod body;
mod clients;
mod connection;
mod get;
mod native;
mod options;
mod probes;
mod reply;
mod request;
mod resources;
mod s3;
mod web_rules;
mod webhooks;

use std::sync::Arc;

use futures::future::BoxFuture;
use kv_api::host::GatewayHost;
use kv_api::transport::{Connection, Dialer};

use self::clients::Clients;
use self::native::DataBrowser;
pub use self::options::GatewayOptions;
use self::probes::HealthProbes;
use self::resources::GatewayResources;
use self::s3::S3Api;
#[cfg(fuzzing)]
pub use self::s3::fuzzing;
pub use self::web_rules::BrowserRules;
pub use self::webhooks::{
    WEBHOOK_REQUESTS_MAX, Webhook, WebhookAnswer, WebhookCounts, WebhookSender, WebhookTransport,
};

/// State that all HTTP connections of a node share.
pub struct Gateway {
    resources: Arc<GatewayResources>,
    s3: Arc<S3Api>,
    data_browser: DataBrowser,
    probes: HealthProbes,
}

impl Gateway {
    /// Returns the gateway of the node `host`, which others know as `address`. `dialer` reaches the other nodes.
    /// `is_ready` says whether a load balancer may send requests to this node, and must not block.
    #[must_use]
    pub fn new(
        options: &GatewayOptions,
        host: Arc<dyn GatewayHost>,
        address: String,
        dialer: Arc<dyn Dialer>,
        is_ready: Box<dyn Fn() -> bool + Send + Sync>,
    ) -> Arc<Self> {
        let probes = HealthProbes::new(host.clone(), is_ready);
        let clients = Clients::new(options, host.clone(), address, dialer);
        let resources = Arc::new(GatewayResources::new(options, host, clients));
        Arc::new(Self {
            s3: Arc::new(S3Api::new(options, resources.clone())),
            resources,
            data_browser: DataBrowser::new(options),
            probes,
        })
    }

    /// Answers the requests of one connection until it ends.
    #[inline(never)]
    pub fn answer(self: Arc<Self>, connection: Connection) -> BoxFuture<'static, ()> {
        Box::pin(connection::answer(self, connection))
    }
}
