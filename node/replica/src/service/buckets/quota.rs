//! Quotas of buckets. They are soft, because an exact count would make each write read the old version.
//!
//! A leader counts its share of each bucket from time to time, and adds the bytes that it has admitted since. That sum is too
//! high after deletes and overwrites, so a put that does not fit asks for a new count. A count costs one pass over the versions of
//! the bucket, and one over the parts of all unfinished uploads.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use kv_api::KvError;
use kv_api::buckets::{prefix_of, split_key};
use kv_api::cause::texts;
use kv_api::host::BucketLookup as _;
use kv_api::once::{AtomicWrite, KeyChange};
use kv_api::ranges::KeySpan;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until, timeout, timeout_at};

use super::pages::{UploadPages, VersionPages};
use super::{BucketTable, ROUND_INTERVAL};
use crate::metrics::Metrics;
use crate::ranges::BucketBytes;
use crate::service::call::ClientCall;
use crate::service::shared::Shared;

const LOG: &str = "kvnode::service::buckets::quota";

/// Minimum pause before a count for which a put has asked, as a time, and as a multiple of the last count's duration.
const ASKED_PAUSE: (Duration, u32) = (Duration::from_secs(1), 50);
/// The same if no put has asked.
const CALM_PAUSE: (Duration, u32) = (Duration::from_secs(60), 300);
/// Maximum time for which a put waits for a count.
const COUNT_WAIT_MAX: Duration = Duration::from_secs(2);

/// Use of all quotas, as this leader knows it.
#[derive(Debug, Default)]
pub(in crate::service) struct Quotas {
    uses: Mutex<BTreeMap<String, QuotaUse>>,
    /// Wakes the job, and the puts that wait for it.
    asked: Notify,
    counted: Notify,
    refused_writes: AtomicU64,
}

#[derive(Debug, Default)]
struct QuotaUse {
    count: Option<LastCount>,
    /// Bytes that were admitted since the beginning of that count.
    admitted_bytes: u64,
    /// Bytes in the other groups.
    other_bytes: u64,
    /// True if a put has asked for a count.
    is_asked_for: bool,
    /// Intervals of the bucket that this group owns.
    share: Vec<KeySpan>,
    /// True if they have changed since the beginning of the last count.
    has_moved: bool,
}

#[derive(Clone, Copy, Debug)]
struct LastCount {
    bytes: u64,
    at: Instant,
    duration: Duration,
    /// Newest revision of the store before the count.
    revision: u64,
}

impl QuotaUse {
    fn own_bytes(&self) -> Option<u64> {
        self.count.map(|count| count.bytes.saturating_add(self.admitted_bytes))
    }

    fn used_bytes(&self) -> Option<u64> {
        self.own_bytes().map(|own| own.saturating_add(self.other_bytes))
    }

    fn follow_share(&mut self, shared: &Shared, bucket: &str) {
        let all = KeySpan::prefix(&prefix_of(bucket));
        let share = match shared.ranges.gate().state() {
            Some(state) => state.owned().within(&all).collect(),
            None => vec![all],
        };
        self.has_moved |= share != self.share;
        self.share = share;
    }

    /// Returns the time before which the next count must not begin; `None` if it can begin at once.
    fn pause_end(&self) -> Option<Instant> {
        let (pause_min, factor) = if self.is_asked_for { ASKED_PAUSE } else { CALM_PAUSE };
        self.count.filter(|_| !self.has_moved).map(|count| count.at + pause_min.max(count.duration * factor))
    }

    fn is_due(&self, revision: u64) -> bool {
        // Values also expire without a write.
        let may_differ = self.is_asked_for || self.count.is_some_and(|count| count.revision != revision);
        self.pause_end().is_none_or(|end| may_differ && Instant::now() >= end)
    }
}

impl Quotas {
    /// Refuses a write that exceeds a quota, and counts the others.
    pub(in crate::service) async fn admit(
        &self,
        table: &BucketTable,
        write: &AtomicWrite,
    ) -> Result<(), KvError> {
        let mut added = BTreeMap::<&str, (u64, u64)>::new();
        for change in &write.changes {
            if let KeyChange::Put { value, .. } | KeyChange::PutPart { value, .. } = change
                && !value.is_empty()
                && let Some((name, settings)) = table.of_key(change.key())
                && let Some(quota_bytes) = settings.quota_bytes
            {
                added.entry(name).or_insert((0, quota_bytes)).0 += value.len() as u64;
            }
        }
        for (name, (bytes, quota_bytes)) in added {
            Box::pin(self.admit_bytes(name, bytes, quota_bytes)).await?;
        }
        Ok(())
    }

    async fn admit_bytes(&self, name: &str, bytes: u64, quota_bytes: u64) -> Result<(), KvError> {
        let begun = Instant::now();
        let until = begun + COUNT_WAIT_MAX;
        loop {
            let counted = self.counted.notified();
            let next_count = {
                let mut uses = self.uses.lock();
                let usage = uses.entry(name.into()).or_default();
                let is_late = Instant::now() >= until;
                // The first count of a large bucket takes minutes, for which puts must not stop.
                let used_bytes = usage.used_bytes().or(is_late.then_some(usage.admitted_bytes));
                if used_bytes.is_some_and(|used| used.saturating_add(bytes) <= quota_bytes) {
                    usage.admitted_bytes += bytes;
                    return Ok(());
                }
                usage.is_asked_for = true;
                let next_count = usage.pause_end().unwrap_or(begun);
                if is_late || next_count >= until || usage.count.is_some_and(|count| count.at >= begun) {
                    self.refused_writes.fetch_add(1, Relaxed);
                    return Err(texts::quota_reached(name, used_bytes.unwrap_or(0), quota_bytes));
                }
                next_count
            };
            sleep_until(next_count).await;
            self.asked.notify_one();
            _ = timeout_at(until, counted).await;
        }
    }

