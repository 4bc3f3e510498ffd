//! Reads values, within the memory that a connection may use for replies.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use kv_api::KvError;
use kv_api::buckets::ObjectLabels;
use kv_api::downloads::check_whole_read;
use kv_api::kv::{GetReply, GetRequest, ShortRead};
use kv_api::limits::FRAME_BYTES_EXTRA;
use kv_api::ranges::KeySpan;
use kv_api::transport::StreamedValue;
use kv_lsm::{HeldValue, ScanItem, StoreError};

use super::call::{Attempt, ClientCall, Threads, unless_cold, yield_processor};
use super::past::PastRead;
use super::shared::Shared;

/// Maximum length of a value that is read before its reply is sent. Longer values are read while they are
/// sent.
pub(super) const WHOLE_BYTES_MAX: u64 = 1 << 20;
/// Maximum length of a value that is read without another thread, if it is in memory. Such a read takes some
/// ten microseconds.
const SHORT_BYTES_MAX: u64 = 64 << 10;
/// Maximum length of a value that is sent in a reply with others. The others would wait for a longer value, and the
/// cost of a reply of its own hardly matters for it.
const COMMON_VALUE_BYTES_MAX: u64 = 16 << 10;
/// Maximum length of a reply with several values.
const COMMON_REPLY_BYTES_MAX: u64 = 256 << 10;
/// Maximum length of the fields that follow a value in a reply with others.
const ANSWER_BYTES_EXTRA: u64 = 40;
/// Maximum number of versions that one page may scan, including versions of deleted keys. After them, the
/// page is sent even if it is not full, so that a request stays short.
pub(super) const PAGE_VERSIONS_MAX: u64 = 250_000;

/// Returns the number of versions that a page of a scan or a list may scan. It is lower if pages are set to be short.
pub(super) fn page_versions(shared: &Shared) -> u64 {
    (u64::from(shared.limits.page_bytes_max) / 16).clamp(1_024, PAGE_VERSIONS_MAX)
}

/// Number of bytes of a long value that one job verifies.
const CHECK_BYTES: u64 = 4 << 20;

/// Number of bytes after which a job that verifies a value yields the processor. To verify so many bytes
/// takes some tens of microseconds.
const TURN_BYTES: u64 = 256 << 10;

/// Result of a read.
pub(super) enum Read<T> {
    Done(T),
    /// Done, except for this part of a long value, which follows the reply. The reply contains an empty value
    /// instead.
    Long(T, ScanItem, Range<u64>),
    /// Nothing was read, because the memory for the reply was not free, or because the value is longer than
    /// the caller accepts. The reply needs this many bytes of memory.
    Refused(u64),
}

/// Returns the value of a key, or a part of it.
pub(super) async fn get(call: &ClientCall, request: GetRequest) -> Result<Option<GetReply>, KvError> {
    // First try to read a short value from memory on this thread: passing a read to another thread and back
    // takes longer than most reads do.
    let short = Bounds { part_bytes_max: SHORT_BYTES_MAX, ..Bounds::NONE };
    if let Some(found) = try_in_memory(call, &request, &call.attempt(), &short) {
        return Ok(found);
    }
    within_memory(call, Threads::Blocking, move |shared, attempt| {
        read_value(shared, &request, attempt, &Bounds::NONE)
    })
    .await
}

/// Reads values that are short and in memory, on this thread.
pub(super) fn read_short(call: &ClientCall, requests: &[GetRequest]) -> Vec<ShortRead> {
    let (attempt, mut before) = (call.attempt(), 0);
    let reply_bytes_max = COMMON_REPLY_BYTES_MAX.min(u64::from(call.limits.page_bytes_max));
    let read = |request| {
        let value_bytes_max = COMMON_VALUE_BYTES_MAX.min(reply_bytes_max.saturating_sub(before));
        let bounds = Bounds { before, value_bytes_max, ..Bounds::NONE };
        match try_in_memory(call, request, &attempt, &bounds) {
            Some(Some(found)) => {
                before += found.value.len() as u64 + FRAME_BYTES_EXTRA;
                ShortRead::Found(found)
            }
            Some(None) => ShortRead::Missing,
            None => ShortRead::NotRead,
        }
    };
    requests.iter().map(read).collect()
}

