//! Reads entries and values from segment files, and verifies them on every read.

use std::io::ErrorKind;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use kv_vfs::{BLOCK, OpenFiles, RecordRead, SharedFile, Vfs};

use crate::entry::{Entry, Op, OpValue, Pointer, ValueRecord};
use crate::error::VlogError;
use crate::format::footer::{self, FooterHead, Remap, RemapCache, RemapEntry};
use crate::format::header::{GroupHeader, SegmentHeader, SegmentIdentity};
use crate::format::record::{self, OpHeader, Parsed};
use crate::format::{GROUP_HEADER_BYTES, OP_HEADER_BYTES, RECORD_HEADER_BYTES, SEGMENT_HEADER_BYTES};
use crate::read::buffer::ReadBuffer;
use crate::read::huge_page::HugePage;
use crate::read::recycler::FileRecycler;
use crate::scan::SegmentScanner;
use crate::value::{Codec, StoredValue};

/// Length of the first read of a record whose length is not known yet. Most small entries are complete in it.
const FIRST_READ_BYTES: usize = 4 << 10;
/// Longest read that gets its memory without a look at the length of the file. The length of a read may be damaged.
const UNCHECKED_READ_BYTES_MAX: usize = 16 << 20;

/// A segment file for reading. Its descriptor is opened on use and cached ([`kv_vfs::OpenFiles`]).
#[derive(Debug)]
pub(crate) struct SegmentFile {
    pub path: PathBuf,
    file: SharedFile,
    /// End of the written groups, perhaps not durable yet. In a complete segment, the footer begins at this
    /// offset. In the newest segment, later data is read from the tail cache.
    written: AtomicU64,
    /// Number of reads since [`SegmentFile::take_reads`].
    reads: AtomicU64,
    /// Identity that the header of the file must have.
    identity: SegmentIdentity,
    /// True once the header was read and compared.
    identified: AtomicBool,
    /// Remap in the footer, for values that GC has moved from other segments to this file; loaded on first
    /// use.
    remap: OnceLock<FooterRemap>,
    /// Recycler that gets the file after its last reader is done. Set when the segment becomes obsolete.
    obsolete: OnceLock<Arc<FileRecycler>>,
    /// Has one further reference for each [`crate::HeldFiles`] with this file.
    pub holders: Arc<()>,
}

#[derive(Debug)]
struct FooterRemap {
    /// Offset and length of the footer's body.
    body_at: u64,
    body_bytes: usize,
    head: Remap,
}

impl SegmentFile {
    /// Length of the file in bytes.
    pub(crate) fn file_bytes(&self) -> Result<u64, VlogError> {
        Ok(self.file.get()?.len()?)
    }

    /// Creates a reader for the file. Opens the file once, so that a missing file is an error now, not at the
    /// first read.
    pub(crate) fn open(
        vfs: &Arc<dyn Vfs>,
        open: &Arc<OpenFiles>,
        path: PathBuf,
        identity: SegmentIdentity,
        written: u64,
    ) -> Result<Arc<Self>, VlogError> {
        let file = Self::unopened(vfs, open, path, identity, written);
        file.file.get()?;
        Ok(file)
    }

    /// Creates a reader whose first read opens the file.
    pub(crate) fn unopened(
        vfs: &Arc<dyn Vfs>,
        open: &Arc<OpenFiles>,
        path: PathBuf,
        identity: SegmentIdentity,
        written: u64,
    ) -> Arc<Self> {
        let file = SharedFile::new(open, vfs, identity.file, &path);
        let (written, identified) = (AtomicU64::new(written), AtomicBool::new(false));
        let (remap, obsolete) = (OnceLock::new(), OnceLock::new());
        let (reads, holders) = Default::default();
        Arc::new(Self { path, file, written, reads, identity, identified, remap, obsolete, holders })
    }

    /// Marks the file as obsolete. When its last reader is done, the file is recycled or deleted. Until then,
    /// it must not be overwritten.
    pub(crate) fn mark_obsolete(&self, recycler: &Arc<FileRecycler>) {
        self.obsolete.get_or_init(|| recycler.clone());
    }

