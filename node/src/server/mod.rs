//! Starts and stops a node: data directory, engine, Raft and listeners.

mod cold_storage;
mod first_start;
mod node;
mod options;
mod secret;
mod value_disks;
mod webhook_client;

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::future::BoxFuture;
use kv_api::erased::spawn;
use kv_api::transport::io::raise_backlog;
use kv_api::transport::tls::context::CHECK_INTERVAL;
use kv_api::transport::{ConnectionSlots, ListenerSlots, TlsAcceptor, TlsContext, TlsDialer};
use kv_api::users::Token;
use kv_gateway::{BrowserRules, WebhookSender};
pub use kv_gateway::{Webhook, WebhookAnswer, WebhookTransport};
use kv_manifest::names::LOCK;
use kv_replica::check_certificates;
use kv_replica::metrics::Metrics;
use kv_replica::raft::RaftNode;
use kv_replica::service::{Shared, add_node_metrics, log_access, may_see_names, requires_tokens};
use kv_vfs::{Clock, RealVfs, write_or_give_up};
use tokio::net::TcpListener;
use tokio::time::timeout;

pub use cold_storage::check_cold_keys;
pub use node::{NodeEnvironment, RunningNode};
pub use secret::configured_secrets;

use crate::allocator;
use crate::config::{Address, Settings, TlsSettings};
use crate::datadir::{self, DataDirError};
use crate::http::{self, HealthSource};
use crate::process::{ExitError, Shutdown};
use crate::systemd::Systemd;
use crate::tls;
use first_start::FirstStart;
use node::{warn_if_failed, with_reserve};
use secret::OwnSecrets;

/// Maximum time for which a node that has joined delays its announcement, until its token is that of the cluster.
const SECRET_PATIENCE: Duration = Duration::from_secs(2);

/// Runs a node until the shutdown is requested.
pub async fn run(settings: Settings, shutdown: Shutdown) -> Result<(), ExitError> {
    run_in(NodeEnvironment::real(Arc::new(RealVfs)), settings, shutdown).await
}

/// Runs a node like [`run`], in another environment: tests pass failing disks and broken connections.
#[inline(never)]
pub fn run_in(
    world: NodeEnvironment,
    settings: Settings,
    shutdown: Shutdown,
) -> BoxFuture<'static, Result<(), ExitError>> {
    // Without the box, each program that awaits this would compile the whole node again.
    Box::pin(serve(world, settings, shutdown))
}

