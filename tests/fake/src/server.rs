//! Serves a fake over TCP.

use std::io::ErrorKind;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use kv_api::admin::{AdminRequest, AdminResponse};
use kv_api::kv::{KvRequest, KvResponse};
use kv_api::transport::{Connection, ListenOptions, ServeOptions, Service, Welcome, listen_as, serve};
use tarpc::ServerError;
use tokio::net::TcpListener;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

/// Memory for the requests of all connections, and as much for the replies.
const BUDGET_BYTES: u32 = 64 << 20;

/// The answers of a fake node. Clones share their state.
pub trait FakeService: Clone + Send + Sync + 'static {
    /// Returns what a new connection is told.
    fn welcome(&self) -> Welcome;

    /// Answers a call about keys; `None`: the node does not know it.
    fn kv(self, request: KvRequest) -> impl Future<Output = Option<KvResponse>> + Send;

    /// Answers a call of an operator; `None`: the node does not know it.
    fn admin(self, request: AdminRequest) -> impl Future<Output = Option<AdminResponse>> + Send;
}

/// A running fake. It ends with its runtime.
pub struct FakeServer {
    connections: Arc<AtomicUsize>,
    stop: CancellationToken,
    task: JoinHandle<()>,
}

impl FakeServer {
    /// Starts to serve on the current runtime.
    pub fn start(service: impl FakeService, listener: TcpListener) -> Self {
        let options = ServeOptions::new(service.welcome().limits.frame_bytes_max, BUDGET_BYTES);
        let listen_options = ListenOptions::new(service.welcome(), [Service::KV, Service::ADMIN]);
        let greeter = service.clone();
        let connections = Arc::<AtomicUsize>::default();
        let counter = connections.clone();
        let handler = move |connection| {
            counter.fetch_add(1, Ordering::SeqCst);
            answer_calls(service.clone(), connection, options.clone())
        };
        let stop = CancellationToken::new();
        let listening = listen_as(listener, listen_options, stop.clone(), move || greeter.welcome(), handler);
        Self { connections, stop, task: tokio::spawn(listening) }
    }

    /// Returns the number of connections that clients have opened so far.
    #[must_use]
    pub fn connections(&self) -> usize {
        self.connections.load(Ordering::SeqCst)
    }

    /// Begins a clean stop, which still answers the calls in progress.
    pub fn stop(&self) {
        self.stop.cancel();
    }

    /// Breaks all connections, as `kill -9` would.
    pub async fn kill(self) {
        self.task.abort();
        _ = self.task.await;
    }
}

async fn answer_calls(service: impl FakeService, connection: Connection, options: ServeOptions) {
    if connection.service == Service::KV {
        serve(connection, options, move |_, request| if_known(service.clone().kv(request))).await;
    } else {
        serve(connection, options, move |_, request| if_known(service.clone().admin(request))).await;
    }
}

async fn if_known<T>(answer: impl Future<Output = Option<T>>) -> Result<T, ServerError> {
    answer.await.ok_or_else(|| ServerError::new(ErrorKind::InvalidData, "unknown request".into()))
}
