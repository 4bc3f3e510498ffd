//! Value GC in segments: reads live values, writes them into value segments, and redirects reads to these.
//!
//! Received snapshots are written as value segments, too. A value segment has the same header and groups as a segment of
//! the log, but no entries. Each group has one record, which consists of value records. The manifest names the segment
//! only when it is complete, so one sync at the end is enough. If value GC writes the segment, it has a footer with the
//! remap.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use kv_vfs::{AlignedBuf, File, IoMode, Vfs, planted_bug};

use crate::entry::{Pointer, ValueRecord};
use crate::error::{VlogError, file_name};
use crate::format::footer::{self, RemapCache, RemapEntry, SegmentSummary};
use crate::format::header::{GroupHeader, HardState, SegmentHeader, SegmentIdentity};
use crate::format::record::{self, OpHeader};
use crate::format::{
    GROUP_BYTES_MAX, GROUP_HEADER_BYTES, KEY_BYTES_MAX, OP_HEADER_BYTES, RECORD_HEADER_BYTES,
    SEGMENT_HEADER_BYTES, round_up,
};
use crate::log::Vlog;
use crate::options::{SegmentDescriptor, SegmentKind};
use crate::read::direct_window::{DISTANCE_MAX, DirectWindow};
use crate::read::recycler::FileRecycler;
use crate::read::segment_file::SegmentFile;
use crate::read::segment_files::{SegmentFiles, SegmentLocation};
use crate::value::StoredValue;
use crate::write::queue::LogShared;

/// Length of one read, in bytes, if the requested values are close together.
const WINDOW_BYTES: u64 = 64 << 10;
/// Length of one read, in bytes, if the requested values are far apart. Most headers and keys fit in it.
const HEAD_BYTES: u64 = 512;
/// Length in bytes from which a buffered read of several whole values takes no further one.
const SPAN_BYTES: u32 = 4 << 20;

/// Header of a value record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ValueRecordHeader {
    /// The key.
    pub key: Bytes,
    /// Sequence number of the put.
    pub seq: u64,
    /// Length of the record in bytes.
    pub length: u32,
}

/// Reads values of one complete segment by their location. While it exists, the file is not deleted.
pub struct ValueReader {
    segment: u64,
    file: Arc<SegmentFile>,
    shared: Arc<LogShared>,
    /// Bytes of the last buffered read, and their offset in the file.
    window: Bytes,
    window_at: u64,
    /// Offsets that the last read of several values has covered. Another one would meet the same damage.
    span: Range<u32>,
    /// Set while [`ValueReader::value_before`] bypasses the page cache.
    direct: Option<DirectWindow>,
}

impl ValueReader {
    fn new(segment: u64, file: Arc<SegmentFile>, shared: Arc<LogShared>) -> Self {
        Self { segment, file, shared, window: Bytes::new(), window_at: 0, span: 0..0, direct: None }
    }

    /// Makes [`ValueReader::value_before`] bypass the page cache, up to the last value or the first failure. A record then
    /// holds a huge page of a small pool, so the caller should drop it before it asks for the next one.
    #[doc(hidden)]
    pub fn bypass_cache(&mut self) {
        self.direct = Some(DirectWindow::default());
    }

    /// Returns the length of the file in bytes, including the footer.
    pub fn file_bytes(&self) -> Result<u64, VlogError> {
        self.file.file_bytes()
    }

    /// Returns the number of the file.
    #[doc(hidden)]
    #[must_use]
    pub fn file_number(&self) -> u64 {
        self.file.identity().file
    }

    /// Returns the number of reads of the file, by all readers, since the last call.
    #[must_use]
    pub fn take_reads(&self) -> u64 {
        self.file.take_reads()
    }

    /// Makes all readers open the file again by its name, after another file with the same contents has replaced it.
    pub fn reopen(&self) {
        self.file.close();
    }

