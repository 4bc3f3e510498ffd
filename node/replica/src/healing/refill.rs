//! The refill: decides when the files with missing objects are healed, limits the rate, and reports the progress.
//!
//! ```text
//! files are missing -> wait for the disk -> attempt -> no file is missing
//!                                              '-> some stay -> pause, which doubles -> attempt
//! ```
//! A command of the operator ends each wait.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures::future::BoxFuture;
use kv_api::blocking::run_blocking;
use kv_api::refill::{RefillState, RefillStatus};
use kv_lsm::cold::{self, ColdOptions, MissingFiles};
use kv_lsm::heal::{FetchOutcome, FileFault, HealStep, are_most_missing};
use kv_lsm::{DamagedValue, Store};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::fetch::{BATCH_BYTES_MAX, ValueFetcher};
use super::files::HealAttempt;
use crate::raft::Core;

/// Target of the log messages. Filters in `RUST_LOG` depend on it.
const LOG: &str = "kvnode::raft::refill";
/// Time between two looks for missing files, and between two steps of a paused attempt.
const INTERVAL: Duration = Duration::from_secs(1);
/// Time between two steps while a compaction or another job has the next file.
const BUSY_INTERVAL: Duration = Duration::from_millis(100);
/// Time for which missing files wait if no disk is absent. Those of a disk that has just returned are found by then.
const SETTLE_TIME: Duration = Duration::from_secs(5);
/// Pause after the first attempt that leaves files missing. It doubles with each further one.
const RETRY_DELAY_MIN: Duration = Duration::from_secs(5);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(3_600);
/// Time for which an attempt waits for a member that may have a value which the others lack. A restart takes less.
const MEMBER_WAIT_MAX: Duration = Duration::from_secs(30);
/// Requests per second if the rate is limited.
const REQUESTS_PER_SECOND: u64 = 4;

const MOST_ARE_MISSING: &str = "over half of the objects are missing, so cold.url may be wrong; if they are \
                                lost, run `kvadmin scrub run` on this node";
const MOST_ARE_ABSENT: &str = "over half of the files are missing, so check the mounts and value_dirs; for a disk that \
                               is lost, run `kvadmin disk add` or `kvadmin disk retire`";
const BEGINS_SOON: &str = "it begins in a few seconds";
const AWAITS_DISK: &str =
    "the disk may return; `kvadmin disk add` or `kvadmin disk retire` begins the refill now";
const AWAITS_MEMBER: &str = "another node does not send values: see `kvadmin cluster health`";

/// The refill of this node.
pub(crate) struct Refill {
    core: Arc<Core>,
    fetcher: ValueFetcher,
    status: Mutex<RefillStatus>,
    /// Number of calls of [`Refill::begin_now`].
    requested: watch::Sender<u64>,
    /// Number of these calls after which an attempt has ended, has paused, or was not needed.
    answered: watch::Sender<u64>,
    written_files: AtomicU64,
}

/// Decides when the next attempt begins.
#[derive(Debug)]
struct RefillSchedule {
    /// Time for which newly missing files wait.
    delay: Duration,
    /// Number of missing files at the last look.
    files: u64,
    due_at: Instant,
    /// Pause after the last attempt; `None` if files have gone missing since.
    retry_delay: Option<Duration>,
}

impl RefillSchedule {
    fn new(delay: Duration) -> Self {
        Self { delay, files: 0, due_at: Instant::now(), retry_delay: None }
    }

    /// Notes the number of missing files.
    fn observe(&mut self, files: u64) {
        if files > self.files {
            self.due_at = Instant::now() + self.delay;
            self.retry_delay = None;
        }
        self.files = files;
    }

    /// Notes that no disk can return, because the operator has replaced it or given it up, perhaps before a restart.
    fn expect_no_disk(&mut self) {
        self.due_at = self.due_at.min(Instant::now() + SETTLE_TIME);
    }

    /// Notes the end of an attempt that has postponed so many files.
    fn note_attempt(&mut self, postponed: u64) {
        let delay = self.retry_delay.map_or(RETRY_DELAY_MIN, |last| RETRY_DELAY_MAX.min(2 * last));
        self.files = postponed;
        self.due_at = Instant::now() + delay;
        self.retry_delay = Some(delay);
    }
}

/// One attempt for all missing files.
struct RefillAttempt<'a> {
    refill: &'a Refill,
    files: HealAttempt<'a>,
    began: Instant,
    /// Bytes of the values in the files that it has written.
    written_bytes: u64,
    /// Start of the wait for a member that does not answer.
    unsure_since: Option<Instant>,
}

