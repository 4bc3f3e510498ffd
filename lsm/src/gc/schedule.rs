//! Decides when the collector plans again. A plan takes time for each file, so a large store plans only after a change.

use std::time::Duration;

use crate::store::StoreInner;

/// A store with at most so many segments plans at each step.
const FEW_SEGMENTS: usize = 1_000;
/// Time between two plans after a change, for each segment. A plan takes up to 8 µs for each.
const PAUSE_AFTER_CHANGE: Duration = Duration::from_micros(40);
/// The same without a change: five minutes at 10 TB.
const PAUSE_AT_REST: Duration = Duration::from_millis(4);

/// Everything that may change a plan soon, besides time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct PlanInputs {
    segments: usize,
    change_set: u64,
    hold_changes: u64,
    is_idle: bool,
    is_compacting: bool,
    /// The five highest bits of the free space, which other programs may use.
    free_bytes: u64,
}

impl PlanInputs {
    pub(super) fn of(store: &StoreInner) -> Self {
        let (segments, change_set) = store.manifest.with_state(|state| (state.segments.len(), state.number));
        let free_bytes = store.tree.vfs.space(&store.tree.dir).map_or(0, |space| space.available);
        let low_bits = (u64::BITS - free_bytes.leading_zeros()).saturating_sub(5);
        Self {
            segments,
            change_set,
            hold_changes: store.tree.view().pin.holds().changes(),
            is_idle: store.is_idle(),
            is_compacting: store.compactions.lock().is_busy(),
            free_bytes: free_bytes >> low_bits << low_bits,
        }
    }
}

/// The last plan, if it has found nothing to do.
#[derive(Debug, Default)]
pub(super) struct PlanSchedule(Option<EmptyPlan>);

#[derive(Debug)]
struct EmptyPlan {
    inputs: PlanInputs,
    at: Duration,
    /// True if a file waits for its age, or for another job.
    has_waiting_files: bool,
}

impl PlanSchedule {
    /// Returns true if the collector must plan now, and then forgets the last plan. `now` is the monotonic time.
    pub(super) fn take_turn(&mut self, inputs: PlanInputs, now: Duration) -> bool {
        let is_outdated = |last: &mut EmptyPlan| {
            let has_changed = last.has_waiting_files || last.inputs != inputs;
            let pause = if has_changed { PAUSE_AFTER_CHANGE } else { PAUSE_AT_REST };
            inputs.segments <= FEW_SEGMENTS || now >= last.at + pause * inputs.segments as u32
        };
        self.0.take_if(is_outdated);
        self.0.is_none()
    }

    /// Records a plan that has found nothing to do, while GC was not urgent.
    pub(super) fn rest(&mut self, inputs: PlanInputs, at: Duration, has_waiting_files: bool) {
        self.0 = Some(EmptyPlan { inputs, at, has_waiting_files });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the seconds until the next plan.
    fn pause(segments: usize, has_waiting_files: bool, change_set: u64) -> Option<u64> {
        let last = PlanInputs {
            segments,
            change_set: 1,
            hold_changes: 0,
            is_idle: true,
            is_compacting: false,
            free_bytes: 0,
        };
        let mut schedule = PlanSchedule::default();
        schedule.rest(last, Duration::ZERO, has_waiting_files);
        (0..1_000).find(|seconds| {
            schedule.take_turn(PlanInputs { change_set, ..last }, Duration::from_secs(*seconds))
        })
    }

    #[test]
    fn a_large_store_plans_soon_only_after_a_change() {
        assert_eq!(pause(1_000, false, 1), Some(0));
        assert_eq!(pause(75_000, false, 1), Some(300));
        assert_eq!([pause(75_000, false, 2), pause(75_000, true, 1)], [Some(3); 2]);
    }
}
