//! Messages of uploads: values of any length, which are stored part by part.
//!
//! ```text
//! BeginUpload    returns a token. Who begins the same upload again gets a new token, and the former writer fails
//! PutPart        stores one part, which expires unless it is joined
//! Join           makes the parts the value of the key, in any write, and ends the upload
//! ```
//! All three are [changes](crate::once::KeyChange) of a write, so each takes effect once.
//!
//! A *leased* upload is one that no other writer would continue. Its number says so. The leader ends it after 15 s without
//! a new part. A writer that has none to send renews the lease with an empty part of the last number.
//!
//! No other writer continues an *exclusive* upload either, but it needs no lease. So its join may come much later.

use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::kv::Revision;
use crate::multipart::is_multipart;

/// Maximum number of parts of a value.
pub const PARTS_MAX: u32 = 1 << 17;
/// Maximum number of parts of all values that one write joins or touches. Each needs memory while the write is applied.
pub const WRITE_PARTS_MAX: usize = 1 << 21;
/// Maximum number of unfinished uploads of one user. Leased ones count separately. Exclusive and multipart uploads have a setting.
pub const UPLOADS_MAX: usize = 1_000;
/// Maximum number of items in a reply that lists uploads or parts.
pub const LISTED_MAX: usize = 1_000;

/// Number of the empty part that renews a lease. So a leased upload has at most this many other parts.
#[doc(hidden)]
pub const LEASE_PART: u32 = PARTS_MAX - 1;
/// Time without a new part after which the leader ends a leased upload.
#[doc(hidden)]
pub const LEASE_TIME: Duration = Duration::from_secs(15);
/// Upper half of the number of a leased upload.
const LEASE_MARK: u64 = 0x4c45_4153;
/// Upper half of the number of an exclusive upload.
const EXCLUSIVE_MARK: u64 = 0x4558_434c;

/// Returns the number of a leased upload, with the lower half of `random`.
#[doc(hidden)]
#[must_use]
pub fn leased_number(random: u64) -> u64 {
    (LEASE_MARK << 32) | (random & u64::from(u32::MAX))
}

/// Returns true if this is the number of a leased upload.
#[doc(hidden)]
#[must_use]
pub fn is_leased(number: u64) -> bool {
    number >> 32 == LEASE_MARK
}

/// Returns the number of an exclusive upload, with the lower half of `random`.
#[doc(hidden)]
#[must_use]
pub fn exclusive_number(random: u64) -> u64 {
    (EXCLUSIVE_MARK << 32) | (random & u64::from(u32::MAX))
}

/// Returns true if this is the number of an exclusive upload.
#[doc(hidden)]
#[must_use]
pub fn is_exclusive(number: u64) -> bool {
    number >> 32 == EXCLUSIVE_MARK
}

/// Returns true if another writer may continue the upload with this number.
#[doc(hidden)]
#[must_use]
pub fn is_resumable(number: u64) -> bool {
    !is_exclusive(number) && !is_leased(number) && !is_multipart(number)
}

/// Name of an upload.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UploadName {
    /// Key whose value is uploaded.
    pub key: Bytes,
    /// Random number that the first writer has chosen.
    pub number: u64,
}

impl UploadName {
    /// Returns the bytes in the keys of its parts. They depend on the key, so that the right to write a key covers
    /// exactly its uploads.
    #[must_use]
    pub fn id(&self) -> [u8; 24] {
        let mut id = [0; 24];
        let bytes = Sha256::digest(&self.key).into_iter().take(16).chain(self.number.to_be_bytes());
        id.iter_mut().zip(bytes).for_each(|(place, byte)| *place = byte);
        id
    }
}

/// Right to store and join the parts of an upload.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UploadTicket {
    /// The upload.
    pub name: UploadName,
    /// Revision of the change that has begun it.
    pub token: Revision,
}

/// Request for the unfinished uploads of a range of keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UploadsRequest {
    /// First key.
    pub from: Bytes,
    /// End, exclusive; `None`: to the last key.
    pub to: Option<Bytes>,
    /// Last upload of the previous reply; `None`: from the first one.
    pub after: Option<UploadName>,
}

/// An upload that is neither joined nor ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnfinishedUpload {
    /// The upload.
    pub name: UploadName,
    /// User who has begun it last; empty without a token.
    pub user: String,
    /// Number of stored parts.
    pub parts: u32,
    /// Length of these parts before compression, in bytes.
    pub bytes: u64,
    /// Highest revision of its beginning and its parts.
    pub revision: Revision,
    /// Approximate time since that revision was written, in seconds.
    pub idle_seconds: u64,
}

/// A part that an upload has.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartSummary {
    /// Number of the part, from 0.
    pub number: u32,
    /// Length in bytes.
    pub bytes: u32,
    /// XXH3 of the content, with 128 bits.
    pub hash: u128,
}
