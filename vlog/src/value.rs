//! Stored form of values, and their expiry. A value is compressed if that saves space, and in chunks if large. The
//! checksum is computed once, before the value is written for the first time. Replication and GC copy it with the value.
//!
//! ```text
//! raw, zstd, parts:
//!             body
//!             value CRC = crc(key, codec, uncompressed length, expiry, body)
//! chunked:    head = [count u32][chunk bytes u32]([stored length u32 | zstd bit][crc u32])*
//!             body = the chunks, each raw or zstd
//!             value CRC = crc(key, codec, uncompressed length, expiry, head)
//! ```
//! To read a part of a chunked value, only the head and the chunks with that part are read and verified.

use std::cell::RefCell;
use std::ops::Range;
use std::sync::LazyLock;
use std::time::Duration;

use bytes::Bytes;

use crate::parts::PartList;

/// Uncompressed length of a chunk; longer values are stored in chunks of this many bytes.
pub const CHUNK_BYTES: usize = 256 << 10;
/// Length of the fields before the entries of the chunk table.
const CHUNK_HEAD: usize = 8;
/// Length of one entry of the chunk table.
const CHUNK_ENTRY: usize = 8;
/// Bit in the stored length of a chunk: the chunk is compressed.
const ZSTD_BIT: u32 = 1 << 31;

/// Encoding of the bytes of a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Codec {
    /// Uncompressed.
    Raw = 0,
    /// One zstd frame.
    Zstd = 1,
    /// A chunk table, then the chunks. Each chunk is raw or zstd.
    Chunked = 2,
    /// A [`PartList`]: other records have the bytes of the value.
    Parts = 3,
}

/// A codec that this program does not know.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("unknown value codec {0}: written by a newer version, or damaged")]
pub struct UnknownCodec(pub u8);

impl TryFrom<u8> for Codec {
    type Error = UnknownCodec;

    fn try_from(byte: u8) -> Result<Self, UnknownCodec> {
        match byte {
            0 => Ok(Codec::Raw),
            1 => Ok(Codec::Zstd),
            2 => Ok(Codec::Chunked),
            3 => Ok(Codec::Parts),
            other => Err(UnknownCodec(other)),
        }
    }
}

/// Rules for compression.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Compression {
    /// zstd level; `None`: never compress.
    pub level: Option<i32>,
    /// Values shorter than this many bytes stay raw. Default 512.
    pub bytes_min: usize,
}

impl Default for Compression {
    fn default() -> Self {
        Self { level: Some(1), bytes_min: 512 }
    }
}

/// Log time in seconds since 1970; valid until 2106.
///
/// Each entry has a timestamp: the clock time of its proposer. The current log time is the highest timestamp
/// of all applied entries, so it never goes back.
pub type LogTime = u32;

/// Log time at which a value expires, or never.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Expiry(LogTime);

impl Expiry {
    /// The value never expires.
    pub const NEVER: Self = Self(0);

    /// Returns the expiry at this log time. Time 0 is replaced by 1, because the stored 0 means never.
    #[must_use]
    pub fn at(time: LogTime) -> Self {
        Self(time.max(1))
    }

    /// Returns the expiry of a value that is written during the second `now`, and lives for `lifetime`. The
    /// value never expires too early, and at most two seconds late.
    #[must_use]
    pub fn after(now: LogTime, lifetime: Duration) -> Self {
        let whole_seconds = lifetime.as_secs().saturating_add(u64::from(lifetime.subsec_nanos() > 0));
        // One second more, because the write may come at the end of the second `now`.
        let seconds = whole_seconds.saturating_add(1);
        Self::at(now.saturating_add(LogTime::try_from(seconds).unwrap_or(LogTime::MAX)))
    }

    /// Decodes the stored form; 0 means never.
    #[must_use]
    pub fn from_stored(seconds: u32) -> Self {
        Self(seconds)
    }

    /// Encodes for storage; 0 means never.
    #[must_use]
    pub fn stored(self) -> u32 {
        self.0
    }

