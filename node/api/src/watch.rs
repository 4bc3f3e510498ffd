//! Requests and replies with which a client follows the changes of a range of keys.

use std::{fmt, str::FromStr};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{
    kv::{Consistency, Revision},
    members::BootstrapId,
};

/// Maximum of [`WatchRequest::wait_ms`].
pub const WAIT_MS_MAX: u32 = 60_000;
/// Maximum of [`WatchRequest::value_bytes_max`].
pub const WATCHED_VALUE_BYTES_MAX: u32 = 1 << 20;

/// Request for the next changes of a range.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WatchRequest {
    /// First key of the range (inclusive); empty: from the first key.
    pub from: Bytes,
    /// End of the range (exclusive); `None`: to the last key.
    pub to: Option<Bytes>,
    /// Revision after which the changes begin; `None`: the newest one.
    pub after: Option<Revision>,
    /// Maximum time to wait for a change, in milliseconds.
    pub wait_ms: u32,
    /// Puts come with their values up to this length; `None`: without values.
    pub value_bytes_max: Option<u32>,
    /// If linearizable, [`FeedPage::newest`] includes each write that was acknowledged before the request.
    pub consistency: Consistency,
    /// If true, the page also has the changes of old versions.
    pub has_old_versions: bool,
    /// Maximum number of changes in the page, which may then end within a write; 0: as many as the node puts into a page.
    pub changes_max: u32,
}

/// Existing keys of a range, each as the put that has stored its value.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeysPage {
    /// The puts, in order of their keys.
    pub puts: Vec<Change>,
    /// [`WatchRequest::from`] for the next page; `None`: this is the last page.
    pub next: Option<Bytes>,
    /// Revision as of which the keys are listed.
    pub revision: Revision,
}

/// A put or a delete that has taken effect. An expiry is no change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    /// The key.
    pub key: Bytes,
    /// Revision of the change.
    pub revision: Revision,
    /// The new value; `None`: a delete. The key need not have existed.
    pub put: Option<ChangedValue>,
}

/// New value of a key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangedValue {
    /// Length of the value in bytes.
    pub value_bytes: u64,
    /// Time at which the key expires, by the clock of the node, in seconds since 1970; `None`: never.
    pub expires_at: Option<u64>,
    /// The same as log time, which is equal on all nodes.
    pub log_expiry: Option<u32>,
    /// The value; `None` if it is longer than requested, was replaced meanwhile, or has expired.
    #[serde(with = "crate::encoding::option")]
    pub value: Option<Bytes>,
}

/// Effect of a change on its object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum ChangeKind {
    /// A new value.
    Put,
    /// A delete in a bucket without versions.
    Delete,
    /// A delete that keeps the value as an old version.
    DeleteMarker,
    /// The removal of a version. [`Change::put`] has the older version that has become the current one, if any.
    VersionRemoved,
    /// New tags or a new lock of a value that stays, or a touch.
    Amendment,
    /// A kind that only a later node knows. [`Change::put`] still tells what the key has now.
    #[serde(other)]
    Other,
}

/// Request of S3 that has made a value.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PutOrigin {
    /// `CopyObject`.
    Copy = 1,
    /// `PostObject`.
    Form = 2,
    /// `CompleteMultipartUpload`.
    Multipart = 3,
}

impl PutOrigin {
    /// Returns the origin with this number, which is its stored form.
    #[must_use]
    pub fn from_number(number: u8) -> Option<Self> {
        [Self::Copy, Self::Form, Self::Multipart].into_iter().find(|origin| *origin as u8 == number)
    }
}

/// A change with its kind, its version and its time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct FeedChange {
    /// Key, revision and new value.
    pub change: Change,
    /// Effect of the change.
    pub kind: ChangeKind,
    /// Id of the version, or 0 for the null version; `None`: the key is in no bucket with versions.
    pub version_id: Option<u64>,
    /// True if only an old version has changed. The key then has the same value as before, whatever [`Change::put`] says.
    pub is_old_version: bool,
    /// Time of the change, by the clock of the node, in seconds since 1970.
    pub changed_at: u64,
    /// The same as log time, which is equal on all nodes of a group.
    pub log_time: u32,
    /// `None`: a plain put, or no put.
    #[doc(hidden)]
    pub origin: Option<PutOrigin>,
}

impl From<Change> for FeedChange {
    /// Returns a put or a delete without a version, at the time 0.
    fn from(change: Change) -> Self {
        let kind = if change.put.is_some() { ChangeKind::Put } else { ChangeKind::Delete };
        Self {
            change,
            kind,
            version_id: None,
            is_old_version: false,
            changed_at: 0,
            log_time: 0,
            origin: None,
        }
    }
}

/// Next changes of a range.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FeedPage {
    /// All changes of the range after [`WatchRequest::after`] and up to `through`, in order.
    pub changes: Vec<FeedChange>,
    /// [`WatchRequest::after`] for the next page. It also advances while only other keys change.
    pub through: Revision,
    /// Newest revision on the node. If it is above `through`, more changes may follow at once.
    pub newest: Revision,
    /// Log time as of `newest`. Keys whose [`ChangedValue::log_expiry`] it has reached have expired.
    pub log_time: u32,
    /// Log time that a write would get now. It tells how long a key still lives.
    pub log_clock: u32,
    /// No change after `through` is older than this log time; `None`: the node cannot tell.
    pub through_time: Option<u32>,
    /// True if some of the keys have left this group since the start of the page, also if they have returned.
    pub has_handover: bool,
}

/// Point in the changes of one cluster. As text: `REVISION@CLUSTER`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct WatchPosition {
    /// All changes up to this revision are before the position.
    pub revision: Revision,
    /// The cluster; `None`: any.
    pub cluster: Option<BootstrapId>,
}

impl From<Revision> for WatchPosition {
    fn from(revision: Revision) -> Self {
        Self { revision, cluster: None }
    }
}

impl fmt::Display for WatchPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.revision)?;
        self.cluster.map_or(Ok(()), |cluster| write!(f, "@{cluster}"))
    }
}

impl FromStr for WatchPosition {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let parse = || {
            let Some((revision, cluster)) = text.split_once('@') else {
                return text.parse::<Revision>().ok().map(Self::from);
            };
            let (id, number) = cluster.split_once('-').unwrap_or((cluster, "0"));
            let (id, number) = (u128::from_str_radix(id, 16).ok()?, u64::from_str_radix(number, 16).ok()?);
            let cluster = Some(BootstrapId { cluster_id: id.to_be_bytes(), number });
            Some(Self { revision: revision.parse().ok()?, cluster })
        };
        // A position that was cut off would name another cluster.
        let position = parse().filter(|position| position.to_string() == text);
        position.ok_or_else(|| format!("{text:?} is neither a revision nor a position such as 131071@0f3a…"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn position_is_read_back_from_its_text() {
        let cluster = |number| Some(BootstrapId { cluster_id: 0xab_u128.to_be_bytes(), number });
        for cluster in [None, cluster(0), cluster(7)] {
            let position = WatchPosition { revision: u64::MAX, cluster };
            assert_eq!(position.to_string().parse(), Ok(position));
        }
        for wrong in ["", "-1", "7@", "7@ab", "@ab", "18446744073709551616"] {
            assert!(wrong.parse::<WatchPosition>().is_err(), "{wrong}");
        }
    }
}
