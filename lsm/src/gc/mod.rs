//! Settings and reports of value GC. It collects segment files with much garbage: it copies their live values into a new
//! file, and deletes the old files.

// In the order of the steps:
// 1. `file_usage` reads from the manifest how much of each file is live. `parts.rs` corrects this for long values.
// 2. `decide` chooses the files to collect next, and gives a reason for each file that stays.
// 3. A `GcJob` collects the chosen files. It reads only the reference lists of tables, and writes no table.
//
// Steps 1 and 2 are pure functions. The worker of the store (`worker.rs`) repeats all steps. In a large store,
// one decision serves many jobs (`backlog.rs`).

mod backlog;
pub(crate) mod cold_backlog;
mod decide;
pub(crate) mod disk_usage;
mod freeable;
pub(crate) mod job;
mod live_references;
pub(crate) mod parts;
pub(crate) mod reclaim;
pub(crate) mod references;
mod schedule;
mod single;
pub(crate) mod state;
pub(crate) mod usage;
pub(crate) mod worker;

pub use decide::{
    Candidate, Decision, FileDecision, GcOptions, IneligibleReason, Plan, Priority, SpaceLimits,
};
pub use disk_usage::DiskUsage;
pub(crate) use disk_usage::urgent_bytes;
pub use usage::{Eligibility, FileUsage};

#[doc(hidden)]
pub use decide::{FileGarbage, VALUES_MAX, decide, garbage_ratio, priority};
#[doc(hidden)]
pub use disk_usage::{options_for_urgency, options_when_idle};
#[doc(hidden)]
pub use freeable::freeable_bytes;
#[doc(hidden)]
pub use parts::Live;
#[doc(hidden)]
pub use reclaim::{ReclaimObstacle, SpaceReclaim, release_space};
#[doc(hidden)]
pub use single::collect_segment;
#[doc(hidden)]
pub use usage::{ScannedUsage, UsageMismatch, audit, eligibility, file_usage};

#[doc(hidden)]
pub use crate::store::disk_map::ReclaimableBytes;
