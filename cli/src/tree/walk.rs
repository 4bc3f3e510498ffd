//! Finds the files of a directory tree, in the order of their keys.

use std::ffi::OsString;
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

use crate::local::{self, FileKind};

/// Entry of the directory tree. Paths are relative to its root.
#[derive(Debug)]
pub enum FoundFile {
    /// A regular file.
    File(PathBuf),
    /// An entry that cannot be stored.
    Skipped(PathBuf, Skip),
    /// A directory that cannot be read.
    Failed(PathBuf, io::Error),
}

/// Reason why an entry is not stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Skip {
    /// A symbolic link: its target may be outside the tree.
    SymbolicLink,
    /// An empty directory: only files have keys.
    EmptyDirectory,
    /// A pipe, socket or device: it has no content to store.
    Special,
    /// An unfinished file of a killed `get` or `export`.
    Temporary,
}

impl std::fmt::Display for Skip {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::SymbolicLink => "symbolic link",
            Self::EmptyDirectory => "empty directory",
            Self::Special => "pipe, socket or device",
            Self::Temporary => "unfinished file of a kvadmin that was killed; delete it",
        })
    }
}

/// Iterator over a directory tree. Keeps in memory the names of the current directory and of its parents.
pub struct Walk {
    root: PathBuf,
    /// Open directories, the innermost last. Each has the names that are still to visit, the next one last.
    directories: Vec<(PathBuf, Vec<(OsString, FileKind)>)>,
    /// True until the root has been entered.
    start: bool,
}

impl Walk {
    /// Creates a walk of the tree below `root`.
    pub fn new(root: &Path) -> Self {
        Self { root: root.to_owned(), directories: Vec::new(), start: true }
    }

    /// Opens a directory. Returns an entry if the directory is empty or cannot be read.
    fn enter(&mut self, relative: PathBuf) -> Option<FoundFile> {
        // `join("")` would append a slash to the root.
        let path =
            if relative.as_os_str().is_empty() { self.root.clone() } else { self.root.join(&relative) };
        match local::list(&path) {
            Err(error) => Some(FoundFile::Failed(relative, error)),
            Ok(entries) if entries.is_empty() => Some(FoundFile::Skipped(relative, Skip::EmptyDirectory)),
            Ok(mut entries) => {
                entries.sort_by_cached_key(|entry| std::cmp::Reverse(sort_name(entry)));
                self.directories.push((relative, entries));
                None
            }
        }
    }
}

/// Returns the sort key of an entry. Keys are whole paths, so a directory sorts as its name with a slash.
fn sort_name((name, kind): &(OsString, FileKind)) -> Vec<u8> {
    let slash: &[u8] = if *kind == FileKind::Directory { b"/" } else { b"" };
    [name.as_bytes(), slash].concat()
}

impl Iterator for Walk {
    type Item = FoundFile;

    fn next(&mut self) -> Option<FoundFile> {
        if std::mem::take(&mut self.start)
            && let Some(found) = self.enter(PathBuf::new())
        {
            return Some(found);
        }
        loop {
            let (directory, names) = self.directories.last_mut()?;
            let Some((name, kind)) = names.pop() else {
                self.directories.pop();
                continue;
            };
            let path = directory.join(name);
            match kind {
                FileKind::File if path.file_name().is_some_and(local::is_temporary) => {
                    return Some(FoundFile::Skipped(path, Skip::Temporary));
                }
                FileKind::File => return Some(FoundFile::File(path)),
                FileKind::SymbolicLink => return Some(FoundFile::Skipped(path, Skip::SymbolicLink)),
                FileKind::Special => return Some(FoundFile::Skipped(path, Skip::Special)),
                FileKind::Directory => {
                    if let Some(found) = self.enter(path) {
                        return Some(found);
                    }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn touch(root: &Path, path: &[u8]) {
        let path = Path::new(std::ffi::OsStr::from_bytes(path));
        local::make_directories(root, path.parent().expect("parent")).expect("directories");
        let sink = local::AtomicFile::at(root.join(path)).expect("file");
        sink.commit().expect("file");
    }

    #[test]
    fn files_come_in_the_order_of_their_keys_and_skipped_entries_are_reported() {
        let dir = tempfile::tempdir().expect("directory");
        let mut expected: Vec<&[u8]> =
            vec![b"a", b"a-b", b"b/c", b"b/c.d", b"b-", b"b0", b"d/e/f", b"n\nl", b"sp ace", b"\xff\xfe"];
        for name in &expected {
            touch(dir.path(), name);
        }
        expected.sort();
        local::make_directories(dir.path(), Path::new("d/empty")).expect("directory");
        std::os::unix::fs::symlink("a", dir.path().join("link")).expect("link");
        let _socket = std::os::unix::net::UnixListener::bind(dir.path().join("socket")).expect("socket");

        let (mut files, mut skipped) = (Vec::new(), Vec::new());
        for found in Walk::new(dir.path()) {
            match found {
                FoundFile::File(path) => files.push(path.as_os_str().as_bytes().to_vec()),
                FoundFile::Skipped(path, why) => skipped.push((path.display().to_string(), why)),
                FoundFile::Failed(path, error) => panic!("{}: {error}", path.display()),
            }
        }
        assert_eq!(files, expected);
        let expected =
            [("d/empty", Skip::EmptyDirectory), ("link", Skip::SymbolicLink), ("socket", Skip::Special)];
        assert_eq!(skipped, expected.map(|(path, why)| (path.to_owned(), why)));
    }

    #[test]
    fn a_root_that_is_empty_or_not_a_directory_is_reported() {
        let dir = tempfile::tempdir().expect("directory");
        let found: Vec<_> = Walk::new(dir.path()).collect();
        assert!(
            matches!(found.as_slice(), [FoundFile::Skipped(path, Skip::EmptyDirectory)] if path == Path::new(""))
        );
        touch(dir.path(), b"f");
        let found: Vec<_> = Walk::new(&dir.path().join("f")).collect();
        assert!(matches!(found.as_slice(), [FoundFile::Failed(..)]));
    }
}
