//! The file `DISKS` in the data directory: the paths that have had a home. It tells a new disk from an empty mount point.
//!
//! ```text
//! ROLE HOME DEPTH PATH   for each path
//! crc32 CRC              of all lines before
//! ```

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use kv_manifest::names;
use kv_manifest::object_names::{home_name, parse_number};
use kv_manifest::replace_file;
use kv_vfs::Vfs;

use super::environment::DiskEnvironment;
use super::error::DiskError;
use super::options::DiskSetOptions;

/// Limit for the length of the file, in bytes.
const BYTES_MAX: u64 = 1 << 20;

/// Recorded use of a path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DiskRole {
    /// The path may have objects.
    Used,
    /// The same, but it retires, and could not take the file `RETIRED`.
    Retiring,
    /// Its disk is drained, and has `RETIRED`. A home without that file is on another disk, which is used.
    Retired,
    /// Any disk at this path is ignored.
    GivenUp,
}

const ROLE_WORDS: [(DiskRole, &str); 4] = [
    (DiskRole::Used, "used"),
    (DiskRole::Retiring, "retiring"),
    (DiskRole::Retired, "retired"),
    (DiskRole::GivenUp, "given-up"),
];

impl DiskRole {
    pub(super) fn is_retired(self) -> bool {
        matches!(self, Self::Retired | Self::GivenUp)
    }
}

/// One line of the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct DiskRecord {
    pub role: DiskRole,
    /// Home at the path. In a copied data directory, it is at first that of the original.
    pub home: u64,
    /// Number of names in the mount point that the path had when it was last attached. 0: `/`, or unknown.
    pub mount_depth: usize,
}

type RecordsByPath = BTreeMap<PathBuf, DiskRecord>;

/// The file, and its contents.
#[derive(Debug)]
pub(super) struct DiskRecords {
    vfs: Arc<dyn Vfs>,
    data_dir: PathBuf,
    by_path: RecordsByPath,
    /// Home that a stub names, if the file is missing or damaged.
    stub_home: Option<u64>,
}

impl DiskRecords {
    /// Reads the file. If it is damaged, all paths count as used, so that no empty mount point is taken for a new disk.
    pub(super) fn open(environment: &DiskEnvironment, options: &DiskSetOptions) -> Result<Self, DiskError> {
        let DiskEnvironment { vfs, home_of_stubs, .. } = environment;
        let data_dir = options.data_dir.clone();
        let mut records = Self { vfs: vfs.clone(), data_dir, by_path: BTreeMap::new(), stub_home: None };
        match read(&**vfs, &options.data_dir) {
            Ok(Some(by_path)) => records.by_path = by_path,
            Ok(None) => records.stub_home = home_of_stubs(&**vfs, &options.data_dir)?,
            Err(DiskError::Io(error)) => return Err(error.into()),
            Err(damage) => {
                tracing::warn!("{}: {damage}", names::DISKS);
                records.stub_home = home_of_stubs(&**vfs, &options.data_dir)?;
                let home = records.stub_home.unwrap_or(options.home);
                let record = DiskRecord { role: DiskRole::Used, home, mount_depth: 0 };
                records.by_path = options.paths.iter().map(|path| (path.clone(), record)).collect();
                records.write(&records.by_path)?;
            }
        }
        Ok(records)
    }

    /// Returns the paths in the file that are not retired.
    pub(super) fn paths_in_use(vfs: &dyn Vfs, data_dir: &Path) -> Result<Vec<PathBuf>, DiskError> {
        Ok(in_use(&read(vfs, data_dir)?.unwrap_or_default()))
    }

    /// Returns the recorded paths that are not retired.
    pub(super) fn paths(&self) -> Vec<PathBuf> {
        in_use(&self.by_path)
    }

    pub(super) fn get(&self, path: &Path) -> Option<DiskRecord> {
        self.by_path.get(path).copied()
    }

    /// Returns the home of the original at this path, if the data directory is a copy that has not adopted it yet.
    pub(super) fn former_home(&self, path: &Path, own_home: u64) -> Option<u64> {
        let mut all =
            self.by_path.values().filter(|record| !record.role.is_retired()).map(|record| record.home);
        let home = self.get(path).map(|record| record.home).or(self.stub_home);
        home.or_else(|| all.find(|home| *home != own_home)).filter(|home| *home != own_home)
    }

    /// Returns true if there are cold files, but no path is known to have them. So it is after a change from `cold.url`.
    pub(super) fn lacks_first_home(&self) -> bool {
        self.by_path.is_empty() && self.stub_home.is_some()
    }

    /// Changes the line of a path. Durable on return.
    pub(super) fn set(&mut self, path: &Path, record: DiskRecord) -> io::Result<()> {
        let mut changed = self.by_path.clone();
        if changed.insert(path.into(), record) != Some(record) {
            self.write(&changed)?;
            self.by_path = changed;
        }
        Ok(())
    }

    fn write(&self, by_path: &RecordsByPath) -> io::Result<()> {
        replace_file(&*self.vfs, &self.data_dir, names::DISKS, encode(by_path).as_bytes())
    }
}

fn in_use(by_path: &RecordsByPath) -> Vec<PathBuf> {
    by_path.iter().filter(|(_, record)| !record.role.is_retired()).map(|(path, _)| path.clone()).collect()
}

/// Returns `None` if there is no file.
fn read(vfs: &dyn Vfs, data_dir: &Path) -> Result<Option<RecordsByPath>, DiskError> {
    let decoded = match vfs.read_all(&data_dir.join(names::DISKS), BYTES_MAX) {
        Ok(bytes) => decode(&bytes),
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        Err(error) if error.kind() == ErrorKind::InvalidData || kv_vfs::is_bad_sector(&error) => None,
        Err(error) => return Err(error.into()),
    };
    decoded.map(Some).ok_or(DiskError::DamagedList)
}

fn encode(by_path: &RecordsByPath) -> String {
    let mut text = String::new();
    for (path, record) in by_path {
        let word = ROLE_WORDS.iter().find(|(role, _)| *role == record.role).map_or("", |(_, word)| word);
        text += &format!("{word} {} {} {}\n", home_name(record.home), record.mount_depth, path.display());
    }
    format!("{text}crc32 {:08x}\n", crc32fast::hash(text.as_bytes()))
}

fn decode(bytes: &[u8]) -> Option<RecordsByPath> {
    let (lines, crc) = std::str::from_utf8(bytes).ok()?.strip_suffix('\n')?.rsplit_once("crc32 ")?;
    if parse_number(crc, 8)? != u128::from(crc32fast::hash(lines.as_bytes())) {
        return None;
    }
    let parse = |line: &str| {
        let (word, rest) = line.split_once(' ')?;
        let (home, rest) = rest.split_once(' ')?;
        let (depth, path) = rest.split_once(' ')?;
        let (role, _) = ROLE_WORDS.into_iter().find(|(_, known)| *known == word)?;
        let home = parse_number(home, 16)? as u64;
        Some((PathBuf::from(path), DiskRecord { role, home, mount_depth: depth.parse().ok()? }))
    };
    lines.split_terminator('\n').map(parse).collect()
}
