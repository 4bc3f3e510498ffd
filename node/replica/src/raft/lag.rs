//! The definition of "behind". Health, `/readyz`, changes of members, the metric `kvnode_behind` and the refusal of requests use it.
//!
//! Each request of a leader, heartbeats included, announces the last committed entry. A node that has applied this entry
//! has all that was committed at the time of the request. Its *lag* is the time since the newest such request. A time
//! covers long entries, slow disks and slow links alike.
//!
//! ```text
//!            lag <= 1 timeout                   lag > 5 timeouts, or a transfer
//! Unknown  ------------------->  CaughtUp  ------------------------------------>  Behind
//!    |                              ^------------------------------------------    ^
//!    |                                          lag <= 1 timeout                   |
//!    +----------------------------- lacks an announced entry ----------------------+
//! ```
//! A node that has applied all announced entries is caught up, however old they are: the lack of a leader is another problem.

use std::collections::VecDeque;
use std::time::Duration;

use kv_vlog::Position;
use tokio::time::Instant;

/// Minimum of the timeout in the diagram, which is otherwise `raft.election_timeout_ms_max`.
const TIMEOUT_MIN: Duration = Duration::from_secs(1);
/// Lag, in timeouts, above which a node falls behind. The gap to 1 keeps a busy follower from flapping.
const BEHIND_TIMEOUTS: u32 = 5;
/// Number of announcements that are kept for each timeout. So there are at most 52.
const STEPS_PER_TIMEOUT: u32 = 10;

/// Time for which a node that has become behind is waited for. After a short absence, it needs less to catch up.
pub(crate) const CATCH_UP_PATIENCE: Duration = Duration::from_secs(1);

/// State of a node, as in the diagram.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LagState {
    /// No leader has announced an entry since the start.
    Unknown,
    Behind {
        since: Instant,
        /// Number of announced entries that are not applied.
        entries: u64,
    },
    CaughtUp,
}

/// Lag of this node.
#[derive(Debug)]
pub(super) struct Lag {
    timeout: Duration,
    /// Newest announced entry.
    announced: Option<Position>,
    /// Indexes of announced entries that are not applied yet, oldest first, each with its last announcement.
    pending: VecDeque<(u64, Instant)>,
    /// Time of the newest announcement whose entry is applied.
    complete_at: Option<Instant>,
    behind_since: Option<Instant>,
}

impl Lag {
    pub(super) fn new(election_timeout_max: Duration) -> Self {
        let timeout = election_timeout_max.max(TIMEOUT_MIN);
        Self { timeout, announced: None, pending: VecDeque::new(), complete_at: None, behind_since: None }
    }

    /// Records that the leader of `term` has announced `committed`. `applied_next`: index after the last applied entry.
    pub(super) fn announce(&mut self, term: u64, committed: Position, applied_next: u64) {
        // A new leader may not know yet what its predecessor has committed. And heartbeats overtake requests with entries.
        if committed.term != term || Some(committed) < self.announced {
            return;
        }
        self.announced = Some(committed);
        self.forget_applied(applied_next);
        let now = Instant::now();
        self.pending
            .retain(|(index, at)| *index < committed.index && now - *at <= self.timeout * BEHIND_TIMEOUTS);
        let mut times = self.pending.iter().rev().map(|(_, at)| *at);
        if let (Some(last), Some(earlier)) = (times.next(), times.next())
            && last - earlier < self.timeout / STEPS_PER_TIMEOUT
        {
            self.pending.pop_back();
        }
        self.pending.push_back((committed.index, now));
        self.update(applied_next, false);
    }

