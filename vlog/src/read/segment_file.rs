//! Reads entries and values from segment files, and verifies them on every read.

use std::io::ErrorKind;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use kv_vfs::{OpenFiles, RecordRead, SharedFile, Vfs};

use crate::entry::{Entry, Op, OpValue, Pointer, ValueRecord};
use crate::error::VlogError;
use crate::format::footer::{self, FooterHead, Remap, RemapCache, RemapEntry};
use crate::format::header::{GroupHeader, SegmentHeader, SegmentIdentity};
use crate::format::record::{self, OpHeader, Parsed};
use crate::format::{GROUP_HEADER_BYTES, OP_HEADER_BYTES, RECORD_HEADER_BYTES, SEGMENT_HEADER_BYTES};
use crate::read::buffer::ReadBuffer;
use crate::read::recycler::FileRecycler;
use crate::scan::SegmentScanner;
use crate::value::{Chunk, Codec, StoredValue, chunk_head_len, parse_chunks, value_crc};

/// Length of the first read of a record whose length is not known yet. Most small entries are complete in it.
const FIRST_READ_BYTES: usize = 4 << 10;
/// Longest read that gets its memory without a look at the length of the file. The length of a read may be damaged.
const UNCHECKED_READ_BYTES_MAX: usize = 16 << 20;
/// Bytes of a chunk table that are read with the header of its record: all of it for a value of up to 16 MiB.
const FIRST_TABLE_BYTES: usize = 520;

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
        let file = SharedFile::new(open, vfs, identity.file, &path);
        file.get()?;
        let (written, identified) = (AtomicU64::new(written), AtomicBool::new(false));
        let (remap, obsolete) = (OnceLock::new(), OnceLock::new());
        let (reads, holders) = Default::default();
        Ok(Arc::new(Self { path, file, written, reads, identity, identified, remap, obsolete, holders }))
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
    fn read_part(&self, pointer: Pointer, offset: u64, len: usize) -> Result<Bytes, VlogError> {
        self.read_in(Some(&part_of_record(pointer)), offset, len)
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
        let ours = &self.identity;
        Ok(first.and_then(|()| GroupHeader::decode(&bytes).ok()).is_some_and(|group| {
            (group.owner, group.segment, group.generation, group.epoch)
                == (ours.incarnation, ours.segment, ours.generation, ours.epoch)
        }))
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

    fn load_footer_remap(&self) -> Result<FooterRemap, VlogError> {
        let end = self.written();
        let bad = |why: &str| self.corruption(end, format!("footer: {why}"));
        let group = GroupHeader::decode(&self.read(end, GROUP_HEADER_BYTES as usize)?).map_err(bad)?;
        if !self.identity.matches(&group) {
            return Err(bad("it belongs to an earlier use of the file"));
        }
        let header_bytes = GROUP_HEADER_BYTES + RECORD_HEADER_BYTES;
        let body_at = end + u64::from(header_bytes);
        let body_bytes = group.used.saturating_sub(header_bytes) as usize;
        let head_bytes =
            footer::remap_head_bytes(&self.read(body_at, footer::REMAP_FIXED_BYTES)?).unwrap_or_default();
        if head_bytes > body_bytes {
            return Err(bad("the head of the remap is longer than the remap"));
        }
        let head = Remap::decode(&self.read(body_at, head_bytes)?, body_bytes).map_err(bad)?;
        Ok(FooterRemap { body_at, body_bytes, head })
    }

    /// Returns a part of a chunked value. Reads only the chunks with this part. `None` if the value is not
    /// chunked.
    pub(crate) fn read_value_range(
        &self,
        pointer: Pointer,
        key: &[u8],
        seq: u64,
        range: Range<u64>,
    ) -> Result<Option<Bytes>, VlogError> {
        let Some(chunks) = self.chunks(pointer, key, seq, &range)? else { return Ok(None) };
        let mut buffer = ReadBuffer::new(chunks.iter().map(|(_, chunk)| chunk.part_in(&range).len()).sum());
        self.fill_from_chunks(pointer, &chunks, range.start, buffer.as_mut_slice())?;
        Ok(Some(buffer.freeze()))
    }

    /// Fills `out` with the bytes of a chunked value from offset `start` on. `None` if the value is not chunked.
    pub(crate) fn fill_from_value(
        &self,
        pointer: Pointer,
        key: &[u8],
        seq: u64,
        start: u64,
        out: &mut [u8],
    ) -> Result<Option<()>, VlogError> {
        let chunks = self.chunks(pointer, key, seq, &(start..start + out.len() as u64))?;
        chunks.map(|chunks| self.fill_from_chunks(pointer, &chunks, start, out)).transpose()
    }

    /// Fills `out` from the chunks that have its bytes. Whole chunks are read or decompressed directly into it. Only a
    /// partly needed chunk is copied.
    fn fill_from_chunks(
        &self,
        pointer: Pointer,
        chunks: &[(u64, Chunk)],
        start: u64,
        mut out: &mut [u8],
    ) -> Result<(), VlogError> {
        let range = start..start + out.len() as u64;
        let is_direct = |chunk: &Chunk| chunk.is_raw() && chunk.part_in(&range).len() == chunk.value_bytes;
        for run in chunks.chunk_by(|(_, before), (_, next)| is_direct(before) && is_direct(next)) {
            let [(at, first), ..] = run else { continue };
            let bytes = run.iter().map(|(_, chunk)| chunk.part_in(&range).len()).sum();
            let Some(mut target) = out.split_off_mut(..bytes) else { break };
            if !is_direct(first) {
                let stored = self.read_part(pointer, *at, first.stored)?;
                let decoded = first.decode_into(&stored, first.part_in(&range).start, target);
                decoded.map_err(|why| self.corruption(*at, why))?;
                continue;
            }
            self.fill(Some(&part_of_record(pointer)), *at, target)?;
            for (at, chunk) in run {
                let stored = target.split_off_mut(..chunk.stored).unwrap_or_default();
                chunk.verify_stored(stored).map_err(|why| self.corruption(*at, why))?;
            }
        }
        match out.is_empty() {
            true => Ok(()),
            false => Err(self.corruption(pointer.offset.into(), format!("the value has no bytes {range:?}"))),
        }
    }

    /// Verifies the chunks that contain `range` of a value. `None` if the value is not chunked. Needs memory
    /// for one chunk.
    pub(crate) fn verify_range(
        &self,
        pointer: Pointer,
        key: &[u8],
        seq: u64,
        range: &Range<u64>,
    ) -> Result<Option<()>, VlogError> {
        let Some(chunks) = self.chunks(pointer, key, seq, range)? else { return Ok(None) };
        for (at, chunk) in chunks {
            let stored = self.read_part(pointer, at, chunk.stored)?;
            chunk.verify_stored(&stored).map_err(|why| self.corruption(at, why))?;
        }
        Ok(Some(()))
    }

    /// Returns the chunks that contain `range` of a value, each with its offset in the file. `None` if the
    /// value is not chunked.
    fn chunks(
        &self,
        pointer: Pointer,
        key: &[u8],
        seq: u64,
        range: &Range<u64>,
    ) -> Result<Option<Vec<(u64, Chunk)>>, VlogError> {
        let at = u64::from(pointer.offset);
        // The stored value follows header and key. A chunked value begins with the chunk table. The first 8
        // bytes of the table have the number of chunks, and so determine its length.
        let value_at = OP_HEADER_BYTES as usize + key.len();
        let first =
            self.read_part(pointer, at, (value_at + FIRST_TABLE_BYTES).min(pointer.length as usize))?;
        let (header, found) = OpHeader::decode(&first).map_err(|why| self.corruption(at, why))?;
        if found != key || header.seq != seq || header.record_bytes() != u64::from(pointer.length) {
            return Err(self.corruption(at, "misdirected read: the record holds another key or version"));
        }
        if header.codec != Codec::Chunked as u8 {
            return Ok(None);
        }
        let head_len = first.get(value_at..).and_then(chunk_head_len).unwrap_or_default();
        if head_len > header.stored_bytes as usize {
            return Err(self.corruption(at, "chunk table is longer than the value"));
        }
        let head = match value_at + head_len <= first.len() {
            true => first.slice(value_at..value_at + head_len),
            false => self.read_part(pointer, at + value_at as u64, head_len)?,
        };
        if value_crc(key, Codec::Chunked, header.value_bytes, header.expires, &head) != header.value_crc {
            return Err(self.corruption(at, "checksum of the chunk table does not match"));
        }
        let chunks = parse_chunks(&head, header.value_bytes).map_err(|why| self.corruption(at, why))?;
        let body_at = at + (value_at + head_len) as u64;
        let in_range = chunks.into_iter().filter(|chunk| {
            chunk.value_offset < range.end && chunk.value_offset + chunk.value_bytes as u64 > range.start
        });
        Ok(Some(in_range.map(|chunk| (body_at + chunk.at as u64, chunk)).collect()))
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

/// Describes a read of some bytes of a record.
fn part_of_record(at: Pointer) -> RecordRead<'static> {
    RecordRead { range: record_range(at), is_intact: None }
}

impl Drop for SegmentFile {
    fn drop(&mut self) {
        if let Some(recycler) = self.obsolete.take() {
            recycler.recycle_or_delete(&self.path);
        }
    }
}
