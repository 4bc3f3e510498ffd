//! The last ranges that have come to a group, or left it. The revisions of a key grow from group to group, so they tell
//! which group has its changes after a revision.

use std::collections::VecDeque;

use bytes::Bytes;
use kv_api::kv::Revision;
use kv_api::ranges::{GroupId, KeySpan};
use serde::{Deserialize, Serialize};

/// Number of hand-overs that a group remembers.
const KEPT_MAX: usize = 256;

/// A range that has changed its group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct RangeHandover {
    pub span: KeySpan,
    /// Last revision of the source.
    pub revision: Revision,
    pub other: GroupId,
    /// Sequence number and revision at which this group had the whole range; `None`: the range has left.
    pub arrived_at: Option<(u64, Revision)>,
}

/// Hand-overs, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct RangeHandovers {
    kept: VecDeque<RangeHandover>,
    /// Highest revision of the others, and sequence number of their last arrival, which is not after this revision.
    forgotten: (Revision, u64),
}

/// Owner of a key just after a revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum KeyHolder {
    /// This group, from a sequence number on, and up to a revision.
    Here {
        since: u64,
        until: Option<Revision>,
    },
    /// This other group, or one that it knows.
    Other(GroupId),
    /// The present owner knows more.
    Elsewhere,
    Forgotten,
}

impl RangeHandovers {
    pub(super) fn forgotten_until(revision: Revision, seq: u64) -> Self {
        Self { kept: VecDeque::new(), forgotten: (revision, seq) }
    }

    pub(super) fn add(&mut self, handover: RangeHandover) {
        if self.kept.len() >= KEPT_MAX
            && let Some(oldest) = self.kept.pop_front()
        {
            let (revision, seq) = self.forgotten;
            let (seq, arrival) = oldest.arrived_at.unwrap_or((seq, 0));
            self.forgotten = (revision.max(oldest.revision).max(arrival), seq);
        }
        self.kept.push_back(handover);
    }

    /// Returns who had a key just after a revision. `is_owned`: this group has it now.
    pub(super) fn holder(&self, key: &[u8], after: Revision, is_owned: bool) -> KeyHolder {
        let of_key = || self.kept.iter().filter(|handover| handover.span.contains(key));
        let before = of_key().rfind(|handover| handover.revision <= after);
        let next = of_key().find(|handover| handover.revision > after);
        match (before, next) {
            (Some(RangeHandover { arrived_at: None, other, .. }), _)
            | (_, Some(RangeHandover { arrived_at: Some(_), other, .. })) => KeyHolder::Other(*other),
            (_, None) if !is_owned => KeyHolder::Elsewhere,
            (None, _) if after < self.forgotten.0 => KeyHolder::Forgotten,
            _ => KeyHolder::Here {
                since: before.and_then(|arrival| arrival.arrived_at).map_or(self.forgotten.1, |(seq, _)| seq),
                until: next.map(|departure| departure.revision),
            },
        }
    }

    /// Returns a sequence number from which on the group has had a key that it owns.
    pub(super) fn arrival_of(&self, key: &[u8]) -> u64 {
        let last = self.kept.iter().rfind(|handover| handover.span.contains(key));
        last.and_then(|handover| handover.arrived_at).map_or(self.forgotten.1, |(seq, _)| seq)
    }

    /// Returns the keys at which the holder may change.
    pub(super) fn cuts(&self) -> impl Iterator<Item = &Bytes> {
        self.kept.iter().flat_map(|handover| [&handover.span.from].into_iter().chain(&handover.span.to))
    }
}
