//! Decides whether the disk at a path is ours, and attaches it. Also notices that it is gone or was exchanged.
//!
//! ```text
//! inspect -> create HOME -> sync it and its parent -> lock -> attached -> DISKS (the keeper) -> first upload
//! ```

use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use kv_manifest::names;
use kv_manifest::object_names::{home_name, parse_number};
use kv_vfs::{DirEntry, DirLock, FileIdentity, LockError, create_dir, is_exhausted, is_full, planted_bug};

use super::disk::{DiskAccess, LOCK, RETIRED, ValueDisk, if_exists, unreadable};
use super::facts::AttachedDisk;
use super::group::DiskGroup;
use super::records::DiskRole;
use super::threads::DiskWork;

/// Folder that marks a location with encrypted objects.
const KEYS: &str = "keys";

/// Reason why a path with encrypted objects is refused.
pub(super) const ENCRYPTED: &str = "its objects are encrypted, and value disks have plain ones: start with cold.url and \
                                    cold.key_file, run `kvadmin cold recall --all`, and empty the directory";

/// Contents of a path.
#[derive(Debug)]
enum PathContents {
    /// The own home. `is_marked`: it has the file `RETIRED`.
    Home {
        is_marked: bool,
    },
    /// The home of the directory of which ours is a copy.
    FormerHome,
    /// One of these homes, with encrypted objects.
    Encrypted,
    Empty,
    /// Anything else, with the note for the operator.
    Unusable(String),
}

/// Result of [`attach`].
pub(super) enum AttachOutcome {
    Attached,
    /// The path stays unused, for this reason.
    Refused(String),
    /// The disk has not answered in time, which says nothing about the path.
    Unanswered(io::Error),
}

/// Attaches the disk at a path that has none. `is_added`: the operator has asked for it, so an empty directory is a new disk.
pub(super) fn attach(group: &DiskGroup, disk: &Arc<ValueDisk>, is_added: bool) -> AttachOutcome {
    match try_attach(group, disk, is_added) {
        Ok(None) => AttachOutcome::Attached,
        Ok(Some(why)) => AttachOutcome::Refused(why),
        Err(error) if error.kind() == ErrorKind::TimedOut || is_exhausted(&error) => {
            AttachOutcome::Unanswered(error)
        }
        Err(error) => AttachOutcome::Refused(unreadable(&error)),
    }
}

/// Returns the reason of a refusal.
fn try_attach(group: &DiskGroup, disk: &Arc<ValueDisk>, is_added: bool) -> io::Result<Option<String>> {
    let refuse = |why: &str| Ok(Some(why.to_owned()));
    let options = &group.options;
    let role = disk.facts().role;
    if !options.paths.contains(&disk.path) {
        return refuse(
            "value_dirs does not name it: add it there and restart, or give it up with `kvadmin disk retire`",
        );
    }
    if role == Some(DiskRole::GivenUp) && !is_added {
        return refuse("it was given up");
    }
    let former_homes = group.former_homes.lock().clone();
    let contents = disk.run(DiskWork::Probe, move |access| inspect(access, &former_homes))?;
    disk.facts().is_encrypted = matches!(contents, PathContents::Encrypted);
    let is_new = is_added
        || (role.is_none() && !group.lacks_first_home())
        || planted_bug::is("home created below an empty mount point");
    let is_empty = matches!(contents, PathContents::Empty);
    let (creates_home, is_marked) = match contents {
        PathContents::Unusable(why) => return Ok(Some(why)),
        PathContents::Encrypted => return refuse(ENCRYPTED),
        PathContents::Home { is_marked: false } => (false, false),
        _ if role == Some(DiskRole::Retired) && !is_added => return refuse("it is retired"),
        PathContents::Home { is_marked: true } => (false, true),
        PathContents::FormerHome => (true, false),
        PathContents::Empty if is_new => (true, false),
        PathContents::Empty => {
            return refuse(
                "the directory is empty; is its disk mounted? For a new disk, run `kvadmin disk add`",
            );
        }
    };
    let mount_depth = disk.run(DiskWork::Probe, mount_depth)?;
    let recorded_depth = disk.facts().mount_depth;
    let has_lost_mount = mount_depth < recorded_depth;
    if is_empty && is_added && has_lost_mount {
        let mount_point = |depth: usize| PathBuf::from_iter(disk.path.components().take(depth + 1));
        return refuse(&format!(
            "no disk is mounted at {}, so the values would fill {}: mount it. If you mean to use that file system, \
             create the folder {} as the user of the node, and repeat the command",
            mount_point(recorded_depth).display(),
            mount_point(mount_depth).display(),
            disk.home_dir.display()
        ));
    }
    if disk.facts().is_unlistable && !is_added {
        // Otherwise the disk would come and go with each probe, and its objects would never count as lost.
        disk.run(DiskWork::Slow, |access| access.vfs().list(&access.disk.home_dir).map(drop))?;
    }
    let plan = AttachPlan {
        creates_home,
        // A crash may have left the name of a home that `DISKS` does not record unsynced.
        syncs_home: creates_home || is_added || role.is_none() || has_lost_mount,
        mount_depth,
        holder: holder(group),
        is_retiring: is_marked || role == Some(DiskRole::Retiring),
    };
    disk.run(DiskWork::Slow, move |access| plan.run(access))
}

