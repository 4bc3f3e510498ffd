//! The client: its settings and deadlines.

use std::{sync::Arc, time::Duration};

use futures::future::BoxFuture;
use kv_api::{
    Limits,
    kv::{ByteRange, Consistency, KvRequest, Revision},
    ranges::{FIRST_GROUP, GroupId, StoreMap},
    transport::{Dialer, TcpDialer, Tls, TlsContext, TlsDialer},
    users::Token,
};
use tokio::time::Instant;

use crate::{
    Error, IntoEndpoints,
    group::ClientInner,
    group::call::{GroupCall, reply_of},
    group::endpoints::{Endpoint, Endpoints, Route, Size},
    group::own_node::OwnNode,
    group::retry::Repeat,
    object::{ObjectReader, ObjectWriter},
    read::KeyReader,
    routing::{KeyRouter, Sought},
    upload::UnfinishedUploads,
    write::BatchWriter,
};

/// Default deadline of a call, without the time for long values; see [`Builder::deadline`].
const DEADLINE: Duration = Duration::from_secs(10);
/// Bytes of a value for which the default deadline grows by a second.
const BYTES_PER_SECOND: u64 = 1 << 20;

/// Range of a read that returns the whole value.
pub(crate) const WHOLE: Option<ByteRange> = None;
/// Range of a read that returns only the revision, the length and the expiry of a value.
pub(crate) const NO_BYTES: Option<ByteRange> = Some(ByteRange { offset: 0, length: 0 });
/// Revision of a read that returns the newest value.
pub(crate) const NEWEST: Option<Revision> = None;

/// A client of a cluster. Cheap to clone; clones share connections.
#[derive(Clone)]
pub struct Client {
    /// The group for calls without a key.
    pub(crate) inner: Arc<ClientInner>,
    pub(crate) router: Arc<KeyRouter>,
    /// True after [`Client::of_group`].
    pub(crate) is_of_group: bool,
    /// `None`: the default, which depends on the length of the value.
    pub(crate) deadline: Option<Duration>,
    pub(crate) consistency: Consistency,
    /// If true, a read of an object returns its header, not its content.
    pub(crate) is_raw: bool,
    /// See [`Client::reading_nearby`].
    reads_nearby: bool,
}

impl std::fmt::Debug for Client {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Client").field("endpoints", &self.inner.endpoint_addresses()).finish_non_exhaustive()
    }
}

impl Client {
    /// Returns a builder, which sets up a client.
    pub fn builder() -> Builder {
        Builder::default()
    }

    /// Connects to a cluster with default settings. `endpoints` is one text or a list: see
    /// [`Builder::endpoints`].
    ///
    /// ```no_run
    /// # async fn example() -> Result<(), kv_client::Error> {
    /// # use kv_client::Client;
    /// let client = Client::connect("db1:7400").await?;
    /// let client = Client::connect(["db1:7400", "db2:7400"]).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// An endpoint is not valid, or no node answers.
    pub async fn connect<F>(endpoints: impl IntoEndpoints<F>) -> Result<Self, Error> {
        let client = Self::builder().endpoints(endpoints.into_endpoints()).build()?;
        // This call opens a connection.
        client.limits().await?;
        Ok(client)
    }

    pub(crate) fn new(inner: ClientInner, deadline: Option<Duration>) -> Self {
        let inner = Arc::new(inner);
        Self {
            router: KeyRouter::new(Arc::clone(&inner)),
            inner,
            is_of_group: false,
            deadline,
            consistency: Consistency::default(),
            is_raw: false,
            reads_nearby: false,
        }
    }

    /// Returns this client with another deadline for each call.
    #[must_use]
    pub fn with_deadline(&self, deadline: Duration) -> Self {
        Self { deadline: Some(deadline), ..self.clone() }
    }

    /// Returns this client with reads that may be stale: any node answers with the entries that it has
    /// applied.
    #[must_use]
    pub fn stale(&self) -> Self {
        Self { consistency: Consistency::Stale, ..self.clone() }
    }

    pub(crate) fn linearizable(&self) -> Self {
        Self { consistency: Consistency::Linearizable, ..self.clone() }
    }

    /// Returns a client that reads from the first endpoint while that one works, and not from the leader. Reads are as
    /// consistent as before. For a program that runs near this node.
    #[must_use]
    pub fn reading_nearby(&self) -> Self {
        Self { reads_nearby: true, ..self.clone() }
    }

    /// Returns this client with reads of single keys that do not join objects: for an
    /// [object](crate#objects), they return the 40 bytes of its header.
    #[doc(hidden)]
    #[must_use]
    pub fn raw(&self) -> Self {
        Self { is_raw: true, ..self.clone() }
    }

