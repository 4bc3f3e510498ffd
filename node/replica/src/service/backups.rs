//! Backups: the files that the node keeps for each, and the requests that copy them.

use std::sync::Arc;
use std::time::{Duration, Instant};

use kv_api::KvError;
use kv_api::admin::{BackupFile, BackupPart, PinnedBackup, READ_BYTES_MAX};
use kv_api::limits::FRAME_BYTES_EXTRA;
use kv_api::report;
use kv_api::transport::ReplyMemory;
use kv_lsm::{ExportedFile, FilesExport, Store, StoreError};
use kv_vfs::{ObjectErrorKind, Patience};
use kv_vlog::seq_of;
use tokio::sync::Semaphore;

use super::call::{ClientCall, yield_processor};
use super::leases::{LeaseLimits, Leases};
use super::maintenance::run_job;
use super::shared::Shared;

const LOG: &str = "kvnode::service::backups";

/// `kvadmin` makes a call at least every 30 s, and repeats a failed one for 60 s. The number is high, so that a further
/// backup ends an interrupted one, and not a slow one that makes few calls.
const LIMITS: LeaseLimits =
    LeaseLimits { count_max: 16, idle_max: Duration::from_secs(300), lost_max: Duration::from_secs(60) };
/// Maximum number of parallel reads of backups, so that the disk has time for other requests.
const READS_MAX: usize = 2;
/// Maximum number of files in one answer.
const FILES_MAX: usize = 10_000;
/// Time after which an answer gets no further files. Each file needs two seeks.
const PAGE_TIME: Duration = Duration::from_secs(1);

/// Files of backups in progress.
#[derive(Debug)]
pub(super) struct OpenBackups {
    open: Leases<u64, Arc<FilesExport>>,
    reads: Arc<Semaphore>,
}

impl Default for OpenBackups {
    fn default() -> Self {
        Self { open: Leases::new(LIMITS), reads: Semaphore::new(READS_MAX).into() }
    }
}

impl OpenBackups {
    /// Returns the files of a backup.
    fn get(&self, number: u64, request: &ReplyMemory) -> Result<Arc<FilesExport>, KvError> {
        self.open.renew(&number, request).ok_or_else(|| {
            KvError::Failed(
                "the node has released the files of this backup, after a restart or a long pause, because its \
                 disk is nearly full, or because many other backups began: run the command again, and it \
                 continues"
                    .into(),
            )
        })
    }

    pub(super) fn expire(&self, now: Instant) {
        self.open.expire(now);
    }

    /// Ends the backups that keep obsolete files or garbage: otherwise not even deletes would free disk space.
    pub(super) fn give_way(&self, store: &Store) {
        self.open.end_if(|files| {
            let bytes = files.obsolete_bytes(store);
            if bytes > 0 {
                tracing::warn!(target: LOG, "ended a backup that kept {} MiB on the nearly full disk", bytes >> 20);
            }
            bytes > 0
        });
    }
}

/// Waits until this node has all writes that were acknowledged before the call.
pub(super) async fn catch_up(call: &ClientCall) -> Result<(), KvError> {
    call.raft.read_barrier().await.map_err(|error| match call.raft.check_caught_up() {
        // With `Unavailable`, the client would try the same node again for hours.
        Err(why) if call.raft.core().health().receives_snapshot() => {
            KvError::failed(format!("{why}: back up another node"))
        }
        _ => error,
    })
}

/// Pins the files of the store. They contain all writes that were acknowledged before the call, also on a
/// follower.
pub(super) async fn begin(call: ClientCall) -> Result<PinnedBackup, KvError> {
    catch_up(&call).await?;
    let files = run_job(&call, "pin of all files for a backup".into(), |shared| {
        shared.store.export_files().map(Arc::new)
    })
    .await?;
    // Index of the last log entry in the files. Its log time is known once the entry is applied.
    let last_entry = files.last();
    if let Some(index) = last_entry {
        call.raft.core().wait_applied(index).await?;
    }
    let (number_of_files, bytes) = files.size();
    let request = call.memory.clone();
    // On another thread, because the end of an older backup may delete files.
    let begin = move |shared: &Shared| {
        let number = rand::random();
        shared.backups.open.insert(number, files, &request);
        Ok(number)
    };
    let backup = call.blocking(begin).await?;
    Ok(report!(PinnedBackup {
        backup,
        node_id: call.raft.id(),
        // The number distinguishes the backups of two clusters with the same `--initial-cluster` list.
        cluster_id: call.raft.cluster().to_string(),
        applied: last_entry,
        // Highest revision that this entry can contain.
        revision: last_entry.map_or(0, |index| call.ranges.gate().revision_of(seq_of(index, u16::MAX))),
        log_time: last_entry.map_or(0, |index| call.store.log_time_at(index)).into(),
        files: number_of_files,
        bytes,
    }))
}

