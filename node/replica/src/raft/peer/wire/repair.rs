//! Messages for the repair of values and tables, and for the comparison of contents.

use bytes::Bytes;
use kv_api::encoding;
use kv_lsm::{ExportRecord, ExportValue, ListedVersion, VersionList, VersionMetadata};
use kv_vlog::{Expiry, PartList};
use serde::{Deserialize, Deserializer, Serialize};

use super::{MalformedMessage, WireValue};

/// Maximum number of versions in a page. The sender limits a page to 1 MiB, and counts at least 40 bytes for each.
const VERSIONS_MAX: usize = 1 << 18;

/// Values that a node has lost, each as the key of its owner, and its revision.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WantedValues(#[serde(deserialize_with = "values")] pub Vec<(Bytes, u64)>);

impl WantedValues {
    /// Maximum number of values in a request.
    pub const COUNT_MAX: usize = 1_024;
    /// Length of the records after which an answer ends, in bytes.
    pub const BYTES_MAX: u64 = 4 << 20;
}

/// Answers for the first ones of the wanted values, in their order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SentValues(#[serde(deserialize_with = "values")] pub Vec<SentValue>);

/// Answer for one value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SentValue {
    /// The node no longer has the version, or has lost its value, too.
    Lacking,
    /// The node lags, or its disk or object storage does not answer. A later call may get the value.
    Unreadable,
    /// The value, without metadata.
    Record(WireRecord),
    /// The node lacks the value, but one of its value disks is absent, and may bring it back.
    DiskAbsent,
}

/// A value or a part, with the key and the sequence number in its record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WireRecord {
    key: Bytes,
    seq: u64,
    value: RecordValue,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum RecordValue {
    /// Short value, which tables store next to its key. The number is the expiry time of the value.
    Inline(#[serde(with = "encoding")] Bytes, u32),
    /// Value from a segment.
    Stored(WireValue),
}

impl From<ExportRecord> for WireRecord {
    /// Keeps only the value: the receiver has the rest of the version.
    fn from(ExportRecord { key, seq, value }: ExportRecord) -> Self {
        let value = match value {
            ExportValue::Inline(bytes, expires) | ExportValue::InlineWith(bytes, expires, _) => {
                RecordValue::Inline(bytes, expires.stored())
            }
            ExportValue::Stored(value) | ExportValue::StoredWith(value, _) | ExportValue::Part(_, value) => {
                RecordValue::Stored(value.into())
            }
        };
        Self { key, seq, value }
    }
}

impl WireRecord {
    /// Converts a received record. Does not verify its value: the store does that.
    ///
    /// # Errors
    /// The value has an unknown codec.
    pub fn unpack(self) -> Result<ExportRecord, MalformedMessage> {
        let Self { key, seq, value } = self;
        let value = match value {
            RecordValue::Inline(bytes, expires) => ExportValue::Inline(bytes, Expiry::from_stored(expires)),
            RecordValue::Stored(value) => ExportValue::Stored(value.try_into()?),
        };
        Ok(ExportRecord { key, seq, value })
    }
}

/// Deserialises a list with one item for each value, at most [`WantedValues::COUNT_MAX`].
fn values<'de, D: Deserializer<'de>, T: Deserialize<'de>>(deserializer: D) -> Result<Vec<T>, D::Error> {
    encoding::bounded(deserializer, WantedValues::COUNT_MAX, |_value| 1)
}

/// Range of keys of which a node has lost versions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VersionRange {
    /// First key.
    pub first: Bytes,
    /// Last key.
    pub last: Bytes,
    /// Index of the last log entry that the sender has applied. The receiver must have applied it, too.
    pub applied: u64,
}

/// Newest versions of the keys in a range, in order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VersionPage {
    at: u64,
    is_complete: bool,
    #[serde(deserialize_with = "versions")]
    versions: Vec<WireVersion>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct WireVersion {
    key: Bytes,
    seq: u64,
    value_bytes: u64,
    expires: u32,
    value: Option<Bytes>,
    /// Encoded list of parts.
    parts: Option<Bytes>,
    /// Encoded write time and attributes.
    metadata: Bytes,
}

/// Deserialises the versions of a page, at most [`VERSIONS_MAX`].
fn versions<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<WireVersion>, D::Error> {
    encoding::bounded(deserializer, VERSIONS_MAX, |_version| 1)
}

impl From<VersionList> for VersionPage {
    fn from(VersionList { at, versions, is_complete }: VersionList) -> Self {
        let pack = |ListedVersion { key, seq, value_bytes, expires, value, parts, metadata }| WireVersion {
            key,
            seq,
            value_bytes,
            expires: Expiry::stored(expires),
            value,
            parts: parts.map(|list| list.encode().into()),
            metadata: metadata.encode().into(),
        };
        Self { at, is_complete, versions: versions.into_iter().map(pack).collect() }
    }
}

impl TryFrom<VersionPage> for VersionList {
    type Error = String;

    fn try_from(VersionPage { at, is_complete, versions }: VersionPage) -> Result<Self, String> {
        let unpack = |WireVersion { key, seq, value_bytes, expires, value, parts, metadata }| {
            Ok(ListedVersion {
                key,
                seq,
                value_bytes,
                expires: Expiry::from_stored(expires),
                value,
                parts: parts.as_deref().map(PartList::decode).transpose()?,
                metadata: VersionMetadata::decode(&metadata)?,
            })
        };
        Ok(Self {
            at,
            versions: versions.into_iter().map(unpack).collect::<Result<_, String>>()?,
            is_complete,
        })
    }
}

/// Step of a comparison of the contents of all members.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ComparisonStep {
    /// Pins the newest state, once the entry `index` is applied. The answer is the last entry of this state.
    Pin { index: u64 },
    /// Hashes the keys from `from` to `to` (exclusive) of the pinned state, whose last entry must be `index`.
    Hash { index: u64, from: Bytes, to: Option<Bytes> },
    /// Releases the pinned state. `differs`: the receiver has other contents. `has_majority`: most members agree.
    End { differs: bool, has_majority: bool },
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_for_too_many_values_is_not_decoded() {
        for (count, is_decoded) in [(WantedValues::COUNT_MAX, true), (WantedValues::COUNT_MAX + 1, false)] {
            let bytes = postcard::to_vec(&WantedValues(vec![("k".into(), 1); count])).unwrap();
            assert_eq!(postcard::from_bytes::<WantedValues>(&bytes).is_ok(), is_decoded);
        }
    }

    #[test]
    fn each_listed_version_gets_its_own_metadata() {
        let version = |metadata| {
            let (key, expires) = ("k".into(), Expiry::NEVER);
            ListedVersion { key, seq: 1, value_bytes: 2, expires, value: None, parts: None, metadata }
        };
        let metadata = [VersionMetadata::default(), VersionMetadata::new(Some(7), "attributes".into())];
        let list = VersionList { at: 3, versions: metadata.map(version).into(), is_complete: true };
        assert_eq!(VersionPage::from(list.clone()).try_into(), Ok(list));
    }
}
