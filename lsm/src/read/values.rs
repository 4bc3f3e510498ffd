//! Loads the values that reads have found.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use kv_vfs::Tally;
use kv_vlog::{ChunkedRecord, LocatedValue, VALUE_CHUNK_BYTES, Vlog};

use super::item::{Found, ScanItem};
use super::value_cache::{CachedValues, ValueCacheStats};
use crate::cold::files::ColdFiles;
use crate::error::StoreError;
use crate::extras::{StoredVersion, VersionMetadata};
use crate::heal::lost_values::{LostValues, ValueName};
use crate::keeping::record_name;
use crate::key::{InternalValue, Seq, ValuePointer, pointer};
use crate::parts::PartPointers;
use crate::table::CacheUse;

/// Maximum length of one read of a joined value, in bytes.
const JOINED_READ_BYTES_MAX: u64 = 1 << 30;

/// Purpose of a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReadFor {
    /// A read of given keys.
    Get,
    /// A scan or an iterator.
    Scan(CacheUse),
}

impl ReadFor {
    pub(super) fn cache(self) -> CacheUse {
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
    cache: Option<CachedValues>,
    /// Values, or parts of values, read from segments for [`ReadFor::Get`].
    read_for_gets: AtomicU64,
    /// Bytes that held values have read past the page cache.
    pub(super) direct_bytes: Tally,
    lost_values: Arc<LostValues>,
}

impl ValueLoader {
    pub(crate) fn new(log: Arc<Vlog>, cache_bytes: u64, lost_values: Arc<LostValues>) -> Arc<Self> {
        let cache = (cache_bytes > 0).then(|| CachedValues::new(cache_bytes));
        Arc::new(Self {
            log,
            cache,
            read_for_gets: AtomicU64::new(0),
            direct_bytes: Tally::default(),
            lost_values,
        })
    }

    pub(crate) fn cache_stats(&self) -> ValueCacheStats {
        self.cache.as_ref().map(CachedValues::stats).unwrap_or_default()
    }

    /// Returns the number of values, or parts of values, read from segments for [`ReadFor::Get`].
    pub(crate) fn read_for_gets(&self) -> u64 {
        self.read_for_gets.load(Ordering::Relaxed)
    }

