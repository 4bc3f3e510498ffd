//! Reads the groups of a segment in order. Recovery, verification and inspection use it.

pub(crate) mod verify;

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use kv_vfs::{AlignedBuf, BLOCK, File, IoMode, Vfs};

use crate::entry::{Entry, ValueRecord, Vote};
use crate::error::{VlogError, file_name};
use crate::format::header::{GroupHeader, SegmentHeader, SegmentIdentity};
use crate::format::record::{self, Parsed};
use crate::format::{GROUP_HEADER_BYTES, RECORD_HEADER_BYTES, SEGMENT_HEADER_BYTES, round_up};
use crate::salvage::entry_without_values;

/// Bytes that are read at a time; a longer group is read with one read. So a scan needs memory for this many
/// bytes, or for the largest group.
const WINDOW_BYTES: usize = 1 << 20;

/// A record found by a scan.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Record {
    /// An entry, with the offset in the segment of each of its operations.
    Entry(Entry, Vec<u32>),
    /// A vote.
    Vote(Vote),
    /// Entries from this index on are void.
    Truncate(u64),
    /// The footer, which is the last record.
    Footer,
    /// Value records, with their offsets in the segment. Only value segments have these.
    Values(Vec<ValueRecord>),
}

/// A valid group.
#[derive(Clone, Debug)]
pub struct ScannedGroup {
    /// Header of the group.
    pub header: GroupHeader,
    /// Offset of the group in the file.
    pub offset: u64,
    /// The records, each with its offset in the file and its length.
    pub records: Vec<(u32, u32, Record)>,
}

/// Reason for the end of a scan.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ScanEnd {
    /// The scan has reached the end of the file, or the given end.
    Complete {
        /// Offset of the end.
        offset: u64,
    },
    /// The next bytes are no valid group: a torn tail, or damage.
    Broken {
        /// Offset of the invalid bytes.
        offset: u64,
        /// Reason.
        why: String,
        /// True if the bytes are zeroes, or old content of a recycled file. If the log was not durable beyond
        /// `offset`, they are unused space, not a torn write.
        is_stale: bool,
    },
}

/// Reads and verifies the groups of one segment in order.
#[derive(Debug)]
pub struct SegmentScanner {
    file: Arc<dyn File>,
    header: SegmentHeader,
    /// Bytes that were read ahead, and their offset in the file.
    window: AlignedBuf,
    window_at: u64,
    /// Maximum length of one read of the file. A multiple of the block size, or `usize::MAX`.
    read_bytes_max: usize,
    /// Offset at which the scan ends.
    end: u64,
    /// Offset, expected `previous_crc` and expected number of the next group.
    at: u64,
    previous_crc: u32,
    number: u32,
    /// Checksums of the records of the last group.
    checksums: Vec<u32>,
    /// Entries below this index count as valid if only their values are damaged.
    accepts_values_below: u64,
}

impl SegmentScanner {
    /// Opens a segment file and reads its header. `end`: read no further than this offset.
    pub fn open(vfs: &dyn Vfs, path: &Path, end: Option<u64>) -> Result<Self, VlogError> {
        Self::over(vfs.open_read(path, IoMode::Direct)?, end)
    }

    /// [`SegmentScanner::open`] for a file that is already open.
    pub(crate) fn over(file: Arc<dyn File>, end: Option<u64>) -> Result<Self, VlogError> {
        let (len, path) = (file.len()?, file.path().to_path_buf());
        let mut block = AlignedBuf::new();
        block.resize(BLOCK);
        let got = file.read_at(block.as_mut_slice(), 0)?;
        if got < BLOCK {
            return Err(VlogError::corruption(
                &path,
                0,
                format!("segment header is cut short at {got} bytes"),
            ));
        }
        let header = SegmentHeader::decode(&path, block.as_slice())?;
        Ok(Self {
            file,
            header,
            window: AlignedBuf::new(),
            window_at: 0,
            read_bytes_max: usize::MAX,
            end: end.map_or(len, |end| end.min(len)),
            at: u64::from(SEGMENT_HEADER_BYTES),
            previous_crc: header.crc,
            number: 0,
            checksums: Vec::new(),
            accepts_values_below: 0,
        })
    }

    /// Returns the header of the segment.
    #[must_use]
    pub fn header(&self) -> &SegmentHeader {
        &self.header
    }

