//! Decides what `undo` does with each key, from the list of its versions.

use bytes::Bytes;
use kv_api::buckets::{BucketSettings, DAY_SECONDS, LifecycleRule, ObjectLabels, split_key};
use kv_api::versions::ObjectVersion;
use kv_client::Expect;
use kv_lsm::keeping::KEPT_KEY_BYTES_MAX;

use crate::views;

/// Change of one key.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct UndoStep {
    pub key: Bytes,
    /// State of the key in the list.
    pub expect: Expect,
    /// The version to copy; `None`: delete the key.
    pub wanted: Option<ObjectVersion>,
    /// True if a client has changed the key since the command began. It then stays as it is.
    pub is_overtaken: bool,
    /// True if `wanted` was replaced before the time, by a version or a marker that no longer exists.
    pub is_outdated: bool,
}

impl UndoStep {
    /// Returns the name of the change.
    pub(super) fn name(&self) -> &'static str {
        match (&self.wanted, self.expect) {
            _ if self.is_overtaken => "skip",
            (None, _) => "delete",
            (Some(_), Expect::Absent) => "restore",
            (Some(_), _) => "revert",
        }
    }

    /// Returns true if the step deletes its key.
    pub(super) fn deletes(&self) -> bool {
        self.wanted.is_none() && !self.is_overtaken
    }
}

/// Reads versions in the order of their list. Remembers one.
pub(super) struct UndoPlanner {
    to: u64,
    begun: u64,
    /// True if no value counts as a copy of an older one. Its writer sets the checksum, and no node verifies that.
    ignores_checksums: bool,
    /// The latest version of the key that is not decided yet.
    latest: Option<ObjectVersion>,
    /// Id of the last version in the list.
    last_id: u64,
}

impl UndoPlanner {
    pub(super) fn new(to: u64, begun: u64, ignores_checksums: bool) -> Self {
        Self { to, begun, ignores_checksums, latest: None, last_id: 0 }
    }

    /// Takes the next version, or the end of the list. Returns the steps for the key before it, and for its own.
    pub(super) fn add(&mut self, version: Option<ObjectVersion>) -> Vec<UndoStep> {
        let Some(version) = version else { return Vec::from_iter(self.decide(None)) };
        let is_newer =
            ObjectLabels::shown_since(&version.stored.attributes, version.stored.written_at) > Some(self.to);
        let mut steps = Vec::new();
        if self.latest.as_ref().is_none_or(|latest| latest.stored.key != version.stored.key) {
            steps.extend(self.decide(None));
            let may_differ = is_newer || !version.facts.is_current();
            if version.is_latest && may_differ && has_versions(&version.stored.key) {
                self.latest = Some(version.clone());
            }
        }
        let id = version.facts.id;
        if !is_newer {
            steps.extend(self.decide(Some(version)));
        }
        self.last_id = id;
        steps
    }

    fn decide(&mut self, then: Option<ObjectVersion>) -> Option<UndoStep> {
        let latest = self.latest.take()?;
        let wanted = then.filter(|version| !version.facts.is_marker);
        let is_done = wanted
            .as_ref()
            .map_or(!latest.facts.is_current(), |wanted| !self.ignores_checksums && is_copy(&latest, wanted));
        // An old value has the revision of the write that has replaced it.
        let is_outdated = wanted.as_ref().is_some_and(|it| {
            (it.is_latest || it.stored.revision != self.last_id)
                && it.facts.replaced_at.is_some_and(|time| u64::from(time) <= self.to)
        });
        (!is_done).then_some(UndoStep {
            key: latest.stored.key,
            expect: if latest.facts.is_current() {
                Expect::Revision(latest.stored.revision)
            } else {
                Expect::Absent
            },
            wanted,
            is_overtaken: latest.stored.written_at > Some(self.begun),
            is_outdated,
        })
    }
}

/// Returns false for the marker of the bucket, and for too long keys. Their delete could not be undone.
fn has_versions(key: &[u8]) -> bool {
    key.len() <= KEPT_KEY_BYTES_MAX && split_key(key).is_some_and(|(_, name)| !name.is_empty())
}

fn is_copy(latest: &ObjectVersion, wanted: &ObjectVersion) -> bool {
    let [ours, theirs] =
        [latest, wanted].map(|it| ObjectLabels::attributes_of_copy(&it.stored.attributes, it.facts.id));
    latest.facts.is_current()
        && latest.stored.value_bytes == wanted.stored.value_bytes
        && ours.is_some()
        && ours == theirs
}

