//! Deletes the objects and ends the uploads that have expired by a lifecycle rule. The leader of each group does so for its keys.
//!
//! A pass reads the keys with the prefixes of the rules. Each delete has two conditions: the object has the revision that was
//! read, and no setting has changed. So neither a new version nor a withdrawn rule loses data. A change of the settings does
//! not restart the pass, which would then never end; the rest of the pass follows the new rules.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use bytes::Bytes;
use kv_api::KvError;
use kv_api::admin::Problem;
use kv_api::buckets::{LifecycleRule, LifecycleTime, VersionAges, due_rule, split_key};
use kv_api::host::BucketLookup as _;
use kv_api::listing::ListedKey;
use kv_api::multipart::{OpenMultipart, is_multipart};
use kv_api::ranges::{KeySpan, OBJECT_PART_INFIX};
use kv_lsm::keeping::can_read;
use kv_lsm::{ScanRange, Store, StoreError, WriteOutcome};
use kv_vlog::{Entry, Expect, Op};
use tokio::time::{Instant, sleep};

use super::old_versions::VersionExpiry;
use super::pages::{KeyPages, UploadPages, VersionPages};
use super::{BucketTable, ROUND_INTERVAL, has_keep_rules};
use crate::metrics::Metrics;
use crate::service::call::ClientCall;
use crate::service::uploads;

const LOG: &str = "kvnode::service::buckets::lifecycle";

/// Maximum number of deletes in one entry.
const DELETES_MAX: usize = 64;
/// Pause after a pass, as a multiple of the time that its reads took. They then take at most 2 % of all time.
const PAUSE_FACTOR: u32 = 49;
/// Number of attempts for one step, after which its keys wait for the next pass.
const ATTEMPTS_MAX: u32 = 30;

/// The job, and its counts.
#[derive(Debug, Default)]
pub(super) struct Lifecycle {
    deleted_objects: AtomicU64,
    deleted_bytes: AtomicU64,
    ended_uploads: AtomicU64,
    passes: AtomicU64,
    old_versions: VersionExpiry,
}

/// Rules that can delete, by the name of their bucket.
type ActiveRules = BTreeMap<String, Vec<LifecycleRule>>;

/// Result of the last pass in this leadership.
struct LastPass {
    rules: ActiveRules,
    ended: Instant,
    read_time: Duration,
}

impl Lifecycle {
    /// Runs until aborted.
    pub(super) async fn run(&self, call: &ClientCall) {
        let hour = Duration::from_secs(call.buckets.options.day_seconds) / 24;
        // After a restore, or a start with a wrong clock, the operator has this time to pause the rules.
        let mut grace_end = Instant::now() + hour;
        let mut last = None::<LastPass>;
        let mut version = 0;
        let mut rules = ActiveRules::new();
        loop {
            sleep(ROUND_INTERVAL).await;
            let table = call.buckets.recent();
            if std::mem::replace(&mut version, table.stored().revision()) != version {
                rules = active_rules(&table);
            }
            if !call.ranges.gate().is_attached() {
                grace_end = Instant::now() + hour;
            }
            if rules.is_empty() || !call.raft.is_leader() || Instant::now() < grace_end {
                last = None;
                call.raft.set_problems("lifecycle", Vec::new());
                continue;
            }
            let is_due = |last: &LastPass| {
                let rest = last.ended.elapsed();
                rest >= last.read_time * PAUSE_FACTOR && (rest >= hour || last.rules != rules)
            };
            if last.as_ref().is_none_or(is_due) {
                match self.pass(call, &rules).await {
                    Ok(read_time) => {
                        last = Some(LastPass { rules: rules.clone(), ended: Instant::now(), read_time })
                    }
                    Err(error) => {
                        tracing::debug!(target: LOG, %error, "a pass of the lifecycle has not begun, or was cut")
                    }
                }
            }
        }
    }

    /// Returns the time that the reads took. Fails if this node cannot act as the leader.
    async fn pass(&self, call: &ClientCall, rules: &ActiveRules) -> Result<Duration, KvError> {
        let now = present(call).await?;
        call.admit(Vec::new).await?;
        // A start takes log time at most 30 days beyond the last entry. Without this one, it would lag after a quiet month.
        call.raft.core().write_timestamp().await?;
        let mut attempts = StepAttempts::default();
        let mut read_time = Duration::ZERO;
        for prefix in prefixes_of(rules, LifecycleRule::deletes_objects) {
            let mut pages = KeyPages::new(prefix);
            loop {
                let page = pages.next(call).await;
                if attempts.must_repeat(call, page.as_ref().err()).await? {
                    continue;
                }
                let Ok(Some(page)) = page else { break };
                for objects in page.chunks(DELETES_MAX) {
                    while attempts
                        .must_repeat(call, self.delete_due(call, objects).await.as_ref().err())
                        .await?
                    {}
                }
            }
            read_time += pages.read_time;
        }
        for prefix in prefixes_of(rules, LifecycleRule::removes_versions) {
            if call
                .buckets
                .recent()
                .of_key(&prefix)
                .is_some_and(|(_, settings)| settings.versioning.is_some())
            {
                read_time += self.pass_over_versions(call, prefix, &mut attempts).await?;
            }
        }
        if rules.values().flatten().any(|rule| rule.upload_days.is_some()) {
            while attempts.must_repeat(call, self.end_due_uploads(call).await.as_ref().err()).await? {}
        }
        call.raft.set_problems("lifecycle", problems(call, now, attempts.given_up));
        self.passes.fetch_add(1, Relaxed);
        Ok(read_time)
    }

