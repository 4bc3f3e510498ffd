//! Data directories of nodes: reads their manifest without a lock, while a node may run; locks them for commands that
//! need a stopped node; and checks the paths at which commands create directories.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::ffi::OsString;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock};

use kv_api::members::Membership;
use kv_lsm::table::TableError;
use kv_lsm::{Environment, StoreError};
use kv_manifest::names::{self, FileName};
use kv_manifest::{DirectoryIdentity, ManifestDump, ManifestState, SalvagedManifest, SegmentMeta};
use kv_tools::offline::{ReplayedDirectory, change_set_after, missing_change_sets, segment_input};
use kv_vfs::{
    DirEntry, DirLock, LockError, ObjectErrorKind, RealVfs, SystemClock, ThreadExecutor, Vfs, resolved,
};

use crate::args::{NumberOrFile, OptionalDataDir};
use crate::cold_source::ColdSource;
use crate::exit::{Exit, Failure};
use crate::file_set::{SegmentSource, name_of};
use crate::local;
use crate::progress::message;

/// Data directory of a node that starts without `--data-dir`.
pub const DEFAULT_DIRECTORY: &str = "kvnode-data";

/// Number of times that a read begins again, because a running node has dropped files.
const REREADS_MAX: usize = 3;

/// Message for a directory that lacks the result of a transfer.
pub const UNFINISHED_TRANSFER: &str = "any key may be missing or outdated: a transfer from another node is unfinished; read the directory of another node";

/// A data directory, and the contents of its manifest.
pub struct OfflineDirectory {
    /// The file system.
    pub vfs: Arc<dyn Vfs>,
    /// Path of the directory.
    pub path: PathBuf,
    /// The manifest.
    pub dump: ManifestDump,
    /// Source of its cold files.
    pub cold: ColdSource,
    /// The last state that [`Self::has_dropped`] has read.
    later_state: RefCell<Option<ManifestState>>,
}

impl OfflineDirectory {
    /// Reads the manifest of the directory.
    ///
    /// # Errors
    /// The directory has no manifest, or the manifest is damaged or newer than this program.
    pub fn open(path: &Path) -> Result<Self, Failure> {
        require_existing(path)?;
        let vfs: Arc<dyn Vfs> = Arc::new(RealVfs);
        let dump = kv_manifest::dump_manifest(&*vfs, path).map_err(failure)?;
        if let Some(torn) = &dump.torn_tail {
            let (file, offset, why) = (&dump.file, torn.offset, &torn.why);
            message(&format!(
                "note: {file} ends in a change-set that is not whole, at offset {offset}: {why}"
            ));
        }
        Ok(Self { vfs, path: path.into(), dump, cold: ColdSource::Unknown, later_state: RefCell::default() })
    }

    /// Returns the directory in a state that the caller has read from the file with this name. Reads nothing.
    pub fn in_state(path: &Path, file: &str, state: ManifestState) -> Self {
        let identity = state.identity.clone();
        let dump =
            ManifestDump { identity, file: file.into(), change_sets: Vec::new(), state, torn_tail: None };
        Self {
            vfs: Arc::new(RealVfs),
            path: path.into(),
            dump,
            cold: ColdSource::Unknown,
            later_state: RefCell::default(),
        }
    }

    /// Makes [`Self::vfs`] show cold files as segment files. Of those that `cold` lacks, only the stubs can be read.
    ///
    /// # Errors
    /// The directory cannot be listed.
    pub fn with_cold_files(self, cold: ColdSource) -> Result<Self, Failure> {
        Ok(Self {
            vfs: kv_lsm::cold::readable(&self.vfs, &self.path, cold.objects()).map_err(failure)?,
            cold,
            ..self
        })
    }

    /// Does the same as [`Self::open`], and checks that the manifest has not lost its end.
    ///
    /// # Errors
    /// Those of [`Self::open`]; a segment was written after a later change-set.
    pub fn open_whole(path: &Path) -> Result<Self, Failure> {
        let directory = Self::open(path)?;
        match lost_end(path, directory.state()) {
            Some(why) => Err(Failure::new(Exit::Corruption, why).of(&directory.dump.file)),
            None => Ok(directory),
        }
    }

