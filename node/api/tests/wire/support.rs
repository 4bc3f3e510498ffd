//! A service for tests, and a node that clients reach over in-memory pipes.

use std::{future::Future, io, sync::Arc, time::Duration};

use futures::future::BoxFuture;
use kv_api::{
    KvError, Limits,
    kv::*,
    transport::{
        Acceptor, BoxIo, ClientTransport, ClusterSecret, Connection, Dialer, ListenOptions, NodeSecrets,
        ProvingDialer, ServeOptions, Service, Welcome,
        client::connect,
        codec::{Decode, Encode, EncodeError, Malformed},
        frame::OutFrame,
        listen, message, serve,
    },
};
use tarpc::{RequestName, ServerError};
use tokio::{
    io::DuplexStream,
    sync::{Notify, mpsc},
    task::JoinHandle,
};
use tokio_util::sync::CancellationToken;

/// Acceptor whose connections come from a channel.
pub struct Pipes(pub mpsc::UnboundedReceiver<DuplexStream>);

impl Acceptor for Pipes {
    async fn accept(&mut self) -> io::Result<(BoxIo, String)> {
        match self.0.recv().await {
            Some(pipe) => Ok((Box::new(pipe), "pipe".into())),
            None => std::future::pending().await,
        }
    }
}

/// Service that returns the key as the value of a get, and the size of all keys and values as the revision of a
/// write. A get of `panic`, `wait` or `huge` has a special effect.
#[derive(Clone, Default)]
pub struct Echo {
    /// Lets a get of `wait` continue.
    pub release: Arc<Notify>,
    /// Wakes the test when a get of `wait` has arrived.
    pub arrived: Arc<Notify>,
}

impl Echo {
    pub async fn answer(self, request: KvRequest) -> Result<KvResponse, ServerError> {
        match request {
            KvRequest::Get { request } => Ok(KvResponse::Get(self.get(request).await)),
            KvRequest::Write { request } => {
                Ok(KvResponse::Write(Ok(WriteReply::Done { revision: request.payload_bytes() })))
            }
            _ => Err(ServerError::new(io::ErrorKind::InvalidData, "unknown request".into())),
        }
    }

    async fn get(self, request: GetRequest) -> Result<Option<GetReply>, KvError> {
        match &request.key[..] {
            b"panic" => panic!("as asked"),
            b"wait" => {
                self.arrived.notify_one();
                self.release.notified().await;
            }
            // The reply does not fit into a frame.
            b"huge" => {
                let value = vec![0; 100 << 20].into();
                return Ok(Some(GetReply { value, revision: 1, value_bytes: 0, expires_at: None }));
            }
            _ => {}
        }
        let value_bytes = request.key.len() as u64;
        Ok(Some(GetReply { value: request.key, revision: 1, value_bytes, expires_at: None }))
    }
}

/// Message that has exactly these bytes.
pub struct Raw(pub Vec<u8>);

impl Encode for Raw {
    fn encode(&self, head: Vec<u8>) -> Result<Vec<u8>, EncodeError> {
        Ok([&head[..], &self.0].concat())
    }
}

impl RequestName for Raw {
    fn name(&self) -> &str {
        "raw"
    }
}

/// Returns what a receiver that knows the type `T` makes of a message.
pub fn received<T: Decode>(message: &impl Encode) -> Result<T, Malformed> {
    T::decode(&message.encode(Vec::new()).unwrap())
}

pub fn welcome() -> Welcome {
    Welcome { cluster_id: [7; 16], node_id: 3, ..Welcome::default() }
}

fn secret() -> Arc<dyn NodeSecrets> {
    Arc::new(ClusterSecret::new([5; 32]))
}

/// Dialer whose connections all go to one node.
struct PipeDialer(mpsc::UnboundedSender<DuplexStream>);

impl Dialer for PipeDialer {
    fn dial<'a>(&'a self, _: &'a str) -> BoxFuture<'a, io::Result<BoxIo>> {
        let (ours, theirs) = tokio::io::duplex(64 << 10);
        self.0.send(theirs).unwrap();
        Box::pin(async { Ok(Box::new(ours) as BoxIo) })
    }
}

/// A node on in-memory pipes.
pub struct Node {
    pub connect: mpsc::UnboundedSender<DuplexStream>,
    pub stop: CancellationToken,
    pub task: JoinHandle<()>,
}

impl Node {
    pub fn start(echo: Echo, listen_options: ListenOptions, serve_options: ServeOptions) -> Self {
        Self::start_with(listen_options, move |connection| {
            let (echo, options) = (echo.clone(), serve_options.clone());
            serve(connection, options, move |_, request| echo.clone().answer(request))
        })
    }

    pub fn start_with<F, Fut>(options: ListenOptions, handler: F) -> Self
    where
        F: Fn(Connection) -> Fut + Clone + Send + 'static,
        Fut: Future<Output = ()> + Send + 'static,
    {
        let (connect, pipes) = mpsc::unbounded_channel();
        let stop = CancellationToken::new();
        let options = ListenOptions { secrets: options.secrets.or_else(|| Some(secret())), ..options };
        let task = tokio::spawn(listen(Pipes(pipes), options, stop.clone(), handler));
        Self { connect, stop, task }
    }

    /// Starts a node with default settings and only the `Kv` service.
    pub fn plain(echo: Echo) -> Self {
        Self::start(echo, ListenOptions::new(welcome(), [Service::KV]), serve_options())
    }

    /// Opens a connection as another node.
    pub async fn peer(&self) -> BoxIo {
        let dialer = ProvingDialer::new(Arc::new(PipeDialer(self.connect.clone())), secret());
        connect(&dialer, "node:1", Service::PEER_FIRST).await.unwrap().0
    }

    /// Opens a connection. The caller sends the preamble.
    pub fn pipe(&self) -> DuplexStream {
        let (ours, theirs) = tokio::io::duplex(64 << 10);
        self.connect.send(theirs).unwrap();
        ours
    }

    pub async fn client(&self) -> KvClient {
        let mut io = self.pipe();
        let welcome = kv_api::transport::preamble::greet(&mut io, Service::KV).await.unwrap();
        client(Box::new(io), welcome.limits.frame_bytes_max)
    }
}

/// Size of each memory budget in [`serve_options`].
pub const BUDGET_BYTES: u32 = 64 << 20;

pub fn serve_options() -> ServeOptions {
    ServeOptions::new(Limits::default().frame_bytes_max, BUDGET_BYTES)
}

/// Returns the frame of a request with the call number `id` and a deadline of an hour.
pub fn request_frame(id: u64, request: &KvRequest) -> OutFrame {
    let deadline = Duration::from_secs(3600);
    message::request(id, deadline, request, Limits::default().frame_bytes_max).unwrap()
}

pub fn client(io: BoxIo, frame_bytes_max: u32) -> KvClient {
    KvClient::new(tarpc::client::Config::default(), ClientTransport::new(io, frame_bytes_max)).spawn()
}

pub fn get(key: &'static str) -> GetRequest {
    GetRequest { key: key.into(), consistency: Consistency::default(), range: None, at_revision: None }
}

/// Returns a write that puts a value of this length. Its key has one byte.
pub fn put(value_bytes: usize) -> WriteRequest {
    let value = vec![5; value_bytes].into();
    WriteRequest { checks: vec![], ops: vec![WriteOp::Put { key: "k".into(), value, ttl_ms: None }] }
}
