//! Settings of buckets on a node: public reads, CORS, versioning, lifecycle, tags and quotas. `docs/buckets.md` describes them.
//!
//! ```text
//! changes     the leader of the first group checks a change, writes it, and tells the other groups
//! closing     it deletes a bucket that keeps versions only while no group can store one
//! table       each node has all settings in memory, and reads them again after a system key has changed
//! lifecycle   the leader of each group deletes what is due
//! usage       each node keeps the sizes of its share of the buckets current
//! quota       the leader of each group refuses the puts whose `growth` does not fit
//! ```

pub(super) mod changes;
mod closing;
mod growth;
mod lifecycle;
mod old_objects;
mod old_versions;
mod pages;
mod pass;
mod progress;
mod quota;
pub(super) mod replacements;
mod schedule;
mod table;
mod usage;

use std::sync::Arc;
use std::time::Duration;

use kv_api::KvError;
use kv_api::admin::Problem;
use kv_api::buckets::{DAY_SECONDS, LifecycleRule, Versioning, prefix_of};
use kv_api::host::BucketLookup as _;
use kv_api::names::{name_id, shell_word};
use kv_api::system_keys::RecordKind;
use kv_lsm::keeping::KeepRules;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use self::lifecycle::Lifecycle;
use self::quota::Quotas;
pub(crate) use self::table::BucketTable;
pub(super) use self::usage::AdmittedBytes;
use self::usage::BucketUses;
use super::call::ClientCall;
use super::records::RecordCache;
use super::shared::Shared;
use crate::metrics::Metrics;
use crate::ranges::StoredBuckets;

const LOG: &str = "kvnode::service::buckets";

/// Time between two looks of the jobs at the settings.
const ROUND_INTERVAL: Duration = Duration::from_secs(1);
/// Time between two attempts to reach the leader for the newest settings.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// Settings of the node that concern buckets.
#[derive(Clone, Copy, Debug)]
pub struct BucketOptions {
    /// False if no policy and no public ACL may be set, and none has an effect.
    pub allows_public: bool,
    /// Length of a day in lifecycle rules.
    pub day_seconds: u64,
}

impl Default for BucketOptions {
    fn default() -> Self {
        Self { allows_public: true, day_seconds: DAY_SECONDS }
    }
}

/// The settings of all buckets, and the jobs that enforce them.
#[derive(Debug)]
pub(crate) struct Buckets {
    options: BucketOptions,
    table: RecordCache<BucketTable>,
    /// Held during a change, so that the changes of this node do not refuse each other.
    changing: tokio::sync::Mutex<()>,
    /// Held while a long value is in memory to get other tags.
    pub(super) retagging: tokio::sync::Mutex<()>,
    /// Held during an edit of the labels of versions, in the buckets whose objects may have ACLs.
    pub(super) relabeling: Arc<tokio::sync::Mutex<()>>,
    pub(super) uses: BucketUses,
    pub(super) quotas: Quotas,
    lifecycle: Lifecycle,
}

/// Returns true if any bucket has versioning. Unlike the table of settings, this is current as soon as its entry is applied.
pub(super) fn has_keep_rules(shared: &Shared) -> bool {
    !KeepRules::of(&shared.store).by_prefix().is_empty()
}

impl Buckets {
    pub(super) fn new(options: BucketOptions) -> Self {
        let read = move |store: &_| Ok(BucketTable::new(StoredBuckets::read(store)?, options.allows_public));
        Self {
            options,
            table: RecordCache::new(&RecordKind::BUCKETS, read),
            changing: tokio::sync::Mutex::default(),
            retagging: tokio::sync::Mutex::default(),
            relabeling: Arc::default(),
            uses: BucketUses::default(),
            quotas: Quotas::default(),
            lifecycle: Lifecycle::default(),
        }
    }

    /// Returns settings that may be a second old. Never waits, so they must decide no right.
    pub(crate) fn recent(&self) -> Arc<BucketTable> {
        self.table.recent().unwrap_or_default()
    }

    /// Returns the settings for a write. It must see a rule that was just set, but must not fail for unreadable settings.
    pub(super) async fn for_write(&self, shared: &Arc<Shared>) -> Arc<BucketTable> {
        self.current(shared).await.unwrap_or_else(|_| self.recent())
    }

    /// Returns the versioning of a bucket, as far as this node has applied it.
    pub(crate) async fn versioning(&self, shared: &Arc<Shared>, bucket: &str) -> Option<Versioning> {
        if !has_keep_rules(shared) {
            return None;
        }
        self.current(shared).await.unwrap_or_else(|_| self.recent()).get(bucket)?.versioning
    }

    /// Returns the settings that this node has applied.
    pub(crate) async fn current(&self, shared: &Arc<Shared>) -> Result<Arc<BucketTable>, KvError> {
        self.table.current(shared).await
    }

