//! Files of all segments. Finds the file and the offset of the value that a pointer names. Values that lie side by side
//! in a file share one read.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use kv_vfs::{OpenFiles, Vfs};
use parking_lot::RwLock;

use crate::entry::Pointer;
use crate::error::VlogError;
use crate::format::footer::RemapCache;
use crate::format::header::SegmentIdentity;
use crate::options::{SegmentDescriptor, SegmentKind};
use crate::read::chunked::ChunkedRecord;
use crate::read::segment_file::{SegmentFile, record_range};
use crate::recover::Recovered;
use crate::value::StoredValue;

/// A file that holds values of a segment.
#[derive(Clone, Debug)]
pub(crate) struct SegmentLocation {
    pub file: Arc<SegmentFile>,
    /// True if GC has moved the values here, into the file of another segment.
    pub moved: bool,
}

/// Files of all segments, by logical segment. Read-only tools use nothing else of the log.
///
/// A lookup tries the newest location first, then older ones. GC copies only live values. Readers with an
/// older view may need the others, so older locations stay until [`crate::Vlog::release_locations`].
#[derive(Debug)]
pub struct SegmentFiles {
    vfs: Arc<dyn Vfs>,
    open: Arc<OpenFiles>,
    /// Locations of the values of each segment, newest first. No list is empty.
    files: RwLock<BTreeMap<u64, Vec<SegmentLocation>>>,
    /// Newest segment of the log; 0 if there is none.
    newest: AtomicU64,
    remap_cache: RemapCache,
}

impl SegmentFiles {
    /// Creates an empty set. At most `open_max` files are open at a time.
    pub(crate) fn new(vfs: &Arc<dyn Vfs>, open_max: usize) -> Self {
        let (vfs, open) = (vfs.clone(), OpenFiles::new(open_max));
        Self {
            vfs,
            open,
            files: RwLock::default(),
            newest: AtomicU64::new(0),
            remap_cache: RemapCache::default(),
        }
    }

    /// Creates the set from the segments that recovery found. At most `open_max` files are open at a time.
    pub fn open(vfs: &Arc<dyn Vfs>, recovered: &Recovered, open_max: usize) -> Result<Self, VlogError> {
        let files = Self::new(vfs, open_max);
        for segment in &recovered.segments {
            if !matches!(segment.kind, SegmentKind::Remapped { .. })
                && let Some(summary) = recovered.summary_of(segment)
            {
                let file = files.open_file(segment.path.clone(), segment.identity, summary.end)?;
                files.insert(segment.identity.segment, file, segment.kind);
            }
        }
        files.with_remapped(&recovered.segments)
    }

    /// Creates the set for a tool that reads values. Opens no file, so a missing one fails only the reads that need it.
    #[doc(hidden)]
    pub fn unopened(
        vfs: &Arc<dyn Vfs>,
        segments: &[SegmentDescriptor],
        open_max: usize,
    ) -> Result<Self, VlogError> {
        let files = Self::new(vfs, open_max);
        for segment in segments.iter().filter(|segment| !matches!(segment.kind, SegmentKind::Remapped { .. }))
        {
            let end = segment.sealed.as_ref().map_or(0, |summary| summary.end);
            let file = SegmentFile::unopened(vfs, &files.open, segment.path.clone(), segment.identity, end);
            files.insert(segment.identity.segment, file, segment.kind);
        }
        files.with_remapped(segments)
    }

    fn with_remapped(self, segments: &[SegmentDescriptor]) -> Result<Self, VlogError> {
        for segment in segments {
            if let SegmentKind::Remapped { into } = segment.kind {
                self.move_into(self.get_required(into)?, &[segment.identity.segment]);
            }
        }
        Ok(self)
    }

    /// Opens a file without making it visible to lookups. `written` is the end of its groups.
    pub(crate) fn open_file(
        &self,
        path: PathBuf,
        identity: SegmentIdentity,
        written: u64,
    ) -> Result<Arc<SegmentFile>, VlogError> {
        SegmentFile::open(&self.vfs, &self.open, path, identity, written)
    }

