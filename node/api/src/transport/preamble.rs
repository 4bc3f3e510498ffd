//! Preamble of a connection: the first bytes of both sides, before any frame. Layout: `docs/dev/format/wire.md`.

use std::{fmt, io, time::Duration};

use bytes::{Buf, BufMut};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    time::timeout,
};

use super::{
    codec::named,
    io::{BoxIo, send_and_close},
    secret::{Challenge, Proof, Prover, Side, Transcript},
    tls::{HANDSHAKE, TlsError},
};
use crate::Reason;
use crate::cause::texts::strange_greeting;
use crate::{Limits, members::BootstrapId, once::SessionGrant, users::Token};

/// First bytes in both directions. The line end reveals a proxy that converts line ends.
pub const MAGIC: [u8; 8] = *b"KVNODE\r\n";
/// Version of the token, the welcome, the frames and the codecs. New fields and methods do not change it.
pub const PROTOCOL_VERSION: u16 = 3;
/// Cluster version of this program. It tells other nodes which stored forms and messages the program knows.
pub const CLUSTER_VERSION: u32 = 1;
/// Time limit of a node for the preamble of a client.
pub const HELLO_TIMEOUT: Duration = Duration::from_secs(5);
/// Answer of a node that uses TLS to a client that does not. It has the length of the fixed part of an answer.
pub const NEEDS_TLS: [u8; ANSWER_BYTES] = *b"port needs TLS\n";
/// The same answer to a client that speaks HTTP.
pub const NEEDS_HTTPS: &[u8] = b"HTTP/1.1 400 Bad Request\r\ncontent-type: text/plain\r\n\
    connection: close\r\n\r\nthis port needs TLS: use https://\n";
/// Maximum size of a serialised [`Welcome`], challenge or proof, in bytes.
pub const WELCOME_BYTES_MAX: u32 = 4096;

/// Length of the preamble of a client, without a token.
const HELLO_BYTES: usize = 16;
/// Length of a token.
const TOKEN_BYTES: u8 = 32;
/// Announces, in place of the length of a token, that a node will prove the cluster secret.
const WITH_PROOF: u8 = 255;
/// Time for which a node waits until a program with another protocol version has closed the connection.
const MISMATCH_LINGER: Duration = Duration::from_secs(1);
/// Length of the answer of a node, without its [`Welcome`].
const ANSWER_BYTES: usize = 15;

const OTHER_SECRET: &str = "has another cluster secret: without TLS, give all nodes the same secret_file, which \
    `kvadmin key new` makes. Nodes on loopback addresses need none if one user runs them all";

/// Number of the service of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Service(pub u8);

impl Service {
    /// [`crate::kv::Kv`].
    pub const KV: Service = Service(0);
    /// [`crate::admin::Admin`].
    pub const ADMIN: Service = Service(1);
    /// First service between the nodes of a cluster. All higher numbers except the last are such services, too.
    pub const PEER_FIRST: Service = Service(2);
    /// HTTP, for clients. It has no preamble, and no preamble may name it.
    pub const HTTP: Service = Service(255);
}

/// Preamble of a client.
#[derive(Clone, Debug)]
pub struct Hello {
    /// The requested service.
    pub service: Service,
    /// Token of the user, if the client has one.
    pub token: Option<Token>,
    /// [Cluster version](CLUSTER_VERSION) of the client's program.
    pub cluster_version: u32,
}

impl Hello {
    /// Returns the preamble of this program.
    #[must_use]
    pub fn new(service: Service, token: Option<Token>) -> Self {
        Self { service, token, cluster_version: CLUSTER_VERSION }
    }
}

/// Answer of a node that accepts a connection.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Welcome {
    /// Identity of the cluster; all zero: the node is not in a cluster yet.
    pub cluster_id: [u8; 16],
    /// Number of the node.
    pub node_id: u64,
    /// Limits for requests.
    pub limits: Limits,
    /// Random number of the cluster's [bootstrap](BootstrapId); 0: unknown.
    pub founding_number: u64,
    /// Session ids for this connection.
    pub sessions: SessionGrant,
    /// [Cluster version](CLUSTER_VERSION) of the node's program.
    pub cluster_version: u32,
}

impl Default for Welcome {
    fn default() -> Self {
        Self {
            cluster_id: [0; 16],
            node_id: 0,
            limits: Limits::default(),
            founding_number: 0,
            sessions: SessionGrant { issued: 0, random: [0; 8] },
            cluster_version: CLUSTER_VERSION,
        }
    }
}

