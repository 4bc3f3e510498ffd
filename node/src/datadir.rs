//! Checks and locks the data directory before the node changes anything in it.
//!
//! A node uses a directory only if it is empty or contains files of kvnode, if other users cannot write to
//! it, and if no other process has locked it. The engine checks the content of the files.
//!
//! Each directory has a number, by which its cluster recognises it, in the file `PLACE`. An older copy of a directory has
//! forgotten votes and acknowledged entries, but its other files do not show that. So `PLACE` also contains its own
//! inode and time of creation, which `cp`, `rsync` and `tar` change. A copied directory gets a new number. The cluster
//! treats it as a new directory that already contains data.
//!
//! These programs may also write an older copy over the directory, and keep the file `PLACE` there. So each start
//! replaces it: then it is another file than the one that the copy describes.
//!
//! Not recognised: a volume that is reset to an earlier state as a whole, a copy that was made since the last start of
//! the node and written over its directory, and a copy on a file system that has neither creation times nor lasting
//! inodes.

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use kv_manifest::DirectoryIdentity;
use kv_manifest::names::{self, DIRECTORY_IDENTITY, FileName, RESERVE, temporary_name};
use kv_vfs::denial::commands_to_close;
use kv_vfs::{Clock as _, DirLock, FileIdentity, IoMode, LockError, Vfs, is_link_impossible};

/// Number of foreign names that a message lists.
const FOREIGN_SHOWN: usize = 3;

/// Data directory that this process has locked. The lock is released when this value is dropped.
#[derive(Debug)]
pub struct DataDir {
    path: PathBuf,
    is_new: bool,
    /// Identity of the lock file.
    identity: FileIdentity,
    _lock: Box<dyn DirLock>,
}

/// Reason why a data directory cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum DataDirError {
    /// Another process uses the directory.
    #[error(
        "data directory {} is in use by {holder}: stop that process, or give this node a directory of its \
         own with --data-dir",
        path.display()
    )]
    InUse {
        /// The directory.
        path: PathBuf,
        /// Description that the other process wrote into the lock file.
        holder: String,
    },
    /// Other users can write to the directory, and could replace its files.
    #[error("data directory {0} has permissions {mode:04o}, open to other users; run: {1}", path.display(), commands_to_close(path))]
    TooOpen {
        /// The directory.
        path: PathBuf,
        /// Its permission bits.
        mode: u32,
    },
    /// The path is not a directory.
    #[error("{} is not a directory; name another with --data-dir", path.display())]
    NotADirectory {
        /// The path.
        path: PathBuf,
    },
    /// The directory contains files, but none of kvnode.
    #[error(
        "{} holds files that are not kvnode's ({names}); name an empty or a new directory with --data-dir",
        path.display()
    )]
    Foreign {
        /// The directory.
        path: PathBuf,
        /// The first few of the names.
        names: String,
    },
    /// The directory is new, and its parent is a data directory. If the node used the new directory, the data in the
    /// parent would seem to be lost.
    #[error(
        "data directory {0} is new, but {1} already holds data: start with --data-dir {1} to use it, or name a \
         directory outside it",
        path.display(),
        outer.display()
    )]
    Inside {
        /// The directory.
        path: PathBuf,
        /// The data directory that contains it.
        outer: PathBuf,
    },
    /// The directory contains data files, but not `CURRENT`, which names the manifest in use.
    #[error(
        "data directory {} is damaged: it holds {found}, but no CURRENT. Nothing was changed. Restore a \
         backup, or save what is left with `kvadmin repair`",
        path.display()
    )]
    Damaged {
        /// The directory.
        path: PathBuf,
        /// One of the files.
        found: String,
    },
    /// An operation of the file system failed. The message names the operation and the path.
    #[error("cannot use the data directory: {0}{advice}", advice = advice_if_read_only(.0))]
    Io(#[from] io::Error),
}

fn advice_if_read_only(error: &io::Error) -> &'static str {
    let advice =
        "; mount it for writing, or name another with --data-dir. In a container, it must be on a volume";
    if error.kind() == io::ErrorKind::ReadOnlyFilesystem { advice } else { "" }
}

/// Description of the process that holds the lock. It is stored in the lock file, for the error message of a
/// second process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Holder {
    /// Process id.
    pub pid: u32,
    /// Configured listen address.
    pub listen: String,
    /// Time of the lock, in milliseconds since 1970.
    pub since_unix_ms: u64,
}

