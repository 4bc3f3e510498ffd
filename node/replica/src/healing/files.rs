//! Drives the engine's [`FileHealer`]: runs its steps on blocking threads, and fetches the values that it requests.

use std::sync::Arc;
use std::time::Duration;

use kv_api::blocking::run_blocking;
use kv_lsm::heal::{FetchOutcome, FileFault, FileHealer, HealStep};
use kv_lsm::{DamagedValue, Store};
use parking_lot::Mutex;

use super::NEXT_MEMBER_AFTER;
use super::fetch::{BATCH_BYTES_MAX, FetchedValues, ValueFetcher, ValueSink};

const LOG: &str = "kvnode::raft::healing";

/// One attempt to heal the files with one kind of fault. The errors of its methods are panics of the engine.
pub(super) struct HealAttempt<'a> {
    healer: Arc<Mutex<FileHealer>>,
    fetcher: &'a ValueFetcher,
    /// Last reason for which a record of the present file was not taken.
    refusal: Option<String>,
}

/// Numbers of healed files, and of the values that were fetched for them.
#[derive(Default)]
pub(super) struct HealedCounts {
    pub files: u64,
    pub values: u64,
}

impl<'a> HealAttempt<'a> {
    pub(super) async fn begin(
        store: Arc<Store>,
        fault: FileFault,
        fetcher: &'a ValueFetcher,
    ) -> Result<Self, String> {
        let healer = run_blocking(move || FileHealer::begin(store, fault)).await;
        let healer = Arc::new(Mutex::new(healer.map_err(|panic| panic.to_string())?));
        Ok(Self { healer, fetcher, refusal: None })
    }

    pub(super) async fn step(&mut self, last: FetchOutcome, bytes_max: u64) -> Result<HealStep, String> {
        Ok(match self.with_healer(move |healer| healer.step(last, bytes_max)).await? {
            HealStep::Postponed(why) => {
                let refusal = self.refusal.take().map(|refusal| format!(" ({refusal})"));
                HealStep::Postponed(why + &refusal.unwrap_or_default())
            }
            step @ HealStep::Written { .. } => {
                self.refusal = None;
                step
            }
            step => step,
        })
    }

    /// Passes the values of a [`HealStep::Fetch`] to the healer, as [`ValueFetcher::fetch`] does.
    pub(super) async fn fetch(
        &mut self,
        values: Vec<DamagedValue>,
        timeout: Option<Duration>,
    ) -> FetchedValues {
        let healer = self.healer.clone();
        let sink: ValueSink = Arc::new(move |value, record| healer.lock().add(value, record));
        let mut fetched = self.fetcher.fetch(values, timeout, &sink).await;
        self.refusal = fetched.refusal.take().or(self.refusal.take());
        fetched
    }

    /// Calls the healer on a thread that may wait for the disk.
    pub(super) async fn with_healer<T: Send + 'static>(
        &self,
        call: impl FnOnce(&mut FileHealer) -> T + Send + 'static,
    ) -> Result<T, String> {
        let healer = self.healer.clone();
        run_blocking(move || call(&mut healer.lock())).await.map_err(|panic| panic.to_string())
    }
}

/// Writes the damaged files anew, as far as that is possible now. Waits neither for a member nor for a busy file.
pub(super) async fn heal_damaged(store: Arc<Store>, fetcher: &ValueFetcher) -> Result<HealedCounts, String> {
    let mut attempt = HealAttempt::begin(store, FileFault::Damaged, fetcher).await?;
    let mut healed = HealedCounts::default();
    let mut outcome = FetchOutcome::Answered;
    loop {
        match attempt.step(outcome, BATCH_BYTES_MAX).await? {
            HealStep::Fetch(values) => {
                let requested = values.len();
                let fetched = attempt.fetch(values, Some(NEXT_MEMBER_AFTER)).await;
                healed.values += (requested - fetched.lacking.len()) as u64;
                outcome = fetched.outcome();
            }
            HealStep::Written { bytes } => {
                tracing::warn!(target: LOG, live_bytes = bytes, "a damaged file of values was replaced: check the disk");
                healed.files += 1;
            }
            HealStep::Postponed(why) => {
                tracing::warn!(target: LOG, why, "a damaged file was not repaired; trying again later");
            }
            HealStep::Relocated { .. } => {}
            HealStep::Paused(_) | HealStep::Busy | HealStep::End => return Ok(healed),
        }
    }
}
