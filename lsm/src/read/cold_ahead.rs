//! Reads cold values ahead of a reader that goes through many keys: a snapshot, a comparison, a page of a scan, or an
//! iterator.
//!
//! ```text
//! second scan, or list of items -> records in cold files -> window -> downloads on many threads -> the reader
//! ```
//!
//! It only saves time. If it has no value, for whatever reason, the reader reads it as usual. That read reports
//! outages and damage, and finds the copies from other replicas.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use kv_vlog::StoredValue;

use super::item::{Found, ScanItem, ScanStep};
use super::scan::Scan;
use super::values::{ReadFor, ValueLoader, is_chunked};
use crate::cold::access;
use crate::cold::fetch::{ColdRecord, DownloadQueue, DownloadThreads, QueuedRecord, gap_bytes_max};
use crate::cold::files::RECORD_BYTES_MAX;
use crate::error::StoreError;
use crate::key::{InternalValue, Seq, ValuePointer};
use crate::store::Store;
use crate::table::CacheUse;

/// Size of the window of a snapshot, a comparison or a page. One more record may exceed it. While a request for several
/// records arrives, they are in memory twice.
const WINDOW_BYTES: u64 = 32 << 20;
/// Approximate memory of an entry of the window besides its record, in bytes.
const ENTRY_BYTES: u64 = 512;
/// Maximum number of versions that the second scan passes for one value that the reader takes.
const VERSIONS_MAX: u64 = 4_096;
/// Bytes that a reader may read outside the window before the window begins anew. A reader that repeats its page or
/// range after an error is back in the window sooner.
const MISSED_BYTES_MAX: u64 = 16 << 20;
/// An unused byte in the window of an iterator costs so many bytes of its credit. So at most a fifth is downloaded in
/// vain, besides the last window.
const UNUSED_COST: i64 = 4;

/// Kind of a reader, which determines the records that it needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ColdReader {
    /// Needs all records.
    Snapshot,
    /// Needs the list of a joined value, but not its parts.
    Comparison,
    /// Needs the parts of a joined value, but not their list.
    Page,
    /// Like a page, but it may stop or skip values at any time. So its window grows with what it has read.
    Iterator { window_bytes: u64, cache: CacheUse },
}

impl ColdReader {
    /// Returns `None` for a reader of stored values, which would only push useful ones out of the caches.
    fn cache(self) -> Option<CacheUse> {
        match self {
            Self::Snapshot | Self::Comparison => None,
            Self::Page => Some(CacheUse::Peek),
            Self::Iterator { cache, .. } => Some(cache),
        }
    }
}

/// Items whose records are not in the window yet.
#[derive(Debug, Default)]
struct Upcoming {
    items: VecDeque<ScanItem>,
    /// Number of the next record of the first item: 0 is its own record, and `n + 1` is part `n`.
    number: usize,
    /// Source of further items.
    scan: Option<Scan>,
}

impl Upcoming {
    /// Returns pointer, key and sequence number of the next record.
    fn next(&mut self, reader: ColdReader, versions: &mut u64) -> Option<(ValuePointer, Bytes, Seq)> {
        loop {
            if self.items.is_empty() {
                match self.scan.as_mut()?.next_within(versions) {
                    Ok(ScanStep::Item(item)) => self.items.push_back(item),
                    Ok(ScanStep::Paused(_)) => return None,
                    // The reader meets the error itself.
                    Ok(ScanStep::End) | Err(_) => self.scan = None,
                }
            }
            let (item, number) = (self.items.front()?, self.number);
            self.number += 1;
            let parts = item.parts().filter(|_| reader != ColdReader::Comparison);
            match (&item.slot, number.checked_sub(1).and_then(|part| parts?.from(part).next())) {
                (_, Some(part)) => return Some((part.pointer, Bytes::copy_from_slice(&part.key), part.seq)),
                _ if number == 0 && parts.is_some() && reader != ColdReader::Snapshot => {}
                (InternalValue::Pointer(at, _), _) if number == 0 => {
                    let (key, seq) = item.record_name();
                    return Some((*at, key.into_owned().into(), seq));
                }
                _ => {
                    self.items.pop_front();
                    self.number = 0;
                }
            }
        }
    }
}

