//! Connection to a peer, opened when it is needed, and again after it was lost; and the state of the leader's requests
//! to each member: slow, or refused.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use kv_api::erased::spawn;
use kv_api::transport::client::connect_to_node;
use kv_api::transport::{
    ClientTransport, ConnectionRefusal, Dialer, Hello, PreambleError, Service, TransferProgress, context,
};
use parking_lot::Mutex;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::MemberAddresses;
use super::wire::{Answer, Declined, PeerClient, PeerRequest, PeerResponse};
use crate::identity::{Envelope, MessageRefusal};
use crate::raft::admission::Admission;
use crate::raft::cluster_version::check_distance;
use crate::raft::peer::tls;
use crate::raft::transfer::progress::TransferFigures;

const LOG: &str = "kvnode::raft::peer::connection";

/// Time without any answer after which a connection is replaced. Heartbeats are cancelled long before their
/// own deadline, so without this timeout they would never notice a dead connection.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum duration of a call whose bytes keep moving.
const MOVING_MAX: Duration = Duration::from_secs(3600);
/// Timeout for dialling and the handshake.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// Reason why a node answers [`ConnectionRefusal::UnknownService`] to another node.
pub(crate) const NO_SERVICE_FOR_NODES: &str =
    "it accepts no calls of this node: the certificate in --tls-cert must name a node";

/// A peer and how to reach it.
#[derive(Clone)]
pub(crate) struct PeerTarget {
    pub node_id: u64,
    pub addresses: MemberAddresses,
    pub dialer: Arc<dyn Dialer>,
    pub admission: Admission,
    /// Cluster version of this program.
    pub cluster_version: u32,
}

/// Reason why a call brought no valid answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum CallError {
    /// No connection, or no answer in time.
    #[error("{0}")]
    Unreachable(String),
    /// The peer has answered with an error, or from a data directory that this node does not accept.
    #[error("{0}")]
    Declined(String),
}

/// Result of a call as tarpc returns it.
type RpcResult<T> = Result<Answer<T>, tarpc::client::RpcError>;

/// Returns the argument `call` of [`PeerConnection::call`] for a method of [`Peer`](super::Peer), with its arguments
/// after the envelope: `peer_call!(entry(at))`.
macro_rules! peer_call {
    ($method:ident($($argument:expr),*)) => {
        |peer, context, envelope| async move { peer.$method(context, envelope, $($argument),*).await }
    };
}
pub(crate) use peer_call;

/// Connection to a peer for one service. Clones share it.
#[derive(Clone)]
pub(crate) struct PeerConnection {
    target: PeerTarget,
    service: Service,
    /// Number of attempts to dial.
    attempts: Arc<AtomicUsize>,
    /// Current connection, if any. Locked while a new one is dialled.
    live: Arc<tokio::sync::Mutex<Option<Arc<ConnectionState>>>>,
}

struct ConnectionState {
    client: PeerClient,
    /// Task that sends the requests of `client` and receives the answers.
    dispatch: JoinHandle<()>,
    progress: TransferProgress,
    /// Start of the first call after the last answer; `None`: no call has begun since.
    waiting_since: Mutex<Option<Instant>>,
}

impl ConnectionState {
    /// Returns true if the connection is open and not silent.
    fn is_usable(&self) -> bool {
        let silent = self.waiting_since.lock().is_some_and(|since| since.elapsed() > RESPONSE_TIMEOUT)
            && self.progress.silence() > RESPONSE_TIMEOUT;
        !self.dispatch.is_finished() && !silent
    }
}

impl Drop for ConnectionState {
    fn drop(&mut self) {
        self.dispatch.abort();
    }
}

impl PeerConnection {
    pub(crate) fn new(target: PeerTarget, service: Service) -> Self {
        Self { target, service, attempts: Arc::default(), live: Arc::default() }
    }

    /// Makes one call. `call` receives the client, the context and the envelope. After a failure, the next
    /// call opens a new connection.
    pub(crate) async fn call<T, F: Future<Output = RpcResult<T>>>(
        &self,
        deadline: Duration,
        call: impl FnOnce(PeerClient, tarpc::context::Context, Envelope) -> F,
    ) -> Result<T, CallError> {
        self.connect().await.map_err(CallError::Unreachable)?.call(deadline, call).await
    }

