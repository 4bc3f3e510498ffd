//! `GET` and `HEAD` of one key.

use axum::body::Body;
use axum::http::header::{
    ACCEPT_RANGES, CONTENT_LENGTH, CONTENT_RANGE, CONTENT_TYPE, ETAG, IF_MATCH, IF_NONE_MATCH, IF_RANGE,
    RANGE,
};
use axum::http::request::Parts;
use axum::http::{HeaderName, Method, StatusCode};
use axum::response::Response;
use bytes::Bytes;
use futures::TryStreamExt as _;
use kv_client::{Client, Download, Error, PieceMemory};

use super::browser::content_type;
use super::reply::{HttpError, etag, set};
use super::request::{AskedRange, header, lists_revision};

/// Length of a piece of a download: one chunk of a value on disk. Each connection may hold one piece.
const PIECE_BYTES: u32 = 256 << 10;

/// Returns the memory of all downloads. `ahead_bytes`: that for pieces which are read ahead.
pub(super) fn download_memory(ahead_bytes: u32) -> PieceMemory {
    PieceMemory::limited(PIECE_BYTES, ahead_bytes)
}

pub(super) async fn get(
    client: Client,
    key: Bytes,
    head: &Parts,
    memory: &PieceMemory,
) -> Result<Response, HttpError> {
    let (headers, has_body) = (&head.headers, head.method == Method::GET);
    let asked = header(headers, RANGE).filter(|_| has_body).and_then(AskedRange::parse);
    // If the version decides which bytes are needed, none are read at first: they may be in object storage.
    let has_condition = [IF_MATCH, IF_NONE_MATCH, IF_RANGE].iter().any(|name| headers.contains_key(name));
    let (wanted, whole_bytes_max) = match asked {
        _ if !has_body => (0..0, 0),
        None if !has_condition => (0..u64::MAX, PIECE_BYTES),
        Some(range @ AskedRange::Between(..)) if !has_condition => (range.within(u64::MAX), PIECE_BYTES),
        _ => (0..u64::MAX, 0),
    };
    let Some(download) = Download::open(&client, key.clone(), None, wanted, whole_bytes_max).await? else {
        let hint = if key.ends_with(b"/") { "; add ?list for the keys with this prefix" } else { "" };
        return Err(HttpError::new(StatusCode::NOT_FOUND, format!("no such key{hint}")));
    };
    let (revision, value_bytes, mut response) =
        (download.revision(), download.value_bytes(), Response::default());
    if lists_revision(headers, IF_MATCH, revision) == Some(false) {
        return Err(Error::Refused { key, current: Some(revision) }.into());
    }
    set(&mut response, ETAG, etag(revision));
    if lists_revision(headers, IF_NONE_MATCH, revision) == Some(true) {
        *response.status_mut() = StatusCode::NOT_MODIFIED;
        return Ok(response);
    }
    let mut range = 0..value_bytes;
    if let Some(asked) = asked.filter(|asked| asked.applies(headers, revision, value_bytes)) {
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
    let content = download.read(if has_body { range } else { 0..0 }, memory).await?;
    if let Some(time) = content.expires_at {
        set(&mut response, HeaderName::from_static("kvnode-expires-at"), time);
    }
    // After an error, the connection ends before the announced length.
    let content = content.inspect_err(|error| tracing::warn!(%error, "a download over HTTP was cut"));
    *response.body_mut() = Body::from_stream(content);
    Ok(response)
}
