//! `backup`: creates, lists, verifies and prunes backups in object storage.

use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use futures::future::LocalBoxFuture;
use futures::stream::FuturesUnordered;
use futures::{StreamExt as _, TryStreamExt as _};
use kv_api::admin::{BackupFile, READ_BYTES_MAX};
use kv_api::backups::BackupOutcome;
use kv_api::overview::short_size;
use kv_objects::{KeyRing, StorageUrl};
use kv_vfs::{RealVfs, Vfs as _};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep_until};
use xxhash_rust::xxh3::{Xxh3, xxh3_64};

use super::{backup_damage, backup_job};
use crate::args::{Backup, Keep};
use crate::backup::lease::Lease;
use crate::backup::records::RecordedTarget;
use crate::backup::retention::{
    self, BackupRetention, RulesByBackup, clock_warnings, is_ahead, new_name, start_time,
};
use crate::backup::sources::BackupSource;
use crate::backup::successors::{SuccessorFindings, SuccessorSearch};
use crate::backup::target::Target;
use crate::backup::verification::{BackupFindings, BackupVerification};
use crate::backup::{self, BACKUPS, Catalogue, GroupBackup, MissingPart, StoredFile, StoredParts};
use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::output::{Align, TextTable};
use crate::progress::{ProgressLine, TOTAL_FOLLOWS, Unit, message};
use crate::question::confirm;
use crate::views::{self, count};

type FilesBySource = Vec<Vec<StoredFile>>;

/// Number of objects that are deleted before a prune checks its lease again.
const DELETED_AT_ONCE: usize = 1_000;

/// Runs the command.
///
/// # Errors
/// The node or the target cannot be read or written, or a catalogue is damaged.
pub async fn run(command: Backup, context: &mut Context) -> Result<Exit, Failure> {
    match command {
        Backup::Create { target, rate, init, plain, every } => {
            let keys = target.keys()?;
            let recorded = RecordedTarget::at(&target.url)?;
            if let Some(period) = every {
                recorded.expect_every(period, context).await;
            }
            let request =
                BackupRequest { url: &target.url, keys, allows_plain: plain.plain, rate, init, run: None };
            let catalogue = create(&request, context).await?;
            let outcome = if catalogue.has_damage { BackupOutcome::Damaged } else { BackupOutcome::Copied };
            recorded.record(&catalogue, outcome, context).await;
            Ok(if catalogue.has_damage { Exit::Corruption } else { Exit::Ok })
        }
        Backup::Run(job) => Box::pin(backup_job::run(&job, context)).await,
        Backup::Forget { target } => backup_job::forget(&target, context).await,
        Backup::List(target) => list(&Target::open(&target.url)?, context).await,
        Backup::Verify { target, at } => {
            verify(&Target::open(&target.url)?.with_keys(target.keys()?), at, context).await
        }
        Backup::Prune { target, keep, dry_run, yes } => {
            let target = Target::open(&target.url)?.with_keys(target.keys()?);
            prune(&target, retention(&keep), BTreeSet::new(), dry_run, yes, context).await
        }
    }
}

