//! The use of one bucket in this group: its sum, its unfinished uploads, and the puts that neither shows yet.

use std::sync::Arc;

use kv_api::buckets::{BucketSize, prefix_of};
use kv_api::ranges::{KeySpan, SpanSet};
use kv_lsm::StoreError;
use kv_lsm::journal::KeyJournal;
use kv_vlog::LogTime;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::figures::QuotaBytes;
use super::sum::{BucketSum, SumProgress};
use crate::service::shared::Shared;

const LOG: &str = "kvnode::service::buckets::usage";

#[derive(Debug)]
pub(in crate::service::buckets) struct BucketUse {
    name: String,
    journal: Arc<KeyJournal>,
    /// Lets callers wait for a step without a thread of their own.
    turn: tokio::sync::Mutex<()>,
    /// Held during a step, which may read from the disk. Lock order: before `shown`.
    stepping: Mutex<Stepping>,
    shown: Mutex<ShownUse>,
}

#[derive(Debug)]
struct Stepping {
    sum: BucketSum,
    /// These two are of the time just before the changes were taken.
    ended_bytes: QuotaBytes,
    inputs: StepInputs,
}

#[derive(Debug, Default)]
struct ShownUse {
    size: BucketSize,
    /// False while keys are counted.
    is_whole: bool,
    /// Bytes that counted for a quota when the sum was last whole.
    whole_bytes: Option<QuotaBytes>,
    /// The same of the keys that a running count has passed.
    partial_bytes: QuotaBytes,
    /// Bytes of all admitted writes so far; of those that have ended; of those that `whole_bytes` includes.
    admitted_bytes: QuotaBytes,
    ended_bytes: QuotaBytes,
    included_bytes: QuotaBytes,
    /// Inputs of the last step, if it has left nothing to do.
    settled: Option<StepInputs>,
    next_expiry: Option<LogTime>,
    /// Number of times that changes were taken, and of those that are applied.
    takes: u64,
    applied_takes: u64,
    /// End of the pause after a failed step. It stays until the sum is whole again.
    paused_until: Option<Instant>,
    /// Last term in which this node, as the leader, has had a whole sum with the changes of earlier leaders.
    caught_up_term: Option<u64>,
}

/// The inputs of a step besides the keys of the bucket.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct StepInputs {
    /// Keys of the bucket that this group has. A copy that it still receives, or has handed over, is none.
    share: SpanSet,
    upload_bytes: u64,
}

impl StepInputs {
    fn of(shared: &Shared, bucket: &str) -> Self {
        let all = KeySpan::prefix(&prefix_of(bucket));
        let share = match shared.ranges.gate().state() {
            Some(state) => state.owned().within(&all).collect(),
            None => all.into(),
        };
        Self { upload_bytes: shared.uploads.index().bytes_in(&share), share }
    }
}

/// Must be kept until its write is applied, or has failed.
#[derive(Debug)]
pub(in crate::service) struct AdmittedBytes(Arc<BucketUse>, QuotaBytes);

impl Drop for AdmittedBytes {
    fn drop(&mut self) {
        self.0.shown.lock().ended_bytes += self.1;
    }
}

impl ShownUse {
    /// Returns the bytes of the writes whose effect is among the changes.
    fn begin_take(&mut self) -> QuotaBytes {
        (self.takes, self.settled) = (self.takes + 1, None);
        self.ended_bytes
    }

    fn used_bytes(&self) -> QuotaBytes {
        let unseen_bytes = self.admitted_bytes - self.included_bytes;
        (self.whole_bytes.unwrap_or_default() + unseen_bytes).larger(self.partial_bytes)
    }
}

impl BucketUse {
    pub(super) fn new(shared: &Shared, name: &str) -> Self {
        let sum = BucketSum::new(&shared.store, prefix_of(name));
        Self {
            name: name.into(),
            journal: sum.journal().clone(),
            stepping: Mutex::new(Stepping {
                sum,
                ended_bytes: QuotaBytes::default(),
                inputs: StepInputs::default(),
            }),
            turn: tokio::sync::Mutex::default(),
            shown: Mutex::default(),
        }
    }

    pub(super) fn name(&self) -> &str {
        &self.name
    }

    /// Returns `None` while keys are counted.
    pub(super) fn size(&self) -> Option<BucketSize> {
        let shown = self.shown.lock();
        shown.is_whole.then_some(shown.size)
    }

    pub(super) fn keys_so_far(&self) -> u64 {
        let size = self.shown.lock().size;
        size.keys.saturating_add(size.old_versions)
    }

