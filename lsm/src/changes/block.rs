//! Blocks of the files of changes. `docs/dev/format/changes.md` has the bytes.

use std::ops::Range;

use bytes::{Buf as _, BufMut as _, Bytes};

use crate::key::Seq;

const MAGIC: &[u8; 8] = b"KVCHG002";
/// Length of magic, checksum and five numbers.
const HEAD_BYTES: usize = 52;
/// Blocks begin at multiples of this. So a torn append damages no earlier block, and a reader finds the one after damage.
const ALIGNMENT: usize = 4096;

/// All changes after the sequence number `after` and up to `through`. Both lie between two entries.
#[derive(Clone, Debug)]
pub(super) struct LoggedBlock {
    pub after: Seq,
    pub through: Seq,
    pub changes: Bytes,
}

/// An intact block of a file.
#[derive(Debug)]
pub(super) struct FoundBlock {
    pub block: LoggedBlock,
    /// Wall clock at the append.
    pub written_ms: u64,
    /// Location in the file, with its padding.
    pub bytes: Range<u64>,
}

impl LoggedBlock {
    pub(super) fn encode(&self, incarnation: u64, written_ms: u64) -> Vec<u8> {
        let fields = [self.changes.len() as u64, incarnation, self.after, self.through, written_ms];
        let fields = fields.map(u64::to_le_bytes);
        let mut crc = crc32fast::Hasher::new();
        crc.update(fields.as_flattened());
        crc.update(&self.changes);
        let padded_bytes = (HEAD_BYTES + self.changes.len()).next_multiple_of(ALIGNMENT);
        let mut out = Vec::with_capacity(padded_bytes);
        out.put_slice(MAGIC);
        out.put_u32_le(crc.finalize());
        out.put_slice(fields.as_flattened());
        out.put_slice(&self.changes);
        out.resize(padded_bytes, 0);
        out
    }
}

/// Returns the intact blocks of a file that the store with this incarnation has written.
pub(super) fn intact_blocks(bytes: &Bytes, incarnation: u64) -> Vec<FoundBlock> {
    let mut found = Vec::new();
    let mut offset = 0;
    while offset < bytes.len() {
        let block = block_at(bytes, offset, incarnation);
        offset = block.as_ref().map_or(offset + ALIGNMENT, |block| block.bytes.end as usize);
        found.extend(block);
    }
    found
}

fn block_at(bytes: &Bytes, offset: usize, incarnation: u64) -> Option<FoundBlock> {
    let (crc, covered) = bytes.get(offset..)?.strip_prefix(MAGIC)?.split_first_chunk()?;
    let mut rest = covered;
    let mut number = || rest.try_get_u64_le().ok();
    let [length, owner, after, through, written_ms] = [number()?, number()?, number()?, number()?, number()?];
    let changes = rest.get(..usize::try_from(length).ok()?)?;
    let covered = covered.get(..covered.len() - rest.len() + changes.len())?;
    let end = (offset + HEAD_BYTES + changes.len()).next_multiple_of(ALIGNMENT) as u64;
    let block = LoggedBlock { after, through, changes: bytes.slice_ref(changes) };
    (owner == incarnation && crc32fast::hash(covered).to_le_bytes() == *crc).then_some(FoundBlock {
        block,
        written_ms,
        bytes: offset as u64..end,
    })
}
