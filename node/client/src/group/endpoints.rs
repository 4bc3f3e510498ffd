//! Choice of the node for a request.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU32, AtomicU64, AtomicUsize, Ordering},
    },
    time::Duration,
};

use kv_api::transport::TransferProgress;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::{
    error::AttemptFailure,
    group::connection::{AdminRpc, InUse, KvRpc, SharedConnection},
    group::short_calls::{SMALL_BYTES, ShortReads},
};

/// Maximum number of addresses learned from nodes. A cluster has fewer nodes.
const LEARNED_MAX: usize = 64;
/// Minimum time between two requests for the list of nodes. Such a request goes to a node that is called
/// anyway.
const LEARN_INTERVAL: Duration = Duration::from_secs(5);
/// Time for which an unreachable endpoint is avoided: round-robin calls skip it, and calls do not go to it even if
/// the list of nodes names it as the leader.
const AVOID_TIME: Duration = Duration::from_secs(10);
/// The same for an address that only a node has named, and at which no node has ever answered. Clients behind port
/// mappings never reach these addresses.
const AVOID_TIME_OF_UNKNOWN: Duration = Duration::from_secs(60);
/// Time that a call waits for a connection to such an address before it tries another one. The attempt to connect
/// continues meanwhile, so a later call finds the connection of a distant node.
const PATIENCE_WITH_UNKNOWN: Duration = Duration::from_millis(250);
/// If this many consecutive connections close without an answer, the server is not a kvnode. Fewer may be a
/// kvnode that is stopping.
pub(crate) const CLOSED_MAX: u32 = 3;
/// Time by which a piece or a part of a long value may exceed its deadline while bytes move. Several share the link.
const SLOW_LINK_TIME: Duration = Duration::from_secs(600);
/// Number of waiting calls on a connection at which another one is opened.
const WAITING_CALLS_MAX: usize = 128;
/// Time for which [`Route::First`] avoids the first endpoint after a failure.
const AVOID_TIME_OF_FIRST: Duration = Duration::from_secs(2);

/// Choice of the node for a call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Route {
    /// The leader, if it is known. Otherwise any node, which will name the leader.
    Leader,
    /// The first endpoint, unless it has just failed. Then as [`Route::Leader`].
    First,
    /// Each node in turn.
    Spread,
    /// Any node; the same one until it fails.
    Any,
    /// This node and no other.
    Only(String),
    /// This node for each second attempt, beginning with the first. Otherwise as [`Route::Leader`].
    Preferring(String),
}

/// Size of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Size {
    /// Request and reply have at most 64 KiB each.
    Small,
    /// Request or reply may be larger.
    Bulk,
    /// The call may wait long at the node.
    Waiting,
}

impl Size {
    pub(crate) fn of(bytes: u64) -> Self {
        if bytes <= SMALL_BYTES { Self::Small } else { Self::Bulk }
    }
}

/// A node and the connections to it.
pub(crate) struct Endpoint {
    pub(crate) address: String,
    /// True if a kvnode has ever answered at this address. Then a connection that closes without an answer
    /// means that this kvnode restarts, not that the address belongs to another program.
    pub(crate) is_kvnode: AtomicBool,
    /// Number of consecutive connections that closed without an answer.
    pub(crate) closed_connections: AtomicU32,
    /// Time at which the node last accepted or sent bytes.
    pub(crate) progress: TransferProgress,
    /// True if the user has given this address. Otherwise a node has named it.
    is_given: bool,
    /// Number of the node that last answered at this address; 0: none yet.
    node_id: AtomicU64,
    /// Time of the last failure to reach the node; `None` after a success.
    last_failure: Mutex<Option<Instant>>,
    /// True if `last_failure` has a time. Successful calls read only this.
    has_failed: AtomicBool,
    pub(crate) admin: Arc<SharedConnection<AdminRpc>>,
    pub(crate) short_reads: ShortReads,
    /// Connection for small calls.
    small: Arc<SharedConnection<KvRpc>>,
    /// Connections for bulk calls.
    bulk: Vec<Arc<SharedConnection<KvRpc>>>,
    /// Connections for waiting calls.
    waiting: Mutex<Vec<Arc<SharedConnection<KvRpc>>>>,
}

impl Endpoint {
    fn new(address: String, is_given: bool, bulk_connections: usize) -> Arc<Self> {
        Arc::new(Self {
            address,
            is_given,
            node_id: AtomicU64::new(0),
            has_failed: AtomicBool::new(false),
            is_kvnode: AtomicBool::new(false),
            closed_connections: AtomicU32::new(0),
            progress: TransferProgress::default(),
            last_failure: Mutex::default(),
            admin: Arc::default(),
            short_reads: ShortReads::default(),
            small: Arc::default(),
            bulk: std::iter::repeat_with(Arc::default).take(bulk_connections).collect(),
            waiting: Mutex::default(),
        })
    }

