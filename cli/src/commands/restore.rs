//! `restore`: creates a data directory for a new node from a backup.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use futures::future::LocalBoxFuture;
use futures::{StreamExt as _, TryStreamExt as _};
use kv_api::ranges::{FIRST_GROUP, GroupId};
use kv_lsm::cold::ColdOptions;
use kv_lsm::raw::ColdRestore;
use kv_lsm::{ClockOffsets, Environment, Options, StoreError};
use kv_manifest::Manifest;
use kv_manifest::names;
use kv_tools::repair::HoldRule;
use kv_tools::repair::{RestoreOptions, RestoreOutcome, restore_copy};
use kv_vfs::{DirLock, IoMode, LockError, RealVfs, Vfs as _};
use serde_json::json;

use super::repair::{report_json, report_lines};
use crate::args::{ColdUrl, Restore};
use crate::backup::retention::CLOCK_ERROR_SECONDS;
use crate::backup::target::Target;
use crate::backup::{Catalogue, GroupBackup, StoredFile};
use crate::cold_storage;
use crate::context::Context;
use crate::directory_access::access_note;
use crate::exit::{Exit, Failure};
use crate::local::{UnfinishedDirectory, blocking};
use crate::offline::{environment, failure, new_directory};
use crate::progress::{ProgressLine, Unit, message};
use crate::value_disks::{NewHome, ValueDirs};

/// Number of files that are copied at the same time. Each needs memory for one part.
const PARALLEL: usize = 4;

/// Working directory in a mount point.
const IN_MOUNT_POINT: &str = "restore.tmp";

