//! Salvage: reads what is left of segments that are damaged, misnamed or unknown to any manifest.
//!
//! All other code stops at the first damage, because acknowledged entries may be lost there. Salvage reports
//! the damage, and continues after it. So a group needs only a valid header, even if the group before it is
//! damaged. A value needs valid checksums, and the expected key and version. Salvage writes nothing.

pub(crate) mod inspector;
mod origin;
mod records;
pub(crate) mod replay;
pub(crate) mod values;

use std::convert::Infallible;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use kv_vfs::{BLOCK, File, IoMode, Vfs};

pub use self::origin::SegmentStamp;
use self::origin::{GroupOrigin, first_group};
use crate::entry::{Entry, Op, OpValue, Payload, Pointer, Position, ValueRecord, Vote, with_seqs};
use crate::error::{VlogError, file_name};
use crate::format::header::{GroupHeader, SegmentHeader};
use crate::format::record::{self, OpHeader, Parsed, separate_value};
use crate::format::{
    Fields, GROUP_HEADER_BYTES, NUMBER_MAX, OP_HEADER_BYTES, RECORD_HEADER_BYTES, SEGMENT_HEADER_BYTES, kind,
    op, payload,
};
use crate::value::{Codec, Expiry};

/// Lowest number of a group, for searches that accept all groups.
const ANY_NUMBER: u32 = 0;

/// A finding in a segment that may be damaged. Findings are reported in the order of the file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Salvaged {
    /// An entry. It has pointers instead of large values, and instead of values that do not match their
    /// checksums.
    Entry(Entry),
    /// A vote.
    Vote(Vote),
    /// Entries from this index on are void.
    Truncate(u64),
    /// Entries below this index are committed. Follows the [`Salvaged::Damage`] of its group, which may have replaced
    /// such entries.
    Committed(u64),
    /// Value records with valid headers, from a value segment.
    Values(Vec<SalvagedValueInfo>),
    /// Damaged bytes. They do not count as a torn write, because they had been durable, or because the disk
    /// cannot read a part of the file.
    Damage {
        /// Offset of the first damaged byte.
        from: u64,
        /// Offset after the last damaged byte.
        to: u64,
        /// Reason.
        why: String,
    },
    /// End of the log: a torn write, or damage at the end. No later group says that these bytes were durable.
    Torn {
        /// Offset of the first invalid byte.
        from: u64,
        /// Reason.
        why: String,
    },
}

/// A value record of a value segment, which belongs to no entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SalvagedValueInfo {
    /// Offset of the record in the file.
    pub offset: u32,
    /// Length of the record in bytes.
    pub length: u32,
    /// The key.
    pub key: Bytes,
    /// Sequence number of the put.
    pub seq: u64,
    /// Uncompressed length of the value in bytes.
    pub value_bytes: u64,
    /// Expiry of the value.
    pub expires: Expiry,
}

/// A segment file that may be damaged.
#[derive(Debug)]
pub struct SalvageFile {
    path: PathBuf,
    file: Arc<dyn File>,
    bytes: u64,
    header: Result<SegmentHeader, String>,
    origin: Option<GroupOrigin>,
    /// True if the operating system refused to read a part of the file.
    has_read_errors: AtomicBool,
    is_object_missing: AtomicBool,
}

impl SalvageFile {
    /// Opens a file and finds out which segment it holds.
    ///
    /// # Errors
    /// If the file cannot be opened, or if a newer program wrote it.
    pub fn open(vfs: &dyn Vfs, path: &Path) -> Result<Self, VlogError> {
        let file = vfs.open_read(path, IoMode::Buffered)?;
        let bytes = file.len()?;
        let mut opened = Self {
            path: path.into(),
            file,
            bytes,
            header: Err(String::new()), // set below
            origin: None,
            has_read_errors: AtomicBool::new(false),
            is_object_missing: AtomicBool::new(false),
        };
        opened.header = match opened.read(0, BLOCK.min(bytes as usize)) {
            Ok(block) => match SegmentHeader::decode(path, &block) {
                Ok(header) => Ok(header),
                Err(VlogError::Corruption { why, .. }) => Err(why),
                Err(newer) => return Err(newer),
            },
            Err(why) => Err(why),
        };
        opened.origin = match &opened.header {
            Ok(header) => Some(GroupOrigin::of_header(header)),
            Err(_) => {
                let Ok(first) =
                    first_group(bytes, &mut |at| Ok::<_, Infallible>(opened.group_header(at).ok()));
                first.as_ref().map(GroupOrigin::of_group)
            }
        };
        Ok(opened)
    }