    /// Does the same as [`Self::open_whole`], but only warns if `CURRENT` is damaged, or the manifest has lost its end. Also
    /// returns the exit code for a command that otherwise succeeds.
    ///
    /// # Errors
    /// The other ones of [`Self::open`].
    pub fn open_despite_damage(path: &Path) -> Result<(Self, Exit), Failure> {
        let damage = match Self::open_whole(path) {
            Err(damage) if damage.exit == Exit::Corruption => damage,
            opened => return Ok((opened?, Exit::Ok)),
        };
        let is_usable = |found: &SalvagedManifest| {
            found.is_whole && found.problems.iter().all(|problem| problem.file == names::CURRENT)
        };
        let salvaged = kv_manifest::salvage_manifest(&RealVfs, path).ok().filter(is_usable);
        let Some(SalvagedManifest { file: Some(file), state, .. }) = salvaged else { return Err(damage) };
        message(&format!("damaged: {damage}"));
        Ok((Self::in_state(path, &file, state), Exit::Corruption))
    }

    /// Checks that a file which the manifest names exists.
    ///
    /// # Errors
    /// It is missing. That is damage, unless a running node has dropped files meanwhile.
    pub fn require_file(&self, path: &Path) -> Result<(), Failure> {
        if self.vfs.exists(path)? {
            return Ok(());
        }
        let why = format!("{} is missing: `kvadmin check` names the lost keys", name_of(path));
        Err(self.unless_outdated(Failure::new(Exit::Corruption, why)))
    }

    /// Reports the files of one kind that are missing, or have a wrong length. Returns their numbers.
    ///
    /// # Errors
    /// The directory cannot be listed.
    pub fn report_lost_files(&self, is_wanted: fn(FileName) -> bool) -> Result<BTreeSet<u64>, Failure> {
        let problems =
            kv_manifest::cross_check(&RealVfs, &self.path, self.state()).map_err(failure)?.problems;
        let mut lost = BTreeSet::new();
        if problems.is_empty() || self.state_after_drops().is_some() {
            return Ok(lost);
        }
        for problem in problems {
            if let Some(name) = names::parse(&problem.file).filter(|name| is_wanted(*name)) {
                message(&format!("damaged: {}: {}", problem.file, problem.why));
                lost.extend(name.number());
            }
        }
        Ok(lost)
    }

    /// Returns the file that has the values of a segment.
    pub fn source_of(&self, segment: &SegmentMeta) -> SegmentSource {
        let described = segment_input(&self.path, self.state(), segment);
        SegmentSource { path: described.path.clone(), described: Some(described) }
    }

    /// Returns true if the segment file with this number is in object storage.
    pub fn is_cold(&self, file: u64) -> bool {
        self.state().cold.object_of(file).is_some()
    }

