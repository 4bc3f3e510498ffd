//! Counts the live bytes and the writes of a group, and chooses the cuts at which its keys can move.
//!
//! Used disk space would mislead the planner: a move thins many files, and their space returns only later.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kv_api::ranges::{GroupStatus, KeySpan, MoveStatus, SpanSet, UnitRule};
use kv_lsm::key::{InternalValue, RESERVED_PREFIX};
use kv_lsm::{KeptVersion, Store, StoreError, VersionUse};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::commands::CUT_BYTES_MAX;
use super::count_schedule::CountSchedule;
use super::gate::RangeGate;
use super::group::OwnGroup;
use super::state::{GroupState, cut_at, scan_range};
use super::status::move_behind;
use super::wire::{GroupReport, KeySlice, ReportDetail};

/// Maximum number of cuts that a group offers, besides those at the bounds of ranges, rules and pins.
const CUTS_MAX: usize = 512;
/// Number of changes that show where the writes go.
const SAMPLED_CHANGES: usize = 4096;
/// Length and number of the periods over which the rate of writes is known.
const PERIODS: (Duration, usize) = (Duration::from_secs(10), 30);
/// The whole of [`KeySlice::write_share`].
pub(super) const ALL_WRITES: u64 = 1_000_000;

/// Job of each leader.
pub(super) struct Surveyor {
    group: Arc<OwnGroup>,
    gate: Arc<RangeGate>,
    last: Mutex<Option<Arc<KeySurvey>>>,
    schedule: Mutex<CountSchedule>,
    /// Changes per second in the last periods since the last move.
    rates: Mutex<VecDeque<u64>>,
}

/// Result of a pass over the keys.
struct KeySurvey {
    basis: SurveyBasis,
    /// Sequence number at its start.
    position: u64,
    live_bytes: u64,
    capacity_bytes: u64,
    slices: Vec<KeySlice>,
}

/// Term of the leader, number of the claim, and version of the settings.
type SurveyBasis = (Option<u64>, u64, u64);

/// Returns the disk space of a version.
pub(super) fn stored_bytes(version: &KeptVersion<'_>) -> u64 {
    let parts: u64 =
        version.parts.iter().flat_map(|parts| parts.iter()).map(|part| u64::from(part.pointer.length)).sum();
    let value = if let InternalValue::Pointer(at, _) = &version.value {
        at.length.into()
    } else {
        version.value.value_bytes()
    };
    version.key.len() as u64 + value + parts
}

impl Surveyor {
    pub(super) fn new(group: Arc<OwnGroup>, gate: Arc<RangeGate>) -> Self {
        Self { group, gate, last: Mutex::default(), schedule: Mutex::default(), rates: Mutex::default() }
    }

    fn basis(&self, state: &GroupState) -> SurveyBasis {
        (
            self.group.raft().core().leading_term(),
            state.record().claim.number,
            state.record().map.settings.version,
        )
    }

    /// Runs until aborted.
    pub(super) async fn run(&self) {
        let (mut period, mut last_basis) = ((Instant::now(), 0), None);
        loop {
            let state = self.group.next_turn().await;
            let (basis, now, changes) = (self.basis(&state), Instant::now(), self.gate.changes());
            let is_new = last_basis.replace(basis) != Some(basis);
            if is_new || now - period.0 >= PERIODS.0 {
                let mut rates = self.rates.lock();
                rates.push_front((changes - period.1) / (now - period.0).as_secs().max(1));
                rates.truncate(if is_new { 0 } else { PERIODS.1 });
                period = (now, changes);
            }
            let last = self.last.lock().clone().filter(|last| last.basis == basis);
            let (before, capacity_bytes) = last.map_or((0, 0), |last| (last.position, last.capacity_bytes));
            let (free_bytes, _) = self.group.disk().bytes();
            let has_changed = before != self.group.store().newest_revision();
            if is_new || has_changed && self.schedule.lock().note_changes(free_bytes, capacity_bytes) {
                match self.group.read(move |store| survey(store, &state, basis, before)).await {
                    Ok(survey) => *self.last.lock() = Some(Arc::new(survey)),
                    Err(error) => tracing::debug!(%error, "the keys of this group are not counted"),
                }
                self.schedule.lock().note_count(now.elapsed(), free_bytes);
            }
        }
    }

