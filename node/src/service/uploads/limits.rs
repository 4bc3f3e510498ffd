//! Limits of unfinished uploads, and what each user has of them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kv_api::KvError;
use kv_api::cause::texts;
use kv_api::once::{AtomicWrite, KeyChange};
use kv_api::uploads::UPLOADS_MAX;
use kv_lsm::{ScanRange, Store, StoreError};
use kv_vlog::PART_PREFIX;
use tokio::sync::{Mutex, OwnedRwLockReadGuard, RwLock};
use tokio::time::Instant;

use super::{each_upload, record_key};
use crate::service::call::ClientCall;
use crate::service::shared::Shared;

/// Time after which the sums of all users are computed again.
const SUMS_AGE_MAX: Duration = Duration::from_secs(10);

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
pub(crate) struct Uploads {
    limits: UploadLimits,
    /// Sums by user, with the time at which they were computed. Writes since then are added with their full length.
    sums: Mutex<Option<(Instant, BTreeMap<String, UploadSums>)>>,
    /// Held by each write that the sums include, and the store does not have yet. New sums wait for these writes.
    counted: Arc<RwLock<()>>,
}

/// Must be kept until its write is applied, or has failed.
pub(crate) type CountedWrite = OwnedRwLockReadGuard<()>;

/// Unfinished uploads of one user.
#[derive(Clone, Copy, Debug, Default)]
struct UploadSums {
    uploads: usize,
    stored_bytes: u64,
}

impl Uploads {
    pub(crate) fn new(limits: UploadLimits) -> Self {
        Self { limits, ..Self::default() }
    }

    /// Returns the time to live of parts.
    pub(crate) fn ttl(&self) -> Duration {
        self.limits.ttl
    }

    /// Counts the new uploads and parts of a write for its user. Returns `None` if it has none.
    ///
    /// # Errors
    /// The user has reached a limit.
    pub(crate) async fn admit(
        &self,
        call: &ClientCall,
        write: &AtomicWrite,
    ) -> Result<Option<CountedWrite>, KvError> {
        let mut added = UploadSums::default();
        for change in &write.changes {
            match change {
                KeyChange::BeginUpload { name } => {
                    let key = record_key(name);
                    let is_new = call.read_store(move |store| Ok(store.find(&key)?.is_none())).await?;
                    added.uploads += usize::from(is_new);
                }
                KeyChange::PutPart { value, .. } => added.stored_bytes += value.len() as u64,
                _ => {}
            }
        }
        if (added.uploads, added.stored_bytes) == (0, 0) {
            return Ok(None);
        }
        let (user, mut known) = (call.user_name().to_owned(), self.sums.lock().await);
        let check = |sums: &BTreeMap<String, UploadSums>| {
            UploadSpace::of(call).check(sums.get(&user).copied().unwrap_or_default(), added)
        };
        // Only new sums refuse a write: uploads may have ended, and parts are shorter after compression.
        let (_, sums) =
            match known.take().filter(|(at, sums)| at.elapsed() < SUMS_AGE_MAX && check(sums).is_ok()) {
                Some(recent) => known.insert(recent),
                None => {
                    // The new sums would lack the writes that were admitted, but are not applied yet.
                    drop(self.counted.write().await);
                    known.insert((Instant::now(), call.read_store(sums_by_user).await?))
                }
            };
        check(sums)?;
        let sums = sums.entry(user).or_default();
        sums.uploads += added.uploads;
        sums.stored_bytes += added.stored_bytes;
        Ok(Some(self.counted.clone().read_owned().await))
    }
}

/// Leaves out the uploads whose records are in object storage: a write must not wait for it.
fn sums_by_user(store: &Arc<Store>) -> Result<BTreeMap<String, UploadSums>, StoreError> {
    let mut by_user = BTreeMap::<String, UploadSums>::new();
    each_upload(store, ScanRange::prefix(PART_PREFIX), StoreError::needs_object_store, |found| {
        let sums = by_user.entry(found.upload.user).or_default();
        sums.uploads += 1;
        sums.stored_bytes += found.stored_bytes;
        true
    })?;
    Ok(by_user)
}

/// Space that one upload can have on this node.
#[derive(Clone, Copy, Debug)]
pub(crate) struct UploadSpace {
    /// The setting `limits.upload_bytes_max`.
    pub bytes_max: Option<u64>,
    /// Disk space that is free for puts, in bytes.
    pub free_bytes: u64,
}

impl UploadSpace {
    pub(crate) fn of(shared: &Shared) -> Self {
        let (free_bytes, put_free_min) = shared.disk.bytes();
        Self {
            bytes_max: shared.uploads.limits.bytes_max,
            free_bytes: free_bytes.saturating_sub(put_free_min),
        }
    }

    /// Returns an error if a user who has these uploads may not add to them.
    fn check(self, has: UploadSums, added: UploadSums) -> Result<(), KvError> {
        if has.uploads + added.uploads > UPLOADS_MAX && added.uploads > 0 {
            return Err(texts::too_many_uploads());
        }
        let bytes_max = self.bytes_max.unwrap_or(self.free_bytes.midpoint(has.stored_bytes));
        if has.stored_bytes >= bytes_max && added.stored_bytes > 0 {
            return Err(texts::too_many_upload_bytes(has.stored_bytes, bytes_max));
        }
        Ok(())
    }
}