    /// Scans the groups up to `end`. Uses the cached descriptor, so the file is usually not opened again.
    pub(crate) fn scan(&self, end: u64) -> Result<SegmentScanner, VlogError> {
        let scanner = SegmentScanner::over(self.file.get()?, Some(end))?;
        scanner.check_identity(&self.identity)?;
        Ok(scanner)
    }

    pub(crate) fn identity(&self) -> &SegmentIdentity {
        &self.identity
    }

    pub(crate) fn written(&self) -> u64 {
        self.written.load(Ordering::Acquire)
    }

    pub(crate) fn set_written(&self, to: u64) {
        self.written.store(to, Ordering::Release);
    }

    pub(crate) fn read(&self, offset: u64, len: usize) -> Result<Bytes, VlogError> {
        self.read_in(None, offset, len)
    }

    /// Reads bytes, which belong to `record` if that is given.
    fn read_in(&self, record: Option<&RecordRead<'_>>, offset: u64, len: usize) -> Result<Bytes, VlogError> {
        if len > UNCHECKED_READ_BYTES_MAX {
            let file_bytes = self.file_bytes()?;
            if offset.saturating_add(len as u64) > file_bytes {
                return Err(
                    self.corruption(offset, format!("{len} bytes wanted, the file has only {file_bytes}"))
                );
            }
        }
        let mut buffer = ReadBuffer::new(len);
        self.fill(record, offset, buffer.as_mut_slice())?;
        Ok(buffer.freeze())
    }

    /// [`SegmentFile::read_in`] into the caller's memory.
    fn fill(&self, record: Option<&RecordRead<'_>>, offset: u64, out: &mut [u8]) -> Result<(), VlogError> {
        self.identify()?;
        self.reads.fetch_add(1, Ordering::Relaxed);
        self.fill_unidentified(record, offset, out)
    }

    /// Reads some bytes of the record of a value.
    pub(super) fn read_part(&self, pointer: Pointer, offset: u64, len: usize) -> Result<Bytes, VlogError> {
        self.read_in(Some(&RecordRead { range: record_range(pointer), is_intact: None }), offset, len)
    }

    /// Reads bytes of the written groups past the page cache. `None` if the file allows no such read, or it fails: a
    /// buffered read then succeeds, or reports the error.
    pub(super) fn read_direct(&self, range: &Range<u64>) -> Option<Bytes> {
        self.read_direct_after(&[], range)
    }

    /// [`SegmentFile::read_direct`] if the first blocks of the range are `known`. `None` if they leave nothing to read.
    pub(super) fn read_direct_after(&self, known: &[u8], range: &Range<u64>) -> Option<Bytes> {
        let skipped = range.start as usize % BLOCK;
        let end = skipped + range.end.checked_sub(range.start)? as usize;
        if known.len() >= end {
            return None;
        }
        let file =
            self.file.get_direct().ok().filter(|file| file.is_direct() && range.end <= self.written())?;
        self.identify().ok()?;
        self.reads.fetch_add(1, Ordering::Relaxed);
        let fill = |out: &mut [u8]| {
            let (first, rest) = out.split_at_mut(known.len());
            first.copy_from_slice(known);
            let offset = range.start - skipped as u64 + known.len() as u64;
            file.read_at(rest, offset).is_ok_and(|read| known.len() + read >= end)
        };
        let len = end.next_multiple_of(BLOCK);
        let blocks = if let Some(mut page) = HugePage::new(len) {
            fill(page.as_mut_slice()).then(|| Bytes::from_owner(page))
        } else {
            let mut buffer = ReadBuffer::aligned(len);
            fill(buffer.as_mut_slice()).then(|| buffer.freeze())
        };
        Some(blocks?.slice(skipped..end))
    }

    /// See [`kv_vfs::File::touch_page`]. The read that follows reports a file that cannot be opened.
    pub(super) fn touch_page(&self, offset: u64) -> bool {
        self.file.get().map_or(true, |file| file.touch_page(offset))
    }

