//! Defers messages for which no caller waits, so that the next message can replace them. For a client that makes one
//! call after the other, these would be 4 of the 10 messages of a put, and 2 of the 6 of a get.
//!
//! | message | deferred if | replaced by |
//! |---|---|---|
//! | commit index | all entries that the follower has received are committed | the next entries, which carry it, too |
//! | heartbeat | other followers answer promptly, and are a majority with the leader | the next heartbeat |
//!
//! A wrong decision delays a call by [`DELAY`]. Raft's safety does not depend on the time of any message.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};

/// Time for which a message is deferred. Timers round it up, to less than twice as much.
const DELAY: Duration = Duration::from_millis(1);
/// Time after a read on a follower during which no commit index is deferred: such a read waits for it.
const AFTER_FOLLOWER_READ: Duration = Duration::from_secs(1);

/// Observations of a leader that decide what is deferred. Clones share them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Deferral(Arc<Mutex<Observed>>);

#[derive(Debug, Default)]
struct Observed {
    follower_read: Option<Instant>,
    /// Members whose last heartbeat was answered within [`DELAY`], with the start of the next one if it is under way.
    prompt: BTreeMap<u64, Option<Instant>>,
}

impl Deferral {
    /// Notes that a follower has asked for the read index.
    pub(super) fn note_follower_read(&self) {
        self.0.lock().follower_read = Some(Instant::now());
    }

    /// Waits until a heartbeat to `member` is due. `voters` includes the leader.
    pub(super) async fn heartbeat_due(&self, member: u64, leader: u64, voters: &[u64]) {
        if self.is_spare(member, leader, voters) {
            sleep(DELAY).await;
        }
    }

    /// Returns true if a majority answers promptly without `member`. Of prompt voters, the lowest numbers are used.
    fn is_spare(&self, member: u64, leader: u64, voters: &[u64]) -> bool {
        let (observed, now) = (self.0.lock(), Instant::now());
        let is_prompt = |voter: &u64| {
            observed.prompt.get(voter).is_some_and(|began| began.is_none_or(|began| now - began <= DELAY))
        };
        let is_before = |voter: &u64| *voter < member || !voters.contains(&member);
        let confirming =
            voters.iter().filter(|voter| **voter == leader || is_before(voter) && is_prompt(voter));
        confirming.count() > voters.len() / 2
    }

    /// Sends a heartbeat, and notes whether the member accepts it promptly.
    pub(super) async fn time_heartbeat<A>(
        &self,
        member: u64,
        call: impl Future<Output = (A, bool)>,
    ) -> (A, bool) {
        let began = Instant::now();
        // If this future is dropped, the entry stays, and is soon too old.
        self.0.lock().prompt.entry(member).and_modify(|under_way| *under_way = under_way.or(Some(began)));
        let (answer, is_accepted) = call.await;
        if is_accepted && began.elapsed() <= DELAY {
            self.0.lock().prompt.insert(member, None);
        } else {
            self.0.lock().prompt.remove(&member);
        }
        (answer, is_accepted)
    }

    /// Returns the state of a new stream of requests to one follower.
    pub(super) fn stream(&self) -> StreamDeferral {
        StreamDeferral { shared: self.clone(), waiting: None }
    }
}

/// Defers the commit indexes of one stream of requests.
pub(super) struct StreamDeferral {
    shared: Deferral,
    /// Dropped when the deferred request is replaced.
    waiting: Option<oneshot::Sender<()>>,
}

impl StreamDeferral {
    /// Takes note of the next request, which replaces a deferred one. Returns `None` if it must be sent now. Otherwise
    /// the future returns true when the request is due, or false when it is replaced.
    ///
    /// `only_commits`: the request has no entries, and commits all that were sent before.
    pub(super) fn next(&mut self, only_commits: bool) -> Option<impl Future<Output = bool> + use<>> {
        self.waiting = None;
        if !only_commits {
            return None;
        }
        let is_awaited =
            self.shared.0.lock().follower_read.is_some_and(|at| at.elapsed() < AFTER_FOLLOWER_READ);
        if is_awaited {
            return None;
        }
        let (waiting, replaced) = oneshot::channel();
        self.waiting = Some(waiting);
        Some(async move { tokio::time::timeout(DELAY, replaced).await.is_err() })
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    const ONLY_COMMITS: bool = true;

    #[tokio::test(start_paused = true)]
    async fn commit_index_is_sent_after_the_delay_unless_a_request_replaces_it() {
        let (mut stream, began) = (Deferral::default().stream(), Instant::now());
        assert!(stream.next(ONLY_COMMITS).unwrap().await);
        assert_eq!(began.elapsed(), DELAY);
        let replaced = stream.next(ONLY_COMMITS).unwrap();
        assert!(stream.next(!ONLY_COMMITS).is_none());
        assert_eq!(replaced.now_or_never(), Some(false));
    }

    #[tokio::test(start_paused = true)]
    async fn commit_index_is_not_deferred_while_followers_read() {
        let deferral = Deferral::default();
        let mut stream = deferral.stream();
        deferral.note_follower_read();
        assert!(stream.next(ONLY_COMMITS).is_none());
        sleep(AFTER_FOLLOWER_READ).await;
        assert!(stream.next(ONLY_COMMITS).is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn heartbeats_are_deferred_only_beyond_a_prompt_majority() {
        let (deferral, leader, learner) = (Deferral::default(), 2, 9);
        let spare = |voters: &[u64]| -> Vec<u64> {
            let members = voters.iter().copied().filter(|voter| *voter != leader).chain([learner]);
            members.filter(|member| deferral.is_spare(*member, leader, voters)).collect()
        };
        let answer = |member, after, is_accepted| {
            deferral.time_heartbeat(member, sleep(after).map(move |()| ((), is_accepted)))
        };
        assert_eq!(spare(&[1, 2, 3]), [0; 0], "nothing is known yet");
        for member in [1, 3, 4, 5, learner] {
            answer(member, DELAY, true).await;
        }
        assert_eq!(spare(&[1, 2, 3]), [3, learner]);
        assert_eq!(spare(&[1, 2, 3, 4, 5]), [4, 5, learner]);

        answer(1, 2 * DELAY, true).await;
        assert_eq!(spare(&[1, 2, 3]), [learner], "node 1 is slow");
        answer(1, Duration::ZERO, false).await;
        assert_eq!(spare(&[1, 2, 3]), [learner], "node 1 refuses");

        answer(1, Duration::ZERO, true).await;
        assert_eq!(spare(&[1, 2, 3]), [3, learner]);
        let silence = tokio::time::timeout(2 * DELAY, answer(1, Duration::from_secs(9), true));
        assert!(silence.await.is_err());
        assert_eq!(spare(&[1, 2, 3]), [learner], "node 1 is silent");
    }
}
