//! Creates a bucket, and changes its settings. A change that deletes anything, or ends a setting, first gets a question.

use std::time::Duration;

use axum::http::StatusCode;
use kv_api::buckets::{
    BUCKET_NAME_RULE, BucketSettings, DAY_SECONDS, DefaultRetention, ExpirySums, PublicPolicy,
    RetentionLimit, RetentionPeriod, check_name, is_bucket_name, split_key,
};
use kv_api::versions::LockMode;
use kv_client::manage::{
    BucketPlan, DueKind, EditRefusal, KeepVersions, WantedSettings, bucket_changes, bucket_questions,
    bucket_status, bucket_warning, existing_bucket, mark_bucket, parse_name_prefix, stored_prefix,
};
use kv_client::{BucketStatus, Error};
use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::bucket_json::{basis_of, grants_of, public_names, rule_of, settings_of};
use super::{Managed, Manager};
use crate::connection::answer_memory::LIST_BYTES;
use crate::reply::HttpError;

/// Time for one preview. Afterwards the question has the sums so far.
const PREVIEW_TIME_MAX: Duration = Duration::from_secs(5);

/// The options of `kvadmin bucket set`. Each takes one prefix, because the checks compare all pairs of prefixes.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct JsonBucketChange {
    public: Option<String>,
    #[serde(default)]
    listable: bool,
    private: Option<String>,
    #[serde(default)]
    allow_acls: bool,
    #[serde(default)]
    no_acls: bool,
    #[serde(default)]
    block_public: bool,
    #[serde(default)]
    no_block_public: bool,
    expire: Option<String>,
    days: Option<u32>,
    keep: Option<String>,
    keep_versions: Option<JsonKeepVersions>,
    #[serde(default)]
    object_lock: bool,
    default_retention: Option<JsonRetention>,
    #[serde(default)]
    no_default_retention: bool,
    retention_max_days: Option<u32>,
    #[serde(default)]
    no_retention_max: bool,
    quota_bytes: Option<u64>,
    #[serde(default)]
    no_quota: bool,
    #[serde(default)]
    unpin: bool,
    /// See [`basis_of`].
    basis: Option<String>,
    #[serde(default)]
    yes: bool,
}

#[derive(Deserialize)]
#[serde(untagged, expecting = "keep_versions is a number of days, \"forever\" or \"off\"")]
enum JsonKeepVersions {
    Days(u32),
    Word(JsonKeepWord),
}

