//! Prints the settings of buckets.

use kv_api::buckets::{
    BucketSize, CorsRule, Expiration, LifecycleRule, ObjectFilter, ObjectOwnership, PublicAccessBlock,
    PublicGrant, PublicPolicy, Tags,
};
use kv_api::overview::short_size;
use kv_client::BucketStatus;
use serde::Serialize;
use serde_json::json;

use crate::bucket_text::{bucket_lines, public, quota, versions};
use crate::exit::Failure;
use crate::output::{Align, Output, TextTable};
use crate::views::count;

/// A bucket with its size; `None` while it is counted, and if a group cannot tell it.
pub(super) struct SizedBucket {
    pub status: BucketStatus,
    pub size: Option<BucketSize>,
}

/// The document of `-o json`.
#[derive(Serialize)]
struct BucketJson<'a> {
    name: &'a str,
    public: bool,
    /// Names that everyone may read, and prefixes that everyone may list. A `*` at the end stands for any text.
    public_reads: Vec<String>,
    public_lists: Vec<String>,
    cors: &'a [CorsRule],
    lifecycle: Vec<RuleJson<'a>>,
    paused: bool,
    tags: &'a Tags,
    quota_bytes: Option<u64>,
    used_bytes: Option<u64>,
    size: Option<BucketSize>,
    /// `enabled` or `suspended`.
    versioning: Option<&'static str>,
    object_lock: bool,
    default_retention: Option<String>,
    retention_max_seconds: Option<u64>,
    /// True if everyone may read the objects with the ACL `public-read`.
    public_acls: bool,
    ownership: Option<ObjectOwnership>,
    public_access_block: Option<PublicAccessBlock>,
    /// True if writers cannot weaken this setting.
    pins_versioning: bool,
    pins_block: bool,
}

#[derive(Serialize)]
struct RuleJson<'a> {
    id: &'a str,
    enabled: bool,
    #[serde(flatten)]
    filter: &'a ObjectFilter,
    days: Option<u32>,
    /// In seconds since 1970.
    date: Option<u64>,
    upload_days: Option<u32>,
    noncurrent_days: Option<u32>,
    noncurrent_versions: Option<u32>,
}

impl<'a> BucketJson<'a> {
    fn new(SizedBucket { status, size }: &'a SizedBucket) -> Self {
        let BucketStatus { name, settings, used_bytes } = status;
        let mut public_reads = Vec::new();
        let mut public_lists = Vec::from_iter(settings.is_listable_by_acl().then(|| "*".to_owned()));
        for grant in settings.effective_policy().into_iter().flat_map(PublicPolicy::grants) {
            match grant {
                PublicGrant::Read(names) => public_reads.push(names.to_string()),
                PublicGrant::List(prefixes) => public_lists.push(prefixes.to_string()),
                PublicGrant::Locate => {}
            }
        }
        let rule = |rule: &'a LifecycleRule| RuleJson {
            id: &rule.id,
            enabled: rule.is_enabled,
            filter: &rule.filter,
            days: if let Some(Expiration::Days(days)) = rule.expiration { Some(days) } else { None },
            date: if let Some(Expiration::Date(date)) = rule.expiration { Some(date) } else { None },
            upload_days: rule.upload_days,
            noncurrent_days: rule.noncurrent_days,
            noncurrent_versions: rule.noncurrent_versions,
        };
        Self {
            name,
            public: settings.is_open(),
            public_reads,
            public_lists,
            cors: &settings.cors,
            lifecycle: settings.lifecycle.iter().map(rule).collect(),
            paused: settings.is_paused,
            tags: &settings.tags,
            quota_bytes: settings.quota_bytes,
            used_bytes: *used_bytes,
            size: *size,
            versioning: settings.versioning.map(|it| if it.is_suspended { "suspended" } else { "enabled" }),
            object_lock: settings.versioning.is_some_and(|it| it.has_locks),
            default_retention: settings.versioning.and_then(|it| Some(it.default_retention?.to_string())),
            retention_max_seconds: settings.retention_max.map(|limit| limit.seconds),
            public_acls: settings.honours_acls(),
            ownership: settings.extras.ownership,
            public_access_block: settings.extras.block,
            pins_versioning: settings.pins_versioning(),
            pins_block: settings.pins_block(),
        }
    }
}

pub(super) fn created(name: &str, is_new: bool, out: &mut Output) -> Result<(), Failure> {
    let text =
        if is_new { format!("created bucket {name}") } else { format!("bucket {name} exists already") };
    out.result(&json!({ "name": name, "created": is_new }), &text)
}

pub(super) fn list(buckets: &[SizedBucket], out: &mut Output) -> Result<(), Failure> {
    if out.is_json() {
        return out.json(&buckets.iter().map(BucketJson::new).collect::<Vec<_>>());
    }
    let mut table = TextTable::new(&[
        ("BUCKET", Align::Left),
        ("CORS RULES", Align::Right),
        ("LIFECYCLE RULES", Align::Right),
        ("QUOTA", Align::Left),
        ("VERSIONS", Align::Left),
        ("KEYS", Align::Right),
        ("SIZE", Align::Right),
        ("PUBLIC", Align::Left),
    ]);
    for SizedBucket { status: bucket, size } in buckets {
        let settings = &bucket.settings;
        let rules =
            format!("{}{}", settings.lifecycle.len(), if settings.is_paused { ", paused" } else { "" });
        table.row(
            out,
            vec![
                bucket.name.clone(),
                settings.cors.len().to_string(),
                rules,
                quota(bucket),
                versions(bucket),
                size.map_or("-".into(), |size| size.keys.to_string()),
                size.map_or("-".into(), |size| short_size(size.value_bytes.saturating_add(size.old_bytes))),
                public(bucket),
            ],
        )?;
    }
    table.end(out)
}

pub(super) fn show(bucket: &SizedBucket, out: &mut Output) -> Result<(), Failure> {
    if out.is_json() {
        return out.json(&BucketJson::new(bucket));
    }
    let mut lines = bucket_lines(&bucket.status);
    lines.extend(bucket.size.map(|size| ("size", size_in_words(size))));
    lines.iter().try_for_each(|(name, text)| out.line(&format!("{name:<11}{text}")))
}

fn size_in_words(size: BucketSize) -> String {
    let current = format!("{} in {}", short_size(size.value_bytes), count(size.keys, "key"));
    match size.old_versions {
        0 => current,
        old => format!("{current}, and {} in {}", short_size(size.old_bytes), count(old, "old version")),
    }
}
