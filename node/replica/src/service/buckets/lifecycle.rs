//! The job that enforces lifecycle rules. The leader of each group runs it for its keys.
//!
//! ```text
//! schedule       chooses the bucket whose turn it is; a turn has one page
//! pass           reads this page, and finds what is due
//! old_objects    deletes objects, and ends uploads
//! old_versions   removes versions and delete markers
//! progress       stores how far each bucket has come, for the next leader
//! ```

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use kv_api::KvError;
use kv_api::admin::Problem;
use kv_api::buckets::LifecycleTime;
use kv_api::host::BucketLookup as _;
use tokio::time::{Instant, sleep, sleep_until};

use super::old_objects::ObjectExpiry;
use super::old_versions::VersionExpiry;
use super::pass::{DuePage, PassCursor, PassPage};
use super::progress::StoredProgress;
use super::schedule::{PassSchedule, ReadPace, TurnResult};
use super::{BucketTable, ROUND_INTERVAL};
use crate::metrics::Metrics;
use crate::service::access::is_on_hold;
use crate::service::call::ClientCall;

const LOG: &str = "kvnode::service::buckets::lifecycle";

/// Maximum number of deletes in one entry.
const DELETES_MAX: usize = 64;

/// The job, and its counts.
#[derive(Debug, Default)]
pub(super) struct Lifecycle {
    passes: AtomicU64,
    read: AtomicU64,
    old_objects: ObjectExpiry,
    old_versions: VersionExpiry,
}

impl Lifecycle {
    /// Runs until aborted.
    pub(super) async fn run(&self, call: &ClientCall) {
        let hour = Duration::from_secs(call.buckets.options.day_seconds) / 24;
        // After a restore, or a start with a wrong clock, the operator has this time to pause the rules.
        let mut grace_end = Instant::now() + hour;
        loop {
            sleep(ROUND_INTERVAL).await;
            // A repair may have brought back a rule that was removed.
            if !call.ranges.gate().is_attached() || is_on_hold(call).await {
                grace_end = Instant::now() + hour;
            }
            if let Some(term) = call.raft.core().leading_term()
                && Instant::now() >= grace_end
                && call.buckets.recent().is_prepared()
            {
                if let Err(error) = Box::pin(self.lead(call, term, hour)).await {
                    tracing::debug!(target: LOG, %error, "the lifecycle has not begun, or was cut");
                }
                call.raft.set_problems("lifecycle", Vec::new());
            }
        }
    }

    /// Gives the buckets their turns, while this node leads an attached group in this term.
    async fn lead(&self, call: &ClientCall, term: u64, hour: Duration) -> Result<(), KvError> {
        // This also waits for the entries of earlier leaders, and so for their progress.
        let log_time = present(call).await?.log;
        let mut progress = StoredProgress::read(call).await;
        let mut schedule = PassSchedule::resume(progress.records(), hour, log_time);
        let mut pace = ReadPace::new(hour);
        let mut table = Arc::<BucketTable>::default();
        let mut timestamp_due = Instant::now();
        while call.raft.core().leading_term() == Some(term) && call.ranges.gate().is_attached() {
            let recent = call.buckets.recent();
            if !Arc::ptr_eq(&table, &recent) {
                table = recent;
                schedule.follow(table.iter());
                report(call, &schedule, present(call).await?);
            }
            let Some(turn) = schedule.next_turn() else {
                progress.note_rest(call, &schedule).await;
                sleep(ROUND_INTERVAL).await;
                continue;
            };
            let begun = Instant::now();
            let now = present(call).await?;
            let page = turn.cursor.next_page(&turn.bucket, table.get(&turn.bucket));
            let result = match page {
                Some(page) => {
                    let due = page.read(call, now).await;
                    pace.add_read(begun);
                    self.finish_turn(call, &page, due, turn.is_last_attempt).await
                }
                None => TurnResult::Done { next: None, skipped: None },
            };
            if schedule.end_turn(&turn.bucket, result, now.log) {
                self.passes.fetch_add(1, Relaxed);
                report(call, &schedule, now);
            }
            // A start takes log time at most 30 days beyond the last entry. Without this one, it would lag after a quiet month.
            if begun >= timestamp_due && call.raft.core().write_timestamp().await.is_ok() {
                timestamp_due = begun + hour;
            }
            progress.note_turn(call, &schedule).await;
            sleep_until(pace.next_read()).await;
        }
        Ok(())
    }

