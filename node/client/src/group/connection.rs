//! A connection that is opened when needed, and opened again after it is lost.

use std::{
    panic::AssertUnwindSafe,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicU8, AtomicUsize, Ordering},
    },
    time::Duration,
};

use futures::{
    FutureExt,
    future::{BoxFuture, Shared},
};
use kv_api::{
    Limit, Limits,
    admin::{AdminRequest, AdminResponse},
    error::error_chain,
    kv::{KvRequest, KvResponse},
    members::BootstrapId,
    ranges::MapStamp,
    transport::{
        ClientTransport, ConnectionEnd, ConnectionRefusal, Dialer, Hello, PreambleError, Service, TlsError,
        TransferProgress, Welcome,
        client::{connect_as, too_long},
        codec::{Decode, Encode, EncodeError},
        context,
    },
    users::Token,
};
use parking_lot::Mutex;
use tarpc::{RequestName, client::RpcError};
use tokio::{
    sync::watch,
    time::{Instant, timeout, timeout_at},
};

use crate::{
    Error,
    error::{AttemptFailure, ConnectFailure},
    group::own_node::{OwnNode, RequestHandler},
    write::sessions::SessionPool,
};

/// Maximum number of calls in flight on one connection. Further calls wait in the client. A node allows more,
/// so it never refuses a call for this reason.
const IN_FLIGHT_MAX: usize = 256;

/// A service of a node, with its types of requests and responses.
pub(crate) trait Rpc: 'static {
    type Request: Encode + RequestName + Send + 'static;
    type Response: Decode + Send + 'static;
    const SERVICE: Service;

    /// Returns what replaces a connection, if the endpoint is the node within which the client runs.
    fn enter(options: &DialOptions) -> Option<(Welcome, HandlerOf<Self>)>;

    /// Returns the request which tells a node that the client of this connection knows ranges, if it needs one.
    fn announcement(_: MapStamp) -> Option<Self::Request> {
        None
    }
}

type HandlerOf<R> = RequestHandler<<R as Rpc>::Request, <R as Rpc>::Response>;

pub(crate) struct KvRpc;

impl Rpc for KvRpc {
    type Request = KvRequest;
    type Response = KvResponse;
    const SERVICE: Service = Service::KV;

    fn enter(options: &DialOptions) -> Option<(Welcome, RequestHandler)> {
        options.own_node.as_ref()?.enter(&options.endpoint, options.token.as_ref())
    }

    fn announcement(known: MapStamp) -> Option<KvRequest> {
        Some(KvRequest::Map { known })
    }
}

pub(crate) struct AdminRpc;

impl Rpc for AdminRpc {
    type Request = AdminRequest;
    type Response = AdminResponse;
    const SERVICE: Service = Service::ADMIN;

    fn enter(options: &DialOptions) -> Option<(Welcome, HandlerOf<Self>)> {
        options.own_node.as_ref()?.enter_admin()
    }
}

/// State of a request: waiting, sent, or cancelled before it was sent.
#[derive(Debug, Default)]
struct SendState(AtomicU8);

impl SendState {
    const WAITING: u8 = 0;
    const SENT: u8 = 1;
    const CANCELLED: u8 = 2;

    /// Marks the request as sent. Returns false if the caller has cancelled it: then it must not be sent.
    fn mark_sent(&self) -> bool {
        self.decide(Self::SENT) == Self::SENT
    }

    /// Cancels the request. Returns false if it was already sent.
    fn cancel(&self) -> bool {
        self.decide(Self::CANCELLED) == Self::CANCELLED
    }

    /// Changes the state to `next` if the request still waits. Returns the state after that.
    fn decide(&self, next: u8) -> u8 {
        match self.0.compare_exchange(Self::WAITING, next, Ordering::AcqRel, Ordering::Acquire) {
            Ok(_) => next,
            Err(decided) => decided,
        }
    }
}

/// A request that records whether it was sent. The connection sends each request directly after it has
/// serialised it, so serialising a request counts as sending it.
#[derive(Debug)]
pub(crate) struct TrackedRequest<R> {
    /// In a box, because tarpc moves a request about twenty times.
    request: Box<R>,
    state: Arc<SendState>,
}

impl<R: Encode> Encode for TrackedRequest<R> {
    fn encode(&self, head: Vec<u8>) -> Result<Vec<u8>, EncodeError> {
        if !self.state.mark_sent() {
            return Err(EncodeError::Serialize("cancelled".into()));
        }
        self.request.encode(head)
    }
}

impl<R: RequestName> RequestName for TrackedRequest<R> {
    fn name(&self) -> &str {
        self.request.name()
    }
}