async fn list(target: &Target, context: &mut Context) -> Result<Exit, Failure> {
    let mut documents = Vec::new();
    let columns = [
        ("BACKUP", Align::Left),
        ("CLUSTER", Align::Left),
        ("LOG TIME", Align::Left),
        ("NODE", Align::Right),
        ("REVISION", Align::Right),
        ("FILES", Align::Right),
        ("SIZE", Align::Right),
    ];
    let mut table = TextTable::new(&columns);
    let (mut exit, mut listed) = (Exit::Ok, Vec::new());
    for backup in target.backups().await? {
        let found = match target.try_listed(&backup).await? {
            Ok(found) => found,
            Err(failure) => {
                if exit != Exit::Corruption {
                    exit = failure.exit;
                }
                message(&failure.to_string());
                documents.push(unread_json(&backup, &failure));
                continue;
            }
        };
        if context.out.is_json() {
            let json = json!({
                "backup": found.backup,
                "created": found.created,
                "cluster_id": found.cluster_id,
                "node_id": found.node_id,
                "applied": found.applied,
                "revision": found.revision,
                "log_time": found.log_time,
                "files": found.all_files().count(),
                "bytes": found.bytes(),
                "damage": null,
                "has_damage": found.has_damage,
                "key_id": found.key_id,
            });
            documents.push(with_groups(json, &found));
        } else {
            table.row(&mut context.out, row(found.backup.clone(), &found))?;
            for GroupBackup { group, catalogue, .. } in &found.groups {
                table.row(&mut context.out, row(format!("  group {group}"), catalogue))?;
            }
        }
        if found.has_damage {
            message(&format!("backup {backup} had damage when it was made"));
        }
        listed.push(Catalogue { files: Vec::new(), groups: Vec::new(), ..found });
    }
    if context.out.is_json() {
        context.out.json(&documents)?
    } else {
        table.end(&mut context.out)?
    }
    clock_warnings(listed.iter(), now()?).iter().for_each(|warning| message(warning));
    let is_named_ahead =
        |found: &&Catalogue| start_time(&found.backup).is_some_and(|time| is_ahead(time, found.created));
    if let Some(found) = listed.iter().rfind(is_named_ahead) {
        message(&format!(
            "backup {} has a later time in its name than its date, {}: names never go back, also after a wrong clock. \
             `-o json` shows the date of each backup as `created`",
            found.backup,
            views::seconds(found.created)
        ));
    }
    Ok(exit)
}

fn row(name: String, found: &Catalogue) -> Vec<String> {
    let of_cluster = |number| views::or_dash(found.groups.is_empty().then_some(number));
    vec![
        name,
        found.short_cluster(),
        views::seconds(found.log_time),
        of_cluster(found.node_id),
        of_cluster(found.revision),
        found.all_files().count().to_string(),
        short_size(found.bytes()),
    ]
}

/// Adds the groups of a backup to its document, if it has some.
fn with_groups(mut json: Value, found: &Catalogue) -> Value {
    let group_json = |GroupBackup { group, catalogue, .. }: &GroupBackup| {
        let Catalogue { cluster_id, node_id, revision, log_time, files, .. } = catalogue;
        json!({
            "group": group, "cluster_id": cluster_id, "node_id": node_id, "revision": revision, "log_time": log_time,
            "files": files.len(), "bytes": catalogue.bytes(),
        })
    };
    if let Some(fields) = json.as_object_mut().filter(|_| !found.groups.is_empty()) {
        fields.insert("groups".into(), found.groups.iter().map(group_json).collect());
    }
    json
}

/// Returns the entry of a backup whose catalogue cannot be read. It has the same fields as the other entries.
fn unread_json(backup: &str, failure: &Failure) -> Value {
    json!({
        "backup": backup,
        "created": null,
        "cluster_id": null,
        "node_id": null,
        "applied": null,
        "revision": null,
        "log_time": null,
        "files": null,
        "bytes": null,
        "damage": (failure.exit == Exit::Corruption).then(|| failure.to_string()),
        "has_damage": null,
        "key_id": null,
    })
}

pub(super) fn retention(keep: &Keep) -> BackupRetention {
    let [last, daily, weekly, monthly] = [keep.keep, keep.keep_daily, keep.keep_weekly, keep.keep_monthly]
        .map(|number| number.unwrap_or_default() as usize);
    BackupRetention { last, daily, weekly, monthly }
}