    /// Returns the limits of the node. Connects if there is no connection yet.
    ///
    /// # Errors
    /// [`Error::Unreachable`], and other errors that prevent a connection.
    pub async fn limits(&self) -> Result<Limits, Error> {
        if self.is_of_group {
            return limits_in(&self.inner, self.until()).await;
        }
        self.limits_at(Sought::Group(self.router.home().id())).await
    }

    /// Returns the limits of the group that has a key, as far as the client knows. Other groups may be down.
    pub(crate) fn limits_for<'a>(&'a self, key: &'a [u8]) -> BoxFuture<'a, Result<Limits, Error>> {
        self.limits_at(Sought::Key(key))
    }

    #[inline(never)]
    fn limits_at<'a>(&'a self, sought: Sought<'a>) -> BoxFuture<'a, Result<Limits, Error>> {
        let until = self.until();
        Box::pin(self.router.follow(
            sought,
            until,
            move |owner| async move { limits_in(&owner, until).await },
        ))
    }

    /// Returns the maps of all groups that answer now, merged; `None`: the store has no ranges.
    ///
    /// # Errors
    /// See [`Client::get`].
    #[doc(hidden)]
    pub async fn store_map(&self) -> Result<Option<StoreMap>, Error> {
        Ok(self.router.fresh_table(self.until()).await?.map(|table| table.map().clone()))
    }

    /// Returns this client with [calls for operators](Client::admin) that go to one group. Keys still go to their owners.
    ///
    /// # Errors
    /// [`Error::Invalid`] if there is no such group. Otherwise see [`Client::get`].
    #[doc(hidden)]
    pub async fn of_group(&self, group: GroupId) -> Result<Client, Error> {
        let found = match self.router.fresh_table(self.until()).await? {
            Some(table) => table.group(group).cloned(),
            None => (group == FIRST_GROUP).then(|| Arc::clone(self.router.home())),
        };
        let missing = || Error::invalid(format!("the store has no group {group}: see `kvadmin group list`"));
        let inner = Arc::clone(found.ok_or_else(missing)?.group());
        Ok(Self { inner, is_of_group: true, ..self.clone() })
    }

    /// Returns true if the group of the given endpoints had this key at the last call.
    #[doc(hidden)]
    #[must_use]
    pub fn is_in_home_group(&self, key: &[u8]) -> bool {
        self.router.is_at(Sought::Key(key), self.router.home())
    }

    /// Returns once a node has accepted the token, or its absence. Needs no leader for a token that the node knows.
    ///
    /// # Errors
    /// [`Error::Denied`]; otherwise see [`Client::get`].
    #[doc(hidden)]
    pub async fn check_token(&self) -> Result<(), Error> {
        // Each user may make this call, and it reads no key.
        let call = GroupCall::read(self.read_route(&self.inner), Size::Small, self.until());
        call.send(&self.inner, &|_| Ok(KvRequest::Nodes {}), reply_of!(Nodes)).await.map(drop)
    }

    /// Names further nodes of the group. A node that cannot check the token does not name them itself.
    #[doc(hidden)]
    pub fn add_nodes(&self, addresses: &[String]) {
        self.inner.add_addresses(addresses);
    }

    pub(crate) fn reader(&self) -> KeyReader<'_> {
        KeyReader::new(self)
    }

    pub(crate) fn writer(&self) -> BatchWriter<'_> {
        BatchWriter::new(self)
    }

    pub(crate) fn object_reader(&self) -> ObjectReader<'_> {
        ObjectReader::new(self)
    }

    pub(crate) fn object_writer(&self) -> ObjectWriter<'_> {
        ObjectWriter::new(self)
    }

    pub(crate) fn unfinished_uploads(&self) -> UnfinishedUploads<'_> {
        UnfinishedUploads::new(self)
    }

    /// Returns the deadline of a call that begins now, without the time for a long value.
    pub(crate) fn until(&self) -> Instant {
        // Limited, because `Instant` overflows if a very long time is added to it.
        let year = Duration::from_secs(86_400 * 365);
        Instant::now() + self.deadline.unwrap_or(DEADLINE).min(year)
    }

    /// Returns the deadline of a call that sends or receives a value of this length.
    pub(crate) fn until_for(&self, value_bytes: u64) -> Instant {
        self.until() + self.extra_time_for(value_bytes)
    }

    /// Returns the time by which a value of this length extends the default deadline. A deadline that the caller
    /// has set is not extended.
    pub(crate) fn extra_time_for(&self, value_bytes: u64) -> Duration {
        // A caller may ask for `u64::MAX` bytes, to get all of a value. But values are shorter than 4 GiB.
        let bytes = value_bytes.min(u64::from(u32::MAX));
        if self.deadline.is_some() { Duration::ZERO } else { Duration::from_secs(bytes / BYTES_PER_SECOND) }
    }

    fn reads_nearby_in(&self, group: &ClientInner) -> bool {
        self.reads_nearby && std::ptr::eq(group, &**self.router.home().group())
    }

    /// Returns the node of a group from which this client prefers to read, if there is one.
    pub(crate) fn nearby_endpoint(&self, group: &ClientInner) -> Option<Arc<Endpoint>> {
        self.reads_nearby_in(group).then(|| group.first_endpoint())
    }

    /// Returns the route of a read in a group.
    pub(crate) fn read_route(&self, group: &ClientInner) -> Route {
        match self.consistency {
            _ if self.reads_nearby_in(group) => Route::First,
            Consistency::Linearizable => Route::Leader,
            Consistency::Stale => Route::Spread,
        }
    }
}

