//! Refuses the puts of an embedded database before its disk is full.
//!
//! A log without space stops the database, and deletes free space only after a flush, a compaction and value GC. So puts
//! leave a reserve for all of these. A put is refused before it is in the log, because the next open would apply it.

use std::sync::atomic::{AtomicU64, Ordering};

use kv_vfs::BLOCK;
use kv_vlog::{Op, OpValue};

use crate::error::StoreError;
use crate::store::Store;

/// Divisor: the reserve is at most a quarter of the disk. Otherwise a small disk would take no put at all.
const RESERVE_SHARE_MAX: u64 = 4;
/// Maximum number of bytes that are admitted between two measurements of the free space.
const UNMEASURED_BYTES_MAX: u64 = 1 << 20;
/// Free inodes that puts need. Each flush and each GC job creates files.
const FREE_FILES_MIN: u64 = 64;
/// Maximum number of pauses of a put while space is being freed: 3 s in all.
const PAUSES_MAX: u32 = 30;

/// Disk space that puts may use.
#[derive(Debug, Default)]
pub(super) struct PutSpace {
    /// Bytes that may be admitted before the next measurement.
    unmeasured: AtomicU64,
    /// Bytes of the running puts that a measurement has admitted. The disk may not show them yet.
    running: AtomicU64,
}

/// Counts the bytes of a put as used until it is dropped.
pub(super) struct RunningPut<'a> {
    space: &'a PutSpace,
    bytes: u64,
}

impl Drop for RunningPut<'_> {
    fn drop(&mut self) {
        self.space.running.fetch_sub(self.bytes, Ordering::AcqRel);
    }
}

impl PutSpace {
    /// Admits a write into the log. Keep the result until the write has ended. A write without puts is always admitted.
    ///
    /// # Errors
    /// [`StoreError::DiskFull`].
    pub(super) fn admit(&self, store: &Store, ops: &[Op]) -> Result<Option<RunningPut<'_>>, StoreError> {
        let Some(bytes) = ops.iter().filter_map(put_bytes).reduce(u64::saturating_add) else {
            return Ok(None);
        };
        // Each sync writes whole blocks, and even a short entry may be synced alone.
        let bytes = bytes.max(BLOCK as u64);
        store.wait_for_table_space()?;
        let take = |left: u64| left.checked_sub(bytes);
        if self.unmeasured.try_update(Ordering::AcqRel, Ordering::Acquire, take).is_ok() {
            return Ok(None);
        }
        let mut pauses = 0;
        loop {
            match self.measure(store, bytes) {
                Err(_)
                    if pauses < PAUSES_MAX && (store.frees_disk_space() || store.cold_frees_disk_space()) => {
                }
                measured => return measured.map(Some),
            }
            store.pause_for_space();
            pauses += 1;
        }
    }

    /// Makes the next put measure the free space, which other programs may have used.
    pub(super) fn forget_measurement(&self) {
        self.unmeasured.store(0, Ordering::Release);
    }

    fn measure(&self, store: &Store, bytes: u64) -> Result<RunningPut<'_>, StoreError> {
        self.forget_measurement();
        let promised = self.running.fetch_add(bytes, Ordering::AcqRel) + store.log().unsynced_bytes();
        let put = RunningPut { space: self, bytes };
        let (vfs, dir) = store.data_dir();
        // A file system that does not tell its space may still take the put.
        let Some(space) = vfs.space(dir).ok().filter(|space| space.total > 0) else { return Ok(put) };
        let options = store.options();
        let reserve = options.gc_limits(store.live_bytes(), space).write_reserve_bytes(&options.gc);
        let reserve = reserve.min(space.total / RESERVE_SHARE_MAX);
        // Half of the reserve is for writes in progress. So short puts end where GC begins to look for deletes.
        let needed = reserve.max(reserve / 2 + promised + bytes);
        if space.available < needed {
            let why = format!(
                "{} bytes are free, and this write needs {needed}, with the reserve for deletes",
                space.available
            );
            return Err(StoreError::DiskFull { why });
        }
        if let Ok(Some(free)) = store.free_files()
            && free < FREE_FILES_MIN
        {
            return Err(StoreError::DiskFull {
                why: format!("{free} inodes are free, and puts need {FREE_FILES_MIN}"),
            });
        }
        self.unmeasured.store(UNMEASURED_BYTES_MAX.min(reserve / 8), Ordering::Release);
        Ok(put)
    }
}

/// Returns the approximate length of a put in the log; `None` for other operations.
fn put_bytes(op: &Op) -> Option<u64> {
    let Op::Put { key, value: OpValue::Full(value) } = op else { return None };
    Some((key.len() + value.stored_bytes()) as u64)
}