#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
enum JsonKeepWord {
    Forever,
    Off,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct JsonRetention {
    mode: String,
    days: u32,
}

impl JsonBucketChange {
    fn options(&self, manager: &Manager<'_>) -> Result<WantedSettings, HttpError> {
        let slips = [
            (self.listable && self.public.is_none(), "listable needs public"),
            (self.expire.is_some() != self.days.is_some(), "expire and days need each other"),
            (self.no_acls && self.allow_acls, "no_acls contradicts allow_acls"),
            (
                self.block_public && (self.no_block_public || self.allow_acls || self.public.is_some()),
                "block_public contradicts no_block_public, allow_acls and public",
            ),
            (self.no_quota && self.quota_bytes.is_some(), "no_quota contradicts quota_bytes"),
            (
                self.no_retention_max && self.retention_max_days.is_some(),
                "no_retention_max contradicts retention_max_days",
            ),
            (
                self.no_default_retention && self.default_retention.is_some(),
                "no_default_retention contradicts default_retention",
            ),
            (
                matches!(self.keep_versions, Some(JsonKeepVersions::Days(0))),
                "keep_versions needs at least one day",
            ),
        ];
        if let Some((_, why)) = slips.iter().find(|(is_made, _)| *is_made) {
            return Err(HttpError::invalid(why));
        }
        if self.quota_bytes.is_some()
            || self.no_quota
            || self.retention_max_days.is_some()
            || self.no_retention_max
        {
            manager.require_token("quotas and limits of retentions")?;
        }
        let checked = |prefix: &Option<String>| {
            prefix
                .iter()
                .map(|text| parse_name_prefix(text).map_err(HttpError::invalid))
                .collect::<Result<_, _>>()
        };
        let retention = |JsonRetention { mode, days }: &JsonRetention| {
            let mode = LockMode::parse(&mode.to_ascii_uppercase());
            let mode = mode.ok_or_else(|| HttpError::invalid("the mode is governance or compliance"))?;
            Ok::<_, HttpError>(DefaultRetention { mode, period: RetentionPeriod::Days(*days) })
        };
        Ok(WantedSettings {
            keep_versions: self.keep_versions.as_ref().map(|time| match time {
                JsonKeepVersions::Days(days) => KeepVersions::Days(*days),
                JsonKeepVersions::Word(JsonKeepWord::Forever) => KeepVersions::Forever,
                JsonKeepVersions::Word(JsonKeepWord::Off) => KeepVersions::Off,
            }),
            object_lock: self.object_lock,
            retention_max: self
                .retention_max_days
                .map(|days| RetentionLimit { seconds: u64::from(days) * DAY_SECONDS }),
            no_retention_max: self.no_retention_max,
            default_retention: self.default_retention.as_ref().map(retention).transpose()?,
            no_default_retention: self.no_default_retention,
            public: checked(&self.public)?,
            listable: self.listable,
            private: self.private.as_deref().map(stored_prefix).into_iter().collect(),
            allow_acls: self.allow_acls,
            no_acls: self.no_acls,
            block_public: self.block_public,
            no_block_public: self.no_block_public,
            expire: checked(&self.expire)?,
            days: self.days,
            keep: self.keep.as_deref().map(stored_prefix).into_iter().collect(),
            quota: self.quota_bytes,
            no_quota: self.no_quota,
            unpin: self.unpin,
            ..WantedSettings::default()
        })
    }
}

pub(super) async fn show(manager: &Manager<'_>, key: &[u8]) -> Result<Managed, HttpError> {
    let status = find(manager, key).await?;
    let retention = status.settings.versioning.and_then(|it| it.default_retention);
    let limit = status.settings.retention_max.filter(|_| !manager.sender.is_signed());
    Ok(Managed::Done(json!({
        "bucket": settings_of(&status, manager.sender, &manager.gateway.s3),
        "retention": retention.map(|it| json!({ "mode": it.mode.name().to_lowercase(), "days": it.period.seconds() / DAY_SECONDS })),
        "retention_max_seconds": limit.map(|limit| limit.seconds),
        "basis": basis_of(&status.settings),
    })))
}

/// Refuses a bucket that exists: its settings were not those that the person has seen, and object lock cannot be turned off.
pub(super) async fn create(
    manager: &Manager<'_>,
    key: &[u8],
    change: JsonBucketChange,
) -> Result<Managed, HttpError> {
    let name = name_of(key)?;
    let options = change.options(manager)?;
    if !is_bucket_name(name) {
        return Err(HttpError::invalid(BUCKET_NAME_RULE));
    }
    manager.sender.check_bucket(manager.client, name).await?;
    let exists = || {
        HttpError::new(
            StatusCode::PRECONDITION_FAILED,
            format!("the bucket {name} exists already: choose another name"),
        )
    };
    if existing_bucket(manager.client, name).await?.is_some() {
        return Err(exists());
    }
    let before = BucketStatus { name: name.into(), settings: BucketSettings::default(), used_bytes: None };
    let changes = bucket_changes(&options, name, &before.settings)?;
    if let Some(doubts) = doubts(&before, &options).filter(|_| !change.yes) {
        return Ok(Managed::Question(Map::from_iter([doubts]).into()));
    }
    // A user who may not change settings can still create a bucket without any.
    if changes.is_empty() {
        let is_new = mark_bucket(manager.client, name).await?;
        return if is_new { Ok(Managed::Done(json!({ "warnings": [] }))) } else { Err(exists()) };
    }
    // The settings go first, so that the bucket never exists without them.
    let done =
        commit(manager, &before, &BucketPlan::new(&before, changes, manager.gateway.s3.now())?, options)
            .await?;
    let place = "the bucket has its settings, but is only listed once it has a key";
    mark_bucket(manager.client, name).await.map_err(|error| HttpError::from(error).at(place))?;
    Ok(done)
}

pub(super) async fn set(
    manager: &Manager<'_>,
    key: &[u8],
    change: JsonBucketChange,
) -> Result<Managed, HttpError> {
    let options = change.options(manager)?;
    let before = find(manager, key).await?;
    let basis = basis_of(&before.settings);
    if change.basis.as_ref().is_some_and(|seen| *seen != basis) {
        return Err(overtaken());
    }
    let changes = bucket_changes(&options, &before.name, &before.settings)?;
    let plan = BucketPlan::new(&before, changes, manager.gateway.s3.now())?;
    if !change.yes {
        let mut question = losses(&before, plan.after());
        question.extend(previews(manager, &plan).await?);
        question.extend(doubts(&before, &options));
        if !question.is_empty() {
            question.insert("basis".into(), basis.into());
            return Ok(Managed::Question(question.into()));
        }
    }
    commit(manager, &before, &plan, options).await
}

fn name_of(key: &[u8]) -> Result<&str, HttpError> {
    match split_key(key) {
        Some((name, [])) => check_name(name).map(|()| name).map_err(HttpError::invalid),
        _ => Err(HttpError::invalid("name a bucket with its slash, as in /photos/?settings")),
    }
}

/// Refuses a bucket that does not exist, so that a misspelt name changes nothing.
async fn find(manager: &Manager<'_>, key: &[u8]) -> Result<BucketStatus, HttpError> {
    let name = name_of(key)?;
    let found = existing_bucket(manager.client, name).await?;
    found.ok_or_else(|| {
        HttpError::new(StatusCode::NOT_FOUND, format!("there is no bucket {name}: create it first"))
    })
}

fn overtaken() -> HttpError {
    let why = "nothing was changed, because someone else has changed the bucket meanwhile: look at its settings again";
    HttpError::new(StatusCode::PRECONDITION_FAILED, why)
}

/// Returns the grants and rules that a change ends or rewrites. A tool such as Terraform may have set them.
fn losses(
    BucketStatus { name, settings: before, .. }: &BucketStatus,
    after: &BucketSettings,
) -> Map<String, Value> {
    let (reads, lists) =
        public_names(grants_of(before).iter().filter(|grant| !grants_of(after).contains(grant)));
    let rules = before.lifecycle.iter().filter(|rule| !after.lifecycle.contains(rule));
    let ended = [
        ("ended_reads", Vec::from_iter(reads.into_iter().map(Value::from))),
        ("ended_lists", Vec::from_iter(lists.into_iter().map(Value::from))),
        ("ended_rules", Vec::from_iter(rules.map(rule_of))),
    ];
    let mut losses = Map::new();
    for (field, entries) in ended.into_iter().filter(|(_, entries)| !entries.is_empty()) {
        losses.insert(field.into(), entries.into());
    }
    let is_foreign = |policy: &PublicPolicy| {
        PublicPolicy::text_of(name, policy.grants()).as_deref() != Some(policy.text())
    };
    if before.policy != after.policy && before.policy.as_ref().is_some_and(is_foreign) {
        losses.insert("rewrites_policy".into(), true.into());
    }
    if before.policy != after.policy && before.extras.allows_acls() && !after.extras.allows_acls() {
        losses.insert("ends_acls".into(), true.into());
    }
    losses
}

/// Returns the field of a question with the reasons why the options may do something else than the person means.
fn doubts(before: &BucketStatus, options: &WantedSettings) -> Option<(String, Value)> {
    let reasons =
        Vec::from_iter(bucket_questions(before, options).into_iter().map(|question| question.reason));
    (!reasons.is_empty()).then(|| ("doubts".into(), reasons.into()))
}

/// Returns each preview that has found something due, or has not ended in time.
async fn previews(manager: &Manager<'_>, plan: &BucketPlan<'_>) -> Result<Map<String, Value>, HttpError> {
    let mut previews = Map::new();
    for kind in plan.previews() {
        // For the one page that a preview holds.
        manager.memory.reserve(LIST_BYTES).await?;
        let mut sums = ExpirySums::default();
        let counting = plan.preview(manager.client, kind, &mut sums, &|_| ());
        let is_complete = tokio::time::timeout(PREVIEW_TIME_MAX, counting).await.ok().transpose()?.is_some();
        if sums.due > 0 || !is_complete {
            let field = if kind == DueKind::Objects { "due_objects" } else { "due_versions" };
            let found = json!({ "count": sums.due, "bytes": sums.due_bytes, "read": sums.read, "complete": is_complete });
            previews.insert(field.into(), found);
        }
    }
    Ok(previews)
}

async fn commit(
    manager: &Manager<'_>,
    before: &BucketStatus,
    plan: &BucketPlan<'_>,
    options: WantedSettings,
) -> Result<Managed, HttpError> {
    let client = manager.client;
    let suspension = match plan.commit(client).await {
        // The service has no cause for an edit that was derived from other settings.
        Err(Error::Failed(_))
            if bucket_status(client, &before.name).await.is_ok_and(|now| now.settings != before.settings) =>
        {
            return Err(overtaken());
        }
        committed => committed?,
    };
    let mut warnings = Vec::from_iter(suspension.map(String::from));
    warnings.extend(bucket_warning(client, &before.name, &options).await);
    Ok(Managed::Done(json!({ "warnings": warnings })))
}

impl From<EditRefusal> for HttpError {
    fn from(refusal: EditRefusal) -> Self {
        match refusal {
            EditRefusal::Invalid(why) => Self::invalid(why),
            EditRefusal::Missing(why) => Self::new(StatusCode::NOT_FOUND, why),
            EditRefusal::Conflict(why) => Self::new(StatusCode::CONFLICT, why),
        }
    }
}
