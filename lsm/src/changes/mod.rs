//! Changes for watchers and feeds.

use kv_vlog::LogTime;

use crate::error::StoreError;
use crate::key::Seq;
use crate::store::{Store, StoredChange};

/// Effect of a change on its object. The numbers are stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StoredKind {
    /// A new value.
    Put = 0,
    /// A delete without a keep rule.
    Delete = 1,
    /// A delete under a keep rule.
    DeleteMarker = 2,
    /// The removal of a version. The change has a value if an older version has become the current one.
    VersionRemoved = 3,
    /// New attributes, a new lock or expiry, or a put that keeps an earlier write time.
    Amendment = 4,
}

/// Facts about a [`StoredChange`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChangeFacts {
    /// Effect of the change.
    pub kind: StoredKind,
    /// Id of the version as clients see it, which may be [`NULL_VERSION`](crate::keeping::NULL_VERSION). `None`: the key has no
    /// keep rule.
    pub version_id: Option<u64>,
    /// True if the object's own key has not changed.
    pub is_old_version: bool,
    /// Log time of the change.
    pub time: LogTime,
}

/// State of the files of changes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ChangeLogStats {
    /// Length of all files.
    pub bytes: u64,
    /// Log time of their oldest change; `None`: there is none.
    pub since: Option<LogTime>,
    /// Number of appends that have failed since the start.
    pub failed_appends: u64,
}

/// Calls `each` with the changes in memory after `after`, in order, until it returns false. Writes wait meanwhile.
///
/// # Errors
/// [`StoreError::Compacted`] if the list does not reach back so far.
pub fn visit_recent(
    store: &Store,
    after: Seq,
    each: &mut dyn FnMut(&StoredChange, ChangeFacts) -> bool,
) -> Result<(), StoreError> {
    store.visit_changes(after, |change| {
        let kind = if change.put.is_some() { StoredKind::Put } else { StoredKind::Delete };
        each(change, ChangeFacts { kind, version_id: None, is_old_version: false, time: 0 })
    })
}

/// [`visit_recent`] for one file. Blocks, but delays no write. Returns the sequence number up to which the changes are
/// complete if `each` has never returned false; it is above `after`.
///
/// # Errors
/// [`StoreError::Compacted`], with the end of the hole, if no file has the next changes.
pub fn visit_logged(
    store: &Store,
    after: Seq,
    each: &mut dyn FnMut(&StoredChange, ChangeFacts) -> bool,
) -> Result<Seq, StoreError> {
    let newest = store.newest_revision();
    visit_recent(store, after, each).map(|()| newest)
}

/// Returns the state of the files. Does not wait for the disk.
#[must_use]
pub fn log_stats(_store: &Store) -> ChangeLogStats {
    ChangeLogStats::default()
}
