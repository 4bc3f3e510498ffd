//! Finds the intact records and operations in a damaged group.
//!
//! A value can have any bytes, also those of a record. So nothing is searched for. A record or an operation is read only
//! at one of these offsets:
//! - directly after a header, an intact record, or an operation whose header is intact;
//! - where a damaged length leads, if the checksum of the group or the record confirms all lengths in it;
//! - where the footer says that an entry or a value begins.

use bytes::Bytes;

use super::inspector::{InspectedGroup, SegmentDamage};
use crate::entry::{
    Entry, KEEP_RULES_KEY, OWNERSHIP_KEY, Op, OpValue, Payload, Pointer, Position, ValueRecord, seq_of,
};
use crate::format::footer::{FooterHead, decode_remap};
use crate::format::record::{self, OpHeader, Parsed};
use crate::format::{Fields, GROUP_HEADER_BYTES, NUMBER_MAX, OP_HEADER_BYTES, RECORD_HEADER_BYTES, kind, op};
use crate::scan::{Record, to_record};
use crate::value::Codec;

const GROUP_HEAD: usize = GROUP_HEADER_BYTES as usize;
const RECORD_HEAD: usize = RECORD_HEADER_BYTES as usize;
const STALE: &str = "old content of the file stands in place of records";

/// Offsets in the file that its footer names, ascending.
#[derive(Debug, Default)]
pub(super) struct RecordStarts {
    entries: Vec<u32>,
    values: Vec<u32>,
}

impl RecordStarts {
    pub(super) fn in_footer(body: &Bytes) -> Self {
        let entries = FooterHead::decode(body).and_then(|head| head.offsets(body)).unwrap_or_default();
        let moves = decode_remap(body).unwrap_or_default();
        let mut starts = Self { entries, values: moves.iter().map(|moved| moved.to).collect() };
        starts.entries.sort_unstable();
        starts.values.sort_unstable();
        starts
    }
}

/// A group that is not intact. Positions of type `usize` count from its start.
pub(super) struct DamagedGroup<'a> {
    /// The group without its padding; without a header, all up to the next valid one. The file may end earlier.
    pub bytes: Bytes,
    /// Length that `bytes` should have.
    pub length: u64,
    pub starts: Option<&'a RecordStarts>,
    /// For a recycled file, the lowest index that the next entry can have. A lost write leaves lower ones in its place.
    pub stale_below: Option<u64>,
    /// The segment, if entries must be whole, with pointers in place of damaged values.
    pub pointers_into: Option<u64>,
    pub found: InspectedGroup,
}

