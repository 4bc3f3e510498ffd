//! Versions that a bucket keeps of its objects, and their locks. Times are in seconds since 1970.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::downloads::OpenReply;
use crate::listing::{ListRequest, ListedKey};

/// Id that names the null version of a key, whatever its own id is.
pub const NULL_ID: u64 = 0;
/// Latest end of a retention: the last second of the year 9999.
pub const RETAINED_UNTIL_MAX: u64 = 253_402_300_799;
const NULL_TEXT: &str = "null";

/// Returns an id as users see it: 16 hexadecimal digits, or `null`.
#[must_use]
pub fn format_id(id: u64) -> String {
    if id == NULL_ID { NULL_TEXT.into() } else { format!("{id:016x}") }
}

/// Parses the result of [`format_id`].
///
/// # Errors
/// The form that an id has.
pub fn parse_id(text: &str) -> Result<u64, String> {
    let id = if text == NULL_TEXT { Some(NULL_ID) } else { u64::from_str_radix(text, 16).ok() };
    id.filter(|id| format_id(*id) == text)
        .ok_or_else(|| "the id of a version is 16 hexadecimal digits, or null".into())
}

/// Strictness of a retention.
///
/// This is also a stored form: its variants and their order are fixed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LockMode {
    /// Yields to administrators, and to users who may bypass it.
    Governance,
    /// Can only be lengthened.
    Compliance,
}

impl LockMode {
    /// Returns the name in S3.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Governance => "GOVERNANCE",
            Self::Compliance => "COMPLIANCE",
        }
    }

    /// Parses the result of [`LockMode::name`].
    #[must_use]
    pub fn parse(name: &str) -> Option<Self> {
        [Self::Governance, Self::Compliance].into_iter().find(|mode| mode.name() == name)
    }
}

/// Time before which a version cannot be removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObjectRetention {
    /// Its strictness.
    pub mode: LockMode,
    /// Its end, at most [`RETAINED_UNTIL_MAX`].
    pub until: u64,
}

/// Protection of a version against its removal. The default is none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObjectLock {
    /// Protection until a time.
    pub retention: Option<ObjectRetention>,
    /// True for protection until further notice.
    pub has_legal_hold: bool,
}

impl ObjectLock {
    /// Returns true if the version is protected at this time.
    #[must_use]
    pub fn holds_at(&self, now: u64) -> bool {
        self.has_legal_hold || self.retention.is_some_and(|retention| now < retention.until)
    }
}

/// Identity and state of a version.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VersionFacts {
    /// Revision of the write that made the version. A newer version has a higher one.
    pub id: u64,
    /// True if it was written before versioning, or while that was suspended. A key has at most one such version.
    pub is_null: bool,
    /// True for the record of a delete.
    pub is_marker: bool,
    /// Its protection.
    pub lock: ObjectLock,
    /// Log time at which it was replaced, or at which the marker was made; `None` for a current value. A list for a client
    /// converts it to the wall clock, so that the client can compute an age.
    pub replaced_at: Option<u32>,
}

impl VersionFacts {
    /// Returns true for the value of its key. After a repair that has lost this value, the latest version is an old one.
    #[must_use]
    pub fn is_current(&self) -> bool {
        !self.is_marker && self.replaced_at.is_none()
    }

    /// Returns the id as users see it.
    #[must_use]
    pub fn shown_id(&self) -> String {
        format_id(if self.is_null { NULL_ID } else { self.id })
    }
}

/// One version of a key. Each choice may find a delete marker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum VersionChoice {
    /// The newest one.
    Latest,
    /// The one with this id, which may be [`NULL_ID`].
    Id(u64),
    /// The newest one that was written in this second, or before it.
    At(u64),
    /// None of them. Instead, the value in the reply is the versioning that the group of the key applies to it, encoded as
    /// [`BucketSettings`](crate::buckets::BucketSettings).
    Versioning,
}

/// Reply to [`Kv::open_version`](crate::kv::Kv::open_version). The pieces of its download have the id as their revision.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenedVersion {
    /// Its description, and perhaps its bytes.
    pub opened: OpenReply,
    /// Its id and lock.
    pub facts: VersionFacts,
    /// True if it is the value of its key.
    pub is_current: bool,
}

