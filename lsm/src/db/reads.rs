//! Reads of an embedded database.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

use super::Db;
use crate::error::StoreError;
use crate::input::{AsKey, KeyBounds};
use crate::key::ReadPoint;
use crate::range::ScanRange;
use crate::read::RangeSize;
use crate::read::item::{Found, ScanItem};
use crate::read::iter::{Iter, IterOptions};
use crate::read::scan::{Scan, ScanOrder, UserKeyCursor};
use crate::read::scope::ReadScope;
use crate::read::snapshot::{Entries, Snapshot};
use crate::store::view::TreeView;
use crate::table::CacheUse;

impl Db {
    /// Returns the newest value of a key.
    pub fn get<K>(&self, key: impl AsKey<K>) -> Result<Option<Found>, StoreError> {
        self.get_part(key.as_key(), None)
    }

    /// Returns `length` bytes of a value from `offset` on, cut at the end of the value.
    pub fn get_range<K>(
        &self,
        key: impl AsKey<K>,
        offset: u64,
        length: u64,
    ) -> Result<Option<Found>, StoreError> {
        self.get_part(key.as_key(), Some(offset..offset.saturating_add(length)))
    }

    fn get_part(&self, key: &[u8], range: Option<Range<u64>>) -> Result<Option<Found>, StoreError> {
        let (view, read_point) = self.current_read();
        self.store.get_in(&view, &self.key_scope(&view).key_to_read(key), read_point, range)
    }

    /// Returns true if the key exists. Does not read its value.
    pub fn contains_key<K>(&self, key: impl AsKey<K>) -> Result<bool, StoreError> {
        Ok(self.find(key.as_key())?.is_some())
    }

    /// Returns the newest version of a key without its value.
    pub(super) fn find(&self, key: &[u8]) -> Result<Option<ScanItem>, StoreError> {
        let (view, read_point) = self.current_read();
        self.store.find_in_scope(&view, self.key_scope(&view), key, read_point)
    }

    /// Returns the newest values of the keys, in the given order, all as of one read point. Several threads
    /// read values that are far apart on disk.
    pub fn multi_get<K: AsRef<[u8]>>(&self, keys: &[K]) -> Result<Vec<Option<Found>>, StoreError> {
        let (view, read_point) = self.current_read();
        self.store.multi_get_in(&view, self.key_scope(&view), keys, read_point)
    }

    /// Returns the current keys and values of a range, in order. `.rev()` reverses the order. Local values are
    /// read one by one; [`Db::iter`] can read them ahead, or not at all.
    ///
    /// ```
    /// # let dir = tempfile::tempdir()?;
    /// # let db = kv_lsm::Options::default().open(dir.path())?;
    /// db.put("ant", "1")?;
    /// db.put("bee", "2")?;
    /// for entry in db.range("a".."c") {
    ///     let (key, found) = entry?;
    ///     println!("{key:?} {:?}", found.value);
    /// }
    /// assert_eq!(db.range(..).count(), 2);
    /// # db.close()?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn range<K: AsRef<[u8]>>(&self, range: impl KeyBounds<K>) -> Entries {
        self.snapshot().range(range)
    }

    /// Returns the current keys that begin with `prefix`, and their values, in order.
    pub fn prefix<K>(&self, prefix: impl AsKey<K>) -> Entries {
        self.snapshot().prefix(prefix)
    }

    /// Returns the first key and its value.
    pub fn first(&self) -> Result<Option<(Bytes, Found)>, StoreError> {
        self.snapshot().first()
    }

    /// Returns the last key and its value.
    pub fn last(&self) -> Result<Option<(Bytes, Found)>, StoreError> {
        self.snapshot().last()
    }

    /// Returns the current keys of a range, in order. [`Db::value`] reads their values.
    pub fn scan(&self, range: ScanRange) -> Result<Scan, StoreError> {
        let (view, read_point) = self.current_read();
        let cursor = UserKeyCursor::new(&view, self.scope(&view), range, read_point, CacheUse::Fill);
        Scan::new(cursor, ScanOrder::Ascending)
    }

    /// Returns an iterator over the current state, which moves in both directions.
    #[must_use]
    pub fn iter(&self, options: IterOptions) -> Iter {
        let (view, read_point) = self.current_read();
        Iter::new(&view, self.scope(&view), read_point, self.store.prefetcher.clone(), options)
    }

    /// Returns the approximate disk usage of a range.
    pub fn approximate_size(&self, range: &ScanRange) -> Result<RangeSize, StoreError> {
        let mut size = RangeSize::default();
        for part in self.key_scope(&self.store.shared.tree.view()).stored_ranges(range.clone()) {
            let RangeSize { table_bytes, value_bytes } = self.store.approximate_size(&part)?;
            size.table_bytes += table_bytes;
            size.value_bytes += value_bytes;
        }
        Ok(size)
    }

    /// Returns a snapshot of the current state.
    #[must_use]
    pub fn snapshot(&self) -> Snapshot {
        self.writer.expire_keys();
        self.store.snapshot().with_scope(|view| self.scope(view))
    }

    /// Returns a snapshot of a past revision: the state directly after the write with this revision.
    /// [`Options::keep_versions`](crate::Options::keep_versions) and [`keep_age`](crate::Options::keep_age) determine
    /// which revisions are kept.
    ///
    /// ```
    /// # let dir = tempfile::tempdir()?;
    /// let options = kv_lsm::Options { keep_versions: 100, ..Default::default() };
    /// let db = kv_lsm::Db::open(dir.path(), options)?;
    /// let first = db.put("key", "old")?;
    /// db.put("key", "new")?;
    /// assert_eq!(db.snapshot_at(first)?.get("key", None)?.unwrap().value, "old");
    /// # db.close()?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// [`StoreError::Compacted`] if the revision is no longer kept, [`StoreError::Invalid`] if it does not
    /// exist.
    pub fn snapshot_at(&self, revision: u64) -> Result<Snapshot, StoreError> {
        Ok(self.store.snapshot_at(revision)?.with_scope(|view| self.scope(view)))
    }

    /// Returns the state and the read point for a read of the newest values.
    #[inline]
    fn current_read(&self) -> (Arc<TreeView>, ReadPoint) {
        let tree = &self.store.shared.tree;
        let (view, read_point) = tree.current_read();
        if !view.may_expire() {
            return (view, read_point);
        }
        // Without this, an expired key stays visible until the next write advances the log time.
        self.writer.expire_keys();
        tree.current_read()
    }

    fn scope(&self, view: &TreeView) -> ReadScope {
        ReadScope { keys: self.key_scope(view), _lock: self.running.lock.clone() }
    }
}
