//! Health of the cluster: whether a majority acknowledges a leader, the heartbeats that keep it in office, and a watchdog.
//!
//! `current_leader` of openraft is not enough: it names the last elected node, which may be down or cut off. So
//! health depends on the time at which a majority last acknowledged the leader (the last quorum acknowledgement).
//! The leader sends the age of this acknowledgement with each request.
//!
//! openraft uses one option both as the interval of heartbeats and as their timeout. The timeout must cover
//! the round trip to distant nodes. So the option contains the timeout, and `send_heartbeats` triggers the heartbeats.
//!
//! The watchdog watches the core task of openraft, which waits for a hanging disk, for example. Then the process keeps its
//! connections, but calls would get no answer. So this node refuses them, and clients use another node.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use kv_api::admin::Problem;
use kv_vlog::OnFatal;
use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::{Instant as _, Raft, RaftMetrics, ServerState};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep, timeout_at};

use super::lag::Lag;
use super::peer::StatusReport;
use super::storage::StateMachine;
use super::types::TypeConfig;

/// Time for which a snapshot transfer still counts as running after its last request.
const SNAPSHOT_IDLE: Duration = Duration::from_secs(10);

/// Minimum of [`Health::answer_deadline`], which grows with the election timeout.
const ANSWER_DEADLINE_MIN: Duration = Duration::from_millis(500);

/// There is no quorum if the last quorum acknowledgement is older than this many times
/// `raft.election_timeout_ms_max`. In an ordinary change of leader, the first of these timeouts passes before
/// the election starts. The second one covers the election.
const QUORUM_TIMEOUTS: u32 = 2;
/// For this many of these timeouts after the start, it is normal that there is no leader.
const START_TIMEOUTS: u32 = 5;

/// Health of the cluster as this node knows it.
pub(crate) struct Health {
    /// Start of the node.
    started: Instant,
    /// Value of `raft.election_timeout_ms_max`.
    timeout: Duration,
    /// Time of the last quorum acknowledgement that a leader has reported to this node.
    acked: Mutex<Option<Instant>>,
    snapshot: Mutex<Transfer>,
    lag: Mutex<Lag>,
    /// Problems that this node knows, by the part of the node that found them.
    problems: Mutex<BTreeMap<&'static str, Vec<Problem>>>,
    watchdog: Watchdog,
}

/// A snapshot that this node receives.
#[derive(Default)]
struct Transfer {
    /// Number of requests in progress.
    calls: usize,
    /// End of the last request.
    last: Option<Instant>,
}

impl Health {
    /// Returns the health of a node with these election timeouts, in ms.
    pub(super) fn new(election_timeout_ms: &Range<u64>) -> Self {
        let timeout = Duration::from_millis(election_timeout_ms.end);
        let (acked, snapshot, problems, watchdog) = Default::default();
        let lag = Mutex::new(Lag::new(timeout));
        Self { started: Instant::now(), timeout, acked, snapshot, lag, problems, watchdog }
    }

