//! Tree of the file system in memory. Each file and directory has its current state, its synced state, and the
//! changes in between.

use std::collections::{BTreeMap, VecDeque};
use std::fmt::{self, Debug};
use std::io;
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

use super::content::{Content, FileChange};
use super::fault::OpKind;
use crate::file::FileSystem;

/// Error kind of all mutating operations after a simulated power loss (see
/// [`MemVfs::stop_after`](crate::MemVfs::stop_after)). No real file system returns this kind.
pub const POWER_LOSS: io::ErrorKind = io::ErrorKind::HostUnreachable;

/// A mutating operation that [`MemVfs`](crate::MemVfs) has done, or will do next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Op {
    /// Kind of operation.
    pub kind: OpKind,
    /// File or directory; for `Rename` and `Link`, the old name.
    pub path: PathBuf,
    /// The new name for `Rename` and `Link`, else `None`.
    pub to: Option<PathBuf>,
    /// Offset in the file for `Write`, else 0.
    pub offset: u64,
    /// Number of bytes for `Write`, requested length for `SetLen` and `Preallocate`, else 0.
    pub len: u64,
}

/// Maximum number of operations in the log. Without a limit, long simulations would need too much memory.
const LOG_MAX: usize = 1 << 16;

/// State that all clones of a file system and its open files share.
#[derive(Debug)]
pub(super) struct SharedDisk {
    /// Held for the whole of each mutating operation. Taken before the lock of any file or directory.
    pub(super) disk: Mutex<SimulatedDisk>,
    pub(super) space: Arc<SimulatedSpace>,
}

#[derive(Debug)]
pub(super) struct SimulatedDisk {
    pub(super) root: Arc<DirNode>,
    pub(super) next_id: u64,
    /// Number of completed mutating operations.
    pub(super) done: u64,
    /// Number of operations after which the power is off.
    pub(super) off_after: Option<u64>,
    pub(super) log: VecDeque<Op>,
    /// Called before each mutating operation.
    pub(super) watch: Option<Observer>,
    /// Holder of each lock file.
    pub(super) locks: BTreeMap<PathBuf, String>,
    /// True if there is no direct I/O.
    pub(super) refuses_direct: bool,
    /// Number of files that can still be created; `None`: no limit.
    pub(super) free_files: Option<u64>,
    pub(super) file_system: FileSystem,
}

type BeforeOp = dyn FnMut(&SimulatedDisk, &Op) + Send;

/// Function that is called before each mutating operation.
pub(super) struct Observer(pub Box<BeforeOp>);

impl fmt::Debug for Observer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Observer")
    }
}

impl SimulatedDisk {
    pub(super) fn new(root: Arc<DirNode>, next_id: u64) -> Self {
        Self {
            root,
            next_id,
            done: 0,
            off_after: None,
            log: VecDeque::new(),
            watch: None,
            locks: BTreeMap::new(),
            refuses_direct: false,
            free_files: None,
            // Here the log writes zeroes ahead, so simulations include them.
            file_system: FileSystem::Ext4WithJournal,
        }
    }

    pub(super) fn is_off(&self) -> bool {
        self.off_after.is_some_and(|end| self.done >= end)
    }

    /// Counts and logs a mutating operation that will succeed. Fails if the power is off.
    pub(super) fn begin(&mut self, op: Op) -> io::Result<()> {
        if self.is_off() {
            return Err(io::Error::new(POWER_LOSS, "the machine is off"));
        }
        if let Some(mut watch) = self.watch.take() {
            (watch.0)(self, &op);
            self.watch = Some(watch);
        }
        self.done += 1;
        if self.log.len() == LOG_MAX {
            self.log.pop_front();
        }
        self.log.push_back(op);
        Ok(())
    }

    /// [`Self::begin`] for an operation on names.
    pub(super) fn begin_named(&mut self, kind: OpKind, path: &Path, to: Option<&Path>) -> io::Result<()> {
        self.begin(Op { kind, path: path.into(), to: to.map(Into::into), offset: 0, len: 0 })
    }

    pub(super) fn take_id(&mut self) -> u64 {
        self.next_id += 1;
        self.next_id - 1
    }

    pub(super) fn find(&self, path: &Path) -> io::Result<Node> {
        let mut node = Node::Dir(self.root.clone());
        for name in names(path)? {
            let Node::Dir(dir) = node else { return Err(io::ErrorKind::NotADirectory.into()) };
            node = dir.get(&name).ok_or(io::ErrorKind::NotFound)?;
        }
        Ok(node)
    }