    /// Records the result of an attempt to reach the node.
    pub(crate) fn set_reached(&self, was_reached: bool) {
        *self.last_failure.lock() = (!was_reached).then(Instant::now);
        self.has_failed.store(!was_reached, Ordering::Relaxed);
    }

    /// Records that there is a connection to this node.
    pub(crate) fn record_connection(&self, node_id: u64) {
        self.is_kvnode.store(true, Ordering::Relaxed);
        self.node_id.store(node_id, Ordering::Relaxed);
        if self.has_failed.load(Ordering::Relaxed) {
            let was_reached = true;
            self.set_reached(was_reached);
        }
    }

    /// Returns true if the node at this address has another number than this.
    pub(crate) fn is_not(&self, node_id: u64) -> bool {
        let known = self.node_id.load(Ordering::Relaxed);
        known != 0 && known != node_id
    }

    /// Returns false for an address that only a node has named, and at which no node has ever answered.
    fn is_known(&self) -> bool {
        self.is_given || self.is_kvnode.load(Ordering::Relaxed)
    }

    fn was_unreachable_recently(&self) -> bool {
        let avoid_time = if self.is_known() { AVOID_TIME } else { AVOID_TIME_OF_UNKNOWN };
        self.last_failure.lock().is_some_and(|failure| failure.elapsed() < avoid_time)
    }

    /// Returns the time until which a call waits for a connection. `until`: its deadline.
    pub(crate) fn connect_until(&self, until: Instant) -> Instant {
        if self.is_known() { until } else { until.min(Instant::now() + PATIENCE_WITH_UNKNOWN) }
    }

    /// Makes a call that may end up to [`SLOW_LINK_TIME`] after `until`, unless the node is silent for as long as is left
    /// until then. `call` gets the later deadline.
    pub(crate) async fn while_bytes_move<T, F: Future<Output = Result<T, AttemptFailure>>>(
        &self,
        until: Instant,
        call: impl FnOnce(Instant) -> F,
    ) -> Result<T, AttemptFailure> {
        let silence_max = until.saturating_duration_since(Instant::now());
        let answer = self.progress.wait(silence_max, call(until + SLOW_LINK_TIME)).await;
        answer.unwrap_or(Err(AttemptFailure::Late { sent: true }))
    }

    /// Returns the connection for a call. Bulk calls get the least used one. If several are used equally, they
    /// get the first, so that no connection is opened needlessly.
    pub(crate) fn connection(&self, size: Size) -> InUse<KvRpc> {
        let bulk = match size {
            Size::Small => None,
            Size::Bulk => self.bulk.iter().min_by_key(|connection| connection.in_use()),
            Size::Waiting => return self.waiting_connection(),
        };
        bulk.unwrap_or(&self.small).enter()
    }

    fn waiting_connection(&self) -> InUse<KvRpc> {
        let mut connections = self.waiting.lock();
        match connections.iter().find(|connection| connection.in_use() < WAITING_CALLS_MAX) {
            Some(connection) => connection.enter(),
            None => connections.push_mut(Arc::default()).enter(),
        }
    }
}

/// List of the cluster's nodes, as a node has sent it. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct Nodes(Arc<Mutex<NodeList>>);

#[derive(Default)]
struct NodeList {
    /// Time of the last request for the list; `None` if the next call must request it.
    requested: Option<Instant>,
    addresses: Vec<String>,
    /// Address of the leader. `None` if it is not known, or could not be reached.
    leader: Option<String>,
    /// Address of the last listed leader that could not be reached. It is not used again until another node leads:
    /// clients behind a port mapping never reach it, and each attempt would delay a read.
    unreached_leader: Option<String>,
}

impl Nodes {
    /// Returns true if it is time to ask a node for the list. After that, this function returns false for
    /// [`LEARN_INTERVAL`].
    pub(crate) fn is_request_due(&self) -> bool {
        let mut nodes = self.0.lock();
        let is_request_due = nodes.requested.is_none_or(|requested| requested.elapsed() >= LEARN_INTERVAL);
        if is_request_due {
            nodes.requested = Some(Instant::now());
        }
        is_request_due
    }

    /// Makes [`is_request_due`](Self::is_request_due) return true at the next call. Used after a new
    /// connection, because a new node may have replaced an old one.
    pub(crate) fn request_soon(&self) {
        self.0.lock().requested = None;
    }

