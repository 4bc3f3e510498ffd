//! Decides when a leader counts its keys again. A count reads all tables, however few keys have changed.

use std::time::Duration;

use tokio::time::Instant;

/// Short pause after a count: at least this time, and this multiple of its duration.
const SHORT_PAUSE: (Duration, u32) = (Duration::from_secs(1), 50);
/// Factor by which the pause is longer while no plan is made, and the free space hardly changes.
const CALM_FACTOR: u32 = 10;
/// Share of the disk by which the free space must change for the short pause.
const SHIFT_SHARE: u64 = 100;
/// Time for which a plan keeps the pauses short. It exceeds a round of the planner in which groups do not answer.
const PLAN_TIME: Duration = Duration::from_secs(15);

/// Times of the last count and the last plan.
#[derive(Default)]
pub(super) struct CountSchedule {
    counted_at: Option<Instant>,
    planned_at: Option<Instant>,
    short_pause: Duration,
    /// Free space before the count.
    free_bytes: u64,
    is_postponed: bool,
}

impl CountSchedule {
    pub(super) fn note_count(&mut self, duration: Duration, free_bytes: u64) {
        self.short_pause = SHORT_PAUSE.0.max(duration * SHORT_PAUSE.1);
        (self.counted_at, self.free_bytes, self.is_postponed) = (Some(Instant::now()), free_bytes, false);
    }

    pub(super) fn note_plan(&mut self) {
        self.planned_at = Some(Instant::now());
    }

    /// Notes that keys have changed since the last count. Returns true if the next one is due.
    pub(super) fn note_changes(&mut self, free_bytes: u64, capacity_bytes: u64) -> bool {
        let Some(age) = self.counted_at.map(|at| at.elapsed()) else { return true };
        let is_calm = self.planned_at.is_none_or(|at| at.elapsed() >= PLAN_TIME)
            && free_bytes.abs_diff(self.free_bytes) < capacity_bytes / SHIFT_SHARE;
        self.is_postponed |= is_calm && age >= self.short_pause;
        age >= self.short_pause * if is_calm { CALM_FACTOR } else { 1 }
    }

    /// Returns true if the last count is too old for a move, because of the long pause.
    pub(super) fn is_postponed(&self) -> bool {
        self.is_postponed
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    /// Catches: a pass over all tables each second for a trickle of writes; a filling disk that the planner sees late.
    #[tokio::test(start_paused = true)]
    async fn keys_are_counted_sooner_if_the_free_space_changes() {
        let (mut schedule, shifted) = (CountSchedule::default(), [false, true, true]);
        schedule.note_count(Duration::from_millis(100), 500);
        for (seconds, expected) in [(4, [false; 3]), (1, shifted), (44, shifted), (1, [true; 3])] {
            advance(Duration::from_secs(seconds)).await;
            assert_eq!([509, 490, 510].map(|free| schedule.note_changes(free, 1_000)), expected);
        }
    }

    /// Catches: a move for keys that are long deleted; a planner with slow rounds that never gets a recent count.
    #[tokio::test(start_paused = true)]
    async fn only_the_first_plan_waits_for_a_count() {
        let mut schedule = CountSchedule::default();
        for is_first in [true, false, false] {
            schedule.note_count(Duration::ZERO, 500);
            advance(Duration::from_secs(8)).await;
            assert_eq!(schedule.note_changes(500, 1_000), !is_first);
            schedule.note_plan();
            assert!(schedule.note_changes(500, 1_000));
            assert_eq!(schedule.is_postponed(), is_first);
        }
    }
}
