//! Holds on segments, for readers that take hours.
//!
//! A [`Pin`] keeps each file that becomes obsolete after it, so it stops all freeing of space. A hold keeps only the files
//! that have values of its segments. Automatic GC leaves these files alone, because a copy would only take space. A repair
//! or a manual job may still replace them: the hold then keeps the old file, and its locations in the log.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kv_vfs::planted_bug;
use parking_lot::Mutex;

use super::pins::{PendingDeletion, Pin, PinOwner};

/// All holds of a store.
#[derive(Debug, Default)]
pub(crate) struct SegmentHolds(Mutex<Holds>);

#[derive(Debug, Default)]
struct Holds {
    by_number: BTreeMap<u64, HeldSegments>,
    /// Number of times that a hold has begun, shrunk or ended.
    changes: u64,
}

#[derive(Debug)]
struct HeldSegments {
    owner: PinOwner,
    /// Each segment, with the deletions that wait for its release.
    segments: BTreeMap<u64, Vec<Arc<PendingDeletion>>>,
}

impl HeldSegments {
    fn delay(&mut self, deletion: &Arc<PendingDeletion>) {
        for segment in deletion.segments() {
            if let Some(delayed) = self.segments.get_mut(&segment) {
                delayed.push(deletion.clone());
            }
        }
    }
}

impl SegmentHolds {
    /// Makes deletions wait for the holds on their segments.
    pub(super) fn delay(&self, deletions: &[Arc<PendingDeletion>]) {
        if planted_bug::is("held file recycled") {
            return;
        }
        for hold in self.0.lock().by_number.values_mut() {
            deletions.iter().for_each(|deletion| hold.delay(deletion));
        }
    }

    /// Returns the owner of each hold on one of these segments.
    pub(crate) fn owners_of(&self, segments: &[u64]) -> Vec<PinOwner> {
        let has_any =
            |hold: &&HeldSegments| segments.iter().any(|segment| hold.segments.contains_key(segment));
        self.0.lock().by_number.values().filter(has_any).map(|hold| hold.owner).collect()
    }

    /// Returns the owner of each hold.
    pub(super) fn owners(&self) -> Vec<PinOwner> {
        self.0.lock().by_number.values().map(|hold| hold.owner).collect()
    }

    /// Returns a number that changes with the set of held segments.
    pub(crate) fn changes(&self) -> u64 {
        self.0.lock().changes
    }
}

/// Keeps the values of some segments readable. Dropping it may delete files.
#[derive(Debug)]
pub(crate) struct SegmentHold {
    holds: Arc<SegmentHolds>,
    number: u64,
}

impl SegmentHold {
    /// Holds segments as they were when `pin` was current. The caller can then drop the pin.
    pub(crate) fn new(pin: &Pin, owner: PinOwner, segments: impl IntoIterator<Item = u64>) -> Self {
        let segments = segments.into_iter().map(|segment| (segment, Vec::new())).collect();
        let mut hold = HeldSegments { owner, segments };
        // Under this lock, each deletion is attached to a pin already, or has still to pass `SegmentHolds::delay`.
        let mut holds = pin.holds().0.lock();
        pin.deletions().for_each(|deletion| hold.delay(deletion));
        holds.changes += 1;
        let number = holds.changes;
        holds.by_number.insert(number, hold);
        Self { holds: pin.holds().clone(), number }
    }

    /// Releases segments, which may delete files.
    pub(crate) fn release(&self, segments: impl IntoIterator<Item = u64>) {
        let mut holds = self.holds.0.lock();
        holds.changes += 1;
        let Some(hold) = holds.by_number.get_mut(&self.number) else { return };
        let released: Vec<_> =
            segments.into_iter().filter_map(|segment| hold.segments.remove(&segment)).collect();
        drop(holds);
        drop(released);
    }

    pub(crate) fn release_all_but(&self, needed: &BTreeSet<u64>) {
        let holds = self.holds.0.lock();
        let held = holds.by_number.get(&self.number).into_iter().flat_map(|hold| hold.segments.keys());
        let others: Vec<u64> = held.filter(|segment| !needed.contains(segment)).copied().collect();
        drop(holds);
        self.release(others);
    }

    pub(crate) fn has(&self, segment: u64) -> bool {
        self.holds
            .0
            .lock()
            .by_number
            .get(&self.number)
            .is_some_and(|hold| hold.segments.contains_key(&segment))
    }
}

impl Drop for SegmentHold {
    fn drop(&mut self) {
        let mut holds = self.holds.0.lock();
        holds.changes += 1;
        let released = holds.by_number.remove(&self.number);
        drop(holds);
        drop(released);
    }
}
