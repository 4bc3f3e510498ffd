//! State that all clones of a client share: the nodes and the connections to them.

pub(crate) mod call;
pub(crate) mod connection;
pub(crate) mod endpoints;
pub(crate) mod own_node;
pub(crate) mod reply;
pub(crate) mod retry;
pub(crate) mod short_calls;

use std::{future::Future, ops::Range, sync::Arc, time::Duration};

use futures::future::BoxFuture;
use kv_api::{
    kv::{KvRequest, KvResponse},
    members::BootstrapId,
    ranges::{MapStamp, MappedGroup},
    transport::{Dialer, Hello, Service, Welcome, client::connect_as},
    users::Token,
};
use parking_lot::Mutex;
use tokio::{sync::Semaphore, time::Instant};

use crate::{
    Error,
    error::AttemptFailure,
    group::connection::{
        AdminRpc, ConnectionGuard, DialOptions, KnownCluster, KvRpc, NodeConnection, Rpc, SharedConnection,
    },
    group::endpoints::{Endpoint, Endpoints, Nodes, Route, Size},
    group::own_node::OwnNode,
    group::reply::ReplySlot,
    group::retry::{Jitter, Repeat, RunningAttempt, SILENCE_MAX},
    group::short_calls::{ShortWrites, ValueSizePredictor},
};

/// Time between two questions whether a silent leader was replaced.
const QUESTION_INTERVAL: Duration = Duration::from_millis(500);
/// Maximum time in which a node that works answers a new connection.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// Deadline for asking a node for the addresses of the cluster's nodes.
const LEARN_DEADLINE: Duration = Duration::from_secs(5);
/// Number of watchers of a client that ask again at short intervals.
pub(crate) const SHORT_WAITS_MAX: usize = 128;

/// State that all clones of a client share for one cluster. In a store with ranges, each group has one.
pub(crate) struct ClientInner {
    endpoints: Endpoints,
    dialer: Arc<dyn Dialer>,
    pub(crate) own_node: Option<Arc<dyn OwnNode>>,
    token: Option<Token>,
    connect_timeout: Duration,
    pub(crate) retry_unknown_writes: bool,
    pub(crate) jitter: Jitter,
    /// False if the writes of a session count from 1, so that a simulation is reproducible.
    pub(crate) numbers_by_clock: bool,
    /// The process that has created the client.
    process: u32,
    pub(crate) short_writes: ShortWrites,
    pub(crate) value_sizes: ValueSizePredictor,
    pub(crate) short_waits: Semaphore,
    /// What is known about the cluster. Attempts to connect share it.
    cluster: Arc<Mutex<KnownCluster>>,
    /// Age of the client's map, so that a new connection does not receive the map again. All groups share it.
    map_stamp: Arc<Mutex<MapStamp>>,
}

impl ClientInner {
    pub(crate) fn new(
        endpoints: Endpoints,
        dialer: Arc<dyn Dialer>,
        own_node: Option<Arc<dyn OwnNode>>,
        token: Option<Token>,
        connect_timeout: Duration,
        retry_unknown_writes: bool,
        seed: Option<u64>,
    ) -> Self {
        Self {
            endpoints,
            dialer,
            own_node,
            token,
            connect_timeout,
            retry_unknown_writes,
            jitter: Jitter::new(seed),
            numbers_by_clock: seed.is_none(),
            process: std::process::id(),
            short_writes: ShortWrites::default(),
            value_sizes: ValueSizePredictor::default(),
            short_waits: Semaphore::new(SHORT_WAITS_MAX),
            cluster: Arc::default(),
            map_stamp: Arc::default(),
        }
    }

    /// Returns the state for another group of the store, with the same settings.
    pub(crate) fn for_group(&self, group: &MappedGroup) -> Self {
        let (own_node, seed) = (None, (!self.numbers_by_clock).then(|| self.random()));
        Self {
            process: self.process,
            cluster: Arc::new(Mutex::new(KnownCluster::of_group(group.cluster))),
            map_stamp: Arc::clone(&self.map_stamp),
            ..Self::new(
                self.endpoints.with_addresses(&group.addresses),
                Arc::clone(&self.dialer),
                own_node,
                self.token.clone(),
                self.connect_timeout,
                self.retry_unknown_writes,
                seed,
            )
        }
    }

    /// Returns the identity of the cluster; all zero while it is not known.
    pub(crate) fn identity(&self) -> BootstrapId {
        self.cluster.lock().identity()
    }

    /// Makes further calls use connections that have told their node that this client knows ranges.
    pub(crate) fn announce_ranges(&self) {
        self.cluster.lock().record_ranges();
    }

