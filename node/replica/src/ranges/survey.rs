//! Counts the live bytes and the writes of a group, and chooses the cuts at which its keys can move.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kv_api::KvError;
use kv_api::ranges::{GroupStatus, KeySpan, MoveStatus, SpanSet, UnitRule};
use kv_lsm::key::RESERVED_PREFIX;
use kv_lsm::{Store, StoreError, VersionUse};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::commands::CUT_BYTES_MAX;
use super::count_schedule::CountSchedule;
use super::gate::RangeGate;
use super::group::OwnGroup;
use super::space::GroupSpace;
use super::state::{GroupState, cut_at, kept_span, scan_range};
use super::status::move_behind;
use super::weights::{KeptWeights, VersionScale, cold_segments};
use super::wire::{GroupReport, KeySlice, ReportDetail};
use crate::value_disks;

const LOG: &str = "kvnode::ranges::survey";

/// Maximum number of cuts that a group offers, besides those at the bounds of ranges, rules and pins.
const CUTS_MAX: usize = 512;
/// Number of changes that show where the writes go.
const SAMPLED_CHANGES: usize = 4096;
/// Length and number of the periods over which the rate of writes is known.
const PERIODS: (Duration, usize) = (Duration::from_secs(10), 30);
/// Number of ranges from which a group gives an empty one away at once. With fewer, it waits until all periods have passed
/// without a change of its ranges, because the operator may have prepared the range for new keys.
const CROWDED_RANGES: usize = 64;
/// Number of versions after which the size of an interval is not counted further.
const WEIGHED_MAX: u64 = 250_000;
/// The whole of [`KeySlice::write_share`].
pub(super) const ALL_WRITES: u64 = 1_000_000;

/// Job of each leader.
pub(super) struct Surveyor {
    group: Arc<OwnGroup>,
    gate: Arc<RangeGate>,
    space: Arc<GroupSpace>,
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
    /// Without the cold values.
    live_bytes: u64,
    past_bytes: u64,
    keys: u64,
    capacity_bytes: u64,
    slices: Vec<KeySlice>,
    empty_range: Option<KeySpan>,
}

/// Term of the leader, number of the claim, version of the settings, and number of lost intervals.
type SurveyBasis = (Option<u64>, u64, u64, usize);

impl Surveyor {
    pub(super) fn new(group: Arc<OwnGroup>, gate: Arc<RangeGate>, space: Arc<GroupSpace>) -> Self {
        Self {
            group,
            gate,
            space,
            last: Mutex::default(),
            schedule: Mutex::default(),
            rates: Mutex::default(),
        }
    }

    /// Returns a lower bound for the stored bytes of the owned keys in an interval. It is exact unless they are very many.
    pub(super) async fn weigh(&self, state: &GroupState, span: KeySpan) -> Result<u64, KvError> {
        let last = self.last.lock().clone().filter(|last| last.basis == self.basis(state));
        let slices = last.iter().flat_map(|last| &last.slices).filter(|slice| span.covers(&slice.span));
        let counted: u64 = slices.map(|slice| slice.bytes).sum();
        let objects = state.owned().without(&KeySpan::prefix(RESERVED_PREFIX).into());
        let spans: Vec<KeySpan> = objects.within(&span).flat_map(|span| [kept_span(&span), span]).collect();
        let read = move |store: &Arc<Store>| {
            let mut bytes = 0;
            let mut versions = 0;
            let no_segments = BTreeSet::new();
            let mut scale = VersionScale::new(store, &no_segments);
            for span in &spans {
                store.visit_versions(scan_range(span), |version| {
                    let is_moved = version.usage == VersionUse::Live;
                    bytes += if is_moved { scale.weigh(version).0 } else { 0 };
                    versions += 1;
                    versions < WEIGHED_MAX
                })?;
            }
            Ok(if versions < WEIGHED_MAX { bytes } else { bytes.max(counted) })
        };
        self.group.read(read).await
    }

    /// Returns the number of owned keys, unless they have moved since the last count.
    pub(super) fn keys(&self, state: &GroupState) -> Option<u64> {
        let basis = self.basis(state);
        self.last.lock().as_ref().filter(|last| last.basis == basis).map(|last| last.keys)
    }

    fn basis(&self, state: &GroupState) -> SurveyBasis {
        (
            self.group.raft().core().leading_term(),
            state.record().claim.number,
            state.record().map.settings.version,
            state.lost().spans().len(),
        )
    }