    /// Returns the name of the file.
    #[must_use]
    pub fn name(&self) -> String {
        file_name(&self.path)
    }

    /// Returns the length of the file in bytes.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns the header, or the reason why it is invalid.
    pub fn header(&self) -> Result<&SegmentHeader, &str> {
        self.header.as_ref().map_err(String::as_str)
    }

    /// Returns the identity of the segment, from the header or else from a group. `None` if neither can be
    /// read.
    #[must_use]
    pub fn stamp(&self) -> Option<SegmentStamp> {
        self.origin.map(|origin| origin.stamp)
    }

    /// Returns true if a read has failed because the file is a cold one, and its object is missing.
    #[must_use]
    pub fn is_object_missing(&self) -> bool {
        self.is_object_missing.load(Ordering::Relaxed)
    }

    fn group_header(&self, offset: u64) -> Result<GroupHeader, String> {
        let mut bytes = [0; GROUP_HEADER_BYTES as usize];
        let got = self.file.read_at(&mut bytes, offset).map_err(|error| self.note_read_error(&error))?;
        GroupHeader::decode(bytes.get(..got).unwrap_or_default()).map_err(str::to_owned)
    }

    /// Reads a part of the file. A read error counts as damage.
    fn read(&self, offset: u64, len: usize) -> Result<Bytes, String> {
        if offset.saturating_add(len as u64) > self.bytes {
            return Err("the file is too short".into());
        }
        let mut bytes = vec![0; len];
        self.file.read_exact_at(&mut bytes, offset).map_err(|error| self.note_read_error(&error))?;
        Ok(bytes.into())
    }

    fn note_read_error(&self, error: &std::io::Error) -> String {
        self.has_read_errors.store(true, Ordering::Relaxed);
        self.is_object_missing.fetch_or(kv_vfs::is_missing_object(error), Ordering::Relaxed);
        format!("cannot be read: {error}")
    }

    /// Calls `each` for everything that the segment holds up to `end`. Values of `separate_bytes_min` bytes
    /// and more become pointers.
    ///
    /// An invalid group is damage if `durable` is true, if a later group says that it was durable, or if a
    /// part of the file cannot be read. Otherwise it is a torn write, which ends the log: `each` gets
    /// [`Salvaged::Torn`], but no records of this group or of later ones. Later groups may be valid, because
    /// a group is written while the one before it is synced. Zeroes at the end are unused space.
    ///
    /// # Errors
    /// Those that `each` returns.
    pub fn salvage<E>(
        &self,
        end: u64,
        durable: bool,
        separate_bytes_min: u64,
        each: &mut dyn FnMut(Salvaged) -> Result<(), E>,
    ) -> Result<(), E> {
        let end = end.min(self.bytes);
        let used_end = if durable { end } else { self.end_without_zeroes(end) };
        let durable_end = if durable { end } else { self.named_durable_end(end) };
        // After a read error the contents are unknown, so an invalid group cannot count as a torn write.
        let is_damage = |from: u64| from < durable_end || self.has_read_errors.load(Ordering::Relaxed);
        let (mut at, mut number_min) = (u64::from(SEGMENT_HEADER_BYTES), ANY_NUMBER);
        // Damage that has not been reported yet: offset, reason, and the valid records of the group in which
        // it begins.
        let mut broken: Option<(u64, String, Vec<Salvaged>)> = None;
        while at < used_end {
            let group = match self.group(at, end, number_min) {
                Ok(group) => group,
                Err(why) => {
                    broken.get_or_insert((at, why, Vec::new()));
                    at += BLOCK as u64;
                    continue;
                }
            };
            if broken.as_ref().is_some_and(|(from, ..)| !is_damage(*from)) {
                break; // a torn write, which ends the log
            }
            // The damage ends where this valid group begins.
            if let Some((from, why, records)) = broken.take() {
                report_damaged(records, Salvaged::Damage { from, to: at, why }, each)?;
            }
            let (records, damage) = self.records(&group, at, separate_bytes_min);
            match damage {
                Some((from, why)) => broken = Some((from, why, records)),
                None => records.into_iter().try_for_each(&mut *each)?,
            }
            number_min = group.number + 1;
            at += u64::from(group.length);
        }
        match broken {
            Some((from, why, records)) if is_damage(from) => {
                report_damaged(records, Salvaged::Damage { from, to: end, why }, each)
            }
            Some((from, why, _records)) => each(Salvaged::Torn { from, why }),
            None => Ok(()),
        }
    }