/// Reads short values, also from disk, until the reply is full.
pub(super) async fn read_many(
    call: &ClientCall,
    requests: Vec<GetRequest>,
) -> Result<Vec<ShortRead>, KvError> {
    let reply_bytes_max = COMMON_REPLY_BYTES_MAX.min(u64::from(call.limits.page_bytes_max));
    let read = move |shared: &Shared, attempt: &Attempt| {
        let mut bounds = Bounds { value_bytes_max: COMMON_VALUE_BYTES_MAX, ..Bounds::NONE };
        let mut answers = Vec::with_capacity(requests.len());
        for request in &requests {
            answers.push(match unless_cold(read_value(shared, request, attempt, &bounds))? {
                Some(Read::Done(Some(found))) => {
                    bounds.before += found.value.len() as u64 + ANSWER_BYTES_EXTRA;
                    ShortRead::Found(found)
                }
                Some(Read::Done(None)) => ShortRead::Missing,
                // The client asks for a cold value alone, so that the others do not wait for it.
                Some(Read::Long(..) | Read::Refused(_)) | None => ShortRead::NotRead,
            });
            if bounds.before >= reply_bytes_max {
                break;
            }
        }
        Ok(Read::Done(answers))
    };
    within_memory(call, Threads::Blocking, read).await
}

/// Returns the result of [`read_value`], or `None` if it would have to wait or failed.
fn try_in_memory(
    shared: &Shared,
    request: &GetRequest,
    attempt: &Attempt,
    bounds: &Bounds,
) -> Option<Option<GetReply>> {
    shared.store.try_in_memory(|| match read_value(shared, request, attempt, bounds)? {
        Read::Done(found) => Ok(found),
        // Any error makes `try_in_memory` return `None`.
        _ => Err(StoreError::Cancelled("it is long, or there is no memory".into())),
    })
}

/// Runs a read. If it reports too little memory, waits for the memory and runs it again.
pub(super) async fn within_memory<T: Send + 'static>(
    call: &ClientCall,
    threads: Threads,
    read: impl Fn(&Shared, &Attempt) -> Result<Read<T>, StoreError> + Send + Sync + 'static,
) -> Result<T, KvError> {
    let read = Arc::new(read);
    loop {
        let read = read.clone();
        match call.read(threads, move |shared, attempt| read(shared, attempt)).await? {
            Read::Done(found) => return Ok(found),
            Read::Long(found, item, part) => {
                return Box::pin(send_after_reply(call, item, part)).await.map(|()| found);
            }
            Read::Refused(bytes) => call.memory.reserve(bytes).await,
        }
    }
}

/// Returns true if a value of this length is sent after the reply, and not in it. This is only possible if
/// the reply is sent to a client.
pub(super) fn is_sent_after_reply(length: u64, attempt: &Attempt) -> bool {
    length > WHOLE_BYTES_MAX && attempt.can_stream()
}

/// Limits of [`read_value`].
struct Bounds {
    /// Memory for the values before this one in the same reply.
    before: u64,
    /// Maximum length of the requested part.
    part_bytes_max: u64,
    /// Maximum length of the value. A short part of a long value can cost as much as the whole value.
    value_bytes_max: u64,
}

impl Bounds {
    const NONE: Self = Self { before: 0, part_bytes_max: u64::MAX, value_bytes_max: u64::MAX };
}

