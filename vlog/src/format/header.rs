//! Headers of segments and groups.
//!
//! The header of a segment has its identity, and log state (vote and positions) that must survive when older
//! segments are deleted. A group has the records that one write stores together.

use std::path::Path;

use crate::entry::{Position, Vote};
use crate::error::{VlogError, file_name};
use crate::format::{
    FORMAT_VERSION, Fields, FieldsMut, GROUP_BYTES_MAX, GROUP_HEADER_BYTES, GROUP_MAGIC, NUMBER_MAX,
    SEGMENT_HEADER_BYTES, SEGMENT_HEADER_USED, SEGMENT_MAGIC,
};

/// Offset of the checksum.
const CRC_AT: usize = 12;

/// Identity of a segment, its file and its data directory. It is compared with the manifest before the file
/// is read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SegmentIdentity {
    /// Cluster that the data belongs to.
    pub cluster_id: [u8; 16],
    /// Incarnation of the data directory: a random number that all of its files contain.
    pub incarnation: u64,
    /// Raft group. Always 0, because there is only one Raft group.
    pub group_id: u64,
    /// Number of the segment. Pointers contain this number, not that of the file.
    pub segment: u64,
    /// Number of the file.
    pub file: u64,
    /// Number of times that the file was recycled.
    pub generation: u32,
    /// Epoch in which the segment began.
    pub epoch: u64,
}

impl SegmentIdentity {
    /// Returns true if the group was written for this segment. In a recycled file, the groups of earlier uses
    /// have another segment or epoch, and a lower generation.
    pub(crate) fn matches(&self, group: &GroupHeader) -> bool {
        (group.segment, group.generation, group.epoch) == (self.segment, self.generation, self.epoch)
    }
}

/// Vote and positions of the log. A segment header stores them as they were when the segment began.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HardState {
    /// The last vote.
    pub vote: Option<Vote>,
    /// The last entry.
    pub last: Option<Position>,
    /// Entries below this index are committed.
    pub committed_next: u64,
    /// The last purged entry.
    pub purged: Option<Position>,
    /// Number of the newest durable change-set of the manifest (see [`crate::SegmentCatalog`]).
    pub change_set: u64,
}

/// The first block of a segment, decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SegmentHeader {
    /// Identity of the segment.
    pub identity: SegmentIdentity,
    /// State of the log when the segment began.
    pub log_state: HardState,
    /// True if each group names the data directory that owns it, by its incarnation ([`GroupHeader::owner`]).
    /// False in segments of the oldest supported version.
    pub names_owner: bool,
    /// Checksum of the header. It is the `previous_crc` of the first group.
    pub crc: u32,
}

impl SegmentHeader {
    /// Encodes the first block of a segment. Also returns its checksum.
    #[must_use]
    pub fn encode(identity: &SegmentIdentity, log_state: &HardState) -> (Vec<u8>, u32) {
        let mut f = FieldsMut::default();
        f.at(0, &SEGMENT_MAGIC).at(8, &FORMAT_VERSION.to_le_bytes()).at(12, &[0; 4]);
        f.at(16, &identity.cluster_id).at(32, &identity.incarnation.to_le_bytes());
        f.at(40, &identity.group_id.to_le_bytes()).at(48, &identity.segment.to_le_bytes());
        f.at(56, &identity.file.to_le_bytes()).at(64, &identity.generation.to_le_bytes()).at(68, &[0; 4]);
        f.at(72, &identity.epoch.to_le_bytes());
        let (flags, vote) = encode_vote(log_state.vote);
        f.at(80, &vote).at(96, &[flags, 0, 0, 0, 0, 0, 0, 0]);
        f.at(104, &encode_position(log_state.last)).at(120, &log_state.committed_next.to_le_bytes());
        f.at(128, &encode_position(log_state.purged)).at(144, &log_state.change_set.to_le_bytes());
        // Bit 0: `names_owner`.
        f.at(152, &[1]).at(153, &[0; SEGMENT_HEADER_USED - 153]);
        let mut block = f.0;
        block.resize(SEGMENT_HEADER_BYTES as usize, 0);
        let crc = block_crc(&block).unwrap_or_default();
        if let Some(place) = block.get_mut(CRC_AT..CRC_AT + 4) {
            place.copy_from_slice(&crc.to_le_bytes());
        }
        (block, crc)
    }

