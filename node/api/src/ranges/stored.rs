//! The stored record of a group, as offline tools read it. Nodes own the format: see `docs/dev/format/ranges.md`.

use serde::Deserialize;

use super::{GroupClaim, GroupId, KeySpan, MovePhase, PlannedMove, SpanSet, StoreMap};
use crate::kv::Revision;
use crate::members::BootstrapId;

/// Facts in the record of a group.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RecordedGroup {
    /// Number of the group.
    pub group: GroupId,
    /// Keys that it owns.
    pub owned: SpanSet,
    /// Keys that wait for their restore.
    pub lost: SpanSet,
    /// Keys that have left in one of its last moves. They may have returned.
    pub departed: SpanSet,
    /// Its copy of the map.
    pub map: StoreMap,
    /// The move in which it takes part.
    pub moving: Option<(PlannedMove, MovePhase)>,
}

#[derive(Deserialize)]
enum Versioned {
    V1(Fields),
    V2(Fields, SpanSet),
}

#[derive(Deserialize)]
struct Fields {
    group: GroupId,
    _cluster: BootstrapId,
    claim: GroupClaim,
    map: StoreMap,
    _last_move: u64,
    moving: Option<(Ticket, Step)>,
    handovers: Vec<Handover>,
    _forgotten: (Revision, u64),
    _revision_floor: Revision,
    _records_at: Revision,
    _last_abort: Option<String>,
    _uncancelled: Vec<Ticket>,
}

#[derive(Deserialize)]
struct Ticket {
    _number: u64,
    planned: PlannedMove,
    _nonce: u64,
}

#[derive(Deserialize)]
enum Step {
    Sending,
    Frozen,
    Released { _revision: Revision, _time: Option<u32> },
    Aborted,
    Incoming { _session: [u8; 14], _time_difference: i64 },
    Cleaning,
}

#[derive(Deserialize)]
struct Handover {
    span: KeySpan,
    _revision: Revision,
    _other: GroupId,
    arrived_at: Option<(u64, Revision)>,
}

impl RecordedGroup {
    /// Returns `None` for bytes of another format.
    #[must_use]
    pub fn decode(record: &[u8]) -> Option<Self> {
        let (Fields { group, claim, map, moving, handovers, .. }, lost) =
            match postcard::from_bytes(record).ok()? {
                Versioned::V1(fields) => (fields, SpanSet::default()),
                Versioned::V2(fields, lost) => (fields, lost),
            };
        let departures = handovers.into_iter().filter(|handover| handover.arrived_at.is_none());
        let departed = departures.map(|handover| handover.span).collect();
        let moving = moving.map(|(ticket, step)| (ticket.planned, step.phase()));
        Some(Self { group, owned: claim.keys, lost, departed, map, moving })
    }
}

impl Step {
    fn phase(&self) -> MovePhase {
        match self {
            Self::Sending => MovePhase::Sending,
            Self::Frozen => MovePhase::Frozen,
            Self::Released { .. } => MovePhase::Released,
            Self::Aborted => MovePhase::Aborted,
            Self::Incoming { .. } => MovePhase::Incoming,
            Self::Cleaning => MovePhase::Cleaning,
        }
    }
}
