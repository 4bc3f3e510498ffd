//! Footer of a complete segment. In a segment of the log, it has the offset of each entry:
//!
//! ```text
//! [first index u64][entries u32][terms u32][values u64][value bytes u64]
//! ([term u64][index u64])*  [crc u32 of all before]
//! pages of up to 1,024 offsets: [offset u32]*[crc u32]
//! ```
//! A lookup reads and verifies one page. A segment that recovery ended after an unclean stop has no
//! footer. To find its entries, the whole segment is scanned.
//!
//! In a value segment, it is the remap: the new offsets of values that value GC has copied from other segments.
//!
//! ```text
//! head = [number of segments u32][length of the head u32]
//!        ([segment u64][number of entries u32][first old offset u32 of each page]*)* [crc u32 of all before]
//! then pages of up to 512 entries, each of one segment: ([old offset u32][new offset u32])* [crc u32]
//! ```
//! Segments are in ascending order, and so are the old offsets of each segment. The head stays in memory
//! after the first lookup. A lookup reads one page, through a small cache.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use parking_lot::Mutex;

use crate::entry::Position;
use crate::format::{FOOTER_PAGE_ENTRIES, Fields, FieldsMut, REMAP_PAGE_ENTRIES};

/// Summary of a complete segment. The manifest stores it, so that the file need not be read for it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SegmentSummary {
    /// End of the groups, as an offset in the file. The group with the footer, if there is one, begins at
    /// this offset.
    pub end: u64,
    /// Index of the first entry; `None` if the segment has no entries.
    pub first_index: Option<u64>,
    /// Index of the last entry; `None` if the segment has no entries.
    pub last_index: Option<u64>,
    /// First entry of each term in this segment.
    pub terms: Vec<Position>,
    /// Number of value records.
    pub values: u64,
    /// Total length of the value records, in bytes.
    pub value_bytes: u64,
    /// True if recovery ended the segment after an unclean stop. Such a segment has no footer.
    pub cut: bool,
}

/// Length of the fields before the terms.
const FOOTER_FIXED_BYTES: usize = 32;
const FOOTER_PAGE_BYTES: usize = FOOTER_PAGE_ENTRIES * 4 + 4;

/// Encodes the body of the footer record. `offsets` has the offset of each entry from `first_index` on.
pub(crate) fn encode_footer(summary: &SegmentSummary, offsets: &[u32]) -> Vec<u8> {
    let mut f = FieldsMut::default();
    f.at(0, &summary.first_index.unwrap_or_default().to_le_bytes());
    f.at(8, &(offsets.len() as u32).to_le_bytes()).at(12, &(summary.terms.len() as u32).to_le_bytes());
    f.at(16, &summary.values.to_le_bytes()).at(24, &summary.value_bytes.to_le_bytes());
    let mut out = f.0;
    for first_entry in &summary.terms {
        out.extend_from_slice(&first_entry.term.to_le_bytes());
        out.extend_from_slice(&first_entry.index.to_le_bytes());
    }
    append_crc(&mut out, 0);
    for page in offsets.chunks(FOOTER_PAGE_ENTRIES) {
        let start = out.len();
        page.iter().for_each(|offset| out.extend_from_slice(&offset.to_le_bytes()));
        append_crc(&mut out, start);
    }
    out
}

fn append_crc(out: &mut Vec<u8>, start: usize) {
    let crc = crc32fast::hash(out.get(start..).unwrap_or_default());
    out.extend_from_slice(&crc.to_le_bytes());
}

/// Head of a footer: the fixed part and the terms. Its length says where the pages begin.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct FooterHead {
    pub first_index: u64,
    pub entries: u32,
    pub terms: Vec<Position>,
    pub values: u64,
    pub value_bytes: u64,
    pages_at: usize,
}

