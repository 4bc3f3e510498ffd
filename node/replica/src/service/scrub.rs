//! Reads all files from the disk again and again, to find damage before a read does, and repairs it.

use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use kv_api::KvError;
use kv_api::admin::ScrubReport;
use kv_api::blocking::run_blocking;
use kv_api::refill::RefillStatus;
use kv_lsm::table::TableError;
use kv_lsm::{StoreError, VerifiableFile};
use kv_vfs::{Clock, is_bad_sector};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use super::disks;
use super::housekeeping::report_damage;
use super::maintenance::run_job;
use super::shared::Shared;
use crate::healing::Repairer;
use crate::raft::Healing;

const LOG: &str = "kvnode::service::scrub";

/// Time between two checks for files whose turn has come.
const INTERVAL: Duration = Duration::from_secs(60);
/// Number of attempts without a repaired file after which a requested scrub ends. A file needs two: the first one lists
/// its lost values.
const ATTEMPTS_MIN: u32 = 3;
/// Time without a repaired file in which it continues nevertheless, if there are other members: they may be busy.
const PATIENCE: Duration = Duration::from_secs(10);
/// Time between two attempts.
const REPAIR_INTERVAL: Duration = Duration::from_millis(200);

const DAY: Duration = Duration::from_secs(86_400);

/// Results of the scrubs since the start of the node. The other fields of the report are unused.
#[derive(Debug, Default)]
pub(super) struct Scrubs(Mutex<ScrubReport>);

impl Scrubs {
    pub(super) fn counts(&self) -> ScrubReport {
        self.0.lock().clone()
    }

    /// Counts a verified file. Returns true if it is damaged.
    fn note_verified(
        &self,
        repairer: &Repairer,
        file: VerifiableFile,
        verified: Result<u64, StoreError>,
    ) -> bool {
        let mut scrubbed = self.0.lock();
        match verified {
            Ok(bytes) => {
                scrubbed.files += u64::from(bytes > 0);
                scrubbed.bytes += bytes;
                false
            }
            Err(error) if error.is_damage() || is_unreadable(&error) => {
                let error = repairer.describe_damage(&error.without_advice());
                tracing::warn!(target: LOG, %error, ?file, "a scrub has found damage");
                scrubbed.files += 1;
                scrubbed.damaged += 1;
                true
            }
            // For example, too many open files. The next scrub tries again.
            Err(error) => {
                tracing::warn!(target: LOG, %error, ?file, "a file was not verified");
                false
            }
        }
    }
}

/// Verifies each file once in `days` days. Runs until aborted. 0: never.
pub async fn scrub_in_background(shared: Arc<Shared>, clock: Arc<dyn Clock>, days: u32) {
    shared.scrubs.0.lock().days = u64::from(days);
    let period = DAY * days;
    if period.is_zero() {
        return;
    }
    let mut last = Instant::now();
    loop {
        sleep(INTERVAL).await;
        let elapsed = last.elapsed().min(period);
        last += last.elapsed();
        let now = Duration::from_millis(clock.unix_ms());
        for file in shared.store.files().into_iter().filter(|file| is_due(*file, now, elapsed, period)) {
            let store = shared.store.clone();
            match run_blocking(move || store.verify_file(file)).await {
                Ok(verified) => _ = shared.scrubs.note_verified(shared.raft.repairer(), file, verified),
                Err(panic) => tracing::warn!(target: LOG, %panic, ?file, "a file was not verified"),
            }
        }
    }
}

/// Returns true if the turn of the file has come in the last `elapsed`. Each file has its turn at a fixed moment of
/// each period, so nothing must be remembered over a restart.
fn is_due(file: VerifiableFile, now: Duration, elapsed: Duration, period: Duration) -> bool {
    let (kind, number) = match file {
        VerifiableFile::Manifest => (0, 0),
        VerifiableFile::Table(number) => (1, number),
        VerifiableFile::Segment(number) => (2, number),
    };
    let in_period = |millis: u128| millis % period.as_millis().max(1);
    let turn = in_period(u128::from(xxhash_rust::xxh3::xxh3_64_with_seed(&u64::to_le_bytes(number), kind)));
    in_period(now.as_millis() % period.as_millis().max(1) + period.as_millis() - turn) < elapsed.as_millis()
}

