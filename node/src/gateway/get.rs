//! `GET` and `HEAD` of one key.

use std::future::ready;
use std::ops::Range;

use axum::body::Body;
use axum::http::header::{
    ACCEPT_RANGES, CONTENT_LENGTH, CONTENT_RANGE, CONTENT_TYPE, ETAG, IF_MATCH, IF_NONE_MATCH, IF_RANGE,
    RANGE,
};
use axum::http::request::Parts;
use axum::http::{HeaderName, Method, StatusCode};
use axum::response::Response;
use bytes::Bytes;
use futures::{Stream, StreamExt as _, stream};
use kv_api::transport::budget::{Account, SMALL_BYTES};
use kv_client::object::REPLACED;
use kv_client::{Client, Error, Revision, Value};

use super::browser::content_type;
use super::pacing::holding;
use super::reply::{HttpError, etag, set};
use super::request::{AskedRange, header, lists_revision};

/// Length of the first piece of a value. It needs no permit, so short values never wait behind long ones.
const FIRST_BYTES: u64 = SMALL_BYTES as u64;
/// Length of each further piece.
const PIECE_BYTES: u64 = 1 << 20;

pub(super) async fn get(
    client: Client,
    key: Bytes,
    head: &Parts,
    memory: &Account,
) -> Result<Response, HttpError> {
    let (headers, has_body) = (&head.headers, head.method == Method::GET);
    let asked = header(headers, RANGE).filter(|_| has_body).and_then(AskedRange::parse);
    let first = match asked {
        None if has_body => 0..u64::MAX,
        Some(range @ AskedRange::Between(..)) => range.within(u64::MAX),
        _ => 0..0,
    };
    let length = FIRST_BYTES.min(first.end - first.start);
    // A condition may spare the bytes, which may be in object storage.
    let mut is_probe = length > 0 && (headers.contains_key(IF_MATCH) || headers.contains_key(IF_NONE_MATCH));
    let mut response = Response::default();
    let Value { bytes, revision, value_bytes, expires_at } = loop {
        let Some(found) = client.get_range(&key, first.start, if is_probe { 0 } else { length }).await?
        else {
            let hint = if key.ends_with(b"/") { "; add ?list for the keys with this prefix" } else { "" };
            return Err(HttpError::new(StatusCode::NOT_FOUND, format!("no such key{hint}")));
        };
        if lists_revision(headers, IF_MATCH, found.revision) == Some(false) {
            return Err(Error::Refused { key, current: Some(found.revision) }.into());
        }
        set(&mut response, ETAG, etag(found.revision));
        if lists_revision(headers, IF_NONE_MATCH, found.revision) == Some(true) {
            *response.status_mut() = StatusCode::NOT_MODIFIED;
            return Ok(response);
        }
        if !std::mem::take(&mut is_probe) {
            break found;
        }
    };
    let mut range = 0..value_bytes;
    if let Some(asked) = asked.filter(|_| lists_revision(headers, IF_RANGE, revision) != Some(false)) {
        range = asked.within(value_bytes);
        if range.is_empty() {
            let error = HttpError::new(
                StatusCode::RANGE_NOT_SATISFIABLE,
                format!("the value has {value_bytes} bytes"),
            );
            return Err(error.with_header(CONTENT_RANGE, format!("bytes */{value_bytes}")));
        }
        *response.status_mut() = StatusCode::PARTIAL_CONTENT;
        set(&mut response, CONTENT_RANGE, format!("bytes {}-{}/{value_bytes}", range.start, range.end - 1));
    }
    set(&mut response, CONTENT_TYPE, content_type(&key));
    set(&mut response, CONTENT_LENGTH, range.end - range.start);
    set(&mut response, ACCEPT_RANGES, "bytes");
    if let Some(time) = expires_at {
        set(&mut response, HeaderName::from_static("kvnode-expires-at"), time);
    }
    let bytes = if first.start == range.start { bytes } else { Bytes::new() };
    let rest = range.start + bytes.len() as u64..range.end;
    *response.body_mut() = if rest.is_empty() || !has_body {
        bytes.into()
    } else {
        Body::from_stream(stream::once(ready(Ok(bytes))).chain(pieces(
            client,
            key,
            revision,
            rest,
            memory.clone(),
        )))
    };
    Ok(response)
}

/// Reads a range of one version. After an error, the connection ends before the announced length.
fn pieces(
    client: Client,
    key: Bytes,
    revision: Revision,
    range: Range<u64>,
    memory: Account,
) -> impl Stream<Item = Result<Bytes, Error>> {
    let end = range.end;
    stream::iter(range.step_by(PIECE_BYTES as usize)).then(move |offset| {
        let (client, key, memory, length) =
            (client.clone(), key.clone(), memory.clone(), PIECE_BYTES.min(end - offset));
        async move {
            let permit = memory.take(length as u32).await;
            let piece =
                client.get_range(key, offset, length).await?.filter(|piece| piece.revision == revision);
            piece.map(|piece| holding(piece.bytes, permit)).ok_or_else(|| Error::Failed(REPLACED.into()))
        }
    })
}
