//! Record of an unfinished upload. It follows the parts, and names key and user.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// Number in the key of an upload's record.
pub(crate) const RECORD: u32 = u32::MAX;

/// Value of an upload's record. Each variant is a version of the format.
#[derive(Serialize, Deserialize)]
pub(crate) enum UploadRecord {
    V1 { user: String, key: Bytes, ttl_seconds: u64 },
}
