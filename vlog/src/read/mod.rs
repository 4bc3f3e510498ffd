//! Reads entries and values: the newest from memory, the others from segment files.

pub(crate) mod buffer;
pub(crate) mod chunked;
pub(crate) mod direct_window;
pub(crate) mod held;
pub(crate) mod huge_page;
pub(crate) mod lost;
pub(crate) mod recycler;
pub(crate) mod segment_file;
pub(crate) mod segment_files;

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use kv_vfs::without_waiting;

use crate::entry::{Entry, Op, OpValue, Pointer};
use crate::error::VlogError;
use crate::format::record::entry_bytes;
use crate::index::{CachedEntry, EntryLocation, LogIndex};
use crate::log::Vlog;
use crate::read::buffer::ReadBuffer;
use crate::read::chunked::ChunkedRecord;
use crate::read::lost::DamagedEntry;
use crate::read::segment_file::SegmentFile;
use crate::read::segment_files::{LocatedValue, cut, share_reads};
use crate::scan::{Record, ScanEnd};
use crate::value::StoredValue;

impl Vlog {
    /// Returns the entries of `range` in order, until they have `bytes_max` bytes or the log ends. Returns at
    /// least one entry, unless the log ends before `range`.
    ///
    /// If `with_values` is false, the entries have pointers instead of large values. Fails with
    /// [`VlogError::Purged`] if the first entry was purged.
    pub fn entries(
        &self,
        range: Range<u64>,
        bytes_max: u64,
        with_values: bool,
    ) -> Result<Vec<Entry>, VlogError> {
        let (mut entries, mut bytes) = (Vec::new(), 0);
        for index in range {
            if !entries.is_empty() && bytes >= bytes_max {
                break;
            }
            let Some(found) = self.entry(index)? else { break };
            bytes += u64::from(found.bytes);
            entries.push(self.to_entry(&found, with_values));
        }
        Ok(entries)
    }

    /// Returns the same as [`Vlog::entries`], but reads only from memory. `None` if an entry is not in
    /// memory, or was purged.
    #[must_use]
    pub fn cached_entries(&self, range: Range<u64>, bytes_max: u64, with_values: bool) -> Option<Vec<Entry>> {
        let inner = self.shared.inner.lock();
        if range.start < inner.index.first_readable() {
            return None;
        }
        let end = range.end.min(inner.index.next_index());
        let (mut entries, mut bytes) = (Vec::new(), 0);
        for index in range.start..end {
            if !entries.is_empty() && bytes >= bytes_max {
                break;
            }
            let cached = inner.tail.get(index)?;
            bytes += u64::from(cached.bytes);
            entries.push(self.to_entry(cached, with_values));
        }
        Some(entries)
    }

    /// Returns the [checksum](Entry::record_checksum) of the entry at `index`. Reads the entry from disk if it is not
    /// in memory.
    ///
    /// # Errors
    /// The log does not have the entry, or it cannot be read.
    pub fn record_checksum(&self, index: u64) -> Result<u32, VlogError> {
        let found = self.entry(index)?;
        // `None` is impossible for an entry that the log has: it contains its values.
        let checksum = found.and_then(|found| found.entry.record_checksum());
        checksum.ok_or_else(|| VlogError::Refused { why: format!("entry {index} is not in the log") })
    }

    /// Returns the same as [`Vlog::record_checksum`], but reads only from memory. `None` if the entry is not there.
    #[must_use]
    pub fn cached_record_checksum(&self, index: u64) -> Option<u32> {
        let cached = self.shared.inner.lock().tail.get(index)?.clone();
        cached.entry.record_checksum()
    }

    fn to_entry(&self, cached: &CachedEntry, with_values: bool) -> Entry {
        if with_values {
            cached.entry.clone()
        } else {
            cached.with_pointers(self.shared.options.separate_bytes_min)
        }
    }

