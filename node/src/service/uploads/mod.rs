//! Unfinished uploads: their limits, their records, and the calls that list and end them.
//!
//! The keys of an upload are hidden. After its parts comes its *record*, which names key and user. The revision of the
//! record is the token of the upload.

mod leases;
pub(super) mod receipts;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kv_api::KvError;
use kv_api::cause::texts;
use kv_api::kv::Revision;
use kv_api::multipart::{OpenMultipart, is_multipart};
use kv_api::once::{AtomicWrite, KeyChange};
use kv_api::ranges::KeySpan;
use kv_api::uploads::{
    LISTED_MAX, PartSummary, UPLOADS_MAX, UnfinishedUpload, UploadName, UploadsReply, UploadsRequest,
};
use kv_lsm::key::InternalValue;
use kv_lsm::{ScanRange, Store, StoreError, WriteOutcome};
use kv_vlog::{LogTime, Op, PART_PREFIX, UploadId};
use tokio::sync::{Mutex, OwnedRwLockReadGuard, RwLock};
use tokio::time::Instant;

pub(crate) use leases::end_abandoned_uploads;

use super::call::{Attempt, ClientCall, Threads};
use super::hidden_keys::check_keys;
use super::shared::Shared;
use crate::raft::features::PARTS;
use crate::upload_record::{RECORD, UploadRecord};

/// Length of the parts after which a list of parts ends. Each part is read for it.
const LISTED_PART_BYTES_MAX: u64 = 64 << 20;
/// Length of the keys after which a list of uploads ends.
const LISTED_KEY_BYTES_MAX: usize = 1 << 20;
/// Maximum number of keys that one log entry deletes.
const DELETES_MAX: usize = 4096;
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
pub(super) struct Uploads {
    limits: UploadLimits,
    /// Sums by user, with the time at which they were computed. Writes since then are added with their full length.
    sums: Mutex<Option<(Instant, BTreeMap<String, UploadSums>)>>,
    /// Held by each write that the sums include, and the store does not have yet. New sums wait for these writes.
    counted: Arc<RwLock<()>>,
}

/// Must be kept until its write is applied, or has failed.
pub(super) type CountedWrite = OwnedRwLockReadGuard<()>;

/// Unfinished uploads of one user.
#[derive(Clone, Copy, Debug, Default)]
struct UploadSums {
    uploads: usize,
    stored_bytes: u64,
}

impl Uploads {
    pub(super) fn new(limits: UploadLimits) -> Self {
        Self { limits, ..Self::default() }
    }

    /// Returns the time to live of parts.
    pub(super) fn ttl(&self) -> Duration {
        self.limits.ttl
    }