    /// Decodes the first block of a segment. `path` is used in errors only.
    pub fn decode(path: &Path, block: &[u8]) -> Result<Self, VlogError> {
        let f = Fields(block);
        if f.array(0) != Some(SEGMENT_MAGIC) {
            return Err(VlogError::corruption(path, 0, "not a segment: wrong magic"));
        }
        // The checksum is compared before the version: a flipped bit in the version field is damage, and an
        // upgrade of the program would not help.
        let crc = f.u32(CRC_AT).unwrap_or_default();
        if block_crc(block) != Some(crc) {
            return Err(VlogError::corruption(path, 0, "checksum of the segment header does not match"));
        }
        let version = f.u32(8).unwrap_or_default();
        if version != FORMAT_VERSION {
            let why = format!(
                "segment format version {version} is not this program's {FORMAT_VERSION}: upgrade the program"
            );
            return Err(VlogError::Unsupported { file: file_name(path), why });
        }
        let damaged = |why| VlogError::corruption(path, 0, why);
        let header = Self::fields(f, crc).ok_or_else(|| damaged("segment header is cut short"))?;
        let Self { identity, log_state: HardState { last, purged, committed_next, .. }, .. } = header;
        let [last, purged] = [last, purged].map(|at| at.map_or(0, |at| at.index));
        let numbers = [identity.segment, identity.epoch, last, purged, committed_next.saturating_sub(1)];
        if numbers.iter().any(|number| *number > NUMBER_MAX) {
            return Err(damaged("a number in the segment header makes no sense"));
        }
        Ok(header)
    }

    /// Returns an error if the header is not that of the segment `identity`.
    pub(crate) fn check_identity(&self, path: &Path, identity: &SegmentIdentity) -> Result<(), VlogError> {
        let found = &self.identity;
        if found == identity {
            return Ok(());
        }
        let is_foreign = (found.cluster_id, found.incarnation) != (identity.cluster_id, identity.incarnation);
        let why = if is_foreign {
            let (found, expected) = (owner_text(found), owner_text(identity));
            format!("belongs to another data directory: found {found}, expected {expected}")
        } else {
            let (found, expected) = (segment_text(found), segment_text(identity));
            format!("holds another segment than the manifest says: found {found}, expected {expected}")
        };
        Err(VlogError::corruption(path, 0, why))
    }

    fn fields(f: Fields<'_>, crc: u32) -> Option<Self> {
        let identity = SegmentIdentity {
            cluster_id: f.array(16)?,
            incarnation: f.u64(32)?,
            group_id: f.u64(40)?,
            segment: f.u64(48)?,
            file: f.u64(56)?,
            generation: f.u32(64)?,
            epoch: f.u64(72)?,
        };
        let log_state = HardState {
            vote: decode_vote(f.u8(96)?, f.slice(80, 16)?),
            last: decode_position(f.slice(104, 16)?),
            committed_next: f.u64(120)?,
            purged: decode_position(f.slice(128, 16)?),
            change_set: f.u64(144)?,
        };
        Some(Self { identity, log_state, names_owner: f.u8(152)? & 1 != 0, crc })
    }
}

fn owner_text(identity: &SegmentIdentity) -> String {
    let cluster_id = u128::from_be_bytes(identity.cluster_id);
    format!("cluster {cluster_id:032x}, incarnation {}", identity.incarnation)
}

fn segment_text(identity: &SegmentIdentity) -> String {
    let SegmentIdentity { segment, file, group_id, generation, epoch, .. } = identity;
    format!("segment {segment} of group {group_id} in file {file}, generation {generation}, epoch {epoch}")
}

/// Returns the checksum of the whole block, except for the checksum field. Later versions must compute it in
/// the same way, so that an old program can distinguish a newer version from damage.
fn block_crc(block: &[u8]) -> Option<u32> {
    let mut crc = crc32fast::Hasher::new();
    crc.update(block.get(..CRC_AT)?);
    crc.update(block.get(CRC_AT + 4..SEGMENT_HEADER_BYTES as usize)?);
    Some(crc.finalize())
}

/// Encodes a vote: flags (bit 0: there is a vote, bit 1: it is committed, bit 2: it names a node), then term
/// and node.
pub(crate) fn encode_vote(vote: Option<Vote>) -> (u8, [u8; 16]) {
    let Some(vote) = vote else { return (0, [0; 16]) };
    let flags = 1 | u8::from(vote.committed) << 1 | u8::from(vote.node.is_some()) << 2;
    let mut bytes = [0; 16];
    let (term, node) = bytes.split_at_mut(8);
    term.copy_from_slice(&vote.term.to_le_bytes());
    node.copy_from_slice(&vote.node.unwrap_or_default().to_le_bytes());
    (flags, bytes)
}

