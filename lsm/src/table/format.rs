//! Constants of the table format, its footer, and the decoder of its fields. `docs/dev/format/sst.md` describes
//! the format byte by byte.

use std::fmt;

use kv_vfs::varint;

use crate::extras::MetadataFields;

/// Last bytes of a table.
pub const MAGIC: [u8; 8] = *b"KVTABLE\n";

/// Newest format version that this program reads. Each table gets the lowest version that has all it uses.
///
/// 1: the first version. 2: tables may have gaps, where versions of keys were lost. 3: versions may have parts, too.
/// 4: versions may have write times, attributes and numbered parts; flags in the footer announce gaps and parts.
/// 5: versions may have revisions for clients. 6: versions may have stamps.
pub const FORMAT_VERSION: u32 = 6;

/// Length of a stored block's header in bytes: codec u8, uncompressed length u32, CRC u32.
pub const BLOCK_HEADER_BYTES: usize = 9;
/// Longest block, uncompressed, in bytes.
pub const BLOCK_BYTES_MAX: usize = 1 << 30;
/// Longest compressed block, by its uncompressed length in bytes. Longer blocks are stored uncompressed. This
/// limits the memory that a reader allocates for a short, damaged block.
pub const COMPRESSED_BLOCK_BYTES_MAX: usize = 16 << 20;
/// Number of entries from one restart point to the next in a data block.
pub const RESTART_INTERVAL: usize = 16;
/// Longest inline value, in bytes.
pub const INLINE_BYTES_MAX: usize = 512 << 20;

/// Added to the kind byte of a version that expires. The expiry time is stored after the seq.
pub const EXPIRING: u8 = 2;
/// Kind byte of a version with parts. They follow the pointer to their list.
pub const JOINED: u8 = 5;
/// Number of low bits of the kind byte that have the kind. The others have the flags of the version's metadata, whose
/// fields are stored before the value.
pub const KIND_BITS: u32 = 3;

/// Flag in the footer of a table that may have gaps.
const GAPS_FLAG: u32 = 1;
/// Flag in the footer of a table in which a version has parts.
const PARTS_FLAG: u32 = 2;

/// Length of the footer in bytes.
///
/// The length, and the offsets of format version, CRC and magic, stay the same in all later formats. So a
/// reader can distinguish a newer table from a damaged one.
pub const FOOTER_BYTES: usize = 112;
/// Offset of the CRC in the footer. It covers all footer bytes before it.
pub const FOOTER_CRC_AT: usize = 100;
/// Default of [`TableOptions::partition_bytes`](super::TableOptions::partition_bytes).
pub const PARTITION_BYTES: usize = 16 << 10;

/// Layout of the index.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[repr(u32)]
pub enum IndexLevels {
    /// One filter and one index for all data blocks.
    #[default]
    One = 1,
    /// A filter and an index for each partition of the data blocks, and an index of the partitions.
    Two = 2,
}

impl IndexLevels {
    fn from_stored(levels: u32) -> Option<Self> {
        match levels {
            1 => Some(IndexLevels::One),
            2 => Some(IndexLevels::Two),
            _ => None,
        }
    }
}

/// Encoding of a block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum BlockCodec {
    /// Uncompressed.
    Raw = 0,
    /// One zstd frame.
    Zstd = 1,
    /// Gap: versions that belong here were lost. The block contains a filter of their keys, a reference to an
    /// earlier gap with the same filter, or nothing. Since format 2.
    Missing = 2,
}

impl BlockCodec {
    /// Returns the codec that is stored as this byte; `None` if it is unknown.
    pub fn from_byte(byte: u8) -> Option<Self> {
        match byte {
            0 => Some(BlockCodec::Raw),
            1 => Some(BlockCodec::Zstd),
            2 => Some(BlockCodec::Missing),
            _ => None,
        }
    }
}

/// Location of a stored block in the file, including the block's header.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BlockHandle {
    /// Offset from the start of the file.
    pub offset: u64,
    /// Length in bytes.
    pub len: u32,
}

impl BlockHandle {
    /// Returns the offset of the block's end; `None` if it exceeds a u64, because the handle is damaged.
    pub fn end(&self) -> Option<u64> {
        self.offset.checked_add(u64::from(self.len))
    }
}

/// Identity of a table: its number, and the store that it belongs to.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TableIdentity {
    /// Id of the cluster.
    pub cluster_id: [u8; 16],
    /// Incarnation of the data directory in which the table was written.
    pub incarnation: u64,
    /// Raft group that the keys belong to.
    pub group_id: u64,
    /// File number of the table. A data directory never reuses a number.
    pub table_id: u64,
}