    /// Returns true if the readable bytes of a part of the file contain `text`, which is shorter than a block.
    #[doc(hidden)]
    #[must_use]
    pub fn contains(&self, part: Range<u64>, text: &[u8]) -> bool {
        part.clone().step_by(BLOCK).any(|at| {
            let length = (part.end - at).min((BLOCK + text.len()) as u64);
            let bytes = self.read(at, length as usize).unwrap_or_default();
            bytes.windows(text.len().max(1)).any(|window| window == text)
        })
    }

    /// Returns true for a join of this segment whose list of parts is damaged. In a [`Salvaged::Entry`], it looks like
    /// a put of a large value.
    #[doc(hidden)]
    #[must_use]
    pub fn is_join_without_list(&self, op: &Op) -> bool {
        let Op::Put { key, value: OpValue::At { pointer, .. } } = op else { return false };
        let head = self.read(pointer.offset.into(), OP_HEADER_BYTES as usize + key.len());
        head.is_ok_and(|head| {
            OpHeader::decode(&head).is_ok_and(|(header, _)| header.codec == Codec::Parts as u8)
        })
    }

    /// Returns the end of the last block before `end` that has other bytes than zeroes. The writer writes zeroes ahead
    /// of short groups.
    fn end_without_zeroes(&self, mut end: u64) -> u64 {
        while end > u64::from(SEGMENT_HEADER_BYTES) {
            let block = (end - 1) / BLOCK as u64 * BLOCK as u64;
            let bytes = self.read(block, (end - block) as usize);
            if !bytes.is_ok_and(|bytes| bytes.iter().all(|byte| *byte == 0)) {
                break;
            }
            end = block;
        }
        end
    }

    /// Returns the highest change-set number in the header and the groups of the segment (see
    /// [`crate::SegmentCatalog`]).
    #[must_use]
    pub fn change_set(&self) -> u64 {
        let first = self.header().map_or(0, |header| header.log_state.change_set);
        self.groups(self.bytes).map(|(_, group)| group.change_set).fold(first, u64::max)
    }

    /// Returns true if the last valid group is a footer.
    #[doc(hidden)]
    #[must_use]
    pub fn has_footer(&self) -> bool {
        self.groups(self.bytes).last().is_some_and(|(at, _)| self.begins_with(at, kind::FOOTER))
    }

    /// Returns true if the first valid group is that of a value segment.
    #[doc(hidden)]
    #[must_use]
    pub fn is_value_segment(&self) -> bool {
        self.groups(self.bytes).next().is_some_and(|(at, _)| self.begins_with(at, kind::VALUES))
    }

    /// Returns true if the first record of the group at this offset is of this kind.
    fn begins_with(&self, group_at: u64, kind: u8) -> bool {
        self.read(group_at + u64::from(GROUP_HEADER_BYTES), 1).is_ok_and(|record| *record == [kind])
    }

    /// Returns the highest durable end in this segment that a group before `end` names. A group never names
    /// an end after its own start. So if a broken group begins below the result, a later group proves that it
    /// was durable.
    fn named_durable_end(&self, end: u64) -> u64 {
        let groups = self.groups(end).filter(|(_, group)| group.durable_segment == group.segment);
        groups.map(|(_, group)| group.durable_end).max().unwrap_or_default()
    }

