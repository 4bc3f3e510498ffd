//! Multipart uploads, on [`kv_api::multipart`]. The id of an upload is its ticket, so no gateway keeps any state.

use std::collections::BTreeMap;

use axum::http::{HeaderName, StatusCode};
use axum::response::Response;
use kv_api::multipart::{PART_NUMBER_MAX, PartReceipt, multipart_number};
use kv_api::uploads::{PARTS_MAX, UploadName, UploadTicket};
use kv_client::{Attributes, Batch, Multipart, Revision};
use kv_md5::Md5Stream;

use super::buckets::require_bucket;
use super::call::{S3Call, empty_response};
use super::conditions::WriteConditions;
use super::error::{S3Code, S3Error, no_such_upload};
use super::expiry::{ExpiryHeader, UploadEnd};
use super::locks::{lock_in, locked};
use super::metadata::{
    CHECKSUM_TYPE, ChecksumPlan, ContentDigests, ObjectInfo, PartTable, attributes_of, checksum_field,
    lock_of_record, upload_record, write_part_checksum,
};
use super::public::with_acl;
use super::request::{LISTED_MAX, parse_number};
use super::versions::{describe_object, new_id, with_id};
use super::write::{admit_write, check_length, digests_of, require_length};
use super::xml_reader::{XmlRecord, malformed, read_records, unknown_element};
use super::xml_writer::XmlWriter;
use crate::body::RequestBody;
use crate::body::checksum::{Checksum, ChecksumAlgorithm};
use crate::body::coding::BodyRole;
use crate::reply::set;

const LOG: &str = "kvnode::gateway::s3::multipart";

/// Minimum length of each part but the last.
const PART_BYTES_MIN: u64 = 5 << 20;
const CHECKSUM_ALGORITHM: &str = "x-amz-checksum-algorithm";

/// Returns the id of an upload. The token comes first, so that ids sort by the time of their beginning.
pub(super) fn upload_id(number: u64, token: Revision) -> String {
    format!("{token:016x}{:08x}", number as u32)
}

/// Part as the client names it in its completion.
struct NamedPart {
    number: u16,
    /// `None`: the ETag is none of a part.
    md5: Option<[u8; 16]>,
    /// `None`: the text is no checksum.
    checksums: Vec<Option<Checksum>>,
}

/// Part as the cluster has it.
struct ReceivedPart {
    receipt: PartReceipt,
    digests: ContentDigests,
}

/// The object that an upload has made.
struct CompletedUpload {
    digests: ContentDigests,
    /// Id of its version, unless that is null.
    id: Option<String>,
    expiry: ExpiryHeader,
}

impl ReceivedPart {
    fn new(receipt: PartReceipt) -> Option<Self> {
        Some(Self { digests: ContentDigests::of(&Attributes::decode(&receipt.attributes).ok()?)?, receipt })
    }

    fn digest(&self, algorithm: ChecksumAlgorithm) -> Option<&[u8]> {
        self.digests
            .checksum
            .as_ref()
            .filter(|checksum| checksum.algorithm == algorithm)
            .map(|checksum| &*checksum.digest)
    }
}

impl NamedPart {
    fn parse(mut record: XmlRecord) -> Result<Self, S3Error> {
        let (number, etag) = record
            .take("PartNumber")
            .zip(record.take("ETag"))
            .ok_or_else(|| malformed("a part needs a PartNumber and an ETag"))?;
        let digits = Some(etag.trim().trim_matches('"')).filter(|digits| digits.len() == 32);
        let md5 = digits.and_then(|digits| u128::from_str_radix(digits, 16).ok()).map(u128::to_be_bytes);
        let named = ChecksumAlgorithm::ALL.iter().filter_map(|algorithm| {
            let text = record.take(&checksum_field(*algorithm)).filter(|text| !text.is_empty())?;
            Some(Checksum::parse(*algorithm, text.trim()))
        });
        let checksums = named.collect();
        record.check_is_used()?;
        Ok(Self { number: valid_part(parse_number("PartNumber", &number)?)?, md5, checksums })
    }

    fn is(&self, part: &ReceivedPart) -> bool {
        self.md5 == Some(part.digests.md5)
            && self.checksums.iter().all(|named| named.is_some() && *named == part.digests.checksum)
    }
}