    /// Returns the value that a pointer names, uncompressed. Fails if the record has another key or version.
    pub fn read_value(&self, pointer: Pointer, key: &[u8], seq: u64) -> Result<Bytes, VlogError> {
        let (file, at) = self.locate(pointer)?;
        let value = file.read_value(at, key, seq)?;
        value.decode().map_err(|why| file.corruption(u64::from(at.offset), why))
    }

    /// Returns a range of a value, cut at its end. Of a value in chunks, reads only those of the range.
    #[doc(hidden)]
    pub fn read_range(
        &self,
        pointer: Pointer,
        key: &[u8],
        seq: u64,
        range: Range<u64>,
    ) -> Result<Bytes, VlogError> {
        let (file, at) = self.locate(pointer)?;
        let Some(value_bytes) = file.chunked_value_bytes(at, key)? else {
            return Ok(cut(&self.read_value(pointer, key, seq)?, &range));
        };
        let end = range.end.min(value_bytes);
        ChunkedRecord::new(LocatedValue::new(file, at), key, seq, value_bytes)
            .read(&(range.start.min(end)..end))
    }

    /// Returns the file that has the value, and the value's location in this file.
    pub(crate) fn locate(&self, pointer: Pointer) -> Result<(Arc<SegmentFile>, Pointer), VlogError> {
        // `location` takes the lock for each location anew, so that the lock is free while a remap is read
        // from disk.
        self.locate_in(pointer, |n| self.location(pointer.segment, n))
    }

    /// [`SegmentFiles::locate`] among other locations of the pointer's segment. `location(0)` is the newest one.
    pub(crate) fn locate_in(
        &self,
        pointer: Pointer,
        location: impl Fn(usize) -> Option<SegmentLocation>,
    ) -> Result<(Arc<SegmentFile>, Pointer), VlogError> {
        let mut newest_tried = None;
        for SegmentLocation { file, moved } in (0..).map_while(location) {
            if !moved {
                return Ok((file, pointer));
            }
            if let Some(offset) = file.remapped_offset(pointer.segment, pointer.offset, &self.remap_cache)? {
                return Ok((file, Pointer { offset, ..pointer }));
            }
            newest_tried.get_or_insert(file);
        }
        let Some(file) = newest_tried else { return Err(no_such_segment(pointer.segment)) };
        let Pointer { segment, offset, .. } = pointer;
        let why = format!(
            "a pointer names offset {offset} of segment {segment}, whose values are here: no such one"
        );
        Err(file.corruption(file.written(), why))
    }

    /// Returns the cache of remap pages.
    pub(crate) fn remap_cache(&self) -> &RemapCache {
        &self.remap_cache
    }

    pub(crate) fn insert(&self, segment: u64, file: Arc<SegmentFile>, kind: SegmentKind) {
        self.files.write().insert(segment, vec![SegmentLocation { file, moved: false }]);
        if kind == SegmentKind::Log {
            self.newest.fetch_max(segment, Ordering::AcqRel);
        }
    }

    /// Makes `file` the newest location of the values of these segments, which lookups try first.
    pub(crate) fn move_into(&self, file: Arc<SegmentFile>, segments: &[u64]) {
        let mut files = self.files.write();
        for segment in segments {
            let newest_first = files.entry(*segment).or_default();
            newest_first.insert(0, SegmentLocation { file: file.clone(), moved: true });
        }
    }

    pub(crate) fn remove(&self, segment: u64) {
        self.files.write().remove(&segment);
    }

    /// Removes file number `file` from the locations of a segment. Removes the segment, too, if it has no
    /// other location. Returns the file, so that the caller can close it outside of the lock.
    pub(crate) fn remove_location(&self, segment: u64, file: u64) -> Option<Arc<SegmentFile>> {
        let mut files = self.files.write();
        let locations = files.get_mut(&segment)?;
        let at = locations.iter().position(|location| location.file.identity().file == file)?;
        let removed = locations.remove(at).file;
        if locations.is_empty() {
            files.remove(&segment);
        }
        Some(removed)
    }

