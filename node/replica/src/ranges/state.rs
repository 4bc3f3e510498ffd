//! The record of a group as of one log entry, and what it says about keys and revisions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use kv_api::KvError;
use kv_api::cause::texts;
use kv_api::encoding::{PostcardReadError, PostcardWriteError};
use kv_api::kv::Revision;
use kv_api::ranges::{FIRST_GROUP, GroupId, KeySpan, SpanSet, UnitRules};
use kv_lsm::key::RESERVED_PREFIX;
use kv_lsm::{Ownership, ScanRange};
use kv_vlog::{Op, PART_PREFIX};
use serde::{Deserialize, Serialize};

use super::handovers::KeyHolder;
use super::record::{GroupRecord, MoveStep};

const LOG: &str = "kvnode::ranges::state";

/// Each variant is a version of the format.
#[derive(Serialize, Deserialize)]
enum StoredRecord<R> {
    V1(R),
    /// With the lost keys, if there are any.
    V2(R, SpanSet),
}

/// A decoded ownership.
#[derive(Debug)]
pub(crate) struct GroupState {
    ownership: Arc<Ownership>,
    record: GroupRecord,
    served: SpanSet,
    enforced: UnitRules,
    placement: Vec<(KeySpan, GroupId)>,
}

/// Where a group has the state of a unit at a past revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PastState {
    /// At this sequence number.
    At(u64),
    /// Another group had the unit, then or later.
    Elsewhere,
    /// Nowhere, and a restore may have lost the revision.
    Unknown,
}

pub(super) fn scan_range(span: &KeySpan) -> ScanRange {
    ScanRange { from: span.from.clone(), to: span.to.clone() }
}

/// Divides an interval at these keys.
pub(super) fn cut_at<'a>(span: &KeySpan, cuts: impl Iterator<Item = &'a Bytes>) -> Vec<KeySpan> {
    let cuts: BTreeSet<&Bytes> = cuts.filter(|cut| span.contains(cut) && **cut != span.from).collect();
    let starts = [span.from.clone()].into_iter().chain(cuts.iter().copied().cloned());
    let ends = cuts.iter().map(|cut| Some((*cut).clone())).chain([span.to.clone()]);
    starts.zip(ends).map(|(from, to)| KeySpan { from, to }).collect()
}

pub(super) fn encode(record: &GroupRecord) -> Result<Vec<u8>, PostcardWriteError> {
    postcard::to_vec(&match record.lost.is_empty() {
        true => StoredRecord::V1(record),
        false => StoredRecord::V2(record, record.lost.clone()),
    })
}

fn decode(ownership: &Ownership) -> Result<GroupRecord, PostcardReadError> {
    Ok(match postcard::from_bytes(ownership.detail())? {
        StoredRecord::V1(record) => record,
        StoredRecord::V2(record, lost) => GroupRecord { lost, ..record },
    })
}

/// Returns the hidden keys that have the kept versions of the objects in an interval.
pub(crate) fn kept_span(span: &KeySpan) -> KeySpan {
    let ScanRange { from, to } = kv_lsm::keeping::kept_range(&scan_range(span));
    KeySpan { from, to }
}

/// Returns the keys whose past revisions no read reaches: see [`GroupState::past`].
pub(super) fn without_past(ownership: Arc<Ownership>) -> Vec<ScanRange> {
    let Ok(GroupRecord { claim, moving, .. }) = decode(&ownership) else { return Vec::new() };
    // The past of arriving keys begins with their last page.
    let arriving = moving.filter(|(_, step)| matches!(step, MoveStep::Incoming(_)));
    let arriving = arriving.map(|(ticket, _)| ticket.keys()).unwrap_or_default();
    let read = claim.keys.with(&arriving).with(&KeySpan::prefix(RESERVED_PREFIX).into());
    // The keys of an ended upload point to the same bytes as its value.
    let unread = read.complement().with(&KeySpan::prefix(PART_PREFIX).into());
    // No read of a past revision sees hidden keys.
    unread.with(&KeySpan::prefix(kv_vlog::KEPT_PREFIX).into()).spans().iter().map(scan_range).collect()
}

impl GroupState {
    /// A record that cannot be decoded counts as that of a group which serves nothing.
    pub(super) fn of(ownership: Arc<Ownership>) -> Self {
        let record = decode(&ownership).unwrap_or_else(|error| {
            tracing::error!(target: LOG, %error, "cannot decode the ranges of this group: install the version of the other nodes");
            GroupRecord::default()
        });
        let (enforced, placement) = (record.map.settings.rules.enforced(), record.map.placement());
        Self { ownership, served: record.served(), enforced, placement, record }
    }

    /// Returns the first operations of an entry that replaces the state `before` by this record.
    pub(super) fn change(before: Option<&Self>, record: &GroupRecord) -> Result<Vec<Op>, KvError> {
        let detail = encode(record).map_err(|error| KvError::failed(error.to_string()))?;
        let writable: Vec<ScanRange> = record.served().spans().iter().map(scan_range).collect();
        Ok(Ownership::change(before.map(Self::ownership), &writable, record.revision_floor, &detail))
    }

    pub(super) fn ownership(&self) -> &Ownership {
        &self.ownership
    }

    pub(super) fn record(&self) -> &GroupRecord {
        &self.record
    }

    pub(super) fn enforced(&self) -> &UnitRules {
        &self.enforced
    }

    /// Returns true while a rule only counts the requests that it would refuse.
    pub(crate) fn has_tried_rule(&self) -> bool {
        self.record.map.settings.rules != self.enforced
    }

