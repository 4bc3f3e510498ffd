//! Calls that wait for a change, and the task that wakes them. Writes never wait for it.
//!
//! The ranges are grouped by their prefix. So a changed key needs one look-up for each length of a prefix that is in use,
//! however many calls wait.

use std::collections::{BTreeMap, HashMap};
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use kv_api::KvError;
use kv_api::kv::Revision;
use kv_lsm::{ScanRange, Store};
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};
use tokio::time::Sleep;

use crate::raft::RaftNode;

/// Number of changes after which a reader of the list lets writes continue.
pub(super) const EXAMINED_MAX: usize = 1024;
/// Maximum number of waiting calls. A call counts once more for each [`UNIT_BYTES`] of its range.
const UNITS_MAX: usize = 16_384;
const UNIT_BYTES: usize = 512;
/// Maximum length of the prefix of a range.
const PREFIX_BYTES_MAX: usize = 64;

/// All waiting calls of a node.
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
pub(super) struct Woken {
    /// The range has no change up to this revision.
    pub through: Revision,
    /// True if the call must be answered now, even without a change.
    pub is_late: bool,
}

/// Registration of a call. Dropping it removes the call.
pub(super) struct Registration<'a> {
    watchers: &'a Watchers,
    prefix: Bytes,
    number: u64,
    woken: oneshot::Receiver<Woken>,
}

impl Watchers {
    /// Registers a call whose range has no change up to `after`. `newest`: a revision that the node has applied. Returns
    /// `None` if later changes were dispatched meanwhile: the caller must read them itself.
    pub(super) fn add(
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

    pub(super) fn count_gap(&self) {
        self.gaps.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns the number of waiting calls, and that of gaps so far.
    pub(super) fn counts(&self) -> (u64, u64) {
        (self.waiting.lock().count, self.gaps.load(Ordering::Relaxed))
    }
}

impl WaitingCalls {
    /// Dispatches the next changes. Returns false if there are more.
    fn advance(&mut self, store: &Store) -> bool {
        let (newest, mut changes, mut examined, mut last) = (store.newest_revision(), Vec::new(), 0, 0);
        let visited = store.visit_changes(self.position, |change| {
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
    pub(super) async fn wait(mut self, timer: Pin<&mut Sleep>) -> Woken {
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
            assert!(watchers.waiting.lock().by_prefix.is_empty() && watchers.counts() == (0, 0));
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
