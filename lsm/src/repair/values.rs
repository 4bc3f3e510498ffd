//! Reads values from the damaged directory, and stores them in the new one.

use bytes::Bytes;
use kv_vlog::{PartList, SalvageError, SalvageReader};

use super::found::{Inventory, RepairReport};
use super::newest::NewestVersion;
use crate::error::StoreError;
use crate::keeping::record_name;
use crate::key::{InternalValue, pointer};
use crate::offline::ContentHash;
use crate::store::{ExportRecord, ExportValue, StateImport};

/// Value of a version that can be read.
pub(super) struct ReadableValue {
    content: Content,
    stored: ExportValue,
}

enum Content {
    Whole(Bytes),
    Parts(PartList),
}

/// Copies values. The import stores a part once, however many versions share it.
pub(super) struct ValueCopier {
    segments: SalvageReader,
    hash: ContentHash,
}

impl ValueCopier {
    /// Opens the segments of the inventory.
    pub(super) fn open(inventory: Inventory, report: &mut RepairReport) -> Self {
        let mut segments = SalvageReader::default();
        for found in inventory.segments {
            let (name, at) = (found.file.name(), found.remap_at);
            if let Some(why) = segments.add(found.file, at) {
                report.add_problem(name, at, format!("the remap cannot be read: {why}"));
            }
        }
        Self { segments, hash: ContentHash::default() }
    }

    /// Returns the value of a version, from the first copy that can be read.
    pub(super) fn read(&self, version: &NewestVersion) -> Result<ReadableValue, SalvageError> {
        let (key, seq) = record_name(&version.key, version.seq, &version.metadata);
        let readable = |content, stored| Ok(ReadableValue { content, stored });
        let mut error = SalvageError { place: None, why: String::new() };
        for copy in &version.copies {
            match copy {
                InternalValue::Inline(value, expires) => {
                    return readable(
                        Content::Whole(value.clone()),
                        ExportValue::Inline(value.clone(), *expires),
                    );
                }
                InternalValue::Pointer(at, _) => match self.segments.value(pointer(at), &key, seq) {
                    Ok(stored) if let Some(list) = stored.part_list() => {
                        // If one part is lost, the key is lost. That must be known before the first part is copied.
                        list.keys().try_for_each(|(key, name)| self.segments.part(&key, name).map(drop))?;
                        return readable(Content::Parts(list), ExportValue::Stored(stored));
                    }
                    Ok(stored) => match stored.decode() {
                        Ok(value) => return readable(Content::Whole(value), ExportValue::Stored(stored)),
                        Err(why) => error.why = why,
                    },
                    Err(other) => error = other,
                },
                // Does not occur: only keys that exist are read.
                InternalValue::Tombstone => {}
            }
        }
        Err(error)
    }

    /// Adds a version to the new store. Its key must follow all earlier ones.
    pub(super) fn copy(
        &mut self,
        NewestVersion { key, seq, copies, metadata, .. }: NewestVersion,
        ReadableValue { content, stored }: ReadableValue,
        into: &mut StateImport,
    ) -> Result<(), StoreError> {
        self.hash.add_key(&key, seq, copies.first().map_or(0, InternalValue::value_bytes), &metadata);
        into.add(ExportRecord { key: key.clone(), seq, value: stored.with_metadata(metadata) })?;
        let list = match content {
            Content::Whole(value) => {
                self.hash.add_piece(&value);
                return Ok(());
            }
            Content::Parts(list) => list,
        };
        // A part is found by its name, because its pointer may be lost with a table.
        for (number, (part_key, name)) in (0..).zip(list.keys()) {
            let part = self
                .segments
                .part(&part_key, name)
                .map_err(|error| StoreError::Damaged(error.to_string()))?;
            self.hash.add_piece(&part.decode().map_err(StoreError::Damaged)?);
            into.add(ExportRecord { key: key.clone(), seq, value: ExportValue::Part(number, part) })?;
        }
        Ok(())
    }

    /// Returns the hash of all that was copied.
    pub(super) fn finish(self) -> String {
        self.hash.finish()
    }
}