impl TableIdentity {
    /// Returns the first field that differs: its name, its value in `self`, and its value in `expected`.
    pub(super) fn difference(&self, expected: &Self) -> Option<(&'static str, String, String)> {
        if self.cluster_id != expected.cluster_id {
            let [found, expected] = [self, expected].map(|id| Hex(id.cluster_id).to_string());
            return Some(("cluster id", found, expected));
        }
        let numbers = [
            ("incarnation", self.incarnation, expected.incarnation),
            ("group id", self.group_id, expected.group_id),
            ("table id", self.table_id, expected.table_id),
        ];
        let (field, found, expected) = numbers.into_iter().find(|(_, found, expected)| found != expected)?;
        Some((field, found.to_string(), expected.to_string()))
    }
}

struct Hex([u8; 16]);

impl fmt::Display for Hex {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

/// Last bytes of a table: the locations of its sections, and its identity.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Footer {
    /// The filter; with two index levels, the filters and indexes of all partitions. The data blocks fill the
    /// file before this section.
    pub filter: BlockHandle,
    /// References to segments.
    pub refs: BlockHandle,
    /// The properties.
    pub properties: BlockHandle,
    /// Index of the data blocks; with two levels, index of the partitions.
    pub index: BlockHandle,
    /// Layout of the index.
    pub levels: IndexLevels,
    /// Identity of the table.
    pub identity: TableIdentity,
    /// True if the table may have gaps.
    pub has_gaps: bool,
    /// True if a version has parts.
    pub has_parts: bool,
    /// True if a version has metadata or numbered parts.
    pub needs_format_4: bool,
    /// True if a version has a revision for clients.
    pub has_revisions: bool,
    /// True if a version has a stamp.
    pub has_stamps: bool,
}

/// Reason why a footer cannot be decoded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FooterError {
    /// The file is damaged, or is not a table.
    Malformed(&'static str),
    /// The table has this format version, which is newer than [`FORMAT_VERSION`].
    Newer(u32),
}

impl Footer {
    /// Encodes the footer.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(FOOTER_BYTES);
        for handle in [self.filter, self.refs, self.properties, self.index] {
            out.extend_from_slice(&handle.offset.to_le_bytes());
            out.extend_from_slice(&handle.len.to_le_bytes());
        }
        out.extend_from_slice(&(self.levels as u32).to_le_bytes());
        out.extend_from_slice(&self.identity.cluster_id);
        for number in [self.identity.incarnation, self.identity.group_id, self.identity.table_id] {
            out.extend_from_slice(&number.to_le_bytes());
        }
        let (flags, version): (u32, u32) = match self {
            Self { needs_format_4: true, .. } => (
                u32::from(self.has_gaps) * GAPS_FLAG + u32::from(self.has_parts) * PARTS_FLAG,
                if self.has_stamps { 6 } else { 4 + u32::from(self.has_revisions) },
            ),
            Self { has_parts: true, .. } => (0, 3),
            _ => (0, 1 + u32::from(self.has_gaps)),
        };
        out.extend_from_slice(&flags.to_le_bytes());
        out.extend_from_slice(&version.to_le_bytes());
        out.extend_from_slice(&crc32fast::hash(&out).to_le_bytes());
        out.extend_from_slice(&MAGIC);
        out
    }

    /// Decodes a footer.
    ///
    /// # Errors
    /// The bytes are damaged, or have a newer format version.
    pub fn decode(bytes: &[u8]) -> Result<Self, FooterError> {
        let malformed = FooterError::Malformed;
        let bytes: &[u8; FOOTER_BYTES] =
            bytes.try_into().map_err(|_| malformed("too short for the footer of a table"))?;
        let (covered, rest) = bytes.split_at_checked(FOOTER_CRC_AT).ok_or(malformed("no footer"))?;
        let (crc, magic) = rest.split_first_chunk::<4>().ok_or(malformed("no footer"))?;
        if magic != MAGIC {
            return Err(malformed("no table ends here (magic number does not match)"));
        }
        if crc32fast::hash(covered) != u32::from_le_bytes(*crc) {
            return Err(malformed("checksum of the footer does not match"));
        }
        let (fields, version) = covered.split_last_chunk::<4>().ok_or(malformed("no footer"))?;
        match u32::from_le_bytes(*version) {
            0 => Err(malformed("format version 0")),
            version @ 1..=FORMAT_VERSION => decode_fields(fields, version)
                .ok_or(malformed("the footer has a field with an unknown value")),
            newer => Err(FooterError::Newer(newer)),
        }
    }
}