    /// Applies the log after the tables in memory. Damaged and missing files fail only the reads that need them.
    ///
    /// # Errors
    /// Log entries that are not in tables are lost; a failed read.
    pub fn replay(&self) -> Result<ReplayedDirectory<'_>, StoreError> {
        ReplayedDirectory::open(&self.vfs, &self.path, self.state())
    }

    /// Does the same as [`Self::replay`], but includes the last writes of a single node, and only warns of lost entries. Also
    /// returns the exit code for a command that otherwise succeeds.
    ///
    /// # Errors
    /// A failed read; a running node has dropped files meanwhile.
    pub fn replay_up_to_damage(&self) -> Result<(ReplayedDirectory<'_>, Exit), Failure> {
        let mut replayed =
            ReplayedDirectory::open_up_to_damage(&self.vfs, &self.path, self.state()).map_err(failure)?;
        replayed.apply_rest(sole_voter_of).map_err(failure)?;
        let Some(lost) = replayed.lost_entries() else { return Ok((replayed, Exit::Ok)) };
        let lost = self.unless_outdated(Failure::new(Exit::Corruption, lost));
        if lost.exit != Exit::Corruption {
            return Err(lost);
        }
        message(&format!("damaged: {lost}; the result may be outdated"));
        Ok((replayed, Exit::Corruption))
    }

    /// Calls `read` with the result of [`Self::replay`]. If a running node drops a file meanwhile, begins again with the
    /// newest manifest. So the result may be newer than [`Self::state`], and must not name files.
    ///
    /// # Errors
    /// Damage; a failed read; the node drops files during each attempt.
    pub fn read_keys<T>(
        &self,
        mut read: impl FnMut(&ReplayedDirectory<'_>) -> Result<T, StoreError>,
    ) -> Result<T, Failure> {
        let mut read_in =
            |state: &ManifestState| read(&ReplayedDirectory::open(&self.vfs, &self.path, state)?);
        let mut result = read_in(self.state());
        for _ in 0..REREADS_MAX {
            if result.is_ok() {
                break;
            }
            let Some(newest) = self.state_after_drops() else { break };
            result = read_in(&newest);
        }
        result.map_err(|error| self.unless_outdated(failure(error)))
    }

    /// State of the manifest.
    pub fn state(&self) -> &ManifestState {
        &self.dump.state
    }

    /// Returns true if a running node has dropped the file of this segment since the manifest was read.
    pub fn has_dropped(&self, segment: &SegmentMeta) -> bool {
        // A node renames a file before it shortens or reuses it.
        if matches!(RealVfs.exists(&self.path.join(names::segment_name(segment.file))), Ok(true)) {
            return false;
        }
        let lacks_file = |state: &ManifestState| !self.keeps_file(state, segment);
        let mut later_state = self.later_state.borrow_mut();
        // The manifest of a large store takes seconds to read, so one read serves all files that were dropped before it.
        if !later_state.as_ref().is_some_and(lacks_file) {
            *later_state = self.current_state();
        }
        later_state.as_ref().is_some_and(lacks_file)
    }

    /// Takes back a report of damage if a running node has dropped files since the manifest was read. A node shortens
    /// or reuses such files, which looks like damage to a reader that has them open.
    pub fn unless_outdated(&self, failure: Failure) -> Failure {
        if failure.exit != Exit::Corruption || self.state_after_drops().is_none() {
            return failure;
        }
        Failure::error(format!(
            "the running node has deleted or reused files during this command: run it again. The read had failed with: {failure}"
        ))
    }

    /// Returns the newest state if it lacks a file of [`Self::state`].
    fn state_after_drops(&self) -> Option<ManifestState> {
        let now = self.current_state()?;
        let keeps_all = self.state().tables.keys().all(|id| now.tables.contains_key(id))
            && self.state().segments.values().all(|segment| self.keeps_file(&now, segment));
        (!keeps_all).then_some(now)
    }

    fn current_state(&self) -> Option<ManifestState> {
        kv_manifest::dump_manifest(&RealVfs, &self.path).ok().map(|dump| dump.state)
    }

    fn keeps_file(&self, now: &ManifestState, segment: &SegmentMeta) -> bool {
        now.segments.get(&segment.segment).is_some_and(|current| current.file == segment.file)
            && now.cold.object_of(segment.file).is_some() == self.is_cold(segment.file)
    }
}

/// Describes the loss if `state` is the last one in the manifest, and segments prove that there were later ones.
pub fn lost_end(dir: &Path, state: &ManifestState) -> Option<String> {
    // A segment that cannot be read proves nothing.
    let durable = change_set_after(&RealVfs, dir, state).ok()??;
    // A running node may have added the change-sets meanwhile. They were in the manifest before a segment named them.
    let has_grown = kv_manifest::dump_manifest(&RealVfs, dir).is_ok_and(|now| now.state.number >= durable);
    (!has_grown).then(|| missing_change_sets(state.number, durable))
}

/// Returns the number by which a cluster recognises the data directory; `None` for a copy that no cluster has
/// accepted yet.
///
/// # Errors
/// The file `PLACE` cannot be read.
pub fn directory_number(dir: &Path) -> Result<Option<u64>, Failure> {
    let path = dir.join(names::DIRECTORY_IDENTITY);
    let Some(identity) = DirectoryIdentity::read(&RealVfs, &path)? else { return Ok(None) };
    // A copy made with `cp` has no `copy_of` yet. But PLACE records the inode and the creation time of its own
    // file, and the copy of PLACE has others.
    let is_original = identity.copy_of.is_none() && identity.is_of(RealVfs.identity(&path)?);
    Ok(is_original.then_some(identity.number))
}

/// Returns the only voter of an encoded membership; `None` if it has several, or is invalid.
pub fn sole_voter_of(members: &[u8]) -> Option<u64> {
    let voters = BTreeSet::from_iter(Membership::decode(members).ok()?.voters.into_iter().flatten());
    voters.first().copied().filter(|_| voters.len() == 1)
}

