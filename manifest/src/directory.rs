//! Compares the state with the files in the directory, and distinguishes the directory from its copies.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;

use kv_vfs::{FileIdentity, Vfs};

use crate::error::ManifestError;
use crate::files;
use crate::names::{self, FileName, segment_name, stub_name, table_name};
use crate::state::ManifestState;

/// A file that contradicts the state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// Name of the file.
    pub file: String,
    /// Description of the contradiction, for the operator.
    pub why: String,
}

/// Result of comparing a data directory with its manifest.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CrossCheck {
    /// Files that the manifest does not name: tables, segments, old manifests, temporary files and partly
    /// deleted files. A crash leaves a new file behind if its change-set was not recorded yet, and an old
    /// file if it was removed from the state, but not deleted yet. Of a segment file and its stub, the one that the
    /// state does not use is an orphan. So are all caches of cold files.
    pub orphans: Vec<String>,
    /// Files that the state names, but that are missing or have a wrong size.
    pub problems: Vec<Problem>,
    /// Recycled segment files: number and length in bytes.
    pub recycled: Vec<(u64, u64)>,
    /// Files with names that this program never uses. They are never touched.
    pub unknown: Vec<String>,
}

/// Lists the directory and compares it with `state`, the state of the current manifest.
///
/// A missing file is a problem for open segments, too: the file and its name are durable before the
/// change-set that opens the segment.
///
/// # Errors
/// `Io`, and the errors of [`crate::Manifest::open`] about `CURRENT`.
pub fn cross_check(vfs: &dyn Vfs, dir: &Path, state: &ManifestState) -> Result<CrossCheck, ManifestError> {
    let current_manifest = files::read_current(vfs, dir)?;
    let segment_files: BTreeSet<u64> = state.segments.values().map(|segment| segment.file).collect();
    let mut check = CrossCheck::default();
    let mut lengths = BTreeMap::new();
    for entry in vfs.list(dir)? {
        if names::is_foreign(&entry) {
            check.unknown.push(entry.name);
            continue;
        }
        let is_named = match names::parse(&entry.name) {
            Some(FileName::Recycled(number)) => {
                check.recycled.push((number, entry.len));
                continue;
            }
            Some(FileName::Table(id)) => state.tables.contains_key(&id),
            Some(FileName::Segment(file)) => {
                segment_files.contains(&file) && state.cold.object_of(file).is_none()
            }
            Some(FileName::Stub(file)) => state.cold.object_of(file).is_some(),
            Some(FileName::Manifest(number)) => number == current_manifest,
            None
            | Some(
                FileName::Current
                | FileName::Lock
                | FileName::Place
                | FileName::Clock
                | FileName::Changes
                | FileName::Reserve,
            ) => true,
            Some(FileName::Temporary | FileName::Obsolete(_) | FileName::Warm(_)) => false,
        };
        if is_named {
            lengths.insert(entry.name, entry.len);
        } else {
            check.orphans.push(entry.name);
        }
    }
    check.problems = problems(state, &lengths);
    Ok(check)
}

/// Returns at most one problem for each file, even if several segments use the file.
fn problems(state: &ManifestState, lengths: &BTreeMap<String, u64>) -> Vec<Problem> {
    let mut problems = BTreeMap::new();
    for table in state.tables.values() {
        let file = table_name(table.id);
        match lengths.get(&file) {
            None => drop(problems.insert(file, "the table is missing".to_string())),
            Some(len) if *len != table.bytes => {
                let why = format!("the table is {len} bytes long instead of {}", table.bytes);
                problems.insert(file, why);
            }
            Some(_) => {}
        }
    }
    for segment in state.segments.values() {
        let is_cold = state.cold.object_of(segment.file).is_some();
        let file = if is_cold { stub_name(segment.file) } else { segment_name(segment.file) };
        let id = segment.segment;
        // `info.end` describes the original file of the segment. After a remap, it is enough that the new
        // file exists, and so it is for a stub.
        let bytes_min =
            segment.sealed.as_ref().filter(|_| !segment.remapped && !is_cold).map_or(0, |info| info.end);
        match lengths.get(&file) {
            None => drop(problems.insert(file, format!("the file of segment {id} is missing"))),
            Some(len) if *len < bytes_min => {
                let why =
                    format!("the file of segment {id} is {len} bytes long instead of at least {bytes_min}");
                problems.insert(file, why);
            }
            Some(_) => {}
        }
    }
    problems.into_iter().map(|(file, why)| Problem { file, why }).collect()
}