/// Returns the files whose names follow `after`.
pub(super) async fn files(call: &ClientCall, backup: u64, after: String) -> Result<Vec<BackupFile>, KvError> {
    let files = call.backups.get(backup, &call.memory)?;
    call.blocking(move |_| {
        let (mut page, began) = (Vec::<BackupFile>::new(), Instant::now());
        while page.len() < FILES_MAX
            && (page.is_empty() || began.elapsed() < PAGE_TIME)
            && let Some(next) = files.files_after(page.last().map_or(&after, |last| &last.name), 1).pop()
        {
            let ExportedFile { name, bytes, identity } = next;
            page.push(report!(BackupFile { name, bytes, identity }));
        }
        Ok(page)
    })
    .await
}

/// Releases the files whose names precede `before`, which may delete them.
pub(super) async fn release(call: &ClientCall, backup: u64, before: String) -> Result<(), KvError> {
    let files = call.backups.get(backup, &call.memory)?;
    call.blocking(move |_| {
        files.release_before(&before);
        Ok(())
    })
    .await
}

/// Reads a part of a file.
pub(super) async fn read(
    call: &ClientCall,
    backup: u64,
    file: String,
    offset: u64,
    length: u32,
) -> Result<BackupPart, KvError> {
    let files = call.backups.get(backup, &call.memory)?;
    if length > READ_BYTES_MAX {
        return Err(KvError::invalid(format!("a read of {length} bytes; the maximum is {READ_BYTES_MAX}")));
    }
    call.memory.reserve(u64::from(length) + FRAME_BYTES_EXTRA).await;
    // This never fails, because the semaphore is never closed.
    let slot = call.backups.reads.clone().acquire_owned().await.ok();
    let read = move |shared: &Shared| {
        let _slot = slot;
        yield_processor();
        // The number of slots also limits the threads that wait for object storage.
        let bytes = kv_lsm::cold::waiting(Patience::Background, || files.read(&file, offset, length));
        // Only this node has the file, so another attempt cannot help.
        let bytes = bytes.map_err(StoreError::lost_as_damage);
        let has_disks = shared.store.options().cold.disks.is_some();
        Ok(match bytes {
            Err(StoreError::MissingObject(why)) if has_disks => Err(KvError::failed(format!(
                "{why}: see `kvadmin disk list`; mount its disk, wait for the refill, or back up another node"
            ))),
            // The caller is an administrator, and may see the answer of the object storage. It repeats a read that is
            // `Unavailable`, which cannot help if a key or a right is missing.
            Err(error) if error.object_error().is_some_and(|error| error.kind == ObjectErrorKind::Denied) => {
                Err(KvError::failed(error.to_string()))
            }
            Err(error) if error.object_error().is_some() => Err(KvError::unavailable(error.to_string())),
            bytes => Ok(bytes
                .map(|bytes| report!(BackupPart { checksum: xxhash_rust::xxh3::xxh3_64(&bytes), bytes }))?),
        })
    };
    call.blocking(read).await?
}

/// Releases the files of a backup, which may delete them.
pub(super) async fn end(call: &ClientCall, backup: u64) -> Result<(), KvError> {
    call.blocking(move |shared| {
        shared.backups.open.remove(&backup);
        Ok(())
    })
    .await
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
        backups.open.insert(1, Arc::new(db.store().export_files().unwrap()), request);
        backups.give_way(db.store());
        assert!(backups.get(1, request).is_ok(), "it keeps no disk space");
        write("new");
        backups.give_way(db.store());
        assert!(backups.get(1, request).unwrap_err().to_string().contains("nearly full"));
    }
}