impl fmt::Display for Holder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { pid, listen, since_unix_ms } = self;
        let since = UNIX_EPOCH.checked_add(Duration::from_millis(*since_unix_ms)).unwrap_or(UNIX_EPOCH);
        let since = humantime::format_rfc3339_seconds(since);
        write!(f, "pid {pid} listening on {listen} since {since}")
    }
}

impl DataDir {
    /// Creates the directory if it is missing, checks that this node may use it, and locks it.
    ///
    /// # Errors
    /// The directory cannot be used. One with only foreign files, or one that other users can write to, is
    /// not changed.
    pub fn open(vfs: &dyn Vfs, path: &Path, holder: &Holder) -> Result<Self, DataDirError> {
        // Without CURRENT, the directory is missing, or a first start may have been killed after it created
        // the directory. Its name may then not be durable yet. `create_dir` syncs the name in both cases.
        match vfs.exists(&path.join(names::CURRENT)) {
            Ok(true) => {}
            Ok(false) => match outer_data_dir(vfs, path)? {
                Some(outer) => return Err(DataDirError::Inside { path: path.into(), outer }),
                None => kv_vfs::create_dir(vfs, path)?,
            },
            Err(e) if e.kind() == io::ErrorKind::NotADirectory => {
                return Err(DataDirError::NotADirectory { path: path.into() });
            }
            Err(e) => return Err(e.into()),
        }
        // Check for foreign files before the permissions. Otherwise a message could suggest `chmod 700 /etc`.
        list_directory(vfs, path)?.refuse_foreign(path)?;
        let mode = vfs.permissions(path)?;
        let others_can_write = mode & 0o002 != 0;
        if others_can_write {
            return Err(DataDirError::TooOpen { path: path.into(), mode });
        }
        let lock = match vfs.lock(&path.join(names::LOCK), &holder.to_string()) {
            Ok(lock) => lock,
            Err(LockError::Held { holder }) => return Err(DataDirError::InUse { path: path.into(), holder }),
            Err(LockError::Io(e)) => return Err(e.into()),
        };
        let only_owner_has_access = mode & 0o077 == 0;
        if !only_owner_has_access {
            // Not an error: `mkdir`, systemd and Kubernetes create such directories, some of them at each
            // mount. Only the owner can read the files of kvnode in them.
            tracing::info!(
                "data directory {0} has permissions {mode:04o}, open to other users; `{1}` closes it",
                path.display(),
                commands_to_close(path)
            );
        }
        // List the directory again under the lock: before, another process may have been creating its first
        // files.
        let listing = list_directory(vfs, path)?;
        listing.refuse_foreign(path)?;
        if let Some(found) = listing.first_data_file.filter(|_| !listing.has_current) {
            return Err(DataDirError::Damaged { path: path.into(), found });
        }
        let identity = vfs.identity(&path.join(names::LOCK))?;
        Ok(Self { path: path.into(), is_new: !listing.has_current, identity, _lock: lock })
    }

    /// Returns true if the directory still exists and is the locked one. Writes do not show this: open files
    /// stay writable after their directory was removed.
    #[must_use]
    pub fn still_exists(&self, vfs: &dyn Vfs) -> bool {
        match vfs.identity(&self.path.join(names::LOCK)) {
            Ok(identity) => identity == self.identity,
            Err(error) => error.kind() != io::ErrorKind::NotFound,
        }
    }

    /// Returns the path of the directory.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns true if the directory contained no data when it was opened.
    #[must_use]
    pub fn is_new(&self) -> bool {
        self.is_new
    }
}

/// Returns the parent directory if it is a data directory.
fn outer_data_dir(vfs: &dyn Vfs, path: &Path) -> io::Result<Option<PathBuf>> {
    // The parent of a relative path may be the empty path.
    let path = std::path::absolute(path)?;
    let Some(outer) = path.parent() else { return Ok(None) };
    // Other programs have files called `CURRENT`, too.
    let has_data = vfs.exists(&outer.join(names::CURRENT))?
        && list_directory(vfs, outer).is_ok_and(|listing| listing.first_data_file.is_some());
    Ok(has_data.then(|| outer.into()))
}