    /// Replaces the list by `addresses`, which the node at `sender` has sent. The first address is that of the
    /// leader.
    ///
    /// Adds the sender if it is not in the list. A node that joins or was down may know only old nodes, which
    /// may all have been removed. Without the sender, the client would then never find the cluster again.
    pub(crate) fn set(&self, sender: &str, mut addresses: Vec<String>) {
        let leader = addresses.first().cloned();
        let mut nodes = self.0.lock();
        if nodes.unreached_leader == leader {
            nodes.leader = None;
        } else {
            (nodes.leader, nodes.unreached_leader) = (leader, None);
        }
        if !addresses.iter().any(|address| address == sender) {
            addresses.insert(0, sender.to_owned());
        }
        addresses.truncate(LEARNED_MAX);
        nodes.addresses = addresses;
    }

    /// Adds addresses that another group has named. They stay until a node sends the next list.
    pub(crate) fn add(&self, addresses: &[String]) {
        let known = &mut self.0.lock().addresses;
        known.retain(|address| !addresses.contains(address));
        known.splice(..0, addresses.iter().cloned());
        known.truncate(LEARNED_MAX);
    }

    /// Returns the address of the leader, as a node has named it.
    pub(crate) fn leader(&self) -> Option<String> {
        self.0.lock().leader.clone()
    }

    /// Forgets the listed leader if it is this endpoint. Remembers its address if it could not be reached.
    fn avoid_leader(&self, endpoint: &Endpoint) {
        let mut nodes = self.0.lock();
        if let Some(leader) = nodes.leader.take_if(|leader| *leader == endpoint.address) {
            nodes.unreached_leader = endpoint.was_unreachable_recently().then_some(leader);
        }
    }
}

/// All nodes that this client knows.
pub(crate) struct Endpoints {
    configured: Vec<Arc<Endpoint>>,
    /// Current nodes of the cluster. They may have replaced the configured ones.
    pub(crate) nodes: Nodes,
    /// Endpoints that are not configured, by address.
    learned: Mutex<BTreeMap<String, Arc<Endpoint>>>,
    /// Leader that a node has named in an answer. It takes precedence over the leader in `nodes`.
    leader: Mutex<Option<Arc<Endpoint>>>,
    /// Number of the endpoint for [`Route::Any`], and for [`Route::Leader`] while no leader is known. It changes
    /// only when that endpoint fails.
    current: AtomicUsize,
    /// Number of the next endpoint for [`Route::Spread`].
    spread: AtomicUsize,
    /// Number of bulk connections to each endpoint.
    bulk_connections: usize,
    /// Time at which the first endpoint was last avoided.
    first_avoided: Mutex<Option<Instant>>,
}

impl Endpoints {
    pub(crate) fn new(addresses: Vec<String>, bulk_connections: usize) -> Self {
        let is_given = true;
        let endpoint = |address| Endpoint::new(address, is_given, bulk_connections);
        Self {
            configured: addresses.into_iter().map(endpoint).collect(),
            nodes: Nodes::default(),
            learned: Mutex::default(),
            leader: Mutex::default(),
            current: AtomicUsize::new(0),
            spread: AtomicUsize::new(0),
            bulk_connections,
            first_avoided: Mutex::default(),
        }
    }

    /// Returns other endpoints with the same settings.
    pub(crate) fn with_addresses(&self, addresses: &[String]) -> Self {
        Self::new(addresses.iter().take(LEARNED_MAX).cloned().collect(), self.bulk_connections)
    }

    pub(crate) fn configured_addresses(&self) -> Vec<String> {
        self.configured.iter().map(|endpoint| endpoint.address.clone()).collect()
    }

    /// Returns the number of endpoints that the user has given.
    pub(crate) fn configured_count(&self) -> usize {
        self.configured.len()
    }

    /// Returns the number of endpoints, including learned ones.
    pub(crate) fn count(&self) -> usize {
        let nodes = self.nodes.0.lock();
        self.configured.len() + nodes.addresses.iter().filter(|address| self.is_other(address)).count()
    }

    /// Returns an endpoint other than this one, for a question about it. Another call returns another one.
    pub(crate) fn other_than(&self, endpoint: &Arc<Endpoint>) -> Option<Arc<Endpoint>> {
        let mut next = (0..self.count()).map(|_| self.nth(self.spread.fetch_add(1, Ordering::Relaxed)));
        next.find(|other| !Arc::ptr_eq(other, endpoint))
    }

    /// Returns the addresses of the cluster's nodes that are not configured.
    pub(crate) fn others(&self) -> Vec<String> {
        self.nodes.0.lock().addresses.iter().filter(|address| self.is_other(address)).cloned().collect()
    }

