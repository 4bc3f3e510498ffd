//! Stored form of values, and their expiry. A value is compressed if that saves space, and in chunks if large. The
//! checksum is computed once, before the value is written for the first time. Replication and GC copy it with the value.
//!
//! ```text
//! raw, zstd, parts:
//!             body
//!             value CRC = crc(key, codec, uncompressed length, expiry, body)
//! chunked:    head = the chunk table, body = the chunks (`chunks.rs`)
//!             value CRC = crc(key, codec, uncompressed length, expiry, head)
//! ```

use std::ops::Range;
use std::sync::LazyLock;
use std::time::Duration;

use bytes::Bytes;

use crate::chunks::{self, CHUNK_BYTES, ChunkLength, ChunkTable};
use crate::compression::{Compression, compress, decompress};
use crate::parts::PartList;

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
        Self::encode(key, raw, compression, expires, ChunkLength::Fitting)
    }

    /// Returns each stored form that this or an earlier version gives a value under these rules.
    #[doc(hidden)]
    pub fn all_forms(
        key: &[u8],
        raw: &Bytes,
        compression: Compression,
        expires: Expiry,
    ) -> impl Iterator<Item = Self> {
        let lengths = [ChunkLength::Fitting, ChunkLength::Long].into_iter();
        lengths.map(move |length| Self::encode(key, raw.clone(), &compression, expires, length))
    }

    fn encode(
        key: &[u8],
        raw: Bytes,
        compression: &Compression,
        expires: Expiry,
        length: ChunkLength,
    ) -> Self {
        let value_bytes = raw.len() as u64;
        let (codec, head, body) = if raw.len() > CHUNK_BYTES {
            let (head, body) = chunks::encode(raw, compression, length);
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
            Codec::Chunked => chunks::table_bytes_of(&stored).ok_or("chunk table is cut short")?,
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
        let head_bytes =
            if self.codec == Codec::Chunked { chunks::table_bytes_of(&self.head) } else { Some(0) };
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
            self.chunk_table()?.verify(&(0..self.value_bytes), &self.body)?;
        }
        Ok(())
    }

    /// Returns the whole value, uncompressed. Its checksum was verified when it was read.
    pub fn decode(&self) -> Result<Bytes, String> {
        match self.codec {
            Codec::Raw => Ok(self.body.clone()),
            Codec::Parts => Err("the record lists the parts of a value, and does not have its bytes".into()),
            Codec::Zstd => decompress(&self.body, self.value_bytes).map(Bytes::from),
            Codec::Chunked => self.chunk_table()?.decode_all(&self.body),
        }
    }

    /// Returns a range of a value in chunks, verified and uncompressed. It may be a slice of the body.
    #[doc(hidden)]
    pub fn decode_range(&self, range: &Range<u64>) -> Result<Bytes, String> {
        let table = self.chunk_table()?;
        let in_body = |offset: u64| (offset as usize).saturating_sub(self.head.len());
        let stored = table.stored_range(range);
        let stored = self.body.slice(in_body(stored.start)..in_body(stored.end));
        table.verify(range, &stored)?;
        table.decode(range, &stored)
    }

    /// Returns the names of the parts; `None` if the record has the value itself, or was not verified and is damaged.
    #[must_use]
    pub fn part_list(&self) -> Option<PartList> {
        (self.codec == Codec::Parts).then(|| PartList::decode(&self.body).ok()).flatten()
    }

    fn chunk_table(&self) -> Result<ChunkTable, String> {
        ChunkTable::parse(&self.head, self.value_bytes, self.stored_bytes() as u64)
    }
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
