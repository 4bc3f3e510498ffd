//! Worker that keeps the manifest's history within its limits. Jobs and rewrites only leave it a note, and never wait for it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use kv_manifest::history::{ArchiveError, ArchiveLimits, HistoryArchive};
use kv_manifest::names::SPARE_FILES;
use kv_vfs::{Space, Step, Worker};

use super::StoreInner;
use super::history_inbox::HistoryNotes;
use crate::error::StoreError;
use crate::options::Options;
use crate::table::TableError;

/// Time between two looks at the free space and at the age of the files.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// On a disk that runs low, the history keeps 1/16 of the space that GC leaves free: it tells what has filled the disk.
const KEPT_ON_LOW_DISK: u64 = 16;
/// With fewer free inodes, the disk counts as full. Half of them are those of the reserve.
const FREE_FILES_MIN: u64 = 2 * SPARE_FILES;

/// Worker that stores the records of jobs, packs replaced manifests, and deletes old ones.
pub(crate) struct HistoryWorker {
    shared: Arc<StoreInner>,
    archive: HistoryArchive,
    /// True if the last step has failed. A lasting failure is logged only once.
    is_failing: bool,
}

impl HistoryWorker {
    pub(crate) fn new(shared: Arc<StoreInner>, archive: HistoryArchive) -> Self {
        Self { shared, archive, is_failing: false }
    }

    fn limits(&self) -> std::io::Result<ArchiveLimits> {
        let StoreInner { tree, manifest, clock, .. } = &*self.shared;
        let options = &tree.options;
        let mut space = tree.vfs.space(&tree.dir)?;
        if tree.vfs.free_files(&tree.dir)?.is_some_and(|free| free < FREE_FILES_MIN) {
            space.available = 0;
        }
        let for_puts = options.gc_limits(manifest.live_bytes(), space).write_reserve_bytes(&options.gc);
        Ok(ArchiveLimits {
            now_ms: clock.unix_ms(),
            age_ms: options.manifest_history_age.unwrap_or_default().as_millis() as u64,
            bytes_max: bytes_max(options, space, for_puts, self.archive.bytes()),
            free_bytes: space.available.saturating_sub(options.gc.reserve_bytes),
        })
    }

    /// Returns true if more may be left to do.
    fn work(&mut self, files: &BTreeSet<String>, is_stopping: bool) -> Result<bool, ArchiveError> {
        // The failure of one part must not hold up the others: above all, the history must yield on a full disk.
        let added: Vec<_> = files.iter().map(|name| self.archive.add_file(name)).collect();
        let limits = self.limits()?;
        let packed = if is_stopping { Ok(false) } else { self.archive.pack_next(&limits) };
        if let Err(error @ ArchiveError::SyncFailed(_)) = packed {
            return Err(error);
        }
        let written = self.archive.write_jobs(&limits);
        // A manifest shrinks to a few percent when it is packed, so it must not displace older files before that.
        if !is_stopping && !matches!(packed, Ok(true)) {
            let files = self.archive.trim(&limits)?;
            if files > 0 {
                let bytes_max = limits.bytes_max;
                tracing::info!(
                    files,
                    bytes_max,
                    "deleted the oldest history of the manifest early, to save disk space"
                );
            }
        }
        added.into_iter().chain([written]).collect::<Result<(), _>>()?;
        packed
    }
}

impl Worker for HistoryWorker {
    fn step(&mut self) -> Step {
        let HistoryNotes { files, jobs, is_stopping } = self.shared.manifest.history.take();
        let has_news = !files.is_empty() || !jobs.is_empty();
        jobs.into_iter().for_each(|(number, record)| self.archive.add_job(number, record));
        // A store that has failed writes nothing more.
        if self.shared.check().is_err() || (!has_news && (is_stopping || self.archive.bytes() == 0)) {
            return if is_stopping { Step::Done } else { Step::Idle };
        }
        let done = self.work(&files, is_stopping);
        let was_failing = std::mem::replace(&mut self.is_failing, done.is_err());
        match done {
            Ok(true) => return Step::More,
            Err(ArchiveError::SyncFailed(error)) => {
                self.shared.poison(&StoreError::from(TableError::SyncFailed(error)));
            }
            Err(error) if !was_failing => {
                tracing::warn!(%error, "the history of the manifest may get a gap; the data is not concerned");
            }
            _ => {}
        }
        if is_stopping { Step::Done } else { Step::After(CHECK_INTERVAL) }
    }
}

/// Returns the limit for a history that has `bytes` bytes now, on a disk on which puts need `for_puts` free bytes.
fn bytes_max(options: &Options, space: Space, for_puts: u64, bytes: u64) -> u64 {
    if space.available < options.gc.reserve_bytes {
        return 0;
    }
    // Below twice the space for puts, a node begins to give up what it keeps for others.
    let spare = space.available.saturating_add(bytes).saturating_sub(for_puts.saturating_mul(2));
    let share = (space.total / 100).saturating_mul(options.manifest_history_percent);
    share.min(spare.max(options.gc.reserve_bytes / KEPT_ON_LOW_DISK))
}