async fn serve(mut world: NodeEnvironment, settings: Settings, shutdown: Shutdown) -> Result<(), ExitError> {
    let tls = tls::load(&settings)?;
    if let Some(tls) = &tls {
        world.dialer = Arc::new(TlsDialer::new(world.dialer, tls.clone()));
    }
    world.objects = cold_storage::open(world.objects.take(), &settings)?;
    world.secrets = world.secrets.take().or(configured_secrets(&settings)?);
    let clock = world.environment.clock.clone();
    let started_ms = clock.unix_ms();
    let bound = async {
        Ok((
            bind("listen", &settings.listen, &settings).await?,
            bind("http", &settings.http, &settings).await?,
        ))
    };
    let bound: Result<_, ExitError> = match bound.await {
        // A first start that fails leaves nothing. Otherwise, a second node with the same settings must report the
        // directory in use, not the port.
        Err(error) if matches!(world.environment.vfs.exists(&settings.data_dir.join(LOCK)), Ok(false)) => {
            return Err(error);
        }
        bound => bound,
    };
    // On a full disk, the lock file needs the reserve. `RunningNode::start` opens the reserve again.
    let (vfs, _) = with_reserve(&world.environment.vfs, &settings.data_dir, &settings);
    // `kvadmin` looks for its endpoint in the lock file, so that needs the port which the system has chosen.
    let chosen = bound.as_ref().ok().filter(|_| settings.listen.port() == 0);
    let listen = chosen.and_then(|((_, address), _)| address.to_string().parse().ok());
    let dir = datadir::open(&vfs, &settings.data_dir, listen.as_ref().unwrap_or(&settings.listen))?;
    let ((listener, address), (http_listener, http_address)) = bound?;
    let on_fatal = world.on_fatal.clone();
    let systemd = Systemd::from_env();
    tracing::info!("kvnode {} starts as node {}", env!("KV_VERSION"), settings.node_id);
    systemd.status("reading the log").await;
    let acceptor = TlsAcceptor::new(listener, tls.clone());
    let node = RunningNode::start(world, dir, &settings, &address.to_string(), acceptor).await?;
    let data_dir = std::path::absolute(&settings.data_dir).unwrap_or_else(|_| settings.data_dir.clone());
    let ready_line = format!("ready node={} listen={address} http={http_address}", settings.node_id);
    let ready_line = format!("{ready_line} data_dir={}", data_dir.display());
    tracing::info!("node {} works in {}", settings.node_id, data_dir.display());
    let http_slots = http::slots(crate::process::http_connections_max(settings.limits.connections_max));
    let is_page_exempt = is_page_exempt(&settings, http_address);
    let has_page = is_page_exempt || !requires_tokens(&node.shared).await;
    let page = has_page.then(|| page_url(&settings, &node.shared.raft.address(), http_address)).flatten();
    let sampling =
        node.shared.clone().sample_load(clock.clone(), page, settings.web.enabled && settings.web.browser);
    let health = NodeHealth {
        shared: node.shared.clone(),
        first_start: node.first_start.clone(),
        secrets: node.secrets.clone(),
        webhooks: node.webhooks.clone(),
        connections: node.connections.clone(),
        http: http_slots.clone(),
        is_page_exempt,
        rules: BrowserRules::new(&options::gateway_options(&settings)),
        http_address: settings.http.to_string(),
        keys_port: settings.web.enabled.then_some(address.port()),
        tls: tls.clone(),
        started_ms,
        shutdown: shutdown.clone(),
    };
    let http_shutdown = Shutdown::new();
    let serving_http =
        http::serve(http_listener, http_slots, tls.clone(), Arc::new(health), http_shutdown.clone());
    let serving_http = spawn(serving_http);
    // Never ends, because the end of any task below stops the node.
    let announcing = async {
        if settings.join.is_some() {
            systemd.status("waiting until the cluster accepts this node").await;
        }
        // A node that joins a cluster is ready once the cluster has accepted it.
        if node.shared.raft.joined().await.is_ok() {
            // A member of a cluster must not wait for the others, which may be started only after it.
            if settings.initial_cluster.is_none() && node.shared.raft.members().len() <= 1 {
                node.first_start.wait().await;
            }
            if settings.join.is_some() {
                _ = timeout(SECRET_PATIENCE, node.secrets.settled()).await;
            }
            announce(&ready_line);
            let raft = &node.shared.raft;
            // systemd would end a node that reports `READY` only after a transfer of hours. So only the status waits.
            let status =
                || check_serves(raft).map_or_else(|why| format!("not ready: {why}"), |()| "ready".into());
            let reporting = systemd.report_while_running(status, || node.shared.silence());
            tokio::join!(reporting, log_access(&node.shared));
        }
        std::future::pending().await
    };
    let dismissed = tokio::select! {
        () = shutdown.wait() => None,
        why = node.dismissed() => Some(why),
        why = node.first_start.refused() => Some(why),
        () = announcing => None,
        () = sampling => None,
        () = follow_files(tls, &settings.tls, clock, &node.shared.raft) => None,
        why = node.directory_lost() => {
            // Without its directory, the node cannot store anything, so there is no clean stop.
            on_fatal(&why);
            return Err(ExitError::refused(why));
        }
    };
    shutdown.trigger();
    let stopping_since = Instant::now();
    systemd.stopping().await;
    let node = node.finish_requests().await;
    http_shutdown.trigger();
    let closed = node.close().await;
    warn_if_failed(serving_http.await);
    closed?;
    tracing::info!("stopped in {:.1} s", stopping_since.elapsed().as_secs_f64());
    dismissed.map_or(Ok(()), Err)
}

/// Fails while a load balancer must pass the node over, and a rolling restart must wait for it.
fn check_serves(raft: &RaftNode) -> Result<(), String> {
    raft.ready()?;
    raft.check_caught_up()
}

/// Like [`check_serves`], but also fails while a client might miss the key or a bucket of the settings, or read a token that
/// is about to change.
fn check_ready(raft: &RaftNode, first_start: &FirstStart, secrets: &OwnSecrets) -> Result<(), String> {
    check_serves(raft)?;
    if first_start.is_pending() {
        return Err("the node creates the user and the buckets of its settings".into());
    }
    if secrets.is_pending() {
        return Err("the node asks the leader for the cluster secret".into());
    }
    Ok(())
}

/// Returns true if the status page may be served at this address although the node requires tokens. It asks for none.
fn is_page_exempt(settings: &Settings, http: SocketAddr) -> bool {
    settings.public_status_page || http.ip().to_canonical().is_loopback()
}

/// Returns the URL at which those who know this node as `address` reach its status page.
fn page_url(settings: &Settings, address: &str, http: SocketAddr) -> Option<String> {
    let known: Address = address.parse().ok()?;
    if known.is_wildcard() || http.ip().to_canonical().is_loopback() && !known.is_loopback() {
        return None;
    }
    let host = if http.ip().is_unspecified() { known.host() } else { settings.http.host() };
    let host = if host.contains(':') { format!("[{host}]") } else { host.to_owned() };
    Some(format!("{}://{host}:{}/", if settings.tls.is_on() { "https" } else { "http" }, http.port()))
}

