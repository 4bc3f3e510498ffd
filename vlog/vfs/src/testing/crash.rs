//! State of the file system in memory after a power loss, or after a kill of the process.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::content::{Content, FileChange};
use super::disk::{
    DirChange, DirNode, FileNode, FileState, Names, Node, SimulatedDisk, SimulatedSpace, apply,
};
use crate::encoding::split_mix64;

/// Size in bytes of the smallest part of a write that can survive without the rest.
const SECTOR: usize = 512;

/// Model of a power loss: selects the unsynced changes that survive.
///
/// Synced changes always survive. Files and directories are independent of each other: the order of changes
/// to different files is not kept, nor is the order between a file's data and its name. The same seed selects
/// the same changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Survival {
    /// No unsynced change survives.
    Synced,
    /// All changes survive.
    Everything,
    /// All names survive. Of each file, the data changes up to a random one survive, in order. If the next
    /// change is a write, a part of it survives, too: up to a random multiple of `sector` in the file.
    Torn {
        /// Bytes that the device writes in one piece: 512 or 4096.
        sector: usize,
        /// Seed of the random choices.
        seed: u64,
    },
    /// All names survive, and of each file any subset of its data changes. Every 512-byte sector of a write,
    /// and every change of the length, survives or not on its own. If a write is lost, its range has the old
    /// data, or zeroes if there was none. The surviving changes determine the length of the file.
    Subset {
        /// Seed of the random choices.
        seed: u64,
    },
    /// All data survives. Of each directory, the changes of its names up to a random one survive, in order. A
    /// rename between two directories is one change in each.
    NamesLost {
        /// Seed of the random choices.
        seed: u64,
    },
    /// All data survives, and of each directory any subset of its name changes, because a file system need
    /// not keep their order.
    NamesSubset {
        /// Seed of the random choices.
        seed: u64,
    },
}

/// Copies the tree of the disk as it is after a power loss.
pub(super) fn survivors(
    disk: &SimulatedDisk,
    survival: Survival,
    space: &Arc<SimulatedSpace>,
) -> Arc<DirNode> {
    let mut copy = TreeCopy { survival, space, files: BTreeMap::new(), dirs: BTreeSet::new() };
    copy.dir(&disk.root)
}

struct TreeCopy<'a> {
    survival: Survival,
    space: &'a Arc<SimulatedSpace>,
    /// Files that are copied already, by id. So a file with two names stays one file.
    files: BTreeMap<u64, Arc<FileNode>>,
    /// Ids of directories that are copied already. If both the old and the new name of a directory survive,
    /// only the first one is kept: a directory with two names could make a cycle.
    dirs: BTreeSet<u64>,
}

impl TreeCopy<'_> {
    fn dir(&mut self, dir: &DirNode) -> Arc<DirNode> {
        self.dirs.insert(dir.id);
        let mut names = Names::new();
        for (name, node) in surviving_names(dir, self.survival) {
            let node = match node {
                Node::File(file) => Node::File(self.file(&file)),
                Node::Dir(dir) if self.dirs.contains(&dir.id) => continue,
                Node::Dir(dir) => Node::Dir(self.dir(&dir)),
            };
            names.insert(name, node);
        }
        DirNode::new(dir.id, names)
    }

    fn file(&mut self, file: &FileNode) -> Arc<FileNode> {
        let make = || {
            let content = surviving_content(file.id, &file.state.lock(), self.survival);
            FileNode::with_content(file.id, self.space, content)
        };
        let copy = self.files.entry(file.id).or_insert_with(make);
        copy.state.lock().links += 1;
        copy.clone()
    }
}

fn surviving_names(dir: &DirNode, survival: Survival) -> Names {
    let state = dir.state.lock();
    match survival {
        Survival::Synced => state.synced.clone(),
        Survival::Everything | Survival::Torn { .. } | Survival::Subset { .. } => state.now.clone(),
        Survival::NamesLost { seed } => {
            let kept = Rng::new(seed, dir.id).up_to(state.unsynced.len());
            let mut names = state.synced.clone();
            state.unsynced.iter().take(kept).for_each(|change| apply(&mut names, change));
            names
        }
        Survival::NamesSubset { seed } => {
            let (mut rng, mut names) = (Rng::new(seed, dir.id), state.synced.clone());
            let survives = |_: &&DirChange| rng.up_to(1) == 0; // with a probability of 1/2
            state.unsynced.iter().filter(survives).for_each(|change| apply(&mut names, change));
            names
        }
    }
}

fn surviving_content(id: u64, state: &FileState, survival: Survival) -> Content {
    match survival {
        Survival::Synced => state.synced.clone(),
        Survival::Everything | Survival::NamesLost { .. } | Survival::NamesSubset { .. } => state.now.clone(),
        Survival::Torn { sector, seed } => torn(state, sector, Rng::new(seed, id)),
        Survival::Subset { seed } => subset(state, Rng::new(seed, id)),
    }
}

fn torn(state: &FileState, sector: usize, mut rng: Rng) -> Content {
    let mut content = state.synced.clone();
    let whole_changes = rng.up_to(state.unsynced.len());
    state.unsynced.iter().take(whole_changes).for_each(|change| content.apply(change));
    if let Some(FileChange::Write { offset, bytes }) = state.unsynced.get(whole_changes) {
        let sectors: Vec<_> = sectors(*offset, bytes, sector).collect();
        let kept = rng.up_to(sectors.len().saturating_sub(1));
        sectors.iter().take(kept).for_each(|(at, part)| content.write(*at, part));
    }
    content
}