/// Returns the message for a key whose last write the log of a cluster's member does not record as committed.
pub fn uncommitted_write(key: &[u8]) -> String {
    format!(
        "{} may be missing or outdated: its last write is left out, because only the cluster knows whether it is committed. \
         Ask the cluster; if that is lost, read the result of `kvadmin repair DIR --into NEWDIR --whole-log`",
        crate::keys::format(key)
    )
}

/// Returns the environment for operations that create a data directory.
pub fn environment() -> Environment {
    Environment {
        vfs: Arc::new(RealVfs),
        clock: Arc::new(SystemClock::default()),
        executor: Arc::new(ThreadExecutor),
    }
}

/// Converts an error of a data directory into a failure with exit code and advice.
pub fn failure(error: impl Into<StoreError>) -> Failure {
    let error = error.into();
    match &error {
        _ if error.is_damage() => Failure::new(Exit::Corruption, error.to_string()),
        _ if error.object_error().is_some_and(|error| error.kind == ObjectErrorKind::Denied) => {
            Failure::error(format!(
                "{error}; check the URL of the cold files (offline: --cold URL, or --value-dir PATH for each value disk), and the credentials in the environment"
            ))
        }
        StoreError::Table(TableError::Foreign { .. }) => Failure::new(Exit::Corruption, error.to_string()),
        StoreError::Io(io)
        | StoreError::Table(TableError::Io(io))
        | StoreError::Vlog(kv_vlog::VlogError::Io(io))
            if io.kind() == ErrorKind::NotFound =>
        {
            let hint = "a running node may have removed it meanwhile, then run this again; if none runs, the \
                        file is lost: see `kvadmin check`";
            Failure::error(format!("{error}; {hint}"))
        }
        StoreError::Io(io)
        | StoreError::Table(TableError::Io(io))
        | StoreError::Manifest(kv_manifest::ManifestError::Io(io))
        | StoreError::Vlog(kv_vlog::VlogError::Io(io)) => Failure::error(error.to_string()).caused_by(io),
        StoreError::Invalid(why) => Failure::error(why.clone()),
        _ => Failure::error(error.to_string()),
    }
}

/// Checks that the data directory exists.
///
/// # Errors
/// There is no such directory.
pub fn require_existing(path: &Path) -> Result<(), Failure> {
    if matches!(RealVfs.exists(path), Ok(false)) {
        return Err(Failure::error(format!("{}: there is no such directory", path.display())));
    }
    let read = RealVfs.open_read(&path.join(names::CURRENT), kv_vfs::IoMode::Buffered);
    if let Some(owner) = local::owner(path)
        .filter(|_| read.as_ref().is_err_and(|error| error.kind() == ErrorKind::PermissionDenied))
    {
        // A mount of a container belongs to root, and `sudo` is of no use there.
        if let (0, Err(error)) = (owner, read) {
            return Err(error.into());
        }
        let (path, user) = (path.display(), rustix::process::geteuid().as_raw());
        return Err(Failure::error(format!(
            "{path} belongs to user {owner}, and user {user} may not read its files: run the command with sudo -u '#{owner}'"
        )));
    }
    Ok(())
}

/// Locks a data directory that `command` only reads. The directory may be write-protected. If the lock file is
/// missing, as in a backup, it is not created, and the result is `None`.
///
/// # Errors
/// Another process has the lock.
pub fn lock_to_read(vfs: &dyn Vfs, dir: &Path, command: &str) -> Result<Option<Box<dyn DirLock>>, Failure> {
    require_existing(dir)?;
    let holder = format!("{command}, pid {}", std::process::id());
    vfs.lock_to_read(&dir.join(names::LOCK), &holder).map_err(|error| not_locked(dir, error))
}

/// Locks a data directory for `command`. If the directory has no data, creates no lock file, and returns `None`.
///
/// # Errors
/// Another process has the lock, or the lock file cannot be written.
pub fn lock(vfs: &dyn Vfs, dir: &Path, command: &str) -> Result<Option<Box<dyn DirLock>>, Failure> {
    require_existing(dir)?;
    let in_dir = |error: std::io::Error| Failure::from(error).of(dir.display());
    if !vfs.exists(&dir.join(names::CURRENT)).map_err(in_dir)? {
        return Ok(None);
    }
    let holder = format!("{command}, pid {}", std::process::id());
    vfs.lock(&dir.join(names::LOCK), &holder).map(Some).map_err(|error| not_locked(dir, error))
}

