//! Answers in JSON, and the status of each error.

use std::borrow::Cow;
use std::fmt::{Display, Write as _};
use std::time::{Duration, UNIX_EPOCH};

use axum::body::Body;
use axum::http::header::{CONTENT_TYPE, ETAG, RETRY_AFTER, WWW_AUTHENTICATE};
use axum::http::{HeaderName, HeaderValue, StatusCode};
use axum::response::Response;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use kv_client::{Cause, Error, Limit, Revision};
use serde_json::{Map, Value, json};

/// Maximum length of the text of an error, in bytes.
const MESSAGE_BYTES_MAX: usize = 800;
/// Maximum length of one piece of input in such a text, before it is escaped.
const QUOTED_BYTES_MAX: usize = 300;

/// Reason why a request has failed.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct HttpError {
    pub status: StatusCode,
    message: String,
    header: Option<(HeaderName, String)>,
}

impl HttpError {
    pub(crate) fn new(status: StatusCode, message: impl Display) -> Self {
        Self { status, message: bounded_message(message), header: None }
    }

    /// Returns the refusal of a node that is behind.
    pub(crate) fn behind(why: &str) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, format!("{why}: send the request to another node"))
    }

    pub(crate) fn message(&self) -> &str {
        &self.message
    }

    /// Names the part of the request that has caused the error.
    pub(crate) fn at(self, place: impl Display) -> Self {
        Self { message: format!("{place}: {}", self.message), ..self }
    }

    pub(crate) fn invalid(message: impl Display) -> Self {
        Self::new(StatusCode::BAD_REQUEST, message)
    }

    pub(crate) fn with_header(self, name: HeaderName, value: impl Display) -> Self {
        Self { header: Some((name, value.to_string())), ..self }
    }

    pub(crate) fn into_response(self) -> Response {
        let may_have_happened = self.status == StatusCode::GATEWAY_TIMEOUT;
        let mut response = json(&json!({ "error": self.message, "may_have_happened": may_have_happened }));
        *response.status_mut() = self.status;
        match (self.header, self.status) {
            (Some((name, value)), _) => set(&mut response, name, value),
            (_, StatusCode::UNAUTHORIZED) => set(&mut response, WWW_AUTHENTICATE, "Bearer"),
            (_, StatusCode::SERVICE_UNAVAILABLE) => set(&mut response, RETRY_AFTER, 1),
            _ => {}
        }
        response
    }
}

impl From<Error> for HttpError {
    fn from(error: Error) -> Self {
        let status = match (&error, error.cause()) {
            _ if error.may_have_happened() => StatusCode::GATEWAY_TIMEOUT,
            (_, Some(Cause::NoToken)) => {
                let why = "this node requires a token: send `Authorization: Bearer TOKEN`; an administrator creates \
                           one with `kvadmin user add`";
                return Self::new(StatusCode::UNAUTHORIZED, why);
            }
            (_, Some(Cause::UnknownToken)) => StatusCode::UNAUTHORIZED,
            (
                _,
                Some(
                    Cause::DiskFull | Cause::TooManyUploads | Cause::TooManyUploadBytes | Cause::QuotaReached,
                ),
            ) => StatusCode::INSUFFICIENT_STORAGE,
            (_, Some(Cause::FeatureOff | Cause::GroupDetached | Cause::KeysLost)) => {
                StatusCode::SERVICE_UNAVAILABLE
            }
            (_, Some(Cause::UploadEnded | Cause::BucketClosed)) => StatusCode::CONFLICT,
            (Error::Refused { key, current }, _) => {
                let now =
                    current.map_or("does not exist".into(), |current| format!("has revision {current}"));
                let why =
                    format!("a condition does not hold: the key {} {now}", String::from_utf8_lossy(key));
                let header = current.map(|current| (ETAG, etag(current)));
                return Self { header, ..Self::new(StatusCode::PRECONDITION_FAILED, why) };
            }
            (Error::Denied(_), _) => StatusCode::FORBIDDEN,
            (Error::TooLarge { limit: Limit::Key, .. }, _) => StatusCode::URI_TOO_LONG,
            (Error::TooLarge { limit: Limit::Ttl, .. } | Error::Invalid(_) | Error::Content(_), _) => {
                StatusCode::BAD_REQUEST
            }
            (Error::TooLarge { .. }, _) => StatusCode::PAYLOAD_TOO_LARGE,
            (Error::Failed(_) | Error::Corrupt(_), _) => StatusCode::INTERNAL_SERVER_ERROR,
            _ => StatusCode::SERVICE_UNAVAILABLE,
        };
        Self::new(status, error)
    }
}

