//! Snapshots: any number of reads as of one read point.

use std::sync::Arc;

use bytes::Bytes;
use kv_vlog::LogTime;

use super::item::{Found, ScanItem};
use super::iter::{Iter, IterOptions};
use super::scan::{Scan, ScanOrder, UserKeyCursor};
use super::scope::ReadScope;
use crate::error::StoreError;
use crate::input::{AsKey, KeyBounds};
use crate::key::{ReadPoint, Seq};
use crate::key_space::KeyScope;
use crate::range::ScanRange;
use crate::store::Store;
use crate::store::read_points::ReplacedState;
use crate::store::view::TreeView;
use crate::table::CacheUse;

/// A fixed state, for any number of reads. Its old versions stay on disk, and the directory of its
/// [`Db`](crate::Db) stays locked, until the snapshot is dropped.
pub struct Snapshot {
    read_point: ReadPoint,
    /// Last state before a received Raft snapshot replaced the state of the store, or before a key space was
    /// dropped. Empty until that happens.
    replaced_state: Arc<ReplacedState>,
    store: Arc<Store>,
    scope: ReadScope,
}

impl Store {
    /// Returns a snapshot of the current state. Flushes and compactions keep all versions that it can see.
    #[must_use]
    pub fn snapshot(self: &Arc<Self>) -> Snapshot {
        let (read_point, replaced_state) = self.shared.tree.pin_snapshot();
        Snapshot { read_point, replaced_state, store: self.clone(), scope: ReadScope::default() }
    }

    /// Returns a snapshot of the state just after the write with this revision.
    ///
    /// # Errors
    /// [`StoreError::Compacted`] if that state is no longer kept; [`Options::keep_versions`](crate::Options)
    /// and `keep_age` define what is kept. [`StoreError::Invalid`] if there is no such revision yet.
    pub fn snapshot_at(self: &Arc<Self>, revision: Seq) -> Result<Snapshot, StoreError> {
        let (read_point, replaced_state) = self.shared.tree.pin_snapshot_at(revision)?;
        Ok(Snapshot { read_point, replaced_state, store: self.clone(), scope: ReadScope::default() })
    }

    /// Returns a snapshot of the oldest state that is kept; without past revisions, of the current one.
    #[must_use]
    pub fn oldest_snapshot(self: &Arc<Self>) -> Snapshot {
        loop {
            match self.oldest_revision().map(|oldest| self.snapshot_at(oldest)) {
                Some(Ok(oldest)) => return oldest,
                // A write came in between.
                Some(Err(StoreError::Compacted { .. })) => {}
                _ => return self.snapshot(),
            }
        }
    }
}

impl Snapshot {
    /// Sets the scope. `scope` gets the state that the snapshot reads.
    pub(crate) fn with_scope(mut self, scope: impl FnOnce(&TreeView) -> ReadScope) -> Self {
        self.scope = scope(&self.view());
        self
    }

    /// Hides the keys of uploads and of kept versions. Scans then jump over them.
    #[must_use]
    pub fn without_uploads(mut self) -> Self {
        if self.scope.keys == KeyScope::All {
            self.scope.keys = KeyScope::WithoutUploads;
        }
        self
    }

    /// Returns a snapshot of the same state, for other keys. `None` if it is no snapshot of `store`.
    pub(crate) fn of_keys(
        &self,
        store: &Arc<Store>,
        keys: impl FnOnce(&TreeView) -> KeyScope,
    ) -> Option<Self> {
        Arc::ptr_eq(store, &self.store).then(|| {
            let scope = ReadScope { keys: keys(&self.view()), ..self.scope.clone() };
            store.shared.tree.pin_again(self.read_point);
            let (read_point, replaced_state) = (self.read_point, self.replaced_state.clone());
            Self { read_point, replaced_state, store: store.clone(), scope }
        })
    }

    /// Returns the highest sequence number that the snapshot sees.
    #[must_use]
    pub fn seq(&self) -> Seq {
        self.read_point.seq
    }

    /// Returns the log time of the snapshot.
    #[must_use]
    pub fn time(&self) -> LogTime {
        self.read_point.time
    }

    /// Returns the value of a key as of the snapshot, or its bytes in `range`. `None`: the whole value.
    pub fn get<K>(
        &self,
        key: impl AsKey<K>,
        range: Option<std::ops::Range<u64>>,
    ) -> Result<Option<Found>, StoreError> {
        self.store.get_in(&self.view(), &self.scope.keys.key_to_read(key.as_key()), self.read_point, range)
    }

    /// Returns `length` bytes of a value from `offset` on, cut at the end of the value.
    pub fn get_range<K>(
        &self,
        key: impl AsKey<K>,
        offset: u64,
        length: u64,
    ) -> Result<Option<Found>, StoreError> {
        self.get(key, Some(offset..offset.saturating_add(length)))
    }

    /// Returns true if the key exists. Does not read its value.
    pub fn contains_key<K>(&self, key: impl AsKey<K>) -> Result<bool, StoreError> {
        Ok(self.find(&Bytes::copy_from_slice(key.as_key()))?.is_some())
    }

