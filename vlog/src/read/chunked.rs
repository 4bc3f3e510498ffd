//! Reads ranges of a value that is stored in chunks: the table of its record, and the chunks with the range.

use std::ops::Range;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use kv_vfs::{Tally, refuses_to_wait};

use crate::chunks::{self, CHUNK_BYTES, ChunkTable};
use crate::entry::Pointer;
use crate::error::VlogError;
use crate::format::OP_HEADER_BYTES;
use crate::format::record::OpHeader;
use crate::read::buffer::ReadBuffer;
use crate::read::segment_file::SegmentFile;
use crate::read::segment_files::LocatedValue;
use crate::value::{Codec, value_crc};

/// Record of a value in chunks. Keeps its table after the first read. Several threads may read at the same time.
#[derive(Debug)]
pub struct ChunkedRecord {
    file: Arc<SegmentFile>,
    at: Pointer,
    key: Bytes,
    seq: u64,
    value_bytes: u64,
    /// Counter of the bytes that bypass the page cache; `None`: none do.
    direct: Option<Tally>,
    table: OnceLock<ChunkTable>,
}

/// Bytes of a file that were read before they were known to be needed.
#[derive(Default)]
struct EarlyRead {
    offset: u64,
    bytes: Bytes,
}

impl EarlyRead {
    fn get(&self, range: &Range<u64>) -> Option<Bytes> {
        let start = range.start.checked_sub(self.offset)? as usize;
        let bytes = self.bytes.get(start..start + (range.end - range.start) as usize)?;
        Some(self.bytes.slice_ref(bytes))
    }
}

impl ChunkedRecord {
    /// Describes a record without reading it. Reads fail if it has another key, version or length.
    #[must_use]
    pub fn new(located: LocatedValue, key: &[u8], seq: u64, value_bytes: u64) -> Self {
        let (file, at) = located.into_location();
        Self {
            file,
            at,
            key: Bytes::copy_from_slice(key),
            seq,
            value_bytes,
            direct: None,
            table: OnceLock::new(),
        }
    }

    /// Makes the reads bypass the page cache, unless the record was read lately. `tally` counts their bytes.
    ///
    /// Filling the page cache takes more processor time than all else in a download, and displaces the tables. So only
    /// the first page of the record is cached now. If the next reader still finds this page, it caches the rest.
    #[must_use]
    pub fn bypass_cache_at_first(self, tally: &Tally) -> Self {
        let was_read = self.file.touch_page(self.at.offset.into());
        Self { direct: (!was_read).then(|| tally.clone()), ..self }
    }

    /// Returns a range of the value, uncompressed and verified.
    pub fn read(&self, range: &Range<u64>) -> Result<Bytes, VlogError> {
        // A buffered attempt would make the kernel read the bytes, too.
        if self.direct.is_some() && refuses_to_wait() {
            return Err(std::io::Error::from(std::io::ErrorKind::WouldBlock).into());
        }
        let early = self.read_early(range);
        let table = self.table(&early).inspect_err(|_| self.prefetch(range))?;
        let stored = self.read_chunks(table, range, &early)?;
        let bytes = table.decode(range, &stored).map_err(|why| self.corruption(why))?;
        // A slice keeps whole chunks in memory, but callers account only for the range.
        if stored.len() > bytes.len() + bytes.len() / 2 {
            return Ok(ReadBuffer::copy_of(&bytes));
        }
        Ok(bytes)
    }

    /// Verifies a range of the value. Needs memory for [`CHUNK_BYTES`].
    pub(crate) fn verify(&self, range: &Range<u64>) -> Result<(), VlogError> {
        let nothing = EarlyRead::default();
        let table = self.table(&nothing)?;
        let step = CHUNK_BYTES as u64;
        for number in range.start / step..range.end.div_ceil(step) {
            let piece = range.start.max(number * step)..range.end.min((number + 1) * step);
            self.read_chunks(table, &piece, &nothing)?;
        }
        Ok(())
    }

    /// Returns the offset of the stored value in the file. It follows header and key.
    fn value_at(&self) -> u64 {
        u64::from(self.at.offset) + u64::from(OP_HEADER_BYTES) + self.key.len() as u64
    }

    fn end(&self) -> u64 {
        u64::from(self.at.offset) + u64::from(self.at.length)
    }