    /// Returns the keys that the group owns.
    pub(crate) fn owned(&self) -> &SpanSet {
        &self.record.claim.keys
    }

    /// Returns those of them that wait for their restore.
    pub(crate) fn lost(&self) -> &SpanSet {
        &self.record.lost
    }

    /// Returns the number of the last change of the owned keys.
    pub(crate) fn claim_number(&self) -> u64 {
        self.record.claim.number
    }

    /// Returns true while the group takes part in a move.
    pub(crate) fn is_moving(&self) -> bool {
        self.record().moving.is_some()
    }

    /// Returns the owner of a key, as far as this group knows.
    pub(crate) fn owner_of(&self, key: &[u8]) -> GroupId {
        let next = self.placement.partition_point(|(span, _)| *span.from <= *key);
        self.placement.get(next.saturating_sub(1)).map_or(FIRST_GROUP, |(_, group)| *group)
    }

    /// Divides an interval by its owners, as far as this group knows.
    pub(crate) fn shares_of(&self, span: &KeySpan) -> BTreeMap<GroupId, Vec<KeySpan>> {
        self.record.map.shares_of(span)
    }

    /// Returns the owned keys that are not frozen.
    pub(crate) fn served(&self) -> &SpanSet {
        &self.served
    }

    /// Returns the revision for clients of a position in the log.
    pub(crate) fn revision_of(&self, seq: u64) -> Revision {
        self.ownership.revision_of(seq)
    }

    /// Returns the last revision of the entry that has set this state.
    pub(super) fn revision(&self) -> Revision {
        self.revision_of(self.ownership.seq() | u64::from(u16::MAX))
    }

    /// Returns a sequence number from which on the group has had a key that it owns.
    pub(crate) fn arrival_of(&self, key: &[u8]) -> u64 {
        self.record.handovers.arrival_of(key)
    }

    /// Returns where the unit of this key is as of a revision.
    pub(crate) fn past(&self, key: &[u8], revision: Revision) -> PastState {
        match self.holder(key, revision) {
            KeyHolder::Here { since, until: None } => PastState::At(self.seq_of(revision).max(since)),
            // The past of a range is dropped when it leaves, also if it returns.
            KeyHolder::Here { .. } | KeyHolder::Other(_) | KeyHolder::Elsewhere => PastState::Elsewhere,
            KeyHolder::Forgotten => PastState::Unknown,
        }
    }

    /// Returns an error unless all these keys are in one unit.
    pub(crate) fn check_one_unit(&self, span: &KeySpan) -> Result<(), KvError> {
        if self.enforced.is_one_unit(span) { Ok(()) } else { Err(KvError::Invalid(texts::spans_units(span))) }
    }

    /// For the changes of an interval after a revision, returns the sequence number after which this group has them, and
    /// the revision with which they end here.
    pub(super) fn feed(&self, span: &KeySpan, after: Revision) -> Result<(u64, Option<Revision>), KvError> {
        let (mut first, mut last) = (u64::MAX, None);
        for (piece, holder) in self.holders(span, after) {
            let (since, until) = match holder {
                KeyHolder::Here { since, until } => (since, until),
                KeyHolder::Forgotten => return Err(self.compacted()),
                KeyHolder::Other(_) | KeyHolder::Elsewhere => return Err(texts::moved()),
            };
            // The release of a frozen range names this revision, or a later one.
            let until = until.or_else(|| (!self.served.covers(&piece)).then(|| self.revision()));
            (first, last) = (first.min(since), until.into_iter().chain(last).min());
        }
        Ok((self.seq_of(after).max(first), last))
    }

    /// Divides an interval by the groups to ask for its changes after a revision.
    pub(crate) fn locate(&self, span: &KeySpan, after: Revision) -> Result<Vec<(KeySpan, GroupId)>, KvError> {
        let mut located = Vec::<(KeySpan, GroupId)>::new();
        for (piece, holder) in self.holders(span, after) {
            let group = match holder {
                KeyHolder::Here { .. } => self.record.group,
                KeyHolder::Other(group) if self.record.map.settings.groups.contains_key(&group) => group,
                KeyHolder::Elsewhere => self.owner_of(&piece.from),
                KeyHolder::Other(_) | KeyHolder::Forgotten => return Err(self.compacted()),
            };
            match located.last_mut() {
                Some((last, same)) if *same == group => last.to = piece.to,
                _ => located.push((piece, group)),
            }
        }
        Ok(located)
    }

    fn holders(&self, span: &KeySpan, after: Revision) -> impl Iterator<Item = (KeySpan, KeyHolder)> {
        let owned = self.owned().spans().iter().flat_map(|own| [&own.from].into_iter().chain(&own.to));
        let cuts = self
            .placement
            .iter()
            .map(|(span, _)| &span.from)
            .chain(owned)
            .chain(self.record.handovers.cuts());
        cut_at(span, cuts).into_iter().map(move |piece| {
            let holder = self.holder(&piece.from, after);
            (piece, holder)
        })
    }

    fn holder(&self, key: &[u8], after: Revision) -> KeyHolder {
        self.record.handovers.holder(key, after, self.owned().contains(key))
    }

    /// Shifts are kept for longer than hand-overs. So a revision without one is before the arrival of its key.
    fn seq_of(&self, revision: Revision) -> u64 {
        self.ownership.seq_of(revision).unwrap_or(0)
    }

    fn compacted(&self) -> KvError {
        KvError::Compacted { oldest: self.revision() }
    }
}