    /// Returns the newest location of a segment's values.
    pub(crate) fn newest_location(&self, segment: u64) -> Option<SegmentLocation> {
        self.location(segment, 0)
    }

    /// Returns all locations of a segment's values, newest first.
    pub(crate) fn locations(&self, segment: u64) -> Vec<SegmentLocation> {
        self.files.read().get(&segment).cloned().unwrap_or_default()
    }

    /// Returns the `n`-th location of a segment's values; 0 is the newest one.
    fn location(&self, segment: u64, n: usize) -> Option<SegmentLocation> {
        self.files.read().get(&segment)?.get(n).cloned()
    }

    /// Returns the file of a segment; `None` if GC has moved its values to another file.
    pub(crate) fn get(&self, segment: u64) -> Option<Arc<SegmentFile>> {
        self.newest_location(segment).filter(|location| !location.moved).map(|location| location.file)
    }

    pub(crate) fn get_required(&self, segment: u64) -> Result<Arc<SegmentFile>, VlogError> {
        self.get(segment).ok_or_else(|| no_such_segment(segment))
    }

    /// Returns the newest segment of the log that the manifest names; 0 if there is none.
    pub(crate) fn newest(&self) -> u64 {
        self.newest.load(Ordering::Acquire)
    }
}

/// Returns a range of a value, cut at its end.
pub(super) fn cut(whole: &Bytes, range: &Range<u64>) -> Bytes {
    let end = (range.end as usize).min(whole.len());
    whole.slice((range.start as usize).min(end)..end)
}

fn no_such_segment(segment: u64) -> VlogError {
    VlogError::Corruption {
        file: format!("segment {segment}"),
        offset: 0,
        why: "a pointer names this segment, but there is none".into(),
    }
}

/// A value in a file. Keeps the file from being deleted.
#[derive(Clone, Debug)]
pub struct LocatedValue {
    file: Arc<SegmentFile>,
    at: Pointer,
    shared: Option<Arc<SharedRead>>,
}

/// A read of several values. It runs when the first of them is needed.
#[derive(Debug)]
struct SharedRead {
    offset: u64,
    length: usize,
    /// `None` if the read has failed. Each value is then read alone, so that an error concerns only the values
    /// that cannot be read.
    bytes: OnceLock<Option<Bytes>>,
}

impl LocatedValue {
    pub(crate) fn new(file: Arc<SegmentFile>, at: Pointer) -> Self {
        Self { file, at, shared: None }
    }

    /// Returns true if one read gets both values.
    #[must_use]
    pub fn shares_read_with(&self, other: &Self) -> bool {
        let reads = self.shared.as_ref().zip(other.shared.as_ref());
        reads.is_some_and(|(own, other)| Arc::ptr_eq(own, other))
    }

    /// Returns the number of the file.
    #[doc(hidden)]
    #[must_use]
    pub fn file_number(&self) -> u64 {
        self.file.identity().file
    }

    /// Returns the bytes of the record in the file.
    #[doc(hidden)]
    #[must_use]
    pub fn range(&self) -> Range<u64> {
        record_range(self.at)
    }

    /// Returns the value in the bytes of the record. Fails if they are damaged, or have another key or version.
    #[doc(hidden)]
    pub fn parse(&self, record: &Bytes, key: &[u8], seq: u64) -> Result<StoredValue, VlogError> {
        self.file.parse_value(record, self.at, key, seq)
    }

    pub(super) fn into_location(self) -> (Arc<SegmentFile>, Pointer) {
        (self.file, self.at)
    }

    pub(crate) fn corruption(&self, why: String) -> VlogError {
        self.file.corruption(u64::from(self.at.offset), why)
    }

    /// Returns the value. Fails if the record has another key or version.
    pub(crate) fn read(&self, key: &[u8], seq: u64) -> Result<StoredValue, VlogError> {
        match self.shared_bytes()? {
            Some(bytes) => self.parse(&bytes, key, seq),
            None => self.file.read_value(self.at, key, seq),
        }
    }

