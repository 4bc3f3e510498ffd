//! Damages copies of a closed data directory. A copy has hard links to the original files, so each change replaces its file.
#![expect(clippy::disallowed_methods, reason = "tests damage files behind the engine's back")]

use std::fs;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use tempfile::TempDir;

/// Returns a copy of a directory. Change its files only with the functions of this module.
#[must_use]
pub fn linked_copy(original: &Path) -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    for entry in fs::read_dir(original).unwrap().map(Result::unwrap) {
        fs::hard_link(entry.path(), dir.path().join(entry.file_name())).unwrap();
    }
    dir
}

/// Replaces a file by a new one.
pub fn replace(file: &Path, bytes: &[u8]) {
    fs::remove_file(file).unwrap();
    fs::write(file, bytes).unwrap();
}

/// Flips a bit of the byte at this offset.
pub fn flip(file: &Path, offset: u64) {
    let mut bytes = fs::read(file).unwrap();
    bytes[offset as usize] ^= 0x10;
    replace(file, &bytes);
}

/// Truncates a file to this length.
pub fn truncate(file: &Path, length: u64) {
    replace(file, &fs::read(file).unwrap()[..length as usize]);
}

/// Exchanges the names of two files.
pub fn swap(dir: &Path, a: &str, b: &str) {
    fs::rename(dir.join(a), dir.join("aside")).unwrap();
    fs::rename(dir.join(b), dir.join(a)).unwrap();
    fs::rename(dir.join("aside"), dir.join(b)).unwrap();
}

/// Returns path, length and modification time of each file, to show that a command has changed none.
#[must_use]
pub fn listing(dir: &Path) -> Vec<(PathBuf, u64, SystemTime)> {
    let describe = |entry: fs::DirEntry| {
        let metadata = entry.metadata().unwrap();
        (entry.path(), metadata.len(), metadata.modified().unwrap())
    };
    let mut files: Vec<_> = fs::read_dir(dir).unwrap().map(|entry| describe(entry.unwrap())).collect();
    files.sort();
    files
}