/// Request for one page of versions: in the order of the keys, and the newest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VersionsRequest {
    /// Keys, folders and size of the page.
    pub list: ListRequest,
    /// Leaves out the versions of the key [`ListRequest::from`] with this id, or a higher one.
    pub below: Option<u64>,
    /// End of the keys, exclusive; `None`: that of the prefix.
    pub to: Option<Bytes>,
    /// Lists only the values that [`VersionChoice::At`] finds, and their folders.
    pub at: Option<u64>,
    /// Lets the node leave out other versions.
    pub filter: Option<VersionSubset>,
}

/// A version, a delete marker, or a folder.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObjectVersion {
    /// Key, length, write time and attributes. Only the revision of a current value suits a condition.
    pub stored: ListedKey,
    /// Its id and lock.
    pub facts: VersionFacts,
    /// True if its key has no newer version or marker.
    pub is_latest: bool,
}

/// Reply to a [`VersionsRequest`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObjectVersionsPage {
    /// Entries in order. A page may be empty although it is not the last one.
    #[serde(deserialize_with = "crate::encoding::limited_list")]
    pub entries: Vec<ObjectVersion>,
    /// [`ListRequest::from`] and [`VersionsRequest::below`] of the next page; `None`: this is the last page.
    pub next: Option<(Bytes, Option<u64>)>,
    /// Number of versions that the node has looked at.
    pub read: u64,
}

/// Selects the versions that a job needs, so that the node leaves out the others. A list may have more than these.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum VersionSubset {
    /// All versions of the keys that have an old version or a delete marker. The node reads no other key.
    WithHistory,
    /// The keys whose state differs from that of [`VersionChoice::At`] this time, each with its versions down to that one.
    ChangedAfter(u64),
}

/// Sums of all that a key or a folder keeps besides its current values.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeptUsage {
    /// The key, or the folder.
    pub name: Bytes,
    /// Number of old versions.
    pub versions: u64,
    /// Their length in bytes.
    pub bytes: u64,
    /// Number of delete markers.
    pub markers: u64,
}

impl KeptUsage {
    /// Adds the figures of another row.
    pub fn add(&mut self, other: &Self) {
        self.versions += other.versions;
        self.bytes += other.bytes;
        self.markers += other.markers;
    }
}

/// Reply to [`Kv::kept_usage`](crate::kv::Kv::kept_usage).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeptUsagePage {
    /// Rows in order. The next page may continue the last one.
    #[serde(deserialize_with = "crate::encoding::limited_list")]
    pub rows: Vec<KeptUsage>,
    /// [`ListRequest::from`] and cursor of the next page; `None`: this is the last page.
    pub next: Option<(Bytes, Bytes)>,
}

/// Change of an existing version. A wish to bypass governance counts only for a user who may.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum VersionEdit {
    /// Removes it permanently. A missing version is no error.
    Remove {
        /// True to ignore a retention of the mode governance.
        bypasses_governance: bool,
    },
    /// Replaces its retention.
    Retain {
        /// The new one.
        retention: Option<ObjectRetention>,
        /// True to ignore a retention of the mode governance.
        bypasses_governance: bool,
    },
    /// Sets or lifts its legal hold.
    Hold(bool),
    /// Applies an encoded [`LabelEdit`](crate::buckets::LabelEdit).
    Retag(Bytes),
    /// Removes it permanently, unless it is locked, is the current value, or is the delete marker that hides all others.
    /// None of these is an error.
    Expire,
    /// Removes it in spite of its lock, if no member can read its value. Needs the role admin.
    Discard,
}

/// Properties of the version that a put makes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum VersionTerms {
    /// It has this lock.
    Locked(ObjectLock),
    /// It comes from a backup, and takes its former place among the versions of its key, unless that has this id. A
    /// marker is an empty put. An old version that keeps its id revives no key. Needs the role admin.
    Restored {
        /// Its id and lock.
        facts: VersionFacts,
        /// Time of its first write.
        written_at: Option<u32>,
    },
    /// Its value replaces that of an existing version, which no member can read. Length and ETag must match. Needs the
    /// role admin.
    Mended {
        /// Id of that version.
        id: u64,
    },
    /// It replaces no null version, even while versioning is suspended.
    Added,
}

impl VersionTerms {
    /// Returns the lock of the version.
    #[must_use]
    pub fn lock(&self) -> ObjectLock {
        match self {
            Self::Locked(lock) | Self::Restored { facts: VersionFacts { lock, .. }, .. } => *lock,
            Self::Mended { .. } | Self::Added => ObjectLock::default(),
        }
    }
}