impl DamagedGroup<'_> {
    /// Returns the intact records, and at least one damage. `why` is the reason why the group is not intact.
    pub(super) fn salvage(mut self, why: String) -> InspectedGroup {
        let are_lengths_proven = self.matches_header();
        if are_lengths_proven {
            self.stale_below = None;
        }
        self.found.lacks_records = !are_lengths_proven;
        if self.found.header.is_none() {
            self.add_damage(0, GROUP_HEAD.min(self.length as usize), &why, None);
        }
        let mut at = GROUP_HEAD;
        while at < self.bytes.len() && !self.is_padding(at) {
            let rest = self.bytes.slice(at..);
            let length = record::peek(&rest).map_or(0, |(length, _)| length);
            at = match record::parse(&rest) {
                Ok((parsed, _)) if self.is_current(&parsed) => {
                    let start = self.in_file(at);
                    self.found.records.push((start, length, to_record(parsed, start)));
                    at + length as usize
                }
                Ok(_) => {
                    let next = self.next_start(at, |starts| &starts.entries).unwrap_or(self.bytes.len());
                    self.add_damage(at, next, STALE, None);
                    next
                }
                Err(why) => {
                    let end = are_lengths_proven.then_some(at + length as usize);
                    self.damaged_record(at, end, &why)
                }
            };
        }
        let read = self.bytes.len().max(GROUP_HEAD);
        if (read as u64) < self.length {
            self.add_damage(read, self.length as usize, &why, None);
        }
        if self.found.damage.is_empty() {
            self.add_damage(0, GROUP_HEAD, &why, None);
        }
        self.found
    }

    /// Returns true if the lengths of the records lead to checksums that match the header of the group.
    fn matches_header(&self) -> bool {
        let Some(header) = self.found.header else { return false };
        let mut digest = crc32fast::Hasher::new();
        let mut at = GROUP_HEAD;
        for _ in 0..header.records {
            let record = self.bytes.get(at..).and_then(record::peek);
            let Some((length, crc)) = record.filter(|(length, _)| *length >= RECORD_HEADER_BYTES) else {
                return false;
            };
            digest.update(&crc.to_le_bytes());
            at += length as usize;
        }
        at == header.used as usize && at <= self.bytes.len() && digest.finalize() == header.records_crc
    }

    fn is_padding(&self, at: usize) -> bool {
        let rest = self.bytes.get(at..).unwrap_or_default();
        self.found.header.is_none() && rest.len() < kv_vfs::BLOCK && rest.iter().all(|byte| *byte == 0)
    }

    /// Returns false if the record may be old content of a recycled file.
    fn is_current(&mut self, record: &Parsed) -> bool {
        match record {
            Parsed::Entry(entry, _) => self.reaches(entry.at.index),
            _ => self.stale_below.is_none(),
        }
    }

    /// Notes that the group has something of the entry with this index. Returns false if that is old content.
    fn reaches(&mut self, index: u64) -> bool {
        let is_current = self.stale_below.is_none_or(|lowest| index >= lowest);
        self.stale_below = self.stale_below.map(|lowest| lowest.max(index));
        is_current
    }

    fn in_file(&self, at: usize) -> u32 {
        (self.found.offset + at as u64) as u32
    }

    /// Returns the first position after `at` in a list of the footer.
    fn next_start(&self, at: usize, list: fn(&RecordStarts) -> &Vec<u32>) -> Option<usize> {
        let offsets = list(self.starts?);
        let next = offsets.get(offsets.partition_point(|offset| *offset <= self.in_file(at)))?;
        Some(u64::from(*next).checked_sub(self.found.offset)? as usize)
            .filter(|next| *next < self.bytes.len())
    }

    fn add_damage(&mut self, from: usize, to: usize, why: &str, key: Option<Bytes>) {
        let offset = self.found.offset + from as u64;
        let bytes = to.saturating_sub(from) as u64;
        self.found.lacks_records |= key.is_none();
        match self.found.damage.last_mut() {
            Some(last) if key.is_none() && last.key.is_none() && last.offset + last.bytes == offset => {
                last.bytes += bytes;
            }
            _ => self.found.damage.push(SegmentDamage { offset, bytes, why: why.into(), key }),
        }
    }

    /// Returns the positions of the operations of the record at `at`, and then its end, if its checksum confirms them. That
    /// checksum covers only the header of the record, and the checksum fields of the operations.
    fn proven_ops(&self, at: usize) -> Option<Vec<usize>> {
        let f = Fields(&self.bytes);
        let (length, crc) = record::peek(self.bytes.get(at..)?)?;
        let mut positions = Vec::new();
        let mut crcs = Vec::new();
        let mut next = at + RECORD_HEAD;
        for _ in 0..f.u16(at + 2)? {
            positions.push(next);
            crcs.push(f.u32(next)?);
            next += OP_HEADER_BYTES as usize + f.u32(next + 8)? as usize + f.u32(next + 12)? as usize;
        }
        positions.push(next);
        let is_proven = next == at + length as usize
            && record::record_crc(f.slice(at, RECORD_HEAD)?, crcs.into_iter(), &[]) == crc;
        is_proven.then_some(positions)
    }

    /// Reads the operations of the damaged record at `at`. Returns the position of the next record, which is `end` if
    /// that is known.
    fn damaged_record(&mut self, at: usize, end: Option<usize>, why: &str) -> usize {
        let proven = self.proven_ops(at);
        let known_end = proven.as_ref().and_then(|positions| positions.last().copied()).or(end);
        let limit = known_end.or_else(|| self.next_start(at, |starts| &starts.entries));
        let limit = limit.unwrap_or(usize::MAX).min(self.bytes.len());
        let mut ops = Vec::new();
        let mut damage = Vec::new();
        let mut next = (at + RECORD_HEAD).min(limit);
        while next < limit {
            let rest = self.bytes.slice(next..limit);
            let header = OpHeader::decode(&rest).and_then(|(header, key)| {
                let is_current = self.reaches(header.seq / seq_of(1, 0));
                is_current.then(|| (header, rest.slice_ref(key))).ok_or_else(|| STALE.to_owned())
            });
            let start = next;
            match header {
                Ok((header, key)) => {
                    next = (start + header.record_bytes() as usize).min(limit);
                    match record::parse_op(&rest) {
                        Ok((_, op)) => ops.push((self.in_file(start), header, op)),
                        Err(why) => {
                            ops.extend(self.pointer_to(start, &header, &key));
                            damage.push((start, next, why, (header.kind == op::PUT).then_some(key)));
                        }
                    }
                }
                Err(_) if known_end.is_none() && (record::parse(&rest).is_ok() || self.is_padding(start)) => {
                    break;
                }
                Err(why) => {
                    let by_checksum = proven.iter().flatten().copied().find(|position| *position > start);
                    let found = by_checksum.or_else(|| self.next_start(start, |starts| &starts.values));
                    next = found.unwrap_or(limit).min(limit);
                    damage.push((start, next, why, None));
                }
            }
        }
        // Damage in the first operation, or in a record without operations, may begin in the header of the record.
        let is_header_suspect = damage
            .first()
            .is_none_or(|(from, _, _, key)| proven.is_none() && *from == at + RECORD_HEAD && key.is_none());
        if is_header_suspect {
            self.add_damage(at, (at + RECORD_HEAD).min(limit), why, None);
        }
        for (from, to, why, key) in damage {
            self.add_damage(from, to, &why, key);
        }
        self.add_ops(at, next, proven.map(|positions| positions.len() - 1), ops);
        next
    }

    /// Returns a put whose reads fail, for a replay. `None` if applying the entry needs the value.
    fn pointer_to(&self, at: usize, header: &OpHeader, key: &Bytes) -> Option<(u32, OpHeader, Op)> {
        let is_needed = header.codec == Codec::Parts as u8 || key == OWNERSHIP_KEY || key == KEEP_RULES_KEY;
        let segment = self.pointers_into.filter(|_| header.kind == op::PUT && !is_needed)?;
        let pointer = Pointer { segment, offset: self.in_file(at), length: header.record_bytes() as u32 };
        let value = OpValue::At { pointer, value_bytes: header.value_bytes, expires: header.expires };
        Some((pointer.offset, *header, Op::Put { key: key.clone(), value }))
    }

    /// Adds the record from `at` to `end` with these operations. `count` is the number of all its operations, if its header
    /// is intact.
    fn add_ops(&mut self, at: usize, end: usize, count: Option<usize>, ops: Vec<(u32, OpHeader, Op)>) {
        let f = Fields(self.bytes.get(at..).unwrap_or_default());
        let position = Position { term: f.u64(16).unwrap_or(0), index: f.u64(24).unwrap_or(0) };
        let is_entry = count.is_some() && f.u8(0) == Some(kind::ENTRY) && position.index <= NUMBER_MAX;
        if self.pointers_into.is_some() && !(is_entry && count == Some(ops.len())) {
            self.found.lacks_records = true;
            return;
        }
        let is_stale = self.stale_below.is_some_and(|lowest| position.index < lowest);
        let record = if is_entry && !is_stale {
            let (offsets, ops) = ops.into_iter().map(|(offset, _, op)| (offset, op)).unzip();
            let time = f.u32(12).unwrap_or(0);
            Record::Entry(Entry { at: position, time, payload: Payload::Ops(ops) }, offsets)
        } else {
            let value = |(offset, header, op): (u32, OpHeader, Op)| {
                let Op::Put { key, value: OpValue::Full(value) } = op else { return None };
                Some(ValueRecord {
                    offset,
                    length: header.record_bytes() as u32,
                    seq: header.seq,
                    key,
                    value,
                })
            };
            let values = Vec::from_iter(ops.into_iter().filter_map(value));
            if values.is_empty() {
                return;
            }
            Record::Values(values)
        };
        self.found.records.push((self.in_file(at), (end - at) as u32, record));
    }
}
