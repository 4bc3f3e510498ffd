//! Chunks of a long value. Each has its own checksum, so a range is read and verified without the rest of the value.
//!
//! ```text
//! table = [count u32][chunk bytes u32]([stored length u32 | zstd bit][crc u32])*
//! body  = the chunks, each raw or zstd
//! ```
//! Short chunks keep a range from reading much more than its bytes. Long ones compress better.

use std::ops::Range;

use bytes::Bytes;

use crate::compression::{Compression, compress, decompress, decompress_into};
use crate::read::buffer::ReadBuffer;
use crate::value::new_crc;

/// Maximum uncompressed length of a chunk; longer values are stored in chunks. Each chunk length divides it.
pub const CHUNK_BYTES: usize = 256 << 10;
const SHORT_CHUNK_BYTES_MIN: u64 = 16 << 10;
/// Number of short chunks from which on they get longer: each range must read the table, which then has 4 KiB.
const SHORT_CHUNKS_MAX: u64 = 512;
/// Maximum growth of a value by short chunks, in percent of its stored length with long ones.
const GROWTH_PERCENT_MAX: usize = 3;
/// Length of the fields before the entries of the table.
const FIXED_BYTES: usize = 8;
const ENTRY_BYTES: usize = 8;
/// Bit in the stored length of a chunk: the chunk is compressed.
const ZSTD_BIT: u32 = 1 << 31;

/// Choice of the chunk length for a new value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ChunkLength {
    /// Short, unless the value compresses better in long chunks.
    Fitting,
    /// [`CHUNK_BYTES`], as earlier versions have written all values.
    Long,
}

/// Returns table and body of a long value. If no chunk is compressed, the body is `raw` itself.
pub(crate) fn encode(raw: Bytes, compression: &Compression, length: ChunkLength) -> (Bytes, Bytes) {
    let long = CutValue {
        raw: &raw,
        chunk_bytes: CHUNK_BYTES,
        compressed: raw.chunks(CHUNK_BYTES).map(|chunk| compress(chunk, compression)).collect(),
    };
    let short = if length == ChunkLength::Fitting { long.in_short_chunks(compression) } else { None };
    let chosen = short.unwrap_or(long);
    let body = if chosen.compressed_count() == 0 { raw.clone() } else { chosen.body() };
    (chosen.table(), body)
}

/// A new value, cut into chunks.
struct CutValue<'a> {
    raw: &'a [u8],
    chunk_bytes: usize,
    /// One for each chunk; `None` if it stays raw.
    compressed: Vec<Option<Vec<u8>>>,
}

impl CutValue<'_> {
    /// Returns the value in short chunks; `None` if it would grow too much.
    fn in_short_chunks(&self, compression: &Compression) -> Option<Self> {
        // The attempt would double the time to compress such a value, and nearly always fail.
        if 2 * self.compressed_count() > self.compressed.len() {
            return None;
        }
        let chunk_bytes = short_chunk_bytes(self.raw.len() as u64) as usize;
        let compressed = self.raw.chunks(CHUNK_BYTES).zip(&self.compressed).flat_map(|(long, compressed)| {
            long.chunks(chunk_bytes)
                .map(|short| compressed.as_ref().and_then(|_| compress(short, compression)))
        });
        let short = Self { raw: self.raw, chunk_bytes, compressed: compressed.collect() };
        (100 * short.stored_bytes() <= (100 + GROWTH_PERCENT_MAX) * self.stored_bytes()).then_some(short)
    }

    fn compressed_count(&self) -> usize {
        self.compressed.iter().flatten().count()
    }

    /// Returns the stored bytes of each chunk, and its bit for the table.
    fn stored(&self) -> impl Iterator<Item = (&[u8], u32)> {
        self.raw.chunks(self.chunk_bytes).zip(&self.compressed).map(|(raw, compressed)| match compressed {
            Some(compressed) => (&compressed[..], ZSTD_BIT),
            None => (raw, 0),
        })
    }

    fn stored_bytes(&self) -> usize {
        FIXED_BYTES + self.stored().map(|(stored, _)| ENTRY_BYTES + stored.len()).sum::<usize>()
    }

    fn table(&self) -> Bytes {
        let mut table = Vec::with_capacity(FIXED_BYTES + ENTRY_BYTES * self.compressed.len());
        table.extend_from_slice(&(self.compressed.len() as u32).to_le_bytes());
        table.extend_from_slice(&(self.chunk_bytes as u32).to_le_bytes());
        for (stored, bit) in self.stored() {
            table.extend_from_slice(&(stored.len() as u32 | bit).to_le_bytes());
            table.extend_from_slice(&checksum(stored).to_le_bytes());
        }
        table.into()
    }

    fn body(&self) -> Bytes {
        self.stored().map(|(stored, _)| stored).collect::<Vec<_>>().concat().into()
    }
}