/// Deletes the backups that `retention` does not keep. `intact`: files that were just verified. `is_confirmed`: the
/// backups that stay need not be readable.
pub(super) async fn prune(
    target: &Target,
    retention: BackupRetention,
    intact: BTreeSet<&StoredFile>,
    dry_run: bool,
    is_confirmed: bool,
    context: &mut Context,
) -> Result<Exit, Failure> {
    let catalogues = all_catalogues(target).await?;
    let mut rules = retention::rules(&catalogues, retention);
    // This may take long, so it precedes the lease, for which new backups wait.
    let search = SuccessorSearch::new(target, intact, context.progress());
    let SuccessorFindings { damages, lacks_key } =
        Box::pin(search.keep_irreplaceable(&catalogues, &mut rules))
            .await
            .map_err(|failure| failure.and("; nothing was deleted"))?;
    if lacks_key && !is_confirmed {
        message(
            "the backups that stay are encrypted, and may be damaged: to check them, name their key in --key-file",
        );
        if !dry_run {
            confirm("delete older backups without this check").await?;
        }
    }
    let staying = catalogues.iter().filter(|found| stays(&rules, found));
    clock_warnings(staying, now()?).iter().for_each(|warning| message(warning));
    drop(catalogues);
    let unused = if dry_run {
        unused_objects(target, &rules, &BTreeSet::new()).await?
    } else {
        let lease = Lease::of_prune(target).await?;
        let unused = lease.during(delete_old(target, &rules, &lease)).await;
        lease.release().await;
        unused?
    };
    // If there is no backup, but an interrupted one has left parts, the deletion of these parts is a success.
    if rules.is_empty() && unused.is_empty() {
        return Err(target.no_backup());
    }
    let (kept, deleted): (Vec<_>, Vec<_>) = rules.iter().partition(|(_, rules)| !rules.is_empty());
    let deleted: Vec<&String> = deleted.into_iter().map(|(backup, _)| backup).collect();
    let json = json!({
        "deleted_backups": deleted,
        "deleted_objects": unused.len(),
        "kept_backups": kept.iter().map(|(backup, rules)| json!({ "backup": backup, "rules": rules })).collect::<Vec<_>>(),
        "damages": damages,
        "dry_run": dry_run,
    });
    let (to_delete, end) =
        if dry_run { ("would delete", "would be deleted") } else { ("deleted", "deleted") };
    let mut lines: Vec<String> = damages.iter().map(|damage| format!("damaged: {damage}")).collect();
    lines.extend(kept.iter().map(|(backup, rules)| format!("kept {backup} ({})", rules.join(", "))));
    lines.extend(deleted.iter().map(|backup| format!("{to_delete} {backup}")));
    let number = count(deleted.len() as u64, "backup");
    let unused = count(unused.len() as u64, "object");
    lines.push(format!("{number} and {unused} {end}"));
    context.out.result(&json, &lines.join("\n"))?;
    if damages.is_empty() {
        return Ok(Exit::Ok);
    }
    message("backups that stay have damage: `kvadmin backup verify URL` lists all, and says what to do");
    Ok(Exit::Corruption)
}

/// Returns true unless the backup is obsolete. One that is newer than the rules stays, too.
fn stays(rules: &RulesByBackup, backup: &Catalogue) -> bool {
    rules.get(&backup.backup).is_none_or(|rules| !rules.is_empty())
}

/// Reads all catalogues for a prune.
async fn all_catalogues(target: &Target) -> Result<Vec<Catalogue>, Failure> {
    let mut catalogues = Vec::new();
    for backup in target.backups().await? {
        let found = target.try_listed(&backup).await.flatten();
        catalogues.push(found.map_err(|failure| match failure.exit {
            Exit::NotFound => failure.and("; another prune has just deleted it: run this one again"),
            Exit::Corruption => {
                failure.and("; nothing was deleted: to prune the other backups, delete this catalogue first")
            }
            _ => failure.and("; nothing was deleted"),
        })?);
    }
    Ok(catalogues)
}

/// Returns the objects with parts that no remaining backup needs. `in_use`: folders that running backups may use.
async fn unused_objects(
    target: &Target,
    rules: &RulesByBackup,
    in_use: &BTreeSet<String>,
) -> Result<Vec<String>, Failure> {
    let catalogues = all_catalogues(target).await?;
    let kept: Vec<_> = catalogues.iter().filter(|found| stays(rules, found)).collect();
    let objects = target.list(backup::FILES).await?.into_iter().map(|object| object.name).collect();
    Ok(backup::unused_objects(objects, &kept, in_use))
}