    fn is_other(&self, address: &str) -> bool {
        self.configured.iter().all(|known| known.address != address)
    }

    /// Returns the endpoint for the next attempt.
    pub(crate) fn pick(&self, route: &Route) -> Arc<Endpoint> {
        let leader = self.leader.lock().clone();
        match (route, leader) {
            (Route::Only(address), _) => self.named(address),
            (Route::First, _)
                if self.first_avoided.lock().is_none_or(|at| at.elapsed() > AVOID_TIME_OF_FIRST) =>
            {
                self.nth(0)
            }
            (Route::Leader | Route::First | Route::Preferring(_), Some(leader)) => leader,
            (Route::Leader | Route::First | Route::Preferring(_), None) => {
                self.listed_leader().unwrap_or_else(|| self.nth(self.current.load(Ordering::Relaxed)))
            }
            (Route::Any, _) => self.nth(self.current.load(Ordering::Relaxed)),
            (Route::Spread, _) => {
                let next = || self.nth(self.spread.fetch_add(1, Ordering::Relaxed));
                let mut round = (0..self.count()).map(|_| next());
                round.find(|endpoint| !endpoint.was_unreachable_recently()).unwrap_or_else(|| self.nth(0))
            }
        }
    }

    /// Returns the leader according to the last list of nodes. Reads go there directly: every node answers
    /// them, but a follower first has to ask the leader.
    fn listed_leader(&self) -> Option<Arc<Endpoint>> {
        let address = self.nodes.0.lock().leader.clone()?;
        Some(self.named(&address)).filter(|endpoint| !endpoint.was_unreachable_recently())
    }

    /// Records the leader that the node at `sender` has named. Returns false if the client does not know how to
    /// reach it.
    ///
    /// Behind port mappings, such as `ssh -L` or `docker -p`, the named address cannot be reached. The leader is then
    /// the endpoint at which a node with this number has answered.
    pub(crate) fn set_leader(&self, sender: &Arc<Endpoint>, node_id: u64, address: &str) -> bool {
        let named = self.named(address);
        let is_leader = |other: &&Arc<Endpoint>| {
            other.node_id.load(Ordering::Relaxed) == node_id
                && !Arc::ptr_eq(other, sender)
                && !other.was_unreachable_recently()
        };
        let leader = if named.is_kvnode.load(Ordering::Relaxed) && !named.was_unreachable_recently() {
            Some(named)
        } else {
            let mapped = self.configured.iter().find(is_leader).cloned();
            mapped.or_else(|| Some(named).filter(|named| !named.was_unreachable_recently()))
        };
        let is_reachable = leader.is_some();
        *self.leader.lock() = leader;
        is_reachable
    }

    /// Makes the next call for the leader go to this address, although it could not be reached recently.
    pub(crate) fn try_leader_again(&self, address: &str) {
        *self.leader.lock() = Some(self.named(address));
    }

    /// Makes sure that the next call does not go to this endpoint, if there is another one.
    pub(crate) fn avoid(&self, endpoint: &Arc<Endpoint>) {
        let mut leader = self.leader.lock();
        if leader.as_ref().is_some_and(|leader| Arc::ptr_eq(leader, endpoint)) {
            *leader = None;
        }
        drop(leader);
        self.nodes.avoid_leader(endpoint);
        if self.configured.first().is_some_and(|first| Arc::ptr_eq(first, endpoint)) {
            *self.first_avoided.lock() = Some(Instant::now());
        }
        let current = self.current.load(Ordering::Relaxed);
        if Arc::ptr_eq(&self.nth(current), endpoint) {
            // Advances only from `current`: callers that see the same failure at the same time must not skip a
            // second endpoint.
            let _ = self.current.compare_exchange(
                current,
                current.wrapping_add(1),
                Ordering::Relaxed,
                Ordering::Relaxed,
            );
        }
    }

    /// Returns an endpoint by its number. The configured endpoints come first, then the others. Numbers after
    /// the last one begin again at the first endpoint.
    pub(crate) fn nth(&self, n: usize) -> Arc<Endpoint> {
        let others = self.others();
        let index = n.checked_rem(self.configured.len() + others.len()).unwrap_or(0);
        match self.configured.get(index) {
            Some(endpoint) => Arc::clone(endpoint),
            None => self.named(others.get(index - self.configured.len()).map_or("", String::as_str)),
        }
    }

