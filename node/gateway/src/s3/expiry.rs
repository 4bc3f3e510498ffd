//! The headers that tell when a lifecycle rule ends an object or a multipart upload.

use axum::http::HeaderName;
use axum::response::Response;
use futures::TryStreamExt as _;
use kv_api::buckets::first_expiry;
use kv_api::listing::ListedKey;
use kv_client::{Attributes, Multipart, Scan};

use super::call::S3Call;
use super::error::S3Error;
use super::request::url_encoded;
use crate::reply::{http_date, set};

/// Value of the header `x-amz-expiration`; `None` if no rule deletes the object.
pub(super) struct ExpiryHeader(Option<String>);

impl ExpiryHeader {
    /// Returns the header for the request's object.
    pub(super) fn of(call: &S3Call, object: impl FnOnce() -> ListedKey) -> Self {
        let table = call.api.host().recent_buckets();
        let settings = table.get(&call.request.bucket).filter(|settings| !settings.lifecycle.is_empty());
        let day_seconds = call.api.options.lifecycle_day_seconds;
        let expiry =
            settings.and_then(|settings| first_expiry(settings.active_rules(), &object(), day_seconds));
        Self(expiry.map(|(time, rule)| {
            format!("expiry-date=\"{}\", rule-id=\"{}\"", http_date(time), url_encoded(&rule.id))
        }))
    }

    /// Returns the header for the object that the request has just written.
    pub(super) fn of_written(call: &S3Call, value_bytes: u64, attributes: &Attributes) -> Self {
        Self::of(call, || ListedKey {
            key: call.request.key(),
            is_folder: false,
            revision: 0,
            value_bytes,
            expires_at: None,
            written_at: Some(call.api.now()),
            attributes: attributes.encode(),
        })
    }

    pub(super) fn set(self, response: &mut Response) {
        if let Some(text) = self.0 {
            set(response, HeaderName::from_static("x-amz-expiration"), text);
        }
    }
}

/// The end of a multipart upload by the earliest rule.
pub(super) struct UploadEnd {
    time: u64,
    rule_id: String,
}

impl UploadEnd {
    /// Returns the end of an upload of the request's object.
    pub(super) fn of(call: &S3Call, begun_at: u64) -> Option<Self> {
        let table = call.api.host().recent_buckets();
        let name = call.request.object.as_bytes();
        let ends = table.get(&call.request.bucket)?.active_rules().filter_map(|rule| {
            Some((rule.upload_end(name, begun_at, call.api.options.lifecycle_day_seconds)?, rule))
        });
        ends.min_by_key(|(time, _)| *time).map(|(time, rule)| Self { time, rule_id: rule.id.clone() })
    }

    /// Looks up when an upload has begun. That costs a list of the uploads of its key, so only if a rule applies.
    pub(super) async fn find(call: &S3Call, upload: &Multipart) -> Result<Option<Self>, S3Error> {
        if Self::of(call, 0).is_none() {
            return Ok(None);
        }
        let name = &upload.ticket().name;
        let mut uploads =
            Box::pin(Multipart::list(&call.client, Scan::range(name.key.clone()..=name.key.clone())));
        while let Some(found) = uploads.try_next().await? {
            if found.upload.name == *name {
                return Ok(Self::of(call, found.begun_at));
            }
        }
        Ok(None)
    }

    pub(super) fn set(self, response: &mut Response) {
        set(response, HeaderName::from_static("x-amz-abort-date"), http_date(self.time));
        set(response, HeaderName::from_static("x-amz-abort-rule-id"), url_encoded(&self.rule_id));
    }
}
