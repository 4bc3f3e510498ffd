//! Lists of objects and of multipart uploads. A page continues after a name, so any node can send it.

use std::borrow::Cow;
use std::collections::BTreeMap;

use axum::response::Response;
use futures::{StreamExt as _, TryStreamExt as _};
use kv_api::ranges::KeySpan;
use kv_client::{Browse, BrowseVersions, ListBudget, Multipart, Scan, VersionCalls, prefix_end};

use super::buckets::require_bucket;
use super::call::S3Call;
use super::error::{S3Code, S3Error};
use super::list_details::ListDetails;
use super::list_marker::ListMarker;
use super::metadata::ObjectInfo;
use super::multipart::upload_id;
use super::request::{
    BucketView, LISTED_MAX, ListForm, OBJECT_BYTES_MAX, S3Request, decode_token, encode_token, url_encoded,
};
use super::xml_writer::XmlWriter;
use crate::connection::answer_memory::LIST_BYTES;

/// Number of uploads in one folder after which their list begins anew behind it. That costs as much as a page of a node.
const FOLDER_UPLOADS_MAX: usize = 100;

/// Parameters that all lists have.
pub(super) struct ListParameters<'a> {
    pub prefix: &'a str,
    pub delimiter: &'a str,
    is_url_encoded: bool,
}

impl<'a> ListParameters<'a> {
    pub(super) fn of(request: &'a S3Request) -> Result<Self, S3Error> {
        let is_url_encoded = match request.parameter("encoding-type") {
            None => false,
            Some("url") => true,
            Some(_) => return Err(S3Code::InvalidArgument.because("the only encoding-type is url")),
        };
        let [prefix, delimiter] =
            ["prefix", "delimiter"].map(|name| request.parameter(name).unwrap_or_default());
        Ok(Self { prefix, delimiter, is_url_encoded })
    }

    pub(super) fn shown<'n>(&self, name: &'n str) -> Cow<'n, str> {
        if self.is_url_encoded { url_encoded(name) } else { name.into() }
    }

    pub(super) fn write(&self, xml: &mut XmlWriter) {
        xml.field("Prefix", self.shown(self.prefix));
        xml.optional("Delimiter", (!self.delimiter.is_empty()).then(|| self.shown(self.delimiter)));
        xml.optional("EncodingType", self.is_url_encoded.then_some("url"));
    }

    pub(super) fn write_folders(&self, xml: &mut XmlWriter, folders: &[String]) {
        for folder in folders {
            xml.element("CommonPrefixes", |xml| _ = xml.field("Prefix", self.shown(folder)));
        }
    }
}

/// Returns the name in its bucket of a key or folder; `None` if S3 cannot show it.
pub(super) fn object_name<'k>(call: &S3Call, key: &'k [u8]) -> Option<&'k str> {
    str::from_utf8(key.get(call.request.bucket.len() + 1..)?).ok().filter(|name| !name.is_empty())
}

