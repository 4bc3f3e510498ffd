//! Reads the value disks of a directory that is not open, or whose node runs.
//!
//! Unlike a [`DiskSet`](kv_disks::DiskSet), this lists no disk, and asks each one for an object. So a command starts at once,
//! sees objects that a node moves meanwhile, and reads a checkpoint, whose objects are in the home of its original.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use kv_lsm::StoreError;
use kv_lsm::raw::Stub;
use kv_manifest::DirectoryIdentity;
use kv_manifest::names::{self, FileName};
use kv_manifest::object_names::home_name;
use kv_vfs::{
    BLOCK, File, IoMode, ObjectEntry, ObjectError, ObjectErrorKind, ObjectUpload, Objects, Patience, Vfs,
    is_bad_sector,
};

/// The value disks of a data directory, as an object store that cannot be written. While a disk is absent, or may be unknown,
/// no object counts as missing.
#[derive(Debug)]
pub struct StoppedDisks {
    vfs: Arc<dyn Vfs>,
    dir: PathBuf,
    paths: Vec<PathBuf>,
    known: KnownDisks,
    survey: OnceLock<DiskSurvey>,
}

/// Extent of a list of value disks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KnownDisks {
    /// No other disk has objects of the directory.
    All,
    /// Other disks may have objects. For example, the node may have moved those of a checkpoint to a disk that it got later.
    Some,
}

/// Result of a look at each disk.
#[derive(Debug, Default)]
struct DiskSurvey {
    present: Vec<PathBuf>,
    absent: Vec<PathBuf>,
    absent_files: BTreeSet<u64>,
    /// The error that has ended the survey. No disk is read then.
    failure: Option<(ErrorKind, String)>,
}

impl DiskSurvey {
    fn take(vfs: &dyn Vfs, dir: &Path, paths: &[PathBuf], known: KnownDisks) -> Result<Self, StoreError> {
        let stubs = intact_stubs(vfs, dir)?;
        let homes = homes_of(vfs, dir, &stubs);
        let mut survey = Self::default();
        for path in paths {
            // Without a home, the directory has no object that an empty disk could lack.
            let mut is_present = homes.is_empty();
            for home in &homes {
                match vfs.exists(&path.join(home_name(*home))) {
                    Err(error) if error.kind() == ErrorKind::PermissionDenied => return Err(error.into()),
                    exists => is_present |= exists.unwrap_or(false),
                }
            }
            if is_present { &mut survey.present } else { &mut survey.absent }.push(path.clone());
        }
        if !survey.absent.is_empty() || known == KnownDisks::Some {
            let on_no_disk =
                stubs.iter().filter(|(_, stub)| survey.disk_of(vfs, &stub.object_name()).is_none());
            survey.absent_files = on_no_disk.map(|(file, _)| *file).collect();
        }
        Ok(survey)
    }

    fn disk_of(&self, vfs: &dyn Vfs, name: &str) -> Option<&Path> {
        let has_object = |disk: &&PathBuf| matches!(vfs.exists(&disk.join(name)), Ok(true));
        self.present.iter().find(has_object).map(PathBuf::as_path)
    }
}

impl StoppedDisks {
    /// Finds out which of these disks have a home of the directory.
    ///
    /// # Errors
    /// Those of [`Self::ask`].
    pub fn open(vfs: &Arc<dyn Vfs>, dir: &Path, paths: Vec<PathBuf>) -> Result<Arc<Self>, StoreError> {
        let disks = Self::on_demand(vfs, dir, paths, KnownDisks::All);
        disks.ask()?;
        Ok(disks)
    }

    /// Does [`Self::open`] at the first use. So a disk that hangs stops no command that needs no object.
    #[must_use]
    pub fn on_demand(vfs: &Arc<dyn Vfs>, dir: &Path, paths: Vec<PathBuf>, known: KnownDisks) -> Arc<Self> {
        Arc::new(Self { vfs: vfs.clone(), dir: dir.into(), paths, known, survey: OnceLock::new() })
    }

