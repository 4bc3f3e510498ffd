//! Decides which file moves to the object store next, or which cold file is collected, and why the others stay. The
//! worker and `kvadmin vlog gc explain` use the same decision.

use std::cmp::Ordering;
use std::fmt;
use std::time::Duration;

use kv_vfs::Space;

use super::options::{ColdOptions, DAY};
use crate::gc::{Eligibility, FileDecision, FileUsage, IneligibleReason};

/// Highest minimum age if the disk is nearly full.
const AGE_WHEN_FULL: Duration = Duration::from_secs(3600);
/// Share of the rate limit that moves use at `disk_percent`.
const RATE_SHARE_MIN: f64 = 0.25;

/// A segment file, with information that the manifest does not have.
#[derive(Clone, Debug)]
pub struct ColdCandidate {
    /// Contents.
    pub usage: FileUsage,
    /// True if the file is in the object store.
    pub is_cold: bool,
    /// Time since the last write. `None`: unknown, which counts as old enough.
    pub age: Option<Duration>,
    /// Number of recent reads.
    pub reads: u64,
    /// Reason why no job can take the file now, if there is one.
    pub obstacle: Option<IneligibleReason>,
    /// True if the file has so much garbage that GC will collect it.
    pub awaits_gc: bool,
    /// True if the file was recalled since the start.
    pub is_recalled: bool,
}

/// State of the store as a whole.
#[derive(Clone, Copy, Debug)]
pub struct ColdSituation {
    /// True if files may move at all.
    pub is_on: bool,
    /// Size and free space of the disk.
    pub space: Space,
    /// Free space below which the disk is nearly full, in bytes.
    pub nearly_full_bytes: u64,
    /// Time since the start, which has reset the counts of reads. `None`: unknown, which counts as long enough.
    pub uptime: Option<Duration>,
}

/// Decision on one file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ColdDecision {
    /// The file moves next.
    Move,
    /// The file may move, but others come first.
    Waiting,
    /// The file is cold, and stays so.
    Cold,
    /// The file is cold, and is collected next: at least half of it is garbage.
    Collect,
    /// No file moves: there is no object store, or all files were recalled.
    Off,
    /// Recovery or followers need the file.
    Needed(Eligibility),
    /// Another job has the file, or it is damaged.
    Obstacle(IneligibleReason),
    /// The file was recalled since the start.
    Recalled,
    /// GC will collect the file.
    Garbage,
    /// The live values are too short on average, and the long ones have too few of the bytes.
    ShortValues {
        /// Mean length in bytes.
        mean: u64,
        /// Minimum length in bytes.
        min: u64,
    },
    /// The file was written too recently.
    TooYoung {
        /// Time since the last write.
        age: Duration,
        /// Minimum time.
        min: Duration,
    },
    /// The disk is not full enough.
    DiskHasSpace {
        /// Used share of the disk, in percent.
        percent: u64,
        /// Share above which files move.
        max: u64,
    },
    /// The store has not counted reads for long enough.
    JustStarted {
        /// Remaining time.
        left: Duration,
    },
}

impl fmt::Display for ColdDecision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Move => write!(f, "moves to the object store next"),
            Self::Waiting => write!(f, "moves after files that are read less, or are older"),
            Self::Cold => write!(f, "cold: in the object store"),
            Self::Collect => write!(f, "cold, and collected next: at least half of it is garbage"),
            Self::Off => write!(f, "stays: cold.url is empty, or all files were recalled since the start"),
            Self::Needed(Eligibility::AboveFloor { .. }) => {
                write!(f, "stays: its log entries wait for a flush, or are not purged yet")
            }
            Self::Needed(standing) => write!(f, "stays: {}", FileDecision::Needed(*standing)),
            Self::Obstacle(reason) => write!(f, "stays: {}", FileDecision::Obstacle(reason.clone())),
            Self::Recalled => write!(f, "stays: recalled since the start"),
            Self::Garbage => write!(f, "stays: GC will collect it"),
            Self::ShortValues { mean, min } => {
                write!(f, "stays: most of its bytes are in values below {min} bytes; the mean is {mean}")
            }
            Self::TooYoung { age, min } => {
                write!(f, "stays: written {} s ago, the minimum is {} s", age.as_secs(), min.as_secs())
            }
            Self::DiskHasSpace { percent, max } => {
                write!(f, "stays: the disk is {percent} % full, files move above {max} %")
            }
            Self::JustStarted { left } => {
                write!(f, "stays for {} s more: reads are counted only since the start", left.as_secs())
            }
        }
    }
}

