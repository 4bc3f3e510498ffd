//! Scans: their pages, and the snapshot that the node keeps for all pages of one.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use kv_api::KvError;
use kv_api::kv::{Cursor, Item, ScanPage, ScanRequest};
use kv_api::limits::FRAME_BYTES_EXTRA;
use kv_api::ranges::KeySpan;
use kv_api::transport::ReplyMemory;
use kv_lsm::{ColdReadAhead, ScanItem, ScanOrder, ScanRange, ScanStep, Snapshot, Store, StoreError};

use super::call::{Attempt, ClientCall, Threads};
use super::errors::to_wire;
use super::hidden_keys::hidden;
use super::leases::{LeaseLimits, Leases};
use super::past::PastRead;
use super::reading::{
    PAGE_VERSIONS_MAX, Read, WHOLE_BYTES_MAX, is_sent_after_reply, page_versions, within_memory,
};
use super::shared::Shared;
use crate::disk::{DiskGuard, Keeps};

/// A client reads the last page while it fetches the next one, and may take long for that.
const LIMITS: LeaseLimits =
    LeaseLimits { count_max: 1_024, idle_max: Duration::from_secs(60), lost_max: Duration::from_secs(10) };
/// Memory for a page is reserved in steps of this size.
const PAGE_STEP: u64 = 256 << 10;
/// Time after which a page that waits for object storage is sent, even if it is not full.
const COLD_PAGE_TIME: Duration = Duration::from_secs(1);
/// The same if the next value is downloaded ahead: an early end would waste the downloads of all values after it.
const READ_AHEAD_PAGE_TIME: Duration = Duration::from_secs(4);
/// Memory of an item of such a page besides its key and value, in bytes.
const COLD_ITEM_BYTES: u64 = 128;

/// State that all pages of a scan read.
#[derive(Debug)]
struct ScannedState {
    snapshot: Snapshot,
    /// Keys for which the snapshot counts. It may have half a copy of others.
    valid: KeySpan,
}

impl ScannedState {
    async fn of_first_page(
        call: &ClientCall,
        request: &ScanRequest,
        span: &KeySpan,
    ) -> Result<Self, KvError> {
        call.barrier(request.consistency).await?;
        let take = async {
            call.ranges.gate().check_not_lost(span)?;
            let group = call.ranges.gate().state();
            let snapshot = match request.at_revision {
                None => call.store.snapshot(),
                Some(revision) => {
                    group.iter().try_for_each(|group| group.check_one_unit(span))?;
                    PastRead::new(call, &span.from, revision).snapshot().map_err(|error| to_wire(&error))?
                }
            };
            Ok(Self {
                snapshot: snapshot.without_uploads(),
                valid: group.map(|_| span.clone()).unwrap_or_default(),
            })
        };
        call.while_served(span.clone(), take).await
    }
}

/// Snapshots of open scans.
#[derive(Debug)]
pub(super) struct OpenScans {
    /// Each with the bytes that users had written when the scan began.
    open: Leases<u64, (Arc<ScannedState>, u64)>,
    /// Number of the next scan.
    next: AtomicU64,
}

impl Default for OpenScans {
    /// Numbers start at the current time, so that a cursor from before a restart matches no scan.
    fn default() -> Self {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        Self { open: Leases::new(LIMITS), next: AtomicU64::new(now.as_nanos() as u64) }
    }
}

impl OpenScans {
    /// Opens a scan. Returns its number for the cursor.
    fn open(&self, store: &Store, snapshot: Arc<ScannedState>, request: &ReplyMemory) -> u64 {
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        self.open.insert(number, (snapshot, store.write_stats().user_bytes), request);
        number
    }

    /// Returns the snapshot of a scan, for its next page. The scan stays open, so that a page can be read again.
    fn get(&self, number: u64, request: &ReplyMemory) -> Result<Arc<ScannedState>, KvError> {
        self.open.renew(&number, request).map(|(snapshot, _)| snapshot).ok_or(KvError::SnapshotExpired)
    }

    /// Closes a scan, if it is still open.
    pub(super) fn close(&self, number: u64) {
        self.open.remove(&number);
    }

    pub(super) fn expire(&self, now: Instant) {
        self.open.expire(now);
    }

    /// Ends the scans that keep too much disk space. `written`: bytes that users have written so far.
    pub(super) fn give_way(&self, disk: &DiskGuard, written: u64) {
        self.open.end_if(|(_, before)| disk.ends(Keeps::Scans, written.saturating_sub(*before)));
    }
}

/// Returns the range that is still to be read. The cursor replaces the start of an ascending scan, and the
/// end of a descending one.
pub(super) fn remaining_range(request: &ScanRequest) -> ScanRange {
    let ScanRequest { mut from, mut to, cursor, .. } = request.clone();
    match cursor {
        Some(cursor) if request.is_reverse => to = Some(cursor.from),
        Some(cursor) => from = cursor.from,
        None => {}
    }
    ScanRange { from, to }
}

