//! Log time on this node. Log time is the highest timestamp in the log, and decides which keys have expired.
//!
//! Log time counts real time ([`LogClock`]). The leader writes it into log entries. The other nodes continue it
//! from the entries that they receive, so that each can become the leader. If a key has expired and there are no
//! writes, the leader appends a timestamp entry, which is an entry without operations. A cluster without
//! times to live has no timestamp entries.

use std::sync::Arc;
use std::time::Duration;

use kv_api::admin::Problem;
use kv_api::blocking::run_blocking;
use kv_lsm::{ClockOffsets, LogClock, LogTime, Store};
use kv_vfs::Clock;
use parking_lot::Mutex;

/// Maximum difference, in seconds, by which the wall clock may be ahead of log time when a node starts: 30 days.
/// A clock that is further ahead may be wrong, and would expire all keys with a time to live.
const LEAP_MAX: LogTime = 30 * 86_400;

/// Source of log time. Clones share its state.
#[derive(Clone, Debug)]
pub(crate) struct NodeClock {
    store: Arc<Store>,
    clock: Arc<dyn Clock>,
    log_clock: Arc<Mutex<LogClock>>,
    /// True if the store had values that expire when the node started.
    had_expiring_values: bool,
}

impl NodeClock {
    pub(crate) fn new(store: Arc<Store>, clock: Arc<dyn Clock>) -> Self {
        let log_clock = LogClock::with_leap_max(store.log_time(), LEAP_MAX);
        let log_clock = log_clock.with_offsets(store.clock_offsets(), clock.boot_id());
        let had_expiring_values = store.has_expiring_values();
        let log_clock = Arc::new(Mutex::new(log_clock));
        let time = Self { store, clock, log_clock, had_expiring_values };
        // The first call reads the wall clock. Later jumps of that clock have no effect.
        time.stamp(None);
        time
    }

    /// Returns the log time for a new entry. `leads`: term in which this node leads.
    pub(crate) fn stamp(&self, leads: Option<u64>) -> LogTime {
        let applied = self.store.log_time();
        let mut log_clock = self.log_clock.lock();
        if let Some(term) = leads {
            log_clock.lead(term);
        }
        let since_boot = self.clock.since_boot();
        log_clock.reach(applied, since_boot);
        log_clock.now(self.clock.unix_ms(), since_boot)
    }

    /// Continues log time from timestamps of another leader, which this node has just received: pairs of term and
    /// time. Store the entries afterwards: if they make log time go back, that must be durable first. Otherwise,
    /// after a restart, keys of this leader could expire early.
    ///
    /// # Errors
    /// The clock offsets cannot be recorded.
    pub(crate) async fn follow(
        &self,
        timestamps: impl IntoIterator<Item = (u64, LogTime)>,
    ) -> Result<(), String> {
        {
            let since_boot = self.clock.since_boot();
            let mut log_clock = self.log_clock.lock();
            // Entries without a timestamp have the time 0.
            for (term, time) in timestamps.into_iter().filter(|(_, time)| *time > 0) {
                log_clock.follow(term, time, since_boot);
            }
        }
        self.record_offsets().await
    }

    /// Records the clock offsets if they have changed, so that log time continues after a restart.
    ///
    /// # Errors
    /// A failed write or sync.
    pub(crate) async fn record_offsets(&self) -> Result<(), String> {
        if self.offsets_to_record(self.store.clock_offsets()).is_none() {
            return Ok(());
        }
        let time = self.clone();
        let record = move || time.store.record_clock_offsets(|recorded| time.offsets_to_record(recorded));
        let recorded = run_blocking(record).await.map_err(|panic| panic.to_string())?;
        recorded.map_err(|error| format!("cannot record the clock offsets: {error}"))
    }

    fn offsets_to_record(&self, recorded: Option<ClockOffsets>) -> Option<ClockOffsets> {
        self.log_clock.lock().offsets_to_record(self.clock.unix_ms(), self.clock.since_boot(), recorded)
    }

    /// Sets log time to the wall clock of this leader, if that is ahead.
    pub(super) fn trust_clock(&self) {
        self.log_clock.lock().trust(self.clock.unix_ms(), self.clock.since_boot());
    }

    /// Returns a problem if the wall clock of this node, the leader `node`, was so far ahead at its start that log
    /// time has not followed it.
    pub(super) fn problem(&self, node: u64) -> Option<Problem> {
        let ahead = self.log_clock.lock().refused_leap(self.clock.unix_ms(), self.clock.since_boot());
        let ahead = ahead.filter(|_| self.had_expiring_values)?;
        let message = format!(
            "when node {node}, the leader, was started, its clock was {} ahead of log time: the node was off for so \
             long, or the clock is wrong. Keys with a time to live from before the start live longer by this time. \
             Set the clock if it is wrong. If it is right, make the cluster adopt it; this also shortens the time \
             to live of keys that were written since the start",
            format_minutes(ahead)
        );
        let command = Some("kvadmin cluster trust-clock".into());
        Some(Problem::new(Some(node), "clock", message).with_command(command).vouched())
    }

    /// Returns the wall clock, in seconds since 1970.
    pub(super) fn wall_clock(&self) -> LogTime {
        LogTime::try_from(self.clock.unix_ms() / 1000).unwrap_or(LogTime::MAX)
    }

    /// Returns the time by the wall clock, in seconds since 1970, at which log time reaches `time`.
    pub(crate) fn to_wall_clock(&self, time: LogTime) -> u64 {
        self.store.clock_offsets().unwrap_or_default().to_wall_clock(time)
    }
}

/// Formats a number of seconds for messages, rounded up to minutes.
pub(super) fn format_minutes(seconds: LogTime) -> humantime::FormattedDuration {
    humantime::format_duration(Duration::from_secs(u64::from(seconds).div_ceil(60) * 60))
}

#[cfg(test)]
#[path = "clock_tests.rs"]
mod tests;
