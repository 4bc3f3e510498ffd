//! `PutObject` and `DeleteObject`.

use axum::http::StatusCode;
use axum::http::header::{CONTENT_LENGTH, TRANSFER_ENCODING};
use axum::response::Response;
use bytes::Bytes;
use kv_client::{Attributes, Batch, Revision, Ttl};

use super::call::{S3Call, empty_response};
use super::conditions::WriteConditions;
use super::error::{REVISION, S3Code, S3Error};
use super::metadata::{ContentDigests, attributes_of};
use super::request::OBJECT_BYTES_MAX;
use super::xml_reader::malformed;
use crate::gateway::body::RequestBody;
use crate::gateway::coding::BodyRole;
use crate::gateway::reply::set;

/// Maximum length of a put, a part or a copy.
const CONTENT_BYTES_MAX: u64 = 5 << 30;
/// Maximum length of an XML body.
const DOCUMENT_BYTES_MAX: u32 = 8 << 20;
/// Length up to which a body is received without a look at the conditions. That would cost as much as the body.
const SHORT_BYTES_MAX: u64 = 256 << 10;

pub(super) fn check_length(bytes: u64) -> Result<(), S3Error> {
    if bytes > CONTENT_BYTES_MAX {
        let why = format!(
            "one request can store {CONTENT_BYTES_MAX} bytes, not {bytes}: use a multipart upload with shorter parts"
        );
        return Err(S3Code::EntityTooLarge.because(why));
    }
    Ok(())
}

/// Returns the digests of a body that was read to its end.
pub(super) fn digests_of(body: &RequestBody) -> Result<ContentDigests, S3Error> {
    body.digests()
        .map(Into::into)
        .ok_or_else(|| S3Code::IncompleteBody.because("the body was not read to its end"))
}

impl S3Call {
    /// Refuses a write of the request's object that cannot succeed.
    pub(super) async fn admit_write(&self) -> Result<(), S3Error> {
        let bytes = self.request.object.len();
        if bytes > OBJECT_BYTES_MAX {
            let why = format!("the key has {bytes} bytes; at most {OBJECT_BYTES_MAX} are allowed");
            return Err(S3Code::KeyTooLongError.because(why));
        }
        self.check_may_write(&self.request.key())?;
        self.require_bucket(&self.request.bucket).await
    }

    pub(super) fn prepare_body(&mut self, body: &mut RequestBody, role: BodyRole) -> Result<(), S3Error> {
        Ok(body.decode_as_s3(&self.request.headers, self.signer.take(), role)?)
    }

    /// Returns a whole XML body. Only a user who may write anything gets the memory.
    pub(super) async fn read_document(
        &mut self,
        body: &mut RequestBody,
        role: BodyRole,
    ) -> Result<Bytes, S3Error> {
        if self.user.as_ref().is_some_and(|user| user.role < kv_client::UserRole::Write) {
            self.check_may_write(&self.request.key())?;
        }
        self.prepare_body(body, role)?;
        let too_long = || malformed(format!("it may have at most {DOCUMENT_BYTES_MAX} bytes"));
        if body.length.is_some_and(|bytes| bytes > DOCUMENT_BYTES_MAX.into()) {
            return Err(too_long());
        }
        Some(body.read(DOCUMENT_BYTES_MAX + 1).await?)
            .filter(|all| all.len() <= DOCUMENT_BYTES_MAX as usize)
            .ok_or_else(too_long)
    }

    pub(super) async fn put_object(&mut self, body: &mut RequestBody) -> Result<Response, S3Error> {
        self.prepare_body(body, BodyRole::Object)?;
        let headers = &self.request.headers;
        // Otherwise a client that sends its body nevertheless would store an empty object.
        if !headers.contains_key(CONTENT_LENGTH) && !headers.contains_key(TRANSFER_ENCODING) {
            return Err(
                S3Code::MissingContentLength.because("a put needs a Content-Length or a chunked body")
            );
        }
        check_length(body.length.unwrap_or(0))?;
        let (attributes, conditions) = (attributes_of(headers)?, WriteConditions::of(&self.request)?);
        self.admit_write().await?;
        let (digests, revision) = self.store_object(body, &attributes, &conditions).await?;
        let mut response = Response::default();
        digests.set_headers(&mut response);
        set(&mut response, REVISION, revision);
        Ok(response)
    }

    /// Makes a body the request's object, if the conditions hold at its end. After an error, no part of it remains.
    pub(super) async fn store_object(
        &self,
        body: &mut RequestBody,
        attributes: &Attributes,
        conditions: &WriteConditions,
    ) -> Result<(ContentDigests, Revision), S3Error> {
        let (client, key) = (&self.client, self.request.key());
        if !conditions.is_empty() && body.length.is_none_or(|bytes| bytes > SHORT_BYTES_MAX) {
            conditions.look_up(client, &key).await?;
        }
        self.api.resources.groups.before_body(client, &key, body.length).await?;
        let content = self.api.resources.writer.upload(client, key.clone(), body).await;
        let content = content.map_err(|error| S3Error::from(error).of_put())?;
        let digests = digests_of(body);
        let writing = async {
            let digests = digests?;
            // The bucket may have been deleted while the body arrived.
            self.require_bucket(&self.request.bucket).await?;
            let batch = Batch::new()
                .put_upload(content.upload(), Ttl::Never)
                .described(digests.encode_with(attributes));
            conditions.commit(client, &key, batch).await.map(|revision| (digests, revision))
        };
        let written = writing.await;
        content.end(client, written.is_ok()).await;
        written.map_err(S3Error::of_put)
    }

    pub(super) async fn delete_object(&self) -> Result<Response, S3Error> {
        let (key, conditions) = (self.request.key(), WriteConditions::of(&self.request)?);
        self.check_may_write(&key)?;
        self.require_bucket(&self.request.bucket).await?;
        let mut response = empty_response(StatusCode::NO_CONTENT);
        set(&mut response, REVISION, self.delete_if(key, conditions).await?);
        Ok(response)
    }

    pub(super) async fn delete_if(
        &self,
        key: Bytes,
        conditions: WriteConditions,
    ) -> Result<Revision, S3Error> {
        let conditions = WriteConditions { accepts_missing: true, ..conditions };
        conditions.commit(&self.client, &key, Batch::new().delete(key.clone())).await
    }
}