fn short_chunk_bytes(value_bytes: u64) -> u64 {
    let fitting = value_bytes.div_ceil(SHORT_CHUNKS_MAX).next_power_of_two();
    fitting.clamp(SHORT_CHUNK_BYTES_MIN, CHUNK_BYTES as u64)
}

fn table_bytes(value_bytes: u64, chunk_bytes: u64) -> u64 {
    FIXED_BYTES as u64 + ENTRY_BYTES as u64 * value_bytes.div_ceil(chunk_bytes)
}

fn checksum(stored: &[u8]) -> u32 {
    let mut crc = new_crc();
    crc.update(stored);
    crc.finalize()
}

/// Returns the length of the longest table that a writer gives a value.
pub(crate) fn table_bytes_max(value_bytes: u64) -> u64 {
    table_bytes(value_bytes, short_chunk_bytes(value_bytes))
}

/// Returns the length of the table at the start of `stored`; `None` if not even its count is there.
pub(crate) fn table_bytes_of(stored: &[u8]) -> Option<usize> {
    let count = u32::from_le_bytes(*stored.first_chunk::<4>()?);
    (count as usize).checked_mul(ENTRY_BYTES)?.checked_add(FIXED_BYTES)
}

/// Returns [`ChunkTable::stored_range`] without the table. `stored_bytes`, the length of table and body, tells the chunk
/// length of a value without compressed chunks. `None` for a part of any other value.
pub(crate) fn expected_range(value_bytes: u64, stored_bytes: u64, range: &Range<u64>) -> Option<Range<u64>> {
    if *range == (0..value_bytes) {
        return Some(0..stored_bytes);
    }
    let table = stored_bytes.checked_sub(value_bytes)?;
    let lengths = [short_chunk_bytes(value_bytes), CHUNK_BYTES as u64];
    let chunk_bytes = lengths.into_iter().find(|length| table_bytes(value_bytes, *length) == table)?;
    let start = range.start - range.start % chunk_bytes;
    let end = range.end.next_multiple_of(chunk_bytes).min(value_bytes);
    // The table lies just before the first chunk, so it comes with the same read.
    Some(if start == 0 { 0 } else { table + start }..table + end)
}

/// Chunk table that fits the length of its value.
#[derive(Clone, Debug)]
pub(crate) struct ChunkTable {
    entries: Bytes,
    chunk_bytes: u64,
    value_bytes: u64,
}

/// Location and encoding of one chunk.
#[derive(Clone, Debug)]
struct Chunk {
    /// Bytes of the chunk in the uncompressed value.
    in_value: Range<u64>,
    /// Bytes of the chunk in the stored value, which begins with the table.
    stored: Range<u64>,
    is_compressed: bool,
    crc: u32,
}

impl ChunkTable {
    /// Checks a table whose checksum the caller has verified. `stored_bytes` is the length of table and body.
    pub(crate) fn parse(table: &Bytes, value_bytes: u64, stored_bytes: u64) -> Result<Self, String> {
        let (fixed, entries) = table.split_first_chunk::<FIXED_BYTES>().ok_or("chunk table is cut short")?;
        let chunk_bytes = u64::from(two_numbers(fixed).1);
        if !(1..=CHUNK_BYTES as u64).contains(&chunk_bytes) {
            return Err("chunks are too long, or empty".into());
        }
        if value_bytes.div_ceil(chunk_bytes).checked_mul(ENTRY_BYTES as u64) != Some(entries.len() as u64) {
            return Err("chunk table does not fit the value's length".into());
        }
        let parsed = Self { entries: table.slice(FIXED_BYTES..), chunk_bytes, value_bytes };
        let mut end = table.len() as u64;
        for chunk in parsed.chunks() {
            if !chunk.is_compressed && length(&chunk.stored) != length(&chunk.in_value) {
                return Err("length of a raw chunk does not match".into());
            }
            end = chunk.stored.end;
        }
        if end != stored_bytes {
            return Err(format!("chunks end at {end}, the value at {stored_bytes}"));
        }
        Ok(parsed)
    }