/// Reads changed files again while the node runs, and checks that the other nodes accept the new
/// certificates. Also reports certificates that expire soon: that of the node, and that of its CA. Never
/// returns.
async fn follow_files(
    context: Option<TlsContext>,
    files: &TlsSettings,
    clock: Arc<dyn Clock>,
    raft: &RaftNode,
) {
    let (Some(context), TlsSettings { cert: Some(certificate), ca: Some(ca), .. }) = (context, files) else {
        return std::future::pending().await;
    };
    // Number of changes at the last check in which new connections to all other nodes succeeded.
    let mut checked = context.changes();
    loop {
        let now = clock.unix_ms() / 1000;
        let problem = |which, expires| tls::expiry_problem(raft.id(), &which, expires, now);
        let own_expiry = context.certificate_expiry();
        let own_problem = own_expiry.and_then(|at| problem(tls::Expiring::Own(certificate.display()), at));
        let ca_problem = context.ca_expiry().and_then(|at| problem(tls::Expiring::Ca(ca.display()), at));
        let public = files.public_cert.as_ref().zip(context.public_expiry());
        let public_problem = public.and_then(|(file, at)| problem(tls::Expiring::Public(file.display()), at));
        raft.set_problems(
            "certificate",
            [own_problem, ca_problem, public_problem].into_iter().flatten().collect(),
        );
        let changes = context.changes();
        if changes != checked && check_certificates(raft).await {
            checked = changes;
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
        context.refresh().await;
    }
}

/// Accepts a data directory that was moved here by copying it after a clean stop (`--moved`). Otherwise the
/// cluster would treat it as an older copy.
///
/// # Errors
/// The directory cannot be used.
pub fn accept_move(settings: &Settings) -> Result<(), ExitError> {
    let (vfs, _) = with_reserve(&(Arc::new(RealVfs) as _), &settings.data_dir, settings);
    let dir = datadir::open(&vfs, &settings.data_dir, &settings.listen)?;
    datadir::accept_move(&*vfs, dir.path()).map_err(|error| ExitError::refused(DataDirError::from(error)))
}

/// Listens on `address`, the value of the setting `name`. Also returns the actual address: the system chooses
/// the port if it is 0.
///
/// # Errors
/// The address is in use or does not belong to this machine. Or other machines can reach it, and neither TLS
/// nor `insecure_plaintext` is set.
pub async fn bind(
    name: &str,
    address: &Address,
    settings: &Settings,
) -> Result<(TcpListener, SocketAddr), ExitError> {
    let cannot = |e: io::Error| {
        ExitError::refused(format!("cannot listen on {address}: {e}; choose another address with --{name}"))
    };
    let listener = TcpListener::bind((address.host(), address.port())).await.map_err(cannot)?;
    raise_backlog(&listener).map_err(cannot)?;
    let bound = listener.local_addr().map_err(cannot)?;
    let is_allowed = settings.insecure_plaintext || settings.tls.is_on();
    if !is_allowed && !bound.ip().to_canonical().is_loopback() {
        let why = format!("{name}: {address} means {bound}, which can be reached from other machines");
        return Err(ExitError::config(format!(
            "{why}; turn on TLS, bind to 127.0.0.1, or pass --insecure-plaintext"
        )));
    }
    Ok((listener, bound))
}

/// Prints a line to standard output. If its reader has closed it or does not read, this only logs a warning.
pub fn announce(line: &str) {
    if let Err(e) = write_or_give_up(io::stdout(), &format!("{line}\n")) {
        tracing::warn!("cannot write to standard output: {e}");
    }
}

/// Node as the HTTP server sees it.
#[derive(Debug)]
struct NodeHealth {
    shared: Arc<Shared>,
    first_start: FirstStart,
    secrets: Arc<OwnSecrets>,
    webhooks: Arc<WebhookSender>,
    /// Slots for connections of clients, operators and other nodes.
    connections: ListenerSlots,
    /// Slots for connections to the HTTP server.
    http: ConnectionSlots,
    is_page_exempt: bool,
    rules: BrowserRules,
    /// The setting `http`.
    http_address: String,
    /// Port with HTTP for keys; `None`: it is off.
    keys_port: Option<u16>,
    /// Certificates of the node; `None`: it does not use TLS.
    tls: Option<TlsContext>,
    /// Start of the process, in milliseconds since 1970.
    started_ms: u64,
    /// Shutdown of the node. The HTTP server still answers while the node finishes its requests.
    shutdown: Shutdown,
}

impl HealthSource for NodeHealth {
    fn ready(&self) -> Result<(), String> {
        if self.shutdown.is_triggered() {
            return Err("the node is stopping".into());
        }
        check_ready(&self.shared.raft, &self.first_start, &self.secrets)
    }

    fn status(&self) -> BoxFuture<'_, Result<BoxFuture<'static, Bytes>, String>> {
        let off = "the status page is off, because this node requires tokens, and other machines can reach this \
                   port: use `kvadmin top`, or set public_status_page = true";
        Box::pin(async move {
            if self.is_page_exempt || !requires_tokens(&self.shared).await {
                Ok(self.shared.clone().status_json())
            } else {
                Err(off.into())
            }
        })
    }

    fn knows_host(&self, host: &str) -> bool {
        self.rules.knows(host, || {
            let members = self.shared.raft.members().into_iter().map(|member| member.addr);
            members.chain([self.shared.raft.address(), self.http_address.clone()]).collect()
        })
    }

    fn advice_for_keys(&self) -> String {
        match self.keys_port {
            Some(port) => format!("keys are on the client port, {port} (setting listen)"),
            None => "for keys, set web.enabled = true, and use the client port (setting listen)".into(),
        }
    }

    fn metrics(&self, token: Option<Token>) -> BoxFuture<'_, String> {
        Box::pin(async move {
            let mut out = String::new();
            let shows_names = may_see_names(&self.shared, token).await;
            self.add_metrics(if shows_names {
                Metrics::new(&mut out)
            } else {
                Metrics::without_names(&mut out)
            });
            out
        })
    }
}