/// Returns keys and values until the page is full.
pub(super) async fn scan(call: &ClientCall, request: ScanRequest) -> Result<ScanPage, KvError> {
    call.limits.check_scan(&request)?;
    let ScanRange { from, to } = remaining_range(&request);
    let span = KeySpan { from, to };
    let snapshot = match &request.cursor {
        Some(cursor) => call.scans.get(cursor.snapshot, &call.memory)?,
        None => Arc::new(Box::pin(ScannedState::of_first_page(call, &request, &span)).await?),
    };
    if !snapshot.valid.covers(&span) {
        return Err(KvError::Invalid("a page of a scan must be within the range of its first page".into()));
    }
    let scan_number = request.cursor.as_ref().map(|cursor| cursor.snapshot);
    let order = if request.is_reverse { ScanOrder::Descending } else { ScanOrder::Ascending };
    let value_bytes_max = request.value_bytes_max.unwrap_or(u64::MAX);
    let scanned = snapshot.clone();
    let read = move |shared: &Shared, attempt: &Attempt| {
        Page { request: &request, order, value_bytes_max, attempt, items: Vec::new(), bytes: 0 }
            .fill(shared, &scanned.snapshot)
    };
    let (items, next) = within_memory(call, Threads::Page, read).await?;
    call.requests.count_reads(1);
    if let (None, Some(scan_number)) = (&next, scan_number) {
        call.scans.close(scan_number);
    }
    let open = || call.scans.open(&call.store, snapshot, &call.memory);
    let next = next.map(|from| Cursor { snapshot: scan_number.unwrap_or_else(open), from });
    Ok(ScanPage { items, next })
}

struct Page<'a> {
    request: &'a ScanRequest,
    order: ScanOrder,
    /// Maximum number of bytes to return of each value.
    value_bytes_max: u64,
    attempt: &'a Attempt,
    items: Vec<Item>,
    /// Bytes of `items` in the reply.
    bytes: u64,
}

/// Items of a page, and the cursor of the next page.
type Filled = Read<(Vec<Item>, Option<Bytes>)>;

