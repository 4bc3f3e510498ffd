//! File system in memory that simulates power losses, in which unsynced data is lost.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;

use super::content::Content;
use super::crash::{Survival, fork, survivors};
use super::disk::{
    DirNode, FileNode, Names, Node, Observer, Op, SharedDisk, SimulatedDisk, SimulatedSpace, names,
};
use super::fault::OpKind;
use super::mem_file::{MemFile, MemLock};
use crate::file::{
    DirEntry, DirLock, File, FileIdentity, FileSystem, IoMode, LockError, Space, Vfs, in_context,
};

/// Size of the file system while no limit is set, in bytes.
const SIZE: u64 = 1 << 40;

/// File system in memory that can return its state after a simulated power loss. Clones share one file
/// system.
///
/// For each file, it keeps the current data, the synced data, and the changes in between. For each directory,
/// it keeps the current names, the synced names, and the changes in between. From these,
/// [`crash_clone`](Self::crash_clone) makes a new file system, with a state that a real disk could have after
/// a power loss:
///
/// - A file's data and its name are independent. A synced file in an unsynced directory is lost. So is a
///   synced file in a synced directory, if the name of that directory is not synced in its parent.
/// - A rename or removal that was not synced may be undone.
/// - Synced data and names are never lost.
///
/// Unaligned direct I/O panics, although some real file systems allow it. So a mistake is found even on a
/// machine where direct I/O does not work.
///
/// Everything is deterministic. The parent of `/a` is `/`, which needs a sync like any other directory.
/// Relative paths also begin at `/`.
///
/// ```
/// use std::path::Path;
/// use kv_vfs::mem::Survival;
/// use kv_vfs::{IoMode, MemVfs, Vfs};
///
/// let disk = MemVfs::new();
/// let file = disk.create(Path::new("/a"), IoMode::Buffered)?;
/// file.write_at(b"data", 0)?;
/// file.sync_data()?;
/// assert!(disk.crash_clone(&Survival::Synced).files().is_empty()); // the name was not synced
/// disk.sync_dir(Path::new("/"))?;
/// assert_eq!(disk.crash_clone(&Survival::Synced).read_file(Path::new("/a"))?, b"data");
/// # Ok::<(), std::io::Error>(())
/// ```
#[derive(Clone, Debug)]
pub struct MemVfs {
    shared: Arc<SharedDisk>,
}

impl Default for MemVfs {
    fn default() -> Self {
        let (root_id, next_id) = (0, 1);
        let disk = SimulatedDisk::new(DirNode::new(root_id, Names::new()), next_id);
        let space = Arc::new(SimulatedSpace::new(SIZE));
        Self { shared: Arc::new(SharedDisk { disk: Mutex::new(disk), space }) }
    }
}

impl MemVfs {
    /// Creates an empty file system.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns the number of mutating operations so far (see [`OpKind::mutates`]).
    #[must_use]
    pub fn operations(&self) -> u64 {
        self.shared.disk.lock().done
    }

    /// Returns the latest successful mutating operations in order, at most 65,536. The last one has the
    /// number [`operations`](Self::operations).
    #[must_use]
    pub fn log(&self) -> Vec<Op> {
        self.shared.disk.lock().log.iter().cloned().collect()
    }

    /// Simulates a power loss before the `n`-th mutating operation from now on; 1 is the next one. This
    /// operation and all later ones fail with [`POWER_LOSS`](crate::mem::POWER_LOSS) and change nothing. Reads
    /// still work, so that the caller can end in an orderly way.
    pub fn stop_after(&self, n: u64) {
        let mut disk = self.shared.disk.lock();
        disk.off_after = Some(disk.done.saturating_add(n.saturating_sub(1)));
    }

    /// Returns true if the power is off: mutating operations fail from now on.
    #[must_use]
    pub fn is_off(&self) -> bool {
        self.shared.disk.lock().is_off()
    }

    /// Returns a copy of this file system, as a power loss at this moment would leave it. The copy counts its
    /// operations from 0, has power and no locks, and keeps the limit of [`set_space`](Self::set_space).
    #[must_use]
    pub fn crash_clone(&self, survival: &Survival) -> Self {
        crash_clone_of(&self.shared.disk.lock(), &self.shared.space, survival)
    }

