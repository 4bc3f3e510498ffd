//! Conditions of reads and writes. The condition of a write is atomic across nodes: it becomes one on a revision.

use std::time::{SystemTime, UNIX_EPOCH};

use axum::http::HeaderMap;
use axum::http::header::{AsHeaderName, IF_MATCH, IF_MODIFIED_SINCE, IF_NONE_MATCH, IF_UNMODIFIED_SINCE};
use bytes::Bytes;
use chrono::{DateTime, NaiveDateTime, Utc};
use kv_client::{Batch, Client, Error, Expect, Revision};

use super::error::{S3Code, S3Error};
use super::metadata::ObjectInfo;
use super::request::{OF_COPY, S3Request};
use crate::request::header;

/// Maximum number of attempts of a write whose key gets new revisions that fulfil the condition, too.
const ATTEMPTS_MAX: usize = 8;

fn failed(condition: &str) -> S3Error {
    S3Code::PreconditionFailed
        .because(format!("the condition {condition} does not hold"))
        .with_field("Condition", condition)
}

pub(super) fn no_such_key() -> S3Error {
    S3Code::NoSuchKey.because("there is no object with this key")
}

/// Returns all headers with this name as one list.
fn list_in(headers: &HeaderMap, name: impl AsHeaderName) -> Option<String> {
    let lists = headers.get_all(name).iter().map(|list| list.to_str().unwrap_or_default());
    lists.map(str::to_owned).reduce(|all, list| format!("{all},{list}"))
}

/// Returns true if a list of ETags, with or without quotes, has this one or `*`.
fn has_etag(list: &str, etag: &str, accepts_weak: bool) -> bool {
    let tags = list
        .split(',')
        .map(str::trim)
        .map(|tag| tag.strip_prefix("W/").filter(|_| accepts_weak).unwrap_or(tag));
    tags.into_iter().any(|tag| tag == "*" || tag.trim_matches('"') == etag)
}

/// Parses the date of a header or of an XML field. Returns seconds since 1970.
pub(super) fn parse_time(text: &str) -> Option<u64> {
    let time: SystemTime = (httpdate::parse_http_date(text).ok())
        .or_else(|| humantime::parse_rfc3339(text).ok())
        .or_else(|| chrono::DateTime::parse_from_rfc2822(text).ok().map(Into::into))?;
    time.duration_since(UNIX_EPOCH).ok().map(|since| since.as_secs())
}

/// Parses a time of ISO 8601, such as `2030-01-31T12:00:00Z`. Its zone may also be `+0000`, or missing, which means UTC.
pub(super) fn parse_iso_time(text: &str) -> Option<DateTime<Utc>> {
    (DateTime::parse_from_rfc3339(text)
        .or_else(|_| DateTime::parse_from_str(text, "%Y-%m-%dT%H:%M:%S%.f%#z")))
    .map(|time| time.to_utc())
    .or_else(|_| NaiveDateTime::parse_from_str(text, "%Y-%m-%dT%H:%M:%S%.f").map(|time| time.and_utc()))
    .ok()
}

/// Conditions of a read, or on the source of a copy.
pub(super) struct ReadConditions {
    matches: Option<String>,
    differs: Option<String>,
    modified_since: Option<u64>,
    unmodified_since: Option<u64>,
}

impl ReadConditions {
    pub(super) fn of_read(headers: &HeaderMap) -> Self {
        Self::named(headers, [IF_MATCH, IF_NONE_MATCH, IF_MODIFIED_SINCE, IF_UNMODIFIED_SINCE])
    }

    /// Refuses a date that is not valid: the copy would replace its target without the condition.
    pub(super) fn of_copy(headers: &HeaderMap) -> Result<Self, S3Error> {
        let [_, _, dates @ ..] = OF_COPY;
        for text in dates.into_iter().filter_map(|name| list_in(headers, name)) {
            WriteConditions::time(&text)?;
        }
        Ok(Self::named(headers, OF_COPY))
    }