    /// Returns the keys and values of a range, in order: see [`Db::range`](crate::Db::range).
    pub fn range<K: AsRef<[u8]>>(&self, range: impl KeyBounds<K>) -> Entries {
        Entries::new(self, ScanRange::between(range))
    }

    /// Returns the keys that begin with `prefix`, and their values, in order.
    pub fn prefix<K>(&self, prefix: impl AsKey<K>) -> Entries {
        Entries::new(self, ScanRange::prefix(prefix))
    }

    /// Returns the first key and its value.
    pub fn first(&self) -> Result<Option<(Bytes, Found)>, StoreError> {
        Entries::new(self, ScanRange::default()).next().transpose()
    }

    /// Returns the last key and its value.
    pub fn last(&self) -> Result<Option<(Bytes, Found)>, StoreError> {
        Entries::new(self, ScanRange::default()).next_back().transpose()
    }

    /// Returns the version of a key as of the snapshot, without its value, which [`Db::value`](crate::Db::value) reads.
    ///
    /// # Errors
    /// Damage or a failed read.
    pub fn find(&self, key: &Bytes) -> Result<Option<ScanItem>, StoreError> {
        match self.scope.keys {
            KeyScope::All => self.store.find_in(&self.view(), key, self.read_point),
            scope => self.store.find_in_scope(&self.view(), scope, key, self.read_point),
        }
    }

    /// Returns the keys of a range as of the snapshot, in order.
    pub fn scan(&self, range: ScanRange) -> Result<Scan, StoreError> {
        self.scan_in(range, ScanOrder::Ascending)
    }

    /// Returns the keys of a range as of the snapshot, in ascending or descending order.
    ///
    /// # Errors
    /// Damage or a failed read.
    pub fn scan_in(&self, range: ScanRange, order: ScanOrder) -> Result<Scan, StoreError> {
        Scan::new(
            UserKeyCursor::new(&self.view(), self.scope.clone(), range, self.read_point, CacheUse::Fill),
            order,
        )
    }

    /// Returns an iterator over the keys as of the snapshot.
    #[must_use]
    pub fn iter(&self, options: IterOptions) -> Iter {
        Iter::new(&self.view(), self.scope.clone(), self.read_point, self.store.prefetcher.clone(), options)
    }

    /// Returns the values of the keys as of the snapshot, in the given order.
    ///
    /// # Errors
    /// The first damage or failed read.
    pub fn multi_get<K: AsRef<[u8]>>(&self, keys: &[K]) -> Result<Vec<Option<Found>>, StoreError> {
        self.store.multi_get_in(&self.view(), self.scope.keys, keys, self.read_point)
    }

    /// Returns the state to read: the current one or, if `replaced_state` is set, that one.
    fn view(&self) -> Arc<TreeView> {
        self.replaced_state.view(self.store.shared.tree.view())
    }
}

impl Drop for Snapshot {
    fn drop(&mut self) {
        let shared = &self.store.shared;
        shared.tree.unpin_snapshot(self.read_point);
        // Versions that only this snapshot could read are now garbage. An idle store would look for garbage only
        // after the next `idle_after`.
        let is_outdated = self.read_point.seq < shared.tree.newest_read_point().seq;
        if is_outdated && shared.is_idle() {
            shared.wake_compactors();
        }
    }
}

impl std::fmt::Debug for Snapshot {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Snapshot").field("read_point", &self.read_point).finish_non_exhaustive()
    }
}

/// Keys and values in order, as of one read point. The iterator works from both ends, so `rev()` returns them
/// in descending order. It ends after an error.
#[derive(Debug)]
pub struct Entries {
    front: Iter,
    back: Iter,
    is_done: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum End {
    Front,
    Back,
}

impl Entries {
    fn new(snapshot: &Snapshot, range: ScanRange) -> Self {
        let options = IterOptions { range, ..IterOptions::default() };
        let back = snapshot.iter(options.clone()).placed_at_end();
        Self { front: snapshot.iter(options), back, is_done: false }
    }

    fn take(&mut self, end: End) -> Result<Option<(Bytes, Found)>, StoreError> {
        let (moving, other) = match end {
            End::Front => (&mut self.front, &self.back),
            End::Back => (&mut self.back, &self.front),
        };
        let has_moved = if end == End::Front { moving.next()? } else { moving.prev()? };
        // True if the other end has already returned this key.
        let has_met = match (moving.key(), other.key()) {
            (Some(key), Some(other_key)) => match end {
                End::Front => key >= other_key,
                End::Back => key <= other_key,
            },
            _ => false,
        };
        if has_moved && !has_met { moving.entry() } else { Ok(None) }
    }

    fn step(&mut self, end: End) -> Option<Result<(Bytes, Found), StoreError>> {
        let entry = if self.is_done { None } else { self.take(end).transpose() };
        self.is_done = !matches!(entry, Some(Ok(_)));
        entry
    }
}

impl Iterator for Entries {
    type Item = Result<(Bytes, Found), StoreError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.step(End::Front)
    }
}

impl DoubleEndedIterator for Entries {
    fn next_back(&mut self) -> Option<Self::Item> {
        self.step(End::Back)
    }
}

impl std::iter::FusedIterator for Entries {}
