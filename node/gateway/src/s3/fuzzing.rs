//! Private parsers of the gateway, for `tests/fuzz`.

use std::ops::Range;

use axum::http::HeaderMap;
use axum::http::request::Parts;
use axum::response::Response;
use bytes::Bytes;
use kv_api::buckets::{BUCKET_TAGS_MAX, BucketChange, BucketSettings};
use kv_api::listing::ListedKey;
use kv_client::Attributes;

use super::metadata::{self, ChecksumPlan, ObjectInfo};
use super::signature::{Signature, SignatureError};
use crate::body::checksum::ChecksumAlgorithm;
use crate::body::chunks::{ChunkDecoder, ChunkForm};
use crate::get::set_partial;
use crate::request::AskedRange;

/// Returns the access key of a verified request, or `None` without a signature. An error has its code and its text.
pub fn verify_signature(
    head: &Parts,
    secret: &str,
    now_seconds: u64,
    host_bucket: Option<&str>,
) -> Result<Option<String>, (&'static str, String)> {
    let refusal = |error: SignatureError| (error.code(), error.to_string());
    let Some(signature) = Signature::parse(head).map_err(refusal)? else { return Ok(None) };
    signature.verify(head, secret, now_seconds, host_bucket, &Default::default()).map_err(refusal)?;
    Ok(Some(signature.access_key().to_owned()))
}

/// Decodes a body that arrives in these frames. Returns its content, and the checksum in its trailer. `signed` has the
/// head, the secret and the time of a request with signed chunks.
pub fn decode_chunks<'a>(
    signed: Option<(&Parts, &str, u64)>,
    has_trailer: bool,
    algorithm: &str,
    frames: impl Iterator<Item = &'a [u8]>,
) -> Option<(Vec<u8>, Option<String>)> {
    let signer = match signed {
        Some((head, secret, now)) => {
            Some(Signature::parse(head).ok()??.verify(head, secret, now, None, &Default::default()).ok()??)
        }
        None => None,
    };
    let algorithm = ChecksumAlgorithm::parse(algorithm);
    let (mut decoder, mut content) =
        (ChunkDecoder::new(ChunkForm { signer, has_trailer, algorithm }), Vec::new());
    for mut frame in frames.map(Bytes::copy_from_slice) {
        while let Some(piece) = decoder.next(&mut frame).ok()? {
            content.extend_from_slice(&piece);
        }
    }
    decoder.finish().ok()?;
    Some((content, decoder.checksum().map(|checksum| checksum.to_base64())))
}

/// Returns the bytes that the header `Range` names, and the headers of the answer. `None`: the whole value.
#[must_use]
pub fn answer_range(text: &str, value_bytes: u64) -> Option<(Range<u64>, HeaderMap)> {
    let range = AskedRange::parse(text).filter(|asked| asked.applies_to(value_bytes))?.within(value_bytes);
    let mut response = Response::default();
    if !range.is_empty() {
        set_partial(&mut response, &range, value_bytes);
    }
    Some((range, response.into_parts().0.headers))
}

/// Returns the attributes in the headers of a write, unless they are refused.
#[must_use]
pub fn attributes_of(headers: &HeaderMap) -> Option<Attributes> {
    metadata::attributes_of(headers).ok()
}

/// Returns the headers of a read of an object with these encoded attributes, and the bytes of its parts.
#[must_use]
pub fn describe_object(attributes: Bytes) -> (HeaderMap, Vec<Range<u64>>) {
    drop(ChecksumPlan::of_record(&attributes));
    let info = ObjectInfo::new(&ListedKey {
        key: Bytes::new(),
        is_folder: false,
        revision: 1,
        value_bytes: 1,
        expires_at: None,
        written_at: Some(1),
        attributes,
    });
    let (mut response, mut ranges) = (Response::default(), Vec::new());
    info.set_cache_headers(&mut response);
    info.set_content_headers(&mut response, b"");
    if let Some(digests) = &info.digests {
        digests.set_headers(&mut response);
        let parts = digests.parts.as_ref().and_then(|parts| parts.iter(digests.checksum.as_ref()).ok());
        ranges.extend(parts.into_iter().flatten().map(|(range, _)| range));
    }
    (response.into_parts().0.headers, ranges)
}

/// Returns the number of fields and the file of a form that arrives in these frames.
pub fn decode_form<'a>(
    content_type: &str,
    frames: impl Iterator<Item = &'a [u8]>,
) -> Option<(usize, Vec<u8>)> {
    let (fields, file) = crate::s3::form_data::decode(content_type, frames).ok()?;
    Some((fields.values.len(), file))
}

/// Returns true if the policy of a form, in base64, allows this key.
#[must_use]
pub fn form_policy_allows(policy: &str, key: &str) -> bool {
    let fields = [("key".into(), key.into())].into();
    super::form_policy::FormPolicy::parse(policy).is_ok_and(|policy| policy.check(&fields, 0).is_ok())
}

/// Returns the change for which the XML of a setting asks.
#[must_use]
pub fn parse_setting(document: &[u8]) -> Option<BucketChange> {
    (super::cors::parse(document).map(BucketChange::Cors).ok())
        .or_else(|| {
            super::lifecycle::parse(document, None).map(|(rules, _)| BucketChange::Lifecycle(rules)).ok()
        })
        .or_else(|| super::tags::parse_tagging(document, BUCKET_TAGS_MAX).map(BucketChange::Tags).ok())
}

/// Returns the XML of the settings that a bucket has.
#[must_use]
pub fn setting_documents(settings: &BucketSettings) -> Vec<String> {
    let cors = (!settings.cors.is_empty()).then(|| super::cors::document(&settings.cors));
    let lifecycle = (!settings.lifecycle.is_empty())
        .then(|| super::lifecycle::document(&settings.lifecycle, &Default::default()));
    let tags = (!settings.tags.is_empty()).then(|| super::tags::tagging_document(&settings.tags));
    [cors, lifecycle, tags].into_iter().flatten().map(super::xml_writer::XmlWriter::finish).collect()
}
