//! Retention and legal hold of objects, in headers and in XML. The engine enforces them.

use std::fmt::Display;
use std::time::{Duration, UNIX_EPOCH};

use axum::http::HeaderName;
use axum::response::Response;
use kv_api::buckets::Versioning;
use kv_api::versions::{
    LockMode, ObjectLock, ObjectRetention, RETAINED_UNTIL_MAX, VersionEdit, VersionFacts, VersionTerms,
};
use kv_client::Batch;

use super::audit::S3Audit;
use super::buckets::require_bucket;
use super::call::S3Call;
use super::conditions::parse_iso_time;
use super::error::{S3Code, S3Error};
use super::request::S3Request;
use super::versioning;
use super::versions::{describe_version, with_id};
use super::xml_reader::{malformed, read_records, repeated_element, unknown_element};
use super::xml_writer::XmlWriter;
use crate::body::RequestBody;
use crate::body::coding::BodyRole;
use crate::reply::set;

const MODE: &str = "x-amz-object-lock-mode";
const UNTIL: &str = "x-amz-object-lock-retain-until-date";
const LEGAL_HOLD: &str = "x-amz-object-lock-legal-hold";
/// Headers with the lock of a new object.
pub(super) const LOCK_HEADERS: &[&str] = &[MODE, UNTIL, LEGAL_HOLD];
/// Header with which a new bucket gets versioning and object lock.
pub(super) const BUCKET_LOCK: &str = "x-amz-bucket-object-lock-enabled";

pub(super) fn parse_mode(text: &str) -> Result<LockMode, &'static str> {
    LockMode::parse(text.trim()).ok_or("the mode of a retention must be GOVERNANCE or COMPLIANCE")
}

fn parse_hold(text: &str) -> Result<bool, &'static str> {
    [true, false]
        .into_iter()
        .find(|is_on| hold_text(*is_on) == text.trim())
        .ok_or("a legal hold must be ON or OFF")
}

fn hold_text(is_on: bool) -> &'static str {
    if is_on { "ON" } else { "OFF" }
}

/// Rounds a fraction of a second up, so that no retention ends early.
fn parse_retention(mode: Option<&str>, until: Option<&str>) -> Result<Option<ObjectRetention>, &'static str> {
    if mode.or(until).is_none() {
        return Ok(None);
    }
    let (mode, until) = mode.zip(until).ok_or("a retention needs both a mode and a date")?;
    let date = parse_iso_time(until.trim())
        .ok_or("the date of a retention must have the form 2030-01-31T12:00:00Z")?;
    let until = u64::try_from(date.timestamp()).unwrap_or(0) + u64::from(date.timestamp_subsec_nanos() > 0);
    Ok(Some(ObjectRetention { mode: parse_mode(mode)?, until: until.min(RETAINED_UNTIL_MAX) }))
}

fn end_of(retention: ObjectRetention) -> impl Display {
    humantime::format_rfc3339_millis(
        UNIX_EPOCH + Duration::from_secs(retention.until.min(RETAINED_UNTIL_MAX)),
    )
}

fn check_is_ahead(call: &S3Call, retention: Option<ObjectRetention>) -> Result<(), S3Error> {
    if retention.is_some_and(|retention| retention.until <= call.api.now()) {
        return Err(S3Code::InvalidArgument.because("the date of a retention must be in the future"));
    }
    Ok(())
}

/// Returns the lock in the headers of a write.
pub(super) fn lock_in(request: &S3Request) -> Result<Option<ObjectLock>, S3Error> {
    // One pass costs less than three look-ups.
    if !request.headers.keys().any(|name| LOCK_HEADERS.contains(&name.as_str())) {
        return Ok(None);
    }
    let invalid = |why| S3Code::InvalidArgument.because(why);
    if LOCK_HEADERS.iter().any(|name| request.headers.get_all(*name).iter().count() > 1) {
        return Err(invalid("a header of the lock is given twice"));
    }
    let hold = request.header(LEGAL_HOLD).map(|text| parse_hold(&text.to_ascii_uppercase()));
    let lock = ObjectLock {
        retention: parse_retention(request.header(MODE), request.header(UNTIL)).map_err(invalid)?,
        has_legal_hold: hold.transpose().map_err(invalid)?.unwrap_or(false),
    };
    Ok((lock != ObjectLock::default()).then_some(lock))
}

/// Returns the lock of the request's new object. Refuses one that it cannot get, before its content is received.
pub(super) async fn admit_lock(call: &S3Call) -> Result<Option<ObjectLock>, S3Error> {
    let Some(lock) = lock_in(&call.request)? else { return Ok(None) };
    check_is_ahead(call, lock.retention)?;
    Box::pin(require_locks(call)).await.map(|()| Some(lock))
}

/// Gives a lock to the last put of a batch.
pub(super) fn locked(batch: Batch, lock: Option<ObjectLock>) -> Batch {
    if let Some(lock) = lock { batch.stamped(VersionTerms::Locked(lock)) } else { batch }
}

/// Returns true if the request asks to bypass governance. The service checks the right.
pub(super) fn asks_for_bypass(request: &S3Request) -> bool {
    request.header("x-amz-bypass-governance-retention").is_some_and(|text| text.eq_ignore_ascii_case("true"))
}

