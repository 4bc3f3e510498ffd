//! Creates directories durably, and compares their paths.

use std::io;
use std::path::{Component, Path, PathBuf};

use crate::file::Vfs;

/// Creates the directory and its missing parents, and makes their names durable. Otherwise a power loss could
/// remove the directory with all acknowledged data in it.
///
/// # Errors
/// Those of the file system. After an error, the call can be repeated.
pub fn create_dir(vfs: &dyn Vfs, dir: &Path) -> io::Result<()> {
    let (mut missing, mut existing) = (Vec::new(), None);
    for dir in dir.ancestors().filter(|dir| !dir.as_os_str().is_empty()) {
        if vfs.exists(dir)? {
            existing = Some(dir);
            break;
        }
        missing.push(dir);
    }
    // The loop below syncs each name before it creates the next directory. So if an earlier call was killed,
    // only the deepest existing directory can have an unsynced name: sync that one first. This sync fails if
    // the process has no permission to read the parent. The error is ignored, because then another program
    // has usually created the directory.
    match existing.map_or(Ok(()), |dir| sync_parent(vfs, dir)) {
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {}
        synced => synced?,
    }
    for dir in missing.into_iter().rev() {
        vfs.create_dir_all(dir)?;
        sync_parent(vfs, dir)?;
    }
    Ok(())
}

/// Returns the absolute path without links and `..`. The path need not exist.
///
/// # Errors
/// The path is empty, or it is relative and the working directory is unknown.
pub fn resolved(vfs: &dyn Vfs, path: &Path) -> io::Result<PathBuf> {
    let mut resolved = PathBuf::new();
    for component in std::path::absolute(path)?.components() {
        if component == Component::ParentDir {
            // The path before `..` has no links any more, so its parent is the one that the system uses.
            resolved.pop();
            continue;
        }
        resolved.push(component);
        // `resolve` fails for a directory that does not exist yet. Then there is no link to follow.
        if let Ok(real) = vfs.resolve(&resolved) {
            resolved = real;
        }
    }
    Ok(resolved)
}

/// Returns true if `path` is `dir`, or is below it, also through links. Neither need exist.
#[must_use]
pub fn is_inside(vfs: &dyn Vfs, path: &Path, dir: &Path) -> bool {
    matches!((resolved(vfs, path), resolved(vfs, dir)), (Ok(path), Ok(dir)) if path.starts_with(&dir))
}

fn sync_parent(vfs: &dyn Vfs, dir: &Path) -> io::Result<()> {
    match dir.parent() {
        Some(parent) if parent.as_os_str().is_empty() => vfs.sync_dir(Path::new(".")),
        Some(parent) => vfs.sync_dir(parent),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use parking_lot::Mutex;

    use super::*;
    use crate::{MemVfs, Survival};

    const DIR: &str = "/above/data";

    /// Catches: a call that takes an existing directory for durable, although an earlier call was killed
    /// before it had synced the name.
    #[test]
    fn a_created_directory_survives_a_power_loss_even_after_an_interrupted_call() {
        let kill_at = Arc::new(Mutex::new(Vec::new()));
        let (disk, keep) = (MemVfs::new(), kill_at.clone());
        disk.before_each(move |pending| keep.lock().push(pending.number()));
        create_dir(&disk, Path::new(DIR)).unwrap();
        assert!(kill_at.lock().len() >= 4, "two directories are created, and their two names are synced");
        // Interrupts a first call before each of its operations, or not at all, and then repeats the call.
        for n in kill_at.lock().iter().copied().chain([u64::MAX]) {
            let disk = MemVfs::new();
            disk.stop_after(n);
            let first = create_dir(&disk, Path::new(DIR));
            assert!(first.is_err() || n == u64::MAX);
            disk.stop_after(u64::MAX); // from now on, operations succeed again
            create_dir(&disk, Path::new(DIR)).unwrap();
            assert!(disk.crash_clone(&Survival::Synced).exists(Path::new(DIR)).unwrap(), "killed at {n}");
        }
    }
}
