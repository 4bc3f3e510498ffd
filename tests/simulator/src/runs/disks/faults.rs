//! Faults of the value disks of one node, and their repair.

use std::time::Duration;

use kv_api::disks::{NodeDisks, states};
use kv_lsm::Store;
use kv_proof::shelf::{DiskCondition, DiskShelf};
use kv_tests::wait;
use tokio::time::sleep;

use super::archive::StruckObjects;
use crate::net::Host;
use crate::rng::Rng;
use crate::trace::note;
use crate::value_disks::{DiskOperator, used_objects};

/// Time in which a node notices that a disk has vanished or returned: a little more than the interval of its probes.
const NOTICED_WITHIN: Duration = Duration::from_millis(5_500);
/// Maximum time for the refill, once all disks work.
const REFILL_MAX: Duration = Duration::from_secs(300);

/// Fault of one disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ValueDiskFault {
    Unmount,
    Hang,
    /// All calls fail, but the disk stays mounted.
    Die,
    FailWrites,
    Fill,
    /// Two disks vanish, and each returns at the path of the other.
    Swap,
    Retire,
    /// The disk vanishes, and the operator retires it. It still returns, with its old files.
    GiveUp,
    /// An empty disk is mounted, and the operator does not add it yet.
    Empty,
    /// An empty disk is mounted, and the operator adds it.
    Replace,
}

impl ValueDiskFault {
    /// All faults, with those that destroy files last.
    pub const ALL: [Self; 10] = [
        Self::Unmount,
        Self::Hang,
        Self::Die,
        Self::FailWrites,
        Self::Fill,
        Self::Swap,
        Self::Retire,
        Self::GiveUp,
        Self::Empty,
        Self::Replace,
    ];

    pub fn destroys_files(self) -> bool {
        matches!(self, Self::Empty | Self::Replace)
    }
}

/// The value disks of one node.
pub struct NodeBays {
    pub id: Host,
    pub shelf: DiskShelf,
    pub operator: DiskOperator,
    /// Bays with an empty disk that the operator has not added.
    pub blank: Vec<usize>,
}

impl NodeBays {
    /// Injects a fault into the disk in `bay`; a swap also takes `other`. Notes the objects that the node may not read any more.
    pub async fn strike(
        &mut self,
        fault: ValueDiskFault,
        [bay, other]: [usize; 2],
        rng: &Rng,
        struck: &mut StruckObjects,
    ) {
        let Self { id, shelf, operator, blank } = self;
        note!("fault {fault:?} of the disk {bay} of node {id}");
        let objects = |bay| shelf.objects(bay).into_iter().map(|object| (*id, object));
        if matches!(fault, ValueDiskFault::GiveUp | ValueDiskFault::Replace) {
            struck.ended.extend(objects(bay));
        }
        let mut hit = |bay| struck.all.extend(objects(bay));
        if !matches!(fault, ValueDiskFault::FailWrites | ValueDiskFault::Fill | ValueDiskFault::Retire) {
            hit(bay);
        }
        match fault {
            ValueDiskFault::Unmount => shelf.unmount(bay),
            ValueDiskFault::Hang => shelf.set_condition(bay, DiskCondition::Hangs),
            ValueDiskFault::Die => shelf.set_condition(bay, DiskCondition::Dead),
            ValueDiskFault::FailWrites => {
                shelf.set_condition(
                    bay,
                    if rng.one_in(2) { DiskCondition::FailsSyncs } else { DiskCondition::FailsWrites },
                );
            }
            ValueDiskFault::Fill => shelf.fill(bay, rng.range(0..2) * 100_000),
            ValueDiskFault::Swap => {
                hit(other);
                shelf.unmount(bay);
                shelf.unmount(other);
                sleep(rng.millis(0..500)).await;
                shelf.swap([bay, other]);
            }
            // The other disks may lack space.
            ValueDiskFault::Retire => drop(operator.retire(bay).await),
            ValueDiskFault::GiveUp => {
                shelf.unmount(bay);
                wait()
                    .within(NOTICED_WITHIN)
                    .until(async || operator.state(bay).await, |state| state == states::ABSENT)
                    .await;
                operator.retire(bay).await.expect("an absent disk can be given up");
            }
            ValueDiskFault::Empty => {
                shelf.replace(bay);
                blank.push(bay);
            }
            ValueDiskFault::Replace => {
                shelf.replace(bay);
                operator.add(bay).await.expect("an empty disk can be added");
            }
        }
    }

    /// Repairs all disks, and does what the node asks for, until it uses all of them.
    pub async fn mend(&mut self) {
        let Self { id, shelf, operator, blank } = self;
        note!("the disks of node {id} are mended");
        shelf.mend();
        // A disk that returns needs no command.
        let is_noticed = |listed: &NodeDisks| {
            listed.disks.iter().enumerate().all(|(bay, disk)| {
                disk.state != states::STALLED && (disk.state == states::ABSENT) == blank.contains(&bay)
            })
        };
        let listed = wait().within(NOTICED_WITHIN).until(async || operator.list().await, is_noticed).await;
        for bay in blank.drain(..) {
            assert!(
                shelf.is_blank(bay),
                "node {id} has written to the empty disk {bay}: {:?}",
                shelf.names(bay)
            );
        }
        for (bay, _) in listed.disks.iter().enumerate().filter(|(_, disk)| disk.state != states::IN_USE) {
            operator.add(bay).await.expect("a working disk can be added");
        }
    }

    /// Waits until all disks are in use, and have each object of the store. Returns the bytes that refills have fetched.
    pub async fn wait_for_refill(&self, store: &Store) -> u64 {
        let look = async || {
            let mut missing = used_objects(store);
            let stored = self.shelf.all_names();
            missing.retain(|name| !stored.contains(name));
            (missing, self.operator.list().await)
        };
        let is_whole = |(missing, listed): &(Vec<String>, NodeDisks)| {
            let are_all_in_use = listed.disks.iter().all(|disk| disk.state == states::IN_USE);
            missing.is_empty() && listed.refill.missing_files == 0 && are_all_in_use
        };
        let (_, listed) = wait().within(REFILL_MAX).until(look, is_whole).await;
        listed.refill.fetched_bytes
    }

    /// Waits until the disks have each object of the store once, and nothing else.
    pub async fn wait_for_deletions(&self, store: &Store) {
        let look = async || (self.shelf.all_names(), used_objects(store), store.cold_status());
        wait().until(look, |(stored, used, status)| stored == used && status.released_objects == 0).await;
    }
}
