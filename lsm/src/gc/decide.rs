//! Decides which segment files GC collects next, and why it leaves the others alone: [`decide`]. GC and
//! `kvadmin vlog gc explain` use the same decision.
//!
//! The worker lowers the limits of [`GcOptions`] while much space is unused (`disk_usage.rs`). Files without live values
//! are also deleted without a GC job: see `store/purge.rs`.

use std::collections::VecDeque;
use std::fmt;
use std::time::Duration;

use kv_vfs::planted_bug;
use kv_vlog::format::{GROUP_HEADER_BYTES, RECORD_HEADER_BYTES, round_up};

use super::usage::{Eligibility, FileUsage, remap_bytes};

/// Maximum number of values that one GC job copies, unless one file holds more. The job needs up to 180 bytes
/// of memory for each value.
pub const VALUES_MAX: u64 = 512 << 10;
/// Number of files among which a job is chosen after one that gains nothing. With all of them, a plan would take quadratic time.
const RETRIED_FILES_MAX: usize = 16;

/// Minimum share of garbage in urgent mode. With less, GC would copy files again and again, and free almost
/// nothing.
pub(super) const EMERGENCY_RATIO_MIN: f64 = 0.02;

/// Minimum length of a file: header, one group and footer.
const FIXED_BYTES: i64 = 3 * kv_vfs::BLOCK as i64;

/// A value file, with information that the manifest does not have.
#[derive(Clone, Debug)]
pub struct Candidate {
    /// Contents.
    pub usage: FileUsage,
    /// Time since the file was completed. `None`: unknown, which counts as old enough.
    pub age: Option<Duration>,
    /// Reason why the file cannot be collected now, if there is one.
    pub obstacle: Option<IneligibleReason>,
}

/// Reason why a file cannot be collected now, although it is complete ([`Eligibility::Complete`]).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum IneligibleReason {
    /// A GC job is collecting the file, it is moving to or from the object store, or a backup or transfer will read it.
    Claimed,
    /// A running compaction may write tables with new pointers to this file, in place of pointers to values that
    /// GC has moved there.
    AwaitsCompaction,
    /// The file could not be read.
    Damaged(String),
    /// The file is in the object store. Only the worker for cold files collects it.
    Cold,
}

/// Limits for GC jobs.
#[derive(Clone, Copy, Debug)]
pub struct SpaceLimits {
    /// Free space on the file system, in bytes.
    pub available_bytes: u64,
    /// Size of the file system, in bytes.
    pub total_bytes: u64,
    /// Approximate maximum length of a new file. A new file is longer only if the live values of one old file
    /// need it.
    pub output_bytes_max: u64,
    /// Maximum length of a group in bytes, unless one value is longer.
    pub group_bytes_max: u64,
}

impl SpaceLimits {
    /// Returns the free space below which a server should refuse writes, in bytes: two segments
    /// (`output_bytes_max`), and twice `reserve_bytes`, once for writes in progress and once for the space
    /// that GC jobs leave free.
    #[must_use]
    pub fn write_reserve_bytes(&self, options: &GcOptions) -> u64 {
        self.output_bytes_max.saturating_add(options.reserve_bytes).saturating_mul(2)
    }
}

/// Urgency.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Priority {
    /// Collect files with much garbage when they are old enough.
    Normal,
    /// Urgent mode: collect all files with at least 2 % garbage, regardless of their age. Used if disk space
    /// is low, and for manual runs.
    Emergency,
}

/// Decision on one file.
#[derive(Clone, Debug, PartialEq)]
pub enum FileDecision {
    /// The file is collected next.
    Chosen,
    /// The file may be collected, but did not fit into the next job: files with more garbage come first.
    Waiting,
    /// The file is not eligible; see [`Eligibility`].
    Needed(Eligibility),
    /// The file is eligible, but cannot be collected now; see [`IneligibleReason`].
    Obstacle(IneligibleReason),
    /// The file has not been complete for long enough.
    TooYoung {
        /// Time since the file was completed.
        age: Duration,
        /// Minimum time.
        min: Duration,
    },
    /// The file's share of garbage is too small.
    BelowRatio {
        /// Share of garbage.
        ratio: f64,
        /// Minimum share.
        min: f64,
    },
    /// Copying the live values of the file would free no space.
    NothingGained,
    /// There is not enough free space for the new file.
    NoRoom {
        /// Free bytes that the job needs, the reserve included.
        needed: u64,
        /// Free bytes.
        available: u64,
    },
}