#[inline(never)]
fn limits_in(group: &ClientInner, until: Instant) -> BoxFuture<'_, Result<Limits, Error>> {
    Box::pin(async move {
        let attempt = async |endpoint: Arc<Endpoint>| {
            let connection = group.connect(&endpoint, Size::Small, until).await?;
            Ok(connection.limits.clone())
        };
        group.run(&Route::Any, Repeat::Read, until, attempt).await
    })
}

/// Sets up a [`Client`]; see [`Client::builder`].
#[must_use]
pub struct Builder {
    endpoints: Vec<String>,
    deadline: Option<Duration>,
    connect_timeout: Duration,
    bulk_connections: usize,
    retry_unknown_writes: bool,
    seed: Option<u64>,
    dialer: Arc<dyn Dialer>,
    own_node: Option<Arc<dyn OwnNode>>,
    tls: Option<Tls>,
    token: Option<String>,
}

impl Default for Builder {
    fn default() -> Self {
        Self {
            endpoints: Vec::new(),
            deadline: None,
            connect_timeout: Duration::from_secs(2),
            bulk_connections: 4,
            retry_unknown_writes: false,
            seed: None,
            dialer: Arc::new(TcpDialer),
            own_node: None,
            tls: None,
            token: None,
        }
    }
}

impl Builder {
    /// Sets the addresses of one or more nodes, `host:port`. Through them, the client finds the other nodes
    /// of the cluster. Accepts a list or one text, `"a:7400, b:7400"`. An address may begin with `http://`.
    pub fn endpoints<F>(mut self, endpoints: impl IntoEndpoints<F>) -> Self {
        self.endpoints = endpoints.into_endpoints();
        self
    }

    /// The same as [`deadline`](Self::deadline).
    pub fn timeout(self, timeout: Duration) -> Self {
        self.deadline(timeout)
    }

    /// Sets the time limit of a call with all its attempts. For a scan, the limit applies to each page.
    /// For a stream that is read, it applies to each piece, and does not end one while bytes arrive from its node.
    /// Default 10 s, and one more second for each MiB of a value, so that long values pass slow links. By default, a get
    /// of more than 1 MiB is limited like a stream.
    pub fn deadline(mut self, deadline: Duration) -> Self {
        self.deadline = Some(deadline);
        self
    }

    /// Sets the time limit for opening a connection, including the answer of the node to the first message.
    /// After that, the client tries the next endpoint. Default 2 s.
    pub fn connect_timeout(mut self, timeout: Duration) -> Self {
        self.connect_timeout = timeout;
        self
    }

    /// Sets the maximum number of connections to each node for bulk calls, which send or receive more than
    /// 64 KiB. The client opens a connection only when it needs it. Default 4; 0 counts as 1.
    pub fn bulk_connections(mut self, connections: usize) -> Self {
        self.bulk_connections = connections.max(1);
        self
    }

    /// Repeats puts, deletes and unconditional batches after an unknown outcome even without a session: a batch of
    /// 65,535 operations, and a write whose session has expired. Default false. With a session, the client always repeats,
    /// and a write takes effect once.
    ///
    /// Without a session, the first attempt may have taken effect, and then another client may have written the same
    /// keys. The second attempt overwrites that write. So use this only if this client is the only writer of its keys, as
    /// in an import.
    pub fn retry_unknown_writes(mut self, yes: bool) -> Self {
        self.retry_unknown_writes = yes;
        self
    }

    /// Seeds the jitter of the back-off, and numbers writes without the clock, for simulations. Default: random.
    pub fn seed(mut self, seed: u64) -> Self {
        self.seed = Some(seed);
        self
    }

    /// Sets the way in which connections are made. Default TCP.
    pub fn dialer(mut self, dialer: impl Dialer) -> Self {
        self.dialer = Arc::new(dialer);
        self
    }

    /// Names the node within which the client runs.
    #[doc(hidden)]
    pub fn within(mut self, node: impl OwnNode) -> Self {
        self.own_node = Some(Arc::new(node));
        self
    }