    fn entry(&self, index: u64) -> Result<Option<Arc<CachedEntry>>, VlogError> {
        match self.find_entry(index) {
            // The entry was purged, perhaps while `find_entry` was reading it. Its segment may be deleted.
            Err(_) if self.is_purged(index) => Err(VlogError::Purged { index }),
            found => found,
        }
    }

    fn is_purged(&self, index: u64) -> bool {
        self.shared.inner.lock().index.purged().is_some_and(|purged| index <= purged.index)
    }

    fn find_entry(&self, index: u64) -> Result<Option<Arc<CachedEntry>>, VlogError> {
        let location = {
            let inner = self.shared.inner.lock();
            // Checked first, because a purged entry may still be in the cache.
            if index < inner.index.first_readable() {
                return Err(VlogError::Purged { index });
            }
            if let Some(cached) = inner.tail.get(index) {
                return Ok(Some(cached.clone()));
            }
            match inner.index.locate(index) {
                Some(location) => location,
                None => return Ok(None),
            }
        };
        let (segment, offset) = match location {
            EntryLocation::At(segment, offset) => (segment, offset),
            EntryLocation::InSealed(segment, number) => (segment, self.sealed_offset(segment, number)?),
        };
        let file = self.file(segment)?;
        let (entry, bytes) = match file.read_entry(offset) {
            Err(error) if error.is_lost() => {
                return self.lost.lock().copy_or_list(index, (segment, offset)).map(Some).ok_or(error);
            }
            read => read?,
        };
        if entry.at.index != index {
            let why = format!("misdirected read: entry {} where {index} should be", entry.at.index);
            return Err(file.corruption(u64::from(offset), why));
        }
        Ok(Some(Arc::new(CachedEntry { entry, segment, offset, bytes })))
    }

    fn sealed_offset(&self, segment: u64, number: u32) -> Result<u32, VlogError> {
        let file = self.file(segment)?;
        // The footer of a sealed segment begins where its groups end.
        let end = file.written();
        // Recovery ended a cut segment after an unclean stop, so it has no footer at this offset.
        if !self.cut.contains(&segment) {
            return file.entry_offset(end, number);
        }
        let offsets = self.scan_offsets(segment, &file, end)?;
        let missing = || file.corruption(end, "the cut segment does not hold the entry");
        offsets.get(number as usize).copied().ok_or_else(missing)
    }

    /// Returns the entry offsets of a cut segment, found by a scan. Those of the last scanned segment are
    /// kept in memory.
    fn scan_offsets(&self, segment: u64, file: &SegmentFile, end: u64) -> Result<Arc<Vec<u32>>, VlogError> {
        let mut scanned = self.scanned.lock();
        if let Some((_, offsets)) =
            self.last_cut.iter().chain(scanned.iter()).find(|(known, _)| *known == segment)
        {
            return Ok(offsets.clone());
        }
        let mut index = LogIndex::default();
        index.open(segment);
        let mut scanner = file.scan(end)?;
        // A damaged value fails only the read of its own entry.
        scanner.accept_damaged_values_below(u64::MAX);
        loop {
            match scanner.next_group()? {
                Ok(found) => {
                    for (offset, _, record) in found.records {
                        match record {
                            Record::Entry(entry, _) => index.push(segment, offset, &entry),
                            Record::Truncate(next) => index.truncate(next),
                            Record::Vote(_) | Record::Footer | Record::Values(_) => {}
                        }
                    }
                }
                Err(ScanEnd::Complete { .. }) => break,
                Err(ScanEnd::Broken { offset, why, .. }) => return Err(file.corruption(offset, why)),
            }
        }
        let offsets = Arc::new(index.offsets(segment).to_vec());
        *scanned = Some((segment, offsets.clone()));
        Ok(offsets)
    }

    fn file(&self, segment: u64) -> Result<Arc<SegmentFile>, VlogError> {
        self.shared.files.get_required(segment)
    }

