//! `PutObject`, and the steps that all writes of objects share.

use axum::http::header::{CONTENT_LENGTH, TRANSFER_ENCODING};
use axum::response::Response;
use kv_api::versions::ObjectLock;
use kv_api::watch::PutOrigin;
use kv_client::{Attributes, Batch, Revision, Ttl};

use super::buckets::require_bucket;
use super::call::S3Call;
use super::conditions::WriteConditions;
use super::error::{REVISION, S3Code, S3Error};
use super::expiry::ExpiryHeader;
use super::locks::{admit_lock, locked};
use super::metadata::{ContentDigests, attributes_of};
use super::request::OBJECT_BYTES_MAX;
use super::versions::{new_id, with_id};
use super::{public, tags};
use crate::body::RequestBody;
use crate::body::coding::{BodyRole, CONTENT_BYTES_MAX};
use crate::reply::set;

/// Length up to which a body is received without a look at the conditions. That would cost as much as the body.
const SHORT_BYTES_MAX: u64 = 256 << 10;

pub(super) fn check_length(bytes: u64) -> Result<(), S3Error> {
    if bytes > CONTENT_BYTES_MAX {
        let why = format!(
            "one request can store {CONTENT_BYTES_MAX} bytes, not {bytes}: use a multipart upload with shorter parts"
        );
        let error = S3Code::EntityTooLarge.because(why);
        return Err(error.with_field("ProposedSize", bytes).with_field("MaxSizeAllowed", CONTENT_BYTES_MAX));
    }
    Ok(())
}

/// Returns the digests of a body that was read to its end.
pub(super) fn digests_of(body: &RequestBody) -> Result<ContentDigests, S3Error> {
    body.digests()
        .map(Into::into)
        .ok_or_else(|| S3Code::IncompleteBody.because("the body was not read to its end"))
}

/// Refuses a write of the request's object that cannot succeed. Returns the lock for which it asks.
pub(super) async fn admit_write(call: &S3Call) -> Result<Option<ObjectLock>, S3Error> {
    let bytes = call.request.object.len();
    if bytes > OBJECT_BYTES_MAX {
        let why = format!("the key has {bytes} bytes; at most {OBJECT_BYTES_MAX} are allowed");
        let error = S3Code::KeyTooLongError.because(why);
        return Err(error.with_field("Size", bytes).with_field("MaxSizeAllowed", OBJECT_BYTES_MAX));
    }
    call.check_may_write(&call.request.key())?;
    require_bucket(call, &call.request.bucket).await?;
    tags::allow(call, &tags::tags_in(&call.request.headers)?).await?;
    admit_lock(call).await
}

/// Otherwise a client that sends its body nevertheless would store an empty object or part.
pub(super) fn require_length(call: &S3Call) -> Result<(), S3Error> {
    let headers = &call.request.headers;
    if !headers.contains_key(CONTENT_LENGTH) && !headers.contains_key(TRANSFER_ENCODING) {
        return Err(
            S3Code::MissingContentLength.because("the request needs a Content-Length or a chunked body")
        );
    }
    Ok(())
}

pub(super) async fn put_object(call: &mut S3Call, body: &mut RequestBody) -> Result<Response, S3Error> {
    call.prepare_body(body, BodyRole::Object)?;
    require_length(call)?;
    check_length(body.length.unwrap_or(0))?;
    Ok(store_request(call, body, None).await?.0)
}

/// Stores a body as the headers of the request describe it. Returns the answer to a put, and the ETag.
pub(super) async fn store_request(
    call: &S3Call,
    body: &mut RequestBody,
    origin: Option<PutOrigin>,
) -> Result<(Response, String), S3Error> {
    let attributes = attributes_of(&call.request.headers)?;
    let conditions = WriteConditions::of(&call.request)?;
    let lock = admit_write(call).await?;
    let attributes = public::with_acl(call, attributes).await?;
    let (digests, revision) = store_object(call, body, &attributes, lock, &conditions, origin).await?;
    let mut response = with_id(Response::default(), new_id(call, revision).await?);
    digests.set_headers(&mut response);
    set(&mut response, REVISION, revision);
    let bytes = body.digests().map_or(0, |digests| digests.bytes);
    ExpiryHeader::of_written(call, bytes, &attributes).set(&mut response);
    Ok((response, digests.etag()))
}

/// Makes a body the request's object, if the conditions hold at its end. After an error, no part of it remains.
pub(super) async fn store_object(
    call: &S3Call,
    body: &mut RequestBody,
    attributes: &Attributes,
    lock: Option<ObjectLock>,
    conditions: &WriteConditions,
    origin: Option<PutOrigin>,
) -> Result<(ContentDigests, Revision), S3Error> {
    let (client, key) = (&call.client, call.request.key());
    if !conditions.is_empty() && body.length.is_none_or(|bytes| bytes > SHORT_BYTES_MAX) {
        conditions.look_up(client, &key).await?;
    }
    call.api.resources.groups.before_body(client, &key, body.length).await?;
    let content = call.api.resources.writer.upload(client, key.clone(), body).await;
    let content = content.map_err(|error| S3Error::from(error).of_put())?;
    let digests = digests_of(body);
    let writing = async {
        let digests = digests?;
        // The bucket may have been deleted while the body arrived.
        require_bucket(call, &call.request.bucket).await?;
        let batch =
            Batch::new().put_upload(content.upload(), Ttl::Never).described(digests.encode_with(attributes));
        let batch = origin.into_iter().fold(locked(batch, lock), Batch::made_by);
        conditions.commit(client, &key, batch).await.map(|revision| (digests, revision))
    };
    let written = writing.await;
    content.end(client, written.is_ok()).await;
    written.map_err(S3Error::of_put)
}