    /// Encrypts all connections, and checks the certificates of the nodes. Each certificate must contain the
    /// host name or IP address at which the client reaches its node. Changed files are read again when the
    /// client connects. Default: no TLS.
    ///
    /// ```
    /// use kv_client::{Client, Tls};
    ///
    /// # fn example() -> Result<(), kv_client::Error> {
    /// let client = Client::builder().endpoints("db1:7400").tls(Tls::ca_file("certs/ca.crt")).build()?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn tls(mut self, tls: Tls) -> Self {
        self.tls = Some(tls);
        self
    }

    /// Sets the token of a user, as `kvadmin user add` prints it. A store with users
    /// refuses clients without a token.
    pub fn token(mut self, token: impl Into<String>) -> Self {
        self.token = Some(token.into());
        self
    }

    /// Creates the client. Does not connect yet.
    ///
    /// # Errors
    /// [`Error::Invalid`] if there is no endpoint, if one is not of the form `host:port`, if a certificate
    /// cannot be used, or if the token is malformed.
    pub fn build(self) -> Result<Client, Error> {
        let texts = self.endpoints.iter().flat_map(|text| text.split([',', ';', ' ', '\n', '\t']));
        let texts = texts.filter(|text| !text.is_empty());
        let addresses = texts.map(parse_endpoint).collect::<Result<Vec<_>, _>>()?;
        if addresses.is_empty() {
            return Err(Error::Invalid("a client needs at least one endpoint".into()));
        }
        let dialer = match self.tls {
            None => self.dialer,
            Some(tls) => {
                let context = TlsContext::client(tls).map_err(Error::invalid)?;
                Arc::new(TlsDialer::new(self.dialer, context))
            }
        };
        let token = self.token.map(|text| text.parse::<Token>()).transpose();
        let token = token.map_err(|error| Error::invalid(error.to_string()))?;
        let inner = ClientInner::new(
            Endpoints::new(addresses, self.bulk_connections),
            dialer,
            self.own_node,
            token,
            self.connect_timeout,
            self.retry_unknown_writes,
            self.seed,
        );
        Ok(Client::new(inner, self.deadline))
    }
}

fn parse_endpoint(text: &str) -> Result<String, Error> {
    if crate::settings::has_token(text) {
        return Err(Error::invalid("an endpoint must be HOST:PORT, but this is a token"));
    }
    let invalid = |why: &str| Error::invalid(format!("endpoint \"{text}\": {why}"));
    if text.starts_with("https://") {
        return Err(invalid("write HOST:PORT; Builder::tls turns on TLS"));
    }
    let address = text.strip_prefix("http://").unwrap_or(text).trim_end_matches('/');
    if let Some((scheme, _)) = address.split_once("://") {
        return Err(invalid(&format!("{scheme}:// is not an address of kvnode; write HOST:PORT")));
    }
    let port = address.rsplit_once(':').filter(|(host, _)| !host.is_empty()).map(|(_, port)| port);
    match port.map(str::parse::<u16>) {
        Some(Ok(1..)) => Ok(address.to_owned()),
        _ => Err(invalid("write HOST:PORT, for instance 127.0.0.1:7400 or [::1]:7400")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn build_checks_endpoints_and_tokens() {
        let built = |endpoints: &[&str]| {
            let client = Client::builder().endpoints(endpoints.iter().copied()).build()?;
            Ok::<_, Error>(client.inner.endpoint_addresses())
        };
        assert_eq!(built(&["a:1,b:2"]).unwrap(), ["a:1", "b:2"]);
        assert_eq!(
            built(&[" a:1 ", "http://b:2/", "[::1]:3;c:4,"]).unwrap(),
            ["a:1", "b:2", "[::1]:3", "c:4"]
        );
        assert!(Client::builder().endpoints("a:1, b:2").build().is_ok());
        assert!(Client::builder().endpoints::<String>(Vec::new()).build().is_err());
        // Neither debug output nor an error shows a token. A token from a file may end with a line break.
        let with_token = |token: &str| Client::builder().endpoints("a:1").token(token).build();
        let token = format!("kvnode_{}\n", "0a".repeat(32));
        assert!(!format!("{:?}", with_token(&token).unwrap()).contains("0a0a"));
        assert!(!built(&[&token]).unwrap_err().to_string().contains("0a0a"));
        let cut_token = &token[..60];
        let error = with_token(cut_token).unwrap_err().to_string();
        assert!(error.contains("not a token") && !error.contains("0a0a"), "{error}");
        for wrong in [&[][..], &[""], &["a"], &[":1"], &["a:0"], &["a:x"], &["a:65536"], &["https://a:1"]] {
            assert!(matches!(built(wrong), Err(Error::Invalid(_))), "{wrong:?}");
        }
    }
}