    /// Returns a copy of this file system, as the next process would find it if this process were killed at
    /// this pending. All data is there, and unsynced changes are still unsynced.
    #[must_use]
    pub fn kill_clone(&self) -> Self {
        kill_clone_of(&self.shared.disk.lock(), &self.shared.space)
    }

    /// Sets a function that is called before each mutating operation that will succeed, on the thread of the
    /// operation. It replaces an earlier function. It must not use this file system, but only the [`PendingOperation`]
    /// that it gets.
    pub fn before_each(&self, call: impl FnMut(&PendingOperation<'_>) + Send + 'static) {
        self.shared.disk.lock().watch = Some(watch(&self.shared.space, call));
    }

    /// Removes the function that [`before_each`](Self::before_each) has set.
    pub fn unwatch(&self) {
        self.shared.disk.lock().watch = None;
    }

    /// Sets the free space: the number of bytes that files may use in addition. Growth beyond that fails with
    /// `StorageFull` and changes nothing. Removing a file frees its space when no handle is open and the
    /// removal is synced.
    pub fn set_space(&self, available: u64) {
        let space = &self.shared.space;
        space.set_limit(space.used().saturating_add(available));
    }

    /// Sets the number of files that can still be created. Deletions add to it.
    pub fn set_free_files(&self, free_files: u64) {
        self.shared.disk.lock().free_files = Some(free_files);
    }

    /// Sets the kind of file system that this one seems to be. Default: ext4 with a journal.
    pub fn set_file_system(&self, file_system: FileSystem) {
        self.shared.disk.lock().file_system = file_system;
    }

    /// Makes all later opens ignore [`IoMode::Direct`], as on a file system without direct I/O.
    pub fn refuse_direct(&self) {
        self.shared.disk.lock().refuses_direct = true;
    }

    /// Simulates a failed sync of the file: unsynced data can still be read, but counts as clean. No later
    /// sync writes it, and a power loss removes it.
    ///
    /// # Errors
    /// `NotFound`, `IsADirectory`.
    pub fn lose_unsynced(&self, path: &Path) -> io::Result<()> {
        self.with_disk("lose", path, |disk| {
            disk.find_file(path).map(|file| file.state.lock().unsynced.clear())
        })
    }

    /// Damages one byte of a file, both in the current and in the synced data: combines it with `xor` by
    /// exclusive or.
    ///
    /// # Errors
    /// `NotFound`; `InvalidInput` at or beyond the end of the file.
    pub fn corrupt(&self, path: &Path, offset: u64, xor: u8) -> io::Result<()> {
        let corrupt = || {
            let file = self.shared.disk.lock().find_file(path)?;
            let state = &mut *file.state.lock();
            if offset >= state.now.len() {
                return Err(io::ErrorKind::InvalidInput.into());
            }
            for content in [&mut state.now, &mut state.synced] {
                let mut byte = [0];
                if content.read(offset, &mut byte) == 1 {
                    content.write(offset, &byte.map(|byte| byte ^ xor));
                }
            }
            Ok(())
        };
        corrupt().map_err(|e| in_context("corrupt", path, e))
    }

    /// Returns the whole contents of a file.
    ///
    /// # Errors
    /// `NotFound`, `IsADirectory`.
    pub fn read_file(&self, path: &Path) -> io::Result<Vec<u8>> {
        let file = self.shared.disk.lock().find_file(path).map_err(|e| in_context("read", path, e))?;
        Ok(file.state.lock().now.to_bytes())
    }

    /// Creates a file, or replaces its data. The file and its directories count as synced. The call does not
    /// count as an operation, and does not check the space limit.
    ///
    /// # Errors
    /// `NotADirectory`, `IsADirectory`.
    pub fn write_file(&self, path: &Path, bytes: &[u8]) -> io::Result<()> {
        let mut disk = self.shared.disk.lock();
        let content = Content::from_bytes(bytes);
        let written = match disk.find_file(path) {
            Ok(file) => {
                file.replace(content);
                // `put_synced` counts this name again.
                file.state.lock().links -= 1;
                disk.put_synced(path, file)
            }
            Err(e) if e.kind() == io::ErrorKind::NotFound => {
                let file = FileNode::with_content(disk.take_id(), &self.shared.space, content);
                disk.put_synced(path, file)
            }
            Err(e) => Err(e),
        };
        written.map_err(|e| in_context("write", path, e))
    }

    /// Returns the paths of all files, sorted by directory.
    #[must_use]
    pub fn files(&self) -> Vec<PathBuf> {
        fn collect(dir: &DirNode, path: &Path, files: &mut Vec<PathBuf>) {
            for (name, node) in &dir.state.lock().now {
                match node {
                    Node::Dir(dir) => collect(dir, &path.join(name), files),
                    Node::File(_) => files.push(path.join(name)),
                }
            }
        }
        let mut files = Vec::new();
        collect(&self.shared.disk.lock().root, Path::new("/"), &mut files);
        files
    }

    fn handle(&self, path: &Path, file: Arc<FileNode>, mode: IoMode, writable: bool) -> Arc<dyn File> {
        let mode = if self.shared.disk.lock().refuses_direct { IoMode::Buffered } else { mode };
        Arc::new(MemFile { shared: self.shared.clone(), file, path: path.into(), mode, writable })
    }

    fn open_with(&self, path: &Path, mode: IoMode, writable: bool) -> io::Result<Arc<dyn File>> {
        let file = self.shared.disk.lock().find_file(path).map_err(|e| in_context("open", path, e))?;
        Ok(self.handle(path, file, mode, writable))
    }

    fn with_disk<T>(
        &self,
        op: &str,
        path: &Path,
        f: impl FnOnce(&mut SimulatedDisk) -> io::Result<T>,
    ) -> io::Result<T> {
        f(&mut self.shared.disk.lock()).map_err(|e| in_context(op, path, e))
    }
}

impl Vfs for MemVfs {
    fn create(&self, path: &Path, mode: IoMode) -> io::Result<Arc<dyn File>> {
        let file = self.with_disk("create", path, |disk| {
            let (dir, name) = disk.parent(path)?;
            if dir.get(&name).is_some() {
                return Err(io::ErrorKind::AlreadyExists.into());
            }
            if disk.free_files == Some(0) {
                return Err(io::ErrorKind::StorageFull.into());
            }
            disk.begin_named(OpKind::Create, path, None)?;
            disk.free_files = disk.free_files.map(|free| free - 1);
            let file = FileNode::new(disk.take_id(), &self.shared.space);
            file.state.lock().links = 1;
            dir.change(vec![(name, Some(Node::File(file.clone())))]);
            Ok(file)
        })?;
        let writable = true;
        Ok(self.handle(path, file, mode, writable))
    }