fn valid_part(number: u64) -> Result<u16, S3Error> {
    let number = u16::try_from(number).ok().filter(|number| (1..=PART_NUMBER_MAX).contains(number));
    number.ok_or_else(|| {
        S3Code::InvalidArgument.because(format!("the number of a part must be 1 to {PART_NUMBER_MAX}"))
    })
}

fn named_parts(document: &[u8]) -> Result<Vec<NamedPart>, S3Error> {
    let mut parts: Vec<NamedPart> = Vec::new();
    read_records(document, "CompleteMultipartUpload", |record| {
        if record.name != "Part" {
            return Err(unknown_element(&record.name));
        }
        let part = NamedPart::parse(record)?;
        if parts.last().is_some_and(|last| last.number >= part.number) {
            return Err(S3Code::InvalidPartOrder.because("the numbers of the parts must ascend"));
        }
        parts.push(part);
        Ok(())
    })?;
    if parts.is_empty() { Err(malformed("it names no part")) } else { Ok(parts) }
}

fn md5_of_parts(parts: &[NamedPart]) -> [u8; 16] {
    let mut md5 = Md5Stream::default();
    parts.iter().for_each(|part| md5.update(&part.md5.unwrap_or_default()));
    md5.finish()
}

/// Returns the named parts in order, if they can be one object.
fn choose(
    named: &[NamedPart],
    mut received: BTreeMap<u16, ReceivedPart>,
) -> Result<Vec<ReceivedPart>, S3Error> {
    let take = |named: &NamedPart| {
        let why = || {
            format!(
                "part {} was not uploaded, is incomplete after a repair, or has another ETag or checksum",
                named.number
            )
        };
        received
            .remove(&named.number)
            .filter(|part| named.is(part))
            .ok_or_else(|| S3Code::InvalidPart.because(why()).with_field("PartNumber", named.number))
    };
    let parts: Vec<_> = named.iter().map(take).collect::<Result<_, _>>()?;
    if let Some((named, part)) =
        named.iter().zip(&parts).rev().skip(1).find(|(_, part)| part.receipt.bytes < PART_BYTES_MIN)
    {
        let why = format!(
            "part {} is too short: each part but the last needs {PART_BYTES_MIN} bytes",
            named.number
        );
        let error = S3Code::EntityTooSmall.because(why).with_field("PartNumber", named.number);
        return Err(error
            .with_field("ProposedSize", part.receipt.bytes)
            .with_field("MinSizeAllowed", PART_BYTES_MIN));
    }
    if parts.iter().map(|part| u32::from(part.receipt.pieces.count)).sum::<u32>() > PARTS_MAX {
        return Err(S3Code::EntityTooLarge
            .because(format!("an object may have {PARTS_MAX} pieces, which hold about 500 GiB")));
    }
    Ok(parts)
}

pub(super) fn named_upload(call: &S3Call) -> Result<Multipart, S3Error> {
    let id = call.request.parameter("uploadId").unwrap_or_default();
    let both = u128::from_str_radix(id, 16).map_err(|_| no_such_upload())?;
    let (number, token) = (multipart_number(both as u32), (both >> 32) as u64);
    if upload_id(number, token) != id {
        return Err(no_such_upload());
    }
    let key = call.request.key();
    call.check_may_write(&key)?;
    Ok(Multipart::new(&call.client, UploadTicket { name: UploadName { key, number }, token }))
}

pub(super) fn part_number(call: &S3Call) -> Result<Option<u16>, S3Error> {
    call.request.number("partNumber")?.map(valid_part).transpose()
}

pub(super) fn required_part_number(call: &S3Call) -> Result<u16, S3Error> {
    part_number(call)?.ok_or_else(|| S3Code::InvalidArgument.because("a part needs a partNumber"))
}

/// Returns the algorithm of the checksum that the node is asked to compute.
pub(super) fn asked_algorithm(call: &S3Call) -> Result<Option<ChecksumAlgorithm>, S3Error> {
    let known = |name| {
        ChecksumAlgorithm::parse(name).ok_or_else(|| S3Error::not_implemented("this checksum algorithm"))
    };
    call.request.header(CHECKSUM_ALGORITHM).map(known).transpose()
}

