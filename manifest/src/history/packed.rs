//! Format of a packed history file: a header, and compressed blocks of change-sets.

use std::io;

use kv_vfs::{frame, varint};

use super::jobs::JobRecord;
use crate::format::PAYLOAD_BYTES_MAX;

/// First bytes of a packed file.
pub(super) const FILE_MAGIC: [u8; 8] = *b"KVHISTRY";
/// Format version that this program writes and reads.
pub(super) const VERSION: u64 = 1;
/// Length of the header in bytes.
pub(super) const HEADER_BYTES: u64 = (FILE_MAGIC.len() + frame::HEADER + 6 * 8) as u64;
/// First bytes of a block. The rest has the layout of a manifest's frame.
pub(super) const BLOCK_MAGIC: [u8; 4] = *b"KVHB";
/// Limit for the contents of a block in bytes. Limits the memory of a reader.
const CONTENTS_BYTES_MAX: u64 = 2 * PAYLOAD_BYTES_MAX as u64;
const ZSTD_LEVEL: i32 = 3;

/// Start of a packed file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct PackedHeader {
    pub(super) incarnation: u64,
    /// Number of the first change-set; 0 if there is none.
    pub(super) first_number: u64,
    /// Time of the first change-set.
    pub(super) first_ms: u64,
    /// Time at which the file was written. The next manifest began before that.
    pub(super) packed_ms: u64,
    /// Length of the file.
    pub(super) bytes: u64,
}

impl PackedHeader {
    pub(super) fn encode(&self) -> Vec<u8> {
        let fields =
            [VERSION, self.incarnation, self.first_number, self.first_ms, self.packed_ms, self.bytes];
        let mut out = FILE_MAGIC.to_vec();
        frame::encode(fields.map(u64::to_le_bytes).as_flattened(), &mut out);
        out
    }

    /// Returns the version and the header; `None` if the bytes do not begin with an intact header.
    pub(super) fn decode(bytes: &[u8]) -> Option<(u64, Self)> {
        let (payload, _) = frame::decode(bytes.strip_prefix(&FILE_MAGIC)?, HEADER_BYTES as u32).ok()?;
        let [version, incarnation, first_number, first_ms, packed_ms, bytes] = numbers(payload)?;
        Some((version, Self { incarnation, first_number, first_ms, packed_ms, bytes }))
    }
}

/// Decodes exactly `N` numbers of 8 bytes.
pub(super) fn numbers<const N: usize>(bytes: &[u8]) -> Option<[u64; N]> {
    let (fields, []) = bytes.as_chunks::<8>() else { return None };
    Some(<[[u8; 8]; N]>::try_from(fields).ok()?.map(u64::from_le_bytes))
}

/// Appends an encoded change-set and its job to the contents of a block.
pub(super) fn put_entry(contents: &mut Vec<u8>, change_set: &[u8], job: Option<JobRecord>) {
    varint::put_bytes(contents, change_set);
    varint::put_bytes(contents, &job.map(JobRecord::packed).unwrap_or_default());
}

/// Decodes what [`put_entry`] has appended. Also returns the bytes after it.
pub(super) fn get_entry(contents: &[u8]) -> Option<(&[u8], Option<JobRecord>, &[u8])> {
    let (change_set, rest) = varint::get_bytes(contents)?;
    let (job, rest) = varint::get_bytes(rest)?;
    Some((change_set, JobRecord::unpack(job), rest))
}

/// Returns the block with these contents.
pub(super) fn encode_block(contents: &[u8]) -> io::Result<Vec<u8>> {
    let mut payload = Vec::new();
    varint::put(&mut payload, contents.len() as u64);
    payload.extend(zstd::bulk::compress(contents, ZSTD_LEVEL)?);
    let mut block = BLOCK_MAGIC.to_vec();
    frame::encode(&payload, &mut block);
    Ok(block)
}

/// Returns the contents of the block with this payload.
pub(super) fn decode_block(payload: &[u8]) -> Option<Vec<u8>> {
    let (length, compressed) = varint::get(payload).filter(|(length, _)| *length <= CONTENTS_BYTES_MAX)?;
    zstd::bulk::decompress(compressed, usize::try_from(length).ok()?).ok()
}
