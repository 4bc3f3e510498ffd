//! Sizes of buckets. A node counts a bucket once, and then follows the keys that change in it.
//!
//! ```text
//! bucket     the figures of one bucket that puts and questions see
//! figures    the two figures that a quota limits
//! sum        the sum of its keys, in steps
//! expiries   the values that will leave the sum without a write
//! ```
//! Each node follows the buckets with a quota, so an election costs no count. It also follows those whose size it was asked for.

mod bucket;
mod expiries;
mod figures;
mod sum;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use bytes::Bytes;
use kv_api::KvError;
use kv_api::buckets::{BucketSize, SIZES_MAX, check_name, split_key};
use kv_api::host::BucketLookup as _;
use kv_vlog::LogTime;
use parking_lot::Mutex;
use tokio::time::{Instant, timeout, timeout_at};

pub(in crate::service) use self::bucket::AdmittedBytes;
pub(super) use self::bucket::BucketUse;
pub(super) use self::figures::QuotaBytes;
use self::sum::SumProgress;
use super::BucketTable;
use crate::metrics::Metrics;
use crate::service::call::{ClientCall, Threads};
use crate::service::shared::Shared;

const LOG: &str = "kvnode::service::buckets::usage";

/// Maximum number of buckets that are followed because of a question. The one with the fewest keys makes space.
const ASKED_MAX: usize = 2 * SIZES_MAX;
/// Time after the last question for which a bucket without a quota is followed.
const ASKED_TIME: Duration = Duration::from_secs(7 * 86_400);
/// Maximum time for which a question waits for counts.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(1);
/// Maximum number of expiry times of all buckets, each of about 80 bytes, and of one bucket.
const EXPIRY_SLOTS_MAX: usize = 1 << 19;
const BUCKET_SLOTS_MAX: usize = 1 << 16;
/// Pause of a bucket after a failed read, in which a repair can mend the table.
const ERROR_PAUSE: Duration = Duration::from_secs(5);

/// The buckets that this node follows.
#[derive(Debug, Default)]
pub(in crate::service) struct BucketUses {
    by_name: Mutex<BTreeMap<String, FollowedBucket>>,
    /// Number of those with values that expire, as of the last round.
    expiring_buckets: AtomicUsize,
    steps: AtomicU64,
    count_pages: AtomicU64,
}

#[derive(Debug)]
struct FollowedBucket {
    usage: Arc<BucketUse>,
    asked_at: Option<Instant>,
}

fn has_quota(table: &BucketTable, name: &str) -> bool {
    table.get(name).is_some_and(|settings| settings.quota_bytes.is_some())
}

impl BucketUses {
    /// Returns the use of a bucket with a quota, and follows it from now on.
    pub(super) fn of(&self, shared: &Shared, name: &str) -> Arc<BucketUse> {
        self.follow(shared, name, None)
    }

    fn follow(&self, shared: &Shared, name: &str, asked_at: Option<Instant>) -> Arc<BucketUse> {
        let mut by_name = self.by_name.lock();
        if let Some(followed) = by_name.get_mut(name) {
            followed.asked_at = asked_at.or(followed.asked_at);
            return followed.usage.clone();
        }
        let usage = Arc::new(BucketUse::new(shared, name));
        by_name.insert(name.into(), FollowedBucket { usage: usage.clone(), asked_at });
        usage
    }

    /// Returns the bytes that count for the quota of a bucket in this group; `None` before its first count has ended.
    pub(super) fn counted_bytes(&self, name: &str) -> Option<QuotaBytes> {
        self.by_name.lock().get(name)?.usage.counted_bytes()
    }

    /// Returns the share of this group in each of these buckets; `None` for those that are still being counted.
    pub(in crate::service) async fn sizes(
        &self,
        call: &ClientCall,
        prefixes: Vec<Bytes>,
    ) -> Result<Vec<Option<BucketSize>>, KvError> {
        let names = names_of(&prefixes)?;
        call.raft.read_barrier().await?;
        self.forget_unwanted(&call.buckets.recent());
        let now = Instant::now();
        let buckets = Vec::from_iter(names.into_iter().map(|name| self.follow(call, name, Some(now))));
        let counting = async {
            for bucket in &buckets {
                self.catch_up(call, bucket).await;
            }
            let uncounted = buckets.iter().filter(|bucket| bucket.size().is_none());
            self.take_turns(call, uncounted.cloned().collect(), now + ANSWER_TIME_MAX).await;
        };
        _ = timeout(ANSWER_TIME_MAX, counting).await;
        Ok(buckets.iter().map(|bucket| bucket.size()).collect())
    }

    /// Applies the changes of one bucket up to now. Of a running count, it makes one step.
    pub(super) async fn catch_up(&self, call: &ClientCall, bucket: &Arc<BucketUse>) {
        let takes = bucket.takes();
        _ = call.uploads.index().refresh(call).await;
        loop {
            let _turn = bucket.turn().await;
            if bucket.has_applied_since(takes) || self.step(call, bucket).await.is_none() {
                return;
            }
        }
    }

