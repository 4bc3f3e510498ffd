//! Reads all that is left of one segment, group by group, for the tools that show it.
//!
//! Invariants
//! 1. A group counts only with the segment, generation, epoch and owner of this file. So neither the old content of a
//!    recycled file nor a value passes for one.
//! 2. Records are read only where the format proves that one begins: see `records.rs`.
//!
//! Memory: one group or one run of damaged groups, and the footer.

use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use kv_vfs::{AlignedBuf, BLOCK, File, IoMode, Vfs, is_bad_sector};

use super::origin::{GroupOrigin, SegmentStamp, first_group};
use super::records::{DamagedGroup, RecordStarts};
use crate::error::{VlogError, file_name};
use crate::format::footer::{RemapEntry, decode_remap};
use crate::format::header::{GroupHeader, SegmentHeader};
use crate::format::newer::find_unknown;
use crate::format::{
    Fields, GROUP_BYTES_MAX, GROUP_HEADER_BYTES, GROUP_MAGIC, RECORD_HEADER_BYTES, SEGMENT_MAGIC, kind,
    round_up,
};
use crate::options::{SegmentDescriptor, SegmentKind};
use crate::scan::{Record, parse_records};

const BLOCK_BYTES: u64 = BLOCK as u64;
/// Bytes that are read at a time.
const WINDOW_BYTES: u64 = 1 << 20;

/// Damaged bytes of a segment.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct SegmentDamage {
    /// Offset in the file.
    pub offset: u64,
    /// Length, up to the next intact bytes whose meaning is known.
    pub bytes: u64,
    /// Reason.
    pub why: String,
    /// The key, if only its value is damaged.
    pub key: Option<Bytes>,
}

/// A group, or a range of the file in which no group header is valid.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct InspectedGroup {
    /// Offset in the file.
    pub offset: u64,
    /// `None` if it is damaged.
    pub header: Option<GroupHeader>,
    /// Intact records with their offsets and lengths. An entry lacks its damaged operations. If the header of an entry
    /// is damaged, its puts are [`Record::Values`].
    pub records: Vec<(u32, u32, Record)>,
    /// Damage, in the order of the file.
    pub damage: Vec<SegmentDamage>,
    /// True if a record may be missing in `records`.
    pub(super) lacks_records: bool,
}

impl InspectedGroup {
    fn lost(offset: u64, bytes: u64, why: String) -> Self {
        let damage = vec![SegmentDamage { offset, bytes, why, key: None }];
        Self { offset, damage, lacks_records: true, ..Self::default() }
    }
}

/// End of a segment according to the manifest.
#[derive(Clone, Copy, Debug)]
enum KnownEnd {
    /// The groups end here. `None`: a footer follows if the file goes on.
    Sealed { end: u64, has_footer: Option<bool> },
    /// The newest segment of the log, whose last write may be unfinished.
    Open,
    /// No manifest describes the file.
    Unknown,
}

/// Reads a segment that may be damaged, and goes on behind damage.
#[derive(Debug)]
pub struct SegmentInspector {
    file: BlockWindow,
    header: Option<SegmentHeader>,
    header_damage: Option<String>,
    /// `None` if the file has no valid header at all.
    origin: Option<GroupOrigin>,
    known_end: KnownEnd,
    /// Offset of the next group.
    at: u64,
    /// Checksum of the header before the next group, unless that header is damaged.
    previous_crc: Option<u32>,
    /// Index after the last entry so far; 0 if it is unknown. Entries of earlier uses of the file are lower.
    next_index: u64,
    /// Highest durable end that a later group is known to name.
    durable_end: u64,
    /// Read at the first damage.
    starts: Option<RecordStarts>,
    is_done: bool,
    has_footer: bool,
    torn: Option<String>,
    /// True for a replay: entries are whole or left out, and have pointers in place of damaged values.
    pub(super) wants_whole_entries: bool,
}

