//! Tree of several file systems, which can be mounted and unmounted.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;

use crate::file::{
    DirEntry, DirLock, File, FileIdentity, FileSystem, IoMode, LockError, Space, Vfs, in_context,
};

/// Passes each operation to the file system that is mounted at the longest prefix of its path. That file system sees the
/// path without the prefix, so it can be mounted elsewhere later. Clones share the mounts.
///
/// ```
/// # use std::{path::Path, sync::Arc};
/// # use kv_vfs::{IoMode, MemVfs, MountVfs, Vfs};
/// let disk = MemVfs::new();
/// let vfs = MountVfs::new(Arc::new(MemVfs::new()));
/// vfs.mount("/mnt/d1", Arc::new(disk.clone()));
/// vfs.create(Path::new("/mnt/d1/a"), IoMode::Buffered)?;
/// assert!(disk.exists(Path::new("/a"))?);
/// vfs.unmount("/mnt/d1");
/// assert!(vfs.list(Path::new("/mnt/d1"))?.is_empty());
/// # Ok::<(), std::io::Error>(())
/// ```
#[derive(Clone, Debug)]
pub struct MountVfs {
    root: Arc<dyn Vfs>,
    mounts: Arc<Mutex<BTreeMap<PathBuf, Arc<dyn Vfs>>>>,
}

impl MountVfs {
    /// Creates a tree without mounts.
    pub fn new(root: Arc<dyn Vfs>) -> Self {
        Self { root, mounts: Arc::default() }
    }

    /// Mounts a file system, in place of any other at this point. Creates the mount point in the root if it is missing.
    pub fn mount(&self, point: impl AsRef<Path>, vfs: Arc<dyn Vfs>) {
        let point = point.as_ref();
        if matches!(self.root.exists(point), Ok(false)) {
            // A root that fails all writes can still have mounts.
            let _ = crate::create_dir(&*self.root, point);
        }
        self.mounts.lock().insert(point.into(), vfs);
    }

    /// Removes a mount, if there is one. Open files keep working, as after `umount -l`.
    pub fn unmount(&self, point: impl AsRef<Path>) {
        self.mounts.lock().remove(point.as_ref());
    }

    /// Returns the file system that has `path`, and the path in it.
    fn route(&self, path: &Path) -> (Arc<dyn Vfs>, PathBuf) {
        let mounts = self.mounts.lock();
        let inside = |(point, vfs): (&PathBuf, &Arc<dyn Vfs>)| {
            Some((vfs.clone(), Path::new("/").join(path.strip_prefix(point).ok()?)))
        };
        // A path sorts after its prefixes.
        mounts.iter().rev().find_map(inside).unwrap_or_else(|| (self.root.clone(), path.into()))
    }

    /// Routes an operation with two paths, which must be in one file system.
    fn route_both(&self, op: &str, from: &Path, to: &Path) -> io::Result<(Arc<dyn Vfs>, PathBuf, PathBuf)> {
        let (vfs, inner_from) = self.route(from);
        let (other, inner_to) = self.route(to);
        if !Arc::ptr_eq(&vfs, &other) {
            return Err(in_context(op, to, ErrorKind::CrossesDevices.into()));
        }
        Ok((vfs, inner_from, inner_to))
    }
}

/// Defines methods of [`Vfs`] whose first argument is their only path.
macro_rules! routed {
    ($($name:ident($($arg:ident: $type:ty),*) -> $result:ty;)+) => {$(
        fn $name(&self, path: &Path, $($arg: $type),*) -> $result {
            let (vfs, path) = self.route(path);
            vfs.$name(&path, $($arg),*)
        }
    )+};
}

impl Vfs for MountVfs {
    routed! {
        create(mode: IoMode) -> io::Result<Arc<dyn File>>;
        open(mode: IoMode) -> io::Result<Arc<dyn File>>;
        open_read(mode: IoMode) -> io::Result<Arc<dyn File>>;
        remove() -> io::Result<()>;
        remove_dir() -> io::Result<()>;
        link_count() -> io::Result<u64>;
        create_dir_all() -> io::Result<()>;
        list() -> io::Result<Vec<DirEntry>>;
        exists() -> io::Result<bool>;
        permissions() -> io::Result<u32>;
        identity() -> io::Result<FileIdentity>;
        modified_ms() -> io::Result<Option<u64>>;
        sync_dir() -> io::Result<()>;
        lock(holder: &str) -> Result<Box<dyn DirLock>, LockError>;
        lock_to_read(holder: &str) -> Result<Option<Box<dyn DirLock>>, LockError>;
        lock_shared(holder: &str) -> Result<Option<Box<dyn DirLock>>, LockError>;
        space() -> io::Result<Space>;
        free_files() -> io::Result<Option<u64>>;
        device() -> io::Result<Option<u64>>;
        file_system() -> FileSystem;
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let (vfs, from, to) = self.route_both("rename to", from, to)?;
        vfs.rename(&from, &to)
    }

    fn hard_link(&self, from: &Path, to: &Path) -> io::Result<()> {
        let (vfs, from, to) = self.route_both("link to", from, to)?;
        vfs.hard_link(&from, &to)
    }

    fn same_file_system(&self, a: &Path, b: &Path) -> io::Result<bool> {
        self.route_both("stat", a, b).map_or(Ok(false), |(vfs, a, b)| vfs.same_file_system(&a, &b))
    }
}
