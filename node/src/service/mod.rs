//! Handlers of client requests.

mod access;
mod admin;
mod attempts;
mod cold;
mod convert;
mod figures;
mod inventory;
mod kv;
mod load;
mod long_work;
mod maintenance;
mod operations;
mod overview;
mod range_checks;
mod reading;
mod scrub;
mod shared;
mod stopping;
mod turns;
mod upload_limits;
mod uploads;
mod watch;
mod watchers;
mod writing;

use std::sync::Arc;

use kv_api::admin::{Admin as _, AdminRequest};
use kv_api::kv::{Kv as _, KvRequest};
use kv_api::members::BootstrapId;
use kv_api::transport::{Connection, ServeOptions, Service, Welcome, serve};
use kv_vfs::planted_bug;

pub(crate) use access::warn_without_users;
pub use admin::AdminService;
pub use kv::KvService;
pub use scrub::scrub_in_background;
pub use shared::Shared;
pub use upload_limits::UploadLimits;

use self::access::Guard;
use crate::metrics::requests::Call;
use crate::raft::peer::server::PeerService;
use crate::raft::peer::{self, Peer as _};

/// Returns all services of a node.
#[must_use]
pub fn services() -> Vec<Service> {
    vec![Service::KV, Service::ADMIN, peer::CONTROL, peer::ENTRIES, peer::SNAPSHOTS]
}

/// Settings for serving connections.
#[derive(Clone, Debug)]
pub struct Serving {
    /// Settings for connections of clients.
    pub clients: ServeOptions,
    /// Settings for connections of other nodes.
    pub peers: ServeOptions,
}

impl Shared {
    /// Returns the first message of a new connection. A node learns the identity of its cluster while it runs.
    pub(crate) fn welcome(&self) -> Welcome {
        let BootstrapId { cluster_id, number } = self.raft.settled_cluster();
        let founding_number = if planted_bug::is("welcome without the bootstrap") { 0 } else { number };
        let (limits, sessions) = (self.limits.clone(), Some(self.raft.offer_sessions()));
        Welcome { cluster_id, node_id: self.raft.id(), limits, founding_number, sessions }
    }
}

/// Answers the requests of one connection until it ends.
pub async fn answer(connection: Connection, serving: Serving, shared: Arc<Shared>) {
    let requests = shared.requests.of(connection.service).clone();
    let guard = Guard::new(&connection, shared.clone());
    let connection = Connection { io: requests.count_bytes(connection.io), ..connection };
    let clients = ServeOptions { refused: requests.refused.clone(), ..serving.clients };
    let peers = ServeOptions { refused: requests.refused.clone(), ..serving.peers };
    if connection.service == Service::KV {
        let service = KvService(shared);
        serve(connection, clients, move |context, request: KvRequest| {
            let call = Call::begin(&requests, &context, &request);
            let service = service.clone().serve();
            // In a box: the future has some KiB, which each function around the handler would copy.
            let handle = move |request| Box::pin(tarpc::server::Serve::serve(service, context, request));
            call.answer(guard.clone().run(request, handle))
        })
        .await;
    } else if connection.service == Service::ADMIN {
        let service = AdminService(shared);
        serve(connection, clients, move |context, request: AdminRequest| {
            let call = Call::begin(&requests, &context, &request);
            let service = service.clone().serve();
            let handle = move |request| Box::pin(tarpc::server::Serve::serve(service, context, request));
            call.answer(guard.clone().run(request, handle))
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