pub(super) async fn list_objects(call: &S3Call, form: ListForm) -> Result<Response, S3Error> {
    let request = &call.request;
    let (list, limit) = (ListParameters::of(request)?, request.page_limit("max-keys", LISTED_MAX)?);
    if request.parameter("list-type").is_some_and(|version| version != "2") {
        return Err(S3Code::InvalidArgument.because("list-type must be 2"));
    }
    let token = request.parameter("continuation-token");
    let marker = ["marker", "start-after", "key-marker"].into_iter().find_map(|name| request.parameter(name));
    let ListMarker { name: mut last, position } = match token.filter(|token| !token.is_empty()) {
        Some(token) => ListMarker::parse(&decode_token(token)?),
        None if form == ListForm::V2 => {
            ListMarker { name: marker.unwrap_or_default().into(), position: None }
        }
        None => ListMarker::parse(marker.unwrap_or_default()),
    };
    let has_owner = form != ListForm::V2 || request.parameter("fetch-owner") == Some("true");
    let details = ListDetails::of(call).await?;
    let is_versions = form == ListForm::Versions;
    let mut xml = XmlWriter::new(if is_versions { "ListVersionsResult" } else { "ListBucketResult" });
    // `after` also skips the marker of the bucket. One more entry shows whether there is another page.
    let [prefix, after] = [list.prefix, &last].map(|name| request.key_of(name));
    let page_entries = limit as u32 + 1;
    // A position may have the name of a deleted object, which the public must not learn.
    let budget =
        if request.view == BucketView::Public { ListBudget::default() } else { ListBudget::of_request() };
    let mut entries = if let Some(time) = request.view.time() {
        let past = BrowseVersions::prefix(prefix).delimiter(list.delimiter).after(after, None).at(time);
        let past = past.resume(position).budget(&budget).page_entries(page_entries);
        VersionCalls::new(&call.client).list(past).map_ok(|it| it.stored).boxed()
    } else {
        let rest = KeySpan { from: position.unwrap_or_default().from, to: None };
        let browse = Browse::prefix(prefix).delimiter(list.delimiter).after(after).within(rest);
        call.client.browse_stored(browse.budget(&budget).page_entries(page_entries))
    };
    let mut count = 0;
    let mut folders = Vec::new();
    let mut folder_bytes = 0;
    let mut is_full = false;
    while limit > 0
        && let Some(entry) = entries.try_next().await?
    {
        let Some(name) = object_name(call, &entry.key) else { continue };
        if count == limit || xml.len() + folder_bytes >= LIST_BYTES {
            is_full = true;
            break;
        }
        call.answer.cover(xml.len() + folder_bytes)?;
        name.clone_into(&mut last);
        count += 1;
        if entry.is_folder {
            // An escaped byte takes up to six.
            folder_bytes += 6 * name.len();
            folders.push(name.to_owned());
            continue;
        }
        let object = ObjectInfo::new(&entry);
        xml.element(if is_versions { "Version" } else { "Contents" }, |xml| {
            xml.field("Key", list.shown(name)).time("LastModified", object.modified);
            xml.field("ETag", format_args!("\"{}\"", object.etag)).field("Size", object.bytes);
            xml.field("StorageClass", "STANDARD");
            if is_versions {
                xml.field("VersionId", "null").field("IsLatest", true);
            }
            if has_owner {
                xml.owner("Owner");
            }
            details.write(xml, name, &object);
        });
    }
    let position = budget.rest().filter(|_| !is_full).cloned();
    let is_truncated = is_full || position.is_some();
    if count == 0 && !is_truncated {
        require_bucket(call, &request.bucket).await?;
    }
    list.write_folders(&mut xml, &folders);
    list.write(
        xml.field("Name", request.named_bucket()).field("MaxKeys", limit).field("IsTruncated", is_truncated),
    );
    let marker = marker.map(|marker| list.shown(marker));
    let next = is_truncated.then(|| ListMarker { name: last, position }.text());
    let next = next.as_deref();
    match form {
        ListForm::V1 => xml
            .field("Marker", marker.unwrap_or_default())
            .optional("NextMarker", next.map(|last| list.shown(last))),
        ListForm::V2 => {
            xml.field("KeyCount", count).optional("StartAfter", marker).optional("ContinuationToken", token);
            xml.optional("NextContinuationToken", next.map(encode_token))
        }
        ListForm::Versions => {
            xml.field("KeyMarker", marker.unwrap_or_default());
            xml.field("VersionIdMarker", request.parameter("version-id-marker").unwrap_or_default());
            xml.optional("NextKeyMarker", next.map(|last| list.shown(last)));
            xml.optional("NextVersionIdMarker", next.map(|_| "null"))
        }
    };
    xml.into_long_response(&call.answer)
}

