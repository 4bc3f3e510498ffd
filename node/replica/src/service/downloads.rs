//! Answers the requests of a download: finds a version, keeps it, and reads its pieces.

use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use kv_api::KvError;
use kv_api::downloads::{OpenReply, OpenRequest, PIECE_BYTES_MAX};
use kv_api::kv::{ByteRange, GetReply};
use kv_api::limits::FRAME_BYTES_EXTRA;
use kv_lsm::{HeldValue, ScanItem, Store, StoreError};

use super::access::find_for_public;
use super::call::ClientCall;
use super::leases::{LeaseLimits, Leases};
use super::read_ahead::{ReadAhead, ReadAheadMemory};
use super::reading::{find_soon, reply_of, shown_attributes};
use super::shared::Shared;
use crate::metrics::Metrics;

/// Maximum length of a piece that is read without another thread, if it is in memory. That takes about 0.2 ms.
const AT_ONCE_BYTES_MAX: u64 = 1 << 20;
/// A client at 2 KB/s asks for its next piece in time.
const LIMITS: LeaseLimits =
    LeaseLimits { count_max: 4_096, idle_max: Duration::from_secs(600), lost_max: Duration::from_secs(10) };

/// Time without a request after which the bytes that were read ahead make space for those of other downloads.
const READ_AHEAD_IDLE_MAX: Duration = Duration::from_secs(2);

/// Key of a download, and the number that its client has chosen. So the right to read the key protects the download.
pub(super) type DownloadName = (Bytes, u64);

#[derive(Debug)]
struct HeldDownload {
    value: Arc<HeldValue>,
    ahead: ReadAhead,
    /// Revision or id by which the client recognises the pieces.
    number: u64,
}

impl HeldDownload {
    /// Returns a piece from memory, or from a read that also brings the next ones. `None`: it needs a read of its own.
    async fn read_quickly(&self, part: &Range<u64>) -> Option<Bytes> {
        if let Some(piece) = self.ahead.take(part) {
            return piece.await;
        }
        if let Some(piece) = read_at_once(part.end - part.start, &|| Ok(self.value.read(part.clone())?.value))
        {
            return Some(piece);
        }
        self.ahead.start_at(part)?.await
    }
}

/// Versions that clients read piece by piece.
#[derive(Debug)]
pub(super) struct OpenDownloads {
    of_users: Leases<DownloadName, Arc<HeldDownload>>,
    /// Apart, so that strangers cannot end the downloads of users.
    of_public: Leases<DownloadName, Arc<HeldDownload>>,
    ahead: ReadAheadMemory,
}

impl Default for OpenDownloads {
    fn default() -> Self {
        let public_limits = LeaseLimits { count_max: LIMITS.count_max / 4, ..LIMITS };
        Self {
            of_users: Leases::new(LIMITS),
            of_public: Leases::new(public_limits),
            ahead: ReadAheadMemory::default(),
        }
    }
}

impl OpenDownloads {
    pub(super) fn close(&self, name: &DownloadName) {
        self.both().for_each(|leases| leases.remove(name));
    }

    pub(super) fn expire(&self, now: Instant) {
        self.both().for_each(|leases| leases.expire(now));
        let stalled = self.both().flat_map(|leases| leases.idle_for(READ_AHEAD_IDLE_MAX, now));
        stalled.for_each(|held| held.ahead.give_back());
    }

    /// Ends the downloads that keep files which the store no longer needs.
    pub(super) fn give_way(&self) {
        self.both().for_each(|leases| leases.end_if(|held| held.value.obsolete_bytes() > 0));
    }

    fn of(&self, call: &ClientCall) -> &Leases<DownloadName, Arc<HeldDownload>> {
        if call.is_public() { &self.of_public } else { &self.of_users }
    }

    fn both(&self) -> impl Iterator<Item = &Leases<DownloadName, Arc<HeldDownload>>> {
        [&self.of_users, &self.of_public].into_iter()
    }
}