impl NodeHealth {
    fn add_metrics(&self, mut metrics: Metrics<'_>) {
        let ListenerSlots { clients, operators, peers, strangers } = &self.connections;
        let (clients, mut pending) = (clients.stats(), strangers.stats());
        pending.max += clients.max;
        let connections = [
            ("clients", clients),
            ("admin", operators.stats()),
            ("peers", peers.stats()),
            ("http", self.http.stats()),
            ("pending", pending),
        ];
        metrics.process(self.started_ms);
        let help = "Allocated memory in bytes, with caches and buffers; estimated.";
        metrics.gauge("kvnode_heap_bytes", help, allocator::heap_bytes());
        metrics.connections(&connections);
        if let Some(expiry) = self.tls.as_ref().and_then(TlsContext::certificate_expiry) {
            let help = "Expiry of the certificate of this node, as a Unix timestamp in seconds.";
            metrics.gauge("kvnode_certificate_expiry_timestamp_seconds", help, expiry);
        }
        if let Some(expiry) = self.tls.as_ref().and_then(TlsContext::public_expiry) {
            let help = "Expiry of the certificate for browsers, as a Unix timestamp in seconds.";
            metrics.gauge("kvnode_public_certificate_expiry_timestamp_seconds", help, expiry);
        }
        let counts = self.webhooks.counts();
        let accepted = Vec::from_iter(counts.iter().map(|(name, counts)| (name, counts.accepted)));
        let help = "Events that a webhook has accepted from this node since start.";
        metrics.by_label("kvnode_webhook_events_total", help, "counter", "webhook", &accepted);
        let failed = Vec::from_iter(counts.iter().map(|(name, counts)| (name, counts.failed)));
        let help = "Failed requests of this node to a webhook since start.";
        metrics.by_label("kvnode_webhook_failures_total", help, "counter", "webhook", &failed);
        add_node_metrics(&self.shared, &mut metrics);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn page_is_off_where_it_would_bypass_tokens() {
        let (local, public) = ("127.0.0.1:7480".parse().unwrap(), "0.0.0.0:7480".parse().unwrap());
        let mut settings = Settings::default();
        assert!(is_page_exempt(&settings, local) && !is_page_exempt(&settings, public));
        settings.public_status_page = true;
        assert!(is_page_exempt(&settings, public));
    }

    #[test]
    fn link_to_a_page_has_a_host_that_others_reach() {
        let url = |address, http: &str| {
            let settings = Settings { http: http.parse().unwrap(), ..Settings::default() };
            page_url(&settings, address, http.parse().unwrap())
        };
        assert_eq!(url("db1:7400", "0.0.0.0:7480").unwrap(), "http://db1:7480/");
        assert_eq!(url("[fd00::1]:7400", "[::]:7480").unwrap(), "http://[fd00::1]:7480/");
        assert_eq!(url("db1:7400", "10.0.0.9:80").unwrap(), "http://10.0.0.9:80/");
        assert_eq!(url("127.0.0.1:7400", "127.0.0.1:7480").unwrap(), "http://127.0.0.1:7480/");
        assert_eq!([url("db1:7400", "127.0.0.1:7480"), url("0.0.0.0:7400", "0.0.0.0:7480")], [None, None]);
    }
}