    fn chunks(&self) -> impl Iterator<Item = Chunk> {
        let mut stored_end = (FIXED_BYTES + self.entries.len()) as u64;
        self.entries.as_chunks::<ENTRY_BYTES>().0.iter().zip(0u64..).map(move |(entry, number)| {
            let (length_and_bit, crc) = two_numbers(entry);
            let stored = stored_end..stored_end + u64::from(length_and_bit & !ZSTD_BIT);
            stored_end = stored.end;
            let start = number * self.chunk_bytes;
            let in_value = start..self.value_bytes.min(start + self.chunk_bytes);
            Chunk { in_value, stored, is_compressed: length_and_bit & ZSTD_BIT != 0, crc }
        })
    }

    fn chunks_with(&self, range: &Range<u64>) -> impl Iterator<Item = Chunk> {
        let Range { start, end } = *range;
        let from_start = self.chunks().skip_while(move |chunk| chunk.in_value.end <= start);
        from_start.take_while(move |chunk| chunk.in_value.start < end)
    }

    /// Returns the chunks that contain a range of the value, as bytes of the stored value.
    pub(crate) fn stored_range(&self, range: &Range<u64>) -> Range<u64> {
        let stored = self.chunks_with(range).map(|chunk| chunk.stored);
        stored.reduce(|all, next| all.start..next.end).unwrap_or_default()
    }

    /// Verifies the chunks that contain `range`. `stored` has the bytes of [`Self::stored_range`].
    pub(crate) fn verify(&self, range: &Range<u64>, mut stored: &[u8]) -> Result<(), String> {
        for chunk in self.chunks_with(range) {
            if checksum(chunk.take_from(&mut stored)?) != chunk.crc {
                return Err(format!("checksum of the chunk at {} does not match", chunk.in_value.start));
            }
        }
        Ok(())
    }

    /// Returns `range` of the value from the verified bytes of [`Self::stored_range`]: a slice of them, unless a chunk is
    /// compressed.
    pub(crate) fn decode(&self, range: &Range<u64>, stored: &Bytes) -> Result<Bytes, String> {
        let missing = || format!("the value has no bytes {range:?}");
        if range.end > self.value_bytes {
            return Err(missing());
        }
        if range.is_empty() {
            return Ok(Bytes::new());
        }
        if self.chunks_with(range).all(|chunk| !chunk.is_compressed) {
            let start = (range.start % self.chunk_bytes) as usize;
            return Ok(stored.slice_ref(stored.get(start..start + length(range)).ok_or_else(missing)?));
        }
        let mut buffer = ReadBuffer::new(length(range));
        let mut out = buffer.as_mut_slice();
        let mut stored = &stored[..];
        for chunk in self.chunks_with(range) {
            let part = chunk.part_in(range);
            let target = out.split_off_mut(..part.len()).ok_or_else(missing)?;
            chunk.decode_into(chunk.take_from(&mut stored)?, part, target)?;
        }
        Ok(buffer.freeze())
    }

    /// Returns the whole value from its verified body.
    pub(crate) fn decode_all(&self, body: &Bytes) -> Result<Bytes, String> {
        if self.chunks().all(|chunk| !chunk.is_compressed) {
            return Ok(body.clone());
        }
        // Grows with each chunk, because a short table can claim a value of terabytes.
        let mut value = Vec::new();
        let mut stored = &body[..];
        for chunk in self.chunks() {
            let (start, bytes) = (value.len(), length(&chunk.in_value));
            value.resize(start + bytes, 0);
            chunk.decode_into(chunk.take_from(&mut stored)?, 0..bytes, value.split_at_mut(start).1)?;
        }
        Ok(value.into())
    }
}

impl Chunk {
    /// Removes the bytes of this chunk from the start of `stored`, and returns them.
    fn take_from<'a>(&self, stored: &mut &'a [u8]) -> Result<&'a [u8], String> {
        stored.split_off(..length(&self.stored)).ok_or_else(|| "chunk lies beyond the value".into())
    }

    /// Returns the bytes of the chunk that belong to this range of the value, as offsets in the chunk.
    fn part_in(&self, range: &Range<u64>) -> Range<usize> {
        let Range { start, end } = self.in_value;
        let in_chunk = |offset: u64| (offset.clamp(start, end) - start) as usize;
        in_chunk(range.start)..in_chunk(range.end)
    }

    /// Fills `out` with a part of the uncompressed chunk.
    fn decode_into(&self, stored: &[u8], part: Range<usize>, out: &mut [u8]) -> Result<(), String> {
        let chunk_bytes = length(&self.in_value);
        if self.is_compressed && part.len() == chunk_bytes {
            return decompress_into(stored, out);
        }
        let decompressed = self.is_compressed.then(|| decompress(stored, chunk_bytes as u64)).transpose()?;
        let raw = decompressed.as_deref().unwrap_or(stored);
        out.copy_from_slice(raw.get(part).ok_or("a part lies beyond its chunk")?);
        Ok(())
    }
}