/// Downloads the cold values that one reader needs next, many at once. Does nothing outside
/// [`waiting`](crate::cold::waiting).
#[derive(Debug)]
pub struct ColdReadAhead {
    reader: ColdReader,
    values: Arc<ValueLoader>,
    downloads: DownloadQueue,
    /// Records in the order in which the reader needs them.
    window: VecDeque<(ValuePointer, QueuedRecord)>,
    /// Sum of [`cost`] in the window.
    window_bytes: u64,
    /// Bytes of cold records that the reader has needed, less the [cost](UNUSED_COST) of those that it has skipped.
    credit: i64,
    /// Bytes of cold records that the reader has needed since the last one in the window.
    missed_bytes: u64,
    upcoming: Upcoming,
}

/// Returns the maximum memory for a record in the window, in bytes.
fn cost(at: &ValuePointer) -> u64 {
    u64::from(at.length) + gap_bytes_max(at.length.into()) + ENTRY_BYTES
}

impl Store {
    /// Prepares reads of these items in this order, of at most the first `value_bytes_max` bytes of each.
    #[doc(hidden)]
    #[must_use]
    pub fn read_ahead(&self, mut items: Vec<ScanItem>, value_bytes_max: u64) -> ColdReadAhead {
        items.retain(|item| ColdReadAhead::reads_whole(item, value_bytes_max));
        if self.shared.cold.files.is_any_lost() {
            for item in &items {
                self.values.list_missing(item, &self.shared.cold.files);
            }
        }
        let upcoming = Upcoming { items: items.into(), ..Upcoming::default() };
        let threads = self.prefetcher.downloads.clone();
        ColdReadAhead { upcoming, ..ColdReadAhead::new(ColdReader::Page, self.values.clone(), threads) }
    }
}

impl ColdReadAhead {
    pub(crate) fn new(reader: ColdReader, values: Arc<ValueLoader>, threads: Arc<DownloadThreads>) -> Self {
        let fills_cache = reader == ColdReader::Page || reader.cache() == Some(CacheUse::Fill);
        let (window, window_bytes, credit, missed_bytes, upcoming) = Default::default();
        let downloads = DownloadQueue::new(threads, fills_cache);
        Self { reader, values, downloads, window, window_bytes, credit, missed_bytes, upcoming }
    }

    pub(crate) fn reader(&self) -> ColdReader {
        self.reader
    }

    /// Returns true if a read of the first `bytes` bytes of a value needs all of it.
    #[must_use]
    pub fn reads_whole(item: &ScanItem, bytes: u64) -> bool {
        let value_bytes = item.slot.value_bytes();
        bytes >= value_bytes || (bytes > 0 && !is_chunked(value_bytes) && item.parts().is_none())
    }

    /// Returns the first `bytes` bytes of the value of the next item, as [`Store::read_scanned`] does.
    ///
    /// # Errors
    /// Damage or a failed read.
    pub fn read(&mut self, item: &ScanItem, bytes: u64) -> Result<Found, StoreError> {
        let (values, range) = (self.values.clone(), Some(0..bytes));
        let as_usual = || values.read_item(item, range, ReadFor::Scan(CacheUse::Peek));
        if !Self::reads_whole(item, bytes) {
            return as_usual();
        }
        let found = self.read_whole(item, || None, as_usual)?;
        // A slice would keep the whole value in memory.
        let start = found.value.get(..bytes as usize).filter(|start| start.len() < found.value.len());
        Ok(Found { value: start.map(Bytes::copy_from_slice).unwrap_or(found.value), ..found })
    }

    /// Returns the value of an item, or the result of `as_usual`. `scan`: see [`Self::take`].
    pub(crate) fn read_whole(
        &mut self,
        item: &ScanItem,
        scan: impl Fn() -> Option<Scan>,
        as_usual: impl FnOnce() -> Result<Found, StoreError>,
    ) -> Result<Found, StoreError> {
        let (values, cache) = (self.values.clone(), self.reader.cache().unwrap_or(CacheUse::Peek));
        let downloaded = |number, at: &ValuePointer| self.take(number, at, &scan)?.decode().ok();
        values.read_downloaded(item, ReadFor::Scan(cache), downloaded).unwrap_or_else(as_usual)
    }

