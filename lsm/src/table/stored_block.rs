//! Blocks as they are stored in the file.
//!
//! Blocks of all kinds are stored as `[codec u8][uncompressed length u32][crc u32][stored bytes]`. The CRC
//! also covers the table's id and the block's offset, which are not stored. So an intact block at a wrong
//! offset, or in a wrong file, has a wrong CRC. A misdirected write can cause this.

use std::cell::RefCell;
use std::io;

use bytes::Bytes;
use kv_vfs::AlignedBuf;
use zstd::bulk::{Compressor, Decompressor};

use super::format::{
    BLOCK_BYTES_MAX, BLOCK_HEADER_BYTES, BlockCodec, BlockHandle, COMPRESSED_BLOCK_BYTES_MAX,
};

/// Error that does not mean damage: the block may be decompressed later.
pub(super) const NO_MEMORY: &str = "no memory to decompress the block";

/// Encodes the blocks of one table.
pub(super) struct BlockEncoder {
    table_id: u64,
    zstd: Option<Compressor<'static>>,
    compressed: Vec<u8>,
}

impl BlockEncoder {
    pub(super) fn new(table_id: u64, compression_level: Option<i32>) -> io::Result<Self> {
        let zstd = compression_level.map(Compressor::new).transpose()?;
        Ok(Self { table_id, zstd, compressed: Vec::new() })
    }

    /// Appends `raw` to `out` as a block for `offset` in the file. The block is compressed if that saves more
    /// than an eighth.
    pub(super) fn encode(
        &mut self,
        raw: &[u8],
        offset: u64,
        out: &mut AlignedBuf,
    ) -> io::Result<BlockHandle> {
        assert!(raw.len() <= BLOCK_BYTES_MAX, "a block of {} bytes", raw.len());
        let (codec, stored) = match &mut self.zstd {
            Some(zstd) if raw.len() <= COMPRESSED_BLOCK_BYTES_MAX => {
                self.compressed.clear();
                self.compressed.reserve(zstd::zstd_safe::compress_bound(raw.len()));
                zstd.compress_to_buffer(raw, &mut self.compressed)?;
                let saves_enough = self.compressed.len() + raw.len() / 8 < raw.len();
                if saves_enough { (BlockCodec::Zstd, &*self.compressed) } else { (BlockCodec::Raw, raw) }
            }
            _ => (BlockCodec::Raw, raw),
        };
        let raw_len = raw.len() as u32;
        out.extend_from_slice(&[codec as u8]);
        out.extend_from_slice(&raw_len.to_le_bytes());
        out.extend_from_slice(&crc(self.table_id, offset, codec as u8, raw_len, stored).to_le_bytes());
        out.extend_from_slice(stored);
        Ok(BlockHandle { offset, len: (BLOCK_HEADER_BYTES + stored.len()) as u32 })
    }
}

/// Appends a gap to `out`: a block for `offset` in the file, in place of lost versions. `known` describes
/// their keys.
pub(super) fn put_gap(table_id: u64, offset: u64, known: &[u8], out: &mut AlignedBuf) -> BlockHandle {
    let (codec, length) = (BlockCodec::Missing as u8, known.len() as u32);
    out.extend_from_slice(&[codec]);
    out.extend_from_slice(&length.to_le_bytes());
    out.extend_from_slice(&crc(table_id, offset, codec, length, known).to_le_bytes());
    out.extend_from_slice(known);
    BlockHandle { offset, len: BLOCK_HEADER_BYTES as u32 + length }
}

/// Returns the contents of a gap; `None` if the block is damaged, or is not a gap.
pub(super) fn gap_contents(block: &Bytes, table_id: u64, offset: u64) -> Option<Bytes> {
    let (header, known) = block.split_first_chunk::<BLOCK_HEADER_BYTES>()?;
    let [codec, a, b, c, d, e, f, g, h] = *header;
    let (length, expected) = (u32::from_le_bytes([a, b, c, d]), u32::from_le_bytes([e, f, g, h]));
    let is_gap = codec == BlockCodec::Missing as u8;
    let is_intact = crc(table_id, offset, codec, length, known) == expected;
    (is_gap && is_intact).then(|| block.slice(BLOCK_HEADER_BYTES..))
}

/// Checks and decompresses the block that was read from `offset`.
///
/// # Errors
/// Description of the damage, or [`NO_MEMORY`].
pub(super) fn decode_block(block: Bytes, table_id: u64, offset: u64) -> Result<Bytes, &'static str> {
    let short = "block is shorter than its header";
    let (header, _) = block.split_first_chunk::<BLOCK_HEADER_BYTES>().ok_or(short)?;
    let [codec, a, b, c, d, e, f, g, h] = *header;
    let (raw_len, expected) = (u32::from_le_bytes([a, b, c, d]), u32::from_le_bytes([e, f, g, h]));
    let stored = block.slice(BLOCK_HEADER_BYTES..);
    if crc(table_id, offset, codec, raw_len, &stored) != expected {
        return Err("checksum of the block does not match");
    }
    let raw_len = raw_len as usize;
    match BlockCodec::from_byte(codec).ok_or("codec of the block is unknown")? {
        BlockCodec::Raw if stored.len() == raw_len => Ok(stored),
        BlockCodec::Raw => Err("length of the block does not match"),
        BlockCodec::Zstd if raw_len > COMPRESSED_BLOCK_BYTES_MAX => Err("compressed block is too long"),
        BlockCodec::Zstd => decompress(&stored, raw_len),
        BlockCodec::Missing => {
            Err("the versions that belong here were lost when an earlier table was damaged")
        }
    }
}