/// Runs the command.
///
/// # Errors
/// The data directory has files, is a link, or is inside another one; there is no backup, or `--at` is required
/// to choose one; an object of the backup is damaged; or a file cannot be read or written.
pub async fn run(args: Restore, context: &mut Context) -> Result<Exit, Failure> {
    let target = Target::open(&args.target.url)?.with_keys(args.target.keys()?);
    let dir = new_directory(&args.data_dir.unwrap_or_default())?;
    let work = working_directory(&dir)?;
    let whole = chosen(&target, args.at.as_deref()).await?;
    let catalogue = one_cluster(&whole, context.global.group)?;
    if args.cold.as_ref().is_some_and(|url| url.to_string() == target.location()) {
        return Err(
            Failure::error("is the place of the backups: cold values need one of their own").of("--cold")
        );
    }
    let cold_url = ColdUrl { url: args.cold.clone(), key_file: args.cold_key_file.clone() };
    let cold = cold_storage::for_new_directory(&cold_url)?;
    if whole.key_id.is_some() && cold_url.url.is_some() && cold_url.key_file.is_none() {
        message("the backup is encrypted, but cold files are not: --cold-key-file encrypts them, too");
    }
    let disks = ValueDirs::check(&args.value_dirs, &dir, &BTreeSet::new())?;
    let moves_files = args.cold.is_some() || disks.is_some();
    let stays = catalogue.files.iter().filter(|file| !moves_files || !file.is_segment());
    let advice = match args.cold {
        None if moves_files => {
            "even with --value-dir, the data directory must hold the tables, the end of the log, and one more segment file: \
             use a larger disk"
        }
        None => {
            "with --cold URL or --value-dir PATH, values that do not fit go to object storage or to value disks"
        }
        Some(_) => {
            "even with --cold, the disk must hold the tables, the end of the log, and one more segment file: use a \
             larger disk"
        }
    };
    check_space(&work, stays.map(|file| file.bytes).sum())
        .map_err(|failure| failure.and("; ").and(advice))?;
    kv_vfs::create_dir(&RealVfs, &work)?;
    if RealVfs.exists(&dir)? {
        RealVfs.copy_owner(&dir, &work)?;
    }
    let lock = lock(&work)?;
    // Declared after the lock, and so dropped before it: after a failure, the directory is deleted while it is
    // still locked.
    let unfinished = UnfinishedDirectory::new(work.clone());
    let node = args.node_id.unwrap_or(catalogue.node_id);
    // A repair reads the objects of the copy, so its result gets another folder.
    let create_home = || disks.as_ref().map(|disks| disks.create_home(&work)).transpose();
    let disks_of_copy = create_home()?;
    let disks_of_repaired = create_home()?;
    let cold_of_repaired = disks_of_repaired.as_ref().map_or_else(
        || ColdOptions { home: rand::random(), seed: rand::random(), ..cold.clone() },
        NewHome::options,
    );
    let cold = disks_of_copy.as_ref().map_or(cold, NewHome::options);
    if let Some(set) = &cold.disks {
        check_space(&work, catalogue.bytes().saturating_sub(set.added_space(0).available)).map_err(|_| {
            let bytes = catalogue.bytes();
            Failure::error(format!(
                "the backup has {bytes} bytes, which do not fit on these disks: add a --value-dir"
            ))
        })?;
    }
    let store = Options { cold: cold_of_repaired, ..Options::default() };
    let home_of_copy = cold.home;
    let home_of_repaired = store.cold.home;
    let options =
        RestoreOptions { node_id: node, store, hold: HoldRule::AnyLoss, ..RestoreOptions::default() };
    let advised = |failure: Failure| failure.on_full_disk(advice);
    let RestoreOutcome { restored, repair, .. } =
        fill(&target, catalogue, &work, options, cold, context).await.map_err(advised)?;
    let home = if repair.is_some() { home_of_repaired } else { home_of_copy };
    let cold_files = match if repair.is_some() { disks_of_repaired } else { disks_of_copy } {
        Some(on_disks) => {
            on_disks.record_in(&work).map_err(advised)?;
            let cold_files = cold_storage::cold_files(&work)?;
            on_disks.keep();
            cold_files
        }
        None => cold_storage::record_home(&work, home).map_err(advised)?,
    };
    // All data is durable, so the directory gets its final name.
    if work.starts_with(&dir) {
        move_files(&work, &dir)?;
        drop(unfinished);
    } else {
        RealVfs.rename(&work, &dir)?;
        unfinished.keep();
    }
    drop(lock);
    RealVfs.sync_dir(dir.parent().unwrap_or(&dir))?;
    let access = access_note(&dir);
    let dir = dir.display();
    let setting = match &disks {
        Some(disks) => disks.node_setting() + " ",
        None if cold_files > 0 => cold_storage::node_settings(&cold_url),
        None => String::new(),
    };
    let next =
        format!("{setting}kvnode --data-dir {dir} --node-id {node} --listen HOST:PORT --http HOST:PORT");
    let Catalogue { backup, revision, .. } = catalogue;
    let mut json = json!({
        "backup": backup, "data_dir": dir.to_string(), "node_id": node, "revision": revision, "next": next,
        "applied": restored.applied.map(|at| at.index), "log_time": u64::from(restored.time), "cold_files": cold_files,
    });
    let mut lines = vec![
        format!("restored backup {backup}, up to revision {revision}, to {dir}"),
        format!("Start it without --initial-cluster and --join: {next}"),
        format!(
            "To add nodes: kvnode --data-dir EMPTY --node-id N --listen HOST:PORT --join HOST:PORT-OF-NODE-{node}"
        ),
    ];
    if let Some((note, fields)) = access.zip(json.as_object_mut()) {
        lines.push(format!("note: {note}"));
        fields.insert("access".into(), note.into());
    }
    if let Some((group, fields)) = context.global.group.zip(json.as_object_mut()) {
        fields.insert("group".into(), group.into());
        fields.insert("groups".into(), whole.groups.iter().map(|part| part.group).collect());
        lines.extend(steps_to_attach(&whole, group));
    }
    if let Some((report, fields)) = repair.as_ref().zip(json.as_object_mut()) {
        fields.insert("repair".into(), report_json(report));
        lines.push("The backup has damage that it has copied from its node, and was repaired:".into());
        lines.extend(report_lines(report, "nothing is lost"));
    }
    context.out.result(&json, &lines.join("\n"))?;
    if repair.is_some_and(|report| !report.is_complete()) {
        message(
            "all intact data is restored, but some may be missing or outdated (listed above): try another backup with --at",
        );
    } else if whole.has_damage {
        message(&format!(
            "all intact data is restored, but this backup had damage when it was made: `kvadmin check --data-dir {dir}` \
             lists what has arrived here; or choose another backup of `kvadmin backup list` with --at"
        ));
    } else {
        return Ok(Exit::Ok);
    }
    Ok(Exit::Corruption)
}

