//! Compaction, in the order of its steps:
//! 1. [`plan_compaction`] chooses the tables to merge.
//! 2. [`Reservation`] excludes conflicting compactions that run at the same time.
//! 3. [`split`] divides a merge into parts that run in parallel.
//! 4. [`Subcompaction`] merges the tables of a part, and [`VersionFilter`] drops the versions that no reader
//!    needs.
//! 5. The worker replaces the inputs by the outputs, with one change-set in the manifest.
//!
//! Only steps 4 and 5 read and write files, and only the worker knows the store.

pub(crate) mod damage;
pub(crate) mod hidden;
pub(crate) mod horizon;
mod input;
pub(crate) mod jobs;
mod merge;
mod outputs;
pub(crate) mod pause;
mod pick;
pub(crate) mod redirect;
pub(crate) mod repair;
mod restored;
pub(crate) mod worker;

#[cfg(test)]
mod tests;

pub use crate::store::stalls::{CompactionBacklog, StallLimits, pressure, write_delay, write_delay_for_gc};
pub use horizon::{Horizon, VersionDecision, VersionFilter};
pub use input::{
    KeyRange, LEVELS, LevelTargets, ManualCompaction, PickOptions, PickerInput, RangeSet, Reservation,
    TableState, bytes_with_values, value_bytes,
};
pub use merge::{RewritePointer, Subcompaction, SubcompactionSpec, split};
pub use outputs::{Grandparent, NextTableIdentity, OutputTables};
pub use pick::{CompactionKind, CompactionPlan, CompactionReason, is_satisfied, plan_compaction};