    /// Translates the `segment` and `offset` of a pointer into the offset of the value in this file. `None`
    /// if the value is not in this file.
    pub fn offset_of(&self, segment: u64, offset: u32) -> Result<Option<u32>, VlogError> {
        if segment == self.segment {
            return Ok(Some(offset));
        }
        self.file.remapped_offset(segment, offset, self.shared.files.remap_cache())
    }

    /// Reads the header of the value record at `offset`, without its value. Fastest if the offsets ascend
    /// from call to call.
    pub fn head(&mut self, offset: u32) -> Result<ValueRecordHeader, VlogError> {
        let at = u64::from(offset);
        let fixed = OP_HEADER_BYTES as usize;
        let first = self.bytes(at, fixed)?;
        // The header's checksum also covers the key, so the key length cannot be verified before the key is
        // read. `KEY_BYTES_MAX` limits the read if the length is damaged.
        let key_bytes =
            first.get(8..12).and_then(|b| b.try_into().ok()).map_or(0, u32::from_le_bytes) as usize;
        let bytes = self.bytes(at, fixed + key_bytes.min(KEY_BYTES_MAX))?;
        let (header, key) = OpHeader::decode(&bytes).map_err(|why| self.file.corruption(at, why))?;
        let length = u32::try_from(header.record_bytes());
        let length = length.map_err(|_| self.file.corruption(at, "length of a value makes no sense"))?;
        Ok(ValueRecordHeader { key: bytes.slice_ref(key), seq: header.seq, length })
    }

    /// Reads and verifies the value record at `offset`, which must have `length` bytes.
    pub fn value(&self, offset: u32, length: u32) -> Result<ValueRecord, VlogError> {
        self.file.read_record(offset, length)
    }

    /// Reads and verifies the value record at `offset`. The caller will ask for the `later` offsets next, which ascend. So
    /// one read gets all of them that are near, and ends where the next read begins.
    #[doc(hidden)]
    pub fn value_before(
        &mut self,
        offset: u32,
        later: impl Iterator<Item = u32> + Clone,
    ) -> Result<ValueRecord, VlogError> {
        let mut later = later.peekable();
        let is_last = later.peek().is_none();
        if let Some(mut direct) = self.direct.take()
            && let Some(bytes) = direct.record(&self.file, offset, later.clone())
        {
            self.direct = (!is_last).then_some(direct);
            return self.file.parse_record(&bytes, offset);
        }
        if !self.span.contains(&offset) && self.record_in_window(offset).is_none() {
            let mut end = offset;
            while end - offset < SPAN_BYTES
                && let Some(next) = later.next_if(|next| next.wrapping_sub(end) <= DISTANCE_MAX)
            {
                end = next;
            }
            if end > offset {
                self.window = match self.file.read(offset.into(), (end - offset) as usize) {
                    // The unreadable bytes may belong to another value.
                    Err(error) if error.is_lost() => Bytes::new(),
                    read => read?,
                };
                self.window_at = offset.into();
                self.span = offset..end;
            }
        }
        let record = match self.record_in_window(offset) {
            Some(bytes) => self.file.parse_record(&bytes, offset),
            None => self.head(offset).and_then(|head| self.value(offset, head.length)),
        };
        if is_last {
            self.window = Bytes::new();
            self.span = 0..0;
        }
        record
    }

    /// Returns the bytes of the record at `offset` if the last read has all of them, and its header is valid.
    fn record_in_window(&self, offset: u32) -> Option<Bytes> {
        let start = usize::try_from(u64::from(offset).checked_sub(self.window_at)?).ok()?;
        let rest = self.window.get(start..)?;
        let (header, _key) = OpHeader::decode(rest).ok()?;
        Some(self.window.slice_ref(rest.get(..usize::try_from(header.record_bytes()).ok()?)?))
    }