    pub(crate) fn add_addresses(&self, addresses: &[String]) {
        self.endpoints.nodes.add(addresses);
    }

    pub(crate) fn set_map_stamp(&self, stamp: MapStamp) {
        *self.map_stamp.lock() = stamp;
    }

    pub(crate) fn endpoint_addresses(&self) -> Vec<String> {
        self.endpoints.configured_addresses()
    }

    pub(crate) fn first_endpoint(&self) -> Arc<Endpoint> {
        self.endpoints.nth(0)
    }

    /// Makes attempts until one succeeds, and returns its reply.
    pub(crate) fn run<T: Send, F: Future<Output = Result<T, AttemptFailure>> + Send>(
        &self,
        route: &Route,
        repeat: Repeat,
        until: Instant,
        attempt: impl Fn(Arc<Endpoint>) -> F + Sync,
    ) -> impl Future<Output = Result<T, Error>> {
        self.run_within(route, repeat, Instant::now()..until, attempt)
    }

    /// [`run`](Self::run) for a call during which a node may be silent until the start of `time`.
    pub(crate) async fn run_within<T: Send, F: Future<Output = Result<T, AttemptFailure>> + Send>(
        &self,
        route: &Route,
        repeat: Repeat,
        time: Range<Instant>,
        attempt: impl Fn(Arc<Endpoint>) -> F + Sync,
    ) -> Result<T, Error> {
        let slot = &ReplySlot::new();
        let attempt = &attempt;
        let start =
            |endpoint| -> RunningAttempt<'_> { Box::pin(async move { slot.keep(attempt(endpoint).await) }) };
        slot.reply(self.run_attempts(route, repeat, time, &start).await)
    }

    #[inline(never)]
    fn run_attempts<'a: 'b, 'b>(
        &'a self,
        route: &'b Route,
        repeat: Repeat,
        time: Range<Instant>,
        attempt: &'b (dyn Fn(Arc<Endpoint>) -> RunningAttempt<'a> + Sync),
    ) -> BoxFuture<'b, Result<(), Error>> {
        // The child would share the sessions of its parent, and lacks the threads that serve the connections.
        if repeat != Repeat::Read && std::process::id() != self.process {
            let why = "this client was created before a fork: create a new one";
            return Box::pin(std::future::ready(Err(Error::Invalid(why.into()))));
        }
        let replaced = |endpoint| self.wait_until_replaced(endpoint);
        Box::pin(retry::run(&self.endpoints, &self.jitter, route, repeat, time, attempt, replaced))
    }

    /// Returns the addresses of all known nodes.
    pub(crate) fn all_addresses(&self) -> Vec<String> {
        [self.endpoints.configured_addresses(), self.endpoints.others()].concat()
    }

    /// Waits until this node is silent, also to a new connection, and the other nodes name a new leader. Returns the reason
    /// for the error of a call to the silent node.
    #[inline(never)]
    fn wait_until_replaced(&self, silent: Arc<Endpoint>) -> BoxFuture<'_, String> {
        Box::pin(async move {
            let (former_leader, begun) = (self.endpoints.nodes.leader(), Instant::now());
            loop {
                let silence = silent.progress.silence().min(begun.elapsed());
                if silence < SILENCE_MAX {
                    tokio::time::sleep(SILENCE_MAX - silence).await;
                    continue;
                }
                let until = Instant::now() + SILENCE_MAX;
                if let Some(other) = self.endpoints.other_than(&silent)
                    && let Ok(connection) = self.connect(&other, Size::Small, until).await
                    && let Ok(KvResponse::Nodes(Ok(addresses))) =
                        connection.call(KvRequest::Nodes {}, until).await
                    && let Some(leader) = addresses.into_iter().next()
                {
                    // Behind port mappings, the silent node has another address than other nodes name. But if they name another
                    // leader than before, there is a new one.
                    let is_another = former_leader.as_ref().is_some_and(|former| *former != leader)
                        || self.is_another_node(&leader, &silent, until).await;
                    if is_another && !self.accepts_connections(&silent).await {
                        return format!("{}: no answer, and {leader} leads now", silent.address);
                    }
                }
                tokio::time::sleep(QUESTION_INTERVAL).await;
            }
        })
    }

    /// Returns a connection to a node. Also asks the node for the list of nodes if that is due.
    pub(crate) async fn connect(
        &self,
        endpoint: &Endpoint,
        size: Size,
        until: Instant,
    ) -> Result<ConnectionGuard<KvRpc>, AttemptFailure> {
        let in_use = endpoint.connection(size);
        let inner = self.open(&in_use, endpoint, until).await?;
        if self.endpoints.nodes.is_request_due() {
            tokio::spawn(learn(Arc::clone(&inner), self.endpoints.nodes.clone()));
        }
        Ok(ConnectionGuard { inner, in_use })
    }

    /// Returns a number that no other client is likely to get, unless it has the same seed.
    pub(crate) fn random(&self) -> u64 {
        self.jitter.next()
    }

    /// Records that a write has succeeded.
    pub(crate) fn record_write(&self) {
        self.cluster.lock().record_write();
    }

    pub(crate) async fn connect_admin(
        &self,
        endpoint: &Endpoint,
        until: Instant,
    ) -> Result<Arc<NodeConnection<AdminRpc>>, AttemptFailure> {
        self.open(&endpoint.admin, endpoint, until).await
    }

    async fn open<R: Rpc>(
        &self,
        connection: &SharedConnection<R>,
        endpoint: &Endpoint,
        until: Instant,
    ) -> Result<Arc<NodeConnection<R>>, AttemptFailure> {
        let known = *self.cluster.lock();
        let connection = match connection.get_if_open(known) {
            Some(connection) => connection,
            None => self.dial(connection, endpoint, until).await?,
        };
        endpoint.record_connection(connection.node_id);
        Ok(connection)
    }

    #[inline(never)]
    fn dial<'a, R: Rpc>(
        &'a self,
        connection: &'a SharedConnection<R>,
        endpoint: &'a Endpoint,
        until: Instant,
    ) -> BoxFuture<'a, Result<Arc<NodeConnection<R>>, AttemptFailure>> {
        Box::pin(async move {
            let options = DialOptions {
                dialer: Arc::clone(&self.dialer),
                own_node: self.own_node.clone(),
                token: self.token.clone(),
                endpoint: endpoint.address.clone(),
                timeout: retry::time_for_attempt(until, self.connect_timeout),
                progress: endpoint.progress.clone(),
                map_stamp: self.map_stamp.lock().clone(),
            };
            let (cluster, address) = (self.cluster.clone(), endpoint.address.clone());
            let nodes = self.endpoints.nodes.clone();
            let admit = move |welcome: &Welcome| {
                nodes.request_soon();
                let mut known = cluster.lock();
                let is_ours = known.admit(welcome.cluster());
                is_ours.then_some(*known).ok_or(Error::ForeignCluster { endpoint: address })
            };
            let known = *self.cluster.lock();
            let connecting = connection.get(options, known, admit);
            match tokio::time::timeout_at(endpoint.connect_until(until), connecting).await {
                Ok(connected) => connected.map_err(AttemptFailure::Connect),
                Err(_) => {
                    Err(AttemptFailure::NotSent(format!("{}: no connection in time", endpoint.address)))
                }
            }
        })
    }
}

