//! `undo`: gives keys the values that they had at a past time, as new versions.
//!
//! One pass over the versions shows the changes, and a second one makes them. So memory does not grow with the keys. Each
//! write has a condition, and a copy has the identity of its original, so a second run finds nothing to do.

mod plan;

use std::pin::pin;

use bytes::Bytes;
use futures::future::LocalBoxFuture;
use futures::{Stream, StreamExt as _, TryStreamExt as _, stream};
use kv_api::buckets::{BucketSettings, split_key};
use kv_api::overview::short_size;
use kv_api::versions::VersionChoice;
use kv_client::{Batch, BrowseVersions, BucketCalls, Client, Error, Expect, PutOptions, VersionCalls};
use serde::Serialize;

use self::plan::{UndoPlanner, UndoStep, gaps};
use crate::args::Undo;
use crate::context::Context;
use crate::exit::{Exit, Failure, failure_of_new_call};
use crate::output::Output;
use crate::progress::{ProgressLine, Unit, message};
use crate::question::confirm;
use crate::tree::{BYTES_MAX, Budget, STREAM_BYTES};
use crate::versions::{attributes_of_copy, no_such_version};
use crate::{keys, store_clock, views};

/// Maximum number of keys that are changed at the same time.
const PARALLEL: usize = 32;
/// Maximum number of keys that are named before the question.
const NAMED_MAX: u64 = 20;

/// Numbers of keys by their change.
#[derive(Default, Serialize)]
struct Tally {
    /// They were deleted.
    restored: u64,
    /// They had another value.
    reverted: u64,
    /// They did not exist at that time.
    deleted: u64,
    /// Clients have changed them since the command began.
    skipped: u64,
    failed: u64,
    /// Length of the copied values.
    bytes: u64,
}

impl Tally {
    /// Counts a step, and returns its name.
    fn add(&mut self, step: &UndoStep) -> &'static str {
        if step.is_overtaken {
            self.skipped += 1;
            return "skip";
        }
        self.bytes += step.wanted.as_ref().map_or(0, |wanted| wanted.stored.value_bytes);
        let (counter, name) = match (&step.wanted, step.expect) {
            (None, _) => (&mut self.deleted, "delete"),
            (Some(_), Expect::Absent) => (&mut self.restored, "restore"),
            (Some(_), _) => (&mut self.reverted, "revert"),
        };
        *counter += 1;
        name
    }

    fn changes(&self) -> u64 {
        self.restored + self.reverted + self.deleted
    }

    fn text(&self) -> String {
        let Self { restored, reverted, deleted, bytes, .. } = self;
        let keys = views::count(self.changes(), "key");
        format!(
            "{keys}: {restored} restored, {reverted} reverted, {deleted} deleted; copies of {}",
            short_size(*bytes)
        )
    }
}

/// The document of `-o json`.
#[derive(Serialize)]
struct UndoJson<'a> {
    #[serde(flatten)]
    tally: &'a Tally,
    dry_run: bool,
    to: String,
    /// Time for `--to` that undoes this command.
    undo_to: String,
}

/// Runs the command.
///
/// # Errors
/// The bucket keeps no versions, the user does not agree or lacks a right, or no node answers.
pub async fn run(args: Undo, context: &mut Context) -> Result<Exit, Failure> {
    let mut prefix = args.prefix.0;
    if !prefix.contains(&b'/') {
        prefix.push(b'/');
    }
    let (bucket, start) = split_key(&prefix).filter(|(bucket, _)| !bucket.is_empty()).ok_or_else(|| {
        Failure::new(Exit::Usage, "the prefix must begin with a bucket, as in shop/photos/")
    })?;
    let settings = settings_with_versions(&context.client()?, bucket).await?;
    let client = context.patient_client()?;
    let begun = store_clock::finish_second(&client).await?;
    let to = args.to.seconds(begun);
    if to > begun {
        let why = format!(
            "this time is in the future: dates are in UTC, where it is {} now",
            views::seconds(begun)
        );
        return Err(Failure::new(Exit::Usage, why));
    }
    for gap in gaps(&settings, start, to, begun) {
        message(&format!(
            "warning: {gap}. A key whose version of that time is missing gets an older one, or is deleted"
        ));
    }
    let undoer =
        Undoer { client, prefix: prefix.into(), to, begun, budget: Budget::new(PARALLEL, BYTES_MAX) };
    let mut tally = undoer.preview(if args.dry_run { u64::MAX } else { NAMED_MAX }, &mut context.out).await?;
    let mut text = format!("going back to {} changes {}", views::seconds(to), tally.text());
    if tally.changes() == 0 {
        text = format!("nothing to undo since {}{}", views::seconds(to), keys::wildcard_hint(&undoer.prefix));
    } else if !args.dry_run {
        message(&text);
        if !args.yes {
            confirm("make these changes").await?;
        }
        // Before the first change, because a signal may end the process.
        message(&format!("to undo this: {}", undoer.command(begun)));
        let progress =
            ProgressLine::start(context.progress(), "undo", Unit::Operations, Some(tally.changes()));
        let applied = undoer.apply(&progress).await;
        tally = applied.map_err(|failure| failure.and("; to go on: ").and(&undoer.command(to)))?;
        text = format!("changed {}", tally.text());
    }
    let json = UndoJson {
        tally: &tally,
        dry_run: args.dry_run,
        to: views::seconds(to),
        undo_to: views::seconds(begun),
    };
    context.out.result(&json, &text)?;
    if args.dry_run || tally.skipped + tally.failed == 0 {
        return Ok(Exit::Ok);
    }
    let left = views::count(tally.skipped + tally.failed, "key");
    message(&format!(
        "{left} not undone; to try again, and replace what clients have written: {}",
        undoer.command(to)
    ));
    Ok(Exit::Error)
}