/// Deletes the orphans that [`cross_check`] found.
///
/// The caller must call [`crate::Manifest::make_durable`] first. Some orphans are files that a change-set
/// removed from the state. Without that call, a power loss could undo the change-set, and the state would
/// need the files again.
///
/// After that call, no orphan contains data that is needed. No reader uses a table or an old manifest that
/// the state does not name, and a segment is recorded before its first write is acknowledged.
///
/// # Errors
/// `Io`; some of the orphans may be deleted by then.
pub fn remove_orphans(vfs: &dyn Vfs, dir: &Path, check: &CrossCheck) -> Result<(), ManifestError> {
    if check.orphans.is_empty() {
        return Ok(());
    }
    // Makes the new `CURRENT` durable first. Otherwise a power loss could bring back the old `CURRENT`, which
    // names a manifest that is deleted here.
    vfs.sync_dir(dir)?;
    for name in &check.orphans {
        match vfs.remove(&dir.join(name)) {
            Ok(()) => {}
            Err(e) if e.kind() == io::ErrorKind::NotFound => {}
            Err(e) => return Err(e.into()),
        }
    }
    // A file number that no change-set has recorded may be allocated again. Without this sync, a power loss
    // could then bring back the deleted file with this number.
    vfs.sync_dir(dir)?;
    Ok(())
}

/// Limit for the length of `PLACE` in bytes.
const IDENTITY_BYTES_MAX: u64 = 4096;

/// Contents of the file `PLACE`: the directory number, by which a cluster recognises a data directory, and the inode
/// and creation time of the file itself. A copy of the file has another inode and creation time than it records, so
/// a copied directory is noticed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DirectoryIdentity {
    /// Directory number.
    pub number: u64,
    /// Directory number of the original, if this directory is a copy.
    pub copy_of: Option<u64>,
    /// Identity of the file `PLACE` when it was written.
    pub identity: FileIdentity,
}

impl DirectoryIdentity {
    /// Reads the file at `path`; returns `None` if it does not exist.
    ///
    /// # Errors
    /// The file cannot be read, or is damaged.
    pub fn read(vfs: &dyn Vfs, path: &Path) -> io::Result<Option<Self>> {
        if !vfs.exists(path)? {
            return Ok(None);
        }
        let bytes = vfs.read_all(path, IDENTITY_BYTES_MAX)?;
        let damaged = || {
            io::Error::new(io::ErrorKind::InvalidData, format!("{} is damaged: remove it", path.display()))
        };
        Self::parse(&bytes).map(Some).ok_or_else(damaged)
    }

    /// Parses the contents of the file; returns `None` if they are damaged.
    #[must_use]
    pub fn parse(bytes: &[u8]) -> Option<Self> {
        let text = std::str::from_utf8(bytes).ok()?;
        let fields = text.lines().filter_map(|line| line.split_once(' '));
        let number = |name: &str| {
            let (_, value) = fields.clone().find(|(key, _)| *key == name)?;
            value.parse().ok()
        };
        let identity = FileIdentity { inode: number("inode"), born_ns: number("born_ns") };
        Some(Self { number: number("directory")?, copy_of: number("copy_of"), identity })
    }

    /// Returns true if `now`, the current identity of the file `PLACE`, is the recorded one. Compares the
    /// creation times if both are known. Otherwise compares the inodes, which some file systems renumber at
    /// each mount. Returns true if neither can be compared.
    #[must_use]
    pub fn is_of(self, now: FileIdentity) -> bool {
        let FileIdentity { inode, born_ns } = self.identity;
        match (born_ns.zip(now.born_ns), inode.zip(now.inode)) {
            (Some((recorded, now)), _) | (None, Some((recorded, now))) => recorded == now,
            (None, None) => true,
        }
    }
}

impl std::fmt::Display for DirectoryIdentity {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        writeln!(f, "directory {}", self.number)?;
        self.copy_of.map_or(Ok(()), |original| writeln!(f, "copy_of {original}"))?;
        let FileIdentity { inode, born_ns } = self.identity;
        inode.map_or(Ok(()), |inode| writeln!(f, "inode {inode}"))?;
        born_ns.map_or(Ok(()), |born_ns| writeln!(f, "born_ns {born_ns}"))
    }
}
