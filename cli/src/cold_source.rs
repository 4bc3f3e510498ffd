//! Source from which a command reads the cold files of a data directory: `--cold URL`, or else its value disks.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use kv_lsm::cold::DiskSet;
use kv_lsm::offline::{Problem, StoppedDisks};
use kv_vfs::{Objects, RealVfs};

use crate::args::{ColdUrl, CopiedValues};
use crate::cold_storage;
use crate::exit::{Exit, Failure};
use crate::offline::{environment, failure};
use crate::progress::message;
use crate::value_disks::normalized;
use crate::views::count;

/// Time after which the user learns that a command waits for the value disks.
const ANNOUNCED_AFTER: Duration = Duration::from_secs(5);

/// Location of the objects of a data directory. Nothing is written there.
#[derive(Clone, Default)]
pub enum ColdSource {
    /// Only the stubs can be read.
    #[default]
    Unknown,
    /// The object storage that the user has named.
    Storage(Arc<dyn Objects>),
    /// The value disks that the directory records.
    Disks(Arc<StoppedDisks>),
}

impl ColdSource {
    /// Finds the objects of a directory. If its list of disks is damaged, says so, and goes on without them.
    ///
    /// # Errors
    /// The object storage cannot be opened, or the directory cannot be read.
    pub fn of(dir: &Path, cold: &ColdUrl) -> Result<Self, Failure> {
        let source = Self::on_demand(dir, cold)?;
        source.ask_disks()?;
        Ok(source)
    }

    /// Does [`Self::of`], but touches no value disk until an object is needed.
    ///
    /// # Errors
    /// The object storage cannot be opened.
    pub fn on_demand(dir: &Path, cold: &ColdUrl) -> Result<Self, Failure> {
        if let Some(objects) = cold_storage::open(cold)? {
            return Ok(Self::Storage(objects));
        }
        let disks = recorded_disks(dir).map(|paths| StoppedDisks::on_demand(&environment().vfs, dir, paths));
        Ok(disks.map_or(Self::Unknown, Self::Disks))
    }

    /// Finds out which value disks are present. Says so if that takes long.
    ///
    /// # Errors
    /// The directory or a disk cannot be read.
    pub fn ask_disks(&self) -> Result<(), Failure> {
        let Some(disks) = self.disks() else { return Ok(()) };
        let announce = async {
            tokio::time::sleep(ANNOUNCED_AFTER).await;
            message(
                "waiting for the value disks; if one hangs, unmount it with `umount -l`, and repeat the command",
            );
        };
        let announcing = tokio::runtime::Handle::try_current().map(|runtime| runtime.spawn(announce));
        let asked = disks.ask();
        if let Ok(task) = announcing {
            task.abort();
        }
        asked.map_err(|error| failure(kv_lsm::StoreError::Io(error)))
    }

    /// Finds the objects of a directory that is repaired. Also reads the disks of the new directory that have its home, so the
    /// user can name disks that were mounted elsewhere.
    ///
    /// # Errors
    /// Those of [`Self::of`]; a disk is absent, and the user has not given it up.
    pub fn for_repair(dir: &Path, values: &CopiedValues) -> Result<Self, Failure> {
        if let Some(objects) = cold_storage::open(&values.cold)? {
            return Ok(Self::Storage(objects));
        }
        let given_up = normalized(&values.without_disks)?;
        let new_disks = normalized(&values.value_dirs)?;
        let recorded = recorded_disks(dir);
        let has_record = recorded.is_some();
        let mut paths = recorded.unwrap_or_default();
        let named = StoppedDisks::open(&environment().vfs, dir, new_disks.clone()).map_err(failure)?;
        // Without a record, any of these disks may be one that is not mounted.
        let needs_all = !has_record && !named.absent_files().is_empty();
        let further = new_disks.iter().filter(|path| needs_all || !named.absent().contains(path));
        let further = Vec::from_iter(further.filter(|path| !paths.contains(path)).cloned());
        paths.extend(further);

        let all =
            if has_record || !paths.is_empty() { Self::on_disks(dir, paths.clone())? } else { Self::Unknown };
        let absent = all.disks().map(StoppedDisks::absent).unwrap_or_default();
        if let Some(path) = given_up.iter().find(|path| !absent.contains(path)) {
            let why = format!("{} is no absent value disk of {}", path.display(), dir.display());
            return Err(Failure::new(Exit::Usage, why).of("--without-disk"));
        }
        if let Some(path) = absent.iter().find(|path| !given_up.contains(path)) {
            let path = path.display();
            return Err(Failure::error(format!(
                "the value disk {path} is absent: mount it. If it is lost, add --without-disk {path}, which loses the values \
                 that only this disk has"
            )));
        }
        if given_up.is_empty() {
            return Ok(all);
        }
        paths.retain(|path| !given_up.contains(path));
        Self::on_disks(dir, paths)
    }