/// Deletes the obsolete backups, and the parts that no other backup needs. Returns the objects of these parts.
#[inline(never)]
fn delete_old<'a>(
    target: &'a Target,
    rules: &'a RulesByBackup,
    lease: &'a Lease,
) -> LocalBoxFuture<'a, Result<Vec<String>, Failure>> {
    Box::pin(async move {
        // Read the leases before the catalogues: a running backup writes its catalogue before it ends its lease. So
        // its files are in `in_use`, or in its catalogue.
        let in_use = lease.folders_in_use().await?;
        let unused = unused_objects(target, rules, &in_use).await?;
        let old: Vec<_> = rules.iter().filter(|(_, rules)| rules.is_empty()).collect();
        lease.check()?;
        // Delete the catalogues first, and make the deletion durable. So no catalogue names a deleted part, even after
        // a power failure.
        target.delete(old.iter().map(|(backup, _)| format!("{BACKUPS}/{backup}")).collect()).await?;
        if !old.is_empty() {
            target.sync_deletions(BACKUPS).await?;
        }
        for names in unused.chunks(DELETED_AT_ONCE) {
            lease.check()?;
            target.delete(names.to_vec()).await?;
        }
        // `other_prunes` also deletes the leases of killed prunes, for which new backups would wait.
        lease.other_prunes().await?;
        lease.delete_expired().await;
        if !in_use.is_empty() {
            message("a backup is being written, or was interrupted lately: its files were kept");
        }
        Ok(unused)
    })
}

/// Number of parts that are copied at the same time. Each needs memory for one or two parts.
const PARALLEL: usize = 4;
/// Number of parts after which the node may free the files that are copied or skipped.
const RELEASE_PARTS: usize = 16;
/// Maximum number of times that the target is listed, and the missing parts are copied.
const ROUNDS: usize = 3;

/// Target and options of a new backup.
pub(super) struct BackupRequest<'a> {
    pub url: &'a str,
    pub keys: Option<KeyRing>,
    /// True if a new target may do without keys.
    pub allows_plain: bool,
    /// Maximum number of bytes per second that are read from the nodes.
    pub rate: Option<u64>,
    /// True if the user expects no backup in the target.
    pub init: bool,
    /// See [`Catalogue::run`].
    pub run: Option<u64>,
}

/// A backup in progress.
struct Job<'a> {
    request: &'a BackupRequest<'a>,
    sources: &'a [BackupSource],
    target: Target,
    rate_limit: RateLimit,
}

/// Copies the files of a running node of each group.
pub(super) async fn create(request: &BackupRequest<'_>, context: &mut Context) -> Result<Catalogue, Failure> {
    let BackupRequest { url, init, run, .. } = *request;
    let sources = BackupSource::begin_all(context).await?;
    let damaged_nodes = backup_damage::warn(&sources).await;
    let created = async {
        if !Target::has_backups(url).await? {
            if !init {
                RecordedTarget::at(url)?.require_unexpected(run.is_some(), context).await?;
            }
            if request.keys.is_none() && !request.allows_plain {
                let why = "a new target needs a key, because backups have all data and the secret keys of S3 users: run \
                           `kvadmin key new FILE`, keep a copy of FILE on another machine, and name it in --key-file or \
                           KVADMIN_KEY_FILE. To do without encryption, add --plain, or set KVADMIN_BACKUP_PLAIN=true";
                return Err(Failure::new(Exit::Usage, why));
            }
        }
        // This may create a missing directory. So it comes only after the node has allowed the backup.
        let target = Target::create(url, init)?;
        Job::new(request, &sources, target).run(!damaged_nodes.is_empty(), context).await
    };
    let created = Box::pin(created).await;
    BackupSource::end_all(&sources, created.as_ref().is_err_and(|failure| failure.exit == Exit::Unreachable))
        .await;
    let (catalogue, copied) = created?;
    let Catalogue { backup, node_id, applied, revision, log_time, .. } = &catalogue;
    let (files, bytes) = (catalogue.all_files().count() as u64, catalogue.bytes());
    let json = json!({
        "backup": backup, "node_id": node_id, "applied": applied, "revision": revision, "log_time": log_time,
        "files": files, "bytes": bytes, "copied_bytes": copied, "damaged_nodes": damaged_nodes,
    });
    let files = count(files, "file");
    let subject = match catalogue.groups.len() {
        0 => format!("node {node_id}, up to revision {revision}"),
        groups => format!("all {groups} groups"),
    };
    if let Some(group) = context.global.group {
        message(&format!("this backup has only group {group}: for the whole store, leave out --group"));
    }
    let text = format!(
        "backup {backup} of {subject}\n{files}, {}; {} copied",
        short_size(bytes),
        short_size(copied)
    );
    context.out.result(&with_groups(json, &catalogue), &text)?;
    warn_if_readable(url);
    Ok(catalogue)
}