    /// Returns an error if the file has another segment than `identity`.
    pub fn check_identity(&self, identity: &SegmentIdentity) -> Result<(), VlogError> {
        self.header.check_identity(self.file.path(), identity)
    }

    /// Returns the next group, or the reason for the end of the scan.
    pub fn next_group(&mut self) -> Result<Result<ScannedGroup, ScanEnd>, VlogError> {
        if self.at >= self.end {
            return Ok(Err(ScanEnd::Complete { offset: self.at }));
        }
        let offset = self.at;
        let header = self.header_at(offset)?;
        let is_recycled = self.header.identity.generation > 0;
        let is_stale = !header.is_ok_and(|header| self.is_of_this_segment(&header))
            && (is_recycled || self.is_zero_at(offset)?);
        let parsed = match header {
            Ok(header) => self.read_group(offset, header)?,
            Err(why) => Err(why.to_string()),
        };
        Ok(match parsed {
            Ok(found) => {
                self.at += u64::from(found.header.length);
                self.previous_crc = found.header.crc;
                self.number += 1;
                Ok(found)
            }
            Err(why) => Err(ScanEnd::Broken { offset, why, is_stale }),
        })
    }

    /// Lets entries below this index count as valid if only their values are damaged. They then have pointers in place of
    /// the damaged values, and no offsets of operations.
    pub(crate) fn accept_damaged_values_below(&mut self, index: u64) {
        self.accepts_values_below = index;
    }

    /// Moves from an invalid group to the next valid group header, or to the end. A value may contain a copy of earlier
    /// groups, so only a higher number counts.
    pub(crate) fn skip_damage(&mut self) -> Result<(), VlogError> {
        for at in (self.at..self.end).step_by(BLOCK).skip(1) {
            if let Ok(header) = self.header_at(at)?
                && self.is_of_this_segment(&header)
                && header.number > self.number
            {
                (self.at, self.previous_crc, self.number) = (at, header.previous_crc, header.number);
                return Ok(());
            }
        }
        self.at = self.end;
        Ok(())
    }

    /// Returns the checksums of the records that [`SegmentScanner::next_group`] has returned last.
    pub(crate) fn checksums(&self) -> &[u32] {
        &self.checksums
    }

    /// Returns the highest durable end in this segment that a valid group header after `offset` names.
    ///
    /// If a broken group is below this end, it was acknowledged: it is damaged, not torn. A later valid group
    /// alone proves nothing, because the writer writes a group while the one before it is synced.
    pub fn durable_end_named_after(&mut self, offset: u64) -> Result<Option<u64>, VlogError> {
        let mut highest = None;
        // The length of the broken group is unknown, so the next group may begin at any block.
        let mut at = offset + BLOCK as u64;
        while at < self.end {
            if let Ok(header) = self.header_at(at)?
                && self.is_of_this_segment(&header)
                && header.durable_segment == header.segment
            {
                highest = highest.max(Some(header.durable_end));
            }
            at += BLOCK as u64;
        }
        Ok(highest)
    }

    /// Reads the next group again, and returns true if it is valid now. Then the scan can continue: a running node
    /// has written the group meanwhile, or the first read has returned wrong bytes.
    pub fn is_valid_now(&mut self) -> Result<bool, VlogError> {
        self.window.clear();
        let (at, previous_crc, number) = (self.at, self.previous_crc, self.number);
        let is_valid = self.next_group()?.is_ok();
        (self.at, self.previous_crc, self.number) = (at, previous_crc, number);
        Ok(is_valid)
    }

    /// Returns true if the file ends where the scan has ended.
    pub(crate) fn is_at_end_of_file(&self) -> Result<bool, VlogError> {
        Ok(self.file.len()? <= self.at)
    }

    /// Reads the footer, whose group begins where the scan has ended. Returns the body of the footer and the
    /// length of the group, or the reason why there is no valid footer.
    pub(crate) fn footer(&mut self) -> Result<Result<(Bytes, u64), String>, VlogError> {
        self.end = self.file.len()?;
        let found = match self.next_group()? {
            Ok(found) => found,
            Err(ScanEnd::Complete { .. }) => return Ok(Err("it is missing".into())),
            Err(ScanEnd::Broken { why, .. }) => return Ok(Err(why)),
        };
        let [(start, length, Record::Footer)] = found.records[..] else {
            return Ok(Err("other records stand in its place".into()));
        };
        let (at, len) = (start + RECORD_HEADER_BYTES, length.saturating_sub(RECORD_HEADER_BYTES));
        let body = self.bytes(u64::from(at), len as usize)?.unwrap_or_default();
        Ok(Ok((Bytes::copy_from_slice(body), u64::from(found.header.length))))
    }