    /// Returns `len` bytes from offset `at`. Reads the file only if the last read does not have them.
    fn bytes(&mut self, at: u64, len: usize) -> Result<Bytes, VlogError> {
        let end = self.window_at + self.window.len() as u64;
        if at < self.window_at || at + len as u64 > end {
            let is_close = (self.window_at..end + WINDOW_BYTES).contains(&at);
            let wanted = (if is_close { WINDOW_BYTES } else { HEAD_BYTES }).max(len as u64);
            let bytes_left = self.file.written().saturating_sub(at);
            // Never less than `len`, even if that is beyond the end: the read then returns an error that
            // names the file.
            self.window = match self.file.read(at, wanted.min(bytes_left).max(len as u64) as usize) {
                // The file may be unreadable only after these bytes.
                Err(error) if error.is_lost() => self.file.read(at, len)?,
                read => read?,
            };
            self.window_at = at;
        }
        let start = (at - self.window_at) as usize;
        Ok(self.window.slice(start..start + len))
    }
}

impl std::fmt::Debug for ValueReader {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ValueReader").field("segment", &self.segment).finish_non_exhaustive()
    }
}

/// Length of the headers before the first value record of a group.
const GROUP_START: u32 = GROUP_HEADER_BYTES + RECORD_HEADER_BYTES;
/// Buffers larger than this, in bytes, are freed after use.
const BUFFER_KEPT_BYTES: usize = 8 << 20;
/// Maximum length of one write, in bytes. A sync of the log waits for a write that is in progress, so long
/// writes delay the log. Shorter writes make value GC so slow that garbage piles up.
const WRITE_BYTES: usize = 512 << 10;

/// Writes one value segment from front to back. Holds one group in memory.
///
/// The segment is valid after [`ValueSegmentWriter::finish`], a sync of the directory, and a change-set that
/// names it. Before that, the caller may delete the file.
pub struct ValueSegmentWriter {
    identity: SegmentIdentity,
    path: PathBuf,
    file: Arc<dyn File>,
    group_bytes_max: u32,
    change_set: u64,
    /// The open group: space for the headers, then value records.
    buffer: AlignedBuf,
    /// Header checksums of the value records in the open group.
    crcs: Vec<u32>,
    /// Offset, `previous_crc` and number of the open group.
    offset: u64,
    previous_crc: u32,
    number: u32,
    /// Number and total length of the value records so far.
    values: u64,
    value_bytes: u64,
}

impl ValueSegmentWriter {
    /// Creates the file and writes its header. `change_set` is the number of the newest durable change-set.
    /// `group_bytes_max` is the maximum length of a group; a larger value gets a group of its own.
    pub fn create(
        vfs: &dyn Vfs,
        path: PathBuf,
        identity: SegmentIdentity,
        change_set: u64,
        group_bytes_max: u32,
    ) -> Result<Self, VlogError> {
        let log_state = HardState { change_set, ..HardState::default() };
        let (block, previous_crc) = SegmentHeader::encode(&identity, &log_state);
        let file = vfs.create(&path, IoMode::Direct)?;
        // On a full disk, these writes leave a part of the reserved disk space to the log. If they fail,
        // nothing is lost: GC still has the original values, and the leader can send a snapshot again.
        file.mark_deferrable();
        let mut buffer = AlignedBuf::new();
        buffer.extend_from_slice(&block);
        file.write_at(buffer.as_slice(), 0)?;
        let mut writer = Self {
            identity,
            path,
            file,
            group_bytes_max: group_bytes_max.min(GROUP_BYTES_MAX),
            change_set,
            buffer,
            crcs: Vec::new(),
            offset: u64::from(SEGMENT_HEADER_BYTES),
            previous_crc,
            number: 0,
            values: 0,
            value_bytes: 0,
        };
        writer.begin_group();
        Ok(writer)
    }

    /// Returns the number of the logical segment.
    #[must_use]
    pub fn segment(&self) -> u64 {
        self.identity.segment
    }

    /// Returns the identity of the segment, its file and its data directory.
    #[must_use]
    pub fn identity(&self) -> &SegmentIdentity {
        &self.identity
    }