/// Copies parts of a backup again, as far as the nodes still have their files. `is_damaged` selects them by their objects.
pub(super) async fn copy_again(
    request: &BackupRequest<'_>,
    backup: &Catalogue,
    is_damaged: &dyn Fn(&str) -> bool,
    context: &Context,
) -> Result<(), Failure> {
    let mut damaged = BTreeSet::new();
    for file in backup.all_files() {
        let parts = file.parts().filter(|part| is_damaged(&part.object));
        damaged.extend(parts.map(|part| (file.folder.as_str(), part.offset)));
    }
    let target = Target::open(request.url)?;
    let sources = BackupSource::begin_all(context).await?;
    let job = Job::new(request, &sources, target);
    let copied = job.while_pinned(Box::pin(job.copy_again(&damaged, context))).await;
    BackupSource::end_all(&sources, copied.is_err()).await;
    copied
}

/// Warns if every local user can enter the folder with the data. New files are private, but older ones may not be.
fn warn_if_readable(url: &str) {
    let Ok(url) = url.parse::<StorageUrl>() else { return };
    let Some(directory) = url.directory() else { return };
    let files = directory.join(backup::FILES);
    if [directory, &files].into_iter().all(|dir| RealVfs.permissions(dir).is_ok_and(|mode| mode & 0o001 != 0))
    {
        let files = files.display();
        message(&format!("other users may be able to read the backups in {url}: run chmod o= {files}"));
    }
}

impl<'a> Job<'a> {
    fn new(request: &'a BackupRequest<'a>, sources: &'a [BackupSource], target: Target) -> Self {
        let target = target.with_keys(request.keys.clone());
        Self { request, sources, target, rate_limit: RateLimit::new(request.rate) }
    }
}

