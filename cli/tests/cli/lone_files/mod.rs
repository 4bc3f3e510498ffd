//! `vlog`, `sst` and `find` on damaged files, and on files without their directory.

mod commands;
mod segments;
mod tables;

use std::fs;
use std::path::{Path, PathBuf};

use kv_fixture::stepped;
use kv_lsm::{Db, Options};
use tempfile::TempDir;

/// Returns a closed directory with the writes of `fill`.
fn directory(options: Options, fill: impl FnOnce(&Db)) -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    let (environment, _executor) = stepped();
    let db = Db::open_in(&environment, dir.path(), options).unwrap();
    fill(&db);
    db.close().unwrap();
    dir
}

/// Returns the files with this extension, oldest first.
fn files_in(dir: &Path, extension: &str) -> Vec<PathBuf> {
    let all = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    let mut files =
        Vec::from_iter(all.filter(|path| path.extension().is_some_and(|found| found == extension)));
    files.sort();
    files
}

fn position_of(bytes: &[u8], part: &[u8]) -> usize {
    bytes.windows(part.len()).position(|window| window == part).unwrap()
}

fn flipped(bytes: &[u8], at: usize) -> Vec<u8> {
    let mut bytes = bytes.to_vec();
    bytes[at] ^= 1 << (at % 8);
    bytes
}