    /// Returns the bytes of the file that a read of `range` needs, as far as the pointer tells.
    fn expected(&self, range: &Range<u64>) -> Option<Range<u64>> {
        let value_at = self.value_at();
        let stored = chunks::expected_range(self.value_bytes, self.end().checked_sub(value_at)?, range)?;
        let start = if stored.start == 0 { self.at.offset.into() } else { value_at + stored.start };
        Some(start..value_at + stored.end)
    }

    /// Reads the chunks without waiting for the table first, and with the table if they follow it.
    fn read_early(&self, range: &Range<u64>) -> EarlyRead {
        let expected = if self.table.get().is_none() { self.expected(range) } else { None };
        let read =
            |range: Range<u64>| Some(EarlyRead { offset: range.start, bytes: self.read_direct(&range)? });
        expected.and_then(read).unwrap_or_default()
    }

    /// Requests the chunks while the table is on its way from the disk, for the caller's next attempt.
    fn prefetch(&self, range: &Range<u64>) {
        if refuses_to_wait()
            && let Some(expected) = self.expected(range)
        {
            self.file.prefetch(expected);
        }
    }

    /// Reads bytes of the file past the page cache. `None` if they need a buffered read.
    fn read_direct(&self, range: &Range<u64>) -> Option<Bytes> {
        let tally = self.direct.as_ref()?;
        let bytes = self.file.read_direct(range)?;
        tally.fetch_add(bytes.len() as u64, Ordering::Relaxed);
        Some(bytes)
    }

    fn read_buffered(&self, range: &Range<u64>) -> Result<Bytes, VlogError> {
        self.file.read_part(self.at, range.start, (range.end - range.start) as usize)
    }

    /// Returns the stored bytes of the chunks that contain `range`, verified.
    fn read_chunks(
        &self,
        table: &ChunkTable,
        range: &Range<u64>,
        early: &EarlyRead,
    ) -> Result<Bytes, VlogError> {
        let stored = table.stored_range(range);
        let in_file = self.value_at() + stored.start..self.value_at() + stored.end;
        let bytes = match early.get(&in_file).or_else(|| self.read_direct(&in_file)) {
            Some(bytes) => bytes,
            None => self.read_buffered(&in_file)?,
        };
        table.verify(range, &bytes).map_err(|why| self.file.corruption(in_file.start, why))?;
        Ok(bytes)
    }

    fn table(&self, early: &EarlyRead) -> Result<&ChunkTable, VlogError> {
        match self.table.get() {
            Some(table) => Ok(table),
            // If two threads load the table at the same time, both use the result of the first one.
            None => self.load_table(early).map(|table| self.table.get_or_init(|| table)),
        }
    }

    fn load_table(&self, early: &EarlyRead) -> Result<ChunkTable, VlogError> {
        let (start, value_at) = (u64::from(self.at.offset), self.value_at());
        let wanted = start..self.end().min(value_at + chunks::table_bytes_max(self.value_bytes));
        let first = match early.get(&wanted) {
            Some(bytes) => bytes,
            None => self.read_buffered(&wanted)?,
        };
        let (header, key) = OpHeader::decode(&first).map_err(|why| self.corruption(why))?;
        if key != self.key || header.seq != self.seq || header.record_bytes() != u64::from(self.at.length) {
            return Err(self.corruption("misdirected read: the record holds another key or version"));
        }
        if header.value_bytes != self.value_bytes {
            return Err(self.corruption("the value has another length than its pointer says"));
        }
        if header.codec != Codec::Chunked as u8 {
            return Err(self.corruption("a value of this length should be in chunks"));
        }
        let stored = first.get((value_at - start) as usize..).unwrap_or_default();
        let table_bytes = chunks::table_bytes_of(stored).unwrap_or_default();
        if table_bytes > header.stored_bytes as usize {
            return Err(self.corruption("chunk table is longer than the value"));
        }
        let table = match stored.get(..table_bytes) {
            // A slice would keep all of the early read in memory.
            Some(table) => Bytes::copy_from_slice(table),
            None => self.read_buffered(&(value_at..value_at + table_bytes as u64))?,
        };
        if value_crc(&self.key, Codec::Chunked, header.value_bytes, header.expires, &table)
            != header.value_crc
        {
            return Err(self.corruption("checksum of the chunk table does not match"));
        }
        ChunkTable::parse(&table, header.value_bytes, header.stored_bytes.into())
            .map_err(|why| self.corruption(why))
    }

    fn corruption(&self, why: impl Into<String>) -> VlogError {
        self.file.corruption(self.at.offset.into(), why)
    }
}
