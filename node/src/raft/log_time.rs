//! Keeps log time up to date: for writes with a time to live, for reads of keys that may have expired, for
//! compaction, and for the other nodes.
//!
//! Log time is the highest timestamp in the log. It decides on all nodes which keys have expired. If there
//! are no writes, the leader advances it with timestamp entries, which have no operations.

use std::time::Duration;

use kv_api::KvError;
use kv_lsm::LogTime;
use kv_vlog::Expiry;
use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::{RaftMetrics, ServerState};
use tokio::time::Instant;

use super::node::RaftNode;
use super::node_clock::format_minutes;
use super::types::TypeConfig;

/// Time between two checks for expired data that compaction could remove.
const RECLAIM_INTERVAL: Duration = Duration::from_secs(10);
/// Time between two checks of the clocks.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Time without a timestamp, in seconds, after which the leader appends a timestamp entry if there are values that
/// expire. A node that was down continues log time from the last timestamp, so it can lag by this time.
const TIMESTAMP_INTERVAL: LogTime = 60;
/// Maximum time that a read waits for a timestamp entry. A leader that is cut off from the others cannot
/// commit the entry.
const TIMESTAMP_DEADLINE: Duration = Duration::from_secs(1);
/// Lag of log time, in seconds, above which a read also waits for a timestamp entry that another read has
/// started. Log time can lag this far after a time without new entries, for example while all nodes were
/// down.
const BEHIND_MAX: u64 = 10;
/// Maximum time in which a new leader must apply the entries of its predecessors.
const READY_DEADLINE: Duration = Duration::from_secs(5);

impl RaftNode {
    /// Returns the log time for a new write; times to live count from it.
    ///
    /// # Errors
    /// This node does not lead, or could not apply the entries of earlier leaders in time. It needs them,
    /// because their timestamps may be ahead of its clock.
    pub async fn log_time(&self) -> Result<LogTime, KvError> {
        let term = self.leading_term().ok_or_else(|| self.not_leading())?;
        // A new leader begins with an entry of its own term. Once this entry is applied, all earlier ones are,
        // too.
        if self.store().applied().is_none_or(|at| at.term < term) {
            let wait = self.raft().wait(Some(READY_DEADLINE));
            let is_ready_or_replaced = |now: &RaftMetrics<TypeConfig>| {
                let applied = now.last_applied.as_ref();
                applied.is_some_and(|id| id.committed_leader_id().term >= term) || now.current_term > term
            };
            let waited = wait.metrics(is_ready_or_replaced, "a new leader is ready").await;
            waited.map_err(|error| KvError::Unavailable(error.to_string()))?;
        }
        let now = self.time().stamp(Some(term));
        // If log time went back when this node became the leader, that must be durable before a value depends on it.
        self.time().record_offsets().await.map_err(KvError::Unavailable)?;
        if self.leading_term() == Some(term) { Ok(now) } else { Err(self.not_leading()) }
    }

    /// Sets log time to the clock of this leader, however far the clock is ahead. This shortens the time to live
    /// of all keys by the difference.
    ///
    /// # Errors
    /// Another node leads, log time is ahead of the clock, or the timestamp entry cannot be written.
    pub async fn trust_clock(&self) -> Result<(), KvError> {
        let (log_time, clock) = (self.log_time().await?, self.time().wall_clock());
        if clock < log_time {
            return Err(KvError::Invalid(format!(
                "log time is {} ahead of the leader's clock, and never goes back; times to live keep their \
                 length",
                format_minutes(log_time - clock)
            )));
        }
        self.time().trust_clock();
        // This timestamp entry sets log time on all nodes.
        self.write(Vec::new()).await.map(drop)
    }

