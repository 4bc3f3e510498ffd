//! Decides where the versions of one key go: which the cluster has already, and which ids the others get.
//!
//! Both lists have the newest version first, and are compared page by page. A version takes its place by its id. In the
//! store of the backup, later writes have higher ids, and stay in front. Another store lowers each id that it has not
//! reached, so versions are also recognised by their contents.

use std::collections::{BTreeMap, BTreeSet};

use futures::TryStreamExt as _;
use futures::stream::LocalBoxStream;
use kv_api::buckets::{ObjectLabels, etag_of};
use kv_api::versions::{LockMode, ObjectLock, VersionEdit, VersionFacts};
use kv_client::Attributes;
use kv_lsm::PartsName;
use xxhash_rust::xxh3::xxh3_64;

use crate::exit::Failure;

/// Number of versions of the backup that are compared at a time. A page needs at most 8 MiB of memory.
pub(super) const PAGE_VERSIONS: usize = 10_000;
/// An id that no version has.
pub(super) const UNUSED_ID: u64 = 1;

/// A version in a backup or in the cluster.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ComparedVersion {
    pub facts: VersionFacts,
    pub written_at: Option<u64>,
    pub value_bytes: u64,
    /// `None` in the cluster, and for a value without parts.
    pub parts: Option<PartsName>,
    /// True if it has the ACL `public-read`.
    pub is_public: bool,
    /// Hash of the ETag; 0 for a marker.
    content: u64,
    /// Its id before any restore, if its labels have it.
    first_id: Option<u64>,
}

impl ComparedVersion {
    pub(super) fn new(
        facts: VersionFacts,
        written_at: Option<u64>,
        value_bytes: u64,
        attributes: &[u8],
    ) -> Self {
        let attributes = Attributes::decode(attributes).unwrap_or_default();
        let etag = etag_of(&attributes, facts.id, None);
        let content = if facts.is_marker { 0 } else { xxh3_64(etag.as_bytes()) };
        let ObjectLabels { etag_revision: first_id, acl, .. } = ObjectLabels::of(&attributes);
        Self { facts, written_at, value_bytes, parts: None, is_public: acl.is_some(), content, first_id }
    }

    /// Returns true if both have the same length and ETag.
    pub(super) fn has_value_of(&self, other: &Self) -> bool {
        (self.value_bytes, self.content) == (other.value_bytes, other.content)
    }

    fn identity(&self) -> (Option<u64>, u64) {
        (self.written_at, self.content)
    }

    /// Returns the id that it had before any restore.
    fn origin(&self) -> u64 {
        self.first_id.unwrap_or(self.facts.id)
    }
}

/// Place of a version that the cluster lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct VersionPlace {
    /// The cluster lowers it if it has not reached it.
    pub id: u64,
    /// True if it becomes the newest version of the key.
    pub is_newest: bool,
    /// True if it comes in front of the value that the key had.
    pub displaces: bool,
}

/// Comparison of the versions of one key.
pub(super) struct VersionMerge<'a> {
    cluster: LocalBoxStream<'a, Result<ComparedVersion, Failure>>,
    /// Versions of the cluster near the present page, by id.
    window: BTreeMap<u64, ComparedVersion>,
    newest: Option<ComparedVersion>,
    /// Lowest id in the cluster of the versions that are done. Older ones must stay below it.
    ceiling: u64,
}

impl<'a> VersionMerge<'a> {
    pub(super) async fn begin(
        mut cluster: LocalBoxStream<'a, Result<ComparedVersion, Failure>>,
    ) -> Result<Self, Failure> {
        let newest = cluster.try_next().await?;
        let window = newest.iter().map(|version| (version.facts.id, *version)).collect();
        Ok(Self { cluster, window, newest, ceiling: u64::MAX })
    }

    /// Returns the current value that the key had at the start.
    pub(super) fn current(&self) -> Option<ComparedVersion> {
        self.newest.filter(|newest| newest.facts.is_current())
    }

    /// Returns the version in the cluster for each id of the next page that is there.
    pub(super) async fn twins(
        &mut self,
        page: &[ComparedVersion],
    ) -> Result<BTreeMap<u64, ComparedVersion>, Failure> {
        self.read_ahead(page).await?;
        let mut others = self.window.clone();
        let mut twins = BTreeMap::new();
        let origins = BTreeSet::from_iter(page.iter().map(ComparedVersion::origin));
        for version in page {
            let id = version.facts.id;
            // Another version with the same contents may have been lowered to this id.
            let is_other = |first_id| first_id != version.origin() && origins.contains(&first_id);
            let is_twin = |twin: &ComparedVersion| {
                twin.identity() == version.identity() && !twin.first_id.is_some_and(is_other)
            };
            if others.get(&id).is_some_and(is_twin) {
                twins.extend(others.remove_entry(&id));
            }
        }
        let mut alike =
            BTreeSet::from_iter(others.values().map(|it| (it.identity(), it.first_id, it.facts.id)));
        for version in page.iter().rev() {
            let id = version.facts.id;
            // A new id is lower than the former one. Older programs have not noted that in each version.
            let find = |first_id| {
                alike
                    .range((version.identity(), first_id, 0)..(version.identity(), first_id, id))
                    .next()
                    .copied()
            };
            let found = find(Some(version.origin())).or_else(|| find(None));
            if let Some(found @ (.., twin)) = found.filter(|_| !twins.contains_key(&id)) {
                alike.remove(&found);
                twins.extend(others.get(&twin).map(|twin| (id, *twin)));
            }
        }
        Ok(twins)
    }

