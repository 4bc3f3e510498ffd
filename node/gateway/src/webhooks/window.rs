//! Number of requests that a webhook gets at a time.
//!
//! A receiver with one worker queues its requests, and still works on those that have timed out. So the same number of
//! repetitions would time out again, for ever.

use std::time::Duration;

use super::transport::WEBHOOK_REQUESTS_MAX;

/// Number of rounds after which the window widens although the answers are slow. They may not get slower by that.
const ROUNDS_BEFORE_PROBE: usize = 32;

/// Begins at its maximum. A round is one accepted request for each place in the window.
#[derive(Debug)]
pub(super) struct RequestWindow {
    time_limit: Duration,
    width: usize,
    /// Number of requests that were accepted since the last change of the width.
    accepted: usize,
    /// Longest time of a request in this round.
    slowest: Duration,
}

impl RequestWindow {
    pub(super) fn new(time_limit: Duration) -> Self {
        Self { time_limit, width: WEBHOOK_REQUESTS_MAX, accepted: 0, slowest: Duration::ZERO }
    }

    pub(super) fn width(&self) -> usize {
        self.width
    }

    pub(super) fn note_timeout(&mut self) {
        *self = Self { width: 1, ..Self::new(self.time_limit) };
    }

    /// Widens after a round, if a receiver with one worker would still answer within 3/4 of the time limit.
    pub(super) fn note_accepted(&mut self, time: Duration) {
        self.accepted += 1;
        self.slowest = self.slowest.max(time);
        if !self.accepted.is_multiple_of(self.width) {
            return;
        }
        let expected = std::mem::take(&mut self.slowest) / self.width as u32 * (self.width as u32 + 1);
        if expected <= self.time_limit * 3 / 4 || self.accepted >= ROUNDS_BEFORE_PROBE * self.width {
            self.width = WEBHOOK_REQUESTS_MAX.min(self.width + 1);
            self.accepted = 0;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Catches: a receiver with many workers that stays at one request after an outage.
    #[test]
    fn window_recovers_from_a_timeout_even_if_each_answer_is_slow() {
        for (seconds, requests) in [(0, 120), (3, 120), (6, 400)] {
            let mut window = RequestWindow::new(Duration::from_secs(10));
            window.note_timeout();
            assert_eq!(window.width(), 1);
            (0..requests).for_each(|_| window.note_accepted(Duration::from_secs(seconds)));
            assert_eq!(window.width(), WEBHOOK_REQUESTS_MAX, "{seconds} s");
        }
    }
}
