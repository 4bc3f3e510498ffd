//! HTTP server for monitoring: `/livez`, `/readyz`, `/metrics`, and the status page with its `/status.json`.
//!
//! The server answers even when the node is overloaded, and its clients cannot overload the node. So requests
//! are small and have no body, headers must arrive in time, and the number of connections is limited.

use std::convert::Infallible;
use std::fmt::Debug;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use axum::Router;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use bytes::Bytes;
use futures::future::BoxFuture;
use hyper::body::{Body, Incoming};
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::server::graceful::GracefulShutdown;
use kv_api::transport::preamble::NEEDS_HTTPS;
use kv_api::transport::slots::Entrance;
use kv_api::transport::{BoxIo, ConnectionSlot, ConnectionSlots, TlsContext};
use kv_api::users::Token;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tower_service::Service;

use crate::process::Shutdown;

/// Maximum size of request line and headers together, in bytes.
const HEADER_BYTES_MAX: usize = 16 << 10;
/// Maximum time in which a client must send request line and headers. Also the time limit of a TLS handshake,
/// and the time after which an idle connection is closed.
const HEADER_TIME_MAX: Duration = Duration::from_secs(10);
/// Maximum time for which a shutdown waits for requests in progress.
const DRAIN_TIME_MAX: Duration = Duration::from_secs(2);
/// Pause after a failed `accept`. Without it, the loop would use a whole processor while no file descriptor
/// is free.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// The status page loads nothing but its JSON.
const PAGE_POLICY: &str = "default-src 'none'; connect-src 'self'; img-src data:; style-src 'unsafe-inline'; \
     script-src 'unsafe-inline'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

/// Source of readiness and metrics. Its methods are called for each request, and must not block.
pub trait HealthSource: Send + Sync + Debug {
    /// Returns the reason if the node is not ready, for example because there is no leader.
    fn ready(&self) -> Result<(), String>;
    /// Returns metrics in Prometheus' text format, for a scraper with this token.
    fn metrics(&self, token: Option<Token>) -> BoxFuture<'_, String>;
    /// Returns a future for the JSON of the status page; or the reason why there is no page.
    fn status(&self) -> BoxFuture<'_, Result<BoxFuture<'static, Bytes>, String>> {
        Box::pin(async { Err("this server has no status page".into()) })
    }
    /// Returns true if a browser may use this value of the header `Host`.
    fn knows_host(&self, _host: &str) -> bool {
        true
    }
    /// Returns advice for a client that has asked this server for a key.
    fn advice_for_keys(&self) -> String {
        "keys are on the client port".into()
    }
}

/// Returns slots for at most this many connections. An idle connection can be replaced at any time.
#[must_use]
pub fn slots(connections_max: u32) -> ConnectionSlots {
    ConnectionSlots::new(connections_max as usize, Duration::ZERO)
}

/// Answers requests until the shutdown is requested. Requests in progress then have 2 s to finish. With
/// `tls`, each connection begins with a TLS handshake.
pub async fn serve(
    listener: TcpListener,
    slots: ConnectionSlots,
    tls: Option<TlsContext>,
    health: Arc<dyn HealthSource>,
    shutdown: Shutdown,
) {
    let router = router(health.clone());
    let graceful = GracefulShutdown::new();
    let (files_max, mut entrance, mut tasks) =
        (slots.stats().max, Entrance::new(slots, None), JoinSet::new());
    loop {
        while tasks.try_join_next().is_some() {}
        let accepting = async {
            // A connection that was replaced keeps its file descriptor until its task has ended.
            while tasks.len() as u64 > files_max {
                tasks.join_next().await;
            }
            // At a shutdown, `graceful` ends the connections, not this token.
            let never_cancelled = CancellationToken::new();
            (accept(&listener).await, entrance.enter(&never_cancelled).await)
        };
        let (stream, slot) = tokio::select! {
            accepted = accepting => accepted,
            () = shutdown.wait() => break,
        };
        let slot = Arc::new(slot);
        let service = RouterService { router: router.clone(), health: health.clone(), slot: slot.clone() };
        let (watcher, tls, shutdown) = (graceful.watcher(), tls.clone(), shutdown.clone());
        let connection = async move {
            let Some(io) = secure(stream, tls, &shutdown).await else { return };
            let connection = watcher.watch(builder().serve_connection(TokioIo::new(io), service));
            if let Err(error) = connection.await {
                tracing::debug!("HTTP connection: {error}");
            }
        };
        tasks.spawn(async move {
            // Cancelled when a new connection replaces this one.
            let replaced = slot.end_token();
            tokio::select! {
                () = replaced.cancelled() => tracing::debug!("closed an idle HTTP connection to accept \
                                                                   another one"),
                () = connection => {}
            }
        });
    }
    drop(listener);
    if tokio::time::timeout(DRAIN_TIME_MAX, graceful.shutdown()).await.is_err() {
        tracing::debug!("HTTP connections were still busy at shutdown");
    }
}