/// Garbage of a file, as far as the decision on it tells.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub enum FileGarbage {
    /// All bytes to which no table points.
    #[default]
    Unreferenced,
    /// The share by which GC has decided. It includes the headers that a copy saves.
    Percent(f64),
    /// The file is still a part of the log, so tables may not point to all of its live values yet.
    Unknown,
}

impl FileGarbage {
    /// Returns the garbage by a decision.
    #[must_use]
    pub fn of(decision: &FileDecision) -> Self {
        match decision {
            FileDecision::Needed(
                Eligibility::Active | Eligibility::AboveFloor { .. } | Eligibility::Replayed,
            ) => Self::Unknown,
            FileDecision::BelowRatio { ratio, .. } => Self::Percent(ratio * 100.0),
            _ => Self::Unreferenced,
        }
    }
}

impl fmt::Display for FileDecision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Chosen => write!(f, "collected next"),
            Self::Waiting => write!(f, "waits until files with more garbage are collected"),
            Self::Needed(Eligibility::Complete) => write!(f, "complete"),
            Self::Needed(Eligibility::Active) => write!(f, "active: the log is written into it"),
            Self::Needed(Eligibility::AboveFloor { last_index }) => {
                write!(f, "has log entries up to {last_index} that are not purged yet")
            }
            Self::Needed(Eligibility::Replayed) => write!(f, "recovery reads the log from this file on"),
            Self::Obstacle(IneligibleReason::Claimed) => {
                write!(f, "is being collected, or a backup or transfer holds it")
            }
            Self::Obstacle(IneligibleReason::Cold) => {
                write!(f, "is cold: it is collected at 50 % garbage, or on a value disk like a local file")
            }
            Self::Obstacle(IneligibleReason::AwaitsCompaction) => {
                write!(f, "waits for a compaction that may redirect pointers to this file")
            }
            Self::Obstacle(IneligibleReason::Damaged(why)) => write!(f, "cannot be read: {why}"),
            Self::TooYoung { age, min } => {
                write!(f, "too young: complete for {:.1} s of {:.1} s", age.as_secs_f64(), min.as_secs_f64())
            }
            Self::BelowRatio { ratio, min } => {
                let (ratio, min) = (ratio * 100.0, min * 100.0);
                write!(f, "below ratio: {ratio:.1} % is garbage, the minimum is {min:.1} %")
            }
            Self::NothingGained => write!(f, "nothing gained: a new file would be as long"),
            Self::NoRoom { needed, available } => {
                write!(f, "no room: needs {needed} free bytes, the reserve included; {available} are free")
            }
        }
    }
}

/// Decision on all files.
#[derive(Clone, Debug, PartialEq)]
pub struct Decision {
    /// Urgency.
    pub priority: Priority,
    /// The next GC job; `None` if no file can be collected, or none is worth it.
    pub plan: Option<Plan>,
    /// Number of each file, and the decision on it, in the order of the candidates.
    pub verdicts: Vec<(u64, FileDecision)>,
}

/// Returns the urgency by the free disk space.
#[must_use]
pub fn priority(options: &GcOptions, limits: &SpaceLimits) -> Priority {
    if limits.available_bytes < scarce_bytes(options, limits) {
        Priority::Emergency
    } else {
        Priority::Normal
    }
}

/// Returns the free space below which GC is in urgent mode, in bytes. The limit is normally higher than the
/// one at which a server refuses writes, so that GC can usually prevent refusals.
///
/// ```text
/// max(2 × reserve_bytes, min(emergency_bytes, max(total / 20, min(2 × write_reserve, total / 3))))
/// ```
pub(super) fn scarce_bytes(options: &GcOptions, limits: &SpaceLimits) -> u64 {
    let before_refusal = limits.write_reserve_bytes(options).saturating_mul(2).min(limits.total_bytes / 3);
    options
        .emergency_bytes
        .min((limits.total_bytes / 20).max(before_refusal))
        .max(options.reserve_bytes.saturating_mul(2))
}

