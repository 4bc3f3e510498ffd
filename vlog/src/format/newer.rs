//! Finds what a newer version has written.

use super::header::GroupHeader;
use super::record::{OpHeader, has_unknown_vote_flags, peek, record_crc};
use super::{Fields, GROUP_HEADER_BYTES, RECORD_HEADER_BYTES, kind, op, payload};
use crate::value::Codec;

/// Distinguishes data of a newer version from a torn write. This version can read neither. Recovery cuts off a torn
/// write, but must never cut off newer data.
///
/// Returns a text that names the first thing in a group that this version does not know, such as a record kind. `None`
/// if the group is damaged, or if this version knows all of it. `bytes` are the group with its header, without padding.
pub(crate) fn find_unknown(header: &GroupHeader, bytes: &[u8]) -> Option<String> {
    let (mut digest, mut at) = (crc32fast::Hasher::new(), GROUP_HEADER_BYTES as usize);
    let mut found = header.has_unknown.then(|| "a field of the group".to_owned());
    for _ in 0..header.records {
        let rest = bytes.get(at..)?;
        let (length, crc) = peek(rest).filter(|(length, _)| *length >= RECORD_HEADER_BYTES)?;
        let record = rest.get(..length as usize)?;
        digest.update(&crc.to_le_bytes());
        if found.is_none() && is_intact(record, crc) {
            found = unknown_record(record);
        }
        at += record.len();
    }
    let is_whole = at == bytes.len() && digest.finalize() == header.records_crc;
    found.filter(|_| is_whole)
}

/// Returns true if the checksum of the record matches. Depending on the record kind, this checksum covers the
/// body, or only the headers of the operations in it. For an unknown kind, either may match.
fn is_intact(record: &[u8], crc: u32) -> bool {
    let Some((head, body)) = record.split_at_checked(RECORD_HEADER_BYTES as usize) else { return false };
    let (mut op_crcs, mut rest) = (Vec::new(), body);
    while let Ok((header, _)) = OpHeader::decode(rest) {
        op_crcs.push(header.crc);
        rest = usize::try_from(header.record_bytes()).ok().and_then(|at| rest.get(at..)).unwrap_or_default();
    }
    crc == record_crc(head, std::iter::empty(), body) || crc == record_crc(head, op_crcs.into_iter(), &[])
}

fn unknown_record(record: &[u8]) -> Option<String> {
    let f = Fields(record);
    let ops = || unknown_op(f.u16(2)?, record.get(RECORD_HEADER_BYTES as usize..)?);
    match f.u8(0)? {
        kind::ENTRY => match f.u8(1)? {
            payload::BLANK | payload::MEMBERSHIP => None,
            payload::OPS => ops(),
            other => Some(format!("payload kind {other}")),
        },
        kind::VALUES => ops(),
        kind::VOTE => has_unknown_vote_flags(f.u8(1)?).then(|| "a flag of a vote".into()),
        kind::TRUNCATE | kind::FOOTER => None,
        other => Some(format!("record kind {other}")),
    }
}

fn unknown_op(count: u16, body: &[u8]) -> Option<String> {
    let mut at = 0usize;
    for _ in 0..count {
        let rest = body.get(at..)?;
        let (header, _) = OpHeader::decode(rest).ok()?;
        if !(op::PUT..=op::LAST).contains(&header.kind) {
            return Some(format!("operation kind {}", header.kind));
        }
        if header.has_unknown {
            return Some("a flag of an operation".into());
        }
        if header.kind == op::PUT && Codec::try_from(header.codec).is_err() {
            return Some(format!("codec {}", header.codec));
        }
        at = at.checked_add(usize::try_from(header.record_bytes()).ok()?)?;
    }
    None
}
