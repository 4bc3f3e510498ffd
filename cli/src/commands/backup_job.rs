//! `backup run`, the scheduled job, and `backup forget`, which ends its alert.
//!
//! Invariant: the job prunes only after each file of the new backup has passed a verification, in this run or an earlier
//! one. So damage never displaces an intact backup.

use std::collections::BTreeSet;
use std::time::Duration;

use kv_api::backups::{BackupOutcome, TARGET_ID_DIGITS};
use serde_json::json;
use tokio::time::{Instant, sleep_until};

use super::backup::{create, prune, retention, verify};
use crate::args::{BackupJob, Keep};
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
    let (catalogue, _) = create(&job.url, job.rate, is_first, context).await?;
    context.out.finish()?;
    let target = Target::open(&job.url)?;
    let intact = folders_of(&target, last_verified).await;
    let exit = verify(&target, Some(catalogue.backup.clone()), &intact, context).await?;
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
        message("no backup was deleted, because the new one has not passed its verification");
        return Ok(exit);
    }
    let dry_run = false;
    prune(&target, retention(&Keep { keep, keep_daily, keep_weekly, keep_monthly }), dry_run, context).await
}

/// Returns the folders of the files of a backup. Without its catalogue, there are none, so that all files are verified.
async fn folders_of(target: &Target, backup: Option<String>) -> BTreeSet<String> {
    let Some(backup) = backup else { return BTreeSet::new() };
    let catalogue = target.catalogue(&backup).await.unwrap_or_default();
    catalogue.all_files().map(|file| file.folder.clone()).collect()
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