impl Refill {
    pub(super) fn new(core: Arc<Core>, fetcher: ValueFetcher) -> Self {
        Self {
            core,
            fetcher,
            status: Mutex::default(),
            requested: watch::Sender::new(0),
            answered: watch::Sender::new(0),
            written_files: AtomicU64::new(0),
        }
    }

    /// Returns the progress. Does not wait.
    pub(crate) fn status(&self) -> RefillStatus {
        self.status.lock().clone()
    }

    /// Returns the number of files that were written anew since the start.
    pub(super) fn written_files(&self) -> u64 {
        self.written_files.load(Relaxed)
    }

    /// Ends the wait for a missing disk, and tries the files again that have failed.
    pub(crate) fn begin_now(&self) {
        self.requested.send_modify(|requests| *requests += 1);
    }

    /// Does [`Refill::begin_now`], and waits until that attempt has ended, or cannot go on.
    pub(crate) async fn attempt(&self) {
        if self.options().objects.is_some() {
            self.begin_now();
            let request = *self.requested.borrow();
            _ = self.answered.subscribe().wait_for(|answered| *answered >= request).await;
        }
    }

    fn store(&self) -> &Arc<Store> {
        self.core.store()
    }

    fn options(&self) -> &ColdOptions {
        &self.store().options().cold
    }

    /// Looks for missing files, and writes them anew. Runs until aborted.
    pub(super) fn run(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            if self.options().objects.is_none() {
                return std::future::pending().await;
            }
            let disks = self.options().disks.as_ref();
            // A disk may return. An object that a bucket has lost does not.
            let mut schedule =
                RefillSchedule::new(disks.map_or(Duration::ZERO, |_| self.options().refill_after));
            let mut requests = self.requested.subscribe();
            let mut seen = (0, 0);
            let mut postponement = None;
            loop {
                let request = *requests.borrow_and_update();
                let commands = (request, disks.map_or(0, |disks| disks.commands()));
                let is_commanded = std::mem::replace(&mut seen, commands) != commands;
                schedule.observe(self.missing().await.files);
                let is_new = schedule.retry_delay.is_none();
                let has_all_disks = disks.is_some_and(|disks| !disks.is_any_absent());
                if is_new && has_all_disks {
                    schedule.expect_no_disk();
                }
                let is_doubtful =
                    is_new && !has_all_disks && schedule.files > 0 && are_most_missing(self.store());
                if schedule.files > 0 && (is_commanded || !is_doubtful && Instant::now() >= schedule.due_at) {
                    let postponed;
                    (postponed, postponement) =
                        RefillAttempt::run(self).await.unwrap_or_else(|panic| (u64::MAX, Some(panic)));
                    schedule.note_attempt(postponed);
                    self.report(RefillState::Waiting, postponement.as_deref()).await;
                } else if is_new {
                    let reason = match disks {
                        None if is_doubtful => MOST_ARE_MISSING,
                        Some(_) if is_doubtful => MOST_ARE_ABSENT,
                        Some(_) if !has_all_disks => AWAITS_DISK,
                        _ => BEGINS_SOON,
                    };
                    self.report(RefillState::Waiting, Some(reason)).await;
                } else {
                    self.report(RefillState::Waiting, postponement.as_deref()).await;
                }
                self.answer(request);
                _ = timeout(INTERVAL, requests.changed()).await;
            }
        })
    }

    /// The sum needs the manifest, which is locked during its syncs.
    async fn missing(&self) -> MissingFiles {
        let store = self.store().clone();
        run_blocking(move || cold::missing(&store)).await.unwrap_or_default()
    }

    fn answer(&self, request: u64) {
        self.answered.send_modify(|answered| *answered = request.max(*answered));
    }

    /// Renews the status. `state` and `reason` count only while files are missing.
    async fn report(&self, state: RefillState, reason: Option<&str>) {
        let missing = self.missing().await;
        let mut status = self.status.lock();
        let was_idle = status.state == RefillState::Idle;
        if missing.files == 0 {
            if !was_idle && status.done_bytes > 0 {
                status.ended_unix_ms = Some(self.store().unix_ms());
                tracing::info!(target: LOG, bytes = status.done_bytes, "the refill has ended: no file is missing");
            }
            status.state = RefillState::Idle;
            status.reason = None;
        } else {
            if was_idle {
                status.done_bytes = 0;
            }
            status.state = state;
            status.reason = reason.map(str::to_owned);
        }
        status.missing_files = missing.files;
        status.missing_bytes = missing.live_bytes;
        status.total_bytes = status.done_bytes + missing.live_bytes;
        if status.state != RefillState::Running {
            status.seconds_left = None;
        }
    }
}

