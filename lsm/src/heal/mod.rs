//! Healing of values: replaces those that this store cannot read by copies from other replicas.
//!
//! - A read that meets such a value lists it (`lost_values.rs`). The caller fetches a copy, and reads return it from memory.
//! - A [`FileHealer`] writes a damaged or missing file anew. It reads each value that it can, and its caller fetches the others.
//!
//! No file changes in place. If the process ends in between, a later read or scrub finds the fault again.

mod copies;
mod files;
mod healer;
mod job;
pub(crate) mod lost_values;
mod names;
pub(crate) mod relocated;

pub use files::{FileFault, are_most_missing, listed_values, lists_all_lost_values};
pub use healer::{FileHealer, HealStep};
pub use job::FetchOutcome;
