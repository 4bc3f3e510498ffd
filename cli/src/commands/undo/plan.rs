//! Decides what `undo` does with each key, from the list of its versions.

use bytes::Bytes;
use kv_api::buckets::{BucketSettings, LifecycleRule, ObjectLabels, split_key};
use kv_api::versions::ObjectVersion;
use kv_client::Expect;
use kv_lsm::keeping::KEPT_KEY_BYTES_MAX;

/// Reason why a key cannot get all of its state of that time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum UndoGap {
    /// The version or delete marker of that time was removed, or may have been.
    Version,
    /// Tags or ACL were changed in place since.
    Labels,
    /// The version is public, but the bucket refuses that ACL for a copy.
    Acl,
}

impl UndoGap {
    pub(super) fn text(self) -> &'static str {
        match self {
            Self::Version => "its version or delete marker of that time may have been removed",
            Self::Labels => "its tags or ACL were changed after that time, and the former ones are not kept",
            Self::Acl => "it was public, but the bucket now blocks that ACL",
        }
    }
}

/// Change of one key.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct UndoStep {
    pub key: Bytes,
    /// State of the key in the list.
    pub expect: Expect,
    /// The version to copy; `None`: delete the key.
    pub wanted: Option<ObjectVersion>,
    /// True if the copy gets the ACL `public-read`.
    pub publishes: bool,
    /// Id of the current value, if it claims to be a copy of `wanted`. Only the bytes can tell: its writer has set the checksum.
    pub lookalike: Option<u64>,
    /// True if a client has changed the key since the command began. It then stays as it is.
    pub is_overtaken: bool,
    pub gap: Option<UndoGap>,
    /// True if there is nothing to write. Such a step only reports its gap.
    pub is_idle: bool,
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

/// Facts that hold for all keys of one command.
pub(super) struct UndoTerms {
    pub settings: BucketSettings,
    pub to: u64,
    /// Last second before the first pass.
    pub begun: u64,
    /// True if no value counts as a copy of an older one.
    pub ignores_checksums: bool,
    /// True if a key whose version is missing gets an older one, or is deleted.
    pub accepts_gaps: bool,
}

/// Reads versions in the order of their list. Remembers one.
pub(super) struct UndoPlanner<'a> {
    terms: &'a UndoTerms,
    /// The latest version of the key that is not decided yet.
    latest: Option<ObjectVersion>,
    /// Number of its old versions so far.
    old_versions: u32,
    /// Id of the last version in the list.
    last_id: u64,
}

impl<'a> UndoPlanner<'a> {
    pub(super) fn new(terms: &'a UndoTerms) -> Self {
        Self { terms, latest: None, old_versions: 0, last_id: 0 }
    }

