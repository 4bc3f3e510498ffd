//! Answers watchers: pages of changes, and the keys that exist.
//!
//! The node keeps nothing for a watcher between two calls. A slow one only falls behind in the list of changes.

use std::collections::{BTreeMap, HashMap};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use kv_api::KvError;
use kv_api::kv::{Consistency, Revision, ScanRequest};
use kv_api::limits::FRAME_BYTES_EXTRA;
use kv_api::ranges::KeySpan;
use kv_api::transport::release_request_memory;
use kv_api::watch::{
    Change, ChangeKind, ChangedValue, FeedChange, FeedPage, KeysPage, PutOrigin, WAIT_MS_MAX,
    WATCHED_VALUE_BYTES_MAX, WatchRequest,
};
use kv_lsm::changes::{ChangeFacts, StoredKind, log_stats, visit_recent};
use kv_lsm::key::RESERVED_PREFIX;
use kv_lsm::{ScanRange, ScanStep, Snapshot, Store, StoredChange};
use kv_vfs::planted_bug;
use kv_vlog::Expiry;
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, Sleep, sleep_until};

use super::call::ClientCall;
use super::change_pages::{EXAMINED_MAX, FoundChanges, PAGE_BYTES, page_bytes, wanted_bytes};
use super::shared::Shared;
use crate::metrics::Metrics;
use crate::raft::RaftNode;

/// Maximum number of versions that a page of keys may scan.
const PAGE_VERSIONS_MAX: u64 = 65_536;
/// Maximum number of waiting calls. A call counts once more for each [`UNIT_BYTES`] of its range.
const UNITS_MAX: usize = 16_384;
const UNIT_BYTES: usize = 512;
/// Maximum length of the prefix of a range.
const PREFIX_BYTES_MAX: usize = 64;

/// Returns the next changes of a range.
pub(super) async fn answer(call: &ClientCall, request: WatchRequest) -> Result<FeedPage, KvError> {
    check(call, &request)?;
    if !planted_bug::is("watch without a barrier") {
        call.barrier(request.consistency).await?;
    }
    let page = call.ranges.gate().watch(call.has_map, request, |request| changes(call, request)).await;
    if let Err(KvError::Compacted { .. }) = page {
        call.watchers.gaps.fetch_add(1, Ordering::Relaxed);
    }
    page
}

