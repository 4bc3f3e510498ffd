//! `backup run`, the scheduled job, and `backup forget`, which ends its alert.
//!
//! Invariants
//! 1. The job prunes only after each file of the new backup has passed a verification, in this run or an earlier one.
//! 2. In `--reread-runs` successful runs, it reads each part once more. Only a success advances the number of the run, so
//!    damage that remains fails each further run.

use std::collections::BTreeSet;
use std::time::Duration;

use kv_api::backups::{BackupOutcome, TARGET_ID_DIGITS};
use serde_json::json;
use tokio::time::{Instant, sleep_until};
use xxhash_rust::xxh3::xxh3_64;

use super::backup::{BackupRequest, copy_again, create, prune, report, retention};
use crate::args::{BackupJob, Keep};
use crate::backup::records::RecordedTarget;
use crate::backup::target::Target;
use crate::backup::verification::{BackupFindings, BackupVerification};
use crate::backup::{Catalogue, StoredFile};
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
    let keys = job.keys()?;
    let open = || Target::open(&job.url).map(|target| target.with_keys(keys.clone()));
    let verified = match (last_verified, open()) {
        (Some(backup), Ok(target)) => target.catalogue(&backup).await.unwrap_or_default(),
        // Without this catalogue, all files are verified.
        _ => Catalogue::default(),
    };
    let run = Some(verified.run.map_or(0, |run| run.wrapping_add(1)));
    let request = BackupRequest {
        url: &job.url,
        keys: keys.clone(),
        allows_plain: job.plain.plain,
        rate: job.rate,
        init: job.init,
        run,
    };
    let mut catalogue = create(&request, context).await?;
    context.out.finish()?;
    let target = open()?;
    let mut intact: BTreeSet<&StoredFile> = verified.all_files().collect();
    let mut findings = verify(&target, &catalogue, &intact, job, context).await?;
    if !findings.damaged_objects.is_empty() {
        let damaged = &findings.damaged_objects;
        damaged.values().for_each(|damage| message(&format!("copying again: {damage}")));
        let is_damaged = |object: &str| damaged.contains_key(object);
        if let Err(failure) = copy_again(&request, &catalogue, &is_damaged, context).await {
            message(&format!("the new copy has failed: {failure}"));
        }
        intact.retain(|file| !file.parts().any(|part| is_damaged(&part.object)));
        findings = verify(&target, &catalogue, &intact, job, context).await?;
    }
    let found = report(1, &findings, &[], context)?;
    if found == Exit::Corruption && !catalogue.has_damage {
        catalogue.has_damage = true;
        // For a prune without the key, which cannot find the damage itself.
        if let Err(failure) = target.put_catalogue(&catalogue).await {
            message(&format!("the backup is not marked as damaged: {failure}"));
        }
    }
    // The verification skips old files, and so may miss what the node knows.
    let exit = if catalogue.has_damage { Exit::Corruption } else { Exit::Ok };
    let outcome = if catalogue.has_damage { BackupOutcome::Damaged } else { BackupOutcome::Verified };
    recorded.record(&catalogue, outcome, context).await;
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
    let retention = retention(&Keep { keep, keep_daily, keep_weekly, keep_monthly });
    let is_confirmed = false;
    let just_read = catalogue.all_files().filter(|file| !intact.contains(file)).collect();
    prune(&target, retention, just_read, dry_run, is_confirmed, context).await
}

/// Verifies the files of a new backup that are not in `intact`, and of the others the parts whose turn it is.
async fn verify(
    target: &Target,
    backup: &Catalogue,
    intact: &BTreeSet<&StoredFile>,
    job: &BackupJob,
    context: &Context,
) -> Result<BackupFindings, Failure> {
    let mut verification = BackupVerification::new(target, context.progress());
    verification.add(backup, intact).await?;
    let turn = backup.run.unwrap_or_default() % job.reread_runs;
    for file in backup.all_files() {
        // By its name, so that a part keeps its turn while other files come and go.
        let due = file.parts().filter(|part| xxh3_64(part.object.as_bytes()) % job.reread_runs == turn);
        due.for_each(|part| verification.add_part(file, part));
    }
    verification.run().await
}

/// Fails if the job cannot read a backup. With a wrong key file, it would delete all that the right one can restore.
async fn require_all_keys(target: &Target) -> Result<(), Failure> {
    for backup in target.backups().await? {
        // The prune reports a damaged catalogue itself.
        if let Err(failure) = target.try_catalogue(&backup).await?
            && failure.exit != Exit::Corruption
        {
            return Err(
                failure.and("; nothing was deleted: `kvadmin backup prune URL --keep N --yes` needs no key")
            );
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