    /// Counts a read from a segment that a get has made without this loader.
    pub(super) fn count_read_for_get(&self) {
        self.read_for_gets.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns the value of a version, or its bytes in `range`, cut at the end of the value.
    pub(crate) fn read(
        &self,
        key: &[u8],
        StoredVersion { seq, value, extras }: &StoredVersion,
        range: Option<Range<u64>>,
        read_for: ReadFor,
    ) -> Result<Found, StoreError> {
        match &extras.parts {
            Some(parts) => self.read_joined(key, (*seq, value, parts), range, read_for, |_, _| None),
            None => self.read_with(key, (*seq, value, &extras.metadata), range, read_for, None),
        }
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
        match item.parts() {
            Some(parts) => self.read_joined(
                &item.stored_key(),
                (item.revision, &item.slot, parts),
                range,
                read_for,
                |_, _| None,
            ),
            None => self.read_with(
                &item.stored_key(),
                (item.revision, &item.slot, item.metadata()),
                range,
                read_for,
                None,
            ),
        }
    }

    /// Returns the whole value of an item. `downloaded` may have the value in a record: it gets 0 for the item's own
    /// record, or `n + 1` for part `n`. `None` if the value has no parts, and `downloaded` does not have it.
    pub(crate) fn read_downloaded(
        &self,
        item: &ScanItem,
        read_for: ReadFor,
        mut downloaded: impl FnMut(usize, &ValuePointer) -> Option<Bytes>,
    ) -> Option<Result<Found, StoreError>> {
        let ScanItem { revision, slot, .. } = item;
        let InternalValue::Pointer(at, expires) = slot else { return None };
        Some(match item.parts() {
            Some(parts) => {
                self.read_joined(&item.stored_key(), (*revision, slot, parts), None, read_for, downloaded)
            }
            None => {
                let value = downloaded(0, at)?;
                Ok(Found { value, revision: *revision, value_bytes: at.value_bytes, expires: *expires })
            }
        })
    }

    /// Reads from the parts of a value. `list` points to their list, which is not read. `downloaded`: see
    /// [`Self::read_downloaded`]; it has nothing if there is a `range`.
    fn read_joined(
        &self,
        key: &[u8],
        (revision, list, parts): (Seq, &InternalValue, &PartPointers),
        range: Option<Range<u64>>,
        read_for: ReadFor,
        mut downloaded: impl FnMut(usize, &ValuePointer) -> Option<Bytes>,
    ) -> Result<Found, StoreError> {
        let value_bytes = list.value_bytes();
        let range = joined_range(range, value_bytes)?;
        let length = range.end - range.start;
        let (mut value, mut joined) = (Bytes::new(), Vec::new());
        for (number, (part, in_part)) in (parts.position_of(range.start) + 1..).zip(parts.within(range)) {
            let record = ValueName { key: &part.key, revision: part.seq, owner: key };
            value = match downloaded(number, &part.pointer) {
                Some(value) => value,
                None => self.read_record(record, &part.pointer, Some(in_part), read_for, None)?,
            };
            if value.len() as u64 != length {
                joined.reserve_exact(length as usize - joined.len());
                joined.extend_from_slice(&value);
            }
        }
        let value = if joined.is_empty() { value } else { joined.into() };
        Ok(Found { value, revision, value_bytes, expires: list.expires() })
    }

    /// [`ValueLoader::read`] of a value that [`ValueLoader::locate`] has found, if it has.
    pub(crate) fn read_with(
        &self,
        key: &[u8],
        (revision, value, metadata): (Seq, &InternalValue, &VersionMetadata),
        range: Option<Range<u64>>,
        read_for: ReadFor,
        located: Option<&LocatedValue>,
    ) -> Result<Found, StoreError> {
        let value_bytes = value.value_bytes();
        let range = range.map(|range| cut(range, value_bytes));
        let bytes = match value {
            InternalValue::Tombstone => Bytes::new(),
            InternalValue::Inline(bytes, _) => part(bytes, range),
            InternalValue::Pointer(at, _) => {
                let (key, seq) = record_name(key, revision, metadata);
                self.read_record(ValueName::of(&key, seq), at, range, read_for, located)?
            }
        };
        Ok(Found { value: bytes, revision, value_bytes, expires: value.expires() })
    }

    /// Reads a record, or its copy if it is damaged. `range` must be within the value of the record.
    fn read_record(
        &self,
        name: ValueName<'_>,
        at: &ValuePointer,
        range: Option<Range<u64>>,
        read_for: ReadFor,
        located: Option<&LocatedValue>,
    ) -> Result<Bytes, StoreError> {
        // A range that covers the whole value counts as no range, so that the value can be cached.
        let range = range.filter(|range| *range != (0..at.value_bytes));
        if range.as_ref().is_some_and(Range::is_empty) {
            return Ok(Bytes::new());
        }
        self.value_at(at, name.key, name.revision, range.clone(), read_for, located)
            .or_else(|error| self.copy_or_list(name, at, range, error))
    }

    /// Handles the error of a read. If the record is damaged, returns its copy, or lists it if there is none.
    pub(super) fn copy_or_list(
        &self,
        name: ValueName<'_>,
        at: &ValuePointer,
        range: Option<Range<u64>>,
        error: StoreError,
    ) -> Result<Bytes, StoreError> {
        if error.is_lost() {
            match self.lost_values.copy_of(name.revision, at, range) {
                Some(copy) => return Ok(copy),
                None => self.lost_values.list(name, at, &error),
            }
        }
        Err(error)
    }

    /// Lists the records of an item that are in missing objects, so that one round fetches those of many items.
    pub(super) fn list_missing(&self, item: &ScanItem, files: &ColdFiles) {
        let list = |name: ValueName<'_>, at: &ValuePointer| {
            let file = self.locate_on_disk(at).and_then(|located| files.get(located.file_number()));
            if let Some(file) = file.filter(|file| file.is_lost.load(Ordering::Relaxed))
                && !self.is_cached(at)
                && !self.lost_values.has_copy(name.revision, at)
            {
                self.lost_values.list(name, at, &StoreError::missing_object(file.number));
            }
        };
        match (item.parts(), &item.slot) {
            (Some(parts), _) => {
                for part in parts.iter() {
                    list(ValueName { key: &part.key, revision: part.seq, owner: &item.key }, &part.pointer);
                }
            }
            (None, InternalValue::Pointer(at, _)) => {
                let (key, seq) = item.record_name();
                list(ValueName::of(&key, seq), at);
            }
            (None, _) => {}
        }
    }

