//! The rules of value disks for the workers.

use std::sync::Arc;
use std::time::Duration;

use kv_disks::DiskSet;
use parking_lot::Mutex;

use super::collection::BacklogPolicy;
use super::deleter::{DeletionRound, DiskDeleter};
use super::missing::LossWatch;
use super::space::{SetSpace, why_disks_take_no_file};
use crate::cold::tier::{Activity, CollectionPolicy, Task, Tier};
use crate::error::StoreError;
use crate::store::{Store, StoreInner};

/// The value disks of a node. Their set chooses the disk of each file.
pub(in crate::cold) struct ValueDisks {
    disks: Arc<DiskSet>,
    losses: Mutex<LossWatch>,
}

impl ValueDisks {
    pub(in crate::cold) fn new(disks: Arc<DiskSet>) -> Self {
        Self { disks, losses: Mutex::default() }
    }
}

impl Tier for ValueDisks {
    fn movers(&self) -> usize {
        self.disks.disks().len().max(1)
    }

    fn accepts(&self, _store: &StoreInner, file_bytes: u64) -> bool {
        self.disks.free_for(file_bytes) > 0
    }

    fn frees_space(&self, store: &StoreInner, activity: Activity) -> Result<bool, StoreError> {
        let space = SetSpace::of(store, &self.disks)?;
        Ok(activity.is_moving && space.gains_by_moves(&self.disks)
            || activity.is_collecting && space.is_full())
    }

    fn why_moves_free_nothing(&self, store: &Store) -> Option<String> {
        why_disks_take_no_file(&store.shared, &self.disks)
    }

    fn observe(&self, store: &StoreInner, now: Duration) {
        self.losses.lock().update(store, &self.disks, now);
    }

    fn collection_policy(&self) -> Box<dyn CollectionPolicy> {
        Box::new(BacklogPolicy::new(self.disks.clone()))
    }

    fn deleter(&self) -> Box<dyn Task> {
        Box::new(DiskDeleter::new(self.disks.clone()))
    }

    fn delete_due_objects(&self, store: &StoreInner, _delay: Duration) -> Result<(), StoreError> {
        DeletionRound::of(store, &self.disks).run_to_end()
    }
}
