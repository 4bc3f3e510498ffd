//! Settings of a bucket as JSON.

use kv_api::buckets::{BucketSettings, Expiration, LifecycleRule, PublicGrant, PublicPolicy};
use kv_client::BucketStatus;
use ring::digest::{SHA256, digest};
use serde_json::{Value, json};

use crate::native::sender::Sender;
use crate::s3::S3Api;

pub(in crate::native) fn settings_of(status: &BucketStatus, sender: Sender<'_>, s3: &S3Api) -> Value {
    let BucketStatus { name, settings, used_bytes } = status;
    let (public_reads, public_lists) = public_names(grants_of(settings).iter());
    // S3 shows none of these.
    let is_shown = !sender.is_signed();
    let mut block = settings.extras.blocked();
    let block = block.flags().into_iter().filter_map(|(name, is_set)| is_set.then_some(name));
    json!({
        "name": name,
        "public_reads": public_reads,
        "public_lists": public_lists,
        "policy_ignored": settings.policy.is_some() && settings.effective_policy().is_none(),
        "public_off": !s3.serves_public(),
        "acls": settings.extras.allows_acls(),
        "listable_by_acl": settings.extras.is_listable,
        "pins_versioning": settings.pins_versioning(),
        "pins_block": settings.pins_block(),
        "block": Value::from_iter(block),
        "origins": Value::from_iter(settings.cors.iter().flat_map(|rule| rule.origins.clone())),
        "lifecycle": Value::from_iter(settings.lifecycle.iter().map(ToString::to_string)),
        "rules": Value::from_iter(settings.lifecycle.iter().map(rule_of)),
        "paused": settings.is_paused && is_shown,
        "quota_bytes": settings.quota_bytes.filter(|_| is_shown),
        "used_bytes": used_bytes.filter(|_| is_shown),
        "versioning": settings.versioning.map(|it| if it.is_suspended { "suspended" } else { "enabled" }),
        "object_lock": settings.versioning.is_some_and(|it| it.has_locks),
        "default_retention": settings.versioning.and_then(|it| Some(it.default_retention?.to_string())),
    })
}

/// Returns a text that differs after each change of the settings.
pub(super) fn basis_of(settings: &BucketSettings) -> String {
    let limit = settings.retention_max.map(|limit| limit.encode()).unwrap_or_default();
    hex::encode(digest(
        &SHA256,
        &[settings.encode(), limit, settings.extras.encode().unwrap_or_default()].concat(),
    ))
}

pub(super) fn grants_of(settings: &BucketSettings) -> &[PublicGrant] {
    settings.policy.as_ref().map_or(&[], PublicPolicy::grants)
}

/// Returns the names that everyone may read, and the prefixes that everyone may list.
pub(super) fn public_names<'a>(grants: impl Iterator<Item = &'a PublicGrant>) -> (Vec<String>, Vec<String>) {
    let mut reads = Vec::new();
    let mut lists = Vec::new();
    for grant in grants {
        match grant {
            PublicGrant::Read(names) => reads.push(names.to_string()),
            PublicGrant::List(prefixes) => lists.push(prefixes.to_string()),
            PublicGrant::Locate => {}
        }
    }
    (reads, lists)
}

/// The fields are those of `kvadmin bucket show -o json`, and `removes_markers`.
pub(super) fn rule_of(rule: &LifecycleRule) -> Value {
    json!({
        "id": rule.id,
        "enabled": rule.is_enabled,
        "prefix": rule.filter.prefix,
        "tags": rule.filter.tags,
        "bytes_above": rule.filter.bytes_above,
        "bytes_below": rule.filter.bytes_below,
        "days": if let Some(Expiration::Days(days)) = rule.expiration { Some(days) } else { None },
        "date": if let Some(Expiration::Date(date)) = rule.expiration { Some(date) } else { None },
        "removes_markers": rule.expiration == Some(Expiration::DeleteMarkers(true)),
        "upload_days": rule.upload_days,
        "noncurrent_days": rule.noncurrent_days,
        "noncurrent_versions": rule.noncurrent_versions,
    })
}
