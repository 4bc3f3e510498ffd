//! Comparison of disks after a power loss.

use std::path::PathBuf;

use kv_vfs::{FileIdentity, MemVfs, Vfs};

/// All that the engine can read on a disk: each path, and for a file its inode and its bytes.
#[derive(PartialEq, Eq)]
pub(super) struct Image(Vec<(PathBuf, Option<FileImage>)>);

type FileImage = (FileIdentity, Vec<u8>);

impl Image {
    pub(super) fn of(disk: &MemVfs) -> Self {
        let (mut found, mut dirs) = (Vec::new(), vec![PathBuf::from("/")]);
        while let Some(dir) = dirs.pop() {
            for entry in disk.list(&dir).unwrap() {
                let path = dir.join(&entry.name);
                let file =
                    (!entry.is_dir).then(|| (disk.identity(&path).unwrap(), disk.read_file(&path).unwrap()));
                dirs.extend(entry.is_dir.then(|| path.clone()));
                found.push((path, file));
            }
        }
        Self(found)
    }
}