impl ColdDecision {
    /// Returns the text for a store with value disks.
    #[doc(hidden)]
    #[must_use]
    pub fn text_on_disks(&self) -> String {
        match self {
            Self::Move => "moves to a value disk next".into(),
            Self::Cold => "cold: on a value disk".into(),
            Self::Off => "stays: all files were recalled since the start".into(),
            Self::ShortValues { .. } => format!("{self}; it moves once the data directory is nearly full"),
            other => other.to_string(),
        }
    }
}

impl ColdSituation {
    fn is_nearly_full(&self) -> bool {
        self.space.available < self.nearly_full_bytes
    }
}

/// Returns the used share of a disk, in percent.
pub(super) fn used_percent(Space { available, total }: Space) -> u64 {
    (u128::from(total.saturating_sub(available)) * 100).div_ceil(total.max(1).into()) as u64
}

/// Returns the order in which two files move. Each comes with its result of [`has_long_values`].
pub(super) fn move_order(
    (a, is_a_long): (&ColdCandidate, Option<bool>),
    (b, is_b_long): (&ColdCandidate, Option<bool>),
) -> Ordering {
    let reads_per_byte = |file: &ColdCandidate| file.reads as f64 / file.usage.file_bytes.max(1) as f64;
    let by_reads = reads_per_byte(a).total_cmp(&reads_per_byte(b));
    is_b_long.cmp(&is_a_long).then(by_reads).then(b.age.cmp(&a.age))
}

/// Returns the decision on each candidate, in their order. At most one file is chosen, to move or to be collected. Moves
/// come first, because they free disk space.
///
/// Judges the lengths of values by their mean alone. A running store also measures files whose mean is too low.
#[must_use]
pub fn decide(
    candidates: &[ColdCandidate],
    options: &ColdOptions,
    situation: &ColdSituation,
) -> Vec<ColdDecision> {
    decide_measured(candidates, options, situation, &|_| Some(u64::MAX))
}

/// Returns true if the values of a file are long enough for a move. `None`: only a measurement can tell.
///
/// `short_bytes` includes dead values. So it stays an upper limit, and a file needs only one measurement.
pub(super) fn has_long_values(
    usage: &FileUsage,
    short_bytes: Option<u64>,
    options: &ColdOptions,
) -> Option<bool> {
    match usage.live_bytes.checked_div(usage.live_values) {
        Some(mean) if mean >= options.value_bytes_min => Some(true),
        _ => short_bytes.map(|bytes| bytes <= usage.live_bytes / 2),
    }
}

/// Does the work of [`decide`]. `short_bytes` returns the bytes of the short values in a file, if they are measured. A
/// file that needs a measurement is chosen only if no other one can move. The caller measures it, and decides again.
pub(super) fn decide_measured(
    candidates: &[ColdCandidate],
    options: &ColdOptions,
    situation: &ColdSituation,
    short_bytes: &dyn Fn(u64) -> Option<u64>,
) -> Vec<ColdDecision> {
    let is_long = |file: &ColdCandidate| has_long_values(&file.usage, short_bytes(file.usage.file), options);
    let first_decision = |file: &ColdCandidate| match file.is_cold {
        true => ColdDecision::Cold,
        false => reason_to_stay(file, is_long(file), options, situation).unwrap_or(ColdDecision::Waiting),
    };
    let mut decisions: Vec<ColdDecision> = candidates.iter().map(first_decision).collect();
    let waiting =
        candidates.iter().zip(&mut decisions).filter(|(_, decision)| **decision == ColdDecision::Waiting);
    let coldest = waiting.min_by(|(a, _), (b, _)| move_order((a, is_long(a)), (b, is_long(b))));
    if let Some((_, decision)) = coldest {
        *decision = ColdDecision::Move;
        return decisions;
    }
    if options.disks.is_some() {
        // There, the thresholds of local files apply: see `gc/cold_backlog.rs`.
        return decisions;
    }
    let collectable =
        candidates.iter().zip(&mut decisions).filter(|(file, _)| is_collectable(file, situation));
    if let Some((_, decision)) = collectable.min_by_key(|(file, _)| file.usage.live_bytes) {
        *decision = ColdDecision::Collect;
    }
    decisions
}