/// Verifies all files now, and repairs what is damaged.
pub(super) async fn run(shared: &Arc<Shared>) -> Result<ScrubReport, KvError> {
    let node_id = shared.raft.id();
    let verified = run_job(shared, "scrub".into(), move |shared| {
        let mut report = kv_api::report!(ScrubReport { node_id });
        for file in shared.store.files() {
            let verified = shared.store.verify_file(file);
            report.files += 1;
            report.bytes += verified.as_ref().copied().unwrap_or_default();
            if let Err(error) = &verified
                && !error.is_damage()
                && !(is_unreadable(error) && matches!(file, VerifiableFile::Segment(_)))
            {
                // The store does not list this failure, but the file must not count as intact.
                report.damages.push(error.to_string());
            }
            report.damaged += u64::from(shared.scrubs.note_verified(shared.raft.repairer(), file, verified));
        }
        Ok(report)
    });
    let mut report = verified.await?;
    let refill = shared.raft.repairer().refill();
    refill.attempt().await;
    repair(shared).await;
    // Otherwise `cluster health` would show the old state for some seconds.
    let node = shared.clone();
    let renew = move || {
        report_damage(&node.raft, &node.store);
        disks::report_problems(&node);
    };
    _ = run_blocking(renew).await;
    let RefillStatus { missing_files, reason, .. } = refill.status();
    if missing_files > 0 {
        let reason = reason.unwrap_or_else(|| "the refill is under way".into());
        report.damages.push(format!("the objects of {missing_files} cold files are missing: {reason}"));
    }
    report.days = shared.scrubs.0.lock().days;
    report.damages.extend(shared.store.damages());
    Ok(report)
}

/// Repairs all known damage. Ends early if further attempts repair no more files.
async fn repair(shared: &Shared) {
    let repaired_files = || {
        let counts = shared.raft.repairer().repair_counts().into_iter();
        counts.filter(|(of, _)| ["table", "segment"].contains(of)).map(|(_, count)| count).sum::<u64>()
    };
    let (mut repaired, mut since, mut attempts) = (repaired_files(), Instant::now(), 0);
    while !shared.store.damages().is_empty() {
        let patience = if shared.raft.repairer().repair_once().await == Healing::Alone {
            Duration::ZERO
        } else {
            PATIENCE
        };
        attempts += 1;
        if repaired_files() > repaired {
            (repaired, since, attempts) = (repaired_files(), Instant::now(), 0);
        } else if attempts >= ATTEMPTS_MIN && since.elapsed() >= patience {
            return;
        }
        sleep(REPAIR_INTERVAL).await;
    }
}

/// Returns true if the disk cannot read a file that the store needs, or the file is missing.
fn is_unreadable(error: &StoreError) -> bool {
    matches!(error, StoreError::Io(why) | StoreError::Table(TableError::Io(why)) if is_bad_sector(why) || why.kind() == ErrorKind::NotFound)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Catches: a file that is never verified, or again and again; all files at once.
    #[test]
    fn each_file_has_one_turn_in_a_period() {
        let (period, step) = (DAY * 14, Duration::from_secs(61));
        let files: Vec<_> =
            (0..500).flat_map(|n| [VerifiableFile::Table(n), VerifiableFile::Segment(n)]).collect();
        let mut turns = vec![0; files.len()];
        let (mut now, mut busiest) = (Duration::from_millis(1_700_000_000_123), 0);
        let end = now + period;
        while now < end {
            let elapsed = step.min(end - now);
            now += elapsed;
            let due: Vec<usize> =
                (0..files.len()).filter(|file| is_due(files[*file], now, elapsed, period)).collect();
            due.iter().for_each(|file| turns[*file] += 1);
            busiest = busiest.max(due.len());
        }
        assert!(turns.iter().all(|turns| *turns == 1), "{turns:?}");
        assert!(busiest < 6, "{busiest} files at a time");
    }
}