/// Chooses the files of the next GC job, and gives a decision for each file. Files without live values are
/// chosen even if there is no free space, because they are dropped without a copy.
#[must_use]
pub fn decide(
    candidates: &[Candidate],
    options: &GcOptions,
    limits: &SpaceLimits,
    priority: Priority,
) -> Decision {
    // All files that may be collected wait until `choose` has chosen them.
    let first_decision = |candidate: &Candidate| {
        let reason = reason_to_keep(candidate, options, priority, limits);
        (candidate.usage.file, reason.unwrap_or(FileDecision::Waiting))
    };
    let mut decisions: Vec<(u64, FileDecision)> = candidates.iter().map(first_decision).collect();
    // Most garbage first: these files need the least copying for each freed byte.
    let is_waiting =
        |n: &usize| decisions.get(*n).is_some_and(|(_, decision)| *decision == FileDecision::Waiting);
    let mut waiting: Vec<usize> = (0..decisions.len()).filter(is_waiting).collect();
    let ratio =
        |n: &usize| candidates.get(*n).map_or(0.0, |candidate| garbage_ratio(&candidate.usage, limits));
    waiting.sort_by(|a, b| ratio(b).total_cmp(&ratio(a)).then(a.cmp(b)));
    let gain_ratio_min = ratio_min(options, priority);
    let (mut tried_max, mut waiting) = (waiting.len(), VecDeque::from(waiting));
    while !waiting.is_empty() {
        let tried: Vec<usize> = waiting.drain(..tried_max.min(waiting.len())).collect();
        let (plan, left) = choose(candidates, &tried, &mut decisions, options, limits);
        let is_chosen =
            |n: &usize| decisions.get(*n).is_some_and(|(_, decision)| *decision == FileDecision::Chosen);
        let chosen: Vec<usize> = tried.into_iter().filter(is_chosen).collect();
        let gained: i64 = chosen
            .iter()
            .filter_map(|n| candidates.get(*n))
            .map(|candidate| gain(&candidate.usage, limits))
            .sum();
        // `gained` has all garbage and the fixed parts of the old files. The new file, if there is one, needs
        // a fixed part, too. The rest must exceed the minimum share of the old files' length.
        let new_fixed_bytes = FIXED_BYTES.min(plan.written_bytes as i64);
        if (gained - new_fixed_bytes) as f64 > gain_ratio_min * plan.freed_bytes as f64 {
            return Decision { priority, plan: Some(plan), verdicts: decisions };
        }
        // Files of a few blocks may free less than the header, footer and padding of the new file take. Try
        // the other files instead.
        for n in chosen {
            decisions
                .get_mut(n)
                .into_iter()
                .for_each(|(_, decision)| *decision = FileDecision::NothingGained);
        }
        left.into_iter().rev().for_each(|n| waiting.push_front(n));
        tried_max = RETRIED_FILES_MAX;
    }
    Decision { priority, plan: None, verdicts: decisions }
}

/// Plans a job for one file, whatever its garbage and its age are. The error is the reason why no job can take it.
pub(super) fn decide_on_request(
    candidate: &Candidate,
    options: &GcOptions,
    limits: &SpaceLimits,
) -> Result<Plan, FileDecision> {
    let mut decision = [(candidate.usage.file, FileDecision::Waiting)];
    choose(std::slice::from_ref(candidate), &[0], &mut decision, options, limits);
    match (reason_to_keep(candidate, options, Priority::Emergency, limits), &candidate.obstacle, decision) {
        (Some(needed @ FileDecision::Needed(_)), ..) => Err(needed),
        (_, Some(obstacle), _) => Err(FileDecision::Obstacle(obstacle.clone())),
        (.., [(_, no_space @ FileDecision::NoRoom { .. })]) => Err(no_space),
        _ => Ok(Plan::of([&candidate.usage], limits.group_bytes_max)),
    }
}

