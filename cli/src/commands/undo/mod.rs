//! `undo`: gives keys the values that they had at a past time, as new versions.
//!
//! One pass over the changed keys shows the changes, and a second one makes them. So memory has a bound. Each
//! write has a condition, and a copy with the bytes of its original counts as done, so a second run finds nothing to do.

mod plan;
mod shown;

use std::cell::RefCell;
use std::pin::pin;

use bytes::Bytes;
use futures::future::LocalBoxFuture;
use futures::{FutureExt as _, Stream, StreamExt as _, TryStreamExt as _, stream};
use kv_api::buckets::{AclMark, BucketSettings, ObjectLabels, split_key};
use kv_api::names::shell_word;
use kv_api::overview::short_size;
use kv_api::versions::{VersionChoice, VersionSubset};
use kv_client::{Batch, BrowseVersions, BucketCalls, Cause, Client, Error, Expect, PutOptions, VersionCalls};
use serde::Serialize;

use self::plan::{UndoPlanner, UndoStep, UndoTerms};
use self::shown::ShownSteps;
use crate::args::Undo;
use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::key_failures::KeyFailures;
use crate::output::Output;
use crate::progress::{ProgressLine, Style, Unit, message};
use crate::question::confirm;
use crate::tree::{BYTES_MAX, Budget, STREAM_BYTES};
use crate::version_list::list_versions;
use crate::versions::{has_content, no_such_version};
use crate::{keys, store_clock, views};

/// Maximum number of keys that are changed at the same time.
const PARALLEL: usize = 32;
/// Maximum number of deletes that are named before the question, and that of other changes.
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
    /// Their versions have changed since the command began.
    skipped: u64,
    failed: u64,
    /// Their state of that time is not fully known, or cannot be set.
    incomplete: u64,
    /// Length of the copied values.
    bytes: u64,
}

impl Tally {
    fn add(&mut self, step: &UndoStep) {
        if step.is_overtaken {
            self.skipped += 1;
            return;
        }
        self.bytes += step.wanted.as_ref().map_or(0, |wanted| wanted.stored.value_bytes);
        match (&step.wanted, step.expect) {
            (None, _) => self.deleted += 1,
            (Some(_), Expect::Absent) => self.restored += 1,
            (Some(_), _) => self.reverted += 1,
        }
    }

    fn changes(&self) -> u64 {
        self.restored + self.reverted + self.deleted
    }