    /// Deletes what a page has. The last attempt goes on after a failure.
    async fn finish_turn(
        &self,
        call: &ClientCall,
        page: &PassPage<'_>,
        due: Result<DuePage, KvError>,
        is_last_attempt: bool,
    ) -> TurnResult {
        let (next, failure): (PassCursor, _) = match due {
            Ok(due) => {
                self.read.fetch_add(due.read, Relaxed);
                let failure = self.delete(call, &due, is_last_attempt).await.err();
                (due.next, failure)
            }
            Err(error) => (page.after_prefix(), Some(error)),
        };
        match failure {
            Some(error) if !is_last_attempt => {
                tracing::debug!(target: LOG, %error, "a page of the lifecycle will be repeated");
                TurnResult::Failed
            }
            skipped => TurnResult::Done { next: page.has_successor(&next).then_some(next), skipped },
        }
    }

    /// Returns the first failure; with `goes_on`, only after it has tried all the rest.
    async fn delete(&self, call: &ClientCall, due: &DuePage, goes_on: bool) -> Result<(), KvError> {
        let mut first = Ok(());
        let mut note = |result: Result<(), KvError>| {
            if !goes_on {
                return result;
            }
            first = first.clone().and(result);
            Ok(())
        };
        for objects in due.objects.chunks(DELETES_MAX) {
            note(self.old_objects.delete_due(call, objects, present(call).await?).await)?;
        }
        for versions in due.versions.chunks(DELETES_MAX) {
            note(self.old_versions.remove_due(call, versions, present(call).await?).await)?;
        }
        for upload in &due.uploads {
            note(self.old_objects.end_if_due(call, upload, present(call).await?).await)?;
        }
        first
    }

    pub(super) fn metrics(&self, metrics: &mut Metrics<'_>) {
        self.old_versions.metrics(metrics);
        let help = "Complete passes of the lifecycle over a bucket since start.";
        metrics.counter("kvnode_lifecycle_passes_total", help, self.passes.load(Relaxed));
        let help = "Objects, versions and uploads that the lifecycle has read since start.";
        metrics.counter("kvnode_lifecycle_read_total", help, self.read.load(Relaxed));
        self.old_objects.metrics(metrics);
    }
}

/// Fails unless this node leads.
async fn present(call: &ClientCall) -> Result<LifecycleTime, KvError> {
    let log = call.raft.log_time().await?.into();
    Ok(LifecycleTime {
        wall: call.store.unix_ms() / 1000,
        log,
        day_seconds: call.buckets.options.day_seconds,
    })
}

/// Replaces the problems of the lifecycle in `cluster health`.
fn report(call: &ClientCall, schedule: &PassSchedule, now: LifecycleTime) {
    let node = call.raft.id();
    let mut problems = Vec::new();
    if let Some((bucket, error)) = schedule.first_skipped() {
        let what = format!("the lifecycle on node {node} has skipped keys");
        let message =
            format!("{what} of the bucket {bucket}, which it tries again in its next pass: {error}");
        problems.push(Problem::new(Some(node), "lifecycle", message).vouched_as(&what));
    }
    let days = now.wall.saturating_sub(now.log) / kv_api::buckets::DAY_SECONDS;
    if days > 0 && schedule.has_rules() {
        let message = format!(
            "the clock of node {node}, the leader, is {days} days ahead of log time, so objects may expire that much later. \
             Set the clock if it is wrong. If it is right, make the cluster adopt it"
        );
        let command = Some("kvadmin cluster trust-clock".into());
        problems.push(Problem::new(Some(node), "clock", message).with_command(command).vouched());
    }
    call.raft.set_problems("lifecycle", problems);
}