impl SegmentInspector {
    /// Opens a file. `described` is its segment according to the manifest. A file with another segment counts as
    /// damaged, and is read like one without a manifest.
    ///
    /// # Errors
    /// The file cannot be read, or a newer program wrote it.
    pub fn open(
        vfs: &dyn Vfs,
        path: &Path,
        described: Option<&SegmentDescriptor>,
    ) -> Result<Self, VlogError> {
        let mut file = BlockWindow::new(vfs.open_read(path, IoMode::Direct)?)?;
        let block = Bytes::copy_from_slice(file.read(0, BLOCK_BYTES)?);
        let (header, mut header_damage) = match SegmentHeader::decode(path, &block) {
            Ok(header) => (Some(header), None),
            Err(VlogError::Corruption { .. }) if block.len() < BLOCK => {
                (None, Some(format!("segment header is cut short at {} bytes", block.len())))
            }
            Err(VlogError::Corruption { why, .. }) => (None, Some(why)),
            Err(newer) => return Err(newer),
        };
        let mut described = described;
        if let Some((header, segment)) = header.zip(described)
            && let Err(VlogError::Corruption { why, .. }) = header.check_identity(path, &segment.identity)
        {
            header_damage = Some(why);
            described = None;
        }
        let origin = match (header, described) {
            (Some(header), _) => Some(GroupOrigin::of_header(&header)),
            (None, Some(segment)) => {
                let is_oldest_version = file.first_group()?.is_some_and(|group| group.owner == 0);
                Some(GroupOrigin::of_identity(&segment.identity, !is_oldest_version))
            }
            (None, None) => file
                .first_group()?
                .filter(|group| !contradicts(&block, group))
                .as_ref()
                .map(GroupOrigin::of_group),
        };
        let known_end = match described.map(|segment| (&segment.sealed, segment.kind)) {
            Some((Some(summary), kind)) => KnownEnd::Sealed {
                end: summary.end,
                has_footer: (kind == SegmentKind::Log).then_some(!summary.cut),
            },
            Some((None, _)) => KnownEnd::Open,
            None => KnownEnd::Unknown,
        };
        Ok(Self {
            file,
            header,
            header_damage,
            origin,
            known_end,
            at: BLOCK_BYTES,
            previous_crc: header.map(|header| header.crc),
            next_index: header.and_then(|header| header.log_state.last).map_or(0, |last| last.index + 1),
            durable_end: 0,
            starts: None,
            is_done: origin.is_none(),
            has_footer: false,
            torn: None,
            wants_whole_entries: false,
        })
    }

    /// Returns the header, unless it is damaged.
    #[must_use]
    pub fn header(&self) -> Option<&SegmentHeader> {
        self.header.as_ref()
    }

    /// Returns the number of the segment; `None` if nothing in the file looks like a segment.
    #[must_use]
    pub fn segment(&self) -> Option<u64> {
        self.origin.map(|origin| origin.stamp.segment)
    }

    /// Returns the offset after the groups so far.
    #[must_use]
    pub fn end(&self) -> u64 {
        self.at
    }

    /// Returns true if a footer has ended the groups.
    #[must_use]
    pub fn has_footer(&self) -> bool {
        self.has_footer
    }

    /// Returns the reason why the bytes after the last group are invalid, if they are an unfinished write.
    #[must_use]
    pub fn torn(&self) -> Option<&str> {
        self.torn.as_deref()
    }

    /// Returns the remap; `None` if the file has no intact one.
    ///
    /// # Errors
    /// A failed read.
    pub fn moves(&mut self) -> Result<Option<Vec<RemapEntry>>, VlogError> {
        Ok(self.footer()?.and_then(|body| decode_remap(&body).ok()))
    }

    /// Returns the next group; `None` at the end.
    ///
    /// # Errors
    /// A read has failed, but not because of a bad sector; a newer program wrote the group.
    pub fn next_group(&mut self) -> Result<Option<InspectedGroup>, VlogError> {
        if let Some(why) = self.header_damage.take() {
            let bytes = if self.origin.is_some() { BLOCK_BYTES } else { self.file.bytes };
            return Ok(Some(InspectedGroup::lost(0, bytes, why)));
        }
        if self.is_done {
            return Ok(None);
        }
        if self.at >= self.groups_end() {
            self.is_done = true;
            return self.damage_at_end();
        }
        let group = match self.intact_group(self.at, self.previous_crc)? {
            Ok(group) => group,
            Err(why) => {
                let is_unused = self.is_unused()?;
                if !self.is_damage(is_unused)? {
                    self.is_done = true;
                    self.torn = (!is_unused).then_some(why);
                    return Ok(None);
                }
                // A running node may have written the group meanwhile.
                self.file.forget();
                match self.intact_group(self.at, self.previous_crc)? {
                    Ok(group) => group,
                    Err(why) => self.damaged_group(why)?,
                }
            }
        };
        self.previous_crc = group.header.map(|header| header.crc);
        self.at += group.header.map_or(0, |header| u64::from(header.length));
        for (_, _, record) in &group.records {
            match record {
                Record::Entry(entry, _) => self.next_index = entry.at.index + 1,
                Record::Truncate(next) => self.next_index = self.next_index.min(*next),
                Record::Footer => self.has_footer = true,
                _ => {}
            }
        }
        self.is_done = self.has_footer;
        Ok(Some(group))
    }

