//! Follows pointers to the files that have their records now.

use kv_lsm::cold::Stub;
use kv_manifest::names;
use kv_tools::offline::segment_input;
use kv_vfs::RealVfs;
use kv_vlog::{RemapEntry, read_moves};
use serde::Serialize;

use crate::exit::{Exit, Failure};
use crate::offline::{OfflineDirectory, failure};

/// Location of a record. `vlog inspect SEGMENT --dump-value OFFSET` prints its value.
#[derive(Serialize)]
pub(super) struct RecordLocation {
    /// The segment that owns the file.
    pub segment: u64,
    pub file: String,
    /// Offset in the file, or in the object of a cold file.
    pub offset: u32,
    pub object: Option<String>,
    /// The value disk that has the object.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk: Option<String>,
}

impl RecordLocation {
    /// Returns the name of the object; on a value disk, the path of its file.
    pub(super) fn object_path(&self) -> Option<String> {
        let object = self.object.as_ref()?;
        Some(self.disk.as_ref().map_or_else(|| object.clone(), |disk| format!("{disk}/{object}")))
    }
}

impl std::fmt::Display for RecordLocation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { segment, file, offset, .. } = self;
        match self.object_path() {
            Some(object) => {
                write!(f, "segment {segment}, cold file {file}, object {object}, offset {offset}")
            }
            None => write!(f, "segment {segment}, file {file}, offset {offset}"),
        }
    }
}

/// Finds records without reading them. Keeps the remap of one file.
pub(super) struct RecordLocator<'a> {
    directory: &'a OfflineDirectory,
    remapped_file: Option<u64>,
    remap: Vec<RemapEntry>,
}

impl<'a> RecordLocator<'a> {
    pub(super) fn new(directory: &'a OfflineDirectory) -> Self {
        Self { directory, remapped_file: None, remap: Vec::new() }
    }

    /// Returns the location of the record that a pointer with this segment and offset names.
    pub(super) fn locate(&mut self, segment: u64, mut offset: u32) -> Result<RecordLocation, Failure> {
        let directory = self.directory;
        let meta = directory.state().segments.get(&segment).ok_or_else(|| missing_record(directory))?;
        let owner = segment_input(&directory.path, directory.state(), meta);
        if meta.remapped {
            if self.remapped_file != Some(meta.file) {
                directory.require_file(&owner.path)?;
                self.remap = read_moves(&directory.vfs, &owner).map_err(failure)?;
                self.remapped_file = Some(meta.file);
            }
            let position =
                self.remap.binary_search_by_key(&(segment, offset), |moved| (moved.segment, moved.from));
            offset =
                position.ok().and_then(|at| self.remap.get(at)).ok_or_else(|| missing_record(directory))?.to;
        }
        let stub = directory.is_cold(meta.file).then(|| Stub::read(&RealVfs, &directory.path, meta.file));
        let object = stub.transpose().map_err(failure)?.map(|stub| stub.object_name());
        let file =
            if object.is_some() { names::stub_name(meta.file) } else { names::segment_name(meta.file) };
        if object.is_some() {
            directory.cold.ask_disks()?;
        }
        let disk = directory.cold.disks().zip(object.as_ref()).and_then(|(disks, name)| disks.disk_of(name));
        let disk = disk.map(|path| path.display().to_string());
        Ok(RecordLocation { segment: owner.identity.segment, file, offset, object, disk })
    }
}

pub(super) fn missing_record(directory: &OfflineDirectory) -> Failure {
    let dir = directory.path.display();
    Failure::new(
        Exit::Corruption,
        format!("the record of the value is missing; see `kvadmin check --data-dir {dir}`"),
    )
}
