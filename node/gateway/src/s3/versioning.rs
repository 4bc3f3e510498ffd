//! Versioning and object lock as settings of a bucket, and their XML.

use bytes::Bytes;
use kv_api::buckets::{BucketChange, DefaultRetention, RetentionPeriod, Versioning, split_key};

use super::api::{ask_for_versioning, settings_unknown};
use super::call::S3Call;
use super::error::{S3Code, S3Error};
use super::locks::parse_mode;
use super::xml_reader::{XmlRecord, malformed, read_records, unknown_element};
use super::xml_writer::XmlWriter;

const VERSIONING: &str = "VersioningConfiguration";
const OBJECT_LOCK: &str = "ObjectLockConfiguration";
const ENABLED: &str = "Enabled";
const SUSPENDED: &str = "Suspended";

/// Returns the versioning of a bucket as far as this node has applied it. `None` proves nothing.
pub(super) async fn applied(call: &S3Call, bucket: &str) -> Option<Versioning> {
    call.api.host().versioning(bucket).await
}

/// Returns the versioning of a key as of a moment ago, at no cost unless this node lags. It may decide only what an answer shows.
pub(super) async fn recent(call: &S3Call, key: &Bytes) -> Result<Option<Versioning>, S3Error> {
    if !call.api.host().is_current()
        && let Some(answer) = Box::pin(ask_for_versioning(&call.client, key)).await
    {
        return answer.map_err(settings_unknown);
    }
    let Some((bucket, _)) = split_key(key) else { return Ok(None) };
    Ok(applied(call, bucket).await)
}

/// [`recent`] after a write of the key. Its error must not say that nothing has happened.
pub(super) async fn after_write(call: &S3Call, key: &Bytes) -> Result<Option<Versioning>, S3Error> {
    recent(call, key).await.map_err(|error| {
        S3Code::InternalError
            .because(format!("the write is done, but the id of its version is not known: {error}"))
    })
}

/// Returns the versioning of a bucket as the group of this node has it now. It may decide only what an answer shows.
pub(super) async fn newest(call: &S3Call, bucket: &str) -> Result<Option<Versioning>, S3Error> {
    Ok(call.api.newest_settings().await?.get(bucket).and_then(|settings| settings.versioning))
}

/// Returns the versioning that the group of a key applies to it.
pub(super) async fn of_key(call: &S3Call, key: &Bytes) -> Result<Option<Versioning>, S3Error> {
    call.api.versioning_of(&call.client, key).await.map_err(settings_unknown)
}

/// Returns true if a key has versioning. That lasts as long as the bucket, so only the answer false costs a read barrier.
pub(super) async fn is_set(call: &S3Call, key: &Bytes) -> Result<bool, S3Error> {
    let Some((bucket, _)) = split_key(key) else { return Ok(false) };
    Ok(applied(call, bucket).await.is_some() || of_key(call, key).await?.is_some())
}

/// Returns true if any key with this prefix has versioning. The prefix begins with a bucket.
pub(super) async fn is_set_below(call: &S3Call, prefix: &Bytes) -> Result<bool, S3Error> {
    if is_set(call, prefix).await? {
        return Ok(true);
    }
    for spans in call.api.host().shares_of(prefix) {
        if let Some(first) = spans.first().filter(|first| first.from != prefix)
            && is_set(call, &first.from).await?
        {
            return Ok(true);
        }
    }
    Ok(false)
}

pub(super) fn document(versioning: Option<Versioning>) -> XmlWriter {
    let mut xml = XmlWriter::new(VERSIONING);
    xml.optional("Status", versioning.map(|it| if it.is_suspended { SUSPENDED } else { ENABLED }));
    // Always true here. Without it, Terraform would set it again in each run.
    xml.optional("MfaDelete", versioning.map(|_| "Disabled"));
    xml
}

/// Returns `None` for a document that asks for nothing. `is_set`: the bucket has versioning.
pub(super) fn parse(document: &[u8], is_set: bool) -> Result<Option<BucketChange>, S3Error> {
    let mut change = None;
    read_records(document, VERSIONING, |record| {
        match (&*record.name, record.text.trim()) {
            ("Status", status @ (ENABLED | SUSPENDED)) => {
                change = Some(BucketChange::Versioning(status == ENABLED))
            }
            ("Status", "Disabled") if !is_set => {}
            ("Status", _) => return Err(malformed("the Status must be Enabled or Suspended")),
            ("MfaDelete" | "MFADelete", "Disabled") => {}
            ("MfaDelete" | "MFADelete", _) => {
                return Err(S3Error::unsupported("MFA delete", "use object lock"));
            }
            (other, _) => return Err(unknown_element(other)),
        }
        Ok(())
    })?;
    Ok(change)
}

/// Adapts the error of a change of versioning, which only object lock can forbid. Terraform suspends versioning before it
/// deletes a bucket, and goes on only after these words of AWS.
pub(super) fn of_switch(error: S3Error) -> S3Error {
    if !error.is(S3Code::InvalidBucketState) {
        return error;
    }
    S3Code::InvalidBucketState.because(
        "An Object Lock configuration is present on this bucket, so the versioning state cannot be changed.",
    )
}

/// Returns `None` for a bucket without object lock.
pub(super) fn lock_document(versioning: Versioning) -> Option<XmlWriter> {
    let mut xml = versioning.has_locks.then(|| XmlWriter::new(OBJECT_LOCK))?;
    xml.field("ObjectLockEnabled", ENABLED);
    if let Some(DefaultRetention { mode, period }) = versioning.default_retention {
        let (unit, count) = match period {
            RetentionPeriod::Days(days) => ("Days", days),
            RetentionPeriod::Years(years) => ("Years", years),
        };
        let fields = |xml: &mut XmlWriter| _ = xml.field("Mode", mode.name()).field(unit, count);
        xml.element("Rule", |xml| _ = xml.element("DefaultRetention", fields));
    }
    Some(xml)
}

pub(super) fn parse_lock(document: &[u8]) -> Result<BucketChange, S3Error> {
    let mut is_enabled = false;
    let mut retention = None;
    read_records(document, OBJECT_LOCK, |record| {
        if record.name == "ObjectLockEnabled" {
            is_enabled = record.text.trim() == ENABLED;
            return Ok(());
        }
        if retention.is_some() {
            return Err(malformed("it may have one Rule"));
        }
        let mut rule = record.into_group("Rule")?;
        retention = rule.take_group("DefaultRetention")?.map(parse_default_retention).transpose()?;
        rule.check_is_used()
    })?;
    if is_enabled {
        Ok(BucketChange::ObjectLock(retention))
    } else {
        Err(malformed("ObjectLockEnabled must be Enabled"))
    }
}

fn parse_default_retention(mut record: XmlRecord) -> Result<DefaultRetention, S3Error> {
    let mode = parse_mode(&record.take("Mode").unwrap_or_default()).map_err(malformed)?;
    let count = |text: String| text.trim().parse().unwrap_or(0);
    let period = match (record.take("Days"), record.take("Years")) {
        (Some(days), None) => RetentionPeriod::Days(count(days)),
        (None, Some(years)) => RetentionPeriod::Years(count(years)),
        _ => return Err(malformed("a DefaultRetention needs either Days or Years")),
    };
    period.check().map_err(|why| S3Code::InvalidRetentionPeriod.because(why))?;
    record.check_is_used().map(|()| DefaultRetention { mode, period })
}