impl Page<'_> {
    fn fill(mut self, shared: &Shared, snapshot: &Snapshot) -> Result<Filled, StoreError> {
        let mut items_max = if self.request.limit == 0 { usize::MAX } else { self.request.limit as usize };
        let bytes_max = u64::from(shared.limits.page_bytes_max);
        let mut read_ahead = None;
        if self.attempt.cold_since.is_some() {
            let items = self.cold_items(snapshot, items_max, bytes_max)?;
            items_max = items.len().max(1);
            let is_read_here = |item: &ScanItem| self.wanted_bytes(item) <= WHOLE_BYTES_MAX;
            let items = items.into_iter().filter(is_read_here).collect();
            read_ahead = Some(shared.store.read_ahead(items, self.value_bytes_max));
        }
        let mut versions_left = page_versions(shared);
        let mut scan = snapshot.scan_in(remaining_range(self.request), self.order)?;
        loop {
            let found = match scan.next_within(&mut versions_left) {
                Ok(ScanStep::Item(found)) => found,
                Ok(ScanStep::Paused(next)) => return Ok(self.end_before(&next)),
                Ok(ScanStep::End) => return Ok(self.end(None)),
                // Return the items before the error. The next page begins with the error.
                Err(error) if self.items.is_empty() => return Err(error),
                Err(_) => {
                    let next = self.cursor_after_last();
                    return Ok(self.end(next));
                }
            };
            if hidden(&found.key).is_some() {
                continue;
            }
            let value_bytes = found.slot.value_bytes();
            let mut item = Item {
                key: found.key.clone(),
                revision: found.client_revision(),
                value_bytes,
                value: None,
                expires_at: shared.raft.expires_at(found.slot.expires()),
            };
            let wanted_bytes = self.wanted_bytes(&found);
            let is_too_long =
                found.parts().is_some() && wanted_bytes > u64::from(shared.limits.value_bytes_max);
            let has_value = !self.request.keys_only && !is_too_long;
            let read_bytes = if has_value { wanted_bytes } else { 0 };
            let bytes = self.bytes + item.page_bytes() + read_bytes;
            let is_late = self.attempt.cold_since.is_some_and(|since| {
                let is_ahead = ColdReadAhead::reads_whole(&found, read_bytes);
                since.elapsed() >= if is_ahead { READ_AHEAD_PAGE_TIME } else { COLD_PAGE_TIME }
            });
            // A long value gets a page of its own.
            let is_full = bytes > bytes_max || read_bytes > WHOLE_BYTES_MAX || is_late;
            if self.items.len() >= items_max || (is_full && !self.items.is_empty()) {
                return Ok(self.end_before(&item.key));
            }
            if is_sent_after_reply(read_bytes, self.attempt) {
                item.value = Some(Bytes::new());
                self.items.push(item);
                let next = self.cursor_after_last();
                return Ok(Read::Long((self.items, next), found, 0..read_bytes));
            }
            // Memory for the whole page so far. `try_reserve` takes the total, and reserves only what is
            // missing. `Refused` contains the same total: the caller reserves it, so that the retry succeeds
            // here.
            let memory = (bytes + FRAME_BYTES_EXTRA).next_multiple_of(PAGE_STEP);
            if !self.attempt.try_reserve(memory) {
                return Ok(if self.items.is_empty() {
                    Read::Refused(memory)
                } else {
                    self.end_before(&item.key)
                });
            }
            if has_value && read_bytes == 0 {
                item.value = Some(Bytes::new());
            } else if has_value {
                let part = (read_bytes < value_bytes).then_some(0..read_bytes);
                let read = match &mut read_ahead {
                    Some(read_ahead) => read_ahead.read(&found, read_bytes),
                    None => shared.store.read_scanned(&found, part),
                };
                match read {
                    Ok(found) => item.value = Some(found.value),
                    Err(error) if self.items.is_empty() => return Err(error),
                    Err(_) => return Ok(self.end_before(&item.key)),
                }
            }
            self.bytes = bytes;
            self.items.push(item);
        }
    }

    fn wanted_bytes(&self, item: &ScanItem) -> u64 {
        item.slot.value_bytes().min(self.value_bytes_max)
    }

    /// Returns the items of a page that waits for object storage. Their values are downloaded at the same time, so the
    /// page is full when these have `bytes_max` bytes, even if it needs only the start of each.
    fn cold_items(
        &self,
        snapshot: &Snapshot,
        items_max: usize,
        bytes_max: u64,
    ) -> Result<Vec<ScanItem>, StoreError> {
        let (mut items, mut bytes, mut versions_left) = (Vec::new(), 0, PAGE_VERSIONS_MAX);
        let mut scan = snapshot.scan_in(remaining_range(self.request), self.order)?;
        while items.len() < items_max
            && let Ok(ScanStep::Item(item)) = scan.next_within(&mut versions_left)
        {
            if hidden(&item.key).is_some() {
                continue;
            }
            let wanted_bytes = self.wanted_bytes(&item);
            let is_whole = ColdReadAhead::reads_whole(&item, wanted_bytes);
            let read_bytes = if is_whole { item.slot.value_bytes() } else { wanted_bytes };
            bytes += COLD_ITEM_BYTES + item.key.len() as u64 + read_bytes;
            if !items.is_empty() && (bytes > bytes_max || wanted_bytes > WHOLE_BYTES_MAX) {
                break;
            }
            items.push(item);
        }
        Ok(items)
    }

    fn end(self, next: Option<Bytes>) -> Filled {
        Read::Done((self.items, next))
    }

    /// Ends the page. The next page begins with `key`.
    fn end_before(self, key: &[u8]) -> Filled {
        let next = match self.order {
            ScanOrder::Ascending => Bytes::copy_from_slice(key),
            // In descending order, the cursor is the exclusive upper end of the remaining range. To include
            // `key`, the range must end at the key after it.
            ScanOrder::Descending => after(key),
        };
        self.end(Some(next))
    }

    /// Returns the cursor of the next page, which begins after the last item.
    fn cursor_after_last(&self) -> Option<Bytes> {
        let last = &self.items.last()?.key;
        Some(match self.order {
            ScanOrder::Ascending => after(last),
            // The upper end is exclusive, so the next page does not repeat this key.
            ScanOrder::Descending => last.clone(),
        })
    }
}

/// Returns the first key after this one.
fn after(key: &[u8]) -> Bytes {
    [key, b"\0"].concat().into()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Catches: closing the snapshot after each page. The client could then not ask again if the reply was lost.
    #[test]
    fn page_can_be_read_again_until_the_scan_is_closed() {
        let dir = tempfile::tempdir().unwrap();
        let db = kv_lsm::Db::open(dir.path(), kv_lsm::Options::default()).unwrap();
        let (scans, request) = (OpenScans::default(), &ReplyMemory::default());
        let open = || {
            scans.open(
                db.store(),
                Arc::new(ScannedState { snapshot: db.snapshot(), valid: KeySpan::default() }),
                request,
            )
        };
        let number = open();
        assert!(scans.get(number, request).is_ok() && scans.get(number, request).is_ok());
        scans.close(number);
        assert_eq!(scans.get(number, request).unwrap_err(), KvError::SnapshotExpired);

        // One scan more than the maximum ends the oldest one.
        let oldest = open();
        let newest = (0..LIMITS.count_max).map(|_| open()).max().unwrap();
        assert!(scans.get(oldest, request).is_err() && scans.get(newest, request).is_ok());
    }
}