impl FooterHead {
    /// Decodes the head, which is at the start of the body.
    pub(crate) fn decode(body: &[u8]) -> Result<Self, &'static str> {
        let head = Self::fields(Fields(body)).ok_or("footer is cut short")?;
        let crc_at = head.pages_at - 4;
        if Fields(body).u32(crc_at) != body.get(..crc_at).map(crc32fast::hash) {
            return Err("checksum of the footer does not match");
        }
        Ok(head)
    }

    fn fields(f: Fields<'_>) -> Option<Self> {
        let count = f.u32(12)? as usize;
        let terms_end = FOOTER_FIXED_BYTES.checked_add(count.checked_mul(16)?)?;
        let terms = f.slice(FOOTER_FIXED_BYTES, terms_end - FOOTER_FIXED_BYTES)?;
        let term = |t: &[u8; 16]| Some(Position { term: Fields(t).u64(0)?, index: Fields(t).u64(8)? });
        Some(Self {
            first_index: f.u64(0)?,
            entries: f.u32(8)?,
            values: f.u64(16)?,
            value_bytes: f.u64(24)?,
            terms: terms.as_chunks().0.iter().map(term).collect::<Option<_>>()?,
            pages_at: terms_end + 4,
        })
    }

    /// Returns the offset and the length of a page in the body: the page with the offset of entry `n`. The first
    /// entry of the segment is entry 0.
    pub(crate) fn page(&self, n: u32) -> (usize, usize) {
        let page = n as usize / FOOTER_PAGE_ENTRIES;
        let entries = (self.entries as usize - page * FOOTER_PAGE_ENTRIES).min(FOOTER_PAGE_ENTRIES);
        (self.pages_at + page * FOOTER_PAGE_BYTES, entries * 4 + 4)
    }

    /// Verifies `page`, and returns the offset of entry `n` that it contains.
    pub(crate) fn offset_in(page: &[u8], n: u32) -> Result<u32, &'static str> {
        let (offsets, crc) = page.split_last_chunk::<4>().ok_or("footer page is cut short")?;
        if crc32fast::hash(offsets) != u32::from_le_bytes(*crc) {
            return Err("checksum of a footer page does not match");
        }
        Fields(offsets).u32(n as usize % FOOTER_PAGE_ENTRIES * 4).ok_or("footer page is cut short")
    }

    /// Returns the offsets of all entries. Verifies each page, and that nothing follows the last one.
    pub(crate) fn offsets(&self, body: &[u8]) -> Result<Vec<u32>, &'static str> {
        let mut offsets = Vec::with_capacity((self.entries as usize).min(body.len() / 4));
        let mut end = self.pages_at;
        for n in (0..self.entries).step_by(FOOTER_PAGE_ENTRIES) {
            let (at, len) = self.page(n);
            end = at.saturating_add(len);
            let page = body.get(at..end).ok_or("footer page is cut short")?;
            Self::offset_in(page, n)?; // Only to verify the page.
            let words = page.split_last_chunk::<4>().map_or(&[][..], |(words, _)| words);
            offsets.extend(words.as_chunks::<4>().0.iter().map(|word| u32::from_le_bytes(*word)));
        }
        if end == body.len() { Ok(offsets) } else { Err("something follows the last page of the footer") }
    }

    /// Returns the summary that the manifest must have recorded.
    pub(crate) fn summary(&self, end: u64) -> SegmentSummary {
        let last = u64::from(self.entries).checked_sub(1).map(|n| self.first_index.saturating_add(n));
        SegmentSummary {
            end,
            first_index: last.map(|_| self.first_index),
            last_index: last,
            terms: self.terms.clone(),
            values: self.values,
            value_bytes: self.value_bytes,
            cut: false,
        }
    }
}

/// Length of the fields before the first segment of the head.
pub(crate) const REMAP_FIXED_BYTES: usize = 8;
/// Length of the segment number and the number of entries, which precede the page offsets of each segment.
const REMAP_SEGMENT_BYTES: usize = 12;
const REMAP_ENTRY_BYTES: usize = 8;
const CRC_BYTES: usize = 4;
const REMAP_PAGE_BYTES: usize = REMAP_PAGE_ENTRIES * REMAP_ENTRY_BYTES + CRC_BYTES;

/// New location of a value that GC has moved.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RemapEntry {
    /// Logical segment in the pointers to the value.
    pub segment: u64,
    /// Offset in the pointers to the value.
    pub from: u32,
    /// Offset of the value in the file that has it now.
    pub to: u32,
}

/// Encodes the remap, which is the body of the footer.
///
/// # Panics
/// If the moves are not strictly ascending by segment and old offset.
pub(crate) fn encode_remap(moves: &[RemapEntry]) -> Vec<u8> {
    let is_ascending = moves.is_sorted_by(|a, b| (a.segment, a.from) < (b.segment, b.from));
    assert!(is_ascending, "moves out of order");
    let parts: Vec<&[RemapEntry]> = moves.chunk_by(|a, b| a.segment == b.segment).collect();
    let pages: usize = parts.iter().map(|part| part.len().div_ceil(REMAP_PAGE_ENTRIES)).sum();
    let head_bytes = REMAP_FIXED_BYTES + parts.len() * REMAP_SEGMENT_BYTES + pages * 4 + CRC_BYTES;
    let mut out = Vec::with_capacity(head_bytes + moves.len() * REMAP_ENTRY_BYTES + pages * CRC_BYTES);
    out.extend_from_slice(&(parts.len() as u32).to_le_bytes());
    out.extend_from_slice(&(head_bytes as u32).to_le_bytes());
    for part in &parts {
        let segment = part.first().map_or(0, |first| first.segment);
        out.extend_from_slice(&segment.to_le_bytes());
        out.extend_from_slice(&(part.len() as u32).to_le_bytes());
        for page in part.chunks(REMAP_PAGE_ENTRIES) {
            out.extend_from_slice(&page.first().map_or(0, |first| first.from).to_le_bytes());
        }
    }
    append_crc(&mut out, 0);
    for page in parts.iter().flat_map(|part| part.chunks(REMAP_PAGE_ENTRIES)) {
        let start = out.len();
        for moved in page {
            out.extend_from_slice(&moved.from.to_le_bytes());
            out.extend_from_slice(&moved.to.to_le_bytes());
        }
        append_crc(&mut out, start);
    }
    out
}