    fn text(&self) -> String {
        let Self { restored, reverted, deleted, bytes, .. } = self;
        let keys = views::count(self.changes(), "key");
        format!(
            "{keys}: {deleted} deleted, {restored} restored, {reverted} reverted; copies of {}",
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
    let (bucket, _) = split_key(&prefix).filter(|(bucket, _)| !bucket.is_empty()).ok_or_else(|| {
        Failure::new(Exit::Usage, "the prefix must begin with a bucket, as in shop/photos/")
    })?;
    let settings = settings_with_versions(&context.client()?, bucket).await?;
    let client = context.patient_client()?;
    let begun = store_clock::finish_second(&client).await?;
    let to = args.to.seconds(begun);
    if let Some(local) = args.to.as_local_date() {
        let utc = views::seconds(to);
        let why = format!(
            "the date has no zone: write --to {local} for the time of this machine, or --to {utc} for UTC"
        );
        return Err(Failure::new(Exit::Usage, why));
    }
    if to > begun {
        let why = format!("this time is in the future: it is {} now", views::seconds(begun));
        return Err(Failure::new(Exit::Usage, why));
    }
    if !args.accept_gaps {
        check_time(&client, &prefix, to).await?;
    }
    let undoer = Undoer {
        client,
        prefix: prefix.into(),
        terms: UndoTerms {
            settings,
            to,
            begun,
            ignores_checksums: args.ignore_checksums,
            accepts_gaps: args.accept_gaps,
        },
        budget: Budget::new(PARALLEL, BYTES_MAX),
    };
    let (mut tally, shown) = undoer.preview(args.dry_run, context.progress(), &mut context.out).await?;
    let incomplete = tally.incomplete;
    let mut failures = KeyFailures::default();
    let mut text = format!("going back to {} changes {}", views::seconds(to), tally.text());
    if tally.changes() == 0 {
        keys::check_prefix(&undoer.client, &undoer.prefix).await?;
        text = format!("nothing to undo since {}", views::seconds(to));
    } else if !args.dry_run {
        message(&text);
        if !args.yes {
            confirm("make these changes").await?;
        }
        // Before the first change, because a signal may end the process.
        message(&format!("to undo this: {}", undoer.command(begun)));
        let progress =
            ProgressLine::start(context.progress(), "undo", Unit::Operations, Some(tally.changes()));
        let applied = undoer.apply(shown, &mut failures, &progress).await;
        tally = applied.map_err(|failure| failure.and("; to go on: ").and(&undoer.command(to)))?;
        tally.incomplete = incomplete;
        text = format!("changed {}", tally.text());
    }
    let json = UndoJson {
        tally: &tally,
        dry_run: args.dry_run,
        to: views::seconds(to),
        undo_to: views::seconds(begun),
    };
    context.out.result(&json, &text)?;
    let has_gaps = incomplete > 0 && !args.accept_gaps;
    if has_gaps {
        message(&format!(
            "{} cannot get the whole state of that time: check their values, tags and ACLs. \
             With --accept-gaps, a key whose version is missing gets an older one, or is deleted",
            views::count(incomplete, "key")
        ));
    }
    if args.dry_run || tally.skipped + tally.failed == 0 {
        return Ok(if has_gaps && !args.dry_run { Exit::Error } else { Exit::Ok });
    }
    let left = views::count(tally.skipped + tally.failed, "key");
    message(&format!(
        "{left} not undone; to try again, and replace what clients have written: {}",
        undoer.command(to)
    ));
    Ok(failures.exit())
}

/// Keys that need a warning.
#[derive(Default)]
struct NotableKeys {
    count: u64,
    first: Option<Bytes>,
}

impl NotableKeys {
    fn add_if(&mut self, is_notable: bool, step: &UndoStep) {
        if is_notable && !step.is_overtaken {
            self.count += 1;
            self.first.get_or_insert_with(|| step.key.clone());
        }
    }

    fn text(&self) -> Option<String> {
        Some(format!("{}, such as {}", views::count(self.count, "key"), keys::format(self.first.as_ref()?)))
    }
}

fn line_of(step: &UndoStep) -> String {
    let public = if step.publishes && !step.is_overtaken { " (public)" } else { "" };
    format!("{:<9}{}{public}", step.name(), keys::format(&step.key))
}

/// Refuses a time for which the nodes would not list these keys, because the bucket lacks their versions.
async fn check_time(client: &Client, prefix: &[u8], to: u64) -> Result<(), Failure> {
    let past = BrowseVersions::prefix(Bytes::copy_from_slice(prefix)).at(to).page_entries(1);
    match VersionCalls::new(client).pages(past).try_next().await {
        Err(error) if error.cause() == Some(Cause::BucketState) => Err(Failure::new(
            Exit::Refused,
            format!(
                "{error}. Choose a later time, or restore a backup. With --accept-gaps, a key whose version is missing gets an \
                 older one, or is deleted"
            ),
        )),
        listed => Ok(listed.map(drop)?),
    }
}

async fn settings_with_versions(client: &Client, bucket: &str) -> Result<BucketSettings, Failure> {
    let listed = match BucketCalls::new(client).list(Some(bucket)).await.map_err(Failure::from) {
        Err(failure) if failure.exit == Exit::Refused => {
            return Err(failure.and(
                ". An undo checks the settings of the bucket, so it needs a user of the whole bucket; the data browser \
                 restores single files without that",
            ));
        }
        listed => listed?.pop(),
    };
    let settings = listed.map(|status| status.settings).unwrap_or_default();
    let set_up = format!("`kvadmin bucket set {word} --keep-versions 30d`", word = shell_word(bucket));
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
    terms: UndoTerms,
    budget: Budget,
}

impl Undoer {
    fn command(&self, to: u64) -> String {
        format!(
            "kvadmin undo {} --to {}{}{}",
            keys::for_shell(&self.prefix),
            views::seconds(to),
            if self.terms.ignores_checksums { " --ignore-checksums" } else { "" },
            if self.terms.accepts_gaps { " --accept-gaps" } else { "" }
        )
    }

    /// Returns the steps after their comparison.
    fn compared_steps(&self, progress: &ProgressLine) -> impl Stream<Item = Result<UndoStep, Error>> {
        self.steps(Some(progress)).map_ok(|step| self.compared(step).map(Ok)).try_buffered(PARALLEL)
    }

    fn steps(&self, progress: Option<&ProgressLine>) -> impl Stream<Item = Result<UndoStep, Error>> {
        let mut planner = UndoPlanner::new(&self.terms);
        let versions = list_versions(
            &self.client,
            self.prefix.clone(),
            VersionSubset::ChangedAfter(self.terms.to),
            progress,
        );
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

    /// Makes a step idle if the key has the wanted bytes already. A value that cannot be read counts as different.
    #[inline(never)]
    fn compared(&self, mut step: UndoStep) -> LocalBoxFuture<'_, UndoStep> {
        Box::pin(async move {
            let Some((id, wanted)) = step.lookalike.zip(step.wanted.as_ref()) else { return step };
            let _share = self.budget.take(wanted.stored.value_bytes.min(STREAM_BYTES)).await;
            let open = |id| {
                VersionCalls::new(&self.client).open(step.key.clone(), VersionChoice::Id(id), 0..u64::MAX)
            };
            if let Ok(Some((_, value))) = open(id).await
                && let Ok(Some((_, original))) = open(wanted.facts.id).await
            {
                step.is_idle = matches!(has_content(value, original.err_into()).await, Ok(Ok(true)));
            }
            step
        })
    }

    /// Prints the changes, the deletes first.
    async fn preview(
        &self,
        names_all: bool,
        style: Style,
        out: &mut Output,
    ) -> Result<(Tally, ShownSteps), Failure> {
        let progress = ProgressLine::start(style, "preview", Unit::Entries, None);
        let mut tally = Tally::default();
        let mut shown = ShownSteps::default();
        let mut others = Vec::new();
        let mut beside_folder = NotableKeys::default();
        let mut steps = pin!(self.compared_steps(&progress));
        while let Some(step) = steps.try_next().await? {
            tally.incomplete += u64::from(step.gap.is_some());
            if let Some(gap) = step.gap.filter(|_| names_all || tally.incomplete <= NAMED_MAX) {
                progress.note(&format!("{}: {}", keys::format(&step.key), gap.text()));
            }
            if step.is_idle {
                continue;
            }
            tally.add(&step);
            shown.add(&step);
            let after_prefix = step.key.get(self.prefix.len());
            beside_folder.add_if(
                !self.prefix.ends_with(b"/") && after_prefix.is_some_and(|next| *next != b'/'),
                &step,
            );
            if !step.deletes() {
                others.extend((others.len() < NAMED_MAX as usize).then(|| line_of(&step)));
            } else if !out.is_json() && (names_all || tally.deleted <= NAMED_MAX) {
                progress.print(out, &line_of(&step))?;
            }
        }
        if !out.is_json() {
            self.print_rest(&tally, &others, names_all, &progress, out).await?;
        }
        if let Some(keys) = beside_folder.text() {
            let folder = keys::format(&self.prefix) + "/";
            progress.note(&format!(
                "warning: the prefix has no slash at its end, so this also changes {keys}. For the folder alone, write {folder}"
            ));
        }
        if !names_all && tally.incomplete > NAMED_MAX {
            let more = views::count(tally.incomplete - NAMED_MAX, "more key");
            progress.note(&format!("{more} cannot get the whole state of that time; --dry-run names all"));
        }
        Ok((tally, shown))
    }

    /// Prints what follows the named deletes. `others`: the lines of the first other changes.
    async fn print_rest(
        &self,
        tally: &Tally,
        others: &[String],
        names_all: bool,
        progress: &ProgressLine,
        out: &mut Output,
    ) -> Result<(), Failure> {
        let more =
            |count: u64, noun| format!("...      and {}; --dry-run lists all", views::count(count, noun));
        if !names_all && tally.deleted > NAMED_MAX {
            progress.print(out, &more(tally.deleted - NAMED_MAX, "more delete"))?;
        }
        let unnamed = tally.restored + tally.reverted + tally.skipped - others.len() as u64;
        if names_all && unnamed > 0 {
            let mut steps = pin!(self.compared_steps(progress));
            while let Some(step) = steps.try_next().await? {
                if !step.is_idle && !step.deletes() {
                    progress.print(out, &line_of(&step))?;
                }
            }
        } else {
            others.iter().try_for_each(|line| progress.print(out, line))?;
            if unnamed > 0 {
                progress.print(out, &more(unnamed, "more key"))?;
            }
        }
        out.finish()
    }

    async fn apply(
        &self,
        shown: ShownSteps,
        failures: &mut KeyFailures,
        progress: &ProgressLine,
    ) -> Result<Tally, Failure> {
        let mut tally = Tally::default();
        let shown = RefCell::new(shown);
        {
            let change = async |step| {
                let mut step = self.compared(step).await;
                if step.is_idle {
                    return Ok(None);
                }
                step.is_overtaken |= !shown.borrow_mut().take(&step);
                Ok(Some((self.write(&step).await, step)))
            };
            let writes = self.steps(None).map_ok(&change).try_buffer_unordered(PARALLEL);
            let mut writes = pin!(writes.try_filter_map(|written| std::future::ready(Ok(written))));
            while let Some((written, step)) = writes.try_next().await? {
                match written {
                    Ok(true) => {
                        failures.add_success();
                        tally.add(&step);
                    }
                    Ok(false) => {
                        let key = keys::format(&step.key);
                        progress
                            .note(&format!("{key}: skipped, because its versions have changed meanwhile"));
                        tally.skipped += 1;
                    }
                    Err(failure) => progress.note(&failures.add(&keys::format(&step.key), failure)?),
                }
                progress.advance(1);
            }
        }
        let missed = shown.into_inner().missed_copies();
        if missed > 0 {
            progress.note(&format!(
                "{}: skipped, because versions were removed meanwhile",
                views::count(missed, "key")
            ));
        }
        Ok(Tally { skipped: tally.skipped + missed, failed: failures.count(), ..tally })
    }

    /// Returns false if a client has changed the key.
    #[inline(never)]
    fn write<'a>(&'a self, step: &'a UndoStep) -> LocalBoxFuture<'a, Result<bool, Failure>> {
        Box::pin(async move {
            let UndoStep { key, expect, wanted, is_overtaken, .. } = step;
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
                    let mut attributes = ObjectLabels::attributes_of_copy(&stored.attributes, id)
                        .unwrap_or_else(|| stored.attributes.clone());
                    if step.publishes {
                        let acl = AclMark::of(&stored.attributes).and_then(AclMark::for_restore);
                        attributes =
                            ObjectLabels::changed_in(&attributes, &|labels| ObjectLabels { acl, ..labels })
                                .ok_or_else(|| Failure::error("its attributes leave no space for its ACL"))?;
                    }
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