    /// Takes the next version, or the end of the list. Returns the steps for the key before it, and for its own.
    pub(super) fn add(&mut self, version: Option<ObjectVersion>) -> Vec<UndoStep> {
        let Some(version) = version else { return Vec::from_iter(self.decide(None)) };
        let is_newer = ObjectLabels::shown_since(&version.stored.attributes, version.stored.written_at)
            > Some(self.terms.to);
        let mut steps = Vec::new();
        self.old_versions = self.old_versions.saturating_add(u32::from(!version.is_latest));
        if self.latest.as_ref().is_none_or(|latest| latest.stored.key != version.stored.key) {
            steps.extend(self.decide(None));
            self.old_versions = 0;
            if version.is_latest && has_versions(&version.stored.key) {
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
        let UndoTerms { ref settings, to, begun, ignores_checksums, accepts_gaps } = *self.terms;
        let latest = self.latest.take()?;
        let (bucket, name) = split_key(&latest.stored.key)?;
        let is_missing =
            then.as_ref().map_or_else(|| self.may_be_pushed_out(name), |it| self.is_outdated(it));
        let wanted = then.filter(|version| !version.facts.is_marker);
        let attributes = wanted.as_ref().map_or(&[][..], |wanted| &wanted.stored.attributes);
        let is_relabeled = ObjectLabels::is_relabeled_after(attributes, to);
        // An ACL that may be newer than that time publishes nothing.
        let was_public = settings.has_public_acl(attributes) && !is_relabeled;
        let publishes = was_public && settings.extras.seal_for_new_acl(bucket).is_ok();
        let is_done = match &wanted {
            Some(wanted) => wanted.facts.is_current(),
            None => !latest.facts.is_current(),
        };
        let is_public = settings.has_public_acl(&latest.stored.attributes);
        let gap = if is_missing {
            Some(UndoGap::Version)
        } else if is_relabeled {
            Some(UndoGap::Labels)
        } else {
            (was_public && !publishes && !is_done).then_some(UndoGap::Acl)
        };
        let is_idle = is_done || is_missing && !accepts_gaps;
        let may_be_copy = !is_idle && !ignores_checksums && is_public == publishes;
        let is_lookalike =
            may_be_copy && wanted.as_ref().is_some_and(|wanted| looks_like_copy(&latest, wanted));
        (!is_idle || gap.is_some()).then(|| UndoStep {
            key: latest.stored.key.clone(),
            expect: if latest.facts.is_current() {
                Expect::Revision(latest.stored.revision)
            } else {
                Expect::Absent
            },
            wanted,
            publishes,
            lookalike: is_lookalike.then_some(latest.facts.id),
            is_overtaken: latest.stored.written_at > Some(begun),
            gap,
            is_idle,
        })
    }

    /// Returns true if a value was replaced before the time, by a version or a marker that no longer exists.
    fn is_outdated(&self, version: &ObjectVersion) -> bool {
        // An old value has the revision of the write that has replaced it.
        !version.facts.is_marker
            && (version.is_latest || version.stored.revision != self.last_id)
            && version.facts.replaced_at.is_some_and(|time| u64::from(time) <= self.terms.to)
    }

    /// Returns true if the object has as many old versions as a lifecycle rule keeps, so that it may have had more.
    fn may_be_pushed_out(&self, name: &[u8]) -> bool {
        let rules = self.terms.settings.lifecycle.iter();
        let rules = rules.filter(|rule| rule.is_enabled && name.starts_with(rule.filter.prefix.as_bytes()));
        rules.filter_map(LifecycleRule::versions_max).any(|max| self.old_versions >= max)
    }
}

/// Returns false for the marker of the bucket, and for too long keys. Their delete could not be undone.
fn has_versions(key: &[u8]) -> bool {
    key.len() <= KEPT_KEY_BYTES_MAX && split_key(key).is_some_and(|(_, name)| !name.is_empty())
}

fn looks_like_copy(latest: &ObjectVersion, wanted: &ObjectVersion) -> bool {
    let [ours, theirs] =
        [latest, wanted].map(|it| ObjectLabels::attributes_of_copy(&it.stored.attributes, it.facts.id));
    latest.facts.is_current()
        && latest.stored.value_bytes == wanted.stored.value_bytes
        && ours.is_some()
        && ours == theirs
}

#[cfg(test)]
mod tests {
    use kv_api::listing::ListedKey;
    use kv_api::versions::VersionFacts;

    use super::*;

    fn terms(settings: BucketSettings) -> UndoTerms {
        UndoTerms { settings, to: 10, begun: 20, ignores_checksums: false, accepts_gaps: false }
    }

    /// Each version is its write time, which is negative for a marker.
    fn steps(terms: &UndoTerms, key: &'static str, times: &[i64]) -> Vec<UndoStep> {
        let versions = times.iter().map(|time| {
            let is_latest = *time == times[0];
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
            let replaced_at = (!is_latest || *time < 0).then_some(15);
            let facts = VersionFacts { id, is_marker: *time < 0, replaced_at, ..VersionFacts::default() };
            Some(ObjectVersion { stored, facts, is_latest })
        });
        let mut planner = UndoPlanner::new(terms);
        versions.chain([None]).flat_map(|version| planner.add(version)).collect()
    }

    /// Plans an undo to the second 10 that has begun at 20.
    fn planned(key: &'static str, times: &[i64]) -> Vec<(Option<u64>, bool)> {
        let steps = steps(&terms(BucketSettings::default()), key, times).into_iter();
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

    /// Catches: a key that is deleted, or stays deleted without a word, because later writes have pushed its version out.
    #[test]
    fn key_with_as_many_versions_as_the_lifecycle_keeps_is_left_alone() {
        let rule = LifecycleRule {
            noncurrent_days: Some(0),
            noncurrent_versions: Some(2),
            ..LifecycleRule::expiring("tmp/", 9)
        };
        let terms = terms(BucketSettings { lifecycle: vec![rule], ..BucketSettings::default() });
        let gaps =
            |key, times| Vec::from_iter(steps(&terms, key, times).iter().map(|it| (it.gap, it.is_idle)));
        assert_eq!(gaps("b/tmp/k", &[13, 12, 11]), [(Some(UndoGap::Version), true)]);
        assert_eq!(gaps("b/tmp/k", &[-13, 12, 11]), [(Some(UndoGap::Version), true)]);
        assert_eq!(gaps("b/tmp/k", &[13, 12, 9]), [(None, false)]);
        assert_eq!(gaps("b/tmp/k", &[13, 12]), [(None, false)]);
        assert_eq!(gaps("b/k", &[13, 12, 11]), [(None, false)]);
    }
}
