//! The calls of the linearizability tests over HTTP.

use std::time::Duration;

use kv_client::Revision;
use reqwest::header::{ETAG, IF_MATCH, IF_NONE_MATCH};
use reqwest::{Response, StatusCode};

use super::clients::{CallError, bytes, number};
use super::history::{Call, Outcome, Seen};

/// Client that sends each request once, to one node.
pub struct HttpClient(reqwest::Client);

impl HttpClient {
    pub fn new() -> Self {
        // Another test of this program may have installed it.
        #[expect(deprecated, reason = "the same provider as for nodes")]
        let _ = rustls::crypto::ring::default_provider().install_default();
        // A connection for each request: if that to a killed node were reused, the outcome would be unknown.
        let client = reqwest::Client::builder().no_proxy().tls_certs_only([]).pool_max_idle_per_host(0);
        Self(client.build().unwrap())
    }

    pub async fn call(
        &self,
        node: &str,
        key: &str,
        call: Call,
        deadline: Duration,
    ) -> Result<Outcome, CallError> {
        let url = format!("http://{node}/{key}");
        let request = match call {
            Call::Get => self.0.get(url),
            Call::Delete => self.0.delete(url),
            Call::Put { value } => self.0.put(url).body(bytes(value)),
            Call::CompareAndSet { expect: None, value } => {
                self.0.put(url).header(IF_NONE_MATCH, "*").body(bytes(value))
            }
            Call::CompareAndSet { expect: Some(seen), value } => {
                self.0.put(url).header(IF_MATCH, format!("\"{}\"", seen.revision)).body(bytes(value))
            }
        };
        let failed = |error: reqwest::Error| CallError {
            may_have_happened: !error.is_connect(),
            why: format!("{error:?}"),
        };
        let response = request.timeout(deadline).send().await.map_err(failed)?;
        let (status, tag) = (response.status(), etag(&response));
        let body = response.bytes().await.map_err(failed)?;
        match (status, call) {
            (StatusCode::OK, Call::Get) => {
                Ok(Outcome::Found(Some(Seen { value: number(&body), revision: tag.unwrap() })))
            }
            (StatusCode::NOT_FOUND, Call::Get) => Ok(Outcome::Found(None)),
            (StatusCode::OK, _) => {
                let answer: serde_json::Value = serde_json::from_slice(&body).unwrap();
                Ok(Outcome::Done(answer["revision"].as_str().unwrap().parse().unwrap()))
            }
            (StatusCode::PRECONDITION_FAILED, Call::CompareAndSet { .. }) => Ok(Outcome::Conflict(tag)),
            _ => {
                let why = format!("{status}: {}", body.escape_ascii());
                assert!(status.is_server_error(), "{why}");
                Err(CallError { may_have_happened: status == StatusCode::GATEWAY_TIMEOUT, why })
            }
        }
    }
}

fn etag(response: &Response) -> Option<Revision> {
    Some(response.headers().get(ETAG)?.to_str().unwrap().trim_matches('"').parse().unwrap())
}
