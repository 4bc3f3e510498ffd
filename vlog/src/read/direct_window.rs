//! Reads of value records in the order of their file, past the page cache.
//!
//! GC reads a file once, and then deletes it. So the page cache would only cost a copy, and displace other values.
//!
//! One read gets a record and its near successors, with the garbage between them, into one reused huge page. Tables do
//! not list the lengths of records, so the last one counts as long as the previous one. If it is longer, the next read
//! keeps its beginning. So no byte is read twice, and the head of a hard disk moves only forward.

use std::ops::Range;

use bytes::Bytes;
use kv_vfs::BLOCK;

use crate::format::record::OpHeader;
use crate::format::round_up;
use crate::read::huge_page::PAGE_BYTES;
use crate::read::segment_file::SegmentFile;

/// Maximum distance between the starts of two values that one read gets, in bytes. A hard disk reads so much in the time
/// of a seek.
pub(crate) const DISTANCE_MAX: u32 = 1 << 20;
/// Maximum length of a read in bytes, unless one record needs more.
const SPAN_BYTES_MAX: u64 = PAGE_BYTES as u64;
/// Bytes that are read beyond the expected end of a record. They usually have the header and the key of the next one.
const MARGIN_BYTES: u64 = BLOCK as u64;

/// Bytes of the last direct read of a file.
#[derive(Default)]
pub(crate) struct DirectWindow {
    bytes: Bytes,
    /// Offset of `bytes` in the file; a multiple of [`BLOCK`].
    at: u64,
    /// Expected length of a record whose header is not read yet.
    expected_bytes: u64,
}

impl DirectWindow {
    /// Returns the bytes of the record at `offset`; only its header is verified. The caller will ask for the `later`
    /// offsets next, which ascend.
    ///
    /// `None` if the file allows no direct read, or after any failure. A buffered read then succeeds, or names the error.
    pub(crate) fn record(
        &mut self,
        file: &SegmentFile,
        offset: u32,
        later: impl Iterator<Item = u32> + Clone,
    ) -> Option<Bytes> {
        let start = u64::from(offset);
        if self.length_at(start).is_none() {
            self.slide(file, self.span(start..start + self.expected_bytes, later.clone()))?;
        }
        let length = self.length_at(start)?;
        // A longer record gets memory of its own, so most of a first read would have to be copied.
        let fits = length + 2 * MARGIN_BYTES <= SPAN_BYTES_MAX;
        self.expected_bytes = if fits { length } else { 0 };
        if start + length > self.end() {
            self.slide(file, self.span(start..start + length, later))?;
        }
        Some(self.bytes.slice_ref(self.bytes_from(start)?.get(..usize::try_from(length).ok()?)?))
    }

    fn end(&self) -> u64 {
        self.at + self.bytes.len() as u64
    }

    fn bytes_from(&self, offset: u64) -> Option<&[u8]> {
        self.bytes.get(usize::try_from(offset.checked_sub(self.at)?).ok()?..)
    }

    /// Returns the length of a record if the window has its header, and that is valid.
    fn length_at(&self, offset: u64) -> Option<u64> {
        OpHeader::decode(self.bytes_from(offset)?).ok().map(|(header, _key)| header.record_bytes())
    }

    /// Returns the blocks that have the `first` record and its near successors.
    fn span(&self, first: Range<u64>, later: impl Iterator<Item = u32>) -> Range<u64> {
        let start = first.start - first.start % BLOCK as u64;
        let mut last = first;
        for next in later.map(u64::from) {
            let end = next + self.expected_bytes;
            let is_near = next.wrapping_sub(last.start) <= DISTANCE_MAX.into();
            if !is_near || end + MARGIN_BYTES > start + SPAN_BYTES_MAX {
                break;
            }
            last = next..end.max(last.end);
        }
        start..round_up(last.end + MARGIN_BYTES)
    }

    /// Moves the window to these blocks. Reads only those that it does not have yet.
    fn slide(&mut self, file: &SegmentFile, blocks: Range<u64>) -> Option<()> {
        let blocks = blocks.start..blocks.end.min(file.written());
        let known = self.bytes_from(blocks.start).unwrap_or_default().to_vec();
        // The old memory is free before the read, which can then use it again.
        *self = Self { bytes: Bytes::new(), at: blocks.start, ..*self };
        self.bytes = file.read_direct_after(&known, &blocks)?;
        Some(())
    }
}