    /// Returns the log time of the expiry; `None` if the value never expires.
    #[must_use]
    pub fn time(self) -> Option<LogTime> {
        (self != Self::NEVER).then_some(self.0)
    }

    /// Returns true if the value has expired at log time `now`.
    #[must_use]
    pub fn is_past(self, now: LogTime) -> bool {
        self.time().is_some_and(|time| time <= now)
    }
}

/// A value in its stored form. On disk, `body` follows `head`. In memory they are separate. Otherwise a large
/// value would have to be copied to put its chunk table before it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredValue {
    /// Encoding of the value.
    pub codec: Codec,
    /// Checksum over key, codec, `value_bytes`, `expires`, and the stored bytes: `head` of a chunked value,
    /// `body` of any other.
    pub crc: u32,
    /// Uncompressed length in bytes.
    pub value_bytes: u64,
    /// Expiry of the value.
    pub expires: Expiry,
    /// Chunk table; empty if the value is not chunked.
    pub head: Bytes,
    /// The value, compressed or raw; or its chunks.
    pub body: Bytes,
}

impl PartList {
    /// Returns the value of the put that joins the parts.
    #[must_use]
    pub fn to_stored(&self, key: &[u8], expires: Expiry) -> StoredValue {
        let (codec, value_bytes, body) = (Codec::Parts, self.value_bytes(), Bytes::from(self.encode()));
        let crc = value_crc(key, codec, value_bytes, expires, &body);
        StoredValue { codec, crc, value_bytes, expires, head: Bytes::new(), body }
    }
}

impl StoredValue {
    /// Encodes a value: compresses it if that saves space, and computes the checksums.
    #[must_use]
    pub fn new(key: &[u8], raw: Bytes, compression: &Compression) -> Self {
        Self::expiring(key, raw, compression, Expiry::NEVER)
    }

    /// [`StoredValue::new`] for a value that expires.
    #[must_use]
    pub fn expiring(key: &[u8], raw: Bytes, compression: &Compression, expires: Expiry) -> Self {
        let value_bytes = raw.len() as u64;
        let (codec, head, body) = if raw.len() > CHUNK_BYTES {
            let (head, body) = chunk(raw, compression);
            (Codec::Chunked, head, body)
        } else {
            match compress(&raw, compression) {
                Some(compressed) => (Codec::Zstd, Bytes::new(), Bytes::from(compressed)),
                None => (Codec::Raw, Bytes::new(), raw),
            }
        };
        let covered = if codec == Codec::Chunked { &head } else { &body };
        let crc = value_crc(key, codec, value_bytes, expires, covered);
        Self { codec, crc, value_bytes, expires, head, body }
    }

    /// Returns the stored length in bytes, without the header and key of the record.
    #[must_use]
    pub fn stored_bytes(&self) -> usize {
        self.head.len() + self.body.len()
    }

    /// Splits the stored bytes into head and body, and verifies all checksums.
    pub(crate) fn parse(
        key: &[u8],
        codec: u8,
        crc: u32,
        value_bytes: u64,
        expires: Expiry,
        stored: Bytes,
    ) -> Result<Self, String> {
        let codec = Codec::try_from(codec).map_err(|e| e.to_string())?;
        let head_len = match codec {
            Codec::Raw | Codec::Zstd | Codec::Parts => 0,
            Codec::Chunked => chunk_head_len(&stored).ok_or("chunk table is cut short")?,
        };
        let mut body = stored;
        if body.len() < head_len {
            return Err("chunk table is cut short".into());
        }
        let head = body.split_to(head_len);
        let value = Self { codec, crc, value_bytes, expires, head, body };
        value.verify(key)?;
        Ok(value)
    }

