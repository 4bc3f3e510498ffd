//! Log time: the timestamps of log entries.
//!
//! The file `CLOCK` records the differences between log time and the clocks of a machine. With them, log time
//! continues after a restart.

use std::path::Path;
use std::time::Duration;
use std::{fmt, io};

use kv_manifest::names::CLOCK;
use kv_manifest::replace_file;
use kv_vfs::{Vfs, planted_bug};
use kv_vlog::LogTime;

/// Change of an offset, in milliseconds, above which [`ClockOffsets`] are recorded again.
const OFFSET_STEP_MS: i64 = 2_000;
/// Maximum error of a recorded `wall_offset_ms`: `OFFSET_STEP_MS`, and a second until a change is noticed.
const WALL_ERROR_MS: i64 = OFFSET_STEP_MS + 1_000;

/// Computes log time, which counts real time. So no value expires before its time to live has passed,
/// whatever the wall clock does.
///
/// Log time advances with the time since the machine was booted ([`kv_vfs::Clock::since_boot`]). The wall clock
/// only measures the time in which that one was not counted: when the machine was off. At the first call of
/// [`LogClock::now`], log time is
///
/// | recorded [`ClockOffsets`] | log time |
/// |---|---|
/// | of the same boot | `since_boot + boot_offset`, as if the process had not ended |
/// | of another boot or machine | `wall clock - wall_offset - 3 s`, because a recorded offset may be 3 s off |
/// | none | the wall clock |
///
/// but never less than the last timestamp in the log.
///
/// In a cluster, the leader computes log time. The other nodes continue it ([`LogClock::follow`]), so that each
/// can become the leader. Then log time never runs ahead:
/// 1. A node's log time is at most that of the leader whose entries it has received last.
/// 2. So it is at most the log time by which any of the values in its log got their expiry.
#[derive(Debug, Default)]
pub struct LogClock {
    /// Last timestamp in the log before the first call of [`LogClock::now`].
    last: LogTime,
    /// See [`LogClock::with_leap_max`].
    leap_max: Option<LogTime>,
    /// Offsets that an earlier process has recorded.
    recorded: Option<ClockOffsets>,
    boot_id: Option<u128>,
    /// Log time minus time since boot, in milliseconds; `None` before the first call of [`LogClock::now`].
    boot_offset_ms: Option<i64>,
    /// True if the wall clock was too far ahead at the first call.
    has_refused_leap: bool,
    /// Term of the leader from which this clock has its time; 0: none since the start.
    term: u64,
    /// Newest timestamp of this leader, and the time since boot in milliseconds when it was received.
    newest: Option<(LogTime, i64)>,
}

impl LogClock {
    /// Creates a clock that continues from a log time.
    #[must_use]
    pub fn new(time: LogTime) -> Self {
        Self { last: time, ..Self::default() }
    }

    /// Creates a clock that continues from a log time. If the wall clock is more than `leap_max` seconds
    /// ahead, it may be wrong. Log time then continues from `time`. If `time` is 0, the log has no time yet, and
    /// there is no limit.
    #[must_use]
    pub fn with_leap_max(time: LogTime, leap_max: LogTime) -> Self {
        Self { leap_max: (time > 0).then_some(leap_max), ..Self::new(time) }
    }

    /// Continues with the offsets that an earlier process has recorded. `boot_id` is that of the machine now.
    #[must_use]
    pub fn with_offsets(self, recorded: Option<ClockOffsets>, boot_id: Option<u128>) -> Self {
        Self { recorded, boot_id, ..self }
    }

    /// Returns the log time for a new entry, given the current wall clock in milliseconds since 1970, and the
    /// current time since boot. The wall clock only matters at the first call.
    pub fn now(&mut self, unix_ms: u64, since_boot: Duration) -> LogTime {
        let offset = self.offset(unix_ms, since_boot);
        if planted_bug::is("log time follows the wall clock") {
            return to_log_time(to_ms(unix_ms)).max(self.last);
        }
        to_log_time(millis(since_boot).saturating_add(offset))
    }

    /// Makes log time jump to the wall clock, if that is ahead, however far. Call this only if an operator has
    /// confirmed the wall clock: the time to live of all values ends earlier by the difference.
    pub fn trust(&mut self, unix_ms: u64, since_boot: Duration) -> LogTime {
        let offset = self.offset(unix_ms, since_boot);
        self.boot_offset_ms = Some(offset.max(to_ms(unix_ms).saturating_sub(millis(since_boot))));
        self.has_refused_leap = false;
        self.now(unix_ms, since_boot)
    }

