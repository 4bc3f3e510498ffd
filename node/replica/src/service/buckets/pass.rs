//! One pass of the lifecycle over a bucket: its objects, then its old versions, then its uploads.
//!
//! Each page follows the rules of its own time. A change of the rules does not restart the pass, which might then never end.

use bytes::Bytes;
use kv_api::KvError;
use kv_api::buckets::{AgedVersion, BucketSettings, LifecycleRule, LifecycleTime, VersionAges, due_rule};
use kv_api::listing::ListedKey;
use kv_api::multipart::OpenMultipart;
use kv_api::ranges::KeySpan;
use kv_api::uploads::UploadName;
use serde::{Deserialize, Serialize};

use super::pages::{history_page, key_page, upload_page};
use crate::service::call::ClientCall;

/// Part of a pass. It is stored, so a new variant comes last.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum PassStage {
    #[default]
    Objects,
    Versions,
    Uploads,
}

/// Position of a pass. The default is its start.
#[derive(Clone, Debug, Default)]
pub(super) struct PassCursor {
    pub stage: PassStage,
    /// First key that is not done.
    pub from: Bytes,
    /// Position among the versions of that key, and what the pass knows of the newer ones.
    below: Option<u64>,
    ages: VersionAges,
    /// Last upload that is done, of the keys from there on.
    after: Option<UploadName>,
}

/// The next page of a pass.
pub(super) struct PassPage<'a> {
    bucket: &'a str,
    settings: &'a BucketSettings,
    prefix: Bytes,
    cursor: PassCursor,
}

/// The entries of a page that may be due.
#[derive(Default)]
pub(super) struct DuePage {
    pub objects: Vec<ListedKey>,
    pub versions: Vec<AgedVersion>,
    pub uploads: Vec<OpenMultipart>,
    /// Number of all entries.
    pub read: u64,
    pub next: PassCursor,
}

impl PassStage {
    /// Returns the starts of the keys that this stage reads, in order. No key has two of them.
    fn prefixes(self, bucket: &str, settings: &BucketSettings) -> Vec<Bytes> {
        let applies = |rule: &&LifecycleRule| match self {
            Self::Objects => rule.deletes_objects(),
            Self::Versions => rule.removes_versions() && settings.versioning.is_some(),
            Self::Uploads => rule.upload_days.is_some(),
        };
        let prefix_of = |rule: &LifecycleRule| Bytes::from(format!("{bucket}/{}", rule.filter.prefix));
        let mut prefixes = Vec::from_iter(settings.active_rules().filter(applies).map(prefix_of));
        prefixes.sort();
        prefixes.dedup_by(|longer, shorter| longer.starts_with(shorter));
        prefixes
    }
}

impl PassCursor {
    /// Returns the position before all versions and uploads of a key.
    pub(super) fn at(stage: PassStage, from: Bytes) -> Self {
        Self { stage, from, ..Self::default() }
    }

    /// Returns `None` at the end of the pass.
    pub(super) fn next_page<'a>(
        &self,
        bucket: &'a str,
        settings: Option<&'a BucketSettings>,
    ) -> Option<PassPage<'a>> {
        let settings = settings?;
        let stages = [PassStage::Objects, PassStage::Versions, PassStage::Uploads];
        stages.into_iter().filter(|stage| *stage >= self.stage).find_map(|stage| {
            let has_begun = |prefix: &Bytes| stage == self.stage && *prefix <= self.from;
            let is_left = |prefix: &Bytes| !has_begun(prefix) || self.from.starts_with(prefix);
            let prefix = stage.prefixes(bucket, settings).into_iter().find(is_left)?;
            let cursor = if has_begun(&prefix) { self.clone() } else { Self::at(stage, prefix.clone()) };
            Some(PassPage { bucket, settings, prefix, cursor })
        })
    }
}

impl PassPage<'_> {
    /// Returns the position after all keys with the prefix of this page.
    pub(super) fn after_prefix(&self) -> PassCursor {
        // The prefix has a slash, so keys follow it.
        PassCursor::at(self.cursor.stage, KeySpan::prefix(&self.prefix).to.unwrap_or_default())
    }

    /// Returns false if the pass ends at this position.
    pub(super) fn has_successor(&self, next: &PassCursor) -> bool {
        next.next_page(self.bucket, Some(self.settings)).is_some()
    }

    pub(super) async fn read(&self, call: &ClientCall, now: LifecycleTime) -> Result<DuePage, KvError> {
        let PassCursor { stage, from, below, mut ages, after } = self.cursor.clone();
        let rules = self.settings.active_rules();
        let mut due = DuePage::default();
        let next = match stage {
            PassStage::Objects => {
                let page = key_page(call, &self.prefix, from).await?;
                due.read = page.entries.len() as u64;
                due.objects = page.entries;
                due.objects.retain(|object| due_rule(rules.clone(), object, now).is_some());
                page.next.map(|from| PassCursor::at(stage, from))
            }
            PassStage::Versions => {
                let page = history_page(call, &self.prefix, from, below).await?;
                due.read = page.entries.len() as u64;
                due.versions.extend(page.entries.into_iter().filter_map(|version| ages.add(version)));
                if page.next.as_ref().is_none_or(|(_, below)| below.is_none()) {
                    due.versions.extend(ages.end_key());
                }
                due.versions.retain(|aged| aged.due_rule(rules.clone(), now).is_some());
                // Clients may remove versions before the next turn. So only a key that fills a page keeps what is known of it.
                page.next.map(|(from, below)| match below {
                    Some(_) if from == self.cursor.from => {
                        PassCursor { below, ages, ..PassCursor::at(stage, from) }
                    }
                    _ => PassCursor::at(stage, from),
                })
            }
            PassStage::Uploads => {
                let (uploads, next) = upload_page(call, &self.prefix, from, after).await?;
                due.read = uploads.len() as u64;
                due.uploads = uploads;
                next.map(|(from, after)| PassCursor { after, ..PassCursor::at(stage, from) })
            }
        };
        Ok(DuePage { next: next.unwrap_or_else(|| self.after_prefix()), ..due })
    }
}

#[cfg(test)]
mod tests {
    use kv_api::buckets::Versioning;

    use super::*;

    /// Catches: a pass that reads a prefix twice, or leaves one out, after it has gone on from a stored position.
    #[test]
    fn pass_goes_on_with_the_first_prefix_that_is_not_done() {
        let lifecycle = ["m", "a", "ab"].map(|prefix| LifecycleRule::expiring(prefix, 1)).into();
        let settings =
            BucketSettings { lifecycle, versioning: Some(Versioning::default()), ..Default::default() };
        let next = |stage, from: &'static str| {
            let page = PassCursor::at(stage, from.into()).next_page("b", Some(&settings))?;
            Some((page.cursor.stage, page.cursor.from))
        };
        assert_eq!(next(PassStage::Objects, ""), Some((PassStage::Objects, "b/a".into())));
        assert_eq!(next(PassStage::Objects, "b/az"), Some((PassStage::Objects, "b/az".into())));
        assert_eq!(next(PassStage::Objects, "b/b"), Some((PassStage::Objects, "b/m".into())));
        assert_eq!(next(PassStage::Objects, "b/n"), Some((PassStage::Versions, "b/a".into())));
        assert_eq!(next(PassStage::Versions, "b/n"), None);
    }
}