impl Welcome {
    /// Returns the identity of the cluster.
    #[must_use]
    pub fn cluster(&self) -> BootstrapId {
        BootstrapId { cluster_id: self.cluster_id, number: self.founding_number }
    }
}

/// Reason why a node refuses a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConnectionRefusal {
    /// The node does not support the requested protocol version.
    Version,
    /// The node does not offer the requested service.
    UnknownService,
    /// The node has too many connections. Try again later.
    Busy,
    /// The node is stopping. Ask another node.
    Stopping,
    /// The service is for nodes, and the caller has not proved the cluster secret.
    Unproven,
}

impl ConnectionRefusal {
    fn status(self) -> u8 {
        match self {
            ConnectionRefusal::Version => 1,
            ConnectionRefusal::UnknownService => 2,
            ConnectionRefusal::Busy => 3,
            ConnectionRefusal::Stopping => 4,
            ConnectionRefusal::Unproven => 5,
        }
    }

    fn from_status(status: u8) -> Option<Self> {
        [
            ConnectionRefusal::Version,
            ConnectionRefusal::UnknownService,
            ConnectionRefusal::Busy,
            ConnectionRefusal::Stopping,
            ConnectionRefusal::Unproven,
        ]
        .into_iter()
        .find(|refusal| refusal.status() == status)
    }
}

impl fmt::Display for ConnectionRefusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            ConnectionRefusal::Version => "does not speak this protocol version",
            ConnectionRefusal::UnknownService => "does not have this service",
            ConnectionRefusal::Busy => "has too many connections",
            ConnectionRefusal::Stopping => "is stopping",
            ConnectionRefusal::Unproven => OTHER_SECRET,
        })
    }
}

/// Reason why a preamble failed. No request was sent in any case.
#[derive(Debug, thiserror::Error)]
pub enum PreambleError {
    /// The other side is not a kvnode. Trying again does not help.
    #[error("is not a kvnode server ({0})")]
    NotKvnode(Reason),
    /// The other side closed the connection without an answer. It is not a kvnode, or it was stopping.
    #[error("closed the connection without an answer")]
    Closed,
    /// The other side is a kvnode with another protocol version. Trying again does not help.
    #[error(
        "speaks protocol version {theirs}, this side {ours}: upgrade the older program, and for a node, stop all nodes \
         first; see docs/upgrade.md"
    )]
    Version {
        /// Version of this side.
        ours: u16,
        /// Version of the other side.
        theirs: u16,
    },
    /// The other side is a kvnode and refused the connection.
    #[error("{0}")]
    Refused(ConnectionRefusal),
    /// The other side has not proved the cluster secret.
    #[error("{OTHER_SECRET}")]
    Unproven,
    /// No preamble within [`HELLO_TIMEOUT`].
    #[error("no preamble within {} s", HELLO_TIMEOUT.as_secs())]
    Timeout,
    /// The connection failed.
    #[error("{0}")]
    Io(#[from] io::Error),
}

/// Sends the preamble of a client and waits for the answer of the node. The caller sets the time limit.
///
/// # Errors
/// See [`PreambleError`].
pub async fn greet<S>(io: &mut S, service: Service) -> Result<Welcome, PreambleError>
where
    S: AsyncRead + AsyncWrite + Unpin + ?Sized,
{
    greet_as(io, &Hello::new(service, None)).await
}

/// Sends this preamble and waits for the answer of the node. The caller sets the time limit.
///
/// # Errors
/// See [`PreambleError`].
pub async fn greet_as<S>(io: &mut S, hello: &Hello) -> Result<Welcome, PreambleError>
where
    S: AsyncRead + AsyncWrite + Unpin + ?Sized,
{
    decode_welcome(&exchange(io, &encode_hello(hello, None)).await?)
}

/// Sends the preamble of a node, and exchanges proofs of the cluster secret. The caller sets the time limit.
pub(super) async fn greet_with_proof(
    io: &mut BoxIo,
    hello: &Hello,
    prover: Prover<'_>,
) -> Result<Welcome, PreambleError> {
    let of_listener = decode_part(&exchange(io, &encode_hello(hello, Some(WITH_PROOF))).await?)?;
    let transcript = Transcript { service: hello.service, of_dialer: prover.challenge(), of_listener };
    let own = prover.prove(Side::Dialer, &transcript).await;
    let welcome = exchange(io, &encode_part(&(&transcript.of_dialer, own))?).await?;
    if !prover.accepts(&read_part(io).await?, Side::Listener, &transcript) {
        return Err(PreambleError::Unproven);
    }
    decode_welcome(&welcome)
}

