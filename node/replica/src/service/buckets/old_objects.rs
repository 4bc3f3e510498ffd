//! Deletes the objects and ends the uploads that have expired by a lifecycle rule.
//!
//! Each delete has two conditions: the object has the revision that was read, and no setting has changed. So neither a new
//! version nor a withdrawn rule loses data.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use kv_api::KvError;
use kv_api::buckets::{LifecycleRule, LifecycleTime, due_rule, split_key};
use kv_api::host::BucketLookup as _;
use kv_api::listing::ListedKey;
use kv_api::multipart::{OpenMultipart, is_multipart};
use kv_api::ranges::{KeySpan, OBJECT_PART_INFIX};
use kv_lsm::keeping::can_read;
use kv_lsm::{ScanRange, Store, StoreError, WriteOutcome};
use kv_vlog::{Entry, Expect, Op};
use tokio::time::{Instant, sleep};

use super::{BucketTable, has_keep_rules};
use crate::metrics::Metrics;
use crate::service::call::ClientCall;
use crate::service::uploads;

/// Counts of the deletes.
#[derive(Debug, Default)]
pub(super) struct ObjectExpiry {
    deleted_objects: AtomicU64,
    deleted_bytes: AtomicU64,
    ended_uploads: AtomicU64,
}

impl ObjectExpiry {
    /// Deletes those of the objects that are due by the present rules.
    pub(super) async fn delete_due(
        &self,
        call: &ClientCall,
        objects: &[ListedKey],
        now: LifecycleTime,
    ) -> Result<(), KvError> {
        let table = call.buckets.current(call).await?;
        let rule_of = |object: &ListedKey| due_rule(table.of_key(&object.key)?.1.active_rules(), object, now);
        let due: Vec<(&ListedKey, &str)> =
            objects.iter().filter_map(|object| Some((object, &*rule_of(object)?.id))).collect();
        if due.is_empty() {
            return Ok(());
        }
        let begun = Instant::now();
        call.admit(|| due.iter().map(|(object, _)| KeySpan::of_key(&object.key)).collect()).await?;
        let candidates: Vec<ListedKey> = due.iter().map(|(object, _)| (*object).clone()).collect();
        let is_deletable =
            call.read_store(move |store| candidates.iter().map(|it| is_deletable(store, it)).collect()).await;
        let is_deletable: Vec<bool> = is_deletable?;
        let mut due: Vec<_> =
            due.into_iter().zip(is_deletable).filter_map(|(due, is)| is.then_some(due)).collect();
        while !due.is_empty() {
            let mut ops: Vec<Op> = due.iter().map(|(object, _)| unchanged(object)).collect();
            ops.push(table.stored().unchanged());
            ops.extend(due.iter().map(|(object, _)| Op::Delete { key: object.key.clone() }));
            // The time of the delete markers.
            let written_at = u32::try_from(call.store.unix_ms() / 1000).ok().filter(|_| has_keep_rules(call));
            ops.extend(written_at.map(|seconds| Op::WriteTime { seconds }));
            call.disk.admit_write(&call.store, Entry::log_bytes_of(&ops)).await?;
            let written = call.raft.write(ops).await.inspect_err(|error| {
                if matches!(error, KvError::Unknown(_)) {
                    audit(&due, "not known");
                }
            });
            match written?.outcome() {
                // A client has written this key meanwhile.
                WriteOutcome::Refused { check, .. } if (check as usize) < due.len() => {
                    _ = due.remove(check as usize)
                }
                WriteOutcome::Refused { .. } => {
                    return Err(KvError::Unavailable("the settings or the ranges have changed".into()));
                }
                _ => {
                    audit(&due, "done");
                    self.deleted_objects.fetch_add(due.len() as u64, Relaxed);
                    self.deleted_bytes
                        .fetch_add(due.drain(..).map(|(object, _)| object.value_bytes).sum(), Relaxed);
                }
            }
        }
        // Leaves most of the log's time to the clients.
        sleep(2 * begun.elapsed()).await;
        Ok(())
    }

    /// Ends the upload if it is due by the present rules.
    pub(super) async fn end_if_due(
        &self,
        call: &ClientCall,
        found: &OpenMultipart,
        now: LifecycleTime,
    ) -> Result<(), KvError> {
        let table = call.buckets.current(call).await?;
        if let Some(rule) = ending_rule(&table, found, now) {
            let key = found.upload.name.key.escape_ascii().to_string();
            uploads::end_named(call, found.upload.name.clone()).await?;
            tracing::info!(target: "kvnode::audit", key, rule = rule.id, "lifecycle ends an upload");
            self.ended_uploads.fetch_add(1, Relaxed);
        }
        Ok(())
    }

    pub(super) fn metrics(&self, metrics: &mut Metrics<'_>) {
        let help = "Objects that the lifecycle has deleted since start.";
        metrics.counter("kvnode_lifecycle_objects_total", help, self.deleted_objects.load(Relaxed));
        let help = "Bytes of the objects that it has deleted since start.";
        metrics.counter("kvnode_lifecycle_bytes_total", help, self.deleted_bytes.load(Relaxed));
        let help = "Multipart uploads that it has ended since start.";
        metrics.counter("kvnode_lifecycle_uploads_total", help, self.ended_uploads.load(Relaxed));
    }
}

/// Returns the rule by which an upload has expired. Only multipart uploads do: the others end with their writers.
fn ending_rule<'a>(
    table: &'a BucketTable,
    found: &OpenMultipart,
    now: LifecycleTime,
) -> Option<&'a LifecycleRule> {
    let (bucket, name) =
        split_key(&found.upload.name.key).filter(|_| is_multipart(found.upload.name.number))?;
    table.get(bucket)?.active_rules().find(|rule| rule.ends_upload(name, found.begun_at, now))
}

fn unchanged(object: &ListedKey) -> Op {
    Op::Check { key: object.key.clone(), expect: Expect::Seq(object.revision) }
}

/// Returns false for a key that has changed, and for the keys of a long value of an earlier version, which must stay together.
/// Also proves that the condition can be read: no node could apply an entry that none can evaluate.
fn is_deletable(store: &Arc<Store>, object: &ListedKey) -> Result<bool, StoreError> {
    if store.find(&object.key)?.is_none_or(|item| item.client_revision() != object.revision) {
        return Ok(false);
    }
    can_read(store, &object.key, None)?;
    // Such values have no attributes.
    if !object.attributes.is_empty() {
        return Ok(true);
    }
    let is_part = memchr::memmem::find(&object.key, OBJECT_PART_INFIX).is_some();
    let parts = ScanRange::prefix(&[&object.key, OBJECT_PART_INFIX].concat());
    Ok(!is_part && store.scan(parts)?.next().transpose()?.is_none())
}

fn audit(objects: &[(&ListedKey, &str)], result: &str) {
    for (ListedKey { key, revision, value_bytes, .. }, rule) in objects {
        let key = key.escape_ascii().to_string();
        tracing::info!(target: "kvnode::audit", key, revision, value_bytes, rule, result, "lifecycle delete");
    }
}