    /// Moves the window to the ids of the page, and to two pages of lower ones.
    async fn read_ahead(&mut self, page: &[ComparedVersion]) -> Result<(), Failure> {
        let (Some(first), Some(last)) = (page.first(), page.last()) else { return Ok(()) };
        let highest = first.facts.id.min(self.ceiling - 1);
        let lowest = last.facts.id.min(highest);
        self.window.retain(|id, _| *id <= highest);
        let mut below = self.window.range(..lowest).count();
        while below < 2 * PAGE_VERSIONS
            && let Some(version) = self.cluster.try_next().await?
        {
            let id = version.facts.id;
            let is_in_page = || page.binary_search_by(|own| id.cmp(&own.facts.id)).is_ok();
            below += usize::from(id < lowest);
            if id < lowest || id <= highest && (self.window.len() < 2 * PAGE_VERSIONS || is_in_page()) {
                self.window.insert(id, version);
            }
        }
        Ok(())
    }

    /// Returns a version that may be this one after a repair, which keeps the value, but not always its stamp and metadata.
    pub(super) fn stripped_twin(&self, version: &ComparedVersion) -> Option<ComparedVersion> {
        self.window.get(&version.facts.id).copied().filter(|it| {
            let has_lost_stamp = it.facts.is_null && !version.facts.is_null;
            let has_lost_metadata = it.written_at.is_none() && version.written_at.is_some();
            let are_alike =
                !it.facts.is_marker && !version.facts.is_marker && it.value_bytes == version.value_bytes;
            // A retention would forbid the exchange.
            are_alike && (has_lost_stamp || has_lost_metadata) && it.facts.lock.retention.is_none()
        })
    }

    /// Returns the place of a marker that stands in for this lost version, and has got its id.
    pub(super) fn stand_in_for(&self, version: &ComparedVersion) -> Option<VersionPlace> {
        let id = version.facts.id;
        let is_marker = |id| self.window.get(&id).map(|it| it.facts.is_marker);
        let is_newest = self.newest.is_some_and(|newest| newest.facts.id == id);
        let stands_in = !version.facts.is_marker && is_marker(id)? && !is_marker(id.checked_sub(1)?)?;
        // An old version must stay hidden.
        (stands_in && (version.facts.is_current() || !is_newest)).then_some(VersionPlace {
            id,
            is_newest,
            displaces: false,
        })
    }

    /// Returns the place of a missing version; `None` if it would be the newest one, and must not.
    pub(super) fn place(&self, version: &ComparedVersion, may_be_newest: bool) -> Option<VersionPlace> {
        let highest = version.facts.id.min(self.ceiling - 1);
        let id = (UNUSED_ID + 1..=highest).rev().find(|id| !self.window.contains_key(id))?;
        let is_in_front = self.newest.is_none_or(|newest| newest.facts.id < id);
        let is_newest = is_in_front && self.ceiling == u64::MAX;
        let displaces = is_in_front && self.current().is_some();
        (may_be_newest || !is_newest).then_some(VersionPlace { id, is_newest, displaces })
    }

    /// Notes the id that the last version has in the cluster.
    pub(super) fn passed(&mut self, id: u64) {
        self.ceiling = self.ceiling.min(id.max(UNUSED_ID));
    }
}

/// Returns the edits that give a version its lock from the backup, as far as that is stronger. `now`: seconds since 1970.
pub(super) fn lock_edits(backup: ObjectLock, cluster: ObjectLock, now: u64) -> Vec<VersionEdit> {
    let [former, present] = [backup, cluster].map(|lock| lock.retention.filter(|it| now < it.until));
    let mut edits = Vec::new();
    if let Some(former) = former
        && present.is_none_or(|present| {
            let keeps_mode = former.mode == LockMode::Compliance || present.mode == LockMode::Governance;
            present != former && present.until <= former.until && keeps_mode
        })
    {
        let bypasses_governance = present.is_some_and(|present| present.mode != former.mode);
        edits.push(VersionEdit::Retain { retention: Some(former), bypasses_governance });
    }
    if backup.has_legal_hold && !cluster.has_legal_hold {
        edits.push(VersionEdit::Hold(true));
    }
    edits
}

#[cfg(test)]
#[path = "merge_tests.rs"]
mod tests;
