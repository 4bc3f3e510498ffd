//! Intervals of hidden keys that have only removed versions, so that a search passes each tombstone once.
//!
//! The removal of a version looks for the versions next to it. Tombstones stay until a compaction, so without this cache each
//! removal would pass those of all earlier ones.
//!
//! Invariant: whenever an entry is planned, no key of a run exists. So the runs change no result, and need not be equal on all
//! replicas. Each write of a hidden key, and each install, must tell the cache.

use std::collections::BTreeMap;
use std::ops::Bound;

use bytes::Bytes;
use kv_vlog::LogTime;
use parking_lot::Mutex;

use super::keys::history_with;
use crate::error::StoreError;
use crate::extras::StoredVersion;
use crate::key::{InternalValue, ReadPoint, Seq};
use crate::range::ScanRange;
use crate::read::item::{ScanItem, ScanStep};
use crate::read::scan::{ScanOrder, scan};
use crate::store::apply::entry::{KeysBefore, ViewAt};
use crate::store::tree::LsmTree;
use crate::table::CacheUse;

/// Number of stored versions that a search passes before it looks for a run again. Shorter runs are not remembered.
const STEP_VERSIONS: u64 = 8;
/// Memory for the runs, in bytes. After more, the cache begins anew.
const BYTES_MAX: usize = 4 << 20;
/// Memory of a run besides its keys.
const RUN_BYTES: usize = 128;

/// The runs of one tree. Any thread may search.
#[derive(Debug, Default)]
pub struct RemovedRuns(Mutex<RunState>);

#[derive(Debug, Default)]
struct RunState {
    /// Exclusive end of each run, by its first key. Runs do not overlap.
    ends: BTreeMap<Bytes, Bytes>,
    bytes: usize,
    /// History that each running search reads, by its number. A write to this history removes the search: it may have passed the
    /// key already, and must add no run.
    searches: BTreeMap<u64, Bytes>,
    last_search: u64,
}

impl RemovedRuns {
    /// Calls `each` with the newest items in a range of one object's hidden keys, until it returns false. Includes expired ones.
    pub(super) fn visit(
        tree: &LsmTree,
        range: ScanRange,
        each: &mut dyn FnMut(&ScanItem) -> bool,
    ) -> Result<(), StoreError> {
        // Begins before the view is taken, so a write is either in the view, or ends the search.
        let search = RunSearch::begin(&tree.keeper.removed_runs, &range.from);
        let newest = ReadPoint { seq: Seq::MAX, time: 0 };
        let end_of_run = |key: &[u8]| search.runs.0.lock().run_with(key).map(|(_, to)| to);
        // No key exists from here to the position of the scan.
        let mut start = range.from.clone();
        let rest = ScanRange { from: end_of_run(&start).unwrap_or(range.from), to: range.to.clone() };
        if rest.to.as_ref().is_some_and(|to| rest.from >= *to) {
            return Ok(());
        }
        let mut items = scan(&tree.view(), rest, ScanOrder::Ascending, newest, CacheUse::Fill)?;
        let mut is_long = false;
        loop {
            let mut versions = STEP_VERSIONS;
            let position = match items.next_within(&mut versions)? {
                ScanStep::Paused(key) => {
                    is_long = true;
                    key
                }
                ScanStep::Item(item) => {
                    if std::mem::take(&mut is_long) {
                        search.add(&start, &item.key);
                    }
                    if !each(&item) {
                        return Ok(());
                    }
                    start = key_after(&item.key);
                    start.clone()
                }
                ScanStep::End => break,
            };
            if let Some(end) = end_of_run(&position) {
                items.seek(&end)?;
            }
        }
        if let Some(end) = range.to.filter(|_| is_long) {
            search.add(&start, &end);
        }
        Ok(())
    }

    /// Notes that a hidden key exists now. Call it after the memtable has its row, and before the next entry is planned.
    pub(crate) fn written(&self, key: &[u8]) {
        let state = &mut *self.0.lock();
        state.searches.retain(|_, history| !key.starts_with(history));
        if let Some((from, to)) = state.run_with(key) {
            state.remove(&from);
            state.insert(from, Bytes::copy_from_slice(key));
            state.insert(key_after(key), to);
        }
    }

