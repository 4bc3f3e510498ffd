//! Constants and file header of the manifest's format. `docs/dev/format/manifest.md` describes the format byte by
//! byte.

use std::path::Path;

use kv_vfs::BLOCK;

use crate::edit::Identity;
use crate::error::ManifestError;

/// First bytes of a manifest file.
pub const FILE_MAGIC: [u8; 8] = *b"KVMANFST";

/// Format version that this program writes, and the newest that it reads.
///
/// 1: the first version.
pub const FORMAT_VERSION: u32 = 1;

/// Length of the file header in bytes, without the zeros that fill its block.
pub const HEADER_BYTES: usize = 48;
/// Offset of the format version (u32) in the header.
pub const VERSION_AT: usize = 8;
/// Offset of the cluster id (16 bytes) in the header.
pub const CLUSTER_AT: usize = 12;
/// Offset of the incarnation (u64) in the header.
pub const INCARNATION_AT: usize = 28;
/// Offset of the durable length (u64) in the header: the length that was synced before `CURRENT` named the
/// file.
pub const DURABLE_BYTES_AT: usize = 36;
/// Offset of the header's CRC (u32), over all bytes before it.
///
/// Magic, version and CRC keep their offsets in every later version, so that a newer file is not mistaken for
/// a damaged one.
pub const HEADER_CRC_AT: usize = 44;

/// Alignment of every frame, in bytes.
///
/// A device may rewrite a whole physical sector to change a part of it, and lose the whole sector in a power
/// failure. Therefore an acknowledged change-set never shares a block with a later one.
pub const ALIGNMENT: u64 = BLOCK as u64;

/// Offset of the first frame.
pub const FIRST_FRAME_AT: u64 = ALIGNMENT;

/// First bytes of a frame. Length, CRC and payload follow, as `kv_vfs::frame` encodes them.
pub const FRAME_MAGIC: [u8; 4] = *b"KVCS";
/// Offset of the payload's length (u32) in a frame.
pub const FRAME_LENGTH_AT: usize = FRAME_MAGIC.len();
/// Offset of the payload in a frame.
pub const FRAME_HEADER_BYTES: usize = FRAME_MAGIC.len() + kv_vfs::frame::HEADER;
/// Longest payload in bytes. Limits the memory that a reader allocates for a damaged length.
pub const PAYLOAD_BYTES_MAX: u32 = 1 << 30;

/// Highest segment number, epoch, entry index and end of a segment. No store counts so far, and counting on from here
/// cannot overflow.
pub const NUMBER_MAX: u64 = 1 << 62;
/// A manifest is rewritten only if it is longer than this many bytes.
pub const REWRITE_BYTES_MIN: u64 = 1 << 20;
/// A manifest is rewritten only if it is longer than this many times the encoded state.
pub const REWRITE_RATIO: u64 = 4;

/// Rounds the offset up to the next one at which a frame may start.
pub fn align(offset: u64) -> u64 {
    offset.next_multiple_of(ALIGNMENT)
}

/// EditKind of an edit, as stored in its first byte.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum EditKind {
    /// [`crate::Edit::Identity`]
    Identity = 1,
    /// [`crate::Edit::AddTable`]
    AddTable = 2,
    /// [`crate::Edit::RemoveTable`]
    RemoveTable = 3,
    /// [`crate::Edit::MoveTable`]
    MoveTable = 4,
    /// [`crate::Edit::OpenSegment`]
    OpenSegment = 5,
    /// [`crate::Edit::SealSegment`]
    SealSegment = 6,
    /// [`crate::Edit::RemapSegment`]
    RemapSegment = 7,
    /// [`crate::Edit::DropSegment`]
    DropSegment = 8,
    /// [`crate::Edit::Flushed`]
    Flushed = 9,
    /// [`crate::Edit::ReplayFrom`]
    ReplayFrom = 10,
    /// [`crate::Edit::PurgeFloor`]
    PurgeFloor = 11,
    /// [`crate::Edit::NextFile`]
    NextFile = 12,
    /// [`crate::Edit::Epoch`]
    Epoch = 13,
    /// [`crate::Edit::AddValueSegment`]
    AddValueSegment = 14,
    /// [`crate::Edit::LogTime`]
    LogTime = 15,
    /// [`crate::Edit::HistoryFloor`]
    HistoryFloor = 16,
    /// [`crate::Edit::LogChecksum`]
    LogChecksum = 17,
    /// [`crate::Edit::Sessions`]
    Sessions = 18,
    /// [`crate::Edit::KeySpace`]
    KeySpace = 19,
    /// [`crate::Edit::ColdObject`]. Only directories with cold files have it.
    ColdObject = 20,
    /// [`crate::Edit::ColdClaim`]. Only directories with cold files have it.
    ColdClaim = 21,
    /// [`crate::Edit::Sessions`] in a later format than the first, which programs without ranges would take for damage.
    LaterSessions = 22,
    /// [`crate::Edit::AddTable`] of a staged table, which programs without transfers would take for data.
    StageTable = 23,
    /// [`crate::Edit::Transfer`].
    Transfer = 24,
}

impl EditKind {
    /// Highest kind that this program can decode.
    pub const LAST: u8 = EditKind::Transfer as u8;

    /// Returns the kind that adds this table.
    pub(crate) fn of_table(table: &crate::TableMeta) -> EditKind {
        if table.is_staged() { Self::StageTable } else { Self::AddTable }
    }

