//! The files that `vlog` and `sst` read: those of a directory, or a single one. A manifest describes them if it can be
//! read. Otherwise each file stands for itself.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use kv_manifest::names::{self, FileName};
use kv_vfs::{RealVfs, Vfs};
use kv_vlog::{SegmentDamage, SegmentDescriptor, SegmentInspector, UploadId};

use crate::args::{ColdPlaces, NamedFile, NumberOrFile, OptionalDataDir};
use crate::cold_source::ColdSource;
use crate::exit::{Exit, Failure};
use crate::local;
use crate::offline::{OfflineDirectory, directory_of, failure, not_found};
use crate::progress::message;
use crate::stored::kept::key_text;
use crate::stored::reserved::meaning;

/// Segments or tables, with their manifest if there is one.
pub struct FileSet {
    vfs: Arc<dyn Vfs>,
    dir: PathBuf,
    directory: Option<OfflineDirectory>,
    cold: ColdSource,
    /// The file, if the user has named one.
    only: Option<PathBuf>,
    /// [`Exit::Corruption`] if the user has named a directory, and its manifest is damaged.
    exit: Exit,
}

/// The file of a segment.
pub struct SegmentSource {
    /// For a cold file, the path that it had as a local one.
    pub path: PathBuf,
    /// The segment according to the manifest.
    pub described: Option<SegmentDescriptor>,
}

impl SegmentSource {
    /// Returns the name of the file.
    pub fn name(&self) -> String {
        name_of(&self.path)
    }

    /// Describes damage in the file.
    pub fn damage_text(&self, damage: &SegmentDamage) -> String {
        let key =
            damage.key.as_ref().map(|key| match UploadId::of_key(key).and_then(|_| meaning(key, None)) {
                Some(role) => format!("; it is the {role}"),
                None => format!("; it is the value of the key {}", key_text(key)),
            });
        format!("{}, offset {}: {}{}", self.name(), damage.offset, damage.why, key.unwrap_or_default())
    }
}

impl FileSet {
    /// Opens a directory, or a file. Without `cold`, only the stubs of cold files can be read.
    ///
    /// # Errors
    /// There is no such directory or file, or the directory has no data, or cannot be read.
    pub fn open(path: &Path, cold: Option<&ColdPlaces>) -> Result<Self, Failure> {
        let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
        match kind_of(path) {
            _ if matches!(local::is_directory(path), Ok(true)) => Self::of_directory(path, cold),
            Some(FileName::Segment(number) | FileName::Stub(number)) => {
                Self::of_file(parent, &names::segment_name(number), cold)
            }
            Some(FileName::Table(number)) => Self::of_file(parent, &names::table_name(number), cold),
            _ if local::is_file(path) => Ok(Self {
                vfs: Arc::new(RealVfs),
                dir: parent.into(),
                directory: None,
                cold: ColdSource::Unknown,
                only: Some(path.into()),
                exit: Exit::Ok,
            }),
            _ => Self::of_directory(path, cold),
        }
    }

    /// Opens the file that an argument names. For a number, opens its directory, and also returns the number. `name` returns
    /// the name of the file with a number.
    ///
    /// # Errors
    /// Those of [`Self::open`]; the user has named no directory.
    pub fn open_named(
        named: &NamedFile,
        at: &OptionalDataDir,
        name: fn(u64) -> String,
        cold: Option<&ColdPlaces>,
    ) -> Result<(Self, Option<u64>), Failure> {
        let (path, number) = match named {
            NamedFile::Other(path) => (path.clone(), None),
            NamedFile::Usual(named @ NumberOrFile::Number(number)) => {
                (directory_of(named, at)?.to_owned(), Some(*number))
            }
            NamedFile::Usual(named @ NumberOrFile::File { number, .. }) => {
                let name = name(*number);
                let is_here = named.directory(at).is_none() && local::is_file(Path::new(&name));
                (if is_here { name.into() } else { directory_of(named, at)?.join(name) }, None)
            }
        };
        Ok((Self::open(&path, cold)?, number))
    }

    /// Returns all files of a directory whose manifest was read.
    pub fn of(directory: OfflineDirectory) -> Self {
        let vfs = directory.vfs.clone();
        let cold = directory.cold.clone();
        Self {
            vfs,
            dir: directory.path.clone(),
            cold,
            directory: Some(directory),
            only: None,
            exit: Exit::Ok,
        }
    }