    pub(super) fn lag(&self) -> MutexGuard<'_, Lag> {
        self.lag.lock()
    }

    /// Records the age of the last quorum acknowledgement, which a leader sends with each request.
    pub(super) fn record_quorum_age(&self, quorum_ms: Option<u64>) {
        let acked = quorum_ms.and_then(|age| Instant::now().checked_sub(Duration::from_millis(age)));
        let mut last = self.acked.lock();
        *last = (*last).max(acked);
    }

    /// Marks a snapshot as being received until the returned guard is dropped, and for 10 s after that.
    pub(super) fn mark_receiving_snapshot(&self) -> ReceivingSnapshot<'_> {
        self.snapshot.lock().calls += 1;
        ReceivingSnapshot(self)
    }

    /// Records that a snapshot is installed, so that no further call of it is expected.
    pub(super) fn mark_snapshot_installed(&self) {
        self.snapshot.lock().last = None;
    }

    pub(crate) fn receives_snapshot(&self) -> bool {
        let snapshot = self.snapshot.lock();
        snapshot.calls > 0 || snapshot.last.is_some_and(|last| last.elapsed() < SNAPSHOT_IDLE)
    }

    /// Returns the timeout for a status request to a member, dialling included.
    pub(crate) fn answer_deadline(&self) -> Duration {
        (self.timeout / 2).max(ANSWER_DEADLINE_MIN)
    }

    /// Returns the leader if a majority of the voters has acknowledged it recently; else the reason.
    pub(super) fn quorum(&self, now: &RaftMetrics<TypeConfig>) -> Result<u64, String> {
        let leads = now.state == ServerState::Leader;
        let mut voters = now.membership_config.membership().voter_ids();
        let is_only_voter = leads && voters.next() == Some(now.id) && voters.next().is_none();
        // A majority has acknowledged this node, if it leads, or another leader. The newer time counts.
        let own_age = now.last_quorum_acked.filter(|_| leads).map(|acked| acked.elapsed());
        let other_age = self.acked.lock().map(|acked| acked.elapsed());
        let acked = own_age.into_iter().chain(other_age).min();
        View { leader: now.current_leader, is_only_voter, acked }.leader(self.timeout * QUORUM_TIMEOUTS)
    }

    /// Returns true while it is normal that there is no leader yet.
    pub(crate) fn has_just_started(&self) -> bool {
        self.started.elapsed() < self.timeout * START_TIMEOUTS
    }

    /// Returns the problems that this node knows without asking others: its own, and those of nodes that it refuses.
    pub(crate) fn problems(&self, node: u64) -> Vec<Problem> {
        let known = self.problems.lock();
        let mut problems: Vec<_> = known.values().flatten().cloned().collect();
        drop(known);
        if let Err(message) = self.watchdog.check() {
            problems.push(problem_of(node, "hangs", message).vouched());
        }
        problems.truncate(StatusReport::PROBLEMS_MAX);
        problems
    }

    /// Replaces the problems that one part of this node has found.
    pub(crate) fn set_problems(&self, part: &'static str, problems: Vec<Problem>) {
        // Filters in `RUST_LOG` depend on the target.
        const LOG: &str = "kvnode::raft::reports";
        debug_assert!(problems.iter().all(|problem| crate::metrics::PROBLEM_KINDS.contains(&&*problem.kind)));
        let previous = self.problems.lock().insert(part, problems.clone()).unwrap_or_default();
        let is_new =
            |now: &&Problem| !previous.iter().any(|old| (old.node, &old.kind) == (now.node, &now.kind));
        for Problem { kind, message, command, .. } in problems.iter().filter(is_new) {
            match command {
                Some(command) => {
                    tracing::warn!(target: LOG, "{message}; if this is intended, run: {command}")
                }
                // Each new cluster and each new member has this problem for a while.
                None if kind == "joining" => tracing::info!(target: LOG, "{message}"),
                None => tracing::warn!(target: LOG, "{message}"),
            }
        }
    }

    pub(super) fn watchdog(&self) -> &Watchdog {
        &self.watchdog
    }
}

/// Returns a problem of one node, without a command.
pub(crate) fn problem_of(node: u64, kind: &str, message: String) -> Problem {
    Problem::new(Some(node), kind, message)
}

/// Guard of [`Health::mark_receiving_snapshot`].
pub(super) struct ReceivingSnapshot<'a>(&'a Health);

impl Drop for ReceivingSnapshot<'_> {
    fn drop(&mut self) {
        let mut snapshot = self.0.snapshot.lock();
        snapshot.calls -= 1;
        snapshot.last = Some(Instant::now());
    }
}

/// Leader, and the majority behind it, as this node knows them.
#[derive(Clone, Copy, Debug)]
struct View {
    /// Node that won the last election that this node knows; `None` while an election is in progress.
    leader: Option<u64>,
    /// True if this node leads and is the only voter.
    is_only_voter: bool,
    /// Time since a majority last acknowledged a leader; `None`: not since this node was started.
    acked: Option<Duration>,
}

impl View {
    /// Returns the leader if a majority has acknowledged one within `age_max`; else the reason.
    fn leader(&self, age_max: Duration) -> Result<u64, String> {
        match (self.leader, self.acked) {
            (Some(leader), _) if self.is_only_voter => Ok(leader),
            (Some(leader), Some(age)) if age <= age_max => Ok(leader),
            (None, Some(age)) if age <= age_max => {
                Err("there is no leader: an election is in progress".into())
            }
            (_, Some(age)) => Err(format!(
                "no quorum: no majority of the members has acknowledged a leader for {:.1} s",
                age.as_secs_f64()
            )),
            (_, None) => {
                Err("no quorum: no majority of the members has acknowledged a leader since this node was \
                              started"
                    .into())
            }
        }
    }
}

/// Returns the timeout of a heartbeat in ms: normally 80 % of the minimum election timeout, so that it ends before
/// a follower starts an election.
pub(super) fn heartbeat_timeout_ms(heartbeat_ms: u64, election_timeout_ms_min: u64) -> u64 {
    (election_timeout_ms_min / 5 * 4).max(heartbeat_ms)
}

/// Returns the longest round trip, in ms, with which a leader keeps its leadership: 60 % of the minimum election
/// timeout. Each heartbeat waits for the answer to the previous one, so a longer round trip delays the heartbeats
/// too much.
pub(super) fn round_trip_ms_max(election_timeout_ms_min: u64) -> u64 {
    election_timeout_ms_min / 5 * 3
}