/// What a client knows about the cluster that it uses.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct KnownCluster {
    /// Identity of the cluster, as far as the nodes have told it: that of the first node. All zero: not known
    /// yet.
    identity: BootstrapId,
    /// True if the client has written before it knew the number. The cluster has a number since that write at the
    /// latest, unless it is a single node.
    has_written: bool,
    /// True if the cluster is a group of a store with ranges.
    has_ranges: bool,
}

impl KnownCluster {
    pub(crate) fn of_group(identity: BootstrapId) -> Self {
        Self { identity, has_written: false, has_ranges: true }
    }

    pub(crate) fn identity(&self) -> BootstrapId {
        self.identity
    }

    pub(crate) fn record_ranges(&mut self) {
        self.has_ranges = true;
    }

    /// Accepts only nodes of one cluster, and returns false for a node of another one. A node that does not belong
    /// to a cluster yet has the id 0, and is accepted.
    ///
    /// A node that was not bootstrapped yet does not tell the number of the bootstrap.
    /// Once any node has told the number, only nodes with this number, or without one, are accepted.
    pub(crate) fn admit(&mut self, theirs: BootstrapId) -> bool {
        if theirs.cluster_id == [0; 16] {
            return true;
        }
        let known = &mut self.identity;
        if known.cluster_id == [0; 16] {
            *known = theirs;
        }
        let is_same = known.may_be(theirs);
        if is_same {
            known.number = known.number.max(theirs.number);
        }
        is_same
    }

    /// Records a write. If the number is not known yet, each node is asked for it once more.
    pub(crate) fn record_write(&mut self) {
        self.has_written |= self.identity.number == 0;
    }
}

/// Way on which requests reach a node.
enum Link<R: Rpc> {
    Network {
        channel: tarpc::client::Channel<TrackedRequest<R::Request>, R::Response>,
        /// Closed when the task ends that sends requests and receives responses: with the connection, or its runtime.
        dispatch: watch::Sender<()>,
        /// Messages of the node about the end of the connection.
        end: ConnectionEnd,
    },
    OwnNode {
        handler: HandlerOf<R>,
        progress: TransferProgress,
    },
}

impl<R: Rpc> Link<R> {
    /// Reaches a node. Returns its first message, too.
    async fn open(options: &DialOptions) -> Result<(Self, Welcome), ConnectFailure> {
        if let Some((welcome, handler)) = R::enter(options) {
            return Ok((Self::OwnNode { handler, progress: options.progress.clone() }, welcome));
        }
        let hello = Hello::new(R::SERVICE, options.token.clone());
        let connected =
            timeout(options.timeout, connect_as(&*options.dialer, &options.endpoint, &hello)).await;
        let (io, welcome) = connected
            .unwrap_or(Err(PreambleError::Timeout))
            .map_err(|error| connect_failure(error, options))?;
        let mut config = tarpc::client::Config::default();
        config.max_in_flight_requests = IN_FLIGHT_MAX;
        let transport = ClientTransport::new(options.progress.watch(io), welcome.limits.frame_bytes_max);
        let end = transport.end();
        let client = tarpc::client::new(config, transport);
        let endpoint = options.endpoint.clone();
        let (dispatch, running) = watch::channel(());
        tokio::spawn(
            async move {
                if let Err(error) = client.dispatch.await {
                    tracing::debug!(endpoint, error = error_chain(&error), "connection lost");
                }
                drop(running);
            }
            .boxed(),
        );
        Ok((Self::Network { channel: client.client, dispatch, end }, welcome))
    }

    /// Returns true if the link is open, and will stay open.
    fn is_open(&self) -> bool {
        match self {
            Self::Network { dispatch, end, .. } => !dispatch.is_closed() && !end.is_announced(),
            Self::OwnNode { .. } => true,
        }
    }
}

/// An open connection.
pub(crate) struct NodeConnection<R: Rpc> {
    link: Link<R>,
    /// What the client knew about the cluster when it accepted the node.
    cluster: KnownCluster,
    pub(crate) endpoint: String,
    /// Number of the node.
    pub(crate) node_id: u64,
    pub(crate) limits: Limits,
    pub(crate) sessions: Arc<SessionPool>,
}

impl<R: Rpc> NodeConnection<R> {
    /// Returns the cluster of the node, if it is known.
    pub(crate) fn cluster(&self) -> Option<BootstrapId> {
        Some(self.cluster.identity).filter(|identity| identity.cluster_id != [0; 16])
    }