    /// [`PeerConnection::call`] for long messages: continues while bytes move, and ends after `silence_max`
    /// without any.
    pub(crate) async fn call_while_moving<T, F: Future<Output = RpcResult<T>>>(
        &self,
        silence_max: Duration,
        call: impl FnOnce(PeerClient, tarpc::context::Context, Envelope) -> F,
    ) -> Result<T, CallError> {
        let connected = self.connect().await.map_err(CallError::Unreachable)?;
        connected.call_while_moving(silence_max, call).await
    }

    /// Returns the cluster version of the peer, which may be no member yet; `None` unless it answers at `address`.
    pub(crate) async fn cluster_version_at(&self, address: &str) -> Option<u32> {
        let hello = Hello::new(self.service, None);
        let connecting = connect_to_node(&*self.target.dialer, address, self.target.node_id, &hello);
        let (_, welcome) = tokio::time::timeout(CONNECT_TIMEOUT, connecting).await.ok()?.ok()?;
        (welcome.node_id == self.target.node_id).then_some(welcome.cluster_version)
    }

    /// Drops the connection that failed, but not a newer one. If several calls fail with one connection, the
    /// first of them may already be repeated on a new connection when the last one fails.
    async fn forget(&self, failed: &Weak<ConnectionState>) {
        let mut live = self.live.lock().await;
        if live.as_ref().is_some_and(|live| Weak::ptr_eq(&Arc::downgrade(live), failed)) {
            *live = None;
        }
    }

    /// Returns the current connection, or opens one.
    pub(crate) async fn connect(&self) -> Result<OpenConnection, String> {
        if let Some(live) = self.live.lock().await.as_ref().filter(|live| live.is_usable()) {
            return Ok(self.bound_to(live));
        }
        // Dial in a separate task. A heartbeat may be cancelled before a distant peer has accepted the
        // connection, and the next heartbeat needs this connection.
        let connection = self.clone();
        let dialling = spawn(async move {
            let mut live = connection.live.lock().await;
            if let Some(live) = live.as_ref().filter(|live| live.is_usable()) {
                return Ok(connection.bound_to(live));
            }
            *live = None;
            let made = connection.dial().await?;
            Ok(connection.bound_to(live.insert(Arc::new(made))))
        });
        dialling.await.map_err(|error| error.to_string())?
    }

    fn bound_to(&self, live: &Arc<ConnectionState>) -> OpenConnection {
        OpenConnection { connection: self.clone(), client: live.client.clone(), state: Arc::downgrade(live) }
    }

    /// Dials the next address of the peer: the previous one may be outdated.
    async fn dial(&self) -> Result<ConnectionState, String> {
        let PeerTarget { node_id, addresses, .. } = &self.target;
        let attempt = self.attempts.fetch_add(1, Ordering::Relaxed);
        let address =
            addresses.nth(*node_id, attempt).ok_or_else(|| format!("node {node_id} has no address"))?;
        self.dial_address(&address).await.map_err(|why| format!("{address}: {why}"))
    }

    /// Dials this address, and checks which node answers.
    async fn dial_address(&self, address: &str) -> Result<ConnectionState, String> {
        let hello = Hello::new(self.service, None);
        let connecting = connect_to_node(&*self.target.dialer, address, self.target.node_id, &hello);
        let (io, welcome) = tokio::time::timeout(CONNECT_TIMEOUT, connecting)
            .await
            .map_err(|_| "no connection in time".to_string())?
            .map_err(|error| match error {
                PreambleError::Refused(ConnectionRefusal::UnknownService) => NO_SERVICE_FOR_NODES.into(),
                error => tls::explain(&error),
            })?;
        // Only the node number is checked here. Directory and cluster are checked with each message.
        if welcome.node_id != self.target.node_id {
            return Err(format!("is node {}, not node {}", welcome.node_id, self.target.node_id));
        }
        check_distance(self.target.cluster_version, welcome.cluster_version)?;
        let progress = TransferProgress::default();
        let io = progress.watch(io);
        let transport = ClientTransport::<PeerRequest, PeerResponse>::new(io, super::FRAME_BYTES_MAX);
        let new = PeerClient::new(tarpc::client::Config::default(), transport);
        let dispatch = spawn(async move {
            if let Err(error) = new.dispatch.await {
                tracing::debug!(target: LOG, %error, "connection to a peer ended");
            }
        });
        Ok(ConnectionState { client: new.client, dispatch, progress, waiting_since: Mutex::default() })
    }
}

