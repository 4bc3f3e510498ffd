//! `bucket create`, `list`, `show`, `set`, `prune`, `pause` and `resume`.

mod prune;
mod removal;
mod versioning;
mod view;

use std::time::{SystemTime, UNIX_EPOCH};

use kv_api::buckets::{BucketChange, ExpirySums, is_bucket_name};
use kv_api::names::shell_word;
use kv_api::overview::short_size;
use kv_client::manage::{
    BucketPlan, DueKind, bucket_changes, bucket_questions, bucket_status, bucket_warning, create_bucket,
    existing_bucket,
};
use kv_client::{BucketCalls, BucketStatus, Client, Error};

use self::view::SizedBucket;
use crate::args;
use crate::context::Context;
use crate::exit::{Exit, Failure, failure_with_advice};
use crate::progress::{ProgressLine, Style, Unit, message, warn};
use crate::question::confirm;
use crate::views::count;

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
            let buckets = BucketCalls::new(&client).list(None).await?;
            return view::list(&with_sizes(&client, buckets).await, &mut context.out).map(|()| Exit::Ok);
        }
        args::Bucket::Show(bucket) => {
            let found = with_sizes(&client, vec![find(&client, &bucket.name).await?]).await;
            return found.iter().try_for_each(|it| view::show(it, &mut context.out)).map(|()| Exit::Ok);
        }
        args::Bucket::Set(args) => {
            let before = find(&client, &args.bucket.name).await?;
            let is_confirmed = args.yes;
            let options = args.options();
            let changes = bucket_changes(&options, &before.name, &before.settings)?;
            for question in bucket_questions(&before, &options) {
                message(&question.reason);
                if !is_confirmed {
                    confirm(question.action).await?;
                }
            }
            change(&client, &before, changes, is_confirmed, style).await?;
            warn(bucket_warning(&client, &before.name, &options).await);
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
    let changed = SizedBucket { status: bucket_status(&client, &name).await?, size: None };
    view::show(&changed, &mut context.out).map(|()| Exit::Ok)
}

/// Adds the sizes. The settings need only the first group, so they are shown even if the sizes are not known.
async fn with_sizes(client: &Client, buckets: Vec<BucketStatus>) -> Vec<SizedBucket> {
    let names = Vec::from_iter(buckets.iter().map(|bucket| bucket.name.as_str()));
    let sizes = match BucketCalls::new(client).sizes(&names).await {
        Ok(sizes) => sizes,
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

/// Refuses a bucket that does not exist, so that a misspelt name changes nothing.
async fn find(client: &Client, name: &str) -> Result<BucketStatus, Failure> {
    existing_bucket(client, name).await?.ok_or_else(|| {
        let why = format!(
            "there is no bucket {name}: create it with `kvadmin bucket create {word}`",
            word = shell_word(name)
        );
        Failure::new(Exit::NotFound, why)
    })
}

/// Returns true if the bucket is new.
async fn create(client: &Client, name: &str) -> Result<bool, Failure> {
    create_bucket(client, name).await.map_err(|error| match error {
        Error::Invalid(why) if !is_bucket_name(name) => Failure::new(Exit::Usage, why),
        error => failure_with_advice(error, "you can repeat the command"),
    })
}

/// Makes all changes or none, and only if the settings are still those of `before`.
async fn change(
    client: &Client,
    before: &BucketStatus,
    changes: Vec<BucketChange>,
    is_confirmed: bool,
    style: Style,
) -> Result<(), Failure> {
    let name = &before.name;
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    let plan = BucketPlan::new(before, changes, now)?;
    let mut losses = Vec::new();
    for kind in plan.previews() {
        let progress = ProgressLine::start(style, "preview", Unit::Entries, None);
        let mut sums = ExpirySums::default();
        plan.preview(client, kind, &mut sums, &|entries| progress.advance(entries)).await?;
        let ExpirySums { selected, due, due_bytes, .. } = sums;
        let size = short_size(due_bytes);
        let (note, effect) = match kind {
            DueKind::Objects => (
                format!("objects that expire: {selected}; due now: {due}, with {size}"),
                "delete these objects",
            ),
            DueKind::Versions => (
                format!("due now: {} with {size}", count(due, "old version")),
                "remove these versions permanently",
            ),
        };
        progress.note(&note);
        losses.extend((due > 0).then_some(effect));
    }
    losses.extend(versioning::loss(client, before, plan.after(), style).await?);
    if !losses.is_empty() && !is_confirmed {
        confirm(&losses.join(", and ")).await?;
    }
    let warning = plan.commit(client).await.map_err(|error| {
        failure_with_advice(
            error,
            &format!("`kvadmin bucket show {word}` shows which settings hold", word = shell_word(name)),
        )
    })?;
    warn(warning.map(String::from));
    Ok(())
}