/// Sends these bytes, and returns the body of the node's answer.
async fn exchange<S>(io: &mut S, bytes: &[u8]) -> Result<Vec<u8>, PreambleError>
where
    S: AsyncRead + AsyncWrite + Unpin + ?Sized,
{
    // Another kind of server may answer and close before it has read everything. Its answer explains more
    // than the failed write, so the answer is checked first.
    let sent = send(io, bytes).await;
    let mut answer = Vec::with_capacity(ANSWER_BYTES);
    let received = fill(io, &mut answer, ANSWER_BYTES).await;
    if answer == NEEDS_TLS {
        return Err(io::Error::from(TlsError::Required).into());
    }
    if !can_be_preamble(&answer) {
        return Err(PreambleError::NotKvnode(strange_greeting(&printable(&answer))));
    }
    sent?;
    received.map_err(|error| match error.kind() {
        io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset => PreambleError::Closed,
        _ => error.into(),
    })?;
    let mut body = Vec::new();
    fill(io, &mut body, decode_answer(&answer)?).await?;
    Ok(body)
}

async fn send<S: AsyncWrite + Unpin + ?Sized>(io: &mut S, bytes: &[u8]) -> io::Result<()> {
    io.write_all(bytes).await?;
    io.flush().await
}

/// Decision of a node about a connection: welcome or refusal.
pub type Verdict<'a> = Result<&'a Welcome, ConnectionRefusal>;

/// Waits for the preamble of a client, and sends the answer that `decide` returns for the requested service.
/// Returns this service, or `None` if the connection was refused.
///
/// # Errors
/// The other side sent other bytes, has another protocol version, was too slow for [`HELLO_TIMEOUT`], or closed the connection.
pub async fn answer<'a, S>(
    io: &mut S,
    decide: impl FnOnce(Service) -> Verdict<'a>,
) -> Result<Option<Service>, PreambleError>
where
    S: AsyncRead + AsyncWrite + Unpin + ?Sized,
{
    Ok(answer_hello(io, decide).await?.map(|hello| hello.service))
}

/// Does the same as [`answer`], and returns the whole preamble of the client.
///
/// # Errors
/// See [`answer`].
pub async fn answer_hello<'a, S>(
    io: &mut S,
    decide: impl FnOnce(Service) -> Verdict<'a>,
) -> Result<Option<Hello>, PreambleError>
where
    S: AsyncRead + AsyncWrite + Unpin + ?Sized,
{
    Ok(answer_rest(io, Vec::new(), None, |service, _| decide(service)).await?.map(|(hello, _)| hello))
}

/// Reads the first bytes of a connection, but not more than a preamble has; none if the other side has closed it.
pub(super) async fn first_bytes(io: &mut BoxIo) -> io::Result<Vec<u8>> {
    let mut first = Vec::with_capacity(HELLO_BYTES);
    io.take(HELLO_BYTES as u64).read_buf(&mut first).await?;
    Ok(first)
}

/// Returns true if a connection begins with an HTTP method. None begins with the letter of [`MAGIC`].
pub(super) fn is_http(first: &[u8]) -> bool {
    first.first().is_some_and(|byte| byte.is_ascii_uppercase() && !MAGIC.starts_with(&[*byte]))
}

