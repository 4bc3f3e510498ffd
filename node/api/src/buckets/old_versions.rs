//! Decides which old versions and delete markers have expired by a lifecycle rule.

use bytes::Bytes;

use super::lifecycle::{Expiration, LifecycleRule, LifecycleTime, midnight_after, selecting};
use crate::versions::ObjectVersion;

/// An old version, or a delete marker that is all that its key has.
#[derive(Clone, Debug)]
pub struct AgedVersion {
    version: ObjectVersion,
    /// Write time of the next newer version.
    succeeded_at: Option<u64>,
    /// Number of the newer old versions. Markers do not count: they must not displace content.
    newer_versions: u64,
}

/// Finds the [`AgedVersion`]s in a list of all versions.
#[derive(Debug, Default)]
pub struct VersionAges {
    key: Bytes,
    last_written_at: Option<u64>,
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
        let succeeded_at = std::mem::replace(&mut self.last_written_at, version.stored.written_at);
        if version.is_latest {
            self.old_versions = 0;
            self.sole_marker = version.facts.is_marker.then_some(version);
            return of_last_key;
        }
        let newer_versions = self.old_versions;
        self.sole_marker = None;
        self.old_versions += u64::from(!version.facts.is_marker);
        Some(AgedVersion { version, succeeded_at, newer_versions })
    }

    /// Notes that the last key has no further version.
    pub fn end_key(&mut self) -> Option<AgedVersion> {
        std::mem::take(self).sole_marker.map(|version| AgedVersion {
            version,
            succeeded_at: None,
            newer_versions: 0,
        })
    }
}

impl AgedVersion {
    /// Returns the version as it was listed.
    #[must_use]
    pub fn version(&self) -> &ObjectVersion {
        &self.version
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
        // The later of both clocks counts, but a write time in the future must not keep the version.
        let since = facts.replaced_at.map(u64::from).max(self.succeeded_at.filter(|time| *time <= now.wall));
        let is_due = |rule: &&LifecycleRule| {
            if *is_latest {
                return rule.expiration == Some(Expiration::DeleteMarkers(true))
                    || rule.expiry(since, now.day_seconds).is_some_and(|time| time <= present);
            }
            let end = |days| midnight_after(since.unwrap_or(rule.created_at), days, now.day_seconds);
            self.newer_versions >= rule.noncurrent_versions.unwrap_or(0).into()
                && rule.noncurrent_days.is_some_and(|days| end(days) <= present)
        };
        selecting(rules, stored).0.into_iter().find(is_due)
    }
}