    /// Returns true if the group was written for this segment. In a recycled file, valid, chained groups
    /// of earlier segments follow the last group of this one.
    fn is_of_this_segment(&self, header: &GroupHeader) -> bool {
        let SegmentHeader { identity, names_owner, .. } = &self.header;
        // Groups contain the incarnation of their data directory, except in segments of the oldest version.
        let is_owned = !names_owner || header.owner == identity.incarnation;
        is_owned && identity.matches(header)
    }

    /// Returns true if there are zeroes where a group could begin. The writer writes zeroes ahead of small groups.
    fn is_zero_at(&mut self, offset: u64) -> Result<bool, VlogError> {
        let bytes = self.bytes(offset, GROUP_HEADER_BYTES as usize)?;
        // `None`: a running node has completed the segment, and cut off the zeroes.
        Ok(bytes.is_none_or(|bytes| bytes.iter().all(|byte| *byte == 0)))
    }

    fn header_at(&mut self, offset: u64) -> Result<Result<GroupHeader, &'static str>, VlogError> {
        let bytes = self.bytes(offset, GROUP_HEADER_BYTES as usize)?;
        Ok(bytes.ok_or("group header is cut short").and_then(GroupHeader::decode))
    }

    fn read_group(
        &mut self,
        offset: u64,
        header: GroupHeader,
    ) -> Result<Result<ScannedGroup, String>, VlogError> {
        if !self.is_of_this_segment(&header) {
            return Ok(Err("group belongs to an earlier use of the file".into()));
        }
        if header.previous_crc != self.previous_crc || header.number != self.number {
            return Ok(Err("group does not follow the one before it".into()));
        }
        let Some(bytes) = self.bytes(offset, header.length as usize)? else {
            return Ok(Err(format!("group of {} bytes is cut short by the end of the file", header.length)));
        };
        let bytes = Bytes::copy_from_slice(bytes.get(..header.used as usize).unwrap_or_default());
        let records = parse_records(&header, offset, &bytes, self.accepts_values_below, &mut self.checksums);
        if (records.is_err() || header.has_unknown)
            && let Some(what) = crate::format::newer::find_unknown(&header, &bytes)
        {
            let why = format!("at offset {offset} is {what} of a newer version: upgrade the program");
            return Err(VlogError::Unsupported { file: file_name(self.file.path()), why });
        }
        Ok(records.map(|records| ScannedGroup { header, offset, records }))
    }

    /// Returns bytes of the file, through the read-ahead window. `None` if some are beyond the end of the
    /// scan.
    fn bytes(&mut self, offset: u64, len: usize) -> Result<Option<&[u8]>, VlogError> {
        if offset + len as u64 > self.end {
            return Ok(None);
        }
        let window_end = self.window_at + self.window.len() as u64;
        if offset < self.window_at || offset + len as u64 > window_end {
            self.window_at = offset;
            let bytes_left = round_up(self.end - offset);
            self.window.resize(round_up(len as u64).max(WINDOW_BYTES as u64).min(bytes_left) as usize);
            let mut got = 0;
            for piece in self.window.as_mut_slice().chunks_mut(self.read_bytes_max) {
                let read = self.file.read_at(piece, offset + got as u64)?;
                got += read;
                if read < piece.len() {
                    break;
                }
            }
            self.window.resize(got);
        }
        let start = (offset - self.window_at) as usize;
        Ok(self.window.as_slice().get(start..start + len))
    }
}