    /// See [`kv_vfs::File::prefetch`].
    pub(super) fn prefetch(&self, range: Range<u64>) {
        if let Ok(file) = self.file.get() {
            file.prefetch(range);
        }
    }

    /// Returns the number of reads since the last call.
    pub(crate) fn take_reads(&self) -> u64 {
        self.reads.swap(0, Ordering::Relaxed)
    }

    /// Closes the cached descriptor. The next read opens the file again by its name.
    pub(crate) fn close(&self) {
        self.file.close();
    }

    /// Compares the header with the identity, before the first read of the file. This notices a file that was
    /// copied from another node: it may have the same keys and versions at the same offsets, but other
    /// values. `open` does not do this, because the start of a node would then read every segment.
    fn identify(&self) -> Result<(), VlogError> {
        if self.identified.load(Ordering::Acquire) {
            return Ok(());
        }
        let mut header = [0; SEGMENT_HEADER_BYTES as usize];
        self.fill_unidentified(None, 0, &mut header)?;
        match SegmentHeader::decode(&self.path, &header) {
            Err(error @ VlogError::Corruption { .. }) if self.first_group_has_identity()? => {
                tracing::warn!(%error, "the segment header is damaged; reading goes on, because the first group proves whose segment it is");
            }
            header => header?.check_identity(&self.path, &self.identity)?,
        }
        self.identified.store(true, Ordering::Release);
        Ok(())
    }

    /// Returns true if the first group was written for this segment of this data directory. Fails only if the
    /// caller must not wait for the disk.
    fn first_group_has_identity(&self) -> Result<bool, VlogError> {
        let mut bytes = [0; GROUP_HEADER_BYTES as usize];
        let first = match self.fill_unidentified(None, u64::from(SEGMENT_HEADER_BYTES), &mut bytes) {
            Err(VlogError::Io(error)) if error.kind() == ErrorKind::WouldBlock => return Err(error.into()),
            first => first.ok(),
        };
        Ok(first.and_then(|()| GroupHeader::decode(&bytes).ok()).is_some_and(|group| self.is_own(&group)))
    }

    /// Returns true if the group was written for this segment of this data directory.
    fn is_own(&self, group: &GroupHeader) -> bool {
        group.owner == self.identity.incarnation && self.identity.matches(group)
    }

    /// [`SegmentFile::fill`] without the check of the identity.
    fn fill_unidentified(
        &self,
        record: Option<&RecordRead<'_>>,
        offset: u64,
        out: &mut [u8],
    ) -> Result<(), VlogError> {
        let (len, file) = (out.len(), self.file.get()?);
        let got = match record {
            Some(record) => file.read_record_at(out, offset, record)?,
            None => file.read_at(out, offset)?,
        };
        if got < len {
            let why = format!("{len} bytes wanted, the file ends after {got}");
            return Err(self.corruption(offset, why));
        }
        Ok(())
    }

    pub(crate) fn corruption(&self, offset: u64, why: impl Into<String>) -> VlogError {
        VlogError::corruption(&self.path, offset, why)
    }

    /// Returns the entry whose record begins at `offset`, and the length of the record.
    pub(crate) fn read_entry(&self, offset: u32) -> Result<(Entry, u32), VlogError> {
        let at = u64::from(offset);
        let bytes_left = self.written().saturating_sub(at) as usize;
        let mut bytes = self.read(at, bytes_left.min(FIRST_READ_BYTES))?;
        let length = record::peek(&bytes).map_or(0, |(length, _)| length as usize);
        if length < RECORD_HEADER_BYTES as usize || length > bytes_left {
            return Err(self.corruption(at, "record length makes no sense"));
        }
        if length > bytes.len() {
            bytes = self.read(at, length)?;
        }
        let (record, _crc) = record::parse(&bytes).map_err(|why| self.corruption(at, why))?;
        match record {
            Parsed::Entry(entry, _) => Ok((entry, length as u32)),
            _ => Err(self.corruption(at, "the record is no log entry")),
        }
    }