/// Chooses waiting files in order, as many as fit into one job. Also returns the files that are left for
/// other jobs.
fn choose(
    candidates: &[Candidate],
    waiting: &[usize],
    decisions: &mut [(u64, FileDecision)],
    options: &GcOptions,
    limits: &SpaceLimits,
) -> (Plan, Vec<usize>) {
    let usable_bytes = match planted_bug::is("collections take the last room") {
        true => u64::MAX,
        false => limits.available_bytes.saturating_sub(options.reserve_bytes),
    };
    let (mut chosen, mut left): (Vec<&FileUsage>, Vec<usize>) = Default::default();
    let mut plan = Plan::default();
    for n in waiting.iter().copied() {
        let (Some(candidate), Some((_, decision))) = (candidates.get(n), decisions.get_mut(n)) else {
            continue;
        };
        let usage = &candidate.usage;
        let plan_with_file = Plan::of(chosen.iter().copied().chain([usage]), limits.group_bytes_max);
        let copy_bytes = Plan::of([usage], limits.group_bytes_max).written_bytes;
        let is_too_long =
            plan_with_file.written_bytes > limits.output_bytes_max || plan_with_file.values > VALUES_MAX;
        // A file that alone is too long for a job gets a job of its own.
        let is_first_copy = plan.written_bytes == 0;
        let fits_in_job = plan_with_file.written_bytes <= usable_bytes && (!is_too_long || is_first_copy);
        let needs_copy = usage.live_values > 0;
        if needs_copy && copy_bytes > usable_bytes {
            let needed = copy_bytes + options.reserve_bytes;
            *decision = FileDecision::NoRoom { needed, available: limits.available_bytes };
        } else if needs_copy && !fits_in_job {
            left.push(n);
        } else if gain(usage, limits) <= 0 {
            *decision = FileDecision::NothingGained;
        } else {
            *decision = FileDecision::Chosen;
            chosen.push(usage);
            plan = plan_with_file;
        }
    }
    (plan, left)
}

fn ratio_min(options: &GcOptions, priority: Priority) -> f64 {
    match priority {
        Priority::Normal => options.garbage_ratio_min,
        Priority::Emergency => EMERGENCY_RATIO_MIN.min(options.garbage_ratio_min),
    }
}

/// Returns the bytes that GC could free in this file, now or when the file is older. 0 if GC would not
/// collect it.
pub(super) fn collectable_bytes(candidate: &Candidate, options: &GcOptions, limits: &SpaceLimits) -> u64 {
    let is_damaged = matches!(candidate.obstacle, Some(IneligibleReason::Damaged(_)));
    if is_damaged || !has_enough_garbage(candidate, options, priority(options, limits), limits) {
        return 0;
    }
    u64::try_from(gain(&candidate.usage, limits)).unwrap_or(0)
}

/// Returns true if the file has enough garbage for a job of this priority, now or when it is older.
pub(super) fn has_enough_garbage(
    candidate: &Candidate,
    options: &GcOptions,
    priority: Priority,
    limits: &SpaceLimits,
) -> bool {
    matches!(
        reason_by_usage(candidate, options, priority, limits),
        None | Some(FileDecision::TooYoung { .. })
    )
}

/// Returns the reason to leave a file alone; `None` if it may be collected.
fn reason_to_keep(
    candidate: &Candidate,
    options: &GcOptions,
    priority: Priority,
    limits: &SpaceLimits,
) -> Option<FileDecision> {
    let reason = reason_by_usage(candidate, options, priority, limits);
    match &candidate.obstacle {
        _ if matches!(reason, Some(FileDecision::Needed(_))) => reason,
        // Compactions write no new pointers to files with the decision `AwaitsCompaction`, so that GC can
        // collect these files soon. So only files that are worth collecting get this decision.
        Some(IneligibleReason::AwaitsCompaction) if reason.is_some() => reason,
        Some(obstacle) => Some(FileDecision::Obstacle(obstacle.clone())),
        None => reason,
    }
}