    fn open(&self, path: &Path, mode: IoMode) -> io::Result<Arc<dyn File>> {
        let writable = true;
        self.open_with(path, mode, writable)
    }

    fn open_read(&self, path: &Path, mode: IoMode) -> io::Result<Arc<dyn File>> {
        let writable = false;
        self.open_with(path, mode, writable)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.with_disk(&format!("rename {} to", from.display()), to, |disk| {
            let node = disk.find(from)?;
            let ((from_dir, from_name), (to_dir, to_name)) = (disk.parent(from)?, disk.parent(to)?);
            if matches!(node, Node::Dir(_)) && names(to)?.starts_with(&names(from)?) {
                return Err(io::ErrorKind::InvalidInput.into());
            }
            let replaced = match (&node, to_dir.get(&to_name)) {
                (_, None) => None,
                // Both are names of one file. POSIX demands that nothing happens then.
                (Node::File(file), Some(Node::File(other))) if Arc::ptr_eq(file, &other) => return Ok(()),
                (Node::File(_), Some(Node::File(other))) => Some(other),
                (Node::File(_), Some(Node::Dir(_))) => return Err(io::ErrorKind::IsADirectory.into()),
                (Node::Dir(_), Some(Node::File(_))) => return Err(io::ErrorKind::NotADirectory.into()),
                (Node::Dir(_), Some(Node::Dir(dir))) if dir.state.lock().now.is_empty() => None,
                (Node::Dir(_), Some(Node::Dir(_))) => return Err(io::ErrorKind::DirectoryNotEmpty.into()),
            };
            disk.begin_named(OpKind::Rename, from, Some(to))?;
            if let Some(replaced) = replaced {
                replaced.state.lock().links -= 1;
            }
            if Arc::ptr_eq(&from_dir, &to_dir) {
                to_dir.change(vec![(from_name, None), (to_name, Some(node))]);
            } else {
                to_dir.change(vec![(to_name, Some(node))]);
                from_dir.change(vec![(from_name, None)]);
            }
            Ok(())
        })
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.with_disk("remove", path, |disk| {
            let file = disk.find_file(path)?;
            let (dir, name) = disk.parent(path)?;
            disk.begin_named(OpKind::Remove, path, None)?;
            let mut state = file.state.lock();
            state.links -= 1;
            if state.links == 0 {
                disk.free_files = disk.free_files.map(|free| free + 1);
            }
            drop(state);
            dir.change(vec![(name, None)]);
            Ok(())
        })
    }

