//! Reads values from the damaged directory, and stores them in the new one.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use kv_vfs::Vfs;
use kv_vlog::{Expiry, KEPT_PREFIX, PartKey, PartList, PartName, Pointer, SalvageError, SalvageReader};

use super::found::{Inventory, RepairReport};
use super::lost::{FoundKeys, Scratch};
use super::newest::NewestVersion;
use crate::error::StoreError;
use crate::extras::VersionMetadata;
use crate::keeping::record_name;
use crate::key::{InternalValue, pointer, value_pointer};
use crate::offline::ContentHash;
use crate::store::entry::KeysBefore as _;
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

/// Copies values. Stores a part once, however many versions share it.
pub(super) struct ValueCopier {
    segments: SalvageReader,
    /// New locations of the parts of hidden versions. Only versions of one object share parts, and its own key comes last.
    copied_parts: Scratch,
    hash: ContentHash,
}

impl ValueCopier {
    /// Opens the segments of the inventory. Temporary tables go to `work`.
    pub(super) fn open(
        vfs: &Arc<dyn Vfs>,
        work: &Path,
        inventory: Inventory,
        report: &mut RepairReport,
    ) -> Self {
        let mut segments = SalvageReader::default();
        for found in inventory.segments {
            let (name, at) = (found.file.name(), found.remap_at);
            if let Some(why) = segments.add(found.file, at) {
                report.add_problem(name, at, format!("the remap cannot be read: {why}"));
            }
        }
        Self { segments, copied_parts: Scratch::for_parts(vfs, work), hash: ContentHash::default() }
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
        let is_hidden = key.starts_with(KEPT_PREFIX);
        let record = ExportRecord { key, seq, value: stored.with_metadata(metadata) };
        match content {
            Content::Whole(value) => {
                self.hash.add_piece(&value);
                into.add(record)
            }
            Content::Parts(list) => {
                let parts = list.keys().map(|(key, name)| self.copy_part(&key, name, is_hidden, into));
                let pointers = parts.collect::<Result<_, _>>()?;
                into.add_joined(record, pointers)
            }
        }
    }

    /// Returns the new location of a part. It is found by its name, because its pointer may be lost with a table.
    fn copy_part(
        &mut self,
        key: &PartKey,
        name: PartName,
        is_hidden: bool,
        into: &mut StateImport,
    ) -> Result<Pointer, StoreError> {
        let part = self.segments.part(key, name).map_err(|error| StoreError::Damaged(error.to_string()))?;
        self.hash.add_piece(&part.decode().map_err(StoreError::Damaged)?);
        let copied = FoundKeys { scratch: &self.copied_parts, tables: &[], seq_max: name.seq }.newest(key)?;
        if let Some((_, InternalValue::Pointer(at, _))) = copied.filter(|(seq, _)| *seq == name.seq) {
            return Ok(pointer(&at));
        }
        let at = into.add_part(key, name.seq, &part)?;
        if is_hidden {
            let value = InternalValue::Pointer(value_pointer(at, name.bytes.into()), Expiry::NEVER);
            self.copied_parts.insert(key, name.seq, value, VersionMetadata::default())?;
        }
        Ok(at)
    }

    /// Returns the hash of all that was copied.
    pub(super) fn finish(self) -> String {
        self.hash.finish()
    }
}