    fn groups_end(&self) -> u64 {
        match self.known_end {
            KnownEnd::Sealed { end, .. } => end.min(self.file.bytes),
            KnownEnd::Open | KnownEnd::Unknown => self.file.bytes,
        }
    }

    /// Checks length and footer of a sealed segment.
    fn damage_at_end(&mut self) -> Result<Option<InspectedGroup>, VlogError> {
        let KnownEnd::Sealed { end, has_footer } = self.known_end else { return Ok(None) };
        if self.at < end {
            let why = "the file is shorter than the manifest says".into();
            return Ok(Some(InspectedGroup::lost(self.at, end - self.at, why)));
        }
        if !has_footer.unwrap_or(self.file.bytes > end) {
            return Ok(None);
        }
        let Err(why) = self.intact_group(end, None)? else { return Ok(None) };
        let lost = InspectedGroup::lost(end, self.file.bytes.saturating_sub(end), format!("footer: {why}"));
        Ok(Some(InspectedGroup { lacks_records: false, ..lost }))
    }

    fn own_header(&mut self, at: u64) -> Result<Result<GroupHeader, &'static str>, VlogError> {
        Ok(self.file.group_header(at)?.and_then(|group| {
            let is_own = self.origin.is_some_and(|origin| origin.has(&group));
            if is_own { Ok(group) } else { Err("group belongs to an earlier use of the file") }
        }))
    }

    /// Returns the first valid group header of this segment from `at` on.
    fn next_own_header(&mut self, mut at: u64) -> Result<Option<(u64, GroupHeader)>, VlogError> {
        while at < self.groups_end() {
            if let Ok(header) = self.own_header(at)? {
                return Ok(Some((at, header)));
            }
            at += BLOCK_BYTES;
        }
        Ok(None)
    }

    fn intact_group(
        &mut self,
        offset: u64,
        previous_crc: Option<u32>,
    ) -> Result<Result<InspectedGroup, String>, VlogError> {
        let header = match self.own_header(offset)? {
            Ok(header) => header,
            Err(why) => return Ok(Err(why.into())),
        };
        if previous_crc.is_some_and(|crc| crc != header.previous_crc) {
            return Ok(Err("group does not follow the one before it".into()));
        }
        if offset + u64::from(header.length) > self.file.bytes {
            return Ok(Err(format!("group of {} bytes is cut short by the end of the file", header.length)));
        }
        let bytes = Bytes::copy_from_slice(self.file.read(offset, header.used.into())?);
        let accepts_values_below = 0;
        let records = parse_records(&header, offset, &bytes, accepts_values_below, &mut Vec::new());
        if (records.is_err() || header.has_unknown)
            && let Some(what) = find_unknown(&header, &bytes)
        {
            let why = format!("at offset {offset} is {what} of a newer version: upgrade the program");
            return Err(VlogError::Unsupported { file: file_name(self.file.file.path()), why });
        }
        Ok(records.map(|records| InspectedGroup {
            offset,
            header: Some(header),
            records,
            ..Default::default()
        }))
    }

    fn is_recycled(&self) -> bool {
        self.origin.is_some_and(|origin| origin.stamp.generation > 0)
    }

    /// Returns true if the next bytes are zeroes, or may be old content of a recycled file.
    fn is_unused(&mut self) -> Result<bool, VlogError> {
        if self.own_header(self.at)?.is_ok() {
            return Ok(false);
        }
        let is_zero = self.file.read(self.at, GROUP_HEADER_BYTES.into())?.iter().all(|byte| *byte == 0);
        Ok(is_zero || self.is_recycled())
    }

    /// Returns true if the next bytes are a damaged group header. Old content has a valid one, or none.
    fn resembles_own_header(&mut self) -> Result<bool, VlogError> {
        let bytes = self.file.read(self.at, GROUP_HEADER_BYTES.into())?;
        let f = Fields(bytes);
        let has_stamp = self.origin.is_some_and(|origin| {
            let SegmentStamp { segment, generation, epoch } = origin.stamp;
            (f.u64(8), f.u32(16), f.u64(24)) == (Some(segment), Some(generation), Some(epoch))
        });
        Ok(GroupHeader::decode(bytes).is_err() && (has_stamp || f.array(0) == Some(GROUP_MAGIC)))
    }

    /// Returns false if the invalid bytes of the next group are unused space, or were never acknowledged.
    fn is_damage(&mut self, is_unused: bool) -> Result<bool, VlogError> {
        if self.file.bad_blocks.contains(&self.at) {
            return Ok(true);
        }
        match self.known_end {
            KnownEnd::Sealed { .. } => Ok(true),
            // Only the manifest could show that the write is unfinished.
            KnownEnd::Unknown => {
                Ok(!is_unused || self.resembles_own_header()? || self.next_own_header(self.at)?.is_some())
            }
            KnownEnd::Open => {
                // A valid later group alone proves nothing: the log writes a group while the one before it is synced.
                let mut at = self.at;
                while self.durable_end <= self.at
                    && let Some((found_at, later)) = self.next_own_header(at + BLOCK_BYTES)?
                {
                    if later.durable_segment == later.segment {
                        self.durable_end = self.durable_end.max(later.durable_end);
                    }
                    at = found_at;
                }
                Ok(self.durable_end > self.at)
            }
        }
    }

    /// Returns what is left of the next group. If its header is invalid, moves to the next valid one.
    fn damaged_group(&mut self, why: String) -> Result<InspectedGroup, VlogError> {
        let offset = self.at;
        let header = self.own_header(offset)?.ok();
        let header = header.filter(|header| self.previous_crc.is_none_or(|crc| crc == header.previous_crc));
        if self.starts.is_none() {
            self.starts = Some(self.footer()?.map(|body| RecordStarts::in_footer(&body)).unwrap_or_default());
        }
        let length = match header {
            Some(header) => u64::from(header.used),
            None => {
                let next = self.next_own_header(offset + BLOCK_BYTES)?;
                self.at = next.map_or(self.groups_end(), |(at, _)| at);
                self.at - offset
            }
        };
        // The records after a misplaced header are those of another group. Those of an earlier use are recognised later.
        let is_misplaced = header.is_none() && self.file.group_header(offset)?.is_ok();
        let read_bytes = if is_misplaced && !self.is_recycled() { 0 } else { length };
        let bytes = Bytes::copy_from_slice(self.file.read(offset, read_bytes.min(GROUP_BYTES_MAX.into()))?);
        let group = DamagedGroup {
            bytes,
            length,
            starts: self.starts.as_ref(),
            stale_below: self.is_recycled().then_some(self.next_index),
            pointers_into: self.segment().filter(|_| self.wants_whole_entries),
            found: InspectedGroup { offset, header, ..InspectedGroup::default() },
        };
        let mut found = group.salvage(why);
        for damage in &mut found.damage {
            let blocks = damage.offset / BLOCK_BYTES * BLOCK_BYTES..damage.offset + damage.bytes;
            if let Some(block) = self.file.bad_blocks.range(blocks).next() {
                damage.why = format!("the disk cannot read the block at offset {block}");
            }
        }
        Ok(found)
    }

    /// Returns the body of the footer, if it is intact.
    fn footer(&mut self) -> Result<Option<Bytes>, VlogError> {
        let mut at = self.at;
        match self.known_end {
            KnownEnd::Sealed { end, .. } => at = end,
            KnownEnd::Open | KnownEnd::Unknown => loop {
                let Some((found_at, header)) = self.next_own_header(at)? else { return Ok(None) };
                at = found_at;
                if self.file.read(at, u64::from(GROUP_HEADER_BYTES) + 1)?.last() == Some(&kind::FOOTER) {
                    break;
                }
                at += u64::from(header.length);
            },
        }
        let Ok(group) = self.intact_group(at, None)? else { return Ok(None) };
        let [(_, length, Record::Footer)] = group.records[..] else { return Ok(None) };
        let bytes = self.file.read(at, (GROUP_HEADER_BYTES + length).into())?;
        Ok(bytes.get((GROUP_HEADER_BYTES + RECORD_HEADER_BYTES) as usize..).map(Bytes::copy_from_slice))
    }
}