    /// Returns the settings after each change that was acknowledged before this call. Fails at once if this node is behind.
    pub(crate) async fn newest(
        &self,
        shared: &Arc<Shared>,
        patience: Duration,
    ) -> Result<Arc<BucketTable>, KvError> {
        let mut last_error = KvError::Unavailable("the settings of buckets were not read in time".into());
        let reading = async {
            let barrier = async {
                while let Err(error) = shared.raft.read_barrier().await {
                    last_error = error;
                    sleep(RETRY_INTERVAL).await;
                }
            };
            shared.raft.core().catch_up().unless_behind(barrier).await?;
            self.current(shared).await
        };
        timeout(patience, Box::pin(reading)).await.map_err(|_| last_error)?
    }

    /// Runs the jobs, until aborted.
    pub(crate) async fn run(shared: Arc<Shared>) {
        let call = ClientCall::without_request(shared);
        let buckets = &call.buckets;
        let refresh = buckets.table.keep_fresh(&call);
        let mend = async {
            loop {
                sleep(ROUND_INTERVAL).await;
                if let Err(error) = changes::mend(&call).await {
                    tracing::debug!(target: LOG, %error, "cannot mend the settings of buckets");
                }
            }
        };
        let count = async {
            loop {
                let end = Instant::now() + ROUND_INTERVAL;
                buckets.uses.round(&call, end).await;
                buckets.quotas.exchange(&call);
                sleep_until(end).await;
            }
        };
        futures::join!(refresh, Box::pin(mend), Box::pin(count), Box::pin(buckets.lifecycle.run(&call)));
    }

    /// Returns what an operator should know: lost settings, public buckets, paused or idle rules, and quotas that are used up or uncounted.
    /// Names only the buckets whose settings the caller may read.
    pub(super) async fn notices(&self, call: &ClientCall) -> Vec<Problem> {
        let table = self.current(call).await.unwrap_or_else(|_| self.recent());
        let mut notices = Vec::new();
        for (name, settings) in table.iter().filter(|(name, _)| call.covers(&prefix_of(name))) {
            let mut add = |kind: &str, message: String| {
                notices.push(Problem::new(None, kind, message));
            };
            if table.stored().lost().contains(name) {
                let message = format!(
                    "the bucket {name} has a keep rule, but has lost its settings. Its versions and locks still hold. Set its \
                     lifecycle, quota, policy, --retention-max and --object-lock anew with `kvadmin bucket set {word}`, or \
                     confirm it as it is with --keep-versions {}",
                    if settings.versioning.is_some_and(|it| it.is_suspended) { "off" } else { "forever" },
                    word = shell_word(name)
                );
                add("settings-lost", message);
            }
            if let Some(grants) = settings.public_access().filter(|_| table.is_open(name)) {
                add("public-bucket", format!("the bucket {name} is public: everyone may {grants:.300}"));
            }
            if settings.is_paused {
                add(
                    "lifecycle-paused",
                    format!("the lifecycle of the bucket {name} is paused, so nothing expires"),
                );
            }
            let is_idle = |rule: &&LifecycleRule| {
                rule.is_enabled && rule.noncurrent_days.is_none() && rule.noncurrent_versions > Some(0)
            };
            if let Some(LifecycleRule { id, .. }) = settings.lifecycle.iter().find(is_idle) {
                add(
                    "lifecycle-idle",
                    format!(
                        "the rule {id:?} of the bucket {name} limits the number of old versions, but an older kvnode has \
                         stored it, so it removes none: to enforce it, put the lifecycle again with an S3 client"
                    ),
                );
            }
            if settings.quota_bytes.is_some() && self.uses.has_failed(name) {
                let message = format!(
                    "node {} cannot count the bucket {name}, so deletes free none of its quota, and puts may fail: its log has \
                     the cause. Mend that, or run `kvadmin bucket set {word} --no-quota`",
                    call.raft.id(),
                    word = shell_word(name)
                );
                add("quota-uncounted", message);
            } else if let Some(what) = settings.quota_bytes.and_then(|quota| self.quotas.used_up(name, quota))
            {
                let id = name_id(name);
                add(
                    "quota",
                    format!(
                        "the bucket {name} has reached {what}, so puts are refused (id in metrics: {id})"
                    ),
                );
            }
        }
        notices
    }

    pub(crate) fn metrics(&self, metrics: &mut Metrics<'_>) {
        let table = self.recent();
        let public = table.iter().filter(|(name, _)| table.is_open(name)).count();
        metrics.gauge(
            "kvnode_public_buckets",
            "Buckets in which everyone may read something.",
            public as u64,
        );
        let help = "Buckets that have a keep rule, but have lost their settings in a repair.";
        metrics.gauge("kvnode_bucket_settings_lost", help, table.stored().lost().len() as u64);
        self.lifecycle.metrics(metrics);
        self.uses.metrics(metrics);
        self.quotas.metrics(&table, metrics);
    }
}
