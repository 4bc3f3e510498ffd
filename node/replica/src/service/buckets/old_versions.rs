//! Removes the old versions and delete markers that have expired by a lifecycle rule.
//!
//! The engine skips a version that is locked, or whose removal would change the current value. So the only condition is that no
//! setting has changed, and a key that is written all the time still loses its old versions.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use kv_api::KvError;
use kv_api::buckets::{AgedVersion, LifecycleTime};
use kv_api::ranges::KeySpan;
use kv_api::versions::ObjectVersion;
use kv_lsm::WriteOutcome;
use kv_lsm::keeping::{KeepOrder, find_version};
use kv_vlog::{Entry, Op};
use tokio::time::{Instant, sleep};

use crate::metrics::Metrics;
use crate::service::call::ClientCall;
use crate::service::writing::read_versions_ahead;

/// Counts of the removals.
#[derive(Debug, Default)]
pub(super) struct VersionExpiry {
    versions: AtomicU64,
    bytes: AtomicU64,
    markers: AtomicU64,
}

impl VersionExpiry {
    /// Removes those of the versions that are due by the present rules, with one entry.
    pub(super) async fn remove_due(
        &self,
        call: &ClientCall,
        versions: &[AgedVersion],
        now: LifecycleTime,
    ) -> Result<(), KvError> {
        let table = call.buckets.current(call).await?;
        let rule_of = |aged: &AgedVersion| {
            aged.due_rule(table.of_key(&aged.version().stored.key)?.1.active_rules(), now)
        };
        let due: Vec<(&ObjectVersion, &str)> =
            versions.iter().filter_map(|aged| Some((aged.version(), &*rule_of(aged)?.id))).collect();
        if due.is_empty() {
            return Ok(());
        }
        let begun = Instant::now();
        let names: Vec<_> =
            due.iter().map(|(version, _)| (version.stored.key.clone(), version.facts.id)).collect();
        call.admit(|| names.iter().map(|(key, _)| KeySpan::of_key(key)).collect()).await?;
        read_versions_ahead(call, names.iter().map(|(key, id)| (key.clone(), Some(*id))).collect()).await?;
        let mut ops = vec![table.stored().unchanged()];
        ops.extend(names.iter().cloned().map(|(key, id)| Op::EditVersion { key, id }));
        ops.extend((1..=names.len() as u16).map(|op| KeepOrder::Expire.for_op(op)));
        ops.extend(u32::try_from(now.wall).ok().map(|seconds| Op::WriteTime { seconds }));
        call.disk.admit_write(&call.store, Entry::log_bytes_of(&ops)).await?;
        let written = call.raft.write(ops).await;
        if let Err(KvError::Unknown(_)) = written {
            for (version, rule) in &due {
                audit(version, rule, "not known");
            }
        }
        if let WriteOutcome::Refused { .. } = written?.outcome() {
            return Err(KvError::Unavailable("the settings or the ranges have changed".into()));
        }
        let reading = call.read_store(move |store| {
            let snapshot = store.snapshot();
            names.iter().map(|(key, id)| Ok(find_version(&snapshot, key, *id)?.is_none())).collect()
        });
        let is_removed: Vec<bool> = reading.await?;
        for ((version, rule), _) in due.into_iter().zip(is_removed).filter(|(_, is_removed)| *is_removed) {
            audit(version, rule, "done");
            let count = if version.facts.is_marker { &self.markers } else { &self.versions };
            count.fetch_add(1, Relaxed);
            self.bytes.fetch_add(version.stored.value_bytes, Relaxed);
        }
        // Leaves most of the log's time to the clients.
        sleep(2 * begun.elapsed()).await;
        Ok(())
    }

    pub(super) fn metrics(&self, metrics: &mut Metrics<'_>) {
        let help = "Old versions that the lifecycle has removed since start.";
        metrics.counter("kvnode_lifecycle_versions_total", help, self.versions.load(Relaxed));
        let help = "Bytes of the old versions that the lifecycle has removed since start.";
        metrics.counter("kvnode_lifecycle_version_bytes_total", help, self.bytes.load(Relaxed));
        let help = "Delete markers that the lifecycle has removed since start.";
        metrics.counter("kvnode_lifecycle_markers_total", help, self.markers.load(Relaxed));
    }
}

fn audit(ObjectVersion { stored, facts, .. }: &ObjectVersion, rule: &str, result: &str) {
    let key = stored.key.escape_ascii().to_string();
    let version = facts.shown_id();
    let value_bytes = stored.value_bytes;
    tracing::info!(target: "kvnode::audit", key, version, value_bytes, rule, result, "lifecycle removes a version");
}