/// Returns true if what is left of a damaged segment header shows that the group is of an earlier use of the file. Such
/// a group has a lower generation, and another segment or epoch.
fn contradicts(header: &[u8], group: &GroupHeader) -> bool {
    let f = Fields(header);
    f.array(0) == Some(SEGMENT_MAGIC)
        && f.u64(32) == Some(group.owner)
        && f.u32(64).is_some_and(|generation| generation > group.generation)
        && f.u32(68) == Some(0)
        && (f.u64(48), f.u64(72)) != (Some(group.segment), Some(group.epoch))
}

/// Reads whole blocks of a file. Blocks that the disk cannot read become zeroes.
#[derive(Debug)]
struct BlockWindow {
    file: Arc<dyn File>,
    /// Length of the file when it was opened. Offsets in a segment have 32 bits.
    bytes: u64,
    buffer: AlignedBuf,
    buffer_at: u64,
    bad_blocks: BTreeSet<u64>,
}

impl BlockWindow {
    fn new(file: Arc<dyn File>) -> io::Result<Self> {
        let bytes = file.len()?.min(u32::MAX.into());
        Ok(Self { file, bytes, buffer: AlignedBuf::new(), buffer_at: 0, bad_blocks: BTreeSet::new() })
    }

    fn forget(&mut self) {
        self.buffer.clear();
    }