fn steps_to_attach(whole: &Catalogue, group: GroupId) -> [String; 3] {
    let argument = |group| if group == FIRST_GROUP { String::new() } else { format!(" {group}=HOST:PORT") };
    let all: String = whole.groups.iter().map(|part| argument(part.group)).collect();
    let attach = "kvadmin --endpoints HOST:PORT-OF-GROUP-1 group attach";
    [
        format!(
            "This is only group {group} of the groups {}. It serves no keys until its original is stopped, and it is attached.",
            group_numbers(whole)
        ),
        format!("If the other groups still run: {attach}{}", argument(group)),
        format!("Otherwise restore each with --at {}, start them, and run: {attach}{all}", whole.backup),
    ]
}

fn group_numbers(whole: &Catalogue) -> String {
    whole.groups.iter().map(|part| part.group.to_string()).collect::<Vec<_>>().join(", ")
}

/// Returns the part of a backup that makes one data directory.
fn one_cluster(whole: &Catalogue, group: Option<GroupId>) -> Result<&Catalogue, Failure> {
    match group {
        Some(group) => Ok(&group_in(whole, group)?.catalogue),
        None if whole.groups.is_empty() => Ok(whole),
        None => {
            let (backup, groups) = (&whole.backup, group_numbers(whole));
            let why = format!(
                "backup {backup} has the groups {groups}: restore each to its own directory, with --group N"
            );
            Err(Failure::new(Exit::Usage, why))
        }
    }
}

/// Returns one group of a backup.
///
/// # Errors
/// The backup has no such group.
pub fn group_in(whole: &Catalogue, group: GroupId) -> Result<&GroupBackup, Failure> {
    whole.groups.iter().find(|part| part.group == group).ok_or_else(|| {
        let why = match whole.groups.is_empty() {
            true => "is of a single cluster: leave out --group".into(),
            false => format!("has no group {group}, only {}", group_numbers(whole)),
        };
        Failure::new(Exit::NotFound, format!("backup {} {why}", whole.backup))
    })
}

/// Returns the catalogue of the backup `at`, or of the newest one.
///
/// # Errors
/// There is no such backup, its catalogue is damaged, or there are backups of several clusters.
pub async fn chosen(target: &Target, at: Option<&str>) -> Result<Catalogue, Failure> {
    match at {
        Some(backup) => target.catalogue(backup).await,
        None => target.newest().await,
    }
}

/// Returns the directory in which the files are written until they are complete. It is beside `dir`, and replaces it
/// at the end. A mount point cannot be replaced, so there it is in `dir`.
fn working_directory(dir: &Path) -> Result<PathBuf, Failure> {
    let mut work = dir.as_os_str().to_owned();
    work.push(".tmp");
    let mut work = PathBuf::from(work);
    if RealVfs.exists(dir)? {
        let mut names: Vec<String> = RealVfs.list(dir)?.into_iter().map(|entry| entry.name).collect();
        if !RealVfs.same_file_system(dir, dir.parent().unwrap_or(dir))? {
            work = dir.join(IN_MOUNT_POINT);
            names.retain(|name| name != IN_MOUNT_POINT && !names::IN_EMPTY_VOLUMES.contains(&&**name));
        }
        if !names.is_empty() {
            return Err(Failure::error("is not empty: name a new or an empty directory").of(dir.display()));
        }
    }
    if RealVfs.exists(&work)? {
        if let Err(LockError::Held { holder }) = RealVfs.lock_to_read(&work.join(names::LOCK), &holder()) {
            return Err(in_use(&work, &holder));
        }
        let why = "is there already: another restore may be running, or was killed; if none runs, delete it";
        return Err(Failure::error(why).of(work.display()));
    }
    Ok(work)
}

/// Moves the complete files from `work` to the directory above. `CURRENT` is the last one: a node refuses a directory
/// that has other files, but not this one.
fn move_files(work: &Path, dir: &Path) -> Result<(), Failure> {
    let (last, others): (Vec<_>, Vec<_>) =
        RealVfs.list(work)?.into_iter().partition(|entry| entry.name == names::CURRENT);
    for files in [others, last] {
        for file in files {
            RealVfs.rename(&work.join(&file.name), &dir.join(&file.name))?;
        }
        RealVfs.sync_dir(dir)?;
    }
    Ok(())
}