    /// Verifies the checksums of the value and of its chunks.
    pub fn verify(&self, key: &[u8]) -> Result<(), String> {
        let covered = if self.codec == Codec::Chunked { &self.head } else { &self.body };
        let crc = value_crc(key, self.codec, self.value_bytes, self.expires, covered);
        if crc != self.crc {
            return Err("value checksum does not match".into());
        }
        // The chunk count in the head determines where a later read splits the stored bytes into head and
        // body. So the count must match the length of the head.
        let head_bytes = if self.codec == Codec::Chunked { chunk_head_len(&self.head) } else { Some(0) };
        if head_bytes != Some(self.head.len()) {
            return Err("the chunk table has another length than it says".into());
        }
        if self.codec == Codec::Parts {
            let is_whole = PartList::decode(&self.body)?.value_bytes() == self.value_bytes;
            return if is_whole {
                Ok(())
            } else {
                Err("the parts have another length than the value".into())
            };
        }
        if self.codec != Codec::Chunked && self.value_bytes > CHUNK_BYTES as u64 {
            return Err("a value of this length should be in chunks".into());
        }
        if self.codec == Codec::Raw && self.body.len() as u64 != self.value_bytes {
            return Err("value length does not match".into());
        }
        if self.codec == Codec::Chunked {
            for chunk in self.chunks()? {
                chunk.verify_stored(chunk.stored_in(&self.body)?)?;
            }
        }
        Ok(())
    }

    /// Returns the whole value, uncompressed. Its checksum was verified when it was read.
    pub fn decode(&self) -> Result<Bytes, String> {
        match self.codec {
            Codec::Raw => Ok(self.body.clone()),
            Codec::Parts => Err("the record lists the parts of a value, and does not have its bytes".into()),
            Codec::Zstd => decompress(&self.body, self.value_bytes).map(Bytes::from),
            Codec::Chunked => {
                let chunks = self.chunks()?;
                if chunks.iter().all(|c| !c.zstd) {
                    return Ok(self.body.clone());
                }
                let mut out = Vec::new();
                for chunk in chunks {
                    let start = out.len();
                    out.resize(start + chunk.value_bytes, 0);
                    chunk.decode_into(chunk.stored_in(&self.body)?, 0, out.split_at_mut(start).1)?;
                }
                Ok(out.into())
            }
        }
    }

    /// Returns the names of the parts; `None` if the record has the value itself, or was not verified and is damaged.
    #[must_use]
    pub fn part_list(&self) -> Option<PartList> {
        (self.codec == Codec::Parts).then(|| PartList::decode(&self.body).ok()).flatten()
    }

    fn chunks(&self) -> Result<Vec<Chunk>, String> {
        let chunks = parse_chunks(&self.head, self.value_bytes)?;
        let end = chunks.last().map_or(0, |c| c.at + c.stored);
        if end != self.body.len() {
            return Err(format!("chunks end at {end}, the value at {}", self.body.len()));
        }
        Ok(chunks)
    }
}

/// Location and encoding of one chunk.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Chunk {
    /// Offset of the chunk in the uncompressed value.
    pub value_offset: u64,
    /// Uncompressed length.
    pub value_bytes: usize,
    /// Offset of the chunk's stored bytes in the body.
    pub at: usize,
    /// Stored length.
    pub stored: usize,
    zstd: bool,
    crc: u32,
}

impl Chunk {
    /// Returns true if the chunk is not compressed.
    pub(crate) fn is_raw(&self) -> bool {
        !self.zstd
    }

    /// Returns the stored bytes of the chunk, as a part of the value's body.
    fn stored_in<'a>(&self, body: &'a [u8]) -> Result<&'a [u8], String> {
        body.get(self.at..self.at + self.stored).ok_or_else(|| "chunk lies beyond the value".into())
    }

    /// Verifies the checksum of the chunk. `stored` has only the stored bytes of this chunk.
    pub(crate) fn verify_stored(&self, stored: &[u8]) -> Result<(), String> {
        if crc32fast::hash(stored) == self.crc {
            return Ok(());
        }
        Err(format!("checksum of the chunk at {} does not match", self.value_offset))
    }

    /// Returns the bytes of the chunk that belong to this range of the value, as offsets in the chunk.
    pub(crate) fn part_in(&self, range: &Range<u64>) -> Range<usize> {
        let in_chunk =
            |offset: u64| offset.saturating_sub(self.value_offset).min(self.value_bytes as u64) as usize;
        in_chunk(range.start)..in_chunk(range.end)
    }

    /// Verifies the chunk, and fills `out` with its uncompressed bytes from offset `from` on. `stored` has only the
    /// stored bytes of this chunk.
    pub(crate) fn decode_into(&self, stored: &[u8], from: usize, out: &mut [u8]) -> Result<(), String> {
        self.verify_stored(stored)?;
        if self.zstd && out.len() == self.value_bytes {
            return decompress_with(out.len() as u64, |zstd| zstd.decompress_to_buffer(stored, out));
        }
        let decompressed = self.zstd.then(|| decompress(stored, self.value_bytes as u64)).transpose()?;
        let part = decompressed.as_deref().unwrap_or(stored).get(from..from + out.len());
        out.copy_from_slice(part.ok_or("a part lies beyond its chunk")?);
        Ok(())
    }
}

