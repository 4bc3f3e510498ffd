//! Downloads: a node keeps one version of a key while a client reads it piece by piece.

use std::ops::Range;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::kv::{ByteRange, GetReply, GetRequest};

/// Maximum length of a piece in bytes. A node reads and verifies a whole piece before it sends a byte of it.
pub const PIECE_BYTES_MAX: u32 = 1 << 20;

/// Maximum number of bytes that a get returns. Its reply must fit into a frame.
const WHOLE_READ_BYTES_MAX: u64 = 511 << 20;

/// Checks that one get can return this range of a value.
///
/// # Errors
/// The reason, if the range is too long.
pub fn check_whole_read(range: &Range<u64>, value_bytes: u64) -> Result<(), String> {
    if range.end - range.start > WHOLE_READ_BYTES_MAX {
        return Err(format!(
            "the value has {value_bytes} bytes; read it with `get_stream`, or in ranges of at most {WHOLE_READ_BYTES_MAX}"
        ));
    }
    Ok(())
}

impl ByteRange {
    /// Returns the offsets of the range in a value of this length.
    #[doc(hidden)]
    #[must_use]
    pub fn offsets_in(self, value_bytes: u64) -> Range<u64> {
        self.offset.min(value_bytes)..self.offset.saturating_add(self.length).min(value_bytes)
    }
}

impl GetRequest {
    /// Returns the offsets of the wanted bytes in a value of this length.
    #[doc(hidden)]
    #[must_use]
    pub fn offsets_in(&self, value_bytes: u64) -> Range<u64> {
        self.range.map_or(0..value_bytes, |range| range.offsets_in(value_bytes))
    }
}

/// Request that begins a download.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenRequest {
    /// Key, version, and the range that the client wants.
    pub get: GetRequest,
    /// Random number. Together with the key, it names the download.
    pub download: u64,
    /// If the range has at most so many bytes, the reply contains them. Otherwise it contains none, and the node keeps
    /// the version. More than [`PIECE_BYTES_MAX`] counts as that.
    pub whole_bytes_max: u32,
}

/// Reply to an [`OpenRequest`] for an existing key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenReply {
    /// The version, with the wanted bytes if they are few.
    pub found: GetReply,
    /// Time of the write, by the clock of its leader, in seconds since 1970; `None`: not recorded.
    pub written_at: Option<u64>,
    /// Encoded [`Attributes`](crate::attributes::Attributes).
    pub attributes: Bytes,
}
