//! Chooses the cold files on value disks that GC collects next. The thresholds are those of local files, measured on the
//! data directory and the disks together. One plan serves many jobs, and a job merges as many files as fit into a segment.

use kv_vfs::Space;

use super::decide::{
    Candidate, EMERGENCY_RATIO_MIN, GcOptions, IneligibleReason, Priority, SpaceLimits, decide,
    garbage_ratio, has_enough_garbage, priority,
};
use super::disk_usage::{DiskUsage, headroom_bytes, options_for_size, options_when_idle};
use super::usage::usage_of;
use crate::cold::on_disks::SetSpace;
use crate::store::StoreInner;

/// Maximum number of files in a backlog. The cache of references covers as many.
const FILES_MAX: usize = 64;
/// Number of files that a plan reads under one lock of the manifest, which the log needs for each new segment.
const FILES_PER_LOCK: usize = 1_024;

/// Lack of space on the whole set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Shortage {
    None,
    /// Files with 10 % garbage are collected.
    Headroom,
    /// Files with 2 % garbage are collected, without a rate limit.
    Urgent,
}

impl Shortage {
    /// `whole`: see [`SetSpace::whole`].
    pub(crate) fn of(store: &StoreInner, whole: Space) -> Self {
        if thresholds(store, whole).1 == Priority::Emergency {
            Self::Urgent
        } else if whole.available < headroom_bytes(store.manifest.live_bytes(), whole) {
            Self::Headroom
        } else {
            Self::None
        }
    }
}

fn thresholds(store: &StoreInner, whole: Space) -> (GcOptions, Priority) {
    let live_bytes = store.manifest.live_bytes();
    let options = options_for_size(&store.tree.options.gc, live_bytes, whole);
    let priority = priority(&options, &store.tree.options.gc_limits(live_bytes, whole));
    (options, priority)
}

/// The cold files with the most garbage, as of the last plan. Their garbage can only have grown since.
#[derive(Debug, Default)]
pub(crate) struct ColdBacklog {
    files: Vec<Candidate>,
    /// True if the plan has found more files than the backlog holds.
    is_cut: bool,
    /// Lower minimum share of garbage, if the store was idle, or the plan was requested.
    low_ratio_min: Option<f64>,
}

impl ColdBacklog {
    /// Looks at all cold files. `is_available` tells if a job could read a file, and would free its object.
    /// [`Priority::Emergency`] lowers the minimum share of garbage, but leaves puts their space.
    pub(crate) fn plan(
        store: &StoreInner,
        space: &SetSpace,
        is_available: &dyn Fn(u64) -> bool,
        at_least: Priority,
    ) -> Self {
        let parts = store.count_parts();
        let mut files = Vec::new();
        for chunk in store.cold.files.all().chunks(FILES_PER_LOCK) {
            store.manifest.with_state(|state| {
                let owners = chunk.iter().filter_map(|file| state.owner_of(file.number));
                files.extend(owners.map(|owner| Candidate {
                    usage: usage_of(state, &parts, owner),
                    age: None,
                    obstacle: None,
                }));
            });
        }
        let (mut options, priority) = thresholds(store, space.whole);
        let limits = job_limits(store, space, priority);
        let mut low_ratio_min = None;
        if at_least == Priority::Emergency {
            options.garbage_ratio_min = options.garbage_ratio_min.min(EMERGENCY_RATIO_MIN);
            low_ratio_min = Some(options.garbage_ratio_min);
        } else if store.is_idle() {
            let usage = DiskUsage::of(&files, &options, &limits);
            low_ratio_min = Some(options_when_idle(&store.tree.options.gc, &usage).garbage_ratio_min);
            options = options_when_idle(&options, &usage);
        }
        // Files without live values are dropped without a job.
        files.retain(|file| {
            file.usage.live_values > 0
                && has_enough_garbage(file, &options, priority, &limits)
                && can_take(store, file, is_available)
        });
        files.sort_by(|a, b| garbage_ratio(&b.usage, &limits).total_cmp(&garbage_ratio(&a.usage, &limits)));
        let is_cut = files.len() > FILES_MAX;
        files.truncate(FILES_MAX);
        files.shrink_to_fit();
        // A short file may wait for ever for another one. It must not take the cache from the jobs for local files.
        if let Some(plan) = decide(&files, &options, &limits, priority).plan {
            store.gc_state.references.lock().cover(&plan.files, &files, &limits);
        }
        Self { files, is_cut, low_ratio_min }
    }

    /// Returns the files of the next job. They stay in the backlog until they are collected, or cannot be.
    pub(crate) fn next_job(
        &mut self,
        store: &StoreInner,
        space: &SetSpace,
        is_available: &dyn Fn(u64) -> bool,
    ) -> Option<Vec<u64>> {
        self.files.retain(|file| can_take(store, file, is_available));
        let (mut options, priority) = thresholds(store, space.whole);
        options.garbage_ratio_min = options.garbage_ratio_min.min(self.low_ratio_min.unwrap_or(1.0));
        decide(&self.files, &options, &job_limits(store, space, priority), priority)
            .plan
            .map(|plan| plan.files)
    }

    /// Returns true if the backlog is used up, and a new plan would find more files.
    pub(crate) fn has_run_out(&self) -> bool {
        self.is_cut && self.files.is_empty()
    }
}

/// Returns true if the file is still cold, and no other job, backup, transfer or damage keeps it.
fn can_take(
    store: &StoreInner,
    Candidate { usage, .. }: &Candidate,
    is_available: &dyn Fn(u64) -> bool,
) -> bool {
    let is_cold = false; // for the reason, which would otherwise hide the others
    // The attempt to begin a job makes later compactions leave its files alone.
    matches!(
        store.gc_state.ineligible_reason(usage, is_cold),
        None | Some(IneligibleReason::AwaitsCompaction)
    ) && store.manifest.with_state(|state| state.cold.object_of(usage.file).is_some())
        && store.tree.view().pin.holds().owners_of(&usage.segments).is_empty()
        && is_available(usage.file)
}

/// Returns the limits for the new file of a job, which is in the data directory.
///
/// A job leaves the space that puts need there. Only an urgent one takes it, and only after the objects of earlier jobs are
/// deleted: otherwise copies could fill the data directory while no space comes back.
fn job_limits(store: &StoreInner, space: &SetSpace, priority: Priority) -> SpaceLimits {
    let options = &store.tree.options;
    let limits = options.gc_limits(store.manifest.live_bytes(), space.data);
    if priority == Priority::Emergency && store.manifest.with_state(|state| state.cold.released().len() == 0)
    {
        return limits;
    }
    // `decide` leaves `reserve_bytes` itself.
    let for_puts = limits.write_reserve_bytes(&options.gc).saturating_sub(options.gc.reserve_bytes);
    SpaceLimits { available_bytes: limits.available_bytes.saturating_sub(for_puts), ..limits }
}
