//! State that a store keeps about the objects on its value disks.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

/// Objects that stay, and objects that are missing.
#[derive(Debug, Default)]
pub(crate) struct DiskObjects {
    pub(super) deletions: DeletionState,
    pub(super) missing: MissingSum,
}

/// Reasons for which objects stay, as of the last round.
#[derive(Debug, Default)]
pub(super) struct DeletionState {
    pub(super) unknown: Mutex<UnknownObjects>,
    pub(super) held: Mutex<Arc<BTreeSet<u128>>>,
    /// True if no object at all is deleted.
    pub(super) is_suspended: AtomicBool,
    /// Number of checkpoints that have announced a hold.
    pub(super) begun_holds: AtomicU64,
    /// Number of those that have written it, or have failed.
    pub(super) ended_holds: AtomicU64,
}

impl DeletionState {
    /// Returns true if a release of the object would free its space. Only for plans: each round decides anew.
    pub(super) fn would_delete(&self, object: u128) -> bool {
        !self.is_suspended() && !self.held.lock().contains(&object)
    }

    pub(super) fn is_suspended(&self) -> bool {
        self.is_suspended.load(Ordering::Acquire)
    }

    /// Returns the number of announced holds; `None` while a checkpoint has still to write one.
    pub(super) fn settled_holds(&self) -> Option<u64> {
        let ended = self.ended_holds.load(Ordering::SeqCst);
        (self.begun_holds.load(Ordering::SeqCst) == ended).then_some(ended)
    }
}

/// Objects in the home that the manifest does not have. All times are monotonic ones.
#[derive(Debug, Default)]
pub(super) struct UnknownObjects {
    /// Time of the first listing that has shown each one.
    pub(super) since: BTreeMap<u128, Duration>,
    /// True once a listing has had all disks that were there.
    pub(super) is_listed: bool,
    /// Time of the first such listing during which no disk was absent.
    pub(super) complete_at: Option<Duration>,
}

impl UnknownObjects {
    /// Returns true unless the listings have shown that the data directory knows all objects of its start.
    pub(super) fn may_be_outdated(&self) -> bool {
        !self.is_listed || self.since.values().any(|since| self.complete_at.is_none_or(|at| *since <= at))
    }
}

/// Cold files whose objects are missing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct MissingFiles {
    /// Number of files.
    pub files: u64,
    /// Length of the values in them that tables point to, in bytes.
    pub live_bytes: u64,
}

/// Last sum of many missing files, and the monotonic time at which it is outdated.
#[derive(Debug, Default)]
pub(super) struct MissingSum(pub(super) Mutex<(MissingFiles, Duration)>);