/// [`answer_hello`] for a preamble that begins with `hello`. The argument of `decide`, and the result, also have true if the
/// other side has proved the cluster secret.
pub(super) async fn answer_rest<'a, S>(
    io: &mut S,
    mut hello: Vec<u8>,
    prover: Option<Prover<'_>>,
    decide: impl FnOnce(Service, bool) -> Verdict<'a>,
) -> Result<Option<(Hello, bool)>, PreambleError>
where
    S: AsyncRead + AsyncWrite + Unpin + ?Sized,
{
    let exchange = async {
        // Another kind of client may send fewer bytes and wait for an answer. So each part is checked when it
        // arrives.
        loop {
            if hello.first() == Some(&HANDSHAKE) {
                // Any bytes that are not TLS make a TLS client report that this port does not use TLS.
                send_and_close(io, &MAGIC).await;
                return Err(PreambleError::NotKvnode("it uses TLS, and this node does not".into()));
            }
            if !can_be_preamble(&hello) {
                return Err(PreambleError::NotKvnode(strange_greeting(&printable(&hello))));
            }
            if hello.len() == HELLO_BYTES {
                break;
            }
            if (&mut *io).take((HELLO_BYTES - hello.len()) as u64).read_buf(&mut hello).await? == 0 {
                return Err(PreambleError::Closed);
            }
        }
        let mut fields = strip_magic(&hello)?;
        let theirs = fields.try_get_u16_le().map_err(short)?;
        // The rest of the preamble has another meaning in other versions.
        if theirs != PROTOCOL_VERSION {
            let refusal = encode_refusal(ConnectionRefusal::Version)?;
            let _ = timeout(MISMATCH_LINGER, send_and_close(io, &refusal)).await;
            return Err(PreambleError::Version { ours: PROTOCOL_VERSION, theirs });
        }
        let service = Service(fields.try_get_u8().map_err(short)?);
        let token_bytes = fields.try_get_u8().map_err(short)?;
        let cluster_version = fields.try_get_u32_le().map_err(short)?;
        let (token, proof) = match token_bytes {
            WITH_PROOF => (None, Some(check_proof(io, service, prover).await?)),
            bytes => (read_token(io, bytes).await?, None),
        };
        let verdict = decide(service, proof.is_some());
        let mut answer = encode_answer(verdict)?;
        if let Some(proof) = proof.as_ref().filter(|_| verdict.is_ok()) {
            answer.extend(encode_part(proof)?);
        }
        send(io, &answer).await?;
        Ok(verdict.is_ok().then_some((Hello { service, token, cluster_version }, proof.is_some())))
    };
    timeout(HELLO_TIMEOUT, exchange).await.unwrap_or(Err(PreambleError::Timeout))
}

/// Challenges a dialer. Returns the proof of this side if the dialer's is valid, and else refuses the connection.
async fn check_proof<S>(
    io: &mut S,
    service: Service,
    prover: Option<Prover<'_>>,
) -> Result<Proof, PreambleError>
where
    S: AsyncRead + AsyncWrite + Unpin + ?Sized,
{
    if let Some(prover) = prover {
        let of_listener = prover.challenge();
        send(io, &encode_answer(Ok(&of_listener))?).await?;
        let (of_dialer, proof): (Challenge, Proof) = read_part(io).await?;
        let transcript = Transcript { service, of_dialer, of_listener };
        // In this order, so that no stranger can make this node read a file.
        if prover.accepts(&proof, Side::Dialer, &transcript) {
            return Ok(prover.prove(Side::Listener, &transcript).await);
        }
    }
    send(io, &encode_refusal(ConnectionRefusal::Unproven)?).await?;
    Err(PreambleError::Unproven)
}

/// Returns the length and the bytes of a challenge or a proof.
fn encode_part(part: &impl Serialize) -> io::Result<Vec<u8>> {
    let body = named::encode(Vec::new(), part).map_err(io::Error::other)?;
    Ok([&u32::try_from(body.len()).map_err(io::Error::other)?.to_le_bytes()[..], &body].concat())
}

async fn read_part<T: DeserializeOwned, S: AsyncRead + Unpin + ?Sized>(
    io: &mut S,
) -> Result<T, PreambleError> {
    let bytes = io.read_u32_le().await?;
    if bytes > WELCOME_BYTES_MAX {
        return Err(PreambleError::NotKvnode(format!("a proof of {bytes} bytes").into()));
    }
    let mut part = Vec::new();
    fill(io, &mut part, bytes as usize).await?;
    decode_part(&part)
}

fn decode_part<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, PreambleError> {
    named::decode_reply(bytes).map_err(|error| PreambleError::NotKvnode(format!("proof: {error}").into()))
}

