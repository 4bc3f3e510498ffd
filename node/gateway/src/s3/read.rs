//! `GetObject`, `HeadObject` and `GetObjectAttributes`.

use std::ops::Range;

use axum::http::header::{ACCEPT_RANGES, CONTENT_LENGTH, IF_RANGE, RANGE};
use axum::http::{HeaderName, HeaderValue, StatusCode};
use axum::response::Response;
use kv_client::ContentHeader;

use super::call::S3Call;
use super::conditions::{ReadConditions, parse_time};
use super::error::{S3Code, S3Error, VERSION_ID};
use super::expiry::ExpiryHeader;
use super::locks::set_lock_headers;
use super::metadata::{ContentDigests, ObjectInfo, set_checksum, write_part_checksum};
use super::multipart::part_number;
use super::request::{BucketView, LISTED_MAX};
use super::tags::{TAGGING, tags_as_query};
use super::versions::{FoundObject, NamedObject, describe_object, with_id};
use super::xml_writer::XmlWriter;
use crate::get::{FirstRead, GetAnswer, answer_with_body, set_partial};
use crate::reply::set;
use crate::request::AskedRange;

/// Number of headers that suffices for most answers.
const HEADERS_USUAL: usize = 12;

/// Bytes of an object that an answer has.
struct AnsweredBytes {
    /// `None`: all.
    range: Option<Range<u64>>,
    /// Checksum of these bytes, if one is stored.
    checksum: Option<String>,
}

pub(super) async fn get_object(call: &S3Call) -> Result<Response, S3Error> {
    answer_with_body(&call.api.resources.downloads, || prepare_object(call)).await
}

async fn prepare_object(call: &S3Call) -> Result<GetAnswer, S3Error> {
    let request = &call.request;
    let named = NamedObject::of(call);
    let (conditions, if_range) = (ReadConditions::of_read(&request.headers), request.header(IF_RANGE));
    let (asked, part) = (request.header(RANGE).and_then(AskedRange::parse), part_number(call)?);
    if asked.is_some() && part.is_some() {
        return Err(S3Code::InvalidRequest.because("a request can have a Range or a partNumber, not both"));
    }
    let first_read = match request.is_head {
        true => FirstRead::Nothing,
        false if part.is_some() => FirstRead::UNKNOWN_RANGE,
        false if conditions.is_empty() && if_range.is_none() => FirstRead::Asked(asked),
        false => FirstRead::Undecided(asked),
    };
    let FoundObject { download, facts } = named.open(call, first_read).await?;
    let object = ObjectInfo::new(download.stored_info());
    let mut response = Response::default();
    response.headers_mut().reserve(HEADERS_USUAL);
    if let Some(facts) = &facts {
        set(&mut response, VERSION_ID, facts.shown_id());
        set_lock_headers(&mut response, facts.lock);
    }
    object.set_cache_headers(&mut response);
    if !conditions.is_wanted(&object)? {
        *response.status_mut() = StatusCode::NOT_MODIFIED;
        return Ok(GetAnswer { response, content: None });
    }
    let is_current =
        |version: &str| version == object.quoted_etag() || parse_time(version) == Some(object.modified);
    let AnsweredBytes { range, checksum } = match (part, asked.filter(|_| if_range.is_none_or(is_current))) {
        (Some(part), _) => part_of(&object, part, &mut response)?,
        (None, Some(asked)) if asked.applies_to(object.bytes) => {
            let range = Some(asked.within(object.bytes)).filter(|range| !range.is_empty());
            AnsweredBytes {
                range: Some(range.ok_or_else(|| S3Error::outside_of(object.bytes, request.header(RANGE)))?),
                checksum: None,
            }
        }
        (None, _) => whole(&object),
    };
    if request.header("x-amz-checksum-mode").is_some_and(|mode| mode.eq_ignore_ascii_case("ENABLED"))
        && let Some(((plan, _), text)) =
            object.digests.as_ref().and_then(ContentDigests::shown_checksum).zip(checksum)
    {
        set_checksum(&mut response, plan, &text);
    }
    object.set_content_headers(&mut response, &named.key);
    if request.view.time().is_none() && facts.is_none_or(|facts| facts.replaced_at.is_none()) {
        ExpiryHeader::of(call, || download.stored_info().clone()).set(&mut response);
    }
    // An extension of MinIO, by which `mc cp --preserve` learns the tags.
    if request.header("x-amz-tagging-directive") == Some("ACCESS")
        && request.view != BucketView::Public
        && let Some(tags) = tags_as_query(&object.tags)
    {
        set(&mut response, HeaderName::from_static(TAGGING), tags);
    }
    set_overrides(call, &mut response)?;
    range.iter().for_each(|range| set_partial(&mut response, range, object.bytes));
    let range = range.unwrap_or(0..object.bytes);
    set(&mut response, CONTENT_LENGTH, range.end - range.start);
    response.headers_mut().insert(ACCEPT_RANGES, HeaderValue::from_static("bytes"));
    Ok(GetAnswer { response, content: Some((download, if request.is_head { 0..0 } else { range })) })
}

