//! Handlers of client requests.

mod access;
mod admin;
mod backup_records;
mod backups;
mod buckets;
mod call;
mod change_pages;
mod cold;
mod damaged_keys;
mod disks;
mod downloads;
mod errors;
mod feeds;
mod hidden_keys;
mod host;
mod housekeeping;
mod inventory;
mod kv;
mod leases;
mod listing;
mod lost_keys;
mod maintenance;
mod overview;
mod past;
mod read_ahead;
mod reading;
mod reclaim;
mod records;
mod reports;
mod scans;
mod scrub;
mod shared;
mod uploads;
mod versions;
mod watch;
mod writing;

use std::sync::Arc;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use kv_api::admin::{Admin as _, AdminRequest};
use kv_api::erased::spawn;
use kv_api::kv::{Kv as _, KvRequest, KvResponse};
use kv_api::transport::{Connection, ServeOptions, Service, serve};
use kv_vfs::Clock;
use kv_vlog::OnFatal;
use tarpc::ServerError;
use tarpc::context::Context;
use tokio::task::JoinHandle;

pub use access::{log_access, may_see_names, requires_tokens};
pub use admin::AdminService;
pub use buckets::BucketOptions;
pub use host::gateway_host;
pub use kv::KvService;
pub use scrub::scrub_in_background;
pub use shared::Shared;
pub use uploads::UploadLimits;

use self::access::Guard;
use crate::metrics::Metrics;
use crate::metrics::requests::{Call, ServiceRequests};
use crate::raft::peer::server::PeerService;
use crate::raft::peer::{self, Peer as _};
use crate::ranges::{GROUPS, GroupPeer as _};
use crate::tasks::spawn_vital;

/// Returns all services of a node.
#[must_use]
pub fn services() -> Vec<Service> {
    vec![Service::KV, Service::ADMIN, peer::CONTROL, peer::ENTRIES, peer::SNAPSHOTS, GROUPS]
}

/// Starts the background jobs of the service. They run until they are aborted.
pub fn spawn_jobs(
    shared: &Arc<Shared>,
    clock: Arc<dyn Clock>,
    scrub_days: u32,
    on_fatal: &OnFatal,
) -> Vec<JoinHandle<()>> {
    vec![
        spawn(shared.clone().housekeeping()),
        spawn(scrub_in_background(shared.clone(), clock, scrub_days)),
        spawn(shared.clone().wake_watchers()),
        spawn(backup_records::keep_fresh(shared.clone())),
        spawn(uploads::maintain_uploads(shared.clone())),
        spawn_vital("the settings of buckets", on_fatal, buckets::Buckets::run(shared.clone())),
        spawn_vital("the feeds of webhooks", on_fatal, feeds::webhooks::publish(shared.clone())),
        spawn_vital("the moves of ranges", on_fatal, shared.ranges.clone().run()),
    ]
}

/// Adds the metrics that do not depend on the process and its sockets.
pub fn add_node_metrics(shared: &Arc<Shared>, metrics: &mut Metrics<'_>) {
    metrics.raft(&shared.raft);
    metrics.health(&shared.raft, shared.ranges.problems());
    shared.ranges.metrics(metrics);
    metrics.requests(&shared.requests);
    access::access_metrics(shared, metrics);
    let help = "Lines that the audit log has left out since start, because their sender had too many.";
    metrics.counter("kvnode_audit_lines_left_out_total", help, shared.access.audit_log().lines_left_out());
    metrics.scrubs(&shared.scrub_counts());
    shared.watch_metrics(metrics);
    downloads::download_metrics(shared, metrics);
    shared.buckets.metrics(metrics);
    feeds::metrics(shared, metrics);
    access::expiry_metrics(shared, metrics);
    shared.cold_metrics(metrics);
    disks::add_metrics(shared, metrics);
    shared.overviews.backups().metrics(metrics);
    metrics.disk(&shared.disk);
    metrics.log(&shared.store);
    if let Some(stats) = shared.stats() {
        metrics.store(&stats);
    }
    let parts = shared.disk_parts();
    let parts: Vec<_> = parts.iter().map(|(part, bytes)| (&**part, *bytes)).collect();
    metrics.by_label(
        "kvnode_disk_part_bytes",
        "Disk usage of the data directory, by use.",
        "gauge",
        "part",
        &parts,
    );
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
#[inline(never)]
pub fn answer(connection: Connection, serving: Serving, shared: Arc<Shared>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let requests = shared.requests.of(connection.service).clone();
        let guard = Guard::new(&connection, shared.clone());
        let connection = Connection { io: requests.count_bytes(connection.io), ..connection };
        let clients = ServeOptions { refused: requests.refused.clone(), ..serving.clients };
        let peers = ServeOptions { refused: requests.refused.clone(), ..serving.peers };
        if connection.service == Service::KV {
            serve(connection, clients, move |context, request| {
                answer_kv(&guard, &requests, context, request)
            })
            .await;
        } else if connection.service == Service::ADMIN {
            serve(connection, clients, move |context, request: AdminRequest| {
                let call = Call::begin(&requests, &context, &request);
                let handle = move |call, request| {
                    tarpc::server::Serve::serve(AdminService(call).serve(), context, request).boxed()
                };
                call.answer(guard.clone().run_admin(request, handle))
            })
            .await;
        } else if connection.service == GROUPS {
            let responder = shared.ranges.responder();
            serve(connection, ServeOptions { in_order: false, ..peers }, move |context, request| {
                let call = Call::begin(&requests, &context, &request);
                call.answer(tarpc::server::Serve::serve(responder.clone().serve(), context, request).boxed())
            })
            .await;
        } else {
            let service = PeerService::new(shared.raft.clone(), connection.nodes.clone());
            serve(connection, peers, move |context, request| {
                let call = Call::begin(&requests, &context, &request);
                call.answer(tarpc::server::Serve::serve(service.clone().serve(), context, request).boxed())
            })
            .await;
        }
    })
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
        move |call, request| tarpc::server::Serve::serve(KvService(call).serve(), context, request).boxed();
    Call::begin_kv(requests, &context, &request).answer(guard.clone().run(request, handle))
}
