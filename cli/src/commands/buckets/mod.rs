//! `bucket create`, `list`, `show`, `set`, `prune`, `pause` and `resume`.

mod edits;
mod prefixes;
mod preview;
mod prune;
mod removal;
mod view;

use std::time::{SystemTime, UNIX_EPOCH};

use futures::TryStreamExt as _;
use kv_api::buckets::{
    BUCKET_NAME_RULE, BucketChange, BucketEdit, BucketSettings, LifecycleRule, is_bucket_name, prefix_of,
};
use kv_client::{Batch, Browse, BucketCalls, BucketStatus, Client, Error, Expect};

use self::preview::RulePreview;
use self::view::SizedBucket;
use super::protection;
use crate::args;
use crate::context::Context;
use crate::exit::{Exit, Failure, failure_of_new_call, failure_with_advice};
use crate::progress::{Style, message};

/// Runs the command.
///
/// # Errors
/// The cluster refuses, or no node answers.
pub async fn run(command: args::Bucket, context: &mut Context) -> Result<Exit, Failure> {
    let client = context.client()?;
    let style = context.progress();
    let name = match command {
        args::Bucket::Create(bucket) => {
            let is_new = create(&client, &bucket.name).await?;
            return view::created(&bucket.name, is_new, &mut context.out).map(|()| Exit::Ok);
        }
        args::Bucket::List => {
            let buckets =
                BucketCalls::new(&client).list_with_limits(None).await.map_err(failure_of_new_call)?;
            return view::list(&with_sizes(&client, buckets).await, &mut context.out).map(|()| Exit::Ok);
        }
        args::Bucket::Show(bucket) => {
            let found = with_sizes(&client, vec![find(&client, &bucket.name).await?]).await;
            return found.iter().try_for_each(|it| view::show(it, &mut context.out)).map(|()| Exit::Ok);
        }
        args::Bucket::Set(args) => {
            let before = find(&client, &args.bucket.name).await?;
            prefixes::warn_of_slips(&before.name, args.public.iter().chain(&args.expire));
            change(&client, &before, edits::changes(&args, &before.settings)?, args.yes, style).await?;
            if args.keep_versions.is_some_and(|time| time != args::KeepVersions::Off) {
                protection::warn_of_removers(&client, &before.name).await;
            }
            if args.object_lock && args.retention_max.or(before.settings.retention_max).is_none() {
                message(&protection::unlimited_locks(&before.name));
            }
            before.name
        }
        args::Bucket::Prune(args) => {
            return match find(&client, &args.bucket.name).await {
                // The user of a folder may not read the settings, but may remove its versions.
                Err(failure) if failure.exit != Exit::Refused => Err(failure),
                _ => prune::run(&args, context).await,
            };
        }
        args::Bucket::Pause(bucket) => {
            let is_confirmed = false;
            change(
                &client,
                &find(&client, &bucket.name).await?,
                vec![BucketChange::Pause(true)],
                is_confirmed,
                style,
            )
            .await?;
            bucket.name
        }
        args::Bucket::Resume { bucket, yes } => {
            change(
                &client,
                &find(&client, &bucket.name).await?,
                vec![BucketChange::Pause(false)],
                yes,
                style,
            )
            .await?;
            bucket.name
        }
    };
    let changed = SizedBucket { status: settings_of(&client, &name).await?, size: None };
    view::show(&changed, &mut context.out).map(|()| Exit::Ok)
}

/// Adds the sizes. The settings need only the first group, so they are shown even if the sizes are not known.
async fn with_sizes(client: &Client, buckets: Vec<BucketStatus>) -> Vec<SizedBucket> {
    let names = Vec::from_iter(buckets.iter().map(|bucket| bucket.name.as_str()));
    let sizes = match BucketCalls::new(client).sizes(&names).await {
        Ok(sizes) => sizes,
        // An older node.
        Err(Error::Protocol { .. }) => Vec::new(),
        Err(error) => {
            message(&format!("warning: the sizes are not known: {error}"));
            Vec::new()
        }
    };
    if sizes.contains(&None) {
        message("a bucket without a size is being counted: repeat the command later");
    }
    let sizes = sizes.into_iter().chain(std::iter::repeat(None));
    buckets.into_iter().zip(sizes).map(|(status, size)| SizedBucket { status, size }).collect()
}

/// Returns the settings of a bucket, which need not exist.
async fn settings_of(client: &Client, name: &str) -> Result<BucketStatus, Failure> {
    let listed =
        BucketCalls::new(client).list_with_limits(Some(name)).await.map_err(failure_of_new_call)?.pop();
    Ok(listed.unwrap_or_else(|| BucketStatus {
        name: name.into(),
        settings: BucketSettings::default(),
        used_bytes: None,
    }))
}