    /// Returns the value that the pointer names. Fails if the record has another length, key or version.
    pub(crate) fn read_value(
        &self,
        pointer: Pointer,
        key: &[u8],
        seq: u64,
    ) -> Result<StoredValue, VlogError> {
        let is_intact =
            |bytes: &[u8]| self.parse_value(&Bytes::copy_from_slice(bytes), pointer, key, seq).is_ok();
        let record = RecordRead { range: record_range(pointer), is_intact: Some(&is_intact) };
        let bytes = self.read_in(Some(&record), record.range.start, pointer.length as usize)?;
        self.parse_value(&bytes, pointer, key, seq)
    }

    /// Returns the value in the bytes of a record, as [`SegmentFile::read_value`] does.
    pub(crate) fn parse_value(
        &self,
        bytes: &Bytes,
        pointer: Pointer,
        key: &[u8],
        seq: u64,
    ) -> Result<StoredValue, VlogError> {
        let at = u64::from(pointer.offset);
        let (header, op) = record::parse_op(bytes).map_err(|why| self.corruption(at, why))?;
        if header.record_bytes() != u64::from(pointer.length) {
            return Err(self.corruption(at, "the value record has another length than its pointer"));
        }
        match op {
            Op::Put { key: found, value: OpValue::Full(value) } if found == key && header.seq == seq => {
                Ok(value)
            }
            _ => Err(self.corruption(at, "misdirected read: the record holds another key or version")),
        }
    }

    /// Returns the value record at `offset`. It must have `length` bytes, but may have any key and version.
    pub(crate) fn read_record(&self, offset: u32, length: u32) -> Result<ValueRecord, VlogError> {
        self.parse_record(&self.read(offset.into(), length as usize)?, offset)
    }

    /// Returns the value record in these bytes, which were read at `offset`.
    pub(crate) fn parse_record(&self, bytes: &Bytes, offset: u32) -> Result<ValueRecord, VlogError> {
        let (at, length) = (u64::from(offset), bytes.len() as u32);
        let (header, op) = record::parse_op(bytes).map_err(|why| self.corruption(at, why))?;
        match op {
            Op::Put { key, value: OpValue::Full(value) } if header.record_bytes() == u64::from(length) => {
                Ok(ValueRecord { offset, length, seq: header.seq, key, value })
            }
            _ => {
                let why = format!("expected a value record of {length} bytes here, found something else");
                Err(self.corruption(at, why))
            }
        }
    }

    /// Returns the new offset, in this file, of a value that GC has moved here. In its old `segment`, the
    /// value was at offset `from`. `None` if the remap in the footer does not have the value.
    pub(crate) fn remapped_offset(
        &self,
        segment: u64,
        from: u32,
        pages: &RemapCache,
    ) -> Result<Option<u32>, VlogError> {
        let FooterRemap { body_at, head, .. } = self.footer_remap()?;
        let Some(page) = head.page(segment, from) else { return Ok(None) };
        let at = body_at + page.at as u64;
        let entries = match pages.get(self.identity.file, at) {
            Some(entries) => entries,
            None => {
                let entries = footer::remap_entries(&self.read(at, page.bytes)?);
                let entries = entries.map_err(|why| self.corruption(at, why))?;
                pages.put(self.identity.file, at, entries.clone());
                entries
            }
        };
        Ok(footer::find_remapped(&entries, from))
    }

    /// Reads the whole remap in the footer.
    pub(crate) fn read_remap(&self) -> Result<Vec<RemapEntry>, VlogError> {
        let FooterRemap { body_at, body_bytes, .. } = self.footer_remap()?;
        let body = self.read(*body_at, *body_bytes)?;
        footer::decode_remap(&body).map_err(|why| self.corruption(*body_at, why))
    }

    fn footer_remap(&self) -> Result<&FooterRemap, VlogError> {
        match self.remap.get() {
            Some(remap) => Ok(remap),
            // If two threads load the remap at the same time, both use the result of the first one.
            None => self.load_footer_remap().map(|remap| self.remap.get_or_init(|| remap)),
        }
    }