/// Returns the reason to leave a file alone that follows from its contents and its age.
fn reason_by_usage(
    candidate: &Candidate,
    options: &GcOptions,
    priority: Priority,
    limits: &SpaceLimits,
) -> Option<FileDecision> {
    let usage = &candidate.usage;
    if usage.standing != Eligibility::Complete {
        return Some(FileDecision::Needed(usage.standing));
    }
    // A file without live values is dropped at any age.
    if usage.live_values == 0 {
        return None;
    }
    let ratio = garbage_ratio(usage, limits);
    // A file without garbage is left alone, unless it is so short that a merge with others is worthwhile:
    // that saves its header and footer.
    if gain(usage, limits) <= FIXED_BYTES && ratio < EMERGENCY_RATIO_MIN {
        return Some(FileDecision::NothingGained);
    }
    let min = ratio_min(options, priority);
    if ratio < min {
        return Some(FileDecision::BelowRatio { ratio, min });
    }
    if priority == Priority::Emergency {
        return None;
    }
    match candidate.age {
        Some(age) if age < options.age_min => Some(FileDecision::TooYoung { age, min: options.age_min }),
        _ => None,
    }
}

/// Returns the bytes that a file frees when its values move to a new file, together with values of other
/// files.
///
/// For a value segment this is exact: its garbage and the fixed length of a file, because the framing of live
/// values stays the same. With an estimate, GC could copy the same values for ever without any gain.
fn gain(usage: &FileUsage, limits: &SpaceLimits) -> i64 {
    match usage.value_bytes {
        _ if usage.live_values == 0 => usage.file_bytes as i64,
        Some(value_bytes) => value_bytes as i64 - usage.live_bytes as i64 + FIXED_BYTES,
        None => {
            let plan = Plan::of([usage], limits.group_bytes_max);
            plan.reclaimed_bytes() + FIXED_BYTES.min(plan.written_bytes as i64)
        }
    }
}

/// Returns the share of a file that GC could free: garbage and, in a log segment, framing and padding.
#[must_use]
pub fn garbage_ratio(usage: &FileUsage, limits: &SpaceLimits) -> f64 {
    gain(usage, limits) as f64 / usage.file_bytes.max(1) as f64
}

/// A planned GC job.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Plan {
    /// Files to be collected, the one with most garbage first.
    pub files: Vec<u64>,
    /// Values to be copied.
    pub values: u64,
    /// Bytes of values to read from the old files. Excludes a first pass that reads headers and keys to sort
    /// the values by key; if values are small, this pass reads them, too.
    pub read_bytes: u64,
    /// Length of the new file.
    pub written_bytes: u64,
    /// Length of the old files. They are deleted only after the new file is complete, so the disk usage first
    /// rises by `written_bytes`.
    pub freed_bytes: u64,
}

impl Plan {
    /// Makes the plan to collect these files. `group_bytes_max` is the maximum length of a group in the new
    /// file.
    #[must_use]
    pub fn of<'a>(files: impl IntoIterator<Item = &'a FileUsage>, group_bytes_max: u64) -> Self {
        let mut plan = Self::default();
        let mut segments = 0;
        for file in files {
            plan.files.push(file.file);
            plan.values += file.live_values;
            plan.read_bytes += file.live_bytes;
            plan.freed_bytes += file.file_bytes;
            segments += file.segments.len() as u64;
        }
        if let Some(mean_length) = plan.read_bytes.checked_div(plan.values) {
            plan.written_bytes =
                values_bytes(plan.values, mean_length, group_bytes_max) + remap_bytes(plan.values, segments);
        }
        plan
    }

    /// Returns the freed bytes minus the written ones; negative if the new file is longer.
    #[must_use]
    pub fn reclaimed_bytes(&self) -> i64 {
        self.freed_bytes as i64 - self.written_bytes as i64
    }

    /// Returns the additional disk usage while old and new files exist.
    #[must_use]
    pub fn peak_bytes(&self) -> u64 {
        self.written_bytes
    }
}

/// Returns the length of a segment with `values` values of this average length, without its footer.
fn values_bytes(values: u64, length: u64, group_bytes_max: u64) -> u64 {
    let overhead = u64::from(GROUP_HEADER_BYTES + RECORD_HEADER_BYTES);
    let values_per_group =
        (group_bytes_max.saturating_sub(overhead) / length.max(1)).clamp(1, u16::MAX.into());
    let full_groups = values / values_per_group;
    let values_in_last_group = values % values_per_group;
    let group = |values: u64| if values == 0 { 0 } else { round_up(overhead + values * length) };
    let segment_header = kv_vfs::BLOCK as u64;
    segment_header + full_groups * group(values_per_group) + group(values_in_last_group)
}