    fn on_disks(dir: &Path, paths: Vec<PathBuf>) -> Result<Self, Failure> {
        let source = Self::Disks(StoppedDisks::on_demand(&environment().vfs, dir, paths));
        source.ask_disks()?;
        Ok(source)
    }

    /// Returns the objects, if their location is known.
    pub fn objects(&self) -> Option<Arc<dyn Objects>> {
        match self {
            Self::Unknown => None,
            Self::Storage(objects) => Some(objects.clone()),
            Self::Disks(disks) => Some(disks.clone()),
        }
    }

    /// Returns the value disks, if the objects are on them.
    pub fn disks(&self) -> Option<&StoppedDisks> {
        if let Self::Disks(disks) = self { Some(disks) } else { None }
    }

    /// Returns the cold files that no present disk has, while a disk is absent.
    pub fn absent_files(&self) -> &BTreeSet<u64> {
        static NONE: BTreeSet<u64> = BTreeSet::new();
        self.disks().map_or(&NONE, StoppedDisks::absent_files)
    }

    /// Returns true if the cold file with this number can be read, unless it is damaged.
    pub fn reads(&self, file: u64) -> bool {
        !matches!(self, Self::Unknown) && !self.absent_files().contains(&file)
    }

    /// Tells the user of absent disks, for which a command has skipped this many files. Returns the exit code for a command
    /// that otherwise succeeds.
    pub fn report_absent(&self, skipped_files: u64) -> Exit {
        let Some(absence) = self.disks().and_then(StoppedDisks::absence) else { return Exit::Ok };
        if skipped_files == 0 {
            message(&format!("note: {absence}"));
            return Exit::Ok;
        }
        message(&format!("skipped {}, which is no damage: {absence}", count(skipped_files, "cold file")));
        Exit::Error
    }

    /// Names the usual cause if objects are among the damage: a wrong URL, or a lost disk.
    pub fn advise_if_objects_are_missing(&self, problems: &[Problem]) {
        if problems.iter().any(Problem::is_missing_object) {
            message(match self {
                Self::Disks(_) => {
                    "no value disk has the missing objects; a member of a cluster gets their values from the others"
                }
                _ => "if all objects are missing, compare --cold with `cold.url` of the node",
            });
        }
    }
}

/// Returns the value disks of a directory, which may all be given up. `None`: it has no list of them, or, with a note, a damaged one.
fn recorded_disks(dir: &Path) -> Option<Vec<PathBuf>> {
    // The command itself reports a directory that it cannot enter.
    if !crate::local::is_file(&dir.join(kv_manifest::names::DISKS)) {
        return None;
    }
    let note = |error: &kv_lsm::StoreError| {
        message(&format!(
            "note: the value disks are unknown, but `repair` reads those of --value-dir: {error}"
        ));
    };
    DiskSet::recorded_paths(&RealVfs, dir).inspect_err(note).ok()
}