    /// Returns the time that the reads took.
    async fn pass_over_versions(
        &self,
        call: &ClientCall,
        prefix: Bytes,
        attempts: &mut StepAttempts,
    ) -> Result<Duration, KvError> {
        let mut pages = VersionPages::new(prefix);
        let mut ages = VersionAges::default();
        let mut is_at_end = false;
        while !is_at_end {
            let page = pages.next(call).await;
            if attempts.must_repeat(call, page.as_ref().err()).await? {
                continue;
            }
            let Ok(page) = page else { break };
            is_at_end = page.is_none();
            let aged = match page {
                Some(page) => page.into_iter().filter_map(|version| ages.add(version)).collect(),
                None => Vec::from_iter(ages.end_key()),
            };
            let now = present(call).await?;
            for versions in aged.chunks(DELETES_MAX) {
                let remove = || self.old_versions.remove_due(call, versions, now);
                while attempts.must_repeat(call, remove().await.as_ref().err()).await? {}
            }
        }
        Ok(pages.read_time)
    }

    /// Deletes those of the objects that are due by the present rules.
    async fn delete_due(&self, call: &ClientCall, objects: &[ListedKey]) -> Result<(), KvError> {
        let table = call.buckets.current(call).await?;
        let now = present(call).await?;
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

    async fn end_due_uploads(&self, call: &ClientCall) -> Result<(), KvError> {
        let mut pages = UploadPages::new(call);
        while let Some(page) = pages.next(call).await? {
            for found in page {
                let table = call.buckets.current(call).await?;
                if let Some(rule) = ending_rule(&table, &found, present(call).await?) {
                    let key = found.upload.name.key.escape_ascii().to_string();
                    uploads::end_named(call, found.upload.name).await?;
                    tracing::info!(target: "kvnode::audit", key, rule = rule.id, "lifecycle ends an upload");
                    self.ended_uploads.fetch_add(1, Relaxed);
                }
            }
        }
        Ok(())
    }

    pub(super) fn metrics(&self, metrics: &mut Metrics<'_>) {
        self.old_versions.metrics(metrics);
        for (name, help, count) in [
            ("kvnode_lifecycle_passes_total", "Complete passes of the lifecycle since start.", &self.passes),
            (
                "kvnode_lifecycle_objects_total",
                "Objects that the lifecycle has deleted since start.",
                &self.deleted_objects,
            ),
            (
                "kvnode_lifecycle_bytes_total",
                "Bytes of the objects that it has deleted since start.",
                &self.deleted_bytes,
            ),
            (
                "kvnode_lifecycle_uploads_total",
                "Multipart uploads that it has ended since start.",
                &self.ended_uploads,
            ),
        ] {
            metrics.counter(name, help, count.load(Relaxed));
        }
    }
}

fn active_rules(table: &BucketTable) -> ActiveRules {
    let all = table
        .iter()
        .map(|(name, settings)| (name.to_owned(), Vec::from_iter(settings.active_rules().cloned())));
    all.filter(|(_, rules)| !rules.is_empty()).collect()
}

/// Returns the starts of the keys that can expire. No key has two of them.
fn prefixes_of(rules: &ActiveRules, deletes: fn(&LifecycleRule) -> bool) -> Vec<Bytes> {
    let mut prefixes = Vec::<Bytes>::new();
    for (bucket, rules) in rules {
        let deleting = rules.iter().filter(|rule| deletes(rule));
        prefixes.extend(deleting.map(|rule| Bytes::from(format!("{bucket}/{}", rule.filter.prefix))));
    }
    prefixes.sort();
    prefixes.dedup_by(|longer, shorter| longer.starts_with(shorter));
    prefixes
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

/// Fails unless this node leads.
async fn present(call: &ClientCall) -> Result<LifecycleTime, KvError> {
    let log = call.raft.log_time().await?.into();
    Ok(LifecycleTime {
        wall: call.store.unix_ms() / 1000,
        log,
        day_seconds: call.buckets.options.day_seconds,
    })
}

/// Failures of the steps of one pass.
#[derive(Default)]
struct StepAttempts {
    /// Number of failed attempts of the current step.
    failures: u32,
    /// Error of the last step that was skipped.
    given_up: Option<KvError>,
}

impl StepAttempts {
    /// Returns true after a pause if the step is worth another attempt. Fails if this node no longer leads.
    async fn must_repeat(&mut self, call: &ClientCall, error: Option<&KvError>) -> Result<bool, KvError> {
        let failures = std::mem::take(&mut self.failures) + 1;
        match error {
            None => Ok(false),
            Some(error) if !call.raft.is_leader() => Err(error.clone()),
            Some(error) if failures == ATTEMPTS_MAX => {
                self.given_up = Some(error.clone());
                Ok(false)
            }
            Some(_) => {
                self.failures = failures;
                sleep(ROUND_INTERVAL).await;
                Ok(true)
            }
        }
    }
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

fn problems(call: &ClientCall, now: LifecycleTime, failure: Option<KvError>) -> Vec<Problem> {
    let node = call.raft.id();
    let mut problems = Vec::new();
    if let Some(error) = failure {
        let message = format!(
            "the lifecycle on node {node} has skipped keys, which it tries again in its next pass: {error}"
        );
        problems.push(Problem { node: Some(node), kind: "lifecycle".into(), message, command: None });
    }
    let days = now.wall.saturating_sub(now.log) / kv_api::buckets::DAY_SECONDS;
    if days > 0 {
        let message = format!(
            "the clock of node {node}, the leader, is {days} days ahead of log time, so objects may expire that much later. \
             Set the clock if it is wrong. If it is right, make the cluster adopt it"
        );
        let command = Some("kvadmin cluster trust-clock".into());
        problems.push(Problem { node: Some(node), kind: "clock".into(), message, command });
    }
    problems
}