    /// Returns the path of the file.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the length of the segment so far, in bytes. Values that are not written yet are included.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        if self.crcs.is_empty() { self.offset } else { self.group_end_after_adding(0) }
    }

    /// Adds a value in its stored form, which the caller has verified. Returns its location. After an error,
    /// the writer must not be used any more.
    pub fn add(&mut self, key: &[u8], seq: u64, value: &StoredValue) -> Result<Pointer, VlogError> {
        let length = u64::from(OP_HEADER_BYTES) + (key.len() + value.stored_bytes()) as u64;
        if key.len() > KEY_BYTES_MAX || round_up(u64::from(GROUP_START) + length) > GROUP_BYTES_MAX.into() {
            let why = format!("a value record of {length} bytes; a group holds {GROUP_BYTES_MAX}");
            return Err(VlogError::Refused { why });
        }
        // The header of a record counts its values with 16 bits.
        let group_is_full = self.buffer.len() as u64 + length > u64::from(self.group_bytes_max)
            || self.crcs.len() >= usize::from(u16::MAX);
        if group_is_full && !self.crcs.is_empty() {
            self.write_group()?;
        }
        if self.group_end_after_adding(length) > u64::from(u32::MAX) {
            let why = format!("the segment is full at {} bytes: offsets have 32 bits", self.bytes());
            return Err(VlogError::Refused { why });
        }
        let offset = self.offset as u32 + self.buffer.len() as u32;
        self.crcs.push(record::put_value(&mut self.buffer, key, seq, value));
        self.values += 1;
        self.value_bytes += length;
        Ok(Pointer { segment: self.identity.segment, offset, length: length as u32 })
    }

    /// Completes the segment. When this returns, the contents are durable, but the name of the file is not.
    ///
    /// After a failed sync it is unknown what is on disk. The error is then [`VlogError::Poisoned`], and the
    /// caller must not retry.
    pub fn finish(mut self) -> Result<SegmentSummary, VlogError> {
        self.end_values()?;
        self.file.sync_data().map_err(|error| self.sync_failed(&error))?;
        Ok(self.summary(self.offset))
    }

    /// Completes the segment like [`ValueSegmentWriter::finish`], with a footer that maps values of other
    /// segments to this one. Also returns the length of the file.
    ///
    /// # Panics
    /// If the moves are not strictly ascending by segment and old offset.
    pub fn finish_moved(mut self, moves: &[RemapEntry]) -> Result<(SegmentSummary, u64), VlogError> {
        self.end_values()?;
        let end = self.offset;
        let body = footer::encode_remap(moves);
        if body.len() as u64 + u64::from(GROUP_START) > u64::from(GROUP_BYTES_MAX) {
            let why = format!("a remap of {} values; a group holds {GROUP_BYTES_MAX} bytes", moves.len());
            return Err(VlogError::Refused { why });
        }
        self.buffer.clear();
        self.buffer.resize(GROUP_HEADER_BYTES as usize);
        let crc = record::put_footer(&mut self.buffer, &body);
        self.end_group(crc)?;
        planted_bug::unless("moved values not synced", || self.file.sync_data())
            .map_err(|error| self.sync_failed(&error))?;
        Ok((self.summary(end), self.offset))
    }

    /// Writes the open group, if it has values.
    fn end_values(&mut self) -> Result<(), VlogError> {
        if self.crcs.is_empty() { Ok(()) } else { self.write_group() }
    }

    fn sync_failed(&self, error: &std::io::Error) -> VlogError {
        VlogError::Poisoned { why: format!("{}: the sync failed: {error}", file_name(&self.path)) }
    }

    fn summary(&self, end: u64) -> SegmentSummary {
        let Self { values, value_bytes, .. } = *self;
        SegmentSummary { end, values, value_bytes, ..SegmentSummary::default() }
    }

    /// Returns the end that the open group would have with `bytes` more bytes.
    fn group_end_after_adding(&self, bytes: u64) -> u64 {
        self.offset + round_up(self.buffer.len() as u64 + bytes)
    }

    fn begin_group(&mut self) {
        self.buffer.clear();
        if self.buffer.capacity() > BUFFER_KEPT_BYTES {
            self.buffer = AlignedBuf::new();
        }
        self.buffer.resize(GROUP_START as usize);
        self.crcs.clear();
    }

    fn write_group(&mut self) -> Result<(), VlogError> {
        let used = self.buffer.len() as u32;
        let (record, record_crc) = record::values_header(&self.crcs, used - GROUP_START);
        self.overwrite(GROUP_HEADER_BYTES as usize, &record);
        self.end_group(record_crc)
    }

    /// Writes the group in the buffer, and begins the next one. `record_crc` is the checksum of its only
    /// record.
    fn end_group(&mut self, record_crc: u32) -> Result<(), VlogError> {
        let used = self.buffer.len() as u32;
        self.buffer.pad_to_block();
        let header = GroupHeader {
            segment: self.identity.segment,
            generation: self.identity.generation,
            number: self.number,
            epoch: self.identity.epoch,
            length: self.buffer.len() as u32,
            used,
            // A value segment names no durable end, because it is synced only once, when it is complete.
            durable_segment: 0,
            durable_end: 0,
            committed_next: 0,
            change_set: self.change_set,
            previous_crc: self.previous_crc,
            records: 1,
            records_crc: crc32fast::hash(&record_crc.to_le_bytes()),
            owner: self.identity.incarnation,
            has_unknown: false,
            crc: 0,
        };
        let (header, crc) = header.encode();
        self.overwrite(0, &header);
        for piece in self.buffer.as_slice().chunks(WRITE_BYTES) {
            self.file.write_at(piece, self.offset)?;
            self.offset += piece.len() as u64;
        }
        self.previous_crc = crc;
        self.number += 1;
        self.begin_group();
        Ok(())
    }

    fn overwrite(&mut self, at: usize, bytes: &[u8]) {
        if let Some(place) = self.buffer.as_mut_slice().get_mut(at..at + bytes.len()) {
            place.copy_from_slice(bytes);
        }
    }
}