/// Returns the next connection.
async fn accept(listener: &TcpListener) -> TcpStream {
    loop {
        match listener.accept().await {
            Ok((stream, _)) => return stream,
            Err(e) => {
                tracing::debug!("accepting an HTTP connection: {e}");
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

/// Performs the TLS handshake if the server uses TLS. Returns `None` if it fails or if the shutdown is requested.
async fn secure(stream: TcpStream, tls: Option<TlsContext>, shutdown: &Shutdown) -> Option<BoxIo> {
    let Some(tls) = tls else { return Some(Box::new(stream)) };
    let handshake = tokio::time::timeout(HEADER_TIME_MAX, tls.accept(Box::new(stream), NEEDS_HTTPS));
    let done = tokio::select! {
        done = handshake => done,
        () = shutdown.wait() => return None,
    };
    match done {
        Ok(Ok((io, _))) => return Some(io),
        Ok(Err(error)) => tracing::debug!("HTTP connection: {error}"),
        Err(_) => tracing::debug!("HTTP connection: no TLS handshake in time"),
    }
    None
}

fn builder() -> http1::Builder {
    let mut builder = http1::Builder::new();
    builder.timer(TokioTimer::new()).header_read_timeout(HEADER_TIME_MAX);
    builder.max_buf_size(HEADER_BYTES_MAX);
    // Also answer clients that close their sending side after the request.
    builder.half_close(true);
    // hyper's cached date does not follow a clock that is set back.
    builder.auto_date_header(false);
    builder
}

/// Adds the header `Date`.
fn dated(response: impl IntoResponse) -> Response {
    ([(header::DATE, httpdate::fmt_http_date(SystemTime::now()))], response).into_response()
}

/// Returns the router for all paths.
pub fn router(health: Arc<dyn HealthSource>) -> Router {
    Router::new()
        .route("/", get(page))
        .route("/status.json", get(status))
        .route("/livez", get(async || "ok\n"))
        .route("/readyz", get(readyz))
        .route("/metrics", get(metrics))
        .fallback(async |State(health): State<Arc<dyn HealthSource>>| {
            wrong_port(StatusCode::NOT_FOUND, "no such path", &*health)
        })
        .with_state(health)
}

/// Returns the answer to a request that may be meant for the client port.
fn wrong_port(status: StatusCode, what: &str, health: &dyn HealthSource) -> Response {
    let paths = "/, /status.json, /livez, /readyz and /metrics";
    (status, format!("{what}: this is the monitoring port, with {paths}; {}\n", health.advice_for_keys()))
        .into_response()
}

/// Returns true if a browser may have sent these headers. Other programs may use any name of the node.
fn is_from_browser(headers: &HeaderMap) -> bool {
    let has = |name: &str| headers.contains_key(name);
    let agent = headers.get(header::USER_AGENT).and_then(|agent| agent.to_str().ok());
    // A page can change `User-Agent`, but can neither remove `Accept-Language` nor add `Sec-Fetch-Mode`. Node.js sends
    // both; a browser sends the second only with `Sec-Fetch-Site`.
    agent.is_some_and(|agent| agent.contains("Gecko"))
        || has("sec-fetch-site")
        || has("accept-language") && !has("sec-fetch-mode")
}

async fn page(State(health): State<Arc<dyn HealthSource>>) -> Response {
    let page = health.status().await.map(|_| Bytes::from_static(kv_api::overview::PAGE.as_bytes()));
    page_response("text/html; charset=utf-8", page)
}

async fn status(State(health): State<Arc<dyn HealthSource>>) -> Response {
    let json = match health.status().await {
        Ok(json) => Ok(json.await),
        Err(why) => Err(why),
    };
    page_response("application/json", json)
}

fn page_response(content_type: &'static str, content: Result<Bytes, String>) -> Response {
    let headers = [
        (header::CONTENT_TYPE, content_type),
        (header::CACHE_CONTROL, "no-store"),
        (header::CONTENT_SECURITY_POLICY, PAGE_POLICY),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    ];
    match content {
        Ok(content) => (headers, content).into_response(),
        Err(why) => (StatusCode::FORBIDDEN, format!("{why}\n")).into_response(),
    }
}

async fn readyz(State(health): State<Arc<dyn HealthSource>>) -> Response {
    match health.ready() {
        Ok(()) => "ready\n".into_response(),
        Err(why) => {
            let line = why.split_whitespace().collect::<Vec<_>>().join(" ");
            (StatusCode::SERVICE_UNAVAILABLE, format!("not ready: {line}\n")).into_response()
        }
    }
}

async fn metrics(State(health): State<Arc<dyn HealthSource>>, headers: HeaderMap) -> Response {
    // Another credential is no error: some scrapers send theirs to each target.
    let bearer =
        headers.get(header::AUTHORIZATION).and_then(|value| value.to_str().ok()?.strip_prefix("Bearer "));
    let out = health.metrics(bearer.and_then(|text| text.parse().ok())).await;
    ([(header::CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")], out).into_response()
}

/// Adapter from the router to a hyper service. Refuses requests with a body, because no route reads one.
#[derive(Clone)]
struct RouterService {
    router: Router,
    health: Arc<dyn HealthSource>,
    slot: Arc<ConnectionSlot>,
}

impl RouterService {
    fn refusal(&self, request: &hyper::Request<Incoming>) -> Option<Response> {
        let headers = request.headers();
        let is_probe = matches!(request.uri().path(), "/livez" | "/readyz");
        let host = headers.get(header::HOST).filter(|_| !is_probe && is_from_browser(headers));
        // A site can point its own name to this node (DNS rebinding). Its page could then read the answers.
        if host.is_some_and(|host| !host.to_str().is_ok_and(|host| self.health.knows_host(host))) {
            let why = "this node does not know the name in the URL: use its IP address, or add the name to \
                       web.hosts\n";
            return Some((StatusCode::MISDIRECTED_REQUEST, why).into_response());
        }
        let has_body = !request.body().is_end_stream();
        has_body.then(|| {
            wrong_port(StatusCode::PAYLOAD_TOO_LARGE, "a request here must have no body", &*self.health)
        })
    }
}

impl hyper::service::Service<hyper::Request<Incoming>> for RouterService {
    type Response = Response;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Response, Infallible>>;

    fn call(&self, request: hyper::Request<Incoming>) -> Self::Future {
        self.slot.note_answer();
        if let Some(refusal) = self.refusal(&request) {
            return Box::pin(async { Ok(dated(([(header::CONNECTION, "close")], refusal))) });
        }
        // While `busy` exists, the connection does not count as idle, so no new connection can replace it.
        let busy = self.slot.begin_activity();
        let answer = self.router.clone().call(request);
        Box::pin(async move {
            let _busy = busy;
            answer.await.map(dated)
        })
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use parking_lot::Mutex;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::task::JoinHandle;

    use super::*;

    #[derive(Debug)]
    struct FixedHealth(Mutex<Result<(), String>>);

    impl HealthSource for FixedHealth {
        fn ready(&self) -> Result<(), String> {
            self.0.lock().clone()
        }

        fn metrics(&self, _: Option<Token>) -> BoxFuture<'_, String> {
            Box::pin(async { "kvnode_up 1\n".into() })
        }
    }

    struct Server {
        address: SocketAddr,
        health: Arc<FixedHealth>,
        shutdown: Shutdown,
        task: JoinHandle<()>,
    }

    async fn start() -> Server {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let health = Arc::new(FixedHealth(Mutex::new(Ok(()))));
        let shutdown = Shutdown::new();
        let (slots, tls) = (slots(64), None);
        let task = tokio::spawn(serve(listener, slots, tls, health.clone(), shutdown.clone()));
        Server { address, health, shutdown, task }
    }

    impl Server {
        /// Sends these bytes and reads until the server closes.
        async fn exchange(&self, request: &str) -> String {
            let mut stream = TcpStream::connect(self.address).await.unwrap();
            // A server that refuses early may close before everything is sent.
            let _ = stream.write_all(request.as_bytes()).await;
            let mut reply = Vec::new();
            let _ = stream.read_to_end(&mut reply).await;
            String::from_utf8(reply).unwrap()
        }

        async fn get(&self, path: &str) -> String {
            self.exchange(&format!("GET {path} HTTP/1.1\r\nhost: h\r\nconnection: close\r\n\r\n")).await
        }
    }

    #[tokio::test]
    async fn readyz_reports_why_the_node_is_not_ready() {
        let server = start().await;
        let live = server.get("/livez").await;
        assert!(live.starts_with("HTTP/1.1 200 ") && live.ends_with("\r\n\r\nok\n"), "{live}");
        assert!(server.get("/readyz").await.ends_with("\r\n\r\nready\n"));
        *server.health.0.lock() = Err("there is\nno leader".into());
        let ready = server.get("/readyz").await;
        assert!(ready.starts_with("HTTP/1.1 503 "), "{ready}");
        assert!(ready.ends_with("\r\n\r\nnot ready: there is no leader\n"), "{ready}");
        assert!(server.get("/livez").await.starts_with("HTTP/1.1 200 "));
    }

    #[tokio::test]
    async fn metrics_are_prometheus_text() {
        let reply = start().await.get("/metrics").await;
        assert!(reply.contains("content-type: text/plain; version=0.0.4; charset=utf-8\r\n"), "{reply}");
        assert!(reply.ends_with("\r\n\r\nkvnode_up 1\n"), "{reply}");
    }

    #[tokio::test]
    async fn unexpected_requests_are_refused() {
        let server = start().await;
        assert!(server.get("/other").await.starts_with("HTTP/1.1 404 "));
        let post = "POST /livez HTTP/1.1\r\nhost: h\r\nconnection: close\r\ncontent-length: 0\r\n\r\n";
        assert!(server.exchange(post).await.starts_with("HTTP/1.1 405 "));
        let body = "GET /livez HTTP/1.1\r\nhost: h\r\ncontent-length: 1000000\r\n\r\nxxxx";
        assert!(server.exchange(body).await.starts_with("HTTP/1.1 413 "));
        let chunks = "GET /livez HTTP/1.1\r\nhost: h\r\ntransfer-encoding: chunked\r\n\r\n4\r\nxxxx\r\n";
        assert!(server.exchange(chunks).await.starts_with("HTTP/1.1 413 "));
        let long =
            format!("GET /livez HTTP/1.1\r\nhost: h\r\nx: {}\r\n\r\n", "x".repeat(2 * HEADER_BYTES_MAX));
        assert!(server.exchange(&long).await.starts_with("HTTP/1.1 431 "));
    }

    #[tokio::test]
    async fn idle_connections_are_closed_for_new_ones() {
        let server = start().await;
        let mut silent = Vec::new();
        // More than the 64 slots of the server.
        for _ in 0..200 {
            silent.push(TcpStream::connect(server.address).await.unwrap());
        }
        assert!(server.get("/livez").await.starts_with("HTTP/1.1 200 "));
        drop(silent);
    }

    #[tokio::test]
    async fn client_that_closed_its_sending_side_is_answered() {
        let server = start().await;
        let mut stream = TcpStream::connect(server.address).await.unwrap();
        stream.write_all(b"GET /livez HTTP/1.1\r\nhost: h\r\n\r\n").await.unwrap();
        stream.shutdown().await.unwrap();
        let mut reply = String::new();
        stream.read_to_string(&mut reply).await.unwrap();
        assert!(reply.starts_with("HTTP/1.1 200 ") && reply.ends_with("ok\n"), "{reply}");
    }

    #[tokio::test]
    async fn shutdown_does_not_wait_for_idle_connections() {
        let server = start().await;
        let mut idle = TcpStream::connect(server.address).await.unwrap();
        idle.write_all(b"GET /livez HTTP/1.1\r\nhost: h\r\n\r\n").await.unwrap();
        let mut start_of_reply = [0; 12];
        idle.read_exact(&mut start_of_reply).await.unwrap();
        server.shutdown.trigger();
        tokio::time::timeout(DRAIN_TIME_MAX / 2, server.task).await.unwrap().unwrap();
        assert!(TcpStream::connect(server.address).await.is_err());
    }

    #[tokio::test]
    async fn shutdown_does_not_wait_for_a_slow_client_for_long() {
        let server = start().await;
        let mut slow = TcpStream::connect(server.address).await.unwrap();
        slow.write_all(b"GET /li").await.unwrap();
        // The server has accepted the slow connection, because it answers a later one.
        server.get("/livez").await;
        server.shutdown.trigger();
        tokio::time::timeout(2 * DRAIN_TIME_MAX, server.task).await.unwrap().unwrap();
    }
}