pub(crate) fn decode_vote(flags: u8, bytes: &[u8]) -> Option<Vote> {
    let f = Fields(bytes);
    let node = if flags & 4 != 0 { Some(f.u64(8)?) } else { None };
    (flags & 1 != 0).then_some(Vote { term: f.u64(0)?, node, committed: flags & 2 != 0 })
}

/// Encodes term and index + 1. All zeroes mean `None`.
pub(crate) fn encode_position(at: Option<Position>) -> [u8; 16] {
    let (term, next) = at.map_or((0, 0), |at| (at.term, at.index + 1));
    let mut bytes = [0; 16];
    let (first, second) = bytes.split_at_mut(8);
    first.copy_from_slice(&term.to_le_bytes());
    second.copy_from_slice(&next.to_le_bytes());
    bytes
}

pub(crate) fn decode_position(bytes: &[u8]) -> Option<Position> {
    let f = Fields(bytes);
    Some(Position { term: f.u64(0)?, index: f.u64(8)?.checked_sub(1)? })
}

/// Header of a group. It contains the checksum of the previous group's header, which chains the groups.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct GroupHeader {
    /// Logical segment. Segment, generation and epoch distinguish the group from older groups in a recycled
    /// file.
    pub segment: u64,
    /// Generation of the file: how often it was recycled.
    pub generation: u32,
    /// Number of the group in the segment, from 0.
    pub number: u32,
    /// Epoch of the writer. Each open of the directory has an epoch of its own.
    pub epoch: u64,
    /// Length with padding, in bytes: a multiple of the block size.
    pub length: u32,
    /// Length without padding, in bytes.
    pub used: u32,
    /// Segment in which the durable part of the log ended when this group was written.
    pub durable_segment: u64,
    /// Offset in [`GroupHeader::durable_segment`] at which the durable part of the log ended.
    pub durable_end: u64,
    /// Entries below this index are committed. Each of them is in this group, in an earlier group, or purged.
    pub committed_next: u64,
    /// Number of the newest change-set of the manifest that was durable before this group was written (see
    /// [`crate::SegmentCatalog`]).
    pub change_set: u64,
    /// Checksum of the previous group's header; for the first, of the segment's header.
    pub previous_crc: u32,
    /// Number of records in the group.
    pub records: u32,
    /// Checksum over the records' own checksums, in order.
    pub records_crc: u32,
    /// Incarnation of the data directory: a random number that clients do not know. So no client can store a
    /// value that passes for a group. 0 if [`crate::SegmentHeader::names_owner`] is false.
    pub owner: u64,
    /// True if the header has a bit that this version does not know.
    pub has_unknown: bool,
    /// Checksum of this header.
    pub crc: u32,
}

impl GroupHeader {
    /// Returns the encoded header and its checksum. Ignores `crc` and `has_unknown` of `self`.
    #[must_use]
    pub fn encode(&self) -> (Vec<u8>, u32) {
        let mut f = FieldsMut::default();
        // `finish_with_crc` sets bytes 4 to 7.
        f.at(0, &GROUP_MAGIC).at(4, &[0; 4]);
        f.at(8, &self.segment.to_le_bytes());
        f.at(16, &self.generation.to_le_bytes()).at(20, &self.number.to_le_bytes());
        f.at(24, &self.epoch.to_le_bytes());
        f.at(32, &self.length.to_le_bytes()).at(36, &self.used.to_le_bytes());
        f.at(40, &self.durable_segment.to_le_bytes()).at(48, &self.durable_end.to_le_bytes());
        f.at(56, &self.committed_next.to_le_bytes()).at(64, &self.change_set.to_le_bytes());
        f.at(72, &self.previous_crc.to_le_bytes()).at(76, &self.records.to_le_bytes());
        f.at(80, &self.records_crc.to_le_bytes());
        f.at(84, &self.owner.to_le_bytes()).at(92, &[0; GROUP_HEADER_BYTES as usize - 92]);
        let bytes = f.finish_with_crc(4, 8);
        let crc = Fields(&bytes).u32(4).unwrap_or_default();
        (bytes, crc)
    }