/// Open connection that is not replaced after it is lost: for requests that must not overtake each other.
#[derive(Clone)]
pub(crate) struct OpenConnection {
    connection: PeerConnection,
    client: PeerClient,
    state: Weak<ConnectionState>,
}

impl OpenConnection {
    /// [`PeerConnection::call`] without dialling. The first poll of the returned future queues the request.
    /// So requests are sent in the order in which their futures are first polled.
    pub(crate) async fn call<T, F: Future<Output = RpcResult<T>>>(
        &self,
        deadline: Duration,
        call: impl FnOnce(PeerClient, tarpc::context::Context, Envelope) -> F,
    ) -> Result<T, CallError> {
        let asked = call(self.client.clone(), context(deadline), self.begin());
        let answer = tokio::time::timeout(deadline, asked).await.ok();
        self.end(answer, deadline).await
    }

    /// See [`PeerConnection::call_while_moving`].
    pub(crate) async fn call_while_moving<T, F: Future<Output = RpcResult<T>>>(
        &self,
        silence_max: Duration,
        call: impl FnOnce(PeerClient, tarpc::context::Context, Envelope) -> F,
    ) -> Result<T, CallError> {
        let asked = call(self.client.clone(), context(MOVING_MAX), self.begin());
        let Some(progress) = self.state.upgrade().map(|state| state.progress.clone()) else {
            return Err(CallError::Unreachable("the connection was closed".into()));
        };
        self.end(progress.wait(silence_max, asked).await, silence_max).await
    }

    /// Records the start of a call, and returns its envelope.
    fn begin(&self) -> Envelope {
        if let Some(state) = self.state.upgrade() {
            state.waiting_since.lock().get_or_insert_with(Instant::now);
        }
        let PeerTarget { node_id, admission, .. } = &self.connection.target;
        admission.envelope(*node_id)
    }

    /// Converts an answer, or a timeout, into the result of the call, and drops a failed connection.
    async fn end<T>(&self, answer: Option<RpcResult<T>>, waited: Duration) -> Result<T, CallError> {
        let has_answered = matches!(answer, Some(Ok(_) | Err(tarpc::client::RpcError::Server(_))));
        if has_answered && let Some(state) = self.state.upgrade() {
            *state.waiting_since.lock() = None;
        }
        let why = match answer {
            Some(Ok(answer)) => {
                let (result, is_other_cluster) = self.judge(answer);
                if is_other_cluster
                    && self.connection.target.addresses.has_several(self.connection.target.node_id)
                {
                    // This address belongs to a node of another cluster. The next connection uses the next
                    // address.
                    self.connection.forget(&self.state).await;
                }
                return result;
            }
            Some(Err(tarpc::client::RpcError::Server(error))) => {
                return Err(CallError::Declined(error.to_string()));
            }
            Some(Err(error)) => error.to_string(),
            None => format!("no answer within {} ms", waited.as_millis()),
        };
        self.connection.forget(&self.state).await;
        Err(CallError::Unreachable(why))
    }

    /// Returns the answer if this node accepts the data directory of the peer. The second result is
    /// true if the peer belongs to another cluster.
    fn judge<T>(&self, answer: Answer<T>) -> (Result<T, CallError>, bool) {
        let PeerTarget { node_id, admission, .. } = &self.connection.target;
        let (message, refusal) = match answer {
            Ok((by, answer)) => match admission.check_answer(&by) {
                Ok(()) => return (Ok(answer), false),
                Err(why) => (format!("node {node_id} is refused: {why}"), Some(why)),
            },
            Err(Declined::Refused(by, why)) => {
                admission.remember(&by, Some(why));
                (format!("node {node_id} refuses this one: {why}"), Some(why))
            }
            Err(Declined::Failed(why)) => (why, None),
        };
        (Err(CallError::Declined(message)), refusal == Some(MessageRefusal::OtherBootstrap))
    }
}

