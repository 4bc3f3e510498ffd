//! Restores the short values of a page of keys: one comparison, and batches in which each put has a condition.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use futures::stream::FuturesUnordered;
use futures::{StreamExt as _, TryStreamExt as _};
use kv_api::buckets::{ObjectLabels, split_key};
use kv_api::ranges::STILL_LOST;
use kv_api::versions::VersionSubset;
use kv_client::{BrowseVersions, BucketCalls, Cause, Error, Expect, Ttl, VersionCalls};
use kv_lsm::Found;
use tokio::sync::OnceCell;

use super::PARALLEL;
use super::copier::{BackupKey, Copier, decoded, for_new_write};
use super::summary::Done;
use crate::exit::Failure;
use crate::local::blocking;
use crate::paged::batches::{BatchRules, ShortPut};
use crate::paged::if_answered;
use crate::paged::states::{KeyState, KeyStates, LISTED_MAX, common_prefix, span_of};

/// Result of a page.
#[derive(Default)]
pub(super) struct CopiedPage {
    /// Result and length of each value that is done.
    pub done: Vec<(Done, u64)>,
    /// Keys that [`Copier::copy`] must handle.
    pub left: Vec<BackupKey>,
}

/// A put, its key, its result if it takes effect, and the length of its value.
type PlannedPut = (ShortPut, (BackupKey, Done, u64));

/// Step for a value of the backup.
enum Step {
    End(Done),
    Put(Done, Expect),
    Leave,
}

/// Copies pages from a backup to the cluster.
pub(super) struct PageCopier<'a> {
    copier: &'a Arc<Copier>,
    batches: BatchRules,
    /// Names of the buckets that have had versioning; `None` if the user cannot read them.
    versioned_buckets: OnceCell<Option<BTreeSet<String>>>,
}

impl<'a> PageCopier<'a> {
    pub(super) async fn begin(copier: &'a Arc<Copier>) -> Result<Self, Failure> {
        let units = copier.client.store_map().await?.map(|map| map.settings.rules).unwrap_or_default();
        let batches = BatchRules::new(copier.client.limits().await?, units);
        Ok(Self { copier, batches, versioned_buckets: OnceCell::new() })
    }

    pub(super) async fn copy(&self, keys: Vec<BackupKey>) -> Result<CopiedPage, Failure> {
        let mut page = CopiedPage::default();
        let puts = self.read(keys, &mut page).await?;
        let puts = self.compare(puts, &mut page).await;
        if self.copier.dry_run {
            page.done.extend(puts.into_iter().map(|(_, (_, done, bytes))| (done, bytes)));
        } else {
            self.write(puts, &mut page).await;
        }
        Ok(page)
    }

    /// Returns the short values that have not expired, as puts without a condition.
    async fn read(
        &self,
        keys: Vec<BackupKey>,
        page: &mut CopiedPage,
    ) -> Result<Vec<(BackupKey, ShortPut)>, Failure> {
        let copier = Arc::clone(self.copier);
        let mut puts = Vec::new();
        for (key, found) in blocking(move || Ok(read_short(&copier, keys))).await? {
            let found = found.filter(|found| self.batches.accepts(&key.key, &found.value));
            let Some((found, attributes)) = found.zip(key.short_attributes.as_ref()) else {
                page.left.push(key);
                continue;
            };
            let ttl = match self.copier.ttl_of(&found) {
                Some(Ttl::After(time)) => Some(time),
                Some(_) => None,
                None => {
                    page.done.push((Done::Expired, 0));
                    continue;
                }
            };
            let attributes = for_new_write(attributes, None);
            let put = ShortPut { key: key.key.clone(), value: found.value, attributes, ttl, expect: None };
            puts.push((key, put));
        }
        Ok(puts)
    }

    /// Returns the puts that the cluster needs, with their conditions.
    async fn compare(&self, puts: Vec<(BackupKey, ShortPut)>, page: &mut CopiedPage) -> Vec<PlannedPut> {
        let keys = BTreeSet::from_iter(puts.iter().map(|(_, put)| put.key.clone()));
        let mut states = KeyStates::read(&self.copier.client, &keys).await;
        let mut planned = Vec::new();
        for (key, put) in puts {
            let step = match &mut states {
                Ok(states) => self.step(&put, states.take(&put.key)),
                Err(error) if error.cause() == Some(Cause::KeysLost) => self.step_among_lost(&put.key).await,
                Err(_) => Step::Leave,
            };
            let bytes = put.value.len() as u64;
            match step {
                Step::End(done) => page.done.push((done, bytes)),
                Step::Put(done, expect) => {
                    planned.push((ShortPut { expect: Some(expect), ..put }, (key, done, bytes)))
                }
                Step::Leave => page.left.push(key),
            }
        }
        if states.is_ok() && !self.copier.dry_run {
            let keys = BTreeSet::from_iter(planned.iter().map(|(put, _)| put.key.clone()));
            let endangered = self.with_old_null_version(&keys).await.unwrap_or(keys);
            let left = planned.extract_if(.., |(put, _)| endangered.contains(&put.key));
            page.left.extend(left.map(|(_, (key, ..))| key));
        }
        planned
    }