/// Returns the length of the head that begins with these [`REMAP_FIXED_BYTES`] bytes.
pub(crate) fn remap_head_bytes(fixed: &[u8]) -> Option<usize> {
    Fields(fixed).u32(4).map(|bytes| bytes as usize)
}

/// Decoded head of a remap. A lookup in it finds the page that has the entry of a value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Remap {
    /// By original segment: the one that the pointers name.
    parts: BTreeMap<u64, RemapPart>,
}

/// CachedPages with the entries for one original segment.
#[derive(Clone, Debug, PartialEq, Eq)]
struct RemapPart {
    /// Offset of the first page in the body. The other pages follow it.
    at: usize,
    entries: usize,
    /// First old offset of each page, ascending.
    firsts: Vec<u32>,
}

/// Byte range of a page in the body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PageRange {
    pub at: usize,
    pub bytes: usize,
}

impl Remap {
    /// Decodes the head of a remap. `body_bytes` is the length of the whole remap.
    pub(crate) fn decode(head: &[u8], body_bytes: usize) -> Result<Self, &'static str> {
        let (content, crc) = head.split_last_chunk::<CRC_BYTES>().ok_or("the remap is cut short")?;
        if crc32fast::hash(content) != u32::from_le_bytes(*crc) {
            return Err("checksum of the remap does not match");
        }
        Self::parts(content, body_bytes).ok_or("the remap makes no sense")
    }

    fn parts(content: &[u8], body_bytes: usize) -> Option<Self> {
        let f = Fields(content);
        let count = f.u32(0)?;
        let (mut parts, mut at) = (BTreeMap::new(), REMAP_FIXED_BYTES);
        let mut page_at = content.len() + CRC_BYTES;
        for _ in 0..count {
            let (segment, entries) = (f.u64(at)?, f.u32(at + 8)? as usize);
            let pages = entries.div_ceil(REMAP_PAGE_ENTRIES);
            let firsts = f.slice(at + REMAP_SEGMENT_BYTES, pages.checked_mul(4)?)?;
            let firsts: Vec<u32> = firsts.as_chunks().0.iter().copied().map(u32::from_le_bytes).collect();
            let is_ascending = parts.last_key_value().is_none_or(|(last, _)| *last < segment);
            if entries == 0 || !is_ascending || !firsts.is_sorted_by(|a, b| a < b) {
                return None;
            }
            at += REMAP_SEGMENT_BYTES + pages * 4;
            parts.insert(segment, RemapPart { at: page_at, entries, firsts });
            page_at = page_at.checked_add(entries * REMAP_ENTRY_BYTES + pages * CRC_BYTES)?;
        }
        (at == content.len() && page_at == body_bytes).then_some(Self { parts })
    }

    /// Returns the only page that can have the entry of the value at offset `from` of `segment`; `None` if no
    /// page can.
    pub(crate) fn page(&self, segment: u64, from: u32) -> Option<PageRange> {
        let part = self.parts.get(&segment)?;
        let page = part.firsts.partition_point(|first| *first <= from).checked_sub(1)?;
        part.range_of(page)
    }

    /// Returns all pages in order, each with the original segment of its values.
    pub(crate) fn pages(&self) -> impl Iterator<Item = (u64, PageRange)> + '_ {
        let pages_of = |(segment, part): (&u64, &RemapPart)| {
            let ranges: Vec<_> = (0..part.firsts.len()).filter_map(|page| part.range_of(page)).collect();
            let segment = *segment;
            ranges.into_iter().map(move |range| (segment, range))
        };
        self.parts.iter().flat_map(pages_of)
    }
}

impl RemapPart {
    /// Returns the byte range of a page. `page` counts from 0 for each segment.
    fn range_of(&self, page: usize) -> Option<PageRange> {
        let entries = self.entries.checked_sub(page * REMAP_PAGE_ENTRIES)?.min(REMAP_PAGE_ENTRIES);
        Some(PageRange {
            at: self.at + page * REMAP_PAGE_BYTES,
            bytes: entries * REMAP_ENTRY_BYTES + CRC_BYTES,
        })
    }
}

