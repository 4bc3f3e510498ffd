//! `DeleteObjects`. Each group deletes its objects on its own, so one that is down fails only these.

use std::collections::BTreeMap;
use std::sync::OnceLock;

use axum::http::StatusCode;
use axum::response::Response;
use futures::{StreamExt as _, stream};
use kv_api::erased::join_all;
use kv_api::versions::format_id;

use super::audit::S3Audit;
use super::buckets::require_bucket;
use super::call::S3Call;
use super::conditions::WriteConditions;
use super::delete::{NeedlessDeletes, delete_if};
use super::error::{S3Code, S3Error};
use super::request::{parse_number, parse_version};
use super::versioning;
use super::versions::check_is_null;
use super::xml_reader::{XmlRecord, malformed, read_records, unknown_element};
use super::xml_writer::{XmlWriter, escaped_bytes_max};
use crate::body::RequestBody;
use crate::body::coding::BodyRole;

/// Maximum number of objects in one request.
const DELETES_MAX: usize = 1_000;
/// Maximum number of deletes with conditions that run at a time in one group.
const DELETES_AT_ONCE: usize = 16;
/// The same in a bucket with versioning. The client combines them into few writes.
const VERSIONS_AT_ONCE: usize = 128;
/// Maximum number of objects whose existence is checked at a time. The client combines these reads, too.
const LOOKUPS_AT_ONCE: usize = 128;
/// Maximum length of the answer, as far as it is known before the deletes. Keys that S3 can create always fit.
const ANSWER_BYTES_MAX: usize = 16 << 20;
/// Upper bound for the tags of one entry of the answer, and for those around all entries.
const TAG_BYTES: usize = 128;
/// The same for the ids in one entry.
const IDS_BYTES: usize = 144;

/// Entry of a request.
struct ObjectToDelete {
    /// Position in the request, and in the answer.
    place: usize,
    name: String,
    version: Option<u64>,
    /// Id of the delete marker that was made or removed.
    marker: Option<u64>,
    /// The conditions, or the reason why the object is not deleted.
    conditions: Result<WriteConditions, S3Error>,
}

impl ObjectToDelete {
    /// Returns an upper bound for the length of its entry in the answer.
    fn answer_bytes(&self) -> usize {
        let error_bytes =
            self.conditions.as_ref().err().map_or(0, |error| escaped_bytes_max(&error.to_string()));
        TAG_BYTES
            + self.version.or(self.marker).map_or(0, |_| IDS_BYTES)
            + escaped_bytes_max(&self.name)
            + error_bytes
    }

    /// Logs a refusal. This must not wait for the other objects, because the client may leave meanwhile.
    fn audit(&self, call: &S3Call, audit: &S3Audit) {
        if let Err(error) = &self.conditions {
            audit.note_for(Some(&call.request.key_of(&self.name)), error);
        }
    }
}

/// Content of a request.
#[derive(Default)]
struct DeleteDocument {
    objects: Vec<ObjectToDelete>,
    is_quiet: bool,
    /// Length of the XML.
    bytes: usize,
}

pub(super) async fn delete_objects(
    call: &mut S3Call,
    body: &mut RequestBody,
    audit: &S3Audit,
) -> Result<Response, S3Error> {
    require_bucket(call, &call.request.bucket).await?;
    let text = call.read_document(body, BodyRole::Document).await?;
    let DeleteDocument { objects, is_quiet, bytes } = parse_deletes(call, &text)?;
    drop(text);
    let mut objects = delete_in_groups(call, objects, bytes, audit).await?;
    objects.retain(|object| !is_quiet || object.conditions.is_err());
    report_deletes(call, objects).await
}

fn parse_deletes(call: &S3Call, text: &[u8]) -> Result<DeleteDocument, S3Error> {
    let mut document = DeleteDocument { bytes: text.len(), ..DeleteDocument::default() };
    let mut answer_bytes = 0;
    read_records(text, "Delete", |record| {
        match &*record.name {
            "Quiet" => document.is_quiet = record.text.trim() == "true",
            "Object" if document.objects.len() < DELETES_MAX => {
                let object = object_to_delete(call, document.objects.len(), record)?;
                answer_bytes += object.answer_bytes();
                document.objects.push(object);
            }
            "Object" => return Err(malformed(format!("it may name at most {DELETES_MAX} objects"))),
            other => return Err(unknown_element(other)),
        }
        if answer_bytes > ANSWER_BYTES_MAX {
            return Err(S3Code::KeyTooLongError.because(format!(
                "with these keys, the answer could have more than {ANSWER_BYTES_MAX} bytes: send fewer in one request"
            )));
        }
        Ok(())
    })?;
    if document.objects.is_empty() { Err(malformed("it names no object")) } else { Ok(document) }
}

fn object_to_delete(call: &S3Call, place: usize, mut record: XmlRecord) -> Result<ObjectToDelete, S3Error> {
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
    let version = version.as_deref().map(parse_version).transpose();
    let allowed = version.clone().and_then(|_| call.check_may_write(&call.request.key_of(&name)));
    Ok(ObjectToDelete {
        place,
        name,
        version: version.unwrap_or(None),
        marker: None,
        conditions: allowed.map(|()| conditions),
    })
}