    fn hard_link(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.with_disk(&format!("link {} to", from.display()), to, |disk| {
            let file = disk.find_file(from)?;
            let (dir, name) = disk.parent(to)?;
            if dir.get(&name).is_some() {
                return Err(io::ErrorKind::AlreadyExists.into());
            }
            disk.begin_named(OpKind::Link, from, Some(to))?;
            file.state.lock().links += 1;
            dir.change(vec![(name, Some(Node::File(file)))]);
            Ok(())
        })
    }

    fn link_count(&self, path: &Path) -> io::Result<u64> {
        let file = self.with_disk("stat", path, |disk| disk.find_file(path))?;
        Ok(file.state.lock().links)
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        self.with_disk("create directory", path, |disk| {
            let mut dir = disk.root.clone();
            let mut reached = PathBuf::from("/");
            for name in names(path)? {
                reached.push(&name);
                dir = match dir.get(&name) {
                    Some(Node::Dir(next)) => next,
                    Some(Node::File(_)) => return Err(io::ErrorKind::NotADirectory.into()),
                    None => {
                        disk.begin_named(OpKind::CreateDir, &reached, None)?;
                        let next = DirNode::new(disk.take_id(), Names::new());
                        dir.change(vec![(name, Some(Node::Dir(next.clone())))]);
                        next
                    }
                };
            }
            Ok(())
        })
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<DirEntry>> {
        let dir = self.with_disk("list", dir, |disk| disk.find_dir(dir))?;
        let entry = |(name, node): (&String, &Node)| match node {
            Node::Dir(_) => DirEntry { name: name.clone(), is_dir: true, len: 0, disk_bytes: 0 },
            Node::File(file) => {
                let len = file.state.lock().now.len();
                DirEntry { name: name.clone(), is_dir: false, len, disk_bytes: len }
            }
        };
        Ok(dir.state.lock().now.iter().map(entry).collect())
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        self.with_disk("stat", path, |disk| match disk.find(path) {
            Ok(_) => Ok(true),
            Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(false),
            Err(e) => Err(e),
        })
    }

    fn permissions(&self, path: &Path) -> io::Result<u32> {
        self.with_disk("stat", path, |disk| match disk.find(path)? {
            Node::Dir(_) => Ok(0o700),
            Node::File(_) => Ok(0o600),
        })
    }

    fn identity(&self, path: &Path) -> io::Result<FileIdentity> {
        self.with_disk("stat", path, |disk| match disk.find(path)? {
            Node::File(file) => Ok(FileIdentity { inode: Some(file.id), born_ns: None }),
            Node::Dir(_) => Ok(FileIdentity::default()),
        })
    }

    fn device(&self, _path: &Path) -> io::Result<Option<u64>> {
        Ok(Some(Arc::as_ptr(&self.shared).addr() as u64))
    }

    fn file_system(&self, _path: &Path) -> FileSystem {
        self.shared.disk.lock().file_system
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        self.with_disk("sync directory", dir, |disk| {
            let found = disk.find_dir(dir)?;
            disk.begin_named(OpKind::SyncDir, dir, None)?;
            found.sync();
            Ok(())
        })
    }

    fn lock(&self, path: &Path, holder: &str) -> Result<Box<dyn DirLock>, LockError> {
        let lock = {
            let mut disk = self.shared.disk.lock();
            // `d/LOCK` and `/d/LOCK` are the same file.
            let path = PathBuf::from_iter(names(path).map_err(|e| in_context("lock", path, e))?);
            if let Some(holder) = disk.locks.get(&path) {
                return Err(LockError::Held { holder: holder.clone() });
            }
            disk.locks.insert(path.clone(), holder.to_string());
            MemLock { shared: self.shared.clone(), path }
        };
        let file = match self.create(path, IoMode::Buffered) {
            Err(e) if e.kind() == io::ErrorKind::AlreadyExists => self.open(path, IoMode::Buffered)?,
            created => created?,
        };
        file.set_len(0)?;
        file.write_at(holder.as_bytes(), 0)?;
        Ok(Box::new(lock))
    }

    fn space(&self, dir: &Path) -> io::Result<Space> {
        self.with_disk("statvfs", dir, |disk| disk.find(dir).map(|_| ()))?;
        let total = self.shared.space.limit();
        Ok(Space { available: total.saturating_sub(self.shared.space.used()), total })
    }

    fn free_files(&self, _: &Path) -> io::Result<Option<u64>> {
        Ok(self.shared.disk.lock().free_files)
    }
}

/// The disk just before a mutating operation. This is also its state just after the previous one.
pub struct PendingOperation<'a> {
    disk: &'a SimulatedDisk,
    space: &'a Arc<SimulatedSpace>,
    op: &'a Op,
}

impl PendingOperation<'_> {
    /// Returns the number of the operation that will be done next, from 1.
    #[must_use]
    pub fn number(&self) -> u64 {
        self.disk.done + 1
    }