    /// Returns the record from the shared read. This is a copy: a slice would keep the bytes of all values in
    /// memory. Fails only if the caller must not wait for the disk.
    fn shared_bytes(&self) -> Result<Option<Bytes>, VlogError> {
        let Some(shared) = &self.shared else { return Ok(None) };
        let bytes = match shared.bytes.get() {
            Some(bytes) => bytes,
            None => {
                let read = match self.file.read(shared.offset, shared.length) {
                    Err(VlogError::Io(error)) if error.kind() == ErrorKind::WouldBlock => {
                        return Err(error.into());
                    }
                    read => read.ok(),
                };
                // If two threads read the bytes at the same time, both use the result of the first one.
                shared.bytes.get_or_init(|| read)
            }
        };
        let start = (u64::from(self.at.offset) - shared.offset) as usize;
        let record = bytes.as_ref().and_then(|bytes| bytes.get(start..start + self.at.length as usize));
        Ok(record.map(Bytes::copy_from_slice))
    }
}

/// Makes values that lie side by side share one read.
pub(crate) fn share_reads(values: &mut [Option<LocatedValue>]) {
    let record = |(position, value): (usize, &Option<LocatedValue>)| {
        let LocatedValue { file, at, .. } = value.as_ref()?;
        let start = u64::from(at.offset);
        Some(RecordLocation {
            file: file.identity().file,
            start,
            end: start + u64::from(at.length),
            position,
        })
    };
    let mut records: Vec<_> = values.iter().enumerate().filter_map(record).collect();
    for group in groups(&mut records) {
        let [first, _, ..] = group else { continue };
        let end = group.iter().map(|record| record.end).max().unwrap_or_default();
        let length = (end - first.start) as usize;
        let shared = Arc::new(SharedRead { offset: first.start, length, bytes: OnceLock::new() });
        for record in group {
            if let Some(Some(value)) = values.get_mut(record.position) {
                value.shared = Some(shared.clone());
            }
        }
    }
}

/// Maximum length of a record that is read together with others. For a longer one, the copy out of the common
/// buffer would take longer than a read of its own.
const RECORD_BYTES_MAX: u64 = 16 << 10;
/// Maximum number of unneeded bytes between two records. Between records that were synced one by one are
/// padding, which is shorter than a block, and 128 bytes of headers. So a few of these gaps are too long.
const GAP_BYTES_MAX: u64 = 4 << 10;
/// Maximum length of one read.
const READ_BYTES_MAX: u64 = 256 << 10;

/// Location of a value record in a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct RecordLocation {
    /// Number of the file.
    file: u64,
    /// Offset of the first byte.
    start: u64,
    /// Offset after the last byte.
    end: u64,
    /// Position of the value in the caller's list.
    position: usize,
}