    /// Ignores a date that is not valid, as RFC 9110 demands.
    fn named(headers: &HeaderMap, [matches, differs, modified, unmodified]: [impl AsHeaderName; 4]) -> Self {
        let time = |name| header(headers, name).and_then(parse_time);
        Self {
            matches: list_in(headers, matches),
            differs: list_in(headers, differs),
            modified_since: time(modified),
            unmodified_since: time(unmodified),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        matches!(self, Self { matches: None, differs: None, modified_since: None, unmodified_since: None })
    }

    /// Returns false if the client has this version already. A condition on the ETag overrides one on the time.
    pub(super) fn is_wanted(&self, object: &ObjectInfo) -> Result<bool, S3Error> {
        match (&self.matches, self.unmodified_since) {
            (Some(list), _) if !has_etag(list, &object.etag, false) => return Err(failed("If-Match")),
            (None, Some(time)) if object.modified > time => return Err(failed("If-Unmodified-Since")),
            _ => {}
        }
        Ok(match (&self.differs, self.modified_since) {
            (Some(list), _) => !has_etag(list, &object.etag, true),
            (None, time) => time.is_none_or(|time| object.modified > time),
        })
    }
}

/// Conditions of a write or a delete.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct WriteConditions {
    pub matches: Option<String>,
    pub differs: Option<String>,
    pub bytes: Option<u64>,
    pub modified: Option<u64>,
    /// True for a delete: a missing object fulfils all its conditions.
    pub accepts_missing: bool,
    /// For a copy of an object to itself: the version that it has read. Otherwise it would undo a later write.
    pub source: Option<Revision>,
}

impl WriteConditions {
    pub(super) fn of(request: &S3Request) -> Result<Self, S3Error> {
        Ok(Self {
            matches: list_in(&request.headers, "if-match"),
            differs: list_in(&request.headers, "if-none-match"),
            bytes: request.number("x-amz-if-match-size")?,
            modified: request.header("x-amz-if-match-last-modified-time").map(Self::time).transpose()?,
            ..Self::default()
        })
    }

    pub(super) fn time(text: &str) -> Result<u64, S3Error> {
        parse_time(text.trim())
            .ok_or_else(|| S3Code::InvalidArgument.because("the time in a condition is no valid date"))
    }

    pub(super) fn is_empty(&self) -> bool {
        matches!(self, Self { matches: None, differs: None, bytes: None, modified: None, source: None, .. })
    }

    /// Refuses a write for which the conditions do not hold now.
    pub(super) fn check(&self, object: Option<&ObjectInfo>) -> Result<(), S3Error> {
        let Some(object) = object else {
            return if self.matches.is_none() || self.accepts_missing { Ok(()) } else { Err(no_such_key()) };
        };
        let broken = [
            ("If-Match", self.matches.as_ref().is_some_and(|list| !has_etag(list, &object.etag, false))),
            ("If-None-Match", self.differs.as_ref().is_some_and(|list| has_etag(list, &object.etag, true))),
            ("x-amz-if-match-size", self.bytes.is_some_and(|bytes| bytes != object.bytes)),
            ("x-amz-if-match-last-modified-time", self.modified.is_some_and(|time| time != object.modified)),
        ];
        broken
            .iter()
            .find(|(_, is_broken)| *is_broken)
            .map_or(Ok(()), |(name, _)| Err(failed(name).of_revision(object.revision)))
    }

    /// Returns the version of the key, if the conditions hold for it.
    pub(super) async fn look_up(&self, client: &Client, key: &Bytes) -> Result<Expect, S3Error> {
        let object = client.stored_info(key.clone()).await?.map(|stored| ObjectInfo::new(&stored));
        self.check(object.as_ref())?;
        if self.source.is_some() && self.source != object.as_ref().map(|object| object.revision) {
            let why = "the object has changed while it was copied to itself: try again";
            return Err(S3Code::ConditionalRequestConflict.because(why));
        }
        Ok(object.map_or(Expect::Absent, |object| Expect::Revision(object.revision)))
    }

    /// Commits a batch that changes `key`, if the conditions hold at that moment.
    pub(super) async fn commit(
        &self,
        client: &Client,
        key: &Bytes,
        batch: Batch,
    ) -> Result<Revision, S3Error> {
        if self.is_empty() {
            return Ok(client.commit(batch).await?);
        }
        let needs_absence = *self == Self { differs: Some("*".into()), ..Self::default() };
        for _ in 0..ATTEMPTS_MAX {
            let expect = if needs_absence { Expect::Absent } else { self.look_up(client, key).await? };
            match client.commit(batch.clone().check(key.clone(), expect)).await {
                Err(Error::Refused { current: Some(current), .. }) if needs_absence => {
                    return Err(failed("If-None-Match").of_revision(current));
                }
                // The new version may have the same content, and so the same ETag.
                Err(Error::Refused { .. }) => {}
                written => return Ok(written?),
            }
        }
        Err(S3Code::ConditionalRequestConflict
            .because("other clients write this key all the time: try again"))
    }
}
