//! Values. The bytes of a value follow from its key and its length, so a list of versions shows which value each one has.

use std::fmt;
use std::sync::LazyLock;

use bytes::Bytes;
use kv_client::{Attributes, ContentHeader, PutOptions};
use kv_tests::noise;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::machines::SEGMENT_BYTES;

/// A value above this length is stored in parts.
pub const LONG_BYTES: u64 = PutOptions::PART_BYTES;
/// Minimum length of a value from [`Size::Separated`].
const SEPARATED_BYTES: u64 = 2_001;

/// Place where the engine stores a value.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Size {
    /// In a table.
    Inline,
    /// In a segment, among others.
    Separated,
    /// In a segment of its own, so it seals the active one.
    Segment,
    /// In parts, which versions can share.
    Long,
}

/// A value with its metadata.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Content {
    pub bytes: u64,
    /// The content type, which is the metadata that all doors can write.
    pub label: Option<String>,
}

impl Content {
    /// Returns a content that differs in length and label from those with other numbers.
    pub fn numbered(size: Size, number: u64) -> Self {
        let shortest = match size {
            Size::Inline => 32,
            Size::Separated => SEPARATED_BYTES,
            Size::Segment => SEGMENT_BYTES,
            Size::Long => LONG_BYTES + 1,
        };
        Self { bytes: shortest + 2 * number, label: Some(format!("x/{number}")) }
    }

    pub fn is_separated(&self) -> bool {
        (SEPARATED_BYTES..SEGMENT_BYTES).contains(&self.bytes)
    }

    pub fn is_long(&self) -> bool {
        self.bytes > LONG_BYTES
    }

    pub fn attributes(&self) -> Attributes {
        match &self.label {
            Some(label) => Attributes::new().with_header(ContentHeader::ContentType, label),
            None => Attributes::new(),
        }
    }

    /// Returns the bytes of the value under this key.
    pub fn value(&self, key: &str) -> Bytes {
        // Each read would otherwise generate megabytes.
        static POOL: LazyLock<Bytes> = LazyLock::new(|| noise(0, 3 * LONG_BYTES as usize).into());
        let seed = xxh3_64_with_seed(key.as_bytes(), self.bytes);
        if self.is_long() {
            POOL.slice((seed % LONG_BYTES) as usize..).slice(..self.bytes as usize)
        } else {
            noise(seed, self.bytes as usize).into()
        }
    }
}

impl fmt::Display for Content {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}B {}", self.bytes, self.label.as_deref().unwrap_or("-"))
    }
}