/// Settings of value GC.
#[derive(Clone, Debug, PartialEq)]
pub struct GcOptions {
    /// Run automatically. Manual runs always work. Default on.
    pub automatic: bool,
    /// Minimum share of garbage in a file that is collected. Everything that GC could free counts as garbage.
    /// Default 0.25.
    pub garbage_ratio_min: f64,
    /// Minimum time since a file was completed, or since the store was opened if that is later. New values are
    /// often overwritten soon, and waiting avoids copying them. Default 10 s.
    pub age_min: Duration,
    /// Free space below which GC is in urgent mode: it collects any garbage, regardless of its age, and
    /// writes are throttled. In bytes; default 1 GiB. Small disks have a lower limit:
    ///
    /// ```text
    /// max(2 × reserve_bytes, min(emergency_bytes, max(disk / 20, min(2 × write_reserve, disk / 3))))
    /// ```
    ///
    /// `write_reserve`: the free space that a server should leave ([`SpaceLimits::write_reserve_bytes`]).
    ///
    /// A large store has a higher limit: a tenth of its headroom, `min(disk / 20, live values / 8)`. With less free space
    /// than the headroom, files with 10 % garbage are collected.
    pub emergency_bytes: u64,
    /// Free space that GC jobs leave for the log, the manifest and tables, in bytes. Default 64 MiB.
    pub reserve_bytes: u64,
    /// Maximum bytes of values that automatic GC copies per second; 0: no limit. There is no limit in urgent
    /// mode. Default 128 MiB.
    pub bytes_per_second_max: u64,
    /// Space amplification above which value GC becomes urgent: with more, `age_min` decreases and
    /// `bytes_per_second_max` increases. Default 1.25.
    pub space_amplification_goal: f64,
    /// Space amplification that the whole directory should stay below, including recycled files and unwritten
    /// parts of segments. Default 2.0; infinite: no limit. Writes are throttled from `begin` on, and most at
    /// `full`:
    ///
    /// ```text
    /// full  = goal + 0.8 × (max - goal)              (default 1.85)
    /// begin = min((goal + full) / 2, 1.5 × goal)     (default 1.55)
    /// ```
    ///
    /// Writes are throttled only while GC can free space, so never for data that a snapshot keeps.
    pub space_amplification_max: f64,
    /// Bytes of value files below which space amplification neither makes GC urgent nor throttles writes.
    /// Default 512 MiB.
    pub space_floor_bytes: u64,
    /// Bytes that an idle directory may use besides live values: for tables, garbage, recycled files, and the
    /// rest of an open segment. If 70 % of the extra space allowed by `space_amplification_goal` is more,
    /// that is the limit. Above the limit, recycled files are deleted, and files with 10 % garbage are
    /// collected. Default 64 MiB.
    pub idle_bytes: u64,
    /// Time between two searches of automatic GC for files to collect. Default 1 s.
    pub interval: Duration,
}

impl Default for GcOptions {
    fn default() -> Self {
        const MIB: u64 = 1 << 20;
        Self {
            automatic: true,
            garbage_ratio_min: 0.25,
            age_min: Duration::from_secs(10),
            emergency_bytes: 1 << 30,
            reserve_bytes: 64 * MIB,
            bytes_per_second_max: 128 * MIB,
            space_amplification_goal: 1.25,
            space_amplification_max: 2.0,
            space_floor_bytes: 512 * MIB,
            idle_bytes: 64 * MIB,
            interval: Duration::from_secs(1),
        }
    }
}

impl GcOptions {
    pub(crate) fn validate(&self) -> Result<(), String> {
        if !(0.01..=0.99).contains(&self.garbage_ratio_min) {
            return Err("gc.garbage_ratio_min must lie between 0.01 and 0.99".into());
        }
        let (goal, max) = (self.space_amplification_goal, self.space_amplification_max);
        if !(goal >= 1.0 && max > goal) {
            return Err(
                "gc.space_amplification_goal must be 1 at least, gc.space_amplification_max more".into()
            );
        }
        if self.interval.is_zero() {
            return Err("gc.interval must be larger than 0".into());
        }
        Ok(())
    }
}

#[cfg(test)]
#[path = "decide_tests.rs"]
mod tests;