/// Sends heartbeats at the interval `every` while this node leads. Returns when Raft has stopped.
pub(super) async fn send_heartbeats(raft: Raft<TypeConfig, StateMachine>, every: Duration) {
    let mut interval = interval(every);
    interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        interval.tick().await;
        let leads = raft.metrics().borrow_watched().state == ServerState::Leader;
        if leads && raft.trigger().heartbeat().await.is_err() {
            return;
        }
    }
}

/// Sends a cheap request to the core at intervals, and records since when an answer is missing. Clones share
/// this record.
#[derive(Clone, Debug)]
pub(super) struct Watchdog {
    /// Time of the unanswered request; `None`: all are answered.
    asked: Arc<Mutex<Option<Instant>>>,
    /// True while an answer is missing for `refuses_after`, and clients can use another node.
    is_silent: Arc<watch::Sender<bool>>,
    /// Time between two requests.
    interval: Duration,
    /// Time without an answer after which calls are refused.
    refuses_after: Duration,
    /// Time without an answer after which the node is not ready. Some seconds, because the core waits for the
    /// sync of a vote, and a disk may be slow.
    hangs_after: Duration,
    /// Time without an answer after which the process ends.
    ends_after: Duration,
}

impl Default for Watchdog {
    fn default() -> Self {
        Self {
            asked: Arc::default(),
            is_silent: Arc::default(),
            interval: Duration::from_secs(1),
            refuses_after: Duration::from_secs(3),
            hangs_after: Duration::from_secs(5),
            ends_after: Duration::from_secs(60),
        }
    }
}

impl Watchdog {
    /// Returns an error if the core has not answered for too long.
    pub(super) fn check(&self) -> Result<(), String> {
        match self.silence().filter(|silence| *silence >= self.hangs_after) {
            Some(silence) => Err(self.hang_message(silence)),
            None => Ok(()),
        }
    }

    /// Returns an error if a call would probably get no answer.
    pub(super) fn check_answers(&self) -> Result<(), String> {
        if *self.is_silent.borrow() { Err(self.refusal()) } else { Ok(()) }
    }

    /// Waits for an answer of the core. Returns an error if the core does not answer calls.
    pub(super) async fn answer<T>(&self, asked: impl Future<Output = T>) -> Result<T, String> {
        let mut is_silent = self.is_silent.subscribe();
        tokio::select! {
            // In this order, because most answers arrive.
            biased;
            answer = asked => Ok(answer),
            // The sender lives as long as `self`, so this is no error.
            _ = is_silent.wait_for(|is_silent| *is_silent) => Err(self.refusal()),
        }
    }

    fn silence(&self) -> Option<Duration> {
        self.asked.lock().map(|asked| asked.elapsed())
    }

    fn refusal(&self) -> String {
        let silence = self.silence().unwrap_or_default().as_secs_f64();
        format!("Raft on this node has not answered for {silence:.0} s: is its disk slow?")
    }

    fn hang_message(&self, silence: Duration) -> String {
        let (silence, end) = (silence.as_secs_f64(), self.ends_after.as_secs_f64());
        format!("Raft has not answered for {silence:.0} s; the process ends after {end:.0} s")
    }

    /// Sends requests until the core stops. Calls `on_fatal` if it hangs for too long.
    pub(super) async fn watch(self, raft: Raft<TypeConfig, StateMachine>, on_fatal: OnFatal) {
        loop {
            sleep(self.interval).await;
            let asked = Instant::now();
            *self.asked.lock() = Some(asked);
            let mut answer = std::pin::pin!(raft.with_raft_state(|_| ()));
            let mut answered = timeout_at(asked + self.refuses_after, answer.as_mut()).await;
            if answered.is_err() {
                let is_alone = raft.voter_ids().nth(1).is_none();
                self.is_silent.send_replace(!is_alone);
                answered = timeout_at(asked + self.hangs_after, answer.as_mut()).await;
            }
            if answered.is_err() {
                tracing::error!(target: "kvnode::raft::health", "this node is not ready: {}", self.hang_message(asked.elapsed()));
                answered = timeout_at(asked + self.ends_after, answer).await;
                if answered.is_ok() {
                    tracing::info!(target: "kvnode::raft::health", "Raft answers again after {:.0} s", asked.elapsed().as_secs_f64());
                }
            }
            match answered {
                Ok(Ok(())) => {
                    *self.asked.lock() = None;
                    self.is_silent.send_replace(false);
                }
                // A core that has stopped is reported by `watch_raft`.
                Ok(Err(_)) => return,
                Err(_) => {
                    let silence = asked.elapsed().as_secs_f64();
                    return on_fatal(&format!("Raft has not answered for {silence:.0} s"));
                }
            }
        }
    }
}

#[cfg(test)]
#[path = "health_tests.rs"]
mod tests;
