//! The history of a data directory: the change-sets of replaced manifests, and the records of jobs.
//!
//! No start needs it. `docs/dev/format/manifest-history.md` describes its files.

mod file;
mod jobs;
mod packed;
mod reader;

pub use jobs::{JobFigures, JobRecord, JobVolume};
pub use reader::{HistoryChangeSet, HistoryDamage, HistoryItem, HistoryReader, HistoryStart};
