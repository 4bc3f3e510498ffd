//! Decides which old versions and delete markers have expired by a lifecycle rule.

use bytes::Bytes;

use super::lifecycle::{Expiration, LifecycleRule, LifecycleTime, midnight_after, selecting};
use crate::versions::ObjectVersion;

/// An old version, or a delete marker that is all that its key has.
#[derive(Clone, Debug)]
pub struct AgedVersion {
    version: ObjectVersion,
    /// The next newer version that still exists.
    next: Option<NewerVersion>,
    /// Number of the newer old versions. Markers do not count: they must not displace content.
    newer_versions: u64,
}

#[derive(Clone, Copy, Debug)]
struct NewerVersion {
    id: u64,
    written_at: Option<u64>,
}

/// Finds the [`AgedVersion`]s in a list that has all versions of its keys.
#[derive(Clone, Debug, Default)]
pub struct VersionAges {
    key: Bytes,
    last: Option<NewerVersion>,
    old_versions: u64,
    /// The latest version of the key, if it is a marker, and nothing has followed it.
    sole_marker: Option<ObjectVersion>,
}

impl VersionAges {
    /// Takes the next version of the list.
    pub fn add(&mut self, version: ObjectVersion) -> Option<AgedVersion> {
        let mut of_last_key = None;
        if version.stored.key != self.key {
            of_last_key = self.end_key();
            self.key = version.stored.key.clone();
        }
        let next =
            self.last.replace(NewerVersion { id: version.facts.id, written_at: version.stored.written_at });
        if version.is_latest {
            self.old_versions = 0;
            self.sole_marker = version.facts.is_marker.then_some(version);
            return of_last_key;
        }
        let newer_versions = self.old_versions;
        self.sole_marker = None;
        self.old_versions += u64::from(!version.facts.is_marker);
        Some(AgedVersion { version, next, newer_versions })
    }

    /// Notes that the last key has no further version.
    pub fn end_key(&mut self) -> Option<AgedVersion> {
        std::mem::take(self).sole_marker.map(|version| AgedVersion { version, next: None, newer_versions: 0 })
    }
}

impl AgedVersion {
    /// Returns the version as it was listed.
    #[must_use]
    pub fn version(&self) -> &ObjectVersion {
        &self.version
    }

    /// Returns the write time of the next newer version. This one was replaced then, or earlier, unless a restore did it.
    #[must_use]
    pub fn next_written_at(&self) -> Option<u64> {
        self.next?.written_at
    }

    /// Returns the time from which its age counts. Write times after `horizon` are wrong, and must not keep the version.
    ///
    /// Log time may lag, and a restore keeps old write times. So the latest of all known times counts.
    #[must_use]
    pub fn old_since(&self, horizon: u64) -> Option<u64> {
        let ObjectVersion { stored, facts, .. } = &self.version;
        // A value gets the revision of the write that replaces it, so a version with a higher id came later. A marker
        // records only its own creation.
        let successor = self.next.filter(|next| facts.is_marker || next.id <= stored.revision);
        let write_times = [stored.written_at, successor.and_then(|next| next.written_at)];
        let latest_write = write_times.into_iter().flatten().filter(|time| *time <= horizon).max();
        latest_write.max(facts.replaced_at.map(u64::from))
    }

    /// Returns a rule by which the version has expired. A locked one has not.
    pub fn due_rule<'a>(
        &self,
        rules: impl Iterator<Item = &'a LifecycleRule>,
        now: LifecycleTime,
    ) -> Option<&'a LifecycleRule> {
        let ObjectVersion { stored, facts, is_latest } = &self.version;
        let present = now.wall.min(now.log);
        if facts.lock.holds_at(present) {
            return None;
        }
        let since = self.old_since(now.wall);
        let is_due = |rule: &&LifecycleRule| {
            if *is_latest {
                return rule.expiration == Some(Expiration::DeleteMarkers(true))
                    || rule.expiry(since, now.day_seconds).is_some_and(|time| time <= present);
            }
            let end = |days| midnight_after(since.unwrap_or(rule.created_at), days, now.day_seconds);
            self.newer_versions >= rule.noncurrent_versions.unwrap_or(0).into()
                && (rule.versions_max().is_some()
                    || rule.noncurrent_days.is_some_and(|days| end(days) <= present))
        };
        selecting(rules, stored).0.into_iter().find(is_due)
    }
}