    /// Returns the bytes that count for a quota, without the writes of the last second; `None` before the first count has ended.
    pub(in crate::service::buckets) fn counted_bytes(&self) -> Option<QuotaBytes> {
        self.shown.lock().whole_bytes
    }

    /// Counts a write if each figure that it raises stays within `bytes_max`. Otherwise returns the bytes of the bucket.
    pub(in crate::service::buckets) fn admit(
        self: &Arc<Self>,
        bytes: QuotaBytes,
        bytes_max: QuotaBytes,
    ) -> Result<AdmittedBytes, QuotaBytes> {
        let mut shown = self.shown.lock();
        if !shown.used_bytes().has_space_for(bytes, bytes_max) {
            return Err(shown.used_bytes());
        }
        shown.admitted_bytes += bytes;
        Ok(AdmittedBytes(self.clone(), bytes))
    }

    /// Returns true if a value has expired at this log time.
    pub(super) fn has_expired(&self, now: LogTime) -> bool {
        self.shown.lock().next_expiry.is_some_and(|next| next <= now)
    }

    pub(in crate::service::buckets) fn has_caught_up_in(&self, term: u64) -> bool {
        self.shown.lock().caught_up_term == Some(term)
    }

    pub(in crate::service::buckets) fn caught_up_in(&self, term: u64) {
        self.shown.lock().caught_up_term = Some(term);
    }

    pub(super) async fn turn(&self) -> tokio::sync::MutexGuard<'_, ()> {
        self.turn.lock().await
    }

    /// Returns true if a step may change a figure.
    pub(super) fn needs_step(&self, shared: &Shared) -> bool {
        // Before `settled` is read, which a step resets before it empties the journal.
        let has_changed = self.journal.has_changes() || self.has_expired(shared.store.log_time());
        let inputs = StepInputs::of(shared, &self.name);
        let shown = self.shown.lock();
        shown.paused_until.is_none_or(|until| Instant::now() >= until)
            && (has_changed || shown.settled != Some(inputs) || shown.ended_bytes != shown.included_bytes)
    }

    /// Returns a number for [`BucketUse::has_applied_since`].
    pub(super) fn takes(&self) -> u64 {
        self.shown.lock().takes
    }

    /// Returns true if all changes up to the call of [`BucketUse::takes`] are applied. Keys may still be uncounted.
    pub(super) fn has_applied_since(&self, takes: u64) -> bool {
        self.shown.lock().applied_takes > takes
    }

    /// Returns true if a step has failed since the sum was last whole.
    pub(in crate::service::buckets) fn has_failed(&self) -> bool {
        self.shown.lock().paused_until.is_some()
    }

    pub(super) fn pause_until(&self, until: Instant) {
        self.shown.lock().paused_until = Some(until);
    }

    /// Makes one step of the sum. Blocks.
    pub(super) fn step(&self, shared: &Shared, slots_max: usize) -> Result<SumProgress, StoreError> {
        let stepping = &mut *self.stepping.lock();
        let is_taking = stepping.sum.is_between_changes();
        if is_taking {
            stepping.ended_bytes = self.shown.lock().begin_take();
            // Uploads first: one that is completed meanwhile then counts twice, and not never.
            if let Err(error) = shared.uploads.index().update(&shared.store) {
                tracing::debug!(target: LOG, %error, "cannot read the unfinished uploads");
            }
            stepping.inputs = StepInputs::of(shared, &self.name);
        }
        let progress = stepping.sum.step(&stepping.inputs.share, slots_max);

        let size = stepping.sum.size();
        let values =
            size.value_bytes.saturating_add(size.old_bytes).saturating_add(stepping.inputs.upload_bytes);
        let bytes = QuotaBytes { values, keys: stepping.sum.key_bytes() };
        let shown = &mut *self.shown.lock();
        match progress {
            Ok(SumProgress::Applying) => return progress,
            Ok(SumProgress::Counting) | Err(_) => (shown.is_whole, shown.partial_bytes) = (false, bytes),
            Ok(SumProgress::Whole) => {
                (shown.is_whole, shown.whole_bytes) = (true, Some(bytes));
                shown.partial_bytes = QuotaBytes::default();
                shown.paused_until = None;
                shown.included_bytes = stepping.ended_bytes;
                shown.settled = Some(stepping.inputs.clone());
            }
        }
        shown.size = size;
        (shown.applied_takes, shown.next_expiry) = (shown.takes, stepping.sum.next_expiry());
        progress
    }
}
