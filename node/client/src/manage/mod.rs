//! Changes of buckets and users as a person asks for them: checks, previews and warnings. `kvadmin` and the data browser share
//! them, so that both refuse and ask alike.
//!
//! The path of a change: [`WantedSettings`] -> [`bucket_changes`] -> [`BucketPlan`] -> its previews, and [`bucket_questions`] -> [`BucketPlan::commit`].

mod options;
mod plan;
mod prefixes;
mod questions;
mod users;
mod warnings;

use futures::TryStreamExt as _;
use kv_api::buckets::{BUCKET_NAME_RULE, BucketSettings, is_bucket_name, prefix_of};

pub use self::options::{EditRefusal, KeepVersions, WantedSettings, bucket_changes};
pub use self::plan::{BucketPlan, DueKind};
pub use self::prefixes::{misplaced_prefix, parse_name_prefix, parse_prefix, stored_prefix, user_prefixes};
pub use self::questions::{BucketQuestion, bucket_questions};
pub use self::users::{UserExtras, demotes, last_administrator};
pub use self::warnings::{bucket_warning, user_warnings};
use crate::{Batch, Browse, BucketCalls, BucketStatus, Client, Error, Expect};

/// Returns the settings of a bucket, which need not exist.
///
/// # Errors
/// See [`BucketCalls::list`].
pub async fn bucket_status(client: &Client, name: &str) -> Result<BucketStatus, Error> {
    let listed = BucketCalls::new(client).list(Some(name)).await?.pop();
    Ok(listed.unwrap_or_else(|| BucketStatus {
        name: name.into(),
        settings: BucketSettings::default(),
        used_bytes: None,
    }))
}

/// Returns the settings of a bucket that exists: one that has settings, or any key.
///
/// # Errors
/// See [`BucketCalls::list`].
pub async fn existing_bucket(client: &Client, name: &str) -> Result<Option<BucketStatus>, Error> {
    let status = bucket_status(client, name).await?;
    let exists = status.settings != BucketSettings::default()
        || client.browse_stored(Browse::prefix(prefix_of(name)).limit(1)).try_next().await?.is_some();
    Ok(exists.then_some(status))
}

/// Writes the empty key `NAME/`, as `CreateBucket` of S3 does. Returns false if it exists.
///
/// # Errors
/// See [`Client::put`].
pub async fn mark_bucket(client: &Client, name: &str) -> Result<bool, Error> {
    let marker = prefix_of(name);
    match client.commit(Batch::new().check(marker.clone(), Expect::Absent).put(marker, "")).await {
        Ok(_) => Ok(true),
        Err(Error::Refused { .. }) => Ok(false),
        Err(error) => Err(error),
    }
}

/// Makes a bucket exist without objects. Returns true if it is new.
///
/// # Errors
/// [`Error::Invalid`] if it is new, and S3 does not allow its name. Otherwise see [`Client::put`].
pub async fn create_bucket(client: &Client, name: &str) -> Result<bool, Error> {
    let existed = existing_bucket(client, name).await?.is_some();
    if !existed && !is_bucket_name(name) {
        return Err(Error::invalid(format!("cannot create the bucket {name}: {BUCKET_NAME_RULE}")));
    }
    // A write would fail on a full disk, or over the quota, although nothing is missing.
    if existed && client.exists(prefix_of(name)).await? {
        return Ok(false);
    }
    // A bucket that has only objects gets the key, too, so that it remains after the last of them is deleted.
    match mark_bucket(client, name).await {
        Ok(is_written) => Ok(is_written && !existed),
        Err(Error::Denied(_)) if existed => Ok(false),
        Err(error) => Err(error),
    }
}
