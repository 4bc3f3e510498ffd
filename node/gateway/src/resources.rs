//! Clients, rules and memory that the native API and the S3 API share.

use std::sync::Arc;

use kv_api::host::GatewayHost;
use kv_api::transport::ByteBudget;
use kv_client::PieceMemory;

use crate::GatewayOptions;
use crate::body::BodyResources;
use crate::body::group_check::GroupCheck;
use crate::body::upload::BodyWriter;
use crate::clients::Clients;
use crate::get::download_memory;
use crate::web_rules::BrowserRules;

pub(crate) struct GatewayResources {
    pub host: Arc<dyn GatewayHost>,
    pub clients: Clients,
    pub rules: BrowserRules,
    /// Memory for the bodies of requests. With the budget of other clients, a request could wait for its own memory.
    pub bodies: BodyResources,
    pub groups: GroupCheck,
    /// Memory for long answers. Handlers reach it through an `AnswerMemory`.
    pub replies: ByteBudget,
    pub downloads: PieceMemory,
    pub writer: BodyWriter,
}

impl GatewayResources {
    pub(crate) fn new(options: &GatewayOptions, host: Arc<dyn GatewayHost>, clients: Clients) -> Self {
        let bytes = u32::try_from(options.in_flight_bytes_max).unwrap_or(u32::MAX);
        // By default, 16 uploads have a whole part each, and some of them the next one.
        let bodies = ByteBudget::new(bytes.saturating_add(bytes / 2));
        Self {
            groups: GroupCheck::new(host.clone(), bodies.account()),
            writer: BodyWriter::new(options, host.clone()),
            host,
            clients,
            rules: BrowserRules::new(options),
            bodies: BodyResources::new(bodies),
            replies: ByteBudget::new(bytes),
            downloads: download_memory(bytes / 2),
        }
    }
}