    /// Returns a record of an item: its own if `number` is 0, otherwise part `number - 1`. `None`: read it as usual.
    /// `scan` begins a scan at this item, in the direction of the reader.
    pub(crate) fn take(
        &mut self,
        number: usize,
        at: &ValuePointer,
        scan: impl FnOnce() -> Option<Scan>,
    ) -> Option<StoredValue> {
        access::patience().ok()?;
        let position = match self.window.front() {
            Some((first, _)) if first == at => Some(0),
            _ => {
                self.record(at, Bytes::new(), 0)?;
                self.position(at).or_else(|| self.begin_at(number, at, scan))
            }
        };
        self.credit += cost(at) as i64;
        self.skip(position?);
        let (_, record) = self.window.pop_front()?;
        (self.window_bytes, self.missed_bytes) = (self.window_bytes - cost(at), 0);
        self.fill();
        let taken = self.downloads.take(&record);
        if taken.is_err() {
            self.window.push_front((*at, record));
            self.window_bytes += cost(at);
        }
        taken.ok().flatten()
    }

    /// Empties the window, because the reader has jumped to another key.
    pub(crate) fn clear(&mut self) {
        self.skip(self.window.len());
        (self.upcoming, self.credit) = (Upcoming::default(), self.credit.min(0));
    }

    fn position(&self, at: &ValuePointer) -> Option<usize> {
        self.window.iter().position(|(queued, _)| queued == at)
    }

    /// Makes the window begin at a record that it lacks, if that is due. Returns the position of the record.
    fn begin_at(
        &mut self,
        number: usize,
        at: &ValuePointer,
        scan: impl FnOnce() -> Option<Scan>,
    ) -> Option<usize> {
        self.missed_bytes += cost(at);
        if self.window_bytes_max() == 0 || (!self.window.is_empty() && self.missed_bytes <= MISSED_BYTES_MAX)
        {
            return None;
        }
        if let Some(scan) = scan() {
            self.skip(self.window.len());
            self.upcoming = Upcoming { items: VecDeque::new(), number, scan: Some(scan) };
        }
        self.fill();
        self.position(at)
    }

    /// Removes the first records from the window.
    fn skip(&mut self, records: usize) {
        let bytes: u64 = self.window.drain(..records).map(|(at, _)| cost(&at)).sum();
        self.window_bytes -= bytes;
        self.credit -= UNUSED_COST * bytes as i64;
    }

    fn window_bytes_max(&self) -> u64 {
        match self.reader {
            ColdReader::Iterator { window_bytes, .. } => {
                window_bytes.min(self.credit.try_into().unwrap_or(0))
            }
            _ => WINDOW_BYTES,
        }
    }

    /// Fills the window if it is half empty. Only records that are added together can share a request.
    fn fill(&mut self) {
        let (bytes_max, mut versions) = (self.window_bytes_max(), VERSIONS_MAX);
        let Some(patience) = access::patience().ok().filter(|_| self.window_bytes <= bytes_max / 2) else {
            return;
        };
        let (mut pointers, mut records) = (Vec::new(), Vec::new());
        while self.window_bytes < bytes_max
            && let Some((at, key, seq)) = self.upcoming.next(self.reader, &mut versions)
        {
            if let Some(record) = self.record(&at, key, seq) {
                self.window_bytes += cost(&at);
                pointers.push(at);
                records.push(record);
            }
        }
        if !records.is_empty() {
            self.window.extend(pointers.into_iter().zip(self.downloads.add(records, patience)));
        }
    }

    /// Returns the record if it is cold, and worth a download.
    fn record(&self, at: &ValuePointer, key: Bytes, seq: Seq) -> Option<ColdRecord> {
        let files = self.downloads.files();
        let is_in_memory = || self.reader.cache().is_some() && self.values.is_cached(at);
        if files.is_empty() || u64::from(at.length) > RECORD_BYTES_MAX || is_in_memory() {
            return None;
        }
        let located = self.values.locate_on_disk(at)?;
        let file = files.get(located.file_number()).filter(|file| file.is_readable())?;
        Some(ColdRecord { file, located, key, seq })
    }
}