    fn of_directory(dir: &Path, cold: Option<&ColdPlaces>) -> Result<Self, Failure> {
        match OfflineDirectory::open_whole(dir) {
            Ok(directory) => Ok(Self::of(directory.with_cold_files(source_of(dir, cold)?)?)),
            Err(damage) if damage.exit == Exit::Corruption => {
                message(&format!("damaged: {damage}"));
                Ok(Self { exit: Exit::Corruption, ..Self::without_manifest(dir, cold)? })
            }
            Err(failure) => Err(failure),
        }
    }

    fn without_manifest(dir: &Path, cold: Option<&ColdPlaces>) -> Result<Self, Failure> {
        let vfs: Arc<dyn Vfs> = Arc::new(RealVfs);
        let cold = source_of(dir, cold)?;
        let vfs = kv_lsm::cold::readable(&vfs, dir, cold.objects()).map_err(failure)?;
        Ok(Self { vfs, dir: dir.into(), directory: None, cold, only: None, exit: Exit::Ok })
    }

    fn of_file(dir: &Path, name: &str, cold: Option<&ColdPlaces>) -> Result<Self, Failure> {
        let path = dir.join(name);
        let (what, number) = match names::parse(name) {
            Some(FileName::Table(number)) => ("table", number),
            other => ("segment file", other.and_then(FileName::number).unwrap_or_default()),
        };
        let is_named = |directory: &OfflineDirectory| {
            let state = directory.state();
            if what == "table" {
                state.tables.contains_key(&number)
            } else {
                state.owner_of(number).is_some()
            }
        };
        let why_alone = match OfflineDirectory::open(dir) {
            Ok(directory) if is_named(&directory) => {
                return Ok(Self {
                    only: Some(path),
                    ..Self::of(directory.with_cold_files(source_of(dir, cold)?)?)
                });
            }
            Ok(directory) => not_found(what, number, &directory),
            Err(failure) => failure,
        };
        let exists = local::is_file(&path) || local::is_file(&dir.join(names::stub_name(number)));
        match (exists, local::is_file(&dir.join(names::CURRENT))) {
            (false, true) => return Err(why_alone),
            (false, false) => return Err(Failure::error("there is no such file").of(path.display())),
            (true, true) => message(&format!("note: {why_alone}")),
            (true, false) => {}
        }
        Ok(Self { only: Some(path), ..Self::without_manifest(dir, cold)? })
    }

    /// Returns the file system, which shows cold files as segment files.
    pub fn vfs(&self) -> &Arc<dyn Vfs> {
        &self.vfs
    }

    /// Returns the directory, if its manifest describes the files.
    pub fn directory(&self) -> Option<&OfflineDirectory> {
        self.directory.as_ref()
    }

    /// Returns the file, if the user has named one.
    pub fn only(&self) -> Option<&Path> {
        self.only.as_deref()
    }

    /// Returns the exit code of a command that has read the files.
    pub fn exit(&self, has_found_damage: bool) -> Exit {
        if has_found_damage { Exit::Corruption } else { self.exit }
    }

    /// Tells the user what is unknown, if no manifest describes the files.
    pub fn note_unknown(&self, what: &str) {
        if self.directory.is_none() {
            message(&format!("note: without a manifest, it is unknown {what}"));
        }
    }

    /// Returns the paths of the files for whose names `name_of` returns one, in order. Does not use the manifest.
    fn listed(&self, name_of: fn(FileName) -> Option<String>) -> Result<Vec<PathBuf>, Failure> {
        if let Some(only) = &self.only {
            return Ok(vec![only.clone()]);
        }
        let entries = RealVfs.list(&self.dir)?;
        let found = entries.iter().filter_map(|entry| name_of(names::parse(&entry.name)?));
        let mut paths = Vec::from_iter(found.map(|name| self.dir.join(name)));
        paths.sort();
        paths.dedup();
        Ok(paths)
    }

    /// Returns the files of tables that exist, also if the manifest does not name them.
    ///
    /// # Errors
    /// The directory cannot be listed.
    pub fn table_files(&self) -> Result<Vec<PathBuf>, Failure> {
        self.listed(
            |name| if let FileName::Table(number) = name { Some(names::table_name(number)) } else { None },
        )
    }