/// Returns the settings of a bucket that exists: one that has settings, or any key.
async fn look_up(client: &Client, name: &str) -> Result<Option<BucketStatus>, Failure> {
    let status = settings_of(client, name).await?;
    let exists = status.settings != BucketSettings::default()
        || client.browse_stored(Browse::prefix(prefix_of(name)).limit(1)).try_next().await?.is_some();
    Ok(exists.then_some(status))
}

/// Refuses a bucket that does not exist, so that a misspelt name changes nothing.
async fn find(client: &Client, name: &str) -> Result<BucketStatus, Failure> {
    look_up(client, name).await?.ok_or_else(|| {
        let why = format!("there is no bucket {name}: create it with `kvadmin bucket create {name}`");
        Failure::new(Exit::NotFound, why)
    })
}

/// Writes the empty key `NAME/` unless it exists, as `CreateBucket` of S3 does. Returns true if the bucket is new.
async fn create(client: &Client, name: &str) -> Result<bool, Failure> {
    let existed = look_up(client, name).await?.is_some();
    if !existed && !is_bucket_name(name) {
        return Err(Failure::new(
            Exit::Usage,
            format!("cannot create the bucket {name}: {BUCKET_NAME_RULE}"),
        ));
    }
    let marker = prefix_of(name);
    // A write would fail on a full disk, or over the quota, although nothing is missing.
    if existed && client.exists(marker.clone()).await? {
        return Ok(false);
    }
    // A bucket that has only objects gets the key, too, so that it remains after the last of them is deleted.
    match client.commit(Batch::new().check(marker.clone(), Expect::Absent).put(marker, "")).await {
        Ok(_) => Ok(!existed),
        Err(Error::Refused { .. }) => Ok(false),
        Err(Error::Denied(_)) if existed => Ok(false),
        Err(error) => Err(failure_with_advice(error, "you can repeat the command")),
    }
}

/// Makes all changes or none, and only if the settings are still those of `before`.
async fn change(
    client: &Client,
    before: &BucketStatus,
    changes: Vec<BucketChange>,
    is_confirmed: bool,
    style: Style,
) -> Result<(), Failure> {
    let BucketStatus { name, settings, .. } = before;
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    let edit = BucketEdit::derived_from(settings, changes);
    let after = edit
        .clone()
        .apply(name, settings, now)
        .map_err(|error| Failure::new(Exit::Usage, error.to_string()))?;
    if let Some(why) = after.retention_conflict() {
        return Err(Failure::new(Exit::Refused, why));
    }
    let is_new =
        |rule: &&LifecycleRule| rule.deletes_objects() && !settings.active_rules().any(|old| old == *rule);
    let new_rules: Vec<_> = after.active_rules().filter(is_new).cloned().collect();
    let preview = RulePreview { client, bucket: name, now, style };
    if !new_rules.is_empty() && preview.show_objects(&new_rules).await? > 0 && !is_confirmed {
        return Err(Failure::new(Exit::Refused, "nothing was changed: add --yes to delete these objects"));
    }
    let is_stricter = |rule: &&LifecycleRule| {
        rule.noncurrent_days.is_some()
            && !settings.active_rules().any(|old| {
                (&old.filter, old.noncurrent_versions) == (&rule.filter, rule.noncurrent_versions)
                    && old.noncurrent_days.is_some()
                    && old.noncurrent_days <= rule.noncurrent_days
            })
    };
    let stricter: Vec<_> = after.active_rules().filter(is_stricter).collect();
    if settings.versioning.is_some()
        && !stricter.is_empty()
        && preview.show_versions(&stricter).await? > 0
        && !is_confirmed
    {
        return Err(Failure::new(
            Exit::Refused,
            "nothing was changed: add --yes to remove these versions permanently",
        ));
    }
    BucketCalls::new(client).change(name, &edit).await.map_err(|error| match error {
        Error::Protocol { .. } => failure_of_new_call(error),
        _ => failure_with_advice(error, &format!("`kvadmin bucket show {name}` shows which settings hold")),
    })?;
    let is_suspended = |settings: &BucketSettings| settings.versioning.is_some_and(|it| it.is_suspended);
    if is_suspended(&after) && !is_suspended(settings) {
        message(
            "warning: from now on, a put or a delete destroys the version null of its key, which may be the value from \
             before versioning",
        );
    }
    Ok(())
}