    /// Reads only forward from the start of the footer. So a hard disk needs one seek, also for the page that follows.
    fn load_footer_remap(&self) -> Result<FooterRemap, VlogError> {
        const HEADER_BYTES: u32 = GROUP_HEADER_BYTES + RECORD_HEADER_BYTES;
        let end = self.written();
        let bad = |why: &str| self.corruption(end, format!("footer: {why}"));
        let mut first = [0; HEADER_BYTES as usize + footer::REMAP_FIXED_BYTES];
        let read = self.fill_unidentified(None, end, &mut first);
        let group = GroupHeader::decode(&first);
        // The footer proves whose segment this is, which saves the seek to the header.
        if read.is_ok() && group.as_ref().is_ok_and(|group| self.is_own(group)) {
            self.identified.store(true, Ordering::Release);
        }
        self.identify()?;
        read?;
        let group = group.map_err(bad)?;
        if !self.identity.matches(&group) {
            return Err(bad("it belongs to an earlier use of the file"));
        }
        let body_at = end + u64::from(HEADER_BYTES);
        let body_bytes = group.used.saturating_sub(HEADER_BYTES) as usize;
        let fixed = first.split_at(HEADER_BYTES as usize).1;
        let head_bytes = footer::remap_head_bytes(fixed).unwrap_or_default();
        if head_bytes > body_bytes {
            return Err(bad("the head of the remap is longer than the remap"));
        }
        let rest = self.read(body_at + fixed.len() as u64, head_bytes.saturating_sub(fixed.len()))?;
        let head = Remap::decode(&[fixed, &rest].concat(), body_bytes).map_err(bad)?;
        Ok(FooterRemap { body_at, body_bytes, head })
    }

    /// Returns the length of the value in a record; `None` if it is not in chunks.
    pub(crate) fn chunked_value_bytes(&self, pointer: Pointer, key: &[u8]) -> Result<Option<u64>, VlogError> {
        let at = u64::from(pointer.offset);
        let first =
            self.read_part(pointer, at, (OP_HEADER_BYTES as usize + key.len()).min(pointer.length as usize))?;
        let (header, _) = OpHeader::decode(&first).map_err(|why| self.corruption(at, why))?;
        Ok((header.codec == Codec::Chunked as u8).then_some(header.value_bytes))
    }

    /// Returns the offset of entry number `n` of a complete segment, from the footer that begins at `end`.
    pub(crate) fn entry_offset(&self, end: u64, n: u32) -> Result<u32, VlogError> {
        let bad = |why: &str| self.corruption(end, why.to_string());
        let group = self.read(end, GROUP_HEADER_BYTES as usize)?;
        let group = GroupHeader::decode(&group).map_err(bad)?;
        if !self.identity.matches(&group) {
            return Err(bad("the footer belongs to an earlier use of the file"));
        }
        let body_at = end + u64::from(GROUP_HEADER_BYTES + RECORD_HEADER_BYTES);
        // The head has 32 fixed bytes, 16 bytes for each term, and a checksum of 4 bytes. The fixed part is
        // read first, because it has the number of terms.
        let fixed = self.read(body_at, 32)?;
        let terms = fixed.get(12..16).and_then(|b| b.try_into().ok()).map_or(0, u32::from_le_bytes);
        let bytes_left = self.file_bytes()?.saturating_sub(body_at);
        let head_len = (32 + u64::from(terms) * 16 + 4).min(bytes_left);
        let head = FooterHead::decode(&self.read(body_at, head_len as usize)?).map_err(bad)?;
        if n >= head.entries {
            return Err(bad("the footer does not hold the entry"));
        }
        let (page_at, page_len) = head.page(n);
        FooterHead::offset_in(&self.read(body_at + page_at as u64, page_len)?, n).map_err(bad)
    }
}

/// Returns the bytes of a record in its file.
pub(super) fn record_range(at: Pointer) -> Range<u64> {
    u64::from(at.offset)..u64::from(at.offset) + u64::from(at.length)
}

impl Drop for SegmentFile {
    fn drop(&mut self) {
        if let Some(recycler) = self.obsolete.take() {
            recycler.recycle_or_delete(&self.path);
        }
    }
}