/// Checks that the disk has space for the new directory `work`.
///
/// # Errors
/// The disk has less than `bytes` bytes of free space.
pub fn check_space(work: &Path, bytes: u64) -> Result<(), Failure> {
    let existing = work.ancestors().find(|dir| matches!(RealVfs.exists(dir), Ok(true)));
    let available = RealVfs.space(existing.unwrap_or(work))?.available;
    if available < bytes {
        return Err(Failure::error(format!("the backup has {bytes} bytes, and only {available} are free")));
    }
    Ok(())
}

/// Locks the new directory `work`. Another restore may have created it at the same time.
fn lock(work: &Path) -> Result<Box<dyn DirLock>, Failure> {
    RealVfs.lock(&work.join(names::LOCK), &holder()).map_err(|error| match error {
        LockError::Held { holder } => in_use(work, &holder),
        // The directory may be that of another restore, so this command does not delete it.
        LockError::Io(error) => {
            Failure::from(error).and(&format!("; if no other restore runs, delete {}", work.display()))
        }
    })
}

fn holder() -> String {
    format!("kvadmin restore, pid {}", std::process::id())
}

fn in_use(work: &Path, holder: &str) -> Failure {
    let why = format!("another restore may be running: {holder} uses this directory; wait for its end");
    Failure::error(why).of(work.display())
}

/// Copies all files to `dir`, and makes them the data of a node in a new cluster, up to the position in the catalogue.
/// If `cold` has object storage or value disks, files that do not fit move there.
///
/// # Errors
/// An object of the backup is damaged, or a file cannot be read or written.
async fn fill(
    target: &Target,
    catalogue: &Catalogue,
    dir: &Path,
    options: RestoreOptions,
    cold: ColdOptions,
    context: &Context,
) -> Result<RestoreOutcome, Failure> {
    let progress = ProgressLine::start(context.progress(), "restore", Unit::Bytes, Some(catalogue.bytes()));
    let (movable, others): (Vec<_>, Vec<_>) =
        catalogue.files.iter().partition(|file| cold.objects.is_some() && file.is_segment());
    let copies = others.into_iter().map(|file| copy(target, file, dir, &progress));
    futures::stream::iter(copies).buffer_unordered(PARALLEL).try_collect::<()>().await?;
    record_clock_offset(catalogue, dir)?;
    if !movable.is_empty() {
        let mover = ColdRestore::open(&environment(), dir, cold).map_err(failure)?;
        // One at a time, so that the disk needs space for only one. The newest first: the end of the log must stay.
        for file in movable.into_iter().rev() {
            copy(target, file, dir, &progress).await?;
            mover.add(&file.name).map_err(failure)?;
        }
    }
    drop(progress);
    RealVfs.sync_dir(dir)?;
    finish(&environment(), catalogue, dir, options)
}

/// Ends the log of a copied directory at the position in the catalogue. Blocks.
///
/// # Errors
/// A file cannot be read or written.
pub fn finish(
    environment: &Environment,
    catalogue: &Catalogue,
    dir: &Path,
    options: RestoreOptions,
) -> Result<RestoreOutcome, Failure> {
    let options = RestoreOptions { last_entry: catalogue.applied, ..options };
    restore_copy(environment, dir, options).map_err(|error| {
        failure(error).on_full_disk("a damaged backup needs space for a second copy of its keys")
    })
}

/// Copies all files but the segments to `dir`.
///
/// # Errors
/// An object of the backup is damaged, or a file cannot be read or written.
pub async fn fill_without_segments(
    target: &Target,
    catalogue: &Catalogue,
    dir: &Path,
    context: &Context,
) -> Result<(), Failure> {
    let files = || catalogue.files.iter().filter(|file| !file.is_segment());
    let bytes = files().map(|file| file.bytes).sum();
    let progress = ProgressLine::start(context.progress(), "restore", Unit::Bytes, Some(bytes));
    let copies = files().map(|file| copy(target, file, dir, &progress));
    futures::stream::iter(copies).buffer_unordered(PARALLEL).try_collect::<()>().await?;
    record_clock_offset(catalogue, dir)
}