/// Reads the requested part of a value. Refuses it if it exceeds `bounds`.
fn read_value(
    shared: &Shared,
    request: &GetRequest,
    attempt: &Attempt,
    bounds: &Bounds,
) -> Result<Read<Option<GetReply>>, StoreError> {
    let Some(item) = find(shared, request)? else { return Ok(Read::Done(None)) };
    let value_bytes = item.slot.value_bytes();
    let part = request.offsets_in(value_bytes);
    let length = part.end - part.start;
    check_whole_read(&part, value_bytes).map_err(StoreError::Invalid)?;
    let reply = reply_of(shared, &item);
    if is_sent_after_reply(length, attempt) {
        return Ok(Read::Long(Some(reply), item, part));
    }
    let needed = bounds.before + length + FRAME_BYTES_EXTRA;
    let is_too_long = length > bounds.part_bytes_max || value_bytes > bounds.value_bytes_max;
    if is_too_long || !attempt.try_reserve(needed) {
        return Ok(Read::Refused(needed));
    }
    // The tree has all that a reply without bytes needs. The record of the value may be in object storage.
    let value = if part.is_empty() { Bytes::new() } else { shared.store.read(&item, Some(part))?.value };
    Ok(Read::Done(Some(GetReply { value, ..reply })))
}

/// Returns the reply for a version, without its bytes.
pub(super) fn reply_of(shared: &Shared, item: &ScanItem) -> GetReply {
    let (value_bytes, expires_at) = (item.slot.value_bytes(), shared.raft.expires_at(item.slot.expires()));
    GetReply { value: Bytes::new(), revision: item.client_revision(), value_bytes, expires_at }
}

/// Returns the attributes of a version for clients. If it has got another revision, they name its id, so its ETag stays.
pub(super) fn shown_attributes(item: &ScanItem) -> Bytes {
    let stored = item.attributes();
    let id = item.metadata().stamp().map(|stamp| stamp.id).filter(|id| *id != item.client_revision());
    id.and_then(|id| ObjectLabels::with_etag_revision(&stored, id)).unwrap_or(stored)
}

/// Returns the version that a request asks for.
pub(super) fn find(shared: &Shared, request: &GetRequest) -> Result<Option<ScanItem>, StoreError> {
    let (store, gate, key) = (&shared.store, shared.ranges.gate(), &request.key);
    // Without ranges, any that begin during the read are after position 0.
    let position = gate.state().map_or(0, |_| store.newest_revision());
    let found = match request.at_revision {
        None => store.find(key),
        Some(revision) => PastRead::new(shared, key, revision).find(),
    };
    if gate.state().is_some() {
        gate.confirm(position, &KeySpan::of_key(key))?;
    }
    found
}

/// [`find`] on this thread if that needs no disk, and otherwise on another one.
pub(super) async fn find_soon(call: &ClientCall, request: &GetRequest) -> Result<Option<ScanItem>, KvError> {
    if let Some(found) = call.store.try_in_memory(|| find(call, request)) {
        return Ok(found);
    }
    let request = request.clone();
    Box::pin(call.read(Threads::Blocking, move |shared, _| find(shared, &request))).await
}

/// Verifies a long part of a value, and then sends it after the reply. Verifies all of it first, because sent
/// bytes cannot be taken back.
async fn send_after_reply(call: &ClientCall, item: ScanItem, part: Range<u64>) -> Result<(), KvError> {
    let reader = ClientCall::without_request(Arc::clone(call));
    let value = Arc::new(HeldValue::new(&call.store, item.clone()));
    let (start, bytes, item) = (part.start, part.end - part.start, Arc::new(item));
    for checked in split(part, CHECK_BYTES) {
        let item = item.clone();
        let verify = move |shared: &Shared, _: &Attempt| {
            split(checked.clone(), TURN_BYTES).try_for_each(|piece| {
                yield_processor();
                shared.store.verify_value(&item, &piece)
            })
        };
        reader.read(Threads::LongWork, verify).await?;
    }
    call.memory.send_streamed(StreamedValue::new(bytes, move |piece| {
        let (reader, value) = (reader.clone(), value.clone());
        let piece = start + piece.start..start + piece.end;
        async move {
            let found = reader.read(Threads::LongWork, move |_, _| value.read(piece.clone())).await;
            found.map(|found| found.value).map_err(io::Error::other)
        }
    }));
    Ok(())
}

/// Splits a range into consecutive pieces of at most `bytes_max` bytes.
fn split(range: Range<u64>, bytes_max: u64) -> impl Iterator<Item = Range<u64>> {
    let end = range.end;
    range.step_by(bytes_max as usize).map(move |start| start..(start + bytes_max).min(end))
}
