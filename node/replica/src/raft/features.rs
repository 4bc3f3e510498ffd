//! Features that change what nodes store or send. A member that does not know such a feature could not take part, so
//! a feature is used only after all members support it.
//!
//! ```text
//! every member, learners included, names the feature in its facts
//!     -> the leader writes the key `\x00kv/feature/NAME`: from this log entry on, the feature is on
//!     -> no node without the feature gets a vote, and no program without it opens the data directory
//! ```
//! A feature is never switched off. **To add one, add it to [`FEATURES`].** [`has_feature`](super::RaftNode::has_feature)
//! returns whether it is on, and [`switch_on`](super::RaftNode::switch_on) switches it on, or says for which members it
//! waits.

use bytes::Bytes;

/// Feature that all members must support before it is used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Feature {
    /// Name in the facts of a node, and in the key that switches the feature on. It never changes.
    pub name: &'static str,
    /// Noun phrase that describes the feature in messages, such as `the comparison of logs`.
    pub title: &'static str,
}

/// Features that this version supports.
pub const FEATURES: &[Feature] = &[
    LOG_CHECKSUM,
    SESSIONS,
    PARTS,
    ATTRIBUTES,
    NUMBERED_PARTS,
    RANGES,
    TRANSFER,
    BUCKETS,
    LOST_KEYS,
    VERSIONS,
    PROVISIONING,
    MENDING,
    SHARED_PARTS,
    PAIRED_READS,
    LIFECYCLE_PROGRESS,
    BACKUP_RECORDS,
    RIGHTS,
    FEEDS,
    BUCKET_EXTRAS,
];

/// Features that only their first use switches on.
#[doc(hidden)]
pub const ON_DEMAND: &[Feature] = &[
    RANGES,
    BUCKETS,
    LOST_KEYS,
    VERSIONS,
    PROVISIONING,
    SHARED_PARTS,
    LIFECYCLE_PROGRESS,
    BACKUP_RECORDS,
    RIGHTS,
    FEEDS,
    BUCKET_EXTRAS,
];

/// Running checksum of the log, by which nodes notice that they have different data. Its key begins the checksum.
pub const LOG_CHECKSUM: Feature = Feature { name: "checksum", title: "the comparison of logs" };

/// Client sessions, additions and conditions on ranges. From its key on, tables have all values that can be counters.
pub const SESSIONS: Feature = Feature { name: "sessions", title: "the safe repetition of writes" };

/// Uploads, joined values, and their parts in snapshots.
pub const PARTS: Feature = Feature { name: "parts", title: "the storage of values of any length" };

/// Write times and attributes of versions: in the log, in tables, in snapshots and in repairs.
pub const ATTRIBUTES: Feature =
    Feature { name: "attributes", title: "the storage of write times and attributes" };

/// Joins of parts whose numbers have gaps. Their entries must have a write time, by which an older program tells them from
/// a torn write.
pub const NUMBERED_PARTS: Feature =
    Feature { name: "numbered-parts", title: "the joining of parts with any numbers" };

/// Ownership of ranges, and revisions that versions keep. Only a command of the operator switches it on.
pub const RANGES: Feature = Feature { name: "ranges", title: "the division of the keys into ranges" };

/// Transfers in place of snapshots, and their staged tables in the manifest.
pub const TRANSFER: Feature = Feature { name: "transfer", title: "the transfer of only the missed values" };

/// Settings of buckets, and tags of objects. Only their first use switches it on, in all groups.
pub const BUCKETS: Feature = Feature { name: "buckets", title: "the storage of bucket settings and tags" };

/// Keys in the record of a group that wait for their restore.
pub const LOST_KEYS: Feature = Feature { name: "lost-keys", title: "the marking of lost keys" };

/// Keep rules, and the ids and locks of versions. Only their first use switches it on, in all groups.
pub const VERSIONS: Feature = Feature { name: "versions", title: "the keeping of versions" };

/// Users with a password, and the history of the settings that have created users and buckets.
pub const PROVISIONING: Feature =
    Feature { name: "provisioning", title: "the creation of users and buckets by settings" };

/// Orders that insert, mend, discard and withdraw versions, and the lock of an addition.
pub const MENDING: Feature = Feature { name: "mending", title: "the exact restore of versions" };

/// Joins that take the parts of any version of their object. Only their first use switches it on, in that group.
pub const SHARED_PARTS: Feature =
    Feature { name: "shared-parts", title: "the sharing of parts with an old version" };

/// Requests for the read index that carry the vote of the follower, and so save a round of heartbeats.
pub const PAIRED_READS: Feature = Feature { name: "paired-reads", title: "the faster reading on followers" };

/// Records of how far the lifecycle has come in each bucket. Only the first long pass switches it on, in that group.
pub const LIFECYCLE_PROGRESS: Feature =
    Feature { name: "lifecycle-progress", title: "the storage of the lifecycle's progress" };

/// Objects-only users, and the limits of retentions. Only their first use switches it on, in all groups.
pub const RIGHTS: Feature = Feature { name: "rights", title: "the limiting of users and retentions" };

/// Start of the keys of [`LIFECYCLE_PROGRESS`]. They change often, and no right or setting depends on them.
pub(crate) const PROGRESS_PREFIX: &[u8] = b"\0kv/lifecycle/";

/// Records of the last backup to each target. Only the first record switches it on, in that group.
#[doc(hidden)]
pub const BACKUP_RECORDS: Feature = Feature { name: "backup-records", title: "the recording of backups" };

/// Records of feeds. Only the first one switches it on, in the first group.
#[doc(hidden)]
pub const FEEDS: Feature = Feature { name: "feeds", title: "the storage of feeds and notifications" };

/// Records with the further settings of a bucket, and the marks of public objects. Only the first record switches it on, in all
/// groups.
#[doc(hidden)]
pub const BUCKET_EXTRAS: Feature =
    Feature { name: "bucket-extras", title: "the storage of ACLs and further bucket settings" };

/// Start of the keys that switch features on. Clients cannot read or change them.
pub const PREFIX: &[u8] = b"\0kv/feature/";

impl Feature {
    pub(crate) fn key(self) -> Bytes {
        [PREFIX, self.name.as_bytes()].concat().into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Catches: a checksum that never begins, because the engine waits for another key.
    #[test]
    fn engine_knows_the_key_of_the_checksum() {
        assert_eq!(LOG_CHECKSUM.key(), kv_lsm::key::CHECKSUM_KEY);
    }
}