/// Returns the objects in their order, each with its result.
async fn delete_in_groups(
    call: &S3Call,
    objects: Vec<ObjectToDelete>,
    body_bytes: usize,
    audit: &S3Audit,
) -> Result<Vec<ObjectToDelete>, S3Error> {
    let (allowed, mut ended): (Vec<_>, Vec<_>) =
        objects.into_iter().partition(|object| object.conditions.is_ok());
    for object in &ended {
        object.audit(call, audit);
    }
    let mut shares = BTreeMap::<_, Vec<_>>::new();
    for object in allowed {
        let group = call.api.host().group_of(&call.request.key_of(&object.name));
        shares.entry(group).or_default().push(object);
    }
    let is_divided = shares.len() > 1;
    call.api.resources.groups.before_deletes(&call.client).await;
    let deleting = shares.into_values().map(|share| delete_share(call, share, body_bytes, is_divided, audit));
    for share in join_all(deleting).await {
        ended.extend(share?);
    }
    ended.sort_by_key(|object| object.place);
    Ok(ended)
}

/// Deletes the objects of one group: those without a condition in one write, and each other one in a write of its own.
/// With versioning, each needs its own: its answer has an id, and a lock must fail only one object.
/// If `is_divided`, an error of the common write goes to its objects, and does not fail the request.
async fn delete_share(
    call: &S3Call,
    share: Vec<ObjectToDelete>,
    body_bytes: usize,
    is_divided: bool,
    audit: &S3Audit,
) -> Result<Vec<ObjectToDelete>, S3Error> {
    let any_key = share.first().map(|object| call.request.key_of(&object.name)).unwrap_or_default();
    let has_versioning = if share.iter().any(|object| object.version.is_some()) {
        versioning::is_set(call, &any_key).await
    } else {
        versioning::recent(call, &any_key).await.map(|it| it.is_some())
    };
    let has_versioning = match has_versioning {
        Err(error) if is_divided => {
            let failed = |object| ObjectToDelete { conditions: Err(error.clone()), ..object };
            return Ok(share.into_iter().map(failed).collect());
        }
        known => known?,
    };
    let is_plain = |object: &ObjectToDelete| {
        !has_versioning
            && check_is_null(object.version).is_ok()
            && object.conditions.as_ref().is_ok_and(WriteConditions::is_empty)
    };
    let (mut plain, conditional): (Vec<_>, Vec<_>) = share.into_iter().partition(is_plain);
    let keys: Vec<_> = plain.iter().map(|object| call.request.key_of(&object.name)).collect();
    let common_write = async {
        call.api.resources.groups.with_body(&call.client, &any_key, body_bytes).await?;
        let needless = &NeedlessDeletes::new(call);
        let existing =
            stream::iter(keys).map(|key| async move { (!needless.contains(&key).await).then_some(key) });
        let keys: Vec<_> = existing.buffered(LOOKUPS_AT_ONCE).filter_map(std::future::ready).collect().await;
        if !keys.is_empty() {
            call.client.delete_keys(stream::iter(keys).map(Ok)).await?;
        }
        Ok::<_, S3Error>(())
    };
    // Once the group has not answered, no further delete waits for it.
    let outage = &OnceLock::new();
    if let Err(error) = common_write.await {
        if !is_divided {
            return Err(error);
        }
        for object in &mut plain {
            object.conditions = Err(error.clone());
            object.audit(call, audit);
        }
        if error.status().is_server_error() {
            outage.get_or_init(|| error);
        }
    }
    let deletes = stream::iter(conditional).map(|object| delete_conditional(call, object, outage, audit));
    let at_once = if has_versioning { VERSIONS_AT_ONCE } else { DELETES_AT_ONCE };
    plain.extend(deletes.buffered(at_once).collect::<Vec<_>>().await);
    Ok(plain)
}

async fn delete_conditional(
    call: &S3Call,
    object: ObjectToDelete,
    outage: &OnceLock<S3Error>,
    audit: &S3Audit,
) -> ObjectToDelete {
    let deleted = match (object.conditions, outage.get()) {
        (Ok(conditions), None) => {
            delete_if(call, call.request.key_of(&object.name), object.version, conditions, audit).await
        }
        (Ok(_), Some(error)) => Err(error.clone()),
        (Err(error), _) => Err(error),
    };
    if let Err(error) = &deleted
        && error.status() == StatusCode::SERVICE_UNAVAILABLE
    {
        outage.get_or_init(|| error.clone());
    }
    let marker = deleted.as_ref().ok().and_then(|deleted| deleted.marker);
    let ended = ObjectToDelete { marker, conditions: deleted.map(|_| WriteConditions::default()), ..object };
    ended.audit(call, audit);
    ended
}

async fn report_deletes(call: &S3Call, objects: Vec<ObjectToDelete>) -> Result<Response, S3Error> {
    let bytes = TAG_BYTES + objects.iter().map(ObjectToDelete::answer_bytes).sum::<usize>();
    // Status 503 would say that nothing has happened.
    call.answer.reserve(bytes).await.map_err(|_| {
        S3Code::InternalError.because(
            "objects may have been deleted, but there is no memory for the answer: try again, or raise \
             `limits.in_flight_bytes_max`",
        )
    })?;
    let mut xml = XmlWriter::new("DeleteResult");
    xml.reserve(bytes);
    for ObjectToDelete { name, version, marker, conditions, .. } in objects {
        xml.element(if conditions.is_ok() { "Deleted" } else { "Error" }, |xml| {
            xml.field("Key", name).optional("VersionId", version.map(format_id));
            if let Some(marker) = marker {
                xml.field("DeleteMarker", true).field("DeleteMarkerVersionId", format_id(marker));
            }
            if let Err(error) = &conditions {
                error.write_fields(xml);
            }
        });
    }
    xml.into_long_response(&call.answer)
}
