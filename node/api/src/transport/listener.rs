//! Accepts connections: limits their number, limits the time for a preamble, and finishes requests before a
//! stop.

use std::{convert::Infallible, future::Future, pin::pin, sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::{
    io::AsyncReadExt as _,
    sync::mpsc,
    task::JoinSet,
    time::{Instant, sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use super::{
    closing::QUIET_TIME,
    event_source,
    io::{Acceptor, BoxIo},
    preamble::{
        self, ConnectionRefusal, HELLO_TIMEOUT, Hello, NEEDS_HTTPS, NEEDS_TLS, PreambleError, Service,
        Welcome,
    },
    secret::{NodeSecrets, Prover},
    server::Connection,
    slots::{ConnectionSlot, ConnectionSlots, Entrance},
    tls::{AllowedNodes, TlsContext},
};

/// Pause after a failed accept. The usual cause is that the process has no free file descriptor.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// A connection that was active within this time is not closed in favour of a new one.
const IDLE_MIN: Duration = Duration::from_secs(1);
/// Time for the TLS handshake and the first bytes on a port with HTTP. Pools open connections long before they use them.
const HTTP_SILENCE_MAX: Duration = Duration::from_secs(75);
/// Maximum time for requests of other nodes in progress to finish after the connections of all clients have ended.
const LAST_DRAIN: Duration = Duration::from_millis(500);
/// Minimum time between two warnings about programs with another protocol version or cluster secret.
const MISMATCH_PAUSE: Duration = Duration::from_secs(60);
/// Answer to an HTTP request if the node has too many connections, or stops.
const HTTP_UNAVAILABLE: &[u8] = b"HTTP/1.1 503 Service Unavailable\r\ncontent-type: application/json\r\nretry-after: 1\r\n\
    connection: close\r\n\r\n{\"error\":\"this node has too many connections, or is stopping\",\"may_have_happened\":false}\n";

/// Maximum number of connections for each purpose, so that clients never keep operators or other nodes out.
/// Each connection uses a file descriptor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ConnectionLimits {
    /// Slots for clients.
    pub clients: usize,
    /// Slots for operators.
    pub operators: usize,
    /// Slots for other nodes.
    pub peers: usize,
    /// Slots for pending connections, which have not sent their preamble yet. These also use the free slots for
    /// clients.
    pub strangers: usize,
}

impl ConnectionLimits {
    /// Returns the limits for all purposes, derived from the limit for clients.
    #[must_use]
    pub fn of(clients: usize) -> Self {
        Self {
            clients,
            operators: (clients / 32).clamp(2, 32),
            peers: (clients / 4).clamp(8, 256),
            strangers: (clients / 8).clamp(2, 128),
        }
    }

    /// Returns the total number of slots.
    #[must_use]
    pub fn sum(&self) -> usize {
        self.clients + self.operators + self.peers + self.strangers
    }
}

/// Settings for accepting connections.
#[derive(Clone, Debug)]
pub struct ListenOptions {
    /// Answer to the preamble of a client.
    pub welcome: Welcome,
    /// Services that this node offers. With [`Service::HTTP`], the handler also gets connections that speak HTTP.
    pub services: Vec<Service>,
    /// Maximum number of client connections. [`ConnectionLimits`] derives the limits for other connections
    /// from it. Default 1024.
    pub connections_max: usize,
    /// Slots for connections, for a caller that reads their statistics. They replace `connections_max`.
    /// Default: none, and the listener makes its own.
    pub slots: Option<ListenerSlots>,
    /// Time for requests of clients in progress to finish after a stop. Default 5 s.
    pub drain: Duration,
    /// Secrets that other nodes prove without TLS. Default: none, so only a certificate opens their services.
    pub secrets: Option<Arc<dyn NodeSecrets>>,
}

impl ListenOptions {
    /// Returns the default settings for these services.
    pub fn new(welcome: Welcome, services: impl Into<Vec<Service>>) -> Self {
        let (connections_max, drain) = (1024, Duration::from_secs(5));
        Self { welcome, services: services.into(), connections_max, slots: None, drain, secrets: None }
    }
}

/// The slots of all connections of a listener. Clones share them.
#[derive(Clone, Debug)]
pub struct ListenerSlots {
    /// Slots for clients.
    pub clients: ConnectionSlots,
    /// Slots for operators.
    pub operators: ConnectionSlots,
    /// Slots for other nodes.
    pub peers: ConnectionSlots,
    /// Slots for pending connections, which have not sent their preamble yet.
    pub strangers: ConnectionSlots,
}

impl ListenerSlots {
    /// Makes slots for this maximum of client connections. [`ConnectionLimits`] has the other maximums.
    #[must_use]
    pub fn new(connections_max: usize) -> Self {
        let ConnectionLimits { clients, operators, peers, strangers } = ConnectionLimits::of(connections_max);
        let slots = |max| ConnectionSlots::new(max, IDLE_MIN);
        // A connection that was refused can be replaced at any time.
        let strangers = ConnectionSlots::new(strangers, Duration::ZERO);
        Self { clients: slots(clients), operators: slots(operators), peers: slots(peers), strangers }
    }

    fn of(&self, service: Service) -> &ConnectionSlots {
        match service {
            Service::KV | Service::HTTP => &self.clients,
            Service::ADMIN => &self.operators,
            _ => &self.peers,
        }
    }
}

/// Accepts connections and runs `handler` on each (most often [`serve`](super::serve)) until `stop` is
/// cancelled.
///
/// After a stop, it accepts no connection of a client. Requests of clients in progress may take up to `drain` to
/// finish. They may wait for other nodes, so connections of other nodes end only after those of all clients. No
/// connection is left when this returns. Dropping the future ends all connections at once.
pub async fn listen<A, F, Fut>(acceptor: A, options: ListenOptions, stop: CancellationToken, handler: F)
where
    A: Acceptor,
    F: Fn(Connection) -> Fut + Clone + Send + 'static,
    Fut: Future<Output = ()> + Send + 'static,
{
    let welcome = options.welcome.clone();
    listen_as(acceptor, options, stop, move || welcome.clone(), handler).await;
}

/// Accepts connections like [`listen`], for a node whose welcome changes while it runs. Calls `welcome` for
/// each connection, and ignores [`ListenOptions::welcome`].
pub async fn listen_as<A, W, F, Fut>(
    mut acceptor: A,
    options: ListenOptions,
    stop: CancellationToken,
    welcome: W,
    handler: F,
) where
    A: Acceptor,
    W: Fn() -> Welcome,
    F: Fn(Connection) -> Fut + Clone + Send + 'static,
    Fut: Future<Output = ()> + Send + 'static,
{
    let drain = options.drain;
    let slots = options.slots.clone().unwrap_or_else(|| ListenerSlots::new(options.connections_max));
    let options = Arc::new(options);
    let mut entrance = Entrance::new(slots.strangers.clone(), Some(slots.clients.clone()));
    let kinds = [&slots.clients, &slots.operators, &slots.peers, &slots.strangers];
    let files_max: u64 = kinds.iter().map(|slots| slots.stats().max).sum();
    let mut tasks = JoinSet::new();
    let mismatches = MismatchLog::default();
    // Each connection of a client holds a clone of `client` until it has ended. Then `recv` returns.
    let (client, mut clients) = mpsc::channel(1);
    let stops = Stops { clients: stop.clone(), others: CancellationToken::new(), client: client.downgrade() };
    let mut clients_ended = pin!(async {
        stop.cancelled().await;
        drop(client);
        timeout(drain, clients.recv()).await.is_ok()
    });
    let all_answered = loop {
        let accepting = async {
            // A connection that was replaced keeps its file descriptor until its task has ended.
            while tasks.len() as u64 > files_max {
                tasks.join_next().await;
            }
            let (io, peer) = acceptor.accept().await?;
            Ok::<_, std::io::Error>((io, peer, entrance.enter(&stops.others).await))
        };
        let accepted = tokio::select! {
            accepted = accepting => accepted,
            all_answered = &mut clients_ended => break all_answered,
        };
        let (io, peer, slot) = match accepted {
            Ok(accepted) => accepted,
            Err(error) => {
                tracing::warn!(%error, "cannot accept a connection");
                sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        let mismatches = mismatches.clone();
        let pending =
            PendingConnection { io, tls: acceptor.tls(), peer, slot, welcome: welcome(), mismatches };
        tasks.spawn(admit(pending, Arc::clone(&options), slots.clone(), stops.clone(), handler.clone()));
        while tasks.try_join_next().is_some() {}
    };
    if !all_answered {
        let requests = slots.clients.unanswered() + slots.operators.unanswered();
        tracing::warn!("the node stops; {requests} requests got no complete answer within {drain:?}");
    }
    stops.others.cancel();
    drop(acceptor);
    let _ = timeout(LAST_DRAIN, async { while tasks.join_next().await.is_some() {} }).await;
    tasks.shutdown().await;
}

/// Tokens that end connections.
#[derive(Clone)]
struct Stops {
    /// Ends the connections of clients and operators.
    clients: CancellationToken,
    /// Ends all other connections. Cancelled when those of the clients have ended.
    others: CancellationToken,
    /// Held by each connection of a client or operator.
    client: mpsc::WeakSender<Infallible>,
}

/// A connection before its preamble.
struct PendingConnection {
    io: BoxIo,
    /// Certificates for the handshake; `None`: no TLS.
    tls: Option<TlsContext>,
    peer: String,
    slot: ConnectionSlot,
    welcome: Welcome,
    mismatches: MismatchLog,
}

/// Log of the programs with another protocol version or cluster secret, with the time of its last warning. Clones share it.
#[derive(Clone, Default)]
struct MismatchLog(Arc<Mutex<Option<Instant>>>);

impl MismatchLog {
    /// Warns at most once in [`MISMATCH_PAUSE`], because such a program keeps trying.
    fn report(&self, peer: &str, error: &PreambleError) {
        let mut last = self.0.lock();
        if last.is_none_or(|last| last.elapsed() >= MISMATCH_PAUSE) {
            *last = Some(Instant::now());
            tracing::warn!(peer, "refused a program that {error}");
        }
    }
}

/// Performs the TLS handshake, answers the preamble, and runs `handler` if the connection is accepted.
async fn admit<F, Fut>(
    pending: PendingConnection,
    options: Arc<ListenOptions>,
    slots: ListenerSlots,
    stops: Stops,
    handler: F,
) where
    F: Fn(Connection) -> Fut,
    Fut: Future<Output = ()>,
{
    let PendingConnection { io, tls, peer, slot: pending_slot, welcome, mismatches } = pending;
    let (mut service_slot, mut client) = (None, None);
    let has_http = options.services.contains(&Service::HTTP);
    let greeting = async {
        let refusal =
            |first: &[u8]| if has_http && preamble::is_http(first) { NEEDS_HTTPS } else { &NEEDS_TLS };
        let has_tls = tls.is_some();
        let secrets = options.secrets.as_deref().filter(|_| !has_tls);
        let (mut io, certified) = match tls {
            // In a box, because the handshake needs more memory than the rest of this task.
            Some(tls) => Box::pin(tls.accept_with(io, refusal)).await?,
            None => (io, AllowedNodes::Named([].into())),
        };
        let first = preamble::first_bytes(&mut io).await?;
        let is_http = has_http && preamble::is_http(&first);
        let mut decide = |service, is_proven: bool| {
            pending_slot.note_answer();
            let is_client = service < Service::PEER_FIRST || is_http;
            let stop = if is_client { &stops.clients } else { &stops.others };
            if stop.is_cancelled() {
                return Err(ConnectionRefusal::Stopping);
            }
            if !options.services.contains(&service) || is_http != (service == Service::HTTP) {
                return Err(ConnectionRefusal::UnknownService);
            }
            if !is_client && !is_proven && certified.is_empty() {
                tracing::debug!(
                    peer,
                    "a service for nodes needs the certificate of a node, or the cluster secret"
                );
                return Err(if has_tls {
                    ConnectionRefusal::UnknownService
                } else {
                    ConnectionRefusal::Unproven
                });
            }
            service_slot = slots.of(service).enter(stop);
            client = stops.client.upgrade().filter(|_| is_client);
            if service_slot.is_some() { Ok(&welcome) } else { Err(ConnectionRefusal::Busy) }
        };
        let hello = if !is_http {
            let prover = secrets.map(|secrets| Prover { secrets, peer: &peer });
            preamble::answer_rest(&mut io, first, prover, decide).await?
        } else if decide(Service::HTTP, false).is_ok() {
            let (reader, writer) = tokio::io::split(io);
            io = Box::new(tokio::io::join(std::io::Cursor::new(first).chain(reader), writer));
            Some((Hello::new(Service::HTTP, None), false))
        } else {
            let _ = timeout(HELLO_TIMEOUT, event_source::refuse(&mut io, HTTP_UNAVAILABLE)).await;
            None
        };
        let nodes = if matches!(hello, Some((_, true))) { AllowedNodes::Any } else { certified };
        Ok::<_, PreambleError>((hello.map(|(hello, _)| hello), io, nodes))
    };
    // One time limit for the handshake and the preamble.
    let greeting = timeout(if has_http { HTTP_SILENCE_MAX } else { HELLO_TIMEOUT }, greeting);
    let replaced = async {
        pending_slot.end_token().cancelled().await;
        if stops.others.is_cancelled() {
            // The node stops. The client may still receive the refusal `Stopping`.
            sleep(QUIET_TIME).await;
        }
    };
    let answered = tokio::select! {
        // In this order, so that a request that has arrived is answered.
        biased;
        answered = greeting => answered.unwrap_or(Err(PreambleError::Timeout)),
        () = replaced => return tracing::debug!(peer, "closed a connection that had not sent a preamble"),
    };
    drop(pending_slot);
    match (answered, service_slot) {
        (Ok((Some(Hello { service, token, cluster_version }), io, nodes)), Some(slot)) => {
            let stop = slot.end_token().clone();
            let slot = Arc::new(slot);
            handler(Connection { service, token, cluster_version, peer, nodes, io, stop, slot }).await;
        }
        (Ok(_), _) => tracing::debug!(peer, "connection refused"),
        (Err(error @ (PreambleError::Version { .. } | PreambleError::Unproven)), _) => {
            mismatches.report(&peer, &error)
        }
        (Err(error), _) => tracing::debug!(peer, %error, "no preamble"),
    }
    drop(client);
}
