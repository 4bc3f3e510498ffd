//! Settings of a bucket as text, for `bucket` and for the commands that read a data directory.

use kv_api::buckets::{BucketExtras, ObjectFilter};
use kv_api::overview::short_size;
use kv_client::BucketStatus;

use crate::views::count;

/// Returns name and text of each setting.
pub fn bucket_lines(bucket: &BucketStatus) -> Vec<(&'static str, String)> {
    let settings = &bucket.settings;
    let mut lines = vec![("bucket", bucket.name.clone()), ("public", public(bucket))];
    let ignored = settings.policy.as_ref().filter(|_| settings.effective_policy().is_none());
    lines.extend(ignored.map(|policy| ("policy", format!("without effect, because of the block: {policy}"))));
    lines.extend(access_lines(&settings.extras));
    lines.push(("quota", quota(bucket)));
    if let Some(versioning) = settings.versioning {
        lines.push(("versions", versions(bucket)));
        lines.extend(versioning.default_retention.map(|retention| ("retention", retention.to_string())));
    }
    let pins = [settings.pins_versioning().then_some("versioning"), settings.pins_block().then_some("block")];
    let pins = Vec::from_iter(pins.into_iter().flatten());
    lines.extend((!pins.is_empty()).then(|| ("pinned", pins.join(", "))));
    lines.extend(
        settings
            .retention_max
            .map(|limit| ("retention", format!("at most {limit}, except for administrators"))),
    );
    lines.extend(
        settings
            .cors
            .iter()
            .map(|rule| ("origins", format!("{}: {}", rule.origins.join(" "), rule.methods.join(" ")))),
    );
    lines.extend(settings.lifecycle.iter().map(|rule| ("lifecycle", rule.to_string())));
    lines.extend(
        settings
            .is_paused
            .then(|| ("lifecycle", "paused: nothing expires until `kvadmin bucket resume`".into())),
    );
    lines.extend(settings.tags.iter().map(|(key, value)| ("tag", format!("{key}={value}"))));
    lines
}

/// Returns name and text of the ownership controls, the ACL and the block of public access, as far as they are set.
pub fn access_lines(extras: &BucketExtras) -> Vec<(&'static str, String)> {
    let state = if extras.allows_acls() { "allowed" } else { "off" };
    let acls = extras.ownership.map(|ownership| ("acls", format!("{state} ({})", ownership.name())));
    let own = extras.is_listable.then(|| ("acl", "public-read".to_owned()));
    acls.into_iter().chain(own).chain(extras.block.map(|block| ("block", block.to_string()))).collect()
}

/// Formats what everyone may read and list.
pub fn public(BucketStatus { settings, .. }: &BucketStatus) -> String {
    settings.public_access().unwrap_or_else(|| "no".into())
}

/// Formats how long old versions are kept.
pub fn versions(BucketStatus { settings, .. }: &BucketStatus) -> String {
    let Some(versioning) = settings.versioning else { return "off".into() };
    let limits = settings.active_rules().filter_map(|rule| {
        Some((rule.noncurrent_days?, rule.versions_max(), rule.filter != ObjectFilter::default()))
    });
    let time = match limits.min() {
        _ if versioning.is_suspended => "suspended".into(),
        None => "forever".into(),
        Some((days, versions_max, is_partial)) => {
            let limit = versions_max.map_or_else(|| count(days, "day"), |newest| format!("newest {newest}"));
            limit + if is_partial { " or more" } else { "" }
        }
    };
    if versioning.has_locks { time + ", object lock" } else { time }
}

/// Formats the quota, and how much of it is used.
pub fn quota(bucket: &BucketStatus) -> String {
    match (bucket.settings.quota_bytes, bucket.used_bytes) {
        (None, _) => "none".into(),
        (Some(quota), None) => short_size(quota),
        (Some(quota), Some(used)) => format!("{} of {}", short_size(used), short_size(quota)),
    }
}
