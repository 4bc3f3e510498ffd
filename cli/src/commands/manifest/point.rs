//! Points in the history: a number or a time of the command line, compared with change-sets.

use std::fmt;

use kv_manifest::history::HistoryStart;
use kv_vfs::{Clock as _, SystemClock};

use crate::args::NumberOrTime;
use crate::timeline::{ChangeStamp, TimelineGap, TimelineStep};
use crate::views;

/// A point in the history.
#[derive(Clone, Copy, Debug)]
pub enum HistoryPoint {
    /// The change-set with this number.
    Number(u64),
    /// All change-sets of this second since 1970.
    Second(u64),
}

/// Returns the present second since 1970. The node runs on the machine that has its directory, so its clock is ours.
pub fn present_second() -> u64 {
    SystemClock::default().unix_ms() / 1000
}

impl HistoryPoint {
    /// Resolves an argument. Warns if it is a date without a zone.
    pub fn new(given: NumberOrTime) -> Self {
        match given {
            NumberOrTime::Number(number) => Self::Number(number),
            NumberOrTime::Time(time) => {
                time.warn_of_zone();
                Self::Second(time.seconds(present_second()))
            }
        }
    }

    /// Returns a start from which a reader knows the state before this point.
    pub fn start(self) -> HistoryStart {
        match self {
            Self::Number(number) => HistoryStart::Number(number),
            Self::Second(second) => HistoryStart::UnixMs(second.saturating_mul(1000)),
        }
    }

    /// Returns true if the change-set is later than this point.
    pub fn is_before(self, change: ChangeStamp) -> bool {
        match self {
            Self::Number(number) => number < change.number,
            Self::Second(second) => second < change.unix_ms / 1000,
        }
    }

    /// Returns true if the change-set is earlier than this point.
    pub fn is_after(self, change: ChangeStamp) -> bool {
        match self {
            Self::Number(number) => number > change.number,
            Self::Second(second) => second > change.unix_ms / 1000,
        }
    }

    /// Returns true if one of the missing change-sets may be the last one up to this point.
    pub fn is_in(self, gap: TimelineGap) -> bool {
        match self {
            Self::Number(number) => (gap.first..=gap.last).contains(&number),
            Self::Second(second) => (gap.from_unix_ms / 1000..gap.to_unix_ms / 1000).contains(&second),
        }
    }

    /// Returns the reason why the history lacks this point, if it lies just before the step.
    pub fn why_missing_before(self, step: &TimelineStep) -> Option<String> {
        if !self.is_before(step.stamp()) {
            return None;
        }
        match step.gap {
            Some(gap) => self.is_in(gap).then(|| format!("{self} is in a gap of the history: {gap}")),
            None => step
                .is_first
                .then(|| format!("{self} is before the history, which begins with {}", step.stamp())),
        }
    }
}

impl fmt::Display for HistoryPoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Number(number) => write!(f, "change-set {number}"),
            Self::Second(second) => f.write_str(&views::seconds(*second)),
        }
    }
}
