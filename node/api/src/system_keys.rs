//! Records that a store has about itself, such as its users. Each [`RecordKind`] has the keys with one prefix, which clients
//! can neither read nor change. `docs/dev/format/objects.md` has the bytes.
//!
//! The engine keeps users, settings of buckets and feeds in tables (`kv_vlog::INLINE_PREFIXES`). Otherwise they could move to
//! object storage, and a node that cannot read its users refuses all tokens.

use bytes::Bytes;

/// Beginning of the keys that contain the users of a cluster.
pub const USER_PREFIX: &[u8] = b"\0kv/user/";

/// Key of the access record: the role of callers without credentials, as a word. It lies among the users, so that it
/// reaches all groups with them. No name of a user has a blank.
pub const ACCESS_KEY: &[u8] = b"\0kv/user/ access";
/// Value of [`ACCESS_KEY`] that gives these callers no right.
pub const ACCESS_CLOSED: &[u8] = b"none";
/// Key that exists while a repaired store is on hold. Its value is empty.
pub const HOLD_KEY: &[u8] = b"\0kv/user/ hold";

/// Beginning of the keys that contain the settings of buckets.
pub const BUCKET_PREFIX: &[u8] = b"\0kv/bucket/";

/// Beginning of the keys that contain the records of feeds.
pub const FEED_PREFIX: &[u8] = b"\0kv/feed/";

/// Beginning of the keys that contain the record of the last backup to a target.
pub const BACKUP_PREFIX: &[u8] = b"\0kv/backup/";

/// Beginning of the keys that contain the progress of the lifecycle in a bucket.
pub const LIFECYCLE_PREFIX: &[u8] = b"\0kv/lifecycle/";

/// Beginning of the keys that mark a state of the group. Programs without a cluster version refuse one that they do not know.
pub const MARK_PREFIX: &[u8] = b"\0kv/feature/";

/// The groups that have the records of a kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecordScope {
    /// Each group has its own records.
    EachGroup,
    /// Only the first group has them.
    FirstGroup,
    /// They change in the first group, which copies them to all others. A restored first group takes them back from these.
    /// Their prefix must be among `kv_vlog::INLINE_PREFIXES`.
    AllGroups,
}

/// A kind of system records. The rest of a key after the prefix is the name of its record.
#[derive(Debug)]
pub struct RecordKind {
    prefix: &'static [u8],
    description: &'static str,
    scope: RecordScope,
    invalidates_caches: bool,
    survives_restore: bool,
}

impl RecordKind {
    /// Users, and the records that say who needs none.
    pub const USERS: Self = Self {
        prefix: USER_PREFIX,
        description: "a user of the cluster: see `kvadmin user`",
        scope: RecordScope::AllGroups,
        invalidates_caches: true,
        survives_restore: true,
    };
    /// Settings of buckets.
    pub const BUCKETS: Self = Self {
        prefix: BUCKET_PREFIX,
        description: "the settings of a bucket: see `kvadmin bucket`",
        scope: RecordScope::AllGroups,
        invalidates_caches: true,
        survives_restore: true,
    };
    /// Positions of feeds and webhooks. After a restore, a consumer may have seen changes that the store lacks.
    pub const FEEDS: Self = Self {
        prefix: FEED_PREFIX,
        description: "the record of a feed: see `kvadmin feed`",
        scope: RecordScope::FirstGroup,
        invalidates_caches: false,
        survives_restore: false,
    };
    /// Last backups, by target.
    pub const BACKUPS: Self = Self {
        prefix: BACKUP_PREFIX,
        description: "the record of the last backup to a target: see `kvadmin backup forget`",
        scope: RecordScope::EachGroup,
        invalidates_caches: true,
        survives_restore: false,
    };
    /// Progress of the lifecycle, by bucket.
    pub const LIFECYCLE: Self = Self {
        prefix: LIFECYCLE_PREFIX,
        description: "the progress of the lifecycle in a bucket, and cannot be read or changed",
        scope: RecordScope::EachGroup,
        invalidates_caches: false,
        survives_restore: true,
    };
    const MARKS: Self = Self {
        prefix: MARK_PREFIX,
        description: "the version of the cluster or one of its marks, and cannot be read or changed",
        scope: RecordScope::EachGroup,
        invalidates_caches: true,
        survives_restore: true,
    };

    /// All kinds.
    pub const ALL: &[Self] =
        &[Self::USERS, Self::BUCKETS, Self::FEEDS, Self::BACKUPS, Self::LIFECYCLE, Self::MARKS];

    /// Returns the kind of the record with this key; `None` for all other keys.
    #[must_use]
    pub fn of(key: &[u8]) -> Option<&'static Self> {
        Self::ALL.iter().find(|kind| key.starts_with(kind.prefix))
    }

    /// Returns the beginning of all keys.
    #[must_use]
    pub fn prefix(&self) -> &'static [u8] {
        self.prefix
    }

    /// Returns the key of the record with this name.
    #[must_use]
    pub fn key(&self, name: &str) -> Bytes {
        [self.prefix, name.as_bytes()].concat().into()
    }

    /// Returns the name of a record; `None` if the key is of another kind, or its name is not UTF-8.
    #[must_use]
    pub fn name_in<'a>(&self, key: &'a [u8]) -> Option<&'a str> {
        str::from_utf8(key.strip_prefix(self.prefix)?).ok()
    }

    /// Returns what a client is told when it names such a key, after "KEY is".
    #[must_use]
    pub fn description(&self) -> &'static str {
        self.description
    }

    /// Returns the groups that have these records.
    #[must_use]
    pub fn scope(&self) -> RecordScope {
        self.scope
    }

    /// Returns true if each change makes all nodes read their cached records again, and wakes all watchers. That is too
    /// costly for records that change often.
    #[must_use]
    pub fn invalidates_caches(&self) -> bool {
        self.invalidates_caches
    }

    /// Returns false if a record from before a restore or a repair describes the former store, and not this one.
    #[must_use]
    pub fn survives_restore(&self) -> bool {
        self.survives_restore
    }
}