    /// Returns the kind for sessions. Their first byte is their format.
    pub(crate) fn of_sessions(sessions: &[u8]) -> EditKind {
        if sessions.first().is_some_and(|format| *format > 1) { Self::LaterSessions } else { Self::Sessions }
    }

    /// Returns the kind that is stored as this byte; `None` if it is unknown.
    pub fn from_byte(byte: u8) -> Option<EditKind> {
        Some(match byte {
            1 => EditKind::Identity,
            2 => EditKind::AddTable,
            3 => EditKind::RemoveTable,
            4 => EditKind::MoveTable,
            5 => EditKind::OpenSegment,
            6 => EditKind::SealSegment,
            7 => EditKind::RemapSegment,
            8 => EditKind::DropSegment,
            9 => EditKind::Flushed,
            10 => EditKind::ReplayFrom,
            11 => EditKind::PurgeFloor,
            12 => EditKind::NextFile,
            13 => EditKind::Epoch,
            14 => EditKind::AddValueSegment,
            15 => EditKind::LogTime,
            16 => EditKind::HistoryFloor,
            17 => EditKind::LogChecksum,
            18 => EditKind::Sessions,
            19 => EditKind::KeySpace,
            20 => EditKind::ColdObject,
            21 => EditKind::ColdClaim,
            22 => EditKind::LaterSessions,
            23 => EditKind::StageTable,
            24 => EditKind::Transfer,
            _ => return None,
        })
    }
}

/// Start of a manifest file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ManifestHeader {
    pub(crate) cluster_id: [u8; 16],
    pub(crate) incarnation: u64,
    /// Number of bytes that were synced before `CURRENT` named the file. An unreadable frame before this
    /// offset is damage, not a torn write.
    pub(crate) durable_bytes: u64,
}

impl ManifestHeader {
    pub(crate) fn new(identity: &Identity, durable_bytes: u64) -> Self {
        Self { cluster_id: identity.cluster_id, incarnation: identity.incarnation, durable_bytes }
    }

    /// Encodes the header, followed by zeros up to the first frame.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(BLOCK);
        out.extend_from_slice(&FILE_MAGIC);
        out.extend_from_slice(&FORMAT_VERSION.to_le_bytes());
        out.extend_from_slice(&self.cluster_id);
        out.extend_from_slice(&self.incarnation.to_le_bytes());
        out.extend_from_slice(&self.durable_bytes.to_le_bytes());
        out.extend_from_slice(&crc32fast::hash(&out).to_le_bytes());
        out.resize(BLOCK, 0);
        out
    }

    /// Decodes the first block of `file`, which is `len` bytes long.
    pub(crate) fn decode(file: &Path, block: &[u8], len: u64) -> Result<Self, ManifestError> {
        let damaged = |at: usize, why: &str| ManifestError::corruption(file, at as u64, why);
        let Some((fields, padding)) = block.split_at_checked(HEADER_BYTES) else {
            return Err(damaged(0, "the file is shorter than its header"));
        };
        if !fields.starts_with(&FILE_MAGIC) {
            return Err(damaged(0, "this is not a manifest: the file's first bytes are not its magic"));
        }
        // The CRC is checked before the version. Otherwise a flipped bit in the version would tell the
        // operator to upgrade.
        let crc = u32_at(fields, HEADER_CRC_AT);
        if fields.get(..HEADER_CRC_AT).map(crc32fast::hash) != crc {
            return Err(damaged(HEADER_CRC_AT, "the header's CRC does not match"));
        }
        match u32_at(fields, VERSION_AT) {
            Some(FORMAT_VERSION) => {}
            Some(version) if version > FORMAT_VERSION => {
                return Err(ManifestError::Newer {
                    what: format!("format version {version}"),
                    file: file.file_name().unwrap_or_default().to_string_lossy().into_owned(),
                    known: FORMAT_VERSION,
                });
            }
            _ => return Err(damaged(VERSION_AT, "this format version does not exist")),
        }
        if padding.iter().any(|byte| *byte != 0) {
            return Err(damaged(HEADER_BYTES, "the header is not followed by zeros"));
        }
        // `fields` contains all these offsets, so the defaults are never used.
        let cluster_id = chunk_at(fields, CLUSTER_AT).unwrap_or_default();
        let incarnation = u64::from_le_bytes(chunk_at(fields, INCARNATION_AT).unwrap_or_default());
        let durable_bytes = u64::from_le_bytes(chunk_at(fields, DURABLE_BYTES_AT).unwrap_or_default());
        if durable_bytes <= FIRST_FRAME_AT || !durable_bytes.is_multiple_of(ALIGNMENT) {
            return Err(damaged(DURABLE_BYTES_AT, "the durable length is not the end of a frame"));
        }
        if len < durable_bytes {
            let why = format!("the file ends here, but its first {durable_bytes} bytes were durable");
            return Err(ManifestError::corruption(file, len, why));
        }
        Ok(Self { cluster_id, incarnation, durable_bytes })
    }
}

fn chunk_at<const N: usize>(bytes: &[u8], at: usize) -> Option<[u8; N]> {
    bytes.get(at..)?.first_chunk::<N>().copied()
}

pub(crate) fn u32_at(bytes: &[u8], at: usize) -> Option<u32> {
    chunk_at(bytes, at).map(u32::from_le_bytes)
}