    pub(super) fn find_dir(&self, path: &Path) -> io::Result<Arc<DirNode>> {
        match self.find(path)? {
            Node::Dir(dir) => Ok(dir),
            Node::File(_) => Err(io::ErrorKind::NotADirectory.into()),
        }
    }

    pub(super) fn find_file(&self, path: &Path) -> io::Result<Arc<FileNode>> {
        match self.find(path)? {
            Node::File(file) => Ok(file),
            Node::Dir(_) => Err(io::ErrorKind::IsADirectory.into()),
        }
    }

    /// Returns the parent directory of a path, and the path's name in it. The path itself need not exist.
    pub(super) fn parent(&self, path: &Path) -> io::Result<(Arc<DirNode>, String)> {
        let name = names(path)?.pop().ok_or(io::ErrorKind::InvalidInput)?;
        let dir = path.parent().ok_or(io::ErrorKind::InvalidInput)?;
        Ok((self.find_dir(dir)?, name))
    }

    /// Gives a file the name `path`, and creates missing directories. All these names count as synced, and
    /// nothing counts as an operation.
    pub(super) fn put_synced(&mut self, path: &Path, file: Arc<FileNode>) -> io::Result<()> {
        let mut names = names(path)?;
        let last = names.pop().ok_or(io::ErrorKind::InvalidInput)?;
        let mut dir = self.root.clone();
        for name in names {
            let node =
                dir.get(&name).unwrap_or_else(|| Node::Dir(DirNode::new(self.take_id(), Names::new())));
            dir.set_synced(&name, &node);
            let Node::Dir(next) = node else { return Err(io::ErrorKind::NotADirectory.into()) };
            dir = next;
        }
        file.state.lock().links += 1;
        dir.set_synced(&last, &Node::File(file));
        Ok(())
    }
}

/// Returns the components of a path. Relative paths begin at the root, too.
pub(super) fn names(path: &Path) -> io::Result<Vec<String>> {
    let name = |component: Component<'_>| match component {
        Component::Normal(name) => Some(Ok(name.to_string_lossy().into_owned())),
        Component::RootDir | Component::CurDir => None,
        Component::ParentDir | Component::Prefix(_) => {
            Some(Err(io::Error::new(io::ErrorKind::InvalidInput, "`..` is not resolved here")))
        }
    };
    path.components().filter_map(name).collect()
}

/// SimulatedDisk space that all files together use, and its limit.
#[derive(Debug)]
pub(super) struct SimulatedSpace {
    used: AtomicU64,
    limit: AtomicU64,
}

impl SimulatedSpace {
    pub(super) fn new(limit: u64) -> Self {
        Self { used: AtomicU64::new(0), limit: AtomicU64::new(limit) }
    }

    pub(super) fn used(&self) -> u64 {
        self.used.load(Ordering::SeqCst)
    }

    pub(super) fn limit(&self) -> u64 {
        self.limit.load(Ordering::SeqCst)
    }

    pub(super) fn set_limit(&self, limit: u64) {
        self.limit.store(limit, Ordering::SeqCst);
    }

    fn available(&self) -> u64 {
        self.limit().saturating_sub(self.used())
    }
}

/// Data of a file, independent of its names. It exists as long as a name, an unsynced change of a name, or an
/// open file refers to it.
pub(super) struct FileNode {
    pub(super) id: u64,
    pub(super) state: Mutex<FileState>,
    space: Arc<SimulatedSpace>,
}

#[derive(Debug, Default)]
pub(super) struct FileState {
    pub(super) now: Content,
    pub(super) synced: Content,
    /// Changes since the last sync. Invariant: applied to `synced`, they result in `now`, unless
    /// [`super::mem::MemVfs::lose_unsynced`] has removed some.
    pub(super) unsynced: Vec<FileChange>,
    /// Number of current names.
    pub(super) links: u64,
    /// Preallocated bytes, from the start of the file.
    reserved: u64,
    /// SimulatedDisk space that the file uses. Invariant: the larger of its length and `reserved`.
    charged: u64,
}

impl FileNode {
    pub(super) fn new(id: u64, space: &Arc<SimulatedSpace>) -> Arc<Self> {
        Self::with_content(id, space, Content::default())
    }