    /// Returns `None` unless this node leads, and has counted the bucket.
    pub(super) fn used_bytes(&self, name: &str) -> Option<u64> {
        self.uses.lock().get(name)?.used_bytes()
    }

    /// Follows the settings and the leadership, and exchanges the figures with the other groups.
    pub(super) fn exchange(&self, shared: &Shared) {
        let table = shared.buckets.recent();
        let has_quota = |name: &str| table.get(name).is_some_and(|settings| settings.quota_bytes.is_some());
        let is_leader = shared.raft.is_leader();
        let mut uses = self.uses.lock();
        uses.retain(|name, _| is_leader && has_quota(name));
        let own = uses.iter().filter_map(|(name, usage)| Some((name.clone(), usage.own_bytes()?)));
        let others = shared.ranges.buckets().exchange_bytes(own.collect());
        for (name, _) in table.iter().filter(|(name, _)| is_leader && has_quota(name)) {
            let usage = uses.entry(name.into()).or_default();
            usage.other_bytes = others.get(name).copied().unwrap_or(0);
            usage.follow_share(shared, name);
        }
    }

    /// Runs until aborted.
    pub(super) async fn run(&self, call: &ClientCall) {
        loop {
            _ = timeout(ROUND_INTERVAL, self.asked.notified()).await;
            if let Err(error) = self.count_due_buckets(call).await {
                tracing::debug!(target: LOG, %error, "cannot count the buckets with a quota");
                tokio::time::sleep(ROUND_INTERVAL).await;
            }
        }
    }

    async fn count_due_buckets(&self, call: &ClientCall) -> Result<(), KvError> {
        let revision = call.store.newest_revision();
        let admitted_before: BucketBytes = {
            let uses = self.uses.lock();
            let due = uses.iter().filter(|(_, usage)| usage.is_due(revision));
            due.map(|(name, usage)| (name.clone(), usage.admitted_bytes)).collect()
        };
        if admitted_before.is_empty() {
            return Ok(());
        }
        // Waits for the entries of earlier leaders.
        call.raft.log_time().await?;
        // Uploads first: one that is completed meanwhile then counts twice, and not never.
        let begun = Instant::now();
        let in_uploads = count_uploads(call, &admitted_before).await?;
        let upload_time = begun.elapsed();
        for (name, admitted_bytes) in admitted_before {
            let mut bytes = in_uploads.get(&name).copied().unwrap_or(0);
            let share = self.uses.lock().get(&name).map(|usage| usage.share.clone());
            let mut pages = VersionPages::new(prefix_of(&name));
            while let Some(page) = pages.next(call).await? {
                bytes += page.iter().map(|version| version.stored.value_bytes).sum::<u64>();
            }
            if let Some(usage) = self.uses.lock().get_mut(&name) {
                let duration = upload_time + pages.read_time;
                usage.count = Some(LastCount { bytes, at: Instant::now(), duration, revision });
                usage.has_moved = share.as_ref() != Some(&usage.share);
                usage.admitted_bytes = usage.admitted_bytes.saturating_sub(admitted_bytes);
                usage.is_asked_for = false;
            }
            self.counted.notify_waiters();
        }
        Ok(())
    }

    pub(super) fn metrics(&self, table: &BucketTable, metrics: &mut Metrics<'_>) {
        let label = |name: &str| name.replace('\\', r"\\").replace('"', "\\\"");
        let quotas = table.iter().filter_map(|(name, settings)| Some((label(name), settings.quota_bytes?)));
        let help = "Quota of a bucket, in bytes.";
        metrics.by_label("kvnode_bucket_quota_bytes", help, "gauge", "bucket", &Vec::from_iter(quotas));
        let used = table.iter().filter_map(|(name, _)| Some((label(name), self.used_bytes(name)?)));
        let help = "Bytes that count for the quota of a bucket, in all groups. Only on leaders.";
        metrics.by_label("kvnode_bucket_used_bytes", help, "gauge", "bucket", &Vec::from_iter(used));
        let help = "Writes that a quota has refused since start.";
        metrics.counter("kvnode_quota_refusals_total", help, self.refused_writes.load(Relaxed));
    }
}

/// Returns the bytes of the unfinished uploads in these buckets.
async fn count_uploads(call: &ClientCall, buckets: &BucketBytes) -> Result<BucketBytes, KvError> {
    let mut sums = BucketBytes::new();
    let mut pages = UploadPages::new(call);
    while let Some(page) = pages.next(call).await? {
        for found in page {
            if let Some((name, _)) =
                split_key(&found.upload.name.key).filter(|(name, _)| buckets.contains_key(*name))
            {
                *sums.entry(name.into()).or_default() += found.upload.bytes;
            }
        }
    }
    Ok(sums)
}