/// Sets the headers that parameters such as `response-content-type` name.
fn set_overrides(call: &S3Call, response: &mut Response) -> Result<(), S3Error> {
    for (name, text) in call.request.parameters_after("response-") {
        let header = ContentHeader::ALL.iter().find(|header| header.name() == name);
        let Some((header, value)) = header.zip(HeaderValue::from_bytes(text.as_bytes()).ok()) else {
            return Err(
                S3Code::InvalidArgument.because(format!("response-{name} is no valid value of a header"))
            );
        };
        response.headers_mut().insert(HeaderName::from_static(header.name()), value);
    }
    Ok(())
}

pub(super) async fn get_object_attributes(call: &S3Call) -> Result<Response, S3Error> {
    let request = &call.request;
    let lists = request.headers.get_all("x-amz-object-attributes").iter();
    let wanted: Vec<_> =
        lists.flat_map(|list| list.to_str().unwrap_or("?").split(',')).map(str::trim).collect();
    let known = ["ETag", "Checksum", "ObjectParts", "StorageClass", "ObjectSize"];
    if wanted.is_empty() || !wanted.iter().all(|name| known.contains(name)) {
        let why = format!("the header x-amz-object-attributes must name some of {}", known.join(", "));
        return Err(S3Code::InvalidArgument.because(why));
    }
    let limit = request.page_limit("x-amz-max-parts", LISTED_MAX)?;
    let marker = request.number("x-amz-part-number-marker")?.unwrap_or(0);
    let found = describe_object(call).await?;
    let object = ObjectInfo::new(found.download.stored_info());
    let mut xml = XmlWriter::new("GetObjectAttributesResponse");
    xml.optional("ETag", wanted.contains(&"ETag").then_some(&object.etag));
    xml.optional("StorageClass", wanted.contains(&"StorageClass").then_some("STANDARD"));
    xml.optional("ObjectSize", wanted.contains(&"ObjectSize").then_some(object.bytes));
    if let Some(digests @ ContentDigests { checksum: Some(_), .. }) = &object.digests
        && wanted.contains(&"Checksum")
    {
        xml.element("Checksum", |xml| digests.write_checksum(xml));
    }
    if let Some(ContentDigests { parts: Some(table), checksum, .. }) = &object.digests
        && wanted.contains(&"ObjectParts")
    {
        let parts = (1..).zip(table.iter(checksum.as_ref())?).filter(|(number, _)| *number > marker);
        xml.element("ObjectParts", |xml| {
            let mut last = marker;
            for (number, (range, checksum)) in parts.take(limit) {
                last = number;
                xml.element("Part", |xml| {
                    write_part_checksum(
                        xml.field("PartNumber", number).field("Size", range.end - range.start),
                        checksum.as_ref(),
                    );
                });
            }
            xml.field("PartsCount", table.count()).field("MaxParts", limit).field("PartNumberMarker", marker);
            xml.field("NextPartNumberMarker", last).field("IsTruncated", last < table.count().into());
        });
    }
    let mut response = with_id(xml.into_long_response(&call.answer)?, found.shown_id());
    set(&mut response, axum::http::header::LAST_MODIFIED, crate::reply::http_date(object.modified));
    Ok(response)
}

fn whole(object: &ObjectInfo) -> AnsweredBytes {
    let checksum = object.digests.as_ref().and_then(ContentDigests::shown_checksum);
    AnsweredBytes { range: None, checksum: checksum.map(|(_, text)| text) }
}

/// Returns the part at this position, from 1. An object that is not from a multipart upload has one part.
fn part_of(object: &ObjectInfo, part: u16, response: &mut Response) -> Result<AnsweredBytes, S3Error> {
    let missing =
        |count| S3Code::InvalidPart.because(format!("the last part of the object is number {count}"));
    let Some(ContentDigests { parts: Some(table), checksum, .. }) = &object.digests else {
        let range = (object.bytes > 0).then_some(0..object.bytes);
        return if part == 1 { Ok(AnsweredBytes { range, ..whole(object) }) } else { Err(missing(1)) };
    };
    let found = table
        .iter(checksum.as_ref())?
        .nth(usize::from(part) - 1)
        .filter(|(range, _)| range.end <= object.bytes);
    let (range, checksum) = found.ok_or_else(|| missing(table.count()))?;
    if range.is_empty() && object.bytes > 0 {
        return Err(S3Error::outside_of(object.bytes, None));
    }
    set(response, HeaderName::from_static("x-amz-mp-parts-count"), table.count());
    Ok(AnsweredBytes {
        range: (!range.is_empty()).then_some(range),
        checksum: checksum.map(|checksum| checksum.to_base64()),
    })
}