    /// Returns the operation that will be done next.
    #[must_use]
    pub fn op(&self) -> &Op {
        self.op
    }

    /// [`MemVfs::crash_clone`] before this operation.
    #[must_use]
    pub fn crash_clone(&self, survival: &Survival) -> MemVfs {
        crash_clone_of(self.disk, self.space, survival)
    }

    /// [`MemVfs::kill_clone`] before this operation.
    #[must_use]
    pub fn kill_clone(&self) -> MemVfs {
        kill_clone_of(self.disk, self.space)
    }
}

/// Copies the disk as it would be after a power loss.
fn crash_clone_of(disk: &SimulatedDisk, space: &Arc<SimulatedSpace>, survival: &Survival) -> MemVfs {
    with_tree(disk, space, |space| survivors(disk, *survival, space))
}

/// Copies the disk as it would be after a kill of the process.
fn kill_clone_of(disk: &SimulatedDisk, space: &Arc<SimulatedSpace>) -> MemVfs {
    with_tree(disk, space, |space| fork(&disk.root, space))
}

/// Creates a file system with the settings of `disk`. `copy_tree` makes its tree, whose files use the given
/// [`SimulatedSpace`].
fn with_tree(
    disk: &SimulatedDisk,
    space: &SimulatedSpace,
    copy_tree: impl FnOnce(&Arc<SimulatedSpace>) -> Arc<DirNode>,
) -> MemVfs {
    let space = Arc::new(SimulatedSpace::new(space.limit()));
    let root = copy_tree(&space);
    let SimulatedDisk { refuses_direct, file_system, free_files, .. } = *disk;
    let disk =
        SimulatedDisk { refuses_direct, file_system, free_files, ..SimulatedDisk::new(root, disk.next_id) };
    MemVfs { shared: Arc::new(SharedDisk { disk: Mutex::new(disk), space }) }
}

/// Returns an [`Observer`] that passes the state of the disk to `call`.
fn watch(
    space: &Arc<SimulatedSpace>,
    mut call: impl FnMut(&PendingOperation<'_>) + Send + 'static,
) -> Observer {
    let space = space.clone();
    Observer(Box::new(move |disk, op| call(&PendingOperation { disk, space: &space, op })))
}

#[cfg(test)]
#[path = "mem_tests.rs"]
mod tests;
