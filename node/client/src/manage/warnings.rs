//! Warnings where a stolen token could still destroy versions. They follow a change that has succeeded, so a failed check is no error.

use kv_api::buckets::{BucketSettings, LifecycleRule, prefix_of, split_key};
use kv_api::names::shell_word;
use kv_api::users::ListedUser;

use super::{KeepVersions, UserExtras, WantedSettings};
use crate::{BucketCalls, BucketStatus, Client, Error, User, UserRole};

/// Maximum number of users that a warning names.
const NAMED_MAX: usize = 10;

/// Returns the warnings after these options have changed a bucket.
pub async fn bucket_warnings(
    client: &Client,
    before: &BucketStatus,
    options: &WantedSettings,
) -> Vec<String> {
    let mut warnings = Vec::new();
    if options.keep_versions.is_some_and(|time| time != KeepVersions::Off) {
        warnings.extend(removers(client, &before.name).await);
    }
    if options.object_lock && options.retention_max.or(before.settings.retention_max).is_none() {
        warnings.push(unlimited_locks(&before.name));
    }
    warnings
}

/// Returns the warnings after a user has got these rights. `shown` gives a key its form as text.
pub async fn user_warnings(
    client: &Client,
    user: &User,
    extras: UserExtras,
    shown: fn(&[u8]) -> String,
) -> Vec<String> {
    let is_limited_writer = extras.objects_only && user.role == UserRole::Write;
    if is_limited_writer { gaps_of(client, user, shown).await } else { Vec::new() }
}

/// Names the users who can remove the versions of a bucket, other than administrators.
async fn removers(client: &Client, bucket: &str) -> Option<String> {
    let can_remove = |listed: &ListedUser| writes_in(&listed.user, bucket) && !listed.objects_only;
    let users = client.admin().listed_users().await;
    let who = match users.map(|users| Vec::from_iter(users.into_iter().filter(can_remove))) {
        Ok(users) if users.is_empty() => return None,
        Ok(users) => {
            let mut names =
                Vec::from_iter(users.iter().take(NAMED_MAX).map(|listed| listed.user.name.as_str()));
            names.extend((users.len() > NAMED_MAX).then_some("..."));
            format!("these users can still remove versions of {bucket}: {}", names.join(", "))
        }
        Err(_) => {
            format!("each user who may write in {bucket} can remove its versions, unless it is objects-only")
        }
    };
    Some(format!("{who}. To prevent that, run `kvadmin user set NAME --objects-only`"))
}

fn writes_in(user: &User, bucket: &str) -> bool {
    let start = prefix_of(bucket);
    let overlaps = |prefix: &[u8]| prefix.starts_with(&start) || start.starts_with(prefix);
    user.role == UserRole::Write && (user.prefixes.is_empty() || user.prefixes.iter().any(|it| overlaps(it)))
}

/// Returns the warning for object lock without a limit of retentions.
fn unlimited_locks(bucket: &str) -> String {
    format!(
        "each writer of {bucket} can lock versions until the year 9999, and no administrator can then remove them: \
         set a limit with `kvadmin bucket set {bucket} --retention-max TIME`"
    )
}

/// Names the buckets in which an objects-only user can still do lasting harm.
async fn gaps_of(client: &Client, user: &User, shown: fn(&[u8]) -> String) -> Vec<String> {
    let all_keys = user.prefixes.is_empty().then_some(&[][..]);
    let mut warnings = Vec::new();
    for prefix in user.prefixes.iter().map(|prefix| &prefix[..]).chain(all_keys) {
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
    let Some(versioning) = settings.versioning.filter(|it| !it.is_suspended) else {
        let state =
            if settings.versioning.is_some() { "has suspended its versioning" } else { "keeps no versions" };
        return vec![format!(
            "the bucket {bucket} {state}, so a put or a delete still destroys the value: run `kvadmin bucket set \
             {} --keep-versions 30d`",
            shell_word(bucket)
        )];
    };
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
    let mut warnings = Vec::from_iter(settings.lifecycle.iter().filter_map(weakness));
    warnings
        .extend((versioning.has_locks && settings.retention_max.is_none()).then(|| unlimited_locks(bucket)));
    warnings
}