    /// Returns the present state. `leads`: a majority has recently acknowledged this node as its leader.
    pub(super) fn update(&mut self, applied_next: u64, leads: bool) -> LagState {
        self.forget_applied(applied_next);
        let Some((newest, _)) = self.pending.back() else {
            if leads {
                self.complete_at = Some(Instant::now());
            }
            self.behind_since = None;
            return if self.complete_at.is_some() { LagState::CaughtUp } else { LagState::Unknown };
        };
        let timeouts = if self.behind_since.is_some() { 1 } else { BEHIND_TIMEOUTS };
        if self.is_within(self.timeout * timeouts) {
            self.behind_since = None;
            return LagState::CaughtUp;
        }
        let since = *self.behind_since.get_or_insert_with(Instant::now);
        LagState::Behind { since, entries: (newest - applied_next).saturating_add(1) }
    }

    /// Returns true if the lag, as of the last update, is at most half a timeout. Several heartbeats arrive in this time.
    pub(super) fn is_current(&self) -> bool {
        self.is_within(self.timeout / 2)
    }

    /// Returns true if this node, as of the last update, has applied all that was committed `time` ago.
    fn is_within(&self, time: Duration) -> bool {
        self.complete_at.is_some_and(|at| at.elapsed() <= time)
    }

    fn forget_applied(&mut self, applied_next: u64) {
        while let Some((_, at)) = self.pending.pop_front_if(|(index, _)| *index < applied_next) {
            self.complete_at = self.complete_at.max(Some(at));
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    const TERM: u64 = 2;
    const STEP: Duration = Duration::from_millis(10);

    /// Lets one step pass, in which the leader announces `committed`. Returns true if the node is caught up.
    async fn step(lag: &mut Lag, committed: u64, applied: u64) -> bool {
        advance(STEP).await;
        lag.announce(TERM, Position { term: TERM, index: committed }, applied + 1);
        assert!(lag.pending.len() <= 52);
        lag.update(applied + 1, false) == LagState::CaughtUp
    }

    /// Catches: a node that counts as caught up because it lacks only one entry, or has heard only an outdated position.
    #[tokio::test(start_paused = true)]
    async fn started_node_needs_the_newest_announced_entry() {
        let mut lag = Lag::new(TIMEOUT_MIN);
        lag.announce(TERM, Position { term: TERM - 1, index: 5 }, 6);
        assert_eq!(lag.update(6, false), LagState::Unknown);
        assert!(!step(&mut lag, 9, 8).await);
        assert!(!step(&mut lag, 7, 8).await, "an overtaken request");
        assert!(step(&mut lag, 9, 9).await);
    }

    /// Catches: a busy follower that flaps; one that never catches up under load; a queue without a bound.
    #[tokio::test(start_paused = true)]
    async fn node_falls_behind_at_five_seconds_and_catches_up_at_one() {
        let mut lag = Lag::new(TIMEOUT_MIN);
        let mut committed = 1_000;
        let mut applied = committed;
        // One entry in each step, so 100 entries are one second.
        for (entries, is_caught_up) in
            [(0, true), (480, true), (520, false), (120, false), (80, true), (480, true)]
        {
            let mut last = false;
            for _ in 0..1_000 {
                committed += 1;
                applied = applied.max(committed - entries);
                last = step(&mut lag, committed, applied).await;
                assert!(last || !is_caught_up, "it flaps at a lag of {entries} entries");
            }
            assert_eq!(last, is_caught_up, "{entries} entries");
        }
    }

    /// Catches: a node that is healthy for some seconds after a partition; a former leader that is behind at once.
    #[tokio::test(start_paused = true)]
    async fn time_without_a_leader_counts_once_an_entry_is_missing() {
        let mut lag = Lag::new(TIMEOUT_MIN);
        assert!(step(&mut lag, 5, 5).await);
        advance(Duration::from_secs(60)).await;
        assert_eq!(lag.update(6, false), LagState::CaughtUp);
        assert!(!step(&mut lag, 6, 5).await);
        advance(Duration::from_secs(60)).await;
        assert_eq!(lag.update(7, true), LagState::CaughtUp);
        assert!(step(&mut lag, 7, 6).await);
    }
}
