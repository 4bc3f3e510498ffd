//! Multipart uploads: several writers store the numbered parts of one value, in any order, and repeat parts.
//!
//! Each attempt to store a part has *pieces*, which are what other [uploads](crate::uploads) call parts, and a *receipt*.
//!
//! ```text
//! BeginUpload   with a multipart number. Its attributes stay with the record of the upload
//! ClaimPiece    of the receipt: reserves an attempt for one writer, for ever
//! PutPart       of each piece; then of the receipt again, with attributes. This completes the attempt
//! JoinPieces    makes the pieces of the chosen attempts the value of the key
//! ```
//! So a failed or repeated attempt never changes the pieces of another one.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::kv::Revision;
use crate::uploads::UnfinishedUpload;

/// Highest number of a part. The lowest one is 1.
pub const PART_NUMBER_MAX: u16 = 10_000;
/// Maximum number of attempts of one part.
pub const ATTEMPTS_MAX: u8 = 128;
/// Index of the receipt in an attempt, and so the maximum number of its pieces.
pub const RECEIPT: u16 = 2_047;
/// Default of the setting `limits.multipart_uploads_max`.
#[doc(hidden)]
pub const MULTIPARTS_MAX_DEFAULT: u32 = 10_000;
/// Name of the metadata in a receipt that has the length of the part, in decimal digits. It shows that no piece is lost.
#[doc(hidden)]
pub const RECEIPT_LENGTH: &str = "part-bytes";

/// Upper half of the number of a multipart upload.
const MULTIPART_MARK: u64 = 0x4d55_4c54;

/// Returns the number of a multipart upload.
#[must_use]
pub fn multipart_number(random: u32) -> u64 {
    (MULTIPART_MARK << 32) | u64::from(random)
}

/// Returns true if this is the number of a multipart upload.
#[must_use]
pub fn is_multipart(number: u64) -> bool {
    number >> 32 == MULTIPART_MARK
}

/// Place of a piece or a receipt in its upload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PiecePlace {
    /// Number of the part, 1 to [`PART_NUMBER_MAX`].
    pub part: u16,
    /// Number of the attempt, below [`ATTEMPTS_MAX`].
    pub attempt: u8,
    /// Index of the piece, or [`RECEIPT`].
    pub index: u16,
}

impl PiecePlace {
    /// Returns the number in the key of the piece: 14 bits for the part, 7 for the attempt, 11 for the index.
    #[must_use]
    pub fn number(self) -> u32 {
        u32::from(self.part) << 18 | u32::from(self.attempt) << 11 | u32::from(self.index)
    }

    /// Returns the place with this number; `None` if no part has it.
    #[must_use]
    pub fn of(number: u32) -> Option<Self> {
        let (part, attempt) = ((number >> 18) as u16, (number >> 11) as u8 % ATTEMPTS_MAX);
        (1..=PART_NUMBER_MAX).contains(&part).then_some(Self {
            part,
            attempt,
            index: number as u16 & RECEIPT,
        })
    }
}

/// Pieces with consecutive numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PieceRun {
    /// Number of the first piece: see [`PiecePlace::number`].
    pub first: u32,
    /// Number of pieces.
    pub count: u16,
}

/// Record of a multipart upload, and the next of its parts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReceiptsPage {
    /// Token of the upload.
    pub token: Revision,
    /// Attributes with which it was begun.
    pub attributes: Bytes,
    /// The parts of which an attempt was claimed, in order.
    #[serde(deserialize_with = "crate::encoding::limited_list")]
    pub parts: Vec<PartAttempts>,
    /// First part of the next page; `None`: this is the last page.
    pub next: Option<u16>,
}

/// State of one part.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartAttempts {
    /// Number of the part.
    pub part: u16,
    /// Number of the first attempt that is free.
    pub claimed: u8,
    /// The attempt that was completed last; `None` also if it has lost a piece.
    pub receipt: Option<PartReceipt>,
}

/// Complete attempt of a part.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartReceipt {
    /// Its pieces.
    pub pieces: PieceRun,
    /// Their length in bytes.
    pub bytes: u64,
    /// Time of the completion, in seconds since 1970.
    pub written_at: u64,
    /// Attributes of the receipt.
    pub attributes: Bytes,
}

/// A multipart upload that is neither joined nor ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenMultipart {
    /// Name and size. Its pieces count as parts.
    pub upload: UnfinishedUpload,
    /// Token of the upload.
    pub token: Revision,
    /// Time of its beginning, in seconds since 1970.
    pub begun_at: u64,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::uploads::PARTS_MAX;

    /// Catches: a piece with the key of another one, of a part of a native upload, or of the record.
    #[test]
    fn places_have_numbers_of_their_own() {
        let first = PiecePlace { part: 1, attempt: 0, index: 0 };
        let last = PiecePlace { part: PART_NUMBER_MAX, attempt: ATTEMPTS_MAX - 1, index: RECEIPT };
        for place in [first, last, PiecePlace { attempt: 0, ..last }, PiecePlace { index: 0, ..last }] {
            assert_eq!(PiecePlace::of(place.number()), Some(place));
        }
        for number in [0, PARTS_MAX, first.number() - 1, last.number() + 1, u32::MAX] {
            assert_eq!(PiecePlace::of(number), None);
        }
    }
}
