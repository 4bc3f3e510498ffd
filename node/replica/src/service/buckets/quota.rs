//! Quotas of buckets. A leader admits a put if it fits beside the [use](super::usage) of the bucket in all groups.
//!
//! An admitted put counts in full until the sum shows its effect. So that use is too high after overwrites and deletes, and
//! a put that does not fit first has the sum catch up. If it still does not fit, it counts only by what it adds.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use bytes::Bytes;
use kv_api::KvError;
use kv_api::cause::texts;
use kv_api::once::{AtomicWrite, KeyChange};
use kv_lsm::Store;
use tokio::time::timeout;

use super::BucketTable;
use super::usage::AdmittedBytes;
use crate::metrics::Metrics;
use crate::ranges::BucketBytes;
use crate::service::call::ClientCall;
use crate::service::shared::Shared;

/// Maximum time for which a put waits until the latest changes of its bucket are in the sum.
const CATCH_UP_TIME_MAX: Duration = Duration::from_millis(800);

#[derive(Debug, Default)]
pub(in crate::service) struct Quotas {
    /// Bytes of each counted bucket in all groups, as of the last round. Empty unless this node leads.
    used: parking_lot::Mutex<BucketBytes>,
    refused_writes: AtomicU64,
}

/// The changes of one write in one bucket with a quota.
#[derive(Default)]
struct BucketWrite {
    quota_bytes: u64,
    has_versions: bool,
    /// Length of the new values and parts.
    bytes: u64,
    /// Keys that get a further version with their present value.
    repeated: Vec<Bytes>,
    /// Keys that lose their present value.
    replaced: BTreeSet<Bytes>,
}

impl BucketWrite {
    fn add(&mut self, change: &KeyChange) {
        self.bytes += match change {
            KeyChange::Put { value, .. } | KeyChange::PutPart { value, .. } => value.len() as u64,
            // The shortest counter.
            KeyChange::Add { .. } => 1,
            _ => 0,
        };
        match change {
            KeyChange::Touch { key, .. } if self.has_versions => self.repeated.push(key.clone()),
            KeyChange::Put { key, .. } | KeyChange::Add { key, .. } if !self.has_versions => {
                self.replaced.insert(key.clone());
            }
            _ => {}
        }
    }
}

/// Returns the length of the present values of these keys.
async fn value_bytes(call: &ClientCall, keys: Vec<Bytes>) -> Result<u64, KvError> {
    if keys.is_empty() {
        return Ok(0);
    }
    let length_in =
        |store: &Store, key: &Bytes| Ok(store.find(key)?.map_or(0, |item| item.slot.value_bytes()));
    call.read_store(move |store| keys.iter().map(|key| length_in(store, key)).sum()).await
}

impl Quotas {
    /// Refuses a write that exceeds a quota, and counts the others.
    pub(in crate::service) async fn admit(
        &self,
        call: &ClientCall,
        table: &BucketTable,
        write: &AtomicWrite,
    ) -> Result<Vec<AdmittedBytes>, KvError> {
        let mut by_bucket = BTreeMap::<&str, BucketWrite>::new();
        for change in &write.changes {
            if let Some((name, settings)) = table.of_key(change.key())
                && let Some(quota_bytes) = settings.quota_bytes
            {
                let new = || BucketWrite {
                    quota_bytes,
                    has_versions: settings.versioning.is_some(),
                    ..Default::default()
                };
                by_bucket.entry(name).or_insert_with(new).add(change);
            }
        }
        let mut admitted = Vec::new();
        for (name, part) in
            by_bucket.into_iter().filter(|(_, part)| part.bytes > 0 || !part.repeated.is_empty())
        {
            admitted.push(Box::pin(self.admit_part(call, name, part)).await?);
        }
        Ok(admitted)
    }

    async fn admit_part(
        &self,
        call: &ClientCall,
        name: &str,
        part: BucketWrite,
    ) -> Result<AdmittedBytes, KvError> {
        let BucketWrite { quota_bytes, bytes, repeated, replaced, .. } = part;
        let bytes = bytes + value_bytes(call, repeated).await?;
        let core = call.raft.core();
        let term = core.leading_term().ok_or_else(|| core.not_leading())?;
        let bucket = call.buckets.uses.of(call, name);
        let other_bytes = call.ranges.buckets().other_bytes(name);
        let admit = |bytes| bucket.admit(bytes, quota_bytes.saturating_sub(other_bytes));
        if !bucket.has_caught_up_in(term) {
            // Waits for the entries of earlier leaders, whose puts this node has not admitted.
            call.raft.log_time().await?;
        } else if let Ok(admitted) = admit(bytes) {
            return Ok(admitted);
        }
        _ = timeout(CATCH_UP_TIME_MAX, call.buckets.uses.catch_up(call, &bucket)).await;
        if !bucket.has_caught_up_in(term) {
            bucket.caught_up_in(term);
            self.exchange(call);
        }
        if let Ok(admitted) = admit(bytes) {
            return Ok(admitted);
        }
        // Only now, because it costs a lookup for each key.
        let growth = bytes.saturating_sub(value_bytes(call, Vec::from_iter(replaced)).await?);
        admit(growth).map_err(|own_bytes| {
            self.refused_writes.fetch_add(1, Relaxed);
            texts::quota_reached(name, own_bytes.saturating_add(other_bytes), quota_bytes)
        })
    }

    /// Returns `None` unless this node leads, and has counted the bucket.
    pub(super) fn used_bytes(&self, name: &str) -> Option<u64> {
        self.used.lock().get(name).copied()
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
        let mut used: BucketBytes = own.collect();
        let sharing = shared.ranges.buckets();
        sharing.publish_bytes(used.clone());
        for (name, bytes) in &mut used {
            *bytes = bytes.saturating_add(sharing.other_bytes(name));
        }
        *self.used.lock() = used;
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