    /// Returns true if the node has been told that this client knows ranges.
    pub(crate) fn knows_ranges(&self) -> bool {
        self.cluster.has_ranges
    }

    /// Makes one attempt of a call.
    pub(crate) async fn call(
        &self,
        request: R::Request,
        until: Instant,
    ) -> Result<R::Response, AttemptFailure> {
        let context = context(until.saturating_duration_since(Instant::now()));
        let (channel, dispatch, end) = match &self.link {
            Link::Network { channel, dispatch, end } => (channel, dispatch, end),
            Link::OwnNode { handler, progress } => {
                let answering = AssertUnwindSafe(handler(context, request)).catch_unwind();
                let answer =
                    timeout_at(until, answering).await.map_err(|_| AttemptFailure::Late { sent: true })?;
                progress.note_movement();
                let panicked = |_| AttemptFailure::Lost(format!("{}: the handler panicked", self.endpoint));
                return answer.map_err(panicked)?.map_err(|error| self.refused(&error));
            }
        };
        let state = Arc::new(SendState::default());
        let tracked = TrackedRequest { request: Box::new(request), state: Arc::clone(&state) };
        let answering = pin!(async {
            tokio::select! {
                biased;
                answer = channel.call(context, tracked) => answer,
                // A request that enters the queue while another thread drops the task would stay there until its deadline.
                true = async { dispatch.closed().await; state.cancel() } => Err(RpcError::Shutdown),
            }
        });
        let error = match timeout_at(until, answering).await {
            Ok(Ok(response)) => return Ok(response),
            Ok(Err(error)) => error,
            Err(_) => RpcError::DeadlineExceeded,
        };
        if let Some(error) = too_long(&error) {
            let (limit, max, actual) = (Limit::Frame, error.max, error.actual);
            return Err(AttemptFailure::Final(Error::TooLarge { limit, max, actual }));
        }
        let sent = !state.cancel();
        let may_have_effect = sent && !(end.rest_had_no_effect() && Instant::now() < until);
        Err(match error {
            RpcError::DeadlineExceeded => AttemptFailure::Late { sent },
            RpcError::Server(error) => self.refused(&error),
            error if may_have_effect => {
                AttemptFailure::Lost(format!("{}: {}", self.endpoint, error_chain(&error)))
            }
            error => AttemptFailure::NotSent(format!("{}: {}", self.endpoint, error_chain(&error))),
        })
    }

    /// Converts the error of a call that the service did not answer. The documentation of
    /// [`ClientTransport`] lists the kinds of this error.
    fn refused(&self, error: &tarpc::ServerError) -> AttemptFailure {
        let what = error.detail.clone();
        match error.kind {
            std::io::ErrorKind::WouldBlock => AttemptFailure::Throttled,
            // The node could not decode the request.
            std::io::ErrorKind::InvalidData => {
                AttemptFailure::Final(Error::Protocol { endpoint: self.endpoint.clone(), what })
            }
            // The service ran, but its reply does not fit into a frame, or this client cannot decode it.
            std::io::ErrorKind::FileTooLarge | std::io::ErrorKind::InvalidInput => {
                AttemptFailure::Unreadable { endpoint: self.endpoint.clone(), what }
            }
            _ => AttemptFailure::Lost(format!("{}: {what}", self.endpoint)),
        }
    }
}

/// Counts calls that run at the same time.
#[derive(Default)]
pub(crate) struct CallCounter {
    calls: AtomicUsize,
    /// Number of the next calls that count as shared, although no other call runs.
    shared_calls: AtomicUsize,
}

impl CallCounter {
    /// Number of calls that count as shared after two calls have run at the same time.
    const SHARED_CALLS: usize = 32;

    pub(crate) fn enter(&self) {
        if self.calls.fetch_add(1, Ordering::Relaxed) > 0 {
            self.shared_calls.store(Self::SHARED_CALLS, Ordering::Relaxed);
        } else {
            let one_less = |calls: usize| calls.checked_sub(1);
            // Fails at 0.
            let _ = self.shared_calls.try_update(Ordering::Relaxed, Ordering::Relaxed, one_less);
        }
    }

    pub(crate) fn leave(&self) {
        self.calls.fetch_sub(1, Ordering::Relaxed);
    }

    fn calls(&self) -> usize {
        self.calls.load(Ordering::Relaxed)
    }

    /// Returns true if a program makes several calls at the same time. The first of them finds no other one, so calls
    /// shortly before count, too.
    pub(crate) fn is_shared(&self) -> bool {
        self.shared_calls.load(Ordering::Relaxed) > 0
    }
}

