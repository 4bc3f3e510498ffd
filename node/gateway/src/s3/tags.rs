//! Tags of objects and buckets, in headers and in XML.

use axum::http::{HeaderMap, StatusCode};
use axum::response::Response;
use kv_api::buckets::{LabelEdit, OBJECT_TAGS_MAX, Tags, check_tags};
use kv_api::versions::VersionEdit;
use kv_client::{BucketCalls, Error, VersionCalls};

use super::buckets::missing_object;
use super::call::{S3Call, empty_response};
use super::error::{S3Code, S3Error};
use super::metadata::ObjectInfo;
use super::request::{decode_text, url_encoded};
use super::versioning;
use super::versions::{describe_object, with_id};
use super::xml_reader::{XmlRecord, malformed, read_records};
use super::xml_writer::XmlWriter;
use crate::body::RequestBody;
use crate::body::coding::BodyRole;

/// Header with the tags of a new object, in the form of a query.
pub(super) const TAGGING: &str = "x-amz-tagging";

/// Returns the tags in the headers of a write.
pub(super) fn tags_in(headers: &HeaderMap) -> Result<Tags, S3Error> {
    let invalid =
        || S3Code::InvalidArgument.because(format!("{TAGGING} must be KEY=VALUE&..., encoded as in a URL"));
    let decode = |text: &str| decode_text(&text.replace('+', " ")).map_err(|_| invalid());
    let mut tags = Tags::new();
    for header in headers.get_all(TAGGING) {
        for tag in
            str::from_utf8(header.as_bytes()).map_err(|_| invalid())?.split('&').filter(|tag| !tag.is_empty())
        {
            let (key, value) = tag.split_once('=').unwrap_or((tag, ""));
            add(&mut tags, decode(key)?, decode(value)?)?;
        }
    }
    checked(tags, OBJECT_TAGS_MAX)
}

/// Returns tags in the form of [`TAGGING`]; `None` if there are none.
pub(super) fn tags_as_query(tags: &Tags) -> Option<String> {
    let pairs = tags.iter().map(|(key, value)| format!("{}={}", url_encoded(key), url_encoded(value)));
    (!tags.is_empty()).then(|| pairs.collect::<Vec<_>>().join("&"))
}

/// Returns the tags in a document `Tagging`.
pub(super) fn parse_tagging(document: &[u8], count_max: usize) -> Result<Tags, S3Error> {
    let mut tags = Tags::new();
    read_records(document, "Tagging", |record| add_set(record.into_group("TagSet")?, &mut tags, count_max))?;
    Ok(tags)
}

/// Adds the tags of an element that may have nothing else.
pub(super) fn add_set(mut set: XmlRecord, tags: &mut Tags, count_max: usize) -> Result<(), S3Error> {
    take_tags(&mut set, tags)?;
    set.check_is_used()?;
    check_tags(tags, count_max).map_err(|why| S3Code::InvalidTag.because(why))
}

/// Moves the elements `Tag` of a record to `tags`. Returns their keys in the order of the record.
pub(super) fn take_tags(record: &mut XmlRecord, tags: &mut Tags) -> Result<Vec<String>, S3Error> {
    let mut keys = Vec::new();
    while let Some(mut tag) = record.take_group("Tag")? {
        let key = tag.take("Key").ok_or_else(|| malformed("a tag needs a Key"))?;
        add(tags, key.clone(), tag.take("Value").unwrap_or_default())?;
        tag.check_is_used()?;
        keys.push(key);
    }
    Ok(keys)
}

fn add(tags: &mut Tags, key: String, value: String) -> Result<(), S3Error> {
    tags.insert(key, value).map_or(Ok(()), |_| Err(S3Code::InvalidTag.because("two tags have the same key")))
}

fn checked(tags: Tags, count_max: usize) -> Result<Tags, S3Error> {
    check_tags(&tags, count_max).map(|()| tags).map_err(|why| S3Code::InvalidTag.because(why))
}

pub(super) fn write_tags<'a>(xml: &mut XmlWriter, tags: impl IntoIterator<Item = (&'a String, &'a String)>) {
    for (key, value) in tags {
        xml.element("Tag", |xml| _ = xml.field("Key", key).field("Value", value));
    }
}

pub(super) fn tagging_document(tags: &Tags) -> XmlWriter {
    let mut xml = XmlWriter::new("Tagging");
    xml.element("TagSet", |xml| write_tags(xml, tags));
    xml
}

/// Returns once objects may have these tags. A group refuses them until it has the head of the settings.
pub(super) async fn allow(call: &S3Call, tags: &Tags) -> Result<(), S3Error> {
    if tags.is_empty() || call.api.host().recent_buckets().is_prepared() {
        return Ok(());
    }
    Ok(Box::pin(BucketCalls::new(&call.client).prepare()).await?)
}

pub(super) async fn get_object_tagging(call: &S3Call) -> Result<Response, S3Error> {
    let found = describe_object(call).await?;
    let tags = ObjectInfo::new(found.download.stored_info()).tags;
    Ok(with_id(tagging_document(&tags).into_response(), found.shown_id()))
}

pub(super) async fn put_object_tagging(
    call: &mut S3Call,
    body: &mut RequestBody,
) -> Result<Response, S3Error> {
    let tags = parse_tagging(&call.read_document(body, BodyRole::Document).await?, OBJECT_TAGS_MAX)?;
    retag(call, &tags).await.map(|id| with_id(Response::default(), id))
}

pub(super) async fn delete_object_tagging(call: &S3Call) -> Result<Response, S3Error> {
    retag(call, &Tags::new()).await.map(|id| with_id(empty_response(StatusCode::NO_CONTENT), id))
}

/// Returns the id of the version, if its bucket has versioning.
async fn retag(call: &S3Call, tags: &Tags) -> Result<Option<String>, S3Error> {
    call.check_may_write(&call.request.key())?;
    allow(call, tags).await?;
    relabel(call, &LabelEdit::Tags(tags.clone())).await
}

/// Changes the tags or the ACL of the request's version. Returns its id, if its bucket has versioning.
pub(super) async fn relabel(call: &S3Call, edit: &LabelEdit) -> Result<Option<String>, S3Error> {
    let key = call.request.key();
    let may_have_id = call.request.version.is_some() || versioning::recent(call, &key).await?.is_some();
    let version = if may_have_id { describe_object(call).await?.facts } else { None };
    let retagged = match version {
        Some(version) => {
            let edit = VersionEdit::Retag(edit.encode());
            VersionCalls::new(&call.client).edit(key.clone(), version.id, edit).await.map(|_| true)
        }
        None => BucketCalls::new(&call.client).relabel(&key, edit).await,
    };
    match retagged {
        Ok(true) => Ok(version.map(|version| version.shown_id())),
        Ok(false) => Err(missing_object(call, &key).await),
        Err(Error::Invalid(why)) if why.cause().is_none() && matches!(edit, LabelEdit::Tags(_)) => {
            Err(S3Code::InvalidTag.because(why))
        }
        Err(error) => Err(error.into()),
    }
}
