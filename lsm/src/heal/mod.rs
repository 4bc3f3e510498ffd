//! Healing of values: replaces those that this store cannot read by copies from other replicas.
//!
//! ```text
//! a read meets a lost value   it is listed (`lost_values.rs`); the caller fetches a copy, which reads return from memory
//! a file is damaged, or its   a `FileHealer` writes it anew with a GC job. It reads each value that it can, and its
//! object is missing           caller fetches the others
//! ```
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
