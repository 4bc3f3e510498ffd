//! Gives a key another time to live.

use axum::http::header::ETAG;
use axum::http::{HeaderMap, StatusCode};
use axum::response::Response;
use bytes::Bytes;
use kv_client::{Client, Ttl};

use super::reply::{HttpError, etag, set, written};
use super::request::condition;

/// `body_bytes`: length of the request's body, if it is known.
pub(super) async fn touch(
    client: &Client,
    key: Bytes,
    ttl: Ttl,
    headers: &HeaderMap,
    body_bytes: Option<u64>,
) -> Result<Response, HttpError> {
    if condition(headers)?.is_some() || body_bytes != Some(0) {
        return Err(HttpError::invalid(
            "a touch has neither a body nor a condition: for these, PUT the value with ?ttl= alone",
        ));
    }
    let revision = client.touch(key, ttl).await?;
    let revision = revision.ok_or_else(|| HttpError::new(StatusCode::NOT_FOUND, "no such key"))?;
    let mut response = written(revision);
    set(&mut response, ETAG, etag(revision));
    Ok(response)
}
