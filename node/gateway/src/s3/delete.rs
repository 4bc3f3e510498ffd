//! The delete of one object or version: `DeleteObject`, and each entry of `DeleteObjects` that needs a write of its own.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use axum::http::StatusCode;
use axum::http::header::USER_AGENT;
use axum::response::Response;
use bytes::Bytes;
use futures::TryStreamExt as _;
use kv_api::versions::{NULL_ID, VersionChoice, VersionEdit, format_id};
use kv_client::{Batch, Browse, Revision, UserRole, VersionCalls};
use tokio::time::timeout;

use super::audit::S3Audit;
use super::buckets::require_bucket;
use super::call::{S3Call, empty_response};
use super::conditions::WriteConditions;
use super::error::{DELETE_MARKER, REVISION, S3Error};
use super::locks::asks_for_bypass;
use super::metadata::ObjectInfo;
use super::versioning;
use super::versions::{check_is_null, with_id};
use crate::reply::set;

/// Header with which MinIO also removes all versions of an object, and all objects in the folder of that name.
pub(super) const FORCE_DELETE: &str = "x-minio-force-delete";

/// Result of a delete.
#[derive(Default)]
pub(super) struct DeletedObject {
    /// `None` if nothing was written.
    revision: Option<Revision>,
    /// Id of the delete marker that was made or removed.
    pub marker: Option<u64>,
}

pub(super) async fn delete_object(call: &S3Call, audit: &S3Audit) -> Result<Response, S3Error> {
    let request = &call.request;
    let key = request.key();
    let conditions = WriteConditions::of(request)?;
    call.check_may_write(&key)?;
    require_bucket(call, &request.bucket).await?;
    if request.header(FORCE_DELETE).is_some_and(|value| !value.eq_ignore_ascii_case("false")) {
        Box::pin(check_forced(call, &key)).await?;
    }
    let DeletedObject { revision, marker } = delete_if(call, key, request.version, conditions, audit).await?;
    let mut response =
        with_id(empty_response(StatusCode::NO_CONTENT), marker.or(request.version).map(format_id));
    if let Some(revision) = revision {
        set(&mut response, REVISION, revision);
    }
    if marker.is_some() {
        set(&mut response, DELETE_MARKER, true);
    }
    Ok(response)
}

/// Refuses a forced delete, unless a plain one does all that it asks for.
async fn check_forced(call: &S3Call, key: &Bytes) -> Result<(), S3Error> {
    if versioning::is_set(call, key).await? {
        let advice = "remove each version by its id, as `mc rm --versions --force` does; for a folder, add --recursive";
        return Err(S3Error::unsupported("a forced delete in a bucket with versions", advice));
    }
    let folder = if key.ends_with(b"/") { key.clone() } else { [key, &b"/"[..]].concat().into() };
    let first_within = Browse::prefix(folder).after(key.clone()).limit(1);
    if call.client.browse_stored(first_within).try_next().await?.is_some() {
        let advice = "delete each object, as `mc rm --recursive --force` does";
        return Err(S3Error::unsupported("the forced delete of a folder", advice));
    }
    Ok(())
}

pub(super) async fn delete_if(
    call: &S3Call,
    key: Bytes,
    version: Option<u64>,
    conditions: WriteConditions,
    audit: &S3Audit,
) -> Result<DeletedObject, S3Error> {
    let conditions = WriteConditions { accepts_missing: true, ..conditions };
    if let Some(id) = version
        && versioning::is_set(call, &key).await?
    {
        return Box::pin(remove_version(call, key, id, &conditions, audit)).await;
    }
    check_is_null(version)?;
    if NeedlessDeletes::new(call).contains(&key).await {
        return Ok(DeletedObject::default());
    }
    if !conditions.is_empty() && versioning::recent(call, &key).await?.is_some() {
        // A condition names an object. Without one, there is nothing for a marker to hide.
        match Box::pin(VersionCalls::new(&call.client).info(key.clone(), VersionChoice::Latest)).await? {
            None => return Ok(DeletedObject::default()),
            Some((facts, stored)) if facts.is_marker => {
                return conditions.check(Some(&ObjectInfo::new(&stored))).map(|()| DeletedObject::default());
            }
            Some(_) => {}
        }
    }
    let revision = conditions.commit(&call.client, &key, Batch::new().delete(key.clone())).await?;
    let marker =
        versioning::after_write(call, &key).await?.map(|it| if it.is_suspended { NULL_ID } else { revision });
    Ok(DeletedObject { revision: Some(revision), marker })
}

/// Finds the deletes that need no write, and so have no event. Two stores that mirror each other would otherwise pass such a
/// delete back and forth for ever. In doubt, the write decides, also about the rights of a caller without a user.
pub(super) struct NeedlessDeletes<'a> {
    call: &'a S3Call,
    /// True once a lookup has timed out. A group that is down must not cost a request its deadline twice.
    has_given_up: AtomicBool,
}

impl<'a> NeedlessDeletes<'a> {
    const LOOKUP_TIME_MAX: Duration = Duration::from_secs(2);

    pub(super) fn new(call: &'a S3Call) -> Self {
        Self { call, has_given_up: false.into() }
    }

    pub(super) async fn contains(&self, key: &Bytes) -> bool {
        if self.has_given_up.load(Relaxed) {
            return false;
        }
        let call = self.call;
        // With versions, such a delete makes a marker. That has an event, too, which `mc mirror` would pass on for ever.
        let is_mirror = call.request.header(USER_AGENT).is_some_and(|agent| agent.contains("mc-mirror"));
        let is_missing = async {
            // The first read needs no leader, and ends the usual case.
            matches!(call.client.stale().exists(key.clone()).await, Ok(false))
                && (call.user.is_some() || call.api.host().anonymous_role().await >= Some(UserRole::Write))
                && (is_mirror || matches!(Box::pin(versioning::is_set(call, key)).await, Ok(false)))
                && matches!(call.client.exists(key.clone()).await, Ok(false))
        };
        let answer = timeout(Self::LOOKUP_TIME_MAX, is_missing).await;
        answer.inspect_err(|_| self.has_given_up.store(true, Relaxed)).unwrap_or(false)
    }
}

async fn remove_version(
    call: &S3Call,
    key: Bytes,
    id: u64,
    conditions: &WriteConditions,
    audit: &S3Audit,
) -> Result<DeletedObject, S3Error> {
    let versions = VersionCalls::new(&call.client);
    let Some((facts, stored)) = versions.info(key.clone(), VersionChoice::Id(id)).await? else {
        return Ok(DeletedObject::default());
    };
    conditions.check(Some(&ObjectInfo::new(&stored)))?;
    // Unlike `null`, the number names one content for ever. So the conditions still hold at the removal.
    let removal = VersionEdit::Remove { bypasses_governance: asks_for_bypass(&call.request) };
    let revision = audit.edit(call, key, facts.id, removal).await?;
    Ok(DeletedObject { revision: Some(revision), marker: facts.is_marker.then_some(id) })
}
