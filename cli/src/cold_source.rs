//! Source from which a command reads the cold files of a data directory: `--cold URL`, or else its value disks.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use kv_lsm::cold::DiskSet;
use kv_tools::offline::{KnownDisks, Problem, StoppedDisks};
use kv_vfs::{Objects, RealVfs};

use crate::args::{ColdPlaces, CopiedValues};
use crate::cold_storage;
use crate::exit::{Exit, Failure};
use crate::offline::{directory_number, environment, failure};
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
    /// The value disks that the directory records, or the user has named.
    Disks(Arc<StoppedDisks>),
}

impl ColdSource {
    /// Finds the objects of a directory. If its list of disks is damaged, says so, and goes on without them.
    ///
    /// # Errors
    /// The object storage cannot be opened, or the directory cannot be read.
    pub fn of(dir: &Path, cold: &ColdPlaces) -> Result<Self, Failure> {
        let source = Self::on_demand(dir, cold)?;
        source.ask_disks()?;
        Ok(source)
    }

    /// Does [`Self::of`], but touches no value disk until an object is needed.
    ///
    /// # Errors
    /// The object storage cannot be opened.
    pub fn on_demand(dir: &Path, cold: &ColdPlaces) -> Result<Self, Failure> {
        if let Some(objects) = cold_storage::open(&cold.storage)? {
            return Ok(Self::Storage(objects));
        }
        let disks = value_disks(dir, normalized(&cold.value_dirs)?);
        Ok(disks.map_or(Self::Unknown, |(paths, known)| Self::on_disks(dir, paths, known)))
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
    /// Those of [`Self::of`]. A disk is absent or may be unknown, and the user has not given its values up.
    pub fn for_repair(dir: &Path, values: &CopiedValues, accepts_loss: bool) -> Result<Self, Failure> {
        if let Some(objects) = cold_storage::open(&values.cold)? {
            return Ok(Self::Storage(objects));
        }
        let given_up = normalized(&values.without_disks)?;
        let mut with_home = normalized(&values.value_dirs)?;
        let named = StoppedDisks::open(&environment().vfs, dir, with_home.clone()).map_err(failure)?;
        with_home.retain(|path| !named.absent().contains(path));
        let found = value_disks(dir, with_home);
        if found.is_none() && given_up.is_empty() && !accepts_loss {
            return Ok(Self::Unknown);
        }
        let (mut paths, known) = found.unwrap_or((Vec::new(), KnownDisks::Some));
        let disks = StoppedDisks::on_demand(&environment().vfs, dir, paths.clone(), known);
        Self::Disks(disks.clone()).ask_disks()?;
        let absent = disks.absent();
        let is_absent = |path: &PathBuf| {
            absent.contains(path) || known == KnownDisks::Some && named.absent().contains(path)
        };
        if let Some(path) = given_up.iter().find(|path| !is_absent(path)) {
            let why = format!("{} is no absent value disk of {}", path.display(), dir.display());
            return Err(Failure::new(Exit::Usage, why).of("--without-disk"));
        }
        if known == KnownDisks::All
            && let Some(path) = absent.iter().find(|path| !given_up.contains(path))
        {
            let path = path.display();
            return Err(Failure::error(format!(
                "the value disk {path} is absent: mount it. If it is lost, add --without-disk {path}, which loses the values \
                 that only this disk has"
            )));
        }
        if known == KnownDisks::Some && !accepts_loss && !disks.absent_files().is_empty() {
            return Err(Failure::error(format!(
                "no known value disk has {}: {}. If no disk has them, add --accept-loss, which loses their values",
                count(disks.absent_files().len() as u64, "cold file"),
                disks.absence().unwrap_or_default()
            )));
        }
        // From here on, an object that these disks lack is lost.
        paths.retain(|path| !absent.contains(path));
        let source = Self::on_disks(dir, paths, KnownDisks::All);
        source.ask_disks()?;
        Ok(source)
    }

    fn on_disks(dir: &Path, paths: Vec<PathBuf>, known: KnownDisks) -> Self {
        Self::Disks(StoppedDisks::on_demand(&environment().vfs, dir, paths, known))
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

    /// Returns the cold files that no present disk has, while a disk is absent or may be unknown.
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
        message(&format!("could not read {}: {absence}", count(skipped_files, "cold file")));
        Exit::Error
    }

    /// Names the usual cause if objects are among the damage: a wrong URL, or a lost disk.
    pub fn advise_if_objects_are_missing(&self, problems: &[Problem]) {
        if problems.iter().any(|problem| problem.is_missing_object) {
            message(match self {
                Self::Disks(_) => {
                    "no value disk has the missing objects; a member of a cluster gets their values from the others"
                }
                _ => "if all objects are missing, compare --cold with `cold.url` of the node",
            });
        }
    }
}

/// Returns the value disks that a directory records, which may all be given up, and the `named` ones. Returns `None` if nothing
/// shows that it has value disks.
fn value_disks(dir: &Path, named: Vec<PathBuf>) -> Option<(Vec<PathBuf>, KnownDisks)> {
    // The command itself reports a directory that it cannot enter.
    if !crate::local::is_file(&dir.join(kv_manifest::names::DISKS)) {
        return (!named.is_empty()).then_some((named, KnownDisks::Some));
    }
    let recorded = DiskSet::recorded_paths(&RealVfs, dir)
        .inspect_err(|error| message(&format!("note: the value disks are unknown: {error}")));
    // A node updates only the list in its own directory.
    let is_current = recorded.is_ok() && matches!(directory_number(dir), Ok(Some(_)));
    let paths = BTreeSet::from_iter(recorded.unwrap_or_default().into_iter().chain(named));
    Some((Vec::from_iter(paths), if is_current { KnownDisks::All } else { KnownDisks::Some }))
}