/// Returns the length of the chunk table at the start of `stored`; `None` if not even its count is there.
pub(crate) fn chunk_head_len(stored: &[u8]) -> Option<usize> {
    let count = u32::from_le_bytes(*stored.first_chunk::<4>()?);
    (count as usize).checked_mul(CHUNK_ENTRY)?.checked_add(CHUNK_HEAD)
}

pub(crate) fn parse_chunks(head: &[u8], value_bytes: u64) -> Result<Vec<Chunk>, String> {
    let (fixed, entries) = head.split_at_checked(CHUNK_HEAD).ok_or("chunk table is cut short")?;
    let chunk_bytes = u64::from(read_u32(fixed, 4));
    if !(1..=CHUNK_BYTES as u64).contains(&chunk_bytes) {
        return Err("chunks are too long, or empty".into());
    }
    let expected = value_bytes.div_ceil(chunk_bytes);
    if expected != (entries.len() / CHUNK_ENTRY) as u64 || entries.len() % CHUNK_ENTRY != 0 {
        return Err("chunk table does not fit the value's length".into());
    }
    let (mut at, mut value_offset) = (0usize, 0u64);
    let mut chunks = Vec::with_capacity(entries.len() / CHUNK_ENTRY);
    for entry in entries.chunks_exact(CHUNK_ENTRY) {
        let (length_and_bit, crc) = (read_u32(entry, 0), read_u32(entry, 4));
        let zstd = length_and_bit & ZSTD_BIT != 0;
        let stored = (length_and_bit & !ZSTD_BIT) as usize;
        let length = chunk_bytes.min(value_bytes - value_offset) as usize;
        if !zstd && stored != length {
            return Err("length of a raw chunk does not match".into());
        }
        chunks.push(Chunk { value_offset, value_bytes: length, at, stored, zstd, crc });
        at += stored;
        value_offset += length as u64;
    }
    Ok(chunks)
}

/// Returns the checksum of a value. `covered` is the head of a chunked value, or the body of any other. The
/// checksum covers the expiry only if there is one.
pub(crate) fn value_crc(key: &[u8], codec: Codec, value_bytes: u64, expires: Expiry, covered: &[u8]) -> u32 {
    let mut crc = new_crc();
    crc.update(key);
    // One update for all fields: each call costs as much as several bytes.
    let mut fields = [codec as u8; 13];
    fields[1..9].copy_from_slice(&value_bytes.to_le_bytes());
    fields[9..].copy_from_slice(&expires.stored().to_le_bytes());
    crc.update(if expires == Expiry::NEVER { &fields[..9] } else { &fields });
    crc.update(covered);
    crc.finalize()
}

/// Returns an empty CRC32. A new hasher would ask each time which instructions the processor has.
#[inline]
pub(crate) fn new_crc() -> crc32fast::Hasher {
    static EMPTY: LazyLock<crc32fast::Hasher> = LazyLock::new(crc32fast::Hasher::new);
    EMPTY.clone()
}