    /// Returns the value that a pointer names, in its stored form. Fails if the record has another key or
    /// version.
    pub fn read_stored_value(
        &self,
        pointer: Pointer,
        key: &[u8],
        seq: u64,
    ) -> Result<StoredValue, VlogError> {
        match self.unwritten(pointer, key, seq)? {
            Some(value) => Ok(value),
            None => {
                let (file, at) = self.shared.files.locate(pointer)?;
                file.read_value(at, key, seq)
            }
        }
    }

    /// Returns a part of a value, uncompressed. `range` must be within the value. Of a chunked value, only
    /// the chunks with this part are read.
    pub fn value_range(
        &self,
        pointer: Pointer,
        key: &[u8],
        seq: u64,
        range: Range<u64>,
    ) -> Result<Bytes, VlogError> {
        if self.unwritten(pointer, key, seq)?.is_none() {
            return self.shared.files.read_range(pointer, key, seq, range);
        }
        Ok(cut(&self.read_value(pointer, key, seq)?, &range))
    }

    /// Verifies a part of a value, before the caller reads it in pieces. `range` must be within the value.
    pub fn verify_value(
        &self,
        pointer: Pointer,
        key: &[u8],
        seq: u64,
        range: &Range<u64>,
    ) -> Result<(), VlogError> {
        if self.unwritten(pointer, key, seq)?.is_some() {
            return Ok(());
        }
        let (file, at) = self.shared.files.locate(pointer)?;
        match file.chunked_value_bytes(at, key)? {
            Some(value_bytes) => {
                let record = ChunkedRecord::new(LocatedValue::new(file, at), key, seq, value_bytes);
                record.verify(&(range.start..range.end.min(value_bytes)))
            }
            // The value is not chunked: its only checksum covers all of it.
            None => file.read_value(at, key, seq).map(drop),
        }
    }

    /// Returns the value that a pointer names, uncompressed. Fails if the record has another key or version.
    /// The result keeps at most the buffer of this record in memory, never that of a whole request or group.
    pub fn read_value(&self, pointer: Pointer, key: &[u8], seq: u64) -> Result<Bytes, VlogError> {
        let decode = |value: &StoredValue| {
            value.decode().map_err(|why| VlogError::Corruption {
                file: format!("segment {}", pointer.segment),
                offset: u64::from(pointer.offset),
                why,
            })
        };
        match self.unwritten(pointer, key, seq)? {
            Some(value) => decode(&value).map(|value| Bytes::copy_from_slice(&value)),
            None => {
                let (file, at) = self.shared.files.locate(pointer)?;
                decode(&file.read_value(at, key, seq)?)
            }
        }
    }

    /// Finds values in files, for [`Vlog::read_located`]. Values that lie side by side share one read. `None` for
    /// a value that is only in memory, or if the disk is needed to find it. Never waits for the disk.
    #[must_use]
    pub fn locate(&self, pointers: &[Option<Pointer>]) -> Vec<Option<LocatedValue>> {
        let locate = |pointer: &Option<Pointer>| {
            let (file, at) = without_waiting(|| self.shared.files.locate((*pointer)?).ok())?;
            let is_written = u64::from(at.offset) + u64::from(at.length) <= file.written();
            is_written.then(|| LocatedValue::new(file, at))
        };
        let mut values: Vec<_> = pointers.iter().map(locate).collect();
        share_reads(&mut values);
        values
    }

    /// Finds one value, and may wait for the disk. The file may not have the bytes of a new value yet.
    #[doc(hidden)]
    pub fn locate_on_disk(&self, pointer: Pointer) -> Result<LocatedValue, VlogError> {
        self.shared.files.locate(pointer).map(|(file, at)| LocatedValue::new(file, at))
    }

    /// Finds one value, and may wait for the disk. `None` if it is only in memory.
    #[doc(hidden)]
    pub fn locate_written(
        &self,
        pointer: Pointer,
        key: &[u8],
        seq: u64,
    ) -> Result<Option<LocatedValue>, VlogError> {
        if self.unwritten(pointer, key, seq)?.is_some() {
            return Ok(None);
        }
        self.locate_on_disk(pointer).map(Some)
    }