pub(super) async fn list_multipart_uploads(call: &S3Call) -> Result<Response, S3Error> {
    let request = &call.request;
    let (list, limit) = (ListParameters::of(request)?, request.page_limit("max-uploads", LISTED_MAX)?);
    let [key_marker, id_marker] =
        ["key-marker", "upload-id-marker"].map(|name| request.parameter(name).unwrap_or_default());
    require_bucket(call, &request.bucket).await?;
    let first = first_uploads(call, &list, (key_marker, id_marker), limit + 1).await?;
    let (mut xml, mut folders, mut last, mut count) =
        (XmlWriter::new("ListMultipartUploadsResult"), Vec::new(), None, 0);
    for ((name, id), begun_at) in first.iter().take(limit) {
        if xml.len() >= LIST_BYTES {
            break;
        }
        (last, count) = (Some((name, id)), count + 1);
        if id.is_empty() {
            folders.push(name.clone());
            continue;
        }
        xml.element("Upload", |xml| {
            xml.field("Key", list.shown(name)).field("UploadId", id).time("Initiated", *begun_at);
            xml.field("StorageClass", "STANDARD").owner("Owner").owner("Initiator");
        });
    }
    list.write_folders(&mut xml, &folders);
    list.write(xml.field("Bucket", &request.bucket).field("MaxUploads", limit));
    xml.field("KeyMarker", list.shown(key_marker)).field("UploadIdMarker", id_marker);
    xml.optional("NextKeyMarker", last.map(|(name, _)| list.shown(name)));
    xml.optional("NextUploadIdMarker", last.map(|(_, id)| id))
        .field("IsTruncated", limit > 0 && first.len() > count);
    xml.into_long_response(&call.answer)
}

/// Returns the first `count` entries after the markers by name and id, with the times of their beginnings. A folder has no id.
async fn first_uploads(
    call: &S3Call,
    list: &ListParameters<'_>,
    (key_marker, id_marker): (&str, &str),
    count: usize,
) -> Result<BTreeMap<(String, String), u64>, S3Error> {
    let keys = KeySpan::prefix(&call.request.key_of(list.prefix));
    let list_from = |from| match keys.overlap(&KeySpan { from, to: None }) {
        Some(rest) => Multipart::list(&call.client, Scan::all().within(rest)).boxed(),
        None => futures::stream::empty().boxed(),
    };
    let mut uploads = list_from(call.request.key_of(key_marker));
    let mut first = BTreeMap::<(String, String), u64>::new();
    let mut name_bytes = 0;
    let mut folder = (String::new(), 0);
    // Nodes send the uploads in the order of their keys, but those of one key not in the order of their ids.
    while let Some(found) = uploads.try_next().await? {
        let name = object_name(call, &found.upload.name.key).filter(|name| name.len() <= OBJECT_BYTES_MAX);
        let Some((name, rest)) = name.and_then(|name| Some((name, name.strip_prefix(list.prefix)?))) else {
            continue;
        };
        let (name, id) = match rest.split_once(list.delimiter).filter(|_| !list.delimiter.is_empty()) {
            Some((folder, _)) => ([list.prefix, folder, list.delimiter].concat(), String::new()),
            None => (name.to_owned(), upload_id(found.upload.name.number, found.token)),
        };
        if first.len() == count && first.last_key_value().is_some_and(|((last, _), _)| name > *last) {
            break;
        }
        if id.is_empty() {
            folder = (name.clone(), if folder.0 == name { folder.1 + 1 } else { 1 });
            if folder.1 == FOLDER_UPLOADS_MAX
                && let Some(end) = prefix_end(&call.request.key_of(&name))
            {
                uploads = list_from(end);
            }
        }
        if *name > *key_marker || name == key_marker && !id_marker.is_empty() && *id > *id_marker {
            let bytes = name.len();
            if first.insert((name, id), found.begun_at).is_none() {
                name_bytes += bytes;
            }
            if first.len() > count
                && let Some(((name, _), _)) = first.pop_last()
            {
                name_bytes -= name.len();
            }
        }
        call.answer.cover(name_bytes)?;
    }
    Ok(first)
}