/// Returns chunk table and body of a large value. If no chunk is compressed, the body is `raw` itself.
fn chunk(raw: Bytes, compression: &Compression) -> (Bytes, Bytes) {
    let compressed: Vec<Option<Vec<u8>>> =
        raw.chunks(CHUNK_BYTES).map(|c| compress(c, compression)).collect();
    let mut head = Vec::with_capacity(CHUNK_HEAD + CHUNK_ENTRY * compressed.len());
    head.extend_from_slice(&(compressed.len() as u32).to_le_bytes());
    head.extend_from_slice(&(CHUNK_BYTES as u32).to_le_bytes());
    let all_raw = compressed.iter().all(Option::is_none);
    let mut body = Vec::new();
    for (chunk, compressed) in raw.chunks(CHUNK_BYTES).zip(&compressed) {
        let (stored, flag): (&[u8], u32) = match compressed {
            Some(compressed) => (compressed, ZSTD_BIT),
            None => (chunk, 0),
        };
        head.extend_from_slice(&(stored.len() as u32 | flag).to_le_bytes());
        head.extend_from_slice(&crc32fast::hash(stored).to_le_bytes());
        if !all_raw {
            body.extend_from_slice(stored);
        }
    }
    (Bytes::from(head), if all_raw { raw } else { Bytes::from(body) })
}

/// Returns the compressed bytes, or `None` if compression saves less than an eighth. From 4 KiB on, a sample
/// of the start and the middle is compressed first, so that incompressible values cost little time.
fn compress(raw: &[u8], compression: &Compression) -> Option<Vec<u8>> {
    const SAMPLED_VALUE_BYTES_MIN: usize = 4 << 10;
    let level = compression.level?;
    if raw.len() < compression.bytes_min {
        return None;
    }
    if raw.len() >= SAMPLED_VALUE_BYTES_MIN {
        let half_sample = (raw.len() / 16).clamp(512, 2 << 10);
        let middle = raw.len() / 2;
        let sample = [raw.get(..half_sample)?, raw.get(middle..middle + half_sample)?].concat();
        // The whole value has more repetitions than the sample. So it is worth a try if the sample shrinks at all.
        if !with_compressed(&sample, level, |compressed| compressed.len() < sample.len())? {
            return None;
        }
    }
    let saves_enough = |compressed: &[u8]| compressed.len() < raw.len() - raw.len() / 8;
    with_compressed(raw, level, |compressed| saves_enough(compressed).then(|| compressed.to_vec()))?
}

thread_local! {
    /// A new zstd context costs more time than the compression of a small value. So each thread keeps a
    /// compressor with its buffer, and a decompressor.
    static COMPRESSOR: RefCell<Option<ThreadCompressor>> = const { RefCell::new(None) };
    static DECOMPRESSOR: RefCell<Option<zstd::bulk::Decompressor<'static>>> = const { RefCell::new(None) };
}

struct ThreadCompressor {
    level: i32,
    zstd: zstd::bulk::Compressor<'static>,
    compressed: Vec<u8>,
}

/// Compresses `raw` and passes the result to `f`. Returns `None` if zstd fails.
fn with_compressed<T>(raw: &[u8], level: i32, f: impl FnOnce(&[u8]) -> T) -> Option<T> {
    COMPRESSOR.with_borrow_mut(|kept| {
        let compressor = match kept {
            Some(compressor) if compressor.level == level => compressor,
            other => {
                let zstd = zstd::bulk::Compressor::new(level).ok()?;
                other.insert(ThreadCompressor { level, zstd, compressed: Vec::new() })
            }
        };
        compressor.compressed.clear();
        compressor.compressed.reserve(zstd::zstd_safe::compress_bound(raw.len()));
        compressor.zstd.compress_to_buffer(raw, &mut compressor.compressed).ok()?;
        Some(f(&compressor.compressed))
    })
}

fn decompress(compressed: &[u8], value_bytes: u64) -> Result<Vec<u8>, String> {
    // Damaged data cannot use too much memory: `value_bytes` comes from a verified header, and zstd does not
    // write more than that.
    let mut raw = Vec::with_capacity(value_bytes as usize);
    decompress_with(value_bytes, |zstd| zstd.decompress_to_buffer(compressed, &mut raw))?;
    Ok(raw)
}

