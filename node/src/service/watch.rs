//! Answers watchers: pages of changes, and the keys that exist.
//!
//! The node keeps nothing for a watcher between two calls. A slow one only falls behind in the list of changes.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kv_api::KvError;
use kv_api::kv::{Consistency, Revision, ScanRequest};
use kv_api::limits::{FRAME_BYTES_EXTRA, ITEM_BYTES};
use kv_api::transport::release_request_memory;
use kv_api::watch::{
    Change, ChangedValue, KeysPage, WAIT_MS_MAX, WATCHED_VALUE_BYTES_MAX, WatchPage, WatchRequest,
};
use kv_lsm::key::RESERVED_PREFIX;
use kv_lsm::{ScanRange, ScanStep, Snapshot, Store, StoredChange};
use kv_vfs::planted_bug;
use kv_vlog::Expiry;
use tokio::time::{Instant, sleep_until};

use super::call::ClientCall;
use super::errors::to_wire;
use super::shared::Shared;
use super::watchers::{EXAMINED_MAX, Woken};
use crate::metrics::Metrics;

/// Size of the changes in a page, with their values, after which no further write is added.
const PAGE_BYTES: u64 = 256 << 10;
/// Maximum size of a page. The rest of a longer write follows in the next page.
const PAGE_BYTES_MAX: u64 = 4 << 20;
/// Maximum number of versions that a page of keys may scan.
const PAGE_VERSIONS_MAX: u64 = 65_536;

/// Returns the next changes. The caller has passed the barrier.
pub(super) async fn changes(call: &ClientCall, request: WatchRequest) -> Result<WatchPage, KvError> {
    let range = ScanRange { from: request.from.clone(), to: request.to.clone() };
    let wait = Duration::from_millis(request.wait_ms.into());
    let mut timer = pin!(sleep_until(Instant::now() + wait));
    let (mut after, mut may_wait) = (request.after, !wait.is_zero());
    let system_changes = call.raft.system_changes();
    loop {
        let snapshot = call.store.snapshot();
        let (newest, log_time) = (snapshot.seq(), snapshot.time());
        let page = |changes, through| WatchPage {
            changes,
            through,
            newest,
            log_time,
            log_clock: call.raft.log_clock(),
        };
        let through = after.unwrap_or(newest);
        if through > newest && request.consistency == Consistency::Linearizable && after == request.after {
            // The revision is of another cluster, or from before a restore.
            return Err(KvError::Compacted { oldest: newest });
        }
        // The user may have lost the right to see these changes. The next call checks it.
        if call.raft.system_changes() != system_changes {
            return Ok(page(Vec::new(), through));
        }
        let (found, through) = read_list(call, &request, through, newest)?;
        if !found.is_empty() || !may_wait {
            let changes = with_values(call, snapshot, found, request.value_bytes_max).await?;
            return Ok(page(changes, through));
        }
        drop(snapshot);
        after = Some(through);
        let waiter = if through < newest { None } else { call.watchers.add(&range, through, newest)? };
        let Some(waiter) = waiter else {
            may_wait = Instant::now() < timer.deadline();
            tokio::task::yield_now().await;
            continue;
        };
        release_request_memory();
        let Woken { through, is_late } = waiter.wait(timer.as_mut()).await;
        (after, may_wait) = (Some(through), !is_late);
    }
}

/// Checks the limits of a request.
pub(super) fn check(shared: &Shared, request: &WatchRequest) -> Result<(), KvError> {
    let (from, to) = (request.from.clone(), request.to.clone());
    shared.limits.check_scan(&ScanRequest { from, to, ..ScanRequest::default() })?;
    if shared.store.options().change_list_bytes == 0 {
        Err(KvError::Failed("watching is off on this node: engine.change_list_bytes is 0".into()))
    } else if request.wait_ms > WAIT_MS_MAX {
        Err(KvError::Invalid(format!("a watch waits for at most {WAIT_MS_MAX} ms")))
    } else if request.value_bytes_max > Some(WATCHED_VALUE_BYTES_MAX) {
        Err(KvError::Invalid(format!("a watch returns values of at most {WATCHED_VALUE_BYTES_MAX} bytes")))
    } else {
        Ok(())
    }
}

/// Returns the first changes of the range after `after`, and the revision up to which they are complete. Examines a
/// limited number, because writes wait meanwhile.
fn read_list(
    shared: &Shared,
    request: &WatchRequest,
    after: Revision,
    newest: Revision,
) -> Result<(Vec<StoredChange>, Revision), KvError> {
    let (mut page, mut examined) = (PageSize::default(), 0);
    let (mut found, mut through, mut previous) = (Vec::new(), newest.max(after), after);
    let visited = shared.store.visit_changes(after, |change| {
        // The lower 16 bits of a revision count within a write.
        let begins_write = change.revision >> 16 != std::mem::replace(&mut previous, change.revision) >> 16;
        let is_wanted = change.key >= request.from && request.to.as_ref().is_none_or(|to| change.key < to);
        let is_full = begins_write && (page.bytes >= PAGE_BYTES || examined >= EXAMINED_MAX);
        if change.revision > newest || is_full || is_wanted && !page.add(change, request.value_bytes_max) {
            if !planted_bug::is("page claims too much") {
                through = through.min(change.revision - 1);
            }
            return false;
        }
        examined += 1;
        found.extend(is_wanted.then(|| change.clone()));
        true
    });
    visited.map_err(|error| to_wire(&error))?;
    Ok((found, through))
}

