//! Finds the keys to which parts belong. The key of a part names only its upload.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use kv_api::multipart::{PiecePlace, RECEIPT, is_multipart};
use kv_api::uploads::{LEASE_PART, UploadName, is_leased};
use kv_lsm::keeping::object_of;
use kv_lsm::key::InternalValue;
use kv_lsm::{KeptVersion, ScanRange, StoreError, VersionUse};
use kv_tools::offline::ReplayedDirectory;
use kv_vlog::{Expiry, UploadId};

use super::kept::ranges_of;
use super::reserved::meaning;
use crate::exit::Failure;
use crate::keys;
use crate::offline::OfflineDirectory;
use crate::progress::message;

/// Number in the key of an upload's record.
pub const RECORD: u32 = u32::MAX;

/// Returns user and key in the value of an upload's record.
pub(super) fn decode_record(value: &[u8]) -> Option<(String, Bytes)> {
    postcard::from_bytes(value.strip_prefix(&[0])?).ok()
}

fn number_of(id: UploadId) -> u64 {
    id.0.last_chunk().copied().map_or(0, u64::from_be_bytes)
}

/// Describes a key of an upload.
pub(super) fn role_in_upload(id: UploadId, number: u32) -> String {
    let upload = number_of(id);
    let role = match PiecePlace::of(number).filter(|_| is_multipart(upload)) {
        _ if number == RECORD => "record".into(),
        Some(PiecePlace { part, index: RECEIPT, .. }) => format!("receipt of S3 part {part}"),
        Some(PiecePlace { part, index, .. }) => format!("piece {} of S3 part {part}", index + 1),
        None if number == LEASE_PART && is_leased(upload) => "lease".into(),
        None => format!("part {}", number + 1),
    };
    format!("{role} of upload {upload:016x}")
}

/// Position of a part in a joined value.
pub struct JoinedPart<'a> {
    /// Key of the value.
    pub key: &'a [u8],
    /// Position, from 1 on.
    pub part: usize,
    /// Expiry of the value. That in the record of the part held only until the join.
    pub expires: Expiry,
}

struct Owner {
    key: Bytes,
    /// Numbers of the joined parts, ascending; none in an unfinished upload.
    numbers: Vec<u32>,
    expires: Expiry,
}

/// Keys of some uploads: those of one key, or of one file.
#[derive(Default)]
pub struct UploadOwners {
    by_upload: BTreeMap<UploadId, Owner>,
    /// A node derives the id of an upload from its key. So this key is also recognised if no version names the upload.
    sought: Option<Bytes>,
}

impl UploadOwners {
    /// Finds the uploads of a key. Without a directory, only their ids show them.
    pub fn of_key(directory: Option<&OfflineDirectory>, key: &[u8]) -> Self {
        let mut owners = Self { sought: Some(Bytes::copy_from_slice(key)), ..Self::default() };
        let Some(directory) = directory else { return owners };
        note_failure(directory.read_keys(|replayed| {
            ranges_of(key).iter().try_for_each(|range| replayed.visit(range, |version| owners.add(version)))
        }));
        owners
    }

    /// Finds the keys of these uploads. Reads all tables, unless there is no upload.
    pub fn of_uploads(directory: &OfflineDirectory, uploads: &BTreeSet<UploadId>) -> Self {
        let mut owners = Self::default();
        if !uploads.is_empty() {
            note_failure(directory.read_keys(|replayed| owners.search(replayed, uploads)));
        }
        owners
    }

    fn search(
        &mut self,
        replayed: &ReplayedDirectory<'_>,
        uploads: &BTreeSet<UploadId>,
    ) -> Result<(), StoreError> {
        let mut unfinished = Vec::new();
        replayed.visit(&ScanRange::default(), |version| {
            if version.parts.is_some_and(|parts| uploads.contains(&parts.list().upload)) {
                self.add(version);
            } else if let Some((id, RECORD)) = UploadId::of_key(version.key)
                && version.usage == VersionUse::Live
                && uploads.contains(&id)
            {
                unfinished.push(id);
            }
        })?;
        for id in unfinished {
            // The record may be cold.
            let record = replayed.pieces(&id.part_key(RECORD))?.find_map(Result::ok);
            if let Some((_, key)) = record.and_then(|record| decode_record(&record)) {
                self.by_upload.entry(id).or_insert(Owner {
                    key,
                    numbers: Vec::new(),
                    expires: Expiry::NEVER,
                });
            }
        }
        Ok(())
    }

    fn add(&mut self, version: &KeptVersion<'_>) {
        let (Some(parts), InternalValue::Pointer(_, expires)) = (version.parts, &version.value) else {
            return;
        };
        // After a touch, several versions have these parts. The newest one comes first.
        self.by_upload.entry(parts.list().upload).or_insert_with(|| Owner {
            key: object_of(version.key).unwrap_or_else(|| Bytes::copy_from_slice(version.key)),
            numbers: parts.list().parts.iter().map(|part| part.number).collect(),
            expires: *expires,
        });
    }

    /// Returns the key whose upload has this stored key, if that is known.
    pub fn owner_of(&self, stored: &[u8]) -> Option<&[u8]> {
        let (id, _) = UploadId::of_key(stored)?;
        let has_id = |key: &&Bytes| UploadName { key: (*key).clone(), number: number_of(id) }.id() == id.0;
        let key = self
            .by_upload
            .get(&id)
            .map(|owner| &owner.key)
            .or_else(|| self.sought.as_ref().filter(has_id))?;
        Some(key)
    }

    /// Returns the value of which this stored key is a part.
    pub fn joined(&self, stored: &[u8]) -> Option<JoinedPart<'_>> {
        let (id, number) = UploadId::of_key(stored)?;
        let Owner { key, numbers, expires } = self.by_upload.get(&id)?;
        Some(JoinedPart { key, part: numbers.binary_search(&number).ok()? + 1, expires: *expires })
    }

    /// Does the same as [`meaning`], and names the key of an upload.
    pub fn meaning(&self, stored: &[u8], value: Option<&[u8]>) -> Option<String> {
        if let Some(JoinedPart { key, part, .. }) = self.joined(stored) {
            return Some(format!(
                "part {part} of {}",
                meaning(key, None).unwrap_or_else(|| keys::format(key))
            ));
        }
        let text = meaning(stored, value)?;
        // The value of a record names the key already.
        let owner = self.owner_of(stored).filter(|_| value.is_none());
        Some(text + &owner.map(|key| format!(" for {}", keys::format(key))).unwrap_or_default())
    }
}

/// The records of a file can be listed although another file is damaged.
fn note_failure(result: Result<(), Failure>) {
    if let Err(error) = result {
        message(&format!("note: the keys of some parts may be unknown: {error}"));
    }
}
