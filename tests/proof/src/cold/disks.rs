//! Steps that concern the value disks of a store with cold files.

use std::sync::Arc;
use std::time::Duration;

use kv_fixture::rng::TestRng;
use kv_lsm::cold::{DiskSet, DiskSetOptions, DiskState, home_name};
use kv_lsm::{Store, StoreError};

use super::driver::ColdNode;
use crate::shelf::{DiskCondition, DiskShelf, object_number};
use crate::world::VALUE_DISKS;

/// Time in which a retirement without obstacles ends.
const RETIREMENT: Duration = Duration::from_secs(1);

/// Event of one value disk.
#[derive(Clone, Copy, Debug)]
pub enum DiskEvent {
    /// The disk vanishes.
    Unmount,
    /// The disk gets this condition.
    Become(DiskCondition),
    /// Only so many bytes stay free.
    Fill(u64),
    /// The disk and the one in the next bay exchange their mount points.
    Swap,
    /// The operator retires the disk, or gives it up if it is absent.
    Retire,
    /// The disk is lost for ever, and an empty one is mounted.
    Replace,
    /// The disk returns, and works.
    Return,
}

impl DiskEvent {
    pub(super) fn random(rng: &mut TestRng) -> Self {
        match rng.below(14) {
            0..3 => Self::Unmount,
            3 => Self::Become(DiskCondition::Hangs),
            4 => Self::Become(rng.pick(&[DiskCondition::FailsSyncs, DiskCondition::FailsWrites])),
            5 => Self::Become(DiskCondition::Dead),
            6 => Self::Fill(rng.pick(&[0, 50_000])),
            7 => Self::Swap,
            8..11 => Self::Retire,
            11 => Self::Replace,
            _ => Self::Return,
        }
    }
}

/// Returns the disks of a store.
///
/// # Panics
/// If it has none.
#[must_use]
pub fn set_of(store: &Store) -> Arc<DiskSet> {
    store.options().cold.disks.clone().expect("the store has value disks")
}

/// Runs `disk add` for each disk that is not in use, and returns the results.
pub(super) fn add_unused_disks(set: &DiskSet) -> Vec<Result<(), StoreError>> {
    let unused = set.disks().into_iter().filter(|disk| disk.state != DiskState::InUse);
    unused.map(|disk| set.add(&disk.path).map_err(StoreError::from)).collect()
}

impl ColdNode {
    fn shelf(&self) -> DiskShelf {
        self.process.shelf().expect("the process has value disks")
    }

    /// Lets an event happen to a disk. `rank` 0 is the disk with the most objects.
    pub(super) fn strike_disk(&self, rank: usize, event: DiskEvent) -> Result<(), StoreError> {
        let shelf = self.shelf();
        let bay = shelf.by_objects()[rank];
        self.process.known().has_disk_faults |= !matches!(event, DiskEvent::Retire);
        match event {
            DiskEvent::Unmount => shelf.unmount(bay),
            DiskEvent::Become(condition) => shelf.set_condition(bay, condition),
            DiskEvent::Fill(free_bytes) => shelf.fill(bay, free_bytes),
            DiskEvent::Swap => shelf.swap([bay, (bay + 1) % VALUE_DISKS]),
            DiskEvent::Retire => {
                self.process.set_stage("retirement");
                set_of(&self.store).retire(&DiskShelf::path(bay))?;
                self.process.advance(RETIREMENT);
            }
            DiskEvent::Replace => {
                let objects = shelf.objects(bay);
                self.process.known().lose_objects(&objects);
                shelf.replace(bay);
            }
            DiskEvent::Return => {
                shelf.mount(bay);
                shelf.set_condition(bay, DiskCondition::Working);
            }
        }
        Ok(())
    }

    /// Ends all faults of the disks, uses all of them again, and refills.
    ///
    /// # Panics
    /// If an object is missing that the test has not destroyed.
    pub(super) fn mend_disks(&self) -> Result<(), StoreError> {
        let set = set_of(&self.store);
        self.process.set_stage("return of disks");
        self.shelf().mend();
        self.process.skip(DiskSetOptions::default().probe_interval);
        if add_unused_disks(&set).iter().any(Result::is_err) {
            self.empty_disks_of_originals(&set)?;
        }
        self.process.run_until_idle();
        let known = self.process.known().clone();
        for name in self.store.cold_status().lost_objects {
            let is_destroyed = known.destroyed_objects.contains(&object_number(&name).unwrap());
            // A copy adopts the objects of a disk that has returned only at its next start.
            let awaits_start =
                !name.starts_with(&home_name(known.home)) && self.shelf().all_names().contains(&name);
            assert!(is_destroyed || awaits_start, "{name} is missing: {:?}", self.shelf());
        }
        self.refill()?;
        self.process.known().has_disk_faults = kv_lsm::cold::missing(&self.store).files > 0;
        Ok(())
    }

    /// Replaces the refused disks. A copy may refuse a disk of its original only if none of its stubs names a home on it.
    fn empty_disks_of_originals(&self, set: &DiskSet) -> Result<(), StoreError> {
        let shelf = self.shelf();
        for (bay, disk) in set.disks().into_iter().enumerate() {
            if disk.state == DiskState::InUse {
                continue;
            }
            let why = set.add(&disk.path).unwrap_err().to_string();
            let home = self.process.known().home;
            let has_own = shelf.names(bay).iter().any(|name| name.starts_with(&home_name(home)));
            assert!(home > 0 && !has_own && why.contains("values of another data directory"), "{why}");
            for lost in self.store.cold_status().lost_objects {
                let (needed_home, _) = lost.split_once('/').unwrap();
                let has_home = shelf.names(bay).iter().any(|name| name.starts_with(needed_home));
                assert!(!has_home, "{lost} is missing, but a disk with its home is refused: {why}");
            }
            self.process.known().lose_objects(&shelf.objects(bay));
            shelf.replace(bay);
            set.add(&disk.path)?;
        }
        Ok(())
    }

    /// Releases all holds, and deletes the other homes, as an operator does who needs no checkpoint and no original.
    pub(super) fn give_up_copies_on_disks(&self, home: u64) {
        let set = set_of(&self.store);
        for hold in kv_lsm::cold::holds(&*set, home).unwrap() {
            kv_lsm::cold::release_hold(&*set, home, &hold.name).unwrap();
        }
        self.shelf().keep_only_home(home);
    }
}