    /// Returns the figures of the group.
    pub(super) fn report(&self, state: &GroupState, detail: ReportDetail) -> GroupReport {
        let wants_slices = detail == ReportDetail::Slices;
        if wants_slices {
            self.schedule.lock().note_plan();
        }
        // Before the result is read, because a count may end meanwhile.
        let has_old_count = self.schedule.lock().is_postponed();
        let (group, record, rates) = (&*self.group, state.record(), self.rates.lock().clone());
        let last = self.last.lock().clone();
        let survey = last.as_ref().filter(|last| last.basis == self.basis(state));
        let (own_free, reserve) = group.disk().bytes();
        let free_of_members =
            group.raft().facts().figures().into_values().filter_map(|figures| figures?.free_bytes);
        let ((idle, sent_bytes), (spanning_requests, spanning_batches)) =
            (group.progress(), self.gate.spanning());
        let mut problems = group.raft().last_health().0.problems;
        problems.extend(self.gate.is_slowing().then(|| move_behind(record.group)));
        let status = GroupStatus {
            is_attached: group.check_attached(state).is_ok(),
            problems,
            owned: state.owned().clone(),
            live_bytes: survey.map(|survey| survey.live_bytes),
            capacity_bytes: last.as_ref().map_or(0, |last| last.capacity_bytes),
            free_bytes: free_of_members.fold(own_free, u64::min).saturating_sub(reserve),
            writes_per_second: rates.iter().sum::<u64>() / rates.len().max(1) as u64,
            revision: state.revision_of(group.store().newest_revision()),
            last_move: record.last_move,
            moving: record.moving.as_ref().map(|(ticket, step)| MoveStatus {
                planned: ticket.planned.clone(),
                phase: step.phase(),
                sent_bytes,
                idle_seconds: idle.as_secs(),
            }),
            last_abort: record.last_abort.clone(),
            spanning_requests,
            spanning_batches,
        };
        GroupReport {
            status,
            has_old_count,
            slices: survey.filter(|_| wants_slices).map(|survey| survey.slices.clone()).unwrap_or_default(),
            lasting_writes: rates.iter().copied().min().filter(|_| rates.len() == PERIODS.1).unwrap_or(0),
            ..GroupReport::default()
        }
    }
}

/// Passes over all keys that the group owns. The shares of the writes are those after the sequence number `since`.
fn survey(
    store: &Store,
    state: &GroupState,
    basis: SurveyBasis,
    since: u64,
) -> Result<KeySurvey, StoreError> {
    let (position, rules, mut live_bytes, mut slicer) =
        (store.newest_revision(), state.enforced(), 0, Slicer::default());
    let pinned = state.record().map.settings.pins.iter().map(|(prefix, _)| KeySpan::prefix(prefix));
    let areas = rules.0.iter().map(UnitRule::span).chain(pinned);
    let bounds: Vec<Bytes> = areas.flat_map(|span| [span.from].into_iter().chain(span.to)).collect();
    let owned = state.owned().without(&SpanSet::from(KeySpan::prefix(RESERVED_PREFIX)));
    for area in owned.spans().iter().flat_map(|span| cut_at(span, bounds.iter())) {
        let rule = rules.rule_of(&area.from);
        if rule.is_some() {
            slicer.begin(area.clone());
        }
        store.visit_versions(scan_range(&area), |version| {
            if version.usage == VersionUse::Live {
                let bytes = stored_bytes(version);
                live_bytes += bytes;
                rule.inspect(|rule| slicer.add(rule, version.key, bytes));
            }
            true
        })?;
    }
    let mut slices = slicer.finish();
    share_writes(store, since, &mut slices);
    let cold_bytes = if store.options().cold.objects.is_some() { store.stats()?.cold_live_bytes } else { 0 };
    let (vfs, dir) = store.data_dir();
    Ok(KeySurvey {
        basis,
        position,
        live_bytes: live_bytes.saturating_sub(cold_bytes),
        capacity_bytes: vfs.space(dir)?.total,
        slices,
    })
}