/// Attempt to open a connection, and later its result. Several callers can wait for it.
type ConnectionAttempt<R> = Shared<BoxFuture<'static, Result<Arc<NodeConnection<R>>, ConnectFailure>>>;

/// A connection that callers share. Callers at the same time also share one attempt to open it, and its
/// failure.
pub(crate) struct SharedConnection<R: Rpc> {
    current: Mutex<Option<ConnectionAttempt<R>>>,
    usage: CallCounter,
}

impl<R: Rpc> Default for SharedConnection<R> {
    fn default() -> Self {
        Self { current: Mutex::new(None), usage: CallCounter::default() }
    }
}

/// Settings for opening a connection.
pub(crate) struct DialOptions {
    pub(crate) dialer: Arc<dyn Dialer>,
    pub(crate) own_node: Option<Arc<dyn OwnNode>>,
    pub(crate) token: Option<Token>,
    pub(crate) endpoint: String,
    pub(crate) timeout: Duration,
    /// Records when bytes last moved on a connection to the endpoint.
    pub(crate) progress: TransferProgress,
    pub(crate) map_stamp: MapStamp,
}

impl<R: Rpc> SharedConnection<R> {
    /// Returns the connection if it is open, and [`SharedConnection::get`] would return it.
    pub(crate) fn get_if_open(&self, cluster: KnownCluster) -> Option<Arc<NodeConnection<R>>> {
        let current = self.current.lock();
        current.as_ref().filter(|attempt| is_usable(attempt, cluster))?.peek()?.as_ref().ok().cloned()
    }

    /// Returns the connection. Opens it if there is none. `admit` can refuse the node because of its welcome,
    /// the first message of a node. Otherwise it returns what is known about the cluster.
    ///
    /// `cluster`: what is known now. If that is more than when the node was accepted, the connection is opened
    /// again: the node may belong to another cluster.
    pub(crate) async fn get(
        &self,
        options: DialOptions,
        cluster: KnownCluster,
        admit: impl FnOnce(&Welcome) -> Result<KnownCluster, Error> + Send + 'static,
    ) -> Result<Arc<NodeConnection<R>>, ConnectFailure> {
        let attempt = {
            let mut current = self.current.lock();
            match current.as_ref().filter(|attempt| is_usable(attempt, cluster)) {
                Some(attempt) => attempt.clone(),
                None => current.insert(start_attempt(options, admit)).clone(),
            }
        };
        attempt.await
    }

    /// Counts a call until the guard is dropped.
    pub(crate) fn enter(self: &Arc<Self>) -> InUse<R> {
        self.usage.enter();
        InUse(Arc::clone(self))
    }

    /// Returns the number of calls that use the connection now.
    pub(crate) fn in_use(&self) -> usize {
        self.usage.calls()
    }
}

/// See [`SharedConnection::enter`].
pub(crate) struct InUse<R: Rpc>(Arc<SharedConnection<R>>);

impl<R: Rpc> std::ops::Deref for InUse<R> {
    type Target = SharedConnection<R>;

    fn deref(&self) -> &SharedConnection<R> {
        &self.0
    }
}

impl<R: Rpc> Drop for InUse<R> {
    fn drop(&mut self) {
        self.0.usage.leave();
    }
}

/// A connection in use by one call. [`SharedConnection`] counts the call until this is dropped.
pub(crate) struct ConnectionGuard<R: Rpc> {
    pub(crate) inner: Arc<NodeConnection<R>>,
    pub(crate) in_use: InUse<R>,
}

impl<R: Rpc> ConnectionGuard<R> {
    /// See [`CallCounter::is_shared`].
    pub(crate) fn is_shared(&self) -> bool {
        self.in_use.usage.is_shared()
    }
}

impl<R: Rpc> std::ops::Deref for ConnectionGuard<R> {
    type Target = NodeConnection<R>;

    fn deref(&self) -> &NodeConnection<R> {
        &self.inner
    }
}

/// Returns true if the connection is open and will stay open, and was opened with the present knowledge about the
/// cluster, or if the attempt to open it continues.
fn is_usable<R: Rpc>(attempt: &ConnectionAttempt<R>, cluster: KnownCluster) -> bool {
    match attempt.peek() {
        None => true,
        Some(Ok(connection)) => connection.link.is_open() && connection.cluster == cluster,
        Some(Err(_)) => false,
    }
}