/// Shortens a long message: it may repeat a key or a header, and an answer has no permit for its memory.
pub(crate) fn bounded_message(message: impl Display) -> String {
    without_middle(&message.to_string(), MESSAGE_BYTES_MAX).into()
}

/// Shortens a piece of a body for an error. Call it before `{:?}`, which makes a text up to 6 times as long.
pub(crate) fn shortened(text: &str) -> Cow<'_, str> {
    without_middle(text, QUOTED_BYTES_MAX)
}

/// Keeps the start and the end of a long text, which say what has failed, and why.
fn without_middle(text: &str, bytes_max: usize) -> Cow<'_, str> {
    if text.len() <= bytes_max {
        return text.into();
    }
    let start = (0..=bytes_max / 2).rev().find_map(|end| text.get(..end));
    let end = (text.len() - bytes_max / 2..).find_map(|start| text.get(start..));
    format!("{}…{}", start.unwrap_or_default(), end.unwrap_or_default()).into()
}

/// Sets a header. All values of this module are valid.
pub(crate) fn set(response: &mut Response, name: HeaderName, value: impl Display) {
    // Enough for an ETag or a date, which are written in several pieces.
    let mut text = String::with_capacity(40);
    if let (Ok(()), Ok(value)) = (write!(text, "{value}"), HeaderValue::from_bytes(text.as_bytes())) {
        response.headers_mut().insert(name, value);
    }
}

pub(crate) fn etag(revision: Revision) -> String {
    format!("\"{revision}\"")
}

/// Returns a time in seconds since 1970 as headers show it.
pub(crate) fn http_date(seconds: u64) -> impl Display {
    httpdate::HttpDate::from(UNIX_EPOCH + Duration::from_secs(seconds))
}

pub(crate) fn json(value: &Value) -> Response {
    json_body(format!("{value}\n").into())
}

pub(crate) fn json_body(body: Body) -> Response {
    let mut response = Response::new(body);
    set(&mut response, CONTENT_TYPE, "application/json");
    response
}

pub(crate) fn no_such_key() -> HttpError {
    HttpError::new(StatusCode::NOT_FOUND, "no such key")
}

/// Returns the answer to a write. Revisions are strings, because JavaScript rounds numbers above 2^53.
pub(crate) fn written(revision: Revision) -> Response {
    json(&json!({ "revision": revision.to_string() }))
}

/// Returns the field with the name of a key or folder.
pub(crate) fn named(key: &[u8]) -> Map<String, Value> {
    Map::from_iter([match str::from_utf8(key) {
        Ok(key) => ("key".into(), key.into()),
        Err(_) => ("key_base64".into(), BASE64_STANDARD.encode(key).into()),
    }])
}

/// Returns a key as lists and events show it. `value`: its length and expiry; `None` for a delete.
pub(crate) fn item(key: &[u8], revision: Revision, value: Option<(u64, Option<u64>)>) -> Map<String, Value> {
    let mut item = named(key);
    item.insert("revision".into(), revision.to_string().into());
    if let Some((value_bytes, expires_at)) = value {
        item.extend([("value_bytes".into(), value_bytes.into()), ("expires_at".into(), expires_at.into())]);
    }
    item
}

#[cfg(test)]
mod tests {
    use kv_api::KvError;
    use kv_api::cause::texts;

    use super::*;

    #[test]
    fn long_text_loses_its_middle_between_letters() {
        let texts = ["abcdef", "abcdefg", "aaäbbäcc"];
        assert_eq!(texts.map(|text| without_middle(text, 6)), ["abcdef", "abc…efg", "aa…cc"]);
    }

    /// Catches: a client that repeats a request at once although the disk is full, or takes a full quota for a bug.
    #[test]
    fn lack_of_space_has_a_status_of_its_own() {
        for error in [texts::disk_full(), texts::too_many_uploads(), texts::too_many_upload_bytes(2, 1)] {
            let KvError::Failed(why) = error else { panic!("{error}") };
            assert_eq!(HttpError::from(Error::failed(why)).status, 507);
        }
        assert_eq!(HttpError::from(Error::Failed("another reason".into())).status, 500);
    }
}
