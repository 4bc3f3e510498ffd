//! The sender of one round of a transfer: the two passes over its keys.

use bytes::Bytes;

use crate::compaction::repair::{ListedVersion, VersionList};
use crate::error::StoreError;
use crate::extras::VersionMetadata;
use crate::key::{InternalValue, ValuePointer};
use crate::parts::PartPointers;
use crate::range::ScanRange;
use crate::store::export::StateExport;

/// Approximate size of a page of versions, in bytes.
const PAGE_BYTES: usize = 1 << 20;
/// Maximum number of keys that a page of a survey covers. It names only those whose values are in segments.
const SURVEYED_KEYS_MAX: usize = 1 << 16;

/// The state that one round brings. It keeps its tables, and holds the segments that the round may still read.
#[derive(Debug)]
pub struct OutgoingTransfer {
    pub(super) export: StateExport,
}

/// Names of some values, in key order.
#[derive(Clone, Debug)]
pub struct SurveyPage {
    /// Their versions, without attributes.
    pub versions: Vec<ListedVersion>,
    /// First key of the next page; `None` after the last one.
    pub next: Option<Bytes>,
    /// Pointer of each version, and those of its parts.
    pub(super) pointers: Vec<(ValuePointer, Option<PartPointers>)>,
}

impl OutgoingTransfer {
    /// Begins a round for this state.
    ///
    /// # Errors
    /// The log has failed.
    pub fn new(mut export: StateExport) -> Result<Self, StoreError> {
        export.hold_files()?;
        Ok(Self { export })
    }

    /// Names the values from the key `from` on. Reads only tables.
    ///
    /// # Errors
    /// Damage; a failed read.
    pub fn survey_page(&self, from: Bytes) -> Result<SurveyPage, StoreError> {
        let (mut page, mut bytes) =
            (SurveyPage { versions: Vec::new(), next: None, pointers: Vec::new() }, 0);
        for (passed, item) in self.export.scan(ScanRange { from, to: None })?.enumerate() {
            let item = item?;
            if bytes >= PAGE_BYTES || passed == SURVEYED_KEYS_MAX {
                page.next = Some(item.key);
                break;
            }
            if let InternalValue::Pointer(at, _) = item.slot {
                let time = VersionMetadata::of_time(item.metadata().written_at());
                let mut metadata = time.with_revision(item.metadata().revision().unwrap_or(0));
                if let Some(stamp) = item.metadata().stamp() {
                    metadata = metadata.with_stamp(*stamp);
                }
                let version = ListedVersion { metadata, ..ListedVersion::of(&item) };
                bytes += version.bytes();
                page.versions.push(version);
                page.pointers.push((at, item.parts().cloned()));
            }
        }
        Ok(page)
    }

    /// Lists the versions after the key `after`, or from the first one on. Reads only tables.
    ///
    /// # Errors
    /// Damage; a failed read.
    pub fn version_page(&self, after: Option<&Bytes>) -> Result<VersionList, StoreError> {
        // The smallest key after a key is this key plus a zero byte.
        let from = after.map_or_else(Bytes::new, |key| [key, &b"\0"[..]].concat().into());
        self.export.list(ScanRange { from, to: None }, PAGE_BYTES)
    }
}