    /// Asks the disks for the home, unless that was done.
    ///
    /// # Errors
    /// The directory cannot be listed, or this user must not read a disk.
    pub fn ask(&self) -> io::Result<()> {
        self.survey().failure.clone().map_or(Ok(()), |(kind, why)| Err(io::Error::new(kind, why)))
    }

    fn survey(&self) -> &DiskSurvey {
        self.survey.get_or_init(|| {
            DiskSurvey::take(&*self.vfs, &self.dir, &self.paths, self.known).unwrap_or_else(|error| {
                let kind = if let StoreError::Io(error) = &error { error.kind() } else { ErrorKind::Other };
                DiskSurvey { failure: Some((kind, error.to_string())), ..DiskSurvey::default() }
            })
        })
    }

    /// Returns the disks that have the home.
    fn present(&self) -> Result<&[PathBuf], ObjectError> {
        self.ask().map_err(|error| failed_read(&self.dir, &error))?;
        Ok(&self.survey().present)
    }

    /// Returns the homes in which a directory has its objects. A copy has those of its original until its first start.
    ///
    /// # Errors
    /// The directory cannot be listed.
    pub fn homes(vfs: &dyn Vfs, dir: &Path) -> Result<BTreeSet<u64>, StoreError> {
        Ok(homes_of(vfs, dir, &intact_stubs(vfs, dir)?))
    }

    /// Returns the disks that lack the home.
    #[must_use]
    pub fn absent(&self) -> &[PathBuf] {
        &self.survey().absent
    }

    /// Returns the cold files that no present disk has, if a disk is absent or may be unknown.
    #[must_use]
    pub fn absent_files(&self) -> &BTreeSet<u64> {
        &self.survey().absent_files
    }

    /// Names the absent disks, and says if unknown ones may have files. Returns `None` if neither applies.
    #[must_use]
    pub fn absence(&self) -> Option<String> {
        let absent = match self.absent() {
            [] => None,
            [one] => Some(format!("the value disk {} is absent; is it mounted?", one.display())),
            several => Some(format!("the value disks {} are absent; are they mounted?", listed(several))),
        };
        if self.known == KnownDisks::All || self.absent_files().is_empty() {
            return absent;
        }
        let unknown = "this directory is a checkpoint or a copy, or has lost its list of value disks: add --value-dir PATH for \
                       each disk that the node has now";
        Some(absent.map_or_else(|| unknown.into(), |absent| format!("{absent} Also, {unknown}")))
    }

    /// Returns the disk that has an object.
    #[must_use]
    pub fn disk_of(&self, name: &str) -> Option<&Path> {
        self.survey().disk_of(&*self.vfs, name)
    }

    /// Opens the longest copy, because an interrupted `mv` leaves a short one.
    fn open_object(&self, name: &str) -> Result<Arc<dyn File>, ObjectError> {
        let mut failure = None;
        // A retirement may move the object to a disk that was already asked.
        for _ in 0..2 {
            let mut copies = Vec::new();
            for path in self.present()?.iter().map(|disk| disk.join(name)) {
                match self.vfs.open_read(&path, IoMode::Buffered).and_then(|file| Ok((file.len()?, file))) {
                    Ok(copy) => copies.push(copy),
                    Err(error) if error.kind() == ErrorKind::NotFound => {}
                    Err(error) => failure = Some(failed_read(&path, &error)),
                }
            }
            if let Some((_, file)) = copies.into_iter().max_by_key(|(bytes, _)| *bytes) {
                return Ok(file);
            }
        }
        let (kind, cause) = match self.absence() {
            Some(absence) => (ObjectErrorKind::Unreachable, format!("no present disk has it: {absence}")),
            None => (ObjectErrorKind::NotFound, "no value disk has it".into()),
        };
        Err(failure.unwrap_or(ObjectError { kind, request: format!("read {name}"), cause }))
    }

    fn refuse<T>(name: &str) -> Result<T, ObjectError> {
        let cause = "this command only reads the value disks".into();
        Err(ObjectError { kind: ObjectErrorKind::Denied, request: format!("write {name}"), cause })
    }
}

