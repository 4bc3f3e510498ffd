//! Clients, rules and memory that the native API and the S3 API share.

use kv_api::transport::ByteBudget;
use kv_client::PieceMemory;

use super::body::BodyMemory;
use super::browser::BrowserRules;
use super::get::download_memory;
use super::group_check::GroupCheck;
use super::inside::{Clients, Inside};
use super::upload::BodyWriter;
use crate::config::Settings;

pub(super) struct GatewayResources {
    pub clients: Clients,
    pub rules: BrowserRules,
    /// Memory for the bodies of requests. With the budget of other clients, a request could wait for its own memory.
    pub bodies: BodyMemory,
    pub groups: GroupCheck,
    /// Memory for long answers. Handlers reach it through an `AnswerMemory`.
    pub replies: ByteBudget,
    pub downloads: PieceMemory,
    pub writer: BodyWriter,
}

impl GatewayResources {
    pub(super) fn new(settings: &Settings, inside: Inside) -> Self {
        let bytes = u32::try_from(settings.limits.in_flight_bytes_max).unwrap_or(u32::MAX);
        let bodies = ByteBudget::new(bytes / 2);
        Self {
            groups: GroupCheck::new(inside.shared.clone(), bodies.account()),
            writer: BodyWriter::new(settings, inside.shared.clone()),
            clients: Clients::new(settings, inside),
            rules: BrowserRules::new(settings),
            bodies: BodyMemory::new(bodies),
            replies: ByteBudget::new(bytes),
            downloads: download_memory(bytes / 2),
        }
    }
}
