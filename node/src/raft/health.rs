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
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use kv_api::admin::Problem;
use kv_vlog::OnFatal;
use openraft::alias::WatchReceiverOf;
use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::{Instant as _, Raft, RaftMetrics, ServerState};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep, timeout_at};

use super::members::Members;
use super::storage::StateMachine;
use super::types::TypeConfig;

/// Time for which a snapshot transfer still counts as running after its last request.
const SNAPSHOT_IDLE: Duration = Duration::from_secs(10);

/// Minimum of [`Health::answer_deadline`], which grows with the election timeout.
const ANSWER_DEADLINE_MIN: Duration = Duration::from_millis(500);

type MetricsReceiver = WatchReceiverOf<TypeConfig, RaftMetrics<TypeConfig>>;

/// Age of the last quorum acknowledgement, for the requests that this node sends as leader. Unknown until
/// Raft runs.
#[derive(Clone, Default)]
pub(crate) struct QuorumAge(Arc<OnceLock<MetricsReceiver>>);

impl QuorumAge {
    /// Sets the metrics of Raft, which contain the last acknowledgement. Called once Raft runs.
    pub(super) fn set_metrics(&self, metrics: MetricsReceiver) {
        // Only the start of the node calls this, so the cell is empty.
        let _ = self.0.set(metrics);
    }

    /// Returns the milliseconds since a majority last acknowledged this leader. `None`: not yet in this term.
    pub(super) fn millis(&self) -> Option<u64> {
        let acked = self.0.get()?.borrow_watched().last_quorum_acked?;
        u64::try_from(acked.elapsed().as_millis()).ok()
    }
}

/// Health of the cluster as this node knows it. Clones share it.
#[derive(Clone)]
pub(crate) struct Health(pub(super) Arc<Inner>);

pub(super) struct Inner {
    /// Start of the node.
    pub(super) started: Instant,
    /// Value of `raft.election_timeout_ms_max`.
    pub(super) timeout: Duration,
    /// Time of the last quorum acknowledgement that a leader has reported to this node.
    pub(super) acked: Mutex<Option<Instant>>,
    snapshot: Mutex<Transfer>,
    /// Problems that this node knows, by the part of the node that found them.
    pub(super) problems: Mutex<BTreeMap<&'static str, Vec<Problem>>>,
    members: Members,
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
        let round_trip_max = Duration::from_millis(round_trip_ms_max(election_timeout_ms.start));
        let (members, watchdog) = (Members::new(timeout, round_trip_max), Watchdog::default());
        let (acked, snapshot, problems) = (Mutex::default(), Mutex::default(), Mutex::default());
        Self(Arc::new(Inner {
            started: Instant::now(),
            timeout,
            acked,
            snapshot,
            problems,
            members,
            watchdog,
        }))
    }

    /// Records the age of the last quorum acknowledgement, which a leader sends with each request.
    pub(super) fn record_quorum_age(&self, quorum_ms: Option<u64>) {
        let acked = quorum_ms.and_then(|age| Instant::now().checked_sub(Duration::from_millis(age)));
        let mut last = self.0.acked.lock();
        *last = (*last).max(acked);
    }

    /// Marks a snapshot as being received until the returned guard is dropped, and for 10 s after that.
    pub(super) fn mark_receiving_snapshot(&self) -> ReceivingSnapshot {
        self.0.snapshot.lock().calls += 1;
        ReceivingSnapshot(self.clone())
    }

    pub(super) fn receives_snapshot(&self) -> bool {
        let snapshot = self.0.snapshot.lock();
        snapshot.calls > 0 || snapshot.last.is_some_and(|last| last.elapsed() < SNAPSHOT_IDLE)
    }

    /// Returns the timeout for a status request to a member, dialling included.
    pub(super) fn answer_deadline(&self) -> Duration {
        (self.0.timeout / 2).max(ANSWER_DEADLINE_MIN)
    }

    pub(super) fn members(&self) -> &Members {
        &self.0.members
    }

    pub(super) fn watchdog(&self) -> &Watchdog {
        &self.0.watchdog
    }
}

/// Guard of [`Health::mark_receiving_snapshot`].
pub(super) struct ReceivingSnapshot(Health);

impl Drop for ReceivingSnapshot {
    fn drop(&mut self) {
        let mut snapshot = self.0.0.snapshot.lock();
        snapshot.calls -= 1;
        snapshot.last = Some(Instant::now());
    }
}

/// Leader, and the majority behind it, as this node knows them.
#[derive(Clone, Copy, Debug)]
pub(super) struct View {
    /// Node that won the last election that this node knows; `None` while an election is in progress.
    pub(super) leader: Option<u64>,
    /// True if this node leads and is the only voter.
    pub(super) is_only_voter: bool,
    /// Time since a majority last acknowledged a leader; `None`: not since this node was started.
    pub(super) acked: Option<Duration>,
}

impl View {
    /// Returns the leader if a majority has acknowledged one within `age_max`; else the reason.
    pub(super) fn leader(&self, age_max: Duration) -> Result<u64, String> {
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
                tracing::error!("this node is not ready: {}", self.hang_message(asked.elapsed()));
                answered = timeout_at(asked + self.ends_after, answer).await;
                if answered.is_ok() {
                    tracing::info!("Raft answers again after {:.0} s", asked.elapsed().as_secs_f64());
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
