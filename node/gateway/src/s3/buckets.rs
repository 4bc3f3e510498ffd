//! Buckets. A bucket exists while it has settings, or any key begins with its name and `/`. Its *marker* is the key that has nothing more.

use std::time::Duration;

use axum::http::header::LOCATION;
use axum::http::{HeaderName, StatusCode};
use axum::response::Response;
use bytes::Bytes;
use futures::stream::FuturesUnordered;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use kv_api::buckets::{
    BUCKET_NAME_RULE, BUCKET_TAGS_MAX, BucketChange, ObjectOwnership, Tags, is_bucket_name,
};
use kv_api::cause::texts;
use kv_api::names::shell_word;
use kv_api::once::{AtomicWrite, Condition, KeyChange};
use kv_client::manage::mark_bucket;
use kv_client::{
    Batch, Browse, BrowseVersions, Cause, Error, Expect, Multipart, Revision, Scan, UserRole, VersionCalls,
    prefix_end,
};
use tokio::time::Instant;

use super::api::KNOWN_TIME;
use super::call::{S3Call, empty_response};
use super::conditions::no_such_key;
use super::error::{S3Code, S3Error};
use super::notifications::rules;
use super::request::url_encoded;
use super::xml_reader::read_records;
use super::{access_controls, foreign, locks, past, public, settings, tags, versioning};
use crate::body::RequestBody;
use crate::body::coding::BodyRole;
use crate::reply::set;

const LOG: &str = "kvnode::gateway::s3::buckets";

/// Maximum number of uploads of a deleted bucket that are ended at a time.
const ENDS_AT_ONCE: usize = 32;
/// Time without an answer about a marker after which all groups are asked for a key of its bucket.
const MARKER_PATIENCE: Duration = Duration::from_millis(200);

fn no_such_bucket(bucket: &str) -> S3Error {
    let advice =
        past::advice(bucket).or_else(|| foreign::advice(bucket)).unwrap_or_else(|| "create it first".into());
    S3Code::NoSuchBucket
        .because(format!("there is no bucket {bucket}: {advice}"))
        .with_field("BucketName", bucket)
}

/// Refuses a call whose bucket does not exist, so that a misspelt name stores nothing.
pub(super) async fn require_bucket(call: &S3Call, bucket: &str) -> Result<(), S3Error> {
    let is_known = call.api.buckets.has(bucket) || call.api.host().recent_buckets().get(bucket).is_some();
    let is_known = is_known && call.may(UserRole::Read, format!("{bucket}/").as_bytes());
    if is_known || Box::pin(find_bucket(call, bucket)).await? { Ok(()) } else { Err(no_such_bucket(bucket)) }
}

/// [`require_bucket`] without the memory of this node, which may name a bucket that another node has deleted.
pub(super) async fn require_bucket_now(call: &S3Call) -> Result<(), S3Error> {
    let bucket = &call.request.bucket;
    if find_bucket(call, bucket).await? { Ok(()) } else { Err(no_such_bucket(bucket)) }
}

/// Returns the error for the key of an object that does not exist.
pub(super) async fn missing_object(call: &S3Call, key: &[u8]) -> S3Error {
    let key = String::from_utf8_lossy(key);
    let (bucket, object) = key.split_once('/').unwrap_or_default();
    require_bucket(call, bucket).await.err().unwrap_or_else(|| no_such_key().with_field("Key", object))
}

/// Returns true if the bucket has settings now. Only then does this cost a read barrier.
async fn has_settings(call: &S3Call, bucket: &str) -> Result<bool, S3Error> {
    let seems_to = call.api.host().current_buckets().await.is_ok_and(|buckets| buckets.get(bucket).is_some());
    Ok(seems_to && call.api.newest_settings().await?.get(bucket).is_some())
}

