//! Replicated state of a group, and its steps in a move. Each step is a pure function, and one log entry.
//!
//! ```text
//! source   Sending -> Frozen -> Released -> Cleaning -> idle      Sending, Frozen -> Aborted -> idle
//! target   Incoming -> idle, as the owner                         Incoming -> Cleaning -> idle
//! ```
//! Any message may come late or twice, so each step names its move. The model checker `ranges_model` of commit 459a84ba
//! confirms these rules.

use kv_api::KvError;
use kv_api::cause::texts;
use kv_api::kv::Revision;
use kv_api::members::BootstrapId;
use kv_api::ranges::{GroupClaim, GroupId, KeySpan, MovePhase, PlannedMove, SpanSet, StoreMap};
use kv_lsm::LogTime;
use serde::{Deserialize, Serialize};

use super::handovers::{RangeHandover, RangeHandovers};

/// State of a group. It is stored, so a change needs a new variant of `StoredRecord`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct GroupRecord {
    pub group: GroupId,
    /// Identity of the cluster that may serve the keys. A restored copy has another one.
    pub cluster: BootstrapId,
    /// The keys that the group owns. Only this decides who serves a key.
    pub claim: GroupClaim,
    pub map: StoreMap,
    /// The group takes part only in moves with higher numbers.
    pub last_move: u64,
    pub moving: Option<(MoveTicket, MoveStep)>,
    pub handovers: RangeHandovers,
    /// New revisions are above this one.
    pub revision_floor: Revision,
    /// Revision of the first group as of which this one has the users, and the other plain records.
    pub records_at: Revision,
    pub last_abort: Option<String>,
    /// Aborted moves whose targets have not confirmed that yet: at most one for each group.
    pub uncancelled: Vec<MoveTicket>,
    /// Keys that no group had after a restore, and whose loss the operator has not accepted. All keys in an emptied group.
    #[serde(skip)]
    pub lost: SpanSet,
}

/// Identity of a move.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MoveTicket {
    pub(super) number: u64,
    pub(super) planned: PlannedMove,
    /// Random number by which the leader that has started the move knows it.
    pub(super) nonce: u64,
}

/// [`MovePhase`], with what a new leader needs to continue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum MoveStep {
    Sending,
    Frozen,
    Released(RangeRelease),
    Aborted,
    Incoming(Reception),
    Cleaning,
}

/// End of a range at its source.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RangeRelease {
    /// No write and no watcher of the range is beyond this revision.
    pub(super) revision: Revision,
    /// Log time of the source, if the range has keys that expire.
    pub(super) time: Option<LogTime>,
}

/// How a target receives the pages of a move.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Reception {
    /// Makes each page take effect once, and not after a later one.
    pub(super) session: [u8; 14],
    time_difference: i64,
}

impl Reception {
    /// `source_time` was taken before `target_time`.
    pub(super) fn new(session: [u8; 14], source_time: LogTime, target_time: LogTime) -> Self {
        // One more, because log time has whole seconds.
        Self { session, time_difference: i64::from(target_time) - i64::from(source_time) + 1 }
    }

    /// Returns a log time of the target that does not come before this one of the source.
    pub(super) fn translate(self, time: LogTime) -> LogTime {
        i64::from(time).saturating_add(self.time_difference).clamp(1, LogTime::MAX.into()) as LogTime
    }
}

impl MoveStep {
    /// Returns true if [`GroupRecord::advance`] may go from this step to `next`. Other arrows of the diagram have methods
    /// of their own, because they change more than the step.
    fn may_advance_to(self, next: Option<Self>) -> bool {
        matches!(
            (self, next),
            (Self::Sending, Some(Self::Frozen))
                | (Self::Frozen, Some(Self::Released(_)))
                | (Self::Released(_), Some(Self::Cleaning))
                | (Self::Aborted | Self::Cleaning, None)
        )
    }

    pub(super) fn phase(self) -> MovePhase {
        match self {
            Self::Sending => MovePhase::Sending,
            Self::Frozen => MovePhase::Frozen,
            Self::Released(_) => MovePhase::Released,
            Self::Aborted => MovePhase::Aborted,
            Self::Incoming(_) => MovePhase::Incoming,
            Self::Cleaning => MovePhase::Cleaning,
        }
    }
}

impl GroupRecord {
    /// Returns the step of the group in this move; `None` before and after it.
    pub(super) fn step_in(&self, ticket: &MoveTicket) -> Option<MoveStep> {
        self.moving.as_ref().filter(|(own, _)| own == ticket).map(|(_, step)| *step)
    }

    /// Returns the keys that the group owns, and has not frozen.
    pub(super) fn served(&self) -> SpanSet {
        match &self.moving {
            Some((ticket, MoveStep::Frozen)) => self.claim.keys.without(&ticket.keys()),
            _ => self.claim.keys.clone(),
        }
    }

    /// Returns true for a cluster that has started without the data of its group, until it is attached.
    pub(super) fn is_emptied(&self) -> bool {
        self.claim.number == 0 && !self.lost.is_empty()
    }

    /// Returns true if, by this map, another cluster is the group, or its keys were given up.
    pub(super) fn is_replaced_in(&self, map: &StoreMap) -> bool {
        let named = map.settings.groups.get(&self.group);
        map.store == self.map.store
            && named.map_or(!self.claim.keys.is_empty(), |named| !named.cluster.may_be(self.cluster))
    }