    /// Returns the valid group headers before `end`, with their offsets.
    fn groups(&self, end: u64) -> impl Iterator<Item = (u64, GroupHeader)> {
        let mut at = u64::from(SEGMENT_HEADER_BYTES);
        std::iter::from_fn(move || {
            while at < end {
                let group = self.group(at, end, ANY_NUMBER).ok().map(|group| (at, group));
                at += group.map_or(BLOCK as u64, |(_, group)| u64::from(group.length));
                if group.is_some() {
                    return group;
                }
            }
            None
        })
    }

    /// Returns the group header at offset `at`. The group must belong to this segment, end at or before
    /// `end`, and have at least the number `number_min`.
    fn group(&self, at: u64, end: u64, number_min: u32) -> Result<GroupHeader, String> {
        let group = self.group_header(at)?;
        if !self.origin.is_some_and(|origin| origin.has(&group)) {
            return Err("group belongs to an earlier use of the file".into());
        }
        if group.number < number_min {
            return Err("group has a lower number than the one before it".into());
        }
        if at + u64::from(group.length) > end {
            return Err("group is cut short".into());
        }
        Ok(group)
    }

    /// Returns the valid records of a group, and offset and reason of the first damage in it.
    fn records(
        &self,
        group: &GroupHeader,
        offset: u64,
        separate_bytes_min: u64,
    ) -> (Vec<Salvaged>, Option<(u64, String)>) {
        let bytes = match self.read(offset, group.used as usize) {
            Ok(bytes) => bytes,
            Err(why) => return (Vec::new(), Some((offset, why))),
        };
        let (mut found, mut damage) = (Vec::new(), None);
        let mut at = GROUP_HEADER_BYTES;
        for _ in 0..group.records {
            let mut note_damage = |why: &str| {
                damage.get_or_insert((offset + u64::from(at), why.to_owned()));
            };
            let rest = bytes.slice((at as usize).min(bytes.len())..);
            let start = offset as u32 + at;
            match record::parse(&rest) {
                Ok((parsed, _)) => found.extend(self.valid_record(parsed, start, separate_bytes_min)),
                Err(why) => {
                    note_damage(&why);
                    found.extend(self.damaged_record(&rest, start, separate_bytes_min));
                }
            }
            let length = record::peek(&rest).map_or(0, |(length, _)| length);
            if length == 0 || u64::from(at) + u64::from(length) > bytes.len() as u64 {
                note_damage("record is cut short");
                break;
            }
            at += length;
        }
        found.push(Salvaged::Committed(group.committed_next));
        (found, damage)
    }

    /// Converts a valid record. A footer is not reported.
    fn valid_record(&self, parsed: Parsed, start: u32, separate_bytes_min: u64) -> Option<Salvaged> {
        Some(match parsed {
            Parsed::Entry(entry, offsets) => {
                let segment = self.stamp()?.segment;
                let payload = match &entry.payload {
                    Payload::Ops(ops) => {
                        let separate = |(op, offset): (_, &u32)| {
                            separate_value(op, segment, start + *offset, separate_bytes_min)
                        };
                        Payload::Ops(ops.iter().zip(&offsets).map(separate).collect())
                    }
                    other => other.clone(),
                };
                Salvaged::Entry(Entry { payload, ..entry })
            }
            Parsed::Vote(vote) => Salvaged::Vote(vote),
            Parsed::Truncate(next) => Salvaged::Truncate(next),
            Parsed::Footer(_) => return None,
            Parsed::Values(values) => {
                let to_info = |value: ValueRecord| SalvagedValueInfo {
                    offset: value.offset + start,
                    length: value.length,
                    key: value.key,
                    seq: value.seq,
                    value_bytes: value.value.value_bytes,
                    expires: value.value.expires,
                };
                Salvaged::Values(values.into_iter().map(to_info).collect())
            }
        })
    }

    /// Returns what is left of a damaged record.
    fn damaged_record(&self, rest: &Bytes, start: u32, separate_bytes_min: u64) -> Option<Salvaged> {
        if let Some(entry) = entry_without_values(rest, self.stamp()?.segment, start, separate_bytes_min) {
            return Some(Salvaged::Entry(entry));
        }
        Some(values_of_damaged_record(rest, start)).filter(|values| !values.is_empty()).map(Salvaged::Values)
    }
}