/// Size of a page so far.
#[derive(Default)]
struct PageSize {
    bytes: u64,
}

impl PageSize {
    /// Counts a change. Returns false if it does not fit.
    fn add(&mut self, change: &StoredChange, value_bytes_max: Option<u32>) -> bool {
        self.bytes +=
            change.key.len() as u64 + ITEM_BYTES + wanted_bytes(change, value_bytes_max).unwrap_or(0);
        self.bytes <= PAGE_BYTES_MAX
    }
}

/// Returns the length of the value of a change, if the page contains this value.
fn wanted_bytes(change: &StoredChange, value_bytes_max: Option<u32>) -> Option<u64> {
    let (value_bytes, _) = change.put?;
    (value_bytes <= value_bytes_max?.into()).then_some(value_bytes)
}

/// Returns the keys that exist, as of `request.after` or later. The caller has passed the barrier.
pub(super) async fn keys(call: &ClientCall, request: WatchRequest) -> Result<KeysPage, KvError> {
    let WatchRequest { from, to, after, value_bytes_max, .. } = request;
    let snapshot = Arc::new(call.store.snapshot().without_uploads());
    if Some(snapshot.seq()) < after {
        return Err(KvError::Unavailable("this node has not received the requested revision yet".into()));
    }
    let scanned = snapshot.clone();
    let list = move |_: &Arc<Store>| {
        let mut scan = scanned.scan(ScanRange { from: from.clone(), to: to.clone() })?;
        let (mut found, mut page, mut versions_left) = (Vec::new(), PageSize::default(), PAGE_VERSIONS_MAX);
        loop {
            let item = match scan.next_within(&mut versions_left)? {
                ScanStep::Item(item) if item.key.starts_with(RESERVED_PREFIX) => continue,
                ScanStep::Item(item) if page.bytes < PAGE_BYTES => item,
                ScanStep::Item(item) => return Ok((found, Some(item.key))),
                ScanStep::Paused(next) => return Ok((found, Some(next))),
                ScanStep::End => return Ok((found, None)),
            };
            let put = Some((item.slot.value_bytes(), item.slot.expires()));
            let change =
                StoredChange { key: Bytes::copy_from_slice(&item.key), revision: item.revision, put };
            page.add(&change, value_bytes_max);
            found.push(change);
        }
    };
    let (found, next) = call.read_store(list).await?;
    let revision = snapshot.seq();
    Ok(KeysPage { puts: with_values(call, snapshot, found, value_bytes_max).await?, next, revision })
}

/// Adds the requested values that the snapshot still has.
async fn with_values(
    call: &ClientCall,
    snapshot: impl Into<Arc<Snapshot>>,
    found: Vec<StoredChange>,
    value_bytes_max: Option<u32>,
) -> Result<Vec<Change>, KvError> {
    let (snapshot, found) = (snapshot.into(), Arc::new(found));
    let mut values = Vec::new();
    if found.iter().any(|change| wanted_bytes(change, value_bytes_max).is_some()) {
        let mut page = PageSize::default();
        found.iter().for_each(|change| _ = page.add(change, value_bytes_max));
        call.memory.reserve(page.bytes + FRAME_BYTES_EXTRA).await;
        let found = found.clone();
        let read = move |store: &Arc<Store>| {
            let value = |change: &StoredChange| {
                let item =
                    wanted_bytes(change, value_bytes_max).map(|_| snapshot.find(&change.key)).transpose()?;
                let item = item.flatten().filter(|item| item.revision == change.revision);
                item.map(|item| Ok(store.read(&item, None)?.value)).transpose()
            };
            found.iter().map(value).collect()
        };
        values = call.read_store(read).await?;
    }
    let mut values = values.into_iter();
    let change = |StoredChange { key, revision, put }: &StoredChange| {
        let value = values.next().flatten();
        let put = put.map(|(value_bytes, expires): (u64, Expiry)| ChangedValue {
            value_bytes,
            expires_at: call.raft.expires_at(expires),
            log_expiry: expires.time(),
            value,
        });
        Change { key: key.clone(), revision: *revision, put }
    };
    Ok(found.iter().map(change).collect())
}

impl Shared {
    /// Wakes the watchers whose ranges change. Runs until aborted.
    pub async fn wake_watchers(self: Arc<Self>) {
        self.watchers.dispatch(&self.raft, &self.store).await;
    }

    /// Adds the metrics of watchers and of the list of changes.
    pub fn watch_metrics(&self, metrics: &mut Metrics<'_>) {
        let ((waiting, gaps), list) = (self.watchers.counts(), self.store.change_list_stats());
        metrics.gauge("kvnode_watch_waiting", "Calls of watchers that wait for a change.", waiting);
        let help = "Calls of watchers for changes that this node no longer had.";
        metrics.counter("kvnode_watch_gaps_total", help, gaps);
        metrics.gauge("kvnode_change_list_bytes", "Memory of the newest changes, in bytes.", list.bytes);
        let help = "Log time from the oldest to the newest change in memory. Once the list is full, a watcher may be away so long.";
        let seconds = list.since.map_or(0, |since| self.store.log_time().saturating_sub(since));
        metrics.gauge("kvnode_change_list_seconds", help, seconds.into());
    }
}
