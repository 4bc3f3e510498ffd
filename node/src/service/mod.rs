//! Handlers of client requests.

mod access;
mod admin;
mod backups;
mod buckets;
mod call;
mod cold;
mod downloads;
mod errors;
mod hidden_keys;
mod housekeeping;
mod inventory;
mod kv;
mod leases;
mod listing;
mod lost_keys;
mod maintenance;
mod overview;
mod past;
mod reading;
mod reports;
mod scans;
mod scrub;
mod shared;
mod uploads;
mod versions;
mod watch;
mod writing;

use std::sync::Arc;

use kv_api::admin::{Admin as _, AdminRequest};
use kv_api::kv::{Kv as _, KvRequest, KvResponse};
use kv_api::transport::{Connection, ServeOptions, Service, serve};
use kv_api::users::Token;
use tarpc::ServerError;
use tarpc::context::Context;
use tokio_util::sync::CancellationToken;

pub(crate) use access::{AccessRules, S3User, s3_user, warn_about_tokens};
pub use admin::AdminService;
pub(crate) use buckets::{BucketOptions, BucketTable, Buckets};
pub(crate) use downloads::download_metrics;
pub use kv::KvService;
pub use scrub::scrub_in_background;
pub use shared::Shared;
pub use uploads::UploadLimits;
pub(crate) use uploads::{UploadSpace, maintain_uploads};
pub(crate) use writing::check_write;

use self::access::Guard;
use crate::metrics::requests::{Call, ServiceRequests};
use crate::raft::peer::server::PeerService;
use crate::raft::peer::{self, Peer as _};
use crate::ranges::{GROUPS, GroupPeer as _};

/// Returns all services of a node.
#[must_use]
pub fn services() -> Vec<Service> {
    vec![Service::KV, Service::ADMIN, peer::CONTROL, peer::ENTRIES, peer::SNAPSHOTS, GROUPS]
}

/// Returns those of them that this node's rules of access allow.
pub(crate) fn offered_services(shared: &Shared) -> Vec<Service> {
    let accepts_peers = shared.access.rules().check_accepts_peers().is_ok();
    services().into_iter().filter(|service| accepts_peers || *service < Service::PEER_FIRST).collect()
}

/// Settings for serving connections.
#[derive(Clone, Debug)]
pub struct Serving {
    /// Settings for connections of clients.
    pub clients: ServeOptions,
    /// Settings for connections of other nodes.
    pub peers: ServeOptions,
}

/// Answers the requests of one connection until it ends.
pub async fn answer(connection: Connection, serving: Serving, shared: Arc<Shared>) {
    let requests = shared.requests.of(connection.service).clone();
    let guard = Guard::new(&connection, shared.clone());
    let connection = Connection { io: requests.count_bytes(connection.io), ..connection };
    let clients = ServeOptions { refused: requests.refused.clone(), ..serving.clients };
    let peers = ServeOptions { refused: requests.refused.clone(), ..serving.peers };
    if connection.service == Service::KV {
        serve(connection, clients, move |context, request| answer_kv(&guard, &requests, context, request))
            .await;
    } else if connection.service == Service::ADMIN {
        serve(connection, clients, move |context, request: AdminRequest| {
            let call = Call::begin(&requests, &context, &request);
            let handle = move |call, request| {
                Box::pin(tarpc::server::Serve::serve(AdminService(call).serve(), context, request))
            };
            call.answer(guard.clone().run(request, handle))
        })
        .await;
    } else if connection.service == GROUPS {
        let responder = shared.ranges.responder();
        serve(connection, ServeOptions { in_order: false, ..peers }, move |context, request| {
            let call = Call::begin(&requests, &context, &request);
            call.answer(Box::pin(tarpc::server::Serve::serve(responder.clone().serve(), context, request)))
        })
        .await;
    } else {
        let service = PeerService::new(shared.raft.clone(), connection.nodes.clone());
        serve(connection, peers, move |context, request| {
            let call = Call::begin(&requests, &context, &request);
            call.answer(Box::pin(tarpc::server::Serve::serve(service.clone().serve(), context, request)))
        })
        .await;
    }
}

fn answer_kv(
    guard: &Arc<Guard>,
    requests: &Arc<ServiceRequests>,
    context: Context,
    request: KvRequest,
) -> impl Future<Output = Result<KvResponse, ServerError>> + use<> {
    if let KvRequest::Map { .. } = request {
        guard.note_map();
    }
    // In a box: the future has some KiB, which each function around the handler would copy.
    let handle =
        move |call, request| Box::pin(tarpc::server::Serve::serve(KvService(call).serve(), context, request));
    Call::begin(requests, &context, &request).answer(guard.clone().run(request, handle))
}

/// Answers a client within this node, with the same checks as on a connection. That client limits its own memory.
#[derive(Clone)]
pub(crate) struct InsideService {
    guard: Arc<Guard>,
    requests: Arc<ServiceRequests>,
}

impl InsideService {
    /// `stop` ends all requests.
    pub(crate) fn new(shared: Arc<Shared>, token: Option<&Token>, stop: CancellationToken) -> Self {
        let requests = shared.requests.of(Service::KV).clone();
        Self { guard: Arc::new(Guard::inside(shared, token, stop)), requests }
    }

    pub(crate) async fn answer(
        self,
        context: Context,
        request: KvRequest,
    ) -> Result<KvResponse, ServerError> {
        self.requests.count_request(&request);
        let answered = answer_kv(&self.guard, &self.requests, context, request).await;
        answered.inspect(|response| self.requests.count_response(response))
    }
}
