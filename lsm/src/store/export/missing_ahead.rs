//! Lists the values in missing objects that an export reads next, so that one round of repairs fetches many of them.

use std::sync::atomic::Ordering;

use bytes::Bytes;

use crate::error::StoreError;
use crate::heal::lost_values::ValueName;
use crate::key::{InternalValue, ValuePointer, pointer};
use crate::range::ScanRange;
use crate::read::cold_ahead::ColdReader;
use crate::read::item::ScanStep;
use crate::store::export::StateExport;

/// Maximum number of values that one failed read lists.
const VALUES_MAX: usize = 1_024;
/// Their maximum length in bytes. One more value may exceed it.
const BYTES_MAX: u64 = 32 << 20;
/// Maximum number of versions in which they are sought.
const VERSIONS_MAX: u64 = 1 << 15;

/// The values after one that a read has found missing.
pub(crate) struct MissingAhead<'a> {
    export: &'a StateExport,
    values: usize,
    bytes: u64,
}

impl<'a> MissingAhead<'a> {
    /// Returns `None` unless the error is that of a missing object.
    pub(crate) fn after(export: &'a StateExport, error: &StoreError) -> Option<Self> {
        error.is_missing_object().then_some(Self { export, values: 0, bytes: 0 })
    }

    /// Lists a value if its object is missing, and it has no copy. Returns false once enough values are listed.
    pub(crate) fn list(&mut self, name: ValueName<'_>, at: &ValuePointer) -> bool {
        let StateExport { log, prefetcher, lost_values, .. } = self.export;
        let located = log.locate_on_disk(pointer(at)).ok();
        if let Some(file) = located.and_then(|located| prefetcher.downloads.files.get(located.file_number()))
            && file.is_lost.load(Ordering::Relaxed)
            && !lost_values.has_copy(name.revision, at)
        {
            lost_values.list(name, at, &StoreError::missing_object(file.number));
            self.values += 1;
            self.bytes += u64::from(at.length);
        }
        self.values < VALUES_MAX && self.bytes < BYTES_MAX
    }

    /// Lists what this reader needs from a part of this key on. The reader meets any error itself.
    pub(in crate::store) fn list_keys(mut self, from: Bytes, mut first_part: usize, reader: ColdReader) {
        let Ok(mut scan) = self.export.scan(ScanRange { from, to: None }) else { return };
        let mut versions = VERSIONS_MAX;
        while let Ok(ScanStep::Item(item)) = scan.next_within(&mut versions) {
            let (key, seq) = item.record_name();
            if let InternalValue::Pointer(at, _) = &item.slot
                && !self.list(ValueName::of(&key, seq), at)
            {
                return;
            }
            let first = std::mem::take(&mut first_part);
            let parts = item.parts().filter(|_| reader != ColdReader::Comparison);
            for part in parts.into_iter().flat_map(|parts| parts.from(first)) {
                if !self
                    .list(ValueName { key: &part.key, revision: part.seq, owner: &item.key }, &part.pointer)
                {
                    return;
                }
            }
        }
    }
}