    /// Returns the endpoint with this address. Creates it if the client does not know the address yet.
    pub(crate) fn named(&self, address: &str) -> Arc<Endpoint> {
        if let Some(endpoint) = self.configured.iter().find(|endpoint| endpoint.address == address) {
            return Arc::clone(endpoint);
        }
        let mut learned = self.learned.lock();
        // A cluster has fewer nodes, so some of these endpoints are those of removed nodes. Delete them all:
        // an endpoint that is still needed is created again when a call uses it.
        if learned.len() >= LEARNED_MAX && !learned.contains_key(address) {
            learned.clear();
        }
        let is_given = false;
        let new = || Endpoint::new(address.to_owned(), is_given, self.bulk_connections);
        Arc::clone(learned.entry(address.to_owned()).or_insert_with(new))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BULK_CONNECTIONS: usize = 1;

    /// Catches: reads that go to a follower, which must first ask the leader; a client that repeatedly tries an
    /// address that it cannot reach.
    #[test]
    fn calls_go_to_the_listed_leader_until_it_fails() {
        let endpoints = Endpoints::new(vec!["a:1".into(), "b:1".into()], BULK_CONNECTIONS);
        let leader = || endpoints.pick(&Route::Leader).address.clone();
        // Node a sends the list of nodes. The first address is that of the leader.
        let list = |leader: &str, other: &str| endpoints.nodes.set("a:1", vec![leader.into(), other.into()]);
        assert_eq!(leader(), "a:1");
        list("b:1", "a:1");
        assert_eq!((leader(), endpoints.pick(&Route::Any).address.clone()), ("b:1".into(), "a:1".into()));
        assert!(endpoints.set_leader(&endpoints.named("b:1"), 1, "a:1"));
        assert_eq!(leader(), "a:1", "the last answer of a node counts more than the list");
        endpoints.avoid(&endpoints.named("a:1"));
        endpoints.avoid(&endpoints.named("b:1"));
        assert_eq!(endpoints.listed_leader().map(|leader| leader.address.clone()), None, "b has failed");
        list("b:1", "a:1");
        assert_eq!(leader(), "b:1", "b is still listed, and may have recovered");
        endpoints.named("b:1").set_reached(false);
        endpoints.avoid(&endpoints.named("b:1"));
        // As if `AVOID_TIME` had passed: the client must avoid b even then.
        endpoints.named("b:1").set_reached(true);
        list("b:1", "a:1");
        assert_eq!(leader(), "a:1", "b could not be reached");
        list("a:1", "b:1");
        list("b:1", "a:1");
        assert_eq!(leader(), "b:1", "b leads again");
    }

    /// Catches: a client behind port mappings that asks the same follower for ever, because it only tries the address
    /// that this follower names.
    #[test]
    fn leader_is_found_by_its_number_if_its_address_cannot_be_reached() {
        let endpoints = Endpoints::new(vec!["mapped:1".into(), "mapped:2".into()], BULK_CONNECTIONS);
        let [first, second] = ["mapped:1", "mapped:2"].map(|address| endpoints.named(address));
        let leader = || endpoints.pick(&Route::Leader).address.clone();
        first.record_connection(1);
        assert!(endpoints.set_leader(&first, 2, "inside:2"));
        assert_eq!(leader(), "inside:2", "the client does not know yet that it cannot reach this address");
        endpoints.named("inside:2").set_reached(false);
        endpoints.avoid(&endpoints.named("inside:2"));
        assert!(!endpoints.set_leader(&first, 2, "inside:2"));
        endpoints.avoid(&first);
        assert_eq!(leader(), "mapped:2", "the next given endpoint may be the leader");
        second.record_connection(2);
        assert!(endpoints.set_leader(&first, 2, "inside:2"));
        assert_eq!(leader(), "mapped:2");
        // Node 2 has another address now, at which it answers.
        second.set_reached(false);
        endpoints.named("new:2").record_connection(2);
        assert!(endpoints.set_leader(&first, 2, "new:2"));
        assert_eq!(leader(), "new:2");
    }

    /// Catches: a client that accepts the empty list of a joining node, and then knows only its configured
    /// address, at which no node runs any more.
    #[test]
    fn the_sender_of_an_outdated_list_stays_known() {
        let endpoints = Endpoints::new(vec!["gone:1".into()], BULK_CONNECTIONS);
        endpoints.nodes.set("joining:3", vec![]);
        assert_eq!(endpoints.others(), ["joining:3"]);
        endpoints.nodes.set("joining:3", vec!["gone:1".into(), "gone:2".into()]);
        assert_eq!(endpoints.others(), ["joining:3", "gone:2"]);
        endpoints.nodes.set("joining:3", vec!["new:4".into(), "joining:3".into()]);
        assert_eq!(endpoints.others(), ["new:4", "joining:3"]);
    }
}