    fn step(&self, put: &ShortPut, state: KeyState) -> Step {
        let Copier { overwrite, only_mends, .. } = **self.copier;
        let (stored, value) = match state {
            KeyState::Unknown => return Step::Leave,
            _ if only_mends => return Step::End(Done::Skipped),
            KeyState::Missing => return Step::Put(Done::Written, Expect::Absent),
            KeyState::Short(stored, value) => (stored, value),
        };
        let [present, former] = [&stored.attributes, &put.attributes].map(|encoded| decoded(encoded));
        let has_other_tags = ObjectLabels::of(&present).tags != ObjectLabels::of(&former).tags;
        let is_same =
            value == put.value && present.with_digests(Bytes::new()) == former.with_digests(Bytes::new());
        match (is_same, overwrite) {
            (true, true) if has_other_tags => Step::Leave,
            (true, _) => Step::End(Done::Unchanged),
            (false, true) => Step::Put(Done::Replaced, Expect::Revision(stored.revision)),
            (false, false) => Step::End(Done::Different),
        }
    }

    /// A lost range has no list of keys or versions. The condition proves that the key is lost, and has not been written since.
    async fn step_among_lost(&self, key: &[u8]) -> Step {
        if self.copier.dry_run || self.copier.only_mends {
            return Step::Leave;
        }
        let list = async || {
            let buckets = BucketCalls::new(&self.copier.client).list(None).await.ok()?;
            Some(
                buckets.into_iter().filter(|it| it.settings.versioning.is_some()).map(|it| it.name).collect(),
            )
        };
        if let Some((bucket, _)) = split_key(key)
            && self
                .versioned_buckets
                .get_or_init(list)
                .await
                .as_ref()
                .is_none_or(|names| names.contains(bucket))
        {
            return Step::Leave;
        }
        Step::Put(Done::Written, STILL_LOST)
    }

    /// Returns the keys that may have an old null version. In a suspended bucket, a plain put would destroy it.
    async fn with_old_null_version(&self, keys: &BTreeSet<Bytes>) -> Result<BTreeSet<Bytes>, Error> {
        let Some(span) = span_of(keys) else { return Ok(BTreeSet::new()) };
        let list =
            BrowseVersions::prefix(common_prefix(keys)).within(span).filter(VersionSubset::WithHistory);
        let versions = VersionCalls::new(&self.copier.client).list(list.page_entries(LISTED_MAX as u32));
        let versions: Vec<_> = versions.take(LISTED_MAX).try_collect().await?;
        let unlisted =
            versions.get(LISTED_MAX - 1).into_iter().flat_map(|last| keys.range(last.stored.key.clone()..));
        let old =
            versions.iter().filter(|it| it.facts.is_null && !it.facts.is_marker && !it.facts.is_current());
        Ok(old.map(|it| &it.stored.key).chain(unlisted).cloned().collect())
    }

    async fn write(&self, puts: Vec<PlannedPut>, page: &mut CopiedPage) {
        let mut batches = self.batches.divide(puts).into_iter();
        let commit = async |(batch, keys)| (self.copier.client.commit(batch).await, keys);
        // If each key is a unit, a page has as many batches as keys.
        let mut running: FuturesUnordered<_> = batches.by_ref().take(PARALLEL).map(&commit).collect();
        while let Some((result, keys)) = running.next().await {
            let keys: Vec<(BackupKey, Done, u64)> = keys;
            if result.is_ok() {
                page.done.extend(keys.into_iter().map(|(_, done, bytes)| (done, bytes)));
            } else {
                page.left.extend(keys.into_iter().map(|(key, ..)| key));
            }
            // Without an answer, each further batch would wait for its deadline.
            if if_answered(result).is_ok() {
                running.extend(batches.next().map(&commit));
            }
        }
        page.left.extend(batches.flat_map(|(_, keys)| keys).map(|(key, ..)| key));
    }
}

/// Reads the short values up to the first failure. If the target of the backup is down, each further read would wait for it.
fn read_short(copier: &Copier, keys: Vec<BackupKey>) -> Vec<(BackupKey, Option<Found>)> {
    let mut has_failed = false;
    let read = |key: BackupKey| {
        if has_failed || key.short_attributes.is_none() {
            return (key, None);
        }
        let found = copier.contents.get(&key.key, None);
        has_failed = found.is_err();
        (key, found.ok().flatten())
    };
    keys.into_iter().map(read).collect()
}
