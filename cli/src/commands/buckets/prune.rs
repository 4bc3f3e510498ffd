//! `bucket prune`: one pass removes old values, and a second one the delete markers that then hide nothing.
//!
//! A node reads the first few hidden versions of a key for each removal, and passes all tombstones in front of them. So
//! both passes remove the newest versions of a key last, and their time grows linearly with the versions.

use std::collections::{HashSet, VecDeque};

use futures::stream::BoxStream;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use kv_api::buckets::{AgedVersion, DAY_SECONDS, VersionAges};
use kv_api::overview::short_size;
use kv_api::versions::{ObjectLock, ObjectVersion, VersionSubset};
use kv_client::manage::misplaced_prefix;
use kv_client::{Client, Error};
use serde::Serialize;
use xxhash_rust::xxh3::xxh3_64;

use super::removal::VersionRemover;
use crate::args::PruneBucket;
use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::key_failures::KeyFailures;
use crate::keys;
use crate::progress::{ProgressLine, Style, Unit, message, warn};
use crate::question::confirm;
use crate::store_clock;
use crate::version_list::list_versions;
use crate::views::count;

/// Maximum number of keys whose versions are removed at the same time.
const PARALLEL: usize = 32;
/// Maximum number of versions that wait for their removal. Those of one key go in one write.
const ROUND_VERSIONS_MAX: usize = 512;
/// Number of the newest old values of a key that are removed after all others.
const DEFERRED: usize = 8;
/// Maximum number of delete markers of one key that one pass removes.
const MARKERS_MAX: usize = 10_000;
/// Maximum number of failed keys that are remembered.
const FAILED_KEYS_MAX: usize = 1 << 20;

/// Numbers of versions. The document of `bucket prune -o json`.
#[derive(Default, Serialize)]
struct VersionSum {
    /// Old versions with a value.
    versions: u64,
    bytes: u64,
    markers: u64,
    /// Versions that stay, and do not count above.
    locked: u64,
    /// Keys whose versions may have stayed, because of an error.
    failed: u64,
}

impl VersionSum {
    fn add(&mut self, version: &ObjectVersion) {
        if version.facts.is_marker {
            self.markers += 1;
        } else {
            self.versions += 1;
            self.bytes += version.stored.value_bytes;
        }
    }

    fn text(&self) -> String {
        let mut text = format!("{} with {}", count(self.versions, "old version"), short_size(self.bytes));
        if self.locked > 0 {
            text += &format!("; locks keep {} more", self.locked);
        }
        if self.markers > 0 {
            text += &format!("; also removed {}", count(self.markers, "delete marker"));
        }
        text
    }
}

/// The versions that one command removes.
struct PruneScope {
    prefix: String,
    /// Last second before the command.
    now: u64,
    /// The option `--older-than`, in seconds.
    age: u64,
}

impl PruneScope {
    fn list<'a>(
        &self,
        client: &Client,
        progress: &'a ProgressLine,
    ) -> BoxStream<'a, Result<ObjectVersion, Error>> {
        list_versions(client, self.prefix.clone().into(), VersionSubset::WithHistory, Some(progress))
    }

    /// Returns true for an old value that is old enough.
    fn has_value(&self, aged: &AgedVersion) -> bool {
        let since = aged.old_since(self.now + DAY_SECONDS);
        !aged.version().facts.is_marker && self.is_due(since, aged.next_written_at())
    }

    /// Returns true for a delete marker that is old enough.
    fn has_marker(&self, ObjectVersion { stored, facts, .. }: &ObjectVersion) -> bool {
        self.is_due(stored.written_at.max(facts.replaced_at.map(u64::from)), stored.written_at)
    }

    /// Without an age, a write time before the command suffices: a time that comes from log time may be a second ahead.
    fn is_due(&self, since: Option<u64>, written_at: Option<u64>) -> bool {
        since <= Some(self.now.saturating_sub(self.age)) || self.age == 0 && written_at <= Some(self.now)
    }
}

/// Runs `bucket prune`.
pub(super) async fn run(args: &PruneBucket, context: &mut Context) -> Result<Exit, Failure> {
    warn(args.prefix.as_ref().and_then(|prefix| misplaced_prefix(&args.bucket.name, prefix)));
    let client = context.patient_client()?;
    let scope = PruneScope {
        prefix: format!("{}/{}", args.bucket.name, args.prefix.as_deref().unwrap_or_default()),
        now: store_clock::finish_second(&client).await?,
        age: args.older_than.unwrap_or_default().as_secs(),
    };
    if !args.yes {
        let planned = preview(&client, &scope, context.progress()).await?;
        if planned.versions > 0 {
            message(&format!("to remove permanently: {}", planned.text()));
            confirm("remove them").await?;
        }
    }
    let progress = ProgressLine::start(context.progress(), "prune", Unit::Entries, None);
    let mut pruner = Pruner {
        progress: &progress,
        client: &client,
        scope: &scope,
        remover: VersionRemover::new(&client),
        round: Vec::new(),
        removed: VersionSum::default(),
        failures: KeyFailures::default(),
        failed_keys: HashSet::new(),
    };
    if let Err(failure) = pruner.remove_all().await {
        let has_removed = pruner.removed.versions + pruner.removed.markers > 0;
        let before = format!("; before that, the command has removed at least {}", pruner.removed.text());
        return Err(if has_removed { failure.and(&before) } else { failure });
    }
    let Pruner { removed, failures, .. } = pruner;
    // Ends the progress line before messages are printed.
    drop(progress);
    let removed = VersionSum { failed: failures.count(), ..removed };
    context.out.result(&removed, &format!("removed {}", removed.text()))?;
    if removed.failed == 0 {
        return Ok(Exit::Ok);
    }
    message(&format!(
        "{} not pruned: remove the cause, and repeat the command",
        count(removed.failed, "key")
    ));
    Ok(failures.exit())
}

