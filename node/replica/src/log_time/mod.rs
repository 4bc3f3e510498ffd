//! Keeps log time up to date: for writes with a time to live, for reads of keys that may have expired, for
//! compaction, and for the other nodes.
//!
//! Log time is the highest timestamp in the log. It decides on all nodes which keys have expired. If there
//! are no writes, the leader advances it with timestamp entries, which have no operations.

pub(crate) mod clock;

use std::sync::Arc;
use std::time::Duration;

use kv_api::KvError;
use kv_lsm::LogTime;
use tokio::time::Instant;

use self::clock::format_minutes;
use crate::raft::Core;

/// Target of the log messages. Filters in `RUST_LOG` depend on it.
const LOG: &str = "kvnode::raft::log_time";
/// Time between two checks for expired data that compaction could remove.
const RECLAIM_INTERVAL: Duration = Duration::from_secs(10);
/// Time between two checks of the clocks.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Time without a timestamp, in seconds, after which the leader appends a timestamp entry if there are values that
/// expire. A node that was down continues log time from the last timestamp, so it can lag by this time.
const TIMESTAMP_INTERVAL: LogTime = 60;

/// Source of log time for writes, and the job that advances it while there are none.
#[derive(Clone)]
pub(crate) struct Timekeeper {
    core: Arc<Core>,
}

impl Timekeeper {
    pub(crate) fn new(core: Arc<Core>) -> Self {
        Self { core }
    }

    /// Returns the log time for a new write; times to live count from it.
    pub(crate) async fn log_time(&self) -> Result<LogTime, KvError> {
        let term = self.core.leading_term().ok_or_else(|| self.core.not_leading())?;
        self.core.wait_term_applied(term).await?;
        let now = self.core.time().stamp(Some(term));
        // If log time went back when this node became the leader, that must be durable before a value depends on it.
        self.core.time().record_offsets().await.map_err(KvError::unavailable)?;
        if self.core.leading_term() == Some(term) { Ok(now) } else { Err(self.core.not_leading()) }
    }

    /// Sets log time to the clock of this leader, however far the clock is ahead.
    pub(crate) async fn trust_clock(&self) -> Result<(), KvError> {
        let (log_time, clock) = (self.log_time().await?, self.core.time().wall_clock());
        if clock < log_time {
            return Err(KvError::invalid(format!(
                "log time is {} ahead of the leader's clock, and never goes back; times to live keep their \
                 length",
                format_minutes(log_time - clock)
            )));
        }
        self.core.time().trust_clock();
        // This timestamp entry sets log time on all nodes.
        self.core.write_timestamp().await?;
        // Clients see times of expiry by the recorded offsets.
        self.core.time().record_offsets().await.map_err(KvError::unavailable)
    }

    /// Records the clock offsets of this node when they change. While this node leads, also appends timestamp
    /// entries: when a part of a table has expired, so that compaction can remove this part, and after
    /// `TIMESTAMP_INTERVAL`. Reports if log time has not followed the clock of this leader. Runs until aborted.
    pub(crate) async fn run(self) {
        let mut last_check = Instant::now();
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            if let Err(error) = self.core.time().record_offsets().await {
                tracing::warn!(target: LOG, "{error}; after a restart, keys may expire early or late");
            }
            let Some(term) = self.core.leading_term() else {
                self.core.health().set_problems("clock", Vec::new());
                continue;
            };
            let now = self.core.time().stamp(Some(term));
            let problem = self.core.time().problem(self.core.id());
            self.core.health().set_problems("clock", problem.into_iter().collect());
            let is_outdated = now.saturating_sub(self.core.store().log_time()) >= TIMESTAMP_INTERVAL;
            if is_outdated && self.core.store().has_expiring_values() {
                drop(self.core.propose_timestamp());
            }
            if last_check.elapsed() < RECLAIM_INTERVAL {
                continue;
            }
            last_check = Instant::now();
            if self.core.store().next_expiry().is_some_and(|next| next <= now) {
                self.core.advance_log_time().await;
            }
        }
    }
}