    /// Counts the new uploads and parts of a write for its user. Returns `None` if it has none.
    ///
    /// # Errors
    /// The user has reached a limit.
    pub(super) async fn admit(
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

pub(super) fn part_key(name: &UploadName, number: u32) -> Bytes {
    Bytes::copy_from_slice(&UploadId(name.id()).part_key(number))
}

pub(super) fn record_key(name: &UploadName) -> Bytes {
    part_key(name, RECORD)
}

/// Returns the number in the name of an upload.
fn number_of(id: UploadId) -> u64 {
    id.0.last_chunk().copied().map_or(0, u64::from_be_bytes)
}

/// Returns the value of an upload's record.
pub(super) fn record_value(name: &UploadName, user: &str, ttl: Duration) -> Result<Bytes, KvError> {
    let record = postcard::to_stdvec(&UploadRecord::V1 {
        user: user.into(),
        key: name.key.clone(),
        ttl_seconds: ttl.as_secs(),
    });
    record.map(Bytes::from).map_err(|error| KvError::Failed(error.to_string()))
}

/// An upload as the store has it.
struct FoundUpload {
    /// Its idle time is 0.
    upload: UnfinishedUpload,
    stored_bytes: u64,
    /// Expiries of its record, and of its newest key.
    expires: [LogTime; 2],
    /// Time to live with which its record was written.
    ttl_seconds: u64,
    /// Revision and write time of its record.
    record: (Revision, Option<u32>),
}

/// Calls `each` for the uploads in a range of hidden keys, until it returns false. Skips parts without a record,
/// and those whose record fails with an error for which `skips` returns true.
fn each_upload(
    store: &Store,
    range: ScanRange,
    skips: fn(&StoreError) -> bool,
    mut each: impl FnMut(FoundUpload) -> bool,
) -> Result<(), StoreError> {
    let (mut current, mut parts, mut bytes, mut stored_bytes, mut newest) = (None, 0, 0, 0, (0, 0));
    for item in store.scan(range)? {
        let item = item?;
        let Some((id, number)) = UploadId::of_key(&item.key) else { continue };
        if current.replace(id) != Some(id) {
            (parts, bytes, stored_bytes, newest) = (0, 0, 0, (0, 0));
        }
        newest = newest.max((item.client_revision(), item.slot.expires().stored()));
        if number != RECORD {
            let length = item.slot.value_bytes();
            // An empty part only renews a lease.
            parts += u32::from(length > 0);
            bytes += length;
            stored_bytes +=
                if let InternalValue::Pointer(at, _) = &item.slot { at.length.into() } else { length };
            continue;
        }
        let record = match store.read(&item, None) {
            Err(error) if skips(&error) => continue,
            read => read?.value,
        };
        // A newer version has written a record that cannot be decoded.
        let Ok(UploadRecord::V1 { user, key, ttl_seconds }) = postcard::from_bytes(&record) else { continue };
        let name = UploadName { key, number: number_of(id) };
        let upload = UnfinishedUpload { name, user, parts, bytes, revision: newest.0, idle_seconds: 0 };
        let expires = [item.slot.expires().stored(), newest.1];
        let record = (item.client_revision(), item.written_at());
        if !each(FoundUpload { upload, stored_bytes, expires, ttl_seconds, record }) {
            break;
        }
    }
    Ok(())
}

/// Returns the next uploads of a range of keys. Only the leader answers, because it decides whether there can be any.
pub(super) async fn list(call: &ClientCall, request: UploadsRequest) -> Result<UploadsReply, KvError> {
    let now = call.raft.log_time().await?;
    if let Err(why) = call.raft.facts().can_switch_on(PARTS).await? {
        return Ok(UploadsReply::Off(why));
    }
    let listed = list_some(call, request, now, |number| !is_multipart(number)).await?;
    Ok(UploadsReply::Listed(listed.into_iter().map(|found| found.upload).collect()))
}

/// Returns the next multipart uploads of a range of keys.
pub(super) async fn list_multiparts(
    call: &ClientCall,
    request: UploadsRequest,
) -> Result<Vec<OpenMultipart>, KvError> {
    call.raft.read_barrier().await?;
    list_some(call, request, call.raft.log_clock(), is_multipart).await
}

/// Returns the next uploads whose numbers are wanted.
async fn list_some(
    call: &ClientCall,
    request: UploadsRequest,
    now: LogTime,
    is_wanted: fn(u64) -> bool,
) -> Result<Vec<OpenMultipart>, KvError> {
    let UploadsRequest { from, to, after } = request;
    let span = KeySpan { from: from.clone(), to: to.clone() };
    // The uploads of one key are neighbours.
    let mut hidden = match to.as_ref().and_then(|to| to.strip_suffix(b"\0")).is_some_and(|key| *key == from) {
        true => {
            let [first, last] =
                [0, u64::MAX].map(|number| UploadId(UploadName { key: from.clone(), number }.id()));
            ScanRange { to: ScanRange::of_upload(last).to, ..ScanRange::of_upload(first) }
        }
        false => ScanRange::prefix(PART_PREFIX),
    };
    hidden.from = hidden
        .from
        .max(after.and_then(|last| ScanRange::of_upload(UploadId(last.id())).to).unwrap_or_default());
    let ttl = call.uploads.ttl().as_secs();
    let read = move |store: &Arc<Store>| {
        let (mut listed, mut key_bytes) = (Vec::new(), 0);
        let each = |found| {
            let FoundUpload {
                upload, expires: [ends, newest], ttl_seconds, record: (token, begun_at), ..
            } = found;
            let key = &upload.name.key;
            if is_wanted(upload.name.number)
                && ends > now
                && *key >= from
                && to.as_ref().is_none_or(|to| key < to)
            {
                key_bytes += key.len();
                // The setting may have changed before or after the newest key was written.
                let ages =
                    [ttl, ttl_seconds].map(|ttl| (u64::from(now) + ttl + 1).checked_sub(newest.into()));
                let idle_seconds = ages.into_iter().flatten().min().unwrap_or_default().saturating_sub(1);
                let upload = UnfinishedUpload { idle_seconds, ..upload };
                listed.push(OpenMultipart { upload, token, begun_at: begun_at.unwrap_or_default().into() });
            }
            listed.len() < LISTED_MAX && key_bytes < LISTED_KEY_BYTES_MAX
        };
        each_upload(store, hidden.clone(), |_| false, each)?;
        Ok(listed)
    };
    call.while_served(span, call.read_store(read)).await
}

/// Returns the next parts of an upload, from the number `first` on; none at the end.
pub(super) async fn parts(
    call: &ClientCall,
    name: UploadName,
    first: u32,
) -> Result<Vec<PartSummary>, KvError> {
    check_keys([&name.key])?;
    call.raft.read_barrier().await?;
    let range = ScanRange { from: part_key(&name, first), to: Some(record_key(&name)) };
    let read = move |Shared { store, .. }: &Shared, _: &Attempt| {
        let (mut listed, mut bytes) = (Vec::new(), 0);
        for item in store.scan(range.clone())? {
            let item = item?;
            let Some((_, number)) = UploadId::of_key(&item.key) else { continue };
            let value = match store.read_scanned(&item, None) {
                // The client sends a part again if it is not listed.
                Err(error) if error.is_damage() => continue,
                read => read?.value,
            };
            listed.push(PartSummary {
                number,
                bytes: value.len() as u32,
                hash: xxhash_rust::xxh3::xxh3_128(&value),
            });
            bytes += value.len() as u64;
            if bytes >= LISTED_PART_BYTES_MAX || listed.len() == LISTED_MAX {
                break;
            }
        }
        Ok(listed)
    };
    call.while_served(KeySpan::of_key(&name.key), call.read(Threads::LongWork, read)).await
}

/// Ends an upload for a client. If its key moves meanwhile, the client ends it in the new group, too.
pub(super) async fn end_named(call: &ClientCall, name: UploadName) -> Result<(), KvError> {
    call.raft.log_time().await?;
    let span = KeySpan::of_key(&name.key);
    call.admit(|| vec![span.clone()]).await?;
    loop {
        let position = call.store.newest_revision();
        let owned = call.ranges.gate().state().map(|_| Op::Owned { key: name.key.clone() });
        end(call, UploadId(name.id()), owned).await?;
        if call.ranges.gate().confirm(position, &span).is_ok() {
            return Ok(());
        }
        // The ranges have changed meanwhile. If the rest of the upload has moved, the client ends it there.
        call.admit(|| vec![span.clone()]).await.map_err(|error| {
            if error.cause() == Some(kv_api::Cause::Moved) { error } else { partly_ended(error) }
        })?;
    }
}

fn partly_ended(error: KvError) -> KvError {
    KvError::Unknown(format!("parts of the upload are deleted, but perhaps not all: {error}"))
}

/// Deletes the parts and the record of an upload, as far as they exist. A joined value keeps its parts. Stops
/// if the condition `owned` does not hold.
async fn end(call: &ClientCall, id: UploadId, owned: Option<Op>) -> Result<(), KvError> {
    call.raft.log_time().await?;
    let range = ScanRange::of_upload(id);
    let delete_some = async || {
        let range = range.clone();
        let read = move |store: &Arc<Store>| {
            let deletes =
                store.scan(range.clone())?.take(DELETES_MAX).map(|item| Ok(Op::Delete { key: item?.key }));
            deletes.collect::<Result<Vec<_>, StoreError>>()
        };
        let mut deletes = call.read_store(read).await?;
        if deletes.is_empty() {
            return Ok(false);
        }
        deletes.extend(owned.clone());
        call.disk.admit_write(&call.store, kv_vlog::Entry::log_bytes_of(&deletes)).await?;
        call.raft.write(deletes).await.map(|effect| !matches!(effect.outcome(), WriteOutcome::Refused { .. }))
    };
    // The record is the last key. So a part that is stored meanwhile is found in the next round, or refused.
    let mut has_deleted = delete_some().await?;
    while has_deleted {
        has_deleted = delete_some().await.map_err(partly_ended)?;
    }
    Ok(())
}
