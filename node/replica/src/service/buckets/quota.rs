//! Quotas of buckets. A leader admits a put if it fits beside the [use](super::usage) of the bucket in all groups.
//!
//! An admitted put counts in full until the sum shows its effect. So that use is too high after overwrites and deletes, and
//! a put that does not fit first has the sum catch up. If it still does not fit, it counts only by what it adds.
//!
//! A leader admits no growth until it knows the use: it has had a whole sum in its term, and the figures of the other groups.
//!
//! Keys and attributes have an allowance of their own, so that the quota keeps meaning the length of the values.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use bytes::Bytes;
use kv_api::KvError;
use kv_api::buckets::prefix_of;
use kv_api::cause::texts;
use kv_api::once::AtomicWrite;
use kv_api::ranges::KeySpan;
use tokio::time::timeout;

use super::BucketTable;
use super::growth::BucketWrite;
use super::usage::{AdmittedBytes, QuotaBytes};
use crate::metrics::Metrics;
use crate::ranges::BucketBytes;
use crate::service::call::ClientCall;
use crate::service::shared::Shared;

/// Maximum time for which a put waits until the latest changes of its bucket are in the sum.
const CATCH_UP_TIME_MAX: Duration = Duration::from_millis(800);
/// Rest of the allowance for keys below which it counts as used up, because a put with a long key or attributes fails.
const KEY_BYTES_LEFT_MIN: u64 = 16 << 10;

#[derive(Debug, Default)]
pub(in crate::service) struct Quotas {
    /// Bytes of each counted bucket in all groups, as of the last round. Empty unless this node leads.
    used: parking_lot::Mutex<BTreeMap<String, QuotaBytes>>,
    refused_writes: AtomicU64,
}

/// Returns the name under which groups exchange the length of a bucket's keys. No bucket has it.
fn name_of_keys(bucket: &str) -> String {
    format!("{bucket}/")
}

/// Returns the bytes that a bucket has in the other groups; `None` until those with a share of it have reported.
fn other_bytes(shared: &Shared, name: &str) -> Option<QuotaBytes> {
    let sharing = shared.ranges.quotas();
    let reported = sharing.other_bytes(name).zip(sharing.other_bytes(&name_of_keys(name)));
    reported.map(|(values, keys)| QuotaBytes { values, keys }).or_else(|| {
        let all = KeySpan::prefix(&prefix_of(name));
        shared.ranges.gate().state().is_none_or(|state| state.owned().covers(&all)).then(QuotaBytes::default)
    })
}

/// Returns the error for a write that a failed count keeps out.
fn uncountable(name: &str) -> KvError {
    KvError::failed(format!(
        "the bucket {name} has a quota, but its keys cannot be counted, so it takes no further bytes: see `kvadmin cluster \
         health`"
    ))
}

/// Returns the error for a write that does not fit. Its figures would tell a user of a part of the bucket what others store.
fn refusal(call: &ClientCall, name: &str, used: QuotaBytes, growth: QuotaBytes, max: QuotaBytes) -> KvError {
    match (used.has_values_for(growth, max), call.covers(&prefix_of(name))) {
        (false, true) => texts::quota_reached(name, used.values, max.values),
        (false, false) => texts::lacks_quota(name, "its objects take too much of it"),
        (true, true) => {
            let why = format!("its keys and attributes have {} of {} bytes", used.keys, max.keys);
            texts::lacks_quota(name, &why)
        }
        (true, false) => texts::lacks_quota(name, "its keys and attributes take too much of it"),
    }
}

impl Quotas {
    /// Refuses a write that exceeds a quota, and counts the others. `attributes`: those of the new versions, by the number of
    /// their change.
    pub(in crate::service) async fn admit(
        &self,
        call: &ClientCall,
        table: &BucketTable,
        write: &AtomicWrite,
        attributes: &BTreeMap<usize, Bytes>,
    ) -> Result<Vec<AdmittedBytes>, KvError> {
        let mut by_bucket = BTreeMap::<&str, (u64, BucketWrite)>::new();
        for (number, change) in write.changes.iter().enumerate() {
            if let Some((name, settings)) = table.of_key(change.key())
                && let Some(quota_bytes) = settings.quota_bytes
            {
                let new = || (quota_bytes, BucketWrite::new(settings.versioning.is_some()));
                let (_, part) = by_bucket.entry(name).or_insert_with(new);
                part.add(change, attributes.get(&number).map_or(0, Bytes::len));
            }
        }
        let mut admitted = Vec::new();
        for (name, (quota_bytes, part)) in by_bucket {
            if !part.is_empty() {
                let max = QuotaBytes::allowed_by(quota_bytes);
                admitted.push(Box::pin(self.admit_part(call, name, max, part)).await?);
            }
        }
        Ok(admitted)
    }

