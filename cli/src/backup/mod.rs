//! Backups in object storage.
//!
//! ```text
//! files/00000012.seg-400000-5f2a.../0000-9c1d...    one part of a file: number and checksum
//! backups/20261224T101530Z-3f9c                     catalogue of one backup: its files and their parts
//! running/...                                       lease of a running backup or prune
//! ```
//! The folder of a file is named after its name, length and identity ([`kv_api::admin::BackupFile`]).
//! A store with several groups has one catalogue, too. It contains that of each group, so it appears and is pruned as a whole.
//! A prune deletes old backups, and the parts that no backup needs any more.
//!
//! Invariants
//! 1. The name of an object in `files` fixes its contents. Backups share these objects.
//! 2. A catalogue is written only after all of its parts.
//! 3. A prune deletes no part that a catalogue names, or that a running backup may use: see [`lease`].
//! 4. A prune deletes no backup in favour of a more damaged one: see [`successors`].

pub mod contents;
mod encryption;
pub mod lease;
pub mod losses;
pub mod on_demand;
pub mod records;
pub mod retention;
pub mod sources;
pub mod successors;
pub mod target;
pub mod verification;

use std::collections::{BTreeMap, BTreeSet};

use kv_api::admin::{BackupFile, PinnedBackup};
use kv_api::ranges::{GroupId, KeySpan, SpanSet};
use kv_manifest::names::{self, FileName};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_128;

use crate::exit::{Exit, Failure};

/// Folder of all catalogues.
pub const BACKUPS: &str = "backups";
/// Version of the format. Programs refuse catalogues of other versions.
const FORMAT: u32 = 1;
/// Version of a catalogue with groups. A program that ignored them would prune their files.
const FORMAT_WITH_GROUPS: u32 = 2;
/// Start of the `cluster_id` of such a catalogue. So no backup of the first group alone displaces one of the store.
const STORE: &str = "store:";
/// Version of the catalogue of an encrypted backup, with or without groups.
const FORMAT_ENCRYPTED: u32 = 3;

/// Contents of a backup.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Catalogue {
    /// Version of the format.
    pub format: u32,
    /// Name of the backup. Later backups have greater names.
    pub backup: String,
    /// Time at which the backup was complete, in seconds since 1970.
    pub created: u64,
    /// Id of the cluster, and the number of its bootstrap: `ID-NUMBER`, hexadecimal. Only `ID` if the node did not
    /// know the number: see [`kv_api::members::BootstrapId`].
    pub cluster_id: String,
    /// Number of the node.
    pub node_id: u64,
    /// Index of the last log entry in the backup.
    pub applied: Option<u64>,
    /// Newest revision in the backup.
    pub revision: u64,
    /// Log time of the contents, in seconds since 1970.
    pub log_time: u64,
    /// All files of the data directory.
    pub files: Vec<StoredFile>,
    /// Backups of all groups, if the store has several. Then `files` is empty, and the other fields describe the first group.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub groups: Vec<GroupBackup>,
    /// Id of the key, if the backup is encrypted. All other fields but [`GroupBackup::keys`] stay readable without it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key_id: Option<String>,
    /// True if a node knew of damage when it was copied, or if the job has found some in this backup.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_damage: bool,
    /// Number of the job's run, which selects the old parts that it reads again. `None`: the job has not made this backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub run: Option<u64>,
}

/// One group in the backup of a store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupBackup {
    /// Number of the group.
    pub group: GroupId,
    /// Keys that it owned.
    pub keys: SpanSet,
    /// Its files.
    pub catalogue: Catalogue,
}

/// Returns keys that are in none of these sets, or in two.
fn without_one_owner<'a>(owned: impl Iterator<Item = &'a SpanSet>) -> Option<KeySpan> {
    let mut all = SpanSet::default();
    for keys in owned {
        if let Some(twice) = keys.spans().iter().find_map(|span| all.within(span).next()) {
            return Some(twice);
        }
        all = all.with(keys);
    }
    all.complement().spans().first().cloned()
}

