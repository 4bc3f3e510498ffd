//! Pauses of the workers for cold files. All times are monotonic ones.

use std::time::Duration;

use kv_vfs::Step;

use crate::error::StoreError;
use crate::store::StoreInner;

/// Delay after the first failure. It doubles with each further one.
pub(super) const RETRY_DELAY_MIN: Duration = Duration::from_millis(250);
/// Longest delay after a failure.
pub(super) const RETRY_DELAY_MAX: Duration = Duration::from_secs(16);

/// Returns the pause after a pass over so many files. It has whole milliseconds, like simulated time.
pub(super) fn pause_for(files: usize, for_each: Duration) -> Duration {
    Duration::from_millis(for_each.saturating_mul(files as u32).as_millis() as u64)
}

/// Pause of a worker after a failure, or for its rate limit. A wake does not shorten it.
#[derive(Debug, Default)]
pub(super) struct Backoff {
    until: Duration,
    /// Length of the pause after the last failure; zero after a success.
    delay: Duration,
    /// Text of that failure.
    error: Option<String>,
}

impl Backoff {
    /// Returns the step that waits for the end of the pause; `None` after it.
    pub(super) fn wait(&self, now: Duration) -> Option<Step> {
        (now < self.until).then(|| Step::After(self.until - now))
    }

    pub(super) fn extend_to(&mut self, until: Duration) {
        self.until = self.until.max(until);
    }

    /// Reports a failure, and begins a pause that doubles with each further one.
    pub(super) fn note_failure(&mut self, store: &StoreInner, error: &StoreError) {
        self.delay = (2 * self.delay).clamp(RETRY_DELAY_MIN, RETRY_DELAY_MAX);
        self.extend_to(store.clock.monotonic() + self.delay);
        self.report(store, error);
    }

    /// Reports a failure in the log and in the status, without a pause.
    pub(super) fn report(&mut self, store: &StoreInner, error: &StoreError) {
        if store.is_stopping() {
            return;
        }
        store.poison_if_not_durable(error);
        let error = error.to_string();
        if self.error.as_ref() != Some(&error) {
            tracing::warn!(%error, "work on cold files has failed, and is tried again");
        }
        store.cold.notes.lock().last_error = Some(error.clone());
        self.error = Some(error);
    }

    /// Ends the report of the last failure.
    pub(super) fn note_success(&mut self, store: &StoreInner) {
        self.delay = Duration::ZERO;
        if let Some(ended) = self.error.take() {
            store.cold.notes.lock().last_error.take_if(|error| *error == ended);
        }
    }
}
