//! State that the node keeps for clients between their requests: snapshots of scans, versions of downloads, files of backups.
//!
//! Each keeps files from being deleted. So each has a limit of number and idle time, and gives way on a full disk.

use std::sync::Arc;
use std::time::{Duration, Instant};

use kv_api::KvError;
use kv_api::transport::ReplyMemory;
use kv_lsm::{FilesExport, Store};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::downloads::OpenDownloads;
use super::leases::{LeaseLimits, Leases};
use super::scans::OpenScans;
use crate::disk::{DiskGuard, Keeps};

/// `kvadmin` makes a call at least every 30 s, and repeats a failed one for 60 s. The number is high, so that a further
/// backup ends an interrupted one, and not a slow one that makes few calls.
const BACKUPS: LeaseLimits =
    LeaseLimits { count_max: 16, idle_max: Duration::from_secs(300), lost_max: Duration::from_secs(60) };
/// Maximum number of parallel reads of backups, so that the disk has time for other requests.
const BACKUP_READS_MAX: usize = 2;

/// All that the node keeps for clients.
#[derive(Debug, Default)]
pub(super) struct KeptForClients {
    pub(super) backups: OpenBackups,
}

impl KeptForClients {
    /// Ends what belongs to clients that do not return, or keeps disk space that is running out. May delete files.
    pub(super) fn prune(
        &self,
        scans: &OpenScans,
        downloads: &OpenDownloads,
        store: &Store,
        disk: &DiskGuard,
    ) {
        let (now, written) = (Instant::now(), store.write_stats().user_bytes);
        scans.expire(now);
        downloads.expire(now);
        self.backups.open.expire(now);
        if disk.gives_up(Keeps::Backups) {
            self.backups.give_way(store);
        }
        if disk.gives_up(Keeps::Scans) {
            scans.give_way(disk, written);
            downloads.give_way();
        }
    }
}

/// Files of backups in progress.
#[derive(Debug)]
pub(super) struct OpenBackups {
    open: Leases<u64, Arc<FilesExport>>,
    reads: Arc<Semaphore>,
}

impl Default for OpenBackups {
    fn default() -> Self {
        Self { open: Leases::new(BACKUPS), reads: Semaphore::new(BACKUP_READS_MAX).into() }
    }
}

/// `begin` and `end` may delete obsolete files, so they must run on a thread for blocking work.
impl OpenBackups {
    /// Keeps the files of a new backup. Returns its number.
    pub(super) fn begin(&self, files: Arc<FilesExport>, request: &ReplyMemory) -> u64 {
        let number = rand::random();
        self.open.insert(number, files, request);
        number
    }

    /// Returns the files of a backup.
    pub(super) fn get(&self, number: u64, request: &ReplyMemory) -> Result<Arc<FilesExport>, KvError> {
        self.open.renew(&number, request).ok_or_else(|| {
            KvError::Failed(
                "the node has released the files of this backup, after a restart or a long pause, because its \
                 disk is nearly full, or because many other backups began: run the command again, and it \
                 continues"
                    .into(),
            )
        })
    }

    /// Waits until a further read of a backup may run.
    pub(super) async fn read_slot(&self) -> Option<OwnedSemaphorePermit> {
        // This never fails, because the semaphore is never closed.
        self.reads.clone().acquire_owned().await.ok()
    }

    /// Releases the files of a backup.
    pub(super) fn end(&self, number: u64) {
        self.open.remove(&number);
    }

    /// Ends the backups that keep files which the store no longer needs: otherwise not even deletes would free disk space.
    fn give_way(&self, store: &Store) {
        self.open.end_if(|files| {
            let bytes = files.obsolete_bytes(store);
            if bytes > 0 {
                tracing::warn!("ended a backup that kept {} MiB on the nearly full disk", bytes >> 20);
            }
            bytes > 0
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Catches: a backup to a slow target that keeps the disk of the node full.
    #[test]
    fn a_nearly_full_disk_ends_backups_that_keep_obsolete_files() {
        let dir = tempfile::tempdir().unwrap();
        let db = kv_lsm::Db::open(dir.path(), kv_lsm::Options::default()).unwrap();
        let write = |value: &'static str| {
            db.put(b"key", value).unwrap();
            db.compact_range(&kv_lsm::ScanRange::default()).unwrap();
        };
        write("old");
        let (backups, request) = (OpenBackups::default(), &ReplyMemory::default());
        let open = backups.begin(Arc::new(db.store().export_files().unwrap()), request);
        backups.give_way(db.store());
        assert!(backups.get(open, request).is_ok(), "it keeps no disk space");
        write("new");
        backups.give_way(db.store());
        assert!(backups.get(open, request).unwrap_err().to_string().contains("nearly full"));
    }
}
