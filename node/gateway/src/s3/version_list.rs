//! `ListObjectVersions`. A page continues after a key and an id, also if that version has been removed since.

use axum::response::Response;
use futures::TryStreamExt as _;
use kv_api::versions::{NULL_ID, ObjectVersion, VersionChoice, format_id};
use kv_client::{BrowseVersions, ListBudget, VersionCalls};

use super::call::S3Call;
use super::error::{S3Code, S3Error};
use super::list_details::ListDetails;
use super::list_marker::ListMarker;
use super::lists::{ListParameters, list_objects, object_name};
use super::metadata::ObjectInfo;
use super::request::{LISTED_MAX, ListForm, parse_version};
use super::versioning;
use super::xml_writer::XmlWriter;
use crate::connection::answer_memory::LIST_BYTES;

pub(super) async fn list_object_versions(call: &S3Call) -> Result<Response, S3Error> {
    let request = &call.request;
    let list = ListParameters::of(request)?;
    if request.view.time().is_some() || !versioning::is_set_below(call, &request.key_of(list.prefix)).await? {
        return list_objects(call, ListForm::Versions).await;
    }
    let limit = request.page_limit("max-keys", LISTED_MAX)?;
    let [key_marker, id_marker] =
        ["key-marker", "version-id-marker"].map(|name| request.parameter(name).unwrap_or_default());
    let ListMarker { name: mut last_name, position } = ListMarker::parse(key_marker);
    let mut last_id = id_before(call, &last_name, id_marker).await?;
    let details = ListDetails::of(call).await?;
    let budget = ListBudget::of_request();
    // `after` also skips the marker of the bucket. One more entry shows whether there is another page.
    let versions = BrowseVersions::prefix(request.key_of(list.prefix))
        .delimiter(list.delimiter)
        .after(request.key_of(&last_name), last_id)
        .resume(position)
        .budget(&budget)
        .page_entries(limit as u32 + 1);
    let mut entries = VersionCalls::new(&call.client).list(versions);
    let mut xml = XmlWriter::new("ListVersionsResult");
    let mut folders = Vec::new();
    let mut folder_bytes = 0;
    let mut count = 0;
    let mut is_full = false;
    while limit > 0
        && let Some(entry) = entries.try_next().await?
    {
        let Some(name) = object_name(call, &entry.stored.key) else { continue };
        if count == limit || xml.len() + folder_bytes >= LIST_BYTES {
            is_full = true;
            break;
        }
        call.answer.cover(xml.len() + folder_bytes)?;
        count += 1;
        // Also for a null version, only the number keeps its place after the client has deleted it.
        last_id = Some(entry.facts.id);
        name.clone_into(&mut last_name);
        if entry.stored.is_folder {
            // An escaped byte takes up to six.
            folder_bytes += 6 * name.len();
            folders.push(name.to_owned());
        } else {
            write_version(&mut xml, &list, &details, name, &entry);
        }
    }
    let mut position = budget.rest().filter(|_| !is_full).cloned();
    let is_truncated = is_full || position.is_some();
    // Within the last key, the id alone names the position.
    if let Some(within) = position.take_if(|it| it.from == request.key_of(&last_name)) {
        last_id = within.below;
    }
    list.write_folders(&mut xml, &folders);
    list.write(xml.field("Name", &request.bucket).field("MaxKeys", limit).field("IsTruncated", is_truncated));
    xml.field("KeyMarker", list.shown(key_marker)).field("VersionIdMarker", id_marker);
    if is_truncated {
        xml.field("NextKeyMarker", list.shown(&ListMarker { name: last_name, position }.text()));
        xml.optional("NextVersionIdMarker", last_id.map(format_id));
    }
    xml.into_long_response(&call.answer)
}

/// Returns the number of the version after which a page begins.
async fn id_before(call: &S3Call, key_marker: &str, id_marker: &str) -> Result<Option<u64>, S3Error> {
    if id_marker.is_empty() {
        return Ok(None);
    }
    if key_marker.is_empty() {
        return Err(S3Code::InvalidArgument.because("a version-id-marker needs a key-marker"));
    }
    let id = parse_version(id_marker)?;
    if id != NULL_ID {
        return Ok(Some(id));
    }
    let null =
        VersionCalls::new(&call.client).info(call.request.key_of(key_marker), VersionChoice::Id(id)).await?;
    // The place of a removed null version is not known. To repeat versions is safer than to leave some out.
    Ok(Some(null.map_or(u64::MAX, |(facts, _)| facts.id)))
}

fn write_version(
    xml: &mut XmlWriter,
    list: &ListParameters<'_>,
    details: &ListDetails<'_>,
    name: &str,
    ObjectVersion { stored, facts, is_latest }: &ObjectVersion,
) {
    let object = ObjectInfo::new(stored);
    xml.element(if facts.is_marker { "DeleteMarker" } else { "Version" }, |xml| {
        xml.field("Key", list.shown(name)).field("VersionId", facts.shown_id()).field("IsLatest", is_latest);
        xml.time("LastModified", object.modified).owner("Owner");
        if !facts.is_marker {
            xml.field("ETag", object.quoted_etag())
                .field("Size", object.bytes)
                .field("StorageClass", "STANDARD");
            details.write(xml, name, &object);
        }
    });
}
