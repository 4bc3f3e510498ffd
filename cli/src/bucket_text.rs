//! Settings of a bucket as text, for `bucket` and for the commands that read a data directory.

use kv_api::buckets::ObjectFilter;
use kv_api::overview::short_size;
use kv_client::BucketStatus;

use crate::views::count;

/// Returns name and text of each setting.
pub fn bucket_lines(bucket: &BucketStatus) -> Vec<(&'static str, String)> {
    let settings = &bucket.settings;
    let mut lines =
        vec![("bucket", bucket.name.clone()), ("public", public(bucket)), ("quota", quota(bucket))];
    if let Some(versioning) = settings.versioning {
        lines.push(("versions", versions(bucket)));
        lines.extend(versioning.default_retention.map(|retention| ("retention", retention.to_string())));
    }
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

/// Formats what everyone may read and list.
pub fn public(bucket: &BucketStatus) -> String {
    bucket.settings.policy.as_ref().map_or("no".into(), ToString::to_string)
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