/// A file of a backup.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct StoredFile {
    /// Name in the data directory.
    pub name: String,
    /// Length in bytes.
    pub bytes: u64,
    /// Folder of its parts, below [`FILES`].
    pub folder: String,
    /// Checksums of its parts, in order.
    pub parts: Vec<String>,
}

impl Catalogue {
    /// Creates a catalogue of `files`. `pinned`: state of the node that the files contain.
    pub fn new(backup: String, created: u64, pinned: &PinnedBackup, files: Vec<StoredFile>) -> Self {
        let PinnedBackup { cluster_id, node_id, applied, revision, log_time, .. } = pinned;
        Self {
            format: FORMAT,
            backup,
            created,
            cluster_id: cluster_id.clone(),
            node_id: *node_id,
            applied: *applied,
            revision: *revision,
            log_time: *log_time,
            files,
            groups: Vec::new(),
            key_id: None,
            has_damage: false,
            run: None,
        }
    }

    /// Creates the catalogue of a store from those of its groups, in ascending order.
    pub fn of_store(groups: Vec<GroupBackup>) -> Self {
        let first = groups.first().map(|first| first.catalogue.clone()).unwrap_or_default();
        let cluster_id = format!("{STORE}{}", first.cluster_id);
        Self { format: FORMAT_WITH_GROUPS, cluster_id, files: Vec::new(), groups, ..first }
    }

    /// Returns the files of all groups.
    pub fn all_files(&self) -> impl Iterator<Item = &StoredFile> {
        self.files.iter().chain(self.groups.iter().flat_map(|group| &group.catalogue.files))
    }

    /// Returns the cluster for tables and messages: the first 8 digits of its id, and the first 4 of the number.
    pub fn short_cluster(&self) -> String {
        if let Some(first) = self.groups.first() {
            return format!("{STORE}{}", first.catalogue.short_cluster());
        }
        let start = |text: &str, digits| text.get(..digits).unwrap_or(text).to_owned();
        match self.cluster_id.split_once('-') {
            Some((id, number)) => format!("{}-{}", start(id, 8), start(number, 4)),
            None => start(&self.cluster_id, 8),
        }
    }

    /// Returns true if the backup has the number of a bootstrap. Then no other cluster has the same `cluster_id`.
    pub fn has_bootstrap_number(&self) -> bool {
        self.cluster_id.contains('-')
    }

    /// Sum of the lengths of all files, in bytes.
    pub fn bytes(&self) -> u64 {
        self.all_files().map(|file| file.bytes).sum()
    }

    /// Returns the names of all objects that the backup needs, except the catalogue.
    pub fn objects(&self) -> impl Iterator<Item = String> {
        self.all_files().flat_map(StoredFile::parts).map(|part| part.object)
    }

    /// Encodes the catalogue.
    ///
    /// # Errors
    /// None in practice.
    pub fn encode(&self) -> Result<Vec<u8>, serde_json::Error> {
        serde_json::to_vec(self).map(with_checksum)
    }

    /// Decodes the bytes of [`encode`](Self::encode). Of an encrypted catalogue, returns the readable fields, which
    /// anyone may have written.
    ///
    /// # Errors
    /// [`Exit::Corruption`] if the catalogue is damaged, and [`Exit::Error`] if it has a newer format.
    pub fn decode(bytes: &[u8]) -> Result<Self, Failure> {
        let damage = |why| Failure::new(Exit::Corruption, why);
        let (format, document) = Self::checked_document(bytes).map_err(damage)?;
        if format > FORMAT_ENCRYPTED {
            return Err(Failure::error(format!(
                "the catalogue is intact, but has format {format}, and this program reads up to {FORMAT_ENCRYPTED}: upgrade kvadmin"
            )));
        }
        Self::parse(format, document).map_err(damage)
    }