    /// Moves log time forward before a read, if a key has expired by the clock but not by log time. Does
    /// nothing on a follower. One caller appends a timestamp entry and waits for it. Concurrent callers use
    /// the current log time if it is recent enough; else they wait for the same entry.
    pub(super) async fn advance_log_time(&self) {
        if !self.store().has_expiring_values() {
            return;
        }
        let Some(term) = self.leading_term() else { return };
        let now = self.time().stamp(Some(term));
        if !self.store().expires_until(now) {
            return;
        }
        let (now, log_time) = (u64::from(now), u64::from(self.store().log_time()));
        // If the entry is not written by the deadline, it stays in progress, and later reads start no other
        // one.
        if let Some(writing) = self.propose_timestamp() {
            let _ = tokio::time::timeout(TIMESTAMP_DEADLINE, writing).await;
        } else if now > log_time + BEHIND_MAX {
            let _ = tokio::time::timeout(TIMESTAMP_DEADLINE, self.time().timestamp_in_progress.lock()).await;
        }
    }

    /// Proposes a timestamp entry, unless one is in progress. Returns the task that waits until it is
    /// written.
    fn propose_timestamp(&self) -> Option<tokio::task::JoinHandle<()>> {
        let guard = self.time().timestamp_in_progress.clone().try_lock_owned().ok()?;
        let node = self.clone();
        Some(tokio::spawn(async move {
            let _guard = guard;
            let writing = async {
                node.disk.admit_blank(node.store()).await?;
                node.write(Vec::new()).await
            };
            if let Err(error) = writing.await {
                tracing::debug!(%error, "cannot append a timestamp entry; expired keys may stay visible \
                     longer");
            }
        }))
    }

    /// Records the clock offsets of this node when they change. While this node leads, also appends timestamp
    /// entries: when a part of a table has expired, so that compaction can remove this part, and after
    /// `TIMESTAMP_INTERVAL`. Reports if log time has not followed the clock of this leader. Runs until aborted.
    pub(super) async fn run_expiry_timer(self) {
        let mut last_check = Instant::now();
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            if let Err(error) = self.time().record_offsets().await {
                tracing::warn!("{error}; after a restart, keys may expire early or late");
            }
            let Some(term) = self.leading_term() else {
                self.set_problems("clock", Vec::new());
                continue;
            };
            let now = self.time().stamp(Some(term));
            self.set_problems("clock", self.time().problem(self.id()).into_iter().collect());
            let is_outdated = now.saturating_sub(self.store().log_time()) >= TIMESTAMP_INTERVAL;
            if is_outdated && self.store().has_expiring_values() {
                drop(self.propose_timestamp());
            }
            if last_check.elapsed() < RECLAIM_INTERVAL {
                continue;
            }
            last_check = Instant::now();
            if self.store().next_expiry().is_some_and(|next| next <= now) {
                self.advance_log_time().await;
            }
        }
    }

    /// Returns the time at which a value expires, by the wall clock of this node, in seconds since 1970; `None`:
    /// never.
    #[must_use]
    pub fn expires_at(&self, expires: Expiry) -> Option<u64> {
        expires.time().map(|time| self.wall_clock_at(time))
    }

    /// Converts a log time to the wall clock of this node, in seconds since 1970.
    pub(crate) fn wall_clock_at(&self, time: LogTime) -> u64 {
        self.time().to_wall_clock(time)
    }

    /// Returns the log time by the clock of this node. The log may be behind it, because it only advances with entries.
    #[must_use]
    pub fn log_clock(&self) -> LogTime {
        self.time().stamp(None)
    }

    /// Returns the term in which this node leads, as far as it knows.
    pub(super) fn leading_term(&self) -> Option<u64> {
        let metrics = self.raft().metrics();
        let now = metrics.borrow_watched();
        (now.state == ServerState::Leader).then_some(now.current_term)
    }

    /// Returns the error that sends a client to the leader.
    pub(super) fn not_leading(&self) -> KvError {
        let metrics = self.raft().metrics();
        let now = metrics.borrow_watched();
        let member = |id: u64| Some((id, now.membership_config.membership().get_node(&id)?.addr.clone()));
        let leader = now.current_leader.filter(|id| *id != now.id);
        KvError::NotLeader { leader: leader.and_then(member) }
    }
}