pub(super) async fn create_multipart_upload(call: &S3Call) -> Result<Response, S3Error> {
    let (request, attributes) = (&call.request, attributes_of(&call.request.headers)?);
    let plan = match (asked_algorithm(call)?, request.header(CHECKSUM_TYPE)) {
        (None, Some(_)) => {
            return Err(S3Code::InvalidRequest.because(format!("{CHECKSUM_TYPE} needs {CHECKSUM_ALGORITHM}")));
        }
        (algorithm, kind) => algorithm.map(|algorithm| ChecksumPlan::new(algorithm, kind)).transpose()?,
    };
    let lock = admit_write(call).await?;
    let record = upload_record(&with_acl(call, attributes).await?, plan, lock);
    let upload = Multipart::begin(&call.client, request.key(), record).await?;
    let mut xml = XmlWriter::new("InitiateMultipartUploadResult");
    xml.field("Bucket", &request.bucket).field("Key", &request.object);
    xml.field("UploadId", upload_id(upload.ticket().name.number, upload.ticket().token));
    let mut response = xml.into_response();
    if let Some(plan) = plan {
        set(&mut response, HeaderName::from_static(CHECKSUM_ALGORITHM), plan.algorithm.name());
        set(&mut response, HeaderName::from_static(CHECKSUM_TYPE), plan.kind());
    }
    if let Some(end) = UploadEnd::of(call, call.api.now()) {
        end.set(&mut response);
    }
    Ok(response)
}

pub(super) async fn upload_part(call: &mut S3Call, body: &mut RequestBody) -> Result<Response, S3Error> {
    call.prepare_body(body, BodyRole::Object)?;
    require_length(call)?;
    let (upload, part, mut response) =
        (named_upload(call)?, required_part_number(call)?, Response::default());
    store_part(call, &upload, part, body).await?.set_headers(&mut response);
    response.headers_mut().remove(CHECKSUM_TYPE);
    Ok(response)
}

/// Makes a body a part. After an error, the part is what it was before.
pub(super) async fn store_part(
    call: &S3Call,
    upload: &Multipart,
    part: u16,
    body: &mut RequestBody,
) -> Result<ContentDigests, S3Error> {
    let length =
        body.length.ok_or_else(|| S3Code::MissingContentLength.because("a part needs a Content-Length"))?;
    check_length(length)?;
    let (attempt, record) = upload.claim(part).await?;
    match (ChecksumPlan::of_record(&record).1, body.checksum_algorithm()) {
        (Some(plan), None) => body.compute(plan.algorithm),
        (Some(plan), Some(sent)) if sent != plan.algorithm => {
            let why = format!(
                "the upload was created with the checksum {}, not {}",
                plan.algorithm.name(),
                sent.name()
            );
            return Err(S3Code::InvalidRequest.because(why));
        }
        _ => {}
    }
    call.api.resources.writer.store_part(&attempt, body, length).await?;
    let digests = digests_of(body)?;
    attempt.complete(digests.encode_with(&Attributes::new())).await?;
    Ok(digests)
}

pub(super) async fn complete_multipart_upload(
    call: &mut S3Call,
    body: &mut RequestBody,
) -> Result<Response, S3Error> {
    let upload = named_upload(call)?;
    require_bucket(call, &call.request.bucket).await?;
    call.api.resources.groups.before_body(&call.client, &call.request.key(), body.length).await?;
    let named = named_parts(&call.read_document(body, BodyRole::Completion).await?)?;
    let CompletedUpload { digests, id, expiry } = match join(call, &upload, &named).await {
        Err(error) if error.is(S3Code::NoSuchUpload) || error.is(S3Code::PreconditionFailed) => {
            // Another attempt may have succeeded, and so have ended the upload or broken the condition.
            let completed = completed_object(call, &upload).await?;
            completed.filter(|it| it.digests.md5 == md5_of_parts(&named)).ok_or(error)?
        }
        joined => joined?,
    };
    if let Err(error) = upload.end().await {
        tracing::warn!(target: LOG, %error, "unused parts remain until they expire");
    }
    let (request, mut xml) = (&call.request, XmlWriter::new("CompleteMultipartUploadResult"));
    xml.field("Location", call.api.url_of(&request.headers, request));
    xml.field("Bucket", &request.bucket).field("Key", &request.object);
    digests.write_checksum(xml.field("ETag", format!("\"{}\"", digests.etag())));
    let mut response = with_id(xml.into_response(), id);
    expiry.set(&mut response);
    Ok(response)
}