impl std::fmt::Debug for ValueSegmentWriter {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ValueSegmentWriter").field("path", &self.path).field("bytes", &self.bytes()).finish()
    }
}

/// A complete value segment that reads do not use yet.
#[derive(Debug)]
pub struct UnpublishedSegment(Arc<SegmentFile>);

impl Vlog {
    /// Returns a reader for the values of a complete segment. Fails if GC has moved them to another file.
    pub fn value_reader(&self, segment: u64) -> Result<ValueReader, VlogError> {
        let file = self.shared.files.get_required(segment)?;
        Ok(ValueReader::new(segment, file, self.shared.clone()))
    }

    /// Returns the header of the record that a pointer names, wherever GC has moved it. Ignores the length in the pointer.
    #[doc(hidden)]
    pub fn record_header(&self, pointer: Pointer) -> Result<ValueRecordHeader, VlogError> {
        let (mut reader, offset) = self.reader_of(pointer)?;
        reader.head(offset)
    }

    /// Returns a reader for the file that has this value now, and the offset of the value there.
    #[doc(hidden)]
    pub fn reader_of(&self, pointer: Pointer) -> Result<(ValueReader, u32), VlogError> {
        let (file, at) = self.shared.files.locate(pointer)?;
        let segment = file.identity().segment;
        Ok((ValueReader::new(segment, file, self.shared.clone()), at.offset))
    }

    /// Returns a number for a new value segment. The number is never used again. If the manifest never names
    /// the segment, there is a gap in the numbers.
    #[must_use]
    pub fn reserve_segment(&self) -> u64 {
        self.shared.inner.lock().take_segment()
    }

    /// Begins a value segment in a new file. Reads do not use it before [`Vlog::publish_value_segment`].
    pub fn create_value_segment(&self, file: u64, path: PathBuf) -> Result<ValueSegmentWriter, VlogError> {
        let options = &self.shared.options;
        let identity = SegmentIdentity {
            cluster_id: options.cluster_id,
            incarnation: options.incarnation,
            group_id: options.group_id,
            segment: self.reserve_segment(),
            file,
            generation: 0,
            epoch: options.epoch,
        };
        let change_set = self.shared.change_set();
        ValueSegmentWriter::create(&*self.vfs, path, identity, change_set, options.group_bytes_max)
    }

