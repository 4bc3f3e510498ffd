//! Sends long uploads in short writes, and yields the processor between them.
//!
//! The HTTP client of the library writes some MiB to its socket in one call, which keeps a core for a millisecond or
//! more. The library has no way to change that, so long uploads use a second client.

use async_trait::async_trait;
use bytes::Bytes;
use futures::{Stream, StreamExt as _, TryStreamExt as _, stream};
use http_body_util::BodyExt as _;
use kv_vfs::Yielder;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody, HttpResponse,
    HttpResponseBody, HttpService, ReqwestConnector,
};
use object_store::{ClientConfigKey, ClientOptions};
use rand::seq::SliceRandom as _;
use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use reqwest::{Body, Client, Method, Proxy, Request};

/// Name of the second client in the logs of a server.
pub(crate) const USER_AGENT: &str = concat!("kvnode/", env!("CARGO_PKG_VERSION"));
/// Options that the second client applies.
const APPLIED: [ClientConfigKey; 4] = [
    ClientConfigKey::AllowHttp,
    ClientConfigKey::ConnectTimeout,
    ClientConfigKey::ProxyUrl,
    ClientConfigKey::Timeout,
];

/// Values that the library reads as true.
const TRUE: [&str; 5] = ["1", "true", "on", "yes", "y"];

/// Adds the second client to that of the library.
#[derive(Debug)]
pub(crate) struct YieldingConnector;

impl HttpConnector for YieldingConnector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let others = ReqwestConnector::default().connect(options)?;
        Ok(match upload_client(options) {
            Some(uploads) => HttpClient::new(Clients { uploads, others }),
            None => others,
        })
    }
}

/// Returns the second client; `None` if it would ignore an option, such as one for TLS.
fn upload_client(options: &ClientOptions) -> Option<Client> {
    // Only the debug text has all options, also those that a later version of the library adds.
    let others = |options| {
        let blank = |options: ClientOptions, key| options.with_config(key, "");
        format!("{:?}", APPLIED.into_iter().fold(options, blank))
    };
    if others(options.clone()) != others(ClientOptions::default()) {
        return None;
    }
    let [allow_http, connect_timeout, proxy, timeout] = APPLIED.map(|key| options.get_config_value(&key));
    let mut builder = Client::builder()
        .user_agent(USER_AGENT)
        .http1_only()
        .dns_resolver(ShuffledAddresses)
        .https_only(!TRUE.contains(&&*allow_http?.to_ascii_lowercase()))
        .connect_timeout(humantime::parse_duration(&connect_timeout?).ok()?)
        .timeout(humantime::parse_duration(&timeout?).ok()?);
    if let Some(proxy) = proxy {
        builder = builder.proxy(Proxy::all(proxy).ok()?);
    }
    builder.build().ok()
}

/// Spreads connections over all servers that have a name, as the library does.
struct ShuffledAddresses;

impl Resolve for ShuffledAddresses {
    fn resolve(&self, name: Name) -> Resolving {
        Box::pin(async move {
            let mut addresses: Vec<_> =
                tokio::net::lookup_host(format!("{}:0", name.as_str())).await?.collect();
            addresses.shuffle(&mut rand::rng());
            Ok(Box::new(addresses.into_iter()) as Addrs)
        })
    }
}

#[derive(Debug)]
struct Clients {
    uploads: Client,
    others: HttpClient,
}

#[async_trait]
impl HttpService for Clients {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        if request.method() != Method::PUT || request.body().content_length() <= Yielder::BYTES {
            return self.others.execute(request).await;
        }
        // The library has set the header `Content-Length`.
        let request =
            Request::try_from(request.map(|body| Body::wrap_stream(pieces(body)))).map_err(failed)?;
        let answer = http::Response::from(self.uploads.execute(request).await.map_err(failed)?);
        Ok(answer.map(|body| HttpResponseBody::new(body.map_err(failed))))
    }
}

/// Returns the body in pieces that the connection writes one by one.
fn pieces(body: HttpRequestBody) -> impl Stream<Item = Result<Bytes, HttpError>> {
    let split = |bytes: Bytes| {
        let pieces: Vec<_> = bytes.chunks(Yielder::BYTES).map(|piece| Ok(bytes.slice_ref(piece))).collect();
        stream::iter(pieces)
    };
    let mut yielder = Yielder::default();
    let paused = body.into_data_stream().map_ok(split).try_flatten().then(|piece| async {
        // While no piece is ready, the connection writes the one before.
        tokio::task::yield_now().await;
        piece
    });
    paused.inspect_ok(move |piece| yielder.count(piece.len()))
}

/// Gives an error the kind by which the library decides whether it repeats the request.
fn failed(error: reqwest::Error) -> HttpError {
    let kind = match &error {
        error if error.is_timeout() => HttpErrorKind::Timeout,
        error if error.is_connect() => HttpErrorKind::Connect,
        error if error.is_request() => HttpErrorKind::Interrupted,
        _ => HttpErrorKind::Unknown,
    };
    HttpError::new(kind, error.without_url())
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use object_store::PutPayload;

    use super::*;

    /// Catches: a part that the connection gets at once, and writes in one call.
    #[tokio::test]
    async fn no_piece_is_long_or_ready_at_once() {
        let lengths = [Yielder::BYTES, 2 * Yielder::BYTES + 1, 0, 7];
        let payload: PutPayload = lengths.into_iter().map(|length| Bytes::from(vec![0; length])).collect();
        let mut pieces = std::pin::pin!(pieces(payload.into()));
        for length in [Yielder::BYTES, Yielder::BYTES, Yielder::BYTES, 1, 7] {
            assert!(pieces.next().now_or_never().is_none());
            assert_eq!(pieces.next().await.unwrap().unwrap().len(), length);
        }
        assert!(pieces.next().await.is_none());
    }
}
