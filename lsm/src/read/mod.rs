//! Reads of keys, without a scan: values, versions, and estimates of sizes.

pub(crate) mod cold_ahead;
pub(crate) mod held;
pub(crate) mod item;
pub(crate) mod iter;
pub(crate) mod prefetch;
pub(crate) mod scan;
pub(crate) mod scope;
pub(crate) mod snapshot;
pub(crate) mod value_cache;
pub(crate) mod values;
pub(crate) mod versions;

use std::ops::Range;

use bytes::Bytes;

use self::item::{Found, ScanItem};
use crate::error::StoreError;
use crate::extras::StoredVersion;
use crate::key::{InternalValue, ReadPoint, Seq};
use crate::key_space::KeyScope;
use crate::range::ScanRange;
use crate::read::scan::{Scan, ScanOrder};
use crate::read::values::ReadFor;
use crate::store::Store;
use crate::store::view::TreeView;
use crate::table::CacheUse;

impl Store {
    /// Returns the newest value of a key, or its bytes in `range`. A range that exceeds the value is cut at
    /// its end.
    pub fn get(&self, key: &[u8], range: Option<std::ops::Range<u64>>) -> Result<Option<Found>, StoreError> {
        let (view, read_point) = self.shared.tree.current_read();
        self.get_in(&view, key, read_point, range)
    }

    /// Returns the existing keys of a range, in order.
    pub fn scan(&self, range: ScanRange) -> Result<Scan, StoreError> {
        let (view, read_point) = self.shared.tree.current_read();
        scan::scan(&view, range, ScanOrder::Ascending, read_point, CacheUse::Fill)
    }

    pub(crate) fn get_in(
        &self,
        view: &TreeView,
        key: &[u8],
        read_point: ReadPoint,
        range: Option<std::ops::Range<u64>>,
    ) -> Result<Option<Found>, StoreError> {
        // This guard counts one key, and all block reads until it is dropped.
        let _counting = self.shared.counters.count_gets(1);
        match &view.find(key, read_point.seq)? {
            Some(version) if read_point.is_live(&version.value) => {
                self.values.read(key, version, range, ReadFor::Get).map(Some)
            }
            _ => Ok(None),
        }
    }

    /// Returns the value of a version that a scan has returned. Uses the value cache, but adds nothing to it:
    /// a scan reads many values, each once.
    ///
    /// Must look for the parts of the value, and fails if a compaction has dropped their version meanwhile. Prefer
    /// [`Store::read_scanned`].
    pub fn value(
        &self,
        key: &[u8],
        seq: Seq,
        value: &InternalValue,
        range: Option<std::ops::Range<u64>>,
    ) -> Result<Found, StoreError> {
        let is_pointer = matches!(value, InternalValue::Pointer(..));
        let found = is_pointer.then(|| self.shared.tree.view().find(key, seq).ok()).flatten().flatten();
        let extras = found.filter(|found| found.seq == seq).map(|found| found.extras).unwrap_or_default();
        let version = StoredVersion { seq, value: value.clone(), extras };
        self.values.read(key, &version, range, ReadFor::Scan(CacheUse::Peek))
    }

    /// [`Store::read`] for an item of a scan: adds nothing to the value cache.
    ///
    /// # Errors
    /// Damage or a failed read.
    pub fn read_scanned(&self, item: &ScanItem, range: Option<Range<u64>>) -> Result<Found, StoreError> {
        self.values.read_item(item, range, ReadFor::Scan(CacheUse::Peek))
    }

    /// Returns an error if one of these keys cannot be read. Call it for the checks of a write before the
    /// write is in the log: a node that cannot evaluate a logged check cannot continue.
    ///
    /// # Errors
    /// Damage or a failed read.
    pub fn can_read<'a>(&self, keys: impl IntoIterator<Item = &'a [u8]>) -> Result<(), StoreError> {
        let view = self.shared.tree.view();
        keys.into_iter().try_for_each(|key| view.get(key, Seq::MAX).map(drop))
    }
}

/// Approximate disk usage of a key range. Data that is only in memtables does not count.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RangeSize {
    /// Bytes of keys, pointers and short values in tables, as stored.
    pub table_bytes: u64,
    /// Bytes of the values that the tables point to, as stored. Includes older versions.
    pub value_bytes: u64,
}

impl Store {
    /// Runs `get`, a read of one key, but never waits for the disk. Returns `None` if `get` failed, or needs
    /// data that is not in memory: then run it again on a thread that can wait.
    pub fn try_in_memory<T>(&self, get: impl FnOnce() -> Result<T, StoreError>) -> Option<T> {
        let found = kv_vfs::without_waiting(get).ok()?;
        self.shared.counters.count_get_from_memory();
        Some(found)
    }

