//! `PutObject`, `DeleteObject` and `DeleteObjects`.

use std::collections::BTreeMap;

use axum::http::StatusCode;
use axum::http::header::{CONTENT_LENGTH, TRANSFER_ENCODING};
use axum::response::Response;
use bytes::Bytes;
use futures::future::join_all;
use futures::{StreamExt as _, stream};
use kv_client::{Attributes, Batch, Revision, Ttl};

use super::call::{S3Call, empty_response};
use super::conditions::WriteConditions;
use super::error::{REVISION, S3Code, S3Error};
use super::metadata::{ContentDigests, attributes_of};
use super::request::{OBJECT_BYTES_MAX, check_version, parse_number};
use super::xml_reader::{XmlRecord, malformed, read_records, unknown_element};
use super::xml_writer::XmlWriter;
use crate::gateway::body::RequestBody;
use crate::gateway::coding::BodyRole;
use crate::gateway::reply::set;

/// Maximum length of a put, a part or a copy.
const CONTENT_BYTES_MAX: u64 = 5 << 30;
/// Maximum length of an XML body.
const DOCUMENT_BYTES_MAX: u32 = 8 << 20;
/// Length up to which a body is received without a look at the conditions. That would cost as much as the body.
const SHORT_BYTES_MAX: u64 = 256 << 10;
/// Maximum number of objects in one `DeleteObjects`.
const DELETES_MAX: usize = 1_000;
/// Maximum number of its deletes with conditions that run at a time.
const DELETES_AT_ONCE: usize = 16;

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

/// Entry of a `DeleteObjects`.
struct ObjectToDelete {
    name: String,
    /// The conditions, or the reason why the entry is refused.
    conditions: Result<WriteConditions, S3Error>,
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

    async fn delete_if(&self, key: Bytes, conditions: WriteConditions) -> Result<Revision, S3Error> {
        let conditions = WriteConditions { accepts_missing: true, ..conditions };
        conditions.commit(&self.client, &key, Batch::new().delete(key.clone())).await
    }

    /// Deletes all objects without a condition in one write for each group, and each other one in a write of its own. If
    /// a key is denied, the answer has this error as an extension, for the audit log.
    pub(super) async fn delete_objects(&mut self, body: &mut RequestBody) -> Result<Response, S3Error> {
        self.require_bucket(&self.request.bucket).await?;
        let (mut objects, mut is_quiet) = (Vec::new(), false);
        read_records(&self.read_document(body, BodyRole::Document).await?, "Delete", |record| {
            match &*record.name {
                "Quiet" => is_quiet = record.text.trim() == "true",
                "Object" if objects.len() < DELETES_MAX => objects.push(self.object_to_delete(record)?),
                "Object" => return Err(malformed(format!("it may name at most {DELETES_MAX} objects"))),
                other => return Err(unknown_element(other)),
            }
            Ok(())
        })?;
        if objects.is_empty() {
            return Err(malformed("it names no object"));
        }
        let (this, memory) = (&*self, self.document_memory().await);
        let mut refusals = objects.iter().filter_map(|object| object.conditions.as_ref().err());
        let denial = refusals.find(|error| error.is(S3Code::AccessDenied)).cloned();
        this.delete_unconditional(&mut objects).await?;
        let delete = |ObjectToDelete { name, conditions }| async move {
            let deleted = match conditions {
                Ok(conditions) if !conditions.is_empty() => {
                    this.delete_if(this.request.key_of(&name), conditions).await.map(drop)
                }
                done_or_refused => done_or_refused.map(drop),
            };
            (name, deleted)
        };
        let (mut xml, mut results) =
            (XmlWriter::new("DeleteResult"), stream::iter(objects).map(delete).buffered(DELETES_AT_ONCE));
        while let Some((name, deleted)) = results.next().await {
            match deleted {
                Ok(()) if is_quiet => {}
                Ok(()) => _ = xml.element("Deleted", |xml| _ = xml.field("Key", name)),
                Err(error) => _ = xml.element("Error", |xml| error.write_fields(xml.field("Key", name))),
            }
        }
        let mut response = xml.into_long_response(memory);
        denial.into_iter().for_each(|denial| _ = response.extensions_mut().insert(denial));
        Ok(response)
    }

    /// Deletes the objects that have no conditions. If they are in several groups, the error of one goes to its objects.
    async fn delete_unconditional(&self, objects: &mut [ObjectToDelete]) -> Result<(), S3Error> {
        let (state, mut shares) =
            (self.api.shared.ranges.gate().state(), BTreeMap::<_, (Vec<_>, Vec<_>)>::new());
        for ObjectToDelete { name, conditions } in objects {
            if conditions.as_ref().is_ok_and(WriteConditions::is_empty) {
                let key = self.request.key_of(name);
                let (keys, results) =
                    shares.entry(state.as_ref().map(|state| state.owner_of(&key))).or_default();
                keys.push(Ok(key));
                results.push(conditions);
            }
        }
        let (keys, results): (Vec<_>, Vec<_>) = shares.into_values().unzip();
        let is_divided = keys.len() > 1;
        let answers =
            join_all(keys.into_iter().map(|keys| self.client.delete_keys(stream::iter(keys)))).await;
        for (answer, results) in answers.into_iter().zip(results) {
            match answer.map_err(S3Error::from) {
                Ok(_) => {}
                Err(error) if is_divided => {
                    results.into_iter().for_each(|result| *result = Err(error.clone()))
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    fn object_to_delete(&self, mut record: XmlRecord) -> Result<ObjectToDelete, S3Error> {
        // The empty key would be the marker of the bucket.
        let name = record
            .take("Key")
            .filter(|name| !name.is_empty())
            .ok_or_else(|| malformed("an object has no key"))?;
        let conditions = WriteConditions {
            matches: record.take("ETag"),
            bytes: record.take("Size").map(|text| parse_number("Size", &text)).transpose()?,
            modified: record.take("LastModifiedTime").map(|text| WriteConditions::time(&text)).transpose()?,
            ..WriteConditions::default()
        };
        let version = record.take("VersionId").filter(|version| !version.is_empty());
        record.check_is_used()?;
        let allowed = check_version(version.as_deref())
            .and_then(|()| self.check_may_write(&self.request.key_of(&name)));
        Ok(ObjectToDelete { name, conditions: allowed.map(|()| conditions) })
    }
}