/// Runs `decompress`, which must return the length `value_bytes`, with the decompressor of this thread.
fn decompress_with(
    value_bytes: u64,
    decompress: impl FnOnce(&mut zstd::bulk::Decompressor<'static>) -> std::io::Result<usize>,
) -> Result<(), String> {
    let length = DECOMPRESSOR.with_borrow_mut(|kept| {
        let zstd = match kept {
            Some(zstd) => zstd,
            none => none.insert(zstd::bulk::Decompressor::new()?),
        };
        decompress(zstd)
    });
    let length = length.map_err(|e| format!("zstd: {e}"))?;
    if length as u64 != value_bytes {
        return Err(format!("decompresses to {length} bytes instead of {value_bytes}"));
    }
    Ok(())
}

fn read_u32(bytes: &[u8], at: usize) -> u32 {
    bytes.get(at..at + 4).and_then(|b| b.try_into().ok()).map_or(0, u32::from_le_bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(len: usize) -> Bytes {
        (0..len).map(|i| b"abcdefgh 0123"[i % 13]).collect::<Vec<_>>().into()
    }

    /// Returns incompressible bytes, from a linear congruential generator.
    fn noise(len: usize) -> Bytes {
        let mut x = 9u64;
        let mut next = || {
            x = x.wrapping_mul(6364136223846793005).wrapping_add(1442695040888963407);
            (x >> 56) as u8
        };
        (0..len).map(|_| next()).collect::<Vec<_>>().into()
    }

    fn stored(value: &StoredValue) -> Bytes {
        [&value.head[..], &value.body[..]].concat().into()
    }

    #[test]
    fn values_of_any_length_and_content_round_trip() {
        for raw in [0, 1, 511, 512, 5000, CHUNK_BYTES, CHUNK_BYTES + 1, 3 * CHUNK_BYTES + 7]
            .into_iter()
            .flat_map(|n| [text(n), noise(n)])
        {
            let value = StoredValue::new(b"k", raw.clone(), &Compression::default());
            let again = StoredValue::parse(
                b"k",
                value.codec as u8,
                value.crc,
                value.value_bytes,
                value.expires,
                stored(&value),
            )
            .unwrap();
            assert_eq!(again, value);
            assert_eq!(again.decode().unwrap(), raw);
        }
    }

    #[test]
    fn compresses_only_if_that_saves_space() {
        let compression = Compression::default();
        assert_eq!(StoredValue::new(b"k", text(10_000), &compression).codec, Codec::Zstd);
        assert_eq!(StoredValue::new(b"k", noise(10_000), &compression).codec, Codec::Raw);
        let too_short = text(compression.bytes_min - 1);
        assert_eq!(StoredValue::new(b"k", too_short, &compression).codec, Codec::Raw);
        let never = Compression { level: None, ..compression };
        assert_eq!(StoredValue::new(b"k", text(10_000), &never).codec, Codec::Raw);
    }

    #[test]
    fn any_flipped_bit_is_noticed() {
        // One value for each codec: raw, zstd and chunked.
        for raw in [noise(700), text(900), text(CHUNK_BYTES + 300)] {
            let value = StoredValue::new(b"key", raw, &Compression::default());
            let bytes = stored(&value);
            let parse = |key: &[u8], codec: u8, value_bytes: u64, bytes: Bytes| {
                StoredValue::parse(key, codec, value.crc, value_bytes, Expiry::NEVER, bytes)
            };
            assert!(parse(b"kez", value.codec as u8, value.value_bytes, bytes.clone()).is_err());
            assert!(parse(b"key", value.codec as u8, value.value_bytes + 1, bytes.clone()).is_err());
            for codec in (0..=3).filter(|c| *c != value.codec as u8) {
                assert!(parse(b"key", codec, value.value_bytes, bytes.clone()).is_err());
            }
            for bit in 0..bytes.len() * 8 {
                let mut flipped = bytes.to_vec();
                flipped[bit / 8] ^= 1 << (bit % 8);
                assert!(parse(b"key", value.codec as u8, value.value_bytes, flipped.into()).is_err());
            }
        }
    }
}