    /// Returns the newest version of a key without its value. [`Store::read`] can read the value until the
    /// returned item is dropped, even if the key is overwritten.
    ///
    /// # Errors
    /// Damage or a failed read.
    pub fn find(&self, key: &Bytes) -> Result<Option<ScanItem>, StoreError> {
        let (view, read_point) = self.shared.tree.current_read();
        self.find_in(&view, key, read_point)
    }

    pub(crate) fn find_in(
        &self,
        view: &TreeView,
        key: &Bytes,
        read_point: ReadPoint,
    ) -> Result<Option<ScanItem>, StoreError> {
        // This guard counts one key, and all block reads until it is dropped.
        let _counting = self.shared.counters.count_gets(1);
        let found = view.find(key, read_point.seq)?.filter(|version| read_point.is_live(&version.value));
        Ok(found.map(|version| ScanItem::new(key.clone(), version, &view.pin)))
    }

    /// [`Store::find_in`] for a key of this scope.
    pub(crate) fn find_in_scope(
        &self,
        view: &TreeView,
        scope: KeyScope,
        key: &[u8],
        read_point: ReadPoint,
    ) -> Result<Option<ScanItem>, StoreError> {
        let stored = scope.key_to_read(key).into_owned().into();
        Ok(self.find_in(view, &stored, read_point)?.map(|item| item.in_scope(scope)))
    }

    /// Returns the value of an item, or its bytes in `range`, cut at the end of the value.
    ///
    /// # Errors
    /// Damage or a failed read.
    pub fn read(&self, item: &ScanItem, range: Option<Range<u64>>) -> Result<Found, StoreError> {
        self.values.read_item(item, range, ReadFor::Get)
    }

    /// Checks a part of a value before it is read piece by piece. Needs little memory, however long the part
    /// is.
    ///
    /// # Errors
    /// Damage or a failed read.
    pub fn verify_value(&self, item: &ScanItem, range: &Range<u64>) -> Result<(), StoreError> {
        self.values.verify(item, range)
    }

    /// Returns the newest values of the keys, in the given order, all as of one read point.
    ///
    /// # Errors
    /// The first damage or failed read.
    pub fn multi_get<K: AsRef<[u8]>>(&self, keys: &[K]) -> Result<Vec<Option<Found>>, StoreError> {
        let (view, read_point) = self.shared.tree.current_read();
        self.multi_get_in(&view, KeyScope::All, keys, read_point)
    }

    pub(crate) fn multi_get_in<K: AsRef<[u8]>>(
        &self,
        view: &TreeView,
        scope: KeyScope,
        keys: &[K],
        read_point: ReadPoint,
    ) -> Result<Vec<Option<Found>>, StoreError> {
        let mut sorted: Vec<(usize, &[u8])> = keys.iter().map(AsRef::as_ref).enumerate().collect();
        // Look up in key order: neighbouring keys then find their data block in the cache.
        sorted.sort_by_key(|(_, key)| *key);
        let mut items: Vec<Option<ScanItem>> = keys.iter().map(|_| None).collect();
        let _counting = self.shared.counters.count_gets(keys.len() as u64);
        for (position, key) in sorted {
            let key = &*scope.key_to_read(key);
            if let (Some(item), Some(version)) = (items.get_mut(position), view.find(key, read_point.seq)?)
                && read_point.is_live(&version.value)
            {
                let key = Bytes::copy_from_slice(key);
                *item = Some(ScanItem::new(key, version, &view.pin));
            }
        }
        self.values_of(items)
    }

    fn values_of(&self, items: Vec<Option<ScanItem>>) -> Result<Vec<Option<Found>>, StoreError> {
        // A single value is read by the caller: another thread would make it no faster.
        let found: Vec<&ScanItem> = items.iter().flatten().collect();
        let reads = if found.len() > 1 { self.prefetcher.start(&found, ReadFor::Get) } else { vec![None] };
        let mut reads = reads.into_iter();
        let mut value = |item: &ScanItem| match reads.next().flatten() {
            Some(read) => self.prefetcher.take(&read),
            None => self.values.read_item(item, None, ReadFor::Get),
        };
        items.iter().map(Option::as_ref).map(|item| item.map(&mut value).transpose()).collect()
    }

    /// Returns the approximate disk usage of a key range. Reads only the indexes of tables.
    ///
    /// # Errors
    /// Damage or a failed read.
    pub fn approximate_size(&self, range: &ScanRange) -> Result<RangeSize, StoreError> {
        let view = self.shared.tree.view();
        let mut size = RangeSize::default();
        for table in view.tables.iter() {
            let Range { start, end } = table.reader.data_offset_range(&range.from, range.to.as_deref())?;
            let (part, whole) = (end.saturating_sub(start), table.reader.data_bytes().max(1));
            // Assume that the values are spread evenly over the table.
            let value_bytes: u64 = table.meta.refs.iter().map(|refs| refs.bytes).sum();
            size.table_bytes += part;
            size.value_bytes += (u128::from(value_bytes) * u128::from(part) / u128::from(whole)) as u64;
        }
        Ok(size)
    }
}