    /// Applies the changes of one bucket up to now, and ends its count. Returns false if the bucket cannot be read.
    pub(super) async fn count(&self, call: &ClientCall, bucket: &Arc<BucketUse>) -> bool {
        loop {
            self.catch_up(call, bucket).await;
            if bucket.has_failed() {
                return false;
            }
            if bucket.size().is_some() {
                return true;
            }
        }
    }

    /// See [`BucketUse::has_failed`].
    pub(super) fn has_failed(&self, name: &str) -> bool {
        self.by_name.lock().get(name).is_some_and(|followed| followed.usage.has_failed())
    }

    /// Returns `None` if there is nothing to do, or the bucket cannot be read. The caller has the turn of the bucket.
    async fn step(&self, call: &ClientCall, bucket: &Arc<BucketUse>) -> Option<SumProgress> {
        if !bucket.needs_step(call) {
            return None;
        }
        let slots_max = (EXPIRY_SLOTS_MAX / self.expiring_buckets.load(Relaxed).max(1)).min(BUCKET_SLOTS_MAX);
        let stepped = bucket.clone();
        let progress = call.read(Threads::Blocking, move |shared, _| stepped.step(shared, slots_max)).await;
        self.steps.fetch_add(1, Relaxed);
        self.count_pages.fetch_add(matches!(progress, Ok(SumProgress::Counting)).into(), Relaxed);
        let failed = |error: &KvError| {
            if !bucket.has_failed() {
                tracing::warn!(target: LOG, bucket = bucket.name(), %error, "cannot count a bucket; trying again");
            }
            bucket.pause_until(Instant::now() + ERROR_PAUSE);
        };
        progress.inspect_err(failed).ok()
    }

    /// Brings all sums up to date, or works on them until `end`.
    pub(super) async fn round(&self, call: &ClientCall, end: Instant) {
        let table = call.buckets.recent();
        for (name, _) in table.iter().filter(|(_, settings)| settings.quota_bytes.is_some()) {
            self.of(call, name);
        }
        self.forget_unwanted(&table);
        let buckets = Vec::from_iter(self.by_name.lock().values().map(|it| it.usage.clone()));
        let expiring = buckets.iter().filter(|bucket| bucket.has_expired(LogTime::MAX));
        self.expiring_buckets.store(expiring.count(), Relaxed);
        let clock = call.raft.log_clock();
        if call.raft.is_leader() && buckets.iter().any(|bucket| bucket.has_expired(clock)) {
            // Without writes, it is a read that advances log time.
            _ = timeout_at(end, call.raft.read_barrier()).await;
        }
        if !buckets.is_empty() || call.uploads.index().is_used() {
            // A step reports the error.
            _ = call.uploads.index().refresh(call).await;
        }
        self.take_turns(call, buckets, end).await;
    }

    /// Gives each bucket a step in turn, until its sum is whole. So a long count delays another bucket by one step.
    async fn take_turns(&self, call: &ClientCall, mut waiting: Vec<Arc<BucketUse>>, end: Instant) {
        loop {
            for bucket in std::mem::take(&mut waiting) {
                let turn = bucket.turn().await;
                let progress = self.step(call, &bucket).await;
                drop(turn);
                waiting.extend(progress.is_some_and(|it| it != SumProgress::Whole).then_some(bucket));
            }
            if waiting.is_empty() || Instant::now() >= end {
                return;
            }
        }
    }

    pub(super) fn metrics(&self, metrics: &mut Metrics<'_>) {
        let uncounted = self.by_name.lock().values().filter(|it| it.usage.size().is_none()).count();
        metrics.gauge(
            "kvnode_buckets_counting",
            "Buckets whose keys this node is counting.",
            uncounted as u64,
        );
        let help = "Updates of the size of a bucket since start.";
        metrics.counter("kvnode_bucket_sum_steps_total", help, self.steps.load(Relaxed));
        let help = "Full pages of keys that counts of buckets have read since start.";
        metrics.counter("kvnode_bucket_count_pages_total", help, self.count_pages.load(Relaxed));
    }

    fn forget_unwanted(&self, table: &BucketTable) {
        let mut by_name = self.by_name.lock();
        let asked = by_name.iter().filter(|(name, _)| !has_quota(table, name));
        let mut asked = Vec::from_iter(
            asked.map(|(name, followed)| (followed.usage.keys_so_far(), followed.asked_at, name.clone())),
        );
        asked.sort_unstable();
        let excess = asked.len().saturating_sub(ASKED_MAX);
        for (rank, (_, asked_at, name)) in asked.into_iter().enumerate() {
            if rank < excess || asked_at.is_none_or(|at| at.elapsed() > ASKED_TIME) {
                by_name.remove(&name);
            }
        }
    }
}

fn names_of(prefixes: &[Bytes]) -> Result<Vec<&str>, KvError> {
    if prefixes.len() > SIZES_MAX {
        return Err(KvError::invalid(format!("ask for the sizes of at most {SIZES_MAX} buckets at a time")));
    }
    let names = prefixes.iter().map(|prefix| match split_key(prefix) {
        Some((name, [])) => check_name(name).map(|()| name),
        _ => Err(KvError::Invalid("name a bucket with its slash, as in photos/".into())),
    });
    names.collect()
}
