//! A bucket at a past moment: `shop--at-2027-01-05T0930Z` is `shop` at that time, for reads only.

use bytes::Bytes;
use kv_client::UserRole;

use super::call::S3Call;
use super::conditions::parse_time;
use super::error::{S3Code, S3Error};
use super::request::{BucketView, S3Operation};
use super::settings::BucketSetting;
use super::versioning;

/// Returns false for nearly all other names, at nearly no cost.
pub(super) fn may_be_moment(name: &str) -> bool {
    name.ends_with(['Z', 'z'])
}

/// Returns true if a name has the form of a bucket at a past moment.
pub(crate) fn names_moment(name: &str) -> bool {
    split(name).is_some()
}

/// Returns the bucket in a name, and its time in seconds since 1970. Some tools allow only lower case in such names.
fn split(name: &str) -> Option<(&str, u64)> {
    let (bucket, moment) = name.strip_suffix(['Z', 'z'])?.rsplit_once("--at-")?;
    let (date, clock) = moment.split_once(['T', 't']).filter(|(_, clock)| matches!(clock.len(), 4 | 6))?;
    let seconds = clock.get(4..6).unwrap_or("00");
    Some((bucket, parse_time(&format!("{date}T{}:{}:{seconds}Z", clock.get(..2)?, clock.get(2..4)?))?))
}

/// Returns advice for a bucket that does not exist, if its name seems to mean a past moment.
pub(super) fn advice(name: &str) -> Option<String> {
    let (bucket, _) = name.rsplit_once("--at-")?;
    Some(match split(name) {
        Some(_) => format!("a past moment needs a bucket {bucket} that has versioning"),
        None => format!("for a past moment, write a valid time in UTC, as in {bucket}--at-2027-01-05T0930Z"),
    })
}

/// Returns the bucket that a name stands for, and the view of it. A bucket that was created with this name goes first.
pub(super) async fn resolve(call: &S3Call, name: &str) -> Result<(String, BucketView), S3Error> {
    if let Some((bucket, time)) = split(name)
        && Box::pin(versioning::is_set_below(call, &readable_prefix(call, bucket))).await?
        && !is_created(call, name).await?
    {
        return Ok((bucket.into(), BucketView::Past { time, name: name.into() }));
    }
    Ok((name.into(), BucketView::Whole))
}

/// Returns the start of the keys that the user may read in a bucket.
fn readable_prefix(call: &S3Call, bucket: &str) -> Bytes {
    let marker = kv_api::buckets::prefix_of(bucket);
    let own =
        call.user.iter().flat_map(|user| user.starts(UserRole::Read)).find(|own| own.starts_with(&marker));
    own.map_or(marker, Bytes::copy_from_slice)
}

/// Keys alone do not count: one stray put over another API would hide the past moment.
async fn is_created(call: &S3Call, bucket: &str) -> Result<bool, S3Error> {
    let marker = kv_api::buckets::prefix_of(bucket);
    if call.may(UserRole::Read, &marker) {
        return Ok(call.client.exists(marker).await?);
    }
    Ok(call.user.iter().flat_map(|user| user.starts(UserRole::Read)).any(|own| own.starts_with(&marker)))
}

/// Gives the request the bucket and the view that it names. Refuses all that a past moment cannot answer.
pub(super) async fn enter(call: &mut S3Call) -> Result<(), S3Error> {
    if call.request.view == BucketView::Public {
        return Ok(());
    }
    (call.request.bucket, call.request.view) = resolve(call, &call.request.bucket).await?;
    let is_of_present = match call.request.operation {
        S3Operation::GetSetting(setting) => !matches!(
            setting,
            BucketSetting::Location | BucketSetting::Versioning | BucketSetting::ObjectLock
        ),
        S3Operation::ListParts
        | S3Operation::ListMultipartUploads
        | S3Operation::ListenBucketNotification
        | S3Operation::GetObjectRetention
        | S3Operation::GetObjectLegalHold => true,
        _ => !call.request.is_read(),
    };
    if is_of_present && call.request.view != BucketView::Whole {
        return Err(S3Code::AccessDenied.because(format!(
            "this is the bucket {} at a past moment, whose objects can only be listed and read",
            call.request.bucket
        )));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::split;

    /// Catches: a misspelt time that is taken for another one; a panic within a letter.
    #[test]
    fn name_has_a_bucket_and_a_time() {
        assert_eq!(split("shop--at-2027-01-05T0930Z"), Some(("shop", 1_799_141_400)));
        assert_eq!(split("a--at-b--at-2027-01-05t093007z"), Some(("a--at-b", 1_799_141_407)));
        for moment in [
            "2027-01-05T0930",
            "2027-01-05T09300Z",
            "2027-02-30T0930Z",
            "2027-01-05T0é0Z",
            "2027-01-05T0930éZ",
            "Z",
        ] {
            assert_eq!(split(&format!("shop--at-{moment}")), None, "{moment}");
        }
    }
}
