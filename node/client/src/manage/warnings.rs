//! Warnings where a stolen token could still destroy versions. They follow a change that has succeeded, so a failed check is no error.

use kv_api::buckets::{BucketSettings, LifecycleRule, split_key};
use kv_api::names::shell_word;

use super::{KeepVersions, UserExtras, WantedSettings, bucket_status};
use crate::{BucketCalls, Client, Error, Principal, UserRole};

/// Returns the warning after these options have made a bucket keep versions that writers can still remove.
pub async fn bucket_warning(client: &Client, bucket: &str, options: &WantedSettings) -> Option<String> {
    options.keep_versions.filter(|time| *time != KeepVersions::Off)?;
    let is_pinned = bucket_status(client, bucket).await.ok()?.settings.pins_versioning();
    (!is_pinned).then(|| {
        format!(
            "the versioning of {bucket} is not pinned, so its writers can remove versions, unless they are objects-only: an \
             administrator pins it with --keep-versions"
        )
    })
}

/// Returns the warnings after a user has got these rights. `shown` gives a key its form as text.
pub async fn user_warnings(
    client: &Client,
    user: &Principal,
    extras: UserExtras,
    shown: fn(&[u8]) -> String,
) -> Vec<String> {
    if extras.objects_only { gaps_of(client, user, shown).await } else { Vec::new() }
}

/// Names the buckets in which an objects-only user can still do lasting harm.
async fn gaps_of(client: &Client, user: &Principal, shown: fn(&[u8]) -> String) -> Vec<String> {
    let mut warnings = Vec::new();
    for prefix in user.starts(UserRole::Write) {
        match gaps_below(client, prefix, shown).await {
            Ok(found) => warnings.extend(found),
            Err(error) => {
                return vec![format!("the buckets of the user were not checked: {error}")];
            }
        }
    }
    warnings.sort();
    warnings.dedup();
    warnings
}

async fn gaps_below(
    client: &Client,
    prefix: &[u8],
    shown: fn(&[u8]) -> String,
) -> Result<Vec<String>, Error> {
    let calls = BucketCalls::new(client);
    if let Some((bucket, names)) = split_key(prefix) {
        let settings = calls.list(Some(bucket)).await?.pop().map(|status| status.settings);
        return Ok(gaps(bucket, names, &settings.unwrap_or_default()));
    }
    let keys = if prefix.is_empty() { "all keys".into() } else { format!("the prefix {}", shown(prefix)) };
    let mut warnings = vec![format!(
        "the user may write {keys}, but outside of buckets with --keep-versions, a put or a delete still destroys \
         the value"
    )];
    for bucket in calls.list(None).await? {
        if bucket.name.as_bytes().starts_with(prefix) {
            warnings.extend(gaps(&bucket.name, b"", &bucket.settings));
        }
    }
    Ok(warnings)
}

/// Returns the warnings for the objects of a bucket whose names have this start.
fn gaps(bucket: &str, names: &[u8], settings: &BucketSettings) -> Vec<String> {
    if settings.versioning.is_none_or(|it| it.is_suspended) {
        let state =
            if settings.versioning.is_some() { "has suspended its versioning" } else { "keeps no versions" };
        return vec![format!(
            "the bucket {bucket} {state}, so a put or a delete still destroys the value: run `kvadmin bucket set \
             {} --keep-versions 30d`",
            shell_word(bucket)
        )];
    }
    let weakness = |rule: &LifecycleRule| {
        let own = rule.filter.prefix.as_bytes();
        let removes_versions = rule.is_enabled && rule.noncurrent_days.is_some();
        if !removes_versions || !(own.starts_with(names) || names.starts_with(own)) {
            return None;
        }
        let how = match rule.versions_max() {
            Some(count) => {
                format!("keeps only the newest {count} old versions, so further puts destroy the others")
            }
            None if rule.filter.tags.is_empty() => return None,
            None => "selects by tags, which the user can set to make versions expire sooner".into(),
        };
        Some(format!("a lifecycle rule of {bucket} {how}: {rule}"))
    };
    settings.lifecycle.iter().filter_map(weakness).collect()
}