/// Decodes all fields before the version; `None` if a field has a value that this format version does not
/// define.
fn decode_fields(fields: &[u8], version: u32) -> Option<Footer> {
    let mut input = Input::new(fields);
    let [filter, refs, properties, index] =
        [input.handle()?, input.handle()?, input.handle()?, input.handle()?];
    let levels = IndexLevels::from_stored(input.u32_le()?)?;
    let identity = TableIdentity {
        cluster_id: input.array()?,
        incarnation: input.u64_le()?,
        group_id: input.u64_le()?,
        table_id: input.u64_le()?,
    };
    let flags = input.u32_le()?;
    input.end()?;
    let needs_format_4 = version >= 4;
    let (has_gaps, has_parts) = match flags {
        0 if !needs_format_4 => (version >= 2, version >= 3),
        _ if needs_format_4 && flags & !(GAPS_FLAG | PARTS_FLAG) == 0 => {
            (flags & GAPS_FLAG != 0, flags & PARTS_FLAG != 0)
        }
        _ => return None,
    };
    Some(Footer {
        filter,
        refs,
        properties,
        index,
        levels,
        identity,
        has_gaps,
        has_parts,
        needs_format_4,
        has_revisions: version >= 5,
        has_stamps: version >= 6,
    })
}

/// Bytes that are not decoded yet. Every method returns `None` if the field is missing or invalid.
pub(super) struct Input<'a> {
    rest: &'a [u8],
}

impl<'a> Input<'a> {
    pub(super) fn new(bytes: &'a [u8]) -> Self {
        Self { rest: bytes }
    }

    /// Returns the number of bytes that are not decoded yet.
    pub(super) fn remaining(&self) -> usize {
        self.rest.len()
    }

    pub(super) fn byte(&mut self) -> Option<u8> {
        let (first, rest) = self.rest.split_first()?;
        self.rest = rest;
        Some(*first)
    }

    fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (first, rest) = self.rest.split_first_chunk::<N>()?;
        self.rest = rest;
        Some(*first)
    }

    fn u32_le(&mut self) -> Option<u32> {
        self.array().map(u32::from_le_bytes)
    }

    pub(super) fn u64_le(&mut self) -> Option<u64> {
        self.array().map(u64::from_le_bytes)
    }

    /// Reads the location of a section from the footer.
    fn handle(&mut self) -> Option<BlockHandle> {
        Some(BlockHandle { offset: self.u64_le()?, len: self.u32_le()? })
    }

    /// Reads a varint.
    #[inline(always)]
    pub(super) fn number(&mut self) -> Option<u64> {
        let (number, rest) = varint::get(self.rest)?;
        self.rest = rest;
        Some(number)
    }

    /// Reads a varint that must fit in a u32.
    #[inline(always)]
    pub(super) fn u32(&mut self) -> Option<u32> {
        self.number()?.try_into().ok()
    }

    /// Reads a varint that is an index or a length in memory.
    #[inline(always)]
    pub(super) fn size(&mut self) -> Option<usize> {
        self.number()?.try_into().ok()
    }

    /// Reads the number of items that follow. Each has at least `item_bytes` bytes, so the result is `None`
    /// if the number is too high for the remaining bytes. This limits the memory that a damaged number makes
    /// the caller allocate.
    pub(super) fn count(&mut self, item_bytes: usize) -> Option<usize> {
        self.size().filter(|count| *count <= self.rest.len() / item_bytes)
    }

    pub(super) fn take(&mut self, len: usize) -> Option<&'a [u8]> {
        let (taken, rest) = self.rest.split_at_checked(len)?;
        self.rest = rest;
        Some(taken)
    }

    /// Reads a length, and that many bytes.
    #[inline(always)]
    pub(super) fn bytes(&mut self) -> Option<&'a [u8]> {
        let len = self.size()?;
        self.take(len)
    }

    /// Reads the fields of the metadata that has these flags.
    #[inline(always)]
    pub(super) fn metadata(&mut self, flags: u8) -> Option<MetadataFields<'a>> {
        let (fields, rest) = MetadataFields::take(flags, self.rest)?;
        self.rest = rest;
        Some(fields)
    }

    /// Returns `Some` if no bytes are left.
    pub(super) fn end(&self) -> Option<()> {
        self.rest.is_empty().then_some(())
    }
}
