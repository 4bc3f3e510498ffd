//! Cache of values that were read from segments.

use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use kv_vfs::Hashes;
use quick_cache::Weighter;
use quick_cache::sync::{Cache, DefaultLifecycle};

use crate::key::{Seq, ValuePointer};
use crate::table::{CacheUse, cache_options};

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
pub(super) struct CachedValues {
    values: Cache<CacheKey, CachedValue, ByBytes, Hashes>,
    value_bytes_max: u64,
    hits: AtomicU64,
    misses: AtomicU64,
}

impl CachedValues {
    pub(super) fn new(bytes: u64) -> Self {
        let options = cache_options(bytes, SHARD_BYTES_MIN);
        Self {
            values: Cache::with_options(options, ByBytes, Hashes::default(), DefaultLifecycle::default()),
            value_bytes_max: (bytes / VALUES_MIN).min(VALUE_BYTES_MAX),
            hits: AtomicU64::new(0),
            misses: AtomicU64::new(0),
        }
    }

    /// Returns true if the cache may hold the value.
    pub(super) fn accepts(&self, at: &ValuePointer) -> bool {
        at.value_bytes <= self.value_bytes_max
    }

    pub(super) fn get(&self, at: &ValuePointer, revision: Seq, cache: CacheUse) -> Option<Bytes> {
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

    pub(super) fn contains(&self, at: &ValuePointer) -> bool {
        self.values.contains_key(&cache_key(at))
    }

    pub(super) fn count_miss(&self) {
        self.misses.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn put(&self, at: &ValuePointer, revision: Seq, value: &Bytes) {
        // A slice of a record keeps the whole record in memory. Copy the value if that would waste much.
        let is_most_of_record = at.value_bytes + at.value_bytes / 8 >= u64::from(at.length);
        let value = if is_most_of_record { value.clone() } else { Bytes::copy_from_slice(value) };
        self.values.insert(cache_key(at), CachedValue { revision, value });
    }

    pub(super) fn stats(&self) -> ValueCacheStats {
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
        let cache = CachedValues::new(1 << 20);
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
        let cache = CachedValues::new(64 << 10);
        // The limit is 1/64 of the cache, but at most 1 MiB.
        assert!(cache.accepts(&at(1, 1, 1024)) && !cache.accepts(&at(1, 1, 1025)));
        assert!(!CachedValues::new(1 << 40).accepts(&at(1, 1, (1 << 20) + 1)));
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
            let cache = CachedValues::new(megabytes << 20);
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
        let cache = CachedValues::new(4 << 20);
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
        let cache = CachedValues::new(1 << 20);
        let buffer = Bytes::from(vec![7; 1 << 20]);
        cache.put(&at(1, 2, 10), 1, &buffer.slice(100..110));
        assert!(cache.get(&at(1, 2, 10), 1, CacheUse::Fill).is_some());
        assert!(buffer.is_unique(), "the cache has its own copy of the value");
    }
}
