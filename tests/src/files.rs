//! Creates, inspects and damages files for tests.
#![expect(clippy::disallowed_methods, reason = "test fixtures")]

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::{FileExt as _, MetadataExt as _, PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};

use rustix::fs::{CWD, FileType, Mode, mknodat};

/// Writes a file, and creates its parent directories if necessary.
pub fn write(path: &Path, content: &[u8]) {
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, content).unwrap();
}

/// Writes a program that a shell runs.
pub fn write_script(path: &Path, content: &str) {
    write(path, format!("#!/bin/sh\n{content}\n").as_bytes());
    fs::set_permissions(path, fs::Permissions::from_mode(0o755)).unwrap();
}

/// Reads a file.
#[must_use]
pub fn read(path: &Path) -> Vec<u8> {
    fs::read(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// Makes a directory with these permission bits.
pub fn make_dir(path: &Path, mode: u32) {
    fs::create_dir_all(path).unwrap();
    fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
}

/// Makes a symbolic link to `to`. A relative `to` begins at the directory of the link.
pub fn make_link(to: &str, path: &Path) {
    symlink(to, path).unwrap();
}

/// Makes a named pipe.
pub fn make_pipe(path: &Path) {
    mknodat(CWD, path, FileType::Fifo, Mode::RUSR | Mode::WUSR, 0).unwrap();
}

/// Names in a directory, in order.
#[must_use]
pub fn names(dir: &Path) -> Vec<String> {
    let entries = fs::read_dir(dir).unwrap();
    let mut names: Vec<_> =
        entries.map(|entry| entry.unwrap().file_name().to_string_lossy().into_owned()).collect();
    names.sort();
    names
}

/// Disk space of the files in a directory, in bytes, as `du` counts it.
#[must_use]
pub fn disk_bytes(dir: &Path) -> u64 {
    let entries = fs::read_dir(dir).unwrap();
    // A running node may delete a file meanwhile.
    entries.filter_map(|entry| entry.unwrap().metadata().ok()).map(|file| file.blocks() * 512).sum()
}

/// Number of the device that holds a path.
#[must_use]
pub fn device(path: &Path) -> u64 {
    fs::metadata(path).unwrap().dev()
}

/// Contents of all files below a directory, by relative path. The value is `None` for anything that is not a
/// regular file. Of the directories, only empty ones are listed.
#[must_use]
pub fn tree(root: &Path) -> BTreeMap<PathBuf, Option<Vec<u8>>> {
    let mut found = BTreeMap::new();
    let mut waiting = vec![root.to_owned()];
    while let Some(dir) = waiting.pop() {
        let entries: Vec<_> = fs::read_dir(&dir).unwrap().map(Result::unwrap).collect();
        if entries.is_empty() && dir != root {
            found.insert(dir.strip_prefix(root).unwrap().to_owned(), None);
        }
        for entry in entries {
            let (path, kind) = (entry.path(), entry.file_type().unwrap());
            if kind.is_dir() {
                waiting.push(path);
                continue;
            }
            let content = kind.is_file().then(|| read(&path));
            found.insert(path.strip_prefix(root).unwrap().to_owned(), content);
        }
    }
    found
}

/// Rust source files below a directory, except those in `target` and hidden directories.
#[must_use]
pub fn sources(root: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    let mut waiting = vec![root.to_owned()];
    while let Some(dir) = waiting.pop() {
        for name in names(&dir) {
            let path = dir.join(&name);
            if path.is_dir() && name != "target" && !name.starts_with('.') {
                waiting.push(path);
            } else if name.ends_with(".rs") {
                found.push(path);
            }
        }
    }
    found
}

/// Overwrites bytes of an existing file and syncs the file.
pub fn patch(path: &Path, offset: u64, bytes: &[u8]) {
    let file = fs::OpenOptions::new().write(true).open(path).unwrap();
    file.write_all_at(bytes, offset).unwrap();
    file.sync_all().unwrap();
}

/// Sets the length of a file.
pub fn truncate(path: &Path, length: u64) {
    fs::OpenOptions::new().write(true).open(path).unwrap().set_len(length).unwrap();
}

/// Sets the modification time of a file.
pub fn set_modified(path: &Path, time: std::time::SystemTime) {
    fs::File::open(path).unwrap().set_modified(time).unwrap();
}

/// Removes a file.
pub fn remove(path: &Path) {
    fs::remove_file(path).unwrap();
}

/// Removes a directory and its contents.
pub fn remove_dir(path: &Path) {
    fs::remove_dir_all(path).unwrap();
}

/// Flips the lowest bit of a byte.
pub fn flip_bit(path: &Path, offset: u64) {
    let byte = read(path).get(offset as usize).copied().unwrap();
    patch(path, offset, &[byte ^ 1]);
}

/// Segment files of a data directory, oldest first.
#[must_use]
pub fn segments(dir: &Path) -> Vec<PathBuf> {
    names(dir).into_iter().filter(|name| name.ends_with(".seg")).map(|name| dir.join(name)).collect()
}

/// Number of bytes that a process has written to disk, as the kernel counts them.
#[must_use]
pub fn bytes_written(process: u32) -> u64 {
    let text = fs::read_to_string(format!("/proc/{process}/io")).unwrap();
    let line = text.lines().find_map(|line| line.strip_prefix("write_bytes: ")).unwrap();
    line.trim().parse().unwrap()
}

/// Peak memory of a process, in bytes.
#[must_use]
pub fn peak_memory(process: u32) -> u64 {
    let text = fs::read_to_string(format!("/proc/{process}/status")).unwrap();
    let line = text.lines().find_map(|line| line.strip_prefix("VmHWM:")).unwrap();
    line.trim().trim_end_matches(" kB").parse::<u64>().unwrap() << 10
}

/// Returns the processor time that a process has used.
#[must_use]
pub fn processor_time(process: u32) -> std::time::Duration {
    let stat = String::from_utf8(read(Path::new(&format!("/proc/{process}/stat")))).unwrap();
    // In user mode and in the kernel, in ticks of 10 ms.
    let ticks = stat.rsplit_once(") ").unwrap().1.split(' ').skip(11).take(2);
    std::time::Duration::from_millis(10 * ticks.map(|ticks| ticks.parse::<u64>().unwrap()).sum::<u64>())
}

/// Returns the parent of a process; `None` if the process has ended.
#[must_use]
pub fn parent_process(process: u32) -> Option<u32> {
    let stat = fs::read_to_string(format!("/proc/{process}/stat")).ok()?;
    let mut fields = stat.rsplit_once(") ")?.1.split(' ');
    let is_zombie = fields.next()? == "Z";
    fields.next()?.parse().ok().filter(|_| !is_zombie)
}