/// Returns the reason why a local file stays; `None` if it may move. `is_long`: the result of [`has_long_values`].
fn reason_to_stay(
    candidate: &ColdCandidate,
    is_long: Option<bool>,
    options: &ColdOptions,
    situation: &ColdSituation,
) -> Option<ColdDecision> {
    let ColdCandidate { usage, age, obstacle, .. } = candidate;
    let is_nearly_full = situation.is_nearly_full();
    let age_min = if is_nearly_full { options.age_min.min(AGE_WHEN_FULL) } else { options.age_min };
    let mean = usage.live_bytes.checked_div(usage.live_values);
    let percent = used_percent(situation.space);
    let moves_short_values = is_nearly_full && options.profile().takes_short_values;
    let left = situation.uptime.map(|uptime| options.age_min.min(DAY).saturating_sub(uptime));
    Some(match (obstacle, mean, *age) {
        _ if !situation.is_on => ColdDecision::Off,
        _ if usage.standing != Eligibility::Complete => ColdDecision::Needed(usage.standing),
        (Some(reason @ (IneligibleReason::Claimed | IneligibleReason::Damaged(_))), ..) => {
            ColdDecision::Obstacle(reason.clone())
        }
        _ if candidate.is_recalled => ColdDecision::Recalled,
        _ if candidate.awaits_gc || mean.is_none() => ColdDecision::Garbage,
        (_, Some(mean), _) if is_long == Some(false) && !moves_short_values => {
            ColdDecision::ShortValues { mean, min: options.value_bytes_min }
        }
        (.., Some(age)) if age < age_min => ColdDecision::TooYoung { age, min: age_min },
        _ if is_nearly_full => return None,
        _ if options.disk_percent > 0 && percent <= options.disk_percent => {
            ColdDecision::DiskHasSpace { percent, max: options.disk_percent }
        }
        _ => ColdDecision::JustStarted { left: left.filter(|left| !left.is_zero())? },
    })
}

/// Returns the minimum duration of an upload of so many bytes. Fast moves delay other calls. So the rate is low at
/// `disk_percent`, and grows linearly up to its limit on a nearly full disk.
pub(super) fn upload_time(
    bytes: u64,
    options: &ColdOptions,
    space: Space,
    nearly_full_bytes: u64,
) -> Duration {
    let free_at_begin = space.total / 100 * (100 - options.disk_percent);
    let fullness = match space.available {
        free if free <= nearly_full_bytes => 1.0,
        free if free >= free_at_begin => 0.0,
        free => (free_at_begin - free) as f64 / (free_at_begin - nearly_full_bytes) as f64,
    };
    let share = RATE_SHARE_MIN + (1.0 - RATE_SHARE_MIN) * fullness;
    match options.bytes_per_second_max {
        0 => Duration::ZERO,
        rate => Duration::from_secs_f64(bytes as f64 / (share * rate as f64)),
    }
}

/// Returns true if a cold file is worth a download, and the disk has space for its live values.
///
/// Header and footer of a value segment are no garbage here: a short file would come back and move again for ever. Files
/// without live values are dropped without a job.
fn is_collectable(candidate: &ColdCandidate, situation: &ColdSituation) -> bool {
    let ColdCandidate { usage, obstacle, .. } = candidate;
    situation.is_on
        && *obstacle == Some(IneligibleReason::Cold)
        && (1..=usage.value_bytes.unwrap_or(usage.bytes) / 2).contains(&usage.live_bytes)
        && situation.space.available.saturating_sub(usage.live_bytes) >= situation.nearly_full_bytes
}

#[cfg(test)]
#[path = "decide_tests.rs"]
mod tests;