/// Waits for the next changes. Request and page have sequence numbers for revisions.
async fn changes(call: &ClientCall, request: WatchRequest) -> Result<FeedPage, KvError> {
    let range = ScanRange { from: request.from.clone(), to: request.to.clone() };
    let wait = Duration::from_millis(request.wait_ms.into());
    let mut timer = pin!(sleep_until(Instant::now() + wait));
    let (mut after, mut may_wait) = (request.after, !wait.is_zero());
    let system_changes = call.raft.system_changes();
    loop {
        let snapshot = call.store.snapshot();
        let (newest, log_time) = (snapshot.seq(), snapshot.time());
        let page = |changes, through, through_time| {
            let log_clock = call.raft.log_clock();
            let through_time = if through < newest { through_time } else { Some(log_clock) };
            FeedPage { changes, through, newest, log_time, log_clock, through_time, has_handover: false }
        };
        let through = after.unwrap_or(newest);
        if through > newest && request.consistency == Consistency::Linearizable && after == request.after {
            // The revision is of another cluster, or from before a restore.
            return Err(KvError::Compacted { oldest: newest });
        }
        // The user may have lost the right to see these changes. The next call checks it.
        if call.raft.system_changes() != system_changes {
            return Ok(page(Vec::new(), through, None));
        }
        let found = FoundChanges::read(call, &request, through, newest).await?;
        let through = found.through;
        // A hole in the next file must not cost the client its progress through this one.
        if !found.changes.is_empty() || !may_wait || found.is_from_file {
            let changes = with_values(call, snapshot, found.changes, request.value_bytes_max).await?;
            let changes = changes.into_iter().zip(found.facts).map(|(it, facts)| with_facts(call, it, facts));
            return Ok(page(changes.collect(), through, found.through_time));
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

fn with_facts(call: &ClientCall, change: Change, facts: ChangeFacts) -> FeedChange {
    let mut detailed = FeedChange::from(change);
    detailed.kind = match facts.kind {
        StoredKind::Put => ChangeKind::Put,
        StoredKind::Delete => ChangeKind::Delete,
        StoredKind::DeleteMarker => ChangeKind::DeleteMarker,
        StoredKind::VersionRemoved => ChangeKind::VersionRemoved,
        StoredKind::Amendment => ChangeKind::Amendment,
    };
    detailed.version_id = facts.version_id;
    detailed.is_old_version = facts.is_old_version;
    detailed.changed_at = call.raft.core().time().to_wall_clock(facts.time);
    detailed.log_time = facts.time;
    detailed.origin = PutOrigin::from_number(facts.label);
    detailed
}

/// Checks the limits of a request.
pub(super) fn check(shared: &Shared, request: &WatchRequest) -> Result<(), KvError> {
    let (from, to) = (request.from.clone(), request.to.clone());
    shared.limits.check_scan(&ScanRequest { from, to, ..ScanRequest::default() })?;
    if shared.store.options().change_list_bytes == 0 {
        Err(KvError::Failed("watching is off on this node: engine.change_list_bytes is 0".into()))
    } else if request.wait_ms > WAIT_MS_MAX {
        Err(KvError::invalid(format!("a watch waits for at most {WAIT_MS_MAX} ms")))
    } else if request.value_bytes_max > Some(WATCHED_VALUE_BYTES_MAX) {
        Err(KvError::invalid(format!("a watch returns values of at most {WATCHED_VALUE_BYTES_MAX} bytes")))
    } else {
        Ok(())
    }
}

/// Returns the keys that exist, as of `request.after` or later. The caller has passed the barrier.
pub(super) async fn keys(call: &ClientCall, request: WatchRequest) -> Result<KeysPage, KvError> {
    let WatchRequest { from, to, after, value_bytes_max, .. } = request;
    let span = KeySpan { from: from.clone(), to: to.clone() };
    call.ranges.gate().check_not_lost(&span)?;
    let snapshot =
        call.while_served(span, async { Ok(Arc::new(call.store.snapshot().without_uploads())) }).await?;
    let revision = call.ranges.gate().revision_of(snapshot.seq());
    if Some(revision) < after {
        return Err(KvError::Unavailable("this node has not received the requested revision yet".into()));
    }
    let scanned = snapshot.clone();
    let list = move |_: &Arc<Store>| {
        let mut scan = scanned.scan(ScanRange { from: from.clone(), to: to.clone() })?;
        let (mut found, mut bytes, mut versions_left) = (Vec::new(), 0, PAGE_VERSIONS_MAX);
        loop {
            let item = match scan.next_within(&mut versions_left)? {
                ScanStep::Item(item) if item.key.starts_with(RESERVED_PREFIX) => continue,
                ScanStep::Item(item) if bytes < PAGE_BYTES => item,
                ScanStep::Item(item) => return Ok((found, Some(item.key))),
                ScanStep::Paused(next) => return Ok((found, Some(next))),
                ScanStep::End => return Ok((found, None)),
            };
            let put = Some((item.slot.value_bytes(), item.slot.expires()));
            let change =
                StoredChange { key: Bytes::copy_from_slice(&item.key), revision: item.revision, put };
            bytes += page_bytes(&change, value_bytes_max);
            found.push((change, item.client_revision()));
        }
    };
    let (found, next) = call.read_store(list).await?;
    let (found, revisions): (Vec<_>, Vec<_>) = found.into_iter().unzip();
    let mut puts = with_values(call, snapshot, found, value_bytes_max).await?;
    puts.iter_mut().zip(revisions).for_each(|(put, revision)| put.revision = revision);
    Ok(KeysPage { puts, next, revision })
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
        let bytes: u64 = found.iter().map(|change| page_bytes(change, value_bytes_max)).sum();
        call.memory.reserve(bytes + FRAME_BYTES_EXTRA).await;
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

/// All waiting calls of a node. A task wakes them, and writes never wait for it.
///
/// The ranges are grouped by their prefix. So a changed key needs one look-up for each length of a prefix that is in use,
/// however many calls wait.
#[derive(Debug, Default)]
pub(super) struct Watchers {
    waiting: Mutex<WaitingCalls>,
    first_added: Notify,
    /// Number of calls that came too late for the list of changes.
    gaps: AtomicU64,
}

/// Invariant: the range of a call has no change after [`WaitingCall::after`] and up to `position`.
#[derive(Debug, Default)]
struct WaitingCalls {
    position: Revision,
    /// Calls by length of their prefix, prefix, and number. No inner map is empty.
    by_prefix: BTreeMap<usize, HashMap<Bytes, BTreeMap<u64, WaitingCall>>>,
    next_number: u64,
    count: u64,
    units: usize,
}

#[derive(Debug)]
struct WaitingCall {
    range: ScanRange,
    after: Revision,
    wake: oneshot::Sender<Woken>,
}

/// End of a wait.
#[derive(Debug, PartialEq, Eq)]
struct Woken {
    /// The range has no change up to this revision.
    through: Revision,
    /// True if the call must be answered now, even without a change.
    is_late: bool,
}

/// Registration of a call. Dropping it removes the call.
struct Registration<'a> {
    watchers: &'a Watchers,
    prefix: Bytes,
    number: u64,
    woken: oneshot::Receiver<Woken>,
}

impl Watchers {
    /// Registers a call whose range has no change up to `after`. `newest`: a revision that the node has applied. Returns
    /// `None` if later changes were dispatched meanwhile: the caller must read them itself.
    fn add(
        &self,
        range: &ScanRange,
        after: Revision,
        newest: Revision,
    ) -> Result<Option<Registration<'_>>, KvError> {
        let mut waiting = self.waiting.lock();
        if waiting.count == 0 {
            waiting.position = newest;
            self.first_added.notify_one();
        } else if waiting.position > after {
            return Ok(None);
        }
        if waiting.units + units(range) > UNITS_MAX {
            return Err(KvError::Busy { retry_after_ms: 1000 });
        }
        let ((wake, woken), prefix, number) = (oneshot::channel(), prefix_of(range), waiting.next_number);
        waiting.next_number += 1;
        waiting.count += 1;
        waiting.units += units(range);
        let calls = waiting.by_prefix.entry(prefix.len()).or_default().entry(prefix.clone()).or_default();
        calls.insert(number, WaitingCall { range: range.clone(), after, wake });
        Ok(Some(Registration { watchers: self, prefix, number, woken }))
    }

    /// Wakes the calls whose ranges change. Runs until aborted.
    pub(super) async fn dispatch(&self, raft: &RaftNode, store: &Store) {
        let mut system_changes = raft.system_changes();
        loop {
            if self.waiting.lock().count == 0 {
                self.first_added.notified().await;
            }
            // A user may have lost a right, which the next call shows.
            let now = raft.system_changes();
            if std::mem::replace(&mut system_changes, now) != now {
                self.waiting.lock().wake_all();
            }
            let is_done = self.waiting.lock().advance(store);
            if is_done { raft.applied_more().await } else { tokio::task::yield_now().await }
        }
    }

    /// Adds the metrics of watchers and of the list of changes.
    pub(super) fn metrics(&self, store: &Store, metrics: &mut Metrics<'_>) {
        let waiting = self.waiting.lock().count;
        let list = store.change_list_stats();
        metrics.gauge("kvnode_watch_waiting", "Calls of watchers that wait for a change.", waiting);
        let help = "Calls of watchers for changes that this node no longer had.";
        metrics.counter("kvnode_watch_gaps_total", help, self.gaps.load(Ordering::Relaxed));
        metrics.gauge("kvnode_change_list_bytes", "Memory of the newest changes, in bytes.", list.bytes);
        let files = log_stats(store);
        metrics.gauge("kvnode_change_log_bytes", "Size of the files of changes, in bytes.", files.bytes);
        let help = "Appends to the files of changes that have failed since start. Each may leave a gap on this node.";
        metrics.counter("kvnode_change_log_failures_total", help, files.failed_appends);
        let help = "Log time from the oldest to the newest change, in memory or in files. Once they are full, a watcher may be away so long.";
        let since = list.since.into_iter().chain(files.since).min();
        let seconds = since.map_or(0, |since| store.log_time().saturating_sub(since));
        metrics.gauge("kvnode_change_list_seconds", help, seconds.into());
    }
}

impl WaitingCalls {
    /// Dispatches the next changes. Returns false if there are more.
    fn advance(&mut self, store: &Store) -> bool {
        let (newest, mut changes, mut examined, mut last) = (store.newest_revision(), Vec::new(), 0, 0);
        let visited = visit_recent(store, self.position, &mut |change, _| {
            if change.revision <= newest && self.candidates(&change.key).next().is_some() {
                changes.push((change.key.clone(), change.revision));
            }
            (examined, last) = (examined + 1, change.revision);
            examined < EXAMINED_MAX
        });
        if visited.is_err() {
            self.wake_all();
        }
        changes.iter().for_each(|(key, revision)| self.wake(key, *revision));
        self.position = if examined == EXAMINED_MAX { last.min(newest) } else { newest };
        self.position == newest
    }

    fn wake(&mut self, key: &Bytes, revision: Revision) {
        let is_concerned = |call: &WaitingCall| {
            revision > call.after
                && *key >= call.range.from
                && call.range.to.as_ref().is_none_or(|to| key < to)
        };
        let mut concerned = Vec::new();
        for (prefix, calls) in self.candidates(key) {
            let numbers = calls.iter().filter(|(_, call)| is_concerned(call));
            concerned.extend(numbers.map(|(number, _)| (prefix.clone(), *number)));
        }
        for (prefix, number) in concerned {
            if let Some(call) = self.remove(&prefix, number) {
                // Fails if the call has just ended.
                let _ = call.wake.send(Woken { through: revision - 1, is_late: false });
            }
        }
    }

    /// Returns the calls whose prefix the key has.
    fn candidates(&self, key: &[u8]) -> impl Iterator<Item = (&Bytes, &BTreeMap<u64, WaitingCall>)> {
        self.by_prefix.iter().filter_map(|(length, prefixes)| prefixes.get_key_value(key.get(..*length)?))
    }

    fn wake_all(&mut self) {
        let prefixes = std::mem::take(&mut self.by_prefix).into_values().flat_map(HashMap::into_values);
        // In the order of their numbers, so that simulations are reproducible.
        for call in prefixes.flatten().collect::<BTreeMap<_, _>>().into_values() {
            let _ = call.wake.send(Woken { through: call.after.max(self.position), is_late: true });
        }
        (self.count, self.units) = (0, 0);
    }

    fn remove(&mut self, prefix: &Bytes, number: u64) -> Option<WaitingCall> {
        let prefixes = self.by_prefix.get_mut(&prefix.len())?;
        let calls = prefixes.get_mut(prefix)?;
        let call = calls.remove(&number)?;
        if calls.is_empty() {
            prefixes.remove(prefix);
        }
        if prefixes.is_empty() {
            self.by_prefix.remove(&prefix.len());
        }
        self.count -= 1;
        self.units -= units(&call.range);
        Some(call)
    }
}

impl Registration<'_> {
    /// Waits for a change in the range, or for the timer.
    async fn wait(mut self, timer: Pin<&mut Sleep>) -> Woken {
        let woken = tokio::select! {
            biased;
            woken = &mut self.woken => woken.ok(),
            () = timer => None,
        };
        woken.unwrap_or_else(|| {
            let mut waiting = self.watchers.waiting.lock();
            match waiting.remove(&self.prefix, self.number) {
                Some(call) => Woken { through: call.after.max(waiting.position), is_late: true },
                // Whoever has removed the call has woken it. Revision 0 would only cause a gap.
                None => self.woken.try_recv().unwrap_or(Woken { through: 0, is_late: true }),
            }
        })
    }
}

impl Drop for Registration<'_> {
    fn drop(&mut self) {
        self.watchers.waiting.lock().remove(&self.prefix, self.number);
    }
}