    /// Reads a header from the start of `bytes`; the error says what is wrong with it.
    pub fn decode(bytes: &[u8]) -> Result<Self, &'static str> {
        let f = Fields(bytes);
        if f.array(0) != Some(GROUP_MAGIC) {
            return Err("no group begins here");
        }
        let covered = f.slice(8, GROUP_HEADER_BYTES as usize - 8).ok_or("group header is cut short")?;
        let header = Self::fields(f).ok_or("group header is cut short")?;
        if crc32fast::hash(covered) != header.crc {
            return Err("checksum of the group header does not match");
        }
        if header.length % kv_vfs::BLOCK as u32 != 0
            || header.length > GROUP_BYTES_MAX
            || header.used > header.length
            || header.used < GROUP_HEADER_BYTES
        {
            return Err("length of the group makes no sense");
        }
        let highest = header.segment.max(header.epoch).max(header.committed_next.saturating_sub(1));
        if highest > NUMBER_MAX || header.number == u32::MAX {
            return Err("a number in the group header makes no sense");
        }
        Ok(header)
    }

    fn fields(f: Fields<'_>) -> Option<Self> {
        Some(Self {
            segment: f.u64(8)?,
            generation: f.u32(16)?,
            number: f.u32(20)?,
            epoch: f.u64(24)?,
            length: f.u32(32)?,
            used: f.u32(36)?,
            durable_segment: f.u64(40)?,
            durable_end: f.u64(48)?,
            committed_next: f.u64(56)?,
            change_set: f.u64(64)?,
            previous_crc: f.u32(72)?,
            records: f.u32(76)?,
            records_crc: f.u32(80)?,
            owner: f.u64(84)?,
            has_unknown: f.u32(92)? != 0,
            crc: f.u32(4)?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample() -> (SegmentIdentity, HardState) {
        let identity = SegmentIdentity {
            cluster_id: *b"0123456789abcdef",
            incarnation: 7,
            group_id: 0,
            segment: 17,
            file: 93,
            generation: 2,
            epoch: 5,
        };
        let log_state = HardState {
            vote: Some(Vote { term: 4, node: Some(1), committed: true }),
            last: Some(Position { term: 4, index: 0 }),
            committed_next: 1,
            purged: None,
            change_set: 12,
        };
        (identity, log_state)
    }

    #[test]
    fn a_header_round_trips() {
        let (identity, log_state) = sample();
        let (block, crc) = SegmentHeader::encode(&identity, &log_state);
        assert_eq!(block.len(), SEGMENT_HEADER_BYTES as usize);
        let header = SegmentHeader::decode(Path::new("00000093.seg"), &block).unwrap();
        assert_eq!(header, SegmentHeader { identity, log_state, names_owner: true, crc });
    }

    #[test]
    fn every_flipped_bit_is_an_error_that_names_the_file() {
        let (identity, log_state) = sample();
        let (block, _) = SegmentHeader::encode(&identity, &log_state);
        for bit in 0..block.len() * 8 {
            let mut flipped = block.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            let error = SegmentHeader::decode(Path::new("00000093.seg"), &flipped).unwrap_err();
            assert!(matches!(error, VlogError::Corruption { .. }), "{error}");
            assert!(error.to_string().contains("00000093.seg"), "{error}");
        }
    }

    #[test]
    fn a_later_version_is_distinguished_from_damage() {
        let (identity, log_state) = sample();
        let (mut block, _) = SegmentHeader::encode(&identity, &log_state);
        block[8] += 1; // the version
        block[4000] = 1; // a field that this version does not know
        let crc = block_crc(&block).unwrap().to_le_bytes();
        block[CRC_AT..CRC_AT + 4].copy_from_slice(&crc);
        let error = SegmentHeader::decode(Path::new("00000093.seg"), &block).unwrap_err();
        assert!(matches!(error, VlogError::Unsupported { .. }), "{error}");
    }

    #[test]
    fn a_header_round_trips_and_any_flipped_bit_is_noticed() {
        let header = GroupHeader {
            segment: 3,
            generation: 1,
            number: 9,
            epoch: 2,
            length: 8192,
            used: 5000,
            durable_segment: 3,
            durable_end: 77 * 4096,
            committed_next: 12,
            change_set: 5,
            previous_crc: 1,
            records: 4,
            records_crc: 2,
            owner: 77,
            has_unknown: false,
            crc: 0,
        };
        let (bytes, crc) = header.encode();
        assert_eq!(bytes.len(), GROUP_HEADER_BYTES as usize);
        assert_eq!(GroupHeader::decode(&bytes).unwrap(), GroupHeader { crc, ..header });
        for bit in 0..bytes.len() * 8 {
            let mut flipped = bytes.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert!(GroupHeader::decode(&flipped).is_err(), "bit {bit}");
        }
    }
}