/// Calls `each` with the valid records of a damaged group, then with the damage, then with the group's commit index.
fn report_damaged<E>(
    mut records: Vec<Salvaged>,
    damage: Salvaged,
    each: &mut dyn FnMut(Salvaged) -> Result<(), E>,
) -> Result<(), E> {
    let committed = records.pop_if(|last| matches!(last, Salvaged::Committed(_)));
    records.into_iter().chain([damage]).chain(committed).try_for_each(each)
}

/// Restores an entry if only values in it are damaged. The record is at the start of `bytes`, and at offset
/// `start` of `segment`. The record's checksum does not cover the values themselves, so it still matches.
///
/// In the restored entry, pointers replace the large values and the damaged ones. Only reads of the damaged values fail.
pub(crate) fn entry_without_values(
    bytes: &Bytes,
    segment: u64,
    start: u32,
    separate_bytes_min: u64,
) -> Option<Entry> {
    let f = Fields(bytes);
    let (length, crc) = record::peek(bytes)?;
    if f.u8(0)? != kind::ENTRY || f.u8(1)? != payload::OPS {
        return None;
    }
    let record = bytes.get(..length as usize)?;
    let at = Position { term: f.u64(16)?, index: f.u64(24)? };
    let count = f.u16(2)?;
    let headers = op_headers(record.get(RECORD_HEADER_BYTES as usize..)?, count);
    let is_whole = at.index <= NUMBER_MAX
        && headers.len() == usize::from(count)
        && with_seqs(at.index, &headers).all(|(seq, (_, header, _))| header.seq == seq);
    let head = f.slice(0, RECORD_HEADER_BYTES as usize)?;
    if !is_whole || record::record_crc(head, headers.iter().map(|(_, header, _)| header.crc), &[]) != crc {
        return None;
    }
    let ops = headers.into_iter().map(|(op_at, header, key)| {
        let offset = start + RECORD_HEADER_BYTES + op_at;
        match record::parse_op(&bytes.slice((RECORD_HEADER_BYTES + op_at) as usize..record.len())) {
            Ok((_, intact)) => Some(separate_value(&intact, segment, offset, separate_bytes_min)),
            Err(_) if header.kind == op::PUT => {
                let pointer = Pointer { segment, offset, length: header.record_bytes() as u32 };
                let value = OpValue::At { pointer, value_bytes: header.value_bytes, expires: header.expires };
                Some(Op::Put { key, value })
            }
            Err(_) => None,
        }
    });
    let time = f.u32(12)?;
    Some(Entry { at, time, payload: Payload::Ops(ops.collect::<Option<_>>()?) })
}

/// Returns the value records of a damaged `VALUES` record, up to the first damaged header. The record is at
/// the start of `bytes`, and at offset `start` of the file.
fn values_of_damaged_record(bytes: &Bytes, start: u32) -> Vec<SalvagedValueInfo> {
    let f = Fields(bytes);
    if f.u8(0) != Some(kind::VALUES) {
        return Vec::new();
    }
    let length = record::peek(bytes).map_or(0, |(length, _)| length as usize).min(bytes.len());
    let body = bytes.get(RECORD_HEADER_BYTES as usize..length).unwrap_or_default();
    let headers = op_headers(body, f.u16(2).unwrap_or_default()).into_iter();
    let puts = headers.filter(|(_, header, _)| header.kind == op::PUT);
    let to_info = |(at, header, key): (u32, OpHeader, Bytes)| SalvagedValueInfo {
        offset: start + RECORD_HEADER_BYTES + at,
        length: header.record_bytes() as u32,
        key,
        seq: header.seq,
        value_bytes: header.value_bytes,
        expires: header.expires,
    };
    puts.map(to_info).collect()
}

/// Returns offset, header and key of each operation, up to the first damaged header. After it, the offset of
/// the next operation is unknown.
fn op_headers(body: &[u8], count: u16) -> Vec<(u32, OpHeader, Bytes)> {
    let (mut found, mut at) = (Vec::new(), 0usize);
    for _ in 0..count {
        let Some(Ok((header, key))) = body.get(at..).map(OpHeader::decode) else { break };
        found.push((at as u32, header, Bytes::copy_from_slice(key)));
        at = at.saturating_add(header.record_bytes() as usize);
    }
    found
}

#[cfg(test)]
mod tests;