    /// Makes a file with synced content, without a check of the space limit.
    pub(super) fn with_content(id: u64, space: &Arc<SimulatedSpace>, content: Content) -> Arc<Self> {
        let file = Arc::new(Self { id, state: Mutex::default(), space: space.clone() });
        file.replace(content);
        file
    }

    /// Copies the file to another file system. Its unsynced changes stay unsynced.
    pub(super) fn fork(&self, space: &Arc<SimulatedSpace>) -> Arc<Self> {
        let old = self.state.lock();
        let (reserved, links, unsynced) = (old.reserved, old.links, old.unsynced.clone());
        let state = FileState {
            now: old.now.clone(),
            synced: old.synced.clone(),
            unsynced,
            links,
            reserved,
            charged: 0,
        };
        let file = Arc::new(Self { id: self.id, state: Mutex::new(state), space: space.clone() });
        file.charge(&mut file.state.lock(), old.charged);
        file
    }

    /// Replaces the contents. The new contents count as synced.
    pub(super) fn replace(&self, content: Content) {
        let state = &mut *self.state.lock();
        state.unsynced.clear();
        state.synced = content.clone();
        state.now = content;
        self.charge(state, state.now.len().max(state.reserved));
    }

    /// Fails with `StorageFull` if the disk has no space for a length of `len` bytes.
    pub(super) fn check_space(&self, len: u64) -> io::Result<()> {
        let growth = len.saturating_sub(self.state.lock().charged);
        if growth > self.space.available() {
            return Err(io::Error::new(io::ErrorKind::StorageFull, "no space left on the simulated disk"));
        }
        Ok(())
    }

    pub(super) fn change(&self, change: FileChange) {
        let state = &mut *self.state.lock();
        state.now.apply(&change);
        if let FileChange::SetLen(len) = change {
            state.reserved = state.reserved.min(len);
        }
        state.unsynced.push(change);
        self.charge(state, state.now.len().max(state.reserved));
    }

    pub(super) fn reserve(&self, len: u64) {
        let state = &mut *self.state.lock();
        state.reserved = state.reserved.max(len);
        self.charge(state, state.now.len().max(state.reserved));
    }

    pub(super) fn sync(&self) {
        let FileState { now, synced, unsynced, .. } = &mut *self.state.lock();
        // Copies only the changed pages: a copy of `now` would take time for every page of a large file.
        // `adopt` copies a page as it is after all changes. If a `SetLen` then clears bytes that a later
        // write has set, the page is copied again for that write.
        for change in unsynced.drain(..) {
            match change {
                FileChange::Write { offset, bytes } => synced.adopt(now, offset, bytes.len()),
                FileChange::SetLen(len) => synced.set_len(len),
            }
        }
        synced.set_len(now.len());
    }

    /// Sets the disk space that the file uses, and changes the total of all files accordingly.
    fn charge(&self, state: &mut FileState, bytes: u64) {
        // If the file has shrunk, the difference is negative and wraps around, and so does the sum. The
        // result is right, because a file never frees more than it has used.
        self.space.used.fetch_add(bytes.wrapping_sub(state.charged), Ordering::SeqCst);
        state.charged = bytes;
    }
}

impl Drop for FileNode {
    fn drop(&mut self) {
        self.space.used.fetch_sub(self.state.get_mut().charged, Ordering::SeqCst);
    }
}

impl Debug for FileNode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let state = self.state.lock();
        let (len, unsynced) = (state.now.len(), state.unsynced.len());
        f.debug_struct("FileNode")
            .field("id", &self.id)
            .field("len", &len)
            .field("unsynced", &unsynced)
            .finish()
    }
}

/// File or directory behind a name.
#[derive(Clone, Debug)]
pub(super) enum Node {
    Dir(Arc<DirNode>),
    File(Arc<FileNode>),
}

pub(super) type Names = BTreeMap<String, Node>;

/// Names that one operation sets (`Some`) and removes (`None`).
pub(super) type DirChange = Vec<(String, Option<Node>)>;

#[derive(Debug)]
pub(super) struct DirNode {
    pub(super) id: u64,
    pub(super) state: Mutex<DirState>,
}

#[derive(Debug, Default)]
pub(super) struct DirState {
    pub(super) now: Names,
    pub(super) synced: Names,
    /// Changes since the last sync. Invariant: applied to `synced`, they result in `now`.
    pub(super) unsynced: Vec<DirChange>,
}