/// Returns true if the request creates a bucket with object lock.
pub(super) fn asks_for_locks(request: &S3Request) -> Result<bool, S3Error> {
    let is_on = request.header(BUCKET_LOCK).map_or(Ok(false), |text| text.to_ascii_lowercase().parse());
    is_on.map_err(|_| S3Code::InvalidArgument.because(format!("{BUCKET_LOCK} must be true or false")))
}

pub(super) fn set_lock_headers(response: &mut Response, lock: ObjectLock) {
    if let Some(retention) = lock.retention {
        set(response, HeaderName::from_static(MODE), retention.mode.name());
        set(response, HeaderName::from_static(UNTIL), end_of(retention));
    }
    if lock.has_legal_hold {
        set(response, HeaderName::from_static(LEGAL_HOLD), hold_text(true));
    }
}

fn without_locks() -> S3Error {
    S3Code::InvalidRequest.because("the bucket has no object lock: enable it with PutObjectLockConfiguration")
}

pub(super) async fn require_locks(call: &S3Call) -> Result<(), S3Error> {
    let bucket = &call.request.bucket;
    let has_locks = |versioning: Option<Versioning>| versioning.is_some_and(|it| it.has_locks);
    if has_locks(versioning::applied(call, bucket).await)
        || has_locks(versioning::of_key(call, &call.request.key()).await?)
    {
        return Ok(());
    }
    require_bucket(call, bucket).await?;
    Err(without_locks())
}

async fn lockable_version(call: &S3Call) -> Result<VersionFacts, S3Error> {
    require_locks(call).await?;
    describe_version(call).await?.facts.ok_or_else(without_locks)
}

async fn edit_lock(call: &S3Call, edit: VersionEdit, audit: &S3Audit) -> Result<Response, S3Error> {
    let version = lockable_version(call).await?;
    audit.edit(call, call.request.key(), version.id, edit).await?;
    Ok(with_id(Response::default(), Some(version.shown_id())))
}

pub(super) async fn get_object_retention(call: &S3Call) -> Result<Response, S3Error> {
    let Some(retention) = lockable_version(call).await?.lock.retention else {
        return Err(S3Code::NoSuchObjectLockConfiguration.because("the version has no retention"));
    };
    let mut xml = XmlWriter::new("Retention");
    xml.field("Mode", retention.mode.name()).field("RetainUntilDate", end_of(retention));
    Ok(xml.into_response())
}

/// A document without mode and date removes the retention.
pub(super) async fn put_object_retention(
    call: &mut S3Call,
    body: &mut RequestBody,
    audit: &S3Audit,
) -> Result<Response, S3Error> {
    let [mode, until] = read_fields(call, body, "Retention", ["Mode", "RetainUntilDate"]).await?;
    let retention = parse_retention(mode.as_deref(), until.as_deref()).map_err(malformed)?;
    check_is_ahead(call, retention)?;
    let edit = VersionEdit::Retain { retention, bypasses_governance: asks_for_bypass(&call.request) };
    edit_lock(call, edit, audit).await
}

pub(super) async fn get_object_legal_hold(call: &S3Call) -> Result<Response, S3Error> {
    let lock = lockable_version(call).await?.lock;
    let mut xml = XmlWriter::new("LegalHold");
    xml.field("Status", hold_text(lock.has_legal_hold));
    Ok(xml.into_response())
}

pub(super) async fn put_object_legal_hold(
    call: &mut S3Call,
    body: &mut RequestBody,
    audit: &S3Audit,
) -> Result<Response, S3Error> {
    let [status] = read_fields(call, body, "LegalHold", ["Status"]).await?;
    edit_lock(call, VersionEdit::Hold(parse_hold(&status.unwrap_or_default()).map_err(malformed)?), audit)
        .await
}

/// Returns the texts of these elements in the body of a write, and refuses all others.
async fn read_fields<const N: usize>(
    call: &mut S3Call,
    body: &mut RequestBody,
    root: &str,
    names: [&str; N],
) -> Result<[Option<String>; N], S3Error> {
    call.check_may_write(&call.request.key())?;
    let mut texts = [const { None }; N];
    read_records(&call.read_document(body, BodyRole::Document).await?, root, |record| {
        record.check_is_used()?;
        match names.iter().zip(&mut texts).find(|(name, _)| **name == record.name) {
            None => return Err(unknown_element(&record.name)),
            Some((_, Some(_))) => return Err(repeated_element(&record.name)),
            Some((_, text)) => *text = Some(record.text).filter(|text| !text.is_empty()),
        }
        Ok(())
    })?;
    Ok(texts)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Catches: a date that AWS takes, and that is refused; a zone that is ignored.
    #[test]
    fn date_of_a_retention_may_have_any_zone_or_none() {
        let until = |text| parse_retention(Some("GOVERNANCE"), Some(text)).map(|it| it.unwrap().until);
        for text in [
            "1970-01-02T00:00:00Z",
            "1970-01-02T00:00:00",
            "1970-01-01T23:59:59.25",
            "1970-01-02T00:00:00+0000",
            "1970-01-02T01:30:00.000+0130",
            "1970-01-01T22:00:00-02",
        ] {
            assert_eq!(until(text), Ok(86_400), "{text}");
        }
        assert!(
            ["1970-01-02", "1970-01-02T00:00:00CET", "86400"].into_iter().all(|text| until(text).is_err())
        );
    }
}