/// Returns the text for the lock file.
fn holder(group: &DiskGroup) -> String {
    format!("the store in {}", group.options.data_dir.display())
}

/// Returns the number of names in the mount point of the path: 2 for `/mnt/d1`.
fn mount_depth(access: &DiskAccess) -> io::Result<usize> {
    let path = &access.disk.path;
    let device = access.vfs().device(path)?;
    let is_same = |above: &&Path| access.vfs().device(above).is_ok_and(|other| other == device);
    Ok(path.ancestors().skip(1).skip_while(is_same).count())
}

fn inspect(access: &DiskAccess, former_homes: &BTreeSet<u64>) -> io::Result<PathContents> {
    let vfs = access.vfs();
    let disk = &access.disk;
    let entries = match vfs.list(&disk.path) {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
            let why = "there is no such directory; is its disk mounted? For a new disk, create the directory";
            return Ok(PathContents::Unusable(why.into()));
        }
        entries => entries?,
    };
    // A home may be a symbolic link, which a listing does not show as a directory.
    let has = |name: &str| entries.iter().any(|entry| entry.name == name);
    let has_home = disk.home_dir.file_name().is_some_and(|name| has(&name.to_string_lossy()));
    let has_former_home = former_homes.iter().any(|home| has(&home_name(*home)));
    if !has_home && !has_former_home {
        return Ok(without_home(disk, &entries));
    }
    if has(KEYS) && !vfs.list(&disk.path.join(KEYS))?.is_empty() {
        return Ok(PathContents::Encrypted);
    }
    if !has_home {
        return Ok(PathContents::FormerHome);
    }
    Ok(PathContents::Home { is_marked: vfs.exists(&access.in_home(RETIRED))? })
}

/// Describes a directory that has none of our homes.
fn without_home(disk: &ValueDisk, entries: &[DirEntry]) -> PathContents {
    let path_of = |entry: &DirEntry| disk.path.join(&entry.name).display().to_string();
    if let Some(home) = entries.iter().find(|entry| parse_number(&entry.name, 16).is_some()) {
        return PathContents::Unusable(format!(
            "it has the values of another data directory: mount the right disk. To use this one beside them, create \
             the folder {} as the user of the node, and run `kvadmin disk add`. Only if no node, copy or checkpoint \
             needs them, you may instead delete {}",
            disk.home_dir.display(),
            path_of(home)
        ));
    }
    match entries.iter().find(|entry| !names::IN_EMPTY_VOLUMES.contains(&&*entry.name)) {
        Some(other) => PathContents::Unusable(format!(
            "it has other files, such as {}: check the path; a new disk needs an empty directory",
            path_of(other)
        )),
        None => PathContents::Empty,
    }
}