/// Applies a change to names.
pub(super) fn apply(names: &mut Names, change: &DirChange) {
    for (name, node) in change {
        match node {
            Some(node) => names.insert(name.clone(), node.clone()),
            None => names.remove(name),
        };
    }
}

impl DirNode {
    /// Creates a directory with these names, which count as synced.
    pub(super) fn new(id: u64, names: Names) -> Arc<Self> {
        let state = DirState { now: names.clone(), synced: names, unsynced: Vec::new() };
        Arc::new(Self { id, state: Mutex::new(state) })
    }

    pub(super) fn get(&self, name: &str) -> Option<Node> {
        self.state.lock().now.get(name).cloned()
    }

    pub(super) fn change(&self, change: DirChange) {
        let state = &mut *self.state.lock();
        apply(&mut state.now, &change);
        state.unsynced.push(change);
    }

    /// Sets a name, which counts as synced.
    pub(super) fn set_synced(&self, name: &str, node: &Node) {
        let state = &mut *self.state.lock();
        state.now.insert(name.to_string(), node.clone());
        state.synced.insert(name.to_string(), node.clone());
        // Removes earlier changes of this name. Otherwise they could undo this one in a crash.
        state.unsynced.iter_mut().for_each(|change| change.retain(|(changed, _)| changed != name));
    }

    pub(super) fn sync(&self) {
        let state = &mut *self.state.lock();
        for change in state.unsynced.drain(..) {
            apply(&mut state.synced, &change);
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn change() -> impl Strategy<Value = FileChange> {
        prop_oneof![
            3 => (0..20_000u64, prop::collection::vec(1..255u8, 1..9000))
                .prop_map(|(offset, bytes)| FileChange::Write { offset, bytes }),
            1 => (0..30_000u64).prop_map(FileChange::SetLen),
        ]
    }

    fn change_of_any_bytes() -> impl Strategy<Value = FileChange> {
        prop_oneof![
            (0..12_000u64, prop::collection::vec(any::<u8>(), 0..9000))
                .prop_map(|(offset, bytes)| FileChange::Write { offset, bytes }),
            (0..20_000u64).prop_map(FileChange::SetLen),
        ]
    }

    fn apply_to_bytes(change: &FileChange, model: &mut Vec<u8>) {
        match change {
            FileChange::Write { bytes, .. } if bytes.is_empty() => {}
            FileChange::Write { offset, bytes } => {
                let end = *offset as usize + bytes.len();
                model.resize(model.len().max(end), 0);
                model[*offset as usize..end].copy_from_slice(bytes);
            }
            FileChange::SetLen(len) => model.resize(*len as usize, 0),
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]
        #[test]
        fn a_sync_makes_all_changes_durable(
            batches in prop::collection::vec(prop::collection::vec(change(), 0..6), 1..5),
        ) {
            let space = Arc::new(SimulatedSpace::new(u64::MAX));
            let file = FileNode::new(1, &space);
            for changes in batches {
                let before = file.state.lock().now.to_bytes();
                changes.into_iter().for_each(|change| file.change(change));
                prop_assert_eq!(file.state.lock().synced.to_bytes(), before, "durable before the sync");
                file.sync();
                let state = &mut *file.state.lock();
                prop_assert_eq!(state.synced.to_bytes(), state.now.to_bytes());
                // Bytes that `SetLen` has cut off must be zero when the file grows again.
                let (mut synced, mut now) = (state.synced.clone(), state.now.clone());
                synced.set_len(40_000);
                now.set_len(40_000);
                prop_assert_eq!(synced.to_bytes(), now.to_bytes());
                prop_assert_eq!(space.used(), state.now.len());
            }
            drop(file);
            prop_assert_eq!(space.used(), 0);
        }

        #[test]
        fn content_behaves_as_a_vector_of_bytes(
            changes in prop::collection::vec(change_of_any_bytes(), 0..12),
            from in 0..20_000u64,
            want in 0..9000usize,
        ) {
            let (mut content, mut model) = (Content::default(), Vec::new());
            for change in &changes {
                content.apply(change);
                apply_to_bytes(change, &mut model);
                prop_assert_eq!(&content.to_bytes(), &model);
            }
            let mut buf = vec![1; want];
            let got = content.read(from, &mut buf);
            let start = (from as usize).min(model.len());
            prop_assert_eq!(&buf[..got], &model[start..(start + want).min(model.len())]);
        }
    }
}
