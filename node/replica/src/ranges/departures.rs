//! The keys that the planner has taken from each group since the store last changed. It does not bring them back.
//!
//! Without this memory, about one of 2,000 random stores gets a move back: a large unit displaces what its target has just received.

use std::collections::BTreeMap;
use std::time::Duration;

use kv_api::ranges::{GroupId, KeySpan, PlannedMove, SpanSet};

use super::wire::GroupReport;

/// Share of the usable bytes by which the store must grow or shrink to count as changed.
const CHANGE_SHARE: u64 = 100;
/// Time after which a store with writes counts as changed, although its size has not.
const AGE_MAX: Duration = Duration::from_secs(600);
/// Number of intervals after which the memory of a group begins anew.
const SPANS_MAX: usize = 1024;

/// Memory of the leader of the first group.
#[derive(Clone, Debug, Default)]
pub(super) struct Departures {
    keys: BTreeMap<GroupId, SpanSet>,
    /// The store when the memory began.
    basis: Option<StoreSize>,
}

/// Figures that no move changes.
#[derive(Clone, Copy, Debug)]
struct StoreSize {
    at: Duration,
    stored_bytes: u64,
    usable_bytes: u64,
}

impl Departures {
    pub(super) fn note(&mut self, planned: &PlannedMove) {
        // An attempt may have failed, so the keys may still be in the source. They cannot return to it then.
        let left = self.keys.entry(planned.source).or_default();
        if left.spans().len() >= SPANS_MAX {
            *left = SpanSet::default();
        }
        *left = left.with(&planned.span.clone().into());
    }

    pub(super) fn has_left(&self, group: GroupId, span: &KeySpan) -> bool {
        self.keys.get(&group).is_some_and(|left| left.within(span).next().is_some())
    }

    /// Forgets all moves if the store has changed. `reports`: those of all groups that answer, with slices. `now`: any monotonic time.
    pub(super) fn forget_if_changed(&mut self, reports: &[&GroupReport], now: Duration) {
        let stored = |report: &&GroupReport| {
            let cold: u64 = report.slices.iter().map(|slice| slice.cold_bytes).sum();
            Some(report.status.live_bytes.filter(|_| report.status.moving.is_none())? + cold)
        };
        let usable_bytes = reports.iter().map(|report| report.usable_bytes()).sum();
        let size = reports.iter().map(stored).sum::<Option<u64>>().map(|stored_bytes| StoreSize {
            at: now,
            stored_bytes,
            usable_bytes,
        });
        let is_kept = self.basis.is_some_and(|basis| {
            let change = |size: StoreSize| {
                size.stored_bytes.abs_diff(basis.stored_bytes) + usable_bytes.abs_diff(basis.usable_bytes)
            };
            let has_writes = reports.iter().any(|report| report.status.writes_per_second > 0);
            size.map_or(0, change) <= usable_bytes / CHANGE_SHARE
                && !(has_writes && now >= basis.at + AGE_MAX)
        });
        if !is_kept {
            *self = Self { keys: BTreeMap::new(), basis: size };
        }
    }
}