    /// Runs until aborted.
    pub(super) async fn run(&self) {
        let mut period = (Instant::now(), 0);
        let mut last_basis = None;
        let mut counted_cold_bytes = 0;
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
            let (before, capacity_bytes, past_bytes) =
                last.map_or((0, 0, 0), |last| (last.position, last.capacity_bytes, last.past_bytes));
            if self.gate.has_other_groups()
                && let Err(error) = self.space.measure_if_due(past_bytes).await
            {
                tracing::debug!(target: LOG, %error, "the disk space of this group is not measured");
            }
            let free_bytes = self.group.disk().reported_free_bytes();
            // Values become cold without a write.
            let cold_bytes = self.space.cold_bytes();
            let has_changed =
                before != self.group.store().newest_revision() || cold_bytes != counted_cold_bytes;
            if is_new || has_changed && self.schedule.lock().note_changes(free_bytes, capacity_bytes) {
                match self.group.read(move |store| survey(store, &state, basis, before)).await {
                    Ok(survey) => *self.last.lock() = Some(Arc::new(survey)),
                    Err(error) => {
                        tracing::debug!(target: LOG, %error, "the keys of this group are not counted")
                    }
                }
                counted_cold_bytes = cold_bytes;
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
            free_bytes: self.space.free_bytes(),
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
        let with_slices = survey.filter(|_| wants_slices);
        let is_calm = rates.len() == PERIODS.1;
        let gives_range = is_calm || state.owned().spans().len() >= CROWDED_RANGES;
        GroupReport {
            usable_bytes: self.space.usable_bytes(),
            empty_range: survey.filter(|_| gives_range).and_then(|survey| survey.empty_range.clone()),
            lost: record.lost.clone(),
            status,
            has_old_count,
            slices: with_slices.map(|survey| survey.slices.clone()).unwrap_or_default(),
            lasting_writes: rates.iter().copied().min().filter(|_| is_calm).unwrap_or(0),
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
    let position = store.newest_revision();
    let rules = state.enforced();
    let cold = cold_segments(store);
    let mut live_bytes = 0;
    let mut past_bytes = 0;
    let mut keys = 0;
    let mut slicer = Slicer::default();
    let pinned: Vec<KeySpan> =
        state.record().map.settings.pins.iter().map(|(prefix, _)| KeySpan::prefix(prefix)).collect();
    let areas = rules.0.iter().map(UnitRule::span).chain(pinned.iter().chain(state.lost().spans()).cloned());
    let bounds: Vec<Bytes> = areas.flat_map(|span| [span.from].into_iter().chain(span.to)).collect();
    let owned = state.owned().without(&SpanSet::from(KeySpan::prefix(RESERVED_PREFIX)));
    for area in owned.spans().iter().flat_map(|span| cut_at(span, bounds.iter())) {
        let rule = rules.rule_of(&area.from).filter(|_| !state.lost().contains(&area.from));
        if rule.is_some() {
            slicer.begin(area.clone());
        }
        let mut add = |key: &[u8], (bytes, cold_bytes): (u64, u64)| {
            live_bytes += bytes - cold_bytes;
            rule.inspect(|rule| slicer.add(rule, key, bytes, cold_bytes));
        };
        let mut kept = KeptWeights::new(store, &area, &cold);
        let mut scale = VersionScale::new(store, &cold);
        let mut weighed = Ok(());
        store.visit_versions(scan_range(&area), |version| {
            match version.usage {
                VersionUse::Live => {
                    keys += 1;
                    weighed = kept.take_through(Some(version.key), &mut add);
                    add(version.key, scale.weigh(version));
                }
                // With a stamp, a kept version has probably taken the bytes over.
                VersionUse::Past if version.metadata.stamp().is_none() => {
                    let (bytes, cold_bytes) = scale.weigh(version);
                    past_bytes += bytes - cold_bytes;
                }
                VersionUse::Past | VersionUse::Dead => {}
            }
            weighed.is_ok()
        })?;
        weighed?;
        kept.take_through(None, add)?;
    }
    let mut slices = slicer.finish();
    share_writes(store, since, &mut slices);
    let empty: SpanSet =
        slices.iter().filter(|slice| slice.bytes == 0).map(|slice| slice.span.clone()).collect();
    let spare = empty.without(&pinned.into());
    let (vfs, dir) = store.data_dir();
    Ok(KeySurvey {
        basis,
        position,
        live_bytes,
        past_bytes,
        keys,
        capacity_bytes: vfs.space(dir)?.total.saturating_add(value_disks::total_bytes(store)),
        slices,
        empty_range: state.owned().spans().iter().find(|range| spare.covers(range)).cloned(),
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
    slices: Vec<GrowingSlice>,
    intervals: usize,
    /// Size from which a slice ends with its unit. It doubles when there are too many.
    slice_bytes: u64,
    last_key: Vec<u8>,
}

struct GrowingSlice {
    slice: KeySlice,
    /// True if it continues the interval of the one before it.
    continues: bool,
}

impl Slicer {
    fn begin(&mut self, span: KeySpan) {
        self.intervals += 1;
        self.slices.push(GrowingSlice { slice: KeySlice { span, ..KeySlice::default() }, continues: false });
    }

    fn add(&mut self, rule: &UnitRule, key: &[u8], bytes: u64, cold_bytes: u64) {
        let Some(last) = self.slices.last_mut() else { return };
        let is_due =
            last.slice.bytes > 0 && last.slice.bytes + bytes > self.slice_bytes && self.last_key != key;
        match is_due.then(|| cut_between(rule, &self.last_key, key)).flatten() {
            Some(cut) => {
                let span = KeySpan { to: last.slice.span.to.replace(cut.clone()), from: cut };
                let slice = KeySlice { span, bytes, cold_bytes, write_share: 0 };
                self.slices.push(GrowingSlice { slice, continues: true });
            }
            None => {
                last.slice.bytes += bytes;
                last.slice.cold_bytes += cold_bytes;
            }
        }
        key.clone_into(&mut self.last_key);
        while self.slices.len() > self.intervals + CUTS_MAX {
            self.slice_bytes = self.slice_bytes.saturating_mul(2).max(1);
            self.slices.dedup_by(|next, last| {
                let fits = next.continues && last.slice.bytes + next.slice.bytes <= self.slice_bytes;
                if fits {
                    last.slice.span.to = next.slice.span.to.take();
                    last.slice.bytes += next.slice.bytes;
                    last.slice.cold_bytes += next.slice.cold_bytes;
                }
                fits
            });
        }
    }

    fn finish(self) -> Vec<KeySlice> {
        self.slices.into_iter().map(|grown| grown.slice).collect()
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
        (0..30_000).for_each(|n| slicer.add(&rule, format!("p/{:05}/{}", n / 3, n % 3).as_bytes(), 10, 5));
        let slices = slicer.finish();
        assert!(slices.iter().all(|slice| slice.cold_bytes == slice.bytes / 2));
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
