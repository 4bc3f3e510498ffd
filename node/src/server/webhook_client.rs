//! Requests to webhooks in production, over HTTP and HTTPS.

use std::error::Error;
use std::io;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use kv_api::blocking::run_blocking;
use kv_api::transport::resolve;
use kv_gateway::{WEBHOOK_REQUESTS_MAX, Webhook, WebhookAnswer, WebhookTransport};
use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use reqwest::header::{CONTENT_TYPE, DATE, HeaderMap, RETRY_AFTER};
use reqwest::redirect::Policy;
use reqwest::{Client, Response, Url};
use tokio::sync::OnceCell;

/// The body of an answer is read only so that its connection can be used again. A longer one closes the connection.
const BODY_BYTES_MAX: usize = 4 << 10;
/// So does a slower one.
const BODY_TIME_MAX: Duration = Duration::from_secs(1);
/// Time for which an unused connection stays open. Many servers close theirs after 5 s, which could fail a request.
const IDLE_MAX: Duration = Duration::from_secs(4);

/// Keeps the connections to all webhooks.
#[derive(Default)]
pub(super) struct WebhookClient {
    /// Needs no certificates, so it also works on a system that has none.
    plain: OnceCell<Client>,
    secure: OnceCell<Client>,
}

impl WebhookClient {
    async fn client(&self, is_secure: bool) -> Result<&Client, String> {
        let cell = if is_secure { &self.secure } else { &self.plain };
        let build = async || run_blocking(move || build(is_secure)).await.map_err(|e| e.to_string())?;
        cell.get_or_try_init(build).await
    }
}

impl WebhookTransport for WebhookClient {
    fn post<'a>(&'a self, webhook: &'a Webhook, json: Bytes) -> BoxFuture<'a, Result<WebhookAnswer, String>> {
        Box::pin(async move {
            let url = Url::parse(&webhook.url).map_err(|error| error.to_string())?;
            let client = self.client(url.scheme() == "https").await?;
            let mut request = client.post(url).header(CONTENT_TYPE, "application/json").body(json);
            if let Some(token) = &webhook.token {
                request = request.bearer_auth(token);
            }
            let answer = request.send().await.map_err(reason)?;
            let head = WebhookAnswer {
                status: answer.status().as_u16(),
                retry_after: retry_after(answer.headers()),
            };
            let _ = tokio::time::timeout(BODY_TIME_MAX, drop_body(answer)).await;
            Ok(head)
        })
    }
}

/// The resolver of reqwest takes a thread for each lookup, from the pool that also serves reads and writes.
struct RememberedNames;

impl Resolve for RememberedNames {
    fn resolve(&self, name: Name) -> Resolving {
        // The port of the URL replaces the port 0.
        Box::pin(
            async move { Ok(Box::new(resolve(&format!("{}:0", name.as_str())).await?.into_iter()) as Addrs) },
        )
    }
}

/// Blocks while it reads the certificates of the system.
fn build(is_secure: bool) -> Result<Client, String> {
    // Sets the cryptography for TLS. Fails only if it is already set.
    #[expect(deprecated, reason = "the same provider as for nodes")]
    let _ = rustls::crypto::ring::default_provider().install_default();
    // Only the settings name addresses: neither an answer nor the environment may add one.
    let builder = Client::builder()
        .redirect(Policy::none())
        .no_proxy()
        .dns_resolver(RememberedNames)
        .http1_only()
        .pool_max_idle_per_host(WEBHOOK_REQUESTS_MAX)
        .pool_idle_timeout(IDLE_MAX)
        .user_agent("kvnode");
    if is_secure { builder } else { builder.tls_certs_only([]) }.build().map_err(reason)
}

/// A date counts from the receiver's own `Date`, because its clock may differ.
fn retry_after(headers: &HeaderMap) -> Option<Duration> {
    let text = |name| headers.get(name)?.to_str().ok();
    let time = |name| httpdate::parse_http_date(text(name)?).ok();
    let seconds = text(RETRY_AFTER)?.parse().ok().map(Duration::from_secs);
    seconds.or_else(|| time(RETRY_AFTER)?.duration_since(time(DATE)?).ok())
}

async fn drop_body(mut answer: Response) {
    let mut bytes = 0;
    while bytes <= BODY_BYTES_MAX
        && let Ok(Some(chunk)) = answer.chunk().await
    {
        bytes += chunk.len();
    }
}

/// Returns the innermost cause, which names no address.
fn reason(error: reqwest::Error) -> String {
    let error = error.without_url();
    let mut cause: &(dyn Error + 'static) = &error;
    // The source of an `io::Error` skips the error that it wraps.
    while let Some(inner) =
        cause.downcast_ref().and_then(io::Error::get_ref).map(|e| e as _).or(cause.source())
    {
        cause = inner;
    }
    match cause.downcast_ref() {
        // The text of this error may have the host.
        Some(rustls::Error::InvalidCertificate(_)) => "its certificate has expired, lacks the host of its URL, or is \
                                                       from a CA that neither the system nor SSL_CERT_FILE has"
            .into(),
        _ => cause.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_after_has_seconds_or_a_date() {
        let now = "Fri, 08 Jan 2027 10:00:00 GMT";
        for (text, seconds) in
            [("7", Some(7)), ("Fri, 08 Jan 2027 10:01:30 GMT", Some(90)), ("-1", None), ("soon", None)]
        {
            let headers =
                HeaderMap::from_iter([(RETRY_AFTER, text.parse().unwrap()), (DATE, now.parse().unwrap())]);
            assert_eq!(retry_after(&headers), seconds.map(Duration::from_secs), "{text}");
        }
    }
}