/// Returns the reasons why the bucket may lack versions that the names with a prefix had at the time `to`.
pub(super) fn gaps(settings: &BucketSettings, prefix: &[u8], to: u64, now: u64) -> Vec<String> {
    let since = settings.versioning.map(|versioning| versioning.since).filter(|since| to < *since);
    let overlaps = |other: &[u8]| other.starts_with(prefix) || prefix.starts_with(other);
    // A paused rule may have run before.
    let rules =
        settings.lifecycle.iter().filter(|rule| rule.is_enabled && overlaps(rule.filter.prefix.as_bytes()));
    let newest = rules.clone().filter_map(LifecycleRule::versions_max).min();
    let newest = newest
        .map(|newest| format!("the lifecycle keeps only {} of a key", views::count(newest, "old version")));
    let days = rules
        .filter_map(|rule| rule.noncurrent_days.filter(|days| *days > 0))
        .min()
        .filter(|days| to + u64::from(*days) * DAY_SECONDS < now);
    let since = since.map(|since| format!("the bucket keeps versions only since {}", views::seconds(since)));
    let days =
        days.map(|days| format!("the lifecycle keeps old versions only for {}", views::count(days, "day")));
    since.into_iter().chain(days).chain(newest).collect()
}

#[cfg(test)]
mod tests {
    use kv_api::attributes::Attributes;
    use kv_api::buckets::Versioning;
    use kv_api::listing::ListedKey;
    use kv_api::versions::VersionFacts;

    use super::*;

    /// Plans an undo to the second 10 that has begun at 20. Each version is its write time, which is negative for a marker.
    fn planned(key: &'static str, times: &[i64]) -> Vec<(Option<u64>, bool)> {
        let versions = times.iter().map(|time| {
            let id = time.unsigned_abs();
            let stored = ListedKey {
                key: key.into(),
                is_folder: false,
                revision: id,
                value_bytes: 1,
                expires_at: None,
                written_at: Some(id),
                attributes: Bytes::new(),
            };
            let facts = VersionFacts { id, is_marker: *time < 0, ..VersionFacts::default() };
            Some(ObjectVersion { stored, facts, is_latest: *time == times[0] })
        });
        let mut planner = UndoPlanner::new(10, 20, false);
        let steps = versions.chain([None]).flat_map(|version| planner.add(version));
        steps.map(|step| (step.wanted.map(|wanted| wanted.facts.id), step.is_overtaken)).collect()
    }

    /// Catches: a key that returns although it was deleted then; a write during the question that is overwritten.
    #[test]
    fn each_key_gets_its_state_at_the_end_of_that_second() {
        assert_eq!(planned("b/k", &[20, 11, 10, 9]), [(Some(10), false)]);
        assert_eq!(planned("b/k", &[-21, 9]), [(Some(9), true)]);
        assert_eq!(planned("b/k", &[11, -10, 9]), [(None, false)]);
        assert_eq!(planned("b/k", &[11]), [(None, false)]);
        for (key, times) in
            [("b/k", &[10, 9][..]), ("b/k", &[-12, 11]), ("b/k", &[-12, -9, 8]), ("b/", &[11])]
        {
            assert_eq!(planned(key, times), [], "{times:?}");
        }
    }

    /// Catches: other content that stays, because its writer has given it the length and the checksum of the original.
    #[test]
    fn forged_checksum_is_reverted_if_checksums_are_ignored() {
        let version = |id: u64| {
            let stored = ListedKey {
                key: "b/k".into(),
                is_folder: false,
                revision: id,
                value_bytes: 1,
                expires_at: None,
                written_at: Some(id),
                attributes: Attributes::new().with_digests(vec![0, 7].into()).encode(),
            };
            Some(ObjectVersion {
                stored,
                facts: VersionFacts { id, ..VersionFacts::default() },
                is_latest: id == 11,
            })
        };
        for (ignores_checksums, count) in [(false, 0), (true, 1)] {
            let mut planner = UndoPlanner::new(10, 20, ignores_checksums);
            let steps = [version(11), version(9), None].into_iter().flat_map(|it| planner.add(it));
            assert_eq!(Vec::from_iter(steps.map(|step| step.name())), vec!["revert"; count]);
        }
    }

    #[test]
    fn time_before_the_kept_versions_has_gaps() {
        let rule = LifecycleRule { noncurrent_days: Some(1), ..LifecycleRule::expiring("tmp/", 9) };
        let versioning = Some(Versioning { since: 5, ..Versioning::default() });
        let settings = BucketSettings { lifecycle: vec![rule], versioning, ..BucketSettings::default() };
        let found = [("", 10), ("", 9), ("tmp/a", 4), ("img/", 5)];
        assert_eq!(
            found.map(|(prefix, to)| gaps(&settings, prefix.as_bytes(), to, DAY_SECONDS + 10).len()),
            [0, 1, 2, 0]
        );
    }
}
