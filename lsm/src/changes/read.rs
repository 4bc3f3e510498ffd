//! Reads the changes of a running store, for watchers and feeds.

use kv_vlog::KEPT_PREFIX;

use super::log::ChangeLog;
use super::{ChangeFacts, ChangeLogStats, StoredChange};
use crate::error::StoreError;
use crate::key::Seq;
use crate::store::Store;

/// Calls `each` with the changes in memory after `after`, in order, until it returns false. Writes wait meanwhile.
///
/// # Errors
/// [`StoreError::Compacted`] if the list does not reach back so far.
pub fn visit_recent(
    store: &Store,
    after: Seq,
    each: &mut dyn FnMut(&StoredChange, ChangeFacts) -> bool,
) -> Result<(), StoreError> {
    store
        .shared
        .tree
        .visit_listed(after, &mut |change, facts| change.key.starts_with(KEPT_PREFIX) || each(change, facts))
}

/// [`visit_recent`] for one file, or for changes that wait for theirs. Blocks, but delays no write. Returns the sequence
/// number up to which the changes are complete if `each` has never returned false. It is above `after`, unless that is
/// the newest one.
///
/// # Errors
/// [`StoreError::Compacted`], with the end of the hole, if no file has the next changes. A failed read.
pub fn visit_logged(
    store: &Store,
    after: Seq,
    each: &mut dyn FnMut(&StoredChange, ChangeFacts) -> bool,
) -> Result<Seq, StoreError> {
    let tree = &store.shared.tree;
    let visited = match tree.change_log.as_ref().filter(|log| log.is_on()) {
        Some(log) => log.visit(after, store.newest_revision(), each),
        None => Err(StoreError::Compacted { asked: after, oldest: Seq::MAX }),
    };
    let Err(StoreError::Compacted { asked, oldest }) = visited else { return visited };
    let listed_after = tree.changes.lock().oldest;
    Err(StoreError::Compacted {
        asked,
        oldest: if listed_after > after { oldest.min(listed_after) } else { oldest },
    })
}

/// Returns the state of the files. Does not wait for the disk.
#[must_use]
pub fn log_stats(store: &Store) -> ChangeLogStats {
    store.shared.tree.change_log.as_ref().map(ChangeLog::stats).unwrap_or_default()
}
