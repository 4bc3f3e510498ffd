//! Finds the state of a key or a unit at a past revision. The history of a range does not move with it.

use std::sync::Arc;

use bytes::Bytes;
use kv_api::kv::Revision;
use kv_lsm::{Fork, ScanItem, Snapshot, Store, StoreError};
use kv_vlog::index_of;

use super::shared::Shared;
use crate::ranges::{GroupState, PastState};

/// A read at a past revision. Its caller confirms afterwards that the group has served the key meanwhile.
pub(super) struct PastRead<'a> {
    store: &'a Arc<Store>,
    group: Option<Arc<GroupState>>,
    key: &'a Bytes,
    revision: Revision,
    past: PastState,
}

impl<'a> PastRead<'a> {
    pub(super) fn new(shared: &'a Shared, key: &'a Bytes, revision: Revision) -> Self {
        let group = shared.ranges.gate().state();
        let past = group.as_ref().map_or(PastState::At(revision), |group| group.past(key, revision));
        Self { store: &shared.store, group, key, revision, past }
    }

    /// Returns the state of the unit of the key.
    pub(super) fn snapshot(&self) -> Result<Snapshot, StoreError> {
        let (asked, Some(group)) = (self.revision, &self.group) else {
            return self.store.snapshot_at(self.revision);
        };
        let compacted = || StoreError::Compacted { asked, oldest: group.revision_of(self.oldest().seq()) };
        let PastState::At(seq) = self.past else { return Err(compacted()) };
        self.store.snapshot_at(seq).map_err(|error| match error {
            StoreError::Compacted { .. } => compacted(),
            StoreError::Invalid(_) => StoreError::Invalid(format!(
                "there is no revision {asked} yet: the newest state of this unit has the revisions up to {}",
                group.revision_of(self.store.newest_revision())
            )),
            other => other,
        })
    }

    /// Returns the version of the key.
    pub(super) fn find(&self) -> Result<Option<ScanItem>, StoreError> {
        let compacted = match self.snapshot() {
            Err(compacted @ StoreError::Compacted { .. }) => compacted,
            snapshot => return snapshot?.find(self.key),
        };
        // That state is gone. But a version that is at least as old, and can still be read, was part of it.
        let oldest = self.oldest();
        // Unless the revision is that of a write which a restore has lost.
        let may_be_lost = match self.past {
            PastState::At(seq) => Fork::has_skipped(&oldest, seq)?,
            PastState::Elsewhere => false,
            PastState::Unknown => true,
        };
        let is_old = |item: &ScanItem| match may_be_lost {
            true => item.client_revision() == self.revision,
            false => index_of(item.client_revision()) <= index_of(self.revision),
        };
        oldest.find(self.key)?.filter(is_old).map(Some).ok_or(compacted)
    }

    /// Returns the oldest state since the arrival of the key.
    fn oldest(&self) -> Snapshot {
        let (oldest, arrival) =
            (self.store.oldest_snapshot(), self.group.as_ref().map_or(0, |group| group.arrival_of(self.key)));
        if oldest.seq() >= arrival {
            oldest
        } else {
            self.store.snapshot_at(arrival).unwrap_or_else(|_| self.store.snapshot())
        }
    }
}