    async fn admit_part(
        &self,
        call: &ClientCall,
        name: &str,
        max: QuotaBytes,
        mut part: BucketWrite,
    ) -> Result<AdmittedBytes, KvError> {
        let bytes = part.bytes(call).await?;
        let core = call.raft.core();
        let term = core.leading_term().ok_or_else(|| core.not_leading())?;
        let bucket = call.buckets.uses.of(call, name);
        let known_other_bytes = || other_bytes(call, name).filter(|_| bucket.has_caught_up_in(term));
        let admit_all = || bucket.admit(bytes, max - known_other_bytes()?).ok();
        if let Some(admitted) = admit_all() {
            return Ok(admitted);
        }
        if bucket.has_caught_up_in(term) {
            _ = timeout(CATCH_UP_TIME_MAX, call.buckets.uses.catch_up(call, &bucket)).await;
        } else {
            // Waits for the entries of earlier leaders, whose puts this node has not admitted.
            call.raft.log_time().await?;
            if timeout(CATCH_UP_TIME_MAX, call.buckets.uses.count(call, &bucket)).await == Ok(true) {
                bucket.caught_up_in(term);
                self.exchange(call);
            }
        }
        if let Some(admitted) = admit_all() {
            return Ok(admitted);
        }
        let growth = bytes - part.replaced_bytes(call).await?;
        let other_bytes = match known_other_bytes() {
            Some(other_bytes) => other_bytes,
            None if growth == QuotaBytes::default() => QuotaBytes::default(),
            None if bucket.has_failed() => return Err(uncountable(name)),
            None => {
                return Err(KvError::unavailable(format!(
                    "the bucket {name} has a quota, and is still being counted in one of its groups: try again"
                )));
            }
        };
        bucket.admit(growth, max - other_bytes).map_err(|own_bytes| {
            self.refused_writes.fetch_add(1, Relaxed);
            if bucket.has_failed() {
                uncountable(name)
            } else {
                refusal(call, name, own_bytes + other_bytes, growth, max)
            }
        })
    }

    /// Returns `None` unless this node leads, and has counted the bucket.
    fn used(&self, name: &str) -> Option<QuotaBytes> {
        self.used.lock().get(name).copied()
    }

    /// Returns the length of the values in [`Quotas::used`].
    pub(super) fn used_bytes(&self, name: &str) -> Option<u64> {
        self.used(name).map(|used| used.values)
    }

    /// Names the limit that a bucket has reached, if any.
    pub(super) fn used_up(&self, name: &str, quota_bytes: u64) -> Option<&'static str> {
        let left = QuotaBytes::allowed_by(quota_bytes) - self.used(name)?;
        if left.values == 0 {
            return Some("its quota");
        }
        (left.keys < KEY_BYTES_LEFT_MIN).then_some("the allowance of its quota for keys and attributes")
    }

    /// Makes [`Quotas::used_bytes`] of these buckets show the writes up to now, as far as that is quick.
    pub(super) async fn refresh(&self, call: &ClientCall, names: Vec<&str>) {
        let catching_up = async {
            for name in names {
                call.buckets.uses.catch_up(call, &call.buckets.uses.of(call, name)).await;
            }
        };
        _ = timeout(CATCH_UP_TIME_MAX, catching_up).await;
        self.exchange(call);
    }

    /// Exchanges the figures with the other groups.
    pub(super) fn exchange(&self, shared: &Shared) {
        let table = shared.buckets.recent();
        let is_leader = shared.raft.is_leader();
        let limited = table.iter().filter(|(_, settings)| is_leader && settings.quota_bytes.is_some());
        let own =
            limited.filter_map(|(name, _)| Some((name.to_owned(), shared.buckets.uses.counted_bytes(name)?)));
        let mut used: BTreeMap<String, QuotaBytes> = own.collect();
        let figures =
            used.iter().flat_map(|(name, own)| [(name.clone(), own.values), (name_of_keys(name), own.keys)]);
        shared.ranges.quotas().publish_bytes(BucketBytes::from_iter(figures));
        for (name, bytes) in &mut used {
            *bytes += other_bytes(shared, name).unwrap_or_default();
        }
        *self.used.lock() = used;
    }

    pub(super) fn metrics(&self, table: &BucketTable, metrics: &mut Metrics<'_>) {
        let limited = table.iter().filter_map(|(name, settings)| Some((name, settings.quota_bytes?)));
        let quotas = Vec::from_iter(limited.map(|(name, quota)| (metrics.label_of(name), quota)));
        let help = "Quota of a bucket, in bytes.";
        metrics.by_label("kvnode_bucket_quota_bytes", help, "gauge", "bucket", &quotas);
        let used =
            table.iter().filter_map(|(name, _)| Some((metrics.label_of(name), self.used_bytes(name)?)));
        let used = Vec::from_iter(used);
        let help = "Bytes that count for the quota of a bucket, in all groups. Only on leaders.";
        metrics.by_label("kvnode_bucket_used_bytes", help, "gauge", "bucket", &used);
        let keys = table.iter().filter_map(|(name, _)| Some((metrics.label_of(name), self.used(name)?.keys)));
        let keys = Vec::from_iter(keys);
        let help = "Bytes of keys and attributes in a bucket with a quota, in all groups. Only on leaders.";
        metrics.by_label("kvnode_bucket_key_bytes", help, "gauge", "bucket", &keys);
        let help = "Writes that a quota has refused since start.";
        metrics.counter("kvnode_quota_refusals_total", help, self.refused_writes.load(Relaxed));
    }
}