/// Sorts records by location, and divides them into groups. Each group is read with one read.
///
/// Records lie side by side if their values were written in key order, or if GC has moved them.
fn groups(records: &mut [RecordLocation]) -> impl Iterator<Item = &[RecordLocation]> {
    records.sort_unstable();
    let mut read_start = records.first().map_or(0, |first| first.start);
    records.chunk_by(move |before, next| {
        let is_neighbour = before.file == next.file
            && next.start.saturating_sub(before.end) <= GAP_BYTES_MAX
            && next.end.saturating_sub(read_start) <= READ_BYTES_MAX
            && [before, next].iter().all(|record| record.end - record.start <= RECORD_BYTES_MAX);
        if !is_neighbour {
            read_start = next.start;
        }
        is_neighbour
    })
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use kv_vfs::{MemVfs, Vfs};

    use super::*;
    use crate::tests::noise;
    use crate::{Compression, SegmentIdentity, ValueSegmentWriter};

    /// Catches: values that are slices of the common buffer. A small value in a cache would keep all of it.
    #[test]
    fn values_of_a_shared_read_have_their_own_memory() {
        let (disk, path, group_bytes_max) = (MemVfs::new(), PathBuf::from("/00000004.seg"), 1 << 20);
        let identity = SegmentIdentity {
            cluster_id: [7; 16],
            incarnation: 0,
            group_id: 0,
            segment: 9,
            file: 4,
            generation: 0,
            epoch: 3,
        };
        let mut writer =
            ValueSegmentWriter::create(&disk, path.clone(), identity, 1, group_bytes_max).unwrap();
        let stored: Vec<_> =
            (0..5).map(|n| StoredValue::new(b"key", noise(n, 2000), &Compression::default())).collect();
        let pointers: Vec<_> =
            stored.iter().map(|value| writer.add(&Bytes::from("key"), 1, value).unwrap()).collect();
        let end = writer.finish().unwrap().end;
        let vfs: Arc<dyn Vfs> = Arc::new(disk);
        let file = SegmentFiles::new(&vfs, 1).open_file(path, identity, end).unwrap();
        let mut located: Vec<_> =
            pointers.into_iter().map(|at| Some(LocatedValue::new(file.clone(), at))).collect();
        share_reads(&mut located);
        let located: Vec<_> = located.into_iter().flatten().collect();
        let found: Vec<_> = located.iter().map(|value| value.read(b"key", 1).unwrap()).collect();
        assert_eq!(found, stored);
        assert!(located.iter().all(|value| value.shares_read_with(&located[0])));
        let bytes = located[0].shared.as_ref().unwrap().bytes.get().unwrap().as_ref().unwrap();
        assert!(bytes.len() > 5 * 2000 && bytes.is_unique());
        assert!(located[0].read(b"other", 1).is_err() && located[0].read(b"key", 2).is_err());
    }

    /// Returns the positions in each group. The records are given as file, start and length.
    fn grouped(records: &[(u64, u64, u64)]) -> Vec<Vec<usize>> {
        let located = records.iter().enumerate().map(|(position, &(file, start, length))| RecordLocation {
            file,
            start,
            end: start + length,
            position,
        });
        let mut located: Vec<_> = located.collect();
        groups(&mut located).map(|group| group.iter().map(|record| record.position).collect()).collect()
    }

    #[test]
    fn records_in_any_order_are_grouped_by_location() {
        assert_eq!(grouped(&[]), Vec::<Vec<usize>>::new());
        assert_eq!(grouped(&[(1, 300, 100), (2, 200, 100), (1, 100, 200)]), [vec![2, 0], vec![1]]);
        assert_eq!(grouped(&[(1, 100, 50), (1, 100, 50)]), [[0, 1]], "the same value twice");
    }

    #[test]
    fn a_gap_is_skipped_up_to_its_limit() {
        assert_eq!(grouped(&[(1, 0, 100), (1, 100 + GAP_BYTES_MAX, 100)]), [[0, 1]]);
        assert_eq!(grouped(&[(1, 0, 100), (1, 101 + GAP_BYTES_MAX, 100)]), [[0], [1]]);
    }

    #[test]
    fn a_long_record_is_read_alone() {
        let max = RECORD_BYTES_MAX;
        assert_eq!(grouped(&[(1, 0, max), (1, max, max), (1, 2 * max, 9)]), [[0, 1, 2]]);
        assert_eq!(grouped(&[(1, 0, 9), (1, 9, max + 1), (1, max + 10, 9)]), [[0], [1], [2]]);
    }

    /// Catches: a limit that counts from the first record of all, or from the previous one.
    #[test]
    fn a_read_is_full_exactly_at_its_limit() {
        let length = 8 << 10;
        let full = (READ_BYTES_MAX / length) as usize;
        let mut records: Vec<_> = (0..2 * full as u64 + 1).map(|n| (1, 50 + n * length, length)).collect();
        let lengths = |records: &[_]| grouped(records).iter().map(Vec::len).collect::<Vec<_>>();
        assert_eq!(lengths(&records), [full, full, 1]);
        // The last record of the first read is a byte longer.
        records.truncate(full);
        records[full - 1].2 += 1;
        assert_eq!(lengths(&records), [full - 1, 1]);
    }
}