    /// Makes a value segment of a received snapshot visible to reads. The segment must be complete and
    /// durable; it ends at `end`. Value GC calls [`Vlog::publish_remap`] instead.
    pub fn publish_value_segment(
        &self,
        identity: SegmentIdentity,
        path: PathBuf,
        end: u64,
    ) -> Result<(), VlogError> {
        let file = self.shared.files.open_file(path, identity, end)?;
        self.shared.files.insert(identity.segment, file, SegmentKind::Values);
        Ok(())
    }

    /// Removes a segment that the manifest never named. The caller deletes its file, which is closed after
    /// its last read.
    pub fn forget_segment(&self, segment: u64) {
        self.shared.files.remove(segment);
    }

    /// Opens a value segment for [`Vlog::publish_remap`]. The segment must be complete and durable; it ends
    /// at `end`.
    pub fn open_value_segment(
        &self,
        identity: SegmentIdentity,
        path: PathBuf,
        end: u64,
    ) -> Result<UnpublishedSegment, VlogError> {
        Ok(UnpublishedSegment(self.shared.files.open_file(path, identity, end)?))
    }

    /// Makes the value segment `into` visible to reads. Reads of values of `segments` also use it from now
    /// on, through the remap in its footer.
    pub fn publish_remap(&self, into: UnpublishedSegment, segments: &[u64]) {
        let UnpublishedSegment(file) = into;
        self.shared.files.insert(file.identity().segment, file.clone(), SegmentKind::Values);
        self.shared.files.move_into(file, segments);
    }

    /// Removes old locations of values. Each location is a pair: the number of a segment, and the number of a
    /// file that has values of this segment. A segment that has no other location is removed, too.
    ///
    /// `file` is the path of an obsolete file, if there is one. The manifest must have dropped it durably. It
    /// is recycled or deleted after its last read.
    pub fn release_locations(&self, locations: &[(u64, u64)], file: Option<&Path>) {
        let removed_files: Vec<_> = locations
            .iter()
            .filter_map(|(segment, number)| self.shared.files.remove_location(*segment, *number))
            .collect();
        let Some(path) = file else { return };
        match removed_files.iter().find(|removed| removed.path == path) {
            Some(obsolete) => obsolete.mark_obsolete(&self.shared.recycler),
            None => self.shared.recycler.recycle_or_delete(path),
        }
    }

    /// Returns the recycler of segment files.
    #[must_use]
    pub fn recycler(&self) -> &Arc<FileRecycler> {
        &self.shared.recycler
    }

    /// Returns a pointer that names the segment and offset to which GC has moved the value, so that reads
    /// need no remap. Returns `pointer` itself if the value was not moved, or if `may_point_to` returns false
    /// for the number of its current file, because value GC will soon rewrite that file. `pages` is a cache
    /// of remap pages.
    pub fn rewrite_pointer(
        &self,
        pointer: Pointer,
        may_point_to: impl Fn(u64) -> bool,
        pages: &RemapCache,
    ) -> Result<Pointer, VlogError> {
        let files = &self.shared.files;
        let Some(SegmentLocation { file, moved: true }) = files.newest_location(pointer.segment) else {
            return Ok(pointer);
        };
        let SegmentIdentity { segment, file: number, .. } = *file.identity();
        if !may_point_to(number) {
            return Ok(pointer);
        }
        let offset = file.remapped_offset(pointer.segment, pointer.offset, pages)?;
        Ok(offset.map_or(pointer, |offset| Pointer { segment, offset, ..pointer }))
    }
}

/// Reads all entries of the remap in the footer of the value segment `owner`, in ascending order.
pub fn read_moves(vfs: &Arc<dyn Vfs>, owner: &SegmentDescriptor) -> Result<Vec<RemapEntry>, VlogError> {
    let end = owner.sealed.as_ref().map_or(0, |summary| summary.end);
    let open_files_max = 1;
    SegmentFiles::new(vfs, open_files_max).open_file(owner.path.clone(), owner.identity, end)?.read_remap()
}