/// Opens a connection in a separate task. Other callers may wait for it, so it must not be cancelled together
/// with the first caller.
fn start_attempt<R: Rpc>(
    options: DialOptions,
    admit: impl FnOnce(&Welcome) -> Result<KnownCluster, Error> + Send + 'static,
) -> ConnectionAttempt<R> {
    let task = tokio::spawn(async move {
        let (link, welcome) = Link::open(&options).await?;
        let cluster = admit(&welcome).map_err(ConnectFailure::Permanent)?;
        let Welcome { node_id, limits, sessions, .. } = welcome;
        let sessions = SessionPool::new(sessions, IN_FLIGHT_MAX);
        let connection =
            NodeConnection { link, cluster, endpoint: options.endpoint, node_id, limits, sessions };
        if cluster.has_ranges
            && let Some(request) = R::announcement(options.map_stamp)
            && connection.call(request, Instant::now() + options.timeout).await.is_err()
        {
            return Err(ConnectFailure::Transient(format!(
                "{}: no answer to the first call",
                connection.endpoint
            )));
        }
        Ok(Arc::new(connection))
    });
    let ended_early = |error| Err(ConnectFailure::Transient(format!("dialling ended early: {error}")));
    task.map(move |result| result.unwrap_or_else(ended_early)).boxed().shared()
}

/// Decides whether another attempt to connect may succeed.
fn connect_failure(error: PreambleError, options: &DialOptions) -> ConnectFailure {
    let endpoint = options.endpoint.clone();
    match error {
        PreambleError::NotKvnode(mut reason) => {
            if reason.cause() == Some(kv_api::Cause::HttpServer) {
                reason = reason.and(": is this the HTTP port of a node? Use the port of its setting listen");
            }
            ConnectFailure::Permanent(Error::NotKvnode { endpoint, reason })
        }
        PreambleError::Version { ours, theirs } => {
            ConnectFailure::Permanent(Error::VersionMismatch { endpoint, ours, theirs })
        }
        PreambleError::Refused(
            refusal @ (ConnectionRefusal::UnknownService | ConnectionRefusal::Version),
        ) => ConnectFailure::Permanent(Error::Protocol { endpoint, what: refusal.to_string() }),
        PreambleError::Unproven => {
            ConnectFailure::Permanent(Error::Protocol { endpoint, what: error.to_string() })
        }
        PreambleError::Closed => ConnectFailure::Closed,
        PreambleError::Timeout => ConnectFailure::Transient(format!(
            "{endpoint}: no connection in the {:.0?} that this attempt had",
            options.timeout
        )),
        PreambleError::Io(error) => match TlsError::of(&error) {
            // A certificate or a setting is wrong, so another attempt would fail in the same way.
            Some(reason) if !matches!(reason, TlsError::Failed(_)) => {
                ConnectFailure::Permanent(Error::Tls { endpoint, reason: reason.clone() })
            }
            _ => ConnectFailure::Transient(format!("{endpoint}: {error}")),
        },
        error @ PreambleError::Refused(_) => ConnectFailure::Transient(format!("{endpoint}: {error}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Catches: a call that waits until its deadline, because the runtime of its connection ended at the same moment.
    #[tokio::test(start_paused = true)]
    async fn request_that_stays_in_the_queue_of_an_ended_connection_is_not_sent() {
        let (transport, _node) = tarpc::transport::channel::unbounded();
        // Nothing reads the queue, and nothing closes it.
        let client = tarpc::client::new(tarpc::client::Config::default(), transport);
        let (dispatch, _) = watch::channel(());
        let connection = NodeConnection::<KvRpc> {
            link: Link::Network { channel: client.client, dispatch, end: ConnectionEnd::default() },
            cluster: KnownCluster::default(),
            endpoint: "node".into(),
            node_id: 1,
            limits: Limits::default(),
            sessions: SessionPool::new(Welcome::default().sessions, 1),
        };
        let answer = connection.call(KvRequest::Nodes {}, Instant::now() + Duration::from_secs(10)).await;
        assert!(matches!(answer, Err(AttemptFailure::NotSent(_))), "{answer:?}");
    }

    #[test]
    fn a_cancelled_request_is_never_sent_and_a_sent_one_is_never_cancelled() {
        let serialise = |state: &Arc<SendState>| {
            let tracked = TrackedRequest { request: Box::new(KvRequest::Nodes {}), state: Arc::clone(state) };
            let (call, frame_bytes_max) = (1, 1000);
            kv_api::transport::message::request(call, Duration::ZERO, &tracked, frame_bytes_max).is_ok()
        };
        let state = Arc::new(SendState::default());
        assert!(state.cancel());
        assert!(!serialise(&state));
        let state = Arc::new(SendState::default());
        assert!(serialise(&state));
        assert!(!state.cancel());
    }
}
