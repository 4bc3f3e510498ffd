//! Results of reads, and the loader of their values.

use std::borrow::Cow;
use std::ops::{Bound, Range, RangeBounds};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use kv_vfs::Hashes;
use kv_vlog::{Expiry, LocatedValue, Vlog};
use quick_cache::Weighter;
use quick_cache::sync::{Cache, DefaultLifecycle};

use crate::error::StoreError;
use crate::gc::repairs::{Repairs, is_lost};
use crate::input::{AsKey, KeyBounds};
use crate::key::{InternalValue, Seq, ValuePointer, pointer};
use crate::key_space::{HEAD_BYTES, KeyScope, stored_key};
use crate::store::view::Pin;
use crate::table::{CacheUse, cache_options};

/// Keys from `from` on (inclusive), up to `to` (exclusive; `None`: to the last).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ScanRange {
    /// First key.
    pub from: Bytes,
    /// End, exclusive.
    pub to: Option<Bytes>,
}

impl ScanRange {
    /// Returns the range from `first` to `last`, both inclusive.
    pub(crate) fn through(first: &[u8], last: &[u8]) -> Self {
        Self { from: Bytes::copy_from_slice(first), to: Some([last, b"\0"].concat().into()) }
    }

    /// The keys of a Rust range, such as `"a".."c"`, `"a"..="c"` or `..`.
    #[must_use]
    pub fn between<K: AsRef<[u8]>>(range: impl KeyBounds<K>) -> Self {
        let at = |key: &K| Bytes::copy_from_slice(key.as_ref());
        // The first key after a key is this key plus a zero byte.
        let after = |key: &K| Bytes::from([key.as_ref(), b"\0"].concat());
        let from = match range.start_bound() {
            Bound::Unbounded => Bytes::new(),
            Bound::Included(key) => at(key),
            Bound::Excluded(key) => after(key),
        };
        let to = match range.end_bound() {
            Bound::Unbounded => None,
            Bound::Included(key) => Some(after(key)),
            Bound::Excluded(key) => Some(at(key)),
        };
        Self { from, to }
    }

    /// All keys that begin with `prefix`.
    #[must_use]
    pub fn prefix<K>(prefix: impl AsKey<K>) -> Self {
        let prefix = prefix.as_key();
        // The range ends before the next prefix, which is `prefix` with its last byte plus one. If the last
        // byte is 0xff, it cannot grow: drop it, and increase the byte before it.
        let mut to = prefix.to_vec();
        while to.last() == Some(&0xff) {
            to.pop();
        }
        let to = to.split_last().map(|(last, rest)| Bytes::from([rest, &[last + 1]].concat()));
        Self { from: Bytes::copy_from_slice(prefix), to }
    }
}

impl RangeBounds<Bytes> for ScanRange {
    fn start_bound(&self) -> Bound<&Bytes> {
        Bound::Included(&self.from)
    }

    fn end_bound(&self) -> Bound<&Bytes> {
        self.to.as_ref().map_or(Bound::Unbounded, Bound::Excluded)
    }
}

/// A key that a scan has returned. [`Store::value`](crate::Store::value) reads its value.
///
/// The value stays readable while the item or the scan exists, even if the key is overwritten or deleted. Do
/// not use a copy of `slot` after the item and the scan are dropped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScanItem {
    /// The key.
    pub key: Bytes,
    /// Revision of the write that stored the value.
    pub revision: Seq,
    /// The value, or its location in a segment.
    pub slot: InternalValue,
    /// Keeps the segment file of the value from being deleted. `None` if the value is stored with its key.
    _pin: Option<Pin>,
    /// Number of the key space whose head `key` lacks.
    key_space: Option<u32>,
}

impl ScanItem {
    /// Makes an item from a version that was found in a view. `pin` is the pin of this view.
    pub(crate) fn new(key: Bytes, revision: Seq, value: InternalValue, pin: &Pin) -> Self {
        let pin = matches!(value, InternalValue::Pointer(..)).then(|| pin.clone());
        Self { key, revision, slot: value, _pin: pin, key_space: None }
    }

