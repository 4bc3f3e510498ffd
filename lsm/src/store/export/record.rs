//! A version of a key, as it travels between stores.

use bytes::Bytes;
use kv_vlog::{Codec, Expiry, StoredValue};

use crate::extras::VersionMetadata;
use crate::key::Seq;

/// Approximate size of a record besides its key and value, in bytes.
pub(in crate::store) const RECORD_BYTES: usize = 40;

/// An existing key with its newest version and its value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExportRecord {
    /// The key.
    pub key: Bytes,
    /// Sequence number of its newest version.
    pub seq: Seq,
    /// Its value.
    pub value: ExportValue,
}

/// The value of an [`ExportRecord`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ExportValue {
    /// A short value, which tables store with its key.
    Inline(Bytes, Expiry),
    /// A value from a segment, as it is stored there: compressed, with its checksum.
    Stored(StoredValue),
    /// The part at this position of its list. The parts of a joined value follow the record with their list, and have its key and
    /// sequence number.
    Part(u32, StoredValue),
    /// [`ExportValue::Inline`] of a version with metadata.
    InlineWith(Bytes, Expiry, VersionMetadata),
    /// [`ExportValue::Stored`] of a version with metadata.
    StoredWith(StoredValue, VersionMetadata),
}

impl ExportValue {
    /// Adds the metadata of the version to a value that has none. Without any, the variant stays one that all members know.
    #[must_use]
    pub fn with_metadata(self, metadata: VersionMetadata) -> Self {
        match self {
            Self::Inline(value, expires) if !metadata.is_empty() => {
                Self::InlineWith(value, expires, metadata)
            }
            Self::Stored(value) if !metadata.is_empty() => Self::StoredWith(value, metadata),
            other => other,
        }
    }

    /// Returns the metadata of the version, if it has any.
    #[must_use]
    pub fn metadata(&self) -> Option<&VersionMetadata> {
        match self {
            Self::InlineWith(.., metadata) | Self::StoredWith(_, metadata) => Some(metadata),
            Self::Inline(..) | Self::Stored(_) | Self::Part(..) => None,
        }
    }
}

impl ExportRecord {
    /// Returns the position at which the next page begins if this is the last record of a page.
    #[must_use]
    pub fn position(&self) -> ExportPosition {
        let next_part = match &self.value {
            ExportValue::Part(number, _) => Some(number.saturating_add(1)),
            ExportValue::Stored(value) | ExportValue::StoredWith(value, _) => {
                (value.codec == Codec::Parts).then_some(0)
            }
            ExportValue::Inline(..) | ExportValue::InlineWith(..) => None,
        };
        ExportPosition { key: self.key.clone(), next_part }
    }

    /// Returns the approximate size of the record in a page, in bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        let value = match &self.value {
            ExportValue::Inline(value, _) | ExportValue::InlineWith(value, ..) => value.len(),
            ExportValue::Stored(value) | ExportValue::StoredWith(value, _) | ExportValue::Part(_, value) => {
                value.stored_bytes()
            }
        };
        RECORD_BYTES + self.key.len() + value + self.value.metadata().map_or(0, VersionMetadata::bytes)
    }
}

/// Position after a record of an export.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExportPosition {
    pub(in crate::store) key: Bytes,
    /// Position of the next part of the key; `None` if it has no parts.
    pub(in crate::store) next_part: Option<u32>,
}