/// Returns the request's object, if this upload has made it.
async fn completed_object(call: &S3Call, upload: &Multipart) -> Result<Option<CompletedUpload>, S3Error> {
    let found = match describe_object(call).await {
        Err(error) if error.status() == StatusCode::NOT_FOUND => return Ok(None),
        found => found?,
    };
    let is_of_upload = |digests: &ContentDigests| {
        digests.parts.as_ref().is_some_and(|parts| parts.token() == upload.ticket().token)
    };
    let digests = ObjectInfo::new(found.download.stored_info()).digests.filter(is_of_upload);
    let id = found.facts.filter(|facts| !facts.is_null).map(|facts| facts.shown_id());
    let expiry = ExpiryHeader::of(call, || found.download.stored_info().clone());
    Ok(digests.map(|digests| CompletedUpload { digests, id, expiry }))
}

async fn join(call: &S3Call, upload: &Multipart, named: &[NamedPart]) -> Result<CompletedUpload, S3Error> {
    let conditions = WriteConditions::of(&call.request)?;
    let (mut received, mut next, mut record) = (BTreeMap::new(), Some(1), bytes::Bytes::new());
    while let Some(first) = next {
        let page = upload.receipts(first..=PART_NUMBER_MAX).await?;
        // Only the named ones, so that the memory of the body covers them, too.
        let parts = page
            .parts
            .into_iter()
            .filter(|found| named.binary_search_by_key(&found.part, |named| named.number).is_ok())
            .filter_map(|found| Some((found.part, ReceivedPart::new(found.receipt?)?)));
        received.extend(parts);
        (next, record) = (page.next, page.attributes);
    }
    let (parts, (attributes, plan)) = (choose(named, received)?, ChecksumPlan::of_record(&record));
    let bytes: u64 = parts.iter().map(|part| part.receipt.bytes).sum();
    if call.request.number("x-amz-mp-object-size")?.is_some_and(|expected| expected != bytes) {
        return Err(
            S3Code::InvalidRequest.because(format!("the parts have {bytes} bytes, not x-amz-mp-object-size"))
        );
    }
    let (plan, checksum) = checksum_of(call, &parts, plan)?.unzip();
    let of_parts = parts.iter().map(|part| {
        (part.receipt.bytes, plan.and_then(|plan| part.digest(plan.algorithm)).unwrap_or_default())
    });
    let table = PartTable::new(upload.ticket().token, plan.is_some_and(|plan| plan.is_composite), of_parts);
    let digests = ContentDigests { md5: md5_of_parts(named), checksum, parts: Some(table) };
    let join = upload.join(Batch::new(), parts.iter().map(|part| part.receipt.pieces).collect());
    let lock = lock_of_record(&record);
    // Some clients repeat the headers of the creation.
    if lock_in(&call.request)?.is_some_and(|repeated| Some(repeated) != lock) {
        return Err(S3Code::InvalidRequest
            .because("the completion names another lock than the creation of the upload"));
    }
    let attributes = with_acl(call, attributes).await?;
    let batch = locked(join.described(digests.encode_with(&attributes)), lock);
    let batch = batch.made_by(kv_api::watch::PutOrigin::Multipart);
    let revision = conditions.commit(&call.client, &call.request.key(), batch).await?;
    let expiry = ExpiryHeader::of_written(call, bytes, &attributes);
    Ok(CompletedUpload { digests, id: new_id(call, revision).await?, expiry })
}