/// Listing of a data directory, by kind of name.
#[derive(Debug, Default)]
struct DirectoryListing {
    has_current: bool,
    /// First listed file of a kind that is created only after `CURRENT`. If `CURRENT` is missing, this file
    /// proves damage.
    first_data_file: Option<String>,
    /// True if the directory contains a file of kvnode besides the lock file.
    has_ours: bool,
    foreign: Vec<String>,
}

impl DirectoryListing {
    fn refuse_foreign(&self, path: &Path) -> Result<(), DataDirError> {
        if self.foreign.is_empty() || self.has_ours {
            return Ok(());
        }
        let mut names = self.foreign.iter().take(FOREIGN_SHOWN).cloned().collect::<Vec<_>>().join(", ");
        match self.foreign.len().saturating_sub(FOREIGN_SHOWN) {
            0 => {}
            more => names.push_str(&format!(" and {more} more")),
        }
        Err(DataDirError::Foreign { path: path.into(), names })
    }
}

fn list_directory(vfs: &dyn Vfs, path: &Path) -> Result<DirectoryListing, DataDirError> {
    let entries = vfs.list(path).map_err(|e| match e.kind() {
        io::ErrorKind::NotADirectory => DataDirError::NotADirectory { path: path.into() },
        _ => e.into(),
    })?;
    let mut listing = DirectoryListing::default();
    for entry in entries {
        if names::is_foreign(&entry) {
            if !names::IN_EMPTY_VOLUMES.contains(&&*entry.name) {
                listing.foreign.push(entry.name);
            }
            continue;
        }
        // Operators use this name in other directories, too, so it proves nothing.
        if names::is_credential(&entry.name) {
            continue;
        }
        listing.has_ours |= entry.name != names::LOCK;
        if names::is_history(&entry.name)
            || names::changes_start(&entry.name).is_some()
            || names::is_disk_list(&entry.name)
        {
            continue;
        }
        match names::parse(&entry.name) {
            Some(
                FileName::Lock
                | FileName::Place
                | FileName::Clock
                | FileName::Changes
                | FileName::Reserve
                | FileName::Temporary,
            ) => {}
            Some(FileName::Current) => listing.has_current = true,
            // A crash during the first start leaves the first manifest without CURRENT. kv-manifest reports
            // damage if this manifest contains data.
            Some(FileName::Manifest(0 | 1)) => {}
            // Tables, segments and later manifests are only created after CURRENT. FORK marks a copy of such files.
            _ => {
                listing.first_data_file.get_or_insert(entry.name);
            }
        }
    }
    Ok(listing)
}

/// Opens the data directory for this process: see [`DataDir::open`].
///
/// # Errors
/// Those of [`DataDir::open`].
pub fn open(vfs: &Arc<dyn Vfs>, path: &Path, listen: &impl fmt::Display) -> Result<DataDir, DataDirError> {
    let holder = Holder {
        pid: std::process::id(),
        listen: listen.to_string(),
        since_unix_ms: kv_vfs::SystemClock::default().unix_ms(),
    };
    DataDir::open(&**vfs, path, &holder)
}

/// Returns the number of the directory. A directory without a number, or a copy, gets a new number, which is
/// durable on return.
///
/// # Errors
/// An operation of the file system fails.
pub fn number(vfs: &dyn Vfs, dir: &Path) -> io::Result<u64> {
    let path = dir.join(DIRECTORY_IDENTITY);
    let mut copy_of = None;
    if let Some(recorded) = DirectoryIdentity::read(vfs, &path)? {
        // In a copied directory, `PLACE` is another file than the one that it describes.
        if recorded.is_of(vfs.identity(&path)?) {
            return match record(vfs, dir, recorded.number, recorded.copy_of) {
                // A node must start on a full disk, too. The old file is still there.
                Err(error) if !kv_vfs::is_full(&error) => Err(error),
                _ => Ok(recorded.number),
            };
        }
        let has_no_identity = || lasting_identity(vfs, dir, &path).map(|now| now == FileIdentity::default());
        if recorded.identity.born_ns.is_none() && has_no_identity()? {
            // The file system has changed the inode. This records the directory without it.
            record(vfs, dir, recorded.number, recorded.copy_of)?;
            return Ok(recorded.number);
        }
        tracing::warn!(
            "data directory {} is a copy: a cluster gives it no vote until it has caught up; a single node \
             is not affected. If you moved it after a clean stop, and the original has not run since, --moved avoids \
             the wait",
            dir.display()
        );
        copy_of = Some(recorded.number);
    }
    let number = rand::random();
    record(vfs, dir, number, copy_of)?;
    Ok(number)
}