impl Job<'_> {
    /// Creates the backup. Returns its catalogue, and the number of bytes that were copied.
    async fn run(&self, has_damage: bool, context: &Context) -> Result<(Catalogue, u64), Failure> {
        let files = self.files().await?;
        let folders: Vec<String> = files.iter().flatten().map(backup::folder).collect();
        let backups = self.target.backups().await?;
        match (self.request.init, backups.is_empty()) {
            (true, false) => {
                let why =
                    "has backups already: leave out --init, so that a disk that is not mounted is noticed";
                return Err(Failure::error(why).of(self.target.location()));
            }
            (false, true) => message(&format!(
                "{} has no backup yet; if it should have some, check the URL, and whether the disk is mounted",
                self.target.location()
            )),
            _ => {}
        }
        self.target.require_same_kind(&backups).await?;
        let now = now()?;
        // A catalogue that cannot be read must not prevent a new backup.
        if let Some(newest) =
            backups.last().filter(|name| start_time(name).is_some_and(|time| is_ahead(time, now)))
            && let Ok(newest) = self.target.catalogue(newest).await
        {
            clock_warnings([&newest].into_iter(), now).iter().for_each(|warning| message(warning));
        }
        let backup = new_name(now, backups.last());
        let lease = Lease::of_backup(&self.target, &backup, &folders).await?;
        let written = lease.during(Box::pin(async {
            let copying = async {
                lease.wait_for_prunes().await?;
                self.copy(&files, context).await
            };
            let (stored, copied) = self.while_pinned(Box::pin(copying)).await?;
            // If this process was suspended, a prune may have deleted some of the parts.
            lease.check()?;
            let catalogue = BackupSource::catalogue(self.sources, stored, &backup, self::now()?);
            let catalogue = Catalogue { has_damage, run: self.request.run, ..catalogue };
            self.target.put_catalogue(&catalogue).await?;
            Ok((catalogue, copied))
        }));
        let written = written.await;
        lease.release().await;
        written
    }

    /// Returns the files of each source, with the identities that they have in the target.
    async fn files(&self) -> Result<Vec<Vec<BackupFile>>, Failure> {
        let mut files = futures::future::try_join_all(self.sources.iter().map(BackupSource::files)).await?;
        self.target.adapt_identities(files.iter_mut().flatten());
        Ok(files)
    }

    /// Does `work`, and keeps the nodes from releasing their files meanwhile.
    async fn while_pinned<T>(&self, work: LocalBoxFuture<'_, Result<T, Failure>>) -> Result<T, Failure> {
        let mut pins: FuturesUnordered<_> = self.sources.iter().map(BackupSource::keep_pinned).collect();
        tokio::select! {
            done = work => done,
            Some(failure) = pins.next() => Err(failure),
        }
    }

    /// Replaces the objects of the parts with these folders and offsets. Needs no lease: a catalogue names them.
    async fn copy_again(&self, damaged: &BTreeSet<(&str, u64)>, context: &Context) -> Result<(), Failure> {
        let progress = ProgressLine::start(context.progress(), "backup", Unit::Bytes, TOTAL_FOLLOWS);
        for (source, files) in self.sources.iter().zip(self.files().await?) {
            let mut parts = backup::missing(&files, &StoredParts::default());
            parts.retain(|part| damaged.contains(&(part.folder.as_str(), part.offset)));
            progress.add_total(parts.iter().map(|part| part.bytes).sum());
            let copies = parts.iter().map(|part| self.copy_part(source, part, &progress));
            futures::stream::iter(copies).buffer_unordered(PARALLEL).try_collect::<()>().await?;
        }
        Ok(())
    }

    /// Copies all parts that the target does not have. Returns the files of each source with the checksums of their parts,
    /// and the number of bytes that were copied.
    #[inline(never)]
    fn copy<'a>(
        &'a self,
        files: &'a [Vec<BackupFile>],
        context: &'a Context,
    ) -> LocalBoxFuture<'a, Result<(FilesBySource, u64), Failure>> {
        Box::pin(async move {
            let progress = ProgressLine::start(context.progress(), "backup", Unit::Bytes, TOTAL_FOLLOWS);
            let mut copied = 0;
            for _ in 0..ROUNDS {
                // A copied part counts only when the target lists it.
                let stored = self.target.stored_parts().await?;
                if let Some(files) = files.iter().map(|files| backup::stored_files(files, &stored)).collect()
                {
                    return Ok((files, copied));
                }
                let mut missing = Vec::new();
                for (source, files) in self.sources.iter().zip(files) {
                    missing.extend(
                        backup::missing(files, &stored)
                            .into_iter()
                            .enumerate()
                            .map(|(turn, part)| (turn, source, part)),
                    );
                }
                // The groups take turns, so that their disks work at the same time.
                missing.sort_by_key(|(turn, ..)| *turn);
                let bytes: u64 = missing.iter().map(|(.., part)| part.bytes).sum();
                progress.add_total(bytes);
                let copies = missing.iter().map(async |(turn, source, part)| {
                    self.copy_part(source, part, &progress).await.map(|()| (*turn, *source, part))
                });
                // A part that is being encrypted keeps neither the node nor the target busy.
                let parallel = PARALLEL + usize::from(self.target.is_encrypted());
                // In order: when a part is done, so are all earlier files of its source.
                let copied_parts = futures::stream::iter(copies).buffered(parallel);
                let release = async |(turn, source, part): (usize, &BackupSource, &MissingPart)| {
                    if turn % RELEASE_PARTS == 0 {
                        source.release_before(&part.file).await;
                    }
                    Ok(())
                };
                copied_parts.try_for_each_concurrent(PARALLEL, release).await?;
                copied += bytes;
            }
            Err(Failure::error("does not list objects that were just written; run the command again later")
                .of(self.target.location()))
        })
    }

    #[inline(never)]
    fn copy_part<'a>(
        &'a self,
        source: &'a BackupSource,
        part: &'a MissingPart,
        progress: &'a ProgressLine,
    ) -> LocalBoxFuture<'a, Result<(), Failure>> {
        Box::pin(async move {
            let (mut hash, mut pieces) = (Xxh3::new(), Vec::new());
            let (mut offset, end) = (part.offset, part.offset + part.bytes);
            while offset < end {
                let length = (end - offset).min(u64::from(READ_BYTES_MAX));
                self.rate_limit.wait(length).await;
                let read = source.read(&part.file, offset, length as u32).await?;
                if read.bytes.len() as u64 != length || xxh3_64(&read.bytes) != read.checksum {
                    let why = format!(
                        "bytes {offset} to {} have changed on the way from the node",
                        offset + length
                    );
                    return Err(Failure::error(why).of(&part.file));
                }
                hash.update(&read.bytes);
                pieces.push(read.bytes);
                offset += length;
                progress.advance(length);
            }
            self.target.put_part(part, format!("{:032x}", hash.digest128()), pieces).await
        })
    }
}