    /// Returns the path of a table: the named file, or the one with this number.
    ///
    /// # Errors
    /// There is no such table.
    pub fn table(&self, number: Option<u64>) -> Result<PathBuf, Failure> {
        let number = number.unwrap_or_default();
        let path = self.only.clone().unwrap_or_else(|| self.dir.join(names::table_name(number)));
        match &self.directory {
            Some(directory) if self.only.is_none() && !directory.state().tables.contains_key(&number) => {
                Err(not_found("table", number, directory))
            }
            None if !local::is_file(&path) => Err(self.no_file_has("table", number)),
            _ => self.require(&path).map(|()| path),
        }
    }

    /// Returns the files of all segments.
    ///
    /// # Errors
    /// The directory cannot be listed.
    pub fn segments(&self) -> Result<Vec<SegmentSource>, Failure> {
        let Some(directory) = &self.directory else {
            let paths = self.listed(|name| match name {
                FileName::Segment(number) | FileName::Stub(number) => Some(names::segment_name(number)),
                _ => None,
            });
            return Ok(paths?.into_iter().map(|path| SegmentSource { path, described: None }).collect());
        };
        // The values of a remapped segment are in the file of another one.
        let owners = directory.state().segments.values().filter(|meta| !meta.remapped);
        let all = owners.map(|meta| directory.source_of(meta));
        Ok(all.filter(|source| self.only.as_ref().is_none_or(|only| *only == source.path)).collect())
    }

    /// Returns the named file, or the one that has the values of the segment with this number.
    ///
    /// # Errors
    /// There is no such segment.
    pub fn segment(&self, number: Option<u64>) -> Result<SegmentSource, Failure> {
        if let Some((directory, number)) = self.directory.as_ref().zip(number) {
            let meta = directory.state().segments.get(&number);
            return Ok(directory.source_of(meta.ok_or_else(|| not_found("segment", number, directory))?));
        }
        let is_wanted = |source: &SegmentSource| {
            number.is_none() || self.inspector(source).is_ok_and(|inspector| inspector.segment() == number)
        };
        // After a restart, a new segment may get the number of a deleted one.
        let found = self.segments()?.into_iter().rfind(is_wanted);
        found.ok_or_else(|| self.no_file_has("segment", number.unwrap_or_default()))
    }

    fn no_file_has(&self, what: &str, number: u64) -> Failure {
        Failure::new(Exit::Corruption, format!("no file in {} is {what} {number}", self.dir.display()))
    }

    /// Returns true if only a stub stands for the file.
    pub fn is_cold(&self, source: &SegmentSource) -> bool {
        match self.directory.as_ref().zip(source.described.as_ref()) {
            Some((directory, segment)) => directory.is_cold(segment.identity.file),
            None => !local::is_file(&source.path),
        }
    }

    /// Returns true for a cold file whose object is out of reach.
    pub fn is_skipped(&self, source: &SegmentSource) -> bool {
        let number = kind_of(&source.path).and_then(FileName::number).unwrap_or_default();
        self.is_cold(source) && !self.cold.reads(number)
    }

    /// Returns the source of the cold files.
    pub fn cold(&self) -> &ColdSource {
        &self.cold
    }

    /// Opens the file of a segment.
    ///
    /// # Errors
    /// It is missing, which is damage unless a running node has dropped it; a failed read.
    pub fn inspector(&self, source: &SegmentSource) -> Result<SegmentInspector, Failure> {
        self.require(&source.path)?;
        SegmentInspector::open(&*self.vfs, &source.path, source.described.as_ref()).map_err(failure)
    }

    fn require(&self, path: &Path) -> Result<(), Failure> {
        self.directory.as_ref().map_or(Ok(()), |directory| directory.require_file(path))
    }
}

fn source_of(dir: &Path, cold: Option<&ColdPlaces>) -> Result<ColdSource, Failure> {
    cold.map_or(Ok(ColdSource::Unknown), |cold| ColdSource::of(dir, cold))
}

/// Returns the kind of file that the name at the end of a path stands for.
pub fn kind_of(path: &Path) -> Option<FileName> {
    names::parse(path.file_name()?.to_str()?)
}

/// Returns the name at the end of a path, without control characters.
pub fn name_of(path: &Path) -> String {
    crate::keys::format(path.file_name().unwrap_or(path.as_os_str()).as_encoded_bytes())
}