impl ClientInner {
    /// Returns true if something answers a new connection to this endpoint, or refuses it. A node that is only slow, or
    /// finishes its calls before it stops, does one of the two.
    async fn accepts_connections(&self, endpoint: &Endpoint) -> bool {
        let hello = Hello::new(Service::KV, self.token.clone());
        tokio::time::timeout(PROBE_TIMEOUT, connect_as(&*self.dialer, &endpoint.address, &hello))
            .await
            .is_ok()
    }

    /// Returns true if a node with another number than `known` answers at this address.
    async fn is_another_node(&self, address: &str, known: &Endpoint, until: Instant) -> bool {
        let endpoint = self.endpoints.pick(&Route::Only(address.to_owned()));
        address != known.address
            && self
                .connect(&endpoint, Size::Small, until)
                .await
                .is_ok_and(|found| known.is_not(found.node_id))
    }
}

/// Asks a node for the addresses of the cluster's nodes. The client needs them, because over time other nodes may
/// replace all those that it was configured with.
#[inline(never)]
fn learn(connection: Arc<NodeConnection<KvRpc>>, nodes: Nodes) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        match connection.call(KvRequest::Nodes {}, Instant::now() + LEARN_DEADLINE).await {
            Ok(KvResponse::Nodes(Ok(addresses))) => nodes.set(&connection.endpoint, addresses),
            other => tracing::debug!(?other, "the nodes of the cluster are not known"),
        }
    })
}

/// Starts a call of a stream on a task of its own, so that it is not late while nobody polls the stream. Dropping the
/// result ends the call.
pub(crate) fn in_background<T: Send + 'static>(
    call: BoxFuture<'static, Result<T, Error>>,
) -> impl Future<Output = Result<T, Error>> + Send {
    let mut task = tokio::task::JoinSet::new();
    task.spawn(call);
    async move {
        let ended = task.join_next().await.and_then(Result::ok);
        ended.unwrap_or_else(|| Err(Error::Failed("the task of a call has ended without a result".into())))
    }
}