    /// Makes the group the source of a move.
    pub(super) fn start(&mut self, ticket: &MoveTicket) -> Result<(), KvError> {
        let span = &ticket.planned.span;
        if !self.claim.keys.covers(span) {
            return Err(KvError::invalid(format!(
                "group {} does not own all of {span}: try again",
                self.group
            )));
        }
        if self.lost.within(span).next().is_some() {
            return Err(texts::keys_lost());
        }
        if self.uncancelled.iter().any(|earlier| earlier.planned.target == ticket.planned.target) {
            return Err(in_another_move(ticket.planned.target));
        }
        self.last_abort = None;
        self.enter(ticket, MoveStep::Sending)
    }

    /// Makes the group the target of a move.
    pub(super) fn begin(&mut self, ticket: &MoveTicket, reception: Reception) -> Result<(), KvError> {
        if self.step_in(ticket).is_some() {
            return Ok(());
        }
        let PlannedMove { span, target, .. } = &ticket.planned;
        if *target != self.group || self.claim.keys.within(span).next().is_some() {
            return Err(KvError::invalid(format!("group {} cannot receive {span}", self.group)));
        }
        self.enter(ticket, MoveStep::Incoming(reception))
    }

    fn enter(&mut self, ticket: &MoveTicket, step: MoveStep) -> Result<(), KvError> {
        if self.moving.is_some() || ticket.number <= self.last_move {
            return Err(in_another_move(self.group));
        }
        (self.last_move, self.moving) = (ticket.number, Some((ticket.clone(), step)));
        Ok(())
    }

    /// Goes from one step of a move to the next one; `None`: to its end.
    pub(super) fn advance(
        &mut self,
        ticket: &MoveTicket,
        from: MoveStep,
        to: Option<MoveStep>,
    ) -> Result<(), KvError> {
        assert!(from.may_advance_to(to), "a move cannot go from {from:?} to {to:?}");
        if self.step_in(ticket) != Some(from) {
            return Err(move_is_over());
        }
        self.moving = to.map(|to| (ticket.clone(), to));
        Ok(())
    }

    /// Gives up a frozen range. This decides the move. The map must have the target's claim from during the move.
    pub(super) fn release(&mut self, ticket: &MoveTicket, release: RangeRelease) -> Result<(), KvError> {
        self.advance(ticket, MoveStep::Frozen, Some(MoveStep::Released(release)))?;
        let PlannedMove { span, target, .. } = ticket.planned.clone();
        self.set_claim(ticket.number, self.claim.keys.without(&ticket.keys()));
        let of_target = self.map.claims.entry(target).or_default();
        *of_target = GroupClaim { number: ticket.number, keys: of_target.keys.with(&ticket.keys()) };
        self.handovers.add(RangeHandover {
            span,
            revision: release.revision,
            other: target,
            arrived_at: None,
        });
        Ok(())
    }

    /// Aborts a move, unless it is decided.
    pub(super) fn abort(&mut self, ticket: &MoveTicket, why: &str) {
        if let Some(MoveStep::Sending | MoveStep::Frozen) = self.step_in(ticket) {
            (self.moving, self.last_abort) = (Some((ticket.clone(), MoveStep::Aborted)), Some(why.into()));
        }
    }

    /// Takes a range that its source has released. `complete_at`: sequence number and revision after its last page.
    pub(super) fn accept(&mut self, ticket: &MoveTicket, revision: Revision, complete_at: (u64, Revision)) {
        if let Some(MoveStep::Incoming(_)) = self.step_in(ticket) {
            let PlannedMove { span, source, .. } = ticket.planned.clone();
            self.set_claim(ticket.number, self.claim.keys.with(&ticket.keys()));
            self.handovers.add(RangeHandover {
                span,
                revision,
                other: source,
                arrived_at: Some(complete_at),
            });
            (self.moving, self.revision_floor) = (None, self.revision_floor.max(revision));
        }
    }

    /// Ends a move that its source has aborted, also if it has not begun here yet.
    pub(super) fn cancel(&mut self, ticket: &MoveTicket) {
        self.last_move = self.last_move.max(ticket.number);
        if let Some(MoveStep::Incoming(_)) = self.step_in(ticket) {
            self.moving = Some((ticket.clone(), MoveStep::Cleaning));
        }
    }

    /// Takes the keys that `group attach` has given the group in this map, and begins to delete all others.
    pub(super) fn reset(&mut self, map: &StoreMap, revision_floor: Revision, seq: u64) {
        self.map.merge(map);
        let GroupClaim { number, keys } = map.claims.get(&self.group).cloned().unwrap_or_default();
        self.set_claim(number, keys);
        let planned = PlannedMove { span: KeySpan::default(), source: self.group, target: self.group };
        (self.last_move, self.moving) =
            (number, Some((MoveTicket { number, planned, nonce: 0 }, MoveStep::Cleaning)));
        (self.handovers, self.revision_floor) =
            (RangeHandovers::forgotten_until(revision_floor, seq), revision_floor);
    }

    pub(super) fn set_claim(&mut self, number: u64, keys: SpanSet) {
        self.claim = GroupClaim { number, keys };
        self.map.claims.insert(self.group, self.claim.clone());
    }
}

impl MoveTicket {
    pub(super) fn keys(&self) -> SpanSet {
        self.planned.span.clone().into()
    }
}

pub(super) fn in_another_move(group: GroupId) -> KvError {
    KvError::invalid(format!(
        "group {group} takes part in another move: wait until `kvadmin range list` shows its end"
    ))
}

pub(super) fn move_is_over() -> KvError {
    KvError::Failed("the move is over".into())
}

#[cfg(test)]
#[path = "record_tests.rs"]
mod tests;