fn not_locked(dir: &Path, error: LockError) -> Failure {
    match error {
        LockError::Held { holder } => Failure::error(format!(
            "{} is in use by {holder}: stop that process first; `manifest check` and `vlog verify` also work while it runs",
            dir.display()
        )),
        LockError::Io(error) => error.into(),
    }
}

/// Returns the data directory that contains a path, or is at this path. The path need not exist.
fn containing(path: &Path) -> Option<PathBuf> {
    let is_manifest = |entry: DirEntry| matches!(names::parse(&entry.name), Some(FileName::Manifest(_)));
    // The file `CURRENT` alone proves nothing: other programs also have files of this name.
    let has_data = |dir: &Path| {
        matches!(RealVfs.exists(&dir.join(names::CURRENT)), Ok(true))
            && RealVfs.list(dir).is_ok_and(|entries| entries.into_iter().any(is_manifest))
    };
    resolved(&RealVfs, path).ok()?.ancestors().find(|dir| has_data(dir)).map(Path::to_owned)
}

/// Checks that a path is outside of all data directories: nodes do not expect other files there.
///
/// # Errors
/// The path is that of a data directory, or inside one.
pub fn require_outside(path: &Path) -> Result<(), Failure> {
    match containing(path) {
        Some(data) => Err(Failure::error(format!(
            "{} is the data directory of a node: choose a directory outside",
            data.display()
        ))),
        None => Ok(()),
    }
}

/// Does the same as [`require_outside`] for the output of a command that reads `dir`, which may be too damaged to be recognised.
///
/// # Errors
/// The path is inside a data directory.
pub fn require_outside_of(path: &Path, dir: &Path) -> Result<(), Failure> {
    require_outside(path)?;
    if kv_vfs::is_inside(&RealVfs, path, dir) {
        return Err(Failure::error("is in the data directory: choose a file outside").of(path.display()));
    }
    Ok(())
}

/// Checks that the output of a command would not replace a file of a store, or become one.
///
/// # Errors
/// The path leads to the name of such a file, and the file exists or would be in a data directory.
pub fn require_no_store_file(path: &Path) -> Result<(), Failure> {
    let Ok(target) = resolved(&RealVfs, path) else { return Ok(()) };
    if names::is_own(&name_of(&target)) && (local::is_file(&target) || containing(&target).is_some()) {
        return Err(
            Failure::error("is the name of a file of a store: choose another name").of(path.display())
        );
    }
    Ok(())
}

/// Returns the path of a new data directory, without links and `..`. An existing directory is no error.
///
/// # Errors
/// The path is a symbolic link, which the complete directory could not replace; or it is inside another data
/// directory.
pub fn new_directory(path: &Path) -> Result<PathBuf, Failure> {
    // `components` drops a slash at the end: for the path `link/`, `is_link` would follow the link.
    let absolute: PathBuf = std::path::absolute(path)?.components().collect();
    let new = resolved(&RealVfs, &absolute)?;
    if local::is_link(&absolute) {
        let real =
            RealVfs.resolve(&absolute).map_or_else(|_| String::new(), |real| format!(" {}", real.display()));
        let why = format!("is a symbolic link: name the real directory{real}");
        return Err(Failure::error(why).of(path.display()));
    }
    if let Some(parent) = new.parent() {
        require_outside(parent).map_err(|failure| failure.of(path.display()))?;
    }
    Ok(new)
}

/// Returns the data directory of a segment or table. The name of a file alone means the working directory.
///
/// # Errors
/// The user has given a number, and no directory.
pub fn directory_of<'a>(named: &'a NumberOrFile, at: &'a OptionalDataDir) -> Result<&'a Path, Failure> {
    match (named.directory(at), named) {
        (Some(directory), _) => Ok(directory),
        (None, NumberOrFile::File { .. })
            if matches!(RealVfs.exists(Path::new(names::CURRENT)), Ok(true)) =>
        {
            Ok(Path::new("."))
        }
        (None, _) => given_or_default(at),
    }
}

