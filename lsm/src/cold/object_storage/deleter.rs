//! The task that tests the object store, and runs the daily round.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use kv_vfs::Step;

use super::daily_round::DailyRound;
use crate::cold::access::FailureSlot;
use crate::cold::backoff::{Backoff, RETRY_DELAY_MAX};
use crate::cold::tier::Task;
use crate::error::StoreError;
use crate::store::StoreInner;

/// Probes and rounds fail independently, so each has its own schedule. All times are monotonic ones.
pub(super) struct ObjectDeleter {
    has_listed: Arc<AtomicBool>,
    probe_at: Duration,
    /// `None` before the first round.
    round_at: Option<Duration>,
}

impl ObjectDeleter {
    pub(super) fn new(has_listed: Arc<AtomicBool>) -> Self {
        Self { has_listed, probe_at: Duration::ZERO, round_at: None }
    }

    /// Finds wrong settings after the start, and ends a failure of reads once the store answers again. Both happen even if
    /// no client reads a cold value.
    fn probe(&self, store: &StoreInner) -> Result<(), StoreError> {
        if !self.has_listed.load(Ordering::Acquire) {
            DailyRound::of(store).look_for_lost()?;
            self.has_listed.store(true, Ordering::Release);
            store.cold.workers.wake_planner();
        }
        store.cold.probe_reads()
    }
}

impl Task for ObjectDeleter {
    fn step(
        &mut self,
        store: &Arc<StoreInner>,
        backoff: &mut Backoff,
        now: Duration,
    ) -> Result<Step, StoreError> {
        let cold = &store.cold;
        let options = &store.tree.options.cold;
        let mut note_result = |slot: &FailureSlot, error: Option<&StoreError>| {
            slot.set(error.and_then(StoreError::object_error), store.clock.unix_ms());
            error.inspect(|error| backoff.report(store, error));
        };
        // A claim that the previous process sent last has arrived by then. Later, it would look like that of a clone.
        let round_at = self.round_at.unwrap_or(cold.started + options.tidy_interval / 24);
        if now >= round_at {
            let result = DailyRound::of(store).run(options.deletion_delay);
            note_result(&cold.tidy_failure, result.as_ref().err());
            let delay = match result {
                Ok(false) => options.tidy_interval,
                Ok(true) | Err(_) => RETRY_DELAY_MAX.min(options.tidy_interval),
            };
            self.round_at = Some(store.clock.monotonic() + delay);
            cold.workers.wake_planner();
            return Ok(Step::More);
        }
        let needs_probe = !self.has_listed.load(Ordering::Acquire) || cold.files.read_failure.get().is_some();
        if needs_probe && now >= self.probe_at {
            note_result(&cold.files.read_failure, self.probe(store).as_ref().err());
            self.probe_at = store.clock.monotonic() + RETRY_DELAY_MAX;
            return Ok(Step::More);
        }
        if !needs_probe && cold.tidy_failure.get().is_none() {
            backoff.note_success(store);
        }
        let next_at = if needs_probe { round_at.min(self.probe_at) } else { round_at };
        Ok(Step::After(store.tree.options.gc.interval.min(next_at - now)))
    }
}