pub(crate) fn parse_records(
    header: &GroupHeader,
    offset: u64,
    bytes: &Bytes,
    accepts_values_below: u64,
    checksums: &mut Vec<u32>,
) -> Result<Vec<(u32, u32, Record)>, String> {
    checksums.clear();
    let mut found =
        Vec::with_capacity((header.records as usize).min(bytes.len() / RECORD_HEADER_BYTES as usize));
    let mut digest = crc32fast::Hasher::new();
    let mut at = GROUP_HEADER_BYTES as usize;
    for _ in 0..header.records {
        if at >= bytes.len() {
            return Err("group ends before its last record".into());
        }
        let rest = bytes.slice(at..);
        let (length, stored_crc) = record::peek(&rest).ok_or("record is cut short")?;
        let start = offset as u32 + at as u32;
        let (parsed, crc) = record::parse(&rest).or_else(|why| {
            let entry = entry_without_values(&rest, header.segment, start, u64::MAX);
            let accepted = entry.filter(|entry| entry.at.index < accepts_values_below);
            accepted.map(|entry| (Parsed::Entry(entry, Vec::new()), stored_crc)).ok_or(why)
        })?;
        digest.update(&crc.to_le_bytes());
        checksums.push(crc);
        found.push((start, length, to_record(parsed, start)));
        at += length as usize;
    }
    if at != bytes.len() || digest.finalize() != header.records_crc {
        return Err("records do not match their group".into());
    }
    Ok(found)
}

/// Converts a record that begins at offset `start` of the segment. Offsets in the record become offsets in
/// the segment.
pub(crate) fn to_record(parsed: Parsed, start: u32) -> Record {
    match parsed {
        Parsed::Entry(entry, ops) => Record::Entry(entry, ops.into_iter().map(|at| start + at).collect()),
        Parsed::Vote(vote) => Record::Vote(vote),
        Parsed::Truncate(next) => Record::Truncate(next),
        Parsed::Footer(_) => Record::Footer,
        Parsed::Values(mut values) => {
            values.iter_mut().for_each(|value| value.offset += start);
            Record::Values(values)
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use kv_vfs::{AlignedBuf, MemVfs};

    use super::*;
    use crate::{HardState, SegmentHeader, SegmentIdentity, SegmentScanner, VlogError, Vote};

    /// Scans a segment with one group, which contains a vote. `change` changes the vote's record before its
    /// checksum is computed. `last_header_byte` becomes the last byte of the group header, which this version
    /// leaves zero. Returns true if the group is valid.
    fn scan(change: impl Fn(&mut [u8]), last_header_byte: u8) -> Result<bool, VlogError> {
        let identity = SegmentIdentity {
            cluster_id: [7; 16],
            incarnation: 3,
            group_id: 0,
            segment: 1,
            file: 1,
            generation: 0,
            epoch: 1,
        };
        let (mut file, previous_crc) = SegmentHeader::encode(&identity, &HardState::default());
        let mut group = AlignedBuf::new();
        group.resize(GROUP_HEADER_BYTES as usize);
        record::put_vote(&mut group, Vote { term: 1, node: Some(1), committed: false });
        let mut bytes = group.as_slice().to_vec();
        let record = &mut bytes[GROUP_HEADER_BYTES as usize..];
        change(record);
        let crc = record::record_crc(&record[..RECORD_HEADER_BYTES as usize], std::iter::empty(), &[]);
        record[8..12].copy_from_slice(&crc.to_le_bytes());
        let header = GroupHeader {
            segment: 1,
            epoch: 1,
            owner: 3,
            length: 4096,
            used: bytes.len() as u32,
            previous_crc,
            records: 1,
            records_crc: crc32fast::hash(&crc.to_le_bytes()),
            ..GroupHeader::default()
        };
        let mut head = header.encode().0;
        head[95] = last_header_byte;
        let crc = crc32fast::hash(&head[8..]);
        head[4..8].copy_from_slice(&crc.to_le_bytes());
        bytes[..GROUP_HEADER_BYTES as usize].copy_from_slice(&head);
        bytes.resize(4096, 0);
        file.extend_from_slice(&bytes);
        let (disk, path) = (MemVfs::new(), Path::new("/1.seg"));
        disk.write_file(path, &file).unwrap();
        SegmentScanner::open(&disk, path, None)?.next_group().map(|found| found.is_ok())
    }

    /// Catches: an old program that takes records of a newer version for a torn write, and cuts them off.
    #[test]
    fn data_of_a_newer_version_is_not_a_torn_write() {
        let unchanged = |_: &mut [u8]| {};
        assert!(scan(unchanged, 0).unwrap());
        let newer = [
            ("record kind", scan(|record| record[0] = 9, 0)),
            ("flag of a vote", scan(|record| record[1] |= 0x80, 0)),
            ("field of the group", scan(unchanged, 1)),
        ];
        for (unknown, result) in newer {
            assert!(matches!(result, Err(VlogError::Unsupported { .. })), "{unknown}: {result:?}");
        }
    }
}
