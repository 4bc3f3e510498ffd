//! `backup run`, the scheduled job, and `backup forget`, which ends its alert.
//!
//! Invariant: the job prunes only after each file of the new backup has passed a verification, in this run or an earlier
//! one. So damage never displaces an intact backup.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kv_api::backups::{BackupOutcome, TARGET_ID_DIGITS};
use serde_json::json;
use tokio::time::{Instant, sleep_until};

use super::backup::{create, prune, retention, verify};
use crate::args::{BackupJob, Keep};
use crate::backup::Catalogue;
use crate::backup::records::RecordedTarget;
use crate::backup::target::Target;
use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::progress::message;

/// Longest time from the start of a failed run until the end of `--wait`.
const RETRY_AFTER: Duration = Duration::from_secs(3_600);

/// Runs the job once.
pub(super) async fn run(job: &BackupJob, context: &mut Context) -> Result<Exit, Failure> {
    let began = Instant::now();
    context.out.gather();
    let ended = run_steps(job, context).await.and_then(|exit| {
        context.out.write_gathered(&["create", "verify", "prune"])?;
        Ok(exit)
    });
    if !job.wait {
        return ended;
    }
    // The log must have the result before the wait.
    let exit = match ended {
        Ok(exit) => exit,
        Err(failure) => {
            context.out.failure(&failure)?;
            message(&failure.to_string());
            failure.exit
        }
    };
    context.out.finish()?;
    // A further backup would copy the same damage.
    let is_final = matches!(exit, Exit::Ok | Exit::Corruption);
    sleep_until(began + if is_final { job.every } else { job.every.min(RETRY_AFTER) }).await;
    Ok(exit)
}

async fn run_steps(job: &BackupJob, context: &mut Context) -> Result<Exit, Failure> {
    let recorded = RecordedTarget::at(&job.url)?;
    let last_verified = recorded.expect_every(job.every, context).await;
    let is_first = false;
    let keys = job.keys()?;
    let (catalogue, outcome) = create(&job.url, keys.clone(), job.rate, is_first, context).await?;
    context.out.finish()?;
    let target = Target::open(&job.url)?.with_keys(keys);
    let verified = match last_verified {
        // Without its catalogue, all files are verified.
        Some(backup) => target.catalogue(&backup).await.unwrap_or_default(),
        None => Catalogue::default(),
    };
    let intact = same_folders(&verified, &catalogue);
    let found = verify(&target, Some(catalogue.backup.clone()), &intact, context).await?;
    // The verification skips old files, and so may miss what the node knows.
    let exit = if outcome == BackupOutcome::Damaged { Exit::Corruption } else { found };
    match exit {
        Exit::Ok => recorded.record(&catalogue, BackupOutcome::Verified, context).await,
        Exit::Corruption => recorded.record(&catalogue, BackupOutcome::Damaged, context).await,
        _ => {}
    }
    let BackupJob { keep, keep_daily, keep_weekly, keep_monthly, .. } = *job;
    if keep.or(keep_daily).or(keep_weekly).or(keep_monthly).is_none() {
        return Ok(exit);
    }
    if exit != Exit::Ok {
        message("no backup was deleted, because the new one may have damage");
        return Ok(exit);
    }
    require_all_keys(&target).await?;
    let dry_run = false;
    prune(&target, retention(&Keep { keep, keep_daily, keep_weekly, keep_monthly }), dry_run, context).await
}

/// Returns the folders of the files that both backups have. A part that was copied again may have other bytes.
fn same_folders(verified: &Catalogue, new: &Catalogue) -> BTreeSet<String> {
    let parts: BTreeMap<_, _> = verified.all_files().map(|file| (&file.folder, &file.parts)).collect();
    let same = new.all_files().filter(|file| parts.get(&file.folder) == Some(&&file.parts));
    same.map(|file| file.folder.clone()).collect()
}

/// Fails if the job cannot read a backup. With a wrong key file, it would delete all that the right one can restore.
async fn require_all_keys(target: &Target) -> Result<(), Failure> {
    for backup in target.backups().await? {
        // The prune reports a damaged catalogue itself.
        if let Err(failure) = target.try_catalogue(&backup).await?
            && failure.exit != Exit::Corruption
        {
            return Err(failure.and("; nothing was deleted: `kvadmin backup prune` needs no key"));
        }
    }
    Ok(())
}

/// Removes the record of a target, which is given as a location or as an id.
pub(super) async fn forget(target: &str, context: &mut Context) -> Result<Exit, Failure> {
    let is_id = target.len() == TARGET_ID_DIGITS && target.bytes().all(|byte| byte.is_ascii_hexdigit());
    let recorded = if is_id { RecordedTarget::with_id(target) } else { RecordedTarget::at(target)? };
    if !recorded.forget(context).await? {
        let why = "the cluster has no record of this target; `kvadmin cluster health` lists all";
        return Err(Failure::new(Exit::NotFound, why));
    }
    let text = "the cluster has forgotten this target; the backups in it stay";
    context.out.result(&json!({ "forgotten": true }), text)?;
    Ok(Exit::Ok)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backup::StoredFile;

    /// Catches: a part that counts as verified, although it was deleted, and copied again from a file that has decayed since.
    #[test]
    fn part_with_other_bytes_is_verified_again() {
        let backup = |checksum: &str| {
            let files = [("kept", "1"), ("copied", checksum)].map(|(folder, part)| StoredFile {
                folder: folder.into(),
                parts: vec![part.into()],
                ..StoredFile::default()
            });
            Catalogue { files: files.into(), ..Catalogue::default() }
        };
        assert_eq!(same_folders(&backup("2"), &backup("3")), BTreeSet::from(["kept".to_owned()]));
    }
}
