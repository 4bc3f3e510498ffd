//! A checked change of a bucket, and the preview of what its new lifecycle rules would delete at once.

use bytes::Bytes;
use futures::TryStreamExt as _;
use futures::future::BoxFuture;
use kv_api::buckets::{
    BucketChange, BucketEdit, BucketSettings, DAY_SECONDS, ExpirySums, LifecycleRule, LifecycleTime,
    VersionAges, prefix_of,
};
use kv_api::versions::VersionSubset;

use super::EditRefusal;
use crate::{BrowseVersions, BucketCalls, BucketStatus, Client, Error, VersionCalls};

/// Changes that all take effect or none, and only while the bucket has the settings from which they were derived.
#[derive(Debug)]
pub struct BucketPlan<'a> {
    before: &'a BucketStatus,
    after: BucketSettings,
    edit: BucketEdit,
    /// In seconds since 1970.
    now: u64,
}

/// Subject of a preview.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DueKind {
    /// Current objects.
    Objects,
    /// Old versions. [`ExpirySums::selected`] does not count them.
    Versions,
}

impl<'a> BucketPlan<'a> {
    /// Makes no call. `now`: the time in seconds since 1970.
    ///
    /// # Errors
    /// The new settings would break a rule.
    pub fn new(before: &'a BucketStatus, changes: Vec<BucketChange>, now: u64) -> Result<Self, EditRefusal> {
        let edit = BucketEdit::derived_from(&before.settings, changes);
        let after = edit.clone().apply(&before.name, &before.settings, now);
        let after = after.map_err(|error| EditRefusal::Invalid(error.to_string()))?;
        match after.retention_conflict() {
            Some(why) => Err(EditRefusal::Conflict(why)),
            None => Ok(Self { before, after, edit, now }),
        }
    }

    /// Returns the settings after the change.
    #[must_use]
    pub fn after(&self) -> &BucketSettings {
        &self.after
    }

    /// Returns the previews that the change needs. If one finds anything due, the person must confirm the change.
    #[must_use]
    pub fn previews(&self) -> Vec<DueKind> {
        [DueKind::Objects, DueKind::Versions]
            .into_iter()
            .filter(|kind| !self.new_rules(*kind).is_empty())
            .collect()
    }

    /// Adds to `sums` what the new rules delete now, and reports the entries of each page to `progress`. Holds one page at a
    /// time, and takes time in proportion to the keys. A caller that drops the future has the sums so far.
    #[inline(never)]
    pub fn preview<'f>(
        &'f self,
        client: &'f Client,
        kind: DueKind,
        sums: &'f mut ExpirySums,
        progress: &'f (dyn Fn(u64) + Sync),
    ) -> BoxFuture<'f, Result<(), Error>> {
        match kind {
            DueKind::Objects => Box::pin(self.count_objects(client, sums, progress)),
            DueKind::Versions => Box::pin(self.count_versions(client, sums, progress)),
        }
    }

    /// Makes the change. Returns a warning if it has suspended versioning.
    ///
    /// # Errors
    /// See [`BucketCalls::change`].
    pub async fn commit(&self, client: &Client) -> Result<Option<&'static str>, Error> {
        BucketCalls::new(client).change(&self.before.name, &self.edit).await?;
        let is_suspended = |settings: &BucketSettings| settings.versioning.is_some_and(|it| it.is_suspended);
        Ok((is_suspended(&self.after) && !is_suspended(&self.before.settings)).then_some(
            "from now on, a put or a delete destroys the version null of its key, which may be the value from before \
             versioning",
        ))
    }

    /// Returns the rules that may delete something which the present ones keep.
    fn new_rules(&self, kind: DueKind) -> Vec<LifecycleRule> {
        let settings = &self.before.settings;
        let is_new = |rule: &&LifecycleRule| match kind {
            DueKind::Objects => rule.deletes_objects() && !settings.active_rules().any(|old| old == *rule),
            DueKind::Versions => {
                settings.versioning.is_some()
                    && rule.noncurrent_days.is_some()
                    && !settings.active_rules().any(|old| {
                        (&old.filter, old.noncurrent_versions) == (&rule.filter, rule.noncurrent_versions)
                            && old.noncurrent_days.is_some()
                            && old.noncurrent_days <= rule.noncurrent_days
                    })
            }
        };
        self.after.active_rules().filter(is_new).cloned().collect()
    }

    async fn count_objects(
        &self,
        client: &Client,
        all: &mut ExpirySums,
        progress: &(dyn Fn(u64) + Sync),
    ) -> Result<(), Error> {
        let rules = self.new_rules(DueKind::Objects);
        let mut prefixes: Vec<&str> = rules.iter().map(|rule| &*rule.filter.prefix).collect();
        prefixes.sort_unstable();
        prefixes.dedup_by(|longer, shorter| longer.starts_with(*shorter));
        for prefix in prefixes {
            let prefix = Bytes::from(format!("{}/{prefix}", self.before.name));
            let mut position = Some(Bytes::new());
            while let Some(from) = position {
                let (sums, next) =
                    BucketCalls::new(client).expiry_sums(prefix.clone(), from, &rules, self.now).await?;
                progress(sums.read);
                all.read += sums.read;
                all.selected += sums.selected;
                all.due += sums.due;
                all.due_bytes += sums.due_bytes;
                position = next;
            }
        }
        Ok(())
    }

    async fn count_versions(
        &self,
        client: &Client,
        all: &mut ExpirySums,
        progress: &(dyn Fn(u64) + Sync),
    ) -> Result<(), Error> {
        let rules = self.new_rules(DueKind::Versions);
        let now = LifecycleTime { wall: self.now, log: self.now, day_seconds: DAY_SECONDS };
        let list = BrowseVersions::prefix(prefix_of(&self.before.name)).filter(VersionSubset::WithHistory);
        let mut pages = VersionCalls::new(client).pages(list);
        let mut ages = VersionAges::default();
        while let Some(found) = pages.try_next().await? {
            progress(found.read);
            all.read += found.read;
            for aged in found.entries.into_iter().filter_map(|version| ages.add(version)) {
                if !aged.version().facts.is_marker && aged.due_rule(rules.iter(), now).is_some() {
                    all.due += 1;
                    all.due_bytes += aged.version().stored.value_bytes;
                }
            }
        }
        Ok(())
    }
}