/// Time that a request with entries may take before the member counts as slow.
const SLOW_AFTER: Duration = Duration::from_secs(1);
/// Time for which a member counts as slow after its last slow request.
const SLOW_FOR: Duration = Duration::from_secs(5);
/// Time for which a member must keep refusing requests before this is reported.
const REFUSES_AFTER: Duration = Duration::from_secs(2);

/// Contacts with all members. Clones share them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Contacts(Arc<Mutex<BTreeMap<u64, Contact>>>);

impl Contacts {
    /// Returns the contact with this member.
    pub(crate) fn of(&self, member: u64) -> Contact {
        self.0.lock().entry(member).or_default().clone()
    }

    /// Returns the progress of each member that receives a transfer from this node.
    pub(crate) fn transfers(&self) -> BTreeMap<u64, TransferFigures> {
        self.0.lock().iter().filter_map(|(member, contact)| Some((*member, contact.transfer()?))).collect()
    }
}

/// State of the requests to one member. Clones share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Contact(Arc<Mutex<Seen>>);

#[derive(Debug, Default)]
struct Seen {
    /// Number of the next request.
    next: u64,
    /// Send times of the requests with entries that are in flight, by the number of the request. There are
    /// only a few, because the pipeline to the member limits them.
    under_way: BTreeMap<u64, Instant>,
    /// End of the last request that was slow.
    last_slow: Option<Instant>,
    refusal: Option<AppendRefusals>,
    /// Begin and progress of the transfer that the member is receiving, if any.
    transfer: Option<(Instant, TransferFigures)>,
}

#[derive(Debug)]
struct AppendRefusals {
    since: Instant,
    /// True if one of the refused requests had entries.
    had_entries: bool,
    why: String,
}

impl Contact {
    /// Counts a request with entries as in flight until the returned guard is dropped.
    pub(super) fn sending(&self) -> Sending {
        let mut seen = self.0.lock();
        let number = seen.next;
        seen.next += 1;
        seen.under_way.insert(number, Instant::now());
        Sending { contact: self.clone(), number }
    }

    /// Records that the member accepted a request. A heartbeat, which has no entries, does not end the
    /// refusal of entries.
    pub(crate) fn record_accepted(&self, has_entries: bool) {
        self.0.lock().refusal.take_if(|refusal| has_entries || !refusal.had_entries);
    }

    /// Records that the member answered a request with an error.
    pub(super) fn record_refused(&self, has_entries: bool, why: &str) {
        let mut seen = self.0.lock();
        let since = seen.refusal.as_ref().map_or_else(Instant::now, |refusal| refusal.since);
        let had_entries = has_entries || seen.refusal.as_ref().is_some_and(|refusal| refusal.had_entries);
        seen.refusal = Some(AppendRefusals { since, had_entries, why: why.to_owned() });
    }

    /// Records the begin and the progress of the transfer that the member is receiving; `None`: there is none.
    pub(crate) fn set_transfer(&self, progress: Option<(Instant, TransferFigures)>) {
        self.0.lock().transfer = progress;
    }

    /// Returns the progress of the transfer that the member is receiving, if any.
    pub(crate) fn transfer(&self) -> Option<TransferFigures> {
        // The time goes on while a transfer stalls, so its rate falls.
        let (began, figures) = self.0.lock().transfer?;
        Some(TransferFigures { elapsed_ms: began.elapsed().as_millis() as u64, ..figures })
    }

    /// Returns false while the member refuses entries, or receives a transfer.
    pub(crate) fn confirms_writes(&self) -> bool {
        self.refusal().is_none() && self.transfer().is_none()
    }

    /// Returns why the member refuses requests, if it has done so for [`REFUSES_AFTER`].
    pub(crate) fn refusal(&self) -> Option<String> {
        let seen = self.0.lock();
        let refusal = seen.refusal.as_ref().filter(|refusal| refusal.since.elapsed() >= REFUSES_AFTER)?;
        Some(refusal.why.clone())
    }

    /// Returns true if the member is, or was recently, slow to make entries durable.
    pub(crate) fn is_slow(&self) -> bool {
        let seen = self.0.lock();
        let oldest = seen.under_way.values().next();
        oldest.is_some_and(|sent| sent.elapsed() > SLOW_AFTER)
            || seen.last_slow.is_some_and(|slow| slow.elapsed() < SLOW_FOR)
    }
}

