//! The one way in which a test waits for a state: with pauses, and with a deadline.

use std::fmt::Debug;
use std::panic::Location;
use std::time::{Duration, Instant};

/// Time after which a state counts as never reached, also on a busy machine.
const PATIENCE: Duration = Duration::from_secs(120);
/// Pauses grow with the time so far, so that a short state is seen, and a long wait leaves the processors to the nodes.
const PAUSE_MIN: Duration = Duration::from_millis(2);
const PAUSE_MAX: Duration = Duration::from_millis(200);
/// Maximum length of the state in a message, in characters.
const SHOWN_MAX: usize = 20_000;

/// Begins a wait. If it fails, the message has this place and the last state.
///
/// ```
/// let mut looks = 0..;
/// assert_eq!(kv_testkit::wait().block_until(|| looks.next(), |look| *look == Some(3)), Some(3));
/// ```
/// ```should_panic
/// kv_testkit::wait().within(std::time::Duration::ZERO).block_until(|| "down", |state| *state == "up");
/// ```
#[track_caller]
pub fn wait() -> StateWait {
    StateWait { place: Location::caller(), began: Instant::now(), limit: PATIENCE }
}

/// See [`wait`].
#[derive(Debug)]
#[must_use]
pub struct StateWait {
    place: &'static Location<'static>,
    began: Instant,
    limit: Duration,
}

impl StateWait {
    /// Sets another deadline, for a test that checks the time.
    pub fn within(self, limit: Duration) -> Self {
        Self { limit, ..self }
    }

    /// Looks at a state until `holds` is true of it, and returns it. The deadline also ends a look that hangs.
    pub async fn until<T: Debug>(
        self,
        mut look: impl AsyncFnMut() -> T,
        mut holds: impl FnMut(&T) -> bool,
    ) -> T {
        let mut last = None;
        while let Ok(state) = tokio::time::timeout_at((self.began + self.limit).into(), look()).await {
            if holds(&state) {
                return state;
            }
            last = Some(state);
            let Some(pause) = self.next_pause() else { break };
            tokio::time::sleep(pause).await;
        }
        self.fail(&last)
    }

    /// [`until`](Self::until) for a thread without a runtime.
    pub fn block_until<T: Debug>(self, mut look: impl FnMut() -> T, mut holds: impl FnMut(&T) -> bool) -> T {
        // The clock of a simulation stands still while its thread blocks, so the pauses count, too.
        let mut paused = Duration::ZERO;
        loop {
            let state = look();
            if holds(&state) {
                return state;
            }
            let Some(pause) = self.next_pause().filter(|_| paused < self.limit) else { self.fail(&state) };
            std::thread::sleep(pause);
            paused += pause;
        }
    }

    /// Returns `None` after the deadline.
    fn next_pause(&self) -> Option<Duration> {
        let waited = self.began.elapsed();
        (waited < self.limit).then(|| (waited / 10).clamp(PAUSE_MIN, PAUSE_MAX))
    }

    fn fail(&self, state: &dyn Debug) -> ! {
        let Self { place, limit, .. } = self;
        let state = format!("{state:?}");
        panic!("the wait at {place} has not ended within {limit:?}. The last state: {state:.SHOWN_MAX$}")
    }
}
