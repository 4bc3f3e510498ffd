//! Headers of S3 in a request to the native API. Each is honoured or refused: to ignore one would report success for something
//! that was not done.

use axum::http::header::{CONTENT_DISPOSITION, CONTENT_LANGUAGE, CONTENT_TYPE};
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use bytes::Bytes;
use kv_client::{Attributes, ContentHeader};

use super::metadata::{METADATA_PREFIX, attributes_of, check_attributes};
use super::signature::SIGNED_HASH;
use crate::body::checksum::ChecksumAlgorithm;
use crate::body::coding::SDK_ALGORITHM;
use crate::reply::{HttpError, shortened};

/// Headers that ask for nothing, or belong to a signature or a checksum. CloudFront adds `x-amz-cf-id`.
const HARMLESS: [&str; 5] = ["x-amz-cf-id", "x-amz-date", "x-amz-user-agent", SDK_ALGORITHM, SIGNED_HASH];

/// Type that curl and Python's `urllib` give each body unasked.
const FORM_TYPE: &[u8] = b"application/x-www-form-urlencoded";

/// Refuses the headers `x-amz-*` that the native API does not honour. `is_put`: the request stores its body as a value.
pub(crate) fn check_native_headers(headers: &HeaderMap, is_put: bool) -> Result<(), HttpError> {
    let is_honoured = |name: &str| {
        HARMLESS.contains(&name)
            || ChecksumAlgorithm::of_header(name).is_some()
            || is_put && name.starts_with(METADATA_PREFIX)
    };
    match headers.keys().map(HeaderName::as_str).find(|name| name.starts_with("x-amz-") && !is_honoured(name))
    {
        None => Ok(()),
        Some(name) => Err(HttpError::new(
            StatusCode::NOT_IMPLEMENTED,
            format!(
                "the native API does not support the header {} in this request: leave it out, or sign the request for S3",
                shortened(name)
            ),
        )),
    }
}

/// Returns the encoded attributes of a put. `of_query`: those of its parameter `type`, which wins over the header.
///
/// `Cache-Control` in a request addresses caches, and the body has lost its `Content-Encoding`. So neither is stored.
pub(crate) fn attributes_of_native(of_query: Bytes, headers: &HeaderMap) -> Result<Bytes, HttpError> {
    let is_stored = |(name, value): &(&HeaderName, &HeaderValue)| match **name {
        CONTENT_TYPE => !value.as_bytes().starts_with(FORM_TYPE),
        CONTENT_DISPOSITION | CONTENT_LANGUAGE => true,
        _ => name.as_str().starts_with(METADATA_PREFIX),
    };
    let stored: HeaderMap =
        headers.iter().filter(is_stored).map(|(name, value)| (name.clone(), value.clone())).collect();
    if stored.is_empty() {
        return Ok(of_query);
    }
    let mut attributes = attributes_of(&stored).map_err(|error| HttpError::invalid(error.message()))?;
    if let Some(content_type) = Attributes::decode(&of_query).unwrap_or_default().content_type() {
        attributes = attributes.with_header(ContentHeader::ContentType, content_type);
        check_attributes(&attributes).map_err(|error| HttpError::invalid(error.message()))?;
    }
    Ok(attributes.encode())
}