    /// Returns the format and the JSON of a catalogue whose checksum matches.
    fn checked_document(bytes: &[u8]) -> Result<(u32, &[u8]), String> {
        let damaged = || "the catalogue is damaged: its checksum does not match".to_owned();
        let text = bytes.strip_suffix(b"\n").ok_or_else(damaged)?;
        let end = text.iter().rposition(|byte| *byte == b'\n').ok_or_else(damaged)?;
        let (document, recorded) = text.split_at_checked(end).ok_or_else(damaged)?;
        if recorded.strip_prefix(b"\n") != Some(checksum(document).as_bytes()) {
            return Err(damaged());
        }
        let format = serde_json::from_slice::<Format>(document).map_err(|error| error.to_string())?.format;
        Ok((format, document))
    }

    fn parse(format: u32, document: &[u8]) -> Result<Self, String> {
        if format < FORMAT {
            return Err(format!("the catalogue has the invalid format {format}"));
        }
        let catalogue: Self = serde_json::from_slice(document).map_err(|error| error.to_string())?;
        if let Some(file) = catalogue.all_files().find(|file| !file.is_valid()) {
            return Err(format!("the catalogue has an invalid file {:?}", file.name));
        }
        let is_id = |id: &String| id.len() == 16 && id.bytes().all(|byte| byte.is_ascii_hexdigit());
        if !catalogue.key_id.as_ref().map_or(format != FORMAT_ENCRYPTED, is_id) {
            return Err("the catalogue has no valid key id".into());
        }
        if format == FORMAT_WITH_GROUPS {
            catalogue.check_owners()?;
        }
        Ok(catalogue)
    }

    /// Checks that each key has exactly one group.
    fn check_owners(&self) -> Result<(), String> {
        match without_one_owner(self.groups.iter().map(|group| &group.keys)) {
            Some(span) => Err(format!("the catalogue has no group, or two, for {span}")),
            None => Ok(()),
        }
    }
}

/// Appends the line with its checksum to the JSON of a catalogue.
fn with_checksum(mut document: Vec<u8>) -> Vec<u8> {
    let checksum = checksum(&document);
    document.extend_from_slice(format!("\n{checksum}\n").as_bytes());
    document
}

/// The only field of a catalogue that is the same in all versions of the format.
#[derive(Deserialize)]
struct Format {
    format: u32,
}

/// Part of a file in the target.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CataloguePart {
    /// Name of the object.
    pub object: String,
    /// Offset in the file.
    pub offset: u64,
    /// Length in bytes.
    pub bytes: u64,
    /// Checksum of the contents.
    pub checksum: String,
}

impl StoredFile {
    /// Returns the parts in order.
    pub fn parts(&self) -> impl Iterator<Item = CataloguePart> {
        parts(self.bytes).zip(&self.parts).map(move |((number, offset, bytes), checksum)| CataloguePart {
            object: object_name(&self.folder, number, checksum),
            offset,
            bytes,
            checksum: checksum.clone(),
        })
    }

    /// Returns true for a file with values.
    pub fn is_segment(&self) -> bool {
        matches!(names::parse(&self.name), Some(FileName::Segment(_)))
    }

    /// Returns true if a restore can create this file: its name is that of a data file, without a path, and no
    /// part is missing.
    fn is_valid(&self) -> bool {
        let kind = names::parse(&self.name);
        let is_known = matches!(
            kind,
            Some(FileName::Table(_) | FileName::Segment(_) | FileName::Manifest(_) | FileName::Current)
        );
        is_known && parts(self.bytes).count() == self.parts.len()
    }
}

/// Folder of all parts.
pub const FILES: &str = "files";
/// Length of all parts of a file except the last one, in bytes.
pub const PART_BYTES: u64 = 16 << 20;

/// Returns the name of the object that has this part.
pub fn object_name(folder: &str, number: u64, checksum: &str) -> String {
    format!("{FILES}/{folder}/{number:04}-{checksum}")
}

/// Returns folder, number and checksum of the part in the object `name`; `None` for files of other programs,
/// which the target may also contain.
pub fn parse_object(name: &str) -> Option<(&str, u64, &str)> {
    let (folder, part) = name.strip_prefix(FILES)?.strip_prefix('/')?.split_once('/')?;
    let (number, checksum) = part.split_once('-')?;
    // The folder is called NAME-LENGTH-IDENTITY, see [`folder`].
    let (name_and_length, identity) = folder.rsplit_once('-')?;
    let (_, length) = name_and_length.rsplit_once('-')?;
    let is_hex = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    let is_part = identity.len() == 16 && [identity, length, checksum].into_iter().all(is_hex);
    if !is_part {
        return None;
    }
    Some((folder, number.parse().ok()?, checksum))
}

