//! Unfinished uploads: their records, and the calls that list their parts and end them.
//!
//! The keys of an upload are hidden. After its parts comes its *record*, which names key and user. The revision of the
//! record is the token of the upload.

mod index;
mod listing;
mod maintenance;
mod quota;
mod receipt_hashes;
pub(super) mod receipts;
mod tally;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kv_api::KvError;
use kv_api::kv::Revision;
use kv_api::ranges::KeySpan;
use kv_api::uploads::{LISTED_MAX, PartSummary, UnfinishedUpload, UploadName};
use kv_lsm::{ScanRange, Store, StoreError, WriteOutcome};
use kv_vfs::is_bad_sector;
use kv_vlog::{LogTime, Op, UploadId};

pub(super) use listing::{list, list_multiparts, list_some};
pub(crate) use maintenance::maintain_uploads;
pub use quota::UploadLimits;
pub(crate) use quota::upload_space;
pub(super) use quota::{CountedWrite, Uploads};

use super::call::{Attempt, ClientCall, Threads};
use super::hidden_keys::check_keys;
use super::shared::Shared;
use crate::upload_record::{RECORD, UploadRecord};

/// Length of the parts after which a list of parts ends. Each part is read for it.
const LISTED_PART_BYTES_MAX: u64 = 64 << 20;
/// Maximum number of keys that one log entry deletes.
const DELETES_MAX: usize = 4096;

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
    let record = postcard::to_vec(&UploadRecord::V1 {
        user: user.into(),
        key: name.key.clone(),
        ttl_seconds: ttl.as_secs(),
    });
    record.map(Bytes::from).map_err(|error| KvError::failed(error.to_string()))
}

/// An upload as the store has it.
struct FoundUpload {
    /// Its idle time is 0.
    upload: UnfinishedUpload,
    /// Expiries of its record, and of its newest key.
    expires: [LogTime; 2],
    /// Time to live with which its record was written.
    ttl_seconds: u64,
    /// Revision and write time of its record.
    record: (Revision, Option<u32>),
}

/// Calls `each` for the uploads in a range of hidden keys, until it returns false. Skips parts without a record; with
/// `skips_damage`, also those whose record is damaged.
fn each_upload(
    store: &Store,
    range: ScanRange,
    skips_damage: bool,
    mut each: impl FnMut(FoundUpload) -> bool,
) -> Result<(), StoreError> {
    let (mut current, mut parts, mut bytes, mut newest) = (None, 0, 0, (0, 0));
    for item in store.scan(range)? {
        let item = item?;
        let Some((id, number)) = UploadId::of_key(&item.key) else { continue };
        if current.replace(id) != Some(id) {
            (parts, bytes, newest) = (0, 0, (0, 0));
        }
        newest = newest.max((item.client_revision(), item.slot.expires().stored()));
        if number != RECORD {
            let length = item.slot.value_bytes();
            // An empty part only renews a lease.
            parts += u32::from(length > 0);
            bytes += length;
            continue;
        }
        let record = match store.read(&item, None) {
            Err(error) if skips_damage && error.is_damage() => continue,
            // A missing object counts as a bad sector.
            Err(StoreError::Io(error)) if skips_damage && is_bad_sector(&error) => continue,
            read => read?.value,
        };
        // A newer version has written a record that cannot be decoded.
        let Ok(UploadRecord::V1 { user, key, ttl_seconds }) = postcard::from_bytes(&record) else { continue };
        let name = UploadName { key, number: number_of(id) };
        let upload = UnfinishedUpload { name, user, parts, bytes, revision: newest.0, idle_seconds: 0 };
        let expires = [item.slot.expires().stored(), newest.1];
        let record = (item.client_revision(), item.written_at());
        if !each(FoundUpload { upload, expires, ttl_seconds, record }) {
            break;
        }
    }
    Ok(())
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
///
/// An administrator without prefixes may name one of its hidden keys instead, because a lost record names no key.
pub(super) async fn end_named(call: &ClientCall, name: UploadName) -> Result<(), KvError> {
    if let Some((id, _)) = UploadId::of_key(&name.key).filter(|_| call.is_admin() && call.covers(b"")) {
        return end(call, id, None).await;
    }
    check_keys([&name.key])?;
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
    KvError::unknown(format!("parts of the upload are deleted, but perhaps not all: {error}"))
}

/// Deletes the parts and the record of an upload, as far as they exist. A joined value keeps its parts. Stops
/// if the condition `owned` does not hold.
async fn end(call: &ClientCall, id: UploadId, owned: Option<Op>) -> Result<(), KvError> {
    call.raft.log_time().await?;
    let _counted = call.uploads.admit_end(id);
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