    /// Returns an item with a stored key as a reader with this scope sees it.
    #[inline]
    pub(crate) fn in_scope(mut self, scope: KeyScope) -> Self {
        if let KeyScope::Named(number) = scope {
            self.key = self.key.slice(HEAD_BYTES.min(self.key.len())..);
            self.key_space = Some(number);
        }
        self
    }

    /// Returns the key that the record of the value has.
    #[inline]
    pub(crate) fn stored_key(&self) -> Cow<'_, [u8]> {
        match self.key_space {
            Some(number) => Cow::Owned(stored_key(number, &self.key)),
            None => Cow::Borrowed(&self.key),
        }
    }
}

/// Result of one step of a scan.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ScanStep {
    /// The next key.
    Item(ScanItem),
    /// The maximum number of versions was read before an item was found. The scan continues at this key.
    Paused(Bytes),
    /// No more keys.
    End,
}

/// A value that was read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Found {
    /// The value, or the requested part.
    pub value: Bytes,
    /// Revision of the write that stored the value.
    pub revision: Seq,
    /// Length of the whole value in bytes.
    pub value_bytes: u64,
    /// Expiry of the value.
    pub expires: Expiry,
}

/// Approximate memory of a cache entry besides its value, in bytes.
const ENTRY_OVERHEAD: u64 = 128;
/// Maximum length of a cached value in bytes.
const VALUE_BYTES_MAX: u64 = 1 << 20;
/// A value is cached only if the cache has space for at least this many values of its length.
const VALUES_MIN: u64 = 64;
/// A shard of the cache has at least this many bytes, so that the longest value fits in.
const SHARD_BYTES_MIN: u64 = 2 << 20;

/// Statistics of the value cache since the store was opened. Bulk reads that do not fill the cache are not
/// counted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ValueCacheStats {
    /// Reads of a value, or a part of it, that found the value in the cache.
    pub hits: u64,
    /// Reads that did not find the value in the cache.
    pub misses: u64,
    /// Number of cached values.
    pub values: u64,
    /// Memory of cached values, in bytes.
    pub bytes: u64,
    /// Maximum memory of cached values, in bytes; 0: there is no value cache.
    pub bytes_max: u64,
}

/// Purpose of a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReadFor {
    /// A read of given keys.
    Get,
    /// A scan or an iterator.
    Scan(CacheUse),
}

impl ReadFor {
    fn cache(self) -> CacheUse {
        match self {
            ReadFor::Get => CacheUse::Fill,
            ReadFor::Scan(cache) => cache,
        }
    }
}

/// Loads values, and counts the reads from segments.
#[derive(Debug)]
pub(crate) struct ValueLoader {
    log: Arc<Vlog>,
    cache: Option<ValueCache>,
    /// Values, or parts of values, read from segments for [`ReadFor::Get`].
    read_for_gets: AtomicU64,
    repairs: Arc<Repairs>,
}

impl ValueLoader {
    pub(crate) fn new(log: Arc<Vlog>, cache_bytes: u64, repairs: Arc<Repairs>) -> Arc<Self> {
        let cache = (cache_bytes > 0).then(|| ValueCache::new(cache_bytes));
        Arc::new(Self { log, cache, read_for_gets: AtomicU64::new(0), repairs })
    }

    pub(crate) fn cache_stats(&self) -> ValueCacheStats {
        self.cache.as_ref().map(ValueCache::stats).unwrap_or_default()
    }

    /// Returns the number of values, or parts of values, read from segments for [`ReadFor::Get`].
    pub(crate) fn read_for_gets(&self) -> u64 {
        self.read_for_gets.load(Ordering::Relaxed)
    }

    /// Returns the value of a version, or its bytes in `range`, cut at the end of the value.
    pub(crate) fn read(
        &self,
        key: &[u8],
        revision: Seq,
        value: &InternalValue,
        range: Option<Range<u64>>,
        read_for: ReadFor,
    ) -> Result<Found, StoreError> {
        self.read_with(key, revision, value, range, read_for, None)
    }

