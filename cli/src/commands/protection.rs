//! Warns where a stolen token could still destroy versions, or lock them for ever. Each warning follows a change that has
//! succeeded, so a failed check fails no command.

use kv_api::buckets::{BucketSettings, LifecycleRule, prefix_of, split_key};
use kv_client::{BucketCalls, Client, Error, User, UserRole};

use crate::keys;
use crate::progress::message;

/// Maximum number of users that a warning names.
const NAMED_MAX: usize = 10;

/// Names the users who can remove the versions of a bucket, other than administrators.
pub(super) async fn warn_of_removers(client: &Client, bucket: &str) {
    let find = async {
        let limited = client.admin().objects_only_users().await?;
        let mut users = client.admin().users().await?;
        users.retain(|user| writes_in(user, bucket) && !limited.contains(&user.name));
        Ok::<_, Error>(users)
    };
    let who = match find.await {
        Ok(users) if users.is_empty() => return,
        Ok(users) => {
            let mut names = Vec::from_iter(users.iter().take(NAMED_MAX).map(|user| user.name.as_str()));
            names.extend((users.len() > NAMED_MAX).then_some("..."));
            format!("these users can still remove versions of {bucket}: {}", names.join(", "))
        }
        // An older node has no remedy.
        Err(Error::Protocol { .. }) => return,
        Err(_) => {
            format!("each user who may write in {bucket} can remove its versions, unless it is objects-only")
        }
    };
    message(&format!("warning: {who}. To prevent that, run `kvadmin user set NAME --objects-only`"));
}

fn writes_in(user: &User, bucket: &str) -> bool {
    let start = prefix_of(bucket);
    let overlaps = |prefix: &[u8]| prefix.starts_with(&start) || start.starts_with(prefix);
    user.role == UserRole::Write && (user.prefixes.is_empty() || user.prefixes.iter().any(|it| overlaps(it)))
}

/// Returns the warning for object lock without a limit of retentions.
pub(super) fn unlimited_locks(bucket: &str) -> String {
    format!(
        "warning: each writer of {bucket} can lock versions until the year 9999, and no administrator can then remove them: \
         set a limit with `kvadmin bucket set {bucket} --retention-max TIME`"
    )
}

/// Names the buckets in which an objects-only user can still do lasting harm.
pub(super) async fn warn_of_gaps(client: &Client, user: &User) {
    if user.role != UserRole::Write {
        return;
    }
    let all_keys = user.prefixes.is_empty().then_some(&[][..]);
    let mut warnings = Vec::new();
    for prefix in user.prefixes.iter().map(|prefix| &prefix[..]).chain(all_keys) {
        match gaps_below(client, prefix).await {
            Ok(found) => warnings.extend(found),
            Err(error) => {
                return message(&format!("warning: the buckets of the user were not checked: {error}"));
            }
        }
    }
    warnings.sort();
    warnings.dedup();
    for warning in warnings {
        message(&warning);
    }
}

async fn gaps_below(client: &Client, prefix: &[u8]) -> Result<Vec<String>, Error> {
    let calls = BucketCalls::new(client);
    if let Some((bucket, names)) = split_key(prefix) {
        let settings = calls.list_with_limits(Some(bucket)).await?.pop().map(|status| status.settings);
        return Ok(gaps(bucket, names, &settings.unwrap_or_default()));
    }
    let keys =
        if prefix.is_empty() { "all keys".into() } else { format!("the prefix {}", keys::format(prefix)) };
    let mut warnings = vec![format!(
        "warning: the user may write {keys}, but outside of buckets with --keep-versions, a put or a delete still destroys \
         the value"
    )];
    for bucket in calls.list_with_limits(None).await? {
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
            "warning: the bucket {bucket} {state}, so a put or a delete still destroys the value: run `kvadmin bucket set \
             {bucket} --keep-versions 30d`"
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
        Some(format!("warning: a lifecycle rule of {bucket} {how}: {rule}"))
    };
    let mut warnings = Vec::from_iter(settings.lifecycle.iter().filter_map(weakness));
    warnings
        .extend((versioning.has_locks && settings.retention_max.is_none()).then(|| unlimited_locks(bucket)));
    warnings
}
