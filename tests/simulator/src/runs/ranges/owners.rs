//! Invariants of ownership, checked within the nodes: no key ever has two owners, and at the end each has one copy.

use std::sync::Arc;
use std::time::Duration;

use kv_api::ranges::{GroupId, KeySpan, MovePhase, SpanSet};
use kv_lsm::key::RESERVED_PREFIX;
use kv_lsm::{Ownership, ScanRange};
use kv_replica::service::Shared;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use crate::check::Running;
use crate::trace::note;

/// Interval between two looks: less than a commit takes.
const LOOK: Duration = Duration::from_millis(2);

/// More than a round of the coordinator.
const QUIET: Duration = Duration::from_millis(1_200);

/// Observations of all groups. Clones share them.
#[derive(Clone)]
pub struct OwnerWatch {
    groups: Arc<Mutex<Vec<SeenGroup>>>,
    stepped: Arc<Notify>,
}

/// Newest record that any node of a group has applied.
#[derive(Default)]
struct SeenGroup {
    running: Running,
    /// Nodes of the last look. One that has ended since may have applied a further record.
    nodes: Vec<Arc<Shared>>,
    /// Last time at which a node ran without a record, because its disk was new.
    blank_at: Option<Instant>,
    seq: u64,
    owned: SpanSet,
    phase: Option<MovePhase>,
    arrivals: u64,
    aborts: u64,
}

impl OwnerWatch {
    pub fn new(groups: impl Iterator<Item = Running>) -> Self {
        let groups = groups.map(|running| SeenGroup { running, ..SeenGroup::default() }).collect();
        Self { groups: Arc::new(Mutex::new(groups)), stepped: Arc::default() }
    }

    /// Checks the groups at regular intervals until the future is dropped.
    pub async fn run(self) {
        loop {
            self.look();
            sleep(LOOK).await;
        }
    }

    fn look(&self) {
        let (mut groups, mut has_stepped) = (self.groups.lock(), false);
        for (number, group) in (1..).zip(groups.iter_mut()) {
            has_stepped |= group.look(number);
        }
        if has_stepped {
            owned_by_any(&groups);
            self.stepped.notify_waiters();
        }
    }

    /// Waits for so many further steps of moves.
    pub async fn steps(&self, count: u64) {
        for _ in 0..count {
            self.stepped.notified().await;
        }
    }

    pub fn phase(&self, group: GroupId) -> Option<MovePhase> {
        self.look();
        self.groups.lock().get(usize::from(group) - 1).expect("a group").phase
    }

    /// Waits until a group is in this phase.
    pub async fn reaches(&self, group: GroupId, phase: MovePhase) {
        while self.phase(group) != Some(phase) {
            self.steps(1).await;
        }
    }

    /// Waits until no record changes any more. The coordinator spreads the map only in its next round after a move.
    pub async fn settled(&self) {
        let records = || Vec::from_iter(self.groups.lock().iter().map(|group| group.seq));
        for round in 0.. {
            let before = records();
            sleep(QUIET).await;
            if records() == before {
                return;
            }
            assert!(round < 20, "idle groups keep changing their records");
        }
    }

    /// Returns true if a node may have answered from a state before the ranges since this time.
    pub fn had_blank_node(&self, since: Instant) -> bool {
        self.look();
        self.groups.lock().iter().any(|group| group.blank_at >= Some(since - 2 * LOOK))
    }

    /// Returns the numbers of completed and of aborted moves.
    pub fn counts(&self) -> (u64, u64) {
        self.groups
            .lock()
            .iter()
            .fold((0, 0), |(moves, aborts), group| (moves + group.arrivals, aborts + group.aborts))
    }

    /// Checks that each key has an owner, and that no node keeps another key, or a part of an upload.
    pub fn assert_one_copy(&self) {
        self.look();
        let groups = self.groups.lock();
        assert_eq!(owned_by_any(&groups), KeySpan::default().into(), "some keys have no owner");
        for (number, group) in (1..).zip(groups.iter()) {
            for node in &group.nodes {
                for item in node.store.scan(ScanRange::default()).expect("an intact store") {
                    let key = item.expect("an intact store").key;
                    assert!(!key.starts_with(kv_vlog::PART_PREFIX), "group {number} keeps the part {key:?}");
                    assert!(
                        key.starts_with(RESERVED_PREFIX) || group.owned.contains(&key),
                        "group {number} keeps a copy of {key:?}"
                    );
                }
            }
        }
    }
}

/// Returns the keys that have an owner. Panics if one has two.
fn owned_by_any(groups: &[SeenGroup]) -> SpanSet {
    groups.iter().fold(SpanSet::default(), |all, SeenGroup { owned, .. }| {
        assert!(owned.without(&all) == *owned, "some keys have two owners: {all:?} and {owned:?}");
        all.with(owned)
    })
}

impl SeenGroup {
    /// Returns true if the group has other keys, or is in another phase.
    fn look(&mut self, number: u8) -> bool {
        let before = std::mem::replace(&mut self.nodes, self.running.lock().values().cloned().collect());
        if self.nodes.iter().any(|node| Ownership::of(&node.store).is_none()) {
            self.blank_at = Some(Instant::now());
        }
        let records = before
            .iter()
            .chain(&self.nodes)
            .filter_map(|node| Some((Ownership::of(&node.store)?.seq(), node)));
        let Some((seq, node)) = records.filter(|(seq, _)| *seq > self.seq).max_by_key(|(seq, _)| *seq) else {
            return false;
        };
        let (owned, phase) = node.ranges.observed().expect("a record");
        let is_first = std::mem::replace(&mut self.seq, seq) == 0;
        if (&owned, phase) == (&self.owned, self.phase) {
            return false;
        }
        note!(
            "group {number} is {phase:?}, and owns {}",
            Vec::from_iter(owned.spans().iter().map(KeySpan::to_string)).join(", ")
        );
        let goes_on = matches!(phase, Some(MovePhase::Frozen | MovePhase::Released));
        assert!(!goes_on || self.phase != Some(MovePhase::Aborted), "an aborted move goes on");
        self.arrivals += u64::from(!is_first && !owned.without(&self.owned).is_empty());
        self.aborts += u64::from(phase == Some(MovePhase::Aborted));
        (self.owned, self.phase) = (owned, phase);
        true
    }
}