/// Guard of a request with entries in flight. If openraft drops the request before the answer arrives, the
/// time until the drop counts as its duration.
pub(super) struct Sending {
    contact: Contact,
    number: u64,
}

impl Drop for Sending {
    fn drop(&mut self) {
        let mut seen = self.contact.0.lock();
        if seen.under_way.remove(&self.number).is_some_and(|sent| sent.elapsed() > SLOW_AFTER) {
            seen.last_slow = Some(Instant::now());
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::io;

    use futures::future::BoxFuture;
    use kv_api::transport::{BoxIo, Welcome, preamble};
    use tokio::time::advance;

    use super::*;
    use crate::raft::peer::ENTRIES;
    use crate::raft::storage_tests::new_store;

    /// Dialer whose peer answers the handshake, and nothing after that. Counts the connections.
    #[derive(Default)]
    struct SilentPeer {
        connections: AtomicUsize,
    }

    impl Dialer for SilentPeer {
        fn dial<'a>(&'a self, _: &'a str) -> BoxFuture<'a, io::Result<BoxIo>> {
            self.connections.fetch_add(1, Ordering::Relaxed);
            let (ours, mut theirs) = tokio::io::duplex(1 << 16);
            tokio::spawn(async move {
                let welcome = Welcome { node_id: 2, ..Welcome::default() };
                preamble::answer(&mut theirs, |_| Ok(&welcome)).await.unwrap();
                std::future::pending::<()>().await;
            });
            Box::pin(async { Ok(Box::new(ours) as BoxIo) })
        }
    }

    /// Catches: a dead connection that is kept because each heartbeat is cancelled before its own deadline.
    #[tokio::test(start_paused = true)]
    async fn connection_without_any_answer_is_replaced() {
        let dialer = Arc::new(SilentPeer::default());
        let store = new_store();
        let admission = Admission::new(store.clone(), 1);
        let target = PeerTarget {
            node_id: 2,
            addresses: MemberAddresses::new(BTreeMap::from([(2, "peer".into())]), admission.clone()),
            dialer: dialer.clone() as Arc<dyn Dialer>,
            admission,
            cluster_version: 1,
        };
        let connection = PeerConnection::new(target, ENTRIES);
        let ask = async || {
            let call = connection.call(Duration::from_secs(10), async |peer, context, envelope| {
                peer.status(context, envelope).await
            });
            tokio::time::timeout(Duration::from_millis(100), call).await
        };
        let began = Instant::now();
        while began.elapsed() < RESPONSE_TIMEOUT {
            assert!(ask().await.is_err(), "the peer does not answer");
            assert_eq!(dialer.connections.load(Ordering::Relaxed), 1, "the peer may still answer");
        }
        assert!(ask().await.is_err());
        assert!(ask().await.is_err());
        assert_eq!(dialer.connections.load(Ordering::Relaxed), 2, "one new connection for both calls");
        store.stop();
    }

    #[tokio::test(start_paused = true)]
    async fn member_is_slow_while_a_request_is_late_and_shortly_after() {
        let contact = Contacts::default().of(2);
        let (late, quick) = (contact.sending(), contact.sending());
        drop(quick);
        assert!(!contact.is_slow());
        advance(SLOW_AFTER + Duration::from_millis(1)).await;
        assert!(contact.is_slow(), "it has not answered yet");
        drop(late);
        assert!(contact.is_slow(), "it has answered late");
        advance(SLOW_FOR).await;
        assert!(!contact.is_slow());
    }

    #[tokio::test(start_paused = true)]
    async fn heartbeat_does_not_hide_refused_entries() {
        let contact = Contacts::default().of(2);
        let (entries, heartbeat) = (true, false);
        contact.record_refused(entries, "no");
        assert_eq!(contact.refusal(), None, "a refusal is not reported at once");
        advance(REFUSES_AFTER).await;
        contact.record_accepted(heartbeat);
        assert_eq!(contact.refusal().as_deref(), Some("no"));
        contact.record_accepted(entries);
        assert_eq!(contact.refusal(), None);
    }
}