/// Returns true if the bucket exists now, or has lost keys. For a user whose prefix is within a bucket, it always exists.
pub(super) async fn find_bucket(call: &S3Call, bucket: &str) -> Result<bool, S3Error> {
    let marker = Bytes::from(format!("{bucket}/"));
    let mut own_prefixes = call.user.iter().flat_map(|user| user.starts(UserRole::Read));
    if !call.may(UserRole::Read, &marker) && own_prefixes.any(|prefix| prefix.starts_with(&marker)) {
        return Ok(true);
    }
    if call.may(UserRole::Read, &marker) && has_settings(call, bucket).await? {
        return Ok(true);
    }
    let asked_at = Instant::now();
    // Many deleted keys may follow the marker, and a list would look for the next key.
    let first_key = async {
        let browse = Browse::prefix(marker.clone()).limit(1);
        Ok::<_, Error>(
            call.client.exists(marker.clone()).await?
                || call.client.browse_stored(browse).try_next().await?.is_some(),
        )
    };
    let exists = tokio::select! {
        biased;
        exists = first_key => match exists {
            // Its other keys must stay in use, and puts must work.
            Err(error) if error.cause() == Some(Cause::KeysLost) => return Ok(true),
            exists => exists?,
        },
        true = find_in_any_group(call, &marker) => true,
    };
    match exists {
        true => call.api.buckets.add(bucket, asked_at),
        false => call.api.buckets.remove(bucket),
    }
    Ok(exists)
}

/// Returns true if a bucket is in several groups, and one of them shows a key. That of the marker may be down.
pub(super) async fn find_in_any_group(call: &S3Call, marker: &[u8]) -> bool {
    let shares = call.api.host().shares_of(marker);
    if shares.len() < 2 {
        return false;
    }
    tokio::time::sleep(MARKER_PATIENCE).await;
    let has_key = |span| async move { call.client.count(Scan::all().within(span).limit(1)).await == Ok(1) };
    let searches: FuturesUnordered<_> =
        shares.into_iter().map(|spans| stream::iter(spans).any(has_key)).collect();
    searches.any(std::future::ready).await
}

pub(super) async fn head_bucket(call: &S3Call) -> Result<Response, S3Error> {
    require_bucket_now(call).await?;
    let mut response = Response::default();
    set(&mut response, HeaderName::from_static("x-amz-bucket-region"), "us-east-1");
    Ok(response)
}

/// Succeeds if the bucket exists already, as in the region `us-east-1` of AWS.
pub(super) async fn create_bucket(call: &mut S3Call, body: &mut RequestBody) -> Result<Response, S3Error> {
    let tags = tags_of_creation(&call.read_document(body, BodyRole::Document).await?)?;
    let is_public = public::asks_for_public(&call.request)?;
    let ownership = access_controls::asked_ownership(&call.request, is_public)?;
    let has_locks = locks::asks_for_locks(&call.request)?;
    let (bucket, marker) = (&call.request.bucket, call.request.key());
    // Tools create the bucket before they write, also one that native keys or the prefix of their user have made.
    let exists = find_bucket(call, bucket).await?;
    if !exists && !is_bucket_name(bucket) {
        return Err(S3Code::InvalidBucketName.because(BUCKET_NAME_RULE));
    }
    if is_public && exists {
        public::admit_acl(&*call.api.newest_settings().await?, &call.request)?;
    }
    if exists && !tags.is_empty() {
        require_tags(call, &tags).await?;
    }
    let mut changes = Vec::from_iter((!exists && !tags.is_empty()).then_some(BucketChange::Tags(tags)));
    if is_public && !exists {
        changes.push(BucketChange::PublicAcl(true));
        // A tool that gives its bucket an ACL also gives one to its objects.
        changes.extend(
            ownership.is_none().then_some(BucketChange::Ownership(Some(ObjectOwnership::ObjectWriter))),
        );
    }
    match ownership {
        Some(ownership) if exists => access_controls::require_ownership(call, ownership).await?,
        Some(asked) if asked.allows_acls() => changes.push(BucketChange::Ownership(ownership)),
        _ => {}
    }
    if has_locks && exists {
        // Object lock cannot be turned off, so a tool that only makes sure of its bucket must not turn it on.
        locks::require_locks(call).await?;
    } else if has_locks {
        changes.extend([BucketChange::Versioning(true), BucketChange::ObjectLock(None)]);
    }
    if !changes.is_empty() {
        // Before the marker, so that the bucket never exists without them, and a refusal leaves none.
        settings::change(call, changes).await?;
    }
    if !exists && ownership.is_some_and(|asked| !asked.allows_acls()) {
        access_controls::spell_out_default(call, BucketChange::Ownership(ownership)).await?;
    }
    // An existing bucket can do without its marker, whose group may be down.
    if !exists || call.may(UserRole::Write, &marker) && call.client.exists(marker).await == Ok(false) {
        let asked_at = Instant::now();
        mark_bucket(&call.client, bucket).await?;
        call.api.buckets.add(bucket, asked_at);
    }
    // Tools with the ACL `public-read` for their objects create the bucket before each upload. That must not open all of it.
    if is_public && exists && !call.api.newest_settings().await?.is_open(bucket) {
        return Err(S3Code::BucketAlreadyExists.because(format!(
            "the bucket exists, and stays private: see `kvadmin bucket set {word} --public PREFIX`, or --allow-acls", word = shell_word(bucket))));
    }
    let mut response = Response::default();
    set(&mut response, LOCATION, format!("/{}", url_encoded(bucket)));
    Ok(response)
}

