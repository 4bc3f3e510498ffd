//! Writes of one key: put, touch and delete.

use axum::http::header::{ACCEPT_ENCODING, CONTENT_LENGTH, ETAG, TRANSFER_ENCODING};
use axum::http::{HeaderMap, StatusCode};
use axum::response::Response;
use bytes::Bytes;
use kv_client::{Client, Ttl};

use crate::body::coding::CodingError;
use crate::body::upload::StoreBodyError;
use crate::body::{BodyError, RequestBody};
use crate::reply::{HttpError, etag, no_such_key, set, written};
use crate::request::condition;
use crate::resources::GatewayResources;

pub(super) async fn put(
    client: &Client,
    key: Bytes,
    ttl: Option<Ttl>,
    attributes: Bytes,
    headers: &HeaderMap,
    body: &mut RequestBody,
    resources: &GatewayResources,
) -> Result<Response, HttpError> {
    let expect = condition(headers)?;
    // Otherwise a client that sends its body nevertheless would store an empty value.
    if !headers.contains_key(CONTENT_LENGTH) && !headers.contains_key(TRANSFER_ENCODING) {
        return Err(HttpError::new(
            StatusCode::LENGTH_REQUIRED,
            "a PUT needs a Content-Length or a chunked body",
        ));
    }
    resources.groups.before_body(client, &key, body.length).await?;
    let ttl = ttl.unwrap_or(Ttl::Never);
    let revision = resources.writer.store(client, key, expect, ttl, attributes, body).await?;
    let mut response = written(revision);
    set(&mut response, ETAG, etag(revision));
    Ok(response)
}

/// Gives a key another time to live. `body_bytes`: length of the request's body, if it is known.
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
    let revision = revision.ok_or_else(no_such_key)?;
    let mut response = written(revision);
    set(&mut response, ETAG, etag(revision));
    Ok(response)
}

pub(super) async fn delete(client: &Client, key: Bytes, headers: &HeaderMap) -> Result<Response, HttpError> {
    Ok(written(client.delete_value(key, condition(headers)?).await?))
}

impl From<BodyError> for HttpError {
    fn from(error: BodyError) -> Self {
        let status = match error {
            BodyError::Broken(_) | BodyError::Coding(CodingError::Invalid(_)) => StatusCode::BAD_REQUEST,
            BodyError::Slow(_) => StatusCode::REQUEST_TIMEOUT,
            BodyError::NoMemory => StatusCode::SERVICE_UNAVAILABLE,
            BodyError::Coding(CodingError::Unsupported(_)) => StatusCode::NOT_IMPLEMENTED,
            BodyError::Coding(CodingError::UnknownEncoding) => {
                return Self::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, error)
                    .with_header(ACCEPT_ENCODING, "gzip");
            }
        };
        Self::new(status, error)
    }
}

impl From<StoreBodyError> for HttpError {
    fn from(error: StoreBodyError) -> Self {
        match error {
            StoreBodyError::Body(error) => error.into(),
            StoreBodyError::Call(error) => error.into(),
            StoreBodyError::AboveLimit { .. } => Self::new(StatusCode::PAYLOAD_TOO_LARGE, error),
            StoreBodyError::NoSpace { .. } => Self::new(StatusCode::INSUFFICIENT_STORAGE, error),
        }
    }
}