fn length(range: &Range<u64>) -> usize {
    (range.end - range.start) as usize
}

fn two_numbers(&[a, b, c, d, e, f, g, h]: &[u8; 8]) -> (u32, u32) {
    (u32::from_le_bytes([a, b, c, d]), u32::from_le_bytes([e, f, g, h]))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::noise;

    const KIB: usize = 1 << 10;
    const MIB: usize = 1 << 20;

    /// Returns words of a vocabulary. They compress better in longer chunks.
    fn prose(bytes: usize) -> Vec<u8> {
        let vocabulary = noise(1, 4096 * 8);
        let choices = noise(2, bytes / 4 + 2);
        let word = |pair: &[u8; 2]| &vocabulary[usize::from(u16::from_le_bytes(*pair) % 4096) * 8..][..8];
        choices.as_chunks().0.iter().flat_map(word).copied().take(bytes).collect()
    }

    /// Returns the table, and all stored bytes.
    fn stored(raw: &[u8], length: ChunkLength) -> (ChunkTable, Bytes) {
        let (table, body) = encode(Bytes::copy_from_slice(raw), &Compression::default(), length);
        assert!(table.len() as u64 <= table_bytes_max(raw.len() as u64));
        let stored = Bytes::from([&table[..], &body[..]].concat());
        (ChunkTable::parse(&table, raw.len() as u64, stored.len() as u64).unwrap(), stored)
    }

    #[test]
    fn short_chunks_grow_with_the_value() {
        let lengths = [CHUNK_BYTES + 1, 8 * MIB, 8 * MIB + 1, 64 * MIB, 1024 * MIB];
        let chunks = lengths.map(|bytes| short_chunk_bytes(bytes as u64) as usize / KIB);
        assert_eq!(chunks, [16, 16, 32, 128, 256]);
    }

    /// Catches: short chunks for text, which grows by them; long chunks for a Parquet file, because of its footer.
    #[test]
    fn chunks_are_short_unless_the_value_would_grow() {
        for (text_chunks, chunk_kib) in [(0, 16), (1, 16), (8, 256), (16, 256)] {
            let text_bytes = text_chunks * CHUNK_BYTES;
            let raw = [&noise(3, 4 * MIB - text_bytes)[..], &prose(text_bytes)].concat();
            let (table, fitting) = stored(&raw, ChunkLength::Fitting);
            assert_eq!(table.chunk_bytes as usize, chunk_kib * KIB, "{text_chunks} chunks of text");
            assert!(100 * fitting.len() <= 103 * stored(&raw, ChunkLength::Long).1.len());
        }
    }

    /// Catches: wrong bytes at the border of a chunk; an expected range that lacks a chunk, and so costs a second read.
    #[test]
    fn ranges_are_right_at_all_borders() {
        let raw_only = noise(4, MIB + 77).to_vec();
        let mixed = [&raw_only[..CHUNK_BYTES], &vec![7; CHUNK_BYTES], &raw_only[..]].concat();
        for (raw, is_expected) in [(raw_only, true), (mixed, false)] {
            let end = raw.len();
            let borders =
                [0, 1, 16 * KIB - 1, 16 * KIB, CHUNK_BYTES, CHUNK_BYTES + 1, 2 * CHUNK_BYTES, end - 1, end];
            let ranges = borders.into_iter().flat_map(|start| borders.map(|end| start as u64..end as u64));
            for length in [ChunkLength::Fitting, ChunkLength::Long] {
                let (table, stored) = stored(&raw, length);
                for range in ranges.clone().filter(|range| !range.is_empty()) {
                    let needed = table.stored_range(&range);
                    let bytes = stored.slice(needed.start as usize..needed.end as usize);
                    table.verify(&range, &bytes).unwrap();
                    assert!(
                        table.decode(&range, &bytes).unwrap()
                            == raw[range.start as usize..range.end as usize]
                    );
                    if is_expected {
                        let expected = expected_range(end as u64, stored.len() as u64, &range).unwrap();
                        assert!([0, needed.start].contains(&expected.start) && expected.end == needed.end);
                    }
                }
                assert!(table.decode(&(0..end as u64 + 1), &stored).is_err());
            }
        }
    }
}