/// Returns the tags in the body of `CreateBucket`, which may be empty. Any region is accepted.
fn tags_of_creation(document: &[u8]) -> Result<Tags, S3Error> {
    let mut all = Tags::new();
    if !document.is_empty() {
        read_records(document, "CreateBucketConfiguration", |record| match &*record.name {
            "LocationConstraint" => Ok(()),
            _ => tags::add_set(record.into_group("Tags")?, &mut all, BUCKET_TAGS_MAX),
        })?;
    }
    Ok(all)
}

/// Refuses the creation of an existing bucket with other tags: it would either drop them, or replace those of the owner.
async fn require_tags(call: &S3Call, tags: &Tags) -> Result<(), S3Error> {
    let buckets = call.api.newest_settings().await?;
    let settings =
        buckets.get(&call.request.bucket).filter(|_| call.may(UserRole::Read, &call.request.key()));
    if settings.is_some_and(|settings| settings.tags == *tags) {
        return Ok(());
    }
    Err(S3Code::BucketAlreadyOwnedByYou
        .because("the bucket exists, and does not have these tags: set them with PutBucketTagging")
        .with_field("BucketName", &call.request.bucket))
}

/// A deletion removes the marker, and then the settings. The service would refuse only the second step to this user.
async fn refuse_objects_only(call: &S3Call) -> Result<(), S3Error> {
    let Some(user) = &call.user else { return Ok(()) };
    if call.api.find_user(&user.name).await?.is_some_and(|found| found.is_objects_only) {
        let refusal = texts::objects_only(&user.name, "delete a bucket");
        return Err(S3Code::AccessDenied.because(refusal.denied_reason().unwrap_or_default()));
    }
    Ok(())
}