/// Returns the checksum of the object, if its creation or its completion asks for one. Verifies that of the completion.
fn checksum_of(
    call: &S3Call,
    parts: &[ReceivedPart],
    plan: Option<ChecksumPlan>,
) -> Result<Option<(ChecksumPlan, Checksum)>, S3Error> {
    let invalid = |why: &str| S3Code::InvalidRequest.because(why);
    let mut sent = ChecksumAlgorithm::ALL
        .iter()
        .filter_map(|algorithm| Some((*algorithm, call.request.header(algorithm.header())?)));
    let (expected, kind) = (sent.next(), call.request.header(CHECKSUM_TYPE));
    let plan = match (plan, expected) {
        (None, None) => return Ok(None),
        (None, Some((algorithm, _))) => ChecksumPlan::new(algorithm, kind)?,
        (Some(plan), _) => plan,
    };
    if sent.next().is_some()
        || expected.is_some_and(|(algorithm, _)| algorithm != plan.algorithm)
        || kind.is_some_and(|kind| kind != plan.kind())
    {
        return Err(invalid("the completion names another checksum than the creation of the upload"));
    }
    let digests: Option<Vec<_>> =
        parts.iter().map(|part| Some((part.digest(plan.algorithm)?, part.receipt.bytes))).collect();
    let checksum = digests.and_then(|digests| match plan.is_composite {
        true => Some(Checksum::of_parts(plan.algorithm, digests.into_iter().map(|(digest, _)| digest))),
        false => Checksum::combine(plan.algorithm, digests.into_iter()),
    });
    let checksum = checksum.ok_or_else(|| {
        invalid("a part lacks this checksum: name its algorithm when you create the upload")
    })?;
    let suffix = format!("-{}", parts.len());
    if expected.is_some_and(|(_, text)| text.strip_suffix(&suffix).unwrap_or(text) != checksum.to_base64()) {
        return Err(S3Code::BadDigest.because(format!("the parts have another {}", plan.algorithm.name())));
    }
    Ok(Some((plan, checksum)))
}

pub(super) async fn abort_multipart_upload(call: &S3Call) -> Result<Response, S3Error> {
    let upload = named_upload(call)?;
    // No part has the number 0, so this reads only the record.
    upload.receipts(0..=0).await?;
    upload.end().await?;
    // A completion may have come between these two calls. After an error here, the upload has ended nevertheless.
    if completed_object(call, &upload).await.map_err(|error| S3Code::InternalError.because(error))?.is_some()
    {
        return Err(no_such_upload());
    }
    Ok(empty_response(StatusCode::NO_CONTENT))
}

pub(super) async fn list_parts(call: &S3Call) -> Result<Response, S3Error> {
    let (request, upload) = (&call.request, named_upload(call)?);
    let (limit, marker) =
        (request.page_limit("max-parts", LISTED_MAX)?, request.number("part-number-marker")?.unwrap_or(0));
    let mut xml = XmlWriter::new("ListPartsResult");
    let mut next = Some(marker.min(PART_NUMBER_MAX.into()) as u16 + 1);
    let (mut count, mut last, mut plan, mut is_truncated) = (0, marker, None, false);
    while !is_truncated && let Some(first) = next {
        let page = upload.receipts(first..=PART_NUMBER_MAX).await?;
        (next, plan) = (page.next, ChecksumPlan::of_record(&page.attributes).1);
        for (number, part) in
            page.parts.into_iter().filter_map(|found| Some((found.part, ReceivedPart::new(found.receipt?)?)))
        {
            is_truncated = count == limit;
            if is_truncated {
                break;
            }
            (count, last) = (count + 1, number.into());
            call.answer.cover(xml.len())?;
            xml.element("Part", |xml| {
                xml.field("PartNumber", number).time("LastModified", part.receipt.written_at);
                xml.field("ETag", format!("\"{}\"", part.digests.etag())).field("Size", part.receipt.bytes);
                write_part_checksum(xml, part.digests.checksum.as_ref());
            });
        }
    }
    xml.field("Bucket", &request.bucket)
        .field("Key", &request.object)
        .optional("UploadId", request.parameter("uploadId"));
    xml.field("PartNumberMarker", marker).field("NextPartNumberMarker", last).field("MaxParts", limit);
    xml.field("IsTruncated", is_truncated)
        .field("StorageClass", "STANDARD")
        .owner("Owner")
        .owner("Initiator");
    xml.optional("ChecksumAlgorithm", plan.map(|plan| plan.algorithm.name()));
    xml.optional("ChecksumType", plan.map(ChecksumPlan::kind));
    let end = UploadEnd::find(call, &upload).await?;
    let mut response = xml.into_long_response(&call.answer)?;
    if let Some(end) = end {
        end.set(&mut response);
    }
    Ok(response)
}