    /// Notes that this node leads in `term`. It then ignores timestamps of earlier leaders.
    pub fn lead(&mut self, term: u64) {
        if term <= self.term {
            return;
        }
        self.term = term;
        // The clock of the last leader may have run slower than this one.
        // Then this clock is ahead of the last leader, whose log time was below the end of its last second.
        if let (Some(offset), Some((time, received_ms))) = (&mut self.boot_offset_ms, self.newest.take()) {
            *offset = (*offset).min((i64::from(time) + 1) * 1000 - received_ms);
        }
    }

    /// Notes that an entry with the timestamp `time` was received now from another leader. `term` is that of the
    /// entry.
    ///
    /// The log time of this leader is at least `time`. If the entry is the first one of a term, its leader may be
    /// behind the previous one, for example by the latency of the network. Then this clock goes back, too:
    /// otherwise it would be ahead of the time by which this leader lets values expire.
    pub fn follow(&mut self, term: u64, time: LogTime, since_boot: Duration) {
        // An entry that is sent again says nothing about the current time.
        if term < self.term || (term == self.term && self.newest.is_some_and(|(newest, _)| time <= newest)) {
            return;
        }
        self.newest = Some((time, millis(since_boot)));
        if term > self.term {
            let offset = i64::from(time) * 1000 - millis(since_boot);
            (self.term, self.boot_offset_ms, self.has_refused_leap) = (term, Some(offset), false);
        } else {
            self.reach(time, since_boot);
        }
    }

    /// Notes that log time has reached `time`.
    pub fn reach(&mut self, time: LogTime, since_boot: Duration) {
        let offset = i64::from(time) * 1000 - millis(since_boot);
        match &mut self.boot_offset_ms {
            Some(now) => *now = offset.max(*now),
            None => self.last = self.last.max(time),
        }
    }

    /// Returns the seconds by which the wall clock is ahead, if it is so far ahead that log time has not followed
    /// it at the start ([`LogClock::with_leap_max`]). `None` once the wall clock was set right, or the log time is
    /// that of another leader.
    pub fn refused_leap(&mut self, unix_ms: u64, since_boot: Duration) -> Option<LogTime> {
        let now = self.now(unix_ms, since_boot);
        let ahead = to_log_time(self.by_wall_clock(unix_ms)).checked_sub(now)?;
        (self.has_refused_leap && self.leap_max.is_some_and(|leap| ahead > leap)).then_some(ahead)
    }

    /// Returns the offsets to record, or `None` if `recorded` is good enough. A recorded `boot_offset` is never
    /// too high, so a restart does not advance log time.
    pub fn offsets_to_record(
        &mut self,
        unix_ms: u64,
        since_boot: Duration,
        recorded: Option<ClockOffsets>,
    ) -> Option<ClockOffsets> {
        let boot_offset_ms = self.offset(unix_ms, since_boot);
        let log_ms = millis(since_boot).saturating_add(boot_offset_ms);
        let wall_offset_ms = to_ms(unix_ms).saturating_sub(log_ms);
        let now = ClockOffsets { boot_id: self.boot_id, boot_offset_ms, wall_offset_ms };
        let Some(old) = recorded.filter(|old| old.boot_id == self.boot_id) else { return Some(now) };
        let is_near = |old: i64, now: i64| old.abs_diff(now) <= OFFSET_STEP_MS.unsigned_abs();
        let is_too_high = old.boot_offset_ms > boot_offset_ms;
        let is_good = !is_too_high && is_near(old.boot_offset_ms, boot_offset_ms);
        let has_wall_offset = is_near(old.wall_offset_ms, wall_offset_ms);
        // Each new leader can be a little behind the previous one. Record a lower offset, so that this rarely needs
        // another write.
        let boot_offset_ms = if is_too_high { boot_offset_ms - OFFSET_STEP_MS / 2 } else { boot_offset_ms };
        // Keep the offset of the wall clock while it is good enough: users see expiry times that depend on it.
        let wall_offset_ms = if has_wall_offset { old.wall_offset_ms } else { wall_offset_ms };
        (!is_good || !has_wall_offset).then_some(ClockOffsets { boot_offset_ms, wall_offset_ms, ..now })
    }

    /// Returns log time minus time since boot, in milliseconds. The first call determines it.
    fn offset(&mut self, unix_ms: u64, since_boot: Duration) -> i64 {
        if let Some(offset) = self.boot_offset_ms {
            return offset;
        }
        let at_least = i64::from(self.last) * 1000 - millis(since_boot);
        let same_boot = self.recorded.filter(|old| old.boot_id.is_some() && old.boot_id == self.boot_id);
        let offset = match same_boot {
            Some(recorded) => recorded.boot_offset_ms.max(at_least),
            None => {
                let by_wall_clock = self.by_wall_clock(unix_ms).saturating_sub(millis(since_boot));
                let leap_ms = by_wall_clock.saturating_sub(at_least);
                self.has_refused_leap = self.leap_max.is_some_and(|leap| leap_ms > i64::from(leap) * 1000);
                if self.has_refused_leap { at_least } else { by_wall_clock.max(at_least) }
            }
        };
        *self.boot_offset_ms.insert(offset)
    }