    /// Returns `length` bytes from the start of a block on, or fewer if the file ends.
    fn read(&mut self, offset: u64, length: u64) -> io::Result<&[u8]> {
        let left = self.bytes.saturating_sub(offset);
        let length = length.min(left);
        if length == 0 {
            return Ok(&[]);
        }
        if offset < self.buffer_at || offset + length > self.buffer_at + self.buffer.len() as u64 {
            // A cold file has its header in the stub, so a read of the header alone needs no object store.
            let ahead = if offset == 0 { 0 } else { WINDOW_BYTES };
            self.buffer_at = offset;
            self.buffer.resize(round_up(length.max(ahead).min(left)) as usize);
            let filled = self.fill();
            self.buffer.resize(*filled.as_ref().unwrap_or(&0));
            filled?;
        }
        let rest = self.buffer.as_slice().get((offset - self.buffer_at) as usize..).unwrap_or_default();
        Ok(rest.get(..length as usize).unwrap_or(rest))
    }

    fn fill(&mut self) -> io::Result<usize> {
        // The kind `Other` is that of a lost object, whose blocks are all unreadable.
        let is_of_block = |error: &io::Error| is_bad_sector(error) && error.kind() != ErrorKind::Other;
        match self.file.read_at(self.buffer.as_mut_slice(), self.buffer_at) {
            Err(error) if is_of_block(&error) => {}
            read => return read,
        }
        let mut filled = 0;
        for block in self.buffer.as_mut_slice().chunks_mut(BLOCK) {
            let at = self.buffer_at + filled as u64;
            let read = match self.file.read_at(block, at) {
                Err(error) if is_of_block(&error) => {
                    self.bad_blocks.insert(at);
                    block.fill(0);
                    BLOCK
                }
                read => read?,
            };
            filled += read;
            if read < BLOCK {
                break;
            }
        }
        Ok(filled)
    }

    fn group_header(&mut self, at: u64) -> io::Result<Result<GroupHeader, &'static str>> {
        let bytes = self.read(at, GROUP_HEADER_BYTES.into())?;
        Ok(if bytes.is_empty() { Err("it is missing") } else { GroupHeader::decode(bytes) })
    }

    fn first_group(&mut self) -> io::Result<Option<GroupHeader>> {
        first_group(self.bytes, &mut |at| self.group_header(at).map(Result::ok))
    }
}