/// Returns the directory that the user has named, or else [`DEFAULT_DIRECTORY`] or [`directory_of_node`].
/// Only for commands that change nothing.
///
/// # Errors
/// There is neither.
pub fn given_or_default(at: &OptionalDataDir) -> Result<&Path, Failure> {
    let default = Path::new(DEFAULT_DIRECTORY);
    match at.path() {
        Some(given) => Ok(given),
        None if matches!(local::is_directory(default), Ok(true)) => Ok(default),
        None => directory_of_node()
            .ok_or_else(|| Failure::new(Exit::Usage, "the data directory is missing: add --data-dir DIR")),
    }
}

/// Returns the data directory of the node in whose container this program runs.
pub fn directory_of_node() -> Option<&'static Path> {
    static VARIABLE: LazyLock<Option<OsString>> = LazyLock::new(|| std::env::var_os("KVNODE_DATA_DIR"));
    VARIABLE.as_ref().filter(|dir| !dir.is_empty()).map(Path::new)
}

/// Returns the failure for a segment or table that the manifest does not name.
pub fn not_found(what: &str, number: u64, directory: &OfflineDirectory) -> Failure {
    let (dir, file) = (directory.path.display(), &directory.dump.file);
    Failure::new(Exit::NotFound, format!("there is no {what} {number} in {dir} ({file} does not name it)"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Catches: files in the data directory of a running node, because the path to it has a `..` or a link.
    #[test]
    fn paths_into_a_data_directory_are_found() {
        let dir = tempfile::tempdir().unwrap();
        let home = dir.path().canonicalize().unwrap();
        let data = home.join("data");
        RealVfs.create_dir_all(&data.join("sub")).unwrap();
        for name in [names::CURRENT, &names::manifest_name(1)] {
            RealVfs.create(&data.join(name), kv_vfs::IoMode::Buffered).unwrap();
        }
        std::os::unix::fs::symlink(data.join("sub"), home.join("link")).unwrap();
        for path in
            ["data/new", "missing/../data/new", "data/sub/new", "link/new", "link/../new", "a/b/../../data/x"]
        {
            assert_eq!(containing(&home.join(path)), Some(data.clone()), "{path}");
            assert!(new_directory(&home.join(path)).is_err(), "{path}");
        }
        for path in ["new", "data/../new", "missing/../new", "link/../../new/"] {
            assert_eq!(containing(&home.join(path)), None, "{path}");
            assert_eq!(new_directory(&home.join(path)).unwrap(), home.join("new"), "{path}");
        }
    }

    /// Catches: parts without their keys, or outdated ranges, because a compaction has deleted a table.
    #[test]
    fn keys_are_read_although_a_running_node_drops_their_table() {
        let dir = tempfile::tempdir().unwrap();
        let db = kv_lsm::Db::open(dir.path(), kv_lsm::Options::default()).unwrap();
        db.put(b"key", "old").unwrap();
        db.store().flush().unwrap();
        let directory = OfflineDirectory::open(dir.path()).unwrap();

        db.put(b"key", "new").unwrap();
        db.store().flush().unwrap();
        db.store().compact_range(&kv_lsm::ScanRange::default()).unwrap();
        let read_old_state = || directory.replay()?.visit(&kv_lsm::ScanRange::default(), |_| {});
        kv_testkit::wait().block_until(|| read_old_state().err(), Option::is_some);

        let value = directory.read_keys(|replayed| replayed.pieces(b"key")?.next().transpose());
        assert_eq!(value.unwrap().unwrap(), "new");
    }

    #[test]
    fn damage_and_other_errors_have_their_exit_codes() {
        let io = |kind: ErrorKind| StoreError::Io(kind.into());
        let foreign = TableError::Foreign {
            file: "00000007.sst".into(),
            field: "table id",
            found: "8".into(),
            expected: "7".into(),
        };
        for (error, exit, text) in [
            (StoreError::Damaged("0001.sst: missing".into()), Exit::Corruption, "0001.sst"),
            (foreign.into(), Exit::Corruption, "00000007.sst"),
            (io(ErrorKind::NotFound), Exit::Error, "run this again"),
            (
                StoreError::Vlog(kv_vlog::VlogError::Io(ErrorKind::NotFound.into())),
                Exit::Error,
                "run this again",
            ),
            (io(ErrorKind::PermissionDenied), Exit::Error, "denied"),
        ] {
            let failure = failure(error);
            assert_eq!(failure.exit, exit);
            assert!(failure.to_string().contains(text), "{failure}");
        }
    }
}
