//! `PUT` and `DELETE` of one key.

use std::future::ready;

use axum::http::header::{CONTENT_LENGTH, ETAG, TRANSFER_ENCODING};
use axum::http::{HeaderMap, StatusCode};
use axum::response::Response;
use bytes::Bytes;
use futures::{StreamExt as _, stream};
use kv_api::uploads::PARTS_MAX;
use kv_client::{Batch, Client, Error, Expect, Limit, PutOptions, Revision, Ttl};

use super::body::RequestBody;
use super::reply::{HttpError, etag, set, written};
use super::request::condition;

const PART_BYTES: u32 = PutOptions::PART_BYTES as u32;

pub(super) async fn put(
    client: &Client,
    key: Bytes,
    ttl: Option<Ttl>,
    headers: &HeaderMap,
    body: &mut RequestBody,
) -> Result<Response, HttpError> {
    let expect = condition(headers)?;
    // Otherwise a client that sends its body nevertheless would store an empty value.
    if !headers.contains_key(CONTENT_LENGTH) && !headers.contains_key(TRANSFER_ENCODING) {
        return Err(HttpError::new(
            StatusCode::LENGTH_REQUIRED,
            "a PUT needs a Content-Length or a chunked body",
        ));
    }
    let bytes_max = u64::from(client.limits().await?.value_bytes_max);
    if let Some(actual) = body.length.filter(|length| *length > bytes_max * u64::from(PARTS_MAX)) {
        return Err(
            Error::TooLarge { limit: Limit::Value, max: bytes_max * u64::from(PARTS_MAX), actual }.into()
        );
    }
    if body.is_held_back {
        // A wrong token or a false condition need not cost the upload.
        let current = client.raw().get_range(&key, 0, 0).await?.map(|found| found.revision);
        if expect.is_some_and(|expect| expect != current.map_or(Expect::Absent, Expect::Revision)) {
            return Err(Error::Refused { key, current }.into());
        }
    }
    let first = body.read(PART_BYTES).await.map_err(|error| Error::Content(error.to_string()))?;
    let is_whole = (first.len() as u64) < bytes_max.min(PART_BYTES.into());
    let revision = match (expect, ttl) {
        _ if !is_whole => put_parts(client, key, first, body, expect, ttl).await?,
        (None, None) => client.put(key, first).await?,
        (_, Some(Ttl::Keep)) => client.commit(checking(&key, expect).put_keep_ttl(key, first)).await?,
        (_, None | Some(Ttl::Never)) => client.commit(checking(&key, expect).put(key, first)).await?,
        (_, Some(Ttl::After(ttl))) => {
            client.commit(checking(&key, expect).put_with_ttl(key, first, ttl)).await?
        }
    };
    let mut response = written(revision);
    set(&mut response, ETAG, etag(revision));
    Ok(response)
}

async fn put_parts(
    client: &Client,
    key: Bytes,
    first: Bytes,
    body: &mut RequestBody,
    expect: Option<Expect>,
    ttl: Option<Ttl>,
) -> Result<Revision, Error> {
    let options = expect.into_iter().fold(PutOptions::new().discard_on_error(), PutOptions::expect);
    let options =
        body.length.into_iter().fold(ttl.into_iter().fold(options, PutOptions::ttl), PutOptions::length);
    let rest = stream::try_unfold(body, |body| async move {
        let part = body.read(PART_BYTES).await?;
        Ok::<_, std::io::Error>((!part.is_empty()).then_some((part, body)))
    });
    client.put_stream_with(key, stream::once(ready(Ok(first))).chain(rest).boxed(), options).await
}

pub(super) async fn delete(client: &Client, key: Bytes, headers: &HeaderMap) -> Result<Response, HttpError> {
    Ok(written(match condition(headers)? {
        None => client.delete_object(key).await?,
        expect => client.commit(checking(&key, expect).delete(key)).await?,
    }))
}

fn checking(key: &Bytes, expect: Option<Expect>) -> Batch {
    expect.into_iter().fold(Batch::new(), |batch, expect| batch.check(key, expect))
}
