//! The part of a round of repairs that fetches the values which reads could not read.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use kv_api::blocking::run_blocking;
use kv_lsm::{DamagedValue, Store};
use tokio::time::Instant;

use super::fetch::{ValueFetcher, ValueSink, take_batch};
use super::requests::{Healing, RoundRequest};
use super::{FAILED_TIME_MAX, NEXT_MEMBER_AFTER};

/// Target of the log messages. Filters in `RUST_LOG` depend on it.
const LOG: &str = "kvnode::raft::healing";
/// Minimum time between two lines in the log about values in missing objects.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// The last fetch of a value that has no copy.
#[derive(Clone, Copy)]
struct FailedFetch {
    /// Start of the first fetch that has failed.
    since: Instant,
    at: Instant,
    /// True if no member has the value.
    is_lost: bool,
}

/// State that the rounds for values share.
pub(super) struct ValueRounds<'a> {
    store: Arc<Store>,
    fetcher: ValueFetcher,
    /// Number of fetched values.
    fetched: &'a AtomicU64,
    /// The last failure of each listed value, by its serial.
    failed: BTreeMap<u64, FailedFetch>,
    /// Lowest serial of the values that the last round has left to the next one.
    first_unasked: Option<u64>,
    /// Time of the last line about missing objects.
    logged: Option<Instant>,
}

impl<'a> ValueRounds<'a> {
    pub(super) fn new(store: Arc<Store>, fetcher: ValueFetcher, fetched: &'a AtomicU64) -> Self {
        Self { store, fetcher, fetched, failed: BTreeMap::new(), first_unasked: None, logged: None }
    }

    /// Fetches all new values, and then one batch of those that have failed at least `interval` ago: their failures may
    /// be slow. Ends after [`FAILED_TIME_MAX`] in such failures. Answers the reads among `waiting` as soon as they can go on.
    pub(super) async fn fetch(&mut self, waiting: &mut Vec<RoundRequest>, interval: Duration) {
        let store = self.store.clone();
        let Ok(lost) = run_blocking(move || store.lost_values()).await else { return };
        let serials = BTreeSet::from_iter(lost.iter().map(DamagedValue::serial));
        self.failed.retain(|serial, _| serials.contains(serial));
        let (mut again, mut new): (Vec<_>, Vec<_>) =
            lost.into_iter().partition(|value| self.failed.contains_key(&value.serial()));
        // Damage comes first, in the order of the store. Then the reads are served in their order.
        new.sort_by_key(|value| value.is_missing().then(|| value.serial()));
        let mut failed_time = Duration::ZERO;
        self.first_unasked = None;
        while !new.is_empty() {
            let began = Instant::now();
            if !self.fetch_batch(&mut new).await {
                failed_time += began.elapsed();
            }
            self.first_unasked = new.iter().map(DamagedValue::serial).min();
            if failed_time >= FAILED_TIME_MAX {
                return;
            }
            // A read may also wait for the repair of a table.
            if self.store.damaged_tables().is_empty() {
                let next = self.first_unasked.unwrap_or(u64::MAX);
                for request in waiting.extract_if(.., |request| request.last_value < next) {
                    self.answer(request);
                }
            }
        }
        let failure = |value: &DamagedValue| self.failed.get(&value.serial()).copied();
        again.retain(|value| failure(value).is_some_and(|failed| failed.at.elapsed() >= interval));
        again.sort_by_key(|value| failure(value).map(|failed| failed.at));
        self.fetch_batch(&mut again).await;
    }

    /// Tells a request what has become of its values. It does not know which of them its read needs, so one doubt counts
    /// for all.
    pub(super) fn answer(&self, request: RoundRequest) {
        let mut failures = self.failed.range(..=request.last_value).peekable();
        let healing = if self.first_unasked.is_some_and(|serial| serial <= request.last_value) {
            Healing::Unsure
        } else if failures.peek().is_none() {
            Healing::Done
        } else if failures.all(|(_, failed)| failed.is_lost) {
            Healing::Lost
        } else {
            Healing::Unsure
        };
        request.answer(healing);
    }

    /// Fetches the first ones of these values. Returns false if none has arrived, and a member has not answered.
    async fn fetch_batch(&mut self, values: &mut Vec<DamagedValue>) -> bool {
        // Other members probably have the values of a missing object in slower storage, too.
        let Some(is_missing) = values.first().map(DamagedValue::is_missing) else { return true };
        let alike = values.iter().take_while(|value| value.is_missing() == is_missing).count();
        let batch = take_batch(values, alike);
        let count = batch.len();
        let mut arrived = BTreeSet::from_iter(batch.iter().map(DamagedValue::serial));
        let store = self.store.clone();
        let sink: ValueSink = Arc::new(move |value, copy| store.add_copy(value, copy));
        let began = Instant::now();
        let fetched = self.fetcher.fetch(batch, Some(NEXT_MEMBER_AFTER), &sink).await;
        let values = count - fetched.lacking.len();
        self.fetched.fetch_add(values as u64, Relaxed);
        let is_settled = values > 0 || !fetched.is_unsure;
        let mut new_failures = 0;
        for value in &fetched.lacking {
            let since = self.failed.get(&value.serial()).map_or(began, |failed| failed.since);
            let is_lost = self.fetcher.is_lost(&fetched, value, since);
            let failed = FailedFetch { since, at: Instant::now(), is_lost };
            new_failures += usize::from(self.failed.insert(value.serial(), failed).is_none());
            arrived.remove(&value.serial());
        }
        self.failed.retain(|serial, _| !arrived.contains(serial));
        if is_missing {
            if values > 0 && self.logged.is_none_or(|at| at.elapsed() >= LOG_INTERVAL) {
                self.logged = Some(Instant::now());
                tracing::warn!(target: LOG, "objects are missing, so reads fetch their values from other nodes");
            }
            return is_settled;
        }
        if values > 0 {
            tracing::warn!(target: LOG, values, "a damaged value is replaced by a copy from another node: check the disk");
        }
        if new_failures > 0 {
            let unsent =
                if fetched.is_unsure { "a member does not answer" } else { "no other member has it" };
            let why = fetched.refusal.as_deref().unwrap_or(unsent);
            tracing::warn!(target: LOG, why, values = new_failures, "no copy of a damaged value was added; trying again");
        }
        is_settled
    }
}