    /// Finds the values that must be read from files: see [`Vlog::locate`].
    pub(crate) fn locate(&self, items: &[&ScanItem]) -> Vec<Option<LocatedValue>> {
        let in_file = |item: &&ScanItem| match &item.slot {
            InternalValue::Pointer(at, _) if item.parts().is_none() && !self.is_cached(at) => {
                Some(pointer(at))
            }
            _ => None,
        };
        self.log.locate(&items.iter().map(in_file).collect::<Vec<_>>())
    }

    /// Finds a value, and may wait for the disk.
    pub(super) fn locate_on_disk(&self, at: &ValuePointer) -> Option<LocatedValue> {
        self.log.locate_on_disk(pointer(at)).ok()
    }

    pub(super) fn is_cached(&self, at: &ValuePointer) -> bool {
        self.cache.as_ref().is_some_and(|cache| cache.contains(at))
    }

    /// Checks the bytes of a value in `range`, which must lie within the value.
    pub(crate) fn verify(&self, item: &ScanItem, range: &Range<u64>) -> Result<(), StoreError> {
        let key = &*item.stored_key();
        match (item.parts(), &item.slot) {
            (Some(parts), _) => parts.within(range.clone()).try_for_each(|(part, in_part)| {
                let name = ValueName { key: &part.key, revision: part.seq, owner: key };
                self.verify_record(name, &part.pointer, &in_part)
            }),
            (None, InternalValue::Pointer(at, _)) => {
                let (key, seq) = item.record_name();
                self.verify_record(ValueName::of(&key, seq), at, range)
            }
            (None, _) => Ok(()),
        }
    }

    /// Checks a range of the value in one record.
    pub(crate) fn verify_record(
        &self,
        name: ValueName<'_>,
        at: &ValuePointer,
        range: &Range<u64>,
    ) -> Result<(), StoreError> {
        match self.log.verify_value(pointer(at), name.key, name.revision, range).map_err(StoreError::from) {
            Err(error) if error.is_lost() && !self.lost_values.has_copy(name.revision, at) => {
                self.lost_values.list(name, at, &error);
                Err(error)
            }
            Err(error) if !error.is_lost() => Err(error),
            _ => Ok(()),
        }
    }

    /// Reads a record through the cache. `range` must be within the value of the record.
    pub(super) fn value_at(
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
            Some(range) if is_chunked(at.value_bytes) => {
                match self.log.locate_written(pointer(at), key, revision)? {
                    Some(located) => {
                        ChunkedRecord::new(located, key, revision, at.value_bytes).read(&range)?
                    }
                    None => self.log.value_range(pointer(at), key, revision, range)?,
                }
            }
            range => {
                let value = match located {
                    Some(located) => self.log.read_located(located, key, revision)?,
                    None => self.log.read_value(pointer(at), key, revision)?,
                };
                // The value was verified when it was read. Only verified values are cached.
                if let Some(cache) = cache_to_fill {
                    cache.put(at, revision, &value);
                }
                if range.is_some() { part(&value, range) } else { value }
            }
        };
        // Count only successful reads. A read that must not wait for the disk can fail, and is then repeated.
        self.read_for_gets.fetch_add(u64::from(read_for == ReadFor::Get), Ordering::Relaxed);
        if let Some(cache) = cache_to_fill {
            cache.count_miss();
        }
        Ok(value)
    }
}

/// Returns true if a part of a value of this length can be read without the rest.
pub(super) fn is_chunked(value_bytes: u64) -> bool {
    value_bytes > VALUE_CHUNK_BYTES as u64
}

/// Cuts a range at the end of a value that may have parts. Fails if it is too long for one read.
pub(super) fn joined_range(range: Option<Range<u64>>, value_bytes: u64) -> Result<Range<u64>, StoreError> {
    let range = range.map_or(0..value_bytes, |range| cut(range, value_bytes));
    if range.end - range.start > JOINED_READ_BYTES_MAX {
        return Err(StoreError::Invalid(format!(
            "the value has {value_bytes} bytes: read it in ranges of at most {JOINED_READ_BYTES_MAX}"
        )));
    }
    Ok(range)
}

/// Cuts a range at the end of a value.
fn cut(range: Range<u64>, value_bytes: u64) -> Range<u64> {
    let start = range.start.min(value_bytes);
    start..range.end.clamp(start, value_bytes)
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_part_is_cut_at_the_end() {
        let value = Bytes::from_static(b"abcdef");
        for (range, wanted) in [(0..3, "abc"), (4..9, "ef"), (9..12, ""), (6..6, "")] {
            assert_eq!(part(&value, Some(range)), wanted);
        }
    }
}