/// Verifies a page, and returns its entries without the checksum.
pub(crate) fn remap_entries(page: &Bytes) -> Result<Bytes, &'static str> {
    let (entries, crc) = page.split_last_chunk::<CRC_BYTES>().ok_or("a page of the remap is cut short")?;
    if crc32fast::hash(entries) != u32::from_le_bytes(*crc) {
        return Err("checksum of a page of the remap does not match");
    }
    Ok(page.slice_ref(entries))
}

/// Returns the new offset of the value that was at `from`. `entries` are the entries of a verified page.
pub(crate) fn find_remapped(entries: &[u8], from: u32) -> Option<u32> {
    let (entries, _) = entries.as_chunks::<REMAP_ENTRY_BYTES>();
    let old = |entry: &[u8; REMAP_ENTRY_BYTES]| Fields(entry).u32(0);
    let at = entries.binary_search_by(|entry| old(entry).cmp(&Some(from))).ok()?;
    Fields(entries.get(at)?).u32(4)
}

/// Decodes and verifies a whole remap.
pub(crate) fn decode_remap(body: &Bytes) -> Result<Vec<RemapEntry>, &'static str> {
    let head = remap_head_bytes(body).and_then(|bytes| body.get(..bytes)).ok_or("the remap is cut short")?;
    let remap = Remap::decode(head, body.len())?;
    let mut moves: Vec<RemapEntry> = Vec::new();
    for (segment, range) in remap.pages() {
        let page = body.get(range.at..range.at + range.bytes).ok_or("the remap is cut short")?;
        let entries = remap_entries(&body.slice_ref(page))?;
        // A lookup of the first entry must lead to this page.
        let first_from = Fields(&entries).u32(0).unwrap_or_default();
        if remap.page(segment, first_from) != Some(range) {
            return Err("a page of the remap is not the one that its head names");
        }
        moves.extend(entries.as_chunks::<REMAP_ENTRY_BYTES>().0.iter().filter_map(|entry| {
            Some(RemapEntry { segment, from: Fields(entry).u32(0)?, to: Fields(entry).u32(4)? })
        }));
    }
    if !moves.is_sorted_by(|a, b| (a.segment, a.from) < (b.segment, b.from)) {
        return Err("entries of the remap are out of order");
    }
    Ok(moves)
}

/// Cache of remap pages. If it is full, the page that was added first is removed.
///
/// It is bounded in bytes: a full page has 4 KiB, but a segment with long values fills only a small part of one.
#[derive(Debug)]
pub struct RemapCache {
    bytes_max: usize,
    pages: Mutex<CachedPages>,
}

impl Default for RemapCache {
    fn default() -> Self {
        Self::of(Self::PAGES_MAX_DEFAULT)
    }
}

#[derive(Debug, Default)]
struct CachedPages {
    /// Entries of each page, by file number and offset in the file.
    pages: BTreeMap<(u64, u64), Bytes>,
    /// Keys of `pages`, oldest first.
    order: VecDeque<(u64, u64)>,
    bytes: usize,
}

impl RemapCache {
    const PAGES_MAX_DEFAULT: usize = 2048;

    /// Approximate memory of a page besides its entries, in bytes.
    const PAGE_OVERHEAD: usize = 128;

    /// Creates a cache with the memory of `pages_max` full pages.
    #[must_use]
    pub fn of(pages_max: usize) -> Self {
        let page_bytes = REMAP_PAGE_ENTRIES * REMAP_ENTRY_BYTES + Self::PAGE_OVERHEAD;
        Self { bytes_max: pages_max.saturating_mul(page_bytes), pages: Mutex::default() }
    }

    pub(crate) fn bytes(&self) -> usize {
        self.pages.lock().bytes
    }

    pub(crate) fn get(&self, file: u64, at: u64) -> Option<Bytes> {
        self.pages.lock().pages.get(&(file, at)).cloned()
    }

    pub(crate) fn put(&self, file: u64, at: u64, entries: Bytes) {
        let mut cache = self.pages.lock();
        let bytes = entries.len() + Self::PAGE_OVERHEAD;
        if cache.pages.insert((file, at), entries).is_none() {
            cache.order.push_back((file, at));
            cache.bytes += bytes;
        }
        while cache.bytes > self.bytes_max
            && let Some(oldest) = cache.order.pop_front()
            && let Some(removed) = cache.pages.remove(&oldest)
        {
            cache.bytes -= removed.len() + Self::PAGE_OVERHEAD;
        }
    }
}

#[cfg(test)]
mod tests;