    /// Returns the value of an item, or its bytes in `range`, cut at the end of the value.
    #[inline]
    pub(crate) fn read_item(
        &self,
        item: &ScanItem,
        range: Option<Range<u64>>,
        read_for: ReadFor,
    ) -> Result<Found, StoreError> {
        // Scans of short values take this way for each key.
        if let (InternalValue::Inline(value, expires), None) = (&item.slot, &range) {
            let (revision, value_bytes) = (item.revision, value.len() as u64);
            return Ok(Found { value: value.clone(), revision, value_bytes, expires: *expires });
        }
        self.read(&item.stored_key(), item.revision, &item.slot, range, read_for)
    }

    /// [`ValueLoader::read`] of a value that [`ValueLoader::locate`] has found, if it has.
    pub(crate) fn read_with(
        &self,
        key: &[u8],
        revision: Seq,
        value: &InternalValue,
        range: Option<Range<u64>>,
        read_for: ReadFor,
        located: Option<&LocatedValue>,
    ) -> Result<Found, StoreError> {
        let value_bytes = value.value_bytes();
        let range = range.map(|r| {
            let start = r.start.min(value_bytes);
            start..r.end.clamp(start, value_bytes)
        });
        // A range that covers the whole value counts as no range, so that the value can be cached.
        let range = range.filter(|r| *r != (0..value_bytes));
        let bytes = match value {
            InternalValue::Tombstone => Bytes::new(),
            InternalValue::Inline(bytes, _) => part(bytes, range),
            InternalValue::Pointer(at, _) => {
                match self.value_at(at, key, revision, range.clone(), read_for, located) {
                    Err(error) if is_lost(&error) => match self.repairs.copy_of(revision, at) {
                        Some(copy) => part(&copy, range),
                        None => {
                            self.repairs.list(key, revision, at, &error);
                            return Err(error);
                        }
                    },
                    read => read?,
                }
            }
        };
        Ok(Found { value: bytes, revision, value_bytes, expires: value.expires() })
    }

    /// Finds the values that must be read from files: see [`Vlog::locate`].
    pub(crate) fn locate(&self, items: &[&ScanItem]) -> Vec<Option<LocatedValue>> {
        let in_file = |item: &&ScanItem| match &item.slot {
            InternalValue::Pointer(at, _) if !self.is_cached(at) => Some(pointer(at)),
            _ => None,
        };
        self.log.locate(&items.iter().map(in_file).collect::<Vec<_>>())
    }

    fn is_cached(&self, at: &ValuePointer) -> bool {
        self.cache.as_ref().is_some_and(|cache| cache.values.contains_key(&cache_key(at)))
    }

    /// Checks the bytes of a value in `range`, which must lie within the value.
    pub(crate) fn verify(
        &self,
        key: &[u8],
        revision: Seq,
        value: &InternalValue,
        range: &Range<u64>,
    ) -> Result<(), StoreError> {
        let InternalValue::Pointer(at, _) = value else { return Ok(()) };
        match self.log.verify_value(pointer(at), key, revision, range).map_err(StoreError::from) {
            Err(error) if is_lost(&error) && self.repairs.copy_of(revision, at).is_none() => {
                self.repairs.list(key, revision, at, &error);
                Err(error)
            }
            Err(error) if !is_lost(&error) => Err(error),
            _ => Ok(()),
        }
    }

