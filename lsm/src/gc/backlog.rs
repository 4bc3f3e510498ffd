//! Lets one plan serve many jobs. A plan takes time for each file of the store, and a job should cost only its own files.

use std::time::Duration;

use super::decide::{Candidate, FileDecision, GcOptions, Priority, SpaceLimits, decide, garbage_ratio};
use super::worker::GcReport;

/// A plan lasts one `GcOptions::interval` for so many files. So a store with fewer ones plans for each job.
const FILES_PER_INTERVAL: usize = 256;
/// Maximum number of intervals that a plan lasts. Only a plan measures the disk usage.
const INTERVALS_MAX: usize = 8;
/// Maximum number of files in a backlog. The cache of references covers as many.
const FILES_MAX: usize = 64;

/// The best files that the last plan has left waiting. Their garbage can only have grown since.
#[derive(Debug, Default)]
pub(super) struct GcBacklog {
    files: Vec<Candidate>,
    /// Monotonic time at which the plan is outdated.
    until: Duration,
    /// Free bytes below which GC is urgent, and plans for each job.
    scarce_bytes: u64,
}

impl GcBacklog {
    /// Returns the backlog of a plan that was made at the monotonic time `now`.
    pub(super) fn of(report: &GcReport, options: &GcOptions, limits: &SpaceLimits, now: Duration) -> Self {
        let intervals = (report.candidates.len() / FILES_PER_INTERVAL).min(INTERVALS_MAX);
        if intervals == 0 || report.decision.priority == Priority::Emergency {
            return Self::default();
        }
        let decided = report.candidates.iter().zip(&report.decision.verdicts);
        let mut waiting: Vec<(f64, &Candidate)> = decided
            .filter(|(_, (_, verdict))| *verdict == FileDecision::Waiting)
            .map(|(file, _)| (garbage_ratio(&file.usage, limits), file))
            .collect();
        waiting.sort_by(|(a, _), (b, _)| b.total_cmp(a));
        Self {
            files: waiting.into_iter().take(FILES_MAX).map(|(_, file)| file.clone()).collect(),
            until: now.saturating_add(options.interval.saturating_mul(intervals as u32)),
            scarce_bytes: report.footprint.scarce_bytes,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.files.is_empty()
    }

    /// Removes the files of the next job, and returns them. `None`: a new plan is needed. Leaves out the files that a backup
    /// or transfer holds by now.
    pub(super) fn next_job(
        &mut self,
        limits: &SpaceLimits,
        options: &GcOptions,
        now: Duration,
        is_held: impl Fn(&Candidate) -> bool,
    ) -> Option<Vec<u64>> {
        self.files
            .retain(|file| now < self.until && limits.available_bytes >= self.scarce_bytes && !is_held(file));
        // The plan has checked ages and garbage, perhaps with lower limits than those of the options.
        let options = GcOptions { age_min: Duration::ZERO, garbage_ratio_min: 0.0, ..options.clone() };
        let files = decide(&self.files, &options, limits, Priority::Normal).plan.map(|plan| plan.files);
        self.files.retain(|file| files.as_ref().is_some_and(|files| !files.contains(&file.usage.file)));
        files
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::gc::{DiskUsage, Eligibility, FileUsage};

    const MIB: u64 = 1 << 20;
    const LIMITS: SpaceLimits = SpaceLimits {
        available_bytes: 1 << 40,
        total_bytes: 1 << 41,
        output_bytes_max: 64 * MIB,
        group_bytes_max: MIB,
    };

    /// Returns the backlog of a store whose files 1 to 4 have garbage, the first one most. Each needs a job of its own.
    fn backlog(files: u64) -> GcBacklog {
        let candidate = |file: u64| {
            let live_bytes = if file <= 4 { 40 + file } else { 128 } * MIB;
            let usage = FileUsage {
                file,
                owner: file,
                segments: vec![file],
                bytes: 128 * MIB,
                value_bytes: Some(128 * MIB),
                file_bytes: 128 * MIB,
                live_bytes,
                live_values: live_bytes / MIB,
                standing: Eligibility::Complete,
            };
            Candidate { usage, age: None, obstacle: None }
        };
        let options = GcOptions::default();
        let candidates: Vec<Candidate> = (1..=files).rev().map(candidate).collect();
        let decision = decide(&candidates, &options, &LIMITS, Priority::Normal);
        assert_eq!(decision.plan.as_ref().unwrap().files, [1]);
        let footprint = DiskUsage { scarce_bytes: 1 << 30, ..DiskUsage::default() };
        let report =
            GcReport { candidates, decision, held: Vec::new(), pins: Vec::new(), snapshots: 0, footprint };
        GcBacklog::of(&report, &options, &LIMITS, Duration::ZERO)
    }

    fn jobs(mut backlog: GcBacklog, available_bytes: u64, seconds: u64, held: u64) -> Vec<Vec<u64>> {
        let limits = SpaceLimits { available_bytes, ..LIMITS };
        let now = Duration::from_secs(seconds);
        let is_held = |file: &Candidate| file.usage.file == held;
        std::iter::from_fn(|| backlog.next_job(&limits, &GcOptions::default(), now, is_held)).collect()
    }

    /// Catches: a pass over all files for each job; a job for a file that a backup holds since the plan.
    #[test]
    fn one_plan_of_a_large_store_serves_the_next_jobs() {
        assert_eq!(jobs(backlog(600), 1 << 30, 1, 0), [[2], [3], [4]]);
        assert_eq!(jobs(backlog(600), 1 << 30, 1, 3), [[2], [4]]);
    }

    /// Catches: jobs of an old plan while the disk fills up unmeasured.
    #[test]
    fn time_and_a_low_disk_end_a_backlog() {
        assert!(backlog(255).is_empty());
        assert!(jobs(backlog(600), 1 << 30, 2, 0).is_empty());
        assert!(jobs(backlog(600), (1 << 30) - 1, 1, 0).is_empty());
    }
}
