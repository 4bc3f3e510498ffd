//! Constants of the segment format: magic numbers, version, lengths and kinds. Also reads and writes fields at fixed
//! offsets, without panics on short input.
//!
//! All integers are little-endian. `docs/dev/format/segment.md` describes the format byte by byte.

pub(crate) mod footer;
pub(crate) mod header;
pub(crate) mod newer;
pub(crate) mod record;

/// First bytes of a segment file.
pub const SEGMENT_MAGIC: [u8; 8] = *b"KVSEGMNT";
/// Version of the format that this program writes and reads.
pub const FORMAT_VERSION: u32 = 1;
/// Length of the segment header, which is one block. The first group follows it.
pub const SEGMENT_HEADER_BYTES: u32 = kv_vfs::BLOCK as u32;
/// Length of the fields in the segment header. The rest of the block is zero.
pub const SEGMENT_HEADER_USED: usize = 160;

/// First bytes of a group.
pub const GROUP_MAGIC: [u8; 4] = *b"KVGR";
/// Length of a group header.
pub const GROUP_HEADER_BYTES: u32 = 96;
/// Maximum length of a group in bytes. Decoders refuse longer groups. An entry with 65,535 operations, the
/// maximum, fits if none of them is longer than 16 KiB.
pub const GROUP_BYTES_MAX: u32 = 1 << 30;

/// Length of a record header. The first 16 bytes have the same layout for all record kinds.
pub const RECORD_HEADER_BYTES: u32 = 32;
/// Length of the header of an operation. If the operation is a put, this is the header of the value record.
pub const OP_HEADER_BYTES: u32 = 40;

/// Longest key, in bytes.
pub const KEY_BYTES_MAX: usize = 64 << 10;
/// Highest segment number, epoch and entry index. No log counts so far, and counting on from here cannot overflow.
pub(crate) const NUMBER_MAX: u64 = 1 << 62;

/// Record kinds.
pub mod kind {
    /// A log entry.
    pub const ENTRY: u8 = 1;
    /// A vote.
    pub const VOTE: u8 = 2;
    /// A truncation: all entries from a given index on are void.
    pub const TRUNCATE: u8 = 3;
    /// The last record of a complete segment: offsets of its entries, or the remap if value GC wrote the
    /// segment.
    pub const FOOTER: u8 = 4;
    /// Value records without log entries: the contents of value segments.
    pub const VALUES: u8 = 5;
}

/// Payload kinds of an entry.
pub mod payload {
    /// No content.
    pub const BLANK: u8 = 0;
    /// Operations.
    pub const OPS: u8 = 1;
    /// A membership.
    pub const MEMBERSHIP: u8 = 2;
}

/// Operation kinds.
pub mod op {
    /// Sets a key. Such an operation is a value record, to which a pointer can lead.
    pub const PUT: u8 = 1;
    /// Deletes a key.
    pub const DELETE: u8 = 2;
    /// Condition: the key does not exist.
    pub const CHECK_ABSENT: u8 = 3;
    /// Condition: the newest version of the key has this sequence number.
    pub const CHECK_SEQ: u8 = 4;
    /// Session and number of the write.
    pub const SESSION: u8 = 5;
    /// Condition: a range of keys is unchanged.
    pub const CHECK_RANGE: u8 = 6;
    /// Adds to a number.
    pub const ADD: u8 = 7;
    /// Attributes of a put.
    #[doc(hidden)]
    pub const ATTRIBUTES: u8 = 8;
    /// Write time of all versions of the entry.
    #[doc(hidden)]
    pub const WRITE_TIME: u8 = 9;
    /// Condition: the group owns the key.
    #[doc(hidden)]
    pub const OWNED: u8 = 10;
    /// Revision and write time of a moved version.
    #[doc(hidden)]
    pub const KEPT: u8 = 11;
    /// Removes or amends one version of an object.
    #[doc(hidden)]
    pub const EDIT_VERSION: u8 = 12;
    /// Order for the versions of an object.
    #[doc(hidden)]
    pub const KEEPING: u8 = 13;
    /// Version whose parts a join takes.
    #[doc(hidden)]
    pub const PARTS_OF: u8 = 14;
    /// Highest kind that this version knows.
    pub const LAST: u8 = PARTS_OF;
}

/// Number of entry offsets in one page of a footer. Each page has a checksum of its own.
pub const FOOTER_PAGE_ENTRIES: usize = 1024;

/// Number of values in one page of a remap. Each page has a checksum of its own.
pub const REMAP_PAGE_ENTRIES: usize = 512;

/// Rounds a length up to whole blocks.
#[must_use]
pub fn round_up(bytes: u64) -> u64 {
    bytes.next_multiple_of(kv_vfs::BLOCK as u64)
}

/// Reads little-endian fields of a byte slice. A field that is not completely in the slice is `None`.
#[derive(Clone, Copy)]
pub(crate) struct Fields<'a>(pub &'a [u8]);

impl<'a> Fields<'a> {
    pub(crate) fn u8(self, at: usize) -> Option<u8> {
        self.0.get(at).copied()
    }

    pub(crate) fn u16(self, at: usize) -> Option<u16> {
        self.array(at).map(u16::from_le_bytes)
    }

    pub(crate) fn u32(self, at: usize) -> Option<u32> {
        self.array(at).map(u32::from_le_bytes)
    }

    pub(crate) fn u64(self, at: usize) -> Option<u64> {
        self.array(at).map(u64::from_le_bytes)
    }

    pub(crate) fn array<const N: usize>(self, at: usize) -> Option<[u8; N]> {
        self.slice(at, N)?.try_into().ok()
    }

    pub(crate) fn slice(self, at: usize, len: usize) -> Option<&'a [u8]> {
        self.0.get(at..at.checked_add(len)?)
    }
}

/// Builds a structure field by field, in order. [`FieldsMut::at`] asserts the offset of each field, so that
/// the code can be compared with the table in `docs/dev/format`.
#[derive(Default)]
pub(crate) struct FieldsMut(pub Vec<u8>);

impl FieldsMut {
    pub(crate) fn at(&mut self, offset: usize, bytes: &[u8]) -> &mut Self {
        assert_eq!(self.0.len(), offset, "field at a wrong offset");
        self.0.extend_from_slice(bytes);
        self
    }

    /// Stores a checksum in the four bytes at `at`, and returns the structure. The checksum covers all bytes from
    /// `from` on.
    pub(crate) fn finish_with_crc(mut self, at: usize, from: usize) -> Vec<u8> {
        let crc = crc32fast::hash(self.0.get(from..).unwrap_or_default());
        if let Some(place) = self.0.get_mut(at..at + 4) {
            place.copy_from_slice(&crc.to_le_bytes());
        }
        self.0
    }
}

/// Like [`FieldsMut`], but for a structure of fixed length, and without an allocation.
pub(crate) struct FixedFields<const N: usize> {
    bytes: [u8; N],
    end: usize,
}

impl<const N: usize> FixedFields<N> {
    pub(crate) fn new() -> Self {
        Self { bytes: [0; N], end: 0 }
    }

    pub(crate) fn at(&mut self, offset: usize, bytes: &[u8]) -> &mut Self {
        assert_eq!(self.end, offset, "field at a wrong offset");
        self.end += bytes.len();
        let place = self.bytes.get_mut(offset..self.end);
        assert!(place.map(|place| place.copy_from_slice(bytes)).is_some(), "field beyond the end");
        self
    }

    /// Returns the structure. Panics if fields are missing.
    pub(crate) fn finish(&self) -> [u8; N] {
        assert_eq!(self.end, N, "fields are missing");
        self.bytes
    }
}