/// Gives a copied directory the number of its original. This is only safe if the original was stopped cleanly
/// before the copy. It also works if a node has already run on the copy, unless [`confirm_number`] was called.
///
/// # Errors
/// An operation of the file system fails.
pub fn accept_move(vfs: &dyn Vfs, dir: &Path) -> io::Result<()> {
    let path = dir.join(DIRECTORY_IDENTITY);
    let Some(recorded) = DirectoryIdentity::read(vfs, &path)? else { return Ok(()) };
    let was_started = recorded.is_of(vfs.identity(&path)?);
    // If a node has already run on the copy, `number` is the new number, and `copy_of` that of the original.
    let original = match recorded.copy_of {
        Some(original) if was_started => original,
        _ => recorded.number,
    };
    // A copy of itself: see `is_moved`.
    record(vfs, dir, original, Some(original))
}

/// Returns true if the directory was moved by [`accept_move`], and [`confirm_number`] has not been called
/// since.
///
/// # Errors
/// An operation of the file system fails.
pub fn is_moved(vfs: &dyn Vfs, dir: &Path) -> io::Result<bool> {
    let recorded = DirectoryIdentity::read(vfs, &dir.join(DIRECTORY_IDENTITY))?;
    Ok(recorded.is_some_and(|recorded| recorded.copy_of == Some(recorded.number)))
}

/// Records that the cluster knows the directory by its current number, so that [`accept_move`] keeps this
/// number. The directory then no longer counts as moved.
///
/// # Errors
/// An operation of the file system fails.
pub fn confirm_number(vfs: &dyn Vfs, dir: &Path) -> io::Result<()> {
    match DirectoryIdentity::read(vfs, &dir.join(DIRECTORY_IDENTITY))? {
        Some(recorded) if recorded.copy_of.is_some() => {
            let copy_of = None;
            record(vfs, dir, recorded.number, copy_of)
        }
        _ => Ok(()),
    }
}

/// Writes the file `PLACE`. `copy_of` is the number of the original if the directory is a copy.
fn record(vfs: &dyn Vfs, dir: &Path, number: u64, copy_of: Option<u64>) -> io::Result<()> {
    let temporary: PathBuf = dir.join(temporary_name(DIRECTORY_IDENTITY));
    if vfs.exists(&temporary)? {
        vfs.remove(&temporary)?;
    }
    let file = vfs.create(&temporary, IoMode::Buffered)?;
    let identity = lasting_identity(vfs, dir, &temporary)?;
    if identity == FileIdentity::default() {
        tracing::warn!(
            "the file system of {} has neither creation times nor lasting inodes, so a cluster does not notice if this \
             directory is replaced by an older copy: use another file system, or never start a node on a copy",
            dir.display()
        );
    }
    let recorded = DirectoryIdentity { number, copy_of, identity };
    file.write_at(recorded.to_string().as_bytes(), 0)?;
    file.sync_data()?;
    // Rename the file only when it is complete: a crash leaves the old file or none, never a partial one.
    vfs.rename(&temporary, &dir.join(DIRECTORY_IDENTITY))?;
    vfs.sync_dir(dir)
}

/// Returns the attributes that the file `path` keeps as long as it exists, and that its copies do not have.
///
/// Some file systems without creation times, such as many with FUSE, have no inodes: they number names instead of
/// files, anew at each mount. There, a second name of the file has another number, or is not possible.
fn lasting_identity(vfs: &dyn Vfs, dir: &Path, path: &Path) -> io::Result<FileIdentity> {
    let identity = vfs.identity(path)?;
    if identity.born_ns.is_some() {
        return Ok(identity);
    }
    let second_name = dir.join(temporary_name(RESERVE));
    if vfs.exists(&second_name)? {
        vfs.remove(&second_name)?;
    }
    let linked = match vfs.hard_link(path, &second_name) {
        Ok(()) => {
            let linked = vfs.identity(&second_name)?;
            vfs.remove(&second_name)?;
            linked
        }
        Err(error) if is_link_impossible(&error) => FileIdentity::default(),
        Err(error) => return Err(error),
    };
    Ok(if linked == identity { identity } else { FileIdentity::default() })
}

#[cfg(test)]
#[path = "datadir_tests.rs"]
mod tests;
