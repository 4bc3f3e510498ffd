//! A service for tests, and a node that clients reach over in-memory pipes.

use std::{future::Future, io, sync::Arc, time::Duration};

use bytes::Bytes;
use kv_api::downloads::{OpenReply, OpenRequest};
use kv_api::once::{AtomicWrite, OnceReply, OnceRequest, WriteId};
use kv_api::uploads::{PartSummary, UploadName, UploadsReply, UploadsRequest};
use kv_api::watch::{KeysPage, WatchPage, WatchRequest};
use kv_api::{
    KvError, Limits,
    kv::*,
    ranges::{GroupId, KeySpan, MapReply, MapStamp},
    transport::{
        Acceptor, BoxIo, ClientTransport, Connection, ListenOptions, ServeOptions, Service, Welcome,
        frame::OutFrame, listen, message, serve,
    },
};
use tarpc::context::Context;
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

impl Kv for Echo {
    async fn get(self, _: Context, request: GetRequest) -> Result<Option<GetReply>, KvError> {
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

    async fn write(self, _: Context, request: WriteRequest) -> Result<WriteReply, KvError> {
        Ok(WriteReply::Done { revision: request.payload_bytes() })
    }

    async fn write_once(self, _: Context, _: OnceRequest) -> Result<OnceReply, KvError> {
        Ok(OnceReply::Off("a fake".into()))
    }

    async fn find_write(self, _: Context, _: WriteId) -> Result<Option<OnceReply>, KvError> {
        Ok(None)
    }

    async fn verify(self, _: Context, _: AtomicWrite) -> Result<WriteReply, KvError> {
        Ok(WriteReply::Done { revision: 0 })
    }

    async fn uploads(self, _: Context, _: UploadsRequest) -> Result<UploadsReply, KvError> {
        Ok(UploadsReply::Off("a fake".into()))
    }

    async fn parts(self, _: Context, _: UploadName, _: u32) -> Result<Vec<PartSummary>, KvError> {
        Ok(vec![])
    }

    async fn watch(self, _: Context, _: WatchRequest) -> Result<WatchPage, KvError> {
        Ok(WatchPage::default())
    }

    async fn watched_keys(self, _: Context, _: WatchRequest) -> Result<KeysPage, KvError> {
        Ok(KeysPage::default())
    }

    async fn open(self, context: Context, request: OpenRequest) -> Result<Option<GetReply>, KvError> {
        Ok(self.read(context, request).await?.map(|opened| opened.found))
    }

    async fn read(self, context: Context, request: OpenRequest) -> Result<Option<OpenReply>, KvError> {
        Ok(self.get(context, request.get).await?.map(OpenReply::from))
    }

    async fn map(self, _: Context, _: MapStamp) -> Result<Option<MapReply>, KvError> {
        Ok(None)
    }

    async fn write_each(self, context: Context, request: OnceRequest) -> Result<OnceReply, KvError> {
        self.write_once(context, request).await
    }

    async fn locate(
        self,
        _: Context,
        span: KeySpan,
        _: Revision,
    ) -> Result<Vec<(KeySpan, GroupId)>, KvError> {
        Ok(vec![(span, 1)])
    }

    async fn list(
        self,
        _: Context,
        _: kv_api::listing::ListRequest,
    ) -> Result<kv_api::listing::ListedPage, KvError> {
        Err(KvError::Failed("this node has no lists".into()))
    }

    async fn receipts(
        self,
        _: Context,
        _: UploadName,
        _: u16,
        _: u16,
    ) -> Result<Option<kv_api::multipart::ReceiptsPage>, KvError> {
        Ok(None)
    }

    async fn multiparts(
        self,
        _: Context,
        _: UploadsRequest,
    ) -> Result<Vec<kv_api::multipart::OpenMultipart>, KvError> {
        Ok(Vec::new())
    }

    async fn piece(self, _: Context, _: Bytes, _: u64, _: ByteRange) -> Result<Option<GetReply>, KvError> {
        Ok(None)
    }

    async fn close(self, _: Context, _: Bytes, _: u64) -> Result<(), KvError> {
        Ok(())
    }

    async fn end_upload(self, _: Context, _: UploadName) -> Result<(), KvError> {
        Ok(())
    }

    async fn get_many(self, context: Context, request: MultiGetRequest) -> Result<Vec<ShortRead>, KvError> {
        self.multi_get(context, request).await
    }

    async fn scan(self, _: Context, _: ScanRequest) -> Result<ScanPage, KvError> {
        Ok(ScanPage::default())
    }

    async fn preview(self, _: Context, _: PreviewRequest) -> Result<ScanPage, KvError> {
        Ok(ScanPage::default())
    }

    async fn release(self, _: Context, _: u64) -> Result<(), KvError> {
        Ok(())
    }

    async fn nodes(self, _: Context) -> Result<Vec<String>, KvError> {
        Ok(vec![])
    }

    async fn reverse(self, _: Context, _: PreviewRequest) -> Result<ScanPage, KvError> {
        Ok(ScanPage::default())
    }

    async fn multi_get(self, _: Context, request: MultiGetRequest) -> Result<Vec<ShortRead>, KvError> {
        Ok(request.gets.into_iter().map(|_| ShortRead::Missing).collect())
    }
}

pub fn welcome() -> Welcome {
    Welcome { cluster_id: [7; 16], node_id: 3, ..Welcome::default() }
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
            serve(connection, options, move |context, request| {
                tarpc::server::Serve::serve(echo.clone().serve(), context, request)
            })
        })
    }

    pub fn start_with<F, Fut>(options: ListenOptions, handler: F) -> Self
    where
        F: Fn(Connection) -> Fut + Clone + Send + 'static,
        Fut: Future<Output = ()> + Send + 'static,
    {
        let (connect, pipes) = mpsc::unbounded_channel();
        let stop = CancellationToken::new();
        let task = tokio::spawn(listen(Pipes(pipes), options, stop.clone(), handler));
        Self { connect, stop, task }
    }

    /// Starts a node with default settings and only the `Kv` service.
    pub fn plain(echo: Echo) -> Self {
        Self::start(echo, ListenOptions::new(welcome(), [Service::KV]), serve_options())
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