/// Returns the version of a key, with the wanted bytes if they are few. Otherwise keeps the version. The caller has passed
/// the barrier.
pub(super) async fn open(call: &ClientCall, request: OpenRequest) -> Result<Option<OpenReply>, KvError> {
    let found = if call.is_public() {
        Box::pin(find_for_public(call, &request.get)).await?
    } else {
        find_soon(call, &request.get).await?
    };
    let Some(item) = found else { return Ok(None) };
    begin(call, request, item.client_revision(), item).await.map(Some)
}

/// [`open`] for a version that is found. Its pieces have `number` as their revision.
pub(super) async fn begin(
    call: &ClientCall,
    request: OpenRequest,
    number: u64,
    item: ScanItem,
) -> Result<OpenReply, KvError> {
    let OpenRequest { get, download, whole_bytes_max } = request;
    let (part, mut reply) = (get.offsets_in(item.slot.value_bytes()), reply_of(call, &item));
    let (written_at, attributes) = (item.written_at().map(u64::from), shown_attributes(&item));
    let bytes = part.end - part.start;
    if bytes > whole_bytes_max.min(PIECE_BYTES_MAX).into() {
        let value = Arc::new(HeldValue::new(&call.store, item));
        let source = value.clone();
        let read = Arc::new(move |range| source.read(range).ok().map(|found| found.value));
        let ahead = ReadAhead::new(read, part.end, &call.downloads.ahead);
        let held = Arc::new(HeldDownload { value, ahead, number });
        call.downloads.of(call).insert((get.key, download), held, &call.memory);
    } else if bytes > 0 {
        let read = move |store: &Arc<Store>| Ok(store.read(&item, Some(part.clone()))?.value);
        call.memory.reserve(bytes + FRAME_BYTES_EXTRA).await;
        reply.value = match read_at_once(bytes, &|| read(&call.store)) {
            Some(value) => value,
            None => Box::pin(call.read_store(read)).await?,
        };
    }
    Ok(OpenReply { found: reply, written_at, attributes })
}

/// Returns a piece of a download; `None` if the node does not keep its version.
pub(super) async fn piece(
    call: &ClientCall,
    name: DownloadName,
    range: ByteRange,
) -> Result<Option<GetReply>, KvError> {
    if range.length > PIECE_BYTES_MAX.into() {
        return Err(KvError::invalid(format!(
            "a piece may have at most {PIECE_BYTES_MAX} bytes: ask for a shorter range"
        )));
    }
    let Some(held) = call.downloads.of(call).renew(&name, &call.memory) else { return Ok(None) };
    let (revision, value_bytes, expires_at) =
        (held.number, held.value.value_bytes(), call.raft.expires_at(held.value.expires()));
    let part = range.offsets_in(value_bytes);
    call.memory.reserve(part.end - part.start + FRAME_BYTES_EXTRA).await;
    let value = match held.read_quickly(&part).await {
        Some(value) => value,
        None => Box::pin(call.read_store(move |_| Ok(held.value.read(part.clone())?.value))).await?,
    };
    Ok(Some(GetReply { value, revision, value_bytes, expires_at }))
}

/// Runs a read of so many bytes on this thread, if they are few and in memory. Passing it to another thread and back
/// would take longer.
fn read_at_once(bytes: u64, read: &dyn Fn() -> Result<Bytes, StoreError>) -> Option<Bytes> {
    (bytes <= AT_ONCE_BYTES_MAX).then(|| kv_vfs::without_waiting(read).ok())?
}

/// Adds the metrics of downloads.
pub(crate) fn download_metrics(shared: &Shared, metrics: &mut Metrics<'_>) {
    let open = shared.downloads.both().map(Leases::count).sum::<usize>() as u64;
    metrics.gauge("kvnode_downloads_open", "Versions that the node keeps for downloads.", open);
    let help = "Memory for bytes of downloads that were read ahead, in bytes.";
    metrics.gauge("kvnode_downloads_read_ahead_bytes", help, shared.downloads.ahead.used_bytes());
    let help = "Bytes that downloads have read past the page cache.";
    metrics.counter("kvnode_downloads_direct_read_bytes_total", help, HeldValue::direct_bytes(&shared.store));
}