/// Reads until `into` has `bytes` bytes.
async fn fill<S: AsyncRead + Unpin + ?Sized>(io: &mut S, into: &mut Vec<u8>, bytes: usize) -> io::Result<()> {
    while into.len() < bytes {
        let left = (bytes - into.len()) as u64;
        if (&mut *io).take(left).read_buf(into).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    Ok(())
}

/// Returns true if these bytes can be the start of a preamble.
fn can_be_preamble(start: &[u8]) -> bool {
    start.iter().zip(&MAGIC).all(|(byte, magic)| byte == magic)
}

/// `announced`: a credential in place of the token.
fn encode_hello(hello: &Hello, announced: Option<u8>) -> Vec<u8> {
    let token = hello.token.as_ref().filter(|_| announced.is_none());
    let mut bytes = Vec::with_capacity(HELLO_BYTES + usize::from(TOKEN_BYTES));
    bytes.put_slice(&MAGIC);
    bytes.put_u16_le(PROTOCOL_VERSION);
    bytes.put_u8(hello.service.0);
    // Not 1 for a token: a node of protocol 2 would then wait for 52 bytes before it tells its version.
    bytes.put_u8(announced.or(token.map(|_| TOKEN_BYTES)).unwrap_or(0));
    bytes.put_u32_le(hello.cluster_version);
    if let Some(token) = token {
        bytes.put_slice(token.bytes());
    }
    bytes
}

/// Reads the token whose length a preamble has announced.
async fn read_token<S: AsyncRead + Unpin + ?Sized>(
    io: &mut S,
    bytes: u8,
) -> Result<Option<Token>, PreambleError> {
    match bytes {
        0 => Ok(None),
        TOKEN_BYTES => {
            let mut token = [0; TOKEN_BYTES as usize];
            io.read_exact(&mut token).await?;
            Ok(Some(Token::new(token)))
        }
        _ => Err(PreambleError::NotKvnode(format!("a token of {bytes} bytes").into())),
    }
}

fn encode_refusal(refusal: ConnectionRefusal) -> Result<Vec<u8>, PreambleError> {
    encode_answer::<Welcome>(Err(refusal))
}

/// Returns the answer with a welcome, a challenge or a refusal.
fn encode_answer<T: Serialize>(verdict: Result<&T, ConnectionRefusal>) -> Result<Vec<u8>, PreambleError> {
    let body = match verdict {
        Ok(body) => named::encode(Vec::new(), body).map_err(io::Error::other)?,
        Err(_) => Vec::new(),
    };
    let mut answer = Vec::with_capacity(ANSWER_BYTES + body.len());
    answer.put_slice(&MAGIC);
    answer.put_u16_le(PROTOCOL_VERSION);
    answer.put_u8(verdict.err().map_or(0, ConnectionRefusal::status));
    answer.put_u32_le(u32::try_from(body.len()).map_err(io::Error::other)?);
    answer.put_slice(&body);
    Ok(answer)
}

/// Checks the fixed part of a node's answer. Returns the length of the [`Welcome`] that follows.
fn decode_answer(answer: &[u8]) -> Result<usize, PreambleError> {
    let mut rest = strip_magic(answer)?;
    let theirs = rest.try_get_u16_le().map_err(short)?;
    let status = rest.try_get_u8().map_err(short)?;
    let bytes = rest.try_get_u32_le().map_err(short)?;
    match ConnectionRefusal::from_status(status) {
        Some(ConnectionRefusal::Version) => {
            return Err(PreambleError::Version { ours: PROTOCOL_VERSION, theirs });
        }
        Some(refusal) => return Err(PreambleError::Refused(refusal)),
        None if status != 0 => {
            return Err(PreambleError::NotKvnode(format!("unknown status {status}").into()));
        }
        None if theirs != PROTOCOL_VERSION => {
            return Err(PreambleError::Version { ours: PROTOCOL_VERSION, theirs });
        }
        None => {}
    }
    if bytes > WELCOME_BYTES_MAX {
        return Err(PreambleError::NotKvnode(format!("a welcome of {bytes} bytes").into()));
    }
    Ok(bytes as usize)
}

fn decode_welcome(bytes: &[u8]) -> Result<Welcome, PreambleError> {
    let welcome = named::decode_reply::<Welcome>(bytes)
        .map_err(|error| PreambleError::NotKvnode(format!("welcome: {error}").into()))?;
    welcome.limits.validate().map_err(|error| PreambleError::NotKvnode(format!("limits: {error}").into()))?;
    Ok(welcome)
}

fn strip_magic(bytes: &[u8]) -> Result<&[u8], PreambleError> {
    let not_kvnode = || PreambleError::NotKvnode(strange_greeting(&printable(bytes)));
    bytes.strip_prefix(&MAGIC).ok_or_else(not_kvnode)
}

fn short(_: bytes::TryGetError) -> PreambleError {
    PreambleError::NotKvnode("too short".into())
}

fn printable(bytes: &[u8]) -> String {
    bytes.iter().take(ANSWER_BYTES).flat_map(|byte| byte.escape_ascii()).map(char::from).collect()
}
