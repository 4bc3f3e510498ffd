//! Limits of unfinished uploads, and what each user has of them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kv_api::KvError;
use kv_api::cause::texts;
use kv_api::uploads::UPLOADS_MAX;
use tokio::sync::{Mutex, OwnedRwLockReadGuard, RwLock};
use tokio::time::Instant;

use crate::disk::DiskGuard;

/// Limits of unfinished uploads.
#[derive(Clone, Copy, Debug)]
pub struct UploadLimits {
    /// Time after which a part expires unless it is joined.
    pub ttl: Duration,
    /// Stored bytes of one user from which on no further part is accepted; `None`: half of the free disk space.
    pub bytes_max: Option<u64>,
}

impl Default for UploadLimits {
    fn default() -> Self {
        Self { ttl: Duration::from_secs(7 * 86_400), bytes_max: None }
    }
}

/// Limits, and what the users have of them.
#[derive(Debug, Default)]
pub(super) struct Uploads {
    pub limits: UploadLimits,
    /// Sums by user, with the time at which they were computed. Writes since then are added with their full length.
    pub sums: Mutex<Option<(Instant, BTreeMap<String, UploadSums>)>>,
    /// Held by each write that the sums include, and the store does not have yet. New sums wait for these writes.
    pub counted: Arc<RwLock<()>>,
}

/// Must be kept until its write is applied, or has failed.
pub(super) type CountedWrite = OwnedRwLockReadGuard<()>;

/// Unfinished uploads of one user.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct UploadSums {
    pub uploads: usize,
    pub stored_bytes: u64,
}

impl UploadLimits {
    /// Returns an error if a user who has these uploads may not add to them.
    pub(super) fn check(&self, disk: &DiskGuard, has: UploadSums, added: UploadSums) -> Result<(), KvError> {
        if has.uploads + added.uploads > UPLOADS_MAX && added.uploads > 0 {
            return Err(texts::too_many_uploads());
        }
        let (free_bytes, put_free_min) = disk.bytes();
        let free_bytes = free_bytes.saturating_sub(put_free_min);
        let bytes_max = self.bytes_max.unwrap_or(free_bytes.midpoint(has.stored_bytes));
        if has.stored_bytes >= bytes_max && added.stored_bytes > 0 {
            return Err(texts::too_many_upload_bytes(has.stored_bytes, bytes_max));
        }
        Ok(())
    }
}