async fn preview(client: &Client, scope: &PruneScope, style: Style) -> Result<VersionSum, Error> {
    let progress = ProgressLine::start(style, "preview", Unit::Entries, None);
    let mut planned = VersionSum::default();
    let mut ages = VersionAges::default();
    let mut listed = scope.list(client, &progress);
    while let Some(version) = listed.try_next().await? {
        match ages.add(version).filter(|aged| scope.has_value(aged)) {
            Some(aged) if aged.version().facts.lock.holds_at(scope.now) => planned.locked += 1,
            Some(aged) => planned.add(aged.version()),
            None => {}
        }
    }
    Ok(planned)
}

/// Makes the passes, and counts their results.
struct Pruner<'a> {
    client: &'a Client,
    scope: &'a PruneScope,
    progress: &'a ProgressLine,
    remover: VersionRemover<'a>,
    /// Versions that wait for their removal, in its order.
    round: Vec<ObjectVersion>,
    removed: VersionSum,
    failures: KeyFailures,
    /// Hashes of the keys that have failed. Their further versions are not tried, so each counts once.
    failed_keys: HashSet<u64>,
}

impl Pruner<'_> {
    async fn remove_all(&mut self) -> Result<(), Failure> {
        self.remove_values().await?;
        loop {
            let before = self.removed.markers;
            let has_more = self.remove_markers().await?;
            if !has_more || self.removed.markers == before {
                return Ok(());
            }
        }
    }

    async fn remove_values(&mut self) -> Result<(), Failure> {
        let mut ages = VersionAges::default();
        let mut deferred = Vec::new();
        let mut listed = self.scope.list(self.client, self.progress);
        while let Some(version) = listed.try_next().await? {
            if version.is_latest {
                self.add(deferred.drain(..)).await?;
            }
            let Some(aged) = ages.add(version).filter(|aged| self.scope.has_value(aged)) else { continue };
            let version = aged.version().clone();
            if version.facts.lock.holds_at(self.scope.now) {
                self.removed.locked += 1;
            } else if deferred.len() < DEFERRED {
                deferred.push(version);
            } else {
                self.add([version]).await?;
            }
        }
        self.add(deferred).await?;
        self.finish_round().await
    }

    /// Removes the markers without a value behind them, the oldest first. Returns true if a key has more of them.
    async fn remove_markers(&mut self) -> Result<bool, Failure> {
        let mut idle = VecDeque::<ObjectVersion>::new();
        let mut has_more = false;
        let mut listed = self.scope.list(self.client, self.progress);
        while let Some(version) = listed.try_next().await? {
            if idle.front().is_some_and(|marker| marker.stored.key != version.stored.key) {
                has_more |= idle.len() == MARKERS_MAX;
                self.add(idle.drain(..)).await?;
            }
            if !version.facts.is_marker {
                idle.clear();
            } else if self.scope.has_marker(&version) {
                idle.truncate(MARKERS_MAX - 1);
                idle.push_front(version);
            }
        }
        has_more |= idle.len() == MARKERS_MAX;
        self.add(idle).await?;
        self.finish_round().await.map(|()| has_more)
    }

    async fn add(&mut self, versions: impl IntoIterator<Item = ObjectVersion>) -> Result<(), Failure> {
        for version in versions {
            if !self.failed_keys.contains(&xxh3_64(&version.stored.key)) {
                self.round.push(version);
            }
            if self.round.len() == ROUND_VERSIONS_MAX {
                Box::pin(self.finish_round()).await?;
            }
        }
        Ok(())
    }

    async fn finish_round(&mut self) -> Result<(), Failure> {
        let round = std::mem::take(&mut self.round);
        let remover = &self.remover;
        let by_key = round
            .chunk_by(|first, second| first.stored.key == second.stored.key)
            .filter_map(|versions| Some((&versions.first()?.stored.key, versions)));
        let mut removals = stream::iter(by_key)
            .map(|(key, versions)| async move { (key, versions, remover.remove(key, versions).await) })
            .buffered(PARALLEL);
        while let Some((key, versions, result)) = removals.next().await {
            let remaining = match result {
                Ok(remaining) => remaining,
                Err(error) => {
                    self.progress.note(&self.failures.add(&keys::format(key), error.into())?);
                    if self.failed_keys.len() < FAILED_KEYS_MAX {
                        self.failed_keys.insert(xxh3_64(key));
                    }
                    continue;
                }
            };
            self.failures.add_success();
            for version in versions {
                match remaining.get(&version.facts.id) {
                    None => self.removed.add(version),
                    Some(facts) if !facts.is_current() && facts.lock != ObjectLock::default() => {
                        self.removed.locked += 1
                    }
                    // Since the list, it has become the current value, or the marker that hides a value.
                    Some(_) => {}
                }
            }
        }
        Ok(())
    }
}
