//! Value disks of a data directory that `restore`, `repair` or `recover apply` creates.
//!
//! ```text
//! check the paths -> create HOME on each disk -> the command moves files -> DISKS and PLACE -> the directory gets its name
//! ```
//! The home is a new one, so no object of another directory is changed. A failure before the last step deletes it.

use std::collections::BTreeSet;
use std::path::{Component, Path, PathBuf};

use kv_lsm::cold::{ColdOptions, DiskSetOptions, DiskState, home_name, open_disks};
use kv_manifest::{names, replace_file};
use kv_vfs::{RealVfs, Vfs as _};

use crate::cold_storage;
use crate::exit::Failure;
use crate::local::{self, UnfinishedDirectory};
use crate::offline::{environment, failure, require_outside};

/// Limit for the length of the file `DISKS`, in bytes.
const DISK_LIST_BYTES_MAX: u64 = 1 << 20;

/// The paths of `--value-dir`, which may get a new home.
pub struct ValueDirs(Vec<PathBuf>);

impl ValueDirs {
    /// Checks the disks for the new directory `into`; returns `None` if there are none. A disk must be empty, unless it has one of
    /// the `old_homes`.
    ///
    /// # Errors
    /// A path is no directory, is named twice, overlaps a data directory, or has other files.
    pub fn check(paths: &[PathBuf], into: &Path, old_homes: &BTreeSet<u64>) -> Result<Option<Self>, Failure> {
        let paths = normalized(paths)?;
        let mut real_paths = BTreeSet::new();
        for path in &paths {
            let of_path = |failure: Failure| failure.of(format!("--value-dir {}", path.display()));
            check_path(path, into, old_homes).map_err(of_path)?;
            if !real_paths.insert(RealVfs.resolve(path)?) {
                return Err(of_path(Failure::error("is named twice")));
            }
        }
        Ok((!paths.is_empty()).then_some(Self(paths)))
    }

    /// Returns the paths.
    pub fn paths(&self) -> &[PathBuf] {
        &self.0
    }

    /// Returns the variable with which a node uses these disks.
    pub fn node_setting(&self) -> String {
        let paths = Vec::from_iter(self.0.iter().map(|path| path.to_string_lossy()));
        format!("KVNODE_VALUE_DIRS={}", paths.join(","))
    }

    /// Creates a new home on all disks. `work` is a directory on the disk of the new data directory.
    ///
    /// # Errors
    /// A disk or `work` cannot be written.
    pub fn create_home(&self, work: &Path) -> Result<NewHome, Failure> {
        let home = rand::random();
        let mut folders = Vec::new();
        for path in &self.0 {
            // A set of disks would not create its home beside another one.
            let folder = path.join(home_name(home));
            folders.push(UnfinishedDirectory::new(folder.clone()));
            kv_vfs::create_dir(&RealVfs, &folder).map_err(|error| Failure::from(error).of(path.display()))?;
        }
        let options = DiskSetOptions {
            data_dir: work.into(),
            paths: self.0.clone(),
            home,
            seed: rand::random(),
            threads: 0,
            ..DiskSetOptions::default()
        };
        let disks = open_disks(&environment(), options).map_err(failure)?;
        if let Some(unusable) = disks.disks().into_iter().find(|disk| disk.state != DiskState::InUse) {
            return Err(Failure::error(unusable.note.unwrap_or_default()).of(unusable.path.display()));
        }
        let disk_list = RealVfs.read_all(&work.join(names::DISKS), DISK_LIST_BYTES_MAX)?;
        // The set of a second home would take the directory for a copy, and adopt this one.
        RealVfs.remove(&work.join(names::DISKS))?;
        Ok(NewHome { options: ColdOptions::on_disks(disks), disk_list, folders })
    }
}

/// A home on the value disks. Dropping it before [`Self::keep`] deletes it with its objects.
pub struct NewHome {
    options: ColdOptions,
    /// Contents of the file `DISKS`.
    disk_list: Vec<u8>,
    folders: Vec<UnfinishedDirectory>,
}

impl NewHome {
    /// Returns the settings with which a store moves files here.
    pub fn options(&self) -> ColdOptions {
        self.options.clone()
    }

    /// Makes this the home of a complete data directory. Durable on return.
    ///
    /// # Errors
    /// The directory cannot be written.
    pub fn record_in(&self, dir: &Path) -> Result<(), Failure> {
        replace_file(&RealVfs, dir, names::DISKS, &self.disk_list)?;
        cold_storage::write_identity(dir, self.options.home)
    }

    /// Keeps the objects. Call it before the directory gets its name: a signal must not delete those of a complete directory.
    pub fn keep(self) {
        self.folders.into_iter().for_each(UnfinishedDirectory::keep);
    }
}

/// Returns absolute paths without `..`, or a slash at their end, as `DISKS` has them.
///
/// # Errors
/// A path is empty, or the working directory is unknown.
pub fn normalized(paths: &[PathBuf]) -> Result<Vec<PathBuf>, Failure> {
    let normalize = |path: &PathBuf| {
        if path.components().any(|part| part == Component::ParentDir) {
            return Ok(kv_vfs::resolved(&RealVfs, path)?);
        }
        Ok(std::path::absolute(path)?.components().collect())
    };
    paths.iter().map(normalize).collect()
}

fn check_path(path: &Path, into: &Path, old_homes: &BTreeSet<u64>) -> Result<(), Failure> {
    if !matches!(local::is_directory(path), Ok(true)) {
        return Err(Failure::error("there is no such directory: mount the disk, and create it"));
    }
    require_outside(path)?;
    if kv_vfs::is_inside(&RealVfs, path, into) || kv_vfs::is_inside(&RealVfs, into, path) {
        return Err(Failure::error("overlaps the new data directory: name a directory on another disk"));
    }
    let entries = RealVfs.list(path)?;
    if entries.iter().any(|entry| old_homes.iter().any(|home| entry.name == home_name(*home))) {
        return Ok(());
    }
    match entries.iter().find(|entry| !names::IN_EMPTY_VOLUMES.contains(&&*entry.name)) {
        Some(entry) => Err(Failure::error(format!(
            "is not empty: name a new directory on this disk, or delete {} if no node, checkpoint or command needs it",
            path.join(&entry.name).display()
        ))),
        None => Ok(()),
    }
}
