//! The history of a data directory: the change-sets of replaced manifests, and the records of jobs.
//!
//! ```text
//! MANIFEST-000012 --(rewrite: renamed)--> HISTORY-000012 --(background: packed, with its jobs)--> HISTORY-000012
//! ```
//! No start needs the history. `docs/dev/format/manifest-history.md` describes its files.
//!
//! Reading order: `replaced.rs` renames, [`HistoryArchive`] packs and deletes, [`HistoryReader`] reads.

mod archive;
mod file;
mod job_log;
mod jobs;
mod packed;
mod reader;
mod replaced;

pub use archive::{ArchiveError, ArchiveLimits, HistoryArchive};
pub use jobs::{JOB_RECORDS_MAX, JobFigures, JobRecord, JobVolume};
pub use reader::{HistoryChangeSet, HistoryDamage, HistoryItem, HistoryReader, HistoryStart};
pub(crate) use replaced::ReplacedManifests;

use std::io;
use std::path::Path;

use kv_vfs::Vfs;

/// Deletes a file, if it exists.
fn remove(vfs: &dyn Vfs, dir: &Path, name: &str) -> io::Result<()> {
    match vfs.remove(&dir.join(name)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}