/// Returns the table id below 2^32 for which the checksum of the first block of a table matches.
///
/// A CRC is linear: each bit of the id flips a fixed set of its bits. Gaussian elimination finds the bits of the id whose
/// sets add up to the difference between the stored checksum and that for the id 0.
pub(super) fn implied_table_id(block: &[u8]) -> Option<u64> {
    let (header, stored) = block.split_first_chunk::<BLOCK_HEADER_BYTES>()?;
    let [codec, a, b, c, d, e, f, g, h] = *header;
    let crc_for = |table_id| crc(table_id, 0, codec, u32::from_le_bytes([a, b, c, d]), stored);
    let for_zero = crc_for(0);
    // Bits of the checksum that flip, and the id that flips them. No two have the same highest bit.
    let mut basis: Vec<(u32, u64)> = Vec::new();
    let reduce = |basis: &[(u32, u64)], start: (u32, u64)| {
        basis.iter().fold(start, |(flips, id), (other_flips, other_id)| {
            if flips ^ other_flips < flips { (flips ^ other_flips, id ^ other_id) } else { (flips, id) }
        })
    };
    for id in (0..32).map(|bit| 1u64 << bit) {
        basis.push(reduce(&basis, (crc_for(id) ^ for_zero, id)));
    }
    let (rest, table_id) = reduce(&basis, (u32::from_le_bytes([e, f, g, h]) ^ for_zero, 0));
    (rest == 0).then_some(table_id)
}

fn decompress(stored: &[u8], raw_len: usize) -> Result<Bytes, &'static str> {
    thread_local! {
        static ZSTD: RefCell<Option<Decompressor<'static>>> = const { RefCell::new(None) };
    }
    ZSTD.with_borrow_mut(|zstd| {
        let zstd = match zstd {
            Some(zstd) => zstd,
            None => zstd.insert(Decompressor::new().map_err(|_| NO_MEMORY)?),
        };
        let mut raw = Vec::with_capacity(raw_len);
        let len = zstd.decompress_to_buffer(stored, &mut raw).map_err(|_| "block cannot be decompressed")?;
        if len == raw_len { Ok(Bytes::from(raw)) } else { Err("uncompressed length does not match") }
    })
}

fn crc(table_id: u64, offset: u64, codec: u8, raw_len: u32, stored: &[u8]) -> u32 {
    let mut crc = crc32fast::Hasher::new();
    crc.update(&table_id.to_le_bytes());
    crc.update(&offset.to_le_bytes());
    crc.update(&[codec]);
    crc.update(&raw_len.to_le_bytes());
    crc.update(stored);
    crc.finalize()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Encodes a block for table 7, at offset 100 of the file.
    fn encoded(raw: &[u8], level: Option<i32>) -> Bytes {
        let mut out = AlignedBuf::new();
        let handle = BlockEncoder::new(7, level).unwrap().encode(raw, 100, &mut out).unwrap();
        assert_eq!(handle, BlockHandle { offset: 100, len: out.len() as u32 });
        Bytes::copy_from_slice(&out)
    }

    #[test]
    fn a_block_is_decoded_with_and_without_compression() {
        for raw in [&b""[..], b"x", &[7; 5000]] {
            for level in [None, Some(-1), Some(1), Some(19)] {
                let block = encoded(raw, level);
                assert_eq!(decode_block(block.clone(), 7, 100).unwrap(), raw);
                assert_eq!(block[0] == BlockCodec::Zstd as u8, level.is_some() && raw.len() > 1000);
            }
        }
    }

    #[test]
    fn damaged_and_misplaced_blocks_are_noticed() {
        for block in [encoded(b"some bytes of a block", None), encoded(&[7; 300], Some(-1))] {
            for bit in 0..block.len() * 8 {
                let mut flipped = block.to_vec();
                flipped[bit / 8] ^= 1 << (bit % 8);
                assert!(decode_block(flipped.into(), 7, 100).is_err());
            }
            for cut in 0..block.len() {
                assert!(decode_block(block.slice(..cut), 7, 100).is_err());
            }
            assert!(decode_block(block.clone(), 8, 100).is_err());
            assert!(decode_block(block.clone(), 7, 101).is_err());
        }
    }

    #[test]
    fn wrong_lengths_with_a_valid_checksum_are_refused() {
        // Codecs: 0 is uncompressed, 1 zstd, 2 a gap, 3 unknown.
        for (codec, raw_len, stored) in [
            (0u8, 4u32, &b"abc"[..]),
            (0, u32::MAX, b"abc"),
            (1, u32::MAX, b"abc"),
            (1, 3, b"abc"),
            (2, 3, b"abc"),
            (3, 3, b"abc"),
        ] {
            let mut block = vec![codec];
            block.extend_from_slice(&raw_len.to_le_bytes());
            block.extend_from_slice(&crc(7, 0, codec, raw_len, stored).to_le_bytes());
            block.extend_from_slice(stored);
            assert!(decode_block(block.into(), 7, 0).is_err());
        }
        let compressed_body = zstd::bulk::compress(&[7; 300], 1).unwrap();
        for raw_len in [0u32, 299, 301] {
            let mut block = vec![1];
            block.extend_from_slice(&raw_len.to_le_bytes());
            block.extend_from_slice(&crc(7, 0, 1, raw_len, &compressed_body).to_le_bytes());
            block.extend_from_slice(&compressed_body);
            assert!(decode_block(block.into(), 7, 0).is_err());
        }
    }
}