/// Also removes the settings and notifications of the bucket, and ends its unfinished uploads.
pub(super) async fn delete_bucket(call: &S3Call) -> Result<Response, S3Error> {
    let (bucket, marker) = (&call.request.bucket, call.request.key());
    call.check_may_write(&marker)?;
    refuse_objects_only(call).await?;
    let not_empty = || {
        S3Code::BucketNotEmpty.because(format!(
            "the bucket has keys, which `kvadmin ls {word}/` lists: delete them first",
            word = shell_word(bucket)
        ))
    };
    let first =
        call.client.browse_stored(Browse::prefix(marker.clone()).limit(2)).try_collect::<Vec<_>>().await?;
    let settings = call.api.newest_settings().await?.get(bucket).cloned();
    let has_rules = first.len() < 2 && !rules::stored(call).await?.is_empty();
    let newest = match &first[..] {
        [] if settings.is_some() || has_rules => None,
        [] => return Err(no_such_bucket(bucket)),
        // A native client may have stored a value there.
        [only] if only.key == marker && only.value_bytes == 0 => Some(only.revision),
        _ => return Err(not_empty()),
    };
    let has_versioning = settings.as_ref().is_some_and(|it| it.versioning.is_some())
        || versioning::is_set_below(call, &marker).await?;
    let versions = BrowseVersions::prefix(marker.clone()).after(marker.clone(), None).page_entries(1);
    if has_versioning && VersionCalls::new(&call.client).list(versions).try_next().await?.is_some() {
        return Err(S3Code::BucketNotEmpty
            .because("the bucket has old versions or delete markers: delete each by its id first"));
    }
    if let Some(user) = &call.user
        && settings.as_ref().is_some_and(|it| it.pins_versioning() || it.pins_block())
    {
        let refusal = texts::pinned(&user.name, bucket, "delete the bucket");
        return Err(S3Code::AccessDenied.because(refusal.denied_reason().unwrap_or_default()));
    }
    // Otherwise a user could drop the quota by creating the bucket again.
    if call.user.is_some() && settings.as_ref().is_some_and(|it| it.quota_bytes.is_some() || it.is_paused) {
        return Err(S3Code::AccessDenied.because(format!(
            "the bucket has a quota or a pause, which an administrator must remove first: see `kvadmin bucket show {word}`", word = shell_word(bucket))));
    }
    if call.user.is_some() && settings.as_ref().is_some_and(|it| it.retention_max.is_some()) {
        return Err(S3Code::AccessDenied.because(format!(
            "the bucket has a limit of retentions, which an administrator must remove first: `kvadmin bucket set {word} \
             --no-retention-max`", word = shell_word(bucket))));
    }
    // Before the delete, so that no upload of a new bucket with this name is among them.
    let uploads_max = call.api.host().upload_space().multiparts_max as usize;
    let uploads = Multipart::list(&call.client, Scan::prefix(call.request.key())).take(uploads_max);
    let uploads: Vec<_> = uploads.map_ok(|found| found.upload.name).try_collect().await?;
    let deleted = match newest {
        Some(revision) => delete_marker(call, marker, revision).await,
        None => Ok(()),
    };
    call.api.buckets.remove(bucket);
    match deleted {
        Ok(()) => {
            // After the marker, so that a bucket which has just got an object keeps them. If this fails, the bucket still exists.
            if settings.is_some() || has_versioning {
                settings::change(call, BucketChange::Delete).await?;
            }
            if has_rules {
                rules::store(call, Vec::new()).await?;
            }
            if let Err(error) = stream::iter(uploads)
                .map(Ok)
                .try_for_each_concurrent(ENDS_AT_ONCE, |name| call.client.end_upload(name))
                .await
            {
                tracing::warn!(target: LOG, %error, "uploads of a deleted bucket remain until they expire");
            }
            outwait_other_nodes(call).await?;
            Ok(empty_response(StatusCode::NO_CONTENT))
        }
        Err(Error::Refused { .. }) if find_bucket(call, bucket).await? => Err(not_empty()),
        Err(Error::Refused { .. }) => Err(no_such_bucket(bucket)),
        Err(error) => Err(error.into()),
    }
}

/// Waits until no node remembers the deleted bucket, so that no write after the answer revives it. Fails if one has done so
/// meanwhile.
async fn outwait_other_nodes(call: &S3Call) -> Result<(), S3Error> {
    let host = call.api.host();
    if host.members().len() > 1 || host.has_other_groups() {
        tokio::time::sleep(KNOWN_TIME).await;
    }
    let marker = call.request.key();
    let first_object = Browse::prefix(marker.clone()).after(marker).limit(1);
    if call.client.browse_stored(first_object).try_next().await?.is_some() {
        return Err(S3Code::BucketNotEmpty.because(
            "a client has stored an object during the deletion, so the bucket remains, but without its settings: delete \
             the object and the bucket, or set them again",
        ));
    }
    Ok(())
}

/// Deletes the marker of a bucket, if it has this revision, and is the only key.
async fn delete_marker(call: &S3Call, marker: Bytes, newest: Revision) -> Result<(), Error> {
    let is_only_key = Condition::Range { from: marker.clone(), to: prefix_end(&marker), newest, keys: 1 };
    let write = AtomicWrite {
        conditions: vec![is_only_key],
        changes: vec![KeyChange::Delete { key: marker.clone() }],
    };
    match call.client.commit(Batch::from_write(write)).await {
        // No write can check the keys of several units. An object that is stored meanwhile keeps the bucket in existence.
        Err(Error::Invalid(why)) if why.cause() == Some(Cause::SpansUnits) => {
            let batch = Batch::new().check(marker.clone(), Expect::Revision(newest)).delete(marker);
            call.client.commit(batch).await.map(drop)
        }
        deleted => deleted.map(drop),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_follow_the_rules_of_aws() {
        assert!(["abc", "0a-b.c9", "1.2.3", &"a".repeat(63)].iter().all(|name| is_bucket_name(name)));
        for name in ["ab", "Abc", "a_b", "-ab", "ab-", "a..b", "a.-b", "a-.b", "10.0.0.1", &"a".repeat(64)] {
            assert!(!is_bucket_name(name), "{name}");
        }
    }
}