    /// Forgets all runs. Call it after all keys were replaced.
    pub(crate) fn clear(&self) {
        let state = &mut *self.0.lock();
        *state = RunState { last_search: state.last_search, ..RunState::default() };
    }
}

impl RunState {
    fn run_with(&self, key: &[u8]) -> Option<(Bytes, Bytes)> {
        let (from, to) = self.ends.range::<[u8], _>((Bound::Unbounded, Bound::Included(key))).next_back()?;
        (*key < **to).then(|| (from.clone(), to.clone()))
    }

    /// Adds a run, and merges it with those that it overlaps.
    fn merge(&mut self, from: &[u8], to: &[u8]) {
        // Copies, because a key of a scan shares its memory with others.
        let from = self.run_with(from).map_or_else(|| Bytes::copy_from_slice(from), |(first, _)| first);
        let mut to = Bytes::copy_from_slice(to);
        while let Some((next, end)) = self.ends.range(from.clone()..).next().filter(|(next, _)| **next <= to)
        {
            let next = next.clone();
            to = to.max(end.clone());
            self.remove(&next);
        }
        self.insert(from, to);
    }

    fn insert(&mut self, from: Bytes, to: Bytes) {
        if self.bytes >= BYTES_MAX {
            self.ends.clear();
            self.bytes = 0;
        }
        if from < to {
            self.bytes += RUN_BYTES + from.len() + to.len();
            self.ends.insert(from, to);
        }
    }

    fn remove(&mut self, from: &Bytes) {
        if let Some(to) = self.ends.remove(from) {
            self.bytes -= RUN_BYTES + from.len() + to.len();
        }
    }
}

/// A running search. Dropping it ends its registration.
struct RunSearch<'a> {
    runs: &'a RemovedRuns,
    number: u64,
}

impl<'a> RunSearch<'a> {
    fn begin(runs: &'a RemovedRuns, from: &Bytes) -> Self {
        let history = history_with(from);
        let mut state = runs.0.lock();
        state.last_search += 1;
        let number = state.last_search;
        state.searches.insert(number, history);
        Self { runs, number }
    }

    /// Adds a run, unless a key of the history was written since the search began.
    fn add(&self, from: &[u8], to: &[u8]) {
        let mut state = self.runs.0.lock();
        if state.searches.contains_key(&self.number) {
            state.merge(from, to);
        }
    }
}

impl Drop for RunSearch<'_> {
    fn drop(&mut self) {
        self.runs.0.lock().searches.remove(&self.number);
    }
}

/// Returns the first key after `key`.
pub(super) fn key_after(key: &[u8]) -> Bytes {
    [key, b"\0"].concat().into()
}

/// The newest keys of a tree, for a plan. It visits only ranges of one object's hidden keys, and skips their runs.
pub(super) struct KeysPastRuns<'a> {
    pub tree: &'a LsmTree,
    pub keys: &'a ViewAt<'a>,
}

impl KeysBefore for KeysPastRuns<'_> {
    fn newest(&self, key: &[u8]) -> Result<Option<(Seq, InternalValue)>, StoreError> {
        self.keys.newest(key)
    }

    fn newest_row(&self, key: &[u8]) -> Result<Option<StoredVersion>, StoreError> {
        self.keys.newest_row(key)
    }

    fn client_revision(&self, key: &[u8], seq: Seq) -> Result<u64, StoreError> {
        self.keys.client_revision(key, seq)
    }

    fn visit(
        &self,
        range: ScanRange,
        time: LogTime,
        each: &mut dyn FnMut(&[u8], Seq, u64) -> bool,
    ) -> Result<(), StoreError> {
        RemovedRuns::visit(self.tree, range, &mut |item| {
            item.slot.is_deleted_or_expired(time) || each(&item.key, item.revision, item.client_revision())
        })
    }
}