/// Returns the time in seconds since 1970.
fn now() -> Result<u64, Failure> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    now.map(|now| now.as_secs()).map_err(|_| Failure::error("the clock of this machine is before 1970"))
}

/// Limit for the rate of all parallel copies together.
struct RateLimit {
    bytes_per_second: Option<u64>,
    /// Time at which the next read may begin.
    next: Mutex<Instant>,
}

impl RateLimit {
    /// Limits the rate to this many bytes per second; `None`: no limit.
    fn new(bytes_per_second: Option<u64>) -> Self {
        Self { bytes_per_second, next: Mutex::new(Instant::now()) }
    }

    /// Waits until the next `bytes` bytes may be read.
    async fn wait(&self, bytes: u64) {
        let Some(rate) = self.bytes_per_second else { return };
        let start = {
            let mut next = self.next.lock().unwrap_or_else(PoisonError::into_inner);
            let start = (*next).max(Instant::now());
            *next = start + Duration::from_secs_f64(bytes as f64 / rate.max(1) as f64);
            start
        };
        sleep_until(start).await;
    }
}

/// Reads backups, and compares all checksums. `at`: verify only this backup.
async fn verify(target: &Target, at: Option<String>, context: &mut Context) -> Result<Exit, Failure> {
    let backups = match at {
        Some(backup) => vec![backup],
        None => target.backups().await?,
    };
    if backups.is_empty() {
        return Err(target.no_backup());
    }
    let mut verification = BackupVerification::new(target, context.progress());
    let mut damaged_catalogues = Vec::new();
    let mut unverified = 0;
    for backup in &backups {
        match target.try_catalogue(backup).await? {
            Ok(found) => verification.add(&found, &BTreeSet::new()).await?,
            Err(failure) if failure.exit == Exit::Corruption => damaged_catalogues.push(failure.to_string()),
            Err(newer) => {
                message(&format!("not verified: {newer}"));
                unverified += 1;
            }
        }
    }
    let findings = verification.run().await?;
    let exit = report(backups.len() as u64 - unverified, &findings, &damaged_catalogues, context)?;
    Ok(if exit == Exit::Ok && unverified > 0 { Exit::Error } else { exit })
}

/// Prints the result of the verification of `number` backups, with advice.
pub(super) fn report(
    number: u64,
    findings: &BackupFindings,
    damaged_catalogues: &[String],
    context: &mut Context,
) -> Result<Exit, Failure> {
    let BackupFindings { objects, bytes, .. } = *findings;
    let mut damages: Vec<_> = findings.damages().chain(damaged_catalogues).collect();
    damages.sort_unstable();
    let json = json!({ "backups": number, "objects": objects, "bytes": bytes, "damages": damages });
    let mut lines: Vec<String> = damages.iter().map(|damage| format!("damaged: {damage}")).collect();
    let (backups, objects) = (count(number, "backup"), count(objects, "object"));
    lines.push(format!("{backups}, {objects}, {}: {} damaged", short_size(bytes), damages.len()));
    context.out.result(&json, &lines.join("\n"))?;
    if damages.is_empty() {
        return Ok(Exit::Ok);
    }
    if !damaged_catalogues.is_empty() {
        message(
            "a backup cannot be restored without its catalogue, and deleting the catalogue deletes the backup: run \
             `kvadmin backup create URL` for a new one",
        );
    }
    if !findings.copied_damages.is_empty() {
        message(
            "backups have copied damage from their node: run `kvadmin scrub run`, and then `kvadmin backup create URL`; `restore` \
             still gives all intact data of such a backup",
        );
    }
    if !findings.damaged_objects.is_empty() {
        message(
            "files of backups are damaged: delete the listed objects in `files`, and run `kvadmin backup create URL`, which copies \
             them again if the node still has these files",
        );
    }
    Ok(Exit::Corruption)
}