fn share_writes(store: &Store, since: u64, slices: &mut [KeySlice]) {
    let mut keys = Vec::new();
    let mut sample = |after| {
        store.visit_changes(after, |change| {
            keys.push(change.key.clone());
            keys.len() < SAMPLED_CHANGES
        })
    };
    if let Err(StoreError::Compacted { oldest, .. }) = sample(since) {
        // From the middle of the list, because its start goes with the next write. Without a sample, all shares are 0.
        let _ = sample(oldest.midpoint(store.newest_revision()));
    }
    for key in &keys {
        let at = slices.partition_point(|slice| slice.span.from <= key).saturating_sub(1);
        if let Some(slice) = slices.get_mut(at).filter(|slice| slice.span.contains(key)) {
            slice.write_share += ALL_WRITES / keys.len() as u64;
        }
    }
}

/// Divides intervals between their units, into slices of similar sizes. It gets the keys in ascending order.
#[derive(Default)]
struct Slicer {
    /// Each with true if it continues the interval of the one before it.
    slices: Vec<(KeySlice, bool)>,
    intervals: usize,
    /// Size from which a slice ends with its unit. It doubles when there are too many.
    slice_bytes: u64,
    last_key: Vec<u8>,
}

impl Slicer {
    fn begin(&mut self, span: KeySpan) {
        self.intervals += 1;
        self.slices.push((KeySlice { span, ..KeySlice::default() }, false));
    }

    fn add(&mut self, rule: &UnitRule, key: &[u8], bytes: u64) {
        let Some((last, _)) = self.slices.last_mut() else { return };
        let is_due = last.bytes > 0 && last.bytes + bytes > self.slice_bytes;
        match is_due.then(|| cut_between(rule, &self.last_key, key)).flatten() {
            Some(cut) => {
                let span = KeySpan { to: last.span.to.replace(cut.clone()), from: cut };
                self.slices.push((KeySlice { span, bytes, write_share: 0 }, true));
            }
            None => last.bytes += bytes,
        }
        key.clone_into(&mut self.last_key);
        while self.slices.len() > self.intervals + CUTS_MAX {
            self.slice_bytes = self.slice_bytes.saturating_mul(2).max(1);
            self.slices.dedup_by(|(next, continues), (last, _)| {
                let fits = *continues && last.bytes + next.bytes <= self.slice_bytes;
                if fits {
                    (last.span.to, last.bytes) = (next.span.to.take(), last.bytes + next.bytes);
                }
                fits
            });
        }
    }

    fn finish(self) -> Vec<KeySlice> {
        self.slices.into_iter().map(|(slice, _)| slice).collect()
    }
}

/// Returns the shortest cut between two neighbours; `None` if they must stay together.
fn cut_between(rule: &UnitRule, before: &[u8], key: &[u8]) -> Option<Bytes> {
    let cut = key.get(..=before.iter().zip(key).take_while(|(a, b)| a == b).count())?;
    (cut.len() <= CUT_BYTES_MAX && rule.unit_of(before) != rule.unit_of(key))
        .then(|| Bytes::copy_from_slice(cut))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Catches: a cut within a unit, keys in no slice, or a report that grows with the number of keys.
    #[test]
    fn slices_cover_the_interval_and_respect_units() {
        let (rule, mut slicer) =
            (UnitRule { prefix: "p/".into(), depth: 1, is_enforced: true }, Slicer::default());
        slicer.begin(rule.span());
        (0..30_000).for_each(|n| slicer.add(&rule, format!("p/{:05}/{}", n / 3, n % 3).as_bytes(), 10));
        let slices = slicer.finish();
        assert!((CUTS_MAX / 4..=CUTS_MAX + 1).contains(&slices.len()), "{}", slices.len());
        assert!(
            slices.iter().all(|slice| rule.allows_cut(&slice.span.from)
                && slice.bytes % 30 == 0
                && slice.bytes < 3_000)
        );
        assert_eq!(slices.iter().map(|slice| slice.bytes).sum::<u64>(), 300_000);
        assert_eq!(SpanSet::from_iter(slices.into_iter().map(|slice| slice.span)), rule.span().into());
    }
}