/// Steps that attach a disk.
struct AttachPlan {
    creates_home: bool,
    syncs_home: bool,
    mount_depth: usize,
    holder: String,
    is_retiring: bool,
}

impl AttachPlan {
    /// Returns the reason of a refusal. A disk that cannot be written is attached as failed, so that it is still read.
    fn run(self, access: &DiskAccess) -> io::Result<Option<String>> {
        let vfs = access.vfs();
        let home_dir = &access.disk.home_dir;
        let mut failure = None;
        // The disk may have been unmounted since its inspection.
        if !self.creates_home && !vfs.exists(home_dir)? {
            return Ok(Some("its home has vanished; is its disk mounted?".into()));
        }
        if self.syncs_home
            && let Err(error) = create_dir(vfs, home_dir).and_then(|()| vfs.sync_dir(home_dir))
        {
            if !vfs.exists(home_dir)? {
                return Err(error);
            }
            failure = Some(error.to_string());
        }
        let mut attached = AttachedDisk::default();
        match lock(access, &self.holder) {
            Ok(lock) => attached.lock = Some(lock),
            Err(LockError::Held { holder }) => {
                return Ok(Some(format!(
                    "it is in use by {holder}: stop that process, or name each disk only once"
                )));
            }
            // Only deletions can free the disk. A later probe takes the lock.
            Err(LockError::Io(error)) if is_full(&error) => {}
            Err(LockError::Io(error)) if is_exhausted(&error) => return Err(error),
            Err(LockError::Io(error)) => failure = failure.or(Some(error.to_string())),
        }
        access.read_device()?;
        attached.device = vfs.device(home_dir)?;
        let (space, lacks_inodes) = access.measure()?;
        (attached.space, attached.lacks_inodes) = (Some(space), lacks_inodes);
        attached.is_retiring = self.is_retiring;
        attached.is_listing_due = true;
        // If the disk is not attached, it is dropped outside the lock of the facts.
        let mut attached = Some(attached);
        access.change(|facts| {
            if facts.attached.is_none() {
                facts.attached = attached.take();
                facts.failure = facts.failure.take().or(failure);
                facts.is_unlistable = false;
                facts.former_home = None;
                facts.mount_depth = self.mount_depth;
            }
        });
        access.require_attached().map(|()| None)
    }
}

fn lock(access: &DiskAccess, holder: &str) -> Result<(Box<dyn DirLock>, FileIdentity), LockError> {
    let path = access.in_home(LOCK);
    Ok((access.vfs().lock(&path, holder)?, access.vfs().identity(&path)?))
}

/// Checks that the attached disk is still there, and detaches it otherwise. Measures its space.
pub(super) fn probe(group: &DiskGroup, disk: &Arc<ValueDisk>) -> io::Result<()> {
    let holder = disk.facts().failure.is_none().then(|| holder(group));
    disk.run(DiskWork::Probe, move |access| {
        if access.confirm_home() {
            match check_attached(access, holder) {
                Err(error) if !is_exhausted(&error) => access.detach(unreadable(&error)),
                _ => access.refresh_space(),
            }
        }
        Ok(())
    })
}

fn check_attached(access: &DiskAccess, holder: Option<String>) -> io::Result<()> {
    let locked = access.with(|disk| disk.lock.as_ref().map(|(_, identity)| *identity)).flatten();
    let device = access.vfs().device(&access.disk.home_dir)?;
    let has_other_lock =
        locked.is_some() && if_exists(access.vfs().identity(&access.in_home(LOCK)))? != locked;
    if has_other_lock || access.with(|disk| disk.device != device) == Some(true) {
        // Another disk of ours is there now. The keeper attaches it next.
        access.detach("the disk was exchanged".into());
        return Ok(());
    }
    if locked.is_none()
        && let Some(holder) = holder
    {
        let mut lock = lock(access, &holder).ok();
        access.with(|disk| std::mem::swap(&mut disk.lock, &mut lock));
    }
    if access.with(|disk| std::mem::take(&mut disk.is_suspect)) == Some(true) {
        access.read_device()?;
    }
    Ok(())
}