    /// Returns a range of a value in chunks from the cache of the newest entries. The log is written past the page cache,
    /// so only this cache has a new value. `None` if it lacks this one.
    #[doc(hidden)]
    #[must_use]
    pub fn range_from_tail(
        &self,
        pointer: Pointer,
        key: &[u8],
        seq: u64,
        range: &Range<u64>,
    ) -> Option<Bytes> {
        let (found_seq, op) = self.shared.inner.lock().tail.find(pointer)?;
        let Op::Put { key: found_key, value: OpValue::Full(value) } = op else { return None };
        let bytes = (found_key == key && found_seq == seq).then(|| value.decode_range(range))?.ok()?;
        // A slice would keep the buffer of a whole request in memory.
        Some(ReadBuffer::copy_of(&bytes))
    }

    /// Returns the same as [`Vlog::read_value`].
    pub fn read_located(&self, value: &LocatedValue, key: &[u8], seq: u64) -> Result<Bytes, VlogError> {
        value.read(key, seq)?.decode().map_err(|why| value.corruption(why))
    }

    /// Returns a value that is only in memory, because its group is not written yet. `None` if the value is
    /// in a file.
    fn unwritten(&self, pointer: Pointer, key: &[u8], seq: u64) -> Result<Option<StoredValue>, VlogError> {
        let end = u64::from(pointer.offset) + u64::from(pointer.length);
        let is_in_file = || {
            let newest = self.shared.files.newest_location(pointer.segment);
            newest.is_some_and(|location| location.moved || end <= location.file.written())
        };
        if is_in_file() {
            return Ok(None);
        }
        let found = self.shared.inner.lock().tail.find(pointer);
        let why = match found {
            Some((found_seq, Op::Put { key: found_key, value: OpValue::Full(value) }))
                if found_key == key && found_seq == seq =>
            {
                return Ok(Some(value));
            }
            // After the first check, the value was written to the file and removed from the cache.
            None if is_in_file() => return Ok(None),
            None => "a pointer names bytes beyond the segment's end",
            Some(_) => "misdirected read: the record holds another key or version",
        };
        let (file, offset) = (format!("segment {}", pointer.segment), u64::from(pointer.offset));
        Err(VlogError::Corruption { file, offset, why: why.into() })
    }
}

impl Vlog {
    /// Returns the entries that reads could not read since the last call. Also frees the copies of purged entries.
    #[must_use]
    pub fn take_lost_entries(&self) -> Vec<DamagedEntry> {
        let first = self.state().purged.map_or(0, |purged| purged.index + 1);
        let listed = self.lost.lock().take_listed(first);
        let damaged = |(location, index)| {
            let at = self.term_starts(index, index).first().copied().filter(|at| at.index == index)?;
            Some(DamagedEntry { at, location })
        };
        listed.into_iter().filter_map(damaged).collect()
    }

    /// Adds a copy of a damaged entry, whose values the caller has verified. Reads of the entry return it from now on.
    /// The file stays as it is, so pointers to the values of the entry still lead to the damage.
    ///
    /// # Errors
    /// [`VlogError::Refused`] if it is another entry, or lacks its values.
    pub fn add_entry_copy(&self, damaged: &DamagedEntry, entry: Entry) -> Result<(), VlogError> {
        let is_same = entry.at == damaged.at && entry.record_checksum().is_some();
        let Some(bytes) = u32::try_from(entry_bytes(&entry)).ok().filter(|_| is_same) else {
            return Err(VlogError::Refused { why: format!("{:?} is no copy of {:?}", entry.at, damaged.at) });
        };
        let (segment, offset) = damaged.location;
        self.lost.lock().add(CachedEntry { entry, segment, offset, bytes });
        Ok(())
    }
}