async fn settings_with_versions(client: &Client, bucket: &str) -> Result<BucketSettings, Failure> {
    let listed = match BucketCalls::new(client).list(Some(bucket)).await.map_err(failure_of_new_call) {
        Err(failure) if failure.exit == Exit::Refused => {
            return Err(failure.and(
                ". An undo checks the settings of the bucket, so it needs a user of the whole bucket; the data browser \
                 restores single files without that",
            ));
        }
        listed => listed?.pop(),
    };
    let settings = listed.map(|status| status.settings).unwrap_or_default();
    let set_up = format!("`kvadmin bucket set {bucket} --keep-versions 30d`");
    match settings.versioning {
        Some(versioning) if !versioning.is_suspended => Ok(settings),
        Some(_) => Err(Failure::error(format!(
            "the versioning of {bucket} is suspended, so an undo would destroy current values: first run {set_up}"
        ))),
        None => Err(Failure::error(format!(
            "the bucket {bucket} keeps no versions: use `kvadmin restore --prefix` with a backup. {set_up} keeps them from now on"
        ))),
    }
}

struct Undoer {
    client: Client,
    prefix: Bytes,
    to: u64,
    /// Last second before the first pass.
    begun: u64,
    budget: Budget,
}

impl Undoer {
    fn command(&self, to: u64) -> String {
        format!(
            "kvadmin undo '{}' --to {}",
            keys::as_argument(&self.prefix).replace('\'', r"\x27"),
            views::seconds(to)
        )
    }

    fn steps(&self) -> impl Stream<Item = Result<UndoStep, Error>> {
        let mut planner = UndoPlanner::new(self.to, self.begun);
        let versions = VersionCalls::new(&self.client).list(BrowseVersions::prefix(self.prefix.clone()));
        // After an error, the end of the list must not decide that the last key had no older version.
        versions
            .map_ok(Some)
            .chain(stream::iter([Ok(None)]))
            .map(move |listed| {
                if listed.is_err() {
                    planner.add(None);
                }
                listed.map(|version| stream::iter(planner.add(version)).map(Ok))
            })
            .try_flatten()
    }

    async fn preview(&self, named_max: u64, out: &mut Output) -> Result<Tally, Failure> {
        let mut tally = Tally::default();
        let mut steps = pin!(self.steps());
        while let Some(step) = steps.try_next().await? {
            let name = tally.add(&step);
            if out.is_json() {
                continue;
            }
            match (tally.changes() + tally.skipped).saturating_sub(named_max) {
                0 => out.line(&format!("{name:<9}{}", keys::format(&step.key)))?,
                1 => out.line("...      --dry-run lists all")?,
                _ => {}
            }
        }
        if !out.is_json() {
            out.finish()?;
        }
        Ok(tally)
    }

    async fn apply(&self, progress: &ProgressLine) -> Result<Tally, Failure> {
        let writes = self.steps().map_ok(|step| async move { Ok((self.write(&step).await, step)) });
        let mut writes = pin!(writes.try_buffer_unordered(PARALLEL));
        let mut tally = Tally::default();
        while let Some((written, step)) = writes.try_next().await? {
            let key = keys::format(&step.key);
            match written {
                Ok(true) => _ = tally.add(&step),
                Ok(false) => {
                    progress.note(&format!("{key}: skipped, because a client has changed it meanwhile"));
                    tally.skipped += 1;
                }
                // A full disk, a quota or a missing right would stop the other keys, too.
                Err(failure)
                    if failure.cause.is_some()
                        || matches!(failure.exit, Exit::Refused | Exit::Unreachable) =>
                {
                    return Err(failure.of(key));
                }
                Err(failure) => {
                    progress.note(&format!("{key}: {failure}"));
                    tally.failed += 1;
                }
            }
            progress.advance(1);
        }
        Ok(tally)
    }

    /// Returns false if a client has changed the key.
    #[inline(never)]
    fn write<'a>(&'a self, step: &'a UndoStep) -> LocalBoxFuture<'a, Result<bool, Failure>> {
        Box::pin(async move {
            let UndoStep { key, expect, wanted, is_overtaken } = step;
            let written = match wanted {
                _ if *is_overtaken => return Ok(false),
                None => {
                    self.client.commit(Batch::new().check(key.clone(), *expect).delete(key.clone())).await
                }
                Some(wanted) => {
                    let id = wanted.facts.id;
                    let stored = &wanted.stored;
                    let _share = self.budget.take(stored.value_bytes.min(STREAM_BYTES)).await;
                    let opened = VersionCalls::new(&self.client)
                        .open(key.clone(), VersionChoice::Id(id), 0..u64::MAX)
                        .await?;
                    let (_, content) = opened.ok_or_else(|| no_such_version(key, id, false))?;
                    let attributes = attributes_of_copy(&stored.attributes, id)
                        .unwrap_or_else(|| stored.attributes.clone());
                    let options =
                        PutOptions::new().expect(*expect).length(stored.value_bytes).discard_on_error();
                    self.client.put_described(key.clone(), content, options, attributes).await
                }
            };
            match written {
                Ok(_) => Ok(true),
                Err(Error::Refused { .. }) => Ok(false),
                Err(error) => Err(error.into()),
            }
        })
    }
}