/// Returns the checksum of a part or of a catalogue.
pub fn checksum(bytes: &[u8]) -> String {
    format!("{:032x}", xxh3_128(bytes))
}

/// Returns number, offset and length of each part of a file with this length.
pub fn parts(bytes: u64) -> impl Iterator<Item = (u64, u64, u64)> {
    (0..bytes.div_ceil(PART_BYTES)).map(move |number| {
        let offset = number * PART_BYTES;
        (number, offset, PART_BYTES.min(bytes - offset))
    })
}

/// A part of a file that has to be copied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MissingPart {
    /// Name of the file on the node.
    pub file: String,
    /// Folder of the file in the target, below [`FILES`].
    pub folder: String,
    /// Number of the part, from 0.
    pub number: u64,
    /// Offset in the file.
    pub offset: u64,
    /// Length in bytes.
    pub bytes: u64,
}

/// Parts in the target: maps the folder and the number of each part to its checksum and length.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoredParts(BTreeMap<String, BTreeMap<u64, (String, u64)>>);

impl StoredParts {
    /// Adds the object `name`. Ignores objects that are no parts.
    pub fn add(&mut self, name: &str, bytes: u64) {
        if let Some((folder, number, checksum)) = parse_object(name) {
            self.0.entry(folder.to_owned()).or_default().insert(number, (checksum.to_owned(), bytes));
        }
    }

    /// Returns the checksum of a part; `None` if the part is missing, or is not `bytes` long.
    fn checksum(&self, folder: &str, number: u64, bytes: u64) -> Option<&String> {
        let (checksum, stored) = self.0.get(folder)?.get(&number)?;
        (*stored == bytes).then_some(checksum)
    }
}

/// Returns the folder of a file, `NAME-LENGTH-IDENTITY`.
pub fn folder(file: &BackupFile) -> String {
    format!("{}-{:x}-{:016x}", file.name, file.bytes, file.identity)
}

/// Returns the parts that the target does not have.
pub fn missing(files: &[BackupFile], stored: &StoredParts) -> Vec<MissingPart> {
    let of_file = |file: &BackupFile| {
        let (name, folder) = (file.name.clone(), folder(file));
        let is_missing =
            |(number, _, bytes): &(u64, u64, u64)| stored.checksum(&folder, *number, *bytes).is_none();
        let missing = parts(file.bytes).filter(is_missing).map(|(number, offset, bytes)| MissingPart {
            file: name.clone(),
            folder: folder.clone(),
            number,
            offset,
            bytes,
        });
        missing.collect::<Vec<_>>()
    };
    files.iter().flat_map(of_file).collect()
}

/// Returns these files as entries for a catalogue; `None` if the target lacks a part.
pub fn stored_files(files: &[BackupFile], stored: &StoredParts) -> Option<Vec<StoredFile>> {
    let entry = |file: &BackupFile| {
        let folder = folder(file);
        let checksums =
            parts(file.bytes).map(|(number, _, bytes)| stored.checksum(&folder, number, bytes).cloned());
        let parts = checksums.collect::<Option<_>>()?;
        Some(StoredFile { name: file.name.clone(), bytes: file.bytes, folder, parts })
    };
    files.iter().map(entry).collect()
}

/// Returns the parts that no kept backup needs. `in_use`: folders that running backups may use.
pub fn unused_objects(objects: Vec<String>, kept: &[&Catalogue], in_use: &BTreeSet<String>) -> Vec<String> {
    let needed: BTreeSet<String> = kept.iter().flat_map(|catalogue| catalogue.objects()).collect();
    let may_delete = |name: &str| parse_object(name).is_some_and(|(folder, ..)| !in_use.contains(folder));
    objects.into_iter().filter(|name| !needed.contains(name) && may_delete(name)).collect()
}

#[cfg(test)]
mod tests;