fn units(range: &ScanRange) -> usize {
    1 + (range.from.len() + range.to.as_ref().map_or(0, Bytes::len)) / UNIT_BYTES
}

/// Returns a start that all keys of the range have.
fn prefix_of(range: &ScanRange) -> Bytes {
    let length = match &range.to {
        _ if *range == ScanRange::prefix(&range.from) => range.from.len(),
        Some(to) => range.from.iter().zip(to).take_while(|(from, to)| from == to).count(),
        None => 0,
    };
    range.from.slice(..length.min(PREFIX_BYTES_MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn add<'a>(watchers: &'a Watchers, range: &ScanRange) -> Registration<'a> {
        watchers.add(range, 5, 5).unwrap().unwrap()
    }

    #[test]
    fn change_wakes_exactly_the_ranges_with_its_key() {
        let long = "x".repeat(100);
        let keys =
            ["a", "a\0", "ab", "ac", "b", &long, &format!("{long}y")].map(|key| Bytes::from(key.to_owned()));
        let mut ranges: Vec<_> = keys.iter().map(ScanRange::prefix).collect();
        for from in keys.iter().chain([&Bytes::new()]) {
            let ends = keys.iter().cloned().map(Some).chain([None]);
            ranges.extend(ends.map(|to| ScanRange { from: from.clone(), to }));
        }
        for key in &keys {
            let watchers = Watchers::default();
            let mut calls: Vec<_> = ranges.iter().map(|range| add(&watchers, range)).collect();
            watchers.waiting.lock().wake(key, 5);
            watchers.waiting.lock().wake(key, 9);
            for (call, range) in calls.iter_mut().zip(&ranges) {
                let expected = std::ops::RangeBounds::contains(range, key).then_some(8);
                assert_eq!(
                    call.woken.try_recv().ok().map(|woken| woken.through),
                    expected,
                    "{key:?} {range:?}"
                );
            }
            drop(calls);
            let waiting = watchers.waiting.lock();
            assert!(waiting.by_prefix.is_empty() && waiting.count == 0);
        }
    }

    #[test]
    fn write_meets_no_call_of_another_prefix_and_the_number_of_calls_is_limited() {
        let watchers = Watchers::default();
        let range = |number| ScanRange::prefix(format!("user/{number}/"));
        let mut calls: Vec<_> = (0..UNITS_MAX).map(|number| add(&watchers, &range(number))).collect();
        let met =
            |key: &[u8]| watchers.waiting.lock().candidates(key).map(|(_, calls)| calls.len()).sum::<usize>();
        assert_eq!((met(b"user/x/name"), met(b"user/77/name")), (0, 1));
        assert!(matches!(watchers.add(&range(0), 5, 5), Err(KvError::Busy { .. })));
        calls.pop();
        assert!(watchers.add(&ScanRange::prefix([b'x'; UNIT_BYTES / 2]), 5, 5).is_err());
        add(&watchers, &range(0));
    }

    /// Catches: a call that waits for a change which was dispatched between its read and its registration.
    #[test]
    fn call_that_is_behind_the_dispatcher_does_not_wait() {
        let watchers = Watchers::default();
        let _first = add(&watchers, &ScanRange::default());
        assert!(watchers.add(&ScanRange::default(), 4, 4).unwrap().is_none());
    }
}
