//! Reads values from the damaged directory, and stores them in the new one.

use std::fmt;

use bytes::Bytes;
use kv_lsm::keeping::record_name;
use kv_lsm::key::InternalValue;
use kv_lsm::raw::pointer;
use kv_lsm::{ExportRecord, ExportValue, StateImport, StoreError};
use kv_manifest::{ManifestState, names};
use kv_vlog::{PartList, SalvageError, SalvageReader};

use super::found::{Inventory, RepairReport};
use super::newest::NewestVersion;
use crate::offline::ContentHash;

/// Value of a version that is not lost: its content, and its stored form.
pub(super) enum ReadableValue {
    Whole(Bytes, ExportValue),
    Parts(PartList, ExportValue),
    /// The value may be in a cold file that is not read.
    Skipped,
}

/// Reason why a value is lost.
pub(super) struct UnreadableValue {
    pub error: SalvageError,
    /// Name of the file that should have the lost bytes, if that is known.
    pub file: Option<String>,
    /// Number of the first lost part, from 1 on, and the number of parts.
    part: Option<(usize, usize)>,
}

impl fmt::Display for UnreadableValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some((part, parts)) = self.part {
            write!(f, "part {part} of {parts}: ")?;
        }
        match (&self.error.place, &self.file) {
            (None, Some(file)) => write!(f, "{file} is missing, or has lost the value"),
            _ => self.error.fmt(f),
        }
    }
}

/// Copies values. The import stores a part once, however many versions share it.
pub(super) struct ValueCopier {
    segments: SalvageReader,
    /// State of the manifest, if that is complete.
    state: Option<ManifestState>,
    skips_cold: bool,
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
        Self {
            segments,
            state: inventory.state,
            skips_cold: inventory.skips_cold,
            hash: ContentHash::default(),
        }
    }

    /// Returns true if a read has found the object of the cold file with this name missing.
    pub(super) fn is_object_missing(&self, name: &str) -> bool {
        self.segments.files().any(|file| file.is_object_missing() && file.name() == name)
    }

    /// Returns the value of a version, from the first copy that can be read.
    pub(super) fn read(&self, version: &NewestVersion) -> Result<ReadableValue, UnreadableValue> {
        let (key, seq) = record_name(&version.key, version.seq, &version.metadata);
        let mut error = SalvageError { place: None, why: String::new() };
        let mut segment = None;
        for copy in &version.copies {
            match copy {
                InternalValue::Inline(value, expires) => {
                    return Ok(ReadableValue::Whole(
                        value.clone(),
                        ExportValue::Inline(value.clone(), *expires),
                    ));
                }
                InternalValue::Pointer(at, _) => {
                    segment = Some(at.segment);
                    match self.segments.value(pointer(at), &key, seq) {
                        Ok(stored) if let Some(list) = stored.part_list() => {
                            // If one part is lost, the key is lost. That must be known before the first part is copied.
                            self.verify_parts(version, &list)?;
                            return Ok(ReadableValue::Parts(list, ExportValue::Stored(stored)));
                        }
                        Ok(stored) => match stored.decode() {
                            Ok(value) => return Ok(ReadableValue::Whole(value, ExportValue::Stored(stored))),
                            Err(why) => error.why = why,
                        },
                        Err(other) => error = other,
                    }
                }
                // Does not occur: only keys that exist are read.
                InternalValue::Tombstone => {}
            }
        }
        self.unless_skipped(error, segment, None)?;
        version.parts.as_ref().map_or(Ok(()), |parts| self.verify_parts(version, parts.list()))?;
        Ok(ReadableValue::Skipped)
    }

    fn verify_parts(&self, version: &NewestVersion, list: &PartList) -> Result<(), UnreadableValue> {
        for (position, (key, name)) in list.keys().enumerate() {
            if let Err(error) = self.segments.part(&key, name) {
                let located = version.parts.as_ref().and_then(|parts| parts.from(position).next());
                let segment = located.map(|part| part.pointer.segment);
                self.unless_skipped(error, segment, Some((position + 1, list.parts.len())))?;
            }
        }
        Ok(())
    }

    /// Returns the loss of a record of this segment, unless a cold file that is not read may have the record.
    fn unless_skipped(
        &self,
        error: SalvageError,
        segment: Option<u64>,
        part: Option<(usize, usize)>,
    ) -> Result<(), UnreadableValue> {
        let recorded = self.state.as_ref().zip(segment).and_then(|(state, segment)| {
            let file = state.segments.get(&segment)?.file;
            Some((file, state.cold.object_of(file).is_some()))
        });
        let file = match (&error.place, recorded) {
            (Some((file, _)), _) => Some(file.clone()),
            (None, None | Some((_, true))) if self.skips_cold => return Ok(()),
            (None, Some((file, true))) => Some(names::stub_name(file)),
            (None, recorded) => recorded.map(|(file, _)| names::segment_name(file)),
        };
        Err(UnreadableValue { error, file, part })
    }

    /// Adds a version to the new store. Its key must follow all earlier ones.
    pub(super) fn copy(
        &mut self,
        NewestVersion { key, seq, copies, metadata, .. }: NewestVersion,
        value: ReadableValue,
        into: &mut StateImport,
    ) -> Result<(), StoreError> {
        self.hash.add_key(&key, seq, copies.first().map_or(0, InternalValue::value_bytes), &metadata);
        let record = |stored: ExportValue| ExportRecord {
            key: key.clone(),
            seq,
            value: stored.with_metadata(metadata),
        };
        let list = match value {
            ReadableValue::Whole(value, stored) => {
                self.hash.add_piece(&value);
                return into.add(record(stored));
            }
            ReadableValue::Parts(list, stored) => {
                into.add(record(stored))?;
                list
            }
            ReadableValue::Skipped => {
                return Err(StoreError::Invalid("a repair needs the cold files".into()));
            }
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
