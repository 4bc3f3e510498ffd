//! Completes the pieces of an input to the file of `docs/dev/format/segment.md`: computes lengths, padding and checksums.

use kv_fuzz::{crc, put, u32_at};
use kv_vfs::BLOCK;
use kv_vlog::format::{kind, op, payload};
use kv_vlog::{Codec, seq_of};

const GROUP_HEAD: usize = 96;
const RECORD_HEAD: usize = 32;
const OP_HEAD: usize = 40;

/// Returns the file. If `is_linked`, the groups also get the identity of the segment, and operations their numbers.
pub fn encode(header: &[u8], groups: &[&[u8]], is_linked: bool) -> Option<Vec<u8>> {
    let mut file = header.to_vec();
    file.resize(BLOCK, 0);
    let mut previous = crc(&[&file[..12], &file[16..]]);
    put(&mut file, 12, &previous);
    for (number, group) in (0u32..).zip(groups) {
        let mut group = group.to_vec();
        let (used, length) = (group.len(), group.len().next_multiple_of(BLOCK));
        let (head, mut rest) = group.split_at_mut_checked(GROUP_HEAD)?;
        let mut crcs = Vec::new();
        while let Some(record) =
            u32_at(rest, 4).and_then(|bytes| rest.split_off_mut(..bytes.clamp(RECORD_HEAD, used)))
        {
            crcs.extend(seal_record(record, is_linked));
        }
        if is_linked {
            for (to, from) in [(8, 48..56), (16, 64..68), (24, 72..80), (84, 32..40)] {
                put(head, to, &file[from]);
            }
            for (at, field) in
                [(20, number), (32, length as u32), (36, used as u32), (76, crcs.len() as u32 / 4)]
            {
                put(head, at, &field.to_le_bytes());
            }
        }
        put(head, 72, &previous);
        put(head, 80, &crc(&[&crcs]));
        previous = crc(&[&head[8..]]);
        put(head, 4, &previous);
        group.resize(length, 0);
        file.extend(group);
    }
    Some(file)
}

fn seal_record(record: &mut [u8], is_linked: bool) -> [u8; 4] {
    let (head, mut body) = record.split_at_mut(RECORD_HEAD);
    let index = u64::from_le_bytes(*head.last_chunk().unwrap());
    let mut covered = Vec::new();
    match (head[0], head[1]) {
        (kind::ENTRY, payload::OPS) | (kind::VALUES, _) => {
            let seqs =
                (0..=u16::MAX).map(|op| (is_linked && head[0] == kind::ENTRY).then(|| seq_of(index, op)));
            covered.extend(seqs.map_while(|seq| seal_op(&mut body, seq)).flatten());
        }
        (kind::ENTRY, payload::BLANK) | (kind::VOTE | kind::TRUNCATE, _) => {}
        (kind, _) => {
            if kind == kind::FOOTER {
                seal_footer(body);
            }
            covered.extend_from_slice(body);
        }
    }
    let crc = crc(&[&head[..8], &head[12..], &covered]);
    put(head, 8, &crc);
    crc
}

/// Takes the next operation from `body`.
fn seal_op(body: &mut &mut [u8], seq: Option<u64>) -> Option<[u8; 4]> {
    let head = body.split_off_mut(..OP_HEAD)?;
    let key = body.split_off_mut(..u32_at(head, 8)?)?;
    let stored = body.split_off_mut(..u32_at(head, 12)?.min(body.len()))?;
    if let Some(seq) = seq {
        put(head, 24, &seq.to_le_bytes());
    }
    if head[4] == op::PUT {
        let table_bytes = if head[5] == Codec::Chunked as u8 { seal_chunks(stored) } else { None };
        let expiry = if head[36..] == [0; 4] { &[] } else { &head[36..] };
        let crc =
            crc(&[key, &head[5..6], &head[16..24], expiry, &stored[..table_bytes.unwrap_or(stored.len())]]);
        put(head, 32, &crc);
    }
    let crc = crc(&[&head[4..], key]);
    put(head, 0, &crc).map(|()| crc)
}

/// Returns the length of the chunk table.
fn seal_chunks(stored: &mut [u8]) -> Option<usize> {
    let (table, mut chunks) = stored.split_at_mut_checked(8 + 8 * u32_at(stored, 0)?)?;
    for entry in table[8..].chunks_mut(8) {
        let Some(chunk) = chunks.split_off_mut(..u32_at(entry, 0)? & !(1 << 31)) else { break };
        put(entry, 4, &crc(&[chunk]));
    }
    Some(table.len())
}

/// Seals the head and the pages. Bytes 4 to 7 are the length of the head in a remap, and 0 in a log with low indexes.
fn seal_footer(mut body: &mut [u8]) -> Option<()> {
    let mut lengths = match u32_at(body, 4)? {
        head_bytes if (12..=body.len()).contains(&head_bytes) => {
            let entries =
                (8..head_bytes.saturating_sub(16)).step_by(16).filter_map(|at| u32_at(body, at + 8));
            Vec::from_iter([head_bytes].into_iter().chain(entries.map(|entries| entries * 8 + 4)))
        }
        _ => vec![36 + 16 * u32_at(body, 12)?],
    };
    lengths.push(usize::MAX);
    for length in lengths {
        let (covered, place) = body.split_off_mut(..length.min(body.len()))?.split_last_chunk_mut()?;
        *place = crc(&[covered]);
    }
    Some(())
}