    fn value_at(
        &self,
        at: &ValuePointer,
        key: &[u8],
        revision: Seq,
        range: Option<Range<u64>>,
        read_for: ReadFor,
        located: Option<&LocatedValue>,
    ) -> Result<Bytes, StoreError> {
        let cache_use = read_for.cache();
        let value_cache = self.cache.as_ref();
        let value_cache = value_cache.filter(|values| values.accepts(at) && cache_use != CacheUse::Bypass);
        if let Some(value) = value_cache.and_then(|values| values.get(at, revision, cache_use)) {
            return Ok(part(&value, range));
        }
        let cache_to_fill = value_cache.filter(|_| cache_use == CacheUse::Fill);
        let value = match range {
            // Only the requested part is read and checked, so there is no whole value to cache.
            Some(range) => self.log.value_range(pointer(at), key, revision, range)?,
            None => {
                let value = match located {
                    Some(located) => self.log.read_located(located, key, revision)?,
                    None => self.log.read_value(pointer(at), key, revision)?,
                };
                // The value was verified when it was read. Only verified values are cached.
                if let Some(cache) = cache_to_fill {
                    cache.put(at, revision, &value);
                }
                value
            }
        };
        // Count only successful reads. A read that must not wait for the disk can fail, and is then repeated.
        self.read_for_gets.fetch_add(u64::from(read_for == ReadFor::Get), Ordering::Relaxed);
        if let Some(cache) = cache_to_fill {
            cache.misses.fetch_add(1, Ordering::Relaxed);
        }
        Ok(value)
    }
}

fn part(value: &Bytes, range: Option<Range<u64>>) -> Bytes {
    match range {
        None => value.clone(),
        Some(range) => {
            let len = value.len();
            let end = usize::try_from(range.end).unwrap_or(len).min(len);
            value.slice(usize::try_from(range.start).unwrap_or(end).min(end)..end)
        }
    }
}

/// Logical segment, and offset in it.
type CacheKey = (u64, u64);

/// A value with its version. The version is checked, so that a wrong pointer does not return the value of
/// another version.
#[derive(Clone, Debug)]
struct CachedValue {
    revision: Seq,
    value: Bytes,
}

#[derive(Clone, Debug)]
struct ByBytes;

impl Weighter<CacheKey, CachedValue> for ByBytes {
    fn weight(&self, _: &CacheKey, kept: &CachedValue) -> u64 {
        kept.value.len() as u64 + ENTRY_OVERHEAD
    }
}

/// Whole values, uncompressed.
#[derive(Debug)]
struct ValueCache {
    values: Cache<CacheKey, CachedValue, ByBytes, Hashes>,
    value_bytes_max: u64,
    hits: AtomicU64,
    misses: AtomicU64,
}

impl ValueCache {
    fn new(bytes: u64) -> Self {
        let options = cache_options(bytes, SHARD_BYTES_MIN);
        Self {
            values: Cache::with_options(options, ByBytes, Hashes::default(), DefaultLifecycle::default()),
            value_bytes_max: (bytes / VALUES_MIN).min(VALUE_BYTES_MAX),
            hits: AtomicU64::new(0),
            misses: AtomicU64::new(0),
        }
    }

    /// Returns true if the cache may hold the value.
    fn accepts(&self, at: &ValuePointer) -> bool {
        at.value_bytes <= self.value_bytes_max
    }

    fn get(&self, at: &ValuePointer, revision: Seq, cache: CacheUse) -> Option<Bytes> {
        let found = match cache {
            CacheUse::Fill => self.values.get(&cache_key(at)),
            CacheUse::Peek => self.values.peek(&cache_key(at)),
            CacheUse::Bypass => None,
        };
        let found = found.filter(|kept| kept.revision == revision).map(|kept| kept.value);
        // Bulk reads are not counted: their hits and misses say nothing about repeated reads.
        if cache == CacheUse::Fill && found.is_some() {
            self.hits.fetch_add(1, Ordering::Relaxed);
        }
        found
    }

    fn put(&self, at: &ValuePointer, revision: Seq, value: &Bytes) {
        // A slice of a record keeps the whole record in memory. Copy the value if that would waste much.
        let is_most_of_record = at.value_bytes + at.value_bytes / 8 >= u64::from(at.length);
        let value = if is_most_of_record { value.clone() } else { Bytes::copy_from_slice(value) };
        self.values.insert(cache_key(at), CachedValue { revision, value });
    }

    fn stats(&self) -> ValueCacheStats {
        ValueCacheStats {
            hits: self.hits.load(Ordering::Relaxed),
            misses: self.misses.load(Ordering::Relaxed),
            values: self.values.len() as u64,
            bytes: self.values.weight(),
            bytes_max: self.values.capacity(),
        }
    }
}