    /// Returns the log time in milliseconds that the wall clock and the recorded offset give.
    fn by_wall_clock(&self, unix_ms: u64) -> i64 {
        let offset = self.recorded.map_or(0, |old| old.wall_offset_ms.saturating_add(WALL_ERROR_MS));
        to_ms(unix_ms).saturating_sub(offset)
    }
}

fn to_ms(unix_ms: u64) -> i64 {
    i64::try_from(unix_ms).unwrap_or(i64::MAX)
}

fn millis(time: Duration) -> i64 {
    i64::try_from(time.as_millis()).unwrap_or(i64::MAX)
}

/// Converts milliseconds to log time. The result is 0 before 1970, and the maximum from 2106 on.
fn to_log_time(ms: i64) -> LogTime {
    LogTime::try_from(ms.max(0) / 1000).unwrap_or(LogTime::MAX)
}

/// Limit for the length of `CLOCK` in bytes.
const BYTES_MAX: u64 = 4096;

/// Differences between log time and the clocks of a machine, in milliseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClockOffsets {
    /// Boot to which `boot_offset_ms` belongs ([`kv_vfs::Clock::boot_id`]).
    pub boot_id: Option<u128>,
    /// Log time minus time since boot.
    pub boot_offset_ms: i64,
    /// Wall clock minus log time.
    pub wall_offset_ms: i64,
}

impl ClockOffsets {
    /// Converts a log time to seconds since 1970.
    #[must_use]
    pub fn to_wall_clock(&self, time: LogTime) -> u64 {
        u64::from(time).saturating_add_signed(self.wall_offset_ms.saturating_add(500).div_euclid(1000))
    }

    /// Reads the file `CLOCK` in `dir`; returns `None` if it does not exist or is damaged. Without it, log time
    /// continues less exactly ([`crate::LogClock`]), which is no reason to refuse the data.
    ///
    /// # Errors
    /// The file cannot be read.
    pub fn read(vfs: &dyn Vfs, dir: &Path) -> io::Result<Option<Self>> {
        let path = dir.join(CLOCK);
        if !vfs.exists(&path)? {
            return Ok(None);
        }
        let offsets = match vfs.read_all(&path, BYTES_MAX) {
            Err(error) if error.kind() != io::ErrorKind::InvalidData => return Err(error),
            bytes => bytes.ok().and_then(|bytes| Self::parse(&bytes)),
        };
        if offsets.is_none() {
            tracing::warn!("{} is damaged, and is ignored: keys may expire late", path.display());
        }
        Ok(offsets)
    }

    /// Writes the file `CLOCK` in `dir`. Durable on return. After a crash, the file has the old or the new
    /// contents.
    ///
    /// # Errors
    /// A failed write or sync. The next call writes a new file.
    pub fn write(&self, vfs: &dyn Vfs, dir: &Path) -> io::Result<()> {
        replace_file(vfs, dir, CLOCK, self.to_string().as_bytes())
    }

    /// Parses the contents of the file; returns `None` if they are damaged.
    fn parse(bytes: &[u8]) -> Option<Self> {
        let text = std::str::from_utf8(bytes).ok()?;
        let field = |name: &str| text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        let boot_id = match field("boot") {
            Some(id) => Some(u128::from_str_radix(id, 16).ok()?),
            None => None,
        };
        let number = |name: &str| field(name)?.parse().ok();
        let offsets = Self {
            boot_id,
            boot_offset_ms: number("boot_offset_ms")?,
            wall_offset_ms: number("wall_offset_ms")?,
        };
        // The whole file must be what `write` writes for these offsets. So its CRC is checked, too.
        (offsets.to_string() == text).then_some(offsets)
    }
}

/// Formats the contents of the file `CLOCK`.
impl fmt::Display for ClockOffsets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let boot = self.boot_id.map(|id| format!("boot {id:032x}\n")).unwrap_or_default();
        let Self { boot_offset_ms, wall_offset_ms, .. } = self;
        let fields = format!("{boot}boot_offset_ms {boot_offset_ms}\nwall_offset_ms {wall_offset_ms}\n");
        writeln!(f, "{fields}crc {:08x}", crc32fast::hash(fields.as_bytes()))
    }
}

#[cfg(test)]
mod tests;