impl Objects for StoppedDisks {
    fn url(&self) -> String {
        listed(self.survey.get().map_or(&self.paths, |survey| &survey.present))
    }

    fn get(&self, name: &str, range: Range<u64>, _: Patience) -> Result<Vec<u8>, ObjectError> {
        let file = self.open_object(name)?;
        read_range(&*file, range).map_err(|error| failed_read(file.path(), &error))
    }

    fn size(&self, name: &str) -> Result<u64, ObjectError> {
        let file = self.open_object(name)?;
        file.len().map_err(|error| failed_read(file.path(), &error))
    }

    fn list(&self, folder: &str) -> Result<Vec<ObjectEntry>, ObjectError> {
        let mut lengths = BTreeMap::new();
        for path in self.present()?.iter().map(|disk| disk.join(folder)) {
            let entries = match self.vfs.list(&path) {
                Err(error) if error.kind() == ErrorKind::NotFound => continue,
                entries => entries.map_err(|error| failed_read(&path, &error))?,
            };
            lengths
                .extend(entries.into_iter().map(|entry| (entry.name, (!entry.is_dir).then_some(entry.len))));
        }
        Ok(lengths.into_iter().map(|(name, bytes)| ObjectEntry { name, bytes }).collect())
    }

    fn put(&self, name: &str, _: &[u8]) -> Result<(), ObjectError> {
        Self::refuse(name)
    }

    fn upload(&self, name: &str) -> Result<Box<dyn ObjectUpload>, ObjectError> {
        Self::refuse(name)
    }

    fn copy(&self, _: &str, to: &str) -> Result<(), ObjectError> {
        Self::refuse(to)
    }

    fn delete(&self, name: &str) -> Result<(), ObjectError> {
        Self::refuse(name)
    }

    fn interrupt(&self) {}

    fn open_file(&self, name: &str) -> Option<Result<Arc<dyn File>, ObjectError>> {
        Some(self.open_object(name))
    }
}

/// Reads a range, or its start if the file ends earlier. Bad sectors read as zeroes, so that checksums name the damaged values.
fn read_range(file: &dyn File, range: Range<u64>) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; range.end.min(file.len()?).saturating_sub(range.start) as usize];
    match file.read_exact_at(&mut bytes, range.start) {
        Err(error) if is_bad_sector(&error) => {}
        read => return read.map(|()| bytes),
    }
    for (offset, block) in (range.start..).step_by(BLOCK).zip(bytes.chunks_mut(BLOCK)) {
        match file.read_exact_at(block, offset) {
            Err(error) if is_bad_sector(&error) => block.fill(0),
            read => read?,
        }
    }
    Ok(bytes)
}

fn failed_read(path: &Path, error: &io::Error) -> ObjectError {
    let request = format!("read {}", path.display());
    ObjectError { kind: ObjectErrorKind::Unreachable, request, cause: error.to_string() }
}

/// Returns the stubs that can be read, by the number of their file. The commands themselves report the others.
fn intact_stubs(vfs: &dyn Vfs, dir: &Path) -> Result<BTreeMap<u64, Stub>, StoreError> {
    let read = |name: &str| match names::parse(name)? {
        FileName::Stub(file) => Some((file, Stub::read(vfs, dir, file).ok()?)),
        _ => None,
    };
    Ok(vfs.list(dir)?.iter().filter_map(|entry| read(&entry.name)).collect())
}

fn homes_of(vfs: &dyn Vfs, dir: &Path, stubs: &BTreeMap<u64, Stub>) -> BTreeSet<u64> {
    if !stubs.is_empty() {
        return stubs.values().map(|stub| stub.home).collect();
    }
    let identity = DirectoryIdentity::read(vfs, &dir.join(names::DIRECTORY_IDENTITY));
    identity.ok().flatten().map(|identity| identity.number).into_iter().collect()
}

fn listed(paths: &[PathBuf]) -> String {
    Vec::from_iter(paths.iter().map(|path| path.to_string_lossy())).join(", ")
}