fn cache_key(at: &ValuePointer) -> CacheKey {
    (at.segment, u64::from(at.offset))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(segment: u64, offset: u32, value_bytes: u64) -> ValuePointer {
        ValuePointer { segment, offset, length: 100, value_bytes }
    }

    #[test]
    fn a_cached_value_is_returned_only_for_its_version() {
        let cache = ValueCache::new(1 << 20);
        cache.put(&at(1, 2, 3), 7, &Bytes::from_static(b"abc"));
        assert_eq!(cache.get(&at(1, 2, 3), 7, CacheUse::Fill).unwrap(), "abc");
        assert_eq!(cache.get(&at(1, 2, 3), 7, CacheUse::Peek).unwrap(), "abc");
        for (segment, offset, revision) in [(2, 2, 7), (1, 3, 7), (1, 2, 8)] {
            assert_eq!(cache.get(&at(segment, offset, 3), revision, CacheUse::Fill), None);
        }
        let stats = cache.stats();
        assert_eq!((stats.hits, stats.values), (1, 1), "a peek is not counted");
    }

    #[test]
    fn long_values_stay_out_and_memory_is_bounded() {
        let cache = ValueCache::new(64 << 10);
        // The limit is 1/64 of the cache, but at most 1 MiB.
        assert!(cache.accepts(&at(1, 1, 1024)) && !cache.accepts(&at(1, 1, 1025)));
        assert!(!ValueCache::new(1 << 40).accepts(&at(1, 1, (1 << 20) + 1)));
        for n in 0..1000 {
            cache.put(&at(1, n, 1000), 1, &Bytes::from(vec![0; 1000]));
            assert!(cache.stats().bytes <= 64 << 10);
        }
        // Each value takes 1128 bytes, so the cache has space for 58. It need not use all of the space.
        assert!(cache.stats().values > 40, "{:?}", cache.stats());
    }

    #[test]
    fn caches_of_any_size_find_what_was_put() {
        for megabytes in [1, 2, 3, 4, 8, 16, 100, 1024] {
            let cache = ValueCache::new(megabytes << 20);
            for n in 0..50 {
                let at = at(n / 7, n as u32 * 4096, 3000);
                cache.put(&at, n, &Bytes::from(vec![0; 3000]));
                assert!(
                    cache.get(&at, n, CacheUse::Fill).is_some(),
                    "{megabytes} MiB, {n}: {:?}",
                    cache.stats()
                );
            }
        }
    }

    /// Catches: reads of many values, each once, that displace the values which are read often.
    #[test]
    fn values_that_are_read_once_displace_no_others() {
        let cache = ValueCache::new(4 << 20);
        let read = |n: u32| {
            let at = at(1, n * 4096, 4000);
            let found = cache.get(&at, 1, CacheUse::Fill).is_some();
            if !found {
                cache.put(&at, 1, &Bytes::from(vec![0; 4000]));
            }
            found
        };
        for n in 10_000..12_000 {
            read(n); // fills the cache
        }
        for n in (0..100).chain(0..100) {
            read(n); // reads 100 values twice
        }
        for n in 20_000..40_000 {
            read(n); // reads many others once
        }
        let kept = (0..100).filter(|&n| read(n)).count();
        assert!(kept > 80, "only {kept} of 100 values are still cached");
    }

    #[test]
    fn a_cached_value_does_not_keep_the_buffer_that_it_was_read_into() {
        let cache = ValueCache::new(1 << 20);
        let buffer = Bytes::from(vec![7; 1 << 20]);
        cache.put(&at(1, 2, 10), 1, &buffer.slice(100..110));
        assert!(cache.get(&at(1, 2, 10), 1, CacheUse::Fill).is_some());
        assert!(buffer.is_unique(), "the cache has its own copy of the value");
    }

    #[test]
    fn a_part_is_cut_at_the_end() {
        let value = Bytes::from_static(b"abcdef");
        for (range, wanted) in [(0..3, "abc"), (4..9, "ef"), (9..12, ""), (6..6, "")] {
            assert_eq!(part(&value, Some(range)), wanted);
        }
    }
}