/// Records how far the wall clock was ahead of log time, so that the time since the backup counts for keys that expire.
///
/// The manifest tells it exactly, except in backups of earlier versions: there, it has no log time if the store had never
/// flushed, or an old one under a later date. The catalogue tells it, too, but is late by the age of the last entry.
fn record_clock_offset(catalogue: &Catalogue, dir: &Path) -> Result<(), Failure> {
    let Environment { vfs, clock, .. } = environment();
    let manifest = match Manifest::open(vfs, clock, dir).map_err(StoreError::from) {
        // The restore then repairs the copy.
        Err(error) if error.is_damage() => return Ok(()),
        opened => opened.map_err(failure)?,
    };
    let offset = |unix_ms: u64, time: u64| unix_ms.checked_signed_diff(time.saturating_mul(1000));
    let in_manifest = manifest.recorded_log_time().and_then(|at| offset(at.unix_ms, at.time.into()));
    // If the clock of `kvadmin` was far behind log time during the backup, all keys would count as expired.
    let in_catalogue = offset(catalogue.created.saturating_mul(1000), catalogue.log_time)
        .filter(|offset| catalogue.log_time > 0 && offset / 1000 >= -CLOCK_ERROR_SECONDS.cast_signed());
    let Some(wall_offset_ms) = in_manifest.into_iter().chain(in_catalogue).min() else { return Ok(()) };
    Ok(ClockOffsets { wall_offset_ms, ..ClockOffsets::default() }.write(&RealVfs, dir)?)
}

/// Copies a file. Its contents are durable on return.
#[inline(never)]
fn copy<'a>(
    target: &'a Target,
    file: &'a StoredFile,
    dir: &'a Path,
    progress: &'a ProgressLine,
) -> LocalBoxFuture<'a, Result<(), Failure>> {
    Box::pin(async move {
        let written = RealVfs.create(&dir.join(&file.name), IoMode::Buffered)?;
        for part in file.parts() {
            let bytes = target.part_of(&file.name, &part).await?;
            let (written, offset, length) = (written.clone(), part.offset, part.bytes);
            blocking(move || written.write_at(&bytes, offset)).await?;
            progress.advance(length);
        }
        blocking(move || written.sync_data()).await?;
        progress.count_file();
        Ok(())
    })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use kv_manifest::{Edit, Identity, TimeStep};
    use kv_vfs::ManualClock;

    use super::*;

    /// Returns the offset for a backup of an earlier version. Its last entry has the log time 5,000 s, and it was
    /// complete at `created`. `flushed`: log time and wall clock of a change-set. All are in seconds.
    fn offset_ms(created: u64, flushed: Option<(u32, u64)>) -> i64 {
        let (dir, clock) = (tempfile::tempdir().unwrap(), Arc::new(ManualClock::default()));
        let mut manifest =
            Manifest::create(Arc::new(RealVfs), clock.clone(), dir.path(), Identity::default()).unwrap();
        if let Some((time, wall_clock)) = flushed {
            clock.advance(Duration::from_secs(wall_clock));
            manifest.append("flush", vec![Edit::LogTime(TimeStep { index: 1, time })]).unwrap();
        }
        let catalogue = Catalogue { created, log_time: 5_000, ..Catalogue::default() };
        record_clock_offset(&catalogue, dir.path()).unwrap();
        ClockOffsets::read(&RealVfs, dir.path()).unwrap().unwrap().wall_offset_ms
    }

    /// Catches: expired keys that return from a backup whose manifest has no log time, or an old one under a later date.
    #[test]
    fn lower_offset_of_manifest_and_catalogue_counts() {
        assert_eq!(offset_ms(5_002, None), 2_000);
        assert_eq!(offset_ms(5_002, Some((1_000, 5_001))), 2_000);
        assert_eq!(offset_ms(5_002, Some((1_000, 1_001))), 1_000);
    }

    /// Catches: keys that count as expired, or live on, because the clock of `kvadmin` was wrong during the backup.
    #[test]
    fn wrong_clock_during_the_backup_changes_no_time_to_live() {
        assert_eq!([0, 1_000_000].map(|created| offset_ms(created, Some((1_000, 1_001)))), [1_000; 2]);
    }
}