impl<'a> RefillAttempt<'a> {
    /// Returns the number of postponed files, and the reason for the first one. The error is a panic of the engine.
    async fn run(refill: &'a Refill) -> Result<(u64, Option<String>), String> {
        refill.report(RefillState::Running, None).await;
        let RefillStatus { missing_files: files, missing_bytes: bytes, .. } = refill.status();
        tracing::info!(target: LOG, files, bytes, "the refill begins to write missing files anew");
        let files = HealAttempt::begin(refill.store().clone(), FileFault::Missing, &refill.fetcher).await?;
        let mut attempt = Self { refill, files, began: Instant::now(), written_bytes: 0, unsure_since: None };
        let reason = attempt.heal_files().await?;
        let (postponed, passes) = attempt.files.with_healer(|it| (it.files_left(), it.passes())).await?;
        tracing::info!(target: LOG, bytes = attempt.written_bytes, passes, "an attempt of the refill has ended");
        if let Some(why) = &reason {
            tracing::warn!(target: LOG, why, files = postponed, "the refill leaves files missing; trying again later");
        }
        Ok((postponed, reason))
    }

    /// Returns the reason why the first postponed file stays missing.
    async fn heal_files(&mut self) -> Result<Option<String>, String> {
        let rate = self.refill.core.peers().snapshot_bytes_per_second_max;
        let bytes_max =
            if rate == 0 { BATCH_BYTES_MAX } else { BATCH_BYTES_MAX.min(rate / REQUESTS_PER_SECOND) };
        let mut outcome = FetchOutcome::Answered;
        let mut reason = None;
        loop {
            match self.files.step(outcome, bytes_max).await? {
                HealStep::Fetch(values) => outcome = self.fetch(values, rate).await,
                HealStep::Written { bytes } | HealStep::Relocated { bytes } => self.note_written(bytes).await,
                HealStep::Postponed(why) => _ = reason.get_or_insert(why),
                HealStep::Paused(why) => self.pause(why).await,
                HealStep::Busy => sleep(BUSY_INTERVAL).await,
                HealStep::End => return Ok(reason),
            }
        }
    }

    /// Fetches values, and then waits as long as the rate demands.
    async fn fetch(&mut self, values: Vec<DamagedValue>, rate: u64) -> FetchOutcome {
        let began = Instant::now();
        // No client waits, and a second member would send the same bytes.
        let timeout = None;
        let fetched = self.files.fetch(values, timeout).await;
        self.refill.status.lock().fetched_bytes += fetched.bytes;
        if rate > 0 {
            sleep_until(began + Duration::from_secs_f64(fetched.bytes as f64 / rate as f64)).await;
        }
        // The file keeps what it has got. Without any member, all other files would fail, too.
        if fetched.is_unsure
            && (self.unsure_since.get_or_insert(began).elapsed() < MEMBER_WAIT_MAX || !fetched.is_answered)
        {
            self.pause(AWAITS_MEMBER).await;
            return FetchOutcome::Repeat;
        }
        // After one wait in vain, the attempt waits for no member again.
        self.unsure_since.take_if(|since| since.elapsed() < MEMBER_WAIT_MAX);
        self.refill.report(RefillState::Running, None).await;
        fetched.outcome()
    }

    async fn note_written(&mut self, bytes: u64) {
        self.written_bytes += bytes;
        self.refill.written_files.fetch_add(1, Relaxed);
        self.refill.status.lock().done_bytes += bytes;
        self.refill.report(RefillState::Running, None).await;
        let mut status = self.refill.status.lock();
        let seconds_per_byte = self.began.elapsed().as_secs_f64() / self.written_bytes.max(1) as f64;
        let seconds_left = (status.missing_bytes as f64 * seconds_per_byte).ceil() as u64;
        status.seconds_left = (status.state == RefillState::Running).then_some(seconds_left);
    }

    async fn pause(&mut self, why: &str) {
        self.refill.report(RefillState::Waiting, Some(why)).await;
        let request = *self.refill.requested.borrow();
        self.refill.answer(request);
        sleep(INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Catches: a second disk that is refilled without its own delay; attempts that compact all tables every few seconds.
    #[tokio::test(start_paused = true)]
    async fn new_losses_wait_for_their_disk_and_failures_ever_longer() {
        let mut schedule = RefillSchedule::new(Duration::from_secs(1_800));
        let wait = |schedule: &RefillSchedule| (schedule.due_at - Instant::now()).as_secs();
        schedule.observe(5);
        tokio::time::advance(Duration::from_secs(100)).await;
        schedule.observe(4);
        assert_eq!(wait(&schedule), 1_700);
        for expected in [5, 10, 20, 40, 80, 160, 320, 640, 1_280, 2_560, 3_600, 3_600] {
            schedule.note_attempt(2);
            schedule.observe(2);
            assert_eq!(wait(&schedule), expected);
        }
        schedule.observe(3);
        assert_eq!(wait(&schedule), 1_800);
    }
}