fn subset(state: &FileState, mut rng: Rng) -> Content {
    let mut content = state.synced.clone();
    // The share of lost changes is random, too: 1/8 to 7/8. So there are also crashes in which only one of
    // many changes is lost, or only one survives.
    let lost_eighths = 1 + rng.up_to(6);
    let mut survives = || rng.up_to(7) >= lost_eighths;
    for change in &state.unsynced {
        match change {
            FileChange::SetLen(len) if survives() => content.set_len(*len),
            FileChange::SetLen(_) => {}
            FileChange::Write { offset, bytes } => {
                for (at, part) in sectors(*offset, bytes, SECTOR) {
                    if survives() {
                        content.write(at, part);
                    }
                }
            }
        }
    }
    content
}

/// Cuts a write at the multiples of `sector` in the file. Returns the parts with their offsets.
fn sectors(offset: u64, bytes: &[u8], sector: usize) -> impl Iterator<Item = (u64, &[u8])> {
    let to_border = sector - (offset % sector as u64) as usize;
    let (head, rest) = bytes.split_at(to_border.min(bytes.len()));
    let head = Some((offset, head)).filter(|(_, head)| !head.is_empty());
    let after = offset + to_border as u64;
    let rest = rest.chunks(sector).enumerate();
    head.into_iter().chain(rest.map(move |(n, part)| (after + (n * sector) as u64, part)))
}

/// Copies the tree below a directory as it is after a kill of the process: the copy has the same synced state and the
/// same unsynced changes.
pub(super) fn fork(root: &DirNode, space: &Arc<SimulatedSpace>) -> Arc<DirNode> {
    Fork { space, files: BTreeMap::new(), dirs: BTreeMap::new() }.dir(root)
}

struct Fork<'a> {
    space: &'a Arc<SimulatedSpace>,
    /// Files that are copied already, by id. So all names of a file, old and new, lead to the same copy.
    files: BTreeMap<u64, Arc<FileNode>>,
    /// Directories that are copied already, or are being copied, by id.
    dirs: BTreeMap<u64, Arc<DirNode>>,
}

impl Fork<'_> {
    fn dir(&mut self, dir: &DirNode) -> Arc<DirNode> {
        if let Some(copy) = self.dirs.get(&dir.id) {
            return copy.clone();
        }
        let copy = DirNode::new(dir.id, Names::new());
        self.dirs.insert(dir.id, copy.clone());
        let old = dir.state.lock();
        let mut copy_names =
            |names: &Names| names.iter().map(|(name, node)| (name.clone(), self.node(node))).collect();
        let (now, synced) = (copy_names(&old.now), copy_names(&old.synced));
        let mut copy_change = |change: &DirChange| {
            change
                .iter()
                .map(|(name, node)| (name.clone(), node.as_ref().map(|node| self.node(node))))
                .collect()
        };
        let unsynced = old.unsynced.iter().map(&mut copy_change).collect();
        let mut state = copy.state.lock();
        (state.now, state.synced, state.unsynced) = (now, synced, unsynced);
        drop(state);
        copy
    }

    fn node(&mut self, node: &Node) -> Node {
        match node {
            Node::Dir(dir) => Node::Dir(self.dir(dir)),
            Node::File(file) => Node::File(self.file(file)),
        }
    }

    fn file(&mut self, file: &FileNode) -> Arc<FileNode> {
        let space = self.space;
        self.files.entry(file.id).or_insert_with(|| file.fork(space)).clone()
    }
}

/// Random generator whose numbers depend only on its seed and its stream.
#[derive(Debug)]
struct Rng(u64);

impl Rng {
    /// Creates a generator. Two streams with the same seed yield different numbers. With one stream for each
    /// file, what a file loses in a simulated power loss does not depend on which other files exist.
    fn new(seed: u64, stream: u64) -> Self {
        let mut rng = Self(seed);
        rng.0 = split_mix64(&mut rng.0) ^ stream;
        rng.0 = split_mix64(&mut rng.0);
        rng
    }

    /// Returns a number from 0 to `end` inclusive. Low numbers are slightly more likely than high ones, which
    /// does not matter here.
    fn up_to(&mut self, end: usize) -> usize {
        match (end as u64).checked_add(1) {
            Some(n) => (split_mix64(&mut self.0) % n) as usize,
            None => split_mix64(&mut self.0) as usize,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writes_are_cut_at_the_borders_of_sectors() {
        let bytes = [1; 1000];
        let cut = |offset, len: usize| {
            sectors(offset, &bytes[..len], 512).map(|(at, part)| (at, part.len())).collect::<Vec<_>>()
        };
        assert_eq!(cut(0, 1000), [(0, 512), (512, 488)]);
        assert_eq!(cut(500, 1000), [(500, 12), (512, 512), (1024, 476)]);
        assert_eq!(cut(500, 12), [(500, 12)]);
        assert_eq!(cut(500, 5), [(500, 5)]);
        assert_eq!(cut(512, 0), []);
    }

    #[test]
    fn numbers_depend_on_seed_and_stream_alone() {
        let draw = |seed, stream| {
            let mut rng = Rng::new(seed, stream);
            (0..20).map(|_| rng.up_to(9)).collect::<Vec<_>>()
        };
        assert_eq!(draw(1, 2), draw(1, 2));
        assert_ne!(draw(1, 2), draw(2, 1));
        assert_ne!(draw(1, 2), draw(1, 3));
        assert!(draw(1, 2).iter().all(|n| *n <= 9));
    }
}
